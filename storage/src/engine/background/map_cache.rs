//! Decides which sealed segments stay mapped.
//!
//! The page tables of a map take 2 MiB for each GiB that was written or read, and the kernel cannot reclaim them while the map
//! lives. So maps are limited by their number, by their memory, and by the time since their last use. Readers check only the
//! number. A thread does the rest, because the memory grows while a map is read, and dropping a large map takes milliseconds.
//!
//! | limit | what is unmapped, with its indexes and aborted transactions |
//! |---|---|
//! | time | a segment that nobody has used for 5 s |
//! | memory | what exceeds a 64th of the broker's memory, the least recently used segments first |
//! | number | what exceeds `storage.mapped.segments.max` |
//!
//! The next read maps the segment again. Data that a reader still holds stays mapped, and so does a segment that is being
//! written.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::segment::Segment;

const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// A segment is unmapped when so many sweeps in a row have found it unused.
const UNUSED_SWEEPS_MAX: u32 = 20;

/// See the module.
#[derive(Debug)]
pub(crate) struct MapCache {
    max: usize,
    memory_max: u64,
    state: Mutex<State>,
    /// Notified when the first segment is mapped, and at the stop.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// A segment may be listed twice. It leaves the list before it is unmapped, so that no map is ever missing here.
    mapped: VecDeque<Weak<Segment>>,
    is_stopped: bool,
}

/// What a sweep has found out about a segment.
struct Usage<'a> {
    segment: &'a Weak<Segment>,
    unused_sweeps: u32,
    bytes: u64,
}

impl<'a> Usage<'a> {
    /// `None`: the segment no longer exists.
    fn measure(segment: &'a Weak<Segment>) -> Option<Self> {
        let live = segment.upgrade()?;
        let unused_sweeps = if live.touched.swap(false, Ordering::Relaxed) {
            0
        } else {
            live.unused_sweeps.load(Ordering::Relaxed).saturating_add(1)
        };
        live.unused_sweeps.store(unused_sweeps, Ordering::Relaxed);
        Some(Self {
            segment,
            unused_sweeps,
            bytes: live.mapped_memory(),
        })
    }
}

impl MapCache {
    pub(super) fn new(max: usize, memory_max: u64) -> Self {
        Self {
            max: max.max(1),
            memory_max,
            state: Mutex::default(),
            changed: Condvar::new(),
        }
    }

    /// Records that a segment was mapped. If there are too many, others are unmapped: those not used since the last
    /// check, in the order in which they were mapped.
    pub(crate) fn on_mapped(&self, segment: &Arc<Segment>) {
        let mut victims = Vec::new();
        {
            let mut state = self.state.lock();
            let mapped = &mut state.mapped;
            if mapped.is_empty() {
                self.changed.notify_one();
            }
            mapped.push_back(Arc::downgrade(segment));
            // Each round checks every segment at most once, plus once more if all were used.
            let mut looks = mapped.len() * 2;
            while mapped.len() > self.max && looks > 0 {
                looks -= 1;
                let Some(candidate) = mapped.pop_front().and_then(|oldest| oldest.upgrade()) else {
                    continue;
                };
                if candidate.touched.swap(false, Ordering::Relaxed) {
                    mapped.push_back(Arc::downgrade(&candidate));
                } else {
                    victims.push(candidate);
                }
            }
        }
        for victim in victims {
            victim.unmap();
        }
    }

    pub(crate) fn mapped(&self) -> u64 {
        self.state.lock().mapped.len() as u64
    }

    /// Waits until a sweep is due, which is never while nothing is mapped. Returns `false` after the stop.
    pub(super) fn wait_for_sweep(&self) -> bool {
        let mut state = self.state.lock();
        while !state.is_stopped && state.mapped.is_empty() {
            self.changed.wait(&mut state);
        }
        let deadline = Instant::now() + SWEEP_INTERVAL;
        while !state.is_stopped && Instant::now() < deadline {
            self.changed.wait_until(&mut state, deadline);
        }
        !state.is_stopped
    }

