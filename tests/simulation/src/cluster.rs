//! The cluster: machines, network, metadata log and clients, and the main loop that handles one event at a time.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use highwater_cluster::controller as decide;
use highwater_cluster::metadata::image::{BrokerImage, ClusterImage, PartitionImage, TopicImage};
use highwater_cluster::moment::Moment;
use highwater_coordinator::groups::{GroupRequest, Groups};
use highwater_coordinator::shard::counters::Counters;
use highwater_coordinator::transactions::{Request, Transactions};
use highwater_protocol::ids::{ClusterId, DirectoryId, PartitionId, TopicId};
use highwater_protocol::messages::{JoinClusterRequest, Listener};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_replica::key::Key;
use highwater_storage::Durability;
use highwater_storage::io::sim_disk::{Dice, SimDisk};

use crate::ailments::Ailments;
use crate::client::Client;
use crate::clock::Clock;
use crate::invariants::Oracle;
use crate::lone_faults::LoneFaults;
use crate::message::{CLIENTS, Envelope, Message, STORE, Sender};
use crate::network::Network;
use crate::node::{ControllerCall, Node, Operation, node_id, number_of};
use crate::plan::{Faults, Pace, Plan};
use crate::probes::WrongConditions;
use crate::quorum::Quorum;
use crate::schedule::{Event, Schedule, Timer};
use crate::store::Store;
use crate::trace::Trace;
use crate::volumes::Volumes;
use crate::wrong_disk::WrongDisk;

/// Time limit for a cluster with short sessions to form, and to converge after all faults, in ms.
pub(crate) const SETTLE_MS: u64 = Pace::QUICK.settle_ms;

/// See the module.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) plan: Plan,
    pub(crate) dice: Dice,
    pub(crate) now: u64,
    pub(crate) schedule: Schedule,
    pub(crate) trace: Trace,
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) ailments: Ailments,
    pub(crate) wrong_conditions: WrongConditions,
    pub(crate) quorum: Quorum,
    pub(crate) store: Store,
    pub(crate) clients: Vec<Client>,
    pub(crate) oracle: Oracle,
    /// Durability of each topic.
    pub(crate) durability: BTreeMap<TopicId, Durability>,
    /// Whether faults happen.
    pub(crate) is_faulty: bool,
    pub(crate) is_healing: bool,
    pub(crate) lone: LoneFaults,
    pub(crate) wrong_disk: WrongDisk,
    pub(crate) volumes: Volumes,
    next_call: u64,
    topics_created: u32,
    /// The next producer id for coordinators. The other producers have lower ones.
    pub(crate) next_producer_id: u64,
    outbox: Vec<Envelope>,
    /// Replicas that the last step may have changed, and which have to be checked.
    pub(crate) touched: Vec<(usize, Key)>,
    /// The metadata log has grown since the last check.
    pub(crate) has_new_metadata: bool,
}

impl Cluster {
    pub(crate) fn new(seed: u64, plan: Plan, is_printed: bool) -> Self {
        let mut dice = Dice::new(seed);
        let nodes = (0..plan.nodes).map(|_| Node {
            disk: SimDisk::new(),
            journal_bytes: plan.journal_bytes,
            stats: BTreeMap::new(),
            clock: Clock::drawn(&mut dice, plan.faults.drift),
            skew_ms: 0,
            life: 0,
            incarnations: Vec::new(),
            process: None,
            paused_until: 0,
            held_back_until: 0,
            stranded_until: 0,
            index: 0,
        });
        let nodes = nodes.collect();
        Self {
            dice,
            now: 0,
            schedule: Schedule::default(),
            trace: Trace::new(is_printed),
            nodes,
            network: Network::default(),
            ailments: Ailments::new(seed),
            wrong_conditions: WrongConditions::default(),
            quorum: Quorum::new(),
            store: Store::default(),
            clients: Vec::new(),
            oracle: Oracle::new(&plan),
            durability: BTreeMap::new(),
            is_faulty: false,
            is_healing: false,
            lone: LoneFaults::default(),
            wrong_disk: WrongDisk::default(),
            volumes: Volumes::default(),
            next_call: 0,
            topics_created: 0,
            next_producer_id: 100,
            outbox: Vec::new(),
            touched: Vec::new(),
            has_new_metadata: false,
            plan,
        }
    }

