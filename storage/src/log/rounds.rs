//! Rounds: the direct syncs of many logs at once, in place of the journal, while the disk is short of bytes
//! (`io::scheduler::route`).
//!
//! A round starts the writes of all its logs, waits for all, and syncs one file, which commits the file system's own journal for
//! all of them. Then each log gets an ordinary sync ([`crate::log::flush`]), which has little left to do. Nothing is durable before it.
//!
//! A round is cheap only if each log is written once, with all that its producers have in flight. Bytes that arrive during a round
//! make the syncs of their logs write and commit again. Producers limit their bytes in flight, so the next round waits until those
//! that were acknowledged have sent again. That brings them into step.
//!
//! One thread waits for the files of a round in turn, and a file that hangs must not stop the others. So a second one [watches](watch)
//! it, and appends take their usual ways for as long as a round is *stalled*.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::engine::background::Shared;
use crate::error::IoError;
use crate::log::Log;
use crate::mutant::{Mutant, mutate};
use crate::segment::tail::{Tail, to_usize};

/// Flush threads that hang must not stop the rounds.
const SYNCS_WAIT_MAX: Duration = Duration::from_millis(250);
/// A round is stalled if none of its operations ends in this time. A slow disk still ends one after the other.
const STALL: Duration = Duration::from_millis(500);

/// Producers may have a pace of their own, so logs wait at most twice as long as the last round took. It may have met a stall, so
/// they never wait longer than this.
const WAIT_MAX: Duration = Duration::from_millis(50);
/// When the expected bytes are there, a pause of this part of the last round suffices. The rest of a request arrives in it.
const SETTLE_PART: u32 = 16;

/// A round also writes the bytes of its logs that only the journal has, and everybody waits for that. So it stops taking such logs
/// when it has this part of the journal's size.
const JOURNAL_PART: u64 = 32;

/// The logs for the next round, each at most once.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    state: Mutex<State>,
    ready: Condvar,
    has_begun: Condvar,
    /// Counts the rounds that have begun, and the operations that they have ended.
    steps: AtomicU64,
    /// Changed under the lock.
    is_stalled: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    logs: Vec<Arc<Log>>,
    /// Of the requests for these logs.
    bytes: u64,
    /// What these logs have only in the journal.
    journaled_bytes: u64,
    requested_at: Option<Instant>,
    /// The logs of the round in flight, until its stall is noticed.
    in_flight: Option<Arc<[Arc<Log>]>>,
    last_round: Option<Round>,
    is_stopped: bool,
}

/// A round that has ended.
#[derive(Debug, Clone, Copy)]
struct Round {
    bytes: u64,
    took: Duration,
    ended: Instant,
}

impl State {
    /// Whether the producers have sent again what the last round acknowledged. Requests differ a little in size.
    fn has_expected_bytes(&self) -> bool {
        self.last_round
            .is_none_or(|last| self.bytes >= last.bytes - last.bytes / 8)
    }

    /// When the next round begins, unless another request arrives before. `None` means at once.
    fn due(&self) -> Option<Instant> {
        let last = self.last_round.filter(|_| !self.is_stopped)?;
        let mut pause = last.took.min(WAIT_MAX / 2);
        if self.has_expected_bytes() {
            pause /= SETTLE_PART;
        }
        let quiet_since = last.ended.max(self.requested_at?);
        Some((quiet_since + pause).min(last.ended + WAIT_MAX.min(2 * last.took)))
    }
}

impl Rounds {
    /// Whether a request would wait for a file that hangs.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// Whether the next round can take a log that has so many bytes only in the journal. If so, it counts them.
    pub(crate) fn admits(&self, log: &Log, journaled_bytes: u64) -> bool {
        if journaled_bytes == 0 || log.jobs.round.is_requested() {
            return true;
        }
        let mut state = self.state.lock();
        let has_room = state.journaled_bytes < log.shared.journal.bytes() / JOURNAL_PART;
        if has_room {
            state.journaled_bytes += journaled_bytes;
        }
        has_room
    }

