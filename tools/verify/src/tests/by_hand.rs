//! For each check a history that it must refuse, and one just inside what is allowed.

use super::story::{Story, describe, poll, send};
use crate::Outcome;
use crate::event::{AckLevel, Bound, Kind, Op, Purpose};

#[test]
fn the_checker_detects_two_different_values_at_one_offset() {
    let story = Story::first_acked()
        .in_doubt((10, 20), "1:0")
        .polled((21, 22), 0, &[(0, "1:0")])
        .read(100, &[(0, "0:0")]);
    assert!(story.found().contains(&"H1"), "{}", story.verdict());
    let told_twice = Story::first_acked().acked((10, 20), "1:0", 0);
    assert_eq!(told_twice.found(), ["H1"]);
    // Records of acks=1 may make space for others before anybody has read them.
    let mut weak = told_twice.read(100, &[(0, "1:0")]);
    weak.header.rules.acks = AckLevel::Leader;
    weak.accepted();
}

#[test]
fn a_duplicated_record_is_a_violation_only_with_an_idempotent_producer() {
    let mut story = Story::first_acked().read(100, &[(0, "0:0"), (1, "0:0")]);
    assert_eq!(story.found(), ["H2"]);
    story.header.rules.idempotent = false;
    story.accepted();
    let elsewhere = Story::first_acked()
        .in_doubt((10, 20), "1:0")
        .read(100, &[(0, "1:0"), (1, "0:0")]);
    assert!(elsewhere.found().contains(&"H2"));
}

#[test]
fn the_checker_detects_the_loss_of_an_acknowledged_record() {
    let story = Story::first_acked().acked((30, 40), "0:1", 1);
    let lost = story.clone().read(100, &[(0, "0:0")]);
    assert_eq!(lost.found(), ["H3"]);
    let verdict = lost.verdict();
    assert_eq!(verdict.outcome, Outcome::Invalid);
    let (_, finding) = verdict.findings().next().unwrap();
    assert_eq!((finding.partition, finding.offset), (0, Some(1)));
    let text = verdict.to_string();
    let evidence = "sent 0:1: acknowledged at offset 1";
    assert!(text.contains(evidence), "{text}");
    let kept = story.clone().read(100, &[(0, "0:0"), (1, "0:1")]);
    kept.accepted();
    // Retention may take what is old.
    story.read(100, &[(1, "0:1")]).accepted();
}

#[test]
fn a_record_acknowledged_without_an_offset_must_be_somewhere_in_the_log() {
    let story = Story::first_acked().sent((30, 40), Kind::Ok, "0:1", None);
    assert_eq!(story.clone().read(100, &[(0, "0:0")]).found(), ["H3"]);
    story.read(100, &[(0, "0:0"), (1, "0:1")]).accepted();
}

#[test]
fn the_checker_detects_the_loss_of_a_record_that_a_consumer_has_read() {
    let unseen = Story::first_acked().in_doubt((10, 50), "1:0");
    let both = [(0, "0:0"), (1, "1:0")];
    let story = unseen.clone().polled((30, 31), 0, &both);
    assert_eq!(story.clone().read(100, &[(0, "0:0")]).found(), ["H3"]);
    story.read(100, &both).accepted();
    // One in doubt that nobody has read may come, now or later, or not at all.
    unseen.clone().read(100, &[(0, "0:0")]).accepted();
    unseen.read(100, &both).accepted();
}

#[test]
fn the_checker_reports_an_acknowledged_record_as_lost_if_a_consumer_skips_it() {
    let story = Story::first_acked()
        .acked((12, 22), "1:0", 1)
        .acked((14, 24), "2:0", 2)
        .polled((30, 31), 0, &[(0, "0:0"), (2, "2:0")]);
    assert_eq!(story.found(), ["H3", "H10"]);
}

