//! The identity that runs the command, whose access a plan must not take away.

use std::path::Path;

use highwater_client::{Acl, AclOperation, ClientSettings, ResourceKind};
use highwater_security::tls::Facts;

#[derive(Debug)]
pub(super) enum Caller {
    /// A user with one of these names; the broker chooses which name of a certificate counts. Empty without credentials.
    Named(Vec<String>),
    /// The bearer of a token. The broker chooses the claims, so any name and any group is possible, except the names of the
    /// cluster's own users.
    Bearer,
}

impl Caller {
    pub(super) fn of(settings: &ClientSettings) -> Self {
        if settings.get("oidc.token.file").is_some() {
            return Self::Bearer;
        }
        let mut names = Vec::from_iter(settings.get("user").map(str::to_owned));
        let certificate = settings.get("tls.certificate.file");
        if let Some(facts) = certificate.and_then(|file| Facts::read(Path::new(file)).ok()) {
            names.extend(facts.common_name.into_iter().chain(facts.uris));
        }
        Self::Named(names)
    }

    /// Whether the caller is this user of the cluster.
    pub(super) fn is(&self, user: &str) -> bool {
        matches!(self, Self::Named(names) if names.iter().any(|name| name == user))
    }

    /// Whether the ACL may decide if the caller can read and change ACLs. With that permission, the caller can regain every other.
    pub(super) fn depends_on(&self, acl: &Acl) -> bool {
        use AclOperation::{All, Alter, Describe};
        let applies = match (self, acl.principal.strip_prefix("User:")) {
            (Self::Bearer, _) => true,
            (Self::Named(names), Some(Acl::ANY)) => !names.is_empty(),
            (Self::Named(_), user) => user.is_some_and(|user| self.is(user)),
        };
        applies
            && acl.resource == ResourceKind::Cluster
            && matches!(acl.operation, All | Alter | Describe)
    }
}
