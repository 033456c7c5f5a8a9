//! The queue. The oracle follows every record by itself, from the logs and from what workers send and get. It also reads the
//! stored pages, with a decoder of its own, so a wrong write shows without a failover.
//!
//! - U1: a record is stored as done only if it was accepted, is dead or aborted, or is gone from the log.
//! - U2: after its accept was acknowledged, a record is neither leased nor stored as unfinished.
//! - U3: under one token, no record is leased while a worker relies on its lease.
//! - U4: a record is leased only when the earlier ones of its key are done for good, and no worker relies on a lease of theirs.
//! - U5: a dead record is done only after its dead letter is committed, which is a copy of it. No other record is copied.
//! - U6: an attempt whose failure was acknowledged is not given again. Workers get the records of the log, and from a committed
//!   queue nothing aborted or open.
//! - U7: nothing spins, and after the last fault every record gets done.
//! - U8: every job is accepted, counted as dead, counted as expired, or still to come. The totals count no more than can have
//!   died or expired.
//! - U9: an expired job is done only after its dead letter is committed, unless compaction has removed it before the queue stored
//!   it. No record that still exists, or was accepted in time, gets such a letter.
//! - U10: the default retention deletes no unfinished job, and no dead letter, because nobody redrives one.
//!
//! After an unclean election, records that were done before may come again. None may be skipped.

mod accounts;
mod pages;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages::{
    LeasedPartition, LeasedRange, LostRange, QueuePage, QueuePartitionDescription, SettlePartition,
    Verdict,
};
use highwater_protocol::queue_settings::header;
use highwater_protocol::record::{RecordRef, records_ref};
use highwater_protocol::record_batch::Batches;
use highwater_replica::key::Key;

use self::pages::Listed;
use super::{Fact, Oracle, Violation};
use crate::cluster::{Cluster, SETTLE_MS};
use crate::message::Name;
use crate::node::{Operation, node_id};
use crate::plan::QueuePlan;

/// Time that the queue gets for the dead letter of each expired record, in ms. One trim can cause thousands of them, and a batch
/// of the simulation holds only a few.
const EXPIRY_LETTER_MS: u64 = 10;

/// What the queue has done in a run.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueUse {
    /// Loads of a partition's state.
    pub loads: usize,
    /// Those whose pages had the last failures of records.
    pub loads_with_failures: usize,
    /// Acknowledged accepts.
    pub accepted: usize,
    /// Deliveries after the first one of a record.
    pub repeated: usize,
    /// Deliveries that had to follow an earlier record of their key.
    pub ordered: usize,
    /// Verdicts whose lease was lost.
    pub lost: usize,
    /// Committed dead letters of records that have failed.
    pub dead_letters: usize,
    /// Jobs that retention or a trim has overtaken, and that the stored totals had to count.
    pub deleted: usize,
    /// The same for compaction.
    pub compacted: usize,
    /// Expired records whose dead letter is committed.
    pub expired_with_letter: usize,
    /// Committed dead letters that stand for several expired offsets.
    pub shared_letters: usize,
}

/// Offset and leader epoch identify a record, also after an unclean election.
type Id = (u64, u32);

/// A time, and the epoch of the leader that acted then.
type When = (u64, LeaderEpoch);

/// What is known about the queue.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    plan: Option<QueuePlan>,
    jobs: BTreeMap<Key, BTreeMap<Id, Job>>,
    /// Batches of dead letters by partition, base offset and epoch; `None` once they are committed.
    letters: BTreeMap<(Key, Id), Option<Bytes>>,
    /// The last stored state that was read: `next`, and the offsets of the unfinished records.
    stored: BTreeMap<Key, (u64, BTreeSet<u64>)>,
    pub(crate) used: QueueUse,
}

/// A record of a log.
#[derive(Debug)]
struct Job {
    batch: Fact,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    fate: Fate,
}

