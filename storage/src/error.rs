//! Error types: one for each family of operations, with the numbers that explain the error.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use highwater_protocol::control_batch::ControlError;
use highwater_protocol::ids::{LeaderEpoch, Offset, ProducerId};
use highwater_protocol::record_batch::BatchError;
use thiserror::Error;

use crate::producer::guards::Guard;
use crate::producer::state::{MarkerError, SequenceError};

/// An I/O operation that failed, and its file.
#[derive(Debug, Error)]
#[error("cannot {action} {path}: {source}")]
pub struct IoError {
    /// The operation, as a verb: "sync", "create".
    pub action: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The error of the operating system.
    #[source]
    pub source: io::Error,
}

impl IoError {
    /// Wraps an error of the operating system; for use with `map_err`.
    pub(crate) fn on<'a>(
        action: &'static str,
        path: &'a Path,
    ) -> impl FnOnce(io::Error) -> Self + 'a {
        move |source| Self {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// An error that did not come from the operating system, as text.
    pub(crate) fn other(action: &'static str, path: &Path, error: &dyn Display) -> Self {
        Self::on(action, path)(io::Error::other(error.to_string()))
    }

    /// Whether the disk, or its quota, is full. Passes when space is freed.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        is_disk_full(&self.source)
    }

    /// Whether the process or the machine lacked some resource while a file was being opened. The operation was not
    /// attempted, so it is not known to have failed.
    pub(crate) fn is_shortage(&self) -> bool {
        // A write-back can fail for lack of memory. The kernel reports that once, so a second sync would prove nothing.
        let has_failed = self.action == "sync" && self.source.raw_os_error() == Some(libc::ENOMEM);
        is_short(&self.source) && !has_failed
    }

    /// See [`is_transient`].
    #[must_use]
    pub fn is_transient(&self) -> bool {
        is_transient(&self.source)
    }
}

/// Whether a file operation failed for lack of a resource: space, file descriptors or memory. It may be retried later.
#[must_use]
pub fn is_transient(error: &io::Error) -> bool {
    is_disk_full(error) || is_short(error)
}

fn is_short(error: &io::Error) -> bool {
    let code = error.raw_os_error();
    matches!(code, Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM))
}

