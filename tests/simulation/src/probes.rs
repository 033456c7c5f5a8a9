//! The probes of links and disks and what follows from them, as in `membership/probes.rs`, `cluster/health.rs` and
//! `api/witness.rs` in `broker/src`; and conditions that are wrong, on which no rule of safety may rest.

use std::collections::BTreeSet;
use std::fmt::Write;

use highwater_cluster::liveness::health::{
    Condition, Facts, Fitness, HealthView, Monitor, Outlook, Presence, Stance,
};
use highwater_cluster::liveness::lease::{LeaseChange, LeaseState};
use highwater_cluster::liveness::timers::Timers;
use highwater_cluster::moment::Moment;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{BrokerHeartbeatResponse, Probe};

use crate::cluster::Cluster;
use crate::message::{Message, Sender};
use crate::node::{incarnation, node_id, number_of};
use crate::plan::DEFAULT_SESSION_MS;
use crate::schedule::Timer;

/// The stance of a broker without any trouble, or without probes.
const PRESENT: Stance = Stance {
    sends_heartbeats: true,
    sends_pings: true,
    guides_clients: true,
};

/// What a process knows about the links and disks of the cluster.
#[derive(Debug)]
pub(crate) struct Health {
    speed: u64,
    monitor: Monitor,
    presence: Presence,
    pub(crate) outlook: Outlook,
    /// The latest stance, for the trace.
    stance: Stance,
    /// A heartbeat has been answered. Before that, a broker is not ready for clients.
    pub(crate) was_answered: bool,
    /// The true time at which the next round should begin.
    due: u64,
    /// The true time since which metadata has been on its way to the disk.
    storing_since: Option<u64>,
}

/// A probe or its response. The response repeats the times, so that the caller need not remember its calls.
#[derive(Debug, Clone)]
pub(crate) struct ProbeCall {
    pub(crate) probe: Probe,
    due: Moment,
    sent: Moment,
}

/// Conditions that are reported without a reason.
#[derive(Debug, Default)]
pub(crate) struct WrongConditions {
    view: HealthView,
    /// The brokers that get them.
    believers: Vec<usize>,
    until: u64,
}

impl Cluster {
    pub(crate) fn health(&self, node: usize) -> Option<&Health> {
        self.nodes[node].process.as_ref()?.liveness.health.as_ref()
    }

    fn health_mut(&mut self, node: usize) -> Option<&mut Health> {
        self.nodes[node].process.as_mut()?.liveness.health.as_mut()
    }

    /// What the clock of a broker's probes shows at a true time.
    fn probe_time(&self, node: usize, time: u64) -> Moment {
        let speed = self.plan.health.map_or(1, |plan| plan.speed);
        Moment::from_millis(self.nodes[node].clock.millis(time) * speed)
    }

    pub(crate) fn begin_probes(&mut self, node: usize) {
        let Some(plan) = self.plan.health else {
            return;
        };
        let process = self.nodes[node].running_mut();
        let life = incarnation(node, process.life);
        process.liveness.health = Some(Health {
            speed: plan.speed,
            monitor: Monitor::new(node_id(node), life, DEFAULT_SESSION_MS),
            presence: Presence::new(DEFAULT_SESSION_MS),
            outlook: Outlook::default(),
            stance: PRESENT,
            was_answered: false,
            due: self.now,
            storing_since: None,
        });
        // The rounds of different brokers are not in step.
        let after = 1 + self.ailments.dice.below(500 / plan.speed);
        self.plan_round(node, after);
    }

    fn plan_round(&mut self, node: usize, after: u64) {
        let due = self.now + after;
        if let Some(health) = self.health_mut(node) {
            health.due = due;
        }
        self.plan_timer(node, after, Timer::Probes);
    }

