//! The frames of the administration of a cluster, and of what brokers send each other.

use bytes::Bytes;
use highwater_protocol::codec::Reserved;
use highwater_protocol::codec::{ApiVersion, Decoder, Encoder, Wire};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    BrokerEpoch, DirectoryId, IncarnationId, LeaderEpoch, MetadataVersion, NodeId, Offset,
    PartitionId, ProducerEpoch, ProducerId, StartNumber, Timestamp,
};
use highwater_protocol::messages::*;
use highwater_protocol::metadata_record::MetadataRecord;

use super::KNOWN;
use super::messages::{check, check_in, cluster_id, message, nodes, text, topic_id, topic_result};

const V1: ApiVersion = ApiVersion(1);

pub(crate) fn directory() -> DirectoryId {
    "d1d1d1d1-d2d2-d3d3-d4d4-d5d5d5d5d5d5".parse().unwrap()
}

pub(crate) fn incarnation() -> IncarnationId {
    "a1a1a1a1-a2a2-a3a3-a4a4-a5a5a5a5a5a5".parse().unwrap()
}

fn node(id: u32) -> NodeId {
    NodeId::new(id)
}

pub(crate) fn endpoint(id: u32, rack: Option<String>) -> BrokerEndpoint {
    BrokerEndpoint {
        node_id: node(id),
        host: format!("10.0.0.{id}"),
        port: 7171,
        rack,
    }
}

pub(crate) fn partitions(partitions: &[u32]) -> Vec<PartitionsOfTopic> {
    vec![PartitionsOfTopic {
        topic_id: topic_id(),
        partitions: partitions.iter().copied().map(PartitionId::new).collect(),
    }]
}

#[test]
fn describe_cluster_request_and_response_match_their_vectors() {
    let request = DescribeClusterRequest {
        include_fenced: true,
    };
    let response = DescribeClusterResponse {
        cluster_id: cluster_id(),
        metadata_version: MetadataVersion::FIRST,
        controller_id: None,
        brokers: vec![
            BrokerDescription {
                node_id: node(1),
                host: text("10.0.0.1"),
                port: 7171,
                rack: None,
                listeners: vec![Listener::for_clients("10.0.0.1", 7171)],
                version: text("0.1.0"),
                metadata_versions: KNOWN,
                fenced: false,
                draining: true,
                shutting_down: false,
                voter: true,
                broker_epoch: BrokerEpoch::new(17),
                silent_ms: Some(250),
                replicas: 12,
                leaders: 11,
                log_bytes: 123_456_789,
                disk_free_bytes: Some(5_000_000_000),
                disk_total_bytes: Some(8_000_000_000),
            },
            BrokerDescription {
                node_id: node(2),
                host: text("10.0.0.2"),
                port: 7171,
                rack: message("b"),
                listeners: vec![Listener::for_clients("10.0.0.2", 7171)],
                version: text("0.1.0"),
                metadata_versions: KNOWN,
                fenced: true,
                draining: false,
                shutting_down: true,
                voter: false,
                broker_epoch: BrokerEpoch::new(9),
                silent_ms: None,
                replicas: 3,
                leaders: 0,
                log_bytes: 0,
                disk_free_bytes: None,
                disk_total_bytes: None,
            },
        ],
        topics: 2,
        partitions: 12,
    };
    check(51, &request, &response);
}

#[test]
fn init_producer_id_request_and_response_match_their_vectors() {
    let request = InitProducerIdRequest { reserved: false };
    let response = InitProducerIdResponse {
        producer_id: ProducerId::new(4000),
        producer_epoch: ProducerEpoch::new(0),
    };
    check(60, &request, &response);
}

#[test]
fn discover_request_and_response_match_their_vectors() {
    let request = DiscoverRequest {
        incarnation: incarnation(),
    };
    let response = DiscoverResponse {
        incarnation: "b1b1b1b1-b2b2-b3b3-b4b4-b5b5b5b5b5b5".parse().unwrap(),
        directory: directory(),
        cluster_id: Some(cluster_id()),
        node_id: Some(node(2)),
        controller: Some(endpoint(1, None)),
        quorum: "4294967303".parse().unwrap(),
    };
    check(61, &request, &response);
}

