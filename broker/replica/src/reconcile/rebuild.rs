//! Replaces a log that cannot be used with an empty one. The old log is set aside, because it may be the last copy of some records.
//!
//! Damage takes only one partition offline, and the broker reports it in a heartbeat. A log that the metadata still requires is
//! never replaced, because an empty log would pass for a complete one. Every rebuild costs the partition a leader epoch, so a
//! replica that fails again waits longer each time.
//!
//! # Why a rebuild needs a later leader epoch
//!
//! The broker epoch stays the same. So a late fetch about the old log, or an ISR proposal that is based on one, could be taken for
//! one about the new log, which is shorter. The leader epoch separates the two logs:
//!
//! 1. The broker notes the leader epoch E in which it found the log unusable. All reports about that log are from E or before.
//! 2. The heartbeat names E. The controller removes the replica from the ISR and the ELR, and begins a later epoch, once.
//! 3. In that epoch the leader starts without any recorded progress and rejects fetches of E. The controller rejects proposals of
//!    E.
//! 4. The broker creates the new log only when metadata of a later epoch shows that the old one is not required.
//!
//! If a log is found damaged or missing at a start, the new registration has the same effect as the later leader epoch.

use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_cluster::metadata::image_changes::LocalRole;
use highwater_protocol::ids::PartitionId;
use highwater_storage::StorageError;
use highwater_storage::data_dir::set_aside;
use tracing::{error, info};

use super::{Now, Reconcile, is_required, partition_at, partition_meta};
use crate::key::Key;
use crate::partitions::Hosted;
use crate::topic_settings::InForce;

impl Reconcile {
    /// Records which replicas cannot be used, and since which leader epoch. Must be called after
    /// [`Self::apply`] of the same image, so that no replica has reported in a later epoch than this image
    /// has.
    pub fn note_unused(&self, image: &ClusterImage) {
        let epoch_of = |key| partition_at(image, key).map(|partition| partition.leader_epoch);
        self.deps.partitions.note_unused(epoch_of);
    }

    /// Rebuilds replicas that are offline here and that no other broker relies on: renames what is left of
    /// the old log (sets it aside) and creates an empty one, which is filled from the leader. Returns the
    /// number of rebuilt replicas. If the metadata still requires the log, or the leader epoch in which the
    /// old log last reported is still current, nothing is changed.
    pub fn rebuild_all(&self, image: &ClusterImage, now: Now<'_>) -> usize {
        let unused = self.deps.partitions.unused();
        let due = unused.into_iter().filter(|(key, reported_in)| {
            self.deps.partitions.may_rebuild(*key, now())
                && partition_at(image, *key)
                    .is_some_and(|partition| partition.leader_epoch > *reported_in)
        });
        due.filter(|(key, _)| self.rebuild(image, *key, now))
            .count()
    }

    /// Whether the replica may be rebuilt: the metadata does not require its log, and another broker leads
    /// the partition or only the store has its records.
    fn may_be_rebuilt(&self, image: &ClusterImage, key: Key) -> bool {
        let Some(partition) = partition_at(image, key) else {
            return false;
        };
        let role = LocalRole::of(partition, self.deps.node);
        let (id, index) = key;
        let is_released = image
            .topic_by_id(id)
            .is_some_and(|topic| topic.has_released_logs(index));
        (is_released || matches!(role, Some(LocalRole::Follow(_))))
            && !is_required(partition, self.deps.node)
    }

    /// As [`Self::rebuild_all`], for one partition whose leader epoch is new enough.
    fn rebuild(&self, image: &ClusterImage, key: Key, now: Now<'_>) -> bool {
        let Some(topic) = image.topic_by_id(key.0) else {
            return false;
        };
        let is_offline = match self.deps.partitions.get(key) {
            // All logs are closed when the broker stops. Such a log is not damaged.
            Some(Hosted::Online(online)) => {
                online.offline_reason().is_some() && !online.is_closed()
            }
            Some(Hosted::Offline(_)) => true,
            Some(Hosted::Waiting(_)) | None => false,
        };
        if !is_offline || !self.has_own_registration(image) || !self.may_be_rebuilt(image, key) {
            return false;
        }
        self.replace_log(image, topic, key.1, now)
    }

    /// Sets the log of a replica aside, and takes the replica's role with an empty one. Returns whether that exists.
    pub(super) fn replace_log(
        &self,
        image: &ClusterImage,
        topic: &TopicImage,
        index: PartitionId,
        now: Now<'_>,
    ) -> bool {
        let key = (topic.id, index);
        let meta = partition_meta(topic, index);
        self.deps.following.unfollow(key);
        if let Some(old) = self.deps.partitions.online_one(key) {
            old.retire();
        }
        match set_aside::set_aside_log(&self.deps.engine, &meta) {
            Ok(kept) => info!(
                topic = %topic.name, partition = %index, kept = %kept.display(),
                "a replica that cannot be used was set aside; it is filled anew from the leader or the tier"
            ),
            Err(StorageError::NotFound { .. }) => info!(
                topic = %topic.name, partition = %index,
                "a replica that is missing is filled anew from the leader"
            ),
            Err(error) => {
                error!(topic = %topic.name, partition = %index, %error, "a replica that cannot be used cannot be set aside");
                self.deps
                    .partitions
                    .insert(key, Hosted::Offline(error.to_string().into()));
                return false;
            }
        }
        let settings = InForce::new(self.deps.settings.topics_at(image)).of(topic);
        let hosted = self.host_new(topic, &settings, index);
        let is_there = matches!(hosted, Hosted::Online(_));
        if is_there {
            self.deps.partitions.rebuilt(key, now());
        }
        self.deps.partitions.insert(key, hosted);
        self.take_role(image, topic, &settings, index, now);
        is_there
    }
}
