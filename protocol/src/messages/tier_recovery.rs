//! RecoverTier and RecoverTopic: bring a lost cluster back from its store. The client needs no credentials for the store.

use bytes::Bytes;

use super::{NewTopic, TierPointer};
use crate::codec::{Reserved, wire_enum, wire_struct};
use crate::ids::{LeaderEpoch, ProducerId, TopicId};

/// The value of `restore.id` that locks a topic during a recovery.
pub const RECOVERY_ID: u64 = u64::MAX;

/// The most bytes that RecoverTier reads at once.
pub const RECOVERY_READ_BYTES_MAX: u32 = 4 << 20;

wire_enum! {
    /// What a broker does with its store.
    pub enum RecoveryStep {
        /// List the objects below the prefix `name`.
        List = 0,
        /// Read a part of the object `name`.
        Read = 1,
        /// List the topic ids under which the store has objects.
        ListTopics = 2,
        /// Make this cluster the owner of the store.
        TakeOver = 3,
    }
}

wire_struct! {
    /// Reads a broker's store, or takes it over.
    pub struct RecoverTierRequest {
        /// What to do.
        pub step: RecoveryStep;
        /// A prefix that ends with `/`, or the name of an object.
        pub name: String;
        /// Where a read begins.
        pub position: u64;
        /// The bytes to read, at most 4 MiB.
        pub length: u32;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// What the store has.
    pub struct RecoverTierResponse {
        /// The result of a listing.
        pub objects: Vec<ListedObject>;
        /// The result of a read; `None` if the object does not exist.
        pub bytes: Option<Bytes>;
        /// Reserved. A message in which it is not 0 is malformed.
        pub reserved: Reserved, since 2;
    }
}

wire_struct! {
    /// An object, or all objects of a topic.
    pub struct ListedObject {
        /// Its full name, or the topic id.
        pub name: String;
        /// The size.
        pub bytes: u64;
    }
}

wire_struct! {
    /// Creates a topic of a lost cluster again, with its id and its pointers.
    pub struct RecoverTopicRequest {
        /// The id that it had.
        pub topic_id: TopicId;
        /// The topic. Its settings must include `restore.id`.
        pub topic: NewTopic;
        /// One for each partition.
        pub partitions: Vec<RecoveredPartition>;
        /// The next producer id of the lost cluster, as far as it is known. New ids are far higher.
        pub producer_id_next: ProducerId;
        /// Whether to validate the request without making the change.
        pub validate_only: bool;
    }
}

wire_struct! {
    /// What is left of a partition.
    pub struct RecoveredPartition {
        /// Its highest known leader epoch. The new one is far higher.
        pub leader_epoch: LeaderEpoch;
        /// Its pointer.
        pub pointer: Option<TierPointer>;
    }
}

wire_struct! {
    /// The topic exists, or could be created.
    pub struct RecoverTopicResponse {
        /// Replicas per partition.
        pub replicas: u16;
    }
}
