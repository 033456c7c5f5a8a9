//! Queues: their creation, settings, backlog and positions.

use std::collections::BTreeMap;

use futures_util::future::{BoxFuture, join_all};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, Timestamp, TopicName};
use highwater_protocol::limits::DEAD_LETTER_HEADERS_BYTES;
use highwater_protocol::messages::{
    self as m, AlterQueueRequest, OffsetSpec, QueueAction, QueueDefinition,
};
use highwater_protocol::queue_settings::{QueueSettings, QueueStart, default_dead_letters};
use highwater_protocol::units::parse_size;
use highwater_protocol::views::{QueuePartitionView, QueueView};
use tokio::time::{Instant, sleep};

use super::handovers::Leaders;
use super::lost_responses::leaves_doubt;
use super::offsets::topic_name;
use super::{Admin, NewTopic, PartitionName, TOPICS_AT_ONCE, TopicDescription, about_topics};
use crate::admin::handovers;
use crate::coordinators::Coordinated;
use crate::error::{AdminError, RequestError};
use crate::moment::now;
use crate::range::{Bounds, Place, Reset};
use crate::retry::bounded;

const SIZE_KEY: &str = "max.message.bytes";

/// A queue to create.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct NewQueue {
    request: AlterQueueRequest,
    topics: Vec<String>,
    if_not_exists: bool,
}

impl NewQueue {
    /// A queue with default settings. It needs at least one topic.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            request: AlterQueueRequest::new(name, QueueAction::Create),
            topics: Vec::new(),
            if_not_exists: false,
        }
    }

    /// Adds a topic to read.
    pub fn topic(self, topic: impl Into<String>) -> Self {
        self.topics([topic])
    }

    /// Adds topics to read.
    pub fn topics(mut self, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.topics.extend(topics.into_iter().map(Into::into));
        self
    }

    /// Sets a setting, such as `attempts`, `backoff`, `lease` or `order`.
    pub fn config(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        let (key, value) = (key.into(), Some(value.into()));
        self.request.settings.push(m::ConfigChange { key, value });
        self
    }

    /// An existing queue is no error, and stays as it is.
    pub fn if_not_exists(mut self) -> Self {
        self.if_not_exists = true;
        self
    }

    /// Only checks that the queue could be created.
    pub fn validate_only(mut self) -> Self {
        self.request.validate_only = true;
        self
    }
}

/// The queues of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueList {
    /// The queues, by name.
    pub queues: Vec<m::ListedQueue>,
    /// Coordinators that are reading their log. Their queues are missing.
    pub loading: u32,
}

/// The future of a call. Boxing it keeps its code out of the crates that await it.
pub(super) type Call<'a, T> = BoxFuture<'a, Result<T, AdminError>>;

