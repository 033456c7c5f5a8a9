//! Writes the entries of an earlier session's journal to their segments. It covers every directory, also unknown and damaged
//! logs, and can be repeated until the journal is ended. No log may be opened while its entries count: recovery may truncate
//! it, and a later replay would overwrite its new records.
//!
//! A replay can fail in three ways:
//!
//! - Disk space, descriptors or memory are lacking, or the journal cannot be opened. The start fails, and the journal stays.
//! - One log cannot be written or synced. It is not opened, and `data-dir` keeps the journal for such logs alone, until the next
//!   start or until they are set aside or deleted. No new journal begins in the meantime.
//! - The journal is damaged or missing, or a fence is unreadable. The start replays the valid entries and goes on. It also
//!   removes `broker-epoch`, so that it cannot prove that nothing was lost (`data_dir::session`).
//!
//! After damage to the journal, any log may lack the records since its last write-back, which is up to 10 s ago. That is the
//! price of fewer write-backs. The broker's replicas keep their data, but are not eligible to lead until they have caught up. A
//! partition with several replicas, of which this was the only complete one, waits for an unclean election.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use highwater_protocol::record_batch::Batches;

use super::block::{JournalId, Lsn};
use super::contents::{EntryLocation, Source};
use super::fence::Fence;
use super::reach::reaches;
use super::ring::Ring;
use crate::data_dir::checkpoints::{self, SharedCheckpoint};
use crate::data_dir::identity::{NamedJournal, Stored};
use crate::data_dir::layout::{self, SegmentFileKind};
use crate::data_dir::session;
use crate::engine::{DirectoryLock, Engine, LogKey, parallel};
use crate::error::{IoError, OpenError};
use crate::io::disk::Disk;
use crate::io::small_file;
use crate::log::flush;
use crate::log::suspicion::Marks;
use crate::mutant::{Mutant, mutate};

/// The result of [`replay`].
#[derive(Debug, Default)]
pub struct Replayed {
    /// Logs whose segments were written and synced.
    pub logs: usize,
    /// Bytes of the entries that were written.
    pub bytes: u64,
    /// Bytes of those entries that differed from their segments.
    pub restored_bytes: u64,
    /// What is wrong with the journal, if it is damaged: then logs may lack their last records.
    pub damage: Option<String>,
    /// One error for each log that could not be written.
    pub failures: Vec<IoError>,
}

/// Whether a data directory has a journal, so that its segments may lack their last records until [`replay`] or the next
/// start. `false` if `dir` is not a readable data directory.
#[must_use]
pub fn exists(disk: &dyn Disk, dir: &Path) -> bool {
    matches!(Stored::read(disk, dir), Ok(Some(stored)) if stored.journal.is_some())
}

/// Locks a data directory and writes the records of its journal to their segments, for tools that read those files. The
/// journal stays, and no session begins. `None` if there is no journal.
///
/// # Errors
/// Another process uses the directory; it is not a data directory; its journal cannot be opened.
pub fn replay(disk: &dyn Disk, dir: &Path) -> Result<Option<Replayed>, OpenError> {
    let read = || {
        Stored::read(disk, dir)?.ok_or_else(|| OpenError::Identity {
            path: dir.join(layout::IDENTITY),
            reason: "missing; this is not a data directory".to_owned(),
        })
    };
    // The lock would create its file in any directory.
    read()?;
    let _lock = DirectoryLock::take_on(disk, dir)?;
    let Some(journal) = read()?.journal else {
        return Ok(None);
    };
    Ok(Some(
        run(disk, dir, &journal, parallel::THREADS_MAX)?.replayed,
    ))
}

#[derive(Default)]
struct Outcome {
    replayed: Replayed,
    /// The logs of [`Replayed::failures`], with the text of the error.
    refused: BTreeMap<LogKey, String>,
    /// The number of those whose page cache cannot be trusted now.
    poisoned: u64,
    /// The directories of the logs that do not reach their last entry.
    incomplete: Vec<PathBuf>,
}

