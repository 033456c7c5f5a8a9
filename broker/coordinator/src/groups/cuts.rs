//! Unclean elections cut logs, and new records reuse the offsets. A commit above the cut would skip those, so it is lowered.
//!
//! Only such an election is a reason to doubt a commit: clients name no leader epoch, or a wrong one.
//!
//! An offset, also a pending one, is lowered if it was committed before this broker saw the election, unless it names the new
//! leader epoch. A broker that was away does not know when the election was, so it lowers only offsets that name an earlier epoch.
//! A consumer that has fetched its offset already must notice the cut itself.

use std::collections::BTreeMap;

use highwater_cluster::metadata::image::{ClusterImage, PartitionImage};
use highwater_cluster::replication::partition_change::UNCLEAN_EPOCH_STEP;
use highwater_protocol::group_record::{
    GroupRecord, OffsetValue, PendingOffsetValue, TopicPartition,
};
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};

use super::Group;
use super::effects::{Effects, GroupId};

/// An election that may have lost committed records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UncleanElection {
    /// A leader epoch above all those before the election, and below or equal to the one that it began.
    pub epoch: LeaderEpoch,
    /// When this broker saw it.
    pub seen_at: Timestamp,
    /// Whether the broker was up to date then. Otherwise the election may be much older.
    pub is_recent: bool,
}

/// For each partition an election, and the offset at which its epoch begins.
pub type Cuts = BTreeMap<TopicPartition, (UncleanElection, Offset)>;

impl UncleanElection {
    /// The elections that lie between two images. `is_recent`: the broker has been up to date from one to the other.
    #[must_use]
    pub fn between(
        before: &ClusterImage,
        after: &ClusterImage,
        seen_at: Timestamp,
        is_recent: bool,
    ) -> Vec<(TopicPartition, Self)> {
        let mut found = Vec::new();
        for topic in after.topics_changed_since(before) {
            let old = before.topic_by_id(topic.id).map(|old| &**old);
            for (partition, is) in topic.changed_since(old) {
                let was = old.and_then(|old| old.partition(partition));
                if let Some(epoch) = unclean_epoch(was, is) {
                    let at = TopicPartition {
                        topic_id: topic.id,
                        partition,
                    };
                    let election = Self {
                        epoch,
                        seen_at,
                        is_recent: is_recent && was.is_some(),
                    };
                    found.push((at, election));
                }
            }
        }
        found
    }

    /// Whether a commit follows records from before the election.
    fn follows(self, commit: &OffsetValue) -> bool {
        let named = commit.leader_epoch;
        commit.committed_at <= self.seen_at && named.map_or(self.is_recent, |it| it < self.epoch)
    }
}

/// The [epoch](UncleanElection::epoch) of an unclean election between two states. A later epoch of the same recovery is none:
/// it begins after new records, so its cut would replace the right one.
fn unclean_epoch(was: Option<&PartitionImage>, is: &PartitionImage) -> Option<LeaderEpoch> {
    let Some(was) = was else {
        return is.recovering.then_some(is.leader_epoch);
    };
    let step = is.leader_epoch.get().saturating_sub(was.leader_epoch.get());
    if step >= UNCLEAN_EPOCH_STEP {
        let earliest = was.leader_epoch.get() + UNCLEAN_EPOCH_STEP;
        return Some(LeaderEpoch::new(earliest));
    }
    // A controller of an earlier release takes a single step. A follower can end the recovery before this broker has seen it.
    let is_stranger = |leader| !was.isr.contains(&leader) && !was.elr.contains(&leader);
    let is_unclean = (is.recovering && !was.recovering)
        || (step == 1 && was.leader.is_none() && is.leader.is_some_and(is_stranger));
    is_unclean.then_some(is.leader_epoch)
}

/// Lowers the offsets above the cuts, as far as the decision has capacity. Returns their number.
pub(super) fn lower(
    groups: &BTreeMap<GroupId, Group>,
    cuts: &Cuts,
    effects: &mut Effects<'_>,
) -> usize {
    let lowered = |at: &TopicPartition, commit: &OffsetValue| {
        let (election, cut) = cuts.get(at)?;
        (commit.position()? > *cut && election.follows(commit)).then(|| OffsetValue {
            offset: *cut,
            leader_epoch: None,
            ..commit.clone()
        })
    };
    for (group_id, Group { stored, .. }) in groups {
        let committed = stored.offsets.iter().filter_map(|(at, commit)| {
            let value = Some(lowered(at, commit)?);
            let (group_id, at) = (group_id.to_string(), *at);
            Some(GroupRecord::Offset {
                group_id,
                at,
                value,
            })
        });
        let pending = stored
            .pending
            .iter()
            .filter_map(|((producer_id, at), pending)| {
                let value = Some(PendingOffsetValue {
                    producer_epoch: pending.producer_epoch,
                    committed: lowered(at, &pending.committed)?,
                });
                let (group_id, producer_id, at) = (group_id.to_string(), *producer_id, *at);
                Some(GroupRecord::PendingOffset {
                    group_id,
                    producer_id,
                    at,
                    value,
                })
            });
        for record in committed.chain(pending) {
            if effects.is_full(0) {
                return effects.records.len();
            }
            effects.write(record);
        }
    }
    effects.records.len()
}
