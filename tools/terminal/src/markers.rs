//! Waiting until the end of a transaction has reached its partitions.
//!
//! A coordinator confirms a commit or an abort before it writes the markers. Until they are written, readers stop at the
//! transaction, so the next command of a script would miss records.

use std::time::Duration;

use highwater_client::{Admin, TransactionState};
use tokio::time::{sleep, timeout};

use crate::output;

/// Markers wait for as long as a partition has no leader, and a command must not.
const WAIT_MAX: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(5);

/// Waits until the last transaction of each id has all its markers. At the first for which that is not confirmed in time, it
/// prints a note and returns.
///
/// That is no failure: the result is final, and a script that repeated the command would write the records twice.
pub async fn wait_for(admin: &Admin, transactional_ids: &[impl AsRef<str>]) {
    for id in transactional_ids {
        let id = id.as_ref();
        if timeout(WAIT_MAX, are_written(admin, id)).await != Ok(true) {
            output::note(format_args!(
                "the transaction of {} has ended, but readers may still wait for it: see `highwater txn describe`",
                output::printable(id)
            ));
            return;
        }
    }
}

/// Asks the coordinator until it has written the markers, or until it fails to answer.
async fn are_written(admin: &Admin, id: &str) -> bool {
    while let Ok(described) = admin.describe_transaction(id).await {
        match described.state {
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => sleep(PAUSE).await,
            _ => return true,
        }
    }
    false
}
