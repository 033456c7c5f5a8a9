//! What a broker records about itself: metrics, the load of the last hour, the last log lines. `api/inspection.rs` reports it.

pub(crate) mod foreign;
pub(crate) mod lag;
pub(crate) mod load;
pub(crate) mod log_filter;
pub(crate) mod log_level;
pub(crate) mod metrics;
pub(crate) mod recent_log;
mod request_errors;
