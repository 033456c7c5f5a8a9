//! A leader: which records are committed, and which appends may be acknowledged.

use std::collections::{BTreeMap, BTreeSet};

use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::{
    AckState, AckWhen, Departure, FetchOutcome, FollowerFetch, FollowerFetchError,
    NotEnoughReplicas, PartitionLeader, PartitionView, ReplicaView, TakeOver, WrittenMeans,
};
use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset};
use highwater_protocol::messages::{Acks, EpochEnd};
use proptest::prelude::*;

pub(crate) const LAG_MS: u64 = 1000;
pub(crate) const EPOCH: LeaderEpoch = LeaderEpoch::new(3);

pub(crate) fn node(id: u32) -> NodeId {
    NodeId::new(id)
}

pub(crate) fn at(millis: u64) -> Moment {
    Moment::from_millis(millis)
}

/// Replicas 1 to `replicas`, all active, each with ten times its id as broker epoch. The topic commits from
/// memory, and with a single in-sync replica.
pub(crate) fn view(partition_epoch: u32, isr: &[u32], replicas: u32) -> PartitionView {
    let replicas = (1..=replicas).map(|id| {
        let view = ReplicaView {
            epoch: Some(BrokerEpoch::new(u64::from(id) * 10)),
            is_active: true,
        };
        (node(id), view)
    });
    PartitionView {
        partition_epoch,
        recovering: false,
        departure: Departure::default(),
        isr: isr.iter().map(|id| node(*id)).collect(),
        isr_min: 1,
        written_means: WrittenMeans::Appended,
        replicas: replicas.collect::<BTreeMap<_, _>>(),
    }
}

pub(crate) fn with_min(isr_min: usize, view: PartitionView) -> PartitionView {
    PartitionView { isr_min, ..view }
}

/// Node 1 leads from offset 10. All its records are durable, and 4 of them are known to be committed.
pub(crate) fn leader(
    written_means: WrittenMeans,
    isr_min: usize,
    isr: &[u32],
    replicas: u32,
) -> PartitionLeader {
    PartitionLeader::new(take_over(PartitionView {
        written_means,
        ..with_min(isr_min, view(5, isr, replicas))
    }))
}

/// How [`leader`] begins, with any view.
pub(crate) fn take_over(view: PartitionView) -> TakeOver {
    TakeOver {
        node: node(1),
        epoch: EPOCH,
        view,
        lag_ms_max: LAG_MS,
        session_ms: 0,
        log_end: Offset::new(10),
        durable_end: Offset::new(10),
        high_watermark: Offset::new(4),
        now: at(0),
    }
}

pub(crate) fn fetch(follower: u32, end: u64, durable: u64) -> FollowerFetch {
    FollowerFetch {
        follower: node(follower),
        broker_epoch: BrokerEpoch::new(u64::from(follower) * 10),
        leader_epoch: EPOCH,
        offset: Offset::new(end),
        last_epoch: Some(EPOCH),
        durable_end: Offset::new(durable),
        clean_end: None,
        is_report: false,
    }
}

/// A fetch of a follower whose log agrees with the leader's.
pub(crate) fn fetched(leader: &mut PartitionLeader, follower: u32, end: u64, now: u64) {
    deliver(leader, &fetch(follower, end, end), now).unwrap();
}

pub(crate) fn deliver(
    leader: &mut PartitionLeader,
    fetch: &FollowerFetch,
    now: u64,
) -> Result<FetchOutcome, FollowerFetchError> {
    // Beyond the end of any log in these tests.
    let end = Offset::new(1_000_000);
    let epoch_end = |epoch| Some(EpochEnd { epoch, end });
    leader.on_fetch(fetch, Offset::ZERO, epoch_end, at(now))
}

#[test]
fn a_sole_replica_commits_on_append_if_the_topic_needs_no_fsync() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1], 1);
    assert_eq!(leader.high_watermark(), Offset::new(10));
    assert_eq!(leader.on_appended(Offset::new(12), Acks::All), AckWhen::Now);
    assert_eq!(leader.high_watermark(), Offset::new(12));
}

#[test]
fn with_synced_durability_acks_1_and_acks_all_writes_wait_for_fsync() {
    let mut leader = leader(WrittenMeans::Durable, 1, &[1], 1);
    let end = Offset::new(12);
    assert_eq!(leader.on_appended(end, Acks::Leader), AckWhen::Durable(end));
    assert_eq!(leader.on_appended(end, Acks::All), AckWhen::Committed(end));
    assert_eq!(leader.on_appended(end, Acks::None), AckWhen::Now);
    assert_eq!(leader.high_watermark(), Offset::new(10));
    assert!(leader.waits_for_disk());
    leader.on_durable(Offset::new(11));
    assert_eq!(leader.ack_state(AckWhen::Durable(end)), AckState::Waiting);
    leader.on_durable(end);
    assert_eq!(leader.ack_state(AckWhen::Durable(end)), AckState::Done);
    assert_eq!(leader.ack_state(AckWhen::Committed(end)), AckState::Done);
    assert!(!leader.waits_for_disk());
}

