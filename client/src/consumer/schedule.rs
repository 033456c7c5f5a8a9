//! Decides which record a concurrent consumer starts next, and which partitions it pauses. Without I/O or clock.
//!
//! Records that must stay in order share a *key queue*, in which one runs at a time. A record keeps the receive buffer that it came
//! in, and so do its waiting successors. So the memory of a partition is its *span*: the bytes of all its records from the first
//! unfinished one on. The span is also the most that is handled again after a crash.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use crate::reader::Key;

/// So many records may wait in any key queue, also before its pace is known.
const DEPTH_MIN: usize = 16;

/// A partition, with the ownership in which its records were fetched.
pub(super) type Owned = (Key, u64);

/// What may still be started in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Starting {
    Everything,
    /// The records before one that was started. Leaving them out would leave a gap, and the next owner would repeat
    /// everything after it.
    Gaps,
    Nothing,
}

/// Names a record that was added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ticket {
    partition: Owned,
    key_queue: Option<u64>,
    /// The bytes of the partition's records before it.
    place: u64,
}

/// The later records of a key queue that has a first one.
#[derive(Debug)]
struct KeyQueue<T> {
    waiting: VecDeque<(Ticket, T)>,
    /// They drain one by one, so their partition is paused when there are more.
    depth_max: usize,
}

/// The unfinished records of a partition.
#[derive(Debug, Default)]
struct Window {
    /// The place of the next record.
    end: u64,
    unfinished: BTreeSet<u64>,
    /// The number of those that were not started.
    waiting: usize,
    last_started: u64,
    /// The key queue that has become too deep.
    deep_key_queue: Option<u64>,
    is_paused: bool,
}

impl Window {
    fn span(&self) -> u64 {
        self.unfinished.first().map_or(0, |first| self.end - first)
    }
}

#[derive(Debug)]
pub(super) struct Schedule<T> {
    bytes_max: u64,
    /// A partition is paused when so many of its records wait. They would take long to drain.
    waiting_max: usize,
    /// The records that are first in their key queues, and were not started.
    ready: VecDeque<(Ticket, T)>,
    key_queues: HashMap<u64, KeyQueue<T>>,
    windows: BTreeMap<Owned, Window>,
    /// The sum of all spans.
    bytes: u64,
    /// The partitions to pause, or with `false` to resume.
    pauses: Vec<(Owned, bool)>,
}

impl<T> Schedule<T> {
    pub(super) fn new(bytes_max: u64, waiting_max: usize) -> Self {
        Self {
            bytes_max,
            waiting_max,
            ready: VecDeque::new(),
            key_queues: HashMap::new(),
            windows: BTreeMap::new(),
            bytes: 0,
            pauses: Vec::new(),
        }
    }

    pub(super) const fn has_capacity(&self) -> bool {
        self.bytes < self.bytes_max
    }

    /// Adds the next record of a partition. It has at least one byte.
    pub(super) fn add(&mut self, partition: Owned, key_queue: Option<u64>, bytes: u64, record: T) {
        let window = self.windows.entry(partition).or_default();
        let ticket = Ticket {
            partition,
            key_queue,
            place: window.end,
        };
        window.unfinished.insert(window.end);
        window.end += bytes;
        window.waiting += 1;
        self.bytes += bytes;
        match key_queue.map(|key_queue| self.key_queues.entry(key_queue)) {
            Some(Entry::Occupied(key_queue)) => {
                let key_queue = key_queue.into_mut();
                key_queue.waiting.push_back((ticket, record));
                if key_queue.waiting.len() > key_queue.depth_max {
                    window.deep_key_queue = ticket.key_queue;
                }
            }
            Some(Entry::Vacant(key_queue)) => {
                key_queue.insert(KeyQueue {
                    waiting: VecDeque::new(),
                    depth_max: DEPTH_MIN,
                });
                self.ready.push_back((ticket, record));
            }
            None => self.ready.push_back((ticket, record)),
        }
        self.review(partition);
    }

    /// The next record to start. Those that may not be started any more are dropped.
    pub(super) fn start(&mut self, starting: impl Fn(Owned) -> Starting) -> Option<(Ticket, T)> {
        while let Some((ticket, record)) = self.ready.pop_front() {
            let window = self.windows.get_mut(&ticket.partition)?;
            window.waiting -= 1;
            let may_start = match starting(ticket.partition) {
                Starting::Everything => true,
                Starting::Gaps => ticket.place < window.last_started,
                Starting::Nothing => false,
            };
            if may_start {
                window.last_started = window.last_started.max(ticket.place);
                return Some((ticket, record));
            }
            self.finish(ticket);
        }
        None
    }

    /// Says how many records of this one's key queue can be drained in time.
    pub(super) fn set_depth(&mut self, ticket: Ticket, records: usize) {
        if let Some(key_queue) = ticket
            .key_queue
            .and_then(|key_queue| self.key_queues.get_mut(&key_queue))
        {
            key_queue.depth_max = records.max(DEPTH_MIN);
        }
    }

