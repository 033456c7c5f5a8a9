//! Fetches from one leader.
//!
//! After a quick commit of the journal, the fetching thread makes the next one itself, which saves the round trip of a report. But
//! a disk that stalls in that commit holds up the thread's fetches. So a broker that follows any `replicated` partition always
//! leaves commits to the journal's thread.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::metadata::throttles::MoveRates;
use highwater_protocol::ids::{BrokerEpoch, Timestamp};
use highwater_replica::fetcher::{Applied, Fetcher, Next, Received, Situation, Spread};
use highwater_replica::following::{FetcherKind, Source, Standing};
use highwater_replica::partition::Partition;
use highwater_storage::engine::parallel;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{debug, error};

use super::Shared;
use super::throttle::Throttle;
use crate::cluster::lease;
use crate::resources::disk_space::Writers;
use crate::resources::spawn;

/// How long a response may take beyond the time that the leader was asked to wait for records.
const RESPONSE_GRACE: Duration = Duration::from_secs(5);
/// Shortest time between two fetches if the first one brought nothing new: a leader that is stopping answers
/// without waiting.
const EMPTY_ROUND_MIN: Duration = Duration::from_millis(5);
/// Pause after a report that failed.
const REPORT_PAUSE: Duration = Duration::from_millis(20);
/// Assignment changes arrive in bursts; wait this long to batch them.
const GATHER: Duration = Duration::from_millis(2);
/// How long a request stands at least before it is given up for one with other partitions. The next one names all
/// partitions, so a stream of changes must not cause a request each. A response ends the wait.
const KEPT_PER_PARTITION: Duration = Duration::from_micros(50);
const KEPT_MAX: Duration = Duration::from_millis(200);
/// Pause between two fetches while the disk has no space for records.
const DISK_FULL: Duration = Duration::from_millis(200);
/// Threads for responses that wait for the disk: after a change of leaders, thousands of logs may have to be truncated.
const SLOW_THREADS: usize = 16;
/// Pause while this broker is not registered.
const UNREGISTERED: Duration = Duration::from_millis(50);

/// Fetches the partitions of one kind of fetcher until the broker stops.
pub(super) async fn run(shared: Arc<Shared>, source: Arc<Source>, fetcher_kind: FetcherKind) {
    let mut task = Task {
        fetcher: Fetcher::new(Arc::clone(&source), fetcher_kind).with_appenders(shared.appenders),
        shared: &shared,
        source: &source,
        fetcher_kind,
        writing_back: None,
        image: Arc::default(),
        rates: MoveRates::default(),
        moves: Throttle::new(None),
        falling_behind: 0,
    };
    loop {
        let mut seen = source.changes(fetcher_kind);
        let wait = tokio::select! {
            () = shared.stop.cancelled() => return,
            wait = task.round(seen) => wait,
        };
        if let Some(wait) = wait {
            if wait == GATHER {
                seen = source.changes(fetcher_kind);
            }
            tokio::select! {
                () = shared.stop.cancelled() => return,
                () = source.changed(fetcher_kind, seen) => {}
                () = tokio::time::sleep(wait) => {}
            }
        }
    }
}

struct Task<'a> {
    fetcher: Fetcher,
    shared: &'a Arc<Shared>,
    source: &'a Arc<Source>,
    fetcher_kind: FetcherKind,
    /// Writes the records of the last response to the disk, while the next one is fetched.
    writing_back: Option<JoinHandle<()>>,
    /// The metadata of this round, from which `rates` was computed.
    image: Arc<ClusterImage>,
    rates: MoveRates,
    /// This broker's share of what the leader may send for moves.
    moves: Throttle,
    /// This task's part of the metric `replicas_falling_behind`.
    falling_behind: usize,
}

