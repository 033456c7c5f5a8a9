//! What a replica that is not in sync still lacks, and which of its fetched bytes count against `replication.catchup.rate`.
//!
//! The rate says how fast a backlog shrinks, so what keeps pace with producers is free. Otherwise a replica would never catch
//! up with producers that write faster than the rate. The advance of the leader's high watermark between two responses is a
//! *credit*, in offsets, because a follower does not know the size of records that it has not fetched.
//!
//! A leader stops its high watermark for a follower that is only some seconds behind, and comes no closer. Producers then wait
//! for that follower, so the rest of its backlog is free too. The throttles of moves still apply, so producers can wait for some
//! seconds near the end of a throttled move.

use std::collections::VecDeque;

use highwater_protocol::ids::{LeaderEpoch, Offset};

use crate::moment::Moment;

/// Growth that is older than this is backlog, so no credit is saved up for a burst.
const CREDIT_LAPSE_MS: u64 = 5000;

/// A leader never waits for a follower that is further behind. It is the default of `replica.lag.time.max`.
const AWAITED_MS: u64 = 10_000;

/// A high watermark that has not moved for this long has stopped.
const STOPPED_MS: u64 = 250;

/// The gap is compared between periods of at least this length.
const PERIOD_MS: u64 = 5000;

/// A leader's response that a replica has applied.
#[derive(Debug, Clone, Copy)]
pub struct AppliedResponse {
    /// The leader epoch of the request.
    pub epoch: LeaderEpoch,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The end of the replica's log before the response.
    pub from: Offset,
    /// The end of its log now.
    pub to: Offset,
    /// The record bytes in the response.
    pub bytes: u64,
}

/// The backlog of one replica.
#[derive(Debug, Clone, Default)]
pub struct Backlog {
    /// The last response, and its time.
    last: Option<(AppliedResponse, Moment)>,
    credit: Credit,
    /// Of the last response with records.
    bytes_per_offset: u64,
    trend: Trend,
    watermarks: Watermarks,
    /// The leader's high watermark seems to wait for this replica.
    is_awaited: bool,
}

impl Backlog {
    /// Takes note of a response, and returns how many of its bytes count against the rate.
    ///
    /// `is_on_credit` says that the rate was used up at the time of the request. A batch comes whole and may exceed the credit.
    /// Later growth then pays for the excess, or else the smallest credit would buy batch after batch.
    pub fn on_response(
        &mut self,
        response: AppliedResponse,
        is_on_credit: bool,
        now: Moment,
    ) -> u64 {
        match self.last.replace((response, now)) {
            Some((last, at))
                if last.epoch == response.epoch && now.millis_since(at) <= CREDIT_LAPSE_MS =>
            {
                let growth = response.high_watermark.records_since(last.high_watermark);
                self.credit.earn(growth, now);
            }
            _ => (self.credit, self.watermarks) = Default::default(),
        }
        let offsets = response.to.records_since(response.from);
        let excess = self.credit.spend(offsets);
        let gap = response.high_watermark.records_since(response.to);
        self.credit.limit(gap);
        self.trend.note(gap, now);
        let was_awaited = self.is_awaited;
        self.watermarks.note(response.high_watermark, now);
        self.is_awaited = gap > 0 && self.watermarks.waits_for(response.to, now);
        if offsets == 0 {
            return response.bytes;
        }
        self.bytes_per_offset = response.bytes.div_ceil(offsets);
        if was_awaited {
            return 0;
        }
        if is_on_credit {
            self.credit.owed = self.credit.owed.saturating_add(excess);
            return 0;
        }
        let counted = u128::from(response.bytes) * u128::from(excess) / u128::from(offsets);
        u64::try_from(counted).unwrap_or(response.bytes)
    }

    /// About how many bytes the replica may fetch beyond what the rate allows; 0 only if it has no credit.
    #[must_use]
    pub fn credit_bytes(&self, now: Moment) -> u64 {
        if self.age_ms(now) > CREDIT_LAPSE_MS {
            return 0;
        }
        if self.is_awaited {
            return u64::MAX;
        }
        let bytes_per_offset = self.bytes_per_offset.max(1);
        self.credit.offsets().saturating_mul(bytes_per_offset)
    }

    /// The time since the last response, in ms; `u64::MAX` without one.
    #[must_use]
    pub fn age_ms(&self, now: Moment) -> u64 {
        self.last.map_or(u64::MAX, |(_, at)| now.millis_since(at))
    }

    /// Whether the gap to the leader's high watermark has grown over the last 15 seconds or so.
    #[must_use]
    pub fn is_growing(&self) -> bool {
        let has_gap = |(last, _): (AppliedResponse, Moment)| last.to < last.high_watermark;
        self.trend.is_growing && self.last.is_some_and(has_gap)
    }

