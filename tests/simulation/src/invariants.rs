//! The invariants. They are checked after every step by an oracle, which sees the whole cluster and so knows more than
//! any broker. Their names are those of `docs/internals/INVARIANTS.md`.
//!
//! - `records` committed, read and acknowledged records are preserved: R1, R7, R8, R14
//! - `logs` logs agree with each other and with their own epochs: R3, R4, R9, R13
//! - `members` which replicas are in sync or eligible, and why: R2, R5, R10, R11, R12
//! - `watermark` when the high watermark moves: R6
//! - `sessions` the completeness of fetch sessions: R25
//! - `standing` incarnations, leases and the metadata: R4, R15, R16, R28, R29, Q3, Q4; R27 is checked in `deaths`, R30
//!   in `lone_faults`
//! - `producers` retries: P1 to P6
//! - `compaction` compacted logs: L1 to L5
//! - `counters` what clients see of coordinators: G8, G9
//! - `groups` consumer groups and their offsets: G1, G2, G3, G5, G6, G8, G10
//! - `transactions` X1 to X9
//! - `tiers` tiered storage: Y1 to Y6
//! - `queues` U1 to U9
//! - `wrong_disk` the exceptions for the one disk that is damaged: R31
//! - `liveness` recovery after all faults: R17, R18, R19
//! - `promise` progress while faults last: R34 to R37

mod compaction;
mod counters;
mod groups;
mod liveness;
mod logs;
mod members;
mod producers;
mod promise;
mod queues;
mod records;
mod sessions;
mod standing;
mod tiers;
mod transactions;
mod watermark;
mod wrong_disk;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_protocol::ids::{
    BrokerEpoch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence,
};
use highwater_protocol::messages::IsrProposal;
use highwater_protocol::record_batch::{BatchHeader, batch_crc};
use highwater_replica::key::Key;
use highwater_storage::{Durability, Log};

use crate::plan::Plan;

pub(crate) use promise::Promise;
pub use queues::QueueUse;
pub use tiers::TierUse;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Its name in `docs/internals/INVARIANTS.md`.
    pub rule: &'static str,
    /// What was observed.
    pub what: String,
}

/// Leader epoch and base offset of a batch.
type BatchName = (u32, u64);

/// A producer with one of its epochs. Each epoch has its own sequence numbers.
pub(crate) type Writer = (ProducerId, ProducerEpoch);

/// A transaction: its producer, and its number among those with the same identity. With the second protocol there is only one,
/// with number 0.
pub(crate) type Deed = (Writer, u32);

/// A batch in a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fact {
    base: u64,
    next: u64,
    epoch: u32,
    crc: u32,
    /// Producer, first sequence number, number of records. A marker has none.
    producer: Option<(Writer, u32, u32)>,
    part: transactions::Part,
}

/// The known contents of a replica's log.
#[derive(Debug, Default)]
pub(crate) struct Shadow {
    start: u64,
    /// The end of a log without batches.
    empty_end: u64,
    batches: Vec<Fact>,
    durable: u64,
    high_watermark: u64,
    /// Size of the ISR at the last check, if this replica was the leader.
    in_sync: usize,
    /// Batches that the replica once had and lost, in a power failure or because it was recreated empty.
    lost: Vec<Fact>,
    /// The records that a compacted log has, by offset.
    records: BTreeMap<u64, compaction::Keyed>,
    /// The end of the records because of which this replica has removed others.
    evidence_end: u64,
}

