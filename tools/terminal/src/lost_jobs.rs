//! Warnings about what queues and groups lose when a command deletes records or the state of a queue.
//!
//! They are advice: they cover what the caller may describe, and never make a command fail. Call them before the
//! confirmation, and also in a dry run.

use std::time::Duration;

use futures_util::future::join_all;
use highwater_client::{Admin, AdminError, ErrorCode};
use highwater_diagnosis::trim_losses::{
    FirstKept, pending_letters, unfinished_jobs, unread_records,
};
use highwater_diagnosis::{Gap, GroupScope, Groups, Scope, SnapshotTaker};
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::DescribeQueueRequest;
use highwater_protocol::views::{QueuePartitionView, QueueView};

use crate::output::note;

/// A broker that is down must not hold up a command for longer than this.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Queues that are looked up at the same time.
const AT_ONCE: usize = 64;

/// The result of a look-up, or a note if it fails or takes too long.
pub async fn or_note<T: Default>(look_up: impl Future<Output = Result<T, AdminError>>) -> T {
    let why = match tokio::time::timeout(WAIT_TIMEOUT, look_up).await {
        Ok(Ok(found)) => return found,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "a broker does not respond".to_owned(),
    };
    note(format_args!("note: queues were not checked: {why}"));
    T::default()
}

/// Warns of deleting the records of a topic before these offsets.
pub async fn warn_of_trim(admin: &Admin, topic: &str, starts: &FirstKept) {
    if starts.is_empty() {
        return;
    }
    Box::pin(warn_of_groups(admin, topic, starts)).await;
    let topics = [topic.to_owned()];
    or_note(Box::pin(warn_all(admin, &topics, Some(starts)))).await;
}

async fn warn_of_groups(admin: &Admin, topic: &str, starts: &FirstKept) {
    let mut scope = Scope::BASIC;
    scope.groups = GroupScope::All;
    let snapshot = SnapshotTaker::new(admin.clone()).snapshot(&scope).await;
    for group in snapshot.all_groups() {
        if let Some(loss) = unread_records(group, topic, starts) {
            note(format_args!(
                "warning: group {} {loss} of {topic}",
                group.name
            ));
        }
    }
    let gap = snapshot
        .groups
        .as_ref()
        .map_or_else(|gap| Some(gap.clone()), Groups::gap);
    if let Some(gap) = gap.filter(|gap| !matches!(gap, Gap::Refused(_))) {
        note(format_args!("note: not all groups were checked: {gap}"));
    }
}

/// Warns of deleting these topics.
pub async fn warn_of_topic_deletion(admin: &Admin, topics: &[String]) {
    if topics.is_empty() {
        return;
    }
    or_note(Box::pin(warn_all(admin, topics, None))).await;
}

/// Warns of making a queue forget the jobs before the offset that `kept` returns for their partition.
pub async fn warn_of_forgetting(
    admin: &Admin,
    name: &str,
    kept: impl Fn(&QueuePartitionView) -> Option<Offset> + Sync,
) {
    let look_up = async { if_visible(admin.describe_queue(name).await) };
    if let Some(queue) = or_note(look_up).await {
        warn(&queue, kept);
    }
}

/// Without `kept`, the topics lose all records.
async fn warn_all(
    admin: &Admin,
    topics: &[String],
    kept: Option<&FirstKept>,
) -> Result<(), AdminError> {
    let Some(list) = if_visible(admin.list_queues().await)? else {
        return Ok(());
    };
    if list.loading > 0 {
        note("note: not all queues were checked: a coordinator is offline or loading");
    }
    for queues in list.queues.chunks(AT_ONCE) {
        let mut look_ups = Vec::new();
        for one in queues {
            look_ups.push(warn_if_used(admin, &one.queue, topics, kept));
        }
        for result in join_all(look_ups).await {
            if_visible(result)?;
        }
    }
    Ok(())
}

async fn warn_if_used(
    admin: &Admin,
    name: &str,
    topics: &[String],
    kept: Option<&FirstKept>,
) -> Result<(), AdminError> {
    let (queue, pages_of) = (name.to_owned(), Vec::new());
    let request = DescribeQueueRequest {
        queue,
        pages_of,
        with_handled: false,
    };
    let stored = admin.queue_state(request).await?;
    let is_named = |topic: &str| topics.iter().any(|one| one == topic);
    let has_letters = stored.partitions.iter().any(|one| one.dead_total > 0);
    if has_letters
        && let Ok(settings) = stored.definition.parse()
        && let Some(dead) = settings.dead_letters
        && is_named(dead.as_str())
        && let Some(loss) = pending_letters(admin, name, kept).await
    {
        note(format_args!(
            "warning: queue {name} keeps its dead letters in {dead}, and {loss}"
        ));
    }
    // Only these queues are worth the requests to the leaders.
    if stored.topics.iter().any(|topic| is_named(topic.as_str())) {
        let queue = admin.describe_queue(name).await?;
        warn(&queue, |at| match kept {
            _ if !is_named(&at.topic) => None,
            Some(kept) => kept.get(&at.partition).copied(),
            None => Some(Offset::MAX),
        });
    }
    Ok(())
}

fn if_visible<T>(response: Result<T, AdminError>) -> Result<Option<T>, AdminError> {
    let hidden = [ErrorCode::GroupNotFound, ErrorCode::NotAuthorized].map(Some);
    match response {
        Err(error) if hidden.contains(&error.broker_code()) => Ok(None),
        response => response.map(Some),
    }
}

/// `kept` returns the first offset that a command leaves in a partition, or `None` if it does not touch the partition.
fn warn(queue: &QueueView, kept: impl Fn(&QueuePartitionView) -> Option<Offset>) {
    for of_topic in queue.partitions.chunk_by(|a, b| a.topic == b.topic) {
        let cut = of_topic.iter().filter_map(|at| Some((at, kept(at)?)));
        let Some(loss) = unfinished_jobs(cut) else {
            continue;
        };
        let (name, topic) = (&queue.name, &of_topic[0].topic);
        note(format_args!("warning: queue {name} {loss} of {topic}"));
    }
}
