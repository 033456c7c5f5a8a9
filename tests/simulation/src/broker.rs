//! The life cycle of a broker: start, registration, heartbeats, lease and end, with the steps of
//! `server/cluster_tasks.rs`, `membership/life.rs` and `replication.rs` in `broker/src`, in the same order.

use std::sync::Arc;

use highwater_cluster::cluster_time::HeardClocks;
use highwater_cluster::controller::active::ActiveController;
use highwater_cluster::liveness::lease::{LeaseChange, after_heartbeat};
use highwater_coordinator::groups::GroupSettings;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::IncarnationId;
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, Listener, RegisterBrokerRequest,
    RegisterBrokerResponse, SessionEnd,
};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_replica::reconcile::OpenedPartition;
use highwater_replica::suspect_logs;
use highwater_storage::log::suspicion;
use highwater_storage::{Engine, OpenError, OpenedLog, PartitionMeta};

use crate::cluster::{Cluster, partitions};
use crate::coordinators::Coordinators;
use crate::message::Message;
use crate::node::{Node, Process, Renewal, Wish, incarnation, node_id};
use crate::plan::Coordinated;
use crate::racks::rack_of;
use crate::replicas::{Replicas, settings};
use crate::schedule::{Event, Timer};

/// Time between two attempts to register, in ms.
const REGISTER_PAUSE_MS: u64 = 30;
/// Time limit of a clean shutdown, in ms.
const STOP_MS: u64 = 800;
/// After a restart, a broker may lack up to this many of the metadata entries that its previous incarnation knew.
const FORGOTTEN_ENTRIES: u64 = 4;

impl Cluster {
    // ---- start ----

    /// The machine is running: opens the logs and registers the broker.
    pub(crate) fn start(&mut self, node: usize) {
        if self.nodes[node].is_up() {
            return;
        }
        self.damage_disk(node);
        let forgotten = self.dice.below(FORGOTTEN_ENTRIES) as usize;
        let machine = &mut self.nodes[node];
        machine.life += 1;
        machine.paused_until = 0;
        let life = machine.life;
        let index = machine.index.saturating_sub(forgotten);
        let image = Arc::clone(self.quorum.image_at(index));
        let engine = match Engine::open(Node::data(), self.nodes[node].engine_options()) {
            Ok(engine) => engine,
            Err(error) => {
                // The process exits and is started again.
                self.note(format_args!("{node} cannot open its directory: {error}"));
                self.nodes[node].disk.restart();
                self.come_back(node);
                return;
            }
        };
        self.replay_journal(node, &engine);
        // According to the metadata that this broker has so far.
        let settings = settings(&self.plan, node, life).topics_at(&image);
        let options_for =
            |meta: &PartitionMeta| Some(settings.options_at_start(&image, meta.topic_id));
        let found = engine.open_logs(&options_for, &|_| {});
        for one in &found {
            if let Err(OpenError::Damaged(damage)) = &one.result {
                self.oracle.on_damaged(node, damage);
            }
        }
        let opened: Vec<_> = found.into_iter().filter_map(opened).collect();
        let mut replicas = Replicas::new(&self.plan, node, life, &engine);
        replicas.know(&opened);
        let policy =
            ActiveController::new(node_id(node), incarnation(node, life), self.plan.policy);
        let clocks = HeardClocks::new(self.plan.session_ms, self.plan.policy.healing.after_ms);
        let (metadata, policy) = ((index, image), (policy, clocks));
        let mut process = Process::new(life, Arc::clone(&engine), replicas, metadata, policy);
        if self.plan.queue.is_some_and(|queue| queue.is_cramped) {
            process.groups = Coordinators::new(GroupSettings {
                bytes_max: 16_000,
                ..GroupSettings::default()
            });
        }
        self.note(format_args!(
            "{node} starts life {life} with metadata {index}"
        ));
        for one in &opened {
            let key = (one.meta.topic_id, one.meta.partition);
            self.oracle.on_opened(node, key, one.log.as_deref().ok());
        }
        self.oracle.on_all_opened(node);
        if !suspicion::incomplete_logs(&engine).is_empty() && !self.oracle.has_damaged_disk(node) {
            let what = format!("broker {node} takes a log for incomplete");
            self.oracle.broken("S1", what);
        }
        let damaged = suspect_logs::to_report(&engine, &opened);
        let evidence = engine.session_evidence();
        let incarnations = &mut self.nodes[node].incarnations;
        incarnations.push((engine.incarnation(), incarnation(node, life)));
        let abandoned = |(drawn, known): &(IncarnationId, IncarnationId)| {
            evidence.abandoned_starts.contains(drawn).then_some(*known)
        };
        let abandoned_starts = incarnations.iter().filter_map(abandoned).collect();
        let request = RegisterBrokerRequest {
            node_id: node_id(node),
            directory: self.directory_of(node),
            incarnation: incarnation(node, life),
            start: engine.start_number(),
            listeners: vec![Listener::for_clients(format!("host{node}"), 7171)],
            metadata_versions: MetadataVersions::KNOWN,
            rack: self.plan.has_racks.then(|| rack_of(node)),
            version: "1".to_owned(),
            session_end: evidence.end,
            last_broker_epoch: evidence.last_broker_epoch,
            abandoned_starts,
            damaged,
        };
        self.note(format_args!(
            "{node} found {:?} {:?}",
            evidence.end, evidence.doubt
        ));
        process.registration.has_synced_all = evidence.end != SessionEnd::Unclean;
        process.registration.opened = Some(opened);
        process.registration.registering = Some((0, request));
        self.nodes[node].process = Some(process);
        self.begin_probes(node);
        self.report_death(node);
        // The report is sent while the logs are recovered, which may take long.
        let is_slow = self.is_faulty && self.dice.one_in(3);
        let recovery_ms = match is_slow {
            true => self.dice.below(self.plan.session_ms),
            false => 0,
        };
        self.plan_timer(node, 1 + recovery_ms, Timer::Register);
        self.plan_timer(node, 1, Timer::Metadata);
    }

