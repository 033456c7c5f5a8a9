//! Compacted logs.
//!
//! A compacted log has other batches than before, but they stand for the same offsets. So a batch that lost records, or
//! that covers others which are gone, counts as the original ones, and every other invariant applies to compacted logs as
//! well. The records are checked here:
//!
//! - L1: a record is missing only if a newer committed one has its key, or if it is a committed tombstone.
//! - L3: a deleted key never comes back: while a replica has a value, it has the tombstone as well.
//!   Records of a transaction count for these rules when it has committed. Those of aborted ones may go.
//! - L2 follows: read key by key, every replica gives the same map as the log that was never compacted.
//! - L4: offsets have no gaps, and a batch covers whole batches of one leader epoch.
//! - L5: a replica removes a tombstone only when it has known for `delete.retention.ms` that all replicas have compacted past it.
//!
//! A replica that is being filled may lack records whose newer ones it has not reached yet.
//!
//! An unclean election may lose the newest record of a key, and replicas may have different older ones. So afterwards L1 to
//! L3 apply to the keys that were written since. Whatever is lost, no replica gives up the records because of which it has
//! removed others.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use bytes::Bytes;
use highwater_protocol::ids::{Offset, Timestamp};
use highwater_protocol::record::{RecordIter, RecordLimits};
use highwater_protocol::record_batch::{BatchHeader, Batches};
use highwater_replica::key::Key;
use highwater_storage::Log;

use super::transactions::Part;
use super::{Deed, Fact, Oracle, Truth, read_records};
use crate::message::Name;

/// A record with a key; both are hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Keyed {
    key: u64,
    /// `None`: a tombstone.
    value: Option<u64>,
}

/// The batches of a log as they were appended, and the records that it still has.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) facts: Vec<Fact>,
    pub(super) records: Vec<(u64, Keyed)>,
    /// Whether compaction has changed any of the batches.
    pub(super) is_changed: bool,
}

/// What a replica has known of the settled end, by its own time in ms.
#[derive(Debug, Default)]
pub(super) struct Settled {
    /// The earliest time at which it had each settled end.
    since: BTreeMap<u64, i64>,
    /// Its latest time. A clock may be set back during a pass.
    now: i64,
}

impl Oracle {
    /// The cleaner or the retention of a broker has had a turn, at this time.
    pub(crate) fn on_settled_end(&mut self, node: usize, key: Key, end: Offset, now: Timestamp) {
        let settled = self.settled.entry((node, key)).or_default();
        let since = settled.since.entry(end.get()).or_insert(i64::MAX);
        *since = now.millis().min(*since);
        settled.now = now.millis().max(settled.now);
    }

    /// Checks L5 for a tombstone that no newer record replaces, and that a replica has removed.
    fn check_tombstone(&mut self, node: usize, key: Key, offset: u64, kept_ms: u64) {
        let age_ms = self.settled.get(&(node, key)).and_then(|settled| {
            let times = settled.since.range(offset + 1..).map(|(_, since)| *since);
            times.min().map(|since| settled.now.abs_diff(since))
        });
        if age_ms.unwrap_or(0) < kept_ms {
            let what = format!(
                "broker {node} removes the tombstone at {offset} of {}, which has been settled for {age_ms:?} ms",
                Name(key)
            );
            self.broken("L5", what);
        }
    }

    /// The batches of a log from an offset on.
    pub(super) fn read(&mut self, key: Key, log: &Log, from: Offset) -> Result<Found, String> {
        let bytes = read_records(log, from)?;
        self.facts_in(key, &bytes, from.get())
    }

    /// The batches in a response, or in a part of a log, that end behind `from`.
    pub(super) fn facts_in(&mut self, key: Key, bytes: &[u8], from: u64) -> Result<Found, String> {
        let truth = self.truths.entry(key).or_default();
        let mut found = Found::default();
        for batch in Batches::new(bytes) {
            let (header, batch) = batch.map_err(|error| error.to_string())?;
            let fact = Fact::of(&header, batch);
            self.queue.on_batch(key, fact, batch);
            if !truth.is_compacted {
                // A gap in the tier, whose records were deleted before it was turned on.
                let is_gap =
                    header.is_filler() && fact.next <= truth.trimmed_to.min(truth.stored.reached);
                found.facts.extend((!is_gap).then_some(fact));
                continue;
            }
            let records = keyed_records(&header, batch)?;
            // A marker that may go soon has another header.
            if header.has_every_offset() && header.delete_horizon().is_none() {
                truth.originals.insert((fact.epoch, fact.base), fact);
                let records = records.iter();
                let appended = records.map(|(offset, record)| ((fact.epoch, *offset), *record));
                truth.records.extend(appended);
                found.facts.push(fact);
            } else {
                found.is_changed = true;
                let originals = truth.covered_by(&fact)?;
                found
                    .facts
                    .extend(originals.into_iter().filter(|one| one.next > from));
            }
            found.records.extend(records);
        }
        Ok(found)
    }

