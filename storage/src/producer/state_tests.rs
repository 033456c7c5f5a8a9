//! Tests the producer state against a second implementation of the table in the module documentation.

use std::sync::Arc;

use highwater_protocol::control_batch::Marker;
use highwater_protocol::ids::ProducerId;
use highwater_protocol::transaction_record::TransactionResult;
use proptest::prelude::*;

use super::table::Entry;
use super::*;
use crate::producer::budget::{ProducerBudget, SILENT_MS_MIN};
use crate::testing::{exactly, ms, one_record};

/// Sequence number 0 on the wire, with space to look back.
const ZERO: u64 = 5 * SEQUENCES;

fn header(id: u64, epoch: u16, sequence: u64, records: u64, offset: u64) -> BatchHeader {
    let mut header = BatchHeader::parse(&one_record(1, None, None)).unwrap();
    header.base_offset = Offset::new(offset);
    header.last_offset_delta = (records - 1) as u32;
    header.record_count = records as u32;
    header.producer = Some(ProducerStamp {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(epoch),
        base_sequence: Some(Sequence::new((sequence % SEQUENCES) as u32)),
    });
    header
}

/// A producer model that remembers everything, with sequence numbers that never wrap.
#[derive(Debug, Clone, Default)]
struct Model {
    epoch: u16,
    /// First and last sequence number and first offset of the batches of this epoch.
    batches: Vec<(u64, u64, u64)>,
}

impl Model {
    fn check(&self, epoch: u16, first: u64, records: u64) -> SequenceCheck {
        let wire = |sequence: u64| Sequence::new((sequence % SEQUENCES) as u32);
        let out_of_order = |expected| SequenceCheck::OutOfOrder {
            expected,
            found: wire(first),
        };
        let Some((_, last, _)) = self.batches.last().copied() else {
            return SequenceCheck::Append;
        };
        if epoch < self.epoch {
            let current = ProducerEpoch::new(self.epoch);
            return SequenceCheck::InvalidEpoch { current };
        }
        if epoch > self.epoch {
            return if wire(first) == Sequence::ZERO {
                SequenceCheck::Append
            } else {
                out_of_order(Sequence::ZERO)
            };
        }
        let end = first + records - 1;
        let known = self.batches.iter().rev().take(5);
        for (known_first, known_last, offset) in known {
            if (first, end) == (*known_first, *known_last) {
                return SequenceCheck::Duplicate {
                    first_offset: Offset::new(*offset),
                    last_offset: Offset::new(offset + records - 1),
                };
            }
        }
        if first == last + 1 {
            SequenceCheck::Append
        } else if end <= last && first >= self.batches[0].0 {
            SequenceCheck::DuplicateUnknownOffset
        } else {
            out_of_order(wire(last + 1))
        }
    }

    fn next(&self) -> u64 {
        self.batches.last().map_or(ZERO, |(_, last, _)| last + 1)
    }
}

#[derive(Debug, Clone)]
struct Send {
    producer: u64,
    epoch: i32,
    /// Relative to the next sequence number.
    from_next: i64,
    records: u64,
}

fn send() -> impl Strategy<Value = Send> {
    let from_next = prop_oneof![6 => Just(0i64), 3 => -60i64..0, 1 => 1i64..50];
    let epoch = prop_oneof![12 => Just(0i32), 1 => Just(-1), 1 => Just(1)];
    (0u64..3, epoch, from_next, 1u64..10).prop_map(|(producer, epoch, from_next, records)| Send {
        producer,
        epoch,
        from_next,
        records,
    })
}

