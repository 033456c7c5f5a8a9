//! Kafka's error codes, and which of them stands for an error of Highwater in which API.
//!
//! A client reacts to the same code differently in different APIs, and gives up at codes that it does not expect there:
//! Java's consumer, for example, throws at any code of a fetch that is not in [`FETCH`]. So each API has its own exceptions
//! to the general table.

use highwater_protocol::error_code::ErrorCode;

use crate::api::ApiKey;

/// Kafka's error codes that Highwater sends.
#[expect(
    missing_docs,
    reason = "Kafka's documentation describes its error codes"
)]
pub mod codes {
    pub const UNKNOWN_SERVER_ERROR: i16 = -1;
    pub const NONE: i16 = 0;
    pub const OFFSET_OUT_OF_RANGE: i16 = 1;
    pub const CORRUPT_MESSAGE: i16 = 2;
    pub const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    pub const LEADER_NOT_AVAILABLE: i16 = 5;
    pub const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    pub const REQUEST_TIMED_OUT: i16 = 7;
    pub const REPLICA_NOT_AVAILABLE: i16 = 9;
    pub const MESSAGE_TOO_LARGE: i16 = 10;
    pub const OFFSET_METADATA_TOO_LARGE: i16 = 12;
    pub const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
    pub const COORDINATOR_NOT_AVAILABLE: i16 = 15;
    pub const NOT_COORDINATOR: i16 = 16;
    pub const INVALID_TOPIC: i16 = 17;
    pub const NOT_ENOUGH_REPLICAS: i16 = 19;
    pub const NOT_ENOUGH_REPLICAS_AFTER_APPEND: i16 = 20;
    pub const INVALID_REQUIRED_ACKS: i16 = 21;
    pub const ILLEGAL_GENERATION: i16 = 22;
    pub const INCONSISTENT_GROUP_PROTOCOL: i16 = 23;
    pub const INVALID_GROUP_ID: i16 = 24;
    pub const UNKNOWN_MEMBER_ID: i16 = 25;
    pub const INVALID_SESSION_TIMEOUT: i16 = 26;
    pub const REBALANCE_IN_PROGRESS: i16 = 27;
    pub const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
    pub const GROUP_AUTHORIZATION_FAILED: i16 = 30;
    pub const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
    pub const INVALID_TIMESTAMP: i16 = 32;
    pub const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
    pub const ILLEGAL_SASL_STATE: i16 = 34;
    pub const UNSUPPORTED_VERSION: i16 = 35;
    pub const TOPIC_ALREADY_EXISTS: i16 = 36;
    pub const INVALID_PARTITIONS: i16 = 37;
    pub const INVALID_REPLICATION_FACTOR: i16 = 38;
    pub const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
    pub const INVALID_CONFIG: i16 = 40;
    pub const INVALID_REQUEST: i16 = 42;
    pub const UNSUPPORTED_FOR_MESSAGE_FORMAT: i16 = 43;
    pub const POLICY_VIOLATION: i16 = 44;
    pub const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;
    pub const INVALID_PRODUCER_EPOCH: i16 = 47;
    pub const INVALID_TXN_STATE: i16 = 48;
    pub const INVALID_PRODUCER_ID_MAPPING: i16 = 49;
    pub const INVALID_TRANSACTION_TIMEOUT: i16 = 50;
    pub const CONCURRENT_TRANSACTIONS: i16 = 51;
    pub const TRANSACTION_COORDINATOR_FENCED: i16 = 52;
    pub const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;
    pub const SECURITY_DISABLED: i16 = 54;
    pub const OPERATION_NOT_ATTEMPTED: i16 = 55;
    pub const KAFKA_STORAGE_ERROR: i16 = 56;
    pub const LOG_DIR_NOT_FOUND: i16 = 57;
    pub const SASL_AUTHENTICATION_FAILED: i16 = 58;
    pub const NON_EMPTY_GROUP: i16 = 68;
    pub const GROUP_ID_NOT_FOUND: i16 = 69;
    pub const FETCH_SESSION_ID_NOT_FOUND: i16 = 70;
    pub const INVALID_FETCH_SESSION_EPOCH: i16 = 71;
    pub const TOPIC_DELETION_DISABLED: i16 = 73;
    pub const FENCED_LEADER_EPOCH: i16 = 74;
    pub const UNKNOWN_LEADER_EPOCH: i16 = 75;
    pub const UNSUPPORTED_COMPRESSION_TYPE: i16 = 76;
    pub const OFFSET_NOT_AVAILABLE: i16 = 78;
    pub const MEMBER_ID_REQUIRED: i16 = 79;
    pub const PREFERRED_LEADER_NOT_AVAILABLE: i16 = 80;
    pub const GROUP_MAX_SIZE_REACHED: i16 = 81;
    pub const FENCED_INSTANCE_ID: i16 = 82;
    pub const ELIGIBLE_LEADERS_NOT_AVAILABLE: i16 = 83;
    pub const ELECTION_NOT_NEEDED: i16 = 84;
    pub const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;
    pub const GROUP_SUBSCRIBED_TO_TOPIC: i16 = 86;
    pub const INVALID_RECORD: i16 = 87;
    pub const UNSTABLE_OFFSET_COMMIT: i16 = 88;
    pub const THROTTLING_QUOTA_EXCEEDED: i16 = 89;
    pub const PRODUCER_FENCED: i16 = 90;
    pub const RESOURCE_NOT_FOUND: i16 = 91;
    pub const DUPLICATE_RESOURCE: i16 = 92;
    pub const UNACCEPTABLE_CREDENTIAL: i16 = 93;
    pub const UNKNOWN_TOPIC_ID: i16 = 100;
    pub const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;
    pub const FETCH_SESSION_TOPIC_ID_ERROR: i16 = 106;
    pub const FENCED_MEMBER_EPOCH: i16 = 110;
    pub const UNRELEASED_INSTANCE_ID: i16 = 111;
    pub const UNSUPPORTED_ASSIGNOR: i16 = 112;
    pub const STALE_MEMBER_EPOCH: i16 = 113;
    pub const MISMATCHED_ENDPOINT_TYPE: i16 = 114;
    pub const UNSUPPORTED_ENDPOINT_TYPE: i16 = 115;
    pub const TRANSACTION_ABORTABLE: i16 = 120;
    pub const INVALID_RECORD_STATE: i16 = 121;
    pub const SHARE_SESSION_NOT_FOUND: i16 = 122;
    pub const INVALID_SHARE_SESSION_EPOCH: i16 = 123;
    pub const INVALID_REGULAR_EXPRESSION: i16 = 128;
    pub const SHARE_SESSION_LIMIT_REACHED: i16 = 133;
}

