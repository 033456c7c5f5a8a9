//! The identity of a data directory, and whether it was closed in order.
//!
//! `data-dir` contains the id of the directory, a new session id per start and the start number. The start number
//! orders the starts of one node, which random ids cannot: with it, the registration of a dead process is rejected,
//! however late it arrives.
//!
//! `clean-shutdown` is written by an orderly close. It names the directory and the session, and describes every log. It
//! is accepted only if both ids match, so a marker in a copied or restored directory proves nothing; and it is removed,
//! durably, before anything else is written.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_protocol::ids::{Offset, PartitionId, StartNumber, TopicId};
use uuid::Uuid;

use crate::data_dir::layout::{self, SegmentFileKind, SegmentName};
use crate::engine::{Engine, LogKey};
use crate::error::{IoError, OpenError, StorageError};
use crate::io::disk::Disk;
use crate::io::small_file::{self, Fields, Kind, SmallFileError, require};
use crate::journal::block::JournalId;
use crate::mutant::{Mutant, mutate};
use crate::segment::Segment;

pub(crate) const IDENTITY_KIND: Kind = *b"HWid";
const MARKER_KIND: Kind = *b"HWcm";
const VERSION: u16 = 1;

/// The first version of the formats in a data directory.
const FIRST_FORMAT: u16 = 1;
/// The version with compacted segments, seals of version 2 and transactions.
pub(crate) const COMPACTION_FORMAT: u16 = 2;
/// The version of `data-dir` while it names a journal. The other files are those of [`COMPACTION_FORMAT`].
const JOURNAL_FORMAT: u16 = 3;
/// The same for a journal whose commits may overlap. An older build would not find the blocks of such commits.
const OVERLAP_FORMAT: u16 = 4;

/// Length of the payload of `data-dir` in release 07874dc, which did not count starts.
const WITHOUT_START_BYTES: usize = 32;

/// Id of a data directory, chosen when the directory was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct DirId(Uuid);

impl DirId {
    pub(crate) fn random() -> Self {
        Self(Uuid::new_v4())
    }

    pub(crate) const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(Uuid::from_bytes(bytes))
    }

    /// The 16 bytes of the id.
    #[must_use]
    pub(crate) const fn into_bytes(self) -> [u8; 16] {
        self.0.into_bytes()
    }
}

impl fmt::Display for DirId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Content of `data-dir`, except for its journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) dir: DirId,
    /// New at each start.
    pub(crate) session: [u8; 16],
    /// Start number, incremented durably at each start.
    pub(crate) start: StartNumber,
    /// The newest version of the formats that the directory may contain. It is also the version of the file: so a build
    /// that does not know the formats refuses the directory, instead of taking healthy logs for damaged ones.
    pub(crate) format: u16,
}

impl Identity {
    fn payload(&self) -> Vec<u8> {
        let mut payload = [self.dir.into_bytes(), self.session].concat();
        payload.extend_from_slice(&self.start.get().to_le_bytes());
        payload
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        small_file::wrap(IDENTITY_KIND, self.format, &self.payload())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let (format, payload) =
            small_file::unwrap_versioned(IDENTITY_KIND, COMPACTION_FORMAT, bytes)?;
        let mut fields = Fields::new(payload);
        let has_start = format != FIRST_FORMAT || payload.len() != WITHOUT_START_BYTES;
        let identity = Self {
            dir: DirId::from_bytes(fields.bytes16()?),
            session: fields.bytes16()?,
            start: StartNumber::new(if has_start { fields.u64()? } else { 0 }),
            format,
        };
        fields.finish()?;
        Ok(identity)
    }
}

/// The journal whose entries count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NamedJournal {
    pub(crate) id: JournalId,
    /// The logs for which they count; empty for all.
    pub(crate) logs: BTreeSet<LogKey>,
    /// Whether it may have blocks that were written while others were in flight.
    pub(crate) may_overlap: bool,
}

/// Content of `data-dir`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) identity: Identity,
    /// Only with [`COMPACTION_FORMAT`].
    pub(crate) journal: Option<NamedJournal>,
}

