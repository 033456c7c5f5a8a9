//! Notes and warnings that need a look-up of their own.
//!
//! They cover what the caller may see, take limited time, and never make a command fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use highwater_client::{Admin, ErrorCode, LetterSelection};
use highwater_diagnosis::TopicLimits;
use highwater_protocol::messages::{AlterQueueRequest, DescribeQueueResponse};
use highwater_protocol::units::format_duration;
use tokio::time::timeout;

use super::{stored, suggest};
use crate::lost_jobs::WAIT_TIMEOUT;
use crate::output::{count, note};

/// How long a worker relies on the retention that it has looked up.
const RETENTION_VALID: Duration = Duration::from_secs(300);

async fn state(admin: &Admin, name: &str) -> Option<DescribeQueueResponse> {
    timeout(WAIT_TIMEOUT, stored(admin, name)).await.ok()?.ok()
}

pub(super) async fn note_pause(admin: &Admin, name: &str) {
    let queue = state(admin, name).await;
    if queue.is_some_and(|queue| queue.definition.is_paused) {
        let command = suggest("resume", name);
        note(format_args!(
            "queue {name} is paused, and hands out no jobs until {command}"
        ));
    }
}

/// Call it before the letters are read. Otherwise a job whose letter is written in between would show nowhere.
pub(super) async fn note_unwritten_letters(admin: &Admin, name: &str) {
    let Some(queue) = state(admin, name).await else {
        return;
    };
    let reports = || queue.partitions.iter().map(|one| &one.report);
    let waiting = match reports().map(|one| u64::from(one.dead)).sum::<u64>() {
        0 => return,
        1 => "1 dead job still waits for its letter".to_owned(),
        jobs => format!("{jobs} dead jobs still wait for their letters"),
    };
    match reports().find_map(|one| one.dead_letter_error.as_deref()) {
        Some(error) => note(format_args!("note: {waiting}: {error}")),
        None => note(format_args!("note: {waiting}")),
    }
}

/// The warning for a change that leaves pending letters in the former dead-letter topic. Call it before the change.
pub(crate) async fn hidden_letters(admin: &Admin, change: &AlterQueueRequest) -> Option<String> {
    let (name, mut settings) = (&change.queue, change.settings.iter());
    let new = settings.rfind(|one| one.key == "dead.letters")?;
    let queue = state(admin, name).await?;
    let old = queue.definition.parse().ok()?.dead_letters?;
    if new.value.as_deref() == Some(old.as_str()) {
        return None;
    }
    let counting = admin.dead_letters(name, LetterSelection::default(), 0);
    let letters = match timeout(WAIT_TIMEOUT, counting).await {
        Ok(Ok(found)) if found.total == 0 => return None,
        Ok(Ok(found)) => count(found.total, "pending dead letter"),
        Ok(Err(error)) if error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            return None;
        }
        // The caller may not read the letters, or they are too many to count.
        _ => "any pending dead letters".to_owned(),
    };
    Some(format!(
        "warning: queue {name} leaves {letters} in {old}, which it can list and redrive only with dead.letters={old}"
    ))
}

/// Letters name their queue, so a new one inherits those of a deleted queue of its name.
pub(crate) async fn warn_of_inherited_letters(admin: &Admin, new_queues: &[&str]) {
    let checks = async {
        for name in new_queues {
            let counting = admin.dead_letters(name, LetterSelection::default(), 0);
            if let Ok(found) = counting.await
                && found.total > 0
            {
                let (letters, topic) = (count(found.total, "pending dead letter"), found.topic);
                let command = suggest("dead", name);
                note(format_args!(
                    "warning: queue {name} begins with {letters} in {topic}, from an earlier queue of this name; \
                    check {command} before a redrive"
                ));
            }
        }
    };
    if timeout(WAIT_TIMEOUT, checks).await.is_err() {
        note("note: the search for dead letters of earlier queues took too long");
    }
}

/// Warns once if a program asks for a pause that outlasts its record.
#[derive(Debug, Default)]
pub(super) struct PauseCheck {
    limits: TopicLimits,
    requested_at: BTreeMap<String, Instant>,
    has_warned: bool,
}

impl PauseCheck {
    pub(super) async fn warn(&mut self, admin: &Admin, topic: &str, pause: Duration) {
        if self.has_warned {
            return;
        }
        let requested_at = self.requested_at.get(topic);
        if requested_at.is_none_or(|time| time.elapsed() >= RETENTION_VALID) {
            self.requested_at.insert(topic.to_owned(), Instant::now());
            let reading = self.limits.read(admin, BTreeSet::from([topic.to_owned()]));
            // A failed look-up is not repeated any sooner, because the worker starts no job meanwhile.
            let _ = timeout(WAIT_TIMEOUT, Box::pin(reading)).await;
        }
        if let Some(kept) = self.limits.retention(topic).filter(|kept| *kept <= pause) {
            self.has_warned = true;
            let (pause, kept) = (format_duration(pause), format_duration(kept));
            note(format_args!(
                "warning: a job that pauses for {pause} expires before its retry: topic {topic} has retention.ms={kept}"
            ));
        }
    }
}
