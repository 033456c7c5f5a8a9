//! The records of the metadata log.
//!
//! ```text
//! u16 kind · u16 version · body
//! ```
//!
//! The body has the encoding of messages. Kinds and versions never change, so that an existing log
//! stays readable. A new field requires a new version of its kind.
//!
//! The [`metadata_version`](crate::metadata_version) in force decides which kinds and versions may
//! be written, not the build: an upgraded controller must not write records that older brokers
//! cannot read. Each kind lists, for each of its versions, the version of the metadata that
//! introduces it.

mod first_release;

use bytes::Bytes;
use thiserror::Error;

use crate::codec::{ApiVersion, DecodeError, Decoder, Encoder, Wire, wire_struct};
use crate::ids::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, MetadataVersion, NodeId,
    PartitionId, ProducerId, StartNumber, Timestamp, TopicId, TopicName,
};
use crate::masked::Masked;
use crate::messages::{
    Acl, ConfigChange, ConfigEntry, Listener, MoveThrottle, PasswordKeys, Quota, TierPointer,
};
use crate::metadata_version::MetadataVersions;

/// Why bytes are not a metadata record that this build can apply.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MetadataRecordError {
    /// A kind from a newer build.
    #[error("metadata record of unknown kind {kind}: the log was written by a newer version")]
    UnknownKind {
        /// The kind.
        kind: u16,
    },
    /// A version from a newer build.
    #[error(
        "metadata record {name} has version {version}, this build reads up to {version_max}: \
         the log was written by a newer version"
    )]
    UnknownVersion {
        /// Name of the kind.
        name: &'static str,
        /// The version.
        version: u16,
        /// The highest that this build reads.
        version_max: u16,
    },
    /// A kind that the version of the metadata in force does not have yet.
    #[error(
        "metadata record {name} needs metadata.version {since}, and {in_force} is in force: raise it \
         with `highwater cluster upgrade`"
    )]
    NotInForce {
        /// Name of the kind.
        name: &'static str,
        /// The version of the metadata that brings it.
        since: MetadataVersion,
        /// The version in force.
        in_force: MetadataVersion,
    },
    /// The bytes are not the body.
    #[error("metadata record is damaged: {0}")]
    Damaged(#[from] DecodeError),
}

/// Number, name, version and fields of a kind.
#[cfg(test)]
pub(crate) type RecordLayout = (
    u16,
    &'static str,
    u16,
    &'static [(&'static str, fn() -> crate::schema::Type)],
);

/// The version of a record that is written while `in_force` is: `since` has, for each version of the record,
/// the version of the metadata that brings it. 0: the record does not exist yet.
fn version_to_write(since: &[u16], in_force: MetadataVersion) -> u16 {
    let written = since.iter().filter(|since| **since <= in_force.get());
    // Cannot truncate: a kind has a handful of versions.
    written.count() as u16
}

