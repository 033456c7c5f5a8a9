//! Starts a new quorum after the old one was lost permanently: offline, in the data directory of
//! one node.
//!
//! `docs/REPLICATION.md` describes the protocol. The new files are written beside the old ones, and
//! the rename of the `identity` file is the commit point: after a crash either the old quorum or
//! the new one is in force.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_config::BrokerConfig;
use highwater_coordination::cluster_image::{ApplyError, ClusterImage};
use highwater_coordination::controller::{NumbersSkipped, recovered_image};
use highwater_protocol::ids::{ClusterId, IncarnationId, NodeId, QuorumGeneration};
use highwater_protocol::messages::{DiscoverRequest, DiscoverResponse, ListenerSecurity};
use highwater_protocol::metadata_version::{MetadataVersions, UnknownMetadataVersion};
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, BatchHeader};
use highwater_storage::layout::{SegmentFileKind, SegmentName, parse_segment_name};
use highwater_storage::{DirectoryLock, OpenError};
use openraft::{CommittedLeaderId, EntryPayload};
use thiserror::Error;

use super::log_store::{decode_slice, raft_partition};
use super::snapshot_file::{self, SnapshotError};
use super::state_machine::apply_records;
use super::types::{
    Entry, LogId, Member, Membership, SnapshotMeta, StoredMembership, node_id, raft_id,
};
use crate::certificates::Certificates;
use crate::identity::{Identity, IdentityError, Stage, give_to_owner_of};
use crate::peers::Dialing;

/// Time limit for the response of a node.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The previous identity of a node that was recovered.
const IDENTITY_BEFORE: &str = "identity.before-recovery";

/// The directory with a node's votes and snapshots of a generation. Its name has the random part of the generation,
/// too: what an interrupted or undone recovery left must not pass for a part of another quorum with that number.
pub(crate) fn raft_dir(data_dir: &Path, generation: QuorumGeneration) -> PathBuf {
    match generation.number() {
        0 => data_dir.join("raft"),
        _ => data_dir.join(format!("raft-{generation}")),
    }
}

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
        "the metadata quorum is not lost: {answering} of {voters} voters are available, including this node; start \
         this broker again. A new quorum would stop all other brokers, and no partition would have a leader"
    )]
    NotLost {
        /// The voters that respond, and this node.
        answering: usize,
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
    Certificates(#[from] crate::CertificateError),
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
    last: LogId,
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
        let lock = DirectoryLock::take(data_dir)?;
        let identity = Identity::load(data_dir, None)?
            .ok_or_else(|| QuorumRecoveryError::NoCluster(data_dir.to_owned()))?;
        let (mut last, mut membership, mut image) = (None, StoredMembership::default(), None);
        let mut damage = None;
        let snapshots = raft_dir(data_dir, identity.quorum);
        let found = match snapshot_file::find(&snapshots) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            found => found?,
        };
        for path in found {
            match snapshot_file::read(&mut File::open(&path)?, &MetadataVersions::KNOWN) {
                Ok(loaded) => {
                    (last, membership) = (loaded.meta.last_log_id, loaded.meta.last_membership);
                    image = Some(loaded.image);
                    break;
                }
                Err(error) => damage = Some(format!("{}: {error}", path.display())),
            }
        }
        let mut image = image.unwrap_or_default();
        let log = data_dir.join(raft_partition(identity.quorum).dir_name());
        let next = last.map_or(0, |id: LogId| id.index + 1);
        let (entries, stopped_at) = read_entries(&log, next)?;
        damage = stopped_at.or(damage);
        for entry in entries {
            let id = entry.log_id;
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(now) => {
                    membership = StoredMembership::new(Some(id), now);
                }
                EntryPayload::Normal(records) => {
                    if let Err(error) = apply_records(&mut image, id, records) {
                        damage = Some(format!("entry {}: {error}", id.index));
                        break;
                    }
                }
            }
            last = Some(id);
        }
        // Records in formats that this build does not know would be missing in the new quorum.
        MetadataVersions::KNOWN.check(image.metadata_version())?;
        let last = last
            .filter(|_| image.broker(identity.node_id).is_some())
            .ok_or_else(|| QuorumRecoveryError::NoMetadata(data_dir.to_owned()))?;
        Ok(Self {
            data_dir: data_dir.to_owned(),
            identity,
            image,
            last,
            voters: membership.voter_ids().map(node_id).collect(),
            damage,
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
        (self.last.leader_id.term, self.last.index)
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
        let dialing = Dialing::new(Certificates::load(config, Arc::default())?);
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
        let asked = others.map(|(node, broker)| {
            let at = broker.for_brokers().filter(|_| is_secured);
            let at = at.unwrap_or_else(|| broker.for_clients());
            let address = crate::addresses::address(&at.host, at.port);
            let (request, dialing) = (&request, &dialing);
            async move {
                let answer = dialing.call_at(&address, request, ASK_TIMEOUT).await;
                match answer {
                    Err(error)
                        if matches!(
                            error.code(),
                            "TlsFailed" | "AuthenticationRequired" | "NotAuthorized"
                        ) =>
                    {
                        let reason = error.to_string();
                        Err(QuorumRecoveryError::Refused { node, reason })
                    }
                    answer => Ok((node, address, answer.ok())),
                }
            }
        });
        let answers = futures_util::future::join_all(asked).await;
        self.judge(answers.into_iter().collect::<Result<_, _>>()?)
    }

    fn judge(
        &self,
        answers: Vec<(NodeId, String, Option<DiscoverResponse>)>,
    ) -> Result<(), QuorumRecoveryError> {
        let own = self.identity;
        let mut voters_there = 0;
        for (node, address, answer) in answers {
            let Some(answer) = answer.filter(|answer| {
                // Another broker may have the address by now.
                answer.cluster_id == Some(own.cluster_id) && answer.node_id == Some(node)
            }) else {
                continue;
            };
            if answer.quorum.number() > own.quorum.number() {
                return Err(QuorumRecoveryError::RecoveredAlready { node, address });
            }
            if answer.quorum == own.quorum && self.voters.contains(&node) {
                voters_there += 1;
            }
        }
        let answering = voters_there + usize::from(self.voters.contains(&own.node_id));
        if voters_there > 0 && answering * 2 > self.voters.len() {
            return Err(QuorumRecoveryError::NotLost {
                answering,
                voters: self.voters.len(),
            });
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
        let me = self.identity.node_id;
        let generation = self.identity.quorum.next(random());
        let image = recovered_image(&self.image, generation)?;
        let dir = raft_dir(&self.data_dir, generation);
        // The snapshot has the keys of passwords.
        std::fs::DirBuilder::new().mode(0o700).create(&dir)?;
        let last = LogId::new(
            // The new log starts with its own terms.
            CommittedLeaderId::new(0, raft_id(me)),
            // Broker epochs are positions in the log.
            self.last.index + NumbersSkipped::of(generation).ids,
        );
        let member = self
            .image
            .broker(me)
            .map_or_else(Member::default, |broker| Member {
                host: broker.for_clients().host.clone(),
                port: broker.for_clients().port,
            });
        let members = std::collections::BTreeMap::from([(raft_id(me), member)]);
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: StoredMembership::new(Some(last), Membership::from(members)),
            snapshot_id: IncarnationId::random().to_string(),
        };
        snapshot_file::write(&dir, &meta, &image)?.place()?;
        for written in std::fs::read_dir(&dir)? {
            give_to_owner_of(&self.data_dir, &written?.path())?;
        }
        give_to_owner_of(&self.data_dir, &dir)?;
        let before = self.data_dir.join(IDENTITY_BEFORE);
        std::fs::copy(self.data_dir.join("identity"), &before)?;
        give_to_owner_of(&self.data_dir, &before)?;
        File::open(&self.data_dir)?.sync_all()?;
        let identity = Identity {
            stage: Stage::Joined,
            quorum: generation,
            successor: None,
            ..self.identity
        };
        identity.write(&self.data_dir)?;
        Ok(generation)
    }
}

