//! Damaged logs that are set aside: taken out of use and kept, while a new replica takes their place.
//!
//! The broker never opens them again. They are kept for people, because a damaged log may hold the only copy of its
//! records. At most two are kept for each partition: the newest, and the one with the most records. On a disk that
//! keeps failing, every rebuilt replica fails as well, and most of them contain next to nothing.
//!
//! They must not preserve what their topic deletes, so they lose their segments as it does ([`expire_all`]).
//!
//! Each check of retention removes the oldest segments of such a log, and its directory with the last of them, as long as one of
//! these holds:
//!
//! - The topic was deleted.
//! - The segment ends at or before the start of the partition's replica on this broker. If the partition has moved away, the
//!   start of its leader counts.
//! - That replica is compacted up to the end of the segment, and has the same leader epoch there. With another epoch, the segment
//!   has records that the replica never had, and it stays.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, TopicId};

use crate::compaction::cleaned;
use crate::data_dir::layout::{self, SegmentFileKind, SegmentName};
use crate::engine::background::{Maintenance, Shared};
use crate::engine::deletion::remove_dir;
use crate::engine::{Engine, key};
use crate::error::{IoError, OfflineReason, StorageError};
use crate::io::disk::Disk;
use crate::log::epoch_checkpoint::EpochCache;
use crate::log::partition_meta::PartitionMeta;
use crate::log::trim::remove_if_there;
use crate::log::{Log, checkpoint};
use crate::segment::scan::{ScanStart, scan};
use crate::segment::seal::Seal;

/// Sets a damaged log aside, whether it is open or was refused at the start: its directory becomes
/// `<directory>.damaged-<n>` and is kept, never to be opened again. Older ones of the same partition are removed in
/// the background, except for one that has more records. Then [`Engine::create_log`] creates a new log.
///
/// Waits for a sync of that log that is in progress, so do not call this on a thread that must not block. Durable
/// when this returns. Readers keep what they have.
///
/// # Errors
/// The directory does not exist; the disk fails.
pub fn set_aside_log(engine: &Engine, meta: &PartitionMeta) -> Result<PathBuf, StorageError> {
    let name = meta.dir_name();
    let log = engine.logs.lock().remove(&key(meta));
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
    let older = set_aside_of(&engine.shared, engine.dir(), &name)?;
    let number = older.last().map_or(1, |number| number.saturating_add(1));
    let (checkpoints, dir) = (&engine.shared.checkpoints, engine.dir().join(&name));
    checkpoints.hand_over(engine.disk(), &key(meta), &dir);
    let kept = engine.rename_dir(meta, &layout::set_aside_name(&name, number))?;
    engine.disk().sync_names(engine.dir())?;
    engine.shared.journal.forget([key(meta)]);
    checkpoints.withdraw(&key(meta));
    if !older.is_empty() {
        let review = Maintenance::ReviewSetAside(dir);
        engine.shared.maintain.push(review);
    }
    Ok(kept)
}

/// Removes from the logs that were set aside what their topics have deleted. `start_of` gives the offset before which a
/// partition has deleted its records: [`Offset::MAX`] if its topic was deleted, and 0 if that is not known. May wait for the disk.
///
/// # Errors
/// The first failure of the disk; the other logs were tried nevertheless.
pub fn expire_all(
    engine: &Engine,
    start_of: &dyn Fn(TopicId, PartitionId) -> Offset,
) -> Result<(), IoError> {
    let mut outcome = Ok(());
    for name in engine.disk().names_in(engine.dir())? {
        let parsed = layout::parse_set_aside_name(&name);
        let Some(of) = parsed.and_then(|(of, _)| layout::parse_partition_dir_name(of)) else {
            continue;
        };
        let successor = engine.logs.lock().get(&of).cloned();
        let (dir, start) = (engine.dir().join(&name), start_of(of.0, of.1));
        outcome = outcome.and(expire(engine.disk(), &dir, start, successor.as_deref()));
    }
    outcome
}