#[test]
fn the_checker_detects_unsent_rejected_or_misrouted_records_in_the_log() {
    let story = Story::first_acked();
    for foreign in ["9:9", "!ff00"] {
        let read = story.clone().read(100, &[(0, "0:0"), (1, foreign)]);
        assert_eq!(read.found(), ["H4"], "{foreign}");
    }
    let refused = story.clone().refused((30, 31), "0:1");
    let stored = refused.clone().read(100, &[(0, "0:0"), (1, "0:1")]);
    assert_eq!(stored.found(), ["H4"]);
    refused.read(100, &[(0, "0:0")]).accepted();
    let strayed = story
        .event("producer", (10, 20), Kind::Info, send(1, "5:5", None, None))
        .read(100, &[(0, "0:0"), (1, "5:5")]);
    assert_eq!(strayed.found(), ["H4"]);
}

#[test]
fn the_checker_detects_a_later_write_stored_before_an_already_acknowledged_one() {
    let story = |invoke| {
        Story::new()
            .acked((10, 20), "0:0", 1)
            .acked((invoke, 40), "1:0", 0)
            .read(100, &[(0, "1:0"), (1, "0:0")])
    };
    assert_eq!(story(21).found(), ["H8"]);
    // At the same time: any order.
    story(20).accepted();
    let in_doubt = Story::new()
        .acked((10, 20), "0:0", 1)
        .in_doubt((21, 40), "1:0")
        .read(100, &[(0, "1:0"), (1, "0:0")]);
    let found = in_doubt.found();
    assert_eq!(found, ["H8"], "its offset is known from the reading");
}

#[test]
fn the_checker_detects_reordered_records_of_an_idempotent_producer() {
    let mut story = Story::new()
        .acked((10, 50), "0:0", 1)
        .acked((11, 50), "0:1", 0)
        .read(100, &[(0, "0:1"), (1, "0:0")]);
    assert_eq!(story.found(), ["H8"]);
    story.header.rules.idempotent = false;
    story.accepted();
}

#[test]
fn the_checker_detects_an_end_offset_that_excludes_an_acknowledged_record() {
    let story = |requested, end| {
        Story::first_acked()
            .acked((12, 30), "1:0", 1)
            .listed((requested, 60), Bound::Latest, end, 1)
            .read(100, &[(0, "0:0"), (1, "1:0")])
    };
    assert_eq!(story(31, 1).found(), ["H9"]);
    story(30, 1).accepted();
    story(31, 2).accepted();
    let mut handed_over = story(31, 1);
    handed_over.header.rules.stale_ms_max = 1;
    handed_over.accepted();
    assert_eq!(story(21, 0).found(), ["H9"]);
}

#[test]
fn the_checker_detects_a_consumer_that_skips_or_rereads_offsets() {
    let story = |position, found: &[(u64, &str)]| {
        Story::first_acked()
            .acked((10, 20), "1:0", 1)
            .acked((10, 20), "2:0", 2)
            .polled((30, 31), 0, &[(0, "0:0")])
            .polled((32, 33), position, found)
            .read(100, &[(0, "0:0"), (1, "1:0"), (2, "2:0")])
    };
    story(1, &[(1, "1:0"), (2, "2:0")]).accepted();
    assert_eq!(story(2, &[(2, "2:0")]).found(), ["H10"], "skips");
    assert_eq!(story(0, &[(0, "0:0")]).found(), ["H10"], "goes back");
    assert_eq!(story(1, &[(2, "2:0")]).found(), ["H10"], "skips inside");
    let disorder = story(1, &[(2, "2:0"), (1, "1:0")]);
    assert_eq!(disorder.found(), ["H10"], "disorder");
}

#[test]
fn the_checker_detects_a_final_log_scan_that_stops_before_the_end_offset() {
    let mut story = Story::first_acked().read(100, &[(0, "0:0")]);
    story.final_ends().for_each(|end| *end = 2);
    assert_eq!(story.found(), ["H10"]);
}

