//! What the active controller knows about the brokers without writing it to the metadata log: the last
//! heartbeat of each, and the state that it reported.
//!
//! All times are milliseconds of one monotonic clock of the controller's process, which also counts while the
//! machine is suspended. A controller that becomes active gives every broker a full session from then on: it
//! cannot know how much of the old session is left, and if it fenced too early, the lease of an old leader
//! could overlap with a new leader.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::{IncarnationId, NodeId, TopicId};
use highwater_protocol::messages::BrokerHeartbeatRequest;

use crate::metadata::image::{ClusterImage, TopicImage};

/// State of a broker according to its last heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerVitals {
    /// Time of the last heartbeat, or when the broker was given its session if that is later; ms.
    pub last_seen_ms: u64,
    /// Like `last_seen_ms`, but a suspension of the controller does not advance it.
    last_heard_ms: u64,
    /// Whether the broker has sent a heartbeat since this controller became active.
    pub has_reported: bool,
    /// How far it has applied the metadata log.
    pub metadata_index: u64,
    /// Bytes of its record data.
    pub log_bytes: u64,
    /// Free bytes of its disk; `None` before its first heartbeat.
    pub disk_free_bytes: Option<u64>,
    /// Size of its disk in bytes; `None` before its first heartbeat.
    pub disk_total_bytes: Option<u64>,
    /// Whether the session has not been ended. It may still have expired.
    has_session: bool,
    /// Whether the broker was fenced for its silence or death, and has neither sent a heartbeat nor registered since.
    is_given_up: bool,
    /// Time of the last heartbeat that found the broker fenced, in ms. For an active broker, that is when it came back.
    returned_ms: Option<u64>,
    /// Position in the metadata log of the last change that took leaderships or ISR memberships from the
    /// broker while it shuts down.
    left_at: u64,
    /// While the broker shuts down: how many partitions it leads, and since which position in the metadata log at the latest.
    led: Option<(usize, u64)>,
}

/// The sessions of all brokers.
#[derive(Debug, Clone, Default)]
pub struct BrokerRegistry {
    brokers: BTreeMap<NodeId, BrokerVitals>,
    activated_ms: u64,
    /// Per fenced broker that sends heartbeats: how far it must apply the metadata log before it is unfenced.
    to_apply: BTreeMap<NodeId, u64>,
    /// Per topic that became `synced`: how far the brokers that hold it must apply the metadata log before
    /// the topic is settled.
    to_settle: BTreeMap<TopicId, u64>,
    /// Brokers whose fencing is decided but not yet durable.
    being_fenced: BTreeSet<NodeId>,
}

impl BrokerRegistry {
    /// Resets the registry when this node becomes the active controller. Every registered broker gets a full
    /// session, except an earlier incarnation of `me`: this process (`incarnation`) now holds its data
    /// directory, so it cannot be running.
    pub fn activate(
        &mut self,
        image: &ClusterImage,
        me: NodeId,
        incarnation: IncarnationId,
        now_ms: u64,
    ) {
        *self = Self {
            activated_ms: now_ms,
            ..Self::default()
        };
        for (id, broker) in image.brokers() {
            if let Some(registration) = &broker.registration {
                let vitals = BrokerVitals {
                    has_session: id != me || registration.incarnation == incarnation,
                    ..BrokerVitals::unknown(now_ms)
                };
                self.brokers.insert(id, vitals);
            }
        }
    }

    /// This controller was suspended, so missing heartbeats in that time mean nothing: every broker with a
    /// session gets a full one from now on. Fencing later than necessary is always safe.
    pub fn stood_still(&mut self, now_ms: u64) {
        self.activated_ms = self.activated_ms.max(now_ms);
        for vitals in self.brokers.values_mut().filter(|one| one.has_session) {
            vitals.last_seen_ms = vitals.last_seen_ms.max(now_ms);
        }
    }

