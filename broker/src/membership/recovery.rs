//! Starts a new quorum after the old one was lost permanently: offline, in the data directory of one node.
//!
//! This guarantees nothing about committed changes. It guarantees that the cluster works again, that no epoch and no producer id is
//! used twice, and that nodes which come back later do no harm (`succession`). Ids of nodes that the recovered metadata does not
//! mention may be assigned again.
//!
//! Each quorum of a cluster has a *generation*, which is stored in `identity`. It consists of a counter, which every recovery
//! increments, and a random part, which tells independent recoveries apart. Brokers name their generation in Hello, so no Raft
//! message, heartbeat, ISR proposal or fetch passes between two generations. Each has its own log, vote and snapshots.
//!
//! The recovery reads the newest snapshot and every entry after it, because any of them may have been committed. It writes a
//! snapshot in which this node is the only voter, beside the old files. The rename of `identity` is the commit point: after a crash
//! either the old quorum or the new one is in force.
//!
//! The node may have missed the latest changes, so partitions are left without a leader
//! (`broker/cluster/src/controller/quorum_recovery.rs`). An operator orders the elections, because only the operator knows when
//! every broker that can come back is back. Epochs continue far above the known ones. So wherever another replica diverges from the
//! new leader, it does so in an earlier epoch, and is set aside as after any unclean election.
//!
//! A clone is a recovery under a new cluster id. Brokers, clients and the tier's store then all keep it apart from its original.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::controller::{NumbersSkipped, recovered_image};
use highwater_cluster::metadata::image::{ApplyError, ClusterImage};
use highwater_config::BrokerConfig;
use highwater_protocol::ids::{ClusterId, IncarnationId, NodeId, QuorumGeneration};
use highwater_protocol::messages::{DiscoverRequest, DiscoverResponse, ListenerSecurity};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::{MetadataVersions, UnknownMetadataVersion};
use highwater_quorum::{RAFT_TOPIC, SnapshotError, Stored, raft_dir, write_first_snapshot};
use highwater_storage::data_dir::links;
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::{DirectoryLock, OpenError};
use thiserror::Error;

use crate::auth::certificates::{CertificateError, Certificates};
use crate::cluster::identity::{Identity, IdentityError, Stage, give_to_owner_of};
use crate::cluster::peers::Dialing;
use crate::membership::rejoin::unless_missing;
use crate::membership::{relocation, stale_copy};

/// Time limit for the response of a node.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The codes of the errors of a node that runs, but does not accept this one or is not accepted by it.
const ACCESS_ERROR_CODES: [&str; 3] = ["TlsFailed", "AuthenticationRequired", "NotAuthorized"];

/// The previous identity of a node that was recovered.
const IDENTITY_BEFORE: &str = "identity.before-recovery";

/// The reason why no new quorum was started in a data directory. The old one is unchanged.
#[derive(Debug, Error)]
pub enum QuorumRecoveryError {
    /// A broker is running in the directory, or the directory cannot be used.
    #[error(transparent)]
    Lock(#[from] OpenError),
    /// The identity of the node cannot be read or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The node was never part of a cluster.
    #[error("the data directory {0} does not belong to a cluster")]
    NoCluster(PathBuf),
    /// The directory has no metadata.
    #[error("{0} has no metadata of the cluster; use the data directory of another node")]
    NoMetadata(PathBuf),
    /// A majority of the voters is available.
    #[error(
        "the metadata quorum is not lost: {responding} of {voters} voters are available, including this node; start \
         this broker again. A new quorum would stop all other brokers, and no partition would have a leader"
    )]
    NotLost {
        /// The voters that respond, and this node.
        responding: usize,
        /// All voters.
        voters: usize,
    },
    /// Another node has started a new quorum.
    #[error(
        "node {node} belongs to a newer quorum already; add {address} to the cluster.seeds of this broker and start \
         it to join that quorum"
    )]
    RecoveredAlready {
        /// A node of the newer quorum.
        node: NodeId,
        /// Its address.
        address: String,
    },
    /// The certificates with which the other nodes are asked.
    #[error(transparent)]
    Certificates(#[from] CertificateError),
    /// The other nodes would seem lost, because they do not answer strangers.
    #[error(
        "the other nodes answer only with the certificate of this one; name its configuration file with --config"
    )]
    NoCertificate,
    /// A node is not lost, although it does not say what it knows.
    #[error("node {node} is running, but it and this node do not accept each other: {reason}")]
    Refused {
        /// The node.
        node: NodeId,
        /// The error of the request.
        reason: String,
    },
    /// A snapshot cannot be read or written.
    #[error("{0}")]
    Snapshot(String),
    /// The records of the metadata contradict each other.
    #[error("the metadata contradicts itself: {0}")]
    Contradiction(#[from] ApplyError),
    /// The cluster uses newer formats than this build knows.
    #[error(transparent)]
    Build(#[from] UnknownMetadataVersion),
    /// A file operation failed.
    #[error("the data directory: {0}")]
    Io(#[from] std::io::Error),
}

impl From<SnapshotError> for QuorumRecoveryError {
    fn from(error: SnapshotError) -> Self {
        Self::Snapshot(error.to_string())
    }
}

/// The metadata that a stopped node has of its cluster. The directory is locked until this is dropped.
pub struct LostQuorum {
    data_dir: PathBuf,
    identity: Identity,
    image: ClusterImage,
    /// Term and index.
    last: (u64, u64),
    voters: Vec<NodeId>,
    damage: Option<String>,
    _lock: DirectoryLock,
}

impl fmt::Debug for LostQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LostQuorum")
            .field("identity", &self.identity)
            .field("last", &self.last)
            .finish_non_exhaustive()
    }
}