use codes::*;

/// The codes that Java's consumer knows in a fetch. It throws at any other, and at [`CORRUPT_MESSAGE`] as well.
pub const FETCH: [i16; 12] = [
    NONE,
    OFFSET_OUT_OF_RANGE,
    UNKNOWN_TOPIC_OR_PARTITION,
    NOT_LEADER_OR_FOLLOWER,
    REPLICA_NOT_AVAILABLE,
    TOPIC_AUTHORIZATION_FAILED,
    KAFKA_STORAGE_ERROR,
    FENCED_LEADER_EPOCH,
    UNKNOWN_LEADER_EPOCH,
    OFFSET_NOT_AVAILABLE,
    UNKNOWN_TOPIC_ID,
    UNKNOWN_SERVER_ERROR,
];

/// The code that tells a client of this API and version about an error.
#[must_use]
pub const fn code(error: ErrorCode, api: ApiKey, version: i16) -> i16 {
    if matches!(error, ErrorCode::NotAuthorized) {
        return not_authorized(api);
    }
    match api {
        ApiKey::DescribeAcls
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::DescribeClientQuotas
        | ApiKey::AlterClientQuotas
        | ApiKey::ListConfigResources
        | ApiKey::DescribeTopicPartitions => general(error),
        ApiKey::Produce => in_produce(error, version),
        ApiKey::Fetch => in_fetch(error, version),
        ApiKey::ShareFetch => in_share_fetch(error),
        ApiKey::ShareAcknowledge => in_acknowledgements(error),
        ApiKey::ListOffsets | ApiKey::OffsetForLeaderEpoch => in_list_offsets(error, api, version),
        ApiKey::Metadata | ApiKey::DescribeCluster | ApiKey::ApiVersions => match error {
            ErrorCode::PartitionOffline => LEADER_NOT_AVAILABLE,
            error if is_transient(error) => LEADER_NOT_AVAILABLE,
            error => general(error),
        },
        // They go to the leader of a partition, which may have moved.
        ApiKey::DeleteRecords | ApiKey::DescribeProducers => match error {
            ErrorCode::NotLeader | ErrorCode::ShuttingDown => NOT_LEADER_OR_FOLLOWER,
            // The topic's `cleanup.policy` lacks `delete`, or its records are protected.
            ErrorCode::PreconditionFailed | ErrorCode::TopicProtected
                if matches!(api, ApiKey::DeleteRecords) =>
            {
                POLICY_VIOLATION
            }
            error => general(error),
        },
        ApiKey::CreateTopics
        | ApiKey::DeleteTopics
        | ApiKey::CreatePartitions
        | ApiKey::DescribeConfigs
        | ApiKey::AlterConfigs
        | ApiKey::IncrementalAlterConfigs
        | ApiKey::AlterReplicaLogDirs
        | ApiKey::DescribeLogDirs
        | ApiKey::ElectLeaders
        | ApiKey::AlterPartitionReassignments
        | ApiKey::DescribeQuorum
        | ApiKey::ListPartitionReassignments => match error {
            ErrorCode::TopicProtected if !matches!(api, ApiKey::DeleteTopics) => POLICY_VIOLATION,
            // DeleteTopics has a code for this only from version 3 on.
            ErrorCode::TopicProtected if version < 3 => INVALID_REQUEST,
            // librdkafka reports NOT_CONTROLLER to the application.
            ErrorCode::NotLeader => REQUEST_TIMED_OUT,
            error => general(error),
        },
        ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => general(error),
        ApiKey::DescribeUserScramCredentials | ApiKey::AlterUserScramCredentials => match error {
            ErrorCode::InvalidRequest => UNACCEPTABLE_CREDENTIAL,
            error => general(error),
        },
        ApiKey::InitProducerId
        | ApiKey::AddPartitionsToTxn
        | ApiKey::AddOffsetsToTxn
        | ApiKey::EndTxn
        | ApiKey::TxnOffsetCommit
        | ApiKey::DescribeTransactions
        | ApiKey::ListTransactions => in_transactions(error, api, version),
        ApiKey::FindCoordinator
        | ApiKey::JoinGroup
        | ApiKey::SyncGroup
        | ApiKey::Heartbeat
        | ApiKey::LeaveGroup
        | ApiKey::OffsetCommit
        | ApiKey::OffsetFetch
        | ApiKey::OffsetDelete
        | ApiKey::DescribeGroups
        | ApiKey::ListGroups
        | ApiKey::DeleteGroups
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::ShareGroupDescribe
        | ApiKey::DescribeShareGroupOffsets
        | ApiKey::AlterShareGroupOffsets
        | ApiKey::DeleteShareGroupOffsets => in_groups(error, api, version),
    }
}

