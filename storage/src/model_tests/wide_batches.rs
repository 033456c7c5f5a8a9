//! Batches that use up many offsets: a header may count two billion records.

use std::ops::Range;

use highwater_protocol::compacted_batch::filler;
use highwater_protocol::limits::DECOMPRESSED_BYTES_MAX_DEFAULT;
use highwater_protocol::record_batch::set_producer;

use super::compacted::Keyed;
use super::*;

const LAST_OFFSET_DELTA: Range<usize> = 23..27;
const RECORD_COUNT: Range<usize> = 57..61;

/// A valid batch whose header counts `records` records, whatever it contains.
fn counting(records: u32, tag: u64) -> Vec<u8> {
    let mut bytes = batch(1, 40, i64::try_from(tag).unwrap(), tag);
    bytes[LAST_OFFSET_DELTA].copy_from_slice(&(records - 1).to_be_bytes());
    bytes[RECORD_COUNT].copy_from_slice(&records.to_be_bytes());
    set_producer(&mut bytes, None);
    bytes
}

/// Appends batches with these numbers of records in one call.
fn append(harness: &mut Harness, counts: &[u32]) {
    let mut input = Vec::new();
    let mut written = Vec::new();
    let mut next = harness.model.end();
    for records in counts {
        harness.model.tag += 1;
        let bytes = counting(*records, harness.model.tag);
        input.extend_from_slice(&bytes);
        let one = harness.written(bytes, next);
        next += u64::from(*records);
        assert_eq!(one.next, next);
        written.push(one);
    }
    harness.append_written(&input, written).unwrap();
}

fn count() -> impl Strategy<Value = u32> {
    let max = i32::MAX.unsigned_abs();
    prop_oneof![1..5u32, 1..=max, Just(max), Just(max - 1)]
}

proptest! {
    #![proptest_config(crate::testing::seeded())]

    /// Several such batches in one request are appended as a whole, and the partition is intact after the next start.
    #[test]
    fn appends_that_span_huge_offset_ranges_survive_a_restart(
        appends in prop::collection::vec((prop::collection::vec(count(), 1..9), any::<u64>()), 1..6),
    ) {
        let mut harness = Harness::new();
        let mut follower = Harness::new();
        for (n, (counts, seed)) in appends.iter().enumerate() {
            let context = format!("append {n}: {counts:?}");
            append(&mut harness, counts);
            harness.check(&context);
            if seed % 2 == 0 {
                harness.flush().unwrap();
            }
            harness.engine().run_pending();
            let end = harness.model.end();
            harness.kill_and_recover(&context);
            prop_assert_eq!(harness.model.end(), end);
            if seed % 3 == 0 {
                harness.truncate(seed % (end + 1)).unwrap();
                harness.check(&context);
            }
        }
        // A follower appends in one call what its leader appended in many.
        let all: Vec<u8> = harness.model.batches.iter().flat_map(|written| written.bytes.clone()).collect();
        if !all.is_empty() {
            follower.log().append_replicated(&all, ms(0)).unwrap();
            follower.model = Model { durable: 0, ..harness.model.clone() };
            follower.check("replicated");
        }
    }
}

/// A producer's batch may take at most 19 million offsets. With two billion, every second batch began a new segment,
/// which is four files.
#[test]
fn batches_with_the_maximum_record_count_do_not_each_roll_a_new_segment() {
    let widest = u32::try_from(DECOMPRESSED_BYTES_MAX_DEFAULT / 7).unwrap();
    let options = LogOptions::default();
    let harness = Harness::new();
    harness.log().set_options(options);
    for tag in 0..1000 {
        append_to(harness.log(), &counting(widest, tag)).unwrap();
    }
    assert_eq!(harness.log().end().get(), 1000 * u64::from(widest));
    assert!(harness.log().segment_count() <= 5);
}

/// A panic between storing bytes and publishing the log end, and then a kill: the log accepts no more appends, and the
/// next start finds an intact log.
#[test]
fn an_append_that_panics_half_way_takes_the_log_offline() {
    let mut harness = Harness::with_flushed(2, 2, 100);
    let log = Arc::clone(harness.log());
    let panicked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        crate::log::append::tests::panic_in_next_append();
        append_to(&log, &batch(3, 100, 0, 0))
    }));
    assert!(panicked.is_err());
    let refused = append_to(&log, &batch(1, 1, 0, 0));
    let is_offline = matches!(refused, Err(AppendError::Offline { .. }));
    assert!(is_offline, "{refused:?}");
    let fails = log.flush().is_err();
    assert!(fails, "no checkpoint of a log that is neither old nor new");
    harness.engine().run_pending();
    drop(log);
    harness.restart();
    let end = harness.log().end().get();
    assert_eq!(end, 7, "the batch was stored, and a kill loses nothing");
    let appended = append_to(harness.log(), &batch(1, 1, 0, 0)).unwrap();
    assert_eq!(appended.base_offset.get(), end);
    harness.log().flush().unwrap();
    harness.reboot(1);
    assert_eq!(harness.log().end().get(), end + 1);
}

/// The table of keys and the index of a segment have relative offsets of 32 bits (KAFKA-6264, KAFKA-12889).
#[test]
fn compaction_deduplicates_keys_more_than_u32_max_offsets_apart() {
    const WIDE: u64 = i32::MAX as u64;
    let record = |key: Option<&[u8]>| testing::one_record(0, key, Some(b"v"));
    let wide = || filler(Offset::ZERO, Offset::new(WIDE), LeaderEpoch::new(1)).to_vec();
    let tea = || record(Some(b"tea"));
    let mut keyed = Keyed::new();
    let (keyless, last) = (record(None), record(Some(b"last")));
    for batch in [keyless, tea(), wide(), wide(), wide(), tea(), last] {
        append_to(keyed.log(), &batch).unwrap();
    }
    keyed.seal().unwrap();
    let reports: Vec<_> = (0..5).filter_map(|_| keyed.compact().unwrap()).collect();
    let without_key = reports.last().unwrap().records_without_key;
    assert_eq!(without_key, 1, "{reports:?}");
    keyed.harness.stop();
    keyed.harness.open().unwrap();
    let log = keyed.log();
    let first_from = |from| log.first_batch_from(from, log.end()).unwrap();
    let kept = std::iter::successors(first_from(Offset::ZERO), |last| {
        first_from(last.next_offset())
    });
    let kept: Vec<_> = kept.map(|header| header.base_offset.get()).collect();
    assert_eq!(kept, [0, 3 * WIDE + 2, 3 * WIDE + 3], "{reports:?}");
}
