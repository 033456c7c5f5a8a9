//! Clients that mean no good, or know no better. Others are served meanwhile.

use std::ops::RangeBounds;

use super::*;

/// Whether the server has closed without a response, or has answered with one of these statuses.
fn is_closed_or(statuses: impl RangeBounds<u16>, response: &str) -> bool {
    response.is_empty() || statuses.contains(&HttpResponse::parse(response).status)
}

async fn assert_alive(served: &Served) {
    assert_eq!(in_time(served.get("/healthz")).await.status, 200);
}

#[tokio::test]
async fn invalid_http_gets_an_error_status_or_a_closed_connection() {
    let served = Served::start().await;
    let hello: &[u8] =
        b"\x00\x00\x00\x20\x00\x00\x00\x01\x00\x00\x00\x00HWP1 a frame of the other port";
    for garbage in [
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".as_slice(),
        hello,
        b"\r\n\r\n\r\n\r\nwhat",
        b"GET\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"GET /healthz HTTP/1.1\r\nno colon\r\n\r\n",
        b"GET /healthz HTTP/1.1\r\nA\0B: 1\r\n\r\n",
        b"GET http://[::g]/ HTTP/1.1\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        &[0xff; 4096],
    ] {
        let mut stream = served.connect().await;
        let _ = stream.write_all(garbage).await;
        let _ = stream.shutdown().await;
        let response = read_to_end(&mut stream).await;
        assert!(is_closed_or(400.., &response), "{response:?}");
    }
    assert_alive(&served).await;
}

#[tokio::test]
async fn requests_with_an_ambiguous_body_length_are_refused() {
    let served = Served::start().await;
    let body = r#"{"name":"smuggled"}"#;
    for framing in [
        "Content-Length: 5\r\nContent-Length: 19",
        "Content-Length: -1",
        "Content-Length: 19, 19, 20",
        "Content-Length: 99999999999999999999999",
        "Transfer-Encoding: chunked, identity",
    ] {
        let request = format!(
            "POST /v1/topics HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n{framing}\r\n\r\n{body}"
        );
        let mut stream = served.begin(&request).await;
        stream.shutdown().await.unwrap();
        let response = read_to_end(&mut stream).await;
        assert!(is_closed_or(400.., &response), "{framing}: {response:?}");
    }
    assert_eq!(served.get("/v1/topics").await.json(), json!({"topics": []}));
}

#[tokio::test]
async fn oversized_request_lines_and_headers_are_refused() {
    let served = Served::start().await;
    let long_path = format!("GET /{} HTTP/1.1\r\n\r\n", "a".repeat(1 << 20));
    let with = |headers: String| format!("GET /healthz HTTP/1.1\r\n{headers}\r\n");
    let long_header = with(format!("A: {}\r\n", "a".repeat(1 << 20)));
    let [many, some_more] = [100_000, 65].map(|count| with("A: b\r\n".repeat(count)));
    for request in [long_path, long_header, many, some_more] {
        let response = served.raw(request.as_bytes()).await;
        assert!(is_closed_or(400..=499, &response), "{response:?}");
    }
    assert_alive(&served).await;
}

