//! Sessions: heartbeats, registrations, reports of deaths, and removals.
//!
//! The response to a heartbeat renews a lease. So it is given only after a round of the quorum that began after the heartbeat
//! arrived, and never to a broker whose fencing is decided but not yet durable. A fenced broker keeps its broker epoch, its data
//! and its place in the ELR, and is unfenced when a heartbeat shows that it has applied its own fencing.

use highwater_protocol::ids::NodeId;
use highwater_protocol::ids::{BrokerEpoch, DirectoryId};
use highwater_protocol::messages::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, JoinClusterRequest, JoinClusterResponse,
    RegisterBrokerRequest, RemoveNodeRequest, RemoveNodeResponse,
};
use highwater_protocol::messages::{ReportDeathRequest, ReportDeathResponse};

use super::presence::{self, Contact, Session, Standing};
use super::{ActiveController, Situation};
use crate::controller::{
    ControllerError, Decision, HeartbeatOutcome, Registered, check_modes, heartbeat,
    proves_end_of_last_life, register_broker, registered_broker, remove_node, replace_directory,
};
use crate::metadata::image::BrokerImage;
use crate::metadata::image::TopicImage;
use crate::mutant::{Mutant, mutate};

/// The decision about a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeartbeatDecision {
    outcome: HeartbeatOutcome,
    /// Whether the heartbeat changed the metadata.
    has_changes: bool,
}

impl HeartbeatDecision {
    /// Whether the broker is fenced after the heartbeat.
    #[must_use]
    pub const fn fenced(&self) -> bool {
        self.outcome.fenced
    }
}

impl ActiveController {
    /// How long the confirmation of the leadership may delay a heartbeat, in ms. 0 unless the heartbeat is routine: it
    /// has no news, and neither the broker's session nor its lease is about to end.
    #[must_use]
    pub fn time_limit_ms(&self, now: &Situation<'_>, request: &BrokerHeartbeatRequest) -> u64 {
        let vitals = self.memory.registry.vitals(request.node_id);
        let presence = presence::of(self, now, request.node_id);
        let is_routine = vitals.is_some_and(|one| one.metadata_index == request.metadata_index)
            && presence.contact == Contact::Recent
            && presence.standing == Standing::Active
            && !(request.wants_fence || request.wants_shutdown)
            && heartbeat(now.image, request, now.index)
                .is_ok_and(|decision| decision.records.is_empty());
        match is_routine {
            true => self.timers().routine_delay_ms(),
            false => 0,
        }
    }

    /// Handles a heartbeat on arrival: an overloaded controller must not fence brokers for its own delay. Returns the
    /// response, or `None` if the heartbeat may change something and has to be decided in a turn.
    ///
    /// The response renews the broker's lease. So after the heartbeat has arrived, the caller must confirm that this node
    /// still leads the quorum. `now.image` must be the latest image: the fencing of a broker is then either in the
    /// image, or known here as not yet durable.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`]. [`ControllerError::UnknownNode`] and
    /// [`ControllerError::StaleBrokerEpoch`] for an earlier incarnation; its heartbeat changes nothing.
    pub fn on_heartbeat(
        &mut self,
        now: &Situation<'_>,
        request: &BrokerHeartbeatRequest,
    ) -> Result<Option<BrokerHeartbeatResponse>, ControllerError> {
        self.enter(now)?;
        let decision = self.evaluate(now, request)?;
        if !self.dead.contains(request.node_id, request.broker_epoch) {
            self.memory.registry.touch(request, now.now_ms);
        }
        let registry = &self.memory.registry;
        let must_wait = mutate!(
            registry.is_being_fenced(request.node_id),
            RespondedWhileFencing => false
        );
        if decision.reply.has_changes || must_wait {
            return Ok(None);
        }
        Ok(Some(self.respond_to_heartbeat(
            now,
            request,
            decision.reply,
            0,
        )))
    }

    /// Decides about a heartbeat that [`on_heartbeat`](Self::on_heartbeat) could not answer. In a turn.
    ///
    /// # Errors
    /// As for `on_heartbeat`.
    pub fn decide_heartbeat(
        &mut self,
        now: &Situation<'_>,
        request: &BrokerHeartbeatRequest,
    ) -> Result<Decision<HeartbeatDecision>, ControllerError> {
        self.take_turn(now)?;
        self.evaluate(now, request)
    }