    /// Asks for a sync of a log in the next round. No earlier request has asked for these bytes.
    pub(crate) fn request(&self, log: &Log, new_bytes: u64) {
        let mut state = self.state.lock();
        let before = (state.logs.is_empty(), state.has_expected_bytes());
        state.bytes += new_bytes;
        state.requested_at = Some(Instant::now());
        // After the queue has stopped, no thread would take the log out again.
        if log.jobs.round.request() && !state.is_stopped {
            state.logs.extend(log.me.upgrade());
        }
        let wakes = before != (state.logs.is_empty(), state.has_expected_bytes());
        drop(state);
        if wakes {
            self.ready.notify_one();
        }
    }

    /// Waits until a round is due. Returns `false` when the queue is stopped and empty.
    pub(crate) fn wait(&self) -> bool {
        let mut state = self.state.lock();
        let is_idle = |state: &mut State| state.logs.is_empty() && !state.is_stopped;
        self.ready.wait_while(&mut state, is_idle);
        while let Some(due) = state.due().filter(|due| Instant::now() < *due) {
            self.ready.wait_until(&mut state, due);
        }
        !state.logs.is_empty()
    }

    /// Takes the queued logs, and the bytes that were requested for them.
    fn take(&self) -> (Vec<Arc<Log>>, u64) {
        let mut state = self.state.lock();
        for log in &state.logs {
            // Cleared before the log end is read: a later request needs another round.
            log.jobs.round.take();
        }
        state.journaled_bytes = 0;
        let logs = std::mem::take(&mut state.logs);
        (logs, std::mem::take(&mut state.bytes))
    }

    fn begin(&self, logs: &Arc<[Arc<Log>]>) {
        self.step();
        self.state.lock().in_flight = Some(Arc::clone(logs));
        self.has_begun.notify_one();
    }

    fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    fn end(&self, round: Round) {
        let mut state = self.state.lock();
        (state.in_flight, state.last_round) = (None, Some(round));
        self.is_stalled.store(false, Ordering::Relaxed);
    }

    /// Waits until a round is stalled, and returns its logs. While that lasts, it returns no logs at intervals, because a request may
    /// just have missed the news. Returns `None` when the queue is stopped.
    fn wait_for_stall(&self) -> Option<Arc<[Arc<Log>]>> {
        let is_running = |state: &State| state.in_flight.is_some() || self.is_stalled();
        let mut state = self.state.lock();
        loop {
            let is_idle = |state: &mut State| !is_running(state) && !state.is_stopped;
            self.has_begun.wait_while(&mut state, is_idle);
            let steps = self.steps.load(Ordering::Relaxed);
            self.has_begun
                .wait_while_for(&mut state, |state| !state.is_stopped, STALL);
            if state.is_stopped {
                return None;
            }
            if is_running(&state) && steps == self.steps.load(Ordering::Relaxed) {
                self.is_stalled.store(true, Ordering::Relaxed);
                return Some(state.in_flight.take().unwrap_or_default());
            }
        }
    }

    /// Lets the threads end. The queued logs are written first, unless they are discarded. An orderly close syncs them.
    pub(crate) fn stop(&self, discard: bool) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        if discard {
            state.logs.clear();
        }
        self.ready.notify_all();
        self.has_begun.notify_all();
    }
}

