//! Committed offsets after unclean elections.

use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset, PartitionId, Timestamp};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::random::Random;

use super::host::{Host, at, topic};
use super::readers::{GROUP, commit, transactional};
use crate::groups::{GroupReply, GroupRequest, UncleanElection};

/// Lowers the offsets in `a/0` to 100, where epoch 5 begins.
fn lower(host: &mut Host, seen_ms: i64, is_recent: bool) -> GroupReply {
    let election = UncleanElection {
        epoch: LeaderEpoch::new(5),
        seen_at: Timestamp::from_millis(seen_ms),
        is_recent,
    };
    let cut = (election, Offset::new(100));
    host.ask_now(GroupRequest::Lower([(at("a", 0), cut)].into()))
}

#[test]
fn only_commits_above_the_cut_from_before_an_unclean_election_are_lowered() {
    let (long_ago, later) = (1, i64::MAX);
    for (offset, epoch, seen_ms, is_recent, expected) in [
        (200, Some(4), later, false, 100),
        (200, Some(4), later, true, 100),
        (200, Some(4), long_ago, true, 200),
        (200, Some(4), long_ago, false, 200),
        (200, None, later, true, 100),
        (200, None, long_ago, true, 200),
        (200, None, later, false, 200),
        (200, Some(5), later, true, 200),
        (99, Some(4), later, true, 99),
    ] {
        let mut host = Host::new(&[("a", 2)]);
        for partition in 0..2 {
            let mut request = commit(at("a", partition), offset, None);
            request.topics[0].partitions[0].leader_epoch = epoch.map(LeaderEpoch::new);
            host.ask_now(GroupRequest::Commit(request));
        }
        let count = usize::from(expected != offset);
        assert_eq!(
            lower(&mut host, seen_ms, is_recent),
            GroupReply::Lower(count)
        );
        assert_eq!(lower(&mut host, seen_ms, is_recent), GroupReply::Lower(0));
        host.fail_over(&mut Random::new(1));
        assert_eq!(host.fetch(GROUP, at("a", 0)), Some(expected));
        assert_eq!(host.fetch(GROUP, at("a", 1)), Some(offset));
    }
}

#[test]
fn an_offset_in_an_open_transaction_is_lowered_too() {
    let mut host = Host::new(&[("a", 1)]);
    let request = transactional("shop", 1, commit(at("a", 0), 200, None));
    host.ask_now(GroupRequest::Commit(request));
    lower(&mut host, i64::MAX, true);
    let pending = host.groups.groups[GROUP].stored.pending.values();
    assert_eq!(
        Vec::from_iter(pending.map(|it| it.committed.offset.get())),
        [100]
    );
    host.check(&mut Random::new(1));
}

/// A state of `a/0`. Without a leader, broker 1 is eligible.
fn state(epoch: u32, leader: Option<u32>, isr: &[u32], recovering: bool) -> MetadataRecord {
    MetadataRecord::PartitionChanged {
        topic_id: topic("a"),
        partition: PartitionId::ZERO,
        partition_epoch: epoch,
        leader: leader.map(NodeId::new),
        leader_epoch: LeaderEpoch::new(epoch),
        recovering,
        replicas: [1, 2, 3].map(NodeId::new).into(),
        isr: isr.iter().copied().map(NodeId::new).collect(),
        elr: if leader.is_none() {
            vec![NodeId::new(1)]
        } else {
            Vec::new()
        },
        last_known_elr: Vec::new(),
        adding: Vec::new(),
        removing: Vec::new(),
    }
}

/// The epoch of the unclean election that a broker finds between two states.
fn election_between(was: &MetadataRecord, is: &MetadataRecord) -> Option<u32> {
    let mut host = Host::new(&[("a", 1)]);
    host.change(was);
    let before = host.cluster.clone();
    host.change(is);
    let found = UncleanElection::between(&before, &host.cluster, Timestamp::default(), true);
    found.first().map(|(_, election)| election.epoch.get())
}

#[test]
fn an_unclean_election_is_noticed_even_if_its_recovery_has_ended() {
    let leaderless = state(4, None, &[], false);
    for (next, expected) in [
        (state(5, Some(2), &[2], true), Some(5)),
        (state(5, Some(2), &[2, 3], false), Some(5)),
        (state(1004, Some(2), &[2, 3], false), Some(1004)),
        (state(1005, Some(3), &[2, 3], false), Some(1004)),
        (state(5, Some(1), &[1], false), None),
        (state(6, Some(2), &[1, 2], false), None),
    ] {
        assert_eq!(election_between(&leaderless, &next), expected, "{next:?}");
    }
}

#[test]
fn a_later_leader_epoch_of_the_same_recovery_does_not_move_the_cut() {
    let renewed = state(1005, Some(2), &[2], true);
    let leaderless = state(4, None, &[], false);
    assert_eq!(election_between(&leaderless, &renewed), Some(1004));
    let elected = state(1004, Some(2), &[2], true);
    assert_eq!(election_between(&elected, &renewed), None);
}