    /// A fenced broker stays fenced until it has applied its fencing: with a lease, it would go on serving
    /// partitions that other brokers lead by now.
    fn evaluate(
        &mut self,
        now: &Situation<'_>,
        request: &BrokerHeartbeatRequest,
    ) -> Result<Decision<HeartbeatDecision>, ControllerError> {
        let node = request.node_id;
        let is_fenced = registered_broker(now.image, node, request.broker_epoch)?.fenced;
        let mut request = request.clone();
        request.wants_fence |= self.dead.contains(node, request.broker_epoch);
        let registry = &mut self.memory.registry;
        if is_fenced {
            registry.returns(node, now.now_ms);
            request.wants_fence |=
                !registry.has_applied_fence(node, request.metadata_index, now.index);
        } else {
            registry.is_unfenced(node);
        }
        let mut deposed_at = registry.deposed_at(now.image, node, now.index);
        if request.wants_shutdown && self.defers_shutdown(now, node, deposed_at) {
            // No broker has applied this position, so it leaves no ISR yet.
            deposed_at = u64::MAX;
        }
        let decision = heartbeat(now.image, &request, deposed_at)?;
        let has_changes = !decision.records.is_empty();
        Ok(decision.map(|outcome| HeartbeatDecision {
            outcome,
            has_changes,
        }))
    }

    /// The response to a heartbeat, once its changes are applied. `index` is their position in the metadata log.
    pub fn respond_to_heartbeat(
        &mut self,
        now: &Situation<'_>,
        request: &BrokerHeartbeatRequest,
        decided: HeartbeatDecision,
        index: u64,
    ) -> BrokerHeartbeatResponse {
        let registry = &mut self.memory.registry;
        // The other brokers must know the new leaders before this broker stops answering for its partitions.
        let changed_at = if decided.has_changes { index } else { 0 };
        let may_shut_down = decided.outcome.may_shut_down
            && registry.have_applied(now.image, request.node_id, changed_at);
        if may_shut_down {
            registry.ended(request.node_id);
        }
        BrokerHeartbeatResponse {
            fenced: decided.outcome.fenced,
            may_shut_down,
            session_timeout_ms: u32::try_from(self.settings.session_ms).unwrap_or(u32::MAX),
            metadata_index: now.index,
            medians: None,
        }
    }

    /// Decides about the registration of a broker. In a turn. Only one process at a time can own a directory:
    /// a broker that shows what its last incarnation left there proves that this incarnation has ended. Any
    /// other has to wait for the end of the session: see [`Self::decide_claim`]. `is_synced`: see [`register_broker`].
    ///
    /// # Errors
    /// [`ControllerError::NotActive`], or why the broker is refused.
    pub fn decide_registration(
        &mut self,
        now: &Situation<'_>,
        request: &RegisterBrokerRequest,
        is_synced: &dyn Fn(&TopicImage) -> bool,
    ) -> Result<Decision<Registered>, ControllerError> {
        self.take_turn(now)?;
        if let Some(response) = self
            .memory
            .claims
            .response_to_copy(&self.memory.registry, request)
        {
            return response;
        }
        check_modes(now.image, request, |node| {
            presence::of(self, now, node).session == Session::Live
        })?;
        let has_live_session = !proves_end_of_last_life(now.image, request)
            && self.memory.registry.has_live_session_of_another(
                now.image,
                request.node_id,
                request.incarnation,
                now.now_ms,
                self.settings.session_ms,
            );
        let epoch = now.next_epoch();
        let decision = register_broker(now.image, request, epoch, has_live_session, is_synced)?;
        let node = request.node_id;
        let is_fenced = now.image.broker(node).is_none_or(|broker| broker.fenced);
        if decision.records.is_empty() || is_fenced {
            return Ok(decision);
        }
        // The registration would take the last incarnation out of the ISRs, without others that have failed with it.
        let mut failed = self.failed_brokers(now);
        failed.insert(node);
        if self.defers_fencing(now, &failed) {
            self.memory.registry.ended(node);
            self.memory.replaced.insert(node);
            return Ok(Decision::nothing(Registered::Deferred));
        }
        if failed.len() > 1 {
            let records = self.fence_together(now, &failed);
            return Ok(Decision::new(records, Registered::Deferred));
        }
        Ok(decision)
    }

