//! What operators see of groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{GroupEpoch, Offset, Timestamp, TopicId};
use highwater_protocol::messages::{
    GroupDescription, GroupEngine, GroupMemberDescription, GroupState, GroupSubscription,
    ListedGroup,
};

use super::draft::Draft;
use super::effects::{Effects, GroupId};
use super::hand_over::by_topic;
use super::live::LiveGroup;
use super::rebalances::Rebalances;
use super::stored::{StoredGroup, owned_by};
use super::{Group, Groups, assignment, classic};

/// A group with committed offsets, and when it was last in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupUse {
    /// The group.
    pub group_id: Arc<str>,
    /// Since when it has had neither a member nor a commit; `None` while it has members.
    pub idle_since: Option<Timestamp>,
}

/// Numbers of groups and offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupGauges {
    /// Groups by engine and state. Combinations without a group are missing.
    pub groups: Vec<(GroupEngine, GroupState, usize)>,
    /// Members of all groups.
    pub members: usize,
    /// Committed offsets of all groups.
    pub offsets: usize,
}

impl Groups {
    /// The rebalances since the last call.
    pub fn take_rebalances(&mut self) -> Rebalances {
        self.rebalances.take()
    }

    /// Counts the groups.
    #[must_use]
    pub fn gauges(&self) -> GroupGauges {
        let mut gauges = GroupGauges::default();
        for group in self
            .groups
            .values()
            .filter(|group| !group.stored.is_empty())
        {
            let (engine, state) = (engine_of(group), state_of(&group.stored, &group.live));
            let known = |count: &&mut (GroupEngine, GroupState, usize)| {
                (count.0, count.1) == (engine, state)
            };
            match gauges.groups.iter_mut().find(known) {
                Some((_, _, count)) => *count += 1,
                None => gauges.groups.push((engine, state, 1)),
            }
            gauges.members += group.stored.members.len();
            gauges.offsets += group.stored.offsets.len();
        }
        gauges
    }

    /// The groups with committed offsets, with or without members.
    pub fn uses(&self) -> impl Iterator<Item = GroupUse> {
        self.groups.iter().filter_map(|(group_id, group)| {
            let last_use = group.stored.last_use()?;
            Some(GroupUse {
                group_id: Arc::clone(group_id),
                idle_since: group.stored.members.is_empty().then_some(last_use),
            })
        })
    }

    /// The topics in which a group has committed offsets, although its members read only others. If the members own no
    /// partition, nothing is known of what the group reads, and no topic counts as left.
    #[must_use]
    pub fn left_topics(&self, group_id: &str, cluster: &ClusterImage) -> BTreeSet<TopicId> {
        let Some(Group { stored, .. }) = self.groups.get(group_id) else {
            return BTreeSet::new();
        };
        let is_classic = stored
            .value
            .as_ref()
            .is_some_and(|value| value.protocol_type == "consumer");
        let mut read = BTreeSet::new();
        for (id, member) in stored.all_members() {
            if is_classic {
                let owned = classic::consumer_protocol::assigned(&member.assignment, cluster);
                read.extend(owned.into_iter().flatten().map(|at| at.topic_id));
            } else {
                read.extend(owned_by(member).map(|owned| owned.at.topic_id));
                let target = stored.targets.get(id).into_iter().flatten();
                read.extend(target.map(|at| at.topic_id));
            }
        }
        if read.is_empty() {
            return BTreeSet::new();
        }
        let names = stored.all_members().flat_map(|(_, member)| &member.topics);
        read.extend(names.filter_map(|name| Some(cluster.topic(name.as_str())?.id)));
        let committed = stored.offsets.keys().map(|at| at.topic_id);
        committed.filter(|topic| !read.contains(topic)).collect()
    }

    /// The committed offsets of a group with their times, in order. They may be ahead of the high watermark by what was
    /// appended last, so they are for metrics only.
    #[must_use]
    pub fn committed_positions(&self, group_id: &str) -> Vec<(TopicPartition, Offset, Timestamp)> {
        let group = self.groups.get(group_id).into_iter();
        let offsets = group.flat_map(|group| &group.stored.offsets);
        offsets
            .filter_map(|(at, one)| Some((*at, one.position()?, one.committed_at)))
            .collect()
    }
}

