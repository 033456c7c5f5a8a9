//! The topics that the members of a group subscribe to.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use highwater_cluster::metadata::image::{ClusterImage, PartitionImage, SharedVec, TopicImage};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::MemberValue;
use highwater_protocol::ids::{TopicId, TopicName};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::GroupSubscription;

use super::assignor::Selected;
use super::effects::rejection;
use super::limits::{ID_BYTES_MAX, PARTITIONS_MAX, PATTERNS_MAX, TOPIC_COUNTS_AS, shorten};
use super::pattern::Pattern;
use super::sight::Sight;
use crate::shard::{At, ShardError};

/// Names of the assignors.
pub(super) const UNIFORM: &str = "uniform";
pub(super) const RANGE: &str = "range";

/// Notices when topics or their partitions have changed. Most changes of the metadata concern neither.
#[derive(Debug, Default)]
pub(super) struct TopicsSeen {
    index: Option<u64>,
    /// Hash of all topics with their numbers of partitions.
    pub(super) hash: u64,
    /// They have changed, and the groups have not been looked at since.
    pub(super) are_new: bool,
}

impl TopicsSeen {
    /// Looks at the cluster.
    pub(super) fn look(&mut self, at: &At<'_>) {
        if self.index == Some(at.cluster_index) {
            return;
        }
        let is_first = self.index.replace(at.cluster_index).is_none();
        let hash = at.cluster.sizes_hash();
        self.are_new |= std::mem::replace(&mut self.hash, hash) != hash || is_first;
    }
}

/// FNV-1a over ids and numbers of partitions. It is stored, so it must not change.
pub(super) fn hash_of(topics: impl Iterator<Item = (TopicId, usize)>) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut add = |byte: u8| hash = (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    for (id, partitions) in topics {
        id.into_bytes().into_iter().for_each(&mut add);
        // Cannot truncate: a topic has at most 100,000 partitions.
        let partitions = partitions as u32;
        partitions.to_be_bytes().into_iter().for_each(&mut add);
    }
    hash
}

/// The topics that match each pattern of a group, as long as topics stay the same.
#[derive(Debug, Default)]
pub(super) struct Matches(BTreeMap<String, (u64, Vec<TopicId>)>);

impl Matches {
    fn topics(&mut self, pattern: &str, cluster: &ClusterImage, topics_hash: u64) -> &[TopicId] {
        let known = self
            .0
            .get(pattern)
            .is_some_and(|(of, _)| *of == topics_hash);
        if !known {
            // It was checked when the member joined. A later build may refuse it: then it matches nothing.
            let found = Pattern::new(pattern).map_or_else(
                |_| Vec::new(),
                |mut compiled| {
                    let named = cluster.topics().filter(|topic| {
                        let name = topic.name.as_str();
                        !is_internal(name) && compiled.matches(name)
                    });
                    named.map(|topic| topic.id).collect()
                },
            );
            self.0.insert(pattern.to_owned(), (topics_hash, found));
        }
        self.0.get(pattern).map_or(&[], |(_, topics)| topics)
    }
}

/// Topics that members of a group select together: those of an equal list, or those that match a pattern.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Selection<'m> {
    /// The hash comes first, so that long lists with the same beginning are not compared name by name.
    Names(u64, &'m [TopicName]),
    Pattern(&'m str, Sight<'m>),
}

/// A topic of a group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Topic<'a> {
    pub(super) id: TopicId,
    name: &'a TopicName,
    partitions: &'a SharedVec<PartitionImage>,
    /// So many partitions are assigned, from the first one on.
    pub(super) size: usize,
}

impl Topic<'_> {
    /// The partitions that are assigned, in order.
    pub(super) fn assigned(&self) -> impl Iterator<Item = &PartitionImage> {
        self.partitions.iter().take(self.size)
    }
}

/// The topics of an assignment with their numbers of partitions, by ascending id.
pub(super) type TopicSizes = Vec<(TopicId, usize)>;

