//! Tables in compacted topics: what compaction may remove, and what not.

use super::story::{Story, send};
use crate::Outcome;
use crate::event::{Kind, Row, TopicKind};

fn table() -> Story {
    let mut story = Story::new();
    story.header.topics[0].kind = TopicKind::Table;
    story
}

impl Story {
    /// A change of a row is acknowledged.
    fn row(self, offset: u64, key: u32, deleted: bool) -> Self {
        let (text, row) = (format!("0:{offset}"), Row { key, deleted });
        let op = send(0, &text, Some(row), Some(offset));
        self.ok("producer", (10 * offset, 10 * offset + 5), op)
    }

    fn set(self, offset: u64, key: u32) -> Self {
        self.row(offset, key, false)
    }

    fn delete(self, offset: u64, key: u32) -> Self {
        self.row(offset, key, true)
    }
}

#[test]
fn the_checker_detects_compaction_losing_the_latest_value_of_a_key() {
    let story = || table().set(0, 1).set(1, 2).set(2, 1);
    let read = |found: &[(u64, &str)]| story().read_between(100, (0, 3), found);
    read(&[(0, "0:0"), (1, "0:1"), (2, "0:2")]).accepted();
    let compacted = read(&[(1, "0:1"), (2, "0:2")]);
    compacted.accepted();
    assert_eq!(compacted.verdict().compacted, 1);
    let outdated = read(&[(0, "0:0"), (1, "0:1")]);
    assert_eq!(outdated.found(), ["H3"]);
    assert!(outdated.verdict().to_string().contains("key 1 is outdated"));
    let missing = read(&[(2, "0:2")]);
    assert_eq!(missing.found(), ["H3"]);
    assert!(missing.verdict().to_string().contains("key 2 is missing"));
}

#[test]
fn the_checker_detects_a_deleted_key_that_reappears() {
    let story = || table().set(0, 1).delete(1, 1).set(2, 2);
    let read = |found: &[(u64, &str)]| story().read_between(100, (0, 3), found);
    read(&[(0, "0:0"), (1, "0:1"), (2, "0:2")]).accepted();
    read(&[(1, "0:1"), (2, "0:2")]).accepted();
    read(&[(2, "0:2")]).accepted();
    let back = read(&[(0, "0:0"), (2, "0:2")]);
    assert_eq!(back.found(), ["H3"]);
    assert!(back.verdict().to_string().contains("key 1 is back"));
}

#[test]
fn the_checker_detects_a_key_that_reverts_to_an_older_value_in_a_compacted_topic() {
    let (key, deleted) = (1, false);
    let op = || send(0, "1:0", Some(Row { key, deleted }), None);
    let set = || table().set(0, 1);
    let story = || set().event("producer", (10, 50), Kind::Info, op());
    let read = |story: Story| story.read_between(100, (0, 2), &[(0, "0:0")]);
    read(story()).accepted();
    let seen = story().polled((30, 31), 0, &[(0, "0:0"), (1, "1:0")]);
    assert_eq!(read(seen).found(), ["H3"]);
}

#[test]
fn the_checker_allows_offset_gaps_but_no_reordering_in_a_compacted_topic() {
    let story = || table().set(0, 1).set(1, 2).set(2, 3);
    let all = [(0, "0:0"), (1, "0:1"), (2, "0:2")];
    let skips = story().polled((30, 31), 0, &[(0, "0:0"), (2, "0:2")]);
    skips.read(100, &all).accepted();
    let returns = story().polled((30, 31), 0, &[(1, "0:1"), (0, "0:0")]);
    assert_eq!(returns.read(100, &all).found(), ["H10"]);
}

#[test]
fn the_checker_is_inconclusive_if_records_were_written_after_the_final_read_of_the_log() {
    let story = table().set(0, 1).read(7, &[(0, "0:0")]);
    story.accepted();
    let changed = story.set(1, 2);
    assert_eq!(changed.verdict().outcome, Outcome::Insufficient);
}
