use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;

use super::*;

pub(super) fn options() -> QueueOptions {
    QueueOptions {
        limits: BatchLimits {
            bytes: 10_000,
            records: 1,
        },
        linger: Duration::ZERO,
        delivery_timeout: Duration::from_secs(60),
        holds: Arc::default(),
        numbering: Numbering::None,
        acks_all: true,
        retry_in_doubt: true,
        backoff: Backoff::default(),
    }
}

pub(super) fn push(
    queue: &mut PartitionQueue,
    value: &str,
    options: &QueueOptions,
    builders: &Builders,
) {
    let record = RecordSlices::from(value);
    let time = Timestamp::from_millis(1);
    queue.push(&record, time, record.charge(), options, builders);
}

struct Bench {
    queue: PartitionQueue,
    options: QueueOptions,
    builders: Builders,
}

impl Bench {
    /// A queue of so many batches of one record each, of which the first `sent` are in flight.
    fn new(batches: u64, sent: u64) -> Self {
        let topic = TopicName::new("t").unwrap();
        let mut bench = Self {
            queue: PartitionQueue::new(topic, PartitionId::new(0), Numbering::None, Arc::default()),
            options: options(),
            builders: Builders::new(Compression::None, None, 10_000, 8),
        };
        for _ in 0..batches {
            bench.push();
        }
        for number in 0..sent {
            assert_eq!(bench.take(), Some(number));
        }
        bench
    }

    fn push(&mut self) {
        push(&mut self.queue, "x", &self.options, &self.builders);
    }

    fn take(&mut self) -> Option<u64> {
        self.take_on(1)
    }

    fn take_on(&mut self, connection: u64) -> Option<u64> {
        let topic_id = TopicId::from_bytes([1; 16]);
        let sent = self.queue.take(connection, topic_id, &self.options, false);
        sent.map(|sent| sent.number)
    }

    fn respond(&mut self, number: u64, attempt: Attempt) -> Vec<(u64, Outcome)> {
        let finished = self.queue.on_attempt(number, attempt, &self.options);
        let numbered = |(batch, outcome): Finished| (batch.number, outcome);
        finished.into_iter().map(numbered).collect()
    }

    fn appended(&mut self, number: u64) -> Vec<(u64, Outcome)> {
        self.respond(number, Attempt::Appended(Some(Offset::new(number))))
    }

    fn refused(&mut self, number: u64) -> Vec<(u64, Outcome)> {
        self.respond(number, returned(ErrorCode::Busy))
    }

    fn in_doubt(&mut self, number: u64) -> Vec<(u64, Outcome)> {
        self.respond(number, returned(ErrorCode::RequestTimedOut))
    }

    fn readiness(&self) -> Readiness {
        self.queue.readiness(&self.options, false)
    }

    fn retry(&mut self) -> Vec<u64> {
        assert_eq!(self.readiness(), Readiness::Blocked);
        self.queue.release();
        std::iter::from_fn(|| self.take()).collect()
    }
}

pub(super) fn rejection(code: ErrorCode) -> SendError {
    SendError::Refused {
        topic: TopicName::new("t").unwrap(),
        partition: PartitionId::new(0),
        code,
        message: String::new(),
    }
}

fn returned(code: ErrorCode) -> Attempt {
    Attempt::Returned {
        error: rejection(code),
        needs_newer: None,
    }
}

fn numbers(finished: &[(u64, Outcome)]) -> Vec<u64> {
    finished.iter().map(|(number, _)| *number).collect()
}

#[test]
fn after_a_refused_batch_the_queue_sends_nothing_until_in_flight_batches_complete() {
    let mut bench = Bench::new(6, 3);
    assert!(bench.refused(1).is_empty());
    assert_eq!(bench.take(), None, "two are still in flight");
    assert_eq!(numbers(&bench.appended(0)), [0]);
    assert!(bench.refused(2).is_empty());
    let sent = bench.retry();
    assert_eq!(sent, [1, 2, 3, 4, 5], "in order, and then the rest");
}

#[test]
fn a_rejected_batch_is_not_retried_if_the_retry_would_reorder_records() {
    let mut bench = Bench::new(3, 3);
    bench.refused(0);
    let finished = bench.appended(1);
    assert_eq!(numbers(&finished), [1, 0]);
    assert!(matches!(finished[1].1, Err(SendError::Overtaken { .. })));
    bench.refused(2);
    assert_eq!(bench.retry(), [2]);
}

