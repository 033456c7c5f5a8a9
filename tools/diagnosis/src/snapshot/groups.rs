//! Consumer groups with their lag, in five round trips to each broker: the groups, their committed offsets, the first new
//! records of partitions without one, the ends of the partitions, and the age of the first records that wait.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use highwater_client::{
    Admin, AdminError, ErrorCode, GroupEngine, GroupPosition, GroupState, NodeId, OffsetSpec,
    PartitionId, PartitionName, TopicDescription, TopicId,
};
use highwater_protocol::messages as m;

use super::{Gap, GroupScope, Part, Scope, coordinators_gap, left_topics, of_each, responses};
use crate::lag::{Lag, Pace};
use crate::text::count;

/// Maximum number of groups in one request, and of those whose lag `GroupScope::Lag` measures.
const MEASURED_MAX: usize = 1000;

/// Maximum number of different records whose age is requested from one leader for `MEASURED_MAX` groups. Each may be a
/// read of the disk. Also the maximum number of partitions without a committed offset in a snapshot.
const AGES_MAX: usize = 2000;

/// The same for snapshots that are taken once, as by `group list` and `doctor`.
const THOROUGH_AGES_MAX: usize = 50_000;

/// A broker accepts this many different look-ups of one partition in a request.
const LOOKUPS_MAX: usize = 16;

/// The consumer groups of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Groups {
    /// The groups that the client may describe, by name.
    pub groups: Vec<Group>,
    /// Coordinators that are reading their log. Their groups are missing.
    pub loading: u32,
    /// Brokers whose groups are missing.
    pub missing: Vec<(NodeId, Gap)>,
}

impl Groups {
    /// Why some groups cannot be evaluated.
    #[must_use]
    pub fn gap(&self) -> Option<Gap> {
        let is_unmeasured = |group: &&Group| group.measured_positions().is_none();
        let unmeasured = self.groups.iter().filter(is_unmeasured).count() as u64;
        let reason = format!("the lag of {} was not measured", count(unmeasured, "group"));
        let of_lags = (unmeasured > 0).then_some(Gap::Failed(reason));
        coordinators_gap(&self.missing, self.loading).or(of_lags)
    }
}

/// A consumer group.
#[derive(Debug, Clone)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// Its state.
    pub state: GroupState,
    /// The protocol of its members.
    pub engine: GroupEngine,
    /// Number of members.
    pub members: u32,
    /// The broker that coordinates it.
    pub coordinator: NodeId,
    /// Its positions in the topics in which it has committed an offset, by partition.
    pub positions: Part<Vec<GroupPosition>>,
    /// Those of `positions` without a committed offset, with only the records since the group's last commit in the topic.
    recent: Vec<GroupPosition>,
    /// All partitions of the topics in `positions`, also those that the snapshot had no capacity for.
    pub partitions: usize,
    /// The topics in `positions` that its members do not read. They are looked for only if records have waited for long.
    pub left_topics: BTreeSet<String>,
    /// Known from the second snapshot on.
    pub pace: Option<Pace>,
}

impl Group {
    /// How far the group is behind, if the snapshot has measured that. Unknown for a group without committed offsets.
    #[must_use]
    pub fn lag(&self) -> Option<Lag> {
        let positions = self.positions.as_deref().ok();
        let positions = positions.filter(|all| !all.is_empty())?;
        Some(Lag::of(positions, self.partitions))
    }

    /// The positions, if the lag is known in all partitions of their topics.
    #[must_use]
    pub fn measured_positions(&self) -> Option<&[GroupPosition]> {
        let all = self.positions.as_deref().ok()?;
        let is_measured = all.iter().all(|one| one.waiting.is_some());
        (is_measured && all.len() >= self.partitions).then_some(all)
    }

    /// The group with only the records that its members are expected to read.
    pub(crate) fn as_expected(&self) -> Cow<'_, Self> {
        if self.left_topics.is_empty() && self.recent.is_empty() {
            return Cow::Borrowed(self);
        }
        let mut group = self.clone();
        if let Ok(positions) = &mut group.positions {
            let uncommitted = positions
                .iter_mut()
                .filter(|one| one.counted_since.is_some());
            for (position, recent) in uncommitted.zip(&self.recent) {
                position.clone_from(recent);
            }
            positions.retain(|one| !self.left_topics.contains(&one.partition.topic));
        }
        Cow::Owned(group)
    }

    /// The topics in which the group has committed offsets, by name.
    #[must_use]
    pub fn topics(&self) -> Vec<&str> {
        let positions = self.positions.iter().flatten();
        let mut topics: Vec<&str> = positions.map(|p| p.partition.topic.as_str()).collect();
        topics.dedup();
        topics
    }
}

