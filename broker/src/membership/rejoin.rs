//! Lets a stopped node whose files of the quorum are damaged rejoin under its node id, with its replicas.
//!
//! The node has forgotten its votes and the entries that it acknowledged. A majority of the voters without it shares a
//! voter with every majority that it was part of. If those follow one leader, that leader's last entry covers all that
//! the node has promised, and becomes its floor (`broker/quorum/src/floor.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_config::BrokerConfig;
use highwater_protocol::ids::{ClusterId, IncarnationId, NodeId, QuorumGeneration};
use highwater_protocol::messages::{
    DescribeClusterRequest, DiscoverRequest, DiscoverResponse, Listener, RaftLogId,
    RaftProbeRequest, RaftProbeResponse,
};
use highwater_quorum::{RAFT_TOPIC, floor_path, raft_dir, raft_partition, write_floor};
use highwater_storage::data_dir::lost_identity::DirectoryIdentity;
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::data_dir::{layout, links};
use highwater_storage::{DirectoryLock, OpenError, forget_closed_log};
use thiserror::Error;
use tokio::runtime::Handle;

use crate::auth::certificates::{CertificateError, Certificates};
use crate::cluster::addresses::address;
use crate::cluster::identity::{self, Identity, IdentityError, Stage, give_to_owner_of};
use crate::cluster::peers::{AddressBook, Dialing, Peers};
use crate::membership::identity_repair::recorded;
use crate::membership::seeds;

/// Time limit for the response of a node.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why a node did not rejoin.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RejoinError {
    /// A broker is running in the directory, or the directory cannot be used.
    #[error(transparent)]
    Directory(#[from] OpenError),
    /// The identity of the node cannot be read or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The certificates with which the other nodes are asked.
    #[error(transparent)]
    Certificates(#[from] CertificateError),
    /// The files do not say which node the directory belongs to.
    #[error(
        "no file in {0} that this build can read says which node the directory belongs to. Nothing was changed"
    )]
    UnknownNode(PathBuf),
    /// A broker with this node id is running.
    #[error(
        "node {node} is running at {address}, so this directory is a copy. Nothing was changed"
    )]
    Running {
        /// The node.
        node: NodeId,
        /// Its address.
        address: String,
    },
    /// The cluster does not have the node.
    #[error("node {0} is no member of the cluster any more. Nothing was changed")]
    NoMember(NodeId),
    /// The other voters cannot say what this node has promised.
    #[error(
        "there is no healthy metadata quorum without this node: {0}. Start the other voters, and try again. If a \
         majority of them is lost for good, see `highwater quorum recover`. Nothing was changed"
    )]
    NoQuorum(String),
    /// A file operation failed. The command can be repeated.
    #[error("the data directory: {0}")]
    Io(#[from] io::Error),
}

/// A node that rejoins at its next start.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejoined {
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// The node.
    pub node_id: NodeId,
    /// The leader of the quorum, which the other voters follow.
    pub controller: NodeId,
    /// The directory with the files that were replaced.
    pub kept_in: PathBuf,
}

/// Prepares the data directory of a stopped broker, so that its next start fetches the metadata from the other nodes.
/// Its replicas then count as restored from a backup. The other nodes are looked for at the seeds of `config`, and at the
/// addresses in the metadata that can still be read. File operations block.
///
/// # Errors
/// [`RejoinError`]
pub async fn rejoin_quorum(config: &BrokerConfig) -> Result<Rejoined, RejoinError> {
    let data_dir = &config.data_dir;
    links::check(data_dir, RAFT_TOPIC)?;
    let lock = DirectoryLock::take(data_dir)?;
    let dialing = Dialing::new(Certificates::load(config, Arc::default())?, &config.cluster);
    let (own, recorded) = identify(data_dir, dialing.certificates.is_some())?;
    let consent = ask(&dialing, config, own, recorded.into_values().collect()).await?;
    replace_files(data_dir, &consent, Replicas::Restored, &lock)
}

/// What the other voters make up for.
#[derive(Debug)]
pub(super) struct Consent {
    /// The identity of the node in their quorum.
    pub(super) identity: Identity,
    pub(super) controller_address: String,
    floor: RaftLogId,
}