/// Whether the error means that there is no space left.
pub(crate) fn is_disk_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Why a log accepts no appends until it is opened again.
#[derive(Debug, Error)]
pub enum OfflineReason {
    /// A sync failed. The data may be lost although it is still readable. A second sync would report success and prove
    /// nothing, so none is attempted.
    #[error("a sync failed and is never retried: {0}")]
    SyncFailed(#[source] IoError),
    /// The files are in a state that this process cannot repair.
    #[error("an operation failed half-way: {0}")]
    Io(#[source] IoError),
    /// Durable data is damaged.
    #[error("{0}")]
    Damaged(#[source] Damage),
    /// This damage was found while the log had no other copy, and now it has one.
    #[error("{0}")]
    DamagedBefore(String),
    /// An append ended between storing its bytes and publishing the log end, which only a bug can cause.
    #[error("an append was interrupted half-way")]
    Interrupted,
    /// The log was deleted.
    #[error("the log was deleted")]
    Deleted,
    /// The log was set aside; another one takes its place.
    #[error("the log was set aside")]
    SetAside,
    /// The engine was closed.
    #[error("the storage engine was closed")]
    Closed,
}

/// Durable bytes have changed. Nothing is truncated or deleted because of it.
#[derive(Debug, Error)]
#[error("damaged below the recovery point {recovery_point}: {file} at byte {position}: {kind}")]
pub struct Damage {
    /// The file.
    pub file: PathBuf,
    /// The position in the file.
    pub position: u64,
    /// The offset expected at that position.
    pub offset: Offset,
    /// Everything before this offset was synced.
    pub recovery_point: Offset,
    /// What is wrong.
    #[source]
    pub kind: DamageKind,
}

/// What is wrong with a batch or a file.
#[derive(Debug, Error)]
pub enum DamageKind {
    /// The batch fails verification.
    #[error("{0}")]
    Batch(#[source] BatchError),
    /// The control batch cannot be read.
    #[error("{0}")]
    Control(#[source] ControlError),
    /// The base offset of the batch does not follow from the previous batch.
    #[error("the batch has base offset {found} where {expected} follows")]
    OffsetGap {
        /// Next offset after the previous batch.
        expected: Offset,
        /// Base offset of the batch.
        found: Offset,
    },
    /// The leader epoch of the batch is older than that of the previous batch.
    #[error("the batch has leader epoch {found} after {previous}")]
    EpochWentBack {
        /// Epoch of the previous batch.
        previous: LeaderEpoch,
        /// Epoch of the batch.
        found: LeaderEpoch,
    },
    /// The leader epoch of the batch is not the one that the log has for its offset.
    #[error("the batch has leader epoch {found} where the log has {expected}")]
    OtherEpoch {
        /// Epoch of the offset.
        expected: LeaderEpoch,
        /// Epoch of the batch.
        found: LeaderEpoch,
    },
    /// The batch has no leader epoch.
    #[error("the batch has no leader epoch")]
    EpochMissing,
    /// The file is too short.
    #[error("the file has {found} bytes where {expected} had been synced")]
    FileTooShort {
        /// Expected length.
        expected: u64,
        /// Actual length.
        found: u64,
    },
    /// A segment is missing.
    #[error("the segment that holds offset {expected} is missing")]
    SegmentMissing {
        /// First missing offset.
        expected: Offset,
    },
    /// The checksum of the file differs from that in its seal.
    #[error("the file has checksum {found:08x} where {expected:08x} was sealed")]
    SealChecksum {
        /// Checksum in the seal.
        expected: u32,
        /// Actual checksum.
        found: u32,
    },
    /// A small file without which the log cannot be interpreted is invalid.
    #[error("{0}")]
    SmallFile(#[source] crate::io::small_file::SmallFileError),
    /// The bytes cannot be read from the disk.
    #[error("unreadable: {0}")]
    Unreadable(#[source] io::Error),
}

/// Failure of an append. Nothing was appended.
#[derive(Debug, Error)]
pub enum AppendError {
    /// The disk is full. Retriable: appends succeed again when space is freed.
    #[error("disk full: {path} needs {bytes} more bytes")]
    DiskFull {
        /// The file that could not grow.
        path: PathBuf,
        /// Number of bytes requested.
        bytes: u64,
    },
    /// The log is offline until it is opened again.
    #[error("the log is offline: {reason}")]
    Offline {
        /// The reason.
        reason: Arc<OfflineReason>,
    },
    /// The input is not a sequence of whole, valid batches.
    #[error("not a sequence of whole record batches: {0}")]
    Batch(#[from] BatchError),
    /// The input contains no batch.
    #[error("there is no batch to append")]
    Empty,
    /// A replicated batch does not start at the log end.
    #[error("the batch starts at offset {found} but the log ends at {expected}")]
    NotContiguous {
        /// Log end, or end of the previous batch.
        expected: Offset,
        /// Base offset of the batch.
        found: Offset,
    },
    /// The leader epoch of the batch is older than the latest one in the log.
    #[error("the batch has leader epoch {found} but the log is at {latest}")]
    EpochWentBack {
        /// Latest epoch of the log.
        latest: LeaderEpoch,
        /// Epoch of the batch.
        found: LeaderEpoch,
    },
    /// A replicated batch has no leader epoch.
    #[error("the batch has no leader epoch")]
    EpochMissing,
    /// The input is larger than a segment can ever be.
    #[error("{bytes} bytes in one append are more than the {bytes_max} that fit in a segment")]
    TooLarge {
        /// Size of the input.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
    },
    /// The log has run out of offsets.
    #[error("the log has no more offsets")]
    OffsetsExhausted,
    /// The batch is rejected because of the sequence numbers of its idempotent producer.
    #[error(transparent)]
    Sequence(#[from] SequenceError),
    /// The batch begins a transaction here. The coordinator must add the partition to it, then the batch can be appended
    /// with this guard.
    #[error("the partition is not part of the transaction of producer {producer} yet")]
    Unverified {
        /// The producer.
        producer: ProducerId,
        /// Permits the append, unless the transaction ends in the meantime.
        guard: Guard,
    },
    /// A transactional batch, and [`Engine::allow_compaction`](crate::Engine::allow_compaction) was not called yet: an older
    /// build would take its records for committed ones. Retriable.
    #[error("the data directory must not contain transactions yet")]
    FormatNotAllowed,
    /// The partition has as many open transactions as a leader allows: fewer if the broker remembers too many producers.
    /// Retriable.
    #[error("the partition has {open} open transactions already")]
    TooManyTransactions {
        /// The number of open transactions.
        open: usize,
    },
    /// The producer is new to the partition, and there is no capacity to remember it until others fall silent. Retriable.
    #[error(
        "a new producer must wait for memory: the partition remembers {known} producers, and their retries may still come"
    )]
    TooManyProducers {
        /// The number of producers that the partition remembers.
        known: usize,
    },
    /// The marker is outdated.
    #[error(transparent)]
    Marker(#[from] MarkerError),
    /// A control batch cannot be read.
    #[error(transparent)]
    Control(#[from] ControlError),
    /// A file operation failed; the log is unchanged.
    #[error(transparent)]
    Io(IoError),
}

impl AppendError {
    /// Whether the same append may succeed later without any repair of the log.
    #[must_use]
    pub const fn is_retriable(&self) -> bool {
        matches!(self, Self::DiskFull { .. })
    }

    /// Whether some resource was lacking: space, file descriptors or memory. The log is unchanged.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.is_retriable() || matches!(self, Self::Io(error) if error.is_transient())
    }
}

/// Failure of a read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The offset is not in the log.
    #[error("offset {requested} is outside of the log, which holds {start}..{end}")]
    OutOfRange {
        /// The requested offset.
        requested: Offset,
        /// Log start.
        start: Offset,
        /// Log end, exclusive.
        end: Offset,
    },
    /// The log is offline.
    #[error("the log is offline: {0}")]
    Offline(Arc<OfflineReason>),
    /// The disk failed to read the bytes.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The bytes on disk are damaged.
    #[error(transparent)]
    Damaged(#[from] Damage),
}

impl ReadError {
    /// Whether some resource was lacking: file descriptors or memory.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Io(error) if error.is_transient())
    }
}

/// Failure of an operation on a log or on the data directory.
#[derive(Debug, Error)]
pub enum StorageError {
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
    /// The log is offline.
    #[error("the log is offline: {0}")]
    Offline(Arc<OfflineReason>),
    /// The log of this partition exists already.
    #[error("a log exists already at {path}")]
    AlreadyExists {
        /// Its directory.
        path: PathBuf,
    },
    /// The log of this partition does not exist.
    #[error("there is no log at {path}")]
    NotFound {
        /// The expected directory.
        path: PathBuf,
    },
    /// The offset is not in the log.
    #[error("offset {requested} is outside of the log, which holds {start}..{end}")]
    OutOfRange {
        /// The requested offset.
        requested: Offset,
        /// Log start.
        start: Offset,
        /// Log end, exclusive.
        end: Offset,
    },
    /// The epoch is older than the latest one.
    #[error("leader epoch {found} is older than {latest}, the latest of the log")]
    EpochWentBack {
        /// Latest epoch of the log.
        latest: LeaderEpoch,
        /// The rejected epoch.
        found: LeaderEpoch,
    },
}

impl StorageError {
    pub(crate) const fn out_of_range(requested: Offset, start: Offset, end: Offset) -> Self {
        Self::OutOfRange {
            requested,
            start,
            end,
        }
    }

    /// Whether the disk is full: the operation may be retried when space is freed.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io(error) if error.is_disk_full())
    }

    /// Whether the log is healthy and the same call may succeed later: the disk is full, or the process has run out of
    /// file descriptors or memory.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Io(error) if error.is_transient())
    }
}

/// Why a data directory, or one log in it, could not be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Another process uses the directory.
    #[error("{path} is in use by another process")]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// A file operation failed.
    #[error(transparent)]
    Io(#[from] IoError),
    /// Durable data is damaged. The files were left as they are.
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// Damage was found while the log was in use. The files were left as they are.
    #[error("{found} (found before this start, see {path})")]
    KnownDamage {
        /// The file that records the damage.
        path: PathBuf,
        /// The recorded damage.
        found: String,
    },
    /// The caller does not know this partition. Its files were left as they are.
    #[error("{path} belongs to no known partition; it was left as it is")]
    Unknown {
        /// The directory.
        path: PathBuf,
    },
    /// The file that names the partition is missing or unreadable.
    #[error("{path}: {reason}")]
    PartitionMeta {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        reason: String,
    },
    /// The directory was written by a newer version, or is not a data directory.
    #[error("{path}: {reason}")]
    Identity {
        /// The file that identifies the directory.
        path: PathBuf,
        /// What is wrong with the file.
        reason: String,
    },
}

impl OpenError {
    /// Whether the files are not known to be damaged, and opening them may succeed later: the disk is full, or the
    /// process has run out of file descriptors or memory.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Io(error) if error.is_transient())
    }
}
