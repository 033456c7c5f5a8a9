//! Whether so many voters have ended that there can be no leader.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use futures_util::future::{BoxFuture, join_all};
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::RaftProbeRequest;
use highwater_transport::{ConnectError, RequestError};

use super::Quorum;
use super::elections::is_majority;
use super::timers;
use super::types::{node_id, raft_id};

impl Quorum {
    /// Waits until the processes of a majority have ended. There is no leader before one of them is started again.
    pub fn majority_ended(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            while self.may_have_leader().await {
                tokio::time::sleep(timers::absence_pause(self.election_timeout)).await;
            }
        })
    }

    async fn may_have_leader(&self) -> bool {
        let configs = self.metrics(|metrics| {
            let membership = metrics.membership_config.membership();
            membership.get_joint_config().clone()
        });
        let voters: BTreeSet<u64> = configs.iter().flatten().copied().collect();
        let others = voters.iter().filter(|id| **id != raft_id(self.me));
        let ended = others.map(|id| async { (*id, self.has_ended(node_id(*id)).await) });
        let ended = join_all(ended).await.into_iter();
        let ended: BTreeSet<u64> = ended
            .filter(|(_, ended)| *ended)
            .map(|(id, _)| id)
            .collect();
        let left = &voters - &ended;
        configs.iter().all(|voters| is_majority(&left, voters))
    }

    /// Only a refused connection is a proof. A node that does not respond may be slow, or cut off.
    async fn has_ended(&self, node: NodeId) -> bool {
        let request = RaftProbeRequest {
            target: node,
            from: self.me,
        };
        let timeout = timers::round_trip_max(self.election_timeout);
        match self.peers.call(node, &request, timeout).await {
            Err(RequestError::Connect(ConnectError::Io { source, .. })) => {
                source.kind() == ErrorKind::ConnectionRefused
            }
            _ => false,
        }
    }
}
