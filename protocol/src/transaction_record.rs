//! The records of `__transactions`: one for each transactional id, with its complete state.

use bytes::Bytes;

use crate::codec::{wire_enum, wire_struct};
use crate::ids::{PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId};
use crate::shard_record::{self, UnreadableRecord};

pub use crate::messages::TransactionTopic;

/// The kind of their keys.
pub const TRANSACTION_KIND: u16 = 1;
/// The newest version of their values.
const VERSION: u16 = 1;

wire_enum! {
    /// The version of the protocol between producers and brokers.
    pub enum TransactionVersion {
        /// Producers add partitions themselves, and keep their epoch when a transaction ends.
        One = 1,
        /// Brokers add partitions, and every transaction has an epoch of its own (KIP-890).
        Two = 2,
    }
}

impl Default for TransactionVersion {
    /// The version of Highwater's own protocol.
    fn default() -> Self {
        Self::Two
    }
}

wire_enum! {
    /// The state of a transactional id. The numbers are those of Kafka.
    pub enum TransactionState {
        /// No transaction since the producer was initialized.
        Empty = 0,
        /// A transaction is open.
        Ongoing = 1,
        /// The transaction will commit. This cannot change any more.
        PrepareCommit = 2,
        /// The transaction will be aborted. This cannot change any more.
        PrepareAbort = 3,
        /// The last transaction was committed, and all its partitions have the marker.
        CompleteCommit = 4,
        /// The last transaction was aborted, and all its partitions have the marker.
        CompleteAbort = 5,
    }
}

wire_enum! {
    /// The result of a transaction.
    pub enum TransactionResult {
        /// Its records are removed from the view of read-committed readers.
        Abort = 0,
        /// Its records are visible.
        Commit = 1,
    }
}

wire_struct! {
    /// The state of a transactional id.
    pub struct Transaction {
        /// The version with which the present or the last transaction began.
        pub version: TransactionVersion;
        /// The producer id.
        pub producer_id: ProducerId;
        /// The producer epoch. While a transaction is being ended, the epoch of its markers.
        pub producer_epoch: ProducerEpoch;
        /// The producer epoch before the last change that a producer requested; `None` after a change that fenced it.
        pub last_producer_epoch: Option<ProducerEpoch>;
        /// The producer id of `last_producer_epoch`, if it was another one.
        pub previous_producer_id: Option<ProducerId>;
        /// The producer id after the present transaction, if the epochs of this one are used up.
        pub next_producer_id: Option<ProducerId>;
        /// After this time without an end, an open transaction is aborted, in milliseconds.
        pub timeout_ms: u32;
        /// The state.
        pub state: TransactionState;
        /// The partitions of the transaction, by ascending topic id.
        pub topics: Vec<TransactionTopic>;
        /// When the transaction began; `None` if there is none.
        pub begun: Option<Timestamp>;
        /// The time of the last change.
        pub changed: Timestamp;
    }
}

wire_struct! {
    /// The fields of a key.
    pub struct TransactionKey {
        /// The transactional id.
        pub transactional_id: String;
    }
}

impl TransactionState {
    /// The result that a transaction will have or had.
    #[must_use]
    pub const fn result(self) -> Option<TransactionResult> {
        match self {
            Self::Empty | Self::Ongoing => None,
            Self::PrepareCommit | Self::CompleteCommit => Some(TransactionResult::Commit),
            Self::PrepareAbort | Self::CompleteAbort => Some(TransactionResult::Abort),
        }
    }

    /// Whether the result is decided, and partitions may lack the marker.
    #[must_use]
    pub const fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

impl Transaction {
    /// The partitions of the transaction.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicId, PartitionId)> + '_ {
        self.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|partition| (topic.topic_id, *partition))
        })
    }

    /// The number of its partitions.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.topics.iter().map(|topic| topic.partitions.len()).sum()
    }

    /// Whether a partition belongs to the transaction.
    #[must_use]
    pub fn contains(&self, topic_id: TopicId, partition: PartitionId) -> bool {
        self.search(topic_id)
            .is_ok_and(|at| self.topics[at].partitions.binary_search(&partition).is_ok())
    }

    /// Adds a partition. Returns whether it was missing.
    pub fn add(&mut self, topic_id: TopicId, partition: PartitionId) -> bool {
        let at = self.search(topic_id).unwrap_or_else(|at| {
            let topic = TransactionTopic {
                topic_id,
                partitions: Vec::new(),
            };
            self.topics.insert(at, topic);
            at
        });
        let partitions = &mut self.topics[at].partitions;
        match partitions.binary_search(&partition) {
            Ok(_) => false,
            Err(at) => {
                partitions.insert(at, partition);
                true
            }
        }
    }

    /// Where a topic is, or where it belongs.
    fn search(&self, topic_id: TopicId) -> Result<usize, usize> {
        self.topics
            .binary_search_by_key(&topic_id, |topic| topic.topic_id)
    }

    fn is_sorted(&self) -> bool {
        let ascends = |topic: &TransactionTopic| topic.partitions.is_sorted_by(|a, b| a < b);
        self.topics.is_sorted_by(|a, b| a.topic_id < b.topic_id) && self.topics.iter().all(ascends)
    }
}

