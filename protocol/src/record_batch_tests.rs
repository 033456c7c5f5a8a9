//! Tests of the batch header and its checks.

use proptest::prelude::*;

use super::*;
use crate::batch_builder::BatchBuilder;
use crate::error_code::ErrorCode;
use crate::record::{RecordLimits, open_producer_batch};

fn batch() -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None, None);
    for n in 0..3 {
        builder.push(Timestamp::from_millis(1000 + n), None, Some(b"value"), &[]);
    }
    builder.build().to_vec()
}

/// A batch with some bytes of its header replaced and its checksum made right again.
fn changed(at: usize, bytes: &[u8]) -> Vec<u8> {
    let mut batch = batch();
    batch[at..at + bytes.len()].copy_from_slice(bytes);
    seal(&mut batch);
    batch
}

/// Makes the header count this many records, one for each offset.
fn recount(batch: &mut [u8], records: u32) {
    batch[LAST_OFFSET_DELTA_AT..BASE_TIMESTAMP_AT].copy_from_slice(&(records - 1).to_be_bytes());
    batch[RECORD_COUNT_AT..RECORDS_AT].copy_from_slice(&records.to_be_bytes());
    seal(batch);
}

#[test]
fn a_newly_built_batch_passes_produce_validation_with_the_expected_header() {
    let batch = batch();
    let header = verify_producer_batch(&batch, 1000).unwrap();
    let expected = BatchHeader {
        base_offset: Offset::ZERO,
        batch_bytes: batch.len() as u32,
        leader_epoch: None,
        crc: header.crc,
        attributes: 0,
        compression: Compression::None,
        timestamp_type: TimestampType::Create,
        is_transactional: false,
        is_control: false,
        last_offset_delta: 2,
        base_timestamp: Timestamp::from_millis(1000),
        max_timestamp: Timestamp::from_millis(1002),
        producer: None,
        record_count: 3,
    };
    assert_eq!(header, expected);
    assert_eq!(header.next_offset().get(), 3);
}

#[test]
fn setting_the_base_offset_and_leader_epoch_keeps_the_crc_valid() {
    let mut batch = batch();
    stamp(&mut batch, Offset::new(1 << 40), LeaderEpoch::new(7));
    let header = verify_batch(&batch).unwrap();
    assert_eq!(header.base_offset.get(), 1 << 40);
    assert_eq!(header.last_offset().get(), (1 << 40) + 2);
    assert_eq!(header.leader_epoch, Some(LeaderEpoch::new(7)));
    assert_eq!(header.crc, batch_crc(&batch));
}

#[test]
fn any_bit_flip_outside_base_offset_and_leader_epoch_fails_verification() {
    let good = batch();
    // What the leader stamps is not covered, everything else is.
    for at in (LENGTH_AT..LEADER_EPOCH_AT).chain(MAGIC_AT..good.len()) {
        for bit in 0..8 {
            let mut bad = good.clone();
            bad[at] ^= 1 << bit;
            assert!(verify_batch(&bad).is_err(), "byte {at} bit {bit}");
        }
    }
}