    /// A broker was registered: its session begins.
    pub fn registered(&mut self, node: NodeId, now_ms: u64) {
        let vitals = BrokerVitals {
            has_reported: true,
            ..BrokerVitals::unknown(now_ms)
        };
        self.brokers.insert(node, vitals);
        self.to_apply.remove(&node);
        self.being_fenced.remove(&node);
    }

    /// A broker is about to be fenced for its silence or death; the decision is not durable yet. Its session is over,
    /// unless it sends another heartbeat.
    pub fn fencing(&mut self, node: NodeId) {
        self.ended(node);
        self.fencing_early(node);
    }

    /// As [`Self::fencing`], but the session goes on: the broker may only have paused, and no other process may take its
    /// place yet.
    pub fn fencing_early(&mut self, node: NodeId) {
        self.to_apply.remove(&node);
        self.being_fenced.insert(node);
        if let Some(vitals) = self.brokers.get_mut(&node) {
            vitals.is_given_up = true;
        }
    }

    /// Whether a broker was fenced for its silence or death, and has not been heard since.
    #[must_use]
    pub fn is_given_up(&self, node: NodeId) -> bool {
        self.vitals(node).is_some_and(|vitals| vitals.is_given_up)
    }

    /// The image has the outcome of every decision, so no broker is about to be fenced.
    pub fn nothing_in_flight(&mut self) {
        self.being_fenced.clear();
    }

    /// Whether a broker is about to be fenced. Its heartbeats must not be answered before that is done: a
    /// response based on the current image would renew its lease, although other brokers are about to lead its
    /// partitions.
    #[must_use]
    pub fn is_being_fenced(&self, node: NodeId) -> bool {
        self.being_fenced.contains(&node)
    }

    /// Whether a fenced broker has applied its fencing, so that it may be unfenced. Otherwise, with a lease,
    /// it would go on serving partitions that other brokers lead by now. Called for each heartbeat of the
    /// broker; `applied_index` is the position of an image in which the broker is fenced. The first such
    /// position counts: a broker that is always a little behind a busy log must still get in.
    pub fn has_applied_fence(
        &mut self,
        node: NodeId,
        metadata_index: u64,
        applied_index: u64,
    ) -> bool {
        metadata_index >= *self.to_apply.entry(node).or_insert(applied_index)
    }

    /// A position in the metadata log after which the broker has lost no leadership. `applied_index` is that of `image`.
    ///
    /// A broker that shuts down gains no leadership, so it has lost none while their number is the same. The first such
    /// position counts: a broker that is always a little behind a busy log must still get out.
    pub fn deposed_at(&mut self, image: &ClusterImage, node: NodeId, applied_index: u64) -> u64 {
        let is_leaving = image.broker(node).is_some_and(|one| one.shutting_down);
        let Some(vitals) = self.brokers.get_mut(&node).filter(|_| is_leaving) else {
            return applied_index;
        };
        let partitions = image.all_partitions();
        let leads = partitions.filter(|one| one.leader == Some(node)).count();
        vitals.led.take_if(|(known, _)| *known != leads);
        vitals.led.get_or_insert((leads, applied_index)).1
    }

    /// A topic is about to become `synced`. A broker that has applied an earlier change of this kind has not
    /// applied this one.
    pub fn becomes_synced(&mut self, topic: TopicId) {
        self.to_settle.remove(&topic);
    }

    /// Forgets the topics that were deleted before they were settled: nobody asks for them again.
    pub(crate) fn forget_deleted_topics(&mut self, image: &ClusterImage) {
        self.to_settle
            .retain(|topic, _| image.topic_by_id(*topic).is_some());
    }