impl Stored {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let Some(journal) = &self.journal else {
            return self.identity.encode();
        };
        let mut payload = self.identity.payload();
        payload.extend_from_slice(&journal.id);
        let count = u32::try_from(journal.logs.len()).expect("partitions fit 32 bits");
        payload.extend_from_slice(&count.to_le_bytes());
        for (topic, partition) in &journal.logs {
            payload.extend_from_slice(&topic.into_bytes());
            payload.extend_from_slice(&partition.get().to_le_bytes());
        }
        let version = if journal.may_overlap {
            OVERLAP_FORMAT
        } else {
            JOURNAL_FORMAT
        };
        small_file::wrap(IDENTITY_KIND, version, &payload)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, SmallFileError> {
        let (version, payload) =
            small_file::unwrap_versioned(IDENTITY_KIND, OVERLAP_FORMAT, bytes)?;
        if version < JOURNAL_FORMAT {
            let (identity, journal) = (Identity::decode(bytes)?, None);
            return Ok(Self { identity, journal });
        }
        let mut fields = Fields::new(payload);
        let identity = Identity {
            dir: DirId::from_bytes(fields.bytes16()?),
            session: fields.bytes16()?,
            start: StartNumber::new(fields.u64()?),
            format: COMPACTION_FORMAT,
        };
        let (id, mut logs) = (fields.bytes16()?, BTreeSet::new());
        for _ in 0..fields.u32()? {
            let topic = TopicId::from_bytes(fields.bytes16()?);
            logs.insert((topic, PartitionId::new(fields.u32()?)));
        }
        fields.finish()?;
        let journal = Some(NamedJournal {
            id,
            logs,
            may_overlap: version == OVERLAP_FORMAT,
        });
        Ok(Self { identity, journal })
    }

    /// Reads the file of a directory; `None` if there is none.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, OpenError> {
        let path = dir.join(layout::IDENTITY);
        let stored = small_file::read_all(disk, &path)?.map(|bytes| {
            Self::decode(&bytes).map_err(|error| OpenError::Identity {
                path,
                reason: why_refused(&bytes, &error),
            })
        });
        stored.transpose()
    }

    fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), IoError> {
        small_file::replace_and_reserve(disk, &dir.join(layout::IDENTITY), &self.encode())
    }
}

/// The state of a log when it was closed in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClosedLog {
    pub(crate) log_start: Offset,
    pub(crate) end: Offset,
    /// The last segment of the log, and its size. The log end and zero if the log has no records.
    pub(crate) last_segment: Offset,
    pub(crate) last_segment_bytes: u64,
}

impl ClosedLog {
    pub(crate) fn new(log_start: Offset, end: Offset, last: Option<&Arc<Segment>>) -> Self {
        Self {
            log_start,
            end,
            last_segment: last.map_or(end, |last| last.base),
            last_segment_bytes: last.map_or(0, |last| last.log_bytes()),
        }
        .without_trimmed_segment()
    }

    /// A log without records is described by its offsets alone. A crash may bring back a segment that was trimmed, and
    /// any later recovery may remove it again, so its presence says nothing about how the log was closed.
    fn without_trimmed_segment(mut self) -> Self {
        if self.log_start == self.end {
            self.last_segment = self.end;
            self.last_segment_bytes = 0;
        }
        self
    }
}

/// Content of `clean-shutdown`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ClosedLogs {
    pub(crate) logs: HashMap<(TopicId, PartitionId), ClosedLog>,
}

impl ClosedLogs {
    pub(crate) fn encode(&self, identity: &Identity) -> Vec<u8> {
        let mut payload = Vec::with_capacity(36 + self.logs.len() * 52);
        payload.extend_from_slice(&identity.dir.into_bytes());
        payload.extend_from_slice(&identity.session);
        let count = u32::try_from(self.logs.len()).expect("partitions fit 32 bits");
        payload.extend_from_slice(&count.to_le_bytes());
        for ((topic, partition), log) in &self.logs {
            payload.extend_from_slice(&topic.into_bytes());
            payload.extend_from_slice(&partition.get().to_le_bytes());
            for offset in [log.log_start, log.end, log.last_segment] {
                payload.extend_from_slice(&offset.get().to_le_bytes());
            }
            payload.extend_from_slice(&log.last_segment_bytes.to_le_bytes());
        }
        small_file::wrap(MARKER_KIND, VERSION, &payload)
    }

