//! All operations against mocks of Google's XML API and of Azure's Blob service. The mocks keep objects and verify signatures.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use highwater_objects::{Error, Store};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use ring::hmac;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};

use super::mock::{Mock, Reply, respond};
use super::{assert_says, options};

const DATE: &str = "Thu, 01 Jan 2026 00:00:00 GMT";
const PROLOG: &str = "<?xml version=\"1.0\" encoding=\"utf-8\"?>";
const AZURE_KEY: &str = "s3cret";

/// The headers whose values Azure's Shared Key signs, in their order.
const SIGNED: [&str; 11] = [
    "content-encoding",
    "content-language",
    "content-length",
    "content-md5",
    "content-type",
    "date",
    "if-modified-since",
    "if-match",
    "if-none-match",
    "if-unmodified-since",
    "range",
];

type Texts = BTreeMap<String, String>;

struct Request {
    method: String,
    path: String,
    query: Texts,
    headers: Texts,
    body: String,
}

impl Request {
    fn parse(text: &str) -> Self {
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let (method, rest) = head.split_once(' ').unwrap();
        let (target, _) = rest.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let headers = head.lines().filter_map(|line| line.split_once(": "));
        Self {
            method: method.to_owned(),
            path: path.to_owned(),
            query: url::form_urlencoded::parse(query.as_bytes())
                .into_owned()
                .collect(),
            headers: headers
                .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
                .collect(),
            body: body.to_owned(),
        }
    }

    /// `None` outside the bucket `b`.
    fn key(&self) -> Option<String> {
        let key = self.path.strip_prefix("/b")?.trim_start_matches('/');
        Some(percent_decode_str(key).decode_utf8_lossy().into_owned())
    }
}

fn value<'a>(texts: &'a Texts, name: &str) -> &'a str {
    texts.get(name).map_or("", String::as_str)
}

fn error(status: u16, code: &str) -> String {
    respond(
        status,
        "",
        &format!("{PROLOG}<Error><Code>{code}</Code><Message>s3cret</Message></Error>"),
    )
}

fn download(request: &Request, object: &str) -> String {
    let modified = format!("last-modified: {DATE}\r\n");
    let Some(range) = value(&request.headers, "range").strip_prefix("bytes=") else {
        return respond(200, &modified, object);
    };
    let (first, last) = range.split_once('-').unwrap();
    let [first, last] = [first, last].map(|text| text.parse::<usize>().unwrap());
    if first >= object.len() {
        return error(416, "InvalidRange");
    }
    let last = last.min(object.len() - 1);
    let headers = format!(
        "{modified}content-range: bytes {first}-{last}/{}\r\n",
        object.len()
    );
    respond(206, &headers, &object[first..=last])
}

/// The key and size of the one object of a page. Its key is the token for the next page.
fn next_object<'a>(
    request: &Request,
    token_name: &str,
    objects: &'a Texts,
) -> Option<(&'a str, usize)> {
    let (prefix, after) = (
        value(&request.query, "prefix"),
        value(&request.query, token_name),
    );
    let (key, object) = objects
        .iter()
        .find(|(key, _)| key.starts_with(prefix) && key.as_str() > after)?;
    Some((key.as_str(), object.len()))
}

