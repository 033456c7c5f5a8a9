//! What compaction leaves of record batches: fewer records over the same offsets, or none.
//!
//! Offsets, leader epoch, producer and sequence numbers of a batch never change. So a compacted log has no gaps, and
//! everything that follows from headers alone stays as it was. Where whole batches are gone, a *filler* covers their
//! offsets: an empty batch without a producer.

use crate::compression::{self, Compression};
use crate::ids::{LeaderEpoch, Offset, Timestamp};
use crate::record::{RecordError, RecordRef, UnpackedBatch};
use crate::record_batch::{
    BATCH_HEADER_BYTES, BatchHeader, TimestampType, rewrite, set_delete_horizon, write_empty,
};
use crate::varint::{VARLONG_BYTES_MAX, read_varint, read_varlong, write_varint};

/// A batch without records.
pub type EmptyBatch = [u8; BATCH_HEADER_BYTES];

/// What is left of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remains {
    /// All records: the batch stays as it is.
    Everything,
    /// Some records, in this batch.
    Some(Vec<u8>),
    /// No record.
    Nothing,
}

/// An empty batch over the offsets from `first` to before `end`, at least one and at most 2^31.
///
/// # Panics
/// When that is not so.
#[must_use]
pub fn filler(first: Offset, end: Offset, epoch: LeaderEpoch) -> EmptyBatch {
    let delta = end.get().checked_sub(first.get() + 1);
    let delta = delta.and_then(|delta| i32::try_from(delta).ok());
    let last_offset_delta = delta.expect("a filler covers 1 to 2^31 offsets");
    write_empty(None, first, last_offset_delta, epoch)
}

/// The batch without its records. It still has its producer and its sequence numbers.
///
/// # Panics
/// When `batch` is shorter than a header.
#[must_use]
pub fn emptied(batch: &[u8]) -> EmptyBatch {
    let raw = batch
        .first_chunk()
        .expect("a batch is at least a header long");
    write_empty(Some(raw), Offset::ZERO, 0, LeaderEpoch::ZERO)
}

/// The marker with the time from which compaction may remove it: byte for byte as Kafka stores it, in place of the base
/// timestamp. `None`: the batch is no marker.
#[must_use]
pub fn with_delete_horizon(marker: &[u8], at: Timestamp) -> Option<Vec<u8>> {
    let header = BatchHeader::parse(marker).ok()?;
    let (_, record) = read_varint(marker.get(BATCH_HEADER_BYTES..)?)?;
    let (attributes, record) = record.split_first()?;
    let (delta, rest) = read_varlong(record)?;
    // The timestamp of the record stays the same.
    let timestamp = header.base_timestamp.millis().wrapping_add(delta);
    let mut body = vec![*attributes];
    put_varint(&mut body, timestamp.wrapping_sub(at.millis()));
    body.extend_from_slice(rest);
    let mut batch = marker[..BATCH_HEADER_BYTES].to_vec();
    put_varint(&mut batch, body.len() as i64);
    batch.extend_from_slice(&body);
    set_delete_horizon(&mut batch, at);
    rewrite(&mut batch, Compression::None, 1, header.max_timestamp);
    Some(batch)
}

fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut bytes = [0; VARLONG_BYTES_MAX];
    let length = write_varint(&mut bytes, value);
    out.extend_from_slice(&bytes[..length]);
}

