//! Replicas of a tiered partition. The tests set the pointer; no store is involved.

use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_cluster::replication::partition_change::UNCLEAN_EPOCH_STEP;
use highwater_config::{BrokerConfig, Tiered, TopicConfig};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, Offset, ProducerId, Timestamp};
use highwater_protocol::messages::{
    AbortedBatches, Acks, FetchPartition, FetchPartitionResult, FetchReplica, FetchRequest,
    FetchTopic, Isolation, ManifestPlace, TierObject, TierPointer,
};
use highwater_protocol::transaction_record::TransactionResult;
use highwater_storage::Durability;
use highwater_storage::compaction::cleaned;

use super::{Followed, Partition};
use crate::fetch::{ConsumerNeeds, Fetch, Fetches, TierRead, TierReads};
use crate::test_replica::{
    Replica, broker_epoch, end_transaction, key, stamped, transactional, views,
};
use crate::topic_settings::TopicSettings;

const NOW: Timestamp = Timestamp::from_millis(10);
const TODAY: ExpiryTime = ExpiryTime::exact(NOW);
const NEXT_YEAR: ExpiryTime = ExpiryTime::exact(Timestamp::from_millis(365 * 86_400_000));

/// A pointer whose last record is of this epoch.
pub(crate) fn pointer(start: u64, end: u64, epoch: u32) -> TierPointer {
    TierPointer {
        round: 1,
        start: Offset::new(start),
        end: Offset::new(end),
        last_epoch: Some(LeaderEpoch::new(epoch)),
        bytes: 1000,
        is_copy: false,
        manifest: Some(ManifestPlace {
            object: TierObject {
                round: 1,
                index: 0,
                nonce: 0,
            },
            position: 0,
            length: 1,
            sha256: Bytes::from_static(&[0; 32]),
        }),
    }
}

fn point(replicas: &[&Replica], start: u64, end: u64, epoch: u32) {
    for replica in replicas {
        replica
            .partition
            .set_tier(Some(Arc::new(pointer(start, end, epoch))));
    }
}

fn set(replica: &Replica, tiered: Tiered) {
    let config = TopicConfig {
        tiered,
        durability: highwater_config::Durability::Replicated,
        ..TopicConfig::default()
    };
    let options = TopicSettings::new(&BrokerConfig::default()).log_options(&config);
    replica.partition.configure(Arc::new(config), options);
}

/// The only in-sync replica, which leads in epoch 1, and an empty follower.
fn pair() -> [Replica; 2] {
    let [a, b] = [1, 2].map(|node| Replica::manual(node, Durability::Replicated));
    set(&a, Tiered::On);
    set(&b, Tiered::On);
    a.lead_over(&[&b], 1, &[1], 1);
    [a, b]
}

/// Appends segments of one batch with two records.
fn fill(leader: &Replica, segments: usize) {
    for _ in 0..segments {
        leader.append(2, "plain", Acks::Leader).unwrap();
        leader.log().roll().unwrap();
    }
}

/// Appends the same two records of an idempotent producer each time. Returns whether they were recognized.
fn is_duplicate(leader: &Replica) -> bool {
    let mut builder = stamped(7, 0, 0);
    for _ in 0..2 {
        builder.push(NOW, None, Some(b"once"), &[]);
    }
    leader
        .write(&builder.build(), Acks::Leader, NOW)
        .is_duplicate
}

fn evict(replica: &Replica) {
    replica.partition.on_tier_verified(Offset::MAX);
    replica.partition.evict(TODAY, true).unwrap();
}

fn local(replica: &Replica) -> [u64; 2] {
    [replica.log().log_start().get(), replica.log().end().get()]
}

fn lead_unclean(replica: &Replica, epoch: u32) {
    let mut lead = replica.leadership(epoch, &[replica.node.get()], 1, views(3, 3));
    lead.view.recovering = true;
    replica
        .partition
        .become_leader(lead, Moment::default())
        .unwrap();
}

fn waits(followed: &Followed) -> bool {
    matches!(followed, Followed::Refused(ErrorCode::OffsetTiered))
}

fn request(offset: u64, isolation: Isolation) -> FetchRequest {
    let requested = FetchPartition {
        partition: key().1,
        leader_epoch: None,
        offset: Offset::new(offset),
        last_epoch: None,
        durable_end: None,
        log_start: None,
        bytes_max: 1 << 20,
        clean_end: None,
    };
    FetchRequest {
        replica: None,
        wait_ms_max: 100,
        bytes_min: 1,
        bytes_max: 1 << 20,
        isolation,
        topics: vec![FetchTopic {
            topic_id: key().0,
            partitions: vec![requested],
        }],
        ..FetchRequest::default()
    }
}

