//! Waits until appended records are as safe as the sender demands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::replication::leader::AckWhen;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::LeaderEpoch;
use highwater_replica::api_error::ApiError;
use highwater_replica::dirty_keys::DirtyKeys;
use highwater_replica::partition::{Acknowledgement, Partition};
use tokio::time::{Instant, timeout_at};

use crate::cluster::lease::Lease;
use crate::shared::cluster::Cluster;

/// Wait this much longer than the lease, whose end is counted in whole milliseconds.
const LEASE_STEP: Duration = Duration::from_millis(2);

/// Why appended records are not acknowledged. They may be committed all the same.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AckError {
    LeaseExpired,
    /// The leadership in which they were appended has ended.
    Deposed,
    TimedOut,
    NotEnoughReplicas,
    /// The replica has gone offline, for this reason.
    Offline(String),
}

impl AckError {
    pub(crate) const fn code(&self) -> ErrorCode {
        match self {
            Self::LeaseExpired | Self::Deposed => ErrorCode::NotLeader,
            Self::TimedOut => ErrorCode::RequestTimedOut,
            Self::NotEnoughReplicas => ErrorCode::NotEnoughReplicasAfterAppend,
            Self::Offline(_) => ErrorCode::PartitionOffline,
        }
    }

    pub(crate) fn message(&self) -> &str {
        match self {
            // Other brokers recognize these two by their text (`api/produce.rs`).
            Self::LeaseExpired => {
                "this broker's lease has expired; the records were appended, but may be lost"
            }
            Self::Deposed => {
                "appended, but this broker no longer leads the partition; the records may be lost"
            }
            Self::TimedOut => {
                "appended, but not acknowledged in time; the records may still be committed"
            }
            Self::NotEnoughReplicas => {
                "appended, but the ISR has become smaller than min.insync.replicas; the records may still be committed"
            }
            Self::Offline(reason) => reason,
        }
    }
}

impl From<AckError> for ApiError {
    fn from(error: AckError) -> Self {
        ApiError::new(error.code(), error.message())
    }
}

/// An append that is not acknowledged yet.
#[derive(Debug, Clone)]
pub(crate) struct Wait<P> {
    pub(crate) partition: Arc<Partition>,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) when: AckWhen,
    /// Position of its result in the response.
    pub(crate) place: P,
}

/// The appends that no longer wait.
struct Ended<P> {
    /// Those that are acknowledged if the broker still has its lease.
    done: Vec<Wait<P>>,
    failed: Vec<(P, AckError)>,
}

/// Waits until every append is acknowledged or has failed, until the deadline, or until this
/// broker's lease expires. A broker that is cut off from the cluster does not know the current
/// leader, so its clients should not wait until the deadline. Checks the lease last, and returns what has failed.
///
/// A short lapse of the lease is waited out. The broker mostly goes on leading and keeps the records, so the retry of a
/// producer without idempotence would store them twice.
pub(crate) async fn acknowledged<P: Copy>(
    cluster: &Cluster,
    mut waits: Vec<Wait<P>>,
    deadline: Instant,
) -> Vec<(P, AckError)> {
    let lease = &cluster.lease;
    if let Some(last) = watched_first(&waits) {
        let marks = Arc::<DirtyKeys>::default();
        let _watch = last.partition.mark_acknowledgement(&marks, last.when);
        if last.outcome().is_none() {
            let _ = timeout_at(deadline.min(Instant::now() + lease.left()), marks.marked()).await;
        }
    }
    let done = waits.iter().take_while(|wait| wait.is_done()).count();
    if done == waits.len() && lease.is_valid() {
        return Vec::new();
    }
    let rest = waits.split_off(done);
    let ended = Ended {
        done: waits,
        failed: Vec::new(),
    };
    // On the heap: most requests do not get here, and do not need its memory.
    Box::pin(watch_each(lease, rest, ended, deadline)).await
}

/// The only append to watch at first: one sync mostly covers it and those before it. Their commits are still known later,
/// but other outcomes end with the leadership, and so cannot be left unwatched.
fn watched_first<P>(waits: &[Wait<P>]) -> Option<&Wait<P>> {
    let (last, earlier) = waits.split_last()?;
    let awaits_commit = |wait: &Wait<P>| matches!(wait.when, AckWhen::Committed(_));
    earlier.iter().all(awaits_commit).then_some(last)
}

