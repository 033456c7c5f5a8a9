//! Tiered logs: the producers at earlier offsets, and logs that resume with them.

use super::*;
use crate::ProducersAt;
use crate::log::retention;
use crate::log::retention::Policy;
use crate::producer::snapshot as producer_snapshot;
use crate::producer::tracking::earlier;

fn tiered() -> LogOptions {
    LogOptions {
        is_tiered: true,
        ..options()
    }
}

/// A log of many segments that begins with an open transaction of producer 10. Only with `syncs` has it any snapshots.
fn long_log(syncs: bool) -> Harness {
    let mut harness = Harness::with_newest_format();
    harness.log().set_options(tiered());
    harness.begin_transaction(10).unwrap();
    for _ in 0..60 {
        harness.append(1, 2, 800).unwrap();
        if syncs {
            harness.flush().unwrap();
        }
    }
    harness
}

fn base_of(harness: &Harness, batch: usize) -> Offset {
    Offset::new(harness.model.batches[batch].base)
}

/// Compares the producers before a batch with the model. Returns the bytes that were read.
#[track_caller]
fn check_before(harness: &Harness, batch: usize) -> u64 {
    let (found, scanned) = earlier::producers_at(harness.log(), base_of(harness, batch)).unwrap();
    let expected = producers::replay(&harness.model.batches[..batch]);
    assert_eq!(
        found.0.producers.sorted(),
        expected.sorted(),
        "batch {batch}"
    );
    assert_eq!(found.0.producers.open_transactions().len(), 1);
    scanned
}

#[test]
fn rebuilding_producer_state_at_the_last_uploaded_offset_reads_little_of_the_log() {
    let mut harness = long_log(true);
    let saved = |harness: &Harness| {
        producer_snapshot::list(&harness.disk, &dir())
            .unwrap()
            .len()
    };
    let before = saved(&harness);
    earlier::set_tier_end(harness.log(), base_of(&harness, 40));
    harness.append_flushed(4, 2, 800);
    assert!(saved(&harness) < before);
    harness.restart();
    assert!(check_before(&harness, 40) < 7000);
    assert_eq!(check_before(&harness, 40), 0, "the result was saved");
    let within = base_of(&harness, 40).next();
    let (found, _) = earlier::producers_at(harness.log(), within).unwrap();
    assert_eq!(found.offset(), within);
    assert!(found.clone().moved_to(base_of(&harness, 40)).is_some());
    assert!(found.moved_to(Offset::new(1)).is_none());
    assert!(earlier::producers_at(harness.log(), harness.log().end().next()).is_err());
}

#[test]
fn a_tiered_log_can_rebuild_producer_state_after_its_oldest_local_records_are_deleted() {
    for is_full in [false, true] {
        let mut harness = long_log(false);
        harness.flush().unwrap();
        if is_full {
            harness.disk.set_capacity(Some(0));
        }
        for batch in [20, 30] {
            harness.trim(base_of(&harness, batch).get() + 1).unwrap();
            check_before(&harness, batch + 2);
        }
        harness.disk.set_capacity(None);
        earlier::set_tier_end(harness.log(), harness.log().end());
        for _ in 0..5 {
            harness.append_flushed(4, 2, 800);
        }
        harness.crash_and_recover(1, "trimmed");
        check_before(&harness, 31);
        harness.abort(10).unwrap();
        assert_eq!(harness.aborted()[0].first, Offset::ZERO);
        harness.trim(harness.model.end()).unwrap();
        assert_eq!(harness.log().transactions.aborted_since(Offset::ZERO), 0);
    }
}

fn offered() -> ProducersAt {
    let leader = long_log(false);
    earlier::producers_at(leader.log(), base_of(&leader, 50))
        .unwrap()
        .0
}

