//! A cluster of processes with a load on one topic, as the common frame of tests with faults.

use std::time::{Duration, Instant};

use highwater_client::{Election, PartitionId, PartitionName, TopicDescription, TopicId};
use highwater_verify::event::Phase;

use crate::cluster_process::ClusterProcess;
use crate::health::{Health, is_led_by_others, node};
use crate::waiting::DEADLINE;
use crate::workload::Workload;

/// The topic of the load.
pub const TOPIC: &str = "t";

/// Number of rounds of a test, unless `HIGHWATER_CHAOS_ROUNDS` is set.
const ROUNDS: u32 = 1;

/// How often a test goes through its faults: `HIGHWATER_CHAOS_ROUNDS`.
///
/// # Panics
/// When the variable is no number.
#[must_use]
pub fn rounds() -> u32 {
    let rounds = std::env::var("HIGHWATER_CHAOS_ROUNDS").ok();
    rounds.map_or(ROUNDS, |rounds| {
        rounds.parse().expect("HIGHWATER_CHAOS_ROUNDS is a number")
    })
}

/// Time for which a leader that hands over cleanly ([`Scene::give_lead`]) may still answer readers,
/// until it has applied the change. A third of the quick session.
const HANDOVER_MS_MAX: u64 = 500;

/// Shorter times without an acknowledgement are normal.
const PAUSE_SHOWN_MS: f64 = 100.0;

/// A topic, and the records to write.
#[derive(Debug, Clone, Copy)]
pub struct Plan<'a> {
    /// Partitions of the topic, three replicas each.
    pub partitions: u32,
    /// Settings of the topic.
    pub configs: &'a [(&'a str, &'a str)],
    /// Minimum size of a value.
    pub value_bytes: usize,
}

impl<'a> Plan<'a> {
    /// A plan with values of 100 bytes.
    #[must_use]
    pub const fn new(partitions: u32, configs: &'a [(&'a str, &'a str)]) -> Self {
        Self {
            partitions,
            configs,
            value_bytes: 100,
        }
    }
}

/// A cluster under load. Faults are noted in the logs of the affected brokers.
#[derive(Debug)]
pub struct Scene {
    /// The brokers.
    pub cluster: ClusterProcess,
    /// The observed state of the cluster.
    pub health: Health,
    /// The load, with separate producers for each partition.
    pub load: Workload,
    /// Id of the topic.
    pub topic_id: TopicId,
    partitions: u32,
}

impl Scene {
    /// Creates the topic and starts the load.
    ///
    /// # Panics
    /// When the load does not start.
    pub async fn set_up(cluster: ClusterProcess, plan: Plan<'_>) -> Self {
        let health = Health::of(cluster.seeds(), DEADLINE).await;
        health.create(TOPIC, plan.partitions, plan.configs).await;
        let mut writes = highwater_verify::Plan::new(TOPIC, plan.partitions);
        writes.value_bytes = plan.value_bytes;
        // If one broker leads every partition, only one partition may make progress at a time.
        writes.in_flight = 8 * plan.partitions as usize;
        writes.rules.stale_ms_max = HANDOVER_MS_MAX;
        let load = Workload::start_plan(cluster.seeds(), writes).await;
        Self::with_load(cluster, health, load).await
    }

    /// Waits for the first records of a load on [`TOPIC`].
    pub async fn with_load(cluster: ClusterProcess, health: Health, load: Workload) -> Self {
        load.progress(300, DEADLINE).await;
        let topic = health.client().admin().describe_topic(TOPIC).await;
        let topic = topic.expect("it was created");
        Self {
            topic_id: topic.topic_id,
            cluster,
            health,
            load,
            partitions: topic.partitions.len() as u32,
        }
    }

    /// Records the start of a fault in the history of the load and in the log of the affected
    /// broker.
    pub fn fault(&self, fault: &str, broker: usize) {
        self.note(fault, broker, Phase::Installed);
    }

    /// Records the end of a fault.
    pub fn lifted(&self, fault: &str, broker: usize) {
        self.note(fault, broker, Phase::Healed);
    }

