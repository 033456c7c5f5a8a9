//! Identical fetches that wait on one network thread share one long poll, one read and one encoded response.
//!
//! One of them, the *host*, is an ordinary fetch. The others, its *guests*, are not even decoded: they wait for the host's
//! response, and send a copy with their own correlation id. A guest takes the copy only if it could have got the same
//! response alone:
//!
//! - The records were read after the guest arrived, and end the wait (see [`Response::delivery`]).
//! - The response has no error and no throttle time, which might concern only the host.
//! - The guest may read the topics, and the broker has its lease, when the copy is made.
//!
//! In every other case, the guest becomes an ordinary fetch for the rest of its own wait. It needs no timer until then,
//! because the host came earlier and waits equally long. It does not join another host, so an idle partition wakes each
//! guest only once.
//!
//! Fetches in sessions never share: their bytes do not say what they ask for.

use std::cell::RefCell;
use std::hash::{DefaultHasher, Hasher};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use highwater_config::SecurityMode;
use highwater_kafka::api::{ApiKey, read_body};
use highwater_kafka::codec::Reader;
use highwater_kafka::messages::fetch::{FetchRequest, FetchTopic};
use highwater_protocol::ids::TopicId;
use highwater_protocol::limits::REQUEST_ELEMENTS_MAX;
use highwater_protocol::messages::{AclOperation, QuotaLimit};
use tokio::sync::Notify;

use super::cluster::ClientListener;
use super::fetch::{NO_SESSION, without_session};
use super::partitions::topic_ref;
use super::{KafkaCall, Recipient, decoded, known};
use crate::access::Permissions;
use crate::api::{Peer, Response};
use crate::auth::caller::Origin;
use crate::service::eventual::Eventual;
use crate::service::fetch::{self, WAIT_MS_MAX};
use crate::service::topics::readable;
use crate::shared::Shared;

/// The size of a thread's table. Requests whose hashes have the same slot only share less often.
const SLOT_COUNT: usize = 1024;

/// A larger request names hundreds of partitions, and hardly ever equals another one.
const BODY_BYTES_MAX: usize = 8 << 10;

thread_local! {
    /// A table for each thread needs no lock, and no guest can join between a host's read and its response.
    static SLOTS: RefCell<Vec<Slot>> = RefCell::new(vec![Slot::default(); SLOT_COUNT]);
}

#[derive(Debug, Clone, Default)]
struct Slot {
    /// The hash and the connection of the last fetch that was no guest.
    last: Option<(u64, u64)>,
    poll: Weak<SharedPoll>,
}

impl Slot {
    fn with<T>(hash: u64, work: impl FnOnce(&mut Self) -> T) -> T {
        SLOTS.with_borrow_mut(|slots| work(&mut slots[hash as usize % SLOT_COUNT]))
    }

    /// Records a fetch, and returns whether another connection has just sent the same. Only then does it become a host, so
    /// a lone reader allocates nothing here.
    fn repeats(&mut self, hash: u64, connection: u64) -> bool {
        let last = self.last.replace((hash, connection));
        last.is_some_and(|(last_hash, sender)| last_hash == hash && sender != connection)
    }
}

/// Answers a fetch as a guest, as a host, or alone.
pub(super) fn handle(body: Reader, call: KafkaCall<'_>) -> Eventual<Response> {
    if body.remaining() > BODY_BYTES_MAX || has_quota(call.peer) {
        return decoded::<FetchRequest>(body, call);
    }
    let (body, version) = (body.rest(), call.to.version);
    let mut hasher = DefaultHasher::new();
    hasher.write_i16(version);
    hasher.write(&body);
    let hash = hasher.finish();
    if let Some(poll) = Slot::with(hash, |slot| slot.poll.upgrade())
        && poll.admits(&body, &call)
    {
        let held = poll.held;
        return Eventual::pending(Guest::new(poll, &call).respond(), held);
    }
    match Slot::with(hash, |slot| slot.repeats(hash, call.peer.connection)) {
        true => respond_as_host(hash, &body, call),
        false => decoded::<FetchRequest>(reader(body, version), call),
    }
}

/// Such a client pays for its records, and has its own throttle time in the response.
fn has_quota(peer: &Peer) -> bool {
    let is_limited = |limit| peer.quota_accounts.lowest(limit).is_some();
    is_limited(QuotaLimit::FetchBytes) || is_limited(QuotaLimit::Requests)
}

fn reader(body: Bytes, version: i16) -> Reader {
    Reader::new(body, ApiKey::Fetch.version(version), REQUEST_ELEMENTS_MAX)
}

/// Whether a fetch neither begins, continues nor closes a session.
fn is_without_session(request: &FetchRequest) -> bool {
    request.session_epoch == NO_SESSION && request.session_id <= 0
}

/// Answers a fetch, and lets guests join while it waits for new records. Readers of the disk or the tier keep their own turns.
fn respond_as_host(hash: u64, body: &Bytes, call: KafkaCall<'_>) -> Eventual<Response> {
    let (shared, version) = (call.shared, call.to.version);
    let request = read_body::<FetchRequest>(reader(body.clone(), version));
    let Some(request) = request.ok().filter(is_without_session) else {
        return decoded::<FetchRequest>(reader(body.clone(), version), call);
    };
    let fetched = without_session(
        shared,
        call.fetch_caller(),
        call.to,
        call.client_listener(),
        request.clone(),
    );
    let held = match &fetched {
        Eventual::Pending(pending) if pending.is_long_poll => pending.held_bytes,
        _ => return fetched,
    };
    let poll = Arc::new(SharedPoll {
        shared: Arc::clone(shared),
        listener: Arc::clone(&call.connection.listener),
        version,
        body: body.to_vec(),
        request,
        held,
        outcome: OnceLock::new(),
        ended: Notify::new(),
    });
    Slot::with(hash, |slot| slot.poll = Arc::downgrade(&poll));
    let host = Host(poll);
    let publish = move |_: &Shared, response| {
        host.publish(&response);
        response
    };
    fetched.holding(body.len() + call.held).map(shared, publish)
}

