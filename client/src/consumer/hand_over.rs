//! Gives up partitions: waits for the records that the application holds, commits, and tells the coordinator.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use super::group::Group;
use crate::reader::Key;

/// The time that is kept for the last commit, unless that is more than half of all.
pub(super) const COMMIT_WITHIN: Duration = Duration::from_secs(5);

/// Pause between two looks at the records that the application holds. A signal would have to come from every mark, seek and
/// loss of a partition, and would burden each record for the sake of a rare wait.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Until when to wait for records, so that the commit still ends by `until`.
pub(super) fn last_wait(until: Instant) -> Instant {
    let left = until.saturating_duration_since(Instant::now());
    until - COMMIT_WITHIN.min(left / 2)
}

impl Group {
    /// The number of records that the application holds of these ownerships, as far as they last.
    pub(super) fn held(&self, partitions: &[(Key, u64)]) -> usize {
        let ledger = self.ledger.lock();
        let member = self.member.lock();
        let owned = partitions
            .iter()
            .filter(|(key, ownership_epoch)| member.owns(*key, *ownership_epoch));
        owned
            .map(|(key, ownership_epoch)| ledger.held(*key, *ownership_epoch))
            .sum()
    }

    /// Waits until the application holds no record of these ownerships, or until it is time to commit.
    pub(super) async fn drain(&self, partitions: &[(Key, u64)], until: Instant) {
        let until = last_wait(until);
        while let records @ 1.. = self.held(partitions) {
            let closing = *self.drain_until.lock();
            if Instant::now() >= closing.map_or(until, |closing| closing.min(until)) {
                warn!(group = %self.id(), records, "partitions are given up before all their records are marked, so those are handled again");
                return;
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Commits, and then lets other members have the partitions.
    pub(super) async fn hand_over(self: &Arc<Self>, partitions: &[(Key, u64)], until: Instant) {
        let committing = async { timeout_at(until, self.commit()).await };
        let is_committed = matches!(self.client.with_timers(committing).await, Ok(Ok(())));
        // A commit also succeeds by leaving out the partitions that others have got meanwhile.
        let too_late = partitions
            .iter()
            .filter(|(key, ownership_epoch)| self.was_too_late(*key, *ownership_epoch));
        let uncommitted = too_late.count() + if is_committed { 0 } else { self.uncommitted() };
        if uncommitted > 0 {
            self.given_up_uncommitted
                .fetch_add(uncommitted, Ordering::Relaxed);
            self.client.tally().partitions_lost.add(uncommitted as u64);
            warn!(group = %self.id(), partitions = uncommitted, "partitions are given up without a commit, so their last records are handled again");
        }
        let keys: Vec<Key> = {
            let member = self.member.lock();
            let owned = partitions
                .iter()
                .filter(|(key, ownership_epoch)| member.owns(*key, *ownership_epoch));
            owned.map(|(key, _)| *key).collect()
        };
        self.forget_progress(&keys);
        if self.member.lock().release(&keys) {
            self.hurry.notify_one();
        }
    }
}