/// Queues. Dropping the future of one of these calls discards the response; a change may be made nevertheless.
impl Admin {
    /// Creates a queue, and its dead-letter topic if that is missing: `NAME.dead` unless `dead.letters` is set. The setting
    /// `start` counts from now, not from the first worker. Returns whether the queue is new.
    ///
    /// # Errors
    /// [`AdminError`] if the name is taken, a topic is missing, or a setting is invalid. Then nothing is created.
    pub fn create_queue(&self, mut queue: NewQueue) -> Call<'_, bool> {
        let if_not_exists = queue.if_not_exists;
        let creating = async move {
            let name = queue.request.queue.clone();
            if queue.topics.is_empty() {
                return Err(refused(
                    &name,
                    ErrorCode::InvalidRequest,
                    "it needs a topic to read",
                ));
            }
            for topic in &queue.topics {
                queue.request.add_topics.push(topic_name(topic)?);
            }
            if !names_dead_letters(&queue.request) {
                let dead = default_dead_letters(&name)
                    .map_err(|error| refused(&name, ErrorCode::InvalidConfig, &error))?;
                queue = queue.config("dead.letters", dead);
            }
            self.add_queue_topics(queue.request).await
        };
        Box::pin(async move {
            match creating.await {
                Err(error)
                    if if_not_exists && error.broker_code() == Some(ErrorCode::QueueExists) =>
                {
                    Ok(false)
                }
                result => result.map(|_| true),
            }
        })
    }

    /// Like [`Self::alter_queue`], but in new topics `start` counts from now, not from the first worker, and a dead-letter
    /// topic that the request names is created if it is missing, with space for the records of the queue's topics.
    ///
    /// # Errors
    /// Also if a leader of such a topic does not respond.
    pub fn add_queue_topics(&self, mut request: AlterQueueRequest) -> Call<'_, QueueDefinition> {
        Box::pin(async move {
            let definition = self.alter_queue(dry_run(&request)).await?;
            let settings = settings_of(&request.queue, &definition)?;
            let place = match settings.start {
                QueueStart::Earliest => Place::Start,
                QueueStart::Latest => Place::End,
                QueueStart::Ago(ms) => {
                    let time = now().millis().saturating_sub_unsigned(ms);
                    Place::Time(Timestamp::from_millis(time.max(0)))
                }
            };
            let mut known = match request.action {
                QueueAction::Create => Vec::new(),
                _ => self.stored_queue(&request.queue).await?.topics,
            };
            let mut starts = Vec::new();
            for name in &request.add_topics {
                if known.contains(name) {
                    continue;
                }
                known.push(name.clone());
                starts.push(async move {
                    let topic = self.describe_topic(name.as_str()).await?;
                    self.locate(&topic, place).await
                });
            }
            for (at, _, next) in about_topics(starts).await?.into_iter().flatten() {
                request.positions.push(position(at, next));
            }
            // Using an existing topic needs no permission to create one.
            if let Some(dead) = &settings.dead_letters
                && names_dead_letters(&request)
                && !request.validate_only
                && self.describe_topic(dead.as_str()).await.is_err()
            {
                self.create_dead_letter_topic(dead, &known).await?;
            }
            self.alter_queue(request).await
        })
    }

    /// Creates a topic that can hold the records of the topics `read`, as far as the caller's permissions and the brokers' frames
    /// and segments allow. The brokers' own limit shows only once the topic exists, and is never lowered.
    async fn create_dead_letter_topic(
        &self,
        name: &TopicName,
        read: &[TopicName],
    ) -> Result<(), AdminError> {
        let topic = NewTopic::new(name.as_str()).partitions(1);
        self.create_topic(topic.if_not_exists()).await?;
        let present = self.largest_batch(std::slice::from_ref(name)).await?;
        let Some((present, largest)) = present.zip(self.largest_batch(read).await?) else {
            return Ok(());
        };
        let errors = [ErrorCode::InvalidConfig, ErrorCode::NotAuthorized].map(Some);
        let limits = [largest + DEAD_LETTER_HEADERS_BYTES, largest];
        for bytes in limits.into_iter().filter(|bytes| *bytes > present) {
            // A plain number would be Kafka's, which need not fit into a frame or a segment.
            let change = [(SIZE_KEY, Some(format!("{bytes}B")))];
            match self.alter_configs(name.as_str(), change).await {
                Err(error) if errors.contains(&error.broker_code()) => {}
                result => return result,
            }
        }
        Ok(())
    }

    /// The largest `max.message.bytes` of those topics whose settings the caller may read.
    async fn largest_batch(&self, topics: &[TopicName]) -> Result<Option<u64>, AdminError> {
        let request = m::DescribeConfigsRequest {
            topics: topics.iter().map(TopicName::to_string).collect(),
            keys: Some(vec![SIZE_KEY.to_owned()]),
        };
        let described = self.core().ask_any(&request).await?;
        let settings = described.topics.iter().flat_map(|topic| &topic.configs);
        Ok(settings.filter_map(|one| parse_size(&one.value).ok()).max())
    }

    /// Sends a change of a queue as it is, and returns the settings after it.
    ///
    /// # Errors
    /// [`AdminError`]. A change of positions is not repeated if it [may have been made](AdminError::may_have_committed), because
    /// jobs that were done meanwhile would run again.
    pub fn alter_queue(&self, request: AlterQueueRequest) -> Call<'_, QueueDefinition> {
        Box::pin(async move {
            // The coordinator's error for an unknown topic would be retried until the time limit.
            let mut look_ups = Vec::new();
            for name in &request.add_topics {
                look_ups.push(self.describe_topic(name.as_str()));
            }
            about_topics(look_ups).await?;
            let (core, subject) = (self.core(), Coordinated::group(&request.queue));
            let is_repeatable = request.validate_only
                || request.positions.is_empty()
                    && !matches!(request.action, QueueAction::Create | QueueAction::Delete);
            let deadline = Instant::now() + core.request_timeout;
            let error_if_made = match request.action {
                QueueAction::Create => Some(ErrorCode::QueueExists),
                QueueAction::Delete => Some(ErrorCode::GroupNotFound),
                _ => None,
            };
            // The failure of an attempt that may have made the change, and the result of its dry run.
            let mut doubt: Option<(RequestError, QueueDefinition)> = None;
            loop {
                // A dry run finds a coordinator that is ready. `NotCoordinator` would leave the change itself in doubt.
                let first = || {
                    if is_repeatable {
                        request.clone()
                    } else {
                        dry_run(&request)
                    }
                };
                let mut result = core.ask_coordinator(&subject, first, |_| None).await;
                if !is_repeatable && let Ok(planned) = &result {
                    let planned = planned.definition.clone();
                    result = core
                        .ask_coordinator_once(&subject, &request, core.request_timeout)
                        .await;
                    if let Err(error) = &result
                        && error.may_have_committed()
                        && error_if_made.is_some()
                    {
                        doubt = Some((error.clone(), planned));
                    }
                }
                let error = match result {
                    Ok(response) => return Ok(response.definition),
                    Err(error) => error,
                };
                let goes_on = Instant::now() + bounded(core.backoff.max) < deadline
                    && error.is_retriable()
                    && (doubt.is_some() || !error.may_have_committed());
                if !goes_on {
                    let code = error.broker_code();
                    return match doubt {
                        Some((_, planned)) if code == error_if_made => Ok(planned),
                        Some((lost, _)) if leaves_doubt(code) => Err(about(&request.queue, lost)),
                        _ => Err(about(&request.queue, error)),
                    };
                }
                sleep(core.backoff.wait(2)).await;
            }
        })
    }

    /// Deletes a queue with its unfinished records. Its workers get an error; its topics and dead letters stay.
    ///
    /// # Errors
    /// [`AdminError`] if there is no such queue, or its coordinator does not respond.
    pub async fn delete_queue(&self, name: &str) -> Result<(), AdminError> {
        let request = AlterQueueRequest::new(name, QueueAction::Delete);
        self.alter_queue(request).await.map(drop)
    }

    /// The queues.
    ///
    /// # Errors
    /// [`AdminError`] if a broker does not respond.
    pub fn list_queues(&self) -> Call<'_, QueueList> {
        Box::pin(handovers::collect_list(self, || self.listing_queues(false)))
    }

    /// Like [`Self::list_queues`], with the names that have only settings.
    ///
    /// # Errors
    /// [`AdminError`] if a broker does not respond.
    pub fn list_all_queues(&self) -> Call<'_, QueueList> {
        Box::pin(handovers::collect_list(self, || self.listing_queues(true)))
    }

    fn listing_queues(&self, with_reserved: bool) -> Call<'_, QueueList> {
        Box::pin(async move {
            let cluster = self.core().look_up_topics(Some(Vec::new())).await?;
            let (request, kind) = (
                m::ListQueuesRequest { with_reserved },
                m::CoordinatorKind::Group,
            );
            let (mut queues, mut loading, mut leaders) = (BTreeMap::new(), 0, Leaders::default());
            for m::BrokerEndpoint { node_id, .. } in cluster.brokers {
                handovers::note_leaders(self, kind, node_id, &mut leaders).await?;
                let response = self.core().ask(node_id, &request).await?;
                handovers::note_leaders(self, kind, node_id, &mut leaders).await?;
                loading += response.loading;
                for one in response.queues {
                    queues.insert(one.queue.clone(), one);
                }
            }
            Ok(QueueList {
                queues: queues.into_values().collect(),
                loading: loading.max(leaders.unsettled()),
            })
        })
    }

    /// What the coordinator knows of a queue.
    ///
    /// # Errors
    /// [`AdminError`] if there is no such queue, or its coordinator does not respond.
    pub fn queue_state(
        &self,
        request: m::DescribeQueueRequest,
    ) -> Call<'_, m::DescribeQueueResponse> {
        Box::pin(async move {
            let subject = Coordinated::group(&request.queue);
            let response = self
                .core()
                .ask_coordinator(&subject, || request.clone(), |_| None);
            response.await.map_err(|error| about(&request.queue, error))
        })
    }

    pub(super) fn stored_queue(&self, name: &str) -> Call<'_, m::DescribeQueueResponse> {
        let (queue, pages_of) = (name.to_owned(), Vec::new());
        self.queue_state(m::DescribeQueueRequest {
            queue,
            pages_of,
            with_handled: false,
        })
    }

    /// A queue with its workers and backlog. Leaders report their counts about once a second.
    ///
    /// # Errors
    /// Those of [`Self::queue_state`]. Leaders that do not respond are no error: see `is_measured`.
    pub fn describe_queue<'a>(&'a self, name: &'a str) -> Call<'a, QueueView> {
        Box::pin(async move {
            let queue = self.stored_queue(name).await?;
            let topics = self.topics_of(&queue).await?;
            let mut partitions = QueuePartitionView::all(
                &queue,
                |name| {
                    topics
                        .get(name.as_str())
                        .map(|one| (one.topic_id, one.partitions.len()))
                },
                now(),
            );
            let mut of_topics: Vec<_> =
                partitions.chunk_by_mut(|a, b| a.topic == b.topic).collect();
            for some in of_topics.chunks_mut(TOPICS_AT_ONCE) {
                let mut asking = Vec::new();
                for of_topic in some {
                    let topic = &topics[&of_topic[0].topic];
                    asking.push(self.measure_backlog(topic, of_topic));
                }
                join_all(asking).await;
            }
            let coordinator = self.core().coordinators.node(&Coordinated::group(name));
            Ok(QueueView::new(name, coordinator, &queue, partitions))
        })
    }

    /// Asks the leaders of one topic about the partitions that a queue has in it.
    async fn measure_backlog(
        &self,
        topic: &TopicDescription,
        partitions: &mut [QueuePartitionView],
    ) {
        let (mut led, mut wanted) = (Vec::new(), Vec::new());
        for one in partitions {
            if topic.partitions[one.partition.get() as usize]
                .leader
                .is_some()
            {
                wanted.extend(one.look_ups().map(|spec| (one.partition, spec)));
                led.push(one);
            }
        }
        let found = self
            .list_partition_offsets(topic.name.as_str(), &wanted)
            .await;
        let mut found = found
            .iter()
            .flatten()
            .map(|one| (one.offset, one.timestamp, one.age));
        for one in led {
            let own: Vec<_> = found.by_ref().take(one.look_ups().len()).collect();
            one.measure(&own, now());
        }
    }

    /// Plans a reset of some partitions, or of all if none is named. `before` is the first unfinished offset, so `again` and
    /// `skipped` are estimates if later records are done.
    ///
    /// # Errors
    /// [`AdminError`] if the queue does not read a partition, or the place is outside of one.
    pub fn plan_queue_reset<'a>(
        &'a self,
        name: &'a str,
        partitions: &'a [PartitionName],
        to: Place,
    ) -> Call<'a, Vec<Reset>> {
        Box::pin(async move {
            let queue = self.stored_queue(name).await?;
            let mut topics = self.topics_of(&queue).await?;
            for at in partitions {
                find(name, &topics, at)?;
            }
            let mut plan = Vec::new();
            for (topic_name, topic) in &mut topics {
                let named = |partition| PartitionName::new(topic_name.as_str(), partition);
                topic.partitions.retain(|one| {
                    partitions.is_empty() || partitions.contains(&named(one.partition))
                });
                for (at, bounds, next) in self.locate(topic, to).await? {
                    let stored = queue.partitions.iter().find(|one| one.at == at);
                    let before = stored.map(|one| one.first_unfinished);
                    let reset = Reset::plan(named(at.partition), bounds, before, next);
                    plan.push(
                        reset
                            .map_err(|error| refused(name, ErrorCode::OffsetOutOfRange, &error))?,
                    );
                }
            }
            Ok(plan)
        })
    }

    /// Carries out a plan of [`Self::plan_queue_reset`]. The queue forgets the unfinished records of its partitions, and
    /// running workers lose their leases there.
    ///
    /// # Errors
    /// Those of [`Self::alter_queue`].
    pub fn reset_queue<'a>(&'a self, name: &'a str, plan: &'a [Reset]) -> Call<'a, ()> {
        Box::pin(async move {
            let topics = self.topics_of(&self.stored_queue(name).await?).await?;
            let mut request = AlterQueueRequest::new(name, QueueAction::Change);
            for reset in plan {
                let at = find(name, &topics, &reset.partition)?;
                request.positions.push(position(at, reset.to));
            }
            self.alter_queue(request).await.map(drop)
        })
    }

    /// The topics of a queue that exist.
    pub(super) async fn topics_of(
        &self,
        queue: &m::DescribeQueueResponse,
    ) -> Result<Topics, AdminError> {
        let mut topics = Topics::new();
        for some in queue.topics.chunks(TOPICS_AT_ONCE) {
            let mut asking = Vec::new();
            for name in some {
                asking.push(self.describe_topic(name.as_str()));
            }
            let described = join_all(asking).await;
            for (name, topic) in some.iter().zip(described) {
                match topic {
                    Err(error)
                        if error.broker_code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                    topic => drop(topics.insert(name.to_string(), topic?)),
                }
            }
        }
        Ok(topics)
    }

    /// The bounds of each partition, and the offset of a place in it. `Place::End` is before open transactions.
    pub(super) async fn locate(
        &self,
        topic: &TopicDescription,
        place: Place,
    ) -> Result<Vec<(TopicPartition, Bounds, Offset)>, AdminError> {
        let mut specs = vec![
            OffsetSpec::Earliest,
            OffsetSpec::Latest,
            OffsetSpec::LastStable,
        ];
        if let Place::Time(time) = place {
            specs.push(OffsetSpec::At(time));
        }
        let mut wanted = Vec::new();
        for one in &topic.partitions {
            wanted.extend(specs.iter().map(|spec| (one.partition, *spec)));
        }
        let found = self
            .list_partition_offsets(topic.name.as_str(), &wanted)
            .await?;
        let located = found.chunks(specs.len()).map(|found| {
            let offset = |index: usize| found.get(index)?.offset;
            let (topic_id, partition) = (topic.topic_id, found[0].partition);
            let (start, end) = (offset(0)?, offset(1)?);
            let stable = Bounds {
                start,
                end: offset(2)?.max(start),
            };
            let at = TopicPartition {
                topic_id,
                partition,
            };
            Some((at, Bounds { start, end }, place.resolve(stable, offset(3))))
        });
        let located: Option<_> = located.collect();
        located.ok_or_else(|| AdminError::incomplete(topic.name.as_str()))
    }
}