fn run(
    disk: &dyn Disk,
    dir: &Path,
    journal: &NamedJournal,
    threads: usize,
) -> Result<Outcome, IoError> {
    let mut outcome = Outcome::default();
    let replayed = &mut outcome.replayed;
    let Some(source) = Source::open(disk, &dir.join(layout::JOURNAL))? else {
        replayed.damage = Some("its file is missing".to_owned());
        return Ok(outcome);
    };
    let contents = source.contents(&journal.id)?;
    replayed.damage = contents.damage;
    let mut logs: Vec<_> = contents.places.into_iter().collect();
    logs.retain(|(log, _)| journal.logs.is_empty() || journal.logs.contains(log));
    mutate!(JournalNotReplayed => logs.clear());
    let shared = checkpoints::read(disk, dir)?.unwrap_or_default();
    let results = parallel::for_each(threads, &logs, |(log, places)| {
        let dir = dir.join(layout::partition_dir_name(log.0, log.1));
        let mut one = OneLog::default();
        let written = one.write(disk, &source, &journal.id, &dir, shared.get(log), places);
        if let Err(error) = &written
            && one.is_poisoned
        {
            flush::poison(disk, &dir, &format!("{error}\n"));
            session::note(disk, small_file::parent(&dir), error);
        }
        (dir, one, written)
    });
    for ((log, _), (dir, one, written)) in logs.iter().zip(results) {
        outcome.incomplete.extend(one.is_incomplete.then_some(dir));
        replayed.logs += usize::from(one.bytes > 0 && written.is_ok());
        replayed.bytes += one.bytes;
        replayed.restored_bytes += one.restored_bytes;
        replayed.damage = replayed.damage.take().or(one.damage);
        outcome.poisoned += u64::from(one.is_poisoned);
        if let Err(error) = written {
            outcome.refused.insert(*log, error.to_string());
            replayed.failures.push(error);
        }
    }
    Ok(outcome)
}

/// The replay of one log.
#[derive(Default)]
struct OneLog {
    bytes: u64,
    restored_bytes: u64,
    damage: Option<String>,
    is_poisoned: bool,
    is_incomplete: bool,
}

impl OneLog {
    fn write(
        &mut self,
        disk: &dyn Disk,
        source: &Source,
        id: &JournalId,
        dir: &Path,
        shared: Option<&SharedCheckpoint>,
        places: &[EntryLocation],
    ) -> Result<(), IoError> {
        let fenced_to = self.fenced_to(disk, dir, id)?;
        let places = &places[places.partition_point(|place| place.at < fenced_to)..];
        for places in places.chunk_by(|one, next| one.segment == next.segment) {
            let path = layout::segment_path(dir, places[0].segment, SegmentFileKind::Log);
            self.write_segment(disk, source, &path, places)?;
        }
        let Some(last) = places.last() else {
            return Ok(());
        };
        let bytes = source.read(last.at, last.length)?;
        if let Some((header, _)) = Batches::new(&bytes).map_while(Result::ok).last() {
            let is_whole = reaches(disk, dir, shared, header.next_offset())?;
            self.is_incomplete = !is_whole;
        }
        Ok(())
    }

    /// The position before which the entries of the log are void. If its fence is damaged, all of them may be.
    fn fenced_to(&mut self, disk: &dyn Disk, dir: &Path, id: &JournalId) -> Result<Lsn, IoError> {
        let path = dir.join(layout::JOURNAL_FENCE);
        let why = match small_file::read_all(disk, &path) {
            Ok(None) => return Ok(0),
            Ok(Some(bytes)) => match Fence::decode(&bytes) {
                Ok(fence) => return Ok(if fence.id == *id { fence.position } else { 0 }),
                Err(error) => error.to_string(),
            },
            // For example wrong permissions, which say nothing about the file.
            Err(error) if error.is_transient() || error.action == "open" => return Err(error),
            Err(error) => error.source.to_string(),
        };
        self.damage = Some(format!("{} is unreadable: {why}", path.display()));
        Ok(Lsn::MAX)
    }

