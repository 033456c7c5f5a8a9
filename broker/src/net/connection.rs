//! One connection, one task: read, handle, respond.
//!
//! A connection's requests are handled in order by the task that reads them, so its appends to a
//! partition keep their order. A request that has to wait becomes a future that the same task
//! drives. Responses are sent as they become ready, several in one vectored write. Nothing is read
//! while too much is in flight, so a client that does not read its responses is not read from
//! either. The connection reserves the memory that it holds (`admission.rs`), and a client that is
//! too slow is closed (`slow_clients.rs`).

mod checks;
mod commit_pacing;
mod in_flight;
mod inbox;
mod memory;
pub(crate) mod memory_quotas;
mod outbox;
mod protocol;
pub(crate) mod throttle;
mod wire;

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::OptionFuture;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::FrameError;
use highwater_protocol::ids::CorrelationId;
use highwater_protocol::principal::Principal;
use highwater_security::tls::FIRST_BYTE;
use tokio::net::TcpStream;
use tracing::debug;

use self::checks::Traffic;
use self::commit_pacing::CommitPacing;
use self::in_flight::InFlight;
use self::inbox::Inbox;
use self::memory::ResponseMemory;
use self::outbox::Outbox;
use self::protocol::Protocol;
use self::throttle::Throttle;
use self::wire::{SocketReader, SocketWriter, Wire};
use crate::api::nodes::is_removed;
use crate::api::{Peer, Response, login};
use crate::auth::certificates::Credential;
use crate::net::connection_limits::Slot;
use crate::net::handshake::linger;
use crate::resources::admission::Reservation;
use crate::service::eventual::Barrier;
use crate::service::eventual::Eventual;
use crate::service::time_slice::TimeSlice;
use crate::shared::Shared;

/// Interval at which a connection checks its time-outs and releases an unused buffer.
const TICK: Duration = Duration::from_secs(2);

/// The same interval while connections wait for memory.
const SHORT_TICK: Duration = Duration::from_millis(500);

/// While a client has this many bytes of responses to read, not counting records, nothing more is
/// read from it: a request of a few bytes can cause a response of thousands.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// A response up to this size is queued even if no memory can be reserved for it.
const SMALL_RESPONSE_BYTES: usize = 1 << 10;

/// During shutdown, requests that clients have already sent are still handled if they arrive within
/// this time.
const DRAIN_GRACE: Duration = Duration::from_millis(20);

/// Every request counts for this many bytes in addition to its own, because small requests cost
/// time, too.
const TIME_SLICE_REQUEST_BYTES: usize = 4 << 10;

/// Finished responses are collected for one write up to this size. Beyond it they would only hold memory longer.
const SHARED_WRITE_BYTES: usize = 4 << 10;

/// A produce request of this size is taken for one of many. Nagle's algorithm is useful for smaller ones, which it merges.
const PIPELINED_BYTES_MIN: usize = 8 << 10;

/// The commit of a request of this size begins at once, so the disk works while the next requests are appended.
const OWN_COMMIT_BYTES: usize = 64 << 10;

/// Number of connections so far.
static OPENED: AtomicU64 = AtomicU64::new(0);

/// Why a connection ended, for logs and metrics.
#[derive(Debug)]
enum End {
    Closed,
    Io(io::Error),
    Frame(FrameError),
    Refused,
    HandshakeTimeout,
    /// The password of its login was changed, or its token has expired.
    LoginEnded,
    /// The certificate of the other end no longer counts.
    Distrusted(String),
    IdleTimeout,
    /// The client sends a frame, or reads its responses, too slowly.
    TooSlow,
    /// The client left a response unread while the disk was nearly full.
    HoldsSegments,
    /// There was no memory for the response to a request that must not be repeated.
    OutOfMemory,
    Draining,
}

/// The protocol of a connection, which its listener determines.
#[derive(Debug, Clone)]
pub(crate) enum Dialect {
    /// Highwater's own.
    Native,
    /// Highwater's own, through the listener for brokers.
    Brokers,
    /// Kafka's, through the listener with this name.
    Kafka(Arc<str>),
}