pub(super) type Topics = BTreeMap<String, TopicDescription>;

fn find(queue: &str, topics: &Topics, at: &PartitionName) -> Result<TopicPartition, AdminError> {
    match topics.get(&at.topic) {
        Some(topic) if (at.partition.get() as usize) < topic.partitions.len() => {
            Ok(TopicPartition {
                topic_id: topic.topic_id,
                partition: at.partition,
            })
        }
        _ => Err(refused(
            queue,
            ErrorCode::InvalidRequest,
            &format!("it does not read {at}"),
        )),
    }
}

fn position(at: TopicPartition, next: Offset) -> m::QueuePosition {
    let pages = Vec::new();
    m::QueuePosition { at, next, pages }
}

fn names_dead_letters(request: &AlterQueueRequest) -> bool {
    request.settings.iter().any(|one| one.key == "dead.letters")
}

fn dry_run(request: &AlterQueueRequest) -> AlterQueueRequest {
    AlterQueueRequest {
        validate_only: true,
        ..request.clone()
    }
}

pub(super) fn settings_of(
    queue: &str,
    definition: &QueueDefinition,
) -> Result<QueueSettings, AdminError> {
    let settings = definition.parse();
    settings.map_err(|error| refused(queue, ErrorCode::InvalidConfig, &error))
}

pub(super) fn refused(
    queue: &str,
    code: ErrorCode,
    message: &(impl ToString + ?Sized),
) -> AdminError {
    AdminError::refused(&format!("queue {queue}"), code, Some(message.to_string()))
}

/// Names the queue in an error.
pub(super) fn about(queue: &str, error: RequestError) -> AdminError {
    match error {
        RequestError::Refused { code, message } => refused(queue, code, &message),
        error => error.into(),
    }
}
