//! Compacted partitions with several replicas: deleted keys stay deleted, whichever replica leads.

#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};

use highwater_config::CleanupPolicy;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::messages::Acks;
use highwater_protocol::record::RecordIter;
use highwater_protocol::record_batch::{BatchHeader, Batches, set_transactional};
use highwater_protocol::transaction_record::TransactionResult;
use highwater_storage::compaction::cleaned;
use highwater_storage::{Durability, EngineOptions};

use super::Followed;
use crate::test_replica::{Replica, end_transaction, stamped, transactional, views};

const NOW: Timestamp = Timestamp::from_millis(1000);

/// A replica of a compacted topic whose tombstones may go at once.
fn compacted(node: u32) -> Replica {
    let replica = Replica::manual(node, Durability::Replicated);
    replica.set_policy(CleanupPolicy::Compact);
    replica
}

/// Appends a record in a batch of its own; without a value it is a tombstone.
fn put(leader: &Replica, key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new(Compression::None, None);
    let value = value.map(str::as_bytes);
    builder.push(NOW, Some(key.as_bytes()), value, &[]);
    leader.write(&builder.build(), Acks::Leader, NOW);
}

/// Finishes the active segment and compacts the log, each time a bit later.
fn compact(replica: &Replica) {
    static PASSES: AtomicI64 = AtomicI64::new(0);
    let now = Timestamp::from_millis(NOW.millis() + PASSES.fetch_add(1, Ordering::Relaxed));
    replica.compact(now);
}

/// The leader of epoch 1 and two followers. The broker of the third replica is down.
fn three_with_c_away() -> [Replica; 3] {
    let [a, b, c] = [1, 2, 3].map(compacted);
    a.lead_with(1, &[1, 2], 1, views(3, 2));
    b.follow(&a, 1, false);
    c.follow(&a, 1, false);
    [a, b, c]
}

/// The leader of epoch 1, its follower, and a replica that does not belong to the partition yet.
fn two_and_a_new_one() -> [Replica; 3] {
    let [a, b, c] = [1, 2, 3].map(compacted);
    a.lead_among(1, &[1, 2], &[1, 2]);
    b.follow(&a, 1, false);
    [a, b, c]
}

/// Rounds in which a leader gives a key the number of the round, and compacts.
fn overwrite_and_compact(leader: &Replica, key: &str, rounds: u32) {
    for n in 0..rounds {
        put(leader, key, Some(&n.to_string()));
        compact(leader);
    }
}

/// What a consumer knows that reads the log from its start.
fn map(replica: &Replica) -> BTreeMap<String, String> {
    let bytes = bytes::Bytes::from(replica.bytes());
    let mut map = BTreeMap::new();
    for batch in Batches::new(&bytes) {
        let batch = bytes.slice_ref(batch.unwrap().1);
        for record in RecordIter::new(batch, Default::default()).unwrap() {
            let record = record.unwrap();
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            let key = text(&record.key.unwrap());
            match record.value {
                Some(value) => map.insert(key, text(&value)),
                None => map.remove(&key),
            };
        }
    }
    map
}

fn records(replica: &Replica) -> u32 {
    let bytes = replica.bytes();
    let headers = Batches::new(&bytes).map(|batch| batch.unwrap().0);
    headers.map(|header| header.record_count).sum()
}

/// A leads, B follows, and both have compacted several times. C has got `until` records.
fn after_passes(a: &Replica, b: &Replica, c: Option<&Replica>) {
    put(a, "k", Some("v"));
    put(a, "other", Some("1"));
    b.catch_up(a);
    if let Some(c) = c {
        c.catch_up(a);
    }
    put(a, "k", None);
    for n in 0..6 {
        put(a, "other", Some(&n.to_string()));
        put(a, &format!("new {n}"), Some("x"));
        for _ in 0..2 {
            b.catch_up(a);
        }
        compact(a);
        compact(b);
    }
    b.catch_up(a);
}

/// Fetches, and gets no more than this number of batches.
fn pull_batches(follower: &Replica, leader: &Replica, count: usize) -> Followed {
    follower.pull_changed(leader, |result| {
        let batches = Batches::new(&result.records).take(count);
        let bytes = batches.map(|batch| batch.unwrap().1.len()).sum();
        result.records.truncate(bytes);
    })
}

