//! Converts what Kafka stores and Highwater does not, where every record stays the same: the messages of Kafka 0.10 and earlier,
//! and batches whose producer fields make no sense. No I/O.
//!
//! An old message becomes a batch of its own, because Kafka's cleaner does not keep the range of offsets of a compressed set.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Buf as _;
use highwater_kafka::messages::fetch::PartitionData;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::{Compression, decompress};
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::limits::DECOMPRESSED_BYTES_MAX_DEFAULT;
use highwater_protocol::record_batch::{
    BATCH_HEADER_BYTES, BatchError, BatchHeader, LOG_OVERHEAD, batch_crc, clear_producer,
    set_append_time, stamp,
};
use highwater_protocol::restored_batch::RESTORED_END_MAX;

use crate::source::batches::{Batch, whole_batches};

/// The rest of a response is fetched again once its converted batches have this size.
const CONVERTED_BYTES_MAX: usize = 4 << 20;
/// Producer id, epoch and base sequence in the header of a batch.
const PRODUCER_FIELDS: Range<usize> = 43..57;
/// In the attributes of an old message.
const CODEC_MASK: u8 = 0b111;
const APPEND_TIME_BIT: u8 = 0b1000;
const NO_TIMESTAMP: i64 = -1;
/// The header of the LZ4 frames that Kafka's brokers write.
const LZ4_HEADER: &[u8] = b"\x04\x22\x4d\x18\x60\x40\x82";
/// The same in a message with magic 0, where the checksum in the last byte wrongly covers the first four too.
const OLD_LZ4_HEADER: &[u8] = b"\x04\x22\x4d\x18\x60\x40\x1a";

/// The first batches of a response to a fetch at `position`. An error concerns the very first.
pub(super) fn batches(fetched: &PartitionData, position: u64) -> Result<Vec<Batch>, BatchError> {
    let error = match whole_batches(fetched) {
        Ok(batches) => return Ok(batches),
        Err(error) => error,
    };
    let mut rest: &[u8] = fetched.records.as_deref().unwrap_or_default();
    let (mut converted, mut capacity) = (Vec::new(), CONVERTED_BYTES_MAX);
    while capacity > 0
        && let Some(entry) = take_entry(&mut rest)
    {
        let found = match without_producer(entry) {
            Some(batch) => {
                capacity = capacity.saturating_sub(entry.len());
                Some(vec![batch])
            }
            None => of_old_format(entry, position, &mut capacity),
        };
        let Some(found) = found else {
            break;
        };
        converted.extend(found);
    }
    if converted.is_empty() {
        return Err(error);
    }
    Ok(converted)
}

/// Takes a batch or an old message. Both begin with an offset and a length.
fn take_entry<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut fields = *rest;
    fields.try_get_u64().ok()?;
    let length = usize::try_from(fields.try_get_i32().ok()?).ok()?;
    rest.split_off(..LOG_OVERHEAD + length)
}

/// A batch outside of transactions, whatever its producer fields are. The copy does not keep them anyway.
fn without_producer(entry: &[u8]) -> Option<Batch> {
    let mut raw = *entry.first_chunk::<BATCH_HEADER_BYTES>()?;
    raw[PRODUCER_FIELDS].fill(u8::MAX);
    let header = BatchHeader::parse(&raw).ok()?;
    if header.is_transactional || header.is_control || header.crc != batch_crc(entry) {
        return None;
    }
    let mut bytes = entry.to_vec();
    clear_producer(&mut bytes);
    Some(Batch {
        header: BatchHeader::parse(&bytes).ok()?,
        bytes: bytes.into(),
        is_visible: header.record_count > 0,
    })
}

