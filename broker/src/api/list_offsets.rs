//! ListOffsets: finds offsets by position or by time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::messages::{
    ListOffsetsPartition, ListOffsetsPartitionResult, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopicResult, OffsetSpec,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::not_leader;
use highwater_replica::storage_error;
use highwater_tier::Wanted;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout_at};

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;
use crate::service::fetch::pause;
use crate::shared::Shared;
use crate::shared::replicas::Replicas;

/// Maximum number of different offsets of one partition that a request may look up. Clients need
/// the ends and a few timestamps; every timestamp is a look-up on the disk.
const LOOKUPS_MAX: usize = 16;

/// Maximum number of look-ups in memory that the network thread does itself.
const IN_MEMORY_MAX: usize = 1000;

/// How long a request in Highwater's protocol waits for the store. The loads go on and its client asks again, while a longer
/// wait would hide the lag of all other partitions in the request. Not all of Kafka's clients ask again, so they wait for
/// `tier.timeout`.
const STORE_WAIT: Duration = Duration::from_secs(2);

/// Who asks, and how long it waits for the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Requester {
    connection: u64,
    needs_final_offsets: bool,
    deadline: Instant,
}

/// A look-up in one partition.
type Lookup = (Key, Option<LeaderEpoch>, OffsetSpec);

impl Handle for ListOffsetsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let requester = Requester {
            connection: call.peer.connection,
            needs_final_offsets: false,
            deadline: Instant::now() + call.shared.replicas.tier.reads.timeout.min(STORE_WAIT),
        };
        serve(self, call, requester)
    }
}

/// The handler for clients that take the first response as final. They wait for the store, and for the end of a restore.
pub(crate) fn list_final_offsets(
    request: ListOffsetsRequest,
    call: Call<'_, ListOffsetsRequest>,
) -> Eventual<Response> {
    let requester = Requester {
        connection: call.peer.connection,
        needs_final_offsets: true,
        deadline: Instant::now() + call.shared.replicas.tier.reads.timeout,
    };
    serve(request, call, requester)
}

fn serve(
    request: ListOffsetsRequest,
    call: Call<'_, ListOffsetsRequest>,
    requester: Requester,
) -> Eventual<Response> {
    let shared = Arc::clone(call.shared);
    if is_in_memory(&request) {
        let results = lookups(&request).map(|lookup| one(&shared, &(lookup, requester)));
        let response = respond(&request, results);
        return call.now(response);
    }
    let own = Arc::clone(&call.peer.disk_lock);
    call.later(list(shared, own, requester, request))
}

async fn list(
    shared: Arc<Shared>,
    own: Arc<Mutex<()>>,
    requester: Requester,
    request: ListOffsetsRequest,
) -> Result<ListOffsetsResponse, ApiError> {
    check(&request)?;
    let all = lookups(&request).map(|lookup| (lookup, requester));
    let mut results = shared
        .replicas
        .disk_slices
        .run_all(&shared, &own, all, one)
        .await?;
    let (loaded, mut watches) = (Arc::new(Notify::new()), HashMap::new());
    let mut is_over = false;
    while !is_over {
        let mut open: Vec<_> = lookups(&request)
            .zip(&mut results)
            .filter(|(_, result)| result.error == ErrorCode::TierUnavailable)
            .collect();
        if open.is_empty() {
            break;
        }
        // The first repetition is at once: a load may have ended before the partition was watched.
        if watches.is_empty() {
            for ((key, ..), _) in &open {
                watches.entry(*key).or_insert_with(|| {
                    shared
                        .replicas
                        .partitions
                        .online_one(*key)
                        .map(|one| one.watch(&loaded))
                });
            }
        } else {
            let _ = timeout_at(requester.deadline, loaded.notified()).await;
        }
        let began = Instant::now();
        is_over = began >= requester.deadline || shared.draining.is_cancelled();
        let again: Vec<_> = open
            .iter()
            .map(|(lookup, _)| (*lookup, requester))
            .collect();
        let again = shared
            .replicas
            .disk_slices
            .run_all(&shared, &own, again.into_iter(), one)
            .await?;
        for ((_, result), new) in open.iter_mut().zip(again) {
            **result = new;
        }
        pause(began, requester.deadline).await;
    }
    Ok(respond(&request, results.into_iter()))
}

fn lookups(request: &ListOffsetsRequest) -> impl Iterator<Item = Lookup> {
    request.topics.iter().flat_map(|topic| {
        let of_topic = |requested: &ListOffsetsPartition| -> Lookup {
            let key = (topic.topic_id, requested.partition);
            (key, requested.leader_epoch, requested.spec)
        };
        topic.partitions.iter().map(of_topic)
    })
}

fn respond(
    request: &ListOffsetsRequest,
    mut results: impl Iterator<Item = ListOffsetsPartitionResult>,
) -> ListOffsetsResponse {
    let topics = request.topics.iter().map(|topic| ListOffsetsTopicResult {
        topic_id: topic.topic_id,
        partitions: results.by_ref().take(topic.partitions.len()).collect(),
    });
    ListOffsetsResponse {
        topics: topics.collect(),
    }
}

/// Whether the request needs no disk, and little time.
fn is_in_memory(request: &ListOffsetsRequest) -> bool {
    lookups(request).take(IN_MEMORY_MAX + 1).count() <= IN_MEMORY_MAX
        && lookups(request).all(|(.., spec)| match spec {
            OffsetSpec::Earliest
            | OffsetSpec::Latest
            | OffsetSpec::LastStable
            | OffsetSpec::LogEnd => true,
            OffsetSpec::MaxTimestamp | OffsetSpec::At(_) | OffsetSpec::FromOffset(_) => false,
        })
}

