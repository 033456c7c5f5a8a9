//! Distinguishes a copy of a running broker's data directory from the directory of a broker that has just lost power.
//!
//! Neither proves that the registered incarnation has ended, so both wait for the end of its session. But a copy lacks
//! what the original acknowledges meanwhile, and must not take over when the original stops. Time cannot tell the two
//! apart, because the heartbeats of a dead process may arrive late. So the controller writes an entry to the metadata
//! log when it first refuses a process. If the registered incarnation applies that entry, both ran at the same time,
//! and the lock of a directory admits only one.
//!
//! A copy that is first started after the original's last heartbeat cannot be told from a backup.

use std::collections::BTreeMap;

use highwater_protocol::ids::{IncarnationId, NodeId, StartNumber};
use highwater_protocol::messages::RegisterBrokerRequest;

use crate::controller::broker_registry::BrokerRegistry;
use crate::controller::{ControllerError, Decision, Registered};

/// The most waiting processes to remember for one node.
const CLAIMS_MAX: usize = 8;

/// A process that waits for the session of the registered incarnation to end.
#[derive(Debug, Clone, Copy)]
struct Claim {
    incarnation: IncarnationId,
    /// Its start number when it began to wait.
    start: StartNumber,
    /// The end of the metadata log at that time.
    index: u64,
}

/// The waiting processes of each node.
#[derive(Debug, Clone, Default)]
pub(super) struct Claims(BTreeMap<NodeId, Vec<Claim>>);

impl Claims {
    /// Notes a process that waits, when the metadata log ends at `index`. Returns whether it is a new one.
    pub(super) fn note(
        &mut self,
        registry: &BrokerRegistry,
        request: &RegisterBrokerRequest,
        index: u64,
    ) -> bool {
        if self.of(request).is_some() {
            return false;
        }
        let claims = self.0.entry(request.node_id).or_default();
        if claims.len() >= CLAIMS_MAX {
            claims.remove(0);
        }
        claims.push(Claim {
            incarnation: request.incarnation,
            start: request.start,
            index: index.max(applied_by_registered(registry, request)),
        });
        true
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// The response to a process that is known to run on a copy; `None` for any other. It is first told that its start is
    /// outdated, so that it withdraws what its directory attests, and then refused for good.
    pub(super) fn response_to_copy(
        &self,
        registry: &BrokerRegistry,
        request: &RegisterBrokerRequest,
    ) -> Option<Result<Decision<Registered>, ControllerError>> {
        let applied = applied_by_registered(registry, request);
        let claim = self.of(request).filter(|claim| applied > claim.index)?;
        Some(if request.start == claim.start {
            Ok(Decision::nothing(Registered::Outdated { by: claim.start }))
        } else {
            Err(ControllerError::CopiedDirectory {
                node_id: request.node_id,
            })
        })
    }

    fn of(&self, request: &RegisterBrokerRequest) -> Option<&Claim> {
        let mut claims = self.0.get(&request.node_id)?.iter();
        claims.find(|claim| claim.incarnation == request.incarnation)
    }
}

/// How far the registered incarnation of the request's node has applied the metadata log.
fn applied_by_registered(registry: &BrokerRegistry, request: &RegisterBrokerRequest) -> u64 {
    let vitals = registry.vitals(request.node_id);
    vitals.map_or(0, |vitals| vitals.metadata_index)
}
