//! Which of several eligible replicas has every committed record, if one of their disks may be wrong.
//!
//! A damaged last write looks like a torn one, and a dropped write leaves no trace, so no broker can prove by itself that
//! its log is complete. But of two eligible replicas at least one is, and so is a log that *contains* the other.
//!
//! The longest log need not be complete: a disk that has undone a truncation brings back records that were never
//! committed, and lacks the committed ones that replaced them. The high watermark of the other log can show that.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset};
use highwater_protocol::messages::EpochSpan;

/// The extent of a replica's log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogOutline {
    /// The first offset.
    pub start: Offset,
    /// The offset after the last record.
    pub end: Offset,
    /// The records below this offset were committed. Later ones may have been, too.
    pub high_watermark: Offset,
    /// The latest leader epochs that have records, the oldest first.
    pub epochs: Vec<EpochSpan>,
}

impl LogOutline {
    /// The leader epoch of the last record.
    #[must_use]
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last().map(|span| span.epoch)
    }

    /// Whether this log has every record of `other`, except those that it has deleted. Two logs that have a record with the
    /// same offset and leader epoch agree on all records before it.
    #[must_use]
    pub fn contains(&self, other: &Self) -> bool {
        let Some(last_epoch) = other.last_epoch() else {
            return self.end >= other.end;
        };
        let mut spans = self.epochs.iter();
        other.end <= self.start
            || spans.any(|span| span.epoch == last_epoch && span.end >= other.end)
    }

    /// The part below the high watermark, as far as [`Self::contains`] looks at it.
    fn committed(&self) -> Self {
        let end = self.high_watermark;
        let last = self.epochs.iter().find(|span| span.end >= end);
        let Some(epoch) = last.filter(|_| end > self.start).map(|span| span.epoch) else {
            return Self::default();
        };
        Self {
            end,
            epochs: vec![EpochSpan { epoch, end }],
            ..Self::default()
        }
    }

    fn length(&self) -> (Option<LeaderEpoch>, Offset) {
        (self.last_epoch(), self.end)
    }
}

/// A replica whose log contains that of another one. Of several it is the one with the highest start, because a wrong disk may
/// have forgotten a deletion of records; then the longest, and then the first.
#[must_use]
pub fn confirmed(logs: &[(NodeId, &LogOutline)]) -> Option<NodeId> {
    let contains_another = |(node, log): &&(NodeId, &LogOutline)| {
        let mut others = logs.iter().filter(|(other, _)| other != node);
        others.any(|(_, other)| log.contains(other))
    };
    let confirmed = logs.iter().filter(contains_another);
    let best = confirmed.min_by_key(|(_, log)| Reverse((log.start, log.length())));
    best.map(|(node, _)| *node)
}

/// As [`confirmed`], but among as few of the replicas with the lowest ranks as it takes. Any two logs are enough for that,
/// unless the chosen one starts before all others: it may have forgotten a deletion of records.
#[must_use]
pub fn confirmed_by_rank<R: Ord>(
    logs: &[(NodeId, &LogOutline)],
    rank: impl Fn(NodeId) -> R,
) -> Option<NodeId> {
    let has_every_deletion = |chosen: &NodeId| {
        let own = logs.iter().find(|(node, _)| node == chosen);
        let mut others = logs.iter().filter(|(node, _)| node != chosen);
        own.is_some_and(|(_, own)| others.any(|(_, other)| other.start <= own.start))
    };
    let ranks: BTreeSet<R> = logs.iter().map(|(node, _)| rank(*node)).collect();
    let chosen = ranks.iter().find_map(|worst| {
        let best = logs.iter().filter(|(node, _)| rank(*node) <= *worst);
        confirmed(&best.copied().collect::<Vec<_>>()).filter(has_every_deletion)
    });
    chosen.or_else(|| confirmed(logs))
}