    /// Whether every broker that holds a replica of a topic has applied the topic's change. The position to
    /// reach is `applied_index` of the first call. Call this again until it returns `true`, and then no more:
    /// see [`settle_topics`](crate::controller::settle_topics).
    pub fn holders_have_applied(&mut self, topic: &TopicImage, applied_index: u64) -> bool {
        let index = *self.to_settle.entry(topic.id).or_insert(applied_index);
        let mut holders = topic
            .partitions
            .iter()
            .flat_map(|partition| &partition.replicas);
        let have_applied = holders.all(|node| self.has_applied(*node, index));
        if have_applied {
            self.to_settle.remove(&topic.id);
        }
        have_applied
    }

    /// Renews the session of a broker after a heartbeat of its current incarnation. Call this when the
    /// heartbeat arrives, before it is queued: an overloaded controller must not fence brokers for its own
    /// delay.
    pub fn touch(&mut self, heartbeat: &BrokerHeartbeatRequest, now_ms: u64) {
        let vitals = self
            .brokers
            .entry(heartbeat.node_id)
            .or_insert_with(|| BrokerVitals::unknown(now_ms));
        vitals.last_seen_ms = vitals.last_seen_ms.max(now_ms);
        vitals.last_heard_ms = vitals.last_heard_ms.max(now_ms);
        // A broker that was allowed to stop has no session any more, even if it sends heartbeats until it
        // exits.
        vitals.has_session |= !heartbeat.wants_shutdown;
        vitals.has_reported = true;
        vitals.is_given_up = false;
        vitals.metadata_index = vitals.metadata_index.max(heartbeat.metadata_index);
        vitals.log_bytes = heartbeat.log_bytes;
        // The first heartbeats of a broker are sent before it has measured its disk.
        let is_measured = heartbeat.disk_total_bytes > 0;
        vitals.disk_free_bytes = is_measured.then_some(heartbeat.disk_free_bytes);
        vitals.disk_total_bytes = is_measured.then_some(heartbeat.disk_total_bytes);
    }

    /// A fenced broker has sent a heartbeat, which may unfence it.
    pub(crate) fn returns(&mut self, node: NodeId, now_ms: u64) {
        if let Some(vitals) = self.brokers.get_mut(&node) {
            vitals.returned_ms = Some(now_ms);
        }
    }

    /// Time since this controller unfenced an active broker, in ms; `None` if an earlier controller did that.
    pub(crate) fn back_for_ms(&self, node: NodeId, now_ms: u64) -> Option<u64> {
        Some(now_ms.saturating_sub(self.vitals(node)?.returned_ms?))
    }

    /// A broker is not fenced. When it is fenced again, it has to apply that fencing too.
    pub fn is_unfenced(&mut self, node: NodeId) {
        self.to_apply.remove(&node);
    }

    /// Unfenced brokers without a heartbeat for a whole session timeout, by id.
    #[must_use]
    pub fn expired(
        &self,
        image: &ClusterImage,
        now_ms: u64,
        session_timeout_ms: u64,
    ) -> Vec<NodeId> {
        self.unfenced_brokers(image)
            .filter(|(_, seen_ms)| now_ms.saturating_sub(*seen_ms) >= session_timeout_ms)
            .map(|(id, _)| id)
            .collect()
    }

