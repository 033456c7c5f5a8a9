//! `checkpoints`: the newest checkpoints of all logs, so that one sync serves them all.
//!
//! A log writes its own files (`checkpoint` and `leader-epochs`) only when it rolls, is trimmed, truncated or closed, and every
//! 64 MiB. In between it only grows, and its timer leaves a *shared checkpoint* here. That *continues* the log's own checkpoint:
//! it has the same sequence number, and any write of the own file voids it. So nothing that removes records touches this file,
//! and an orderly close leaves the directory of each online log complete in itself, unless the disk is full.
//!
//! The file is a row of envelopes, of which the last for a log counts. New ones are appended, and the file is replaced when most
//! are outdated. A damaged envelope is skipped. Each says only what was true of its log, so the loss of any or all of them loses
//! no record: recovery reads more, and cannot tell damage in that part from a torn tail.
//!
//! A new log has no checkpoint of its own, so a shared one of its predecessor would seem to continue it. The file is therefore
//! replaced before such a log is created.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_protocol::ids::{PartitionId, TopicId};
use parking_lot::{Condvar, Mutex};

use crate::data_dir::layout;
use crate::engine::LogKey;
use crate::engine::background::Shared;
use crate::error::IoError;
use crate::io::disk::Disk;
use crate::io::small_file::{self, Fields, Kind, SmallFileError};
use crate::log::checkpoint::{self, Checkpoint};
use crate::log::epoch_checkpoint::EpochCache;
use crate::log::trim::remove_if_there;
use crate::segment::time_index::IndexBuilder;

const KIND: Kind = *b"HWck";
const VERSION: u16 = 1;

/// A write waits this long for the checkpoints of other logs.
const GATHER: Duration = Duration::from_millis(200);
/// The file is replaced when it has grown to this many times its first size, and by [`GROWTH_BYTES_MIN`].
const GROWTH_FACTOR: u64 = 4;
const GROWTH_BYTES_MIN: u64 = 1 << 20;

/// A checkpoint of a log, with what it relies on and the log's own files lack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SharedCheckpoint {
    pub(crate) checkpoint: Checkpoint,
    /// The epochs before the recovery point, unless `leader-epochs` has them.
    pub(crate) epochs: Option<EpochCache>,
    /// The index entries before the recovery point, unless the index files have them.
    pub(crate) index: Option<IndexBuilder>,
}

impl SharedCheckpoint {
    /// Whether this continues a log's own checkpoint, or its lack of one.
    pub(crate) fn continues(&self, own: Option<&Checkpoint>) -> bool {
        let (own, shared) = (own.copied().unwrap_or_default(), &self.checkpoint);
        (own.sequence, own.log_start) == (shared.sequence, shared.log_start)
            && own.recovery_point.offset <= shared.recovery_point.offset
    }

    /// Makes this the own checkpoint of the log in `dir`, if it continues that.
    fn write_into(&self, disk: &dyn Disk, dir: &Path) -> Result<(), IoError> {
        let path = dir.join(layout::CHECKPOINT);
        if !self.continues(checkpoint::read(disk, &path)?.as_ref()) {
            return Ok(());
        }
        if let Some(epochs) = &self.epochs {
            epochs.write(disk, &dir.join(layout::LEADER_EPOCHS))?;
        }
        let mut own = self.checkpoint;
        own.sequence += 1;
        checkpoint::write_both(disk, &path, &mut own)
    }
}

pub(crate) type Table = BTreeMap<LogKey, SharedCheckpoint>;

/// The envelope of a log. Without a checkpoint, it withdraws the earlier ones.
pub(crate) fn encode((topic, partition): &LogKey, shared: Option<&SharedCheckpoint>) -> Vec<u8> {
    let mut payload = [&topic.into_bytes()[..], &partition.get().to_le_bytes()].concat();
    if let Some(shared) = shared {
        let epochs = shared.epochs.as_ref().map(EpochCache::encode);
        let IndexBuilder { offsets, times } = shared.index.clone().unwrap_or_default();
        let checkpoint = shared.checkpoint.encode();
        for part in [checkpoint, epochs.unwrap_or_default(), offsets, times] {
            let length = u32::try_from(part.len()).expect("the parts are small");
            payload.extend_from_slice(&length.to_le_bytes());
            payload.extend_from_slice(&part);
        }
    }
    small_file::wrap(KIND, VERSION, &payload)
}

