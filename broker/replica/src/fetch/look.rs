//! Reads the partitions of a request once: what a reader gets of them at this moment.
//!
//! Consumers read up to the high watermark, or up to the last stable offset. Followers read up to the log end, report their progress, and
//! learn where their logs diverge.

use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::metadata::locality::Locality;
use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::{FetchOutcome, FollowerFetch, FollowerFetchError};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{
    AbortedBatches, FetchPartition, FetchPartitionResult, FetchRedirect, FetchReplica,
    FetchRequest, FetchTopicResult, Isolation,
};
use highwater_protocol::record_batch::BatchError;
use highwater_storage::compaction::cleaned;
use highwater_storage::log::cold_read;
use highwater_storage::log::read_damage;
use highwater_storage::without_waiting;
use highwater_storage::{DamageKind, FileRange, ReadError, ReadSlice, Recheck, Work};
use smallvec::SmallVec;

use super::Fetches;
use super::route::{Route, back_to_leader, divergence};
use super::tier::Offer;
use crate::api_error::ApiError;
use crate::key::Key;
use crate::mutant::{Mutant, mutate};
use crate::partition::{FollowerReadError, Partition};
use crate::partitions::not_leader;
use crate::storage_error::read_error;

/// Most reads of one partition that only skip batches without records.
const SKIPS_MAX: u32 = 16;

/// After so many partitions whose next batch does not fit, the response counts as full. Each attempt may read from the disk.
const MISSES_MAX: u32 = 32;

/// Shorter slices are sent from the map: a copy costs less than opening the file and a system call of their own.
const FROM_FILE_BYTES_MIN: usize = 64 << 10;

/// The results so far.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) topics: Vec<FetchTopicResult>,
    /// The readable partitions, which the request can wait for.
    pub(super) partitions: SmallVec<Arc<Partition>, 2>,
    /// An empty list from the previous look, for the results of the next topic.
    pub(super) spare: Vec<FetchPartitionResult>,
    pub(super) cold: Vec<Cold>,
    pub(super) offers: Vec<Offer>,
    /// See [`super::Fetch::is_loading`].
    pub(super) is_loading: bool,
    /// See [`super::Fetch::is_unlocated`].
    pub(super) is_unlocated: bool,
    /// See [`super::FetchOutput::files`].
    pub(super) files: Vec<FileRange>,
    /// Bytes of records and lists of aborted transactions, including records that are not in memory yet.
    pub(super) bytes: usize,
    /// Capacity that Kafka would have filled with parts of batches. Later partitions do not get it, so they get the same records.
    forfeited: usize,
    /// Partitions whose next batch did not fit.
    misses: u32,
    /// See [`super::FetchOutput::follower_bytes`].
    pub(super) follower_bytes: usize,
    pub(super) redirects: Vec<FetchRedirect>,
    /// The partitions whose high watermarks a follower needs at once, for its consumers.
    pub(super) announced: Vec<Key>,
    /// The response must not wait: it has an error, a redirect, an announcement, a diverging log or a slice that cannot grow, or no
    /// partition will bring more.
    pub(super) is_final: bool,
    /// A high watermark waits for this response, and so for all of its records.
    is_awaited: bool,
}

/// Records that may not be in memory, or are not verified yet.
#[derive(Debug)]
pub(super) struct Cold {
    partition: Arc<Partition>,
    slice: ReadSlice,
    /// Their place in [`Found::topics`].
    place: (usize, usize),
    /// See [`Bounds::checks_batches`].
    checks_batches: bool,
    is_at_follower: bool,
    work: Work,
}

/// The limits into which every batch but the first of a response must fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Strictness {
    /// For followers, which take one more batch while any capacity is left.
    None,
    /// For Highwater's consumers, which need not let partitions take turns unless the response is full.
    Response,
    /// For Kafka's clients.
    ResponseAndPartition,
}

