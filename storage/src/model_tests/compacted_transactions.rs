//! Transactions in a compacted log: what readers of committed records get, and what goes when.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::record_batch::set_transactional;
use highwater_protocol::transaction_record::TransactionVersion;

use super::compacted::{Keyed, RETENTION_MS};
use super::transactions::{ABORT, COMMIT, marker};
use super::*;
use crate::Permission;
use crate::log::cold_read;

/// Producer 0 of these tests has this id.
const FIRST_ID: u64 = 20;

/// What was written in transactions.
#[derive(Debug, Clone, Default)]
pub(super) struct Transactions {
    /// The producer of each record, by offset.
    records: BTreeMap<u64, u64>,
    /// The producer of each marker, by offset, and whether it commits.
    markers: BTreeMap<u64, (u64, bool)>,
}

impl Transactions {
    pub(super) fn cut(&mut self, end: u64) {
        self.records.split_off(&end);
        self.markers.split_off(&end);
    }

    /// The marker after a record of a transaction.
    fn marker(&self, offset: u64) -> Option<(u64, bool)> {
        let producer = self.records[&offset];
        let mut markers = self.markers.range(offset..);
        let found = markers.find(|(_, (of, _))| *of == producer);
        found.map(|(at, (_, commits))| (*at, *commits))
    }

    /// Whether a record counts; `None` if that is not decided.
    pub(super) fn outcome(&self, offset: u64) -> Option<bool> {
        if !self.records.contains_key(&offset) {
            return Some(true);
        }
        self.marker(offset).map(|(_, commits)| commits)
    }

    /// Records whose transactions have no marker before the high watermark.
    fn unstable(&self, high_watermark: u64) -> impl Iterator<Item = u64> + '_ {
        let offsets = self.records.keys().copied();
        offsets.filter(move |offset| {
            let marker = self.marker(*offset);
            marker.is_none_or(|(at, _)| at >= high_watermark)
        })
    }
}

impl Keyed {
    /// Appends a batch with these keys to a producer's transaction.
    pub(super) fn write(&mut self, producer: u64, keys: &[u64]) -> Result<(), AppendError> {
        let (epoch, sequence) = self.harness.next_of(FIRST_ID + producer);
        let stamp = producer_stamp(FIRST_ID + producer, epoch, sequence);
        let mut batch = self.batch(Some(stamp), keys);
        set_transactional(&mut batch);
        let (epoch, now) = (self.epoch(), self.now());
        let log = self.log();
        let send = |permission| log.append_in_transaction(&batch, epoch, now, permission);
        let appended = match send(None) {
            Err(AppendError::Unverified { guard, .. }) => {
                let version = TransactionVersion::Two;
                send(Some(Permission { guard, version }))?
            }
            other => other?,
        };
        let offsets = (self.truth.end..).take(keys.len());
        let records = offsets.map(|offset| (offset, producer));
        self.truth.transactions.records.extend(records);
        self.on_appended(keys, appended);
        Ok(())
    }

    /// Ends a producer's transaction, if it has one.
    pub(super) fn end(&mut self, producer: u64, commits: bool) -> Result<(), AppendError> {
        let known = self.harness.producer(FIRST_ID + producer);
        let Some(known) = known.filter(|known| known.transaction().is_some()) else {
            return Ok(());
        };
        let result = if commits { COMMIT } else { ABORT };
        let marker = marker(FIRST_ID + producer, known.epoch().get() + 1, result);
        let (epoch, now) = (self.epoch(), self.now());
        let version = TransactionVersion::Two;
        let appended = self
            .log()
            .append_marker(&marker, version, epoch, now, now)?;
        let at = self.truth.end;
        let markers = &mut self.truth.transactions.markers;
        markers.insert(at, (producer, commits));
        self.on_appended(&[], appended);
        Ok(())
    }

    /// X4, X8: readers of committed records get those records of the log that count, up to the last stable offset.
    pub(super) fn check_readers(&self, found: &BTreeMap<u64, (u64, Option<u64>)>, context: &str) {
        let (log, truth) = (self.log(), &self.truth);
        let high_watermark = log.durable_end();
        let stable = log.last_stable(high_watermark).get();
        let mut unstable = truth.transactions.unstable(high_watermark.get());
        let first = unstable.next().unwrap_or(high_watermark.get());
        assert!(stable >= first.min(high_watermark.get()), "{context}: X4");
        let mut unstable = truth.transactions.unstable(high_watermark.get());
        let is_early = unstable.any(|offset| (truth.start..stable).contains(&offset));
        assert!(!is_early, "{context}: X4 {stable}");

        let mut read = BTreeSet::new();
        let mut at = truth.start;
        while at < stable {
            let bound = Offset::new(stable);
            let (slice, aborted) = log.read_committed(Offset::new(at), bound, 3000).unwrap();
            cold_read::bring_in(log, &slice).unwrap();
            // As clients do.
            let mut left_out = BTreeSet::new();
            let mut ahead = aborted.iter().peekable();
            for batch in Batches::new(&slice.records) {
                let (header, bytes) = batch.unwrap();
                while let Some(begun) = ahead.next_if(|next| next.first <= header.last_offset()) {
                    left_out.insert(begun.producer);
                }
                let producer = header.producer.map(|producer| producer.id);
                let is_out = producer.is_some_and(|id| left_out.contains(&id));
                if header.is_control {
                    let marker = marker_in(bytes);
                    if marker.result == ABORT {
                        left_out.remove(&marker.producer);
                    }
                } else if !(header.is_transactional && is_out) {
                    read.extend(records_of(bytes).iter().map(|record| record.offset.get()));
                }
            }
            at = slice.next.get();
        }
        read.retain(|offset| (truth.start..stable).contains(offset));
        let counts = |offset: &u64| truth.transactions.outcome(*offset) == Some(true);
        let expected = found.range(truth.start..stable.max(truth.start));
        let expected = expected.map(|(offset, _)| *offset).filter(counts);
        assert_eq!(read, expected.collect(), "{context}: X8");
    }

