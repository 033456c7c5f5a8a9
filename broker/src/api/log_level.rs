//! SetLogLevel, and the log level that DescribeSettings shows.

use std::time::Duration;

use highwater_config::BrokerConfig;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{LogLevel, SetLogLevelRequest, SetLogLevelResponse};

use super::Response;
use super::{ApiError, Call, Handle};
use crate::service::eventual::Eventual;
use crate::telemetry::log_filter::LogFilter;
use crate::telemetry::log_level;

const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn describe(config: &BrokerConfig) -> LogLevel {
    let (filter, left) = log_level::temporary().unzip();
    LogLevel {
        configured: config.log.level.clone(),
        temporary: filter.as_ref().map(ToString::to_string),
        left_ms: u32::try_from(left.unwrap_or_default().as_millis()).unwrap_or(u32::MAX),
    }
}

impl Handle for SetLogLevelRequest {
    fn handle(self, call: Call<'_, Self>) -> Eventual<Response> {
        match change(&self).map(|()| describe(&call.shared.config)) {
            Ok(level) => call.now(SetLogLevelResponse::new(level)),
            Err(error) => call.refuse(error),
        }
    }
}

fn change(change: &SetLogLevelRequest) -> Result<(), ApiError> {
    let filter = change.filter.as_deref().map(LogFilter::parse).transpose();
    let filter = filter.map_err(|message| ApiError::new(ErrorCode::InvalidConfig, message))?;
    let duration = Duration::from_millis(change.duration_ms.into());
    if filter.is_some() && (duration.is_zero() || duration > DURATION_MAX) {
        let message = "a temporary log level lasts from 1ms to 24h; for longer, set log.level";
        return Err(ApiError::new(ErrorCode::InvalidConfig, message));
    }
    let Some(control) = log_level::control() else {
        let message = "the broker is embedded in a program, which sets the log level";
        return Err(ApiError::new(ErrorCode::PreconditionFailed, message));
    };
    match filter {
        Some(filter) => control.set(filter, duration),
        None => control.reset(),
    }
    Ok(())
}
