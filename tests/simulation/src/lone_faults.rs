//! One fault at a time in a calm network, and R30: the limits on its effect.
//!
//! - A dead broker is fenced within 3/2 of the failover timeout, counted from the election if it was the controller.
//! - No running broker is fenced early.
//! - No lease lapses, unless all brokers stand still: neither in a short pause, nor while there is no controller.

use highwater_cluster::liveness::peer_lease::{Incarnation, ROUNDS_PER_TIMEOUT};

use crate::cluster::Cluster;
use crate::controller::SUCCESSION_MS;
use crate::node::{node_id, number_of};
use crate::schedule::Event;

/// What is expected of the present fault. All times are in ms.
#[derive(Debug, Default)]
pub(crate) struct LoneFaults {
    /// The next fault comes no sooner.
    next_ms: u64,
    /// No lease may lapse before this time.
    steady_until: u64,
    /// A broker that is dead, and the time by which it must be fenced.
    dead: Option<(usize, u64)>,
}

impl Cluster {
    /// Causes a fault if the last one is a session ago, and all brokers have been serving for a while.
    pub(crate) fn strike_alone(&mut self, node: usize) {
        let Some(timeout_ms) = self.plan.failover_ms(node) else {
            return;
        };
        let (now, session_ms) = (self.now, self.plan.session_ms);
        if !self.all_active() || !(0..self.nodes.len()).all(|node| self.has_lease(node)) {
            self.lone.next_ms = self.lone.next_ms.max(now + timeout_ms);
        }
        let Some(controller) = self.quorum.leader.filter(|_| now >= self.lone.next_ms) else {
            return;
        };
        self.lone.steady_until = now + session_ms;
        let length = match self.dice.below(5) {
            0 | 1 => {
                let election_ms = match node == controller.node {
                    true => SUCCESSION_MS,
                    false => 0,
                };
                self.lone.dead = Some((node, now + election_ms + timeout_ms * 3 / 2));
                self.kill_for_a_session(node)
            }
            2 => {
                self.quorum.frozen_until = now + session_ms;
                self.kill_for_a_session(controller.node)
            }
            3 => {
                let length = timeout_ms * 5 / 12;
                self.pause(node, length);
                length
            }
            _ => {
                self.lone.steady_until = 0;
                self.stall(timeout_ms)
            }
        };
        self.lone.next_ms = now + length + session_ms;
    }

    /// Returns the time until the broker starts again.
    fn kill_for_a_session(&mut self, node: usize) -> u64 {
        let length = self.plan.session_ms;
        self.note(format_args!("{node} dies for {length}"));
        self.nodes[node].process = None;
        self.nodes[node].disk.restart();
        self.schedule.at(self.now + length, Event::Start(node));
        length
    }

    /// The machine of all brokers stands still for more than the timeout. They wake within one round of pings, and
    /// without an election, which would hide the silence from the controller. Returns the time until all are awake.
    fn stall(&mut self, timeout_ms: u64) -> u64 {
        let length = timeout_ms + self.dice.below(timeout_ms / 3);
        let round_ms = timeout_ms / ROUNDS_PER_TIMEOUT;
        for node in 0..self.nodes.len() {
            let later_ms = self.dice.below(round_ms);
            self.pause(node, length + later_ms);
        }
        self.quorum.frozen_until = self.now + length + round_ms;
        length + round_ms
    }

    /// Checks the effect of the present fault.
    pub(crate) fn look_at_lone_fault(&mut self) {
        let now = self.now;
        if !self.is_faulty || now >= self.lone.steady_until {
            return;
        }
        if let Some((node, _)) = self.lone.dead.take_if(|(_, by_ms)| now >= *by_ms) {
            let broker = self.quorum.image().broker(node_id(node));
            if broker.is_some_and(|broker| !broker.fenced) {
                let what = format!("broker {node} is dead and still not fenced");
                self.oracle.broken("R30", what);
            }
        }
        for node in 0..self.nodes.len() {
            let process = self.nodes[node].process.as_ref();
            let has_session = process
                .is_some_and(|process| self.moment(node) < process.liveness.lease.session_end());
            if has_session && !self.has_lease(node) {
                let what = format!("the lease of broker {node} has lapsed");
                self.oracle.broken("R30", what);
            }
        }
    }

    /// Checks an incarnation that is fenced early.
    pub(crate) fn check_no_false_alarm(&mut self, (id, epoch): Incarnation) {
        let node = number_of(id);
        if self.plan.has_lone_faults() && self.nodes[node].broker_epoch() == Some(epoch) {
            let what = format!("broker {node} is running and is fenced early");
            self.oracle.broken("R30", what);
        }
    }
}
