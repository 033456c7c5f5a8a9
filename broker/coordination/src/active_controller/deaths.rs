//! Incarnations that are known to be dead, because the next process holds the lock of their data directory.
//!
//! A session exists to outlast the lease of a broker that may still answer clients. A dead process answers nobody, so it
//! is fenced at once. The report says nothing about what the process has lost: the registration decides that.

use highwater_protocol::ids::{BrokerEpoch, NodeId};
use highwater_protocol::messages::{ReportDeathRequest, ReportDeathResponse};

use super::{ActiveController, Situation};
use crate::cluster_image::BrokerImage;
use crate::controller::{ControllerError, Decision, fence_broker};
use crate::mutant::{self, Mutant};

impl ActiveController {
    /// Fences the registered incarnation of a node, if it is the one that the report names. In a turn. A report may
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
        let is_named = |epoch: &BrokerEpoch| {
            *epoch == report.broker_epoch || mutant::is_on(Mutant::DeathOfAnyIncarnation)
        };
        let broker = now.image.broker(node);
        let broker = broker.filter(|broker| broker.directory == report.directory);
        let Some(epoch) = broker.and_then(BrokerImage::epoch).filter(is_named) else {
            return Ok(Decision::nothing(ReportDeathResponse {
                is_registered: false,
            }));
        };
        let fenced = fence_broker(now.image, node, epoch)?;
        self.memory.registry.fencing(node);
        self.dead.insert(node, epoch);
        Ok(fenced.map(|()| ReportDeathResponse {
            is_registered: true,
        }))
    }

    /// Whether an incarnation is known to be dead. Its last heartbeats may still arrive, and must neither renew its
    /// session nor unfence it: if it was fenced before it died, it has applied that fencing.
    pub(super) fn is_dead(&self, node: NodeId, epoch: BrokerEpoch) -> bool {
        self.dead.get(&node) == Some(&epoch) && !mutant::is_on(Mutant::DeadUnfenced)
    }
}
