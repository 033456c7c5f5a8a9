//! Reads a topic of a Kafka cluster, one partition for each connection.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use highwater_kafka::api::Request;
use highwater_kafka::error::codes;
use highwater_kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use highwater_kafka::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use highwater_kafka::messages::metadata::{MetadataResponse, MetadataResponseTopic};
use highwater_kafka::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::partitioner::murmur2;

use crate::exit::{Exit, Failure};
use crate::mirror::SourceSettings;
use crate::source::connection::Connection;
use crate::source::quota::Quota;
use crate::source::{
    Cluster, DESCRIBE_CONFIGS_VERSION, END_OF_EPOCH_VERSION, End, FETCH_VERSION, FETCH_WAIT,
    LIST_OFFSETS_VERSION, Problem, READ_COMMITTED, READ_UNCOMMITTED, address_of, settings_of,
};

/// Most bytes of records in a response.
const FETCH_BYTES_MAX: i32 = 4 << 20;
/// At the start, an unknown topic is more likely a wrong name than a broker with old metadata.
const UNKNOWN_AT_START: Duration = Duration::from_secs(3);

/// A topic of a Kafka cluster.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) cluster: Cluster,
    pub(super) topic: String,
    /// The address of each partition's leader at the last look-up. Each response describes all partitions, so a reader takes
    /// its first address from here.
    pub(super) leaders: RefCell<BTreeMap<i32, String>>,
}

/// What a copy relies on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SourceTopic {
    pub(super) partitions: i32,
    /// A hash of the cluster's id and of the topic's name and id. Positions in one topic mean nothing in another.
    pub(super) fingerprint: u32,
}

impl Source {
    /// The topic at the start of a copy.
    pub(super) async fn find(&self) -> Result<SourceTopic, Failure> {
        self.look_up(self.cluster.retry_timeout.min(UNKNOWN_AT_START))
            .await
    }

    async fn look_up(&self, unknown_for: Duration) -> Result<SourceTopic, Failure> {
        let described = self
            .cluster
            .with_retries(unknown_for, async || self.describe().await);
        let (cluster, topic) = described.await?;
        let partitions = i32::try_from(topic.partitions.len())
            .map_err(|_| Failure::error("the topic has too many partitions"))?;
        let leaders = topic
            .partitions
            .iter()
            .filter_map(|one| Some((one.partition_index, address_of(&cluster, one.leader_id)?)));
        self.leaders.replace(leaders.collect());
        let cluster_id = cluster.cluster_id.unwrap_or_default();
        let identity = format!("{cluster_id}/{}/{}", self.topic, topic.topic_id);
        Ok(SourceTopic {
            partitions,
            fingerprint: murmur2(identity.as_bytes()),
        })
    }

    /// Checks that the topic is still the one with which the copy began.
    pub(super) async fn check(&self, before: SourceTopic) -> Result<(), Failure> {
        let now = self.look_up(self.cluster.retry_timeout).await?;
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

    /// The brokers of the cluster, and the topic.
    async fn describe(&self) -> Result<(MetadataResponse, MetadataResponseTopic), Problem> {
        let unknown = || Problem::UnknownTopic(self.topic.clone());
        let names = std::slice::from_ref(&self.topic);
        let mut problem = Problem::Passing("no broker is named".to_owned());
        for broker in &self.cluster.brokers {
            let mut cluster = match self.cluster.describe_at(broker, Some(names)).await {
                Ok((_, cluster)) => cluster,
                Err(error @ Problem::Final(_)) => return Err(error),
                // A broker that has responded knows more than one that is down.
                Err(_) if matches!(problem, Problem::UnknownTopic(_)) => continue,
                Err(error) => {
                    problem = error;
                    continue;
                }
            };
            let Some(topic) = cluster.topics.pop() else {
                return Err(Problem::Passing(format!(
                    "{broker} does not describe the topic"
                )));
            };
            return match topic.error_code {
                codes::NONE if !topic.partitions.is_empty() => Ok((cluster, topic)),
                codes::NONE | codes::UNKNOWN_TOPIC_OR_PARTITION => {
                    problem = unknown();
                    continue;
                }
                codes::INVALID_TOPIC => Err(Problem::Final(unknown().into_failure())),
                code => Err(Problem::refused(&self.topic, code)),
            };
        }
        Err(problem)
    }

    /// A reader of one partition.
    pub(super) fn partition(&self, partition: i32) -> PartitionReader<'_> {
        PartitionReader {
            source: self,
            partition,
            first_address: self.leaders.borrow().get(&partition).cloned(),
            leader: None,
            has_connected: false,
            quota: Quota::new(),
        }
    }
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
    /// Only for the first attempt. After a failure, the reader looks its leader up.
    first_address: Option<String>,
    leader: Option<Connection>,
    has_connected: bool,
    quota: Quota,
}

