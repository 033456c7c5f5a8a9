//! The Raft log, stored as a log of our storage engine. Every entry is one batch with one record;
//! the batch's offset is the entry's index, and its leader epoch is the entry's term.
//!
//! One thread writes all entries and votes in the order of the requests (`log_writer`). A durable
//! entry of a term therefore implies a durable vote of that term.
//!
//! openraft would go on while entries are synced, but here an append holds its task up until they are durable. So a node
//! never applies an entry that it may still lose, and a commit index beyond the end of the log proves a loss. A leader whose
//! disk hangs also sends no heartbeats, so that the others replace it.

use std::ops::{Bound, RangeBounds};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use highwater_protocol::codec::DecodeError;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, QuorumGeneration, TopicId, TopicName};
use highwater_protocol::record::{RecordError, RecordIter, RecordLimits};
use highwater_protocol::record_batch::{BatchError, Batches, verify_batch};
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::io::durable_file::DurableFileError;
use highwater_storage::log::cold_read;
use highwater_storage::{
    Durability, Engine, Log, LogOptions, PartitionMeta, ReadError, StorageError as DiskError,
};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt, LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use thiserror::Error;

use super::io_retry::IoRetry;
use super::log_writer::{Job, LogWriter};
use super::state_files::StateFiles;
use super::types::{Entry, LogId, TypeConfig, Vote, raft_id};
use super::wire::{decoded, entry_in};
use super::{floor, purge_mark};

/// Name in the metadata of the log's directory. It is not a valid topic name, so clients cannot
/// create it.
const RAFT_LOG_NAME: &str = "__metadata";

/// Maximum size of one read for replication, if it has more than one entry.
const READ_BYTES: usize = 1 << 20;

/// A fixed id that is no valid v4 UUID.
pub const RAFT_TOPIC: TopicId = TopicId::from_bytes(*b"highwater-raft\0\0");

/// The partition with the Raft log of a generation of the quorum. The random part names it: two quorums that were
/// recovered independently have the same number, and a node may have had a part in both.
pub fn raft_partition(generation: QuorumGeneration) -> PartitionMeta {
    PartitionMeta {
        topic_id: RAFT_TOPIC,
        topic: TopicName::new(RAFT_LOG_NAME).expect("the name follows the rule"),
        partition: PartitionId::new(generation.random()),
    }
}

/// Whether a partition is the Raft log of any generation. The logs of earlier generations are kept,
/// but not used.
pub fn is_raft(meta: &PartitionMeta) -> bool {
    meta.topic_id == RAFT_TOPIC
}

/// The options of the Raft log.
pub fn raft_log_options() -> LogOptions {
    LogOptions {
        segment_bytes: 8 << 20,
        durability: Durability::Synced,
        retention_ms: None,
        retention_bytes: None,
        // On a full disk, this is the space for the vote without which the broker cannot start.
        frees_space_at_open: true,
        ..LogOptions::default()
    }
}

