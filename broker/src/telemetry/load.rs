//! The load of this broker over time: the last hour in steps of 10 s, for DescribeLoad.
//!
//! The request path only counts, as it does for the metrics. `api/inspection/load.rs` reads the counters once per step, and every figure
//! is the difference of two readings. The history has a fixed length.
//!
//! - `reading` the counters at one moment, and the period between two such moments
//! - `replicas` sizes, offsets and rates of topics and replicas

mod reading;
mod replicas;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::{
    ApiLoad, DescribeLoadRequest, LOAD_RECENT_MINUTES_MAX, LOAD_STEP_MS, LOAD_STEPS_MAX,
    LoadDetail, LoadPeriod, MetricValue, TopicLoad,
};
use highwater_replica::partitions::Partitions;
use highwater_storage::Engine;
use parking_lot::Mutex;

use self::reading::{Reading, Snapshot};
use self::replicas::{Census, Marks};
use crate::resources::clock::Clock;
use crate::resources::disk_space::DiskSpace;
use crate::telemetry::metrics::{Metrics, Scrape};

const STEPS_PER_MINUTE: u64 = 60_000 / LOAD_STEP_MS as u64;

/// For how long the sum of the log sizes stands, for each log: all heartbeats report it, and must not each touch thousands
/// of logs.
const SIZE_AGE_PER_LOG: Duration = Duration::from_millis(3);
const SIZE_AGE_MAX: Duration = Duration::from_secs(10);

/// The readings that a broker keeps.
#[derive(Debug)]
pub(crate) struct Load {
    partitions: Arc<Partitions>,
    pub(crate) is_loopback: bool,
    start: Reading,
    past: Mutex<Past>,
    /// The bytes of all logs, until when that counts as current, and the count of changes at which they were summed.
    log_bytes: Mutex<(u64, Instant, Option<u64>)>,
}

/// The counters that a reading takes.
#[derive(Clone, Copy)]
pub(crate) struct Sources<'a> {
    pub(crate) metrics: &'a Metrics,
    pub(crate) engine: &'a Engine,
    pub(crate) disk: &'a DiskSpace,
}

/// The measured part of a `DescribeLoadResponse`.
pub(crate) struct Figures {
    pub(crate) uptime_ms: u64,
    pub(crate) replicas: usize,
    pub(crate) leaders: u32,
    pub(crate) current: LoadPeriod,
    pub(crate) recent: LoadPeriod,
    pub(crate) total: LoadPeriod,
    pub(crate) history: Vec<LoadPeriod>,
    pub(crate) apis: Vec<ApiLoad>,
    pub(crate) metrics: Vec<MetricValue>,
    pub(crate) topics: Vec<TopicLoad>,
}

#[derive(Debug)]
struct Past {
    /// The end of the last step.
    last: Arc<Mark>,
    /// The end of the step before it, where the period `current` begins.
    before: Arc<Mark>,
    steps: VecDeque<LoadPeriod>,
    steps_taken: u64,
    /// One for each minute, the oldest first; never empty.
    minutes: VecDeque<Arc<Snapshot>>,
}

/// The end of a step.
#[derive(Debug)]
struct Mark {
    reading: Reading,
    replicas: Arc<Marks>,
    /// The count of changes at which the replicas were visited.
    changes: Option<u64>,
}

impl Load {
    /// `is_loopback` says whether the listener for clients and the admin endpoint are bound to loopback addresses.
    pub(crate) fn new(partitions: Arc<Partitions>, is_loopback: bool) -> Self {
        let start = Reading::start();
        let mark = Arc::new(Mark {
            reading: start.clone(),
            replicas: Arc::default(),
            changes: None,
        });
        let past = Past {
            last: Arc::clone(&mark),
            before: mark,
            steps: VecDeque::with_capacity(LOAD_STEPS_MAX.into()),
            steps_taken: 0,
            minutes: [Arc::new(Snapshot::empty(start.clone()))].into(),
        };
        Self {
            partitions,
            is_loopback,
            start,
            past: Mutex::new(past),
            log_bytes: Mutex::new((0, Instant::now(), None)),
        }
    }

    /// The bytes of all logs; with many logs, as of some seconds ago.
    pub(crate) fn log_bytes(&self) -> u64 {
        let mut known = self.log_bytes.lock();
        let now = Instant::now();
        if now >= known.1 && !self.partitions.is_unchanged(&mut known.2) {
            let online = self.partitions.online();
            let bytes = online.iter().map(|one| one.log().size_bytes()).sum();
            let logs = u32::try_from(online.len()).unwrap_or(u32::MAX);
            (known.0, known.1) = (bytes, now + (SIZE_AGE_PER_LOG * logs).min(SIZE_AGE_MAX));
        }
        known.0
    }

    /// The topics with a replica here, by name; with `only`, those among them.
    pub(crate) fn topics(&self, detail: LoadDetail, only: Option<&[String]>) -> Vec<TopicLoad> {
        if detail == LoadDetail::Broker {
            return Vec::new();
        }
        let before = Arc::clone(&self.past.lock().before);
        let since = (&*before.replicas, before.reading.at.elapsed());
        replicas::topics(self.partitions.online(), since, detail, only)
    }