    fn note(&self, fault: &str, broker: usize, phase: Phase) {
        self.cluster.note(broker, &format!("{fault}: {phase:?}"));
        self.load_fault(fault, broker, phase);
    }

    fn load_fault(&self, fault: &str, broker: usize, phase: Phase) {
        let target = format!("broker {}", broker + 1);
        self.load.note_fault(fault, &target, phase);
    }

    /// SIGKILL.
    pub fn kill(&mut self, broker: usize) {
        self.load_fault("killed", broker, Phase::Installed);
        self.cluster.kill(broker);
    }

    /// Starts a broker again that was killed.
    pub fn restart(&mut self, broker: usize) {
        tokio::task::block_in_place(|| self.cluster.restart(broker));
        self.load_fault("killed", broker, Phase::Healed);
    }

    /// SIGSTOP.
    pub fn pause(&self, broker: usize) {
        self.load_fault("paused", broker, Phase::Installed);
        self.cluster.pause(broker);
    }

    /// SIGCONT.
    pub fn resume(&self, broker: usize) {
        self.cluster.resume(broker);
        self.load_fault("paused", broker, Phase::Healed);
    }

    /// All partitions of the topic.
    #[must_use]
    pub fn partitions(&self) -> Vec<u32> {
        (0..self.partitions).collect()
    }

    /// Waits until every partition has acknowledged `more` records.
    ///
    /// # Panics
    /// When one does not in time.
    pub async fn progress(&self, more: u64) {
        let all = self.partitions();
        self.load.progress_in(&all, more, DEADLINE).await;
    }

    /// Moves the leadership of a partition to a broker.
    ///
    /// # Panics
    /// When it does not in time.
    pub async fn give_lead(&self, partition: u32, to: usize) {
        let began = Instant::now();
        let names = [PartitionName::new(TOPIC, PartitionId::new(partition))];
        loop {
            let admin = self.health.client().admin();
            let election = Election::Node(node(to));
            // It may already be the leader, or not be in sync yet. Only the result counts.
            let requested = admin.elect_leaders(election, Some(&names)).await;
            let led = self.health.led(TOPIC, partition).await;
            if led.leader == Some(node(to)) {
                return;
            }
            assert!(
                began.elapsed() < DEADLINE,
                "{to} does not lead: {requested:?}"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits, through the other brokers, until a broker leads nothing and is in no ISR.
    ///
    /// # Panics
    /// When that takes too long.
    pub async fn others_lead(&self, without: usize) -> TopicDescription {
        let is_so = |topic: &TopicDescription| is_led_by_others(topic, without);
        let what = "the others lead";
        self.until_seen_without(without, what, is_so).await
    }

    /// Waits until the topic is in the expected state, as seen by the other brokers.
    ///
    /// # Panics
    /// When that takes too long.
    pub async fn until_seen_without(
        &self,
        without: usize,
        what: &str,
        is_so: impl Fn(&TopicDescription) -> bool,
    ) -> TopicDescription {
        let seeds = self.cluster.seeds_without(without);
        let elsewhere = Health::of(&seeds, DEADLINE).await;
        elsewhere.until(TOPIC, what, is_so).await
    }

    /// Waits until the cluster is healthy and makes progress, ends the load, and checks the
    /// history. The unavailability caused by each fault is printed, but not checked. Returns the
    /// cluster.
    ///
    /// # Panics
    /// When the cluster does not become healthy, or a check fails.
    pub async fn wind_up(self) -> ClusterProcess {
        let began = Instant::now();
        self.health.whole(TOPIC).await;
        let took_ms = began.elapsed().as_millis();
        println!("whole {took_ms} ms after the last fault");
        self.load.settle().await;
        self.progress(20).await;
        let outcome = self.load.stop().await;
        let verdict = outcome.check(self.cluster.seeds()).await;
        let windows = verdict.fault_windows.iter();
        for window in windows.filter(|window| window.max_ms >= PAUSE_SHOWN_MS) {
            println!(
                "{} ({}): longest time without an acknowledgement {:.0} ms, median of the \
                 partitions {:.0} ms",
                window.fault, window.target, window.max_ms, window.p50_ms
            );
        }
        self.cluster
    }
}