    /// The first log that has obviously changed since it was closed: its last segment is missing or too short.
    pub(crate) fn first_missing(&self, disk: &dyn Disk, dir: &Path) -> Option<PathBuf> {
        self.logs.iter().find_map(|((topic, partition), log)| {
            let dir = dir.join(layout::partition_dir_name(*topic, *partition));
            let is_long_enough = |name: SegmentName| {
                let last = layout::segment_path(&dir, name, SegmentFileKind::Log);
                let bytes = disk.file_bytes(&last);
                bytes.is_ok_and(|bytes| bytes >= log.last_segment_bytes)
            };
            // The last segment may be a compacted one. Only then must the directory be listed.
            let is_compacted = || {
                let names = disk.segments_in(&dir).unwrap_or_default().into_iter();
                let mut last = names.filter(|name| name.base == log.last_segment);
                last.any(is_long_enough)
            };
            let is_there = log.last_segment_bytes == 0
                || is_long_enough(log.last_segment.into())
                || is_compacted();
            (!is_there).then_some(dir)
        })
    }

    /// Reads a marker; it is valid only for this directory and session.
    pub(crate) fn decode(bytes: &[u8], identity: &Identity) -> Result<Self, SmallFileError> {
        let mut fields = Fields::new(small_file::unwrap(MARKER_KIND, VERSION, bytes)?);
        let (directory, session) = (fields.bytes16()?, fields.bytes16()?);
        let is_ours = directory == identity.dir.into_bytes() && session == identity.session;
        require(mutate!(is_ours, MarkerByExistence => true))?;
        let mut logs = HashMap::new();
        for _ in 0..fields.u32()? {
            let topic = TopicId::from_bytes(fields.bytes16()?);
            let partition = PartitionId::new(fields.u32()?);
            let log = ClosedLog {
                log_start: Offset::new(fields.u64()?),
                end: Offset::new(fields.u64()?),
                last_segment: Offset::new(fields.u64()?),
                last_segment_bytes: fields.u64()?,
            };
            // The marker of an older version may name a trimmed segment.
            let log = log.without_trimmed_segment();
            logs.insert((topic, partition), log);
        }
        fields.finish()?;
        Ok(Self { logs })
    }
}

/// A session that has begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Begun {
    pub(crate) identity: Identity,
    /// The identity in the previous session; `None` in a new directory.
    pub(crate) before: Option<Identity>,
    /// The state of the logs, if the previous session was closed in order.
    pub(crate) closed: Option<ClosedLogs>,
    /// The journal that the previous session left.
    pub(crate) journal: Option<NamedJournal>,
}

impl Begun {
    pub(crate) fn stored(&self) -> Stored {
        Stored {
            identity: self.identity,
            journal: self.journal.clone(),
        }
    }
}

/// Begins a session: reads or creates the identity, checks and removes the marker, and makes the new session durable.
/// `take_over` is called before anything is changed.
pub(crate) fn begin_session(
    disk: &dyn Disk,
    dir: &Path,
    take_over: impl FnOnce(&Begun) -> Result<(), IoError>,
) -> Result<Begun, OpenError> {
    let marker_path = dir.join(layout::CLEAN_SHUTDOWN);
    let stored = Stored::read(disk, dir)?;
    let old = stored.as_ref().map(|stored| stored.identity);
    let marker = small_file::read_all(disk, &marker_path)?;
    let warn = |error: &SmallFileError| {
        tracing::warn!(path = %marker_path.display(), %error, "clean-shutdown marker is not believed");
    };
    let both = old.as_ref().zip(marker.as_ref());
    let closed =
        both.and_then(|(old, bytes)| ClosedLogs::decode(bytes, old).inspect_err(warn).ok());
    let begun = Begun {
        identity: Identity {
            dir: old.map_or_else(DirId::random, |old| old.dir),
            session: DirId::random().into_bytes(),
            start: old.map_or(StartNumber::FIRST, |old| old.start.next()),
            format: old.map_or(FIRST_FORMAT, |old| old.format),
        },
        before: old,
        closed,
        journal: stored.and_then(|stored| stored.journal),
    };
    take_over(&begun)?;
    if marker.is_some() {
        disk.remove_file(&marker_path)
            .map_err(IoError::on("remove", &marker_path))?;
    }
    // This syncs the directory, which also makes the removal of the marker durable.
    begun.stored().write(disk, dir)?;
    Ok(begun)
}

