//! Sums and other results over the segments of a log that look at each sealed segment only once.
//!
//! Heartbeats, retention and the compactor ask about every log again and again, which must not cost more as the logs get older.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::segment::Segment;

/// One result of one log, which is computed anew when the list of segments changes.
#[derive(Debug, Default)]
pub(crate) struct SealedFold<T>(Mutex<Prefix<T>>);

/// The first segments of a list, all sealed.
#[derive(Debug, Default)]
struct Prefix<T> {
    /// While this exists, every change gives the list another address, even one by [`Arc::make_mut`]. A strong reference would
    /// keep deleted segments alive, and make each roll copy the list.
    list: Weak<Vec<Arc<Segment>>>,
    count: usize,
    value: T,
}

impl<T: Copy + Default> SealedFold<T> {
    /// Adds sealed segments to the result of the earlier calls, until `add` refuses one. Begins again unless that result still
    /// `holds`. Returns the new result, and the segments that it lacks.
    pub(crate) fn fold<'a>(
        &self,
        list: &'a Arc<Vec<Arc<Segment>>>,
        holds: impl FnOnce(T) -> bool,
        add: impl Fn(T, &Segment) -> Option<T>,
    ) -> (T, &'a [Arc<Segment>]) {
        let mut prefix = self.0.lock();
        if !std::ptr::eq(prefix.list.as_ptr(), Arc::as_ptr(list)) || !holds(prefix.value) {
            *prefix = Prefix {
                list: Arc::downgrade(list),
                count: 0,
                value: T::default(),
            };
        }
        // A truncation can shorten the last segment without a change of the list, even if that segment is sealed.
        while prefix.count + 1 < list.len()
            && list[prefix.count].is_sealed()
            && let Some(value) = add(prefix.value, &list[prefix.count])
        {
            prefix.value = value;
            prefix.count += 1;
        }
        (prefix.value, &list[prefix.count..])
    }

    /// Must be called after a sealed segment has changed in a way that matters for the result.
    pub(crate) fn forget(&self) {
        *self.0.lock() = Prefix::default();
    }
}

impl SealedFold<()> {
    /// The list without its first sealed segments for which `is_done` has once held.
    pub(crate) fn skip<'a>(
        &self,
        list: &'a Arc<Vec<Arc<Segment>>>,
        is_done: impl Fn(&Segment) -> bool,
    ) -> &'a [Arc<Segment>] {
        let ((), rest) = self.fold(list, |()| true, |(), one| is_done(one).then_some(()));
        rest
    }
}

/// One sum of one log.
pub(crate) type SealedSum = SealedFold<u64>;

impl SealedSum {
    /// The sum of `measure`, which must be the same function in each call.
    pub(crate) fn of(
        &self,
        list: &Arc<Vec<Arc<Segment>>>,
        measure: impl Fn(&Segment) -> u64,
    ) -> u64 {
        let (sum, rest) = self.fold(list, |_| true, |sum, one| Some(sum + measure(one)));
        sum + rest.iter().map(|segment| measure(segment)).sum::<u64>()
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
            let list = log.segments.list();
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
        let segments = sum.of(&log.segments.list(), measure);
        assert!(segments >= 6);
        measured.set(0);
        assert_eq!(sum.of(&log.segments.list(), measure), segments);
        assert_eq!(measured.get(), 1);

        log.trim_prefix(Offset::new(4)).unwrap();
        check();
        log.truncate_suffix(Offset::new(9)).unwrap();
        check();
        append(&log);
        check();
    }
}
