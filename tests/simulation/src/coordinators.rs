//! The coordinators on the brokers: the host of `highwater-coordinator` with one machine or another, on an internal topic with
//! all faults. The steps are those of `broker/src/tasks/coordinators.rs` and `broker/src/api/coordinated.rs`.

use std::fmt;
use std::sync::Arc;

use highwater_cluster::controller::{CreateInternalTopic, create_internal_topic};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_coordinator::groups::Groups;
use highwater_coordinator::shard::counters::Counters;
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::shard::host::{
    Accepted, LoadStep, Outcome, Shard, check_lease, not_coordinator,
};
use highwater_coordinator::shard::{At, Machine};
use highwater_coordinator::transactions::Transactions;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, PartitionId, ProducerId, TopicId};
use highwater_protocol::internal_topics::partition_of_id;
use highwater_protocol::messages::CoordinatorKind;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_replica::partitions::Partitions;
use highwater_storage::Durability;
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;

use crate::cluster::Cluster;
use crate::controller::{durability, records_of};
use crate::message::{Message, Sender};
use crate::node::{Operation, Process};
use crate::plan::{Coordinated, Plan};
use crate::schedule::Timer;

/// Bytes that a load reads in a step, so that faults happen between the steps.
const LOAD_BYTES: usize = 1500;

/// Number of producer ids that a broker has for the decisions of a step.
const IDS: u64 = 16;

/// The coordinators of one kind on a broker.
pub(crate) struct Coordinators<M: Machine> {
    pub(crate) shards: Shards<M>,
    /// Requests that they have accepted.
    accepted: Vec<PendingRequest<M>>,
}

struct PendingRequest<M: Machine> {
    sender: Sender,
    outcome: Receiver<Outcome<M>>,
}

/// A machine that brokers host here.
pub(crate) trait Hosted: Machine {
    const KIND: CoordinatorKind;
    /// The coordinators of this kind.
    fn of(process: &mut Process) -> &mut Coordinators<Self>;
    /// The response to a client.
    fn response(outcome: Result<Self::Reply, ErrorCode>) -> Message;
    /// The rule that the state of the machine breaks, and how.
    fn inconsistency(&self) -> Option<(&'static str, String)> {
        None
    }
}

impl Hosted for Counters {
    const KIND: CoordinatorKind = CoordinatorKind::Group;

    fn of(process: &mut Process) -> &mut Coordinators<Self> {
        &mut process.counters
    }

    fn response(outcome: Result<Self::Reply, ErrorCode>) -> Message {
        Message::Counted(outcome)
    }
}

impl Hosted for Groups {
    const KIND: CoordinatorKind = CoordinatorKind::Group;

    fn of(process: &mut Process) -> &mut Coordinators<Self> {
        &mut process.groups
    }

    fn response(outcome: Result<Self::Reply, ErrorCode>) -> Message {
        Message::Grouped(outcome.map(Box::new))
    }

    fn inconsistency(&self) -> Option<(&'static str, String)> {
        self.check().err()
    }
}

impl Hosted for Transactions {
    const KIND: CoordinatorKind = CoordinatorKind::Transaction;

    fn of(process: &mut Process) -> &mut Coordinators<Self> {
        &mut process.transactions
    }

    fn response(outcome: Result<Self::Reply, ErrorCode>) -> Message {
        Message::Transacted(outcome.map(Box::new))
    }
}

impl<M: Hosted> Coordinators<M> {
    pub(crate) fn new(settings: M::Settings) -> Self {
        Self {
            shards: Shards::new(M::KIND, settings, Arc::new(|| true)),
            accepted: Vec::new(),
        }
    }
}

impl<M: Machine> fmt::Debug for Coordinators<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shards.fmt(f)
    }
}

/// The id of the topic of coordinators.
pub(crate) const fn topic_id(kind: CoordinatorKind) -> TopicId {
    TopicId::from_bytes(match kind {
        CoordinatorKind::Group => [0xC0; 16],
        CoordinatorKind::Transaction => [0xC1; 16],
    })
}

/// The decision that creates their topic. It may be made while there is only one broker.
pub(crate) fn create(
    image: &ClusterImage,
    kind: CoordinatorKind,
    plan: &Plan,
) -> Vec<MetadataRecord> {
    let mut image = image.clone();
    if plan.shards_begin_small {
        let others = image.brokers().skip(1);
        let draining =
            others.map(|(node, broker)| broker.changed(node, |broker| broker.draining = true));
        for record in draining.collect::<Vec<_>>() {
            let _ = image.apply(&record);
        }
    }
    let mut configs = plan.compaction_settings();
    configs.push(durability(Durability::Synced));
    let command = CreateInternalTopic {
        id: topic_id(kind),
        kind: kind.into(),
        partitions: plan.shards,
        configs,
    };
    records_of(create_internal_topic(&image, &command).ok())
}