impl TierReads for TierRead {
    fn read(&self, _: &Arc<Partition>, _: Offset, _: usize, _: u64) -> TierRead {
        self.clone()
    }
}

fn look(leader: &Replica, tier: &TierRead, request: FetchRequest) -> Fetch {
    let fetches = Fetches {
        tier: Some(tier),
        ..leader.fetches()
    };
    fetches.begin(request, Moment::default()).unwrap()
}

fn results(leader: &Replica, mut fetch: Fetch) -> Vec<FetchPartitionResult> {
    if !fetch.is_resident() {
        fetch.bring_in();
    }
    fetch
        .finish(leader.fetches().sessions)
        .topics
        .remove(0)
        .partitions
}

fn consume(
    leader: &Replica,
    tier: &TierRead,
    offset: u64,
    isolation: Isolation,
) -> FetchPartitionResult {
    results(leader, look(leader, tier, request(offset, isolation))).remove(0)
}

#[test]
fn only_uploaded_verified_and_old_segments_are_evicted() {
    let [a, _] = pair();
    let held = &a.partition;
    fill(&a, 4);
    let segment_bytes = a.log().size_bytes() / 4;
    point(&[&a], 0, 4, 1);
    assert_eq!(held.evictable(TODAY, false), None);
    assert_eq!(held.evictable(NEXT_YEAR, false), Some(Offset::new(4)));
    assert_eq!(held.evict(TODAY, true).unwrap(), 0);
    held.on_tier_verified(Offset::new(2));
    assert_eq!(held.evict(NEXT_YEAR, false).unwrap(), segment_bytes);
    assert_eq!(
        (held.unuploaded_bytes(), held.retained_bytes()),
        (2 * segment_bytes, 1000 + 2 * segment_bytes)
    );
    set(&a, Tiered::Paused);
    evict(&a);
    assert_eq!(held.tier_state(), (Tiered::Paused, Offset::new(2)));
    set(&a, Tiered::On);
    held.set_tier(Some(Arc::new(TierPointer {
        is_copy: true,
        ..pointer(6, 8, 1)
    })));
    evict(&a);
    assert_eq!((held.log_start().get(), local(&a)), (2, [2, 8]));
    a.append(2, "last", Acks::Leader).unwrap();
    point(&[&a], 0, 10, 1);
    assert_eq!(held.tier_verified_end(), Offset::ZERO);
    evict(&a);
    assert_eq!((local(&a), a.log().size_bytes()), ([10, 10], 0));
    assert_eq!(
        a.append(1, "next", Acks::Leader).unwrap().log_start,
        Offset::ZERO
    );
}

#[test]
fn the_active_segment_of_a_tiered_log_is_rolled_when_it_is_old_or_disk_space_is_low() {
    for is_disk_low in [false, true] {
        let [a, _] = pair();
        a.append(2, &"x".repeat(600_000), Acks::Leader).unwrap();
        a.append(2, "pending", Acks::Leader).unwrap();
        point(&[&a], 0, 2, 1);
        if is_disk_low {
            assert!(a.partition.evictable(TODAY, true).is_some());
            evict(&a);
        } else {
            a.partition
                .apply_retention(ExpiryTime::exact(Timestamp::from_millis(2 * 86_400_000)))
                .unwrap();
        }
        a.append(2, "pending", Acks::Leader).unwrap();
        point(&[&a], 0, 4, 1);
        evict(&a);
        assert_eq!(local(&a), [4, 6]);
    }
}

#[test]
fn a_tiered_log_is_trimmed_to_the_remote_log_start_and_not_by_local_retention() {
    let [a, b] = pair();
    fill(&a, 3);
    b.catch_up(&a);
    a.partition.apply_retention(NEXT_YEAR).unwrap();
    assert_eq!(local(&a), [0, 6]);
    point(&[&a], 3, 3, 1);
    let refused = consume(&a, &TierRead::Loading, 2, Isolation::ReadUncommitted);
    assert_eq!(
        (refused.error, refused.log_start.get()),
        (ErrorCode::OffsetOutOfRange, 3)
    );
    a.partition.trim_to_tier().unwrap();
    assert_eq!(local(&a), [3, 6]);
    point(&[&a], 3, 6, 1);
    evict(&a);
    assert_eq!(b.catch_up(&a), 0);
    assert_eq!([local(&a), local(&b)], [[6, 6], [3, 6]]);
}

