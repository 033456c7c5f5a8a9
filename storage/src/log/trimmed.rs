//! Removes the files of trimmed segments in short steps, all but the first of them in the background. A follower trims while
//! other partitions wait for its next fetch.
//!
//! The segments go oldest first, also across trims: recovery takes the newest one that begins at or before the log start for a
//! part of the log, and would find a gap after an older one.
//!
//! They all begin before the durable log start, so only a restart of the log or a new log in its directory can use their names
//! again. Both take the lock of syncs, which each step holds.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::engine::background::Maintenance;
use crate::log::{Log, SyncState};
use crate::segment::Segment;

/// The syncs of the log, and the seals of other logs, wait for one step.
const STEP_SEGMENTS: usize = 32;

/// The segments that were trimmed from a log and still have their files.
#[derive(Debug, Default)]
pub(crate) struct Trimmed {
    /// The oldest first.
    segments: VecDeque<Arc<Segment>>,
    /// The log is in the queue of its maintenance thread for them.
    is_queued: bool,
}

impl Trimmed {
    /// Leaves the files to the caller. Returns the number of segments.
    pub(crate) fn forget(&mut self) -> usize {
        std::mem::take(&mut self.segments).len()
    }
}

/// Begins to remove the files of segments that have left the log. The first step is not deferred, because a full disk needs
/// the space at once.
pub(crate) fn remove(log: &Log, sync: &mut SyncState, segments: &[Arc<Segment>]) {
    sync.trimmed
        .segments
        .extend(segments.iter().map(Arc::clone));
    removal_step(log, &mut sync.trimmed);
    for segment in segments {
        segment.detach_tail();
    }
}

/// Background task: takes the next step.
pub(crate) fn continue_removal(log: &Log) {
    let mut sync = log.lock_sync();
    sync.trimmed.is_queued = false;
    // The directory of a log that was deleted or set aside may be another log's.
    if log.check_online().is_ok() {
        removal_step(log, &mut sync.trimmed);
    }
}

/// Takes all remaining steps, so that the next start finds the log as it was closed.
pub(crate) fn remove_all(log: &Log, sync: &mut SyncState) {
    for segment in sync.trimmed.segments.drain(..) {
        log.remove_files(&segment);
    }
}

fn removal_step(log: &Log, trimmed: &mut Trimmed) {
    let step = trimmed.segments.len().min(STEP_SEGMENTS);
    for segment in trimmed.segments.drain(..step) {
        log.remove_files(&segment);
    }
    if trimmed.segments.is_empty() {
        trimmed.segments.shrink_to_fit();
    } else if !trimmed.is_queued
        && let Some(owner) = log.me.upgrade()
    {
        trimmed.is_queued = true;
        log.shared.maintain.push(Maintenance::RemoveTrimmed(owner));
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{LeaderEpoch, Offset};

    use super::*;
    use crate::io::sim_disk::{Dice, SimDisk};
    use crate::testing::{meta, ms, one_record, open_only_log, simulated, start};
    use crate::{Engine, EngineOptions, LogOptions};

    const SEGMENTS: usize = 3 * STEP_SEGMENTS + 1;

    /// Appends durable segments of one record each, and returns the log end.
    fn fill(log: &Log, segments: usize) -> Offset {
        let batch = one_record(1, None, Some(b"value"));
        for _ in 0..segments {
            log.roll().unwrap();
            log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
            log.seal_finished();
        }
        log.flush().unwrap()
    }

    fn create_small(engine: &Engine) -> Arc<Log> {
        let options = LogOptions {
            segment_bytes: 4096,
            ..LogOptions::default()
        };
        engine.create_log(meta(), options).unwrap()
    }

    /// A log whose records were all trimmed, with two steps and one segment left to remove.
    fn trimmed() -> (SimDisk, Arc<Engine>, Arc<Log>) {
        let disk = SimDisk::new();
        let options = EngineOptions {
            allocation_bytes_min: 4096,
            allocation_bytes_max: 4096,
            ..simulated(&disk)
        };
        let engine = Engine::open(std::path::Path::new("/data"), options).unwrap();
        let log = create_small(&engine);
        log.trim_prefix(fill(&log, SEGMENTS)).unwrap();
        (disk, engine, log)
    }

    fn segment_files(disk: &SimDisk) -> usize {
        let files = disk.files();
        let endings = files.iter().filter_map(|path| path.extension());
        endings.filter(|ending| *ending == "log").count()
    }

    #[test]
    fn a_trim_of_many_segments_leaves_most_files_to_the_background() {
        let (disk, engine, _log) = trimmed();
        assert_eq!(segment_files(&disk), SEGMENTS - STEP_SEGMENTS);
        engine.run_pending();
        assert_eq!(segment_files(&disk), 0);
    }

    #[test]
    fn an_orderly_close_removes_the_remaining_trimmed_segments() {
        let (disk, engine, log) = trimmed();
        engine.close().unwrap();
        assert_eq!(segment_files(&disk), 0);
        drop((log, engine));
        let again = start(&disk);
        assert!(open_only_log(&again).unwrap().1.clean);
    }

    #[test]
    fn a_log_opens_after_a_crash_at_any_step_of_two_long_trims() {
        let (disk, _engine, log) = trimmed();
        let check = || {
            for seed in 0..4 {
                let copy = disk.copy();
                copy.crash(&mut Dice::new(seed));
                let again = start(&copy);
                let (opened, _) = open_only_log(&again).unwrap();
                assert_eq!(opened.log_start(), log.log_start());
                assert_eq!(opened.end(), log.end());
            }
        };
        check();
        let end = fill(&log, 2);
        check();
        log.trim_prefix(end).unwrap();
        for _ in 0..2 {
            check();
            continue_removal(&log);
        }
        assert_eq!(segment_files(&disk), 0);
        check();
    }

    #[test]
    fn the_removal_of_trimmed_segments_spares_new_ones_with_their_names() {
        for is_deleted in [false, true] {
            let (disk, engine, mut log) = trimmed();
            if is_deleted {
                engine.delete_log(&meta()).unwrap();
                log = create_small(&engine);
            } else {
                log.restart_at(Offset::ZERO).unwrap();
            }
            fill(&log, SEGMENTS);
            engine.run_pending();
            assert_eq!(segment_files(&disk), SEGMENTS);
        }
    }
}
