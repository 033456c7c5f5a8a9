//! The controller on a broker: requests and proposals, as in `broker/src/controller.rs`. The decisions are made by the
//! product's own code.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use highwater_cluster::controller::active::AddedBrokers;
use highwater_cluster::controller::active::{
    self as active_controller, ActiveController, Situation, Tick, Ticked,
};
use highwater_cluster::controller::broker_settings::store_report;
use highwater_cluster::controller::{
    self as decide, ControllerError, CreateTopic, Decision, DurabilityChange, Elect, Registered,
};
use highwater_cluster::liveness::health::Fitness;
use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, ConfigEntry, DrainNodeRequest, RegisterBrokerResponse,
    ReplicaLogsRequest, TopicPartition,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_replica::by_topic;
use highwater_replica::key::Key;
use highwater_storage::Durability;

use crate::cluster::{Cluster, topic_name};
use crate::message::{Message, Sender};
use crate::node::{ControllerCall, ControllerTerm, Operation, Reply, number_of};
use crate::plan::Pace;
use crate::quorum::{Leadership, Proposal};
use crate::schedule::{Event, Timer};

/// The longest time from the death of a leader to the election of the next one, with short sessions, in ms.
pub(crate) const SUCCESSION_MS: u64 = Pace::QUICK.election_ms + 2 * Pace::QUICK.quorum_ms;

impl Cluster {
    // ---- leadership ----

    /// The number of voters, which are the first brokers.
    pub(crate) fn voters(&self) -> usize {
        self.nodes.len() - usize::from(self.nodes.len().is_multiple_of(2))
    }

    /// Whether a broker can lead the metadata log now.
    fn can_lead(&self, node: usize) -> bool {
        if !self.is_running(node) {
            return false;
        }
        let voters = self.voters();
        let hears = |other: &usize| {
            *other == node
                || (self.is_running(*other)
                    && self.network.is_open_both_ways(node, *other)
                    && self.ailments.can_call(node, *other)
                    && !self.ailments.is_hung(*other))
        };
        node < voters && (0..voters).filter(hears).count() > voters / 2
    }

    /// The voters that would win an election: the fittest of those that can lead, because the others stand later.
    fn candidates(&self) -> Vec<usize> {
        let rank = |node: usize| match self.fitness(node) {
            Fitness::Fit => 0,
            Fitness::Doubtful => 1,
            Fitness::Unfit => 2,
        };
        // No voter talks to a directory that the metadata does not have for its node.
        let is_able = |node: &usize| {
            self.can_lead(*node) && !self.ailments.is_hung(*node) && !self.is_on_other_volume(*node)
        };
        let mut able: Vec<usize> = (0..self.nodes.len()).filter(is_able).collect();
        let best = able.iter().map(|node| rank(*node)).min();
        able.retain(|node| Some(rank(*node)) == best);
        able
    }

    /// Whether a leader has stopped deciding, so that a fitter voter replaces it.
    fn stands_aside(&self, node: usize) -> bool {
        let is_unfit = |node: usize| self.fitness(node) == Fitness::Unfit;
        is_unfit(node) && self.candidates().into_iter().any(|other| !is_unfit(other))
    }

    pub(crate) fn watch_quorum(&mut self) {
        let pace = self.plan.pace();
        self.schedule.at(self.now + pace.quorum_ms, Event::Quorum);
        if self.now < self.quorum.frozen_until {
            return;
        }
        if let Some(leader) = self.quorum.leader {
            if self.is_life(leader.node, leader.life)
                && self.can_lead(leader.node)
                && !self.stands_aside(leader.node)
            {
                self.quorum.unable_since = None;
                return;
            }
            let since = *self.quorum.unable_since.get_or_insert(self.now);
            if self.now - since < pace.election_ms {
                return;
            }
            self.depose();
        }
        let able = self.candidates();
        if able.is_empty() {
            return;
        }
        let node = able[self.dice.below(able.len() as u64) as usize];
        self.elect(node);
    }