fn google(request: &Request, public_key: &[u8], objects: &mut Texts) -> String {
    let token = value(&request.headers, "authorization")
        .strip_prefix("Bearer ")
        .unwrap();
    let (message, signature) = token.rsplit_once('.').unwrap();
    let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap();
    let public_key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, public_key);
    if public_key.verify(message.as_bytes(), &signature).is_err() {
        return error(401, "AuthenticationRequired");
    }
    let Some(key) = request.key() else {
        return error(404, "NoSuchBucket");
    };
    match request.method.as_str() {
        "PUT" => {
            objects.insert(key, request.body.clone());
            respond(200, "x-goog-generation: 1\r\n", "")
        }
        "GET" if value(&request.query, "list-type") == "2" => {
            let content = match next_object(request, "continuation-token", objects) {
                Some((key, size)) => format!(
                    "<NextContinuationToken>{key}</NextContinuationToken><IsTruncated>true</IsTruncated><Contents><Key>{key}</Key>\
                     <Generation>1</Generation><LastModified>2026-01-01T00:00:00.000Z</LastModified><Size>{size}</Size></Contents>"
                ),
                None => "<IsTruncated>false</IsTruncated>".to_owned(),
            };
            let root = "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>";
            respond(
                200,
                "",
                &format!("{PROLOG}{root}<Name>b</Name>{content}</ListBucketResult>"),
            )
        }
        _ if !objects.contains_key(&key) => error(404, "NoSuchKey"),
        "GET" => download(request, &objects[&key]),
        "DELETE" => {
            objects.remove(&key);
            respond(204, "", "")
        }
        _ => error(405, "MethodNotAllowed"),
    }
}

fn shared_key(request: &Request) -> String {
    let mut lines = vec![request.method.clone()];
    for name in SIGNED {
        let text = value(&request.headers, name);
        // A length of zero is signed as an empty line.
        lines.push(if text == "0" { "" } else { text }.to_owned());
    }
    let own_headers = request
        .headers
        .iter()
        .filter(|(name, _)| name.starts_with("x-ms-"));
    lines.extend(own_headers.map(|(name, text)| format!("{name}:{text}")));
    lines.push(format!("/account{}", request.path));
    lines.extend(
        request
            .query
            .iter()
            .map(|(name, text)| format!("{name}:{text}")),
    );
    let key = hmac::Key::new(hmac::HMAC_SHA256, AZURE_KEY.as_bytes());
    let signature = hmac::sign(&key, lines.join("\n").as_bytes());
    format!("SharedKey account:{}", BASE64_STANDARD.encode(signature))
}

fn batch(number: u32, inner: &str) -> String {
    let body = format!(
        "--batchresponse\r\nContent-Type: application/http\r\nContent-ID: {number}\r\n\r\n{inner}\r\n--batchresponse--"
    );
    respond(
        202,
        "content-type: multipart/mixed; boundary=batchresponse\r\n",
        &body,
    )
}

/// A blob whose name ends in `cold` is listed as archived.
fn azure(request: &Request, objects: &mut Texts) -> String {
    if value(&request.headers, "authorization") != shared_key(request) {
        return error(403, "AuthenticationFailed");
    }
    let Some(key) = request.key() else {
        return error(404, "ContainerNotFound");
    };
    match (request.method.as_str(), value(&request.query, "comp")) {
        ("PUT", "") if value(&request.headers, "x-ms-blob-type") == "BlockBlob" => {
            objects.insert(key, request.body.clone());
            respond(201, "", "")
        }
        ("POST", "batch") => {
            let (_, inner) = request.body.split_once("\r\n\r\n").unwrap();
            batch(0, &azure(&Request::parse(inner), objects))
        }
        ("GET", "list") => {
            let content = match next_object(request, "marker", objects) {
                Some((key, size)) => {
                    let tier = if key.ends_with("cold") {
                        "Archive"
                    } else {
                        "Hot"
                    };
                    format!(
                        "<Blobs><Blob><Name>{key}</Name><Properties><Last-Modified>{DATE}</Last-Modified>\
                         <Content-Length>{size}</Content-Length><Content-Type>application/octet-stream</Content-Type>\
                         <AccessTier>{tier}</AccessTier></Properties></Blob></Blobs><NextMarker>{key}</NextMarker>"
                    )
                }
                None => "<Blobs /><NextMarker />".to_owned(),
            };
            let root = "<EnumerationResults ContainerName=\"b\">";
            respond(
                200,
                "",
                &format!("\u{feff}{PROLOG}{root}{content}</EnumerationResults>"),
            )
        }
        _ if !objects.contains_key(&key) => error(404, "BlobNotFound"),
        ("GET", "") => download(request, &objects[&key]),
        ("DELETE", "") => {
            objects.remove(&key);
            respond(202, "x-ms-delete-type-permanent: true\r\n", "")
        }
        _ => error(405, "UnsupportedHttpVerb"),
    }
}