#[test]
fn each_kind_of_malformed_batch_has_its_own_error() {
    let good = batch();
    let size = good.len() as u32;
    let parse = |bytes: &[u8]| verify_batch(bytes).unwrap_err();
    for (needed, have) in [(61, 60), (good.len(), good.len() - 1)] {
        assert_eq!(parse(&good[..have]), BatchError::TooShort { needed, have });
    }
    for length in [i32::MIN, -1, 0, 48, i32::MAX] {
        let bad = changed(LENGTH_AT, &length.to_be_bytes());
        assert_eq!(parse(&bad), BatchError::Length { length });
    }
    let bad = changed(MAGIC_AT, &[1]);
    assert_eq!(parse(&bad), BatchError::Magic { magic: 1 });
    let bad = changed(ATTRIBUTES_AT, &[0, 5]);
    assert_eq!(parse(&bad), BatchError::UnknownCompression { code: 5 });
    let bad = changed(BASE_OFFSET_AT, &i64::MAX.to_be_bytes());
    let overflow = BatchError::OffsetOverflow {
        base_offset: Offset::MAX,
        last_offset_delta: 2,
    };
    assert_eq!(parse(&bad), overflow);
    let negative = |field, value| BatchError::Negative { field, value };
    for (at, field) in [
        (LEADER_EPOCH_AT, "leader epoch"),
        (LAST_OFFSET_DELTA_AT, "last offset delta"),
        (RECORD_COUNT_AT, "record count"),
    ] {
        let bad = changed(at, &(-2_i32).to_be_bytes());
        assert_eq!(parse(&bad), negative(field, -2));
    }
    let bad = changed(BASE_OFFSET_AT, &(-1_i64).to_be_bytes());
    assert_eq!(parse(&bad), negative("base offset", -1));
    let bad = changed(RECORD_COUNT_AT, &4_i32.to_be_bytes());
    let counts = BatchError::Counts {
        record_count: 4,
        last_offset_delta: 2,
    };
    assert_eq!(parse(&bad), counts);
    let mut bad = good.clone();
    bad[CRC_AT] ^= 1;
    assert!(matches!(parse(&bad), BatchError::Crc { .. }));

    let too_large = BatchError::TooLarge {
        batch_bytes: size,
        bytes_max: size - 1,
    };
    assert_eq!(verify_producer_batch(&good, size - 1), Err(too_large));
    assert!(verify_producer_batch(&good, size).is_ok());
}

#[test]
fn compacted_batches_pass_verification_but_are_refused_from_a_producer() {
    let gap = changed(LAST_OFFSET_DELTA_AT, &9_i32.to_be_bytes());
    let header = verify_batch(&gap).unwrap();
    assert!(!header.has_every_offset());
    assert_eq!(header.next_offset().get(), 10);
    let counts = BatchError::Counts {
        record_count: 3,
        last_offset_delta: 9,
    };
    assert_eq!(verify_producer_batch(&gap, u32::MAX), Err(counts));

    let empty = changed(RECORD_COUNT_AT, &0_i32.to_be_bytes());
    assert_eq!(verify_batch(&empty).unwrap().record_count, 0);
    let refused = verify_producer_batch(&empty, u32::MAX);
    assert_eq!(refused, Err(BatchError::Empty));
}

#[test]
fn a_produced_batch_is_refused_if_its_record_count_is_too_large_for_its_size() {
    let counting = |attributes: u16, records: u32| {
        let mut bad = changed(ATTRIBUTES_AT, &attributes.to_be_bytes());
        recount(&mut bad, records);
        assert!(verify_batch(&bad).is_ok(), "a replica takes what is there");
        verify_producer_batch(&bad, u32::MAX)
    };
    let plain = u32::try_from((batch().len() - BATCH_HEADER_BYTES) / RECORD_BYTES_MIN).unwrap();
    let unfolded = |ratio: usize| {
        let bytes = (batch().len() - BATCH_HEADER_BYTES) * ratio;
        u32::try_from(bytes / RECORD_BYTES_MIN).unwrap()
    };
    let (gzip, zstd) = (unfolded(1032), unfolded(32 << 10));
    for (codec, records_max) in [(0, plain), (1, gzip), (4, zstd)] {
        for record_count in [records_max + 1, i32::MAX as u32] {
            let refused = BatchError::RecordCount {
                record_count,
                records_max,
            };
            assert_eq!(counting(codec, record_count), Err(refused));
        }
    }
    assert!(counting(1, gzip).is_ok());
}

/// Each codec at its best: the limit must not refuse what a producer can really write.
#[test]
fn records_that_compress_extremely_well_are_accepted() {
    for codec in &Compression::ALL[1..] {
        let mut builder = BatchBuilder::new(*codec, None);
        for _ in 0..100_000 {
            builder.push(Timestamp::from_millis(0), None, None, &[]);
        }
        let batch = builder.build();
        let records = verify_producer_batch(&batch, u32::MAX).map(|header| header.record_count);
        assert_eq!(records, Ok(100_000), "{codec}");
        // One long value is the extreme of every codec.
        let zeros = vec![0; 2 << 20];
        let packed = crate::compression::compress(*codec, &zeros);
        assert!(packed.len() * codec.ratio_max() >= zeros.len(), "{codec}");
    }
}

