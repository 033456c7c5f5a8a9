//! The periodic checks of a connection: its time-outs, its credentials and the pace of its client.

use std::time::{Duration, Instant};

use futures_util::FutureExt;
use tokio::io::{Interest, Ready};

use super::{Connection, End, TICK};
use crate::api::nodes::is_removed;
use crate::cluster::lease;
use crate::net::slow_clients::{Direction, Pace};
use crate::resources::admission::{FREE_BYTES, FREE_RESPONSE_BYTES};

/// An unread response keeps its segments on the disk, even if they have been deleted. While the disk is nearly full,
/// a client must read a response within this time, or `network.idle.timeout` if that is shorter.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(120);

/// A client that has closed its side gets the responses that are ready within this time.
const HALF_CLOSED_MAX: Duration = Duration::from_secs(10);

/// What the checks know of a client's traffic.
pub(super) struct Traffic {
    opened: Instant,
    pub(super) last_heard: Instant,
    /// Bytes that the client has sent.
    pub(super) received: u64,
    /// The number of its complete frames at the last tick.
    frames_seen: u64,
    sending: Pace,
    receiving: Pace,
}

impl Traffic {
    pub(super) fn new(opened: Instant) -> Self {
        Self {
            opened,
            last_heard: Instant::now(),
            received: 0,
            frames_seen: 0,
            sending: Pace::new(Direction::Sending),
            receiving: Pace::new(Direction::Receiving),
        }
    }
}

impl Connection<'_> {
    /// Ends a connection whose client has not introduced itself in time, or whose login is over. Requests in flight get the
    /// time until the next call: one of them may be the change of the password.
    pub(super) fn check_login(&mut self) -> Option<End> {
        if (self.peer.client.is_none() || !self.is_admitted)
            && self.traffic.opened.elapsed() >= self.shared.config.network.handshake_timeout
        {
            return Some(End::HandshakeTimeout);
        }
        if !self
            .peer
            .login
            .has_ended(&self.shared.clock, &self.shared.cluster)
        {
            return None;
        }
        let is_idle = self.in_flight.is_empty() && self.outbox.is_empty();
        let was_closing = std::mem::replace(&mut self.is_closing, true);
        (is_idle || was_closing).then_some(End::LoginEnded)
    }

    pub(super) fn distrust(&mut self) -> Option<End> {
        if is_removed(&self.shared.cluster, &self.peer.caller.principal) {
            let reason = "its node was removed from the cluster";
            return Some(End::Distrusted(reason.to_owned()));
        }
        let certificates = self.shared.security.certificates.as_ref()?;
        let credential = self.credential.as_mut()?;
        let checked = credential.check_user(&self.shared.cluster.quorum.applied().image);
        let checked = checked.and_then(|()| credential.check(certificates));
        checked.err().map(End::Distrusted)
    }

    pub(super) fn on_tick(&mut self) -> Option<End> {
        if let Some(end) = self.distrust().or_else(|| self.check_login()) {
            return Some(end);
        }
        let network = &self.shared.config.network;
        let quiet = self.traffic.last_heard.elapsed();
        let is_idle = self.in_flight.is_empty() && self.outbox.is_empty();
        // A busy worker is silent, and a close would fail its jobs. If it is dead, its leases expire.
        let has_leases = || self.peer.queues.has_leases() || self.protocol.has_leases();
        if is_idle && quiet >= network.idle_timeout && !has_leases() {
            return Some(End::IdleTimeout);
        }
        let is_long_ago = |at: Instant| at.elapsed() >= HALF_CLOSED_MAX;
        if self.half_closed.is_some_and(is_long_ago) {
            return Some(End::Closed);
        }
        self.throttle
            .on_tick(&self.shared.cluster, &self.shared.security, &self.peer);
        if self.outbox.is_empty()
            && let Some(notice) = self.throttle.notice(&self.peer)
        {
            self.outbox.push(notice);
        }
        // A producer without acknowledgements closes when it has sent all. Its requests are still handled after a short wait.
        let waits_long =
            |until: tokio::time::Instant| until.into_std() > Instant::now() + HALF_CLOSED_MAX;
        let holds_request = self.postponed.is_some()
            || self
                .barrier
                .as_ref()
                .is_some_and(|barrier| barrier.awaits_result)
            || self.throttle.until().is_some_and(waits_long);
        if holds_request && self.half_closed.is_none() {
            // Nothing is read, which would find out that the client is gone.
            let readable = self.reader.socket.ready(Interest::READABLE).now_or_never();
            if readable.is_some_and(|ready| ready.is_ok_and(Ready::is_read_closed)) {
                self.on_half_close();
            }
        }
        self.follow_quotas();
        self.memory.was_refused = false;
        self.adjust_reservation();
        if self.is_too_slow() {
            return Some(End::TooSlow);
        }
        let age_max = RESPONSE_AGE_MAX.min(network.idle_timeout);
        if self.outbox.age() >= age_max && self.shared.replicas.is_disk_low() {
            return Some(End::HoldsSegments);
        }
        if !self.may_read() {
            self.inbox.reservation.leave_queue();
        }
        if quiet >= TICK && self.throttle.bytes() == 0 {
            self.inbox.release();
        }
        None
    }

    /// Whether the client is too slow for the memory that it holds.
    fn is_too_slow(&mut self) -> bool {
        let now = Instant::now();
        let waits_for_memory = self.inbox.reservation.is_queued();
        let own = usize::from(self.memory.shortage.is_some()) + usize::from(waits_for_memory);
        let others_wait =
            self.memory
                .budget
                .is_short_for_others(&self.memory.reservation, own, now);

        if others_wait && self.throttle.bytes() > FREE_BYTES {
            return true;
        }
        if others_wait && self.memory.in_flight_bytes > FREE_RESPONSE_BYTES {
            self.peer.waiting_fetches.notify_waiters();
        }

        let frames = std::mem::replace(&mut self.traffic.frames_seen, self.inbox.frames_done);
        let owes_frame = !self.inbox.is_between_frames()
            && frames == self.inbox.frames_done
            && !waits_for_memory
            && self.may_read();
        let held = self.inbox.held();
        let others_need = others_wait && held > FREE_BYTES;
        let sending = &mut self.traffic.sending;
        if !owes_frame {
            sending.restart();
        } else if sending.is_too_slow(self.traffic.received, held, others_need, now) {
            return true;
        }

        let held = self.outbox.held;
        let others_need = others_wait && held > FREE_RESPONSE_BYTES;
        if self.outbox.is_empty() {
            self.traffic.receiving.restart();
            return false;
        }
        let cache = &self.shared.replicas.tier.reads.cache;
        let others_need = others_need || cache.is_held_up_by(self.peer.connection, lease::now());
        self.traffic
            .receiving
            .is_too_slow(self.outbox.taken, held, others_need, now)
    }
}
