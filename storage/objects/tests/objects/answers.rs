//! What a store makes of good and bad responses.

use std::time::{Duration, UNIX_EPOCH};

use highwater_protocol::ids::NodeId;
use highwater_security::pki::{Holder, Pki};
use highwater_security::tls::{self, ServerTls};

use super::assert_says;
use super::mock::{Mock, Reply, ok, respond};
use highwater_objects::{Error, Store};

async fn responding(script: &[Reply]) -> Store {
    Mock::start(script, None).await.store(|_| {})
}

async fn impatient(millis: u64, script: &[Reply]) -> Store {
    let mock = Mock::start(script, None).await;
    mock.store(|options| options.time_limit = Duration::from_millis(millis))
}

/// A response that lacks the end of its body.
fn unfinished() -> String {
    respond(200, "", "hello").replace("hello", "he")
}

pub(super) fn rejection(status: u16, code: &str) -> Reply {
    let body = format!("<Error><Code>{code}</Code><Token>s3cret-token</Token></Error>");
    Reply::Send(respond(status, "", &body))
}

pub(super) fn page(keys: &[&str], next: &str) -> Reply {
    let rest = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
    let entry = |key: &&str| format!("<Contents><Key>{key}</Key>{rest}</Contents>");
    let entries: String = keys.iter().map(entry).collect();
    let next = format!("<NextContinuationToken>{next}</NextContinuationToken>");
    ok(&format!(
        "<ListBucketResult>{entries}{next}</ListBucketResult>"
    ))
}

#[tokio::test]
async fn an_object_upload_is_retried_if_reading_it_back_returns_different_bytes() {
    let mock = Mock::start(&[ok(""), ok("hellO"), ok(""), ok("hello")], None).await;
    let store = mock.store(|_| {});
    store.put("x", "hello".into()).await.unwrap();
    let requests = mock.requests.lock();
    assert_eq!(requests.len(), 4);
    for ((connection, head), method) in requests.iter().zip(["PUT", "GET", "PUT", "GET"]) {
        assert_eq!(*connection, 0);
        assert!(head.starts_with(&format!("{method} /b/p/x ")), "{head}");
        assert!(head.contains("Credential=s3cret-id/") && head.contains(": s3cret-token=\r"));
    }
    assert!(!format!("{store:?}").contains("s3cret"));
}

#[tokio::test]
async fn put_fails_if_the_object_never_reads_back_as_written() {
    for stored in [
        ok("hellO"),
        ok("hell"),
        ok("hello!"),
        rejection(404, "NoSuchKey"),
    ] {
        let store = responding(&[ok(""), stored]).await;
        assert_eq!(store.put("x", "hello".into()).await, Err(Error::Differs));
    }
}

#[tokio::test]
async fn dropped_connections_503_responses_and_stalls_are_retried() {
    let script = [
        Reply::Cut(String::new()),
        Reply::Cut(unfinished()),
        rejection(503, "SlowDown"),
        Reply::Send(unfinished()),
        ok("hello"),
    ];
    let store = impatient(1000, &script).await;
    assert_eq!(store.get("x", 5).await.unwrap(), "hello");
}

#[tokio::test]
async fn a_stalled_request_times_out_but_a_slow_one_succeeds() {
    for sent in [String::new(), unfinished()] {
        let store = impatient(200, &[Reply::Send(sent)]).await;
        assert_says(&store.get("x", 5).await.unwrap_err(), "no progress");
    }
    let store = impatient(700, &[Reply::Drip(respond(200, "", "hello"))]).await;
    assert_eq!(store.get("x", 5).await.unwrap(), "hello");
}

#[tokio::test]
async fn oversized_and_endless_responses_are_refused() {
    let announced = format!("HTTP/1.1 200 X\r\ncontent-length: {}\r\n\r\n", 1_u64 << 60);
    for reply in [Reply::Send(announced), Reply::Endless(200)] {
        let store = responding(&[reply]).await;
        assert_eq!(store.get("x", 5).await, Err(Error::TooLarge));
        assert_says(&store.list(5).await.unwrap_err(), "no valid answer");
    }
    let store = responding(&[Reply::Endless(403)]).await;
    assert_says(&store.get("x", 5).await.unwrap_err(), "no valid answer");
}

#[tokio::test]
async fn get_range_refuses_a_response_with_the_wrong_byte_range() {
    let part = |range: &str, body: &str| {
        let header = format!("content-range: bytes {range}\r\n");
        Reply::Send(respond(206, &header, body))
    };
    for (reply, expected) in [
        (part("1-2/5", "el"), Some("el")),
        (part("1-1/2", "e"), Some("e")),
        (rejection(416, "InvalidRange"), Some("")),
        (part("0-1/5", "he"), None),
        (part("1-2/5", "e"), None),
        (part("1-18446744073709551615/5", "el"), None),
        (ok("he"), None),
    ] {
        let read = responding(&[reply]).await.get_range("x", 1..3).await;
        assert_eq!(read.ok().as_deref(), expected.map(str::as_bytes));
    }
}

