//! Fetch: sends batches as slices of the mapped segments, and waits for them if the request says so.
//!
//! `highwater_replica::fetch` finds the records. Here are the long poll, cold data, and the lease: consumers get
//! committed records, from a broker whose lease is valid both right after the last read and when it answers. While a fetch
//! waits, the broker can be fenced and get a new lease, which does not cover what it has read before.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_coordination::locality::Locality;
use highwater_protocol::codec::{ApiVersion, is_shared};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    FetchRequest, FetchResponse, FetchTopicResult, Isolation, QuotaLimit,
};
use highwater_replica::dirty_keys::DirtyKeys;
use highwater_replica::fetch::{Fetch, Fetches, NEVER_WAITS};
use highwater_replica::partition::Partition;
use highwater_replica::progress::Watch;
use smallvec::SmallVec;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use super::surveys::{Lane, answer_in_session};
use super::{Answer, Call, Handle, Peer, Reply, Response};
use crate::cluster::lease;
use crate::resources::spawn::NETWORK_BLOCKING_THREADS;
use crate::shared::Shared;
use crate::telemetry::metrics::Delivery;

/// Longest time in ms for which a fetch may wait. Clients wait for seconds, and a wrong value must not keep a
/// request for weeks.
pub(crate) const WAIT_MS_MAX: u32 = 5 * 60 * 1000;

/// Maximum number of fetches of a client's connection that new records wake. Further fetches read again after
/// [`UNWATCHED_WAIT`].
const WATCHING_MAX: usize = 64;

/// Short enough for consumers that share a connection with many others, and long enough that they do not send requests
/// all the time.
const UNWATCHED_WAIT: Duration = Duration::from_millis(100);

/// A fetch that wants records may wait this long for the store, even if it asks for less. Its client expects records
/// below the high watermark at once, and might otherwise stop or spin.
const LOAD_WAIT: Duration = Duration::from_millis(500);

/// A fetch that was woken, and still lacks records, pauses for this many times the duration of the last read. Otherwise a
/// fetch of thousands of partitions, one of them busy, would occupy its thread.
const PAUSE: u32 = 4;

/// Timers are not more precise. A fetch with a shorter pause only lets other tasks run.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Memory that each partition of a waiting request takes: the request, its waiter and a result.
pub(super) const PARTITION_BYTES: usize = 512;

/// The first version whose responses list aborted transactions.
const ABORTED_FROM: ApiVersion = ApiVersion(2);

thread_local! {
    /// Consumers wait for the disk on the blocking threads of their network thread. Some of those must stay free for followers and
    /// producers.
    static COLD_READS: Arc<Semaphore> = Arc::new(Semaphore::new(NETWORK_BLOCKING_THREADS * 3 / 4));
}

/// The limit of the calling network thread, for a fetch that is handled on another thread.
pub(super) fn cold_reads() -> Arc<Semaphore> {
    COLD_READS.with(Arc::clone)
}

impl Handle for FetchRequest {
    fn handle(mut self, mut call: Call<'_, Self>) -> Answer {
        // The rule of the API has not checked the topics of such a request.
        if self.replica.is_none()
            && let Some(named) = self.session.take()
        {
            return super::fetch_session::answer(self, named, call);
        }
        call.reply.payers = call.peer.payers.clone();
        let Call {
            shared,
            peer,
            reply,
            ..
        } = call;
        if self.replica.is_none() {
            return fetch(shared, peer, self, reply);
        }
        let outlook = shared.fetches().outlook(&self, lease::now());
        let handle = move |shared: &Arc<Shared>, peer: &mut Peer| fetch(shared, peer, self, reply);
        answer_in_session(shared, peer, Lane::Followers, outlook, handle)
    }
}

