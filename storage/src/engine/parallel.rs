//! Parallel processing of many logs, on threads that end with the call.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

/// Maximal number of threads per call. More than there are processors, because the threads mostly wait for the disk,
/// and concurrent syncs share one commit of the file system's journal.
pub const THREADS_MAX: usize = 32;

/// Runs `work` on every item, on at most the given number of threads, and returns the results in the order of the
/// items. For few items no threads are started.
pub fn for_each<T: Sync, A: Send>(
    threads: usize,
    items: &[T],
    work: impl Fn(&T) -> A + Sync,
) -> Vec<A> {
    let threads = threads.min(items.len().div_ceil(4));
    if threads <= 1 {
        return items.iter().map(work).collect();
    }
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::with_capacity(items.len()));
    let run = || {
        loop {
            let n = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(n) else { return };
            let result = work(item);
            results.lock().push((n, result));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            if std::thread::Builder::new()
                .spawn_scoped(scope, run)
                .is_err()
            {
                // The process may have no more threads. This one helps those that have started.
                run();
                break;
            }
        }
    });
    let mut results = results.into_inner();
    results.sort_by_key(|(n, _)| *n);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn for_each_returns_results_in_input_order_with_any_thread_count() {
        let items: Vec<_> = (0..100).collect();
        let doubled: Vec<_> = (0..200).step_by(2).collect();
        for threads in [0, 1, 3, 200] {
            assert_eq!(for_each(threads, &items, |n| n * 2), doubled);
        }
        assert!(for_each(4, &[] as &[u8], |n| *n).is_empty());
    }
}
