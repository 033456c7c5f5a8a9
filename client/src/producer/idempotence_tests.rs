//! An idempotent producer's partition against a broker that keeps the rules, over a network that
//! loses responses and connections, and brings requests of lost ones late.

use std::collections::VecDeque;

use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{ProducerEpoch, ProducerId};
use highwater_protocol::record::BatchRecords;
use highwater_protocol::record_batch::{BatchHeader, verify_batch};
use highwater_storage::producer::state::{Producers, SequenceCheck};
use proptest::prelude::*;

use super::*;

/// The broker's side of the partition.
#[derive(Debug, Default)]
struct Log {
    producers: Producers,
    values: Vec<u64>,
    /// Batches of more records are too large.
    records_max: Option<u32>,
    /// Records with these values are refused.
    invalid: Vec<u64>,
}

impl Log {
    /// The first two invalid records, as a broker's list is limited too.
    fn at_fault(&self, bytes: &Bytes) -> Vec<u32> {
        let indexed = (0_u32..).zip(values(bytes));
        let invalid = indexed.filter(|(_, value)| self.invalid.contains(value));
        invalid.map(|(index, _)| index).take(2).collect()
    }

    fn append(&mut self, bytes: &Bytes) -> Result<Offset, ErrorCode> {
        let mut header = verify_batch(bytes).unwrap();
        if self
            .records_max
            .is_some_and(|max| header.record_count > max)
        {
            return Err(ErrorCode::BatchTooLarge);
        }
        if !self.at_fault(bytes).is_empty() {
            return Err(ErrorCode::SchemaMismatch);
        }
        match self.producers.check(&header) {
            SequenceCheck::Append => {
                header.base_offset = Offset::new(self.values.len() as u64);
                self.producers.record(&header, None);
                self.values.extend(values(bytes));
                Ok(header.base_offset)
            }
            SequenceCheck::Duplicate { first_offset, .. } => Ok(first_offset),
            SequenceCheck::DuplicateUnknownOffset => Err(ErrorCode::DuplicateSequence),
            SequenceCheck::InvalidEpoch { .. } => Err(ErrorCode::InvalidProducerEpoch),
            SequenceCheck::OutOfOrder { .. } => Err(ErrorCode::OutOfOrderSequence),
            other => panic!("{other:?}"),
        }
    }
}

fn values(bytes: &Bytes) -> Vec<u64> {
    let records = BatchRecords::open(bytes.clone(), Default::default()).unwrap();
    let text = |value: &[u8]| std::str::from_utf8(value).unwrap().parse().unwrap();
    let values = records.iter().map(|record| record.unwrap().value.unwrap());
    values.map(text).collect()
}

struct Bench {
    queue: PartitionQueue,
    options: QueueOptions,
    builders: Builders,
    log: Log,
    pushed: u64,
    connection: u64,
    topic_id: TopicId,
    next_id: u64,
    /// What was sent on the live connection and not read by the broker yet.
    sent: VecDeque<Sent>,
    /// What was sent on connections that are lost, each in order.
    late: Vec<VecDeque<Bytes>>,
    /// Responses under way.
    responses: VecDeque<(u64, Attempt)>,
    outcomes: Vec<(u64, Outcome)>,
}

impl Bench {
    fn new() -> Self {
        let topic = TopicName::new("t").unwrap();
        Self {
            queue: PartitionQueue::new(
                topic,
                PartitionId::new(0),
                Numbering::Idempotent,
                Arc::default(),
            ),
            options: QueueOptions {
                numbering: Numbering::Idempotent,
                ..tests::options()
            },
            builders: Builders::new(Compression::None, None, 10_000, 8),
            log: Log::default(),
            pushed: 0,
            connection: 1,
            topic_id: TopicId::from_bytes([1; 16]),
            next_id: 1,
            sent: VecDeque::new(),
            late: Vec::new(),
            responses: VecDeque::new(),
            outcomes: Vec::new(),
        }
    }

    /// As [`Self::new`], with a first batch acknowledged: its value is 0. So many more wait.
    fn proven(waiting: u64) -> Self {
        let mut bench = Self::new();
        bench.push();
        bench.take();
        bench.exchange(None);
        assert_eq!(bench.log.values, [0]);
        (0..waiting).for_each(|_| bench.push());
        bench
    }

    fn push(&mut self) {
        let value = self.pushed.to_string();
        self.pushed += 1;
        tests::push(&mut self.queue, &value, &self.options, &self.builders);
    }

