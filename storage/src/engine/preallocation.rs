//! Limits the disk space that all logs together allocate ahead, and takes it back when the disk fills.
//!
//! The engine does not measure the disk: its owner calls [`fit_to_space`]. Until then there is no limit.
//!
//! The *spare space* is the free space above `storage.min.free.bytes`. It limits the space that holds no data:
//!
//! | space | limit | given back |
//! |---|---|---|
//! | ends of open segments, prepared segments | a sixteenth of the spare space | near the limit, and when an append finds no space |
//! | the journal | a sixteenth of the spare space when it begins | when it exceeds an eighth of the spare space |
//! | the end of the metadata log | 1 MiB for each open file, beside its share | at a start |
//!
//! Near the limit, each file is cut to its even share. A cut holds the log's lock `writer` and ends at a page after the published
//! end, so no access to the map meets it.
//!
//! If there is no space for a whole step, a log allocates only what the append needs. If that fails too, all logs give back what
//! they hold ahead, and the append is repeated once. Only then does it fail with `DiskFull`, and appends nothing. A full disk
//! does not take the log offline: reads and syncs go on, and the next append tries again.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::data_dir::layout::SegmentFileKind;
use crate::engine::Engine;
use crate::error::IoError;
use crate::log::{Log, Writer};

/// The logs hold at most this fraction of the spare space ahead. The controller's planners leave as much free.
const SPACE_PART: u64 = 16;

/// A journal ends when it is larger than this fraction of the spare space.
const JOURNAL_PART: u64 = 8;

/// The metadata log may always hold this much ahead: deleting a topic on a full disk needs it.
pub(crate) const METADATA_RESERVE_BYTES: u64 = 1 << 20;

/// The longest wait for the writer of another log, which may itself be waiting for the caller's.
const WRITER_WAIT: Duration = Duration::from_millis(20);

/// The space that the logs of an engine may hold ahead.
#[derive(Debug)]
pub(crate) struct Allowance {
    limit: AtomicU64,
    /// The sum and the number of all shares.
    held: AtomicU64,
    shares: AtomicU64,
    logs: Mutex<Vec<Weak<Log>>>,
}

impl Allowance {
    pub(crate) fn unlimited() -> Arc<Self> {
        Arc::new(Self {
            limit: AtomicU64::new(u64::MAX),
            held: AtomicU64::new(0),
            shares: AtomicU64::new(0),
            logs: Mutex::default(),
        })
    }

    pub(crate) fn register(&self, log: &Arc<Log>) {
        let mut logs = self.logs.lock();
        if logs.len() == logs.capacity() {
            logs.retain(|log| log.strong_count() > 0);
        }
        logs.push(Arc::downgrade(log));
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    fn held(&self) -> u64 {
        self.held.load(Ordering::Relaxed)
    }

    /// A quarter of the limit is divided evenly, so that idle logs cannot starve the others.
    pub(crate) fn even_share(&self) -> u64 {
        self.limit() / 4 / self.shares.load(Ordering::Relaxed).max(1)
    }

    /// Leaves each file at most `kept` bytes ahead. The caller holds the writer of `except`.
    fn take_back(&self, kept: u64, except: Option<&Weak<Log>>) {
        let mut logs = self.logs.lock().clone();
        logs.retain(|log| except.is_none_or(|except| !log.ptr_eq(except)));
        for log in logs.iter().filter_map(Weak::upgrade) {
            if let Some(mut writer) = log.writer.try_lock_for(WRITER_WAIT) {
                give_back(&log, &mut writer, kept);
            }
        }
    }
}

/// What one file held ahead when its size last changed. Appends do not lower it, so they touch no shared counter.
#[derive(Debug)]
pub(crate) struct Share {
    allowance: Arc<Allowance>,
    bytes: Mutex<u64>,
}

impl Share {
    pub(crate) fn new(allowance: &Arc<Allowance>) -> Self {
        allowance.shares.fetch_add(1, Ordering::Relaxed);
        Self {
            allowance: Arc::clone(allowance),
            bytes: Mutex::new(0),
        }
    }