    pub(crate) fn register(&mut self, node: usize) {
        let controller = self.believed_controller(node);
        let process = self.nodes[node].running();
        if process.registration.registered_at.is_some() {
            return;
        }
        let Some((_, request)) = &process.registration.registering else {
            return;
        };
        let request = Message::Register(Box::new(request.clone()));
        let call = self.ask(node, controller, request, 3 * REGISTER_PAUSE_MS);
        if let Some((waits_for, _)) = &mut self.nodes[node].running_mut().registration.registering {
            *waits_for = call;
        }
    }

    pub(crate) fn on_registered(
        &mut self,
        node: usize,
        call: u64,
        response: Option<&RegisterBrokerResponse>,
    ) {
        let process = self.nodes[node].running_mut();
        if !process.is_registering_with(call) {
            return;
        }
        let Some(response) = response else {
            return self.plan_timer(node, REGISTER_PAUSE_MS, Timer::Register);
        };
        if let Some(epoch) = response.broker_epoch {
            process.registration.registered_at = Some((epoch, response.metadata_index as usize));
            return self.begin_serving(node);
        }
        let raised = process.engine.take_start_after(response.start);
        match (raised, &mut process.registration.registering) {
            (Ok(start), Some((_, request))) => {
                request.restored_directory(start);
                self.plan_timer(node, REGISTER_PAUSE_MS, Timer::Register);
            }
            // The start has failed.
            _ => self.crash(node),
        }
    }

