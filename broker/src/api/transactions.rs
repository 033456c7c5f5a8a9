//! The requests of producers and administrators about transactions, for [`highwater_coordinator::transactions`].

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::shard::host::{Outcome, not_coordinator};
use highwater_coordinator::transactions::{Listed, ProducerRequest, Reply, Request, Transactions};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId, Timestamp};
use highwater_protocol::messages as m;
use highwater_protocol::transaction_record::{Transaction, TransactionVersion};
use highwater_replica::api_error::ApiError;

use super::Response;
use super::coordinated::{CoordinatorRequest, only};
use super::{Call, Handle, Peer};
use crate::access::Permissions;
use crate::access::undescribed::undescribed_transaction;
use crate::auth::caller::Origin;
use crate::service::coordinators::{outcomes, unexpected};
use crate::service::decisions::{Now, ask};
use crate::service::eventual::Eventual;
use crate::service::transactions::{HELD_MAX, done, identity, verification};
use crate::shared::Shared;
use crate::shared::coordinators::Coordinators;

/// Maximum number of transactional ids in a list.
const LISTED_MAX: usize = 1000;
/// Maximum size of the ids in one page of a list, in bytes.
const LISTED_BYTES_MAX: usize = 1 << 20;

/// The identity that a producer uses from now on.
fn new_identity(
    outcomes: Vec<(String, Outcome<Transactions>)>,
) -> Result<m::ProducerIdentity, ApiError> {
    match done(only(outcomes))? {
        Reply::Identity(identity) => Ok(m::ProducerIdentity {
            producer_id: identity.producer_id,
            producer_epoch: identity.epoch,
        }),
        other => Err(unexpected(&other)),
    }
}

/// A request with one part, about one transactional id.
fn about(transactional_id: String, request: ProducerRequest) -> Vec<(String, Request)> {
    let part = Request::Of {
        transactional_id: transactional_id.clone(),
        request,
    };
    vec![(transactional_id, part)]
}

macro_rules! coordinated_by_transactions {
    () => {
        type Machine = Transactions;

        fn shards(coordinators: &Coordinators) -> &Shards<Transactions> {
            coordinators.transactions()
        }
    };
}

impl CoordinatorRequest for m::InitTransactionsRequest {
    coordinated_by_transactions!();

    fn held_max(&self) -> Duration {
        HELD_MAX
    }

    fn parts(self, _: &Peer) -> Vec<(String, Request)> {
        let request = ProducerRequest::Initialize {
            timeout_ms: self.timeout_ms,
            present: self.present.as_ref().map(identity),
        };
        about(self.transactional_id, request)
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Transactions>)>,
    ) -> Result<m::InitTransactionsResponse, ApiError> {
        let identity = new_identity(outcomes)?;
        Ok(m::InitTransactionsResponse { identity })
    }
}

impl CoordinatorRequest for m::EndTransactionRequest {
    coordinated_by_transactions!();

    fn held_max(&self) -> Duration {
        HELD_MAX
    }

    fn parts(self, _: &Peer) -> Vec<(String, Request)> {
        let request = ProducerRequest::End {
            identity: identity(&self.identity),
            version: TransactionVersion::Two,
            result: self.result,
        };
        about(self.transactional_id, request)
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Transactions>)>,
    ) -> Result<m::EndTransactionResponse, ApiError> {
        let identity = new_identity(outcomes)?;
        Ok(m::EndTransactionResponse { identity })
    }
}

impl CoordinatorRequest for m::AbortTransactionRequest {
    coordinated_by_transactions!();

    fn parts(self, _: &Peer) -> Vec<(String, Request)> {
        let request = ProducerRequest::Abort {
            identity: identity(&self.identity),
        };
        about(self.transactional_id, request)
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Transactions>)>,
    ) -> Result<m::AbortTransactionResponse, ApiError> {
        match done(only(outcomes))? {
            Reply::Done => Ok(m::AbortTransactionResponse { reserved: false }),
            other => Err(unexpected(&other)),
        }
    }
}

impl CoordinatorRequest for m::VerifyTransactionRequest {
    coordinated_by_transactions!();

    fn held_max(&self) -> Duration {
        HELD_MAX
    }