#[test]
fn below_min_isr_nothing_commits_and_acks_all_is_refused() {
    let mut leader = leader(WrittenMeans::Appended, 2, &[1], 1);
    assert_eq!(leader.high_watermark(), Offset::new(4));
    assert!(!leader.high_watermark_is_known());
    let refused = NotEnoughReplicas {
        in_sync: 1,
        needed: 2,
    };
    assert_eq!(leader.admit(Acks::All), Err(refused));
    assert_eq!(leader.admit(Acks::Leader), Ok(()));
    leader.on_appended(Offset::new(20), Acks::Leader);
    assert_eq!(leader.high_watermark(), Offset::new(4));
    leader.on_image(&view(6, &[1], 1), at(1));
    assert_eq!(leader.high_watermark(), Offset::new(20));
    assert!(leader.high_watermark_is_known());
}

/// Below the minimum nothing commits, and the replicas that left stay eligible. A lower minimum that comes
/// together with fewer in-sync replicas is still not reached: with the in-sync replicas of before it, records
/// would be committed that an eligible replica lacks.
#[test]
fn the_high_watermark_does_not_advance_when_min_isr_is_lowered_but_the_isr_shrinks_below_it() {
    let mut leader = leader(WrittenMeans::Appended, 3, &[1, 2], 3);
    fetched(&mut leader, 2, 10, 1);
    leader.on_appended(Offset::new(22), Acks::Leader);
    fetched(&mut leader, 2, 22, 2);
    assert_eq!(leader.high_watermark(), Offset::new(4), "two of three");
    leader.on_image(&with_min(2, view(7, &[1], 3)), at(3));
    assert_eq!(leader.high_watermark(), Offset::new(4), "one of two");
}

/// A follower that lost its memory in a power failure leaves the in-sync replicas while its topic becomes
/// `replicated`: the records that it had in memory no longer count.
#[test]
fn lowering_durability_while_the_isr_shrinks_below_min_isr_does_not_advance_the_high_watermark() {
    let mut leader = leader(WrittenMeans::Durable, 2, &[1, 2], 2);
    leader.on_appended(Offset::new(12), Acks::All);
    leader.on_durable(Offset::new(12));
    deliver(&mut leader, &fetch(2, 12, 10), 1).unwrap();
    assert_eq!(leader.high_watermark(), Offset::new(10));
    leader.on_image(&with_min(2, view(6, &[1], 2)), at(2));
    assert_eq!(leader.high_watermark(), Offset::new(10));
    // Only the durability changes: records in memory count from now on.
    leader.on_image(&view(7, &[1], 2), at(3));
    assert_eq!(leader.high_watermark(), Offset::new(12));
}

#[test]
fn the_high_watermark_waits_for_followers_that_have_not_fetched_in_this_epoch() {
    let mut leader = leader(WrittenMeans::Appended, 2, &[1, 2, 3], 3);
    fetched(&mut leader, 2, 10, 1);
    assert_eq!(leader.high_watermark(), Offset::new(4), "3 is unknown");
    fetched(&mut leader, 3, 7, 2);
    assert_eq!(leader.high_watermark(), Offset::new(7));
    assert!(
        !leader.high_watermark_is_known(),
        "the last leader may have committed up to 10"
    );
    fetched(&mut leader, 3, 10, 3);
    assert!(leader.high_watermark_is_known());
}

#[test]
fn in_synced_mode_the_high_watermark_covers_only_records_that_followers_have_fsynced() {
    let mut leader = leader(WrittenMeans::Durable, 2, &[1, 2], 2);
    leader.on_appended(Offset::new(12), Acks::All);
    leader.on_durable(Offset::new(12));
    deliver(&mut leader, &fetch(2, 12, 10), 1).unwrap();
    assert_eq!(leader.high_watermark(), Offset::new(10));
    // A durable end beyond the log end is reduced to the log end.
    deliver(&mut leader, &fetch(2, 11, 99), 2).unwrap();
    assert_eq!(leader.high_watermark(), Offset::new(11));
}

#[test]
fn the_high_watermark_waits_for_a_follower_that_is_being_added_to_the_isr() {
    let mut leader = leader(WrittenMeans::Appended, 2, &[1, 2], 3);
    fetched(&mut leader, 2, 10, 1);
    assert_eq!(leader.high_watermark(), Offset::new(10));
    // Replica 3 is far behind, so the high watermark does not wait for it.
    fetched(&mut leader, 3, 2, 2);
    leader.on_appended(Offset::new(12), Acks::All);
    fetched(&mut leader, 2, 12, 3);
    assert_eq!(leader.high_watermark(), Offset::new(12));
    // Replica 3 has caught up, so the leader proposes it.
    fetched(&mut leader, 3, 12, 4);
    leader.on_appended(Offset::new(14), Acks::All);
    fetched(&mut leader, 2, 14, 5);
    assert_eq!(leader.high_watermark(), Offset::new(12));
    fetched(&mut leader, 3, 13, 6);
    assert_eq!(leader.high_watermark(), Offset::new(13));
}