    // ---- the run ----

    /// Forms the cluster, injects faults, heals them, and checks that the cluster converges. Ends at the first
    /// violation.
    pub(crate) fn run(&mut self) {
        self.found();
        for node in 0..self.nodes.len() {
            self.schedule.at(node as u64, Event::Start(node));
        }
        self.schedule.at(5, Event::Quorum);
        let is_formed = self.settle("no broker stays fenced", Self::all_active)
            && self.settle("topics are created", Self::has_topics)
            && self.settle("every partition is led", Self::all_led);
        if !is_formed {
            return;
        }
        self.begin_clients();
        self.is_faulty = true;
        self.begin_faults();
        self.note(format_args!("faults begin"));
        self.run_until(self.now + self.plan.faulty_ms);
        if self.oracle.is_broken() {
            return;
        }
        self.is_faulty = false;
        let liveness = self.plan.liveness;
        if liveness.is_some_and(|plan| !self.run_trial(plan)) {
            return;
        }
        self.is_healing = true;
        self.heal();
        let has_tiers = self.plan.tiering.is_some();
        if has_tiers {
            self.check_recovery(false);
            if self.dice.one_in(2) && !self.heal_without_store() {
                return;
            }
        }
        if self.settle("everything comes together", Self::has_converged)
            && (liveness.is_none() || self.settle("all conditions are sound", Self::is_whole))
            && (self.plan.queue.is_none() || self.drain_queue())
        {
            self.check_converged();
            if has_tiers && !self.oracle.is_broken() {
                self.check_tiers();
            }
            if self.plan.has_racks && !self.oracle.is_broken() {
                self.check_rack_readers();
            }
            self.check_start_far_ahead();
        }
    }

    pub(crate) fn settle(&mut self, what: &'static str, done: fn(&mut Self) -> bool) -> bool {
        let pace = self.plan.pace();
        let deadline = self.now + pace.settle_ms;
        while self.now < deadline {
            self.run_until(self.now + pace.look_ms);
            if self.oracle.is_broken() {
                return false;
            }
            if done(self) {
                return true;
            }
        }
        let state = self.describe();
        self.oracle.broken("R17", format!("never: {what}; {state}"));
        false
    }

    pub(crate) fn run_until(&mut self, end: u64) {
        self.schedule.at(end, Event::Mend(0));
        while let Some((time, event)) = self.schedule.pop() {
            self.now = self.now.max(time);
            if matches!(event, Event::Mend(0)) {
                return;
            }
            self.step(event);
            if self.oracle.is_broken() {
                return;
            }
        }
    }

    fn step(&mut self, event: Event) {
        let at = self.node_of(&event);
        if let Some(node) = at {
            let paused = self.nodes[node].paused_until;
            if paused > self.now && self.nodes[node].is_up() {
                // The event waits in the queues of the suspended process.
                self.schedule.at(paused, event);
                return;
            }
        }
        let at = at.filter(|_| !event.is_of_peer_leases());
        match event {
            Event::Deliver(envelope) => self.deliver(*envelope),
            Event::Timer { node, life, timer } => {
                if self.is_life(node, life) {
                    self.on_timer(node, timer);
                }
            }
            Event::Client(number) => self.client_acts(number),
            Event::Start(node) => self.start(node),
            Event::Committed { number } => self.on_committed(number),
            Event::Quorum => self.watch_quorum(),
            Event::Fault(fault, every) => self.strike(fault, every),
            Event::Mend(number) => self.network.mend(number),
        }
        // The event may have ended the process.
        if let Some(node) = at.filter(|node| self.nodes[*node].is_up()) {
            self.announce_proposals(node);
            self.respond_to_coordinated(node);
            self.send_markers(node);
            self.respond_to_markers(node);
            self.drive_queue(node, false);
            self.end_of_power(node);
        }
        self.flush_outbox();
        self.look();
    }

