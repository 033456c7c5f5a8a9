//! Simulates a whole cluster in one thread and virtual time, with all kinds of faults.
//!
//! It runs the code of the product: the decisions of `highwater-cluster` (controller, cluster image, broker
//! registry, leaders, followers), the replicas of `highwater-replica`, and the logs of `highwater-storage` on a disk in
//! memory that can lose power. Events replace the tasks, sockets and clocks of the broker, with the same steps in the
//! same order. The metadata log is a model of Raft's guarantees (`quorum`). All randomness comes from the seed, so the
//! same seed repeats the same run.
//!
//! - [`plan`] the cluster and the faults that belong to a seed
//! - `cluster` the main loop; `schedule` its events; `network` and `message` the traffic; `clock`, `node` the machines
//! - `quorum` the metadata log; `controller` the decisions; `comparisons` its questions about logs
//! - `broker` the life cycle of brokers; `deaths` their reports after a restart; `replicas` their replicas; `fetching` replication between leaders and
//!   followers; `replication` ISR proposals of leaders to the controller; `client` producers and readers, `serving` their
//!   requests at the leader
//! - `racks` readers that read from followers
//! - `peer_leases` pings, grants and early fencings
//! - `probes` the check results about links and disks; `ailments` faults that last; `trials` the part of a run that has them
//! - `transactor` producers with transactions; `verification` the leaders' questions to coordinators; `markers` the ends of
//!   transactions in partitions
//! - `cleaner` the compaction of logs; `journal` the journals of brokers
//! - `tiering` tiered storage on brokers; `store` its object store
//! - `coordinators` the coordinators on brokers; `members` consumer groups; `counters` a small state machine in place of
//!   the groups, whose clients notice more
//! - `queues` a queue on brokers; `workers` its clients; `holds` the default retention beside it
//! - `faults` the faults; `lone_faults` one at a time, with limits on its effect; `watch` and `invariants` the checks
//! - `wrong_disk` the damages to the disk of one broker; `volumes` its failed mounts; `wall_clocks` its wrong clock, the cluster's time, and retention
//! - [`trace`] the log of a run
#![forbid(unsafe_code)]

mod ailments;
mod broker;
mod cleaner;
mod client;
mod clock;
mod cluster;
mod comparisons;
mod controller;
mod coordinators;
mod counters;
mod deaths;
mod faults;
mod fetching;
mod holds;
mod invariants;
mod journal;
mod lone_faults;
mod markers;
mod members;
mod message;
mod network;
mod node;
mod peer_leases;
pub mod plan;
mod probes;
mod queues;
mod quorum;
mod racks;
mod replicas;
mod replication;
mod schedule;
mod serving;
mod store;
mod tiering;
pub mod trace;
mod transactor;
mod trials;
mod verification;
mod volumes;
mod wall_clocks;
mod watch;
mod workers;
mod wrong_disk;

use std::panic::{AssertUnwindSafe, catch_unwind};

pub use invariants::{QueueUse, TierUse, Violation};
pub use journal::JournalUse;

