//! Many short-lived producers: none is forgotten while its retry may still come.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use highwater_protocol::ids::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TopicName,
};
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::record_batch::{BatchHeader, ProducerStamp, set_producer, stamp};

use super::{Producers, SequenceCheck};
use crate::io::sim_disk::{Dice, SimDisk};
use crate::producer::budget::{ProducerBudget, SILENT_MS_MIN};
use crate::producer::snapshot as producer_snapshot;
use crate::testing::{self, exactly, looks_of, ms, one_record};
use crate::{AppendError, Engine, EngineOptions, IdempotentAppend, Log};

const MINUTE: i64 = 60 * 1000;

fn batch(id: u64, sequence: u32) -> Vec<u8> {
    let mut batch = one_record(1, None, None);
    let producer = ProducerStamp {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(0),
        base_sequence: Some(Sequence::new(sequence)),
    };
    set_producer(&mut batch, Some(producer));
    batch
}

fn first_batches(ids: Range<u64>) -> Vec<u8> {
    ids.flat_map(|id| batch(id, 0)).collect()
}

/// The first batch of a producer, at the offset of its id.
fn header(id: u64) -> BatchHeader {
    let mut header = BatchHeader::parse(&batch(id, 0)).unwrap();
    header.base_offset = Offset::new(id);
    header
}

/// Offers the first batches of these producers to a leader. Returns how many it admits.
fn offer(table: &mut Producers, ids: Range<u64>, now: i64) -> usize {
    let mut admitted = 0;
    for header in ids.map(header) {
        if table.admits(std::iter::once(&header), ms(now)) {
            table.record(&header, Some(ms(now)));
            admitted += 1;
        }
    }
    admitted
}

fn send(log: &Log, batches: &[u8], now: i64) -> Result<IdempotentAppend, AppendError> {
    log.append_idempotent(batches, LeaderEpoch::new(1), ms(now))
}

fn start_with(disk: &SimDisk, producers_max: usize) -> Arc<Engine> {
    let options = EngineOptions {
        producers_max,
        ..testing::simulated(disk)
    };
    Engine::open(Path::new("/data"), options).unwrap()
}

#[test]
fn a_retry_is_recognized_after_many_other_producers_by_a_follower_and_after_a_crash() {
    let (disk, other_disk) = (SimDisk::new(), SimDisk::new());
    let (engine, other) = (testing::start(&disk), testing::start(&other_disk));
    let leader = testing::create(&engine, testing::meta());
    let follower = testing::create(&other, testing::meta());
    let mut replicated = Vec::new();
    for id in 0..12_000 {
        let mut one = batch(id, 0);
        send(&leader, &one, 0).unwrap();
        stamp(&mut one, Offset::new(id), LeaderEpoch::new(1));
        replicated.extend(one);
    }
    follower.append_replicated(&replicated, ms(0)).unwrap();
    let recognizes = |log: &Log| {
        let retry = send(log, &batch(0, 0), 5 * MINUTE).unwrap();
        retry.is_duplicate() && retry.base_offset() == Some(Offset::ZERO)
    };
    assert!(recognizes(&leader) && recognizes(&follower));
    follower.truncate_suffix(Offset::new(11_000)).unwrap();
    assert!(recognizes(&follower), "after a truncation");

    leader.flush().unwrap();
    disk.crash(&mut Dice::new(1));
    drop((leader, engine));
    let engine = testing::start(&disk);
    let reopened = testing::open_only_log(&engine).unwrap().0;
    assert!(recognizes(&reopened), "after a crash");
}

#[test]
fn new_producers_wait_for_memory_while_known_ones_go_on() {
    let disk = SimDisk::new();
    let engine = start_with(&disk, 100);
    let log = testing::create(&engine, testing::meta());
    send(&log, &first_batches(0..100), 0).unwrap();
    for minute in 0..10 {
        let refused = send(&log, &batch(100, 0), minute * MINUTE);
        let waits = matches!(refused, Err(AppendError::TooManyProducers { known: 100 }));
        assert!(waits, "minute {minute}: {refused:?}");
    }
    assert!(send(&log, &batch(0, 0), 9 * MINUTE).unwrap().is_duplicate());
    assert!(!send(&log, &batch(0, 1), 9 * MINUTE).unwrap().is_duplicate());

    send(&log, &batch(100, 0), SILENT_MS_MIN).unwrap();
    assert!(log.producer(ProducerId::new(0)).is_some());
    assert!(log.producer(ProducerId::new(1)).is_none());
    assert_eq!(engine.producer_refusals(), 10);
    assert_eq!(engine.producers_forgotten_early(), 0);
}