#[test]
fn join_cluster_request_and_response_match_their_vectors() {
    let mut request = JoinClusterRequest {
        directory: directory(),
        node_id: None,
        listeners: vec![Listener::for_clients("10.0.0.3", 7171)],
        metadata_versions: KNOWN,
        may_replace: true,
        returns: false,
    };
    let response = JoinClusterResponse {
        cluster_id: cluster_id(),
        node_id: node(3),
        replaces: true,
    };
    check_in(ApiVersion(2), 62, &request, &response);
    request.returns = true;
    check_in(ApiVersion(3), 62, &request, &response);
}

#[test]
fn register_broker_request_and_response_match_their_vectors() {
    let request = RegisterBrokerRequest {
        node_id: node(3),
        directory: directory(),
        incarnation: incarnation(),
        start: StartNumber::new(6),
        listeners: vec![Listener::for_clients("10.0.0.3", 7171)],
        rack: message("b"),
        version: text("0.1.0"),
        metadata_versions: KNOWN,
        session_end: SessionEnd::ProcessCrash,
        last_broker_epoch: Some(BrokerEpoch::new(17)),
        abandoned_starts: vec!["a1a1a1a1-a2a2-a3a3-a4a4-a5a5a5a5a5a6".parse().unwrap()],
        damaged: partitions(&[0, 5]),
    };
    let response = RegisterBrokerResponse {
        broker_epoch: Some(BrokerEpoch::new(230)),
        metadata_index: 231,
        start: StartNumber::new(6),
    };
    check(63, &request, &response);
}

#[test]
fn broker_heartbeat_request_and_response_match_their_vectors() {
    let mut request = BrokerHeartbeatRequest {
        node_id: node(3),
        broker_epoch: BrokerEpoch::new(230),
        metadata_index: 240,
        wants_fence: false,
        wants_shutdown: true,
        offline: partitions(&[5]),
        to_rebuild: vec![ReplicaToRebuild {
            topic_id: topic_id(),
            partition: PartitionId::new(5),
            leader_epoch: LeaderEpoch::new(9),
        }],
        log_bytes: 123_456_789,
        disk_free_bytes: 5_000_000_000,
        disk_total_bytes: 8_000_000_000,
        clock: None,
        disk: None,
        settings: None,
    };
    let mut response = BrokerHeartbeatResponse {
        fenced: false,
        may_shut_down: true,
        session_timeout_ms: 6000,
        metadata_index: 77,
        medians: None,
    };

    request.clock = Some(Timestamp::from_millis(1_700_000_000_002));
    response.medians = Some(ClockMedians {
        lower: Timestamp::from_millis(1_700_000_000_003),
        upper: Timestamp::from_millis(1_700_000_000_040),
        clocks: 2,
        is_complete: true,
    });
    request.disk = Some(DiskReport {
        file_system: "a:7".to_owned(),
        total_bytes: 8_000_000_000,
        free_bytes: 5_000_000_000,
        free_bytes_min: 1 << 30,
        evictable_bytes: 4096,
        replicas: vec![ReplicaSize {
            topic_id: topic_id(),
            partition: PartitionId::new(4),
            bytes: 1 << 20,
        }],
        other_replica_bytes: 512,
    });
    request.settings = Some(super::metadata_records::broker_settings());
    check_in(ApiVersion(4), 64, &request, &response);
}

