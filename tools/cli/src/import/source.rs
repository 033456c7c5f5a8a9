//! Reads a topic of a Kafka cluster, with the few requests that this needs.
//!
//! The versions of the requests are those of Kafka 2.4, which later brokers support as well.

use std::time::Duration;

use bytes::Bytes;
use highwater_kafka::api::{ApiKey, Request};
use highwater_kafka::error::codes;
use highwater_kafka::messages::api_versions::ApiVersionsRequest;
use highwater_kafka::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use highwater_kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use highwater_kafka::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use highwater_kafka::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use highwater_protocol::partitioner::murmur2;
use tokio::time::{Instant, sleep, sleep_until};

use super::connection::Connection;
use super::security::Security;
use crate::exit::{Exit, Failure};

const METADATA_VERSION: i16 = 9;
/// The first version with the ids of topics (Kafka 2.8).
const METADATA_WITH_IDS: i16 = 10;
const LIST_OFFSETS_VERSION: i16 = 5;
const FETCH_VERSION: i16 = 11;
const DESCRIBE_CONFIGS_VERSION: i16 = 2;

/// The type of resource in `DescribeConfigs`.
const TOPIC_RESOURCE: i8 = 2;
/// All records up to the high watermark.
const READ_UNCOMMITTED: i8 = 0;
/// Only records of committed transactions.
const READ_COMMITTED: i8 = 1;
/// Most bytes of records in a response. A larger batch arrives all the same.
const FETCH_BYTES_MAX: i32 = 4 << 20;
/// Under a quota, the limit shrinks down to this: a broker never sends a response that exceeds the quota of a whole window.
const FETCH_BYTES_MIN: i32 = 16 << 10;
/// How long a broker waits for new records.
pub(super) const FETCH_WAIT: Duration = Duration::from_millis(500);
/// Pause before a failed request is repeated. It doubles up to [`RETRY_AFTER_MAX`].
const RETRY_AFTER: Duration = Duration::from_millis(250);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(2);
/// At the start, an unknown topic is more likely a wrong name than a broker with old metadata.
const UNKNOWN_AT_START: Duration = Duration::from_secs(3);

/// Which end of a partition is asked for, with the timestamp that stands for it in `ListOffsets`.
#[derive(Debug, Clone, Copy)]
pub(super) enum End {
    /// The first offset.
    First = -2,
    /// The high watermark. The last stable offset would hide the committed records after an open transaction.
    Last = -1,
}

/// A topic of a Kafka cluster.
#[derive(Debug)]
pub(super) struct Source {
    /// Brokers, as HOST:PORT.
    pub(super) brokers: Vec<String>,
    pub(super) topic: String,
    /// Time limit for a response, and for failures in a row.
    pub(super) patience: Duration,
    pub(super) security: Security,
}

/// What a copy relies on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SourceTopic {
    pub(super) partitions: i32,
    /// A hash of the cluster's id and of the topic's name and id. Positions in one topic mean nothing in another.
    pub(super) fingerprint: u32,
}

/// Why a request failed.
#[derive(Debug)]
pub(super) enum Problem {
    /// Another attempt can succeed.
    Passing(String),
    /// No broker knows the topic. One that has just started may not know it yet.
    UnknownTopic,
    Final(Failure),
}

impl Source {
    /// The topic at the start of a copy.
    pub(super) async fn find(&self) -> Result<SourceTopic, Failure> {
        self.look_up(self.patience.min(UNKNOWN_AT_START)).await
    }

    async fn look_up(&self, unknown_for: Duration) -> Result<SourceTopic, Failure> {
        let described = self.with_retries(unknown_for, async || self.describe().await);
        let (cluster, topic) = described.await?;
        let partitions = i32::try_from(topic.partitions.len())
            .map_err(|_| Failure::error("the topic has too many partitions"))?;
        let cluster_id = cluster.cluster_id.unwrap_or_default();
        let identity = format!("{cluster_id}/{}/{}", self.topic, topic.topic_id);
        Ok(SourceTopic {
            partitions,
            fingerprint: murmur2(identity.as_bytes()),
        })
    }

    /// Checks that the topic is still the one with which the copy began.
    pub(super) async fn check(&self, before: SourceTopic) -> Result<(), Failure> {
        let now = self.look_up(self.patience).await?;
        let (change, remedy) = if now.fingerprint != before.fingerprint {
            ("was created again", "--as names another topic for its copy")
        } else if now.partitions > before.partitions {
            (
                "has got more partitions",
                "add them here, too; the same command then copies them",
            )
        } else {
            return Ok(());
        };
        let topic = &self.topic;
        let message = format!("topic {topic} of the Kafka cluster {change} during the copy");
        Err(Failure::new(Exit::Error, "SourceChanged", message).hint(remedy))
    }

