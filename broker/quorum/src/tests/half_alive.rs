//! Voters that can call each other only in part, and their fitness to lead.
//!
//! A busy machine may cause an election at any time, so these tests demand only what must come about in the end. `check_quorum`
//! and `election_backoff` test the times.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use highwater_cluster::liveness::health::{Condition, Fitness, HealthView, Outlook};
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, TIME_LIMIT, followers, node, topic, until};

const TIMEOUT: Duration = Duration::from_millis(250);

/// Each cut is a node, and a node that it cannot call.
type Cuts = Vec<(u32, u32)>;

fn all_calls(voters: u32) -> Cuts {
    let pairs = (1..=voters).flat_map(|from| (1..=voters).map(move |to| (from, to)));
    pairs.filter(|(from, to)| from != to).collect()
}

/// Whether a voter has links in both directions to a majority, of which it is a part.
fn has_majority(id: u32, voters: u32, cuts: &[(u32, u32)]) -> bool {
    let is_linked = |other: &u32| !cuts.contains(&(id, *other)) && !cuts.contains(&(*other, id));
    (1..=voters).filter(is_linked).count() * 2 > voters as usize
}

/// Makes these the only cuts, and gives every voter the fitness that follows from them.
fn impose(cluster: &Cluster, voters: u32, cuts: &[(u32, u32)]) {
    cluster.cut_only(cuts);
    let mut view = HealthView::default();
    for (from, to) in cuts {
        view.set_calls(node(*from), node(*to), Condition::Down);
    }
    let all: BTreeSet<_> = (1..=voters).map(node).collect();
    for id in 1..=voters {
        let quorum = cluster.quorum(id);
        let outlook = Outlook::of(view.clone(), node(id), quorum.leader(), &all);
        quorum.set_fitness(outlook.fitness);
    }
}

/// Waits until one of these nodes has committed a change. Returns that node and the topic that it created.
async fn decided_by(cluster: &Cluster, ids: &[u32], case: &str) -> (u32, u32) {
    // An attempt with an unknown outcome may still create its topic, so each has its own.
    static TOPICS: AtomicU32 = AtomicU32::new(0);
    let deadline = Instant::now() + TIME_LIMIT;
    loop {
        for id in ids {
            let quorum = cluster.quorum(*id);
            let Some(term) = quorum.deciding_term() else {
                continue;
            };
            let number = TOPICS.fetch_add(1, Ordering::Relaxed);
            if quorum.propose(term, &[topic(number)]).await.is_ok() {
                return (*id, number);
            }
        }
        let is_in_time = Instant::now() < deadline;
        assert!(
            is_in_time,
            "none of {ids:?} decides {case}: {:#?}",
            cluster.states()
        );
        sleep(Duration::from_millis(5)).await;
    }
}

/// Mends everything, and waits until all voters have the same change. Returns the leader.
async fn settle(cluster: &Cluster, voters: u32) -> u32 {
    impose(cluster, voters, &[]);
    let all: Vec<u32> = (1..=voters).collect();
    let (leader, number) = decided_by(cluster, &all, "without cuts").await;
    cluster.all_have(all, number).await;
    leader
}

/// Runs the cases on several clusters side by side. In a case, node 1 stands for the leader.
async fn survive(voters: u32, cases: &[Cuts], clusters: usize) {
    let run = |first: usize| async move {
        let cluster = Cluster::with_timeout(voters, TIMEOUT).await;
        for case in cases.iter().skip(first).step_by(clusters) {
            let leader = settle(&cluster, voters).await;
            let id = |role: u32| (role + leader - 2) % voters + 1;
            let cuts: Cuts = case.iter().map(|(from, to)| (id(*from), id(*to))).collect();
            impose(&cluster, voters, &cuts);
            let linked = (1..=voters).filter(|id| has_majority(*id, voters, &cuts));
            let linked: Vec<u32> = linked.collect();
            let case = format!("after leader {leader} met the cuts {cuts:?}");
            decided_by(&cluster, &linked, &case).await;
        }
        settle(&cluster, voters).await;
    };
    join_all((0..clusters).map(run)).await;
}

