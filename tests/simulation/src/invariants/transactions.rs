//! The invariants of transactions, as the committed batches of all partitions and the responses to producers show
//! them. A transaction is named by the identity of its producer; with the first protocol, which keeps the identity, also by a
//! number.
//!
//! - X1: a transaction has one result, in all partitions and for its producer.
//! - X2: no record of a transaction comes after its marker, and none of the next one before it.
//! - X3: a producer whose records were accepted has a transaction. In the end every transaction has ended (`liveness`).
//! - X4: the last stable offset is at most the high watermark and the start of a transaction without a committed marker,
//!   and not lower than necessary.
//! - X5: a producer that was replaced commits nothing.
//! - X6: a transaction is aborted by its producer, after its timeout, or for another producer.
//! - X7: offsets count if the transaction is committed, and then all of them.
//! - X8, X9: readers of committed records get only transactions that have ended, with a list of the aborted ones.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use highwater_coordinator::transactions::Identity;
use highwater_protocol::control_batch::Control;
use highwater_protocol::ids::{ProducerEpoch, ProducerId};
use highwater_protocol::messages::{AbortedBatches, CoordinatorKind};
use highwater_protocol::record_batch::{BatchHeader, Batches};
use highwater_protocol::transaction_record::TransactionResult;
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;

use super::{Deed, Fact, Oracle};
use crate::coordinators::topic_id;
use crate::message::Name;

/// What a batch is in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    None,
    /// With the number of the transaction, which the timestamp has.
    Records(u32),
    Marker(TransactionResult),
}

impl Part {
    pub(super) fn of(header: &BatchHeader, batch: &[u8]) -> Self {
        if !header.is_control {
            return match header.is_transactional {
                true => Self::Records((header.max_timestamp.millis() % 1000) as u32 - 1),
                false => Self::None,
            };
        }
        match Control::parse(batch) {
            Ok(Control::Marker(marker)) => Self::Marker(marker.result),
            _ => Self::None,
        }
    }
}

/// The transactions in the committed part of a partition.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Epoch and number, and the first offset.
    open: BTreeMap<ProducerId, ((ProducerEpoch, u32), u64)>,
    /// In the order of their markers.
    ended: Vec<Ended>,
    /// The epoch of the last marker.
    markers: BTreeMap<ProducerId, ProducerEpoch>,
    /// The result of each ended transaction.
    results: BTreeMap<Deed, TransactionResult>,
}

#[derive(Debug, Clone, Copy)]
struct Ended {
    first: u64,
    marker: u64,
}

/// The end of a transaction in a partition, or a violation of X2.
pub(super) type End = Result<(Deed, TransactionResult), String>;

impl History {
    /// Follows the next committed batch.
    pub(super) fn on_committed(&mut self, fact: &Fact) -> Option<End> {
        let ((id, epoch), ..) = fact.producer?;
        let open = self.open.get(&id).copied();
        match fact.part {
            Part::None => None,
            Part::Records(number) => {
                let ended = self.markers.get(&id).copied();
                if ended > Some(epoch) || self.results.contains_key(&((id, epoch), number)) {
                    return Some(Err(format!("{fact:?} follows a marker of epoch {ended:?}")));
                }
                let present = (epoch, number);
                let (of, _) = *self.open.entry(id).or_insert((present, fact.base));
                (of != present).then(|| Err(format!("{fact:?} follows the open {open:?}")))
            }
            Part::Marker(result) => {
                self.markers.insert(id, epoch);
                let ((of, number), first) = self.open.remove(&id)?;
                // With the first protocol, a marker can have the epoch of its transaction.
                if of > epoch || (of == epoch && number == 0) {
                    return Some(Err(format!("{fact:?} ends {open:?}")));
                }
                let deed = ((id, of), number);
                self.results.insert(deed, result);
                self.ended.push(Ended {
                    first,
                    marker: fact.base,
                });
                Some(Ok((deed, result)))
            }
        }
    }

    /// Whether there were any.
    pub(super) fn is_used(&self) -> bool {
        !self.open.is_empty() || !self.markers.is_empty()
    }

    /// Whether the records of a batch count; `None` if its transaction has no result yet.
    pub(super) fn counts(&self, fact: &Fact) -> Option<bool> {
        let Some(deed) = fact.deed() else {
            return Some(true);
        };
        let result = self.results.get(&deed);
        result.map(|result| *result == TransactionResult::Commit)
    }

    /// The least and the greatest last stable offset for the high watermark of a replica. After a restart, the replica may
    /// know that a marker is committed although its high watermark has not reached the marker again.
    fn last_stable(&self, high_watermark: u64) -> RangeInclusive<u64> {
        let open = self.open.values().map(|(_, first)| *first);
        let greatest = open.min().unwrap_or(u64::MAX).min(high_watermark);
        let ended = self.ended.iter().rev();
        let ahead = ended.take_while(|one| one.marker >= high_watermark);
        let least = ahead.map(|one| one.first).min();
        least.unwrap_or(u64::MAX).min(greatest)..=greatest
    }
}