/// The rest of [`acknowledged`], for appends that take longer or fail, and for a lapse of the lease.
async fn watch_each<P: Copy>(
    lease: &Lease,
    waits: Vec<Wait<P>>,
    mut ended: Ended<P>,
    mut deadline: Instant,
) -> Vec<(P, AckError)> {
    let marks = Arc::<DirtyKeys>::default();
    // A request may name a partition twice, hence the number.
    let mut waiting = BTreeMap::new();
    for (number, wait) in waits.into_iter().enumerate() {
        if ended.take(&wait) {
            continue;
        }
        let watch = wait.partition.mark_acknowledgement(&marks, wait.when);
        if !ended.take(&wait) {
            waiting.insert((wait.partition.key(), number), (wait, watch));
        }
    }
    let mut has_lapsed = false;
    while !waiting.is_empty() {
        let until = deadline.min(Instant::now() + lease.left() + LEASE_STEP);
        if timeout_at(until, marks.marked()).await.is_ok() {
            // Only the marked partitions: thousands may be committed one after the other.
            for key in marks.take() {
                let of_key = (key, 0)..=(key, usize::MAX);
                let taken = waiting.extract_if(of_key, |_, (wait, _)| ended.take(wait));
                taken.for_each(drop);
            }
            continue;
        }
        has_lapsed |= !lease.is_valid();
        let error = if Instant::now() >= deadline {
            AckError::TimedOut
        } else if lease.regained(deadline).await {
            // The lease was renewed in the meantime. A failing disk may block the thread that reports a log as offline.
            waiting.keys().for_each(|(key, _)| marks.mark(*key));
            continue;
        } else {
            // The other appends do not wait for the lease again.
            deadline = Instant::now();
            AckError::LeaseExpired
        };
        let places = waiting.values().map(|(wait, _)| wait.place);
        let failed = places.map(|place| (place, error.clone()));
        ended.failed.extend(failed);
        break;
    }
    if !ended.done.is_empty() && (has_lapsed || !lease.is_valid()) {
        let has_lease = lease.regained(deadline).await;
        ended.after_lapse(has_lease);
    }
    ended.failed
}

impl<P: Copy> Ended<P> {
    /// Takes the outcome of an append, and returns whether it has one.
    fn take(&mut self, wait: &Wait<P>) -> bool {
        match wait.outcome() {
            None => return false,
            Some(Ok(())) => self.done.push(wait.clone()),
            Some(Err(failure)) => self.failed.push((wait.place, failure)),
        }
        true
    }

    /// Fails the appends whose records another leader may have replaced. A broker that has its lease back may have been
    /// fenced in the meantime, which ends its leader epochs.
    fn after_lapse(&mut self, has_lease: bool) {
        for wait in &self.done {
            if !has_lease || !wait.partition.has_led_since(wait.epoch) {
                self.failed.push((wait.place, AckError::LeaseExpired));
            }
        }
    }
}

impl<P> Wait<P> {
    fn is_done(&self) -> bool {
        self.partition.acknowledgement(self.epoch, self.when) == Acknowledgement::Done
    }

    fn outcome(&self) -> Option<Result<(), AckError>> {
        let acknowledgement = self.partition.acknowledgement(self.epoch, self.when);
        if acknowledgement == Acknowledgement::Done {
            return Some(Ok(()));
        }
        // A retired replica may have moved to another broker with the records, so it only says that it does not lead.
        if let Some(reason) = self.partition.offline_reason()
            && !self.partition.is_retired()
        {
            return Some(Err(AckError::Offline(reason)));
        }
        match acknowledgement {
            Acknowledgement::Done => Some(Ok(())),
            Acknowledgement::Waiting => None,
            Acknowledgement::NotEnoughReplicas => Some(Err(AckError::NotEnoughReplicas)),
            Acknowledgement::NotLeader => Some(Err(AckError::Deposed)),
        }
    }
}
