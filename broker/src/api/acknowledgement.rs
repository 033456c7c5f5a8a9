//! Waits until appended records are as safe as the sender demands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_coordination::partition_leader::AckWhen;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::LeaderEpoch;
use highwater_replica::dirty_keys::DirtyKeys;
use highwater_replica::partition::{Acknowledgement, Partition};
use highwater_replica::refusal::Refusal;
use tokio::time::{Instant, timeout_at};

use crate::shared::Shared;

/// Wait this much longer than the lease, whose end is counted in whole milliseconds.
const LEASE_STEP: Duration = Duration::from_millis(2);

/// Why an append without a lease is not acknowledged.
pub(super) const OVER_AFTER_APPEND: &str =
    "this broker's lease has expired; the records were appended, but may be lost";

/// An append that is not acknowledged yet.
#[derive(Debug)]
pub(super) struct Wait<P> {
    pub(super) partition: Arc<Partition>,
    pub(super) epoch: LeaderEpoch,
    pub(super) when: AckWhen,
    /// Position of its result in the response.
    pub(super) place: P,
}

/// Waits until every append is acknowledged or has failed, until the deadline, or until this
/// broker's lease expires. A broker that is cut off from the cluster does not know the current
/// leader, so its clients should not wait until the deadline. Returns what has failed.
pub(super) async fn acknowledged<P: Copy>(
    shared: &Shared,
    waits: Vec<Wait<P>>,
    deadline: Instant,
) -> Vec<(P, Refusal)> {
    let mut failed = Vec::new();
    let marks = Arc::<DirtyKeys>::default();
    // A request may name a partition twice, hence the number.
    let mut waiting = BTreeMap::new();
    for (number, wait) in waits.into_iter().enumerate() {
        let watch = wait.partition.mark_acknowledgement(&marks, wait.when);
        match wait.outcome() {
            None => drop(waiting.insert((wait.partition.key(), number), (wait, watch))),
            Some(outcome) => failed.extend(outcome.err().map(|failure| (wait.place, failure))),
        }
    }
    while !waiting.is_empty() {
        let now = Instant::now();
        // The remaining time is counted in whole milliseconds, so wait a moment longer.
        let lease = shared.lease.left().map(|left| now + left + LEASE_STEP);
        let until = lease.map_or(deadline, |lease| lease.min(deadline));
        if timeout_at(until, marks.marked()).await.is_ok() {
            // Only the marked partitions: thousands may be committed one after the other.
            for key in marks.take() {
                let ended = waiting.extract_if((key, 0)..=(key, usize::MAX), |_, (wait, _)| {
                    let Some(outcome) = wait.outcome() else {
                        return false;
                    };
                    failed.extend(outcome.err().map(|failure| (wait.place, failure)));
                    true
                });
                ended.for_each(drop);
            }
            continue;
        }
        let (code, message) = if Instant::now() >= deadline {
            let message =
                "appended, but not acknowledged in time; the records may still be committed";
            (ErrorCode::RequestTimedOut, message)
        } else if shared.lease.is_valid() {
            // The lease was renewed in the meantime. A failing disk may block the thread that reports a log as offline.
            waiting.keys().for_each(|(key, _)| marks.mark(*key));
            continue;
        } else {
            (ErrorCode::NotLeader, OVER_AFTER_APPEND)
        };
        failed.extend(waiting.values().map(|(wait, _)| {
            let message = message.to_owned();
            (wait.place, Refusal { code, message })
        }));
        break;
    }
    failed
}

impl<P> Wait<P> {
    fn outcome(&self) -> Option<Result<(), Refusal>> {
        let acknowledgement = self.partition.acknowledgement(self.epoch, self.when);
        if acknowledgement == Acknowledgement::Done {
            return Some(Ok(()));
        }
        let failed = |code, message: String| Some(Err(Refusal { code, message }));
        // A retired replica may have moved to another broker with the records, so it only says that it does not lead.
        if let Some(reason) = self.partition.offline_reason()
            && !self.partition.is_retired()
        {
            return failed(ErrorCode::PartitionOffline, reason);
        }
        match acknowledgement {
            Acknowledgement::Done => Some(Ok(())),
            Acknowledgement::Waiting => None,
            Acknowledgement::NotEnoughReplicas => failed(
                ErrorCode::NotEnoughReplicasAfterAppend,
                "appended, but the ISR has become smaller than min.insync.replicas; \
                 the records may still be committed"
                    .to_owned(),
            ),
            Acknowledgement::NotLeader => failed(
                ErrorCode::NotLeader,
                "appended, but this broker no longer leads the partition; the records may be lost"
                    .to_owned(),
            ),
        }
    }
}