/// What the replicas of a node count as after it has rejoined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replicas {
    /// What they would count as at any start.
    Kept,
    /// Restored from a backup: an operator may have put the directory back.
    Restored,
}

/// Looks for the other voters at `addresses` and at the seeds, and asks them for the floor of node `own`.
pub(super) async fn ask(
    dialing: &Dialing,
    config: &BrokerConfig,
    own: Identity,
    mut addresses: BTreeSet<String>,
) -> Result<Consent, RejoinError> {
    for seed in &config.seeds {
        let found = seeds::look_up(seed).await;
        // A name without addresses stays, so that the error names it.
        addresses.extend(found.is_empty().then(|| seed.clone()));
        addresses.extend(found.iter().map(ToString::to_string));
    }
    // An election in which this node has voted is decided after this time.
    tokio::time::sleep(config.cluster.election_timeout).await;
    let found = discover(dialing, &addresses, &own).await?;
    let identity = Identity {
        stage: Stage::Member,
        quorum: found.quorum,
        successor: None,
        ..own
    };
    Ok(Consent {
        floor: ask_voters(dialing, &identity, &found).await?,
        controller_address: found.addresses[&found.controller].clone(),
        identity,
    })
}

/// The identity of the directory, and the addresses in its metadata. `identity` has no checksum, so the metadata counts
/// where both can be read. Only a generation of which the directory has files is believed.
pub(super) fn identify(
    data_dir: &Path,
    is_secured: bool,
) -> Result<(Identity, BTreeMap<NodeId, String>), RejoinError> {
    let unknown = || RejoinError::UnknownNode(data_dir.to_owned());
    let (DirectoryIdentity::Intact(directory) | DirectoryIdentity::Lost(directory)) =
        DirectoryIdentity::read(data_dir).map_err(OpenError::from)?
    else {
        return Err(unknown());
    };
    let written = match Identity::load(data_dir, None) {
        Err(IdentityError::Damaged { .. }) => None,
        loaded => loaded?,
    };
    let recorded = recorded(data_dir, directory)?;
    let of_metadata = recorded.first().map(|own| (own.cluster_id, own.node_id));
    let ids = of_metadata.or(written.map(|own| (own.cluster_id, own.node_id)));
    let (cluster_id, node_id) = ids.ok_or_else(unknown)?;
    let quorum = written.map(|own| own.quorum);
    let quorum = quorum.filter(|quorum| reach(raft_dir(data_dir, *quorum)).exists());
    let own = Identity {
        cluster_id,
        node_id,
        stage: Stage::Member,
        quorum: quorum.unwrap_or(QuorumGeneration::ZERO),
        successor: written.and_then(|own| own.successor),
    };
    let mut addresses = BTreeMap::new();
    for found in &recorded {
        for (node, broker) in found.image.brokers() {
            let at = broker.for_brokers().filter(|_| is_secured);
            let at = at.unwrap_or_else(|| broker.for_clients());
            addresses
                .entry(node)
                .or_insert_with(|| address(&at.host, at.port));
        }
    }
    Ok((own, addresses))
}

/// The newest quorum of the cluster.
#[derive(Debug)]
struct Found {
    quorum: QuorumGeneration,
    controller: NodeId,
    /// The nodes that have answered, and the controller.
    addresses: BTreeMap<NodeId, String>,
}