    /// The broker at which an event happens.
    fn node_of(&self, event: &Event) -> Option<usize> {
        match event {
            Event::Deliver(envelope) if envelope.to < CLIENTS => Some(envelope.to),
            Event::Timer { node, .. } => Some(*node),
            _ => None,
        }
    }

    pub(crate) fn is_life(&self, node: usize, life: u64) -> bool {
        let process = self.nodes[node].process.as_ref();
        process.is_some_and(|process| process.life == life)
    }

    /// Whether the broker is running and not suspended.
    pub(crate) fn is_running(&self, node: usize) -> bool {
        self.nodes[node].is_up() && self.nodes[node].paused_until <= self.now
    }

    // ---- time and messages ----

    /// Adds a line to the trace.
    pub(crate) fn note(&mut self, what: fmt::Arguments<'_>) {
        self.trace.note(self.now, what);
    }

    pub(crate) fn moment(&self, node: usize) -> Moment {
        Moment::from_millis(self.local_ms(node))
    }

    pub(crate) fn local_ms(&self, node: usize) -> u64 {
        self.nodes[node].clock.millis(self.now)
    }

    pub(crate) fn plan_timer(&mut self, node: usize, after: u64, timer: Timer) {
        let life = self.nodes[node].life;
        let event = Event::Timer { node, life, timer };
        self.schedule.at(self.now + after, event);
    }

    pub(crate) fn next_call(&mut self) -> u64 {
        self.next_call += 1;
        self.next_call
    }

    /// Sends a request of a broker, and schedules its timeout.
    pub(crate) fn ask(&mut self, from: usize, to: usize, body: Message, within: u64) -> u64 {
        let call = self.next_call();
        self.ask_again(from, to, call, body);
        self.plan_timer(from, within, Timer::Overdue(call));
        call
    }

    pub(crate) fn ask_again(&mut self, from: usize, to: usize, call: u64, body: Message) {
        let from_life = self.nodes.get(from).map_or(0, |node| node.life);
        self.outbox.push(Envelope {
            from,
            from_life,
            to,
            to_life: None,
            call,
            body,
        });
    }

    pub(crate) fn respond(&mut self, from: usize, (to, life, call): Sender, body: Message) {
        self.outbox.push(Envelope {
            from,
            from_life: self.nodes.get(from).map_or(0, |node| node.life),
            to,
            to_life: Some(life),
            call,
            body,
        });
    }

    fn flush_outbox(&mut self) {
        let calm = Faults {
            delay_ms: 3,
            ..Faults::default()
        };
        let faults = if self.is_faulty {
            self.plan.faults
        } else {
            calm
        };
        for envelope in std::mem::take(&mut self.outbox) {
            let faults = match self.plan.tiering {
                Some(store) if self.is_faulty && [envelope.from, envelope.to].contains(&STORE) => {
                    Faults {
                        loss: store.loss,
                        duplicates: store.duplicates,
                        stale: store.stale,
                        delay_ms: store.delay_ms,
                        ..calm
                    }
                }
                _ => faults,
            };
            let Some(late_ms) = self.ailments.delay_ms(&envelope) else {
                continue;
            };
            for delay in self.network.delays(&envelope, &faults, &mut self.dice) {
                let event = Event::Deliver(Box::new(envelope.clone()));
                self.schedule.at(self.now + late_ms + delay, event);
            }
        }
    }

