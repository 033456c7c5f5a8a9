//! CRC-32C, the checksum of record batches and of everything that is made from them.

use crc_fast::{CrcAlgorithm, Digest};

/// The CRC-32C of these bytes.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Continues the CRC-32C of earlier bytes over these.
#[must_use]
pub fn crc32c_append(before: u32, bytes: &[u8]) -> u32 {
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!before));
    digest.update(bytes);
    digest.finalize() as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bit_by_bit(bytes: &[u8]) -> u32 {
        let step = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
        let add = |crc: u32, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), step);
        !bytes.iter().fold(u32::MAX, add)
    }

    /// The library has different code for short inputs, for vectors, and for the bytes around them.
    #[test]
    fn the_checksum_follows_its_definition_at_every_length_and_alignment() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let all: Vec<u8> = (0..20_000_u32).map(|n| (n * n / 7) as u8).collect();
        for length in (0..1200).chain([4096, 16_384, 19_000]) {
            let bytes = &all[length % 67..][..length];
            let (first, rest) = bytes.split_at(length / 3);
            let expected = bit_by_bit(bytes);
            assert_eq!(crc32c(bytes), expected, "{length}");
            assert_eq!(crc32c_append(crc32c(first), rest), expected, "{length}");
        }
    }
}
