//! Pieces neither keep records beyond their retention, nor lose them before it.

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::Acks;

use super::*;
use crate::Limits;

/// A partition with the sizes of a broker, and segments of ten minutes.
fn paused() -> Fixture {
    let it = Fixture::with(Arc::default(), Limits::default());
    it.configure(|config| {
        config.tiered = Tiered::Paused;
        config.segment_ms = 10 * MINUTE;
        config.tier_upload_interval = MINUTE / 60;
    });
    it
}

fn write(it: &Fixture, time: Timestamp, value: &[u8]) {
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.push(time, None, Some(value), &[]);
    it.partition()
        .append_as_leader(&builder.build(), Acks::All, it.host.stamp())
        .unwrap();
    it.replica.log().flush().unwrap();
}

/// Takes a minute.
fn resume(it: &Fixture) {
    it.configure(|config| config.tiered = Tiered::On);
    it.wait(MINUTE);
    assert_eq!(it.end(), it.replica.log().end().get());
}

#[test]
fn an_evicted_backlog_expires_segment_by_segment_with_or_without_timestamps() {
    for fixed_time in [None, Some(-1), Some(1)].map(|time| time.map(Timestamp::from_millis)) {
        let it = paused();
        it.configure(|config| config.retention_ms = Some(HOUR));
        for _ in 0..5 {
            write(&it, fixed_time.unwrap_or(it.host.stamp()), b"");
            it.replica.engine.run_pending();
            it.wait(10 * MINUTE);
        }
        resume(&it);
        it.evict();
        assert_eq!(it.local_start(), 5);
        for start in 0..=5 {
            assert_eq!(it.pointer().start.get(), start, "{fixed_time:?}");
            it.wait(10 * MINUTE);
        }
    }
}

#[test]
fn the_object_of_an_evicted_segment_goes_on_time_also_if_the_retention_is_set_later() {
    for retention in [Some(24 * HOUR), None] {
        let it = paused();
        it.configure(|config| {
            config.segment_ms = 7 * 24 * HOUR;
            config.retention_ms = retention;
        });
        for _ in 0..2 {
            write(&it, it.host.stamp(), b"");
            it.replica.log().roll().unwrap();
            it.wait(3 * HOUR);
        }
        resume(&it);
        it.evict();
        assert_eq!(it.local_start(), 2);
        let first = it.piece(0);
        it.configure(|config| {
            config.retention_ms = Some(24 * HOUR);
            config.tier_upload_interval = 5 * MINUTE;
        });
        it.wait(18 * HOUR);
        assert_eq!(it.pointer().start.get(), 1, "{retention:?}");
        it.wait(5 * MINUTE);
        it.wait(it.limits.sweep_delay);
        assert!(!it.names().contains(&first), "{retention:?}");
    }
}

#[test]
fn a_timestamp_in_the_future_does_not_keep_the_records_of_an_earlier_segment() {
    let it = paused();
    it.configure(|config| config.retention_ms = Some(HOUR));
    for ahead_ms in [0, 50 * 60_000] {
        write(
            &it,
            Timestamp::from_millis(it.host.stamp().millis() + ahead_ms),
            b"",
        );
        it.replica.log().roll().unwrap();
        resume(&it);
    }
    it.evict();
    it.wait(HOUR);
    assert_eq!((it.pointer().start.get(), it.local_start()), (1, 2));
}

#[test]
fn a_single_segment_far_above_the_retention_size_is_cut_like_that_of_a_plain_log() {
    let (tiered, plain) = (paused(), paused());
    plain.configure(|config| config.tiered = Tiered::Off);
    for it in [&tiered, &plain] {
        it.configure(|config| config.retention_bytes = Some(50_000));
        for _ in 0..30 {
            write(it, it.host.stamp(), &[7; 10_000]);
        }
        it.partition().apply_retention(it.host.expiry()).unwrap();
        it.work(Conditions::default());
    }
    assert!(plain.local_start() > 0);
    assert_eq!(tiered.pointer().start.get(), plain.local_start());
}

#[test]
fn small_pending_records_after_a_large_one_do_not_make_retention_by_size_delete_early() {
    let it = paused();
    write(&it, it.host.stamp(), &[7; 3000]);
    resume(&it);
    it.append(5);
    it.configure(|config| config.retention_bytes = Some(1000));
    it.work(Conditions::default());
    assert_eq!(it.pointer().start.get(), 0);
}
