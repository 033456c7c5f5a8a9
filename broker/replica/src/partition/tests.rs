#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::sync::{Arc, OnceLock};

use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::AckWhen;
use highwater_cluster::replication::partition_change::UNCLEAN_EPOCH_STEP;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::messages::{Acks, FetchPartitionResult};
use highwater_storage::log::retention;
use highwater_storage::{Durability, EngineOptions, LogOptions};
use tokio::sync::Notify;

use super::Acknowledgement::{Done, NotLeader, Waiting};
use super::follow::FollowError;
use super::{Followed, Opened, Partition, PartitionAppendError};
use crate::fetch::look::without_records;
use crate::partitions::Hosted;
use crate::test_replica::{Replica, batch, key, views, wait_for};

fn at(offset: u64) -> Offset {
    Offset::new(offset)
}

/// The leader of epoch 1 and its two followers.
fn three_in_sync(isr_min: usize) -> [Replica; 3] {
    let [a, b] = Replica::pair(&[1, 2, 3], isr_min);
    let c = Replica::new(3, Durability::Replicated);
    c.follow(&a, 1, false);
    [a, b, c]
}

#[test]
fn followers_copy_the_leaders_log_and_learn_its_high_watermark() {
    let [a, b, c] = three_in_sync(2);
    let appended = a.append(3, "x", Acks::All).unwrap();
    assert_eq!(appended.ack, AckWhen::Committed(at(3)));
    b.catch_up(&a);
    let waits = || a.partition.acknowledgement(appended.epoch, appended.ack);
    assert_eq!(waits(), Waiting, "the third is in sync too");
    c.catch_up(&a);
    assert_eq!(waits(), Done);
    b.catch_up(&a);
    assert_eq!(b.bytes(), a.bytes());
    assert_eq!(c.bytes(), a.bytes());
    for replica in [&a, &b, &c] {
        assert_eq!(replica.partition.high_watermark(), at(3));
    }
}

#[test]
fn an_epoch_without_records_outlasts_a_restart_if_it_may_commit_older_ones() {
    for (isr, epoch_after_restart) in [(&[1][..], 1), (&[1, 2][..], 2)] {
        let leader = Replica::new(1, Durability::Replicated);
        leader.lead(1, isr, 1);
        leader.append(1, "x", Acks::All).unwrap();
        leader.log().flush().unwrap();
        // This brings the first epoch into its file.
        let leader = leader.reopened(EngineOptions::default(), |_| {});
        leader.lead(1, isr, 1);
        leader.lead(2, isr, 1);
        let leader = leader.reopened(EngineOptions::default(), |_| {});
        let expected = LeaderEpoch::new(epoch_after_restart);
        assert_eq!(leader.log().latest_epoch(), Some(expected), "{isr:?}");
    }
}

#[test]
fn an_acks_all_write_makes_the_leader_fsync_only_if_the_topics_durability_is_synced() {
    for (durability, durable_end) in [(Durability::Replicated, 0), (Durability::Synced, 3)] {
        let leader = Replica::manual(1, durability);
        leader.lead(1, &[1, 2, 3], 2);
        leader.append(3, "x", Acks::All).unwrap();
        leader.engine.run_pending();
        assert_eq!(leader.log().durable_end(), at(durable_end));
    }
}

#[test]
fn a_sole_replica_acknowledges_acks_all_immediately() {
    let a = Replica::new(1, Durability::Replicated);
    a.lead_among(1, &[1], &[1]);
    let appended = a.append(2, "x", Acks::All).unwrap();
    assert_eq!(appended.ack, AckWhen::Now);
    assert_eq!(a.partition.high_watermark(), at(2));
}

#[test]
fn after_a_failover_the_old_leader_truncates_its_uncommitted_records() {
    let [a, b, c] = three_in_sync(2);
    a.append(2, "kept", Acks::Leader).unwrap();
    b.catch_up(&a);
    c.catch_up(&a);
    b.catch_up(&a);
    // No other replica ever gets this record.
    a.append(3, "lost", Acks::Leader).unwrap();

    b.lead_over(&[&c], 2, &[2, 3], 2);
    b.append(1, "new", Acks::Leader).unwrap();
    b.append(1, "newer", Acks::Leader).unwrap();
    a.follow(&b, 2, false);
    let late = a.append(1, "late", Acks::Leader);
    assert!(matches!(late, Err(PartitionAppendError::NotLeader)));
    assert_eq!(a.catch_up(&b), 1, "one cut is enough");
    c.catch_up(&b);
    a.catch_up(&b);
    assert_eq!(a.bytes(), b.bytes());
    assert_eq!(a.epochs(), [1, 2, 2]);
    assert_eq!(a.partition.high_watermark(), at(4));
}

