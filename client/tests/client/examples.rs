//! The examples do what they say, with a real broker.
#![allow(dead_code)] // `main` of the examples.

use std::error::Error;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, JsonValue, NewTopic, Offset, Until};
use serde::Deserialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::support::{
    QUICK_BACKOFF, build_reader, eventually, fails, read_rest, send_many_to, soon, sorted_values,
    succeeds,
};

#[path = "../../examples/consume_group.rs"]
mod consume_group;
#[path = "../../examples/dead_letters.rs"]
mod dead_letters;
#[path = "../../examples/embedded_broker.rs"]
mod embedded_broker;
#[path = "../../examples/exactly_once.rs"]
mod exactly_once;
#[path = "../../examples/first_steps.rs"]
mod first_steps;
#[path = "../../examples/graceful_stop.rs"]
mod graceful_stop;
#[path = "../../examples/json_values.rs"]
mod json_values;
#[path = "../../examples/rebuild_table.rs"]
mod rebuild_table;
#[path = "../../examples/service.rs"]
mod service;
#[path = "../../examples/work_queue.rs"]
mod work_queue;

/// A broker that has a topic with these records.
async fn broker_with(topic: &str, values: &[&str]) -> (EmbeddedBroker, String, Client) {
    let broker = EmbeddedBroker::start_with(|config| config.coordinators.group_partitions = 1);
    let broker = soon(broker).await.unwrap();
    let address = broker.address().to_string();
    let client = soon(Client::connect(address.clone())).await.unwrap();
    let new = NewTopic::new(topic).partitions(2);
    soon(client.admin().create_topic(new)).await.unwrap();
    let producer = client.producer().build();
    send_many_to(&producer, topic, None, values.iter().copied()).await;
    (broker, address, client)
}

async fn committed_records(client: &Client, group: &str) -> u64 {
    let positions = succeeds(client.admin().group_positions(group)).await;
    let committed = positions.iter().filter_map(|position| position.committed);
    committed.map(Offset::get).sum()
}