fn fetch(
    shared: &Arc<Shared>,
    peer: &mut Peer,
    mut request: FetchRequest,
    reply: Reply<FetchRequest>,
) -> Answer {
    request.bytes_max = request.bytes_max.min(peer.fetch_bytes_max());
    let mut wait = Wait::of(&request, peer);
    if wait.longest.is_zero() && !wait.is_for_follower {
        // Only for a load, and only until there is any record.
        request.wait_ms_max = 1;
        request.bytes_min = request.bytes_min.min(1);
    }
    let rack = request.rack.as_deref().filter(|_| !wait.is_for_follower);
    let locality = locality(shared, peer, rack.unwrap_or_default());
    let mut fetch = match wait
        .fetches(shared)
        .answer_from(request, locality, lease::now())
    {
        Ok(fetch) => fetch,
        Err(refusal) => return Answer::Now(reply.refuse(shared, refusal)),
    };
    let had_lease = shared.lease.is_valid();
    if fetch.is_loading() {
        wait.longest = wait.longest.max(LOAD_WAIT);
    }
    let is_ready =
        wait.longest.is_zero() || (fetch.is_enough() && wait.hold_end(shared, &fetch).is_none());
    if is_ready && fetch.is_resident() {
        return Answer::Now(respond(
            shared,
            fetch,
            wait.is_for_follower,
            had_lease,
            reply,
        ));
    }
    let held = fetch.partition_count() * PARTITION_BYTES;
    let shared = Arc::clone(shared);
    let cold_limit = peer.cold_reads.clone();
    if is_ready {
        let answer = bring_in(shared, fetch, wait, had_lease, cold_limit, reply);
        return Answer::Later(Box::pin(answer), held);
    }
    peer.began_long_poll = !fetch.is_loading();
    // The fetches that new records wake hold a clone each, so the number of references counts them.
    let waiting = Arc::clone(&peer.waiting_fetches);
    let may_watch = wait.is_for_follower || Arc::strong_count(&waiting) <= WATCHING_MAX + 1;
    let waiting = may_watch.then_some(waiting);
    let answer = async move {
        let had_lease = if let Some(waiting) = waiting {
            wait.for_records(&shared, &mut fetch, had_lease, &waiting)
                .await
        } else {
            tokio::time::sleep(wait.longest.min(UNWATCHED_WAIT)).await;
            fetch.look_again(&wait.fetches(&shared));
            shared.lease.is_valid()
        };
        bring_in(shared, fetch, wait, had_lease, cold_limit, reply).await
    };
    Answer::Later(Box::pin(answer), held)
}

/// Where a consumer is that names this rack, which may be empty.
pub(crate) fn locality(shared: &Shared, peer: &Peer, rack: &str) -> Locality {
    if rack.is_empty() {
        return Locality::Unknown;
    }
    let image = shared.metadata.published().load();
    Locality::of(&image, shared.node_id, rack, |broker| {
        // A client of Kafka knows only the brokers that have its listener, and asks the leader again about any other.
        let has_listener = |name: &str| broker.listeners().iter().any(|one| one.name == name);
        shared.config.replication.follower_reads
            && peer.kafka_listener.as_deref().is_none_or(has_listener)
    })
}

/// How a request waits for records.
#[derive(Debug, Clone, Copy)]
struct Wait {
    is_for_follower: bool,
    is_for_kafka_client: bool,
    /// A consumer that wants many bytes is not woken by each append.
    is_choosy: bool,
    /// The consumer reads up to the last stable offset.
    is_committed: bool,
    longest: Duration,
    connection: u64,
}

impl Wait {
    fn of(request: &FetchRequest, peer: &Peer) -> Self {
        let is_for_follower = request.replica.is_some();
        Self {
            is_for_follower,
            is_for_kafka_client: peer.kafka_listener.is_some(),
            is_choosy: request.bytes_min > 1 && !is_for_follower,
            is_committed: request.isolation == Isolation::ReadCommitted,
            longest: Duration::from_millis(request.wait_ms_max.min(WAIT_MS_MAX).into()),
            connection: peer.connection,
        }
    }

