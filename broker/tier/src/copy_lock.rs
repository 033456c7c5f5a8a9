//! The `restore.id` of a topic that is being filled with another topic's stored records. It is all that an interrupted run
//! leaves for the next one.
//!
//! The recovery of one topic is safe beside a running cluster for these reasons:
//!
//! - It writes only to a topic with its own lock, so another topic that takes the name is not harmed.
//! - The cluster's own purge of the source waits for the lock. A lost object stops the copy before it writes a gap.
//! - The lock has a digest of a compacted source's manifests. A later run refuses another digest, because the source may have
//!   dropped a tombstone.
//! - If two runs overlap or a response is lost, one creation wins, and appends count only at the log end. At worst, an idle group
//!   is set back.
//! - Deleting a locked copy purges only its own id. A topic that has got its old id back is not purged while it is locked.
//! - The controller refuses the id of a deleted topic, so a late DELETE cannot hit a topic that has got its id back.

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::TopicId;
use highwater_protocol::messages::{RESTORE_ID, TierPointer};
use ring::digest::{SHA256, digest};

/// The number of values that each half of a lock can have.
const HALF: u64 = 1_000_000_000;

/// Names the source of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyLock {
    /// Stands for the id of the source.
    topic: u64,
    /// Stands for its manifests, if it is compacted. The rest of a later copy may lack the tombstone of a key that was copied.
    content: u64,
}

fn fingerprint(bytes: &[u8]) -> u64 {
    let first = digest(&SHA256, bytes).as_ref().first_chunk().copied();
    first.map_or(0, u64::from_be_bytes) % HALF
}

impl CopyLock {
    /// The lock for a copy of the topic with this id and these pointers.
    pub fn new<'a>(source: TopicId, pointers: impl Iterator<Item = &'a TierPointer>) -> Self {
        let mut digests = Vec::new();
        for pointer in pointers.filter(|pointer| pointer.is_copy) {
            if let Some(place) = &pointer.manifest {
                digests.extend_from_slice(&place.sha256);
            }
        }
        Self {
            topic: fingerprint(&source.into_bytes()),
            content: fingerprint(&digests),
        }
    }

    /// The value of the setting.
    #[must_use]
    pub fn restore_id(self) -> u64 {
        self.topic * HALF + self.content
    }
}

/// Whether a `restore.id` is that of a copy of this topic, in any state.
#[must_use]
pub fn is_copy_of(restore_id: u64, source: TopicId) -> bool {
    restore_id / HALF == fingerprint(&source.into_bytes())
}

/// Whether a topic of the cluster is being filled from the objects of this one.
#[must_use]
pub fn is_being_copied(image: &ClusterImage, source: TopicId) -> bool {
    image
        .topics()
        .filter_map(|topic| topic.configs.get(RESTORE_ID)?.parse::<u64>().ok())
        .any(|restore_id| is_copy_of(restore_id, source))
}
