//! Records that were not delivered are reported by `flush` and `close`, logged and counted.

use std::sync::Arc;
use std::time::Duration;

use highwater_client::{CloseError, ErrorCode, Producer, ProducerBuilder, ProducerRecord};
use highwater_protocol::record::BatchRecords;
use parking_lot::Mutex;
use tracing::subscriber::NoSubscriber;

use super::SHORT;
use crate::support::{
    BrokerAction, DEADLINE, FakeBroker, enqueue, fails, numbers, record, send, send_error,
    send_many, soon, start, start_with, succeeds, text,
};

/// A producer whose broker refuses every batch for good.
async fn refused(settings: fn(ProducerBuilder) -> ProducerBuilder) -> (FakeBroker, Producer) {
    let (broker, producer) = start_with(1, settings).await;
    broker.on_produce(|_| BrokerAction::Refuse(ErrorCode::KeyRequired));
    (broker, producer)
}

fn values(error: &CloseError) -> Vec<String> {
    let mut values = Vec::new();
    for lost in &error.undelivered {
        let records = BatchRecords::open(lost.batch.clone(), Default::default()).unwrap();
        values.extend(records.iter().map(|record| text(record.unwrap().value)));
    }
    values
}

#[tokio::test]
async fn close_returns_the_records_whose_delivery_timeout_ends_while_it_waits() {
    let (broker, producer) = start_with(1, |p| p.delivery_timeout(SHORT).batch_records(7)).await;
    broker.on_produce(|_| BrokerAction::Refuse(ErrorCode::DiskFull));
    drop(enqueue(&producer, 0..100).await);
    let error = fails(producer.close(Duration::MAX)).await;
    assert_eq!(values(&error), numbers(100));
    succeeds(producer.close(DEADLINE)).await;
}

#[tokio::test]
async fn every_call_of_close_that_has_waited_for_a_refused_record_fails() {
    let (_broker, producer) = refused(|p| p).await;
    drop(enqueue(&producer, 0..10).await);
    let both = async { tokio::join!(producer.close(DEADLINE), producer.close(DEADLINE)) };
    let (first, second) = soon(both).await;
    assert_eq!(values(&first.unwrap_err()), numbers(10));
    assert_eq!(values(&second.unwrap_err()), numbers(10));
}

#[tokio::test]
async fn close_returns_earlier_failures_that_nobody_has_awaited() {
    let (broker, producer) = refused(|p| p).await;
    drop(enqueue(&producer, 0..10).await);
    drop(succeeds(producer.enqueue_many("t", None, ["10", "11"])).await);
    fails(producer.flush()).await;
    broker.on_produce(|_| BrokerAction::Append);
    send(&producer, record("later")).await;
    assert_eq!(values(&fails(producer.close(DEADLINE)).await), numbers(12));
}

#[tokio::test]
async fn every_flush_fails_until_acknowledgements_have_returned_all_errors() {
    let (broker, producer) = refused(|p| p).await;
    let acks = enqueue(&producer, 0..10).await;
    assert_eq!(values(&fails(producer.flush()).await), numbers(10));
    broker.on_produce(|_| BrokerAction::Append);
    send(&producer, record("later")).await;
    let clone = producer.clone();
    assert_eq!(values(&fails(clone.flush()).await), numbers(10));
    for ack in acks {
        fails(ack).await;
    }
    succeeds(producer.flush()).await;
}

#[tokio::test]
async fn the_error_of_one_record_does_not_hide_the_others_of_its_batch() {
    let (_broker, producer) = refused(|p| p).await;
    send_error(&producer, record("gets the producer id")).await;
    let first = producer.enqueue(record("first")).await.unwrap();
    drop(enqueue(&producer, 0..3).await);
    send_error(&producer, record(3)).await;
    fails(first).await;
    assert_eq!(values(&fails(producer.close(DEADLINE)).await), numbers(4));
}

#[tokio::test]
async fn close_succeeds_if_the_application_has_seen_every_error() {
    let (_broker, producer) = refused(|p| p.batch_records(2)).await;
    send_error(&producer, record("x")).await;
    let results = soon(producer.send_all((0..5).map(record))).await;
    assert!(results.iter().all(Result::is_err));
    fails(succeeds(producer.enqueue_many("t", None, ["x"; 9])).await).await;
    let pending = succeeds(producer.enqueue_many("t", None, ["x"; 9])).await;
    assert_eq!(soon(pending.settle()).await.failed, 9);
    succeeds(producer.close(DEADLINE)).await;
}

#[tokio::test]
async fn losses_beyond_the_size_of_the_buffer_are_counted_but_not_kept() {
    for is_awaited_in_the_end in [false, true] {
        let (_broker, producer) = refused(|p| p.buffer_bytes(64 << 10)).await;
        let mut acks = Vec::new();
        for _ in 0..200 {
            let ack = succeeds(producer.enqueue(ProducerRecord::new("t", vec![7; 10_000]))).await;
            acks.extend(is_awaited_in_the_end.then_some(ack));
        }
        assert_eq!(fails(producer.flush()).await.records(), 200);
        for ack in acks {
            fails(ack).await;
        }
        let closed = soon(producer.close(DEADLINE)).await;
        assert_eq!(closed.is_ok(), is_awaited_in_the_end);
        if let Err(error) = closed {
            assert_eq!(error.records(), 200);
            let kept: usize = error.undelivered.iter().map(|lost| lost.batch.len()).sum();
            assert!((1..256 << 10).contains(&kept), "{kept}");
            assert!(error.undelivered.len() < 30, "{}", error.undelivered.len());
        }
    }
}

#[tokio::test]
async fn delivered_and_undelivered_records_and_retries_are_counted() {
    let (broker, client) = start(1).await;
    let producer = client.producer().build();
    broker.on_first_produces(vec![
        BrokerAction::Refuse(ErrorCode::Busy),
        BrokerAction::Append,
        BrokerAction::Refuse(ErrorCode::KeyRequired),
    ]);
    send_many(&producer, None, ["x"; 5]).await;
    fails(succeeds(producer.enqueue_many("t", None, ["x"; 3])).await).await;
    let counters = client.counters();
    assert_eq!(counters.records_delivered, 5);
    assert_eq!(counters.records_undelivered, 3);
    assert_eq!(counters.batches_retried, 1);
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn the_first_loss_is_logged_at_once_and_later_ones_in_a_sum() {
    // With only one dispatcher in the process, the thread of another test could disable the line for all.
    let _second = tracing::Dispatch::new(NoSubscriber::default());
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false);
    let subscriber = subscriber.with_writer(move || writer.clone()).finish();
    let _default = tracing::subscriber::set_default(subscriber);

    let (_broker, producer) = refused(|p| p).await;
    for n in 0..20 {
        send_error(&producer, record(n)).await;
    }
    succeeds(producer.close(DEADLINE)).await;
    let written = String::from_utf8(log.0.lock().clone()).unwrap();
    let lines: Vec<&str> = written.lines().filter(|l| l.contains("WARN")).collect();
    let [first, rest] = lines[..] else {
        panic!("{written}")
    };
    assert!(first.contains("records=1 ") && first.contains("KeyRequired"));
    assert!(rest.contains("records=19 "), "{rest}");
}
