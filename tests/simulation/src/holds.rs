//! The default retention beside a queue, with the steps of `broker/src/tasks/retention_holds.rs`.

use highwater_coordinator::groups::Groups;
use highwater_coordinator::queues::{Holds, QueueReply, QueueRequest};
use highwater_protocol::ids::Offset;

use crate::cluster::Cluster;
use crate::message::{Message, Name};
use crate::queues::{QUEUE, reply_in, to_coordinator};

impl Cluster {
    /// Applies the default retention by the holds that are known, and asks for new ones.
    pub(crate) fn keep_holds(&mut self, node: usize) {
        let online = self.nodes[node].running().replicas.partitions.online();
        if self.plan.queue.is_none() {
            for partition in &online {
                partition.hold_from(Offset::MAX);
            }
        }
        if !self.plan.has_holds() || !self.has_lease(node) {
            return;
        }
        for partition in online.iter().filter(|one| !one.is_offline()) {
            let (key, start) = (partition.key(), partition.log_start());
            let bound = partition.age_bound();
            let to = match partition.apply_retention(self.expiry(node)) {
                Ok(_) => partition.log_start(),
                // The disk has failed half-way, so the next start may find that records are gone.
                Err(_) => bound,
            };
            self.touched.push((node, key));
            if to > start {
                partition.announce_log_start();
                self.note(format_args!("at {node}, {} expires up to {to}", Name(key)));
                self.oracle.on_aged(key, to.get());
                self.oracle.on_trimmed(key, to.get());
                self.oracle.reached.expired += 1;
            }
        }
        let (call, shard) = (self.next_call(), self.coordinator_of::<Groups>(QUEUE));
        let process = self.nodes[node].running_mut();
        process.queueing.holds_call = Some(call);
        if let Some(leader) = shard.and_then(|key| Self::leader_in(&process.image, key)) {
            self.ask_again(node, leader, call, to_coordinator(QueueRequest::Holds));
        }
    }

    pub(crate) fn on_holds(&mut self, node: usize, response: Option<Message>) {
        let holds = match reply_in(response) {
            // Until the queue is created, its jobs would be ordinary records.
            Ok(QueueReply::Holds(holds)) if !holds.is_empty() => Some(Holds::from_iter(holds)),
            _ => None,
        };
        for partition in self.nodes[node].running().replicas.partitions.online() {
            let first = |holds: &Holds| holds.first(partition.topic(), partition.key());
            partition.hold_from(holds.as_ref().map_or(Offset::ZERO, first));
        }
    }
}
