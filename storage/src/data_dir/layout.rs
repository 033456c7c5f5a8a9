//! Names of files and directories.
//!
//! ```text
//! <data dir>/
//!   lock                        held by the broker that uses the directory
//!   data-dir                    id of the directory, current session, start number
//!   clean-shutdown              only between an orderly close and the next open
//!   last-close                  a copy of it, until the next incarnation begins
//!   broker-epoch                broker epoch and boot id of the current or last incarnation
//!   known-logs                  partitions whose logs have existed here
//!   checkpoints                 the newest checkpoints of logs that have grown, until an orderly close
//!   dir-died                    only after a failed sync or another failed file operation
//!   journal                     only while `data-dir` names it: the newest small appends of all logs
//!   scrub                       progress of scrubbing
//!   <topic id>-<partition>/
//!     partition.toml            names the topic, for people and for the next start
//!     leader-epochs             epoch -> first offset
//!     checkpoint                recovery point, log start, high watermark
//!     poisoned                  only after a failed sync
//!     damaged                   only after damage was found while the log was in use
//!     incomplete                only after a start found that synced records are lost, until the controller knows
//!     suspect                   only after a start found that the log start or the epochs may be wrong
//!     restart                   only while the log restarts at another offset
//!     journal-fence             voids the older entries of this log in the journal
//!     cleaned                   only in a compacted log: how far, and when
//!     <base offset>.log         record batches
//!     <base offset>.index       offset -> position, every few KiB
//!     <base offset>.timeindex   time -> offset, sparser
//!     <base offset>.aborted     aborted transactions, if a finished segment has some
//!     <base offset>.time        from when retention counts, if the timestamps do not tell
//!     <base offset>.seal        of a finished segment: length, end offset, checksums
//!     <base offset>-<n>.*       the same files of a compacted segment
//!     prepared-N.next           allocated space for the next segment, without content
//!     *.tmp                     a small file that was being written
//!   <topic id>-<partition>.<uuid>.deleted/   being removed
//!   <topic id>-<partition>.damaged-<n>/      a damaged log that was set aside
//!   <topic id>-<partition>.stray-<n>/        a log of an unknown partition, kept
//! ```

use std::path::{Path, PathBuf};

use highwater_protocol::ids::{Offset, PartitionId, TopicId};

/// Lock file of the data directory.
pub const LOCK: &str = "lock";
/// Identity of the data directory.
pub(crate) const IDENTITY: &str = "data-dir";
/// Marker of an orderly close.
pub(crate) const CLEAN_SHUTDOWN: &str = "clean-shutdown";
/// A copy of that marker, until the next incarnation begins.
pub(crate) const LAST_CLOSE: &str = "last-close";
/// Broker epoch and boot id of the last incarnation.
pub(crate) const BROKER_EPOCH: &str = "broker-epoch";
/// Names the partitions whose logs have existed in the directory.
pub(crate) const KNOWN_LOGS: &str = "known-logs";
/// The checkpoints that logs share.
pub(crate) const CHECKPOINTS: &str = "checkpoints";
/// Created after a failed file operation.
pub(crate) const DIR_DIED: &str = "dir-died";
/// The journal of the data directory.
pub const JOURNAL: &str = "journal";
/// Progress of scrubbing.
pub(crate) const SCRUB: &str = "scrub";
/// Describes the partition.
pub(crate) const PARTITION_META: &str = "partition.toml";
/// Leader epochs of a log.
pub(crate) const LEADER_EPOCHS: &str = "leader-epochs";
/// Checkpoint of a log.
pub(crate) const CHECKPOINT: &str = "checkpoint";
/// Created after a failed sync.
pub(crate) const POISONED: &str = "poisoned";
/// Created when damage is found in a log that is in use.
pub(crate) const DAMAGED: &str = "damaged";
/// Marks a log that may lack records which it had synced.
pub(crate) const INCOMPLETE: &str = "incomplete";
/// Marks a log whose start or leader epochs may be wrong.
pub(crate) const SUSPECT: &str = "suspect";
/// Exists only while a log restarts at another offset.
pub(crate) const RESTART: &str = "restart";
/// Voids the older entries of a log in the journal.
pub const JOURNAL_FENCE: &str = "journal-fence";
/// How far a log was compacted, and when.
pub(crate) const CLEANED: &str = "cleaned";
/// Suffix of a partition directory that is being removed.
pub(crate) const DELETED_SUFFIX: &str = ".deleted";
/// Suffix of a file that is being written.
pub(crate) const TMP_SUFFIX: &str = ".tmp";

