//! The records of `__offsets`: groups, their members and assignments, and committed offsets.

use bytes::Bytes;

use crate::codec::{ApiVersion, DecodeError, Decoder, Encoder, Wire, wire_struct};
use crate::ids::{
    GroupEpoch, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId,
    TopicName,
};
use crate::messages::GroupEngine;
use crate::schema::{Field, Schema, Type};
use crate::shard_record::{self, UnreadableRecord};

/// The kinds of the keys.
mod kind {
    pub(super) const GROUP: u16 = 1;
    pub(super) const MEMBER: u16 = 2;
    pub(super) const TARGET: u16 = 3;
    pub(super) const OFFSET: u16 = 4;
    pub(super) const PENDING_OFFSET: u16 = 5;
}

/// The version of the values of every kind.
const VERSION: u16 = 1;
/// The version of an offset, committed or pending, that is negative. It has the same fields, with the offset's bits inverted.
const NEGATIVE_VERSION: u16 = 2;

/// A partition of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize)]
pub struct TopicPartition {
    /// The topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: PartitionId,
}

impl Wire for TopicPartition {
    const SIZE_MIN: usize = TopicId::SIZE_MIN + PartitionId::SIZE_MIN;

    fn encode(&self, out: &mut Encoder, version: ApiVersion) {
        self.topic_id.encode(out, version);
        self.partition.encode(out, version);
    }

    fn decode(input: &mut Decoder, version: ApiVersion) -> Result<Self, DecodeError> {
        Ok(Self {
            topic_id: TopicId::decode(input, version)?,
            partition: PartitionId::decode(input, version)?,
        })
    }

    fn describe(schema: &mut Schema) -> Type {
        let field = |name, ty, doc| Field {
            name,
            ty,
            since: 1,
            doc,
        };
        // The schema's `TopicPartition` has the name of its topic.
        schema.add_struct("PartitionRef", "A partition of a topic.", |schema| {
            vec![
                field("topic_id", TopicId::describe(schema), "The topic."),
                field("partition", PartitionId::describe(schema), "The partition."),
            ]
        })
    }
}

wire_struct! {
    /// A group that has, or has had, members.
    pub struct GroupValue {
        /// The protocol of its members.
        pub engine: GroupEngine;
        /// Grows with every change of members, subscriptions or partitions. Of a classic group: the generation.
        pub epoch: GroupEpoch;
        /// The epoch that the stored assignment belongs to. If it is lower than `epoch`, a new assignment is due.
        pub target_epoch: GroupEpoch;
        /// The assignor. Of a classic group: the protocol that its members have agreed on.
        pub assignor: String;
        /// Hash of the topics and partitions that the assignment was computed for.
        pub topics_hash: u64;
        /// When the last member left; `None` while there are members.
        pub empty_since: Option<Timestamp>;
        /// The type of a classic group's protocols, such as `consumer`.
        pub protocol_type: String;
        /// The member that assigns the partitions of a classic group.
        pub leader: String;
    }
}

wire_struct! {
    /// A member of a group.
    pub struct MemberValue {
        /// Name of a static member.
        pub instance_id: Option<String>;
        /// The rack.
        pub rack: Option<String>;
        /// Name of the client.
        pub client_name: String;
        /// Address of the client.
        pub client_host: String;
        /// The session timeout, in ms.
        pub session_timeout_ms: u32;
        /// Time for giving up revoked partitions, in ms. Of a classic member: for joining again.
        pub rebalance_timeout_ms: u32;
        /// The epoch of its assignment.
        pub epoch: GroupEpoch;
        /// The epoch before. A member that missed the last response still has it.
        pub previous_epoch: GroupEpoch;
        /// Whether a static member has left for now.
        pub is_away: bool;
        /// The topics that it subscribes to by name.
        pub topics: Vec<TopicName>;
        /// The regular expression of further topics.
        pub pattern: Option<String>;
        /// The assignor that it prefers.
        pub assignor: Option<String>;
        /// The partitions that it owns, in ascending order.
        pub assigned: Vec<OwnedPartition>;
        /// The partitions that it still owns but has to give up, in ascending order.
        pub revoking: Vec<OwnedPartition>;
        /// The protocols of a classic member, the preferred one first.
        pub protocols: Vec<ClassicProtocol>;
        /// The assignment of a classic member, as the leader of the group wrote it.
        pub assignment: Bytes;
    }
}

wire_struct! {
    /// A partition that a member owns.
    pub struct OwnedPartition {
        /// The partition.
        pub at: TopicPartition;
        /// The member's epoch when it got the partition.
        pub since: GroupEpoch;
    }
}

