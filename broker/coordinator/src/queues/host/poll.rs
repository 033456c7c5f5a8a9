//! A request for leases. The waiting is the caller's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use highwater_cluster::moment::Moment;
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::messages::{LeaseRequest, LeaseResponse, LeasedPartition};
use highwater_replica::api_error::ApiError;
use highwater_replica::dirty_keys::DirtyKeys;
use highwater_replica::fetch::Fetches;
use highwater_replica::key::Key;

use super::scan::{Pass, Stop};
use super::served::{Known, Phase, Served};
use super::suspects::{Allowance, allowance};
use super::{LedQueue, Worker};
use crate::queues::{Grant, Time};

/// Most record bytes of a response, besides its first batch. They may have to be copied.
const BYTES_MAX: u32 = 8 << 20;

/// What the caller does after a look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Respond.
    Respond,
    /// Look again when [`Poll::marks`] has a mark.
    Wait,
    /// The same, even if the request does not want to wait: state or records are being loaded.
    Load,
    /// The same, but only briefly: a partition has an error on which the client must act.
    Fail,
    /// Look again on a thread that may block.
    Block,
}

/// A request for leases that is being answered.
#[derive(Debug)]
pub struct Poll {
    queue: Arc<LedQueue>,
    worker: Worker,
    records_max: u32,
    bytes_max: u32,
    /// The partitions to look at.
    pending: BTreeSet<Key>,
    /// All partitions of the request, if it is a share consumer's.
    of_share_consumer: Option<BTreeSet<Key>>,
    /// See [`Grant::broker_rank`].
    broker_rank: Option<usize>,
    marks: Arc<DirtyKeys>,
    /// The partitions that know of this poll.
    joined: BTreeMap<Key, (Arc<Served>, Known)>,
    errors: BTreeMap<Key, ApiError>,
    response: LeaseResponse,
    began: Moment,
    looked: Moment,
}

impl Poll {
    /// Begins to answer a request.
    pub fn new(queue: Arc<LedQueue>, worker: Worker, request: &LeaseRequest, now: Moment) -> Self {
        Self {
            queue,
            worker,
            records_max: request.records_max,
            bytes_max: request.bytes_max,
            pending: request
                .partitions
                .iter()
                .map(|at| (at.topic_id, at.partition))
                .collect(),
            of_share_consumer: None,
            broker_rank: None,
            marks: Arc::default(),
            joined: BTreeMap::new(),
            errors: BTreeMap::new(),
            response: LeaseResponse {
                throttle_ms: 0,
                waited_ms: 0,
                lease_ms: 0,
                is_alone: false,
                partitions: Vec::new(),
                reserved: Reserved,
            },
            began: now,
            looked: now,
        }
    }

    /// For a worker that does not itself keep a suspect apart from its other records. To be called before the first look.
    pub fn isolate_suspects(&mut self, broker_rank: usize) {
        self.broker_rank = Some(broker_rank);
        self.of_share_consumer = Some(self.pending.clone());
    }

    /// Marked when it is this poll's turn in a partition.
    pub fn marks(&self) -> &DirtyKeys {
        &self.marks
    }

    /// Leases what is ready. Unless it `may_block`, it neither waits for the disk nor works for long.
    pub fn look(&mut self, fetches: &Fetches<'_>, may_block: bool, time: Time) -> Step {
        self.looked = time.now;
        self.pending.append(&mut self.marks.take());
        let mut keys: Vec<Key> = std::mem::take(&mut self.pending).into_iter().collect();
        // Every partition is the first in its turn, so that a busy one starves no other.
        let first = self.queue.polls.fetch_add(1, Ordering::Relaxed) % keys.len().max(1);
        keys.rotate_left(first);
        let allowance = match &self.of_share_consumer {
            Some(requested) => allowance(&self.queue, &self.worker.member_id, requested, time.now),
            None => Allowance::Anything,
        };
        if let Allowance::SuspectFirst(first) = allowance {
            keys.retain(|key| *key != first);
            keys.insert(0, first);
        }
        // A poll that may get nothing still joins its partitions, which mark it at every tick while they have records.
        let only_joins = allowance == Allowance::Nothing;
        let grant = Grant {
            wanted: if only_joins { 0 } else { self.records_max },
            skips_suspects: allowance == Allowance::NoSuspect,
            broker_rank: self.broker_rank,
            ..Grant::default()
        };
        let bytes_left = self
            .bytes_max
            .min(fetches.bytes_max / 2)
            .clamp(1, BYTES_MAX) as usize;
        let mut pass = Pass {
            fetches,
            may_block,
            time,
            grant,
            bytes_left,
            work: 0,
        };
        let mut step = Step::Wait;
        for key in keys {
            if (pass.grant.wanted == 0 && !only_joins) || pass.bytes_left == 0 {
                break;
            }
            self.errors.remove(&key);
            match self.look_at(key, &mut pass) {
                Ok(()) => {}
                Err(Stop::Left) => return Step::Respond,
                Err(Stop::Loading) if step == Step::Wait => step = Step::Load,
                Err(Stop::Loading) => {}
                Err(Stop::Blocks) => {
                    self.pending.insert(key);
                    // Otherwise partitions that are in memory would starve this one.
                    if pass.grant.taken == 0 && !may_block {
                        pass.work = usize::MAX;
                    }
                }
                Err(Stop::Refused(error)) => {
                    if !matches!(
                        error.code,
                        ErrorCode::TierUnavailable
                            | ErrorCode::CoordinatorUnavailable
                            | ErrorCode::QueueFull
                    ) {
                        step = Step::Fail;
                    }
                    self.errors.insert(key, error);
                }
            }
        }
        match step {
            _ if !self.response.partitions.is_empty() || self.records_max == 0 => Step::Respond,
            _ if !self.pending.is_empty() => Step::Block,
            step => step,
        }
    }

