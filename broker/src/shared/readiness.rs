//! The progress of a start, for `/readyz`, the console and the log.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_protocol::error_code::ErrorCode;
use highwater_replica::api_error::ApiError;
use parking_lot::Mutex;

/// The phase of a broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Opening the data directory.
    #[default]
    Starting,
    /// Finding its cluster, or waiting to be admitted.
    Joining { waits_for: String },
    /// Recovering partitions.
    Recovering {
        partitions_done: usize,
        partitions_total: usize,
    },
    /// Serving clients.
    Serving,
    /// Completing the requests in flight.
    Stopping,
}

/// The current phase, which several tasks share.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    phase: Mutex<Phase>,
    /// Every request reads it, so it needs no lock. Written only while `phase` is locked.
    serves_clients: AtomicBool,
}

impl Readiness {
    /// Checks that clients are served already. They try again after this error.
    pub(crate) fn check_serves_clients(&self) -> Result<(), ApiError> {
        if self.serves_clients() {
            return Ok(());
        }
        let message = match self.phase() {
            Phase::Serving | Phase::Stopping => return Ok(()),
            Phase::Starting => "the broker is starting".to_owned(),
            Phase::Recovering { .. } => "the broker is recovering its partitions".to_owned(),
            Phase::Joining { waits_for } => format!("the broker is starting: {waits_for}"),
        };
        let code = ErrorCode::Busy;
        Err(ApiError { code, message })
    }

    pub(crate) fn set(&self, phase: Phase) {
        let serves_clients = matches!(phase, Phase::Serving | Phase::Stopping);
        let mut current = self.phase.lock();
        *current = phase;
        self.serves_clients.store(serves_clients, Ordering::Release);
    }

    /// Whether the start is complete.
    pub(crate) fn serves_clients(&self) -> bool {
        self.serves_clients.load(Ordering::Acquire)
    }

    /// Sets the text that says what the start is waiting for.
    pub(crate) fn waits_for(&self, what: &str) {
        let waits_for = what.to_owned();
        self.set(Phase::Joining { waits_for });
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase.lock().clone()
    }
}

/// How far the start of a broker is. Its text names no addresses, so strangers may see it.
#[derive(Debug, Clone, Default)]
pub struct StartProgress(pub(crate) Arc<Readiness>);

impl fmt::Display for StartProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.phase() {
            Phase::Starting => f.write_str("opening the data directory"),
            Phase::Joining { .. } => f.write_str("waiting for the other brokers of its cluster"),
            Phase::Recovering {
                partitions_done: done,
                partitions_total: total,
            } => write!(f, "recovering partitions: {done} of {total}"),
            Phase::Serving => f.write_str("serving"),
            Phase::Stopping => f.write_str("stopping"),
        }
    }
}
