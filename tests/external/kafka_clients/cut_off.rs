//! Clients go on without a restart when their leader and coordinator is cut off from the other brokers, but not from them.
//!
//! This test needs root for the network namespaces, and fails without it.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use highwater_client::{Election, Offset, PartitionId, PartitionName};
use highwater_rig::{Cleanup, Cluster, ClusterPlan};
use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{first_lines, wait};
use highwater_tests::embedded::client_at;
use highwater_tests::health::{Health, node};
use highwater_tests::namespaces::{Link, Namespaces};
use highwater_tests::waiting::{DEADLINE, retry_async};
use tokio::task::block_in_place;

use super::{BROKERS, Runtime, driver_at, values_of};

/// The drivers, each with its own topic.
const DRIVERS: [(Runtime, &str, &str); 2] = [
    (Runtime::Java4, "CutOff.java", "java"),
    (Runtime::Python, "cut_off.py", "librdkafka"),
];
const OFFSETS: &str = "__offsets";
const VICTIM: usize = 2;

/// All timeouts have their defaults. With one coordinator and without balancing, the test chooses every leader.
const SETTINGS: [&str; 5] = [
    "security.mode=off",
    "groups.partitions=1",
    "leader.balance.interval=7d",
    "heal.disk.max.percent=100",
    "log.level=info,openraft=off",
];

fn kafka_address(network: &Namespaces, index: usize) -> String {
    format!("{}:9093", network.address(index))
}

/// Brokers whose logs are printed if the test fails.
struct Brokers(Cluster);

impl Drop for Brokers {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for file in (0..BROKERS).filter_map(|index| self.0.launch(index).log()) {
            let log = std::fs::read_to_string(file).unwrap_or_default();
            eprintln!("==== {}\n{log}", file.display());
        }
    }
}

/// Starts a broker in each namespace. Each one needs its own address for Kafka's clients.
fn start(network: &Namespaces, dir: &Path) -> Brokers {
    let address = |index| format!("{}:9092", network.address(index));
    let seeds: Vec<String> = (0..BROKERS).map(address).collect();
    let plan = ClusterPlan {
        program: binary(),
        dir,
        seeds: &seeds,
        settings: &SETTINGS.map(str::to_owned),
    };
    let launches = plan.launches().into_iter().enumerate();
    let launches = launches.map(|(index, launch)| {
        let listener = format!("kafka.listeners=kafka://{}", kafka_address(network, index));
        launch.settings([listener]).behind(&network.enter(index))
    });
    Brokers(Cluster::start(launches.collect(), &Cleanup::default()).unwrap())
}

/// Makes the victim the leader of the only partition of each topic, with all replicas in sync.
async fn give_leads(health: &Health, topics: &[&str]) {
    let admin = &health.client().admin();
    for &topic in topics {
        retry_async("the victim leads", || async move {
            let partition = [PartitionName::new(topic, PartitionId::ZERO)];
            let election = Election::Node(node(VICTIM));
            // It may already be the leader, or not be in sync yet. Only the result counts.
            let requested = admin.elect_leaders(election, Some(&partition)).await;
            let leader = health.whole_now(topic).await.partitions[0].leader;
            (leader == Some(node(VICTIM)))
                .then_some(())
                .ok_or(requested)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_switch_to_the_new_leader_when_the_old_one_is_isolated_from_other_brokers() {
    let (network, dir) = (Namespaces::new(BROKERS), tempfile::tempdir().unwrap());
    let brokers = start(&network, dir.path());
    let others = &brokers.0.seeds()[..VICTIM];
    let health = Health::of(others, DEADLINE).await;
    let mut topics = DRIVERS.map(|(_, _, topic)| topic).to_vec();
    for topic in &topics {
        health.create(topic, 1, &[]).await;
    }
    let admin = health.client().admin();
    let first = PartitionName::new(topics[0], PartitionId::ZERO);
    let offsets = BTreeMap::from([(first, Offset::ZERO)]);
    let commit = || admin.set_group_offsets("early", &offsets);
    retry_async("the coordinator exists", commit).await;
    topics.push(OFFSETS);
    give_leads(&health, &topics).await;

    // A client prefers a broker to which it is connected. These have no reason to connect to any but the victim.
    let seed = kafka_address(&network, VICTIM);
    let mut jobs = DRIVERS.map(|(runtime, program, topic)| {
        let mut job = driver_at(runtime, &format!("{program} {topic}"), &seed);
        job.stdin(Stdio::piped()).stdout(Stdio::piped());
        job.spawn().unwrap()
    });
    for job in &mut jobs {
        assert_eq!(block_in_place(|| first_lines(job, 1)), ["working"]);
    }
    // A busy machine may have caused a failover.
    give_leads(&health, &topics).await;

    network.set_brokers_link(VICTIM, Link::Cut);
    for topic in &topics {
        health.others_lead(topic, VICTIM).await;
    }
    for job in &mut jobs {
        drop(job.stdin.take());
    }
    for (job, (_, _, topic)) in jobs.iter_mut().zip(DRIVERS) {
        assert!(block_in_place(|| wait(job)).success(), "{topic}");
    }

    let client = client_at(others).await;
    for (_, _, topic) in DRIVERS {
        let stored = values_of(&client, topic).await;
        let numbers = (0..stored.len() - 1).map(|number| number.to_string());
        let expected: Vec<String> = numbers.chain(["last".to_owned()]).collect();
        assert_eq!(stored, expected, "every record of {topic} is stored once");
    }
}