impl Cluster {
    /// Whether the coordinators of the plan exist. Creates their topics.
    pub(crate) fn has_coordinators(&mut self) -> bool {
        let image = self.image();
        let kinds = self.plan.coordinated.kinds().iter();
        let missing = kinds.filter(|kind| image.topic(kind.topic()).is_none());
        let missing: Vec<_> = missing.copied().collect();
        for kind in &missing {
            self.durability.insert(topic_id(*kind), Durability::Synced);
            self.operate(Operation::CreateCoordinators { kind: *kind });
        }
        missing.is_empty()
    }

    /// The partition of the coordinator of an id.
    pub(crate) fn coordinator_of<M: Hosted>(&self, id: &str) -> Option<Key> {
        let topic = self.quorum.image().topic(M::KIND.topic())?;
        Some((topic.id, partition_of_id(id, topic.partitions.len() as u32)))
    }

    /// Calls `act` with the coordinators of a broker and the circumstances of a decision, and checks their state.
    fn coordinate<M: Hosted, T>(
        &mut self,
        node: usize,
        act: impl FnOnce(&mut Coordinators<M>, &Partitions, At<'_>) -> T,
    ) -> T {
        let (now, expiry) = (self.moment(node), self.expiry(node));
        let fresh_id = M::NEEDS_IDS.then(|| ProducerId::new(self.next_producer_id));
        self.next_producer_id += fresh_id.map_or(0, |_| IDS);
        let process = self.nodes[node].running_mut();
        let image = Arc::clone(&process.image);
        let partitions = Arc::clone(&process.replicas.partitions);
        let at = At {
            now,
            wall: expiry.stamp(),
            expiry,
            cluster: &image,
            cluster_index: process.index as u64,
            epoch: LeaderEpoch::ZERO,
            fresh_id,
        };
        let coordinators = M::of(process);
        let result = act(coordinators, &partitions, at);
        for shard in coordinators.shards.all() {
            if let Some((rule, what)) = shard.look(M::inconsistency).flatten() {
                self.oracle.broken(rule, what);
            }
        }
        result
    }

    /// Follows the roles of the broker, and lets the coordinators do what is due.
    pub(crate) fn tick_coordinators(&mut self, node: usize) {
        self.plan_timer(node, self.plan.coordinator_tick_ms, Timer::Coordinators);
        match self.plan.coordinated {
            Coordinated::Nothing => {}
            Coordinated::Counters => self.tick::<Counters>(node),
            Coordinated::Groups => self.tick::<Groups>(node),
            Coordinated::Transactions => {
                self.tick::<Groups>(node);
                self.tick::<Transactions>(node);
            }
        }
    }

    fn tick<M: Hosted>(&mut self, node: usize) {
        let (has_lease, is_cut_off) = (self.has_lease(node), self.is_cut_off(node));
        let (begun, keys) = self.coordinate::<M, _>(node, |coordinators, partitions, at| {
            let begun = coordinators.shards.follow_roles(at.cluster, partitions);
            let all = coordinators.shards.all();
            for (shard, number) in all.iter().zip(0..) {
                let fresh_id = at.fresh_id.map(|id| ProducerId::new(id.get() + number));
                if has_lease {
                    shard.tick(&At { fresh_id, ..at });
                } else if is_cut_off {
                    shard.pause();
                }
            }
            let keys = all.iter().map(|shard| shard.partition().key());
            (begun, keys.collect::<Vec<_>>())
        });
        // They may have written something.
        self.touched.extend(keys.into_iter().map(|key| (node, key)));
        for shard in begun {
            let (index, epoch) = (shard.index(), shard.epoch());
            self.note(format_args!("{node} loads coordinator {index} in {epoch}"));
            self.plan_timer(node, 1, Timer::Load(M::KIND, index));
        }
    }

    pub(crate) fn load_coordinator(
        &mut self,
        node: usize,
        kind: CoordinatorKind,
        index: PartitionId,
    ) {
        match (kind, self.plan.coordinated) {
            (CoordinatorKind::Transaction, _) => self.load::<Transactions>(node, index),
            (_, Coordinated::Counters) => self.load::<Counters>(node, index),
            _ => self.load::<Groups>(node, index),
        }
    }

    fn load<M: Hosted>(&mut self, node: usize, index: PartitionId) {
        let pause = 1 + self.dice.below(5);
        let step = self.coordinate::<M, _>(node, |coordinators, _, at| {
            let shards = coordinators.shards.all();
            let shard = shards.iter().find(|shard| shard.index() == index);
            shard.map(|shard| shard.load_step(LOAD_BYTES, &at))
        });
        match step {
            Some(LoadStep::More | LoadStep::Failed(_)) => {
                self.plan_timer(node, pause, Timer::Load(M::KIND, index));
            }
            Some(LoadStep::Done) | None => {}
            Some(LoadStep::Unreadable(reason)) => self.oracle.broken("G6", reason),
        }
    }

    /// A request for the coordinator of `id` arrives.
    pub(crate) fn on_coordinated<M: Hosted>(
        &mut self,
        node: usize,
        sender: Sender,
        id: &str,
        request: M::Request,
    ) {
        let shard = self.coordinate::<M, _>(node, |coordinators, _, at| {
            coordinators.shards.of_id(id, at.cluster)
        });
        match shard {
            Ok(shard) => self.let_decide(node, &shard, request, sender),
            Err(error) => self.respond(node, sender, M::response(Err(error.code))),
        }
    }

    /// Lets a shard decide on a request, and the sender wait for the response.
    pub(crate) fn let_decide<M: Hosted>(
        &mut self,
        node: usize,
        shard: &Shard<M>,
        request: M::Request,
        sender: Sender,
    ) {
        match self.ask_shard(node, shard, request) {
            Ok(Accepted { outcome, .. }) => {
                let coordinators = M::of(self.nodes[node].running_mut());
                coordinators
                    .accepted
                    .push(PendingRequest { sender, outcome });
            }
            Err(error) => self.respond(node, sender, M::response(Err(error.code))),
        }
    }

    /// Lets a shard decide on a request.
    pub(crate) fn ask_shard<M: Hosted>(
        &mut self,
        node: usize,
        shard: &Shard<M>,
        request: M::Request,
    ) -> Result<Accepted<M>, ApiError> {
        check_lease(Ok(()), self.has_lease(node))?;
        self.touched.push((node, shard.partition().key()));
        self.coordinate::<M, _>(node, |_, _, at| shard.request(request, &at))
    }

    /// Sends the responses that are ready.
    pub(crate) fn respond_to_coordinated(&mut self, node: usize) {
        match self.plan.coordinated {
            Coordinated::Nothing => {}
            Coordinated::Counters => self.respond_to_those_of::<Counters>(node),
            Coordinated::Groups => self.respond_to_those_of::<Groups>(node),
            Coordinated::Transactions => {
                self.respond_to_those_of::<Groups>(node);
                self.respond_to_those_of::<Transactions>(node);
            }
        }
    }

    fn respond_to_those_of<M: Hosted>(&mut self, node: usize) {
        let has_lease = self.has_lease(node);
        let process = self.nodes[node].running_mut();
        let coordinators = M::of(process);
        coordinators.shards.deliver();
        let mut responses = Vec::new();
        coordinators.accepted.retain_mut(|accepted| {
            let outcome = match accepted.outcome.try_recv() {
                Ok(outcome) => check_lease(outcome, has_lease),
                Err(TryRecvError::Empty) => return true,
                Err(TryRecvError::Closed) => Err(not_coordinator()),
            };
            let response = M::response(outcome.map_err(|error| error.code));
            responses.push((accepted.sender, response));
            false
        });
        for (from, response) in responses {
            self.respond(node, from, response);
        }
    }

    /// Whether every coordinator serves, and all former ones have noticed that their epochs are over.
    pub(crate) fn are_coordinators_serving(&mut self) -> bool {
        match self.plan.coordinated {
            Coordinated::Nothing => true,
            Coordinated::Counters => self.are_serving::<Counters>(),
            Coordinated::Groups => self.are_serving::<Groups>(),
            Coordinated::Transactions => {
                self.are_serving::<Groups>() && self.are_serving::<Transactions>()
            }
        }
    }

    fn are_serving<M: Hosted>(&mut self) -> bool {
        let image = self.image();
        let Some(topic) = image.topic(M::KIND.topic()) else {
            return true;
        };
        let nodes = self.nodes.iter_mut();
        let processes = nodes.filter_map(|node| node.process.as_mut());
        let shards = processes.flat_map(|process| M::of(process).shards.all());
        let serving = shards.filter(|shard| shard.look(|_| ()).is_some());
        let mut serving: Vec<_> = serving
            .map(|shard| (shard.index(), shard.epoch()))
            .collect();
        serving.sort_unstable();
        let partitions = topic.partitions.iter().zip(0u32..);
        let led =
            partitions.map(|(partition, index)| (PartitionId::new(index), partition.leader_epoch));
        serving.into_iter().eq(led)
    }
}