    /// The cleaner has changed a log, whose tombstones must stay for at least `kept_ms`.
    pub(crate) fn on_cleaned(&mut self, node: usize, key: Key, log: &Log, kept_ms: u64) {
        let start = log.log_start();
        let found = match self.read(key, log, start) {
            Ok(found) => found,
            Err(error) => return self.broken("L4", format!("broker {node}: {error}")),
        };
        let has_transactions = self.truth(key).transactions.is_used();
        let shadow = self.shadows.entry((node, key)).or_default();
        let known = shadow
            .batches
            .partition_point(|fact| fact.next <= start.get());
        if found.facts != shadow.batches[known..] {
            let what = format!(
                "broker {node}: {} has other batches after it was compacted: {log:?}",
                Name(key)
            );
            return self.broken("L4", what);
        }
        let records: BTreeMap<_, _> = found.records.into_iter().collect();
        let removed = shadow.records.range(start.get()..);
        // A value of an aborted transaction goes without a newer one.
        let values = removed.filter(|(at, one)| {
            one.value.is_some() && !records.contains_key(at) && !has_transactions
        });
        for (offset, value) in values {
            let mut newer = records.range(offset + 1..shadow.high_watermark.max(offset + 1));
            if let Some((newer_offset, _)) = newer.find(|(_, record)| record.key == value.key) {
                shadow.evidence_end = shadow.evidence_end.max(newer_offset + 1);
            }
        }
        let is_replaced = |offset: u64, tombstone: &Keyed| {
            let mut newer = shadow
                .records
                .range(offset + 1..)
                .chain(records.range(offset + 1..));
            newer.any(|(_, record)| record.key == tombstone.key)
        };
        let expired = shadow.records.range(start.get()..).rfind(|(at, one)| {
            one.value.is_none() && !records.contains_key(at) && !is_replaced(**at, one)
        });
        let expired = expired.map(|(at, _)| *at).filter(|_| !has_transactions);
        shadow.records = records;
        self.check_keys(node, key);
        if let Some(offset) = expired {
            self.check_tombstone(node, key, offset, kept_ms);
        }
    }

    /// A log lost its end. Checks that it still has the records because of which it has removed others, unless it is empty
    /// and will be filled anew.
    pub(super) fn check_evidence(&mut self, node: usize, key: Key) {
        let Some(shadow) = self.shadows.get_mut(&(node, key)) else {
            return;
        };
        if shadow.batches.is_empty() {
            shadow.evidence_end = 0;
        }
        let (end, needed) = (shadow.end(), shadow.evidence_end);
        if end < needed {
            let what = format!(
                "broker {node} has {} up to {end}, and has removed records because of newer ones up to {needed}",
                Name(key)
            );
            self.broken("L1", what);
        }
    }

