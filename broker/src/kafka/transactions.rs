//! Producer ids and transactions.
//!
//! Older clients add partitions to their transactions themselves (AddPartitionsToTxn, AddOffsetsToTxn) and keep their epoch
//! when a transaction ends. Newer ones leave both to the broker, as Highwater's own clients do.
//!
//! A topic that is deleted and created again counts as a different one. So with an older client, a record for the new topic makes a
//! transaction fail if that transaction included the old topic.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::transactions::{
    Identity, OUTDATED_CONNECTION, ProducerRequest, Reply, Request, is_foreign, kafka_errors,
};
use highwater_kafka::api::Request as KafkaRequest;
use highwater_kafka::error::codes::{NONE, OPERATION_NOT_ATTEMPTED, UNKNOWN_TOPIC_OR_PARTITION};
use highwater_kafka::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use highwater_kafka::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
};
use highwater_kafka::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData,
    TransactionState as DescribedState,
};
use highwater_kafka::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use highwater_kafka::messages::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use highwater_kafka::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState as ListedState,
};
use highwater_kafka::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{ProducerEpoch, ProducerId, Timestamp};
use highwater_protocol::internal_topics::partition_of_id;
use highwater_protocol::messages as m;
use highwater_protocol::transaction_record::{
    TransactionResult, TransactionState, TransactionVersion,
};
use highwater_replica::api_error::ApiError;
use tokio::time::timeout;

use super::consumer_groups::indexes;
use super::group_offsets::{Committed, Committer, commit, commit_response, remove_invalid};
use super::groups::RESPONSE_BYTES_MAX;
use super::partitions::{Topic, Use};
use super::{Deferred, HandleKafka, Handlers, KafkaCall, known};
use crate::api::Response;
use crate::api::coordinated::PARTS_MAX;
use crate::service::coordinators::ask_one;
use crate::service::eventual::Eventual;
use crate::service::transactions::{self, TransactionRules, done};
use crate::shared::coordinators::Coordinators;

/// The longest time for which a request waits, for example until the last transaction of its producer has ended. Clients then
/// repeat it, which is harmless; Java's would give a connection up after 30 s.
const HELD_MAX: Duration = Duration::from_secs(3);

async fn in_time<T>(work: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
    timeout(HELD_MAX, work).await.unwrap_or_else(|_| {
        let message = "the last transaction of the producer has not ended yet";
        Err(ApiError::new(ErrorCode::ConcurrentTransactions, message))
    })
}

/// The first version of EndTxn and TxnOffsetCommit whose clients leave partitions and epochs to the broker.
const VERSION_TWO_FROM: i16 = 5;

fn identity(producer_id: i64, producer_epoch: i16) -> Result<m::ProducerIdentity, ApiError> {
    let producer_id = known(producer_id).ok_or_else(|| {
        ApiError::new(
            ErrorCode::TransactionNotFound,
            "the producer id is negative",
        )
    })?;
    let producer_epoch = known(producer_epoch).ok_or_else(|| {
        ApiError::new(ErrorCode::ProducerFenced, "the producer epoch is negative")
    })?;
    Ok(m::ProducerIdentity {
        producer_id: ProducerId::new(producer_id),
        producer_epoch: ProducerEpoch::new(producer_epoch),
    })
}

pub(super) fn id_number(id: ProducerId) -> i64 {
    i64::try_from(id.get()).unwrap_or(i64::MAX)
}

fn epoch_of_producer(epoch: ProducerEpoch) -> i16 {
    i16::try_from(epoch.get()).unwrap_or(i16::MAX)
}

impl KafkaCall<'_> {
    /// Responds when the coordinator has decided, and closes the connection if its error says that it is outdated.
    fn decided<R: KafkaRequest>(
        self,
        work: impl Future<Output = (R::Response, ErrorCode)> + Send + 'static,
    ) -> Eventual<Response>
    where
        R::Response: Send,
    {
        let (shared, to) = (Arc::clone(self.shared), self.to);
        let reply = async move {
            let (response, error) = work.await;
            let mut response = to.respond::<R>(&shared.metrics, &response);
            response.closes = error == OUTDATED_CONNECTION;
            response
        };
        Eventual::pending(reply, self.held)
    }
}