async fn discover(
    dialing: &Dialing,
    addresses: &BTreeSet<String>,
    own: &Identity,
) -> Result<Found, RejoinError> {
    let request = DiscoverRequest {
        incarnation: IncarnationId::random(),
    };
    let requested = addresses.iter();
    let requested =
        requested.map(|at| dialing.call_at(at, &request, dialing.stretch.of(ASK_TIMEOUT)));
    let mut members: Vec<(&String, DiscoverResponse)> = Vec::new();
    let mut failures = Vec::new();
    for (at, response) in addresses.iter().zip(join_all(requested).await) {
        match response {
            Ok(response) if response.cluster_id == Some(own.cluster_id) => {
                members.push((at, response));
            }
            Ok(_) => failures.push(format!("{at} does not belong to its cluster")),
            Err(error) => failures.push(error.to_string()),
        }
    }
    let mut found: BTreeMap<NodeId, String> = BTreeMap::new();
    for (at, response) in &members {
        found.extend(response.node_id.map(|node| (node, (*at).clone())));
    }
    if let Some(address) = found.remove(&own.node_id) {
        let node = own.node_id;
        return Err(RejoinError::Running { node, address });
    }
    if members.is_empty() {
        failures.push("name running brokers with --seed".to_owned());
        let reason = format!("no other node answers ({})", failures.join("; "));
        return Err(RejoinError::NoQuorum(reason));
    }
    // A quorum that was replaced may still be running.
    let known = members.iter().map(|(_, response)| response.quorum);
    let known = known.chain([own.quorum]).chain(own.successor);
    let newest = known.map(QuorumGeneration::number).max();
    let led = members.iter().find_map(|(_, response)| {
        let controller = response.controller.as_ref()?;
        (Some(response.quorum.number()) == newest).then_some((response.quorum, controller))
    });
    let Some((quorum, controller)) = led.filter(|(_, at)| at.node_id != own.node_id) else {
        let reason = "the nodes that answer have no controller";
        return Err(RejoinError::NoQuorum(reason.to_owned()));
    };
    let of_controller = found.entry(controller.node_id);
    of_controller.or_insert_with(|| address(&controller.host, controller.port));
    Ok(Found {
        quorum,
        controller: controller.node_id,
        addresses: found,
    })
}

/// The last entry of the controller, if a majority of the voters follows it.
async fn ask_voters(
    dialing: &Dialing,
    own: &Identity,
    found: &Found,
) -> Result<RaftLogId, RejoinError> {
    let (me, controller) = (own.node_id, found.controller);
    let peers_at = |addresses: BTreeMap<NodeId, String>| {
        let book: AddressBook = Arc::new(move |node| addresses.get(&node).cloned());
        let dialing = dialing.clone();
        Peers::new(me, own.quorum_id(), book, dialing, Handle::current())
    };
    let request = DescribeClusterRequest {
        include_fenced: true,
    };
    let peers = peers_at(found.addresses.clone());
    let cluster = peers
        .call(controller, &request, peers.stretched(ASK_TIMEOUT))
        .await;
    let cluster = cluster.map_err(|error| {
        RejoinError::NoQuorum(format!(
            "node {controller} does not answer as the controller ({error})"
        ))
    })?;
    if cluster.brokers.iter().all(|broker| broker.node_id != me) {
        return Err(RejoinError::NoMember(me));
    }
    let mut addresses = found.addresses.clone();
    let mut voters = Vec::new();
    for voter in cluster.brokers.iter().filter(|broker| broker.voter) {
        let is_for_brokers = |at: &&Listener| at.name == Listener::BROKERS;
        let at = voter.listeners.iter().find(is_for_brokers);
        let at = match at.filter(|_| dialing.certificates.is_some()) {
            Some(at) => address(&at.host, at.port),
            None => address(&voter.host, voter.port),
        };
        addresses.entry(voter.node_id).or_insert(at);
        voters.push(voter.node_id);
    }
    let peers = peers_at(addresses);
    let others = voters.iter().copied().filter(|voter| *voter != me);
    let requested = others.map(|target| {
        let peers = &peers;
        async move {
            let request = RaftProbeRequest { target, from: me };
            let response = peers
                .call(target, &request, peers.stretched(ASK_TIMEOUT))
                .await;
            response.ok().map(|response| (target, response))
        }
    });
    let responses: BTreeMap<_, _> = join_all(requested).await.into_iter().flatten().collect();
    floor_of(controller, voters.len(), &responses).map_err(RejoinError::NoQuorum)
}

