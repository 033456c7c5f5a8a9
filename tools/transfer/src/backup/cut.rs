//! The end of a partition in a backup: the point in time, and the transactions that are open there.

use std::collections::{HashMap, HashSet};

use highwater_client::{ProducerEpoch, ProducerId, RecordRef, Timestamp};
use highwater_protocol::compacted_batch::{Remains, thin};
use highwater_protocol::record::{RecordLimits, UnpackedBatch};
use highwater_protocol::record_batch::BatchHeader;

/// The records of a batch that precede the first one after `until`. Unless that is everything, the partition ends with them.
pub(super) fn up_to(until: Option<Timestamp>, header: &BatchHeader, batch: &[u8]) -> Remains {
    let Some(until) = until.filter(|until| header.newest_timestamp() > Some(*until)) else {
        return Remains::Everything;
    };
    let mut is_before = !header.is_control;
    let remains = retain(batch, |record| {
        is_before &= record.timestamp <= until;
        is_before
    });
    remains.unwrap_or(Remains::Nothing)
}

/// The batch with only the records that `keep` accepts; `None` if its records cannot be read.
pub(super) fn retain(batch: &[u8], keep: impl FnMut(&RecordRef<'_>) -> bool) -> Option<Remains> {
    let unpacked = UnpackedBatch::open(batch, RecordLimits::default()).ok()?;
    thin(batch, &unpacked, keep).ok()
}

/// Follows the batches of a partition from which aborted ones were removed.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    /// The transactions without a marker so far.
    open: HashMap<ProducerId, Open>,
    /// The last committed transaction of each producer.
    committed: HashMap<ProducerId, Committed>,
    /// The offset of the marker of the last committed transaction.
    pub(super) last_marker: Option<u64>,
    /// Those of open transactions included.
    records: u64,
    /// What was written just after the end. Its transactions may have no record before it.
    pub(super) beyond: Beyond,
}

/// The transactions in the batches after the end of a partition.
#[derive(Debug, Default)]
pub(super) struct Beyond {
    /// The first one of each producer.
    first: HashMap<ProducerId, Open>,
    /// The earliest time of each producer's markers.
    decided: HashMap<ProducerId, Timestamp>,
    /// The producers with records after their last marker.
    open: HashSet<ProducerId>,
    /// The offset after the last batch.
    pub(super) end: u64,
}

impl Beyond {
    /// Takes the next batch into account.
    pub(super) fn add(&mut self, header: &BatchHeader) {
        self.add_marker(header);
        let has_records = header.is_transactional && !header.is_control && header.record_count > 0;
        if let Some(producer) = header.producer.filter(|_| has_records) {
            self.open.insert(producer.id);
            self.first.entry(producer.id).or_insert(Open {
                first: header.base_offset.get(),
                records: 0,
                epoch: producer.epoch,
                newest: header.max_timestamp,
            });
        }
    }

    /// Like [`Self::add`], for a batch that is too late to have records of a transaction in the backup.
    pub(super) fn add_marker(&mut self, header: &BatchHeader) {
        self.end = header.next_offset().get();
        if let Some(producer) = header.producer.filter(|_| header.is_control) {
            self.open.remove(&producer.id);
            let time = header.max_timestamp;
            let earliest = self.decided.entry(producer.id).or_insert(time);
            *earliest = time.min(*earliest);
        }
    }

    /// Whether all transactions of this producer have shown their markers.
    pub(super) fn has_ended(&self, producer: ProducerId) -> bool {
        self.decided.contains_key(&producer) && !self.open.contains(&producer)
    }
}

#[derive(Debug)]
struct Open {
    first: u64,
    records: u64,
    epoch: ProducerEpoch,
    newest: Timestamp,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Committed {
    /// The epoch of its records.
    pub(super) epoch: ProducerEpoch,
    /// The latest time of a marker in this epoch, if later transactions can have the same one, as in Kafka's first protocol.
    pub(super) shared_until: Option<Timestamp>,
}

/// Brokers before release 0.5 give each marker their own time. The markers of one transaction are then taken to be at most this
/// far apart, and those of the next one further.
const MARKER_SPREAD_MS: i64 = 3;

impl Committed {
    /// Whether a transaction of the same producer that another partition lacks can be this one, or an earlier one, of which the
    /// ledger knows no more. `previous` is the one before it there, and `decided` the time of its marker.
    fn may_be(&self, open: &Open, previous: Option<&Self>, decided: Option<Timestamp>) -> bool {
        let previous = previous.and_then(|previous| previous.shared_until);
        let is_later = |marker: Timestamp| {
            previous.is_none_or(|previous| {
                marker.millis().saturating_sub(previous.millis()) > MARKER_SPREAD_MS
            })
        };
        // All markers of a transaction have one time, so the first condition misses none. The second is for older brokers.
        let is_its_marker = |marker: Timestamp| {
            decided.is_some_and(|decided| decided <= marker)
                || open.newest <= marker && is_later(marker)
        };
        open.epoch < self.epoch
            || open.epoch == self.epoch && self.shared_until.is_none_or(is_its_marker)
    }
}

/// A partition: its name, its ledger, and the offset below which open transactions count.
pub(super) type Ended<'a> = (String, &'a Ledger, u64);

