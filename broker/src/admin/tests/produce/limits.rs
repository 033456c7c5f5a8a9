//! Quotas, sizes, memory and time of producers that use HTTP.

use std::time::Instant;

use futures_util::FutureExt as _;

use super::*;
use crate::resources::admission::Reservation;

const BUDGET: u64 = 4 << 20;

async fn set_quota(stage: &Stage, limit: m::QuotaLimit, value: u64) {
    let quotas = vec![m::Quota {
        entity: m::QuotaEntity::Client,
        name: Some("http".to_owned()),
        limit,
        value: Some(value),
    }];
    stage.change(&m::AlterQuotasRequest { quotas }).await;
}

async fn send_chunked(stage: &Stage, body: &str) -> HttpResponse {
    let text = format!(
        "POST /topics/logs HTTP/1.1\r\n{V2_JSON}Connection: close\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n",
        body.len()
    );
    HttpResponse::parse(&exchange(stage.address(0), text.as_bytes()).await)
}

#[tokio::test]
async fn a_quota_delays_http_requests_and_refuses_those_that_would_wait_too_long() {
    let stage = Stage::with_logs(1, &[]).await;
    let large = records_of(1, 20_000);
    set_quota(&stage, m::QuotaLimit::ProduceBytes, 10_000).await;
    let began = Instant::now();
    stage.send(&large).await.assert_written();
    stage.send(ONE_RECORD).await.assert_written();
    assert!(began.elapsed() >= Duration::from_secs(1));

    set_quota(&stage, m::QuotaLimit::ProduceBytes, 10).await;
    send_chunked(&stage, &large).await.assert_written();
    stage.send(ONE_RECORD).await.assert_refused(42901, "quota");
    assert_eq!(stage.records(0).await.len(), 3);
}

#[tokio::test]
async fn an_http_connection_serves_many_requests_and_counts_once_towards_its_quota() {
    let stage = Stage::with_logs(1, &[]).await;
    set_quota(&stage, m::QuotaLimit::Connections, 1).await;
    let length = ONE_RECORD.len();
    let mut stream = stage.announce("", length).await;
    stage
        .send(ONE_RECORD)
        .await
        .assert_refused(42901, "may have 1 connection");
    let rest = format!(
        "{ONE_RECORD}POST /topics/logs HTTP/1.1\r\n{V2_JSON}Connection: close\r\nContent-Length: {length}\r\n\r\n{ONE_RECORD}"
    );
    stream.write_all(rest.as_bytes()).await.unwrap();
    let responses = read_to_end(&mut stream).await;
    assert_eq!(responses.matches("HTTP/1.1 200").count(), 2, "{responses}");
}

#[tokio::test]
async fn an_http_request_may_fill_many_batches_but_not_exceed_its_limits() {
    let stage = Stage::start(1, |_, config| config.http.request_bytes_max = 400_000).await;
    stage
        .change(&create_topic("logs", 1, &[("max.message.bytes", "2048")]))
        .await;
    let large = records_of(500, 900);
    for response in [stage.send(&large).await, send_chunked(&stage, &large).await] {
        response.assert_refused(413, "http.request.bytes.max");
    }
    let response = stage.send(&records_of(1, 2048)).await;
    response.assert_refused(413, "max.message.bytes");
    let many = format!(r#"{{"records":[{}{{}}]}}"#, "{},".repeat(100_000));
    stage
        .send(&many)
        .await
        .assert_refused(42206, "more than 100000");

    let response = stage.send(&records_of(50, 900)).await;
    assert_eq!(response.column("offset"), Value::from_iter(0..50));
    assert_eq!(stage.records(0).await.len(), 50);
}

/// A broker on which an upload has stalled with all the memory for HTTP.
async fn with_stalled_upload(body: &str) -> (Stage, TcpStream) {
    let stage = Stage::start(1, |_, config| {
        config.network.frame_bytes_max = 4 << 20;
        config.network.connection_in_flight_bytes_max = BUDGET;
        config.network.in_flight_bytes_max = Some(BUDGET);
    })
    .await;
    stage.change(&create_topic("logs", 1, &[])).await;
    let budgets = &stage.shared(0).resources.budgets;
    let mut stalled = stage.announce("", 2 * body.len()).await;
    assert_eq!(budgets.clients.used_bytes(), 0);
    stalled.write_all(body.as_bytes()).await.unwrap();
    eventually("the body has the whole share", async || {
        budgets.clients.used_bytes() == BUDGET / 2
    })
    .await;
    (stage, stalled)
}

#[tokio::test]
async fn http_bodies_take_half_of_the_clients_memory_at_most_and_wait_for_it() {
    let body = records_of(1, 400_000);
    let (stage, stalled) = with_stalled_upload(&body).await;
    let budgets = &stage.shared(0).resources.budgets;
    // A single request uses the overdraft, and nobody waits for the stalled one.
    stage.send(&body).await.assert_written();
    assert_eq!(budgets.clients.used_bytes(), BUDGET / 2);
    for response in futures_util::future::join_all((0..4).map(|_| stage.send(&body))).await {
        response.assert_written();
    }
    drop(stalled);
    eventually("the memory is free", async || {
        budgets.clients.used_bytes() == 0
    })
    .await;
}

#[tokio::test]
async fn an_http_body_that_stalls_is_given_up() {
    let stage = Stage::start(1, |_, config| {
        config.admin.request_timeout = Duration::from_secs(2);
    })
    .await;
    stage.change(&create_topic("logs", 1, &[])).await;
    let mut stream = stage.announce("", 100).await;
    in_time(stream.peek(&mut [0])).await.unwrap();
    stream.shutdown().await.ok();
    let response = HttpResponse::read(&mut stream).await;
    response.assert_refused(408, "nothing was written");
}

#[tokio::test]
async fn stalled_http_uploads_leave_other_clients_their_overdraft_and_yield_to_waiting_requests() {
    let body = records_of(1, 400_000);
    let (stage, _with_share) = with_stalled_upload(&body).await;
    let budgets = &stage.shared(0).resources.budgets;
    // One of these gets the overdraft, and the other waits.
    let mut stalled = Vec::new();
    for _ in 0..2 {
        let mut stream = stage.announce("", body.len()).await;
        stream.write_all(&body.as_bytes()[..30_000]).await.unwrap();
        stalled.push(stream);
    }
    stage.send(ONE_RECORD).await.assert_written();

    let share = budgets.clients.share();
    let mut frames = [Reservation::empty(&share), Reservation::empty(&share)];
    for frame in &mut frames {
        let reserving = budgets.clients.reserve(frame, BUDGET as usize);
        assert!(reserving.now_or_never().is_some());
    }
    assert!(frames[1].is_overdrawn());
    drop(frames);

    let began = Instant::now();
    stage.send(&body).await.assert_written();
    assert!(began.elapsed() < DEADLINE / 3);
    drop(stalled);
}

#[tokio::test]
async fn http_connections_beyond_the_limit_of_their_address_wait_for_their_turn() {
    let stage = Stage::start(1, |_, config| config.network.connections_per_ip_max = 4).await;
    stage.change(&create_topic("logs", 1, &[])).await;
    let mut open = Vec::new();
    for _ in 0..4 {
        open.push(stage.announce("", 100).await);
    }
    let mut sending = Box::pin(stage.send(ONE_RECORD));
    assert!(timeout(Duration::from_secs(1), &mut sending).await.is_err());
    drop(open);
    sending.await.assert_written();
}