wire_struct! {
    /// An assignment protocol of a classic member.
    pub struct ClassicProtocol {
        /// The name.
        pub name: String;
        /// The member's part of it, such as its subscription. Only members read it.
        pub metadata: Bytes;
    }
}

wire_struct! {
    /// The partitions that a member shall own, in ascending order.
    pub struct TargetValue {
        /// The partitions.
        pub partitions: Vec<TopicPartition>;
    }
}

wire_struct! {
    /// A committed offset.
    pub struct OffsetValue {
        /// The first offset that the group has not processed.
        pub offset: Offset;
        /// Leader epoch of the last processed record.
        pub leader_epoch: Option<LeaderEpoch>;
        /// The text that was committed with it.
        pub metadata: Option<String>;
        /// Time of the commit.
        pub committed_at: Timestamp;
        /// Hash of the id of the member that committed it (`murmur2`); 0 if it was no member.
        pub committer: u32;
        /// Number of the member's commit. Its earlier commits may still arrive, also at another coordinator.
        pub number: u32;
    }
}

impl OffsetValue {
    /// Where the group continues. `None` if a Kafka client has committed a negative number, which `offset` holds in two's
    /// complement, above [`Offset::MAX`].
    #[must_use]
    pub fn position(&self) -> Option<Offset> {
        (self.offset <= Offset::MAX).then_some(self.offset)
    }

    fn invert(&mut self) {
        self.offset = Offset::new(!self.offset.get());
    }
}

wire_struct! {
    /// An offset that is committed when its transaction is.
    pub struct PendingOffsetValue {
        /// The epoch of the producer, which identifies the transaction.
        pub producer_epoch: ProducerEpoch;
        /// The offset.
        pub committed: OffsetValue;
    }
}

wire_struct! {
    /// The fields of a group's key.
    pub struct GroupKey {
        /// The group.
        pub group_id: String;
    }
}

wire_struct! {
    /// The fields of the keys of a member and its target.
    pub struct GroupMemberKey {
        /// The group.
        pub group_id: String;
        /// The member.
        pub member_id: String;
    }
}

wire_struct! {
    /// The fields of an offset's key.
    pub struct OffsetKey {
        /// The group.
        pub group_id: String;
        /// The partition.
        pub at: TopicPartition;
    }
}

wire_struct! {
    /// The fields of the key of an offset in an open transaction.
    pub struct PendingOffsetKey {
        /// The group.
        pub group_id: String;
        /// The producer of the transaction.
        pub producer_id: ProducerId;
        /// The partition.
        pub at: TopicPartition;
    }
}

/// A record of `__offsets`. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupRecord {
    /// A group.
    Group {
        /// The group.
        group_id: String,
        /// Its state.
        value: Option<GroupValue>,
    },
    /// A member.
    Member {
        /// The group.
        group_id: String,
        /// The member.
        member_id: String,
        /// Its state.
        value: Option<Box<MemberValue>>,
    },
    /// The partitions that a member shall own.
    Target {
        /// The group.
        group_id: String,
        /// The member.
        member_id: String,
        /// The partitions.
        value: Option<TargetValue>,
    },
    /// A committed offset.
    Offset {
        /// The group.
        group_id: String,
        /// The partition.
        at: TopicPartition,
        /// The offset.
        value: Option<OffsetValue>,
    },
    /// An offset in an open transaction.
    PendingOffset {
        /// The group.
        group_id: String,
        /// The producer of the transaction.
        producer_id: ProducerId,
        /// The partition.
        at: TopicPartition,
        /// The offset.
        value: Option<PendingOffsetValue>,
    },
}

impl GroupRecord {
    /// The key of the record in the log.
    #[must_use]
    pub fn key(&self) -> Bytes {
        let group_id = self.group_id().to_owned();
        match self {
            Self::Group { .. } => shard_record::encode_key(kind::GROUP, &GroupKey { group_id }),
            Self::Member { member_id, .. } => member_key(kind::MEMBER, group_id, member_id),
            Self::Target { member_id, .. } => member_key(kind::TARGET, group_id, member_id),
            Self::Offset { at, .. } => {
                let key = OffsetKey { group_id, at: *at };
                shard_record::encode_key(kind::OFFSET, &key)
            }
            Self::PendingOffset {
                producer_id, at, ..
            } => {
                let key = PendingOffsetKey {
                    group_id,
                    producer_id: *producer_id,
                    at: *at,
                };
                shard_record::encode_key(kind::PENDING_OFFSET, &key)
            }
        }
    }

