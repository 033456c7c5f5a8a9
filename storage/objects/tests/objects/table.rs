//! The rows of docs/reference/STORE-ANSWERS.md. `answers` has those about stalls and sizes, and `providers` those about batches.

use std::time::Duration;

use highwater_objects::{Error, Store};
use tokio::task::JoinSet;

use super::answers::{page, rejection};
use super::assert_says;
use super::mock::{Mock, Reply, ok, respond};

#[derive(Debug, Clone, Copy)]
enum Request {
    Get,
    Range,
    List,
    Put,
    Delete,
}

impl Request {
    const ALL: [Self; 5] = [Self::Get, Self::Range, Self::List, Self::Put, Self::Delete];

    async fn send(self, store: &Store) -> Result<(), Error> {
        match self {
            Self::Get => store.get("x", 5).await.map(drop),
            Self::Range => store.get_range("x", 1..3).await.map(drop),
            Self::List => store.list(9).await.map(drop),
            Self::Put => store.put("x", "hello".into()).await,
            Self::Delete => store.delete("x").await,
        }
    }

    fn success(self) -> Reply {
        match self {
            Self::Get | Self::Put => ok("hello"),
            Self::Range => with(206, "content-range: bytes 1-2/5\r\n", "el"),
            Self::List => page(&[], ""),
            Self::Delete => with(204, "", ""),
        }
    }
}

fn with(status: u16, headers: &str, body: &str) -> Reply {
    Reply::Send(respond(status, headers, body))
}

async fn responding(script: &[Reply]) -> Store {
    let mock = Mock::start(script, None).await;
    mock.store(|options| options.time_limit = Duration::from_secs(2))
}

async fn fails(request: Request, reply: Reply, reason: &'static str) {
    let error = request.send(&responding(&[reply]).await).await.unwrap_err();
    assert!(
        matches!(error, Error::Refused { .. } | Error::Failed(_)),
        "{request:?}: {error}"
    );
    assert_says(&error, reason);
}

async fn outlasts(request: Request, reply: Reply) {
    let store = responding(&[reply, request.success(), request.success()]).await;
    assert_eq!(request.send(&store).await, Ok(()), "{request:?}");
}

#[tokio::test]
async fn the_response_of_a_gateway_is_retried_and_proves_nothing() {
    let bare = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nOK";
    let mut rows = JoinSet::new();
    for (reply, reason) in [
        (with(404, "", "404 page not found"), "no proof"),
        (with(404, "", ""), "no proof"),
        (ok("<!DOCTYPE html><html>s3cret</html>"), "web page"),
        (ok("<?xml version=\"1.0\"?>\n<html></html>"), "web page"),
        (Reply::Send(bare.to_owned()), "no valid answer"),
        (rejection(200, "NoSuchKey"), "200 (NoSuchKey)"),
        (rejection(400, "RequestTimeout"), "RequestTimeout"),
        (rejection(409, "OperationAborted"), "OperationAborted"),
        (with(408, "", ""), "408"),
        (with(429, "", ""), "429"),
        (with(502, "", "<html></html>"), "502"),
        (rejection(503, "SlowDown"), "SlowDown"),
        (Reply::Cut(bare.replace(": 2", ": 3")), "127.0.0.1"),
    ] {
        for request in Request::ALL {
            outlasts(request, reply.clone()).await;
            rows.spawn(fails(request, reply.clone(), reason));
        }
    }
    rows.join_all().await;
}

#[tokio::test]
async fn an_error_names_its_cause_and_is_not_taken_for_a_missing_object() {
    for (status, code, reason) in [
        (302, "", "redirects"),
        (400, "AuthorizationHeaderMalformed", "check the region"),
        (400, "KMS.DisabledException", "check the KMS key"),
        (400, "CloudKmsDisabledKey", "check the KMS key"),
        (400, "", "https://"),
        (
            401,
            "",
            "(Unauthorized); check the credentials, and those of a proxy",
        ),
        (403, "AccessDenied", "AccessDenied"),
        (403, "NoSuchKey", "403"),
        (403, "RequestTimeTooSkewed", "clock"),
        (403, "InvalidObjectState", "archived"),
        (404, "NoSuchBucket", "NoSuchBucket"),
        (404, "ContainerNotFound", "ContainerNotFound"),
        (404, "ResourceNotFound", "ResourceNotFound"),
        (404, "kms:KeyNotFound", "check the KMS key"),
        (407, "", "proxy"),
        (409, "BlobArchived", "archived"),
        (409, "BlobImmutableDueToPolicy", "Immutable"),
        (410, "", "Gone"),
        (416, "", "416"),
        (501, "NotImplemented", "NotImplemented"),
    ] {
        for request in Request::ALL {
            fails(request, rejection(status, code), reason).await;
        }
    }
}