/// The topics of a group, and which member reads which of them.
///
/// There is no list of topics for each member: 5,000 members with a common pattern and a topic of their own would need 5,000
/// long ones.
#[derive(Debug, Default)]
pub(super) struct Subscriptions<'a> {
    /// The topics that some member subscribes to, by ascending id.
    pub(super) topics: Vec<Topic<'a>>,
    /// Distinct selections of topics, as ascending places in `topics`.
    pub(super) selections: Vec<Vec<usize>>,
    /// The selections of each member, in the order in which the members were given.
    pub(super) selected: Vec<Selected>,
    /// The first topic, in the order of names, that was left out because the group has too many partitions.
    pub(super) left_out: Option<&'a TopicName>,
    /// A topic with partitions for which the shard has no capacity.
    pub(super) without_capacity: Option<&'a TopicName>,
}

/// The topics that are found for the members of a group.
#[derive(Debug, Default)]
struct Found<'n, 'a> {
    topics: Vec<&'a TopicImage>,
    /// Places in `topics`; `None` if there is no such topic.
    places: BTreeMap<&'n str, Option<usize>>,
}

impl<'n, 'a: 'n> Found<'n, 'a> {
    fn place(&mut self, name: &'n str, cluster: &'a ClusterImage) -> Option<usize> {
        *self.places.entry(name).or_insert_with(|| {
            let topic = cluster.topic(name)?;
            self.topics.push(topic);
            Some(self.topics.len() - 1)
        })
    }
}

impl<'a> Subscriptions<'a> {
    /// Finds the topics of the members in the cluster.
    pub(super) fn resolve<'m>(
        members: impl Iterator<Item = (&'m MemberValue, Sight<'m>)>,
        cluster: &'a ClusterImage,
        topics_hash: u64,
        matches: &mut Matches,
    ) -> Self {
        let mut distinct = BTreeMap::<Selection<'m>, usize>::new();
        let mut select = |selection| {
            let next = distinct.len();
            *distinct.entry(selection).or_insert(next)
        };
        let mut patterns = BTreeSet::<&str>::new();
        let selected = members
            .map(|(member, sight)| {
                let names = (!member.topics.is_empty()).then(|| {
                    let mut hasher = DefaultHasher::new();
                    member.topics.hash(&mut hasher);
                    Selection::Names(hasher.finish(), &member.topics)
                });
                let pattern = member.pattern.as_deref();
                patterns.extend(pattern);
                let pattern = pattern.map(|pattern| Selection::Pattern(pattern, sight));
                [names, pattern].map(|selection| selection.map(&mut select))
            })
            .collect();
        matches
            .0
            .retain(|pattern, _| patterns.contains(pattern.as_str()));

        let mut found = Found::default();
        let mut selections = vec![Vec::new(); distinct.len()];
        for (selection, number) in &distinct {
            selections[*number] = match selection {
                Selection::Names(_, names) => names
                    .iter()
                    .filter_map(|name| found.place(name.as_str(), cluster))
                    .collect(),
                Selection::Pattern(pattern, sight) => matches
                    .topics(pattern, cluster, topics_hash)
                    .iter()
                    .filter_map(|id| cluster.topic_by_id(*id))
                    .filter(|topic| sight.includes(topic, cluster))
                    .filter_map(|topic| found.place(topic.name.as_str(), cluster))
                    .collect(),
            };
        }

        let mut partitions = 0;
        let mut left_out = None;
        let mut kept = Vec::new();
        for place in found.places.values().flatten() {
            let topic = found.topics[*place];
            partitions += topic.partitions.len() + TOPIC_COUNTS_AS;
            if partitions > PARTITIONS_MAX {
                left_out = Some(&topic.name);
                break;
            }
            kept.push(*place);
        }
        kept.sort_unstable_by_key(|place| found.topics[*place].id);
        let mut by_id = vec![None; found.topics.len()];
        for (next, place) in kept.iter().enumerate() {
            by_id[*place] = Some(next);
        }
        for selection in &mut selections {
            *selection = selection.iter().filter_map(|place| by_id[*place]).collect();
            selection.sort_unstable();
        }
        Self {
            topics: kept
                .iter()
                .map(|place| found.topics[*place])
                .map(|topic| Topic {
                    id: topic.id,
                    name: &topic.name,
                    partitions: &topic.partitions,
                    size: topic.partitions.len(),
                })
                .collect(),
            selections,
            selected,
            left_out,
            without_capacity: None,
        }
    }

    /// Whether the member at this place selects a topic.
    pub(super) fn selects(&self, member: usize, id: TopicId) -> bool {
        let Ok(place) = self.topics.binary_search_by_key(&id, |topic| topic.id) else {
            return false;
        };
        let mut selected = self.selected[member].into_iter().flatten();
        selected.any(|number| self.selections[number].binary_search(&place).is_ok())
    }

    /// The work that an assignment takes, in steps of roughly 100 ns.
    pub(super) fn steps(&self) -> usize {
        let selections = self.selections.iter().map(Vec::len);
        self.selected.len() + self.partition_count() + selections.sum::<usize>()
    }

    /// Number of partitions of all topics.
    pub(super) fn partition_count(&self) -> usize {
        self.topics.iter().map(|topic| topic.size).sum()
    }

    /// Keeps the partitions of the last assignment, and adds new ones as long as there are at most `max`. Those of a topic are
    /// added together.
    pub(super) fn limit_growth(&mut self, last: &TopicSizes, max: usize) {
        let assigned = |topic: &Topic<'_>| {
            let place = last.binary_search_by_key(&topic.id, |(id, _)| *id);
            place.map_or(0, |place| last[place].1.min(topic.size))
        };
        let mut partitions: usize = self.topics.iter().map(assigned).sum();
        for topic in &mut self.topics {
            let assigned = assigned(topic);
            let added = topic.size - assigned;
            if added == 0 || partitions + added <= max {
                partitions += added;
            } else {
                topic.size = assigned;
                self.without_capacity.get_or_insert(topic.name);
            }
        }
    }

    /// The topics with partitions that are assigned.
    pub(super) fn sizes(&self) -> impl Iterator<Item = (TopicId, usize)> {
        let sizes = self.topics.iter().map(|topic| (topic.id, topic.size));
        sizes.filter(|(_, partitions)| *partitions > 0)
    }

    /// Identifies the topics and their partitions.
    pub(super) fn hash(&self) -> u64 {
        hash_of(self.sizes())
    }
}

