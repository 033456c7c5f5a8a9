//! The requests to a shard of groups, and their responses.

use std::collections::BTreeSet;

use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::TopicName;
use highwater_protocol::messages::{
    CommittedOffset, DeletedGroup, GroupDescription, GroupHeartbeatRequest, GroupHeartbeatResponse,
    GroupState, ListedGroup, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest,
    OffsetDeleteResponse, OffsetFetchGroup, OffsetFetchGroupResult,
};

use super::classic::{
    ClassicDescription, ClassicJoin, ClassicJoined, ClassicLeave, ClassicSender, ClassicSync,
    ClassicSynced,
};
use super::cuts::Cuts;
use super::limits;
use super::sight::MemberUser;
use super::subscription::SubscriptionChanges;
use super::transactions::TransactionEnd;
use crate::queues::{QueueReply, QueueRequest};
use crate::shard::ShardError;

/// A request to a shard. A client's request that names several groups becomes one request for each of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupRequest {
    /// A member's heartbeat. Its response is held until the member's assignment changes.
    Heartbeat {
        /// The heartbeat.
        request: GroupHeartbeatRequest,
        /// The client's name.
        client_name: String,
        /// The client's address.
        client_host: String,
    },
    /// A heartbeat of a member with Kafka's protocol, which names only what has changed.
    HeartbeatWithChanges {
        /// The heartbeat, without a subscription.
        request: GroupHeartbeatRequest,
        /// What has changed in the subscription.
        changes: SubscriptionChanges,
        /// The client's name.
        client_name: String,
        /// The client's address.
        client_host: String,
    },
    /// One of the two heartbeats above from a user, whose permissions limit what its pattern matches.
    OfUser(MemberUser, Box<GroupRequest>),
    /// Commits offsets.
    Commit(OffsetCommitRequest),
    /// Reads the committed offsets of a group.
    Fetch {
        /// The group and its partitions.
        group: OffsetFetchGroup,
        /// Refuse partitions with an offset in an open transaction.
        stable_only: bool,
    },
    /// Describes the group with this id.
    Describe(String),
    /// Lists the groups of the shard.
    List {
        /// Only groups in these states; empty for all.
        states: Vec<GroupState>,
    },
    /// Deletes the group with this id.
    Delete(String),
    /// Deletes offsets of a group.
    DeleteOffsets(OffsetDeleteRequest),
    /// Lowers the offsets of all groups of the shard that lie above these cuts.
    Lower(Cuts),
    /// Ends a transaction in all groups of the shard.
    EndTransaction(TransactionEnd),
    /// A member of a classic group joins.
    JoinClassic(ClassicJoin),
    /// A member of a classic group asks for its assignment.
    SyncClassic(ClassicSync),
    /// A member of a classic group is alive.
    HeartbeatClassic(ClassicSender),
    /// Members of a classic group leave.
    LeaveClassic(ClassicLeave),
    /// Describes a classic group with what only its members can read.
    DescribeClassic(String),
    /// Commits offsets of a client with Kafka's protocol. In a transaction it need not name a member.
    CommitClassic {
        /// The offsets. The epoch of a classic member is its generation.
        request: OffsetCommitRequest,
        /// Partitions in which the client has no position. Their committed offsets are removed, unless the request has a
        /// negative number for them, in two's complement.
        removed: BTreeSet<TopicPartition>,
        /// Name of a static member.
        instance_id: Option<String>,
        /// In a transaction: a moment before its coordinator was asked whether it is open.
        verified_from: Option<Moment>,
    },
    /// As `DeleteOffsets`, and with its reply, for a client with Kafka's protocol: the group may have classic consumers.
    DeleteOffsetsClassic(OffsetDeleteRequest),
    /// As `Fetch`, and with its reply, for a client with Kafka's protocol: negative offsets are returned, in two's complement.
    FetchClassic {
        /// The group and its partitions.
        group: OffsetFetchGroup,
        /// Refuse partitions with an offset in an open transaction.
        stable_only: bool,
    },
    /// As `JoinClassic`, and with its replies, for a client that may not describe a topic of its subscription. A consumer
    /// group refuses it with `NotAuthorized`, because there the coordinator would assign the topic's partitions.
    JoinClassicOnly(ClassicJoin),
    /// Lists the members of a group that use the classic protocol.
    ClassicMembers(String),
    /// A request about queues.
    Queue(Box<QueueRequest>),
}