#[test]
fn a_new_replica_skips_uploaded_records_but_gets_their_producer_and_transaction_state() {
    for evicts in [false, true] {
        let [a, b] = pair();
        assert!(!is_duplicate(&a));
        a.begin(&transactional(8, 0, 2));
        fill(&a, 2);
        end_transaction(&a.partition, 8, 1, TransactionResult::Abort);
        point(&[&a, &b], 0, 6, 1);
        if evicts {
            evict(&a);
        }
        assert!(matches!(b.pull(&a), Followed::Cut));
        let progress = a
            .partition
            .with_leader(|leader| leader.unwrap().followers().next());
        assert!(progress.unwrap().1.is_none());
        assert_eq!((b.catch_up(&a), local(&b)), (0, [6, 9]));
        assert!(a.partition.take_proposal().is_some());
        b.lead(2, &[2], 1);
        assert!(is_duplicate(&b));
        let read = consume(&b, &TierRead::Loading, 6, Isolation::ReadCommitted);
        assert_eq!(
            (
                read.log_start.get(),
                read.last_stable.get(),
                read.aborted[0].first_offset.get()
            ),
            (0, 9, 2)
        );
    }
}

#[test]
fn a_lagging_follower_discards_its_log_only_after_reading_the_remote_manifest() {
    let [a, b] = pair();
    fill(&a, 1);
    b.catch_up(&a);
    a.lead_over(&[&b], 2, &[1], 1);
    fill(&a, 3);
    point(&[&a], 0, 6, 2);
    evict(&a);
    assert!(waits(&b.pull(&a)));
    assert!(b.partition.wants_tier_verified());
    // An older manifest will do: a busy leader is always ahead.
    point(&[&b], 0, 2, 1);
    b.partition.on_tier_verified(Offset::new(2));
    assert!(!b.partition.wants_tier_verified());
    assert_eq!((b.catch_up(&a), local(&b)), (1, [6, 8]));
}

#[test]
fn records_that_an_unclean_election_gave_up_are_kept_when_the_leader_has_evicted_past_them() {
    let [a, b] = pair();
    b.lead(2, &[2], 1);
    fill(&b, 1);
    let epoch = 2 + UNCLEAN_EPOCH_STEP;
    a.lead_over(&[&b], epoch, &[1], 1);
    fill(&a, 4);
    point(&[&a, &b], 0, 6, epoch);
    evict(&a);
    b.partition.on_tier_verified(Offset::MAX);
    assert!(matches!(b.pull(&a), Followed::Quarantined));
    assert_eq!(local(&b), [0, 2]);
}

#[test]
fn a_follower_at_the_leaders_local_log_start_keeps_its_log_unless_it_has_diverged() {
    for (diverges, stored) in [(false, 4), (false, 6), (true, 4), (true, 6)] {
        let [a, b] = pair();
        fill(&a, 1);
        b.catch_up(&a);
        if diverges {
            b.lead(2, &[1, 2], 2);
            fill(&b, 2);
        }
        a.lead_over(&[&b], 3, &[1], 1);
        fill(&a, 1);
        if !diverges {
            b.catch_up(&a);
        }
        // The record at offset 4 is of the same epoch only where the pointer cannot confirm.
        a.partition.become_idle(LeaderEpoch::new(3));
        a.lead_over(&[&b], if stored == 4 { 4 } else { 3 }, &[1], 1);
        fill(&a, 2);
        point(&[&a], 0, 4, 3);
        evict(&a);
        point(&[&a, &b], 0, stored, 3);
        b.partition.on_tier_verified(Offset::MAX);
        b.catch_up(&a);
        assert_eq!(local(&b), [if diverges { stored } else { 0 }, 8]);
    }
}

#[test]
fn a_follower_evicts_no_segments_until_a_fetch_shows_its_log_matches_the_leaders() {
    let [a, b] = pair();
    fill(&a, 2);
    b.catch_up(&a);
    point(&[&a, &b], 0, 4, 1);
    b.partition.become_idle(LeaderEpoch::new(1));
    evict(&b);
    a.lead_over(&[&b], 2, &[1], 1);
    evict(&b);
    assert_eq!(local(&b), [0, 4]);
    b.catch_up(&a);
    evict(&b);
    assert_eq!((b.catch_up(&a), local(&b)), (0, [4, 4]));
}

