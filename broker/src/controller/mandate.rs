//! The credentials and permissions with which a client's request was admitted.
//!
//! A request can wait long for its turn. Without a second check in that turn, an attacker who keeps requests in flight could undo
//! the reset of a stolen password, the deletion of its user, or the removal of a rule.

use std::sync::Arc;

use highwater_cluster::metadata::authorizer::Acls;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::principal::Principal;
use parking_lot::Mutex;

use super::ChangeError;
use crate::auth::caller::Caller;

tokio::task_local! {
    /// Not an argument of each request's `carry_out`, so that none can forget to pass it on.
    static PRESENT: Arc<Mandate>;
}

/// Asks the rules that are applied now.
pub(crate) type IsAllowed = Box<dyn Fn() -> bool + Send + Sync>;

/// The client on whose behalf the controller decides.
pub(crate) struct Mandate {
    caller: Arc<Caller>,
    was_administrator: bool,
    /// `None` if rules do not restrict the caller.
    is_allowed: Option<IsAllowed>,
    /// The rules that have last allowed the request. A request with many parts has as many turns.
    allowed_by: Mutex<Option<Acls>>,
}

impl Mandate {
    /// `image` is the one with which the request was admitted.
    pub(crate) fn new(
        caller: Arc<Caller>,
        image: &ClusterImage,
        is_allowed: Option<IsAllowed>,
    ) -> Self {
        Self {
            was_administrator: caller.is_administrator(image),
            caller,
            is_allowed,
            allowed_by: Mutex::default(),
        }
    }

    /// Makes all decisions of `work` depend on it.
    pub(crate) fn govern<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        PRESENT.scope(Arc::new(self), work)
    }

    /// That of the running request, if it is a client's.
    pub(super) fn present() -> Option<Arc<Self>> {
        PRESENT.try_with(Arc::clone).ok()
    }

    /// The user of the running request, if it has logged in with neither a password nor a token of the cluster. For a user of the
    /// cluster that leaves only a certificate.
    pub(super) fn certified_user() -> Option<Arc<str>> {
        let caller = &Self::present()?.caller;
        match &caller.principal {
            Principal::User(name) if caller.proof.is_none() => Some(Arc::clone(name)),
            _ => None,
        }
    }

    /// Refuses a decision if the client has lost its credentials or its permissions. Called in the turn, with its image.
    pub(super) fn check(&self, image: &ClusterImage) -> Result<(), ChangeError> {
        let has_lapsed = self.caller.is_outdated(image)
            || self.was_administrator && !self.caller.is_administrator(image);
        if has_lapsed {
            return Err(ChangeError::MandateLapsed);
        }
        let (acls, mut allowed_by) = (image.security().acls(), self.allowed_by.lock());
        if let Some(is_allowed) = &self.is_allowed
            && !allowed_by.as_ref().is_some_and(|last| last.is_same(acls))
        {
            if !is_allowed() {
                return Err(ChangeError::PermissionWithdrawn);
            }
            *allowed_by = Some(acls.clone());
        }
        Ok(())
    }
}
