//! Requests to one leader of the source, each for many partitions.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use highwater_client::{PartitionId, PartitionName, Timestamp};
use highwater_kafka::api::Request;
use highwater_kafka::error::codes;
use highwater_kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use highwater_kafka::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use highwater_kafka::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::exit::{Exit, Failure};
use crate::source::connection::Connection;
use crate::source::quota::Quota;
use crate::source::{
    Cluster, END_OF_EPOCH_VERSION, End, FETCH_VERSION, LIST_OFFSETS_VERSION, Problem,
    READ_COMMITTED, READ_UNCOMMITTED, explain,
};

/// The first version that names topics by their ids (Kafka 3.1), so that one that was created again is never read.
const FETCH_WITH_IDS: i16 = 13;
/// Most bytes of one partition in a response, and so in an append.
const PARTITION_BYTES_MAX: i32 = 4 << 20;
/// Time without a response to a fetch, after which another connection tests whether the broker is alive.
const PROBE_AFTER: Duration = Duration::from_secs(3);
/// A broker that is alive may hold a fetch for this many time limits. Highwater does so until a quota allows it.
const HELD_LIMITS: u32 = 10;

/// A partition in a request.
#[derive(Debug, Clone)]
pub(super) struct PartitionRequest {
    pub(super) name: PartitionName,
    pub(super) topic_id: Uuid,
    /// A leader in another epoch refuses the request. Its log may have been truncated in between.
    pub(super) leader_epoch: i32,
}

impl PartitionRequest {
    fn index(&self) -> i32 {
        self.name.partition.get().cast_signed()
    }
}

pub(super) fn partition_name(topic: &str, index: i32) -> PartitionName {
    PartitionName::new(topic, PartitionId::new(index.unsigned_abs()))
}

/// The error code and the result for each partition of a response.
#[derive(Debug)]
pub(super) struct Results<T>(BTreeMap<PartitionName, (i16, T)>);

impl<T> Results<T> {
    pub(super) fn get(&self, name: &PartitionName) -> Result<&T, Problem> {
        match self.0.get(name) {
            Some((codes::NONE, result)) => Ok(result),
            Some((code, _)) => Err(Problem::refused(&name.topic, *code)),
            None => Err(Problem::Passing(format!("a response lacks {name}"))),
        }
    }
}

/// The log starts and the high watermarks of partitions.
#[derive(Debug)]
pub(super) struct Bounds(Results<i64>, Results<i64>);

impl Bounds {
    pub(super) fn get(&self, name: &PartitionName) -> Result<(u64, u64), Problem> {
        let known = |offset: &i64| {
            u64::try_from(*offset).map_err(|_| Problem::Passing(format!("{name} has no offsets")))
        };
        Ok((known(self.0.get(name)?)?, known(self.1.get(name)?)?))
    }
}

#[derive(Debug)]
pub(super) struct Link<'a> {
    cluster: &'a Cluster,
    address: String,
    connection: Option<Connection>,
    quota: Quota,
    /// The first of the throttled responses since the last one with records.
    withheld_since: Option<Instant>,
}

impl<'a> Link<'a> {
    pub(super) fn new(cluster: &'a Cluster, address: String) -> Self {
        Self {
            cluster,
            address,
            connection: None,
            quota: Quota::new(),
            withheld_since: None,
        }
    }

    pub(super) async fn connect(&mut self) -> Result<&mut Connection, Problem> {
        let connection = match self.connection.take() {
            Some(open) => open,
            None => self.cluster.connect(&self.address).await?,
        };
        Ok(self.connection.insert(connection))
    }

    async fn ask<R: Request>(&mut self, request: &R, version: i16) -> Result<R::Response, Problem> {
        self.quota.wait().await;
        let response = self.connect().await?.ask(request, version).await;
        if response.is_err() {
            self.connection = None;
        }
        response
    }

    pub(super) async fn bounds(
        &mut self,
        requested: &[PartitionRequest],
    ) -> Result<Bounds, Problem> {
        let starts = self.offsets(requested, End::First as i64).await?;
        Ok(Bounds(
            starts,
            self.offsets(requested, End::Last as i64).await?,
        ))
    }

    /// The offset of the first record at or after a time, if there is one.
    pub(super) async fn first_since(
        &mut self,
        requested: &PartitionRequest,
        since: Timestamp,
    ) -> Result<Option<u64>, Problem> {
        // Negative times have other meanings.
        let found = self.offsets(std::slice::from_ref(requested), since.millis().max(0));
        Ok(u64::try_from(*found.await?.get(&requested.name)?).ok())
    }

