//! Lease and Settle. `highwater_coordinator::queues::host` decides; here are the waiting and the broker's own lease, without which another
//! leader may be leasing the same records.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::groups::limits::ID_BYTES_MAX;
use highwater_coordinator::queues::host::{LedQueue, Poll, Step, Worker};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{
    LeaseRequest, LeaseResponse, QuotaLimit, SettleRequest, SettleResponse, SettledPartition,
    Verdict,
};
use highwater_protocol::queue_settings::UNFINISHED_MAX;
use highwater_replica::api_error::ApiError;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::pending_rpcs::{self, time};
use crate::api::Response;
use crate::api::{Call, Handle, Peer};
use crate::cluster::lease;
use crate::service::eventual::Eventual;
use crate::shared::Shared;

/// Longest wait for records. A worker that is silent for twice as long is forgotten.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// A request may wait this long for a load, even if it asks for less.
const LOAD_WAIT: Duration = Duration::from_millis(500);

/// An error is held this long, because Kafka's clients repeat the request without a pause.
const ERROR_WAIT: Duration = Duration::from_millis(50);

/// Time limit for verdicts to be committed.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Memory that each partition of a waiting request takes.
const PARTITION_BYTES: usize = 512;

/// Results of one response that may have a message. Otherwise it could be far larger than its request.
const MESSAGES_MAX: usize = 100;

fn open(
    shared: &Arc<Shared>,
    peer: &Peer,
    name: &str,
    member_id: &str,
) -> Result<(Arc<LedQueue>, Worker), ApiError> {
    if ![name, member_id]
        .iter()
        .all(|id| (1..=ID_BYTES_MAX).contains(&id.len()))
    {
        return Err(ApiError::new(
            ErrorCode::InvalidRequest,
            format!("the names of a queue and its worker must have 1 to {ID_BYTES_MAX} bytes"),
        ));
    }
    let queue = pending_rpcs::open(shared, name)?;
    let worker = Worker {
        member_id: Arc::from(member_id),
        connection: peer.queues.note(shared, &queue),
    };
    Ok((queue, worker))
}

pub(super) fn no_lease() -> ApiError {
    ApiError::new(ErrorCode::NotLeader, "this broker's session is over")
}

impl Handle for LeaseRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        lease(self, call, false)
    }
}

/// The handler for workers that take jobs from several brokers at once. See [`Poll::isolate_suspects`].
pub(crate) fn lease_isolating_suspects(
    request: LeaseRequest,
    call: Call<'_, LeaseRequest>,
) -> Eventual<Response> {
    lease(request, call, true)
}

fn lease(
    request: LeaseRequest,
    mut call: Call<'_, LeaseRequest>,
    isolates_suspects: bool,
) -> Eventual<Response> {
    let (queue, worker) = match open(call.shared, call.peer, &request.queue, &request.member_id) {
        Ok(opened) => opened,
        Err(error) => return call.refuse(error),
    };
    let mut poll = Poll::new(queue, worker, &request, lease::now());
    if isolates_suspects {
        let image = call.shared.cluster.metadata.image();
        let earlier = image
            .brokers()
            .filter(|(id, _)| *id < call.shared.cluster.node_id);
        poll.isolate_suspects(earlier.count());
    }
    let (shared, quota_accounts) = (Arc::clone(call.shared), call.peer.quota_accounts.clone());
    let hurried = Arc::clone(&call.peer.waiting_fetches);
    let hung_up = call.peer.hung_up.clone();
    call.held += request.partitions.len() * PARTITION_BYTES;
    call.later(async move {
        // A debt is paid here, not by the connection, where it would hold up verdicts and renewals.
        let (debt, time_limit) = (
            quota_accounts.charge(QuotaLimit::FetchBytes, 0),
            Duration::from_millis(request.wait_ms_max.into()),
        );
        let mut response = if debt.is_zero() {
            wait(&shared, poll, &request, &hurried, &hung_up).await?
        } else {
            tokio::time::sleep(debt.min(time_limit.clamp(ERROR_WAIT, LOAD_WAIT))).await;
            poll.finish()
        };
        for one in response.partitions.iter_mut().skip(MESSAGES_MAX) {
            one.message = None;
        }
        let bytes = response
            .partitions
            .iter()
            .map(|one| one.records.len())
            .sum();
        shared.metrics.fetched(bytes);
        quota_accounts.charge(QuotaLimit::FetchBytes, bytes);
        response.throttle_ms = quota_accounts.throttle_ms(QuotaLimit::FetchBytes);
        Ok(response)
    })
}

