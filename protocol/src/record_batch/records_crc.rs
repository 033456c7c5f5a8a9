//! The checksum of the records alone, from what the header says.
//!
//! A batch's checksum covers header fields that change while its records stay: timestamps that the broker
//! writes, a leader's marks. Checksums of two pieces join into that of the whole, so the piece in front can be
//! taken out again, and nobody has to read the records.

use super::{
    ATTRIBUTES_AT, BASE_SEQUENCE_AT, BASE_TIMESTAMP_AT, BATCH_HEADER_BYTES, BatchHeader,
    LAST_OFFSET_DELTA_AT, MAX_TIMESTAMP_AT, PRODUCER_EPOCH_AT, PRODUCER_ID_AT, RECORD_COUNT_AT,
    RECORDS_AT, producer_fields,
};
use crate::checksum::{crc32c, crc32c_append};

/// What one zero bit does to a checksum, for each bit of it; bits reflected, as CRC-32C has them.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// A linear function on checksums: where each of the 32 bits goes.
type Operator = [u32; 32];

/// Lengths of batches fit this many bits.
const LENGTH_BITS: usize = 28;

/// What 2^n zero bytes do to a checksum.
static ZERO_BYTES: [Operator; LENGTH_BITS] = zero_bytes();

const fn apply(operator: &Operator, checksum: u32) -> u32 {
    let mut sum = 0;
    let mut bit = 0;
    while bit < 32 {
        // Without a branch: the bits of a checksum are as good as random.
        sum ^= operator[bit] & 0_u32.wrapping_sub(checksum >> bit & 1);
        bit += 1;
    }
    sum
}

const fn twice(operator: &Operator) -> Operator {
    let mut squared = [0; 32];
    let mut bit = 0;
    while bit < 32 {
        squared[bit] = apply(operator, operator[bit]);
        bit += 1;
    }
    squared
}

const fn zero_bytes() -> [Operator; LENGTH_BITS] {
    let mut operator = [0; 32];
    operator[0] = POLYNOMIAL;
    let mut bit = 1;
    while bit < 32 {
        operator[bit] = 1 << (bit - 1);
        bit += 1;
    }
    // One bit, two, four, eight.
    operator = twice(&twice(&twice(&operator)));
    let mut operators = [operator; LENGTH_BITS];
    let mut n = 1;
    while n < LENGTH_BITS {
        operators[n] = twice(&operators[n - 1]);
        n += 1;
    }
    operators
}

/// What `bytes` zero bytes after a piece do to its checksum.
pub(super) fn behind_zeros(mut checksum: u32, bytes: usize) -> u32 {
    // One step for each bit that is set. A test of every bit would often be mispredicted.
    let mut rest = bytes;
    while let Some(operator) = ZERO_BYTES.get(rest.trailing_zeros() as usize) {
        checksum = apply(operator, checksum);
        rest &= rest - 1;
    }
    checksum
}

/// Continues the CRC-32C of the bytes before a batch over the whole batch, if the batch's checksum is right. Only the
/// header is read: its checksum stands for everything after it.
///
/// # Panics
/// When `batch` is shorter than a header.
#[must_use]
pub fn append_batch_crc(before: u32, header: &BatchHeader, batch: &[u8]) -> u32 {
    let head = crc32c_append(before, &batch[..ATTRIBUTES_AT]);
    behind_zeros(head, header.batch_bytes as usize - ATTRIBUTES_AT) ^ header.crc
}