    /// Sends one batch, if one may go.
    fn take(&mut self) -> bool {
        if self.queue.lacks_identity() {
            self.queue.adopt(Identity {
                id: ProducerId::new(self.next_id),
                epoch: ProducerEpoch::new(0),
            });
            self.next_id += 1;
        }
        let given_up = self.queue.follow(self.topic_id);
        self.finish(given_up);
        let refused = self.queue.fit_next(&self.options, &self.builders);
        self.finish(refused);
        let (connection, topic_id) = (self.connection, self.topic_id);
        let sent = self.queue.take(connection, topic_id, &self.options, false);
        self.sent.extend(sent);
        assert!(self.queue.in_flight.len() <= 5);
        !self.sent.is_empty()
    }

    /// Sends what may go.
    fn take_all(&mut self) {
        for _ in 0..10 {
            self.take();
        }
    }

    /// The broker reads one request, and refuses it where `refuse` says so.
    fn deliver(&mut self, refuse: Option<ErrorCode>) {
        let Some(sent) = self.sent.pop_front() else {
            return;
        };
        let attempt = match refuse {
            // Appended, but it looks as if that was not certain.
            Some(ErrorCode::RequestTimedOut) => match self.log.append(&sent.bytes) {
                Ok(_) => refused(ErrorCode::RequestTimedOut),
                Err(code) => refused(code),
            },
            Some(code) => refused(code),
            None => match self.log.append(&sent.bytes) {
                Ok(base) => Attempt::Appended(Some(base)),
                Err(code @ ErrorCode::SchemaMismatch) => {
                    Attempt::AtFault(tests::rejection(code), self.log.at_fault(&sent.bytes))
                }
                Err(ErrorCode::DuplicateSequence) if !self.is_part(&sent) => {
                    panic!("more batches were in flight than the broker remembers")
                }
                Err(code) => refused(code),
            },
        };
        self.responses.push_back((sent.number, attempt));
    }

    fn is_part(&self, sent: &Sent) -> bool {
        let mut in_flight = self.queue.in_flight.iter();
        in_flight.any(|batch| batch.number == sent.number && batch.is_part)
    }

    fn respond(&mut self) {
        if let Some((number, attempt)) = self.responses.pop_front() {
            self.attempt(number, attempt);
        }
    }

    /// The broker reads one request, and the next response arrives.
    fn exchange(&mut self, refuse: Option<ErrorCode>) {
        self.deliver(refuse);
        self.respond();
    }

    /// The pause after a failure is over.
    fn retry(&mut self) {
        self.queue.release();
        self.take_all();
    }

    /// Settles, and checks that the log has exactly these values.
    #[track_caller]
    fn ends_with(&mut self, values: &[u64]) {
        self.settle();
        self.check();
        assert_eq!(self.log.values, values);
    }

    fn attempt(&mut self, number: u64, attempt: Attempt) {
        let finished = self.queue.on_attempt(number, attempt, &self.options);
        self.finish(finished);
    }

    fn finish(&mut self, finished: Vec<Finished>) {
        for (batch, outcome) in finished {
            for (index, value) in (0_u64..).zip(values(&batch.bytes)) {
                let offset = |base: Option<Offset>| base?.checked_add(index);
                self.outcomes.push((value, outcome.clone().map(offset)));
            }
        }
    }

    /// The connection breaks: what the broker has not read yet may still come.
    fn lose_connection(&mut self) {
        self.connection += 1;
        let unread = self.sent.drain(..).map(|sent| sent.bytes);
        self.late.push(unread.collect());
        let open: Vec<u64> = self.queue.in_flight.iter().map(|b| b.number).collect();
        self.responses.clear();
        for number in open {
            self.attempt(number, refused(ErrorCode::RequestTimedOut));
        }
    }

    /// A request of a lost connection arrives.
    fn arrive_late(&mut self, which: usize) {
        if self.late.is_empty() {
            return;
        }
        let which = which % self.late.len();
        if let Some(bytes) = self.late[which].pop_front() {
            // Nobody receives the response.
            let _ = self.log.append(&bytes);
        }
    }

    /// The delivery timeout of the first batch that is not in flight passes.
    fn give_up_first(&mut self) {
        if let Some(first) = self.queue.ready.front_mut() {
            first.opened_at -= Duration::from_secs(120);
            let finished = self.queue.expire(Instant::now(), &self.options);
            self.finish(finished);
        }
    }

