//! Random faults and changes, in an order that is derived from a seed.
//!
//! `HIGHWATER_SEED` repeats the choices of a run, but not the timing of the machine. `HIGHWATER_SWARM_SECONDS` sets the
//! duration.

use std::fmt;
use std::time::{Duration, Instant, SystemTime};

use highwater_broker::EmbeddedCluster;
use highwater_client::{Admin, Election, NewTopic, PartitionName, ReplicaMove};
use highwater_config::BrokerConfig;
use highwater_protocol::ids::PartitionId;
use highwater_protocol::random::Random;
use highwater_tests::embedded::start_cluster;
use highwater_tests::health::{Health, node};
use highwater_tests::waiting::DEADLINE;
use highwater_tests::workload::Workload;

/// Duration of the faults, unless `HIGHWATER_SWARM_SECONDS` is set.
const SECONDS: u64 = 20;

/// Time limit of an admin request, after which the run continues with another action.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// One more than the replication factor, so that replicas can be moved.
const BROKERS: usize = 4;

/// Topics with a permanent load: name, durability, partitions.
const TOPICS: [(&str, &str, u32); 2] = [("synced", "synced", 3), ("replicated", "replicated", 3)];

/// An action on the cluster.
#[derive(Debug, Clone)]
enum Act {
    Kill(usize),
    Stop(usize),
    /// Starts all stopped brokers together, because if several are down, a single one may not be able to start.
    RestartAll,
    Restart(usize),
    KillAll,
    Create(String),
    Delete(String),
    Move(&'static str, u32, Vec<usize>),
    Elect(&'static str, u32, usize),
    ElectPreferred,
    SetMinIsr(&'static str, usize),
    SetDurability(&'static str, &'static str),
    Wait,
}

/// The state from which actions are chosen.
struct Swarm {
    random: Random,
    up: [bool; BROKERS],
    extra: Vec<String>,
    created: usize,
}

impl Swarm {
    fn choose(&mut self) -> Act {
        let up: Vec<usize> = (0..BROKERS).filter(|i| self.up[*i]).collect();
        let down: Vec<usize> = (0..BROKERS).filter(|i| !self.up[*i]).collect();
        let (topic, _, partitions) = *self.random.one_of(&TOPICS);
        let partition = self.random.below(partitions as usize) as u32;
        if down.len() >= 2 {
            return Act::RestartAll;
        }
        match self.random.below(100) {
            0..15 => Act::Kill(*self.random.one_of(&up)),
            15..25 => Act::Stop(*self.random.one_of(&up)),
            25..29 => Act::KillAll,
            29..50 if !down.is_empty() => Act::Restart(down[0]),
            50..57 => {
                self.created += 1;
                let name = format!("extra-{}", self.created);
                self.extra.push(name.clone());
                Act::Create(name)
            }
            57..62 if !self.extra.is_empty() => {
                let index = self.random.below(self.extra.len());
                Act::Delete(self.extra.swap_remove(index))
            }
            62..75 => {
                let out = self.random.below(BROKERS);
                let mut to: Vec<usize> = (0..BROKERS).filter(|broker| *broker != out).collect();
                let turn = self.random.below(to.len());
                to.rotate_left(turn);
                Act::Move(topic, partition, to)
            }
            75..82 => Act::Elect(topic, partition, self.random.below(BROKERS)),
            82..86 => Act::ElectPreferred,
            86..92 => Act::SetMinIsr(topic, 1 + self.random.below(3)),
            92..94 => Act::SetDurability(topic, ["synced", "replicated"][self.random.below(2)]),
            _ => Act::Wait,
        }
    }

    async fn carry_out(&mut self, act: &Act, cluster: &mut EmbeddedCluster, admin: &Admin) {
        match act {
            Act::Kill(broker) => {
                cluster.kill(*broker).await.unwrap();
                self.up[*broker] = false;
            }
            Act::Stop(broker) => {
                cluster.stop(*broker).await.unwrap();
                self.up[*broker] = false;
            }
            Act::Restart(broker) => {
                cluster.restart(*broker).await.unwrap();
                self.up[*broker] = true;
            }
            Act::KillAll => {
                for broker in (0..BROKERS).filter(|broker| self.up[*broker]) {
                    cluster.kill(broker).await.unwrap();
                }
                self.up = [false; BROKERS];
            }
            Act::RestartAll => {
                cluster.restart_all().await.unwrap();
                self.up = [true; BROKERS];
            }
            Act::Create(name) => {
                let topic = NewTopic::new(name).partitions(4).replicas(3);
                try_request(admin.create_topic(topic)).await;
            }
            Act::Delete(name) => try_request(admin.delete_topic(name)).await,
            Act::Move(topic, partition, to) => {
                let wanted = ReplicaMove {
                    topic: (*topic).to_owned(),
                    partition: PartitionId::new(*partition),
                    replicas: Some(to.iter().copied().map(node).collect()),
                };
                try_request(admin.move_replicas(vec![wanted])).await;
            }
            Act::Elect(topic, partition, to) => {
                let name = PartitionName::new(*topic, PartitionId::new(*partition));
                try_request(admin.elect_leaders(Election::Node(node(*to)), Some(&[name]))).await;
            }
            Act::ElectPreferred => {
                try_request(admin.elect_leaders(Election::Preferred, None)).await;
            }
            Act::SetMinIsr(topic, count) => {
                let value = count.to_string();
                let change = [("min.insync.replicas", Some(value.as_str()))];
                try_request(admin.alter_configs(topic, change)).await;
            }
            Act::SetDurability(topic, durability) => {
                try_request(admin.alter_configs(topic, [("durability", Some(*durability))])).await;
            }
            Act::Wait => {}
        }
    }
}

/// Ignores the failure or timeout of an admin request, because both are possible during faults.
async fn try_request<T: fmt::Debug, E: fmt::Display>(request: impl Future<Output = Result<T, E>>) {
    match tokio::time::timeout(WAIT_TIMEOUT, request).await {
        Ok(Ok(done)) => println!("      {done:?}"),
        Ok(Err(error)) => println!("      {error}"),
        Err(_) => println!("      no response"),
    }
}

fn quick(index: usize, config: &mut BrokerConfig) {
    highwater_tests::embedded::quick(index, config);
    config.healing.after = Some(Duration::from_secs(4));
    config.healing.leader_balance_interval = Some(Duration::from_secs(3));
}

fn number(variable: &str) -> Option<u64> {
    let value = std::env::var(variable).ok()?;
    Some(value.parse().expect("a number"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_faults_lose_no_acknowledged_record() {
    let seed = number("HIGHWATER_SEED").unwrap_or_else(|| {
        let since = SystemTime::UNIX_EPOCH.elapsed().unwrap();
        since.as_nanos() as u64 % 1_000_000
    });
    let seconds = number("HIGHWATER_SWARM_SECONDS").unwrap_or(SECONDS);
    println!("HIGHWATER_SEED={seed} HIGHWATER_SWARM_SECONDS={seconds}");
    let mut cluster = start_cluster(BROKERS, quick).await.unwrap();
    let health = Health::of(cluster.addresses(), DEADLINE).await;
    let mut loads = Vec::new();
    for (topic, durability, partitions) in TOPICS {
        let configs = [
            ("durability", durability),
            ("segment.bytes", "256KiB"),
            ("max.message.bytes", "64KiB"),
        ];
        health.create(topic, partitions, &configs).await;
        loads.push(Workload::start(cluster.addresses(), topic, partitions, 2).await);
    }
    let mut swarm = Swarm {
        random: Random::new(seed),
        up: [true; BROKERS],
        extra: Vec::new(),
        created: 0,
    };
    let admin = health.client().admin();
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(seconds) {
        let act = swarm.choose();
        println!("{:>6} ms {act:?}", began.elapsed().as_millis());
        swarm.carry_out(&act, &mut cluster, &admin).await;
        let pause = *swarm.random.one_of(&[0, 0, 50, 200, 500, 1000, 2000]);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    println!("{:>6} ms the faults are over", began.elapsed().as_millis());
    cluster.restart_all().await.unwrap();
    for ((topic, _, _), load) in TOPICS.iter().zip(&loads) {
        health.whole(topic).await;
        load.progress(100, DEADLINE).await;
    }
    println!("{:>6} ms whole", began.elapsed().as_millis());
    for topic in &swarm.extra {
        // If the creation of a topic was not confirmed, the topic may not exist.
        if admin.describe_topic(topic).await.is_ok() {
            health.whole(topic).await;
        }
    }
    for load in loads {
        let outcome = load.stop().await;
        outcome.print();
        outcome.check(cluster.addresses()).await;
    }
    cluster.shutdown().await.unwrap();
}
