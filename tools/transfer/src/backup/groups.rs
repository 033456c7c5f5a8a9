//! The offsets of consumer groups, in both directions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use highwater_client::{
    Admin, AdminError, ErrorCode, Offset, PartitionId, PartitionName, TopicDescription,
};

use super::ends::POLL;
use super::manifest::{self, Position};
use super::{AT_ONCE, patiently};
use crate::exit::{Exit, Failure};
use crate::pattern::Pattern;

/// The offsets of one group, each with its metadata.
pub(crate) type Offsets = BTreeMap<PartitionName, (Offset, Option<String>)>;

/// What a copy of only these groups and queues lacks, or a copy of none.
pub(crate) fn left_out(pattern: Option<&Pattern>) -> Vec<&'static str> {
    match pattern {
        None => vec!["offsets", "queues"],
        Some(pattern) if pattern.to_string() == "*" => Vec::new(),
        Some(_) => vec!["other groups and queues"],
    }
}

pub(super) fn without(error: AdminError) -> Failure {
    Failure::from(error).hint("--groups=PATTERN or --no-groups leaves offsets and queues out")
}

/// The offsets in these topics that open transactions are about to change, by group.
pub(super) async fn pending(
    admin: &Admin,
    topics: &[TopicDescription],
    pattern: &Pattern,
    retry_timeout: Duration,
) -> Result<Vec<(String, Vec<PartitionName>)>, Failure> {
    let mut groups = ask_each(admin, pattern, retry_timeout, async |name| {
        admin.pending_group_offsets(name).await
    })
    .await?;
    groups.retain_mut(|(_, partitions)| {
        partitions.retain(|at| topics.iter().any(|topic| topic.name == at.topic));
        !partitions.is_empty()
    });
    Ok(groups)
}

/// Waits until each of those offsets was seen outside of a transaction. Returns a group for which the time was over before.
pub(super) async fn await_transactions(
    admin: &Admin,
    pending: Vec<(String, Vec<PartitionName>)>,
    is_over: impl Fn() -> bool,
) -> Result<Option<String>, Failure> {
    for (name, mut partitions) in pending {
        while !partitions.is_empty() {
            tokio::time::sleep(POLL).await;
            let now = admin.pending_group_offsets(&name).await.map_err(without)?;
            partitions.retain(|at| now.contains(at));
            if !partitions.is_empty() && is_over() {
                return Ok(Some(format!("the offsets of group {name:?}")));
            }
        }
    }
    Ok(None)
}

/// Sets, in each topic, the offsets of all groups that fit the pattern.
pub(super) async fn back_up(
    admin: &Admin,
    topics: impl Iterator<Item = &mut manifest::Topic>,
    pattern: &Pattern,
    retry_timeout: Duration,
) -> Result<(), Failure> {
    let groups = ask_each(admin, pattern, retry_timeout, async |name| {
        admin.group_offsets(name).await
    })
    .await?;
    let mut topics: HashMap<_, _> = topics.map(|topic| (topic.name.clone(), topic)).collect();
    topics.values_mut().for_each(|topic| topic.groups.clear());
    for (group, offsets) in groups {
        for (at, committed) in offsets {
            if let Some(topic) = topics.get_mut(&at.topic) {
                let positions = topic.groups.entry(group.clone()).or_default();
                positions.push(Position {
                    partition: at.partition.get(),
                    offset: committed.offset.get(),
                    metadata: committed.metadata,
                });
            }
        }
    }
    Ok(())
}

/// The groups whose offsets in these topics are no longer those of the backup, or are about to change.
pub(super) async fn changed(
    admin: &Admin,
    topics: impl Iterator<Item = &manifest::Topic>,
    pattern: &Pattern,
    retry_timeout: Duration,
) -> Result<BTreeSet<String>, Failure> {
    let groups = ask_each(admin, pattern, retry_timeout, async |name| {
        // In this order, because a pending offset becomes a committed one.
        let pending = admin.pending_group_offsets(name).await?;
        Ok((pending, admin.group_offsets(name).await?))
    })
    .await?;
    let topics: HashMap<_, _> = topics.map(|topic| (&topic.name, topic)).collect();
    let mut changed = BTreeSet::new();
    for (group, (pending, offsets)) in groups {
        let has_moved = offsets.iter().any(|(at, now)| {
            topics.get(&at.topic).is_some_and(|topic| {
                let mut saved = topic.groups.get(&group).into_iter().flatten();
                !saved.any(|one| {
                    (one.partition, one.offset) == (at.partition.get(), now.offset.get())
                })
            })
        });
        if has_moved || pending.iter().any(|at| topics.contains_key(&at.topic)) {
            changed.insert(group);
        }
    }
    Ok(changed)
}