    /// Ends a record that was started, and makes the next one of its key queue ready.
    pub(super) fn finish(&mut self, ticket: Ticket) {
        if let Some(key_queue) = ticket.key_queue {
            let later = self.key_queues.get_mut(&key_queue);
            match later.and_then(|later| later.waiting.pop_front()) {
                Some(next) => self.ready.push_back(next),
                None => drop(self.key_queues.remove(&key_queue)),
            }
        }
        if let Some(window) = self.windows.get_mut(&ticket.partition) {
            self.bytes -= window.span();
            window.unfinished.remove(&ticket.place);
            self.bytes += window.span();
        }
        self.review(ticket.partition);
    }

    /// Pauses a partition that has more than its share, so that it leaves capacity for one that has nothing yet.
    fn review(&mut self, partition: Owned) {
        let share = self.bytes_max / (self.windows.len() as u64 + 1);
        let Some(window) = self.windows.get_mut(&partition) else {
            return;
        };
        let waiting_max = if window.is_paused {
            self.waiting_max / 2
        } else {
            self.waiting_max
        };
        let is_over_share = window.span() > share;
        window.deep_key_queue = window.deep_key_queue.filter(|key_queue| {
            let key_queue = self.key_queues.get(key_queue);
            key_queue.is_some_and(|key_queue| key_queue.waiting.len() > key_queue.depth_max / 2)
        });
        let is_full =
            is_over_share || window.waiting > waiting_max || window.deep_key_queue.is_some();
        if std::mem::replace(&mut window.is_paused, is_full) != is_full {
            self.pauses.push((partition, is_full));
        }
        if window.unfinished.is_empty() {
            self.windows.remove(&partition);
        }
    }

    /// The partitions to pause, or with `false` to resume, in this order.
    pub(super) fn take_pauses(&mut self) -> Vec<(Owned, bool)> {
        std::mem::take(&mut self.pauses)
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{PartitionId, TopicId};

    use super::*;

    const fn partition(number: u32) -> Owned {
        ((TopicId::from_bytes([7; 16]), PartitionId::new(number)), 1)
    }

    /// A schedule whose records are their own numbers, all in one partition.
    fn with_key_queues(key_queues: &[u64]) -> Schedule<usize> {
        let mut schedule = Schedule::new(1000, 100);
        for (number, key_queue) in key_queues.iter().enumerate() {
            schedule.add(partition(0), Some(*key_queue), 10, number);
        }
        schedule
    }

    fn start_all(schedule: &mut Schedule<usize>, starting: Starting) -> (Vec<Ticket>, Vec<usize>) {
        std::iter::from_fn(|| schedule.start(|_| starting)).unzip()
    }

    #[test]
    fn the_records_of_a_key_queue_run_one_after_the_other() {
        let mut schedule = with_key_queues(&[1, 1, 2, 1]);
        let (tickets, started) = start_all(&mut schedule, Starting::Everything);
        assert_eq!(started, [0, 2]);
        schedule.finish(tickets[1]);
        assert!(start_all(&mut schedule, Starting::Everything).1.is_empty());
        schedule.finish(tickets[0]);
        assert_eq!(start_all(&mut schedule, Starting::Everything).1, [1]);
    }

    #[test]
    fn a_partition_that_is_given_up_fills_its_gaps_and_starts_nothing_after_them() {
        let mut schedule = with_key_queues(&[1, 1, 2, 1, 2]);
        let mut running = start_all(&mut schedule, Starting::Everything).0;
        let mut later = Vec::new();
        while let Some(ticket) = running.pop() {
            schedule.finish(ticket);
            let (tickets, started) = start_all(&mut schedule, Starting::Gaps);
            running.extend(tickets);
            later.extend(started);
        }
        assert_eq!(later, [1]);
        assert!(schedule.windows.is_empty() && schedule.key_queues.is_empty());
        assert_eq!(schedule.bytes, 0);
    }

    #[test]
    fn a_deep_key_queue_pauses_its_partition_until_it_is_known_to_drain_in_time() {
        for (depth, pauses) in [(0, vec![]), (100, vec![(partition(0), false)])] {
            let mut schedule = with_key_queues(&[1; DEPTH_MIN + 1]);
            assert_eq!(schedule.take_pauses(), []);
            schedule.add(partition(0), Some(1), 10, 0);
            assert_eq!(schedule.take_pauses(), [(partition(0), true)]);
            let first = start_all(&mut schedule, Starting::Everything).0[0];
            schedule.set_depth(first, depth);
            schedule.finish(first);
            assert_eq!(schedule.take_pauses(), pauses);
        }
    }

    #[test]
    fn one_slow_record_pauses_its_partition_and_leaves_capacity_for_the_others() {
        let mut schedule = with_key_queues(&[0]);
        let slow = start_all(&mut schedule, Starting::Everything).0[0];
        for number in 1..=50 {
            assert_eq!(schedule.take_pauses(), []);
            schedule.add(partition(0), None, 10, number);
            let ticket = start_all(&mut schedule, Starting::Everything).0[0];
            schedule.finish(ticket);
        }
        assert_eq!(schedule.take_pauses(), [(partition(0), true)]);
        assert!(schedule.has_capacity());
        schedule.add(partition(1), None, 490, 51);
        assert!(!schedule.has_capacity());
        schedule.finish(slow);
        assert!(schedule.has_capacity());
        assert_eq!(
            schedule.take_pauses(),
            [(partition(1), true), (partition(0), false)]
        );
    }
}
