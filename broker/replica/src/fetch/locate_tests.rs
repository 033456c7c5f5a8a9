//! Fetches on a thread that must not wait for the disk.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::Acks;
use highwater_storage::{Durability, EngineOptions};

use super::Fetches;
use super::tail_tests::request;
use crate::test_replica::{Replica, batch, wait_for};

#[test]
fn a_fetch_that_never_waits_leaves_a_closed_segment_to_a_second_look() {
    let leader = Replica::new(1, Durability::Replicated);
    leader.lead(1, &[1], 1);
    leader.append(1, "x", Acks::Leader).unwrap();
    leader.log().roll().unwrap();
    leader.append(1, "y", Acks::Leader).unwrap();
    wait_for("the seal", || {
        let mut files = std::fs::read_dir(leader.log().dir()).unwrap();
        files.any(|file| file.unwrap().path().extension() == Some("seal".as_ref()))
    });
    let leader = leader.reopened(EngineOptions::default(), |_| {});
    leader.lead(2, &[1], 1);
    wait_for("the high watermark", || {
        leader.partition.high_watermark() > Offset::ZERO
    });

    let request = request(None, Offset::ZERO);
    let fetches = Fetches {
        may_block: false,
        ..leader.fetches()
    };
    let mut fetch = fetches.begin(request, Moment::from_millis(1)).unwrap();
    assert!(fetch.is_unlocated() && fetch.is_enough() && !fetch.is_resident());

    fetch.locate(&fetches);
    assert!(!fetch.is_unlocated());
    fetch.bring_in();
    let topics = fetch.finish(fetches.sessions).topics;
    let result = &topics[0].partitions[0];
    assert_eq!(result.error, ErrorCode::None);
    assert_eq!(result.records.len(), batch(1, "x").len());
}
