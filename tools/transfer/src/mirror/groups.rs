//! Copies the offsets of consumer groups. They only move forward, so a group that has moved here is never rewound.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt as _};
use highwater_client::{ErrorCode, Offset, PartitionName};
use highwater_kafka::error::codes;
use highwater_kafka::messages::list_groups::ListGroupsRequest;
use highwater_kafka::messages::metadata::MetadataResponse;
use highwater_kafka::messages::offset_fetch::OffsetFetchRequest;
use highwater_protocol::messages::CoordinatorKind;

use super::job::Job;
use super::link::partition_name;
use super::{AT_ONCE, checkpoint, share_groups};
use crate::exit::{Exit, Failure};
use crate::pattern::Pattern;
use crate::source::connection::Connection;
use crate::source::{Cluster, Problem, address_of, explain};

pub(super) const LIST_GROUPS_VERSION: i16 = 2;
pub(super) const OFFSET_FETCH_VERSION: i16 = 5;
/// The first version that tells which offsets an open transaction is about to change (Kafka 2.5).
const OFFSET_FETCH_STABLE: i16 = 7;

/// The topic whose leaders coordinate groups, in Kafka and in Highwater.
pub(super) const OFFSETS_TOPICS: [&str; 2] = ["__consumer_offsets", CoordinatorKind::Group.topic()];

/// The offsets of one group, each with its metadata.
pub(super) type Offsets = BTreeMap<PartitionName, (Offset, Option<String>)>;

/// The groups of the source.
#[derive(Debug, Default)]
pub(super) struct Seen {
    pub(super) offsets: BTreeMap<String, Offsets>,
    /// Those with a later offset here: they have moved already, or were rewound in the source.
    pub(super) ahead: BTreeSet<String>,
    /// All queues, whatever their names and topics.
    pub(super) queues: BTreeSet<String>,
    /// Whether a broker has listed any group, which proves that there is an offsets topic.
    has_any: bool,
}

/// Copies as much as it can, and returns the first problem.
pub(super) async fn follow(job: &Job<'_>, pattern: &Pattern) -> Result<(), Problem> {
    job.groups.replace(Seen::default());
    let topics = OFFSETS_TOPICS.map(str::to_owned);
    let (_, source) = job.cluster.describe(Some(topics.as_slice())).await?;
    let (mut groups, mut results) = (Vec::new(), Vec::new());
    for broker in &source.brokers {
        let address = format!("{}:{}", broker.host, broker.port);
        results.push(read_broker(job, &address, pattern, &mut groups).await);
    }
    let after = job.cluster.describe(Some(topics.as_slice())).await;
    results.push(after.and_then(|(_, after)| check_coordinators(job, &source, &after)));
    let commits = groups
        .into_iter()
        .map(|(group, offsets)| async move { advance(job, &group, offsets?).await });
    results.extend(
        stream::iter(commits)
            .buffer_unordered(AT_ONCE)
            .collect::<Vec<_>>()
            .await,
    );
    results.into_iter().collect()
}

/// A broker lists only the groups that it coordinates, and reports no error for those that nobody does. So the lists are complete
/// only if each partition of the offsets topic had one leader from before the first list until after the last.
fn check_coordinators(
    job: &Job<'_>,
    before: &MetadataResponse,
    after: &MetadataResponse,
) -> Result<(), Problem> {
    let leaders = coordinators(before)?;
    if leaders != coordinators(after)? {
        let reason = "a coordinator of groups has moved";
        return Err(Problem::Passing(reason.to_owned()));
    }
    let has_error = |code: i16| before.topics.iter().any(|topic| topic.error_code == code);
    // The user has a permission only on the name that its source uses, so the other name is refused even if there is no such topic.
    let is_absent = has_error(codes::UNKNOWN_TOPIC_OR_PARTITION) && !job.groups.borrow().has_any;
    if leaders.is_empty() && has_error(codes::TOPIC_AUTHORIZATION_FAILED) && !is_absent {
        let message = format!(
            "groups may be missed while their coordinator is offline: the user may not describe the source's topic {}",
            OFFSETS_TOPICS.join(" or ")
        );
        if job.plan.is_final {
            let hint = "grant Describe on it; or copy the groups with `highwater mirror run --once`, and promote with --no-groups";
            let failure = Failure::new(Exit::Denied, "NotAuthorized", message);
            return Err(failure.hint(hint).into());
        }
        job.note_once(&message);
    }
    Ok(())
}