/// Maps the error for an outdated connection to `NotCoordinator`, which makes clients reconnect and retry.
fn client_error(error: ErrorCode) -> ErrorCode {
    match error == OUTDATED_CONNECTION {
        true => ErrorCode::NotCoordinator,
        false => error,
    }
}

impl Handlers {
    /// Lets the coordinator of a transaction decide.
    async fn ask_transaction(
        &self,
        transactional_id: &str,
        version: TransactionVersion,
        request: ProducerRequest,
    ) -> Result<Reply, ApiError> {
        if transactional_id.is_empty() {
            let message = "the transactional id must not be empty";
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        let request = match version {
            TransactionVersion::One => Request::OnConnection {
                transactional_id: transactional_id.to_owned(),
                connection: self.peer.connection,
                request,
            },
            TransactionVersion::Two => Request::Of {
                transactional_id: transactional_id.to_owned(),
                request,
            },
        };
        let reply = ask_one(
            &self.shared,
            Coordinators::transactions,
            transactional_id,
            request,
            HELD_MAX,
        );
        done(in_time(reply).await)
    }
}

impl Deferred for InitProducerIdRequest {
    async fn respond(self, handlers: &Handlers) -> InitProducerIdResponse {
        let initialized = match self.transactional_id {
            _ if (self.producer_id == -1) != (self.producer_epoch == -1) => {
                let message = "a producer id and its epoch go together";
                Err(ApiError::new(ErrorCode::InvalidRequest, message))
            }
            None => {
                let request = m::InitProducerIdRequest { reserved: false };
                let given = handlers.ask(request).await;
                given.map(|given| (given.producer_id, given.producer_epoch))
            }
            Some(transactional_id) => {
                let request = m::InitTransactionsRequest {
                    transactional_id,
                    timeout_ms: known(self.transaction_timeout_ms).unwrap_or(0),
                    present: identity(self.producer_id, self.producer_epoch).ok(),
                };
                let given = in_time(handlers.ask(request)).await;
                given.map(|given| (given.identity.producer_id, given.identity.producer_epoch))
            }
        };
        match initialized {
            Ok((id, epoch)) => InitProducerIdResponse {
                error_code: NONE,
                producer_id: id_number(id),
                producer_epoch: epoch_of_producer(epoch),
                ..InitProducerIdResponse::default()
            },
            Err(error) => InitProducerIdResponse {
                error_code: handlers.to.code::<Self>(error.code),
                producer_epoch: -1,
                ..InitProducerIdResponse::default()
            },
        }
    }
}

async fn add(
    handlers: &Handlers,
    transactional_id: &str,
    identity: m::ProducerIdentity,
    partitions: Vec<highwater_coordinator::transactions::TopicPartition>,
) -> Result<(), ApiError> {
    let (identity, version) = (transactions::identity(&identity), TransactionVersion::One);
    let add = ProducerRequest::Add {
        identity,
        version,
        partitions,
    };
    let added = handlers.ask_transaction(transactional_id, version, add);
    added.await.map(drop)
}

impl HandleKafka for AddPartitionsToTxnRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let handlers = call.handlers();
        call.decided::<Self>(async move {
            let topics = self.topics.into_iter().map(|topic| {
                let partitions = topic.partitions.into_iter().map(|index| (index, ()));
                (Topic::named(topic.name), partitions)
            });
            let mut plan = handlers.plan(Use::Direct(m::AclOperation::Write), topics);
            let missing = plan.remove_missing(&handlers.shared.cluster.metadata.image());
            let partitions = plan
                .partitions()
                .into_iter()
                .flat_map(|topic| std::iter::repeat(topic.topic_id).zip(topic.partitions));
            let partitions: Vec<_> = partitions.collect();
            // As in Kafka: none is added if one is refused or unknown.
            let is_refused = plan.has_unknown() || !missing.is_empty();
            let added = match identity(self.producer_id, self.producer_epoch) {
                Ok(_) if partitions.is_empty() || is_refused => Ok(()),
                Ok(identity) => add(&handlers, &self.transactional_id, identity, partitions).await,
                Err(error) => Err(error),
            };
            let error = added.map_or_else(|error| error.code, |()| ErrorCode::None);
            let mut results_by_topic = plan.respond(
                Err::<Vec<Vec<()>>, _>(client_error(error)),
                |partition_index, (), result| AddPartitionsToTxnPartitionResult {
                    partition_index,
                    partition_error_code: match result.err().unwrap_or(ErrorCode::None) {
                        ErrorCode::None if is_refused => OPERATION_NOT_ATTEMPTED,
                        error => handlers.to.code::<Self>(error),
                    },
                },
                |topic, results_by_partition| AddPartitionsToTxnTopicResult {
                    name: topic.name,
                    results_by_partition,
                },
            );
            for (topic, partition_index) in missing {
                let refused = AddPartitionsToTxnPartitionResult {
                    partition_index,
                    partition_error_code: UNKNOWN_TOPIC_OR_PARTITION,
                };
                results_by_topic[topic].results_by_partition.push(refused);
            }
            let response = AddPartitionsToTxnResponse {
                results_by_topic,
                ..AddPartitionsToTxnResponse::default()
            };
            (response, error)
        })
    }
}