fn engine_of(group: &Group) -> GroupEngine {
    let value = group.stored.value.as_ref();
    value.map_or(GroupEngine::Consumer, |value| value.engine)
}

/// The type of a group's protocols; empty if it never had members.
fn protocol_type(stored: &StoredGroup) -> &str {
    let value = stored.value.as_ref();
    value.map_or("", |value| match value.engine {
        GroupEngine::Consumer => "consumer",
        GroupEngine::Classic => &value.protocol_type,
    })
}

pub(super) fn state_of(stored: &StoredGroup, live: &LiveGroup) -> GroupState {
    match stored.engine() {
        Some(GroupEngine::Consumer) => stored.state(),
        Some(GroupEngine::Classic) | None => classic::state(stored, live).into(),
    }
}

/// Lists the groups in these states, or all groups.
pub(super) fn list(groups: &BTreeMap<GroupId, Group>, states: &[GroupState]) -> Vec<ListedGroup> {
    let stored = groups.iter().filter(|(_, group)| !group.stored.is_empty());
    stored
        .map(|(group_id, group)| ListedGroup {
            group_id: group_id.to_string(),
            engine: engine_of(group),
            state: state_of(&group.stored, &group.live),
            // Cannot truncate: a group has at most 5,000 members.
            members: group.stored.members.len() as u32,
            protocol_type: protocol_type(&group.stored).to_owned(),
        })
        .filter(|listed| states.is_empty() || states.contains(&listed.state))
        .collect()
}

/// Describes a group.
pub(super) fn describe(
    group_id: String,
    group: Option<(&GroupId, &StoredGroup, &mut LiveGroup)>,
    effects: &Effects<'_>,
) -> GroupDescription {
    let Some((id, stored, live)) = group.filter(|(_, stored, _)| !stored.is_empty()) else {
        return GroupDescription {
            group_id,
            error: ErrorCode::GroupNotFound,
            message: Some("there is no such group".to_owned()),
            engine: GroupEngine::Consumer,
            state: GroupState::Empty,
            epoch: GroupEpoch::ZERO,
            assignment_epoch: GroupEpoch::ZERO,
            assignor: String::new(),
            members: Vec::new(),
        };
    };
    let draft = Draft::new(id, stored);
    let subscriptions = assignment::subscriptions(&draft, live, effects);
    let message = subscriptions.left_out.map(|topic| {
        format!("the group has too many partitions: those of {topic} and of later topics are not assigned")
    });
    let message = message.or_else(|| {
        let topic = subscriptions.without_capacity?;
        Some(format!("the coordinator has no memory for more partitions: new ones of {topic} are not assigned"))
    });
    let members = stored.members.iter().map(|(member_id, member)| {
        let (assigned, target) = if draft.value.protocol_type == "consumer" {
            let owned =
                classic::consumer_protocol::assigned(&member.assignment, effects.at.cluster);
            let owned = by_topic(owned.into_iter().flatten());
            (owned.clone(), owned)
        } else {
            let owned: BTreeSet<TopicPartition> = owned_by(member).map(|owned| owned.at).collect();
            let target = stored.targets.get(member_id).into_iter().flatten();
            (by_topic(owned.into_iter()), by_topic(target.copied()))
        };
        GroupMemberDescription {
            member_id: member_id.to_string(),
            instance_id: member.instance_id.clone(),
            rack: member.rack.clone(),
            client_name: member.client_name.clone(),
            client_host: member.client_host.clone(),
            // Classic members are always in the group's generation.
            epoch: match draft.value.engine {
                GroupEngine::Consumer => member.epoch,
                GroupEngine::Classic => draft.value.epoch,
            },
            subscription: GroupSubscription {
                topics: member.topics.clone(),
                pattern: member.pattern.clone(),
                assignor: member.assignor.clone(),
            },
            assigned,
            target,
        }
    });
    GroupDescription {
        group_id,
        error: ErrorCode::None,
        message,
        engine: draft.value.engine,
        state: state_of(stored, live),
        epoch: draft.value.epoch,
        assignment_epoch: draft.value.target_epoch,
        assignor: draft.value.assignor.clone(),
        members: members.collect(),
    }
}
