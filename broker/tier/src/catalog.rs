//! What a recovery needs besides records: topics, group offsets, queues, rules and quotas. No passwords or tokens.
//!
//! A catalog is an envelope named `catalog/<claim>.<serial>.<time>.<nonce>.<cluster id>`. The first two order the catalogs,
//! whatever the clocks say. It is written in the lowest version that can hold it, so that older builds read as many as possible.
//!
//! The controller's broker writes one every `tier.catalog.interval`, and soon after topics change. It writes none while a recovery
//! is under way, so a failed attempt hides nothing from the next one. Catalogs also show that a cluster is alive, and reveal a copy
//! of it (`owner`).
//!
//! - `stale_metadata` what may be older than the catalog in a broker's metadata; `merge` what a catalog keeps of the one before

#[cfg(test)]
mod carry_tests;
mod merge;
mod stale_metadata;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_protocol::ids::{
    ClusterId, LeaderEpoch, Offset, PartitionId, ProducerId, Timestamp, TopicId, TopicName,
};
use highwater_protocol::internal_topics::{InternalTopic, is_internal};
use highwater_protocol::limits::PARTITIONS_PER_TOPIC_MAX;
use highwater_protocol::messages::{
    Acl, ConfigEntry, OffsetFetchGroupResult, Quota, TierObject, TierPointer,
};
use highwater_replica::key::Key;

pub use self::stale_metadata::SuspectMarks;
use crate::envelope::{BYTES_MAX, Payload, open, seal, stored};
use crate::error::TierError;
use crate::host::Host;
use crate::listing::proof::list_twice;
use crate::load::{unless_lost, verified};
use crate::owner::{self, Claim};
use crate::queues::{SavedLetters, SavedQueue};

const KEPT_MS: i64 = 24 * 3_600_000;
/// This many are kept at any age, because a clock may be wrong.
const KEPT_MIN: usize = 24;

/// A controller may see a late catalog of its predecessor, and after a pause those of its successor.
const TWIN_SIGHTINGS: u32 = 3;

stored! {
    /// The state of a cluster at one time.
    pub struct Catalog {
        /// No offset in it was committed later.
        pub written: Timestamp,
        /// `tier.catalog.interval` of its writer.
        pub interval_ms: u64,
        /// The settings of topics without their own. Those of another cluster might delete their records.
        pub defaults: Vec<ConfigEntry>,
        /// Whether `groups` has all groups with offsets, and `queues` all queues.
        pub is_complete: bool,
        /// No producer had this id or a higher one.
        pub producer_id_next: ProducerId,
        /// All but the internal ones, tiered or not.
        pub topics: Vec<CatalogTopic>,
        /// Deleted topics of which the store may still have objects.
        pub purges: Vec<TopicId>,
        /// The committed offsets.
        pub groups: Vec<OffsetFetchGroupResult>,
        /// The access rules.
        pub acls: Vec<Acl>,
        /// The quotas.
        pub quotas: Vec<Quota>,
        /// The queues, as of the same time as the offsets.
        pub queues: Vec<SavedQueue> = since 2,
        /// No schema had this id or a higher one. `None` if no id was given out.
        pub schema_id_next: Option<u32> = since 3,
        /// The handled dead letters of those queues that have any.
        pub handled: Vec<SavedLetters> = since 4,
        /// The topics that still get more replicas as brokers join. There are none before `metadata.version` 13.
        pub growing: Vec<TopicId> = since 5,
    }
}

stored! {
    /// A topic in a catalog.
    pub struct CatalogTopic {
        /// Its id.
        pub id: TopicId,
        /// Its name.
        pub name: TopicName,
        /// Replicas of each partition.
        pub replicas: u16,
        /// Its own settings.
        pub configs: Vec<ConfigEntry>,
        /// In order.
        pub partitions: Vec<CatalogPartition>,
    }
}

stored! {
    /// A partition in a catalog.
    pub struct CatalogPartition {
        /// Its leader epoch.
        pub leader_epoch: LeaderEpoch,
        /// Its high watermark after the group offsets were read, if it is tiered and its leader has answered.
        pub end: Option<Offset>,
        /// It has trims and drops that no manifest has.
        pub pointer: Option<TierPointer>,
    }
}

impl Payload for Catalog {
    const KIND: [u8; 4] = *b"HWtc";
    const VERSION_MAX: u16 = 5;

    fn version(&self) -> u16 {
        if !self.growing.is_empty() {
            return 5;
        }
        if !self.handled.is_empty() {
            return 4;
        }
        let without_schemas = if self.queues.is_empty() { 1 } else { 2 };
        self.schema_id_next.map_or(without_schemas, |_| 3)
    }

