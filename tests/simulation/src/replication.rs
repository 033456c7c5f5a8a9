//! ISR proposals from leaders to the controller, with the steps of `broker/src/replication/isr_proposer.rs` in the same order; and
//! the disk.

use highwater_cluster::replication::leader::AlterOutcome;
use highwater_protocol::messages::{AlterPartitionRequest, AlterPartitionResponse};
use highwater_replica::by_topic;
use highwater_replica::following::FetcherKind;

use crate::cluster::Cluster;
use crate::message::{Message, Name};
use crate::node::{Altering, node_id};
use crate::schedule::Timer;

impl Cluster {
    pub(crate) fn tick_isr(&mut self, node: usize) {
        self.plan_timer(node, 1 + self.plan.lag_ms / 4, Timer::IsrTick);
        let now = self.moment(node);
        let process = self.nodes[node].running_mut();
        let partitions = &process.replicas.partitions;
        partitions.on_isr_tick(now, self.plan.lag_ms);
        for partition in partitions.online() {
            self.touched.push((node, partition.key()));
        }
    }

    /// Schedules the sending of proposals.
    pub(crate) fn announce_proposals(&mut self, node: usize) {
        let process = self.nodes[node].running_mut();
        let is_due = !process.replicas.partitions.proposals().is_empty()
            && !process.replication.is_proposing
            && process.replication.altering.is_none();
        if is_due {
            process.replication.is_proposing = true;
            self.plan_timer(node, 1, Timer::Propose);
        }
    }

    /// Sends all pending proposals. One request is in flight at a time.
    pub(crate) fn propose(&mut self, node: usize) {
        let controller = self.believed_controller(node);
        let process = self.nodes[node].running_mut();
        process.replication.is_proposing = false;
        let Some(broker_epoch) = process.registration.broker_epoch else {
            return;
        };
        if process.replication.altering.is_some() {
            return;
        }
        let mut sent = Vec::new();
        for key in process.replicas.partitions.proposals().take() {
            if let Some(partition) = process.replicas.partitions.online_one(key)
                && let Some(proposal) = partition.take_proposal()
            {
                sent.push((partition, proposal));
            }
        }
        if sent.is_empty() {
            return;
        }
        for (partition, proposal) in &sent {
            let isr = proposal.isr.iter().map(|one| one.node_id.get());
            let (name, isr) = (Name(partition.key()), isr.collect::<Vec<_>>());
            let at = proposal.partition_epoch;
            self.note(format_args!("{node} proposes for {name} {isr:?} at {at}"));
            self.oracle.on_proposed(partition.key(), proposal);
        }
        let proposals = sent
            .iter()
            .map(|(partition, proposal)| (partition.topic_id(), proposal.clone()));
        let request = AlterPartitionRequest {
            node_id: node_id(node),
            broker_epoch,
            topics: by_topic::proposals(proposals),
        };
        let within = self.plan.pace().alter_ms;
        let call = self.ask(node, controller, Message::Alter(request), within);
        self.nodes[node].running_mut().replication.altering = Some(Altering { call, sent });
    }

    pub(crate) fn on_altered(
        &mut self,
        node: usize,
        call: u64,
        response: Option<&AlterPartitionResponse>,
    ) {
        let process = self.nodes[node].running_mut();
        if let Some(altering) = process.replication.altering.take_if(|one| one.call == call) {
            self.resolve(node, altering, response);
        }
    }

    fn resolve(
        &mut self,
        node: usize,
        altering: Altering,
        response: Option<&AlterPartitionResponse>,
    ) {
        let now = self.moment(node);
        for (partition, proposal) in altering.sent {
            let key = partition.key();
            let decision = response.and_then(|response| {
                let topic = response
                    .topics
                    .iter()
                    .find(|topic| topic.topic_id == key.0)?;
                topic.partitions.iter().find(|one| one.partition == key.1)
            });
            let outcome = decision.map_or(AlterOutcome::Unknown, AlterOutcome::of);
            self.note(format_args!("{node} hears for {} {outcome:?}", Name(key)));
            partition.on_alter_outcome(&proposal, outcome, now);
            self.touched.push((node, key));
        }
    }

    /// The response to a call has timed out.
    pub(crate) fn on_overdue(&mut self, node: usize, call: u64) {
        let process = self.nodes[node].running_mut();
        process.liveness.heartbeat.take_if(|(one, _)| *one == call);
        if process.is_registering_with(call) {
            self.plan_timer(node, 1, Timer::Register);
            return;
        }
        if let Some(altering) = process.replication.altering.take_if(|one| one.call == call) {
            self.resolve(node, altering, None);
            return;
        }
        if self.on_verification_overdue(node, call) || self.on_delivered(node, call, None) {
            return;
        }
        self.on_fetch_overdue(node, call);
    }

    // ---- the disk ----

    /// The longest sync of a disk without an ailment, in ms.
    pub(crate) const fn slowest_sync_ms(&self) -> u64 {
        match self.is_faulty {
            true => self.plan.faults.sync_ms,
            false => 3,
        }
    }

    /// Completes pending disk operations after a while.
    pub(crate) fn use_disk(&mut self, node: usize) {
        let slowest = self.slowest_sync_ms();
        let wait = 1 + self.dice.below(slowest);
        let process = self.nodes[node].running_mut();
        if process.disk_busy_since.is_none() {
            process.disk_busy_since = Some(self.now);
            self.plan_timer(node, wait, Timer::Disk);
        }
    }

    pub(crate) fn disk_done(&mut self, node: usize) {
        let process = self.nodes[node].running_mut();
        let since = process.disk_busy_since.unwrap_or(self.now);
        if let Some(wait) = self.ailments.sync_wait_ms(node, since, self.now) {
            return self.plan_timer(node, wait, Timer::Disk);
        }
        process.disk_busy_since = None;
        process.engine.run_pending();
        let leaders: Vec<usize> = process.replication.links.keys().copied().collect();
        self.touch_all(node);
        for leader in leaders {
            for fetcher_kind in FetcherKind::ALL {
                self.write_back(node, leader, fetcher_kind);
            }
            self.report(node, leader);
        }
    }
}
