//! The table of contents of a backup, and the names of its files.
//!
//! No path comes from a manifest: the names of data files consist of numbers alone.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::TopicName;
use highwater_config::{MIRROR_ID, RESTORE_ID};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::limits::{BATCH_BYTES_MAX_LIMIT, PARTITIONS_PER_TOPIC_MAX};
use highwater_protocol::restored_batch::RESTORED_END_MAX;
use ring::digest::{Digest, SHA256, digest};
use serde::{Deserialize, Serialize};

use super::queues::Queue;

/// The highest version of the format. A backup has the lowest that can hold it: see [`lowest_format`].
pub(super) const FORMAT: u32 = 4;

pub(super) const MANIFEST: &str = "manifest.json";

/// The checksum of the manifest, as `sha256sum` prints it. It is written last, and makes a backup complete.
pub(super) const SEAL: &str = "manifest.sha256";

/// A data file ends with the first batch that reaches this size.
pub(super) const FILE_BYTES: usize = 16 << 20;

pub(super) const FILE_BYTES_MAX: u64 = FILE_BYTES as u64 + BATCH_BYTES_MAX_LIMIT as u64;

/// Enough for about 70 TiB of data files.
pub(super) const MANIFEST_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    pub(super) cluster_id: String,
    /// The start of the backup, in ms since 1970.
    pub(super) created_at_ms: i64,
    /// The point in time, if the backup was made up to one.
    pub(super) until_ms: Option<i64>,
    /// The ways in which the backup falls short of its guarantees.
    pub(super) warnings: Vec<String>,
    /// What the user has left out, and what no backup has.
    #[serde(default)]
    pub(super) left_out: Vec<String>,
    pub(super) topics: Vec<Topic>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) queues: Vec<Queue>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) schemas: Option<highwater_schemas::transfer::Dump>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) replicas: u16,
    /// It has named no number of replicas, and still gets more as brokers join.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) grows: bool,
    /// The `retention.ms` in `settings` is the default of its brokers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) inherits_retention: bool,
    /// The values that differ from the built-in defaults, whether the topic or its broker had them.
    pub(super) settings: BTreeMap<String, String>,
    /// The committed offsets of consumer groups, by the name of the group.
    pub(super) groups: BTreeMap<String, Vec<Position>>,
    pub(super) partitions: Vec<Partition>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) partition: u32,
    pub(super) offset: u64,
    pub(super) metadata: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Partition {
    /// The log start. The first batch may begin before it, but has no record there.
    pub(super) start: u64,
    /// The offset after the last batch.
    pub(super) end: u64,
    /// A transaction without a marker in the files is restored only if it began below this offset.
    pub(super) committed_below: u64,
    /// The records that a restore writes.
    pub(super) records: u64,
    pub(super) files: Vec<File>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct File {
    /// The offset of its first batch.
    pub(super) base: u64,
    pub(super) bytes: u64,
    pub(super) sha256: String,
}

/// A partition, by the index of its topic in the manifest and its number.
pub(super) type PartitionIndex = (usize, usize);

/// Readers ignore unknown fields, so only the format keeps an older build from restoring a part of the backup in silence.
pub(super) fn lowest_format(queues: &[Queue], has_schemas: bool) -> u32 {
    if queues.iter().any(Queue::has_handled_letters) {
        4
    } else if has_schemas {
        3
    } else if queues.is_empty() {
        1
    } else {
        2
    }
}

/// The name of a data file.
pub(super) fn file_name((topic, partition): PartitionIndex, base: u64) -> String {
    format!("data/{topic}/{partition}/{base:020}.log")
}

/// SHA-256 in hexadecimal digits.
pub(super) fn sha256(bytes: &[u8]) -> String {
    hex(&digest(&SHA256, bytes))
}

pub(super) fn hex(hash: &Digest) -> String {
    hash.as_ref().iter().map(|b| format!("{b:02x}")).collect()
}

/// The content of [`SEAL`] for a manifest with this checksum.
pub(super) fn seal(checksum: &str) -> String {
    format!("{checksum}  {MANIFEST}\n")
}

/// The checksum in the text of a [`SEAL`], also as `sha256sum` prints it on Windows.
pub(super) fn sealed_checksum(seal: &str) -> Option<&str> {
    let checksum = seal.trim_end().strip_suffix(MANIFEST)?;
    Some(checksum.trim_end_matches([' ', '*']))
}

impl Manifest {
    /// Checks the bounds on which readers rely.
    pub(super) fn check(&self) -> Result<(), String> {
        let mut names = BTreeSet::new();
        for topic in &self.topics {
            TopicName::new(&topic.name).map_err(|error| error.to_string())?;
            if is_internal(&topic.name) || !names.insert(&topic.name) {
                return Err(format!("topic {} is internal or listed twice", topic.name));
            }
            topic
                .check()
                .map_err(|problem| format!("topic {}: {problem}", topic.name))?;
        }
        for queue in &self.queues {
            let checked = queue.check(&self.topics);
            checked.map_err(|problem| format!("queue {:?}: {problem}", queue.name))?;
        }
        Ok(())
    }
}

impl Partition {
    /// Bytes of its data files.
    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }
}

impl Topic {
    fn check(&self) -> Result<(), &'static str> {
        let mut positions = self.groups.values().flatten();
        let mut files = self.partitions.iter().flat_map(|one| &one.files);
        let is_in_range =
            |one: &Partition| one.start <= one.end && one.end <= RESTORED_END_MAX.get();
        if !(1..=PARTITIONS_PER_TOPIC_MAX as usize).contains(&self.partitions.len()) {
            Err("the number of partitions is out of range")
        } else if !self.partitions.iter().all(is_in_range) {
            Err("the offsets of a partition are out of range; the highest is 2^44")
        } else if files.any(|file| !(1..=FILE_BYTES_MAX).contains(&file.bytes)) {
            Err("the size of a file is out of range")
        } else if positions.any(|one| one.partition as usize >= self.partitions.len()) {
            Err("a group has an offset in a partition that does not exist")
        } else if self.settings.contains_key(RESTORE_ID) {
            Err("the settings contain restore.id")
        } else if self.settings.contains_key(MIRROR_ID) {
            Err("the settings contain mirror.id")
        } else {
            Ok(())
        }
    }

    /// Bytes of its data files.
    pub(super) fn bytes(&self) -> u64 {
        self.partitions.iter().map(Partition::bytes).sum()
    }

    pub(super) fn is_compacted(&self) -> bool {
        let policy = self.settings.get("cleanup.policy");
        policy.is_some_and(|policy| policy.contains("compact"))
    }
}