    fn is_valid(&self, _: TierObject) -> bool {
        self.topics.iter().all(|topic| {
            let mut pointers = topic
                .partitions
                .iter()
                .filter_map(|one| one.pointer.as_ref());
            (1..=PARTITIONS_PER_TOPIC_MAX as usize).contains(&topic.partitions.len())
                && !is_internal(topic.name.as_str())
                && pointers.all(|pointer| pointer.start <= pointer.end && pointer.round < 1 << 63)
        })
    }
}

impl Catalog {
    /// The part of a catalog that is in an image.
    #[must_use]
    pub fn of(image: &ClusterImage, written: Timestamp) -> Self {
        let topics = image
            .topics()
            .filter(|topic| !is_internal(topic.name.as_str()));
        let topics = topics.map(|topic| {
            let configs = topic.configs.clone().into_iter();
            let partitions = topic.partitions.iter().map(|one| CatalogPartition {
                leader_epoch: one.leader_epoch,
                end: None,
                pointer: one.tier.as_deref().cloned(),
            });
            CatalogTopic {
                id: topic.id,
                name: topic.name.clone(),
                replicas: topic.replication_factor(),
                configs: configs
                    .map(|(key, value)| ConfigEntry { key, value })
                    .collect(),
                partitions: partitions.collect(),
            }
        });
        let topics: Vec<_> = topics.collect();
        let ids = topics.iter().map(|topic| topic.id);
        let growing = ids.filter(|id| image.grows(*id)).collect();
        Self {
            written,
            interval_ms: 0,
            defaults: Vec::new(),
            is_complete: false,
            producer_id_next: image.producer_id_next(),
            topics,
            purges: image.tier_purges().collect(),
            groups: Vec::new(),
            acls: image.security().acls().iter().collect(),
            quotas: image.security().quotas().iter().collect(),
            queues: Vec::new(),
            // Without a registry, ids were only skipped, and a recovery must not warn of lost schemas.
            schema_id_next: Some(image.schema_id_next())
                .filter(|next| *next > 1 && image.topic(InternalTopic::Schemas.name()).is_some()),
            handled: Vec::new(),
            growing,
        }
    }
}

/// A catalog in a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listed {
    /// The number of its writer's claim.
    pub owner: u64,
    /// Counts the catalogs.
    pub serial: u64,
    /// [`Catalog::written`]
    pub written: Timestamp,
    /// Its writer.
    pub cluster: ClusterId,
    nonce: u64,
    bytes: u64,
}

impl Listed {
    /// The name of its object.
    #[must_use]
    pub fn name(&self) -> String {
        let Self {
            owner,
            serial,
            cluster,
            nonce,
            ..
        } = self;
        let time = self.written.millis();
        format!("catalog/{owner:06}.{serial:012}.{time}.{nonce:016x}.{cluster}")
    }

    fn parse(name: &str, bytes: u64) -> Option<Self> {
        let mut parts = name.strip_prefix("catalog/")?.split('.');
        let listed = Self {
            owner: parts.next()?.parse().ok()?,
            serial: parts.next()?.parse().ok()?,
            written: Timestamp::from_millis(parts.next()?.parse().ok()?),
            nonce: u64::from_str_radix(parts.next()?, 16).ok()?,
            cluster: parts.next()?.parse().ok()?,
            bytes,
        };
        (listed.serial < 1 << 62 && listed.name() == name).then_some(listed)
    }

    /// Its name in the terms of an envelope.
    fn place(&self) -> (Key, TierObject) {
        let object = TierObject {
            round: self.serial,
            index: self.owner as u32,
            nonce: self.nonce,
        };
        (key_of(self.cluster), object)
    }
}

pub(crate) fn key_of(cluster: ClusterId) -> Key {
    (TopicId::from_bytes(cluster.into_bytes()), PartitionId::ZERO)
}

/// The catalogs in the store, oldest first.
///
/// # Errors
/// The store fails.
pub async fn list(host: &impl Host) -> Result<Vec<Listed>, TierError> {
    let objects = list_twice(host, "catalog/").await?;
    let mut listed: Vec<_> = objects
        .iter()
        .filter_map(|(name, bytes)| Listed::parse(name, *bytes))
        .collect();
    listed.sort_unstable();
    Ok(listed)
}

/// Reads a catalog.
///
/// # Errors
/// The store fails, or the catalog is lost or has a later format.
pub async fn load(host: &impl Host, listed: &Listed) -> Result<Catalog, TierError> {
    let ((key, object), range) = (listed.place(), 0..listed.bytes.min(BYTES_MAX.into()));
    verified(host, &listed.name(), range, |bytes| {
        open(key, object, bytes)
    })
    .await
}

