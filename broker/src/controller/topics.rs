//! Topic requests to the controller: creating, deleting, enlarging and configuring topics.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use highwater_cluster::controller::internal_topics::{ISR_MIN_KEY, skip_first_schema_ids};
use highwater_cluster::controller::{self as decide, ControllerError, CreateTopic, Decision};
use highwater_cluster::metadata::image::{ClusterImage, TopicImage};
use highwater_cluster::placement::place_beside_filling;
use highwater_config::{Durability, Tiered, TopicConfig, kafka};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, TopicId};
use highwater_protocol::limits::PARTITIONS_PER_TOPIC_MAX;
use highwater_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, ConfigChange, CreatePartitionsRequest,
    CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, MorePartitions, NewTopic, NewTopicResult, RecoverTopicRequest,
    RecoverTopicResponse, TopicResult,
};
use highwater_replica::api_error::ApiError;
use highwater_replica::record_protection::{PINNED, guard_changes, guard_new};
use highwater_replica::topic_settings::WITH_STORED_DEFAULT;
use highwater_security::random;
use tracing::info;

use super::{ChangeError, Controller};
use crate::controller::client::{ControllerRequest, IsVisible, Outcome};
use crate::controller::first_brokers;
use crate::controller::ordered_queues;

/// The response for a created topic.
#[derive(Debug, Clone, Copy)]
struct TopicCreated {
    id: TopicId,
    partitions: u32,
    replicas: u16,
}

async fn create_topic(
    controller: &Arc<Controller>,
    request: &NewTopic,
    lost: Option<RecoverTopicRequest>,
    validate_only: bool,
) -> Result<TopicCreated, ChangeError> {
    first_brokers::until_formed(controller).await;
    let (mut requested, this) = (request.clone(), Arc::clone(controller));
    let change = controller.change(move |situation| {
        let (settings, image) = (this.topic_settings(), situation.image);
        let config = settings.accept_new(&mut requested.configs)?;
        if lost.is_none() {
            let entries = requested.configs.iter();
            let entries = entries.map(|one| (one.key.as_str(), Some(one.value.as_str())));
            settings.check_guards(&BTreeMap::new(), entries, &config)?;
        }
        guard_new(&mut requested.configs, &config);
        check_store(&this, &config, image)?;
        let assigned = std::mem::take(&mut requested.assigned);
        let partitions = match &assigned[..] {
            [] => requested
                .partitions
                .unwrap_or(settings.partitions_default()),
            assigned => requested.partitions.unwrap_or(number(assigned.len())),
        };
        let replicas = requested.replicas.unwrap_or_else(|| match &assigned[..] {
            [] => settings.replicas_default(image),
            [first, ..] => u16::try_from(first.len()).unwrap_or(u16::MAX),
        });
        settings.check_replicas(&config, replicas)?;
        let grows =
            requested.replicas.is_none() && assigned.is_empty() && settings.has_auto_replicas();
        let command = CreateTopic {
            id: lost
                .as_ref()
                .map_or_else(TopicId::random, |lost| lost.topic_id),
            name: &requested.name,
            partitions,
            replicas,
            isr_min: settings.isr_min(&config, replicas),
            configs: requested.configs.clone(),
            assigned: assign(&this, image, assigned, partitions, replicas),
        };
        let mut decision = match &lost {
            Some(lost) => decide::tier_recovery::recover_topic(image, &command, lost)?,
            None => decide::create_topic(image, &command)?,
        };
        if grows {
            let record = decide::let_grow(image, command.id, replicas);
            decision.records.extend(record);
        }
        if config.restore_id.is_some() {
            let distance = u32::from_be_bytes(random::bytes::<4>());
            let record = skip_first_schema_ids(image, distance);
            decision.records.extend(record);
        }
        if !validate_only {
            limit_creation_rate(&this, partitions, replicas, situation.now_ms)?;
        }
        Ok(validated(decision, validate_only).map(|id| TopicCreated {
            id,
            partitions,
            replicas,
        }))
    });
    let (created, _) = change.await?;
    if !validate_only {
        info!(topic = request.name, id = %created.id, partitions = created.partitions, replicas = created.replicas, "topic created");
    }
    Ok(created)
}

/// The replicas of new partitions: those of the request, or else some that avoid filling disks. Empty: they are placed as usual.
fn assign(
    controller: &Controller,
    image: &ClusterImage,
    requested: Vec<Vec<NodeId>>,
    partitions: u32,
    replicas: u16,
) -> Vec<Vec<NodeId>> {
    if !requested.is_empty() {
        return requested;
    }
    let filling = controller.policy.lock().filling_brokers();
    place_beside_filling(image, &filling, partitions as usize, replicas).unwrap_or_default()
}

