//! Recovery after all faults have ended.
//!
//! - X3: every transaction has ended in all partitions.
//! - R17: no broker stays fenced; every partition has a leader (after an operator has given up the records that no
//!   replica has); all replicas are in sync; no proposal is pending.
//! - R18: every move has ended, and so has the growth of every topic that began with too few replicas.
//! - R19: every batch of a producer is acknowledged, or rejected for a valid reason (`client.rs`).
//! - R3: the logs of all replicas are identical, byte for byte, and committed up to their end. Compacted logs stand for
//!   the same batches.
//! - R21: every log uses the current settings of its topic.
//! - R1: every acknowledged record can be read at the acknowledged offset.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

use highwater_protocol::ids::{NodeId, Offset};
use highwater_replica::key::Key;
use highwater_replica::topic_settings::TopicSettings;
use highwater_storage::Log;

use super::{Fact, Oracle, read_records};
use crate::cluster::{Cluster, partitions};
use crate::message::Name;
use crate::node::{Operation, number_of};

impl Cluster {
    /// Whether the cluster has converged.
    pub(crate) fn has_converged(&mut self) -> bool {
        self.give_up_what_is_lost(true);
        let image = self.image();
        let all_active = image.brokers().all(|(_, broker)| broker.is_active());
        let mut processes = self.nodes.iter().map(|node| node.process.as_ref());
        let all_know = processes
            .all(|process| process.is_some_and(|process| process.index == self.quorum.index()));
        all_active
            && all_know
            && self.has_growth_ended()
            && self.all_batches_ended()
            && self.are_coordinators_serving()
            && self.have_all_readers()
            && partitions(&image).into_iter().all(|(key, _, partition)| {
                let isr: BTreeSet<NodeId> = partition.isr.iter().copied().collect();
                let replicas: BTreeSet<NodeId> = partition.replicas.iter().copied().collect();
                partition.leader.is_some()
                    && !partition.is_moving()
                    && isr == replicas
                    && self.agree(key, &partition.replicas)
            })
    }

    /// Growth ends at three replicas on brokers that stay. So an operator cancels drains that leave fewer brokers than that.
    fn has_growth_ended(&mut self) -> bool {
        let image = self.image();
        if self.nodes.len() < 3 || !image.topics().any(|topic| image.grows(topic.id)) {
            return true;
        }
        let drained = || image.brokers().filter(|(_, broker)| broker.draining);
        if self.nodes.len() - drained().count() < 3 {
            for (node, _) in drained() {
                self.operate(Operation::Drain { node, drain: false });
            }
        }
        false
    }

    fn agree(&self, key: Key, replicas: &[NodeId]) -> bool {
        // A transaction hangs if an unclean election has lost its marker, or the coordinator's knowledge of it.
        let may_hang = self.oracle.is_unclean(key) || self.oracle.has_lost_transactions();
        let mut ends = BTreeSet::new();
        for node in replicas {
            let Some(process) = &self.nodes[number_of(*node)].process else {
                return false;
            };
            let Some(replica) = process.replicas.partitions.online_one(key) else {
                return false;
            };
            if replica.offline_reason().is_some()
                || process.replication.altering.is_some()
                || replica.high_watermark() != replica.log().end()
                || (replica.is_unstable() && !may_hang)
            {
                return false;
            }
            ends.insert(replica.log().end());
        }
        ends.len() == 1
    }