/// The response to `ask` for each group that fits the pattern, with its name.
async fn ask_each<T>(
    admin: &Admin,
    pattern: &Pattern,
    retry_timeout: Duration,
    ask: impl AsyncFn(&str) -> Result<T, AdminError>,
) -> Result<Vec<(String, T)>, Failure> {
    let names = patiently(retry_timeout, async || list(admin).await).await;
    let mut names = names.map_err(without)?;
    names.retain(|name| pattern.fits(name));
    let responses = stream::iter(names).map(async |name: String| {
        let response = ask(&name).await?;
        Ok::<_, AdminError>((name, response))
    });
    let responses = responses.buffered(AT_ONCE);
    responses.try_collect().await.map_err(without)
}

/// The names of the groups.
async fn list(admin: &Admin) -> Result<Vec<String>, AdminError> {
    let listed = admin.list_groups(&[]).await?;
    check_loaded(listed.loading)?;
    Ok(listed.groups.into_iter().map(|one| one.group_id).collect())
}

/// Fails if a coordinator is missing from a list, because its groups would be left out in silence.
pub(crate) fn check_loaded(loading: u32) -> Result<(), AdminError> {
    if loading > 0 {
        return Err(AdminError::Refused {
            subject: "consumer groups".to_owned(),
            code: ErrorCode::CoordinatorUnavailable,
            message: "a coordinator is offline or loading".to_owned(),
        });
    }
    Ok(())
}

/// Adds the positions in a topic to those of each group. `ends` are those of the restored partitions.
pub(super) fn collect(
    all: &mut BTreeMap<String, Offsets>,
    topic: &manifest::Topic,
    name: &str,
    ends: &[u64],
) {
    for (group, positions) in &topic.groups {
        let offsets = all.entry(group.clone()).or_default();
        for one in positions {
            let at = PartitionName::new(name, PartitionId::new(one.partition));
            let offset = Offset::new(one.offset.min(ends[one.partition as usize]));
            offsets.insert(at, (offset, one.metadata.clone()));
        }
    }
}

/// Removes the offsets that an earlier run has committed, because consumers may be waiting at them by now. Any other offset in
/// a locked topic is a reset, not progress, and is replaced. Fails if a group that needs offsets has members.
pub(crate) async fn missing(
    admin: &Admin,
    all: BTreeMap<String, Offsets>,
) -> Result<Vec<(String, Offsets)>, Failure> {
    let check = async |(group, mut offsets): (String, Offsets)| {
        let committed = admin.group_offsets(&group).await?;
        offsets.retain(|at, (offset, _)| committed.get(at).is_none_or(|one| one.offset != *offset));
        if !offsets.is_empty() {
            check_idle(admin, &group).await?;
        }
        Ok::<_, Failure>((!offsets.is_empty()).then_some((group, offsets)))
    };
    let checks = stream::iter(all).map(check).buffered(AT_ONCE);
    let checked: Vec<_> = checks.try_collect().await?;
    Ok(checked.into_iter().flatten().collect())
}

/// Fails if the group has members.
pub(crate) async fn check_idle(admin: &Admin, group: &str) -> Result<(), Failure> {
    let has_members = match admin.describe_group(group).await {
        Err(error) if error.broker_code() == Some(ErrorCode::GroupNotFound) => false,
        described => !described?.members.is_empty(),
    };
    if has_members {
        let message = format!("group {group:?} has members, so its offsets cannot be restored");
        return Err(Failure::new(Exit::Error, "GroupNotEmpty", message)
            .hint("stop its consumers and run the command again, or add --no-groups"));
    }
    Ok(())
}

/// Commits offsets without leader epochs: those of the old cluster would look like a truncation to consumers.
pub(crate) async fn commit(
    admin: &Admin,
    groups: &[(String, Offsets)],
    retry_timeout: Duration,
) -> Result<(), Failure> {
    let commits = stream::iter(groups).map(|(group, offsets)| {
        patiently(retry_timeout, async move || {
            admin.set_group_offsets_with_metadata(group, offsets).await
        })
    });
    Ok(commits.buffer_unordered(AT_ONCE).try_collect().await?)
}