    fn parts(self, _: &Peer) -> Vec<(String, Request)> {
        vec![(self.transactional_id.clone(), verification(self))]
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Transactions>)>,
    ) -> Result<m::VerifyTransactionResponse, ApiError> {
        match done(only(outcomes))? {
            Reply::Done => Ok(m::VerifyTransactionResponse {
                error: ErrorCode::None,
            }),
            other => Err(unexpected(&other)),
        }
    }
}

impl CoordinatorRequest for m::DescribeTransactionsRequest {
    coordinated_by_transactions!();

    fn parts(self, _: &Peer) -> Vec<(String, Request)> {
        let parts = self.transactional_ids.into_iter();
        parts
            .map(|id| (id.clone(), Request::Describe(vec![id])))
            .collect()
    }

    fn respond(
        _: &Shared,
        outcomes: Vec<(String, Outcome<Transactions>)>,
    ) -> Result<m::DescribeTransactionsResponse, ApiError> {
        let transactions = outcomes.into_iter().map(|(id, outcome)| {
            let described = done(outcome).and_then(|reply| match reply {
                Reply::Described(mut described) => described
                    .pop()
                    .and_then(|(_, state)| state)
                    .ok_or_else(|| ApiError {
                        code: ErrorCode::TransactionNotFound,
                        message: "no producer has this transactional id, or it has expired"
                            .to_owned(),
                    }),
                other => Err(unexpected(&other)),
            });
            describe(id, described)
        });
        Ok(m::DescribeTransactionsResponse {
            transactions: transactions.collect(),
        })
    }
}

fn describe(
    transactional_id: String,
    described: Result<Transaction, ApiError>,
) -> m::TransactionDescription {
    match described {
        Ok(state) => m::TransactionDescription {
            transactional_id,
            error: ErrorCode::None,
            message: None,
            identity: m::ProducerIdentity {
                producer_id: state.producer_id,
                producer_epoch: state.producer_epoch,
            },
            state: state.state,
            timeout_ms: state.timeout_ms,
            begun: state.begun,
            topics: state.topics,
        },
        Err(error) => undescribed_transaction(transactional_id, error),
    }
}

/// Every broker lists the transactional ids that it coordinates itself.
impl Handle for m::ListTransactionsRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        let shared = Arc::clone(call.shared);
        let origin = call.peer.origin();
        call.later(list_visible(shared, origin, self))
    }
}

/// A page with the ids that the caller may describe. The next page is asked for by the last id, so only the last may be empty.
async fn list_visible(
    shared: Arc<Shared>,
    origin: Origin,
    mut request: m::ListTransactionsRequest,
) -> Result<m::ListTransactionsResponse, ApiError> {
    loop {
        let mut page = list(Arc::clone(&shared), request.clone()).await?;
        request.after = page
            .transactions
            .last()
            .map(|last| last.transactional_id.clone());
        let permissions = Permissions::of(&shared, &origin, "ListTransactions");
        page.transactions.retain(|one| {
            let id = (
                m::ResourceKind::TransactionalId,
                one.transactional_id.as_str(),
            );
            origin.link.is_some() || permissions.may(m::AclOperation::Describe, id)
        });
        if !page.has_more || !page.transactions.is_empty() {
            return Ok(page);
        }
    }
}

/// A broker with its leader epoch.
pub(super) type Leader = (NodeId, LeaderEpoch);

/// The coordinators of all shards; `None` for a shard without one.
pub(super) fn leaders(image: &ClusterImage, kind: m::CoordinatorKind) -> Vec<Option<Leader>> {
    let topic = image.topic(kind.topic());
    let partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
    let leaders = partitions.map(|partition| {
        let leader = partition.leader;
        leader.map(|leader| (leader, partition.leader_epoch))
    });
    leaders.collect()
}

/// The broker that reports offline coordinators in its lists. It is only one, because callers add up the numbers of all.
pub(super) fn first_active(image: &ClusterImage) -> Option<NodeId> {
    let active = image.brokers().filter(|(_, broker)| broker.is_active());
    active.map(|(node, _)| node).min()
}

/// The number of coordinators that this broker should be and has not begun to be. The `first` one also counts those without a leader.
pub(super) fn not_begun(
    leaders: &[Option<Leader>],
    this: NodeId,
    first: Option<NodeId>,
    begun: &[(PartitionId, LeaderEpoch)],
) -> u32 {
    let shards = leaders.iter().zip(0u32..).map(|(leader, index)| {
        leader.map_or(first == Some(this), |(leader, epoch)| {
            leader == this && !begun.contains(&(PartitionId::new(index), epoch))
        })
    });
    shards.map(u32::from).sum()
}