proptest! {
    #![proptest_config(crate::testing::seeded())]

    /// Random producers that begin anywhere, also just before the sequence numbers wrap.
    #[test]
    fn sequence_and_epoch_checks_match_the_reference_model(
        starts in prop::collection::vec(prop_oneof![Just(ZERO), ZERO + SEQUENCES - 40..ZERO + SEQUENCES + 3], 3),
        sends in prop::collection::vec(send(), 1..120),
    ) {
        let mut models = vec![Model { epoch: 3, ..Model::default() }; 3];
        let mut producers = Producers::default();
        let mut end = 100;
        for send in sends {
            let model = &mut models[send.producer as usize];
            let epoch = u16::try_from(i32::from(model.epoch) + send.epoch).unwrap();
            let next = if model.batches.is_empty() { starts[send.producer as usize] } else { model.next() };
            let first = if epoch > model.epoch && send.from_next == 0 {
                ZERO
            } else {
                next.checked_add_signed(send.from_next).unwrap()
            };
            let header = header(send.producer, epoch, first, send.records, end);
            let check = producers.check(&header);
            prop_assert_eq!(check, model.check(epoch, first, send.records), "{:?}", model);
            if check == SequenceCheck::Append {
                producers.record(&header, None);
                if epoch != model.epoch {
                    model.batches.clear();
                }
                model.epoch = epoch;
                model.batches.push((first, first + send.records - 1, end));
                // What was just appended is a duplicate from now on.
                let again = SequenceCheck::Duplicate {
                    first_offset: header.base_offset,
                    last_offset: header.last_offset(),
                };
                prop_assert_eq!(producers.check(&header), again);
                end += send.records;
            }
        }
    }

    /// All or none: the result for several batches equals the results of checking them one by one.
    #[test]
    fn checking_batches_together_agrees_with_checking_them_one_by_one(
        before in prop::collection::vec(send(), 0..20),
        unit in prop::collection::vec(send(), 1..6),
    ) {
        let mut producers = Producers::default();
        let mut next = [ZERO; 3];
        let mut end = 0;
        let mut make = |send: &Send, end: u64| {
            let next = &mut next[send.producer as usize];
            let first = next.checked_add_signed(send.from_next).unwrap();
            if send.from_next == 0 {
                *next += send.records;
            }
            header(send.producer, 3, first, send.records, end)
        };
        for send in &before {
            let header = make(send, end);
            if producers.check(&header) == SequenceCheck::Append {
                producers.record(&header, None);
                end += send.records;
            }
        }
        let mut headers = Vec::new();
        for send in &unit {
            headers.push(make(send, end));
            end += send.records;
        }
        let found = producers.check_all(headers.iter());
        let mut one_by_one = producers.clone();
        let (mut appended, mut duplicates) = (0, Vec::new());
        for header in &headers {
            match one_by_one.check(header) {
                SequenceCheck::Append => {
                    one_by_one.record(header, None);
                    appended += 1;
                }
                SequenceCheck::Duplicate { first_offset, last_offset } => {
                    duplicates.push(Some((first_offset, last_offset)));
                }
                SequenceCheck::DuplicateUnknownOffset => duplicates.push(None),
                SequenceCheck::Begins | SequenceCheck::InTransaction => panic!("no batch is transactional"),
                SequenceCheck::OutOfOrder { .. }
                | SequenceCheck::NumbersTaken { .. }
                | SequenceCheck::InvalidEpoch { .. } => {
                    // Which error is reported depends on the order; that the batches are rejected does not.
                    prop_assert!(found.is_err());
                    return Ok(());
                }
            }
        }
        match found {
            Ok(BatchesCheck::Begins(_)) => panic!("no batch is transactional"),
            Ok(BatchesCheck::Append) => prop_assert_eq!((appended, duplicates.len()), (headers.len(), 0)),
            Ok(BatchesCheck::Duplicate { first_offset, last_offset }) => {
                prop_assert_eq!(appended, 0);
                prop_assert_eq!(first_offset, duplicates[0].map(|(first, _)| first));
                let last = duplicates.iter().copied().collect::<Option<Vec<_>>>();
                let last = last.and_then(|all| all.iter().map(|(_, last)| *last).max());
                prop_assert_eq!(last_offset, last);
            }
            Err(error) => {
                prop_assert_eq!(error, SequenceError::PartlyDuplicate);
                prop_assert!(appended > 0 && !duplicates.is_empty());
            }
        }
    }

    /// The bound is never exceeded, and the producer with the oldest last batch is removed first.
    #[test]
    fn the_least_recently_active_producer_is_evicted_first(
        max in 1usize..6,
        ids in prop::collection::vec(0u64..12, 1..80),
    ) {
        let mut producers = Producers::with_max(max);
        let mut order: Vec<u64> = Vec::new();
        for (offset, id) in ids.into_iter().enumerate() {
            if let Some(place) = order.iter().position(|known| *known == id) {
                order.remove(place);
            } else if order.len() == max {
                order.remove(0);
            }
            order.push(id);
            producers.record(&header(id, 0, ZERO, 1, offset as u64), None);
            let mut expected = order.clone();
            expected.sort_unstable();
            prop_assert_eq!(known(&producers), expected);
        }
    }
}