/// Kafka has a code for each kind of resource. This is the one for the entries of the API's response. Where a request needs
/// permissions on a second kind, the broker names that code itself.
const fn not_authorized(api: ApiKey) -> i16 {
    match api {
        ApiKey::FindCoordinator
        | ApiKey::JoinGroup
        | ApiKey::SyncGroup
        | ApiKey::Heartbeat
        | ApiKey::LeaveGroup
        | ApiKey::OffsetFetch
        | ApiKey::DescribeGroups
        | ApiKey::ListGroups
        | ApiKey::DeleteGroups
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ConsumerGroupDescribe
        | ApiKey::ShareGroupHeartbeat
        | ApiKey::ShareGroupDescribe
        | ApiKey::DescribeShareGroupOffsets => GROUP_AUTHORIZATION_FAILED,
        ApiKey::InitProducerId
        | ApiKey::AddOffsetsToTxn
        | ApiKey::EndTxn
        | ApiKey::DescribeTransactions
        | ApiKey::ListTransactions => TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
        ApiKey::DescribeAcls
        | ApiKey::CreateAcls
        | ApiKey::DeleteAcls
        | ApiKey::DescribeUserScramCredentials
        | ApiKey::AlterUserScramCredentials
        | ApiKey::DescribeClientQuotas
        | ApiKey::AlterClientQuotas
        | ApiKey::DescribeCluster
        | ApiKey::DescribeQuorum
        | ApiKey::ListConfigResources
        | ApiKey::AlterReplicaLogDirs
        | ApiKey::DescribeLogDirs
        | ApiKey::ElectLeaders
        | ApiKey::AlterPartitionReassignments
        | ApiKey::ListPartitionReassignments => CLUSTER_AUTHORIZATION_FAILED,
        _ => TOPIC_AUTHORIZATION_FAILED,
    }
}