#[test]
fn alter_partition_request_and_response_match_their_vectors() {
    let member = |id, epoch| IsrMember {
        node_id: node(id),
        broker_epoch: BrokerEpoch::new(epoch),
    };
    let request = AlterPartitionRequest {
        node_id: node(1),
        broker_epoch: BrokerEpoch::new(17),
        topics: vec![AlterPartitionTopic {
            topic_id: topic_id(),
            partitions: vec![IsrProposal {
                partition: PartitionId::new(0),
                leader_epoch: LeaderEpoch::new(4),
                partition_epoch: 9,
                isr: vec![member(1, 17), member(3, 230)],
                recovered: false,
            }],
        }],
    };
    let response = AlterPartitionResponse {
        topics: vec![AlterPartitionTopicResult {
            topic_id: topic_id(),
            partitions: vec![
                IsrDecision {
                    partition: PartitionId::new(0),
                    error: ErrorCode::None,
                    leader: Some(node(1)),
                    leader_epoch: LeaderEpoch::new(4),
                    partition_epoch: 10,
                    isr: nodes(&[1, 3]),
                },
                IsrDecision {
                    partition: PartitionId::new(1),
                    error: ErrorCode::StalePartitionEpoch,
                    leader: None,
                    leader_epoch: LeaderEpoch::new(7),
                    partition_epoch: 31,
                    isr: vec![],
                },
            ],
        }],
    };
    check(65, &request, &response);
}

#[test]
fn allocate_producer_ids_request_and_response_match_their_vectors() {
    let request = AllocateProducerIdsRequest {
        node_id: node(3),
        broker_epoch: BrokerEpoch::new(230),
    };
    let response = AllocateProducerIdsResponse {
        first: ProducerId::new(4000),
        count: 1000,
    };
    check(66, &request, &response);
}

#[test]
fn report_death_request_and_response_match_their_vectors() {
    let request = ReportDeathRequest {
        node_id: node(3),
        directory: directory(),
        broker_epoch: BrokerEpoch::new(230),
    };
    let response = ReportDeathResponse {
        is_registered: true,
    };
    check(150, &request, &response);
}

#[test]
fn raft_resign_request_and_response_match_their_vectors() {
    let request = RaftResignRequest {
        target: node(2),
        from: node(1),
        term: 7,
    };
    let response = RaftResignResponse {
        was_following: true,
    };
    check(151, &request, &response);
}

#[test]
fn the_messages_that_confirm_a_broker_failure_match_their_vectors() {
    let request = WitnessRequest {
        from: node(1),
        subject: node(3),
        subject_epoch: BrokerEpoch::new(230),
        timeout_ms: 1200,
        session_ms: 0,
        metadata_index: 500,
        reserved: Reserved,
    };
    let response = WitnessResponse {
        broker_epoch: BrokerEpoch::new(220),
        agrees: true,
        reserved: Reserved,
    };
    check(198, &request, &response);
    check_in(ApiVersion(2), 198, &request, &response);
}

#[test]
fn probe_link_request_and_response_match_their_vectors() {
    let part = |condition, latency_ms| PartHealth {
        condition,
        latency_ms,
        is_slower: condition == PartCondition::Slow,
    };
    let probe = Probe {
        incarnation: IncarnationId::from_bytes([7; 16]),
        round: 12,
        disk: part(PartCondition::Sound, 2),
        links: vec![LinkHealth {
            to: node(3),
            health: part(PartCondition::Slow, 400),
        }],
        padding: vec![0; 4].into(),
    };
    let request = ProbeLinkRequest {
        from: node(1),
        probe: probe.clone(),
    };
    check(126, &request, &ProbeLinkResponse { probe });
}

fn log_id(term: u64, leader: u32, index: u64) -> RaftLogId {
    RaftLogId {
        term,
        node: node(leader),
        index,
    }
}

fn ballot(term: u64, of: u32, committed: bool) -> RaftBallot {
    RaftBallot {
        term,
        node: node(of),
        committed,
    }
}

fn voters(ids: &[u32]) -> RaftVoters {
    RaftVoters { voters: nodes(ids) }
}

fn raft_node(id: u32) -> RaftNode {
    RaftNode {
        node_id: node(id),
        host: format!("10.0.0.{id}"),
        port: 7171,
    }
}

fn body(value: &impl Wire) -> Bytes {
    let mut out = Encoder::new();
    value.encode(&mut out, V1);
    out.into_bytes()
}