/// A record of `__transactions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionRecord {
    /// The transactional id.
    pub transactional_id: String,
    /// Its state; `None` is a tombstone.
    pub transaction: Option<Transaction>,
}

impl TransactionRecord {
    /// The key of the record in the log.
    #[must_use]
    pub fn key(&self) -> Bytes {
        let transactional_id = self.transactional_id.clone();
        shard_record::encode_key(TRANSACTION_KIND, &TransactionKey { transactional_id })
    }

    /// The value; `None` is a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<Bytes> {
        let transaction = self.transaction.as_ref()?;
        Some(shard_record::encode_value(VERSION, transaction))
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// [`UnreadableRecord`] when a newer build wrote it, or when it is damaged.
    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        let kind = shard_record::kind_of(key)?;
        if kind != TRANSACTION_KIND {
            return Err(UnreadableRecord::Kind(kind));
        }
        let TransactionKey { transactional_id } = shard_record::decode_key(key)?;
        let transaction = value
            .map(|value| shard_record::decode_value::<Transaction>(kind, VERSION, value))
            .transpose()?;
        if !transaction.as_ref().is_none_or(Transaction::is_sorted) {
            let problem = "its partitions are not sorted".to_owned();
            return Err(UnreadableRecord::Damaged(problem));
        }
        Ok(Self {
            transactional_id,
            transaction,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;
    use crate::sample::Sample;

    fn record(transaction: Option<Transaction>) -> TransactionRecord {
        let transactional_id = "billing-7".to_owned();
        TransactionRecord {
            transactional_id,
            transaction,
        }
    }

    fn read_back(record: &TransactionRecord) -> Result<TransactionRecord, UnreadableRecord> {
        TransactionRecord::decode(&record.key(), record.value().as_ref())
    }

    #[test]
    fn transaction_records_and_tombstones_round_trip() {
        for seed in 0..200 {
            let mut transaction = Transaction::sample(&mut Random::new(seed));
            transaction.topics.clear();
            for at in [3, 1, 2, 1] {
                let topic_id = TopicId::from_bytes([at % 2; 16]);
                transaction.add(topic_id, PartitionId::new(u32::from(at)));
            }
            assert_eq!(transaction.partition_count(), 3);
            assert!(transaction.contains(TopicId::from_bytes([0; 16]), PartitionId::new(2)));
            let record = record(Some(transaction));
            assert_eq!(read_back(&record), Ok(record));
        }
        let tombstone = record(None);
        let read = TransactionRecord::decode(&tombstone.key(), None);
        assert_eq!(read, Ok(tombstone));
    }

    #[test]
    fn decoding_distinguishes_unknown_kinds_and_versions_from_corrupt_records() {
        let record = record(Some(Transaction::sample(&mut Random::new(1))));
        let (key, value) = (record.key(), record.value().unwrap());
        let newer = |bytes: &Bytes| [&[0, 9], &bytes[2..]].concat().into();
        let read =
            |key: &Bytes, value: &Bytes| TransactionRecord::decode(key, Some(value)).unwrap_err();
        assert_eq!(read(&newer(&key), &value), UnreadableRecord::Kind(9));
        let (kind, version) = (1, 9);
        let unknown = UnreadableRecord::Version { kind, version };
        assert_eq!(read(&key, &newer(&value)), unknown);
        for cut in 0..value.len() {
            let error = read(&key, &value.slice(..cut));
            assert!(matches!(error, UnreadableRecord::Damaged(_)));
        }
    }

    #[test]
    fn a_transaction_with_unsorted_partitions_decodes_as_damaged() {
        let mut transaction = Transaction::sample(&mut Random::new(1));
        let partitions = [2, 1].map(PartitionId::new).to_vec();
        let topic_id = TopicId::from_bytes([0; 16]);
        transaction.topics = vec![TransactionTopic {
            topic_id,
            partitions,
        }];
        let read = read_back(&record(Some(transaction)));
        assert!(matches!(read, Err(UnreadableRecord::Damaged(_))));
    }
}
