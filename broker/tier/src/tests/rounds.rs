//! Rounds, their pace, retention and eviction.

use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::Acks;
use highwater_protocol::transaction_record::TransactionResult;
use highwater_replica::test_replica::{
    begin_transaction, end_transaction, guard_for, transactional,
};
use highwater_storage::data_dir::layout::{SegmentFileKind, segment_path};
use highwater_storage::log::retention;

use super::*;
use crate::{Limits, load_index};

#[test]
fn uploaded_records_can_be_read_from_the_object_store_without_any_broker_state() {
    let it = Fixture::new();
    for batches in [1, 1, 1, 12, 3, 200, 1, 47] {
        it.append(batches);
        let before = it.host.stamp();
        it.upload();
        it.assert_stores_log();
        let (pointer, manifest, lost) = run(newest_manifest(&*it.host, key())).unwrap().unwrap();
        assert_eq!((pointer, lost), (it.pointer(), Vec::new()));
        assert!(manifest.complete_until >= before);
    }
    assert_eq!(it.pointer().bytes, 26_600);
    assert!(it.manifest().pages.len() > 4);
    it.assert_swept();
}

#[test]
fn an_upload_is_triggered_by_size_by_age_or_by_a_partition_reassignment() {
    let it = Fixture::new();
    it.append(11);
    it.work(Conditions::default());
    assert_eq!(it.end(), 11);
    assert_eq!(it.host.world().puts, 1);
    it.append(3);
    let since = it.host.stamp();
    it.wait(4 * MINUTE);
    let status = it.tier_task.status();
    assert_eq!((it.end(), status.pending_since), (11, Some(since)));
    it.wait(MINUTE);
    assert_eq!((it.end(), it.tier_task.status().pending_since), (14, None));
    for _ in 0..2 {
        it.append(1);
        it.work(Conditions {
            is_moving: true,
            is_disk_low: false,
        });
        assert_eq!(it.end(), 15, "once for each move");
    }
    it.configure(|config| config.tiered = Tiered::Paused);
    it.wait(HOUR);
    assert_eq!(it.end(), 15);
}

#[test]
fn a_low_traffic_partition_makes_at_most_fifty_object_store_puts_a_day() {
    let it = Fixture::with(Arc::default(), Limits::default());
    it.configure(|config| config.retention_ms = Some(6 * HOUR));
    for _ in 0..24 * 12 {
        it.append(1);
        it.wait(5 * MINUTE);
    }
    assert!(
        it.pointer().start.get() > 15 * 12 && it.end() >= 23 * 12,
        "{:?}",
        it.pointer()
    );
    let world = it.host.world();
    println!(
        "{} PUTs, {} GETs, {} LISTs",
        world.puts, world.gets, world.lists
    );
    // A listing costs as much as a PUT.
    assert!(
        (world.puts + world.lists) * 10_000 <= 500_000,
        "{}",
        world.puts
    );
    assert!(world.objects.len() <= 10);
}

#[test]
fn a_low_traffic_partition_with_a_long_retention_makes_at_most_fifty_puts_on_every_day() {
    let it = Fixture::with(Arc::default(), Limits::default());
    it.configure(|config| config.retention_ms = Some(7 * 24 * HOUR));
    // A listing costs as much as a PUT.
    let requests = || {
        let world = it.host.world();
        world.puts + world.lists
    };
    for day in 0..10 {
        let before = requests();
        for _ in 0..24 * 2 {
            it.append(1);
            it.wait(30 * MINUTE);
        }
        let made = requests() - before;
        assert!(made <= 50, "{made} on day {day}");
    }
    let pointer = it.pointer();
    assert!(
        pointer.start.get() > 2 * 48 && it.end() >= 10 * 48 - 3,
        "{pointer:?}"
    );
    let objects = it.names().len();
    assert!(objects <= 50, "{objects}");
}

#[test]
fn small_remote_objects_are_merged_only_while_their_records_are_still_on_the_local_disk() {
    let it = Fixture::with(Arc::default(), Limits::default());
    for _ in 0..20 {
        it.append(1);
        it.upload();
    }
    it.assert_stores_log();
    let pieces = it.manifest().entries.len();
    assert!(pieces <= 4, "{pieces}");
    it.evict();
    it.append(30);
    it.upload();
    assert_eq!((it.manifest().entries.len(), it.end()), (pieces + 1, 50));
}

#[test]
fn an_upload_stops_before_open_transactions_and_unsynced_records() {
    let it = Fixture::new();
    it.append(2);
    let batch = transactional(9, 0, 1);
    begin_transaction(it.partition(), &batch, guard_for(it.partition(), &batch)).unwrap();
    it.append(30);
    it.upload();
    assert_eq!((it.end(), it.problem()), (2, TierProblem::OpenTransaction));
    assert_eq!(it.manifest().complete_until, Timestamp::default());

    end_transaction(it.partition(), 9, 1, TransactionResult::Abort);
    it.wait(HOUR);
    assert_eq!(it.end(), 33, "the marker is not durable");
    for entry in it.manifest().entries_from(Offset::new(2)) {
        let index = run(load_index(&*it.host, key(), entry)).unwrap();
        assert_eq!(index.aborted_in(entry.first..entry.end).len(), 1);
    }
}

#[test]
fn uploaded_objects_are_kept_intact_while_their_metadata_commit_is_delayed() {
    let mut it = Fixture::uploaded(10);
    it.host.world().holds_commits = true;
    for _ in 0..2 {
        it.append(20);
        it.upload();
    }
    it.restart();
    it.wait(2 * HOUR);
    it.host.world().holds_commits = false;
    let first = it.host.world().held.remove(0);
    it.host.apply(first);
    assert_eq!(it.stored().unwrap().len(), 3000);
    it.assert_swept();
    it.assert_stores_log();
}

