//! Test clusters for the planners, in which moves follow the controller's rules.

use std::collections::{BTreeMap, BTreeSet};

use highwater_cluster::controller::{Decision, cancel_move, set_replicas};
use highwater_cluster::metadata::image::{ClusterImage, PartitionImage};
use highwater_cluster::placement::node_loads::{NodeLoad, NodeLoads};
use highwater_cluster::placement::reassignment::{LeaderTarget, ReplicaTarget};
use highwater_cluster::placement::{candidates, place};
use highwater_cluster::replication::partition_change::{Election, PartitionChange, Standings};
use highwater_protocol::ids::{
    BrokerEpoch, DirectoryId, IncarnationId, NodeId, PartitionId, StartNumber, TopicId, TopicName,
};
use highwater_protocol::messages::Listener;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;
use proptest::prelude::*;

pub(crate) fn node(id: u32) -> NodeId {
    NodeId::new(id)
}

pub(crate) fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(node).collect()
}

/// Flags of a broker.
#[derive(Clone, Copy)]
pub(crate) struct Flags {
    pub(crate) fenced: bool,
    pub(crate) shutting_down: bool,
    pub(crate) draining: bool,
}

pub(crate) const UP: Flags = Flags {
    fenced: false,
    shutting_down: false,
    draining: false,
};
pub(crate) const FENCED: Flags = Flags { fenced: true, ..UP };
pub(crate) const STOPPING: Flags = Flags {
    shutting_down: true,
    ..UP
};
pub(crate) const DRAINING: Flags = Flags {
    draining: true,
    ..UP
};

#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) image: ClusterImage,
    pub(crate) loads: NodeLoads,
}

impl Cluster {
    /// Active nodes 1, 2, ... in these racks.
    pub(crate) fn of(racks: &[Option<&str>]) -> Self {
        let mut cluster = Self {
            image: ClusterImage::default(),
            loads: NodeLoads::new(),
        };
        for (rack, id) in racks.iter().zip(1..) {
            cluster.join(id, *rack);
        }
        cluster
    }

    pub(crate) fn without_racks(nodes: usize) -> Self {
        Self::of(&vec![None; nodes])
    }

    /// The same cluster with another [`topic`](Self::topic).
    pub(crate) fn with_topic(mut self, name: &str, replicas: &[&[u32]]) -> Self {
        let replicas: Vec<_> = replicas.iter().map(|ids| nodes(ids)).collect();
        self.topic(name, &replicas);
        self
    }

    pub(crate) fn join(&mut self, id: u32, rack: Option<&str>) {
        self.apply(&MetadataRecord::BrokerRegistered {
            node_id: node(id),
            broker_epoch: BrokerEpoch::new(u64::from(id)),
            directory: DirectoryId::from_bytes([id as u8; 16]),
            incarnation: IncarnationId::from_bytes([id as u8; 16]),
            start: StartNumber::FIRST,
            listeners: vec![Listener::for_clients("127.0.0.1", 7000)],
            metadata_versions: MetadataVersions::KNOWN,
            rack: rack.map(str::to_owned),
            version: "0".to_owned(),
        });
        self.set(id, UP);
        self.loads.insert(
            node(id),
            NodeLoad {
                log_bytes: 0,
                disk_free_bytes: 1 << 40,
                disk_total_bytes: 1 << 41,
                silent_ms: Some(0),
                ..NodeLoad::default()
            },
        );
    }

    pub(crate) fn apply(&mut self, record: &MetadataRecord) {
        self.image.apply(record).unwrap();
    }

    pub(crate) fn set(&mut self, id: u32, flags: Flags) {
        self.apply(&MetadataRecord::BrokerChanged {
            node_id: node(id),
            broker_epoch: BrokerEpoch::new(u64::from(id)),
            fenced: flags.fenced,
            shutting_down: flags.shutting_down,
            draining: flags.draining,
            last_active: None,
        });
    }

    pub(crate) fn load(&mut self, id: u32) -> &mut NodeLoad {
        self.loads.entry(node(id)).or_default()
    }

    /// The node is lost: it is fenced and leaves every ISR, and other in-sync replicas lead its partitions.
    pub(crate) fn lose(&mut self, id: u32, now_ms: u64) {
        self.set(id, FENCED);
        self.load(id).absent_since_ms = Some(now_ms);
        for (topic, index, _) in self.partitions() {
            self.change(&topic, index, |change, _| change.out_of_sync(node(id)));
        }
    }

