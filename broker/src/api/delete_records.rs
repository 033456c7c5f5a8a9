//! DeleteRecords: deletes the records at the start of partitions, on all in-sync replicas.
//!
//! With tiered storage the log start is in the metadata, so the controller moves it, and no replica can lead without it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_cluster::replication::leader::AckState;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
    DeleteRecordsResponse, DeleteRecordsTopicResult, TierChange, TierCommit, TierPointer,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_replica::partitions::not_leader;
use highwater_replica::{record_protection, storage_error};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::Response;
use super::{Call, Handle};
use crate::service::coordinators::check_not_internal;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::replicas::Replicas;

/// Time limit for the followers. It is longer than the default session, after which a dead follower is no longer in sync, and
/// shorter than the time for which clients wait.
const FOLLOWERS_TIMEOUT: Duration = Duration::from_secs(8);

/// Interval at which their log starts are checked.
const FOLLOWERS_INTERVAL: Duration = Duration::from_millis(10);

/// A partition, its new log start, and whether the sender may be a restore. `None` means the high watermark.
type Trim = (Key, Option<Offset>, bool);

/// A deletion that the leader has accepted.
#[derive(Debug, Clone, Copy)]
struct Accepted {
    epoch: LeaderEpoch,
    before: Offset,
    /// The log start that the followers must reach. `None`: only the controller deletes, and refuses if tiering is off by then.
    start: Option<Offset>,
}

impl Handle for DeleteRecordsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        respond(self, call, true)
    }
}

/// The handler for clients that know nothing of restores and mirrors, and must not delete records of such topics.
pub(crate) fn delete_live_records(
    request: DeleteRecordsRequest,
    call: Call<'_, DeleteRecordsRequest>,
) -> Eventual<Response> {
    respond(request, call, false)
}

fn respond(
    request: DeleteRecordsRequest,
    call: Call<'_, DeleteRecordsRequest>,
    may_restore: bool,
) -> Eventual<Response> {
    let (shared, own) = (Arc::clone(call.shared), Arc::clone(&call.peer.disk_lock));
    call.later(delete(shared, own, request, may_restore))
}

async fn delete(
    shared: Arc<Shared>,
    own: Arc<Mutex<()>>,
    request: DeleteRecordsRequest,
    may_restore: bool,
) -> Result<DeleteRecordsResponse, ApiError> {
    let trims = request.topics.iter().flat_map(|topic| {
        let of_topic = move |requested: &DeleteRecordsPartition| -> Trim {
            (
                (topic.topic_id, requested.partition),
                requested.before,
                may_restore,
            )
        };
        topic.partitions.iter().map(of_topic)
    });
    let accepted = shared
        .replicas
        .disk_slices
        .run_all(&shared, &own, trims.clone(), trim)
        .await?;
    let deadline = Instant::now() + FOLLOWERS_TIMEOUT;
    // Also after a local trim: tiering may have been turned on meanwhile, and a round may have read the records.
    let mut tiered = BTreeMap::<Key, Accepted>::new();
    for ((key, ..), accepted) in trims.clone().zip(&accepted) {
        if let Ok(accepted) = accepted
            && (accepted.start.is_none()
                || shared
                    .replicas
                    .partitions
                    .online_one(key)
                    .is_some_and(|one| one.uses_tier()))
            && tiered
                .get(&key)
                .is_none_or(|other| other.before < accepted.before)
        {
            tiered.insert(key, *accepted);
        }
    }
    let commits = tiered
        .iter()
        .map(|(key, accepted)| commit(&shared.replicas, *key, *accepted, deadline));
    let commits = join_all(commits).await;
    let committed: BTreeMap<_, _> = tiered.into_keys().zip(commits).collect();
    let mut results = Vec::with_capacity(accepted.len());
    for ((key, ..), accepted) in trims.zip(accepted) {
        let start = match (accepted, committed.get(&key)) {
            (Err(error), _) => Err(error),
            (Ok(_), Some(committed)) => committed.clone(),
            (Ok(Accepted { start, before, .. }), None) => {
                let start = start.unwrap_or(before);
                followed(&shared.replicas, key, start, deadline)
                    .await
                    .map(|()| start)
            }
        };
        results.push(result(key, start));
    }
    let mut results = results.into_iter();
    let topics = request.topics.iter().map(|topic| DeleteRecordsTopicResult {
        topic_id: topic.topic_id,
        partitions: results.by_ref().take(topic.partitions.len()).collect(),
    });
    Ok(DeleteRecordsResponse {
        topics: topics.collect(),
    })
}

