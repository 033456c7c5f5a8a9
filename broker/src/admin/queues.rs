//! Queues over HTTP. Changes go to the coordinator with their caller, and it checks the permissions on topics.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::{Extension, Json};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, TopicName};
use highwater_protocol::limits::DEAD_LETTER_HEADERS_BYTES;
use highwater_protocol::messages::ResourceKind::{Group, Topic};
use highwater_protocol::messages::{self as m, AclOperation, AlterQueueRequest, QueueAction};
use highwater_protocol::queue_settings::{QueueStart, default_dead_letters, kafka};
use highwater_protocol::units::parse_size;
use highwater_protocol::views::ResetOffset;
use highwater_replica::api_error::ApiError;
use highwater_replica::key::Key;
use serde::Deserialize;
use serde_json::json;

use super::backend::groups::{KIND, plan, select};
use super::groups::name;
use super::routes::{AppState, Posted, Reply, shown};
use super::words::NamePath;
use super::{AdminError, GroupReset, NewTopic, ResetTo, ResetView, Visit};
use crate::api::inspection::queues::measure;
use crate::service::cluster_client::ClusterClient;

const SIZE_KEY: &str = "max.message.bytes";

/// Null stands for the default.
type Settings = BTreeMap<String, Option<String>>;

/// The body of `POST /v1/queues`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewQueue {
    name: String,
    topics: Vec<String>,
    #[serde(default)]
    settings: Settings,
}

/// The body of `PATCH /v1/queues/{name}`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct QueueChange {
    settings: Settings,
    is_paused: Option<bool>,
}

fn client(app: &AppState, visit: &Visit) -> Result<ClusterClient, AdminError> {
    app.check_serving()?;
    app.backend.client_for(visit.origin())
}

/// The settings in Highwater's notation.
fn to_native(settings: &Settings) -> Result<Settings, AdminError> {
    let mut native = Settings::new();
    for (name, text) in settings {
        let change = kafka::to_native(name, text.as_deref())
            .map_err(|error| AdminError::of_broker(ErrorCode::InvalidConfig, error.to_string()))?;
        if native.insert(change.key, change.value).is_some() {
            return Err(invalid(format_args!("{name} is set twice")));
        }
    }
    Ok(native)
}

fn request(name: &str, action: QueueAction, settings: Settings) -> AlterQueueRequest {
    let change = |(key, value)| m::ConfigChange { key, value };
    AlterQueueRequest {
        settings: settings.into_iter().map(change).collect(),
        ..AlterQueueRequest::new(name, action)
    }
}

fn invalid(message: impl std::fmt::Display) -> AdminError {
    AdminError::of_broker(ErrorCode::InvalidRequest, shown(&message.to_string()))
}

fn check_topics(visit: &Visit, topics: &[String]) -> Result<(), AdminError> {
    if topics.is_empty() {
        return Err(invalid("`topics` is empty"));
    }
    let check = |name: &String| visit.check(AclOperation::Read, (Topic, name));
    topics.iter().try_for_each(check)
}

async fn alter(
    client: &ClusterClient,
    request: &AlterQueueRequest,
) -> Result<m::QueueDefinition, AdminError> {
    let asking = client.ask_coordinator(KIND, &request.queue, request, Ok);
    let altered = asking.await.map_err(|error| match error.code {
        ErrorCode::InvalidConfig => {
            AdminError::from(error).hint("see docs/reference/QUEUE-RULES.md")
        }
        _ => error.into(),
    });
    Ok(altered?.definition)
}

async fn state(client: &ClusterClient, name: &str) -> Result<m::DescribeQueueResponse, ApiError> {
    let request = m::DescribeQueueRequest {
        queue: name.to_owned(),
        pages_of: Vec::new(),
        with_handled: false,
    };
    client.ask_coordinator(KIND, name, &request, Ok).await
}

