//! A leader's knowledge of one of its followers: its progress, its lag, and how long the high watermark waits for it to join the
//! ISR.
//!
//! Progress counts only for the leader epoch and the broker epoch in which the follower has reported it.

use highwater_protocol::ids::{BrokerEpoch, Offset};

use super::{ReplicaView, WrittenMeans};
use crate::moment::Moment;
use crate::mutant::{Mutant, mutate};

/// The high watermark always waits for a follower outside the ISR that lags by at most this.
const TOLERATED_LAG_MS_MIN: u64 = 20;
/// It waits for one that lags by more, once that one has not come closer for this many times as long.
const TOLERATED_LAG_PART: u64 = 4;
/// A follower has come closer if its lag has fallen by this part.
const CLOSER_PART: u64 = 8;
/// A follower whose lag has doubled, and grown by this, begins its approach anew.
const SETBACK_MS: u64 = 1000;

/// A follower as its leader sees it.
#[derive(Debug, Clone)]
pub(super) struct Follower {
    /// The follower's broker, according to the metadata.
    pub(super) broker: ReplicaView,
    /// `None` until the follower has fetched in this leader epoch. Progress that it proved in an earlier
    /// epoch does not count, even if the leader is the same.
    pub(super) progress: Option<FollowerProgress>,
    /// When the follower last had everything that the leader had at that time. `None`: it has not caught up
    /// since this leader epoch began without it in the ISR, or since its log was replaced.
    last_caught_up: Option<Moment>,
    /// The leader's log end at a recent moment. A follower that reaches this offset was caught up at that
    /// moment. The mark stays until the follower reaches it: otherwise a follower whose disk takes longer to
    /// sync than a fetch takes would look as if it lagged.
    mark: Option<(Offset, Moment)>,
    /// The least lag with which it has reached a mark in its present approach, in ms, and when it did so.
    closest: Option<(u64, Moment)>,
    /// The start of the follower's log, as it reported in this leader epoch.
    pub(super) log_start: Offset,
    /// The highest start that it has reported for its log. A fetch session repeats an old start after a report has named a
    /// later one, and consumers must not be sent there for the records in between.
    pub(super) readable_start: Offset,
    /// Until then it counts as serving consumers.
    pub(super) readers_until: Moment,
    /// The last high watermark that has ended the wait of one of its fetches.
    pub(super) announced: Option<Offset>,
}

/// The progress that a follower's last fetch reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerProgress {
    /// Log end of the follower.
    pub log_end: Offset,
    /// End of the durable part of the follower's log.
    pub durable_end: Offset,
    /// The broker epoch under which the follower fetched.
    pub broker_epoch: BrokerEpoch,
    /// How far the follower's log was compacted; `None`: not known.
    pub clean_end: Option<Offset>,
}

impl Follower {
    pub(super) fn new(broker: ReplicaView, last_caught_up: Option<Moment>) -> Self {
        Self {
            broker,
            progress: None,
            last_caught_up,
            mark: None,
            closest: None,
            log_start: Offset::ZERO,
            readable_start: Offset::ZERO,
            readers_until: Moment::default(),
            announced: None,
        }
    }

    /// For [`Mutant::UnseenCounts`]: assumes that the follower has the log up to `end`.
    pub(super) fn assume(&mut self, end: Offset) {
        self.progress = self.broker.epoch.map(|broker_epoch| FollowerProgress {
            log_end: end,
            durable_end: end,
            broker_epoch,
            clean_end: None,
        });
    }

    /// The end of what counts as written on the follower, by the topic's durability.
    pub(super) fn end(&self, means: WrittenMeans) -> Option<Offset> {
        self.progress.map(|progress| match means {
            WrittenMeans::Durable => {
                mutate!(progress.durable_end, MemoryCountsAsDisk => progress.log_end)
            }
            WrittenMeans::Appended => progress.log_end,
        })
    }

    /// Whether the follower's broker allows it to join the in-sync replicas: the broker is active, and the
    /// follower fetches under the broker epoch that the metadata has (KIP-903).
    pub(super) fn is_eligible(&self) -> bool {
        self.broker.is_active
            && self
                .progress
                .is_some_and(|progress| Some(progress.broker_epoch) == self.broker.epoch)
    }

    pub(super) fn is_caught_up(
        &self,
        means: WrittenMeans,
        leader_end: Offset,
        now: Moment,
        lag_ms_max: u64,
    ) -> bool {
        self.end(means).is_some_and(|end| end >= leader_end)
            || self
                .last_caught_up
                .is_some_and(|at| now.millis_since(at) <= lag_ms_max)
    }