/// The leader of each partition of the offsets topic, and its epoch. The topic does not exist before the first group.
pub(super) fn coordinators(
    source: &MetadataResponse,
) -> Result<BTreeMap<i32, (i32, i32)>, Problem> {
    let mut leaders = BTreeMap::new();
    for topic in source.topics.iter().filter(|topic| topic.is_internal) {
        for one in &topic.partitions {
            if address_of(source, one.leader_id).is_none() {
                return Err(Problem::Passing(format!(
                    "a coordinator of groups is offline: partition {} of {} has no leader",
                    one.partition_index,
                    topic.name.as_deref().unwrap_or_default()
                )));
            }
            leaders.insert(one.partition_index, (one.leader_id, one.leader_epoch));
        }
    }
    Ok(leaders)
}

/// Adds the groups that a broker coordinates.
async fn read_broker(
    job: &Job<'_>,
    address: &str,
    pattern: &Pattern,
    groups: &mut Vec<(String, Result<Offsets, Problem>)>,
) -> Result<(), Problem> {
    let mut connection = job.cluster.connect(address).await?;
    let listed = connection
        .ask(&ListGroupsRequest::default(), LIST_GROUPS_VERSION)
        .await?;
    check(listed.error_code, &format!("the groups of {address}"))?;
    for one in listed.groups {
        job.groups.borrow_mut().has_any = true;
        let group = one.group_id;
        if one.protocol_type == share_groups::PROTOCOL {
            job.groups.borrow_mut().queues.insert(group.clone());
        }
        if pattern.fits(&group) && group != checkpoint::GROUP {
            let offsets = read_group(job, &mut connection, &group).await?;
            groups.push((group, offsets));
        }
    }
    Ok(())
}

/// One of the groups or queues that the user may describe, and that have a position in a topic of the source.
pub(crate) async fn reader_of(cluster: &Cluster, topic: &str) -> Result<Option<String>, Problem> {
    let (_, source) = cluster.describe(Some(&[])).await?;
    for broker in &source.brokers {
        let address = format!("{}:{}", broker.host, broker.port);
        let mut connection = cluster.connect(&address).await?;
        let request = ListGroupsRequest::default();
        let listed = connection.ask(&request, LIST_GROUPS_VERSION).await?;
        check(listed.error_code, &format!("the groups of {address}"))?;
        for one in listed.groups {
            let has_position = if one.protocol_type == share_groups::PROTOCOL {
                let starts = share_groups::progress(cluster, &one.group_id).await?.starts;
                starts.keys().any(|at| at.topic == topic)
            } else {
                let request = OffsetFetchRequest {
                    group_id: one.group_id.clone(),
                    topics: None,
                    ..OffsetFetchRequest::default()
                };
                let found = connection.ask(&request, OFFSET_FETCH_VERSION).await?;
                check(
                    found.error_code,
                    &format!("the offsets of group {:?}", one.group_id),
                )?;
                found.topics.iter().any(|one| one.name == topic)
            };
            if has_position && one.group_id != checkpoint::GROUP {
                return Ok(Some(one.group_id));
            }
        }
    }
    Ok(None)
}