impl BatchHeader {
    /// The CRC-32C of the records as they lie in the batch, compressed or not, if the batch has a producer and
    /// its checksum is right. The same records have the same one whatever the header says of time and place.
    #[must_use]
    pub fn records_crc(&self) -> u32 {
        const FROM: usize = ATTRIBUTES_AT;
        let mut head = [0; RECORDS_AT - FROM];
        let mut put = |at: usize, bytes: &[u8]| {
            head[at - FROM..at - FROM + bytes.len()].copy_from_slice(bytes);
        };
        let (id, epoch, sequence) = producer_fields(self.producer);
        put(ATTRIBUTES_AT, &self.attributes.to_be_bytes());
        put(LAST_OFFSET_DELTA_AT, &self.last_offset_delta.to_be_bytes());
        put(
            BASE_TIMESTAMP_AT,
            &self.base_timestamp.millis().to_be_bytes(),
        );
        put(MAX_TIMESTAMP_AT, &self.max_timestamp.millis().to_be_bytes());
        put(PRODUCER_ID_AT, &id.to_be_bytes());
        put(PRODUCER_EPOCH_AT, &epoch.to_be_bytes());
        put(BASE_SEQUENCE_AT, &sequence.to_be_bytes());
        put(RECORD_COUNT_AT, &self.record_count.to_be_bytes());
        let records = self.batch_bytes as usize - BATCH_HEADER_BYTES;
        self.crc ^ behind_zeros(crc32c(&head), records)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::batch_builder::BatchBuilder;
    use crate::compression::Compression;
    use crate::ids::{ProducerEpoch, ProducerId, Sequence, Timestamp};
    use crate::record_batch::{ProducerStamp, seal, set_producer};

    proptest! {
        #[test]
        fn the_records_crc_derived_from_the_batch_header_equals_the_crc_of_the_record_bytes(
            value in prop::collection::vec(any::<u8>(), 0..3000),
            times in any::<(i32, i32)>(),
            (id, epoch, sequence) in (0..1_u64 << 40, 0..1_u16 << 15, 0..1_u32 << 31),
            unknown_attributes in 0_u8..,
        ) {
            let mut builder = BatchBuilder::new(Compression::None, None);
            builder.push(Timestamp::from_millis(times.0.into()), None, Some(&value), &[]);
            let mut batch = builder.build().to_vec();
            let expected = crc32c(&batch[RECORDS_AT..]);
            batch[ATTRIBUTES_AT] = unknown_attributes;
            let base_sequence = Some(Sequence::new(sequence));
            let (id, epoch) = (ProducerId::new(id), ProducerEpoch::new(epoch));
            set_producer(&mut batch, Some(ProducerStamp { id, epoch, base_sequence }));
            prop_assert_eq!(BatchHeader::parse(&batch).unwrap().records_crc(), expected);
            // Another time, the same records.
            batch[MAX_TIMESTAMP_AT..PRODUCER_ID_AT].copy_from_slice(&i64::from(times.1).to_be_bytes());
            seal(&mut batch);
            prop_assert_eq!(BatchHeader::parse(&batch).unwrap().records_crc(), expected);
        }
    }

    #[test]
    fn combining_the_batch_crcs_gives_the_crc_of_the_whole_file() {
        let mut file = Vec::new();
        let mut joined = 0;
        for n in 0..20_u8 {
            let mut builder = BatchBuilder::new(Compression::None, None);
            let value = vec![n; usize::from(n) * 100];
            builder.push(Timestamp::from_millis(n.into()), None, Some(&value), &[]);
            let batch = builder.build();
            let header = BatchHeader::parse(&batch).unwrap();
            joined = append_batch_crc(joined, &header, &batch[..BATCH_HEADER_BYTES]);
            file.extend_from_slice(&batch);
            assert_eq!(joined, crc32c(&file));
        }
    }

    #[test]
    fn checksums_combine_correctly_up_to_the_maximum_batch_length() {
        for bytes in [0, 1, 100, (1 << LENGTH_BITS) - 1] {
            let zeros = vec![0; bytes];
            let whole = crc32c_append(crc32c(b"head"), &zeros);
            let joined = behind_zeros(crc32c(b"head"), bytes) ^ crc32c(&zeros);
            assert_eq!(whole, joined, "{bytes} bytes");
        }
    }
}