/// The long poll of a host.
#[derive(Debug)]
struct SharedPoll {
    shared: Arc<Shared>,
    /// Decides to which followers a client can be sent.
    listener: Arc<str>,
    version: i16,
    /// A copy, because a slice would keep the host's receive buffer.
    body: Vec<u8>,
    request: FetchRequest,
    /// The memory of the waiting fetch. Each guest reserves as much, because it may have to go on alone.
    held: usize,
    /// Set when the poll ends: the response, if guests may copy it.
    outcome: OnceLock<Option<Response>>,
    ended: Notify,
}

impl SharedPoll {
    /// Whether a fetch can join. One that lacks a permission cannot, so it is refused without a wait.
    fn admits(&self, body: &[u8], call: &KafkaCall<'_>) -> bool {
        self.outcome.get().is_none()
            && self.body == body
            && self.version == call.to.version
            && self.listener == call.connection.listener
            && Arc::ptr_eq(&self.shared, call.shared)
            && (!self.checks_permissions() || self.readable_topics(&call.permissions()).is_some())
    }

    fn checks_permissions(&self) -> bool {
        self.shared.security.mode != SecurityMode::Off
    }

    /// The ids of the topics, if the caller may read all of them. Nothing is counted or logged.
    fn readable_topics(&self, permissions: &Permissions<'_>) -> Option<Vec<TopicId>> {
        let image = self.shared.cluster.metadata.published().load();
        let find = |requested: &FetchTopic| {
            readable(
                &image,
                permissions,
                &topic_ref(requested.topic.clone(), requested.topic_id),
            )
        };
        self.request.topics.iter().map(find).collect()
    }

    /// Whether a guest may have the records. Its read goes to the audit log here, and a denial when it fetches alone.
    fn authorizes(&self, origin: &Origin) -> bool {
        if !self.checks_permissions() {
            return true;
        }
        let permissions = Permissions::of(&self.shared, origin, ApiKey::Fetch.name());
        let passes = |id: TopicId| permissions.check_topic(AclOperation::Read, id).is_ok();
        let topics = self.readable_topics(&permissions);
        topics.is_some_and(|topics| topics.into_iter().all(passes))
    }

    async fn until_ended(&self) {
        // Made before the check, so that an end in between is not missed.
        let ended = self.ended.notified();
        if self.outcome.get().is_none() {
            ended.await;
        }
    }
}

/// Ends the poll when it is dropped, so guests go on if the host's connection closes.
struct Host(Arc<SharedPoll>);

impl Host {
    fn publish(self, response: &Response) {
        let has_guests = Arc::strong_count(&self.0) > 1;
        if has_guests && response.delivery().is_some() {
            self.0.outcome.get_or_init(|| Some(response.clone()));
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.0.outcome.get_or_init(|| None);
        self.0.ended.notify_waiters();
    }
}

/// A fetch that waits for a host.
struct Guest {
    poll: Arc<SharedPoll>,
    to: Recipient,
    reader: fetch::FetchCaller,
    client_listener: ClientListener,
}

impl Guest {
    fn new(poll: Arc<SharedPoll>, call: &KafkaCall<'_>) -> Self {
        Self {
            poll,
            to: call.to,
            reader: call.fetch_caller(),
            client_listener: call.client_listener(),
        }
    }

    async fn respond(self) -> Response {
        let is_hurried = tokio::select! {
            biased;
            () = self.reader.hurried.notified() => true,
            () = self.poll.until_ended() => false,
        };
        if let Some(response) = self.copy_response() {
            return response;
        }
        let max_wait_ms = if is_hurried { 0 } else { self.wait_ms_left() };
        self.fetch_alone(max_wait_ms).await
    }

    /// The host's response, if this guest may have it. Updates the metrics.
    fn copy_response(&self) -> Option<Response> {
        let (shared, to) = (&self.poll.shared, self.to);
        let original = self.poll.outcome.get()?.as_ref()?;
        let delivery = original.delivery()?;
        let response = original.for_other_fetch(to.correlation_id)?;
        // The broker may have been suspended since the host's check.
        if !shared.cluster.lease.is_valid() || !self.poll.authorizes(&self.reader.origin) {
            return None;
        }
        shared.metrics.delivered(delivery);
        let metrics = shared.metrics.kafka();
        metrics.answered(ApiKey::Fetch, to.version, to.received.elapsed());
        metrics.fetch_shared();
        Some(response)
    }

    fn wait_ms_left(&self) -> i32 {
        let requested = known::<u32>(self.poll.request.max_wait_ms).unwrap_or(0);
        let waited = self.to.received.elapsed().as_millis();
        let left = u128::from(requested.min(WAIT_MS_MAX)).saturating_sub(waited);
        i32::try_from(left).unwrap_or(0)
    }

    fn fetch_alone(self, max_wait_ms: i32) -> Eventual<Response> {
        let request = FetchRequest {
            max_wait_ms,
            ..self.poll.request.clone()
        };
        without_session(
            &self.poll.shared,
            self.reader,
            self.to,
            self.client_listener,
            request,
        )
    }
}

#[cfg(test)]
#[path = "shared_polls_tests.rs"]
mod tests;
