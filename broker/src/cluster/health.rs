//! What this broker knows about the links and disks of the cluster. `broker/cluster/src/liveness/health.rs` has the rules, and
//! `membership/probes.rs` does the measuring.

use std::sync::Arc;

use highwater_cluster::liveness::health::{Facts, Monitor, Outlook, Presence, Stance};
use highwater_protocol::ids::{IncarnationId, NodeId};
use highwater_protocol::messages::BrokerHeartbeatResponse;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::lease::{Lease, now};
use super::metadata::Metadata;

/// See the module.
#[derive(Debug)]
pub(crate) struct Health {
    monitor: Mutex<Monitor>,
    presence: Mutex<Presence>,
    outlook: watch::Sender<Arc<Outlook>>,
}

impl Health {
    pub(crate) fn new(me: NodeId, incarnation: IncarnationId, session_ms: u64) -> Self {
        Self {
            monitor: Mutex::new(Monitor::new(me, incarnation, session_ms)),
            presence: Mutex::new(Presence::new(session_ms)),
            outlook: watch::Sender::default(),
        }
    }

    /// The measurements.
    pub(crate) fn monitor(&self) -> MutexGuard<'_, Monitor> {
        self.monitor.lock()
    }

    /// The outlook of the latest round.
    pub(crate) fn outlook(&self) -> Arc<Outlook> {
        Arc::clone(&self.outlook.borrow())
    }

    /// Watches the outlook. It is renewed in every round, whether it has changed or not.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Outlook>> {
        self.outlook.subscribe()
    }

    /// Ends a round. Returns the outlook of the round before it.
    pub(crate) fn publish(&self, outlook: Arc<Outlook>) -> Arc<Outlook> {
        self.outlook.send_replace(outlook)
    }

    /// A heartbeat was answered.
    pub(crate) fn on_response(&self, response: &BrokerHeartbeatResponse, metadata: &Metadata) {
        let applied = metadata.leaderships_given_up();
        self.presence.lock().on_response(response, applied, now());
    }

    /// How this broker presents itself now.
    pub(crate) fn stance(&self, lease: &Lease, metadata: &Metadata) -> Stance {
        let facts = Facts {
            applied: metadata.leaderships_given_up(),
            published: metadata.index(),
            lease: &lease.state(),
            outlook: &self.outlook(),
        };
        self.presence.lock().stance(facts, now())
    }
}
