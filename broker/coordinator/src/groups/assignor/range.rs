//! The assignor `range`: every member gets neighbouring partitions of each topic.

use highwater_protocol::group_record::TopicPartition;

use super::readers::Readers;
use super::{Board, Situation};

/// Assigns the partitions of each topic in ranges, in the order of the members. Topics with the same number of partitions
/// and the same readers are divided in the same way, so that a member gets the same keys of all of them.
pub(in super::super) fn range(situation: &Situation<'_>) -> Vec<Vec<TopicPartition>> {
    let mut board = Board::new(situation);
    let readers = Readers::new(situation);
    for (topic, (_, partitions)) in situation.topics.iter().enumerate() {
        // If there are more readers than partitions, it does not matter how many.
        let readers = readers.first(topic, partitions + 1);
        let mut next = board.starts[topic];
        for (place, member) in readers.iter().enumerate() {
            let extra = usize::from(place < partitions % readers.len());
            for _ in 0..partitions / readers.len() + extra {
                board.give(next, *member);
                next += 1;
            }
        }
    }
    board.finish()
}