impl HandleKafka for AddOffsetsToTxnRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let handlers = call.handlers();
        call.decided::<Self>(async move {
            let added = add_offsets(&handlers, &self).await;
            let error = added.map_or_else(|error| error.code, |()| ErrorCode::None);
            let response = AddOffsetsToTxnResponse {
                error_code: handlers.to.code::<Self>(client_error(error)),
                ..AddOffsetsToTxnResponse::default()
            };
            (response, error)
        })
    }
}

/// Adds the partition in which the coordinator of the group stores its offsets.
async fn add_offsets(
    handlers: &Handlers,
    request: &AddOffsetsToTxnRequest,
) -> Result<(), ApiError> {
    let kind = m::CoordinatorKind::Group;
    let metadata = &handlers.shared.cluster.metadata;
    if metadata.image().topic(kind.topic()).is_none() {
        // This creates the topic. Clients look for the coordinator of the group only after they have added it.
        let ids = vec![request.group_id.clone()];
        handlers
            .ask(m::FindCoordinatorRequest { kind, ids })
            .await?;
    }
    let image = metadata.image();
    let topic = image.topic(kind.topic());
    let topic = topic.ok_or_else(|| ApiError {
        code: ErrorCode::CoordinatorUnavailable,
        message: "the cluster is creating the coordinators; try again".to_owned(),
    })?;
    // Cannot truncate: at most PARTITIONS_PER_TOPIC_MAX.
    let partition = partition_of_id(&request.group_id, topic.partitions.len() as u32);
    let identity = identity(request.producer_id, request.producer_epoch)?;
    let partitions = vec![(topic.id, partition)];
    add(handlers, &request.transactional_id, identity, partitions).await
}

impl HandleKafka for EndTxnRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let handlers = call.handlers();
        call.decided::<Self>(async move {
            let mut response = EndTxnResponse::default();
            let error = match end(&handlers, &self).await {
                Ok(next) => {
                    response.producer_id = id_number(next.producer_id);
                    response.producer_epoch = epoch_of_producer(next.epoch);
                    ErrorCode::None
                }
                Err(error) => error.code,
            };
            response.error_code = handlers.to.code::<Self>(client_error(error));
            (response, error)
        })
    }
}