impl Task<'_> {
    /// Sends one request and applies its response. Returns how long to wait before the next.
    async fn round(&mut self, seen: usize) -> Option<Duration> {
        let shared = self.shared;
        let deps = &shared.deps;
        let Some(broker_epoch) = (deps.broker_epoch)() else {
            return Some(UNREGISTERED);
        };
        let (move_bytes, move_wait_ms) = self.move_allowance();
        let now = Situation {
            move_bytes,
            move_wait_ms,
            ..self.shared.situation(broker_epoch)
        };
        let next = self.fetcher.next(&now);
        if self.fetcher.lacks_catchup() {
            deps.counters.catchup_waits();
        }
        let falling_behind = self.fetcher.falling_behind();
        let before = std::mem::replace(&mut self.falling_behind, falling_behind);
        if before != falling_behind {
            deps.counters.falling_behind(before, falling_behind);
        }
        let (request, sent) = match next {
            Next::Fetch(request, sent) => (*request, sent),
            Next::Pause(millis) => return Some(Duration::from_millis(millis)),
        };
        let began = Instant::now();
        let within = deps.replication.fetch_wait_max + RESPONSE_GRACE;
        let long_poll = Duration::from_millis(request.wait_ms_max.into());
        let call =
            (self.shared.calls[self.fetcher_kind as usize])(self.source.leader(), request, within);
        let outdated = async {
            self.source.changed(self.fetcher_kind, seen).await;
            let followed = u32::try_from(self.source.partition_count()).unwrap_or(u32::MAX);
            let kept = (KEPT_PER_PARTITION * followed).min(KEPT_MAX);
            // A late response to a short poll shows a busy leader, which a fetch of all partitions would make busier.
            if self.fetcher_kind == FetcherKind::InSync && long_poll <= kept {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(kept.saturating_sub(began.elapsed())).await;
        };
        let reply = tokio::select! {
            reply = call => reply,
            // The followed partitions have changed: send a request that reflects it.
            () = outdated => return Some(GATHER),
        };
        let received = match reply {
            Ok(response) => self.fetcher.on_response(sent, response),
            Err(error) => {
                debug!(leader = %self.source.leader(), %error, "fetch from leader failed");
                None
            }
        };
        let Some(received) = received else {
            return Some(Duration::from_millis(self.fetcher.on_failure(random())));
        };
        let backlog: Vec<_> = received
            .iter()
            .filter_map(Received::to_write_back)
            .collect();
        self.finish_write_back().await;
        let applied = self.take_in(received).await;
        if !backlog.is_empty() {
            self.writing_back = Some(tokio::task::spawn_blocking(move || write_back(&backlog)));
        }
        // In the other fetcher, the first commit of a replica would write all that is left at once.
        if applied.iter().any(|one| one.is_caught_up) {
            self.finish_write_back().await;
        }
        let is_due = self.fetcher.on_applied(&applied, lease::now(), random());
        let backlog_bytes = self.fetcher.take_backlog_bytes();
        if backlog_bytes > 0 {
            shared.throttle.used(backlog_bytes as usize);
        }
        if now.bytes_max.is_none() {
            return Some(DISK_FULL);
        }
        let rest = EMPTY_ROUND_MIN.checked_sub(began.elapsed());
        // A follower with consumers gets a response for each commit, and the next records must not wait because of it.
        rest.filter(|_| !is_due && !applied.iter().any(|one| one.has_committed))
    }

    /// So a backlog comes in no faster than the disk has time for it.
    async fn finish_write_back(&mut self) {
        if let Some(writing) = self.writing_back.take()
            && let Err(error) = writing.await
        {
            error!(%error, "writing the backlog of a replica failed");
        }
    }

    /// The bytes that the throttles of moves allow now, and the time until they allow more, in ms.
    fn move_allowance(&mut self) -> (u64, u64) {
        let image = (self.shared.deps.image)();
        if !Arc::ptr_eq(&image, &self.image) {
            self.rates = MoveRates::of(&image, self.shared.deps.node, self.source.leader());
            self.image = image;
        }
        // In every round, because another task may have set the rate of an older image.
        self.shared.moves.set_rate(self.rates.total);
        self.moves.set_rate(self.rates.from_leader);
        let (total, share) = (self.shared.moves.allowance(), self.moves.allowance());
        (total.0.min(share.0), total.1.max(share.1))
    }

    /// Applies the responses. Those that have to wait for the disk are applied on a thread that may block.
    async fn take_in(&self, mut received: Vec<Received>) -> Vec<Applied> {
        let now = self.shared.deps.clock.stamp();
        for one in &received {
            self.count(one);
        }
        let slow: Vec<Received> = received
            .extract_if(.., |one| one.waits_for_disk())
            .collect();
        let spread = Spread::of(received.iter().map(|one| one.result.records.len()));
        let mut applied = match spread.threads(self.shared.appenders) {
            1 => self.append_here(&received, now),
            threads => self.append_on(threads, received, now).await,
        };
        if !slow.is_empty() {
            let work = tokio::task::spawn_blocking(move || {
                parallel::for_each(SLOW_THREADS, &slow, |one| one.apply(now))
            });
            match work.await {
                Ok(done) => applied.extend(done),
                Err(error) => error!(%error, "following a leader failed"),
            }
        }
        applied
    }

    /// Counts received records for the metrics, the free space and the throttles of moves.
    fn count(&self, received: &Received) {
        let bytes = received.result.records.len();
        if bytes > 0 {
            self.shared.deps.counters.received(bytes);
            self.shared.deps.disk.written(bytes);
            if received.standing() == Standing::Added {
                self.shared.moves.used(bytes);
                self.moves.used(bytes);
            }
        }
    }

    /// Applies responses that only append on so many other threads, each of which takes one partition after the other.
    /// Meanwhile this thread is free to report the syncs of the first ones.
    async fn append_on(
        &self,
        threads: usize,
        received: Vec<Received>,
        now: Timestamp,
    ) -> Vec<Applied> {
        let mut applied = Vec::with_capacity(received.len());
        let waiting = Arc::new(Mutex::new(received.into_iter()));
        let mut appenders = Vec::with_capacity(threads);
        for _ in 0..threads {
            let engine = Arc::clone(&self.shared.deps.engine);
            let waiting = Arc::clone(&waiting);
            appenders.push(spawn::blocking(move || {
                let _gathering = engine.gather();
                let taken = std::iter::from_fn(|| waiting.lock().next());
                taken.map(|one| one.apply(now)).collect::<Vec<Applied>>()
            }));
        }
        for appender in appenders {
            match appender.await {
                Ok(done) => applied.extend(done),
                Err(error) => error!(%error, "following a leader failed"),
            }
        }
        applied
    }

    /// Applies responses that only append on this thread, with one commit of the journal for all.
    fn append_here(&self, received: &[Received], now: Timestamp) -> Vec<Applied> {
        let gathering = self.shared.deps.engine.gather();
        let applied = received.iter().map(|one| one.apply(now)).collect();
        // After a commit on this thread, the next fetch has the durable ends, which saves the round trip of a report.
        if gathering.has_requests() && self.shared.deps.following.is_all_synced(lease::now()) {
            gathering.commit();
        }
        applied
    }
}

