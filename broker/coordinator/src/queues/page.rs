//! The stored form of the unfinished records among 1,024 offsets: runs of consecutive records in the same state.
//!
//! ```text
//! u8  flags       which of the fields follow; 0x40: suspect; 0x80: the wait is a back-off
//! u16 gap         0x01  offsets since the previous run, or the start of the page
//! u16 more        0x02  records after the first
//! u16 attempts    0x04  attempts that have ended
//! i64 not before  0x08  in ms since 1970
//! u32 key         0x10  its hash
//! u16, UTF-8      0x20  the record is dead, for this reason
//! ```
//!
//! Page *n* covers the offsets from 1,024 × *n* on. Entries at or after the partition's `next` are ignored. The fields are
//! big-endian. For example, the bytes `07 0028 0001 0001` in page 0 stand for the offsets 40 and 41, which are ready after one
//! attempt.
//!
//! The hash of a key is its 32-bit FNV-1a, with 0 stored as 1. A reason has at most 512 bytes. That of an expired record is
//! `(expired)` or `(compacted)`, and with `(expired N)` the record stands for *N* offsets.
//!
//! The byte `0x80` and the last `failures` of the records may follow the runs. Pages in backups and catalogs have no failures.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use highwater_cluster::moment::Moment;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{Offset, Timestamp};

use super::Time;
use super::entries::{Entry, State, Suspicion};

mod failures;

pub(super) use failures::Failures;

pub(super) const OFFSETS: u64 = 1024;

/// Longest reason of a failure, in bytes.
const REASON_BYTES_MAX: usize = 512;

const GAP: u8 = 0x01;
const MORE: u8 = 0x02;
const ATTEMPTS: u8 = 0x04;
const NOT_BEFORE: u8 = 0x08;
const KEY: u8 = 0x10;
const DEAD: u8 = 0x20;
const SUSPECT: u8 = 0x40;
const BACKING_OFF: u8 = 0x80;

/// Ends the runs. No run has these flags, because a back-off has an end.
const FAILURES: u8 = BACKING_OFF;

/// Turns the ends of waits into times that can be stored. Each field is a wall clock minus the monotonic clock, in ms.
///
/// While two clocks disagree, either may be the right one, and no wait may become shorter by being stored.
#[derive(Debug, Clone, Copy)]
pub(super) struct Calendar {
    /// For waits until a time, which were read against the time that releases. Going back by the same one returns that time,
    /// however often it is stored and loaded. This does not follow the time that releases when that alone falls back.
    dates: i64,
    /// For waits that were given as a duration. Their ends are new, so they get the time to stamp.
    durations: i64,
}

impl Calendar {
    pub(super) fn of(time: Time) -> Self {
        let lead = |wall: Timestamp| wall.millis().saturating_sub_unsigned(time.now.millis());
        Self {
            dates: lead(time.expiry.due()),
            durations: lead(time.expiry.stamp()),
        }
    }

    /// Takes the present readings of the clocks.
    pub(super) fn follow(&mut self, time: Time) {
        let present = Self::of(time);
        self.dates = self.dates.max(present.dates).min(present.durations);
        self.durations = present.durations;
    }

    /// The end of an entry's wait, in ms since 1970.
    fn end_of(self, entry: &Entry) -> i64 {
        let lead = match entry.is_dated && !entry.is_backing_off {
            true => self.dates,
            false => self.durations,
        };
        lead.saturating_add_unsigned(entry.due)
    }
}

/// What is stored of a record. Leases are not.
#[derive(PartialEq)]
struct Stored<'a> {
    attempts: u16,
    due: Option<i64>,
    key: Option<NonZeroU32>,
    dead: Option<&'a str>,
    marks: u8,
}