    /// Everything goes well from now on, until nothing is left to do.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            self.retry();
            self.exchange(None);
            if !self.queue.has_waiting() && self.queue.in_flight.is_empty() {
                return;
            }
        }
        panic!("stuck: {:?}", self.queue);
    }

    fn outcome(&self, value: u64) -> &Outcome {
        let mut found = self.outcomes.iter().filter(|(v, _)| *v == value);
        let outcome = &found.next().expect("it is resolved").1;
        assert!(found.next().is_none(), "{value} is resolved once");
        outcome
    }

    /// What must hold at every end.
    fn check(&self) {
        let log = &self.log.values;
        let ascends = log.is_sorted_by(|a, b| a < b);
        assert!(ascends, "each once and in order: {log:?}");
        for value in 0..self.pushed {
            match self.outcome(value) {
                Ok(offset) => {
                    assert!(log.contains(&value), "{value} is acknowledged: {log:?}");
                    if let Some(offset) = offset {
                        assert_eq!(log[offset.get() as usize], value);
                    }
                }
                Err(error) if !error.may_have_committed() => {
                    assert!(!log.contains(&value), "{value} in spite of {error}");
                }
                Err(_) => {}
            }
        }
        assert_eq!(self.queue.charged(), 0);
        let readiness = self.queue.readiness(&self.options, false);
        assert_eq!(readiness, Readiness::Later, "nothing is left to look after");
    }
}

fn refused(code: ErrorCode) -> Attempt {
    let error = tests::rejection(code);
    match code {
        ErrorCode::OutOfOrderSequence => Attempt::OutOfOrder(error),
        ErrorCode::InvalidProducerEpoch | ErrorCode::DuplicateSequence => Attempt::Fenced(error),
        ErrorCode::BatchTooLarge => Attempt::TooLarge(error),
        code if code.is_retriable() => Attempt::Returned {
            error,
            needs_newer: None,
        },
        _ => Attempt::Failed(error),
    }
}

fn sequence(sent: &Sent) -> (u16, u32) {
    let stamp = BatchHeader::parse(&sent.bytes).unwrap().producer.unwrap();
    (stamp.epoch.get(), stamp.base_sequence.unwrap().get())
}

fn sequences(bench: &Bench) -> Vec<(u16, u32)> {
    bench.sent.iter().map(sequence).collect()
}

#[test]
fn an_idempotent_producer_pipelines_batches_only_after_its_first_batch_is_acknowledged() {
    let mut bench = Bench::new();
    (0..9).for_each(|_| bench.push());
    bench.take_all();
    assert_eq!(sequences(&bench), [(0, 0)]);
    bench.exchange(None);
    bench.take_all();
    assert_eq!(sequences(&bench), [(0, 1), (0, 2), (0, 3), (0, 4), (0, 5)]);
    bench.settle();
    bench.check();
    assert_eq!(bench.log.values.len(), 9);
}

#[test]
fn retried_batches_stay_in_order_when_the_new_leader_has_no_producer_state() {
    let mut bench = Bench::proven(3);
    bench.take_all();
    assert_eq!(sequences(&bench), [(0, 1), (0, 2), (0, 3)]);
    bench.lose_connection();
    // What the old leader acknowledged alone is gone, and with it all that is known of the producer.
    bench.log = Log::default();
    bench.retry();
    bench.deliver(Some(ErrorCode::NotLeader));
    // Whatever else was sent on its heels is taken: the leadership has begun meanwhile.
    while !bench.sent.is_empty() {
        bench.deliver(None);
    }
    while !bench.responses.is_empty() {
        bench.respond();
    }
    bench.settle();
    assert_eq!(bench.log.values, [1, 2, 3]);
    for value in 1..=3 {
        assert!(bench.outcome(value).is_ok(), "{value}");
    }
}

#[test]
fn a_timed_out_batch_is_retried_with_identical_bytes() {
    let mut bench = Bench::proven(1);
    bench.take();
    let first = bench.sent[0].bytes.clone();
    bench.exchange(Some(ErrorCode::RequestTimedOut));
    bench.queue.release();
    bench.take();
    assert_eq!(bench.sent[0].bytes, first);
    bench.ends_with(&[0, 1]);
    assert_eq!(bench.outcome(1).as_ref().unwrap().unwrap().get(), 1);
}

