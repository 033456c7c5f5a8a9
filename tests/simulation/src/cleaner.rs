//! The cleaner of every broker, which compacts logs: one after the other and in small steps, so that everything else
//! happens between two steps of a pass.

use std::sync::Arc;

use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::Timestamp;
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_storage::compaction;
use highwater_storage::compaction::cleaned;
use highwater_storage::{Compaction, CompactionStep};

use crate::cluster::Cluster;
use crate::message::Name;
use crate::node::Process;
use crate::schedule::Timer;

/// Time before logs are looked through again when none needed compaction, in ms.
const IDLE_MS: u64 = 30;
/// Memory for keys, in bytes. With none, a pass ends after each batch.
const MEMORY_BYTES: [usize; 2] = [0, 1 << 20];

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Cleaner {
    pass: Option<(Arc<Partition>, Compaction)>,
    /// The log that was compacted last.
    last: Option<Key>,
}

/// What a step of the cleaner has done to a log.
struct Cleaned {
    partition: Arc<Partition>,
    /// Whether the log may have other batches now.
    has_changed: bool,
    /// Number of records that a completed pass has removed.
    removed: Option<u64>,
}

impl Cluster {
    /// Begins a pass, or goes on with the present one.
    pub(crate) fn clean(&mut self, node: usize) {
        let pause = 1 + self.dice.below(self.plan.cleaning.pause_ms);
        let bytes = 1 + self.dice.below(self.plan.cleaning.step_bytes);
        let memory = MEMORY_BYTES[usize::from(!self.dice.one_in(4))];
        let now = self.expiry(node);
        let process = self.nodes[node].running_mut();
        let cleaned = go_on(process, bytes, now.stamp()).or_else(|| begin(process, now, memory));
        for partition in process.replicas.partitions.online() {
            let (key, end) = (partition.key(), cleaned::settled_end(partition.log()));
            self.oracle.on_settled_end(node, key, end, now.stamp());
        }
        let Some(cleaned) = cleaned else {
            return self.plan_timer(node, pause + IDLE_MS, Timer::Clean);
        };
        self.plan_timer(node, pause, Timer::Clean);
        let key = cleaned.partition.key();
        if let Some(removed) = cleaned.removed {
            let name = Name(key);
            self.note(format_args!(
                "{node} compacts {name}: {removed} records less"
            ));
            self.oracle.reached.compacted += removed;
        }
        // An offline log is not read any more. Reading takes operations of the disk, which may be its last ones.
        let is_doomed = self.nodes[node].is_doomed();
        if cleaned.has_changed && !is_doomed && cleaned.partition.offline_reason().is_none() {
            let log = cleaned.partition.log();
            // The topics of coordinators have a retention of their own.
            let is_internal = cleaned.partition.topic().as_str().starts_with("__");
            let kept_ms = if is_internal {
                0
            } else {
                self.plan.cleaning.tombstones_ms
            };
            self.oracle.on_cleaned(node, key, log, kept_ms);
        }
        self.touched.push((node, key));
    }
}

impl Cleaner {
    /// Ends the present pass, and removes what it has not completed.
    pub(crate) fn stop(&mut self) {
        self.pass = None;
    }
}

fn go_on(process: &mut Process, bytes: u64, now: Timestamp) -> Option<Cleaned> {
    let (partition, mut pass) = process.cleaner.pass.take()?;
    let before = partition.log().size_bytes();
    // After a failure, the log has what was compacted so far.
    let step = pass.step(bytes, now);
    let mut removed = None;
    match step {
        Ok(CompactionStep::Working { .. }) => {
            process.cleaner.pass = Some((Arc::clone(&partition), pass));
        }
        Ok(CompactionStep::Done(report)) => {
            partition.on_compacted();
            removed = Some(report.records_removed);
        }
        Ok(CompactionStep::Gone) | Err(_) => {}
    }
    let has_changed = removed.is_some() || partition.log().size_bytes() != before;
    Some(Cleaned {
        partition,
        has_changed,
        removed,
    })
}

/// Begins to compact the next log that needs it.
fn begin(process: &mut Process, now: ExpiryTime, memory: usize) -> Option<Cleaned> {
    process.engine.allow_compaction().ok()?;
    let mut all = process.replicas.partitions.online();
    all.retain(|partition| partition.clean_end().is_some() && !partition.is_retired());
    all.sort_by_key(|partition| partition.key());
    let next = all.partition_point(|partition| Some(partition.key()) <= process.cleaner.last);
    all.rotate_left(next);
    for partition in all {
        // If the disk fails, the log is offline, and the pass does not begin.
        let _ = compaction::roll_if_due(partition.log(), now.stamp());
        if let Ok(Some(pass)) = partition.begin_compaction(now, memory) {
            process.cleaner.last = Some(partition.key());
            process.cleaner.pass = Some((Arc::clone(&partition), pass));
            return Some(Cleaned {
                partition,
                has_changed: false,
                removed: None,
            });
        }
    }
    None
}