/// The kinds of files of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SegmentFileKind {
    /// The batches.
    Log,
    /// Offset index.
    Index,
    /// Time index.
    TimeIndex,
    /// Aborted transactions.
    Aborted,
    /// The time from which retention counts.
    Time,
    /// Seal.
    Seal,
}

impl SegmentFileKind {
    /// All kinds.
    pub const ALL: [Self; 6] = [
        Self::Log,
        Self::Index,
        Self::TimeIndex,
        Self::Aborted,
        Self::Time,
        Self::Seal,
    ];

    const fn extension(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Index => "index",
            Self::TimeIndex => "timeindex",
            Self::Aborted => "aborted",
            Self::Time => "time",
            Self::Seal => "seal",
        }
    }
}

/// What the names of a segment's files have in common.
///
/// A file name never stands for other bytes than before: compaction writes a new generation of a segment, and removes
/// the old one afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentName {
    /// Base offset.
    pub base: Offset,
    /// 0 for a segment as it was appended, higher with each compaction.
    pub generation: u32,
}

impl From<Offset> for SegmentName {
    /// A segment as it was appended.
    fn from(base: Offset) -> Self {
        Self {
            base,
            generation: 0,
        }
    }
}

/// Path of a file of a segment.
#[must_use]
pub fn segment_path(dir: &Path, name: impl Into<SegmentName>, kind: SegmentFileKind) -> PathBuf {
    let SegmentName { base, generation } = name.into();
    let (base, extension) = (base.get(), kind.extension());
    dir.join(match generation {
        0 => format!("{base:020}.{extension}"),
        _ => format!("{base:020}-{generation}.{extension}"),
    })
}

/// Parses the name of a segment file.
#[must_use]
pub fn parse_segment_name(name: &str) -> Option<(SegmentName, SegmentFileKind)> {
    let (stem, extension) = name.split_once('.')?;
    let kind = SegmentFileKind::ALL
        .into_iter()
        .find(|kind| kind.extension() == extension)?;
    let Some((stem, digits)) = stem.split_once('-') else {
        return Some((parse_offset(stem)?.into(), kind));
    };
    let (base, generation) = (parse_offset(stem)?, digits.parse().ok()?);
    // Only one spelling is valid, so that no segment has two names.
    let is_valid = generation > 0 && format!("{generation}") == digits;
    is_valid.then_some((SegmentName { base, generation }, kind))
}

/// Formats an offset for a file name.
fn parse_offset(stem: &str) -> Option<Offset> {
    if stem.len() != 20 || !stem.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let offset = Offset::new(stem.parse().ok()?);
    (offset <= Offset::MAX).then_some(offset)
}

/// Suffix of a producer snapshot.
const PRODUCERS_SUFFIX: &str = ".producers";

/// Path of the producer snapshot at an offset.
#[must_use]
pub fn producer_snapshot_path(dir: &Path, offset: Offset) -> PathBuf {
    dir.join(format!("{:020}{PRODUCERS_SUFFIX}", offset.get()))
}

/// Parses the offset from the name of a producer snapshot.
#[must_use]
pub fn parse_producer_snapshot_name(name: &str) -> Option<Offset> {
    parse_offset(name.strip_suffix(PRODUCERS_SUFFIX)?)
}

/// Name of the directory of a partition.
#[must_use]
pub fn partition_dir_name(topic_id: TopicId, partition: PartitionId) -> String {
    format!("{topic_id}-{partition}")
}

/// Parses the partition from the name of its directory.
#[must_use]
pub fn parse_partition_dir_name(name: &str) -> Option<(TopicId, PartitionId)> {
    let (topic, partition) = name.rsplit_once('-')?;
    let parsed = (topic.parse().ok()?, partition.parse().ok()?);
    // Only one spelling is valid, so that no partition has two directories.
    (partition_dir_name(parsed.0, parsed.1) == name).then_some(parsed)
}

/// Directory name of a damaged log that was set aside; `number` counts those of one partition.
pub(crate) fn set_aside_name(dir_name: &str, number: u32) -> String {
    format!("{dir_name}.damaged-{number}")
}

/// Parses the directory name of a log that was set aside.
pub(crate) fn parse_set_aside_name(name: &str) -> Option<(&str, u32)> {
    let (dir_name, number) = name.split_once(".damaged-")?;
    parse_partition_dir_name(dir_name)?;
    let number = number.parse().ok()?;
    (set_aside_name(dir_name, number) == name).then_some((dir_name, number))
}

