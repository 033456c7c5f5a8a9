//! Connects the broker's temporary log level to the filter of the process's log.

use std::sync::atomic::{AtomicBool, Ordering};

use tracing::Subscriber;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::reload::Handle;

use super::log_filter;

static IS_TEMPORARY: AtomicBool = AtomicBool::new(false);

/// Whether an operator has asked for a level. A terminal then shows all of its lines.
pub(super) fn is_temporary() -> bool {
    IS_TEMPORARY.load(Ordering::Relaxed)
}

/// `configured` is the setting `log.level`.
pub(super) fn allow_changes<S: Subscriber>(handle: Handle<EnvFilter, S>, configured: String) {
    highwater_broker::allow_log_level_changes(move |temporary: Option<&str>| {
        // Of two directives for a target, the later one counts.
        let level = match temporary {
            Some(temporary) => format!("{configured},{temporary}"),
            None => configured.clone(),
        };
        IS_TEMPORARY.store(temporary.is_some(), Ordering::Relaxed);
        if let Err(error) = handle.reload(EnvFilter::new(log_filter(&level))) {
            tracing::error!(%error, "cannot change the log level");
        }
    });
}
