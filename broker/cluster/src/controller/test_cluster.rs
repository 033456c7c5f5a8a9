//! A cluster for tests: an image that changes only by decisions and is checked after each of them.

use std::collections::BTreeMap;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, NodeId, PartitionId,
    StartNumber, TopicId, TopicName,
};
use highwater_protocol::messages::{
    AlterPartitionRequest, AlterPartitionTopic, BrokerHeartbeatRequest, ConfigChange,
    DrainNodeRequest, IsrDecision, IsrMember, IsrProposal, JoinClusterRequest, Listener,
    PartitionsOfTopic, RegisterBrokerRequest, RemoveNodeRequest, ReplicaMove, SessionEnd,
    TopicPartition,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;

use super::*;
use crate::metadata::image::{ClusterImage, PartitionImage};
use crate::placement::reassignment::partitions_of;
use crate::replication::partition_change::check_image;

pub(crate) fn node(id: u32) -> NodeId {
    NodeId::new(id)
}

pub(crate) fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

pub(crate) fn directory(id: u32) -> DirectoryId {
    DirectoryId::from_bytes(u128::from(id).to_be_bytes())
}

pub(crate) fn join(id: u32, wanted: Option<u32>) -> JoinClusterRequest {
    JoinClusterRequest {
        directory: directory(id),
        node_id: wanted.map(NodeId::new),
        listeners: vec![Listener::for_clients(format!("host{id}"), 7171)],
        metadata_versions: MetadataVersions::KNOWN,
        may_replace: false,
        returns: false,
    }
}

pub(crate) fn incarnation(id: u32) -> IncarnationId {
    IncarnationId::from_bytes(u128::from(id).to_be_bytes())
}

/// The first registration of a broker on this host, in the incarnation of its id.
pub(crate) fn registered(id: u32, broker_epoch: u64, host: &str) -> MetadataRecord {
    MetadataRecord::BrokerRegistered {
        node_id: node(id),
        broker_epoch: BrokerEpoch::new(broker_epoch),
        directory: directory(id),
        incarnation: incarnation(id),
        start: StartNumber::FIRST,
        listeners: vec![Listener::for_clients(host, 7171)],
        metadata_versions: MetadataVersions::KNOWN,
        rack: None,
        version: String::new(),
    }
}

/// Fences or unfences a broker, and changes no partition.
pub(crate) fn set_fenced(image: &mut ClusterImage, id: u32, fenced: bool) {
    let broker = image.broker(node(id)).unwrap();
    let record = broker.changed(node(id), |marks| marks.fenced = fenced);
    image.apply(&record).unwrap();
}

/// The record of a topic with one partition and one replica. Its id repeats the byte `id`.
pub(crate) fn created(name: &str, id: u8) -> MetadataRecord {
    MetadataRecord::TopicCreated {
        id: TopicId::from_bytes([id; 16]),
        name: TopicName::new(name).unwrap(),
        partitions: 1,
        replicas: 1,
        isr_min: 1,
        configs: Vec::new(),
    }
}

/// Partition 0 of a topic.
pub(crate) fn named(topic: &str) -> TopicPartition {
    TopicPartition {
        topic: topic.to_owned(),
        partition: PartitionId::ZERO,
    }
}

/// A topic without settings, whose replicas the controller places. Its id repeats the byte `id`.
pub(crate) fn plain_topic(id: u8, name: &str, partitions: u32, replicas: u16) -> CreateTopic<'_> {
    CreateTopic {
        id: TopicId::from_bytes([id; 16]),
        name,
        partitions,
        replicas,
        isr_min: 1,
        configs: Vec::new(),
        assigned: Vec::new(),
    }
}

/// A request to move a partition; without `replicas`, to cancel its move.
pub(crate) fn wanted(topic: &str, partition: u32, replicas: Option<&[u32]>) -> ReplicaMove {
    ReplicaMove {
        topic: topic.to_owned(),
        partition: PartitionId::new(partition),
        replicas: replicas.map(nodes),
    }
}

pub(crate) fn draining(id: u32, drain: bool) -> DrainNodeRequest {
    let node_id = node(id);
    DrainNodeRequest { node_id, drain }
}

pub(crate) fn removal(id: u32, force: bool) -> RemoveNodeRequest {
    let node_id = node(id);
    RemoveNodeRequest { node_id, force }
}