    /// Once the broker has applied its own registration, it stores the broker epoch and takes its roles.
    fn begin_serving(&mut self, node: usize) {
        let process = self.nodes[node].running_mut();
        let Some((epoch, index)) = process.registration.registered_at else {
            return;
        };
        if process.index < index || process.registration.broker_epoch.is_some() {
            return;
        }
        if process.engine.begin_life(epoch).is_err() {
            // The start has failed.
            self.crash(node);
            return;
        }
        process.registration.broker_epoch = Some(epoch);
        let opened = process.registration.opened.take().unwrap_or_default();
        self.take_in_opened(node, opened);
        self.plan_timer(node, 1, Timer::Heartbeat);
        if self.plan.failover_ms(node).is_some() {
            self.plan_timer(node, 1, Timer::Ping);
        }
        self.plan_timer(node, 1 + self.plan.lag_ms / 4, Timer::IsrTick);
        self.plan_timer(node, 20, Timer::Housekeeping);
        if self.plan.coordinated != Coordinated::Nothing {
            self.plan_timer(node, 1, Timer::Coordinators);
        }
        if self.plan.tiering.is_some() {
            self.plan_timer(node, 1, Timer::Tier);
        }
        if self.plan.is_compacted() {
            self.plan_timer(node, 1, Timer::Clean);
        }
    }

    // ---- metadata ----

    /// Brings new metadata to the broker, if there is any.
    pub(crate) fn learn(&mut self, node: usize) {
        let slowest = if self.is_faulty {
            self.plan.faults.metadata_ms
        } else {
            self.plan.pace().metadata_ms
        };
        let again = 1 + self.dice.below(slowest);
        self.plan_timer(node, again, Timer::Metadata);
        let leader = self.quorum.leader;
        let leader = leader.map_or(self.quorum.last_leader, |leader| leader.node);
        if !self.network.is_open(leader, node) || !self.is_running(leader) {
            return;
        }
        let mut newest = self.quorum.index();
        let known = self.nodes[node].running().newest.0;
        if self.now < self.nodes[node].held_back_until {
            let deposing = (known..newest).find(|index| self.is_deposed_after(node, *index));
            newest = deposing.unwrap_or(newest);
        }
        if newest > known && self.has_stored_metadata(leader, node) {
            let steps = newest - known;
            // Where time is measured, the slow pace of this timer must not add up.
            let step = if self.dice.one_in(3) && self.plan.liveness.is_none() {
                1 + self.dice.below(steps as u64) as usize
            } else {
                steps
            };
            self.apply_up_to(node, known + step);
        }
        self.rebuild_all(node);
    }

    /// Whether the entry after this index takes a leadership from the broker.
    fn is_deposed_after(&self, node: usize, index: usize) -> bool {
        let [before, after] = [index, index + 1].map(|index| self.quorum.image_at(index));
        let leads = |image, key| Self::leader_in(image, key) == Some(node);
        let mut keys = partitions(before).into_iter().map(|(key, ..)| key);
        keys.any(|key| leads(before, key) && !leads(after, key))
    }

    /// Applies new metadata. Partitions that other brokers lead now are given up at once, which is all that the lease
    /// requires. New roles may have to wait for the disk.
    fn apply_up_to(&mut self, node: usize, index: usize) {
        let after = Arc::clone(self.quorum.image_at(index));
        let process = self.nodes[node].running_mut();
        if index < process.newest.0 {
            let what = format!("broker {node} goes back to metadata {index}");
            return self.oracle.broken("R16", what);
        }
        let newest = (index, Arc::clone(&after));
        let (_, before) = std::mem::replace(&mut process.newest, newest);
        let is_serving = process.registration.broker_epoch.is_some();
        if !is_serving {
            process.index = index;
            process.image = Arc::clone(&after);
            process.replicas.published.store(Arc::clone(&after));
        }
        self.nodes[node].index = index;
        self.note(format_args!("{node} applies metadata {index}"));
        self.show_to_peer_leases(node);
        if !is_serving {
            self.begin_serving(node);
            return;
        }
        self.give_up_leaderships(node, &before, &after);
        self.renew_lease(node);
        if self.is_faulty && self.dice.one_in(3) {
            let later = 1 + self.dice.below(self.plan.faults.sync_ms);
            self.plan_timer(node, later, Timer::Roles);
        } else {
            self.take_roles(node);
        }
    }