/// Looks until there are records, the time is over, or `hurried` reports that other connections need the request's memory.
async fn wait(
    shared: &Arc<Shared>,
    mut poll: Poll,
    request: &LeaseRequest,
    hurried: &Notify,
    hung_up: &CancellationToken,
) -> Result<LeaseResponse, ApiError> {
    // A job that is leased to a worker which has gone would lose an attempt without being tried.
    if hung_up.is_cancelled() {
        return Ok(poll.finish());
    }
    // `None` without the broker's lease, before or after the look.
    let look = |shared: &Shared, poll: &mut Poll, may_block| {
        let step = shared
            .cluster
            .lease
            .is_valid()
            .then(|| poll.look(&shared.replicas.fetches(), may_block, time(&shared.clock)));
        step.filter(|_| shared.cluster.lease.is_valid())
    };
    let began = Instant::now();
    let mut deadline = began + Duration::from_millis(request.wait_ms_max.into()).min(WAIT_MAX);
    let mut step = look(shared, &mut poll, false);
    loop {
        match step {
            None | Some(Step::Respond) => break,
            Some(Step::Block) if Instant::now() > deadline + LOAD_WAIT => break,
            Some(Step::Block) => {
                let shared = Arc::clone(shared);
                let looked =
                    pending_rpcs::read(move || (look(&shared, &mut poll, true), poll)).await;
                (step, poll) = looked?;
                continue;
            }
            Some(Step::Load) => deadline = deadline.max(began + LOAD_WAIT),
            Some(Step::Fail) => deadline = deadline.min(began + ERROR_WAIT),
            Some(Step::Wait) => {}
        }
        tokio::select! {
            biased;
            () = shared.draining.cancelled() => break,
            () = hung_up.cancelled() => break,
            () = hurried.notified() => break,
            () = sleep_until(deadline) => break,
            () = poll.marks().marked() => step = look(shared, &mut poll, false),
        }
    }
    let mut response = poll.finish();
    if step.is_none() || !shared.cluster.lease.is_valid() {
        response.partitions = request
            .partitions
            .iter()
            .map(|at| Poll::refused(*at, no_lease()))
            .collect();
    }
    Ok(response)
}

/// A request may name a partition once for each of its leases, but must not make the leader walk it again and again.
fn repeats_too_much(request: &SettleRequest) -> bool {
    let (mut named, most) = (HashSet::new(), u64::from(UNFINISHED_MAX));
    let repeated = request
        .partitions
        .iter()
        .filter(|one| !named.insert(one.at));
    let offsets = repeated
        .flat_map(|one| &one.settlements)
        .map(|one| match one.verdict {
            Verdict::Redrive => most,
            _ => one
                .lease
                .last
                .get()
                .saturating_sub(one.lease.first.get())
                .min(most),
        });
    offsets.sum::<u64>() > 10 * most
}

impl Handle for SettleRequest {
    fn handle(self, mut call: Call<'_, Self>) -> Eventual<Response> {
        if repeats_too_much(&self) {
            return call.refuse(ApiError::new(
                ErrorCode::InvalidRequest,
                "the request repeats partitions with too many offsets",
            ));
        }
        if !matches!(self.leaving, None | Some(Verdict::Retry | Verdict::Return)) {
            return call.refuse(ApiError::new(
                ErrorCode::InvalidRequest,
                "a worker leaves with Retry or Return",
            ));
        }
        let (queue, worker) = match open(call.shared, call.peer, &self.queue, &self.member_id) {
            Ok(opened) => opened,
            Err(rejection) => return call.refuse(rejection),
        };
        let (shared, now) = (Arc::clone(call.shared), lease::now());
        call.held += self.partitions.len() * PARTITION_BYTES;
        let partitions = self.partitions.into_iter();
        let settling: Vec<_> = partitions
            .map(|requested| {
                (
                    requested.at,
                    queue.settle(shared.replicas.leaders(), &worker, requested, now),
                )
            })
            .collect();
        if let Some(verdict) = self.leaving {
            queue.leave(&self.member_id, verdict, now);
        }
        call.later(async move {
            let deadline = Instant::now() + SETTLE_TIMEOUT;
            let late = || ApiError::new(ErrorCode::RequestTimedOut, "the queue's coordinator has not confirmed the verdict; it may count all the same");
            let (mut partitions, mut lease_ms) = (Vec::new(), None);
            for (at, settling) in settling {
                let settled = async { timeout_at(deadline, settling?).await.ok().and_then(Result::ok).ok_or_else(late)? }.await;
                let (error, message, lost) = match settled.and_then(|one| shared.cluster.lease.is_valid().then_some(one).ok_or_else(no_lease)) {
                    Ok(settled) => {
                        lease_ms = Some(settled.lease_ms.min(lease_ms.unwrap_or(u32::MAX)));
                        (ErrorCode::None, None, settled.lost)
                    }
                    Err(rejection) => (rejection.code, Some(rejection.message), Vec::new()),
                };
                partitions.push(SettledPartition { at, error, message, lost });
            }
            Ok(SettleResponse { lease_ms: lease_ms.unwrap_or(0), partitions })
        })
    }
}
