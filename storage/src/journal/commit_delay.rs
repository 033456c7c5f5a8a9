//! Decides whether the journal's thread *lingers*: waits for more requests before its next commit.
//!
//! A commit costs a page and a sync however little it holds. But a writer that sends more as soon as it is answered loses
//! throughput with every delay. So its requests are *urgent*, and only those of writers with a pace of their own are *deferrable*.
//! The thread lingers only while all waiting requests are deferrable, and such requests are so frequent that more will join them.
//!
//! With *L* for `storage.journal.linger.max`, the first matching row applies:
//!
//! | situation | the next commit begins |
//! |---|---|
//! | An urgent request waits. | at once |
//! | Deferrable requests are on average more than *L*/2 apart, or follow a silence of 4 *L*. | at once |
//! | The waiting requests nearly fill a page, or more. | *L*/2 after the last commit, with the next request; at the latest after *L* |
//! | otherwise | *L* after the last commit |
//!
//! So with the default of 2 ms, deferrable requests cause at most about 1,000 commits a second. No record counts as durable before
//! its commit. The broker decides which requests are deferrable (`broker/src/net/connection/commit_pacing.rs`).

use std::time::{Duration, Instant};

use super::block::{HEADER_BYTES, PAGE_BYTES};

/// Deferrable requests are a crowd if at least this many arrive, on average, during the longest linger.
const CROWD_REQUESTS: u32 = 2;
/// The mean gap between deferrable requests follows about this many of the latest ones.
const AVERAGED_GAPS: u32 = 16;
/// A crowd is gone after a silence of this many of the longest lingers.
const SILENT_LINGERS: u32 = 4;

/// The recent pace of deferrable requests, and what waits for the next commit.
#[derive(Debug)]
pub(super) struct CommitDelay {
    longest: Duration,
    last_deferrable_at: Option<Instant>,
    mean_gap: Duration,
    has_urgent: bool,
    /// The size of the entries that the waiting deferrable requests need.
    bytes: u64,
    /// Another request like the last one would not fit into the first page of the block.
    is_page_full: bool,
}

impl CommitDelay {
    /// With a `longest` of zero, the thread never lingers.
    pub(super) fn new(longest: Duration) -> Self {
        Self {
            longest,
            last_deferrable_at: None,
            mean_gap: longest,
            has_urgent: false,
            bytes: 0,
            is_page_full: false,
        }
    }

    pub(super) fn on_urgent(&mut self) {
        self.has_urgent = true;
    }

    /// A deferrable request adds this many bytes to the next block.
    pub(super) fn on_deferrable(&mut self, bytes: u64, now: Instant) {
        self.mean_gap = match self.recent_gap(now) {
            Some(gap) => (self.mean_gap * (AVERAGED_GAPS - 1) + gap) / AVERAGED_GAPS,
            None => self.longest,
        };
        self.last_deferrable_at = Some(now);
        self.bytes += bytes;
        self.is_page_full = HEADER_BYTES as u64 + self.bytes + bytes > PAGE_BYTES;
    }

    /// A commit has taken all waiting requests.
    pub(super) fn on_taken(&mut self) {
        self.has_urgent = false;
        self.bytes = 0;
        self.is_page_full = false;
    }

    /// The time until which the thread lingers; `None` if a commit may begin.
    ///
    /// The time counts from the end of the thread's last commit. So no request can extend it, and a slow disk gathers more. A
    /// full page only halves it, because a large crowd would otherwise use up the operations that a cloud volume allows.
    pub(super) fn until(&self, idle_since: Instant, now: Instant) -> Option<Instant> {
        let is_crowd =
            self.recent_gap(now).is_some() && self.mean_gap * CROWD_REQUESTS <= self.longest;
        let pause = if self.is_page_full {
            self.longest / 2
        } else {
            self.longest
        };
        let end = idle_since + pause;
        (is_crowd && !self.has_urgent && now < end).then_some(end)
    }

    /// The time since the last deferrable request; `None` after a long silence.
    fn recent_gap(&self, now: Instant) -> Option<Duration> {
        let gap = now.saturating_duration_since(self.last_deferrable_at?);
        (gap < self.longest * SILENT_LINGERS).then_some(gap)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONGEST: Duration = Duration::from_millis(2);
    const ENTRY_BYTES: u64 = 306;

    /// Sends evenly spaced deferrable requests for a second, to a disk that takes no time. Returns the number of commits.
    fn commits(commit_delay: &mut CommitDelay, now: &mut Instant, requests: u32) -> u32 {
        let mut idle_since = *now;
        let mut commits = 0;
        for _ in 0..requests {
            *now += Duration::from_secs(1) / requests;
            commit_delay.on_deferrable(ENTRY_BYTES, *now);
            if commit_delay.until(idle_since, *now).is_none() {
                commit_delay.on_taken();
                idle_since = *now;
                commits += 1;
            }
        }
        commits
    }

    fn crowded() -> (CommitDelay, Instant) {
        let (mut commit_delay, mut now) = (CommitDelay::new(LONGEST), Instant::now());
        commits(&mut commit_delay, &mut now, 5000);
        commit_delay.on_taken();
        (commit_delay, now)
    }

    #[test]
    fn only_a_crowd_shares_commits_and_no_crowd_causes_many_more_than_a_thousand_a_second() {
        for (longest, requests, expected) in [
            (LONGEST, 10, 10..=10),
            (LONGEST, 900, 900..=900),
            (LONGEST, 5000, 500..=520),
            (LONGEST, 100_000, 1000..=1020),
            (Duration::ZERO, 5000, 5000..=5000),
        ] {
            let found = commits(
                &mut CommitDelay::new(longest),
                &mut Instant::now(),
                requests,
            );
            assert!(expected.contains(&found), "{found} for {requests}");
        }
    }

    #[test]
    fn an_urgent_request_ends_one_linger_whatever_follows_it() {
        let (mut commit_delay, now) = crowded();
        commit_delay.on_urgent();
        commit_delay.on_deferrable(ENTRY_BYTES, now);
        assert_eq!(commit_delay.until(now, now), None);
        commit_delay.on_taken();
        assert_eq!(commit_delay.until(now, now), Some(now + LONGEST));
    }

    #[test]
    fn a_linger_is_halved_when_the_next_request_would_need_a_second_page() {
        let (mut commit_delay, now) = crowded();
        for _ in 0..13 {
            assert_eq!(commit_delay.until(now, now), Some(now + LONGEST));
            commit_delay.on_deferrable(ENTRY_BYTES, now);
        }
        assert_eq!(commit_delay.until(now, now), Some(now + LONGEST / 2));
    }

    #[test]
    fn a_lone_record_does_not_wait_after_a_crowd_has_gone() {
        let (mut commit_delay, mut now) = crowded();
        now += LONGEST * SILENT_LINGERS;
        assert_eq!(commit_delay.until(now, now), None);
        commit_delay.on_deferrable(ENTRY_BYTES, now);
        assert_eq!(commit_delay.until(now, now), None);
    }
}