#[test]
fn replicated_batches_are_recorded_despite_sequence_gaps_or_older_epochs() {
    let mut producers = Producers::default();
    producers.record(&header(1, 5, ZERO, 10, 0), None);
    producers.record(&header(1, 5, ZERO + 50, 10, 10), None);
    // Before the gap, only the batches kept are known.
    let check = |sequence, records| producers.check(&header(1, 5, sequence, records, 99));
    assert!(matches!(check(ZERO, 10), SequenceCheck::Duplicate { .. }));
    assert!(matches!(
        check(ZERO + 3, 2),
        SequenceCheck::OutOfOrder { .. }
    ));
    assert_eq!(check(ZERO + 52, 3), SequenceCheck::DuplicateUnknownOffset);
    assert_eq!(check(ZERO + 60, 1), SequenceCheck::Append);
    // An older epoch too: the leader no longer knew the producer.
    producers.record(&header(1, 2, ZERO + 7, 1, 20), None);
    let known = producers.get(ProducerId::new(1)).unwrap();
    assert_eq!((known.epoch().get(), known.batches().len()), (2, 1));
}

#[test]
fn only_transaction_markers_among_control_batches_bump_the_producer_epoch() {
    let mut producers = Producers::default();
    producers.record(&header(1, 5, ZERO, 10, 0), None);
    let mut control = header(1, 6, ZERO, 1, 10);
    control.is_control = true;
    producers.record(&control, None);
    let next = |producers: &Producers, epoch, sequence| {
        producers.check(&header(1, epoch, sequence, 1, 11))
    };
    assert_eq!(next(&producers, 5, ZERO + 10), SequenceCheck::Append);
    let marker = Marker {
        producer: ProducerId::new(1),
        epoch: ProducerEpoch::new(6),
        result: TransactionResult::Commit,
        coordinator_epoch: LeaderEpoch::ZERO,
    };
    let ended = producers.end_transaction(&marker, Offset::new(11), None);
    assert_eq!(ended, None, "there was none");
    let late = next(&producers, 5, ZERO + 10);
    assert!(matches!(late, SequenceCheck::InvalidEpoch { .. }));
    assert_eq!(next(&producers, 6, ZERO), SequenceCheck::Append);
}

#[test]
fn producers_expire_after_one_idle_day_regardless_of_clock_jumps() {
    const HOUR: i64 = 3600 * 1000;
    let mut producers = Producers::default();
    producers.record(&header(1, 0, ZERO, 1, 0), None);
    producers.record(&header(2, 0, ZERO, 1, 1), Some(ms(HOUR)));
    for hour in 1..=24 {
        producers.forget_idle(exactly(hour * HOUR));
        assert_eq!(producers.len(), 2, "hour {hour}");
    }
    producers.record(&header(2, 0, ZERO + 1, 1, 2), Some(ms(24 * HOUR)));
    producers.forget_idle(exactly(25 * HOUR));
    producers.forget_idle(exactly(25 * HOUR + 1));
    assert_eq!(producers.len(), 1, "active at hour 1, silent since");
    assert!(producers.get(ProducerId::new(2)).is_some());
    // A clock that jumps, forward or back, does not make producers silent.
    producers.forget_idle(exactly(1000 * HOUR));
    producers.forget_idle(exactly(1001 * HOUR));
    producers.forget_idle(exactly(-1000 * HOUR));
    producers.forget_idle(exactly(-999 * HOUR));
    assert_eq!(producers.len(), 1);
    for hour in -998..=-975 {
        producers.forget_idle(exactly(hour * HOUR));
    }
    assert_eq!(producers.len(), 0);
}