use cluster::Cluster;
use highwater_replica::panics;
use plan::Plan;

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The first violation, if there was one.
    pub violation: Option<Violation>,
    /// Hash of the whole trace.
    pub trace_hash: u64,
    /// Number of lines in the whole trace.
    pub trace_lines: u64,
    /// The last lines of the trace.
    pub last: Vec<String>,
    /// Number of committed batches.
    pub committed: usize,
    /// Number of batches that were acknowledged with `acks=all`.
    pub acknowledged: usize,
    /// Number of batches that producers gave up with unknown outcome, because a leader did not know the preceding ones.
    pub given_up: usize,
    /// Number of responses that clients got from coordinators.
    pub counted: usize,
    /// Number of offsets that members of groups committed or read.
    pub grouped: usize,
    /// Number of partitions in which groups have kept their offsets through a long pause.
    pub paused: usize,
    /// Number of transactions that producers have committed.
    pub transacted: usize,
    /// Number of those with the first protocol.
    pub transacted_by_older: usize,
    /// Number of records that compaction has removed from replicas.
    pub compacted: u64,
    /// Number of brokers that were fenced because their grantors gave them up.
    pub fenced_early: usize,
    /// Number of times that the controller replaced a leader which lacked a healthy set.
    pub replaced: usize,
    /// For how long writes were demanded while faults lasted, in ms.
    pub promised_ms: u64,
    /// Number of responses with records that readers got from followers.
    pub follower_reads: usize,
    /// Number of topics that were created with more replicas than there were active brokers.
    pub created_short_handed: usize,
    /// Number of times that retention deleted records.
    pub expired: usize,
    /// Number of damages to the wrong disk.
    pub damages: usize,
    /// Number of times that a data directory replaced another.
    pub replacements: usize,
    /// Number of elections that passed over a log which such a damage had left incomplete.
    pub overruled: usize,
    /// The run ended early, because the wrong broker had to lead without a comparison, or had the only clock.
    pub is_excused: bool,
    /// What the journals have done.
    pub journal: JournalUse,
    /// What tiered storage has done.
    pub tier: TierUse,
    /// What the queue has done.
    pub queue: QueueUse,
    /// Elapsed virtual time in ms.
    pub virtual_ms: u64,
}

impl Outcome {
    /// The command that repeats the run.
    #[must_use]
    pub fn command(&self) -> String {
        format!("cargo run -p highwater-simulation -- --seed {}", self.seed)
    }
}

/// Runs one seed. A panic during the run counts as a violation.
#[must_use]
pub fn run(seed: u64, is_printed: bool) -> Outcome {
    run_plan(seed, Plan::of(seed), is_printed)
}

/// Like [`run`], with a custom plan.
#[must_use]
pub fn run_plan(seed: u64, plan: Plan, is_printed: bool) -> Outcome {
    let mut cluster = Cluster::new(seed, plan, is_printed);
    let contained = panics::contained();
    let ran = catch_unwind(AssertUnwindSafe(|| cluster.run()));
    let violation = match ran {
        Ok(()) if panics::contained() > contained => Some(Violation {
            rule: "panic",
            what: "a coordinator panicked".to_owned(),
        }),
        Ok(()) => cluster.oracle.violation().cloned(),
        Err(panic) => {
            let text = panic
                .downcast_ref::<String>()
                .cloned()
                .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
            Some(Violation {
                rule: "panic",
                what: text.unwrap_or_default(),
            })
        }
    };
    Outcome {
        seed,
        violation,
        trace_hash: cluster.trace.hash(),
        trace_lines: cluster.trace.count(),
        last: cluster.trace.last(),
        committed: cluster.oracle.committed(),
        acknowledged: cluster.oracle.acknowledged(),
        given_up: cluster.oracle.reached.given_up,
        counted: cluster.oracle.reached.counted,
        grouped: cluster.oracle.reached.grouped,
        paused: cluster.oracle.reached.paused,
        transacted: cluster.oracle.transacted().0,
        transacted_by_older: cluster.oracle.transacted().1,
        compacted: cluster.oracle.reached.compacted,
        fenced_early: cluster.oracle.reached.fenced_early,
        replaced: cluster.oracle.reached.replaced,
        promised_ms: cluster.oracle.reached.promised_ms,
        follower_reads: cluster.oracle.reached.follower_reads,
        expired: cluster.oracle.reached.expired,
        created_short_handed: cluster.oracle.reached.created_short_handed,
        damages: cluster.wrong_disk.damages,
        replacements: cluster.volumes.replacements,
        overruled: cluster.wrong_disk.overruled,
        is_excused: cluster.oracle.is_excused,
        journal: cluster.journal_use(),
        tier: cluster.oracle.tier_use,
        queue: cluster.oracle.queue.used,
        virtual_ms: cluster.now,
    }
}
