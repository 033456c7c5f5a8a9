//! A replica of a partition on a real storage engine, for tests. Several of them exchange requests and
//! responses without a network.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_cluster::replication::leader::{Departure, PartitionView, ReplicaView};
use highwater_config::{BrokerConfig, CleanupPolicy, TopicConfig};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::control_batch::Marker;
use highwater_protocol::ids::{
    BrokerEpoch, DirectoryId, IncarnationId, LeaderEpoch, NodeId, PartitionId, ProducerEpoch,
    ProducerId, Sequence, StartNumber, Timestamp, TopicId, TopicName,
};
use highwater_protocol::messages::{
    Acks, FetchPartition, FetchPartitionResult, FetchReplica, FetchRequest, FetchTopic, Isolation,
    Listener,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_protocol::record_batch::{BatchHeader, Batches, ProducerStamp, set_transactional};
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};
use highwater_storage::{
    AppendError, Durability, Engine, EngineOptions, Guard, Log, LogOptions, PartitionMeta,
    Permission,
};
use tempfile::TempDir;

use crate::fetch::{ConsumerNeeds, FetchSessions, Fetches};
use crate::key::Key;
use crate::leaders::Leaders;
use crate::partition::{
    Appended, Follow, Followed, Lead, Opened, Partition, PartitionAppendError, written_means,
};
use crate::partitions::{Hosted, Partitions};
use crate::topic_settings::TopicSettings;

/// `replica.lag.time.max` of every replica, in ms.
pub const LAG_MS: u64 = 10_000;

/// A broker that holds one replica of one partition.
#[derive(Debug)]
pub struct Replica {
    /// This broker.
    pub node: NodeId,
    /// All partitions of the broker.
    pub partitions: Arc<Partitions>,
    /// The replica.
    pub partition: Arc<Partition>,
    /// The engine with its log.
    pub engine: Arc<Engine>,
    now: fn() -> Moment,
    sessions: FetchSessions,
    /// The metadata: three brokers and no topic.
    image: ArcSwap<ClusterImage>,
    dir: TempDir,
}

/// The partition that all these replicas belong to.
pub fn key() -> Key {
    (TopicId::from_bytes([7; 16]), PartitionId::new(0))
}

fn meta() -> PartitionMeta {
    PartitionMeta {
        topic_id: key().0,
        topic: TopicName::new("orders").unwrap(),
        partition: key().1,
    }
}

/// Adds the replica with this log to the partitions of a broker.
fn host(partitions: &Partitions, log: Arc<Log>) -> Arc<Partition> {
    let partition = Partition::open(Opened {
        topic: meta().topic,
        config: Arc::default(),
        log,
        proposals: Arc::clone(partitions.proposals()),
        failures: Arc::clone(partitions.failures()),
    });
    partitions.insert(partition.key(), Hosted::Online(Arc::clone(&partition)));
    partition
}

/// The broker epoch of a node.
pub fn broker_epoch(node: NodeId) -> BrokerEpoch {
    BrokerEpoch::new(u64::from(node.get()) * 10)
}

/// The replicas on the brokers 1 to `count`, of which the first `active` are running.
pub(crate) fn views(count: u32, active: u32) -> BTreeMap<NodeId, ReplicaView> {
    let view = |node: NodeId| ReplicaView {
        epoch: Some(broker_epoch(node)),
        is_active: node.get() <= active,
    };
    let nodes = (1..=count).map(NodeId::new);
    nodes.map(|node| (node, view(node))).collect()
}

/// The record with which a life of a broker begins.
pub(crate) fn registration(
    node_id: NodeId,
    broker_epoch: BrokerEpoch,
    directory: DirectoryId,
    incarnation: IncarnationId,
) -> MetadataRecord {
    MetadataRecord::BrokerRegistered {
        node_id,
        broker_epoch,
        directory,
        incarnation,
        start: StartNumber::FIRST,
        listeners: vec![Listener::for_clients("localhost", 1)],
        rack: None,
        version: String::new(),
        metadata_versions: MetadataVersions::KNOWN,
    }
}