#[test]
fn batches_after_a_refused_batch_are_retried_in_sequence_order() {
    let mut bench = Bench::proven(4);
    bench.take_all();
    bench.deliver(Some(ErrorCode::DiskFull));
    (0..3).for_each(|_| bench.deliver(None));
    (0..4).for_each(|_| bench.respond());
    bench.retry();
    assert_eq!(sequences(&bench), [(0, 1), (0, 2), (0, 3), (0, 4)]);
    bench.ends_with(&[0, 1, 2, 3, 4]);
}

#[test]
fn a_permanently_failed_batch_restarts_the_sequence_in_the_next_epoch() {
    let mut bench = Bench::proven(3);
    bench.take_all();
    bench.deliver(Some(ErrorCode::BatchTooLarge));
    (0..2).for_each(|_| bench.deliver(None));
    (0..3).for_each(|_| bench.respond());
    bench.ends_with(&[0, 2, 3]);
    assert!(!bench.outcome(1).as_ref().unwrap_err().may_have_committed());
    bench.push();
    bench.take();
    assert_eq!(sequences(&bench), [(1, 2)], "the next epoch, from 0");
}

#[test]
fn an_abandoned_batch_that_arrives_late_is_fenced_by_the_next_producer_epoch() {
    let mut bench = Bench::proven(1);
    bench.take();
    bench.lose_connection();
    bench.give_up_first();
    assert!(bench.outcome(1).as_ref().unwrap_err().may_have_committed());
    bench.push();
    bench.take();
    assert_eq!(sequences(&bench), [(1, 0)]);
    bench.settle();
    bench.arrive_late(0);
    assert_eq!(bench.log.values, [0, 2]);
}

#[test]
fn sequence_numbers_continue_if_an_abandoned_batch_was_in_fact_appended() {
    let mut bench = Bench::proven(2);
    bench.take_all();
    bench.deliver(None);
    bench.deliver(None);
    bench.lose_connection();
    bench.give_up_first();
    bench.ends_with(&[0, 1, 2]);
    bench.push();
    bench.take();
    assert_eq!(sequences(&bench), [(0, 3)], "the sequence goes on");
}

#[test]
fn the_producer_writes_no_duplicates_if_requests_of_a_lost_connection_arrive_late() {
    let mut bench = Bench::proven(3);
    bench.take();
    bench.take();
    bench.lose_connection();
    bench.give_up_first();
    bench.retry();
    assert_eq!(sequences(&bench), [(0, 2)]);
    bench.deliver(None);
    // Now both requests of the lost connection come after all.
    bench.arrive_late(0);
    bench.arrive_late(0);
    bench.respond();
    bench.ends_with(&[0, 1, 2, 3]);
    assert!(bench.outcome(2).as_ref().unwrap_err().may_have_committed());
    assert!(bench.outcome(3).is_ok());
}

#[test]
fn the_sequence_restarts_at_zero_for_a_recreated_topic() {
    let mut bench = Bench::proven(2);
    bench.take();
    bench.topic_id = TopicId::from_bytes([2; 16]);
    assert!(!bench.queue.in_flight.is_empty());
    bench.take_all();
    assert_eq!(bench.sent.len(), 1, "not before the responses");
    bench.exchange(Some(ErrorCode::UnknownTopicId));
    bench.log = Log::default();
    bench.retry();
    assert_eq!(sequences(&bench), [(0, 0)]);
    bench.settle();
    assert_eq!(bench.log.values, [1, 2]);
}

/// The response was lost, and then the topic was deleted and created again.
#[test]
fn a_possibly_written_batch_is_not_retried_on_a_recreated_topic() {
    let mut bench = Bench::proven(1);
    bench.take();
    bench.deliver(None);
    bench.lose_connection();
    bench.push();
    bench.topic_id = TopicId::from_bytes([2; 16]);
    bench.log = Log::default();
    bench.settle();
    let error = bench.outcome(1).as_ref().unwrap_err();
    assert_eq!(error.broker_code(), Some(ErrorCode::UnknownTopicId));
    assert!(error.may_have_committed(), "{error}");
    assert_eq!(bench.log.values, [2]);
}

#[test]
fn the_next_batch_is_delivered_after_the_leader_lost_acknowledged_batches() {
    let mut bench = Bench::proven(2);
    bench.take();
    bench.exchange(None);
    // Not even the acknowledged batch is there: a leader with a shorter log.
    bench.log = Log::default();
    assert!(bench.take());
    let mut first = BatchHeader::parse(&bench.sent[0].bytes).unwrap();
    if let Some(stamp) = &mut first.producer {
        stamp.base_sequence = Some(highwater_protocol::ids::Sequence::new(0));
    }
    bench.log.producers.record(&first, None);
    bench.settle();
    assert_eq!(bench.log.values, [2]);
    assert!(bench.outcome(2).is_ok());
}

