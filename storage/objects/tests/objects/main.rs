//! Opening a store, which sends nothing, and the directory.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod answers;
mod mock;
mod providers;
mod reaching;
mod table;

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use highwater_objects::{Credentials, Error, Options, Store};
use highwater_security::Secret;

/// Every secret of these tests contains `s3cret`.
const KEYS: &str = "[default]\naws_access_key_id = s3cret-id\nAWS_SECRET_ACCESS_KEY=\"s3cret-key\"\r\nAWS_SESSION_TOKEN=s3cret-token=\n";

/// Options with a credentials file of this text.
fn options(dir: &Path, credentials: &str) -> Options {
    let path = dir.join("credentials");
    Secret::new(credentials.to_owned()).write(&path).unwrap();
    Options {
        credentials: Credentials::File(path),
        time_limit: Duration::from_secs(5),
        ..Options::default()
    }
}

#[track_caller]
fn assert_says(error: &Error, part: &str) {
    let text = format!("{error} {error:?}");
    assert!(text.contains(part) && !text.contains("s3cret"), "{text}");
}

#[test]
fn bad_urls_and_credentials_are_refused_without_echoing_secrets() {
    for (url, credentials, reason) in [
        ("s3://id:s3cret/x@b/p", KEYS, "credentials belong"),
        ("az://b/p?sig=s3cret", KEYS, "credentials belong"),
        ("s3://id:s3cret/p", KEYS, "name of a bucket"),
        ("s3://", KEYS, "name of a bucket"),
        ("s3://b/p/../q", KEYS, "a path in a store"),
        ("ftp://s3cret@b", KEYS, "begins with"),
        ("file://relative", KEYS, "begins with"),
        ("s3://b", "s3cret", "lacks AWS_ACCESS_KEY_ID"),
        (
            "s3://b",
            "AWS_ACCESS_KEY_ID=s3cret\nAWS_SECRET_ACCESS_KEY=",
            "lacks AWS_SECRET",
        ),
        ("s3://b", "[a]\n[b]", "several profiles"),
        ("gs://b", "\"s3cret\"", "malformed"),
        (
            "az://b",
            "AZURE_STORAGE_ACCOUNT=a",
            "lacks AZURE_STORAGE_KEY",
        ),
        (
            "az://b",
            "AZURE_STORAGE_ACCOUNT=a\nAZURE_STORAGE_KEY=s3cret!",
            "malformed",
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let opened = Store::open(url, &options(dir.path(), credentials));
        assert_says(&opened.unwrap_err(), reason);
    }
}

#[test]
fn a_secret_given_as_the_credentials_path_is_not_echoed() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = options(dir.path(), KEYS);
    options.credentials = Credentials::File("id:s3cret".into());
    assert_says(&Store::open("s3://b", &options).unwrap_err(), "cannot read");
    assert!(!format!("{options:?}").contains("s3cret"));
}

#[test]
fn a_plain_http_endpoint_is_refused_unless_it_is_loopback_or_allow_http_is_set() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = options(dir.path(), KEYS);
    // Opening sends nothing.
    let mut open = |endpoint: &str, allow_http| {
        (options.endpoint, options.allow_http) = (Some(endpoint.to_owned()), allow_http);
        Store::open("s3://b", &options)
    };
    for text in ["http://localhost:1", "http://127.1.2.3", "http://[::1]:1"] {
        assert!(open(text, false).is_ok(), "{text}");
    }
    for (text, reason) in [
        ("http://localhost.invalid", "not encrypted"),
        ("https://id:s3cret@a.invalid", "credentials belong"),
        ("a.invalid:9000", "https://HOST"),
    ] {
        assert_says(&open(text, false).unwrap_err(), reason);
    }
    assert!(open("http://A.invalid:80/", true).is_ok());
}

#[tokio::test]
async fn a_local_directory_store_supports_put_get_list_and_delete() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}/new/store", dir.path().display());
    let store = Store::open(&url, &options(dir.path(), KEYS)).unwrap();
    assert!(store.list(9).await.unwrap().is_empty());
    let large = Bytes::from(vec![7_u8; (32 << 20) + 1]);
    store.put("c", large.clone()).await.unwrap();
    assert!(store.get_range("c", 1..1 << 20).await.unwrap() == large[1..1 << 20]);
    // A shorter read gets the same buffer, and nothing of its former bytes.
    let shorter = Bytes::from(vec![8_u8; 1_040_000]);
    store.put("a", shorter.clone()).await.unwrap();
    assert!(store.get_range("a", 0..1 << 20).await.unwrap() == shorter);
    store.put("b/x/y", "hello".into()).await.unwrap();
    store.put("a", Bytes::new()).await.unwrap();
    assert_eq!(store.list(9).await.unwrap(), ["a", "b/x/y", "c"]);
    assert_eq!(
        store.list_below("b/", 1).await.unwrap(),
        [("b/x/y".to_owned(), 5)]
    );
    assert_says(&store.list_below("", 2).await.unwrap_err(), "more than 2");
    assert_eq!(store.list(2).await.unwrap().len(), 2);
    assert_eq!(store.get("b/x/y", 5).await.unwrap(), "hello");
    assert_eq!(store.get("b/x/y", 4).await, Err(Error::TooLarge));
    for (range, part) in [(1..3, "el"), (3..9, "lo"), (7..9, "")] {
        assert_eq!(store.get_range("b/x/y", range).await.unwrap(), part);
    }
    for _ in 0..2 {
        store.delete("a").await.unwrap();
    }
    for name in ["a", "b"] {
        assert_eq!(store.get(name, 9).await, Err(Error::NotFound));
    }
    let outside = store.get("../../credentials", 999).await;
    assert_says(&outside.unwrap_err(), "a path in a store");
}
