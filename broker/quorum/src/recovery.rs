//! The quorum's files in the data directory of a stopped node: reads what they have, and begins a new quorum with it.

use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::{NodeId, QuorumGeneration};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_protocol::record_batch::{BATCH_HEADER_BYTES, BatchHeader};
use highwater_storage::data_dir::layout::{SegmentFileKind, SegmentName, parse_segment_name};
use highwater_storage::data_dir::pinned::reach;
use openraft::EntryPayload;

use super::log_store::{decode_slice, raft_partition};
use super::snapshot_file::{self, SnapshotError};
use super::state_machine::apply_records;
use super::types::{
    Entry, LogId, Member, Membership, SnapshotMeta, StoredMembership, log_id, node_id, raft_id,
};

/// The directory with a node's votes and snapshots of a generation. Its name has the random part of the generation,
/// too: what an interrupted or undone recovery left must not pass for a part of another quorum with that number.
pub fn raft_dir(data_dir: &Path, generation: QuorumGeneration) -> PathBuf {
    match generation.number() {
        0 => data_dir.join("raft"),
        _ => data_dir.join(format!("raft-{generation}")),
    }
}

/// The metadata in the snapshot and the log of a stopped node, committed or not.
#[derive(Debug)]
pub struct Stored {
    /// The result of all entries that can be read.
    pub image: ClusterImage,
    /// Term and index of the last of them.
    pub last: Option<(u64, u64)>,
    /// The voters, according to these entries.
    pub voters: Vec<NodeId>,
    /// The damage that prevents reading the rest.
    pub damage: Option<String>,
}

impl Stored {
    /// Reads the files of a generation. Changes nothing.
    ///
    /// # Errors
    /// A file operation failed.
    pub fn read(data_dir: &Path, generation: QuorumGeneration) -> std::io::Result<Self> {
        let (mut last, mut membership, mut image) = (None, StoredMembership::default(), None);
        let mut damage = None;
        let snapshots = raft_dir(data_dir, generation);
        let found = match snapshot_file::find(&snapshots) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            found => found?,
        };
        for path in found {
            match snapshot_file::read(&mut File::open(reach(&path))?, &MetadataVersions::KNOWN) {
                Ok(loaded) => {
                    (last, membership) = (loaded.meta.last_log_id, loaded.meta.last_membership);
                    image = Some(loaded.image);
                    break;
                }
                Err(error) => damage = Some(format!("{}: {error}", path.display())),
            }
        }
        let mut image = image.unwrap_or_default();
        let log = data_dir.join(raft_partition(generation).dir_name());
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
        Ok(Self {
            image,
            last: last.map(|id| (id.leader_id.term, id.index)),
            voters: membership.voter_ids().map(node_id).collect(),
            damage,
        })
    }
}

/// Writes the snapshot at `index` with which a quorum begins whose only voter is `me`.
///
/// # Errors
/// A file operation failed.
pub fn write_first_snapshot(
    dir: &Path,
    me: NodeId,
    index: u64,
    image: &ClusterImage,
) -> Result<(), SnapshotError> {
    // The new log starts with its own terms.
    let last = log_id(0, raft_id(me), index);
    let member = image
        .broker(me)
        .map_or_else(Member::default, |broker| Member {
            host: broker.for_clients().host.clone(),
            port: broker.for_clients().port,
        });
    let members = std::collections::BTreeMap::from([(raft_id(me), member)]);
    let meta = SnapshotMeta {
        last_log_id: Some(last),
        last_membership: StoredMembership::new(Some(last), Membership::from(members)),
    };
    snapshot_file::write(dir, &meta, image)?.place()?;
    Ok(())
}

/// The entries from `next` on, without gaps, and the damage that ended the reading, if any.
fn read_entries(log: &Path, mut next: u64) -> std::io::Result<(Vec<Entry>, Option<String>)> {
    let mut entries = Vec::new();
    for path in segments(log)? {
        let bytes = Bytes::from(std::fs::read(reach(&path))?);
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
    let listed = match std::fs::read_dir(reach(log)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed?,
    };
    let mut found: Vec<(SegmentName, PathBuf)> = Vec::new();
    for entry in listed {
        let entry = entry?;
        let name = entry.file_name();
        if let Some((segment, SegmentFileKind::Log)) = name.to_str().and_then(parse_segment_name) {
            found.push((segment, log.join(&name)));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, path)| path).collect())
}
