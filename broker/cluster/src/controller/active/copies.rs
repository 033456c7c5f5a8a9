//! Distinguishes a copy of a running broker's data directory from the directory of a broker that has just lost power.
//!
//! Neither proves that the registered incarnation has ended, so both wait for the end of its session. But a copy lacks
//! what the original acknowledges meanwhile, and must not take over when the original stops. Time cannot tell the two
//! apart, because the heartbeats of a dead process may arrive late. So the controller writes an entry to the metadata
//! log when it first refuses a process. If the registered incarnation applies that entry, both ran at the same time,
//! and the lock of a directory admits only one.
//!
//! A copy that is first started after the original's last heartbeat cannot be told from a backup.

use highwater_protocol::ids::{IncarnationId, StartNumber};
use highwater_protocol::messages::RegisterBrokerRequest;

use super::{ActiveController, Situation};
use crate::controller::{ControllerError, Decision, Registered};

/// The most waiting processes to remember for one node.
const CLAIMS_MAX: usize = 8;

/// A process that waits for the session of the registered incarnation to end.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim {
    incarnation: IncarnationId,
    /// Its start number when it began to wait.
    start: StartNumber,
    /// The end of the metadata log at that time.
    index: u64,
}

impl ActiveController {
    /// Notes that a registration was refused with [`ControllerError::DuplicateBroker`]. In a turn. The first refusal of a
    /// process results in a record that changes nothing.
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
        let is_new = is_waiting && self.claim_of(request).is_none();
        let Some(broker) = now.image.broker(node).filter(|_| is_new) else {
            return Ok(Decision::nothing(()));
        };
        let claim = Claim {
            incarnation: request.incarnation,
            start: request.start,
            index: now.index.max(self.applied_by_registered(request)),
        };
        let claims = self.memory.claims.entry(node).or_default();
        if claims.len() >= CLAIMS_MAX {
            claims.remove(0);
        }
        claims.push(claim);
        Ok(Decision::one(broker.changed(node, |_| {}), ()))
    }

    /// The answer to a process that is known to run on a copy; `None` for any other. It is first told that its start is
    /// outdated, so that it withdraws what its directory vouches for, and then refused for good.
    pub(super) fn answer_to_copy(
        &self,
        request: &RegisterBrokerRequest,
    ) -> Option<Result<Decision<Registered>, ControllerError>> {
        let applied = self.applied_by_registered(request);
        let claim = self
            .claim_of(request)
            .filter(|claim| applied > claim.index)?;
        Some(if request.start == claim.start {
            Ok(Decision::nothing(Registered::Outdated { by: claim.start }))
        } else {
            Err(ControllerError::CopiedDirectory {
                node_id: request.node_id,
            })
        })
    }

    fn claim_of(&self, request: &RegisterBrokerRequest) -> Option<&Claim> {
        let mut claims = self.memory.claims.get(&request.node_id)?.iter();
        claims.find(|claim| claim.incarnation == request.incarnation)
    }

    /// How far the registered incarnation of the request's node has applied the metadata log.
    fn applied_by_registered(&self, request: &RegisterBrokerRequest) -> u64 {
        let vitals = self.memory.registry.vitals(request.node_id);
        vitals.map_or(0, |vitals| vitals.metadata_index)
    }
}