#[derive(Debug, Default)]
struct Fate {
    deliveries: u16,
    /// A worker has sent an accept.
    is_accepted: bool,
    /// A worker has sent a reject, or got the last attempt.
    may_be_dead: bool,
    has_letter: bool,
    /// Its accept was acknowledged before any replica could have removed it.
    is_done_in_time: bool,
    /// A stored state has had it as unfinished.
    was_listed: bool,
    /// A stored state has had to count it as expired.
    has_expired: bool,
    has_expiry_letter: bool,
    /// The last attempt whose failure was acknowledged.
    failed: Option<(u16, When)>,
    /// By this rule, it must be committed as done.
    done: Option<(&'static str, When)>,
}

impl Job {
    fn equals(&self, record: &RecordRef<'_>) -> bool {
        (self.key.as_deref(), self.value.as_deref()) == (record.key, record.value)
    }
}

fn ids(lease: &LeasedRange) -> impl Iterator<Item = Id> {
    (lease.first.get()..=lease.last.get()).map(move |offset| (offset, lease.epoch.get()))
}

fn records_in(batches: &[u8]) -> impl Iterator<Item = RecordRef<'_>> {
    let batches = Batches::new(batches)
        .flatten()
        .filter(|(header, _)| !header.is_control);
    batches
        .filter_map(|(_, batch)| records_ref(batch).ok())
        .flatten()
        .flatten()
}

fn text<'a>(record: &RecordRef<'a>, name: &str) -> Option<&'a str> {
    str::from_utf8(record.headers.get(name)??).ok()
}

impl Ledger {
    pub(super) fn new(plan: Option<QueuePlan>) -> Self {
        Self {
            plan,
            ..Self::default()
        }
    }

    /// A log has this batch. It is first seen as its leader has appended it.
    pub(super) fn on_batch(&mut self, key: Key, fact: Fact, batch: &[u8]) {
        if self.plan.is_none() {
            return;
        }
        for record in records_in(batch) {
            let id = (record.offset.get(), fact.epoch);
            if fact.producer.is_none() {
                if text(&record, header::OFFSET).is_some() {
                    let letters = self.letters.entry((key, id));
                    letters.or_insert_with(|| Some(Bytes::copy_from_slice(batch)));
                }
                return;
            }
            self.jobs
                .entry(key)
                .or_default()
                .entry(id)
                .or_insert_with(|| Job {
                    batch: fact,
                    key: record.key.map(<[u8]>::to_vec),
                    value: record.value.map(<[u8]>::to_vec),
                    fate: Fate::default(),
                });
        }
    }

    /// A leader has got these pages with a load.
    pub(crate) fn on_load(&mut self, pages: &[QueuePage]) {
        self.used.loads += 1;
        self.used.loads_with_failures += usize::from(Listed::of(pages).has_failures);
    }

    fn jobs(&self, key: Key) -> impl DoubleEndedIterator<Item = (&Id, &Job)> {
        self.jobs.get(&key).into_iter().flatten()
    }

    fn fate(&mut self, key: Key, id: Id) -> &mut Fate {
        let job = self.jobs.get_mut(&key).and_then(|jobs| jobs.get_mut(&id));
        &mut job.expect("only records of the log are leased").fate
    }
}

impl Oracle {
    fn job_broken(&mut self, rule: &'static str, key: Key, id: Id, what: &str) {
        let job = self.queue.jobs.get(&key).and_then(|jobs| jobs.get(&id));
        let fate = job.map(|job| &job.fate);
        self.broken(
            rule,
            format!("record {id:?} of {} {what}: {fate:?}", Name(key)),
        );
    }

    /// Whether no unclean election can have undone what a leader has stored then.
    fn lasts(&self, key: Key, (_, epoch): When) -> bool {
        !self.decisions.is_unclean() && epoch.get() >= self.truths[&key].unclean_epoch
    }

    /// Whether the transaction of a record is committed; `None` if an unclean election has put that in doubt.
    fn is_committed(&self, key: Key, job: &Job) -> Option<bool> {
        let is_unclean = self.is_unclean(key) || self.decisions.is_unclean();
        let counts = self.truths[&key].transactions.counts(&job.batch);
        (job.batch.deed().is_none() || !is_unclean).then_some(counts == Some(true))
    }

