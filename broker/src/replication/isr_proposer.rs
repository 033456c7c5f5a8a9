//! Sends the ISR proposals of the partitions that this broker leads to the controller, and passes its
//! decisions back to them.
//!
//! One request is in flight at a time, with all pending proposals. If a request gets no response,
//! the leaders repeat the proposals, because the controller may have applied them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use highwater_cluster::liveness::health::Outlook;
use highwater_cluster::replication::leader::AlterOutcome;
use highwater_protocol::api::{Repeat, Request};
use highwater_protocol::ids::{BrokerEpoch, NodeId, TopicId};
use highwater_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse, IsrProposal};
use highwater_replica::api_error::ApiError;
use highwater_replica::by_topic;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::Partitions;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::cluster::lease;
use crate::telemetry::metrics::ReplicationCounters;

/// Maximum number of proposals in one request.
const PROPOSALS_MAX: usize = 10_000;
/// Time limit for the controller's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after a request without a response.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Bounds of the time between two checks for lagging followers.
const TICK_MIN: Duration = Duration::from_millis(20);
const TICK_MAX: Duration = Duration::from_secs(2);
/// The log names so many partitions in [`LINES_PERIOD`], and counts the others. A limit for each request would not do, because
/// a broker that returns joins the ISRs in many small requests.
const LINES_MAX: usize = 100;
const LINES_PERIOD: Duration = Duration::from_secs(10);

/// The pending response of the controller.
pub(crate) type Altering = BoxFuture<'static, Result<AlterPartitionResponse, ApiError>>;

/// Sends a request to the controller on any broker, and waits for the response up to the given
/// time.
pub(crate) type AlterCall = Arc<dyn Fn(AlterPartitionRequest, Duration) -> Altering + Send + Sync>;

/// The parts of the broker that the proposer works with.
pub(crate) struct IsrProposer {
    pub(crate) node: NodeId,
    /// This broker's current broker epoch; `None` while it is not registered, and then nothing is proposed.
    pub(crate) broker_epoch: Arc<dyn Fn() -> Option<BrokerEpoch> + Send + Sync>,
    pub(crate) partitions: Arc<Partitions>,
    /// `replica.lag.time.max`
    pub(crate) lag_time_max: Duration,
    /// The health of the cluster, once in every round of probes.
    pub(crate) outlook: watch::Receiver<Arc<Outlook>>,
    pub(crate) call: AlterCall,
    pub(crate) counters: Arc<ReplicationCounters>,
    pub(crate) stop: CancellationToken,
}

// The error for a second copy says nothing about the first copy, which may still be applied. So the request
// is never repeated automatically: the leaders repeat their proposals themselves, and remember that the
// outcome is unknown.
const _: () = assert!(matches!(AlterPartitionRequest::API.repeat(), Repeat::Never));

type Sent = (Arc<Partition>, TopicId, IsrProposal);

/// The lines that name a partition in the present period.
struct Lines {
    since: Instant,
    written: usize,
}

impl Lines {
    fn new(since: Instant) -> Self {
        Self { since, written: 0 }
    }

    /// Returns how many of the wanted lines may be written.
    fn take(&mut self, wanted: usize, now: Instant) -> usize {
        if now >= self.since + LINES_PERIOD {
            *self = Self::new(now);
        }
        let granted = wanted.min(LINES_MAX - self.written);
        self.written += granted;
        granted
    }
}