/// The reason why the Raft log cannot be used. Without it a broker must not serve metadata.
#[derive(Debug, Error)]
pub enum LogStoreError {
    /// The log could not be created or changed.
    #[error("metadata log: {0}")]
    Storage(#[from] DiskError),
    /// A state file beside the log cannot be used.
    #[error("metadata log: {0}")]
    File(#[from] DurableFileError),
    /// A file operation beside the log failed.
    #[error("metadata log: {0}")]
    Io(#[from] io::Error),
    /// The log cannot be read.
    #[error("metadata log: {0}")]
    Read(#[from] ReadError),
    /// A batch of the log is damaged.
    #[error("metadata log is damaged at index {index}: {source}")]
    Batch {
        /// Index of the damaged entry.
        index: u64,
        /// The damage.
        source: BatchError,
    },
    /// A record of the log is damaged.
    #[error("metadata log is damaged at index {index}: {source}")]
    Record {
        /// Index of the damaged entry.
        index: u64,
        /// The damage.
        source: RecordError,
    },
    /// An entry is damaged, or its format is newer than this build.
    #[error("entry {index} of the metadata log cannot be decoded: {source}")]
    Decode {
        /// Index of the entry.
        index: u64,
        /// The reason.
        source: DecodeError,
    },
    /// An entry has the index or term of another one.
    #[error("entry {index} of the metadata log has the index or term of another entry")]
    Misplaced {
        /// Index of the entry.
        index: u64,
    },
    /// The vote, the log and the state files contradict each other.
    #[error("the metadata log is incomplete: {0}")]
    Lost(String),
}

impl LogStoreError {
    fn is_transient(&self) -> bool {
        match self {
            Self::Read(error) => error.is_transient(),
            Self::Storage(error) => error.is_transient(),
            _ => false,
        }
    }

    /// Whether a file is wrong, as opposed to an operation that failed.
    pub(super) fn is_damage(&self) -> bool {
        match self {
            Self::Storage(_) | Self::Io(_) => false,
            Self::File(error) => matches!(error, DurableFileError::Damaged { .. }),
            Self::Read(error) => !error.is_transient(),
            Self::Batch { .. }
            | Self::Record { .. }
            | Self::Decode { .. }
            | Self::Misplaced { .. }
            | Self::Lost(_) => true,
        }
    }
}

/// The log store. Clones share the log, and also serve as readers.
#[derive(Clone)]
pub(crate) struct LogStore {
    inner: Arc<Inner>,
    writer: LogWriter,
    led_in: Option<u64>,
    floor: Option<LogId>,
    lacks_committed: bool,
}

impl fmt::Debug for LogStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogStore")
            .field("log", &self.inner.log)
            .finish_non_exhaustive()
    }
}

/// State that readers and writer share.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) log: Arc<Log>,
    pub(super) files: StateFiles,
    pub(super) state: Mutex<State>,
}

/// The state that is available without reading the log. Only the writer changes it.
#[derive(Debug, Clone)]
pub(super) struct State {
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    /// The last entry, if the log has any.
    pub(super) last: Option<LogId>,
    pub(super) committed: Option<LogId>,
}

/// Closes a directory of the metadata to the other users of the machine: it has the keys of passwords. Some file systems have
/// no modes, which is no reason not to start.
fn keep_private(dir: &Path) {
    if let Err(error) = std::fs::set_permissions(reach(dir), std::fs::Permissions::from_mode(0o700))
    {
        tracing::warn!(dir = %dir.display(), %error, "other users may be able to read the metadata");
    }
}

impl LogStore {
    /// Opens the store of node `me` for this generation of the quorum. The log must be open in the
    /// engine; `dir` has the state files. Missing files are detected by comparing them with each
    /// other.
    pub(crate) fn open(
        engine: &Arc<Engine>,
        dir: &Path,
        (me, generation): (NodeId, QuorumGeneration),
    ) -> Result<Self, LogStoreError> {
        let (files, committed) = StateFiles::open(Arc::clone(engine), dir)?;
        let mut vote = files.vote()?;
        let mut led_in = None;
        if let Some(vote) = vote
            .as_mut()
            .filter(|vote| vote.leader_id.node_id == raft_id(me))
        {
            // A leadership ends with its process, and the node can vote for a successor at once (`resignation`). Entries of
            // the term that are in the log but not applied may have been decided on an older image. In a new term they are ignored.
            led_in = vote.committed.then_some(vote.leader_id.term);
            vote.committed = false;
        }
        let partition = raft_partition(generation);
        let log = engine.log(&partition);
        let start = log.as_ref().map_or(0, |log| log.log_start().get());
        let purged = purge_mark::read_or_mend(&files, dir, start)?;
        let log = match log {
            Some(log) => log,
            None if vote.is_none() && purged.is_none() => {
                engine.create_log(partition, raft_log_options())?
            }
            None => {
                let what = "the vote exists, but the log does not; a node without its log must not vote again";
                return Err(LogStoreError::Lost(what.to_owned()));
            }
        };
        let floor = floor::read(engine.disk(), dir)?;
        if let Some(leader) = floor.map(|floor| floor.leader_id)
            && vote.is_none_or(|vote| vote.leader_id < leader)
        {
            // Only now, because a vote without a log is refused.
            let raised = Vote::new(leader.term, leader.node_id);
            files.save_vote(&raised)?;
            vote = Some(raised);
        }
        keep_private(dir);
        keep_private(log.dir());
        if let Some(purged) = purged {
            finish_purge(&log, purged)?;
        }
        let inner = Inner {
            log,
            files,
            state: Mutex::new(State {
                vote,
                purged,
                last: None,
                committed,
            }),
        };
        inner.find_last()?;
        inner.check_found()?;
        // The check has lowered the commit index to the end of the log.
        let lacks_committed = inner.state.lock().committed < committed;
        let inner = Arc::new(inner);
        let writer = LogWriter::start(Arc::clone(&inner))?;
        Ok(Self {
            inner,
            writer,
            led_in,
            floor,
            lacks_committed,
        })
    }

