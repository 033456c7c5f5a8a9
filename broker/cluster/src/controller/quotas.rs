//! Setting quotas, and deciding when topics have used up their storage.

use std::collections::BTreeMap;

use highwater_protocol::ids::TopicName;
use highwater_protocol::messages::{AlterQuotasResponse, Quota, QuotaEntity, QuotaLimit};
use highwater_protocol::metadata_record::MetadataRecord;

use super::acls::{CHANGED_MAX, NAME_BYTES_MAX, invalid};
use super::{ControllerError, Decision};
use crate::metadata::image::ClusterImage;
use crate::metadata::quotas::address_name;

/// Maximum number of users, clients, addresses and prefixes with quotas of their own.
pub const ENTITIES_MAX: usize = 10_000;

/// The quota as it is stored.
///
/// # Errors
/// [`ControllerError::InvalidRule`] if it could never apply.
pub fn checked_quota(quota: &Quota) -> Result<Quota, ControllerError> {
    let mut checked = quota.clone();
    let name = quota.name.as_deref();
    if name.is_some_and(|name| name.len() > NAME_BYTES_MAX) {
        return Err(invalid(format!(
            "the name in a quota has at most {NAME_BYTES_MAX} bytes"
        )));
    }
    if quota.value == Some(0) {
        return Err(invalid(
            "a quota is at least 1; to shut somebody out, add a rule that denies",
        ));
    }
    if (quota.entity == QuotaEntity::TopicPrefix) != (quota.limit == QuotaLimit::StorageBytes) {
        return Err(invalid(
            "storage is limited for prefixes of topics, and all else for users, clients and addresses",
        ));
    }
    match (quota.entity, name) {
        (QuotaEntity::TopicPrefix, name)
            if name.is_none_or(|name| {
                TopicName::new(&format!("{name}a")).is_err() || name.is_empty()
            }) =>
        {
            return Err(invalid(
                "a storage quota needs the beginning of the names of topics, without *",
            ));
        }
        (QuotaEntity::User, Some("*")) => {
            return Err(invalid(
                "no user is called *; the default for all users is the quota without a name",
            ));
        }
        (QuotaEntity::Address, Some(name)) => {
            let address = name
                .parse()
                .map_err(|_| invalid(format!("{name:?} is not an IP address")))?;
            checked.name = Some(address_name(address));
        }
        _ => {}
    }
    Ok(checked)
}

/// Sets and removes quotas, all or none.
///
/// # Errors
/// [`ControllerError::InvalidRule`].
pub fn alter_quotas(
    image: &ClusterImage,
    wanted: &[Quota],
) -> Result<Decision<AlterQuotasResponse>, ControllerError> {
    if wanted.len() > CHANGED_MAX {
        return Err(invalid(format!(
            "more than {CHANGED_MAX} quotas: send several requests"
        )));
    }
    let mut quotas = (**image.security().quotas()).clone();
    let mut records = Vec::new();
    let mut named = BTreeMap::new();
    for quota in wanted {
        let quota = checked_quota(quota)?;
        let key = (quota.entity as u8, quota.name.clone(), quota.limit as u8);
        if named
            .insert(key, quota.value)
            .is_some_and(|other| other != quota.value)
        {
            return Err(invalid("the request gives one quota two values"));
        }
        if quotas.stored(&quota) != quota.value {
            quotas.set(&quota);
            records.push(MetadataRecord::QuotaChanged { quota });
        }
    }
    if quotas.entities() > ENTITIES_MAX {
        return Err(invalid(format!(
            "at most {ENTITIES_MAX} names can have quotas of their own: use defaults"
        )));
    }
    // Cannot truncate: at most CHANGED_MAX.
    let reply = AlterQuotasResponse {
        changed: records.len() as u32,
    };
    Ok(Decision { records, reply })
}