/// A follower whose last records only the journal has made durable.
fn short_log() -> Harness {
    let mut harness = Harness::with_flushed(1, 2, 100);
    keep_journal(harness.engine(), true).unwrap();
    harness.commits_appends = true;
    harness.append(2, 2, 100).unwrap();
    harness
}

/// Returns whether the log has resumed. If not, it is the whole old one.
#[track_caller]
fn has_resumed(harness: &Harness, start: &ProducersAt, context: &str) -> bool {
    let log = Arc::clone(harness.log());
    if log.log_start() == Offset::ZERO {
        assert_eq!(log.end().get(), 6, "{context}");
        harness.check(context);
        return false;
    }
    assert_eq!(
        [log.log_start(), log.end()],
        [start.offset(); 2],
        "{context}"
    );
    assert_eq!(
        log.writer.lock().producers.state.sorted(),
        start.0.producers.sorted(),
        "{context}"
    );
    assert_eq!(log.open_transactions(9).len(), 1, "{context}");
    true
}

#[test]
fn resetting_a_tiered_log_to_a_new_start_offset_and_producer_state_is_crash_atomic() {
    let start = offered();
    let operations = short_log().operations_of(&|harness| harness.log().resume_at(&start).unwrap());
    let mut outcomes = [0, 0];
    for at in operations.start..=operations.end {
        for step in (0..60).step_by(5) {
            let mut harness = short_log();
            harness.disk.lose_power_at(at);
            let is_done = harness.log().resume_at(&start).is_ok();
            let mut dice = Dice::new(at * 1000 + step);
            harness.crash(&mut dice);
            harness.disk.lose_power_after(step + at % 5);
            let _ = harness.open();
            harness.crash(&mut dice);
            let context = format!("crash at {at}, again near step {step} of the recovery");
            harness.open().expect(&context);
            let is_new = has_resumed(&harness, &start, &context);
            assert!(is_new || !is_done, "{context}");
            outcomes[usize::from(is_new)] += 1;
        }
    }
    assert!(!outcomes.contains(&0), "{outcomes:?}");
}

#[test]
fn a_log_is_unchanged_if_skipping_ahead_past_tiered_records_fails_on_a_full_disk() {
    let start = offered();
    let mut outcomes = [0, 0];
    for free in (0..16_000).step_by(500) {
        let harness = short_log();
        harness.leave_free(free);
        let resumed = harness.log().resume_at(&start);
        assert!(
            resumed
                .as_ref()
                .err()
                .is_none_or(StorageError::is_transient),
            "{resumed:?}"
        );
        assert_eq!(has_resumed(&harness, &start, "full"), resumed.is_ok());
        outcomes[usize::from(resumed.is_ok())] += 1;
    }
    assert!(!outcomes.contains(&0), "{outcomes:?}");
}

#[test]
fn a_tiered_log_reports_its_local_size_and_which_local_segments_can_be_deleted() {
    let harness = long_log(true);
    harness.engine().run_pending();
    let (log, from) = (harness.log(), base_of(&harness, 25));
    let exact: usize = harness.model.batches[25..]
        .iter()
        .map(|one| one.bytes.len())
        .sum();
    assert!(retention::bytes_from(log, from).abs_diff(exact as u64) < 100);
    let parts = retention::segments_from(log, from);
    assert_eq!(parts[0].base, from);
    assert_eq!(
        parts.iter().map(|part| part.bytes).sum::<u64>(),
        retention::bytes_from(log, from)
    );
    assert_eq!(
        [Offset::ZERO, log.end()].map(|at| retention::bytes_from(log, at)),
        [log.size_bytes(), 0]
    );
    let all = Policy {
        retention_ms: None,
        retention_bytes: Some(0),
    };
    assert_eq!(
        retention::evictable(log, &all, ExpiryTime::exact(ms(0)), parts[0].end.next()),
        Some(parts[0].end)
    );
    assert_eq!(
        retention::evictable(log, &Policy::default(), ExpiryTime::exact(ms(0)), log.end()),
        None
    );
}
