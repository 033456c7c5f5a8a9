//! Topics are created, deleted, and get more partitions.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use highwater_kafka::error::codes::{
    INVALID_CONFIG, INVALID_PARTITIONS, INVALID_REPLICA_ASSIGNMENT, INVALID_REPLICATION_FACTOR,
    INVALID_REQUEST, NONE, TOPIC_ALREADY_EXISTS, TOPIC_AUTHORIZATION_FAILED, UNKNOWN_TOPIC_ID,
};
use highwater_kafka::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};
use highwater_kafka::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfigs, CreatableTopicResult,
    CreateTopicsRequest, CreateTopicsResponse,
};
use highwater_kafka::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use highwater_kafka::messages::describe_configs::DescribeConfigsResource;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{NodeId, TopicId};
use highwater_protocol::messages as m;
use highwater_replica::api_error::ApiError;
use uuid::Uuid;

use super::cluster::node_ids;
use super::{Deferred, HandleKafka, Handlers, KafkaCall, configs, known, uuid};
use crate::api::Response;
use crate::service::eventual::Eventual;
use crate::shared::Shared;

/// Why this broker cannot carry out a part of a request: Kafka's code and a message.
pub(super) type Refused = (i16, String);

/// The topics in which Kafka keeps its own state. Its clients cannot create them here: a tool that reads one would take the
/// empty topic for a cluster without consumers or transactions. A topic that has such a name already is an ordinary one.
pub(super) const KAFKAS_OWN_TOPICS: [&str; 4] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__cluster_metadata",
];

/// The number of partitions or replicas: -1 stands for the broker's default.
fn number<T: TryFrom<i64>>(number: i64, error_code: i16, what: &str) -> Result<Option<T>, Refused> {
    match number {
        -1 => Ok(None),
        number => T::try_from(number)
            .map(Some)
            .map_err(|_| (error_code, format!("{number} is not a number of {what}"))),
    }
}

/// One entry for each name in a request. `Err` has a name that occurs more than once, so that it is unclear what is wanted.
fn named_once<T>(topics: Vec<T>, name: impl Fn(&T) -> &str) -> Vec<Result<T, String>> {
    let mut places: HashMap<String, usize> = HashMap::new();
    let mut entries: Vec<Result<T, String>> = Vec::new();
    for topic in topics {
        match places.entry(name(&topic).to_owned()) {
            Entry::Occupied(place) => entries[*place.get()] = Err(place.key().clone()),
            Entry::Vacant(place) => {
                place.insert(entries.len());
                entries.push(Ok(topic));
            }
        }
    }
    entries
}

fn named_twice() -> Refused {
    let message = "the request names the topic more than once";
    (INVALID_REQUEST, message.to_owned())
}

fn new_topic(shared: &Shared, topic: &CreatableTopic) -> Result<m::NewTopic, Refused> {
    let is_counted = topic.num_partitions != -1 || topic.replication_factor != -1;
    if !topic.assignments.is_empty() && is_counted {
        let message = "a request that names the replicas must leave their number and that of the partitions at -1";
        return Err((INVALID_REQUEST, message.to_owned()));
    }
    // A setting without a value has its default.
    let wanted = topic.configs.iter().filter(|config| config.value.is_some());
    let wanted = wanted.map(|config| (config.name.as_str(), config.value.as_deref()));
    let changes = configs::changes(shared, &topic.name, wanted, true)?.into_iter();
    let settings = changes.filter_map(|m::ConfigChange { key, value }| {
        value.map(|value| m::ConfigEntry { key, value })
    });
    let (partitions, replicas) = (topic.num_partitions, topic.replication_factor);
    Ok(m::NewTopic {
        name: topic.name.clone(),
        partitions: number(partitions.into(), INVALID_PARTITIONS, "partitions")?,
        replicas: number(replicas.into(), INVALID_REPLICATION_FACTOR, "replicas")?,
        configs: settings.collect(),
        assigned: assigned(&topic.assignments)?,
    })
}