    fn deliver(&mut self, envelope: Envelope) {
        if envelope.to == STORE {
            return self.store_hears(envelope);
        }
        if envelope.to >= CLIENTS {
            self.client_hears(envelope);
            return;
        }
        let (node, from, call) = (envelope.to, envelope.from, envelope.call);
        let is_there = self.nodes[node].is_up()
            && envelope.to_life.is_none_or(|life| self.is_life(node, life))
            && !self.is_too_late(from, call);
        if !is_there {
            return;
        }
        // Pings would crowd everything else out of the trace.
        if !envelope.body.is_of_pings() {
            let name = envelope.body.name();
            self.note(format_args!("{node} <- {from} {name} #{call}"));
        }
        let sender = (from, envelope.from_life, call);
        match envelope.body {
            Message::Fetch(_) if self.now < self.nodes[node].stranded_until => {}
            Message::Fetch(request) => self.on_fetch(node, sender, request),
            Message::Fetched(reply) => self.on_fetched(node, from, call, reply.ok()),
            Message::Register(request) => {
                self.enqueue(node, ControllerCall::Register(sender, *request));
            }
            Message::Death(request) => self.enqueue(node, ControllerCall::Death(sender, request)),
            Message::Heartbeat(request) => self.on_heartbeat(node, sender, request),
            Message::Alter(request) => self.enqueue(node, ControllerCall::Alter(sender, request)),
            Message::Registered(reply) => self.on_registered(node, call, reply.as_ref().ok()),
            Message::DeathNoted(reply) => self.on_death_noted(node, reply.is_ok()),
            Message::Heard(reply) => self.on_heard(node, call, reply),
            Message::Ping(ping) => self.on_ping(node, sender, ping),
            Message::Granted(testimony, sent) => self.on_granted(node, testimony, sent),
            Message::Probe(probe) => self.on_probe(node, sender, *probe),
            Message::Probed(reply) => self.on_probed(node, from, *reply),
            Message::Question(question) => self.on_question(node, sender, question),
            Message::GivenUp(testimony) => self.on_given_up(node, call, testimony),
            Message::AskForLogs(question) => self.on_asked_for_logs(node, sender, question),
            Message::Logs(reply) => self.on_logs(node, *reply),
            Message::Altered(reply) => self.on_altered(node, call, reply.as_ref().ok()),
            Message::Produce(key, acks, batch) => self.on_produce(node, sender, key, acks, &batch),
            Message::Read(key, offset, isolation) => {
                self.on_read(node, sender, key, offset, isolation);
            }
            Message::ReadInRack(read) => self.on_read_in_rack(node, sender, read),
            Message::Count(request) => {
                let name = request.name().to_owned();
                self.on_coordinated::<Counters>(node, sender, &name, request);
            }
            Message::Group { group, request } => match &*request {
                GroupRequest::Commit(commit) if commit.transaction.is_some() => {
                    self.on_commit_in_transaction(node, sender, commit, TransactionVersion::Two);
                }
                GroupRequest::CommitClassic { request, .. } if request.transaction.is_some() => {
                    self.on_commit_in_transaction(node, sender, request, TransactionVersion::One);
                }
                request => self.on_coordinated::<Groups>(node, sender, &group, request.clone()),
            },
            Message::Transact { id, request } => {
                let request = Request::Of {
                    transactional_id: id.clone(),
                    request: *request,
                };
                self.on_coordinated::<Transactions>(node, sender, &id, request);
            }
            Message::Transacted(reply) => {
                self.on_verified(node, call, reply.as_deref().map_err(|code| *code));
            }
            Message::ProduceInTransaction(key, transaction, version, batch) => {
                self.on_produce_in_transaction(node, sender, key, transaction, version, batch);
            }
            Message::WriteMarkers(request) => self.on_write_markers(node, sender, &request),
            Message::MarkersWritten(response) => {
                self.on_delivered(node, call, Some(response));
            }
            Message::FromStore(reply) => self.on_tier_response(node, call, Some(reply)),
            Message::CommitTier(request) => {
                self.enqueue(node, ControllerCall::CommitTier(sender, request));
            }
            Message::TierCommitted(index) => self.on_tier_committed(node, call, index),
            Message::Work(worker, work) => self.on_work(node, sender, worker, work),
            body @ (Message::Produced(_) | Message::Grouped(_)) => {
                self.end_pending_rpc(node, call, Some(body));
            }
            Message::ToStore(_)
            | Message::Records(_)
            | Message::RackRecords(_)
            | Message::Counted(_)
            | Message::Leased(_)
            | Message::Settled(_) => {}
        }
    }