#[test]
fn a_follower_truncated_to_its_local_log_start_keeps_its_producer_state() {
    let [a, b] = pair();
    assert!(!is_duplicate(&a));
    point(&[&a, &b], 0, 2, 1);
    b.catch_up(&a);
    b.lead(2, &[1, 2], 2);
    fill(&b, 1);
    a.lead_over(&[&b], 3, &[1, 2], 1);
    assert_eq!((b.catch_up(&a), local(&b)), (1, [2, 2]));
    b.lead(4, &[2], 1);
    assert!(is_duplicate(&b));
}

#[test]
fn a_new_replica_copies_the_leaders_whole_local_log_while_tiered_storage_is_paused() {
    // The local start 3 is within a batch.
    for (start, local_start, copied_from) in [(0, 0, 0), (3, 3, 3), (0, 4, 4), (0, 3, 2)] {
        let [a, b] = pair();
        assert!(!is_duplicate(&a));
        fill(&a, 3);
        point(&[&a, &b], start, 6, 1);
        a.log().trim_prefix(Offset::new(local_start)).unwrap();
        set(&b, Tiered::Paused);
        assert!(waits(&b.pull(&a)));
        set(&a, Tiered::Paused);
        b.catch_up(&a);
        assert_eq!(local(&b), [copied_from, 8]);
        b.lead(2, &[2], 1);
        assert!(start > 0 || is_duplicate(&b));
    }
}

#[test]
fn a_follower_of_a_formerly_compacted_tiered_partition_catches_up_with_a_single_log_reset() {
    let [a, b] = pair();
    assert!(!is_duplicate(&a));
    fill(&a, 3);
    cleaned::settle_at(a.log(), Offset::new(8)).unwrap();
    point(&[&a, &b], 0, 4, 1);
    assert_eq!((b.catch_up(&a), local(&b)), (1, [4, 8]));
    assert_eq!(b.log().producer_count(), 1);
}

#[test]
fn a_new_leader_discards_its_local_log_only_if_it_lags_or_diverges_from_tiered_storage() {
    // Local start, end and last epoch of the tier, and the log after an unclean election.
    for (start, end, epoch, expected) in [
        (0, 4, 1, [0, 6]),
        (4, 4, 1, [4, 6]),
        (0, 8, 1, [8, 8]),
        (0, 4, 2, [4, 4]),
        (4, 4, 2, [4, 4]),
    ] {
        let [a, _] = pair();
        fill(&a, 3);
        a.log().trim_prefix(Offset::new(start)).unwrap();
        point(&[&a], 0, end, epoch);
        lead_unclean(&a, 3);
        assert_eq!(
            (local(&a), a.partition.high_watermark().get()),
            (expected, expected[1])
        );
    }
    let [a, _] = pair();
    a.lead(2, &[1, 2], 2);
    fill(&a, 3);
    point(&[&a], 0, 4, 1);
    a.lead(3, &[1, 2], 2);
    assert_eq!((local(&a), a.partition.high_watermark().get()), ([0, 6], 4));
}

#[test]
fn the_response_to_a_follower_fetch_of_offsets_moved_to_tiered_storage_respects_max_bytes() {
    let [a, b] = pair();
    fill(&a, 1);
    point(&[&a], 0, 2, 1);
    evict(&a);
    for (bytes_max, expected) in [(0, 0), (1, 1), (1 << 20, 256)] {
        let mut request = request(0, Isolation::ReadUncommitted);
        request.bytes_max = bytes_max;
        request.replica = Some(FetchReplica {
            node_id: b.node,
            broker_epoch: broker_epoch(b.node),
            session: None,
        });
        let requested = &mut request.topics[0].partitions;
        requested[0].leader_epoch = Some(LeaderEpoch::new(1));
        *requested = vec![requested[0].clone(); 1000];
        let results = results(&a, look(&a, &TierRead::Loading, request));
        assert!(
            results
                .iter()
                .all(|one| one.error == ErrorCode::OffsetTiered)
        );
        assert_eq!(
            results.iter().filter(|one| !one.records.is_empty()).count(),
            expected
        );
    }
    assert!(matches!(
        b.pull_changed(&a, |result| result.records.clear()),
        Followed::Dropped
    ));
    for position in [0, 1, 20] {
        let followed = b.pull_changed(&a, |result| {
            let mut offer = result.records.to_vec();
            offer[position] ^= 2;
            result.records = offer.into();
        });
        assert!(matches!(followed, Followed::Failed(_)), "{followed:?}");
    }
    assert_eq!(local(&b), [0, 0]);
}