async fn serve(
    service: impl Fn(&Request, &mut Texts) -> String + Send + Sync + 'static,
) -> Arc<Mock> {
    let objects = Mutex::new(Texts::new());
    let respond = move |text: &str| service(&Request::parse(text), &mut objects.lock());
    Mock::start(&[Reply::Computed(Arc::new(respond))], None).await
}

fn open(mock: &Mock, url: &str, credentials: &str) -> Store {
    let dir = tempfile::tempdir().unwrap();
    let mut options = options(dir.path(), credentials);
    options.endpoint = Some(mock.endpoint.clone());
    options.time_limit = Duration::from_secs(2);
    Store::open(url, &options).unwrap()
}

fn azure_credentials(key: &str) -> String {
    format!(
        "AZURE_STORAGE_ACCOUNT=account\nAZURE_STORAGE_KEY={}\n",
        BASE64_STANDARD.encode(key)
    )
}

async fn exercise(store: &Store) {
    assert!(store.list(9).await.unwrap().is_empty());
    let names = ["a/1", "a/t=12:00+ä", "cold"];
    for name in names {
        store.put(name, "hello".into()).await.unwrap();
        assert_eq!(store.get(name, 5).await.unwrap(), "hello");
    }
    assert_eq!(store.list(9).await.unwrap(), names);
    for (range, part) in [(1..3, "el"), (3..9, "lo"), (5..9, "")] {
        assert_eq!(store.get_range("a/1", range).await.unwrap(), part);
    }
    for _ in 0..2 {
        store.delete(names[1]).await.unwrap();
    }
    assert_eq!(store.get(names[1], 5).await, Err(Error::NotFound));
    assert_eq!(
        store.list_below("a/", 9).await.unwrap(),
        [("a/1".to_owned(), 5)]
    );
}

#[tokio::test]
async fn every_operation_works_with_a_mock_of_google_cloud_storage() {
    // Our libraries cannot generate RSA keys.
    let generated = Command::new("openssl")
        .args(["genpkey", "-algorithm", "RSA"])
        .output()
        .unwrap();
    let pem = String::from_utf8(generated.stdout).unwrap();
    let encoded: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let pair = RsaKeyPair::from_pkcs8(&BASE64_STANDARD.decode(encoded).unwrap()).unwrap();
    let public_key = pair.public().as_ref().to_vec();
    let mock = serve(move |request, objects| google(request, &public_key, objects)).await;
    let key = format!(
        r#"{{"private_key": {pem:?}, "private_key_id": "1", "client_email": "a@b.invalid"}}"#
    );
    exercise(&open(&mock, "gs://b/p", &key)).await;
    assert_says(
        &open(&mock, "gs://other", &key)
            .delete("x")
            .await
            .unwrap_err(),
        "NoSuchBucket",
    );
}

#[tokio::test]
async fn every_operation_works_with_a_mock_of_azure() {
    let mock = serve(azure).await;
    let store = open(&mock, "az://b/p", &azure_credentials(AZURE_KEY));
    exercise(&store).await;
    let denied = open(&mock, "az://b/p", &azure_credentials("wrong"));
    assert_says(&denied.list(9).await.unwrap_err(), "AuthenticationFailed");
}

#[tokio::test]
async fn a_deletion_on_azure_is_decided_by_the_response_inside_its_batch() {
    for (reply, reason) in [
        (
            batch(0, &error(404, "ContainerNotFound")),
            "ContainerNotFound",
        ),
        (
            batch(7, &error(409, "BlobImmutableDueToPolicy")),
            "Immutable",
        ),
        (batch(0, &respond(404, "", "")), "no proof"),
        (respond(202, "", ""), "does not confirm"),
    ] {
        let mock = Mock::start(&[Reply::Send(reply)], None).await;
        let store = open(&mock, "az://b", &azure_credentials(AZURE_KEY));
        assert_says(&store.delete("x").await.unwrap_err(), reason);
    }
}
