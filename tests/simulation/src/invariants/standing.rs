//! Incarnations, leases and the metadata.
//!
//! - R4: in a leader epoch, only one incarnation of one broker leads. Leader epochs and partition epochs never
//!   decrease.
//! - R15: a broker that is fenced in the committed metadata has no lease. This includes R29, about early fencings.
//! - R16: the metadata of a broker never goes back to an earlier index (checked where the broker applies it).
//! - R28: a broker that has a lease and acts as the leader has every committed record, also if it was replaced.
//! - Q3: every entry can be applied. Q4: a registration has a higher broker epoch than all earlier ones, and fences the
//!   broker.

use std::collections::BTreeMap;

use highwater_cluster::metadata::image::{BrokerImage, ClusterImage, PartitionImage};
use highwater_protocol::ids::TopicId;
use highwater_replica::key::Key;
use highwater_storage::Durability;

use super::Oracle;
use crate::cluster::{partition_in, partitions};
use crate::message::Name;

impl Oracle {
    pub(super) fn note_leader(&mut self, node: usize, life: u64, key: Key, epoch: u32, end: u64) {
        let truth = self.truth(key);
        truth.epoch_starts.entry(epoch).or_insert(end);
        let known = *truth.leaders.entry(epoch).or_insert((node, life));
        if known != (node, life) {
            let what = format!(
                "life {life} of broker {node} leads in epoch {epoch}, life {} of broker {} did",
                known.1, known.0
            );
            self.broken("R4", what);
        }
    }

    /// The machine of a broker lost its power while the incarnation `life` was running.
    pub(crate) fn on_power_loss(&mut self, node: usize, life: u64) {
        self.power_losses.entry(node).or_default().push(life);
    }

    /// The power failed in the middle of a step.
    pub(crate) fn on_cut_off(&mut self, node: usize) {
        self.unsure.insert(node);
    }

    /// A broker has opened all of its logs.
    pub(crate) fn on_all_opened(&mut self, node: usize) {
        self.unsure.remove(&node);
    }

    /// Checks a new entry of the metadata log.
    pub(crate) fn on_committed(
        &mut self,
        before: &ClusterImage,
        after: &ClusterImage,
        durability: &BTreeMap<TopicId, Durability>,
    ) {
        for (key, topic, now) in partitions(after) {
            if let Some(durability) = durability.get(&key.0) {
                self.durability.insert(key, *durability);
            }
            let policy = topic.configs.get("cleanup.policy");
            if policy.is_some_and(|policy| policy.contains("compact")) {
                self.truth(key).is_compacted = true;
            }
            let was = partition_in(before, key);
            let goes_back = was.is_some_and(|was| {
                // The pointer has its own rounds.
                let same_tier = PartitionImage {
                    tier: now.tier.clone(),
                    ..was.clone()
                };
                was.leader_epoch > now.leader_epoch
                    || (same_tier != *now && was.partition_epoch >= now.partition_epoch)
            });
            if goes_back {
                self.broken("R4", format!("{was:?} becomes {now:?}"));
            }
        }
        let highest = before
            .brokers()
            .filter_map(|(_, broker)| broker.epoch())
            .max();
        for (node, broker) in after.brokers() {
            let was = before.broker(node).and_then(BrokerImage::epoch);
            if broker.epoch() == was {
                continue;
            }
            if broker.epoch() <= highest || !broker.fenced {
                let what = format!("{node} is registered as {broker:?}, {highest:?} was there");
                self.broken("Q4", what);
            }
            if let Some(registration) = &broker.registration {
                let bytes = registration.incarnation.into_bytes();
                let life = u128::from_be_bytes(bytes) as u64;
                self.check_registered(after, node, life);
            }
        }
        self.check_members(before, after);
    }

    /// Checks a broker that answers clients from a log with this end.
    pub(crate) fn check_responding(&mut self, node: usize, key: Key, end: u64) {
        let committed = self.truth(key).high_watermark;
        if end < committed && !self.is_unclean(key) {
            let name = Name(key);
            let what =
                format!("broker {node} answers for {name} with {end} of {committed} records");
            self.broken("R28", what);
        }
    }

    /// Checks whether a broker may have a lease.
    pub(crate) fn check_lease(&mut self, node: usize, has_lease: bool, is_fenced: bool) {
        if has_lease && is_fenced {
            self.broken("R15", format!("broker {node} is fenced and has a lease"));
        }
    }
}