/// Asks every broker for the groups that it coordinates.
pub(super) async fn list(admin: &Admin, nodes: &[NodeId], scope: &Scope) -> Part<Groups> {
    if scope.groups == GroupScope::None {
        return Err(Gap::NotRequested);
    }
    let request = m::ListGroupsRequest { states: Vec::new() };
    let asking = of_each(nodes, scope.deadline, |node| {
        admin.ask_broker(node, &request)
    });
    let (found, missing) = responses(asking.await)?;
    let mut all = Groups {
        missing,
        ..Groups::default()
    };
    for (coordinator, response) in found {
        all.loading += response.loading;
        all.groups
            .extend(response.groups.into_iter().map(|group| Group {
                name: group.group_id,
                state: group.state,
                engine: group.engine,
                members: group.members,
                coordinator,
                positions: Err(Gap::NotRequested),
                recent: Vec::new(),
                partitions: 0,
                left_topics: BTreeSet::new(),
                pace: None,
            }));
    }
    all.groups.sort_by(|a, b| a.name.cmp(&b.name));
    // A group that moves between two responses is in both.
    all.groups.dedup_by(|a, b| a.name == b.name);
    Ok(all)
}

/// Finds the positions of the groups that the scope selects.
pub(super) async fn locate(
    admin: &Admin,
    mut all: Groups,
    topics: &Part<Vec<TopicDescription>>,
    scope: &Scope,
) -> Groups {
    let mut chosen: Vec<&mut Group> = all.groups.iter_mut().collect();
    match &scope.groups {
        GroupScope::None | GroupScope::Names => chosen.clear(),
        GroupScope::Lag => {
            chosen.sort_by_key(|group| group.members == 0);
            chosen.truncate(MEASURED_MAX);
        }
        GroupScope::All => {}
        GroupScope::Named(names) => {
            let names: HashSet<&String> = names.iter().collect();
            chosen.retain(|group| names.contains(&group.name));
        }
    }
    match topics {
        Ok(topics) => {
            let leaders = Leaders::new(admin, topics, &all.missing, &scope.groups, scope.deadline);
            let mut capacity = leaders.ages_max;
            for groups in chosen.chunks_mut(MEASURED_MAX) {
                find_committed(admin, groups, topics, &mut capacity, scope.deadline).await;
                let (mut positions, mut recent) = (Vec::new(), Vec::new());
                for group in &mut *groups {
                    positions.extend(group.positions.iter_mut().flatten());
                    recent.extend(&mut group.recent);
                }
                leaders.find_origins(&mut recent).await;
                positions.append(&mut recent);
                leaders.find_ends(positions).await;
                left_topics::find(admin, groups, topics, scope.deadline).await;
            }
        }
        Err(gap) => {
            for group in chosen {
                group.positions = Err(gap.into());
            }
        }
    }
    all
}