/// The first replica has removed a tombstone. The second one did not count, and still has it, with the value.
fn one_without_a_tombstone() -> [Replica; 2] {
    let [a, stale] = [1, 2].map(compacted);
    a.lead_among(1, &[1], &[1]);
    put(&a, "first", Some("1"));
    put(&a, "k", Some("v"));
    put(&a, "k", None);
    copy_log(&a, &stale);
    overwrite_and_compact(&a, "other", 6);
    assert!(!is_kept(&a, 2), "the tombstone is gone");
    [a, stale]
}

/// Copies all batches without a fetch.
fn copy_log(from: &Replica, to: &Replica) {
    for written in Batches::new(&from.bytes()) {
        to.log().append_replicated(written.unwrap().1, NOW).unwrap();
    }
}

/// The header of the batch that has this offset.
fn header_at(replica: &Replica, offset: Offset) -> BatchHeader {
    let slice = replica.log().read(offset, replica.log().end(), 1).unwrap();
    Batches::new(&slice.records).next().unwrap().unwrap().0
}

fn is_kept(replica: &Replica, offset: u64) -> bool {
    header_at(replica, Offset::new(offset)).record_count > 0
}

/// Rounds in which the leader, which comes first, appends a record, the others catch up, and all compact.
fn compact_everywhere(replicas: [&Replica; 3], rounds: u32) {
    let leader = replicas[0];
    for n in 0..rounds {
        put(leader, "last", Some(&n.to_string()));
        for replica in replicas {
            if replica.node != leader.node {
                replica.catch_up(leader);
                replica.catch_up(leader);
            }
            compact(replica);
        }
    }
}

#[test]
fn compaction_keeps_a_tombstone_until_an_offline_replica_has_caught_up() {
    let [a, b, c] = three_with_c_away();
    after_passes(&a, &b, Some(&c));
    assert!(!is_kept(&a, 0), "the value is gone");
    assert!(is_kept(&a, 2), "the tombstone is not");
    c.catch_up(&a);
    assert!(!map(&c).contains_key("k"));
    assert_eq!(map(&c), map(&a));
    // Now all replicas compact, so the tombstone goes everywhere.
    compact_everywhere([&a, &b, &c], 6);
    for replica in [&a, &b, &c] {
        assert!(!is_kept(replica, 2), "{}", replica.node);
        assert_eq!(map(replica), map(&a));
    }
}

#[test]
fn a_follower_whose_log_ends_inside_a_compacted_gap_catches_up_without_truncation() {
    let [a, b, c] = three_with_c_away();
    put(&a, "k", Some("0"));
    put(&a, "k", Some("1"));
    c.catch_up(&a);
    let end = c.log().end();
    for n in 2..9 {
        put(&a, "k", Some(&n.to_string()));
    }
    b.catch_up(&a);
    b.catch_up(&a);
    compact(&a);
    let header = header_at(&a, end);
    assert!(header.is_filler() && header.base_offset < end && end < header.next_offset());
    assert_eq!(c.catch_up(&a), 0, "nothing is cut");
    assert_eq!(c.log().end(), a.log().end());
    assert_eq!(map(&c), map(&a));
}

/// The partition was moved away from a broker that was down, and back. In the meantime all others removed a tombstone.
#[test]
fn a_replica_that_was_moved_away_and_missed_a_tombstone_is_rebuilt() {
    // The tombstone is missing whatever the policy is when the replica comes back.
    for policy in [CleanupPolicy::Compact, CleanupPolicy::Delete] {
        a_replica_that_did_not_count_comes_back(policy);
    }
}