    fn fetches(self, shared: &Shared) -> Fetches<'_> {
        Fetches {
            skips_empty_batches: self.is_for_kafka_client,
            reader: self.connection | NEVER_WAITS,
            ..shared.fetches()
        }
    }

    /// The time until which a follower's response waits for more records, which then share one commit on the follower.
    fn hold_end(self, shared: &Shared, fetch: &Fetch) -> Option<Instant> {
        if !self.is_for_follower || !fetch.is_small() {
            return None;
        }
        shared.engine.hold_followers().map(Instant::from_std)
    }

    /// Reads the partitions repeatedly until there is enough, the time is over, or `hurried` reports that other
    /// connections need the memory of this fetch. Returns whether the lease was valid after the last read, as `had_lease`
    /// says of the first.
    async fn for_records(
        self,
        shared: &Shared,
        fetch: &mut Fetch,
        mut had_lease: bool,
        hurried: &Notify,
    ) -> bool {
        let deadline = Instant::now() + self.longest;
        let progress = match fetch.marks() {
            Some(marks) => Progress::Marks(Arc::clone(marks)),
            None => Progress::watch(fetch.partitions(), self.is_for_follower),
        };
        let mut timeout = pin!(tokio::time::sleep_until(deadline));
        let mut readable = Vec::new();
        let mut woken_at: Option<Instant> = None;
        loop {
            if self.is_choosy {
                progress.count_all(&mut readable);
            }
            // Check after registering, so that progress since the first look is not missed. A session registers before that.
            if woken_at.is_some() || (fetch.marks().is_none() && !fetch.is_at_tail()) {
                fetch.look_again(&self.fetches(shared));
                had_lease = shared.lease.is_valid();
            }
            if fetch.is_enough() {
                if let Some(end) = self.hold_end(shared, fetch) {
                    let released =
                        poll_fn(|context| shared.engine.poll_followers_released(context.waker()));
                    let _ = tokio::time::timeout_at(end.min(deadline), released).await;
                    fetch.look_again(&self.fetches(shared));
                    return shared.lease.is_valid();
                }
                return had_lease;
            }
            if self.is_choosy {
                let missing = fetch.missing_bytes() as u64;
                progress.count_from(&readable, missing, self.is_committed);
            }
            if let Some(began) = woken_at {
                pause(began, deadline).await;
            }
            tokio::select! {
                biased;
                () = shared.draining.cancelled() => return had_lease,
                () = hurried.notified() => return had_lease,
                () = &mut timeout => {
                    fetch.look_again(&self.fetches(shared));
                    return shared.lease.is_valid();
                }
                () = progress.made() => {}
            }
            if self.is_for_follower {
                // The thread first reads its sockets, so requests that have arrived meanwhile share this response.
                tokio::task::yield_now().await;
            }
            woken_at = Some(Instant::now());
        }
    }
}

/// Pauses after a read that began at `began`, but not beyond `deadline`.
pub(crate) async fn pause(began: Instant, deadline: Instant) {
    let now = Instant::now();
    let pause = (now - began) * PAUSE;
    match pause < PAUSE_MIN {
        true => tokio::task::yield_now().await,
        false => tokio::time::sleep_until((now + pause).min(deadline)).await,
    }
}

/// The progress that a request waits for.
enum Progress {
    /// Marks of the partitions of a fetch session.
    Marks(Arc<DirtyKeys>),
    /// Registrations with the partitions of the request.
    Watched {
        partitions: SmallVec<Arc<Partition>, 2>,
        watches: SmallVec<Watch, 2>,
        notify: Arc<Notify>,
    },
}

impl Progress {
    fn watch(requested: &[Arc<Partition>], is_for_follower: bool) -> Self {
        let mut partitions: SmallVec<Arc<Partition>, 2> = requested.into();
        // Register only once with a partition that is requested several times.
        partitions.sort_unstable_by_key(Arc::as_ptr);
        partitions.dedup_by(|a, b| Arc::ptr_eq(a, b));
        let notify = Arc::new(Notify::new());
        let watch = |partition: &Arc<Partition>| match is_for_follower {
            true => partition.watch_log_end(&notify),
            false => partition.watch(&notify),
        };
        let watches = partitions.iter().map(watch).collect();
        Self::Watched {
            partitions,
            watches,
            notify,
        }
    }

    /// While the partitions are read, any progress wakes the request. Stores the readable bytes of each partition in
    /// `readable`.
    fn count_all(&self, readable: &mut Vec<u64>) {
        if let Self::Watched {
            partitions,
            watches,
            ..
        } = self
        {
            watches.iter().for_each(|watch| watch.sleep_until(0));
            readable.clear();
            readable.extend(
                partitions
                    .iter()
                    .map(|partition| partition.readable_bytes()),
            );
        }
    }

    /// From now on, a partition wakes the request only after it has grown by its share of the missing bytes. Before one
    /// of them has, all of them together cannot have enough.
    ///
    /// A partition with an open transaction wakes those who read `committed` records at any progress: a marker of a few
    /// bytes can make many records readable.
    fn count_from(&self, readable: &[u64], missing: u64, committed: bool) {
        if let Self::Watched {
            partitions,
            watches,
            ..
        } = self
        {
            let part = missing.div_ceil(watches.len().max(1) as u64);
            for ((partition, watch), readable) in partitions.iter().zip(watches).zip(readable) {
                if !(committed && partition.is_unstable()) {
                    watch.sleep_until(readable + part);
                }
            }
        }
    }