/// `capacity` is the number of partitions without a committed offset that may still be added.
async fn find_committed(
    admin: &Admin,
    groups: &mut [&mut Group],
    topics: &[TopicDescription],
    capacity: &mut usize,
    deadline: Duration,
) {
    let mut requests = BTreeMap::new();
    for group in groups.iter() {
        let entry = requests.entry(group.coordinator);
        let request = entry.or_insert(m::OffsetFetchRequest {
            groups: Vec::new(),
            stable_only: false,
        });
        request.groups.push(m::OffsetFetchGroup {
            group_id: group.name.clone(),
            topics: None,
        });
    }
    let nodes: Vec<NodeId> = requests.keys().copied().collect();
    let asking = of_each(&nodes, deadline, |node| {
        admin.ask_broker(node, &requests[&node])
    });
    let (mut results, mut gaps) = (HashMap::new(), HashMap::new());
    for (node, response) in asking.await {
        match response {
            Ok(found) => results.extend(found.groups.into_iter().map(|g| (g.group_id.clone(), g))),
            Err(gap) => gaps.extend([(node, gap)]),
        }
    }
    let names: HashMap<TopicId, &str> = topics.iter().map(|t| (t.topic_id, &*t.name)).collect();
    let sizes = topics.iter().map(|t| (&*t.name, t.partitions.len()));
    let sizes: HashMap<&str, usize> = sizes.collect();
    for group in groups {
        group.positions = match (results.remove(&group.name), gaps.get(&group.coordinator)) {
            (Some(result), _) => positions(result, &names),
            (None, Some(gap)) => Err(gap.into()),
            (None, None) => Err(Gap::Failed("the response lacks the group".to_owned())),
        };
        let topics = group.topics();
        group.partitions = topics.iter().filter_map(|name| sizes.get(name)).sum();
        if let Ok(positions) = &mut group.positions
            && let Some(left) = (*capacity + positions.len()).checked_sub(group.partitions)
        {
            *capacity = left;
            GroupPosition::add_uncommitted(positions, |topic| sizes[topic]);
            let uncommitted = positions.iter().filter(|one| one.counted_since.is_some());
            group.recent = uncommitted.cloned().collect();
        }
    }
}

fn positions(
    result: m::OffsetFetchGroupResult,
    names: &HashMap<TopicId, &str>,
) -> Part<Vec<GroupPosition>> {
    if result.error != ErrorCode::None {
        return Err(Gap::from(AdminError::Refused {
            subject: result.group_id,
            code: result.error,
            message: result.message.unwrap_or_default(),
        }));
    }
    let mut positions = Vec::new();
    for topic in result.topics {
        // The topic was deleted, or the client may not describe it.
        let Some(name) = names.get(&topic.topic_id) else {
            continue;
        };
        let all = topic.partitions.into_iter();
        let committed = all.filter(|p| p.committed.is_some());
        positions.extend(committed.map(|one| {
            GroupPosition::new(PartitionName::new(*name, one.partition), one.committed)
        }));
    }
    positions.sort_by(|a, b| a.partition.cmp(&b.partition));
    Ok(positions)
}

/// A partition and its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Led {
    leader: NodeId,
    topic: TopicId,
    partition: PartitionId,
}

type Lookup = (Led, OffsetSpec);

/// Looks offsets up.
pub(super) struct Leaders<'a> {
    pub(super) admin: &'a Admin,
    /// By name.
    topics: &'a [TopicDescription],
    /// Brokers that have let a deadline pass already.
    silent: &'a [(NodeId, Gap)],
    pub(super) ages_max: usize,
    pub(super) deadline: Duration,
}

impl<'a> Leaders<'a> {
    pub(super) fn new(
        admin: &'a Admin,
        topics: &'a [TopicDescription],
        silent: &'a [(NodeId, Gap)],
        scope: &GroupScope,
        deadline: Duration,
    ) -> Self {
        Self {
            admin,
            topics,
            silent,
            ages_max: match scope {
                GroupScope::All | GroupScope::Named(_) => THOROUGH_AGES_MAX,
                _ => AGES_MAX,
            },
            deadline,
        }
    }

    /// Finds the first record since the last commit in partitions without a committed offset.
    async fn find_origins(&self, positions: &mut [&mut GroupPosition]) {
        let (mut requested, mut lookups) = (Vec::new(), Vec::new());
        for position in positions {
            // A look-up that fails must not raise an alarm.
            position.set_origin(None);
            if let Some(time) = position.counted_since
                && let Some(at) = self.led(&position.partition)
            {
                lookups.push((at, OffsetSpec::At(time)));
                requested.push(position);
            }
        }
        let found = self.look_up(lookups.clone()).await;
        for (position, lookup) in requested.into_iter().zip(lookups) {
            if let Some(found) = found.get(&lookup) {
                position.set_origin(found.offset);
            }
        }
    }

