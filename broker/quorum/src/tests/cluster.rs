//! Nodes of a quorum, each with its own data directory and listener.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::future::Future;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{
    RequestHeader, decode_body, encode_error_response, encode_response,
};
use highwater_protocol::ids::{ClusterId, NodeId, QuorumGeneration, TopicId, TopicName};
use highwater_protocol::limits::FRAME_BYTES_MAX_DEFAULT;
use highwater_protocol::messages::{
    RaftAppendRequest, RaftBallot, RaftLogId, RaftProbeRequest, RaftVoteRequest,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_replica::api_error::ApiError;
use highwater_storage::{Engine, EngineOptions};
use highwater_transport::{ConnectError, Connection, Dialer, RequestError};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::Instant;

use super::slow_links::{Shape, relay};
use super::test_broker::TestBroker;
use crate::types::Metrics;
use crate::{
    Applied, Connections, ProposeError, Quorum, QuorumOptions, SNAPSHOT_ENTRIES, open_log,
    raft_log_options, raft_partition,
};

/// Time limit of every wait in these tests.
pub(super) const TIME_LIMIT: Duration = Duration::from_secs(60);

/// Long enough for a busy machine, short enough for a test.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);
/// The election timeout of tests that allow no chance election. It is longer than a sync on a busy disk.
pub(super) const STEADY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
struct Links {
    addresses: Mutex<HashMap<NodeId, String>>,
    /// Interrupted connections, each in one direction.
    cut: Mutex<HashSet<(NodeId, NodeId)>>,
    /// Nodes that do not respond to messages with entries.
    withholding: Mutex<HashSet<NodeId>>,
}

/// One node's ends of the links.
#[derive(Debug)]
struct Ends {
    me: NodeId,
    cluster: ClusterId,
    links: Arc<Links>,
    open: Mutex<HashMap<Arc<str>, Arc<Connection>>>,
}

impl Connections for Ends {
    fn to(
        &self,
        node: NodeId,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Arc<Connection>, RequestError>> {
        Box::pin(async move {
            let is_cut = self.links.cut.lock().contains(&(self.me, node));
            let address = self.links.addresses.lock().get(&node).cloned();
            let address = address.filter(|_| !is_cut).map(Arc::<str>::from);
            let address = address.ok_or(ConnectError::UnknownBroker { node_id: node })?;
            let open = self.open.lock().get(&address).cloned();
            if let Some(open) = open.filter(|open| open.is_live()) {
                return Ok(open);
            }
            let dialer = Dialer {
                credentials: None,
                name: "node".into(),
                node_id: Some(self.me),
                cluster_id: Some(self.cluster),
                connect_timeout: timeout,
                frame_bytes_max: FRAME_BYTES_MAX_DEFAULT,
                silence_max: TIME_LIMIT,
                spins: false,
                on_silence: None,
                tls: None,
            };
            let opened = Arc::new(dialer.open(&address).await?);
            self.open.lock().insert(address, Arc::clone(&opened));
            Ok(opened)
        })
    }
}

pub(super) struct Cluster {
    id: ClusterId,
    links: Arc<Links>,
    dirs: BTreeMap<NodeId, TempDir>,
    nodes: BTreeMap<NodeId, Node>,
    pub(super) snapshot_entries: u64,
    /// For nodes that are started from now on.
    pub(super) election_timeout: Duration,
    /// The links to nodes that are started from now on; `None` for plain loopback.
    pub(super) shape: Option<Shape>,
}

struct Node {
    quorum: Arc<Quorum>,
    engine: Arc<Engine>,
    broker: TestBroker,
}

pub(super) fn node(id: u32) -> NodeId {
    NodeId::new(id)
}

pub(crate) fn topic(number: u32) -> MetadataRecord {
    let mut id = [7; 16];
    id[..4].copy_from_slice(&number.to_be_bytes());
    MetadataRecord::TopicCreated {
        id: TopicId::from_bytes(id),
        name: TopicName::new(&format!("topic-{number}")).unwrap(),
        partitions: 1,
        replicas: 1,
        isr_min: 1,
        configs: Vec::new(),
    }
}

/// The request for a vote of a candidate whose log is longer than any other. Its last entry is from `last_leader`.
pub(super) fn candidacy(
    voter: u32,
    candidate: u32,
    term: u64,
    (last_leader, last_term): (u32, u64),
) -> RaftVoteRequest {
    RaftVoteRequest {
        target: node(voter),
        ballot: RaftBallot {
            term,
            node: node(candidate),
            committed: false,
        },
        last: Some(RaftLogId {
            term: last_term,
            node: node(last_leader),
            index: 1 << 30,
        }),
    }
}

/// Opens an engine, and the Raft log if there is one.
pub(super) fn open_engine(dir: &Path, options: EngineOptions) -> Arc<Engine> {
    let engine = Engine::open(dir, options).unwrap();
    let raft = raft_partition(QuorumGeneration::ZERO);
    for opened in engine.open_logs(&|meta| (*meta == raft).then(raft_log_options), &|_| {}) {
        opened.result.unwrap();
    }
    engine
}

/// The two of three voters that do not lead.
pub(super) fn followers(leader: u32) -> [u32; 2] {
    let mut others = (1..=3).filter(|id| *id != leader);
    [others.next().unwrap(), others.next().unwrap()]
}

/// Whether this topic is in the image.
pub(crate) fn has_topic(applied: &Applied, number: u32) -> bool {
    applied.image.topic(&format!("topic-{number}")).is_some()
}

impl Cluster {
    /// A cluster without nodes.
    pub(super) fn new() -> Self {
        Self {
            id: ClusterId::random(),
            links: Arc::default(),
            dirs: BTreeMap::new(),
            nodes: BTreeMap::new(),
            snapshot_entries: SNAPSHOT_ENTRIES,
            election_timeout: ELECTION_TIMEOUT,
            shape: None,
        }
    }

    /// A cluster with the voters 1 to `voters`.
    pub(super) async fn of(voters: u32) -> Self {
        Self::with_timeout(voters, ELECTION_TIMEOUT).await
    }

    /// A cluster with the voters 1 to `voters`, and this election timeout.
    pub(super) async fn with_timeout(voters: u32, election_timeout: Duration) -> Self {
        let mut cluster = Self::new();
        cluster.election_timeout = election_timeout;
        cluster.form().await;
        cluster.leader().await;
        for id in 2..=voters {
            cluster.join(id).await;
        }
        cluster.set_voters(1..=voters).await;
        cluster
    }

    /// A cluster whose only node has stored the topics up to `topics`, and purged its log after a snapshot.
    pub(super) async fn purged(topics: u32) -> Self {
        let mut cluster = Self::new();
        cluster.snapshot_entries = 20;
        cluster.form().await;
        cluster.propose_each(0..topics).await;
        let is_purged = || cluster.quorum(1).log.purged().is_some();
        until("the log was purged after a snapshot", is_purged).await;
        cluster
    }

    /// Creates the data directory of a node that may not have been started yet.
    pub(super) fn prepare_dir(&mut self, id: u32) -> &Path {
        let dir = self.dirs.entry(node(id));
        dir.or_insert_with(|| TempDir::new().unwrap()).path()
    }

    /// Starts a node with the existing state of its directory.
    pub(super) async fn start(&mut self, id: u32) {
        self.prepare_dir(id);
        let id = node(id);
        let dir = &self.dirs[&id];
        let engine = Engine::open(&dir.path().join("logs"), EngineOptions::default()).unwrap();
        let (opened, trust) = open_log(&engine, &dir.path().join("raft"), QuorumGeneration::ZERO);
        if let Some(opened) = opened {
            opened.result.unwrap();
        }
        let connections = Arc::new(Ends {
            me: id,
            cluster: self.id,
            links: Arc::clone(&self.links),
            open: Mutex::default(),
        });
        let quorum = Quorum::start(QuorumOptions {
            node: id,
            cluster: self.id,
            generation: QuorumGeneration::ZERO,
            engine: Arc::clone(&engine),
            dir: dir.path().join("raft"),
            connections,
            election_timeout: self.election_timeout,
            trust,
            cut_wait: None,
            expects_voters: false,
            snapshot_entries: self.snapshot_entries,
            metadata_versions: MetadataVersions::KNOWN,
        })
        .await
        .unwrap();
        let (served, links) = (Arc::clone(&quorum), Arc::clone(&self.links));
        let broker = TestBroker::start(id, self.id, move |header, input| {
            let quorum = Arc::clone(&served);
            let withholds = links.withholding.lock().contains(&id);
            Box::pin(async move { Some(serve(&quorum, header, input, withholds).await) })
        })
        .await;
        let address = match self.shape {
            Some(shape) => relay(broker.address, shape).await,
            None => broker.address,
        };
        let mut addresses = self.links.addresses.lock();
        addresses.insert(id, address.to_string());
        drop(addresses);
        let started = Node {
            quorum,
            engine,
            broker,
        };
        self.nodes.insert(id, started);
    }

    /// Starts node 1 as the only voter of a new quorum.
    pub(super) async fn form(&mut self) {
        self.start(1).await;
        self.quorum(1).form("127.0.0.1", 1).await.unwrap();
    }

    /// Starts a node, and adds it as a learner.
    pub(super) async fn join(&mut self, id: u32) {
        self.start(id).await;
        self.add_learner(id).await;
    }

    pub(super) async fn restart(&mut self, id: u32) {
        self.stop(id).await;
        self.start(id).await;
    }

    /// Disconnects and stops a node. Its directory is kept.
    pub(super) async fn stop(&mut self, id: u32) {
        let stopped = self.nodes.remove(&node(id)).unwrap();
        stopped.broker.stop();
        stopped.quorum.shutdown().await;
        stopped.engine.close().unwrap();
    }

    pub(super) fn quorum(&self, id: u32) -> &Arc<Quorum> {
        &self.nodes[&node(id)].quorum
    }

    pub(super) fn dir(&self, id: u32) -> &Path {
        self.dirs[&node(id)].path()
    }

    /// Interrupts all connections between this node and the others.
    pub(super) fn cut_off(&self, id: u32) {
        let mut cut = self.links.cut.lock();
        for other in self.dirs.keys() {
            cut.insert((node(id), *other));
            cut.insert((*other, node(id)));
        }
    }

    /// Interrupts only the connections that these nodes open.
    pub(super) fn cut_outgoing(&self, ids: &[u32]) {
        let all = |id: &u32| {
            let id = node(*id);
            self.dirs.keys().map(move |other| (id, *other))
        };
        *self.links.cut.lock() = ids.iter().flat_map(all).collect();
    }

    /// Interrupts only the connections that the first node of each pair opens to the second.
    pub(super) fn cut_only(&self, cuts: &[(u32, u32)]) {
        let cuts = cuts.iter().map(|(from, to)| (node(*from), node(*to)));
        *self.links.cut.lock() = cuts.collect();
    }

    /// From now on the node stores entries, but responds only to messages without entries.
    pub(super) fn withhold_acknowledgements(&self, id: u32) {
        self.links.withholding.lock().insert(node(id));
    }

    pub(super) fn heal(&self) {
        self.links.cut.lock().clear();
    }

    /// Waits for a node that leads and may decide. Returns it with its term.
    pub(super) async fn leader(&self) -> (u32, u64) {
        self.leader_other_than(0).await
    }

    pub(super) async fn leader_other_than(&self, not: u32) -> (u32, u64) {
        let deadline = Instant::now() + TIME_LIMIT;
        loop {
            let is_in_time = Instant::now() < deadline;
            assert!(is_in_time, "there is no leader: {:#?}", self.states());
            tokio::time::sleep(Duration::from_millis(5)).await;
            let others = self.nodes.iter().filter(|(id, _)| id.get() != not);
            let leaders = others.filter_map(|(id, node)| {
                let term = *node.quorum.watch_leadership().borrow();
                Some((id.get(), term?))
            });
            if let Some(found) = leaders.max_by_key(|(_, term)| *term) {
                return found;
            }
        }
    }

    /// Proposes to the current leader until the change is applied. Returns the leader and the index of the entry, or a
    /// later index if the outcome of an attempt was unknown.
    pub(super) async fn propose(&self, number: u32) -> (u32, u64) {
        let deadline = Instant::now() + TIME_LIMIT;
        let mut is_in_doubt = false;
        loop {
            let (leader, term) = self.leader().await;
            let proposed = self.quorum(leader).propose(term, &[topic(number)]).await;
            match proposed {
                Ok(index) => return (leader, index),
                Err(ProposeError::Contradiction(reason)) => {
                    // An earlier attempt may have been committed after all.
                    let applied = self.quorum(leader).applied();
                    assert!(is_in_doubt && has_topic(&applied, number), "{reason}");
                    return (leader, applied.index);
                }
                Err(error) => {
                    is_in_doubt |= matches!(error, ProposeError::Unknown(_));
                    assert!(Instant::now() < deadline, "{error}");
                }
            }
        }
    }

    /// Proposes these topics, one after the other.
    pub(super) async fn propose_each(&self, numbers: Range<u32>) {
        for number in numbers {
            self.propose(number).await;
        }
    }

    /// Proposes a topic, and waits until each of these nodes has applied it.
    pub(super) async fn replicate(&self, ids: impl IntoIterator<Item = u32>, number: u32) {
        self.propose(number).await;
        self.all_have(ids, number).await;
    }

    pub(super) async fn add_learner(&self, id: u32) {
        self.change(|quorum| async move { quorum.add_learner(node(id), "127.0.0.1", 1).await })
            .await;
    }

    pub(super) async fn set_voters(&self, ids: impl IntoIterator<Item = u32>) {
        let voters: BTreeSet<_> = ids.into_iter().map(node).collect();
        self.change(|quorum| {
            let voters = voters.clone();
            async move { quorum.set_voters(&voters).await }
        })
        .await;
    }

    /// Changes the members through the leader, and repeats the change if the leader was lost.
    async fn change<F: Future<Output = Result<(), ProposeError>>>(
        &self,
        change: impl Fn(Arc<Quorum>) -> F,
    ) {
        let deadline = Instant::now() + TIME_LIMIT;
        loop {
            let (leader, _) = self.leader().await;
            let Err(error) = change(Arc::clone(self.quorum(leader))).await else {
                return;
            };
            assert!(Instant::now() < deadline, "{error}");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// The state of every node, for the message of a failed test.
    pub(super) fn states(&self) -> Vec<String> {
        let nodes = self.nodes.values().map(|node| &node.quorum);
        let state = |metrics: &Metrics| format!("{metrics} {:?}", metrics.running_state);
        nodes.map(|quorum| quorum.metrics(state)).collect()
    }

    /// Waits until each of these nodes has applied the topic.
    pub(super) async fn all_have(&self, ids: impl IntoIterator<Item = u32>, number: u32) {
        for id in ids {
            let mut applied = self.quorum(id).watch_applied();
            let arrived = applied.wait_for(|applied| has_topic(applied, number));
            let arrived = tokio::time::timeout(TIME_LIMIT, arrived).await;
            assert!(
                arrived.is_ok(),
                "topic {number} never reaches node {id}: {:#?}",
                self.states()
            );
        }
    }
}

async fn serve(
    quorum: &Quorum,
    header: RequestHeader,
    input: Decoder,
    withholds: bool,
) -> Vec<Bytes> {
    async fn respond<R: Request, F: Future<Output = Result<R::Response, ApiError>>>(
        header: RequestHeader,
        input: Decoder,
        handle: impl FnOnce(R) -> F,
    ) -> Vec<Bytes> {
        let request = decode_body(input, header.version).expect("a request");
        match handle(request).await {
            Ok(response) => encode_response(&response, header.version, header.correlation),
            Err(ApiError { code, message }) => {
                encode_error_response(code, &message, header.correlation)
            }
        }
    }
    let append = |request: RaftAppendRequest| async move {
        let is_withheld = withholds && !request.entries.is_empty();
        let response = quorum.on_append(request).await;
        if is_withheld {
            std::future::pending::<()>().await;
        }
        response
    };
    let probe = |request: RaftProbeRequest| async move { quorum.on_probe(&request) };
    match Api::from_code(header.api).expect("an API") {
        Api::RaftAppend => respond(header, input, append).await,
        Api::RaftVote => respond(header, input, |r| quorum.on_vote(r)).await,
        Api::RaftSnapshot => respond(header, input, |r| quorum.on_snapshot(r)).await,
        Api::RaftProbe => respond(header, input, probe).await,
        Api::RaftResign => respond(header, input, |r| async move { quorum.on_resign(&r) }).await,
        // The transport asks a silent node for a sign of life, and takes any response for one.
        Api::DescribeCluster => {
            encode_error_response(ErrorCode::InvalidRequest, "alive", header.correlation)
        }
        other => panic!("unexpected request {other}"),
    }
}

pub(super) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIME_LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "waited too long until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
