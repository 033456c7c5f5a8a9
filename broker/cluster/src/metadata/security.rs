//! The part of the cluster's state that says who is known and who may do what.

use std::sync::Arc;

use highwater_protocol::metadata_record::MetadataRecord;

use crate::metadata::authorizer::Acls;
use crate::metadata::identities::Identities;
use crate::metadata::quotas::Quotas;

/// Users, tokens and rules. Cheap to clone: every table is shared between clones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SecurityImage {
    identities: Arc<Identities>,
    pub(crate) acls: Acls,
    pub(crate) quotas: Arc<Quotas>,
}

impl SecurityImage {
    /// The users and tokens.
    #[must_use]
    pub fn identities(&self) -> &Identities {
        &self.identities
    }

    /// Whether the user of this name, without `User:`, may do everything.
    #[must_use]
    pub fn is_administrator(&self, name: &str) -> bool {
        let user = self.identities.user(name);
        user.is_some_and(|user| user.administrator)
    }

    /// Applies a record about users or tokens.
    pub(crate) fn apply_identity(&mut self, record: &MetadataRecord) {
        Arc::make_mut(&mut self.identities).apply(record);
    }

    /// The rules of who may do what.
    #[must_use]
    pub fn acls(&self) -> &Acls {
        &self.acls
    }

    /// The quotas. As long as they do not change, the pointer is the same.
    #[must_use]
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }
}