/// `Name = kind, since [a, b] { fields }`: version 1 of the record may be written from version `a` of the
/// metadata on, version 2 from `b` on. A field `name: Type [from 2]` exists from version 2 of the record on;
/// read from version 1 it has its default.
macro_rules! metadata_records {
    ($(
        $(#[$doc:meta])*
        $name:ident = $kind:literal, since [$($since:literal),+] {
            $( $(#[$field_doc:meta])* $field:ident: $ty:ty $([from $from:literal])?, )*
        }
    )*) => {
        /// A change of the cluster's metadata.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum MetadataRecord {
            $( $(#[$doc])* $name { $( $(#[$field_doc])* $field: $ty, )* }, )*
        }

        impl MetadataRecord {
            /// Number and name of every kind.
            pub const KINDS: &[(u16, &'static str)] = &[$( ($kind, stringify!($name)), )*];

            /// Number, name, version and fields of every kind, for the test of the documentation.
            #[cfg(test)]
            pub(crate) const LAYOUTS: &[RecordLayout] = &[$(
                ($kind, stringify!($name), [$($since),+].len() as u16, &[$( (stringify!($field), crate::schema::type_of::<$ty>), )*]),
            )*];

            /// A random record of a kind.
            #[cfg(test)]
            pub(crate) fn sample(kind: u16, source: &mut crate::random::Random) -> Self {
                match kind {
                    $( $kind => Self::$name { $( $field: crate::sample::Sample::sample(source), )* }, )*
                    _ => panic!("there is no kind {kind}"),
                }
            }

            /// The record as the value of a log record, in the version that may be written while `in_force`
            /// is the version of the metadata.
            ///
            /// # Errors
            /// [`MetadataRecordError::NotInForce`]
            pub fn encode(&self, in_force: MetadataVersion) -> Result<Bytes, MetadataRecordError> {
                let mut out = Encoder::new();
                match self {
                    $( Self::$name { $( $field, )* } => {
                        let since = [$($since),+];
                        let version = version_to_write(&since, in_force);
                        if version == 0 {
                            return Err(MetadataRecordError::NotInForce {
                                name: stringify!($name),
                                since: MetadataVersion::new(since[0]),
                                in_force,
                            });
                        }
                        let version = ApiVersion(version);
                        u16::encode(&$kind, &mut out, version);
                        u16::encode(&version.0, &mut out, version);
                        $( wire_struct!(@encode *$field, (&mut out), version $(, $from)?); )*
                    } )*
                }
                Ok(out.into_bytes())
            }

            /// From the value of a log record.
            ///
            /// # Errors
            /// [`MetadataRecordError`] when it is damaged, or from a newer build.
            pub fn decode(value: Bytes) -> Result<Self, MetadataRecordError> {
                let mut input = Decoder::new(value);
                let kind = u16::decode(&mut input, ApiVersion(1))?;
                let version = u16::decode(&mut input, ApiVersion(1))?;
                let record = match kind {
                    $( $kind => {
                        let version_max = [$($since),+].len() as u16;
                        if !(1..=version_max).contains(&version) {
                            return Err(MetadataRecordError::UnknownVersion {
                                name: stringify!($name),
                                version,
                                version_max,
                            });
                        }
                        Self::$name {
                            $( $field: wire_struct!(
                                @decode $ty, (&mut input), (ApiVersion(version)) $(, $from)?
                            ), )*
                        }
                    } )*
                    _ => return Err(MetadataRecordError::UnknownKind { kind }),
                };
                input.finish()?;
                Ok(record)
            }
        }
    };
}

metadata_records! {
    /// A topic was created, with all of its partitions.
    TopicCreated = 1, since [1] {
        /// The topic id.
        id: TopicId,
        /// The topic name.
        name: TopicName,
        /// Number of partitions.
        partitions: u32,
        /// Replicas per partition.
        replicas: u16,
        /// `min.insync.replicas`: one value for the whole cluster, independent of the settings of
        /// single brokers (KAFKA-16540).
        isr_min: u16,
        /// Settings that differ from the broker's defaults.
        configs: Vec<ConfigEntry>,
    }
    /// A topic was deleted.
    TopicDeleted = 2, since [1] {
        /// The topic id.
        id: TopicId,
    }
    /// Partitions were added to a topic.
    PartitionsAdded = 3, since [1] {
        /// The topic id.
        id: TopicId,
        /// The new total number of partitions.
        total: u32,
    }
    /// Settings of a topic have changed.
    TopicConfigChanged = 4, since [1] {
        /// The topic id.
        id: TopicId,
        /// The new `min.insync.replicas`.
        isr_min: u16,
        /// The changes.
        changes: Vec<ConfigChange>,
    }
    /// A new incarnation of a broker registered, with its listeners. It is fenced until it is
    /// ready.
    BrokerRegistered = 5, since [1] {
        /// The broker.
        node_id: NodeId,
        /// Its broker epoch.
        broker_epoch: BrokerEpoch,
        /// Its data directory.
        directory: DirectoryId,
        /// This incarnation.
        incarnation: IncarnationId,
        /// The start number. Registrations of earlier starts are rejected.
        start: StartNumber,
        /// Its listeners, at least one with the name `clients`.
        listeners: Vec<Listener>,
        /// The rack.
        rack: Option<String>,
        /// Version of its software.
        version: String,
        /// Versions of the metadata that its build supports.
        metadata_versions: MetadataVersions,
    }
    /// A partition has another leader, other replicas or another ISR. The record contains the
    /// complete state, so that applying it twice is harmless.
    PartitionChanged = 6, since [1] {
        /// The topic.
        topic_id: TopicId,
        /// The partition.
        partition: PartitionId,
        /// The partition epoch.
        partition_epoch: u32,
        /// The leader, if there is one.
        leader: Option<NodeId>,
        /// The leader epoch.
        leader_epoch: LeaderEpoch,
        /// The leader came from an unclean election, and no other replica has joined the ISR yet.
        recovering: bool,
        /// All replicas, the preferred leader first.
        replicas: Vec<NodeId>,
        /// The ISR.
        isr: Vec<NodeId>,
        /// The ELR (KIP-966): replicas that are not in sync, but have every committed record.
        elr: Vec<NodeId>,
        /// Replicas that were eligible before their brokers may have lost data. From `metadata.version` 8 on, one that is
        /// also in `elr` is still eligible, but unproven.
        last_known_elr: Vec<NodeId>,
        /// Replicas that a move adds.
        adding: Vec<NodeId>,
        /// Replicas that a move removes.
        removing: Vec<NodeId>,
    }
    /// The cluster was created. This is the first record.
    ClusterCreated = 7, since [1] {
        /// The cluster id.
        cluster_id: ClusterId,
    }
    /// A node joined the cluster, with a permanent id.
    NodeJoined = 8, since [1] {
        /// The node.
        node_id: NodeId,
        /// Its data directory.
        directory: DirectoryId,
        /// Its listeners, at least one with the name `clients`.
        listeners: Vec<Listener>,
        /// Versions of the metadata that its build supports.
        metadata_versions: MetadataVersions,
    }
    /// A node was removed from the cluster. Its id is never assigned again.
    NodeRemoved = 9, since [1] {
        /// The node.
        node_id: NodeId,
    }
    /// A broker was fenced or unfenced, is being drained, or is shutting down.
    BrokerChanged = 10, since [1] {
        /// The broker.
        node_id: NodeId,
        /// The registration to which the record refers.
        broker_epoch: BrokerEpoch,
        /// Whether the broker is fenced.
        fenced: bool,
        /// Whether it is in a controlled shutdown.
        shutting_down: bool,
        /// Whether its replicas are being moved to other brokers.
        draining: bool,
        /// The latest registration under which the broker was not fenced.
        last_active: Option<BrokerEpoch>,
    }
    /// Producer ids below `next` were allocated.
    ProducerIdsAllocated = 11, since [1] {
        /// The first id that is not allocated.
        next: ProducerId,
    }
    /// A topic became `synced`; or all of its replicas have synced the records that were
    /// acknowledged from memory before.
    TopicSettled = 12, since [1] {
        /// The topic.
        id: TopicId,
        /// Whether the durability holds for all records of the topic.
        settled: bool,
    }
    /// The cluster may use newer formats from now on.
    MetadataVersionRaised = 13, since [1] {
        /// The version in force. It can never be lowered.
        version: MetadataVersion,
    }
    /// A node that had joined and never registered was removed from the cluster. Its id may be assigned again.
    NewcomerRemoved = 14, since [1] {
        /// The node.
        node_id: NodeId,
        /// Its data directory: the id may belong to another node by now.
        directory: DirectoryId,
    }
    /// The partitions of a topic shall have another number of replicas. The missing ones are added by healing.
    TopicReplicasChanged = 15, since [2] {
        /// The topic.
        id: TopicId,
        /// Replicas per partition.
        replicas: u16,
        /// The new `min.insync.replicas`.
        isr_min: u16,
    }
    /// A user was created or changed. The record contains the complete state.
    UserChanged = 16, since [3] {
        /// The name, without `User:`.
        name: String,
        /// Whether the user may do everything.
        administrator: bool,
        /// At most one for each hash function.
        passwords: Vec<PasswordKeys>,
    }
    /// A user was deleted, and its tokens were revoked.
    UserDeleted = 17, since [3] {
        /// The name, without `User:`.
        name: String,
    }
    /// A token of the admin endpoint was created or revoked.
    TokenChanged = 18, since [3] {
        /// The name of the token.
        name: String,
        /// The user as whom the bearer acts.
        user: String,
        /// SHA-256 of the token; none: it is revoked.
        digest: Option<Masked>,
        /// The end of its validity; none: until it is revoked.
        expires: Option<Timestamp>,
    }
    /// The cluster gets its first user.
    LoginSecretChosen = 19, since [3] {
        /// Random bytes, from which all brokers make the same salts for users that do not exist.
        secret: Masked,
    }
    /// A rule was added.
    AclAdded = 20, since [3] {
        /// The rule.
        acl: Acl,
    }
    /// A rule was removed.
    AclRemoved = 21, since [3] {
        /// The rule.
        acl: Acl,
    }
    /// A quota was set or removed. Topics whose storage quota grows or ends are no longer full.
    QuotaChanged = 22, since [3] {
        /// The quota.
        quota: Quota,
    }
    /// The topics with a prefix have used up their storage quota, or are within it again.
    StorageQuotaReached = 23, since [3] {
        /// The prefix.
        prefix: String,
        /// Whether writes are refused.
        reached: bool,
    }
    /// A throttle of moves was set or removed.
    ThrottleChanged = 28, since [4] {
        /// The throttle.
        throttle: MoveThrottle,
    }
    /// The store has other records of a partition.
    TierChanged = 29, since [5] {
        /// The topic.
        topic_id: TopicId,
        /// The partition.
        partition: PartitionId,
        /// The complete pointer.
        pointer: TierPointer,
    }
    /// The objects of a deleted topic are still to be removed from the store, or have been.
    TierPurged = 30, since [5] {
        /// The topic.
        topic_id: TopicId,
        /// Whether the store has none left.
        is_done: bool,
    }
    /// Ids for schemas were reserved.
    SchemaIdsAllocated = 31, since [7] {
        /// The lowest id that is still free.
        next: u32,
    }
    /// A topic gets more replicas as brokers join, or no longer does.
    TopicGrowthChanged = 34, since [13] {
        /// The topic.
        id: TopicId,
        /// Whether its replication factor follows the number of brokers.
        grows: bool,
    }
    /// A broker has other values of the settings that brokers compare.
    BrokerSettingsChanged = 32, since [12] {
        /// The broker.
        node_id: NodeId,
        /// All those values.
        settings: Vec<ConfigEntry>,
    }
    /// The certificates that a deleted user has got so far are refused.
    CertificatesEnded = 33, since [13] {
        /// The name, without `User:`.
        user: String,
        /// The time of the deletion.
        at: Timestamp,
    }
}

#[cfg(test)]
#[path = "metadata_record_tests.rs"]
mod tests;