/// The replicas that a request names, in the order of the partitions.
fn assigned(assignments: &[CreatableReplicaAssignment]) -> Result<Vec<Vec<NodeId>>, Refused> {
    let mut assignments: Vec<_> = assignments.iter().collect();
    assignments.sort_by_key(|assigned| assigned.partition_index);
    let mut numbered = assignments.iter().zip(0..);
    if !numbered.all(|(assigned, number)| assigned.partition_index == number) {
        let message = "the partitions with named replicas must be 0, 1, 2 and so on, each once";
        return Err((INVALID_REPLICA_ASSIGNMENT, message.to_owned()));
    }
    let replicas = assignments.into_iter();
    Ok(replicas
        .map(|assigned| node_ids(&assigned.broker_ids))
        .collect())
}

/// The partitions that a topic gets, each with its replicas if the request names them.
fn more_partitions(topic: &CreatePartitionsTopic) -> Result<m::MorePartitions, Refused> {
    let Some(total) = known(topic.count) else {
        let message = format!("{} is not a number of partitions", topic.count);
        return Err((INVALID_PARTITIONS, message));
    };
    let assigned = match &topic.assignments {
        Some(assignments) if assignments.is_empty() => {
            let message = "the request names the replicas of no partition";
            return Err((INVALID_REPLICA_ASSIGNMENT, message.to_owned()));
        }
        Some(assignments) => assignments
            .iter()
            .map(|assigned| node_ids(&assigned.broker_ids))
            .collect(),
        None => Vec::new(),
    };
    Ok(m::MorePartitions {
        name: topic.name.clone(),
        total,
        assigned,
    })
}

impl Deferred for CreateTopicsRequest {
    async fn respond(self, handlers: &Handlers) -> CreateTopicsResponse {
        let mut topics = Vec::new();
        for entry in named_once(self.topics, |topic| topic.name.as_str()) {
            topics.push(match entry {
                Ok(topic) => create_one(handlers, topic, self.validate_only).await,
                Err(name) => not_created(name, named_twice()),
            });
        }
        CreateTopicsResponse {
            topics,
            ..CreateTopicsResponse::default()
        }
    }
}

async fn ask_controller(
    handlers: &Handlers,
    topic: m::NewTopic,
    validate_only: bool,
) -> Result<m::NewTopicResult, Refused> {
    // The controller still answers for a client without the permission, and for a topic that exists.
    let is_reserved = KAFKAS_OWN_TOPICS.contains(&topic.name.as_str());
    let request = m::CreateTopicsRequest {
        topics: vec![topic],
        validate_only: validate_only || is_reserved,
    };
    let result = handlers.ask(request).await;
    let (mut results, error) = split(result.map(|response| response.topics));
    let refused = |error: ErrorCode, message: Option<String>| {
        let message = message.unwrap_or_else(|| error.to_string());
        (handlers.to.code::<CreateTopicsRequest>(error), message)
    };
    match results.next() {
        Some(created) if created.error == ErrorCode::None && is_reserved => {
            let message =
                "this is the name of an internal topic of Kafka, which Highwater does not have";
            Err((INVALID_REQUEST, message.to_owned()))
        }
        Some(created) if created.error == ErrorCode::None => Ok(created),
        Some(created) => Err(refused(created.error, created.message)),
        None => Err(refused(error.0, error.1)),
    }
}

/// That a topic exists comes before the faults of its description, because applications that create their topics at each start
/// take it for success. The controller is asked, so that the client's permissions are checked.
async fn unless_existing(handlers: &Handlers, name: &str, refused: Refused) -> Refused {
    let is_of_description = matches!(
        refused.0,
        INVALID_CONFIG
            | INVALID_PARTITIONS
            | INVALID_REPLICATION_FACTOR
            | INVALID_REPLICA_ASSIGNMENT
            | INVALID_REQUEST
    );
    if !is_of_description
        || handlers
            .shared
            .cluster
            .metadata
            .image()
            .topic(name)
            .is_none()
    {
        return refused;
    }
    let plain = m::NewTopic {
        name: name.to_owned(),
        partitions: None,
        replicas: None,
        configs: Vec::new(),
        assigned: Vec::new(),
    };
    match ask_controller(handlers, plain, true).await {
        Err(exists) if exists.0 == TOPIC_ALREADY_EXISTS => exists,
        _ => refused,
    }
}