    /// Background task: unmaps the segments that are no longer used, and those that exceed the memory. Of the latter, the least
    /// recently used go first, and among equals the largest.
    pub(super) fn sweep(&self) {
        let listed = self.state.lock().mapped.clone();
        let mut seen = HashSet::new();
        let mut usages: Vec<Usage<'_>> = listed
            .iter()
            .filter(|segment| seen.insert(segment.as_ptr()))
            .filter_map(Usage::measure)
            .collect();
        usages.sort_by_key(|usage| (usage.unused_sweeps, usage.bytes));
        let mut bytes = 0;
        usages.retain(|usage| {
            bytes += usage.bytes;
            bytes > self.memory_max || usage.unused_sweeps >= UNUSED_SWEEPS_MAX
        });
        let victims: HashSet<_> = usages.iter().map(|usage| usage.segment.as_ptr()).collect();
        let stays =
            |one: &Weak<Segment>| one.strong_count() > 0 && !victims.contains(&one.as_ptr());
        self.state.lock().mapped.retain(stays);
        for victim in usages.iter().filter_map(|usage| usage.segment.upgrade()) {
            victim.unmap();
        }
    }

    pub(super) fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use highwater_protocol::ids::{LeaderEpoch, Offset};

    use super::*;
    use crate::log::cold_read;
    use crate::testing::{create, meta, ms, one_record, until};
    use crate::{Background, Engine, EngineOptions, Log};

    const SEGMENTS: u64 = 6;

    /// A log whose finished segments have one record each.
    fn filled(dir: &Path, background: Background, memory_max: u64) -> (Arc<Engine>, Arc<Log>) {
        let options = EngineOptions {
            background,
            mapped_memory_max: memory_max,
            allocation_bytes_max: 64 << 10,
            ..EngineOptions::default()
        };
        let engine = Engine::open(dir, options).unwrap();
        let log = create(&engine, meta());
        let batch = one_record(1, None, Some(&[7; 10_000]));
        for _ in 0..SEGMENTS {
            log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
            log.roll().unwrap();
        }
        log.seal_finished();
        (engine, log)
    }

    fn read(log: &Log, offset: u64) {
        let slice = log.read(Offset::new(offset), log.end(), 1).unwrap();
        cold_read::bring_in(log, &slice).unwrap();
        assert_eq!(slice.next, Offset::new(offset + 1));
    }

    /// The memory of each segment that has some, by its base offset.
    fn memory(log: &Log) -> Vec<(u64, u64)> {
        let list = log.segments.list();
        let all = list.iter().map(|one| (one.base.get(), one.mapped_memory()));
        all.filter(|(_, bytes)| *bytes > 0).collect()
    }

    #[test]
    fn a_sealed_segment_stays_mapped_only_while_it_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, log) = filled(dir.path(), Background::Manual, u64::MAX);
        let held = log.read(Offset::ZERO, log.end(), 1).unwrap();
        let expected = held.records.to_vec();
        for _ in 0..=UNUSED_SWEEPS_MAX {
            assert_eq!(engine.stats().mapped_segments, SEGMENTS);
            read(&log, 2);
            log.shared.maps.sweep();
        }
        assert!(matches!(memory(&log)[..], [(2, _)]), "{:?}", memory(&log));
        assert_eq!(engine.stats().mapped_segments, 1);
        assert_eq!(held.records, expected);
        for offset in 0..SEGMENTS {
            read(&log, offset);
        }
    }

    #[test]
    fn mapped_segments_stay_within_their_memory_and_the_last_one_read_stays_mapped() {
        const MEMORY_MAX: u64 = 5000;
        let dir = tempfile::tempdir().unwrap();
        let (_engine, log) = filled(dir.path(), Background::Manual, MEMORY_MAX);
        let total = || memory(&log).iter().map(|(_, bytes)| bytes).sum::<u64>();
        assert!(total() > MEMORY_MAX);
        log.shared.maps.sweep();
        for offset in 0..SEGMENTS {
            assert!(total() <= MEMORY_MAX, "{:?}", memory(&log));
            read(&log, offset);
            log.shared.maps.sweep();
            assert!(memory(&log).iter().any(|(base, _)| *base == offset));
        }
    }

    #[test]
    fn a_thread_of_the_engine_unmaps_segments_without_any_further_request() {
        let dir = tempfile::tempdir().unwrap();
        let (engine, log) = filled(dir.path(), Background::Threads, 0);
        until("written segments are unmapped", || memory(&log).is_empty());
        read(&log, 0);
        until("read segments are unmapped", || memory(&log).is_empty());
        engine.close().unwrap();
    }
}
