//! Sums over the segments of a log that measure each sealed segment only once.
//!
//! Heartbeats and disk reports ask for the size of every log again and again, which must not cost more as the logs get older.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::segment::Segment;

/// One sum of one log.
#[derive(Debug, Default)]
pub(crate) struct SealedSum(Mutex<Prefix>);

/// The first segments of a list, all sealed.
#[derive(Debug, Default)]
struct Prefix {
    /// While this exists, every change gives the list another address, even one by [`Arc::make_mut`]. A strong reference would
    /// keep deleted segments alive, and make each roll copy the list.
    list: Weak<Vec<Arc<Segment>>>,
    count: usize,
    sum: u64,
}

impl SealedSum {
    /// The sum of `measure`, which must be the same function in each call.
    pub(crate) fn of(
        &self,
        list: &Arc<Vec<Arc<Segment>>>,
        measure: impl Fn(&Segment) -> u64,
    ) -> u64 {
        let mut prefix = self.0.lock();
        if !std::ptr::eq(prefix.list.as_ptr(), Arc::as_ptr(list)) {
            *prefix = Prefix {
                list: Arc::downgrade(list),
                count: 0,
                sum: 0,
            };
        }
        // A truncation can shorten the last segment without a change of the list, even if that segment is sealed.
        while prefix.count + 1 < list.len() && list[prefix.count].is_sealed() {
            let bytes = measure(&list[prefix.count]);
            prefix.sum += bytes;
            prefix.count += 1;
        }
        let rest = list[prefix.count..].iter().map(|segment| measure(segment));
        prefix.sum + rest.sum::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use highwater_protocol::ids::{LeaderEpoch, Offset};

    use super::*;
    use crate::log::Log;
    use crate::testing::{create, meta, ms, one_record, start_in};

    fn append(log: &Log) {
        let batch = one_record(1, None, Some(b"value".as_slice()));
        log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
    }

    #[test]
    fn sizes_follow_each_change_of_a_log_and_measure_sealed_segments_once() {
        let dir = tempfile::tempdir().unwrap();
        let engine = start_in(dir.path());
        let log = create(&engine, meta());
        let check = || {
            let list = log.segment_list();
            let batches: u64 = list.iter().map(|one| one.log_bytes()).sum();
            let blocks: u64 = list.iter().map(|one| one.disk_bytes()).sum();
            assert_eq!(log.size_bytes(), batches);
            assert_eq!(log.disk_bytes(), Log::OWN_DISK_BYTES + blocks);
        };
        for _ in 0..6 {
            append(&log);
            check();
            append(&log);
            log.roll().unwrap();
            check();
            engine.run_pending();
            check();
        }

        let (sum, measured) = (SealedSum::default(), Cell::new(0));
        let measure = |_: &Segment| {
            measured.set(measured.get() + 1);
            1
        };
        let segments = sum.of(&log.segment_list(), measure);
        assert!(segments >= 6);
        measured.set(0);
        assert_eq!(sum.of(&log.segment_list(), measure), segments);
        assert_eq!(measured.get(), 1);

        log.trim_prefix(Offset::new(4)).unwrap();
        check();
        log.truncate_suffix(Offset::new(9)).unwrap();
        check();
        append(&log);
        check();
    }
}
