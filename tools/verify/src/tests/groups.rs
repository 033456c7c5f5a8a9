//! Consumer groups: for each rule a history that breaks it, and one just inside what is allowed.

use super::story::{Story, describe, poll};
use crate::Outcome;
use crate::event::{Kind, Op, Ownership, Purpose};

pub(crate) const RECORDS: [(u64, &str); 4] = [(0, "0:0"), (1, "0:1"), (2, "0:2"), (3, "0:3")];

/// Four records, and a group that reads them.
pub(crate) fn story() -> Story {
    let mut story = Story::new();
    story.header.topics[0].groups = vec!["g".to_owned()];
    let records = RECORDS.into_iter();
    records.fold(story, |story, (offset, text)| {
        story.acked((1 + offset, 5 + offset), text, offset)
    })
}

impl Story {
    pub(crate) fn owner(self, member: &str, at: u64, change: Ownership) -> Self {
        let op = Op::Owner {
            partition: 0,
            group: "g".to_owned(),
            change,
        };
        self.ok(member, (at, at), op)
    }

    /// A member gets the records between two offsets, the first ones since it owns the partition.
    pub(crate) fn got(self, member: &str, at: u64, from: usize, to: usize) -> Self {
        let offsets = from as u64..to as u64;
        let op = poll(0, Purpose::Member, offsets, &RECORDS[from..to]);
        self.ok(member, (at, at), op.with_seek(true))
    }

    fn committed(self, member: &str, at: u64, kind: Kind, offset: u64) -> Self {
        let op = Op::Commit {
            partition: 0,
            group: "g".to_owned(),
            offset,
        };
        self.event(member, (at, at + 1), kind, op)
    }

    pub(crate) fn found_committed(self, at: u64, offset: Option<u64>) -> Self {
        let op = Op::Committed {
            partition: 0,
            group: "g".to_owned(),
            offset,
        };
        self.ok("offsets", (at, at + 1), op)
    }
}

/// Member `a` handles two records, commits and gives the partition up at `until`.
fn first_owner(until: u64, change: Ownership) -> Story {
    story()
        .owner("a", 10, Ownership::Assigned)
        .got("a", 12, 0, 2)
        .committed("a", 14, Kind::Ok, 2)
        .owner("a", until, change)
}

/// Member `b` gets the partition, and the records from `from` on.
fn second_owner(story: Story, from: usize) -> Story {
    let story = story.owner("b", 22, Ownership::Assigned);
    story.got("b", 24, from, 4)
}

#[test]
fn the_checker_accepts_a_clean_partition_handover_between_group_members() {
    let first = first_owner(20, Ownership::Released).found_committed(21, Some(2));
    second_owner(first, 2)
        .committed("b", 26, Kind::Ok, 4)
        .found_committed(30, Some(4))
        .read(100, &RECORDS)
        .accepted();
}

#[test]
fn the_checker_detects_two_group_members_owning_one_partition_at_once() {
    let second = |story| second_owner(story, 2).read(100, &RECORDS);
    let overlapping = second(first_owner(23, Ownership::Released));
    assert_eq!(overlapping.found(), ["H12"]);
    second(first_owner(22, Ownership::Released)).accepted();
    // A member that was suspended notices its loss late, but did nothing meanwhile.
    second(first_owner(50, Ownership::Lost)).accepted();
    let goes_on = second(first_owner(50, Ownership::Lost).got("a", 23, 2, 3));
    assert_eq!(goes_on.found(), ["H12"]);
    // A member that was killed reports nothing.
    let killed = story().owner("a", 10, Ownership::Assigned);
    second(killed.got("a", 12, 0, 2).committed("a", 14, Kind::Ok, 2)).accepted();
}

#[test]
fn the_checker_detects_a_member_consuming_a_partition_it_does_not_own() {
    let story = first_owner(20, Ownership::Released).got("a", 21, 2, 3);
    assert_eq!(story.read(100, &RECORDS).found(), ["H12"]);
}

#[test]
fn the_checker_detects_a_lost_or_rolled_back_offset_commit() {
    let first = || first_owner(20, Ownership::Released);
    for lost in [Some(1), None] {
        let story = first().found_committed(21, lost).read(100, &RECORDS);
        assert_eq!(story.found(), ["H16"], "{lost:?}");
    }
    // At the same time: before or after.
    let meanwhile = first().found_committed(15, None);
    meanwhile.read(100, &RECORDS).accepted();
    let second = second_owner(first(), 2).committed("b", 26, Kind::Ok, 4);
    let undone = second.clone().committed("a", 28, Kind::Ok, 2);
    assert_eq!(undone.read(100, &RECORDS).found(), ["H16"]);
    let in_vain = second.committed("a", 28, Kind::Info, 2);
    in_vain.read(100, &RECORDS).accepted();
}

#[test]
fn the_checker_requires_a_new_partition_owner_to_start_at_the_committed_offset() {
    let begins_at = |from| second_owner(first_owner(20, Ownership::Released), from);
    assert_eq!(begins_at(1).read(100, &RECORDS).found(), ["H16"], "back");
    begins_at(2).read(100, &RECORDS).accepted();
    assert_eq!(begins_at(3).read(100, &RECORDS).found(), ["H16"], "skipped");
    // Retention may have removed the record.
    let read_before = begins_at(3).polled((26, 27), 0, &RECORDS);
    read_before.read(100, &RECORDS[3..]).accepted();
}

#[test]
fn the_checker_detects_an_offset_commit_beyond_the_consumed_records() {
    let story = first_owner(20, Ownership::Released).found_committed(21, Some(3));
    assert_eq!(story.read(100, &RECORDS).found(), ["H16"]);
}

#[test]
fn the_checker_reports_insufficient_coverage_if_a_consumer_group_commits_no_offsets() {
    let verdict = story().read(100, &RECORDS).verdict();
    assert_eq!(verdict.outcome, Outcome::Insufficient);
    assert_eq!(verdict.insufficient, ["group g committed nothing"]);
}

#[test]
fn the_checker_detects_a_group_that_does_not_catch_up_after_faults_end() {
    let story = |committed| {
        let mut story = story();
        story.header.topics[0].partitions = 1;
        story
            .ok("faults", (30, 30), Op::Settle)
            .acked((31, 32), "0:4", 4)
            .ok("admin", (33, 34), describe(0, Some(1), &[1], &[1]))
            .polled((35, 36), 4, &[(4, "0:4")])
            .owner("a", 37, Ownership::Assigned)
            .got("a", 38, 0, 4)
            .committed("a", 39, Kind::Ok, committed)
    };
    assert_eq!(story(4).found(), ["H15"]);
    // No member got the record, but the group has recovered.
    assert_eq!(story(5).found(), ["H16"]);
}