/// Stops and resumes writes, from the bytes that the leaders' logs have for each prefix. Unless all brokers have answered, the
/// sums are too low, and nothing is resumed. The reply has the prefixes that change, and whether they are full.
#[must_use]
pub fn evaluate_storage(
    image: &ClusterImage,
    used: &BTreeMap<String, u64>,
    is_complete: bool,
) -> Decision<Vec<(String, bool)>> {
    let quotas = image.security().quotas();
    let full = quotas.full();
    let changes = quotas.storage().filter_map(|(prefix, bytes_max)| {
        let reached = *used.get(prefix)? >= bytes_max;
        (reached != full.contains(prefix) && (reached || is_complete))
            .then(|| (prefix.clone(), reached))
    });
    let reply: Vec<_> = changes.collect();
    let records = reply
        .iter()
        .cloned()
        .map(|(prefix, reached)| MetadataRecord::StorageQuotaReached { prefix, reached });
    Decision::new(records.collect(), reply)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::QuotaEntity::{Address, TopicPrefix, User};
    use highwater_protocol::messages::QuotaLimit::{Connections, Requests, StorageBytes};

    use super::super::test_cluster::{TestCluster, replay};
    use super::*;

    fn quota(entity: QuotaEntity, name: Option<&str>, limit: QuotaLimit, value: u64) -> Quota {
        Quota {
            entity,
            name: name.map(str::to_owned),
            limit,
            value: Some(value),
        }
    }

    #[test]
    fn the_quota_of_a_named_entity_overrides_the_default_quota() {
        let mut cluster = TestCluster::of(1);
        let wanted = [
            quota(User, None, Requests, 10),
            quota(User, None, Connections, 5),
            quota(User, Some("alice"), Requests, 20),
            quota(Address, Some("2001:db8::7"), Requests, 1),
        ];
        for changed in [4, 0] {
            let reply = cluster.apply(alter_quotas(&cluster.image, &wanted));
            assert_eq!(reply.changed, changed);
        }
        let of = |entity, name| {
            let limits = cluster.image.security().quotas().limits(entity, name);
            (limits[Requests as usize], limits[Connections as usize])
        };
        assert_eq!(of(User, "alice"), (Some(20), Some(5)));
        assert_eq!(of(User, "bob"), (Some(10), Some(5)));
        assert_eq!(of(Address, "2001:db8::"), (Some(1), None));
        for refused in [
            quota(User, None, Requests, 0),
            quota(User, None, StorageBytes, 1),
            quota(User, Some("*"), Requests, 1),
            quota(TopicPrefix, None, StorageBytes, 1),
            quota(TopicPrefix, Some("a*"), StorageBytes, 1),
            quota(TopicPrefix, Some("a"), Requests, 1),
            quota(Address, Some("localhost"), Requests, 1),
        ] {
            assert!(checked_quota(&refused).is_err(), "{refused:?}");
        }
        let removed = wanted.map(|quota| Quota {
            value: None,
            ..quota
        });
        cluster.apply(alter_quotas(&cluster.image, &removed));
        assert_eq!(
            cluster.image.security().quotas(),
            &std::sync::Arc::default()
        );
    }

    #[test]
    fn a_request_cannot_give_one_quota_two_values() {
        let image = TestCluster::of(1).image;
        let storage = |bytes| quota(TopicPrefix, Some("a."), StorageBytes, bytes);
        assert!(alter_quotas(&image, &[storage(1), storage(1)]).is_ok());
        let refused = alter_quotas(&image, &[storage(1), storage(2)]).unwrap_err();
        assert!(refused.to_string().contains("two values"), "{refused}");
    }

    #[test]
    fn an_exceeded_storage_quota_stays_enforced_while_disk_usage_reports_are_incomplete() {
        let mut cluster = TestCluster::of(1);
        let storage = quota(TopicPrefix, Some("a."), StorageBytes, 100);
        cluster.apply(alter_quotas(&cluster.image, &[storage]));
        let measured = |cluster: &mut TestCluster, bytes, is_complete| {
            let used = BTreeMap::from([("a.".to_owned(), bytes)]);
            cluster.apply(Ok(evaluate_storage(&cluster.image, &used, is_complete)));
            let restored = replay(&[cluster.image.snapshot(), cluster.image.snapshot()].concat());
            assert_eq!(restored.security(), cluster.image.security());
            assert!(restored.security().quotas().full_prefix("b").is_none());
            restored.security().quotas().full_prefix("a.b").is_some()
        };
        assert!(!measured(&mut cluster, 99, true));
        assert!(measured(&mut cluster, 100, false));
        assert!(measured(&mut cluster, 0, false));
        assert!(!measured(&mut cluster, 0, true));
    }
}