    /// The lag up to which the high watermark waits for this follower while it is not in the ISR, in ms.
    ///
    /// Under steady writes a follower reaches the high watermark only if that waits for it, and producers then wait for as long as
    /// it lags. So the leader lets it come as close as it can by itself. The tolerated lag grows while it comes no closer, up to
    /// `replica.lag.time.max`. So a follower that keeps pace at less than half of that joins in the end.
    pub(super) fn tolerated_lag_ms(&self, now: Moment) -> u64 {
        let stuck_ms = self.closest.map_or(0, |(_, at)| now.millis_since(at));
        TOLERATED_LAG_MS_MIN + stuck_ms / TOLERATED_LAG_PART
    }

    fn on_caught_up(&mut self, as_of: Moment, now: Moment) {
        self.last_caught_up = self.last_caught_up.max(Some(as_of));
        self.mark = None;
        let lag_ms = now.millis_since(as_of);
        let is_closer = |(least_ms, _): (u64, Moment)| lag_ms + least_ms / CLOSER_PART < least_ms;
        let is_set_back = |(least_ms, _): (u64, Moment)| lag_ms > 2 * least_ms + SETBACK_MS;
        if self.closest.is_none_or(is_closer) || self.closest.is_some_and(is_set_back) {
            self.closest = Some((lag_ms, now));
        }
    }

    /// Late news, which says nothing about a log that has been replaced since.
    pub(super) fn was_caught_up(&mut self, at: Moment) {
        self.last_caught_up = self.last_caught_up.map(|last| last.max(at));
    }

    /// Time since the follower was last known to be caught up, in ms.
    pub(super) fn behind_ms(&self, now: Moment) -> Option<u64> {
        self.last_caught_up.map(|at| now.millis_since(at))
    }

    /// Whether a fetch of the same incarnation has overtaken this report and reported a longer log. A replica
    /// that was recreated empty cannot be mistaken for that, although it only sends reports while its disk is
    /// full: it is recreated only in a later leader epoch, in which no progress of the old log is known.
    pub(super) fn knows_better(&self, report: &FollowerProgress) -> bool {
        self.progress.is_some_and(|known| {
            known.broker_epoch == report.broker_epoch && known.log_end > report.log_end
        })
    }

    pub(super) fn on_fetch(
        &mut self,
        mut progress: FollowerProgress,
        means: WrittenMeans,
        leader_end: Offset,
        now: Moment,
    ) {
        // A new incarnation of the broker, or a replica that was recreated empty: the progress of the old log
        // does not count any more.
        let is_another = self.progress.is_some_and(|before| {
            before.broker_epoch != progress.broker_epoch || before.log_end > progress.log_end
        });
        if is_another {
            self.log_start = Offset::ZERO;
            self.readable_start = Offset::ZERO;
            self.announced = None;
            self.last_caught_up = None;
            self.mark = None;
            self.closest = None;
        } else if let Some(before) = self.progress {
            // A report may have overtaken this fetch, or its session repeats what an earlier one said. What was
            // durable stays durable, and what was compacted compacted, as long as the log does not become shorter.
            progress.durable_end = progress.durable_end.max(before.durable_end);
            progress.clean_end = progress.clean_end.max(before.clean_end);
        }
        self.progress = Some(progress);
        let end = match means {
            WrittenMeans::Durable => progress.durable_end,
            WrittenMeans::Appended => progress.log_end,
        };
        if end >= leader_end {
            return self.on_caught_up(now, now);
        }
        if let Some((offset, at)) = self.mark
            && end >= offset
        {
            self.on_caught_up(at, now);
        }
        self.mark.get_or_insert((leader_end, now));
    }

    /// The leader itself was suspended, so the silence of its followers in that time means nothing.
    pub(super) fn rebase(&mut self, now: Moment) {
        if self.last_caught_up.is_some() {
            self.last_caught_up = Some(now);
        }
        self.mark = None;
    }

    /// The follower was removed from the in-sync replicas. It has to prove its progress by another fetch: its earlier progress
    /// says nothing about a replica that has stopped, and proposing it at once would undo the controller's decision.
    pub(super) fn on_left(&mut self) {
        self.progress = None;
        self.closest = None;
    }

    /// The follower has joined the in-sync replicas: from now on it has the full lag time to prove that it
    /// keeps up.
    pub(super) fn on_joined(&mut self, now: Moment) {
        self.last_caught_up = Some(now);
    }
}