/// The image that consists of these records.
pub(crate) fn replay(records: &[MetadataRecord]) -> ClusterImage {
    let mut image = ClusterImage::default();
    for record in records {
        image.apply(record).unwrap();
    }
    image
}

/// All decisions so far, and the resulting image.
#[derive(Debug)]
pub(crate) struct TestCluster {
    pub(crate) image: ClusterImage,
    pub(crate) log: Vec<MetadataRecord>,
    next_epoch: u64,
    next_incarnation: u128,
    leaders: BTreeMap<(TopicId, PartitionId, LeaderEpoch), NodeId>,
}

impl TestCluster {
    /// Brokers `1..=count`, registered and unfenced.
    pub(crate) fn of(count: u32) -> Self {
        let mut cluster = Self {
            image: ClusterImage::default(),
            log: Vec::new(),
            next_epoch: 1,
            next_incarnation: 1,
            leaders: BTreeMap::new(),
        };
        let id = ClusterId::from_bytes([1; 16]);
        cluster.apply(create_cluster(&cluster.image, id, &join(1, Some(1))));
        for id in 1..=count {
            cluster.apply(join_cluster(&cluster.image, &join(id, Some(id))));
            cluster.start(id, SessionEnd::Unclean);
        }
        cluster
    }

    /// The same cluster with another [`topic`](Self::topic).
    pub(crate) fn with_topic(mut self, name: &str, replicas: &[u32], isr_min: u16) -> Self {
        self.topic(name, replicas, isr_min);
        self
    }

    /// Applies records as one decision.
    pub(crate) fn apply_records(&mut self, records: Vec<MetadataRecord>) {
        self.apply(Ok(Decision { records, reply: () }));
    }

    /// The image that the log would give if the metadata version had never been raised.
    pub(crate) fn image_in_first_version(&self) -> ClusterImage {
        let mut log = self.log.clone();
        log.retain(|record| !matches!(record, MetadataRecord::MetadataVersionRaised { .. }));
        replay(&log)
    }

    /// The brokers whose logs the controller would compare.
    pub(crate) fn asked_for_logs(&self) -> Vec<NodeId> {
        let questions = crate::controller::active::log_questions(&self.image);
        questions.iter().map(|question| question.node).collect()
    }

    /// Applies a decision, and checks the rules that hold after every decision.
    pub(crate) fn apply<R>(&mut self, decision: Result<Decision<R>, ControllerError>) -> R {
        let decision = decision.unwrap();
        let before = self.image.clone();
        for record in &decision.records {
            self.image.apply(record).unwrap();
            self.log.push(record.clone());
        }
        check_image(&self.image).unwrap();
        self.check_step(&before);
        decision.reply
    }

    /// Epochs never go back and grow with every change, an epoch has one leader, a registration is newer than
    /// all earlier ones and fenced, and a partition has a leader if any replica can lead without a comparison of logs,
    /// unless its ISR makes way for such a comparison.
    fn check_step(&mut self, before: &ClusterImage) {
        for (topic, index, partition) in partitions_of(&self.image) {
            if let Some(leader) = partition.leader {
                let key = (topic.id, index, partition.leader_epoch);
                assert_eq!(*self.leaders.entry(key).or_insert(leader), leader);
            } else {
                let needs_comparison = partition.elr.len() > 1;
                let candidates = if partition.isr.is_empty() && !needs_comparison {
                    &partition.elr
                } else {
                    &partition.isr
                };
                let can_lead = |id: &NodeId| self.image.broker(*id).unwrap().is_active();
                let known = candidates
                    .iter()
                    .filter(|id| self.image.broker(**id).is_some());
                let old = before.partition_of(topic.id, index);
                let makes_way = !partition.isr.is_empty()
                    && needs_comparison
                    && old.is_some_and(|old| old.isr == partition.isr);
                assert!(
                    makes_way || !known.clone().any(can_lead),
                    "{partition:?} could be led"
                );
            }
            let Some(old) = before.partition_of(topic.id, index) else {
                continue;
            };
            let with_tier = PartitionImage {
                tier: partition.tier.clone(),
                ..old.clone()
            };
            assert!(
                *partition == with_tier || partition.partition_epoch == old.partition_epoch + 1
            );
            assert!(partition.leader_epoch >= old.leader_epoch);
            let is_same = partition.leader_epoch == old.leader_epoch;
            assert!(!is_same || partition.leader == old.leader);
            let shrinks = old
                .replicas
                .iter()
                .any(|id| !partition.replicas.contains(id));
            assert!(!(is_same && shrinks), "a removal begins a leader epoch");
        }
        let highest = before.brokers().filter_map(|(_, old)| old.epoch()).max();
        for (id, broker) in self.image.brokers() {
            let old = before.broker(id).and_then(BrokerImage::epoch);
            if broker.epoch() != old {
                assert!(broker.epoch() > highest && broker.fenced, "{broker:?}");
            }
        }
        assert!(self.image.producer_id_next() >= before.producer_id_next());
    }

