//! Fetches of records that have changed in the page cache since this process wrote them.
#![allow(clippy::unwrap_used, reason = "a step that fails is a test that fails")]

use std::os::unix::fs::FileExt;

use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{Acks, FetchPartitionResult};
use highwater_storage::data_dir::layout::{SegmentFileKind, segment_path};
use highwater_storage::log::known_damage;

use super::Fetches;
use super::tail_tests::request;
use crate::fetch::ConsumerNeeds;
use crate::test_replica::{Replica, batch, wait_for};

/// A leader with three batches that are no longer fresh. One bit of the second has changed at this position within it.
fn with_changed_page(position: usize) -> Replica {
    let leader = Replica::alone();
    for _ in 0..3 {
        leader.append(1, "x", Acks::Leader).unwrap();
    }
    let log = leader.log();
    wait_for("the records to age", || {
        !log.read(Offset::ZERO, log.end(), 1).unwrap().is_fresh
    });
    let path = segment_path(log.dir(), Offset::ZERO, SegmentFileKind::Log);
    let file = std::fs::File::options()
        .read(true)
        .write(true)
        .open(path)
        .unwrap();
    let (at, mut byte) = ((batch(1, "x").len() + position) as u64, [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 8], at).unwrap();
    leader
}

fn fetch(fetches: &Fetches<'_>, from: u64) -> FetchPartitionResult {
    let request = request(None, Offset::new(from));
    let mut fetch = fetches.begin(request, Moment::from_millis(1)).unwrap();
    fetch.bring_in();
    let mut topics = fetch.finish(fetches.sessions).topics;
    topics.remove(0).partitions.remove(0)
}

#[test]
fn no_reader_gets_a_record_that_has_changed_in_the_page_cache_while_there_is_another_copy() {
    let in_value = batch(1, "x").len() - 2;
    // Byte 15 is in the leader epoch.
    for (is_kafka, position) in [(true, in_value), (true, 15), (false, in_value)] {
        let leader = with_changed_page(position);
        known_damage::set_has_other_copy(leader.log(), true);
        let fetches = Fetches {
            needs: if is_kafka {
                ConsumerNeeds::ALL
            } else {
                ConsumerNeeds::default()
            },
            ..leader.fetches()
        };
        let result = fetch(&fetches, 0);
        assert_eq!(result.error, ErrorCode::PartitionOffline);
        assert!(result.records.is_empty() && leader.partition.is_offline());
    }
}

#[test]
fn an_only_copy_refuses_a_kafka_client_just_the_batch_that_has_changed_in_the_page_cache() {
    let bytes = batch(1, "x").len();
    let leader = with_changed_page(bytes - 2);
    let fetches = Fetches {
        needs: ConsumerNeeds::ALL,
        ..leader.fetches()
    };
    let served = [0, 0, 1, 2].map(|from| fetch(&fetches, from).records.len());
    assert_eq!(served, [0, bytes, 0, bytes]);
    assert!(!leader.partition.is_offline());
}
