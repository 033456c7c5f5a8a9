//! The example that is new in 56071dce does what it says, with a real broker. Its others are those of 52977083.

use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic, QueueView, Until};

use crate::support::soon;

#[path = "examples/work_queue.rs"]
mod work_queue;

#[tokio::test]
async fn a_worker_accepts_addresses_and_rejects_the_rest() {
    let broker = EmbeddedBroker::start_with(|config| config.coordinators.group_partitions = 1);
    let broker = soon(broker).await.unwrap();
    let address = broker.address().to_string();
    let client = soon(Client::connect(address.clone())).await.unwrap();
    let admin = client.admin();
    let new = NewTopic::new("signups").partitions(2);
    soon(admin.create_topic(new)).await.unwrap();
    let producer = client.producer().build();
    let written = producer.enqueue_many("signups", None, ["ann@example.org", "bob"]);
    soon(soon(written).await.unwrap()).await.unwrap();

    let is_done = |queue: QueueView| queue.counts.dead_total == 1 && queue.counts.backlog() == 0;
    let done = async {
        while !admin.describe_queue("mail").await.is_ok_and(is_done) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    soon(work_queue::run(&address, done)).await.unwrap();

    let reader = client.reader("mail.dead").until(Until::End).build();
    let mut reader = soon(reader).await.unwrap();
    let dead = soon(reader.next()).await.unwrap().unwrap();
    assert_eq!(dead.text(), Some("bob"));
    assert!(soon(reader.next()).await.unwrap().is_none());
}
