//! Reads the partitions of a fetch, waits until there are enough records, and loads those that are not in memory.
//!
//! A network thread never waits for the disk here. The lease is noted right after each read, for `completion.rs`.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::locality::Locality;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{FetchRequest, Isolation};
use highwater_replica::api_error::ApiError;
use highwater_replica::dirty_keys::DirtyKeys;
use highwater_replica::fetch::{ConsumerNeeds, Fetch, Fetches};
use highwater_replica::partition::Partition;
use highwater_replica::progress::Watch;
use smallvec::SmallVec;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use super::completion::Completion;
use super::{FetchCaller, FetchError, FetchResult, PARTITION_BYTES, WAIT_MS_MAX};
use crate::cluster::lease;
use crate::resources::spawn::NETWORK_BLOCKING_THREADS;
use crate::service::eventual::Eventual;
use crate::shared::Shared;
use crate::shared::replicas::Replicas;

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

/// Limits the reads of cold data by the consumers of one network thread. They wait for the disk on that thread's blocking threads,
/// some of which must stay free for followers and producers. The default is the limit of the calling thread.
#[derive(Debug, Clone)]
pub(crate) struct ColdReads(Arc<Semaphore>);

impl Default for ColdReads {
    fn default() -> Self {
        thread_local! {
            static LIMIT: Arc<Semaphore> = Arc::new(Semaphore::new(NETWORK_BLOCKING_THREADS * 3 / 4));
        }
        Self(LIMIT.with(Arc::clone))
    }
}

/// Reads what is there, and waits for more if the request says so.
pub(super) fn read(
    shared: &Arc<Shared>,
    reader: FetchCaller,
    mut request: FetchRequest,
    locality: Locality,
    completion: Completion,
) -> Eventual<FetchResult> {
    let mut wait = LongPoll::of(&request, &reader);
    if wait.longest.is_zero() && !wait.is_for_follower {
        // A request that does not wait would count as answered while the tier still loads its records. With these limits it
        // waits for that load, and for nothing else.
        request.wait_ms_max = 1;
        request.bytes_min = request.bytes_min.min(1);
    }
    let mut fetch = match wait
        .fetches(shared)
        .begin_from(request, locality, lease::now())
    {
        Ok(fetch) => fetch,
        Err(error) => return Eventual::Ready(Err(FetchError::Other(error))),
    };
    let had_lease = shared.cluster.lease.is_valid();
    if fetch.is_loading() {
        wait.longest = wait.longest.max(LOAD_WAIT);
    }
    let is_ready = wait.longest.is_zero()
        || (fetch.is_enough() && wait.hold_end(&shared.replicas, &fetch).is_none());
    if is_ready && fetch.is_resident() {
        return Eventual::Ready(completion.complete(shared, fetch, had_lease));
    }
    let held_bytes = fetch.partition_count() * PARTITION_BYTES + completion.held_bytes();
    let shared = Arc::clone(shared);
    let FetchCaller {
        hurried,
        cold_reads,
        ..
    } = reader;
    if is_ready {
        let work = bring_in(shared, fetch, wait, had_lease, cold_reads, completion);
        return Eventual::pending(work, held_bytes);
    }
    let is_long_poll = !fetch.is_loading();
    // The fetches that new records wake hold a clone each, so the number of references counts them.
    let may_watch = wait.is_for_follower || Arc::strong_count(&hurried) <= WATCHING_MAX + 1;
    let hurried = may_watch.then_some(hurried);
    let work = async move {
        let had_lease = if let Some(hurried) = hurried {
            wait.for_records(&shared, &mut fetch, had_lease, &hurried)
                .await
        } else {
            tokio::time::sleep(wait.longest.min(UNWATCHED_WAIT)).await;
            fetch.look_again(&wait.fetches(&shared));
            shared.cluster.lease.is_valid()
        };
        bring_in(shared, fetch, wait, had_lease, cold_reads, completion).await
    };
    if is_long_poll {
        Eventual::long_poll(work, held_bytes)
    } else {
        Eventual::pending(work, held_bytes)
    }
}

/// How a request waits for records.
#[derive(Debug, Clone, Copy)]
struct LongPoll {
    is_for_follower: bool,
    needs: ConsumerNeeds,
    /// A consumer that wants many bytes is not woken by each append.
    is_choosy: bool,
    /// The consumer reads up to the last stable offset.
    is_committed: bool,
    longest: Duration,
    connection: u64,
}

impl LongPoll {
    fn of(request: &FetchRequest, reader: &FetchCaller) -> Self {
        let is_for_follower = request.replica.is_some();
        Self {
            is_for_follower,
            needs: reader.needs,
            is_choosy: request.bytes_min > 1 && !is_for_follower,
            is_committed: request.isolation == Isolation::ReadCommitted,
            longest: Duration::from_millis(request.wait_ms_max.min(WAIT_MS_MAX).into()),
            connection: reader.connection,
        }
    }

    fn fetches(self, shared: &Shared) -> Fetches<'_> {
        Fetches {
            needs: self.needs,
            reader: self.connection,
            may_block: false,
            ..shared.replicas.fetches()
        }
    }

    /// The time until which a follower's response waits for more records, which then share one commit on the follower.
    fn hold_end(self, replicas: &Replicas, fetch: &Fetch) -> Option<Instant> {
        if !self.is_for_follower || !fetch.is_small() {
            return None;
        }
        replicas.engine.hold_followers().map(Instant::from_std)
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
                had_lease = shared.cluster.lease.is_valid();
            }
            if fetch.is_enough() {
                if let Some(end) = self.hold_end(&shared.replicas, fetch) {
                    let released = poll_fn(|context| {
                        shared
                            .replicas
                            .engine
                            .poll_followers_released(context.waker())
                    });
                    let _ = tokio::time::timeout_at(end.min(deadline), released).await;
                    fetch.look_again(&self.fetches(shared));
                    return shared.cluster.lease.is_valid();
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
                    return shared.cluster.lease.is_valid();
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

/// Locates and reads cold data on a thread that may block, and then completes the fetch. So a disk error becomes an error value, and no network
/// thread waits for a disk.
async fn bring_in(
    shared: Arc<Shared>,
    mut fetch: Fetch,
    wait: LongPoll,
    mut had_lease: bool,
    cold_reads: ColdReads,
    completion: Completion,
) -> FetchResult {
    // An identical fetch that came later must wait on if this one gives up, and must not get what was read before it came.
    let is_personal = !fetch.is_enough() || !fetch.is_resident();
    if !fetch.is_resident() {
        let permit = if wait.is_for_follower {
            None
        } else {
            cold_reads.0.acquire_owned().await.ok()
        };
        let worker = Arc::clone(&shared);
        let work = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let had_lease = if fetch.is_unlocated() {
                fetch.locate(&wait.fetches(&worker));
                worker.cluster.lease.is_valid()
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
                return Err(FetchError::Other(ApiError::new(
                    ErrorCode::Internal,
                    message,
                )));
            }
        };
    }
    let mut fetched = completion.complete(&shared, fetch, had_lease)?;
    fetched.transfer.shareable.take_if(|_| is_personal);
    Ok(fetched)
}

#[cfg(test)]
#[path = "tier_read_tests.rs"]
mod tests;
