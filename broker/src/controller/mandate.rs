//! What a client had proved when its request was admitted.
//!
//! A request can wait long for its turn. Without a second look in that turn, a thief who keeps requests in flight could undo
//! the reset of the password that he has stolen, or the deletion of its user.

use std::sync::Arc;

use highwater_coordination::cluster_image::ClusterImage;

use crate::caller::Caller;

tokio::task_local! {
    /// Not an argument of each request's `carry_out`, so that none can forget to pass it on.
    static PRESENT: Mandate;
}

/// The client on whose behalf the controller decides.
#[derive(Debug, Clone)]
pub(crate) struct Mandate {
    caller: Arc<Caller>,
    was_administrator: bool,
}

impl Mandate {
    /// `image` is the one with which the request was admitted.
    pub(crate) fn new(caller: &Arc<Caller>, image: &ClusterImage) -> Self {
        Self {
            caller: Arc::clone(caller),
            was_administrator: caller.is_administrator(image),
        }
    }

    /// Makes all decisions of `work` depend on it.
    pub(crate) fn govern<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        PRESENT.scope(self, work)
    }

    /// That of the running request, if it is a client's.
    pub(super) fn present() -> Option<Self> {
        PRESENT.try_with(Self::clone).ok()
    }

    /// Whether the client is no longer what it was.
    pub(super) fn has_lapsed(&self, image: &ClusterImage) -> bool {
        self.caller.is_outdated(image)
            || self.was_administrator && !self.caller.is_administrator(image)
    }
}