/// The records of an old message from `position` on, until they have used up the bytes of `capacity`.
fn of_old_format(entry: &[u8], position: u64, capacity: &mut usize) -> Option<Vec<Batch>> {
    let outer = Message::parse(entry).filter(|_| entry.len() <= DECOMPRESSED_BYTES_MAX_DEFAULT)?;
    let unpacked;
    let mut rest: &[u8] = match outer.codec {
        Compression::None => entry,
        codec => {
            let packed = with_standard_header(outer.value?);
            unpacked = decompress(codec, &packed, DECOMPRESSED_BYTES_MAX_DEFAULT).ok()?;
            &unpacked[..]
        }
    };
    // The outer message has the offset of the last inner one. Inner offsets are absolute with magic 0, and relative with magic 1.
    let base = outer.offset.checked_sub(last_offset(rest)?)?;
    let mut batches = Vec::new();
    while *capacity > 0 && !rest.is_empty() {
        let mut message = Message::parse(take_entry(&mut rest)?)?;
        message.offset += base;
        if message.offset >= position {
            let batch = message.to_batch(outer.has_append_time.then_some(outer.timestamp))?;
            *capacity = capacity.saturating_sub(batch.bytes.len());
            batches.push(batch);
        }
    }
    Some(batches)
}

/// Corrects the header of an old LZ4 frame. The checksum of the message has shown that it is not damaged.
fn with_standard_header(packed: &[u8]) -> Cow<'_, [u8]> {
    match packed.strip_prefix(OLD_LZ4_HEADER) {
        Some(blocks) => Cow::Owned([LZ4_HEADER, blocks].concat()),
        None => Cow::Borrowed(packed),
    }
}

/// `None` unless all messages are sound and uncompressed, and their offsets rise.
fn last_offset(mut messages: &[u8]) -> Option<u64> {
    let mut last = None;
    while !messages.is_empty() {
        let message = Message::parse(take_entry(&mut messages)?)?;
        if message.codec != Compression::None || Some(message.offset) <= last {
            return None;
        }
        last = Some(message.offset);
    }
    last
}

/// A message with magic 0 or 1. If it is compressed, its value is a set of further messages.
struct Message<'a> {
    offset: u64,
    codec: Compression,
    has_append_time: bool,
    timestamp: Timestamp,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    fn parse(mut rest: &'a [u8]) -> Option<Self> {
        let offset = rest.try_get_u64().ok()?;
        let _length = rest.try_get_i32().ok()?;
        let (expected, mut actual) = (rest.try_get_u32().ok()?, flate2::Crc::new());
        actual.update(rest);
        let (magic, attributes) = (rest.try_get_u8().ok()?, rest.try_get_u8().ok()?);
        let millis = match magic {
            0 => NO_TIMESTAMP,
            1 => rest.try_get_i64().ok()?,
            _ => return None,
        };
        let message = Self {
            offset,
            codec: Compression::from_code(attributes & CODEC_MASK)?,
            has_append_time: magic == 1 && attributes & APPEND_TIME_BIT != 0,
            timestamp: Timestamp::from_millis(millis),
            key: take_nullable(&mut rest)?,
            value: take_nullable(&mut rest)?,
        };
        let is_sound =
            actual.sum() == expected && rest.is_empty() && offset < RESTORED_END_MAX.get();
        is_sound.then_some(message)
    }

    fn to_batch(&self, append_time: Option<Timestamp>) -> Option<Batch> {
        let mut builder = BatchBuilder::with_chunk_bytes(Compression::None, None, 1024);
        builder.push(self.timestamp, self.key, self.value, &[]);
        let mut bytes = builder.build().to_vec();
        stamp(&mut bytes, Offset::new(self.offset), LeaderEpoch::ZERO);
        if let Some(time) = append_time {
            set_append_time(&mut bytes, time);
        }
        let mut header = BatchHeader::parse(&bytes).ok()?;
        // The source has stored no epoch, so a checkpoint must not get one.
        header.leader_epoch = None;
        Some(Batch {
            header,
            bytes: bytes.into(),
            is_visible: true,
        })
    }
}