/// Never 0, which names the files of the first generation.
fn random() -> u32 {
    let [a, b, c, d, ..] = IncarnationId::random().into_bytes();
    u32::from_be_bytes([a, b, c, d]).max(1)
}

/// The entries from `next` on, without gaps, and the damage that ended the reading, if any.
fn read_entries(log: &Path, mut next: u64) -> std::io::Result<(Vec<Entry>, Option<String>)> {
    let mut entries = Vec::new();
    for path in segments(log)? {
        let bytes = Bytes::from(std::fs::read(&path)?);
        let mut position = 0;
        // Reserved space that was never written has zeros, also after a crash.
        while let Some(header) = bytes
            .get(position..position + BATCH_HEADER_BYTES)
            .filter(|head| head.iter().any(|byte| *byte != 0))
        {
            let damaged = |error: &dyn fmt::Display| {
                Some(format!("{} at {position}: {error}", path.display()))
            };
            let header = match BatchHeader::parse(header) {
                Ok(header) => header,
                Err(error) => return Ok((entries, damaged(&error))),
            };
            let end = position + header.batch_bytes as usize;
            if end > bytes.len() {
                return Ok((entries, damaged(&"the last batch is cut off")));
            }
            let index = header.base_offset.get();
            if index > next {
                return Ok((entries, damaged(&format!("entry {next} is missing"))));
            }
            if index == next {
                let batch = bytes.slice(position..end);
                if let Err(error) = decode_slice(&batch, index, &mut entries) {
                    return Ok((entries, damaged(&error)));
                }
                next += 1;
            }
            position = end;
        }
    }
    Ok((entries, None))
}

/// The segment files of a log in order; none when there is no log.
fn segments(log: &Path) -> std::io::Result<Vec<PathBuf>> {
    let listed = match std::fs::read_dir(log) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed?,
    };
    let mut found: Vec<(SegmentName, PathBuf)> = Vec::new();
    for entry in listed {
        let entry = entry?;
        let name = entry.file_name();
        if let Some((segment, SegmentFileKind::Log)) = name.to_str().and_then(parse_segment_name) {
            found.push((segment, entry.path()));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}