#[test]
fn producer_batches_with_forbidden_attributes_or_a_wrong_max_timestamp_are_refused() {
    let refused = |bad: Vec<u8>| {
        assert!(verify_batch(&bad).is_ok());
        verify_producer_batch(&bad, u32::MAX).unwrap_err()
    };
    for bit in [CONTROL_BIT, LOG_APPEND_BIT, TRANSACTIONAL_BIT] {
        let error = refused(changed(ATTRIBUTES_AT, &bit.to_be_bytes()));
        assert_eq!(error.code(), ErrorCode::InvalidBatch);
    }
    let error = refused(changed(MAX_TIMESTAMP_AT, &999_i64.to_be_bytes()));
    assert_eq!(error.code(), ErrorCode::InvalidTimestamp);
    // Bits that mean nothing yet are nobody's business.
    assert!(verify_producer_batch(&changed(ATTRIBUTES_AT, &[0xff, 0xc0]), u32::MAX).is_ok());
}

#[test]
fn a_producer_id_requires_an_epoch_and_a_sequence_number() {
    let stamped = |id: i64, epoch: i16, sequence: i32| {
        let mut bytes = id.to_be_bytes().to_vec();
        bytes.extend_from_slice(&epoch.to_be_bytes());
        bytes.extend_from_slice(&sequence.to_be_bytes());
        verify_producer_batch(&changed(PRODUCER_ID_AT, &bytes), u32::MAX)
    };
    assert!(stamped(0, 0, 0).unwrap().producer.is_some());
    assert!(stamped(i64::MAX, i16::MAX, i32::MAX).is_ok());
    // KafkaJS, sarama and aiokafka write an epoch or a sequence number without an id. They mean nothing.
    for (epoch, sequence) in [(-1, -1), (0, 0), (-1, 0), (0, -1)] {
        assert_eq!(stamped(-1, epoch, sequence).unwrap().producer, None);
    }
    let error = stamped(5, 0, -1).unwrap_err();
    assert_eq!(error, BatchError::PartialProducer);
    assert_eq!(error.code(), ErrorCode::InvalidBatch);
    assert!(stamped(5, -1, 0).is_err(), "an id without epoch");
}

#[test]
fn producer_id_epoch_and_sequence_round_trip_through_the_batch_header() {
    let stamp = ProducerStamp {
        id: ProducerId::new(i64::MAX as u64),
        epoch: ProducerEpoch::new(i16::MAX as u16),
        base_sequence: Some(Sequence::new(i32::MAX as u32)),
    };
    for base_sequence in [stamp.base_sequence, None] {
        let stamp = ProducerStamp {
            base_sequence,
            ..stamp
        };
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.set_producer(Some(stamp));
        builder.push(Timestamp::default(), None, None, &[]);
        let batch = builder.build();
        assert_eq!(verify_batch(&batch).unwrap().producer, Some(stamp));
    }
}

#[test]
fn set_producer_keeps_a_finished_batch_valid() {
    let producer = Some(ProducerStamp {
        id: ProducerId::new(9),
        epoch: ProducerEpoch::new(2),
        base_sequence: Some(Sequence::new(i32::MAX as u32)),
    });
    let mut batch = batch();
    let before = batch.clone();
    set_producer(&mut batch, producer);
    assert_eq!(verify_batch(&batch).unwrap().producer, producer);
    set_producer(&mut batch, None);
    assert_eq!(batch, before);
}

#[test]
fn batch_iteration_ends_with_an_error_at_a_truncated_batch() {
    let one = batch();
    let mut log = one.repeat(3);
    let sizes = Batches::new(&log).map(|item| item.unwrap().1.len());
    assert_eq!(sizes.collect::<Vec<_>>(), [one.len(); 3]);

    log.truncate(one.len() * 2 + 70);
    let mut batches = Batches::new(&log);
    assert!(batches.next().unwrap().is_ok());
    assert!(batches.next().unwrap().is_ok());
    let error = BatchError::TooShort {
        needed: one.len(),
        have: 70,
    };
    assert_eq!(batches.next(), Some(Err(error)));
    assert_eq!(batches.next(), None);
    assert_eq!(batches.position(), one.len() * 2);
    assert_eq!(Batches::new(&[]).next(), None);
}

