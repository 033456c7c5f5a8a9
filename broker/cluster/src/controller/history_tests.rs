//! Random histories of decisions. After every decision the test cluster checks the rules of partitions and
//! epochs, and a model checks that every replica that is in sync or eligible has all committed records. The
//! model knows nothing of ISR and ELR except when records commit.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::{NodeId, PartitionId, TopicId};
use highwater_protocol::messages::{AllocateProducerIdsRequest, SessionEnd};
use proptest::prelude::*;

use super::test_cluster::{
    TestCluster, draining, is_synced, join, named, node, plain_topic, removal, replay, wanted,
};
use super::*;
use crate::placement::reassignment::{origin_of, partitions_of};

const TOPICS: [&str; 4] = ["fast-a", "fast-b", "synced-a", "synced-b"];

#[derive(Debug, Clone)]
enum Step {
    Join,
    Register {
        node: u32,
        end: SessionEnd,
        is_rolled_back: bool,
        damaged: Option<usize>,
    },
    Unfence(u32),
    Fence(u32),
    Beat {
        node: u32,
        wants_fence: bool,
        wants_shutdown: bool,
        offline: Option<usize>,
    },
    Alter {
        topic: usize,
        members: u32,
        recovered: bool,
    },
    Create {
        topic: usize,
        replicas: u16,
        isr_min: u16,
    },
    Delete(usize),
    AddPartition(usize),
    IsrMin(usize, u16),
    Move {
        topic: usize,
        target: Option<Vec<u32>>,
    },
    Drain(u32, bool),
    Remove {
        node: u32,
        force: bool,
    },
    Elect(u32),
    Unclean(usize),
    ProducerIds(u32),
}

fn step() -> impl Strategy<Value = Step> {
    let node = || 1..7u32;
    let topic = || 0..TOPICS.len();
    let ends = vec![
        SessionEnd::Clean,
        SessionEnd::ProcessCrash,
        SessionEnd::Unclean,
    ];
    let end = proptest::sample::select(ends);
    let target = proptest::sample::subsequence(vec![1, 2, 3, 4, 5, 6], 1..4).prop_shuffle();
    prop_oneof![
        1 => Just(Step::Join),
        3 => (node(), end, proptest::bool::weighted(0.2), proptest::option::weighted(0.2, topic()))
            .prop_map(|(node, end, is_rolled_back, damaged)| Step::Register {
                node, end, is_rolled_back, damaged,
            }),
        6 => node().prop_map(Step::Unfence),
        4 => node().prop_map(Step::Fence),
        4 => (
            node(),
            proptest::bool::weighted(0.1),
            proptest::bool::weighted(0.3),
            proptest::option::weighted(0.2, topic()),
        )
            .prop_map(|(node, wants_fence, wants_shutdown, offline)| Step::Beat {
                node, wants_fence, wants_shutdown, offline,
            }),
        8 => (topic(), prop_oneof![Just(u32::MAX), any::<u32>()], any::<bool>())
            .prop_map(|(topic, members, recovered)| Step::Alter { topic, members, recovered }),
        3 => (topic(), 1..4u16, 1..4u16)
            .prop_map(|(topic, replicas, isr_min)| Step::Create { topic, replicas, isr_min }),
        1 => topic().prop_map(Step::Delete),
        1 => topic().prop_map(Step::AddPartition),
        1 => (topic(), 1..4u16).prop_map(|(topic, min)| Step::IsrMin(topic, min)),
        4 => (topic(), proptest::option::weighted(0.7, target))
            .prop_map(|(topic, target)| Step::Move { topic, target }),
        1 => (node(), any::<bool>()).prop_map(|(node, drain)| Step::Drain(node, drain)),
        1 => (node(), any::<bool>()).prop_map(|(node, force)| Step::Remove { node, force }),
        2 => (0..7u32).prop_map(Step::Elect),
        2 => topic().prop_map(Step::Unclean),
        1 => node().prop_map(Step::ProducerIds),
    ]
}

type Key = (TopicId, PartitionId);

/// The effects of one step besides the change of the image.
#[derive(Debug, Default)]
struct Effects {
    /// Replicas that caught up: the members of an accepted proposal.
    caught_up: BTreeSet<NodeId>,
    /// Brokers that lost unsynced data, and the partitions in which they lost data in any case.
    lost_memory: Option<NodeId>,
    lost_log: BTreeSet<(Key, NodeId)>,
    /// Partitions for which the remaining replicas promise nothing any more.
    is_declared: bool,
    /// The step requested an unclean election.
    is_unclean: bool,
}

