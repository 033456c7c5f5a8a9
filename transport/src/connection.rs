//! One connection to one broker, shared by all callers.
//!
//! The task that makes a request writes it, as long as the socket accepts bytes; the write task of
//! the connection writes the rest. One read task matches responses to requests and runs the
//! completions, so a request costs one wake-up, and neither a spawned task nor a timer: the read
//! task checks the deadlines when the earliest is due. When the connection ends, every pending request is
//! completed with [`RequestError::ConnectionLost`], and later ones are rejected.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::api::{Api, Request};
use highwater_protocol::codec::{ApiVersion, Decoder};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::frame::{
    LENGTH_BYTES, ResponseHeader, decode_body, decode_error_message, encode_request,
};
use highwater_protocol::ids::{ClusterId, CorrelationId, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::dialer::{Dialer, Greeting, Line, OnSilence, malformed};
use crate::error::{CallFault, RequestError};
use crate::holds::Holds;
use crate::pending::{Entry, PendingRequests};
use crate::reader;
use crate::silence::ASK_AFTER;
use crate::write_queue::{Mark, WriteQueue};

/// Maximum size of the requests of [`Connection::call`] that wait to be written, in KiB. Large byte
/// strings in a request are shared with the caller, but the broker may have stopped reading.
const UNWRITTEN_KIB_MAX: u32 = 128 << 10;

/// Called with the result of a request: the encoded body of its response, or an error. Runs in the
/// read task, so it must be short and must not block.
pub type Completion = Box<dyn FnOnce(Result<ResponseBody, RequestError>) + Send>;

/// Called with the result of writing a request without a response. Runs in the task that writes.
pub type Written = Box<dyn FnOnce(Result<(), RequestError>) + Send>;

/// The encoded body of a response, and the version for decoding it.
#[derive(Debug)]
pub struct ResponseBody {
    body: Decoder,
    version: ApiVersion,
    api: Api,
    address: Arc<str>,
}

impl ResponseBody {
    /// The body of a response, or its error.
    pub(crate) fn new(
        header: ResponseHeader,
        body: Decoder,
        (api, version): (Api, ApiVersion),
        address: &Arc<str>,
    ) -> Result<Self, RequestError> {
        if header.error == ErrorCode::None {
            return Ok(Self {
                body,
                version,
                api,
                address: Arc::clone(address),
            });
        }
        let message = decode_error_message(body).map_err(|e| malformed(address, api, e))?;
        let code = header.error;
        Err(RequestError::Refused { code, message })
    }

    /// Decodes the body; byte strings in it are slices of the receive buffer.
    ///
    /// # Errors
    /// [`CallFault::MalformedAnswer`]
    pub fn decode<R: Request>(self) -> Result<R::Response, RequestError> {
        debug_assert_eq!(self.api, R::API);
        let decoded = decode_body(self.body, self.version);
        decoded.map_err(|source| malformed(&self.address, self.api, source))
    }
}

/// A rejected request with its completion, which was not called.
pub struct TurnedAway {
    /// The reason.
    pub error: RequestError,
    /// The completion.
    pub completion: Completion,
}

impl fmt::Debug for TurnedAway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TurnedAway")
            .field("error", &self.error)
            .finish_non_exhaustive()
    }
}

/// An open connection. Dropping the last handle closes it.
pub struct Connection {
    pub(crate) inner: Arc<Inner>,
}