async fn end(handlers: &Handlers, request: &EndTxnRequest) -> Result<Identity, ApiError> {
    let identity = identity(request.producer_id, request.producer_epoch)?;
    let version = match handlers.to.version >= VERSION_TWO_FROM {
        true => TransactionVersion::Two,
        false => TransactionVersion::One,
    };
    let end = ProducerRequest::End {
        identity: transactions::identity(&identity),
        version,
        result: match request.committed {
            true => TransactionResult::Commit,
            false => TransactionResult::Abort,
        },
    };
    let id = &request.transactional_id;
    let mut error = match handlers.ask_transaction(id, version, end).await {
        Ok(Reply::Identity(next)) => return Ok(next),
        Ok(_) => super::groups::wrong_reply(),
        Err(error) => error,
    };
    // The rules of version 1 have told a foreign producer id from an old epoch already.
    let has_foreign_id = version == TransactionVersion::Two
        && error.code == ErrorCode::ProducerFenced
        && is_foreign_to(handlers, id, identity.producer_id).await;
    error.code = kafka_errors::of_end(error.code, has_foreign_id);
    Err(error)
}

/// Whether the coordinator confirms that a producer id does not belong to a transactional id.
async fn is_foreign_to(handlers: &Handlers, transactional_id: &str, id: ProducerId) -> bool {
    let reply = ask_one(
        &handlers.shared,
        Coordinators::transactions,
        transactional_id,
        Request::Describe(vec![transactional_id.to_owned()]),
        Duration::ZERO,
    );
    let Ok(Reply::Described(described)) = reply.await else {
        return false;
    };
    matches!(&described[..], [(_, Some(transaction))] if is_foreign(transaction, id))
}

/// What Kafka's clients expect. Those before KIP-890 have added the partitions to their transaction themselves.
pub(super) const fn transaction_rules(is_version_two: bool) -> TransactionRules {
    TransactionRules {
        version: if is_version_two {
            TransactionVersion::Two
        } else {
            TransactionVersion::One
        },
        reports_fencing: true,
    }
}

impl HandleKafka for TxnOffsetCommitRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let rules = transaction_rules(call.to.version >= VERSION_TWO_FROM);
        let handlers = call.handlers();
        call.later::<Self>(async move {
            let topics = self.topics.into_iter().map(|topic| {
                let partitions = topic.partitions.into_iter().map(|partition| {
                    let committed = Committed {
                        offset: partition.committed_offset,
                        leader_epoch: partition.committed_leader_epoch,
                        metadata: partition.committed_metadata,
                    };
                    (partition.partition_index, committed)
                });
                (Topic::named(topic.name), partitions)
            });
            let mut plan = handlers.plan(Use::Direct(m::AclOperation::Read), topics);
            let invalid = remove_invalid(&handlers, &mut plan);
            let results = match identity(self.producer_id, self.producer_epoch) {
                Ok(identity) => {
                    let transaction = m::CommitInTransaction {
                        transactional_id: self.transactional_id,
                        producer_id: identity.producer_id,
                        producer_epoch: identity.producer_epoch,
                    };
                    let committer = Committer {
                        member_id: self.member_id,
                        epoch: self.generation_id,
                        instance_id: self.group_instance_id,
                    };
                    let transaction = Some((transaction, rules));
                    commit(&handlers, self.group_id, committer, transaction, &plan).await
                }
                Err(error) => Err(error.code),
            };
            let topics = commit_response::<Self, _, _>(
                &handlers,
                plan,
                results,
                &invalid,
                |partition_index, error_code| TxnOffsetCommitResponsePartition {
                    partition_index,
                    error_code,
                },
                |topic, partitions| TxnOffsetCommitResponseTopic {
                    name: topic.name,
                    partitions,
                },
            );
            TxnOffsetCommitResponse {
                topics,
                ..TxnOffsetCommitResponse::default()
            }
        })
    }
}

