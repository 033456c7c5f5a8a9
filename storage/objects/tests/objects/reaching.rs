//! Checksums, KMS keys, regions, virtual hosts, proxies, and files that change.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use highwater_objects::{Proxy, Renewing, Store};
use highwater_protocol::ids::NodeId;
use highwater_security::pki::{Holder, Pki};
use highwater_security::tls::{self, ServerTls};
use parking_lot::Mutex;

use super::answers::rejection;
use super::mock::{Mock, Reply, ok, respond};
use super::{KEYS, assert_says, options};

/// `me:s3cret@` in Base64.
const LOGIN: &str = "Basic bWU6czNjcmV0QA==";

/// For each request, whether its head has this text.
fn having(mock: &Mock, text: &str) -> Vec<bool> {
    mock.requests
        .lock()
        .iter()
        .map(|(_, head)| head.contains(text))
        .collect()
}

fn through(proxy: &Mock, bypass: &str) -> Proxy {
    let url = proxy.endpoint.replace("://", "://me:s3cret%40@");
    Proxy {
        for_https: Some(url.clone()),
        for_http: Some(url),
        bypass: bypass.to_owned(),
    }
}

/// A server with an authority of its own, and the file that trusts it.
async fn https_server(dir: &Path) -> (Arc<Mock>, PathBuf) {
    let node = NodeId::new(1);
    let holder = Holder::Node(node);
    let until = UNIX_EPOCH + Duration::from_secs(tls::now().unsigned_abs() + 86_400);
    let pki = Pki::create(dir, None).unwrap();
    pki.issue(&holder, &["127.0.0.1".to_owned()], until)
        .unwrap();
    let server = ServerTls::from_files(pki.key_files(&holder)).unwrap();
    let mock = Mock::start(&[ok("hello")], Some(server.config(|_| {}).into())).await;
    (mock, pki.broker_files(node).node_trust)
}

fn encrypted_with(kind: &str) -> Reply {
    let header = format!("x-amz-server-side-encryption: {kind}\r\n");
    Reply::Send(respond(200, &header, ""))
}

#[tokio::test]
async fn an_upload_fails_if_the_server_ignores_the_kms_key() {
    for reply in [ok(""), encrypted_with("AES256")] {
        let mock = Mock::start(&[reply, ok("a")], None).await;
        let store = mock.store(|options| options.kms_key = Some("alias/logs".to_owned()));
        assert_says(&store.put("x", "a".into()).await.unwrap_err(), "SSE-KMS");
        assert_eq!(having(&mock, "PUT /"), [true]);
    }
}

#[tokio::test]
async fn a_proxy_that_answers_401_is_taken_to_refuse_the_password() {
    let dir = tempfile::tempdir().unwrap();
    let (server, trust) = https_server(&dir.path().join("pki")).await;
    let proxy = Mock::start(&[rejection(401, "")], None).await;
    let store = server.store(|options| {
        options.trust_file = Some(trust);
        options.proxy = Some(through(&proxy, ""));
    });
    assert_says(&store.get("x", 5).await.unwrap_err(), "user and password");
}

#[tokio::test]
async fn uploads_have_a_checksum_unless_the_server_refuses_it_and_always_name_the_kms_key() {
    let script = [
        rejection(501, "NotImplemented"),
        encrypted_with("aws:kms"),
        ok("a"),
        rejection(400, "InvalidRequest"),
        encrypted_with("aws:kms"),
        ok("a"),
    ];
    let mock = Mock::start(&script, None).await;
    let store = mock.store(|options| options.kms_key = Some("alias/logs".to_owned()));
    for _ in 0..2 {
        store.put("x", "a".into()).await.unwrap();
    }
    assert_eq!(
        having(&mock, "x-amz-checksum-sha256: "),
        [true, false, false, false, true, false]
    );
    for header in ["encryption: aws:kms", "aws-kms-key-id: alias/logs"] {
        assert_eq!(having(&mock, header), having(&mock, "PUT /"));
    }
}

#[tokio::test]
async fn a_bucket_in_the_default_region_is_found_from_a_machine_in_another() {
    let moved = rejection(301, "PermanentRedirect");
    let mock = Mock::start(&[moved.clone(), moved, ok(""), ok("")], None).await;
    let store = mock.store(|options| options.likely_region = Some("eu-west-1".to_owned()));
    for _ in 0..2 {
        store.get("x", 1).await.unwrap();
    }
    assert_eq!(having(&mock, "/eu-west-1/"), [true, true, false, false]);
    assert_eq!(having(&mock, "/us-east-1/"), [false, false, true, true]);
}

#[tokio::test]
async fn virtual_addressing_names_the_bucket_in_the_host() {
    let mock = Mock::start(&[ok(""), ok("<ListBucketResult/>")], None).await;
    let store = mock.store(|options| {
        options.addressing = Some("virtual".to_owned());
        assert_says(&Store::open("s3://b", options).unwrap_err(), "IP address");
        assert_says(&Store::open("az://b", options).unwrap_err(), "only s3");
        options.endpoint = Some(mock.endpoint.replace("127.0.0.1", "localhost"));
    });
    store.get("x", 1).await.unwrap();
    store.list(1).await.unwrap();
    assert_eq!(having(&mock, "host: b.localhost:"), [true, true]);
    assert_eq!(having(&mock, "GET /p/x "), [true, false]);
    assert_eq!(having(&mock, "GET /?"), [false, true]);
}