/// Waits until a group has committed this many records.
async fn committed(client: &Client, group: &str, records: u64) {
    while committed_records(client, group).await != records {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Runs a program until its group has handled these records, and stops it.
async fn until_handled<F: Future<Output = Result<(), Box<dyn Error>>>>(
    program: impl FnOnce(BoxFuture<'static, ()>) -> F,
    client: &Client,
    group: &str,
    records: u64,
) {
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async { stopped.await.unwrap_or_default() };
    let mut program = pin!(program(Box::pin(stopped)));
    tokio::select! {
        ended = &mut program => panic!("it has stopped: {ended:?}"),
        () = soon(committed(client, group, records)) => {}
    }
    stop.send(()).unwrap();
    soon(program).await.unwrap();
    let group = soon(client.admin().describe_group(group)).await.unwrap();
    assert!(group.members.is_empty(), "it has left the group");
}

async fn values(client: &Client, topic: &str) -> Vec<String> {
    sorted_values(client.reader(topic).until(Until::End)).await
}

#[tokio::test]
async fn the_first_steps_example_produces_its_record() {
    let (_broker, address, client) = broker_with("greetings", &[]).await;
    soon(first_steps::run(&address)).await.unwrap();
    assert_eq!(values(&client, "greetings").await, ["hello"]);
}

#[tokio::test]
async fn the_consume_group_example_consumes_all_records() {
    let (_broker, address, client) = broker_with("greetings", &["hello", "good day"]).await;
    let program = |stopped| consume_group::run(&address, stopped);
    until_handled(program, &client, "greeters", 2).await;
}

#[tokio::test]
async fn the_graceful_stop_example_writes_an_output_for_every_consumed_record() {
    let (_broker, address, client) = broker_with("orders", &["tea", "rice"]).await;
    let program = |stopped| graceful_stop::run(&address, stopped);
    until_handled(program, &client, "invoicing", 2).await;
    let invoices = values(&client, "invoices").await;
    assert_eq!(invoices, ["invoice for rice", "invoice for tea"]);
}

#[tokio::test]
async fn the_exactly_once_example_writes_one_output_per_input_record() {
    let (_broker, address, client) = broker_with("orders", &["tea", "rice"]).await;
    let program = |stopped| exactly_once::run(&address, "1", stopped);
    until_handled(program, &client, "billing", 2).await;
    let invoices = values(&client, "invoices").await;
    assert_eq!(invoices, ["invoice for rice", "invoice for tea"]);
}

#[tokio::test]
async fn the_dead_letters_example_sends_invalid_records_to_the_dead_letter_topic() {
    let (_broker, address, client) = broker_with("payments", &["12", "nonsense", "30"]).await;
    let program = |stopped| dead_letters::run(&address, stopped);
    until_handled(program, &client, "charging", 3).await;
    assert_eq!(values(&client, "payments.dead").await, ["nonsense"]);
}

#[tokio::test]
async fn the_rebuild_table_example_runs_twice_without_error() {
    let broker = soon(EmbeddedBroker::start()).await.unwrap();
    let address = broker.address().to_string();
    for _ in 0..2 {
        soon(rebuild_table::run(&address)).await.unwrap();
    }
}

#[tokio::test]
async fn the_json_values_example_runs_without_error() {
    let broker = soon(EmbeddedBroker::start()).await.unwrap();
    let address = broker.address().to_string();
    soon(json_values::run(&address)).await.unwrap();
}

#[tokio::test]
async fn the_embedded_broker_example_passes_its_word_count_test() {
    soon(embedded_broker::words_are_counted()).await.unwrap();
}

#[tokio::test]
async fn the_work_queue_example_drains_its_queue_and_dead_letters_the_invalid_job() {
    let (_broker, address, client) = broker_with("signups", &["ann@example.org", "bob"]).await;
    let admin = client.admin();
    let is_done = |queue: highwater_client::QueueView| {
        queue.counts.dead_total == 1 && queue.counts.backlog() == 0
    };
    let done = async {
        while !admin.describe_queue("mail").await.is_ok_and(is_done) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    soon(work_queue::run(&address, done)).await.unwrap();
    assert_eq!(values(&client, "mail.dead").await, ["bob"]);
}

/// A broker that has the topics of the service, with these records in `orders`.
async fn broker_for_service(orders: &[&str]) -> (EmbeddedBroker, String, Client) {
    let (broker, address, client) = broker_with("orders", orders).await;
    let invoices = NewTopic::new("invoices").partitions(2);
    succeeds(client.admin().create_topic(invoices)).await;
    (broker, address, client)
}

/// Runs the service during a test, which gets its address. Then stops it.
async fn serve_during<F: Future>(client: &Client, test: impl FnOnce(SocketAddr) -> F) -> F::Output {
    let listener = succeeds(TcpListener::bind("127.0.0.1:0")).await;
    let http = listener.local_addr().unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async { stopped.await.unwrap_or_default() };
    let mut running = pin!(service::run(client.clone(), listener, stopped));
    let output = tokio::select! {
        ended = &mut running => panic!("it has stopped: {ended:?}"),
        output = soon(test(http)) => output,
    };
    stop.send(()).unwrap();
    succeeds(running).await;
    output
}

/// The whole response to an HTTP request. It is empty if the service closes the connection instead.
async fn call(http: SocketAddr, route: &str, body: &str) -> String {
    let length = body.len();
    let request = format!(
        "{route} HTTP/1.1\r\nHost: {http}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let mut response = String::new();
    if let Ok(mut stream) = TcpStream::connect(http).await
        && stream.write_all(request.as_bytes()).await.is_ok()
    {
        let _ = stream.read_to_string(&mut response).await;
    }
    response
}

fn order(id: u64) -> String {
    let customer = id % 50;
    format!(r#"{{"id": {id}, "customer": "c{customer}", "quantity": 2}}"#)
}

async fn is_accepted(http: SocketAddr, id: u64) -> bool {
    let response = call(http, "POST /orders", &order(id)).await;
    response.starts_with("HTTP/1.1 202")
}

/// The ids of the orders or invoices in a topic, sorted.
async fn ids(client: &Client, topic: &str) -> Vec<u64> {
    #[derive(Deserialize)]
    struct WithId {
        id: u64,
    }
    let mut reader = build_reader(client.reader(topic).until(Until::End)).await;
    let mut ids = Vec::new();
    for record in read_rest(&mut reader).await {
        ids.push(record.json::<WithId>().unwrap().id);
    }
    ids.sort_unstable();
    ids
}

/// Waits until all orders are committed, and checks that each has one invoice. Returns their ids.
async fn billed_once(client: &Client) -> Vec<u64> {
    let orders = ids(client, "orders").await;
    committed(client, "billing", orders.len() as u64).await;
    assert_eq!(ids(client, "invoices").await, orders);
    orders
}

#[tokio::test]
async fn the_service_example_skips_a_record_that_is_no_order() {
    let (_broker, _, client) = broker_for_service(&["nonsense", order(7).as_str()]).await;
    serve_during(&client, |_| committed(&client, "billing", 2)).await;
    let invoice = r#"{"id":7,"customer":"c7","cents":500}"#;
    assert_eq!(values(&client, "invoices").await, [invoice]);
}

#[tokio::test]
async fn the_service_example_refuses_orders_until_its_topic_is_created() {
    let (_broker, _, client) = broker_with("invoices", &[]).await;
    let client = &client;
    serve_during(client, |http| async move {
        let response = call(http, "POST /orders", &order(0)).await;
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");
        succeeds(client.admin().create_topic(NewTopic::new("orders"))).await;
        while !is_accepted(http, 1).await {}
        assert_eq!(billed_once(client).await.first(), Some(&1));
    })
    .await;
}

#[tokio::test]
async fn the_service_example_starts_before_its_broker() {
    let (mut broker, address, _) = broker_for_service(&[order(0).as_str()]).await;
    // A stopped broker keeps its port reserved.
    succeeds(broker.stop()).await;
    let client = Client::builder().seed(address).backoff(QUICK_BACKOFF);
    let client = client.connect_lazily().unwrap();
    let (broker, client) = (&mut broker, &client);
    serve_during(client, |http| async move {
        let has_failed = || client.counters().connections_failed > 0;
        eventually("an attempt to connect fails", has_failed).await;
        let metrics = call(http, "GET /metrics", "").await;
        let never_connected = "highwater_client_connections_opened_total 0\n";
        assert!(metrics.contains(never_connected), "{metrics}");

        succeeds(broker.restart()).await;
        while !is_accepted(http, 1).await {}
        assert_eq!(billed_once(client).await[..2], [0, 1]);
    })
    .await;
}

/// Places one order after the other until `is_over`. Returns the ids of those that were accepted.
async fn place_orders(http: SocketAddr, ids: Arc<AtomicU64>, is_over: Arc<AtomicBool>) -> Vec<u64> {
    let mut accepted = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let id = ids.fetch_add(1, Ordering::Relaxed);
        if is_accepted(http, id).await {
            accepted.push(id);
        }
    }
    accepted
}

#[tokio::test]
async fn the_service_example_bills_every_accepted_order_once_although_it_is_stopped_under_load() {
    let (_broker, _, client) = broker_for_service(&[]).await;
    let (client, next_id) = (&client, &Arc::new(AtomicU64::new(0)));
    let mut accepted: Vec<u64> = Vec::new();
    for _ in 0..2 {
        let callers = serve_during(client, |http| async move {
            let (mut callers, is_over) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
            for _ in 0..16 {
                callers.spawn(place_orders(
                    http,
                    Arc::clone(next_id),
                    Arc::clone(&is_over),
                ));
            }
            let enough = client.counters().records_read + 200;
            let is_busy = || client.counters().records_read >= enough;
            eventually("the consumer is busy", is_busy).await;
            // Each caller still waits for an answer, but none connects to the port after it is free.
            is_over.store(true, Ordering::Relaxed);
            callers
        });
        let callers = callers.await;
        accepted.extend(soon(callers.join_all()).await.concat());
        let invoices = ids(client, "invoices").await.len() as u64;
        assert_eq!(committed_records(client, "billing").await, invoices);
        let group = succeeds(client.admin().describe_group("billing")).await;
        assert!(group.members.is_empty(), "it has left the group");
    }
    // The next start handles the orders that the consumer had not begun.
    let billed = serve_during(client, |_| billed_once(client)).await;
    assert!(!accepted.is_empty());
    accepted.retain(|id| billed.binary_search(id).is_err());
    assert!(accepted.is_empty(), "{accepted:?} have no invoice");
}

#[tokio::test]
async fn the_service_example_stops_with_an_error_when_its_handler_fails() {
    // The topic `invoices` is missing.
    let (_broker, _, client) = broker_with("orders", &[order(0).as_str()]).await;
    let listener = succeeds(TcpListener::bind("127.0.0.1:0")).await;
    let mut caller = succeeds(TcpStream::connect(listener.local_addr().unwrap())).await;
    let running = service::run(client.clone(), listener, std::future::pending());
    let error = fails(running).await.to_string();
    assert!(error.contains("topic invoices does not exist"), "{error}");
    assert_eq!(committed_records(&client, "billing").await, 0);
    let read = soon(caller.read_u8()).await;
    assert!(read.is_err(), "the server has closed the connection");
}

#[test]
fn the_client_guide_shows_the_service_example_as_it_is_compiled() {
    let guide = include_str!("../../../docs/guides/CLIENT.md");
    let example = include_str!("../../examples/service.rs");
    let (_, code) = example.split_once("\n\n").unwrap();
    let (program, tests) = code.split_at(code.find("#[cfg(test)]").unwrap());
    for part in [program, tests] {
        let block = format!("```rust\n{}\n```", part.trim());
        assert!(guide.contains(&block), "the guide lacks:\n{block}");
    }
}