proptest! {
    #[test]
    fn parsing_arbitrary_bytes_as_a_batch_never_panics(
        mut bytes in proptest::collection::vec(any::<u8>(), 0..200),
        plausible: bool,
    ) {
        if plausible && bytes.len() > 20 {
            let length = (bytes.len() - LOG_OVERHEAD) as u32;
            bytes[LENGTH_AT..LEADER_EPOCH_AT].copy_from_slice(&length.to_be_bytes());
            bytes[MAGIC_AT] = MAGIC;
        }
        crate::fuzzing::record_batch(&bytes);
    }
}

/// A batch without compression whose records are these bytes.
fn with_records(records: &[u8]) -> Vec<u8> {
    let mut batch = batch();
    batch.truncate(BATCH_HEADER_BYTES);
    batch.extend_from_slice(records);
    let length = (batch.len() - LOG_OVERHEAD) as u32;
    batch[LENGTH_AT..LEADER_EPOCH_AT].copy_from_slice(&length.to_be_bytes());
    seal(&mut batch);
    batch
}

/// One such batch had been stored, and ended every consumer at its offset.
#[test]
fn records_that_contradict_their_header_are_refused() {
    let good = batch()[BATCH_HEADER_BYTES..].to_vec();
    assert!(verify_producer_batch(&with_records(&good), u32::MAX).is_ok());
    let record = good.len() / 3;
    let changed = |at: usize, byte: u8| {
        let mut bad = good.clone();
        bad[at] = byte;
        bad
    };
    let too_many = [&good[..], &good[..record]].concat();
    let beyond = changed(2 * record, 120);
    let repeated = changed(record + 3, 0);
    let after = changed(2 * record + 3, 6);
    let cases: [(&str, Vec<u8>, &str); 8] = [
        ("too few", good[..2 * record].to_vec(), "length"),
        ("too many", too_many, "bytes are left"),
        ("garbage", vec![0xff; good.len()], "length"),
        ("zeros", vec![0; good.len()], "attributes"),
        ("a length beyond the batch", beyond, "length"),
        ("the offset of the one before", repeated, "offset delta"),
        ("an offset after the last", after, "offset delta"),
        ("a value longer than its record", changed(5, 100), "value"),
    ];
    for (what, records, reason) in cases {
        let bad = with_records(&records);
        let is_valid = verify_batch(&bad).is_ok();
        assert!(is_valid, "{what}: a replica takes what is there");
        match verify_producer_batch(&bad, u32::MAX) {
            Err(error @ BatchError::Records { .. }) => {
                assert!(error.to_string().contains(reason), "{what}: {error}");
                assert_eq!(error.code(), ErrorCode::CorruptBatch);
            }
            other => panic!("{what}: {other:?}"),
        }
    }
}

#[test]
fn invalid_compressed_records_are_detected_only_when_the_batch_is_decompressed() {
    for &codec in &Compression::ALL[1..] {
        let mut builder = BatchBuilder::new(codec, None);
        for n in 0..50 {
            builder.push(Timestamp::from_millis(n), None, Some(b"value"), &[]);
        }
        let good = builder.build().to_vec();
        let limits = |decompressed_bytes_max| RecordLimits {
            decompressed_bytes_max,
        };
        assert!(open_producer_batch(&good, limits(10_000)).is_ok());
        let opened = open_producer_batch(&good, limits(100));
        assert!(opened.is_err(), "{codec}: it unfolds to more");
        // One record fewer than there are.
        let mut miscounted = good.clone();
        recount(&mut miscounted, 49);
        // No block at all.
        let mut garbage = good;
        garbage[RECORDS_AT..].fill(0xa5);
        seal(&mut garbage);
        for bad in [miscounted, garbage] {
            assert!(verify_producer_batch(&bad, u32::MAX).is_ok());
            let opened = open_producer_batch(&bad, limits(10_000));
            assert!(opened.is_err(), "{codec}");
        }
    }
}
