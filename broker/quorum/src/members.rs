//! Voters and learners of the metadata quorum.
//!
//! A node is a learner before it votes. It gets a vote once the leader has seen it store the log for a whole election timeout
//! (`followers`). A longer wait would make nothing safer, and would leave a new cluster with a single voter for longer.
//!
//! Every change of voters goes through a joint configuration. If a change is interrupted, the next leader completes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{DescribeQuorumResponse, QuorumMember};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, EntryPayload, Precondition, ServerState};
use tokio_util::sync::CancellationToken;

use super::proposals::{Written, write_when_in_contact};
use super::types::{Member, Membership, node_id, raft_id};
use super::{ProposeError, Quorum, timers};

impl Quorum {
    /// Adds a node as a learner: it receives the log, but does not vote. Does not wait until the
    /// node has the log. Does nothing if the node is already a member.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`], [`ProposeError::Members`], [`ProposeError::Unknown`]
    pub fn add_learner<'a>(
        &'a self,
        node: NodeId,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<(), ProposeError>> {
        Box::pin(async move {
            if self.is_member(node) {
                return Ok(());
            }
            let member = Member {
                host: host.to_owned(),
                port,
            };
            let nodes = BTreeMap::from([(raft_id(node), member)]);
            self.change(ChangeMembers::AddNodes(nodes)).await
        })
    }

