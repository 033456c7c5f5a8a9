//! `partition.toml`: names the partition of a directory, for people and for the next start.
//!
//! The name of the directory identifies the log, and the cluster's metadata has the name of its topic. So a new log need not
//! wait until the content of this file is durable. A loss of power may then leave it *incomplete*: cut at any byte, or with zeros.
//! Such a log opens with its topic's id in place of the name, until [`name_topic`] writes the file again.

use std::path::Path;

use highwater_protocol::ids::{PartitionId, TopicId, TopicName};
use serde::{Deserialize, Serialize};

use crate::data_dir::layout;
use crate::error::{IoError, OpenError};
use crate::io::disk::Disk;
use crate::io::small_file;
use crate::log::Log;

/// Identifies a partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PartitionMeta {
    /// Topic id.
    pub topic_id: TopicId,
    /// Topic name, for messages. In a log that a start has opened, it is the name in `partition.toml`, or else the id.
    pub topic: TopicName,
    /// Partition number.
    pub partition: PartitionId,
}

impl PartitionMeta {
    /// Name of its directory.
    #[must_use]
    pub fn dir_name(&self) -> String {
        layout::partition_dir_name(self.topic_id, self.partition)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PartitionToml {
    version: u32,
    topic: String,
    topic_id: String,
    partition: u32,
}

const VERSION: u32 = 1;
/// The lines of a complete file. One that was cut within its last number still decodes, but as another partition.
const LINES: usize = 4;

/// Encodes the file.
pub(crate) fn encode(meta: &PartitionMeta) -> String {
    let text = toml::to_string(&PartitionToml {
        version: VERSION,
        topic: meta.topic.as_str().to_owned(),
        topic_id: meta.topic_id.to_string(),
        partition: meta.partition.get(),
    });
    text.expect("four plain values can be written")
}

/// Decodes the file.
pub(crate) fn decode(bytes: &[u8]) -> Result<PartitionMeta, String> {
    let text = std::str::from_utf8(bytes).map_err(|error| error.to_string())?;
    let parsed: PartitionToml = toml::from_str(text).map_err(|error| error.message().to_owned())?;
    if parsed.version > VERSION {
        let version = parsed.version;
        return Err(format!("version {version} is newer than this program"));
    }
    let topic_id = parsed.topic_id.parse::<TopicId>();
    Ok(PartitionMeta {
        topic_id: topic_id.map_err(|_| "topic_id is not a UUID".to_owned())?,
        topic: TopicName::new(&parsed.topic).map_err(|error| error.to_string())?,
        partition: PartitionId::new(parsed.partition),
    })
}

/// Reads the file in a partition directory.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<PartitionMeta, OpenError> {
    let path = dir.join(layout::PARTITION_META);
    let refuse = |reason: String| OpenError::PartitionMeta {
        path: path.clone(),
        reason,
    };
    let bytes = small_file::read_all(disk, &path)?.ok_or_else(|| refuse("missing".to_owned()))?;
    let reason = match decode(&bytes) {
        Ok(meta) if dir.ends_with(meta.dir_name()) => return Ok(meta),
        Ok(meta) => format!("belongs into the directory {}", meta.dir_name()),
        Err(reason) => reason,
    };
    let is_incomplete = bytes.iter().filter(|byte| **byte == b'\n').count() < LINES;
    let unnamed = of_directory(dir).filter(|_| is_incomplete);
    unnamed.ok_or_else(|| refuse(reason))
}

/// What the name of a directory tells.
fn of_directory(dir: &Path) -> Option<PartitionMeta> {
    let (topic_id, partition) = layout::parse_partition_dir_name(dir.file_name()?.to_str()?)?;
    Some(PartitionMeta {
        topic_id,
        topic: TopicName::new(&topic_id.to_string()).ok()?,
        partition,
    })
}

/// Replaces the file in a partition directory. Its content is durable, and the caller makes its name durable.
pub(crate) fn write(disk: &dyn Disk, dir: &Path, meta: &PartitionMeta) -> Result<(), IoError> {
    let path = dir.join(layout::PARTITION_META);
    small_file::replace_unsynced_name(disk, &path, encode(meta).as_bytes())
}

/// Creates the file in a new partition directory, and leaves its content to the kernel's write-back.
pub(crate) fn write_unsynced(
    disk: &dyn Disk,
    dir: &Path,
    meta: &PartitionMeta,
) -> Result<(), IoError> {
    let path = dir.join(layout::PARTITION_META);
    let written = disk
        .create_file(&path)?
        .write_all_at(encode(meta).as_bytes(), 0);
    written.map_err(IoError::on("write", &path))
}

/// Makes the file of an open log name this topic, if it did not when the log was opened.
///
/// # Errors
/// The file cannot be written. It is unchanged then, and the log stays usable.
pub fn name_topic(log: &Log, topic: &TopicName) -> Result<(), IoError> {
    if log.meta().topic == *topic {
        return Ok(());
    }
    let meta = PartitionMeta {
        topic: topic.clone(),
        ..log.meta().clone()
    };
    write(log.shared.disk(), log.dir(), &meta)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_metadata_round_trips_and_invalid_or_newer_files_are_refused() {
        let meta = PartitionMeta {
            topic_id: TopicId::random(),
            topic: TopicName::new("orders").unwrap(),
            partition: PartitionId::new(3),
        };
        assert_eq!(decode(encode(&meta).as_bytes()), Ok(meta.clone()));
        assert!(decode(b"").is_err());
        assert!(decode(b"\xff").is_err());
        let newer = encode(&meta).replace("version = 1", "version = 2");
        assert!(decode(newer.as_bytes()).unwrap_err().contains("newer"));
    }
}