    /// Syncs the file before it closes it, because an error of the write-back may not outlast the descriptor.
    fn write_segment(
        &mut self,
        disk: &dyn Disk,
        source: &Source,
        path: &Path,
        places: &[EntryLocation],
    ) -> Result<(), IoError> {
        let file = match disk.open_to_write(path) {
            // Trimmed, compacted or deleted.
            Err(error) if error.source.kind() == ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let mut file_bytes = file.size().map_err(IoError::on("stat", path))?;
        let mut found = Vec::new();
        for place in places {
            // The file has lost synced bytes. With its length restored, recovery would not notice.
            if place.position > file_bytes {
                continue;
            }
            let bytes = source.read(place.at, place.length)?;
            found.resize(bytes.len(), 0);
            let filled = file.read_at(&mut found, place.position);
            let is_there = filled.is_ok_and(|filled| found[..filled] == bytes[..]);
            // Equal bytes are written too: after a failed sync, they may be only in the page cache.
            let write = || file.write_all_at(&bytes, place.position);
            let written = mutate!(
                write(),
                ReplaySkipsEqualBytes => if is_there { Ok(()) } else { write() }
            );
            written
                .map_err(IoError::on("write", path))
                .inspect_err(|error| self.is_poisoned = !error.is_transient())?;
            let length = bytes.len() as u64;
            file_bytes = file_bytes.max(place.position + length);
            self.bytes += length;
            self.restored_bytes += if is_there { 0 } else { length };
        }
        mutate!(JournalEndedBeforeSync => return Ok(()));
        let synced = file.sync_data().map_err(IoError::on("sync", path));
        self.is_poisoned = synced.is_err();
        synced
    }
}

impl Engine {
    /// Writes the records of the previous session's journal to their segments, and removes the journal. Does nothing after
    /// it has succeeded once. [`Engine::open_logs`] calls it too; [`Engine::open_log`] does not.
    ///
    /// A damaged journal is no error ([`crate::EngineStats::journal_was_damaged`]), but the directory then proves nothing
    /// about the last incarnation. Nor is a log that cannot be written: that log is not opened.
    ///
    /// # Errors
    /// Space, file descriptors or memory are lacking, or the journal cannot be opened or ended. No log may be opened then.
    pub fn replay_journal(&self) -> Result<(), OpenError> {
        Ok(self.replay_once()?)
    }

    pub(crate) fn replay_once(&self) -> Result<(), IoError> {
        let mut keeping = self.shared.journal.keeping.lock();
        if !keeping.is_replayed {
            let journal = self.stored.lock().journal.clone();
            match journal {
                Some(journal) => self.replay_named(&journal)?,
                None => self.remove_journal_file(),
            }
            keeping.is_replayed = true;
        }
        Ok(())
    }

    fn replay_named(&self, journal: &NamedJournal) -> Result<(), IoError> {
        let outcome = run(self.disk(), self.dir(), journal, self.shared.log_threads())?;
        let (replayed, counters) = (outcome.replayed, &self.shared.counters);
        if outcome.poisoned > 0 {
            self.shared.io_failed.store(true, Ordering::Release);
            counters
                .sync_failures
                .fetch_add(outcome.poisoned, Ordering::Relaxed);
        }
        if let Some(error) = replayed.failures.into_iter().find(IoError::is_transient) {
            return Err(error);
        }
        // If no log of a kept journal is opened, its damage affects none. The start that opens one finds the damage again.
        let is_refused = |log: &LogKey| outcome.refused.contains_key(log);
        let is_unused = !journal.logs.is_empty() && journal.logs.iter().all(is_refused);
        if let Some(damage) = replayed.damage.filter(|_| !is_unused) {
            mutate!(JournalEndedBeforeDoubt => self.end_journal()?);
            self.disown_last_life()?;
            counters.journal_was_damaged.store(true, Ordering::Relaxed);
            tracing::error!(
                path = %self.journal_path().display(), %damage,
                "the journal is damaged, so logs may lack their last records; the replicas of this broker catch up before they \
                 count as complete"
            );
        }
        for dir in &outcome.incomplete {
            mutate!(CutBeforeMarker => self.end_journal()?);
            let why = "it ends before records that the journal has";
            if let Err(error) = Marks::default().add_incomplete(self.disk(), dir, why) {
                // A removal needs no space.
                tracing::error!(%error, "cannot mark the log, so no replica of this broker counts as complete");
                self.disown_last_life()?;
            }
        }
        if outcome.refused.is_empty() {
            self.end_journal()?;
        } else {
            self.keep_for(journal, outcome.refused)?;
        }
        let restored_bytes = replayed.restored_bytes;
        counters
            .journal_restored_bytes
            .store(restored_bytes, Ordering::Relaxed);
        tracing::info!(
            logs = replayed.logs,
            bytes = replayed.bytes,
            restored_bytes,
            "journal replayed"
        );
        Ok(())
    }

    /// Ends the journal for all logs but these, which the next start tries again.
    fn keep_for(
        &self,
        journal: &NamedJournal,
        refused: BTreeMap<LogKey, String>,
    ) -> Result<(), IoError> {
        let logs = mutate!(
            refused.keys().copied().collect(),
            KeptJournalCountsForAll => Default::default()
        );
        let kept = NamedJournal { logs, ..*journal };
        self.update_identity(|stored| stored.journal = Some(kept))?;
        *self.shared.journal.quiet() = Some(Ring::kept(self.journal_path(), journal.id, refused));
        Ok(())
    }
}
