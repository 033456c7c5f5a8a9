//! Spreads leaderships over nodes without moving any replica.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The leadership counts of a node. The second one only decides if the first ones are equal.
pub(crate) type LeaderCounts = [u64; 2];

/// Makes the leadership counts of the nodes as even as possible, with few changes of leaders. A leadership can also be
/// passed on over several nodes.
///
/// Nodes are indices into `counts`. `sets` has the replicas of each partition, and `firsts` its leader, which `counts`
/// already includes.
pub(crate) fn even_out(counts: &mut [LeaderCounts], sets: &[Vec<usize>], firsts: &mut [usize]) {
    let mut handovers = Handovers::of(sets, firsts);
    loop {
        let mut givers: Vec<usize> = (0..counts.len()).collect();
        givers.sort_by_key(|node| (std::cmp::Reverse(counts[*node]), *node));
        let path = givers
            .into_iter()
            .find_map(|giver| handovers.path(giver, counts));
        let Some(path) = path else {
            return;
        };
        for step in path.windows(2) {
            let [from, to] = [step[0], step[1]];
            let Some(set) = handovers.hand_over(from, to, sets) else {
                return;
            };
            firsts[set] = to;
        }
        if let (Some(giver), Some(taker)) = (path.first(), path.last()) {
            counts[*giver] = counts[*giver].map(|count| count - 1);
            counts[*taker] = counts[*taker].map(|count| count + 1);
        }
    }
}

/// Whether the counts are more even with one leadership less for `giver` and one more for `taker`. Each such step
/// reduces the sum of the squares of the first counts, or keeps it and reduces that of the second ones, so the search
/// ends.
pub(crate) fn is_fairer(giver: LeaderCounts, taker: LeaderCounts) -> bool {
    giver[0] >= taker[0] + 2 || (giver[0] == taker[0] + 1 && giver[1] >= taker[1] + 2)
}

/// The path on which a search has reached `end`. `before` has the predecessor of each node; the start is its own.
fn path_to(end: usize, before: &BTreeMap<usize, usize>) -> Vec<usize> {
    let back = |node: &usize| Some(before[node]).filter(|previous| previous != node);
    let mut path: Vec<usize> = std::iter::successors(Some(end), back).collect();
    path.reverse();
    path
}

/// The sets that one node leads and another one could lead, by (leader, other).
struct Handovers {
    sets: BTreeMap<(usize, usize), BTreeSet<usize>>,
}

impl Handovers {
    fn of(sets: &[Vec<usize>], firsts: &[usize]) -> Self {
        let mut handovers = Self {
            sets: BTreeMap::new(),
        };
        for (index, (set, first)) in sets.iter().zip(firsts).enumerate() {
            handovers.lead(index, set, *first);
        }
        handovers
    }

    fn lead(&mut self, index: usize, set: &[usize], first: usize) {
        for other in set.iter().filter(|node| **node != first) {
            self.sets.entry((first, *other)).or_default().insert(index);
        }
    }

    fn hand_over(&mut self, from: usize, to: usize, sets: &[Vec<usize>]) -> Option<usize> {
        let index = *self.sets.get(&(from, to))?.first()?;
        for other in sets[index].iter().filter(|node| **node != from) {
            if let Some(led) = self.sets.get_mut(&(from, *other)) {
                led.remove(&index);
            }
        }
        self.lead(index, &sets[index], to);
        Some(index)
    }

    /// The shortest path from a node to one that should lead more.
    fn path(&self, giver: usize, counts: &[LeaderCounts]) -> Option<Vec<usize>> {
        let mut before: BTreeMap<usize, usize> = BTreeMap::from([(giver, giver)]);
        let mut queue = VecDeque::from([giver]);
        while let Some(node) = queue.pop_front() {
            if is_fairer(counts[giver], counts[node]) {
                return Some(path_to(node, &before));
            }
            for ((_, other), led) in self.sets.range((node, 0)..(node + 1, 0)) {
                if !led.is_empty() && !before.contains_key(other) {
                    before.insert(*other, node);
                    queue.push_back(*other);
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts_of(nodes: usize, firsts: &[usize]) -> Vec<LeaderCounts> {
        let mut counts = vec![[0, 0]; nodes];
        for first in firsts {
            counts[*first][0] += 1;
            counts[*first][1] += 1;
        }
        counts
    }

    #[test]
    fn leader_balancing_uses_a_chain_of_transfers_if_no_direct_transfer_reaches_the_idle_broker() {
        // Node 0 can only hand over to node 1, which can hand over to node 2, which leads nothing.
        let sets = vec![vec![0, 1], vec![0, 1], vec![1, 2], vec![1, 2]];
        let mut firsts = vec![0, 0, 1, 1];
        let mut counts = counts_of(3, &firsts);
        even_out(&mut counts, &sets, &mut firsts);
        assert_eq!(counts, counts_of(3, &firsts));
        assert!(counts.iter().all(|count| count[0] <= 2 && count[0] >= 1));
        assert!(sets.iter().zip(&firsts).all(|(set, f)| set.contains(f)));
    }

    #[test]
    fn leader_balancing_breaks_ties_between_nodes_by_a_secondary_leader_count() {
        let sets = vec![vec![0, 1], vec![0, 1]];
        let mut firsts = vec![1, 0];
        even_out(&mut [[1, 1], [1, 1]], &sets, &mut firsts);
        assert_eq!(firsts, [1, 0]);

        let sets = vec![vec![0, 1]];
        let mut firsts = vec![0];
        even_out(&mut [[1, 9], [0, 1]], &sets, &mut firsts);
        assert_eq!(firsts, [1]);
    }
}
