//! The audit log: logins, denials and changes, each with its principal.
//!
//! No request waits for a disk: a thread writes the lines. Changes have a queue of their own, so that a flood of denials
//! cannot push them out. Other events are counted, and equal ones are written once a minute; that bounds the memory and the
//! lines that a stranger can cause.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use highwater_config::{AuditConfig, BrokerConfig, SecurityMode, Switch};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::principal::Principal;
use highwater_replica::api_error::ApiError;
use parking_lot::{Condvar, Mutex, MutexGuard};
use serde::Serialize;

use crate::auth::caller::Caller;
use crate::resources::clock::Clock;
use crate::telemetry::metrics::Metrics;

/// The reason of a denial for a client without a valid login.
pub(crate) const NOT_LOGGED_IN: &str = "not logged in";
/// The reason of a denial for a peer without the certificate of a member, or with that of another one.
pub(crate) const NOT_THIS_NODE: &str = "not this node";

/// Equal events are counted for this time.
const WINDOW: Duration = Duration::from_secs(60);

/// Maximum number of different events that are counted. In the second half, events lose their resource and reason.
const COUNTED_MAX: usize = 10_000;

/// The detail of a counted event is cut to this length.
const DETAIL_BYTES_MAX: usize = 512;

/// Maximum bytes of changes that wait to be written.
const QUEUED_BYTES_MAX: usize = 8 << 20;

/// Interval at which the thread writes counted events, and tries again after an error.
const TICK: Duration = Duration::from_millis(200);

/// The decision about a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Allowed,
    Refused,
    /// Allowed only because the mode is `permissive`.
    WouldRefuse,
}

/// The content of a line. It never has records, passwords, keys or tokens.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize)]
pub(crate) struct Event {
    pub(crate) principal: String,
    /// Without the port, which would make equal events differ.
    pub(crate) address: Option<IpAddr>,
    pub(crate) api: &'static str,
    pub(crate) outcome: Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) operation: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resource: Option<String>,
    /// The rule that has decided, or another reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) detail: Option<String>,
}

impl Event {
    pub(crate) fn new(
        caller: &Caller,
        address: Option<SocketAddr>,
        api: &'static str,
        outcome: Outcome,
    ) -> Self {
        Self {
            principal: match caller.is_local_administrator {
                true => "admin.token".to_owned(),
                false => caller.principal.to_string(),
            },
            address: address.map(|address| address.ip().to_canonical()),
            api,
            outcome,
            operation: None,
            resource: None,
            reason: None,
            detail: None,
        }
    }

    fn write(&self, time_ms: i64, count: u64, out: &mut Vec<u8>) {
        #[derive(Serialize)]
        struct Line<'a> {
            time_ms: i64,
            #[serde(flatten)]
            event: &'a Event,
            count: u64,
        }
        // Cannot fail: memory accepts everything, and all keys are strings.
        let _ = serde_json::to_writer(
            &mut *out,
            &Line {
                time_ms,
                event: self,
                count,
            },
        );
        out.push(b'\n');
    }
}

/// The occurrences of an event that have no line yet.
#[derive(Debug)]
struct Tally {
    count: u64,
    last_ms: i64,
    /// When the last line was written.
    written: Option<Instant>,
}

#[derive(Debug, Default)]
struct Backlog {
    changes: Vec<u8>,
    counted: HashMap<Event, Tally>,
    /// The last write has failed.
    is_failing: bool,
    is_closed: bool,
}

impl Backlog {
    /// Returns false if there is no capacity.
    fn count(&mut self, mut event: Event, now_ms: i64) -> bool {
        if self.counted.len() >= COUNTED_MAX / 2 && !self.counted.contains_key(&event) {
            (event.resource, event.reason, event.detail) = (None, None, None);
            if self.counted.len() >= COUNTED_MAX && !self.counted.contains_key(&event) {
                return false;
            }
        }
        let first = Tally {
            count: 0,
            last_ms: now_ms,
            written: None,
        };
        let tally = self.counted.entry(event).or_insert(first);
        (tally.count, tally.last_ms) = (tally.count + 1, now_ms);
        true
    }

