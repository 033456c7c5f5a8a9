//! Kafka's `broker-loggers`: the log level of this broker. The loggers are `root` and our crates.

use highwater_kafka::error::codes::{
    CLUSTER_AUTHORIZATION_FAILED, INVALID_CONFIG, INVALID_REQUEST, NONE,
};
use highwater_kafka::messages::describe_configs::DescribeConfigsResourceResult;
use highwater_kafka::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig,
};
use highwater_protocol::messages::{self as m, AclOperation};

use super::configs::{DELETE, SET};
use super::topics::Refused;
use super::{Handlers, cut};
use crate::access::CLUSTER;
use crate::telemetry::log_filter::{CRATES, LogFilter};
use crate::telemetry::log_level;

/// The type of the resource.
pub(super) const BROKER_LOGGER: i8 = 8;

/// The source of all its values.
const DYNAMIC_LOGGER: i8 = 6;

/// Kafka's request has no duration.
const DURATION_MS: u32 = 10 * 60 * 1000;

const ROOT: &str = "root";

pub(super) fn describe(
    handlers: &Handlers,
    broker: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, Refused> {
    check(handlers, AclOperation::DescribeConfigs, broker)?;
    let configured = &handlers.shared.config.log.level;
    let in_force = LogFilter::read(&format!("{configured},{}", temporary()));
    let loggers = [ROOT].into_iter().chain(CRATES);
    let described = loggers.map(|logger| DescribeConfigsResourceResult {
        name: logger.to_owned(),
        value: Some(in_force.level_of(target_of(logger)).to_ascii_uppercase()),
        config_source: DYNAMIC_LOGGER,
        ..DescribeConfigsResourceResult::default()
    });
    Ok(described.collect())
}

/// IncrementalAlterConfigs edits the temporary filter, and begins its time again.
pub(super) async fn increment(
    handlers: &Handlers,
    resource: AlterConfigsResource,
    validate_only: bool,
) -> AlterConfigsResourceResponse {
    let refused = alter(handlers, &resource, validate_only).await.err();
    let (error_code, error_message) = refused.unzip();
    AlterConfigsResourceResponse {
        error_code: error_code.unwrap_or(NONE),
        error_message,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
    }
}

async fn alter(
    handlers: &Handlers,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<(), Refused> {
    check(handlers, AclOperation::Alter, &resource.resource_name)?;
    let mut filter = temporary();
    for config in &resource.configs {
        edit(&mut filter, config)?;
    }
    if validate_only || resource.configs.is_empty() {
        return Ok(());
    }
    let filter = Some(filter.to_string()).filter(|text| !text.is_empty());
    let request = m::SetLogLevelRequest::new(filter, DURATION_MS);
    let response = handlers.ask(request).await;
    response
        .map(drop)
        .map_err(|error| (INVALID_REQUEST, error.message))
}

fn edit(filter: &mut LogFilter, config: &AlterableConfig) -> Result<(), Refused> {
    let target = target_of(&config.name);
    let level = match config.value.as_deref().unwrap_or_default() {
        "FATAL" => "error",
        level => level,
    };
    match config.config_operation {
        SET => filter
            .set(target, level)
            .map_err(|message| (INVALID_CONFIG, message)),
        DELETE => {
            filter.remove(target);
            Ok(())
        }
        _ => Err((INVALID_REQUEST, "a log level is not a list".to_owned())),
    }
}

/// Records only a denial: the translated request is checked again, and recorded as a change then.
fn check(handlers: &Handlers, operation: AclOperation, broker: &str) -> Result<(), Refused> {
    if !handlers.permissions().may(operation, CLUSTER) {
        let checked = handlers.permissions().check(operation, CLUSTER);
        checked.map_err(|error| (CLUSTER_AUTHORIZATION_FAILED, error.message))?;
    }
    let own = handlers.shared.cluster.node_id.to_string();
    if broker != own {
        let message = format!(
            "this is broker {own}: ask broker {:?} for its loggers",
            cut(broker)
        );
        return Err((INVALID_REQUEST, message));
    }
    Ok(())
}

fn temporary() -> LogFilter {
    log_level::temporary().unwrap_or_default().0
}

fn target_of(logger: &str) -> &str {
    if logger == ROOT { "" } else { logger }
}
