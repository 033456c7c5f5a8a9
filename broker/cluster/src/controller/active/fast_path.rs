//! Answers heartbeats while the policy is busy with a decision, which may visit all partitions.
//!
//! The response to a heartbeat that changes nothing depends on that decision only if it fences the sender. So the fast path answers only
//! brokers that no decision of its moment can fence for their silence, and the policy learns of these heartbeats before it decides
//! again. The outcome is the same as if they had arrived between the decision and its commit.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::{ActiveController, Situation};
use crate::controller::heartbeat;

/// Stands in for the policy during one decision.
#[derive(Debug)]
pub struct FastPath {
    term: u64,
    session_ms: u64,
    /// The brokers that it may answer.
    brokers: BTreeSet<NodeId>,
    /// The last heartbeat that it has answered for each of them, with its time in ms.
    heard: BTreeMap<NodeId, (BrokerHeartbeatRequest, u64)>,
}

impl FastPath {
    /// The fast path for one decision, which must be based on `now` too, and be followed by [`Self::end`].
    /// `failover_ms` is the timeout of [`ActiveController::suspects`], if brokers are fenced early.
    #[must_use]
    pub fn begin(policy: &ActiveController, now: &Situation<'_>, failover_ms: Option<u64>) -> Self {
        let (registry, session_ms) = (&policy.memory.registry, policy.settings.session_ms);
        let silence_ms = session_ms.min(failover_ms.unwrap_or(u64::MAX));
        let mut endangered = policy.failed_brokers(now);
        endangered.extend(registry.expired(now.image, now.now_ms, silence_ms));
        let is_safe = |node: &NodeId| {
            let may_be_fenced = endangered.contains(node) || registry.is_being_fenced(*node);
            now.term == Some(policy.term) && !may_be_fenced
        };
        let active = now.image.brokers().filter(|(_, one)| one.is_active());
        Self {
            term: policy.term,
            session_ms,
            brokers: active.map(|(node, _)| node).filter(is_safe).collect(),
            heard: BTreeMap::new(),
        }
    }

    /// Renews the sessions of the brokers that it has answered. Their leases would outlast their sessions otherwise.
    pub fn end(self, policy: &mut ActiveController) {
        for (node, (request, at_ms)) in self.heard {
            if !policy.dead.contains(node, request.broker_epoch) {
                policy.memory.registry.touch(&request, at_ms);
            }
        }
    }

    /// Like [`ActiveController::on_heartbeat`], with the same demands on the caller. `None`: the heartbeat must wait for the policy.
    pub fn on_heartbeat(
        &mut self,
        now: &Situation<'_>,
        request: &BrokerHeartbeatRequest,
    ) -> Option<BrokerHeartbeatResponse> {
        let node = request.node_id;
        // For an active broker without wishes, `heartbeat` visits only the partitions that the request names.
        let changes_nothing = now.term == Some(self.term)
            && self.brokers.contains(&node)
            && now.image.broker(node)?.is_active()
            && !(request.wants_fence || request.wants_shutdown)
            && heartbeat(now.image, request, now.index)
                .is_ok_and(|decision| decision.records.is_empty());
        if !changes_nothing {
            return None;
        }
        self.heard.insert(node, (request.clone(), now.now_ms));
        Some(BrokerHeartbeatResponse {
            fenced: false,
            may_shut_down: false,
            session_timeout_ms: u32::try_from(self.session_ms).unwrap_or(u32::MAX),
            metadata_index: now.index,
            medians: None,
        })
    }
}