    /// The value; `None` is a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<Bytes> {
        fn encode(value: Option<&impl Wire>) -> Option<Bytes> {
            value.map(|value| shard_record::encode_value(VERSION, value))
        }
        match self {
            Self::Group { value, .. } => encode(value.as_ref()),
            Self::Member { value, .. } => encode(value.as_deref()),
            Self::Target { value, .. } => encode(value.as_ref()),
            Self::Offset { value, .. } => {
                Some(encode_offset::<OffsetValue>(value.clone()?, |value| value))
            }
            Self::PendingOffset { value, .. } => Some(encode_offset::<PendingOffsetValue>(
                value.clone()?,
                |value| &mut value.committed,
            )),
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
        let kind = shard_record::kind_of(key)?;
        Ok(match kind {
            kind::GROUP => {
                let GroupKey { group_id } = shard_record::decode_key(key)?;
                let value = decode(kind, value)?;
                Self::Group { group_id, value }
            }
            kind::MEMBER => {
                let key: GroupMemberKey = shard_record::decode_key(key)?;
                let mut value = decode::<MemberValue>(kind, value)?.map(Box::new);
                if let Some(member) = &mut value {
                    check_order(member.assigned.iter().map(|owned| owned.at))?;
                    check_order(member.revoking.iter().map(|owned| owned.at))?;
                    let metadata = member.protocols.iter_mut().map(|one| &mut one.metadata);
                    for bytes in metadata.chain([&mut member.assignment]) {
                        *bytes = Bytes::copy_from_slice(bytes);
                    }
                }
                Self::Member {
                    group_id: key.group_id,
                    member_id: key.member_id,
                    value,
                }
            }
            kind::TARGET => {
                let key: GroupMemberKey = shard_record::decode_key(key)?;
                let value = decode::<TargetValue>(kind, value)?;
                check_order(value.iter().flat_map(|value| &value.partitions).copied())?;
                Self::Target {
                    group_id: key.group_id,
                    member_id: key.member_id,
                    value,
                }
            }
            kind::OFFSET => {
                let OffsetKey { group_id, at } = shard_record::decode_key(key)?;
                let value = decode_offset::<OffsetValue>(kind, value, |value| value)?;
                Self::Offset {
                    group_id,
                    at,
                    value,
                }
            }
            kind::PENDING_OFFSET => {
                let key: PendingOffsetKey = shard_record::decode_key(key)?;
                Self::PendingOffset {
                    group_id: key.group_id,
                    producer_id: key.producer_id,
                    at: key.at,
                    value: decode_offset::<PendingOffsetValue>(kind, value, |value| {
                        &mut value.committed
                    })?,
                }
            }
            unknown => return Err(UnreadableRecord::Kind(unknown)),
        })
    }

    /// The group that the record belongs to.
    #[must_use]
    pub fn group_id(&self) -> &str {
        match self {
            Self::Group { group_id, .. }
            | Self::Member { group_id, .. }
            | Self::Target { group_id, .. }
            | Self::Offset { group_id, .. }
            | Self::PendingOffset { group_id, .. } => group_id,
        }
    }
}

/// Encodes a value that contains an offset, in the oldest version that can hold it.
fn encode_offset<V: Wire>(mut value: V, offset: fn(&mut V) -> &mut OffsetValue) -> Bytes {
    if offset(&mut value).position().is_some() {
        return shard_record::encode_value(VERSION, &value);
    }
    offset(&mut value).invert();
    shard_record::encode_value(NEGATIVE_VERSION, &value)
}

fn decode_offset<V: Wire>(
    kind: u16,
    bytes: Option<&Bytes>,
    offset: fn(&mut V) -> &mut OffsetValue,
) -> Result<Option<V>, UnreadableRecord> {
    let Some(bytes) = bytes else {
        return Ok(None);
    };
    let mut value: V = shard_record::decode_value(kind, NEGATIVE_VERSION, bytes)?;
    if bytes.starts_with(&NEGATIVE_VERSION.to_be_bytes()) {
        offset(&mut value).invert();
    }
    Ok(Some(value))
}

fn member_key(kind: u16, group_id: String, member_id: &str) -> Bytes {
    let key = GroupMemberKey {
        group_id,
        member_id: member_id.to_owned(),
    };
    shard_record::encode_key(kind, &key)
}

/// Lookups in these lists rely on their order.
fn check_order(partitions: impl Iterator<Item = TopicPartition>) -> Result<(), UnreadableRecord> {
    match partitions.is_sorted_by(|a, b| a < b) {
        true => Ok(()),
        false => Err(UnreadableRecord::Damaged(
            "its partitions are not in ascending order".to_owned(),
        )),
    }
}

#[cfg(test)]
#[path = "group_record_tests.rs"]
mod tests;