#[test]
fn falling_below_min_isr_after_an_append_fails_only_uncommitted_writes() {
    let mut leader = leader(WrittenMeans::Appended, 2, &[1, 2], 2);
    fetched(&mut leader, 2, 10, 1);
    leader.on_appended(Offset::new(12), Acks::All);
    let mut fenced = with_min(2, view(6, &[1], 2));
    fenced.replicas.get_mut(&node(2)).unwrap().is_active = false;
    leader.on_image(&fenced, at(2));
    let waits = AckWhen::Committed(Offset::new(12));
    assert_eq!(leader.ack_state(waits), AckState::NotEnoughReplicas);
    let committed = AckWhen::Committed(Offset::new(10));
    assert_eq!(leader.ack_state(committed), AckState::Done);
}

#[test]
fn the_leader_validates_epochs_and_offset_of_a_fetch_before_checking_for_divergence() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1], 2);
    let good = fetch(2, 10, 10);
    let mut ask = |fetch: &FollowerFetch, found: Option<EpochEnd>| {
        leader.on_fetch(fetch, Offset::new(5), |_| found, at(1))
    };
    let with = |change: fn(&mut FollowerFetch)| {
        let mut fetch = fetch(2, 10, 10);
        change(&mut fetch);
        fetch
    };
    let older = with(|fetch| fetch.leader_epoch = LeaderEpoch::new(2));
    assert_eq!(
        ask(&older, None),
        Err(FollowerFetchError::FencedLeaderEpoch)
    );
    let newer = with(|fetch| fetch.leader_epoch = LeaderEpoch::new(4));
    assert_eq!(
        ask(&newer, None),
        Err(FollowerFetchError::UnknownLeaderEpoch)
    );
    let stranger = with(|fetch| fetch.follower = node(9));
    assert_eq!(
        ask(&stranger, None),
        Err(FollowerFetchError::UnknownLeaderEpoch)
    );
    let earlier = with(|fetch| fetch.broker_epoch = BrokerEpoch::new(19));
    assert_eq!(
        ask(&earlier, None),
        Err(FollowerFetchError::StaleBrokerEpoch)
    );
    // The range of the log is checked before divergence.
    assert_eq!(
        ask(&fetch(2, 4, 4), None),
        Err(FollowerFetchError::OutOfRange)
    );
    assert_eq!(ask(&good, None), Err(FollowerFetchError::EpochAhead));
    let end = |epoch, end| {
        Some(EpochEnd {
            epoch: LeaderEpoch::new(epoch),
            end: Offset::new(end),
        })
    };
    for parts in [end(2, 10), end(3, 9)] {
        let response = ask(&good, parts.clone());
        assert_eq!(response, Ok(FetchOutcome::Diverging(parts.unwrap())));
    }
    let empty = with(|fetch| (fetch.offset, fetch.last_epoch) = (Offset::new(11), None));
    assert_eq!(ask(&empty, None), Err(FollowerFetchError::OutOfRange));
    assert!(
        leader.followers().all(|(_, known)| known.is_none()),
        "none of them proved anything"
    );
    fetched(&mut leader, 2, 10, 2);
    assert!(leader.followers().all(|(_, known)| known.is_some()));
}

#[test]
fn the_leader_refuses_a_followers_old_broker_epoch_after_a_fetch_with_a_newer_one() {
    let mut leader = leader(WrittenMeans::Appended, 1, &[1], 2);
    let reborn = FollowerFetch {
        broker_epoch: BrokerEpoch::new(77),
        ..fetch(2, 6, 6)
    };
    deliver(&mut leader, &reborn, 1).unwrap();
    let late = deliver(&mut leader, &fetch(2, 10, 10), 2);
    assert_eq!(late, Err(FollowerFetchError::StaleBrokerEpoch));
}

proptest! {
    /// Whatever events come in whatever order: the high watermark never moves back, never passes the log end
    /// of an in-sync replica, and with `synced` never passes what is on disk.
    #[test]
    fn high_watermark_is_monotone_and_bounded(
        events in proptest::collection::vec((0..6u8, 0..1000u64), 0..100),
    ) {
        let mut leader = leader(WrittenMeans::Durable, 2, &[1, 2, 3], 3);
        let (mut end, mut durable) = (10, 10);
        let mut others: BTreeMap<u32, u64> = BTreeMap::new();
        for (kind, number) in events {
            let before = leader.high_watermark();
            match kind {
                0 | 1 => {
                    end += number;
                    leader.on_appended(Offset::new(end), Acks::All);
                }
                2 => {
                    durable = durable.max(number.min(end));
                    leader.on_durable(Offset::new(number));
                }
                follower => {
                    let follower = u32::from(follower) % 2 + 2;
                    let has = number.min(end);
                    deliver(&mut leader, &fetch(follower, end, has), 1).unwrap();
                    let most = others.entry(follower).or_default();
                    *most = (*most).max(has);
                }
            }
            let now = leader.high_watermark();
            prop_assert!(now >= before);
            if now > Offset::new(4) {
                let all: BTreeSet<u64> = others.values().copied().chain([durable]).collect();
                prop_assert_eq!(others.len(), 2);
                prop_assert!(now.get() <= *all.first().unwrap());
            }
        }
    }
}