    /// Moves the lines that are due to `out`.
    fn take(&mut self, now: Instant, out: &mut Vec<u8>) {
        out.append(&mut self.changes);
        let is_closed = self.is_closed;
        self.counted.retain(|event, tally| {
            if !is_closed && tally.written.is_some_and(|written| now - written < WINDOW) {
                return true;
            }
            let count = std::mem::take(&mut tally.count);
            if count > 0 {
                event.write(tally.last_ms, count, out);
                tally.written = Some(now);
            }
            count > 0
        });
    }
}

#[derive(Debug, Default)]
struct Mailbox {
    backlog: Mutex<Backlog>,
    wake: Condvar,
}

/// The audit log of a broker. Dropping it writes what is left.
#[derive(Debug)]
pub(crate) struct Audit {
    config: AuditConfig,
    clock: Arc<Clock>,
    metrics: Arc<Metrics>,
    mailbox: Arc<Mailbox>,
    /// `None` in the mode `off`, in which nothing is recorded.
    writer: Option<JoinHandle<()>>,
}

impl Audit {
    /// Fails if the file cannot be opened.
    pub(crate) fn start(
        config: &BrokerConfig,
        clock: Arc<Clock>,
        metrics: Arc<Metrics>,
    ) -> io::Result<Self> {
        let mailbox = Arc::new(Mailbox::default());
        let mut writer = None;
        if config.security_mode() != SecurityMode::Off {
            let (file, mailbox) = (config.audit.file.clone(), Arc::clone(&mailbox));
            file.as_deref().map(open).transpose()?;
            let thread = std::thread::Builder::new().name("audit".to_owned());
            writer = Some(thread.spawn(move || write_until_closed(&mailbox, file.as_ref()))?);
        }
        Ok(Self {
            config: config.audit.clone(),
            clock,
            metrics,
            mailbox,
            writer,
        })
    }

    /// Whether allowed operations that change nothing are recorded, too.
    pub(crate) fn records_all(&self) -> bool {
        self.config.records_all == Switch::On
    }

    /// Records an event that clients can repeat at will.
    pub(crate) fn count(&self, mut event: Event) {
        event.detail = event
            .detail
            .map(|detail| detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)].to_owned());
        let now_ms = self.clock.of_machine().millis();
        if self.writer.is_none() {
            return;
        }
        let mut backlog = self.mailbox.backlog.lock();
        // The writer has a timer only while something is counted.
        if backlog.counted.is_empty() {
            self.mailbox.wake.notify_one();
        }
        if !backlog.count(event, now_ms) {
            self.metrics.access().audit_dropped();
        }
    }

    /// Records the principal that the certificate of a new connection names, if there is one.
    pub(crate) fn login_by_certificate(&self, caller: &Caller, address: SocketAddr) {
        if caller.principal != Principal::Anonymous {
            self.count(Event {
                detail: Some("certificate".to_owned()),
                ..Event::new(caller, Some(address), "Authenticate", Outcome::Allowed)
            });
        }
    }

    /// Whether the last attempt to write lines has failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.mailbox.backlog.lock().is_failing
    }

    /// With `audit.required`, refuses a change while lines cannot be written.
    pub(crate) fn check_writable(&self) -> Result<(), ApiError> {
        let backlog = self.mailbox.backlog.lock();
        let is_stuck = backlog.is_failing || backlog.changes.len() > QUEUED_BYTES_MAX;
        if is_stuck && self.config.is_required == Switch::On {
            return Err(ApiError {
                code: ErrorCode::Busy,
                message: "the audit log cannot be written, and audit.required is on; see the broker's log".to_owned(),
            });
        }
        Ok(())
    }

    /// Records a change that is about to be made.
    pub(crate) fn change(&self, event: &Event) {
        if self.writer.is_none() {
            return;
        }
        let mut line = Vec::new();
        event.write(self.clock.of_machine().millis(), 1, &mut line);
        let mut backlog = self.mailbox.backlog.lock();
        let is_full = backlog.changes.len() > QUEUED_BYTES_MAX;
        match is_full {
            true => self.metrics.access().audit_dropped(),
            false => backlog.changes.append(&mut line),
        }
        self.mailbox.wake.notify_one();
    }
}