#[test]
fn the_producer_does_not_retry_a_failed_batch_if_a_later_batch_was_already_acknowledged() {
    let mut bench = Bench::new(2, 2);
    bench.appended(1);
    let finished = bench.refused(0);
    let is_overtaken = matches!(finished[..], [(0, Err(SendError::Overtaken { .. }))]);
    assert!(is_overtaken);
    assert_eq!(bench.readiness(), Readiness::Later);
}

#[test]
fn the_producer_does_not_retry_a_rejected_batch_if_a_later_batch_may_have_been_appended() {
    let mut bench = Bench::new(4, 4);
    bench.in_doubt(0);
    bench.refused(1);
    bench.in_doubt(2);
    let finished = numbers(&bench.refused(3));
    assert_eq!(finished, [1], "0 may be there already, 3 comes after it");
    assert_eq!(bench.retry(), [0, 2, 3]);
}

#[test]
fn batch_order_is_kept_when_retries_of_possibly_written_batches_are_disabled() {
    let mut bench = Bench::new(3, 3);
    bench.options.retry_in_doubt = false;
    bench.refused(0);
    let finished = numbers(&bench.in_doubt(1));
    assert_eq!(finished, [1, 0], "1 may be there, so 0 is too late");
    bench.refused(2);
    assert_eq!(bench.retry(), [2]);
}

#[test]
fn a_failed_retry_reports_that_the_first_attempt_may_have_committed_the_batch() {
    let mut bench = Bench::new(1, 1);
    bench.in_doubt(0);
    assert_eq!(bench.retry(), [0]);
    let refused = SendError::Closed;
    let finished = bench.respond(0, Attempt::Failed(refused));
    let [(0, Err(error))] = &finished[..] else {
        panic!("{finished:?}")
    };
    assert!(error.may_have_committed());
    assert!(matches!(error, SendError::Doubtful { .. }));
    assert_eq!(error.code(), "ProducerClosed");
}

#[test]
fn the_producer_moves_a_partition_to_another_connection_only_when_no_batch_is_in_flight() {
    let mut bench = Bench::new(3, 1);
    assert_eq!(bench.take_on(2), None);
    bench.appended(0);
    assert_eq!(bench.take_on(2), Some(1));
}

#[test]
fn a_response_for_an_unknown_batch_is_ignored() {
    let mut bench = Bench::new(1, 1);
    assert!(bench.appended(7).is_empty());
    assert_eq!(numbers(&bench.appended(0)), [0]);
    assert!(bench.appended(0).is_empty(), "twice");
}

#[test]
fn only_batches_that_are_not_in_flight_expire() {
    let mut bench = Bench::new(3, 1);
    bench.push();
    let later = Instant::now() + Duration::from_secs(120);
    let finished = bench.queue.expire(later, &bench.options);
    assert_eq!(finished.len(), 3);
    for (_, outcome) in &finished {
        let Err(SendError::DeliveryTimedOut {
            attempts: 0,
            may_have_committed: false,
            ..
        }) = outcome
        else {
            panic!("{outcome:?}");
        };
    }
    assert_eq!(numbers(&bench.appended(0)), [0]);
    assert_eq!(bench.queue.charged(), 0);
}

#[test]
fn discarding_the_send_queue_reports_which_batches_may_have_been_written() {
    let mut bench = Bench::new(4, 2);
    bench.refused(0);
    let finished = bench.queue.abandon();
    let sent: Vec<bool> = finished.iter().map(|(b, _)| b.may_be_appended).collect();
    assert_eq!(sent, [false, true, false, false]);
    assert_eq!(bench.queue.charged(), 0);
    assert!(!bench.queue.has_waiting());
    assert!(bench.queue.unresolved().is_empty());
}

#[test]
fn an_idle_queue_sends_at_once_and_a_busy_queue_accumulates_records() {
    let mut bench = Bench::new(0, 0);
    bench.options.limits.records = 100;
    assert_eq!(bench.readiness(), Readiness::Later);
    bench.push();
    assert_eq!(bench.readiness(), Readiness::Now);
    assert_eq!(bench.take(), Some(0));
    bench.push();
    assert_eq!(bench.readiness(), Readiness::Later);
    bench.appended(0);
    assert_eq!(bench.readiness(), Readiness::Now);
}