    /// A round of probes.
    pub(crate) fn probe(&mut self, node: usize) {
        let due = self.health(node).map_or(self.now, |health| health.due);
        let (due, sent) = (self.probe_time(node, due), self.probe_time(node, self.now));
        let process = self.nodes[node].running_mut();
        let Some(health) = &mut process.liveness.health else {
            return;
        };
        let round = health.monitor.on_round(&process.newest.1, due, sent);
        let mut view = health.monitor.view();
        let pause_ms = health.monitor.pause_ms() / health.speed;
        if round.syncs {
            let slowest = self.slowest_sync_ms();
            let wait = 1 + self.ailments.dice.below(slowest);
            self.plan_timer(node, wait, Timer::DiskProbe(self.now));
        }
        for (other, probe) in round.probes {
            let body = Message::Probe(Box::new(ProbeCall { probe, due, sent }));
            let call = self.next_call();
            self.ask_again(node, number_of(other), call, body);
        }
        self.add_wrong_conditions(node, &mut view);
        self.act_on(node, view);
        self.plan_round(node, pause_ms);
    }

    fn act_on(&mut self, node: usize, view: HealthView) {
        let voters: BTreeSet<NodeId> = (0..self.voters()).map(node_id).collect();
        let leader = self.quorum.leader.map(|leader| leader.node);
        let heard = leader.filter(|leader| {
            self.nodes[*leader].is_up()
                && self.network.is_open(*leader, node)
                && self.ailments.can_call(*leader, node)
        });
        let outlook = Outlook::of(view, node_id(node), heard.map(node_id), &voters);
        let now = self.moment(node);
        let process = self.nodes[node].running_mut();
        process.policy.on_health(&outlook);
        let partitions = &process.replicas.partitions;
        partitions.on_conditions(&outlook.followers, now);
        let Some(health) = &mut process.liveness.health else {
            return;
        };
        let has_changed = health.outlook != outlook;
        let is_troubled = !outlook.followers.troubled.is_empty();
        if has_changed {
            let text = describe(&outlook);
            self.trace.note(self.now, format_args!("{node} is {text}"));
        }
        health.outlook = outlook;
        if has_changed || is_troubled {
            self.touch_all(node);
        }
    }

    /// The sync of the probe file, which began at `since`, may have ended.
    pub(crate) fn on_disk_probe(&mut self, node: usize, since: u64) {
        if let Some(wait) = self.ailments.sync_wait_ms(node, since, self.now) {
            return self.plan_timer(node, wait, Timer::DiskProbe(since));
        }
        let began = self.probe_time(node, since);
        let took_ms = self.probe_time(node, self.now).millis_since(began);
        if let Some(health) = self.health_mut(node) {
            health.monitor.on_synced(took_ms);
        }
    }

    pub(crate) fn on_probe(&mut self, node: usize, sender: Sender, mut call: ProbeCall) {
        if let Some(health) = self.health_mut(node) {
            call.probe = health.monitor.on_probe(node_id(sender.0), call.probe);
            self.respond(node, sender, Message::Probed(Box::new(call)));
        }
    }

    pub(crate) fn on_probed(&mut self, node: usize, from: usize, call: ProbeCall) {
        let now = self.probe_time(node, self.now);
        let is_in_time =
            now.millis_since(call.sent) <= Timers::of(DEFAULT_SESSION_MS).probe_timeout_ms();
        if let Some(health) = self.health_mut(node).filter(|_| is_in_time) {
            let monitor = &mut health.monitor;
            monitor.on_response(node_id(from), call.probe, call.due, now);
        }
    }

    // ---- what follows from the check results ----

    pub(crate) fn fitness(&self, node: usize) -> Fitness {
        let health = self.health(node);
        health.map_or(Fitness::Fit, |health| health.outlook.fitness)
    }

    /// A heartbeat of a running broker was answered.
    pub(crate) fn note_presence(&mut self, node: usize, response: &BrokerHeartbeatResponse) {
        let now = self.probe_time(node, self.now);
        let process = self.nodes[node].running_mut();
        if let Some(health) = &mut process.liveness.health {
            health.was_answered = true;
            let applied = process.newest.0 as u64;
            health.presence.on_response(response, applied, now);
        }
    }

