//! Brokers that fail together leave the ISR together.
//!
//! A replica that leaves an ISR which is still large enough is no longer eligible. If the brokers of a partition left one
//! by one after a loss of power, only the last ones would be candidates for its next election, and the absence of one of
//! these would leave no log to compare with.
//!
//! So the fencing of a broker that has failed is deferred while another one is *overdue*, and the ISR is large enough only
//! with that one. When it sends a heartbeat or fails too, all that have failed are fenced in one decision. An early fencing
//! applies the same test to the brokers that have not answered as grantors. A controlled shutdown is in no hurry, so it also
//! waits for the brokers that have not been heard since it began.
//!
//! The wait ends after one session. Nobody is overdue in the first moments of a network split. A broker that is killed and started
//! again in those moments is fenced all the same, because writes stand still until then. Its replicas can thus lose their
//! eligibility.

use std::collections::BTreeSet;

use highwater_protocol::ids::NodeId;
use highwater_protocol::metadata_record::MetadataRecord;

use super::presence::{self, Contact, Session};
use super::{ActiveController, Situation};
use crate::controller::fence_brokers;
use crate::metadata::image::ClusterImage;
use crate::placement::reassignment::partitions_of;

impl ActiveController {
    /// Whether a fencing is deferred. The periodic work should then run often, because it makes that decision.
    #[must_use]
    pub const fn is_deferring_fencing(&self) -> bool {
        self.memory.deferred_since_ms.is_some()
    }

    /// The unfenced brokers that can have no lease: their session has expired, or their process has ended.
    pub(super) fn failed_brokers(&self, now: &Situation<'_>) -> BTreeSet<NodeId> {
        let (registry, session_ms) = (&self.memory.registry, self.settings.session_ms);
        let ended = now.image.brokers().filter(|(node, broker)| {
            let is_dead = broker
                .epoch()
                .is_some_and(|epoch| self.dead.contains(*node, epoch));
            let is_replaced = self.memory.replaced.contains(node)
                && presence::of(self, now, *node).session == Session::Ended;
            !broker.fenced && (is_dead || is_replaced)
        });
        let expired = registry.expired(now.image, self.memory.round_began_ms, session_ms);
        ended.map(|(node, _)| node).chain(expired).collect()
    }

    /// Whether the fencing of `failed` has to wait for other brokers. It waits for at most a session.
    pub(super) fn defers_fencing(
        &mut self,
        now: &Situation<'_>,
        failed: &BTreeSet<NodeId>,
    ) -> bool {
        let since_ms = self.memory.deferred_since_ms.unwrap_or(now.now_ms);
        // Sessions expire only with a round of periodic work, so the wait must not end between two rounds.
        let waited_ms = self.memory.round_began_ms.saturating_sub(since_ms);
        let defers = !failed.is_empty()
            && waited_ms < self.settings.session_ms
            && loses_candidates(now.image, failed, &self.overdue_brokers(now, failed));
        self.memory.deferred_since_ms = defers.then_some(since_ms);
        defers
    }

    /// The records that fence `failed`.
    pub(super) fn fence_together(
        &mut self,
        now: &Situation<'_>,
        failed: &BTreeSet<NodeId>,
    ) -> Vec<MetadataRecord> {
        for node in failed {
            self.memory.registry.fencing(*node);
        }
        fence_brokers(now.image, failed)
    }

    /// Whether a broker that shuts down must stay in its ISRs until other brokers are heard or fenced.
    ///
    /// Nobody is overdue in the first moments of a network split. So an active broker counts only when it has applied
    /// `deposed_at`, which is not before the start of the shutdown once the image has that. A broker that shuts down too need
    /// not apply it, because it may have stopped already.
    pub(super) fn defers_shutdown(
        &self,
        now: &Situation<'_>,
        node: NodeId,
        deposed_at: u64,
    ) -> bool {
        let leaving = BTreeSet::from([node]);
        let has_begun = now.image.broker(node).is_some_and(|one| one.shutting_down);
        let mut awaited = self.overdue_brokers(now, &leaving);
        for (other, broker) in now.image.brokers() {
            let is_heard = has_begun && self.memory.registry.has_applied(other, deposed_at);
            if other != node && other != self.me && broker.is_active() && !is_heard {
                awaited.insert(other);
            }
        }
        loses_candidates(now.image, &leaving, &awaited)
    }

    /// The unfenced brokers that were not heard lately and have not failed yet.
    fn overdue_brokers(&self, now: &Situation<'_>, failed: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let overdue = now.image.brokers().filter(|(node, broker)| {
            let registration = broker.registration.as_ref();
            let is_this_process =
                registration.is_some_and(|one| one.incarnation == self.incarnation);
            !(broker.fenced || is_this_process || failed.contains(node))
                && presence::of(self, now, *node).contact != Contact::Recent
        });
        overdue.map(|(node, _)| node).collect()
    }
}

/// Whether one of `failed` would be eligible somewhere if it left the ISR together with `overdue`, but not if it left now.
pub(super) fn loses_candidates(
    image: &ClusterImage,
    failed: &BTreeSet<NodeId>,
    overdue: &BTreeSet<NodeId>,
) -> bool {
    !overdue.is_empty()
        && partitions_of(image).any(|(topic, _, partition)| {
            let isr = &partition.isr;
            let among =
                |nodes: &BTreeSet<NodeId>| isr.iter().filter(|node| nodes.contains(node)).count();
            let isr_min = usize::from(topic.isr_min.max(1));
            let remaining = isr.len() - among(failed);
            remaining < isr.len() && remaining >= isr_min && remaining - among(overdue) < isr_min
        })
}
