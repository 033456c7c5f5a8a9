//! CRC-32C, the checksum of record batches and of everything that is made from them.

pub use ::crc32c::crc32c_append;

/// The CRC-32C of these bytes.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    cfg_select! {
        feature = "vector-checksum" => crc_fast::crc32_iscsi(bytes),
        _ => crc32c_append(0, bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// They have different code for short inputs, for vectors, and for the bytes around them.
    #[test]
    fn both_libraries_give_the_same_checksum_at_every_length_and_alignment() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        let all: Vec<u8> = (0..20_000_u32).map(|n| (n * n / 7) as u8).collect();
        for length in (0..1200).chain([4096, 16_384, 19_000]) {
            let bytes = &all[length % 67..][..length];
            let (first, rest) = bytes.split_at(length / 3);
            let continued = crc32c_append(crc32c(first), rest);
            assert_eq!(crc32c(bytes), continued, "{length}");
        }
    }
}