pub(super) fn encode(
    number: u64,
    entries: &[Entry],
    reasons: &BTreeMap<Offset, Arc<str>>,
    now: Moment,
    calendar: Calendar,
) -> Vec<u8> {
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    let stored = |entry: &Entry| {
        let waits =
            matches!(entry.state, State::Waiting | State::Blocked) && entry.due > now.millis();
        Stored {
            attempts: entry.attempts - u16::from(entry.state == State::Leased),
            due: waits.then(|| calendar.end_of(entry)),
            key: entry.key,
            dead: (entry.state == State::Dead)
                .then(|| reasons.get(&entry.offset).map_or("", |reason| reason)),
            marks: flag(entry.is_suspect(), SUSPECT)
                | flag(waits && entry.is_backing_off, BACKING_OFF),
        }
    };
    let (mut out, mut end) = (Vec::new(), number * OFFSETS);
    let mut entries = entries
        .iter()
        .filter(|entry| entry.state != State::Done)
        .peekable();
    while let Some(first) = entries.next() {
        let (run, gap, mut more) = (stored(first), (first.offset.get() - end) as u16, 0);
        end = first.offset.get() + 1;
        while entries
            .next_if(|next| next.offset.get() == end && stored(next) == run)
            .is_some()
        {
            (end, more) = (end + 1, more + 1);
        }
        let flags = out.len();
        out.put_u8(run.marks);
        for (number, flag) in [(gap, GAP), (more, MORE), (run.attempts, ATTEMPTS)] {
            if number > 0 {
                out[flags] |= flag;
                out.put_u16(number);
            }
        }
        if let Some(due) = run.due {
            out[flags] |= NOT_BEFORE;
            out.put_i64(due);
        }
        if let Some(key) = run.key {
            out[flags] |= KEY;
            out.put_u32(key.get());
        }
        if let Some(reason) = run.dead {
            out[flags] |= DEAD;
            put_text(&mut out, reason);
        }
    }
    out
}

/// Calls `each` with every record of a page and the reason of a dead one, in ascending order. Returns the length of the runs,
/// or `None` if they are malformed.
pub(super) fn decode(
    number: u64,
    page: &[u8],
    time: Time,
    mut each: impl FnMut(Entry, &str),
) -> Option<usize> {
    let base = number
        .checked_mul(OFFSETS)
        .filter(|base| *base < Offset::MAX.get())?;
    let (mut runs, mut end) = (page, 0);
    while let Some(&flags) = runs.first().filter(|flags| **flags != FAILURES) {
        runs.advance(1);
        let has = |flag: u8| flags & flag != 0;
        let mut number = |flag| {
            if has(flag) {
                runs.try_get_u16().ok()
            } else {
                Some(0)
            }
        };
        let first = end + u64::from(number(GAP)?);
        end = Some(first + 1 + u64::from(number(MORE)?)).filter(|end| *end <= OFFSETS)?;
        let mut entry = Entry {
            attempts: number(ATTEMPTS)?,
            suspicion: if has(SUSPECT) {
                Suspicion::Abandoned
            } else {
                Suspicion::Clear
            },
            is_backing_off: has(BACKING_OFF),
            is_dated: has(NOT_BEFORE),
            ..Entry::new(Offset::ZERO)
        };
        if has(NOT_BEFORE) {
            entry.wait_until(
                time.moment_of(runs.try_get_i64().ok()?).millis(),
                time.now.millis(),
            );
        }
        if has(KEY) {
            entry.key = NonZeroU32::new(runs.try_get_u32().ok()?);
        }
        let mut reason = "";
        if has(DEAD) {
            reason = get_text(&mut runs)?;
            (entry.state, entry.due) = (State::Dead, 0);
        }
        for offset in first..end {
            each(
                Entry {
                    offset: Offset::new(base + offset),
                    ..entry
                },
                reason,
            );
        }
    }
    Some(page.len() - runs.len())
}

/// A page in the format that every cluster with queues can read. A malformed one stays as it is.
pub(super) fn without_failures(page: &Bytes) -> Bytes {
    let any_time = Time {
        now: Moment::default(),
        expiry: ExpiryTime::exact(Timestamp::from_millis(0)),
    };
    page.slice(..decode(0, page, any_time, |_, _| {}).unwrap_or(page.len()))
}

/// The part of a text that a page can hold.
pub(super) fn shorten(text: &str) -> &str {
    &text[..text.floor_char_boundary(REASON_BYTES_MAX)]
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u16(text.len() as u16);
    out.put_slice(text.as_bytes());
}

fn get_text<'a>(input: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(input.try_get_u16().ok()?);
    let text = input
        .split_off(..length)
        .filter(|_| length <= REASON_BYTES_MAX)?;
    str::from_utf8(text).ok()
}
