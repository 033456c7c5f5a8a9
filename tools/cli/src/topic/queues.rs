//! The queues that use topics, and warnings about changes that make them lose jobs.
//!
//! All of this is advice. It covers what the caller may describe, and never makes a command fail.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use highwater_client::{Admin, AdminError, ErrorCode, Offset, TopicName};
use highwater_config::TopicOverrides;
use highwater_diagnosis::{Expiry, TopicLimits, job_losses};
use highwater_protocol::messages::{
    AlterQueueRequest, ConfigChange, ConfigEntry, QueueAction, QueueDefinition, QueueKind,
};
use highwater_protocol::queue_settings::default_dead_letters;

pub(crate) use crate::lost_jobs::or_note;
use crate::{lost_jobs, output, queue};

/// Requests for queues that are in flight at the same time.
const AT_ONCE: usize = 64;

type Queues = BTreeMap<String, Queue>;

#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) definition: QueueDefinition,
    topics: Vec<TopicName>,
}

impl Queue {
    /// A queue as the client creates it, before its own topics and settings are added.
    fn new(name: &str) -> Self {
        let mut definition = QueueDefinition::new(QueueKind::Created);
        if let Ok(value) = default_dead_letters(name) {
            let key = "dead.letters".to_owned();
            definition.settings.push(ConfigEntry { key, value });
        }
        let topics = Vec::new();
        Self { definition, topics }
    }

    pub(crate) fn reads(&self, topic: &str) -> bool {
        self.topics.iter().any(|one| one.as_str() == topic)
    }

    pub(super) fn dead_letters(&self) -> Option<String> {
        Some(self.definition.parse().ok()?.dead_letters?.to_string())
    }

    fn used_topics(&self) -> impl Iterator<Item = String> {
        let read = self.topics.iter().map(TopicName::to_string);
        read.chain(self.dead_letters())
    }

    /// Has no effect if the coordinator has already made the change.
    fn change(&mut self, request: &AlterQueueRequest) {
        self.topics
            .retain(|one| !request.remove_topics.contains(one));
        self.topics.extend_from_slice(&request.add_topics);
        self.topics.sort();
        self.topics.dedup();
        let settings = &mut self.definition.settings;
        for ConfigChange { key, value } in request.settings.iter().cloned() {
            settings.retain(|one| one.key != key);
            settings.extend(value.map(|value| ConfigEntry { key, value }));
        }
    }
}

/// Warns of the unfinished jobs that a queue has in topics that it is to stop reading.
pub(crate) async fn warn_of_removal(admin: &Admin, name: &str, topics: &[TopicName]) {
    lost_jobs::warn_of_forgetting(admin, name, |at| {
        let is_removed = topics.iter().any(|topic| at.topic == topic.as_str());
        is_removed.then_some(Offset::MAX)
    })
    .await;
}

/// All queues, by name.
pub(crate) async fn all(admin: &Admin) -> Result<Queues, AdminError> {
    let list = admin.list_queues().await?;
    if list.loading > 0 {
        output::note("note: not all queues were checked: a coordinator is offline or loading");
    }
    let names: Vec<_> = list.queues.into_iter().map(|one| one.queue).collect();
    named(admin, &names).await
}

async fn named(admin: &Admin, names: &[String]) -> Result<Queues, AdminError> {
    let hidden = [ErrorCode::GroupNotFound, ErrorCode::NotAuthorized].map(Some);
    let mut queues = Queues::new();
    for names in names.chunks(AT_ONCE) {
        let responses = join_all(names.iter().map(|name| queue::stored(admin, name))).await;
        for (name, response) in names.iter().zip(responses) {
            let found = match response {
                Err(error) if hidden.contains(&error.broker_code()) => continue,
                response => response?,
            };
            let (definition, topics) = (found.definition, found.topics);
            if definition.kind != QueueKind::Reserved {
                queues.insert(name.clone(), Queue { definition, topics });
            }
        }
    }
    Ok(queues)
}

/// The changes of one command that bear on whether queues keep their jobs.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    queues: Vec<AlterQueueRequest>,
    topics: BTreeMap<String, Vec<ConfigChange>>,
}

impl Changes {
    pub(crate) fn queue(&mut self, request: AlterQueueRequest) {
        self.queues.push(request);
    }

