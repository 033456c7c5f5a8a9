//! Record batches that clients of Kafka write, and that differ from what Highwater stores.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use highwater_protocol::ids::Timestamp;
use highwater_protocol::record::{RecordError, RecordLimits, UnpackedBatch};
use highwater_protocol::record_batch::{BatchHeader, Batches, set_max_timestamp, verify_batch};

/// Whether [`with_timestamps`] may have something to correct.
#[must_use]
pub fn lacks_timestamps(records: &[u8]) -> bool {
    let mut batches = Batches::new(records).map_while(Result::ok);
    batches.any(|(header, _)| lacks_timestamp(&header))
}

fn lacks_timestamp(header: &BatchHeader) -> bool {
    header.max_timestamp < header.base_timestamp
}

/// Corrects batches whose header has no largest timestamp: those of sarama before 1.45.1. Offsets by time and retention
/// depend on it. `left` is the number of bytes that may still be decompressed for that; batches that need more get the
/// time `now`.
///
/// What is wrong otherwise stays as it is: the handler refuses it.
#[must_use]
pub fn with_timestamps(records: &Bytes, left: &Cell<usize>, now: Timestamp) -> Bytes {
    let mut corrected: Option<BytesMut> = None;
    let mut at = 0;
    for batch in Batches::new(records) {
        let Ok((header, batch)) = batch else { break };
        let end = at + batch.len();
        if lacks_timestamp(&header) {
            // The correction replaces the checksum, so damage would no longer be noticed.
            if verify_batch(batch).is_err() {
                break;
            }
            let Some(newest) = newest(batch, left, now.max(header.base_timestamp)) else {
                break;
            };
            let whole = corrected.get_or_insert_with(|| BytesMut::from(&records[..]));
            set_max_timestamp(&mut whole[at..end], newest);
        }
        at = end;
    }
    corrected.map_or_else(|| records.clone(), BytesMut::freeze)
}

/// The largest timestamp of the records in a batch, or `otherwise` if it decompresses to too much.
fn newest(batch: &[u8], left: &Cell<usize>, otherwise: Timestamp) -> Option<Timestamp> {
    let limits = RecordLimits {
        decompressed_bytes_max: left.get(),
    };
    let unpacked = match UnpackedBatch::open(batch, limits) {
        Ok(unpacked) => unpacked,
        // A codec may also fail because of the limit.
        Err(RecordError::Compression(_)) => {
            // Part of the work was done.
            left.set(0);
            return Some(otherwise);
        }
        Err(_) => return None,
    };
    left.set(left.get().saturating_sub(unpacked.unfolded_bytes()));
    let records = unpacked.iter().map_while(Result::ok);
    records.map(|record| record.timestamp).max()
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compression::Compression;
    use highwater_protocol::record_batch::verify_producer_batch;

    use super::*;

    fn batch(codec: Compression, times: &[i64]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(codec, None);
        for time in times {
            builder.push(Timestamp::from_millis(*time), None, Some(&[7; 90]), &[]);
        }
        builder.build().to_vec()
    }

    /// If only values counted, each batch of a request could decompress keys up to the limit of all.
    #[test]
    fn record_keys_count_towards_the_decompressed_size_limit() {
        let now = Timestamp::from_millis(50);
        let mut builder = BatchBuilder::new(Compression::Zstd, None);
        builder.push(now, Some(&[7; 9000]), None, &[]);
        let mut batch = builder.build().to_vec();
        set_max_timestamp(&mut batch, Timestamp::from_millis(-1));
        let left = Cell::new(10_000);
        let _ = with_timestamps(&batch.into(), &left, now);
        assert!(left.get() < 1000, "{left:?}");
    }

    #[test]
    fn a_missing_max_timestamp_is_computed_from_the_records() {
        for codec in Compression::ALL.iter().copied() {
            let good = batch(codec, &[5, 9, 7]);
            let left = Cell::new(10_000);
            let now = Timestamp::from_millis(50);
            let unchanged = with_timestamps(&Bytes::from(good.clone()), &left, now);
            assert_eq!((&unchanged[..], left.get()), (&good[..], 10_000));
            let mut bad = good.clone();
            set_max_timestamp(&mut bad, Timestamp::from_millis(-1));
            assert!(verify_producer_batch(&bad, u32::MAX).is_err());
            let both = Bytes::from([&good[..], &bad].concat());
            let corrected = with_timestamps(&both, &left, now);
            assert_eq!(corrected, [&good[..], &good].concat());
            assert!(lacks_timestamps(&both) && !lacks_timestamps(&corrected));
            assert_eq!(left.get() < 10_000, codec != Compression::None);
            if codec != Compression::None {
                // A client cannot make the broker unfold more than that, but its batches are still accepted.
                let corrected = with_timestamps(&both, &Cell::new(10), now);
                let header = verify_producer_batch(&corrected[good.len()..], u32::MAX).unwrap();
                assert_eq!(header.max_timestamp, now);
            }
            let mut damaged = both.to_vec();
            *damaged.last_mut().unwrap() ^= 1;
            let damaged = Bytes::from(damaged);
            assert_eq!(with_timestamps(&damaged, &left, now), damaged);
        }
        for other in [Bytes::new(), Bytes::from_static(b"not a batch")] {
            let now = Timestamp::from_millis(50);
            assert_eq!(with_timestamps(&other, &Cell::new(10_000), now), other);
        }
    }
}
