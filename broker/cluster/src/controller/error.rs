//! The reasons why the controller rejects a request, with their error codes.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{
    BrokerEpoch, DirectoryId, MetadataVersion, NodeId, PartitionId, TopicId, TopicName,
    TopicNameError,
};
use highwater_protocol::limits::{PARTITIONS_PER_TOPIC_MAX, REPLICAS_PER_BROKER_MAX};
use highwater_protocol::metadata_version::UnknownMetadataVersion;
use thiserror::Error;

use super::identities::IdentityError;
use super::internal_topics::CHANGEABLE;
use crate::placement::reassignment::ReassignmentError;

/// The reason why a request is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ControllerError {
    /// This node does not lead the metadata quorum, or the outcome of a change is unknown.
    #[error("this broker is not the active controller")]
    NotActive,
    /// The topic name is not valid.
    #[error(transparent)]
    Name(#[from] TopicNameError),
    /// A user or a token cannot be changed.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The topic belongs to coordinators.
    #[error(
        "topic {name} is internal: the cluster creates it, and it has the state of consumer groups or transactions"
    )]
    InternalTopic {
        /// The topic.
        name: String,
    },
    /// The topic has `protected=on`.
    #[error(
        "topic {name} is protected; to delete it, first run `highwater topic config {name} set protected=off`"
    )]
    Protected {
        /// The topic.
        name: String,
    },
    /// The topic has `protected=records`, and the request could remove some early.
    #[error(
        "topic {name} has protected=records, which forbids {act}; to allow it, first run \
         `highwater topic config {name} set protected=on` by itself"
    )]
    RecordsProtected {
        /// The topic.
        name: String,
        /// What was asked for.
        act: String,
    },
    /// The topic has no value of `protected`, and the controller has `delete.topic.enable=off`.
    #[error(
        "topic {name} is protected, because delete.topic.enable is off; to delete it, first run \
         `highwater topic config {name} set protected=off`"
    )]
    DeletionDisabled {
        /// The topic.
        name: String,
    },
    /// The controller chooses the replication factor of internal topics.
    #[error(
        "topic {name} is internal: the cluster gives it a replica on every broker, up to three"
    )]
    InternalReplicas {
        /// The topic.
        name: String,
    },
    /// Coordinators depend on this setting of their topic.
    #[error(
        "topic {name} is internal: {key} cannot be changed, only {}",
        CHANGEABLE.join(", ")
    )]
    InternalSetting {
        /// The topic.
        name: String,
        /// The setting.
        key: String,
    },
    /// The feature needs a newer version of the metadata.
    #[error(
        "{what} need metadata.version {since}, and {in_force} is in force: raise it with `highwater cluster upgrade`"
    )]
    NotInForce {
        /// The feature.
        what: &'static str,
        /// The version that introduces it.
        since: MetadataVersion,
        /// The version in force.
        in_force: MetadataVersion,
    },
    /// A rule or a quota is not valid, or there would be too many.
    #[error("{problem}")]
    InvalidRule {
        /// What is wrong, and the remedy.
        problem: String,
    },
    /// The change does not fit the state of tiered storage.
    #[error("{problem}")]
    Tier {
        /// What is wrong, and the remedy.
        problem: String,
    },
    /// A topic with this name exists.
    #[error("topic {name} already exists")]
    TopicExists {
        /// The topic.
        name: TopicName,
    },
    /// No topic has this name.
    #[error("topic {name:?} does not exist")]
    UnknownTopic {
        /// The requested name.
        name: String,
    },
    /// No topic has this id.
    #[error("no topic has the id {id}")]
    UnknownTopicId {
        /// The requested id.
        id: TopicId,
    },
    /// The topic has no such partition.
    #[error("topic {name} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        name: TopicName,
        /// The requested partition.
        partition: PartitionId,
    },
    /// The number of partitions is zero or too large.
    #[error("a topic must have 1 to {PARTITIONS_PER_TOPIC_MAX} partitions, not {count}")]
    PartitionCount {
        /// The requested number.
        count: u32,
    },
    /// A broker would hold more replicas than allowed.
    #[error(
        "broker {node_id} would hold {replicas} replicas, but the limit is \
         {REPLICAS_PER_BROKER_MAX}: create fewer partitions, delete unused topics, or add \
         brokers"
    )]
    BrokerFull {
        /// The broker.
        node_id: NodeId,
        /// The number of replicas that it would hold.
        replicas: usize,
    },
    /// A broker would hold more replicas than fit into its memory.
    #[error(
        "broker {node_id} would hold {replicas} replicas, but its memory holds only \
         {replicas_max}: ask for fewer, delete unused topics, give the broker more memory, \
         or add brokers"
    )]
    BrokerLacksMemory {
        /// The broker.
        node_id: NodeId,
        /// The number of replicas that it would hold.
        replicas: usize,
        /// The number that it has reported.
        replicas_max: usize,
    },
    /// The number of partitions cannot decrease.
    #[error("topic {name} has {now} partitions; the number cannot be reduced to {total}")]
    FewerPartitions {
        /// The topic.
        name: TopicName,
        /// The current number.
        now: usize,
        /// The requested number.
        total: u32,
    },
    /// There are fewer available brokers than requested replicas.
    #[error(
        "replication factor {replicas} needs {replicas} brokers, but only {brokers} \
         can take new replicas: start more brokers, or request fewer replicas"
    )]
    ReplicationFactor {
        /// The requested number.
        replicas: u16,
        /// Number of brokers that are not being drained, running or not.
        brokers: usize,
    },
    /// A heartbeat has more settings than any build compares.
    #[error(
        "the broker's settings have {bytes} bytes, more than {}",
        crate::metadata::broker_settings::BYTES_MAX
    )]
    SettingsTooLarge {
        /// The size of their names and values.
        bytes: usize,
    },
    /// A new partition could not take writes, because most of its replicas would be on brokers that are away.
    #[error(
        "too many brokers of the new partition {partition} are away: try again when they are back, or remove those that are lost"
    )]
    ReplicasAway {
        /// The partition.
        partition: PartitionId,
    },
    /// With so few replicas, nothing could be committed.
    #[error(
        "min.insync.replicas of topic {name} is {isr_min}, so its replication factor cannot be {replicas}: \
         first run `highwater topic config {name} set min.insync.replicas={replicas}`"
    )]
    FewerThanMinimum {
        /// The topic.
        name: TopicName,
        /// The requested number.
        replicas: u16,
        /// `min.insync.replicas`.
        isr_min: u16,
    },
    /// The replication factor is zero.
    #[error("the replication factor must be at least 1; use 3 to tolerate the loss of a broker")]
    NoReplicas,
    /// The request names the replicas of too many or too few partitions.
    #[error(
        "the request names the replicas of {assigned} partitions, but there are {count} new ones"
    )]
    AssignedPartitions {
        /// The partitions with named replicas.
        assigned: usize,
        /// The new partitions.
        count: usize,
    },
    /// The partitions of a topic have the same number of replicas.
    #[error("the request names {assigned} replicas for partition {partition}, not {replicas}")]
    AssignedReplicas {
        /// The partition.
        partition: PartitionId,
        /// The named replicas.
        assigned: usize,
        /// Replicas per partition.
        replicas: u16,
    },
    /// A named broker cannot take a replica.
    #[error("the replicas of partition {partition}: {reason}")]
    Assigned {
        /// The partition.
        partition: PartitionId,
        /// The reason.
        #[source]
        reason: ReassignmentError,
    },
    /// `min.insync.replicas` is zero or larger than the number of replicas.
    #[error(
        "min.insync.replicas is {isr_min}, but with {replicas} replicas it must be 1 to {replicas}"
    )]
    InSyncMin {
        /// The requested value.
        isr_min: u16,
        /// Replicas per partition.
        replicas: u16,
    },
    /// The cluster already exists.
    #[error("the cluster already exists")]
    ClusterExists,
    /// The cluster has not been created yet.
    #[error("the cluster does not exist yet; try again")]
    NoCluster,
    /// No node has this id.
    #[error("node {node_id} does not exist")]
    UnknownNode {
        /// The requested id.
        node_id: NodeId,
    },
    /// The requested node id belongs to another data directory.
    #[error(
        "node id {node_id} belongs to a node with another data directory ({directory}): set \
         another node.id, or none so that the cluster chooses one; if the old node's data is lost, \
         start this broker at the old node's address, or run `node replace {node_id} --with NEW` once this broker has its new id \
         (`node remove {node_id} --force` does not free the id)"
    )]
    NodeIdTaken {
        /// The id.
        node_id: NodeId,
        /// The directory that the id belongs to.
        directory: DirectoryId,
    },
    /// Another directory is at the address of a node that is not fenced.
    #[error(
        "node {node_id} is still active with another data directory; this one replaces it only after its session has ended"
    )]
    FormerDirectoryActive {
        /// The node.
        node_id: NodeId,
    },
    /// Another directory is at the address of a node that may have the last copy of records.
    #[error(
        "node {node_id} had another data directory, which may have the only copy of records of {partitions}: no other \
         broker leads there. Mount that directory again, or start the brokers with the other replicas. If the records \
         are lost for good, run `highwater partition elect TOPIC/N --unclean --accept-data-loss`. A partition without another \
         replica first needs one: `highwater partition move TOPIC/N=NODE`"
    )]
    FormerDirectoryNeeded {
        /// The node.
        node_id: NodeId,
        /// The first few partitions without a leader.
        partitions: String,
    },
    /// The limit of nodes that have joined but never registered is reached.
    #[error(
        "too many nodes have joined but not started; such nodes are removed after some \
         seconds when another node wants to join, or at once with `node remove`"
    )]
    TooManyNewcomers,
    /// A voter of the metadata quorum comes back without its votes.
    #[error(
        "node {node_id} votes in the metadata quorum, and its data directory has lost the votes: take its \
         vote away with `highwater cluster voters --remove {node_id}`, or replace the node, and start it again"
    )]
    VotesForgotten {
        /// The node.
        node_id: NodeId,
    },
    /// The wanted node id was removed.
    #[error(
        "node id {node_id} was removed from the cluster and cannot be used again: set \
         another node.id and an empty data directory"
    )]
    NodeWasRemoved {
        /// The id.
        node_id: NodeId,
    },
    /// The data directory has joined under another id.
    #[error(
        "data directory {directory} has joined as node {node_id}, not as node {wanted}: set node.id \
         to {node_id} or remove the setting"
    )]
    DirectoryHasId {
        /// The directory.
        directory: DirectoryId,
        /// The id under which it joined.
        node_id: NodeId,
        /// The configured id.
        wanted: NodeId,
    },
    /// A node tries to register without having joined.
    #[error(
        "node {node_id} is not part of this cluster: start it with an empty data directory, so that \
         it can join"
    )]
    NotMember {
        /// The id.
        node_id: NodeId,
    },
    /// A node tries to register with another data directory than it joined with.
    #[error(
        "node {node_id} joined with data directory {expected}, but now has {given}: restore the old \
         directory, or start the broker with an empty directory at the node's old address. At another address it needs another \
         node.id, and then `node replace {node_id} --with NEW` (`node remove {node_id} --force` does not free the id)"
    )]
    WrongDirectory {
        /// The node.
        node_id: NodeId,
        /// The directory that it joined with.
        expected: DirectoryId,
        /// The directory in the request.
        given: DirectoryId,
    },
    /// The build of the node does not support the `metadata.version` in force.
    #[error(transparent)]
    Build(#[from] UnknownMetadataVersion),
    /// Some members could not take part after raising the version.
    #[error(
        "metadata.version {wanted} is not supported by the build on {}: upgrade them first, or remove them from \
         the cluster with `highwater node remove`",
        nodes(too_old)
    )]
    MembersTooOld {
        /// The requested version.
        wanted: MetadataVersion,
        /// The members whose builds do not support the version.
        too_old: Vec<NodeId>,
    },
    /// A topic from before the coordinators has the name of theirs.
    #[error(
        "the next metadata.version needs the name of topic {name} for its coordinators: copy the records that you \
         need to another topic, then delete it. Or start all brokers with the new build, which then renames the topic"
    )]
    NameOfInternalTopic {
        /// The topic.
        name: &'static str,
    },
    /// The version cannot decrease.
    #[error("metadata.version {in_force} is in force and cannot be lowered to {wanted}")]
    MetadataVersionInForce {
        /// The version in force.
        in_force: MetadataVersion,
        /// The requested version.
        wanted: MetadataVersion,
    },
    /// Clients could not connect to a broker with these listeners.
    #[error("the listeners of the broker are invalid: {reason}")]
    Listeners {
        /// The reason.
        reason: &'static str,
    },
    /// A closed broker cannot replicate with open ones.
    #[error(
        "this broker has security.mode = on, and cannot talk to {}, where it is off: restart those brokers with \
         permissive first, or stop all brokers and start all with on",
        nodes(node_ids)
    )]
    OpenMembers {
        /// The brokers whose security is off.
        node_ids: Vec<NodeId>,
    },
    /// Another process is registered under this node id.
    #[error(
        "another process is registered as node {node_id}, and its session has not ended: stop \
         that process, or wait for its session to end"
    )]
    DuplicateBroker {
        /// The node.
        node_id: NodeId,
    },
    /// The registered process of this node was running after the one that asks had opened its directory.
    #[error(
        "this data directory is a copy: node {node_id} was running on another directory at the same \
         time, and may have acknowledged records that this one lacks"
    )]
    CopiedDirectory {
        /// The node.
        node_id: NodeId,
    },
    /// The message comes from an earlier incarnation of the broker.
    #[error("broker epoch {given} of node {node_id} is stale; the current one is {current:?}")]
    StaleBrokerEpoch {
        /// The node.
        node_id: NodeId,
        /// The broker epoch in the message.
        given: BrokerEpoch,
        /// The broker epoch in the image.
        current: Option<BrokerEpoch>,
    },
    /// The new broker epoch is not larger than all earlier ones.
    #[error("broker epoch {epoch} was already used")]
    BrokerEpochUsed {
        /// The epoch that the caller chose.
        epoch: BrokerEpoch,
    },
    /// A running node cannot be removed.
    #[error("node {node_id} is running: stop it first")]
    NodeRuns {
        /// The node.
        node_id: NodeId,
    },
    /// A node with replicas can only be removed with force.
    #[error(
        "node {node_id} holds {replicas} replicas: drain it first, or remove it with force, which \
         gives them up as lost"
    )]
    NodeHoldsReplicas {
        /// The node.
        node_id: NodeId,
        /// Number of replicas on the node.
        replicas: u32,
    },
    /// The target of a move is not possible.
    #[error(transparent)]
    Reassignment(#[from] ReassignmentError),
    /// The target of a move is invalid.
    #[error("replicas {target:?} are not a valid target: {reason}")]
    MoveTarget {
        /// The requested replicas.
        target: Vec<u32>,
        /// The reason.
        reason: &'static str,
    },
    /// There is no move to cancel.
    #[error("partition {partition} of topic {name} is not being moved")]
    NoMove {
        /// The topic.
        name: TopicName,
        /// The partition.
        partition: PartitionId,
    },
    /// Cancelling a move would remove in-sync replicas that are needed.
    #[error(
        "the move of partition {partition} of topic {name} cannot be cancelled: without the replicas \
         that it added only {in_sync} would be in sync, and min.insync.replicas is {needed}"
    )]
    MoveIsNeeded {
        /// The topic.
        name: TopicName,
        /// The partition.
        partition: PartitionId,
        /// How many replicas would remain in sync.
        in_sync: usize,
        /// `min.insync.replicas`
        needed: u16,
    },
    /// The node cannot lead the partition.
    #[error("node {node_id} cannot lead: it is not in sync, or not active")]
    CannotLead {
        /// The node.
        node_id: NodeId,
    },
    /// An unclean election although a complete replica can lead.
    #[error("an unclean election is not needed: a complete replica can lead, or is about to")]
    CleanLeader,
    /// An unclean election although no replica can be elected.
    #[error("no replica on an active broker can be elected; start a broker that has one")]
    NoCandidate,
    /// An unclean election before all available logs were compared.
    #[error(
        "node {node_id} is active and has not reported its log, which may be the longest one: try again, or \
         stop that node to elect another replica without it"
    )]
    LogNotReported {
        /// The node.
        node_id: NodeId,
    },
    /// An unclean election of all partitions at once.
    #[error("an unclean election may lose records: it must name the partitions")]
    UncleanNeedsPartitions,
    /// All producer ids are used up.
    #[error("all producer ids are used up")]
    ProducerIdsExhausted,
    /// All ids for schemas are used up.
    #[error("all ids for schemas are used up")]
    SchemaIdsExhausted,
}

