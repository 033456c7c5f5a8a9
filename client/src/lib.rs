//! The client of Highwater: an async library to produce, read and administer.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let broker = highwater_broker::EmbeddedBroker::start().await?;
//! # let address = broker.address().to_string();
//! use std::time::Duration;
//! use highwater_client::{Client, NewTopic, ProducerRecord, Until};
//!
//! let client = Client::builder().seeds([address]).client_name("example").connect().await?;
//! client.admin().create_topic(NewTopic::new("greetings").partitions(1)).await?;
//!
//! let producer = client.producer().build();
//! let ack = producer.send(ProducerRecord::new("greetings", "hello").key("en")).await?;
//! assert_eq!(ack.to_string(), "greetings/0 at 0");
//! producer.close(Duration::from_secs(5)).await?;
//!
//! let mut reader = client.reader("greetings").until(Until::End).build().await?;
//! while let Some(record) = reader.next().await? {
//!     assert_eq!(record.text(), Some("hello"));
//! }
//! # Ok(()) }
//! ```
//!
//! Programs that share the work of reading are members of a consumer group. The cluster remembers how
//! far the group is:
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # use highwater_client::{Client, NewTopic};
//! # let broker = highwater_broker::EmbeddedBroker::start().await?;
//! # let client = Client::connect(broker.address().to_string()).await?;
//! # client.admin().create_topic(NewTopic::new("greetings").partitions(1)).await?;
//! # client.producer().build().enqueue_many("greetings", None, ["hello"]).await?.await?;
//! use highwater_client::{Commit, Start};
//!
//! let mut greetings = client
//!     .consumer("greeters")
//!     .topics(["greetings"])
//!     .start(Start::Beginning) // Where the group has committed nothing yet.
//!     .commit(Commit::Handled) // Asking for a batch commits the one before.
//!     .build()
//!     .await?;
//! while let Some(batch) = greetings.next_batch().await? {
//!     for record in &batch {
//!         println!("{:?}", record?.value);
//!     }
//! #   break;
//! }
//! # Ok(()) }
//! ```
//!
//! - [`Client`] is cheap to clone. It has one TCP connection per broker, which it opens at the
//!   first use, and reopens with backoff after a failure. All parts of the client share the
//!   connections, and responses arrive in any order. Every request has a deadline. One broker of
//!   the cluster is enough to start with.
//! - [`Producer`] batches, compresses and retries. Each record is appended once and in order, even
//!   after retries and changes of leaders. The size of its buffer is limited. Use `send` for one
//!   record, `enqueue` for acknowledgements as futures, and `enqueue_many` for bulk.
//! - [`TransactionalProducer`] writes records to any partitions, and commits offsets of a [`Consumer`]:
//!   all of them, or none.
//! - [`Reader`] reads the chosen partitions from an offset, a time, the beginning or the end, and
//!   prefetches. Batches and records are slices of the receive buffer.
//! - [`Consumer`] reads as a member of a consumer group: each partition belongs to one member, and
//!   offsets are committed. [`Commit`] decides whether records can be repeated or skipped after a
//!   failure.
//! - [`ConcurrentConsumer`] runs a handler for many records at a time, in the order of their keys or partitions, and commits
//!   what is finished.
//! - [`Jobs`] is a worker of a queue: any number of workers share its records one by one, and accept,
//!   retry or reject each.
//! - [`Admin`] creates, describes, configures and deletes topics, lists offsets, deletes records,
//!   and administers consumer groups and the cluster: its quorum, nodes, replicas and leaders.
//!
//! Readers and consumers are also `Stream`s. With the feature `serde`, `ProducerRecord::json` and
//! `JsonValue` write and read typed values.
//!
//! # What to rely on
//!
//! **Acknowledged records are written**, according to the acknowledgement level and the topic's
//! durability, once and in the order in which the records of a partition were enqueued. If an
//! acknowledgement is an error, the record may still be in the log; `may_have_committed` of the
//! error says whether that is possible.
//!
//! **Leaders change.** Producers and readers find the new leader within their delivery and retry
//! timeouts. An unavailable broker does not affect the use of others. A reader never goes back or
//! skips records because of a new leader.
//!
//! **Errors** are one enum per operation, with `is_retriable`, `may_have_committed`, a stable
//! `code` for scripts and metrics, and the broker's error code if it refused the request.
//!
//! **Cancel safety** is stated on every async function. Unless it says otherwise, dropping a future
//! loses neither records nor buffer space nor order.
//!
//! **Runtime.** Any tokio runtime, current-thread or multi-thread, with I/O and time enabled. Heartbeats
//! run on [one thread of the client's own](ClientBuilder::own_thread), so a handler may block. No `Drop`
//! blocks. Large compressed batches are unpacked on the runtime's blocking pool.
//!
//! **Troubles are told**, also where nobody awaits a result: through `tracing`, and in [`Client::counters`].
#![forbid(unsafe_code)]

// The body of an `async fn` is compiled again in every crate that awaits it. So the large futures off the path of a record
// come from functions that are not generic and return a `BoxFuture`.