    /// Unfenced brokers, each with the time of its last heartbeat.
    fn unfenced_brokers<'a>(
        &'a self,
        image: &'a ClusterImage,
    ) -> impl Iterator<Item = (NodeId, u64)> + 'a {
        image
            .brokers()
            .filter(|(_, broker)| broker.registration.is_some() && !broker.fenced)
            .map(|(id, _)| {
                let seen_ms = self.brokers.get(&id).map(|vitals| vitals.last_seen_ms);
                (id, seen_ms.unwrap_or(self.activated_ms))
            })
    }

    /// The session of a broker ended because the broker was allowed to stop. Its next incarnation need not
    /// wait for the session to expire.
    pub fn ended(&mut self, node: NodeId) {
        if let Some(vitals) = self.brokers.get_mut(&node) {
            vitals.has_session = false;
        }
    }

    /// A node was removed from the cluster.
    pub fn removed(&mut self, node: NodeId) {
        self.brokers.remove(&node);
        self.to_apply.remove(&node);
        self.being_fenced.remove(&node);
    }

    /// Whether another incarnation of this node may still be running, because its session has not expired. An
    /// input of `register_broker`.
    #[must_use]
    pub fn has_live_session_of_another(
        &self,
        image: &ClusterImage,
        node: NodeId,
        incarnation: IncarnationId,
        now_ms: u64,
        session_timeout_ms: u64,
    ) -> bool {
        let is_another = image
            .broker(node)
            .and_then(|broker| broker.registration.as_ref())
            .is_some_and(|registration| registration.incarnation != incarnation);
        is_another && self.is_alive(node, now_ms, session_timeout_ms)
    }

    /// Whether a broker's session has not expired.
    #[must_use]
    pub fn is_alive(&self, node: NodeId, now_ms: u64, session_timeout_ms: u64) -> bool {
        self.brokers.get(&node).is_some_and(|vitals| {
            vitals.has_session && now_ms.saturating_sub(vitals.last_seen_ms) < session_timeout_ms
        })
    }

    /// Time since the last heartbeat of a broker, in ms; `None` if this controller never received one. A suspension of the
    /// controller counts too: it extends the sessions, but does not show that a broker is still there.
    #[must_use]
    pub fn silent_ms(&self, node: NodeId, now_ms: u64) -> Option<u64> {
        self.brokers
            .get(&node)
            .filter(|vitals| vitals.has_reported)
            .map(|vitals| now_ms.saturating_sub(vitals.last_heard_ms))
    }

    /// The active brokers that have sent no heartbeat after `since_ms`, by id.
    #[must_use]
    pub fn silent_since(&self, image: &ClusterImage, since_ms: u64) -> Vec<NodeId> {
        let was_heard = |id: &NodeId| {
            let vitals = self.brokers.get(id);
            vitals.is_some_and(|vitals| vitals.has_reported && vitals.last_heard_ms > since_ms)
        };
        let active = image.brokers().filter(|(_, broker)| broker.is_active());
        active
            .map(|(id, _)| id)
            .filter(|id| !was_heard(id))
            .collect()
    }

    /// State of a broker.
    #[must_use]
    pub fn vitals(&self, node: NodeId) -> Option<&BrokerVitals> {
        self.brokers.get(&node)
    }

    /// Whether every active broker except `leaving` has applied, according to its heartbeats, all changes
    /// that took something from `leaving`: then no broker expects it to lead or follow any more, and it may
    /// stop. `index` is the position in the metadata log of the changes by its last heartbeat; 0 if there
    /// were none.
    pub fn have_applied(&mut self, image: &ClusterImage, leaving: NodeId, index: u64) -> bool {
        let Some(vitals) = self.brokers.get_mut(&leaving) else {
            return false;
        };
        vitals.left_at = vitals.left_at.max(index);
        let left_at = vitals.left_at;
        image
            .brokers()
            .filter(|(id, broker)| *id != leaving && broker.is_active())
            .all(|(id, _)| self.has_applied(id, left_at))
    }

    /// Whether a broker has reported that it has applied the metadata log up to `index`.
    pub(crate) fn has_applied(&self, node: NodeId, index: u64) -> bool {
        let vitals = self.vitals(node);
        vitals.is_some_and(|vitals| vitals.metadata_index >= index)
    }
}

impl BrokerVitals {
    fn unknown(now_ms: u64) -> Self {
        Self {
            last_seen_ms: now_ms,
            last_heard_ms: now_ms,
            has_reported: false,
            metadata_index: 0,
            log_bytes: 0,
            disk_free_bytes: None,
            disk_total_bytes: None,
            has_session: true,
            is_given_up: false,
            returned_ms: None,
            left_at: 0,
            led: None,
        }
    }
}

#[cfg(test)]
#[path = "broker_registry_tests.rs"]
mod tests;
