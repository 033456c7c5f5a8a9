//! The identity of a data directory: its cluster and node, which are set when the node forms or
//! joins a cluster.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use highwater_protocol::ids::{ClusterId, NodeId, QuorumGeneration};
use highwater_storage::data_dir::layout;
use highwater_storage::data_dir::pinned::reach;
use parking_lot::Mutex;
use thiserror::Error;

/// With a number, this names the directory that has the files which a rejoin has replaced.
pub(crate) const BEFORE_REJOIN: &str = "before-rejoin-";

/// Name of the file in the data directory.
const FILE: &str = "identity";

/// Serializes changes of the file, so that none overwrites another.
static AMENDING: Mutex<()> = Mutex::new(());

/// Cluster and node of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster_id: ClusterId,
    pub(crate) node_id: NodeId,
    pub(crate) stage: Stage,
    /// The generation of the cluster's quorum that the node belongs to.
    pub(crate) quorum: QuorumGeneration,
    /// The quorum that replaced [`Self::quorum`], if the node knows of one. The node then never starts in the old
    /// quorum again, even if no member of the new one responds.
    pub(crate) successor: Option<QuorumGeneration>,
}

/// The progress of a node in becoming a member of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The node is forming the cluster. If it stops before the quorum has its first entry, it
    /// continues at the next start.
    Founding,
    /// The node has joined, but may not have received the metadata log yet.
    Joined,
    /// The node has registered as a broker. It has a metadata log and may have voted, so it must
    /// not start without that log.
    Member,
}

impl Stage {
    const ALL: [(Self, &str); 3] = [
        (Self::Founding, "founding"),
        (Self::Joined, "joined"),
        (Self::Member, "member"),
    ];

    fn word(self) -> &'static str {
        match self {
            Self::Founding => "founding",
            Self::Joined => "joined",
            Self::Member => "member",
        }
    }

    fn parse(word: &str) -> Option<Self> {
        let found = Self::ALL.iter().find(|(_, known)| *known == word);
        found.map(|(stage, _)| *stage)
    }
}

/// The reason why this broker cannot use a data directory.
#[derive(Debug, Error)]
pub enum IdentityError {
    /// The file cannot be read or written.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
    /// The file is damaged or not an identity file.
    #[error(
        "{} is damaged, or from a later build: expected lines `cluster`, `node`, `stage` and `quorum`; use the build \
         that wrote it, or restore the file from a copy, or move it away so that the next start writes it again from \
         the metadata, or run `{}`",
        path.display(),
        rejoin_command(path.parent().unwrap_or(path))
    )]
    Damaged {
        /// The file.
        path: PathBuf,
    },
    /// The directory belongs to another node.
    #[error(
        "the data directory belongs to node {found}, but node.id is {configured}; mount its own volume, or \
         give the broker its own data.dir, or node.id = {found}; if this is its own directory, the file `identity` \
         is damaged: move it away, and the next start writes it again from the metadata"
    )]
    OtherNode {
        /// The node id in the directory.
        found: NodeId,
        /// The configured node id.
        configured: NodeId,
    },
}

impl Identity {
    /// The id that this node names to other brokers in Hello.
    pub(crate) fn quorum_id(&self) -> ClusterId {
        self.quorum.quorum_id(self.cluster_id)
    }

    /// Reads the identity of `data_dir`; `None` if the directory does not belong to a cluster yet.
    pub(crate) fn load(
        data_dir: &Path,
        configured: Option<NodeId>,
    ) -> Result<Option<Self>, IdentityError> {
        let path = data_dir.join(FILE);
        let found = match fs::read(reach(&path)) {
            Ok(bytes) => Self::parse(&String::from_utf8_lossy(&bytes))
                .ok_or(IdentityError::Damaged { path })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                return Err(IdentityError::Io {
                    action: "read",
                    path,
                    source,
                });
            }
        };
        match configured {
            Some(configured) if configured != found.node_id => Err(IdentityError::OtherNode {
                found: found.node_id,
                configured,
            }),
            _ => Ok(Some(found)),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let value = |key: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(key)?.trim().strip_prefix("= "))
        };
        // The first release wrote only the three lines before `quorum`.
        let is_of_first_release = text.lines().count() == 3;
        Some(Self {
            cluster_id: value("cluster")?.parse().ok()?,
            node_id: value("node")?.parse().ok()?,
            stage: Stage::parse(value("stage")?)?,
            quorum: if is_of_first_release {
                QuorumGeneration::ZERO
            } else {
                value("quorum")?.parse().ok()?
            },
            successor: match value("successor") {
                Some(successor) => Some(successor.parse().ok()?),
                None => None,
            },
        })
    }

    /// Changes the identity of `data_dir` atomically.
    pub(crate) fn amend(
        data_dir: &Path,
        change: impl FnOnce(&mut Self),
    ) -> Result<(), IdentityError> {
        let _turn = AMENDING.lock();
        let mut identity = Self::load(data_dir, None)?.ok_or_else(|| IdentityError::Damaged {
            path: data_dir.join(FILE),
        })?;
        change(&mut identity);
        identity.write(data_dir)
    }

    /// Writes the identity atomically: to a temporary file that is synced and renamed, followed by
    /// a sync of the directory.
    pub(crate) fn write(self, data_dir: &Path) -> Result<(), IdentityError> {
        let path = data_dir.join(FILE);
        let written = || -> io::Result<()> {
            let temporary = data_dir.join("identity.tmp");
            let mut file = File::create(reach(&temporary))?;
            let (cluster, node, quorum) = (self.cluster_id, self.node_id, self.quorum);
            writeln!(file, "cluster = {cluster}\nnode = {node}")?;
            writeln!(file, "stage = {}\nquorum = {quorum}", self.stage.word())?;
            if let Some(successor) = self.successor {
                writeln!(file, "successor = {successor}")?;
            }
            give_to_owner_of(data_dir, &temporary)?;
            file.sync_all()?;
            fs::rename(reach(&temporary), reach(&path))?;
            File::open(reach(data_dir))?.sync_all()
        };
        written().map_err(|source| IdentityError::Io {
            action: "write",
            path: path.clone(),
            source,
        })
    }
}

