//! Transfers between accounts: what a reader may see of transactions.

use super::story::{Story, poll, value};
use crate::event::{Kind, Op, Purpose, Topic, TopicKind};

/// The end of both accounts. The markers of transactions take up offsets.
const END: u64 = 4;

/// One transfer between two accounts ends at 50, and this is found of it later.
fn transfer(kind: Kind, first: &[(u64, &str)], second: &[(u64, &str)]) -> Story {
    let mut story = Story::new();
    let accounts = Topic::new("accounts", 2, TopicKind::Accounts);
    story.header.topics.push(accounts);
    let values = vec![(2, value("5:0")), (3, value("5:1"))];
    let mut story = story
        .acked((1, 2), "0:0", 0)
        .event("teller", (50, 60), kind, Op::Transaction { values })
        .read(100, &[(0, "0:0")]);
    for (partition, found) in [(2, first), (3, second)] {
        story = polled(story, partition, Purpose::Final, 110, found);
        story = story.ok("auditor", (110, 112), Op::final_read(partition, 0, END));
    }
    story
}

fn polled(story: Story, partition: u32, purpose: Purpose, at: u64, found: &[(u64, &str)]) -> Story {
    let poll = poll(partition, purpose, 0..END, found);
    let process = match purpose {
        Purpose::Final => "auditor",
        _ => "reader",
    };
    story.ok(process, (at, at + 1), poll)
}

#[test]
fn a_lost_or_partly_visible_transaction_is_detected() {
    let (debit, credit) = ([(0, "5:0")], [(0, "5:1")]);
    transfer(Kind::Ok, &debit, &credit).accepted();
    transfer(Kind::Fail, &[], &[]).accepted();
    transfer(Kind::Info, &debit, &credit).accepted();
    transfer(Kind::Info, &[], &[]).accepted();
    assert_eq!(transfer(Kind::Ok, &[], &[]).found(), ["H7"], "lost");
    assert_eq!(transfer(Kind::Info, &debit, &[]).found(), ["H7"], "torn");
    let torn = transfer(Kind::Ok, &debit, &[]).verdict().to_string();
    assert!(torn.contains("the sum of all accounts is -1"), "{torn}");
}

#[test]
fn the_checker_detects_a_consumer_skipping_a_committed_transactional_record() {
    let followed = |found: &[(u64, &str)]| {
        let story = transfer(Kind::Ok, &[(0, "5:0")], &[(0, "5:1")]);
        polled(story, 2, Purpose::Follow, 70, found)
    };
    followed(&[(0, "5:0")]).accepted();
    assert_eq!(followed(&[]).found(), ["H7"]);
}

#[test]
fn the_checker_detects_reads_of_aborted_or_never_written_records() {
    let aborted = transfer(Kind::Fail, &[(0, "5:0")], &[(0, "5:1")]);
    assert_eq!(aborted.found(), ["H5"]);
    let both = |third, fourth| {
        let (first, second) = ([(0, "5:0"), (2, third)], [(0, "5:1"), (2, fourth)]);
        transfer(Kind::Ok, &first, &second)
    };
    assert_eq!(both("6:0", "6:1").found(), ["H5"], "never written");
    let exchanged = transfer(Kind::Ok, &[(0, "5:1")], &[(0, "5:0")]);
    assert_eq!(exchanged.found(), ["H5", "H7"], "in the wrong account");
}

#[test]
fn the_checker_detects_reads_of_records_in_open_transactions() {
    let read_at = |at| {
        let story = transfer(Kind::Ok, &[(0, "5:0")], &[(0, "5:1")]);
        polled(story, 2, Purpose::Follow, at, &[(0, "5:0")])
    };
    assert_eq!(read_at(40).found(), ["H6"]);
    read_at(50).accepted();
}