#[derive(Debug)]
struct History {
    cluster: TestCluster,
    created: u8,
    /// The replicas that have all committed records.
    complete: BTreeMap<Key, BTreeSet<NodeId>>,
    /// Partitions that lost replicas by force or by an unclean election, or whose minimum changed.
    tainted: BTreeSet<Key>,
    /// Partitions that began with too few replicas in sync, and have not committed anything yet.
    waiting: BTreeSet<Key>,
}

impl History {
    fn topic(&self, index: usize) -> Option<&TopicImage> {
        self.cluster.image.topic(TOPICS[index]).map(AsRef::as_ref)
    }

    /// The first partition of each of these topics, as far as they exist.
    fn named(&self, topic: Option<usize>) -> Vec<(&'static str, u32)> {
        topic
            .filter(|index| self.topic(*index).is_some())
            .map(|index| (TOPICS[index], 0))
            .into_iter()
            .collect()
    }

    fn has_life(&self, id: u32) -> bool {
        let broker = self.cluster.image.broker(node(id));
        broker.is_some_and(|broker| broker.registration.is_some())
    }

    fn is_active(&self, id: NodeId) -> bool {
        let broker = self.cluster.image.broker(id);
        broker.is_some_and(BrokerImage::is_active)
    }

    fn run(&mut self, step: &Step) {
        let before = self.cluster.image.clone();
        let mut effects = Effects::default();
        self.take(step, &mut effects);
        self.follow(&before, &effects);
        self.check();
    }

    fn take(&mut self, step: &Step, effects: &mut Effects) {
        let image = &self.cluster.image;
        match *step {
            Step::Register {
                node: id,
                end,
                is_rolled_back,
                damaged,
            } => self.register(id, end, is_rolled_back, damaged, effects),
            Step::Unfence(id) if self.has_life(id) => self.cluster.unfence(id),
            Step::Fence(id) if self.has_life(id) => self.cluster.fence(id),
            Step::Beat {
                node: id,
                wants_fence,
                wants_shutdown,
                offline,
            } if self.has_life(id) => self.beat(id, wants_fence, wants_shutdown, offline, effects),
            Step::Alter {
                topic,
                members,
                recovered,
            } => self.alter(topic, members, recovered, effects),
            Step::Unclean(topic) => self.unclean(topic, effects),
            Step::Create {
                topic,
                replicas,
                isr_min,
            } => {
                self.created += 1;
                let mut command = plain_topic(self.created, TOPICS[topic], 1, replicas);
                command.isr_min = isr_min;
                self.apply(create_topic(image, &command));
            }
            Step::Move { topic, ref target } => {
                let moves = [wanted(TOPICS[topic], 0, target.as_deref())];
                self.apply(Ok(move_replicas(image, &moves, None)));
            }
            Step::Elect(0) => self.apply(elect_leaders(image, Elect::Preferred, None)),
            Step::Elect(id) => self.apply(elect_leaders(image, Elect::Node(node(id)), None)),
            Step::Join if image.node_id_next().get() <= 6 => {
                self.apply(join_cluster(image, &join(image.node_id_next().get(), None)));
            }
            Step::Delete(topic) => self.apply(delete_topic(image, TOPICS[topic])),
            Step::AddPartition(topic) => {
                let now = self.topic(topic).map_or(0, |topic| topic.partitions.len());
                self.apply(add_partitions(image, TOPICS[topic], now as u32 + 1, &[]));
            }
            Step::IsrMin(topic, isr_min) => {
                effects.is_declared = true;
                self.apply(self.cluster.config_change(TOPICS[topic], isr_min, &[]));
            }
            Step::Drain(id, drain) => self.apply(drain_node(image, &draining(id, drain))),
            Step::Remove { node: id, force } => {
                effects.is_declared = force;
                self.apply(remove_node(image, &removal(id, force), false));
            }
            Step::ProducerIds(id) if self.has_life(id) => {
                let request = AllocateProducerIdsRequest {
                    node_id: node(id),
                    broker_epoch: self.cluster.epoch(id),
                };
                self.apply(allocate_producer_ids(image, &request));
            }
            _ => {}
        }
    }

    /// A refused request changes nothing.
    fn apply<R>(&mut self, decision: Result<Decision<R>, ControllerError>) {
        if decision.is_ok() {
            self.cluster.apply(decision);
        }
    }