/// At a start: warns about damaged logs that are kept, and resumes interrupted removals.
pub(crate) fn queue_review(engine: &Engine, names: &[String]) {
    let mut partitions = BTreeSet::new();
    for name in names {
        let path = engine.dir().join(name);
        tracing::warn!(path = %path.display(), "damaged log, kept and not used; remove it when nobody needs it");
        if let Some((of, _)) = layout::parse_set_aside_name(name)
            && !partitions.insert(of)
        {
            let path = engine.dir().join(of);
            engine
                .shared
                .maintain
                .push(Maintenance::ReviewSetAside(path));
        }
    }
}

/// Removes the segments in `dir` that end by `start`, or that the successor has compacted. With the last one, the directory goes.
fn expire(
    disk: &dyn Disk,
    dir: &Path,
    start: Offset,
    successor: Option<&Log>,
) -> Result<(), IoError> {
    if start < Offset::MAX {
        let clean_end = successor.map_or(Offset::ZERO, cleaned::clean_end);
        // With the same epoch at its last offset, the segment has no record that the successor never had.
        let is_compacted = |end: Offset, epoch: Option<LeaderEpoch>| {
            let last = Offset::new(end.get().saturating_sub(1));
            end <= clean_end
                && epoch.is_some()
                && successor.and_then(|log| log.epoch_at(last)) == epoch
        };
        let mut names = disk.segments_in(dir)?;
        if names.is_empty() {
            return Ok(());
        }
        names.sort_unstable();
        for (at, name) in names.iter().copied().enumerate() {
            if name.base >= start.max(clean_end) {
                return Ok(());
            }
            let (end, epoch) = end_of(disk, dir, name, names.get(at + 1))?;
            if end > start && !is_compacted(end, epoch) {
                return Ok(());
            }
            for kind in SegmentFileKind::ALL {
                remove_if_there(disk, &layout::segment_path(dir, name, kind))?;
            }
        }
    }
    tracing::info!(path = %dir.display(), "removing a log that was set aside: its topic has deleted or compacted its records");
    remove_dir(disk, dir)
}

