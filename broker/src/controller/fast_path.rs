//! Keeps heartbeats from waiting for the policy. `broker/cluster/src/controller/active/fast_path.rs` decides which of them can be
//! answered without it.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use highwater_cluster::controller::active::{ActiveController, FastPath, Situation};
use highwater_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

use super::{ChangeError, Controller, LOCK_RETRY, millis};

/// The response to a heartbeat; `None` if it has to be decided in a turn.
type Heard = Result<Option<BrokerHeartbeatResponse>, ChangeError>;

impl Controller {
    /// Does work on the locked policy whose cost may grow with the cluster.
    pub(super) fn with_fast_path<R>(
        &self,
        policy: &mut ActiveController,
        now: &Situation<'_>,
        work: impl FnOnce(&mut ActiveController, &Situation<'_>) -> R,
    ) -> R {
        let fast_path = FastPath::begin(policy, now, self.settings.cluster.failover().map(millis));
        *self.fast_path.lock() = Some(fast_path);
        // Even after a panic, the next decision must know of every lease.
        let done = catch_unwind(AssertUnwindSafe(|| work(policy, now)));
        let fast_path = self.fast_path.lock().take();
        if let Some(fast_path) = fast_path {
            fast_path.end(policy);
        }
        done.unwrap_or_else(|panic| resume_unwind(panic))
    }

    /// Hands a heartbeat to the policy, or to its fast path.
    pub(super) async fn hear(&self, request: &BrokerHeartbeatRequest) -> Heard {
        loop {
            if let Some(heard) = self.try_to_hear(request) {
                return heard;
            }
            tokio::time::sleep(LOCK_RETRY).await;
        }
    }

    /// The image is taken under the lock of whichever answers, so no fencing can be decided in between.
    fn try_to_hear(&self, request: &BrokerHeartbeatRequest) -> Option<Heard> {
        if let Some(mut policy) = self.policy.try_lock() {
            // The heartbeat of a broker that returns or shuts down visits all partitions.
            let heard = self.ask(&mut policy, |policy, now| {
                self.with_fast_path(policy, now, |policy, now| policy.on_heartbeat(now, request))
            });
            return Some(heard.map_err(ChangeError::from));
        }
        let mut locked = self.fast_path.lock();
        let fast_path = locked.as_mut()?;
        let response = self.in_situation(|now| fast_path.on_heartbeat(now, request))?;
        Some(Ok(Some(response)))
    }
}