    /// Compares the bytes of all logs, and checks that they contain every acknowledged record.
    pub(crate) fn check_converged(&mut self) {
        self.check_counters();
        self.check_groups();
        let image = self.image();
        let settings = TopicSettings::new(&crate::replicas::intended_config(&self.plan));
        for (key, topic, partition) in partitions(&image) {
            let mut logs = Vec::new();
            let options = settings.log_options(&settings.in_force(&topic.configs));
            for node in &partition.replicas {
                if let Some(replica) = self.replica(number_of(*node), key) {
                    if replica.log().options() != options {
                        let what =
                            format!("{node} has {:?} for {}", replica.log().options(), Name(key));
                        return self.oracle.broken("R21", what);
                    }
                    logs.push((*node, Arc::clone(replica.log())));
                }
            }
            let from = logs.iter().map(|(_, log)| log.log_start()).max();
            let from = from.unwrap_or(Offset::ZERO);
            let mut first: Option<(NodeId, Content)> = None;
            for (node, log) in &logs {
                let content = match self.oracle.content(number_of(*node), key, log, from) {
                    Ok(content) => content,
                    Err(error) => return self.oracle.broken("R3", error),
                };
                match &first {
                    None => first = Some((*node, content)),
                    Some((other, same)) if *same != content => {
                        let what =
                            format!("the logs of {} at {other} and {node} differ", Name(key));
                        return self.oracle.broken("R3", what);
                    }
                    Some(_) => {}
                }
            }
            let leader = Self::leader_in(&image, key);
            if let Some(leader) = leader {
                self.oracle.check_acknowledged(leader, key);
            }
        }
    }

    /// A short description of the state.
    pub(crate) fn describe(&mut self) -> String {
        let mut text = self
            .tier_backlog()
            .map_or(String::new(), |backlog| backlog + "; ");
        text.push_str(&self.describe_health());
        let image = self.quorum.image();
        for (node, broker) in image.brokers() {
            let machine = &self.nodes[number_of(node)];
            let process = machine.process.as_ref();
            let _ = write!(
                text,
                "{node}: up {} fenced {} stopping {} registered {:?} index {:?} of {}; ",
                process.is_some(),
                broker.fenced,
                broker.shutting_down,
                machine.broker_epoch(),
                process.map(|process| process.index),
                self.quorum.index()
            );
        }
        for (key, topic, partition) in partitions(image) {
            let _ = write!(text, "{}: {partition:?} min {}; ", Name(key), topic.isr_min);
            for node in &partition.replicas {
                let process = self.nodes[number_of(*node)].process.as_ref();
                let hosted = process.and_then(|process| process.replicas.partitions.get(key));
                let _ = write!(text, "{node} {hosted:?}; ");
            }
        }
        let _ = write!(text, "all batches ended: {}", self.all_batches_ended());
        text
    }
}

/// The content of a log: its bytes, or the batches that a compacted log stands for.
#[derive(Debug, PartialEq)]
enum Content {
    Bytes(Vec<u8>),
    Batches(Vec<Fact>),
}

impl Oracle {
    /// The content of a replica from an offset on. Also checks the records of a compacted log.
    fn content(
        &mut self,
        node: usize,
        key: Key,
        log: &Log,
        from: Offset,
    ) -> Result<Content, String> {
        if !self.truth(key).is_compacted {
            return read_records(log, from).map(Content::Bytes);
        }
        self.on_cleaned(node, key, log, 0);
        let found = self.read(key, log, from)?;
        Ok(Content::Batches(found.facts))
    }

    /// Checks that the leader's log has every acknowledged record at the acknowledged offset.
    fn check_acknowledged(&mut self, leader: usize, key: Key) {
        let truth = self.truths.get(&key).filter(|truth| !truth.is_unclean);
        let Some((truth, shadow)) = truth.zip(self.shadows.get(&(leader, key))) else {
            return;
        };
        let lost = truth
            .acknowledged
            .iter()
            .find(|((writer, sequence), offset)| {
                let has = |fact: &Fact| {
                    fact.producer
                        .is_some_and(|(of, first, _)| (of, first) == (*writer, *sequence))
                };
                match offset {
                    Some(offset) if offset.get() < shadow.start => truth
                        .stored
                        .batches
                        .get(&offset.get())
                        .is_some_and(|fact| !has(fact)),
                    Some(offset) => !shadow.starting_at(offset.get()).is_some_and(has),
                    None => shadow.start == 0 && !shadow.batches.iter().any(has),
                }
            });
        if let Some((((id, epoch), sequence), offset)) = lost {
            let what = format!(
                "{} {sequence} of {id} in epoch {epoch} was acknowledged at {offset:?} and is gone",
                Name(key)
            );
            self.broken("R1", what);
        }
    }
}