#[tokio::test]
async fn plain_http_goes_to_the_proxy_unless_the_host_is_exempt() {
    let server = Mock::start(&[ok("direct")], None).await;
    let proxy = Mock::start(&[ok("proxy")], None).await;
    for (host, bypass, way) in [
        ("127.0.0.1", "", "proxy"),
        ("127.0.0.1", "127.0.1.0/24,0.1,127.0.0.1:1,::1/0", "proxy"),
        ("127.0.0.1", "other, 127.0.0.0/8", "direct"),
        ("127.0.0.1", server.address(), "direct"),
        ("localhost", "host,", "proxy"),
        ("localhost", ".LOCALHOST", "direct"),
        ("localhost", "*", "direct"),
    ] {
        let store = server.store(|options| {
            options.endpoint = Some(server.endpoint.replace("127.0.0.1", host));
            options.proxy = Some(through(&proxy, bypass));
        });
        assert_eq!(store.get("x", 9).await.unwrap(), way, "{bypass}");
    }
    assert_eq!(having(&proxy, "GET http://"), [true; 3]);
    assert_eq!(having(&proxy, LOGIN), [true; 3]);
    assert_eq!(having(&server, LOGIN), [false; 4]);
}

#[tokio::test]
async fn https_goes_through_one_tunnel_and_the_server_never_sees_the_proxys_password() {
    let dir = tempfile::tempdir().unwrap();
    let (server, trust) = https_server(&dir.path().join("pki")).await;
    let script = [
        rejection(407, ""),
        rejection(503, ""),
        Reply::Tunnel(server.address().to_owned()),
    ];
    let proxy = Mock::start(&script, None).await;
    let store = server.store(|options| {
        options.trust_file = Some(trust);
        options.proxy = Some(through(&proxy, ""));
    });
    assert_says(&store.get("x", 5).await.unwrap_err(), "user and password");
    for _ in 0..2 {
        assert_eq!(store.get("x", 5).await.unwrap(), "hello");
    }
    assert_eq!(
        having(&proxy, &format!("CONNECT {} ", server.address())),
        [true; 3]
    );
    assert_eq!(having(&proxy, LOGIN), [true; 3]);
    assert_eq!(having(&server, LOGIN), [false; 2]);
}

#[tokio::test]
async fn a_refused_file_is_reported_and_does_not_hold_back_the_other() {
    let dir = tempfile::tempdir().unwrap();
    let (server, right) = https_server(&dir.path().join("right")).await;
    let (_, wrong) = https_server(&dir.path().join("wrong")).await;
    let [trust, keys] = ["trust", "credentials"].map(|name| dir.path().join(name));
    fs::write(&trust, fs::read(right).unwrap()).unwrap();
    let mut options = options(dir.path(), KEYS);
    options.endpoint = Some(server.endpoint.clone());
    options.trust_file = Some(trust.clone());
    let stores = Renewing::new("s3://b", options).unwrap();
    assert!(stores.problems().is_empty());

    fs::write(&trust, "no certificate").unwrap();
    fs::write(&keys, KEYS.replace("s3cret-id", "second")).unwrap();
    stores.current().unwrap().get("x", 5).await.unwrap();
    assert_eq!(having(&server, "Credential=second/"), [true]);
    assert!(stores.problems().concat().starts_with("the trust file"));

    fs::rename(wrong, &trust).unwrap();
    fs::set_permissions(&keys, Permissions::from_mode(0o644)).unwrap();
    assert_says(
        &stores.current().unwrap().get("x", 5).await.unwrap_err(),
        "TLS",
    );
    assert!(
        stores
            .problems()
            .concat()
            .starts_with("the credentials file")
    );

    fs::set_permissions(&keys, Permissions::from_mode(0o600)).unwrap();
    assert!(stores.problems().is_empty());
}

#[tokio::test]
async fn a_command_takes_new_credentials_and_reports_a_refused_file_once() {
    static REPORTS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let dir = tempfile::tempdir().unwrap();
    let mock = Mock::start(&[ok("")], None).await;
    let mut options = options(dir.path(), KEYS);
    options.endpoint = Some(mock.endpoint.clone());
    let store = Store::open_renewing("s3://b", options, |problem| {
        REPORTS.lock().push(problem.to_owned());
    })
    .unwrap();
    for id in ["", "", "second"] {
        fs::write(
            dir.path().join("credentials"),
            KEYS.replace("s3cret-id", id),
        )
        .unwrap();
        store.get("x", 1).await.unwrap();
    }
    assert_eq!(having(&mock, "Credential=second/"), [false, false, true]);
    assert_eq!(REPORTS.lock().len(), 1);
}
