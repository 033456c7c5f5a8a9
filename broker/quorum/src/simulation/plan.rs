//! The phases of a run.
//!
//! 1. Three to five nodes form a quorum.
//! 2. Faults come and go, anywhere. Only safety is checked.
//! 3. A majority, the *core*, becomes sound, and the faults of the others last. Changes must be committed again.
//! 4. All faults end. Every node must catch up, and have every acknowledged change.

mod scenarios;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::liveness::health::Fitness;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{RaftLogId, RaftProbeRequest};

use super::network::LinkFault;
use super::node::Node;
use super::world::World;
use super::{Stop, TIMEOUT};
use crate::SNAPSHOT_ENTRIES;

/// The longest time without a commit while a majority is sound. It covers the wait of a voter without a proof, the term
/// of an unfit leader, and some split votes.
const VACANCY_MAX: Duration = TIMEOUT.saturating_mul(20);

/// A leader that lasts for this long is not being deposed again and again.
const STEADY: Duration = TIMEOUT.saturating_mul(3);

struct Plan {
    world: World,
    /// Every set of voters that was asked for, and so may be in force.
    voter_sets: Vec<BTreeSet<u32>>,
    changes_voters: bool,
    /// The only node whose disk may lose what it has synced.
    wrong_disk: Option<u32>,
    /// The last entry of the first phase. A disk that returns to a time before that is outside the promise.
    formed: u64,
}

/// The events and the outcome of a seed.
pub(super) fn run(seed: u64) -> (Vec<String>, Result<(), Stop>) {
    let mut plan = Plan::new(seed);
    let outcome = plan.run();
    (plan.world.events, outcome)
}

fn node_ids(ids: &BTreeSet<u32>) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

impl Plan {
    fn new(seed: u64) -> Self {
        let mut world = World::new(seed);
        let random = &mut world.random;
        let (nodes, voters) = random.choice([(3, 3), (3, 3), (4, 3), (5, 5)]).unwrap();
        let snapshot_entries = random
            .choice([10, SNAPSHOT_ENTRIES, SNAPSHOT_ENTRIES])
            .unwrap();
        for id in 1..=nodes {
            world
                .nodes
                .insert(id, Node::new(id, snapshot_entries, random.fork()));
        }
        Self {
            voter_sets: vec![(1..=voters).collect()],
            changes_voters: nodes > 3 && random.bool(),
            wrong_disk: random.bool().then(|| random.u32(1..=voters)),
            formed: 0,
            world,
        }
    }

    fn run(&mut self) -> Result<(), Stop> {
        self.form()?;
        for _ in 0..self.world.random.u8(5..40) {
            self.disturb()?;
            let pause = self.some_time();
            self.world.pass(pause)?;
        }
        self.keep_core_sound()?;
        self.recover()
    }

    fn form(&mut self) -> Result<(), Stop> {
        let (ids, voters) = (self.world.ids(), node_ids(&self.voter_sets[0]));
        for id in &ids {
            self.mend(*id)?;
        }
        let founder = self.world.nodes[&1].process.as_ref().unwrap();
        let (quorum, count) = (Arc::clone(&founder.quorum), voters.len());
        founder.runtime.spawn(async move {
            quorum.form("host", 1).await.unwrap();
            quorum
                .watch_leadership()
                .wait_for(Option::is_some)
                .await
                .unwrap();
            for id in ids {
                quorum
                    .add_learner(NodeId::new(id), "host", 1)
                    .await
                    .unwrap();
            }
            while quorum.set_voters(&voters).await.is_err() {
                tokio::time::sleep(TIMEOUT / 10).await;
            }
        });
        self.world
            .until("the quorum is formed", VACANCY_MAX, |world| {
                let mut quorums = world.processes().map(|(_, process)| &process.quorum);
                quorums
                    .all(|one| one.settled_voters() == Some(count) && one.are_members_committed())
            })?;
        self.formed = self.world.leader().unwrap().1.quorum.applied().index;
        Ok(())
    }

    /// Short times hit the middle of an election or a commit, and long ones let the timers run out.
    fn some_time(&mut self) -> Duration {
        let most = self.world.random.choice([60, 600, 3000]).unwrap();
        Duration::from_millis(self.world.random.u64(..most))
    }

    /// Often the leader.
    fn some_node(&mut self) -> u32 {
        let (ids, leader) = (self.world.ids(), self.world.leader().map(|(id, _)| id));
        let random = &mut self.world.random;
        leader
            .filter(|_| random.u8(..3) == 0)
            .or_else(|| random.choice(ids))
            .unwrap()
    }