    /// Repeats an operation while that can help, and for `unknown_for` if the topic is unknown.
    async fn with_retries<T>(
        &self,
        unknown_for: Duration,
        mut operation: impl AsyncFnMut() -> Result<T, Problem>,
    ) -> Result<T, Failure> {
        let (began, mut pause) = (Instant::now(), RETRY_AFTER);
        loop {
            match operation().await {
                Ok(done) => return Ok(done),
                Err(Problem::Final(failure)) => return Err(failure),
                Err(Problem::UnknownTopic) if began.elapsed() >= unknown_for => {
                    return Err(self.unknown());
                }
                Err(Problem::Passing(reason)) if began.elapsed() >= self.patience => {
                    let message = format!("cannot read topic {} from Kafka: {reason}", self.topic);
                    return Err(Failure::new(Exit::Timeout, "SourceUnavailable", message)
                        .hint("--from names a broker of the Kafka cluster, as HOST:PORT; a closed one \
                         needs --from-tls or --from-trust, and --from-user or --from-certificate"));
                }
                Err(Problem::Passing(_) | Problem::UnknownTopic) => sleep(pause).await,
            }
            pause = (pause * 2).min(RETRY_AFTER_MAX);
        }
    }

    fn unknown(&self) -> Failure {
        let message = format!("the Kafka cluster has no topic {}", self.topic);
        Failure::new(Exit::NotFound, "UnknownTopicOrPartition", message)
    }

    async fn connect(&self, address: &str) -> Result<Connection, Problem> {
        let tls = self.security.tls.as_ref();
        let mut connection = Connection::open(address, tls, self.patience).await?;
        self.security.log_in(&mut connection).await?;
        Ok(connection)
    }

    /// The brokers of the cluster, and the topic.
    async fn describe(&self) -> Result<(MetadataResponse, MetadataResponseTopic), Problem> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some(self.topic.clone()),
                ..MetadataRequestTopic::default()
            }]),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let mut problem = Problem::Passing("no broker is named".to_owned());
        for broker in &self.brokers {
            let answer = async {
                let mut connection = self.connect(broker).await?;
                let offered = connection.ask(&ApiVersionsRequest::default(), 0).await?;
                let mut apis = offered.api_keys.iter();
                let metadata = apis.find(|api| api.api_key == ApiKey::Metadata.number());
                let newest = metadata.map_or(0, |api| api.max_version);
                let version = newest.clamp(METADATA_VERSION, METADATA_WITH_IDS);
                connection.ask(&request, version).await
            };
            let mut cluster = match answer.await {
                Ok(cluster) => cluster,
                Err(error @ Problem::Final(_)) => return Err(error),
                // A broker that has responded knows more than one that is down.
                Err(_) if matches!(problem, Problem::UnknownTopic) => continue,
                Err(error) => {
                    problem = error;
                    continue;
                }
            };
            let Some(topic) = cluster.topics.pop() else {
                return Err(Problem::Passing(format!("{broker} does not describe it")));
            };
            return match topic.error_code {
                codes::NONE if !topic.partitions.is_empty() => Ok((cluster, topic)),
                codes::NONE | codes::UNKNOWN_TOPIC_OR_PARTITION => {
                    problem = Problem::UnknownTopic;
                    continue;
                }
                codes::INVALID_TOPIC => Err(Problem::Final(self.unknown())),
                code => Err(refused(code)),
            };
        }
        Err(problem)
    }

    /// A reader of one partition.
    pub(super) fn partition(&self, partition: i32) -> PartitionReader<'_> {
        PartitionReader {
            source: self,
            partition,
            leader: None,
            bytes_max: FETCH_BYTES_MAX,
            throttled_until: Instant::now(),
        }
    }
}

fn refused(code: i16) -> Problem {
    if code == codes::TOPIC_AUTHORIZATION_FAILED {
        let message = "the Kafka cluster does not allow this user to read the topic";
        let failure = Failure::new(Exit::Denied, "NotAuthorized", message);
        return Problem::Final(failure.hint("the user needs Read on the topic there"));
    }
    Problem::Passing(format!("a broker answers with Kafka's error code {code}"))
}

/// The response to a fetch.
#[derive(Debug)]
pub(super) enum Fetched {
    /// Batches, or none, with the list of aborted transactions.
    Records(PartitionData),
    /// The partition does not have the offset.
    OutOfRange,
    /// The user is over its quota. The next request waits for as long as the broker has asked.
    Throttled,
}

/// Reads one partition from its leader, also after the leader has changed.
#[derive(Debug)]
pub(super) struct PartitionReader<'a> {
    source: &'a Source,
    partition: i32,
    leader: Option<Connection>,
    /// The limit of the next fetch.
    bytes_max: i32,
    /// The broker reads nothing from the connection until then.
    throttled_until: Instant,
}