    fn on_timer(&mut self, node: usize, timer: Timer) {
        match timer {
            Timer::Heartbeat => self.beat(node),
            Timer::Ping => self.ping(node),
            Timer::Suspects => self.look_for_suspects(node),
            Timer::Probes => self.probe(node),
            Timer::DiskProbe(since) => self.on_disk_probe(node, since),
            Timer::IsrTick => self.tick_isr(node),
            Timer::Disk => self.disk_done(node),
            Timer::Housekeeping => self.keep_house(node),
            Timer::Metadata => self.learn(node),
            Timer::Roles => self.take_roles(node),
            Timer::Fetch(leader, fetcher_kind) => self.fetch(node, leader, fetcher_kind),
            Timer::WrittenBack(leader, fetcher_kind) => {
                self.on_written_back(node, leader, fetcher_kind);
            }
            Timer::Poll(number) => self.on_poll(node, number),
            Timer::Overdue(call) => self.on_overdue(node, call),
            Timer::Propose => self.propose(node),
            Timer::Register => self.register(node),
            Timer::ReportDeath => self.report_death(node),
            Timer::PeriodicWork => self.keep_up(node),
            Timer::StopAnyway => self.stop_now(node),
            Timer::Tier => self.tick_tier(node),
            Timer::TierWait(call) => self.on_tier_response(node, call, None),
            Timer::Queue => self.tick_queue(node),
            Timer::QueuePendingRpc(call) => self.end_pending_rpc(node, call, None),
            Timer::Clean => self.clean(node),
            Timer::Coordinators => self.tick_coordinators(node),
            Timer::Load(kind, index) => self.load_coordinator(node, kind, index),
            Timer::Verify(number) => self.verify_again(node, number),
        }
    }

    /// Turns off a machine whose disk has lost power, and discards the effects of everything that it did since.
    fn end_of_power(&mut self, node: usize) {
        if !self.nodes[node].has_power() {
            self.outbox.retain(|envelope| envelope.from != node);
            self.touched.retain(|(touched, _)| *touched != node);
            self.oracle.on_cut_off(node);
            self.lose_power(node);
        }
    }

    // ---- formation ----

    /// Makes every broker a member. None is registered yet.
    fn found(&mut self) {
        let cluster = ClusterId::from_bytes([1; 16]);
        let join = |node: usize| JoinClusterRequest {
            directory: directory(node),
            node_id: Some(node_id(node)),
            listeners: vec![Listener::for_clients(format!("host{node}"), 7171)],
            metadata_versions: MetadataVersions::KNOWN,
            may_replace: false,
            returns: false,
        };
        for node in 0..self.nodes.len() {
            let image = self.image();
            let decision = if node == 0 {
                decide::create_cluster(&image, cluster, &join(0))
            } else {
                decide::join_cluster(&image, &join(node))
            };
            match decision {
                Ok(decision) => self.commit(&decision.records),
                Err(error) => self.oracle.broken("setup", error.to_string()),
            }
        }
        for node in &mut self.nodes {
            node.index = self.quorum.index();
        }
    }

    /// Whether all topics exist. Creates the missing ones.
    pub(crate) fn has_topics(&mut self) -> bool {
        let image = self.image();
        let mut has_all = true;
        for number in 0..self.plan.topics.len() {
            let name = topic_name(number);
            if !image.topics().any(|topic| topic.name.as_str() == name) {
                has_all = false;
                let id = self.next_topic_id(number);
                self.operate(Operation::Create { number, id });
            }
        }
        self.has_coordinators() && has_all
    }

    /// The id for a new topic, which may have the name of a deleted one.
    pub(crate) fn next_topic_id(&mut self, number: usize) -> TopicId {
        self.topics_created += 1;
        let mut id = [number as u8 + 1; 16];
        id[1..5].copy_from_slice(&self.topics_created.to_be_bytes());
        let id = TopicId::from_bytes(id);
        let durability = self.plan.topics[number].durability;
        self.durability.insert(id, durability);
        id
    }

