//! The frames of transactions.

use bytes::Bytes;
use highwater_protocol::codec::ApiVersion;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp,
};
use highwater_protocol::messages::*;
use highwater_protocol::transaction_record::{
    TransactionResult, TransactionState, TransactionVersion,
};

use super::cluster_messages::partitions;
use super::group_messages::result;
use super::messages::{check, check_in, message, text, topic_id};

const fn identity(epoch: u16) -> ProducerIdentity {
    ProducerIdentity {
        producer_id: ProducerId::new(4000),
        producer_epoch: ProducerEpoch::new(epoch),
    }
}

fn topics() -> Vec<TransactionTopic> {
    vec![TransactionTopic {
        topic_id: topic_id(),
        partitions: vec![PartitionId::new(0), PartitionId::new(2)],
    }]
}

#[test]
fn init_transactions_request_and_response_match_their_vectors() {
    let request = InitTransactionsRequest {
        transactional_id: text("billing-7"),
        timeout_ms: 60_000,
        present: None,
    };
    let response = InitTransactionsResponse {
        identity: identity(3),
    };
    check(90, &request, &response);
}

#[test]
fn end_transaction_request_and_response_match_their_vectors() {
    let request = EndTransactionRequest {
        transactional_id: text("billing-7"),
        identity: identity(3),
        result: TransactionResult::Commit,
    };
    let response = EndTransactionResponse {
        identity: identity(4),
    };
    check(91, &request, &response);
}

#[test]
fn describe_transactions_request_and_response_match_their_vectors() {
    let request = DescribeTransactionsRequest {
        transactional_ids: vec![text("billing-7")],
    };
    let response = DescribeTransactionsResponse {
        transactions: vec![TransactionDescription {
            transactional_id: text("billing-7"),
            error: ErrorCode::None,
            message: None,
            identity: identity(3),
            state: TransactionState::Ongoing,
            timeout_ms: 60_000,
            begun: Some(Timestamp::from_millis(1_700_000_000_000)),
            topics: topics(),
        }],
    };
    check(92, &request, &response);
}

#[test]
fn list_transactions_request_and_response_match_their_vectors() {
    let request = ListTransactionsRequest {
        producer_id: None,
        open_ms_min: Some(60_000),
        after: Some(text("billing-6")),
    };
    let mut response = ListTransactionsResponse {
        transactions: vec![ListedTransaction {
            transactional_id: text("billing-7"),
            producer_id: ProducerId::new(4000),
            state: TransactionState::Ongoing,
            begun: Some(Timestamp::from_millis(1_700_000_000_000)),
        }],
        has_more: false,
        unavailable: 1,
        coordinators: Vec::new(),
    };
    check(93, &request, &response);
    response.coordinators = vec![ListedCoordinator {
        partition: PartitionId::new(2),
        epoch: LeaderEpoch::new(5),
    }];
    check_in(ApiVersion(2), 93, &request, &response);
}

#[test]
fn abort_transaction_request_and_response_match_their_vectors() {
    let request = AbortTransactionRequest {
        transactional_id: text("billing-7"),
        identity: identity(3),
    };
    let response = AbortTransactionResponse { reserved: false };
    check(94, &request, &response);
}

#[test]
fn the_request_and_response_for_listing_open_transactions_match_their_vectors() {
    let request = OpenTransactionsRequest {
        topics: partitions(&[2]),
    };
    let response = OpenTransactionsResponse {
        topics: vec![OpenTransactionsTopic {
            topic_id: topic_id(),
            partitions: vec![OpenTransactionsPartition {
                partition: PartitionId::new(2),
                error: ErrorCode::None,
                message: None,
                transactions: vec![OpenTransaction {
                    identity: identity(3),
                    first_offset: Offset::new(17),
                    last_written: Timestamp::from_millis(1_700_000_000_000),
                }],
            }],
        }],
    };
    check(95, &request, &response);
}

#[test]
fn abort_hanging_transaction_request_and_response_match_their_vectors() {
    let request = AbortHangingTransactionRequest {
        topic_id: topic_id(),
        partition: PartitionId::new(2),
        identity: identity(3),
    };
    let response = AbortHangingTransactionResponse {
        offset: Offset::new(21),
    };
    check(96, &request, &response);
}

#[test]
fn write_markers_request_and_response_match_their_vectors() {
    let mut request = WriteMarkersRequest {
        coordinator: PartitionId::new(9),
        markers: vec![TransactionMarker {
            identity: identity(4),
            coordinator_epoch: LeaderEpoch::new(5),
            version: TransactionVersion::One,
            result: TransactionResult::Commit,
            topics: topics(),
            decided: None,
        }],
        fence: None,
    };
    let response = WriteMarkersResponse {
        markers: vec![TransactionMarkerResult {
            topics: vec![GroupTopicResult {
                topic_id: topic_id(),
                partitions: vec![
                    result(0, ErrorCode::None, None),
                    result(2, ErrorCode::NotLeader, message("not the leader")),
                ],
            }],
        }],
    };

    let partitions = [(0, 7), (2, 3)].map(|(partition, epoch)| FencedPartition {
        topic_id: topic_id(),
        partition: PartitionId::new(partition),
        leader_epoch: LeaderEpoch::new(epoch),
    });
    request.fence = Some(MarkerFence {
        sent_ms: 86_400_000,
        partitions: partitions.to_vec(),
    });
    check_in(ApiVersion(2), 97, &request, &response);

    request.markers[0].decided = Some(Timestamp::from_millis(1_800_000_000_000));
    check_in(ApiVersion(3), 97, &request, &response);
}

#[test]
fn verify_transaction_request_and_response_match_their_vectors() {
    let request = VerifyTransactionRequest {
        transactional_id: text("billing-7"),
        identity: identity(3),
        version: TransactionVersion::Two,
        is_addition: true,
        topics: topics(),
    };
    let response = VerifyTransactionResponse {
        error: ErrorCode::None,
    };
    check(98, &request, &response);
}

fn produce_request(transactional_id: Option<String>) -> ProduceRequest {
    ProduceRequest {
        acks: Acks::All,
        timeout_ms: 10_000,
        topics: vec![ProduceTopic {
            topic_id: topic_id(),
            partitions: vec![ProducePartition {
                partition: PartitionId::new(2),
                leader_epoch: None,
                records: Bytes::new(),
            }],
        }],
        transactional_id,
    }
}

fn produce_error(error: ErrorCode, rejected: &[u32]) -> ProduceResponse {
    ProduceResponse {
        throttle_ms: 0,
        topics: vec![ProduceTopicResult {
            topic_id: topic_id(),
            partitions: vec![ProducePartitionResult {
                partition: PartitionId::new(2),
                error,
                message: None,
                base_offset: None,
                log_start: None,
                rejected: rejected.to_vec(),
            }],
        }],
    }
}

#[test]
fn transactional_produce_request_and_response_match_their_vectors() {
    let request = produce_request(message("billing-7"));
    let response = produce_error(ErrorCode::InvalidBatch, &[]);
    check_in(ApiVersion(2), 99, &request, &response);
}

#[test]
fn produce_messages_with_a_key_required_error_match_their_vectors() {
    let request = produce_request(None);
    let response = produce_error(ErrorCode::KeyRequired, &[0, 2]);
    check_in(ApiVersion(3), 99, &request, &response);
}
