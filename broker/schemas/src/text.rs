//! Strings and numbers of JSON. Strings are read eight bytes at a time: most of the work of decoding a record is in them.

use crate::{Invalid, invalid};

/// Zero if all bytes are plain. Otherwise its lowest bit is in the first one that is not.
#[inline(always)]
fn special(word: u64) -> u64 {
    const ONES: u64 = u64::MAX / 255;
    // A subtraction sets the high bit of a smaller byte. Its borrow only affects later ones.
    let equal = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
    (word | word.wrapping_sub(ONES * 0x20) | equal(b'"') | equal(b'\\')) & (ONES * 0x80)
}

/// Overlapping words cover the end, which saves a loop over its bytes.
#[inline(always)]
fn is_plain(bytes: &[u8]) -> bool {
    if let Some(last) = bytes.last_chunk() {
        let is_plain = |word: &[u8; 8]| special(u64::from_le_bytes(*word)) == 0;
        is_plain(last) && bytes.as_chunks().0.iter().all(is_plain)
    } else if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let half = |half: &[u8; 4]| u64::from(u32::from_le_bytes(*half));
        special(half(first) << 32 | half(last)) == 0
    } else {
        plain(bytes) == bytes.len()
    }
}

/// The length of the prefix that is ASCII and needs no escape.
#[inline]
pub(crate) fn plain(bytes: &[u8]) -> usize {
    let (words, rest) = bytes.as_chunks();
    for (at, word) in words.iter().enumerate() {
        let found = special(u64::from_le_bytes(*word));
        if found != 0 {
            return at * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    let is_plain = |byte: &&u8| !matches!(byte, ..0x20 | b'"' | b'\\' | 0x80..);
    words.len() * 8 + rest.iter().take_while(is_plain).count()
}

/// What follows the number without a sign that `rest` begins with. A leading zero is the whole integer part.
#[inline(always)]
pub(crate) fn after_number(rest: &[u8]) -> Option<&[u8]> {
    fn digits(rest: &[u8]) -> Option<&[u8]> {
        let count = rest.iter().take_while(|one| one.is_ascii_digit()).count();
        (count > 0).then(|| &rest[count..])
    }
    let after_integer = rest.strip_prefix(b"0").or_else(|| digits(rest))?;
    let after_fraction = match after_integer {
        [b'.', fraction @ ..] => digits(fraction)?,
        rest => rest,
    };
    match after_fraction {
        [b'e' | b'E', b'+' | b'-', rest @ ..] | [b'e' | b'E', rest @ ..] => digits(rest),
        rest => Some(rest),
    }
}

/// The bytes of JSON outside its strings, with their positions.
pub(crate) fn unquoted(json: &str) -> impl Iterator<Item = (usize, u8)> {
    let (bytes, mut at) = (json.as_bytes(), 0);
    std::iter::from_fn(move || {
        while *bytes.get(at)? == b'"' {
            loop {
                at += 1 + plain(bytes.get(at + 1..)?);
                match bytes.get(at)? {
                    b'"' => break,
                    byte => at += usize::from(*byte == b'\\'),
                }
            }
            at += 1;
        }
        at += 1;
        Some((at - 1, bytes[at - 1]))
    })
}

/// Appends UTF-8 as a string.
#[inline(always)]
pub(crate) fn quote(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Invalid> {
    if !is_plain(bytes) {
        return escape(bytes, out);
    }
    out.push(b'"');
    out.extend_from_slice(bytes);
    out.push(b'"');
    Ok(())
}

#[inline(never)]
fn escape(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), Invalid> {
    let text = str::from_utf8(bytes).map_err(|_| invalid("a string is not UTF-8"))?;
    serde_json::to_writer(out, text).map_err(invalid)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_json_scanner_skips_string_literals_even_in_truncated_input() {
        let json = r#"["","a\"[\\"{"é\é, and more than a word""]"}"#;
        let outside = [(0, b'['), (3, b','), (12, b'{'), (json.len() - 1, b'}')];
        for end in (0..=json.len()).filter(|end| json.is_char_boundary(*end)) {
            let expected = outside.into_iter().filter(|(at, _)| *at < end);
            assert!(super::unquoted(&json[..end]).eq(expected), "up to {end}");
        }
    }

    #[test]
    fn the_json_string_scanner_stops_at_the_first_quote_backslash_control_or_non_ascii_byte() {
        for (byte, at) in (0..=255).flat_map(|byte| (0..19).map(move |at| (byte, at))) {
            let mut bytes = [b'#'; 19];
            bytes[at] = byte;
            let is_plain = (0x20..0x80).contains(&byte) && !b"\"\\".contains(&byte);
            assert_eq!(super::plain(&bytes), if is_plain { 19 } else { at });
            for length in 0..19 {
                assert_eq!(super::is_plain(&bytes[..length]), is_plain || length <= at);
            }
        }
    }
}