/// The fields of a subscription that have changed. `None`: as before.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SubscriptionChanges {
    /// Topics by name.
    pub topics: Option<Vec<TopicName>>,
    /// Regular expression of further topics; empty for none.
    pub pattern: Option<String>,
    /// The preferred assignor.
    pub assignor: Option<String>,
}

impl SubscriptionChanges {
    /// The whole subscription, if anything has changed. A new member has nothing before.
    pub(super) fn apply(self, member: Option<&MemberValue>) -> Option<GroupSubscription> {
        if self == Self::default() {
            return None;
        }
        let pattern = self
            .pattern
            .or_else(|| member.and_then(|member| member.pattern.clone()));
        Some(GroupSubscription {
            topics: self
                .topics
                .or_else(|| member.map(|member| member.topics.clone()))
                .unwrap_or_default(),
            pattern: pattern.filter(|pattern| !pattern.is_empty()),
            assignor: self
                .assignor
                .or_else(|| member.and_then(|member| member.assignor.clone())),
        })
    }
}

/// Takes over a subscription.
///
/// # Errors
/// `InvalidRequest`, `InvalidPattern` or `UnsupportedAssignor`.
pub(super) fn subscribe(
    member: &mut MemberValue,
    subscription: GroupSubscription,
    patterns_of_others: &BTreeSet<&str>,
) -> Result<(), ShardError> {
    let GroupSubscription {
        mut topics,
        pattern,
        assignor,
    } = subscription;
    if let Some(name) = assignor
        .as_deref()
        .filter(|name| ![UNIFORM, RANGE].contains(name))
    {
        let name = shorten(name, ID_BYTES_MAX);
        let message = format!("there is no assignor {name:?}; use {UNIFORM:?} or {RANGE:?}");
        return Err(rejection(ErrorCode::UnsupportedAssignor, message));
    }
    if let Some(text) = pattern.as_ref().filter(|_| pattern != member.pattern) {
        if let Err(why) = Pattern::check(text) {
            let text = shorten(text, ID_BYTES_MAX);
            let message = format!("the pattern {text:?} cannot be used: {why}");
            return Err(rejection(ErrorCode::InvalidPattern, message));
        }
        if patterns_of_others.len() >= PATTERNS_MAX && !patterns_of_others.contains(text.as_str()) {
            let message = format!(
                "the members of the group have {PATTERNS_MAX} different patterns already; use one of them"
            );
            return Err(rejection(ErrorCode::InvalidRequest, message));
        }
    }
    topics.sort();
    topics.dedup();
    member.topics = topics;
    member.pattern = pattern;
    member.assignor = assignor;
    Ok(())
}
