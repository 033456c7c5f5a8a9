//! Committed, read and acknowledged records are preserved.
//!
//! - R1: the leader of the newest epoch has every record that was ever below any high watermark. Whenever replica l
//!   becomes the leader: committed ∩ [start(l), ∞) ⊆ log(l).
//! - R7: the record at a committed offset never changes: hw(r) = h means log(r)[o] = committed[o] for each o < h,
//!   forever.
//! - R8: a reader always gets the committed record of an offset.
//! - R14: when a leader's high watermark moves to h, `min.insync.replicas` replicas have written everything below h (to
//!   disk for `synced`), or have lost it since in a power failure.
//!
//! Only a declared unclean election replaces the committed records with those of the new leader.

use highwater_cluster::metadata::image::PartitionImage;
use highwater_protocol::transaction_record::TransactionResult;
use highwater_replica::key::Key;

use super::Oracle;

impl Oracle {
    /// A replica becomes the leader. Its log has already been checked.
    pub(crate) fn on_leader(
        &mut self,
        node: usize,
        life: u64,
        key: Key,
        partition: &PartitionImage,
    ) {
        let epoch = partition.leader_epoch.get();
        let Some(shadow) = self.shadows.get(&(node, key)) else {
            return;
        };
        let end = shadow.end();
        let start = shadow.start;
        let Some(truth) = self.truths.get_mut(&key) else {
            self.note_leader(node, life, key, epoch, end);
            return;
        };
        if partition.recovering {
            // From now on, this log is the reference.
            let log: Vec<_> = shadow.batches.clone();
            truth.committed.retain(|base, fact| {
                log.binary_search_by_key(base, |one| one.base)
                    .is_ok_and(|at| log[at] == *fact)
            });
            truth.high_watermark = truth.high_watermark.min(end);
            if truth.unclean_epoch == u32::MAX {
                truth.unclean_epoch = epoch;
                truth.newest.clear();
            }
        }
        let missing = truth
            .committed
            .range(start..)
            .find(|(base, fact)| shadow.starting_at(**base) != Some(*fact))
            .map(|(_, fact)| *fact);
        let is_newest = truth.leaders.keys().all(|other| *other <= epoch);
        if let Some(fact) = missing
            && is_newest
            && !truth.is_unclean
        {
            let what = format!(
                "broker {node} leads in epoch {epoch} with {end} records and lacks {fact:?}"
            );
            self.broken("R1", what);
        }
        self.note_leader(node, life, key, epoch, end);
        self.check_keys(node, key);
    }

    /// The high watermark of a replica moved forward.
    pub(super) fn on_committed_up_to(&mut self, node: usize, key: Key, from: u64, to: u64) {
        self.commit_dead_letters(node, key, from, to);
        let Some(shadow) = self.shadows.get(&(node, key)) else {
            return;
        };
        let truth = self.truths.entry(key).or_default();
        let (mut wrong, mut ended) = (None, Vec::new());
        let first = shadow.batches.partition_point(|fact| fact.next <= from);
        for fact in &shadow.batches[first..] {
            if fact.next > to {
                break;
            }
            let known = *truth.committed.entry(fact.base).or_insert(*fact);
            truth.on_keys_committed(fact);
            if fact.base >= truth.high_watermark {
                let end = truth.transactions.on_committed(fact);
                if let Some(Ok((deed, TransactionResult::Commit))) = end {
                    truth.on_transaction_committed(deed, 0..fact.base);
                }
                ended.extend(end);
            }
            // After an unclean election, a replica that starts reports the watermark of the records that were given up.
            if known != *fact && !truth.is_unclean {
                wrong = Some(format!(
                    "broker {node} takes {fact:?} for committed, {known:?} was committed there"
                ));
                break;
            }
        }
        truth.high_watermark = truth.high_watermark.max(to);
        let is_unclean = truth.is_unclean;
        if let Some(wrong) = wrong {
            self.broken("R7", wrong);
        }
        for ended in ended.into_iter().filter(|_| !is_unclean) {
            self.on_marker(key, ended);
        }
    }

    /// Checks that enough replicas have the records up to a leader's new high watermark.
    pub(super) fn check_holders(&mut self, node: usize, key: Key, to: u64, isr_min: usize) {
        let durability = self.durability_of(key);
        let shadow = self.shadows.get(&(node, key));
        let Some(&fact) = shadow.and_then(|shadow| shadow.ending_at(to)) else {
            return;
        };
        let holders = self.shadows.iter().filter(|((_, of), shadow)| {
            *of == key
                && ((shadow.written(durability) >= to && shadow.ending_at(to) == Some(&fact))
                    || shadow.start >= to
                    || shadow.lost.contains(&fact))
        });
        let holders = holders.count();
        if holders < isr_min {
            let what = format!(
                "broker {node} committed up to {to}, which {holders} replicas have of {isr_min}"
            );
            self.broken("R14", what);
        }
    }

    /// A reader received these records.
    pub(crate) fn on_shown(&mut self, key: Key, records: &[u8]) {
        let facts = match self.facts_in(key, records, 0) {
            Ok(found) => found.facts,
            Err(error) => return self.broken("R8", format!("a reader got no batch: {error}")),
        };
        let truth = self.truth(key);
        if let Some(stored) = facts
            .iter()
            .find_map(|fact| truth.stored.contradiction(fact))
        {
            return self.broken(
                "Y4",
                format!("a reader was shown {facts:?}, {stored:?} is stored"),
            );
        }
        if truth.is_unclean {
            return;
        }
        let wrong = facts
            .iter()
            .find(|fact| truth.committed.get(&fact.base) != Some(*fact));
        if let Some(fact) = wrong {
            let known = truth.committed.get(&fact.base).copied();
            let what = format!("a reader was shown {fact:?}, {known:?} is committed there");
            self.broken("R8", what);
        }
    }
}
