//! Warns of the jobs that a restore hides if it takes a queue back, but not its dead-letter topic.
//!
//! A job that was dead at the time of the backup is finished in the restored state. If its letter was redriven since, that
//! letter is not pending either.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_client::{Admin, AdminError, ErrorCode, Offset};
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::messages::HandledLetters;

use super::manifest::Topic;
use super::patiently;
use super::queues::{Locked, Queue, existing};

/// The warning for a queue that is about to be restored, if it needs one. `topics` are all those of the backup.
pub(super) async fn check(
    admin: &Admin,
    saved: &Queue,
    topics: &[Topic],
    locked: &Locked<'_>,
    retry_timeout: Duration,
) -> Result<Option<String>, AdminError> {
    match patiently(retry_timeout, || compare(admin, saved, topics, locked)).await {
        // A restore needs no permission on a topic that it leaves alone.
        Err(error) if error.broker_code() == Some(ErrorCode::NotAuthorized) => Ok(Some(format!(
            "queue {:?} does not deliver jobs whose dead letters were redriven since the backup, and this user cannot \
                 check whether there are any: {error}",
            saved.name
        ))),
        compared => compared,
    }
}

async fn compare(
    admin: &Admin,
    saved: &Queue,
    topics: &[Topic],
    locked: &Locked<'_>,
) -> Result<Option<String>, AdminError> {
    let name = &saved.name;
    let restored = saved.topics.keys().filter_map(|it| locked.get(it.as_str()));
    let restored = Vec::from_iter(restored.map(|(topic, _)| topic.name.as_str()));
    let Some(live) = existing(admin, name).await? else {
        return Ok(None);
    };
    let Some(dead) = live.definition.parse().ok().and_then(|it| it.dead_letters) else {
        return Ok(None);
    };
    let dead = dead.as_str();
    if restored.is_empty() || locked.values().any(|(topic, _)| topic.name == dead) {
        return Ok(None);
    }
    let topic_id = match admin.describe_topic(dead).await {
        Err(error) if error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            return Ok(None);
        }
        found => found?.topic_id,
    };
    let marks = admin.handled_letters(name).await?;
    let copy = topics.iter().find(|one| one.name == dead);
    let differs = |at: TopicPartition| {
        // The job of a letter after the backup's end is not finished in the backup.
        let end = copy.map_or(u64::MAX, |copy| {
            let partition = copy.partitions.get(at.partition.get() as usize);
            partition.map_or(0, |one| one.end)
        });
        let (first, pages) = saved.handled_in(dead, at);
        let known = BTreeSet::from_iter(offsets(&pages, at));
        let position = live.redriven.iter().find(|one| one.at == at);
        let passed = first..position.map_or(0, |one| one.next.get()).min(end);
        let marked = offsets(&marks, at).filter(|offset| (first..end).contains(offset));
        passed.chain(marked).any(|offset| !known.contains(&offset))
    };
    let partitions = live.redriven.iter().map(|one| one.at);
    let partitions = partitions.chain(marks.iter().map(|page| page.at));
    let partitions = BTreeSet::from_iter(partitions.filter(|at| at.topic_id == topic_id));
    let when = match copy {
        Some(_) => "since the backup",
        None => "possibly since the backup",
    };
    Ok(partitions.into_iter().any(differs).then(|| {
        format!(
            "queue {name:?} has redriven or discarded letters, {when}, and their topic {dead} is not restored: a job that \
             was dead at the backup and redriven later is now neither delivered nor listed as dead; `highwater consume {dead}` \
             shows the letters, and `highwater queue reset {name:?} --topic {} --to start` delivers all jobs again, also the \
             finished ones",
            restored.join(",")
        )
    }))
}

fn offsets(pages: &[HandledLetters], at: TopicPartition) -> impl Iterator<Item = u64> {
    let own = pages.iter().filter(move |page| page.at == at);
    own.flat_map(HandledLetters::offsets).map(Offset::get)
}