fn decode(payload: &[u8]) -> Result<(LogKey, Option<SharedCheckpoint>), SmallFileError> {
    let mut fields = Fields::new(payload);
    let topic = TopicId::from_bytes(fields.bytes16()?);
    let log = (topic, PartitionId::new(fields.u32()?));
    if fields.finish().is_ok() {
        return Ok((log, None));
    }
    let checkpoint = Checkpoint::decode(fields.counted_bytes()?)?;
    let epochs = Some(fields.counted_bytes()?).filter(|bytes| !bytes.is_empty());
    let index = IndexBuilder {
        offsets: fields.counted_bytes()?.to_vec(),
        times: fields.counted_bytes()?.to_vec(),
    };
    fields.finish()?;
    let shared = SharedCheckpoint {
        checkpoint,
        epochs: epochs.map(EpochCache::decode).transpose()?,
        index: Some(index).filter(|index| *index != IndexBuilder::default()),
    };
    Ok((log, Some(shared)))
}

/// Decodes a file. Also returns the number of its bytes that are in no valid envelope.
pub(crate) fn parse(mut bytes: &[u8]) -> (Table, usize) {
    let (mut table, mut skipped) = (Table::new(), 0);
    while !bytes.is_empty() {
        let payload = small_file::unwrap(KIND, VERSION, bytes);
        let Ok((payload, (log, shared))) = payload.and_then(|found| Ok((found, decode(found)?)))
        else {
            (bytes, skipped) = (&bytes[1..], skipped + 1);
            continue;
        };
        match shared {
            Some(shared) => table.insert(log, shared),
            None => table.remove(&log),
        };
        bytes = small_file::after(bytes, payload);
    }
    (table, skipped)
}

/// Reads the file of a data directory; `None` if there is none. One that the disk cannot read counts as empty.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Table>, IoError> {
    let path = dir.join(layout::CHECKPOINTS);
    let bytes = match small_file::read_all(disk, &path) {
        Err(error) if error.action == "read" && !error.is_transient() => {
            tracing::warn!(%error, "the shared checkpoints are unreadable; recovery scans more");
            return Ok(Some(Table::new()));
        }
        read => read?,
    };
    Ok(bytes.map(|bytes| {
        let (table, bytes) = parse(&bytes);
        if bytes > 0 {
            tracing::warn!(path = %path.display(), bytes, "some shared checkpoints are torn or damaged; recovery scans more");
        }
        table
    }))
}

/// The shared checkpoints of an engine. Lock order: the locks of a log, `file`, `state`.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    /// See [`crate::Engine::allow_shared_checkpoints`].
    is_allowed: AtomicBool,
    state: Mutex<State>,
    has_changed: Condvar,
    file: Mutex<File>,
}

#[derive(Debug, Default)]
struct State {
    table: Table,
    /// The logs that differ from the file.
    changed: BTreeSet<LogKey>,
    is_stopped: bool,
}

#[derive(Debug, Default)]
struct File {
    dir: PathBuf,
    /// `None` for the file of an earlier session, and after a failed write. Such a file is replaced by the next write.
    known: Option<Known>,
    has_failed: bool,
}

/// What the file has. By default, there is none.
#[derive(Debug, Default)]
struct Known {
    bytes: u64,
    /// The size at which it is replaced.
    bytes_max: u64,
    logs: BTreeSet<LogKey>,
}

impl Checkpoints {
    /// Takes over the file of the previous session.
    pub(crate) fn load(&self, disk: &dyn Disk, dir: &Path) -> Result<(), IoError> {
        let found = read(disk, dir)?;
        let mut file = self.file.lock();
        (file.dir, file.known) = (dir.to_owned(), found.is_none().then(Known::default));
        self.state.lock().table = found.unwrap_or_default();
        Ok(())
    }

    pub(crate) fn allow(&self) {
        self.is_allowed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.is_allowed.load(Ordering::Relaxed)
    }

    /// The shared checkpoint that continues the own one of a log that is being opened. Any other is withdrawn.
    pub(crate) fn find(&self, log: &LogKey, own: Option<&Checkpoint>) -> Option<SharedCheckpoint> {
        let found = self.state.lock().table.get(log).cloned()?;
        if !found.continues(own) {
            self.withdraw(log);
            return None;
        }
        Some(found)
    }

    /// Sets the checkpoint of a log. It becomes durable in the background.
    pub(crate) fn share(&self, log: LogKey, shared: SharedCheckpoint) {
        let mut state = self.state.lock();
        state.table.insert(log, shared);
        self.note_change(&mut state, log);
    }

    /// Removes the checkpoint of a log whose own has superseded it, or whose directory is gone.
    pub(crate) fn withdraw(&self, log: &LogKey) {
        let mut state = self.state.lock();
        if state.table.remove(log).is_some() {
            self.note_change(&mut state, *log);
        }
    }

    fn note_change(&self, state: &mut State, log: LogKey) {
        if state.changed.insert(log) && state.changed.len() == 1 {
            self.has_changed.notify_one();
        }
    }

    /// Withdraws the checkpoints of all logs that have no directory.
    pub(crate) fn keep_only(&self, present: &BTreeSet<LogKey>) {
        let named: BTreeSet<_> = self.state.lock().table.keys().copied().collect();
        named.difference(present).for_each(|log| self.withdraw(log));
    }