    /// The floor that the start found, if this node rejoins.
    pub(super) const fn floor(&self) -> Option<LogId> {
        self.floor
    }

    /// Whether the start found a commit index beyond the end of the log.
    pub(super) const fn lacks_committed(&self) -> bool {
        self.lacks_committed
    }

    /// The term in which this node led when its last process ended.
    pub(super) const fn led_in(&self) -> Option<u64> {
        self.led_in
    }

    /// Bytes of all entries.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.inner.log.size_bytes()
    }

    /// The last entry that was purged, because a snapshot contains it.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.inner.state.lock().purged
    }

    /// The last entry, even if only a snapshot still contains it.
    pub(super) fn last_id(&self) -> Option<LogId> {
        let state = self.inner.state.lock();
        state.last.max(state.purged)
    }

    /// The wait for disk space in this node's storage operations. [`Self::stop_waiting`] ends it.
    pub(super) fn io_retry(&self) -> IoRetry {
        self.writer.io_retry()
    }

    /// From now on, operations fail instead of waiting for disk space.
    pub(crate) fn stop_waiting(&self) {
        self.writer.stop_waiting();
    }

    /// Completes the pending writes and ends the thread. Later writes fail.
    pub(crate) async fn close(&self) {
        self.writer.close().await;
    }

    async fn write(&self, job: Job) -> io::Result<()> {
        self.writer.run(job).await.map_err(io::Error::other)
    }

    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut wait = self.io_retry().for_operation("reading the metadata log");
        loop {
            let error = match self.read_entries(from, to, bytes_max).await {
                Ok(entries) => return Ok(entries),
                Err(error) => error,
            };
            if !error.is_transient() || !wait.again(&error.to_string()).await {
                return Err(io::Error::other(error));
            }
        }
    }

    async fn read_entries(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, LogStoreError> {
        let log = &self.inner.log;
        let mut entries = Vec::new();
        let mut bytes_left = bytes_max;
        let mut next = from.max(log.log_start().get());
        loop {
            let end = to.min(log.end().get());
            if next >= end || (bytes_left == 0 && !entries.is_empty()) {
                return Ok(entries);
            }
            let bytes = bytes_left.min(READ_BYTES);
            let slice = match log.read(Offset::new(next), Offset::new(end), bytes) {
                Ok(slice) => slice,
                // The entries were purged or truncated after the bounds were checked.
                Err(ReadError::OutOfRange { .. }) => return Ok(entries),
                Err(error) => return Err(error.into()),
            };
            if !slice.resident {
                let log = Arc::clone(log);
                let cold = slice.clone();
                tokio::task::spawn_blocking(move || cold_read::bring_in(&log, &cold))
                    .await
                    .map_err(io::Error::other)??;
            }
            decode_slice(&slice.records, next, &mut entries)?;
            bytes_left = bytes_left.saturating_sub(slice.records.len());
            next = slice.next.get();
        }
    }
}