fn check_store(
    controller: &Controller,
    config: &TopicConfig,
    image: &ClusterImage,
) -> Result<(), ControllerError> {
    if config.tiered != Tiered::Off
        && controller.topic_settings().has_private_store()
        && image.brokers().len() > 1
    {
        return Err(decide::tier::private_store());
    }
    Ok(())
}

/// Counts new replicas, and rejects too many within a short time.
fn limit_creation_rate(
    controller: &Controller,
    partitions: u32,
    replicas: u16,
    now_ms: u64,
) -> Result<(), ChangeError> {
    let made = u64::from(partitions) * u64::from(replicas);
    let taken = controller.creation_rate.lock().take(made, now_ms);
    taken.map_err(|seconds| ChangeError::TooManyNew { seconds })
}

async fn delete_topic(
    controller: &Arc<Controller>,
    name: &str,
    expected: Option<TopicId>,
) -> Result<(), ChangeError> {
    let requested = name.to_owned();
    let deletes_topics = controller.topic_settings().deletes_topics();
    let change = controller.change_image(move |image| {
        let decision = decide::delete_topic(image, &requested)?;
        decide::protection::check_default(image, &requested, deletes_topics)?;
        match expected.filter(|id| *id != decision.reply) {
            Some(id) => Err(ControllerError::UnknownTopicId { id }),
            None => Ok(decision),
        }
    });
    let id = change.await?;
    info!(topic = name, %id, "topic deleted");
    Ok(())
}

async fn add_partitions(
    controller: &Arc<Controller>,
    request: &MorePartitions,
    validate_only: bool,
) -> Result<(), ChangeError> {
    ordered_queues::check_ordered_queues(controller, &request.name, request.total).await?;
    let (requested, this) = (request.clone(), Arc::clone(controller));
    controller
        .change(move |situation| {
            let (name, total) = (&requested.name, requested.total);
            let (added, replicas) = known(situation.image, name).map_or((0, 0), |topic| {
                let added = number((total as usize).saturating_sub(topic.partitions.len()));
                (added, topic.replication_factor())
            });
            let assigned = assign(
                &this,
                situation.image,
                requested.assigned.clone(),
                added,
                replicas,
            );
            let decision = decide::add_partitions(situation.image, name, total, &assigned)?;
            if !validate_only {
                limit_creation_rate(&this, added, replicas, situation.now_ms)?;
            }
            Ok(validated(decision, validate_only))
        })
        .await?;
    if !validate_only {
        let total = request.total;
        info!(topic = request.name, total, "partitions added");
    }
    Ok(())
}

async fn alter_config(
    controller: &Arc<Controller>,
    name: &str,
    mut changes: Vec<ConfigChange>,
    validate_only: bool,
) -> Result<(), ChangeError> {
    let (requested, this) = (name.to_owned(), Arc::clone(controller));
    controller
        .change(move |situation| {
            let (settings, topic) = (this.topic_settings(), known(situation.image, &requested)?);
            let config = settings.accept_changes(&topic.configs, &mut changes)?;
            let pairs = changes.iter();
            let pairs = pairs.map(|one| (one.key.as_str(), one.value.as_deref()));
            settings.check_guards(&topic.configs, pairs, &config)?;
            guard_changes(&requested, &topic.configs, &mut changes, |own| {
                settings.in_force(own)
            })?;
            if !topic.is_tiered() {
                check_store(&this, &config, situation.image)?;
            }
            let replicas = topic.replication_factor();
            let mut isr_min = settings.isr_min(&config, replicas);
            if changes.iter().any(|change| change.key == ISR_MIN_KEY) {
                settings.check_replicas(&config, replicas)?;
            } else if isr_min > replicas
                || topic.partitions.iter().any(|one| topic.lacks_replicas(one))
            {
                // A change of another setting must not bring a default that the partitions cannot meet.
                isr_min = isr_min.min(topic.isr_min);
            }
            let becomes_synced =
                config.durability == Durability::Synced && !settings.is_synced(topic);
            let durability = if becomes_synced {
                this.policy.lock().becomes_synced(topic.id);
                decide::DurabilityChange::ToSynced
            } else {
                decide::DurabilityChange::Nothing
            };
            let decision = decide::alter_topic_config(
                situation.image,
                &requested,
                isr_min,
                changes,
                durability,
            )?;
            Ok(validated(decision, validate_only))
        })
        .await?;
    if !validate_only {
        info!(topic = name, "topic settings changed");
    }
    Ok(())
}