#[test]
fn the_producers_of_an_internal_topic_do_not_wait_and_early_forgetting_is_counted() {
    let disk = SimDisk::new();
    let engine = start_with(&disk, 100);
    let mut meta = testing::meta();
    meta.topic = TopicName::new(InternalTopic::Offsets.name()).unwrap();
    let log = testing::create(&engine, meta);
    send(&log, &first_batches(0..130), 0).unwrap();
    assert_eq!(log.producer_count(), 125);
    assert_eq!(engine.producers_forgotten_early(), 5);
}

#[test]
fn a_follower_that_has_forgotten_a_producer_does_not_store_its_retry_as_the_leader() {
    let budget = Arc::new(ProducerBudget::new(100));
    let follower = |producers: u64| {
        let mut table = Producers::default().paid_from(&budget);
        for id in 0..producers {
            table.record(&header(id), Some(ms(0)));
        }
        table
    };
    let other = follower(60);
    let mut table = follower(70);
    assert!(table.get(ProducerId::new(0)).is_none());
    // Neither free capacity nor a truncation brings the producer back.
    drop(other);
    table.replace(table.clone());
    for minute in 0..10 {
        assert_eq!(offer(&mut table, 0..1, minute * MINUTE), 0, "{minute}");
    }
    assert_eq!(offer(&mut table, 70..71, SILENT_MS_MIN), 1);
}

#[test]
fn the_wait_for_a_forgotten_producer_outlasts_a_restart_and_ends_on_time() {
    // The time of the restart, and the first minute in which a new producer is admitted. The last clock is behind.
    for (restart, admitted) in [(4, 10), (600, 600), (-600, -590)] {
        let disk = SimDisk::new();
        let engine = start_with(&disk, 100);
        let follower = testing::create(&engine, testing::meta());
        for id in 0..130 {
            let mut one = batch(id, 0);
            stamp(&mut one, Offset::new(id), LeaderEpoch::new(1));
            follower.append_replicated(&one, ms(0)).unwrap();
        }
        engine.close().unwrap();
        drop((follower, engine));

        let engine = start_with(&disk, 100);
        let leader = testing::open_only_log(&engine).unwrap().0;
        assert!(leader.producer(ProducerId::new(0)).is_none());
        for minute in restart..admitted {
            let retry = send(&leader, &batch(0, 0), minute * MINUTE);
            let waits = matches!(retry, Err(AppendError::TooManyProducers { .. }));
            assert!(waits, "minute {minute}: {retry:?}");
        }
        send(&leader, &batch(130, 0), admitted * MINUTE).unwrap();
    }
}

#[test]
fn a_jump_of_the_clock_does_not_make_producers_silent() {
    let budget = Arc::new(ProducerBudget::new(100));
    let mut table = Producers::default().paid_from(&budget);
    assert_eq!(offer(&mut table, 0..100, 0), 100);
    for now in [60 * MINUTE, -60 * MINUTE, 600 * MINUTE] {
        table.forget_idle(exactly(now));
        assert_eq!(offer(&mut table, 100..101, now), 0, "at {now}");
    }
    // Readings that are out of order do not add up.
    for now in [599 * MINUTE, 600 * MINUTE].repeat(20) {
        assert_eq!(offer(&mut table, 100..101, now), 0);
    }
    assert!(matches!(
        table.check(&header(0)),
        SequenceCheck::Duplicate { .. }
    ));
}

#[test]
fn crowded_partitions_leave_capacity_for_the_producers_of_others() {
    let budget = Arc::new(ProducerBudget::new(1000));
    let new = |_| Producers::default().paid_from(&budget);
    let mut tables: Vec<Producers> = (0..20).map(new).collect();
    for table in &mut tables {
        assert!(offer(table, 0..1100, 0) >= 2);
    }
    assert!(budget.held() <= 1500, "{}", budget.held());
    let held = budget.held();
    for minute in 1..=10 {
        assert_eq!(budget.held(), held, "before minute {minute}");
        for table in &mut tables {
            table.forget_idle(exactly(minute * MINUTE));
        }
    }
    assert!(budget.held() <= 500, "{}", budget.held());
    assert_eq!(budget.active_removed(), 0);
    assert_eq!(offer(&mut tables[19], 2000..2500, 10 * MINUTE), 500);
}

