//! Counts the changes of an engine's logs, so that periodic work can skip a scan of all logs that would find nothing new.
//!
//! A change is noted *after* it is visible, and a scan reads the count *before* it begins. So each change is seen by the scan,
//! or makes the next count differ. Noting a change that is none only costs a scan.

use std::sync::atomic::{AtomicBool, Ordering, fence};

use parking_lot::Mutex;

/// The changes of all logs of an engine. The engine notes those of their records, segments, starts, clean and settled ends, and
/// that they go offline. The owner of the logs may note its own.
#[derive(Debug, Default)]
// Every append reads the flag, so nothing that is written often may share its cache line.
#[repr(align(128))]
pub struct Changes {
    has_new: AtomicBool,
    count: Mutex<u64>,
}

impl Changes {
    /// Notes a change. Only the first one after each [`Self::count`] writes to shared memory.
    pub fn note(&self) {
        // With the fence in `count`: either this call finds the flag cleared, or the scan finds the change.
        fence(Ordering::SeqCst);
        if !self.has_new.load(Ordering::Relaxed) {
            self.has_new.store(true, Ordering::Release);
        }
    }

    /// A number that is the same in two calls only if no change was noted between them.
    #[must_use]
    pub fn count(&self) -> u64 {
        let mut count = self.count.lock();
        *count += u64::from(self.has_new.swap(false, Ordering::AcqRel));
        fence(Ordering::SeqCst);
        *count
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::expiry_time::ExpiryTime;
    use highwater_protocol::ids::{LeaderEpoch, Offset};

    use crate::compaction::cleaned;
    use crate::log::retention;
    use crate::testing::{create, meta, ms, one_record, start_in};

    #[test]
    fn changes_of_a_log_are_counted_and_looks_at_it_are_not() {
        let dir = tempfile::tempdir().unwrap();
        let engine = start_in(dir.path());
        let log = create(&engine, meta());
        let counts = |work: &dyn Fn()| {
            let before = engine.changes().count();
            work();
            engine.changes().count() != before
        };
        let batch = one_record(1, None, Some(b"value".as_slice()));
        for _ in 0..3 {
            assert!(counts(&|| {
                log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
            }));
        }
        assert!(counts(&|| {
            log.truncate_suffix(Offset::new(2)).unwrap();
        }));
        assert!(counts(&|| {
            log.trim_prefix(Offset::new(1)).unwrap();
        }));
        assert!(counts(&|| cleaned::settle(&log, Offset::new(1))));

        let look = || {
            cleaned::settle(&log, Offset::new(1));
            let now = ExpiryTime::exact(ms(1));
            retention::apply(&log, now, log.end()).unwrap();
        };
        // The first retention may have a segment's time to save.
        look();
        assert!(!counts(&look));
    }
}