#[tokio::test]
async fn bodies_over_the_limit_are_refused() {
    let served = Served::start_with(|config| config.request_bytes_max = 1024).await;
    let body = format!(r#"{{"name": "{}"}}"#, "a".repeat(2000));
    let response = served.request("POST", "/v1/topics", JSON, &body).await;
    assert_eq!(response.error(), "413 BodyTooLarge");

    // Announced only: nothing is reserved, nothing waited for.
    let announced = "POST /v1/topics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
                     Content-Type: application/json\r\nContent-Length: 99999999999\r\n\r\n{";
    let response = served.raw(announced.as_bytes()).await;
    assert_eq!(HttpResponse::parse(&response).status, 413);

    // Not announced: chunk after chunk.
    let mut chunked = "POST /v1/topics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
                       Content-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n"
        .to_owned();
    chunked.push_str(&format!("64\r\n{}\r\n", "a".repeat(100)).repeat(100));
    let response = served.raw(chunked.as_bytes()).await;
    assert_eq!(HttpResponse::parse(&response).status, 413);
    assert_alive(&served).await;
}

#[tokio::test]
async fn cross_origin_requests_and_form_posts_cannot_change_topics() {
    let served = Served::start().await;
    served.create(&json!({"name": "precious"})).await;
    let origin = "Origin: http://evil.example\r\nContent-Type: application/json\r\n";
    let body = r#"{"name": "evil"}"#;
    let response = served.request("POST", "/v1/topics", origin, body).await;
    assert_eq!(response.error(), "403 CrossOrigin");
    let deletion = served.request("DELETE", "/v1/topics/precious", origin, "");
    assert_eq!(deletion.await.status, 403);
    // A form of a page has no JSON to offer.
    let form = "Content-Type: text/plain\r\n";
    let response = served.request("POST", "/v1/topics", form, body).await;
    assert_eq!(response.error(), "415 UnsupportedMediaType");
    let response = served.request("POST", "/v1/topics", "", body).await;
    assert_eq!(response.status, 415);
    let topics = served.get("/v1/topics").await.json();
    assert_eq!(topics["topics"].as_array().map(Vec::len), Some(1));
}

#[tokio::test]
async fn slow_clients_are_cut_off_and_others_served() {
    let served = Served::start_with(|config| config.request_timeout = Duration::from_secs(1)).await;
    let mut silent = served.connect().await;
    let mut slow_head = served.begin("GET /healthz HTTP/1.1\r\nHo").await;
    let head = "POST /v1/topics HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 50\r\n\r\n{";
    let mut slow_body = served.begin(head).await;
    let mut idle = served.begin(HEALTH).await;

    assert_alive(&served).await;
    assert_eq!(read_to_end(&mut silent).await, "");
    let response = read_to_end(&mut slow_head).await;
    assert!(is_closed_or(408..=408, &response), "{response:?}");
    assert_eq!(
        HttpResponse::read(&mut slow_body).await.error(),
        "408 Timeout"
    );
    // Answered, kept for a while, then closed.
    assert_eq!(HttpResponse::read(&mut idle).await.status, 200);
}

#[tokio::test]
async fn a_client_that_does_not_read_its_response_is_disconnected() {
    let served = Served::start_with(|config| {
        config.request_timeout = Duration::from_secs(1);
        config.connections_max = 1;
    })
    .await;
    served.backend.say("x".repeat(64 << 20));
    let request = "GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let mut deaf = served.begin(request).await;
    let mut first = [0; 16];
    in_time(deaf.read_exact(&mut first)).await.unwrap();
    // It holds the only place until it is given up.
    assert_alive(&served).await;
    let next = timeout(DEADLINE, served.get("/v1/topics")).await;
    assert_eq!(next.expect("it is given up").status, 200);
}

/// A request whose body does not come holds the place of its connection.
async fn hold_a_place(served: &Served) -> TcpStream {
    let head = "POST /v1/topics HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nExpect: 100-continue\r\nContent-Length: 50\r\n\r\n";
    let mut stream = served.begin(head).await;
    // The server asks for the body once it handles the request.
    let mut first = [0; 12];
    in_time(stream.read_exact(&mut first)).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 100");
    stream
}

#[tokio::test]
async fn connections_over_the_limit_are_queued_but_health_checks_are_served() {
    let served = Served::start_with(|config| config.connections_max = 2).await;
    let (first, second) = (hold_a_place(&served).await, hold_a_place(&served).await);
    let request = "GET /v1/topics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let mut third = served.begin(request).await;
    let mut buffer = [0; 1];
    let early = timeout(Duration::from_millis(100), third.peek(&mut buffer)).await;
    assert!(early.is_err(), "answered before a place was free");
    assert_alive(&served).await;
    drop((first, second));
    assert_eq!(HttpResponse::read(&mut third).await.status, 200);
}

/// As many half requests as there may be connections, and more: health checks are answered at once.
#[tokio::test]
async fn incomplete_requests_do_not_delay_health_checks() {
    let served = Served::start().await;
    let mut half = Vec::new();
    for _ in 0..300 {
        let mut stream = served.connect().await;
        // One that had to go already: there were too many.
        let _ = stream.write_all(b"GET /v1/topics HTTP/1.1\r\nHo").await;
        half.push(stream);
        if half.len() % 50 == 0 {
            let response = timeout(Duration::from_secs(2), served.get("/readyz")).await;
            assert_eq!(response.expect("a health check does not wait").status, 200);
        }
    }
    assert_eq!(served.get("/v1/topics").await.status, 200);
}

/// More connections than may be pending arrive before the server accepts the first one, as after a pause of the process.
/// Each health check is read before there are too many connections.
#[tokio::test]
async fn a_burst_of_health_checks_is_answered() {
    let served = Served::start().await;
    // The server runs on this thread, so it accepts nothing until all are there.
    let burst: Vec<_> = (0..120)
        .map(|_| {
            let mut stream = std::net::TcpStream::connect(served.address()).unwrap();
            let request = b"GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
            std::io::Write::write_all(&mut stream, request).unwrap();
            stream.set_nonblocking(true).unwrap();
            TcpStream::from_std(stream).unwrap()
        })
        .collect();
    for mut stream in burst {
        assert_eq!(HttpResponse::read(&mut stream).await.status, 200);
    }
}

/// A page that makes its own name lead to this machine reads nothing; probes may use any name.
#[tokio::test]
async fn an_unknown_host_header_is_refused_except_on_health_checks() {
    let served = Served::start_with(|config| config.hosts = vec!["hw.example".to_owned()]).await;
    let get = async |path: &str, host: &str| {
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        HttpResponse::parse(&served.raw(request.as_bytes()).await)
    };
    for path in ["/v1/topics", "/metrics", "/v1/limits"] {
        let response = get(path, "evil.example:7180").await;
        assert_eq!(response.error(), "421 UnknownHost");
        for own in ["hw.example", "127.0.0.1:7180", "localhost:7180"] {
            assert_eq!(get(path, own).await.status, 200, "{path} of {own}");
        }
    }
    let absolute = "GET http://evil.example/v1/topics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    let response = served.raw(absolute.as_bytes()).await;
    assert_eq!(HttpResponse::parse(&response).status, 421);
    assert_eq!(get("/healthz", "probe.example").await.status, 200);
}

#[tokio::test]
async fn the_server_still_responds_after_many_short_lived_connections() {
    let served = Served::start_with(|config| config.connections_max = 16).await;
    for _ in 0..20 {
        let mut open = Vec::new();
        for _ in 0..16 {
            open.push(served.connect().await);
        }
        drop(open);
    }
    assert_alive(&served).await;
}

#[tokio::test]
async fn a_topic_creation_completes_after_its_client_disconnects() {
    let served = Served::start().await;
    let gate = served.backend.hold_creations();
    drop(served.begin_creation(r#"{"name": "a"}"#).await);
    assert_alive(&served).await;
    gate.notify_one();
    let created = async {
        while served.get("/v1/topics/a").await.status != 200 {
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, created).await.unwrap();
}

#[tokio::test]
async fn an_http_client_gets_its_response_after_closing_the_write_half_of_its_socket() {
    let served = Served::start().await;
    let mut stream = served.begin(HEALTH).await;
    stream.shutdown().await.unwrap();
    assert_eq!(HttpResponse::read(&mut stream).await.status, 200);
}

#[tokio::test]
async fn a_long_path_with_script_tags_gets_a_short_json_error() {
    let served = Served::start().await;
    let path = format!("/{}", "%3Cscript%3E".repeat(500));
    let response = served.get(&path).await;
    assert_eq!(response.status, 404);
    assert!(response.body.len() < 600, "{}", response.body.len());
    assert!(response.head.contains("content-type: application/json"));
}
