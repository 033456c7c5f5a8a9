//! Brings batches to the leaders of their partitions, with the caller's permissions and `acks=all`.
//!
//! The batches have no sequence numbers. So they are sent again only after an error which proves that nothing was appended,
//! and one request never stores a record twice. If a leader names records as the cause, the others go again without them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{
    Acks, ProducePartition, ProducePartitionResult, ProduceRequest, ProduceTopic,
};
use highwater_replica::api_error::ApiError;
use highwater_transport::RequestError;
use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::batches::{Batches, Load, RecordSlot};
use crate::api::produce::decode_error;
use crate::auth::caller::Origin;
use crate::cluster::forwarding::{RECORDS_LINK, forward};
use crate::cluster::peers::{self, Peers};
use crate::service::produce::{PartitionBatches, ProduceError, ProduceParams, Producer, produce};
use crate::service::time_slice::TimeSlice;
use crate::service::topics::TopicPartitions;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::topic_ref::TopicRef;

/// The pause before the first repetition. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Time for the way to a leader and back.
const TRANSIT: Duration = Duration::from_secs(1);

/// The offset of a record, or why it is not acknowledged.
pub(super) type Outcome = Result<Offset, Failed>;

#[derive(Clone)]
pub(super) struct Failed {
    pub(super) error: Arc<ApiError>,
    /// Whether this very record is refused, and not all those for its partition.
    pub(super) is_at_fault: bool,
}

/// The offset of the first record for a partition.
type PartitionOutcome = Result<Offset, ProduceError>;
type PartitionOutcomes = BTreeMap<PartitionId, PartitionOutcome>;

/// Connections to the other brokers on the current runtime. They carry only these records, so they delay no heartbeat.
pub(super) fn links(cluster: &Cluster) -> Arc<Peers> {
    let mut dialer = peers::dialer(cluster.node_id, cluster.identity.quorum_id());
    dialer.name = RECORDS_LINK.into();
    let (addresses, dialing) = (cluster.addresses.book(), cluster.dialing.clone());
    Peers::with_dialer(dialer, addresses, dialing, Handle::current())
}

/// The delivery of one request.
pub(super) struct Delivery<'a> {
    pub(super) shared: &'a Arc<Shared>,
    pub(super) links: &'a Arc<Peers>,
    pub(super) origin: &'a Origin,
    pub(super) topic_id: TopicId,
    /// The time for repetitions, and again for the acknowledgement.
    pub(super) time_limit: Duration,
}

impl Delivery<'_> {
    /// Returns the places with their outcomes.
    pub(super) async fn run(&self, batches: Batches) -> Vec<RecordSlot> {
        let (mut pending, mut places) = (batches.partitions, batches.places);
        let deadline = Instant::now() + self.time_limit;
        let mut pause = PAUSE_MIN;
        loop {
            let mut sending = Vec::new();
            for (leader, partitions) in self.by_leader(&pending) {
                sending.push(self.send(leader, partitions));
            }
            let responses = join_all(sending).await;
            let mut has_shrunk = false;
            for (partition, response) in responses.into_iter().flatten() {
                let Some(mut load) = pending.remove(&partition) else {
                    continue;
                };
                let before = load.positions.len();
                let goes_again = settle(&mut load, response, &mut places);
                has_shrunk |= load.positions.len() < before;
                if goes_again {
                    pending.insert(partition, load);
                }
            }
            let is_over = Instant::now() + pause >= deadline || self.shared.draining.is_cancelled();
            if pending.is_empty() || is_over || self.is_topic_deleted() {
                return places;
            }
            if has_shrunk {
                yield_now().await;
            } else {
                sleep(pause).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    }

    fn is_topic_deleted(&self) -> bool {
        self.shared
            .cluster
            .metadata
            .image()
            .topic_by_id(self.topic_id)
            .is_none()
    }

    fn by_leader(
        &self,
        pending: &BTreeMap<PartitionId, Load>,
    ) -> BTreeMap<Option<NodeId>, Vec<PartitionBatches>> {
        let image = self.shared.cluster.metadata.image();
        let topic = image.topic_by_id(self.topic_id);
        let mut leaders: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (&partition, load) in pending {
            let leader = topic.and_then(|topic| topic.partition(partition)?.leader);
            leaders.entry(leader).or_default().push(PartitionBatches {
                partition,
                leader_epoch: None,
                records: load.records.clone(),
            });
        }
        leaders
    }

    async fn send(
        &self,
        leader: Option<NodeId>,
        partitions: Vec<PartitionBatches>,
    ) -> PartitionOutcomes {
        let requested: Vec<PartitionId> = partitions.iter().map(|one| one.partition).collect();
        let response = match leader {
            Some(leader) if leader == self.shared.cluster.node_id => {
                self.produce_here(partitions).await
            }
            Some(leader) => self.forward(leader, partitions).await,
            None if self.is_topic_deleted() => Err(ApiError::new(
                ErrorCode::UnknownTopicId,
                "the topic was deleted",
            )),
            None => Err(ApiError::new(
                ErrorCode::NotLeader,
                "the partition has no leader; `highwater doctor` says why",
            )),
        };
        let missing = ApiError::new(
            ErrorCode::Internal,
            "the leader's response lacks the partition",
        );
        let (mut responses, of_others) = match response {
            Ok(responses) => (responses, missing),
            Err(refused) => (PartitionOutcomes::new(), refused),
        };
        for partition in requested {
            responses
                .entry(partition)
                .or_insert_with(|| Err(of_others.clone().into()));
        }
        responses
    }

    async fn produce_here(
        &self,
        partitions: Vec<PartitionBatches>,
    ) -> Result<PartitionOutcomes, ApiError> {
        self.shared.readiness.check_serves_clients()?;
        let producer = Producer {
            origin: self.origin.clone(),
            ..Producer::default()
        };
        let topic = TopicRef::Id(self.topic_id);
        let params = ProduceParams::new(
            Acks::All,
            self.time_limit,
            vec![TopicPartitions { topic, partitions }],
        );
        let began = Instant::now();
        let produced = produce(self.shared, producer, params, &mut TimeSlice::default())
            .wait()
            .await;
        self.shared
            .metrics
            .request_answered(Api::Produce, began.elapsed());
        let results = produced?
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions);
        Ok(results
            .map(|one| (one.partition, one.result.map(|written| written.base_offset)))
            .collect())
    }

    async fn forward(
        &self,
        leader: NodeId,
        partitions: Vec<PartitionBatches>,
    ) -> Result<PartitionOutcomes, ApiError> {
        let partitions = partitions.into_iter().map(|one| ProducePartition {
            partition: one.partition,
            leader_epoch: one.leader_epoch,
            records: one.records,
        });
        let request = ProduceRequest {
            acks: Acks::All,
            timeout_ms: u32::try_from(self.time_limit.as_millis()).unwrap_or(u32::MAX),
            topics: vec![ProduceTopic {
                topic_id: self.topic_id,
                partitions: partitions.collect(),
            }],
            transactional_id: None,
        };
        let timeout = self.time_limit + TRANSIT;
        let response = forward(self.links, leader, Some(self.origin), &request, timeout).await;
        let response = response.map_err(|error| api_error_of(leader, error))?;
        let results = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions);
        Ok(results
            .map(|result| (result.partition, outcome_of(result)))
            .collect())
    }
}