    /// Commits an entry of the metadata log immediately.
    pub(crate) fn commit(&mut self, records: &[MetadataRecord]) {
        let before = self.image();
        if let Err(error) = self.quorum.append(records) {
            self.oracle.broken("Q3", error);
            return;
        }
        let after = self.image();
        let index = self.quorum.index();
        self.note(format_args!("metadata {index}: {}", Summary(records)));
        self.oracle.on_committed(&before, &after, &self.durability);
        if self.plan.tiering.is_some() {
            self.check_pointers(&after);
        }
        self.has_new_metadata = true;
    }

    // ---- state ----

    /// The committed metadata.
    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        Arc::clone(self.quorum.image())
    }

    pub(crate) fn all_active(&mut self) -> bool {
        let image = self.quorum.image();
        (0..self.nodes.len()).all(|node| {
            let broker = image.broker(node_id(node));
            broker.is_some_and(BrokerImage::is_active)
        })
    }

    fn all_led(&mut self) -> bool {
        let image = self.quorum.image();
        partitions(image).into_iter().all(|(key, _, partition)| {
            let leader = partition.leader.map(number_of);
            let replica = leader.and_then(|leader| self.replica(leader, key));
            replica.is_some_and(|replica| replica.leads_in().is_some())
        })
    }

    /// The leader of a partition according to the image.
    pub(crate) fn leader_in(image: &ClusterImage, key: Key) -> Option<usize> {
        partition_in(image, key)?.leader.map(number_of)
    }
}

/// The id of a broker's data directory.
pub(crate) fn directory(node: usize) -> DirectoryId {
    DirectoryId::from_bytes((node as u128 + 1).to_be_bytes())
}

pub(crate) fn topic_name(number: usize) -> String {
    format!("t{number}")
}

pub(crate) fn partition_in(image: &ClusterImage, key: Key) -> Option<&PartitionImage> {
    image.topic_by_id(key.0)?.partition(key.1)
}

/// All partitions of an image.
pub(crate) fn partitions(image: &ClusterImage) -> Vec<(Key, &TopicImage, &PartitionImage)> {
    let mut all: Vec<(Key, &TopicImage, &PartitionImage)> = Vec::new();
    for topic in image.topics() {
        for (partition, index) in topic.partitions.iter().zip(0u32..) {
            all.push(((topic.id, PartitionId::new(index)), &**topic, partition));
        }
    }
    all
}

/// A short description of a metadata entry.
struct Summary<'a>(&'a [MetadataRecord]);

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for record in self.0 {
            match record {
                MetadataRecord::PartitionChanged {
                    topic_id,
                    partition,
                    leader,
                    leader_epoch,
                    partition_epoch,
                    isr,
                    elr,
                    ..
                } => write!(
                    f,
                    "{}/{partition} leader {leader:?} in {leader_epoch} isr {isr:?} elr {elr:?} at {partition_epoch}; ",
                    topic_id.into_bytes()[0],
                )?,
                MetadataRecord::BrokerRegistered {
                    node_id,
                    broker_epoch,
                    ..
                } => write!(f, "{node_id} registered {broker_epoch}; ")?,
                MetadataRecord::BrokerChanged {
                    node_id,
                    fenced,
                    shutting_down,
                    ..
                } => write!(f, "{node_id} fenced {fenced} stopping {shutting_down}; ")?,
                MetadataRecord::TierChanged {
                    topic_id,
                    partition,
                    pointer,
                } => write!(
                    f,
                    "{}/{partition} tier {}..{} of {:?} in round {}; ",
                    topic_id.into_bytes()[0],
                    pointer.start,
                    pointer.end,
                    pointer.last_epoch,
                    pointer.round
                )?,
                other => write!(f, "{other:?}; ")?,
            }
        }
        Ok(())
    }
}
