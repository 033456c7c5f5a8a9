//! While there is no leader, asks who answers at the address of each other node.
//!
//! No Raft message goes to a process on the wrong data directory, so a quorum can be missing although all brokers run. The responses
//! tell the operator why. The calls also reach a broker that has formed a second cluster there (`second_cluster.rs`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use highwater_protocol::ids::{DirectoryId, NodeId};
use highwater_protocol::messages::DiscoverRequest;
use highwater_transport::{ConnectError, RequestError};

use crate::membership::formation::NOT_A_MEMBER;
use crate::membership::self_repair::WAS_REPLACED;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::membership::Membership;

/// Time limit for a response: up to three round trips of a slow link.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause between two rounds.
const PAUSE: Duration = Duration::from_millis(250);

/// The text names this many nodes.
const NAMED_MAX: usize = 3;

/// This broker's metadata may be the older one, so it cannot say which of two directories is the right one.
const REMEDY: &str = "Start each broker on the data directory that it has used last. If its volume failed to mount and is back, that \
    directory is under the mount point: unmount the volume, and mount it again later, one broker at a time";

/// The node with the oldest metadata finds every directory as it expects.
const ALL_RUN: &str = "all other nodes run, and have no controller either. If a volume is the cause, their `/readyz` says so";

/// An election takes less time than this.
const ALL_RUN_AFTER: Duration = Duration::from_secs(5);

/// Never returns.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut explained = Instant::now();
    loop {
        tokio::time::sleep(PAUSE).await;
        let mut requested = Vec::new();
        if shared.cluster.quorum.leader().is_none() {
            let image = Arc::clone(&shared.cluster.quorum.applied().image);
            for (node, broker) in image.brokers() {
                if node != shared.cluster.node_id {
                    requested.push(who_is_at(
                        &shared.cluster,
                        &shared.membership,
                        node,
                        broker.directory,
                    ));
                }
            }
        }
        let responses = join_all(requested).await;
        if responses.is_empty() || responses.iter().any(|one| *one != Found::Leaderless) {
            explained = Instant::now();
        }
        let strangers = responses.into_iter().filter_map(|one| match one {
            Found::Stranger(text) => Some(text),
            Found::Leaderless | Found::Other => None,
        });
        let mut strangers: Vec<String> = strangers.collect();
        let metrics = shared.metrics.resources();
        metrics.set_directories_unexpected(strangers.len());
        strangers.truncate(NAMED_MAX);
        let text = if strangers.is_empty() {
            (explained.elapsed() > ALL_RUN_AFTER).then(|| ALL_RUN.to_owned())
        } else {
            Some(format!("{}. {REMEDY}", strangers.join("; ")))
        };
        shared.cluster.addresses.set_strangers(text);
    }
}

/// Who answers at the address of a node.
#[derive(PartialEq, Eq)]
enum Found {
    /// A process on another data directory.
    Stranger(String),
    /// The node, which knows no leader.
    Leaderless,
    /// The node with a leader, or nobody.
    Other,
}

async fn who_is_at(
    cluster: &Cluster,
    membership: &Membership,
    node: NodeId,
    expected: DirectoryId,
) -> Found {
    let incarnation = membership.incarnation;
    let (request, peers) = (DiscoverRequest { incarnation }, &cluster.peers);
    let timeout = peers.stretched(ASK_TIMEOUT);
    match peers.call(node, &request, timeout).await {
        Ok(response) if response.directory != expected => Found::Stranger(format!(
            "node {node} runs on the data directory {}, but this broker knows it with {expected}, so one of the two has replaced \
             the other",
            response.directory
        )),
        Ok(response) if response.controller.is_none() => Found::Leaderless,
        Err(RequestError::Connect(ConnectError::WrongCluster { .. })) => Found::Stranger(format!(
            "the broker at the address of node {node} has the data directory of another cluster or quorum, or this one has"
        )),
        Err(RequestError::Connect(ConnectError::Refused { message, .. }))
            if message == WAS_REPLACED =>
        {
            Found::Stranger(format!(
                "node {node} runs on a data directory that {expected} has replaced"
            ))
        }
        Err(RequestError::Connect(ConnectError::Refused { message, .. }))
            if message == NOT_A_MEMBER =>
        {
            Found::Stranger(format!(
                "node {node} runs without the metadata of this cluster: if its volume is missing, mount it"
            ))
        }
        _ => Found::Other,
    }
}
