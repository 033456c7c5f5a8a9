//! Incarnations that are known to be dead, because the next process holds the lock of their data directory.
//!
//! A session exists to outlast the lease of a broker that may still answer clients. A dead process answers nobody, so it
//! is fenced at once, unless others may have failed with it (`joint_fencing`). The report says nothing about what the
//! process has lost: the registration decides that.
//!
//! The new process reports the death before it recovers its logs, so the failover waits neither for the session nor for that
//! recovery. Only a report that names the registered incarnation counts. So a late or repeated one is harmless, and a lost one
//! costs only time.
//!
//! The proof is that the last incarnation held the lock in this boot and in this very directory. After a reboot or in a copy of the
//! directory there is no report, because the disk may have been cloned from a broker that still runs. A virtual machine that is
//! cloned with its memory defeats the proof.
//!
//! A death is remembered only in memory. That is enough, because a later controller unfences a broker only if it has applied its
//! own fencing, which the dead process never saw.

use highwater_protocol::ids::{BrokerEpoch, NodeId};
use highwater_protocol::messages::{ReportDeathRequest, ReportDeathResponse};

use super::{ActiveController, Situation};
use crate::controller::{ControllerError, Decision};
use crate::metadata::image::BrokerImage;
use crate::mutant::{Mutant, mutate};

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
        let reported_ms = self.death_reported_ms(node, epoch).unwrap_or(now.now_ms);
        self.dead.insert(node, (epoch, reported_ms));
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

    /// Whether an incarnation is known to be dead. Its last heartbeats may still arrive, and must neither renew its
    /// session nor unfence it: if it was fenced before it died, it has applied that fencing.
    pub(super) fn is_dead(&self, node: NodeId, epoch: BrokerEpoch) -> bool {
        self.death_reported_ms(node, epoch).is_some()
    }

    /// When the death of an incarnation was first reported here. Every start that fails before it registers repeats the report.
    pub(super) fn death_reported_ms(&self, node: NodeId, epoch: BrokerEpoch) -> Option<u64> {
        let (dead, reported_ms) = self.dead.get(&node)?;
        (*dead == epoch).then_some(*reported_ms)
    }
}