/// The known history of a partition.
#[derive(Debug, Default)]
pub(crate) struct Truth {
    /// All batches that were ever below a high watermark, by base offset.
    committed: BTreeMap<u64, Fact>,
    high_watermark: u64,
    /// The broker and the incarnation that led in each leader epoch.
    leaders: BTreeMap<u32, (usize, u64)>,
    /// The log end of the leader at the start of each leader epoch.
    epoch_starts: BTreeMap<u32, u64>,
    /// Every batch, by leader epoch and base offset, and the batch before it.
    appended: BTreeMap<BatchName, (Fact, Option<BatchName>)>,
    /// The progress that followers reported in each leader epoch: broker epoch and written end.
    reported: BTreeMap<(usize, u32), BTreeMap<BrokerEpoch, u64>>,
    /// The proposals of leaders, by leader epoch and partition epoch.
    proposals: BTreeMap<(u32, u32), Vec<IsrProposal>>,
    /// Batches that were acknowledged with `acks=all`: producer, sequence number and offset.
    acknowledged: BTreeMap<(Writer, u32), Option<Offset>>,
    /// Some leader has deleted old records.
    is_trimmed: bool,
    /// The highest offset before which a leader has deleted records.
    trimmed_to: u64,
    /// An operator gave up records that no replica had any more.
    is_unclean: bool,
    /// The topic is compacted.
    is_compacted: bool,
    /// All batches of a compacted topic, as they were appended.
    originals: BTreeMap<BatchName, Fact>,
    /// Their records, by leader epoch and offset.
    records: BTreeMap<(u32, u64), compaction::Keyed>,
    /// The newest committed record of each key, of those since the last unclean election.
    newest: BTreeMap<u64, u64>,
    /// The transactions in the committed part.
    transactions: transactions::History,
    /// The leader epoch that began with the last unclean election. `u32::MAX`: the election is under way.
    unclean_epoch: u32,
    stored: tiers::Stored,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    violation: Option<Violation>,
    unchecked: Option<&'static str>,
    shadows: BTreeMap<(usize, Key), Shadow>,
    truths: BTreeMap<Key, Truth>,
    durability: BTreeMap<Key, Durability>,
    /// Incarnations of each broker that ended in a power failure.
    power_losses: BTreeMap<usize, Vec<u64>>,
    /// Brokers whose power failed in the middle of a step, so the effect of that step is unknown.
    unsure: BTreeSet<usize>,
    /// The broker whose disk has been damaged.
    damaged_disk: Option<usize>,
    /// Its logs that have not been in sync since a damage.
    doubtful: BTreeSet<(usize, Key)>,
    /// More has failed than the promise covers, so nothing is checked any more.
    pub(crate) is_excused: bool,
    /// The last registered incarnation of each broker.
    registered: BTreeMap<usize, u64>,
    /// The fetch sessions, by follower and leader.
    sessions: BTreeMap<(usize, usize), sessions::Session>,
    pub(crate) reached: Reached,
    /// What clients know about the counters.
    counters: BTreeMap<String, counters::Known>,
    /// The highest committed offsets that clients know, by group and partition.
    offsets: BTreeMap<(String, Key), u64>,
    settled: BTreeMap<(usize, Key), compaction::Settled>,
    /// When leaders appended the batches of producers, by partition, base offset and leader epoch, in ms.
    pub(crate) arrivals: BTreeMap<(Key, Offset, LeaderEpoch), i64>,
    /// When a leader last acknowledged a write with `acks=all` in each partition.
    pub(crate) acknowledged_at: BTreeMap<Key, u64>,
    /// What is known about transactions in all partitions.
    decisions: transactions::Decisions,
    /// Every object that a broker has sent to the store.
    objects: BTreeMap<String, Bytes>,
    pub(crate) tier_use: TierUse,
    pub(crate) queue: queues::Ledger,
}

/// How often a run has reached the states that make it worth its time.
#[derive(Debug, Default)]
pub(crate) struct Reached {
    /// Number of batches that producers gave up with unknown outcome.
    pub(crate) given_up: usize,
    /// Number of responses of coordinators.
    pub(crate) counted: usize,
    /// Number of offsets that clients committed or read.
    pub(crate) grouped: usize,
    /// Number of partitions in which groups have kept their offsets through a long pause.
    pub(crate) paused: usize,
    /// Number of records that compaction has removed from replicas.
    pub(crate) compacted: u64,
    /// Number of responses with records that readers got from followers.
    pub(crate) follower_reads: usize,
    /// Number of topics that were created with more replicas than there were active brokers.
    pub(crate) created_short_handed: usize,
    /// Number of times that retention deleted records.
    pub(crate) expired: usize,
    /// Number of decisions to fence a broker early.
    pub(crate) fenced_early: usize,
    /// Number of times that the controller replaced a leader which lacked a healthy set.
    pub(crate) replaced: usize,
    /// For how long R34 has been demanded, in ms.
    pub(crate) promised_ms: u64,
}

impl Oracle {
    pub(crate) fn new(plan: &Plan) -> Self {
        Self {
            unchecked: plan.unchecked,
            queue: queues::Ledger::new(plan.queue),
            ..Self::default()
        }
    }

    /// Records the first violation.
    pub(crate) fn broken(&mut self, rule: &'static str, what: String) {
        if self.unchecked != Some(rule) && !self.is_excused {
            self.violation.get_or_insert(Violation { rule, what });
        }
    }

    /// Whether the run is over, because of a violation or an excuse.
    pub(crate) fn is_broken(&self) -> bool {
        self.violation.is_some() || self.is_excused
    }

    pub(crate) fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Number of committed batches.
    pub(crate) fn committed(&self) -> usize {
        let truths = self.truths.values();
        truths.map(|truth| truth.committed.len()).sum()
    }