/// Evaluates the responses of the other voters. An error is the reason why they prove nothing.
fn floor_of(
    controller: NodeId,
    voters: usize,
    responses: &BTreeMap<NodeId, RaftProbeResponse>,
) -> Result<RaftLogId, String> {
    let last = responses.get(&controller).and_then(|response| {
        let is_own = |last: &&RaftLogId| (last.term, last.node) == (response.term, controller);
        let last = response.last.as_ref().filter(is_own)?;
        (response.leader == Some(controller)).then(|| last.clone())
    });
    let last = last.ok_or_else(|| format!("node {controller} does not lead any more"))?;
    let follows = |response: &&RaftProbeResponse| {
        response.term == last.term && response.leader == Some(controller)
    };
    let following = responses.values().filter(follows).count();
    if following * 2 <= voters {
        return Err(format!(
            "only {following} of {voters} voters answer and follow node {controller}"
        ));
    }
    Ok(last)
}

/// Keeps the old files in a new directory. After an interruption the node has its old log and vote, or has to rejoin again.
pub(super) fn replace_files(
    data_dir: &Path,
    consent: &Consent,
    replicas: Replicas,
    lock: &DirectoryLock,
) -> Result<Rejoined, RejoinError> {
    let (identity, floor) = (consent.identity, &consent.floor);
    let mut number = 1;
    let kept = loop {
        let kept = data_dir.join(format!("{}{number}", identity::BEFORE_REJOIN));
        match create_private(data_dir, &kept) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            created => break created.map(|()| kept)?,
        }
    };
    let kept_as = |path: &Path| kept.join(path.file_name().unwrap_or_default());
    let set_aside = |path: &Path| -> io::Result<()> {
        unless_missing(fs::rename(reach(path), reach(kept_as(path))))?;
        File::open(reach(&kept))?.sync_all()?;
        File::open(reach(data_dir))?.sync_all()
    };
    let directory_file = DirectoryIdentity::path(data_dir);
    for path in [&directory_file, &identity::path(data_dir)] {
        unless_missing(fs::copy(reach(path), reach(kept_as(path))).map(drop))?;
    }
    if let DirectoryIdentity::Lost(_) =
        DirectoryIdentity::read(data_dir).map_err(OpenError::from)?
    {
        set_aside(&data_dir.join(layout::JOURNAL))?;
        DirectoryIdentity::mend(data_dir, lock).map_err(OpenError::from)?;
        give_to_owner_of(data_dir, &directory_file)?;
    }
    if replicas == Replicas::Restored {
        set_aside(&DirectoryIdentity::record_path(data_dir))?;
    }
    identity.write(data_dir)?;
    let dir = raft_dir(data_dir, identity.quorum);
    let log = raft_partition(identity.quorum);
    if replicas == Replicas::Kept {
        forget_closed_log(data_dir, &log, lock)?;
    }
    set_aside(&data_dir.join(log.dir_name()))?;
    set_aside(&dir)?;
    create_private(data_dir, &dir)?;
    write_floor(&dir, floor).map_err(io::Error::other)?;
    give_to_owner_of(data_dir, &floor_path(&dir))?;
    File::open(reach(data_dir))?.sync_all()?;
    Ok(Rejoined {
        cluster_id: identity.cluster_id,
        node_id: identity.node_id,
        controller: floor.node,
        kept_in: kept,
    })
}

/// The metadata has the keys of passwords.
fn create_private(data_dir: &Path, dir: &Path) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(reach(dir))?;
    give_to_owner_of(data_dir, dir)
}

pub(super) fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    match done {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_with_a_corrupt_raft_log_rejoins_only_if_a_majority_agrees_on_the_leader() {
        let leader = NodeId::new(2);
        let last = RaftLogId {
            term: 5,
            node: leader,
            index: 77,
        };
        let response = |term, leader| RaftProbeResponse {
            term,
            leader,
            last: Some(last.clone()),
            unproven_ms: None,
            required: None,
        };
        let floor = |voters, own, other| {
            let responses = BTreeMap::from([(leader, own), (NodeId::new(3), other)]);
            floor_of(leader, voters, &responses).ok()
        };
        let led = || response(5, Some(leader));
        assert_eq!(floor(3, led(), led()), Some(last.clone()));
        assert_eq!(floor(5, led(), led()), None);
        assert_eq!(floor(3, led(), response(6, Some(leader))), None);
        assert_eq!(floor(3, led(), response(5, None)), None);
        assert_eq!(floor(3, response(5, None), led()), None);
    }
}