    /// Whether a record may be done without having been deleted.
    fn may_be_done(&self, key: Key, id: Id, job: &Job) -> bool {
        self.may_be_settled(job) || self.is_no_job(key, job) || self.may_be_compacted(key, id, job)
    }

    /// Whether a record may be done because of what workers have made of it.
    fn may_be_settled(&self, job: &Job) -> bool {
        let (plan, fate) = (self.queue.plan.unwrap_or_default(), &job.fate);
        fate.is_accepted || fate.may_be_dead && (fate.has_letter || !plan.has_dead_letters)
    }

    /// Whether the queue may leave a record out because of its transaction.
    fn is_no_job(&self, key: Key, job: &Job) -> bool {
        self.queue.plan.is_some_and(|plan| plan.reads_committed)
            && self.is_committed(key, job) != Some(true)
    }

    fn may_be_compacted(&self, key: Key, id: Id, job: &Job) -> bool {
        let mut later = self
            .queue
            .jobs(key)
            .rev()
            .take_while(|(other, _)| **other > id);
        self.is_compacted(key)
            && (self.is_committed(key, job) != Some(true)
                || job.value.is_none()
                || later.any(|(_, other)| other.key == job.key))
    }

    /// Whether a record is in a broker's log or in the tier before it, and was not deleted.
    fn is_retained(&self, node: usize, key: Key, id: Id, job: &Job) -> bool {
        let (truth, base) = (&self.truths[&key], job.batch.base);
        let local = self
            .shadows
            .get(&(node, key))
            .and_then(|log| log.starting_at(base));
        id.0 >= truth.trimmed_to
            && local.or_else(|| truth.stored.batches.get(&base)) == Some(&job.batch)
    }

    /// A leader gives leases, while workers rely on those that are `held`.
    pub(crate) fn on_leased(
        &mut self,
        node: usize,
        when: When,
        leased: &LeasedPartition,
        held: &[(u64, LeasedRange)],
    ) {
        let key = (leased.at.topic_id, leased.at.partition);
        let plan = self.queue.plan.unwrap_or_default();
        let held = held
            .iter()
            .flat_map(|(token, lease)| ids(lease).map(move |id| (*token, id)));
        let held: Vec<_> = held.collect();
        let mut records = records_in(&leased.records);
        for lease in &leased.leases {
            for id in ids(lease) {
                let record = records.find(|record| record.offset.get() == id.0);
                let job = self.queue.jobs.get(&key).and_then(|jobs| jobs.get(&id));
                let Some(job) = job.filter(|job| record.is_some_and(|record| job.equals(&record)))
                else {
                    return self.job_broken(
                        "U6",
                        key,
                        id,
                        "is leased, and not in the response or the log",
                    );
                };
                let failed = job.fate.failed.filter(|(_, when)| self.lasts(key, *when));
                let attempts = failed.map_or(0, |(attempt, _)| attempt) + 1
                    ..=plan.attempts.min(job.fate.deliveries + 1);
                if let Some((rule, _)) = job.fate.done.filter(|(_, when)| self.lasts(key, *when)) {
                    self.job_broken(rule, key, id, "is leased after it was done");
                } else if held.contains(&(leased.token, id)) {
                    self.job_broken("U3", key, id, "has two leases");
                } else if !attempts.contains(&lease.attempt) {
                    self.job_broken("U6", key, id, &format!("gets attempt {}", lease.attempt));
                } else if plan.reads_committed && self.is_committed(key, job) == Some(false) {
                    self.job_broken("U6", key, id, "is leased, and aborted or open");
                } else if plan.is_ordered {
                    self.check_order(node, when, (key, id), &held);
                }
                let fate = self.queue.fate(key, id);
                fate.deliveries += 1;
                fate.may_be_dead |= lease.attempt == plan.attempts;
                let is_repeated = fate.deliveries > 1;
                self.queue.used.repeated += usize::from(is_repeated);
            }
        }
    }

