//! Requests that other sites and strangers cause.

use std::net::SocketAddr;

use highwater_broker::EmbeddedBroker;
use highwater_client::UserChange;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::reading::DEADLINE;
use super::{Browser, console_of, one_broker, options};
use crate::{Cluster, Console, Options, StartError};

#[tokio::test]
async fn cross_site_requests_are_refused_except_for_navigation_to_a_page() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let console = console_of([broker.address()]);
    let (browser, own) = (Browser::new(&console), console.url());
    let link = |site, target| {
        [
            ("sec-fetch-site", site),
            ("sec-fetch-mode", "navigate"),
            ("sec-fetch-dest", target),
        ]
    };
    // Whether a page, records, and a change are allowed.
    let (all, page, none) = ([true; 3], [true, false, false], [false; 3]);
    let cases: [(&[(&str, &str)], _); 13] = [
        (&[], all),
        (&[("sec-fetch-site", "same-origin")], all),
        (&[("sec-fetch-site", "none")], all),
        (&[("origin", &own)], all),
        (&[("host", "localhost:1")], all),
        (&link("cross-site", "document"), page),
        (&link("same-site", "document"), page),
        (&link("cross-site", "iframe"), none),
        (&[("sec-fetch-site", "same-site"), ("origin", &own)], none),
        (&[("origin", "http://127.0.0.1:1")], none),
        (&[("origin", "null")], none),
        (&[("host", "evil.example")], none),
        (
            &[
                ("host", "evil.example"),
                ("origin", "http://evil.example"),
                ("sec-fetch-site", "same-origin"),
            ],
            none,
        ),
    ];
    let requests = [
        ("GET", "/groups"),
        ("GET", "/topics/t/records"),
        ("POST", "/create-topic"),
    ];
    for (headers, allowed) in cases {
        for ((method, path), is_allowed) in requests.into_iter().zip(allowed) {
            let reply = browser.send(method, path, headers, "").await;
            let is_served = reply.status != 403;
            assert_eq!(is_served, is_allowed, "{method} {path} {headers:?}");
            let policy = reply.header("content-security-policy");
            assert!(policy.contains("frame-ancestors 'none'"));
            assert_eq!(reply.header("cache-control"), "no-store");
        }
    }
    for proxied in [("host", "10.0.0.1"), ("x-forwarded-for", "10.0.0.1")] {
        let reply = browser.send("GET", "/create-topic", &[proxied], "").await;
        reply.says(403, "allows overview");
    }
    assert_eq!(browser.status("DELETE", "/topics/t").await, 405);
    let form = "a&".repeat(2_000);
    let reply = browser.send("POST", "/create-topic", &[], form).await;
    assert_eq!(reply.status, 400);
    assert!(!browser.get("/?done=forged").await.text().contains("forged"));
}

#[tokio::test]
async fn the_oldest_slow_connections_are_closed_at_the_connection_limit() {
    let mut options = options();
    options.connections_max = 4;
    let console = Console::start(options).unwrap();
    let mut flood = Vec::new();
    for _ in 0..20 {
        let mut stream = TcpStream::connect(console.address()).await.unwrap();
        let _ = stream.write_all(b"GET / HTTP/1.1\r\nHo").await;
        flood.push(stream);
    }
    for mut stream in flood.drain(..16) {
        let read = timeout(DEADLINE, stream.read(&mut [0])).await.unwrap();
        assert!(matches!(read, Ok(0) | Err(_)));
    }
    assert_eq!(Browser::new(&console).get("/favicon.ico").await.status, 200);
}

#[tokio::test]
async fn a_form_that_is_too_large_is_not_read() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let console = console_of([broker.address()]);
    for (path, bytes) in [
        ("/login", 20_000),
        ("/access/users/delete", 20_000),
        ("/topics/t/send", 5 << 20),
    ] {
        let mut stream = TcpStream::connect(console.address()).await.unwrap();
        let head =
            format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {bytes}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 413");
    }
}

#[tokio::test]
async fn plain_http_beyond_loopback_needs_an_opt_in_and_allows_only_the_overview() {
    let everywhere = || Options::new(SocketAddr::from(([0, 0, 0, 0], 0)));
    let started = Console::start(everywhere());
    assert!(matches!(started, Err(StartError::NotEncrypted(_))));
    let (broker, client) = one_broker().await;
    let mut options = everywhere();
    options.plain_text = true;
    let console = Console::start(options).unwrap();
    console.connect_to(Cluster::open([broker.address().to_string()]));
    let browser = Browser::new(&console);
    let reply = browser.get("/topics/t/browse").await;
    reply.says(403, "allows overview");

    // Everybody can create a user in an open cluster.
    let eve = UserChange::new("eve").password("secret");
    client.admin().create_user(eve).await.unwrap();
    let login = &[("user", "eve"), ("password", "secret")];
    browser.post("/login", login).await;
    let reply = browser.get("/create-topic").await;
    reply.says(403, "allows overview");
}
