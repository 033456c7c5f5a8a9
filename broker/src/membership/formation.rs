//! The first start of a broker: it forms a cluster with the other seeds, or joins the existing one.
//!
//! ```text
//! ask every address of every seed who is there (Discover), again and again:
//!   one belongs to a cluster                    join it
//!   all answer, none belongs to one:
//!     this broker is the founder                form one
//!     otherwise                                 wait for the founder
//!   some do not answer                          wait: they may belong to a cluster
//! ```
//!
//! The founder is the first seed; if that is a name of several brokers, the one with the lowest id of its data directory. It
//! forms the cluster only if it can see that no other seed belongs to one. So a list of addresses never results in two
//! clusters, even if the first seed comes back with an empty disk.
//!
//! Names may resolve differently for each broker, and to more addresses later. So a founder first waits until what it sees has
//! stopped changing ([`seed`]), and then gets the [`promise`] of every broker that it sees. Two clusters remain possible only
//! if two brokers go on seeing no broker in common. A cluster that is formed in the place of another one is stopped
//! (`second_cluster.rs`).

mod promise;
mod seed;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::future::{BoxFuture, join, join_all};
use highwater_config::BrokerConfig;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{
    FrameReader, decode_body, decode_request_header, encode_error_response, encode_response,
};
use highwater_protocol::ids::{ClusterId, DirectoryId, IncarnationId, NodeId, QuorumGeneration};
use highwater_protocol::messages::{
    DiscoverRequest, DiscoverResponse, JoinClusterRequest, Listener,
};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_transport::{
    ConnectError, ConnectionStage, Pending, PendingConnections, RequestError,
};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tracing::{debug, info, warn};

use self::promise::{Promise, claim};
use self::seed::{Heard, Seed};
use crate::auth::certificates::Certificates;
use crate::cluster::addresses::address;
use crate::cluster::identity::{Identity, Stage};
use crate::cluster::peers::Dialing;
use crate::membership::second_cluster::is_at_own_node;
use crate::membership::seeds;
use crate::membership::succession::{Successor, look_for_successor, newest};
use crate::net::handshake::{self, Port};
use crate::resources::spawn;
use crate::shared::readiness::Readiness;

/// Time limit for the response of a seed.
const DISCOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for the cluster to admit a new node.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for a seed that has formed a second cluster to stop answering as its member.
const SECOND_CLUSTER_STOPS_WITHIN: Duration = Duration::from_secs(3);

/// Pause between two rounds of discovery.
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// If a seed is a name, the founder waits until it has seen the same addresses and brokers for this long: a resolver may give only some
/// addresses each time.
const STEADY: Duration = Duration::from_secs(1);

/// The same if there are signs of brokers that the founder has not heard yet.
const STEADY_IN_DOUBT: Duration = Duration::from_secs(15);

/// Interval of the log lines that name what the broker waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of peers that are served at the same time.
const ASKING_MAX: usize = 256;

/// Requests that are valid before there is a cluster are small.
const FRAME_BYTES_MAX: u32 = 64 << 10;

/// Time limit for the request of a peer.
const QUIET_MAX: Duration = Duration::from_secs(5);

/// Node id of the node that forms a cluster, unless it is configured.
const NODE_ID_FIRST: NodeId = NodeId::new(1);

/// The usual reason why a broker without a running quorum node refuses requests.
pub(super) const NOT_A_MEMBER: &str = "the broker does not belong to a cluster yet; try again";

/// Looks up the addresses of a seed.
type Resolver = dyn Fn(&str) -> BoxFuture<'static, Vec<SocketAddr>> + Send + Sync;