/// Whether the broker could not do anything at the moment, and the same request may succeed later.
const fn is_transient(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::Busy
            | ErrorCode::RequestTimedOut
            | ErrorCode::ShuttingDown
            | ErrorCode::NotController
            | ErrorCode::StaleBrokerEpoch
            | ErrorCode::StalePartitionEpoch
            | ErrorCode::NotLeader
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::DiskFull
            | ErrorCode::PartitionOffline
            | ErrorCode::QueueFull
            | ErrorCode::TierUnavailable
    )
}

const fn in_produce(error: ErrorCode, version: i16) -> i16 {
    match error {
        // All clients retry this one, and it does not say that something was appended.
        ErrorCode::Busy
        | ErrorCode::CoordinatorLoading
        | ErrorCode::CoordinatorUnavailable
        | ErrorCode::NotCoordinator
        | ErrorCode::ConcurrentTransactions => NOT_ENOUGH_REPLICAS,
        ErrorCode::ShuttingDown
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch
        | ErrorCode::EpochAhead => NOT_LEADER_OR_FOLLOWER,
        ErrorCode::PartitionOffline | ErrorCode::DiskFull | ErrorCode::TierUnavailable
            if version < 4 =>
        {
            NOT_LEADER_OR_FOLLOWER
        }
        // Producers do not know Kafka's code for quotas. For them, the storage of the topic is full.
        ErrorCode::QuotaExceeded => in_produce(ErrorCode::DiskFull, version),
        ErrorCode::Unsupported => UNSUPPORTED_FOR_MESSAGE_FORMAT,
        ErrorCode::UnknownTopicId if version < 13 => UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::ProducerFenced => INVALID_PRODUCER_EPOCH,
        ErrorCode::TransactionNotFound => INVALID_PRODUCER_ID_MAPPING,
        ErrorCode::TransactionAbortable if version < 11 => INVALID_TXN_STATE,
        error => general(error),
    }
}

const fn in_fetch(error: ErrorCode, version: i16) -> i16 {
    match error {
        ErrorCode::CorruptBatch
        | ErrorCode::TierUnavailable
        | ErrorCode::PartitionOffline
        | ErrorCode::DiskFull => {
            if version < 6 {
                NOT_LEADER_OR_FOLLOWER
            } else {
                KAFKA_STORAGE_ERROR
            }
        }
        ErrorCode::UnknownTopicId if version < 13 => UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::None
        | ErrorCode::OffsetOutOfRange
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::NotLeader
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch
        | ErrorCode::OffsetNotAvailable => general(error),
        error if is_transient(error) => NOT_LEADER_OR_FOLLOWER,
        _ => UNKNOWN_SERVER_ERROR,
    }
}

