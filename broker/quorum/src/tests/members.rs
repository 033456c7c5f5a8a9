use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::cluster::{Cluster, ELECTION_TIMEOUT, STEADY_TIMEOUT, has_topic, node, until};
use crate::ProposeError;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quorum_grows_from_one_to_three_and_shrinks_again() {
    let mut cluster = Cluster::of(1).await;
    cluster.propose(1).await;
    for id in 2..=3 {
        cluster.join(id).await;
        cluster.add_learner(id).await;
    }
    cluster.all_have(1..=3, 1).await;
    let (leader, _) = cluster.leader().await;
    let described = cluster.quorum(leader).describe().unwrap();
    assert_eq!(described.leader_id, node(1));
    let members = described.members.iter();
    let voters: Vec<_> = members.map(|m| (m.node_id.get(), m.voter)).collect();
    assert_eq!(voters, [(1, true), (2, false), (3, false)]);

    cluster.set_voters(1..=3).await;
    cluster.set_voters(1..=3).await;
    cluster.replicate(1..=3, 2).await;
    let all_know = || (1..=3).all(|id| cluster.quorum(id).members().0.len() == 3);
    until("all know the voters", all_know).await;
    let (leader, _) = cluster.leader().await;
    assert_eq!(cluster.quorum(leader).voters_to_come(), None);
    let described = cluster.quorum(leader).describe().unwrap();
    assert!(described.members.iter().all(|member| member.voter));

    // The leader removes itself from the voters, so another one takes over.
    let rest: BTreeSet<u32> = (1..=3).filter(|id| *id != leader).collect();
    cluster.set_voters(rest.iter().copied()).await;
    let (next, _) = cluster.leader_other_than(leader).await;
    assert!(rest.contains(&next));
    cluster.replicate(1..=3, 3).await;

    let error = cluster.quorum(next).remove_node(node(next)).await;
    assert!(matches!(error, Err(ProposeError::Members(_))));
    for _ in 0..2 {
        let removed = cluster.quorum(next).remove_node(node(leader)).await;
        removed.unwrap();
    }
    let (voters, learners) = cluster.quorum(next).members();
    assert_eq!(voters, rest.iter().map(|id| node(*id)).collect());
    assert!(learners.is_empty());
    cluster.stop(leader).await;
    cluster.set_voters([next]).await;
    let gone = rest.iter().find(|id| **id != next).unwrap();
    cluster.stop(*gone).await;
    cluster.propose(4).await;
    assert!((1..=4).all(|number| has_topic(&cluster.quorum(next).applied(), number)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_membership_change_is_refused_on_a_follower_or_if_it_names_an_unknown_voter() {
    let cluster = Cluster::of(2).await;
    let (leader, _) = cluster.leader().await;
    let other = 3 - leader;
    let voters = BTreeSet::from([node(1), node(9)]);
    let error = cluster.quorum(leader).set_voters(&voters).await;
    assert!(matches!(error, Err(ProposeError::Members(_))), "{error:?}");
    let error = cluster.quorum(other).add_learner(node(9), "h", 1).await;
    assert!(matches!(error, Err(ProposeError::NotLeader { .. })));
    assert!(cluster.quorum(other).describe().is_none());
    cluster.propose(1).await;
}

/// Its vote would be needed for a majority, and be missing permanently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_that_has_not_replicated_the_log_cannot_become_a_voter() {
    let mut cluster = Cluster::of(1).await;
    for id in 2..=3 {
        cluster.add_learner(id).await;
    }
    let leader = Arc::clone(cluster.quorum(1));
    let voters = BTreeSet::from([node(1), node(2), node(3)]);
    for _ in 0..20 {
        let refused = tokio::time::timeout(ELECTION_TIMEOUT, leader.set_voters(&voters)).await;
        assert!(
            matches!(refused, Ok(Err(ProposeError::Members(_)))),
            "{refused:?}"
        );
        assert_eq!(leader.stored_index(node(2)), 0);
        tokio::time::sleep(ELECTION_TIMEOUT / 10).await;
    }
    cluster.propose(1).await;
    for id in 2..=3 {
        cluster.start(id).await;
    }
    cluster.set_voters(1..=3).await;
    assert!(leader.stored_index(node(2)) > 0);
    cluster.propose(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_change_of_voters_is_completed() {
    let mut cluster = Cluster::of(1).await;
    cluster.join(2).await;
    let voters = BTreeSet::from([node(1), node(2)]);
    let leader = Arc::clone(cluster.quorum(1));
    until("node 2 keeps up", || leader.keeps_up(node(2))).await;
    cluster.cut_off(2);
    // The change needs the new voter, and the caller does not wait for it.
    tokio::select! {
        ended = leader.set_voters(&voters) => panic!("the change ended without node 2: {ended:?}"),
        () = until("the change has begun", || leader.is_changing_voters()) => {}
    }
    assert_eq!(leader.voters_to_come(), Some(BTreeSet::from([1, 2])));
    cluster.heal();
    until("both vote, and nothing is left of the change", || {
        leader.voters_to_come().is_none() && leader.members().0 == voters
    })
    .await;
    cluster.replicate([1, 2], 1).await;
}

pub(super) fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to);
        } else {
            std::fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// An operator restores the directory of a voter while the leader runs, which knows that the voter had more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raft_follower_restored_from_an_old_backup_catches_up_with_the_leader() {
    let mut cluster = Cluster::with_timeout(3, STEADY_TIMEOUT).await;
    cluster.replicate(1..=3, 1).await;
    let (leader, _) = cluster.leader().await;
    let restored = leader % 3 + 1;
    cluster.stop(restored).await;
    let backup = tempfile::tempdir().unwrap();
    copy_dir(cluster.dir(restored), backup.path());
    cluster.start(restored).await;
    cluster.propose_each(2..6).await;
    cluster.all_have(1..=3, 5).await;

    cluster.stop(restored).await;
    let dir = cluster.dir(restored);
    for name in ["logs", "raft"] {
        std::fs::remove_dir_all(dir.join(name)).unwrap();
    }
    copy_dir(backup.path(), dir);
    cluster.start(restored).await;
    cluster.replicate(1..=3, 6).await;
    assert_eq!(cluster.leader().await.0, leader, "it went on");
}