    fn check_order(&mut self, node: usize, when: When, (key, id): (Key, Id), held: &[(u64, Id)]) {
        let jobs = &self.queue.jobs[&key];
        let own = &jobs[&id].key;
        let mut earlier = Vec::new();
        for (other, job) in jobs.range(..(id.0, 0)).filter(|(_, job)| job.key == *own) {
            let is_retained = self.is_retained(node, key, *other, job);
            if is_retained || !self.is_unclean(key) {
                let is_held =
                    held.iter().any(|(_, held)| held == other) && !self.decisions.is_unclean();
                earlier.push((
                    *other,
                    is_held,
                    is_retained && !self.may_be_done(key, *other, job),
                ));
            }
        }
        self.queue.used.ordered += usize::from(!earlier.is_empty());
        for (other, is_held, is_open) in earlier {
            if is_held || is_open {
                let state = if is_held { "held" } else { "not done" };
                self.job_broken(
                    "U4",
                    key,
                    other,
                    &format!("is {state}, and {id:?} of its key is leased"),
                );
            }
            self.queue.fate(key, other).done.get_or_insert(("U4", when));
        }
    }

    /// A worker sends verdicts.
    pub(crate) fn on_verdicts(&mut self, requested: &SettlePartition) {
        for one in &requested.settlements {
            for id in ids(&one.lease) {
                let fate = self
                    .queue
                    .fate((requested.at.topic_id, requested.at.partition), id);
                fate.is_accepted |= one.verdict == Verdict::Accept;
                fate.may_be_dead |= one.verdict == Verdict::Reject;
            }
        }
    }

    /// A leader acknowledges them.
    pub(crate) fn on_settled(
        &mut self,
        when: When,
        requested: &SettlePartition,
        lost: &[LostRange],
    ) {
        let key = (requested.at.topic_id, requested.at.partition);
        for one in &requested.settlements {
            for id in ids(&one.lease) {
                let may_be_gone = self.may_be_gone(key, id, &self.queue.jobs[&key][&id]);
                let fate = self.queue.fate(key, id);
                if lost
                    .iter()
                    .any(|range| (range.first.get()..=range.last.get()).contains(&id.0))
                {
                    self.queue.used.lost += 1;
                } else if one.verdict == Verdict::Accept {
                    fate.done = Some(("U2", when));
                    fate.is_done_in_time |= !may_be_gone;
                    self.queue.used.accepted += 1;
                } else if one.verdict == Verdict::Retry {
                    fate.failed = fate.failed.max(Some((one.lease.attempt, when)));
                }
            }
        }
    }

    /// A replica's high watermark has moved over these offsets.
    pub(super) fn commit_dead_letters(&mut self, node: usize, key: Key, from: u64, to: u64) {
        let log = self.shadows.get(&(node, key));
        let passed = self
            .queue
            .letters
            .range_mut((key, (from, 0))..(key, (to.max(from), 0)));
        let committed = passed.filter_map(|((_, (base, epoch)), batch)| {
            let fact = log?.starting_at(*base)?;
            batch.take_if(|_| fact.epoch == *epoch)
        });
        for batch in committed.collect::<Vec<_>>() {
            for letter in records_in(&batch) {
                let offset = text(&letter, header::OFFSET);
                if text(&letter, header::EXPIRED).is_some() {
                    if let Err(flaw) = self.note_expiry_letter(&letter) {
                        let what = format!("the letter for the expiry of {offset:?} {flaw}");
                        self.broken("U9", what);
                    }
                    continue;
                }
                self.queue.used.dead_letters += 1;
                if self.note_dead_letter(&letter) != Some(true) {
                    self.broken(
                        "U5",
                        format!("the dead letter of {offset:?} is no copy of a dead record"),
                    );
                }
            }
        }
    }

    /// The partition and the offset that the headers of a dead letter name.
    fn original_of(&self, letter: &RecordRef<'_>) -> Option<(Key, u64)> {
        let (topic, partition) = (
            text(letter, header::TOPIC_ID)?,
            text(letter, header::PARTITION)?,
        );
        let offset: u64 = text(letter, header::OFFSET)?.parse().ok()?;
        let mut all = self.truths.keys();
        let key = all.find(|key| key.0.to_string() == topic && key.1.to_string() == partition)?;
        Some((*key, offset))
    }

