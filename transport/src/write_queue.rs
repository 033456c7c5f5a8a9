//! Writes to the socket from any task.
//!
//! One writer at a time owns the socket. A task that finds the socket free writes immediately,
//! without handing over to another task. Other tasks append to the queue, which the owner writes
//! after its own bytes. When the socket is full, the write task becomes the owner and waits for
//! capacity. No lock is held while the kernel copies bytes.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::stream::Outgoing;

/// Called with `true` when everything before it is written, and with `false` if that fails.
pub(crate) type Mark = Box<dyn FnOnce(bool) + Send>;

enum Item {
    Bytes(Bytes),
    Mark(Mark),
}

/// Maximum number of slices per system call.
const SLICES_MAX: usize = 64;

/// The bytes that are not written yet.
pub(crate) struct WriteQueue {
    state: Mutex<State>,
    /// Tells the write task that it owns the socket.
    blocked: Notify,
    /// When a full socket last accepted bytes again: the other end reads, however slowly.
    drained: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct State {
    /// `None` when the queue is closed, so that the peer sees the end immediately.
    socket: Option<Arc<Outgoing>>,
    items: VecDeque<Item>,
    /// Whether a task owns the socket.
    owned: bool,
    /// Whether the owner is the write task, because the socket was full.
    with_task: bool,
    /// The first write error; after it, nothing is written.
    failed: Option<io::ErrorKind>,
}

enum Progress {
    Drained,
    Blocked,
    Failed(io::Error),
}

impl WriteQueue {
    pub(crate) fn new(socket: Outgoing) -> Self {
        let state = State {
            socket: Some(Arc::new(socket)),
            ..State::default()
        };
        Self {
            state: Mutex::new(state),
            blocked: Notify::new(),
            drained: Mutex::new(None),
        }
    }

    /// Writes the frame, or queues the part that the socket does not accept. Returns `true` if the
    /// connection is broken; the caller should then wake the read task, which closes it.
    pub(crate) fn write(&self, frame: Vec<Bytes>, mark: Option<Mark>) -> bool {
        let mut mine: VecDeque<Item> = frame.into_iter().map(Item::Bytes).collect();
        mine.extend(mark.map(Item::Mark));
        let socket = {
            let mut state = self.state.lock();
            match state.socket.clone() {
                Some(socket) if state.failed.is_none() => {
                    if state.owned {
                        state.items.append(&mut mine);
                        return false;
                    }
                    state.owned = true;
                    socket
                }
                _ => {
                    drop(state);
                    // The read task completes requests with a response; marks exist only here.
                    run_marks(mine, false);
                    return true;
                }
            }
        };
        self.write_owned(&socket, mine)
    }

    /// Writes as the owner of the socket until everything is written or the socket is full.
    fn write_owned(&self, socket: &Outgoing, mut mine: VecDeque<Item>) -> bool {
        loop {
            let progress = write_some(socket, &mut mine);
            let mut state = self.state.lock();
            if state.socket.is_none() {
                drop(state);
                run_marks(mine, false);
                return true;
            }
            match progress {
                Progress::Drained if state.items.is_empty() => {
                    state.owned = false;
                    state.with_task = false;
                    return false;
                }
                Progress::Drained => std::mem::swap(&mut mine, &mut state.items),
                Progress::Blocked => {
                    mine.append(&mut state.items);
                    state.items = mine;
                    if !std::mem::replace(&mut state.with_task, true) {
                        self.blocked.notify_one();
                    }
                    return false;
                }
                Progress::Failed(error) => {
                    state.failed = Some(error.kind());
                    mine.append(&mut state.items);
                    drop(state);
                    run_marks(mine, false);
                    return true;
                }
            }
        }
    }

    /// The write task: writes what callers could not write. Ends when the queue is closed; returns
    /// `true` if the connection is broken.
    pub(crate) async fn run(&self) -> bool {
        loop {
            self.blocked.notified().await;
            loop {
                let Some(socket) = self.state.lock().socket.clone() else {
                    return false;
                };
                if !self.state.lock().with_task {
                    break;
                }
                tokio::select! {
                    ready = socket.writable() => {
                        if ready.is_err() {
                            return true;
                        }
                        *self.drained.lock() = Some(Instant::now());
                    }
                    // While this task owns the socket, only `close` notifies it.
                    () = self.blocked.notified() => continue,
                }
                let mine = std::mem::take(&mut self.state.lock().items);
                if self.write_owned(&socket, mine) {
                    return true;
                }
            }
        }
    }

    /// When a full socket last accepted bytes again.
    pub(crate) fn drained(&self) -> Option<Instant> {
        *self.drained.lock()
    }

    /// The first write error, if any.
    pub(crate) fn failure(&self) -> Option<io::ErrorKind> {
        self.state.lock().failed
    }

    /// Clears the queue and returns the marks, which the caller must run.
    pub(crate) fn close(&self) -> Vec<Mark> {
        let items = {
            let mut state = self.state.lock();
            state.socket = None;
            std::mem::take(&mut state.items)
        };
        self.blocked.notify_one();
        marks(items).collect()
    }
}

fn write_some(socket: &Outgoing, items: &mut VecDeque<Item>) -> Progress {
    let mut written = 0;
    loop {
        drop_written(items, written);
        if items.is_empty() {
            return Progress::Drained;
        }
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        for item in items.iter().take(SLICES_MAX) {
            if let Item::Bytes(bytes) = item {
                slices[count] = IoSlice::new(bytes);
                count += 1;
            }
        }
        written = match socket.try_write(&slices[..count]) {
            Ok(written) => written,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Progress::Blocked,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
            Err(error) => return Progress::Failed(error),
        };
    }
}

fn marks(items: VecDeque<Item>) -> impl Iterator<Item = Mark> {
    items.into_iter().filter_map(|item| match item {
        Item::Mark(mark) => Some(mark),
        Item::Bytes(_) => None,
    })
}

fn run_marks(items: VecDeque<Item>, written: bool) {
    marks(items).for_each(|mark| mark(written));
}

/// Removes `written` bytes from the front and runs the marks that are reached.
fn drop_written(items: &mut VecDeque<Item>, mut written: usize) {
    while let Some(front) = items.front_mut() {
        if let Item::Bytes(bytes) = front {
            if bytes.len() > written {
                bytes.advance(written);
                return;
            }
            written -= bytes.len();
        }
        if let Some(Item::Mark(mark)) = items.pop_front() {
            mark(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queued_callback_runs_once_all_bytes_before_it_are_written() {
        let reached = Arc::new(Mutex::new(Vec::new()));
        let mark = |name: u32| {
            let reached = Arc::clone(&reached);
            Item::Mark(Box::new(move |all| reached.lock().push((name, all))))
        };
        let bytes = |text: &'static str| Item::Bytes(Bytes::from_static(text.as_bytes()));
        let mut items = VecDeque::from([
            mark(0),
            bytes("abc"),
            bytes(""),
            mark(1),
            bytes("def"),
            mark(2),
        ]);
        drop_written(&mut items, 0);
        assert_eq!(*reached.lock(), [(0, true)]);
        drop_written(&mut items, 2);
        assert_eq!(reached.lock().len(), 1);
        drop_written(&mut items, 3);
        assert_eq!(*reached.lock(), [(0, true), (1, true)]);
        run_marks(items, false);
        assert_eq!(*reached.lock(), [(0, true), (1, true), (2, false)]);
    }
}
