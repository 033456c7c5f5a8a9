//! The settings of groups, which are those of queues. Clients send these requests to any broker, so it asks the coordinator.

use highwater_kafka::error::code;
use highwater_kafka::error::codes::{
    GROUP_AUTHORIZATION_FAILED, INVALID_CONFIG, INVALID_REQUEST, NONE,
};
use highwater_kafka::messages::describe_configs::DescribeConfigsResourceResult;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::CoordinatorKind::Group;
use highwater_protocol::messages::{self as m, AclOperation};
use highwater_protocol::queue_settings::check_key;
use highwater_protocol::queue_settings::kafka::{Form, SETTINGS, native_key, to_native};
use highwater_protocol::units::parse_duration;
use highwater_replica::api_error::ApiError;

use super::Handlers;
use super::configs::{DEFAULT, DELETE, SET, entry};
use super::topics::Refused;
use crate::service::cluster_client::ClusterClient;

/// Tells a mirror where to read a queue. It is no setting, so only a request for nothing else gets it.
const NATIVE_PORT: &str = "highwater.port";

/// The source of a value that was set.
const OF_GROUP: i8 = 8;

/// Kafka's text of a native one, and the code of its type: 1 is a boolean, 2 a string, 3 an integer.
fn show(form: Form, text: &str) -> (String, i8) {
    match (form, parse_duration(text)) {
        (Form::Start, Ok(age)) => (show_age(age.as_millis()), 2),
        (Form::Millis, Ok(time)) => (time.as_millis().to_string(), 3),
        (Form::Number, _) => (text.to_owned(), 3),
        (Form::Flag, _) => ((text == "on").to_string(), 1),
        (Form::Isolation, _) => (format!("read_{text}"), 2),
        (Form::Topic, _) if text == "none" => (String::new(), 2),
        _ => (text.to_owned(), 2),
    }
}

/// In the largest unit that divides it.
fn show_age(ms: u128) -> String {
    let units = [
        ("P", 86_400_000, 'D'),
        ("PT", 3_600_000, 'H'),
        ("PT", 60_000, 'M'),
    ];
    match units.into_iter().find(|unit| ms.is_multiple_of(unit.1)) {
        Some((prefix, size, unit)) => format!("by_duration:{prefix}{}{unit}", ms / size),
        None => format!("by_duration:PT{}S", ms as f64 / 1000.0),
    }
}

fn refused(handlers: &Handlers, error: ApiError) -> Refused {
    (
        code(error.code, handlers.api, handlers.to.version),
        error.message,
    )
}

/// The way to the coordinator, for a caller with this permission. Questions go there with the permissions of this broker.
fn cluster(
    handlers: &Handlers,
    operation: AclOperation,
    group: &str,
) -> Result<ClusterClient, Refused> {
    let (permissions, resource) = (handlers.permissions(), (m::ResourceKind::Group, group));
    // The coordinator checks a change again, and records it.
    if operation == AclOperation::DescribeConfigs || !permissions.may(operation, resource) {
        let checked = permissions.check(operation, resource);
        checked.map_err(|error| (GROUP_AUTHORIZATION_FAILED, error.message))?;
    }
    if group.is_empty() {
        return Err((INVALID_REQUEST, "the group must have a name".to_owned()));
    }
    ClusterClient::for_request(&handlers.shared)
        .on_behalf_of(
            &handlers.shared.coordinators,
            &handlers.shared.security,
            handlers.origin.clone(),
        )
        .map_err(|error| refused(handlers, error))
}

async fn definition(
    handlers: &Handlers,
    cluster: &ClusterClient,
    group: &str,
) -> Result<m::QueueDefinition, Refused> {
    let (queue, pages_of) = (group.to_owned(), Vec::new());
    let request = m::DescribeQueueRequest {
        queue,
        pages_of,
        with_handled: false,
    };
    match cluster.ask_coordinator(Group, group, &request, Ok).await {
        Ok(queue) => Ok(queue.definition),
        Err(error) if error.code != ErrorCode::GroupNotFound => Err(refused(handlers, error)),
        Err(_) => Ok(m::QueueDefinition::new(m::QueueKind::Reserved)),
    }
}

pub(super) async fn describe(
    handlers: &Handlers,
    group: &str,
    keys: Option<&[String]>,
) -> Result<Vec<DescribeConfigsResourceResult>, Refused> {
    let cluster = cluster(handlers, AclOperation::DescribeConfigs, group)?;
    if matches!(keys, Some([key]) if key == NATIVE_PORT) {
        let listeners = handlers.shared.membership.listeners.iter();
        let native = listeners.filter(|one| one.name == m::Listener::CLIENTS);
        let doc = "The port at which this broker shows all the state of a queue.";
        let entries = native.map(|one| entry(NATIVE_PORT, one.port.to_string(), DEFAULT, 3, doc));
        return Ok(entries.collect());
    }
    let definition = definition(handlers, &cluster, group).await?;
    let entries = definition.values().map(|(key, text)| {
        let (name, (value, config_type)) = match SETTINGS.iter().find(|one| one.0 == key) {
            Some((_, name, form)) => (*name, show(*form, text)),
            None => (key, (text.to_owned(), 2)),
        };
        let is_set = definition.settings.iter().any(|one| one.key == key);
        let source = if is_set { OF_GROUP } else { DEFAULT };
        let doc = format!("The queue's setting `{key}`.");
        entry(name, value, source, config_type, &doc)
    });
    Ok(entries.collect())
}

/// The native changes for the names, operations and values of a request.
pub(super) fn changes<'a>(
    wanted: impl Iterator<Item = (&'a str, i8, Option<&'a str>)>,
) -> Result<Vec<m::ConfigChange>, Refused> {
    let mut changes: Vec<m::ConfigChange> = Vec::new();
    for (name, operation, text) in wanted {
        let key = native_key(name);
        check_key(key).map_err(|error| (INVALID_CONFIG, error.to_string()))?;
        if changes.iter().any(|change| change.key == key) {
            return Err((INVALID_REQUEST, format!("{name} is changed twice")));
        }
        let text = match (operation, text) {
            (DELETE, _) => None,
            (SET, Some(text)) => Some(text.trim()),
            _ => {
                let message = format!("{name} must be set to a value, or deleted");
                return Err((INVALID_CONFIG, message));
            }
        };
        changes.push(to_native(name, text).map_err(|error| (INVALID_CONFIG, error.to_string()))?);
    }
    Ok(changes)
}

/// `replaces`: Kafka's other settings get their defaults. Highwater's own stay, as those of topics do.
pub(super) async fn alter(
    handlers: &Handlers,
    group: &str,
    changes: Result<Vec<m::ConfigChange>, Refused>,
    replaces: bool,
    validate_only: bool,
) -> (i16, Option<String>) {
    let altered = async {
        let cluster = cluster(handlers, AclOperation::AlterConfigs, group)?;
        let mut request = m::AlterQueueRequest::new(group, m::QueueAction::Reserve);
        (request.settings, request.validate_only) = (changes?, validate_only);
        if replaces {
            // Only those that are set: a change of the dead letters needs further permissions.
            for m::ConfigEntry { key, .. } in definition(handlers, &cluster, group).await?.settings
            {
                if SETTINGS.iter().any(|one| one.0 == key) {
                    let reset = m::ConfigChange { key, value: None };
                    request.settings.insert(0, reset);
                }
            }
        }
        let altered = cluster.ask_coordinator(Group, group, &request, Ok).await;
        altered.map_err(|error| refused(handlers, error))
    };
    match altered.await {
        Ok(_) => (NONE, None),
        Err((code, message)) => (code, Some(message)),
    }
}
