//! Checks the cluster from outside after each step.

use highwater_cluster::metadata::image::BrokerImage;
use highwater_replica::key::Key;
use highwater_storage::log::known_damage;
use highwater_storage::log::suspicion;

use crate::cluster::{Cluster, partition_in, partitions};
use crate::invariants::Oracle;
use crate::node::{TakenIn, node_id, number_of};

impl Cluster {
    /// Checks everything that the last step may have changed.
    pub(crate) fn look(&mut self) {
        let mut touched = std::mem::take(&mut self.touched);
        touched.sort_unstable();
        touched.dedup();
        for (node, key) in &touched {
            self.look_at(*node, *key);
        }
        for (node, key) in &touched {
            self.acknowledge(*node, *key);
            self.look_at_members(*key);
            self.look_at_leader(*node, *key);
            self.look_at_responding(*key);
        }
        touched.clear();
        self.touched = touched;
        self.look_at_standing();
        self.look_at_lone_fault();
    }

    /// Has all replicas of a broker checked after this step.
    pub(crate) fn touch_all(&mut self, node: usize) {
        for partition in self.nodes[node].running().replicas.partitions.online() {
            self.touched.push((node, partition.key()));
        }
    }

    /// Checks the log and the high watermark of one replica.
    pub(crate) fn look_at(&mut self, node: usize, key: Key) {
        let Some(process) = &mut self.nodes[node].process else {
            return;
        };
        let isr_min = process.isr_min(key);
        let TakenIn { restarted, records } = process
            .replication
            .taken_in
            .remove(&key)
            .unwrap_or_default();
        let Some(replica) = process.replicas.partitions.online_one(key) else {
            return;
        };
        // A damaged log stays online until a broker with another copy is active. The oracle cannot follow such a log, so its
        // own read does not wait for that.
        let awaits_copy = partition_in(&process.image, key).is_some_and(|partition| {
            let complete = partition.isr.iter().chain(&partition.elr);
            let others: Vec<_> = complete.filter(|id| **id != node_id(node)).collect();
            let is_active = |id| process.image.broker(id).is_some_and(BrokerImage::is_active);
            !others.is_empty() && !others.iter().any(|id| is_active(**id))
        });
        let awaits_copy = awaits_copy || suspicion::is_suspect(replica.log());
        let has_other_copy = known_damage::has_other_copy(replica.log());
        known_damage::set_has_other_copy(replica.log(), has_other_copy || awaits_copy);
        let damage = self.oracle.find_damage(node, key, replica.log());
        known_damage::set_has_other_copy(replica.log(), has_other_copy);
        if let Some(damage) = damage
            && replica.offline_reason().is_none()
        {
            // The read may have been the last operation of a disk that loses its power.
            if self.nodes[node].has_power() {
                let what = format!(
                    "broker {node} keeps {:?} online with {damage}",
                    replica.log()
                );
                self.oracle.broken("R31", what);
            }
            return;
        }
        if replica.offline_reason().is_some() {
            // The log is offline and no longer read. The next start may find records that were appended before its disk
            // failed.
            let end = replica.log().end();
            self.oracle.on_failed(node, key, (&records, restarted), end);
            return;
        }
        let log = replica.log();
        let wants_disk = log.durable_end() < log.end();
        let now = replica.high_watermark().get();
        self.oracle.on_log(node, key, log, restarted);
        replica.with_leader(|leader| {
            self.oracle
                .on_high_watermark(node, key, now, leader, isr_min);
        });
        self.oracle.check_stable(node, key, &replica);
        if wants_disk {
            self.use_disk(node);
        }
    }

    /// Checks that all replicas that may lead a partition are complete.
    fn look_at_members(&mut self, key: Key) {
        let image = self.image();
        let Some(partition) = partition_in(&image, key) else {
            return;
        };
        for member in partition.isr.iter().chain(&partition.elr) {
            let Some(process) = &self.nodes[number_of(*member)].process else {
                continue;
            };
            // A broker does not lead before it is registered, nor once the replica is offline.
            let is_this_life = process.registration.broker_epoch.is_some()
                && process.registration.broker_epoch == Oracle::registration(&image, *member);
            if is_this_life && !process.is_offline(key) {
                if partition.isr.contains(member) {
                    self.oracle.on_in_sync(number_of(*member), key);
                } else if self.oracle.is_doubtful(number_of(*member), key) {
                    continue;
                }
                self.oracle.check_complete(key, *member);
                // After an unclean election, the log is made to agree with the tier when its replica takes over.
                if self.plan.tiering.is_some()
                    && let Some(replica) = process.replicas.partitions.online_one(key)
                    && (!partition.recovering || replica.leads_in() == Some(partition.leader_epoch))
                {
                    self.oracle.check_tier_member(number_of(*member), &replica);
                }
            }
        }
    }

    fn look_at_leader(&mut self, node: usize, key: Key) {
        let image = self.image();
        let partition = partition_in(&image, key);
        let Some(partition) = partition.filter(|one| one.leader == Some(node_id(node))) else {
            return;
        };
        let Some(process) = &mut self.nodes[node].process else {
            return;
        };
        if process.registration.broker_epoch != Oracle::registration(&image, node_id(node)) {
            return;
        }
        let isr_min = process.isr_min(key);
        if let Some(replica) = process.replicas.partitions.online_one(key) {
            replica.with_leader(|leader| {
                if let Some(leader) = leader {
                    self.oracle.check_superset(leader, partition, isr_min);
                }
            });
        }
    }

    /// Checks every broker that would answer clients as the leader of a partition.
    fn look_at_responding(&mut self, key: Key) {
        for node in 0..self.nodes.len() {
            if self.has_lease(node)
                && let Some(replica) = self.replica(node, key)
                && replica.leads_in().is_some()
                && !replica.is_offline()
            {
                let end = replica.log().end().get();
                self.oracle.check_responding(node, key, end);
            }
        }
    }

    fn look_at_standing(&mut self) {
        let image = self.image();
        for node in 0..self.nodes.len() {
            let has_lease = self.has_lease(node);
            let registration = Oracle::registration(&image, node_id(node));
            let is_fenced = image
                .broker(node_id(node))
                .is_some_and(|broker| broker.fenced)
                && self.nodes[node].broker_epoch() == registration;
            self.oracle.check_lease(node, has_lease, is_fenced);
        }
        if self.has_new_metadata {
            self.has_new_metadata = false;
            for (key, ..) in partitions(&image) {
                self.look_at_members(key);
                if let Some(leader) = Self::leader_in(&image, key) {
                    self.look_at_leader(leader, key);
                }
            }
        }
    }
}