/// The replica with the latest last epoch and then the highest end, and of equal ones the first. A log that lacks records
/// below the high watermark of another one is wrong, and comes last.
#[must_use]
pub fn longest(logs: &[(NodeId, &LogOutline)]) -> Option<NodeId> {
    let longest = logs.iter().min_by_key(|(_, log)| {
        let is_wrong = logs
            .iter()
            .any(|(_, other)| !log.contains(&other.committed()));
        (is_wrong, Reverse(log.length()))
    });
    longest.map(|(node, _)| *node)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::controller::test_cluster::node;

    /// A log from `start` on, with the end of each of its epochs.
    pub(crate) fn outline(start: u64, epochs: &[(u32, u64)]) -> LogOutline {
        let span = |(epoch, end): &(u32, u64)| EpochSpan {
            epoch: LeaderEpoch::new(*epoch),
            end: Offset::new(*end),
        };
        LogOutline {
            start: Offset::new(start),
            end: Offset::new(epochs.last().map_or(start, |(_, end)| *end)),
            high_watermark: Offset::ZERO,
            epochs: epochs.iter().map(span).collect(),
        }
    }

    #[test]
    fn a_replica_log_contains_another_only_if_the_other_is_neither_longer_nor_divergent() {
        let log = outline(10, &[(1, 20), (3, 30)]);
        let cases = [
            (outline(10, &[(1, 20), (3, 30)]), true),
            (outline(0, &[(1, 20), (3, 29)]), true),
            (outline(0, &[(1, 20)]), true),
            (outline(0, &[(0, 10)]), true),
            (outline(0, &[]), true),
            (outline(30, &[]), true),
            (outline(31, &[]), false),
            (outline(0, &[(0, 11)]), false),
            (outline(0, &[(1, 21)]), false),
            (outline(0, &[(1, 20), (2, 21)]), false),
            (outline(0, &[(1, 20), (3, 31)]), false),
            (outline(0, &[(1, 20), (3, 29), (4, 30)]), false),
        ];
        for (other, is_contained) in cases {
            assert_eq!(log.contains(&other), is_contained, "{other:?}");
        }
    }

    #[test]
    fn choosing_a_leader_by_comparing_logs_needs_two_replicas_and_picks_the_first_on_a_tie() {
        let log = outline(0, &[(1, 20)]);
        let logs = [(node(3), &log), (node(1), &log)];
        assert_eq!(confirmed(&logs), Some(node(3)));
        assert_eq!(confirmed(&logs[..1]), None);
    }

    #[test]
    fn of_two_otherwise_equal_logs_leader_election_prefers_the_higher_log_start_offset() {
        let (forgetful, right) = (outline(0, &[(1, 20)]), outline(5, &[(1, 20)]));
        let logs = [(node(1), &forgetful), (node(2), &right)];
        assert_eq!(confirmed(&logs), Some(node(2)));
    }

    #[test]
    fn leader_election_avoids_a_preferred_replica_that_would_bring_back_deleted_records() {
        let forgetful = outline(0, &[(1, 10)]);
        let (torn, right) = (outline(5, &[(1, 9)]), outline(5, &[(1, 10)]));
        let logs = [(node(1), &forgetful), (node(2), &torn), (node(3), &right)];
        let is_worse = |id: NodeId| id == node(3);
        assert_eq!(confirmed_by_rank(&logs, is_worse), Some(node(3)));
        assert_eq!(confirmed_by_rank(&logs[..2], is_worse), Some(node(1)));
    }

    #[test]
    fn leader_election_skips_the_replica_with_the_longest_log_if_that_log_diverges_from_all_others()
    {
        let undone = outline(0, &[(1, 10), (2, 15)]);
        let (right, torn) = (outline(0, &[(1, 14)]), outline(0, &[(1, 13)]));
        let logs = [(node(1), &undone), (node(2), &torn), (node(3), &right)];
        assert_eq!(longest(&logs), Some(node(1)));
        assert_eq!(confirmed(&logs), Some(node(3)));
        assert_eq!(confirmed(&logs[..2]), None);
    }
}