    pub(crate) fn take_roles(&mut self, node: usize) {
        let process = self.nodes[node].running_mut();
        let (index, after) = process.newest.clone();
        if index == process.index {
            return;
        }
        process.index = index;
        let before = std::mem::replace(&mut process.image, Arc::clone(&after));
        self.note(format_args!("{node} takes the roles of metadata {index}"));
        self.reconcile(node, &before, &after);
        self.nodes[node].running().replicas.published.store(after);
    }

    // ---- heartbeats ----

    pub(crate) fn beat(&mut self, node: usize) {
        self.plan_timer(node, self.plan.heartbeat_ms(), Timer::Heartbeat);
        self.send_heartbeat(node);
    }

    /// Sends a heartbeat, unless one is under way or the broker has fallen silent.
    pub(crate) fn send_heartbeat(&mut self, node: usize) {
        if !self.stance(node).sends_heartbeats {
            return;
        }
        let controller = self.believed_controller(node);
        let now_ms = self.local_ms(node);
        let now = self.moment(node);
        let process = self.nodes[node].running();
        let Some(broker_epoch) = process.registration.broker_epoch else {
            return;
        };
        let is_waiting = |renewal: &Renewal| now_ms <= renewal.ends_ms;
        if process.liveness.is_over
            || process.liveness.heartbeat.is_some()
            || process.liveness.renewal.as_ref().is_some_and(is_waiting)
        {
            return;
        }
        let request = BrokerHeartbeatRequest {
            node_id: node_id(node),
            broker_epoch,
            metadata_index: process.index as u64,
            wants_fence: false,
            wants_shutdown: process.liveness.wish == Wish::Stop,
            offline: process.replicas.partitions.offline(),
            to_rebuild: process.replicas.partitions.to_rebuild(now),
            log_bytes: 0,
            disk_free_bytes: 1,
            disk_total_bytes: 1,
            clock: Some(self.machine_time(node)),
            disk: None,
            settings: process.replicas.settings.to_report(&process.image),
        };
        let within = self.plan.session_ms / 3;
        let call = self.ask(node, controller, Message::Heartbeat(request), within);
        self.nodes[node].running_mut().liveness.heartbeat = Some((call, now));
    }

    pub(crate) fn on_heard(
        &mut self,
        node: usize,
        call: u64,
        response: Result<BrokerHeartbeatResponse, ErrorCode>,
    ) {
        let ends_ms = self.local_ms(node) + self.plan.session_ms / 3;
        let process = self.nodes[node].running_mut();
        let Some((_, sent)) = process.liveness.heartbeat.take_if(|(one, _)| *one == call) else {
            return;
        };
        match response {
            Ok(response) => {
                process.liveness.may_stop = response.may_shut_down;
                process.liveness.renewal = Some(Renewal {
                    sent,
                    response: response.clone(),
                    ends_ms,
                });
                self.take_time(node, sent, &response);
                self.note_presence(node, &response);
                self.renew_lease(node);
                self.stop_if_allowed(node);
            }
            Err(ErrorCode::StaleBrokerEpoch | ErrorCode::UnknownNode) => {
                process.liveness.is_over = true;
                process.liveness.lease.change(LeaseChange::End);
            }
            Err(_) => {}
        }
    }

    /// Applies the response to a heartbeat to the lease, or keeps it until newer metadata has arrived.
    fn renew_lease(&mut self, node: usize) {
        let now_ms = self.local_ms(node);
        let (session_ms, timeout_ms) = (self.plan.session_ms, self.plan.failover_ms(node));
        let may_serve = !self.awaits_second_clock(node);
        let process = self.nodes[node].running_mut();
        let gave_up_at = process.newest.0 as u64;
        let Some(Renewal { sent, response, .. }) = process
            .liveness
            .renewal
            .as_ref()
            .filter(|one| now_ms <= one.ends_ms)
        else {
            return;
        };
        let change = after_heartbeat(*sent, response, session_ms, gave_up_at);
        match (change, timeout_ms) {
            (LeaseChange::None, _) => return,
            (LeaseChange::ValidUntil(_), _) if !may_serve => {
                process.liveness.renewal = None;
                return;
            }
            (LeaseChange::ValidUntil(_), Some(timeout_ms)) => {
                process.liveness.lease.on_granted(*sent, timeout_ms);
            }
            _ => {}
        }
        process.liveness.lease.change(change);
        process.liveness.renewal = None;
    }