#[test]
fn deleted_records_are_removed_from_the_store_even_if_the_partition_is_idle() {
    // At the end of a piece, and within one.
    for (start, bytes_left) in [(40, 2000), (45, 1500)] {
        let it = Fixture::uploaded(60);
        let first = it.piece(0);
        it.trim(start);
        it.wait(HOUR);
        assert_eq!(
            (it.manifest().start.get(), it.local_start()),
            (start, start)
        );
        it.wait(59 * MINUTE);
        assert!(it.names().contains(&first), "a reader may still need it");
        it.assert_swept();
        assert_eq!(it.stored().unwrap().len(), bytes_left);
    }
}

#[test]
fn trimmed_records_leave_the_store_also_if_the_rest_of_their_evicted_piece_stays() {
    let limits = Limits {
        piece_bytes: 4000,
        ..Fixture::new().limits
    };
    let it = Fixture::with(Arc::default(), limits);
    it.append(240);
    it.upload();
    it.evict();
    let (before, entry) = (it.stored().unwrap(), it.manifest().entries[0]);
    assert!(it.local_start() == 240 && !it.manifest().pages.is_empty());
    it.trim(4);
    it.assert_swept();
    assert!(it.stored().unwrap() == before[400..]);
    assert_eq!(it.manifest().entries[0].ages_from, entry.ages_from);
    assert!(it.check(true, TierAction::Check).is_empty());
    let has_key = |key: &[u8]| {
        let world = it.host.world();
        let mut objects = world.objects.values();
        objects.any(|object| object.windows(key.len()).any(|bytes| bytes == key))
    };
    assert!(!has_key(b"00000003") && has_key(b"00000004"));
}

#[test]
fn uploads_continue_after_the_log_start_moves_into_the_middle_of_a_batch_not_yet_uploaded() {
    let it = Fixture::uploaded(10);
    it.replica.append(5, "wide", Acks::All).unwrap();
    it.trim(12);
    it.upload();
    assert_eq!((it.manifest().start.get(), it.end()), (12, 15));
    it.assert_stores_log();
    it.assert_swept();
}

#[test]
fn retention_advances_the_log_start_offset_during_an_object_store_outage() {
    let it = Fixture::uploaded(60);
    it.host.world().is_down = true;
    it.append(10);
    it.configure(|config| config.retention_bytes = Some(3000));
    it.wait(MINUTE);
    assert_eq!((it.pointer().start.get(), it.pointer().bytes), (40, 2000));
    assert_eq!(it.problem(), TierProblem::Store);
    it.configure(|config| config.retention_ms = Some(HOUR));
    it.wait(HOUR);
    assert_eq!((it.pointer().start.get(), it.local_start()), (70, 70));
    it.host.world().is_down = false;
    it.assert_swept();
    assert_eq!((it.names().len(), it.problem()), (1, TierProblem::None));
}

#[test]
fn tiered_retention_does_not_delete_a_segment_early_if_the_file_with_its_append_time_is_lost() {
    let it = Fixture::new();
    let long_ago = it.host.stamp();
    it.append(1);
    it.host.pass(2 * HOUR);
    let mut untimed = BatchBuilder::new(Compression::None, None);
    untimed.push(Timestamp::from_millis(-1), None, None, &[]);
    it.partition()
        .append_as_leader(&untimed.build(), Acks::All, it.host.stamp())
        .unwrap();
    it.replica.log().roll().unwrap();
    it.replica.engine.run_pending();
    let it = it.reopened(|dir| {
        std::fs::remove_file(segment_path(dir, Offset::ZERO, SegmentFileKind::Time)).unwrap();
        // The seals of release 0.4 have no copy of that time, which is their last 32 bytes.
        let path = segment_path(dir, Offset::ZERO, SegmentFileKind::Seal);
        let seal = std::fs::read(&path).unwrap();
        std::fs::write(&path, &seal[..seal.len() - 32]).unwrap();
    });
    let segment = retention::segments_from(it.replica.log(), Offset::ZERO)[0];
    assert_eq!(segment.max_timestamp_ms, Some(long_ago.millis()));
    // An upload would give the records an age of their own.
    it.host.world().is_down = true;
    it.configure(|config| config.retention_ms = Some(HOUR));
    it.wait(30 * MINUTE);
    assert_eq!(it.pointer().start.get(), 0);
    it.wait(HOUR);
    assert_eq!(it.pointer().start.get(), 2);
}

#[test]
fn a_topic_being_restored_is_uploaded_without_applying_retention() {
    let it = Fixture::new();
    it.append(30);
    it.configure(|config| {
        config.restore_id = Some(1);
        config.retention_ms = Some(MINUTE);
    });
    it.upload();
    assert_eq!((it.pointer().start.get(), it.end()), (0, 30));
}

#[test]
fn a_follower_deletes_local_segments_only_after_verifying_that_they_are_in_tiered_storage() {
    let leader = Fixture::new();
    let follower = Fixture::new();
    // The same records, and a store that is not shared.
    leader.append(20);
    follower.append(20);
    follower.replica.follow(&leader.replica, 2, false);
    follower.replica.agree();
    leader.upload();
    follower.host.set_pointer(&leader.pointer());
    follower.evict();
    assert_eq!(
        (follower.local_start(), follower.problem()),
        (0, TierProblem::Unverified)
    );
    follower.host.world().objects = leader.host.world().objects.clone();
    follower.wait(MINUTE);
    follower.evict();
    assert_eq!(
        (follower.local_start(), follower.problem()),
        (20, TierProblem::None)
    );
}