/// If another client uses the next sequence numbers of a producer, the producer's own batch must not be acknowledged
/// and dropped.
#[test]
fn a_batch_with_the_same_sequences_but_other_records_is_not_a_duplicate() {
    let mut producers = Producers::default();
    producers.record(&header(1, 5, ZERO, 10, 0), None);
    let other = header(1, 5, ZERO + 10, 10, 10);
    producers.record(&other, None);
    let mut own = header(1, 5, ZERO + 10, 10, 20);
    assert!(matches!(
        producers.check(&own),
        SequenceCheck::Duplicate { .. }
    ));
    // The checksum of the batch differs, although the rest of its header is the same.
    own.crc ^= 1;
    let first = Sequence::new(10);
    assert_eq!(producers.check(&own), SequenceCheck::NumbersTaken { first });
    let refused = SequenceError::NumbersTaken {
        producer: ProducerId::new(1),
        first,
    };
    assert_eq!(producers.check_all([&own].into_iter()), Err(refused));
    // Where compaction removed records, there is nothing to compare.
    let mut thinned = other;
    thinned.record_count -= 1;
    let mut producers = Producers::default();
    producers.record(&thinned, None);
    assert!(matches!(
        producers.check(&own),
        SequenceCheck::Duplicate { .. }
    ));
}

fn id_range(range: std::ops::Range<u64>) -> Vec<u64> {
    range.collect()
}

fn partitions(count: usize, budget: &Arc<ProducerBudget>) -> Vec<Producers> {
    let new = |_| Producers::default().paid_from(budget);
    (0..count).map(new).collect()
}

fn known(producers: &Producers) -> Vec<u64> {
    producers.sorted().iter().map(|(id, _)| id.get()).collect()
}

/// Runs retention once a minute, until the producers that wrote at time 0 are silent.
fn fall_silent(producers: &mut Producers) {
    for now in (0..=SILENT_MS_MIN).step_by(60_000) {
        producers.forget_idle(exactly(now));
    }
}

/// A request with ten thousand invented ids must not displace an honest producer, whose retry would be appended a
/// second time.
#[test]
fn a_flood_of_forged_producer_ids_does_not_evict_the_state_of_real_producers() {
    let budget = Arc::new(ProducerBudget::new(1600));
    budget.on_allocated(ProducerId::new(1000));
    let mut producers = Producers::with_max(50).paid_from(&budget);
    let honest: Vec<u64> = (0..40).collect();
    for id in &honest {
        producers.record(&header(*id, 0, ZERO, 1, *id), None);
    }
    for n in 0..5000 {
        producers.record(&header(1_000_000 + n, 0, ZERO, 1, 100 + n), None);
        assert!(producers.len() <= 50);
    }
    assert_eq!(known(&producers)[..40], honest);
    // Also ids that were known before the table was read from a file, or whose allocation the metadata reported late.
    let mut producers = producers.clone().paid_from(&budget);
    budget.on_allocated(ProducerId::new(1_004_995));
    for id in 40..45 {
        producers.record(&header(id, 0, ZERO, 1, 10_000 + id), None);
    }
    let allocated = known(&producers);
    assert_eq!(allocated[..45], id_range(0..45));
    assert_eq!(allocated[45..], id_range(1_004_990..1_004_995));
}

/// Otherwise the first batch of a transaction would be reported as written, and be lost.
#[test]
fn a_transactional_batch_is_not_a_duplicate_of_a_non_transactional_one() {
    let transactional = |sequence: u64, offset: u64| {
        let mut batch = header(7, 1, sequence, 1, offset);
        batch.is_transactional = true;
        batch
    };
    let mut producers = Producers::default();
    for n in 0..10 {
        producers.record(&header(7, 1, ZERO + n, 1, n), None);
    }
    let first = transactional(ZERO, 10);
    assert_eq!(producers.check(&first), SequenceCheck::Begins);
    producers.record(&first, None);
    let again = SequenceCheck::Duplicate {
        first_offset: Offset::new(10),
        last_offset: Offset::new(10),
    };
    assert_eq!(producers.check(&first), again);
    let second = transactional(ZERO + 1, 11);
    assert_eq!(producers.check(&second), SequenceCheck::Append);
}

/// Producers with open transactions cannot be removed. The others must not displace each other for that, or their
/// retries are appended twice.
#[test]
fn producers_with_open_transactions_do_not_count_toward_the_producer_limit() {
    let mut producers = Producers::with_max(50);
    for id in 0..50 {
        let mut batch = header(id, 0, ZERO, 1, id);
        batch.is_transactional = true;
        producers.record(&batch, None);
    }
    for id in 50..100 {
        producers.record(&header(id, 0, ZERO, 1, id), None);
    }
    assert_eq!(known(&producers), id_range(0..100));
    producers.record(&header(100, 0, ZERO, 1, 100), None);
    assert_eq!(producers.len(), 100, "the others are still bounded");
}