/// The limits of a read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) offset: Offset,
    pub(super) end: Offset,
    /// The reader leaves out the records of aborted transactions.
    pub(super) is_committed: bool,
    /// The reader is a consumer of Highwater's own protocol, which verifies each checksum and can skip a batch that fails. So it
    /// gets such a batch from a log that has no other copy, and would otherwise never get past it.
    checks_batches: bool,
    /// Followers, queues and Highwater's consumers verify checksums. Kafka's clients need not.
    recheck: Recheck,
    /// The reader is a consumer, and this broker is a follower.
    is_at_follower: bool,
    /// What a read from the disk is, unless the response [is awaited](Found::is_awaited).
    work: Work,
    /// The read may wait for the disk to find its batches.
    may_wait: bool,
    /// How often the read may begin again behind batches without records.
    skips: u32,
    /// How many more bytes fit into the response.
    left: usize,
    /// Most bytes that the reader wants of this partition.
    bytes_max: u32,
    strictness: Strictness,
}

impl Bounds {
    pub(super) fn capacity(&self) -> usize {
        self.left.min(self.bytes_max as usize)
    }

    /// The read after batches without records, if they are to be skipped. Those at the end are sent, so that the reader gets
    /// there.
    pub(super) fn skipping(self, empty_until: Option<Offset>) -> Option<Self> {
        Some(Self {
            offset: empty_until.filter(|offset| *offset < self.end)?,
            skips: self.skips.checked_sub(1)?,
            ..self
        })
    }
}

impl Fetches<'_> {
    /// Reads all partitions of a request once. `seen` is the time of a follower's progress, `None` if it was
    /// recorded before. The memory of the `outdated` results of an earlier look is used again.
    pub(super) fn look(
        &self,
        request: &FetchRequest,
        locality: &Locality,
        seen: Option<Moment>,
        mut outdated: Vec<FetchTopicResult>,
    ) -> Found {
        let first = outdated.first_mut().map(|topic| &mut topic.partitions);
        let mut spare = first.map(std::mem::take).unwrap_or_default();
        spare.clear();
        outdated.clear();
        outdated.reserve_exact(request.topics.len());
        let mut found = Found {
            topics: outdated,
            spare,
            ..Found::default()
        };
        for topic in &request.topics {
            let partitions = topic.partitions.iter().map(|requested| (requested, seen));
            found.read_topic(self, request, locality, topic.topic_id, partitions);
        }
        found.is_final |= found.partitions.is_empty();
        found
    }
}

impl Found {
    /// Reads partitions of one topic. Each comes with the time of a follower's progress, `None` if it was
    /// recorded before.
    pub(super) fn read_topic<'a>(
        &mut self,
        fetches: &Fetches<'_>,
        request: &FetchRequest,
        locality: &Locality,
        topic_id: TopicId,
        partitions: impl Iterator<Item = (&'a FetchPartition, Option<Moment>)>,
    ) {
        let mut results = std::mem::take(&mut self.spare);
        results.reserve_exact(partitions.size_hint().1.unwrap_or_default());
        for (requested, seen) in partitions {
            let key = (topic_id, requested.partition);
            let place = (self.topics.len(), results.len());
            let left = (request.bytes_max as usize).saturating_sub(self.bytes + self.forfeited);
            let read = match &request.replica {
                None => fetches.route(key, requested, locality).and_then(|routed| {
                    self.read(fetches, routed, (requested, request.isolation), left, place)
                }),
                Some(replica) => {
                    let fetch = ByFollower::new(request, replica, requested, seen, left);
                    self.read_for_follower(fetches, key, &fetch, place)
                }
            };
            results.push(read.unwrap_or_else(|error| {
                self.is_final = true;
                refused(fetches, key, error)
            }));
        }
        self.topics.push(FetchTopicResult {
            topic_id,
            partitions: results,
        });
    }