impl IsrProposer {
    /// Runs until stopped.
    pub(crate) async fn run(self) {
        let mut tick = interval((self.lag_time_max / 4).clamp(TICK_MIN, TICK_MAX));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let lag_ms_max = u64::try_from(self.lag_time_max.as_millis()).unwrap_or(u64::MAX);
        let mut outlook = self.outlook.clone();
        let mut lines = Lines::new(Instant::now());
        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                Ok(()) = outlook.changed() => {
                    let outlook = Arc::clone(&outlook.borrow_and_update());
                    self.partitions.on_conditions(&outlook.followers, lease::now());
                }
                _ = tick.tick() => self.partitions.on_isr_tick(lease::now(), lag_ms_max),
                () = self.partitions.proposals().marked() => {
                    tokio::select! {
                        () = self.stop.cancelled() => return,
                        () = self.propose(&mut lines) => {}
                    }
                }
            }
        }
    }

    /// Sends all pending proposals, and passes the decisions on to the leaders.
    async fn propose(&self, lines: &mut Lines) {
        let keys = self.partitions.proposals().take();
        let Some(broker_epoch) = (self.broker_epoch)() else {
            // A broker that is not registered will not lead for long; the next tick tries again.
            tokio::time::sleep(RETRY_AFTER).await;
            return;
        };
        let mut sent: Vec<Sent> = Vec::new();
        for key in keys {
            if sent.len() >= PROPOSALS_MAX {
                self.partitions.proposals().mark(key);
                continue;
            }
            if let Some(partition) = self.partitions.online_one(key)
                && let Some(proposal) = partition.take_proposal()
            {
                sent.push((partition, key.0, proposal));
            }
        }
        if sent.is_empty() {
            return;
        }
        let proposals = sent
            .iter()
            .map(|(_, topic, proposal)| (*topic, proposal.clone()));
        let request = AlterPartitionRequest {
            node_id: self.node,
            broker_epoch,
            topics: by_topic::proposals(proposals),
        };
        // If this future is dropped before the response arrives, the outcome of the proposals is
        // unknown.
        let mut undecided = Undecided { sent };
        let reply = (self.call)(request, RESPONSE_TIMEOUT).await;
        let sent = std::mem::take(&mut undecided.sent);
        match reply {
            Ok(response) => self.apply(sent, &response, lines),
            Err(error) => {
                debug!(code = %error.code, message = error.message, "the controller did not decide the ISR proposals; repeating them");
                self.counters.isr_proposals_failed(sent.len());
                // Even after an error, an earlier attempt to deliver the request may have reached
                // the controller.
                unknown(sent);
                tokio::time::sleep(RETRY_AFTER).await;
            }
        }
    }

    fn apply(&self, sent: Vec<Sent>, response: &AlterPartitionResponse, lines: &mut Lines) {
        let now = lease::now();
        let decisions = response.topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(|decision| ((topic.topic_id, decision.partition), decision))
        });
        let decisions: BTreeMap<_, _> = decisions.collect();
        let named = lines.take(sent.len(), Instant::now());
        let (further, mut failed) = (sent.len() - named, 0_usize);
        for (index, (partition, topic_id, proposal)) in sent.into_iter().enumerate() {
            let decision = decisions.get(&(topic_id, proposal.partition));
            let outcome =
                decision.map_or(AlterOutcome::Unknown, |decision| AlterOutcome::of(decision));
            if index < named {
                info!(
                    topic = %partition.topic(), partition = %proposal.partition,
                    proposed = ?proposal.isr.iter().map(|member| member.node_id.get()).collect::<Vec<_>>(),
                    ?outcome, "ISR proposal decided"
                );
            }
            if !matches!(outcome, AlterOutcome::Changed { .. }) {
                self.counters.isr_proposals_failed(1);
                failed += usize::from(index >= named);
            }
            partition.on_alter_outcome(&proposal, outcome, now);
        }
        if further > 0 {
            info!(
                partitions = further,
                failed, "further ISR proposals decided"
            );
        }
    }
}

struct Undecided {
    sent: Vec<Sent>,
}

impl Drop for Undecided {
    fn drop(&mut self) {
        unknown(std::mem::take(&mut self.sent));
    }
}

fn unknown(sent: Vec<Sent>) {
    let now = lease::now();
    for (partition, _, proposal) in sent {
        partition.on_alter_outcome(&proposal, AlterOutcome::Unknown, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_requests_name_no_more_partitions_than_a_large_one() {
        let began = Instant::now();
        let mut lines = Lines::new(began);
        let named = [60, 60, 60].map(|wanted| lines.take(wanted, began));
        assert_eq!(named, [60, 40, 0]);
        assert_eq!(lines.take(20_000, began + LINES_PERIOD), LINES_MAX);
    }
}