    /// The leader of the metadata log loses its leadership, possibly without knowing it.
    pub(crate) fn depose(&mut self) {
        let Some(leader) = self.quorum.leader.take() else {
            return;
        };
        self.quorum.unable_since = None;
        self.quorum.last_leader = leader.node;
        // A majority may have the leader's last entry already; then the next leader commits it.
        if let Some(proposal) = self.quorum.proposal.take()
            && self.dice.one_in(2)
        {
            self.commit(&proposal.records);
        }
        let index = self.quorum.index();
        if self.is_life(leader.node, leader.life)
            && let Some(term) = self.controller(leader.node)
        {
            term.ended_at = Some(index);
        }
    }

    fn elect(&mut self, node: usize) {
        self.quorum.term += 1;
        let (life, term) = (self.nodes[node].life, self.quorum.term);
        let leadership = Leadership { node, life, term };
        // The blank entry of the term.
        self.commit(&[]);
        self.note(format_args!("{node} is the controller of term {term}"));
        self.quorum.leader = Some(leadership);
        self.nodes[node].running_mut().controller = Some(ControllerTerm {
            leadership,
            turns: VecDeque::new(),
            busy: None,
            ended_at: None,
            responses: BTreeMap::new(),
            is_ticking: false,
            idle_since_ms: None,
        });
        self.keep_up(node);
        self.look_for_suspects(node);
    }

    fn controller(&mut self, node: usize) -> Option<&mut ControllerTerm> {
        self.nodes[node].process.as_mut()?.controller.as_mut()
    }