    /// Checks the records of a replica.
    pub(super) fn check_keys(&mut self, node: usize, key: Key) {
        let (Some(truth), Some(shadow)) = (self.truths.get(&key), self.shadows.get(&(node, key)))
        else {
            return;
        };
        // The results of transactions are those of the committed history. An unclean election changes it, and one of a
        // coordinator may give an identity again.
        let is_unclean = truth.is_unclean || self.decisions.is_unclean();
        let mut facts = shadow.batches.iter();
        if !truth.is_compacted || (is_unclean && facts.any(|fact| fact.part != Part::None)) {
            return;
        }
        let appended = shadow.batches.iter().flat_map(|fact| {
            let counts = truth.transactions.counts(fact);
            let records = truth
                .records
                .range((fact.epoch, fact.base.max(shadow.start))..(fact.epoch, fact.next));
            records.map(move |((epoch, offset), record)| (*epoch, *offset, *record, counts))
        });
        let appended: Vec<_> = appended.collect();
        let newest: HashMap<u64, (u32, u64)> = appended
            .iter()
            .filter(|(.., counts)| *counts == Some(true))
            .map(|(epoch, offset, record, _)| (record.key, (*epoch, *offset)))
            .collect();
        let end = shadow.end();
        let mut wrong = None;
        let mut present = 0;
        for (epoch, offset, record, counts) in &appended {
            let found = shadow.records.get(offset);
            present += usize::from(found.is_some());
            if *counts != Some(true) {
                if found.is_some_and(|found| found != record)
                    || (found.is_none() && counts.is_none())
                {
                    let what = format!("{record:?} at {offset} of a transaction is {found:?}");
                    wrong = Some(("L1", what));
                    break;
                }
                continue;
            }
            let (last_epoch, last) = newest[&record.key];
            let committed = truth.newest.get(&record.key).copied();
            let is_replaced_behind_end = committed >= Some(end);
            let may_be_lost = found.is_none() && *epoch < truth.unclean_epoch;
            if last_epoch < truth.unclean_epoch || may_be_lost {
                continue;
            }
            let rule = match found {
                Some(found) if found != record => "L1",
                Some(_) if is_replaced_behind_end || shadow.records.contains_key(&last) => continue,
                // Only a tombstone can be gone although it is the newest record of its key.
                Some(_) => "L3",
                None if committed > Some(*offset) => continue,
                None if committed == Some(*offset) && record.value.is_none() => continue,
                None => "L1",
            };
            let what = format!(
                "{record:?} at {offset} is {found:?}, the newest record of its key is at {last}"
            );
            wrong = Some((rule, what));
            break;
        }
        let others = shadow.records.range(shadow.start..).count();
        if wrong.is_none() && others != present {
            let what = format!("{others} records, of which {present} were appended");
            wrong = Some(("L1", what));
        }
        if let Some((rule, what)) = wrong {
            let what = format!(
                "broker {node} has {} from {} to {end}: {what}",
                Name(key),
                shadow.start
            );
            self.broken(rule, what);
        }
    }

    /// Whether the topic of a partition is compacted.
    pub(crate) fn is_compacted(&self, key: Key) -> bool {
        let truth = self.truths.get(&key);
        truth.is_some_and(|truth| truth.is_compacted)
    }
}

impl Truth {
    /// The original batches that a batch of a compacted log stands for. At the start of a log, it may begin within one.
    fn covered_by(&self, fact: &Fact) -> Result<Vec<Fact>, String> {
        let mut until_base = self
            .originals
            .range((fact.epoch, 0)..=(fact.epoch, fact.base));
        let first = until_base
            .next_back()
            .filter(|(_, first)| first.next > fact.base);
        let first = first.map_or(fact.base, |(_, first)| first.base);
        let originals = self
            .originals
            .range((fact.epoch, first)..(fact.epoch, fact.next));
        let originals: Vec<_> = originals.map(|(_, original)| *original).collect();
        let mut at = first;
        for original in &originals {
            if original.base != at {
                break;
            }
            at = original.next;
        }
        let is_same = fact.producer.is_none()
            || (originals.len() == 1 && originals[0].producer == fact.producer);
        if at == fact.next && is_same {
            Ok(originals)
        } else {
            Err(format!("{fact:?} stands for {originals:?}"))
        }
    }

    /// A batch is committed. Those of a transaction count later.
    pub(super) fn on_keys_committed(&mut self, fact: &Fact) {
        if fact.deed().is_none() {
            self.add_newest(fact);
        }
    }

    /// A transaction is committed.
    pub(super) fn on_transaction_committed(&mut self, deed: Deed, offsets: Range<u64>) {
        let facts = self.committed.range(offsets).map(|(_, fact)| *fact);
        let parts = facts.filter(|fact| fact.deed() == Some(deed));
        for fact in parts.collect::<Vec<_>>() {
            self.add_newest(&fact);
        }
    }

    fn add_newest(&mut self, fact: &Fact) {
        if fact.epoch < self.unclean_epoch {
            return;
        }
        let records = self
            .records
            .range((fact.epoch, fact.base)..(fact.epoch, fact.next));
        for ((_, offset), record) in records {
            let newest = self.newest.entry(record.key).or_default();
            *newest = (*newest).max(*offset);
        }
    }
}

fn keyed_records(header: &BatchHeader, batch: &[u8]) -> Result<Vec<(u64, Keyed)>, String> {
    if header.is_control {
        return Ok(Vec::new());
    }
    let records = RecordIter::new(Bytes::copy_from_slice(batch), RecordLimits::default());
    let mut keyed = Vec::new();
    for record in records.map_err(|error| error.to_string())? {
        let record = record.map_err(|error| error.to_string())?;
        let found = Keyed {
            key: hash(&record.key),
            value: record.value.as_ref().map(hash),
        };
        keyed.push((record.offset.get(), found));
    }
    Ok(keyed)
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