    /// Sets the voters. They must be members, and new voters must [keep up](Self::keeps_up). Former
    /// voters become learners. The change takes two entries, through a joint configuration; if the
    /// leader is lost in between, the next leader completes it.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`], [`ProposeError::Members`], [`ProposeError::Unknown`]
    pub fn set_voters<'a>(
        &'a self,
        voters: &'a BTreeSet<NodeId>,
    ) -> BoxFuture<'a, Result<(), ProposeError>> {
        Box::pin(async move {
            let wanted: BTreeSet<u64> = voters.iter().map(|node| raft_id(*node)).collect();
            let is_so = self.membership(|now| now.get_joint_config()[..] == [wanted.clone()]);
            if is_so && self.leadership.borrow().is_some() {
                return Ok(());
            }
            let (present, _) = self.members();
            let unproven = voters
                .difference(&present)
                .find(|node| !self.keeps_up(**node));
            if let Some(node) = unproven {
                return Err(ProposeError::Members(format!(
                    "node {node} does not keep up with the metadata log, so it cannot vote yet; check that it is running and reachable"
                )));
            }
            self.change(ChangeMembers::ReplaceAllVoters(wanted)).await
        })
    }

    /// Whether a node has responded to this leader for a whole election timeout, and has the log
    /// except for its last entries. Only such a node gets a vote: if nodes that do not exist had
    /// votes, a majority could be missing permanently.
    pub fn keeps_up(&self, node: NodeId) -> bool {
        let (term, last) = self.metrics(|metrics| (metrics.current_term, metrics.last_log_index));
        node == self.me
            || self
                .followers
                .keeps_up(node, term, last.unwrap_or_default())
    }

    /// Index of the last entry that a node has acknowledged to this leader; 0 without a response.
    pub fn stored_index(&self, node: NodeId) -> u64 {
        let (term, last) = self.metrics(|metrics| (metrics.current_term, metrics.last_log_index));
        if node == self.me {
            return last.unwrap_or_default();
        }
        self.followers.stored(node, term).unwrap_or_default()
    }

    /// Removes a learner. Does nothing if the node is not a member.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`], [`ProposeError::Members`], [`ProposeError::Unknown`]
    pub fn remove_node(&self, node: NodeId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            if self.membership(|now| now.voter_ids().any(|id| id == raft_id(node))) {
                return Err(ProposeError::Members(format!("node {node} is a voter")));
            }
            if !self.is_member(node) {
                return Ok(());
            }
            let nodes = BTreeSet::from([raft_id(node)]);
            self.change(ChangeMembers::RemoveNodes(nodes)).await
        })
    }

    /// Records the node as one that stores the metadata, for tests that only send requests in its
    /// name.
    #[cfg(feature = "testing")]
    pub fn pretend_stored(&self, node: NodeId) {
        let sent = tokio::time::Instant::now();
        self.followers.note(node, self.term(), sent, u64::MAX >> 1);
    }

    /// The number of voters, as far as this node knows; `None` while the voters change.
    pub fn settled_voters(&self) -> Option<usize> {
        self.membership(|now| match &now.get_joint_config()[..] {
            [voters] => Some(voters.len()),
            _ => None,
        })
    }

    /// Voters and learners, as far as this node knows. During a change, the voters of both sets.
    pub fn members(&self) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
        self.membership(|membership| {
            let voters = membership.voter_ids().map(node_id).collect();
            let learners = membership.non_write_voter_ids().map(node_id).collect();
            (voters, learners)
        })
    }

    /// Whether a change of voters is in progress, or was interrupted.
    pub fn is_changing_voters(&self) -> bool {
        self.voters_to_come().is_some()
    }

    /// Whether the last change of the members is committed. Until then, the quorum depends on the previous voters.
    pub fn are_members_committed(&self) -> bool {
        self.metrics(|metrics| metrics.last_applied >= *metrics.membership_config.log_id())
    }

    /// The new voters of a change that is in progress or was interrupted; `None` without a change.
    pub(super) fn voters_to_come(&self) -> Option<BTreeSet<u64>> {
        self.membership(|now| match &now.get_joint_config()[..] {
            [_, .., last] => Some(last.clone()),
            _ => None,
        })
    }

    /// Completes a change of voters whose leader or caller is gone. Until then every decision needs
    /// majorities of both sets.
    pub(super) async fn finish_changes(quorum: Weak<Self>, stop: CancellationToken) {
        loop {
            let Some(quorum) = quorum.upgrade() else {
                return;
            };
            let pause = quorum.election_timeout;
            let is_ours =
                quorum.leadership.borrow().is_some() && quorum.changing.try_lock().is_ok();
            if is_ours && let Some(voters) = quorum.voters_to_come() {
                let outcome = quorum.change(ChangeMembers::ReplaceAllVoters(voters)).await;
                tracing::info!(?outcome, "resumed an interrupted change of voters");
            }
            drop(quorum);
            tokio::select! {
                biased;
                () = tokio::time::sleep(pause) => {}
                () = stop.cancelled() => return,
            }
        }
    }

    /// The quorum as its leader sees it; `None` on any other node.
    pub fn describe(&self) -> Option<DescribeQuorumResponse> {
        self.metrics(|metrics| {
            if metrics.state != ServerState::Leader {
                return None;
            }
            let membership = metrics.membership_config.membership();
            let voters: BTreeSet<u64> = membership.voter_ids().collect();
            let matched = |id: u64| {
                let replication = metrics.replication.as_ref()?;
                replication.get(&id)?.map(|id| id.index)
            };
            let mut members: Vec<_> = membership
                .nodes()
                .map(|(id, member)| QuorumMember {
                    node_id: node_id(*id),
                    host: member.host.clone(),
                    port: member.port,
                    voter: voters.contains(id),
                    matched_index: if *id == raft_id(self.me) {
                        metrics.last_log_index
                    } else {
                        matched(*id)
                    },
                })
                .collect();
            members.sort_by_key(|member| (!member.voter, member.node_id));
            Some(DescribeQuorumResponse {
                leader_id: self.me,
                term: metrics.current_term,
                last_index: metrics.last_log_index.unwrap_or_default(),
                commit_index: metrics.last_applied.map_or(0, |id| id.index),
                snapshot_index: metrics.snapshot.map(|id| id.index),
                members,
            })
        })
    }

    fn membership<T>(&self, look: impl FnOnce(&Membership) -> T) -> T {
        self.metrics(|metrics| look(metrics.membership_config.membership()))
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.membership(|now| now.get_node(&raft_id(node)).is_some())
    }

    async fn change(&self, change: ChangeMembers<u64, Member>) -> Result<(), ProposeError> {
        if self.leadership.borrow().is_none() {
            return Err(self.not_leader());
        }
        let changed = async {
            let _turn = self.changing.lock().await;
            if let ChangeMembers::ReplaceAllVoters(voters) = &change {
                self.enter_joint(voters).await?;
            }
            self.write_members(|| self.raft.change_membership(change.clone(), true))
                .await
        };
        let limit = timers::membership_limit(self.election_timeout);
        let late = |_| ProposeError::Unknown("it was not committed in time".to_owned());
        tokio::time::timeout(limit, changed).await.map_err(late)?
    }

    /// Commits the joint configuration of the present voters and these. openraft would skip it where their majorities overlap,
    /// but `outgoing` and [`Self::is_changing_voters`] rely on it.
    async fn enter_joint(&self, voters: &BTreeSet<u64>) -> Result<(), ProposeError> {
        let now = self.metrics(|metrics| Arc::clone(&metrics.membership_config));
        let configs = now.membership().get_joint_config();
        if configs.contains(voters) {
            return Ok(());
        }
        let configs = configs.last().into_iter().chain([voters]).cloned();
        let nodes = now.nodes().map(|(id, member)| (*id, member.clone()));
        let joint = Membership::new(configs.collect(), nodes.collect::<BTreeMap<_, _>>())
            .map_err(|error| ProposeError::Members(error.to_string()))?;
        self.write_members(|| {
            let unchanged = Precondition::LastMembershipLogId {
                last_membership_log_id: *now.log_id(),
            };
            self.raft
                .append_membership(joint.clone(), EntryPayload::Blank, [unchanged])
        })
        .await
    }

    async fn write_members<F: Future<Output = Written>>(
        &self,
        write: impl Fn() -> F,
    ) -> Result<(), ProposeError> {
        let leads = || self.leadership.borrow().is_some();
        match write_when_in_contact(self.election_timeout, leads, write).await {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(
                error @ (ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_)),
            )) => Err(ProposeError::Members(error.to_string())),
            Err(error) => Err(ProposeError::Unknown(error.to_string())),
        }
    }
}