    /// Asks the policy of a controller, which may have been replaced without knowing it.
    pub(crate) fn ask_policy<R>(
        &mut self,
        node: usize,
        ask: impl FnOnce(&mut ActiveController, &Situation<'_>) -> Result<R, ControllerError>,
    ) -> Result<R, ErrorCode> {
        let now_ms = self.local_ms(node);
        let term = self.controller(node).ok_or(ErrorCode::NotController)?;
        let (leadership, ended_at) = (term.leadership, term.ended_at);
        let index = ended_at.unwrap_or(self.quorum.index());
        let now = Situation {
            term: Some(leadership.term),
            image: self.quorum.image_at(index),
            index: index as u64,
            now_ms,
        };
        ask(&mut self.nodes[node].running_mut().policy, &now).map_err(|error| error.code())
    }

    /// The broker that another broker believes to be the controller.
    pub(crate) fn believed_controller(&mut self, node: usize) -> usize {
        if self.controller(node).is_some() {
            return node;
        }
        let is_informed = self.is_healing
            || self.plan.has_lone_faults()
            || (self.plan.liveness.is_some() && !self.is_faulty);
        match self.quorum.leader {
            Some(leader) if is_informed || !self.dice.one_in(10) => leader.node,
            _ => self.quorum.last_leader,
        }
    }

    // ---- requests ----

    pub(crate) fn on_heartbeat(
        &mut self,
        node: usize,
        from: Sender,
        request: BrokerHeartbeatRequest,
    ) {
        let is_leader = self.quorum.leader.is_some_and(|leader| leader.node == node);
        let is_deciding = is_leader && !self.stands_aside(node);
        let term = self.controller(node);
        // The response renews a lease, so only the current leader may send it.
        if !is_deciding || term.is_none_or(|term| term.ended_at.is_some()) {
            // Where time is measured, the sender must not wait longer for this than in the product.
            if self.plan.liveness.is_some() {
                self.respond(node, from, Message::Heard(Err(ErrorCode::NotController)));
            }
            return;
        }
        if request.settings.is_some() {
            return self.enqueue(node, ControllerCall::Settings(from, request));
        }
        let heard = self.ask_policy(node, |policy, now| policy.on_heartbeat(now, &request));
        let arrived = self.moment(node);
        match heard.transpose() {
            Some(response) => {
                let response =
                    response.map(|response| self.tell_time(node, (&request, arrived), response));
                self.respond(node, from, Message::Heard(response));
            }
            None => self.enqueue(node, ControllerCall::Heartbeat(from, request, arrived)),
        }
    }

    pub(crate) fn operate(&mut self, operation: Operation) {
        if let Some(leader) = self.quorum.leader {
            self.enqueue(leader.node, ControllerCall::Operator(operation));
        }
    }

    /// Lets a request wait for its turn, if the broker believes that it is the controller.
    pub(crate) fn enqueue(&mut self, node: usize, turn: ControllerCall) {
        if let Some(term) = self.controller(node) {
            term.turns.push_back(turn);
            self.take_turns(node);
        }
    }

    /// Decides one request at a time, each based on the committed state.
    fn take_turns(&mut self, node: usize) {
        while let Some(term) = self.controller(node)
            && term.busy.is_none()
            && let Some(turn) = term.turns.pop_front()
        {
            let (leadership, ended_at) = (term.leadership, term.ended_at);
            let index = ended_at.unwrap_or(self.quorum.index());
            let image = Arc::clone(self.quorum.image_at(index));
            match self.decide(node, &image, &turn) {
                Err(code) => self.refuse(node, &turn, code),
                Ok((records, reply)) if records.is_empty() => self.finish(node, turn, reply, index),
                Ok((records, reply)) => {
                    let number = if ended_at.is_some() {
                        // This leader has no followers any more, so the proposal is never committed.
                        0
                    } else {
                        let number = self.quorum.propose(leadership, self.now, records);
                        let slowest = match turn {
                            ControllerCall::Silence(..) => self.plan.faults.fencing_ms,
                            _ => 0,
                        };
                        let slowest = slowest + 2 + 2 * self.plan.faults.delay_ms;
                        let delay = 1 + self.dice.below(slowest);
                        self.schedule
                            .at(self.now + delay, Event::Committed { number });
                        number
                    };
                    if let Some(term) = self.controller(node) {
                        term.busy = Some((number, turn, reply));
                    }
                    return;
                }
            }
        }
    }

    fn decide(
        &mut self,
        node: usize,
        image: &ClusterImage,
        turn: &ControllerCall,
    ) -> Result<(Vec<MetadataRecord>, Reply), ErrorCode> {
        fn split<R>(
            decision: Decision<R>,
            reply: impl FnOnce(R) -> Reply,
        ) -> (Vec<MetadataRecord>, Reply) {
            (decision.records, reply(decision.reply))
        }
        Ok(match turn {
            ControllerCall::Register(_, request) => {
                if let Some(records) = self.replace_volume(node, image, request)? {
                    return Ok((records, Reply::Nothing));
                }
                let durability = self.durability.clone();
                let is_synced =
                    |topic: &TopicImage| durability.get(&topic.id) == Some(&Durability::Synced);
                let decision = self.ask_policy(node, |policy, now| {
                    policy.decide_registration(now, request, &is_synced)
                })?;
                let (broker_epoch, start) = match decision.reply {
                    Registered::As(epoch) => (Some(epoch), request.start),
                    Registered::Outdated { by } => (None, by),
                    Registered::Deferred => return Ok((decision.records, Reply::Nothing)),
                };
                let response = RegisterBrokerResponse {
                    broker_epoch,
                    metadata_index: 0,
                    start,
                };
                (decision.records, Reply::Registered(response))
            }
            ControllerCall::Death(_, request) => {
                let decision =
                    self.ask_policy(node, |policy, now| policy.decide_death(now, request))?;
                if decision.reply.is_registered {
                    self.check_dead(image, request);
                }
                split(decision, Reply::DeathNoted)
            }
            ControllerCall::Heartbeat(_, request, _) => {
                let decided =
                    self.ask_policy(node, |policy, now| policy.decide_heartbeat(now, request));
                split(decided?, Reply::Heard)
            }
            ControllerCall::Settings(_, request) => {
                let settings = request.settings.as_deref().unwrap_or_default();
                let stored = store_report(image, request.node_id, request.broker_epoch, settings);
                (
                    stored.map_err(|error| error.code())?.records,
                    Reply::Nothing,
                )
            }
            ControllerCall::Alter(_, request) => {
                let decision =
                    decide::alter_partition(image, request).map_err(|error| error.code())?;
                split(decision, Reply::Altered)
            }
            ControllerCall::CommitTier(_, request) => {
                let decision =
                    decide::tier::commit_tier(image, request).map_err(|error| error.code())?;
                split(decision, |response| {
                    Reply::TierCommitted(response.decisions[0].error == ErrorCode::None)
                })
            }
            ControllerCall::Silence(responses) => {
                let decision =
                    self.ask_policy(node, |policy, now| policy.decide_silence(now, responses))?;
                for (suspicion, _) in responses {
                    if decision.reply.contains(&suspicion.subject.0) {
                        self.on_early_fencing(suspicion.subject);
                    }
                }
                (decision.records, Reply::Nothing)
            }
            ControllerCall::Compare(responses, open) => {
                let decision = self.ask_policy(node, |policy, now| {
                    policy.decide_comparisons(now, responses, open)
                })?;
                for election in &decision.reply {
                    self.on_compared(image, election);
                }
                (decision.records, Reply::Nothing)
            }
            ControllerCall::PeriodicWork(tick) => {
                let decision =
                    self.ask_policy(node, |policy, now| tick_once(policy, now, *tick))?;
                split(decision, Reply::Ticked)
            }
            ControllerCall::Operator(operation) => {
                (self.decide_operation(image, operation), Reply::Nothing)
            }
        })
    }

    fn decide_operation(
        &mut self,
        image: &ClusterImage,
        operation: &Operation,
    ) -> Vec<MetadataRecord> {
        let alter = |topic: &str, isr_min, changes| {
            let durability = DurabilityChange::Nothing;
            records_of(decide::alter_topic_config(image, topic, isr_min, changes, durability).ok())
        };
        match operation {
            Operation::Create { number, id } => {
                let topic = &self.plan.topics[*number];
                let mut configs = vec![durability(topic.durability)];
                if topic.is_compacted {
                    configs.append(&mut self.plan.compaction_settings());
                }
                configs.extend(self.plan.wrong.retention_ms.map(|ms| ConfigEntry {
                    key: "retention.ms".to_owned(),
                    value: format!("{ms}ms"),
                }));
                let retention_bytes = self.plan.retention_bytes().filter(|_| *number == 0);
                configs.extend(retention_bytes.map(|bytes| ConfigEntry {
                    key: "retention.bytes".to_owned(),
                    value: bytes.to_string(),
                }));
                if let Some(tiering) = &self.plan.tiering {
                    configs.append(&mut tiering.settings());
                }
                let command = CreateTopic {
                    id: *id,
                    name: &topic_name(*number),
                    partitions: topic.partitions,
                    replicas: topic.replicas,
                    isr_min: topic.isr_min,
                    configs,
                    assigned: Vec::new(),
                };
                let created = decide::create_topic(image, &command);
                let grows = self.plan.shards_begin_small && topic.replicas == 1 && created.is_ok();
                self.check_creation(image, topic.replicas, &created);
                let mut records = records_of(created.ok());
                records.extend(decide::let_grow(image, *id, 1).filter(|_| grows));
                records
            }
            Operation::CreateCoordinators { kind } => {
                crate::coordinators::create(image, *kind, &self.plan)
            }
            Operation::Move(key, target) => records_of(match target {
                Some(target) => decide::set_replicas(image, key.0, key.1, target).ok(),
                None => decide::cancel_move(image, key.0, key.1).ok(),
            }),
            Operation::Delete { topic } => records_of(decide::delete_topic(image, topic).ok()),
            Operation::Settings(topic, change) => {
                let isr_min = image.topic(topic).map_or(1, |topic| topic.isr_min);
                alter(topic, isr_min, vec![change.clone()])
            }
            Operation::Minimum { topic, isr_min } => alter(topic, *isr_min, Vec::new()),
            Operation::Elect { key, node } => {
                let chosen = BTreeMap::from([(*key, *node)]);
                decide::elect_nodes(image, &chosen).records
            }
            Operation::Drain { node, drain } => {
                // With fewer than three brokers left, internal topics shrink out of the promise about wrong disks.
                let stay = image
                    .brokers()
                    .filter(|(id, one)| id != node && !one.draining);
                if *drain && self.plan.wrong.has_wrong_disk && stay.count() < 3 {
                    return Vec::new();
                }
                let request = DrainNodeRequest {
                    node_id: *node,
                    drain: *drain,
                };
                records_of(decide::drain_node(image, &request).ok())
            }
            Operation::DropTier { topic } => self.drop_tier(image, topic).unwrap_or_default(),
            Operation::Unclean { key } => self.elect_unclean(image, *key),
        }
    }

    /// Checks that no topic is refused for good because brokers are away, and counts those that are created without them.
    fn check_creation<R>(
        &mut self,
        image: &ClusterImage,
        replicas: u16,
        created: &Result<Decision<R>, ControllerError>,
    ) {
        let staying = || image.brokers().filter(|(_, one)| !one.draining);
        let active = staying().filter(|(_, one)| one.is_active()).count();
        match created {
            Ok(_) => {
                self.oracle.reached.created_short_handed += usize::from(active < replicas.into());
            }
            Err(error @ ControllerError::ReplicationFactor { .. })
                if staying().count() >= replicas.into() =>
            {
                self.oracle.broken("R40", error.to_string());
            }
            Err(_) => {}
        }
    }

    /// Acts like an operator when no replica is complete: elects the replica with the longest log.
    fn elect_unclean(&mut self, image: &ClusterImage, key: Key) -> Vec<MetadataRecord> {
        let Some(topic) = image.topic_by_id(key.0) else {
            return Vec::new();
        };
        let requested = [TopicPartition {
            topic: topic.name.as_str().to_owned(),
            partition: key.1,
        }];
        let mut responses = BTreeMap::new();
        for broker in decide::replicas_to_ask(image, &requested).into_keys() {
            let node = &self.nodes[number_of(broker)];
            let Some(broker_epoch) = node.broker_epoch() else {
                continue;
            };
            let request = ReplicaLogsRequest {
                topics: by_topic::partitions([key]),
            };
            let partitions = &node.running().replicas.partitions;
            responses.insert(broker, partitions.replica_logs(&request, broker_epoch));
        }
        let winners = decide::choose_winners(image, &requested, &responses);
        let decision = decide::elect_leaders(image, Elect::Unclean(&winners), Some(&requested));
        let records = records_of(decision.ok());
        if !records.is_empty() {
            self.oracle.declare_unclean(key);
        }
        records
    }

    /// Whether the leader and a majority have had the time to store an entry.
    fn is_stored(&self, proposal: &Proposal) -> bool {
        let (leader, voters) = (proposal.by.node, self.voters());
        let has_it = |node: usize| self.now >= proposal.at + self.ailments.storing_ms(leader, node);
        has_it(leader) && (0..voters).filter(|node| has_it(*node)).count() > voters / 2
    }

    /// A majority has stored the entry, if its leader can still reach one.
    pub(crate) fn on_committed(&mut self, number: u64) {
        let Some(proposal) = self.quorum.proposal.take_if(|one| one.number == number) else {
            return;
        };
        let node = proposal.by.node;
        if !self.is_life(node, proposal.by.life)
            || !self.can_lead(node)
            || self.stands_aside(node)
            || !self.is_stored(&proposal)
        {
            self.quorum.proposal = Some(proposal);
            let again = self.now + self.plan.pace().quorum_ms / 2;
            self.schedule.at(again, Event::Committed { number });
            return;
        }
        self.commit(&proposal.records);
        if let Some((_, turn, reply)) = self.controller(node).and_then(|term| term.busy.take()) {
            self.finish(node, turn, reply, self.quorum.index());
        }
        self.take_turns(node);
    }

    /// Ends a turn after its changes, if there were any, were applied up to `index`.
    fn finish(&mut self, node: usize, turn: ControllerCall, reply: Reply, index: usize) {
        let now_ms = self.local_ms(node);
        match (turn, reply) {
            (ControllerCall::Register(from, request), Reply::Registered(mut response)) => {
                if response.broker_epoch.is_some() {
                    let policy = &mut self.nodes[node].running_mut().policy;
                    policy.registered(request.node_id, now_ms);
                }
                response.metadata_index = index as u64;
                self.respond(node, from, Message::Registered(Ok(response)));
            }
            (deferred @ ControllerCall::Register(..), _) => {
                self.refuse(node, &deferred, ErrorCode::Busy);
            }
            (ControllerCall::Heartbeat(from, request, arrived), Reply::Heard(decided)) => {
                let received = self.ask_policy(node, |policy, now| {
                    Ok(policy.respond_to_heartbeat(now, &request, decided, index as u64))
                });
                let received =
                    received.map(|received| self.tell_time(node, (&request, arrived), received));
                self.respond(node, from, Message::Heard(received));
            }
            (ControllerCall::Settings(from, mut request), _) => {
                request.settings = None;
                self.on_heartbeat(node, from, request);
            }
            (ControllerCall::Alter(from, _), Reply::Altered(response)) => {
                self.respond(node, from, Message::Altered(Ok(response)));
            }
            (ControllerCall::CommitTier(from, _), Reply::TierCommitted(is_accepted)) => {
                self.respond(
                    node,
                    from,
                    Message::TierCommitted(is_accepted.then_some(index)),
                );
            }
            (ControllerCall::Death(from, _), Reply::DeathNoted(response)) => {
                self.respond(node, from, Message::DeathNoted(Ok(response)));
            }
            (ControllerCall::PeriodicWork(_), Reply::Ticked(ticked)) => {
                for event in &ticked.events {
                    self.note(format_args!("periodic work by {node}: {event:?}"));
                    let is_replaced =
                        matches!(event, active_controller::Event::LeaderReplaced { .. });
                    self.oracle.reached.replaced += usize::from(is_replaced);
                }
                if let Some(term) = self.controller(node) {
                    match ticked.next {
                        Some(rest) => term.turns.push_back(ControllerCall::PeriodicWork(rest)),
                        None => {
                            term.is_ticking = false;
                            term.idle_since_ms = Some(now_ms);
                        }
                    }
                }
            }
            _ => {}
        }
    }

    fn refuse(&mut self, node: usize, turn: &ControllerCall, code: ErrorCode) {
        let (from, body) = match turn {
            ControllerCall::Register(from, _) => (from, Message::Registered(Err(code))),
            ControllerCall::Death(from, _) => (from, Message::DeathNoted(Err(code))),
            ControllerCall::Heartbeat(from, ..) | ControllerCall::Settings(from, _) => {
                (from, Message::Heard(Err(code)))
            }
            ControllerCall::CommitTier(from, _) => (from, Message::TierCommitted(None)),
            ControllerCall::Alter(from, _) => (from, Message::Altered(Err(code))),
            ControllerCall::PeriodicWork(tick) => {
                let what = format!("{tick:?} is refused: {code:?}");
                self.oracle.broken("periodic work", what);
                return;
            }
            ControllerCall::Silence(..)
            | ControllerCall::Compare(..)
            | ControllerCall::Operator(_) => return,
        };
        self.respond(node, *from, body);
    }

    // ---- periodic work ----

    /// Begins a round of periodic work, unless the previous one is still running.
    pub(crate) fn keep_up(&mut self, node: usize) {
        let now_ms = self.local_ms(node);
        let is_in_touch = self.can_lead(node);
        let Some(term) = self.controller(node) else {
            return;
        };
        if term.ended_at.is_some() {
            // The old controller learns of the new term as soon as it reaches another broker.
            let idle_ms = now_ms.saturating_sub(term.idle_since_ms.unwrap_or(0));
            if is_in_touch || idle_ms > 2 * Pace::QUICK.election_ms {
                self.nodes[node].running_mut().controller = None;
                return;
            }
        } else if !term.is_ticking {
            term.is_ticking = true;
            let tick = Tick::begin(term.idle_since_ms, now_ms);
            term.turns.push_back(ControllerCall::PeriodicWork(tick));
        }
        self.take_turns(node);
        self.compare_logs(node);
        self.plan_timer(node, self.plan.session_ms / 12, Timer::PeriodicWork);
    }
}

/// The changes of a decision. One that was refused has none.
pub(crate) fn records_of<R>(decision: Option<Decision<R>>) -> Vec<MetadataRecord> {
    decision.map_or(Vec::new(), |decision| decision.records)
}

/// The durability as a topic setting.
pub(crate) fn durability(durability: Durability) -> ConfigEntry {
    let value = match durability {
        Durability::Synced => "synced",
        Durability::Replicated => "replicated",
    };
    ConfigEntry {
        key: "durability".to_owned(),
        value: value.to_owned(),
    }
}

/// One decision of the periodic work. At the end of a round new brokers get their plan, which takes no time here.
fn tick_once(
    policy: &mut ActiveController,
    now: &Situation<'_>,
    tick: Tick,
) -> Result<Decision<Ticked>, ControllerError> {
    let decision = policy.on_tick(now, tick)?;
    if decision.reply.next.is_none()
        && let Some(added) = AddedBrokers::find(policy, now)
        && let Some(shares) = added.plan(policy, now)
    {
        shares.begin(policy);
    }
    Ok(decision)
}
