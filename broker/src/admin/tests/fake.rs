//! A broker that keeps topics in a map.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_config::SecurityMode;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    BrokerEpoch, ClusterId, GroupEpoch, LeaderEpoch, MetadataVersion, NodeId, Offset, PartitionId,
    ProducerEpoch, ProducerId, TopicId, TopicName,
};
use highwater_protocol::messages::{
    AbsentNode, BalanceResponse, BrokerDescription, ConfigDescription, ConfigSource,
    DescribeQuorumResponse, GroupEngine, GroupState, Listener, MetadataVersions, MoveReason,
    PlannedMove, QuorumMember, SetReplicasRequest, SetReplicasResponse,
};
use highwater_protocol::transaction_record::TransactionState;
use highwater_protocol::views::{
    GroupPartitionView, GroupSummary, GroupView, HangingTransaction, MemberView, ResetOffset,
    TransactionSummary, TransactionView,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::admin::{
    AdminBackend, AdminError, BackendFuture, ClusterView, CreatedTopic, GroupReset, GroupsView,
    HangingAbort, HangingView, LimitsView, LogView, NewTopic, PartitionView, ReadinessView,
    ResetTo, ResetView, Status, TopicSummary, TopicView, TransactionsView, Visit, Visitor,
};
use crate::auth::caller::Origin;
use crate::service::cluster_client::ClusterClient;

const NODE: NodeId = NodeId::new(1);
const ID: TopicId = TopicId::from_bytes([1; 16]);

fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

/// A broker in this state, with nothing else to report.
pub(super) fn readiness(status: Status) -> ReadinessView {
    ReadinessView {
        status,
        waits_for: None,
        recovery: None,
        partitions_offline: 0,
        disk_is_low: false,
    }
}

pub(super) struct FakeBackend {
    readiness: Mutex<ReadinessView>,
    topics: Arc<Mutex<BTreeMap<String, NewTopic>>>,
    gate: Mutex<Option<Arc<Notify>>>,
    began: Arc<Notify>,
    metrics: Mutex<String>,
    has_controller: AtomicBool,
}

impl Default for FakeBackend {
    fn default() -> Self {
        Self {
            readiness: Mutex::new(readiness(Status::Serving)),
            topics: Arc::default(),
            gate: Mutex::default(),
            began: Arc::default(),
            metrics: Mutex::new("fake 1\n# EOF\n".to_owned()),
            has_controller: AtomicBool::new(true),
        }
    }
}

impl FakeBackend {
    pub(super) fn be(&self, readiness: ReadinessView) {
        *self.readiness.lock() = readiness;
    }

    /// From now on creations wait for the returned gate.
    pub(super) fn hold_creations(&self) -> Arc<Notify> {
        let gate = Arc::new(Notify::new());
        *self.gate.lock() = Some(Arc::clone(&gate));
        gate
    }

    /// A creation waits at the gate.
    pub(super) async fn creation_began(&self) {
        self.began.notified().await;
    }

    pub(super) fn lose_controller(&self) {
        self.has_controller.store(false, Ordering::Relaxed);
    }

    pub(super) fn say(&self, metrics: String) {
        *self.metrics.lock() = metrics;
    }
}

impl AdminBackend for FakeBackend {
    fn security_mode(&self) -> SecurityMode {
        SecurityMode::Off
    }

    fn identify(&self, _: &Visitor, _: Option<&str>) -> Result<Visit, AdminError> {
        Ok(Visit::default())
    }

    fn readiness(&self) -> ReadinessView {
        self.readiness.lock().clone()
    }

    fn limits(&self) -> Option<LimitsView> {
        Some(LimitsView {
            file_descriptors: 1024,
            memory_bytes: 1 << 30,
            disk_free_bytes: 1 << 40,
            disk_total_bytes: 1 << 41,
            connections: 2,
            connections_max: 768,
            connections_per_ip_max: 460,
            in_flight_bytes: 0,
            in_flight_bytes_max: 64 << 20,
        })
    }

    fn metrics(&self) -> String {
        self.metrics.lock().clone()
    }

    fn cluster(&self) -> BackendFuture<ClusterView> {
        let view = ClusterView {
            cluster_id: ClusterId::from_bytes([2; 16]),
            metadata_version: MetadataVersion::FIRST,
            node_id: NODE,
            controller_id: Some(NODE),
            version: "0.0.0".to_owned(),
            brokers: vec![BrokerDescription {
                node_id: NODE,
                host: "127.0.0.1".to_owned(),
                port: 7171,
                rack: None,
                version: "0.0.0".to_owned(),
                listeners: vec![Listener::for_clients("127.0.0.1", 7171)],
                metadata_versions: MetadataVersions::KNOWN,
                fenced: false,
                draining: true,
                shutting_down: false,
                voter: true,
                broker_epoch: BrokerEpoch::new(7),
                silent_ms: Some(3),
                replicas: 5,
                leaders: 4,
                log_bytes: 1 << 40,
                disk_free_bytes: None,
                disk_total_bytes: Some(1 << 41),
            }],
            topics: self.topics.lock().len(),
            partitions: 5,
            partitions_leaderless: 1,
            partitions_under_replicated: 2,
            partitions_below_min_isr: 3,
            partitions_moving: 4,
            partitions_offline: 0,
        };
        Box::pin(async move { Ok(view) })
    }

    fn quorum(&self) -> BackendFuture<DescribeQuorumResponse> {
        let view = DescribeQuorumResponse {
            leader_id: NODE,
            term: 2,
            last_index: 4,
            commit_index: 3,
            snapshot_index: None,
            members: vec![QuorumMember {
                node_id: NODE,
                host: "127.0.0.1".to_owned(),
                port: 7171,
                voter: true,
                matched_index: Some(4),
            }],
        };
        Box::pin(async move { Ok(view) })
    }

    fn moves(&self) -> BackendFuture<BalanceResponse> {
        if !self.has_controller.load(Ordering::Relaxed) {
            let error = AdminError::of_broker(ErrorCode::NotController, "no controller is known");
            return Box::pin(async move { Err(error) });
        }
        let view = BalanceResponse {
            moves: vec![PlannedMove {
                topic: "t".to_owned(),
                partition: PartitionId::ZERO,
                from: nodes(&[1, 2]),
                to: nodes(&[2, 3]),
                reason: MoveReason::Drain,
                progress: Some(highwater_protocol::messages::MoveProgress {
                    done_bytes: 1,
                    total_bytes: 2,
                    bytes_per_second: 0,
                    left_ms: None,
                }),
            }],
            waiting: 1,
            paused: Some("safe mode".to_owned()),
            absent: vec![AbsentNode {
                node_id: NodeId::new(4),
                replicas: 2,
                heals_in_ms: None,
            }],
        };
        Box::pin(async move { Ok(view) })
    }

    fn topics(&self) -> Vec<TopicSummary> {
        let topics = self.topics.lock();
        let summary = |topic: &NewTopic| TopicSummary {
            name: topic.name.clone(),
            id: ID,
            partitions: topic.partitions.unwrap_or(1),
            replicas: 1,
            size_bytes: 0,
        };
        topics.values().map(summary).collect()
    }

    fn topic(&self, name: &str) -> Option<TopicView> {
        let topics = self.topics.lock();
        let topic = topics.get(name)?;
        let log = LogView {
            log_start: Offset::new(1),
            high_watermark: Offset::new(2),
            log_end: Offset::new(4),
            durable_end: Offset::new(3),
            size_bytes: 5,
            segments: 1,
        };
        let partition = |partition| PartitionView {
            partition: PartitionId::new(partition),
            leader: Some(NODE),
            leader_epoch: LeaderEpoch::ZERO,
            partition_epoch: 1,
            replicas: nodes(&[1, 2, 3]),
            isr: nodes(&[1]),
            elr: nodes(&[2]),
            adding: nodes(&[3]),
            removing: vec![],
            recovering: false,
            offline: (partition > 0).then(|| "damaged".to_owned()),
            log: (partition == 0).then_some(log),
        };
        let config = |(key, value): (&String, &String)| ConfigDescription {
            key: key.clone(),
            value: value.clone(),
            source: ConfigSource::Topic,
            doc: "Doc.".to_owned(),
        };
        Some(TopicView {
            name: topic.name.clone(),
            id: ID,
            replicas: 1,
            partitions: (0..topic.partitions.unwrap_or(1)).map(partition).collect(),
            configs: topic.configs.iter().map(config).collect(),
        })
    }

    fn create_topic(&self, _: Origin, topic: NewTopic) -> BackendFuture<CreatedTopic> {
        let (topics, gate) = (Arc::clone(&self.topics), self.gate.lock().clone());
        let began = Arc::clone(&self.began);
        Box::pin(async move {
            if let Some(gate) = gate {
                began.notify_one();
                gate.notified().await;
            }
            let refuse = |code, message: &str| Err(AdminError::of_broker(code, message));
            if let Err(error) = TopicName::new(&topic.name) {
                return refuse(ErrorCode::InvalidTopic, &error.to_string());
            }
            if topic.name == "full" {
                return refuse(ErrorCode::DiskFull, "the disk is full");
            }
            let mut topics = topics.lock();
            if topics.contains_key(&topic.name) {
                let message = format!("topic {} exists", topic.name);
                return refuse(ErrorCode::TopicAlreadyExists, &message);
            }
            let created = CreatedTopic {
                name: topic.name.clone(),
                id: (!topic.validate_only).then_some(ID),
                partitions: topic.partitions.unwrap_or(1),
                replicas: topic.replicas.unwrap_or(1),
            };
            if !topic.validate_only {
                topics.insert(topic.name.clone(), topic);
            }
            Ok(created)
        })
    }

    fn delete_topic(&self, _: Origin, name: String) -> BackendFuture<()> {
        let topics = Arc::clone(&self.topics);
        Box::pin(async move {
            let message = format!("there is no topic {name}");
            let unknown = AdminError::of_broker(ErrorCode::UnknownTopicOrPartition, message);
            topics.lock().remove(&name).map(|_| ()).ok_or(unknown)
        })
    }

    fn set_replicas(&self, _: Origin, _: SetReplicasRequest) -> BackendFuture<SetReplicasResponse> {
        let set = SetReplicasResponse {
            error: ErrorCode::None,
            message: None,
            before: 1,
            partitions: 2,
        };
        Box::pin(async move { Ok(set) })
    }

    fn client_for(&self, _: Origin) -> Result<ClusterClient, AdminError> {
        Err(crate::admin::routes::not_ready())
    }

    fn groups(&self) -> BackendFuture<GroupsView> {
        let group = GroupSummary {
            name: GROUP.to_owned(),
            state: GroupState::Stable,
            members: 1,
            protocol: GroupEngine::Consumer,
        };
        let lag = |records, millis| {
            let time = std::time::Duration::from_millis(millis);
            (TopicName::new("t").unwrap(), Some((records, time)))
        };
        let groups = vec![(group, vec![lag(2, 1500), lag(3, 500)])];
        Box::pin(async move { Ok(GroupsView { groups, loading: 0 }) })
    }

    fn group(&self, name: String) -> BackendFuture<GroupView> {
        let partition = |partition, committed: Option<u64>| GroupPartitionView {
            topic: "t".to_owned(),
            partition: PartitionId::new(partition),
            committed_offset: committed.map(Offset::new),
            committed_at: committed.map(|_| 1),
            metadata: committed.map(|_| "m".to_owned()),
            start_offset: committed.map(|_| Offset::ZERO),
            end_offset: committed.map(|_| Offset::new(9)),
            lag_records: committed.map(|committed| 9 - committed),
            lag_seconds: committed.map(|_| 1.5),
            member: committed.map(|_| "m1".to_owned()),
        };
        let group = GroupView {
            name: name.clone(),
            state: GroupState::Stable,
            protocol: GroupEngine::Consumer,
            coordinator: Some(NODE),
            epoch: GroupEpoch::new(3),
            assignor: "uniform".to_owned(),
            note: None,
            lag_records: 2,
            lag_seconds: 1.5,
            members: vec![MemberView {
                id: "m1".to_owned(),
                instance: None,
                client_name: "c".to_owned(),
                client_host: "127.0.0.1".to_owned(),
                rack: None,
                epoch: GroupEpoch::new(3),
                topics: vec![TopicName::new("t").unwrap()],
                pattern: None,
                partitions: vec!["t/0".to_owned()],
                target: vec!["t/0".to_owned()],
            }],
            partitions: vec![partition(0, Some(7)), partition(1, None)],
        };
        Box::pin(async move { known(&name).map(|()| group) })
    }

    fn reset_group(&self, _: Origin, name: String, reset: GroupReset) -> BackendFuture<ResetView> {
        let to = match reset.to {
            ResetTo::Offset(offset) => offset,
            ResetTo::Start | ResetTo::End | ResetTo::Time(_) => 0,
        };
        let offset = ResetOffset {
            topic: reset.topics[0].clone(),
            partition: PartitionId::ZERO,
            committed_offset_before: None,
            committed_offset: Offset::new(to),
            records_again: 0,
            records_skipped: 0,
            set: !reset.dry_run,
        };
        let offsets = vec![offset];
        Box::pin(async move { known(&name).map(|()| ResetView { offsets }) })
    }

    fn delete_group(&self, _: Origin, name: String) -> BackendFuture<()> {
        Box::pin(async move { known(&name) })
    }

    fn transactions(&self, older_ms: u64) -> BackendFuture<TransactionsView> {
        let view = TransactionsView {
            transactions: Vec::from_iter((older_ms <= 2500).then(transaction)),
            loading: 0,
        };
        Box::pin(async move { Ok(view) })
    }

    fn transaction(&self, id: String) -> BackendFuture<TransactionView> {
        let view = TransactionView {
            summary: transaction(),
            producer_epoch: ProducerEpoch::new(2),
            coordinator: Some(NODE),
            timeout_seconds: 60.0,
            partitions: vec!["t/0".to_owned()],
        };
        Box::pin(async move { known_transaction(&id).map(|()| view) })
    }

    fn abort_transaction(&self, _: Origin, id: String) -> BackendFuture<()> {
        Box::pin(async move { known_transaction(&id) })
    }

    fn hanging_transactions(&self) -> BackendFuture<HangingView> {
        let hanging = HangingTransaction {
            topic: "t".to_owned(),
            partition: PartitionId::ZERO,
            producer_id: ProducerId::new(7),
            producer_epoch: ProducerEpoch::new(2),
            first_offset: Offset::new(5),
            last_written_at: 1,
        };
        let view = HangingView {
            transactions: vec![hanging],
            unavailable: vec!["t/1".to_owned()],
            has_more: true,
        };
        Box::pin(async move { Ok(view) })
    }

    fn abort_hanging_transaction(&self, _: Origin, abort: HangingAbort) -> BackendFuture<()> {
        let found = abort.producer_id == 7;
        let unknown = || AdminError::of_broker(ErrorCode::TransactionNotFound, "there is none");
        Box::pin(async move { found.then_some(()).ok_or_else(unknown) })
    }
}

/// The only group, with a name that has to be escaped in a path.
const GROUP: &str = "a/b c";

fn transaction() -> TransactionSummary {
    TransactionSummary {
        transactional_id: "x".to_owned(),
        state: TransactionState::Ongoing,
        producer_id: ProducerId::new(7),
        begun_at: Some(1),
        open_seconds: Some(2.5),
    }
}

fn known_transaction(id: &str) -> Result<(), AdminError> {
    let unknown = || AdminError::of_broker(ErrorCode::TransactionNotFound, "there is none");
    (id == "x").then_some(()).ok_or_else(unknown)
}

fn known(group: &str) -> Result<(), AdminError> {
    let unknown = || AdminError::of_broker(ErrorCode::GroupNotFound, "there is no such group");
    (group == GROUP).then_some(()).ok_or_else(unknown)
}