    /// Decides about a joining directory that may [replace](replace_directory) that of a node. In a turn.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`], or why the directory does not replace the node's.
    pub fn decide_replacement(
        &mut self,
        now: &Situation<'_>,
        request: &JoinClusterRequest,
    ) -> Result<Decision<Option<JoinClusterResponse>>, ControllerError> {
        self.take_turn(now)?;
        let (registry, session_ms) = (&self.memory.registry, self.settings.session_ms);
        // A relayed request can outlive its sender, and arrive while the node's own directory is the controller and has not
        // registered yet. If that is the only voter, nothing could undo its replacement.
        let has_session = |node| node == self.me || registry.is_alive(node, now.now_ms, session_ms);
        replace_directory(now.image, request, now.next_epoch(), &has_session)
    }

    /// A broker is registered: its session begins.
    pub fn registered(&mut self, node: NodeId, now_ms: u64) {
        self.memory.registry.registered(node, now_ms);
        self.memory.replaced.remove(&node);
        self.memory.claims.forget(node);
    }

    /// Decides about the removal of a node. In a turn, followed by [`Self::check_quorum_without`].
    ///
    /// # Errors
    /// [`ControllerError::NotActive`], or why the node is not removed.
    pub fn decide_removal(
        &mut self,
        now: &Situation<'_>,
        request: &RemoveNodeRequest,
    ) -> Result<Decision<RemoveNodeResponse>, ControllerError> {
        self.take_turn(now)?;
        let session = presence::of(self, now, request.node_id).session;
        remove_node(now.image, request, session == Session::Live)
    }

    /// A node was removed from the cluster.
    pub fn removed(&mut self, node: NodeId) {
        self.memory.registry.removed(node);
        self.memory.claims.forget(node);
        self.dead.forget(node);
    }

    /// Notes that a registration was refused with [`ControllerError::DuplicateBroker`]. In a turn. The first such error for a
    /// process results in a record that changes nothing (`copies`).
    ///
    /// # Errors
    /// [`ControllerError::NotActive`].
    pub fn decide_claim(
        &mut self,
        now: &Situation<'_>,
        request: &RegisterBrokerRequest,
    ) -> Result<Decision<()>, ControllerError> {
        self.take_turn(now)?;
        let node = request.node_id;
        let is_waiting = self.memory.registry.has_live_session_of_another(
            now.image,
            node,
            request.incarnation,
            now.now_ms,
            self.settings.session_ms,
        );
        let Some(broker) = now.image.broker(node).filter(|_| is_waiting) else {
            return Ok(Decision::nothing(()));
        };
        let memory = &mut self.memory;
        if !memory.claims.note(&memory.registry, request, now.index) {
            return Ok(Decision::nothing(()));
        }
        Ok(Decision::one(broker.changed(node, |_| {}), ()))
    }

    /// Fences the registered incarnation of a node, if it is the one that the report names (`deaths`). In a turn. A report may
    /// arrive at any time, also after its sender has registered.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`].
    pub fn decide_death(
        &mut self,
        now: &Situation<'_>,
        report: &ReportDeathRequest,
    ) -> Result<Decision<ReportDeathResponse>, ControllerError> {
        self.take_turn(now)?;
        let node = report.node_id;
        let named = report.broker_epoch;
        let is_named =
            |epoch: &BrokerEpoch| mutate!(*epoch == named, DeathOfAnyIncarnation => true);
        let broker = now.image.broker(node);
        let broker = broker.filter(|broker| broker.directory == report.directory);
        let Some(epoch) = broker.and_then(BrokerImage::epoch).filter(is_named) else {
            return Ok(Decision::nothing(ReportDeathResponse {
                is_registered: false,
            }));
        };
        self.dead.note(node, epoch, now.now_ms);
        self.memory.registry.ended(node);
        let mut failed = self.failed_brokers(now);
        failed.insert(node);
        let records = match self.defers_fencing(now, &failed) {
            true => Vec::new(),
            false => self.fence_together(now, &failed),
        };
        let is_registered = true;
        Ok(Decision::new(
            records,
            ReportDeathResponse { is_registered },
        ))
    }

    /// Removes one of the `newcomers` if there are too many for the node that wants to join. In a turn. The reply is the removed
    /// node.
    ///
    /// # Errors
    /// [`ControllerError::NotActive`].
    pub fn decide_displacement(
        &mut self,
        now: &Situation<'_>,
        directory: DirectoryId,
        has_stored: impl Fn(NodeId) -> bool,
    ) -> Result<Decision<Option<NodeId>>, ControllerError> {
        self.take_turn(now)?;
        let (newcomers, session_ms) = (&self.memory.newcomers, self.settings.session_ms);
        Ok(newcomers.displace(now, session_ms, directory, has_stored))
    }
}
