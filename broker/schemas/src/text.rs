//! Strings of JSON, eight bytes at a time: most of the work of decoding a record is in them.

use crate::{Invalid, invalid};

/// The length of the prefix that is ASCII and needs no escape.
#[inline]
pub(crate) fn plain(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    let (words, rest) = bytes.as_chunks();
    for (at, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        // A subtraction sets the high bit of a smaller byte. Its borrow only affects later ones.
        let equal = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
        let found =
            (word | word.wrapping_sub(ONES * 0x20) | equal(b'"') | equal(b'\\')) & (ONES * 0x80);
        if found != 0 {
            return at * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    let is_plain = |byte: &&u8| !matches!(byte, ..0x20 | b'"' | b'\\' | 0x80..);
    words.len() * 8 + rest.iter().take_while(is_plain).count()
}

/// Appends UTF-8 as a string.
#[inline(always)]
pub(crate) fn quote(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Invalid> {
    if plain(bytes) < bytes.len() {
        let text = str::from_utf8(bytes).map_err(|_| invalid("a string is not UTF-8"))?;
        return serde_json::to_writer(out, text).map_err(invalid);
    }
    out.push(b'"');
    out.extend_from_slice(bytes);
    out.push(b'"');
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_byte_is_judged_at_every_place() {
        for (byte, at) in (0..=255).flat_map(|byte| (0..19).map(move |at| (byte, at))) {
            let mut bytes = [b'#'; 19];
            bytes[at] = byte;
            let is_plain = (0x20..0x80).contains(&byte) && !b"\"\\".contains(&byte);
            assert_eq!(super::plain(&bytes), if is_plain { 19 } else { at });
        }
    }
}
