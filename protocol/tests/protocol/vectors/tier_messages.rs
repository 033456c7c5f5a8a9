//! The frames and records of tiered storage.

use highwater_protocol::codec::ApiVersion;
use highwater_protocol::codec::Reserved;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::ids::*;
use highwater_protocol::messages::*;
use highwater_protocol::metadata_record::MetadataRecord;

use super::messages::{check, check_in};
use super::metadata_records::check_since;

fn pointer() -> TierPointer {
    TierPointer {
        round: 1,
        start: Offset::new(2),
        end: Offset::new(3),
        last_epoch: Some(LeaderEpoch::new(4)),
        bytes: 5,
        is_copy: false,
        manifest: Some(ManifestPlace {
            object: TierObject {
                round: 1,
                index: 2,
                nonce: 3,
            },
            position: 2,
            length: 3,
            sha256: vec![9; 32].into(),
        }),
    }
}

#[test]
fn commit_tier_request_and_response_match_their_vectors() {
    let request = CommitTierRequest {
        node_id: NodeId::new(1),
        broker_epoch: BrokerEpoch::new(2),
        commits: vec![TierCommit {
            topic_id: TopicId::from_bytes([7; 16]),
            partition: PartitionId::new(2),
            leader_epoch: LeaderEpoch::new(3),
            change: TierChange::Trim,
            pointer: pointer(),
        }],
        purged: vec![TopicId::from_bytes([7; 16])],
    };
    let response = CommitTierResponse {
        decisions: vec![TierDecision {
            error: ErrorCode::None,
            message: None,
            pointer: Some(pointer()),
        }],
    };
    check(100, &request, &response);
}

#[test]
fn drop_tier_request_and_response_match_their_vectors() {
    let request = DropTierRequest {
        topic_id: TopicId::from_bytes([7; 16]),
        partitions: vec![DropTierPartition {
            partition: PartitionId::new(1),
            start: Offset::new(2),
            round_min: 3,
        }],
    };
    let response = DropTierResponse { partitions: 1 };
    check(101, &request, &response);
}

#[test]
fn describe_tier_request_and_response_match_their_vectors() {
    let request = DescribeTierRequest {
        topic_id: Some(TopicId::from_bytes([7; 16])),
    };
    let response = DescribeTierResponse {
        store: Some("stor".into()),
        store_problem: Some("stor".into()),
        is_owner: true,
        catalog_time: Some(Timestamp::from_millis(4)),
        puts: 5,
        gets: 6,
        lists: 7,
        deletes: 8,
        replicas: vec![TierReplica {
            topic_id: TopicId::from_bytes([7; 16]),
            partition: PartitionId::new(2),
            is_leader: true,
            is_paused: false,
            is_copy: true,
            start: Offset::new(6),
            stored_end: Offset::new(7),
            local_start: Offset::new(8),
            high_watermark: Offset::new(9),
            local_bytes: 10,
            stored_bytes: 11,
            pending_bytes: 12,
            pending_since: Some(Timestamp::from_millis(13)),
            round: 14,
            highest_round_seen: 15,
            problem: TierProblem::Store,
            message: None,
        }],
    };
    check(102, &request, &response);
}

#[test]
fn check_tier_request_and_response_match_their_vectors() {
    let request = CheckTierRequest {
        topic_id: TopicId::from_bytes([7; 16]),
        partition: PartitionId::new(2),
        from: Offset::new(3),
        deep: false,
        action: TierAction::Repair,
        reserved: Reserved,
    };
    let response = CheckTierResponse {
        objects: 1,
        bytes: 2,
        faults: vec![TierFault {
            kind: TierFaultKind::Damaged,
            name: "name".into(),
            first: Offset::new(3),
            end: Offset::new(4),
            is_repaired: true,
        }],
        next: Some(Offset::new(4)),
        reserved: Reserved,
    };
    check(103, &request, &response);

    check_in(ApiVersion(2), 103, &request, &response);

    let (end, obstacle) = (Some(Offset::new(5)), Some("why".into()));
    let request = FlushTierRequest::new(request.topic_id, request.partition, end);
    let response = FlushTierResponse::new(FlushProgress { end, obstacle });
    check(123, &request, &response);
}

#[test]
fn recover_tier_request_and_response_match_their_vectors() {
    let request = RecoverTierRequest {
        step: RecoveryStep::Read,
        name: "name".into(),
        position: 3,
        length: 4,
        reserved: Reserved,
    };
    let response = RecoverTierResponse {
        objects: vec![ListedObject {
            name: "name".into(),
            bytes: 2,
        }],
        bytes: Some(vec![9; 2].into()),
        reserved: Reserved,
    };
    check(104, &request, &response);

    check_in(ApiVersion(2), 104, &request, &response);

    let response = SaveCatalogResponse::new(Timestamp::from_millis(6));
    check(124, &SaveCatalogRequest::new(5), &response);
}

#[test]
fn recover_topic_request_and_response_match_their_vectors() {
    let request = RecoverTopicRequest {
        topic_id: TopicId::from_bytes([7; 16]),
        topic: NewTopic {
            name: "name".into(),
            partitions: Some(2),
            replicas: Some(3),
            configs: vec![ConfigEntry {
                key: "key".into(),
                value: "valu".into(),
            }],
            assigned: Vec::new(),
        },
        partitions: vec![RecoveredPartition {
            leader_epoch: LeaderEpoch::new(1),
            pointer: Some(pointer()),
        }],
        producer_id_next: ProducerId::new(4),
        validate_only: true,
    };
    let response = RecoverTopicResponse { replicas: 1 };
    check(105, &request, &response);
    check_in(ApiVersion(2), 105, &request, &response);
}

#[test]
fn tier_metadata_records_match_their_vectors() {
    let record = MetadataRecord::TierChanged {
        topic_id: TopicId::from_bytes([7; 16]),
        partition: PartitionId::new(2),
        pointer: pointer(),
    };
    check_since(MetadataVersion::new(5), &record);
    let record = MetadataRecord::TierPurged {
        topic_id: TopicId::from_bytes([7; 16]),
        is_done: false,
    };
    check_since(MetadataVersion::new(5), &record);
}
