//! Logs agree with each other, and each log is consistent with its own epochs.
//!
//! - R3: two replicas agree on all records below both their high watermarks; and if they agree on offset
//!   and epoch of a batch, they agree on everything before it.
//!   For all replicas a, b and offsets o < min(hw(a), hw(b)): log(a)[o] = log(b)[o].
//! - R4: every batch of an epoch was appended by the leader of that epoch: for each partition, epoch and
//!   base offset there is one batch, whatever replica it is found on.
//! - R9: the offsets in a log have no gaps, epochs never decrease, and the leader epoch cache of the log matches its
//!   batches.
//! - R13: a log is never truncated below its own high watermark, not even after an unclean election.
//! - S1, S4: after a crash, a log is a prefix of its earlier contents and includes everything below
//!   its durable end.

use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_replica::key::Key;
use highwater_storage::{Damage, Log};

use super::{Fact, Oracle, Shadow};
use crate::message::Name;

impl Oracle {
    /// Recovery refuses a log as damaged. Only the wrong disk damages durable data.
    pub(crate) fn on_damaged(&mut self, node: usize, damage: &Damage) {
        if !self.has_damaged_disk(node) {
            self.broken("S1", format!("broker {node} finds damage: {damage}"));
        }
    }

    /// A log was opened after a crash or a shutdown, could not be opened (`None`), or was created.
    pub(crate) fn on_opened(&mut self, node: usize, key: Key, log: Option<&Log>) {
        let Some(log) = log.filter(|log| self.find_damage(node, key, log).is_none()) else {
            self.on_removed(node, key);
            return;
        };
        let found = match self.read(key, log, log.log_start()) {
            Ok(found) => found,
            Err(error) => return self.broken("S1", error),
        };
        let facts = found.facts;
        if self.is_doubtful(node, key) {
            // The log may be any earlier one.
            self.on_removed(node, key);
        }
        let is_unsure = self.unsure.contains(&node) || self.is_doubtful(node, key);
        let shadow = self.shadows.entry((node, key)).or_default();
        let end = log.end().get();
        let start = log.log_start().get();
        let known = shadow.batches.iter().filter(|fact| fact.next > start);
        let is_prefix = facts
            .iter()
            .zip(known.clone())
            .all(|(found, known)| found == known)
            && (is_unsure || facts.len() <= known.count());
        let durable = if is_unsure { 0 } else { shadow.durable };
        let start_before = shadow.start;
        let (before, lost_some) = (shadow.end(), end < shadow.end());
        if lost_some {
            let gone = shadow.batches.iter().filter(|fact| fact.base >= end);
            shadow.lost.extend(gone);
        }
        shadow.batches = facts;
        shadow.records = found.records.into_iter().collect();
        shadow.start = start;
        shadow.empty_end = end;
        shadow.durable = log.durable_end().get();
        shadow.high_watermark = 0;
        if !is_prefix {
            self.broken("S1", format!(
                    "broker {node} found other records than it had: {log:?}, which began at {start_before} and ended at {before}"
                ));
        } else if end < durable {
            let what = format!(
                "broker {node} had synced up to {durable} of {before} and found {end}: {log:?}"
            );
            self.broken("S4", what);
        }
        self.check_epochs(node, key, log);
        if !is_unsure {
            self.check_evidence(node, key);
        }
        self.check_keys(node, key);
    }

    /// A log may have grown or been truncated. `restarted`: it was emptied in between.
    pub(crate) fn on_log(&mut self, node: usize, key: Key, log: &Log, restarted: bool) {
        let (start, end) = (log.log_start().get(), log.end().get());
        let shadow = self.shadows.entry((node, key)).or_default();
        shadow.durable = log.durable_end().get();
        if restarted {
            shadow.batches.clear();
            shadow.records.clear();
            shadow.empty_end = start;
            shadow.start = start;
            shadow.high_watermark = 0;
            shadow.evidence_end = 0;
        }
        if start > shadow.start {
            let gone = shadow.batches.partition_point(|fact| fact.next <= start);
            shadow.batches.drain(..gone);
            shadow.start = start;
            shadow.empty_end = shadow.empty_end.max(start);
        }
        if end < shadow.end() {
            let high_watermark = shadow.high_watermark;
            let kept = shadow.batches.partition_point(|fact| fact.next <= end);
            shadow.batches.truncate(kept);
            shadow.records.split_off(&end);
            shadow.empty_end = end;
            shadow.high_watermark = high_watermark.min(end);
            if end < high_watermark {
                let what =
                    format!("broker {node} cut {log:?} below its high watermark {high_watermark}");
                self.broken("R13", what);
            }
            self.check_evidence(node, key);
            self.check_epochs(node, key, log);
            return;
        }
        if end > shadow.end() {
            let from = Offset::new(shadow.end().max(start));
            match self.read(key, log, from) {
                Ok(found) => {
                    self.on_appended(node, key, &found.facts);
                    let shadow = self.shadows.entry((node, key)).or_default();
                    shadow.records.extend(found.records);
                    if found.is_changed {
                        self.check_keys(node, key);
                    }
                }
                Err(error) => self.broken("R9", error),
            }
            self.check_epochs(node, key, log);
        }
    }

