//! The faults, and how they end.

use highwater_protocol::ids::{NodeId, Offset, PartitionId};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{ConfigChange, CoordinatorKind};
use highwater_replica::key::Key;
use highwater_storage::compaction::cleaned;

use crate::cluster::{Cluster, partition_in, partitions, topic_name};
use crate::message::{CLIENTS, Name};
use crate::node::{Operation, node_id, number_of};
use crate::schedule::{Event, Fault};

/// A stranded leader commits so many records alone before it stands still.
const STRANDED_RECORDS: u64 = 8;

impl Cluster {
    pub(crate) fn begin_faults(&mut self) {
        let faults = self.plan.faults;
        for (fault, every) in [
            (Fault::Crash, faults.crash_every),
            (Fault::Copy, 4 * faults.crash_every),
            (Fault::Power, faults.power_every),
            (Fault::Outage, faults.outage_every),
            (Fault::Pause, faults.pause_every),
            (Fault::Cut, faults.cut_every),
            (Fault::Controller, faults.controller_every),
            (Fault::Move, faults.move_every),
            (Fault::Minimum, faults.minimum_every),
            (Fault::Election, faults.election_every),
            (Fault::Stop, faults.stop_every),
            (Fault::SyncFailure, faults.sync_failure_every),
            (Fault::Trim, faults.trim_every),
            (Fault::Delete, faults.delete_every),
            (Fault::Settings, faults.settings_every),
            (Fault::Exile, faults.exile_every),
            (Fault::GiveUp, faults.give_up_every),
            (Fault::Handover, faults.handover_every),
            (Fault::Isolate, faults.isolate_every),
            (Fault::Lone, faults.lone_every),
            (Fault::StoreOutage, faults.store_outage_every),
            (Fault::Tiering, faults.tiering_every),
            (Fault::Strand, faults.strand_every),
            (Fault::Clock, faults.clock_every),
        ] {
            self.plan_fault(fault, every);
        }
    }

    fn plan_fault(&mut self, fault: Fault, every: u64) {
        if every > 0 {
            let after = 1 + self.dice.below(2 * every);
            self.schedule
                .at(self.now + after, Event::Fault(fault, every));
        }
    }

    pub(crate) fn strike(&mut self, fault: Fault, every: u64) {
        if !self.is_faulty {
            return;
        }
        self.plan_fault(fault, every);
        let node = self.dice.below(self.nodes.len() as u64) as usize;
        match fault {
            Fault::Crash => self.crash(node),
            Fault::Copy => self.start_on_copy(node),
            Fault::Power => self.strike_power(node),
            Fault::Outage => {
                for node in 0..self.nodes.len() {
                    if !self.dice.one_in(4) {
                        self.lose_power(node);
                    }
                }
            }
            Fault::Pause => {
                let length = 10 + self.dice.below(3 * self.plan.session_ms);
                self.pause(node, length);
            }
            Fault::Cut => self.strike_links(node),
            Fault::Controller => {
                self.note(format_args!("the controller is deposed"));
                self.depose();
            }
            Fault::Move => self.strike_move(node),
            Fault::Minimum => {
                let topic = self.dice.below(self.plan.topics.len() as u64) as usize;
                let replicas = u64::from(self.plan.topics[topic].replicas);
                let lowest = if self.plan.wrong.has_wrong_disk { 2 } else { 1 };
                let isr_min = (1 + self.dice.below(replicas) as u16).max(lowest);
                let topic = topic_name(topic);
                self.operate(Operation::Minimum { topic, isr_min });
            }
            Fault::Election => {
                if let Some(key) = self.some_partition() {
                    let node = node_id(node);
                    self.operate(Operation::Elect { key, node });
                }
            }
            Fault::Stop => self.ask_to_stop(node),
            Fault::SyncFailure => {
                let after = self.dice.below(4);
                // A failing sync is a wrong disk too, and there is only one.
                let is_second = self.plan.wrong.has_wrong_disk && node != self.plan.wrong.node;
                if self.nodes[node].is_up() && !is_second {
                    self.note(format_args!("a sync of {node} fails soon"));
                    self.nodes[node].disk.fail_sync_after(after);
                }
            }
            Fault::Trim => self.strike_trim(node),
            Fault::Delete => self.strike_topic(),
            Fault::Settings => self.strike_settings(),
            Fault::Exile => self.strike_exile(),
            Fault::GiveUp => self.give_up_what_is_lost(false),
            Fault::Strand => self.strand(),
            Fault::Handover => self.strike_handover(node),
            Fault::Isolate => self.isolate(node),
            Fault::Lone => self.strike_alone(node),
            Fault::StoreOutage => {
                let length = self.dice.below(every);
                self.note(format_args!("the store is down for {length}"));
                self.store.down_until = self.now + length;
            }
            Fault::Clock => self.strike_clock(),
            Fault::Tiering => self.strike_tiering(),
        }
    }