    /// Returns whether the headers name a dead record with the letter's content.
    fn note_dead_letter(&mut self, letter: &RecordRef<'_>) -> Option<bool> {
        let (key, offset) = self.original_of(letter)?;
        let (jobs, truth) = (self.queue.jobs.get_mut(&key)?, &self.truths[&key]);
        let is_gone = text(letter, header::OMITTED).is_some()
            && (truth.is_compacted || offset < truth.trimmed_to);
        let mut is_found = false;
        for (_, job) in jobs.range_mut((offset, 0)..(offset + 1, 0)) {
            if job.fate.may_be_dead && (is_gone || job.equals(letter)) {
                (job.fate.has_letter, is_found) = (true, true);
            }
        }
        Some(is_found)
    }

    /// The coordinator has answered a request for the stored state, which was sent at this time.
    pub(crate) fn on_queue_state(&mut self, sent: u64, stored: &QueuePartitionDescription) {
        let key = (stored.at.topic_id, stored.at.partition);
        let (next, listed) = (stored.next.get(), Listed::of(&stored.pages));
        let unfinished = listed.unfinished.clone();
        self.queue.stored.insert(key, (next, unfinished));
        // After an unclean election, the state may describe another log until it is loaded.
        let Some(truth) = self.truths.get(&key).filter(|truth| !truth.is_unclean) else {
            return;
        };
        let is_due = |when: When| when.0 < sent && self.lasts(key, when);
        let wrong = self.queue.jobs(key).find_map(|(id, job)| {
            // A record that has expired unread has no key, so later ones do not wait for its dead letter.
            if id.0 < next && !listed.is_pending(id.0) {
                return None;
            }
            let (rule, when) = job.fate.done?;
            let is_in_log = truth.committed.get(&job.batch.base) == Some(&job.batch);
            (is_due(when) && is_in_log).then_some((rule, *id))
        });
        if let Some((rule, id)) = wrong {
            return self.job_broken(rule, key, id, "is stored as unfinished after it was done");
        }
        self.check_account(key, stored, &listed);
    }
}

impl Cluster {
    /// Lets the workers finish, after the cluster has converged. Returns whether they have.
    pub(crate) fn drain_queue(&mut self) -> bool {
        let began = self.now;
        while !self.oracle.is_broken() {
            let letters = self.oracle.queue.used.expired_with_letter as u64;
            let deadline = began + SETTLE_MS + letters * EXPIRY_LETTER_MS;
            // Dead letters need their topic, which may have been deleted. A new one needs brokers that are not drained.
            let has_topics = self.has_topics();
            for node in (0..self.nodes.len()).filter(|_| !has_topics).map(node_id) {
                self.operate(Operation::Drain { node, drain: false });
            }
            let is_calm = has_topics && self.has_converged();
            let mut partitions = self.queue_partitions().into_iter();
            match partitions.find_map(|at| self.queue_backlog((at.topic_id, at.partition))) {
                None if is_calm => return true,
                _ if self.now < deadline => self.run_until(self.now + 50),
                Some(Violation { rule, what }) => self.oracle.broken(rule, what),
                None => return self.settle("everything comes together again", Self::has_converged),
            }
        }
        false
    }

    /// What is wrong with a partition if it stays as it is.
    fn queue_backlog(&self, key: Key) -> Option<Violation> {
        let (oracle, name) = (&self.oracle, Name(key));
        let node = Self::leader_in(self.quorum.image(), key)?;
        let leader = self.replica(node, key)?;
        let end = match self.plan.queue?.reads_committed {
            true => leader.last_stable().get(),
            false => leader.high_watermark().get(),
        };
        let stored = oracle.queue.stored.get(&key);
        if stored.is_none_or(|(next, open)| *next < end || open.range(..end).next().is_some()) {
            let what = format!("{name} ends at {end}, and the queue stays at {stored:?}");
            return Some(Violation { rule: "U7", what });
        }
        let (id, job) = oracle.queue.jobs(key).find(|(id, job)| {
            id.0 < end
                && !oracle.may_be_done(key, **id, job)
                && oracle.is_retained(node, key, **id, job)
        })?;
        let what = format!("record {id:?} of {name} was skipped: {:?}", job.fate);
        Some(Violation { rule: "U1", what })
    }
}