    /// A replica that is filled from this log, and this one, wait for the end of no transaction that has ended.
    pub(super) fn check_open(&self, rebuilt: &Producers, context: &str) {
        let transactions = &self.truth.transactions;
        let id_at = |offset: u64| FIRST_ID + transactions.records[&offset];
        let open: BTreeSet<_> = transactions.unstable(u64::MAX).map(id_at).collect();
        let own = self.log().open_transactions(usize::MAX);
        let own = own.iter().map(|one| one.producer);
        for id in rebuilt.open_transactions().map(|(_, id)| id).chain(own) {
            let is_open = open.contains(&id.get());
            assert!(is_open, "{context}: {id} has no transaction");
        }
    }

    /// More records, and a pass over the finished segment.
    fn pass(&mut self, key: u64) {
        self.append_sealed(&[vec![key], vec![key + 1], vec![key + 2]]);
        self.truth.now += RETENTION_MS;
        self.compact().unwrap();
        self.check("after a pass");
    }

    /// The same on all replicas.
    fn go_on(&mut self, key: u64) {
        self.pass(key);
        self.settle();
    }

    /// Offsets of the markers in the log.
    fn markers(&self) -> Vec<u64> {
        let batches = read_batches(self.log(), 1 << 20, "markers");
        let headers = batches.iter().map(|(header, _)| header);
        let markers = headers.filter(|header| header.is_control);
        markers.map(|header| header.base_offset.get()).collect()
    }
}

/// Its marker is behind the segments of the pass, so the pass must look further to know.
#[test]
fn an_aborted_record_does_not_replace_an_earlier_value_of_its_key() {
    let mut keyed = Keyed::new();
    keyed.append(&[vec![1, 2, 3]]).unwrap();
    keyed.write(0, &[1, 3, 2]).unwrap();
    keyed.append_sealed(&[vec![4]]);
    assert!(!keyed.begin(1 << 20).unwrap(), "it is not decided");
    keyed.end(0, false).unwrap();
    keyed.flush().unwrap();
    let report = keyed.compact().unwrap().unwrap();
    assert_eq!((report.clean_end.get(), report.records_removed), (7, 3));
    keyed.check("compacted");
    keyed.reopen(None, "and opened again");
}

#[test]
fn compaction_removes_aborted_records_first_and_their_marker_later() {
    let mut keyed = Keyed::new();
    for commits in [false, true] {
        keyed.write(0, &[1, 2, 3]).unwrap();
        keyed.end(0, commits).unwrap();
    }
    let aborted = |keyed: &Keyed| keyed.harness.aborted().len();
    keyed.go_on(10);
    let slice = keyed.log().read(Offset::ZERO, Offset::new(1), 1).unwrap();
    let first = BatchHeader::parse(&slice.records).unwrap();
    assert!(first.is_filler(), "the aborted records are gone");
    // A replica that has got them can still get the marker.
    assert_eq!((keyed.markers(), aborted(&keyed)), (vec![3, 7], 1));
    let mut rounds = 0;
    while keyed.markers().contains(&3) {
        assert_eq!(aborted(&keyed), 1);
        rounds += 1;
        assert!(rounds < 20, "markers do not stay for ever");
        // Snapshots from before the marker go.
        for _ in 0..4 {
            keyed.go_on(100 * rounds);
        }
    }
    assert_eq!((keyed.markers(), aborted(&keyed)), (vec![7], 0));
    keyed.reopen(None, "opened again");
}

#[test]
fn compaction_keeps_a_commit_marker_while_records_of_its_transaction_remain() {
    let mut keyed = Keyed::new();
    keyed.write(0, &[1, 2, 3]).unwrap();
    keyed.end(0, true).unwrap();
    for round in 1..20 {
        keyed.go_on(100 * round);
        assert_eq!(keyed.markers(), [3]);
    }
    // All of its records are replaced.
    keyed.append(&[vec![1, 2, 3]]).unwrap();
    let mut rounds = 20;
    while !keyed.markers().is_empty() {
        keyed.go_on(100 * rounds);
        rounds += 1;
        assert!(rounds < 60);
    }
}

/// Another replica may still have the batch, and a new one may get it there.
#[test]
fn a_marker_is_kept_until_all_replicas_have_compacted_its_transaction_away() {
    let mut keyed = Keyed::new();
    keyed.write(0, &[1, 2, 3]).unwrap();
    keyed.end(0, true).unwrap();
    for round in 1..5 {
        keyed.go_on(100 * round);
    }
    keyed.append(&[vec![1, 2, 3]]).unwrap();
    for round in 5..15 {
        keyed.pass(100 * round);
        assert_eq!(keyed.markers(), [3], "only this replica has compacted");
    }
    for round in 15..25 {
        keyed.go_on(100 * round);
    }
    assert_eq!(keyed.markers(), []);
}