#[test]
fn replicas_converge_after_two_quick_failovers() {
    let [a, b, c] = three_in_sync(1);
    a.append(1, "both", Acks::Leader).unwrap();
    b.catch_up(&a);
    c.catch_up(&a);
    a.append(2, "only a", Acks::Leader).unwrap();
    // Broker b leads without appending anything, then c leads.
    b.lead(2, &[2, 3], 1);
    c.lead(3, &[2, 3], 1);
    c.append(5, "c", Acks::Leader).unwrap();
    b.follow(&c, 3, false);
    let cuts = b.catch_up(&c);
    assert_eq!(cuts, 1, "its own epoch without records is forgotten");
    a.follow(&c, 3, false);
    a.catch_up(&c);
    assert_eq!(a.bytes(), c.bytes());
    assert_eq!(b.bytes(), c.bytes());
}

#[test]
fn committed_records_are_not_truncated_even_after_an_unclean_election() {
    let [a, b] = Replica::two();
    a.lead(1, &[1], 1);
    a.append(2, "committed alone", Acks::All).unwrap();
    assert_eq!(a.partition.high_watermark(), at(2));
    b.lead(2, &[2], 1);
    b.append(1, "other", Acks::All).unwrap();
    a.follow(&b, 2, false);
    let before = a.bytes();
    assert!(matches!(a.pull(&b), Followed::Quarantined));
    assert!(a.partition.offline_reason().unwrap().contains("committed"));
    assert_eq!(a.bytes(), before, "every byte is kept");
    assert!(a.partition.ask().is_none());
    assert_eq!(a.partitions.offline().len(), 1, "and it is told");

    let unclean = Replica::new(3, Durability::Replicated);
    unclean.lead(1, &[3], 1);
    unclean.append(2, "committed alone", Acks::All).unwrap();
    unclean.follow(&b, 2, true);
    let before = unclean.bytes();
    assert!(matches!(unclean.pull(&b), Followed::Quarantined));
    assert_eq!(unclean.bytes(), before);
}

/// In the second case another replica has ended the recovery, and only the leader epoch shows the election.
#[test]
fn records_above_the_high_watermark_are_not_truncated_after_an_unclean_election() {
    for (epoch, is_recovering) in [(2, true), (1 + UNCLEAN_EPOCH_STEP, false)] {
        let [a, b] = Replica::two();
        a.lead(1, &[1, 2, 3], 2);
        a.append(2, "perhaps committed", Acks::Leader).unwrap();
        assert_eq!(a.partition.high_watermark(), at(0));
        b.lead(epoch, &[2], 1);
        b.append(1, "other", Acks::All).unwrap();
        a.follow(&b, epoch, is_recovering);
        let before = a.bytes();
        assert!(matches!(a.pull(&b), Followed::Quarantined), "{epoch}");
        assert_eq!(a.bytes(), before);
    }
}

#[test]
fn a_follower_stops_replicating_and_keeps_its_log_if_it_has_a_newer_epoch_than_the_leader() {
    let [a, b] = Replica::two();
    a.lead(9, &[1], 1);
    a.append(1, "later", Acks::Leader).unwrap();
    b.lead_over(&[&a], 10, &[2], 1);
    // The response of a leader whose log was rolled back.
    let followed = a.pull_changed(&b, |result| result.error = ErrorCode::EpochAhead);
    assert!(matches!(followed, Followed::Quarantined));
    assert_eq!(a.epochs(), [9]);
}

#[test]
fn in_synced_mode_an_acknowledgement_waits_for_the_followers_disk() {
    let [a, b] = [1, 2].map(|node| Replica::new(node, Durability::Synced));
    a.lead_over(&[&b], 1, &[1, 2], 2);
    let appended = a.append(1, "x", Acks::All).unwrap();
    wait_for("the leader's own disk", || a.log().durable_end() == at(1));
    assert!(matches!(b.pull(&a), Followed::Took));
    let outcome = || a.partition.acknowledgement(appended.epoch, appended.ack);
    assert_eq!(outcome(), Waiting);
    wait_for("the follower's disk", || b.log().durable_end() == at(1));
    b.pull(&a);
    assert_eq!(outcome(), Done);
}