    /// Adds a setting of a topic as it was typed. `None` is the broker's value.
    pub(crate) fn topic(&mut self, topic: &str, key: &str, value: Option<&str>) {
        let parsed = TopicOverrides::read(value.map(|value| (key, value))).unwrap_or_default();
        let canonical = parsed.iter().next();
        let (key, value) = canonical.map_or((key, None), |(key, value)| (key, Some(value)));
        if TopicLimits::KEYS.contains(&key) {
            let key = key.to_owned();
            let changes = self.topics.entry(topic.to_owned()).or_default();
            changes.push(ConfigChange { key, value });
        }
    }

    /// Whether a setting changes that decides which records a topic keeps.
    pub(crate) fn limits_topics(&self) -> bool {
        !self.topics.is_empty()
    }

    /// Says which records the topics no longer keep, and returns their number. Call it before the changes are made.
    pub(crate) async fn warn_of_expiry(&self, admin: &Admin) -> u64 {
        let mut all = 0_u64;
        for (topic, changes) in &self.topics {
            let counting = Box::pin(Expiry::of(admin, topic, changes));
            let expiry = match tokio::time::timeout(lost_jobs::WAIT_TIMEOUT, counting).await {
                Ok(Ok(Some(expiry))) if expiry.records > 0 => expiry,
                Ok(Ok(_)) => continue,
                Ok(Err(_)) | Err(_) => {
                    output::note(format_args!(
                        "note: the records that {topic} may lose were not counted"
                    ));
                    continue;
                }
            };
            let settings = changes.iter().map(|ConfigChange { key, value }| {
                format!("{key}={}", value.as_deref().unwrap_or("the broker's value"))
            });
            output::note(format_args!(
                "warning: with {}, topic {topic} deletes up to {} of {}",
                settings.collect::<Vec<_>>().join(" and "),
                output::count(expiry.records, "record"),
                expiry.of,
            ));
            lost_jobs::warn_of_trim(admin, topic, &expiry.kept).await;
            all = all.saturating_add(expiry.records);
        }
        all
    }

    /// Says how the affected queues lose jobs. Call it after the changes were made, or validated in a dry run.
    pub(crate) async fn warn(&self, admin: &Admin, is_dry_run: bool) {
        for loss in or_note(Box::pin(self.losses(admin, is_dry_run))).await {
            output::note(format_args!("warning: {loss}"));
        }
    }

    async fn losses(&self, admin: &Admin, is_dry_run: bool) -> Result<Vec<String>, AdminError> {
        let queues = self.affected_queues(admin).await?;
        let used: BTreeSet<_> = queues.values().flat_map(Queue::used_topics).collect();
        let mut limits = TopicLimits::default();
        limits.read(admin, used).await?;
        for (topic, changes) in &self.topics {
            // The broker's value shows only once the topic's own is gone.
            for one in changes
                .iter()
                .filter(|one| is_dry_run || one.value.is_some())
            {
                limits.set(topic, &one.key, one.value.as_deref());
            }
        }
        let mut losses = Vec::new();
        for (name, queue) in &queues {
            if let Ok(settings) = queue.definition.parse() {
                let own = job_losses(&settings, &queue.topics, &limits);
                losses.extend(own.iter().map(|loss| format!("queue {name} {loss}")));
            }
        }
        Ok(losses)
    }

    /// The queues that are changed or use a changed topic, as they are afterwards.
    async fn affected_queues(&self, admin: &Admin) -> Result<Queues, AdminError> {
        let names: Vec<_> = self.queues.iter().map(|one| one.queue.clone()).collect();
        let mut queues = if self.topics.is_empty() {
            named(admin, &names).await?
        } else {
            all(admin).await?
        };
        queues.retain(|name, queue| {
            names.contains(name)
                || queue
                    .used_topics()
                    .any(|one| self.topics.contains_key(&one))
        });
        for request in &self.queues {
            let name = &request.queue;
            if request.action == QueueAction::Create {
                queues
                    .entry(name.clone())
                    .or_insert_with(|| Queue::new(name));
            } else if request.action == QueueAction::Delete {
                queues.remove(name);
            }
            if let Some(queue) = queues.get_mut(name) {
                queue.change(request);
            }
        }
        Ok(queues)
    }
}