    fn disturb(&mut self) -> Result<(), Stop> {
        let id = self.some_node();
        match self.world.random.u8(..16) {
            0..=2 => self.spoil_links(id),
            3..=5 => self.spoil_machine(id),
            6 => {
                self.spoil_machine(id);
                self.mend(id)?;
            }
            7 | 8 => self.spoil_disk()?,
            9 => self.change_voters(),
            10..=13 => {
                self.mend(id)?;
                self.mend_links(|link| link.contains(&id));
            }
            _ => self.mend_all(&self.world.ids())?,
        }
        Ok(())
    }

    /// Spoils the calls of a node, the calls to it, both, or some of them.
    fn spoil_links(&mut self, id: u32) {
        use LinkFault::{Cut, LosesResponses, Lossy, Slow};
        let slow = Slow(self.some_time());
        let fault = self
            .world
            .random
            .choice([Cut, Cut, Cut, LosesResponses, Lossy, slow])
            .unwrap();
        let mut links = Vec::new();
        for other in self.world.ids().into_iter().filter(|other| *other != id) {
            links.extend([(id, other), (other, id)]);
        }
        match self.world.random.u8(..5) {
            0 => links.retain(|(caller, _)| *caller == id),
            1 => links.retain(|(_, callee)| *callee == id),
            2 => {}
            _ => links.retain(|_| self.world.random.bool()),
        }
        self.world
            .note(format_args!("the links {links:?} are {fault:?}"));
        self.world
            .network
            .faults
            .extend(links.into_iter().map(|link| (link, fault)));
    }

    fn spoil_machine(&mut self, id: u32) {
        let (kind, time) = (self.world.random.u8(..7), self.some_time());
        let node = self.world.node(id);
        let Some(process) = &mut node.process else {
            return;
        };
        let event = match kind {
            0 | 1 => {
                node.crash();
                "crashes".to_owned()
            }
            2 => {
                *node.machine.write_time.lock() = Duration::ZERO;
                node.stop();
                "stops".to_owned()
            }
            3 => {
                process.is_paused = true;
                "is paused".to_owned()
            }
            4 => {
                process.quorum.set_fitness(Fitness::Unfit);
                "is judged unfit".to_owned()
            }
            5 => {
                *node.machine.write_time.lock() = time;
                format!("takes {time:?} for a write")
            }
            _ => {
                *node.machine.write_time.lock() = Duration::MAX;
                "has a hung disk".to_owned()
            }
        };
        self.world.note(format_args!("node {id} {event}"));
    }

    /// The wrong disk loses entries. The leader often goes away at that moment, with what may be their only other copy.
    fn spoil_disk(&mut self) -> Result<(), Stop> {
        let Some(id) = self.wrong_disk else {
            return Ok(());
        };
        let (floor, world) = (self.floor_for(id), &mut self.world);
        let (count, leaves_trace) = (world.random.u64(1..10), world.random.bool());
        if let Some(floor) = floor.filter(|_| world.random.bool()) {
            world.node(id).lose_everything(&floor);
            world.note(format_args!("node {id} rejoins with {floor:?}"));
        } else {
            world
                .node(id)
                .lose_entries(count, self.formed, leaves_trace);
            world.note_loss();
            world.note(format_args!("node {id} loses up to {count} entries"));
        }
        world.wrong = Some(id);
        let leader = world.leader().map(|(leader, _)| leader);
        let Some(leader) = leader.filter(|_| world.random.bool()) else {
            return self.mend(id);
        };
        world.node(leader).crash();
        world.note(format_args!("node {leader} crashes"));
        let mut others = world.ids();
        others.retain(|other| *other != leader);
        self.mend_all(&others)
    }

    /// The floor that `highwater quorum rejoin` would find: the last entry of a leader that a majority follows without `id`.
    fn floor_for(&self, id: u32) -> Option<RaftLogId> {
        let (leader, process) = self.world.leader().filter(|(leader, _)| *leader != id)?;
        let last = crate::wire::log_id_out(process.quorum.log.last_id()?);
        let (voters, _) = process.quorum.members();
        let following = self.world.processes().filter(|(other, process)| {
            let (target, from) = (NodeId::new(*other), NodeId::new(id));
            let response = process.runtime.look(|| {
                process
                    .quorum
                    .on_probe(&RaftProbeRequest { target, from })
                    .unwrap()
            });
            let follows =
                (response.term, response.leader) == (last.term, Some(NodeId::new(leader)));
            follows && *other != id && !process.is_paused && voters.contains(&target)
        });
        (following.count() * 2 > voters.len()).then_some(last)
    }

