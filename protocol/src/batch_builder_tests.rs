//! Tests of the batch builder.

use proptest::prelude::*;

use super::*;
use crate::record::{RecordIter, RecordLimits, records_ref};
use crate::record_batch::verify_producer_batch;

#[test]
fn an_empty_builder_builds_nothing() {
    let mut builder = BatchBuilder::new(Compression::Zstd, None);
    assert!(builder.is_empty());
    assert_eq!(builder.len_bytes(), BATCH_HEADER_BYTES);
    assert!(builder.build().is_empty());
}

#[test]
fn the_memory_of_a_dropped_batch_is_used_again() {
    let mut builder = BatchBuilder::with_chunk_bytes(Compression::None, None, 1 << 20);
    let mut fill = || {
        while builder.len_bytes() < 900_000 {
            builder.push(Timestamp::default(), None, Some(&[7; 1000]), &[]);
        }
        builder.build()
    };
    let first = fill();
    let place = first.as_ptr();
    let while_held = fill();
    assert_ne!(while_held.as_ptr(), place);
    drop(first);
    let place = while_held.as_ptr();
    drop(while_held);
    for _ in 0..5 {
        assert_eq!(fill().as_ptr(), place);
    }
}

#[test]
fn consecutive_small_batches_share_one_allocation() {
    let mut builder = BatchBuilder::with_chunk_bytes(Compression::None, None, 64 << 10);
    let batches: Vec<_> = (0..100)
        .map(|_| {
            builder.push(Timestamp::default(), None, Some(&[7; 100]), &[]);
            builder.build()
        })
        .collect();
    for pair in batches.windows(2) {
        assert_eq!(pair[1].as_ptr(), pair[0].as_ptr_range().end);
    }
}

#[test]
fn a_batch_much_larger_than_a_buffer_chunk_round_trips() {
    let mut builder = BatchBuilder::new(Compression::None, None);
    let value = vec![9; 3 << 20];
    for n in 0..5 {
        let pushed = builder.push(Timestamp::default(), Some(&value), Some(&value), &[]);
        assert_eq!(pushed.relative_offset, n);
    }
    let batch = builder.build();
    let header = verify_producer_batch(&batch, u32::MAX).unwrap();
    assert_eq!(header.record_count, 5);
    for record in records_ref(&batch).unwrap() {
        let record = record.unwrap();
        assert_eq!(record.key, Some(&value[..]));
        assert_eq!(record.value, Some(&value[..]));
    }
}

#[test]
fn a_batch_stays_uncompressed_if_compression_does_not_shrink_it() {
    for codec in Compression::ALL {
        let mut builder = BatchBuilder::new(*codec, None);
        builder.push(Timestamp::default(), None, Some(b"short"), &[]);
        let plain_bytes = builder.len_bytes();
        let batch = builder.build();
        assert_eq!(batch.len(), plain_bytes);
        let header = verify_producer_batch(&batch, 100).unwrap();
        assert_eq!(header.compression, Compression::None);
    }
}

#[test]
fn clear_discards_the_records_pushed_so_far() {
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.push(Timestamp::from_millis(99), None, Some(b"dropped"), &[]);
    builder.clear();
    assert_eq!(builder.count(), 0);
    assert_eq!(builder.len_bytes(), BATCH_HEADER_BYTES);
    builder.push(Timestamp::from_millis(5), None, Some(b"kept"), &[]);
    let batch = builder.build();
    let records: Vec<_> = records_ref(&batch).unwrap().map(Result::unwrap).collect();
    assert_eq!(records.len(), 1);
    assert_eq!(records[0].value, Some(&b"kept"[..]));
    assert_eq!(records[0].timestamp.millis(), 5);
}

type Nullable = Option<Vec<u8>>;
/// Timestamp, key, value and headers.
type Fields = (i64, Nullable, Nullable, Vec<(String, Nullable)>);

fn records() -> impl Strategy<Value = Vec<Fields>> {
    let bytes = || {
        let bytes = prop_oneof![
            20 => proptest::collection::vec(any::<u8>(), 0..200),
            1 => (8000_usize..20_000).prop_map(|length| vec![5; length]),
        ];
        proptest::option::of(bytes)
    };
    let time = prop_oneof![
        10 => 1_700_000_000_000_i64..1_700_000_100_000,
        1 => any::<i64>(),
        1 => Just(i64::MIN),
        1 => Just(i64::MAX),
    ];
    let headers = prop_oneof![
        3 => Just(vec![]),
        1 => proptest::collection::vec((".{0,10}", bytes()), 0..4),
    ];
    proptest::collection::vec((time, bytes(), bytes(), headers), 1..100)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn arbitrary_records_round_trip_with_every_codec(records in records(), code in 0_u8..5) {
        let codec = Compression::from_code(code).unwrap();
        let mut builder = BatchBuilder::new(codec, None);
        for (time, key, value, headers) in &records {
            let headers: Vec<_> = headers.iter().map(|(k, v)| (k.as_str(), v.as_deref())).collect();
            let time = Timestamp::from_millis(*time);
            let expected = builder.len_with(time, key.as_deref(), value.as_deref(), &headers);
            builder.push(time, key.as_deref(), value.as_deref(), &headers);
            prop_assert_eq!(builder.len_bytes(), expected);
        }
        let bytes_max = builder.len_bytes();
        let batch = builder.build();
        prop_assert!(batch.len() <= bytes_max);
        if codec == Compression::None {
            prop_assert_eq!(batch.len(), bytes_max);
        }
        let header = verify_producer_batch(&batch, u32::MAX).unwrap();
        prop_assert_eq!(header.base_timestamp.millis(), records[0].0);
        let latest = records.iter().map(|record| record.0).max();
        prop_assert_eq!(Some(header.max_timestamp.millis()), latest);

        let back = RecordIter::new(batch, RecordLimits::default()).unwrap();
        let back: Vec<_> = back.map(Result::unwrap).collect();
        prop_assert_eq!(back.len(), records.len());
        for (n, (record, (time, key, value, headers))) in back.iter().zip(&records).enumerate() {
            prop_assert_eq!(record.offset.get(), n as u64);
            prop_assert_eq!(record.timestamp.millis(), *time);
            prop_assert_eq!(record.key.as_deref(), key.as_deref());
            prop_assert_eq!(record.value.as_deref(), value.as_deref());
            let back: Vec<_> = record.headers.iter().collect();
            let headers: Vec<_> = headers.iter().map(|(k, v)| (k.as_str(), v.as_deref())).collect();
            prop_assert_eq!(back, headers);
        }
    }
}