pub mod address;
mod admin;
mod brokers;
mod client;
mod config;
mod consumer;
mod coordinators;
mod counters;
mod detour;
mod error;
#[cfg(feature = "serde")]
mod json;
mod metadata;
pub mod moment;
mod outages;
mod platform;
mod producer;
mod queue;
pub mod range;
mod reader;
#[cfg(feature = "serde")]
mod record_view;
mod retry;
mod runtimes;
mod signal;
mod successor;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

pub use admin::{
    AbsentNode, Admin, BalanceStatus, BrokerDescription, ClusterDescription, ConfigDescription,
    ConfigSource, CreatedTopic, Election, GroupDescription, GroupEngine, GroupList, GroupMember,
    GroupPosition, GroupState, ListedGroup, ListedTransaction, Listener, ListenerSecurity,
    MoveReason, NewTopic, OpenTransaction, OpenTransactions, PartitionDescription, PartitionName,
    PartitionOffset, PartitionOutcome, PlannedMove, QuorumDescription, QuorumMember,
    RaiseMetadataVersionResponse, ReloadCertificatesResponse, ReplicaMove, SetReplicasResponse,
    TopicDescription, TransactionDescription, TransactionList, TransactionState, TrimmedPartition,
    UserChange,
};
pub use admin::{
    ApiLoad, BrokerDiagnostics, BrokerLoad, CertificateExpiry, ClusterRates, ClusterSettings,
    ComparedSetting, FollowerLag, Latency, LoadPeriod, LoadQuery, LogLevel, MetricValue,
    MoveProgress, PerBroker, ReplicaLoad, SettingValue, TopicLoad, TopicTotals, sum_current,
    sum_history, sum_topics,
};
pub use admin::{
    DeadLetter, DeadLetters, Discarded, LetterSelection, NewQueue, Peek, Peeked, QueueList,
    QueuedJob, ReasonCount, Redrive, Redriven,
};
pub use admin::{FlushedPartition, TierFlush};
pub use client::{Client, ClientBuilder};
pub use config::{ClientConfig, ClientConfigError, ClientSettings, Profiles};
pub use consumer::{
    AssignedPartitions, Commit, ConcurrentConsumer, Consumer, ConsumerBuilder, Delivery, Marker,
    OrderBy, PartitionLag, Rebalance, RevokedPartitions,
};
pub use counters::Counters;
pub use error::{
    AdminError, CallFault, CloseError, ConnectError, ConsumeError, PartlyEnqueued, QueueError,
    ReadError, Rejected, RequestError, SendError, TransactionError, Undelivered,
};
#[cfg(feature = "serde")]
pub use json::JsonValue;
pub use platform::system_trust_file;
pub use producer::{
    Ack, AckRange, BatchAck, KeyHashPartitioner, Partitioner, PendingAck, PendingBatch, Producer,
    ProducerBuilder, ProducerRecord, RecordSlices, Settled, Transaction, TransactionalProducer,
    TransactionalProducerBuilder,
};
pub use queue::{Job, JobVerdict, Jobs, JobsBuilder, Settling, VerdictProbe};
pub use reader::{
    OutOfRange, PartitionSelector, ReadBatch, ReadRecord, Reader, ReaderBuilder, Records, Start,
    Until,
};
#[cfg(feature = "serde")]
pub use record_view::RecordView;
pub use retry::Backoff;

pub use highwater_protocol::compression::Compression;
pub use highwater_protocol::error_code::ErrorCode;
pub use highwater_protocol::ids::{
    BrokerEpoch, ClusterId, LeaderEpoch, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId,
    Timestamp, TopicId, TopicName,
};
pub use highwater_protocol::messages::{Acks, Isolation, OffsetSpec};
pub use highwater_protocol::messages::{
    Acl, AclFilter, AclOperation, AclPattern, AclPermission, DeletedUser, PasswordDescription,
    ResourceKind, ScramHash, TokenDescription, UserDescription,
};
pub use highwater_protocol::messages::{
    AlterQueueRequest, ConfigChange, DescribeQueueRequest, DescribeQueueResponse, JobState,
    ListedQueue, QueueAction, QueueDefinition, QueueKind,
};
pub use highwater_protocol::messages::{
    DescribeQuotasResponse as QuotaList, MoveThrottle, Quota, QuotaEntity, QuotaLimit, ThrottleKind,
};
pub use highwater_protocol::messages::{
    DescribeTierResponse, DropTierPartition, TierAction, TierCheck, TierFault, TierFaultKind,
    TierProblem, TierReplica,
};
pub use highwater_protocol::record::{Headers, Record, RecordRef};
pub use highwater_protocol::transaction_record::TransactionResult;
pub use highwater_protocol::views::{
    QueueCounts, QueueMemberView, QueuePartitionView, QueueSettingView, QueueView,
};
pub use highwater_security::Secret;
pub use highwater_security::tls::{ClientTls, KeyFiles, TlsFileError};
pub use highwater_transport::Credentials;
#[doc(hidden)]
pub use highwater_transport::{Stretch, names};