#[test]
fn raft_append_request_and_response_match_their_vectors() {
    let cluster_id = cluster_id();
    let encoded = |record: MetadataRecord| record.encode(MetadataVersion::FIRST).unwrap();
    let records = RaftRecords {
        decided_in: 5,
        records: vec![
            encoded(MetadataRecord::ClusterCreated { cluster_id }),
            encoded(MetadataRecord::NodeRemoved { node_id: node(9) }),
        ],
    };
    let membership = RaftMembership {
        configs: vec![voters(&[1, 2]), voters(&[1, 2, 3])],
        nodes: vec![raft_node(1), raft_node(4)],
    };
    let entry = |index, kind, body| RaftEntry {
        id: log_id(5, 1, index),
        kind,
        body,
    };
    let request = RaftAppendRequest {
        target: node(2),
        ballot: ballot(5, 1, true),
        previous: Some(log_id(4, 3, 99)),
        entries: vec![
            entry(100, RaftEntryKind::Blank, Bytes::new()),
            entry(101, RaftEntryKind::Records, body(&records)),
            entry(102, RaftEntryKind::Membership, body(&membership)),
        ],
        commit: Some(log_id(5, 1, 100)),
    };
    let response = RaftAppendResponse {
        outcome: RaftAppendOutcome::Partial,
        matched: Some(log_id(5, 1, 100)),
        ballot: None,
    };
    check(67, &request, &response);
    let mut input = Decoder::new(request.entries[2].body.clone());
    assert_eq!(RaftMembership::decode(&mut input, V1), Ok(membership));
}

#[test]
fn raft_vote_request_and_response_match_their_vectors() {
    let request = RaftVoteRequest {
        target: node(3),
        ballot: ballot(6, 2, false),
        last: Some(log_id(5, 1, 102)),
    };
    let response = RaftVoteResponse {
        ballot: ballot(6, 2, false),
        granted: true,
        last: None,
    };
    check(68, &request, &response);
}

#[test]
fn raft_snapshot_request_and_response_match_their_vectors() {
    let request = RaftSnapshotRequest {
        target: node(4),
        ballot: ballot(5, 1, true),
        snapshot_id: text("5-1-90"),
        last: Some(log_id(4, 3, 90)),
        membership_id: None,
        membership: RaftMembership {
            configs: vec![voters(&[1])],
            nodes: vec![],
        },
        offset: 4096,
        data: Bytes::from_static(&[1, 2, 3]),
        done: true,
    };
    let response = RaftSnapshotResponse {
        ballot: ballot(5, 1, true),
    };
    check(69, &request, &response);
}

#[test]
fn raft_probe_request_and_response_match_their_vectors() {
    let request = RaftProbeRequest {
        target: node(1),
        from: node(2),
    };
    let response = RaftProbeResponse {
        term: 5,
        leader: Some(node(3)),
        last: Some(log_id(5, 3, 77)),
        unproven_ms: Some(30_000),
        required: Some(log_id(5, 3, 80)),
    };
    check_in(ApiVersion(2), 70, &request, &response);
}

#[test]
fn replica_logs_request_and_response_match_their_vectors() {
    let request = ReplicaLogsRequest {
        topics: partitions(&[0]),
    };
    let mut response = ReplicaLogsResponse {
        broker_epoch: BrokerEpoch::new(230),
        logs: vec![ReplicaLog {
            topic_id: topic_id(),
            partition: PartitionId::ZERO,
            error: ErrorCode::None,
            last_epoch: Some(LeaderEpoch::new(6)),
            end: Offset::new(5000),
            high_watermark: Offset::new(4990),
        }],
        histories: Vec::new(),
    };
    let span = |epoch, end| EpochSpan {
        epoch: LeaderEpoch::new(epoch),
        end: Offset::new(end),
    };
    response.histories = vec![LogHistory {
        start: Offset::new(100),
        epochs: vec![span(2, 3000), span(4, 5000)],
    }];
    super::messages::check_in(
        highwater_protocol::codec::ApiVersion(2),
        72,
        &request,
        &response,
    );
}