    fn read(
        &mut self,
        fetches: &Fetches<'_>,
        (partition, route): (Arc<Partition>, Route),
        (wanted, isolation): (&FetchPartition, Isolation),
        left: usize,
        place: (usize, usize),
    ) -> Result<FetchPartitionResult, ApiError> {
        let high_watermark = partition.high_watermark();
        let last_stable = partition.log().last_stable(high_watermark);
        let log_start = partition.log_start();
        let mut result = without_records(wanted.partition, high_watermark, last_stable, log_start);
        if let Route::Redirect(node_id) = route {
            self.redirects.push(FetchRedirect {
                topic_id: partition.topic_id(),
                partition: wanted.partition,
                node_id,
            });
            self.is_final = true;
            return Ok(result);
        }
        let is_at_follower = route == Route::Follower;
        if fetches.needs.divergence {
            result.diverging = match divergence(&partition, wanted) {
                Ok(None) => None,
                _ if is_at_follower => {
                    return Err(back_to_leader("its log differs from the consumer's"));
                }
                diverging => diverging?,
            };
            if result.diverging.is_some() {
                self.is_final = true;
                return Ok(result);
            }
        }
        let is_committed = mutate!(
            isolation == Isolation::ReadCommitted,
            OpenTransactionReadable => false
        );
        let bounds = Bounds {
            offset: wanted.offset,
            end: if is_committed {
                last_stable
            } else {
                mutate!(
                    high_watermark,
                    FollowerServesLogEnd => if is_at_follower {
                        partition.log().end()
                    } else {
                        high_watermark
                    }
                )
            },
            is_committed,
            checks_batches: fetches.verifies_checksums() && !is_at_follower,
            recheck: if fetches.needs.verified_batches {
                Recheck::Always
            } else {
                Recheck::WithinAllowance
            },
            is_at_follower,
            work: Work::History,
            may_wait: fetches.may_block,
            skips: if fetches.needs.skipped_empty_batches {
                SKIPS_MAX
            } else {
                0
            },
            left,
            bytes_max: wanted.bytes_max,
            strictness: if fetches.needs.strict_partition_limits {
                Strictness::ResponseAndPartition
            } else {
                Strictness::Response
            },
        };
        let out_of_range = |requested| {
            let (start, end) = (partition.log_start(), partition.log().end());
            let error = ReadError::OutOfRange {
                requested,
                start,
                end,
            };
            unreadable(&partition, &error, is_at_follower)
        };
        let mut next = Some(bounds).filter(|bounds| self.has_capacity(bounds));
        // The local log follows the pointer's start only after a while. A read checks the end itself.
        if wanted.offset < log_start || (next.is_none() && wanted.offset > partition.log().end()) {
            return Err(out_of_range(wanted.offset));
        }
        while let Some(bounds) = next {
            next = match self.read_records(&partition, bounds, place, &mut result) {
                Ok(next) => next,
                // Decided after the read, which an eviction may have overtaken.
                Err(ReadError::OutOfRange { .. })
                    if !is_at_follower && partition.is_evicted(bounds.offset) =>
                {
                    self.read_tier(fetches, &partition, bounds, &mut result)
                }
                Err(ReadError::OutOfRange { requested, .. }) => {
                    return Err(out_of_range(requested));
                }
                Err(error) => return Err(unreadable(&partition, &error, is_at_follower)),
            };
        }
        self.partitions.push(partition);
        Ok(result)
    }

    /// The first batch of a response is sent whole, whatever its size, so that a reader always makes
    /// progress. Partitions for which no bytes are left get nothing this time. A look that will be repeated reads no more.
    fn has_capacity(&self, bounds: &Bounds) -> bool {
        !self.is_unlocated && ((bounds.left > 0 && self.misses < MISSES_MAX) || self.bytes == 0)
    }

    /// Whether the response takes records of this size. A read returns one batch even if that exceeds the limits, and librdkafka
    /// drops its connection at a response that is larger than it has asked for.
    pub(super) fn admits(&mut self, bounds: &Bounds, bytes: usize) -> bool {
        let fits = match bounds.strictness {
            Strictness::None => true,
            Strictness::Response => bytes <= bounds.left,
            Strictness::ResponseAndPartition => bytes <= bounds.capacity(),
        };
        if fits || self.bytes == 0 {
            return true;
        }
        self.misses += 1;
        self.is_final = true;
        false
    }