    fn look_at(&mut self, key: Key, pass: &mut Pass<'_>) -> Result<(), Stop> {
        let (at, now) = (at(key), pass.time.now);
        let (served, known) = match self.joined.get(&key) {
            Some(joined) => joined.clone(),
            None => {
                let served = self.queue.serve(pass.fetches.leaders, at, now)?;
                let mut state = served.state.lock();
                let known = state.hear(&self.worker, now);
                state.polls.push_back((known, Arc::clone(&self.marks)));
                drop(state);
                self.joined.entry(key).or_insert((served, known)).clone()
            }
        };
        let mut state = served.state.lock();
        if state.holder(&self.worker.member_id) != Some(known.holder) {
            return Err(Stop::Left);
        }
        // Marking the queue again while its write is in flight would wake this poll in a loop.
        let wanted_write = state
            .machine()
            .is_some_and(|machine| machine.wants_write(now));
        let is_fresh = state.freshness.is_valid(now);
        let (token, settings) = match &mut state.phase {
            Phase::Serving(_) if !is_fresh => return Err(Stop::Loading),
            Phase::Serving(machine) if machine.is_confirmed(known.current_from) => {
                machine.on_tick(served.partition.log_start(), now);
                (machine.token(), Arc::clone(machine.settings()))
            }
            Phase::Serving(_) => {
                self.queue.marks.mark(key);
                return Err(Stop::Loading);
            }
            Phase::Loading(_, None) => return Err(Stop::Loading),
            Phase::Loading(_, Some(error)) | Phase::Over(Some(error)) => {
                return Err(error.clone().into());
            }
            Phase::Over(None) => {
                self.joined.remove(&key);
                self.marks.mark(key);
                return Err(Stop::Loading);
            }
        };
        drop(state);
        let (records, scanned) =
            pass.scan(&served, known.holder, &self.worker.member_id, &settings);
        if !wanted_write
            && served
                .state
                .lock()
                .machine()
                .is_some_and(|machine| machine.wants_write(now))
        {
            self.queue.marks.mark(key);
        }
        let leases = std::mem::take(&mut pass.grant.leases);
        if leases.is_empty() {
            return scanned;
        }
        let response = &mut self.response;
        if response.partitions.is_empty() || settings.lease_ms < response.lease_ms {
            response.lease_ms = settings.lease_ms;
        }
        response.is_alone = pass.grant.is_alone;
        response.partitions.push(LeasedPartition {
            at,
            error: ErrorCode::None,
            message: None,
            token,
            leases,
            records,
        });
        Ok(())
    }

    /// The response. Before it is sent, the broker's lease must be checked.
    pub fn finish(mut self) -> LeaseResponse {
        let mut partitions = std::mem::take(&mut self.response.partitions);
        // Kafka's clients also read the duration from a response without records.
        if partitions.is_empty() {
            let known = self.joined.values().find_map(|(served, _)| {
                let mut state = served.state.lock();
                state.machine().map(|machine| machine.settings().lease_ms)
            });
            self.response.lease_ms = known.unwrap_or(0);
        }
        for (key, error) in std::mem::take(&mut self.errors) {
            // The failure of a load may have passed without a mark.
            let is_loaded = self
                .joined
                .get(&key)
                .is_some_and(|(served, _)| served.state.lock().machine().is_some());
            if !(is_loaded && error.code == ErrorCode::CoordinatorUnavailable) {
                partitions.push(Self::refused(at(key), error));
            }
        }
        let waited_ms = self.looked.millis_since(self.began).saturating_sub(1);
        LeaseResponse {
            waited_ms: waited_ms.try_into().unwrap_or(u32::MAX),
            partitions,
            ..self.response
        }
    }

    /// The result for a partition with an error.
    pub fn refused(at: TopicPartition, error: ApiError) -> LeasedPartition {
        LeasedPartition {
            at,
            error: error.code,
            message: Some(error.message),
            token: 0,
            leases: Vec::new(),
            records: Bytes::new(),
        }
    }
}

impl Drop for Poll {
    fn drop(&mut self) {
        for (served, _) in self.joined.values() {
            let mut state = served.state.lock();
            if let Some(index) = state
                .polls
                .iter()
                .rposition(|(_, marks)| Arc::ptr_eq(marks, &self.marks))
            {
                state.polls.remove(index);
            }
            served.changed(&mut state, self.looked);
        }
    }
}

pub(super) const fn at((topic_id, partition): Key) -> TopicPartition {
    TopicPartition {
        topic_id,
        partition,
    }
}