const fn state_name(state: TransactionState) -> &'static str {
    match state {
        TransactionState::Empty => "Empty",
        TransactionState::Ongoing => "Ongoing",
        TransactionState::PrepareCommit => "PrepareCommit",
        TransactionState::PrepareAbort => "PrepareAbort",
        TransactionState::CompleteCommit => "CompleteCommit",
        TransactionState::CompleteAbort => "CompleteAbort",
    }
}

impl Deferred for DescribeTransactionsRequest {
    async fn respond(self, handlers: &Handlers) -> DescribeTransactionsResponse {
        let mut states: Vec<DescribedState> = Vec::new();
        let mut bytes = 0;
        for ids in self.transactional_ids.chunks(PARTS_MAX) {
            let described = if bytes > RESPONSE_BYTES_MAX {
                Err(ErrorCode::InvalidRequest)
            } else {
                let transactional_ids = ids.to_vec();
                let request = m::DescribeTransactionsRequest { transactional_ids };
                handlers.ask(request).await.map_err(|error| error.code)
            };
            let before = states.len();
            match described {
                Ok(described) => {
                    let all = described.transactions.into_iter();
                    states.extend(all.map(|one| described_state(handlers, one)));
                }
                Err(error) => states.extend(ids.iter().map(|id| DescribedState {
                    error_code: handlers.to.code::<Self>(error),
                    transactional_id: id.clone(),
                    ..DescribedState::default()
                })),
            }
            for state in &states[before..] {
                let topics = state.topics.iter();
                let topics = topics.map(|one| 48 + one.topic.len() + 4 * one.partitions.len());
                bytes += size_of::<DescribedState>() + topics.sum::<usize>();
            }
        }
        DescribeTransactionsResponse {
            transaction_states: states,
            ..DescribeTransactionsResponse::default()
        }
    }
}

fn described_state(handlers: &Handlers, described: m::TransactionDescription) -> DescribedState {
    let image = handlers.shared.cluster.metadata.image();
    let topics = described.topics.iter().filter_map(|topic| {
        Some(TopicData {
            topic: image.topic_by_id(topic.topic_id)?.name.as_str().to_owned(),
            partitions: indexes(&topic.partitions),
        })
    });
    let error = match described.error {
        ErrorCode::TransactionNotFound if described.transactional_id.is_empty() => {
            ErrorCode::InvalidRequest
        }
        error => error,
    };
    if error != ErrorCode::None {
        return DescribedState {
            error_code: handlers.to.code::<DescribeTransactionsRequest>(error),
            transactional_id: described.transactional_id,
            ..DescribedState::default()
        };
    }
    DescribedState {
        error_code: NONE,
        transaction_state: state_name(described.state).to_owned(),
        transaction_timeout_ms: known(described.timeout_ms).unwrap_or(i32::MAX),
        transaction_start_time_ms: described.begun.map_or(-1, Timestamp::millis),
        producer_id: id_number(described.identity.producer_id),
        producer_epoch: epoch_of_producer(described.identity.producer_epoch),
        topics: topics.collect(),
        transactional_id: described.transactional_id,
    }
}

/// The states that a filter may name. No transaction here has one of the last two.
const KAFKAS_STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

impl Deferred for ListTransactionsRequest {
    async fn respond(self, handlers: &Handlers) -> ListTransactionsResponse {
        let bytes_max = handlers.shared.resources.limits.memory.list_bytes_max();
        let listed = list(&self, bytes_max, |page| handlers.ask(page)).await;
        let (error, transaction_states) = match listed {
            Ok(states) => (ErrorCode::None, states),
            Err(error) => (error.code, Vec::new()),
        };
        let mut unknown_state_filters = self.state_filters;
        unknown_state_filters.retain(|name| !KAFKAS_STATES.contains(&name.as_str()));
        ListTransactionsResponse {
            error_code: handlers.to.code::<Self>(error),
            unknown_state_filters,
            transaction_states,
            ..ListTransactionsResponse::default()
        }
    }
}