/// The reason why a broker could neither form nor join a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FormationError {
    /// The seeds belong to different clusters.
    #[error(
        "cluster.seeds names brokers of two clusters: {first} belongs to cluster {first_cluster}, \
         {second} to {second_cluster}; keep only the brokers of one cluster"
    )]
    TwoClusters {
        /// A seed.
        first: String,
        /// Its cluster.
        first_cluster: ClusterId,
        /// Another seed.
        second: String,
        /// Its cluster.
        second_cluster: ClusterId,
    },
    /// The data directory and the seeds belong to different clusters.
    #[error(
        "the data directory belongs to cluster {own}, but the seed {seed} belongs to cluster {other}: \
         mount the right volume on both, or give the broker the seeds of its own cluster, or an empty data directory; \
         if volumes and seeds are right, the file `identity` is damaged: move it away, and the next start writes it again from the metadata"
    )]
    OtherCluster {
        /// The cluster of the data directory.
        own: ClusterId,
        /// A seed.
        seed: String,
        /// Its cluster.
        other: ClusterId,
    },
    /// The quorum of one cluster was recovered on two nodes independently.
    #[error(
        "the metadata quorum of this cluster was recovered on two nodes (generations {first} and \
         {second}, the latter at {seed}): stop the node with the newer metadata, run `highwater quorum recover` \
         there again, and restart it; the other nodes then join its quorum"
    )]
    TwoQuorums {
        /// The generation of this node, or of another seed.
        first: QuorumGeneration,
        /// The conflicting generation.
        second: QuorumGeneration,
        /// A seed that belongs to the second generation.
        seed: String,
    },
    /// The cluster rejects this node.
    #[error("the cluster rejected this node: {0}")]
    Refused(String),
}

/// The listeners at which other brokers ask a newcomer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewcomerListeners<'a> {
    /// The listener for clients, unless security is on.
    pub(crate) plain: Option<&'a TcpListener>,
    /// The listener for brokers, unless it is off.
    pub(crate) secured: Option<(&'a TcpListener, &'a Arc<Certificates>)>,
}

/// A broker that does not belong to a cluster yet.
#[derive(Debug, Clone)]
pub(crate) struct Newcomer {
    pub(crate) seeds: Vec<String>,
    pub(crate) node_id: Option<NodeId>,
    pub(crate) directory: DirectoryId,
    pub(crate) incarnation: IncarnationId,
    /// The addresses at which other brokers reach this one.
    pub(crate) listeners: Vec<Listener>,
    pub(crate) metadata_versions: MetadataVersions,
    pub(crate) dialing: Dialing,
}

impl Newcomer {
    /// Finds or forms the cluster of this broker. Without seeds the broker forms its own. Otherwise
    /// it waits until there is one. Also returns the number of brokers, itself included, for which it has formed the
    /// cluster; 0 if it has joined. An identity in [`Stage::Member`] is that of a node whose data directory this one replaces.
    ///
    /// # Errors
    /// [`FormationError`] if waiting does not help.
    pub(crate) async fn settle(
        &self,
        listeners: NewcomerListeners<'_>,
        readiness: &Readiness,
    ) -> Result<(Identity, usize), FormationError> {
        if self.seeds.is_empty() {
            return Ok((self.form(), 1));
        }
        self.settle_with(listeners, &resolve_by_system, readiness)
            .await
    }

    async fn settle_with(
        &self,
        listeners: NewcomerListeners<'_>,
        resolver: &Resolver,
        readiness: &Readiness,
    ) -> Result<(Identity, usize), FormationError> {
        let me = Arc::new(DiscoveryResponder::new(self.introduction()));
        tokio::select! {
            settled = self.find_cluster(resolver, &me.promise, readiness) => settled,
            never = respond_to_peers(listeners, &me) => never,
        }
    }

