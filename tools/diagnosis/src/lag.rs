//! How far a consumer group is behind, and how fast it catches up.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use highwater_client::{GroupPosition, Timestamp};

use crate::snapshot::Group;

/// A pace is measured over one to two times this period. Consumers commit every few seconds, so a shorter one would jump.
const WINDOW: Duration = Duration::from_secs(15);

/// Two samples must be at least this far apart.
const WINDOW_MIN: Duration = Duration::from_secs(1);

/// Older samples say nothing about the present, and are dropped.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(120);

/// How far a group is behind in all of its partitions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    /// Offsets that the group has not handled.
    pub records: u64,
    /// Age of the oldest record that waits; zero if there is none.
    pub time: Duration,
    /// The time of the latest commit.
    pub last_commit: Option<Timestamp>,
    /// Whether the leaders of all partitions have responded. Otherwise `records` and `time` are lower bounds.
    pub is_complete: bool,
}

impl Lag {
    /// Sums up the positions in topics that have so many partitions.
    #[must_use]
    pub fn of(positions: &[GroupPosition], partitions: usize) -> Self {
        let all = || positions.iter();
        let lags = all().filter_map(GroupPosition::lag);
        Self {
            records: lags.fold(0, u64::saturating_add),
            time: all().filter_map(|p| p.waiting).max().unwrap_or_default(),
            last_commit: all().filter_map(|p| p.committed_at).max(),
            is_complete: positions.len() >= partitions && all().all(|p| p.waiting.is_some()),
        }
    }
}

/// The rates of a group and of the producers of its partitions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Pace {
    /// Offsets per second that the group commits.
    pub read_per_second: f64,
    /// Offsets per second that producers add.
    pub written_per_second: f64,
}

impl Pace {
    /// The time until a lag is gone; `None` if it does not shrink.
    #[must_use]
    pub fn gone_in(&self, records: u64) -> Option<Duration> {
        if records == 0 {
            return Some(Duration::ZERO);
        }
        let gain = self.read_per_second - self.written_per_second;
        Duration::try_from_secs_f64(records as f64 / gain).ok()
    }
}

/// The sums of a group's offsets at one moment.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    partitions: usize,
    read: u128,
    written: u128,
}

impl Sample {
    fn of(positions: &[GroupPosition], at: Instant) -> Option<Self> {
        let (mut partitions, mut read, mut written) = (0, 0, 0);
        for position in positions.iter().filter(|one| one.committed.is_some()) {
            partitions += 1;
            read += u128::from(position.committed?.get());
            written += u128::from(position.end?.get());
        }
        Some(Self {
            at,
            partitions,
            read,
            written,
        })
    }

    /// False after a reset of offsets, and if the group has gained or lost partitions.
    fn follows(&self, earlier: &Self) -> bool {
        self.partitions == earlier.partitions
            && self.read >= earlier.read
            && self.written >= earlier.written
    }
}

/// Two earlier samples of each group, the older one first.
#[derive(Debug, Default)]
pub(crate) struct Paces(HashMap<String, [Sample; 2]>);

impl Paces {
    /// Sets the pace of the groups that were seen before, and remembers their offsets.
    pub(crate) fn update(&mut self, groups: &mut [Group], now: Instant) {
        self.0
            .retain(|_, [_, newer]| now - newer.at < SAMPLE_AGE_MAX);
        for group in groups {
            let positions = group.positions.as_deref().ok();
            if let Some(sample) = positions.and_then(|positions| Sample::of(positions, now)) {
                group.pace = self.add(&group.name, sample);
            }
        }
    }

    fn add(&mut self, group: &str, sample: Sample) -> Option<Pace> {
        let [older, newer] = self.0.entry(group.to_owned()).or_insert([sample; 2]);
        if !sample.follows(newer) {
            (*older, *newer) = (sample, sample);
        } else if sample.at - newer.at >= WINDOW {
            (*older, *newer) = (*newer, sample);
        }
        let elapsed = sample.at - older.at;
        (elapsed >= WINDOW_MIN).then(|| Pace {
            read_per_second: (sample.read - older.read) as f64 / elapsed.as_secs_f64(),
            written_per_second: (sample.written - older.written) as f64 / elapsed.as_secs_f64(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catch_up_time_of_a_consumer_group_is_estimated_from_recent_read_and_write_rates() {
        let (mut paces, start) = (Paces::default(), Instant::now());
        let mut add = |seconds, read, written| {
            let sample = Sample {
                at: start + Duration::from_secs(seconds),
                partitions: 1,
                read,
                written,
            };
            paces.add("g", sample)
        };
        assert_eq!(add(0, 0, 1000), None);
        let gaining = add(10, 300, 1100).unwrap();
        assert_eq!(gaining.gone_in(800), Some(Duration::from_secs(40)));
        add(20, 600, 1200);
        let stopped = add(40, 600, 1400).unwrap();
        assert_eq!(stopped.read_per_second, 0.0);
        assert_eq!(stopped.gone_in(800), None);
        assert_eq!(stopped.gone_in(0), Some(Duration::ZERO));
        assert_eq!(add(42, 0, 1400), None);
        assert_eq!(add(44, 0, 1400).unwrap().gone_in(1400), None);
    }
}