#[tokio::test]
async fn the_providers_own_code_proves_that_an_object_is_missing() {
    for reply in [
        rejection(404, "NoSuchKey"),
        rejection(404, "BlobNotFound"),
        with(404, "x-ms-error-code: BlobNotFound\r\n", ""),
    ] {
        fails(Request::List, reply.clone(), "404").await;
        fails(Request::List, reply.clone(), "must not name the bucket").await;
        fails(Request::Put, reply.clone(), "404").await;
        let mock = Mock::start(&[reply], None).await;
        let store = mock.store(|_| {});
        assert_eq!(Request::Get.send(&store).await, Err(Error::NotFound));
        assert_eq!(Request::Range.send(&store).await, Err(Error::NotFound));
        assert_eq!(Request::Delete.send(&store).await, Ok(()));
        assert!(
            mock.requests
                .lock()
                .iter()
                .all(|(connection, _)| *connection == 0)
        );
    }
}

#[tokio::test]
async fn a_refused_range_is_empty_if_the_object_is_proven_to_end_before_it() {
    for reply in [
        rejection(416, "RequestedRangeNotSatisfiable"),
        with(416, "content-range: bytes */1\r\n", ""),
    ] {
        assert_eq!(
            responding(&[reply])
                .await
                .get_range("x", 1..3)
                .await
                .unwrap(),
            ""
        );
    }
}

#[tokio::test]
async fn a_response_that_does_not_fit_its_request_is_a_failure() {
    let of_page =
        |range: &str| format!("content-type: text/html\r\ncontent-range: bytes {range}\r\n");
    let truncated = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
    let mut rows = JoinSet::new();
    for (request, reply, reason) in [
        (Request::Get, with(204, "", ""), "whole object"),
        (Request::Get, Request::Range.success(), "whole object"),
        (
            Request::Get,
            with(200, "content-encoding: gzip\r\n", "x"),
            "compressed",
        ),
        (
            Request::Get,
            Reply::Cut("HTTP/1.1 200 OK\r\netag: e\r\n\r\nhe".to_owned()),
            "no valid answer",
        ),
        (Request::Range, ok("hello"), "ignores the range"),
        (Request::Range, Reply::Endless(200), "ignores the range"),
        (
            Request::Range,
            with(206, &of_page("1-2/5"), "ht"),
            "web page",
        ),
        (Request::Range, with(416, &of_page("*/1"), ""), "416"),
        (
            Request::Range,
            with(416, "content-range: bytes */2\r\n", ""),
            "416",
        ),
        (Request::List, ok(""), "list of objects"),
        (
            Request::List,
            ok("<ListAllMyBucketsResult/>"),
            "list of objects; check the endpoint and the addressing",
        ),
        (Request::List, ok("<ListBucketResult><Prefix/>"), "cut off"),
        (Request::List, ok(truncated), "no continuation token"),
    ] {
        rows.spawn(fails(request, reply, reason));
    }
    rows.join_all().await;
}

#[tokio::test]
async fn empty_pages_are_followed_as_long_as_their_tokens_are_new() {
    let mut pages: Vec<_> = (0..300)
        .map(|token| page(&[], &format!("t{token}")))
        .collect();
    assert_says(
        &responding(&pages[..3]).await.list(9).await.unwrap_err(),
        "repeated",
    );
    pages.push(page(&["p/a"], ""));
    assert_eq!(responding(&pages).await.list(9).await.unwrap(), ["a"]);
}

#[tokio::test]
async fn a_listing_has_the_objects_of_every_storage_class() {
    for class in ["GLACIER", "DEEP_ARCHIVE", "GLACIER_IR", "ARCHIVE"] {
        let listing = format!(
            "<ListBucketResult><Contents><Key>p/a&amp;b</Key><Size>1</Size><StorageClass>{class}</StorageClass>\
             <LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>"
        );
        let listed = responding(&[ok(&listing)]).await.list(9).await.unwrap();
        assert_eq!(listed, ["a&b"]);
    }
}
