//! The minimum transfer rates of a client: how fast it must send a frame that it has begun, and
//! read its responses.
//!
//! A connection holds memory while a frame arrives and while responses wait to be read. A time-out
//! without progress is not enough: one byte every ten seconds would hold the memory indefinitely.
//! So clients must keep a minimum rate. It is low while there is enough memory, and higher for a
//! connection that holds memory while others wait for it.

use std::time::{Duration, Instant};

/// A rate, and the time over which it is measured.
#[derive(Debug, Clone, Copy)]
struct Rate {
    window: Duration,
    bytes: u64,
}

impl Rate {
    const fn per_second(bytes: u64, window_seconds: u64) -> Self {
        Self {
            window: Duration::from_secs(window_seconds),
            bytes: bytes * window_seconds,
        }
    }

    /// For a connection that holds this much memory while others wait for it.
    fn turnover(held: usize) -> Self {
        let bytes = (held as u64 / TURNOVER_SECONDS).max(16 << 10);
        Self::per_second(bytes, TURNOVER_WINDOW_SECONDS)
    }
}

/// Below the rate of any usable link.
const ALWAYS: Rate = Rate::per_second(16 << 10, 30);

/// Responses are measured over a longer window, because the socket accepts data in steps of up to a
/// third of the kernel's send buffer.
const ALWAYS_FOR_RESPONSES: Rate = Rate::per_second(16 << 10, 60);

/// A connection that holds memory while others wait for it must transfer as much as it holds within this time.
const TURNOVER_SECONDS: u64 = 30;

/// The window over which that rate is measured.
const TURNOVER_WINDOW_SECONDS: u64 = 2;

/// Direction of the transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    /// The client sends a frame.
    Sending,
    /// The client reads responses.
    Receiving,
}

/// Measures a client's transfer rate in consecutive windows.
#[derive(Debug, Default)]
struct Meter {
    /// Start of the current window, and the bytes transferred before it.
    began: Option<(Instant, u64)>,
    /// The last complete window was below the rate.
    was_slow: bool,
}

impl Meter {
    fn is_slow(&mut self, moved: u64, rate: Rate, now: Instant) -> bool {
        let (since, before) = *self.began.get_or_insert((now, moved));
        let is_enough = moved - before >= rate.bytes;
        if is_enough || now.duration_since(since) >= rate.window {
            self.began = Some((now, moved));
            self.was_slow = !is_enough;
        }
        self.was_slow
    }
}

/// Checks the minimum rates of one direction of a connection.
#[derive(Debug)]
pub(crate) struct Pace {
    direction: Direction,
    always: Meter,
    while_others_wait: Meter,
}

impl Pace {
    pub(crate) fn new(direction: Direction) -> Self {
        Self {
            direction,
            always: Meter::default(),
            while_others_wait: Meter::default(),
        }
    }

    /// Restarts the measurement: the client has finished, or it waits for this broker.
    pub(crate) fn restart(&mut self) {
        *self = Self::new(self.direction);
    }

    /// Whether the client is too slow. Called while a transfer is incomplete. `moved` counts all
    /// bytes since the connection was opened; `held` is the memory that it holds, and `others_wait` says
    /// that others wait for that memory.
    pub(crate) fn is_too_slow(
        &mut self,
        moved: u64,
        held: usize,
        others_wait: bool,
        now: Instant,
    ) -> bool {
        let always = match self.direction {
            Direction::Sending => ALWAYS,
            Direction::Receiving => ALWAYS_FOR_RESPONSES,
        };
        // Measured even while no connection waits, so that a client that has been idle is closed as
        // soon as one does.
        let turnover = Rate::turnover(held);
        let is_slow_now = self.while_others_wait.is_slow(moved, turnover, now);
        (others_wait && is_slow_now) || self.always.is_slow(moved, always, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds until a client with this rate is closed; `None` after ten minutes.
    fn closed_after(
        direction: Direction,
        rate: u64,
        held: usize,
        others_wait: bool,
    ) -> Option<u64> {
        let mut pace = Pace::new(direction);
        let begin = Instant::now();
        (0..600).step_by(2).find(|second| {
            let now = begin + Duration::from_secs(*second);
            pace.is_too_slow(second * rate, held, others_wait, now)
        })
    }

    #[test]
    fn a_client_that_sends_or_receives_too_slowly_is_disconnected() {
        for direction in [Direction::Sending, Direction::Receiving] {
            assert!(closed_after(direction, 1, 1 << 20, false).is_some_and(|after| after <= 60));
            assert!(closed_after(direction, 200, 1 << 20, false).is_some_and(|after| after <= 60));
            assert_eq!(closed_after(direction, 20 << 10, 1 << 20, false), None);
        }
    }

    #[test]
    fn under_memory_pressure_clients_that_hold_more_memory_must_transfer_faster() {
        let closed = |rate, held| closed_after(Direction::Sending, rate, held, true);
        assert_eq!(closed(20 << 10, 1 << 20), Some(2));
        assert_eq!(closed(1 << 20, 64 << 20), Some(2));
        let megabit = 1_000_000 / 8;
        assert_eq!(closed(megabit, 1 << 20), None, "a batch over a slow link");
        assert_eq!(closed(20 << 10, 100 << 10), None);
    }

    #[test]
    fn idle_time_between_transfers_does_not_mark_a_client_as_too_slow() {
        let mut pace = Pace::new(Direction::Sending);
        let begin = Instant::now();
        for minute in 0..10 {
            let now = begin + Duration::from_secs(60 * minute);
            assert!(!pace.is_too_slow(0, 1 << 20, true, now));
            pace.restart();
        }
    }
}
