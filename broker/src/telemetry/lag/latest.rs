//! The latest lags, and whether anybody reads them. A measurement looks at every group and offset, so a broker whose metrics
//! nobody reads makes none.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

use super::GroupLags;

/// Measurements go on for at least this time after a read. Prometheus scrapes once a minute by default.
const WANTED_MIN: Duration = Duration::from_secs(90);

/// After two reads within this time, measurements go on for twice their distance. So a regular reader never depends on a
/// measurement that is quick enough to wait for.
const REGULAR_MAX: Duration = Duration::from_secs(3600);

/// Connects the readers of the metrics with the one task that measures lags.
#[derive(Debug)]
pub(crate) struct LatestLags {
    /// `None` from the beginning of a rest until the first measurement after it, so that old figures are never shown.
    lags: watch::Sender<Option<Arc<GroupLags>>>,
    demand: Mutex<Demand>,
    woken: Notify,
}

#[derive(Debug, Default)]
struct Demand {
    read_at: Option<Instant>,
    /// `None` during a rest.
    wanted: Option<Range<Instant>>,
}

impl LatestLags {
    pub(crate) fn new() -> Self {
        Self {
            lags: watch::Sender::new(None),
            demand: Mutex::default(),
            woken: Notify::new(),
        }
    }

    /// Notes a read, and waits for the first measurement after a rest. The `time_limit` counts from the end of the rest, so a
    /// partition leader that does not respond cannot delay read after read.
    pub(crate) async fn ask(&self, time_limit: Duration) {
        let deadline = self.note_read() + time_limit;
        let mut lags = self.lags.subscribe();
        if Instant::now() < deadline {
            let _ = timeout_at(deadline, lags.wait_for(Option::is_some)).await;
        }
    }

    /// Returns the time at which the last rest has ended.
    fn note_read(&self) -> Instant {
        let mut demand = self.demand.lock();
        let now = Instant::now();
        let distance = demand.read_at.replace(now).map(|last| now - last);
        let regular = distance.filter(|distance| *distance <= REGULAR_MAX);
        let wanted = demand.wanted.get_or_insert_with(|| {
            self.woken.notify_one();
            now..now
        });
        let until = now + WANTED_MIN.max(2 * regular.unwrap_or_default());
        wanted.end = wanted.end.max(until);
        wanted.start
    }

    /// How far the groups are behind, as the partition leaders have said last.
    pub(crate) fn get(&self) -> Option<Arc<GroupLags>> {
        self.lags.borrow().clone()
    }

    pub(crate) fn set(&self, lags: GroupLags) {
        self.lags.send_replace(Some(Arc::new(lags)));
    }

    /// Begins a rest if no further read is expected. Returns whether the measurements rest.
    pub(crate) fn rest_if_unread(&self) -> bool {
        let mut demand = self.demand.lock();
        let ended = demand.wanted.take_if(|wanted| wanted.end <= Instant::now());
        if ended.is_some() {
            self.lags.send_replace(None);
        }
        demand.wanted.is_none()
    }

    /// Waits for the read that ends a rest.
    pub(crate) async fn woken(&self) {
        self.woken.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::time::advance;

    use super::*;

    const TIME_LIMIT: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn the_first_read_after_a_rest_waits_for_new_lags_and_never_gets_old_ones() {
        let latest = LatestLags::new();
        for _ in 0..2 {
            assert!(latest.rest_if_unread() && latest.get().is_none());
            let mut read = Box::pin(latest.ask(TIME_LIMIT));
            assert!(read.as_mut().now_or_never().is_none());
            assert!(latest.woken().now_or_never().is_some());
            assert!(!latest.rest_if_unread());
            latest.set(GroupLags::default());
            assert!(read.now_or_never().is_some());
            advance(2 * REGULAR_MAX).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_measurement_that_hangs_delays_only_the_first_read() {
        let latest = LatestLags::new();
        latest.ask(TIME_LIMIT).await;
        assert!(latest.ask(TIME_LIMIT).now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn lags_are_measured_for_as_long_as_they_are_read_regularly() {
        for seconds in [15, 60, 300, 3600] {
            let (latest, every) = (LatestLags::new(), Duration::from_secs(seconds));
            for reads in 1..5 {
                // A second reader does not shorten the time.
                latest.note_read();
                latest.note_read();
                advance(every).await;
                assert_eq!(latest.rest_if_unread(), reads == 1 && every > WANTED_MIN);
            }
            advance(every.max(WANTED_MIN)).await;
            assert!(latest.rest_if_unread());
        }
    }
}
