//! The load of one broker, and what follows from it.

use std::time::Duration;

use highwater_client::{BrokerLoad, LoadPeriod, MetricValue, Timestamp};

/// A forecast needs this many steps of the history: 10 minutes.
const FORECAST_STEPS_MIN: usize = 60;

/// The load of a broker, and its clock compared with the client's.
#[derive(Debug, Clone)]
pub struct Reading {
    /// The broker's response.
    pub load: BrokerLoad,
    /// The time from the request to the response.
    pub round_trip: Duration,
    /// How far the broker's clock is ahead of the client's, in ms; exact to half the round trip.
    pub clock_offset_ms: i64,
}

impl Reading {
    /// The window of `load.recent`, and of the growth of counters.
    pub const RECENT: Duration = Duration::from_secs(600);

    pub(crate) fn new(load: BrokerLoad, sent: Timestamp, round_trip: Duration) -> Self {
        let half = (round_trip.as_millis() / 2) as i64;
        let midway = sent.millis().saturating_add(half);
        Self {
            clock_offset_ms: load.current.end.millis().saturating_sub(midway),
            load,
            round_trip,
        }
    }

    /// The time until the broker refuses writes, if its disk keeps filling as it did in the last hour. `None` with less
    /// than 10 minutes of history, and unless the free space has shrunk throughout: one large file is no trend, nor is the
    /// sawtooth of retention.
    #[must_use]
    pub fn disk_full_in(&self) -> Option<Duration> {
        let history = &self.load.history;
        if history.len() < FORECAST_STEPS_MIN {
            return None;
        }
        let third = history.len() / 3;
        let thirds = history[history.len() % 3..].chunks(third);
        let most_free = |steps: &[LoadPeriod]| steps.iter().map(|s| s.disk_free_bytes).max();
        let peaks: Vec<u64> = thirds.filter_map(most_free).collect();
        let losses = peaks.windows(2).map(|two| two[0].saturating_sub(two[1]));
        let loss = losses.min().filter(|loss| *loss > 0)?;
        let latest = history.iter().rev().take(third);
        let millis = latest.map(|step| step.duration_ms as f64);
        let bytes_per_second = loss as f64 * 1000.0 / millis.sum::<f64>();
        let free = self.load.current.disk_free_bytes;
        let space = free.saturating_sub(self.load.disk_free_bytes_min);
        Duration::try_from_secs_f64(space as f64 / bytes_per_second).ok()
    }

    /// Whether the broker's lease has expired, so that it serves no clients.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.gauge("lease_remaining_seconds")
            .is_some_and(|seconds| seconds <= 0.0)
    }

    /// The series of a selector such as `isr_shrinks` or `coordinators{state="loading"}`.
    fn series<'a>(&'a self, selector: &'a str) -> impl Iterator<Item = &'a MetricValue> {
        let (name, label) = selector.split_once('{').unwrap_or((selector, ""));
        let label = label.trim_end_matches('}');
        let all = self.load.metric(name);
        all.filter(move |one| one.labels.contains(label))
    }

    /// The sum of the selected gauges; `None` if the broker has none.
    pub(crate) fn gauge(&self, selector: &str) -> Option<f64> {
        let numbers = self.series(selector).map(MetricValue::number);
        numbers.reduce(|a, b| a + b)
    }

    /// The same for gauges that count something; `None` unless there is some.
    pub(crate) fn present(&self, selector: &str) -> Option<u64> {
        self.gauge(selector).filter(|n| *n > 0.0).map(|n| n as u64)
    }

    /// For a gauge with one label: the values of the label for which it is set.
    pub(crate) fn flagged<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let set = self.series(name).filter(|one| one.number() > 0.0);
        set.filter_map(|one| one.labels.split('"').nth(1)).collect()
    }

    /// The recent growth of the selected counters.
    pub(crate) fn growth(&self, selector: &str) -> u64 {
        let growths = self.series(selector).filter_map(|one| one.growth);
        growths.fold(0, u64::saturating_add)
    }
}
