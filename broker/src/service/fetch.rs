//! Fetch: returns batches as slices of the mapped segments, and waits for them if the reader says so.
//!
//! ```text
//! fetch -> `session`: the partitions with news -> the caller's permissions -> `long_poll` -> `completion` -> Fetched
//! ```
//!
//! `highwater_replica::fetch` finds the records. Consumers get committed records only, and only from a broker whose lease is
//! valid both right after the last read and when it answers. While a fetch waits, the broker can be fenced and get a new lease,
//! which does not cover what it has read before. Likewise, the caller must have its permission when the fetch ends.

mod completion;
mod long_poll;
mod session;

use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::metadata::locality::Locality;
use highwater_config::BrokerConfig;
use highwater_protocol::api::Api;
use highwater_protocol::codec::is_shared;
use highwater_protocol::ids::{PartitionId, TopicId};
use highwater_protocol::messages::{
    AclOperation, FetchPartition, FetchPartitionResult, FetchRedirect, FetchRequest, FetchTopic,
    Isolation,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::ConsumerNeeds;
use highwater_storage::FileRange;
use tokio::sync::Notify;

use self::completion::Completion;
pub(crate) use self::long_poll::{ColdReads, pause};
use super::eventual::Eventual;
use super::topics::{TopicPartitions, authorize};
use crate::access::Permissions;
use crate::auth::caller::Origin;
use crate::cluster::lease;
use crate::resources::quotas::QuotaAccounts;
use crate::resources::spawn::RequestClass;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::consumer_sessions::{Session, SessionError};
use crate::shared::topic_ref::TopicRef;
use crate::telemetry::metrics::Delivery;

/// Longest time in ms for which a fetch may wait. Clients wait for seconds, and a wrong value must not keep a
/// request for weeks.
pub(crate) const WAIT_MS_MAX: u32 = 5 * 60 * 1000;

/// Memory that each partition of a waiting request takes: the request, its waiter and a result.
pub(super) const PARTITION_BYTES: usize = 512;

/// Who fetches, and what the requests of its connection share.
#[derive(Debug)]
pub(crate) struct FetchCaller {
    pub(crate) origin: Origin,
    pub(crate) quota_accounts: QuotaAccounts,
    /// The number of its connection.
    pub(crate) connection: u64,
    /// Notified when other connections need the memory of its waiting fetches. Each of them holds a clone.
    pub(crate) hurried: Arc<Notify>,
    pub(crate) cold_reads: ColdReads,
    pub(crate) needs: ConsumerNeeds,
    /// Whether it can be told which records are aborted.
    pub(crate) skips_aborted: bool,
    /// If the reader knows only the brokers with this listener, it is sent to no other.
    pub(crate) listener: Option<Arc<str>>,
}

/// What a consumer asks for.
#[derive(Debug)]
pub(crate) struct FetchParams {
    pub(crate) limits: FetchLimits,
    /// The consumer's rack, or nothing.
    pub(crate) rack: String,
    /// In a session, only the partitions that are new or have changed.
    pub(crate) topics: Vec<TopicPartitions<FetchPartition>>,
    pub(crate) session: Option<SessionParams>,
    /// A session of the consumer that ends before the read.
    pub(crate) closes_session: Option<i32>,
}

/// What a consumer asks of the whole response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchLimits {
    pub(crate) wait_ms_max: u32,
    pub(crate) bytes_min: u32,
    pub(crate) bytes_max: u32,
    pub(crate) isolation: Isolation,
}

/// The fetch session that a request begins or continues.
#[derive(Debug)]
pub(crate) struct SessionParams {
    pub(crate) id: i32,
    /// The number of the request in its session. 0 ends the session `id`, and begins a new one.
    pub(crate) epoch: i32,
    /// All requests of a session must name their topics in the same way.
    pub(crate) uses_topic_ids: bool,
    /// Whether each partition of the request gets a result, even without news.
    pub(crate) reports_all_named: bool,
    /// The partitions that leave the session, before those of the request join it.
    pub(crate) forgotten: Vec<TopicPartitions<PartitionId>>,
}

/// The result of a fetch.
#[derive(Debug)]
pub(crate) struct Fetched {
    /// In the order of the request. In a session, only the partitions with news.
    pub(crate) topics: Vec<FetchedTopic>,
    /// The partitions that the consumer should read from a follower in its rack.
    pub(crate) redirects: Vec<FetchRedirect>,
    /// The partitions that this broker refuses to a consumer with a rack, and whose leader the consumer knows already.
    pub(crate) returns_to_leader: Vec<FetchRedirect>,
    pub(crate) throttle_ms: u32,
    pub(crate) session_id: Option<i32>,
    pub(crate) transfer: Transfer,
}

