//! Frees the space of deleted segments in steps. A file system that discards freed blocks occupies the disk for a tenth of a
//! second with each whole segment, and every sync waits meanwhile.
//!
//! The name is removed as usual, and only an open file remains. Closing it frees the rest, so giving up is always safe.
//!
//! The engine gives up after 30 s, and at once if the disk is short of space. So `df` may show more used space than `du`, by up
//! to 30 s of writes. Deleting a topic frees its files at once.
//!
//! A file is not cut if it has another hard link, if pages are larger than 4 KiB, or while somebody holds a shared `flock` on it.
//! Every map of a segment holds such a lock, and so do `highwater log dump` and `highwater log verify`. Other programs, such as
//! `cp`, may find that a deleted segment is cut short while they read it.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::data_dir::layout::SegmentFileKind;
use crate::engine::background::Shared;
use crate::io::disk::is_local;
use crate::io::map::page_bytes;
use crate::io::scheduler::Work;
use crate::segment::Segment;

/// A socket may still refer to pages of the file, and a cut inside a folio would zero its rest. This is a multiple of the
/// largest folio where pages have 4 KiB.
const STEP_BYTES: u64 = 4 << 20;
/// The longest pause after a step, as a multiple of its duration.
const PAUSE: u32 = 3;
/// A stop of the engine waits for a pause.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The longest time for which a deleted segment keeps its space.
const KEPT_MAX: Duration = Duration::from_secs(30);
/// The time that readers get to drop their maps of the file.
const GRACE: Duration = Duration::from_secs(1);
/// Each waiting file takes a descriptor.
const FILES_MAX: usize = 64;
/// A disk with less than this fraction free needs the space at once.
const FREE_PART_MIN: u64 = 10;

/// A foreign lock has kept a map from taking its own, so locks no longer show which files are mapped.
static HAS_UNLOCKED_MAP: AtomicBool = AtomicBool::new(false);

/// Keeps a file whole until it is closed and its maps are gone, whichever process deletes its segment.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if its space is being freed already.
pub fn keep_whole(file: &File) -> io::Result<()> {
    match is_local(file).then(|| file.try_lock_shared()) {
        None | Some(Ok(())) => {}
        Some(Err(TryLockError::WouldBlock)) if file.metadata()?.nlink() == 0 => {
            return Err(io::ErrorKind::NotFound.into());
        }
        Some(Err(_)) => HAS_UNLOCKED_MAP.store(true, Ordering::SeqCst),
    }
    Ok(())
}

/// How far a file is from being freed at once, in percent: the less slack, the faster the steps. At a fixed pace they would
/// fall behind a fast producer.
#[derive(Debug, Clone, Copy)]
struct Slack(u32);

impl Slack {
    fn of(age: Duration, files_waiting: usize) -> Self {
        let by_age = 100 * age.as_millis() / KEPT_MAX.as_millis();
        let used = by_age.max((100 * files_waiting / FILES_MAX) as u128);
        Self(100 - used.min(100) as u32)
    }

    fn pause_after(self, step: Duration) -> Duration {
        (step * PAUSE).min(PAUSE_MAX) * self.0 / 100
    }
}

/// The file of a deleted segment.
#[derive(Debug)]
pub(crate) struct Deleted {
    file: File,
    /// Its holders may be about to map the file.
    segment: Weak<Segment>,
    since: Instant,
}

impl Deleted {
    /// Opens the file before its name is removed. `None`: its space is freed at once.
    pub(crate) fn of(shared: &Shared, segment: &Arc<Segment>) -> Option<Self> {
        let is_large = segment.log_bytes() > 2 * STEP_BYTES;
        if !is_large || !shared.has_threads() || shared.shrink.len() >= FILES_MAX {
            return None;
        }
        let path = segment.path(SegmentFileKind::Log);
        Some(Self {
            file: shared.disk().open_to_shrink(&path)?,
            segment: Arc::downgrade(segment),
            since: Instant::now(),
        })
    }

    /// Background task: frees the space.
    pub(crate) fn free(self, shared: &Shared) {
        let has_space = || self.has_space() && shared.allowance.limit() >= STEP_BYTES;
        while self.since.elapsed() < KEPT_MAX && has_space() && !shared.shrink.is_stopped() {
            let permit = shared.scheduler.sync(Work::Deletion, 0);
            let began = Instant::now();
            if self.step() {
                drop(permit);
                // The file system discards the blocks later, without an I/O permit.
                let slack = Slack::of(self.since.elapsed(), shared.shrink.len());
                std::thread::sleep(slack.pause_after(began.elapsed()));
                continue;
            }
            permit.give_back();
            if self.since.elapsed() < GRACE || self.segment.strong_count() > 0 {
                std::thread::sleep(PAUSE_MAX);
            } else {
                return;
            }
        }
    }

