//! Offsets and the deletion of records: requests to partition leaders.
//!
//! The metadata cache may be of any age, so it only says whom to ask first. Each request names the topic by its id, which the
//! leader checks. A request that changes something has an id that the caller has given, or that the same call has looked up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use highwater_protocol::api::Request;
use highwater_protocol::error_code::{ErrorCode, Remedy};
use highwater_protocol::ids::{NodeId, Offset, PartitionId, TopicId, TopicName};
use highwater_protocol::messages as m;
use highwater_protocol::messages::OffsetSpec;
use tokio::time::Instant;

use super::{Admin, PartitionOffset, TrimmedPartition};
use crate::client::ClientCore;
use crate::error::{AdminError, RequestError};
use crate::metadata::{LookupError, Topic};
use crate::reader::Key;

/// Partitions that are trimmed at the same time.
const TRIMS_AT_ONCE: usize = 64;

impl Admin {
    /// One offset of every partition of a topic.
    ///
    /// # Errors
    /// [`AdminError`] if the topic does not exist, or a partition does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn list_offsets(
        &self,
        topic: &str,
        spec: OffsetSpec,
    ) -> Result<Vec<PartitionOffset>, AdminError> {
        let partitions = self.describe_topic(topic).await?.partitions;
        let wanted: Vec<_> = partitions.iter().map(|p| (p.partition, spec)).collect();
        self.list_partition_offsets(topic, &wanted).await
    }

    /// Offsets of some partitions of a topic, in the requested order. A partition may be named several times.
    ///
    /// # Errors
    /// [`AdminError`] if the topic or a partition does not exist, or one does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn list_partition_offsets(
        &self,
        topic: &str,
        wanted: &[(PartitionId, OffsetSpec)],
    ) -> Result<Vec<PartitionOffset>, AdminError> {
        let name = topic_name(topic)?;
        if wanted.is_empty() {
            // No leader will say whether the topic still exists.
            return self.present_id(&name).await.map(|_| Vec::new());
        }
        self.core().list_offsets(&name, wanted).await
    }

    /// Deletes the records at the start of partitions: all records before the offset, or with
    /// `None` all committed records. The results have the requested order. Each waits for the in-sync replicas.
    ///
    /// # Errors
    /// [`AdminError`] of the first partition that fails. The others are tried nevertheless.
    ///
    /// # Cancel safety
    /// Dropping the future discards the responses; records may be deleted nevertheless.
    pub async fn delete_records(
        &self,
        topic: &str,
        before: &[(PartitionId, Option<Offset>)],
    ) -> Result<Vec<TrimmedPartition>, AdminError> {
        let name = topic_name(topic)?;
        let topic_id = self.present_id(&name).await?;
        let mut trimmed = Vec::with_capacity(before.len());
        for some in before.chunks(TRIMS_AT_ONCE) {
            let mut trims = Vec::with_capacity(some.len());
            for &(partition, before) in some {
                trims.push(self.core().trim(&name, (topic_id, partition), before));
            }
            trimmed.extend(join_all(trims).await);
        }
        trimmed.into_iter().collect()
    }

    /// The id that a topic has now, whatever the cache says.
    pub(super) async fn present_id(&self, name: &TopicName) -> Result<TopicId, AdminError> {
        let topic = self.core().present_topic(name).await;
        Ok(topic.map_err(|error| lookup_failed(name, error))?.id)
    }
}

pub(super) fn topic_name(topic: &str) -> Result<TopicName, AdminError> {
    TopicName::new(topic)
        .map_err(|e| AdminError::refused(topic, ErrorCode::InvalidTopic, Some(e.to_string())))
}

fn lookup_failed(name: &TopicName, error: LookupError) -> AdminError {
    match error {
        LookupError::Unknown => {
            let message = format!("topic {name} does not exist");
            let code = ErrorCode::UnknownTopicOrPartition;
            AdminError::refused(name.as_str(), code, Some(message))
        }
        LookupError::Request(error) => error.into(),
    }
}

fn replaced(name: &TopicName) -> AdminError {
    let message = format!("topic {name} was deleted and created again");
    AdminError::refused(name.as_str(), ErrorCode::UnknownTopicId, Some(message))
}