    /// Suspends a process for `length` ms.
    pub(crate) fn pause(&mut self, node: usize, length: u64) {
        self.nodes[node].paused_until = self.now + length;
        self.note(format_args!("{node} stands still for {length}"));
    }

    /// The power fails at once, or during one of the next operations of the disk.
    fn strike_power(&mut self, node: usize) {
        if self.dice.one_in(2) {
            self.lose_power(node);
            return;
        }
        let operations = self.nodes[node].disk.operations() + 1 + self.dice.below(20);
        if let Some(process) = &mut self.nodes[node].process {
            process.power_ends_at = Some(operations);
            self.nodes[node].disk.lose_power_at(operations);
        }
    }

    fn strike_links(&mut self, node: usize) {
        let ends = self.nodes.len();
        let other = self.dice.below(ends as u64) as usize;
        let mut links = Vec::new();
        let direction = self.dice.below(3);
        let mut cut = |one: usize, other: usize| {
            if one != other && direction != 1 {
                links.push((one, other));
            }
            if one != other && direction != 2 {
                links.push((other, one));
            }
        };
        match self.dice.below(4) {
            // Cut one pair of brokers.
            0 => cut(node, other),
            // Cut one broker off from all others.
            1 => (0..ends).for_each(|other| cut(node, other)),
            // Cut one broker off from all others and from the clients.
            2 => {
                (0..ends).for_each(|other| cut(node, other));
                (0..self.clients.len()).for_each(|client| cut(node, CLIENTS + client));
            }
            // Cut the cluster into two halves.
            _ => {
                for one in 0..ends {
                    for other in 0..ends {
                        if (one + node).is_multiple_of(2) && !(other + node).is_multiple_of(2) {
                            cut(one, other);
                        }
                    }
                }
            }
        }
        let length = 20 + self.dice.below(4 * self.plan.session_ms);
        self.cut_for(length, links);
    }

    /// Leaves a broker its clients and at most one other broker, until about the time of an early fencing.
    fn isolate(&mut self, node: usize) {
        let Some(timeout_ms) = self.plan.failover_ms(node) else {
            return;
        };
        let ends = self.nodes.len();
        // In half of the cases, this is no broker.
        let spared = self.dice.below(2 * ends as u64) as usize;
        let others = (0..ends).filter(|other| ![node, spared].contains(other));
        let links = others.flat_map(|other| [(node, other), (other, node)]);
        let extra_ms = [timeout_ms, 2 * timeout_ms][self.dice.below(2) as usize];
        let length = timeout_ms + self.dice.below(extra_ms);
        self.cut_for(length, links.collect());
    }

    /// Takes the next step to an unclean election that loses committed records.
    fn strand(&mut self) {
        let image = self.image();
        let name = match self.may_lose_coordinators() {
            true => CoordinatorKind::Group.topic().to_owned(),
            false => topic_name(0),
        };
        let Some(topic) = image.topic(&name) else {
            return;
        };
        let (key, partition) = ((topic.id, PartitionId::new(0)), &topic.partitions[0]);
        let Some(leader) = partition.leader.map(number_of) else {
            return;
        };
        let nodes = partition.replicas.iter().copied().map(number_of);
        let followers = nodes.filter(|node| *node != leader);
        let copied = followers
            .filter_map(|node| self.oracle.end_of(node, key))
            .max();
        let committed = self
            .replica(leader, key)
            .map_or(0, |replica| replica.high_watermark().get());
        if topic.isr_min > 1 {
            self.operate(Operation::Minimum {
                topic: name,
                isr_min: 1,
            });
        } else if committed > copied.unwrap_or(0) + STRANDED_RECORDS {
            self.pause(leader, 2 * self.plan.session_ms);
        } else {
            let length = 2 * self.plan.faults.strand_every;
            self.nodes[leader].stranded_until = self.now + length;
            self.note(format_args!("no fetch reaches {leader} for {length}"));
        }
    }