/// The record of a new topic without settings of its own.
pub fn new_topic(id: TopicId, name: &str, partitions: u32, replicas: u16) -> MetadataRecord {
    MetadataRecord::TopicCreated {
        id,
        name: TopicName::new(name).unwrap(),
        partitions,
        replicas,
        isr_min: 1,
        configs: Vec::new(),
    }
}

/// The record of a partition whose only replica is its leader.
pub fn led_by(node: u32, key: Key, partition_epoch: u32, epoch: u32) -> MetadataRecord {
    let node = NodeId::new(node);
    let led = highwater_cluster::metadata::image::PartitionImage {
        partition_epoch,
        leader: Some(node),
        leader_epoch: LeaderEpoch::new(epoch),
        replicas: vec![node],
        isr: vec![node],
        ..Default::default()
    };
    led.record(key.0, key.1)
}

fn three_brokers() -> ClusterImage {
    let mut image = ClusterImage::default();
    for node_id in (1..=3).map(NodeId::new) {
        let directory = DirectoryId::from_bytes([node_id.get() as u8; 16]);
        let joined = MetadataRecord::NodeJoined {
            node_id,
            directory,
            listeners: vec![Listener::for_clients("localhost", 1)],
            metadata_versions: MetadataVersions::KNOWN,
        };
        let incarnation = IncarnationId::from_bytes([node_id.get() as u8; 16]);
        let registered = registration(node_id, broker_epoch(node_id), directory, incarnation);
        image.apply(&joined).unwrap();
        image.apply(&registered).unwrap();
    }
    image
}

/// A batch of records that contain `tag`.
pub fn batch(records: usize, tag: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None, None);
    for n in 0..records {
        let value = format!("{tag}/{n}");
        builder.push(Timestamp::from_millis(1), None, Some(value.as_bytes()), &[]);
    }
    builder.build()
}

/// An empty batch of a producer.
pub(crate) fn stamped(producer: u64, epoch: u16, sequence: u32) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.set_producer(Some(ProducerStamp {
        id: ProducerId::new(producer),
        epoch: ProducerEpoch::new(epoch),
        base_sequence: Some(Sequence::new(sequence)),
    }));
    builder
}

/// The first batch of a producer's transaction.
pub fn transactional(producer: u64, epoch: u16, records: usize) -> Bytes {
    let mut builder = stamped(producer, epoch, 0);
    for _ in 0..records {
        builder.push(Timestamp::from_millis(3), None, Some(b"value"), &[]);
    }
    let mut batch = builder.build().to_vec();
    set_transactional(&mut batch);
    batch.into()
}

/// Asks for the guard that the first batch of a transaction needs.
pub fn guard_for(partition: &Partition, batch: &[u8]) -> Guard {
    let now = Timestamp::from_millis(5);
    match partition.append_in_transaction(batch, None, now) {
        Err(PartitionAppendError::Storage(AppendError::Unverified { guard, .. })) => guard,
        other => panic!("{other:?}"),
    }
}

/// Appends the first batch of a transaction, to which the coordinator has added the partition.
pub fn begin_transaction(
    partition: &Partition,
    batch: &[u8],
    guard: Guard,
) -> Result<Appended, PartitionAppendError> {
    let version = TransactionVersion::Two;
    let permission = Some(Permission { guard, version });
    partition.append_in_transaction(batch, permission, Timestamp::from_millis(5))
}

/// Ends a producer's transaction; the marker has the epoch after that of the batches.
pub fn end_transaction(
    partition: &Partition,
    producer: u64,
    epoch: u16,
    result: TransactionResult,
) -> Appended {
    let marker = Marker {
        producer: ProducerId::new(producer),
        epoch: ProducerEpoch::new(epoch),
        result,
        coordinator_epoch: LeaderEpoch::new(9),
    };
    let now = Timestamp::from_millis(5);
    partition
        .append_marker(&marker, TransactionVersion::Two, now)
        .unwrap()
}