/// The path of the identity of `data_dir`.
pub(crate) fn path(data_dir: &Path) -> PathBuf {
    data_dir.join(FILE)
}

/// The command that lets the node of `data_dir` rejoin its quorum.
pub(crate) fn rejoin_command(data_dir: &Path) -> String {
    let dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let dir = quoted(&dir.to_string_lossy());
    format!("highwater quorum rejoin --data-dir {dir}")
}

/// A word as a shell needs it.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |sign: char| sign.is_ascii_alphanumeric() || "/._-:".contains(sign);
    if word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Gives a new file to the broker's user, because root may run commands on its data directory. A process that may not do
/// that keeps the file: a broker need not own its directory.
pub(crate) fn give_to_owner_of(data_dir: &Path, path: &Path) -> io::Result<()> {
    let mut owner = fs::metadata(reach(data_dir))?;
    if owner.uid() == 0 {
        // A volume may belong to root, and let the broker in by its group.
        owner = fs::metadata(reach(data_dir.join(layout::LOCK))).unwrap_or(owner);
    }
    let now = fs::metadata(reach(path))?;
    if now.uid() == owner.uid() {
        return Ok(());
    }
    let given = chown(reach(path), Some(owner.uid()), Some(owner.gid()));
    given.or_else(|error| match error.kind() {
        // The second is for an owner outside this user namespace.
        io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput => Ok(()),
        _ => Err(error),
    })
}

/// The cluster id as Kafka writes it: in base64, for URLs and without padding.
pub(crate) fn kafka_cluster_id(id: ClusterId) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(id.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity {
            cluster_id: ClusterId::random(),
            node_id: NodeId::new(7),
            stage: Stage::Founding,
            quorum: QuorumGeneration::new(1 << 32 | 7),
            successor: None,
        }
    }

    #[test]
    fn the_identity_is_persisted_and_a_different_node_id_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let missing = Identity::load(dir.path(), Some(NodeId::new(7)));
        assert_eq!(missing.unwrap(), None);
        let first = identity();
        first.write(dir.path()).unwrap();
        assert_eq!(Identity::load(dir.path(), None).unwrap(), Some(first));
        for (stage, word) in Stage::ALL {
            assert_eq!(stage.word(), word);
            let now = Identity { stage, ..first };
            now.write(dir.path()).unwrap();
            assert_eq!(Identity::load(dir.path(), None).unwrap(), Some(now));
        }
        let successor = Some(QuorumGeneration::new(2 << 32 | 9));
        Identity::amend(dir.path(), |identity| identity.successor = successor).unwrap();
        let known = Identity::load(dir.path(), None).unwrap().unwrap();
        assert_eq!((known.successor, known.quorum), (successor, first.quorum));
        let error = Identity::load(dir.path(), Some(NodeId::new(8))).unwrap_err();
        assert!(matches!(error, IdentityError::OtherNode { .. }), "{error}");
    }

    #[test]
    fn a_corrupt_node_identity_file_fails_to_load_and_is_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), "cluster = nonsense\n").unwrap();
        let error = Identity::load(dir.path(), None).unwrap_err();
        assert!(matches!(error, IdentityError::Damaged { .. }), "{error}");
        let text = fs::read_to_string(dir.path().join(FILE)).unwrap();
        assert_eq!(text, "cluster = nonsense\n");
    }

    #[test]
    fn the_identity_of_the_first_release_is_read_and_amended() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = ClusterId::random();
        let text = format!("cluster = {cluster}\nnode = 7\nstage = joined\n");
        fs::write(dir.path().join(FILE), text).unwrap();
        Identity::amend(dir.path(), |identity| identity.stage = Stage::Member).unwrap();
        let found = Identity::load(dir.path(), None).unwrap().unwrap();
        assert_eq!(found.stage, Stage::Member);
        assert_eq!(found.quorum, QuorumGeneration::ZERO);
    }
}