/// The offsets in the mirrored topics, at most the ends of the copies. The outer error is one of the connection.
async fn read_group(
    job: &Job<'_>,
    connection: &mut Connection,
    group: &str,
) -> Result<Result<Offsets, Problem>, Problem> {
    let require_stable =
        job.plan.is_final && connection.supports::<OffsetFetchRequest>(OFFSET_FETCH_STABLE);
    let request = OffsetFetchRequest {
        group_id: group.to_owned(),
        topics: None,
        require_stable,
        ..OffsetFetchRequest::default()
    };
    let version = if require_stable {
        OFFSET_FETCH_STABLE
    } else {
        OFFSET_FETCH_VERSION
    };
    let response = connection.ask(&request, version).await?;
    let (mut offsets, mut code) = (Offsets::new(), response.error_code);
    let partitions = job.partitions.borrow();
    for topic in response.topics {
        for one in topic.partitions {
            let name = partition_name(&topic.name, one.partition_index);
            let Some(copied) = partitions
                .get(&name)
                .and_then(|own| own.standing.borrow().copied)
            else {
                continue;
            };
            if one.error_code != codes::NONE {
                code = one.error_code;
            } else if let Ok(offset) = u64::try_from(one.committed_offset) {
                let metadata = one.metadata.filter(|text| !text.is_empty());
                offsets.insert(name, (Offset::new(offset.min(copied)), metadata));
            }
        }
    }
    Ok(check(code, &format!("the offsets of group {group:?}")).map(|()| offsets))
}

fn check(code: i16, what: &str) -> Result<(), Problem> {
    match code {
        // The group was deleted since it was listed, or is of a kind without offsets.
        codes::NONE | codes::GROUP_ID_NOT_FOUND => Ok(()),
        codes::COORDINATOR_LOAD_IN_PROGRESS => {
            Err(Problem::Passing(format!("{what} are still being loaded")))
        }
        codes::GROUP_AUTHORIZATION_FAILED | codes::CLUSTER_AUTHORIZATION_FAILED => {
            let message = format!("the source does not allow this user to read {what}");
            let hint = "the user needs Describe on the groups there; --no-groups leaves them out";
            Err(Failure::new(Exit::Denied, "NotAuthorized", message)
                .hint(hint)
                .into())
        }
        codes::UNSTABLE_OFFSET_COMMIT => Err(Problem::Passing(format!(
            "{what} are part of an open transaction"
        ))),
        code => Err(Problem::Passing(format!(
            "{what} are not available: {}",
            explain(code)
        ))),
    }
}

/// Commits the offsets that are ahead of the group's own, or equal with other metadata. They get no leader epochs: those of the
/// source would look like a truncation.
async fn advance(job: &Job<'_>, group: &str, mut offsets: Offsets) -> Result<(), Problem> {
    if offsets.is_empty() {
        return Ok(());
    }
    job.groups
        .borrow_mut()
        .offsets
        .insert(group.to_owned(), offsets.clone());
    let mut lacking = None;
    let committed = async {
        let own = job.admin.group_offsets(group).await?;
        if offsets
            .iter()
            .any(|(at, (offset, _))| own.get(at).is_some_and(|own| own.offset > *offset))
        {
            job.groups.borrow_mut().ahead.insert(group.to_owned());
        }
        lacking = offsets
            .iter()
            .find(|(at, (offset, _))| own.get(*at).is_none_or(|own| own.offset < *offset))
            .map(|(at, _)| at.clone());
        offsets.retain(|at, (offset, metadata)| {
            own.get(at).is_none_or(|own| {
                own.offset < *offset || (own.offset == *offset && own.metadata != *metadata)
            })
        });
        if offsets.is_empty() {
            return Ok(());
        }
        // A member may have committed and left since.
        job.admin.advance_group_offsets(group, &offsets).await
    };
    let committed = committed.await;
    match committed {
        Ok(()) => {}
        Err(error) if error.broker_code() == Some(ErrorCode::GroupNotEmpty) => {
            let message = format!("group {group:?} has members here, so it keeps its own offsets");
            match lacking.filter(|_| job.plan.is_final) {
                Some(at) => {
                    let message = format!("{message}, and lacks the source's offset in {at}");
                    let hint = "stop its members here; or --groups=PATTERN or --no-groups leaves the group out";
                    job.fail(Failure::new(Exit::Error, "GroupNotEmpty", message).hint(hint));
                }
                None => job.note_once(&message),
            }
        }
        Err(error) if error.is_retriable() => return Err(error.into()),
        Err(error) => {
            let hint = "--groups=PATTERN or --no-groups leaves the group out";
            job.fail(Failure::from(error).hint(hint));
        }
    }
    Ok(())
}