impl PartitionReader<'_> {
    /// The connection to the leader.
    async fn leader(&mut self) -> Result<&mut Connection, Problem> {
        if let Some(open) = self.leader.take() {
            return Ok(self.leader.insert(open));
        }
        let mut address = self.first_address.take();
        if address.is_none() {
            let (cluster, topic) = self.source.describe().await?;
            let mut partitions = topic.partitions.iter();
            let found = partitions.find(|one| one.partition_index == self.partition);
            address = found.and_then(|one| address_of(&cluster, one.leader_id));
        }
        let Some(address) = address else {
            let reason = format!("{}/{} has no leader", self.source.topic, self.partition);
            return Err(Problem::Passing(reason));
        };
        let connection = self.source.cluster.connect(&address).await?;
        self.has_connected = true;
        Ok(self.leader.insert(connection))
    }

    /// Whether it has connected since the last call. The log may then be another one than before.
    pub(super) fn take_connected(&mut self) -> bool {
        std::mem::take(&mut self.has_connected)
    }

    async fn ask<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, Problem> {
        self.quota.wait().await;
        let response = match self.leader().await {
            Ok(leader) => leader.ask(request, version).await,
            Err(problem) => Err(problem),
        };
        if response.is_err() {
            self.leader = None;
        }
        response
    }

    /// Whether a cleaner may have removed the last batches of the log; `false` if the broker does not tell. Only Kafka's does.
    pub(super) async fn may_end_in_gap(&mut self) -> bool {
        let request = settings_of([self.source.topic.as_str()]);
        let Ok(response) = self.ask(&request, DESCRIBE_CONFIGS_VERSION).await else {
            return false;
        };
        let mut results = response.results.into_iter();
        results.any(|result| SourceSettings::new(result.configs).may_end_in_gap())
    }

    /// The offset at which a leader epoch ends, if the leader knows it.
    pub(super) async fn end_of(&mut self, epoch: LeaderEpoch) -> Result<Option<u64>, Failure> {
        let cluster = &self.source.cluster;
        cluster
            .with_retries(cluster.retry_timeout, async || self.try_end_of(epoch).await)
            .await
    }

    async fn try_end_of(&mut self, epoch: LeaderEpoch) -> Result<Option<u64>, Problem> {
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic: self.source.topic.clone(),
                partitions: vec![OffsetForLeaderPartition {
                    partition: self.partition,
                    current_leader_epoch: -1,
                    leader_epoch: epoch.get().cast_signed(),
                }],
            }],
        };
        let mut response = self.ask(&request, END_OF_EPOCH_VERSION).await?;
        let partition = response
            .topics
            .pop()
            .and_then(|mut one| one.partitions.pop());
        match partition {
            Some(found) if found.error_code == codes::NONE => {
                Ok(u64::try_from(found.end_offset).ok())
            }
            found => Err(self.lost_leader(found.map_or(codes::NONE, |found| found.error_code))),
        }
    }

    /// The first or last offset.
    pub(super) async fn end(&mut self, end: End) -> Result<i64, Failure> {
        let cluster = &self.source.cluster;
        cluster
            .with_retries(cluster.retry_timeout, async || self.try_end(end).await)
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
        let mut response = self.ask(&request, LIST_OFFSETS_VERSION).await?;
        self.quota.throttle(response.throttle_time_ms);
        let partition = response
            .topics
            .pop()
            .and_then(|mut one| one.partitions.pop());
        match partition {
            Some(found) if found.error_code == codes::NONE && found.offset >= 0 => Ok(found.offset),
            found => Err(self.lost_leader(found.map_or(codes::NONE, |found| found.error_code))),
        }
    }

    fn lost_leader(&mut self, code: i16) -> Problem {
        self.leader = None;
        Problem::refused(&self.source.topic, code)
    }

    /// The next records from an offset on. Without new records the response comes after [`FETCH_WAIT`].
    pub(super) async fn fetch(&mut self, offset: i64) -> Result<Fetched, Failure> {
        let cluster = &self.source.cluster;
        cluster
            .with_retries(cluster.retry_timeout, async || self.try_fetch(offset).await)
            .await
    }

    async fn try_fetch(&mut self, offset: i64) -> Result<Fetched, Problem> {
        let bytes_max = self.quota.fetch_bytes(FETCH_BYTES_MAX);
        let request = FetchRequest {
            replica_id: -1,
            max_wait_ms: FETCH_WAIT.as_millis() as i32,
            min_bytes: 1,
            max_bytes: bytes_max,
            isolation_level: READ_COMMITTED,
            topics: vec![FetchTopic {
                topic: self.source.topic.clone(),
                partitions: vec![FetchPartition {
                    partition: self.partition,
                    fetch_offset: offset,
                    partition_max_bytes: bytes_max,
                    ..FetchPartition::default()
                }],
                ..FetchTopic::default()
            }],
            ..FetchRequest::default()
        };
        let mut response = self.ask(&request, FETCH_VERSION).await?;
        let is_withheld = self.quota.on_fetched(&response);
        if response.error_code != codes::NONE {
            return Err(self.lost_leader(response.error_code));
        }
        if is_withheld {
            return Ok(Fetched::Throttled);
        }
        let topic = response.responses.pop();
        match topic.and_then(|mut one| one.partitions.pop()) {
            Some(found) if found.error_code == codes::NONE => Ok(Fetched::Records(found)),
            Some(found) if found.error_code == codes::OFFSET_OUT_OF_RANGE => {
                Ok(Fetched::OutOfRange)
            }
            found => Err(self.lost_leader(found.map_or(codes::NONE, |found| found.error_code))),
        }
    }
}
