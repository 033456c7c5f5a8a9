//! The age of what a broker reports.

use std::time::Duration;

use highwater_client::Timestamp;
use highwater_client::moment::now;

/// The time since a moment, by the clock of this machine.
pub fn since(moment: Timestamp) -> Duration {
    let millis = now().millis().saturating_sub(moment.millis());
    Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}