    /// Writes the checkpoint of a log that is not in use into its directory, which is about to get another name.
    pub(crate) fn hand_over(&self, disk: &dyn Disk, log: &LogKey, dir: &Path) {
        let shared = self.state.lock().table.get(log).cloned();
        if let Some(Err(error)) = shared.map(|shared| shared.write_into(disk, dir)) {
            tracing::warn!(%error, "a log is set aside without its newest checkpoint");
        }
    }

    /// Ensures that the file has nothing for logs that are about to be created, whatever becomes of its newer envelopes.
    pub(crate) fn clear(&self, disk: &dyn Disk, logs: &[LogKey]) -> Result<(), IoError> {
        let mut file = self.file.lock();
        logs.iter().for_each(|log| self.withdraw(log));
        let is_clear = |known: &Known| !logs.iter().any(|log| known.logs.contains(log));
        if file.known.as_ref().is_some_and(is_clear) {
            return Ok(());
        }
        self.replace(disk, &mut file)
    }

    /// Waits until a write is due. Returns `false` when the engine stops.
    pub(crate) fn wait(&self) -> bool {
        let mut state = self.state.lock();
        let is_idle = |state: &mut State| state.changed.is_empty() && !state.is_stopped;
        self.has_changed.wait_while(&mut state, is_idle);
        self.has_changed
            .wait_while_for(&mut state, |state| !state.is_stopped, GATHER);
        !state.is_stopped
    }

    pub(crate) fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.has_changed.notify_all();
    }

    /// For an orderly close: leaves only the checkpoints of logs that could not write their own, and no file without any.
    pub(crate) fn close(&self, disk: &dyn Disk) {
        let mut file = self.file.lock();
        let has_file = file.known.as_ref().is_none_or(|known| known.bytes > 0);
        if (has_file || !self.state.lock().table.is_empty())
            && let Err(error) = self.replace(disk, &mut file)
        {
            tracing::warn!(%error, "cannot write the shared checkpoints");
        }
    }

    /// Appends the changes. Returns `false` if the file must be replaced instead.
    fn append(&self, disk: &dyn Disk, file: &mut File) -> bool {
        let known = file.known.take();
        let Some(mut known) = known.filter(|known| known.bytes < known.bytes_max) else {
            return false;
        };
        let mut state = self.state.lock();
        let changed = std::mem::take(&mut state.changed);
        let envelopes = changed.iter().map(|log| encode(log, state.table.get(log)));
        let bytes = envelopes.collect::<Vec<_>>().concat();
        drop(state);
        let written = disk
            .open(&file.dir.join(layout::CHECKPOINTS))
            .and_then(|open| {
                open.write_all_at(&bytes, known.bytes)?;
                open.sync_data()
            });
        known.bytes += bytes.len() as u64;
        known.logs.extend(changed);
        file.known = written.is_ok().then_some(known);
        file.known.is_some()
    }

    fn replace(&self, disk: &dyn Disk, file: &mut File) -> Result<(), IoError> {
        file.known = None;
        let mut state = self.state.lock();
        state.changed.clear();
        let logs = state.table.keys().copied().collect();
        let envelopes = state.table.iter().map(|(log, one)| encode(log, Some(one)));
        let content = envelopes.collect::<Vec<_>>().concat();
        drop(state);
        let path = file.dir.join(layout::CHECKPOINTS);
        if content.is_empty() {
            remove_if_there(disk, &path)?;
            disk.sync_names(&file.dir)?;
            file.known = Some(Known::default());
            return Ok(());
        }
        small_file::replace(disk, &path, &content)?;
        let bytes = content.len() as u64;
        file.known = Some(Known {
            bytes,
            bytes_max: GROWTH_FACTOR * bytes + GROWTH_BYTES_MIN,
            logs,
        });
        Ok(())
    }
}

/// Background task: makes the changes durable. Returns whether there were any. After a failure, the next change tries again.
pub(crate) fn write(shared: &Shared) -> bool {
    let (checkpoints, disk) = (&shared.checkpoints, shared.disk());
    let mut file = checkpoints.file.lock();
    if checkpoints.state.lock().changed.is_empty() {
        return false;
    }
    let written = match checkpoints.append(disk, &mut file) {
        true => Ok(()),
        false => checkpoints.replace(disk, &mut file),
    };
    let had_failed = std::mem::replace(&mut file.has_failed, written.is_err());
    if let Err(error) = written {
        if !had_failed {
            tracing::warn!(%error, "cannot write the shared checkpoints; a start after a crash scans more");
        }
        if !error.is_transient() {
            shared.note_failure(&file.dir, &error);
        }
    }
    true
}
