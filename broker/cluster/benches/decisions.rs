//! The time that one decision of the periodic work takes in a cluster of 30,000 partitions.
//!
//! The active controller decides while it holds the lock that heartbeats need, so a slow decision delays them:
//!
//! ```text
//! cargo bench -p highwater-cluster --bench decisions
//! ```
//!
//! The plan for an added broker is not part of a decision, but its waves are.
#![allow(clippy::unwrap_used, reason = "a step that fails ends the benchmark")]

use std::time::{Duration, Instant};

use highwater_cluster::controller::active::AddedBrokers;
use highwater_cluster::controller::active::{ActiveController, PolicySettings, Situation, Tick};
use highwater_cluster::placement::healing::HealingSettings;
use highwater_protocol::ids::{BrokerEpoch, IncarnationId};
use highwater_protocol::messages::BrokerHeartbeatRequest;

use cluster::{Cluster, DRAINING, node};

#[allow(dead_code, reason = "the tests of the planners use the rest")]
#[path = "../tests/cluster/planners/cluster.rs"]
mod cluster;

const BROKERS: u32 = 6;
const TOPICS: u32 = 30;
const PARTITIONS: u32 = 1000;
const SESSION_MS: u64 = 6000;
const TICK_MS: u64 = 500;

/// Longest time for which a decision may delay a heartbeat: far less than a session.
const DECISION_MAX: Duration = Duration::from_millis(SESSION_MS / 20);

struct Bed {
    cluster: Cluster,
    policy: ActiveController,
    now_ms: u64,
    index: u64,
    idle_since_ms: Option<u64>,
    alive: Vec<u32>,
}

impl Bed {
    fn new() -> Self {
        let mut cluster = Cluster::without_racks(BROKERS as usize);
        for topic in 0..TOPICS {
            let replicas: Vec<_> = (0..PARTITIONS)
                .map(|partition| {
                    (0..3)
                        .map(|at| node((partition + at) % BROKERS + 1))
                        .collect()
                })
                .collect();
            cluster.topic(&format!("t{topic}"), &replicas);
        }
        let settings = PolicySettings {
            session_ms: SESSION_MS,
            voters: 3,
            healing: HealingSettings {
                after_ms: Some(10_000),
                moves_max: 10,
                disk_percent_max: 90,
            },
            balance_on_add: true,
            balance_disk_percent: Some(80),
            leader_balance_ms: Some(5000),
            isr_min_default: None,
        };
        Self {
            cluster,
            policy: ActiveController::new(node(1), IncarnationId::from_bytes([1; 16]), settings),
            now_ms: 100_000,
            index: 1000,
            idle_since_ms: None,
            alive: (1..=BROKERS).collect(),
        }
    }

    /// Lets time pass. Returns the time that the longest decision took.
    #[allow(clippy::disallowed_methods, reason = "the time is what this measures")]
    fn pass(&mut self, ms: u64) -> Duration {
        let mut longest = Duration::ZERO;
        for _ in 0..ms / TICK_MS {
            self.now_ms += TICK_MS;
            self.beat();
            let mut next = Some(Tick::begin(self.idle_since_ms, self.now_ms));
            while let Some(tick) = next {
                let now = Situation {
                    term: Some(1),
                    image: &self.cluster.image,
                    index: self.index,
                    now_ms: self.now_ms,
                };
                let began = Instant::now();
                let decision = self.policy.on_tick(&now, tick).unwrap();
                longest = longest.max(began.elapsed());
                for record in &decision.records {
                    self.cluster.apply(record);
                    self.index += 1;
                }
                next = decision.reply.next;
            }
            let now = Situation {
                term: Some(1),
                image: &self.cluster.image,
                index: self.index,
                now_ms: self.now_ms,
            };
            if let Some(added) = AddedBrokers::find(&mut self.policy, &now)
                && let Some(shares) = added.plan(&self.policy, &now)
            {
                shares.begin(&mut self.policy);
            }
            self.idle_since_ms = Some(self.now_ms);
        }
        longest
    }

    fn beat(&mut self) {
        for id in &self.alive {
            let request = BrokerHeartbeatRequest {
                node_id: node(*id),
                broker_epoch: BrokerEpoch::new(u64::from(*id)),
                metadata_index: self.index,
                wants_fence: false,
                wants_shutdown: false,
                offline: Vec::new(),
                to_rebuild: Vec::new(),
                log_bytes: 1 << 30,
                disk_free_bytes: 1 << 40,
                disk_total_bytes: 1 << 41,
                clock: None,
                disk: None,
                settings: None,
            };
            let now = Situation {
                term: Some(1),
                image: &self.cluster.image,
                index: self.index,
                now_ms: self.now_ms,
            };
            self.policy.on_heartbeat(&now, &request).unwrap();
        }
    }
}

/// The longest decision of each event.
fn longest_decisions() -> [Duration; 5] {
    let mut lost = Bed::new();
    let quiet = lost.pass(20_000);
    lost.alive.pop();
    let fenced = lost.pass(8000);
    let rebuilt = lost.pass(20_000);

    let mut drained = Bed::new();
    drained.pass(20_000);
    drained.cluster.set(2, DRAINING);

    let mut added = Bed::new();
    added.pass(20_000);
    added.cluster.join(BROKERS + 1, None);
    added.alive.push(BROKERS + 1);
    [
        quiet,
        fenced,
        rebuilt,
        drained.pass(5000),
        added.pass(10_000),
    ]
}

fn main() {
    let rounds: Vec<_> = (0..7).map(|_| longest_decisions()).collect();
    let events = [
        "quiet",
        "a broker is fenced",
        "its replicas are rebuilt",
        "a broker is drained",
        "a broker is added",
    ];
    for (at, event) in events.iter().enumerate() {
        // The shortest: what other load on the machine does not explain.
        let best = rounds.iter().map(|round| round[at]).min().unwrap();
        println!("{event}: {best:.1?}");
        assert!(best <= DECISION_MAX, "{event}: {best:?}");
    }
}