/// State that handles and tasks share.
pub(crate) struct Inner {
    id: u64,
    pub(crate) greeting: Greeting,
    pub(crate) pending: PendingRequests,
    pub(crate) writes: WriteQueue,
    /// Permits for further requests of [`Connection::call`] in flight.
    places: Arc<Semaphore>,
    /// The unused part of [`UNWRITTEN_KIB_MAX`].
    unwritten_kib: Arc<Semaphore>,
    /// Wakes the read task after a change: new deadlines, a failed write, a closed handle.
    pub(crate) wake: Notify,
    /// When the read task last received bytes; they show that the broker is alive.
    pub(crate) received: Mutex<Instant>,
    /// Since when the broker has not responded, once that was reported.
    pub(crate) silent_since: Mutex<Option<Instant>>,
    pub(crate) silence_max: Duration,
    pub(crate) on_silence: Option<OnSilence>,
    /// The task that logs in again before the token expires.
    renewal: Mutex<Option<AbortHandle>>,
    /// Whether this end is a broker. Brokers answer other requests of brokers than of clients.
    pub(crate) is_broker: bool,
    /// The holds of all connections of the client, if it has asked for notices of them.
    pub(crate) client_holds: Option<Arc<Holds>>,
}

/// An encoded request.
struct Encoded {
    frame: Vec<Bytes>,
    bytes: usize,
    correlation: CorrelationId,
    api: Api,
    version: ApiVersion,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("id", &self.inner.id)
            .field("address", &self.inner.greeting.address)
            .field("node_id", &self.inner.greeting.node_id)
            .finish_non_exhaustive()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.inner.pending.ask_to_close();
        self.inner.wake.notify_one();
    }
}

