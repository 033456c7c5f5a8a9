//! One user cannot take what all viewers need.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use highwater_client::{NewTopic, UserChange};
use tokio::time::{sleep, timeout};

use super::logins::{Closed, PASSWORD, logged_in};
use super::reading::{DEADLINE, until};
use super::{Browser, options};
use crate::Console;
use crate::dispatch::{self, Peer};
use crate::shares::Pool;

/// A closed cluster with the topic `t`, and an administrator at its console.
async fn start() -> (Closed, Console, Browser) {
    let closed = Closed::start().await;
    let topic = NewTopic::new("t").partitions(1);
    closed.admin.admin().create_topic(topic).await.unwrap();
    let console = closed.console();
    let admin = logged_in(&console, "admin", PASSWORD).await;
    (closed, console, admin)
}

/// A response whose body nobody reads. No buffer of a socket takes a part of it.
async fn unread(
    console: &Console,
    browser: &Browser,
    method: &str,
    path: &str,
    form: String,
) -> Response {
    let peer = Peer {
        address: Ipv4Addr::LOCALHOST.into(),
        is_encrypted: false,
        owner: Some(crate::owner::of_this_process()),
    };
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", "localhost")
        .header("cookie", browser.cookie.lock().clone().unwrap());
    let request = request.body(Body::from(form)).unwrap();
    dispatch::serve(Arc::clone(&console.state), peer, request).await
}

fn has_capacity(pool: &Pool, user: &str, amount: usize) -> bool {
    pool.share(Some(user)).try_take(amount).is_ok()
}

async fn gets_capacity(pool: &Pool, user: &str, amount: usize) {
    until(async || has_capacity(pool, user, amount)).await;
}

#[tokio::test]
async fn the_console_limits_concurrent_record_downloads_per_user() {
    let (_closed, console, admin) = start().await;
    let pools = &console.state.pools;
    for value in ["a".repeat(3 << 19), "small".to_owned()] {
        let sent = admin.post("/topics/t/records", &[("value", &value)]).await;
        sent.says(200, "offset");
    }
    let large = "/topics/t/0/0/value";
    assert_eq!(admin.get(large).await.body, "a".repeat(3 << 19));

    let all = timeout(DEADLINE, async {
        loop {
            match pools.batch_bytes.share(None).try_take(256 << 20) {
                Ok(all) => break all,
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        }
    });
    let all = all.await.unwrap();
    admin.get(large).await.says(503, "large records");
    admin.get("/topics/t/0/1/value").await.says(200, "small");
    drop(all);

    gets_capacity(&pools.streams, "admin", 6).await;
    let mut downloads = Vec::new();
    for status in [200, 200, 200, 200, 200, 200, 503] {
        let download = unread(&console, &admin, "GET", large, String::new()).await;
        assert_eq!(download.status(), status);
        downloads.push(download);
    }
    assert!(has_capacity(&pools.streams, "bob", 6));
    assert!(!has_capacity(&pools.batch_bytes, "admin", 128 << 20));
    admin.post("/logout", &[]).await.says(303, "");
    gets_capacity(&pools.streams, "admin", 6).await;
    gets_capacity(&pools.batch_bytes, "admin", 128 << 20).await;
}

#[tokio::test]
async fn a_large_form_post_counts_against_the_users_limit_while_its_response_is_unread() {
    let (_closed, console, admin) = start().await;
    let large_forms = &console.state.pools.large_forms;
    let form = format!("partition=x&value={}", "\"".repeat(100_000));
    let echo = unread(&console, &admin, "POST", "/topics/t/send", form).await;
    assert_eq!(echo.status(), 400);
    sleep(Duration::from_millis(50)).await;
    assert!(!has_capacity(large_forms, "admin", 1));
    assert!(has_capacity(large_forms, "bob", 1));
    drop(echo);
    gets_capacity(large_forms, "admin", 1).await;

    let name = "a".repeat(10_000);
    for path in ["/access/users/delete", "/topics/t/send"] {
        let refused = admin.post(path, &[("name", &name)]).await;
        refused.says(413, "A field may have 8 KiB");
    }
}

#[tokio::test]
async fn a_login_at_the_session_limit_evicts_the_oldest_session_of_the_same_user() {
    let closed = Closed::start().await;
    let eve = UserChange::new("eve").password("secret");
    closed.admin.admin().create_user(eve).await.unwrap();
    for (connections_max, kept) in [(128, 8), (2, 3)] {
        let mut options = options();
        options.connections_max = connections_max;
        let console = closed.console_with(options);
        let mut browsers = vec![logged_in(&console, "admin", PASSWORD).await];
        for _ in 0..=kept {
            browsers.push(logged_in(&console, "eve", "secret").await);
        }
        for (browser, status) in browsers.iter().zip([200, 401, 200]) {
            assert_eq!(browser.status("GET", "/topics").await, status);
        }
    }
}