/// Serves a connection until it ends. Keeps `is_consumer` set while the client only fetches, so that its thread can serve
/// others first.
pub(crate) async fn serve(
    shared: Arc<Shared>,
    stream: TcpStream,
    address: SocketAddr,
    dialect: Dialect,
    slot: &Slot,
    is_consumer: &AtomicBool,
) {
    let share = slot.share();
    let local = stream.local_addr().ok();
    let opened = Instant::now();
    let number = OPENED.fetch_add(1, Ordering::Relaxed);
    let Some(mut wire) = Wire::open(&shared, stream, address, &dialect, slot).await else {
        return;
    };
    let caller = wire.caller();
    let principal = &caller.principal;
    let is_node =
        matches!(principal, Principal::Node(_)) && !is_removed(&shared.cluster, principal);
    if let Some(pending) = slot.pending().filter(|_| is_node) {
        pending.release();
    }
    let (reader, writer) = wire::split(&mut wire.stream, wire.encryption.as_deref());
    let protocol = Protocol::of(&dialect);
    let mut connection = Connection {
        memory: ResponseMemory::new(shared.resources.budgets.clients.clone(), share),
        pacing: CommitPacing::new(opened),
        traffic: Traffic::new(opened),
        inbox: Inbox::new(&shared, share),
        outbox: Outbox::default(),
        in_flight: InFlight::new(protocol.is_ordered()),
        protocol,
        barrier: None,
        postponed: None,
        throttle: Throttle::default(),
        all_overlap: false,
        quick_ack_at: None,
        is_consumer,
        slot,
        peer: Peer {
            local,
            remote: Some(address),
            connection: number,
            is_beyond_limits: slot.pending().is_some() && !is_node,
            is_encrypted: wire.encryption.is_some(),
            caller: Arc::new(caller),
            ..Peer::default()
        },
        credential: wire.credential,
        half_closed: None,
        is_closing: false,
        is_admitted: false,
        reader,
        writer,
        shared: &shared,
    };
    let caller = &connection.peer.caller;
    shared.security.audit.login_by_certificate(caller, address);
    connection.admit();
    let end = connection.run().await;
    // Other connections may wait for a fetch of this one, which nobody polls while the socket lingers.
    drop(connection.in_flight);
    let (client, version) = match &connection.peer.client {
        Some(client) => (client.name.as_str(), client.version.as_str()),
        None => ("", ""),
    };
    match &end {
        End::Frame(FrameError::TooLarge { length, .. })
            if length.to_be_bytes()[..2] == [FIRST_BYTE, 3] =>
        {
            let reason = "it uses TLS, but security.mode is off";
            shared.telemetry.foreign.note(address, &reason);
        }
        End::Distrusted(reason) => shared.telemetry.foreign.note(address, reason),
        End::OutOfMemory => {
            let reason = "there is no memory for its response; raise its quota `memory`, or network.in.flight.bytes.max";
            shared.telemetry.foreign.note(address, &reason);
        }
        End::Frame(error) => {
            let reason = format!("it does not use the protocol of this port: {error}");
            shared.telemetry.foreign.note(address, &reason);
        }
        End::Io(error) => debug!(%address, client, version, %error, "connection failed"),
        other => debug!(%address, client, version, end = ?other, "connection ended"),
    }
    if let Some(encryption) = &wire.encryption {
        encryption.close(&wire.stream);
    }
    if matches!(end, End::Frame(_) | End::Refused | End::Draining) {
        // On the heap: its buffer would otherwise be part of every open connection.
        Box::pin(linger(&mut wire.stream)).await;
    }
}

struct Connection<'a> {
    shared: &'a Arc<Shared>,
    slot: &'a Slot,
    reader: SocketReader<'a>,
    writer: SocketWriter<'a>,
    /// The certificate of the other end.
    credential: Option<Credential>,
    inbox: Inbox,
    outbox: Outbox,
    memory: ResponseMemory,
    pacing: CommitPacing,
    traffic: Traffic,
    in_flight: InFlight,
    protocol: Protocol,
    /// Set while a request has not had its effects. No other begins meanwhile.
    barrier: Option<Barrier>,
    /// A request of an ordered protocol that waits for the end of those before it.
    postponed: Option<Bytes>,
    throttle: Throttle,
    /// Whether a further append of an ordered protocol may begin, because all requests in flight are appends.
    all_overlap: bool,
    /// The bytes that had been sent when a produce request began to wait, until [`Self::send_quick_ack`].
    quick_ack_at: Option<u64>,
    is_consumer: &'a AtomicBool,
    peer: Peer,
    /// Since when the client's side is closed. It sends no more requests.
    half_closed: Option<Instant>,
    /// The last response is being sent; nothing more is read.
    is_closing: bool,
    /// The client has said Hello if its protocol has that, and has logged in if it must.
    is_admitted: bool,
}

