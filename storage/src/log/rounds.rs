//! Rounds: the direct syncs of many logs at once, in place of the journal, while the disk is short of bytes
//! (`io::scheduler::route`).
//!
//! A round starts the writes of all its logs, waits for all, and syncs one file, which commits the file system's own journal for
//! all of them. Then each log gets an ordinary sync ([`crate::log::flush`]), which has little left to do. Nothing is durable before it.
//!
//! A round is cheap only if each log is written once, with all that its producers have in flight. Their bytes in flight are limited,
//! so two rules bring them into step:
//!
//! - Requests that arrive during a round join it in another *pass*, until the producers can send no more. Otherwise each sync would
//!   find new bytes and commit them by itself, and the acknowledgements would be spread out.
//! - The next round waits a moment for the acknowledged producers to send again.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::engine::background::Shared;
use crate::error::IoError;
use crate::log::Log;
use crate::mutant::{Mutant, mutate};
use crate::segment::tail::{Tail, to_usize};

/// Producers without a limit must not prolong a round for ever.
const PASSES_MAX: usize = 3;

/// Flush threads that hang must not stop the rounds.
const SYNCS_WAIT_MAX: Duration = Duration::from_millis(250);

/// The next round waits for at most this part of the time that the last one took.
const WAIT_PART: u32 = 2;
/// A round that has met a stall of the disk must not delay the next one in proportion.
const WAIT_MAX: Duration = Duration::from_millis(25);

/// The logs for the next round, each at most once.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    state: Mutex<State>,
    ready: Condvar,
}

#[derive(Debug, Default)]
struct State {
    logs: Vec<Arc<Log>>,
    /// Of the requests since the last round began.
    bytes: u64,
    /// The next round begins with so many bytes, or else at `due`.
    expected_bytes: u64,
    due: Option<Instant>,
    is_stopped: bool,
}

impl Rounds {
    /// Asks for a sync of a log in the next round. No earlier request has asked for these bytes.
    pub(crate) fn request(&self, log: &Log, new_bytes: u64) {
        let mut state = self.state.lock();
        state.bytes += new_bytes;
        // After the queue has stopped, no thread would take the log out again.
        if log.jobs.round.request() && !state.is_stopped {
            state.logs.extend(log.me.upgrade());
        }
        let wakes = state.logs.len() == 1 || state.bytes >= state.expected_bytes;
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
        if let Some(due) = state.due {
            let is_early =
                |state: &mut State| state.bytes < state.expected_bytes && !state.is_stopped;
            self.ready.wait_while_until(&mut state, is_early, due);
        }
        !state.logs.is_empty()
    }

    /// Takes the logs of a round, and the bytes that were requested for them.
    fn take(&self) -> (Vec<Arc<Log>>, u64) {
        let mut state = self.state.lock();
        for log in &state.logs {
            // Cleared before the log end is read: a later request needs another round.
            log.jobs.round.take();
        }
        let logs = std::mem::take(&mut state.logs);
        (logs, std::mem::take(&mut state.bytes))
    }

    /// A round is about to acknowledge so many bytes.
    fn expect(&self, bytes: u64) {
        let mut state = self.state.lock();
        // Requests differ a little in size.
        state.expected_bytes = state.bytes + bytes - bytes / 8;
    }

    fn on_ended(&self, took: Duration) {
        self.state.lock().due = Some(Instant::now() + WAIT_MAX.min(took / WAIT_PART));
    }

    /// Lets the thread end. It writes the queued logs first, unless they are discarded. An orderly close syncs them.
    pub(crate) fn stop(&self, discard: bool) {
        let mut state = self.state.lock();
        state.is_stopped = true;
        if discard {
            state.logs.clear();
        }
        self.ready.notify_all();
    }
}

/// Background task: syncs the queued logs. Returns whether there were any.
pub(crate) fn run(shared: &Shared) -> bool {
    let began = Instant::now();
    let (mut logs, mut bytes) = shared.rounds.take();
    if logs.is_empty() {
        return false;
    }
    let mut permit = shared.scheduler.round(bytes);
    let mut last = write_all(&logs);
    for _ in 1..PASSES_MAX {
        let (more, more_bytes) = shared.rounds.take();
        last = write_all(&more).or(last);
        logs.extend(more);
        bytes += more_bytes;
    }
    if let Some(last) = last {
        last.wait(Tail::sync);
    }
    shared.counters.on_sync(0, began.elapsed());
    shared.rounds.expect(bytes);
    // On the flush threads, because each may still wait for the disk's cache, or for a lock of its log.
    logs.iter().for_each(|log| log.request_flush());
    if shared.has_threads() {
        shared.flush.wait_until_taken(SYNCS_WAIT_MAX);
    }
    permit.bytes = bytes;
    shared.rounds.on_ended(began.elapsed());
    true
}

/// One pass: starts the writes of all logs, and waits for them. Returns the last.
fn write_all(logs: &[Arc<Log>]) -> Option<Write> {
    let mut writes: Vec<_> = logs.iter().filter_map(Write::start).collect();
    for write in &writes {
        write.wait(Tail::await_write_out);
    }
    writes.pop()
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