fn result(key: Key, start: Result<Offset, ApiError>) -> DeleteRecordsPartitionResult {
    match start {
        Ok(log_start) => DeleteRecordsPartitionResult {
            partition: key.1,
            error: ErrorCode::None,
            message: None,
            log_start: Some(log_start),
        },
        Err(error) => DeleteRecordsPartitionResult {
            partition: key.1,
            error: error.code,
            message: Some(error.message),
            log_start: None,
        },
    }
}

/// Moves the start in the pointer, which needs no store. Returns the log start.
async fn commit(
    replicas: &Replicas,
    key: Key,
    accepted: Accepted,
    deadline: Instant,
) -> Result<Offset, ApiError> {
    let partition = replicas.leader(key, None)?;
    let (pointer, start) = (partition.tier().unwrap_or_default(), accepted.before);
    if pointer.start < start {
        let manifest = replicas.tier.manifests.cached(&partition);
        let commit = TierCommit {
            topic_id: key.0,
            partition: key.1,
            leader_epoch: accepted.epoch,
            change: TierChange::Trim,
            pointer: TierPointer {
                start,
                end: pointer.end.max(start),
                bytes: manifest.map_or(pointer.bytes, |manifest| manifest.bytes_from(start)),
                ..TierPointer::clone(&pointer)
            },
        };
        let reason = match timeout_at(deadline, replicas.tier.commit(commit, true)).await {
            Ok(Ok(())) => return Ok(partition.log_start()),
            _ if partition.leads_in() != Some(accepted.epoch) => {
                return Err(not_leader(&partition));
            }
            Ok(Err(refused)) => refused.message,
            Err(_) => "it has not answered".to_owned(),
        };
        // The codes between brokers mean nothing to a client.
        let message =
            format!("the controller has not confirmed the deletion ({reason}); try again");
        return Err(ApiError::new(ErrorCode::RequestTimedOut, message));
    }
    Ok(partition.log_start())
}

/// Waits until all replicas that may be elected have the new log start.
async fn followed(
    replicas: &Replicas,
    key: Key,
    start: Offset,
    deadline: Instant,
) -> Result<(), ApiError> {
    let partition = replicas.leader(key, None)?;
    loop {
        match partition.trim_state(start) {
            Some(AckState::Done) => return Ok(()),
            Some(AckState::NotEnoughReplicas) => {
                let message = "the leader has deleted the records, but fewer replicas than min.insync.replicas are in sync: \
                               the records return if one of the others is elected; try again when they are back";
                return Err(ApiError::new(
                    ErrorCode::NotEnoughReplicasAfterAppend,
                    message,
                ));
            }
            Some(AckState::Waiting) if Instant::now() < deadline => sleep(FOLLOWERS_INTERVAL).await,
            Some(AckState::Waiting) => {
                let message = "the leader has deleted the records, but an in-sync replica has not yet; try again";
                return Err(ApiError::new(ErrorCode::RequestTimedOut, message));
            }
            None => return Err(not_leader(&partition)),
        }
    }
}