impl Connection {
    /// Starts the tasks of a connection.
    pub(crate) fn start(
        greeting: Greeting,
        line: Line,
        dialer: &Dialer,
        client_holds: Option<Arc<Holds>>,
    ) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(1);
        let places = greeting.requests_max.min(Semaphore::MAX_PERMITS);
        let inner = Arc::new(Inner {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            greeting,
            pending: PendingRequests::default(),
            writes: WriteQueue::new(line.outgoing),
            places: Arc::new(Semaphore::new(places)),
            unwritten_kib: Arc::new(Semaphore::new(UNWRITTEN_KIB_MAX as usize)),
            wake: Notify::new(),
            received: Mutex::new(Instant::now()),
            silent_since: Mutex::new(None),
            silence_max: dialer.silence_max,
            on_silence: dialer.on_silence.clone(),
            renewal: Mutex::new(None),
            is_broker: dialer.node_id.is_some(),
            client_holds,
        });
        reader::spawn(&inner, line.incoming, line.receiver, dialer.spins);
        Self { inner }
    }

    /// Identifies the connection, also among those to the same broker.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.inner.id
    }

    /// The broker at the other end.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.inner.greeting.node_id
    }

    /// The certificates of the broker, its own first; none without TLS.
    #[must_use]
    pub fn certificates(&self) -> &[rustls::pki_types::CertificateDer<'static>] {
        &self.inner.greeting.chain
    }

    /// The address that it was opened with.
    #[must_use]
    pub fn address(&self) -> &Arc<str> {
        self.inner.address()
    }

    /// The broker's cluster.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.inner.greeting.cluster_id
    }

    /// The version in which requests of this API are sent; `None` if the broker has none in common with this build.
    #[must_use]
    pub fn api_version(&self, api: Api) -> Option<ApiVersion> {
        self.inner.greeting.version_of(api)
    }

    /// Whether requests are still accepted.
    #[must_use]
    pub fn is_live(&self) -> bool {
        self.inner.pending.is_open()
    }

    /// The reason why requests are no longer accepted.
    #[must_use]
    pub fn lost(&self) -> RequestError {
        self.inner
            .turned_away(self.inner.pending.closed().as_deref())
    }

    /// Since when the broker has not responded, once that was reported.
    #[must_use]
    pub fn silent_since(&self) -> Option<Instant> {
        *self.inner.silent_since.lock()
    }

    #[cfg(test)]
    pub(crate) fn last_sign_of_life(&self) -> Instant {
        self.inner.last_sign_of_life()
    }

    /// Closes the connection. The outcome of all requests in flight is unknown.
    pub fn end(&self, reason: &str) {
        self.inner.end(reason);
        self.inner.pending.ask_to_close();
        self.inner.wake.notify_one();
    }

    /// Maximum number of requests in flight that the broker allows per connection.
    #[must_use]
    pub fn requests_max(&self) -> usize {
        self.inner.greeting.requests_max
    }

    /// Sends a request. The completion runs exactly once, unless the request is rejected. This
    /// never waits, so the caller must limit its requests in flight.
    ///
    /// # Errors
    /// [`TurnedAway`], when the request cannot be sent on this connection.
    pub fn submit<R: Request>(
        &self,
        request: &R,
        timeout: Duration,
        completion: Completion,
    ) -> Result<(), TurnedAway> {
        self.inner.submit(request, timeout, completion)
    }

    /// Sends a request without a response. `written` runs exactly once: when the kernel has
    /// accepted the last byte, possibly before this returns, or after an error.
    pub fn submit_unanswered<R: Request>(&self, request: &R, written: Written) {
        let inner = &*self.inner;
        if !self.is_live() {
            return written(Err(self.lost()));
        }
        let encoded = match inner.encode(request) {
            Ok(encoded) => encoded,
            Err(error) => return written(Err(error)),
        };
        let address = Arc::clone(inner.address());
        let mark = Box::new(move |all: bool| {
            let lost = || RequestError::ConnectionLost {
                address,
                reason: Arc::from("it was closed before the request was written"),
                sent: true,
            };
            written(if all { Ok(()) } else { Err(lost()) });
        });
        if inner.writes.write(encoded.frame, Some(mark)) {
            inner.wake.notify_one();
        }
    }

    /// Sends a request and waits for its response. Waits first while the broker's maximum number of
    /// requests is in flight. May be called from any runtime.
    ///
    /// When the future is dropped, the response is discarded; the broker may still execute the
    /// request.
    ///
    /// # Errors
    /// [`RequestError`]; [`RequestError::may_have_committed`] says whether the broker may have
    /// executed the request.
    pub async fn call<R: Request>(
        &self,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response, RequestError> {
        let deadline = Instant::now() + timeout;
        let encoded = self.inner.encode(request)?;
        let response = self.exchange(encoded, timeout, deadline).await?;
        response.decode::<R>()
    }

    /// The part of [`Self::call`] that is the same for all APIs.
    async fn exchange(
        &self,
        encoded: Encoded,
        timeout: Duration,
        deadline: Instant,
    ) -> Result<ResponseBody, RequestError> {
        let (inner, api, after) = (&*self.inner, encoded.api, timeout);
        let holds = &inner.pending.holds;
        let mark = holds.mark();
        let capacity = pin!(inner.acquire_permits(encoded.bytes));
        let capacity = holds.timeout_at(deadline, mark, capacity).await;
        let (place, memory) =
            capacity.map_err(|_| inner.failed(api, CallFault::NotSent(after)))??;
        let (sender, receiver) = oneshot::channel();
        let completion: Completion = Box::new(move |response| {
            // The request was in flight until now, even if its caller is gone.
            drop(place);
            let _ = sender.send(response);
        });
        let entry = Entry {
            api,
            version: encoded.version,
            timeout,
            deadline,
            mark,
            // With a short `silence_max`, the read task must see the expiry at once.
            may_expire_late: inner.silence_max > ASK_AFTER,
            completion,
        };
        let sent = inner.send(encoded, entry, Some(Box::new(move |_| drop(memory))));
        sent.map_err(|turned_away| turned_away.error)?;
        let receiver = pin!(receiver);
        match holds.timeout_at(deadline, mark, receiver).await {
            Ok(Ok(response)) => response,
            // The completion was dropped without a call, because the runtime of its task was shut
            // down.
            Ok(Err(_)) => Err(inner.lost("its runtime was shut down", true)),
            Err(_) => Err(inner.timed_out(api, after)),
        }
    }
}

