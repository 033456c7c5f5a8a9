//! The handover from a former leader that is still running.
//!
//! Until such a broker has applied the election, it answers clients from its own log. These responses are right as long as its
//! successor commits nothing, and the successor commits nothing while the ISR has a replica that has not fetched in the new
//! epoch. So no such replica may leave the ISR before its lease is over.
//!
//! A leader does not know who led before it: its broker may have skipped images. It suspects every in-sync replica.
//!
//! # Responses without a write
//!
//! A response that waits for the commit of its own write needs neither a lease nor this rule, because a former leader commits
//! nothing. Every other response must be right for one of two reasons, except that `acks=1` promises nothing.
//!
//! Some responses state a fact about committed records that no later leader can undo:
//!
//! - fetched records and aborted transactions, and the end of an earlier epoch;
//! - a duplicate, which waits until its first attempt is committed;
//! - a marker that is skipped, which waits until the producer's later epoch is committed in this log;
//! - a trim to the present log start, which every replica that may be elected has reported.
//!
//! The others are given under a lease, and so at a time when no later leader has committed anything:
//!
//! - the end of the partition or of the present epoch, the last stable offset, "out of range", and the offset for a time;
//! - the error that refuses a batch for its sequence number or epoch. A batch that was appended never gets an error that means "not
//!   stored";
//! - the open transactions, and a restore's duplicate or log end, which waits until the whole log is committed;
//! - a coordinator's reads, errors, heartbeats and repeated decisions, which wait until all that it has decided is committed.
//!
//! That holds for `ListGroups` and `ListTransactions` only in what they list. So a broker reports the coordinators that it has not
//! loaded yet as missing, and the active broker with the lowest id adds those without a leader.

use highwater_protocol::ids::NodeId;

use super::PartitionLeader;
use crate::metadata::image::{PartitionImage, TopicImage};
use crate::mutant::{Mutant, mutate};
use crate::replication::partition_change::can_do_without;

/// The replicas that a move removes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Departure {
    /// The replicas.
    pub nodes: Vec<NodeId>,
    /// The move waits only for a proposal of the leader, which confirms that they follow it.
    pub is_due: bool,
}

impl Departure {
    pub(super) fn of(topic: &TopicImage, partition: &PartitionImage) -> Self {
        let PartitionImage {
            leader,
            isr,
            adding,
            removing,
            ..
        } = partition;
        Self {
            nodes: removing.clone(),
            is_due: !removing.is_empty()
                && leader.is_some_and(|leader| !removing.contains(&leader))
                && can_do_without(removing, adding, isr, topic.isr_min.into()),
        }
    }
}

impl PartitionLeader {
    /// Whether a former leader may still answer clients.
    #[must_use]
    pub fn may_have_rival(&self) -> bool {
        self.isr.iter().any(|node| self.may_still_lead(*node))
    }

    /// Whether this in-sync replica has not fetched in this epoch, and may have a lease from before the election. No lease is
    /// renewed for a broker that has not applied the election, so that ends within a session.
    pub(super) fn may_still_lead(&self, node: NodeId) -> bool {
        self.now < self.former_leases_end
            && self.isr.contains(&node)
            && self.followers.get(&node).is_some_and(
                |follower| mutate!(follower.progress.is_none(), UnheardReplicaDropped => false),
            )
    }

    /// Whether a proposal could complete a move too early.
    pub(super) fn holds_departure(&self) -> bool {
        let mut nodes = self.departure.nodes.iter();
        nodes.any(|node| self.may_still_lead(*node))
    }
}
