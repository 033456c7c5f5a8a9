//! Remembers which permissions come from a source, so that a later process can delete those that the source has revoked. No I/O.
//!
//! Rules do not say who made them. So each such permission has a *mark*, which is a rule without any effect. Unlike a checkpoint,
//! a mark never expires, changes in the same request as its permission, and can be forged only by those who may change rules anyway.

use std::collections::BTreeMap;

use highwater_client::{Acl, AclOperation, AclPermission, ResourceKind};

use super::translate::{Rules, Translated};
use crate::mirror::target::hash;

const PRINCIPAL: &str = "User:highwater.mirror";

/// No request needs `ClusterAction`, and a denial grants nothing.
fn named(name: &str) -> Acl {
    let (operation, resource) = (AclOperation::ClusterAction, ResourceKind::TransactionalId);
    Acl::allow(PRINCIPAL, operation, resource, name).denying()
}

pub(super) fn is_mark(acl: &Acl) -> bool {
    acl.principal == PRINCIPAL && *acl == named(&acl.name)
}

/// The marks of one source in this cluster.
pub(super) struct Marks {
    prefix: String,
    by_name: BTreeMap<String, Acl>,
}

impl Marks {
    pub(super) fn new(cluster_id: &str, all: Vec<Acl>) -> Self {
        let prefix = format!("{:016x}.", hash(cluster_id));
        let own = all.into_iter().filter(|one| one.name.starts_with(&prefix));
        let by_name = own.map(|one| (one.name.clone(), one)).collect();
        Self { prefix, by_name }
    }

    fn name_for(&self, text: &str) -> String {
        format!("{}{:016x}", self.prefix, hash(text))
    }

    /// The marks of permissions that the source no longer has, each with its permission if that is among `own`.
    pub(super) fn revoked(&self, source: &Translated, own: &Rules) -> Vec<(Acl, Option<Acl>)> {
        let mut marks = self.by_name.clone();
        let kept = source.rules.keys().chain(source.withheld.keys());
        for text in kept.chain(&source.unselected) {
            marks.remove(&self.name_for(text));
        }
        let mut revoked = Vec::new();
        for (text, acl) in own {
            if let Some(mark) = marks.remove(&self.name_for(text)) {
                revoked.push((mark, Some(acl.clone())));
            }
        }
        revoked.extend(marks.into_values().map(|mark| (mark, None)));
        revoked
    }

    /// The rules to create, in an order in which an interrupted copy grants no more than a complete one, and nothing without a mark.
    pub(super) fn missing(&self, source: &Translated, own: &Rules) -> Vec<Acl> {
        let (mut denials, mut permissions) = (Vec::new(), Vec::new());
        for (text, acl) in &source.rules {
            let (name, is_missing) = (self.name_for(text), !own.contains_key(text));
            if acl.permission == AclPermission::Deny {
                denials.extend(is_missing.then(|| acl.clone()));
            } else if is_missing || !self.by_name.contains_key(&name) {
                permissions.extend([named(&name), acl.clone()]);
            }
        }
        denials.append(&mut permissions);
        denials
    }
}
