//! The assignor `uniform`: every member gets the same number of partitions, and as few partitions as possible move.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use highwater_protocol::group_record::TopicPartition;

use super::uneven::share_where_possible;
use super::{Board, NOBODY, Reader, Situation};

/// Members keep what they have, up to their share. The other partitions go to members in a rack with a replica, and then
/// to whoever has the fewest. A partition never moves because of a rack alone.
pub(in super::super) fn uniform(situation: &Situation<'_>) -> Vec<Vec<TopicPartition>> {
    let mut board = Board::new(situation);
    for (member, reader) in situation.members.iter().enumerate() {
        for at in reader.present {
            let number = board.number(*at, reader);
            if let Some(partition) = number.filter(|number| board.owners[*number] == NOBODY) {
                board.give(partition, member);
            }
        }
    }
    if all_read_the_same(situation) {
        share_equally(&mut board);
    } else {
        share_where_possible(&mut board);
    }
    board.finish()
}

/// Whether all members read all topics. `false` also if that follows only from a combination of different selections.
fn all_read_the_same(situation: &Situation<'_>) -> bool {
    let topics = situation.topics.len();
    let Some(first) = situation.members.first() else {
        return false;
    };
    let has_all = |reader: &Reader<'_>| {
        let mut selected = reader.selected.iter().flatten();
        selected.any(|selection| situation.selections[*selection].len() == topics)
    };
    let mut members = situation.members.iter();
    members.all(|reader| reader.selected == first.selected || has_all(reader))
        && (0..topics).all(|topic| situation.reads(first, topic))
}

/// All members read the same topics: their shares differ by one partition at most.
fn share_equally(board: &mut Board<'_>) {
    let members = board.loads.len();
    let share = board.owners.len() / members;
    // So many members get one more. Those that have more anyway come first, so that fewer partitions move.
    let mut extra = board.owners.len() % members;
    let mut surplus = vec![0_usize; members];
    for (member, load) in board.loads.iter().enumerate() {
        let keeps_extra = *load > share && extra > 0;
        extra -= usize::from(keeps_extra);
        surplus[member] = load.saturating_sub(share + usize::from(keeps_extra));
    }
    // Partitions without a replica in the member's rack go first.
    for spare_near in [true, false] {
        for partition in (0..board.owners.len()).rev() {
            let owner = board.owners[partition] as usize;
            let may_go = surplus.get(owner).is_some_and(|surplus| *surplus > 0);
            if may_go && !(spare_near && board.is_near(partition, owner)) {
                board.owners[partition] = NOBODY;
                board.loads[owner] -= 1;
                surplus[owner] -= 1;
            }
        }
    }

    // All members, and those of each rack.
    let mut waiting = Queue::default();
    let mut by_rack = BTreeMap::<u64, Queue>::new();
    let has_racks = !board.situation.racks.is_empty();
    for (member, load) in board.loads.iter().enumerate() {
        waiting.add(*load, member);
        if has_racks {
            let rack = board.situation.members[member].rack;
            by_rack.entry(rack).or_default().add(*load, member);
        }
    }
    for only_near in [true, false] {
        if only_near && !has_racks {
            continue;
        }
        for partition in 0..board.owners.len() {
            if board.owners[partition] != NOBODY {
                continue;
            }
            let next = if only_near {
                let racks = board.situation.racks[partition];
                let near = by_rack.iter_mut().filter(|(rack, _)| racks & **rack != 0);
                near.filter_map(|(_, queue)| queue.first(&board.loads))
                    .min()
            } else {
                waiting.first(&board.loads)
            };
            let has_capacity = |(load, _): &(usize, usize)| *load < share + usize::from(extra > 0);
            let Some((load, member)) = next.filter(has_capacity) else {
                continue;
            };
            extra -= usize::from(load == share);
            board.give(partition, member);
            waiting.add(load + 1, member);
            if let Some(queue) = by_rack.get_mut(&board.situation.members[member].rack) {
                queue.add(load + 1, member);
            }
        }
    }
}

/// Members, those with the fewest partitions first.
#[derive(Debug, Default)]
struct Queue(BinaryHeap<Reverse<(usize, usize)>>);

impl Queue {
    fn add(&mut self, load: usize, member: usize) {
        self.0.push(Reverse((load, member)));
    }

    /// The first member and its load. An entry is outdated when its member has got another partition since.
    fn first(&mut self, loads: &[usize]) -> Option<(usize, usize)> {
        while let Some(Reverse((load, member))) = self.0.peek().copied() {
            if loads[member] == load {
                return Some((load, member));
            }
            self.0.pop();
        }
        None
    }
}