/// Adds the positions of a reset to a request.
async fn place(
    client: &ClusterClient,
    reset: &GroupReset,
    before: &BTreeMap<Key, Offset>,
    request: &mut AlterQueueRequest,
) -> Result<Vec<ResetOffset>, ApiError> {
    let selected = select(&client.image(), reset)?;
    let offsets = plan(client, reset, &selected, before).await?;
    for ((_, (topic_id, partition)), offset) in selected.into_iter().zip(&offsets) {
        request.positions.push(m::QueuePosition {
            at: TopicPartition {
                topic_id,
                partition,
            },
            next: offset.committed_offset,
            pages: Vec::new(),
        });
    }
    Ok(offsets)
}

/// The largest `max.message.bytes` of those topics whose settings the caller may read.
async fn largest_batch(visit: &Visit, topics: &[TopicName]) -> Result<Option<u64>, AdminError> {
    let mut topics: Vec<_> = topics.iter().map(TopicName::to_string).collect();
    topics.retain(|name| visit.may(AclOperation::DescribeConfigs, (Topic, name)));
    let keys = Some(vec![SIZE_KEY.to_owned()]);
    let described = visit
        .ask(m::DescribeConfigsRequest { topics, keys })
        .await?;
    let settings = described.topics.iter().flat_map(|topic| &topic.configs);
    Ok(settings.filter_map(|one| parse_size(&one.value).ok()).max())
}

/// Lets a new dead-letter topic hold the records of the topics `read`, as far as the caller's permissions and the brokers' frames
/// and segments allow. Its limit is never lowered.
async fn size_dead_letter_topic(
    visit: &Visit,
    name: &TopicName,
    read: &[TopicName],
) -> Result<(), AdminError> {
    if !visit.may(AclOperation::AlterConfigs, (Topic, name.as_str())) {
        return Ok(());
    }
    let present = largest_batch(visit, std::slice::from_ref(name)).await?;
    let Some((present, largest)) = present.zip(largest_batch(visit, read).await?) else {
        return Ok(());
    };
    for bytes in [largest + DEAD_LETTER_HEADERS_BYTES, largest] {
        if bytes <= present {
            break;
        }
        let request = m::AlterConfigsRequest {
            topics: vec![m::TopicConfigChanges {
                name: name.to_string(),
                changes: vec![m::ConfigChange {
                    key: SIZE_KEY.to_owned(),
                    // A plain number would be Kafka's, which need not fit into a frame or a segment.
                    value: Some(format!("{bytes}B")),
                }],
            }],
            validate_only: false,
        };
        for result in visit.ask(request).await?.topics {
            match result.error {
                ErrorCode::None => return Ok(()),
                ErrorCode::InvalidConfig | ErrorCode::NotAuthorized => {}
                code => {
                    let message = result.message.unwrap_or_default();
                    return Err(AdminError::of_broker(code, message));
                }
            }
        }
    }
    Ok(())
}

pub(super) async fn list(app: AppState, visit: Extension<Visit>) -> Reply {
    let client = client(&app, &visit)?;
    // A queue that moves between two responses is in both.
    let (mut all, mut loading) = (BTreeMap::new(), 0);
    let request = m::ListQueuesRequest {
        with_reserved: false,
    };
    for broker in client.brokers() {
        let response = client.ask(broker, &request).await?;
        loading += response.loading;
        all.extend(response.queues.into_iter().map(|q| (q.queue, q.members)));
    }
    all.retain(|name, _| visit.may_see((Group, name)));
    let entry = |(name, members)| json!({ "name": name, "members": members });
    let queues: Vec<_> = all.into_iter().map(entry).collect();
    Ok(Json(json!({ "queues": queues, "loading": loading })).into_response())
}

pub(super) async fn one(app: AppState, visit: Extension<Visit>, path: NamePath) -> Reply {
    let (client, name) = (client(&app, &visit)?, name(path)?);
    let mut queue = state(&client, &name).await?;
    queue.topics.retain(|t| visit.may_see((Topic, t.as_str())));
    let now = visit.clock()?.stamp();
    Ok(Json(measure(&client, &[(name, queue)], now).await.pop()).into_response())
}