/// The newest of these catalogs that is intact.
///
/// # Errors
/// The store fails, or that catalog has a later format.
pub async fn newest(host: &impl Host, listed: &[Listed]) -> Result<Option<Catalog>, TierError> {
    for one in listed.iter().rev() {
        if let Some(catalog) = unless_lost(load(host, one).await)? {
            return Ok(Some(catalog));
        }
    }
    Ok(None)
}

/// Writes the catalogs of one controller, during one term and under one claim.
#[derive(Debug)]
pub struct Writer {
    claim: Claim,
    nonce: u64,
    /// The newest catalog of another writer at the last sighting, and the time of that.
    other: Option<(Option<Listed>, Moment)>,
    sightings: u32,
}

impl Writer {
    /// A writer that has not seen the store yet.
    pub fn new(host: &impl Host, claim: Claim) -> Self {
        Self {
            claim,
            nonce: host.random(),
            other: None,
            sightings: 0,
        }
    }

    /// Whether another writer keeps adding catalogs. A cluster on copied data directories has the same claim, so nothing else reveals it.
    fn has_twin(&mut self, listed: &[Listed], now: Moment, interval_ms: u64) -> bool {
        let newest = listed.iter().rfind(|one| one.nonce != self.nonce).copied();
        let (known, at) = *self.other.get_or_insert((newest, now));
        if newest > known && now.millis_since(at) >= interval_ms / 2 {
            self.other = Some((newest, now));
            self.sightings += 1;
        }
        self.sightings >= TWIN_SIGHTINGS
    }

    /// Writes the catalog that follows the `earlier` ones. If it is too large to be read, its handled dead letters are left out,
    /// then its groups, and then its queues.
    ///
    /// # Errors
    /// The store fails, or the rest is too large as well. A copy of the cluster writes catalogs too, so the claim is suspended.
    pub async fn write(
        &mut self,
        host: &impl Host,
        earlier: &[Listed],
        mut catalog: Catalog,
    ) -> Result<(), TierError> {
        let claim = self.claim;
        if self.has_twin(earlier, host.moment(), catalog.interval_ms) {
            return Err(TierError::Store(
                owner::suspend(host, claim).await?.exclusion(),
            ));
        }
        let listed = Listed {
            // If the claims were deleted, their numbers have begun again.
            owner: earlier
                .last()
                .map_or(0, |last| {
                    last.owner
                        .saturating_add((last.cluster != claim.cluster).into())
                })
                .max(claim.number),
            serial: earlier.iter().map(|one| one.serial).max().unwrap_or(0) + 1,
            written: catalog.written,
            cluster: claim.cluster,
            nonce: self.nonce,
            bytes: 0,
        };
        let (key, object) = listed.place();
        loop {
            let sealed = seal(key, object, &catalog);
            if sealed.len() <= BYTES_MAX as usize {
                return Ok(host.put(&listed.name(), vec![sealed]).await?);
            }
            if !catalog.handled.is_empty() {
                tracing::warn!(
                    "the catalog would exceed 64 MiB, so a recovery would bring handled dead letters back: delete groups and queues that are not used"
                );
                catalog.handled.clear();
                continue;
            }
            if catalog.groups.is_empty() && catalog.queues.is_empty() {
                return Err(TierError::Store(
                    "the catalog exceeds 64 MiB: delete access rules or topics that are not needed"
                        .to_owned(),
                ));
            }
            tracing::warn!(
                "the catalog would exceed 64 MiB, so it lacks group offsets or queues: delete those that are not used"
            );
            if catalog.groups.is_empty() {
                catalog.queues.clear();
            }
            (catalog.groups, catalog.is_complete) = (Vec::new(), false);
        }
    }
}

/// Watches the catalogs after `quorum recover`. If that ran on a copy of the data directories, the former quorum still writes them.
#[derive(Debug, Default)]
pub struct Succession {
    /// The newest catalog at the first look, and how long to watch, in ms.
    first: Option<(Option<Listed>, u64)>,
    /// Since when the store has been in reach.
    since: Option<Moment>,
}

impl Succession {
    /// Restarts the time, because nobody writes catalogs while the store is out of reach.
    pub fn interrupt(&mut self) {
        self.since = None;
    }

    /// Whether the former quorum is gone: no catalog has appeared since the first call, for 1.5 of its intervals.
    ///
    /// # Errors
    /// The store fails.
    pub async fn is_due(
        &mut self,
        host: &impl Host,
        own_interval_ms: u64,
    ) -> Result<bool, TierError> {
        let now = host.moment();
        let newest = list(host).await?.pop();
        let since = *self.since.get_or_insert(host.moment());
        if let Some((first, wait_ms)) = self.first {
            return Ok(now >= since.plus_millis(wait_ms) && newest == first);
        }
        let mut interval_ms = own_interval_ms;
        if let Some(listed) = &newest
            && let Some(catalog) = unless_lost(load(host, listed).await)?
        {
            interval_ms = interval_ms.max(catalog.interval_ms);
        }
        self.first = Some((newest, interval_ms.saturating_mul(3) / 2));
        Ok(false)
    }
}