    /// Cancel safety: no progress is missed.
    async fn made(&self) {
        match self {
            Self::Marks(marks) => marks.marked().await,
            Self::Watched { notify, .. } => notify.notified().await,
        }
    }
}

/// Locates and reads cold data on a thread that may block, and then answers. So a disk error becomes an error value, and no network
/// thread waits for a disk.
async fn bring_in(
    shared: Arc<Shared>,
    mut fetch: Fetch,
    wait: Wait,
    mut had_lease: bool,
    cold_limit: Option<Arc<Semaphore>>,
    reply: Reply<FetchRequest>,
) -> Response {
    let is_for_follower = wait.is_for_follower;
    // An identical fetch that came later must wait on if this one gives up, and must not get what was read before it came.
    let is_personal = !fetch.is_enough() || !fetch.is_resident();
    if !fetch.is_resident() {
        let permit = if is_for_follower {
            None
        } else {
            let limit = cold_limit.unwrap_or_else(cold_reads);
            limit.acquire_owned().await.ok()
        };
        let worker = Arc::clone(&shared);
        let work = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let had_lease = if fetch.is_unlocated() {
                fetch.locate(&wait.fetches(&worker));
                worker.lease.is_valid()
            } else {
                had_lease
            };
            // The loads may take long, and must not keep a broker that has stopped.
            drop(worker);
            fetch.bring_in();
            (fetch, had_lease)
        });
        (fetch, had_lease) = match work.await {
            Ok(loaded) => loaded,
            Err(error) => {
                tracing::error!(%error, "reading cold data failed");
                let message = "the broker's log has the details";
                return reply.error(&shared, ErrorCode::Internal, message);
            }
        };
    }
    respond(&shared, fetch, is_for_follower, had_lease, reply).personal_if(is_personal)
}

fn respond(
    shared: &Shared,
    fetch: Fetch,
    is_for_follower: bool,
    had_lease: bool,
    reply: Reply<FetchRequest>,
) -> Response {
    let mut answer = fetch.finish(&shared.fetch_sessions);
    // Check the lease after reading, so that a broker that was suspended in between sends nothing stale.
    let has_lease = had_lease && shared.lease.is_valid();
    if !is_for_follower && !has_lease {
        fence(&mut answer.topics);
        answer.bytes = 0;
        answer.follower_bytes = 0;
        answer.redirects.clear();
    }
    let mut results = answer.topics.iter().flat_map(|topic| &topic.partitions);
    if !reply.has_version(ABORTED_FROM) && results.any(|result| !result.aborted.is_empty()) {
        let message = "the records include aborted ones, which only Fetch version 2 can tell from committed ones";
        return reply.error(shared, ErrorCode::UnsupportedVersion, message);
    }
    let delivery = Delivery::of(&answer);
    match is_for_follower {
        true => shared.metrics.replication().sent(answer.bytes),
        false => shared.metrics.delivered(delivery),
    }
    reply.payers.charge(QuotaLimit::FetchBytes, answer.bytes);
    let response = FetchResponse {
        throttle_ms: reply.payers.throttle_ms(QuotaLimit::FetchBytes),
        topics: answer.topics,
        redirects: answer.redirects,
        session_id: None,
    };
    let records = response
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| &partition.records);
    let mapped = records.filter(|records| is_shared(records)).map(Bytes::len);
    let mapped = mapped.sum();
    let response = reply.ok(shared, response).with_mapped(mapped);
    // Followers gain nothing from `sendfile`: they receive more and smaller pieces.
    match is_for_follower {
        true => response,
        false => response.with_files(answer.files).with_delivery(delivery),
    }
}

/// Replaces the results by errors: another broker may lead these partitions by now, and have committed more.
fn fence(topics: &mut [FetchTopicResult]) {
    for result in topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
        .filter(|result| result.error == ErrorCode::None)
    {
        result.error = ErrorCode::NotLeader;
        result.message = Some("this broker's session is over".to_owned());
        result.records = Bytes::new();
        result.aborted = Vec::new();
    }
}

#[cfg(test)]
#[path = "tier_read_tests.rs"]
mod tests;