/// Share consumers know the codes of [`FETCH`], except that they have no offset that could be out of range.
const fn in_share_fetch(error: ErrorCode) -> i16 {
    match error {
        // The leader is the right one, but cannot load the queue. The next heartbeat creates a deleted group again.
        ErrorCode::Busy
        | ErrorCode::CoordinatorUnavailable
        | ErrorCode::QueueFull
        | ErrorCode::GroupNotFound
        | ErrorCode::OffsetOutOfRange => OFFSET_NOT_AVAILABLE,
        error => in_fetch(error, i16::MAX),
    }
}

/// Also for the acknowledgements in ShareFetch.
const fn in_acknowledgements(error: ErrorCode) -> i16 {
    match error {
        ErrorCode::LeaseLost | ErrorCode::GroupNotFound => INVALID_RECORD_STATE,
        // The leases are gone. Java's consumer would repeat the request after other retriable codes.
        ErrorCode::ShuttingDown | ErrorCode::PartitionOffline => NOT_LEADER_OR_FOLLOWER,
        error => general(error),
    }
}

const fn in_list_offsets(error: ErrorCode, api: ApiKey, version: i16) -> i16 {
    match error {
        ErrorCode::OffsetNotAvailable if version < 5 && matches!(api, ApiKey::ListOffsets) => {
            LEADER_NOT_AVAILABLE
        }
        ErrorCode::Busy => LEADER_NOT_AVAILABLE,
        ErrorCode::ShuttingDown => NOT_LEADER_OR_FOLLOWER,
        ErrorCode::CorruptBatch => KAFKA_STORAGE_ERROR,
        ErrorCode::UnknownTopicId => UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::Unsupported => UNSUPPORTED_FOR_MESSAGE_FORMAT,
        error => general(error),
    }
}

const fn in_transactions(error: ErrorCode, api: ApiKey, version: i16) -> i16 {
    let (fenced_from, abortable_from) = match api {
        ApiKey::InitProducerId => (4, 5),
        ApiKey::AddPartitionsToTxn => (2, i16::MAX),
        ApiKey::EndTxn | ApiKey::AddOffsetsToTxn => (2, 4),
        ApiKey::TxnOffsetCommit => (i16::MAX, 4),
        _ => (0, 0),
    };
    match error {
        // These requests name topics.
        ErrorCode::UnknownTopicId => UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::ProducerFenced if version < fenced_from => INVALID_PRODUCER_EPOCH,
        ErrorCode::TransactionAbortable if version < abortable_from => INVALID_TXN_STATE,
        ErrorCode::TransactionNotFound if !matches!(api, ApiKey::DescribeTransactions) => {
            INVALID_PRODUCER_ID_MAPPING
        }
        // Java's producer before 2.0 gives up at COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
        ErrorCode::CoordinatorLoading if version < 2 && matches!(api, ApiKey::TxnOffsetCommit) => {
            COORDINATOR_NOT_AVAILABLE
        }
        // Java's producer takes a time-out here for fatal.
        error if is_transient(error) && matches!(api, ApiKey::InitProducerId) => {
            COORDINATOR_LOAD_IN_PROGRESS
        }
        error if is_transient(error) => COORDINATOR_NOT_AVAILABLE,
        error => in_commits(error, api, version),
    }
}

const fn in_groups(error: ErrorCode, api: ApiKey, version: i16) -> i16 {
    match (api, error) {
        // A member whose coordinator is loading its log is still a member. Clients take other responses for fatal.
        (ApiKey::Heartbeat, ErrorCode::CoordinatorLoading) => NONE,
        (ApiKey::SyncGroup, ErrorCode::CoordinatorLoading) => REBALANCE_IN_PROGRESS,
        (ApiKey::OffsetFetch, ErrorCode::CoordinatorUnavailable) => NOT_COORDINATOR,
        (ApiKey::OffsetFetch, error) if is_transient(error) => NOT_COORDINATOR,
        (_, error) if is_transient(error) => COORDINATOR_NOT_AVAILABLE,
        (_, error) => in_commits(error, api, version),
    }
}