/// The transactional ids that this broker coordinates.
pub(super) async fn list(
    shared: Arc<Shared>,
    request: m::ListTransactionsRequest,
) -> Result<m::ListTransactionsResponse, ApiError> {
    let now = Now::of(&shared);
    let open_since = request.open_ms_min.map(|open_ms| {
        let open_ms = i64::try_from(open_ms).unwrap_or(i64::MAX);
        Timestamp::from_millis(shared.clock.stamp().millis().saturating_sub(open_ms))
    });
    let (mut listed, mut coordinators) = (Vec::<Listed>::new(), Vec::new());
    let shards = shared.coordinators.transactions().all();
    let begun = shards.iter().map(|shard| (shard.index(), shard.epoch()));
    let begun: Vec<_> = begun.collect();
    let mut unavailable = not_begun(
        &leaders(now.image(), m::CoordinatorKind::Transaction),
        shared.cluster.node_id,
        first_active(now.image()),
        &begun,
    );
    // One after the other, so that a list never holds more than the ids of two coordinators.
    for shard in shards {
        let part = Request::List {
            after: request.after.clone(),
            producer_id: request.producer_id,
            open_since,
            limit: LISTED_MAX + 1,
        };
        let accepted = ask(&shared, &shard, part, &now);
        let outcome = outcomes(&shared, vec![accepted], Duration::ZERO).await;
        match outcome.into_iter().next().map(done) {
            Some(Ok(Reply::Listed(more))) => {
                listed.extend(more);
                coordinators.push(m::ListedCoordinator {
                    partition: shard.index(),
                    epoch: shard.epoch(),
                });
            }
            Some(Ok(other)) => return Err(unexpected(&other)),
            // Another broker is loading them, or they cannot be read now. The others are listed.
            Some(Err(ApiError {
                code:
                    ErrorCode::CoordinatorLoading
                    | ErrorCode::NotCoordinator
                    | ErrorCode::CoordinatorUnavailable,
                ..
            }))
            | None => unavailable += 1,
            Some(Err(error)) => return Err(error),
        }
        listed.sort_unstable_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        listed.truncate(LISTED_MAX + 1);
    }
    if !shared.cluster.lease.is_valid() {
        return Err(not_coordinator());
    }
    let mut bytes = 0;
    let fitting = listed.iter().take(LISTED_MAX).take_while(|one| {
        bytes += one.transactional_id.len();
        bytes <= LISTED_BYTES_MAX
    });
    let count = fitting.count();
    let has_more = listed.len() > count;
    listed.truncate(count);
    let transactions = listed.into_iter().map(|one| m::ListedTransaction {
        transactional_id: one.transactional_id,
        producer_id: one.producer_id,
        state: one.state,
        begun: one.begun,
    });
    Ok(m::ListTransactionsResponse {
        transactions: transactions.collect(),
        has_more,
        unavailable,
        coordinators,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The live transactions of such a coordinator must not pass for hanging ones.
    #[test]
    fn a_transaction_coordinator_counts_as_not_ready_until_it_starts_in_the_current_leader_epoch() {
        let (this, other) = (NodeId::new(1), NodeId::new(2));
        let epoch = LeaderEpoch::new;
        let leaders = [
            Some((this, epoch(3))),
            Some((other, epoch(3))),
            None,
            Some((this, epoch(5))),
        ];
        let begun = [0, 3].map(|index| (PartitionId::new(index), epoch(3)));
        assert_eq!(not_begun(&leaders, this, None, &[]), 2);
        assert_eq!(
            not_begun(&leaders, this, None, &begun),
            1,
            "in an earlier epoch"
        );
        assert_eq!(not_begun(&leaders[..3], this, None, &begun), 0);
    }

    #[test]
    fn exactly_one_broker_reports_the_coordinators_that_are_offline() {
        let brokers = [1, 2].map(NodeId::new);
        let reported = brokers.map(|this| not_begun(&[None; 3], this, Some(brokers[0]), &[]));
        assert_eq!(reported, [3, 0]);
    }
}