    /// Reads the local log. Returns where to read instead if the first batches are to be skipped.
    fn read_records(
        &mut self,
        partition: &Arc<Partition>,
        bounds: Bounds,
        place: (usize, usize),
        result: &mut FetchPartitionResult,
    ) -> Result<Option<Bounds>, ReadError> {
        let bytes_max = bounds.capacity();
        let log = partition.log();
        let read = || {
            if bounds.is_committed {
                log.read_committed(bounds.offset, bounds.end, bytes_max)
            } else {
                log.read(bounds.offset, bounds.end, bytes_max)
                    .map(|slice| (slice, Vec::new()))
            }
        };
        let located = if bounds.may_wait {
            Some(read()?)
        } else {
            without_waiting(read)?
        };
        let Some((mut slice, aborted)) = located else {
            self.is_unlocated = true;
            self.is_final = true;
            return Ok(None);
        };
        if let Some(after) = bounds.skipping(slice.empty_until) {
            return Ok(Some(after));
        }
        if !self.admits(&bounds, slice.records.len()) {
            return Ok(None);
        }
        let bytes = slice.records.len() + aborted.len() * size_of::<AbortedBatches>();
        self.bytes += bytes;
        if bounds.is_at_follower {
            self.follower_bytes += bytes;
        }
        let aborted = aborted.iter().map(|one| AbortedBatches {
            producer_id: one.producer,
            first_offset: one.first,
        });
        result.aborted = aborted.collect();
        if bounds.strictness == Strictness::None {
            result.time_floor = slice.floor;
        }
        // The end of a segment or a limit cut the slice off: waiting would not add to it.
        if slice.next < bounds.end {
            self.is_final = true;
            if bounds.strictness == Strictness::ResponseAndPartition {
                self.forfeited += bytes_max.saturating_sub(bytes);
            }
        }
        if slice.records.len() >= FROM_FILE_BYTES_MIN {
            self.files.extend(slice.source.clone());
        }
        read_damage::recheck(log, &mut slice, bounds.recheck);
        if slice.resident {
            result.records = slice.records;
        } else {
            self.cold.push(Cold {
                partition: Arc::clone(partition),
                slice,
                place,
                checks_batches: bounds.checks_batches,
                is_at_follower: bounds.is_at_follower,
                work: bounds.work,
            });
        }
        Ok(None)
    }

    /// The partitions whose records must be read from disk first.
    pub(super) fn cold_keys(&self) -> impl Iterator<Item = Key> + '_ {
        self.cold.iter().map(|cold| cold.partition.key())
    }

    /// See [`super::Fetch::bring_in`].
    pub(super) fn bring_in(&mut self) {
        for cold in std::mem::take(&mut self.cold) {
            let (topic, index) = cold.place;
            let result = &mut self.topics[topic].partitions[index];
            let work = if self.is_awaited {
                Work::UrgentRead
            } else {
                cold.work
            };
            match cold_read::bring_in_for(cold.partition.log(), work, &cold.slice) {
                Ok(()) => result.records = cold.slice.records,
                // With another copy, the log would be offline.
                Err(ReadError::Damaged(damage))
                    if cold.checks_batches
                        && matches!(damage.kind, DamageKind::Batch(BatchError::Crc { .. })) =>
                {
                    result.records = cold.slice.records;
                }
                Err(error) => {
                    let rejection = unreadable(&cold.partition, &error, cold.is_at_follower);
                    result.error = rejection.code;
                    result.message = Some(rejection.message);
                }
            }
        }
    }
}