impl GroupRequest {
    /// The group that the request concerns, if it is one.
    pub(super) fn group_id(&self) -> Option<&str> {
        Some(match self {
            Self::Heartbeat { request, .. } | Self::HeartbeatWithChanges { request, .. } => {
                &request.group_id
            }
            Self::OfUser(_, heartbeat) => return heartbeat.group_id(),
            Self::Commit(request) => &request.group_id,
            Self::Fetch { group, .. } | Self::FetchClassic { group, .. } => &group.group_id,
            Self::Describe(group_id) | Self::Delete(group_id) => group_id,
            Self::DeleteOffsets(request) | Self::DeleteOffsetsClassic(request) => &request.group_id,
            Self::JoinClassic(request) | Self::JoinClassicOnly(request) => &request.group_id,
            Self::SyncClassic(request) => &request.sender.group_id,
            Self::HeartbeatClassic(sender) => &sender.group_id,
            Self::LeaveClassic(request) => &request.group_id,
            Self::DescribeClassic(group_id) | Self::ClassicMembers(group_id) => group_id,
            Self::CommitClassic { request, .. } => &request.group_id,
            Self::List { .. } | Self::Lower(_) | Self::EndTransaction(_) | Self::Queue(_) => {
                return None;
            }
        })
    }
}

/// A response to the [`GroupRequest`] of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupReply {
    /// The member's state.
    Heartbeat(GroupHeartbeatResponse),
    /// One result for each partition.
    Commit(OffsetCommitResponse),
    /// The offsets, or the error of this group.
    Fetch(OffsetFetchGroupResult),
    /// The group, or its error.
    Describe(GroupDescription),
    /// The groups, by name.
    List(Vec<ListedGroup>),
    /// The result for this group.
    Delete(DeletedGroup),
    /// One result for each partition.
    DeleteOffsets(OffsetDeleteResponse),
    /// So many offsets were lowered. The request has to be repeated until there are none.
    Lower(usize),
    /// The offsets of the transaction are committed or dropped.
    EndTransaction,
    /// The generation that the member has joined.
    JoinClassic(ClassicJoined),
    /// The member has to join again, with this id.
    MemberIdRequired(String),
    /// The member's assignment.
    SyncClassic(ClassicSynced),
    /// The member goes on.
    HeartbeatClassic,
    /// The result for each member.
    LeaveClassic(Vec<ErrorCode>),
    /// The group.
    DescribeClassic(ClassicDescription),
    /// The request was refused as a whole.
    Refused(ShardError),
    /// The ids of the members.
    ClassicMembers(BTreeSet<String>),
    /// The response about queues.
    Queue(Box<QueueReply>),
}

impl GroupReply {
    /// Memory in bytes, roughly.
    pub(super) fn bytes(&self) -> usize {
        let partitions = match self {
            Self::Heartbeat(response) => {
                let topics = response.assignment.iter().flatten();
                topics.map(|topic| 40 + 4 * topic.partitions.len()).sum()
            }
            Self::Commit(OffsetCommitResponse { topics })
            | Self::DeleteOffsets(OffsetDeleteResponse { topics }) => topics
                .iter()
                .map(|topic| 40 + 40 * topic.partitions.len())
                .sum(),
            Self::Fetch(response) => {
                let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                let text = |committed: &CommittedOffset| {
                    committed.metadata.as_ref().map_or(0, String::len)
                };
                let sizes = partitions.map(|one| 80 + one.committed.as_ref().map_or(0, text));
                40 * response.topics.len() + sizes.sum::<usize>()
            }
            Self::Describe(description) => {
                let members = description.members.iter().map(|member| {
                    let topics = member.assigned.iter().chain(&member.target);
                    let topics = topics.map(|topic| 40 + 4 * topic.partitions.len());
                    let names = member.subscription.topics.iter();
                    let names = names.map(|name| size_of::<TopicName>() + name.as_str().len());
                    500 + topics.sum::<usize>() + names.sum::<usize>()
                });
                members.sum()
            }
            Self::List(groups) => {
                let texts = groups.iter();
                let texts = texts.map(|group| group.group_id.len() + group.protocol_type.len());
                100 * groups.len() + texts.sum::<usize>()
            }
            Self::JoinClassic(joined) => {
                let members = joined.members.iter();
                members.map(|member| 200 + member.metadata.len()).sum()
            }
            Self::Queue(reply) => reply.bytes(),
            Self::SyncClassic(synced) => synced.assignment.len(),
            Self::DescribeClassic(description) => {
                let members = description.members.iter();
                members
                    .map(|(id, member)| limits::member_bytes(id, member))
                    .sum()
            }
            Self::ClassicMembers(ids) => ids.iter().map(|id| 50 + id.len()).sum(),
            Self::Delete(_)
            | Self::Lower(_)
            | Self::EndTransaction
            | Self::MemberIdRequired(_)
            | Self::HeartbeatClassic
            | Self::LeaveClassic(_)
            | Self::Refused(_) => 0,
        };
        size_of::<Self>() + partitions
    }
}
