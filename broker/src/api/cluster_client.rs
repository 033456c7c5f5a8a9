//! This broker as a client of its own cluster: for the admin endpoint and for metrics, it asks coordinators and partition
//! leaders, itself included. They answer as they answer every client, with the same checks. A node's certificate allows
//! only questions, so changes are forwarded with the caller of the admin endpoint.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_config::SecurityMode;
use highwater_coordination::cluster_image::ClusterImage;
use highwater_protocol::api_key::Request;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::internal_topics::partition_of_id;
use highwater_protocol::messages::{
    CoordinatorKind, FindCoordinatorRequest, ListOffsetsPartition, ListOffsetsPartitionResult,
    ListOffsetsRequest, ListOffsetsTopic, OffsetSpec,
};
use highwater_replica::key::Key;
use highwater_replica::refusal::Refusal;
use highwater_transport::RequestError;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::auth::caller::Origin;
use crate::cluster::forwarding::{forward, is_wrapped};
use crate::cluster::metadata::Metadata;
use crate::cluster::peers::Peers;
use crate::shared::Shared;

/// Time limit for a response.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A coordinator that moves or loads is asked again for this time.
const PATIENCE: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(50);

/// Number of different look-ups of one partition that a leader accepts in a request.
const LOOKUPS_MAX: usize = 16;

/// Asks the brokers of the cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterClient {
    me: NodeId,
    peers: Arc<Peers>,
    metadata: Arc<Metadata>,
    /// The caller of changes, and the links between brokers on which they are forwarded.
    on_behalf: Option<(Origin, Arc<Peers>)>,
}

impl ClusterClient {
    /// Its connections run on `runtime`.
    pub(crate) fn new(shared: &Shared, runtime: &Handle) -> Self {
        let (me, cluster) = (shared.node_id, shared.cluster_id);
        let addresses = shared.addresses.book();
        Self {
            me,
            peers: Peers::as_client(
                me,
                cluster,
                addresses,
                shared.dialing.clone(),
                runtime.clone(),
            ),
            metadata: Arc::clone(&shared.metadata),
            on_behalf: None,
        }
    }

    /// The same client, which makes changes with the rights of this caller.
    pub(crate) fn on_behalf_of(self, shared: &Shared, origin: Origin) -> Result<Self, Refusal> {
        if shared.config.security_mode() == SecurityMode::Off {
            return Ok(self);
        }
        let on_behalf = Some((origin, Arc::clone(shared.coordinators.peers()?)));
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
    ) -> Result<R::Response, Refusal> {
        let answer = match self.on_behalf.as_ref().filter(|_| is_wrapped(R::API)) {
            Some((origin, links)) => forward(links, node, Some(origin), request, TIMEOUT).await,
            None => self.peers.call(node, request, TIMEOUT).await,
        };
        answer.map_err(|error| match error {
            RequestError::Refused { code, message } => Refusal { code, message },
            error => Refusal {
                code: ErrorCode::RequestTimedOut,
                message: format!("broker {node} does not respond: {error}"),
            },
        })
    }

    /// Asks the coordinator of a group or transactional id, for a few seconds if it moves or loads. `take` returns the
    /// result in a response, or the refusal.
    pub(crate) async fn ask_coordinator<R: Request + Sync, T>(
        &self,
        kind: CoordinatorKind,
        id: &str,
        request: &R,
        take: impl Fn(R::Response) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let result = match self.coordinator(kind, id) {
                Some(node) => self.ask(node, request).await.and_then(&take),
                None => Err(self.find_coordinator(kind, id).await),
            };
            match result {
                Err(refusal) if refusal.code.is_retriable() && Instant::now() < deadline => {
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
    async fn find_coordinator(&self, kind: CoordinatorKind, id: &str) -> Refusal {
        let request = FindCoordinatorRequest {
            kind,
            ids: vec![id.to_owned()],
        };
        match self.ask(self.me, &request).await {
            Ok(_) => Refusal {
                code: ErrorCode::CoordinatorUnavailable,
                message: "the coordinator has no leader yet; try again".to_owned(),
            },
            Err(refusal) => refusal,
        }
    }

    /// Offsets of partitions, in the requested order; `None` where the leader gives none. All partitions of a leader are in
    /// one request, unless one of them is named more than 16 times.
    pub(crate) async fn list_offsets(
        &self,
        wanted: &[(Key, OffsetSpec)],
    ) -> Vec<Option<ListOffsetsPartitionResult>> {
        let image = self.image();
        let mut named: HashMap<Key, usize> = HashMap::new();
        let mut requests: BTreeMap<(usize, NodeId), Vec<usize>> = BTreeMap::new();
        for (place, (key, _)) in wanted.iter().enumerate() {
            let topic = image.topic_by_id(key.0);
            let partition = topic.and_then(|topic| topic.partition(key.1));
            if let Some(leader) = partition.and_then(|partition| partition.leader) {
                let times = named.entry(*key).or_default();
                let places = requests.entry((*times / LOOKUPS_MAX, leader)).or_default();
                places.push(place);
                *times += 1;
            }
        }
        let asked = requests
            .into_iter()
            .map(|((_, leader), places)| async move {
                let request = ListOffsetsRequest {
                    topics: lookups(wanted, &places),
                };
                let answer = self.ask(leader, &request).await;
                let topics = answer.map(|answer| answer.topics).unwrap_or_default();
                let results = topics.into_iter().flat_map(|topic| topic.partitions);
                places.into_iter().zip(results).collect::<Vec<_>>()
            });
        let mut found = vec![None; wanted.len()];
        for (place, result) in join_all(asked).await.into_iter().flatten() {
            found[place] = Some(result).filter(|result| result.error == ErrorCode::None);
        }
        found
    }
}

fn lookups(wanted: &[(Key, OffsetSpec)], places: &[usize]) -> Vec<ListOffsetsTopic> {
    let topic = |place: usize| wanted[place].0.0;
    let topics = places.chunk_by(|a, b| topic(*a) == topic(*b));
    let topics = topics.map(|of_topic| ListOffsetsTopic {
        topic_id: topic(of_topic[0]),
        partitions: of_topic
            .iter()
            .map(|place| {
                let ((_, partition), spec) = wanted[*place];
                ListOffsetsPartition {
                    partition,
                    leader_epoch: None,
                    spec,
                }
            })
            .collect(),
    });
    topics.collect()
}
