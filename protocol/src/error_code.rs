//! The table of all error codes.

use crate::codec::{ApiVersion, DecodeError, Decoder, Encoder, Wire};
use crate::schema::{Schema, Type};

/// The automatic reaction of a client to an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Remedy {
    /// No error.
    None,
    /// Try again after a backoff.
    BackOff,
    /// Refresh the metadata, then try again.
    RefreshMetadata,
    /// Report the error to the caller: a retry would fail, too.
    Fail,
}

macro_rules! error_codes {
    ($( $(#[$doc:meta])* $name:ident = $code:literal, $remedy:ident; )*) => {
        /// An error code. Its meaning never changes.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum ErrorCode { $( $(#[$doc])* $name, )*
            /// A code of a newer peer, which this build does not know. Not retriable.
            Unrecognized(u16),
        }

        impl ErrorCode {
            /// Every code that this build knows, in order.
            pub const ALL: &[Self] = &[$( Self::$name, )*];

            /// The number on the wire.
            #[must_use]
            pub const fn code(self) -> u16 {
                match self { $( Self::$name => $code, )* Self::Unrecognized(code) => code }
            }

            /// From the number on the wire.
            #[must_use]
            pub const fn from_code(code: u16) -> Self {
                match code { $( $code => Self::$name, )* other => Self::Unrecognized(other) }
            }

            /// Its name in the table of `docs/reference/MESSAGES.md`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $( Self::$name => stringify!($name), )* Self::Unrecognized(_) => "Unrecognized" }
            }

            /// The recommended reaction of a client.
            #[must_use]
            pub const fn remedy(self) -> Remedy {
                match self { $( Self::$name => Remedy::$remedy, )* Self::Unrecognized(_) => Remedy::Fail }
            }
        }
    };
}

