//! Networks that lose packets in one direction, between two brokers only, or between a minority and a majority. Brokers
//! that can do their work continue, the others are replaced, and no record is lost.
//!
//! These tests need root for the network namespaces, and fail without it. `HIGHWATER_CHAOS_ROUNDS` sets the number of
//! rounds.

use std::time::{Duration, Instant};

use highwater_client::{PartitionDescription, TopicDescription};
use highwater_tests::cluster_process::{ClusterProcess, LONG_ELECTION_TIMEOUT, quick_but};
use highwater_tests::health::{Health, index, node};
use highwater_tests::namespaces::Link;
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};
use highwater_tests::waiting::DEADLINE;

const PLAN: Plan<'_> = Plan {
    partitions: 3,
    configs: &[
        ("durability", "synced"),
        ("segment.bytes", "2MiB"),
        ("min.insync.replicas", "2"),
    ],
    value_bytes: 100,
};

/// The session timeout of the quick settings.
const SESSION: Duration = Duration::from_millis(1500);

/// For tests in which no broker may be fenced, either.
const LONG_SESSION: &str = "cluster.session.timeout=10s";

/// Three brokers under load, with the quick settings except for these.
async fn set_up(settings: &[&'static str]) -> Scene {
    let cluster = ClusterProcess::start_in_namespaces(3, &quick_but(settings));
    Scene::set_up(cluster, PLAN).await
}

/// Cuts or restores the paths from one group of brokers to another, all at once. If the paths were cut one by one on a
/// busy machine, the cluster would have time to act on a partial cut.
fn set_paths(scene: &Scene, from: &[usize], to: &[usize], link: Link) {
    let network = scene.cluster.network();
    std::thread::scope(|threads| {
        for from in from {
            for to in to {
                threads.spawn(move || network.set_path(*from, *to, link));
            }
        }
    });
    for from in from {
        for to in to {
            let fault = format!("what it sends to {} is lost", to + 1);
            match link {
                Link::Cut => scene.fault(&fault, *from),
                Link::Up => scene.lifted(&fault, *from),
            }
        }
    }
}

/// Cuts or restores the path between two brokers, the path back, or both.
fn set_directions(scene: &Scene, (a, b): (usize, usize), (there, back): (bool, bool), link: Link) {
    if there {
        set_paths(scene, &[a], &[b], link);
    }
    if back {
        set_paths(scene, &[b], &[a], link);
    }
}

/// The controller and the two other brokers. The first of these leads partition 0, the second one partition 1, and the
/// controller leads partition 2.
async fn roles(scene: &Scene) -> (usize, usize, usize) {
    let controller = scene.health.controller().await;
    let mut others = (0..3).filter(|broker| *broker != controller);
    let (leader, follower) = (others.next().unwrap(), others.next().unwrap());
    for (partition, broker) in [(0, leader), (1, follower), (2, controller)] {
        scene.give_lead(partition, broker).await;
    }
    (controller, leader, follower)
}

async fn term(scene: &Scene, broker: usize) -> u64 {
    let there = [scene.cluster.seeds()[broker].clone()];
    let there = Health::of(&there, DEADLINE).await;
    there.client().admin().describe_quorum().await.unwrap().term
}

/// Leader and follower cannot reach each other, but both reach the controller. Each keeps its leaderships without the
/// other, no broker is fenced, and there is no election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cut_link_between_leader_and_follower_shrinks_the_isr_without_an_election() {
    for _ in 0..rounds() {
        // Each cut doubles the time for which the link is distrusted, so each round needs a new cluster.
        let scene = set_up(&[LONG_ELECTION_TIMEOUT, LONG_SESSION]).await;
        let (controller, leader, follower) = roles(&scene).await;
        let before = term(&scene, controller).await;
        for (there, back) in [(true, false), (false, true), (true, true)] {
            let set = |link| set_directions(&scene, (leader, follower), (there, back), link);
            let epochs = |topic: &TopicDescription| -> Vec<_> {
                let partitions = topic.partitions.iter();
                partitions.map(|p| (p.leader, p.leader_epoch)).collect()
            };
            let led = scene.health.whole_now(TOPIC).await;
            set(Link::Cut);
            let cut = Instant::now();
            let lacks = |one: &PartitionDescription, broker: usize| {
                one.isr.len() == 2 && !one.isr.contains(&node(broker))
            };
            let are_apart = |topic: &TopicDescription| match &topic.partitions[..] {
                [a, b, c] => lacks(a, follower) && lacks(b, leader) && c.isr.len() == 3,
                _ => false,
            };
            let what = "leader and follower go on apart";
            let seen = scene.health.until(TOPIC, what, are_apart).await;
            println!("out of the in-sync replicas after {:?}", cut.elapsed());
            scene.progress(30).await;
            assert_eq!(epochs(&seen), epochs(&led), "nobody was elected");
            set(Link::Up);
            let seen = scene.health.whole_now(TOPIC).await;
            assert_eq!(epochs(&seen), epochs(&led), "nobody was elected");
        }
        assert_eq!(term(&scene, controller).await, before, "of the quorum");
        scene.wind_up().await;
    }
}