    /// Changes a partition by the controller's rules.
    fn change(
        &mut self,
        topic: &str,
        index: u32,
        change: impl for<'a> FnOnce(PartitionChange<'a>, &PartitionImage) -> PartitionChange<'a>,
    ) {
        let now = self.partition(topic, index);
        let standings = Standings::of(&self.image);
        let built = change(PartitionChange::new(&now, 1, &standings), &now).build();
        if let Some(after) = built {
            let id = self.image.topic(topic).unwrap().id;
            self.apply(&after.record(id, PartitionId::new(index)));
        }
    }

    /// The node is active again, but not in sync yet.
    pub(crate) fn comes_back(&mut self, id: u32) {
        self.set(id, UP);
        self.load(id).absent_since_ms = None;
    }

    /// A topic with these replicas, all in sync.
    pub(crate) fn topic(&mut self, name: &str, replicas: &[Vec<NodeId>]) {
        let id = TopicId::from_bytes([(self.image.topics().len() + 1) as u8; 16]);
        self.apply(&MetadataRecord::TopicCreated {
            id,
            name: TopicName::new(name).unwrap(),
            partitions: replicas.len() as u32,
            replicas: replicas.first().map_or(1, Vec::len) as u16,
            isr_min: 1,
            configs: Vec::new(),
        });
        for (replicas, index) in replicas.iter().zip(0..) {
            let partition = PartitionImage {
                leader: replicas.first().copied(),
                isr: replicas.clone(),
                replicas: replicas.clone(),
                ..PartitionImage::default()
            };
            self.put(name, index, partition);
        }
    }

    pub(crate) fn placed_topic(&mut self, name: &str, count: usize, replicas: u16) -> bool {
        let open = candidates(&self.image);
        let placed = place(&self.image, &self.loads, &open, count, replicas);
        placed.inspect(|placed| self.topic(name, placed)).is_some()
    }

    pub(crate) fn partitions(&self) -> Vec<(String, u32, PartitionImage)> {
        self.image
            .topics()
            .flat_map(|topic| {
                let name = topic.name.as_str().to_owned();
                (0..)
                    .zip(&topic.partitions)
                    .map(move |(index, now)| (name.clone(), index, now.clone()))
            })
            .collect()
    }

    pub(crate) fn partition(&self, topic: &str, index: u32) -> PartitionImage {
        self.image.topic(topic).unwrap().partitions[index as usize].clone()
    }

    pub(crate) fn edit(&mut self, topic: &str, index: u32, edit: fn(&mut PartitionImage)) {
        let mut partition = self.partition(topic, index);
        edit(&mut partition);
        self.put(topic, index, partition);
    }

    fn put(&mut self, topic: &str, index: u32, mut partition: PartitionImage) {
        partition.partition_epoch += 1;
        let id = self.image.topic(topic).unwrap().id;
        self.apply(&partition.record(id, PartitionId::new(index)));
    }

    pub(crate) fn begin(&mut self, target: &ReplicaTarget) {
        let (topic, partition) = (target.topic_id, target.partition);
        self.carry_out(&set_replicas(&self.image, topic, partition, &target.replicas).unwrap());
    }

    pub(crate) fn begin_all(&mut self, targets: &[ReplicaTarget]) {
        for target in targets {
            self.begin(target);
        }
    }

    pub(crate) fn cancel(&mut self, topic: &str, index: u32) {
        let id = self.image.topic(topic).unwrap().id;
        self.carry_out(&cancel_move(&self.image, id, PartitionId::new(index)).unwrap());
    }

    fn carry_out<R>(&mut self, decision: &Decision<R>) {
        for record in &decision.records {
            self.apply(record);
        }
    }

    /// All replicas on active nodes catch up, and moves complete if they can.
    pub(crate) fn catch_up(&mut self) {
        let standings = Standings::of(&self.image);
        for (topic, index, now) in self.partitions() {
            if now.leader.is_some() {
                self.change(&topic, index, |change, now| {
                    let replicas = now.replicas.iter().copied();
                    change.isr(replicas.filter(|id| standings.is_active(*id)))
                });
                self.change(&topic, index, |change, _| change.confirmed());
            }
        }
    }

    pub(crate) fn lead(&mut self, target: &LeaderTarget) {
        let (topic, index) = (target.topic.as_str(), target.partition.get());
        assert_eq!(self.partition(topic, index).leader, target.from);
        self.change(topic, index, |change, _| {
            change.election(Election::Node(target.to))
        });
        assert_eq!(self.partition(topic, index).leader, Some(target.to));
    }

    /// The number of replicas and of preferred leaderships of each node that can take replicas.
    pub(crate) fn counts(&self) -> BTreeMap<NodeId, (u64, u64)> {
        let mut counts: BTreeMap<NodeId, (u64, u64)> = candidates(&self.image)
            .into_iter()
            .map(|node| (node, (0, 0)))
            .collect();
        for (_, _, partition) in self.partitions() {
            for (position, node) in partition.replicas.iter().enumerate() {
                if let Some(count) = counts.get_mut(node) {
                    count.0 += 1;
                    count.1 += u64::from(position == 0);
                }
            }
        }
        counts
    }

    /// The failure domain of a node: its rack, or itself.
    pub(crate) fn domain(&self, id: NodeId) -> String {
        match self.image.broker(id).and_then(|broker| broker.rack()) {
            Some(rack) => format!("rack {rack}"),
            None => format!("node {id}"),
        }
    }

    /// Whether no rack holds at least two replicas more than another rack that could take one.
    pub(crate) fn is_spread(&self, replicas: &[NodeId]) -> bool {
        let mut held: BTreeMap<String, usize> = BTreeMap::new();
        for id in replicas {
            *held.entry(self.domain(*id)).or_default() += 1;
        }
        let most = held.values().copied().max().unwrap_or(0);
        candidates(&self.image)
            .into_iter()
            .filter(|id| !replicas.contains(id))
            .all(|id| held.get(&self.domain(id)).copied().unwrap_or(0) + 2 > most)
    }
}