impl Inner {
    pub(crate) fn submit<R: Request>(
        &self,
        request: &R,
        timeout: Duration,
        completion: Completion,
    ) -> Result<(), TurnedAway> {
        let encoded = match self.encode(request) {
            Ok(encoded) => encoded,
            Err(error) => return Err(TurnedAway { error, completion }),
        };
        let entry = Entry {
            api: encoded.api,
            version: encoded.version,
            timeout,
            deadline: Instant::now() + timeout,
            mark: self.pending.holds.mark(),
            may_expire_late: false,
            completion,
        };
        self.send(encoded, entry, None)
    }

    fn encode<R: Request>(&self, request: &R) -> Result<Encoded, RequestError> {
        let correlation = self.pending.next_correlation();
        let api = R::API;
        let version = self.greeting.version_of(api);
        let version = version.ok_or_else(|| self.failed(api, CallFault::NoCommonVersion))?;
        let frame = encode_request(request, version, correlation);
        let bytes = frame.iter().map(Bytes::len).sum::<usize>() - LENGTH_BYTES;
        let bytes_max = self.greeting.frame_bytes_max;
        if bytes > bytes_max {
            return Err(RequestError::TooLarge {
                address: Arc::clone(self.address()),
                bytes,
                bytes_max,
            });
        }
        Ok(Encoded {
            frame,
            bytes,
            correlation,
            api,
            version,
        })
    }

    fn send(&self, encoded: Encoded, entry: Entry, mark: Option<Mark>) -> Result<(), TurnedAway> {
        let inserted = self.pending.insert(encoded.correlation, entry);
        let must_wake = inserted.map_err(|(reason, entry)| TurnedAway {
            error: self.turned_away(Some(&reason)),
            completion: entry.completion,
        })?;
        if self.writes.write(encoded.frame, mark) || must_wake {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Waits until one more request of this size may be sent. The first permit is held until the
    /// response, the second one until the request is written.
    async fn acquire_permits(
        &self,
        bytes: usize,
    ) -> Result<(OwnedSemaphorePermit, OwnedSemaphorePermit), RequestError> {
        let ended = |_| self.turned_away(self.pending.closed().as_deref());
        let place = Arc::clone(&self.places).acquire_owned().await;
        let place = place.map_err(ended)?;
        // A request that is larger than the limit takes all permits.
        let kib = u32::try_from(bytes >> 10).map_or(UNWRITTEN_KIB_MAX, |kib| kib + 1);
        let kib = kib.min(UNWRITTEN_KIB_MAX);
        let memory = Arc::clone(&self.unwritten_kib).acquire_many_owned(kib);
        Ok((place, memory.await.map_err(ended)?))
    }

    /// Ends the task together with the connection.
    pub(crate) fn keep_renewal(&self, task: AbortHandle) {
        let mut renewal = self.renewal.lock();
        if self.pending.is_open() {
            *renewal = Some(task);
        } else {
            task.abort();
        }
    }

    pub(crate) fn address(&self) -> &Arc<str> {
        &self.greeting.address
    }

    fn lost(&self, reason: &str, sent: bool) -> RequestError {
        RequestError::ConnectionLost {
            address: Arc::clone(self.address()),
            reason: Arc::from(reason),
            sent,
        }
    }

    fn turned_away(&self, reason: Option<&str>) -> RequestError {
        self.lost(reason.unwrap_or("it is being closed"), false)
    }

    pub(crate) fn timed_out(&self, api: Api, after: Duration) -> RequestError {
        self.failed(api, CallFault::TimedOut(after))
    }

    fn failed(&self, api: Api, fault: CallFault) -> RequestError {
        RequestError::of_call(Arc::clone(self.address()), api, fault)
    }

    /// Closes the connection: completes every pending request with the error and rejects new ones.
    pub(crate) fn end(&self, reason: &str) {
        let unwritten = self.writes.close();
        let pending = self.pending.close(reason);
        self.places.close();
        self.unwritten_kib.close();
        if let Some(renewal) = self.renewal.lock().take() {
            renewal.abort();
        }
        for entry in pending {
            (entry.completion)(Err(self.lost(reason, true)));
        }
        for mark in unwritten {
            mark(false);
        }
    }
}