/// A leader can replicate, but its path to the controller, the path back, or both are cut. It is fenced and other
/// brokers take over its partitions. The controller stays the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_reaches_a_follower_but_not_the_controller_is_fenced() {
    let scene = set_up(&[LONG_ELECTION_TIMEOUT]).await;
    for _ in 0..rounds() {
        let (controller, leader, _) = roles(&scene).await;
        let before = term(&scene, controller).await;
        for (there, back) in [(true, false), (false, true), (true, true)] {
            let set = |link| set_directions(&scene, (leader, controller), (there, back), link);
            set(Link::Cut);
            let cut = Instant::now();
            scene.others_lead(leader).await;
            println!("fenced after {:?}", cut.elapsed());
            scene.progress(30).await;
            set(Link::Up);
            scene.health.whole(TOPIC).await;
            scene.give_lead(0, leader).await;
        }
        assert_eq!(term(&scene, controller).await, before, "of the quorum");
    }
    scene.wind_up().await;
}

/// A controller whose messages reach no broker, or that receives none, is replaced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_controller_that_can_only_send_or_only_receive_is_replaced() {
    let scene = set_up(&[]).await;
    for _ in 0..rounds() {
        for is_heard in [false, true] {
            let (controller, one, other) = roles(&scene).await;
            let set = |link| {
                for broker in [one, other] {
                    set_directions(&scene, (broker, controller), (is_heard, !is_heard), link);
                }
            };
            set(Link::Cut);
            let cut = Instant::now();
            scene.others_lead(controller).await;
            println!("heard {is_heard}: replaced after {:?}", cut.elapsed());
            scene.progress(30).await;
            set(Link::Up);
            scene.health.whole(TOPIC).await;
        }
    }
    scene.wind_up().await;
}

/// Two of five brokers, one of them the controller, are cut off from the other three. Partitions with two replicas on
/// the larger side continue there. No other partition acknowledges anything, on either side.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_a_network_split_of_five_brokers_only_the_majority_side_acknowledges_writes() {
    let settings = quick_but(&["cluster.voters=5"]);
    let cluster = ClusterProcess::start_in_namespaces(5, &settings);
    let mut plan = PLAN;
    plan.partitions = 10;
    let scene = Scene::set_up(cluster, plan).await;
    scene.health.voters(5).await;
    for _ in 0..rounds() {
        let topic = scene.health.whole_now(TOPIC).await;
        let controller = scene.health.controller().await;
        let in_minority = |other: usize| {
            let has = |one: &PartitionDescription, broker| one.replicas.contains(&node(broker));
            let partitions = topic.partitions.iter();
            let lost = partitions.filter(|one| has(one, controller) && has(one, other));
            lost.map(|one| one.partition.get()).collect::<Vec<_>>()
        };
        let others = (0..5).filter(|broker| *broker != controller);
        let other = others.max_by_key(|one| in_minority(*one).len()).unwrap();
        let (minority, frozen) = ([controller, other], in_minority(other));
        let majority: Vec<usize> = (0..5).filter(|b| !minority.contains(b)).collect();
        let alive: Vec<u32> = (0..10).filter(|p| !frozen.contains(p)).collect();
        assert!(!frozen.is_empty() && !alive.is_empty(), "{topic:?}");

        set_paths(&scene, &minority, &majority, Link::Cut);
        set_paths(&scene, &majority, &minority, Link::Cut);
        let seed = |broker: &usize| scene.cluster.seeds()[*broker].clone();
        let seeds: Vec<_> = majority.iter().map(seed).collect();
        let there = Health::of(&seeds, DEADLINE).await;
        let is_so = |topic: &TopicDescription| {
            let mut leaders = topic.partitions.iter().map(|one| one.leader.map(index));
            leaders.all(|leader| leader.is_some_and(|leader| majority.contains(&leader)))
        };
        there.until(TOPIC, "the majority leads", is_so).await;
        scene.load.progress_in(&alive, 30, DEADLINE).await;
        // By now, requests that were in transit have ended, on the other side, too.
        tokio::time::sleep(SESSION).await;
        let acked = || -> Vec<u64> { frozen.iter().map(|p| scene.load.acked_in(*p)).collect() };
        let before = acked();
        scene.load.progress_in(&alive, 30, DEADLINE).await;
        tokio::time::sleep(SESSION).await;
        assert_eq!(acked(), before, "of partitions that have one replica there");
        set_paths(&scene, &minority, &majority, Link::Up);
        set_paths(&scene, &majority, &minority, Link::Up);
        scene.health.whole(TOPIC).await;
        scene.progress(30).await;
    }
    scene.wind_up().await;
}
