//! This broker as a client of its own cluster: for the admin endpoint and for metrics, it asks coordinators and partition
//! leaders, itself included. They answer as they answer every client, with the same checks. A node's certificate allows
//! only questions, so changes are forwarded with the caller of the admin endpoint.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::SecurityMode;
use highwater_coordinator::queues::host::SETTINGS_VALID_MS;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset};
use highwater_protocol::internal_topics::partition_of_id;
use highwater_protocol::messages::{
    CoordinatorKind, FindCoordinatorRequest, ListOffsetsPartition, ListOffsetsPartitionResult,
    ListOffsetsRequest, ListOffsetsTopic, OffsetSpec,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use highwater_transport::RequestError;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::auth::caller::Origin;
use crate::cluster::forwarding::{forward, is_wrapped};
use crate::cluster::metadata::Metadata;
use crate::cluster::peers::Peers;
use crate::resources::clock::Clock;
use crate::shared::Shared;
use crate::shared::coordinators::Coordinators;
use crate::shared::security::Security;
use crate::telemetry::lag::{FirstRecord, KnownRecords, Lag};

/// Time limit for a response.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time for which the response to a change of a queue waits after its commit, while its leaders are told.
pub(crate) const REMINDER_WAIT_MAX: Duration = Duration::from_millis(SETTINGS_VALID_MS);

/// A coordinator that moves or loads is asked again for this time.
const TIME_LIMIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);

/// Number of different look-ups of one partition that a leader accepts in a request.
const LOOKUPS_MAX: usize = 16;

/// Maximum number of look-ups in a request, so that a leader can answer it in time.
const REQUEST_LOOKUPS_MAX: usize = 5_000;

type Lookup = (Key, OffsetSpec);

/// Asks the brokers of the cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterClient {
    me: NodeId,
    peers: Arc<Peers>,
    metadata: Arc<Metadata>,
    clock: Arc<Clock>,
    /// The caller of changes, and the links between brokers on which they are forwarded.
    on_behalf: Option<(Origin, Arc<Peers>)>,
}

impl ClusterClient {
    /// Its connections run on `runtime`.
    pub(crate) fn new(shared: &Shared, runtime: &Handle) -> Self {
        let (me, cluster) = (shared.cluster.node_id, shared.cluster.cluster_id);
        let addresses = shared.cluster.addresses.book();
        Self {
            me,
            peers: Peers::as_client(
                me,
                cluster,
                addresses,
                shared.cluster.dialing.clone(),
                runtime.clone(),
            ),
            metadata: Arc::clone(&shared.cluster.metadata),
            clock: Arc::clone(&shared.clock),
            on_behalf: None,
        }
    }

    /// For a request of a client. All of these share their connections.
    pub(crate) fn for_request(shared: &Shared) -> Self {
        let new = Self::new(shared, &Handle::current());
        let peers = Arc::clone(shared.cluster.client_peers.get_or_init(|| new.peers));
        Self { peers, ..new }
    }

    /// The same client, which makes changes with the permissions of this caller.
    pub(crate) fn on_behalf_of(
        self,
        coordinators: &Coordinators,
        security: &Security,
        origin: Origin,
    ) -> Result<Self, ApiError> {
        if security.mode == SecurityMode::Off {
            return Ok(self);
        }
        let on_behalf = Some((origin, Arc::clone(coordinators.peers()?)));
        Ok(Self { on_behalf, ..self })
    }

    /// The metadata that the questions follow from.
    pub(crate) fn image(&self) -> Arc<ClusterImage> {
        self.metadata.image()
    }

    /// The brokers that serve clients.
    pub(crate) fn brokers(&self) -> Vec<NodeId> {
        let image = self.image();
        let active = image.brokers().filter(|(_, broker)| broker.is_active());
        active.map(|(node, _)| node).collect()
    }

    /// Asks one broker once.
    pub(crate) async fn ask<R: Request + Sync>(
        &self,
        node: NodeId,
        request: &R,
    ) -> Result<R::Response, ApiError> {
        let timeout = match R::API {
            Api::AlterQueue | Api::DeleteGroups => TIMEOUT + REMINDER_WAIT_MAX,
            _ => TIMEOUT,
        };
        let timeout = self.peers.stretched(timeout);
        let response = match self.on_behalf.as_ref().filter(|_| is_wrapped(R::API)) {
            Some((origin, links)) => forward(links, node, Some(origin), request, timeout).await,
            None => self.peers.call(node, request, timeout).await,
        };
        response.map_err(|error| match error {
            RequestError::Refused { code, message } => ApiError { code, message },
            error => ApiError {
                code: ErrorCode::RequestTimedOut,
                message: format!("broker {node} does not respond: {error}"),
            },
        })
    }

