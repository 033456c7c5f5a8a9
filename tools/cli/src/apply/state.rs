//! Topics, queues, users, ACLs and quotas: as a file declares them, or as a cluster has them.

use std::collections::BTreeMap;

use highwater_client::{Acl, Quota, QuotaEntity, Secret, Timestamp};
use highwater_config::units::format_size;

use super::queues::Queues;
use crate::quota::LIMITS;

/// The key that names each kind of entity in a file, in the order of [`QuotaEntity::ALL`].
pub(super) const ENTITY_KEYS: [&str; QuotaEntity::ALL.len()] =
    ["user", "client", "address", "topic-prefix"];

/// A kind that is `None` does not occur in the file, and is neither read nor changed.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) topics: Option<BTreeMap<String, Topic>>,
    pub(super) queues: Option<Queues>,
    pub(super) users: Option<BTreeMap<String, User>>,
    /// When each of these names was last deleted, which has ended its certificates. Pruning leaves them alone.
    pub(super) deleted_users: Option<BTreeMap<String, Timestamp>>,
    pub(super) acls: Option<Vec<Acl>>,
    pub(super) quotas: Option<Vec<Quota>>,
}

/// A number that is `None` is left to the cluster.
#[derive(Debug, Clone, Default)]
pub(super) struct Topic {
    pub(super) partitions: Option<u32>,
    pub(super) replicas: Option<u16>,
    /// The topic's own settings, with canonical names and values.
    pub(super) settings: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct User {
    pub(super) administrator: bool,
    /// In a file: the password, unless it is managed elsewhere. In a cluster: the declared password, if it is the user's.
    pub(super) password: Option<Secret>,
}

impl User {
    pub(super) fn new(administrator: bool, password: Option<Secret>) -> Self {
        Self {
            administrator,
            password,
        }
    }
}

/// The value of a quota as a file has it.
pub(super) fn quota_value(quota: &Quota) -> String {
    let value = quota.value.unwrap_or_default();
    match LIMITS[quota.limit as usize] {
        (_, true, _) => format_size(value),
        (_, false, _) => value.to_string(),
    }
}

/// The entity and the limit of a quota, which identify it: `user "shop" produce-bytes`.
pub(super) fn quota_name(quota: &Quota) -> String {
    let entity = ENTITY_KEYS[quota.entity as usize];
    let limit = LIMITS[quota.limit as usize].0;
    match &quota.name {
        Some(name) => format!("{entity} {name:?} {limit}"),
        None => format!("{entity} * {limit}"),
    }
}
