//! Waits until appended records are as safe as the sender demands.

use std::sync::Arc;
use std::time::Duration;

use highwater_coordination::partition_leader::AckWhen;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::LeaderEpoch;
use highwater_replica::partition::{Acknowledgement, Partition};
use highwater_replica::refusal::Refusal;
use tokio::sync::Notify;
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
    let notify = Arc::new(Notify::new());
    let watch = |wait: Wait<P>| {
        let watch = wait.partition.watch_acknowledgement(&notify, wait.when);
        (wait, watch)
    };
    let mut waits: Vec<_> = waits.into_iter().map(watch).collect();
    loop {
        waits.retain(|(wait, _)| {
            let failure = match wait.outcome() {
                None => return true,
                Some(Ok(())) => return false,
                Some(Err(failure)) => failure,
            };
            failed.push((wait.place, failure));
            false
        });
        if waits.is_empty() {
            break;
        }
        let now = Instant::now();
        // The remaining time is counted in whole milliseconds, so wait a moment longer.
        let lease = shared.lease.left().map(|left| now + left + LEASE_STEP);
        let until = lease.map_or(deadline, |lease| lease.min(deadline));
        if timeout_at(until, notify.notified()).await.is_ok() {
            continue;
        }
        let (code, message) = if Instant::now() >= deadline {
            let message =
                "appended, but not acknowledged in time; the records may still be committed";
            (ErrorCode::RequestTimedOut, message)
        } else if shared.lease.is_valid() {
            // The lease was renewed in the meantime.
            continue;
        } else {
            (ErrorCode::NotLeader, OVER_AFTER_APPEND)
        };
        failed.extend(waits.iter().map(|(wait, _)| {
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
        if self.partition.is_retired() {
            return failed(
                ErrorCode::UnknownTopicId,
                "the topic was deleted".to_owned(),
            );
        }
        if let Some(reason) = self.partition.offline_reason() {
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