impl Connection<'_> {
    async fn run(&mut self) -> End {
        let shared = Arc::clone(self.shared);
        let mut draining = pin!(shared.draining.cancelled());
        let mut tick = pin!(tokio::time::sleep(TICK));
        let mut draining_since: Option<Instant> = None;
        loop {
            let is_exhausted = match self.handle_frames() {
                Ok(is_exhausted) => is_exhausted,
                Err(end) => {
                    // Send the error as far as the socket accepts it without waiting.
                    let _ = self.outbox.write(&self.writer, &self.shared.metrics);
                    return end;
                }
            };
            if let Err(error) = self.outbox.write(&self.writer, &self.shared.metrics) {
                return End::Io(error);
            }
            self.adjust_reservation();
            if self.outbox.is_empty() && self.in_flight.is_empty() {
                if self.is_closing {
                    return End::Refused;
                }
                if self.half_closed.is_some() {
                    return End::Closed;
                }
                if self.inbox.is_between_frames()
                    && draining_since.is_some_and(|since| since.elapsed() >= DRAIN_GRACE)
                {
                    return End::Draining;
                }
            }
            if self.peer.time_slice.is_over() {
                self.peer.time_slice = TimeSlice::default();
                // With a client that never pauses, the branches below are never reached.
                self.follow_quotas();
                if let Some(end) = self.distrust().or_else(|| self.check_login()) {
                    return end;
                }
                if draining_since.is_none() && shared.draining.is_cancelled() {
                    draining_since = Some(Instant::now());
                    tick.as_mut()
                        .reset(tokio::time::Instant::now() + DRAIN_GRACE);
                }
                tokio::task::yield_now().await;
            }
            if !is_exhausted && self.may_read() {
                // The buffer already holds requests, which no read would announce.
                continue;
            }
            if let Some(until) = self.throttle.until()
                && until < tick.deadline()
            {
                tick.as_mut().reset(until);
            }
            self.send_quick_ack();
            let may_read = self.may_read();
            tokio::select! {
                biased;
                Some(first) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    if let Err(end) = self.queue_finished(first) {
                        let _ = self.outbox.write(&self.writer, &self.shared.metrics);
                        return end;
                    }
                }
                Some(()) = OptionFuture::from(self.barrier.as_mut()) => self.barrier = None,
                read = self.inbox.fill(&self.memory.budget, &mut self.reader), if may_read => match read {
                    Ok(0) => self.on_half_close(),
                    Ok(bytes) => self.on_received(bytes),
                    Err(error) => return End::Io(error),
                },
                ready = self.writer.socket.writable(), if !self.outbox.is_empty() => {
                    if let Err(error) = ready {
                        return End::Io(error);
                    }
                }
                () = &mut draining, if draining_since.is_none() => {
                    draining_since = Some(Instant::now());
                    tick.as_mut().reset(tokio::time::Instant::now() + DRAIN_GRACE);
                }
                () = &mut tick => {
                    let next = if self.memory.budget.is_contended(&self.memory.reservation) { SHORT_TICK } else { TICK };
                    tick.as_mut().reset(tokio::time::Instant::now() + next);
                    if let Some(end) = self.on_tick() {
                        return end;
                    }
                }
            }
        }
    }

    fn on_received(&mut self, bytes: usize) {
        let now = Instant::now();
        self.pacing.on_received(
            bytes,
            self.in_flight.is_empty(),
            self.traffic.last_heard,
            now,
        );
        self.traffic.last_heard = now;
        self.traffic.received += bytes as u64;
        self.shared.metrics.bytes_in(bytes);
    }

    /// Notes whether the client only fetches. A follower is no consumer, because producers wait for it.
    fn note_role(&self, frame: &[u8]) {
        let client = self.peer.client.as_ref();
        let is_consumer = self.protocol.is_fetch(frame)
            && client.is_none_or(|client| client.node_id.is_none())
            && (self.in_flight.is_empty() || self.is_consumer.load(Ordering::Relaxed));
        self.is_consumer.store(is_consumer, Ordering::Relaxed);
    }

    fn on_half_close(&mut self) {
        self.half_closed = Some(Instant::now());
        self.peer.hung_up.cancel();
    }

    /// Sends TCP's ACK for a produce request that waits, unless a response has carried it. The kernel would delay it until
    /// the response, and until then a client with Nagle's algorithm, such as librdkafka 2.0, holds its next request back.
    fn send_quick_ack(&mut self) {
        if self.quick_ack_at.take() == Some(self.outbox.taken) {
            // A broken socket fails the next read.
            let _ = self.writer.socket.as_ref().set_quickack(true);
        }
    }

    /// Queues the response to a request in flight, and those that are ready with it: one sync or one fetch of a follower
    /// often finishes several requests.
    fn queue_finished(&mut self, first: (Response, usize)) -> Result<(), End> {
        let mut finished = Some(first);
        while let Some((response, bytes)) = finished.take() {
            self.memory.in_flight_bytes -= bytes;
            self.peer.time_slice.charge(response.held());
            if let Some(caller) = self.peer.login.settle() {
                self.peer.caller = caller;
                self.admit();
            }
            self.queue_response(response, bytes)?;
            if self.outbox.bytes < SHARED_WRITE_BYTES {
                finished = self.in_flight.try_next();
            }
        }
        if self.in_flight.is_empty() {
            self.pacing.on_all_answered();
        }
        Ok(())
    }

    /// Handles complete frames until none is left, too much is in flight, or this connection's time slice
    /// is over. Returns whether no frame is left.
    fn handle_frames(&mut self) -> Result<bool, End> {
        // The appends of small requests share one commit of the journal. No response is sent earlier anyway.
        let shared = self.shared;
        let mut gathering = shared.replicas.engine.gather();
        let mut is_exhausted = false;
        while !is_exhausted && self.may_read() && !self.peer.time_slice.is_over() {
            let frame = match self.next_allowed() {
                Ok(Some(frame)) => frame,
                Ok(None) => {
                    is_exhausted = true;
                    break;
                }
                Err(error) => {
                    let code = match error {
                        FrameError::TooLarge { .. } => ErrorCode::FrameTooLarge,
                    };
                    let message = error.to_string();
                    if self.protocol.has_error_frames() {
                        self.outbox
                            .push(Response::error(code, &message, CorrelationId::ZERO));
                    }
                    return Err(End::Frame(error));
                }
            };
            self.note_role(&frame);
            let frame_bytes = frame.len();
            self.peer
                .time_slice
                .charge(frame_bytes + TIME_SLICE_REQUEST_BYTES);
            let is_before_hello = self.peer.client.is_none();
            match self.protocol.dispatch(self.shared, &mut self.peer, frame) {
                Eventual::Ready(response) => {
                    // A small request can have a large response, which also takes time from other
                    // connections.
                    self.peer.time_slice.charge(response.held());
                    self.is_closing |= response.closes;
                    let held = response.held();
                    match self.in_flight.after_others(response) {
                        Some(response) => self.queue_response(response, frame_bytes)?,
                        None => {
                            self.memory.in_flight_bytes += held;
                            self.adjust_reservation();
                        }
                    }
                }
                Eventual::Pending(mut pending) => {
                    let bytes = pending.held_bytes;
                    self.barrier = pending.barrier.take();
                    self.in_flight
                        .push(Eventual::Pending(pending).into_future(), bytes);
                    self.memory.in_flight_bytes += bytes;
                    self.adjust_reservation();
                    // Beside a quick commit, the ACK of a small request would cost more time than it saves.
                    let may_have_more = frame_bytes >= PIPELINED_BYTES_MIN
                        || (!self.pacing.is_paced() && shared.replicas.engine.has_distant_disk());
                    if self.all_overlap && may_have_more {
                        self.quick_ack_at = Some(self.outbox.taken);
                    }
                }
            }
            if frame_bytes >= OWN_COMMIT_BYTES {
                drop(gathering);
                gathering = shared.replicas.engine.gather();
            }
            if is_before_hello {
                self.follow_introduction();
            }
        }
        if self.pacing.is_paced() {
            gathering.allow_commit_delay();
        }
        // A request that is held back is a part of the receive buffer, whose memory has to stay reserved.
        if self.throttle.bytes() == 0 {
            self.inbox.after_frames(&self.memory.budget);
        }
        Ok(is_exhausted)
    }

    /// Applies the limits of a client if its last request has said who it is.
    fn follow_introduction(&mut self) {
        let Some(client) = &self.peer.client else {
            return;
        };
        if !self.protocol.has_hello() {
            return self.limit_memory();
        }
        let is_broker = client.node_id.is_some();
        self.admit();
        if is_broker && self.is_admitted {
            if let Some(pending) = self.slot.pending() {
                pending.keep();
            }
            self.memory.budget = self.peer.budget_as_broker(&self.shared.resources);
            let share = self.memory.budget.share();
            self.memory.reservation = Reservation::empty(&share);
            self.inbox.use_share(&share);
        }
    }

    /// Sets the size limit of frames for what is known of the client. Kafka's protocol has no Hello: where no login is
    /// required, the first request can be a large one.
    fn admit(&mut self) {
        if login::is_required(&self.shared.security, &self.peer)
            || is_removed(&self.shared.cluster, &self.peer.caller.principal)
        {
            self.inbox.accept(login::FRAME_BYTES_MAX);
        } else if self.peer.client.is_some() || !self.protocol.has_hello() {
            self.is_admitted = true;
            self.inbox.accept(
                self.peer
                    .frame_bytes_max(&self.shared.config, &self.shared.resources),
            );
            self.limit_memory();
        }
    }

    /// Applies the present quotas for memory to the receive buffer and to the responses.
    fn limit_memory(&mut self) {
        self.memory.quotas_at = self.shared.cluster.metadata.index();
        let shares = memory_quotas::shares(self.shared, &self.peer);
        self.memory.reservation.limit_by(&shares);
        self.inbox.reservation.limit_by(&shares);
    }

    fn follow_quotas(&mut self) {
        if self.is_admitted && self.memory.quotas_at != self.shared.cluster.metadata.index() {
            self.limit_memory();
        }
    }

    /// The next request, unless a quota holds it back.
    fn next_allowed(&mut self) -> Result<Option<Bytes>, FrameError> {
        if let Some(frame) = self.throttle.take_due() {
            return Ok(Some(frame));
        }
        let Some(frame) = self.next_frame()? else {
            return Ok(None);
        };
        let passed = self
            .throttle
            .pass(self.shared, &mut self.peer, &self.protocol, frame);
        if let Some(notice) = self.throttle.notice(&self.peer) {
            self.outbox.push(notice);
        }
        Ok(passed.unwrap_or_else(|last| {
            self.outbox.push(last);
            self.is_closing = true;
            None
        }))
    }

    /// The next request, if it may begin. The requests of an ordered protocol have effects in their order, so each one waits for
    /// the end of the last; only produce requests overlap, because they append when they begin.
    fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        if !self.protocol.is_ordered() {
            return self.inbox.next_frame();
        }
        let frame = match self.postponed.take() {
            Some(frame) => Some(frame),
            None => self.inbox.next_frame()?,
        };
        let overlaps = frame
            .as_deref()
            .is_some_and(|frame| self.protocol.is_append(frame));
        if self.in_flight.is_empty() || overlaps && self.all_overlap {
            self.all_overlap = overlaps;
            return Ok(frame);
        }
        // Requests that run one after the other would each wait for a linger of their own.
        if frame.is_some() {
            self.pacing.forbid_delay();
        }
        self.postponed = frame;
        Ok(None)
    }

    /// Queues a response if there is memory to hold it until the client reads it, otherwise `Busy`.
    /// If the request must not be repeated, its response is queued without memory, too, unless it
    /// holds more than the request did.
    fn queue_response(&mut self, response: Response, request_bytes: usize) -> Result<(), End> {
        self.is_closing |= response.closes;
        let held = self.memory.in_flight_bytes + self.outbox.held + response.held();
        let is_reserved = self.memory.try_reserve(held) || {
            // The buffer of an earlier large request may hold all of a small quota.
            if self.throttle.bytes() == 0 {
                self.inbox.release();
            }
            self.memory.try_reserve(held)
        };
        if is_reserved || response.held() <= SMALL_RESPONSE_BYTES {
            self.outbox.push(response);
            return Ok(());
        }
        match response.busy_instead() {
            Some(busy) => {
                self.memory.was_refused = true;
                self.outbox.push(busy);
            }
            None if response.held() <= request_bytes => self.outbox.push(response),
            None => return Err(End::OutOfMemory),
        }
        Ok(())
    }

    /// Adjusts the reservation to the memory in use, without waiting.
    fn adjust_reservation(&mut self) {
        let postponed = self.postponed.as_ref().map_or(0, Bytes::len);
        self.memory.try_reserve(
            self.memory.in_flight_bytes + self.outbox.held + self.writer.held() + postponed,
        );
    }

    /// Whether another request may be read.
    fn may_read(&self) -> bool {
        let network = &self.shared.config.network;
        !self.is_closing
            && !self.peer.login.is_pending()
            && self.barrier.is_none()
            && self.half_closed.is_none()
            && (self.postponed.is_none() || self.in_flight.is_empty())
            && self.memory.shortage.is_none()
            && (!self.memory.reservation.exceeds_quota()
                || self.in_flight.is_empty() && self.outbox.is_empty())
            && self.throttle.until().is_none()
            && (self.in_flight.len() as u64) < u64::from(network.connection_in_flight_requests_max)
            && self.outbox.held < RESPONSE_BYTES_MAX
            && (self.outbox.bytes as u64) < network.connection_in_flight_bytes_max
    }
}