    /// Number of batches that were acknowledged with `acks=all`.
    pub(crate) fn acknowledged(&self) -> usize {
        let truths = self.truths.values();
        truths.map(|truth| truth.acknowledged.len()).sum()
    }

    pub(crate) fn is_unclean(&self, key: Key) -> bool {
        self.truths.get(&key).is_some_and(|truth| truth.is_unclean)
    }

    /// Whether a leader may lack committed batches, because they were deleted before it got a replica, or an operator
    /// gave them up. It may then reject a retry, because it does not know the preceding batches.
    pub(crate) fn may_refuse_retries(&self, key: Key) -> bool {
        let truth = self.truths.get(&key);
        truth.is_some_and(|truth| truth.is_trimmed || truth.is_unclean)
    }

    fn durability_of(&self, key: Key) -> Durability {
        let known = self.durability.get(&key).copied();
        known.unwrap_or(Durability::Synced)
    }

    fn truth(&mut self, key: Key) -> &mut Truth {
        self.truths.entry(key).or_default()
    }

    /// An operator gives up a partition's lost records. The log of the next leader becomes the reference.
    pub(crate) fn declare_unclean(&mut self, key: Key) {
        self.decisions.on_unclean(key);
        let truth = self.truth(key);
        truth.is_unclean = true;
        truth.unclean_epoch = u32::MAX;
    }

    /// The end of a broker's log, also while it is down. `None`: it has no records.
    pub(crate) fn end_of(&self, node: usize, key: Key) -> Option<u64> {
        let shadow = self.shadows.get(&(node, key))?;
        shadow.batches.last().map(|last| last.next)
    }

    pub(crate) fn on_trimmed(&mut self, key: Key, to: u64) {
        let truth = self.truth(key);
        (truth.is_trimmed, truth.trimmed_to) = (true, truth.trimmed_to.max(to));
    }

    /// The log of a replica was removed, or replaced by an empty one.
    pub(crate) fn on_removed(&mut self, node: usize, key: Key) {
        let shadow = self.shadows.entry((node, key)).or_default();
        let mut lost = std::mem::take(&mut shadow.lost);
        lost.append(&mut shadow.batches);
        *shadow = Shadow {
            lost,
            ..Shadow::default()
        };
    }
}

impl Shadow {
    fn end(&self) -> u64 {
        self.batches.last().map_or(self.empty_end, |last| last.next)
    }

    /// The end of the part of the log that counts as written.
    fn written(&self, durability: Durability) -> u64 {
        match durability {
            Durability::Synced => self.durable.min(self.end()),
            Durability::Replicated => self.end(),
        }
    }

    /// The batch that ends at this offset.
    fn ending_at(&self, end: u64) -> Option<&Fact> {
        let at = self.batches.partition_point(|fact| fact.next < end);
        self.batches.get(at).filter(|fact| fact.next == end)
    }

    fn starting_at(&self, base: u64) -> Option<&Fact> {
        let at = self.batches.binary_search_by_key(&base, |fact| fact.base);
        self.batches.get(at.ok()?)
    }
}

impl Fact {
    fn is_marker(&self) -> bool {
        matches!(self.part, transactions::Part::Marker(_))
    }

    /// The transaction that its records belong to.
    fn deed(&self) -> Option<Deed> {
        match (self.part, self.producer) {
            (transactions::Part::Records(number), Some((writer, ..))) => Some((writer, number)),
            _ => None,
        }
    }

    fn of(header: &BatchHeader, bytes: &[u8]) -> Self {
        let producer = header.producer.map(|stamp| {
            let sequence = stamp.base_sequence.map_or(0, Sequence::get);
            let writer = (stamp.id, stamp.epoch);
            let records = match header.is_control {
                true => 0,
                false => header.last_offset_delta + 1,
            };
            (writer, sequence, records)
        });
        Self {
            base: header.base_offset.get(),
            next: header.next_offset().get(),
            epoch: header.leader_epoch.map_or(0, LeaderEpoch::get),
            crc: batch_crc(bytes),
            producer,
            part: transactions::Part::of(header, bytes),
        }
    }
}

/// The bytes of a log from an offset on.
fn read_records(log: &Log, from: Offset) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let mut at = from;
    while at < log.end() {
        let slice = log
            .read(at, log.end(), 1 << 20)
            .map_err(|error| format!("{log:?} cannot be read at {at}: {error}"))?;
        if slice.next <= at {
            return Err(format!("{log:?} has nothing at {at}"));
        }
        bytes.extend_from_slice(&slice.records);
        at = slice.next;
    }
    Ok(bytes)
}
