//! Decides when a fetch session is worth its cost. Without I/O or clock.
//!
//! A session pays if most partitions of a fetch are idle. A partition with records costs more in a session than outside, and
//! partitions with backlogs need the turns of [`super::fetch_order`] to get equal shares.

/// Fewer partitions are cheap to name, and their readers would use up the sessions that a broker allows.
pub(super) const PARTITIONS_MIN: usize = 32;

/// A response is sparse if at most one in so many partitions has records.
const SPARSE_RATIO: usize = 4;

/// A session begins after so many sparse responses in a row.
const SPARSE_TO_BEGIN: u32 = 3;

/// The same after the broker has declined a session.
const SPARSE_TO_RETRY: u32 = 100;

/// A session ends after so many dense responses in a row.
const DENSE_TO_END: u32 = 8;

/// What a response has brought.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Traffic {
    Sparse,
    Dense,
    /// Several partitions have more records than the response had capacity for.
    Backlogs,
    /// The whole request has failed.
    Failure,
    /// The request has asked for a session, and the response has none.
    Declined,
}

impl Traffic {
    pub(super) const fn of(partitions: usize, with_records: usize) -> Self {
        match with_records <= partitions / SPARSE_RATIO {
            true => Self::Sparse,
            false => Self::Dense,
        }
    }
}

/// The recent traffic of one fetch group.
#[derive(Debug, Default)]
pub(super) struct SessionPolicy {
    sparse_in_a_row: u32,
    dense_in_a_row: u32,
    was_declined: bool,
}

impl SessionPolicy {
    /// Whether a fetch of so many partitions begins a session.
    pub(super) const fn begins(&self, partitions: usize) -> bool {
        let needed = match self.was_declined {
            true => SPARSE_TO_RETRY,
            false => SPARSE_TO_BEGIN,
        };
        partitions >= PARTITIONS_MIN && self.sparse_in_a_row >= needed
    }

    /// Records a response. Returns whether its session goes on, if it has one.
    pub(super) fn on_response(&mut self, traffic: Traffic) -> bool {
        match traffic {
            Traffic::Sparse => {
                self.sparse_in_a_row = self.sparse_in_a_row.saturating_add(1);
                self.dense_in_a_row = 0;
                self.was_declined &= self.sparse_in_a_row < SPARSE_TO_RETRY;
                true
            }
            Traffic::Dense => {
                self.sparse_in_a_row = 0;
                self.dense_in_a_row = self.dense_in_a_row.saturating_add(1);
                self.dense_in_a_row < DENSE_TO_END
            }
            Traffic::Backlogs | Traffic::Failure | Traffic::Declined => {
                self.sparse_in_a_row = 0;
                self.was_declined |= traffic == Traffic::Declined;
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_begins_after_sparse_responses_and_later_if_the_broker_has_declined_one() {
        let mut policy = SessionPolicy::default();
        for (traffic, needed) in [
            (Traffic::Backlogs, SPARSE_TO_BEGIN),
            (Traffic::Declined, SPARSE_TO_RETRY),
            (Traffic::Failure, SPARSE_TO_BEGIN),
        ] {
            assert!(!policy.on_response(traffic));
            for _ in 0..needed {
                assert!(!policy.begins(100));
                policy.on_response(Traffic::of(100, 25));
            }
            assert!(policy.begins(PARTITIONS_MIN));
            assert!(!policy.begins(PARTITIONS_MIN - 1));
        }
    }

    #[test]
    fn a_session_outlasts_a_burst_but_not_steady_records_in_many_partitions() {
        let mut policy = SessionPolicy::default();
        for _ in 0..2 {
            assert!(policy.on_response(Traffic::Sparse));
            for _ in 1..DENSE_TO_END {
                assert!(policy.on_response(Traffic::of(100, 26)));
            }
        }
        assert!(!policy.on_response(Traffic::Dense));
    }
}