/// Notes what an outcome means for the records of a partition. Returns whether those that are left are sent again.
fn settle(load: &mut Load, outcome: PartitionOutcome, places: &mut [RecordSlot]) -> bool {
    let error = match outcome {
        Ok(base) => {
            for (position, offset) in load.positions.iter().zip(base.get()..) {
                places[*position].outcome = Ok(Offset::new(offset));
            }
            return false;
        }
        Err(error) => error,
    };
    let mut at_fault = error.invalid_records().to_vec();
    at_fault.sort_unstable();
    let failed = Failed {
        error: Arc::new(error.to_api_error()),
        is_at_fault: !at_fault.is_empty(),
    };
    if failed.is_at_fault {
        for position in load.remove(&at_fault) {
            places[position].outcome = Err(failed.clone());
        }
        return !load.positions.is_empty();
    }
    // A response names a limited number of records, and other partitions have used that up.
    if matches!(
        failed.error.code,
        ErrorCode::KeyRequired | ErrorCode::SchemaMismatch
    ) {
        return true;
    }
    for position in &load.positions {
        places[*position].outcome = Err(failed.clone());
    }
    is_repeated(&error)
}

/// A storage quota stays used up for longer than a request can wait.
fn is_repeated(error: &ProduceError) -> bool {
    error.code().is_retriable()
        && error.code() != ErrorCode::QuotaExceeded
        && !error.may_have_appended()
}

fn outcome_of(result: ProducePartitionResult) -> PartitionOutcome {
    match (result.error, result.base_offset) {
        (ErrorCode::None, Some(offset)) => Ok(offset),
        _ => Err(decode_error(result)),
    }
}

fn api_error_of(leader: NodeId, error: RequestError) -> ApiError {
    match error {
        RequestError::Refused { code, message } => ApiError { code, message },
        error @ RequestError::TooLarge { .. } => {
            ApiError::new(ErrorCode::FrameTooLarge, error.to_string())
        }
        error if error.may_have_committed() => ApiError::new(
            ErrorCode::RequestTimedOut,
            format!("broker {leader} has not answered, and may have written the records: {error}"),
        ),
        error => ApiError::new(
            ErrorCode::NotLeader,
            format!("broker {leader}, which leads the partition, cannot be reached: {error}"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::acknowledgement::AckError;

    #[test]
    fn batches_from_http_are_sent_again_only_if_they_cannot_have_been_appended() {
        let lost = |sent| {
            let error = RequestError::ConnectionLost {
                address: "127.0.0.1:1".into(),
                reason: "reset".into(),
                sent,
            };
            ProduceError::Other(api_error_of(NodeId::new(2), error))
        };
        let other = |code| ProduceError::Other(ApiError::new(code, ""));
        for (refused, expected) in [
            (lost(false), true),
            (other(ErrorCode::NotLeader), true),
            (other(ErrorCode::NotEnoughReplicas), true),
            (lost(true), false),
            (ProduceError::Unacknowledged(AckError::LeaseExpired), false),
            (ProduceError::Unacknowledged(AckError::Deposed), false),
            (other(ErrorCode::NotEnoughReplicasAfterAppend), false),
            (other(ErrorCode::RequestTimedOut), false),
        ] {
            assert_eq!(is_repeated(&refused), expected, "{refused:?}");
        }
    }
}