    /// How a running broker presents itself now.
    pub(crate) fn stance(&mut self, node: usize) -> Stance {
        let now = self.probe_time(node, self.now);
        let process = self.nodes[node].running_mut();
        let Some(health) = &mut process.liveness.health else {
            return PRESENT;
        };
        // The same lease by the clock of the probes.
        let scaled = |moment: Moment| Moment::from_millis(moment.millis() * health.speed);
        let mut lease = LeaseState::default();
        lease.change(LeaseChange::ValidUntil(scaled(
            process.liveness.lease.session_end(),
        )));
        lease.on_granted(scaled(process.liveness.lease.valid_until()), 0);
        lease.watch(true);
        let facts = Facts {
            applied: process.newest.0 as u64,
            published: process.newest.0 as u64,
            lease: &lease,
            outlook: &health.outlook,
        };
        let stance = health.presence.stance(facts, now);
        if std::mem::replace(&mut health.stance, stance) != stance {
            self.note(format_args!("{node} takes the {stance:?}"));
        }
        stance
    }

    /// Whether new metadata has had the time to get from the leader onto the disk of a broker.
    pub(crate) fn has_stored_metadata(&mut self, leader: usize, node: usize) -> bool {
        let (now, takes_ms) = (self.now, self.ailments.storing_ms(leader, node));
        let Some(health) = self.health_mut(node) else {
            return true;
        };
        let is_stored = now >= *health.storing_since.get_or_insert(now) + takes_ms;
        if is_stored {
            health.storing_since = None;
        }
        is_stored
    }

    /// The outlook and the latest stance of every broker that has probes.
    pub(crate) fn describe_health(&self) -> String {
        let mut text = String::new();
        for node in 0..self.nodes.len() {
            if let Some(health) = self.health(node) {
                let (outlook, stance) = (describe(&health.outlook), health.stance);
                let _ = write!(text, "broker {node} is {outlook}, {stance:?}; ");
            }
        }
        text
    }

    // ---- wrong conditions ----

    fn add_wrong_conditions(&mut self, node: usize, view: &mut HealthView) {
        if !self.is_faulty
            || !self
                .plan
                .health
                .is_some_and(|plan| plan.has_wrong_conditions)
        {
            return;
        }
        if self.now >= self.wrong_conditions.until {
            if !self.ailments.dice.one_in(6 * self.nodes.len() as u64) {
                return;
            }
            self.draw_wrong_conditions();
        }
        let wrong = &self.wrong_conditions;
        if wrong.believers.contains(&node) {
            for (of, condition) in wrong.view.troubled_disks() {
                view.set_disk(of, condition);
            }
            for (from, to, condition) in wrong.view.troubled_calls() {
                view.set_calls(from, to, condition);
            }
        }
    }

    /// Accuses the disk or some links of a broker, often for long enough that the controller replaces it as a leader.
    fn draw_wrong_conditions(&mut self) {
        let (nodes, dice) = (self.nodes.len(), &mut self.ailments.dice);
        let accused = dice.below(nodes as u64) as usize;
        let conditions = [Condition::Held, Condition::Slow, Condition::Down];
        let condition = conditions[dice.below(5).min(2) as usize];
        let mut view = HealthView::default();
        if dice.one_in(3) {
            view.set_disk(node_id(accused), condition);
        } else {
            for other in (0..nodes).filter(|other| *other != accused && !dice.one_in(4)) {
                view.set_calls(node_id(other), node_id(accused), condition);
            }
        }
        let believers: Vec<usize> = (0..nodes).filter(|_| !dice.one_in(4)).collect();
        let length = 100 + dice.below(1700);
        self.note(format_args!(
            "{believers:?} accuse {accused} wrongly for {length}"
        ));
        self.wrong_conditions = WrongConditions {
            view,
            believers,
            until: self.now + length,
        };
    }
}

/// An outlook with the numbers that brokers have in the trace.
fn describe(outlook: &Outlook) -> String {
    let ill = if outlook.is_ill { " and ill" } else { "" };
    let mut text = format!("{:?}{ill}", outlook.fitness);
    for (node, condition) in outlook.view.troubled_disks() {
        let _ = write!(text, ", disk {} {condition:?}", number_of(node));
    }
    for (from, to, condition) in outlook.view.troubled_calls() {
        let (from, to) = (number_of(from), number_of(to));
        let _ = write!(text, ", calls {from}->{to} {condition:?}");
    }
    text
}
