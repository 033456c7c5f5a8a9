//! The producer id that the cluster has assigned.

use std::sync::Arc;

use highwater_protocol::ids::ProducerId;
use highwater_protocol::messages::InitProducerIdRequest;
use parking_lot::Mutex;
use tracing::{debug, warn};

use super::core::ProducerCore;
use super::periodic_work;
use super::sequences::Identity;
use crate::error::RequestError;

/// The producer id for new partitions, once there is one.
#[derive(Debug, Default)]
pub(super) struct IdentityCell {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Identity>,
    asking: bool,
}

impl IdentityCell {
    pub(super) fn set(&self, identity: Option<Identity>) {
        self.state.lock().current = identity;
    }

    /// The producer id, unless it is the given used-up one.
    pub(super) fn current(&self, used_up: Option<ProducerId>) -> Option<Identity> {
        let mut state = self.state.lock();
        if used_up.is_some() && state.current.map(|identity| identity.id) == used_up {
            state.current = None;
        }
        state.current
    }
}

/// Requests a producer id unless there is one. Only one request runs at a time. A transactional producer gets its identity
/// from its coordinator.
pub(super) fn ask(core: &Arc<ProducerCore>) {
    if core.transactional_id.is_some() {
        return;
    }
    {
        let mut state = core.identity.state.lock();
        if state.current.is_some() || std::mem::replace(&mut state.asking, true) {
            return;
        }
    }
    let asking = Arc::clone(core);
    core.client.spawn(move || request_id(Arc::clone(&asking)));
}

async fn request_id(core: Arc<ProducerCore>) {
    let request = InitProducerIdRequest { reserved: false };
    match core.client.ask_any(&request).await {
        Ok(response) => {
            debug!(producer = %response.producer_id, "got a producer id");
            core.identity.set(Some(Identity {
                id: response.producer_id,
                epoch: response.producer_epoch,
            }));
        }
        Err(error) => failed(&core, &error).await,
    }
    core.identity.state.lock().asking = false;
    core.periodic_work.wake();
}

async fn failed(core: &Arc<ProducerCore>, error: &RequestError) {
    if error.is_retriable() {
        debug!(%error, "cannot get a producer id yet");
        tokio::time::sleep(core.options.backoff.wait(2)).await;
    } else {
        // Never continue without the id: records could be stored twice.
        warn!(%error, "cannot get a producer id");
        periodic_work::fail_without_identity(core, error);
    }
}