    async fn offsets(
        &mut self,
        requested: &[PartitionRequest],
        timestamp: i64,
    ) -> Result<Results<i64>, Problem> {
        let partition = |one: &PartitionRequest| ListOffsetsPartition {
            partition_index: one.index(),
            current_leader_epoch: one.leader_epoch,
            timestamp,
            ..ListOffsetsPartition::default()
        };
        let topics = requested.chunk_by(|a, b| a.name.topic == b.name.topic);
        let topics = topics.map(|of_topic| ListOffsetsTopic {
            name: of_topic[0].name.topic.clone(),
            partitions: of_topic.iter().map(partition).collect(),
        });
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: READ_UNCOMMITTED,
            topics: topics.collect(),
            ..ListOffsetsRequest::default()
        };
        let response = self.ask(&request, LIST_OFFSETS_VERSION).await?;
        self.quota.throttle(response.throttle_time_ms);
        let mut results = BTreeMap::new();
        for topic in response.topics {
            for one in topic.partitions {
                let name = partition_name(&topic.name, one.partition_index);
                results.insert(name, (one.error_code, one.offset));
            }
        }
        Ok(Results(results))
    }

    /// The offset at which a leader epoch ends in each partition; negative if the leader does not know.
    pub(super) async fn epoch_ends(
        &mut self,
        requested: &[(PartitionRequest, i32)],
    ) -> Result<Results<i64>, Problem> {
        let mut results = BTreeMap::new();
        if requested.is_empty() {
            return Ok(Results(results));
        }
        let partition = |(one, epoch): &(PartitionRequest, i32)| OffsetForLeaderPartition {
            partition: one.index(),
            current_leader_epoch: one.leader_epoch,
            leader_epoch: *epoch,
        };
        let topics = requested.chunk_by(|a, b| a.0.name.topic == b.0.name.topic);
        let topics = topics.map(|of_topic| OffsetForLeaderTopic {
            topic: of_topic[0].0.name.topic.clone(),
            partitions: of_topic.iter().map(partition).collect(),
        });
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: topics.collect(),
        };
        for topic in self.ask(&request, END_OF_EPOCH_VERSION).await?.topics {
            for one in topic.partitions {
                let name = partition_name(&topic.topic, one.partition);
                results.insert(name, (one.error_code, one.end_offset));
            }
        }
        Ok(Results(results))
    }

    /// Fetches the committed batches of each partition. Returns `None` if the fetch was throttled. Calls `note` with the
    /// cause of a delay.
    pub(super) async fn fetch(
        &mut self,
        requested: &[(PartitionRequest, u64)],
        bytes_max: i32,
        wait: Duration,
        note: impl Fn(&str),
    ) -> Result<Option<Results<PartitionData>>, Problem> {
        let has_ids = self
            .connect()
            .await?
            .supports::<FetchRequest>(FETCH_WITH_IDS)
            && requested.iter().all(|(one, _)| !one.topic_id.is_nil());
        let max_bytes = self.quota.fetch_bytes(bytes_max);
        let partition = |(one, offset): &(PartitionRequest, u64)| FetchPartition {
            partition: one.index(),
            current_leader_epoch: one.leader_epoch,
            fetch_offset: offset.cast_signed(),
            partition_max_bytes: max_bytes.min(PARTITION_BYTES_MAX),
            ..FetchPartition::default()
        };
        let topics = requested.chunk_by(|a, b| a.0.name.topic == b.0.name.topic);
        let topics = topics.map(|of_topic| FetchTopic {
            topic: of_topic[0].0.name.topic.clone(),
            topic_id: of_topic[0].0.topic_id,
            partitions: of_topic.iter().map(partition).collect(),
        });
        let request = FetchRequest {
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes,
            isolation_level: READ_COMMITTED,
            topics: topics.collect(),
            ..FetchRequest::default()
        };
        let version = if has_ids {
            FETCH_WITH_IDS
        } else {
            FETCH_VERSION
        };
        self.quota.wait().await;
        let (cluster, address) = (self.cluster, self.address.clone());
        let connection = self.connect().await?;
        let response = tokio::select! {
            response = connection.ask_within(&request, version, Duration::MAX) => response,
            problem = probe(cluster, &address, &note) => Err(problem),
        };
        let response = response.inspect_err(|_| self.connection = None)?;
        let is_withheld = self.quota.on_fetched(&response);
        if response.throttle_time_ms > 0 {
            note("a quota of the source slows the copy down");
        }
        if response.error_code != codes::NONE {
            let reason = explain(response.error_code);
            return Err(Problem::Passing(format!("{address}: {reason}")));
        }
        if is_withheld {
            let since = self.withheld_since.get_or_insert_with(Instant::now);
            if since.elapsed() < cluster.retry_timeout.saturating_mul(HELD_LIMITS) {
                return Ok(None);
            }
            let message = format!("{address} sends no records because of a quota");
            return Err(throttled(message));
        }
        self.withheld_since = None;
        let names = request.topics.iter().map(|one| (one.topic_id, &one.topic));
        let names: HashMap<Uuid, &String> = names.collect();
        let mut results = BTreeMap::new();
        for topic in response.responses {
            let by_id = names.get(&topic.topic_id).copied().filter(|_| has_ids);
            for one in topic.partitions {
                let name = partition_name(by_id.unwrap_or(&topic.topic), one.partition_index);
                results.insert(name, (one.error_code, one));
            }
        }
        Ok(Some(Results(results)))
    }
}

/// Tells a broker that holds a fetch back from one that is gone. Returns when the fetch is to be given up.
async fn probe(cluster: &Cluster, address: &str, note: &impl Fn(&str)) -> Problem {
    let began = Instant::now();
    let message = format!(
        "{address} responds, but delays a fetch: a quota of the source, or a slow disk or network, slows the copy down"
    );
    while began.elapsed() < cluster.retry_timeout.saturating_mul(HELD_LIMITS) {
        sleep(PROBE_AFTER.min(cluster.retry_timeout)).await;
        match cluster.connect(address).await {
            Ok(_) => note(&message),
            Err(problem) if began.elapsed() >= cluster.retry_timeout => return problem,
            Err(_) => {}
        }
    }
    throttled(message)
}

fn throttled(message: String) -> Problem {
    let failure = Failure::new(Exit::Timeout, "SourceThrottled", message);
    Problem::Throttled(
        failure.hint("raise the quota or --timeout; the same command continues from here"),
    )
}