fn a_replica_that_did_not_count_comes_back(policy: CleanupPolicy) {
    let [a, b, c] = [1, 2, 3].map(compacted);
    a.lead_over(&[&b, &c], 1, &[1, 2], 1);
    put(&a, "k", Some("v"));
    c.catch_up(&a);
    assert!(map(&c).contains_key("k"));
    a.lead_with(2, &[1, 2], 1, views(2, 2));
    b.follow(&a, 2, false);
    put(&a, "k", None);
    after_passes(&a, &b, None);
    assert!(!is_kept(&a, 1), "the tombstone is gone");
    for replica in [&a, &b, &c] {
        replica.set_policy(policy);
    }
    a.lead_over(&[&b, &c], 3, &[1, 2], 1);
    assert!(matches!(c.pull(&a), Followed::Cut));
    assert_eq!(c.catch_up(&a), 0, "once is enough");
    assert!(!map(&c).contains_key("k"));
    assert_eq!(map(&c), map(&a));
}

/// A new replica gets a part of its log from each of two leaders: not the value from one and nothing from the other.
#[test]
fn a_new_replica_does_not_resurrect_a_deleted_key_if_leaders_change_while_it_catches_up() {
    let policies = [CleanupPolicy::Compact, CleanupPolicy::Delete];
    for (batches_of_first, policy) in [0, 1].into_iter().zip(policies) {
        let [a, stale] = one_without_a_tombstone();
        stale.set_policy(policy);
        let new = compacted(3);
        a.lead_over(&[&new], 2, &[1], 1);
        let pulled = pull_batches(&new, &a, batches_of_first);
        assert!(matches!(pulled, Followed::Took));
        assert_eq!(new.log().end().get(), batches_of_first as u64);
        stale.lead_over(&[&new], 3, &[2], 1);
        while new.log().end() < Offset::new(2) {
            assert!(matches!(pull_batches(&new, &stale, 1), Followed::Took));
        }
        assert!(map(&new).contains_key("k"));
        a.lead_over(&[&new], 4, &[1], 1);
        assert_eq!(new.catch_up(&a), 1, "it is filled anew, once");
        assert_eq!(map(&new), map(&a));
    }
}

/// The second leader has every tombstone whose value it has. So it can finish what the first one began.
#[test]
fn a_new_replica_keeps_its_records_when_the_leader_changes() {
    let [a, stale] = one_without_a_tombstone();
    let new = compacted(3);
    a.lead_over(&[&new], 2, &[1], 1);
    assert!(matches!(pull_batches(&new, &a, 1), Followed::Took));
    stale.lead_over(&[&new], 3, &[2], 1);
    assert_eq!(new.catch_up(&stale), 0, "nothing is cut");
    assert_eq!(map(&new), map(&stale));
    // It lacks no tombstone beyond the records of the first leader.
    assert_eq!(cleaned::settled_end(new.log()), Offset::new(1));
}

/// An unclean election makes a replica the leader that was still being filled. Offsets that the old leader had compacted on
/// all replicas get new records, which no replica has compacted.
#[test]
fn after_an_unclean_election_compaction_keeps_tombstones_that_a_follower_has_not_fetched() {
    let [a, _] = one_without_a_tombstone();
    let [new, follower] = [2, 3].map(compacted);
    a.lead_over(&[&new], 2, &[1], 1);
    assert!(matches!(pull_batches(&new, &a, 1), Followed::Took));
    assert!(cleaned::settled_end(new.log()) > Offset::new(3));

    new.lead_among(3, &[2], &[2, 3]);
    follower.follow(&new, 3, true);
    put(&new, "again", Some("v"));
    follower.catch_up(&new);
    put(&new, "again", None);
    overwrite_and_compact(&new, "other", 6);
    assert!(!is_kept(&new, 1), "the value is gone");
    assert!(is_kept(&new, 2), "the tombstone is not");
    assert_eq!(follower.catch_up(&new), 0);
    assert_eq!(map(&follower), map(&new));
}

/// A new replica gets what the others have left, and compaction goes on.
#[test]
fn a_new_replica_is_filled_from_a_compacted_log() {
    let [a, b, c] = two_and_a_new_one();
    after_passes(&a, &b, None);
    let settled = cleaned::settled_end(a.log());
    assert!(settled > Offset::ZERO);
    a.lead_over(&[&b, &c], 2, &[1, 2], 1);
    assert_eq!(c.catch_up(&a), 0);
    assert_eq!(cleaned::settled_end(c.log()), settled);
    assert_eq!((map(&c), records(&c)), (map(&a), records(&a)));
}