/// Difference between the largest and the smallest count.
pub(crate) fn gap(counts: impl IntoIterator<Item = u64>) -> u64 {
    let counts: Vec<u64> = counts.into_iter().collect();
    counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0)
}

pub(crate) fn is_distinct(replicas: &[NodeId]) -> bool {
    replicas.iter().collect::<BTreeSet<_>>().len() == replicas.len()
}

const RACKS: [&str; 3] = ["a", "b", "c"];

/// The racks of 1 to 9 nodes: none, or one to three racks of any size.
pub(crate) fn any_racks() -> impl Strategy<Value = Vec<Option<&'static str>>> {
    prop_oneof![
        (1..=9usize).prop_map(|nodes| vec![None; nodes]),
        (1..=3usize).prop_flat_map(|racks| {
            proptest::collection::vec((0..racks).prop_map(|rack| Some(RACKS[rack])), 1..=9)
        }),
    ]
}

/// Racks of equal size, or none, so that everything can be even.
pub(crate) fn even_racks() -> impl Strategy<Value = Vec<Option<&'static str>>> {
    prop_oneof![
        (1..=9usize).prop_map(|nodes| vec![None; nodes]),
        (1..=3usize, 1..=3usize).prop_map(|(racks, size)| {
            (0..racks * size)
                .map(|node| Some(RACKS[node % racks]))
                .collect()
        }),
    ]
}

/// The number of partitions and the replication factor of each of several topics.
pub(crate) fn any_topics() -> impl Strategy<Value = Vec<(usize, u16)>> {
    proptest::collection::vec((1..=12usize, 1..=4u16), 1..=4)
}

/// A cluster with replicas on arbitrary nodes, which the seeds choose.
pub(crate) fn scattered(
    racks: &[Option<&'static str>],
    topics: &[(usize, u16)],
    seeds: &[u32],
) -> Cluster {
    let mut cluster = Cluster::of(racks);
    let mut seed = seeds.iter().copied().cycle();
    for (position, (count, factor)) in topics.iter().enumerate() {
        let factor = usize::from(*factor).min(racks.len());
        let replicas: Vec<Vec<NodeId>> = (0..*count)
            .map(|_| {
                let mut ids: Vec<u32> = (1..=racks.len() as u32).collect();
                let mut set = Vec::new();
                while set.len() < factor {
                    let at = seed.next().unwrap_or(0) as usize % ids.len();
                    set.push(node(ids.remove(at)));
                }
                set
            })
            .collect();
        cluster.topic(&format!("t{position}"), &replicas);
    }
    cluster
}