/// See [`Oracle::decisions`].
#[derive(Debug, Default)]
pub(super) struct Decisions {
    results: BTreeMap<Deed, TransactionResult>,
    /// The newest identity that a producer with a transactional id got when it started.
    newest: BTreeMap<String, Identity>,
    /// Starts that got no identity, by transactional id. They may still replace a producer.
    starts: BTreeMap<String, usize>,
    /// Offsets that transactions commit, by group: the transaction and the partitions.
    offsets: BTreeMap<(String, u64), (Deed, Vec<Key>)>,
    last_offset: u64,
    /// An operator gave up records of coordinators.
    is_unclean: bool,
    committed: usize,
    /// Those with the first protocol.
    committed_by_older: usize,
}

impl Decisions {
    /// Whether records of coordinators are lost.
    pub(super) fn is_unclean(&self) -> bool {
        self.is_unclean
    }

    pub(super) fn on_unclean(&mut self, (topic, _): Key) {
        let mut kinds = [CoordinatorKind::Group, CoordinatorKind::Transaction].into_iter();
        self.is_unclean |= kinds.any(|kind| topic == topic_id(kind));
    }
}

impl Oracle {
    /// Whether an unclean election gave up records of a coordinator of transactions.
    pub(super) fn has_lost_transactions(&self) -> bool {
        let topic = topic_id(CoordinatorKind::Transaction);
        let mut truths = self.truths.iter();
        truths.any(|((of, _), truth)| *of == topic && truth.is_unclean)
    }

    fn broken_by_transaction(&mut self, rule: &'static str, what: String) {
        if !self.decisions.is_unclean {
            self.broken(rule, what);
        }
    }

    fn decided(
        &mut self,
        rule: &'static str,
        deed: Deed,
        result: TransactionResult,
        by: impl FnOnce() -> String,
    ) {
        let known = *self.decisions.results.entry(deed).or_insert(result);
        if known != result {
            let what = format!("{deed:?}: {known:?} is {result:?} for {}", by());
            self.broken_by_transaction(rule, what);
        }
    }

    /// A marker was committed.
    pub(super) fn on_marker(&mut self, key: Key, end: End) {
        match end {
            Ok((deed, result)) => self.decided("X1", deed, result, || Name(key).to_string()),
            Err(what) => self.broken_by_transaction("X2", format!("{}: {what}", Name(key))),
        }
    }

    /// Checks the last stable offset of a replica.
    pub(crate) fn check_stable(&mut self, node: usize, key: Key, replica: &Partition) {
        let Some(truth) = self.truths.get(&key) else {
            return;
        };
        // A replica that began after the records of a transaction were deleted does not know where it began.
        if truth.is_trimmed || truth.is_unclean || truth.transactions.markers.is_empty() {
            return;
        }
        let high_watermark = replica.high_watermark().get();
        let found = replica.last_stable().get();
        let stable = truth.transactions.last_stable(high_watermark);
        if !stable.contains(&found) {
            let what = format!(
                "broker {node}: {} is stable up to {found}, not {stable:?}, with high watermark {high_watermark}",
                Name(key)
            );
            self.broken("X4", what);
        }
    }

    /// A reader of committed records got these, and the list of aborted transactions among them.
    pub(crate) fn on_shown_as_committed(
        &mut self,
        key: Key,
        records: &[u8],
        aborted: &[AbortedBatches],
    ) {
        let Some(truth) = self.truths.get(&key).filter(|truth| !truth.is_unclean) else {
            return;
        };
        // As in `protocol/src/aborted.rs`.
        let mut ahead: Vec<_> = aborted.iter().collect();
        ahead.sort_unstable_by_key(|one| Reverse(one.first_offset));
        let mut left_out = BTreeSet::new();
        let mut wrong = None;
        for (header, batch) in Batches::new(records).map_while(Result::ok) {
            while let Some(begun) = ahead.pop_if(|one| one.first_offset <= header.last_offset()) {
                left_out.insert(begun.producer_id);
            }
            let fact = Fact::of(&header, batch);
            let Some(((id, _), ..)) = fact.producer else {
                continue;
            };
            match (fact.part, truth.transactions.counts(&fact)) {
                (Part::Marker(TransactionResult::Abort), _) => {
                    left_out.remove(&id);
                }
                // Batches without records stay in a compacted log, and are nothing to readers.
                (Part::Records(_), _) if header.record_count == 0 => {}
                (Part::Records(_), None) => wrong = Some(("X8", format!("{fact:?} has no result"))),
                (Part::Records(_), Some(counts)) if counts == left_out.contains(&id) => {
                    let what = format!("{fact:?} counts: {counts}; aborted are {aborted:?}");
                    wrong = Some(("X9", what));
                }
                _ => {}
            }
        }
        if let Some((rule, what)) = wrong {
            self.broken_by_transaction(rule, format!("{}: {what}", Name(key)));
        }
    }