/// Why `data-dir` with these bytes cannot be used, and the remedy.
fn why_refused(bytes: &[u8], error: &SmallFileError) -> String {
    let reason = match small_file::unwrap_versioned(IDENTITY_KIND, u16::MAX, bytes) {
        Ok((version, _)) if version > OVERLAP_FORMAT => format!(
            "the directory has version {version} of the formats, and this build reads {FIRST_FORMAT} to \
             {OVERLAP_FORMAT}; start it with the build that used it last, or a later one"
        ),
        Ok((version, payload)) => format!(
            "no release writes version {version} of this file with a payload of {} bytes; start the directory with \
             the build that used it last",
            payload.len()
        ),
        Err(_) => format!(
            "the file is damaged ({error}); restore the whole directory from a copy, or start this broker with \
             an empty data directory at its old address, and it fetches its replicas from the other brokers"
        ),
    };
    format!("{reason}. Nothing was changed")
}

/// Writes the marker of an orderly close.
pub(crate) fn mark_clean(
    disk: &dyn Disk,
    dir: &Path,
    identity: &Identity,
    closed: &ClosedLogs,
) -> Result<(), IoError> {
    let path = dir.join(layout::CLEAN_SHUTDOWN);
    small_file::replace(disk, &path, &closed.encode(identity))
}

impl Engine {
    /// Changes `data-dir`, durably. After an error the file has its old content or the new one.
    pub(crate) fn update_identity(&self, change: impl FnOnce(&mut Stored)) -> Result<(), IoError> {
        let mut stored = self.stored.lock();
        let mut changed = stored.clone();
        change(&mut changed);
        changed.write(self.disk(), self.dir())?;
        *stored = changed;
        Ok(())
    }

    /// Allows the engine to write the formats of compaction and of transactions. Builds that do not know them refuse the directory from then
    /// on. Cheap if the directory has these formats already.
    ///
    /// # Errors
    /// The disk is full or failing: the engine goes on with the old formats.
    pub fn allow_compaction(&self) -> Result<(), StorageError> {
        if self.shared.format() < COMPACTION_FORMAT {
            self.update_identity(|stored| stored.identity.format = COMPACTION_FORMAT)?;
            self.shared.set_format(COMPACTION_FORMAT);
        }
        Ok(())
    }

    /// The start number of this start.
    #[must_use]
    pub fn start_number(&self) -> StartNumber {
        self.stored.lock().identity.start
    }