error_codes! {
    /// Success.
    None = 0, None;
    /// A bug or an unexpected state in the broker; see its log.
    Internal = 1, Fail;
    /// The frame or the body does not have the format of its API and version.
    MalformedRequest = 2, Fail;
    /// The API does not exist.
    UnknownApi = 3, Fail;
    /// The broker does not support this version of the API; Hello returns the range.
    UnsupportedVersion = 4, Fail;
    /// The frame is larger than the broker accepts.
    FrameTooLarge = 5, Fail;
    /// The first request of a connection was not Hello, or Hello was sent twice.
    HelloExpected = 6, Fail;
    /// The client expects another cluster.
    WrongCluster = 7, Fail;
    /// The broker is starting or stopping, or has too much in flight.
    Busy = 8, BackOff;
    /// The time limit of the request has passed; the change may still have been made.
    RequestTimedOut = 9, BackOff;
    /// The broker is shutting down.
    ShuttingDown = 10, RefreshMetadata;
    /// A field has an invalid value.
    InvalidRequest = 11, Fail;

    /// This broker does not know the topic or partition.
    UnknownTopicOrPartition = 20, RefreshMetadata;
    /// No topic has this id: it was deleted, and perhaps created again with another id.
    UnknownTopicId = 21, RefreshMetadata;
    /// The topic name is invalid.
    InvalidTopic = 22, Fail;
    /// A topic with this name exists.
    TopicAlreadyExists = 23, Fail;
    /// The number of partitions is zero, too large, or smaller than the current one.
    InvalidPartitions = 24, Fail;
    /// The number of replicas is zero, or larger than the number of available brokers.
    InvalidReplicationFactor = 25, Fail;
    /// The setting is unknown or not supported yet, or its value is out of range.
    InvalidConfig = 26, Fail;
    /// A topic or partition cannot have the replicas that the request names.
    InvalidReplicaAssignment = 27, Fail;
    /// The setting `protected` forbids the deletion of the topic, or the early removal of its records.
    TopicProtected = 28, Fail;

    /// This broker does not lead the partition.
    NotLeader = 40, RefreshMetadata;
    /// The request's leader epoch is older than the broker's.
    FencedLeaderEpoch = 41, RefreshMetadata;
    /// The request's leader epoch is newer than the broker's.
    UnknownLeaderEpoch = 42, BackOff;
    /// The offset is below the log start or above the log end.
    OffsetOutOfRange = 43, Fail;
    /// The requested offset is not known yet.
    OffsetNotAvailable = 44, BackOff;
    /// Fewer in-sync replicas than `min.insync.replicas`; nothing was appended.
    NotEnoughReplicas = 45, BackOff;
    /// The ISR became too small after the append; the records may still be committed.
    NotEnoughReplicasAfterAppend = 46, BackOff;
    /// A follower has a leader epoch that its leader does not know: one of the two logs was rolled
    /// back.
    EpochAhead = 47, Fail;

    /// This broker is not the active controller, or cannot reach it.
    NotController = 50, BackOff;
    /// The broker epoch of the request is older than the registered one.
    StaleBrokerEpoch = 51, Fail;
    /// Another process is registered under this node id, and its session has not ended.
    DuplicateBroker = 52, BackOff;
    /// No node has this id.
    UnknownNode = 53, Fail;
    /// The node may not join or register: its id is taken or was removed, or it belongs to another
    /// cluster.
    NodeRefused = 54, Fail;
    /// The replicas or the ISR have changed since the sender's partition epoch.
    StalePartitionEpoch = 55, Fail;
    /// A replica cannot join the ISR: its broker is fenced, shutting down, or has registered again.
    IneligibleReplica = 56, Fail;
    /// The request is not possible in the current state of the cluster.
    PreconditionFailed = 57, Fail;

    /// A batch's checksum, lengths or counts are wrong.
    CorruptBatch = 60, Fail;
    /// A batch is larger than the topic's `max.message.bytes`.
    BatchTooLarge = 61, Fail;
    /// The batch's compression codec is unknown.
    UnsupportedCompression = 62, Fail;
    /// A batch's timestamp differs too much from the cluster's time.
    InvalidTimestamp = 63, Fail;
    /// The produce request has no records, or a batch that clients must not write.
    InvalidBatch = 64, Fail;
    /// The batch's sequence number does not follow the last one of its producer.
    OutOfOrderSequence = 65, Fail;
    /// The producer used these sequence numbers long ago, and the broker no longer knows for which
    /// records.
    DuplicateSequence = 66, Fail;
    /// A producer with a newer epoch uses this producer id.
    InvalidProducerEpoch = 67, Fail;
    /// A record has no key, and the topic is compacted: it keeps the newest record of each key.
    KeyRequired = 68, Fail;
    /// The key or the value of a record does not have the schema that the topic demands.
    SchemaMismatch = 69, Fail;

    /// The partition's storage failed or is damaged; it is offline until it is repaired.
    PartitionOffline = 80, RefreshMetadata;
    /// The disk is full; nothing was appended. Appends resume when there is enough space.
    DiskFull = 81, BackOff;

    /// This version of the broker does not support the feature.
    Unsupported = 90, Fail;

    /// The coordinator is reading its log after a change of leaders.
    CoordinatorLoading = 100, BackOff;
    /// The coordinator cannot write at the moment; the change may still have been made.
    CoordinatorUnavailable = 101, BackOff;
    /// This broker is not the coordinator: find it again.
    NotCoordinator = 102, RefreshMetadata;
    /// The generation of the request is not that of the group.
    IllegalGeneration = 103, Fail;
    /// The group and the member have no assignment protocol in common, or use different group protocols.
    InconsistentGroupProtocol = 104, Fail;
    /// The group id is empty or too long.
    InvalidGroupId = 105, Fail;
    /// The group has no such member: its session has ended, or it has left.
    UnknownMember = 106, Fail;
    /// The session timeout is outside of the range that the broker accepts.
    InvalidSessionTimeout = 107, Fail;
    /// The group is rebalancing: the member has to join again.
    RebalanceInProgress = 108, Fail;
    /// The group has members, and this change needs an empty one.
    GroupNotEmpty = 109, Fail;
    /// No group has this id.
    GroupNotFound = 110, Fail;
    /// The member has to join again with the id in the response.
    MemberIdRequired = 111, Fail;
    /// The group has as many members as it may have.
    GroupFull = 112, Fail;
    /// Another member has taken over this static instance id.
    FencedInstance = 113, Fail;
    /// An offset is part of a transaction that has not ended.
    UnstableOffset = 114, BackOff;
    /// The member's epoch is neither the present nor the previous one: it must give up its partitions and join again.
    FencedMemberEpoch = 115, Fail;
    /// A member that is alive uses this static instance id.
    InstanceInUse = 116, Fail;
    /// The broker has no such assignor.
    UnsupportedAssignor = 117, Fail;
    /// The member's epoch is older than its ownership of the partition.
    StaleMemberEpoch = 118, Fail;
    /// A member of the group subscribes to the topic.
    GroupSubscribed = 119, Fail;
    /// The pattern of topics is not a valid regular expression, or too large.
    InvalidPattern = 120, Fail;

    /// A newer producer uses this transactional id.
    ProducerFenced = 130, Fail;
    /// The transaction is not in a state that allows this request.
    InvalidTransactionState = 131, Fail;
    /// The transaction timeout is larger than `transaction.max.timeout`.
    InvalidTransactionTimeout = 132, Fail;
    /// A newer coordinator has written to the partition.
    CoordinatorFenced = 133, Fail;
    /// The previous transaction of this id has not ended yet.
    ConcurrentTransactions = 134, BackOff;
    /// No transaction has this transactional id.
    TransactionNotFound = 135, Fail;
    /// The transaction can only be aborted.
    TransactionAbortable = 136, Fail;

    /// The client has to log in first.
    AuthenticationRequired = 150, Fail;
    /// The credentials are wrong, or have expired.
    AuthenticationFailed = 151, Fail;
    /// No rule allows the principal this operation, or a rule denies it.
    NotAuthorized = 152, Fail;
    /// A quota is used up; nothing was changed.
    QuotaExceeded = 153, BackOff;
    /// No user or token has this name.
    IdentityNotFound = 158, Fail;
    /// A user or token with this name exists.
    IdentityExists = 159, Fail;

    /// For followers: the offset is in the tier. The result says where to resume.
    OffsetTiered = 170, Fail;
    /// The store of tiered records fails, or has returned wrong bytes.
    TierUnavailable = 171, BackOff;

    /// The worker does not hold the lease of a record.
    LeaseLost = 180, Fail;
    /// A queue with this name exists.
    QueueExists = 181, Fail;
    /// The queue has as many unfinished records as it may; nothing was changed.
    QueueFull = 182, BackOff;
    /// For leaders: the state of the queue was reset, deleted or loaded again.
    QueueFenced = 183, Fail;
}

