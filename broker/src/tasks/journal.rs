//! Lets the storage engine begin, tidy and end its journal. A task of its own, because housekeeping waits for retention.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{error, warn};

use crate::resources::spawn;
use crate::shared::Shared;

const INTERVAL: Duration = Duration::from_secs(1);

/// After a failure no journal begins for this time, so that a failing disk does not flood the log.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);

/// A new journal takes at most this fraction of the space that producers may still fill.
const SPACE_PART: u64 = 16;

/// Runs until the broker stops.
pub(crate) async fn run(shared: Arc<Shared>) {
    let mut failed_at: Option<Instant> = None;
    let demand = Arc::new(Notify::new());
    let notify = Arc::clone(&demand);
    let on_demand = Box::new(move || notify.notify_one());
    shared.replicas.engine.on_journal_demand(on_demand);
    shared.replicas.engine.allow_overlapping_commits();
    loop {
        let is_paused = failed_at.is_some_and(|at| at.elapsed() < PAUSE_AFTER_FAILURE);
        let limit = shared.config.storage.min_free_bytes;
        let bytes_max = bytes_max(shared.replicas.disk.free_bytes(), limit, is_paused);
        let engine = Arc::clone(&shared.replicas.engine);
        match spawn::blocking(move || engine.keep_journal(bytes_max)).await {
            Ok(Err(error)) if !is_paused => {
                warn!(%error, "cannot begin, tidy or end the journal; without one, each partition is synced by itself");
                failed_at = Some(Instant::now());
            }
            Ok(_) => {}
            Err(error) => error!(%error, "keeping the journal failed"),
        }
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            () = demand.notified() => {}
        }
    }
}

/// The most disk space for a new journal. `None`: there must be no journal, because producers need its space.
fn bytes_max(free: u64, limit: u64, is_paused: bool) -> Option<u64> {
    let space = free.checked_sub(limit)?;
    Some(if is_paused { 0 } else { space / SPACE_PART })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_new_journal_takes_only_a_part_of_the_free_space() {
        assert_eq!(bytes_max(2600, 1000, false), Some(100));
    }

    #[test]
    fn the_journal_is_disabled_only_when_free_disk_space_is_too_low_for_producers() {
        assert_eq!(bytes_max(1000, 1000, false), Some(0));
        assert_eq!(bytes_max(999, 1000, false), None);
        assert_eq!(bytes_max(0, 0, false), Some(0));
    }

    #[test]
    fn low_disk_space_disables_the_write_ahead_journal_even_while_it_is_paused() {
        assert_eq!(bytes_max(2600, 1000, true), Some(0));
        assert_eq!(bytes_max(999, 1000, true), None);
    }
}
