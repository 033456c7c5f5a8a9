//! What producers, partition leaders and administrators request of the coordinator, and its responses.

use highwater_protocol::ids::{
    LeaderEpoch, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicName,
};
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::transaction_record::{
    Transaction, TransactionResult, TransactionState, TransactionVersion,
};

use crate::shard::ShardError;

/// A producer id in one of its epochs. At most one identity of a transactional id can write at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

/// A partition of a topic.
pub type TopicPartition = (TopicId, PartitionId);

/// Whether the partitions of a topic take markers, so that they can be part of a transaction. Those of `__offsets` do, for the
/// offsets that it commits. The coordinator's own log does not: a transaction with a partition of it would never end.
#[must_use]
pub fn takes_markers(topic: &TopicName) -> bool {
    InternalTopic::named(topic.as_str()).is_none_or(|one| one == InternalTopic::Offsets)
}

/// A request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// A request about one transactional id. It waits while a transaction is being ended, if it belongs to the next one.
    Of {
        /// The transactional id.
        transactional_id: String,
        /// The request.
        request: ProducerRequest,
    },
    /// As `Of`, for a request of version 1 that the producer has sent itself. It is refused if it may be late.
    OnConnection {
        /// The transactional id.
        transactional_id: String,
        /// The number of the connection. Those that were opened later have higher ones.
        connection: u64,
        /// The request.
        request: ProducerRequest,
    },
    /// Waits for transactions whose result is decided, so that their markers can be written. There is one such request
    /// at a time; a new one replaces it. Every transaction is in one response only.
    Markers {
        /// Includes transactions of earlier responses. Necessary for the first request, and after a lost response.
        again: bool,
    },
    /// These partitions have the markers of their transactions.
    MarkersWritten(Vec<MarkersWritten>),
    /// The state of transactional ids.
    Describe(Vec<String>),
    /// Transactional ids in their order.
    List {
        /// Only ids after this one.
        after: Option<String>,
        /// Only ids with this producer id.
        producer_id: Option<ProducerId>,
        /// Only ids with a transaction that began at this time or earlier, and has not ended.
        open_since: Option<Timestamp>,
        /// The maximum number of ids.
        limit: usize,
    },
}

/// A request about one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProducerRequest {
    /// A producer starts. It gets an identity, and earlier producers with the transactional id cannot write any more.
    Initialize {
        /// After this time without an end, the coordinator aborts a transaction. In milliseconds.
        timeout_ms: u32,
        /// The identity that the producer has. The request is refused if another producer has started since.
        present: Option<Identity>,
    },
    /// Partitions become part of the transaction, which begins with the first one.
    Add {
        /// The producer.
        identity: Identity,
        /// The protocol that it uses.
        version: TransactionVersion,
        /// At least one partition.
        partitions: Vec<TopicPartition>,
    },
    /// Whether partitions are part of the transaction. A producer of version 1 has added them itself.
    Verify {
        /// The producer.
        identity: Identity,
        /// The partitions.
        partitions: Vec<TopicPartition>,
    },
    /// The producer ends its transaction.
    End {
        /// The producer.
        identity: Identity,
        /// The protocol that it uses.
        version: TransactionVersion,
        /// The result.
        result: TransactionResult,
    },
    /// The coordinator or an administrator aborts a transaction.
    Abort {
        /// The identity that the transaction began with.
        identity: Identity,
    },
}

/// Partitions that have the marker of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MarkersWritten {
    /// The transactional id.
    pub transactional_id: String,
    /// [`Markers::number`]
    pub number: u64,
    /// The partitions.
    pub partitions: Vec<TopicPartition>,
}

/// A response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The identity that the producer uses from now on.
    Identity(Identity),
    /// The request was carried out.
    Done,
    /// Transactions whose markers must be written.
    Markers(Vec<Markers>),
    /// Transactional ids with their state; `None` if there is no such id.
    Described(Vec<(String, Option<Transaction>)>),
    /// Transactional ids.
    Listed(Vec<Listed>),
    /// The request was refused, and nothing has changed.
    Refused(ShardError),
}

/// A transaction whose result is decided, and the partitions that lack its marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Markers {
    /// The transactional id.
    pub transactional_id: String,
    /// Identifies the transaction at this coordinator: with version 1, the next one can have the same identity.
    pub number: u64,
    /// The identity of the marker.
    pub identity: Identity,
    /// The protocol of the transaction: it determines which markers a partition accepts.
    pub version: TransactionVersion,
    /// The result.
    pub result: TransactionResult,
    /// When the result was decided. It is stored, so a later coordinator names the same time.
    pub decided: Timestamp,
    /// The epoch of the coordinator.
    pub coordinator_epoch: LeaderEpoch,
    /// The partitions.
    pub partitions: Vec<TopicPartition>,
}

/// A transactional id in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The transactional id.
    pub transactional_id: String,
    /// Its producer id.
    pub producer_id: ProducerId,
    /// Its state.
    pub state: TransactionState,
    /// When its transaction began, if one has not ended.
    pub begun: Option<Timestamp>,
}