#[test]
fn a_pending_ack_fails_after_a_leader_change_even_if_the_broker_leads_again() {
    let [a, b] = Replica::two();
    a.lead(1, &[1, 2], 2);
    let appended = a.append(1, "mine", Acks::All).unwrap();
    a.follow(&b, 2, false);
    let outcome = || a.partition.acknowledgement(appended.epoch, appended.ack);
    assert_eq!(outcome(), NotLeader);
    a.lead_over(&[&b], 3, &[1, 2], 1);
    b.catch_up(&a);
    assert_eq!(a.partition.high_watermark(), at(1));
    assert_eq!(outcome(), NotLeader, "another broker has led since");
}

#[test]
fn a_pending_acks_all_write_succeeds_in_a_new_leader_epoch_only_if_no_epoch_was_skipped() {
    for (last, before, after) in [(3, Waiting, Done), (4, NotLeader, NotLeader)] {
        let [a, b] = Replica::pair(&[1, 2], 2);
        let appended = a.append(1, "x", Acks::All).unwrap();
        let outcome = || a.partition.acknowledgement(appended.epoch, appended.ack);
        for epoch in [2, last] {
            a.lead_over(&[&b], epoch, &[1, 2], 2);
        }
        assert_eq!(outcome(), before);
        b.catch_up(&a);
        assert_eq!(outcome(), after);
    }
}

#[test]
fn a_former_leader_acknowledges_only_what_it_had_committed() {
    let [a, b] = Replica::pair(&[1, 2], 2);
    let committed = a.append(1, "x", Acks::All).unwrap();
    b.catch_up(&a);
    let lost = a.append(1, "y", Acks::All).unwrap();
    b.lead_over(&[&a], 2, &[1, 2], 2);
    b.append(2, "other", Acks::All).unwrap();
    a.catch_up(&b);
    let outcomes = [committed, lost].map(|one| a.partition.acknowledgement(one.epoch, one.ack));
    assert_eq!(outcomes, [Done, NotLeader]);
    assert!(!a.partition.has_led_since(committed.epoch));
}

#[test]
fn role_changes_and_fetch_responses_of_a_stale_leader_epoch_are_ignored() {
    let [a, b] = Replica::two();
    a.lead(5, &[1, 2], 1);
    a.follow(&b, 4, false);
    assert_eq!(a.partition.leads_in().map(LeaderEpoch::get), Some(5));
    a.follow(&b, 6, false);
    a.lead(5, &[1, 2], 1);
    assert_eq!(a.partition.leads_in(), None);
    // A response of the earlier leader is ignored, too.
    b.lead(6, &[1, 2], 1);
    b.append(1, "x", Acks::Leader).unwrap();
    let (ask, _) = a.partition.ask().unwrap();
    a.follow(&b, 7, false);
    let result = FetchPartitionResult {
        records: b.bytes().into(),
        ..without_records(key().1, at(1), at(1), at(0))
    };
    let followed = a
        .partition
        .on_followed(&ask, &result, Timestamp::from_millis(1));
    assert!(matches!(followed, Followed::Dropped));
    assert_eq!(a.log().end(), at(0));
}

/// Returns what a follower does with a batch that is changed on its way. It must not append it, and must catch up later.
fn pull_changed_batch(change: fn(&mut [u8])) -> Followed {
    let [a, b] = Replica::pair(&[1, 2], 1);
    a.append(1, "x", Acks::Leader).unwrap();
    let followed = b.pull_changed(&a, |result| {
        let mut bytes = result.records.to_vec();
        change(&mut bytes);
        result.records = bytes.into();
    });
    assert_eq!(b.log().end(), at(0));
    b.catch_up(&a);
    assert_eq!(b.bytes(), a.bytes());
    followed
}

#[test]
fn a_batch_that_was_damaged_on_its_way_is_not_appended() {
    let followed = pull_changed_batch(|bytes| *bytes.last_mut().unwrap() ^= 1);
    assert!(matches!(followed, Followed::Failed(_)), "{followed:?}");
}

/// A leader has only batches of its own epoch and earlier ones, so a batch of a later epoch is refused.
#[test]
fn a_follower_rejects_a_batch_whose_epoch_is_newer_than_the_current_leader_epoch() {
    // The checksum does not cover the leader epoch.
    let followed = pull_changed_batch(|bytes| bytes[12..16].copy_from_slice(&2u32.to_be_bytes()));
    assert!(
        matches!(followed, Followed::Failed(FollowError::Epoch { .. })),
        "{followed:?}"
    );
}

