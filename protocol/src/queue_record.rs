//! The records of `__offsets` that belong to queues.

use bytes::Bytes;

use crate::codec::{Wire, wire_struct};
use crate::group_record::{GroupKey, GroupRecord, OffsetKey, TopicPartition};
use crate::ids::{LeaderEpoch, TopicId, TopicName};
use crate::messages::{QueueDefinition, QueueProgress, RedrivePosition};
use crate::shard_record::{self, UnreadableRecord};

// The kinds of the keys follow those of groups.
const QUEUE: u16 = 6;
const PARTITION: u16 = 7;
const PAGE: u16 = 8;

/// The version of the values of every kind.
const VERSION: u16 = 1;

wire_struct! {
    /// A queue.
    pub struct QueueValue {
        /// Its settings.
        pub definition: QueueDefinition;
        /// Its topics, by name.
        pub topics: Vec<QueueTopic>;
        /// How far its dead letters were redriven.
        pub redriven: Vec<RedrivePosition>;
    }
}

impl QueueValue {
    /// Its entry for a topic.
    #[must_use]
    pub fn topic(&self, name: &TopicName) -> Option<&QueueTopic> {
        let index = self.topics.binary_search_by(|one| one.name.cmp(name));
        self.topics.get(index.ok()?)
    }
}

wire_struct! {
    /// A topic, as it was when the queue got it. In partitions that came later, the queue starts at 0.
    pub struct QueueTopic {
        /// The name.
        pub name: TopicName;
        /// The id.
        pub topic_id: TopicId;
        /// Number of partitions.
        pub partitions: u32;
    }
}

wire_struct! {
    /// The state of a queue in a partition.
    pub struct QueuePartitionValue {
        /// The first token since the last reset, which names the pages.
        pub generation: u64;
        /// The token of the last load.
        pub token: u64;
        /// Leader epoch of that load.
        pub leader_epoch: LeaderEpoch;
        /// Serial of the last write since.
        pub serial: u64;
        /// The position.
        pub progress: QueueProgress;
    }
}

wire_struct! {
    /// The fields of a page's key. They are short, so that all pages of a partition fit into one batch.
    pub struct QueuePageKey {
        /// The generation of a partition. Pages of any other are left over, and get deleted.
        pub generation: u64;
        /// The number of the page.
        pub number: u64;
    }
}

/// A record of a queue. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueueRecord {
    /// The queue with this name.
    Queue(String, Option<QueueValue>),
    /// Its state in a partition.
    Partition(String, TopicPartition, Option<QueuePartitionValue>),
    /// A page of unfinished records.
    Page(QueuePageKey, Option<Bytes>),
}

/// Any record of `__offsets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OffsetsRecord {
    /// Of a consumer group.
    Group(GroupRecord),
    /// Of a queue.
    Queue(QueueRecord),
}

impl OffsetsRecord {
    /// The key of the record in the log.
    #[must_use]
    pub fn key(&self) -> Bytes {
        match self {
            Self::Group(record) => record.key(),
            Self::Queue(QueueRecord::Queue(name, _)) => shard_record::encode_key(QUEUE, name),
            Self::Queue(QueueRecord::Partition(name, at, _)) => {
                let (group_id, at) = (name.clone(), *at);
                shard_record::encode_key(PARTITION, &OffsetKey { group_id, at })
            }
            Self::Queue(QueueRecord::Page(key, _)) => shard_record::encode_key(PAGE, key),
        }
    }

    /// The value; `None` is a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<Bytes> {
        fn encode(value: Option<&impl Wire>) -> Option<Bytes> {
            value.map(|value| shard_record::encode_value(VERSION, value))
        }
        match self {
            Self::Group(record) => record.value(),
            Self::Queue(QueueRecord::Queue(_, value)) => encode(value.as_ref()),
            Self::Queue(QueueRecord::Partition(_, _, value)) => encode(value.as_ref()),
            Self::Queue(QueueRecord::Page(_, value)) => encode(value.as_ref()),
        }
    }

    /// Decodes a record. It shares no memory with the key and the value.
    ///
    /// # Errors
    /// [`UnreadableRecord`] when a newer build wrote it, or when it is damaged.
    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        fn decode<V: Wire>(
            kind: u16,
            value: Option<&Bytes>,
        ) -> Result<Option<V>, UnreadableRecord> {
            value
                .map(|value| shard_record::decode_value(kind, VERSION, value))
                .transpose()
        }
        Ok(Self::Queue(match shard_record::kind_of(key)? {
            QUEUE => {
                let GroupKey { group_id } = shard_record::decode_key(key)?;
                QueueRecord::Queue(group_id, decode(QUEUE, value)?)
            }
            PARTITION => {
                let OffsetKey { group_id, at } = shard_record::decode_key(key)?;
                QueueRecord::Partition(group_id, at, decode(PARTITION, value)?)
            }
            PAGE => {
                let runs = decode::<Bytes>(PAGE, value)?;
                let runs = runs.as_deref().map(Bytes::copy_from_slice);
                QueueRecord::Page(shard_record::decode_key(key)?, runs)
            }
            _ => return GroupRecord::decode(key, value).map(Self::Group),
        }))
    }
}