/// Deletes purged entries that a crash has left, and continues the log after them.
pub(super) fn finish_purge(log: &Log, purged: LogId) -> Result<(), DiskError> {
    let next = Offset::new(purged.index + 1);
    if next > log.end() {
        return log.restart_at(next);
    }
    log.trim_prefix(next).map(|_| ())
}

impl Inner {
    /// Finds the last entry.
    pub(super) fn find_last(&self) -> Result<(), LogStoreError> {
        let (start, end) = (self.log.log_start(), self.log.end());
        let last = if start < end {
            let index = end.get() - 1;
            let slice = self.log.read(Offset::new(index), end, 1)?;
            cold_read::bring_in(&self.log, &slice)?;
            let mut entries = Vec::new();
            decode_slice(&slice.records, index, &mut entries)?;
            entries.last().map(|entry| entry.log_id)
        } else {
            None
        };
        self.state.lock().last = last;
        Ok(())
    }

    /// Checks that the vote, the log and the state files fit together.
    fn check_found(&self) -> Result<(), LogStoreError> {
        let mut state = self.state.lock();
        let last_term = state.last.map_or(0, |id| id.leader_id.term);
        let vote_term = state.vote.map_or(0, |vote| vote.leader_id.term);
        if vote_term < last_term {
            return Err(LogStoreError::Lost(format!(
                "the last entry has term {last_term}, but the file `vote` is missing or has the lower term {vote_term}"
            )));
        }
        let start = self.log.log_start().get();
        let purged_to = state.purged.map_or(0, |id| id.index + 1);
        if start > purged_to {
            return Err(LogStoreError::Lost(format!(
                "the log starts at {start}, but by the file `purged` and the snapshot only entries before {purged_to} were purged"
            )));
        }
        // The commit index was written without a sync, so after a crash it may be older or newer
        // than the log.
        let known = state.last.max(state.purged);
        if state.committed > known {
            tracing::warn!(committed = ?state.committed, ?known, "the commit index is beyond the end of the metadata log");
            state.committed = known;
        }
        Ok(())
    }
}

/// Decodes the entries of batches with one record each, beginning with entry `index`.
pub(super) fn decode_slice(
    records: &Bytes,
    mut index: u64,
    entries: &mut Vec<Entry>,
) -> Result<(), LogStoreError> {
    for batch in Batches::new(records) {
        let rotten = |source| LogStoreError::Batch { index, source };
        let (_, batch) = batch.map_err(rotten)?;
        // The start does not read the whole log, so damage may be detected only here.
        verify_batch(batch).map_err(rotten)?;
        let batch = records.slice_ref(batch);
        let damaged = |source| LogStoreError::Record { index, source };
        let mut values = RecordIter::new(batch, RecordLimits::default()).map_err(damaged)?;
        let record = values.next().ok_or(LogStoreError::Misplaced { index })?;
        let value = record.map_err(damaged)?.value.unwrap_or_default();
        let entry = decoded(value)
            .and_then(entry_in)
            .map_err(|source| LogStoreError::Decode { index, source })?;
        if entry.log_id.index != index || values.next().is_some() {
            return Err(LogStoreError::Misplaced { index });
        }
        entries.push(entry);
        index += 1;
    }
    Ok(())
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + fmt::Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to, usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.inner.state.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.read(start, end, READ_BYTES).await?;
        // openraft would take later entries for those that directly follow `start`.
        let fits = entries
            .first()
            .is_some_and(|first| first.log_id.index == start);
        Ok(if fits { entries } else { Vec::new() })
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let state = self.inner.state.lock();
        Ok(LogState {
            last_purged_log_id: state.purged,
            last_log_id: state.last.or(state.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.write(Job::Vote(*vote)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(id) = committed {
            self.inner.state.lock().committed = Some(id);
            self.inner.files.save_committed(id);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.inner.state.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        self.write(Job::Append(entries.into_iter().collect()))
            .await?;
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, kept: Option<LogId>) -> io::Result<()> {
        self.write(Job::Truncate(kept.next_index())).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.write(Job::Purge(upto)).await
    }
}