/// Gathers the pages of this broker. Kafka's clients get all in one response, so its size has a limit.
async fn list<P>(
    request: &ListTransactionsRequest,
    bytes_max: usize,
    page: impl Fn(m::ListTransactionsRequest) -> P,
) -> Result<Vec<ListedState>, ApiError>
where
    P: Future<Output = Result<m::ListTransactionsResponse, ApiError>>,
{
    let (mut states, mut bytes) = (Vec::new(), 0);
    let mut after = None;
    let wanted: HashSet<_> = request.state_filters.iter().collect();
    let ids: HashSet<_> = request.producer_id_filters.iter().collect();
    loop {
        let page = page(m::ListTransactionsRequest {
            producer_id: None,
            open_ms_min: known(request.duration_filter),
            after: after.take(),
        });
        let page = page.await?;
        if page.unavailable > 0 {
            let message =
                "the list would lack the transactions of coordinators that are offline or loading";
            return Err(ApiError::new(ErrorCode::CoordinatorLoading, message));
        }
        after = page
            .transactions
            .last()
            .map(|last| last.transactional_id.clone());
        for listed in page.transactions {
            let listed = ListedState {
                transactional_id: listed.transactional_id,
                producer_id: id_number(listed.producer_id),
                transaction_state: state_name(listed.state).to_owned(),
            };
            if (wanted.is_empty() || wanted.contains(&listed.transaction_state))
                && (ids.is_empty() || ids.contains(&listed.producer_id))
            {
                bytes += size_of::<ListedState>() + listed.transactional_id.len();
                states.push(listed);
            }
        }
        if bytes > bytes_max {
            let message = format!(
                "this broker's list of transactional ids would exceed {bytes_max} bytes: list those in some states only"
            );
            return Err(ApiError::new(ErrorCode::InvalidRequest, message));
        }
        if !page.has_more || after.is_none() {
            return Ok(states);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn list_transactions_fails_while_a_coordinator_is_loading() {
        let loading = |_| {
            std::future::ready(Ok(m::ListTransactionsResponse {
                transactions: Vec::new(),
                has_more: false,
                unavailable: 1,
                coordinators: Vec::new(),
            }))
        };
        let all = ListTransactionsRequest::default();
        let error = list(&all, RESPONSE_BYTES_MAX, loading).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::CoordinatorLoading);
    }

    /// A small request must not collect hundreds of megabytes of transactional ids.
    #[tokio::test]
    async fn list_transactions_fails_if_the_response_would_be_too_large() {
        const OF_PAGE: usize = 1000;
        let pages = Cell::new(0_usize);
        let endless = |_| {
            pages.set(pages.get() + 1);
            let transactions = (0..OF_PAGE).map(|number| m::ListedTransaction {
                transactional_id: format!("{:0>249}/{number:0>5}", pages.get()),
                producer_id: ProducerId::new(7),
                state: match number {
                    0 => TransactionState::Ongoing,
                    _ => TransactionState::Empty,
                },
                begun: None,
            });
            std::future::ready(Ok(m::ListTransactionsResponse {
                transactions: transactions.collect(),
                has_more: !pages.get().is_multiple_of(100),
                unavailable: 0,
                coordinators: Vec::new(),
            }))
        };
        let all = ListTransactionsRequest::default();
        let error = list(&all, RESPONSE_BYTES_MAX, endless).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidRequest);
        assert!(pages.get() * OF_PAGE * 255 < 2 * RESPONSE_BYTES_MAX);

        // What the filters leave out needs no memory.
        pages.set(0);
        let open = ListTransactionsRequest {
            state_filters: vec!["Ongoing".to_owned()],
            ..ListTransactionsRequest::default()
        };
        assert_eq!(
            list(&open, RESPONSE_BYTES_MAX, endless)
                .await
                .unwrap()
                .len(),
            100
        );

        // The largest limit holds the ids of a full coordinator.
        pages.set(0);
        assert_eq!(list(&all, 64 << 20, endless).await.unwrap().len(), 100_000);
    }
}
