//! Periodic work and reads look at few segments of a long log, and still find what they must.

use super::*;
use crate::CompactionOptions;
use crate::compaction;
use crate::log::aborted_index;
use crate::log::retention;
use crate::log::retention::Policy;
use crate::testing::{exactly, looks_of};

const SEGMENTS: usize = 100;

const POLICY: Policy = Policy {
    retention_ms: Some(10_000),
    retention_bytes: Some(1 << 30),
};

const COMPACTION: CompactionOptions = CompactionOptions {
    lag_min_ms: 1000,
    lag_max_ms: Some(5000),
    dirty_millionths_min: 500_000,
    tombstone_retention_ms: 0,
};

/// A log whose segment n has one record, from the time n. One record lacks a timestamp, so its segment has a floor.
fn long_log() -> Harness {
    let harness = Harness::with_newest_format();
    let log = harness.log();
    log.set_options(LogOptions {
        retention_ms: POLICY.retention_ms,
        retention_bytes: POLICY.retention_bytes,
        compaction: Some(COMPACTION),
        ..options()
    });
    for time in (0_i64..).take(SEGMENTS) {
        let record = batch(1, 10, if time == 70 { -1 } else { time }, 0);
        log.append(&record, LeaderEpoch::new(1), ms(time)).unwrap();
        log.flush().unwrap();
        log.roll().unwrap();
        harness.engine().run_pending();
    }
    harness
}

fn add_segments(harness: &mut Harness, count: usize) {
    for _ in 0..count {
        harness.append_flushed(1, 1, 10);
        harness.log().roll().unwrap();
        harness.engine().run_pending();
    }
}

/// The first round may have something to do for each segment, and the second one may find that it is done.
#[track_caller]
fn assert_skips_segments<T>(work: impl Fn() -> T) {
    work();
    work();
    let looks = looks_of(|| {
        work();
    });
    assert!(looks < SEGMENTS, "{looks}");
}

#[test]
fn periodic_work_skips_the_segments_of_an_unchanged_log() {
    let harness = long_log();
    let (log, now) = (harness.log(), exactly(2000));
    let end = log.end();
    assert_skips_segments(|| retention::apply(log, now, end).unwrap());
    assert_skips_segments(|| retention::apply_size(log, end).unwrap());
    assert_skips_segments(|| retention::age(log, now, Some(1)).unwrap());
    assert_skips_segments(|| retention::evictable(log, &POLICY, now, end));
    assert_skips_segments(|| compaction::dirt(log, now, end));
    assert_skips_segments(|| compaction::roll_if_due(log, now.stamp()).unwrap());
}

#[test]
fn retention_of_an_unchanged_log_follows_the_clock_and_the_settings() {
    let harness = long_log();
    let log = harness.log();
    let start_at = |now| {
        let outcome = retention::apply(log, exactly(now), log.end()).unwrap();
        outcome.log_start.get()
    };
    assert_eq!([2000, 10_000, 10_001, 10_001].map(start_at), [0, 0, 1, 1]);
    assert_eq!(start_at(10), 1);
    assert_eq!(log.segments.list()[50].first_append(), Some(ms(10)));
    log.set_options(LogOptions {
        retention_bytes: Some(retention::bytes_from(log, Offset::new(5))),
        ..options()
    });
    assert_eq!(start_at(10), 5);
}

#[test]
fn the_compactable_part_of_an_unchanged_log_follows_the_clock_and_the_settings() {
    let harness = long_log();
    let log = harness.log();
    let check = |now: ExpiryTime, stable_end: u64, end: u64| {
        let dirt = compaction::dirt(log, now, Offset::new(stable_end)).unwrap();
        let bytes = log.size_bytes() - retention::bytes_from(log, Offset::new(end));
        assert_eq!((dirt.bytes, dirt.dirty_bytes), (bytes, bytes), "{end}");
    };
    check(exactly(1049), 100, 50);
    check(exactly(1099), 100, 100);
    check(exactly(1009), 100, 10);
    check(exactly(2000), 100, 100);
    check(exactly(2000), 30, 30);
    check(ExpiryTime::suspended(ms(2000)), 100, 0);
    check(exactly(2000), 100, 100);
    log.set_options(LogOptions {
        compaction: Some(CompactionOptions {
            lag_min_ms: 1981,
            ..COMPACTION
        }),
        ..options()
    });
    check(exactly(2000), 100, 20);
}

#[test]
fn a_log_tells_when_time_alone_can_make_its_compaction_due() {
    let harness = long_log();
    let log = harness.log();
    let deadline = |now| compaction::deadline(log, exactly(now), log.end()).millis();
    assert_eq!([1049, 2000, 5000].map(deadline), [1050, 5000, i64::MAX]);
    let record = batch(1, 10, 6000, 0);
    log.append(&record, LeaderEpoch::new(1), ms(6000)).unwrap();
    assert_eq!(deadline(7000), 11_000, "the active segment is finished");
    log.set_options(LogOptions {
        compaction: Some(CompactionOptions {
            tombstone_retention_ms: 500,
            ..COMPACTION
        }),
        ..options()
    });
    log.compaction
        .cleaned
        .lock()
        .on_pass(Offset::new(100), ms(7000), 500);
    assert_eq!(deadline(7000), 7500, "tombstones expire");
}

#[test]
fn a_read_skips_only_segments_without_aborted_transactions() {
    let mut harness = Harness::with_newest_format();
    let log = Arc::clone(harness.log());
    let first = Offset::ZERO..Offset::new(1);
    let markers = |range: &Range<Offset>| -> Vec<Offset> {
        let found = aborted_index::aborted_transactions(&log, range.clone()).unwrap();
        found.iter().map(|one| one.marker).collect()
    };
    harness.begin_transaction(7).unwrap();
    add_segments(&mut harness, SEGMENTS);
    assert!(markers(&first).is_empty());

    // The marker gets an offset that was known to have none.
    harness.truncate(90).unwrap();
    let marker = log.end();
    harness.abort(7).unwrap();
    add_segments(&mut harness, SEGMENTS);
    assert_eq!(markers(&first), [marker]);
    assert_skips_segments(|| markers(&first));
    let later = Offset::new(95)..Offset::new(96);
    assert_skips_segments(|| markers(&later));

    let old = log.segments.list();
    harness.trim(95).unwrap();
    assert!(markers(&later).is_empty());
    assert_ne!(
        aborted_index::aborted_listed(&log, &old, first).unwrap(),
        Some(Vec::new())
    );
}
