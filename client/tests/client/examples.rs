//! The examples do what they say, with a real broker.
#![allow(dead_code)] // `main` of the examples.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic, Offset, Until};
use tokio::sync::oneshot;

use crate::support::{send_many_to, soon, sorted_values};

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

/// Waits until a group has committed this many records.
async fn committed(client: &Client, group: &str, records: u64) {
    loop {
        let positions = client.admin().group_positions(group).await.unwrap();
        let committed = positions.iter().filter_map(|position| position.committed);
        if committed.map(Offset::get).sum::<u64>() == records {
            return;
        }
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
