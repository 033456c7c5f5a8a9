use tokio::time::timeout;

use super::cluster::{Cluster, ELECTION_TIMEOUT, PATIENCE};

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
    timeout(PATIENCE, confirmed).await.expect("a confirmation")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_responses_after_the_question_confirm_a_leader() {
    let mut cluster = Cluster::of(3).await;
    // A learner goes on responding, and does not count.
    cluster.join(4).await;
    let leader = confirmed_leader(&cluster).await;
    let others = || (1..=3).filter(|voter| *voter != leader);
    for voter in others() {
        cluster.stop(voter).await;
    }
    let confirmed = cluster.quorum(leader).confirm_leadership(PATIENCE).await;
    assert!(confirmed.is_err());
    let round = cluster.quorum(leader).confirm_by_next_round();
    assert_eq!(
        timeout(PATIENCE, round).await,
        Ok(None),
        "the leader gives up"
    );
    let confirmed = cluster.quorum(4).confirm_leadership(PATIENCE).await;
    assert!(confirmed.is_err(), "a learner does not lead");
    // Two of three are enough.
    cluster.start(others().next().unwrap()).await;
    confirmed_leader(&cluster).await;
}