/// The error for a read that has failed. What a follower cannot read, the leader may still have.
fn unreadable(partition: &Partition, error: &ReadError, is_at_follower: bool) -> ApiError {
    let rejection = read_error(partition, error);
    match is_at_follower {
        true => back_to_leader(&rejection.message),
        false => rejection,
    }
}

/// A follower's request for one partition.
#[derive(Debug)]
struct ByFollower<'a> {
    replica: &'a FetchReplica,
    requested: &'a FetchPartition,
    seen: Option<Moment>,
    /// How many more bytes fit into the response; `None`: the request wants no records.
    left: Option<usize>,
}

impl<'a> ByFollower<'a> {
    fn new(
        request: &FetchRequest,
        replica: &'a FetchReplica,
        requested: &'a FetchPartition,
        seen: Option<Moment>,
        left: usize,
    ) -> Self {
        Self {
            replica,
            requested,
            seen,
            // A fetch with a limit of 0 bytes only reports progress.
            left: (request.bytes_max > 0).then_some(left),
        }
    }

    fn progress(&self, leader_epoch: LeaderEpoch) -> FollowerFetch {
        FollowerFetch {
            follower: self.replica.node_id,
            broker_epoch: self.replica.broker_epoch,
            leader_epoch,
            offset: self.requested.offset,
            last_epoch: self.requested.last_epoch,
            // A durable end that the request does not have is unknown.
            durable_end: self.requested.durable_end.unwrap_or(Offset::ZERO),
            clean_end: self.requested.clean_end,
            is_report: self.left.is_none(),
        }
    }
}

/// High watermark, log start and settled end.
pub(super) type Ends = (Offset, Offset, Option<Offset>);

/// Records a follower's progress, and returns the ends of its result if the result would have nothing else. `None`: the
/// partition must be read. This costs a fraction of a read, which matters for sessions with thousands of idle partitions.
pub(super) fn ends_if_idle(
    partition: &Partition,
    request: &FetchRequest,
    requested: &FetchPartition,
    now: Moment,
) -> Option<Ends> {
    if partition.is_retired() || partition.offline_reason().is_some() {
        return None;
    }
    let fetch = ByFollower::new(request, request.replica.as_ref()?, requested, Some(now), 0);
    let reported = fetch.progress(requested.leader_epoch?);
    let found = partition
        .respond_to_follower(&reported, requested.log_start, true, now)
        .ok()?;
    let log_start = partition.log_start();
    if found.response != FetchOutcome::Records || found.log_end != requested.offset {
        return None;
    }
    if let Some(start) = requested.log_start {
        if start < log_start {
            return None;
        }
        partition.on_follower_start(reported.follower, start);
    }
    Some((found.high_watermark, log_start, found.settled_end))
}

