//! Copies that are written in transactions: each record once, in order, and none beyond the offsets.

use super::groups::RECORDS;
use super::story::{Story, records};
use crate::event::{Kind, Op, Ownership, Purpose, Topic, TopicKind};

/// An application has committed this offset of the source, and the copy has these records.
fn copied(committed: u64, found: &[(u64, &str)]) -> Story {
    let mut story = Story::new();
    story.header.topics[0].partitions = 1;
    story.header.topics[0].groups = vec!["g".to_owned()];
    story.header.topics.push(Topic {
        name: "copy".to_owned(),
        partitions: 1,
        kind: TopicKind::Copy,
        source: Some("t".to_owned()),
        groups: Vec::new(),
    });
    let sent = RECORDS.into_iter();
    let story = sent.fold(story, |story, (offset, text)| {
        story.acked((1 + offset, 5 + offset), text, offset)
    });
    let end = found.last().map_or(0, |(offset, _)| offset + 2);
    let poll = Op::Poll {
        partition: 1,
        purpose: Purpose::Final,
        position: 0,
        next: end,
        seek: false,
        high_watermark: None,
        leader_epoch: None,
        records: records(found),
    };
    let read = Op::FinalRead {
        partition: 1,
        start: 0,
        end,
    };
    story
        .owner("a", 10, Ownership::Assigned)
        .got("a", 12, 0, 4)
        .found_committed(20, Some(committed))
        .read(100, &RECORDS)
        .event("copies", (110, 111), Kind::Ok, poll)
        .event("copies", (110, 112), Kind::Ok, read)
}

#[test]
fn what_is_behind_the_committed_offset_is_copied_once() {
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
