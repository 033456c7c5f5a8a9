//! Shares for members that read different topics.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::readers::Readers;
use super::{Board, NOBODY};

/// So many members with the fewest partitions are compared to find one in a rack with a replica.
const COMPARED_MAX: usize = 64;

/// Levelling ends after this many steps, each of a few nanoseconds. Only thousands of members with very different subscriptions
/// need more, and keep some imbalance.
const STEPS_MAX: usize = 10_000_000;

/// Gives every free partition to one of its readers with the fewest partitions. Then no partition could move to a reader that
/// has at least two fewer than its owner.
pub(super) fn share_where_possible(board: &mut Board<'_>) {
    let readers = Readers::new(board.situation);
    // Topics with few readers leave the least choice.
    let mut topics: Vec<usize> = (0..board.situation.topics.len()).collect();
    topics.sort_by_cached_key(|topic| readers.count(*topic));
    let mut sharing = Sharing::new(board, readers);
    for topic in &topics {
        sharing.give_free(*topic);
    }
    let mut steps = 0;
    loop {
        let mut moved = 0;
        for topic in &topics {
            if steps > STEPS_MAX {
                return;
            }
            moved += sharing.level(*topic, &mut steps);
        }
        if moved == 0 {
            return;
        }
    }
}

/// A number of partitions, and a member that has so many.
type Load = (usize, usize);

fn least(members: &BTreeSet<Load>) -> usize {
    members.first().map_or(usize::MAX, |(load, _)| *load)
}

/// An assignment in which the members of each selection are sorted by their loads.
#[derive(Debug)]
struct Sharing<'b, 'a> {
    board: &'b mut Board<'a>,
    readers: Readers,
    /// The members of each selection.
    by_load: Vec<BTreeSet<Load>>,
    /// The lowest load in each selection. It follows from `by_load`, and is much faster to look at.
    least: Vec<usize>,
    /// The topic whose partitions are given away.
    topic: usize,
    /// The member with the lowest load in each selection that has the topic, with the selection.
    lowest: BTreeSet<(Load, usize)>,
}

impl<'b, 'a> Sharing<'b, 'a> {
    fn new(board: &'b mut Board<'a>, readers: Readers) -> Self {
        let mut by_load = vec![Vec::new(); board.situation.selections.len()];
        for (member, reader) in board.situation.members.iter().enumerate() {
            for selection in reader.selected.iter().flatten() {
                by_load[*selection].push((board.loads[member], member));
            }
        }
        let by_load: Vec<BTreeSet<Load>> = by_load.into_iter().map(BTreeSet::from_iter).collect();
        Self {
            board,
            readers,
            least: by_load.iter().map(least).collect(),
            by_load,
            topic: 0,
            lowest: BTreeSet::new(),
        }
    }

    fn begin(&mut self, topic: usize) {
        self.topic = topic;
        let selections = self.readers.selections(topic).iter();
        let lowest = selections
            .filter_map(|selection| Some((*self.by_load[*selection].first()?, *selection)));
        self.lowest = lowest.collect();
    }

    fn is_free(&self, partition: usize) -> bool {
        self.board.owners[partition] == NOBODY
    }

    fn give_free(&mut self, topic: usize) {
        let partitions = self.board.starts[topic]..self.board.starts[topic + 1];
        if !partitions.clone().any(|one| self.is_free(one)) {
            return;
        }
        self.begin(topic);
        for partition in partitions {
            if !self.is_free(partition) {
                continue;
            }
            let Some(((load, first), _)) = self.lowest.first().copied() else {
                return;
            };
            // Among equals, one that is near.
            let near = self.near(partition, load);
            self.give(partition, near.unwrap_or(first));
        }
    }

    /// A reader with this load, the lowest one, in a rack with a replica of the partition.
    fn near(&self, partition: usize, load: usize) -> Option<usize> {
        if self.board.situation.racks.is_empty() {
            return None;
        }
        let end = (load + 1, 0);
        let selections = self.lowest.range(..(end, 0));
        let equals = selections.flat_map(|(_, selection)| self.by_load[*selection].range(..end));
        let equals = equals.take(COMPARED_MAX).map(|(_, member)| *member);
        equals
            .filter(|member| self.board.is_near(partition, *member))
            .min()
    }

    /// Moves partitions of a topic from its readers with the most partitions to those with the fewest. Returns how many.
    fn level(&mut self, topic: usize, steps: &mut usize) -> usize {
        let partitions = self.board.starts[topic]..self.board.starts[topic + 1];
        let selections = self.readers.selections(topic).iter();
        *steps += 1 + partitions.len() + selections.len();
        let Some(fewest) = selections.map(|selection| self.least[*selection]).min() else {
            return 0;
        };
        let mut held = BTreeMap::<usize, Vec<usize>>::new();
        for partition in partitions {
            let owner = self.board.owners[partition] as usize;
            if self.board.loads[owner] >= fewest + 2 {
                held.entry(owner).or_default().push(partition);
            }
        }
        if held.is_empty() {
            return 0;
        }
        self.begin(topic);
        let load = |member: &usize| (self.board.loads[*member], *member);
        let mut givers: BinaryHeap<Load> = held.keys().map(load).collect();
        let mut moved = 0;
        while let Some((most, giver)) = givers.pop()
            && let Some(((fewest, taker), _)) = self.lowest.first().copied()
            && most >= fewest + 2
        {
            if let Some(partition) = held.get_mut(&giver).and_then(Vec::pop) {
                self.give(partition, taker);
                givers.push((most - 1, giver));
                moved += 1;
            }
        }
        // Each move changes a few sorted sets.
        *steps += 50 * moved;
        moved
    }

    /// Gives a partition of the topic to a member.
    fn give(&mut self, partition: usize, to: usize) {
        let from = self.board.owners[partition];
        let from = (from != NOBODY).then_some(from as usize);
        for member in from.into_iter().chain([to]) {
            self.sort(member, |members, load| members.remove(&load));
        }
        self.board.give(partition, to);
        for member in from.into_iter().chain([to]) {
            self.sort(member, BTreeSet::insert);
        }
    }

    /// Adds a member to the sorted members of its selections, or removes it.
    fn sort(&mut self, member: usize, change: impl Fn(&mut BTreeSet<Load>, Load) -> bool) {
        let situation = self.board.situation;
        for selection in situation.members[member].selected.iter().flatten() {
            let members = &mut self.by_load[*selection];
            let before = members.first().copied();
            change(members, (self.board.loads[member], member));
            let after = members.first().copied();
            let has_topic = || {
                situation.selections[*selection]
                    .binary_search(&self.topic)
                    .is_ok()
            };
            self.least[*selection] = least(members);
            if before != after && has_topic() {
                if let Some(before) = before {
                    self.lowest.remove(&(before, *selection));
                }
                self.lowest.extend(after.map(|after| (after, *selection)));
            }
        }
    }
}