/// Whether this is the name of a deleted log's directory.
pub(crate) fn is_deleted_dir(name: &str) -> bool {
    let parts = name
        .strip_suffix(DELETED_SUFFIX)
        .and_then(|stem| stem.split_once('.'));
    parts.is_some_and(|(dir_name, unique)| {
        parse_partition_dir_name(dir_name).is_some() && uuid::Uuid::try_parse(unique).is_ok()
    })
}

/// Name of a file that is prepared as the next segment.
pub(crate) fn prepared_name(number: u64) -> String {
    format!("prepared-{number}.next")
}

/// Whether a file can be removed when its log is opened: it is left over from an interrupted operation, or from a journal
/// that was replayed.
pub(crate) fn is_leftover(name: &str) -> bool {
    name.ends_with(TMP_SUFFIX)
        || name == JOURNAL_FENCE
        || (name.starts_with("prepared-") && name.ends_with(".next"))
}

/// Whether a file in the directory of a log holds nothing of value: a leftover, or what editors and file managers create
/// on their own.
pub(crate) fn is_disposable(name: &str) -> bool {
    let is_of_editor = name.ends_with('~')
        || name.starts_with(".#")
        || (name.starts_with('#') && name.ends_with('#'))
        || (name.starts_with('.') && name.ends_with(".swp"));
    let is_of_file_manager = name.starts_with("._") || matches!(name, ".DS_Store" | "Thumbs.db");
    is_leftover(name) || is_of_editor || is_of_file_manager
}

/// Whether a file in the directory of a log is removed with the log. Every file that the engine creates there must be.
pub(crate) fn belongs_to_log(name: &str) -> bool {
    matches!(
        name,
        PARTITION_META | LEADER_EPOCHS | CHECKPOINT | POISONED | DAMAGED | RESTART | CLEANED
    ) || matches!(name, INCOMPLETE | SUSPECT)
        || parse_segment_name(name).is_some()
        || parse_producer_snapshot_name(name).is_some()
        || is_disposable(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_file_names_round_trip_and_malformed_names_are_refused() {
        let base = Offset::new(12_345);
        for generation in [0, 1, 10, u32::MAX] {
            for kind in SegmentFileKind::ALL {
                let segment = SegmentName { base, generation };
                let path = segment_path(Path::new("/d"), segment, kind);
                let name = path.file_name().unwrap().to_str().unwrap();
                assert_eq!(parse_segment_name(name), Some((segment, kind)));
                assert_eq!(parse_producer_snapshot_name(name), None);
            }
        }
        let path = producer_snapshot_path(Path::new("/d"), base);
        let name = path.file_name().unwrap().to_str().unwrap();
        assert_eq!(parse_producer_snapshot_name(name), Some(base));
        assert_eq!(parse_segment_name(name), None);
        for name in [
            "",
            ".log",
            "1.log",
            "00000000000000000001.log.tmp",
            "0000000000000000000x.log",
            "+0000000000000000001.log",
            "99999999999999999999.log",
            "18446744073709551615.log",
            "00000000000000000001.txt",
            "00000000000000000001-.log",
            "00000000000000000001-0.log",
            "00000000000000000001-01.log",
            "00000000000000000001-+1.log",
            "00000000000000000001-1-1.log",
            "00000000000000000001-4294967296.log",
        ] {
            assert_eq!(parse_segment_name(name), None, "{name}");
        }
    }

    #[test]
    fn only_canonical_partition_directory_names_are_parsed() {
        let topic = TopicId::random();
        let name = partition_dir_name(topic, PartitionId::new(7));
        let parsed = parse_partition_dir_name(&name);
        assert_eq!(parsed, Some((topic, PartitionId::new(7))));
        assert_eq!(parse_partition_dir_name(&format!("{topic}-07")), None);
        assert_eq!(parse_partition_dir_name(&name.to_uppercase()), None);
        assert_eq!(parse_partition_dir_name(&format!("{name}.x.deleted")), None);
        assert_eq!(parse_partition_dir_name("-"), None);
        let kept = set_aside_name(&name, 12);
        assert_eq!(parse_set_aside_name(&kept), Some((name.as_str(), 12)));
        assert_eq!(parse_partition_dir_name(&kept), None);
        for other in ["damaged-01", "damaged-", "damaged", "lost-1", "x.deleted"] {
            assert_eq!(parse_set_aside_name(&format!("{name}.{other}")), None);
        }
    }
}
