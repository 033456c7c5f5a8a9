//! The storage engine: the logs of a broker, in memory-mapped segment files.
//!
//! Synchronous, without network access and without a wall clock: times are passed in. The engine knows offsets, batches and
//! files, but no brokers, replicas or protocols. `docs/internals/DISK-FORMATS.md` specifies the file formats, and
//! `docs/internals/INVARIANTS-STORAGE.md` lists the invariants with the tests that check them.
//!
//! | module | has |
//! |---|---|
//! | `engine` | the logs of one data directory: opening, creating and deleting them, and the background threads |
//! | `log` | one partition: appends, reads, syncs, retention and truncation |
//! | `segment` | a file of batches, with its indexes and its seal |
//! | `producer` | idempotent producers: their state, its snapshots and its budget of memory |
//! | `journal` | one sync for small appends to many logs |
//! | `compaction` | key compaction: its passes, and the files that they leave |
//! | `recovery` | opening a log after a crash, and verifying and repairing it later |
//! | `data_dir` | the directory's identity and layout, and how its last run ended |
//! | `io` | the file system, real or simulated; memory maps, with all `unsafe` code; the scheduler of the disk |
//!
//! # Terms
//!
//! - A *start* is one start of the broker, including the recovery of its logs. The first offset of a log is always called the
//!   *log start*, and the offset after its last record is the *log end*.
//! - An *engine session* is one opening of a data directory. It lasts until a crash or an *orderly close*, which syncs all logs
//!   and records their state. An *incarnation* is one run of a broker under one broker epoch.
//! - A *kill* ends the process but not the machine, so the page cache survives. Data is *durable* if it also survives a power
//!   loss.
//! - The *active segment* receives the appends. A *roll* finishes it and begins the next one. The finished segment then gets a
//!   *seal*, a small file with its length and checksums.
//! - Everything before the *recovery point* of a log is known to be synced. The log stores that point in its *checkpoint*,
//!   which is in a file of its *own* or in one that all logs *share*.
//! - A *round* syncs the segments of many logs at once, in place of the journal.
//! - A *torn tail* is an incomplete write that a crash has left at the end of a file. It is expected, and recovery removes it.
//!   *Damage* is a loss or change of bytes that had been synced.
//! - The broker does not use a log that is *offline*. Such a log is *set aside* when its directory is renamed, and the replica is
//!   *rebuilt* when a new log is filled from the leader. An *only copy* is a replica that no other could replace.
//! - A log is *trimmed* at its start and *truncated* at its end. It is *restarted* when it is emptied and continues at another
//!   offset, which has nothing to do with a restart of the broker.
//! - A *build* is a version of the `highwater` program.
//!
//! This crate is internal, and can change in any release.

#[cfg(not(target_os = "linux"))]
compile_error!(
    "the Highwater broker and the `highwater` command need Linux; on other systems, run them in a container or a \
     virtual machine. The crate `highwater-client` also builds on macOS and Windows"
);

pub mod compaction;
pub mod data_dir;
pub mod engine;
mod error;
#[cfg(feature = "testing")]
pub mod fuzzing;
pub mod io;
pub mod journal;
pub mod log;
pub mod mutant;
pub mod producer;
pub mod recovery;
pub mod segment;

pub use compaction::{Compaction, CompactionInput, CompactionReport, CompactionStep, Dirt};
pub use data_dir::clean_marker::forget_closed_log;
pub use data_dir::session::{Doubt, SessionEvidence};
pub use engine::background::DurableCallback;
pub use engine::changes::Changes;
pub use engine::options::{Background, CompactionOptions, Durability, EngineOptions, LogOptions};
pub use engine::stats::{EngineStats, SYNC_LATENCY_BOUNDS_US};
pub use engine::{DirectoryLock, Engine, OpenResult, OpenedLog, RecoveryProgress};
pub use error::{
    AppendError, Damage, DamageKind, IoError, OfflineReason, OpenError, ReadError, StorageError,
    is_transient,
};
pub use io::scheduler::{DiskStats, Work, WorkStats};
pub use io::shrink::keep_whole;
pub use io::small_file::SmallFileError;
pub use journal::Gathering;
pub use log::append::Appended;
pub use log::epoch_checkpoint::{EpochCache, EpochEnd};
pub use log::health::LogHealth;
pub use log::partition_meta::{PartitionMeta, name_topic};
pub use log::read::{LOOKUP_BYTES_MAX, ReadSlice, newest_time_from, record_at_time};
pub use log::read_damage::Recheck;
pub use log::retention::RetentionOutcome;
pub use log::transactions::AbortedTransaction;
pub use log::{Log, Position};
pub use producer::guards::Guard;
pub use producer::state::{MarkerError, OpenTransaction, SequenceError};
pub use producer::tracking::{IdempotentAppend, Permission, ProducersAt};
pub use recovery::RecoveryReport;
pub use recovery::scrub::{
    ScrubNext, ScrubRound, ScrubStep, SealedSegment, SegmentKey, SegmentScrub,
};
pub use segment::file_range::FileRange;
pub use segment::is_untimed;
pub use segment::seal::{LogChecksum, RunningChecksum, Seal};
pub use segment::waits::without_waiting;

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod testing;