    fn register(
        &mut self,
        id: u32,
        end: SessionEnd,
        is_rolled_back: bool,
        damaged: Option<usize>,
        effects: &mut Effects,
    ) {
        let damaged = self.named(damaged);
        let mut request = self.cluster.register_request(id, end, &damaged);
        if is_rolled_back {
            request.last_broker_epoch = None;
        }
        let is_proven = end != SessionEnd::Unclean && !is_rolled_back;
        let epoch = self.cluster.new_epoch();
        let decision = self.cluster.registration(&request, epoch);
        if decision.is_ok() {
            self.apply(decision);
            effects.lost_memory = (!is_proven).then_some(node(id));
            for (topic, index) in damaged {
                let key = (self.cluster.id(topic), PartitionId::new(index));
                effects.lost_log.insert((key, node(id)));
            }
        }
    }

    fn beat(
        &mut self,
        id: u32,
        wants_fence: bool,
        wants_shutdown: bool,
        offline: Option<usize>,
        effects: &mut Effects,
    ) {
        let offline = self.named(offline);
        let mut beat = self.cluster.beat(id);
        beat.wants_fence = wants_fence;
        beat.wants_shutdown = wants_shutdown;
        beat.offline = self.cluster.partitions(&offline);
        for (topic, index) in offline {
            let key = (self.cluster.id(topic), PartitionId::new(index));
            effects.lost_log.insert((key, node(id)));
        }
        let outcome = self.cluster.apply(heartbeat(&self.cluster.image, &beat, 0));
        let broker = self.cluster.image.broker(node(id)).unwrap();
        assert_eq!(outcome.fenced, broker.fenced);
        if broker.shutting_down {
            let partitions = self.cluster.image.all_partitions();
            let (led, followed): (Vec<_>, Vec<_>) = partitions
                .filter(|one| one.leader.is_some() && one.isr.contains(&node(id)))
                .partition(|one| one.leader == Some(node(id)));
            assert_eq!(outcome.leads as usize, led.len());
            assert!(!led.is_empty() || outcome.may_shut_down == followed.is_empty());
        }
    }

    fn alter(&mut self, topic: usize, members: u32, recovered: bool, effects: &mut Effects) {
        let Some(partition) = self.topic(topic).map(|topic| &topic.partitions[0]) else {
            return;
        };
        let Some(leader) = partition.leader else {
            return;
        };
        let isr: Vec<u32> = partition
            .replicas
            .iter()
            .filter(|id| **id == leader || members & (1 << id.get()) != 0)
            // Otherwise half of all proposals would include a broker that is away.
            .filter(|id| members.is_multiple_of(8) || self.is_active(**id) || **id == leader)
            .map(|id| id.get())
            .collect();
        let mut proposal = self.cluster.proposal(TOPICS[topic], &isr);
        proposal.topics[0].partitions[0].recovered = recovered;
        if self.cluster.send(&proposal).error == highwater_protocol::error_code::ErrorCode::None {
            effects.caught_up = isr.into_iter().map(NodeId::new).collect();
        }
    }

    fn unclean(&mut self, topic: usize, effects: &mut Effects) {
        let Some(image) = self.topic(topic) else {
            return;
        };
        let active = |id: &&NodeId| self.is_active(**id);
        let Some(winner) = image.partitions[0].replicas.iter().find(active).copied() else {
            return;
        };
        let winners = BTreeMap::from([((image.id, PartitionId::ZERO), LongestLog::Of(winner))]);
        let requested = [named(TOPICS[topic])];
        let elect = Elect::Unclean(&winners);
        let decision = elect_leaders(&self.cluster.image, elect, Some(&requested));
        effects.is_declared = true;
        effects.is_unclean = true;
        self.apply(decision);
    }