/// A log that has received records without knowing the settled end cannot be continued. So a log that restarts within an
/// response must not forget it.
#[test]
fn a_new_replica_catches_up_with_a_compacted_log_whose_start_offset_is_inside_a_batch() {
    let [a, b, c] = two_and_a_new_one();
    let mut first = BatchBuilder::new(Compression::None, None);
    for key in ["x", "y", "z"] {
        first.push(NOW, Some(key.as_bytes()), Some(b"1"), &[]);
    }
    a.write(&first.build(), Acks::Leader, NOW);
    after_passes(&a, &b, None);
    assert!(cleaned::settled_end(a.log()) > Offset::new(5));
    a.log().trim_prefix(Offset::new(1)).unwrap();
    a.lead_over(&[&c], 2, &[1, 2], 1);
    let mut cuts = 0;
    while c.log().end() < a.log().end() {
        let pulled = pull_batches(&c, &a, 1);
        cuts += usize::from(matches!(pulled, Followed::Cut));
        assert!(cuts < 3, "it is refilled repeatedly");
    }
    assert_eq!(map(&c), map(&a));
}

/// Writes a record in a transaction of its own.
fn put_in_transaction(leader: &Replica, key: &str, result: TransactionResult) {
    let mut builder = stamped(7, 0, 0);
    builder.push(NOW, Some(key.as_bytes()), Some(b"1"), &[]);
    let mut batch = builder.build().to_vec();
    set_transactional(&mut batch);
    leader.begin(&batch);
    end_transaction(&leader.partition, 7, 1, result);
}

/// A new replica gets a batch of a transaction and goes away. The others remove the batch, but not the marker, although their
/// logs were compacted as far before the replica was added.
#[test]
fn compaction_keeps_a_commit_marker_that_a_new_replica_still_needs() {
    let [a, b, c] = two_and_a_new_one();
    put_in_transaction(&a, "t", TransactionResult::Commit);
    after_passes(&a, &b, None);
    assert!(cleaned::settled_end(a.log()) > Offset::new(2));
    assert!(is_kept(&a, 1), "the marker is not gone");

    a.lead_over(&[&b, &c], 2, &[1, 2], 1);
    assert!(matches!(pull_batches(&c, &a, 1), Followed::Took));
    assert_eq!(c.log().open_transactions(2).len(), 1);

    put(&a, "t", Some("2"));
    after_passes(&a, &b, None);
    assert!(!is_kept(&a, 0), "the batch is gone");
    assert!(is_kept(&a, 1), "the marker is not");
    assert_eq!(c.catch_up(&a), 0, "nothing is cut");
    assert_eq!(c.log().open_transactions(2), []);

    // Now all replicas compact, so the marker goes everywhere.
    compact_everywhere([&a, &b, &c], 8);
    for replica in [&a, &b, &c] {
        assert!(!is_kept(replica, 1), "{}", replica.node);
    }
}

/// Two leaders have compacted equally far, but one has forgotten the producer, and so has neither its last batch nor the
/// marker. A new replica gets the batch from the other one.
#[test]
fn a_new_replica_is_rebuilt_if_the_leader_compacted_away_a_commit_marker_it_needs() {
    let [a, other, new] = [1, 2, 3].map(compacted);
    a.lead_among(1, &[1], &[1]);
    put_in_transaction(&a, "t", TransactionResult::Commit);
    copy_log(&a, &other);
    overwrite_and_compact(&a, "t", 8);
    assert!(!is_kept(&a, 1), "the marker is gone");

    other.lead_over(&[&new], 2, &[2], 1);
    assert!(matches!(pull_batches(&new, &other, 1), Followed::Took));
    assert_eq!(new.log().open_transactions(2).len(), 1);
    a.lead(3, &[1], 1);
    // What `other` would have told it, with the rest of its log. Otherwise it is filled anew for another reason.
    cleaned::settle_at(new.log(), cleaned::settled_end(a.log())).unwrap();
    new.follow(&a, 3, false);
    assert_eq!(new.catch_up(&a), 1, "it is filled anew, once");
    assert_eq!(new.log().end(), a.log().end());
    assert_eq!(new.log().open_transactions(2), []);
    assert_eq!(map(&new), map(&a));
}