    /// Ends a step. `counters` is called once a minute.
    pub(crate) fn step(
        &self,
        sources: Sources<'_>,
        end: Timestamp,
        counters: impl FnOnce() -> Scrape,
    ) {
        let (last, steps_taken) = {
            let past = self.past.lock();
            (Arc::clone(&past.last), past.steps_taken + 1)
        };
        let mut changes = last.changes;
        let (census, replicas) = if self.partitions.is_unchanged(&mut changes) {
            let census = Census {
                log_bytes: last.reading.log_bytes,
                ..Census::default()
            };
            (census, Arc::clone(&last.replicas))
        } else {
            let (census, marks) = Census::with_marks(&self.partitions.online(), &last.replicas);
            (census, Arc::new(marks))
        };
        let reading = Reading::take(sources, &last.reading, &census);
        let step = reading.since(&last.reading, end);
        let metrics = sources.metrics;
        metrics.produced_in_step(step.produced_records, step.produced_batches);
        let snapshot = || Snapshot::take(metrics, reading.clone(), metrics.values(counters()));
        let minute = steps_taken.is_multiple_of(STEPS_PER_MINUTE).then(snapshot);

        let mut past = self.past.lock();
        past.last = Arc::new(Mark {
            reading,
            replicas,
            changes,
        });
        past.before = last;
        past.steps_taken = steps_taken;
        if past.steps.len() == usize::from(LOAD_STEPS_MAX) {
            past.steps.pop_front();
        }
        past.steps.push_back(step);
        past.minutes.extend(minute.map(Arc::new));
        if past.minutes.len() > usize::from(LOAD_RECENT_MINUTES_MAX) + 1 {
            past.minutes.pop_front();
        }
    }

    /// The figures that a request asks for. `scrape` is called if it asks for metrics.
    pub(crate) fn figures(
        &self,
        sources: Sources<'_>,
        request: &DescribeLoadRequest,
        clock: &Clock,
        scrape: impl FnOnce() -> Scrape,
    ) -> Figures {
        let (last, before, recent, history) = {
            let past = self.past.lock();
            let older = past.steps.len();
            let older = older.saturating_sub(request.history_steps.into());
            (
                Arc::clone(&past.last),
                Arc::clone(&past.before),
                past.snapshot(request.recent_minutes, Instant::now()),
                past.steps.range(older..).cloned().collect(),
            )
        };
        let online = self.partitions.online();
        let census = Census::take(&online, &last.replicas);
        let reading = Reading::take(sources, &last.reading, &census);
        let topics = self.topics(request.detail, request.topics.as_deref());
        let values = || recent.with_growth(sources.metrics.values(scrape()));
        let metrics = request.metrics.then(values);
        // Last, because clients compare it with their own clocks.
        let now = clock.of_machine();
        Figures {
            uptime_ms: reading.millis_since(&self.start),
            replicas: online.len(),
            leaders: census.leaders,
            current: reading.since(&before.reading, now),
            recent: reading.since(&recent.reading, now),
            total: reading.since(&self.start, now),
            history,
            apis: recent.apis_since(sources.metrics),
            metrics: metrics.unwrap_or_default(),
            topics,
        }
    }
}

impl Past {
    /// The newest snapshot that is at least so old, or else the oldest.
    fn snapshot(&self, minutes: u8, now: Instant) -> Arc<Snapshot> {
        let age = Duration::from_mins(minutes.clamp(1, LOAD_RECENT_MINUTES_MAX).into());
        let mut newest_first = self.minutes.iter().rev();
        let old_enough = newest_first.find(|one| now.duration_since(one.reading.at) >= age);
        Arc::clone(old_enough.unwrap_or(&self.minutes[0]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EmbeddedBroker;
    use crate::api::inspection::load::{describe, step};

    #[tokio::test]
    async fn the_describe_load_response_has_a_bounded_history_of_recent_metrics() {
        let broker = EmbeddedBroker::start().await.unwrap();
        let shared = broker.running().shared();
        shared.metrics.segment_damaged();
        for end in 0..400 {
            step(shared, Timestamp::from_millis(end));
        }
        shared.metrics.segment_damaged();
        let request = DescribeLoadRequest {
            history_steps: u16::MAX,
            recent_minutes: u8::MAX,
            metrics: true,
            detail: LoadDetail::Broker,
            topics: None,
        };
        let load = describe(shared, &request);
        assert_eq!(load.history.len(), 360);
        assert!(load.history[0].end >= Timestamp::from_millis(40));
        let damaged = load.metric("scrub_damaged_segments").next().unwrap();
        assert_eq!((&*damaged.value, damaged.growth), ("2", Some(1)));
        {
            let past = shared.telemetry.load.past.lock();
            assert_eq!(past.minutes.len(), 11);
            let newest = past.minutes.back().unwrap();
            let later = newest.reading.at + Duration::from_mins(1);
            assert!(Arc::ptr_eq(&past.snapshot(1, later), newest));
            assert!(Arc::ptr_eq(&past.snapshot(10, later), &past.minutes[0]));
        }
        broker.shutdown().await.unwrap();
    }
}
