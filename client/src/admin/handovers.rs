//! Whether a list that all brokers contribute to is complete. While a coordinator moves, the former one may have given its
//! ids up before the next one knows that they are its own: then neither lists them, and neither reports them as missing.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use highwater_protocol::ids::{LeaderEpoch, NodeId, PartitionId};
use highwater_protocol::messages as m;
use tokio::time::Instant;

use super::Admin;
use crate::error::AdminError;
use crate::metadata::Metadata;

/// Everything that brokers have said about the leaders of the coordinators' partitions.
#[derive(Debug, Default)]
pub(super) struct Leaders(BTreeSet<(PartitionId, LeaderEpoch, Option<NodeId>)>);

impl Leaders {
    /// The number of coordinators that are missing, or about which the brokers have said different things.
    pub(super) fn unsettled(&self) -> u32 {
        let said: Vec<_> = self.0.iter().collect();
        let partitions = said.chunk_by(|a, b| a.0 == b.0);
        let unsettled = partitions.map(|said| u32::from(!matches!(said, [(_, _, Some(_))])));
        unsettled.sum()
    }
}

/// Collects a list from the start again while a broker fails to respond, for at most one request timeout. A broker that has just
/// stopped is in the metadata until it is fenced, and others then take its part.
pub(super) async fn collect_list<'a, T>(
    admin: &Admin,
    collect: impl Fn() -> BoxFuture<'a, Result<T, AdminError>>,
) -> Result<T, AdminError> {
    let deadline = Instant::now() + admin.core().request_timeout;
    let mut failures = 0;
    loop {
        let error = match collect().await {
            Err(AdminError::Request(error)) if error.is_retriable() => error,
            result => return result,
        };
        failures += 1;
        let pause = admin.core().backoff.wait(failures);
        if Instant::now() + pause >= deadline {
            return Err(error.into());
        }
        tokio::time::sleep(pause).await;
    }
}

/// Adds what a broker says now. To be called before and after it is asked for its part of a list.
pub(super) async fn note_leaders(
    admin: &Admin,
    kind: m::CoordinatorKind,
    broker: NodeId,
    leaders: &mut Leaders,
) -> Result<(), AdminError> {
    let request = Metadata::request(kind.topic());
    let topics = admin.core().ask(broker, &request).await?.topics;
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let said = partitions.map(|one| (one.partition, one.leader_epoch, one.leader));
    leaders.0.extend(said);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coordinators_that_move_or_are_missing_during_a_list_request_are_detected() {
        let said = |partition, epoch, leader: Option<u32>| {
            let leader = leader.map(NodeId::new);
            (PartitionId::new(partition), LeaderEpoch::new(epoch), leader)
        };
        let mut leaders = Leaders([said(0, 3, Some(1)), said(1, 7, Some(2))].into());
        assert_eq!(leaders.unsettled(), 0);
        leaders.0.insert(said(1, 8, Some(3)));
        assert_eq!(leaders.unsettled(), 1);
        leaders.0.insert(said(2, 4, None));
        assert_eq!(leaders.unsettled(), 2);
    }
}
