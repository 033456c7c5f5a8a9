//! Damaged logs that are set aside: taken out of use and kept, while a new replica takes their place.
//!
//! The broker never opens them again. They are kept for people, because a damaged log may hold the only copy of its
//! records. At most two are kept for each partition: the newest, and the one with the most records. On a disk that
//! keeps failing, every rebuilt replica fails as well, and most of them contain next to nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::background::{Maintenance, Shared};
use crate::deletion::remove_dir;
use crate::engine::{Engine, key};
use crate::error::{IoError, OfflineReason, StorageError};
use crate::layout::{self, SegmentFileKind};
use crate::partition_meta::PartitionMeta;
use crate::scan::{ScanStart, scan};

impl Engine {
    /// Sets a damaged log aside, whether it is open or was refused at the start: its directory becomes
    /// `<directory>.damaged-<n>` and is kept, never to be opened again. Older ones of the same partition are removed in
    /// the background, except for one that has more records. Then [`Engine::create_log`] creates a new log.
    ///
    /// Waits for a sync of that log that is in progress, so do not call this on a thread that must not block. Durable
    /// when this returns. Readers keep what they have.
    ///
    /// # Errors
    /// The directory does not exist; the disk fails.
    pub fn set_aside_log(&self, meta: &PartitionMeta) -> Result<PathBuf, StorageError> {
        let name = meta.dir_name();
        let log = self.logs.lock().remove(&key(meta));
        if let Some(log) = &log {
            let _sync = log.lock_sync();
            let mut data = log.data.lock();
            log.go_offline(OfflineReason::SetAside);
            // No replay reaches the directory under its new name.
            log.write_back(&mut data);
            data.has_left_dir = true;
            let mut writer = log.writer.lock();
            writer.active = None;
            writer.prepared = None;
        }
        let older = set_aside_of(&self.shared, self.dir(), &name)?;
        let number = older.last().map_or(1, |number| number.saturating_add(1));
        let kept = self.rename_dir(meta, &layout::set_aside_name(&name, number))?;
        self.disk().sync_names(self.dir())?;
        self.shared.journal.forget([key(meta)]);
        if !older.is_empty() {
            let path = self.dir().join(name);
            self.shared.maintain.push(Maintenance::ReviewSetAside(path));
        }
        Ok(kept)
    }

    /// At a start: warns about damaged logs that are kept, and resumes interrupted removals.
    pub(crate) fn review_set_aside(&self, names: &[String]) {
        let mut partitions = BTreeSet::new();
        for name in names {
            let path = self.dir().join(name);
            tracing::warn!(path = %path.display(), "damaged log, kept and not used; remove it when nobody needs it");
            if let Some((of, _)) = layout::parse_set_aside_name(name)
                && !partitions.insert(of)
            {
                let path = self.dir().join(of);
                self.shared.maintain.push(Maintenance::ReviewSetAside(path));
            }
        }
    }
}

/// Numbers of the logs of a partition that were set aside, oldest first.
fn set_aside_of(shared: &Shared, data_dir: &Path, name: &str) -> Result<Vec<u32>, IoError> {
    let names = shared.disk().names_in(data_dir)?;
    let names = names.iter().map(String::as_str);
    let parsed = names.filter_map(layout::parse_set_aside_name);
    let numbers = parsed.filter_map(|(of, number)| (of == name).then_some(number));
    let mut found: Vec<_> = numbers.collect();
    found.sort_unstable();
    Ok(found)
}

/// Background task: removes logs that were set aside for the partition with directory `path`, except the newest and the
/// one with the most records.
pub(crate) fn review(shared: &Shared, path: &Path) -> Result<(), IoError> {
    let (Some(data_dir), Some(name)) = (path.parent(), path.file_name().and_then(|n| n.to_str()))
    else {
        return Ok(());
    };
    let numbers = set_aside_of(shared, data_dir, name)?;
    let dir = |number: u32| data_dir.join(layout::set_aside_name(name, number));
    let mut counted = Vec::with_capacity(numbers.len());
    for number in &numbers {
        counted.push((records_in(shared, &dir(*number))?, *number));
    }
    // Among equals, the newest.
    let most = counted.iter().max().map(|(_, number)| *number);
    for number in &numbers {
        if Some(number) != numbers.last() && Some(*number) != most {
            remove_dir(shared.disk(), &dir(*number))?;
        }
    }
    Ok(())
}

