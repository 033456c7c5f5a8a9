//! The thread that writes the Raft log and the vote, in the order of the requests.
//!
//! A job is durable when it ends. After a failed write nothing more is written, because the contents
//! of the disk are unknown. Shortages of the machine are waited out (`io_retry`).

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::record_batch::stamp;
use highwater_storage::io::durable_file::DurableFileError;
use highwater_storage::{AppendError, LogHealth, StorageError as DiskError};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};
use tracing::{error, warn};

use super::io_retry::IoRetry;
use super::log_store::{Inner, finish_purge};
use super::types::{Entry, LogId, Vote};
use super::wire::{encoded, entry_out};

/// Maximum number of waiting jobs. openraft waits for each before it requests the next.
const JOBS_MAX: usize = 64;

/// Pause before a sync that could not be attempted is repeated.
const SYNC_PAUSE: Duration = Duration::from_millis(200);

/// A failed write. The thread writes nothing after it.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("metadata log: {0}")]
pub(super) struct WriteError(String);

type Done = oneshot::Sender<Result<(), WriteError>>;

/// A write request.
pub(super) enum Job {
    Append(Vec<Entry>),
    Vote(Vote),
    /// Removes the entry with this index and all after it.
    Truncate(u64),
    /// Deletes this entry and all before it.
    Purge(LogId),
    Close,
}

/// Sends jobs to the thread.
#[derive(Clone)]
pub(super) struct LogWriter {
    /// Dropped before `thread`, which waits until all senders are gone.
    jobs: mpsc::Sender<(Job, Done)>,
    io_retry: IoRetry,
    thread: Arc<WriterThread>,
}

/// Waits for the end of the thread when the last [`LogWriter`] is dropped, also after a failed start: the thread
/// holds the storage engine, and with it the lock of the data directory.
struct WriterThread {
    handle: Mutex<Option<JoinHandle<()>>>,
    io_retry: IoRetry,
}

impl Drop for WriterThread {
    fn drop(&mut self) {
        self.io_retry.end();
        if let Some(thread) = self.handle.get_mut().take() {
            // A panic has been logged, and the log is closed either way.
            let _ = thread.join();
        }
    }
}

impl LogWriter {
    pub(super) fn start(inner: Arc<Inner>) -> std::io::Result<Self> {
        let (jobs, waiting) = mpsc::channel(JOBS_MAX);
        let io_retry = IoRetry::default();
        let worker = Worker {
            inner,
            io_retry: io_retry.clone(),
            failed: None,
        };
        let thread = WriterThread {
            handle: Mutex::new(worker.spawn(waiting)?),
            io_retry: io_retry.clone(),
        };
        Ok(Self {
            jobs,
            io_retry,
            thread: Arc::new(thread),
        })
    }