    /// Whether the replica must not give way to other work any more: producers wait for it, or it would never catch up.
    #[must_use]
    pub fn is_urgent(&self) -> bool {
        self.is_awaited || self.is_growing()
    }
}

/// The leader's high watermark over the last [`AWAITED_MS`].
#[derive(Debug, Clone, Default)]
struct Watermarks {
    /// About one for each second, the oldest first.
    samples: VecDeque<(Offset, Moment)>,
    /// The latest one, and when it was first seen.
    latest: Option<(Offset, Moment)>,
}

impl Watermarks {
    fn note(&mut self, high_watermark: Offset, now: Moment) {
        const SAMPLE_MS: u64 = 1000;
        self.latest.take_if(|(known, _)| *known != high_watermark);
        self.latest.get_or_insert((high_watermark, now));
        let samples = &mut self.samples;
        samples.retain(|(_, at)| now.millis_since(*at) <= AWAITED_MS + SAMPLE_MS);
        if samples
            .back()
            .is_none_or(|(_, at)| now.millis_since(*at) >= SAMPLE_MS)
        {
            samples.push_back((high_watermark, now));
        }
    }

    /// Whether it has stopped, and a log with this end lacks only what was committed lately. Producers that have paused look
    /// the same, which costs a burst of those few seconds of records.
    fn waits_for(&self, end: Offset, now: Moment) -> bool {
        let has_stopped = self
            .latest
            .is_some_and(|(_, since)| now.millis_since(since) >= STOPPED_MS);
        has_stopped
            && self
                .samples
                .front()
                .is_some_and(|(oldest, _)| end >= *oldest)
    }
}

/// Offsets that are free. `fresh` becomes `old`, and `old` lapses, after half of [`CREDIT_LAPSE_MS`] each.
#[derive(Debug, Clone, Copy, Default)]
struct Credit {
    fresh: u64,
    old: u64,
    fresh_since: Moment,
    /// Offsets that were fetched on a credit that did not cover them.
    owed: u64,
}

impl Credit {
    const fn offsets(&self) -> u64 {
        self.fresh.saturating_add(self.old)
    }

    fn earn(&mut self, offsets: u64, now: Moment) {
        if now.millis_since(self.fresh_since) >= CREDIT_LAPSE_MS / 2 {
            self.old = std::mem::take(&mut self.fresh);
            self.fresh_since = now;
        }
        let paid = offsets.min(self.owed);
        self.owed -= paid;
        self.fresh = self.fresh.saturating_add(offsets - paid);
    }

    /// Returns the offsets that the credit does not cover.
    fn spend(&mut self, mut offsets: u64) -> u64 {
        for part in [&mut self.old, &mut self.fresh] {
            let spent = offsets.min(*part);
            *part -= spent;
            offsets -= spent;
        }
        offsets
    }

    /// A follower also gets records beyond the high watermark, whose advance over them must not earn a credit.
    fn limit(&mut self, gap: u64) {
        self.spend(self.offsets().saturating_sub(gap));
    }
}

/// A gap rises with each write and falls with each response. So it counts as growing only if it was larger throughout a period
/// than at any time in the last period but one.
#[derive(Debug, Clone, Copy, Default)]
struct Trend {
    current: Option<Period>,
    /// The largest gaps of the two periods before, the older one first.
    highest: [Option<u64>; 2],
    is_growing: bool,
}

#[derive(Debug, Clone, Copy)]
struct Period {
    began: Moment,
    lowest: u64,
    highest: u64,
}