/// Members of classic groups know nothing of member epochs.
const fn in_commits(error: ErrorCode, api: ApiKey, version: i16) -> i16 {
    let is_old = match api {
        ApiKey::OffsetCommit | ApiKey::OffsetFetch => version < 9,
        ApiKey::TxnOffsetCommit => true,
        _ => false,
    };
    let is_commit = matches!(api, ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit);
    match error {
        // The client that commits is not one of the members.
        ErrorCode::GroupNotEmpty if is_commit => UNKNOWN_MEMBER_ID,
        ErrorCode::StaleMemberEpoch | ErrorCode::FencedMemberEpoch | ErrorCode::GroupNotFound
            if is_old =>
        {
            ILLEGAL_GENERATION
        }
        error => general(error),
    }
}

/// The code of an error where the API has no exception.
const fn general(error: ErrorCode) -> i16 {
    match error {
        ErrorCode::None => NONE,
        ErrorCode::MalformedRequest
        | ErrorCode::FrameTooLarge
        | ErrorCode::HelloExpected
        | ErrorCode::InvalidRequest
        | ErrorCode::PreconditionFailed
        | ErrorCode::UnknownNode
        | ErrorCode::NodeRefused
        | ErrorCode::DuplicateBroker
        | ErrorCode::IneligibleReplica => INVALID_REQUEST,
        ErrorCode::UnknownApi | ErrorCode::UnsupportedVersion | ErrorCode::Unsupported => {
            UNSUPPORTED_VERSION
        }
        ErrorCode::Busy
        | ErrorCode::RequestTimedOut
        | ErrorCode::ShuttingDown
        | ErrorCode::NotController
        | ErrorCode::StaleBrokerEpoch
        | ErrorCode::QueueFull
        | ErrorCode::StalePartitionEpoch => REQUEST_TIMED_OUT,

        ErrorCode::UnknownTopicOrPartition => UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::UnknownTopicId => UNKNOWN_TOPIC_ID,
        ErrorCode::InvalidTopic => INVALID_TOPIC,
        ErrorCode::TopicAlreadyExists => TOPIC_ALREADY_EXISTS,
        ErrorCode::InvalidPartitions => INVALID_PARTITIONS,
        ErrorCode::InvalidReplicationFactor => INVALID_REPLICATION_FACTOR,
        ErrorCode::InvalidConfig => INVALID_CONFIG,
        ErrorCode::InvalidReplicaAssignment => INVALID_REPLICA_ASSIGNMENT,
        ErrorCode::TopicProtected => TOPIC_DELETION_DISABLED,

        ErrorCode::NotLeader => NOT_LEADER_OR_FOLLOWER,
        ErrorCode::FencedLeaderEpoch => FENCED_LEADER_EPOCH,
        ErrorCode::UnknownLeaderEpoch | ErrorCode::EpochAhead => UNKNOWN_LEADER_EPOCH,
        ErrorCode::OffsetOutOfRange => OFFSET_OUT_OF_RANGE,
        ErrorCode::OffsetNotAvailable => OFFSET_NOT_AVAILABLE,
        ErrorCode::NotEnoughReplicas => NOT_ENOUGH_REPLICAS,
        ErrorCode::NotEnoughReplicasAfterAppend => NOT_ENOUGH_REPLICAS_AFTER_APPEND,

        ErrorCode::CorruptBatch => CORRUPT_MESSAGE,
        ErrorCode::BatchTooLarge => MESSAGE_TOO_LARGE,
        ErrorCode::UnsupportedCompression => UNSUPPORTED_COMPRESSION_TYPE,
        ErrorCode::InvalidTimestamp => INVALID_TIMESTAMP,
        ErrorCode::InvalidBatch | ErrorCode::KeyRequired | ErrorCode::SchemaMismatch => {
            INVALID_RECORD
        }
        ErrorCode::OutOfOrderSequence => OUT_OF_ORDER_SEQUENCE_NUMBER,
        // The numbers may have been used for other records, and clients take DUPLICATE_SEQUENCE_NUMBER for success. They have
        // at most five batches in flight, whose retries are recognized.
        ErrorCode::DuplicateSequence => general(ErrorCode::OutOfOrderSequence),
        ErrorCode::InvalidProducerEpoch => INVALID_PRODUCER_EPOCH,

        ErrorCode::PartitionOffline | ErrorCode::DiskFull | ErrorCode::TierUnavailable => {
            KAFKA_STORAGE_ERROR
        }
        ErrorCode::OffsetTiered => UNKNOWN_SERVER_ERROR,

        ErrorCode::CoordinatorLoading => COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::CoordinatorUnavailable => COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NotCoordinator => NOT_COORDINATOR,
        ErrorCode::IllegalGeneration => ILLEGAL_GENERATION,
        ErrorCode::InconsistentGroupProtocol => INCONSISTENT_GROUP_PROTOCOL,
        ErrorCode::InvalidGroupId => INVALID_GROUP_ID,
        ErrorCode::UnknownMember => UNKNOWN_MEMBER_ID,
        ErrorCode::InvalidSessionTimeout => INVALID_SESSION_TIMEOUT,
        ErrorCode::RebalanceInProgress => REBALANCE_IN_PROGRESS,
        ErrorCode::GroupNotEmpty => NON_EMPTY_GROUP,
        ErrorCode::GroupNotFound => GROUP_ID_NOT_FOUND,
        ErrorCode::MemberIdRequired => MEMBER_ID_REQUIRED,
        ErrorCode::GroupFull => GROUP_MAX_SIZE_REACHED,
        ErrorCode::FencedInstance => FENCED_INSTANCE_ID,
        ErrorCode::UnstableOffset => UNSTABLE_OFFSET_COMMIT,
        ErrorCode::FencedMemberEpoch => FENCED_MEMBER_EPOCH,
        ErrorCode::InstanceInUse => UNRELEASED_INSTANCE_ID,
        ErrorCode::UnsupportedAssignor => UNSUPPORTED_ASSIGNOR,
        ErrorCode::StaleMemberEpoch => STALE_MEMBER_EPOCH,
        ErrorCode::GroupSubscribed => GROUP_SUBSCRIBED_TO_TOPIC,
        ErrorCode::InvalidPattern => INVALID_REGULAR_EXPRESSION,

        ErrorCode::ProducerFenced => PRODUCER_FENCED,
        ErrorCode::InvalidTransactionState => INVALID_TXN_STATE,
        ErrorCode::InvalidTransactionTimeout => INVALID_TRANSACTION_TIMEOUT,
        ErrorCode::CoordinatorFenced => TRANSACTION_COORDINATOR_FENCED,
        ErrorCode::ConcurrentTransactions => CONCURRENT_TRANSACTIONS,
        ErrorCode::TransactionNotFound => TRANSACTIONAL_ID_NOT_FOUND,
        ErrorCode::TransactionAbortable => TRANSACTION_ABORTABLE,

        ErrorCode::AuthenticationRequired => ILLEGAL_SASL_STATE,
        ErrorCode::AuthenticationFailed => SASL_AUTHENTICATION_FAILED,
        ErrorCode::QuotaExceeded => THROTTLING_QUOTA_EXCEEDED,
        ErrorCode::IdentityNotFound => RESOURCE_NOT_FOUND,
        ErrorCode::IdentityExists => DUPLICATE_RESOURCE,

        // Errors between brokers, bugs, and codes of newer builds.
        _ => UNKNOWN_SERVER_ERROR,
    }
}

#[cfg(test)]
#[path = "error_tests.rs"]
mod tests;