/// Takes a length and that many bytes. The inner `None` stands for a negative length.
fn take_nullable<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match usize::try_from(rest.try_get_i32().ok()?) {
        Ok(length) => rest.split_off(..length).map(Some),
        Err(_) => Some(None),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut as _;
    use highwater_protocol::compression::compress;
    use highwater_protocol::record::records_ref;
    use highwater_protocol::record_batch::set_max_timestamp;
    use highwater_protocol::restored_batch::verify_restored_batch;

    use super::*;

    /// A message without a key. It has magic 1 if it has a time.
    fn message(offset: u64, attributes: u8, millis: Option<i64>, value: &[u8]) -> Vec<u8> {
        let mut body = vec![u8::from(millis.is_some()), attributes];
        if let Some(millis) = millis {
            body.put_i64(millis);
        }
        body.put_i32(-1);
        body.put_i32(value.len() as i32);
        body.put_slice(value);
        let (mut entry, mut crc) = (Vec::<u8>::new(), flate2::Crc::new());
        crc.update(&body);
        entry.put_u64(offset);
        entry.put_i32(body.len() as i32 + 4);
        entry.put_u32(crc.sum());
        entry.put_slice(&body);
        entry
    }

    /// Offset, time and value of the first record of each batch.
    fn read(records: &[u8], position: u64) -> Option<Vec<String>> {
        let fetched = PartitionData {
            records: Some(records.to_vec().into()),
            ..PartitionData::default()
        };
        let describe = |batch: &Batch| {
            verify_restored_batch(&batch.bytes, u32::MAX).unwrap();
            let record = records_ref(&batch.bytes).unwrap().next().unwrap().unwrap();
            format!(
                "{} {} {}",
                record.offset,
                record.timestamp.millis(),
                record.text().unwrap()
            )
        };
        Some(
            batches(&fetched, position)
                .ok()?
                .iter()
                .map(describe)
                .collect(),
        )
    }

    #[test]
    fn old_messages_are_converted_up_to_the_first_that_is_damaged_or_cut_off() {
        let mut records = [message(3, 0, None, b"a"), message(5, 0, Some(7), b"b")].concat();
        assert_eq!(read(&records, 0).unwrap(), ["3 -1 a", "5 7 b"]);
        assert_eq!(read(&records[..records.len() - 1], 0).unwrap(), ["3 -1 a"]);
        *records.last_mut().unwrap() = b'x';
        assert_eq!(read(&records, 0).unwrap(), ["3 -1 a"]);
        assert_eq!(read(&records, 4), None);
    }

    #[test]
    fn compressed_old_messages_keep_their_offsets_and_times() {
        let inner = [message(0, 0, Some(1), b"a"), message(2, 0, Some(2), b"b")].concat();
        let (gzip, packed) = (
            Compression::Gzip.code(),
            compress(Compression::Gzip, &inner),
        );
        let created = message(12, gzip, Some(2), &packed);
        assert_eq!(read(&created, 0).unwrap(), ["10 1 a", "12 2 b"]);
        let appended = message(12, gzip | APPEND_TIME_BIT, Some(9), &packed);
        assert_eq!(read(&appended, 11).unwrap(), ["12 9 b"]);
    }

    #[test]
    fn old_messages_are_read_despite_the_wrong_checksum_of_their_lz4_header() {
        let inner = [message(4, 0, None, b"a"), message(6, 0, None, b"b")].concat();
        let frame = compress(Compression::Lz4, &inner);
        let old = [OLD_LZ4_HEADER, frame.strip_prefix(LZ4_HEADER).unwrap()].concat();
        let set = message(6, Compression::Lz4.code(), None, &old);
        assert_eq!(read(&set, 0).unwrap(), ["4 -1 a", "6 -1 b"]);
    }

    #[test]
    fn a_batch_with_negative_producer_fields_is_copied_if_its_checksum_is_right() {
        let time = Timestamp::from_millis(1);
        let mut builder = BatchBuilder::new(Compression::None, None);
        builder.push(time, None, Some(b"a"), &[]);
        let mut bytes = builder.build().to_vec();
        bytes[PRODUCER_FIELDS].fill(0xfe);
        assert_eq!(read(&bytes, 0), None);
        // It computes the checksum again.
        set_max_timestamp(&mut bytes, time);
        assert_eq!(read(&bytes, 0).unwrap(), ["0 1 a"]);
    }
}