/// The number of records in a log that is not open, up to the first damage in its last segment.
fn records_in(shared: &Shared, dir: &Path) -> Result<u64, IoError> {
    let disk = shared.disk();
    let mut bases = disk.segments_in(dir)?;
    bases.sort_unstable();
    let (Some(first), Some(last)) = (bases.first(), bases.last()) else {
        return Ok(0);
    };
    let path = layout::segment_path(dir, *last, SegmentFileKind::Log);
    let file = disk.open_to_read(&path)?;
    let start = ScanStart::of_segment(last.base, file.size().map_err(IoError::on("stat", &path))?);
    let end = scan(&*file, start, |_, _| {}).offset;
    Ok(end.records_since(first.base))
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::LeaderEpoch;

    use super::*;
    use crate::disk::Disk;
    use crate::sim_disk::{Dice, SimDisk};
    use crate::testing::{create, first_segment, ms, one_record, open_only_log, partition, start};
    use crate::{Log, LogHealth, LogOptions, OpenError};

    fn meta() -> PartitionMeta {
        partition(1)
    }

    fn append(log: &Log, tag: u8) {
        let batch = one_record(1, None, Some(&[tag; 50]));
        log.append(&batch, LeaderEpoch::new(1), ms(2)).unwrap();
        log.flush().unwrap();
    }

    #[test]
    fn a_damaged_log_is_set_aside_intact_so_that_a_new_one_can_be_created() {
        let disk = SimDisk::new();
        let engine = start(&disk);
        let log = create(&engine, meta());
        append(&log, 1);
        let bytes = disk.content(&first_segment(log.dir())).unwrap();
        drop((log, engine));
        disk.restart();
        // Refused at the start.
        let path = Path::new("/data").join(meta().dir_name());
        disk.corrupt(&path.join("partition.toml"), 3, 0x20).unwrap();
        let engine = start(&disk);
        let refused = open_only_log(&engine).unwrap_err();
        assert!(matches!(refused, OpenError::PartitionMeta { .. }));
        let refused = engine.create_log(meta(), LogOptions::default());
        assert!(refused.is_err(), "it is in the way");
        let first = engine.set_aside_log(&meta()).unwrap();
        assert!(first.to_str().unwrap().ends_with(".damaged-1"), "{first:?}");
        let kept = disk.content(&first_segment(&first)).unwrap();
        assert_eq!(kept[..200], bytes[..200], "nothing of it is touched");

        // Set aside while it is open.
        let log = create(&engine, meta());
        append(&log, 2);
        let second = engine.set_aside_log(&meta()).unwrap();
        assert!(second.to_str().unwrap().ends_with(".damaged-2"));
        assert!(matches!(log.health(), LogHealth::Offline(_)));
        assert!(engine.log(&meta()).is_none());
        let fresh = create(&engine, meta());
        append(&fresh, 3);
        let again = engine.set_aside_log(&partition(9));
        assert!(matches!(again, Err(StorageError::NotFound { .. })));
        drop((fresh, log));

        // Only the newest one is kept, and a start opens only the new log.
        engine.run_pending();
        drop(engine);
        for seed in 0..10 {
            disk.crash(&mut Dice::new(seed));
            let engine = start(&disk);
            let opened = engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
            assert_eq!(opened.len(), 1);
            assert_eq!(opened[0].result.as_ref().unwrap().0.end().get(), 1);
            engine.run_pending();
            assert!(disk.content(&first_segment(&first)).is_err());
            assert!(disk.content(&first_segment(&second)).is_ok());
        }
    }

    /// A disk that fails again after each rebuild: the copy with records, which people may need, is kept.
    #[test]
    fn the_saved_copy_of_a_corrupt_log_is_not_replaced_by_a_later_copy_with_fewer_records() {
        let disk = SimDisk::new();
        let engine = start(&disk);
        let kept = |engine: &Engine| {
            engine.run_pending();
            let entries = disk.list(engine.dir()).unwrap();
            let names = entries.iter().map(|entry| entry.name.as_str());
            let parsed = names.filter_map(layout::parse_set_aside_name);
            let mut numbers: Vec<_> = parsed.map(|(_, number)| number).collect();
            numbers.sort_unstable();
            numbers
        };
        for (records, left) in [
            (3, vec![1]),
            (0, vec![1, 2]),
            (0, vec![1, 3]),
            (2, vec![1, 4]),
            (1, vec![1, 5]),
            (3, vec![6]),
            (9, vec![7]),
        ] {
            let log = create(&engine, meta());
            (0..records).for_each(|tag| append(&log, tag));
            drop(log);
            engine.set_aside_log(&meta()).unwrap();
            assert_eq!(kept(&engine), left, "after one with {records} records");
        }
    }
}
