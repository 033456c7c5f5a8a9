//! A queue for several threads, in which all tasks of a partition go to the same thread.
//!
//! A log can be queued again while its task runs, and its tasks must not overlap. Two preparations would both create the next
//! segment, and overwrite each other's position of the next wake-up. A second seal would only block its thread. Tasks that
//! remove directories all go to the first thread, because two reviews of damaged logs could each remove what the other counts.

use std::ops::Range;
use std::sync::Arc;

use super::{Maintenance, Queue};
use crate::log::Log;
use crate::log::partition_meta::PartitionMeta;

/// An item of a [`ShardedQueue`].
pub(crate) trait Task {
    /// The log that it works on, if any.
    fn log(&self) -> Option<&Log>;
}

impl Task for Arc<Log> {
    fn log(&self) -> Option<&Log> {
        Some(self.as_ref())
    }
}

impl Task for Maintenance {
    fn log(&self) -> Option<&Log> {
        match self {
            Self::Seal(log)
            | Self::Verify(log)
            | Self::Repair(log, _)
            | Self::RemoveTrimmed(log) => Some(log.as_ref()),
            Self::RemoveDirs(_) | Self::ReviewSetAside(_) => None,
        }
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct ShardedQueue<T> {
    /// One for each thread, and never empty.
    queues: Vec<Queue<T>>,
}

impl<T: Task> ShardedQueue<T> {
    pub(super) fn new(threads: usize) -> Self {
        let queues = (0..threads.max(1)).map(|_| Queue::default()).collect();
        Self { queues }
    }

    /// The numbers of the shards. Each needs exactly one thread.
    pub(super) fn shards(&self) -> Range<usize> {
        0..self.queues.len()
    }

    pub(crate) fn push(&self, task: T) {
        let shard = task
            .log()
            .map_or(0, |log| shard_of(log.meta(), self.queues.len()));
        self.queues[shard].push(task);
    }

    /// Returns a task of any shard without waiting, for an engine without threads.
    pub(crate) fn try_pop(&self) -> Option<T> {
        self.queues.iter().find_map(Queue::try_pop)
    }

    /// Waits for the next task of a shard; `None` when it is stopped and empty.
    pub(super) fn pop(&self, shard: usize) -> Option<T> {
        self.queues[shard].pop()
    }

    /// See [`Queue::is_stopped`].
    pub(super) fn is_stopped(&self) -> bool {
        self.queues[0].is_stopped()
    }

    pub(super) fn stop(&self, discard: bool) {
        for queue in &self.queues {
            queue.stop(discard);
        }
    }
}

/// Uses a multiplicative hash. A broker often has every n-th partition of a topic, and a remainder would put those into one shard.
fn shard_of(meta: &PartitionMeta, shards: usize) -> usize {
    const GOLDEN_RATIO: u32 = 0x9E37_79B9;
    let topic = crc32fast::hash(&meta.topic_id.into_bytes());
    let hash = topic.wrapping_add(meta.partition.get().wrapping_mul(GOLDEN_RATIO));
    ((u64::from(hash) * shards as u64) >> u32::BITS) as usize
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use highwater_protocol::ids::LeaderEpoch;

    use super::*;
    use crate::testing::{create, ms, one_record, partition};
    use crate::{Engine, EngineOptions};

    const THREADS: usize = 4;

    #[test]
    fn every_nth_partition_of_a_topic_is_spread_over_all_shards() {
        for stride in 1..=8 {
            let mut counts = [0; THREADS];
            for number in 0..64 {
                counts[shard_of(&partition(number * stride), THREADS)] += 1;
            }
            assert!(counts.iter().all(|count| *count >= 8), "{counts:?}");
        }
    }

    fn wait_for_seal(log: &Log) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !log.segments.list()[0].is_sealed() {
            assert!(Instant::now() < deadline, "the segment is not sealed");
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    #[test]
    fn a_blocked_seal_does_not_delay_the_seals_of_other_threads() {
        let dir = tempfile::tempdir().unwrap();
        let options = EngineOptions {
            segment_threads: THREADS,
            ..EngineOptions::default()
        };
        let engine = Engine::open(dir.path(), options).unwrap();
        let logs: [_; THREADS] = std::array::from_fn(|shard| {
            let meta = (0..64)
                .map(partition)
                .find(|meta| shard_of(meta, THREADS) == shard);
            create(&engine, meta.unwrap())
        });
        let finish_segment = |log: &Log| {
            let batch = one_record(1, None, Some(b"value"));
            log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
            log.roll().unwrap();
        };

        let blocked = &logs[0];
        let sync = blocked.lock_sync();
        blocked
            .shared
            .maintain
            .push(Maintenance::Seal(Arc::clone(blocked)));
        for log in &logs[1..] {
            finish_segment(log);
            wait_for_seal(log);
        }
        drop(sync);
        finish_segment(blocked);
        wait_for_seal(blocked);
    }
}
