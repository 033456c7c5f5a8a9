//! The client works on any tokio runtime and across tasks.

use std::time::Duration;

use highwater_client::{Acks, Client, Producer, ProducerRecord, Reader, Until};

use crate::support::{reader_to_end, send_many, soon, start, text};

fn is_send_and_static<T: Send + 'static>(_: &T) {}
fn is_sync<T: Sync>() {}

async fn many_tasks_share_one_producer() {
    let (_broker, client) = start(4).await;
    let producer = client.producer().acks(Acks::Leader).build();
    let mut tasks = tokio::task::JoinSet::new();
    for task in 0..16 {
        let producer = producer.clone();
        tasks.spawn(async move {
            for n in 0..50 {
                let record = ProducerRecord::new("t", n.to_string()).key(format!("{task}"));
                producer.send(record).await.unwrap();
            }
        });
    }
    soon(tasks.join_all()).await;
    soon(producer.close(Duration::from_secs(5))).await.unwrap();
    let mut last = std::collections::HashMap::new();
    let mut reader = reader_to_end(&client).await;
    let mut count = 0;
    while let Some(record) = soon(reader.next()).await.unwrap() {
        let n: i32 = text(record.value.as_deref()).parse().unwrap();
        let before = last.insert(record.key.clone(), n).unwrap_or(-1);
        assert_eq!(n, before + 1, "each task's records in order");
        count += 1;
    }
    assert_eq!(count, 800);
}

#[tokio::test(flavor = "current_thread")]
async fn many_tasks_share_one_producer_on_a_single_threaded_runtime() {
    many_tasks_share_one_producer().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn many_tasks_share_one_producer_on_a_multi_threaded_runtime() {
    many_tasks_share_one_producer().await;
}

#[tokio::test]
async fn producer_and_reader_futures_are_send_and_static() {
    is_sync::<Client>();
    is_sync::<Producer>();
    is_sync::<Reader>();
    let (_broker, client) = start(1).await;
    let producer = client.producer().build();
    let sending = async move {
        producer.send(ProducerRecord::new("t", "x")).await.unwrap();
        send_many(&producer, None, ["a", "b"]).await;
        producer.flush().await;
        producer.close(Duration::ZERO).await.unwrap();
    };
    is_send_and_static(&sending);
    soon(sending).await;
    let reading = async move {
        let mut reader = client.reader("t").until(Until::End).build().await.unwrap();
        while let Some(batch) = reader.next_batch().await.unwrap() {
            let _ = batch.to_records().unwrap();
        }
    };
    is_send_and_static(&reading);
    soon(reading).await;
}