impl ErrorCode {
    /// Whether the same request can succeed later.
    #[must_use]
    pub const fn is_retriable(self) -> bool {
        matches!(self.remedy(), Remedy::BackOff | Remedy::RefreshMetadata)
    }

    /// Whether a change that was refused with this code may have been made all the same.
    #[must_use]
    pub const fn may_have_committed(self) -> bool {
        matches!(
            self,
            Self::RequestTimedOut
                | Self::DuplicateSequence
                | Self::NotEnoughReplicasAfterAppend
                | Self::Internal
                | Self::ShuttingDown
                | Self::PartitionOffline
                | Self::CoordinatorUnavailable
                | Self::NotCoordinator
                | Self::Unrecognized(_)
        )
    }
}

impl std::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unrecognized(code) => write!(f, "Unrecognized({code})"),
            known => f.write_str(known.name()),
        }
    }
}

/// By name.
impl serde::Serialize for ErrorCode {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Wire for ErrorCode {
    const SIZE_MIN: usize = 2;
    fn encode(&self, out: &mut Encoder, version: ApiVersion) {
        self.code().encode(out, version);
    }
    fn decode(input: &mut Decoder, version: ApiVersion) -> Result<Self, DecodeError> {
        u16::decode(input, version).map(Self::from_code)
    }
    fn describe(_: &mut Schema) -> Type {
        Type::plain("u16", "ErrorCode")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_unique_and_round_trip() {
        let mut seen = std::collections::BTreeSet::new();
        for code in ErrorCode::ALL {
            assert!(seen.insert(code.code()), "{code} twice");
            assert_eq!(ErrorCode::from_code(code.code()), *code);
        }
        assert_eq!(ErrorCode::from_code(9999), ErrorCode::Unrecognized(9999));
        assert!(!ErrorCode::from_code(9999).is_retriable());
    }
}