    /// Asks the coordinator of a group or transactional id, for a few seconds if it moves or loads. `take` returns the
    /// result in a response, or the error.
    pub(crate) async fn ask_coordinator<R: Request + Sync, T>(
        &self,
        kind: CoordinatorKind,
        id: &str,
        request: &R,
        take: impl Fn(R::Response) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let deadline = Instant::now() + TIME_LIMIT;
        loop {
            let result = match self.coordinator(kind, id) {
                Some(node) => self.ask(node, request).await.and_then(&take),
                None => Err(self.find_coordinator(kind, id).await),
            };
            match result {
                Err(error) if error.code.is_retriable() && Instant::now() < deadline => {
                    sleep(PAUSE).await;
                }
                result => return result,
            }
        }
    }

    /// The broker that coordinates an id, as far as this one knows.
    pub(crate) fn coordinator(&self, kind: CoordinatorKind, id: &str) -> Option<NodeId> {
        let image = self.image();
        let topic = image.topic(kind.topic())?;
        // Cannot truncate: at most PARTITIONS_PER_TOPIC_MAX.
        let partition = partition_of_id(id, topic.partitions.len() as u32);
        topic.partition(partition)?.leader
    }

    /// Creates the coordinators if this is their first use. Returns the reason to wait.
    async fn find_coordinator(&self, kind: CoordinatorKind, id: &str) -> ApiError {
        let request = FindCoordinatorRequest {
            kind,
            ids: vec![id.to_owned()],
        };
        match self.ask(self.me, &request).await {
            Ok(_) => ApiError {
                code: ErrorCode::CoordinatorUnavailable,
                message: "the coordinator has no leader yet; try again".to_owned(),
            },
            Err(error) => error,
        }
    }

    /// Offsets of partitions, in the requested order; `None` where the leader gives none.
    pub(crate) async fn list_offsets(
        &self,
        wanted: &[Lookup],
    ) -> Vec<Option<ListOffsetsPartitionResult>> {
        let image = self.image();
        let leader = |key: Key| image.topic_by_id(key.0)?.partition(key.1)?.leader;
        let mut asking = Vec::new();
        for (leader, requests) in plan(wanted, leader) {
            asking.push(self.ask_leader(leader, requests));
        }
        let responses = join_all(asking).await;
        let found: HashMap<_, _> = responses.into_iter().flatten().collect();
        let results = wanted.iter().map(|lookup| found.get(lookup).cloned());
        results.collect()
    }

    /// Sends one request at a time, and none after a failure. Returns the look-ups that have succeeded.
    async fn ask_leader(
        &self,
        leader: NodeId,
        requests: Vec<Vec<Lookup>>,
    ) -> Vec<(Lookup, ListOffsetsPartitionResult)> {
        let mut found: Vec<(Lookup, ListOffsetsPartitionResult)> = Vec::new();
        for lookups in requests {
            let request = request(&lookups);
            let Ok(response) = self.ask(leader, &request).await else {
                break;
            };
            let results = response
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions);
            found.extend(lookups.into_iter().zip(results));
        }
        found.retain(|(_, result)| result.error == ErrorCode::None);
        found
    }

    /// The lag from an offset or a time on, in the same order; `None` where the leader does not respond. An offset at the
    /// end of its partition costs no look-up in the log.
    pub(crate) async fn lags(&self, origins: &[Lookup]) -> Vec<Option<Lag>> {
        let mut known = KnownRecords::default();
        self.lags_knowing(origins, &mut known).await
    }

    /// Like [`Self::lags`], but without the look-ups whose results are `known`. Adds the others to these.
    pub(crate) async fn lags_knowing(
        &self,
        origins: &[Lookup],
        known: &mut KnownRecords,
    ) -> Vec<Option<Lag>> {
        let ends = origins.iter().map(|(key, _)| (*key, OffsetSpec::Latest));
        let ends: Vec<Lookup> = ends.collect();
        let ends = self.list_offsets(&ends).await;
        let (mut answered, mut times) = (Vec::new(), Vec::new());
        for (place, end) in ends.into_iter().enumerate() {
            if let Some(end) = end.and_then(|end| end.offset) {
                answered.push((place, end));
                if !matches!(origins[place].1, OffsetSpec::FromOffset(_)) {
                    times.push((origins[place], end));
                }
            }
        }
        let mut by_time = self.first_records(&times, known).await.into_iter();
        let mut lags = vec![None; origins.len()];
        let (mut behind, mut wanted) = (Vec::new(), Vec::new());
        for (place, end) in answered {
            let (key, spec) = origins[place];
            let offset = if let OffsetSpec::FromOffset(offset) = spec {
                Some(offset)
            } else {
                let found = by_time.next().flatten();
                found.map(|found| found.offset.unwrap_or(Offset::MAX))
            };
            match offset {
                Some(offset) if end > offset => {
                    behind.push((place, end));
                    wanted.push(((key, OffsetSpec::FromOffset(offset)), end));
                }
                Some(_) => lags[place] = Some(Lag::default()),
                None => {}
            }
        }
        let records = self.first_records(&wanted, known).await;
        for ((place, end), next) in behind.into_iter().zip(records) {
            lags[place] = next.map(|next| Lag::between(next, end));
        }
        lags
    }

    /// The results of look-ups in logs, in the same order. Each comes with an end that its partition has had before this call.
    async fn first_records(
        &self,
        wanted: &[(Lookup, Offset)],
        known: &mut KnownRecords,
    ) -> Vec<Option<FirstRecord>> {
        let now = self.clock.stamp();
        let mut records = Vec::with_capacity(wanted.len());
        let (mut places, mut unknown, mut stable) = (Vec::new(), Vec::new(), Vec::new());
        for (place, (lookup, end)) in wanted.iter().enumerate() {
            let record = known.get(lookup, *end, now);
            if record.is_none() {
                places.push(place);
                unknown.push(*lookup);
                stable.push((lookup.0, OffsetSpec::LastStable));
            }
            records.push(record);
        }
        let stable = self.list_offsets(&stable).await;
        let found = self.list_offsets(&unknown).await;
        let now = self.clock.stamp();
        for ((place, found), stable) in places.into_iter().zip(found).zip(stable) {
            if let Some(found) = found {
                let (lookup, end) = wanted[place];
                let stable = stable.and_then(|stable| stable.offset).unwrap_or_default();
                known.insert(lookup, end, stable, &found, now);
                records[place] = Some(FirstRecord::of(&found));
            }
        }
        records
    }
}