/// Background task: syncs the queued logs. Returns whether there were any.
pub(crate) fn run(shared: &Shared) -> bool {
    let began = Instant::now();
    let (logs, bytes) = shared.rounds.take();
    if logs.is_empty() {
        return false;
    }
    let logs = Arc::from(logs);
    shared.rounds.begin(&logs);
    let mut permit = shared.scheduler.round(bytes);
    let started = logs.iter().filter_map(Write::start);
    let writes: Vec<_> = started.inspect(|_| shared.rounds.step()).collect();
    for write in &writes {
        write.wait(Tail::await_write_out);
        shared.rounds.step();
    }
    if let Some(last) = writes.last() {
        last.wait(Tail::sync);
    }
    shared.counters.on_sync(0, began.elapsed());
    // The syncs cover late bytes anyway. If all of their logs are synced, late producers are in step afterwards.
    let (late_logs, late_bytes) = shared.rounds.take();
    // On the flush threads, because each may still wait for the disk's cache, or for a lock of its log.
    for log in logs.iter().chain(&late_logs) {
        log.request_flush();
    }
    if shared.has_threads() {
        shared.flush.wait_until_taken(SYNCS_WAIT_MAX);
    }
    (permit.bytes, permit.late_bytes) = (bytes + late_bytes, late_bytes);
    shared.rounds.end(Round {
        bytes: permit.bytes,
        took: began.elapsed(),
        ended: Instant::now(),
    });
    true
}

/// Background task: gives ordinary syncs to the logs that wait for a stalled round, until the queue is stopped.
pub(crate) fn watch(shared: &Shared) {
    while let Some(stalled) = shared.rounds.wait_for_stall() {
        let (queued, _) = shared.rounds.take();
        for log in stalled.iter().chain(&queued) {
            log.request_flush();
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl crate::Engine {
    /// Chooses between rounds and the journal in an engine without threads, which measures nothing.
    pub fn use_rounds(&self, uses_rounds: bool) {
        self.shared.scheduler.use_rounds(uses_rounds);
    }
}

/// The unsynced bytes of a log's active segment, on their way to the disk.
struct Write {
    log: Arc<Log>,
    tail: Arc<Tail>,
    range: Range<usize>,
}

impl Write {
    fn start(log: &Arc<Log>) -> Option<Self> {
        let writer = log.writer.lock();
        let active = writer.active.as_ref()?;
        let (tail, range) = (Arc::clone(&active.tail), active.unsynced());
        drop(writer);
        let range = to_usize(range.start)..to_usize(range.end);
        if range.is_empty() {
            return None;
        }
        tail.start_write_out(&range);
        let log = Arc::clone(log);
        Some(Self { log, tail, range })
    }

    /// The kernel reports a failed write only once. So a wait for it excludes the log's syncs, and fails like one.
    fn wait(&self, wait: fn(&Tail, Range<usize>) -> io::Result<()>) {
        let Some(mut data) = self.log.data.try_lock() else {
            return;
        };
        let written = wait(&self.tail, self.range.clone());
        if let Err(error) = mutate!(written, RoundDropsError => Ok(())) {
            let error = IoError::on("sync a segment in", self.log.dir())(error);
            self.log.sync_failed(&mut data, error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Rounds {
        /// Asks for these logs in the same round.
        pub(crate) fn request_together(&self, logs: &[&Arc<Log>]) {
            self.state.lock().logs.extend(logs.iter().copied().cloned());
            self.ready.notify_one();
        }
    }

    #[test]
    fn a_round_waits_while_acknowledged_producers_send_again_but_not_for_ever() {
        let (ended, ms) = (Instant::now(), Duration::from_millis);
        // The last round's time, the bytes since then, the last request, and the start of the next round.
        for (took, bytes, requested, expected) in [
            (16, 100, 0, 16),
            (16, 100, 10, 26),
            (16, 900, 10, 11),
            (16, 100, 30, 32),
            (16, 100, 9000, 32),
            (9000, 100, 0, 25),
            (9000, 100, 40, 50),
        ] {
            let mut state = State {
                bytes,
                requested_at: Some(ended + ms(requested)),
                last_round: Some(Round {
                    bytes: 1000,
                    took: ms(took),
                    ended,
                }),
                ..State::default()
            };
            assert_eq!(state.due(), Some(ended + ms(expected)));
            state.is_stopped = true;
            assert_eq!(state.due(), None);
        }
    }
}
