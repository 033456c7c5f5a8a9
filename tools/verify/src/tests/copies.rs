//! Copies that are written in transactions: each record once, in order, and none beyond the offsets.

use super::groups::{self, RECORDS};
use super::story::{Story, poll};
use crate::event::{Op, Ownership, Purpose, Topic, TopicKind};

/// An application has committed this offset of the source, and the copy has these records.
fn copied(committed: u64, found: &[(u64, &str)]) -> Story {
    let mut story = groups::story();
    story.header.topics[0].partitions = 1;
    let mut copy = Topic::new("copy", 1, TopicKind::Copy);
    copy.source = Some("t".to_owned());
    story.header.topics.push(copy);
    let end = found.last().map_or(0, |(offset, _)| offset + 2);
    let poll = poll(1, Purpose::Final, 0..end, found);
    story
        .owner("a", 10, Ownership::Assigned)
        .got("a", 12, 0, 4)
        .found_committed(20, Some(committed))
        .read(100, &RECORDS)
        .ok("copies", (110, 111), poll)
        .ok("copies", (110, 112), Op::final_read(1, 0, end))
}

#[test]
fn the_checker_requires_a_transactional_topic_copy_to_be_exactly_once_and_in_order() {
    // The marker of a transaction takes up an offset.
    copied(2, &[(0, "0:0"), (2, "0:1")]).accepted();
    assert_eq!(copied(0, &[]).found(), [""; 0]);
    assert_eq!(copied(2, &[(0, "0:0")]).found(), ["H13"], "missing");
    let beyond = copied(1, &[(0, "0:0"), (1, "0:1")]);
    assert_eq!(beyond.found(), ["H13"], "not committed");
    let order = copied(2, &[(0, "0:1"), (1, "0:0")]);
    assert_eq!(order.found(), ["H13"], "out of order");
    let twice = copied(2, &[(0, "0:0"), (2, "0:0"), (3, "0:1")]);
    assert_eq!(twice.found(), ["H2", "H13"], "an aborted transaction");
}
