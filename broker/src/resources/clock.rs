//! The only module that reads the wall clock.
//!
//! There is no plain "now". Each use chooses one of three times:
//!
//! - [`Clock::stamp`] for what is written down, and for ages that are only reported;
//! - [`Clock::expiry`] for what is deleted or released because of its age;
//! - [`Clock::of_machine`] for what is about this machine, or is compared with the world outside of the cluster.
//!
//! The rules of the first two are in [`highwater_cluster::cluster_time`]. Waits use tokio's monotonic timers.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use highwater_cluster::cluster_time::{ClusterClock, Exchange, Stamper};
use highwater_cluster::moment::Moment;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::BrokerHeartbeatResponse;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use tracing::{error, info, warn};

/// The time since the machine was started. It goes on while the machine is suspended.
pub(crate) fn since_boot() -> Moment {
    let now = clock_gettime(ClockId::Boottime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    let millis = u64::try_from(now.tv_nsec / 1_000_000).unwrap_or_default();
    Moment::from_millis(seconds.saturating_mul(1000).saturating_add(millis))
}

/// The wall clock of a broker, and what the broker knows of the cluster's time.
#[derive(Debug)]
pub(crate) struct Clock {
    /// Tests change it.
    skew_ms: AtomicI64,
    cluster: Mutex<ClusterClock>,
    /// The [`Stamper`] of `cluster`, so that stamping takes no lock. Written only while `cluster` is locked.
    stamper: AtomicI64,
    /// Whether the log last said that this machine's clock is not used.
    is_overruled: AtomicBool,
}

impl Default for Clock {
    fn default() -> Self {
        Self {
            skew_ms: AtomicI64::new(0),
            cluster: Mutex::default(),
            stamper: AtomicI64::new(Stamper::OWN.to_bits()),
            is_overruled: AtomicBool::new(false),
        }
    }
}

impl Clock {
    /// The clock of this machine, right or wrong: for certificates, tokens, the audit log, the history of the load and
    /// diagnostics. Nothing that is replicated may depend on it.
    #[must_use]
    pub(crate) fn of_machine(&self) -> Timestamp {
        // A clock before 1970 is wrong, and counts as 1970.
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        let millis = i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX);
        Timestamp::from_millis(millis.saturating_add(self.skew_ms.load(Ordering::Relaxed)))
    }

    /// The time to write down.
    #[must_use]
    pub(crate) fn stamp(&self) -> Timestamp {
        let stamper = Stamper::from_bits(self.stamper.load(Ordering::Relaxed));
        stamper.stamp(since_boot(), self.of_machine())
    }

    /// The time by which something is deleted or released.
    #[must_use]
    pub(crate) fn expiry(&self) -> ExpiryTime {
        let cluster = *self.cluster.lock();
        cluster.expiry(since_boot(), self.of_machine())
    }

    /// Takes the cluster's time from the response to a heartbeat, which has just arrived.
    pub(crate) fn take_response(&self, sent: Moment, response: &BrokerHeartbeatResponse) {
        let Some(medians) = response.medians.clone() else {
            return;
        };
        let exchange = Exchange {
            sent,
            received: since_boot(),
            own: self.of_machine(),
            session_ms: response.session_timeout_ms.into(),
            medians,
        };
        let (step_ms, stamper) = {
            let mut cluster = self.cluster.lock();
            let (step_ms, stamper) = (cluster.on_response(&exchange), cluster.stamper());
            self.stamper.store(stamper.to_bits(), Ordering::Relaxed);
            (step_ms, stamper)
        };
        if let Some(step_ms) = step_ms {
            error!(
                step_ms,
                "the wall clock by which the cluster deletes old data has jumped, so nothing is deleted because of its \
                 age for 10 minutes; if a clock is wrong, correct it: `highwater doctor` names it"
            );
        }
        let stamp = stamper.stamp(exchange.received, exchange.own);
        let ahead_ms = exchange.own.millis().saturating_sub(stamp.millis());
        match (
            self.is_overruled.swap(ahead_ms != 0, Ordering::Relaxed),
            ahead_ms != 0,
        ) {
            (false, true) => warn!(
                ahead_ms,
                "the wall clock of this machine differs from the cluster's time, which the broker uses instead; \
                 `highwater doctor` compares the clocks"
            ),
            (true, false) => info!("the broker stamps by the wall clock of this machine again"),
            _ => {}
        }
    }

    /// See [`ClusterClock::awaits_second_clock`].
    pub(crate) fn awaits_second_clock(&self) -> bool {
        self.cluster.lock().awaits_second_clock(since_boot())
    }

    /// See [`ClusterClock::is_checked`]. Until then, nothing may date a segment.
    pub(crate) fn is_checked(&self) -> bool {
        self.cluster.lock().is_checked(since_boot())
    }

    /// Changes the wall clock of this broker's machine, for tests.
    pub(crate) fn jump(&self, by_ms: i64) {
        self.skew_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}
