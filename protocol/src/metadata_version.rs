//! `metadata.version`: the number that determines the formats that a cluster may use.
//!
//! It is stored in a record of the metadata log, and starts from 1. It decides which kinds and
//! versions of metadata records may be written, and thereby all features that need such records.
//! Brokers raise it to [`FLOOR`] by themselves. Only a command raises it further, so that until then
//! every broker can go back to the previous build.

use thiserror::Error;

use crate::ids::MetadataVersion;

pub use crate::messages::MetadataVersions;

/// The version in force is none that the build knows.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "the cluster uses metadata.version {in_force}, but this build knows {lowest} to {highest}: start \
     the broker with a build that knows {in_force}; its data is untouched",
    lowest = known.lowest,
    highest = known.highest
)]
pub struct UnknownMetadataVersion {
    /// What the cluster uses.
    pub in_force: MetadataVersion,
    /// What the build knows.
    pub known: MetadataVersions,
}

/// The lowest version at which a broker serves. It is the highest that release 0.4.0 knows, and no earlier release knows it.
/// Only the controller and the quorum can see a lower one, while their broker starts.
pub const FLOOR: MetadataVersion = MetadataVersion::new(12);

/// A raise to this version renames the topics of users that have the names of internal topics. An older build would write to
/// such a topic as if it were internal.
pub const RENAMED_TOPICS: MetadataVersion = MetadataVersion::new(13);

/// The version that introduces coordinators: their topics, and consumer groups.
pub const COORDINATORS: MetadataVersion = MetadataVersion::new(2);

/// The version from which on a topic's replication factor can be stored anew.
pub const REPLICATION_FACTOR: MetadataVersion = MetadataVersion::new(2);

/// The version from which on a topic that has named no number of replicas gets more of them as brokers join.
pub const GROWING_TOPICS: MetadataVersion = MetadataVersion::new(13);

/// The version from which on the logs of a broker share a file for their checkpoints. An older build would leave it outdated.
/// It would also refuse the incomplete `partition.toml` that a loss of power can leave from this version on.
pub const SHARED_CHECKPOINTS: MetadataVersion = MetadataVersion::new(13);

/// The version that introduces users, tokens, access rules and quotas.
pub const SECURITY: MetadataVersion = MetadataVersion::new(3);

/// The version from which on the deletion of a user ends its certificates. An older build could not read the record.
pub const ENDED_CERTIFICATES: MetadataVersion = MetadataVersion::new(13);

/// The version that introduces the schema registry. An older build would take its topic for a user's.
pub const SCHEMAS: MetadataVersion = MetadataVersion::new(7);

impl MetadataVersions {
    /// What this build knows.
    pub const KNOWN: Self = Self {
        lowest: MetadataVersion::FIRST,
        highest: MetadataVersion::new(13),
    };

    /// Whether the build can work with this version.
    ///
    /// # Errors
    /// [`UnknownMetadataVersion`], with the remedy.
    pub fn check(&self, in_force: MetadataVersion) -> Result<(), UnknownMetadataVersion> {
        if (self.lowest..=self.highest).contains(&in_force) {
            return Ok(());
        }
        Err(UnknownMetadataVersion {
            in_force,
            known: self.clone(),
        })
    }
}