    /// Joins the newer quorum of its cluster under the old node id. `own` is the identity in the
    /// old quorum.
    ///
    /// # Errors
    /// [`FormationError`] if waiting does not help.
    pub(crate) async fn rejoin(
        &self,
        listeners: NewcomerListeners<'_>,
        own: &Identity,
    ) -> Result<Identity, FormationError> {
        let me = DiscoverResponse {
            // A node that looks for its cluster must learn that it exists, and not form another.
            cluster_id: Some(own.cluster_id),
            node_id: Some(own.node_id),
            quorum: own.quorum,
            ..self.introduction()
        };
        let joining = async {
            loop {
                let newer =
                    look_for_successor(&self.dialing, &self.seeds, own, self.incarnation).await?;
                if let Some(Successor { quorum, through }) = newer
                    && let Join::Done(identity) =
                        self.join(&through, quorum, Offer::Nothing).await?
                {
                    return Ok(identity);
                }
                tokio::time::sleep(ROUND_PAUSE).await;
            }
        };
        responding(listeners, me, NOT_A_MEMBER, joining).await
    }

    /// Asks the other seeds once whether the quorum of a member was replaced. This node does not answer yet, so asking
    /// itself would delay the start until the time limit.
    pub(crate) async fn find_successor(
        &self,
        own: &Identity,
        config: &BrokerConfig,
    ) -> Result<Option<Successor>, FormationError> {
        let others = self.other_seeds().await;
        let deadline = Instant::now() + self.dialing.stretch.of(SECOND_CLUSTER_STOPS_WITHIN);
        loop {
            let found = look_for_successor(&self.dialing, &others, own, self.incarnation).await;
            let Err(FormationError::OtherCluster { seed, .. }) = &found else {
                return found;
            };
            if Instant::now() > deadline || !is_at_own_node(seed, self, own, config).await {
                return found;
            }
            // If that seed does not give way, this may be the wrong volume, and must not serve beside it.
            self.dialing.greet(seed, own.node_id, own.quorum_id()).await;
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    /// The addresses of the seeds without those that this node advertises as its own.
    pub(super) async fn other_seeds(&self) -> Vec<String> {
        let own = self.listeners.iter();
        let own: Vec<_> = own.map(|at| address(&at.host, at.port)).collect();
        let mut others = self.seeds.clone();
        others.retain(|seed| !own.contains(seed));
        if others.is_empty() {
            return others;
        }
        // A name of all brokers has the address of this one, too.
        let (mut others, own) = tokio::join!(
            seeds::addresses(&others, seeds::RESOLVE_TIMEOUT),
            seeds::addresses(&own, seeds::RESOLVE_TIMEOUT),
        );
        others.retain(|at| !own.contains(at));
        others
    }

    /// The response to Discover of a node without a cluster.
    pub(super) fn introduction(&self) -> DiscoverResponse {
        DiscoverResponse {
            incarnation: self.incarnation,
            directory: self.directory,
            cluster_id: None,
            node_id: None,
            controller: None,
            quorum: QuorumGeneration::ZERO,
        }
    }

    fn form(&self) -> Identity {
        Identity {
            cluster_id: ClusterId::random(),
            node_id: self.node_id.unwrap_or(NODE_ID_FIRST),
            stage: Stage::Founding,
            quorum: QuorumGeneration::ZERO,
            successor: None,
        }
    }

    async fn find_cluster(
        &self,
        resolver: &Resolver,
        promise: &Promise,
        readiness: &Readiness,
    ) -> Result<(Identity, usize), FormationError> {
        let mut found: Vec<Seed> = self.seeds.iter().map(|seed| Seed::new(seed)).collect();
        let mut reported: Option<Instant> = None;
        let mut seen = (view_of(&found), Instant::now());
        loop {
            let errors = self.discover(resolver, &mut found).await;
            let view = view_of(&found);
            if view != seen.0 {
                seen = (view, Instant::now());
            }
            let waits_for = match self.evaluate(&found, seen.1.elapsed())? {
                Next::Form => match self.claim_all(&found, promise).await {
                    Ok(()) => {
                        info!(seeds = ?self.seeds, "no seed belongs to a cluster; this broker is the first seed and forms one");
                        // Two addresses can be those of one broker.
                        return Ok((self.form(), brokers_of(&found).len()));
                    }
                    Err(reason) => reason,
                },
                Next::Join { through, .. } if !has_controller(&found) => format!(
                    "the cluster of {through} to have a controller. This data directory is empty: if the broker has run \
                     before, mount its volume. If a majority of the voters is lost for good, see `highwater quorum recover`"
                ),
                Next::Join { through, quorum } => {
                    match self.join(&through, quorum, Offer::ToReplace).await? {
                        Join::Done(identity) => return Ok((identity, 0)),
                        Join::Wait { reason } => reason,
                    }
                }
                Next::Wait { reason } => reason,
            };
            let waits_for = format!("looking for a cluster: waiting for {waits_for}");
            readiness.waits_for(&waits_for);
            if reported.is_none_or(|last| last.elapsed() >= REPORT_INTERVAL) {
                reported = Some(Instant::now());
                info!(seeds = ?self.seeds, "{waits_for}");
                for error in errors {
                    warn!(%error, "a seed is there, but does not accept this broker");
                }
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    /// Asks all seeds once. Returns the errors that waiting does not cure.
    async fn discover(&self, resolver: &Resolver, found: &mut [Seed]) -> Vec<RequestError> {
        let mut requested = Vec::with_capacity(found.len());
        for seed in found {
            requested.push(self.discover_at(resolver, seed));
        }
        join_all(requested).await.into_iter().flatten().collect()
    }

    async fn discover_at(&self, resolver: &Resolver, seed: &mut Seed) -> Vec<RequestError> {
        let resolved = resolver(&seed.name).await;
        let addresses = seed.on_resolved(&resolved, Instant::now());
        let mut requested = Vec::with_capacity(addresses.len());
        for at in &addresses {
            requested.push(self.ask(*at, self.incarnation));
        }
        let responses = join_all(requested).await;
        let mut errors = Vec::new();
        seed.responses.clear();
        for (at, response) in addresses.into_iter().zip(responses) {
            let response = match response {
                Ok(response) => Some(response),
                Err(error) => {
                    debug!(%error, "a seed does not respond");
                    errors.extend((!error.is_retriable()).then_some(error));
                    None
                }
            };
            seed.responses.insert(at, response);
        }
        errors
    }

    async fn ask(
        &self,
        at: SocketAddr,
        incarnation: IncarnationId,
    ) -> Result<DiscoverResponse, RequestError> {
        let (at, request) = (at.to_string(), DiscoverRequest { incarnation });
        let timeout = self.dialing.stretch.of(DISCOVER_TIMEOUT);
        self.dialing.call_at(&at, &request, timeout).await
    }

    /// Gets the promise of every broker that has answered, unless all seeds are addresses and so the same for all.
    ///
    /// # Errors
    /// What the broker waits for instead.
    async fn claim_all(&self, found: &[Seed], promise: &Promise) -> Result<(), String> {
        if !found.iter().any(Seed::is_name) {
            return Ok(());
        }
        let yields = || "the seeds to resolve to another broker that forms the cluster".to_owned();
        if promise.is_given() {
            return Err(yields());
        }
        for (at, broker) in in_order_of_claims(found) {
            let request = claim(self.incarnation, broker);
            let claimed = if broker == self.incarnation {
                promise.admits(request).then_some(()).ok_or_else(yields)
            } else {
                match self.ask(at, request).await {
                    Ok(response)
                        if response.incarnation == broker && response.cluster_id.is_none() =>
                    {
                        Ok(())
                    }
                    Ok(_) => Err(format!("{at} to answer again")),
                    Err(error) => Err(format!(
                        "{at} to let this broker form the cluster ({error})"
                    )),
                }
            };
            if claimed.is_err() {
                promise.withdraw_own();
                return claimed;
            }
        }
        Ok(())
    }

    /// `steady` is the time for which the seeds have had the same addresses, and the same brokers have answered.
    fn evaluate(&self, found: &[Seed], steady: Duration) -> Result<Next, FormationError> {
        let mut responses: Vec<_> = found.iter().flat_map(Seed::answered).collect();
        // The first member is asked to admit this broker, and one that waits for its cluster itself cannot.
        responses.sort_by_key(|(_, response)| response.controller.is_none());
        let members = responses.into_iter().filter_map(|(at, response)| {
            Some((at.to_string(), response.cluster_id?, response.quorum))
        });
        let members: Vec<_> = members.collect();
        if let Some((first, first_cluster, _)) = members.first()
            && let Some((second, second_cluster, _)) =
                members.iter().find(|(_, other, _)| other != first_cluster)
        {
            return Err(FormationError::TwoClusters {
                first: first.clone(),
                first_cluster: *first_cluster,
                second: second.clone(),
                second_cluster: *second_cluster,
            });
        }
        // Seeds that have not learned of the newer quorum yet still name the old one.
        let quorums = members.iter().map(|(seed, _, quorum)| (seed, *quorum));
        if let Some(Successor { quorum, through }) = newest(None, quorums)? {
            return Ok(Next::Join { through, quorum });
        }
        let reason = self.obstacle(found, steady);
        Ok(reason.map_or(Next::Form, |reason| Next::Wait { reason }))
    }

    /// What this broker waits for although no seed belongs to a cluster; `None`: it is the founder, and may form one.
    fn obstacle(&self, found: &[Seed], steady: Duration) -> Option<String> {
        let is_in_doubt = steady < STEADY_IN_DOUBT;
        // The only seed, unless it names this machine, has to stand for all brokers.
        let is_shared = matches!(found, [only] if only.is_name() && !self.is_own_host(only.host()));
        let silent = found.iter().filter(|seed| match seed.heard() {
            Heard::All => false,
            // A machine may have addresses at which its broker does not listen.
            Heard::OneFamily => is_in_doubt,
            Heard::Partly => is_in_doubt || is_shared,
            Heard::Nothing => true,
        });
        let silent: Vec<String> = silent.map(Seed::with_silent).collect();
        if !silent.is_empty() {
            return Some(format!("{} to answer", silent.join(", ")));
        }
        let first = &found[0];
        let candidates = first.answered();
        let founder =
            candidates.min_by_key(|(_, response)| (response.directory, response.incarnation));
        if let Some((at, _)) = founder.filter(|(_, one)| one.incarnation != self.incarnation) {
            return Some(match first.is_name() {
                true => format!("{} (at {at}) to form the cluster", first.name),
                false => format!("{} to form the cluster", first.name),
            });
        }
        // A headless Service names more brokers as they start.
        let may_name_others = |seed: &Seed| seed.is_name() && !self.is_own_host(seed.host());
        let is_alone = brokers_of(found).len() == 1 && found.iter().any(may_name_others);
        let is_early = steady < STEADY && found.iter().any(Seed::is_name);
        ((is_alone && is_in_doubt) || is_early)
            .then(|| "the names of the seeds to resolve to further brokers".to_owned())
    }

    fn is_own_host(&self, host: &str) -> bool {
        let own = self.listeners.iter().map(|listener| listener.host.as_str());
        own.chain(["localhost"])
            .any(|own| own.eq_ignore_ascii_case(host))
    }

    pub(super) async fn join(
        &self,
        through: &str,
        quorum: QuorumGeneration,
        offer: Offer,
    ) -> Result<Join, FormationError> {
        let request = JoinClusterRequest {
            directory: self.directory,
            node_id: self.node_id,
            listeners: self.listeners.clone(),
            metadata_versions: self.metadata_versions.clone(),
            may_replace: offer != Offer::Nothing,
            returns: offer == Offer::ToReturn,
        };
        let timeout = self.dialing.stretch.of(JOIN_TIMEOUT);
        match self.dialing.call_at(through, &request, timeout).await {
            Ok(joined) => Ok(Join::Done(Identity {
                cluster_id: joined.cluster_id,
                node_id: joined.node_id,
                stage: if joined.replaces {
                    Stage::Member
                } else {
                    Stage::Joined
                },
                quorum,
                successor: None,
            })),
            Err(error) => {
                debug!(%error, through, "cannot join");
                let has_certificate = self.dialing.certificates.is_some();
                let reason = evaluate_failed_join(through, &error, has_certificate)?;
                Ok(Join::Wait { reason })
            }
        }
    }
}

fn resolve_by_system(seed: &str) -> BoxFuture<'static, Vec<SocketAddr>> {
    seeds::look_up(seed)
}

/// Without a controller, a request to join would wait for its whole time limit.
fn has_controller(found: &[Seed]) -> bool {
    let mut responses = found.iter().flat_map(Seed::answered);
    responses.any(|(_, response)| response.controller.is_some())
}

/// The brokers that have answered.
fn brokers_of(found: &[Seed]) -> BTreeSet<IncarnationId> {
    let responses = found.iter().flat_map(Seed::answered);
    responses
        .map(|(_, response)| response.incarnation)
        .collect()
}

/// What has to stay the same while a founder waits. It includes silent addresses, whose brokers may still be starting.
fn view_of(found: &[Seed]) -> (BTreeSet<IncarnationId>, BTreeSet<SocketAddr>) {
    let addresses = found.iter().flat_map(|seed| seed.responses.keys());
    (brokers_of(found), addresses.copied().collect())
}

/// An address of each broker. All founders claim them in this order, so that two founders do not get a part each.
fn in_order_of_claims(found: &[Seed]) -> Vec<(SocketAddr, IncarnationId)> {
    let responses = found.iter().flat_map(Seed::answered);
    let brokers = responses.map(|(at, response)| (at, response.incarnation));
    let mut brokers: Vec<_> = brokers.collect();
    brokers.sort_by_key(|(_, broker)| *broker);
    brokers.dedup_by_key(|(_, broker)| *broker);
    brokers
}

/// What a joining directory offers to do if the cluster has another one at its address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Offer {
    Nothing,
    /// To take its place, without logs that can be relied on.
    ToReplace,
    /// To take its place again, with the logs that it had.
    ToReturn,
}

/// The outcome of an attempt to join.
#[derive(Debug)]
pub(super) enum Join {
    Done(Identity),
    Wait { reason: String },
}

/// What a node waits for after this error. Only the cluster's own word blames the quorum.
///
/// # Errors
/// [`FormationError::Refused`] if the cluster has refused the request or the connection permanently.
fn evaluate_failed_join(
    through: &str,
    error: &RequestError,
    has_certificate: bool,
) -> Result<String, FormationError> {
    let (RequestError::Refused { code, message }
    | RequestError::Connect(ConnectError::Refused { code, message, .. })) = error
    else {
        return Ok(format!("{through} to admit this node ({error})"));
    };
    match *code {
        ErrorCode::NotController => Ok(format!("the cluster of {through} to have a controller")),
        code if code.is_retriable() => Ok(format!("{through} to admit this node ({message})")),
        ErrorCode::NodeRefused if has_certificate => Err(FormationError::Refused(format!(
            "{message}. The id of this node is that of its certificate: for another id, run \
             `highwater security issue --node ID=HOST`"
        ))),
        _ => Err(FormationError::Refused(message.clone())),
    }
}

/// The next step after a round of discovery.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Form,
    Join {
        through: String,
        quorum: QuorumGeneration,
    },
    Wait {
        reason: String,
    },
}

/// What a broker without a cluster tells its peers.
#[derive(Debug)]
pub(crate) struct DiscoveryResponder {
    response: DiscoverResponse,
    promise: Promise,
    /// Why all other requests are refused. Strangers see it.
    error: &'static str,
}

impl DiscoveryResponder {
    pub(crate) fn new(response: DiscoverResponse) -> Self {
        let promise = Promise::new(response.incarnation);
        Self {
            response,
            promise,
            error: NOT_A_MEMBER,
        }
    }
}

/// Answers Discover with `me`, and other requests with `error`, until `work` ends.
pub(super) async fn responding<T>(
    listeners: NewcomerListeners<'_>,
    me: DiscoverResponse,
    error: &'static str,
    work: impl Future<Output = T>,
) -> T {
    let me = Arc::new(DiscoveryResponder {
        error,
        ..DiscoveryResponder::new(me)
    });
    tokio::select! {
        done = work => done,
        never = respond_to_peers(listeners, &me) => never,
    }
}

/// Answers Discover until this broker belongs to a cluster, and all other requests with `Busy`.
async fn respond_to_peers(listeners: NewcomerListeners<'_>, me: &Arc<DiscoveryResponder>) -> ! {
    let (secured, certificates) = listeners.secured.unzip();
    let plain = respond_at(listeners.plain, None, me);
    join(plain, respond_at(secured, certificates, me)).await.0
}

async fn respond_at(
    listener: Option<&TcpListener>,
    certificates: Option<&Arc<Certificates>>,
    me: &Arc<DiscoveryResponder>,
) -> ! {
    let Some(listener) = listener else {
        std::future::pending::<!>().await
    };
    let asking = PendingConnections::new(ASKING_MAX);
    loop {
        match listener.accept().await {
            Ok((stream, address)) => {
                let Some(pending) =
                    asking.register(crate::net::connection_limits::origin(address.ip()))
                else {
                    tokio::task::yield_now().await;
                    continue;
                };
                let (me, certificates) = (Arc::clone(me), certificates.cloned());
                spawn::here(async move {
                    // The peer repeats a failed request.
                    let responding =
                        respond_to_peer(stream, certificates.as_deref(), &me, &pending);
                    let responding = tokio::time::timeout(QUIET_MAX, responding);
                    pending.close().run_until_cancelled(responding).await;
                });
            }
            Err(error) => {
                debug!(%error, "cannot accept a connection");
                tokio::time::sleep(ROUND_PAUSE).await;
            }
        }
    }
}

async fn respond_to_peer(
    stream: TcpStream,
    certificates: Option<&Certificates>,
    me: &DiscoveryResponder,
    pending: &Pending,
) -> std::io::Result<()> {
    let Some(certificates) = certificates else {
        return respond(stream, me).await;
    };
    if !handshake::begins_with_tls(&stream, |stage| pending.reach(stage)).await? {
        handshake::refuse_plain_text(stream, Port::Brokers).await;
    } else if let Ok((stream, _)) = handshake::accept(certificates, stream, Port::Brokers).await {
        pending.reach(ConnectionStage::Encrypted);
        respond(stream, me).await?;
    }
    Ok(())
}

pub(crate) async fn respond(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    me: &DiscoveryResponder,
) -> std::io::Result<()> {
    let mut reader = FrameReader::new(FRAME_BYTES_MAX);
    let mut received = BytesMut::new();
    loop {
        match reader.next_frame(&mut received) {
            Ok(Some(frame)) => {
                for slice in reply(frame, me) {
                    stream.write_all(&slice).await?;
                }
                stream.flush().await?;
            }
            Ok(None) => {
                if stream.read_buf(&mut received).await? == 0 {
                    return Ok(());
                }
            }
            Err(_) => return Ok(()),
        }
    }
}

fn reply(frame: Bytes, me: &DiscoveryResponder) -> Vec<Bytes> {
    let mut input = Decoder::new(frame);
    match decode_request_header(&mut input) {
        Ok(header) if header.api == Api::Discover.code() => {
            let request = decode_body::<DiscoverRequest>(input, header.version);
            if request.is_ok_and(|request| !me.promise.admits(request.incarnation)) {
                let message = "it lets another broker form the cluster";
                return encode_error_response(ErrorCode::Busy, message, header.correlation);
            }
            let version = DiscoverRequest::API.versions().1;
            encode_response(&me.response, version, header.correlation)
        }
        Ok(header) => encode_error_response(ErrorCode::Busy, me.error, header.correlation),
        Err(_) => Vec::new(),
    }
}

#[cfg(test)]
#[path = "formation_tests.rs"]
mod tests;
