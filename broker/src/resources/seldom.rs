//! Limits how often a lasting shortage is reported.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Something that is done at most once in so many seconds.
#[derive(Debug, Default)]
pub(crate) struct Seldom<const SECONDS: u64>(Mutex<Option<Instant>>);

impl<const SECONDS: u64> Seldom<SECONDS> {
    /// Whether to do it now.
    pub(crate) fn is_due(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|at| at.elapsed() >= Duration::from_secs(SECONDS));
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