/// Blocks until the disk has the records of these replicas.
fn write_back(replicas: &[Arc<Partition>]) {
    parallel::for_each(SLOW_THREADS, replicas, |one| one.log().write_back_now());
}

impl Shared {
    fn situation(&self, broker_epoch: BrokerEpoch) -> Situation {
        let replication = &self.deps.replication;
        let has_capacity = self.deps.disk.writers() > Writers::Nobody;
        let (catchup_bytes, catchup_wait_ms) = self.throttle.allowance();
        Situation {
            node: self.deps.node,
            broker_epoch,
            now: lease::now(),
            random: random(),
            wait_ms_max: u32::try_from(replication.fetch_wait_max.as_millis()).unwrap_or(u32::MAX),
            bytes_max: has_capacity.then_some(replication.fetch_bytes_max),
            catchup_bytes,
            catchup_wait_ms,
            move_bytes: u64::MAX,
            move_wait_ms: 0,
        }
    }
}

/// Reports to the leader how far logs are durable as soon as that changes, beside the fetch that waits for
/// records.
pub(super) async fn report(shared: Arc<Shared>, source: Arc<Source>) {
    loop {
        tokio::select! {
            () = shared.stop.cancelled() => return,
            () = source.reports().marked() => {}
        }
        let keys = source.reports().take();
        let Some(broker_epoch) = (shared.deps.broker_epoch)() else {
            continue;
        };
        let Some(request) = source.report(&keys, &shared.situation(broker_epoch)) else {
            continue;
        };
        let call =
            (shared.calls[FetcherKind::InSync as usize])(source.leader(), request, RESPONSE_GRACE);
        tokio::select! {
            () = shared.stop.cancelled() => return,
            response = call => {
                source.on_reported(&keys, response.as_ref().ok());
                if let Err(error) = response {
                    debug!(leader = %source.leader(), %error, "report to leader failed");
                    tokio::time::sleep(REPORT_PAUSE).await;
                }
            },
        }
    }
}

fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}
