//! Counts the rebalances of groups, for operators. No decision depends on it.
//!
//! A rebalance begins when a new assignment is due, and ends when every member has its partitions.

use std::collections::BTreeMap;

use highwater_cluster::moment::Moment;

use super::effects::GroupId;

/// Maximum number of durations that are kept until somebody takes them.
const DURATIONS_MAX: usize = 10_000;

/// Why a group needs a new assignment. Further reasons before that assignment do not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RebalanceReason {
    /// A member has joined.
    Join,
    /// A member has left. Classic groups do not distinguish this from the end of a session.
    Leave,
    /// The session of a member is over.
    SessionExpired,
    /// A member subscribes to other topics.
    Subscription,
    /// Topics or partitions that members subscribe to were created or deleted.
    Topics,
}

impl RebalanceReason {
    /// All reasons.
    pub const ALL: [Self; 5] = [
        Self::Join,
        Self::Leave,
        Self::SessionExpired,
        Self::Subscription,
        Self::Topics,
    ];
}

/// Rebalances of the groups of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rebalances {
    /// The number that began, by reason.
    pub begun: BTreeMap<RebalanceReason, u64>,
    /// How long groups were rebalancing, in ms, to the next tick. Rebalances without a break between them count as one.
    pub took_ms: Vec<u64>,
}

#[derive(Debug, Default)]
pub(super) struct RebalanceLog {
    /// Rebalances of the last decision. They count when its records are applied.
    decided: Vec<(GroupId, RebalanceReason, Moment)>,
    /// Groups that are rebalancing, and since when.
    running: BTreeMap<GroupId, Moment>,
    news: Rebalances,
}

impl RebalanceLog {
    pub(super) fn decide(&mut self, begun: Vec<(GroupId, RebalanceReason)>, now: Moment) {
        let begun = begun.into_iter();
        self.decided = begun
            .map(|(group_id, reason)| (group_id, reason, now))
            .collect();
    }

    /// The records of the last decision were appended.
    pub(super) fn written(&mut self) {
        for (group_id, reason, now) in std::mem::take(&mut self.decided) {
            *self.news.begun.entry(reason).or_default() += 1;
            self.running.entry(group_id).or_insert(now);
        }
    }

    /// The records of the last decision were refused.
    pub(super) fn refused(&mut self) {
        self.decided.clear();
    }

    /// Ends the rebalances of groups in which every member has its partitions.
    pub(super) fn end(&mut self, now: Moment, is_over: impl Fn(&GroupId) -> bool) {
        let took = &mut self.news.took_ms;
        self.running.retain(|group_id, since| {
            let is_over = is_over(group_id);
            if is_over && took.len() < DURATIONS_MAX {
                took.push(now.millis_since(*since));
            }
            !is_over
        });
    }

    pub(super) fn take(&mut self) -> Rebalances {
        std::mem::take(&mut self.news)
    }
}