#[test]
fn only_the_first_batch_of_a_response_to_a_consumer_exceeds_its_limit() {
    let [a, _] = pair();
    fill(&a, 1);
    let batch = a.bytes().len() as u32;
    let stored = TierRead::Records {
        records: Bytes::from(a.bytes()),
        next: Offset::new(2),
        empty_until: None,
        aborted: Vec::new(),
    };
    for is_evicted in [false, true] {
        if is_evicted {
            point(&[&a], 0, 2, 1);
            evict(&a);
        }
        // The limits of the response and of each of three partitions, and how many get a batch in Highwater's protocol and in Kafka's.
        for (of_all, of_each, expected) in [
            (0, batch, [1, 1]),
            (2 * batch - 1, batch, [1, 1]),
            (2 * batch, batch, [2, 2]),
            (3 * batch - 1, batch, [2, 2]),
            (3 * batch, batch, [3, 3]),
            (3 * batch, batch - 1, [3, 1]),
            (3 * batch, 0, [3, 1]),
        ] {
            let served = [false, true].map(|is_kafka_client| {
                let mut request = request(0, Isolation::ReadUncommitted);
                request.bytes_max = of_all;
                let requested = &mut request.topics[0].partitions;
                requested[0].bytes_max = of_each;
                *requested = vec![requested[0].clone(); 3];
                let fetches = Fetches {
                    tier: Some(&stored),
                    needs: if is_kafka_client {
                        ConsumerNeeds::ALL
                    } else {
                        ConsumerNeeds::default()
                    },
                    ..a.fetches()
                };
                let results = results(&a, fetches.begin(request, Moment::default()).unwrap());
                results.iter().filter(|one| !one.records.is_empty()).count()
            });
            assert_eq!(served, expected, "{is_evicted} {of_all} {of_each}");
        }
    }
}

#[test]
fn a_fetch_reads_locally_deleted_records_from_remote_storage() {
    let [a, _] = pair();
    fill(&a, 1);
    let first_bytes = a.bytes().len();
    a.begin(&transactional(8, 0, 2));
    let records = Bytes::from(a.bytes());
    let aborted = vec![AbortedBatches {
        producer_id: ProducerId::new(5),
        first_offset: Offset::ZERO,
    }];
    let stored = TierRead::Records {
        records: records.clone(),
        next: Offset::new(4),
        empty_until: None,
        aborted: aborted.clone(),
    };
    a.append(2, "local", Acks::Leader).unwrap();
    point(&[&a], 0, 4, 1);
    evict(&a);
    assert_eq!(local(&a), [2, 6]);

    let mut fetch = look(
        &a,
        &TierRead::Loading,
        request(0, Isolation::ReadUncommitted),
    );
    assert!(fetch.is_loading() && !fetch.is_enough());
    assert_eq!(fetch.partitions().len(), 1);
    fetch.look_again(&Fetches {
        tier: Some(&stored),
        ..a.fetches()
    });
    assert!(fetch.is_enough() && !fetch.is_loading());
    let all = results(&a, fetch).remove(0);
    assert_eq!((&all.records, all.aborted.len()), (&records, 0));
    let stable = consume(&a, &stored, 1, Isolation::ReadCommitted);
    assert_eq!(
        (stable.records, stable.aborted),
        (records.slice(..first_bytes), aborted)
    );

    let down = TierRead::Unavailable("down".to_owned());
    assert!(!look(&a, &down, request(1, Isolation::ReadUncommitted)).is_enough());
    let errors =
        [1, 2, 7].map(|offset| consume(&a, &down, offset, Isolation::ReadUncommitted).error);
    assert_eq!(
        errors,
        [
            ErrorCode::TierUnavailable,
            ErrorCode::None,
            ErrorCode::OffsetOutOfRange
        ]
    );
}

#[test]
fn a_fetch_succeeds_while_local_copies_of_uploaded_segments_are_being_deleted() {
    let [a, _] = pair();
    fill(&a, 40);
    std::thread::scope(|scope| {
        let evicting = scope.spawn(|| {
            for segment in 1..=40 {
                point(&[&a], 0, 2 * segment, 1);
                evict(&a);
            }
        });
        while !evicting.is_finished() {
            let read = consume(
                &a,
                &TierRead::Loading,
                local(&a)[0],
                Isolation::ReadCommitted,
            );
            assert_eq!(
                (read.error, read.log_start),
                (ErrorCode::None, Offset::ZERO),
                "{:?}",
                read.message
            );
        }
    });
    assert_eq!(local(&a), [80, 80]);
}