impl Drop for Audit {
    fn drop(&mut self) {
        self.mailbox.backlog.lock().is_closed = true;
        self.mailbox.wake.notify_one();
        if let Some(writer) = self.writer.take() {
            // A panic of the thread has been reported.
            let _ = writer.join();
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
}

/// Writes the lines, and removes from `lines` what was written.
fn write(file: Option<&PathBuf>, lines: &mut Vec<u8>) -> io::Result<()> {
    let Some(path) = file else {
        for line in String::from_utf8_lossy(&std::mem::take(lines)).lines() {
            tracing::info!(target: "highwater::audit", "{line}");
        }
        return Ok(());
    };
    let mut file = open(path)?;
    while !lines.is_empty() {
        // After a full disk, the next attempt goes on in the middle of the line.
        match file.write(lines)? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => drop(lines.drain(..written)),
        }
    }
    Ok(())
}

fn write_until_closed(mailbox: &Mailbox, file: Option<&PathBuf>) {
    let mut lines = Vec::new();
    let mut backlog = mailbox.backlog.lock();
    loop {
        let is_closed = backlog.is_closed;
        // Lines that could not be written are kept, and the others wait where their number is bounded.
        if lines.is_empty() || is_closed {
            backlog.take(Instant::now(), &mut lines);
        }
        if !lines.is_empty() {
            let written = MutexGuard::unlocked(&mut backlog, || write(file, &mut lines));
            if let Err(error) = &written
                && !backlog.is_failing
            {
                tracing::error!(%error, ?file, "cannot write the audit log");
            }
            backlog.is_failing = written.is_err();
        }
        if is_closed {
            return;
        }
        if backlog.is_closed || !(backlog.is_failing || backlog.changes.is_empty()) {
            continue;
        }
        if backlog.is_failing || !backlog.counted.is_empty() {
            mailbox.wake.wait_for(&mut backlog, TICK);
        } else {
            mailbox.wake.wait(&mut backlog);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn denial(topic: usize) -> Event {
        Event {
            resource: Some(format!("Topic:{topic}")),
            ..Event::new(&Caller::default(), None, "Produce", Outcome::Refused)
        }
    }

    fn counts(backlog: &mut Backlog, now: Instant) -> Vec<u64> {
        let mut out = Vec::new();
        backlog.take(now, &mut out);
        let lines = serde_json::Deserializer::from_slice(&out).into_iter::<Value>();
        lines
            .map(|line| line.unwrap()["count"].as_u64().unwrap())
            .collect()
    }

    #[test]
    fn identical_denials_are_aggregated_into_one_audit_entry_per_minute() {
        let (mut backlog, start) = (Backlog::default(), Instant::now());
        backlog.count(denial(0), 0);
        assert_eq!(counts(&mut backlog, start), [1]);
        (0..500).for_each(|_| assert!(backlog.count(denial(0), 0)));
        assert!(counts(&mut backlog, start + WINDOW / 2).is_empty());
        assert_eq!(counts(&mut backlog, start + WINDOW), [500]);
        assert!(counts(&mut backlog, start + WINDOW * 2).is_empty());
        assert!(backlog.counted.is_empty());
    }

    #[test]
    fn the_audit_backlog_stays_bounded_under_a_flood_of_distinct_denials() {
        let mut backlog = Backlog::default();
        (0..3 * COUNTED_MAX).for_each(|topic| assert!(backlog.count(denial(topic), 0)));
        let written = counts(&mut backlog, Instant::now());
        assert_eq!(written.len(), COUNTED_MAX / 2 + 1);
        assert_eq!(written.iter().sum::<u64>(), 3 * COUNTED_MAX as u64);
        let stranger = |number: usize| Event {
            principal: number.to_string(),
            ..denial(0)
        };
        assert!(!(0..COUNTED_MAX).all(|number| backlog.count(stranger(number), 0)));
        assert_eq!(backlog.counted.len(), COUNTED_MAX);
    }
}