#[test]
fn a_fenced_producer_id_is_replaced_and_no_batch_is_lost() {
    let mut bench = Bench::proven(2);
    bench.take();
    bench.exchange(Some(ErrorCode::InvalidProducerEpoch));
    let sent = bench.queue.take(1, bench.topic_id, &bench.options, false);
    assert!(sent.is_none());
    assert!(bench.queue.lacks_identity());
    assert_eq!(bench.queue.used_up_identity(), Some(ProducerId::new(1)));
    bench.ends_with(&[0, 1, 2]);
    assert_eq!(bench.next_id, 3);
}

/// Old records were deleted, and then a replica was made that knows the second batch of the producer and not the
/// first. The first was repeated under new numbers, and was in the log twice.
#[test]
fn a_possibly_written_batch_is_not_duplicated_if_the_leader_forgot_its_sequence() {
    let mut bench = Bench::proven(2);
    bench.take_all();
    let second = bench.sent[1].bytes.clone();
    bench.deliver(None);
    bench.deliver(None);
    bench.lose_connection();
    bench.log.producers = Producers::default();
    let mut header = BatchHeader::parse(&second).unwrap();
    header.base_offset = Offset::new(2);
    bench.log.producers.record(&header, None);
    bench.ends_with(&[0, 1, 2]);
    assert!(bench.outcome(1).as_ref().unwrap_err().may_have_committed());
    bench.push();
    bench.settle();
    assert!(bench.outcome(3).is_ok());
}

#[test]
fn the_parts_of_a_halved_batch_keep_its_sequence_numbers_and_go_one_at_a_time() {
    let mut bench = Bench::proven(0);
    bench.options.limits.records = 4;
    bench.log.records_max = Some(2);
    (0..8).for_each(|_| bench.push());
    bench.take_all();
    assert_eq!(sequences(&bench), [(0, 1), (0, 5)]);
    (0..2).for_each(|_| bench.exchange(None));
    for next in [1, 3, 5, 7] {
        bench.take_all();
        assert_eq!(sequences(&bench), [(0, next)]);
        bench.exchange(None);
    }
    bench.ends_with(&[0, 1, 2, 3, 4, 5, 6, 7, 8]);
}

#[test]
fn a_batch_that_was_appended_before_the_limit_was_lowered_is_not_appended_again_in_parts() {
    let mut bench = Bench::proven(0);
    bench.options.limits.records = 4;
    (0..4).for_each(|_| bench.push());
    bench.take();
    bench.deliver(None);
    bench.lose_connection();
    bench.log.records_max = Some(2);
    bench.retry();
    bench.exchange(None);
    bench.take();
    let part = bench.sent.pop_front().unwrap();
    let code = bench.log.append(&part.bytes).unwrap_err();
    assert_eq!(code, ErrorCode::DuplicateSequence);
    bench.attempt(part.number, refused(code));
    bench.push();
    bench.ends_with(&[0, 1, 2, 3, 4, 5]);
    assert!(bench.outcome(4).as_ref().unwrap_err().may_have_committed());
}

#[test]
fn a_late_request_is_not_overtaken_after_the_parts_of_an_appended_batch_were_refused() {
    let mut bench = Bench::proven(0);
    bench.options.limits.records = 2;
    (0..4).for_each(|_| bench.push());
    bench.take_all();
    bench.deliver(None);
    bench.lose_connection();
    bench.retry();
    bench.exchange(Some(ErrorCode::BatchTooLarge));
    bench.push();
    bench.settle();
    bench.arrive_late(0);
    bench.ends_with(&[0, 1, 2, 3, 4, 5]);
    assert!(bench.outcome(3).is_ok());
}

#[test]
fn refused_records_cost_no_others_and_no_pause_wherever_they_are() {
    for set in 0_u32..1 << 9 {
        for records in [1, 3, 9] {
            let mut bench = Bench::proven(0);
            bench.options.limits.records = records;
            let (invalid, valid): (Vec<u64>, Vec<u64>) =
                (1..=9_u64).partition(|value| (set >> (value - 1)) & 1 == 1);
            bench.log.invalid = invalid;
            (0..9).for_each(|_| bench.push());
            while bench.queue.has_waiting() || !bench.queue.in_flight.is_empty() {
                assert_eq!(bench.queue.hold_until(), None);
                bench.take_all();
                bench.exchange(None);
            }
            bench.check();
            assert_eq!(bench.log.values[1..], valid);
        }
    }
}