    fn may_lose_coordinators(&self) -> bool {
        self.plan.queue.is_some_and(|queue| queue.loses_state)
    }

    fn cut_for(&mut self, length: u64, links: Vec<(usize, usize)>) {
        self.note(format_args!("cut for {length}: {links:?}"));
        let number = self.network.cut(links);
        self.schedule.at(self.now + length, Event::Mend(number));
    }

    fn some_partition(&mut self) -> Option<Key> {
        let image = self.image();
        let all = partitions(&image);
        if all.is_empty() {
            return None;
        }
        let at = self.dice.below(all.len() as u64) as usize;
        Some(all[at].0)
    }

    fn strike_move(&mut self, node: usize) {
        if self.dice.one_in(6) {
            let (node, drain) = (node_id(node), self.dice.one_in(2));
            return self.operate(Operation::Drain { node, drain });
        }
        let Some(key) = self.some_partition() else {
            return;
        };
        let image = self.image();
        let Some(partition) = partition_in(&image, key) else {
            return;
        };
        let target = if partition.is_moving() && self.dice.one_in(2) {
            None
        } else {
            let mut nodes: Vec<NodeId> = (0..self.nodes.len()).map(node_id).collect();
            for at in (1..nodes.len()).rev() {
                nodes.swap(at, self.dice.below(at as u64 + 1) as usize);
            }
            nodes.truncate(partition.target().len());
            Some(nodes)
        };
        self.note(format_args!("move {} to {target:?}", Name(key)));
        self.operate(Operation::Move(key, target));
    }

    /// Takes the leaderships from a running broker, by moves, elections or its shutdown, and holds its metadata back. It goes
    /// on answering clients as long as it has a lease.
    fn strike_handover(&mut self, node: usize) {
        let length = self.dice.below(2 * self.plan.session_ms);
        self.nodes[node].held_back_until = self.now + length;
        self.note(format_args!("{node} learns of no successor for {length}"));
        if self.dice.one_in(4) {
            return self.ask_to_stop(node);
        }
        let image = self.image();
        let elects = self.dice.one_in(3);
        // A coordinator that stays sends its markers to the former leader: to itself.
        let coordinators_stay = self.dice.one_in(2);
        for (key, topic, partition) in partitions(&image) {
            let stays = coordinators_stay && is_internal(topic.name.as_str());
            if partition.leader != Some(node_id(node)) || stays {
                continue;
            }
            let mut target = partition.target();
            let mut nodes = (0..self.nodes.len()).map(node_id);
            let spare = nodes.find(|one| !partition.replicas.contains(one));
            target.retain(|one| *one != node_id(node));
            if let Some(&node) = target.first()
                && (spare.is_none() || elects)
            {
                self.operate(Operation::Elect { key, node });
            }
            if spare.is_some() && target.len() < partition.target().len() {
                target.extend(spare);
                self.operate(Operation::Move(key, Some(target)));
            }
        }
    }

    /// Takes a replica away from a broker that is down, and gives it back when the others have removed tombstones that it
    /// lacks. In between, the broker does not count, and keeps its log.
    fn strike_exile(&mut self) {
        let image = self.image();
        for (key, topic, partition) in partitions(&image) {
            let is_down = |node: &usize| !self.nodes[*node].is_up();
            let Some(node) = (0..self.nodes.len()).find(is_down).map(node_id) else {
                return;
            };
            let mut target = partition.target();
            // A single replica of a `replicated` topic may lose committed records in a power failure.
            let fewest = 2.max(usize::from(topic.isr_min));
            if target.contains(&node) && target.len() > fewest {
                target.retain(|one| *one != node);
            } else if !target.contains(&node) && self.has_missed_tombstones(node, key) {
                target.push(node);
            } else {
                continue;
            }
            self.note(format_args!(
                "{node} is down: {} goes to {target:?}",
                Name(key)
            ));
            self.operate(Operation::Move(key, Some(target)));
        }
    }

    fn has_missed_tombstones(&self, node: NodeId, key: Key) -> bool {
        let leader = Self::leader_in(self.quorum.image(), key);
        let leader = leader.and_then(|leader| self.replica(leader, key));
        let end = self.oracle.end_of(number_of(node), key);
        leader
            .zip(end)
            .is_some_and(|(leader, end)| cleaned::settled_end(leader.log()).get() > end)
    }