async fn create_one(
    handlers: &Handlers,
    topic: CreatableTopic,
    validate_only: bool,
) -> CreatableTopicResult {
    let mut planned = None;
    let created = match new_topic(&handlers.shared, &topic) {
        Err(refused) => Err(refused),
        Ok(topic) => {
            planned = validate_only.then(|| topic.configs.clone());
            ask_controller(handlers, topic, validate_only).await
        }
    };
    let name = topic.name;
    match created {
        Ok(created) => {
            let settings = settings(handlers, &name, planned, created.replicas).await;
            CreatableTopicResult {
                topic_id: created.topic_id.map_or(Uuid::nil(), uuid),
                error_code: NONE,
                num_partitions: i32::try_from(created.partitions).unwrap_or(i32::MAX),
                replication_factor: i16::try_from(created.replicas).unwrap_or(i16::MAX),
                topic_config_error_code: match settings {
                    Some(_) => NONE,
                    None => TOPIC_AUTHORIZATION_FAILED,
                },
                configs: Some(settings.unwrap_or_default()),
                name,
                ..CreatableTopicResult::default()
            }
        }
        Err(refused) => {
            let refused = unless_existing(handlers, &name, refused).await;
            not_created(name, refused)
        }
    }
}

fn not_created(name: String, (error_code, message): Refused) -> CreatableTopicResult {
    CreatableTopicResult {
        name,
        error_code,
        error_message: Some(message),
        configs: Some(Vec::new()),
        ..CreatableTopicResult::default()
    }
}

/// The settings of a topic that was just created, or of one that was only validated with the settings `planned`. `None` if
/// the client may not see them.
async fn settings(
    handlers: &Handlers,
    topic: &str,
    planned: Option<Vec<m::ConfigEntry>>,
    replicas: u16,
) -> Option<Vec<CreatableTopicConfigs>> {
    if !handlers.permissions().may(
        m::AclOperation::DescribeConfigs,
        (m::ResourceKind::Topic, topic),
    ) {
        return None;
    }
    let resource = DescribeConfigsResource {
        resource_type: configs::TOPIC,
        resource_name: topic.to_owned(),
        configuration_keys: None,
    };
    let described = match planned {
        Some(entries) => configs::of_planned(&handlers.shared, entries, replicas),
        None => configs::describe(handlers, resource, false).await.configs,
    };
    let settings = described.into_iter();
    let settings = settings.map(|setting| CreatableTopicConfigs {
        name: setting.name,
        value: setting.value,
        read_only: setting.read_only,
        config_source: setting.config_source,
        is_sensitive: setting.is_sensitive,
    });
    Some(settings.collect())
}

/// The results of a request, and what to say about those that are missing.
fn split<T>(
    result: Result<Vec<T>, ApiError>,
) -> (std::vec::IntoIter<T>, (ErrorCode, Option<String>)) {
    match result {
        Ok(results) => (results.into_iter(), (ErrorCode::Internal, None)),
        Err(error) => (Vec::new().into_iter(), (error.code, Some(error.message))),
    }
}