/// A number of partitions.
fn number(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Drops the records of a request that is only validated.
pub(super) fn validated<R>(mut decision: Decision<R>, validate_only: bool) -> Decision<R> {
    if validate_only {
        decision.records.clear();
    }
    decision
}

pub(super) fn known<'a>(
    image: &'a ClusterImage,
    name: &str,
) -> Result<&'a TopicImage, ControllerError> {
    let topic = image.topic(name).map(AsRef::as_ref);
    topic.ok_or_else(|| ControllerError::UnknownTopic {
        name: name.to_owned(),
    })
}

/// A request with several changes is forwarded as a whole if this broker is not the controller.
/// That is no longer possible after the first change.
fn or_elsewhere<T>(
    outcome: Result<T, ChangeError>,
    is_first: bool,
) -> Result<Result<T, ChangeError>, ApiError> {
    match outcome {
        Err(error @ ChangeError::NotController) if is_first => Err(error.into()),
        outcome => Ok(outcome),
    }
}

/// Refuses a request that changes a topic twice. The second entry would be checked against the result of the first, so that one
/// request could lift a protection and make use of that.
fn check_named_once<'a>(mut names: impl Iterator<Item = &'a str>) -> Result<(), ApiError> {
    let mut seen = HashSet::new();
    let Some(name) = names.find(|name| !seen.insert(*name)) else {
        return Ok(());
    };
    let name = &name[..name.floor_char_boundary(255)];
    Err(ApiError {
        code: ErrorCode::InvalidRequest,
        message: format!("the request names the topic {name:?} more than once"),
    })
}

impl ControllerRequest for CreateTopicsRequest {
    const CATCHES_UP: bool = false;

    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let mut topics = Vec::with_capacity(self.topics.len());
        for topic in self.topics {
            let outcome = create_topic(controller, &topic, None, self.validate_only).await;
            let outcome = or_elsewhere(outcome, topics.is_empty())?;
            topics.push(match outcome {
                Ok(created) => NewTopicResult {
                    name: topic.name,
                    error: ErrorCode::None,
                    message: None,
                    topic_id: (!self.validate_only).then_some(created.id),
                    partitions: created.partitions,
                    replicas: created.replicas,
                },
                Err(error) => NewTopicResult {
                    name: topic.name,
                    error: error.code(),
                    message: Some(error.to_string()),
                    topic_id: None,
                    partitions: 0,
                    replicas: 0,
                },
            });
        }
        Ok(CreateTopicsResponse { topics })
    }

    fn changes(&self) -> usize {
        self.topics.len()
    }

    fn new_partitions(&self, image: &ClusterImage, default: u32) -> usize {
        let topics = self.topics.iter();
        let new = topics.filter(|topic| !self.validate_only && image.topic(&topic.name).is_none());
        let counts = new.map(|topic| match topic.assigned.len() {
            0 => topic.partitions.unwrap_or(default),
            assigned => number(assigned),
        });
        let valid = counts.filter(|count| *count <= PARTITIONS_PER_TOPIC_MAX);
        valid.map(|count| count as usize).sum()
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<CreateTopicsResponse>> {
        Some(Box::new(|response, image| {
            let mut created = response.topics.iter().filter_map(|topic| topic.topic_id);
            created.all(|id| image.topic_by_id(id).is_some())
        }))
    }
}

impl ControllerRequest for RecoverTopicRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let (topic, validate_only) = (self.topic.clone(), self.validate_only);
        let created = create_topic(controller, &topic, Some(self), validate_only);
        let replicas = created.await?.replicas;
        Ok(RecoverTopicResponse { replicas })
    }
}

impl ControllerRequest for DeleteTopicsRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        let mut topics = Vec::with_capacity(self.topics.len());
        let mut ids = self.ids.into_iter();
        for name in self.topics {
            let outcome = delete_topic(controller, &name, ids.next().flatten()).await;
            let outcome = or_elsewhere(outcome, topics.is_empty())?;
            topics.push(result(name, outcome));
        }
        Ok(DeleteTopicsResponse { topics })
    }

    fn changes(&self) -> usize {
        self.topics.len()
    }

    fn is_visible(&self, before: &ClusterImage) -> Option<IsVisible<DeleteTopicsResponse>> {
        // Compare ids, not names: a new topic of the same name may exist before this broker applies the
        // deletion.
        let ids = self.topics.iter().map(|name| before.topic(name));
        let ids: Vec<_> = ids.map(|topic| topic.map(|topic| topic.id)).collect();
        Some(Box::new(move |response, image| {
            let mut deleted = made(&response.topics, &ids).flatten();
            deleted.all(|id| image.topic_by_id(*id).is_none())
        }))
    }
}