    /// Whether the broker may answer clients.
    pub(crate) fn has_lease(&self, node: usize) -> bool {
        let now = self.moment(node);
        let process = self.nodes[node].process.as_ref();
        process.is_some_and(|process| now < process.liveness.lease.valid_until())
    }

    // ---- crash and shutdown ----

    /// The process dies. Everything that it has written to files remains.
    pub(crate) fn crash(&mut self, node: usize) {
        if self.nodes[node].process.take().is_some() {
            self.note(format_args!("{node} dies"));
            self.nodes[node].disk.restart();
            self.come_back(node);
        }
    }

    /// The machine loses power. Only a part of the unsynced data remains.
    pub(crate) fn lose_power(&mut self, node: usize) {
        if let Some(process) = self.nodes[node].process.take() {
            self.note(format_args!("{node} loses power"));
            self.nodes[node].disk.crash(&mut self.dice);
            // A new incarnation that has not served yet cannot lose data if it found everything synced.
            if process.registration.broker_epoch.is_some() || !process.registration.has_synced_all {
                self.oracle.on_power_loss(node, process.life);
            }
            self.come_back(node);
        }
    }

    fn come_back(&mut self, node: usize) {
        let after = 5 + self.dice.below(self.plan.faults.down_ms);
        self.schedule.at(self.now + after, Event::Start(node));
    }

    /// Asks the broker to shut down cleanly.
    pub(crate) fn ask_to_stop(&mut self, node: usize) {
        if let Some(process) = &mut self.nodes[node].process
            && process.registration.broker_epoch.is_some()
            && process.liveness.wish == Wish::Serve
        {
            process.liveness.wish = Wish::Stop;
            self.note(format_args!("{node} wants to stop"));
            self.plan_timer(node, STOP_MS, Timer::StopAnyway);
        }
    }

    fn stop_if_allowed(&mut self, node: usize) {
        let process = self.nodes[node].running();
        if process.liveness.wish == Wish::Stop && process.liveness.may_stop {
            self.stop_now(node);
        }
    }

    pub(crate) fn stop_now(&mut self, node: usize) {
        let process = self.nodes[node].running_mut();
        process.replicas.partitions.checkpoint_high_watermarks();
        process.cleaner.stop();
        process.liveness.lease.change(LeaseChange::End);
        let closed = process.engine.close();
        self.note(format_args!("{node} stops: {:?}", closed.is_ok()));
        self.nodes[node].process = None;
        self.nodes[node].disk.restart();
        self.come_back(node);
    }

    /// Periodically syncs pending data and stores the high watermarks.
    pub(crate) fn keep_house(&mut self, node: usize) {
        let again = 20 + self.dice.below(self.plan.pace().housekeeping_ms);
        self.plan_timer(node, again, Timer::Housekeeping);
        // Before the sync, which may commit records: the oracle must see that before they are deleted.
        self.apply_size_retention(node);
        self.keep_holds(node);
        let process = self.nodes[node].running_mut();
        process.replicas.partitions.checkpoint_high_watermarks();
        self.keep_journal_and_sync(node);
        self.apply_retention(node);
        self.remember_disk(node);
        self.use_disk(node);
    }
}

fn opened(found: OpenedLog) -> Option<OpenedPartition> {
    let meta = found.meta?;
    let log = found.result.map(|(log, _)| log);
    let log = log.map_err(|error| Arc::from(error.to_string()));
    Some(OpenedPartition { meta, log })
}