impl PartitionReader<'_> {
    /// The connection to the leader.
    async fn leader(&mut self) -> Result<&mut Connection, Problem> {
        if let Some(open) = self.leader.take() {
            return Ok(self.leader.insert(open));
        }
        let (cluster, topic) = self.source.describe().await?;
        let mut partitions = topic.partitions.iter();
        let found = partitions.find(|one| one.partition_index == self.partition);
        let leader = found.map(|partition| partition.leader_id);
        let mut brokers = cluster.brokers.iter();
        let Some(broker) = brokers.rfind(|broker| Some(broker.node_id) == leader) else {
            let reason = format!("partition {} has no leader", self.partition);
            return Err(Problem::Passing(reason));
        };
        let address = format!("{}:{}", broker.host, broker.port);
        let connection = self.source.connect(&address).await?;
        Ok(self.leader.insert(connection))
    }

    async fn ask<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, Problem> {
        if self.throttled_until > Instant::now() {
            sleep_until(self.throttled_until).await;
        }
        let answer = match self.leader().await {
            Ok(leader) => leader.ask(request, version).await,
            Err(problem) => Err(problem),
        };
        if answer.is_err() {
            self.leader = None;
        }
        answer
    }

    /// Delays the next request by the time that a response asks for.
    fn throttle(&mut self, millis: i32) {
        let pause = Duration::from_millis(u64::try_from(millis).unwrap_or(0));
        self.throttled_until = Instant::now() + pause;
    }

    /// Whether the topic is compacted; `false` if the broker does not tell.
    pub(super) async fn is_compacted(&mut self) -> bool {
        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: self.source.topic.clone(),
                configuration_keys: Some(vec!["cleanup.policy".to_owned()]),
            }],
            ..DescribeConfigsRequest::default()
        };
        let Ok(answer) = self.ask(&request, DESCRIBE_CONFIGS_VERSION).await else {
            return false;
        };
        let mut settings = answer.results.iter().flat_map(|result| &result.configs);
        let policy = settings.find(|setting| setting.name == "cleanup.policy");
        let policy = policy.and_then(|setting| setting.value.as_deref());
        policy.is_some_and(|policy| policy.contains("compact"))
    }

    /// The first or last offset.
    pub(super) async fn end(&mut self, end: End) -> Result<i64, Failure> {
        let source = self.source;
        source
            .with_retries(source.patience, async || self.try_end(end).await)
            .await
    }

    async fn try_end(&mut self, end: End) -> Result<i64, Problem> {
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: READ_UNCOMMITTED,
            topics: vec![ListOffsetsTopic {
                name: self.source.topic.clone(),
                partitions: vec![ListOffsetsPartition {
                    partition_index: self.partition,
                    current_leader_epoch: -1,
                    timestamp: end as i64,
                    ..ListOffsetsPartition::default()
                }],
            }],
            ..ListOffsetsRequest::default()
        };
        let mut answer = self.ask(&request, LIST_OFFSETS_VERSION).await?;
        self.throttle(answer.throttle_time_ms);
        let partition = answer.topics.pop().and_then(|mut one| one.partitions.pop());
        match partition {
            Some(found) if found.error_code == codes::NONE && found.offset >= 0 => Ok(found.offset),
            found => Err(self.lost_leader(found.map_or(codes::NONE, |found| found.error_code))),
        }
    }

    fn lost_leader(&mut self, code: i16) -> Problem {
        self.leader = None;
        refused(code)
    }

    /// The next records from an offset on. Without new records the answer comes after [`FETCH_WAIT`].
    pub(super) async fn fetch(&mut self, offset: i64) -> Result<Fetched, Failure> {
        let source = self.source;
        source
            .with_retries(source.patience, async || self.try_fetch(offset).await)
            .await
    }

    fn withheld(&mut self) -> Fetched {
        self.bytes_max = (self.bytes_max / 2).max(FETCH_BYTES_MIN);
        self.throttled_until = self.throttled_until.max(Instant::now() + RETRY_AFTER);
        Fetched::Throttled
    }

    async fn try_fetch(&mut self, offset: i64) -> Result<Fetched, Problem> {
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: FETCH_WAIT.as_millis() as i32,
            min_bytes: 1,
            max_bytes: self.bytes_max,
            isolation_level: READ_COMMITTED,
            topics: vec![FetchTopic {
                topic: self.source.topic.clone(),
                partitions: vec![FetchPartition {
                    partition: self.partition,
                    fetch_offset: offset,
                    partition_max_bytes: self.bytes_max,
                    ..FetchPartition::default()
                }],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };
        let mut answer = self.ask(&request, FETCH_VERSION).await?;
        self.throttle(answer.throttle_time_ms);
        if answer.error_code != codes::NONE {
            return Err(self.lost_leader(answer.error_code));
        }
        let topic = answer.responses.pop();
        match topic.and_then(|mut one| one.partitions.pop()) {
            Some(found) if found.error_code == codes::NONE => {
                let is_empty = found.records.as_ref().is_none_or(Bytes::is_empty);
                if is_empty && answer.throttle_time_ms > 0 {
                    return Ok(self.withheld());
                }
                self.bytes_max = (self.bytes_max * 2).min(FETCH_BYTES_MAX);
                Ok(Fetched::Records(found))
            }
            Some(found) if found.error_code == codes::OFFSET_OUT_OF_RANGE => {
                Ok(Fetched::OutOfRange)
            }
            None if answer.throttle_time_ms > 0 => Ok(self.withheld()),
            found => Err(self.lost_leader(found.map_or(codes::NONE, |found| found.error_code))),
        }
    }
}