    /// Applies the effects of a step to the model.
    fn follow(&mut self, before: &ClusterImage, effects: &Effects) {
        let image = &self.cluster.image;
        self.complete
            .retain(|(id, _), _| image.topic_by_id(*id).is_some());
        for (topic, index, partition) in partitions_of(image) {
            let key = (topic.id, index);
            let Some(old) = before.partition_of(topic.id, index) else {
                let all = partition.isr.iter().copied().collect();
                self.complete.insert(key, all);
                if partition.isr.len() < usize::from(topic.isr_min) {
                    self.waiting.insert(key);
                }
                continue;
            };
            let complete = self.complete.get_mut(&key).unwrap();
            let changed = old != partition;
            if changed && effects.is_declared {
                self.tainted.insert(key);
            }
            if changed {
                let joined = effects.caught_up.iter();
                complete.extend(joined.filter(|id| partition.isr.contains(id)));
            }
            let is_unclean = effects.is_unclean
                && partition
                    .leader
                    .is_some_and(|leader| changed && !old.elr.contains(&leader));
            if is_unclean {
                *complete = partition.isr.iter().copied().collect();
            }
            if let Some(lost) = effects.lost_memory.filter(|_| !is_synced(topic)) {
                complete.remove(&lost);
            }
            for (_, lost) in effects.lost_log.iter().filter(|(of, _)| *of == key) {
                complete.remove(lost);
            }
            complete.retain(|id| partition.replicas.contains(id));
            let has_left = |id: &NodeId| !partition.replicas.contains(id);
            if old.last_known_elr.iter().any(has_left) {
                self.tainted.insert(key);
            }
            only_copy(partition, complete);
            // An only copy that was lost comes back when its broker is unfenced.
            if let Some(leader) = partition.leader
                && old.isr.is_empty()
                && old.elr.is_empty()
                && before.broker(leader).is_some_and(|broker| broker.fenced)
                && origin_of(old).all(|id| id == leader)
                && old.last_known_elr.iter().all(|id| *id == leader)
            {
                *complete = BTreeSet::from([leader]);
            }
        }
    }

    fn check(&self) {
        for (topic, index, partition) in partitions_of(&self.cluster.image) {
            let key = (topic.id, index);
            let complete = &self.complete[&key];
            for id in partition.isr.iter().chain(&partition.elr) {
                assert!(complete.contains(id), "{id} of {complete:?}: {partition:?}");
            }
            // The committed records are on some replica, or were until a broker lost them.
            let known = partition.isr.len() + partition.elr.len() + partition.last_known_elr.len();
            assert!(
                known >= usize::from(topic.isr_min)
                    || self.tainted.contains(&key)
                    || self.waiting.contains(&key),
                "{partition:?}"
            );
        }
    }

    /// Commits as much as possible in every partition: only the in-sync replicas have it.
    fn commit(&mut self) {
        for (topic, index, partition) in partitions_of(&self.cluster.image) {
            let may = partition.isr.len() >= usize::from(topic.isr_min);
            if may && partition.leader.is_some() {
                let key = (topic.id, index);
                let all = partition.isr.iter().copied().collect();
                self.complete.insert(key, all);
                self.waiting.remove(&key);
            }
        }
    }
}

/// The rule about the only copy: it counts as complete because there is no better one.
fn only_copy(partition: &PartitionImage, complete: &mut BTreeSet<NodeId>) {
    if let ([], [only]) = (&partition.isr[..], &partition.elr[..]) {
        let is_only = partition
            .replicas
            .iter()
            .all(|id| id == only || partition.adding.contains(id));
        if is_only && !complete.contains(only) {
            assert!(partition.leader.is_none());
            *complete = BTreeSet::from([*only]);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    /// Every decision can be applied, and applied twice; every rule holds after every step; a replay and a
    /// snapshot give the same image, and so does any part of a snapshot on top of it.
    #[test]
    fn random_operations_keep_the_invariants_and_replay_to_the_same_image(
        brokers in 3..7u32,
        topics in proptest::collection::vec((1..4u16, 1..4u16), TOPICS.len()),
        steps in proptest::collection::vec((step(), any::<bool>()), 0..120),
    ) {
        let mut history = History {
            cluster: TestCluster::of(brokers),
            created: 0,
            complete: BTreeMap::new(),
            tainted: BTreeSet::new(),
            waiting: BTreeSet::new(),
        };
        for (topic, (replicas, isr_min)) in topics.into_iter().enumerate() {
            let isr_min = isr_min.min(replicas);
            history.run(&Step::Create { topic, replicas, isr_min });
        }
        for (step, commits) in &steps {
            history.run(step);
            if *commits {
                history.commit();
            }
        }
        let image = &history.cluster.image;
        let mut replayed = ClusterImage::default();
        for record in &history.cluster.log {
            replayed.apply(record).unwrap();
            let once = replayed.clone();
            replayed.apply(record).unwrap();
            prop_assert_eq!(&replayed, &once);
        }
        prop_assert_eq!(&replayed, image);

        let mut restored = replay(&image.snapshot());
        prop_assert_eq!(&restored, image);
        for record in image.snapshot() {
            restored.apply(&record).unwrap();
            prop_assert_eq!(&restored, image);
        }
    }
}
