//! The ways in which the settings of a queue and of its topics lose jobs, however well the workers do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_client::{Admin, AdminError};
use highwater_protocol::ids::TopicName;
use highwater_protocol::messages::{ConfigSource, DescribeConfigsRequest};
use highwater_protocol::queue_settings::{QueueDelay, QueueSettings};
use highwater_protocol::units::{format_duration, format_size, parse_duration, parse_size};

const RETENTION: &str = "retention.ms";
/// Stands for `retention.ms` in a topic that has not set it.
const DEFAULT_RETENTION: &str = "default retention.ms";
const RETAINED_BYTES: &str = "retention.bytes";
const POLICY: &str = "cleanup.policy";
const SIZE: &str = "max.message.bytes";

/// Number of topics in one request.
const TOPICS_AT_ONCE: usize = 100;

/// The settings that decide which records topics keep, as far as they are known.
#[derive(Debug, Clone, Default)]
pub struct TopicLimits(BTreeMap<String, BTreeMap<String, String>>);

impl TopicLimits {
    /// The names of these settings.
    pub const KEYS: [&'static str; 4] = [RETENTION, RETAINED_BYTES, POLICY, SIZE];

    /// Adds the settings of those topics that exist and that the client may see.
    ///
    /// # Errors
    /// [`AdminError`] if no broker responds.
    pub async fn read(
        &mut self,
        admin: &Admin,
        topics: BTreeSet<String>,
    ) -> Result<(), AdminError> {
        for names in Vec::from_iter(topics).chunks(TOPICS_AT_ONCE) {
            let request = DescribeConfigsRequest {
                topics: names.to_vec(),
                keys: Some(Self::KEYS.map(str::to_owned).into()),
            };
            for topic in admin.ask_any_broker(&request).await?.topics {
                for one in &topic.configs {
                    let is_default = one.key == RETENTION && one.source != ConfigSource::Topic;
                    let key = if is_default {
                        DEFAULT_RETENTION
                    } else {
                        one.key.as_str()
                    };
                    self.set(&topic.name, key, Some(one.value.as_str()));
                }
            }
        }
        Ok(())
    }

    /// Sets a value in the form in which brokers print it. `None` makes it unknown.
    pub fn set(&mut self, topic: &str, key: &str, value: Option<&str>) {
        let settings = self.0.entry(topic.to_owned()).or_default();
        settings.remove(key);
        settings.extend(value.map(|value| (key.to_owned(), value.to_owned())));
    }

    /// The age from which a topic deletes records that queues still need, if it is known to have set one.
    #[must_use]
    pub fn retention(&self, topic: &str) -> Option<Duration> {
        let time = parse_duration(self.get(topic, RETENTION)?).ok()?;
        self.deletes(topic).then_some(time)
    }

    /// The age from which a topic without its own `retention.ms` deletes the records that no queue needs.
    pub(crate) fn default_retention(&self, topic: &str) -> Option<Duration> {
        let time = parse_duration(self.get(topic, DEFAULT_RETENTION)?).ok()?;
        self.deletes(topic).then_some(time)
    }

    pub(crate) fn retained_bytes(&self, topic: &str) -> Option<u64> {
        let bytes = parse_size(self.get(topic, RETAINED_BYTES)?).ok()?;
        self.deletes(topic).then_some(bytes)
    }

    fn deletes(&self, topic: &str) -> bool {
        let policy = self.get(topic, POLICY);
        policy.is_none_or(|policy| policy.contains("delete"))
    }

    pub(crate) fn knows(&self, topic: &str) -> bool {
        self.0.contains_key(topic)
    }

    fn compacts(&self, topic: &str) -> bool {
        let policy = self.get(topic, POLICY);
        policy.is_some_and(|policy| policy.contains("compact"))
    }

    fn size(&self, topic: &str) -> Option<u64> {
        parse_size(self.get(topic, SIZE)?).ok()
    }

    fn get(&self, topic: &str, key: &str) -> Option<&str> {
        self.0.get(topic)?.get(key).map(String::as_str)
    }
}

/// How a queue that reads these topics loses jobs. Each text is the rest of a sentence that begins with the queue.
#[must_use]
pub fn job_losses(
    queue: &QueueSettings,
    topics: &[TopicName],
    limits: &TopicLimits,
) -> Vec<String> {
    let delay = match queue.delay {
        QueueDelay::Fixed(ms) => Duration::from_millis(ms),
        QueueDelay::None | QueueDelay::Header => Duration::ZERO,
    };
    let last_attempt = delay + total_backoff(queue);
    let mut losses = Vec::new();
    for topic in topics.iter().map(TopicName::as_str) {
        if let Some(retention) = limits.retention(topic).filter(|time| *time <= last_attempt) {
            let [first, last, kept] = [delay, last_attempt, retention].map(format_duration);
            losses.push(if retention <= delay {
                format!("loses jobs before they are due: its delay is {first}, and topic {topic} has {RETENTION}={kept}")
            } else {
                format!("loses failing jobs before their last attempt: with its backoff that comes after {last} or more, and topic {topic} has {RETENTION}={kept}")
            });
        }
        if let Some(kept) = limits.retained_bytes(topic).map(format_size) {
            losses.push(format!("loses unfinished jobs when newer records fill their partition: topic {topic} has {RETAINED_BYTES}={kept}"));
        }
        if limits.compacts(topic) {
            losses.push(format!("loses unfinished jobs whose key is used again: topic {topic} is compacted ({POLICY})"));
        }
    }
    let Some(dead) = queue.dead_letters.as_ref().map(TopicName::as_str) else {
        return losses;
    };
    if limits.compacts(dead) {
        losses.push(format!(
            "loses dead letters whose key is used again: topic {dead} is compacted ({POLICY})"
        ));
    }
    let sizes = topics
        .iter()
        .filter_map(|topic| Some((limits.size(topic.as_str())?, topic)));
    if queue.copies_dead
        && let Some((largest, topic)) = sizes.max()
        && let Some(capacity) = limits.size(dead)
        && capacity < largest
    {
        let [capacity, largest] = [capacity, largest].map(format_size);
        losses.push(format!("loses the values of large dead jobs: topic {dead} has {SIZE}={capacity}, and topic {topic} has {largest}"));
    }
    losses
}

/// The sum of the pauses between all attempts, without the jitter that a broker adds.
fn total_backoff(queue: &QueueSettings) -> Duration {
    let (mut pause, longest) = queue.backoff_ms.clone().into_inner();
    let mut total = 0;
    for _ in 1..queue.attempts {
        total += pause;
        pause = longest.min(2 * pause);
    }
    Duration::from_millis(total)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::messages::{ConfigEntry, QueueDefinition, QueueKind};

    use super::*;

    /// The losses of a queue that reads `jobs`. A word is `KEY=VALUE` for the queue, or `TOPIC:KEY=VALUE`.
    fn losses(words: &str) -> Vec<String> {
        let mut queue = QueueDefinition::new(QueueKind::Created);
        let mut limits = TopicLimits::default();
        for word in words.split(' ').chain(["dead.letters=dead"]) {
            let (key, value) = word.split_once('=').unwrap();
            if let Some((topic, key)) = key.split_once(':') {
                limits.set(topic, key, Some(value));
            } else {
                let (key, value) = (key.to_owned(), value.to_owned());
                queue.settings.push(ConfigEntry { key, value });
            }
        }
        let topics = [TopicName::new("jobs").unwrap()];
        job_losses(&queue.parse().unwrap(), &topics, &limits)
    }

    #[test]
    fn each_setting_that_loses_jobs_is_named_with_its_values() {
        for (words, part) in [
            ("delay=7d jobs:retention.ms=7d", "its delay is 7d"),
            ("jobs:retention.ms=15s", "after 15s or more"),
            ("delay=1h backoff=1h..3h jobs:retention.ms=2h", "after 10h "),
            ("attempts=10000 backoff=7d jobs:retention.ms=7d", "69993d"),
            ("jobs:cleanup.policy=delete,compact", "jobs is compacted"),
            ("jobs:retention.bytes=1GiB", "has retention.bytes=1GiB"),
            ("dead:cleanup.policy=compact", "dead is compacted"),
            (
                "jobs:max.message.bytes=8MiB dead:max.message.bytes=2MiB",
                "max.message.bytes=2MiB, and topic jobs has 8MiB",
            ),
        ] {
            let found = losses(words);
            assert!(found.len() == 1 && found[0].contains(part), "{found:?}");
        }
    }

    #[test]
    fn settings_that_keep_jobs_or_are_unknown_are_not_reported() {
        for words in [
            "delay=30d",
            "delay=30d jobs:retention.ms=unlimited",
            "delay=30d jobs:retention.ms=7d jobs:cleanup.policy=none",
            "jobs:retention.bytes=unlimited",
            "jobs:retention.bytes=1GiB jobs:cleanup.policy=none",
            "delay=header jobs:retention.ms=16s",
            "attempts=1 backoff=7d jobs:retention.ms=1s",
            "jobs:max.message.bytes=2MiB dead:max.message.bytes=2MiB",
            "dead.letters.copy=off jobs:max.message.bytes=8MiB dead:max.message.bytes=2MiB",
        ] {
            assert!(losses(words).is_empty(), "{words}");
        }
    }
}
