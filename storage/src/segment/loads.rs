//! Notices when bytes of a segment must come from the disk, which may have changed them since they were written or verified.

use std::ops::Range;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Segment;
use crate::io::map::Map;
use crate::segment::tail::to_usize;

/// Bytes count as being in memory for at most this long after their append. Then the kernel is asked.
const FRESH_FOR: Duration = Duration::from_secs(1);
/// The kernel also loads pages before the one that is missing: half of its read-ahead window.
const READ_BEHIND_BYTES: u64 = 32 << 20;

/// A time, and the length of the segment at that time. Reads renew it, so that appends need no clock.
#[derive(Debug)]
pub(super) struct FreshMark(Mutex<(Instant, u64)>);

impl FreshMark {
    pub(super) fn new(log_bytes: u64) -> Self {
        Self(Mutex::new((Instant::now(), log_bytes)))
    }

    /// The bytes from this position on were appended within [`FRESH_FOR`].
    fn position(&self, now: Instant, log_bytes: u64) -> u64 {
        let mut mark = self.0.lock();
        if now.saturating_duration_since(mark.0) >= FRESH_FOR {
            *mark = (now, log_bytes);
        }
        mark.1
    }
}

impl Segment {
    fn fresh_from(&self) -> u64 {
        self.fresh.position(Instant::now(), self.log_bytes())
    }

    /// Whether the bytes from a position on were appended just now, so that a read needs no system call.
    pub(crate) fn is_fresh(&self, position: u64) -> bool {
        self.is_hot(position..position) && position >= self.fresh_from()
    }

    /// Must be called before a range is loaded or accessed. Returns whether some of it is only on the disk.
    ///
    /// Then it counts as unverified again, and so does the rest of the segment: each load starts a read-ahead, whose pages a
    /// later read finds in memory. Fresh bytes are spared, so that readers at the tail do not pay for a reader of old records.
    pub(crate) fn note_load(&self, map: &Map, range: &Range<u64>) -> bool {
        let needs_disk = map.needs_disk(to_usize(range.start)..to_usize(range.end));
        if needs_disk {
            let start = range.start.saturating_sub(READ_BEHIND_BYTES);
            let end = self.fresh_from().max(range.end);
            self.unverified.insert(start..end);
        }
        needs_disk
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;
    use highwater_protocol::ids::{
        LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName,
    };
    use rustix::fs::{Advice, fadvise};

    use super::*;
    use crate::data_dir::layout::SegmentFileKind;
    use crate::log::cold_read;
    use crate::testing::{create, meta, ms, one_record, start_in};
    use crate::{Engine, EngineOptions, LogOptions, PartitionMeta, ReadError};

    #[test]
    fn an_index_is_checked_again_only_if_it_comes_from_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let engine = start_in(dir.path());
        let log = create(&engine, meta());
        let batch = one_record(1, None, Some(&[7; 10_000]));
        for _ in 0..3 {
            log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
        }
        log.roll().unwrap();
        log.seal_finished();
        let segment = std::sync::Arc::clone(&log.segments.list()[0]);
        let load = || {
            let map = log.map_of(&segment).unwrap();
            let index = segment.with_index(log.shared.disk(), &map, |offsets, _| offsets.to_vec());
            segment.unmap();
            index.unwrap()
        };
        let sound = load();

        // A change in the page cache shows whether the checksum is computed.
        let path = segment.path(SegmentFileKind::Index);
        let file = std::fs::File::options()
            .read(true)
            .write(true)
            .open(path)
            .unwrap();
        file.write_all_at(&[!sound[0]], 0).unwrap();
        assert_ne!(load(), sound);

        file.sync_all().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        if Map::of_finished_file(&file, sound.len())
            .unwrap()
            .is_resident(0..1)
        {
            // Some file systems, such as tmpfs, keep their pages.
            return;
        }
        assert_eq!(load(), sound, "the index is rebuilt");
        assert_eq!(load(), sound, "the damaged file is in memory now");
    }

    #[test]
    fn batches_are_verified_when_reloaded_after_page_cache_eviction() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), EngineOptions::default()).unwrap();
        let meta = PartitionMeta {
            topic_id: TopicId::from_bytes([7; 16]),
            topic: TopicName::new("topic").unwrap(),
            partition: PartitionId::new(0),
        };
        let log = engine.create_log(meta, LogOptions::default()).unwrap();
        let (mut builder, now) = (
            BatchBuilder::new(Compression::None, None),
            Timestamp::from_millis(1),
        );
        let _ = builder.push(now, None, Some(&vec![0; 30_000]), &[]);
        let batch = builder.build();
        for _ in 0..10 {
            log.append(&batch, LeaderEpoch::new(1), now).unwrap();
        }
        log.flush().unwrap();
        std::thread::sleep(FRESH_FOR);

        let segment = std::sync::Arc::clone(&log.segments.list()[0]);
        let path = segment.path(SegmentFileKind::Log);
        let file = std::fs::File::options().write(true).open(path).unwrap();
        // In the third batch, which the read-ahead for the first one loads.
        file.write_all_at(&[1], 70_000).unwrap();
        file.sync_all().unwrap();
        let map = log.map_of(&segment).unwrap();
        map.unmap_pages(0..map.length());
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        if map.is_resident(0..1) {
            // Some file systems, such as tmpfs, keep their pages.
            return;
        }
        let read = |from| cold_read::bring_in(&log, &log.read(Offset::new(from), log.end(), 1)?);
        read(0).unwrap();
        read(1).unwrap();
        assert!(matches!(read(2), Err(ReadError::Damaged(_))));
        read(3).unwrap();
    }

    #[test]
    fn newly_appended_bytes_stop_counting_as_recently_written_after_a_timeout() {
        let start = Instant::now();
        let mark = FreshMark(Mutex::new((start, 10)));
        assert_eq!(mark.position(start + FRESH_FOR / 2, 50), 10);
        assert_eq!(mark.position(start + FRESH_FOR, 70), 70);
        assert_eq!(mark.position(start + FRESH_FOR * 3 / 2, 90), 70);
        assert_eq!(mark.position(start + FRESH_FOR * 9, 90), 90);
    }
}