/// Producers in many partitions share one bound, and a partition with few producers keeps them.
#[test]
fn the_number_of_tracked_producers_is_bounded_across_all_partitions() {
    let budget = Arc::new(ProducerBudget::new(1000));
    let mut logs = partitions(10, &budget);
    let few = 5;
    for id in 0..few {
        logs[0].record(&header(id, 0, ZERO, 1, id), None);
    }
    for id in 0..5000 {
        for log in &mut logs[1..] {
            log.record(&header(id, 0, ZERO, 1, id), None);
        }
        assert!(budget.held() <= 2000, "{}", budget.held());
    }
    assert_eq!(known(&logs[0]), id_range(0..few));
    // Most of them were active within the last minutes, until they fall silent.
    for log in &mut logs {
        fall_silent(log);
    }
    assert!(budget.held() <= 500, "{}", budget.held());
    assert_eq!(logs[0].len() as u64, few);
    // There is still capacity for new producers in a partition that has few.
    for id in few..90 {
        logs[0].record(&header(id, 0, ZERO, 1, id), None);
    }
    assert!(known(&logs[0]).ends_with(&id_range(few..90)));
    drop(logs);
    assert_eq!(budget.held(), 0);
}

/// 10,000 partitions with 8 ordinary producers each, whose last responses are lost: each producer sends its last batch
/// again. Also with a bound that is smaller than their number.
#[test]
fn retries_are_deduplicated_for_producers_that_write_to_ten_thousand_partitions() {
    for max in [crate::EngineOptions::default().producers_max, 1 << 16] {
        let budget = Arc::new(ProducerBudget::new(max));
        budget.on_allocated(ProducerId::new(1000));
        let mut logs = partitions(10_000, &budget);
        for round in 0..2 {
            for id in 0..8 {
                let batch = header(id, 0, ZERO + round, 1, round * 8 + id);
                for log in &mut logs {
                    log.record(&batch, Some(ms(1)));
                }
            }
        }
        for log in &mut logs {
            log.forget_idle(exactly(2));
        }
        for id in 0..8 {
            let retry = header(id, 0, ZERO + 1, 1, 100);
            let appends = |log: &&Producers| log.check(&retry) == SequenceCheck::Append;
            let stored_twice = logs.iter().filter(appends).count();
            assert_eq!(stored_twice, 0, "of producer {id} with a bound of {max}");
        }
        assert_eq!(budget.active_removed(), 0);
    }
}

/// A follower cannot let producers wait. It removes them in this order: silent ones, ids that were never allocated, active ones.
#[test]
fn a_full_producer_state_table_evicts_idle_producers_before_active_ones() {
    let budget = Arc::new(ProducerBudget::new(100));
    budget.on_allocated(ProducerId::new(1000));
    let mut log = Producers::default().paid_from(&budget);
    let mut offset = 0;
    let mut write = |log: &mut Producers, ids: std::ops::Range<u64>, now: i64| {
        for id in ids {
            log.record(&header(id, 0, ZERO, 1, offset), Some(ms(now)));
            offset += 1;
        }
    };
    write(&mut log, 0..40, 0);
    fall_silent(&mut log);
    write(&mut log, 5000..5020, SILENT_MS_MIN);
    assert_eq!(log.len(), 41, "unallocated ids displace each other early");
    write(&mut log, 40..89, SILENT_MS_MIN);
    let expected = [id_range(40..89), vec![5019]].concat();
    assert_eq!(known(&log), expected, "silent ones went");
    assert_eq!(budget.active_removed(), 19);
    write(&mut log, 89..140, SILENT_MS_MIN);
    assert_eq!(known(&log), id_range(40..140), "the unallocated id went");
    write(&mut log, 140..165, SILENT_MS_MIN);
    assert_eq!(known(&log), id_range(40..165), "active ones stay");
    assert_eq!(budget.active_removed(), 20);
    write(&mut log, 165..175, SILENT_MS_MIN);
    assert_eq!(known(&log), id_range(50..175), "the reserve is used up");
    assert_eq!(budget.active_removed(), 30);
}

/// `EngineOptions::producers_max` and `producer::budget` say how much memory a producer takes: a hash table is about two
/// thirds full on average.
#[test]
fn a_producer_takes_no_more_memory_than_documented() {
    let bytes = size_of::<(ProducerId, Entry)>();
    assert!(bytes * 3 / 2 <= 400, "{bytes} bytes");
}