/// The last committed transactions of each producer, with the names of their partitions.
fn commits<'a>(
    partitions: &'a [Ended<'_>],
) -> HashMap<ProducerId, Vec<(&'a String, &'a Committed)>> {
    let mut committed = HashMap::<_, Vec<_>>::new();
    for (name, ledger, _) in partitions {
        for (producer, one) in &ledger.committed {
            committed.entry(*producer).or_default().push((name, one));
        }
    }
    committed
}

/// The last transaction of each producer that any of the partitions has.
pub(super) fn last_commits(partitions: &[Ended<'_>]) -> HashMap<ProducerId, Committed> {
    let last = commits(partitions).into_iter().filter_map(|(id, all)| {
        let all = all.into_iter().map(|(_, one)| *one);
        Some((
            id,
            all.max_by_key(|one| (one.epoch, one.shared_until.is_none(), one.shared_until))?,
        ))
    });
    last.collect()
}

/// For each partition, the producers whose next marker there must be known for [`torn`] to miss nothing. In Kafka's first protocol,
/// only its time tells whether the transaction is one that another partition has.
pub(super) fn unmarked(partitions: &[Ended<'_>]) -> Vec<Vec<ProducerId>> {
    let committed = commits(partitions);
    let mut all = Vec::new();
    for (name, ledger, committed_below) in partitions {
        let mut producers = Vec::new();
        for (id, open) in ledger.lacking(*committed_below) {
            let mut others = committed.get(id).into_iter().flatten();
            let shares = others.any(|(other, one)| *other != name && one.epoch == open.epoch);
            producers.extend((shares && !ledger.beyond.has_ended(*id)).then_some(*id));
        }
        all.push(producers);
    }
    all
}

/// Warnings for the partitions that end before the marker of a transaction which another partition has with its marker.
pub(super) fn torn(partitions: &[Ended<'_>]) -> Vec<String> {
    let committed = commits(partitions);
    let mut warnings = Vec::new();
    for (name, ledger, committed_below) in partitions {
        let found = ledger.lacking(*committed_below).find_map(|(id, open)| {
            let previous = ledger.committed.get(id);
            let decided = ledger.beyond.decided.get(id).copied();
            let mut others = committed.get(id)?.iter();
            others.find(|(other, one)| *other != name && one.may_be(open, previous, decided))
        });
        warnings.extend(found.map(|(other, _)| {
            format!("{name} may lack its part of a transaction that {other} has")
        }));
    }
    warnings
}

impl Ledger {
    /// Takes the next batch into account.
    pub(super) fn add(&mut self, header: &BatchHeader) {
        let producer = header.producer.filter(|_| header.is_transactional);
        let records = u64::from(header.record_count);
        if header.is_control {
            if let Some(producer) = producer
                && let Some(Open { epoch, .. }) = self.open.remove(&producer.id)
            {
                let before = self.committed.get(&producer.id);
                let before = before.filter(|one| one.epoch == epoch);
                // After a failover, the coordinator's clock may be behind that of its predecessor.
                let latest =
                    Some(header.max_timestamp).max(before.and_then(|one| one.shared_until));
                let shared_until = latest.filter(|_| producer.epoch == epoch);
                let committed = Committed {
                    epoch,
                    shared_until,
                };
                self.committed.insert(producer.id, committed);
                self.last_marker = Some(header.base_offset.get());
            }
            return;
        }
        self.records += records;
        if let Some(producer) = producer.filter(|_| records > 0) {
            let open = self.open.entry(producer.id).or_insert(Open {
                first: header.base_offset.get(),
                records: 0,
                epoch: producer.epoch,
                newest: header.max_timestamp,
            });
            open.records += records;
            open.newest = open.newest.max(header.max_timestamp);
        }
    }

    pub(super) fn has_transactions(&self) -> bool {
        !(self.open.is_empty() && self.committed.is_empty() && self.beyond.first.is_empty())
    }

    pub(super) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Whether a transaction that began below this offset has no marker yet.
    pub(super) fn is_open_below(&self, offset: u64) -> bool {
        self.open.values().any(|open| open.first < offset)
    }

    /// The records that count if the partition ends here: open transactions do only if they began below `committed_below`.
    pub(super) fn records(&self, committed_below: u64) -> u64 {
        let dropped = self.dropped(committed_below);
        self.records - dropped.map(|(_, open)| open.records).sum::<u64>()
    }

    fn dropped(&self, committed_below: u64) -> impl Iterator<Item = (&ProducerId, &Open)> {
        let all = self.open.iter();
        all.filter(move |(_, open)| open.first >= committed_below)
    }

    /// The transactions that have records here which the backup lacks.
    fn lacking(&self, committed_below: u64) -> impl Iterator<Item = (&ProducerId, &Open)> {
        self.dropped(committed_below).chain(&self.beyond.first)
    }

    /// Whether the records of a batch count if the partition ends here, by the same rule.
    pub(super) fn counts(&self, header: &BatchHeader, committed_below: u64) -> bool {
        let producer = header.producer.filter(|_| header.is_transactional);
        let open = producer.and_then(|producer| self.open.get(&producer.id));
        let is_dropped =
            |open: &Open| (committed_below..=header.base_offset.get()).contains(&open.first);
        !header.is_control && header.record_count > 0 && !open.is_some_and(is_dropped)
    }
}

#[cfg(test)]
mod tests {
    use highwater_client::{Compression, LeaderEpoch, TransactionResult};
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::control_batch::Marker;
    use highwater_protocol::ids::Sequence;
    use highwater_protocol::record_batch::{ProducerStamp, set_transactional};

    use super::*;

    const PRODUCER: ProducerId = ProducerId::new(1);

    fn record(time: i64) -> BatchHeader {
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.set_producer(Some(ProducerStamp {
            id: PRODUCER,
            epoch: ProducerEpoch::ZERO,
            base_sequence: Some(Sequence::ZERO),
        }));
        builder.push(Timestamp::from_millis(time), None, Some(b"v"), &[]);
        let mut batch = builder.build().to_vec();
        set_transactional(&mut batch);
        BatchHeader::parse(&batch).unwrap()
    }

    fn commit(time: i64) -> BatchHeader {
        let marker = Marker {
            producer: PRODUCER,
            epoch: ProducerEpoch::ZERO,
            result: TransactionResult::Commit,
            coordinator_epoch: LeaderEpoch::ZERO,
        };
        BatchHeader::parse(&marker.to_batch(Timestamp::from_millis(time))).unwrap()
    }

    #[test]
    fn in_the_first_protocol_the_markers_show_a_divided_transaction_whatever_time_its_records_have()
    {
        fn both<'a>(early: &'a Ledger, whole: &'a Ledger) -> [Ended<'a>; 2] {
            [("a".to_owned(), early, 0), ("b".to_owned(), whole, 0)]
        }
        let mut whole = Ledger::default();
        // The second coordinator's clock is behind.
        for header in [record(900), commit(50), record(900), commit(40)] {
            whole.add(&header);
        }
        for (decided, is_divided) in [(40, true), (50, true), (51, false)] {
            let mut early = Ledger::default();
            early.add(&record(900));
            assert_eq!(unmarked(&both(&early, &whole)), [vec![PRODUCER], vec![]]);
            early.beyond.add_marker(&commit(decided));
            assert!(unmarked(&both(&early, &whole)).concat().is_empty());
            let warnings = torn(&both(&early, &whole));
            assert_eq!(warnings.len(), usize::from(is_divided), "{decided}");
        }
    }

    #[test]
    fn without_its_marker_a_transaction_is_matched_by_the_timestamps_of_its_records() {
        let (epoch, time) = (ProducerEpoch::ZERO, Timestamp::from_millis);
        let open = |epoch, newest| Open {
            first: 0,
            records: 1,
            epoch,
            newest: time(newest),
        };
        let committed = |marker: Option<i64>| Committed {
            epoch,
            shared_until: marker.map(time),
        };
        let (shared, own) = (committed(Some(5)), committed(None));
        assert!(
            shared.may_be(&open(epoch, 5), None, None)
                && !shared.may_be(&open(epoch, 6), None, None)
        );
        let previous = |at| committed(Some(at));
        assert!(shared.may_be(&open(epoch, 5), Some(&previous(0)), None));
        assert!(!shared.may_be(&open(epoch, 5), Some(&previous(4)), None));
        assert!(own.may_be(&open(epoch, 6), None, None));
        assert!(!own.may_be(&open(ProducerEpoch::new(1), 5), None, None));
    }

    #[test]
    fn a_transaction_is_divided_if_all_its_records_in_one_partition_are_after_the_end() {
        let (id, time) = (ProducerId::new(1), Timestamp::from_millis(5));
        let mut whole = Ledger::default();
        let committed = Committed {
            epoch: ProducerEpoch::new(3),
            shared_until: None,
        };
        whole.committed.insert(id, committed);
        for (epoch, is_divided) in [(2, true), (3, true), (4, false)] {
            let open = Open {
                first: 0,
                records: 0,
                epoch: ProducerEpoch::new(epoch),
                newest: time,
            };
            let mut early = Ledger::default();
            early.beyond.first.insert(id, open);
            let warnings = torn(&[("a".to_owned(), &early, 0), ("b".to_owned(), &whole, 0)]);
            assert_eq!(warnings.len(), usize::from(is_divided), "{epoch}");
        }
    }
}