    /// The most that the file may hold now. Half of the limit goes to those who ask first, so that a few busy logs among
    /// many idle ones take large steps.
    pub(crate) fn most(&self) -> u64 {
        let all = &self.allowance;
        let (limit, others) = (all.limit(), all.held().saturating_sub(*self.bytes.lock()));
        let most = all.even_share().max((limit / 2).saturating_sub(others) / 4);
        most.min(limit.saturating_sub(others))
    }

    pub(crate) fn set(&self, bytes: u64) {
        let mut own = self.bytes.lock();
        // The addition wraps around too.
        let change = bytes.wrapping_sub(std::mem::replace(&mut *own, bytes));
        self.allowance.held.fetch_add(change, Ordering::Relaxed);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
        self.allowance.shares.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Space that recovery has left after the last batch of a log.
#[derive(Debug)]
pub(crate) struct KeptZeros {
    pub(crate) path: PathBuf,
    pub(crate) position: u64,
    pub(crate) bytes: u64,
    pub(crate) _share: Share,
}

/// Tells the engine how many more bytes may be written to its disk. Call this about once a second, on a thread that may
/// block. Returns whether space was given back, so that the measurement is out of date.
pub fn fit_to_space(engine: &Engine, space_bytes: u64) -> bool {
    let (allowance, limit) = (&engine.shared.allowance, space_bytes / SPACE_PART);
    allowance.limit.store(limit, Ordering::Relaxed);
    // The first half and the even shares make three quarters, so nothing is cut while spare space and logs stay the same.
    let is_exceeded = allowance.held() > limit - limit / 8;
    if is_exceeded {
        allowance.take_back(allowance.even_share(), None);
    }
    engine.end_journal_above(space_bytes / JOURNAL_PART) || is_exceeded
}

/// An append has found the disk full: all logs give back what they hold ahead.
pub(crate) fn take_back_all(log: &Log, writer: &mut Writer) {
    let allowance = &log.shared.allowance;
    if allowance.held() > 0 {
        give_back(log, writer, 0);
        allowance.take_back(0, Some(&log.me));
    }
}

/// Leaves each file of this log at most `kept` bytes ahead.
fn give_back(log: &Log, writer: &mut Writer, kept: u64) {
    free_kept_zeros(log, writer, kept);
    let list = log.segments.list();
    let open = list.iter().rev().map_while(|segment| {
        let tail = segment.tail()?;
        Some((tail, segment.path(SegmentFileKind::Log)))
    });
    let open: Vec<_> = open.collect();
    let prepared = writer.prepared.iter().map(|next| (&next.tail, &next.path));
    for (tail, path) in open
        .iter()
        .map(|(tail, path)| (&**tail, path))
        .chain(prepared)
    {
        if !log.health.is_online() {
            // Its files may be another log's by now. They count as used space.
            tail.share.set(0);
        } else if let Err(error) = tail.give_back(path, kept) {
            tracing::debug!(%error, "cannot free space that was allocated ahead");
        }
    }
}

/// Frees the zeros that recovery has left, if they are more than `kept`.
pub(crate) fn free_kept_zeros(log: &Log, writer: &mut Writer, kept: u64) {
    let zeros = writer.kept_zeros.take_if(|zeros| zeros.bytes > kept);
    let Some(zeros) = zeros.filter(|_| log.health.is_online()) else {
        return;
    };
    let cut = log.shared.disk().open(&zeros.path).and_then(|file| {
        // A truncation may have shortened the file.
        if file.size()? > zeros.position {
            file.set_len(zeros.position)?;
        }
        Ok(())
    });
    if let Err(error) = cut.map_err(IoError::on("cut", &zeros.path)) {
        tracing::debug!(%error, "cannot free space that was allocated ahead");
    }
}
