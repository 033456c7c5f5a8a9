//! Invalid messages are rejected, and the node continues.

use std::time::Instant;

use bytes::Bytes;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{
    RaftAppendOutcome, RaftAppendRequest, RaftBallot, RaftEntry, RaftEntryKind, RaftLogId,
    RaftMembership, RaftNode, RaftSnapshotRequest, RaftVoteRequest, RaftVoters,
};

use super::cluster::{Cluster, ELECTION_TIMEOUT, until};
use crate::wire::encoded;

const ME: NodeId = NodeId::new(1);
const OTHER: NodeId = NodeId::new(2);

fn ballot(term: u64, committed: bool) -> RaftBallot {
    RaftBallot {
        term,
        node: OTHER,
        committed,
    }
}

fn id(term: u64, index: u64) -> RaftLogId {
    RaftLogId {
        term,
        node: OTHER,
        index,
    }
}

fn blank(term: u64, index: u64) -> RaftEntry {
    RaftEntry {
        id: id(term, index),
        kind: RaftEntryKind::Blank,
        body: Bytes::new(),
    }
}

fn membership(voters: &[NodeId]) -> RaftMembership {
    RaftMembership {
        configs: vec![RaftVoters {
            voters: voters.to_vec(),
        }],
        nodes: vec![RaftNode {
            node_id: ME,
            host: "localhost".to_owned(),
            port: 1,
        }],
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_messages_are_rejected_and_the_node_continues() {
    let mut cluster = Cluster::of(1).await;
    cluster.propose(1).await;
    let quorum = cluster.quorum(1);
    let term = quorum.term() + 5;
    let append = |previous, entries| RaftAppendRequest {
        target: ME,
        ballot: ballot(term, true),
        previous,
        entries,
        commit: None,
    };
    let good = append(Some(id(term, 1000)), vec![blank(term, 1001)]);
    let with = |change: &dyn Fn(&mut RaftAppendRequest)| {
        let mut bad = good.clone();
        change(&mut bad);
        bad
    };
    let voters_of_none = |kind| RaftEntry {
        body: encoded(&membership(&[])),
        kind,
        ..blank(term, 1001)
    };
    let invalid = [
        with(&|bad| bad.target = OTHER),
        with(&|bad| bad.ballot.node = ME),
        with(&|bad| bad.ballot.committed = false),
        with(&|bad| bad.ballot.term = u64::MAX),
        with(&|bad| bad.entries[0].id.index = 1002),
        with(&|bad| bad.entries[0].id.index = u64::MAX),
        with(&|bad| bad.entries[0].id.term = term - 1),
        with(&|bad| bad.entries[0].id.term = term + 1),
        with(&|bad| bad.entries.push(blank(term, 1001))),
        with(&|bad| bad.previous = None),
        // A different entry at an applied index, and an entry of a later term before it.
        with(&|bad| {
            bad.previous = Some(id(term, 0));
            bad.entries = Vec::new();
        }),
        with(&|bad| bad.commit = Some(id(term - 1, 5000))),
        with(&|bad| bad.commit = Some(id(term + 1, 5000))),
        with(&|bad| bad.entries[0] = voters_of_none(RaftEntryKind::Membership)),
        // Bytes that are neither records nor a membership.
        with(&|bad| bad.entries[0] = voters_of_none(RaftEntryKind::Records)),
        with(&|bad| {
            bad.entries[0].kind = RaftEntryKind::Membership;
            bad.entries[0].body = Bytes::from_static(&[0xff; 40]);
        }),
    ];
    let before = quorum.term();
    for (n, request) in invalid.into_iter().enumerate() {
        let refused = quorum.on_append(request).await.unwrap_err();
        let typed = [
            ErrorCode::InvalidRequest,
            ErrorCode::NodeRefused,
            ErrorCode::MalformedRequest,
        ];
        assert!(typed.contains(&refused.code), "{n}: {refused:?}");
    }
    let vote = |ballot, last| RaftVoteRequest {
        target: ME,
        ballot,
        last,
    };
    for request in [
        vote(ballot(u64::MAX, false), None),
        vote(ballot(term, true), None),
        vote(ballot(term, false), Some(id(term + 1, 7))),
    ] {
        let refused = quorum.on_vote(request).await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::InvalidRequest, "{refused:?}");
    }
    assert_eq!(quorum.term(), before, "no message was accepted");
    // A replaced leader is a correct node, and must learn of the newer leader from any of its
    // messages.
    let late = with(&|late| {
        late.ballot.term = 0;
        late.previous = Some(id(0, 1));
        late.entries = vec![blank(0, 2)];
    });
    let told = quorum.on_append(late).await.unwrap();
    assert_eq!(told.outcome, RaftAppendOutcome::HigherBallot);
    cluster.replicate([1], 2).await;
    cluster.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_grants_no_vote_in_the_name_of_its_leader() {
    let mut cluster = Cluster::new();
    cluster.start(1).await;
    let quorum = cluster.quorum(1);
    let heartbeat = RaftAppendRequest {
        target: ME,
        ballot: ballot(1, true),
        previous: None,
        entries: Vec::new(),
        commit: None,
    };
    let candidacy = RaftVoteRequest {
        target: ME,
        ballot: ballot(2, false),
        last: None,
    };
    let began = Instant::now();
    quorum.on_append(heartbeat).await.unwrap();
    let granted = quorum.on_vote(candidacy).await.unwrap().granted;
    assert!(!granted || began.elapsed() >= ELECTION_TIMEOUT);
    cluster.stop(1).await;
}

/// A damaged snapshot is rejected after its last part, like a missing part, and is not installed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_snapshot_is_rejected_and_the_node_continues() {
    let mut cluster = Cluster::new();
    // There is no leader yet, so any claim to be one is accepted.
    cluster.start(1).await;
    let quorum = cluster.quorum(1);
    let term = 5;
    let part = RaftSnapshotRequest {
        target: ME,
        ballot: ballot(term, true),
        snapshot_id: "none".to_owned(),
        last: Some(id(term, 1000)),
        membership_id: None,
        membership: membership(&[ME]),
        offset: 0,
        data: Bytes::from_static(&[0x5a; 300]),
        done: true,
    };
    let nothing = RaftSnapshotRequest {
        last: None,
        ..part.clone()
    };
    let refused = quorum.on_snapshot(nothing).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::InvalidRequest, "{refused:?}");
    for _ in 0..3 {
        let refused = quorum.on_snapshot(part.clone()).await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::PreconditionFailed, "{refused:?}");
        until("its sender is not taken for a leader any more", || {
            quorum.leader_contact.within(ELECTION_TIMEOUT).is_none()
        })
        .await;
    }
    assert!(quorum.watch_failure().borrow().is_none());
    quorum.form("127.0.0.1", 1).await.unwrap();
    cluster.replicate([1], 2).await;
    cluster.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_of_another_history_stays_rejected_when_its_ballot_becomes_that_of_the_real_leader()
 {
    let mut cluster = Cluster::new();
    cluster.start(1).await;
    let quorum = cluster.quorum(1);
    let append = |term, previous, entries| RaftAppendRequest {
        target: ME,
        ballot: ballot(term, true),
        previous,
        entries,
        commit: Some(id(1, 1)),
    };
    let (original, copy) = (Some(1), Some(2));
    let first = append(1, None, vec![blank(1, 0), blank(1, 1)]);
    quorum.on_append_over(original, first).await.unwrap();
    until("it has applied the entries, and lost its leader", || {
        quorum.known().applied.is_some_and(|last| last.index == 1)
            && quorum.leader_contact.within(ELECTION_TIMEOUT).is_none()
    })
    .await;
    let other = append(2, Some(id(1, 0)), vec![blank(2, 1)]);
    quorum.on_append_over(copy, other).await.unwrap_err();
    let elected = append(2, Some(id(1, 1)), vec![blank(2, 2)]);
    quorum.on_append_over(original, elected).await.unwrap();
    until("it follows the new term", || quorum.term() == 2).await;
    let next = append(2, Some(id(2, 2)), vec![blank(2, 3)]);
    quorum.on_append_over(copy, next.clone()).await.unwrap_err();
    quorum.on_append_over(original, next).await.unwrap();
    cluster.stop(1).await;
}