/// Removes records from a batch. `keep` is called once for each record, in order.
///
/// # Errors
/// A record cannot be read.
pub fn thin(
    raw: &[u8],
    unpacked: &UnpackedBatch<'_>,
    keep: impl FnMut(&RecordRef<'_>) -> bool,
) -> Result<Remains, RecordError> {
    thin_within(
        raw,
        unpacked,
        Offset::ZERO..=unpacked.header().last_offset(),
        keep,
    )
}

/// As [`thin`], but removes all records outside of `offsets`, which it does not read if it need not.
///
/// # Errors
/// A record cannot be read.
pub fn thin_within(
    raw: &[u8],
    unpacked: &UnpackedBatch<'_>,
    offsets: std::ops::RangeInclusive<Offset>,
    mut keep: impl FnMut(&RecordRef<'_>) -> bool,
) -> Result<Remains, RecordError> {
    let header = unpacked.header();
    let plain = unpacked.data();
    // Records are encoded relative to the header, which does not change: their bytes are copied.
    let mut kept: Vec<std::ops::Range<usize>> = Vec::new();
    let (mut count, mut newest) = (0, None);
    let mut records = unpacked.iter_near(*offsets.start());
    let mut at = plain.len() - records.bytes_left();
    while let Some(record) = records.next() {
        let record = record?;
        let end = plain.len() - records.bytes_left();
        if record.offset > *offsets.end() {
            break;
        }
        if record.offset >= *offsets.start() && keep(&record) {
            count += 1;
            newest = newest.max(Some(record.timestamp));
            match kept.last_mut() {
                Some(last) if last.end == at => last.end = end,
                _ => kept.push(at..end),
            }
        }
        at = end;
    }
    let Some(newest) = newest else {
        return Ok(Remains::Nothing);
    };
    if count == header.record_count {
        return Ok(Remains::Everything);
    }
    let batch = with_records(raw, header, plain, &kept, count, newest);
    Ok(Remains::Some(batch))
}

fn with_records(
    raw: &[u8],
    header: &BatchHeader,
    plain: &[u8],
    kept: &[std::ops::Range<usize>],
    count: u32,
    newest: Timestamp,
) -> Vec<u8> {
    let bytes = kept.iter().map(std::ops::Range::len).sum::<usize>();
    let mut batch = Vec::with_capacity(BATCH_HEADER_BYTES + bytes);
    batch.extend_from_slice(&raw[..BATCH_HEADER_BYTES]);
    for range in kept {
        batch.extend_from_slice(&plain[range.clone()]);
    }
    let mut codec = Compression::None;
    if header.compression != Compression::None {
        let mut packed = batch[..BATCH_HEADER_BYTES].to_vec();
        let records = &batch[BATCH_HEADER_BYTES..];
        compression::compress_into(header.compression, None, records, &mut packed);
        // Only a wider window than the default one explains that fewer records take twice the bytes.
        if header.compression == Compression::Zstd && packed.len() > 2 * raw.len() {
            packed.truncate(BATCH_HEADER_BYTES);
            compression::compress_zstd_wide(records, &mut packed);
        }
        if packed.len() < batch.len() {
            batch = packed;
            codec = header.compression;
        }
    }
    // The time of an append belongs to the batch, not to its records.
    let newest = match header.timestamp_type {
        TimestampType::Create => newest,
        TimestampType::LogAppend => header.max_timestamp,
    };
    rewrite(&mut batch, codec, count, newest);
    batch
}

impl BatchHeader {
    /// Whether the batch stands for offsets whose batches were removed.
    #[must_use]
    pub const fn is_filler(&self) -> bool {
        self.record_count == 0 && self.producer.is_none() && !self.is_control
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::batch_builder::BatchBuilder;
    use crate::control_batch::{Control, Marker};
    use crate::ids::{ProducerEpoch, ProducerId, Sequence};
    use crate::record::RecordLimits;
    use crate::record_batch::{ProducerStamp, stamp, verify_batch, verify_producer_batch};
    use crate::transaction_record::TransactionResult;

    /// With a narrower window, a batch that loses a record could grow more than tenfold.
    #[test]
    fn compaction_does_not_enlarge_a_batch_compressed_with_a_large_zstd_window() {
        let noise = (0..20_000_u32)
            .flat_map(|n| crate::partitioner::murmur2(&n.to_le_bytes()).to_le_bytes());
        let mut value: Vec<u8> = noise.collect();
        value.resize(3 << 20, 0);
        let mut builder = BatchBuilder::new(Compression::None, None);
        let now = Timestamp::from_millis(1);
        for _ in 0..5 {
            builder.push(now, None, Some(&value), &[]);
        }
        let plain = builder.build();
        let mut raw = plain[..BATCH_HEADER_BYTES].to_vec();
        compression::compress_zstd_wide(&plain[BATCH_HEADER_BYTES..], &mut raw);
        rewrite(&mut raw, Compression::Zstd, 5, now);
        let unpacked = open(&raw);
        let Ok(Remains::Some(thinned)) = thin(&raw, &unpacked, |record| record.offset.get() > 0)
        else {
            panic!("four records stay");
        };
        assert!(thinned.len() <= raw.len() && raw.len() < 100_000);
        assert_eq!(open(&thinned).iter().count(), 4);
    }

    /// Record n has n as its key, its value and its timestamp.
    fn batch(codec: Compression, records: u8) -> Vec<u8> {
        let mut builder = BatchBuilder::new(codec, None);
        builder.set_producer(Some(ProducerStamp {
            id: ProducerId::new(7),
            epoch: ProducerEpoch::new(2),
            base_sequence: Some(Sequence::new(40)),
        }));
        for n in 0..records {
            let time = Timestamp::from_millis(n.into());
            builder.push(time, Some(&[n]), Some(&[n; 50]), &[]);
        }
        let mut batch = builder.build().to_vec();
        stamp(&mut batch, Offset::new(100), LeaderEpoch::new(3));
        batch
    }

    fn open(batch: &[u8]) -> UnpackedBatch<'_> {
        UnpackedBatch::open(batch, RecordLimits::default()).unwrap()
    }

    /// Where a batch stands in the log and in its producer's sequence.
    fn place(of: &BatchHeader) -> (Offset, Offset, Option<LeaderEpoch>, Option<ProducerStamp>) {
        let (first, end) = (of.base_offset, of.next_offset());
        (first, end, of.leader_epoch, of.producer)
    }

    fn thinned(batch: &[u8], keep: impl Fn(u8) -> bool) -> Remains {
        thin(batch, &open(batch), |record| keep(record.key.unwrap()[0])).unwrap()
    }

    proptest! {
        #[test]
        fn a_compacted_batch_has_the_retained_records_and_its_original_offset_range(
            kept in prop::collection::vec(any::<bool>(), 1..40),
            codec in prop::sample::select(Compression::ALL),
        ) {
            let whole = batch(codec, kept.len() as u8);
            let before = verify_batch(&whole).unwrap();
            let expected: Vec<u8> = (0..kept.len() as u8).filter(|n| kept[usize::from(*n)]).collect();
            let remains = match thinned(&whole, |key| kept[usize::from(key)]) {
                Remains::Everything => {
                    prop_assert_eq!(expected.len(), kept.len());
                    return Ok(());
                }
                Remains::Nothing => {
                    prop_assert!(expected.is_empty());
                    return Ok(());
                }
                Remains::Some(batch) => batch,
            };
            let after = verify_batch(&remains).unwrap();
            prop_assert_eq!(place(&after), place(&before));
            prop_assert_eq!(after.max_timestamp.millis(), i64::from(*expected.last().unwrap()));
            prop_assert_eq!(after.record_count as usize, expected.len());
            let opened = open(&remains);
            let records: Vec<_> = opened.iter().map(Result::unwrap).collect();
            prop_assert_eq!(records.len(), expected.len());
            for (record, key) in records.iter().zip(&expected) {
                prop_assert_eq!(record.key, Some(&[*key][..]));
                prop_assert_eq!(record.value, Some(&[*key; 50][..]));
                prop_assert_eq!(record.offset.get(), 100 + u64::from(*key));
                prop_assert_eq!(record.timestamp.millis(), i64::from(*key));
            }
            // Once more: compaction passes over the same batch again and again.
            let last = *expected.last().unwrap();
            let again = thinned(&remains, |key| key == last);
            prop_assert_eq!(again == Remains::Everything, expected.len() == 1);
        }
    }

    #[test]
    fn a_batch_emptied_by_compaction_keeps_its_offset_range() {
        let whole = batch(Compression::Zstd, 9);
        let before = verify_batch(&whole).unwrap();
        let after = verify_batch(&emptied(&whole)).unwrap();
        assert_eq!(after.record_count, 0);
        assert_eq!(after.compression, Compression::None);
        assert_eq!(place(&after), place(&before));
        assert_eq!((after.newest_timestamp(), after.is_filler()), (None, false));
        assert!(open(&emptied(&whole)).iter().next().is_none());

        let (first, end) = (Offset::new(5), Offset::new(5 + (1 << 31)));
        let filler = filler(first, end, LeaderEpoch::new(8));
        let header = verify_batch(&filler).unwrap();
        assert!(header.is_filler());
        assert_eq!((header.base_offset, header.next_offset()), (first, end));
        assert_eq!(header.leader_epoch, Some(LeaderEpoch::new(8)));
        assert!(verify_producer_batch(&filler, u32::MAX).is_err());
    }

    #[test]
    fn setting_a_delete_horizon_preserves_a_transaction_marker_and_its_timestamp() {
        let marker = Marker {
            producer: ProducerId::new(7),
            epoch: ProducerEpoch::new(2),
            result: TransactionResult::Abort,
            coordinator_epoch: LeaderEpoch::new(3),
        };
        let time = Timestamp::from_millis(1_700_000_000_000);
        let mut batch = marker.to_batch(time);
        stamp(&mut batch, Offset::new(100), LeaderEpoch::new(3));
        assert_eq!(BatchHeader::parse(&batch).unwrap().delete_horizon(), None);
        for days in [1, 400] {
            let at = Timestamp::from_millis(time.millis() + days * 24 * 3600 * 1000);
            batch = with_delete_horizon(&batch, at).unwrap();
            let header = verify_batch(&batch).unwrap();
            assert_eq!(header.delete_horizon(), Some(at));
            assert_eq!(header.max_timestamp, time);
            assert_eq!(header.base_offset, Offset::new(100));
            assert_eq!(Control::parse(&batch).unwrap(), Control::Marker(marker));
            let opened = open(&batch);
            let record = opened.iter().next().unwrap().unwrap();
            assert_eq!(record.timestamp, time);
        }
    }
}