/// Deletes the catalogs that are older than a day. The last one of each owner stays: its successor may have been a mistake.
///
/// # Errors
/// The store fails, or has another owner.
pub async fn prune(host: &impl Host, listed: &[Listed]) -> Result<(), TierError> {
    let now = host.expiry();
    for pair in listed
        .windows(2)
        .take(listed.len().saturating_sub(KEPT_MIN))
    {
        let is_last = pair[0].owner != pair[1].owner;
        if now.age_ms(pair[0].written) > Some(KEPT_MS) && !is_last {
            host.confirm_owner().await?;
            host.delete(&pair[0].name()).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::QuorumGeneration;

    use super::*;
    use crate::testing::{HOUR, Memory, run};

    fn claim(number: u64) -> Claim {
        Claim {
            number,
            cluster: ClusterId::from_bytes([number as u8; 16]),
            generation: QuorumGeneration::ZERO,
        }
    }

    fn write_as(host: &Memory, number: u64) -> Catalog {
        write_by(host, &mut Writer::new(host, claim(number))).unwrap()
    }

    fn write_by(host: &Memory, writer: &mut Writer) -> Result<Catalog, TierError> {
        let (earlier, catalog) = (
            run(list(host)).unwrap(),
            Catalog::of(&ClusterImage::default(), host.stamp()),
        );
        run(writer.write(host, &earlier, catalog.clone()))?;
        run(prune(host, &earlier))?;
        Ok(catalog)
    }

    #[test]
    fn a_cluster_gives_up_its_object_store_when_it_detects_a_concurrent_writer() {
        let host = Memory::default();
        let mut writer = Writer::new(&host, claim(1));
        for others in [5, 1, 0, 0, 5, 0] {
            for _ in 0..others {
                write_as(&host, 1);
            }
            write_by(&host, &mut writer).unwrap();
        }
        write_as(&host, 1);
        write_by(&host, &mut writer).unwrap_err();
        let newest = run(owner::newest(&host)).unwrap();
        assert!(newest[0].number == 2 && newest[0].cluster != claim(1).cluster);
    }

    #[test]
    fn after_quorum_recovery_the_object_store_is_taken_over_only_if_the_old_quorum_stopped_writing()
    {
        for is_alive in [false, true] {
            let (host, mut succession) = (Memory::default(), Succession::default());
            write_as(&host, 1);
            let hourly = [0, 1, 2, 3, 4].map(|hour| {
                if is_alive && hour == 1 {
                    write_as(&host, 1);
                }
                let is_due = run(succession.is_due(&host, 3_600_000)).unwrap();
                host.pass(HOUR);
                is_due
            });
            assert_eq!(hourly, [false, false, !is_alive, !is_alive, !is_alive]);
            succession.interrupt();
            assert!(!run(succession.is_due(&host, 3_600_000)).unwrap());
        }
    }

    #[test]
    fn metadata_backups_are_listed_in_write_order_even_if_the_writers_epoch_goes_backwards() {
        let host = Memory::default();
        for number in [2, 1, 1] {
            write_as(&host, number);
        }
        let listed = run(list(&host)).unwrap().into_iter();
        assert!(
            listed
                .map(|one| (one.owner, one.serial))
                .eq([(2, 1), (3, 2), (3, 3)])
        );
    }

    #[test]
    fn any_corrupt_byte_in_the_metadata_backup_in_the_object_store_is_detected() {
        let host = Memory::default();
        let (written, listed) = (write_as(&host, 1), run(list(&host)).unwrap()[0]);
        for position in 0..listed.bytes as usize {
            assert_eq!(run(load(&host, &listed)).unwrap(), written);
            host.damage(&listed.name(), position);
            assert!(run(load(&host, &listed)).unwrap_err().is_damage());
            host.damage(&listed.name(), position);
        }
    }

    #[test]
    fn remote_metadata_backups_expire_after_a_day_except_the_newest_from_each_cluster() {
        let host = Memory::default();
        for serial in 1..=100 {
            host.pass(HOUR / 2);
            write_as(&host, if serial <= 5 { 1 } else { 2 });
        }
        let serials = run(list(&host)).unwrap().into_iter().map(|one| one.serial);
        assert!(serials.eq([5].into_iter().chain(52..=100)));
    }
}
