//! What a start repairs in the files that identify its data directory, and the remedy for what it cannot repair.

use std::io;
use std::path::Path;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_config::{BrokerConfig, SecurityMode};
use highwater_protocol::ids::{ClusterId, DirectoryId, NodeId, QuorumGeneration};
use highwater_quorum::Stored;
use highwater_storage::data_dir::layout;
use highwater_storage::data_dir::lost_identity::DirectoryIdentity;
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::{DirectoryLock, OpenError};
use tracing::warn;

use crate::cluster::identity::{self, Identity, IdentityError, Stage, rejoin_command};

/// The reason why the identity of a directory was not repaired.
#[derive(Debug)]
pub(crate) enum NotMended {
    Storage(OpenError),
    Identity(IdentityError),
    /// It takes an operator. The text names the file and the remedy.
    Refused(String),
}

/// What to do about a broker whose files of the quorum cannot be used.
pub(crate) fn remedy(config: &BrokerConfig) -> String {
    let mut command = rejoin_command(&config.data_dir);
    for seed in &config.seeds {
        command.push_str(" --seed ");
        command.push_str(&identity::quoted(seed));
    }
    let certificate = match config.security_mode() {
        SecurityMode::Off => "",
        SecurityMode::Permissive | SecurityMode::On => " with this broker's --config",
    };
    format!(
        "While the other voters run, let this node rejoin with its replicas: run `{command}`{certificate}, and start it \
         again. Otherwise restore the whole directory from a copy; or start it with an empty data directory at its \
         old address, and it fetches its replicas from the other brokers"
    )
}

/// Ends the error message for a registration for which the cluster has another directory.
pub(crate) const REPLACED: &str = "Another data directory has taken the place of this one";

/// What the metadata in a data directory says about that directory.
#[derive(Debug)]
pub(crate) struct Recorded {
    pub(crate) cluster_id: ClusterId,
    pub(crate) node_id: NodeId,
    pub(crate) quorum: QuorumGeneration,
    pub(crate) image: ClusterImage,
}

/// The node that has this data directory.
pub(crate) fn node_of(image: &ClusterImage, directory: DirectoryId) -> Option<NodeId> {
    let mut brokers = image.brokers();
    let found = brokers.find(|(_, broker)| broker.directory == directory);
    found.map(|(node, _)| node)
}

/// The metadata of each generation that names this directory, the newest first.
pub(crate) fn recorded(data_dir: &Path, directory: DirectoryId) -> io::Result<Vec<Recorded>> {
    let mut found = Vec::new();
    for quorum in generations(data_dir)? {
        let image = Stored::read(data_dir, quorum)?.image;
        if let Some((cluster_id, node_id)) = image.cluster_id().zip(node_of(&image, directory)) {
            found.push(Recorded {
                cluster_id,
                node_id,
                quorum,
                image,
            });
        }
    }
    Ok(found)
}

/// The generations of the quorum of which the directory has files, the newest first.
fn generations(data_dir: &Path) -> io::Result<Vec<QuorumGeneration>> {
    let mut found: Vec<QuorumGeneration> = Vec::new();
    for entry in std::fs::read_dir(reach(data_dir))? {
        let name = entry?.file_name();
        let generation: Option<QuorumGeneration> = match name.to_str() {
            Some("raft") => Some(QuorumGeneration::ZERO),
            name => name.and_then(|name| name.strip_prefix("raft-")?.parse().ok()),
        };
        found.extend(generation);
    }
    found.sort_by_key(|generation| std::cmp::Reverse(generation.number()));
    Ok(found)
}

/// Writes a lost `data-dir` or a missing `identity` again, from the other files. Changes nothing in an intact directory.
pub(crate) fn mend_identity(config: &BrokerConfig) -> Result<(), NotMended> {
    let data_dir = &config.data_dir;
    let storage = |error: highwater_storage::IoError| NotMended::Storage(error.into());
    let lock = || DirectoryLock::take(data_dir).map_err(NotMended::Storage);
    let has_identity = || reach(identity::path(data_dir)).exists();
    match DirectoryIdentity::read(data_dir).map_err(storage)? {
        DirectoryIdentity::Lost(_) if has_identity() => {
            let lock = lock()?;
            let path = DirectoryIdentity::path(data_dir);
            // The journal may have the only copy of records, and only `data-dir` says which of its entries count.
            if reach(data_dir.join(layout::JOURNAL)).exists() {
                return Err(NotMended::Refused(format!(
                    "{} is damaged or missing, and the journal cannot be replayed without it. {}. Nothing was changed",
                    path.display(),
                    remedy(config)
                )));
            }
            DirectoryIdentity::mend(data_dir, &lock).map_err(storage)?;
            warn!(path = %path.display(), "the file was damaged or missing, and was written again; the replicas count as restored from a backup");
            Ok(())
        }
        DirectoryIdentity::Intact(directory) if !has_identity() => {
            let _lock = lock()?;
            // Another start may have written it before this one had the lock.
            if has_identity() {
                return Ok(());
            }
            write_identity(config, directory)
        }
        _ => Ok(()),
    }
}

fn write_identity(config: &BrokerConfig, directory: DirectoryId) -> Result<(), NotMended> {
    let data_dir = &config.data_dir;
    let path = identity::path(data_dir);
    let unreadable = |source| {
        NotMended::Identity(IdentityError::Io {
            action: "rebuild",
            path: path.clone(),
            source,
        })
    };
    let found = recorded(data_dir, directory).map_err(unreadable)?;
    let Some(own) = found.first() else {
        return Ok(());
    };
    if generations(data_dir).map_err(unreadable)?.len() > 1 {
        return Err(NotMended::Refused(format!(
            "{} is missing, and the directory has the files of several quorums. {}. Nothing was changed",
            path.display(),
            remedy(config)
        )));
    }
    let identity = Identity {
        cluster_id: own.cluster_id,
        node_id: own.node_id,
        stage: Stage::Member,
        quorum: own.quorum,
        successor: None,
    };
    identity.write(data_dir).map_err(NotMended::Identity)?;
    warn!(path = %path.display(), "the file was missing, and was written again from the metadata");
    Ok(())
}
