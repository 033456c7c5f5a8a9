//! OpenTransactions: the transactions that hold back readers of committed records, as the leaders of partitions know them.

use std::collections::HashSet;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    OpenTransaction, OpenTransactionsPartition, OpenTransactionsRequest, OpenTransactionsResponse,
    OpenTransactionsTopic, PartitionsOfTopic, ProducerIdentity,
};
use highwater_protocol::views::OpenInPartitions;
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_replica::partitions::not_leader;

use super::Response;
use super::{Call, Handle};
use crate::service::eventual::Eventual;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

/// Maximum number of transactions of a partition in a response.
const OF_PARTITION_MAX: usize = OpenInPartitions::OF_PARTITION_MAX;
/// Maximum number of transactions in a response, about 3 MB.
const IN_RESPONSE_MAX: usize = 100_000;

impl Handle for OpenTransactionsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        match list(&self.topics, |key| {
            open(&call.shared.cluster, &call.shared.replicas, key)
        }) {
            Ok(topics) => call.now(OpenTransactionsResponse { topics }),
            Err(error) => call.refuse(error),
        }
    }
}

/// Looks up every partition, until the response is full. A look-up takes the lock of the log, so a request may name each
/// partition only once.
fn list(
    topics: &[PartitionsOfTopic],
    look_up: impl Fn(Key) -> Result<Vec<OpenTransaction>, ApiError>,
) -> Result<Vec<OpenTransactionsTopic>, ApiError> {
    let mut named = HashSet::new();
    let mut left = IN_RESPONSE_MAX;
    let mut listed = Vec::new();
    for topic in topics {
        let mut partitions = Vec::new();
        for partition in &topic.partitions {
            let key = (topic.topic_id, *partition);
            if !named.insert(key) {
                let message = format!(
                    "the request names partition {partition} of topic {} more than once",
                    topic.topic_id
                );
                return Err(ApiError::new(ErrorCode::InvalidRequest, message));
            }
            let found = if left < OF_PARTITION_MAX {
                Err(full())
            } else {
                look_up(key)
            };
            let (error, message, transactions) = match found {
                Ok(transactions) => (ErrorCode::None, None, transactions),
                Err(rejection) => (rejection.code, Some(rejection.message), Vec::new()),
            };
            left -= transactions.len();
            partitions.push(OpenTransactionsPartition {
                partition: *partition,
                error,
                message,
                transactions,
            });
        }
        listed.push(OpenTransactionsTopic {
            topic_id: topic.topic_id,
            partitions,
        });
    }
    Ok(listed)
}

fn full() -> ApiError {
    let message =
        format!("a response has at most {IN_RESPONSE_MAX} transactions: request fewer partitions");
    ApiError::new(ErrorCode::Busy, message)
}

fn open(
    cluster: &Cluster,
    replicas: &Replicas,
    key: Key,
) -> Result<Vec<OpenTransaction>, ApiError> {
    let partition = replicas.leader(key, None)?;
    let open = partition.log().open_transactions(OF_PARTITION_MAX);
    // Checked after the look-up, so that a broker that was paused in between returns nothing stale.
    if partition.leads_in().is_none() || !cluster.lease.is_valid() {
        return Err(not_leader(&partition));
    }
    let described = open.into_iter().map(|one| OpenTransaction {
        identity: ProducerIdentity {
            producer_id: one.producer,
            producer_epoch: one.epoch,
        },
        first_offset: one.first,
        last_written: one.last_written,
    });
    Ok(described.collect())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use highwater_protocol::ids::{
        Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId,
    };

    use super::*;

    #[test]
    fn listing_open_transactions_caps_the_response_size_and_refuses_duplicate_partitions() {
        let one = OpenTransaction {
            identity: ProducerIdentity {
                producer_id: ProducerId::new(1),
                producer_epoch: ProducerEpoch::ZERO,
            },
            first_offset: Offset::ZERO,
            last_written: Timestamp::from_millis(1),
        };
        let looked_up = Cell::new(0);
        let many = |_| {
            looked_up.set(looked_up.get() + 1);
            Ok(vec![one.clone(); OF_PARTITION_MAX])
        };
        let topic = |partitions: &[u32]| {
            let partitions = partitions.iter().copied().map(PartitionId::new);
            [PartitionsOfTopic {
                topic_id: TopicId::from_bytes([1; 16]),
                partitions: partitions.collect(),
            }]
        };
        let all: Vec<_> = (0..150).collect();
        let listed = list(&topic(&all), many).unwrap();
        assert_eq!(looked_up.get(), 100);
        let errors = listed[0].partitions.iter().map(|one| one.error);
        let busy = errors.filter(|error| *error == ErrorCode::Busy).count();
        assert_eq!(busy, 50);
        let mut round = OpenInPartitions::default();
        assert!(!round.has_more());
        let topics = topic(&[0]).to_vec();
        let response = OpenTransactionsResponse { topics: listed };
        round.add(OpenTransactionsRequest { topics }, Some(response));
        assert!(round.has_more());
        let refused = list(&topic(&[3, 4, 3]), many).unwrap_err();
        assert_eq!(refused.code, ErrorCode::InvalidRequest);
    }
}