/// After a start or a truncation all producers count as active, so silent ones must not fill the partition.
#[test]
fn a_partition_takes_a_quarter_of_the_budget_and_keeps_few_silent_producers() {
    let budget = Arc::new(ProducerBudget::new(84_000));
    let mut table = Producers::default().paid_from(&budget);
    assert_eq!(offer(&mut table, 0..21_010, 0), 21_000);
    for minute in 1..=10 {
        table.forget_idle(exactly(minute * MINUTE));
    }
    assert_eq!((table.len(), budget.active_removed()), (10_000, 0));
}

/// A table as a start finds it, with this many producers.
fn loaded(producers: u64, budget: &Arc<ProducerBudget>) -> Producers {
    let mut table = Producers::default();
    for id in 0..producers {
        table.record(&header(id), None);
    }
    table.paid_from(budget)
}

#[test]
fn a_broker_that_loads_more_than_its_bound_keeps_all_and_admits_new_producers() {
    let budget = Arc::new(ProducerBudget::new(800));
    let mut table = loaded(1800, &budget);
    assert_eq!(offer(&mut table, 2000..3000, 0), 100);
    for minute in 1..=10 {
        assert_eq!(table.len(), 1900, "before minute {minute}");
        table.forget_idle(exactly(minute * MINUTE));
    }
    assert_eq!(table.len(), 400);
    offer(&mut table, 3000..5000, 10 * MINUTE);
    assert_eq!(table.len(), 800, "the headroom is gone");
    assert_eq!(budget.active_removed(), 0);
}

#[test]
fn a_partition_that_is_loaded_at_its_limit_admits_new_producers() {
    let budget = Arc::new(ProducerBudget::new(80_000));
    let mut table = loaded(25_000, &budget);
    assert_eq!(offer(&mut table, 30_000..33_000, 0), 2500);
    assert_eq!(budget.active_removed(), 0);
}

#[test]
fn repeated_loads_do_not_raise_the_bound_without_end() {
    let budget = Arc::new(ProducerBudget::new(80));
    let mut table = loaded(80, &budget);
    for round in 1..30 {
        offer(&mut table, round * 100..(round + 1) * 100, 0);
        table.replace(table.clone());
    }
    assert_eq!((table.len(), budget.active_removed()), (240, 0));
}

#[test]
fn open_transactions_that_cannot_wait_stop_at_the_hard_limit() {
    let budget = Arc::new(ProducerBudget::new(2));
    let mut table = Producers::default().paid_from(&budget);
    for id in 0..3 {
        assert!(table.may_open_transaction());
        let mut first = header(id);
        first.is_transactional = true;
        table.record(&first, None);
    }
    assert!(!table.may_open_transaction());
}

#[test]
fn many_new_producers_cause_a_snapshot_however_small_their_batches_are() {
    let disk = SimDisk::new();
    let engine = testing::start(&disk);
    let log = testing::create(&engine, testing::meta());
    let snapshots_after = |ids| {
        send(&log, &first_batches(ids), 0).unwrap();
        log.flush().unwrap();
        producer_snapshot::list(&disk, &log.dir).unwrap()
    };
    assert!(snapshots_after(0..4999).is_empty());
    assert_eq!(snapshots_after(4999..5000), [Offset::new(5000)]);
    assert_eq!(snapshots_after(5000..5001), [Offset::new(5000)]);
}

#[test]
fn retention_looks_at_the_producers_only_after_a_batch_a_step_back_of_the_clock_or_an_expiry() {
    const HOUR: i64 = 60 * MINUTE;
    let looks = |table: &mut Producers, now: i64| looks_of(|| table.forget_idle(exactly(now)));
    let mut table = Producers::default();
    assert_eq!(offer(&mut table, 0..100, 0), 100);
    assert_eq!(looks(&mut table, 0), 100);
    assert_eq!(looks(&mut table, HOUR), 0);
    assert_eq!(offer(&mut table, 100..101, 2 * HOUR), 1);
    assert_eq!(looks(&mut table, 2 * HOUR), 101);
    for hour in 3..=24 {
        assert_eq!(looks(&mut table, hour * HOUR), 0, "hour {hour}");
    }
    assert_eq!((looks(&mut table, 24 * HOUR + 1), table.len()), (101, 1));
    assert_eq!(looks(&mut table, 25 * HOUR), 0);
    assert_eq!(looks(&mut table, 23 * HOUR), 1);
}