impl Found {
    /// Needs no lease: epochs reveal the follower of an old leader, and records from a leader that was
    /// replaced cannot be committed.
    fn read_for_follower(
        &mut self,
        fetches: &Fetches<'_>,
        key: Key,
        fetch: &ByFollower<'_>,
        place: (usize, usize),
    ) -> Result<FetchPartitionResult, ApiError> {
        let requested = fetch.requested;
        let partition = fetches.leaders.find(key, None)?;
        let Some(leader_epoch) = requested.leader_epoch else {
            let message = "a follower says in which leader epoch it follows";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        };
        let reported = fetch.progress(leader_epoch);
        let (is_new, now) = (fetch.seen.is_some(), fetch.seen.unwrap_or_default());
        let found = match partition.respond_to_follower(&reported, requested.log_start, is_new, now)
        {
            Ok(found) => found,
            Err(FollowerReadError::Tiered) => {
                return Ok(self.tell_to_resume(partition, fetch.left.map(|_| place)));
            }
            Err(FollowerReadError::NotLeader) => return Err(not_leader(&partition)),
            Err(FollowerReadError::Fetch(refused)) => return Err(follower_fetch_error(refused)),
        };
        self.is_awaited |= found.is_awaited && found.log_end > requested.offset;
        let log_start = partition.log_start();
        let mut result = FetchPartitionResult {
            settled_end: found.settled_end,
            ..without_records(key.1, found.high_watermark, found.last_stable, log_start)
        };
        match found.response {
            FetchOutcome::Diverging(end) => {
                result.diverging = Some(end);
                self.is_final = true;
            }
            FetchOutcome::Records => {
                if let Some(start) = requested.log_start {
                    if fetch.seen.is_some() {
                        partition.on_follower_start(reported.follower, start);
                    }
                    // A client may be waiting until this follower has deleted the records, too.
                    self.is_final |= start < result.log_start.min(result.high_watermark);
                }
                if let Some(left) = fetch.left {
                    if found.has_readers
                        && partition.announce(reported.follower, found.high_watermark)
                    {
                        self.announced.push(key);
                        self.is_final = true;
                    }
                    let bounds = Bounds {
                        offset: requested.offset,
                        end: found.log_end,
                        is_committed: false,
                        checks_batches: false,
                        recheck: Recheck::WithinAllowance,
                        is_at_follower: false,
                        work: Work::CatchUp,
                        may_wait: fetches.may_block,
                        skips: 0,
                        left,
                        bytes_max: requested.bytes_max,
                        strictness: Strictness::None,
                    };
                    if self.has_capacity(&bounds)
                        && let Err(error) =
                            self.read_records(&partition, bounds, place, &mut result)
                    {
                        // An eviction has overtaken the read. `OffsetOutOfRange` would say that committed records are lost.
                        if partition.is_evicted(requested.offset) {
                            return Ok(self.tell_to_resume(partition, None));
                        }
                        return Err(read_error(&partition, &error));
                    }
                    // A pass of the compaction may have ended since, and have removed tombstones below a later settled end.
                    if result.settled_end.is_some() {
                        result.settled_end = Some(cleaned::settled_end(partition.log()));
                    }
                }
            }
        }
        self.partitions.push(partition);
        Ok(result)
    }
}

fn follower_fetch_error(refused: FollowerFetchError) -> ApiError {
    let (code, message) = match refused {
        FollowerFetchError::FencedLeaderEpoch => (
            ErrorCode::FencedLeaderEpoch,
            "the follower's leader epoch is over",
        ),
        FollowerFetchError::UnknownLeaderEpoch => (
            ErrorCode::UnknownLeaderEpoch,
            "this leader does not know the follower's epoch yet, or not that it is a replica",
        ),
        FollowerFetchError::StaleBrokerEpoch => (
            ErrorCode::StaleBrokerEpoch,
            "the follower was registered anew since",
        ),
        FollowerFetchError::OutOfRange => (
            ErrorCode::OffsetOutOfRange,
            "the leader's log does not reach there",
        ),
        FollowerFetchError::EpochAhead => (
            ErrorCode::EpochAhead,
            "the follower has records of an epoch that its leader does not have",
        ),
    };
    ApiError::new(code, message)
}

/// The error tells the reader where the log starts and ends.
fn refused(fetches: &Fetches<'_>, key: Key, error: ApiError) -> FetchPartitionResult {
    let mut result = match fetches.leaders.find(key, None) {
        Ok(here) => {
            let high_watermark = here.high_watermark();
            let last_stable = here.log().last_stable(high_watermark);
            without_records(key.1, high_watermark, last_stable, here.log_start())
        }
        Err(_) => without_records(key.1, Offset::ZERO, Offset::ZERO, Offset::ZERO),
    };
    result.error = error.code;
    result.message = Some(error.message);
    result
}

pub(crate) fn without_records(
    partition: PartitionId,
    high_watermark: Offset,
    last_stable: Offset,
    log_start: Offset,
) -> FetchPartitionResult {
    FetchPartitionResult {
        aborted: Vec::new(),
        partition,
        error: ErrorCode::None,
        message: None,
        high_watermark,
        last_stable,
        log_start,
        diverging: None,
        records: Bytes::new(),
        settled_end: None,
        time_floor: None,
    }
}