#[test]
fn the_checker_detects_decreasing_offsets_or_epochs_in_list_offsets_responses() {
    let story = |bound, first: (u64, u32), second: (u64, u32)| {
        Story::first_acked()
            .listed((30, 31), bound, first.0, first.1)
            .listed((32, 33), bound, second.0, second.1)
            .read(100, &[(0, "0:0")])
    };
    for bound in [Bound::Latest, Bound::Earliest] {
        story(bound, (4, 1), (4, 1)).accepted();
        story(bound, (4, 1), (5, 2)).accepted();
        assert_eq!(story(bound, (4, 1), (3, 1)).found(), ["H14"], "{bound:?}");
        let older = story(bound, (4, 2), (4, 1));
        assert_eq!(older.found(), ["H14"], "{bound:?} epoch");
    }
}

/// A reader polls twice, and gets a high watermark and a leader epoch each time.
fn two_polls(first: (u64, u32), second: (u64, u32), starts_anew: bool) -> Story {
    Story::first_acked()
        .acked((10, 20), "1:0", 1)
        .polled((30, 31), 0, &[(0, "0:0")])
        .told(first.0, first.1)
        .polled((32, 33), 1, &[(1, "1:0")])
        .told(second.0, second.1)
        .starting_anew(starts_anew)
        .read(100, &[(0, "0:0"), (1, "1:0")])
}

#[test]
fn the_checker_detects_a_decreasing_high_watermark_or_record_leader_epoch() {
    let story = |first, second| two_polls(first, second, false);
    story((2, 1), (2, 1)).accepted();
    story((2, 1), (2, 3)).accepted();
    assert_eq!(story((2, 1), (1, 1)).found(), ["H14"]);
    assert_eq!(story((2, 2), (2, 1)).found(), ["H14"]);
    let again = poll(0, Purpose::Follow, 0..1, &[(0, "0:0")]).with_seek(true);
    let changed = story((2, 1), (2, 1)).polled((40, 41), 2, &[]);
    let changed = changed.ok("other", (50, 51), again.with_response(None, Some(7)));
    assert_eq!(changed.found(), ["H14"], "a record keeps its epoch");
}

/// A new leader's high watermark may be lower than the last one that its predecessor sent. A member that got the
/// partition back does not remember that one.
#[test]
fn the_checker_accepts_a_lower_high_watermark_after_a_consumer_restarts_reading() {
    let story = |starts_anew| two_polls((2, 1), (1, 2), starts_anew);
    story(true).accepted();
    assert_eq!(story(false).found(), ["H14"]);
}

#[test]
fn the_checker_detects_a_cluster_that_does_not_recover_after_faults_end() {
    let described = |at, isr: &[u32], story: Story| {
        (0..2).fold(story, |story, partition| {
            let op = describe(partition, Some(1), &[1, 2], isr);
            story.ok("admin", (at, at), op)
        })
    };
    let second = |story: Story| {
        let send = send(1, "7:0", None, Some(0));
        let poll = poll(1, Purpose::Follow, 0..1, &[(0, "7:0")]);
        let story = story.ok("producer", (31, 40), send);
        story.ok("other", (41, 42), poll)
    };
    let begin = || Story::new().ok("faults", (30, 30), Op::Settle);
    let unread = || second(begin()).acked((31, 40), "0:0", 0);
    let healed = || unread().polled((41, 42), 0, &[(0, "0:0")]);
    assert_eq!(described(50, &[2, 1], healed()).found(), [""; 0]);
    assert_eq!(described(50, &[1], healed()).found(), ["H15"]);
    // A reader with a rack must recover in every partition, whatever other readers get.
    let in_rack = |story: Story, partition: u32, value: &str| {
        let read = poll(partition, Purpose::Follow, 0..1, &[(0, value)]);
        story.ok("reader-in-a", (43, 44), read)
    };
    let stuck = || in_rack(healed(), 0, "0:0");
    assert_eq!(described(50, &[2, 1], stuck()).found(), ["H15"]);
    let recovered = in_rack(stuck(), 1, "7:0");
    assert_eq!(described(50, &[2, 1], recovered).found(), [""; 0]);
    for (at, story, why) in [
        (29, healed(), "too early"),
        (30 + 1_000_000_001, healed(), "too late"),
        (50, second(begin()), "no record"),
        (50, unread(), "not read"),
    ] {
        assert_eq!(described(at, &[2, 1], story).found(), ["H15"], "{why}");
    }
}