    fn change_voters(&mut self) {
        let mut ids = self.world.ids();
        self.world.random.shuffle(&mut ids);
        if ids.len() == 4 || self.world.random.bool() {
            ids.truncate(3);
        }
        let Some((_, leader)) = self.world.leader().filter(|_| self.changes_voters) else {
            return;
        };
        let ids = BTreeSet::from_iter(ids);
        let (quorum, voters) = (Arc::clone(&leader.quorum), node_ids(&ids));
        leader
            .runtime
            .spawn(async move { drop(quorum.set_voters(&voters).await) });
        self.world
            .note(format_args!("the voters are to be {ids:?}"));
        self.voter_sets.push(ids);
    }

    /// Ends the faults of a machine.
    fn mend(&mut self, id: u32) -> Result<(), Stop> {
        let node = self.world.node(id);
        *node.machine.write_time.lock() = Duration::ZERO;
        if let Some(process) = &mut node.process {
            process.is_paused = false;
            process.quorum.set_fitness(Fitness::Fit);
            self.world.note(format_args!("node {id} is sound"));
        } else {
            let trust = node.start()?;
            self.world
                .note(format_args!("node {id} starts as {trust:?}"));
        }
        Ok(())
    }

    fn mend_links(&mut self, is_chosen: impl Fn([u32; 2]) -> bool) {
        let faults = &mut self.world.network.faults;
        faults.retain(|link, _| !is_chosen((*link).into()));
        let event = format!("the faulty links are {faults:?}");
        self.world.note(event);
    }

    /// Ends the faults of these machines, and of the links between them.
    fn mend_all(&mut self, ids: &[u32]) -> Result<(), Stop> {
        self.mend_links(|link| link.iter().all(|id| ids.contains(id)));
        ids.iter().try_for_each(|id| self.mend(*id))
    }

    fn keep_core_sound(&mut self) -> Result<(), Stop> {
        let mut core = self.world.ids();
        for _ in 0..4 {
            let id = self.some_node();
            let rest = Vec::from_iter(core.iter().copied().filter(|other| *other != id));
            if self.is_sound_majority(&rest) {
                core = rest;
                if self.world.random.u8(..3) == 0 {
                    self.spoil_machine(id);
                } else {
                    self.spoil_links(id);
                }
            }
        }
        self.world.note(format_args!("the core is {core:?}"));
        self.mend_all(&core)?;
        // A running broker finds itself unfit if its link or disk is slow, and the quorum relies on it.
        let marks_unfit = self.is_anything_slow() || self.world.random.bool();
        for (id, process) in self.world.processes() {
            if marks_unfit && !core.contains(&id) {
                process.quorum.set_fitness(Fitness::Unfit);
            }
        }
        // A leader that has just lost its majority goes on deciding for two timeouts.
        let settled = self.world.now + STEADY;
        self.world.until(
            "a sound majority commits under a steady leader",
            VACANCY_MAX + STEADY,
            |world| {
                let (at, by) = world.acknowledged;
                at == world.now
                    && at > settled
                    && world.steady_for() >= STEADY
                    && (!marks_unfit || core.contains(&by))
            },
        )
    }

    /// A node whose disk has lost entries is not sound before it has caught up.
    fn is_sound_majority(&self, ids: &[u32]) -> bool {
        let is_sound = |id: &&u32| {
            let process = self.world.nodes[*id].process.as_ref();
            self.world.wrong != Some(**id) || process.is_some_and(|one| one.wait_left().is_none())
        };
        let sound: BTreeSet<u32> = ids.iter().filter(is_sound).copied().collect();
        let mut sets = self.voter_sets.iter();
        sets.all(|voters| voters.intersection(&sound).count() * 2 > voters.len())
    }

    fn is_anything_slow(&self) -> bool {
        let (mut links, mut nodes) = (
            self.world.network.faults.values(),
            self.world.nodes.values(),
        );
        links.any(|fault| matches!(fault, LinkFault::Slow(_) | LinkFault::Lossy))
            || nodes.any(|node| !node.machine.write_time.lock().is_zero())
    }

    fn recover(&mut self) -> Result<(), Stop> {
        self.mend_all(&self.world.ids())?;
        let committed = self.world.checker.committed();
        self.world
            .until("all nodes have caught up", VACANCY_MAX, |world| {
                let mut all = world.processes().map(|(_, process)| process);
                all.all(|one| one.quorum.applied().index > committed && one.wait_left().is_none())
            })?;
        for (id, process) in self.world.processes() {
            let checked = self.world.checker.check_image(&process.quorum.applied());
            checked.map_err(|what| Stop::Violation(format!("node {id} {what}")))?;
        }
        Ok(())
    }
}
