//! The queue. The oracle follows every record by itself, from the logs and from what workers send and get. It also reads the
//! stored pages, with a decoder of its own, so a wrong write shows without a failover.
//!
//! - U1: a record is stored as done only if it was accepted, is dead, aborted or compacted away, or is counted as expired.
//! - U2: after its accept was acknowledged, a record is neither leased nor stored as unfinished.
//! - U3: under one token, no record is leased while a worker relies on its lease.
//! - U4: a record is leased only when the earlier ones of its key are done for good, and no worker relies on a lease of theirs.
//! - U5: a dead record is done only after its dead letter is committed, which is a copy of it. No other record gets one.
//! - U6: an attempt whose failure was acknowledged is not given again. Workers get the records of the log, and from a committed
//!   queue nothing aborted or open.
//! - U7: nothing spins, and after the last fault every record gets done.
//!
//! After an unclean election, records that were done before may come again. None may be skipped.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages::{
    LeasedPartition, LeasedRange, LostRange, QueuePage, QueuePartitionDescription, SettlePartition,
    Verdict,
};
use highwater_protocol::queue_settings::header;
use highwater_protocol::record::{RecordRef, records_ref};
use highwater_protocol::record_batch::Batches;
use highwater_replica::key::Key;

use super::{Fact, Oracle, Violation};
use crate::cluster::{Cluster, SETTLE_MS};
use crate::message::Name;
use crate::node::{Operation, node_id};
use crate::plan::QueuePlan;

/// What the queue has done in a run.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueUse {
    /// Loads of a partition's state.
    pub loads: usize,
    /// Acknowledged accepts.
    pub accepted: usize,
    /// Deliveries after the first one of a record.
    pub repeated: usize,
    /// Deliveries that had to follow an earlier record of their key.
    pub ordered: usize,
    /// Verdicts whose lease was lost.
    pub lost: usize,
    /// Committed dead letters.
    pub dead_letters: usize,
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
    /// The last stored state that was read: `next`, and the attempts of the unfinished records.
    stored: BTreeMap<Key, (u64, BTreeMap<u64, u16>)>,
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

/// The offsets and attempts in stored pages.
fn unfinished(pages: &[QueuePage]) -> BTreeMap<u64, u16> {
    let mut found = BTreeMap::new();
    for page in pages {
        let (mut runs, mut end) = (&page.runs[..], page.number * 1024);
        while let Ok(flags) = runs.try_get_u8() {
            let fields = [(1, 2), (2, 2), (4, 2), (8, 8), (16, 4), (32, 2)];
            let [gap, more, attempts, _, _, reason_bytes] = fields.map(|(flag, bytes)| {
                if flags & flag == 0 {
                    0
                } else {
                    runs.get_uint(bytes)
                }
            });
            runs.advance(reason_bytes as usize);
            found.extend((end + gap..=end + gap + more).map(|offset| (offset, attempts as u16)));
            end += gap + more + 1;
        }
    }
    found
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

    /// Whether a record may be done without having expired.
    fn may_be_done(&self, key: Key, id: Id, job: &Job) -> bool {
        let (plan, fate) = (self.queue.plan.unwrap_or_default(), &job.fate);
        if fate.is_accepted || fate.may_be_dead && (fate.has_letter || !plan.has_dead_letters) {
            return true;
        }
        let is_aborted = self.is_committed(key, job) != Some(true);
        let mut later = self
            .queue
            .jobs(key)
            .rev()
            .take_while(|(other, _)| **other > id);
        plan.reads_committed && is_aborted
            || self.is_compacted(key)
                && (is_aborted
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
    pub(crate) fn on_verdicts(&mut self, asked: &SettlePartition) {
        for one in &asked.settlements {
            for id in ids(&one.lease) {
                let fate = self.queue.fate((asked.at.topic_id, asked.at.partition), id);
                fate.is_accepted |= one.verdict == Verdict::Accept;
                fate.may_be_dead |= one.verdict == Verdict::Reject;
            }
        }
    }

    /// A leader acknowledges them.
    pub(crate) fn on_settled(&mut self, when: When, asked: &SettlePartition, lost: &[LostRange]) {
        for one in &asked.settlements {
            for id in ids(&one.lease) {
                let fate = self.queue.fate((asked.at.topic_id, asked.at.partition), id);
                if lost
                    .iter()
                    .any(|range| (range.first.get()..=range.last.get()).contains(&id.0))
                {
                    self.queue.used.lost += 1;
                } else if one.verdict == Verdict::Accept {
                    fate.done = Some(("U2", when));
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
                self.queue.used.dead_letters += 1;
                if self.note_dead_letter(&letter) != Some(true) {
                    let offset = text(&letter, header::OFFSET);
                    self.broken(
                        "U5",
                        format!("the dead letter of {offset:?} is no copy of a dead record"),
                    );
                }
            }
        }
    }

    /// Returns whether the headers name a dead record with the letter's content.
    fn note_dead_letter(&mut self, letter: &RecordRef<'_>) -> Option<bool> {
        let (topic, partition) = (
            text(letter, header::TOPIC_ID)?,
            text(letter, header::PARTITION)?,
        );
        let offset: u64 = text(letter, header::OFFSET)?.parse().ok()?;
        let mut all = self.queue.jobs.iter_mut();
        let (key, jobs) =
            all.find(|(key, _)| key.0.to_string() == topic && key.1.to_string() == partition)?;
        let truth = self.truths.get(key)?;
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
        let (next, open) = (stored.next.get(), unfinished(&stored.pages));
        self.queue.stored.insert(key, (next, open.clone()));
        // After an unclean election, the state may describe another log until it is loaded.
        let Some(truth) = self.truths.get(&key).filter(|truth| !truth.is_unclean) else {
            return;
        };
        let mut expired = 0;
        let is_due = |when: When| when.0 < sent && self.lasts(key, when);
        let wrong = self.queue.jobs(key).find_map(|(id, job)| {
            let is_in_log = || truth.committed.get(&job.batch.base) == Some(&job.batch);
            if id.0 >= next || open.contains_key(&id.0) {
                let (rule, _) = job
                    .fate
                    .done
                    .filter(|(_, when)| is_due(*when) && is_in_log())?;
                return Some((rule, *id, "is stored as unfinished after it was done"));
            }
            if self.may_be_done(key, *id, job) || !is_in_log() {
                return None;
            }
            expired += 1;
            let rule = if job.fate.may_be_dead { "U5" } else { "U1" };
            (id.0 >= truth.trimmed_to || expired > stored.expired_total).then_some((
                rule,
                *id,
                "is stored as done",
            ))
        });
        if let Some((rule, id, what)) = wrong {
            self.job_broken(rule, key, id, what);
        }
    }
}

impl Cluster {
    /// Lets the workers finish, after the cluster has converged. Returns whether they have.
    pub(crate) fn drain_queue(&mut self) -> bool {
        let deadline = self.now + SETTLE_MS;
        while !self.oracle.is_broken() {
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