/// The calls whose bits are set.
fn chosen(calls: &[(u32, u32)], bits: u64) -> Cuts {
    let set = (0..calls.len()).filter(|place| (bits >> place) & 1 == 1);
    set.map(|place| calls[place]).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_two_of_three_voters_that_can_call_each_other_get_a_leader() {
    let calls = all_calls(3);
    let mut cases: Vec<Cuts> = (0..64).map(|bits| chosen(&calls, bits)).collect();
    cases.retain(|cuts| (1..=3).any(|id| has_majority(id, 3, cuts)));
    assert_eq!(cases.len(), 37);
    survive(3, &cases, 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_three_of_five_voters_that_can_call_each_other_get_a_leader() {
    let case = |seed: u64| {
        // The mixing step of SplitMix64.
        let mut bits = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let core = [[2, 3, 4], [3, 4, 5], [2, 4, 5], [1, 2, 5]][seed as usize % 4];
        let mut cuts = chosen(&all_calls(5), bits ^ (bits >> 31));
        cuts.retain(|(from, to)| !(core.contains(from) && core.contains(to)));
        cuts
    };
    let cases: Vec<Cuts> = (1..=18).map(case).collect();
    survive(5, &cases, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_receives_no_requests_is_replaced_despite_its_longer_log() {
    let cluster = Cluster::with_timeout(3, TIMEOUT).await;
    let leader = settle(&cluster, 3).await;
    let (deaf, others) = (cluster.quorum(leader), followers(leader));
    let term = deaf.term();
    cluster.cut_only(&all_calls(3));
    let orphan = [topic(u32::MAX)];
    let proposed = tokio::time::timeout(TIMEOUT, deaf.propose(term, &orphan)).await;
    assert!(!matches!(proposed, Ok(Ok(_))));
    impose(&cluster, 3, &others.map(|other| (other, leader)));
    decided_by(&cluster, &others, "beside a deaf leader").await;
    until("the deaf leader steps down", || deaf.describe().is_none()).await;
    settle(&cluster, 3).await;
}

/// The voter that still hears the leader is needed for a majority. No voter has a check result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_is_elected_if_the_old_leader_reaches_only_one_of_four_followers() {
    let cluster = Cluster::with_timeout(5, TIMEOUT).await;
    let leader = settle(&cluster, 5).await;
    let [reached, one, other, lost] = [0, 1, 2, 3].map(|step| (leader + step) % 5 + 1);
    let mut cuts = all_calls(5);
    cuts.retain(|(from, to)| {
        let ends = [*from, *to];
        ends.contains(&lost) || (ends.contains(&leader) && !ends.contains(&reached))
    });
    cluster.cut_only(&cuts);
    decided_by(
        &cluster,
        &[reached, one, other],
        "beside a leader that is cut off",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_raft_leader_commits_again_once_it_can_reach_a_majority() {
    let resumes = |voters: u32| async move {
        let cluster = Cluster::with_timeout(voters, TIMEOUT).await;
        let leader = settle(&cluster, voters).await;
        let mut cuts = all_calls(voters);
        cluster.cut_only(&cuts);
        sleep(TIMEOUT * 4).await;
        // Nobody else can call, and so nobody else can be elected.
        cuts.retain(|(from, _)| *from != leader);
        cluster.cut_only(&cuts);
        decided_by(&cluster, &[leader], "after the majority is back").await;
    };
    join_all([1, 2, 3].map(resumes)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unhealthy_raft_leader_resumes_leading_if_no_other_voter_takes_over() {
    let cluster = Cluster::with_timeout(3, TIMEOUT).await;
    let leader = settle(&cluster, 3).await;
    let quorum = cluster.quorum(leader);
    cluster.cut_outgoing(&followers(leader));
    quorum.set_fitness(Fitness::Unfit);
    until("the leader stands aside, and the others miss it", || {
        let knows_none = |id| cluster.quorum(id).leader().is_none();
        quorum.is_silent() && quorum.deciding_term().is_none() && (1..=3).all(knows_none)
    })
    .await;
    decided_by(&cluster, &[leader], "although nobody has replaced it").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_quorum_still_commits_when_all_voters_are_unhealthy() {
    let decides = |voters: u32| async move {
        let cluster = Cluster::with_timeout(voters, TIMEOUT).await;
        settle(&cluster, voters).await;
        let all: Vec<u32> = (1..=voters).collect();
        for id in &all {
            cluster.quorum(*id).set_fitness(Fitness::Unfit);
        }
        // Long enough for the second leader to stand aside, too.
        for _ in 0..3 {
            sleep(TIMEOUT * 4).await;
            decided_by(&cluster, &all, "while all are unfit").await;
        }
    };
    join_all([1, 2, 3].map(decides)).await;
}