impl HandleKafka for DeleteTopicsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let image = call.shared.cluster.metadata.image();
        let by_name = self.topic_names.into_iter().map(|name| DeleteTopicState {
            name: Some(name),
            topic_id: Uuid::nil(),
        });
        // The second result for a topic would say that it is unknown.
        let mut named = HashSet::new();
        let topics = self.topics.into_iter().chain(by_name);
        let topics = topics.filter(|topic| named.insert((topic.name.clone(), topic.topic_id)));
        let topics = topics.map(|topic| {
            let id = TopicId::from_bytes(topic.topic_id.into_bytes());
            let name = topic.name.or_else(|| {
                let found = image.topic_by_id(id)?;
                Some(found.name.as_str().to_owned())
            });
            (name, topic.topic_id)
        });
        let topics: Vec<_> = topics.collect();
        // The metadata of this broker may be outdated, and the name may belong to a new topic by now.
        let known = topics.iter().filter_map(|(name, id)| {
            let id = (!id.is_nil()).then(|| TopicId::from_bytes(id.into_bytes()));
            Some((name.clone()?, id))
        });
        let (names, ids) = known.unzip();
        let request = m::DeleteTopicsRequest { topics: names, ids };
        call.translated::<Self, _>(request, move |result| {
            let (mut results, error) = split(result.map(|response| response.topics));
            let responses = topics.into_iter().map(|(name, topic_id)| {
                let (error_code, error_message) = match &name {
                    None if topic_id.is_nil() => {
                        let message = "the topic has neither a name nor an id";
                        (INVALID_REQUEST, Some(message.to_owned()))
                    }
                    None => (UNKNOWN_TOPIC_ID, None),
                    Some(_) => match results.next() {
                        Some(deleted) => (to.code::<Self>(deleted.error), deleted.message),
                        None => (to.code::<Self>(error.0), error.1.clone()),
                    },
                };
                // Who knows the id of a topic does not learn its name this way.
                let (name, error_message) = match error_code {
                    TOPIC_AUTHORIZATION_FAILED if !topic_id.is_nil() => (None, None),
                    // The whole request may have failed, without a look at the rules.
                    code if code != NONE && !topic_id.is_nil() => (None, error_message),
                    _ => (name, error_message),
                };
                let deleted = name
                    .as_deref()
                    .filter(|_| error_code == NONE && topic_id.is_nil());
                let deleted = deleted.and_then(|name| image.topic(name));
                DeletableTopicResult {
                    topic_id: deleted.map_or(topic_id, |topic| uuid(topic.id)),
                    name,
                    error_code,
                    error_message,
                }
            });
            DeleteTopicsResponse {
                responses: responses.collect(),
                ..DeleteTopicsResponse::default()
            }
        })
    }
}

impl HandleKafka for CreatePartitionsRequest {
    fn handle(self, call: KafkaCall<'_>) -> Eventual<Response> {
        let to = call.to;
        let planned = named_once(self.topics, |topic| topic.name.as_str()).into_iter();
        let planned = planned.map(|entry| match entry {
            Ok(topic) => (more_partitions(&topic), topic.name),
            Err(name) => (Err(named_twice()), name),
        });
        let planned: Vec<_> = planned.collect();
        let wanted = planned.iter().filter_map(|(more, _)| more.clone().ok());
        let request = m::CreatePartitionsRequest {
            topics: wanted.collect(),
            validate_only: self.validate_only,
        };
        // The controller accepts the present number, because a broker may have to repeat a request. Kafka's clients expect an
        // error, so the topics are looked at before the request is sent.
        let applied = call.shared.cluster.quorum.applied();
        let is_reached = |more: &&m::MorePartitions| {
            let topic = applied.image.topic(&more.name);
            topic.is_some_and(|topic| topic.partitions.len() == more.total as usize)
        };
        let reached = request.topics.iter().filter(is_reached);
        let reached: HashSet<String> = reached.map(|more| more.name.clone()).collect();
        call.translated::<Self, _>(request, move |result| {
            let (mut results, error) = split(result.map(|response| response.topics));
            let results = planned.into_iter().map(|(more, name)| {
                let (error_code, error_message) = match more {
                    Err((code, message)) => (code, Some(message)),
                    Ok(more) => match results.next() {
                        Some(result)
                            if result.error == ErrorCode::None && reached.contains(&name) =>
                        {
                            let message =
                                format!("the number of partitions is {} already", more.total);
                            (INVALID_PARTITIONS, Some(message))
                        }
                        Some(result) => (to.code::<Self>(result.error), result.message),
                        None => (to.code::<Self>(error.0), error.1.clone()),
                    },
                };
                CreatePartitionsTopicResult {
                    name,
                    error_code,
                    error_message,
                }
            });
            CreatePartitionsResponse {
                results: results.collect(),
                ..CreatePartitionsResponse::default()
            }
        })
    }
}