/// Waits until the condition holds, up to a deadline.
pub fn wait_for(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !holds() {
        assert!(Instant::now() < deadline, "waited for: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

impl Replica {
    /// An empty replica in a temporary directory, with a clock that stands still.
    pub fn new(node: u32, durability: Durability) -> Self {
        Self::open(node, durability, EngineOptions::default())
    }

    /// The same with other options of the engine.
    pub fn open(node: u32, durability: Durability, options: EngineOptions) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), options).unwrap();
        engine.allow_compaction().unwrap();
        let options = LogOptions {
            durability,
            ..LogOptions::default()
        };
        let log = engine.create_log(meta(), options).unwrap();
        Self::hosting(NodeId::new(node), dir, engine, log)
    }

    /// Stops in order, and starts again without a role. In between, `change` gets the directory of the log.
    #[must_use]
    pub fn reopened(self, options: EngineOptions, change: impl FnOnce(&Path)) -> Self {
        let (log_dir, log_options) = (self.log().dir().to_owned(), self.log().options());
        let Self {
            node, engine, dir, ..
        } = self;
        engine.close().unwrap();
        drop(engine);
        change(&log_dir);
        let engine = Engine::open(dir.path(), options).unwrap();
        let mut opened = engine.open_logs(&|_| Some(log_options.clone()), &|_| {});
        let (log, _) = opened.remove(0).result.unwrap();
        Self::hosting(node, dir, engine, log)
    }

    fn hosting(node: NodeId, dir: TempDir, engine: Arc<Engine>, log: Arc<Log>) -> Self {
        let partitions = Arc::new(Partitions::default());
        let partition = host(&partitions, log);
        partitions.notify_on_progress(&engine);
        Self {
            node,
            partitions,
            partition,
            engine,
            now: || Moment::from_millis(1),
            sessions: FetchSessions::default(),
            image: ArcSwap::from_pointee(three_brokers()),
            dir,
        }
    }

    /// The same with a given clock.
    #[must_use]
    pub fn with_clock(mut self, now: fn() -> Moment) -> Self {
        self.now = now;
        self
    }

    /// Changes the topic's cleanup policy. Tombstones may go at once.
    pub fn set_policy(&self, cleanup_policy: CleanupPolicy) {
        let config = TopicConfig {
            cleanup_policy,
            tombstone_retention: Duration::ZERO,
            durability: highwater_config::Durability::Replicated,
            ..TopicConfig::default()
        };
        let options = TopicSettings::new(&BrokerConfig::default()).log_options(&config);
        self.partition.configure(Arc::new(config), options);
    }

    /// The log of the replica.
    pub fn log(&self) -> &Log {
        self.partition.log()
    }

    /// Leads three replicas in this epoch, with the given in-sync replicas.
    pub fn lead(&self, epoch: u32, isr: &[u32], isr_min: usize) {
        self.lead_with(epoch, isr, isr_min, views(3, 3));
    }

    /// As [`Self::lead`], with other broker epochs or states of the replicas.
    pub fn lead_with(
        &self,
        epoch: u32,
        isr: &[u32],
        isr_min: usize,
        replicas: BTreeMap<NodeId, ReplicaView>,
    ) {
        let lead = self.leadership(epoch, isr, isr_min, replicas);
        self.partition.become_leader(lead, (self.now)()).unwrap();
    }

    /// The role that [`Self::lead_with`] takes.
    pub fn leadership(
        &self,
        epoch: u32,
        isr: &[u32],
        isr_min: usize,
        replicas: BTreeMap<NodeId, ReplicaView>,
    ) -> Lead {
        Lead {
            node: self.node,
            epoch: LeaderEpoch::new(epoch),
            view: PartitionView {
                partition_epoch: epoch * 100,
                recovering: false,
                departure: Departure::default(),
                isr: isr.iter().map(|node| NodeId::new(*node)).collect(),
                isr_min,
                written_means: written_means(self.log().options().durability),
                replicas,
            },
            lag_ms_max: LAG_MS,
            session_ms: 0,
        }
    }

    /// Follows another replica in this epoch.
    pub fn follow(&self, leader: &Self, epoch: u32, is_unclean: bool) {
        self.partition.become_follower(Follow {
            leader: leader.node,
            epoch: LeaderEpoch::new(epoch),
            is_unclean,
        });
    }

    /// Creates another partition of the topic, which this broker leads with one follower in sync. Returns the leader's replica
    /// and the follower's.
    pub fn lead_another(&self, number: u32, follower: &Self) -> [Arc<Partition>; 2] {
        let [led, followed] = [self, follower].map(|broker| {
            let meta = PartitionMeta {
                partition: PartitionId::new(number),
                ..meta()
            };
            let log = broker.engine.create_log(meta, broker.log().options());
            host(&broker.partitions, log.unwrap())
        });
        let lead = self.leadership(1, &[self.node.get(), follower.node.get()], 2, views(3, 3));
        followed.become_follower(Follow {
            leader: self.node,
            epoch: lead.epoch,
            is_unclean: false,
        });
        led.become_leader(lead, (self.now)()).unwrap();
        [led, followed]
    }

    /// Appends one batch as the leader.
    pub fn append(
        &self,
        records: usize,
        tag: &str,
        acks: Acks,
    ) -> Result<Appended, PartitionAppendError> {
        self.partition
            .append_as_leader(&batch(records, tag), acks, Timestamp::from_millis(5))
    }

    /// The parts of this broker that answer fetches.
    pub fn fetches(&self) -> Fetches<'_> {
        Fetches {
            leaders: Leaders {
                node: self.node,
                partitions: &self.partitions,
                image: &self.image,
            },
            sessions: &self.sessions,
            bytes_max: 1 << 20,
            lag_time_max: Duration::from_millis(LAG_MS),
            needs: ConsumerNeeds::default(),
            tier: None,
            reader: 0,
            may_block: true,
        }
    }

    /// Applies a response without records in which the leader agrees with this follower's log.
    pub fn agree(&self) {
        let (ask, _) = self.partition.ask().unwrap();
        let (start, end) = (ask.position.log_start, ask.position.log_end);
        let result = crate::fetch::look::without_records(key().1, end, end, start);
        self.partition
            .on_followed(&ask, &result, Timestamp::from_millis(6));
    }

    /// Fetches once and applies the response.
    pub fn pull(&self, leader: &Self) -> Followed {
        self.pull_changed(leader, |_| {})
    }

    /// As [`Self::pull`], with a response that was changed on the way.
    pub fn pull_changed(
        &self,
        leader: &Self,
        change: impl FnOnce(&mut FetchPartitionResult),
    ) -> Followed {
        let (ask, durable_end) = self.partition.ask().unwrap();
        let requested = FetchPartition {
            partition: key().1,
            leader_epoch: Some(ask.epoch),
            offset: ask.position.log_end,
            last_epoch: ask.position.last_epoch,
            durable_end: Some(durable_end),
            log_start: Some(ask.position.log_start),
            bytes_max: 1 << 20,
            clean_end: self.partition.clean_end(),
        };
        let replica = FetchReplica {
            node_id: self.node,
            broker_epoch: broker_epoch(self.node),
            session: None,
        };
        let mut result = leader.respond(Some(replica), Isolation::ReadUncommitted, requested);
        change(&mut result);
        self.partition
            .on_followed(&ask, &result, Timestamp::from_millis(6))
    }

    /// Answers a fetch of the partition at once. Without a `replica` it is a consumer's.
    pub(crate) fn respond(
        &self,
        replica: Option<FetchReplica>,
        isolation: Isolation,
        requested: FetchPartition,
    ) -> FetchPartitionResult {
        let request = FetchRequest {
            replica,
            wait_ms_max: 0,
            bytes_min: 1,
            bytes_max: 1 << 20,
            isolation,
            topics: vec![FetchTopic {
                topic_id: key().0,
                partitions: vec![requested],
            }],
            ..FetchRequest::default()
        };
        let fetches = self.fetches();
        let mut fetch = fetches.begin(request, (self.now)()).unwrap();
        fetch.bring_in();
        let mut response = fetch.finish(fetches.sessions);
        response.topics.remove(0).partitions.remove(0)
    }

    /// Fetches until there is nothing new and the leader knows it. Returns how often the log was truncated.
    pub fn catch_up(&self, leader: &Self) -> usize {
        let mut cuts = 0;
        for _ in 0..1000 {
            let before = (self.log().end(), self.partition.high_watermark());
            match self.pull(leader) {
                Followed::Cut => {
                    cuts += 1;
                    continue;
                }
                Followed::Took => {}
                other => panic!("{other:?}"),
            }
            if (self.log().end(), self.partition.high_watermark()) == before {
                return cuts;
            }
        }
        panic!("it never catches up");
    }

    /// The bytes of all batches in the log.
    pub fn bytes(&self) -> Vec<u8> {
        let mut all = Vec::new();
        let mut next = self.log().log_start();
        while next < self.log().end() {
            let slice = self.log().read(next, self.log().end(), 1 << 20).unwrap();
            all.extend_from_slice(&slice.records);
            next = slice.next;
        }
        all
    }

    /// The epoch of each batch.
    pub fn epochs(&self) -> Vec<u32> {
        let bytes = self.bytes();
        let headers = Batches::new(&bytes).map(|batch| -> BatchHeader { batch.unwrap().0 });
        headers
            .map(|header| header.leader_epoch.unwrap().get())
            .collect()
    }
}

