//! The queues of the partitions that this broker leads: the host of `QueuePartition`.
//!
//! ```text
//! Lease  ─▶ Poll::look ─ reads the log ─┐
//! Settle ─▶ LedQueue::settle ───────────┴▶ Served ─▶ LedQueue::due ─▶ PendingRpc: LoadQueue, StoreQueue, AppendDeadLetters
//! ```
//!
//! The caller runs the pending RPCs of each queue and reports their results. Locks are taken in the order queue, served partition,
//! partition. None is held while the log is read.
//!
//! - `served` one queue in one partition, from its load until it is fenced or idle
//! - `poll` a request for leases; `scan` its pass over one partition; `suspects` what a share consumer may get
//! - `dead_letters` their records; `epochs` whether the log still has what a stored state describes

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use highwater_cluster::moment::Moment;
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{TopicId, TopicName};
use highwater_protocol::messages::{
    LoadQueueRequest, LoadQueueResponse, PeekedPartition, QueueDefinition, QueuePeek,
    SettlePartition, StoreQueueRequest, StoreQueueResponse, Verdict,
};
use highwater_protocol::queue_settings::QueueSettings;
use highwater_replica::api_error::ApiError;
use highwater_replica::dirty_keys::DirtyKeys;
use highwater_replica::fetch::Fetches;
use highwater_replica::key::Key;
use highwater_replica::leaders::Leaders;
use parking_lot::Mutex;

use crate::queues::{Time, check_settlements};

mod dead_letters;
mod epochs;
mod poll;
mod scan;
mod served;
mod suspects;

pub use dead_letters::DeadLetters;
pub use poll::{Poll, Step};
pub use served::{SETTINGS_VALID_MS, Served, Settled, Settling};

/// Most partitions that are served, counted once for each of their queues.
const SERVED_MAX: usize = 100_000;

/// A request to the coordinator takes no further partition once it has so many partitions, holders, pages and KiB.
const STORED_AT_ONCE: usize = 1000;

/// More than such a request has, with the largest state of a partition as its last.
pub const STORE_BYTES_MAX: u32 = 8 << 20;

/// Most loads and appends of dead letters that a queue has in flight.
const PENDING_RPCS_MAX: usize = 32;

/// Pause after the coordinator has failed, in ms.
const RETRY_MS: u64 = 50;

/// The sender of a request.
#[derive(Debug, Clone)]
pub struct Worker {
    /// The id that it has chosen.
    pub member_id: Arc<str>,
    /// Identifies its connection. The share session of a Kafka client counts as one, whichever connections it uses.
    pub connection: u64,
}

/// What a queue needs of other brokers.
#[derive(Debug)]
pub enum PendingRpc {
    /// For the coordinator. The result goes to [`LedQueue::on_loaded`].
    Load(Arc<Served>, LoadQueueRequest),
    /// For the coordinator. The result goes to [`LedQueue::on_stored`].
    Store(StoreQueueRequest),
    /// [`Served::dead_letters`] are due in this topic. The result goes to [`LedQueue::on_dead_letters`].
    DeadLetters(Arc<Served>, TopicName),
}

/// All queues that workers use on this broker.
#[derive(Debug, Default)]
pub struct LedQueues {
    queues: Mutex<BTreeMap<Arc<str>, Arc<LedQueue>>>,
    /// Every queue and served partition holds a clone, so the number of references counts them.
    served: Arc<()>,
    /// The same for each worker that a partition knows.
    workers: Arc<()>,
}

impl LedQueues {
    /// The queue with this name, and whether it is new. Then the caller runs its pending RPCs until [`Self::retire`] succeeds.
    ///
    /// # Errors
    /// `Busy`
    pub fn open(&self, name: &str) -> Result<(Arc<LedQueue>, bool), ApiError> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(name) {
            return Ok((Arc::clone(queue), false));
        }
        let queue = Arc::new(LedQueue {
            name: Arc::from(name),
            marks: Arc::default(),
            served: count(&self.served)?,
            workers: Arc::clone(&self.workers),
            polls: AtomicUsize::new(0),
            partitions: Mutex::default(),
            pending_rpcs: Mutex::default(),
        });
        queues.insert(Arc::clone(&queue.name), Arc::clone(&queue));
        Ok((queue, true))
    }

    /// The topics in which a queue knows this worker.
    pub fn topics_of(&self, name: &str, member_id: &str) -> BTreeSet<TopicId> {
        let queue = self.queues.lock().get(name).cloned();
        let all = queue.iter().flat_map(|queue| queue.all());
        let known = all.filter(|served| served.state.lock().holder(member_id).is_some());
        known.map(|served| served.key().0).collect()
    }

    /// A queue was changed. Nothing more of it is leased until its settings have been fetched again.
    pub fn expire_settings(&self, name: &str) {
        let queue = self.queues.lock().get(name).cloned();
        for served in queue.iter().flat_map(|queue| queue.all()) {
            served.expire_settings();
        }
    }

    /// Forgets a queue if it serves no partition, and only the caller holds it.
    pub fn retire(&self, queue: &Arc<LedQueue>) -> bool {
        let mut queues = self.queues.lock();
        Arc::strong_count(queue) == 2
            && queue.partitions.lock().is_empty()
            && queues.remove(&queue.name).is_some()
    }
}