/// Formats node ids as `node 1, node 2`.
fn nodes(ids: &[NodeId]) -> String {
    let names: Vec<_> = ids.iter().map(|id| format!("node {id}")).collect();
    names.join(", ")
}

impl ControllerError {
    /// The error code for clients.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::NotActive => ErrorCode::NotController,
            Self::Name(_) | Self::InternalTopic { .. } | Self::InternalReplicas { .. } => {
                ErrorCode::InvalidTopic
            }
            Self::Protected { .. }
            | Self::RecordsProtected { .. }
            | Self::DeletionDisabled { .. } => ErrorCode::TopicProtected,
            Self::NotInForce { .. } => ErrorCode::Unsupported,
            Self::Identity(error) => error.code(),
            Self::InvalidRule { .. } | Self::SettingsTooLarge { .. } => ErrorCode::InvalidRequest,
            Self::Reassignment(error) => error.code(),
            Self::TopicExists { .. } => ErrorCode::TopicAlreadyExists,
            Self::UnknownTopic { .. } | Self::UnknownPartition { .. } => {
                ErrorCode::UnknownTopicOrPartition
            }
            Self::UnknownTopicId { .. } => ErrorCode::UnknownTopicId,
            Self::PartitionCount { .. }
            | Self::FewerPartitions { .. }
            | Self::BrokerFull { .. }
            | Self::BrokerLacksMemory { .. } => ErrorCode::InvalidPartitions,
            Self::NoReplicas | Self::ReplicationFactor { .. } | Self::FewerThanMinimum { .. } => {
                ErrorCode::InvalidReplicationFactor
            }
            Self::AssignedPartitions { .. }
            | Self::AssignedReplicas { .. }
            | Self::Assigned { .. } => ErrorCode::InvalidReplicaAssignment,
            Self::InSyncMin { .. } | Self::InternalSetting { .. } | Self::Tier { .. } => {
                ErrorCode::InvalidConfig
            }
            Self::UnknownNode { .. } => ErrorCode::UnknownNode,
            Self::NodeIdTaken { .. }
            | Self::VotesForgotten { .. }
            | Self::NodeWasRemoved { .. }
            | Self::DirectoryHasId { .. }
            | Self::NotMember { .. }
            | Self::Build(_)
            | Self::WrongDirectory { .. } => ErrorCode::NodeRefused,
            // These end by themselves, for example when the first records of the cluster have arrived.
            Self::NoCluster
            | Self::TooManyNewcomers
            | Self::FormerDirectoryActive { .. }
            | Self::FormerDirectoryNeeded { .. }
            | Self::ReplicasAway { .. }
            | Self::LogNotReported { .. }
            | Self::OpenMembers { .. } => ErrorCode::Busy,
            Self::DuplicateBroker { .. } => ErrorCode::DuplicateBroker,
            Self::StaleBrokerEpoch { .. } | Self::CopiedDirectory { .. } => {
                ErrorCode::StaleBrokerEpoch
            }
            Self::ClusterExists
            | Self::NodeRuns { .. }
            | Self::MembersTooOld { .. }
            | Self::NameOfInternalTopic { .. }
            | Self::MetadataVersionInForce { .. }
            | Self::NodeHoldsReplicas { .. }
            | Self::NoMove { .. }
            | Self::MoveIsNeeded { .. }
            | Self::CannotLead { .. }
            | Self::CleanLeader
            | Self::NoCandidate => ErrorCode::PreconditionFailed,
            Self::Listeners { .. } | Self::MoveTarget { .. } | Self::UncleanNeedsPartitions => {
                ErrorCode::InvalidRequest
            }
            Self::BrokerEpochUsed { .. }
            | Self::ProducerIdsExhausted
            | Self::SchemaIdsExhausted => ErrorCode::Internal,
        }
    }
}
