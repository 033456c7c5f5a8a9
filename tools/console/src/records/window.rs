//! The hits in a stretch of one partition. A search reads a partition in such windows, because a log can only be read forwards.

use std::collections::VecDeque;
use std::ops::Range;

use highwater_client::{ReadBatch, ReadError};

use super::apart::Cancel;
use super::filter::FilterResult;
use super::lines::write_record;
use super::query::{Order, Query};

/// A record that matches.
#[derive(Debug)]
pub(super) struct Hit {
    pub(super) offset: u64,
    pub(super) time: i64,
    /// `None` if there was no capacity for the line. The record is then read again when its turn comes.
    pub(super) line: Option<Vec<u8>>,
    /// Number of values before the hit, since the window was opened, that are not JSON.
    not_json: u64,
}

/// A window that is being read, or whose hits wait for their turn.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// `hits` has every hit of these offsets that is not taken yet.
    pub(super) offsets: Range<u64>,
    /// In the order of their offsets.
    hits: VecDeque<Hit>,
    hits_max: usize,
    /// Bytes that further lines may take.
    capacity: usize,
    /// The values of [`Hit::not_json`] at both ends of `offsets`.
    not_json: Range<u64>,
    /// The timestamps of the records at both ends of `offsets`.
    times: Option<(i64, i64)>,
    /// Number of records that were examined.
    pub(super) records: u64,
    /// Approximate size of those records.
    pub(super) bytes: u64,
    /// The offset behind the last record that was examined.
    pub(super) reached: u64,
}

impl Window {
    /// A window that keeps at most `hits_max` hits, with lines of at most `capacity` bytes in all.
    pub(super) fn new(offsets: Range<u64>, hits_max: usize, capacity: usize) -> Self {
        Self {
            reached: offsets.start,
            offsets,
            hits_max,
            capacity,
            ..Self::default()
        }
    }

    /// Examines the next batch. If there are too many hits, the window shrinks to those that come first in the order.
    pub(super) fn examine(
        &mut self,
        query: &Query,
        batch: &ReadBatch,
        cancel: &Cancel,
    ) -> Result<(), ReadError> {
        for record in batch {
            let record = record?;
            let (offset, time) = (record.offset.get(), record.timestamp.millis());
            if offset >= self.offsets.end || cancel.is_set() {
                break;
            }
            self.reached = offset + 1;
            self.records += 1;
            self.bytes += (16
                + record.key.map_or(0, <[u8]>::len)
                + record.value.map_or(0, <[u8]>::len)) as u64;
            self.times = Some((self.times.map_or(time, |(first, _)| first), time));
            if !query.times.contains(record.timestamp) {
                continue;
            }
            let decoded = query.decoding.lock().decode(&record);
            let numeric = move || query.decoding.lock().value_with_numeric_times(&record);
            let record = super::decoding::replaced(record, &decoded);
            match query.filter.check_with_times(&record, &numeric, cancel) {
                FilterResult::Miss => continue,
                FilterResult::NotJson => {
                    self.not_json.end += 1;
                    continue;
                }
                FilterResult::Hit => {}
            }
            if self.hits.len() == self.hits_max
                && let Some(oldest) = self.hits.pop_front()
            {
                self.times = Some((oldest.time, time));
                self.capacity += oldest.line.map_or(0, |line| line.len());
                (self.offsets.start, self.not_json.start) = (oldest.offset + 1, oldest.not_json);
            }
            let mut line = Vec::new();
            if self.capacity > 0 {
                write_record(query, batch.partition(), &record, &mut line);
            }
            let line = Some(line).filter(|line| (1..=self.capacity).contains(&line.len()));
            self.capacity = line.as_ref().map_or(0, |line| self.capacity - line.len());
            self.hits.push_back(Hit {
                offset,
                time,
                line,
                not_json: self.not_json.end,
            });
            if self.hits.len() == self.hits_max && query.order == Order::Oldest {
                self.offsets.end = self.reached;
            }
        }
        Ok(())
    }

    /// Number of hits that wait.
    pub(super) fn hits(&self) -> usize {
        self.hits.len()
    }

    /// Size of their lines.
    pub(super) fn line_bytes(&self) -> usize {
        let lines = self.hits.iter().filter_map(|hit| hit.line.as_ref());
        lines.map(Vec::len).sum()
    }

    /// The timestamp of the record that comes last in the order.
    pub(super) fn last_time(&self, order: Order) -> Option<i64> {
        self.times.map(|(first, last)| match order {
            Order::Newest => first,
            Order::Oldest => last,
        })
    }

    /// The hit that comes next in the order.
    pub(super) fn next_hit(&self, order: Order) -> Option<&Hit> {
        match order {
            Order::Newest => self.hits.back(),
            Order::Oldest => self.hits.front(),
        }
    }

    /// Removes the next hit.
    pub(super) fn take_hit(&mut self, order: Order) -> Option<Hit> {
        match order {
            Order::Newest => self.hits.pop_back(),
            Order::Oldest => self.hits.pop_front(),
        }
    }

    /// Removes the offsets before the next hit, or all if there is no hit, from the window and from `unread`. Returns the number
    /// of their values that are not JSON.
    pub(super) fn settle(&mut self, order: Order, unread: &mut Range<u64>) -> u64 {
        let next = self.next_hit(order).map(|hit| (hit.offset, hit.not_json));
        let before = self.not_json.end - self.not_json.start;
        match order {
            Order::Newest => {
                let all = (self.offsets.start, self.not_json.start);
                (unread.end, self.not_json.end) = next.map_or(all, |(at, count)| (at + 1, count));
            }
            Order::Oldest => {
                let all = (self.offsets.end, self.not_json.end);
                (unread.start, self.not_json.start) = next.unwrap_or(all);
            }
        }
        before - (self.not_json.end - self.not_json.start)
    }
}