#[test]
fn a_followers_log_start_offset_tracks_that_of_its_leader() {
    let [a, b] = Replica::pair(&[1], 1);
    for tag in ["a", "b", "c"] {
        a.append(4, tag, Acks::Leader).unwrap();
    }
    // The new start is in the middle of a batch, which is sent whole.
    a.log().trim_prefix(at(6)).unwrap();
    b.catch_up(&a);
    assert_eq!((b.log().log_start(), b.log().end()), (at(6), at(12)));
    assert_eq!(b.partition.high_watermark(), at(12));
    a.log().trim_prefix(at(8)).unwrap();
    b.catch_up(&a);
    assert_eq!(b.log().log_start(), at(8));
    assert_eq!(b.bytes(), a.bytes());
}

#[test]
fn a_new_leaders_high_watermark_is_unknown_until_its_followers_catch_up() {
    let [a, b, c] = three_in_sync(2);
    a.append(4, "x", Acks::Leader).unwrap();
    assert!(matches!(b.pull(&a), Followed::Took));
    assert!(matches!(c.pull(&a), Followed::Took));
    // The records are committed as soon as both followers fetch again, which only the leader knows.
    b.pull(&a);
    c.pull(&a);
    assert_eq!(a.partition.high_watermark(), at(4));
    b.lead(2, &[2, 3], 2);
    assert!(b.partition.high_watermark() < at(4));
    assert!(!b.partition.high_watermark_is_known());
    c.follow(&b, 2, false);
    c.catch_up(&b);
    assert!(b.partition.high_watermark_is_known());
    assert_eq!(b.partition.high_watermark(), at(4));
}

/// The logs diverge at the start of the follower's log or behind it, within its first batch: after an unclean
/// election none of its records remain.
#[test]
fn a_follower_that_diverges_inside_its_first_batch_catches_up() {
    for start in [3, 5] {
        let [a, b] = Replica::two();
        a.lead(1, &[1, 2, 3], 2);
        a.append(10, "never committed", Acks::Leader).unwrap();
        a.log().trim_prefix(at(start)).unwrap();
        b.log().restart_at(at(5)).unwrap();
        b.lead(2, &[2], 1);
        b.append(3, "kept", Acks::All).unwrap();
        a.follow(&b, 2, false);
        a.catch_up(&b);
        assert_eq!(a.bytes(), b.bytes());
    }
}

/// Retention deleted up to the middle of a batch on the leader. The follower's log ends exactly there, with
/// records that no other replica has. The leader can only send the whole batch.
#[test]
fn a_diverged_follower_catches_up_when_the_leaders_log_start_offset_is_inside_a_batch() {
    let [a, b] = Replica::two();
    a.lead(1, &[1, 2, 3], 2);
    a.append(5, "never committed", Acks::Leader).unwrap();
    b.lead(2, &[2], 1);
    b.append(10, "committed", Acks::All).unwrap();
    b.log().trim_prefix(at(5)).unwrap();
    a.follow(&b, 2, false);
    a.catch_up(&b);
    assert_eq!(a.log().log_start(), at(5));
    assert_eq!(a.bytes(), b.bytes());
}

/// The settings may be outdated after a recovery of the metadata quorum, and no replica would have the records.
#[test]
fn without_a_leader_retention_deletes_nothing() {
    let a = Replica::new(1, Durability::Replicated);
    a.lead_among(1, &[1], &[1]);
    a.append(3, "x", Acks::All).unwrap();
    a.log().set_options(LogOptions {
        segment_ms: 1,
        retention_ms: Some(1),
        ..a.log().options()
    });
    let much_later = Timestamp::from_millis(1_000_000);
    // The first round closes the segment, the second one deletes it.
    let deleted = || {
        let rounds = [(); 2].map(|()| {
            a.partition
                .apply_retention(ExpiryTime::exact(much_later))
                .unwrap()
        });
        rounds.iter().map(|round| round.segments).sum::<usize>()
    };
    a.partition.become_idle(LeaderEpoch::new(2));
    assert_eq!(deleted(), 0);
    assert_eq!(a.log().log_start(), at(0));
    a.lead_among(3, &[1], &[1]);
    assert_eq!(deleted(), 1);
    assert_eq!(a.log().log_start(), at(3));
}

