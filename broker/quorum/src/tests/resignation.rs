use std::time::Duration;

use highwater_protocol::messages::RaftResignRequest;

use super::cluster::{
    Cluster, ELECTION_TIMEOUT, STEADY_TIMEOUT, candidacy, followers, node, until,
};

/// Three voters. The followers, and nodes that are started later, never reach their election timeout. Returns the
/// leader and its term.
async fn cluster_with_long_timeouts() -> (Cluster, u32, u64) {
    let mut cluster = Cluster::with_timeout(3, STEADY_TIMEOUT).await;
    let (leader, _) = cluster.propose(1).await;
    cluster.all_have(1..=3, 1).await;
    cluster.election_timeout = Duration::from_secs(3600);
    for follower in followers(leader) {
        cluster.restart(follower).await;
    }
    cluster.replicate(1..=3, 2).await;
    let (leader, term) = cluster.leader().await;
    (cluster, leader, term)
}

/// Tells a voter that the leader of this term has resigned. Returns whether the voter was following it.
fn tell_resigned(cluster: &Cluster, voter: u32, leader: u32, term: u64) -> bool {
    let (target, from) = (node(voter), node(leader));
    let request = RaftResignRequest { target, from, term };
    let response = cluster.quorum(voter).on_resign(&request);
    response.unwrap().was_following
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_started_again_is_replaced_without_an_election_timeout() {
    let (mut cluster, leader, term) = cluster_with_long_timeouts().await;
    cluster.restart(leader).await;
    cluster.quorum(leader).resign().await;
    let (next, next_term) = cluster.leader().await;
    assert_ne!(next, leader, "it never resumes its term");
    assert_eq!(next_term, term + 1);
    cluster.replicate(1..=3, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_message_that_the_leader_has_resigned_changes_neither_leader_nor_term() {
    let (cluster, leader, term) = cluster_with_long_timeouts().await;
    for follower in followers(leader) {
        for claimed in [term - 1, u64::MAX, term] {
            let was_following = tell_resigned(&cluster, follower, leader, claimed);
            assert_eq!(was_following, claimed == term);
        }
    }
    tokio::time::sleep(ELECTION_TIMEOUT * 2).await;
    cluster.propose(3).await;
    assert_eq!(cluster.leader().await, (leader, term));
    for id in 1..=3 {
        assert_eq!(cluster.quorum(id).term(), term);
    }
}

/// A second candidate would depose the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_starts_no_election_if_the_resigned_leader_has_already_voted_for_a_successor() {
    let (mut cluster, leader, term) = cluster_with_long_timeouts().await;
    cluster.restart(leader).await;
    let [voter, candidate] = followers(leader);
    let request = candidacy(leader, candidate, term + 1, (leader, term));
    let former = cluster.quorum(leader);
    assert!(former.on_vote(request).await.unwrap().granted);
    until("the vote shows", || former.term() == term + 1).await;
    assert!(tell_resigned(&cluster, voter, leader, term));
    tokio::time::sleep(ELECTION_TIMEOUT * 2).await;
    assert_eq!(cluster.quorum(voter).term(), term);
}