#[tokio::test]
async fn listing_objects_merges_pages_into_sorted_keys_and_fails_on_invalid_pages() {
    let pages = [
        page(&["p/", "p/c", "q/x"], "t"),
        page(&[], "u"),
        page(&["p/a", "p/c"], ""),
    ];
    let store = responding(&pages).await;
    assert_eq!(store.list(9).await.unwrap(), ["a", "c"]);
    assert_eq!(store.list(1).await.unwrap(), ["c"]);
    let store = responding(&[page(&["p/../a", "p/a//b", "p/c"], "")]).await;
    assert_eq!(store.list(9).await.unwrap(), ["%2E%2E%2Fa", "a/%2Fb", "c"]);
    let store = responding(&[page(&["p/a&#9;b"], "")]).await;
    assert_says(&store.list(9).await.unwrap_err(), "remove that object");
    let long = "x".repeat(100_000);
    for reply in [
        page(&["p/a"], "again"),
        page(&[long.as_str()], ""),
        page(&[], &long),
        ok("<"),
    ] {
        let store = responding(&[reply]).await;
        assert_says(&store.list(9).await.unwrap_err(), "no valid answer");
    }
}

#[tokio::test]
async fn an_error_gives_the_reason_without_echoing_secrets_from_the_response() {
    for (reply, reason) in [
        (rejection(403, "ExpiredToken"), "403 (ExpiredToken)"),
        (rejection(400, "s3cret-token"), "400 (Bad Request)"),
        (rejection(404, "NoSuchBucket"), "NoSuchBucket"),
        (rejection(404, "NoSuchKey"), "does not exist"),
        (rejection(301, "PermanentRedirect"), "check the region"),
    ] {
        let store = responding(&[reply]).await;
        assert_says(&store.get("x", 5).await.unwrap_err(), reason);
    }
}

#[tokio::test]
async fn an_https_server_with_a_private_ca_is_accepted_only_if_the_trust_file_has_that_ca() {
    let dir = tempfile::tempdir().unwrap();
    let node = NodeId::new(1);
    let holder = Holder::Node(node);
    let until = UNIX_EPOCH + Duration::from_secs(tls::now().unsigned_abs() + 86_400);
    let [own, other] = ["own", "other"].map(|name| {
        let pki = Pki::create(&dir.path().join(name), None).unwrap();
        pki.issue(&holder, &["127.0.0.1".to_owned()], until)
            .unwrap();
        pki
    });
    let server = ServerTls::from_files(own.key_files(&holder)).unwrap();
    let mock = Mock::start(&[ok("hello")], Some(server.config(|_| {}).into())).await;
    let trusting = |pki: &Pki| {
        mock.store(|options| options.trust_file = Some(pki.broker_files(node).node_trust))
    };
    assert_eq!(trusting(&own).get("x", 5).await.unwrap(), "hello");
    for store in [trusting(&other), mock.store(|_| {})] {
        assert_says(&store.get("x", 5).await.unwrap_err(), "trust file");
    }
}

#[tokio::test]
async fn upload_listing_and_download_succeed_on_valid_object_store_responses() {
    let large = "x".repeat(300_000);
    let store = responding(&[
        ok(""),
        ok("hello"),
        page(&["p/a/1", "p/ab"], ""),
        ok(&large),
    ])
    .await;
    store
        .put_parts("x", &["he".into(), "".into(), "llo".into()])
        .await
        .unwrap();
    assert_eq!(
        store.list_below("a/", 1).await.unwrap(),
        [("a/1".to_owned(), 1)]
    );
    assert_eq!(store.get("x", 300_000).await.unwrap(), large);
}

#[tokio::test]
async fn credentials_are_read_again_when_their_file_changes() {
    let (dir, mock) = (
        tempfile::tempdir().unwrap(),
        Mock::start(&[ok("")], None).await,
    );
    let mut options = super::options(dir.path(), "incomplete");
    options.endpoint = Some(mock.endpoint.clone());
    let store = highwater_objects::Renewing::new("s3://b", options).unwrap();
    assert_says(&store.current().unwrap_err(), "lacks AWS_ACCESS_KEY_ID");
    for (written, used) in [("first", "first"), ("", "first"), ("second", "second")] {
        let keys = super::KEYS.replace("s3cret-id", written);
        std::fs::write(dir.path().join("credentials"), keys).unwrap();
        store.current().unwrap().get("x", 1).await.unwrap();
        let (_, head) = mock.requests.lock().pop().unwrap();
        assert!(head.contains(&format!("Credential={used}/")), "{head}");
    }
}