pub(super) async fn create(app: AppState, visit: Extension<Visit>, new: Posted<NewQueue>) -> Reply {
    let (client, mut new) = (client(&app, &visit)?, new?.0);
    visit.check(AclOperation::AlterConfigs, (Group, &new.name))?;
    visit.check(AclOperation::Read, (Group, &new.name))?;
    check_topics(&visit, &new.topics)?;
    new.settings = to_native(&new.settings)?;
    let dead = new.settings.entry("dead.letters".to_owned()).or_default();
    if dead.is_none() {
        *dead = Some(default_dead_letters(&new.name).map_err(invalid)?);
    }
    let mut request = request(&new.name, QueueAction::Create, new.settings);
    let topics = new
        .topics
        .iter()
        .map(|name| TopicName::new(name).map_err(invalid));
    request.add_topics = topics.collect::<Result<_, _>>()?;
    let mut start = GroupReset {
        topics: new.topics,
        partitions: Vec::new(),
        to: ResetTo::Start,
        dry_run: false,
    };
    // The coordinator's error for an unknown topic would be retried.
    select(&client.image(), &start)?;
    // A queue that would be refused must not leave a dead-letter topic.
    request.validate_only = true;
    let settings = alter(&client, &request).await?.parse().map_err(invalid)?;
    request.validate_only = false;
    // Without positions, the start would depend on when the first worker comes.
    start.to = match settings.start {
        QueueStart::Earliest => ResetTo::Start,
        QueueStart::Latest => ResetTo::End,
        QueueStart::Ago(ms) => {
            let now_ms = visit.clock()?.expiry().due().millis();
            ResetTo::Time(now_ms.saturating_sub_unsigned(ms).max(0))
        }
    };
    place(&client, &start, &BTreeMap::new(), &mut request).await?;
    if let Some(name) = settings.dead_letters
        && client.image().topic(name.as_str()).is_none()
    {
        visit.check_that(|permissions| permissions.check_creation(name.as_str()))?;
        let topic = NewTopic {
            name: name.to_string(),
            partitions: Some(1),
            replicas: None,
            configs: [("cleanup.policy".to_owned(), "delete".to_owned())].into(),
            validate_only: false,
        };
        app.backend.create_topic(visit.origin(), topic).await?;
        size_dead_letter_topic(&visit, &name, &request.add_topics).await?;
    }
    alter(&client, &request).await?;
    Ok(StatusCode::CREATED.into_response())
}

pub(super) async fn change(
    app: AppState,
    visit: Extension<Visit>,
    path: NamePath,
    change: Posted<QueueChange>,
) -> Reply {
    let (client, change) = (client(&app, &visit)?, change?.0);
    let mut settings = to_native(&change.settings)?;
    let name = name(path)?;
    if let Some(dead @ None) = settings.get_mut("dead.letters") {
        *dead = Some(default_dead_letters(&name).map_err(invalid)?);
    }
    let mut request = request(&name, QueueAction::Change, settings);
    request.is_paused = change.is_paused;
    alter(&client, &request).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub(super) async fn reset(
    app: AppState,
    visit: Extension<Visit>,
    path: NamePath,
    reset: Posted<GroupReset>,
) -> Reply {
    let (client, name, reset) = (client(&app, &visit)?, name(path)?, reset?.0);
    check_topics(&visit, &reset.topics)?;
    let before = state(&client, &name).await?.partitions.into_iter();
    let before = before
        .map(|p| ((p.at.topic_id, p.at.partition), p.first_unfinished))
        .collect();
    let mut request = AlterQueueRequest::new(name, QueueAction::Change);
    request.validate_only = reset.dry_run;
    let offsets = place(&client, &reset, &before, &mut request).await?;
    alter(&client, &request).await?;
    Ok(Json(ResetView { offsets }).into_response())
}

pub(super) async fn delete(app: AppState, visit: Extension<Visit>, path: NamePath) -> Reply {
    let request = AlterQueueRequest::new(name(path)?, QueueAction::Delete);
    alter(&client(&app, &visit)?, &request).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
