//! Makes the result of a fetch whose records are read.
//!
//! The lease and the permissions are checked here, after the read, so a broker that was suspended in between sends nothing
//! stale, and a caller that has lost its permission during a long poll gets no records.

use bytes::Bytes;
use highwater_protocol::api::Api;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{
    AclOperation, FetchPartition, FetchPartitionResult, FetchRedirect, FetchTopicResult, QuotaLimit,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::{Fetch, FetchOutput};

use super::{
    FetchCaller, FetchError, FetchResult, Fetched, FetchedTopic, PARTITION_BYTES, Transfer,
    mapped_bytes,
};
use crate::access::Permissions;
use crate::auth::caller::Origin;
use crate::cluster::lease;
use crate::resources::quotas::QuotaAccounts;
use crate::service::topics::RefusedTopics;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::consumer_sessions::Session;
use crate::shared::topic_ref::TopicRef;
use crate::telemetry::metrics::{Delivery, Metrics};

/// What a fetch keeps for its result while it reads.
pub(super) enum Completion {
    /// A broker has no quota. But without security, a client can call itself a follower.
    Follower(QuotaAccounts),
    Consumer(Consumer),
}

/// The same for a consumer.
pub(super) struct Consumer {
    origin: Origin,
    quota_accounts: QuotaAccounts,
    skips_aborted: bool,
    /// The index in the metadata log of the rules that have allowed the read.
    rules_index: u64,
    /// The topics of the request. Those with an id get their results from the read, and the others have theirs.
    topics: Vec<FetchedTopic>,
    refused: RefusedTopics,
    /// The leader epoch that a consumer with a rack has named for each partition that is read.
    named_epochs: Vec<Option<LeaderEpoch>>,
    session: Option<Box<Session>>,
}

impl Completion {
    /// The memory of names and errors.
    pub(super) fn held_bytes(&self) -> usize {
        let Self::Consumer(consumer) = self else {
            return 0;
        };
        let of_topic = |one: &FetchedTopic| {
            size_of_val(one) + one.topic.name_bytes() + one.partitions.len() * PARTITION_BYTES
        };
        consumer.topics.iter().map(of_topic).sum()
    }

    /// `had_lease` says whether the lease was valid right after the last read.
    pub(super) fn complete(self, shared: &Shared, fetch: Fetch, had_lease: bool) -> FetchResult {
        let output = fetch.finish(&shared.replicas.fetch_sessions);
        match self {
            Self::Follower(quota_accounts) => {
                Ok(for_follower(&shared.metrics, output, &quota_accounts))
            }
            Self::Consumer(consumer) => consumer.complete(shared, output, had_lease),
        }
    }
}

fn for_follower(metrics: &Metrics, output: FetchOutput, quota_accounts: &QuotaAccounts) -> Fetched {
    metrics.replication().sent(output.bytes);
    quota_accounts.charge(QuotaLimit::FetchBytes, output.bytes);
    let topics = output.topics.into_iter().map(|topic| FetchedTopic {
        topic: TopicRef::Id(topic.topic_id),
        id: Some(topic.topic_id),
        partitions: topic.partitions,
    });
    let topics: Vec<_> = topics.collect();
    Fetched {
        // Followers gain nothing from `sendfile`: they receive more and smaller pieces.
        transfer: Transfer {
            mapped_bytes: mapped_bytes(&topics),
            ..Transfer::default()
        },
        topics,
        redirects: output.redirects,
        returns_to_leader: Vec::new(),
        throttle_ms: quota_accounts.throttle_ms(QuotaLimit::FetchBytes),
        session_id: None,
    }
}

impl Consumer {
    pub(super) fn new(
        reader: &FetchCaller,
        permissions: &Permissions<'_>,
        session: Option<Box<Session>>,
    ) -> Self {
        Self {
            origin: reader.origin.clone(),
            quota_accounts: reader.quota_accounts.clone(),
            skips_aborted: reader.skips_aborted,
            rules_index: permissions.index(),
            topics: Vec::new(),
            refused: RefusedTopics::default(),
            named_epochs: Vec::new(),
            session,
        }
    }

    /// Adds a topic that is read. `with_rack` are its partitions if the consumer has a rack, and else none.
    pub(super) fn add_readable(
        &mut self,
        topic: TopicRef,
        id: TopicId,
        with_rack: &[FetchPartition],
    ) {
        self.named_epochs
            .extend(with_rack.iter().map(|one| one.leader_epoch));
        self.topics.push(FetchedTopic {
            topic,
            id: Some(id),
            partitions: Vec::new(),
        });
    }

    pub(super) fn add_refused(
        &mut self,
        topic: TopicRef,
        partitions: &[FetchPartition],
        error: ApiError,
    ) {
        let error = self.refused.add(error);
        let partitions = partitions
            .iter()
            .map(|one| unread(one.partition, &error))
            .collect();
        self.topics.push(FetchedTopic {
            topic,
            id: None,
            partitions,
        });
    }

    pub(super) fn has_refused(&self) -> bool {
        self.topics.iter().any(|topic| topic.id.is_none())
    }

    fn complete(
        mut self,
        shared: &Shared,
        mut output: FetchOutput,
        had_lease: bool,
    ) -> FetchResult {
        if !(had_lease && shared.cluster.lease.is_valid()) {
            fence(&mut output);
        }
        let mut results = output.topics.iter().flat_map(|topic| &topic.partitions);
        if !self.skips_aborted && results.any(|result| !result.aborted.is_empty()) {
            return Err(FetchError::HasAborted);
        }
        let delivery = Delivery::of(&output);
        shared.metrics.delivered(delivery);
        self.quota_accounts
            .charge(QuotaLimit::FetchBytes, output.bytes);
        self.authorize_again(shared, &mut output);
        let returns_to_leader =
            returns_to_leader(&shared.cluster, &output.topics, &self.named_epochs);
        let read = self.topics.iter_mut().filter(|topic| topic.id.is_some());
        for (topic, found) in read.zip(output.topics) {
            topic.partitions = found.partitions;
        }
        let session_id = self.session.map(|mut session| {
            let id = session.id();
            let mut news = session.news(&output.redirects);
            self.topics.retain_mut(|topic| {
                topic
                    .partitions
                    .retain(|result| news.is_news(topic.id, result));
                !topic.partitions.is_empty()
            });
            shared
                .replicas
                .consumer_sessions
                .keep(session, lease::now());
            id
        });
        Ok(Fetched {
            transfer: Transfer {
                mapped_bytes: mapped_bytes(&self.topics),
                files: output.files,
                shareable: Some(delivery),
            },
            topics: self.topics,
            redirects: output.redirects,
            returns_to_leader,
            throttle_ms: self.quota_accounts.throttle_ms(QuotaLimit::FetchBytes),
            session_id,
        })
    }

    fn authorize_again(&self, shared: &Shared, output: &mut FetchOutput) {
        let permissions = Permissions::of(shared, &self.origin, Api::Fetch.name());
        if permissions.index() == self.rules_index {
            return;
        }
        for topic in &mut output.topics {
            if let Err(error) = permissions.check_topic(AclOperation::Read, topic.topic_id) {
                output
                    .redirects
                    .retain(|redirect| redirect.topic_id != topic.topic_id);
                for result in &mut topic.partitions {
                    *result = unread(result.partition, &error);
                }
            }
        }
    }
}

/// Replaces the results by errors: another broker may lead these partitions by now, and have committed more.
fn fence(output: &mut FetchOutput) {
    let results = output
        .topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions);
    for result in results.filter(|result| result.error == ErrorCode::None) {
        result.error = ErrorCode::NotLeader;
        result.message = Some("this broker's session is over".to_owned());
        result.records = Bytes::new();
        result.aborted = Vec::new();
    }
    output.bytes = 0;
    output.follower_bytes = 0;
    output.redirects.clear();
}