/// The markers are still to come, or a transaction is open on the leader as well.
#[test]
fn a_new_replica_of_a_compacted_topic_ends_up_with_the_open_transactions_of_its_leader() {
    let [a, b, c] = [1, 2, 3].map(compacted);
    a.lead_over(&[&b, &c], 1, &[1, 2], 1);
    for producer in 1..=3 {
        a.begin(&transactional(producer, 0, 1));
    }
    for producer in 1..=2 {
        end_transaction(&a.partition, producer, 1, TransactionResult::Commit);
    }
    b.catch_up(&a);
    b.catch_up(&a);
    assert_eq!(a.partition.high_watermark(), a.log().end());
    for _ in 0..5 {
        assert!(matches!(pull_batches(&c, &a, 1), Followed::Took));
    }
    assert_eq!(c.catch_up(&a), 0);
    assert_eq!(a.log().open_transactions(2).len(), 1);
    assert_eq!(c.log().open_transactions(2).len(), 1);
}

/// After a loss of power the leader counts the transaction as stable, with a high watermark that is before its marker.
#[test]
fn a_new_replica_is_not_rebuilt_when_a_commit_marker_is_above_the_high_watermark() {
    let [a, c, _] = [1, 2, 3].map(compacted);
    a.lead(1, &[1], 1);
    put_in_transaction(&a, "t", TransactionResult::Commit);
    c.follow(&a, 1, false);
    let followed = c.pull_changed(&a, |result| {
        let (header, first) = Batches::new(&result.records).next().unwrap().unwrap();
        let (end, bytes) = (header.next_offset(), first.len());
        result.records.truncate(bytes);
        (result.high_watermark, result.last_stable) = (end, end);
    });
    assert!(matches!(followed, Followed::Took));
    assert_eq!(c.catch_up(&a), 0);
    assert_eq!(c.log().open_transactions(2), []);
}

/// The leader's log begins within the first batch of an open transaction, which is sent whole.
#[test]
fn a_new_replica_tracks_an_open_transaction_that_began_before_the_log_start() {
    let [a, c, _] = [1, 2, 3].map(compacted);
    a.lead(1, &[1], 1);
    a.begin(&transactional(7, 0, 3));
    put(&a, "k", Some("v"));
    a.log().trim_prefix(Offset::new(1)).unwrap();
    c.follow(&a, 1, false);
    assert!(c.catch_up(&a) < 3, "it is refilled repeatedly");
    assert_eq!(c.log().end(), a.log().end());
    assert_eq!(c.log().open_transactions(2).len(), 1);
}

/// An unclean election takes records away that had replaced others on this replica.
#[test]
fn a_follower_that_diverges_in_its_compacted_range_keeps_its_log() {
    diverge_in_compacted_range(|follower| follower);
}

#[test]
fn compacted_records_count_as_committed_after_a_crash_has_set_the_high_watermark_back() {
    diverge_in_compacted_range(|follower| {
        follower.log().checkpoint_high_watermark(Offset::new(2));
        let follower = follower.reopened(EngineOptions::default(), |_| {});
        assert_eq!(follower.partition.high_watermark(), Offset::new(2));
        follower
    });
}

fn diverge_in_compacted_range(before_following: fn(Replica) -> Replica) {
    let [a, b, _] = [1, 2, 3].map(compacted);
    a.lead_among(1, &[1], &[1]);
    b.follow(&a, 1, false);
    put(&a, "k", Some("1"));
    put(&a, "other", Some("1"));
    b.partition.become_idle(LeaderEpoch::new(1));
    // B has the first records from a time when it followed.
    copy_log(&a, &b);
    for n in 2..6 {
        put(&a, "k", Some(&n.to_string()));
    }
    compact(&a);
    assert!(!is_kept(&a, 0));
    b.lead(2, &[2], 1);
    put(&b, "new", Some("1"));
    let a = before_following(a);
    a.follow(&b, 2, true);
    let before = a.bytes();
    assert!(matches!(a.pull(&b), Followed::Quarantined));
    assert_eq!(a.bytes(), before);
}