#[test]
fn nothing_of_a_transaction_is_sent_after_one_of_its_batches_has_expired() {
    let mut bench = Bench::new();
    bench.queue.begin_transaction(Identity {
        id: ProducerId::new(1),
        epoch: ProducerEpoch::new(0),
    });
    (0..2).for_each(|_| bench.push());
    bench.take();
    bench.exchange(Some(ErrorCode::Busy));
    bench.give_up_first();
    assert_eq!(
        bench.outcome(1).as_ref().unwrap_err().code(),
        "TransactionOver"
    );
    bench.ends_with(&[]);
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Push,
    Take,
    Release,
    Deliver,
    Refuse(ErrorCode),
    Respond,
    RespondLast,
    LoseConnection,
    ArriveLate(usize),
    GiveUpFirst,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => Just(Step::Push),
        8 => Just(Step::Take),
        4 => Just(Step::Release),
        8 => Just(Step::Deliver),
        1 => Just(Step::Refuse(ErrorCode::Busy)),
        1 => Just(Step::Refuse(ErrorCode::NotLeader)),
        1 => Just(Step::Refuse(ErrorCode::RequestTimedOut)),
        1 => Just(Step::Refuse(ErrorCode::BatchTooLarge)),
        7 => Just(Step::Respond),
        2 => Just(Step::RespondLast),
        1 => Just(Step::LoseConnection),
        3 => (0_usize..8).prop_map(Step::ArriveLate),
        1 => Just(Step::GiveUpFirst),
    ];
    prop::collection::vec(step, 0..300)
}

/// Takes the steps, and checks that the log has every acknowledged record, each once, in order.
fn endure(mut bench: Bench, steps: Vec<Step>) {
    for step in steps {
        match step {
            Step::Push => bench.push(),
            Step::Take => {
                bench.take();
            }
            Step::Release => bench.queue.release(),
            Step::Deliver => bench.deliver(None),
            Step::Refuse(code) => bench.deliver(Some(code)),
            Step::Respond => bench.respond(),
            Step::RespondLast => {
                if let Some((number, attempt)) = bench.responses.pop_back() {
                    bench.attempt(number, attempt);
                }
            }
            Step::LoseConnection => bench.lose_connection(),
            Step::ArriveLate(which) => bench.arrive_late(which),
            Step::GiveUpFirst => bench.give_up_first(),
        }
        let log = &bench.log.values;
        assert!(log.is_sorted_by(|a, b| a < b), "{log:?}");
    }
    bench.settle();
    bench.check();
    for which in 0..1000 {
        bench.arrive_late(which);
    }
    let log = &bench.log.values;
    assert!(log.is_sorted_by(|a, b| a < b), "{log:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn acknowledged_records_are_written_once_and_in_order_under_random_faults(steps in steps()) {
        endure(Bench::new(), steps);
    }

    #[test]
    fn records_beside_refused_ones_are_written_once_and_in_order_under_random_faults(
        steps in steps(),
        invalid in prop::collection::vec(0_u64..40, 0..12),
    ) {
        let mut bench = Bench::new();
        bench.options.limits.records = 5;
        bench.log.invalid = invalid;
        let is_kept = |step: &Step| !matches!(step, Step::Refuse(ErrorCode::BatchTooLarge));
        endure(bench, steps.into_iter().filter(is_kept).collect());
    }

    #[test]
    fn batches_are_written_once_and_in_order_while_the_size_limit_changes(steps in steps()) {
        let mut bench = Bench::new();
        bench.options.limits.records = 3;
        endure(bench, steps);
    }

    #[test]
    fn halved_batches_are_written_once_and_in_order_under_random_faults(
        steps in steps(),
        records_max in 1_u32..4,
    ) {
        let mut bench = Bench::new();
        bench.options.limits.records = 5;
        bench.log.records_max = Some(records_max);
        // Only the limit decides what is too large.
        let is_kept = |step: &Step| !matches!(step, Step::Refuse(ErrorCode::BatchTooLarge));
        endure(bench, steps.into_iter().filter(is_kept).collect());
    }
}