impl ControllerRequest for CreatePartitionsRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        check_named_once(self.topics.iter().map(|topic| topic.name.as_str()))?;
        let mut topics = Vec::with_capacity(self.topics.len());
        for topic in self.topics {
            let outcome = add_partitions(controller, &topic, self.validate_only).await;
            let outcome = or_elsewhere(outcome, topics.is_empty())?;
            topics.push(result(topic.name, outcome));
        }
        Ok(CreatePartitionsResponse { topics })
    }

    fn changes(&self) -> usize {
        self.topics.len()
    }

    fn new_partitions(&self, image: &ClusterImage, _: u32) -> usize {
        let topics = self.topics.iter().filter(|_| !self.validate_only);
        let valid = topics.filter(|more| more.total <= PARTITIONS_PER_TOPIC_MAX);
        let added = valid.filter_map(|more| {
            (more.total as usize).checked_sub(image.topic(&more.name)?.partitions.len())
        });
        added.sum()
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<CreatePartitionsResponse>> {
        if self.validate_only {
            return None;
        }
        let wanted = self.topics.clone();
        Some(Box::new(move |response, image| {
            made(&response.topics, &wanted).all(|wanted| {
                let topic = image.topic(&wanted.name);
                topic.is_none_or(|topic| topic.partitions.len() >= wanted.total as usize)
            })
        }))
    }
}

impl ControllerRequest for AlterConfigsRequest {
    async fn carry_out(self, controller: &Arc<Controller>) -> Outcome<Self> {
        check_named_once(self.topics.iter().map(|topic| topic.name.as_str()))?;
        let mut topics = Vec::with_capacity(self.topics.len());
        for topic in self.topics {
            let change = alter_config(controller, &topic.name, topic.changes, self.validate_only);
            let outcome = or_elsewhere(change.await, topics.is_empty())?;
            topics.push(result(topic.name, outcome));
        }
        Ok(AlterConfigsResponse { topics })
    }

    fn changes(&self) -> usize {
        self.topics.len()
    }

    fn is_visible(&self, _: &ClusterImage) -> Option<IsVisible<AlterConfigsResponse>> {
        if self.validate_only {
            return None;
        }
        let wanted = self.topics.clone();
        Some(Box::new(move |response, image| {
            made(&response.topics, &wanted).all(|wanted| {
                image.topic(&wanted.name).is_none_or(|topic| {
                    let is_so = |change: &ConfigChange| {
                        is_stored(topic, change) || is_stored_as_kafkas(topic, change)
                    };
                    wanted.changes.iter().all(is_so)
                })
            })
        }))
    }
}

/// Whether a topic has a change as it was written.
fn is_stored(topic: &TopicImage, change: &ConfigChange) -> bool {
    let native = highwater_config::find(&change.key).map(|setting| setting.key);
    let text_key = || kafka::find(&change.key).map(|setting| setting.text_key);
    let key = native.or_else(text_key).unwrap_or(change.key.as_str());
    let stores_default =
        WITH_STORED_DEFAULT.contains(&key) || (topic.protects_records() && PINNED.contains(&key));
    let is_reset = change.value.is_none() && stores_default;
    // Other spellings are stored as one of these.
    let is_respelled =
        key == "tiered" && !matches!(change.value.as_deref(), Some("on" | "off" | "paused"));
    is_reset || is_respelled || topic.configs.get(key) == change.value.as_ref()
}

/// Whether a topic has a change as it would from a Kafka client.
fn is_stored_as_kafkas(topic: &TopicImage, change: &ConfigChange) -> bool {
    kafka::to_changes(&change.key, change.value.as_deref()).is_some_and(|meant| {
        meant
            .iter()
            .all(|(key, value)| topic.configs.get(key) == value.as_ref())
    })
}

/// The requested changes that were made.
fn made<'a, T>(results: &'a [TopicResult], wanted: &'a [T]) -> impl Iterator<Item = &'a T> {
    let results = results.iter().zip(wanted);
    results.filter_map(|(result, wanted)| (result.error == ErrorCode::None).then_some(wanted))
}

pub(super) fn result(name: String, outcome: Result<(), ChangeError>) -> TopicResult {
    let failure = outcome.err();
    TopicResult {
        name,
        error: failure.as_ref().map_or(ErrorCode::None, ChangeError::code),
        message: failure.map(|error| error.to_string()),
    }
}
