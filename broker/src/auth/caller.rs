//! The caller of a request.

use std::net::SocketAddr;
use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::{NodeId, Timestamp};
use highwater_protocol::masked::Masked;
use highwater_protocol::principal::Principal;

/// The authenticated identity of a connection's other end. The default is anonymous.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Caller {
    /// The user or node.
    pub(crate) principal: Principal,
    /// The groups that its identity provider names, without the `Group:` of the rules.
    pub(crate) groups: Vec<Arc<str>>,
    /// It has shown this broker's `admin.token`.
    pub(crate) is_local_administrator: bool,
    /// `StoredKey` of the password with which it has logged in, or the digest of its token for the admin endpoint.
    pub(crate) proof: Option<Masked>,
    /// When the certificate with which it has logged in was issued. Only the broker that has the connection knows that.
    pub(crate) certified: Option<Timestamp>,
}

impl Caller {
    /// Whether it has logged in with a credential of a user who was deleted since.
    pub(crate) fn is_deleted(&self, image: &ClusterImage) -> bool {
        let Principal::User(name) = &self.principal else {
            return false;
        };
        let identities = image.security().identities();
        match self.certified {
            Some(issued) => identities.has_ended_certificate(name, issued),
            None => self.proof.is_some() && identities.is_deleted(name),
        }
    }

    /// Refuses the certificate of a deleted user, with a reason that its owner may know.
    pub(crate) fn check_not_deleted(&self, image: &ClusterImage) -> Result<(), String> {
        if !self.is_deleted(image) {
            return Ok(());
        }
        Err(format!(
            "{} was deleted after this certificate was issued; `highwater security issue` makes a new one, but a renewal does not",
            self.principal
        ))
    }

    /// Whether its password was changed, its token revoked, or its user deleted.
    pub(crate) fn is_outdated(&self, image: &ClusterImage) -> bool {
        let (Principal::User(name), Some(proof)) = (&self.principal, &self.proof) else {
            return self.is_deleted(image);
        };
        let identities = image.security().identities();
        let mut passwords = identities
            .user(name)
            .into_iter()
            .flat_map(|user| &user.passwords);
        !passwords.any(|keys| keys.stored_key == *proof)
            && identities.token_by_digest(proof).is_none()
    }

    /// Whether it is a user who is an administrator.
    pub(crate) fn is_administrator(&self, image: &ClusterImage) -> bool {
        matches!(&self.principal, Principal::User(name) if image.security().is_administrator(name))
    }
}

/// The caller of a request, and its connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origin {
    pub(crate) caller: Arc<Caller>,
    pub(crate) address: Option<SocketAddr>,
    /// The node that Hello has named, unless the request is one that it forwards.
    pub(crate) link: Option<NodeId>,
}