impl LostQuorum {
    /// Reads the metadata in a data directory, whose broker must be stopped. Changes nothing.
    ///
    /// # Errors
    /// [`QuorumRecoveryError`]
    pub fn read(data_dir: &Path) -> Result<Self, QuorumRecoveryError> {
        links::check(data_dir, RAFT_TOPIC)?;
        let lock = DirectoryLock::take(data_dir)?;
        let identity = Identity::load(data_dir, None)?
            .ok_or_else(|| QuorumRecoveryError::NoCluster(data_dir.to_owned()))?;
        let stored = Stored::read(data_dir, identity.quorum)?;
        // Records in formats that this build does not know would be missing in the new quorum.
        MetadataVersions::KNOWN.check(stored.image.metadata_version())?;
        let knows_itself = stored.image.broker(identity.node_id).is_some();
        let last = stored.last.filter(|_| knows_itself);
        let last = last.ok_or_else(|| QuorumRecoveryError::NoMetadata(data_dir.to_owned()))?;
        Ok(Self {
            data_dir: data_dir.to_owned(),
            identity,
            image: stored.image,
            last,
            voters: stored.voters,
            damage: stored.damage,
            _lock: lock,
        })
    }

    /// The cluster.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.identity.cluster_id
    }

    /// The node that the directory belongs to.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.identity.node_id
    }

    /// The generation that a recovery would replace.
    #[must_use]
    pub fn generation(&self) -> QuorumGeneration {
        self.identity.quorum
    }

    /// The voters, as far as this node knows.
    #[must_use]
    pub fn voters(&self) -> &[NodeId] {
        &self.voters
    }

    /// Term and index of the last entry in this node's metadata log. The node with the highest term, and with
    /// the highest index among equal terms, has the latest metadata.
    #[must_use]
    pub fn last_entry(&self) -> (u64, u64) {
        self.last
    }

    /// The topics and partitions in the metadata of this node.
    #[must_use]
    pub fn topics_and_partitions(&self) -> (usize, usize) {
        (self.image.topics().len(), self.image.partition_count())
    }

    /// The nodes in the metadata of this node.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.image.brokers().map(|(node, _)| node).collect()
    }

    /// The damage that prevents reading the rest of the metadata, if any.
    #[must_use]
    pub fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// Asks the other nodes, at the addresses that this node knows, whether the quorum is lost. Nodes that do not
    /// respond count as lost. `config` has the certificate for a cluster whose security is not off.
    ///
    /// # Errors
    /// [`QuorumRecoveryError::NotLost`], [`QuorumRecoveryError::RecoveredAlready`]
    pub async fn check_lost(&self, config: &BrokerConfig) -> Result<(), QuorumRecoveryError> {
        let dialing = Dialing::new(Certificates::load(config, Arc::default())?, &config.cluster);
        let is_secured = dialing.certificates.is_some();
        let mut brokers = self.image.brokers();
        if !is_secured
            && brokers.any(|(_, broker)| broker.for_clients().security == ListenerSecurity::Tls)
        {
            return Err(QuorumRecoveryError::NoCertificate);
        }
        let me = self.identity.node_id;
        let request = DiscoverRequest {
            incarnation: IncarnationId::random(),
        };
        let others = self.image.brokers().filter(|(node, _)| *node != me);
        let requested = others.map(|(node, broker)| {
            let at = broker.for_brokers().filter(|_| is_secured);
            let at = at.unwrap_or_else(|| broker.for_clients());
            let address = crate::cluster::addresses::address(&at.host, at.port);
            let (request, dialing) = (&request, &dialing);
            async move {
                // A slow name server must not make a running node look lost.
                let _ = highwater_transport::names::look_up(&address).await;
                let timeout = dialing.stretch.of(ASK_TIMEOUT);
                match dialing.call_at(&address, request, timeout).await {
                    Err(error) if ACCESS_ERROR_CODES.contains(&error.code()) => {
                        let reason = error.to_string();
                        Err(QuorumRecoveryError::Refused { node, reason })
                    }
                    response => Ok((node, address, response.ok())),
                }
            }
        });
        let responses = futures_util::future::join_all(requested).await;
        self.evaluate(responses.into_iter().collect::<Result<_, _>>()?)
    }

    fn evaluate(
        &self,
        responses: Vec<(NodeId, String, Option<DiscoverResponse>)>,
    ) -> Result<(), QuorumRecoveryError> {
        let own = self.identity;
        let mut voters_there = 0;
        for (node, address, response) in responses {
            let Some(response) = response.filter(|response| {
                // Another broker may have the address by now.
                response.cluster_id == Some(own.cluster_id) && response.node_id == Some(node)
            }) else {
                continue;
            };
            if response.quorum.number() > own.quorum.number() {
                return Err(QuorumRecoveryError::RecoveredAlready { node, address });
            }
            if response.quorum == own.quorum && self.voters.contains(&node) {
                voters_there += 1;
            }
        }
        let responding = voters_there + usize::from(self.voters.contains(&own.node_id));
        let voters = self.voters.len();
        if voters_there > 0 && responding * 2 > voters {
            return Err(QuorumRecoveryError::NotLost { responding, voters });
        }
        Ok(())
    }

    /// Starts a new quorum with this node as its only voter, and abandons the old one permanently.
    /// Takes effect at the next start of the broker. Returns the new generation. Call
    /// [`Self::check_lost`] first.
    ///
    /// # Errors
    /// [`QuorumRecoveryError`]
    pub fn recover(self) -> Result<QuorumGeneration, QuorumRecoveryError> {
        self.found(self.identity.cluster_id)
    }

    /// Like [`Self::recover`], but makes a copied directory the first node of a new cluster, which can run beside the
    /// original. Returns the id of that cluster.
    ///
    /// # Errors
    /// [`QuorumRecoveryError`]
    pub fn found_clone(self) -> Result<ClusterId, QuorumRecoveryError> {
        let cluster_id = ClusterId::random();
        self.found(cluster_id)?;
        self.forget_original()?;
        Ok(cluster_id)
    }

    /// Lets a copied directory join the cluster that [`Self::found_clone`] has made of another one, at its next start.
    ///
    /// # Errors
    /// [`QuorumRecoveryError`]; `Io` with the kind `InvalidInput` if the directory has the metadata of that cluster.
    pub fn join_clone(self, cluster_id: ClusterId) -> Result<(), QuorumRecoveryError> {
        if self.image.cluster_id() == Some(cluster_id) {
            let reason = format!(
                "it belongs to cluster {cluster_id} already; name the id that --clone has printed for another directory"
            );
            return Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, reason).into());
        }
        self.replace_identity(Identity {
            cluster_id,
            // Any value keeps the node out of its old quorum. The seeds name the real one.
            successor: Some(self.identity.quorum.next(random())),
            ..self.identity
        })?;
        self.forget_original()
    }

    /// Only after the new identity is in force, because until then these files protect the original.
    fn forget_original(&self) -> Result<(), QuorumRecoveryError> {
        for name in [stale_copy::FILE, relocation::FILE] {
            unless_missing(std::fs::remove_file(reach(self.data_dir.join(name))))?;
        }
        Ok(File::open(reach(&self.data_dir))?.sync_all()?)
    }

    fn found(&self, cluster_id: ClusterId) -> Result<QuorumGeneration, QuorumRecoveryError> {
        let me = self.identity.node_id;
        let generation = self.identity.quorum.next(random());
        let mut image = recovered_image(&self.image, generation)?;
        if cluster_id != self.identity.cluster_id {
            image.apply(&MetadataRecord::ClusterCreated { cluster_id })?;
        }
        let dir = raft_dir(&self.data_dir, generation);
        // The snapshot has the keys of passwords.
        std::fs::DirBuilder::new().mode(0o700).create(reach(&dir))?;
        // Broker epochs are positions in the log.
        let index = self.last.1 + NumbersSkipped::of(generation).ids;
        write_first_snapshot(&dir, me, index, &image)?;
        for written in std::fs::read_dir(reach(&dir))? {
            give_to_owner_of(&self.data_dir, &dir.join(written?.file_name()))?;
        }
        give_to_owner_of(&self.data_dir, &dir)?;
        self.replace_identity(Identity {
            cluster_id,
            stage: Stage::Joined,
            quorum: generation,
            successor: None,
            ..self.identity
        })?;
        Ok(generation)
    }

    fn replace_identity(&self, identity: Identity) -> Result<(), QuorumRecoveryError> {
        let before = self.data_dir.join(IDENTITY_BEFORE);
        std::fs::copy(reach(self.data_dir.join("identity")), reach(&before))?;
        give_to_owner_of(&self.data_dir, &before)?;
        File::open(reach(&self.data_dir))?.sync_all()?;
        Ok(identity.write(&self.data_dir)?)
    }
}

/// Never 0, which names the files of the first generation.
fn random() -> u32 {
    let [a, b, c, d, ..] = IncarnationId::random().into_bytes();
    u32::from_be_bytes([a, b, c, d]).max(1)
}
