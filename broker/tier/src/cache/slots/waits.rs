//! Which partitions have readers that wait for the store. The slots show that whatever the cause is, and however well other
//! requests fare.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_cluster::moment::Moment;
use highwater_protocol::messages::{TierProblem, TierReplica};
use highwater_replica::key::Key;

use super::{Need, Slot, Stage, Work};
use crate::cache::Cache;
use crate::manifests::Manifests;
use crate::names;

/// A load that succeeds within this time after a failure is no problem.
const GRACE: Duration = Duration::from_secs(1);

/// Why readers wait, by partition.
#[derive(Debug)]
pub struct Waits(BTreeMap<Key, String>);

impl Waits {
    /// The status of a replica, with its waiting readers as the problem unless it has a worse one.
    #[must_use]
    pub fn added_to(&self, mut replica: TierReplica) -> TierReplica {
        let is_minor = matches!(
            replica.problem,
            TierProblem::None | TierProblem::Gap | TierProblem::OpenTransaction
        );
        if is_minor && let Some(why) = self.0.get(&(replica.topic_id, replica.partition)) {
            replica.problem = TierProblem::Store;
            replica.message = Some(why.clone());
        }
        replica
    }
}

impl Slot {
    fn reason_to_wait(&self, now: Moment, timeout: Duration) -> Option<String> {
        let age = |then: Moment| Duration::from_millis(now.millis_since(then));
        let (need, _) = self.turn;
        // A client pauses between its attempts.
        let has_reader = need == Need::Now && (self.is_claimed(now) || age(self.used) < timeout);
        if !has_reader || matches!(self.stage, Stage::Loaded(_)) {
            return None;
        }
        match (&self.failure, &self.stage) {
            (Some((error, _)), _) if age(self.since) >= GRACE => Some(error.clone()),
            _ if age(self.since) < timeout => None,
            (_, Stage::Running) => Some(format!("the store has not answered for {timeout:?}")),
            _ => Some("other reads occupy the cache: raise `tier.cache.bytes`".to_owned()),
        }
    }
}

impl Cache {
    /// The readers that wait. A wait ends when its load succeeds, its object is no longer needed, or its readers have left.
    pub fn waits(&self, manifests: &Manifests, now: Moment) -> Waits {
        let mut stuck = Vec::new();
        for slot in self.slots.lock().all.values() {
            if let Some(why) = slot.reason_to_wait(now, self.limits.timeout)
                && let Some(partition) = slot.partition.upgrade()
            {
                stuck.push((partition, slot.work.clone(), why));
            }
        }
        let mut waits = BTreeMap::new();
        for (partition, work, why) in stuck {
            let (key, manifest) = (partition.key(), manifests.cached(&partition));
            let subject = match work {
                Work::Manifest => manifest.is_none().then(|| "the manifest".to_owned()),
                Work::Index(entry) | Work::Blocks(entry, ..) => {
                    // The manifest is briefly absent in each round, which must not end the wait.
                    let is_needed = partition.log_start() < entry.end
                        && manifest.is_none_or(|manifest| {
                            manifest.entries.iter().any(|one| one.piece == entry.piece)
                        });
                    let object = entry.object().filter(|_| is_needed);
                    object.map(|object| names::name(key, object))
                }
            };
            if let Some(subject) = subject {
                waits.insert(key, format!("readers wait for {subject}: {why}"));
            }
        }
        Waits(waits)
    }
}