/// The results of one topic.
#[derive(Debug)]
pub(crate) struct FetchedTopic {
    pub(crate) topic: TopicRef,
    /// `None` if the caller may not read the topic, or its name does not exist.
    pub(crate) id: Option<TopicId>,
    pub(crate) partitions: Vec<FetchPartitionResult>,
}

/// What a connection needs to know in order to send the records of a result.
#[derive(Debug, Default)]
pub(crate) struct Transfer {
    /// The bytes of records that are slices of mapped segments.
    pub(crate) mapped_bytes: usize,
    /// Where large slices are in their files, in the order of the results.
    pub(crate) files: Vec<FileRange>,
    /// What the result has added to the metrics. `None` unless it would also answer an identical fetch that came later.
    pub(crate) shareable: Option<Delivery>,
}

pub(crate) type FetchResult = Result<Fetched, FetchError>;

/// The error of a whole fetch.
#[derive(Debug)]
pub(crate) enum FetchError {
    Session(SessionError),
    /// The result has aborted records, which the consumer would take for committed ones.
    HasAborted,
    Other(ApiError),
}

/// Reads for a consumer.
pub(crate) fn fetch(
    shared: &Arc<Shared>,
    reader: FetchCaller,
    mut params: FetchParams,
) -> Eventual<FetchResult> {
    params.limits.wait_ms_max = params.limits.wait_ms_max.min(WAIT_MS_MAX);
    if let Some(id) = params.closes_session {
        let principal = &reader.origin.caller.principal;
        shared.replicas.consumer_sessions.close(id, principal);
    }
    match params.session.take() {
        Some(named) => session::fetch(shared, reader, params, named),
        None => read(shared, reader, params, None),
    }
}

/// Reads for a follower, which has proved that it is the replica in the request.
pub(crate) fn replicate(
    shared: &Arc<Shared>,
    reader: FetchCaller,
    request: FetchRequest,
) -> Eventual<FetchResult> {
    let completion = Completion::Follower(reader.quota_accounts.clone());
    let outlook = shared.replicas.fetches().outlook(&request, lease::now());
    Eventual::in_session(shared, RequestClass::Followers, outlook, move |shared| {
        long_poll::read(shared, reader, request, Locality::Unknown, completion)
    })
}

/// Reads the partitions with the permissions of this moment. With a session, they are its pending ones.
fn read(
    shared: &Arc<Shared>,
    reader: FetchCaller,
    params: FetchParams,
    session: Option<Box<Session>>,
) -> Eventual<FetchResult> {
    let permissions = Permissions::of(shared, &reader.origin, Api::Fetch.name());
    let has_rack = !params.rack.is_empty();
    let mut consumer = completion::Consumer::new(&reader, &permissions, session);
    let mut topics = Vec::with_capacity(params.topics.len());
    for TopicPartitions { topic, partitions } in params.topics {
        match authorize(&shared.cluster, &permissions, AclOperation::Read, &topic) {
            Ok(topic_id) => {
                consumer.add_readable(topic, topic_id, if has_rack { &partitions } else { &[] });
                topics.push(FetchTopic {
                    topic_id,
                    partitions,
                });
            }
            Err(error) => consumer.add_refused(topic, &partitions, error),
        }
    }
    let limits = params.limits;
    let request = FetchRequest {
        wait_ms_max: if consumer.has_refused() {
            0
        } else {
            limits.wait_ms_max
        },
        bytes_min: limits.bytes_min,
        bytes_max: limits.bytes_max,
        isolation: limits.isolation,
        topics,
        ..FetchRequest::default()
    };
    drop(permissions);
    let locality = reader.locality(&shared.cluster, &shared.config, &params.rack);
    long_poll::read(
        shared,
        reader,
        request,
        locality,
        Completion::Consumer(consumer),
    )
}

impl FetchCaller {
    /// Where a consumer is that names this rack, which may be empty.
    fn locality(&self, cluster: &Cluster, config: &BrokerConfig, rack: &str) -> Locality {
        if rack.is_empty() {
            return Locality::Unknown;
        }
        let image = cluster.metadata.published().load();
        Locality::of(&image, cluster.node_id, rack, |broker| {
            let has_listener = |name: &str| broker.listeners().iter().any(|one| one.name == name);
            config.replication.follower_reads && self.listener.as_deref().is_none_or(has_listener)
        })
    }
}

/// The bytes of these results that are slices of mapped segments.
fn mapped_bytes(topics: &[FetchedTopic]) -> usize {
    let results = topics.iter().flat_map(|topic| &topic.partitions);
    let records = results.map(|result| &result.records);
    records
        .filter(|records| is_shared(records))
        .map(Bytes::len)
        .sum()
}