impl Trend {
    fn note(&mut self, gap: u64, now: Moment) {
        let is_over = |period: &mut Period| now.millis_since(period.began) >= PERIOD_MS;
        if let Some(ended) = self.current.take_if(is_over) {
            self.is_growing = self.highest[0].is_some_and(|before| ended.lowest > before);
            self.highest = [self.highest[1], Some(ended.highest)];
        }
        let period = self.current.get_or_insert(Period {
            began: now,
            lowest: gap,
            highest: gap,
        });
        period.lowest = period.lowest.min(gap);
        period.highest = period.highest.max(gap);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A replica whose records have 10 bytes each.
    #[derive(Default)]
    struct Follower {
        backlog: Backlog,
        epoch: u32,
        end: u64,
        is_on_credit: bool,
    }

    impl Follower {
        /// Returns the bytes that count against the rate.
        fn gets(&mut self, millis: u64, high_watermark: u64, records: u64) -> u64 {
            let response = AppliedResponse {
                epoch: LeaderEpoch::new(self.epoch),
                high_watermark: Offset::new(high_watermark),
                from: Offset::new(self.end),
                to: Offset::new(self.end + records),
                bytes: 10 * records,
            };
            self.end += records;
            let now = Moment::from_millis(millis);
            self.backlog.on_response(response, self.is_on_credit, now)
        }

        fn credit_bytes(&self, millis: u64) -> u64 {
            self.backlog.credit_bytes(Moment::from_millis(millis))
        }
    }

    #[test]
    fn the_catch_up_throttle_exempts_a_replica_that_holds_back_the_high_watermark() {
        // Producers write 100 records a second, and the replica keeps its distance. Then the high watermark stops.
        let is_free = |seconds_behind: u64| {
            let mut backlog = Backlog::default();
            let mut response = |millis: u64, high_watermark: u64, fetched: u64| {
                let end = high_watermark - 100 * seconds_behind;
                let response = AppliedResponse {
                    epoch: LeaderEpoch::new(1),
                    high_watermark: Offset::new(high_watermark),
                    from: Offset::new(end - fetched),
                    to: Offset::new(end),
                    bytes: 10 * fetched,
                };
                let now = Moment::from_millis(millis);
                backlog.on_response(response, false, now);
                backlog.credit_bytes(now) > 0
            };
            for second in 0..=30 {
                assert!(!response(1000 * second, 5000 + 100 * second, 100));
            }
            response(30_500, 8000, 0)
        };
        assert!(is_free(1) && is_free(9));
        assert!(!is_free(15));
    }

    #[test]
    fn the_replication_throttle_applies_to_the_backlog_but_not_to_newly_produced_bytes() {
        let mut follower = Follower::default();
        assert_eq!(follower.gets(0, 1000, 10), 100);
        assert_eq!(follower.gets(100, 1007, 10), 30);
        assert_eq!(follower.gets(200, 1037, 10), 0);
        assert_eq!(follower.credit_bytes(200), 200);
        assert_eq!(follower.gets(300, 1037, 25), 50);
    }

    #[test]
    fn catch_up_fetches_are_fully_throttled_after_a_leader_epoch_change_or_a_long_pause() {
        let mut follower = Follower::default();
        follower.gets(0, 1000, 10);
        follower.epoch += 1;
        assert_eq!(follower.gets(100, 2000, 10), 100);
        assert_eq!(follower.gets(101 + CREDIT_LAPSE_MS, 3000, 10), 100);
    }

    #[test]
    fn unused_replication_throttle_credit_expires() {
        let mut follower = Follower::default();
        follower.gets(0, 1000, 10);
        follower.gets(1, 2000, 0);
        assert_eq!(follower.credit_bytes(1), 10_000);
        assert_eq!(follower.credit_bytes(2 + CREDIT_LAPSE_MS), 0);
        for millis in (500..=CREDIT_LAPSE_MS).step_by(500) {
            follower.gets(millis, 2000, 0);
        }
        assert_eq!(follower.credit_bytes(CREDIT_LAPSE_MS), 0);
    }

    #[test]
    fn a_follower_that_fetched_too_many_unthrottled_bytes_gets_no_more_until_the_log_grows_enough()
    {
        let mut follower = Follower::default();
        follower.gets(0, 1000, 0);
        follower.gets(1, 1001, 0);
        follower.is_on_credit = true;
        assert_eq!(follower.gets(2, 1001, 100), 0);
        follower.gets(3, 1100, 0);
        assert_eq!(follower.credit_bytes(3), 0);
        follower.gets(4, 1101, 0);
        assert_eq!(follower.credit_bytes(4), 10);
    }

    #[test]
    fn already_replicated_records_do_not_exempt_later_fetches_from_the_catchup_throttle() {
        let mut follower = Follower::default();
        follower.gets(0, 0, 100);
        follower.gets(1, 100, 0);
        assert_eq!(follower.credit_bytes(1), 0);
    }

    #[test]
    fn replica_lag_is_reported_as_growing_only_while_fetching_is_slower_than_producing() {
        let mut follower = Follower::default();
        let mut seconds = 0..;
        // Producers write 100 records a second, and the replica gets its records every fourth second.
        let mut run = |records: u64| {
            let steps = seconds.by_ref().take(30).map(|second: u64| {
                let records = if second.is_multiple_of(4) { records } else { 0 };
                follower.gets(1000 * second, 100_000 + 100 * second, records);
                follower.backlog.is_growing()
            });
            steps.collect::<Vec<_>>()
        };
        assert!(!run(400).contains(&true));
        assert!(!run(100)[20..].contains(&false));
        assert!(!run(800)[20..].contains(&true));
    }
}
