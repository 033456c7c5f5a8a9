//! The quotas in the metadata: how much a user, a client or an address may use of each broker, and how much the topics with a
//! prefix may store.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};

use highwater_protocol::messages::{Quota, QuotaEntity, QuotaLimit};
use highwater_protocol::metadata_record::MetadataRecord;

/// The values of one entity, by [`QuotaLimit`].
pub type Limits = [Option<u64>; QuotaLimit::ALL.len()];

/// The quotas of one kind of entity. No entry is empty, so that equal quotas compare as equal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct OfKind {
    default: Limits,
    named: BTreeMap<String, Limits>,
}

/// All quotas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Quotas {
    kinds: [OfKind; QuotaEntity::ALL.len()],
    /// The prefixes whose topics have used up their storage.
    full: BTreeMap<String, ()>,
}

/// The name of an address in quotas. With IPv6 that is its network of 64 bits: a single machine can use all of its addresses.
#[must_use]
pub fn address_name(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from(u128::from(address) >> 64 << 64).to_string(),
        IpAddr::V4(address) => address.to_string(),
    }
}

impl Quotas {
    /// What applies to an entity: for each limit its own value, or else the default of its kind.
    #[must_use]
    pub fn limits(&self, entity: QuotaEntity, name: &str) -> Limits {
        let OfKind { default, named } = &self.kinds[entity as usize];
        let own = named.get(name).unwrap_or(default);
        std::array::from_fn(|limit| own[limit].or(default[limit]))
    }

    /// The value that is stored for the entity and the limit of `quota`.
    #[must_use]
    pub fn stored(&self, quota: &Quota) -> Option<u64> {
        let kind = &self.kinds[quota.entity as usize];
        let limits = quota
            .name
            .as_ref()
            .map_or(Some(&kind.default), |name| kind.named.get(name));
        limits?[quota.limit as usize]
    }

    /// Whether no quota is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.kinds.iter().all(|kind| *kind == OfKind::default())
    }

    /// The number of entities with quotas of their own.
    #[must_use]
    pub fn entities(&self) -> usize {
        self.kinds.iter().map(|kind| kind.named.len()).sum()
    }

    /// All quotas, by entity; defaults first.
    pub fn iter(&self) -> impl Iterator<Item = Quota> {
        QuotaEntity::ALL
            .into_iter()
            .zip(&self.kinds)
            .flat_map(|(entity, kind)| {
                let named = kind.named.iter().map(|(name, limits)| (Some(name), limits));
                std::iter::once((None, &kind.default))
                    .chain(named)
                    .flat_map(move |(name, limits)| {
                        let set = QuotaLimit::ALL
                            .into_iter()
                            .zip(*limits)
                            .filter(|(_, value)| value.is_some());
                        set.map(move |(limit, value)| Quota {
                            entity,
                            name: name.cloned(),
                            limit,
                            value,
                        })
                    })
            })
    }

    /// The prefixes of topics with a quota, and their bytes.
    pub fn storage(&self) -> impl Iterator<Item = (&String, u64)> {
        let prefixes = self.kinds[QuotaEntity::TopicPrefix as usize].named.iter();
        prefixes.filter_map(|(prefix, limits)| {
            Some((prefix, limits[QuotaLimit::StorageBytes as usize]?))
        })
    }

    /// The prefixes whose topics have used up their storage.
    #[must_use]
    pub fn full(&self) -> BTreeSet<&String> {
        self.full.keys().collect()
    }

    /// A prefix of this topic whose storage is used up.
    #[must_use]
    pub fn full_prefix(&self, topic: &str) -> Option<&String> {
        crate::metadata::authorizer::prefixes(&self.full, topic)
            .next()
            .map(|(prefix, ())| prefix)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let full = self
            .full
            .keys()
            .map(|prefix| MetadataRecord::StorageQuotaReached {
                prefix: prefix.clone(),
                reached: true,
            });
        self.iter()
            .map(|quota| MetadataRecord::QuotaChanged { quota })
            .chain(full)
    }

    pub(crate) fn set(&mut self, quota: &Quota) {
        let is_relaxed = quota.value.is_none() || quota.value > self.stored(quota);
        let kind = &mut self.kinds[quota.entity as usize];
        let Some(name) = &quota.name else {
            kind.default[quota.limit as usize] = quota.value;
            return;
        };
        let limits = kind.named.entry(name.clone()).or_default();
        limits[quota.limit as usize] = quota.value;
        if *limits == Limits::default() {
            kind.named.remove(name);
        }
        // Writers go on at once. The next measurement stops them again if it is still not enough.
        if quota.entity == QuotaEntity::TopicPrefix && is_relaxed {
            self.full.remove(name);
        }
    }

    pub(crate) fn set_full(&mut self, prefix: &str, is_full: bool) {
        let has_quota = self.kinds[QuotaEntity::TopicPrefix as usize]
            .named
            .contains_key(prefix);
        match is_full && has_quota {
            true => self.full.insert(prefix.to_owned(), ()),
            false => self.full.remove(prefix),
        };
    }
}
