//! The faults that last, between the usual faults of a run and its recovery. `invariants/promise.rs` checks them.

use crate::ailments::{Ailment, HUNG_MS, Harm, Spell};
use crate::client::client_partitions;
use crate::cluster::Cluster;
use crate::invariants::Promise;
use crate::node::{Operation, node_id};
use crate::plan::{LivenessPlan, Trial};

/// The length of a harmless pause, in ms.
const PAUSE_MS: u64 = 500;

/// Three rounds of probes, in ms.
const MEASURING_MS: u64 = 1500;

impl Cluster {
    /// Ends the usual faults, and runs with those that last. Returns whether no invariant was violated.
    pub(crate) fn run_trial(&mut self, plan: LivenessPlan) -> bool {
        self.heal();
        self.is_healing = true;
        let is_ready = plan.trial == Trial::CoreAtOnce
            || (self.settle("the cluster is whole before the trial", Self::is_whole)
                && self.lets_links_be_measured()
                && (!plan.trial.has_roles()
                    || self.settle("the controller leads no partition", Self::has_roles_apart)));
        if !is_ready {
            return false;
        }
        self.is_healing = false;
        let spells = self.spells_of(plan.trial);
        self.note(format_args!("the trial begins: {spells:?}"));
        let mut promise = Promise::new(plan, spells.clone(), self.now);
        let (began, mut next_pause) = (self.now, self.now);
        let mut were_on = vec![false; spells.len()];
        while self.now < began + plan.lasts_ms && !self.oracle.is_broken() {
            let elapsed_ms = self.now - began;
            let are_on: Vec<bool> = spells.iter().map(|one| one.is_on(elapsed_ms)).collect();
            if are_on != were_on {
                let on = spells.iter().filter(|one| one.is_on(elapsed_ms));
                let present: Vec<Ailment> = on.flat_map(|one| one.ailments.clone()).collect();
                self.note(format_args!("the ailments are {present:?}"));
                self.ailments.present = present;
                if are_on.iter().zip(&were_on).any(|(is, was)| *is && !*was) {
                    promise.on_fault(self.now);
                }
                were_on = are_on;
            }
            if plan.trial == Trial::Pauses && self.now >= next_pause {
                next_pause = self.now + 2000 + self.ailments.dice.below(2000);
                self.pause_briefly();
            }
            promise.check(self);
            self.run_until(self.now + self.plan.pace().look_ms);
        }
        self.ailments.present.clear();
        !self.oracle.is_broken()
    }

    /// Whether the cluster has converged, and every broker trusts all links and disks.
    pub(crate) fn is_whole(&mut self) -> bool {
        self.has_converged()
            && (0..self.nodes.len()).all(|node| {
                let view = self.health(node).map(|health| &health.outlook.view);
                view.is_some_and(|view| view.troubled_nodes().next().is_none())
                    && self.has_lease(node)
            })
    }

    /// A link that is slow from its first probe on passes for a long one, so a broker that has just started needs a few rounds.
    fn lets_links_be_measured(&mut self) -> bool {
        self.run_until(self.now + MEASURING_MS);
        self.settle("the cluster stays whole before the trial", Self::is_whole)
    }

    /// The controller, and the leader of the first partition.
    fn roles(&self) -> Option<(usize, usize)> {
        let image = self.quorum.image();
        let key = *client_partitions(image).first()?;
        Some((self.quorum.leader?.node, Self::leader_in(image, key)?))
    }

    /// Whether these are two brokers, in a cluster that is whole. Elects another leader if they are one.
    fn has_roles_apart(&mut self) -> bool {
        let Some((controller, leader)) = self.roles() else {
            return false;
        };
        if controller == leader {
            let key = client_partitions(self.quorum.image())[0];
            let node = node_id((leader + 1) % self.nodes.len());
            self.operate(Operation::Elect { key, node });
        }
        controller != leader && self.is_whole()
    }

    fn spells_of(&mut self, trial: Trial) -> Vec<Spell> {
        let nodes = self.nodes.len();
        let (controller, leader) = self.roles().unwrap_or_default();
        let third = (0..nodes).find(|node| ![controller, leader].contains(node));
        let third = third.unwrap_or_default();
        let cut = |from, to| Ailment::Link(from, to, Harm::NoCalls);
        let dice = &mut self.ailments.dice;
        match trial {
            Trial::Core | Trial::CoreAtOnce => {
                let first = dice.below(nodes as u64) as usize;
                let mut spells = Vec::new();
                for outsider in 0..1 + dice.below(nodes as u64 / 2) as usize {
                    for _ in 0..1 + dice.below(2) {
                        spells.push(Spell::drawn(dice, (first + outsider) % nodes, nodes));
                    }
                }
                spells
            }
            Trial::SlowDisks => {
                let sync_ms = 150 + dice.below(2400);
                let slow = |node| Spell::steady(node, vec![Ailment::Disk(node, sync_ms)]);
                (0..nodes).map(slow).collect()
            }
            Trial::Pauses => Vec::new(),
            Trial::DeafController => {
                let cuts = vec![cut(leader, controller), cut(third, controller)];
                vec![Spell::steady(controller, cuts)]
            }
            Trial::DeafLeader => vec![Spell::steady(leader, vec![cut(controller, leader)])],
            Trial::HungLeader => vec![Spell::steady(leader, vec![Ailment::Disk(leader, HUNG_MS)])],
            Trial::CutFollower | Trial::FlappingFollower => vec![Spell {
                // It works for longer than the first hold, and not as long as the second.
                rhythm: (trial == Trial::FlappingFollower).then_some((4500, 6000)),
                ..Spell::steady(third, vec![cut(leader, third), cut(third, leader)])
            }],
        }
    }

    /// Suspends one broker, or all of them.
    fn pause_briefly(&mut self) {
        let nodes = self.nodes.len();
        let chosen = self.ailments.dice.below(nodes as u64 + 1) as usize;
        for node in (0..nodes).filter(|node| chosen == *node || chosen == nodes) {
            self.pause(node, PAUSE_MS);
        }
    }
}
