//! The file descriptor of a segment that is being written.
//!
//! A broker can have more partitions than descriptors. So only a limited number of segments keep theirs, and the others open
//! their file for each write. They sync through their map, which needs neither a descriptor nor a name. The map also keeps
//! the kernel's open file alive, so an error of the write-back still reaches the next sync.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};

use crate::error::IoError;
use crate::io::disk::{self, DiskFile};
use crate::io::map::Map;

/// The action of the error if the file could not be opened for a write. The write was not begun then.
pub(crate) const REOPEN: &str = "reopen";

/// Counts the descriptors that segments keep. Threads that begin segments at the same moment can each exceed the limit by one.
#[derive(Debug, Clone)]
pub(crate) struct Descriptors {
    /// Every kept file holds a weak reference.
    kept: Arc<()>,
    max: usize,
}

impl Descriptors {
    pub(crate) fn new(max: usize) -> Self {
        let kept = Arc::new(());
        Self { kept, max }
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct TailFile {
    kept: OnceLock<Arc<dyn DiskFile>>,
    /// `None` if the descriptor from which the map was made has been closed.
    counted: Option<Weak<()>>,
}

impl TailFile {
    /// Keeps the file of a new map open if the limit allows it, and closes it otherwise.
    pub(crate) fn new(file: Arc<dyn DiskFile>, map: &Map, descriptors: &Descriptors) -> Self {
        if Arc::weak_count(&descriptors.kept) < descriptors.max || !map.has_file() {
            return Self {
                kept: OnceLock::from(file),
                counted: Some(Arc::downgrade(&descriptors.kept)),
            };
        }
        // A refused store would divert pages of the map, and a sync through the map would skip them.
        map.end_stores();
        Self {
            kept: OnceLock::new(),
            counted: None,
        }
    }

    /// The file, if it is kept open.
    pub(crate) fn kept(&self) -> Option<&dyn DiskFile> {
        self.kept.get().map(Arc::as_ref)
    }

    /// The file of this map, which is opened if it is not kept.
    pub(crate) fn open(&self, path: &Path, map: &Map) -> Result<Arc<dyn DiskFile>, IoError> {
        match self.kept.get() {
            Some(file) => Ok(Arc::clone(file)),
            None => disk::reopen(path, map).map_err(IoError::on(REOPEN, path)),
        }
    }

    /// Keeps a file to which an append has failed. Only it knows which bytes the next append must overwrite.
    pub(crate) fn keep(&self, file: Arc<dyn DiskFile>) {
        self.kept.get_or_init(|| file);
    }

    /// Makes a published range durable.
    pub(crate) fn sync(&self, map: &Map, range: Range<usize>) -> io::Result<()> {
        if self.counted.is_none() {
            // A descriptor that was opened later misses an error of the write-back that anyone else has been told before.
            map.sync_range(range.clone())?;
        }
        self.kept()
            .map_or(Ok(()), |file| file.sync_mapped(map, range))
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{LeaderEpoch, Offset};

    use super::*;
    use crate::testing::{self, ms, one_record};
    use crate::{AppendError, Background, Engine, EngineOptions, LogOptions};

    fn keeping(dir: &Path, descriptors_max: usize) -> Arc<Engine> {
        let options = EngineOptions {
            background: Background::Manual,
            descriptors_max,
            ..EngineOptions::default()
        };
        Engine::open(dir, options).unwrap()
    }

    fn open_segments_in(dir: &Path) -> usize {
        let dir = dir.canonicalize().unwrap();
        let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        descriptors
            .filter_map(|entry| std::fs::read_link(entry.path()).ok())
            .filter(|file| file.starts_with(&dir) && file.extension().is_some_and(|e| e == "log"))
            .count()
    }

    #[test]
    fn logs_beyond_the_limit_of_descriptors_append_roll_truncate_and_recover() {
        let dir = tempfile::tempdir().unwrap();
        let engine = keeping(dir.path(), 1);
        let logs = [0, 1, 2].map(|number| testing::create(&engine, testing::partition(number)));
        let append_to_all = || {
            for (log, bytes) in logs.iter().flat_map(|log| [(log, 10), (log, 200_000)]) {
                let value = vec![7; bytes];
                let batch = one_record(0, None, Some(&value));
                log.append(&batch, LeaderEpoch::new(1), ms(0)).unwrap();
                assert_eq!(log.flush().unwrap(), log.end());
            }
            engine.run_pending();
        };
        append_to_all();
        assert_eq!(open_segments_in(dir.path()), 1);
        logs[1].roll().unwrap();
        logs[2].truncate_suffix(Offset::ZERO).unwrap();
        append_to_all();
        assert_eq!(open_segments_in(dir.path()), 1);
        engine.close().unwrap();
        drop((logs, engine));

        let engine = testing::start_in(dir.path());
        let opened = engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
        let ends = opened
            .into_iter()
            .map(|one| one.result.unwrap().0.end().get());
        assert_eq!(ends.collect::<Vec<_>>(), [4, 4, 2]);
    }

    #[test]
    fn an_append_never_goes_to_another_file_that_has_taken_the_name_of_its_segment() {
        let dir = tempfile::tempdir().unwrap();
        let engine = keeping(dir.path(), 0);
        let log = testing::create(&engine, testing::meta());
        let append = || log.append(&one_record(0, None, None), LeaderEpoch::new(1), ms(0));
        append().unwrap();
        let path = testing::first_segment(log.dir());
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, b"other").unwrap();
        assert!(matches!(append(), Err(AppendError::Offline { .. })));
        assert_eq!(std::fs::read(&path).unwrap(), b"other");
    }
}
