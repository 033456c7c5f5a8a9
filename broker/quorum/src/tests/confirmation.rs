use tokio::time::timeout;

use super::cluster::{Cluster, ELECTION_TIMEOUT, TIME_LIMIT, followers};

/// The leader, right after Raft's own heartbeats have confirmed it.
async fn confirmed_leader(cluster: &Cluster) -> u32 {
    let confirmed = async {
        loop {
            let (leader, _) = cluster.leader().await;
            let round = cluster.quorum(leader).confirm_by_next_round();
            if timeout(ELECTION_TIMEOUT, round).await == Ok(Some(())) {
                return leader;
            }
        }
    };
    timeout(TIME_LIMIT, confirmed)
        .await
        .expect("a confirmation")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confirming_leadership_needs_new_responses_from_a_majority_of_voters() {
    let mut cluster = Cluster::of(3).await;
    // A learner goes on responding, and does not count.
    cluster.join(4).await;
    let leader = confirmed_leader(&cluster).await;
    for voter in followers(leader) {
        cluster.stop(voter).await;
    }
    let confirmed = cluster.quorum(leader).confirm_leadership(TIME_LIMIT).await;
    assert!(confirmed.is_err());
    let round = cluster.quorum(leader).confirm_by_next_round();
    let outcome = timeout(TIME_LIMIT, round).await;
    assert_eq!(outcome, Ok(None), "the leader gives up");
    let confirmed = cluster.quorum(4).confirm_leadership(TIME_LIMIT).await;
    assert!(confirmed.is_err(), "a learner does not lead");
    // Two of three are enough.
    cluster.start(followers(leader)[0]).await;
    confirmed_leader(&cluster).await;
}
