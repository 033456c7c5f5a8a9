//! Evens out bytes: a node gives a large replica, and takes a small one in return.
//!
//! Both replicas are preferred leaders, or neither is. So a swap changes none of the totals, which are even already. Nor
//! does it make a topic less even.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Board, Role};

/// Most swaps in one plan, which bounds the time of the search.
const SWAPS_MAX: usize = 500;

/// Two nodes are even if less than this part of the fuller one's bytes would have to move.
const TOLERATED_PART: u64 = 10;

/// They are also even if fewer bytes than this would have to move.
const TOLERATED_BYTES: u64 = 16 << 20;

/// A swap may copy this many bytes for each byte by which it brings two nodes closer to their shares.
const COPIED_PER_GAIN: u64 = 4;

/// A swap must gain at least this part of the tolerance. Tiny partitions cannot make up for a huge one.
const GAIN_PART_MIN: u64 = 1000;

impl Board<'_> {
    /// Lets each pair of nodes swap, the most uneven pairs first. Returns whether any did.
    pub(super) fn even_bytes(&mut self) -> bool {
        let mut nodes = self.open_nodes();
        nodes.retain(|node| self.nodes[*node].capacity.is_some());
        let mut pairs: Vec<(usize, usize)> = Vec::new();
        for from in &nodes {
            pairs.extend(nodes.iter().map(|to| (*from, *to)));
        }
        let before = self.swaps;
        while self.swaps < SWAPS_MAX {
            let surplus = |at: &usize| self.surplus(pairs[*at].0, pairs[*at].1);
            let Some(at) = (0..pairs.len()).max_by_key(surplus) else {
                break;
            };
            let (from, to) = pairs[at];
            if self.surplus(from, to) == 0 {
                break;
            }
            if let Some((given, taken)) = self.best_swap(from, to) {
                self.shift(given, from, to);
                self.shift(taken, to, from);
                self.swaps += 1;
            } else {
                pairs.swap_remove(at);
            }
        }
        self.swaps > before
    }

    /// The bytes that one node would have to give to the other, so that both use the same part of their disks.
    fn surplus(&self, from: usize, to: usize) -> u64 {
        let [giver, taker] = [&self.nodes[from], &self.nodes[to]];
        let [own, other] = [giver, taker].map(|node| u128::from(node.capacity.unwrap_or(1)));
        let both = u128::from(giver.bytes.saturating_add(taker.bytes));
        // Cannot truncate: at most `both`.
        giver
            .bytes
            .saturating_sub((both * own / (own + other)) as u64)
    }

    /// The partitions to give and to take. Two of the same topic are preferred.
    fn best_swap(&self, from: usize, to: usize) -> Option<(usize, usize)> {
        // A plan goes twice as far as it takes to begin one. Otherwise a few more records would call for the next plan.
        let zeal: u64 = if self.swaps == 0 { 1 } else { 2 };
        let surplus = self.surplus(from, to);
        let tolerance = (self.nodes[from].bytes / TOLERATED_PART).max(TOLERATED_BYTES) / zeal;
        if surplus <= tolerance {
            return None;
        }
        let size = |partition: usize| self.partitions[partition].size;
        let mut smallest: BTreeMap<Kind, usize> = BTreeMap::new();
        for taken in self.movable(to, from) {
            for kind in self.kinds(taken, to, from) {
                let known = smallest.entry(kind).or_insert(taken);
                if size(taken) < size(*known) {
                    *known = taken;
                }
            }
        }
        let mut best = None;
        for given in self.movable(from, to) {
            for kind in self.kinds(given, from, to) {
                let Some(taken) = smallest.get(&kind).copied() else {
                    continue;
                };
                let shifted = size(given).saturating_sub(size(taken));
                let gain = surplus.saturating_sub(surplus.abs_diff(shifted));
                let copied = size(given).saturating_add(size(taken));
                if gain > tolerance / GAIN_PART_MIN && gain >= copied / (COPIED_PER_GAIN * zeal) {
                    let rank = (kind.topic.is_some(), gain, Reverse(copied));
                    best = Option::max(best, Some((rank, given, taken)));
                }
            }
        }
        best.map(|(_, given, taken)| (given, taken))
    }

    fn movable(&self, from: usize, to: usize) -> Vec<usize> {
        let held = self.held[from].iter().copied();
        held.filter(|partition| self.can_go(*partition, from, to))
            .collect()
    }

    /// A replica is swapped for one of another topic only if its own topic stays as even without it.
    fn kinds(&self, partition: usize, from: usize, to: usize) -> Vec<Kind> {
        let topic = Some(self.partitions[partition].topic);
        let leads = self.leads(partition, from);
        let mut kinds = vec![Kind { leads, topic }];
        if self.has_more(Role::Replica, topic, from, to)
            && (!leads || self.has_more(Role::Leader, topic, from, to))
        {
            kinds.push(Kind { leads, topic: None });
        }
        kinds
    }
}

/// Replicas of the same kind can be swapped.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    /// Whether the replica is the preferred leader.
    leads: bool,
    /// `None`: any topic.
    topic: Option<usize>,
}