/// Limits the number of different look-ups in one partition.
fn check(request: &ListOffsetsRequest) -> Result<(), ApiError> {
    let mut lookups: HashMap<Key, Vec<OffsetSpec>> = HashMap::new();
    for topic in &request.topics {
        let mut last = None;
        for requested in &topic.partitions {
            if last.replace(requested) == Some(requested) {
                continue;
            }
            let key = (topic.topic_id, requested.partition);
            let of_partition = lookups.entry(key).or_default();
            if of_partition.contains(&requested.spec) {
                continue;
            }
            if of_partition.len() == LOOKUPS_MAX {
                return Err(ApiError {
                    code: ErrorCode::InvalidRequest,
                    message: format!(
                        "more than {LOOKUPS_MAX} different look-ups in partition {} of topic {}: \
                         send several requests",
                        requested.partition, topic.topic_id
                    ),
                });
            }
            of_partition.push(requested.spec);
        }
    }
    Ok(())
}

fn one(
    shared: &Shared,
    ((key, epoch, spec), requester): &(Lookup, Requester),
) -> ListOffsetsPartitionResult {
    let found = shared.replicas.leader(*key, *epoch).and_then(|partition| {
        let epoch = partition.leader_epoch();
        let found = find(&shared.replicas, &partition, *spec, *requester)?;
        // Checked after the look-up, so that a broker that was paused in between returns nothing
        // stale.
        if partition.leads_in() != Some(epoch) || !shared.cluster.lease.is_valid() {
            return Err(not_leader(&partition));
        }
        Ok((epoch, found))
    });
    match found {
        Ok((leader_epoch, (offset, timestamp))) => ListOffsetsPartitionResult {
            partition: key.1,
            error: ErrorCode::None,
            message: None,
            offset,
            timestamp,
            leader_epoch,
            age_ms: timestamp
                .filter(|_| matches!(spec, OffsetSpec::FromOffset(_)))
                .map(|timestamp| age_ms(timestamp, shared.clock.stamp())),
        },
        Err(error) => ListOffsetsPartitionResult {
            partition: key.1,
            error: error.code,
            message: Some(error.message),
            offset: None,
            timestamp: None,
            leader_epoch: LeaderEpoch::ZERO,
            age_ms: None,
        },
    }
}

/// A record from the future, by this broker's clock, is new.
fn age_ms(timestamp: Timestamp, now: Timestamp) -> u64 {
    let age = now.millis().saturating_sub(timestamp.millis());
    u64::try_from(age).unwrap_or(0)
}

type Found = (Option<Offset>, Option<Timestamp>);

fn find(
    replicas: &Replicas,
    partition: &Arc<Partition>,
    spec: OffsetSpec,
    requester: Requester,
) -> Result<Found, ApiError> {
    if !matches!(spec, OffsetSpec::Earliest | OffsetSpec::LogEnd)
        && !partition.high_watermark_is_known()
    {
        return Err(ApiError {
            code: ErrorCode::OffsetNotAvailable,
            message: "the new leader does not know the high watermark yet; try again".to_owned(),
        });
    }
    // Kafka's consumers start at the end by default, and would take the rest of a restore for new records.
    if requester.needs_final_offsets && !matches!(spec, OffsetSpec::Earliest) {
        partition.check_live(ErrorCode::OffsetNotAvailable)?;
    }
    let (wanted, from) = match spec {
        OffsetSpec::Earliest => return Ok((Some(partition.log_start()), None)),
        OffsetSpec::Latest => return Ok((Some(partition.high_watermark()), None)),
        OffsetSpec::LastStable => return Ok((Some(partition.last_stable()), None)),
        OffsetSpec::LogEnd => return Ok((Some(partition.log().end()), None)),
        OffsetSpec::MaxTimestamp => (Wanted::Newest, Offset::ZERO),
        OffsetSpec::At(time) => (Wanted::At(time), Offset::ZERO),
        OffsetSpec::FromOffset(from) => (Wanted::First, from),
    };
    loop {
        let local_start = partition.log().log_start();
        let start = partition.log_start();
        // The log follows the pointer's start with a delay, and would find deleted records.
        if local_start < start {
            let trimmed = partition.trim_to_tier();
            trimmed.map_err(|error| storage_error::storage_error(partition, &error))?;
        }
        let from = from.max(start);
        let stored =
            match replicas
                .tier
                .look_up(partition, wanted, from..local_start, requester.connection)
            {
                Ok(Some(hit)) if wanted != Wanted::Newest => return Ok(Some(hit).unzip()),
                Ok(stored) => stored,
                // Lag must show while the store is down. The newest timestamp of the piece gives the least age.
                Err(_) if wanted == Wanted::First && Instant::now() >= requester.deadline => {
                    let manifest = replicas.tier.manifests.cached(partition);
                    return Ok((
                        Some(from),
                        manifest.and_then(|manifest| manifest.entry_at(from)?.newest),
                    ));
                }
                Err(miss) => return Err(miss.into()),
            };
        let found = wanted
            .finish_in_log(partition, from, stored)
            .map_err(|error| storage_error::read_error(partition, &error))?;
        // Otherwise records were evicted between the two searches, and neither has seen them.
        if partition.log().log_start() == local_start || !partition.uses_tier() {
            return Ok(found.unzip());
        }
    }
}
