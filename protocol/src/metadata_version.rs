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

/// The version that introduces key compaction: the settings of a compacted topic, and the formats of its logs.
/// An older build would apply retention to such a topic, and lose records that must stay.
pub const COMPACTION: MetadataVersion = MetadataVersion::new(2);

/// The version that introduces coordinators: their topics, and consumer groups.
pub const COORDINATORS: MetadataVersion = MetadataVersion::new(2);

/// The version that introduces transactions. An older build would show the records of aborted ones.
pub const TRANSACTIONS: MetadataVersion = MetadataVersion::new(2);

/// The version that introduces topics whose records have the time of their append.
pub const APPEND_TIME: MetadataVersion = MetadataVersion::new(2);

/// The version from which on every controller knows requests that name the replicas of new partitions. An older build
/// would place them itself.
pub const ASSIGNED_REPLICAS: MetadataVersion = MetadataVersion::new(2);

/// The version from which on a topic's replication factor can be stored anew.
pub const REPLICATION_FACTOR: MetadataVersion = MetadataVersion::new(2);

/// The version from which on a topic that has named no number of replicas gets more of them as brokers join.
pub const GROWING_TOPICS: MetadataVersion = MetadataVersion::new(13);

/// The version that introduces users, tokens, access rules and quotas.
pub const SECURITY: MetadataVersion = MetadataVersion::new(3);

/// The version from which on the deletion of a user ends its certificates. An older build could not read the record.
pub const ENDED_CERTIFICATES: MetadataVersion = MetadataVersion::new(13);

/// The version that introduces topics that are being restored. An older build would serve them before they are complete.
pub const RESTORE: MetadataVersion = MetadataVersion::new(3);

/// The version that introduces mirrors. An older build would let producers write to them.
pub const MIRROR: MetadataVersion = MetadataVersion::new(4);

/// The version that introduces the texts of Kafka's topic settings, and `cleanup.policy = none`. An older build could not read
/// the settings of such a topic.
pub const KAFKA_SETTINGS: MetadataVersion = MetadataVersion::new(4);

/// The version that introduces throttles of moves.
pub const THROTTLES: MetadataVersion = MetadataVersion::new(4);

/// The version from which on a negative number that a Kafka client commits is stored. An older build could not read it.
pub const NEGATIVE_OFFSETS: MetadataVersion = MetadataVersion::new(4);

/// The version from which on group ids and transactional ids may exceed 255 bytes. An older coordinator would refuse them.
pub const LONG_IDS: MetadataVersion = MetadataVersion::new(4);

/// The version from which on a group can have members of both protocols. An older coordinator would refuse the classic ones.
pub const MIXED_GROUPS: MetadataVersion = MetadataVersion::new(4);

/// The version from which on brokers vouch for each other. An older build would not answer their pings.
pub const WITNESSES: MetadataVersion = MetadataVersion::new(4);

/// The version from which on a broker may keep a journal. An older build refuses a data directory that has one.
pub const JOURNAL: MetadataVersion = MetadataVersion::new(4);

/// The version that introduces tiered storage. An older build would take evicted records for deleted.
pub const TIERED: MetadataVersion = MetadataVersion::new(5);

/// The version that introduces queues. An older coordinator could not read their records, and its groups would stop.
pub const QUEUES: MetadataVersion = MetadataVersion::new(6);

/// The version that introduces the schema registry. An older build would take its topic for a user's.
pub const SCHEMAS: MetadataVersion = MetadataVersion::new(7);

/// The version from which on the controller compares logs before it elects from an empty ISR, and marks the eligible replicas
/// that are unproven. An older controller would elect one of them unseen.
pub const UNPROVEN_REPLICAS: MetadataVersion = MetadataVersion::new(8);

/// The version from which on a queue stores the last failures of its jobs, its handled dead letters, and the member of a
/// running redrive. An older build could not read them.
pub const QUEUE_HISTORY: MetadataVersion = MetadataVersion::new(9);

/// The version that introduces topics that demand their schema, and the registry's setting `normalize`. An older build would
/// append any record to such a topic.
pub const SCHEMA_VALIDATION: MetadataVersion = MetadataVersion::new(10);

/// The version that introduces protected topics, reads from followers, moves off filling disks, and forwarded Produce
/// requests. An older controller would delete a protected topic, an older follower would refuse the readers that are sent to it,
/// and an older leader would refuse the forwarded records.
pub const OPERATIONS: MetadataVersion = MetadataVersion::new(11);

/// The version from which on the metadata has the settings of each broker, and `protected` can guard a topic's records. An
/// older build could read neither.
pub const AGREED_SETTINGS: MetadataVersion = MetadataVersion::new(12);

/// The version from which on several commits of a broker's journal may be in flight. An older build refuses a data directory that
/// has such a journal.
pub const OVERLAPPING_COMMITS: MetadataVersion = MetadataVersion::new(12);

/// The version from which on a broker adds to a long list of its logs without writing it again. An older build could not tell
/// from such a list which logs have existed.
pub const KNOWN_LOG_SLOTS: MetadataVersion = MetadataVersion::new(12);

/// The version from which on a follower removes partitions from its fetch session. An older leader would keep them.
pub const FORGETTING_FOLLOWERS: MetadataVersion = MetadataVersion::new(12);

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