fn trim(shared: &Shared, &(key, before, may_restore): &Trim) -> Result<Accepted, ApiError> {
    let partition = shared.replicas.leader(key, None)?;
    let epoch = partition.leader_epoch();
    check_not_internal(partition.topic())?;
    // Kafka Streams deletes what its group has read, whose offsets are restored first. The restore could not verify the log.
    if !may_restore {
        partition.check_live(ErrorCode::Busy)?;
        // A mirror would be promoted as complete without records that its source still has.
        partition.check_not_mirror()?;
    }
    record_protection::check_trim(&partition, before.unwrap_or(Offset::MAX))?;
    let config = partition.config();
    // A restore or a mirror sets the log start, which a compacted topic may have from an earlier policy.
    let policy = config.cleanup_policy;
    let is_copy = config.restore_id.is_some() || config.mirror_id.is_some();
    if policy.compacts() && !policy.deletes() && !is_copy {
        let topic = partition.topic();
        let message = format!(
            "topic {topic} is compacted, so the newest record of each key stays: delete keys with tombstones, or \
                 allow the deletion of old records (`highwater topic config {topic} set cleanup.policy=delete,compact`)"
        );
        return Err(ApiError::new(ErrorCode::PreconditionFailed, message));
    }
    // Only committed records may be deleted.
    let high_watermark = partition.high_watermark();
    if !shared.cluster.lease.is_valid() {
        return Err(not_leader(&partition));
    }
    let wanted = before;
    let before = wanted.unwrap_or(high_watermark);
    if !partition.high_watermark_is_known() && (wanted.is_none() || before > high_watermark) {
        let message = "the new leader does not know the high watermark yet; try again";
        return Err(ApiError::new(ErrorCode::OffsetNotAvailable, message));
    }
    if before > high_watermark {
        let message = format!(
            "cannot delete records up to offset {before}: the high watermark of partition {} of topic {} is {high_watermark}",
            key.1,
            partition.topic()
        );
        return Err(ApiError::new(ErrorCode::OffsetOutOfRange, message));
    }
    let accepted = |start| Accepted {
        epoch,
        before,
        start,
    };
    // A local trim would leave a gap after the store's end if the controller refused.
    if partition.uses_tier() {
        return Ok(accepted(None));
    }
    let trimmed = partition.log().trim_prefix(before);
    let start = trimmed.map_err(|error| storage_error::storage_error(&partition, &error))?;
    partition.announce_log_start();
    Ok(accepted(Some(start)))
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;
    use highwater_protocol::ids::PartitionId;
    use highwater_protocol::messages::Acks;

    use super::super::compacted_topic_tests::until;
    use super::super::test_peer::call;
    use super::*;
    use crate::EmbeddedCluster;
    use crate::api::test_requests as requests;

    #[tokio::test]
    async fn records_are_deleted_on_all_in_sync_replicas_before_the_response() {
        let cluster = EmbeddedCluster::start(3).await.unwrap();
        let brokers = [0, 1, 2].map(|index| cluster.broker(index).running().shared());
        let mut create = requests::create_topic("orders", 1, &[]);
        create.topics[0].replicas = Some(3);
        let topic_id = call(brokers[0], &create).await.topics[0].topic_id.unwrap();
        let key = (topic_id, PartitionId::ZERO);
        let find_leader = || {
            let mut brokers = brokers.into_iter();
            brokers.find_map(|shared| Some((shared, shared.replicas.leader(key, None).ok()?)))
        };
        until("there is a leader", || find_leader().is_some()).await;
        let (shared, leader) = find_leader().unwrap();
        let now = shared.clock.stamp();
        let mut batch = BatchBuilder::new(Compression::None, None);
        for _ in 0..10 {
            let _ = batch.push(now, None, Some(b"secret"), &[]);
        }
        let appended = leader.append_as_leader(&batch.build(), Acks::All, now);
        appended.unwrap();
        until("the records are committed on three replicas", || {
            let in_sync = leader.with_leader(|leader| leader.unwrap().isr().len());
            in_sync == 3 && leader.high_watermark() == Offset::new(10)
        })
        .await;

        for before in (1..=10).map(Offset::new) {
            let response = call(shared, &requests::delete_records(topic_id, Some(before))).await;
            assert_eq!(response.topics[0].partitions[0].log_start, Some(before));
            let replicas =
                brokers.map(|shared| shared.replicas.partitions.online_one(key).unwrap());
            assert_eq!(replicas.map(|one| one.log().log_start()), [before; 3]);
        }
        cluster.shutdown().await.unwrap();
    }
}
