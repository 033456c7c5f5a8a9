//! The records of `__offsets` that belong to queues.

use bytes::Bytes;

use crate::codec::{Wire, wire_struct};
use crate::group_record::{GroupKey, GroupRecord, OffsetKey, TopicPartition};
use crate::ids::{LeaderEpoch, TopicId, TopicName};
use crate::messages::{QueueDefinition, QueueMember, QueueProgress, RedrivePosition};
use crate::shard_record::{self, UnreadableRecord};

// The kinds of the keys follow those of groups.
const QUEUE: u16 = 6;
const PARTITION: u16 = 7;
const PAGE: u16 = 8;
const HANDLED: u16 = 9;
const MEMBER: u16 = 10;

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
    /// The bits of a page of handled dead letters.
    Handled(HandledLettersKey, Option<Bytes>),
    /// A member.
    Member(QueueMemberKey, Option<QueueMemberValue>),
}

impl QueueRecord {
    fn key(&self) -> Bytes {
        match self {
            Self::Queue(name, _) => shard_record::encode_key(QUEUE, name),
            Self::Partition(name, at, _) => {
                let (group_id, at) = (name.clone(), *at);
                shard_record::encode_key(PARTITION, &OffsetKey { group_id, at })
            }
            Self::Page(key, _) => shard_record::encode_key(PAGE, key),
            Self::Handled(key, _) => shard_record::encode_key(HANDLED, key),
            Self::Member(key, _) => shard_record::encode_key(MEMBER, key),
        }
    }

    fn value(&self) -> Option<Bytes> {
        match self {
            Self::Queue(_, value) => encode(value.as_ref()),
            Self::Partition(_, _, value) => encode(value.as_ref()),
            Self::Page(_, value) | Self::Handled(_, value) => encode(value.as_ref()),
            Self::Member(_, value) => encode(value.as_ref()),
        }
    }
}

/// A record of `__offsets`.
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
            Self::Queue(record) => record.key(),
        }
    }

    /// The value; `None` is a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<Bytes> {
        match self {
            Self::Group(record) => record.value(),
            Self::Queue(record) => record.value(),
        }
    }

    /// Decodes a record. It shares no memory with the key and the value.
    ///
    /// # Errors
    /// [`UnreadableRecord`] when a newer build wrote it, or when it is damaged.
    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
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
                let runs = decode_bytes(PAGE, value)?;
                QueueRecord::Page(shard_record::decode_key(key)?, runs)
            }
            HANDLED => {
                let bits = decode_bytes(HANDLED, value)?;
                QueueRecord::Handled(shard_record::decode_key(key)?, bits)
            }
            MEMBER => QueueRecord::Member(shard_record::decode_key(key)?, decode(MEMBER, value)?),
            _ => return GroupRecord::decode(key, value).map(Self::Group),
        }))
    }
}

wire_struct! {
    /// The fields of the key of a page of [`HandledLetters`](crate::messages::HandledLetters).
    pub struct HandledLettersKey {
        /// The queue.
        pub queue: String;
        /// A partition of its dead-letter topic.
        pub at: TopicPartition;
        /// The number of the page.
        pub number: u64;
    }
}

wire_struct! {
    /// The fields of a member's key.
    pub struct QueueMemberKey {
        /// The queue.
        pub queue: String;
        /// The member.
        pub member_id: String;
    }
}

wire_struct! {
    /// A member that has named its topics. Its epoch and its assignment are not stored.
    pub struct QueueMemberValue non_exhaustive {
        /// The rack.
        pub rack: Option<String>;
        /// Name of the client.
        pub client_name: String;
        /// Address of the client.
        pub client_host: String;
        /// The topics that it subscribes to, by name.
        pub topics: Vec<TopicName>;
    }
}

impl From<&QueueMember> for QueueMemberValue {
    fn from(member: &QueueMember) -> Self {
        Self {
            rack: member.rack.clone(),
            client_name: member.client_name.clone(),
            client_host: member.client_host.clone(),
            topics: member.topics.clone(),
        }
    }
}

fn encode(value: Option<&impl Wire>) -> Option<Bytes> {
    value.map(|value| shard_record::encode_value(VERSION, value))
}

fn decode<V: Wire>(kind: u16, value: Option<&Bytes>) -> Result<Option<V>, UnreadableRecord> {
    value
        .map(|value| shard_record::decode_value(kind, VERSION, value))
        .transpose()
}

/// Returns a copy, because a slice would keep the segment of the log.
fn decode_bytes(kind: u16, value: Option<&Bytes>) -> Result<Option<Bytes>, UnreadableRecord> {
    let bytes = decode::<Bytes>(kind, value)?;
    Ok(bytes.as_deref().map(Bytes::copy_from_slice))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::PartitionId;

    fn check(record: QueueRecord, key: &[u8], value: &[u8]) {
        let record = OffsetsRecord::Queue(record);
        let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        assert_eq!(record.key(), key);
        assert_eq!(record.value().unwrap(), value);
        let read = OffsetsRecord::decode(&key, Some(&value));
        assert_eq!(read, Ok(record));
        for cut in 0..value.len() {
            let read = OffsetsRecord::decode(&key, Some(&value.slice(..cut)));
            assert!(matches!(read, Err(UnreadableRecord::Damaged(_))), "{cut}");
        }
        let tombstone = OffsetsRecord::decode(&key, None).unwrap();
        assert_eq!((tombstone.key(), tombstone.value()), (key, None));
    }

    #[test]
    fn a_page_of_handled_letters_keeps_its_stored_format() {
        let key = HandledLettersKey {
            queue: "q".to_owned(),
            at: TopicPartition {
                topic_id: TopicId::from_bytes([b'i'; 16]),
                partition: PartitionId::new(2),
            },
            number: 3,
        };
        check(
            QueueRecord::Handled(key, Some(Bytes::from_static(&[5]))),
            b"\0\x09\0\x01qiiiiiiiiiiiiiiii\0\0\0\x02\0\0\0\0\0\0\0\x03",
            b"\0\x01\0\0\0\x01\x05",
        );
    }

    #[test]
    fn a_member_of_a_queue_keeps_its_stored_format() {
        let key = QueueMemberKey {
            queue: "q".to_owned(),
            member_id: "m".to_owned(),
        };
        let value = QueueMemberValue {
            rack: Some("r".to_owned()),
            client_name: "n".to_owned(),
            client_host: "h".to_owned(),
            topics: vec![TopicName::new("t").unwrap()],
        };
        check(
            QueueRecord::Member(key, Some(value)),
            b"\0\x0a\0\x01q\0\x01m",
            b"\0\x01\x01\0\x01r\0\x01n\0\x01h\0\0\0\x01\0\x01t",
        );
    }
}
