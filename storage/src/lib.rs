//! The storage engine: the logs of a broker, in memory-mapped segment files.
//!
//! Synchronous, without network access and without a clock: times are passed in. The engine knows offsets, batches and
//! files, but no brokers, replicas or protocols. `docs/internals/DISK-FORMATS.md` specifies the file formats, and
//! `docs/internals/INVARIANTS-STORAGE.md` lists the invariants with the tests that check them.
//!
//! - `engine`: a data directory with its logs; `background`: its threads; `identity`: its ids and the clean-shutdown
//!   marker; `session`: how its last incarnation ended; `known_logs`: which logs have existed in it; `set_aside`:
//!   damaged logs that are kept and not used; `creation` and `deletion`: of many logs at once
//! - `log`: one partition; `append`, `room`, `read`, `flush`, `trim` and `restart`: its operations; `retention`: what
//!   to delete, as a pure function; `trimmed`: the removal of the files
//! - `allowance`: the limit of the space that is allocated ahead; `changes`: tells periodic work whether any log has changed
//! - `scheduler`: which work may use the disk; `write_back` and `cold_read`: syncs and reads that wait for their turns
//! - `journal`: one sync for small appends to many logs
//! - `compaction`: key compaction: its passes, and the files that they leave
//! - `segment`: a file of batches; `tail`: its growth; `map`: its memory, with all `unsafe` code; `pages`: its arithmetic
//! - `offset_index`, `time_index`, `seal`, `checkpoint`, `epoch_checkpoint`, `producer_snapshot`, `partition_meta`: the
//!   other files; `small_file`: atomic replacement of small files; `durable_file`: the same for other crates; `layout`:
//!   file names; `links`: symbolic links; `pinned`: keeps paths in the directory that was locked;
//!   `modes`: keeps other users out
//! - `producer_state`: idempotent producers, as a pure state machine; `producer_tracking`: keeps it in step with a log;
//!   `producer_budget`: bounds its memory
//! - `recovery`: opens logs after a crash; `scan`: verifies batches; `verify` and `scrub`: verify them later
//! - `read_damage`: verifies what is read from the disk; `repair`: writes damaged indexes and seals again
//! - `header_checks`: checks the offsets of what is read from memory
//! - `doubts`: marks logs that open although the disk was wrong; `last_close`: what they are compared with
//! - `clean_marker`: takes a log out of the proof of an orderly close
//! - `fuzzing`: properties that hold for arbitrary bytes in these files
//! - `disk`: the interface to the file system; `sim_disk`: a simulated disk that loses power; `mutant`: rules that can
//!   be broken deliberately
//!
//! This crate is internal, and can change in any release.

#[cfg(not(target_os = "linux"))]
compile_error!(
    "the Highwater broker and the `highwater` command need Linux; on other systems, run them in a container or a \
     virtual machine. The crate `highwater-client` also builds on macOS and Windows"
);

mod aborted_index;
mod allowance;
mod append;
mod background;
pub mod ballast;
mod changes;
pub mod checkpoint;
mod clean_marker;
mod cold_read;
mod compaction;
mod creation;
mod deletion;
pub mod disk;
mod doubts;
pub mod durable_file;
mod engine;
mod epoch_checkpoint;
mod error;
mod file_range;
mod flush;
mod folios;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod guards;
mod header_checks;
mod identity;
mod inodes;
pub mod journal;
mod known_damage;
mod known_logs;
mod last_close;
pub mod layout;
pub mod links;
mod log;
pub mod lost_identity;
pub mod map;
pub mod modes;
mod mount;
pub mod mutant;
mod offset_index;
mod options;
mod pages;
pub mod parallel;
mod partition_meta;
pub mod pinned;
mod producer_budget;
mod producer_snapshot;
pub mod producer_state;
mod producer_tracking;
mod read;
mod read_damage;
mod recovery;
mod repair;
mod restart;
pub mod retention;
mod room;
mod scan;
mod scheduler;
mod scrub;
mod seal;
mod sealed_sum;
mod segment;
mod session;
mod set_aside;
mod shortage;
mod shrink;
#[cfg(feature = "testing")]
pub mod sim_disk;
mod small_file;
mod stats;
mod tail;
mod tail_file;
mod time_index;
mod transactions;
mod trim;
mod trimmed;
mod verify;
mod write_back;

pub use append::Appended;
pub use background::DurableCallback;
pub use changes::Changes;
pub use clean_marker::forget_closed_log;
pub use compaction::{Compaction, CompactionInput, CompactionReport, CompactionStep, Dirt};
pub use engine::{DirectoryLock, Engine, OpenResult, OpenedLog, RecoveryProgress};
pub use epoch_checkpoint::{EpochCache, EpochEnd};
pub use error::{
    AppendError, Damage, DamageKind, IoError, OfflineReason, OpenError, ReadError, StorageError,
    is_transient,
};
pub use file_range::FileRange;
pub use guards::Guard;
pub use journal::Gathering;
pub use log::{Log, LogHealth, Position};
pub use options::{Background, CompactionOptions, Durability, EngineOptions, LogOptions};
pub use partition_meta::PartitionMeta;
pub use producer_state::{MarkerError, OpenTransaction, SequenceError};
pub use producer_tracking::{IdempotentAppend, Permission, ProducersAt};
pub use read::{LOOKUP_BYTES_MAX, ReadSlice, newest_time_from, record_at_time};
pub use read_damage::Recheck;
pub use recovery::RecoveryReport;
pub use scheduler::{DiskStats, Work, WorkStats};
pub use scrub::{ScrubNext, ScrubRound, ScrubStep, SealedSegment, SegmentKey, SegmentScrub};
pub use seal::{LogChecksum, RunningChecksum, Seal};
pub use segment::is_untimed;
pub use session::{Doubt, SessionEvidence};
pub use shrink::keep_whole;
pub use small_file::SmallFileError;
pub use stats::{EngineStats, SYNC_LATENCY_BOUNDS_US};
pub use transactions::AbortedTransaction;
pub use trim::RetentionOutcome;

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod testing;
