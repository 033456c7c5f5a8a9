//! The `retention.ms` of a copy whose original has inherited that of its brokers.
//!
//! Only an inherited retention waits for unfinished jobs and pending dead letters. So the same value, set on the topic, would delete
//! jobs that the original keeps.

use std::time::{Duration, Instant};

use highwater_client::{Admin, AdminError, ConfigSource};
use highwater_config::units::parse_duration;
use highwater_protocol::messages::QueueDefinition;

use super::ends::POLL;
use super::patiently;

pub(crate) const RETENTION: &str = "retention.ms";
pub(crate) const UNLIMITED: &str = "unlimited";

/// Whether the dead letters of a queue go to this topic.
pub(crate) fn has_letters_in(queue: &QueueDefinition, topic: &str) -> bool {
    let letters = queue.parse().ok().and_then(|queue| queue.dead_letters);
    letters.is_some_and(|name| name.as_str() == topic)
}

/// The value that the copy must set, if any, and a warning. `before` is the default of the original's brokers, and `now` that of
/// this cluster, if the copy can inherit it.
pub(crate) fn choose<'a>(
    name: &str,
    before: &'a str,
    now: Option<&str>,
    has_jobs: bool,
) -> (Option<&'a str>, Option<String>) {
    let length = |text: &str| parse_duration(text).unwrap_or(Duration::MAX);
    let (old, new) = (length(before), now.map(length));
    if new == Some(old) || has_jobs && new > Some(old) {
        return (None, None);
    }
    if !has_jobs || old == Duration::MAX {
        return (Some(before), None);
    }
    let warning = format!(
        "topic {name} gets {RETENTION}={UNLIMITED} to keep its jobs: it has inherited {before} from its brokers, and only an inherited \
         retention waits for queues; give these brokers that default, and then run `highwater topic config {name} unset {RETENTION}`"
    );
    (Some(UNLIMITED), Some(warning))
}

/// Removes the retention of a locked topic, and returns the default that it inherits then. `None` if other settings forbid that.
pub(super) async fn inherit(
    admin: &Admin,
    name: &str,
    retry_timeout: Duration,
) -> Result<Option<String>, AdminError> {
    let unset = || admin.alter_configs(name, [(RETENTION, None::<&str>)]);
    match patiently(retry_timeout, unset).await {
        Err(error) if !error.is_retriable() => return Ok(None),
        outcome => outcome?,
    }
    let began = Instant::now();
    // Another broker may answer, which does not know of the change yet.
    while began.elapsed() < retry_timeout {
        let describe = || admin.describe_configs(name, Some(&[RETENTION]));
        let mut found = patiently(retry_timeout, describe).await?.into_iter();
        if let Some(default) = found.find(|one| one.source != ConfigSource::Topic) {
            return Ok(Some(default.value));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(None)
}