    pub(crate) fn register_request(
        &mut self,
        id: u32,
        session_end: SessionEnd,
        damaged: &[(&str, u32)],
    ) -> RegisterBrokerRequest {
        self.next_incarnation += 1;
        RegisterBrokerRequest {
            node_id: node(id),
            directory: directory(id),
            incarnation: IncarnationId::from_bytes(self.next_incarnation.to_be_bytes()),
            start: StartNumber::new(self.next_incarnation as u64),
            listeners: vec![Listener::for_clients(format!("host{id}"), 7171)],
            metadata_versions: MetadataVersions::KNOWN,
            rack: None,
            version: "1".to_owned(),
            session_end,
            last_broker_epoch: self.image.broker(node(id)).and_then(BrokerImage::epoch),
            abandoned_starts: Vec::new(),
            damaged: self.partitions(damaged),
        }
    }

    pub(crate) fn new_epoch(&mut self) -> BrokerEpoch {
        self.next_epoch += 1;
        BrokerEpoch::new(self.next_epoch)
    }

    /// Registers a new incarnation of a broker. Topics whose name begins with `synced` are synced.
    pub(crate) fn register(&mut self, id: u32, end: SessionEnd, damaged: &[(&str, u32)]) {
        let request = self.register_request(id, end, damaged);
        self.register_with(&request);
    }

    pub(crate) fn register_with(&mut self, request: &RegisterBrokerRequest) {
        let epoch = self.new_epoch();
        self.apply(self.registration(request, epoch));
    }

    /// The decision about a registration while the node has no session. It is not applied.
    pub(crate) fn registration(
        &self,
        request: &RegisterBrokerRequest,
        epoch: BrokerEpoch,
    ) -> Result<Decision<Registered>, ControllerError> {
        register_broker(&self.image, request, epoch, false, &is_synced)
    }

    /// Registers a new incarnation of a broker that has no damaged log, and unfences it.
    pub(crate) fn start(&mut self, id: u32, end: SessionEnd) {
        self.register(id, end, &[]);
        self.unfence(id);
    }

    pub(crate) fn epoch(&self, id: u32) -> BrokerEpoch {
        self.image.broker(node(id)).unwrap().epoch().unwrap()
    }

    pub(crate) fn unfence(&mut self, id: u32) {
        self.apply(unfence_broker(&self.image, node(id), self.epoch(id)));
    }

    pub(crate) fn fence(&mut self, id: u32) {
        self.apply(fence_broker(&self.image, node(id), self.epoch(id)));
    }

    pub(crate) fn drain(&mut self, id: u32, drain: bool) {
        self.apply(drain_node(&self.image, &draining(id, drain)));
    }

    /// Removes a node that has no session.
    pub(crate) fn remove(&mut self, id: u32, force: bool) {
        self.apply(remove_node(&self.image, &removal(id, force), false));
    }

    /// A heartbeat of a broker that is ready and has no requests.
    pub(crate) fn beat(&self, id: u32) -> BrokerHeartbeatRequest {
        BrokerHeartbeatRequest {
            node_id: node(id),
            broker_epoch: self.epoch(id),
            metadata_index: u64::MAX,
            wants_fence: false,
            wants_shutdown: false,
            offline: Vec::new(),
            to_rebuild: Vec::new(),
            log_bytes: 0,
            disk_free_bytes: 0,
            disk_total_bytes: 0,
            clock: None,
            disk: None,
            settings: None,
        }
    }