    /// A log went offline, after it had appended `taken_in`. `end` is its end in memory. This is lower than before if
    /// the disk failed during a truncation or a restart of the log. The next start may then find the old log, the
    /// shorter one, or something in between.
    pub(crate) fn on_failed(
        &mut self,
        node: usize,
        key: Key,
        (taken_in, restarted): (&[u8], bool),
        end: Offset,
    ) {
        let shadow = self.shadows.entry((node, key)).or_default();
        shadow.durable = shadow.durable.min(end.get());
        if restarted {
            shadow.high_watermark = 0;
        }
        let high_watermark = shadow.high_watermark;
        if end.get() < high_watermark {
            let what = format!(
                "broker {node} cut {} to {end}, below its high watermark {high_watermark}, and failed",
                Name(key)
            );
            return self.broken("R13", what);
        }
        let mut facts = match self.facts_in(key, taken_in, 0) {
            Ok(found) => found.facts,
            Err(error) => return self.broken("R9", error),
        };
        // A log that was emptied before the first of these batches has appended none of them.
        let first = facts.first().map(|fact| fact.base);
        let Some(first) = first.filter(|first| !restarted || *first <= end.get()) else {
            return;
        };
        let shadow = self.shadows.entry((node, key)).or_default();
        if restarted {
            shadow.batches.clear();
            shadow.empty_end = first;
            shadow.start = first;
            // The restart is durable, and nothing after it is.
            shadow.durable = first;
            shadow.evidence_end = 0;
        }
        let end = shadow.end();
        facts.retain(|fact| fact.base >= end);
        self.on_appended(node, key, &facts);
    }

    fn on_appended(&mut self, node: usize, key: Key, facts: &[Fact]) {
        for fact in facts {
            let Some(shadow) = self.shadows.get_mut(&(node, key)) else {
                return;
            };
            let last = shadow.batches.last().copied();
            let end = shadow.end();
            let is_first = last.is_none();
            shadow.batches.push(*fact);
            if !is_first && fact.base != end {
                let what = format!("broker {node}: {fact:?} does not follow {last:?}");
                self.broken("R9", what);
            }
            if last.is_some_and(|last| last.epoch > fact.epoch) {
                let what = format!("broker {node}: {fact:?} has an earlier epoch than {last:?}");
                self.broken("R9", what);
            }
            let before = last.map(|last| (last.epoch, last.base));
            let is_trimmed = self.truths.get(&key).is_some_and(|truth| truth.is_trimmed);
            // The batch before the first one of a log may be in the store.
            let may_be_first = (1..=self.truth(key).stored.reached).contains(&fact.base);
            let known = self
                .truth(key)
                .appended
                .entry((fact.epoch, fact.base))
                .or_insert((*fact, before));
            let (known, known_before) = *known;
            if known != *fact {
                let what = format!("broker {node} has {fact:?}, its leader appended {known:?}");
                self.broken("R4", what);
            } else if known_before != before
                && !is_trimmed
                && !(may_be_first && known_before.and(before).is_none())
            {
                let what = format!(
                    "broker {node} has {fact:?} after {before:?}, others after {known_before:?}"
                );
                self.broken("R3", what);
            }
            self.check_sequence(node, key, *fact);
        }
    }

    /// Checks that the leader epoch cache of a log matches its batches.
    fn check_epochs(&mut self, node: usize, key: Key, log: &Log) {
        let Some(shadow) = self.shadows.get(&(node, key)) else {
            return;
        };
        if let Some(wrong) = wrong_epoch(shadow, log) {
            self.broken("R9", format!("broker {node}: {wrong} in {log:?}"));
        }
    }
}

/// Checks the last three epochs that have records.
fn wrong_epoch(shadow: &Shadow, log: &Log) -> Option<String> {
    let mut next_start = log.end().get();
    let mut batches = &shadow.batches[..];
    for _ in 0..3 {
        let last = batches.last()?;
        let first = batches.partition_point(|fact| fact.epoch < last.epoch);
        let found = log.end_offset_for(LeaderEpoch::new(last.epoch))?;
        if found.epoch.get() != last.epoch || found.end_offset.get() != next_start {
            return Some(format!(
                "epoch {} ends at {next_start}, the log says {found:?}, its last batches are {:?}",
                last.epoch,
                &shadow.batches[first..]
            ));
        }
        next_start = batches[first].base;
        batches = &batches[..first];
    }
    None
}