/// The look-ups in each request to each leader. Equal ones are sent once.
fn plan(
    wanted: &[Lookup],
    leader: impl Fn(Key) -> Option<NodeId>,
) -> BTreeMap<NodeId, Vec<Vec<Lookup>>> {
    let mut seen = HashSet::new();
    let mut named: HashMap<Key, usize> = HashMap::new();
    let mut rounds: BTreeMap<(NodeId, usize), Vec<Lookup>> = BTreeMap::new();
    for &(key, spec) in wanted.iter().filter(|lookup| seen.insert(**lookup)) {
        if let Some(leader) = leader(key) {
            let times = named.entry(key).or_default();
            let round = rounds.entry((leader, *times / LOOKUPS_MAX)).or_default();
            round.push((key, spec));
            *times += 1;
        }
    }
    let mut requests: BTreeMap<NodeId, Vec<Vec<Lookup>>> = BTreeMap::new();
    for ((leader, _), mut round) in rounds {
        round.sort_by_key(|(key, _)| *key);
        let parts = round.chunks(REQUEST_LOOKUPS_MAX).map(<[Lookup]>::to_vec);
        requests.entry(leader).or_default().extend(parts);
    }
    requests
}

fn request(lookups: &[Lookup]) -> ListOffsetsRequest {
    let topics = lookups.chunk_by(|(a, _), (b, _)| a.0 == b.0);
    let topics = topics.map(|of_topic| {
        let partitions = of_topic.iter().map(|(key, spec)| ListOffsetsPartition {
            partition: key.1,
            leader_epoch: None,
            spec: *spec,
        });
        let ((topic_id, _), _) = of_topic[0];
        ListOffsetsTopic {
            topic_id,
            partitions: partitions.collect(),
        }
    });
    let topics = topics.collect();
    ListOffsetsRequest { topics }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{PartitionId, TopicId};

    use super::*;

    /// The sizes of the requests to the only leader.
    fn sizes(wanted: impl Iterator<Item = (u32, u64)>) -> Vec<usize> {
        let wanted = wanted.map(|(partition, offset)| {
            let key = (TopicId::from_bytes([7; 16]), PartitionId::new(partition));
            (key, OffsetSpec::FromOffset(Offset::new(offset)))
        });
        let wanted: Vec<Lookup> = wanted.collect();
        let leader = NodeId::new(1);
        let requests = plan(&wanted, |_| Some(leader));
        requests[&leader].iter().map(Vec::len).collect()
    }

    #[test]
    fn offset_lookups_are_deduplicated_and_batched_within_the_request_limits() {
        assert_eq!(sizes((0..10_000).map(|group| (group % 4, 7))), [4]);
        assert_eq!(sizes((0..40).map(|offset| (0, offset))), [16, 16, 8]);
        assert_eq!(sizes((0..6000).map(|number| (number, 0))), [5000, 1000]);
    }
}
