//! Consumer groups, which their coordinators describe.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, Offset, PartitionId, Timestamp};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{self as m, CoordinatorKind, OffsetSpec, TopicPartition};
use highwater_protocol::views::{
    Bounds, GroupDescription, GroupPosition, GroupSummary, GroupView, Reset, ResetOffset,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;

use super::{check, only};
use crate::admin::{GroupReset, GroupsView, ResetTo, ResetView};
use crate::api::coordinated::PARTS_MAX;
use crate::service::cluster_client::ClusterClient;
use crate::telemetry::lag::{self, Commit, LAGS_MAX, Lag};

pub(crate) const KIND: CoordinatorKind = CoordinatorKind::Group;

type Committed = BTreeMap<Key, m::CommittedOffset>;

pub(super) async fn list(client: &ClusterClient) -> Result<GroupsView, ApiError> {
    // A group that moves between two responses is in both.
    let mut groups = BTreeMap::new();
    let (mut loading, mut capacity) = (0, LAGS_MAX);
    for broker in client.brokers() {
        let request = m::ListGroupsRequest { states: Vec::new() };
        let response = client.ask(broker, &request).await?;
        loading += response.loading;
        for listed in response.groups.chunks(PARTS_MAX) {
            let names: Vec<&str> = listed.iter().map(|group| &*group.group_id).collect();
            let committed = committed_of_many(client, broker, &names).await;
            let image = client.image();
            let (mut origins, mut wanted) = (BTreeMap::new(), Vec::new());
            for (name, commits) in committed {
                let mut own: Vec<_> = commits.iter().map(lag::committed).collect();
                // One more than fits is not looked up, and makes the sum unknown.
                let others = lag::uncommitted(&commits, &image).take(capacity + 1);
                own.extend(others.map(|(key, _)| (key, OffsetSpec::FromOffset(Offset::ZERO))));
                let taken = capacity.min(own.len() - commits.len());
                capacity -= taken;
                wanted.extend_from_slice(&own[..commits.len() + taken]);
                origins.insert(name, own);
            }
            let found = client.lags(&wanted).await;
            let lags: HashMap<_, _> = wanted.into_iter().zip(found).collect();
            for group in listed {
                let own = origins.get(&group.group_id).into_iter().flatten();
                let own = own.filter_map(|origin| {
                    let ((topic, _), _) = *origin;
                    let lag = lags.get(origin).copied().flatten();
                    let lag = lag.map(|lag| (lag.records, lag.time));
                    Some((image.topic_by_id(topic)?.name.clone(), lag))
                });
                let entry = (GroupSummary::from(group), own.collect::<Vec<_>>());
                groups.insert(group.group_id.clone(), entry);
            }
        }
    }
    let groups = groups.into_values().collect();
    Ok(GroupsView { groups, loading })
}

/// The committed offsets of groups of one broker, in one request. A group that the broker does not answer for has none,
/// so its lag is unknown.
async fn committed_of_many(
    client: &ClusterClient,
    broker: NodeId,
    names: &[&str],
) -> BTreeMap<String, Vec<Commit>> {
    let response = client.ask(broker, &offset_fetch(names)).await;
    let groups = response.map(|response| response.groups).unwrap_or_default();
    let groups = groups.into_iter().map(|group| {
        let offsets = by_partition(group.topics).into_iter();
        let offsets = offsets.map(|(key, one)| (key, one.offset, one.committed_at));
        (group.group_id, offsets.collect())
    });
    groups.collect()
}

pub(super) async fn describe(client: &ClusterClient, name: &str) -> Result<GroupView, ApiError> {
    let request = m::DescribeGroupsRequest {
        groups: vec![name.to_owned()],
    };
    let read = |response: m::DescribeGroupsResponse| {
        let group = only(response.groups)?;
        check(group.error, group.message.clone()).map(|()| group)
    };
    let group = client.ask_coordinator(KIND, name, &request, read).await?;
    let committed = committed(client, name).await?;
    let image = client.image();
    let names = |id| Some(image.topic_by_id(id)?.name.clone());
    let group = GroupDescription::new(group, client.coordinator(KIND, name), &names);
    let committed = committed.into_iter().filter_map(|((id, at), offset)| {
        Some((TopicPartition::new(names(id)?.as_str(), at), offset))
    });
    let mut positions = GroupPosition::all(Some(&group), committed.collect());
    let size = |topic: &str| image.topic(topic).map_or(0, |one| one.partitions.len());
    GroupPosition::add_uncommitted(&mut positions, size);
    find_ends(client, &image, &mut positions).await;
    Ok(GroupView::new(&group, &positions))
}

/// Asks the leaders for the ends of the partitions, and for the age of the first records that wait.
async fn find_ends(client: &ClusterClient, image: &ClusterImage, positions: &mut [GroupPosition]) {
    let (mut requested, mut wanted) = (Vec::new(), Vec::new());
    for position in positions {
        if let Some(topic) = image.topic(&position.partition.topic) {
            let key = (topic.id, position.partition.partition);
            wanted.extend(position.look_ups().map(|spec| (key, spec)));
            requested.push(position);
        }
    }
    let found = client.list_offsets(&wanted).await;
    for (position, found) in requested.into_iter().zip(found.chunks(3)) {
        let offset = |place: usize| found[place].as_ref().and_then(|found| found.offset);
        (position.start, position.end) = (offset(0), offset(1));
        if let ([_, Some(end), Some(next)], Some(_)) = (found, position.origin()) {
            position.next_record = next.offset;
            position.waiting = Lag::new(end, next).map(|lag| lag.time);
        }
    }
}

fn offset_fetch(names: &[&str]) -> m::OffsetFetchRequest {
    let groups = names.iter().map(|name| m::OffsetFetchGroup {
        group_id: (*name).to_owned(),
        topics: None,
    });
    m::OffsetFetchRequest {
        groups: groups.collect(),
        stable_only: false,
    }
}

async fn committed(client: &ClusterClient, name: &str) -> Result<Committed, ApiError> {
    let request = offset_fetch(&[name]);
    let read = |response: m::OffsetFetchResponse| {
        let group = only(response.groups)?;
        check(group.error, group.message.clone()).map(|()| group)
    };
    let group = client.ask_coordinator(KIND, name, &request, read).await?;
    Ok(by_partition(group.topics))
}

fn by_partition(topics: Vec<m::OffsetFetchTopic>) -> Committed {
    let committed = topics.into_iter().flat_map(|topic| {
        let partitions = topic.partitions.into_iter();
        partitions.filter_map(move |at| Some(((topic.topic_id, at.partition), at.committed?)))
    });
    committed.collect()
}

pub(super) async fn reset(
    client: &ClusterClient,
    name: &str,
    reset: &GroupReset,
) -> Result<ResetView, ApiError> {
    let selected = select(&client.image(), reset)?;
    let committed = committed(client, name).await?.into_iter();
    let before = committed.map(|(key, at)| (key, at.offset)).collect();
    let offsets = plan(client, reset, &selected, &before).await?;
    if !reset.dry_run {
        commit(client, name, &selected, &offsets).await?;
    }
    Ok(ResetView { offsets })
}

/// The new offset in each selected partition.
pub(crate) async fn plan(
    client: &ClusterClient,
    reset: &GroupReset,
    selected: &[(TopicPartition, Key)],
    before: &BTreeMap<Key, Offset>,
) -> Result<Vec<ResetOffset>, ApiError> {
    let time = match reset.to {
        ResetTo::Time(time) => OffsetSpec::At(Timestamp::from_millis(time)),
        ResetTo::Start | ResetTo::End | ResetTo::Offset(_) => OffsetSpec::Latest,
    };
    let wanted = selected
        .iter()
        .flat_map(|(_, key)| [OffsetSpec::Earliest, OffsetSpec::Latest, time].map(|s| (*key, s)));
    let wanted: Vec<_> = wanted.collect();
    let found = client.list_offsets(&wanted).await;
    let mut offsets = Vec::with_capacity(selected.len());
    for ((at, key), found) in selected.iter().zip(found.chunks(3)) {
        let [Some(start), Some(end), Some(time)] = found else {
            let message = format!("the leader of {at} does not respond");
            return Err(ApiError::new(ErrorCode::PartitionOffline, message));
        };
        let start = start.offset.unwrap_or_default();
        let end = end.offset.unwrap_or_default().max(start);
        let to = match reset.to {
            ResetTo::Start => start,
            ResetTo::End => end,
            ResetTo::Offset(offset) => Offset::new(offset.min(Offset::MAX.get())),
            ResetTo::Time(_) => time.offset.unwrap_or(end),
        };
        let before = before.get(key).copied();
        let plan = Reset::plan(at.clone(), Bounds { start, end }, before, to);
        let plan =
            plan.map_err(|error| ApiError::new(ErrorCode::OffsetOutOfRange, error.to_string()))?;
        offsets.push(ResetOffset::new(&plan, !reset.dry_run));
    }
    Ok(offsets)
}

/// The partitions that a reset names.
pub(crate) fn select(
    image: &ClusterImage,
    reset: &GroupReset,
) -> Result<Vec<(TopicPartition, Key)>, ApiError> {
    let mut selected = Vec::new();
    // Names and numbers may be repeated, up to the size of a request.
    let names: BTreeSet<&str> = reset.topics.iter().map(String::as_str).collect();
    let some: BTreeSet<u32> = reset.partitions.iter().copied().collect();
    for name in names {
        let unknown = |what: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, what);
        let topic = image.topic(name).filter(|_| !is_internal(name));
        let topic = topic.ok_or_else(|| unknown(format!("topic {name} does not exist")))?;
        let there = topic.partitions.len();
        let wanted = match some.is_empty() {
            true => (0u32..).take(there).collect(),
            false => some.clone(),
        };
        for partition in wanted {
            if partition as usize >= there {
                let message = format!("topic {name} has no partition {partition}");
                return Err(unknown(message));
            }
            let key = (topic.id, PartitionId::new(partition));
            selected.push((TopicPartition::new(name, key.1), key));
        }
    }
    Ok(selected)
}