impl Replica {
    /// An empty replica whose engine works only when a test tells it to.
    pub fn manual(node: u32, durability: Durability) -> Self {
        let options = EngineOptions {
            background: highwater_storage::Background::Manual,
            ..EngineOptions::default()
        };
        Self::open(node, durability, options)
    }

    /// The only in-sync replica, which leads in epoch 1.
    pub fn alone() -> Self {
        let leader = Self::new(1, Durability::Replicated);
        leader.lead(1, &[1], 1);
        leader
    }

    /// The replicas 1 and 2, without roles.
    pub fn two() -> [Self; 2] {
        [1, 2].map(|node| Self::new(node, Durability::Replicated))
    }

    /// Leads three replicas in this epoch, and lets these follow after a clean election.
    pub fn lead_over(&self, followers: &[&Self], epoch: u32, isr: &[u32], isr_min: usize) {
        self.lead(epoch, isr, isr_min);
        for follower in followers {
            follower.follow(self, epoch, false);
        }
    }

    /// Appends batches as the leader, which must accept them.
    pub fn write(&self, batches: &[u8], acks: Acks, now: Timestamp) -> Appended {
        self.partition.append_as_leader(batches, acks, now).unwrap()
    }
}

#[cfg(test)]
impl Replica {
    /// The leader of epoch 1 and its follower.
    pub(crate) fn pair(isr: &[u32], isr_min: usize) -> [Self; 2] {
        let [leader, follower] = Self::two();
        leader.lead_over(&[&follower], 1, isr, isr_min);
        [leader, follower]
    }

    /// Leads these replicas, whose brokers are unknown, with a minimum of one.
    pub(crate) fn lead_among(&self, epoch: u32, isr: &[u32], replicas: &[u32]) {
        let unknown = |id: &u32| (NodeId::new(*id), ReplicaView::default());
        self.lead_with(epoch, isr, 1, replicas.iter().map(unknown).collect());
    }

    /// Finishes the active segment and compacts the log. Returns whether a pass was due.
    pub(crate) fn compact(&self, now: Timestamp) -> bool {
        self.log().roll().unwrap();
        self.engine.run_pending();
        let expiry = highwater_protocol::expiry_time::ExpiryTime::exact(now);
        let Some(mut pass) = self.partition.begin_compaction(expiry, 1 << 20).unwrap() else {
            return false;
        };
        while let highwater_storage::CompactionStep::Working { .. } =
            pass.step(1 << 20, now).unwrap()
        {}
        self.partition.on_compacted();
        true
    }

    /// Appends the first batch of a transaction as the leader.
    pub(crate) fn begin(&self, batch: &[u8]) -> Appended {
        let guard = guard_for(&self.partition, batch);
        begin_transaction(&self.partition, batch, guard).unwrap()
    }
}
