//! Queues: a sound history, with one thing spoilt at a time.

use super::story::{Story, send, value};
use crate::event::JobStep::{self, Accept, DeadLetter, Deliver, Reject, Retry};
use crate::event::{Kind, Op, Queue, Row};
use crate::{Outcome, Seen};

/// Offset, step, start and end, outcome.
type Step = (u64, JobStep, (u64, u64), Kind);

const RECORDS: [(u64, &str); 3] = [(0, "0:0"), (1, "0:1"), (2, "0:2")];

/// The offsets 0 and 2 have the same key.
const SOUND: [Step; 7] = [
    (1, Deliver, (10, 15), Kind::Ok),
    (0, Deliver, (10, 20), Kind::Ok),
    (0, Accept, (30, 40), Kind::Ok),
    (1, Reject, (30, 40), Kind::Ok),
    (1, DeadLetter, (45, 45), Kind::Ok),
    (2, Deliver, (10, 50), Kind::Ok),
    (2, Accept, (60, 70), Kind::Ok),
];

fn story(change: impl FnOnce(&mut Vec<Step>)) -> Story {
    let mut story = Story::new();
    let name = "q".to_owned();
    story.header.topics[0].queues.push(Queue {
        name,
        ordered: true,
    });
    for ((offset, text), key) in RECORDS.into_iter().zip([7, 8, 7]) {
        let row = Row {
            key,
            deleted: false,
        };
        story = story.ok(
            "producer",
            (offset, 5),
            send(0, text, Some(row), Some(offset)),
        );
    }
    let mut steps = SOUND.to_vec();
    change(&mut steps);
    for (offset, step, times, kind) in steps {
        let value = Seen::Value(value(&format!("0:{offset}")));
        let op = Op::Job {
            partition: 0,
            queue: "q".to_owned(),
            offset,
            value,
            step,
        };
        story = story.event("worker", times, kind, op);
    }
    story.read(100, &RECORDS)
}

#[test]
fn the_checker_requires_every_queue_record_to_be_accepted_or_dead_lettered() {
    story(|_| ()).accepted();
    story(|steps| steps[6].3 = Kind::Info).accepted();
    for (what, spoilt) in [
        ("skipped", story(|steps| steps.truncate(5))),
        ("not retried", story(|steps| steps[6].1 = Retry)),
        ("lease lost", story(|steps| steps[6].3 = Kind::Fail)),
        ("no dead letter", story(|steps| _ = steps.remove(4))),
        ("dead without a reject", story(|steps| steps[3].1 = Retry)),
    ] {
        assert_eq!(spoilt.found(), ["H17"], "{what}");
    }
}

#[test]
fn the_checker_detects_a_job_or_dead_letter_with_an_altered_value() {
    for spoilt in [Accept, DeadLetter] {
        let mut story = story(|_| ());
        for event in &mut story.events {
            if let Op::Job { step, value, .. } = &mut event.op
                && *step == spoilt
            {
                *value = Seen::decode(b"other");
            }
        }
        assert_eq!(story.found(), ["H17"], "{spoilt:?}");
    }
}

#[test]
fn the_checker_detects_a_record_leased_again_after_it_was_accepted_or_rejected() {
    let again = |offset, leased, accept| {
        story(|steps| {
            steps[6].3 = accept;
            steps.push((offset, Deliver, (leased, 90), Kind::Ok));
        })
    };
    assert_eq!(again(2, 71, Kind::Ok).found(), ["H18"], "accepted");
    assert_eq!(again(1, 41, Kind::Ok).found(), ["H18"], "rejected");
    again(2, 69, Kind::Ok).accepted();
    again(2, 71, Kind::Info).accepted();
}

#[test]
fn the_checker_detects_out_of_order_delivery_per_key_in_an_ordered_queue() {
    // The response to the accept may be slower than the next lease.
    story(|steps| steps[5].2 = (10, 31)).accepted();
    let mut early = story(|steps| steps[5].2 = (10, 29));
    assert_eq!(early.found(), ["H19"]);
    early.header.topics[0].queues[0].ordered = false;
    early.accepted();
    let returns = |leased| {
        story(|steps| {
            steps[2].3 = Kind::Info;
            steps.push((0, Deliver, (leased, 90), Kind::Ok));
        })
    };
    returns(49).accepted();
    assert_eq!(returns(51).found(), ["H19"], "freed before the commit");
}

#[test]
fn the_checker_is_inconclusive_if_a_queue_workload_is_unfinished_or_acknowledged_no_job() {
    let mut cut = story(|steps| _ = steps.remove(2));
    assert_eq!(cut.found(), ["H17", "H19"]);
    cut.events.pop();
    assert_eq!(cut.verdict().outcome, Outcome::Insufficient);
    let doubtful = story(|steps| (steps[2].3, steps[6].3) = (Kind::Info, Kind::Info));
    assert_eq!(
        doubtful.verdict().insufficient,
        ["queue q confirmed no accept"]
    );
}
