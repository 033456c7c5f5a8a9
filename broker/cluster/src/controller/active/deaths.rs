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

use std::collections::BTreeMap;

use highwater_protocol::ids::{BrokerEpoch, NodeId};

/// For each node: the last registered incarnation whose death was reported here, and the time of the first report in ms.
#[derive(Debug, Clone, Default)]
pub(super) struct Deaths(BTreeMap<NodeId, (BrokerEpoch, u64)>);

impl Deaths {
    pub(super) fn note(&mut self, node: NodeId, epoch: BrokerEpoch, now_ms: u64) {
        let reported_ms = self.reported_ms(node, epoch).unwrap_or(now_ms);
        self.0.insert(node, (epoch, reported_ms));
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    pub(super) fn incarnations(&self) -> impl Iterator<Item = (NodeId, BrokerEpoch)> {
        self.0.iter().map(|(node, (epoch, _))| (*node, *epoch))
    }

    /// Whether an incarnation is known to be dead. Its last heartbeats may still arrive, and must neither renew its
    /// session nor unfence it: if it was fenced before it died, it has applied that fencing.
    pub(super) fn contains(&self, node: NodeId, epoch: BrokerEpoch) -> bool {
        self.reported_ms(node, epoch).is_some()
    }

    /// When the death of an incarnation was first reported here. Every start that fails before it registers repeats the report.
    pub(super) fn reported_ms(&self, node: NodeId, epoch: BrokerEpoch) -> Option<u64> {
        let (dead, reported_ms) = self.0.get(&node)?;
        (*dead == epoch).then_some(*reported_ms)
    }
}