fn no_partition(topic: &Topic, partition: PartitionId) -> AdminError {
    let (name, count) = (&topic.name, topic.partition_count());
    let message = format!("topic {name} has {count} partitions, no partition {partition}");
    let subject = format!("{name}/{partition}");
    AdminError::refused(&subject, ErrorCode::UnknownTopicOrPartition, Some(message))
}

/// The broker that leads a partition.
fn leader(topic: &Topic, partition: PartitionId) -> Result<NodeId, AdminError> {
    let leader = topic.leader(partition);
    let leader = leader.ok_or_else(|| no_partition(topic, partition))?;
    leader.node.ok_or_else(|| {
        let subject = format!("{}/{partition}", topic.name);
        let message = "it has no leader now".to_owned();
        AdminError::refused(&subject, ErrorCode::NotLeader, Some(message))
    })
}

fn wants_metadata(error: &AdminError) -> bool {
    match error {
        AdminError::Refused { code, .. }
        | AdminError::Request(RequestError::Refused { code, .. }) => {
            code.remedy() == Remedy::RefreshMetadata
        }
        AdminError::Request(error) => error.is_retriable(),
        AdminError::Incomplete { .. } => false,
    }
}

impl ClientCore {
    /// Asks the leaders, and retries after a pause while that is useful.
    pub(crate) fn list_offsets<'a>(
        &'a self,
        name: &'a TopicName,
        wanted: &'a [(PartitionId, OffsetSpec)],
    ) -> BoxFuture<'a, Result<Vec<PartitionOffset>, AdminError>> {
        Box::pin(async move {
            let mut found = BTreeMap::new();
            let mut attempts = self.attempts(name).await?;
            while let Err(error) = self.list_missing(&attempts.topic, wanted, &mut found).await {
                let before = attempts.topic.id;
                self.prepare_next(name, &mut attempts, error).await?;
                if attempts.topic.id != before {
                    found.clear();
                }
            }
            let in_order = wanted.iter().enumerate().map(|(place, (partition, _))| {
                let incomplete = || AdminError::incomplete(format!("{name}/{partition}"));
                found.get(&place).copied().ok_or_else(incomplete)
            });
            in_order.collect()
        })
    }

    /// Requests the offsets that are still missing. They are found by their place in `wanted`.
    async fn list_missing(
        &self,
        topic: &Topic,
        wanted: &[(PartitionId, OffsetSpec)],
        found: &mut BTreeMap<usize, PartitionOffset>,
    ) -> Result<(), AdminError> {
        let mut by_leader = BTreeMap::<NodeId, Vec<usize>>::new();
        for (place, (partition, _)) in wanted.iter().enumerate() {
            if !found.contains_key(&place) {
                let node = leader(topic, *partition)?;
                by_leader.entry(node).or_default().push(place);
            }
        }
        for (node, places) in by_leader {
            let requested = places.iter().map(|place| wanted[*place]).collect();
            let offsets = self.list_offsets_of(topic, node, requested).await?;
            found.extend(places.into_iter().zip(offsets));
        }
        Ok(())
    }

    async fn list_offsets_of(
        &self,
        topic: &Topic,
        node: NodeId,
        wanted: Vec<(PartitionId, OffsetSpec)>,
    ) -> Result<Vec<PartitionOffset>, AdminError> {
        let wanted = wanted.into_iter();
        let partitions = wanted.map(|(partition, spec)| m::ListOffsetsPartition {
            partition,
            leader_epoch: topic.leader(partition).map(|leader| leader.epoch),
            spec,
        });
        let request = m::ListOffsetsRequest {
            topics: vec![m::ListOffsetsTopic {
                topic_id: topic.id,
                partitions: partitions.collect(),
            }],
        };
        let response = self.ask(node, &request).await?;
        let results = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions);
        let offsets = results.map(|result| {
            let subject = format!("{}/{}", topic.name, result.partition);
            super::check(&subject, result.error, result.message)?;
            Ok(PartitionOffset {
                partition: result.partition,
                offset: result.offset,
                timestamp: result.timestamp,
                leader_epoch: result.leader_epoch,
                age: result.age_ms.map(Duration::from_millis),
            })
        });
        offsets.collect()
    }

    fn trim<'a>(
        &'a self,
        name: &'a TopicName,
        (topic_id, partition): Key,
        before: Option<Offset>,
    ) -> BoxFuture<'a, Result<TrimmedPartition, AdminError>> {
        Box::pin(async move {
            let request = m::DeleteRecordsRequest {
                topics: vec![m::DeleteRecordsTopic {
                    topic_id,
                    partitions: vec![m::DeleteRecordsPartition { partition, before }],
                }],
            };
            let log_start = |response: m::DeleteRecordsResponse| {
                let subject = format!("{name}/{partition}");
                let results = response
                    .topics
                    .into_iter()
                    .flat_map(|topic| topic.partitions);
                let result = super::only(results.collect(), &subject)?;
                super::check(&subject, result.error, result.message)?;
                result.log_start.ok_or(AdminError::Incomplete { subject })
            };
            // Repeating a deletion with the same offset is harmless.
            let asking = self.ask_leader(name, (topic_id, partition), &request, log_start);
            let log_start = asking.await?;
            Ok(TrimmedPartition {
                partition,
                log_start,
            })
        })
    }

    /// Repeats a request at the current leader until `result` accepts the response, for at most the request timeout. The
    /// request is about the topic with this id, and fails soon if another topic has taken the name.
    pub(super) async fn ask_leader<R: Request, T>(
        &self,
        name: &TopicName,
        (topic_id, partition): Key,
        request: &R,
        result: impl Fn(R::Response) -> Result<T, AdminError>,
    ) -> Result<T, AdminError> {
        let mut attempts = self.attempts(name).await?;
        loop {
            let response = match leader(&attempts.topic, partition) {
                Ok(node) => self.ask(node, request).await.map_err(AdminError::from),
                Err(error) => Err(error),
            };
            let error = match response.and_then(&result) {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            // Until the first failure, the other id may be that of an old cache.
            let has_other_id = attempts.failures > 0 && attempts.topic.id != topic_id;
            if has_other_id && error.broker_code() == Some(ErrorCode::UnknownTopicId) {
                return Err(replaced(name));
            }
            self.prepare_next(name, &mut attempts, error).await?;
        }
    }

    /// Starts a series of attempts to ask the leaders of a topic.
    //
    // Not a function that takes the attempt as an async closure: the compiler could not show that
    // its future is `Send`, so that callers could not spawn it.
    async fn attempts(&self, name: &TopicName) -> Result<Attempts, AdminError> {
        let deadline = Instant::now() + self.request_timeout;
        let topic = self.topic(name).await.map_err(|e| lookup_failed(name, e))?;
        Ok(Attempts {
            topic,
            deadline,
            failures: 0,
        })
    }

    /// After a failed attempt: pauses and refreshes the metadata if that can help, for at most one
    /// request timeout. Otherwise returns the error.
    async fn prepare_next(
        &self,
        name: &TopicName,
        attempts: &mut Attempts,
        error: AdminError,
    ) -> Result<(), AdminError> {
        // The metadata may lack a new partition, or the topic may have been created again.
        let fresh_helps = wants_metadata(&error);
        attempts.failures += 1;
        let failures = attempts.failures;
        let pause = if failures == 1 && fresh_helps {
            Duration::ZERO
        } else {
            self.backoff.wait(failures)
        };
        if !error.is_retriable() || Instant::now() + pause >= attempts.deadline {
            return Err(error);
        }
        // A leader that does not know the topic id yet, although the metadata has it, is behind.
        let unknown = error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition);
        if unknown && failures > 1 {
            return Err(error);
        }
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        if fresh_helps {
            let seen = Some(attempts.topic.generation);
            let topic = self.refresh(name, seen).await;
            attempts.topic = topic.map_err(|e| lookup_failed(name, e))?;
        }
        Ok(())
    }
}

/// The attempts to ask the leaders of a topic.
struct Attempts {
    topic: Arc<Topic>,
    deadline: Instant,
    failures: u32,
}

impl AdminError {
    /// The same error as a request error.
    pub(crate) fn into_request_error(self) -> RequestError {
        match self {
            Self::Request(error) => error,
            Self::Refused {
                code,
                message,
                subject,
            } => RequestError::Refused {
                code,
                message: format!("{subject}: {message}"),
            },
            Self::Incomplete { .. } => RequestError::Refused {
                code: ErrorCode::Internal,
                message: self.to_string(),
            },
        }
    }
}