    /// Deletes a topic. If it was deleted before, creates another one with its name.
    fn strike_topic(&mut self) {
        let number = self.dice.below(self.plan.topics.len() as u64) as usize;
        let name = topic_name(number);
        let is_there = self.image().topics().any(|one| one.name.as_str() == name);
        let operation = if is_there {
            Operation::Delete { topic: name }
        } else {
            let id = self.next_topic_id(number);
            Operation::Create { number, id }
        };
        self.operate(operation);
    }

    fn strike_settings(&mut self) {
        let topic = self.dice.below(self.plan.topics.len() as u64) as usize;
        let value = format!("{}h", 1 + self.dice.below(1000));
        let change = ConfigChange {
            key: "retention.ms".to_owned(),
            value: (!self.dice.one_in(4)).then_some(value),
        };
        let topic = topic_name(topic);
        self.operate(Operation::Settings(topic, change));
    }

    /// A leader deletes old records, below its high watermark; often all of them, as retention does in a quiet partition.
    fn strike_trim(&mut self, node: usize) {
        let share = self.dice.below(130).min(100);
        let Some(process) = &self.nodes[node].process else {
            return;
        };
        for partition in process.replicas.partitions.online() {
            if is_internal(partition.topic().as_str()) {
                continue;
            }
            if partition.offline_reason().is_some() || !partition.high_watermark_is_known() {
                continue;
            }
            let (start, end) = (partition.log_start(), partition.high_watermark());
            let to = start.get() + end.get().saturating_sub(start.get()) * share / 100;
            // A deletion that fails half-way may have deleted some records.
            let name = Name(partition.key());
            self.note(format_args!("{node} trims {name} to {to}"));
            self.oracle.on_trimmed(partition.key(), to);
            if partition.uses_tier() {
                self.trim_tier(node, &partition, Offset::new(to));
                continue;
            }
            let _ = partition.log().trim_prefix(Offset::new(to));
            partition.announce_log_start();
            self.touched.push((node, partition.key()));
        }
    }

    /// Ends all faults.
    pub(crate) fn heal(&mut self) {
        self.note(format_args!("faults are over"));
        self.network.mend_all();
        self.quorum.frozen_until = 0;
        self.store.down_until = 0;
        for node in 0..self.nodes.len() {
            self.nodes[node].paused_until = 0;
            self.nodes[node].held_back_until = 0;
            self.nodes[node].stranded_until = 0;
            self.operate(Operation::Drain {
                node: node_id(node),
                drain: false,
            });
            if self.nodes[node].is_doomed() {
                self.lose_power(node);
            }
            self.nodes[node].disk.fail_sync_after(u64::MAX);
            // An operator restarts brokers whose logs are offline, or whose volume is missing.
            let process = self.nodes[node].process.as_ref();
            if process.is_some_and(|process| process.replicas.partitions.has_offline())
                || self.is_on_other_volume(node)
            {
                self.crash(node);
            }
            if !self.nodes[node].is_up() {
                self.schedule.at(self.now + 5, Event::Start(node));
            }
        }
    }

    /// Acts like an operator as the last resort: gives up partitions without a complete replica. Replicas that were
    /// quarantined because of that are rebuilt after the next start.
    ///
    /// `may_wait`: only where all brokers are running, and none has a complete replica.
    pub(crate) fn give_up_what_is_lost(&mut self, may_wait: bool) {
        let image = self.image();
        for (key, topic, partition) in partitions(&image) {
            let replicas = partition.target().len();
            if may_wait && usize::from(topic.isr_min) > replicas {
                // After some replicas were taken away, the topic demands more than there are.
                self.operate(Operation::Minimum {
                    topic: topic.name.as_str().to_owned(),
                    isr_min: replicas as u16,
                });
            }
            let is_spared = is_internal(topic.name.as_str()) && !self.may_lose_coordinators();
            if partition.leader.is_some() || (!may_wait && is_spared) {
                continue;
            }
            let mut candidates = partition.isr.iter().chain(&partition.elr);
            let waits_for = |node: &NodeId| !self.nodes[number_of(*node)].is_up();
            let is_lost = candidates.next().is_none() && !partition.replicas.iter().any(waits_for);
            if is_lost || !may_wait {
                self.operate(Operation::Unclean { key });
            }
        }
    }
}