    async fn find_ends(&self, positions: Vec<&mut GroupPosition>) {
        let mut led = Vec::new();
        let mut lookups = Vec::new();
        for position in positions {
            if let (Some(at), Some(offset)) = (self.led(&position.partition), position.origin()) {
                lookups.extend([(at, OffsetSpec::Earliest), (at, OffsetSpec::Latest)]);
                led.push((at, offset, position));
            }
        }
        let ends = self.look_up(lookups).await;
        let mut lookups = Vec::new();
        let mut ages = HashMap::<NodeId, HashSet<Lookup>>::new();
        for (at, origin, position) in &mut led {
            let offset = |spec| ends.get(&(*at, spec)).and_then(|found| found.offset);
            position.start = offset(OffsetSpec::Earliest);
            position.end = offset(OffsetSpec::Latest);
            let Some(end) = position.end else { continue };
            let next = position.start.unwrap_or(*origin).max(*origin);
            if next >= end {
                position.waiting = Some(Duration::ZERO);
                continue;
            }
            // This estimate stays if the leader is not asked for the record, or does not respond.
            position.next_record = Some(next);
            let requested = ages.entry(at.leader).or_default();
            let lookup = (*at, OffsetSpec::FromOffset(*origin));
            if requested.len() < self.ages_max && requested.insert(lookup) {
                lookups.push(lookup);
            }
        }
        let records = self.look_up(lookups).await;
        for (at, origin, position) in led {
            if let Some(found) = records.get(&(at, OffsetSpec::FromOffset(origin))) {
                position.next_record = found.offset;
                position.waiting = Some(Duration::from_millis(found.age_ms.unwrap_or(0)));
            }
        }
    }

    pub(super) fn topic(&self, name: &str) -> Option<&TopicDescription> {
        let place = self.topics.binary_search_by(|t| t.name.as_str().cmp(name));
        Some(&self.topics[place.ok()?])
    }

    pub(super) fn led(&self, name: &PartitionName) -> Option<Led> {
        let topic = self.topic(&name.topic)?;
        let partition = topic.partitions.get(name.partition.get() as usize)?;
        let leader = partition.leader?;
        let is_silent = self.silent.iter().any(|(node, _)| *node == leader);
        (!is_silent).then_some(Led {
            leader,
            topic: topic.topic_id,
            partition: name.partition,
        })
    }

    /// The results of those look-ups that succeed.
    pub(super) async fn look_up(
        &self,
        lookups: Vec<Lookup>,
    ) -> HashMap<Lookup, m::ListOffsetsPartitionResult> {
        let mut specs = HashMap::<Led, Vec<OffsetSpec>>::new();
        for (at, spec) in lookups {
            let of_partition = specs.entry(at).or_default();
            if !of_partition.contains(&spec) {
                of_partition.push(spec);
            }
        }
        let mut rounds = BTreeMap::<(NodeId, usize), Vec<Lookup>>::new();
        for (at, specs) in specs {
            for (round, specs) in specs.chunks(LOOKUPS_MAX).enumerate() {
                let lookups = rounds.entry((at.leader, round)).or_default();
                lookups.extend(specs.iter().map(|spec| (at, *spec)));
            }
        }
        let nodes: BTreeSet<NodeId> = rounds.keys().map(|(node, _)| *node).collect();
        let nodes: Vec<NodeId> = nodes.into_iter().collect();
        let rounds = &rounds;
        let asking = of_each(&nodes, self.deadline, |node| async move {
            let mut found = Vec::new();
            for (_, lookups) in rounds.range((node, 0)..=(node, usize::MAX)) {
                let response = self.admin.ask_broker(node, &request(lookups)).await?;
                let topics = response.topics.into_iter();
                let results = topics.flat_map(|topic| topic.partitions);
                found.extend(lookups.iter().copied().zip(results));
            }
            Ok(found)
        });
        let responses = asking.await.into_iter();
        let found = responses.flat_map(|(_, found)| found).flatten();
        found
            .filter(|(_, result)| result.error == ErrorCode::None)
            .collect()
    }
}

fn request(lookups: &[Lookup]) -> m::ListOffsetsRequest {
    let topics = lookups.chunk_by(|a, b| a.0.topic == b.0.topic);
    let topics = topics.map(|of_topic| {
        let partitions = of_topic.iter().map(|(at, spec)| m::ListOffsetsPartition {
            partition: at.partition,
            leader_epoch: None,
            spec: *spec,
        });
        m::ListOffsetsTopic {
            topic_id: of_topic[0].0.topic,
            partitions: partitions.collect(),
        }
    });
    let topics = topics.collect();
    m::ListOffsetsRequest { topics }
}