    /// A topic of one partition with these replicas in this order, all in sync.
    pub(crate) fn topic(&mut self, name: &str, replicas: &[u32], isr_min: u16) -> TopicId {
        let mut bytes = [0; 16];
        bytes[..name.len()].copy_from_slice(name.as_bytes());
        let id = TopicId::from_bytes(bytes);
        let command = CreateTopic {
            id,
            isr_min,
            ..plain_topic(0, name, 1, replicas.len() as u16)
        };
        let mut records = create_topic(&self.image, &command).unwrap().records;
        records.truncate(1);
        let placed = PartitionImage {
            leader: Some(node(replicas[0])),
            replicas: nodes(replicas),
            isr: nodes(replicas),
            ..PartitionImage::default()
        };
        records.push(placed.record(id, PartitionId::ZERO));
        self.apply_records(records);
        id
    }

    /// The decision about new settings of a topic that keeps its durability. It is not applied.
    pub(crate) fn config_change(
        &self,
        topic: &str,
        isr_min: u16,
        settings: &[(&str, &str)],
    ) -> Result<Decision<TopicId>, ControllerError> {
        let changes = settings.iter().map(|(key, value)| ConfigChange {
            key: (*key).to_owned(),
            value: Some((*value).to_owned()),
        });
        let durability = DurabilityChange::Nothing;
        alter_topic_config(&self.image, topic, isr_min, changes.collect(), durability)
    }

    /// Begins a move of partition 0.
    pub(crate) fn move_to(&mut self, topic: &str, replicas: &[u32]) {
        let id = self.id(topic);
        let decision = set_replicas(&self.image, id, PartitionId::ZERO, &nodes(replicas));
        self.apply(decision);
    }

    /// Makes a node the leader of partition 0 by an unclean election.
    pub(crate) fn elect_unclean(&mut self, topic: &str, winner: u32) {
        let key = (self.id(topic), PartitionId::ZERO);
        let winners = BTreeMap::from([(key, LongestLog::Of(node(winner)))]);
        let elect = Elect::Unclean(&winners);
        self.apply(elect_leaders(&self.image, elect, Some(&[named(topic)])));
    }

    pub(crate) fn id(&self, topic: &str) -> TopicId {
        self.image.topic(topic).unwrap().id
    }

    /// Partition 0 of a topic.
    pub(crate) fn partition(&self, topic: &str) -> &PartitionImage {
        &self.image.topic(topic).unwrap().partitions[0]
    }

    pub(crate) fn partitions(&self, of: &[(&str, u32)]) -> Vec<PartitionsOfTopic> {
        of.iter()
            .map(|(topic, index)| PartitionsOfTopic {
                topic_id: self.id(topic),
                partitions: vec![PartitionId::new(*index)],
            })
            .collect()
    }

    /// The proposal that the leader of partition 0 would make now.
    pub(crate) fn proposal(&self, topic: &str, isr: &[u32]) -> AlterPartitionRequest {
        let partition = self.partition(topic);
        let leader = partition.leader.unwrap();
        let member = |id: &u32| {
            let epoch = self.image.broker(node(*id)).and_then(BrokerImage::epoch);
            IsrMember {
                node_id: node(*id),
                broker_epoch: epoch.unwrap_or_default(),
            }
        };
        AlterPartitionRequest {
            node_id: leader,
            broker_epoch: self.epoch(leader.get()),
            topics: vec![AlterPartitionTopic {
                topic_id: self.id(topic),
                partitions: vec![IsrProposal {
                    partition: PartitionId::ZERO,
                    leader_epoch: partition.leader_epoch,
                    partition_epoch: partition.partition_epoch,
                    isr: isr.iter().map(member).collect(),
                    recovered: true,
                }],
            }],
        }
    }

    pub(crate) fn send(&mut self, proposal: &AlterPartitionRequest) -> IsrDecision {
        let reply = self.apply(alter_partition(&self.image, proposal));
        reply.topics[0].partitions[0].clone()
    }

    /// The leader of partition 0 proposes an ISR, and the proposal is accepted.
    pub(crate) fn alter(&mut self, topic: &str, isr: &[u32]) {
        let proposal = self.proposal(topic, isr);
        assert_eq!(self.send(&proposal).error, ErrorCode::None);
    }

    /// The leader confirms a handover: it proposes the present in-sync replicas.
    pub(crate) fn confirm(&mut self, topic: &str) {
        let isr = &self.partition(topic).isr;
        let isr: Vec<u32> = isr.iter().map(|node| node.get()).collect();
        self.alter(topic, &isr);
    }
}

pub(crate) fn is_synced(topic: &TopicImage) -> bool {
    topic.name.as_str().starts_with("synced")
}
