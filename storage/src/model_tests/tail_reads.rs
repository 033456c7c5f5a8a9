//! Reads that begin where earlier ones have ended.

use super::*;
use crate::log::cold_read;
use crate::log::known_damage;
use crate::segment::offset_index::IndexEntry;

/// Reads each batch alone, and compares it with the model.
fn read_each_batch(harness: &Harness) {
    let log = harness.log();
    let mut from = Offset::ZERO;
    for batch in &harness.model.batches {
        let slice = log.read(from, log.end(), 1).unwrap();
        cold_read::bring_in(log, &slice).unwrap();
        assert_eq!(slice.records[..], batch.bytes[..]);
        from = slice.next;
    }
    assert_eq!(from, log.end());
}

#[test]
fn a_read_at_the_tail_leaves_the_position_of_the_next_batch_for_all_readers() {
    let harness = Harness::with_flushed(3, 2, 20);
    read_each_batch(&harness);
    let segment = Arc::clone(&harness.log().segments.list()[0]);
    let end = segment.read_ends.find(6).unwrap();
    assert_eq!(u64::from(end.position), segment.log_bytes());
}

#[test]
fn reads_after_a_truncation_find_the_new_batches_at_the_same_offsets() {
    let mut harness = Harness::with_flushed(6, 1, 20);
    read_each_batch(&harness);
    harness.truncate(3).unwrap();
    harness.assign_next_epoch().unwrap();
    harness.append_flushed(4, 1, 90);
    read_each_batch(&harness);
}

#[test]
fn a_wrong_hint_is_neither_followed_nor_taken_for_damage() {
    // At another batch, within one, and beyond the end.
    for position in [0, 7, u32::MAX] {
        let harness = Harness::with_flushed(4, 1, 20);
        known_damage::set_has_other_copy(harness.log(), true);
        harness.log().segments.list()[0].read_ends.note(IndexEntry {
            relative_offset: 2,
            position,
        });
        read_each_batch(&harness);
    }
}