/// The end and the last epoch of a segment in a log that is not open. Reads only the batches after the recovery point.
fn end_of(
    disk: &dyn Disk,
    dir: &Path,
    name: SegmentName,
    next: Option<&SegmentName>,
) -> Result<(Offset, Option<LeaderEpoch>), IoError> {
    let path = |kind| layout::segment_path(dir, name, kind);
    if let Some(seal) = Seal::read(disk, &path(SegmentFileKind::Seal))? {
        return Ok((seal.end_offset, Some(seal.last_epoch)));
    }
    let (mut epoch, log) = (None, path(SegmentFileKind::Log));
    let end = if let Some(next) = next {
        next.base
    } else {
        let file = disk.open_to_read(&log)?;
        let mut start =
            ScanStart::of_segment(name.base, file.size().map_err(IoError::on("stat", &log))?);
        let point = checkpoint::read(disk, &dir.join(layout::CHECKPOINT))?
            .map(|known| known.recovery_point);
        if let Some(point) =
            point.filter(|point| point.segment == name.base && name.generation == 0)
        {
            (start.position, start.offset) = (point.position, point.offset);
        }
        let scanned = scan(&*file, start, |_, header| epoch = header.leader_epoch);
        if scanned.stopped_by.is_some() {
            // Damage may hide records of any epoch.
            return Ok((scanned.offset.next(), None));
        }
        scanned.offset
    };
    let epochs = EpochCache::read(disk, &dir.join(layout::LEADER_EPOCHS))?;
    Ok((end, epoch.or_else(|| epochs?.epoch_before(end))))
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
    use super::*;
    use crate::compaction;
    use crate::compaction::cleaned;
    use crate::io::sim_disk::{Dice, SimDisk};
    use crate::testing::{
        create, exactly, first_segment, ms, one_record, open_only_log, partition, start,
    };
    use crate::{
        CompactionInput, CompactionOptions, CompactionStep, LogHealth, LogOptions, OpenError,
    };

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
        let first = set_aside_log(&engine, &meta()).unwrap();
        assert!(first.to_str().unwrap().ends_with(".damaged-1"), "{first:?}");
        let kept = disk.content(&first_segment(&first)).unwrap();
        assert_eq!(kept[..200], bytes[..200], "nothing of it is touched");

        // Set aside while it is open.
        let log = create(&engine, meta());
        append(&log, 2);
        let second = set_aside_log(&engine, &meta()).unwrap();
        assert!(second.to_str().unwrap().ends_with(".damaged-2"));
        assert!(matches!(log.health(), LogHealth::Offline(_)));
        assert!(engine.log(&meta()).is_none());
        let fresh = create(&engine, meta());
        append(&fresh, 3);
        let again = set_aside_log(&engine, &partition(9));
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

    /// Appends a record with the same key in each of these epochs, and gives each a segment of its own.
    fn fill(engine: &Engine, log: &Log, epochs: &[u32]) {
        for epoch in epochs {
            log.roll().unwrap();
            let batch = one_record(1, Some(b"key"), Some(b"value"));
            log.append(&batch, LeaderEpoch::new(*epoch), ms(2)).unwrap();
            log.flush().unwrap();
            engine.run_pending();
        }
    }

    /// The base offsets of the segments that are left in a directory; `None` if it is gone.
    fn bases_in(engine: &Engine, dir: &Path) -> Option<Vec<u64>> {
        let names = engine.disk().segments_in(dir).ok()?;
        let mut bases: Vec<_> = names.iter().map(|name| name.base.get()).collect();
        bases.sort_unstable();
        Some(bases)
    }

    #[test]
    fn a_log_that_was_set_aside_loses_the_segments_that_its_topic_has_deleted() {
        /// A log start, and the segments that are left.
        type Step = (Offset, Option<Vec<u64>>);
        let steps: [&[Step]; 2] = [
            &[
                (Offset::ZERO, Some(vec![0, 1, 2])),
                (Offset::new(2), Some(vec![2])),
                (Offset::new(3), None),
            ],
            &[(Offset::MAX, None)],
        ];
        for steps in steps {
            let engine = start(&SimDisk::new());
            fill(&engine, &create(&engine, meta()), &[1, 1, 1]);
            let kept = set_aside_log(&engine, &meta()).unwrap();
            for (log_start, left) in steps {
                expire_all(&engine, &|_, _| *log_start).unwrap();
                assert_eq!(bases_in(&engine, &kept), *left, "from {log_start}");
            }
        }
    }

    #[test]
    fn compaction_removes_from_a_log_that_was_set_aside_only_what_the_successor_has_had() {
        for (epochs, left) in [([1, 1, 1, 2], None), ([1, 1, 2, 2], Some(vec![2]))] {
            let engine = start(&SimDisk::new());
            engine.allow_compaction().unwrap();
            fill(&engine, &create(&engine, meta()), &[1, 1, 1]);
            let kept = set_aside_log(&engine, &meta()).unwrap();
            let options = LogOptions {
                compaction: Some(CompactionOptions {
                    lag_min_ms: 0,
                    lag_max_ms: None,
                    dirty_millionths_min: 0,
                    tombstone_retention_ms: 0,
                }),
                ..LogOptions::default()
            };
            let log = engine.create_log(meta(), options).unwrap();
            fill(&engine, &log, &epochs);
            expire_all(&engine, &|_, _| Offset::ZERO).unwrap();
            assert_eq!(bases_in(&engine, &kept), Some(vec![0, 1, 2]));

            let input = CompactionInput {
                now: exactly(10),
                stable_end: log.end(),
                high_watermark: log.end(),
                memory_bytes: 1 << 20,
            };
            let mut pass = compaction::begin(&log, &input).unwrap().unwrap();
            while matches!(
                pass.step(1 << 20, ms(10)).unwrap(),
                CompactionStep::Working(_)
            ) {}
            assert_eq!(cleaned::clean_end(&log).get(), 3);
            expire_all(&engine, &|_, _| Offset::ZERO).unwrap();
            assert_eq!(bases_in(&engine, &kept), left);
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
            set_aside_log(&engine, &meta()).unwrap();
            assert_eq!(kept(&engine), left, "after one with {records} records");
        }
    }
}
