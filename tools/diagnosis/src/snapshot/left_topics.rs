//! Finds the topics that groups have left. A group keeps its offsets there, so its lag grows although nobody waits.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use highwater_client::{Admin, GroupPosition, NodeId, TopicDescription, TopicId};
use highwater_protocol::messages as m;

use super::{Group, of_each};

/// A group is described only if a record has waited for longer, so groups that keep up cost no request.
const WAITING_MIN: Duration = Duration::from_secs(60);

/// Sets `left_topics`. A group whose coordinator does not respond has left nothing, so its other findings stand.
pub(super) async fn find(
    admin: &Admin,
    groups: &mut [&mut Group],
    topics: &[TopicDescription],
    deadline: Duration,
) {
    let mut requests = BTreeMap::new();
    for group in groups.iter() {
        if group.members > 0 && group.positions.iter().flatten().any(is_neglected) {
            let request = requests.entry(group.coordinator);
            let request = request.or_insert(m::DescribeGroupsRequest { groups: Vec::new() });
            request.groups.push(group.name.clone());
        }
    }
    let nodes: Vec<NodeId> = requests.keys().copied().collect();
    let asking = of_each(&nodes, deadline, |node| {
        admin.ask_broker(node, &requests[&node])
    });
    let mut members = HashMap::new();
    for (_, response) in asking.await {
        for group in response.map(|found| found.groups).unwrap_or_default() {
            members.insert(group.group_id, group.members);
        }
    }
    let names: HashMap<TopicId, &str> = topics.iter().map(|t| (t.topic_id, &*t.name)).collect();
    for group in groups {
        if let Some(members) = members.get(&group.name) {
            group.left_topics = left_by(group, members, &names);
        }
    }
}

/// A short retention deletes records before they have waited for long.
fn is_neglected(position: &GroupPosition) -> bool {
    let is_overtaken = position.committed.is_some() && position.committed < position.start;
    is_overtaken || position.waiting > Some(WAITING_MIN)
}

/// The coordinator applies the same rule for the metric `highwater_group_topic_left`.
fn left_by(
    group: &Group,
    members: &[m::GroupMemberDescription],
    names: &HashMap<TopicId, &str>,
) -> BTreeSet<String> {
    let owned = members
        .iter()
        .flat_map(|member| member.assigned.iter().chain(&member.target));
    let mut read: HashSet<&str> = owned
        .filter_map(|topic| names.get(&topic.topic_id).copied())
        .collect();
    if read.is_empty() {
        return BTreeSet::new();
    }
    for topic in members
        .iter()
        .flat_map(|member| &member.subscription.topics)
    {
        read.insert(topic.as_str());
    }
    let committed = group.topics().into_iter();
    committed
        .filter(|topic| !read.contains(topic))
        .map(str::to_owned)
        .collect()
}