    fn has_space(&self) -> bool {
        let disk = rustix::fs::fstatvfs(&self.file);
        disk.is_ok_and(|disk| disk.f_bavail >= disk.f_blocks / FREE_PART_MIN)
    }

    /// Cuts off the end, unless the file is empty or may be in use. Returns whether it did.
    fn step(&self) -> bool {
        let Ok(metadata) = self.file.metadata() else {
            return false;
        };
        let is_unused = self.segment.strong_count() == 0
            && metadata.nlink() == 0
            && self.file.try_lock().is_ok()
            && !HAS_UNLOCKED_MAP.load(Ordering::SeqCst);
        let cut = |last: u64| self.file.set_len(last / STEP_BYTES * STEP_BYTES).is_ok();
        is_unused && page_bytes() == 4096 && metadata.len().checked_sub(1).is_some_and(cut)
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{LeaderEpoch, Offset};
    use tempfile::NamedTempFile;

    use super::*;
    use crate::io::disk::{Disk, FsDisk};
    use crate::io::map::Map;
    use crate::{Engine, EngineOptions, testing};

    /// `None` where no file is shrunk.
    fn large_file() -> Option<(NamedTempFile, Deleted)> {
        let named = NamedTempFile::new().unwrap();
        named.as_file().set_len(2 * STEP_BYTES + 1).unwrap();
        let deleted = Deleted {
            file: FsDisk.open_to_shrink(named.path())?,
            segment: Weak::new(),
            since: Instant::now(),
        };
        (page_bytes() == 4096).then_some((named, deleted))
    }

    #[test]
    fn a_deleted_file_shrinks_in_aligned_steps_once_it_has_no_readers() {
        let Some((named, mut deleted)) = large_file() else {
            return;
        };
        let segment = Segment::empty(named.path().into(), Offset::ZERO);
        deleted.segment = Arc::downgrade(&segment);
        let late = named.into_file();
        assert!(!deleted.step());
        drop(segment);
        let sizes = std::iter::from_fn(|| deleted.step().then(|| late.metadata().unwrap().len()));
        assert_eq!(sizes.collect::<Vec<_>>(), [2 * STEP_BYTES, STEP_BYTES, 0]);
        let refused = Map::of_finished_file(&late, 1).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_deleted_segment_is_unlinked_at_once_and_its_space_is_freed_in_the_background() {
        if !large_file().is_some_and(|(_, deleted)| deleted.has_space()) {
            return;
        }
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), EngineOptions::default()).unwrap();
        let log = testing::create(&engine, testing::meta());
        let batch = testing::one_record(1, None, Some(&vec![7; 9 << 20]));
        log.append(&batch, LeaderEpoch::new(1), testing::ms(2))
            .unwrap();
        let path = testing::first_segment(log.dir());
        let file = File::open(&path).unwrap();
        log.trim_prefix(log.flush().unwrap()).unwrap();
        assert!(!path.exists());
        let began = Instant::now();
        while file.metadata().unwrap().len() > 0 {
            assert!(began.elapsed() < KEPT_MAX, "the file is not shrunk");
            std::thread::sleep(PAUSE_MAX);
        }
    }

    #[test]
    fn disk_space_of_deleted_segments_is_freed_faster_as_they_age_or_accumulate() {
        let pace = |age, files| {
            let pause = Slack::of(age, files).pause_after(Duration::from_millis(4));
            pause.as_millis()
        };
        assert_eq!(pace(Duration::ZERO, 0), 12);
        assert_eq!(pace(KEPT_MAX / 2, 1), 6);
        assert_eq!(pace(GRACE, FILES_MAX * 3 / 4), 3);
        assert_eq!(pace(KEPT_MAX * 2, 0), 0);
    }

    #[test]
    fn a_mapped_file_is_not_shrunk() {
        for map in [Map::of_finished_file, |file: &File, length| {
            Map::of_file(file, length, 0)
        }] {
            let Some((named, deleted)) = large_file() else {
                return;
            };
            let _map = map(&named.into_file(), 1).unwrap();
            assert!(!deleted.step());
        }
    }

    #[test]
    fn a_file_that_still_has_a_hard_link_is_not_shrunk() {
        let Some((named, deleted)) = large_file() else {
            return;
        };
        assert!(!deleted.step());
        drop(named);
        assert!(deleted.step());
    }
}