    // ---- producers ----

    /// A producer starts with a transactional id.
    pub(crate) fn on_initializes(&mut self, id: &str) {
        *self.decisions.starts.entry(id.to_owned()).or_default() += 1;
    }

    /// It got its identity.
    pub(crate) fn on_initialized(&mut self, id: &str, identity: Identity) {
        if let Some(starts) = self.decisions.starts.get_mut(id) {
            *starts -= 1;
        }
        let newest = self.decisions.newest.entry(id.to_owned());
        let newest = newest.or_insert(identity);
        *newest = identity.max(*newest);
    }

    /// A producer got another identity at the end of a transaction. It must not be that of a producer that has replaced it.
    pub(crate) fn on_next_identity(&mut self, id: &str, next: Identity) {
        if self.decisions.newest.get(id) >= Some(&next) {
            let what = format!("{id}: a replaced producer goes on as {next:?}");
            self.broken_by_transaction("X5", what);
        }
    }

    /// Whether another producer has started with the id of this one.
    pub(crate) fn is_replaced(&self, id: &str, identity: Identity) -> bool {
        self.decisions.newest.get(id) > Some(&identity)
    }

    /// A producer has heard that its transaction has ended.
    pub(crate) fn on_ended(
        &mut self,
        id: &str,
        deed: Deed,
        result: TransactionResult,
        was_replaced: bool,
    ) {
        self.decided("X1", deed, result, || "its producer".to_owned());
        if result == TransactionResult::Commit {
            self.decisions.committed += 1;
            self.decisions.committed_by_older += usize::from(deed.1 > 0);
            if was_replaced {
                let what = format!("{id}: {deed:?} was replaced and has committed");
                self.broken_by_transaction("X5", what);
            }
        }
    }

    /// The transaction of a producer was aborted before its timeout.
    pub(crate) fn on_aborted_early(&mut self, id: &str, identity: Identity) {
        if self.decisions.starts.get(id) == Some(&0) && !self.is_replaced(id, identity) {
            let what = format!("{id}: a transaction was aborted, and nobody has asked for it");
            self.broken_by_transaction("X6", what);
        }
    }

    /// The coordinator does not know the transaction of a producer whose records or offsets were accepted.
    pub(crate) fn on_unknown_transaction(&mut self, id: &str, result: TransactionResult) {
        let what = format!("{id}: the coordinator knows no transaction to end with {result:?}");
        self.broken_by_transaction("X3", what);
    }

    /// Number of transactions that producers have committed, and of those with the first protocol.
    pub(crate) fn transacted(&self) -> (usize, usize) {
        (self.decisions.committed, self.decisions.committed_by_older)
    }

    // ---- offsets ----

    /// The offset that a transaction commits for some partitions. No other one has the same.
    pub(crate) fn next_offset(&mut self, group: &str, deed: Deed, keys: &[Key]) -> u64 {
        self.decisions.last_offset += 1;
        let offset = self.decisions.last_offset;
        let name = (group.to_owned(), offset);
        self.decisions.offsets.insert(name, (deed, keys.to_vec()));
        offset
    }

    /// A producer has heard that the transaction with these offsets is committed.
    pub(crate) fn on_offsets_committed(&mut self, group: &str, offset: u64, keys: &[Key]) {
        for key in keys {
            self.on_offset(group, *key, None, Some(offset));
        }
    }

    /// A client has read the offsets of a group.
    pub(crate) fn on_offsets(
        &mut self,
        group: &str,
        known: &[(Key, Option<u64>)],
        found: &BTreeMap<Key, Option<u64>>,
    ) {
        if self.decisions.is_unclean {
            return;
        }
        for (key, known) in known {
            let Some(offset) = found.get(key) else {
                continue;
            };
            self.on_offset(group, *key, *known, *offset);
            let name = (group.to_owned(), offset.unwrap_or(0));
            let Some((deed, keys)) = self.decisions.offsets.get(&name).cloned() else {
                continue;
            };
            let committed = TransactionResult::Commit;
            self.decided("X7", deed, committed, || format!("offset {offset:?}"));
            let others = keys
                .iter()
                .filter_map(|other| Some((other, found.get(other)?)));
            let mut missing = others.filter(|(_, other)| *other < offset);
            if let Some((other, less)) = missing.next_back() {
                let what = format!(
                    "{group}: {} is at {offset:?} and {} at {less:?}",
                    Name(*key),
                    Name(*other)
                );
                self.broken_by_transaction("X7", what);
            }
        }
    }
}
