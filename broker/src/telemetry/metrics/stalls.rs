//! Names the work that holds a network thread, or the lock that heartbeats need, for long.
//!
//! A turn of a connection costs two readings of the clock. Nothing that threads share is touched unless the turn was long.

use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tracing::info;

/// Work that holds others up for this long is a stall.
const LONG: Duration = Duration::from_millis(100);

/// For this time after a line in the log, only a stall of twice the length gets another.
const QUIET: Duration = Duration::from_secs(10);

type Labels = [(&'static str, &'static str); 2];

thread_local! {
    /// The turn that a connection has on this thread.
    static TURN: Cell<Option<TimeSlice>> = const { Cell::new(None) };
}

/// A turn is divided among its requests: each has the time until the next one begins.
#[derive(Debug, Clone, Copy)]
struct TimeSlice {
    work: &'static str,
    since: Instant,
    longest: (Duration, &'static str),
}

impl TimeSlice {
    const fn begin(work: &'static str, now: Instant) -> Self {
        Self {
            work,
            since: now,
            longest: (Duration::ZERO, work),
        }
    }

    fn then(self, work: &'static str, now: Instant) -> Self {
        let took = now.saturating_duration_since(self.since);
        let longest = if took > self.longest.0 {
            (took, self.work)
        } else {
            self.longest
        };
        Self {
            work,
            since: now,
            longest,
        }
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    count: Family<Labels, Counter>,
    seconds: Family<Labels, Counter<f64, AtomicU64>>,
    /// When the last line was logged, and the length of its stall.
    logged: Mutex<Option<(Instant, Duration)>>,
}

impl Stalls {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let this = Self::default();
        let help = "Times that work held a network thread or the heartbeats' lock for long";
        registry.register("stalls", help, this.count.clone());
        let help = "Time for which that work held it";
        registry.register("stall_seconds", help, this.seconds.clone());
        this
    }

    /// A request of this API begins in the turn of the calling thread, if it has one.
    pub(crate) fn on_request(api: &'static str, now: Instant) {
        TURN.set(TURN.get().map(|turn| turn.then(api, now)));
    }

    /// Runs a turn of a connection. `latest` keeps the API of its latest request, whose work may go on in later turns.
    pub(crate) fn time_poll<T>(&self, latest: &mut &'static str, turn: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        TURN.set(Some(TimeSlice::begin(latest, began)));
        let output = turn();
        if let Some(turn) = TURN.take() {
            let now = Instant::now();
            *latest = turn.work;
            let (_, work) = turn.then(turn.work, now).longest;
            self.note("network_thread", work, began, now);
        }
        output
    }

    /// Runs a decision that has the heartbeats' lock. `work` becomes a label of the metrics.
    pub(crate) fn time_decision<T>(&self, work: &'static str, decide: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let output = decide();
        self.note("heartbeat_lock", work, began, Instant::now());
        output
    }

    /// Returns whether it has logged a line.
    fn note(&self, held: &'static str, work: &'static str, began: Instant, now: Instant) -> bool {
        let took = now.saturating_duration_since(began);
        if took < LONG {
            return false;
        }
        let labels = [("held", held), ("work", work)];
        self.count.get_or_create(&labels).inc();
        self.seconds
            .get_or_create(&labels)
            .inc_by(took.as_secs_f64());
        let mut logged = self.logged.lock();
        if logged.is_some_and(|(at, length)| now < at + QUIET && took < length * 2) {
            return false;
        }
        *logged = Some((now, took));
        drop(logged);
        // Not a warning, because a machine that is short of processor time causes it, too.
        info!(held, work, ?took, "long work has held up other requests");
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_is_named_after_its_longest_request_and_not_after_its_last() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let turn = TimeSlice::begin("Fetch", began).then("Metadata", at(1));
        let turn = turn.then("Produce", at(301)).then("Produce", at(302));
        assert_eq!(turn.longest, (Duration::from_millis(300), "Metadata"));
    }

    #[test]
    fn every_stall_is_counted_but_the_log_has_one_in_a_while_or_a_much_longer_one() {
        let stalls = Stalls::default();
        let start = Instant::now();
        let is_logged = |second, ms| {
            let began = start + Duration::from_secs(second);
            stalls.note("lock", "plan", began, began + Duration::from_millis(ms))
        };
        assert!(!is_logged(0, 99));
        assert!(is_logged(1, 250));
        assert!(!is_logged(2, 250));
        assert!(is_logged(3, 500));
        assert!(is_logged(14, 250));
        let labels = [("held", "lock"), ("work", "plan")];
        assert_eq!(stalls.count.get_or_create(&labels).get(), 4);
        assert_eq!(stalls.seconds.get_or_create(&labels).get(), 1.25);
    }

    #[test]
    fn long_turns_and_decisions_are_counted_under_their_names() {
        let stalls = Stalls::default();
        let mut latest = "Hello";
        stalls.time_poll(&mut latest, || {
            Stalls::on_request("Metadata", Instant::now());
        });
        assert_eq!(latest, "Metadata");
        stalls.time_poll(&mut latest, || std::thread::sleep(LONG));
        stalls.time_decision("stalls", || std::thread::sleep(LONG));
        for (held, work) in [("network_thread", "Metadata"), ("heartbeat_lock", "stalls")] {
            let labels = [("held", held), ("work", work)];
            assert!(stalls.count.get_or_create(&labels).get() > 0, "{held}");
        }
    }
}