#[test]
fn a_follower_counts_the_age_of_late_records_from_their_arrival_at_the_leader() {
    let [a, b] = Replica::pair(&[1, 2], 1);
    let arrival = 30 * 86_400_000;
    a.partition
        .append_as_leader(
            &batch(3, "x"),
            Acks::Leader,
            Timestamp::from_millis(arrival),
        )
        .unwrap();
    b.catch_up(&a);
    for replica in [a, b] {
        let segments = retention::segments_from(replica.log(), Offset::ZERO);
        assert_eq!(segments[0].max_timestamp_ms, Some(arrival));
    }
}

/// Records that a new leader inherited are committed after a long poll has begun. They must wake it, although nothing is
/// appended.
#[tokio::test]
async fn committing_records_of_the_previous_leader_wakes_a_fetch_waiting_for_min_bytes() {
    let [a, b] = Replica::pair(&[1, 2], 2);
    a.append(3, "x", Acks::Leader).unwrap();
    b.pull(&a);
    b.lead(2, &[1, 2], 2);
    assert!(b.partition.high_watermark() < b.log().end());
    let notify = Arc::new(Notify::new());
    let watch = b.partition.watch(&notify);
    watch.sleep_until(b.partition.readable_bytes() + 10);
    a.follow(&b, 2, false);
    a.catch_up(&b);
    assert_eq!(b.partition.high_watermark(), at(3));
    tokio::select! {
        biased;
        () = notify.notified() => {}
        () = std::future::ready(()) => panic!("the long poll is not woken"),
    }
}

#[test]
fn a_sync_of_a_deleted_log_does_not_commit_records_of_the_recreated_log() {
    let mut a = Replica::manual(1, Durability::Synced);
    a.lead(1, &[1], 1);
    a.append(150, "old", Acks::All).unwrap();
    a.engine.run_pending();
    let old = Arc::clone(a.partition.log());
    assert_eq!(old.durable_end(), at(150));
    a.engine.delete_log(old.meta()).unwrap();
    let options = LogOptions {
        durability: Durability::Synced,
        ..LogOptions::default()
    };
    a.partition = Partition::open(Opened {
        topic: old.meta().topic.clone(),
        config: Arc::default(),
        log: a.engine.create_log(old.meta().clone(), options).unwrap(),
        proposals: Arc::clone(a.partitions.proposals()),
        failures: Arc::clone(a.partitions.failures()),
    });
    a.partitions
        .insert(key(), Hosted::Online(Arc::clone(&a.partition)));
    let lead = a.leadership(2, &[1], 1, views(3, 3));
    a.partition
        .become_leader(lead, Moment::from_millis(1))
        .unwrap();
    // As its timer would. It is served before the sync of the successor.
    old.request_flush();
    a.append(10, "new", Acks::All).unwrap();
    // The callback of a log runs before that of the engine.
    let before_report = Arc::new(OnceLock::new());
    let (seen, partition) = (Arc::clone(&before_report), Arc::downgrade(&a.partition));
    a.log().on_durable(Box::new(move |_| {
        seen.get_or_init(|| partition.upgrade().unwrap().high_watermark());
    }));
    a.engine.run_pending();
    assert_eq!(before_report.get(), Some(&at(0)));
    assert_eq!(a.partition.high_watermark(), at(10));
}

#[test]
fn syncing_the_write_ahead_journal_does_not_wait_for_a_partition_lock() {
    let options = highwater_storage::EngineOptions {
        background: highwater_storage::Background::Manual,
        journal_bytes: 32 << 10,
        ..Default::default()
    };
    let a = Replica::open(1, Durability::Synced, options);
    a.engine.replay_journal().unwrap();
    a.engine.keep_journal(Some(u64::MAX)).unwrap();
    a.lead(1, &[1], 1);
    a.append(1, "direct", Acks::All).unwrap();
    a.engine.run_pending();
    a.append(1, "journaled", Acks::All).unwrap();
    let before = a.engine.stats();
    // A commit, if the file system suits a journal, and then a direct sync.
    let syncs = before.syncs + u64::from(before.journal_is_running) + 1;
    std::thread::scope(|scope| {
        let _append = a.partition.state.lock();
        scope.spawn(|| a.engine.run_pending());
        wait_for("the direct sync", || a.engine.stats().syncs >= syncs);
    });
    assert_eq!(a.partition.high_watermark(), at(2));
}