fn count(served: &Arc<()>) -> Result<Arc<()>, ApiError> {
    match Arc::strong_count(served) {
        ..=SERVED_MAX => Ok(Arc::clone(served)),
        _ => Err(ApiError::new(
            ErrorCode::Busy,
            format!("this broker serves {SERVED_MAX} partitions of queues, which is the limit"),
        )),
    }
}

/// A queue, in the partitions that this broker leads.
#[derive(Debug)]
pub struct LedQueue {
    name: Arc<str>,
    marks: Arc<DirtyKeys>,
    served: Arc<()>,
    workers: Arc<()>,
    /// Counts the polls, which begin at different partitions.
    polls: AtomicUsize,
    partitions: Mutex<BTreeMap<Key, Arc<Served>>>,
    /// Taken before `partitions`.
    pending_rpcs: Mutex<PendingRpcs>,
}

#[derive(Debug, Default)]
struct PendingRpcs {
    /// The partitions of the write in flight. What is settled meanwhile shares the next one.
    storing: Vec<Arc<Served>>,
    /// Partitions that wait for a write, and the one whose turn it is.
    unstored: BTreeSet<Key>,
    turn: Option<Key>,
    retry_at: Moment,
    /// Other RPCs in flight.
    others: usize,
    /// Partitions that may have one, once there is capacity.
    deferred: BTreeSet<Key>,
    parsed: Option<(QueueDefinition, Arc<QueueSettings>)>,
}

impl PendingRpcs {
    fn settings(&mut self, definition: &QueueDefinition) -> Result<Arc<QueueSettings>, ApiError> {
        if let Some((known, settings)) = &self.parsed
            && known == definition
        {
            return Ok(Arc::clone(settings));
        }
        let settings = definition
            .parse()
            .map_err(|error| ApiError::new(ErrorCode::InvalidConfig, error.to_string()))?;
        let settings = Arc::new(settings);
        self.parsed = Some((definition.clone(), Arc::clone(&settings)));
        Ok(settings)
    }
}

impl LedQueue {
    /// The name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Marked whenever an RPC may be due.
    pub fn marks(&self) -> &DirtyKeys {
        &self.marks
    }

    fn serve(
        &self,
        leaders: Leaders<'_>,
        at: TopicPartition,
        now: Moment,
    ) -> Result<Arc<Served>, ApiError> {
        let key = (at.topic_id, at.partition);
        let known = self.partitions.lock().get(&key).cloned();
        if let Some(served) = known.filter(|served| served.is_current()) {
            return Ok(served);
        }
        let partition = leaders.find(key, None)?;
        partition.check_live(ErrorCode::OffsetNotAvailable)?;
        let new = Arc::new(Served::new(self, partition, count(&self.served)?, now));
        let mut partitions = self.partitions.lock();
        let served = partitions.entry(key).or_insert_with(|| Arc::clone(&new));
        if !served.is_current() {
            *served = new;
        }
        self.marks.mark(key);
        Ok(Arc::clone(served))
    }

    fn all(&self) -> Vec<Arc<Served>> {
        self.partitions.lock().values().cloned().collect()
    }

    /// Loads a partition without a worker, so that it counts its expired records and writes its dead letters.
    ///
    /// # Errors
    /// This broker cannot serve the partition.
    pub fn load(
        &self,
        leaders: Leaders<'_>,
        at: TopicPartition,
        now: Moment,
    ) -> Result<(), ApiError> {
        self.serve(leaders, at, now).map(drop)
    }

    /// Lists unfinished records without leasing them; `None` while the partition is being loaded. The caller then asks again
    /// with the same `loading`, through which it learns why a load has failed.
    ///
    /// # Errors
    /// This broker cannot serve the partition, or the load has failed.
    pub fn peek(
        &self,
        leaders: Leaders<'_>,
        requested: &QueuePeek,
        loading: &mut Option<Arc<Served>>,
        now: Moment,
    ) -> Result<Option<PeekedPartition>, ApiError> {
        if let Some(error) = loading.as_ref().and_then(|served| served.failure()) {
            return Err(error);
        }
        let served = loading.insert(self.serve(leaders, requested.at, now)?);
        Ok(served.peek(requested, now))
    }

    /// Applies a worker's verdicts in one partition.
    ///
    /// # Errors
    /// Nothing was changed.
    pub fn settle(
        &self,
        leaders: Leaders<'_>,
        worker: &Worker,
        requested: SettlePartition,
        now: Moment,
    ) -> Result<Settling, ApiError> {
        check_settlements(&requested.settlements)?;
        Ok(self
            .serve(leaders, requested.at, now)?
            .settle(worker, requested, now))
    }