/// See [`Fetched::returns_to_leader`]. `named_epochs` has an element for each result, or none.
fn returns_to_leader(
    cluster: &Cluster,
    topics: &[FetchTopicResult],
    named_epochs: &[Option<LeaderEpoch>],
) -> Vec<FetchRedirect> {
    let results = topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|result| (topic.topic_id, result))
    });
    let refused = results
        .zip(named_epochs)
        .filter(|((_, result), _)| result.error == ErrorCode::NotLeader);
    let returns = refused.filter_map(|((topic_id, result), named)| {
        let image = cluster.metadata.image();
        let known = image.topic_by_id(topic_id)?.partition(result.partition)?;
        let node_id = known.leader.filter(|leader| *leader != cluster.node_id)?;
        let redirect = FetchRedirect {
            topic_id,
            partition: result.partition,
            node_id,
        };
        (*named == Some(known.leader_epoch)).then_some(redirect)
    });
    returns.collect()
}

fn unread(partition: PartitionId, error: &ApiError) -> FetchPartitionResult {
    FetchPartitionResult {
        partition,
        error: error.code,
        message: Some(error.message.clone()),
        high_watermark: Offset::ZERO,
        last_stable: Offset::ZERO,
        log_start: Offset::ZERO,
        diverging: None,
        records: Bytes::new(),
        settled_end: None,
        time_floor: None,
        aborted: Vec::new(),
    }
}
