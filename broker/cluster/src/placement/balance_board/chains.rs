//! Evens out the replicas or the leaders: a node passes one to a node that has at least two fewer, if need be over others.
//!
//! The search works in rounds. In a round, it goes once through the partitions of a node for each node that might take one,
//! and never looks back. A move can make an earlier partition movable, so rounds repeat until one changes nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::{iter, mem};

use super::{Board, Role};

/// Once a replica is found that can move, the search examines at most this many more for one that also suits the leader
/// counts.
const PREFERENCE_SEARCH_MAX: usize = 64;

#[derive(Clone, Copy)]
struct Step {
    partition: usize,
    from: usize,
    to: usize,
}

/// One round over the counts of a topic, or over the totals.
struct Round {
    role: Role,
    /// `None`: the totals.
    topic: Option<usize>,
    /// For each pair (from, to) of nodes, the first partition that is not ruled out.
    next: BTreeMap<(usize, usize), usize>,
}

/// The topic in which a detour is, and the count of the node at which it entered that topic. `None`: between two topics.
type Within = Option<(usize, u32)>;

impl Board<'_> {
    /// Evens out each topic, and then the totals as far as no topic becomes less even by it.
    pub(super) fn even(&mut self, role: Role) {
        loop {
            let mut has_changed = false;
            for topic in (0..self.topics.len()).map(Some).chain([None]) {
                let next = BTreeMap::new();
                let mut round = Round { role, topic, next };
                while let Some(steps) = self.chain(&mut round) {
                    if !self.pass_along(role, &steps) {
                        break;
                    }
                    has_changed = true;
                }
            }
            if has_changed {
                continue;
            }
            let detour = self.detour(role);
            if !detour.is_some_and(|steps| self.pass_along(role, &steps)) {
                return;
            }
        }
    }

    /// The steps from a node to one that has at least two fewer. A single step is preferred.
    fn chain(&self, round: &mut Round) -> Option<Vec<Step>> {
        let (role, topic) = (round.role, round.topic);
        let count = |node: usize| self.count(role, topic, node);
        let nodes = self.by_load(role, topic);
        let least = count(*nodes.last()?);
        let givers = &nodes[..nodes.partition_point(|node| count(*node) >= least + 2)];
        for from in givers {
            let takers = nodes.iter().rev();
            for to in takers.take_while(|to| count(*from) >= count(**to) + 2) {
                if let Some(step) = self.step(round, *from, *to) {
                    return Some(vec![step]);
                }
            }
        }
        // What a giver has reached in vain is of no use to the later ones, which have no more than it has.
        let mut is_reached = vec![false; self.nodes.len()];
        for giver in givers {
            if mem::replace(&mut is_reached[*giver], true) {
                continue;
            }
            let mut queue = VecDeque::from([(*giver, Vec::new())]);
            while let Some((from, steps)) = queue.pop_front() {
                if count(*giver) >= count(from) + 2 {
                    return Some(steps);
                }
                for to in nodes.iter().rev() {
                    if !is_reached[*to]
                        && let Some(step) = self.step(round, from, *to)
                    {
                        is_reached[*to] = true;
                        queue.push_back((*to, extended(&steps, step)));
                    }
                }
            }
        }
        None
    }

    /// Chooses the partition to pass from one node to the other. If `from` has more leaderships than `to`, a replica that
    /// leads is preferred, otherwise one that follows.
    fn step(&self, round: &mut Round, from: usize, to: usize) -> Option<Step> {
        let (role, topic) = (round.role, round.topic);
        let all = 0..self.partitions.len();
        let span = topic.map_or(all, |topic| self.topics[topic].span.clone());
        let suits = |partition: usize| {
            let own = Some(self.partitions[partition].topic);
            self.can_pass(role, partition, from, to)
                && (topic.is_some() || self.has_more(role, own, from, to))
        };
        let next = round.next.entry((from, to)).or_insert(span.start);
        let mut held = self.held[from].range(*next..span.end).copied();
        let first = held.find(|partition| suits(*partition));
        *next = first.unwrap_or(span.end);
        let first = first?;
        let with_lead = role == Role::Leader || self.has_more(Role::Leader, topic, from, to);
        let partition = iter::once(first)
            .chain(held.take(PREFERENCE_SEARCH_MAX))
            .find(|partition| self.leads(*partition, from) == with_lead && suits(*partition))
            .unwrap_or(first);
        Some(Step {
            partition,
            from,
            to,
        })
    }

    /// A chain that evens out the totals, and takes several steps in a topic of which one alone would make it less even.
    /// This search costs as much as a round, so it is the last resort.
    fn detour(&self, role: Role) -> Option<Vec<Step>> {
        let total = |node: usize| self.count(role, None, node);
        let nodes = self.by_load(role, None);
        let least = total(*nodes.last()?);
        let mut reached: BTreeSet<(Within, usize)> = BTreeSet::new();
        for giver in nodes.iter().take_while(|node| total(**node) >= least + 2) {
            let mut queue: VecDeque<(Within, usize, Vec<Step>)> = VecDeque::new();
            if reached.insert((None, *giver)) {
                queue.push_back((None, *giver, Vec::new()));
            }
            while let Some((within, from, steps)) = queue.pop_front() {
                let Some((topic, entered_with)) = within else {
                    if total(*giver) >= total(from) + 2 {
                        return Some(steps);
                    }
                    for partition in &self.held[from] {
                        let topic = self.partitions[*partition].topic;
                        let within = Some((topic, self.count(role, Some(topic), from)));
                        if reached.insert((within, from)) {
                            queue.push_back((within, from, steps.clone()));
                        }
                    }
                    continue;
                };
                if self.count(role, Some(topic), from) < entered_with
                    && reached.insert((None, from))
                {
                    queue.push_back((None, from, steps.clone()));
                }
                for to in nodes.iter().copied() {
                    let mut held = self.held[from]
                        .range(self.topics[topic].span.clone())
                        .copied();
                    if let Some(partition) = held.find(|one| self.can_pass(role, *one, from, to))
                        && reached.insert((within, to))
                    {
                        let step = Step {
                            partition,
                            from,
                            to,
                        };
                        queue.push_back((within, to, extended(&steps, step)));
                    }
                }
            }
        }
        None
    }

    /// Takes all steps, or none: an earlier step can take what a later one needs.
    fn pass_along(&mut self, role: Role, steps: &[Step]) -> bool {
        for (done, step) in steps.iter().enumerate() {
            if !self.held[step.from].contains(&step.partition)
                || !self.can_pass(role, step.partition, step.from, step.to)
            {
                for step in steps[..done].iter().rev() {
                    self.pass(role, step.partition, step.to, step.from);
                }
                return false;
            }
            self.pass(role, step.partition, step.from, step.to);
        }
        true
    }
}

fn extended(steps: &[Step], step: Step) -> Vec<Step> {
    steps.iter().copied().chain([step]).collect()
}