    /// Sets the start number to the successor of `registered`, durably. For a running process that learns that the
    /// cluster knows a start that is not earlier than its own: the directory was copied, or restored from a backup.
    ///
    /// The directory then lacks everything that was written since the copy was made. So the record of its last
    /// incarnation and the list of known logs are removed first: later starts must not attest that it is complete either.
    ///
    /// # Errors
    /// The disk is full or failing: the start number is unchanged.
    pub fn take_start_after(&self, registered: StartNumber) -> Result<StartNumber, StorageError> {
        let next = registered.next();
        self.forget(&mut self.known_logs.lock())?;
        crate::log::trim::remove_if_there(self.disk(), &self.dir().join(layout::BROKER_EPOCH))?;
        // This also syncs the directory, and with it the removal.
        self.update_identity(|stored| stored.identity.start = next)?;
        Ok(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::disk::FsDisk;

    fn begin(dir: &Path) -> Result<Begun, OpenError> {
        begin_session(&FsDisk, dir, |_| Ok(()))
    }

    #[test]
    fn a_clean_shutdown_marker_is_valid_only_for_the_next_start() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let first = begin(path).unwrap();
        assert_eq!(first.closed, None, "a new directory was not closed");
        let log = ClosedLog {
            log_start: Offset::new(1),
            end: Offset::new(9),
            last_segment: Offset::new(4),
            last_segment_bytes: 400,
        };
        let key = (TopicId::random(), PartitionId::new(1));
        let logs = HashMap::from([(key, log)]);
        let logs = ClosedLogs { logs };
        mark_clean(&FsDisk, path, &first.identity, &logs).unwrap();
        let marker = std::fs::read(path.join(layout::CLEAN_SHUTDOWN)).unwrap();
        let second = begin(path).unwrap();
        assert_eq!(second.closed, Some(logs));
        assert_eq!(second.before, Some(first.identity));
        assert_eq!(second.identity.dir, first.identity.dir);
        assert_eq!(first.identity.start, StartNumber::FIRST);
        assert_eq!(second.identity.start, StartNumber::new(2));
        assert!(!path.join(layout::CLEAN_SHUTDOWN).exists());
        // Simulates a restored marker.
        std::fs::write(path.join(layout::CLEAN_SHUTDOWN), marker).unwrap();
        assert_eq!(begin(path).unwrap().closed, None);
        assert_eq!(begin(path).unwrap().closed, None, "and no marker at all");
    }

    #[test]
    fn the_identity_file_uses_format_version_3_only_if_it_references_a_journal() {
        let identity = Identity {
            dir: DirId::from_bytes([1; 16]),
            session: [2; 16],
            start: StartNumber::new(3),
            format: COMPACTION_FORMAT,
        };
        let mut payload = [&[1u8; 16][..], &[2; 16], &3u64.to_le_bytes()].concat();
        let without = small_file::wrap(*b"HWid", 2, &payload);
        payload.extend([&[4u8; 16][..], &[1, 0, 0, 0], &[5; 16], &[6, 0, 0, 0]].concat());
        let with = small_file::wrap(*b"HWid", 3, &payload);
        let logs = BTreeSet::from([(TopicId::from_bytes([5; 16]), PartitionId::new(6))]);
        let named = NamedJournal {
            id: [4; 16],
            logs,
            may_overlap: false,
        };
        for (journal, bytes) in [(None, without), (Some(named), with)] {
            let stored = Stored { identity, journal };
            assert_eq!(stored.encode(), bytes);
            assert_eq!(Stored::decode(&bytes), Ok(stored));
        }
    }

    #[test]
    fn startup_fails_on_a_corrupt_identity_file() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(layout::IDENTITY), b"something else").unwrap();
        let error = begin(dir.path()).unwrap_err();
        assert!(matches!(error, OpenError::Identity { .. }), "{error}");
    }

    #[test]
    fn a_clean_shutdown_marker_is_accepted_with_a_version_1_identity_file() {
        let dir = tempfile::tempdir().unwrap();
        let bytes = small_file::wrap(IDENTITY_KIND, 1, &[[7u8; 16], [8; 16]].concat());
        let old = Identity::decode(&bytes).unwrap();
        std::fs::write(dir.path().join(layout::IDENTITY), bytes).unwrap();
        mark_clean(&FsDisk, dir.path(), &old, &ClosedLogs::default()).unwrap();
        let begun = begin(dir.path()).unwrap();
        assert_eq!(begun.identity.dir, DirId::from_bytes([7; 16]));
        assert_eq!(begun.identity.start, StartNumber::FIRST);
        assert_eq!(begun.closed, Some(ClosedLogs::default()));
    }

    #[test]
    fn an_identity_file_of_unknown_format_gets_an_error_that_states_its_version() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(layout::IDENTITY);
        for (version, length, expected) in [
            (9, 40, "has version 9 of the formats"),
            (1, 36, "version 1 of this file with a payload of 36 bytes"),
            (3, 40, "version 3 of this file with a payload of 40 bytes"),
            (2, 32, "version 2 of this file with a payload of 32 bytes"),
        ] {
            let bytes = small_file::wrap(IDENTITY_KIND, version, &vec![1; length]);
            std::fs::write(&path, &bytes).unwrap();
            let error = begin(dir.path()).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
            assert_eq!(std::fs::read(&path).unwrap(), bytes);
        }
    }
}