#[test]
fn describe_quorum_request_and_response_match_their_vectors() {
    let member = |id, port, voter, matched_index| QuorumMember {
        node_id: node(id),
        host: format!("10.0.0.{id}"),
        port,
        voter,
        matched_index,
    };
    let request = DescribeQuorumRequest { reserved: false };
    let response = DescribeQuorumResponse {
        leader_id: node(1),
        term: 5,
        last_index: 102,
        commit_index: 101,
        snapshot_index: Some(90),
        members: vec![
            member(1, 7171, true, Some(102)),
            member(4, 7172, false, None),
        ],
    };
    check(72, &request, &response);
}

#[test]
fn alter_voters_request_and_response_match_their_vectors() {
    let request = AlterVotersRequest {
        add: nodes(&[4]),
        remove: nodes(&[2, 3]),
    };
    let response = AlterVotersResponse {
        voters: nodes(&[1, 4, 5]),
    };
    check(73, &request, &response);
}

#[test]
fn drain_node_request_and_response_match_their_vectors() {
    let request = DrainNodeRequest {
        node_id: node(2),
        drain: true,
    };
    check(74, &request, &DrainNodeResponse { replicas_left: 40 });
}

#[test]
fn remove_node_request_and_response_match_their_vectors() {
    let request = RemoveNodeRequest {
        node_id: node(2),
        force: false,
    };
    check(75, &request, &RemoveNodeResponse { replicas_lost: 0 });
}

#[test]
fn move_replicas_request_and_response_match_their_vectors() {
    let to = |partition, replicas| ReplicaMove {
        topic: text("orders"),
        partition: PartitionId::new(partition),
        replicas,
    };
    let request = MoveReplicasRequest {
        moves: vec![to(0, Some(nodes(&[3, 1]))), to(1, None)],
    };
    let why = message("nothing is moved");
    let response = MoveReplicasResponse {
        results: vec![
            topic_result("orders/0", ErrorCode::None, None),
            topic_result("orders/1", ErrorCode::PreconditionFailed, why),
        ],
    };
    check(76, &request, &response);
}

#[test]
fn set_replicas_request_and_response_match_their_vectors() {
    let request = SetReplicasRequest {
        topic: text("orders"),
        replicas: 3,
        validate_only: false,
    };
    let response = SetReplicasResponse {
        error: ErrorCode::None,
        message: None,
        before: 1,
        partitions: 12,
    };
    check(68, &request, &response);
}

#[test]
fn elect_leaders_request_and_response_match_their_vectors() {
    let request = ElectLeadersRequest {
        kind: ElectionKind::Node,
        node_id: Some(node(3)),
        partitions: Some(vec![TopicPartition {
            topic: text("orders"),
            partition: PartitionId::new(0),
        }]),
    };
    let why = message("node 3 is not in sync");
    let response = ElectLeadersResponse {
        results: vec![topic_result("orders/0", ErrorCode::IneligibleReplica, why)],
    };
    check(77, &request, &response);
}

#[test]
fn balance_request_and_response_match_their_vectors() {
    let request = BalanceRequest {
        action: BalanceAction::Status,
    };
    let absent = |id, replicas, heals_in_ms| AbsentNode {
        node_id: node(id),
        replicas,
        heals_in_ms,
    };
    let response = BalanceResponse {
        moves: vec![PlannedMove {
            topic: text("orders"),
            partition: PartitionId::new(0),
            from: nodes(&[1, 2]),
            to: nodes(&[1, 3]),
            reason: MoveReason::Heal,
            progress: None,
        }],
        waiting: 7,
        paused: message("2 of 3 nodes are gone"),
        absent: vec![absent(2, 8, Some(599_000)), absent(5, 0, None)],
    };
    check(78, &request, &response);
}

#[test]
fn reload_certificates_request_and_response_match_their_vectors() {
    let request = ReloadCertificatesRequest { reserved: false };
    let response = ReloadCertificatesResponse {
        changed: true,
        expires: highwater_protocol::ids::Timestamp::from_millis(1_800_000_000_000),
    };
    check(82, &request, &response);
}

#[test]
fn raise_metadata_version_request_and_response_match_their_vectors() {
    let request = RaiseMetadataVersionRequest { version: None };
    let response = RaiseMetadataVersionResponse {
        before: MetadataVersion::FIRST,
        now: MetadataVersion::new(2),
    };
    check(67, &request, &response);
}
