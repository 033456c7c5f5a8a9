//! The journals of brokers. S1 and S4 check what they restore.

use highwater_storage::{Durability, Engine, EngineStats};

use crate::cluster::Cluster;

/// What the journals of a run have done.
#[derive(Debug, Clone, Copy, Default)]
pub struct JournalUse {
    /// Number of times that a journal was written from start to end.
    pub laps: usize,
    /// Number of requests that found a journal full.
    pub overflows: usize,
    /// Number of fences.
    pub fences: usize,
    /// Bytes that starts found only in a journal.
    pub restored_bytes: usize,
}

impl Cluster {
    /// Only the wrong disk damages a journal, and no fault affects a start.
    pub(crate) fn replay_journal(&mut self, node: usize, engine: &Engine) {
        let replayed = engine.replay_journal();
        let is_damaged = engine.stats().journal_was_damaged && !self.oracle.has_damaged_disk(node);
        if replayed.is_err() || is_damaged {
            let what = format!("broker {node} cannot replay all of its journal: {replayed:?}");
            self.oracle.broken("S1", what);
        }
    }

    /// Keeps the journal, and requests the syncs that timers would. With a journal, those of `synced` logs are rare.
    pub(crate) fn keep_journal_and_sync(&mut self, node: usize) {
        let has_journal = self.plan.journal_bytes > 0;
        let syncs_all = !has_journal || self.dice.one_in(4);
        let machine = &mut self.nodes[node];
        let process = machine.running();
        if has_journal {
            // If the disk fails, logs are synced directly.
            let _ = process.engine.allow_compaction();
            let _ = process.engine.keep_journal(Some(u64::MAX));
            // No clock tells what the disk is short of. Rounds last until the next call.
            process.engine.use_rounds(syncs_all);
        }
        for partition in process.replicas.partitions.online() {
            let log = partition.log();
            if syncs_all || log.options().durability == Durability::Replicated {
                log.request_flush();
            }
        }
        let (life, stats) = (process.life, process.engine.stats());
        machine.stats.insert(life, stats);
    }

    pub(crate) fn journal_use(&self) -> JournalUse {
        let all = || self.nodes.iter().flat_map(|node| node.stats.values());
        let sum = |of: &dyn Fn(&EngineStats) -> u64| all().map(of).sum::<u64>() as usize;
        JournalUse {
            laps: sum(&|stats| stats.journal_bytes / self.plan.journal_bytes.max(1)),
            overflows: sum(&|stats| stats.journal_overflows),
            fences: sum(&|stats| stats.journal_fences),
            restored_bytes: sum(&|stats| stats.journal_restored_bytes),
        }
    }
}
