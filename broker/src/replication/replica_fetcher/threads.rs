//! How many threads the fetchers have on a machine.
//!
//! One thread for every four cores receives responses, and up to one for every two cores appends a large response. Both numbers are 1
//! on up to two cores, and otherwise at least 2.

/// The numbers of threads for fetching from all leaders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ThreadCounts {
    /// Threads that receive responses, and append the small ones.
    pub(super) workers: usize,
    /// The most threads that append one large response together.
    pub(super) appenders: usize,
    /// The size of the pool for the appenders of all leaders, and for responses that wait for the disk. Its threads are started
    /// on demand.
    pub(super) blocking_max: usize,
}

impl ThreadCounts {
    pub(super) fn for_cores(cores: usize) -> Self {
        // On few cores, the wake-ups between two threads cost more than the second one gains.
        let least = if cores > 2 { 2 } else { 1 };
        Self {
            workers: (cores / 4).max(least),
            // With three replicas a broker follows at least two leaders, which together can use all cores.
            appenders: (cores / 2).max(least),
            blocking_max: cores.max(2) + 2,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_threads_of_the_fetchers_follow_the_cores() {
        let counts = [1, 2, 3, 8, 64].map(ThreadCounts::for_cores);
        assert_eq!(counts.map(|one| one.workers), [1, 1, 2, 2, 16]);
        assert_eq!(counts.map(|one| one.appenders), [1, 1, 2, 4, 32]);
        assert_eq!(counts.map(|one| one.blocking_max), [4, 4, 5, 10, 66]);
    }
}
