//! Consumer groups: their members, offsets and lag.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{BoxFuture, join_all};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{GroupEpoch, LeaderEpoch, Offset, PartitionId, TopicId, TopicName};
use highwater_protocol::messages as m;
use highwater_protocol::messages::{GroupState, ListedGroup, OffsetSpec, PartitionsOfTopic};
use highwater_protocol::views::{GroupDescription, GroupPosition};

use super::handovers::Leaders;
use super::{Admin, PartitionName, TOPICS_AT_ONCE, TopicDescription, about_topics, check, only};
use crate::admin::handovers;
use crate::consumer::{COMMIT_PARTITIONS_MAX, Unstable};
use crate::coordinators::Coordinated;
use crate::error::AdminError;
use crate::reader::Key;

/// The groups of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupList {
    /// The groups, by name.
    pub groups: Vec<ListedGroup>,
    /// Coordinators that are offline or reading their log. Their groups are missing.
    pub loading: u32,
}

impl Admin {
    /// The groups in some states, or all groups if `states` is empty.
    ///
    /// # Errors
    /// [`AdminError`] if a broker does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn list_groups(&self, states: &[GroupState]) -> Result<GroupList, AdminError> {
        handovers::collect_list(self, || self.listing_groups(states)).await
    }

    fn listing_groups<'a>(
        &'a self,
        states: &'a [GroupState],
    ) -> BoxFuture<'a, Result<GroupList, AdminError>> {
        Box::pin(async move {
            let cluster = self.core().look_up_topics(Some(Vec::new())).await?;
            let request = m::ListGroupsRequest {
                states: states.to_vec(),
            };
            // A group that moves between two responses is in both.
            let mut groups = BTreeMap::new();
            let (mut loading, mut leaders) = (0, Leaders::default());
            let kind = m::CoordinatorKind::Group;
            for m::BrokerEndpoint { node_id, .. } in cluster.brokers {
                handovers::note_leaders(self, kind, node_id, &mut leaders).await?;
                let response = self.core().ask(node_id, &request).await?;
                handovers::note_leaders(self, kind, node_id, &mut leaders).await?;
                loading += response.loading;
                let of_broker = response.groups.into_iter();
                groups.extend(of_broker.map(|group| (group.group_id.clone(), group)));
            }
            Ok(GroupList {
                groups: groups.into_values().collect(),
                loading: loading.max(leaders.unsettled()),
            })
        })
    }

    /// A group with its members.
    ///
    /// # Errors
    /// [`AdminError`] if there is no such group, or its coordinator does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn describe_group(&self, name: &str) -> Result<GroupDescription, AdminError> {
        self.describing_group(name).await
    }

    fn describing_group<'a>(
        &'a self,
        name: &'a str,
    ) -> BoxFuture<'a, Result<GroupDescription, AdminError>> {
        Box::pin(async move {
            let subject = Coordinated::group(name);
            let request = || m::DescribeGroupsRequest {
                groups: vec![name.to_owned()],
            };
            let refused =
                |response: &m::DescribeGroupsResponse| error_of(response.groups.first()?.error);
            let response = self.core().ask_coordinator(&subject, request, refused);
            let group = only(response.await?.groups, name)?;
            check(name, group.error, group.message.clone())?;

            let owned = group.members.iter();
            let owned = owned.flat_map(|member| member.assigned.iter().chain(&member.target));
            let ids = owned.map(|topic| topic.topic_id).collect();
            let names = self.names(ids).await?;
            let coordinator = self.core().coordinators.node(&subject);
            let name_of = |id| names.get(&id).cloned();
            Ok(GroupDescription::new(group, coordinator, &name_of))
        })
    }

    /// The names of topics. Topics that were deleted have none.
    pub(super) async fn names(
        &self,
        ids: BTreeSet<TopicId>,
    ) -> Result<BTreeMap<TopicId, TopicName>, AdminError> {
        let core = self.core();
        // The cache keeps a deleted topic until somebody asks for its name.
        let cached = core.metadata.names(&ids).into_iter();
        let cached: Vec<String> = cached.map(|(_, name)| name.to_string()).collect();
        if !cached.is_empty() {
            core.look_up_topics(Some(cached.clone())).await?;
        }
        for name in &cached {
            // The controller has the last word, because that broker may not know a new topic yet.
            if core.metadata.topic(name).is_none() {
                core.look_up(name).await?;
            }
        }
        let mut names: BTreeMap<_, _> = core.metadata.names(&ids).into_iter().collect();
        if names.len() < ids.len() {
            core.look_up_topics(None).await?;
            names = core.metadata.names(&ids).into_iter().collect();
        }
        Ok(names)
    }

    /// The positions of a group: wherever it has committed an offset, and in the partitions that its members own. A group
    /// that does not exist has none.
    ///
    /// # Errors
    /// [`AdminError`] if the coordinator does not respond. Leaders that do not respond are no error.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn group_positions(&self, name: &str) -> Result<Vec<GroupPosition>, AdminError> {
        let positions = self.unmeasured_positions(name).await?;
        Ok(self.measure(positions).await)
    }

    /// Like [`Self::group_positions`], but with all partitions of the topics in which the group has committed an offset.
    /// In those without one, all records count.
    ///
    /// # Errors
    /// Those of [`Self::group_positions`].
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn group_lag(&self, name: &str) -> Result<Vec<GroupPosition>, AdminError> {
        let mut positions = self.unmeasured_positions(name).await?;
        // Finding the names of the topics has just renewed their metadata.
        GroupPosition::add_uncommitted(&mut positions, |topic| {
            let known = self.core().metadata.topic(topic);
            known.map_or(0, |known| known.partitions.len())
        });
        Ok(self.measure(positions).await)
    }

    async fn unmeasured_positions(&self, name: &str) -> Result<Vec<GroupPosition>, AdminError> {
        let committed = self.group_offsets(name).await?;
        let group = match self.describe_group(name).await {
            Ok(group) => Some(group),
            Err(error) if error.broker_code() == Some(ErrorCode::GroupNotFound) => None,
            Err(error) => return Err(error),
        };
        Ok(GroupPosition::all(group.as_ref(), committed))
    }

    async fn measure(&self, mut positions: Vec<GroupPosition>) -> Vec<GroupPosition> {
        let same_topic =
            |a: &GroupPosition, b: &GroupPosition| a.partition.topic == b.partition.topic;
        let mut topics: Vec<_> = positions.chunk_by_mut(same_topic).collect();
        for some in topics.chunks_mut(TOPICS_AT_ONCE) {
            let mut asking = Vec::new();
            for of_topic in some {
                asking.push(self.find_ends(of_topic));
            }
            join_all(asking).await;
        }
        positions
    }

    /// The committed offset of a group in one partition. If a transaction is about to change it, this waits for the end of
    /// the transaction: an application that processes exactly once continues from here.
    ///
    /// # Errors
    /// [`AdminError`] if the topic does not exist, the coordinator does not respond, or the transaction does not end in time.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn stable_group_offset(
        &self,
        name: &str,
        at: &PartitionName,
    ) -> Result<Option<Offset>, AdminError> {
        let topic = self.describe_topic(&at.topic).await?;
        let found = self.stable_group_offset_with_metadata(name, &topic, at.partition);
        Ok(found.await?.map(|(offset, _)| offset))
    }

    /// Like [`Self::stable_group_offset`], with the text that was committed with the offset. It takes a topic that is described
    /// already, so its cost does not grow with the number of partitions.
    ///
    /// # Errors
    /// [`AdminError`] if the coordinator does not respond, or the transaction does not end in time.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the response.
    pub async fn stable_group_offset_with_metadata(
        &self,
        name: &str,
        topic: &TopicDescription,
        partition: PartitionId,
    ) -> Result<Option<(Offset, Option<String>)>, AdminError> {
        let key = (topic.topic_id, partition);
        let found = self.committed(name, Some(&[key]), Unstable::Await).await?;
        let mut partitions = found.topics.into_iter().flat_map(|topic| topic.partitions);
        let committed = partitions.find_map(|partition| partition.committed);
        Ok(committed.map(|committed| (committed.offset, committed.metadata)))
    }

    /// The committed offsets of a group, by partition. Unlike [`Self::group_positions`], this asks no leader.
    ///
    /// # Errors
    /// [`AdminError`] if the coordinator does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn group_offsets(
        &self,
        name: &str,
    ) -> Result<BTreeMap<PartitionName, m::CommittedOffset>, AdminError> {
        let found = self.committed(name, None, Unstable::Ignore).await?;
        let names = self.names(found.topics.iter().map(|topic| topic.topic_id).collect());
        let names = names.await?;
        let mut committed = BTreeMap::new();
        for topic in found.topics {
            let Some(name) = names.get(&topic.topic_id) else {
                continue;
            };
            for partition in topic.partitions {
                if let Some(offset) = partition.committed {
                    let partition = PartitionName::new(name.as_str(), partition.partition);
                    committed.insert(partition, offset);
                }
            }
        }
        Ok(committed)
    }

    /// The partitions in which a transaction that has not ended has committed an offset of the group.
    ///
    /// # Errors
    /// [`AdminError`] if the coordinator does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future only discards the responses.
    pub async fn pending_group_offsets(
        &self,
        name: &str,
    ) -> Result<Vec<PartitionName>, AdminError> {
        let found = self.committed(name, None, Unstable::LeaveOut).await?;
        let mut pending = Vec::new();
        for topic in found.topics {
            let partitions = topic.partitions.iter();
            let unstable = partitions.filter(|one| one.error == ErrorCode::UnstableOffset);
            pending.extend(unstable.map(|one| (topic.topic_id, one.partition)));
        }
        let ids: BTreeSet<TopicId> = pending.iter().map(|(id, _)| *id).collect();
        let names = self.names(ids).await?;
        let pending = pending.into_iter().filter_map(|(id, partition)| {
            Some(PartitionName::new(names.get(&id)?.as_str(), partition))
        });
        Ok(pending.collect())
    }

    async fn committed(
        &self,
        name: &str,
        partitions: Option<&[Key]>,
        unstable: Unstable,
    ) -> Result<m::OffsetFetchGroupResult, AdminError> {
        let group = Coordinated::group(name);
        let found = self.core().committed_offsets(&group, partitions, unstable);
        Ok(found.await?)
    }

    /// Asks the leaders for the ends of partitions of one topic, and for the age of the first records that wait.
    fn find_ends<'a>(&'a self, positions: &'a mut [GroupPosition]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let core = self.core();
            let Some(Ok(name)) = positions
                .first()
                .map(|p| TopicName::new(&p.partition.topic))
            else {
                return;
            };
            let wanted = positions.iter().flat_map(|position| {
                let partition = position.partition.partition;
                position.look_ups().map(move |spec| (partition, spec))
            });
            let wanted: Vec<(PartitionId, OffsetSpec)> = wanted.collect();
            let Ok(found) = core.list_offsets(&name, &wanted).await else {
                return;
            };
            for (position, found) in positions.iter_mut().zip(found.chunks(3)) {
                let [start, end, next] = found else {
                    return;
                };
                position.start = start.offset;
                position.end = end.offset;
                position.next_record = position.origin().and(next.offset);
                position.waiting = position.origin().map(|_| next.age.unwrap_or_default());
            }
        })
    }

    /// Sets offsets of a group: all of them, or none. The group must have no members. More than 10,000 offsets are set in parts of
    /// that size, so after an error the first parts may be set.
    ///
    /// # Errors
    /// [`AdminError`] if the group has members, a partition does not exist, or the coordinator does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the offsets may be set nevertheless.
    pub async fn set_group_offsets(
        &self,
        name: &str,
        offsets: &BTreeMap<PartitionName, Offset>,
    ) -> Result<(), AdminError> {
        let offsets = offsets.iter().map(|(at, offset)| (at, (*offset, None)));
        self.commit(name, offsets.collect(), None, None).await
    }

    /// Like [`Self::set_group_offsets`], with the text that a consumer has committed with each offset.
    ///
    /// # Errors
    /// Those of [`Self::set_group_offsets`].
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the offsets may be set nevertheless.
    pub async fn set_group_offsets_with_metadata(
        &self,
        name: &str,
        offsets: &BTreeMap<PartitionName, (Offset, Option<String>)>,
    ) -> Result<(), AdminError> {
        let offsets = offsets.iter().map(|(at, offset)| (at, offset.clone()));
        self.commit(name, offsets.collect(), None, None).await
    }

    /// Like [`Self::set_group_offsets_with_metadata`], but the coordinator leaves out the partitions in which the group is as far,
    /// or has an offset in an open transaction. At the same offset, other metadata replaces what no member has committed.
    ///
    /// # Errors
    /// Those of [`Self::set_group_offsets`].
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the offsets may be set nevertheless.
    pub async fn advance_group_offsets(
        &self,
        name: &str,
        offsets: &BTreeMap<PartitionName, (Offset, Option<String>)>,
    ) -> Result<(), AdminError> {
        let nobody = m::GroupMember {
            member_id: String::new(),
            member_epoch: GroupEpoch::ZERO,
            number: 0,
        };
        let offsets = offsets.iter().map(|(at, offset)| (at, offset.clone()));
        self.commit(name, offsets.collect(), Some(nobody), None)
            .await
    }

    /// Commits offsets of a group without members, as a part of a transaction.
    pub(crate) async fn commit_positions(
        &self,
        name: &str,
        offsets: &BTreeMap<PartitionName, (Offset, Option<String>)>,
        transaction: &m::CommitInTransaction,
    ) -> Result<(), AdminError> {
        let offsets = offsets.iter().map(|(at, offset)| (at, offset.clone()));
        self.commit(name, offsets.collect(), None, Some(transaction))
            .await
    }

    /// `offsets` are sorted by topic. A group can have more partitions than one request may commit.
    fn commit<'a>(
        &'a self,
        name: &'a str,
        mut offsets: Vec<(&'a PartitionName, (Offset, Option<String>))>,
        member: Option<m::GroupMember>,
        transaction: Option<&'a m::CommitInTransaction>,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            loop {
                let rest = offsets.split_off(offsets.len().min(COMMIT_PARTITIONS_MAX));
                let part = std::mem::replace(&mut offsets, rest);
                // Transactions follow each other quickly, and the metadata of a large topic would cost more than their commits.
                let uses_cache = transaction.is_some();
                self.commit_part(name, part, member.clone(), transaction, uses_cache)
                    .await?;
                if offsets.is_empty() {
                    return Ok(());
                }
            }
        })
    }

    async fn id_of_topic(&self, name: &str, uses_cache: bool) -> Result<TopicId, AdminError> {
        match self.core().metadata.topic(name).map(|known| known.id) {
            Some(id) if uses_cache => Ok(id),
            _ => Ok(self.describe_topic(name).await?.topic_id),
        }
    }

    /// With `uses_cache`, a known topic is looked up only if the coordinator does not know its id.
    fn commit_part<'a>(
        &'a self,
        name: &'a str,
        offsets: Vec<(&'a PartitionName, (Offset, Option<String>))>,
        member: Option<m::GroupMember>,
        transaction: Option<&'a m::CommitInTransaction>,
        uses_cache: bool,
    ) -> BoxFuture<'a, Result<(), AdminError>> {
        Box::pin(async move {
            let of_topics = Vec::from_iter(offsets.chunk_by(|(a, _), (b, _)| a.topic == b.topic));
            let mut look_ups = Vec::new();
            for of_topic in &of_topics {
                look_ups.push(self.id_of_topic(&of_topic[0].0.topic, uses_cache));
            }
            let topic_ids = about_topics(look_ups).await?;
            let mut topics: Vec<m::OffsetCommitTopic> = Vec::new();
            for (of_topic, topic_id) in of_topics.into_iter().zip(topic_ids) {
                let of_topic = of_topic.iter();
                let partitions =
                    of_topic.map(|(at, (offset, metadata))| m::OffsetCommitPartition {
                        partition: at.partition,
                        offset: *offset,
                        leader_epoch: None::<LeaderEpoch>,
                        metadata: metadata.clone(),
                    });
                topics.push(m::OffsetCommitTopic {
                    topic_id,
                    partitions: partitions.collect(),
                });
            }
            let request = || m::OffsetCommitRequest {
                group_id: name.to_owned(),
                member: member.clone(),
                transaction: transaction.cloned(),
                topics: topics.clone(),
            };
            let subject = Coordinated::group(name);
            let is_outdated = |response: &m::OffsetCommitResponse| {
                let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
                uses_cache && results.any(|result| result.error == ErrorCode::UnknownTopicId)
            };
            let refused = |response: &m::OffsetCommitResponse| match is_outdated(response) {
                true => None,
                false => first_error(&response.topics).map(|e| e.1),
            };
            let response = self
                .core()
                .ask_coordinator(&subject, request, refused)
                .await?;
            if is_outdated(&response) {
                return self
                    .commit_part(name, offsets, member, transaction, false)
                    .await;
            }
            self.check_partitions(response.topics).await
        })
    }

    /// Deletes a group with its offsets. It must have no members.
    ///
    /// # Errors
    /// [`AdminError`] if there is no such group, it has members, or its coordinator does not respond.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the group may be deleted nevertheless.
    pub async fn delete_group(&self, name: &str) -> Result<(), AdminError> {
        let existed = self.is_known_group(name).await?;
        let subject = Coordinated::group(name);
        let request = || m::DeleteGroupsRequest {
            groups: vec![name.to_owned()],
        };
        let refused = |response: &m::DeleteGroupsResponse| error_of(response.groups.first()?.error);
        let response = self.core().ask_coordinator(&subject, request, refused);
        let result = only(response.await?.groups, name)?;
        if existed && result.error == ErrorCode::GroupNotFound {
            return Ok(());
        }
        check(name, result.error, result.message)
    }

    /// Whether the coordinator shows the group. A deletion that is repeated for a new coordinator does not find the group
    /// any more, and only this tells that from a wrong name.
    async fn is_known_group(&self, name: &str) -> Result<bool, AdminError> {
        match self.describe_group(name).await {
            Err(error) if error.is_retriable() => Err(error),
            described => Ok(described.is_ok()),
        }
    }

    /// Deletes the offsets of a group in some partitions. No member may subscribe to their topics.
    ///
    /// # Errors
    /// [`AdminError`] if there is no such group or partition, a member subscribes to a topic, or the coordinator does not
    /// respond.
    ///
    /// # Cancel safety
    /// Dropping the future discards the response; the offsets may be deleted nevertheless.
    pub async fn delete_group_offsets(
        &self,
        name: &str,
        partitions: &BTreeSet<PartitionName>,
    ) -> Result<(), AdminError> {
        let partitions: Vec<_> = partitions.iter().collect();
        let mut topics = Vec::new();
        for of_topic in partitions.chunk_by(|a, b| a.topic == b.topic) {
            let topic = self.describe_topic(&of_topic[0].topic).await?;
            topics.push(PartitionsOfTopic {
                topic_id: topic.topic_id,
                partitions: of_topic.iter().map(|at| at.partition).collect(),
            });
        }
        let existed = self.is_known_group(name).await?;
        let request = || m::OffsetDeleteRequest {
            group_id: name.to_owned(),
            topics: topics.clone(),
        };
        let subject = Coordinated::group(name);
        let refused =
            |response: &m::OffsetDeleteResponse| first_error(&response.topics).map(|e| e.1);
        match self
            .core()
            .ask_coordinator(&subject, request, refused)
            .await
        {
            // A group may end with its last offset.
            Err(error) if existed && error.broker_code() == Some(ErrorCode::GroupNotFound) => {
                Ok(())
            }
            response => self.check_partitions(response?.topics).await,
        }
    }

    /// The error of the first partition that was refused.
    async fn check_partitions(&self, topics: Vec<m::GroupTopicResult>) -> Result<(), AdminError> {
        let Some(((topic, partition), code, message)) = first_error(&topics) else {
            return Ok(());
        };
        let names = self.names(BTreeSet::from([topic])).await?;
        let name = names.get(&topic).map(ToString::to_string);
        let topic = name.unwrap_or_else(|| topic.to_string());
        let subject = PartitionName::new(topic, partition).to_string();
        Err(AdminError::refused(&subject, code, message))
    }
}

pub(super) fn error_of(code: ErrorCode) -> Option<ErrorCode> {
    Some(code).filter(|code| *code != ErrorCode::None)
}

fn first_error(topics: &[m::GroupTopicResult]) -> Option<(Key, ErrorCode, Option<String>)> {
    topics.iter().find_map(|topic| {
        let mut results = topic.partitions.iter();
        let result = results.find(|result| result.error != ErrorCode::None)?;
        let key = (topic.topic_id, result.partition);
        Some((key, result.error, result.message.clone()))
    })
}