    /// Runs a job and waits for it.
    pub(super) async fn run(&self, job: Job) -> Result<(), WriteError> {
        let closed = || WriteError("the writer is closed".to_owned());
        let (done, result) = oneshot::channel();
        self.jobs.send((job, done)).await.map_err(|_| closed())?;
        result.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Ends with [`Self::stop_waiting`].
    pub(super) fn io_retry(&self) -> IoRetry {
        self.io_retry.clone()
    }

    pub(super) fn stop_waiting(&self) {
        self.io_retry.end();
    }

    /// Completes the pending jobs and ends the thread.
    pub(super) async fn close(&self) {
        self.stop_waiting();
        // An error means that the writer is already closed.
        let _ = self.run(Job::Close).await;
        let thread = self.thread.handle.lock().take();
        if let Some(thread) = thread {
            // The thread has answered its last job, so this wait is short.
            let _ = tokio::task::spawn_blocking(move || thread.join()).await;
        }
    }
}

struct Worker {
    inner: Arc<Inner>,
    io_retry: IoRetry,
    failed: Option<WriteError>,
}

impl Worker {
    /// Returns the thread. A simulated node has none.
    fn spawn(
        mut self,
        mut waiting: mpsc::Receiver<(Job, Done)>,
    ) -> std::io::Result<Option<JoinHandle<()>>> {
        #[cfg(test)]
        if let Some(machine) = crate::simulation::machine::Machine::current() {
            tokio::spawn(async move {
                while let Some((job, done)) = waiting.recv().await {
                    machine.wait_for_disk().await;
                    if self.carry_out(job, done).is_break() {
                        return;
                    }
                }
            });
            return Ok(None);
        }
        let work = move || {
            while let Some((job, done)) = waiting.blocking_recv() {
                if self.carry_out(job, done).is_break() {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("metadata-log".to_owned());
        thread.spawn(work).map(Some)
    }

    fn carry_out(&mut self, job: Job, done: Done) -> ControlFlow<()> {
        let result = match job {
            Job::Append(entries) => self.unless_failed(|worker| worker.append(&entries)),
            Job::Vote(vote) => self.unless_failed(|worker| worker.vote(&vote)),
            Job::Truncate(from) => self.unless_failed(|worker| worker.truncate(from)),
            Job::Purge(upto) => self.unless_failed(|worker| worker.purge(upto)),
            Job::Close => {
                let _ = done.send(Ok(()));
                return ControlFlow::Break(());
            }
        };
        let _ = done.send(result);
        ControlFlow::Continue(())
    }

    fn unless_failed(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        write(self).inspect_err(|error| {
            error!(%error, "this broker stops serving metadata");
            self.failed = Some(error.clone());
        })
    }

    fn append(&mut self, entries: &[Entry]) -> Result<(), WriteError> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return Ok(());
        };
        let batches = encode_batches(entries)?;
        let log = &self.inner.log;
        let start = Offset::new(first.log_id.index);
        if log.log_start() == log.end() && log.end() < start {
            // The first entries after a snapshot that this node has received.
            self.wait(|| log.restart_at(start), DiskError::is_transient)?;
        }
        // Entries need no timestamp. Records that need the time contain it.
        let now = Timestamp::default();
        self.wait(
            || log.append_replicated(&batches, now),
            AppendError::is_transient,
        )?;
        self.inner.state.lock().last = Some(last.log_id);
        self.sync()
    }

    fn sync(&mut self) -> Result<(), WriteError> {
        let log = &self.inner.log;
        let end = log.end();
        loop {
            let error = match log.sync() {
                Ok(_) => return Ok(()),
                Err(error) => error,
            };
            if log.durable_end() >= end {
                // The error occurred after the sync of the entries, for example in a checkpoint.
                warn!(%error, "metadata log: the entries are durable, but an operation after their sync failed");
                return Ok(());
            }
            // The log is still online, so no sync was attempted, for lack of file handles or
            // memory.
            if matches!(log.health(), LogHealth::Offline(_)) || self.io_retry.is_over() {
                return Err(failed(error));
            }
            warn!(%error, "metadata log: repeating the sync");
            std::thread::sleep(SYNC_PAUSE);
        }
    }

    fn vote(&mut self, vote: &Vote) -> Result<(), WriteError> {
        let files = &self.inner.files;
        self.wait(|| files.save_vote(vote), DurableFileError::is_transient)?;
        self.inner.state.lock().vote = Some(*vote);
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> Result<(), WriteError> {
        let log = &self.inner.log;
        self.wait(
            || log.truncate_suffix(Offset::new(from)),
            DiskError::is_transient,
        )?;
        self.inner.find_last().map_err(failed)
    }

    fn purge(&mut self, upto: LogId) -> Result<(), WriteError> {
        let files = &self.inner.files;
        // The state file is written first: a log that starts after the recorded position has lost
        // entries.
        self.wait(|| files.save_purged(upto), DurableFileError::is_transient)?;
        self.inner.state.lock().purged = Some(upto);
        let log = &self.inner.log;
        self.wait(|| finish_purge(log, upto), DiskError::is_transient)?;
        self.inner.find_last().map_err(failed)
    }

    /// No response has been sent yet, so an operation that failed for a shortage can be repeated.
    fn wait<T, E: fmt::Display>(
        &self,
        mut write: impl FnMut() -> Result<T, E>,
        is_transient: impl Fn(&E) -> bool,
    ) -> Result<T, WriteError> {
        let mut wait = self.io_retry.for_operation("the metadata log");
        loop {
            match write() {
                Err(error) if is_transient(&error) => {
                    highwater_storage::data_dir::ballast::release_if_full(
                        self.inner.files.data_dir(),
                    );
                    if !wait.again_blocking(&error.to_string()) {
                        return Err(failed(error));
                    }
                }
                result => return result.map_err(failed),
            }
        }
    }
}

fn failed(error: impl fmt::Display) -> WriteError {
    WriteError(error.to_string())
}

/// Encodes one batch per entry, so that the log can be truncated before any entry.
fn encode_batches(entries: &[Entry]) -> Result<BytesMut, WriteError> {
    let mut batches = BytesMut::new();
    let mut builder = BatchBuilder::new(Compression::None, None);
    for entry in entries {
        let term = entry.log_id.leader_id.term;
        // Leader epochs are signed 32-bit integers in a batch.
        let epoch = i32::try_from(term)
            .ok()
            .and_then(|term| u32::try_from(term).ok())
            .ok_or_else(|| WriteError(format!("term {term} is out of range")))?;
        let value = encoded(&entry_out(entry));
        builder.push(Timestamp::default(), None, Some(&value), &[]);
        let start = batches.len();
        batches.put_slice(&builder.build());
        stamp(
            &mut batches[start..],
            Offset::new(entry.log_id.index),
            LeaderEpoch::new(epoch),
        );
    }
    Ok(batches)
}
