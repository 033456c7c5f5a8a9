//! Decides what a response without new records means. It never means the end: only the offsets tell that. No I/O.

use std::time::Duration;

/// The ends of a partition, as a response reports them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Ends {
    /// The first offset of the oldest open transaction, or the high watermark.
    pub(crate) stable: i64,
    pub(crate) high_watermark: i64,
}

/// Why a copy does not advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The source has later records, but holds them back until a transaction has ended.
    OpenTransaction,
    /// The source sends no records although it has later offsets. Kafka does that when a read from tiered storage is slow,
    /// and when compaction has removed the last records.
    NoRecords,
}

impl Ends {
    /// The obstacle of a copy that is at `reached` and must get to `end`; `None` if it only waits for new records.
    pub(crate) fn obstacle(self, reached: i64, end: i64) -> Option<Obstacle> {
        if reached < self.stable {
            Some(Obstacle::NoRecords)
        } else if self.stable < self.high_watermark {
            Some(Obstacle::OpenTransaction)
        } else {
            (reached < end).then_some(Obstacle::NoRecords)
        }
    }
}

/// Responses in a row with the same obstacle. They are counted and not timed, because pauses for a quota are no stall.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    obstacle: Option<Obstacle>,
    waited: Duration,
    /// The notice has been printed.
    pub(crate) is_noted: bool,
}

impl Stall {
    /// Adds a response that took `pause`. Returns for how long its obstacle has lasted.
    pub(crate) fn add(&mut self, obstacle: Option<Obstacle>, pause: Duration) -> Duration {
        if self.obstacle != obstacle {
            *self = Self {
                obstacle,
                ..Self::default()
            };
        }
        self.waited += pause;
        self.waited
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_read_of_a_source_partition_is_blamed_on_missing_records_or_an_open_transaction() {
        let obstacle = |reached, stable, high_watermark| {
            let ends = Ends {
                stable,
                high_watermark,
            };
            ends.obstacle(reached, 9)
        };
        assert_eq!(obstacle(9, 9, 9), None);
        assert_eq!(obstacle(3, 9, 9), Some(Obstacle::NoRecords));
        assert_eq!(obstacle(3, 5, 9), Some(Obstacle::NoRecords));
        assert_eq!(obstacle(5, 5, 9), Some(Obstacle::OpenTransaction));
        // A new leader, whose high watermark is too low.
        assert_eq!(obstacle(5, 5, 5), Some(Obstacle::NoRecords));
    }

    #[test]
    fn the_timer_for_stalled_fetches_restarts_when_the_cause_of_the_stall_changes() {
        let (mut stall, second) = (Stall::default(), Duration::from_secs(1));
        stall.add(Some(Obstacle::OpenTransaction), second);
        assert_eq!(
            stall.add(Some(Obstacle::OpenTransaction), second),
            2 * second
        );
        assert_eq!(stall.add(Some(Obstacle::NoRecords), second), second);
    }
}
