//! The tasks of a connection: one reads, the other writes what callers could not write immediately.

use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::codec::Decoder;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{decode_error_message, decode_response_header};
use highwater_protocol::hold_notice;
use highwater_protocol::ids::CorrelationId;
use highwater_protocol::messages::{DescribeClusterRequest, MetadataRequest};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Instant, sleep_until};
use tracing::debug;

use crate::connection::{Completion, Inner, ResponseBody};
use crate::receiver::Receiver;
use crate::silence::{ASK_AFTER, Seen, Silence, SilenceAction};
use crate::spin::Activity;
use crate::stream::Incoming;

/// A busy connection checks its deadlines after this number of responses.
const RESPONSES_PER_LOOK: u32 = 256;

/// How long the thread waits awake for the next response: about one round trip over loopback.
const SPIN: Duration = Duration::from_micros(100);

/// Completes the pending requests when the read task ends, also when its runtime is shut down.
struct Guard(Arc<Inner>);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.end("its runtime was shut down");
    }
}

/// Starts the tasks of a connection.
pub(crate) fn spawn(inner: &Arc<Inner>, incoming: Incoming, receiver: Receiver, spins: bool) {
    let guard = Guard(Arc::clone(inner));
    let spins = spins && can_gain_by_spinning();
    tokio::spawn(async move {
        let activity = Activity::default();
        let reason = tokio::select! {
            biased;
            reason = run(&guard.0, incoming, receiver, spins.then_some(&activity)) => reason,
            never = activity.spin(SPIN), if spins => never,
        };
        debug!(address = %guard.0.address(), reason, "connection ended");
        guard.0.end(&reason);
    });
    let writer = Arc::clone(inner);
    tokio::spawn(async move {
        if writer.writes.run().await {
            writer.wake.notify_one();
        }
    });
}

/// On a single core the broker cannot respond during a spin. In a runtime with several threads, another one may sleep on
/// the socket, and would have to be woken all the same.
fn can_gain_by_spinning() -> bool {
    static CORES: LazyLock<usize> =
        LazyLock::new(|| available_parallelism().map_or(1, usize::from));
    Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread && *CORES > 1
}

/// Receives until the connection ends; returns the reason.
async fn run(
    inner: &Inner,
    mut incoming: Incoming,
    mut receiver: Receiver,
    activity: Option<&Activity>,
) -> String {
    let sleep = sleep_until(Instant::now());
    tokio::pin!(sleep);
    let mut watches = false;
    let mut responses = 0_u32;
    let mut silence = Silence::new(inner.silence_max, Instant::now());
    loop {
        let note = |_| *inner.received.lock() = Instant::now();
        tokio::select! {
            biased;
            frame = receiver.next_frame(&mut incoming, note) => {
                let frame = frame.map_err(|error| error.to_string());
                if let Err(reason) = frame.and_then(|frame| on_frame(inner, frame)) {
                    return reason;
                }
                // With more requests in flight, no caller waits for the wake-up.
                if let Some(activity) = activity.filter(|_| inner.pending.is_empty()) {
                    activity.note();
                }
                responses = responses.wrapping_add(1);
                if !responses.is_multiple_of(RESPONSES_PER_LOOK) {
                    continue;
                }
            }
            () = inner.wake.notified() => {
                if let Some(kind) = inner.writes.failure() {
                    return format!("writing failed: {kind}");
                }
                if inner.pending.is_close_requested() {
                    return "closed by this side".to_owned();
                }
            }
            () = &mut sleep, if watches => {}
        }
        let now = Instant::now();
        if inner.pending.next_look().is_some_and(|due| due <= now) {
            receiver.free_unused();
            if let Err(reason) = look(inner, &mut silence, now) {
                return reason;
            }
        }
        let next = inner.pending.next_look();
        watches = next.is_some();
        if let Some(next) = next.filter(|next| *next != sleep.deadline()) {
            sleep.as_mut().reset(next);
        }
    }
}

/// Completes the request of a response.
fn on_frame(inner: &Inner, frame: Bytes) -> Result<(), String> {
    let mut body = Decoder::new(frame);
    let header = decode_response_header(&mut body)
        .map_err(|error| format!("a response with an invalid header: {error}"))?;
    let Some(entry) = inner.pending.take(header.correlation) else {
        if header.correlation == CorrelationId::ZERO && header.error != ErrorCode::None {
            // An error without a request: the broker could not decode the bytes, and closes the
            // connection.
            let message = decode_error_message(body).unwrap_or_default();
            let code = header.error;
            return Err(format!("the broker reported an error: {message} ({code})"));
        }
        if header.correlation == CorrelationId::ZERO
            && let Some(client_holds) = &inner.client_holds
        {
            let hold = hold_notice::decode(body)
                .map_err(|error| format!("an invalid notice of a hold: {error}"))?;
            inner.pending.on_hold(hold);
            client_holds.announce(hold);
            return Ok(());
        }
        debug!(correlation = %header.correlation, error = %header.error, "response to an expired request");
        return Ok(());
    };
    let requested = (entry.api, entry.version);
    (entry.completion)(ResponseBody::new(header, body, requested, inner.address()));
    Ok(())
}

/// Completes the requests whose deadline has passed, and checks whether the broker is silent.
fn look(inner: &Inner, silence: &mut Silence, now: Instant) -> Result<(), String> {
    let Some(expired) = inner.pending.take_expired(now) else {
        // A broker without pending requests is not silent.
        *inner.silent_since.lock() = None;
        silence.withdraw_report();
        return Ok(());
    };
    let last_sign = inner.last_sign_of_life();
    // The broker owes no sign of life before the end of a hold.
    let held_until = inner.pending.holds.until();
    let last_sign = held_until.map_or(last_sign, |until| until.max(last_sign));
    let seen = Seen {
        last_sign,
        pending_since: expired.pending_since,
        has_expired: expired.entries.iter().any(|one| one.deadline > last_sign),
    };
    let result = silence.look(seen, now);
    inner.pending.plan_look(now, silence.next_look());
    for entry in expired.entries {
        let error = inner.timed_out(entry.api, entry.timeout);
        (entry.completion)(Err(error));
    }
    match result {
        SilenceAction::Wait => {}
        SilenceAction::Alive => *inner.silent_since.lock() = None,
        SilenceAction::Ask => ask_for_a_sign_of_life(inner),
        SilenceAction::Report(since) => {
            *inner.silent_since.lock() = Some(since);
            if let Some(on_silence) = &inner.on_silence {
                on_silence(inner.greeting.node_id);
            }
        }
        SilenceAction::GiveUp => return Err("the broker no longer responds".to_owned()),
    }
    Ok(())
}

impl Inner {
    /// When bytes were last received, or a full socket accepted bytes again. Without the latter, a
    /// large request on a slow link would look like silence.
    pub(crate) fn last_sign_of_life(&self) -> Instant {
        let received = *self.received.lock();
        self.writes.drained().unwrap_or(received).max(received)
    }
}

/// Sends a request that every broker answers immediately. Its deadline does the rest.
fn ask_for_a_sign_of_life(inner: &Inner) {
    let timeout = inner.silence_max.saturating_sub(ASK_AFTER).max(ASK_AFTER);
    let ignore: Completion = Box::new(|_| {});
    // Only a closing connection rejects it.
    let _ = if inner.is_broker {
        let everybody = DescribeClusterRequest {
            include_fenced: false,
        };
        inner.submit(&everybody, timeout, ignore)
    } else {
        let topics = Some(Vec::new());
        inner.submit(&MetadataRequest { topics }, timeout, ignore)
    };
}