    /// Ends a worker's polls, and its leases with this verdict.
    pub fn leave(&self, member_id: &str, verdict: Verdict, now: Moment) {
        for served in self.all() {
            served.leave(member_id, verdict, now);
        }
    }

    /// Ends the leases of the workers that were last heard on this connection.
    pub fn disconnect(&self, connection: u64, now: Moment) {
        for served in self.all() {
            served.disconnect(connection, now);
        }
    }

    /// Whether a worker that was last heard on this connection holds a lease.
    pub fn has_leases_on(&self, connection: u64) -> bool {
        self.all().iter().any(|one| one.has_leases_on(connection))
    }

    /// The RPCs to begin now. To be called after a mark or a result, and as a tick about ten times a second.
    pub fn due(&self, is_tick: bool, time: Time) -> Vec<PendingRpc> {
        let mut pending_rpcs = self.pending_rpcs.lock();
        let get = |key: &Key| self.partitions.lock().get(key).cloned();
        let marked = self.marks.take();
        let mut due = Vec::new();
        for served in if is_tick {
            self.all()
        } else {
            marked.iter().filter_map(get).collect()
        } {
            let key = served.key();
            if served.periodic_work(time.now) {
                pending_rpcs.unstored.insert(key);
            }
            if !served.is_current() {
                let mut partitions = self.partitions.lock();
                if partitions
                    .get(&key)
                    .is_some_and(|one| Arc::ptr_eq(one, &served))
                {
                    partitions.remove(&key);
                }
            } else {
                pending_rpcs.deferred.insert(key);
            }
        }
        while pending_rpcs.others < PENDING_RPCS_MAX
            && let Some(key) = pending_rpcs.deferred.pop_first()
        {
            if let Some(pending_rpc) = get(&key).and_then(|served| served.pending_rpc(time.now)) {
                pending_rpcs.others += 1;
                due.push(pending_rpc);
            }
        }
        if !pending_rpcs.storing.is_empty() || time.now < pending_rpcs.retry_at {
            return due;
        }
        let (mut partitions, mut size) = (Vec::new(), 0);
        while size < STORED_AT_ONCE
            && let Some(&first) = pending_rpcs.unstored.first()
        {
            let key = pending_rpcs
                .unstored
                .range(pending_rpcs.turn.unwrap_or(first)..)
                .next()
                .map_or(first, |key| *key);
            pending_rpcs.unstored.remove(&key);
            pending_rpcs.turn = pending_rpcs.unstored.range(key..).next().copied();
            if let Some(served) = get(&key)
                && let Some(write) = served.write(time)
            {
                let pages = write.pages.iter().map(|page| 1 + page.runs.len() / 1024);
                size += 1 + pages.sum::<usize>() + write.report.holders.len();
                partitions.push(write);
                pending_rpcs.storing.push(served);
            }
        }
        if !partitions.is_empty() {
            due.push(PendingRpc::Store(StoreQueueRequest {
                queue: self.name.to_string(),
                partitions,
                reserved: Reserved,
            }));
        }
        due
    }

    /// The result of [`PendingRpc::Load`].
    pub fn on_loaded(
        &self,
        fetches: &Fetches<'_>,
        served: &Served,
        result: Result<LoadQueueResponse, ApiError>,
        time: Time,
    ) {
        let mut pending_rpcs = self.pending_rpcs.lock();
        pending_rpcs.others -= 1;
        served.on_loaded(
            fetches,
            result.and_then(|loaded| Ok((pending_rpcs.settings(&loaded.definition)?, loaded))),
            time,
        );
    }

    /// The result of [`PendingRpc::Store`]; `None` if it has failed, or its outcome is unknown.
    pub fn on_stored(&self, response: Option<StoreQueueResponse>, now: Moment) {
        let mut pending_rpcs = self.pending_rpcs.lock();
        let (definition, results) = response
            .map(|response| (response.definition, response.partitions))
            .unwrap_or_default();
        let settings = definition.and_then(|definition| pending_rpcs.settings(&definition).ok());
        for (index, served) in std::mem::take(&mut pending_rpcs.storing)
            .into_iter()
            .enumerate()
        {
            match (
                results.get(index).map(|result| (result.error, result.room)),
                &settings,
            ) {
                (Some((ErrorCode::None, room)), Some(settings)) => {
                    served.on_stored(Arc::clone(settings), room, now);
                }
                (Some((ErrorCode::QueueFenced, _)), _) => served.on_fenced(),
                _ => pending_rpcs.retry_at = now.plus_millis(RETRY_MS),
            }
            self.marks.mark(served.key());
        }
    }

    /// The result of [`PendingRpc::DeadLetters`]: those that are committed.
    pub fn on_dead_letters(
        &self,
        served: &Served,
        result: Result<DeadLetters, ApiError>,
        now: Moment,
    ) {
        self.pending_rpcs.lock().others -= 1;
        served.on_dead_letters(result, now);
    }
}