/// Commits all offsets, or none.
async fn commit(
    client: &ClusterClient,
    name: &str,
    selected: &[(TopicPartition, Key)],
    offsets: &[ResetOffset],
) -> Result<(), ApiError> {
    let committed: Vec<_> = selected.iter().map(|(_, key)| *key).zip(offsets).collect();
    let topics = committed.chunk_by(|(a, _), (b, _)| a.0 == b.0);
    let topics = topics.map(|of_topic| m::OffsetCommitTopic {
        topic_id: of_topic[0].0.0,
        partitions: of_topic
            .iter()
            .map(|(key, offset)| m::OffsetCommitPartition {
                partition: key.1,
                offset: offset.committed_offset,
                leader_epoch: None,
                metadata: None,
            })
            .collect(),
    });
    let request = m::OffsetCommitRequest {
        group_id: name.to_owned(),
        member: None,
        transaction: None,
        topics: topics.collect(),
    };
    let all = |response: m::OffsetCommitResponse| {
        let mut results = response
            .topics
            .into_iter()
            .flat_map(|topic| topic.partitions);
        let refused = results.find(|result| result.error != ErrorCode::None);
        refused.map_or(Ok(()), |result| {
            let message = result.message;
            let message = message.unwrap_or_else(|| "refused by the coordinator".to_owned());
            Err(ApiError::new(result.error, message))
        })
    };
    client.ask_coordinator(KIND, name, &request, all).await
}

pub(super) async fn delete(client: &ClusterClient, name: &str) -> Result<(), ApiError> {
    let request = m::DeleteGroupsRequest {
        groups: vec![name.to_owned()],
    };
    let read = |response: m::DeleteGroupsResponse| {
        let group = only(response.groups)?;
        check(group.error, group.message)
    };
    client.ask_coordinator(KIND, name, &request, read).await
}
