//! Checks in one pass that a record is JSON, and copies it without its white space.
//!
//! `serde_json` cannot do both. Its `Value` rounds numbers and drops repeated keys. Its `RawValue` keeps the white space and has
//! no limit of depth, so every record would need a second pass.

use crate::text::{after_number, plain};
use crate::{DEPTH_MAX, Invalid, OUTPUT_BYTES_MAX, invalid};

fn check_size(record: &[u8]) -> Result<(), Invalid> {
    if record.len() > OUTPUT_BYTES_MAX {
        return Err(invalid("it has more than 16 MiB"));
    }
    Ok(())
}

/// Appends `record` as one line. Keys keep their order, and numbers their digits.
pub(crate) fn decode(record: &[u8], out: &mut Vec<u8>) -> Result<(), Invalid> {
    check_size(record)?;
    let mut copier = Copier {
        pending: record,
        out,
    };
    if let Some([]) = copier.value(record, 0) {
        copier.out.extend_from_slice(copier.pending);
        return Ok(());
    }
    Err(explain(record))
}

/// The copier keeps no reason, for speed. It refuses what `serde_json` refuses, and deep nesting.
#[cold]
fn explain(record: &[u8]) -> Invalid {
    let Ok(text) = str::from_utf8(record) else {
        return invalid("it is not UTF-8");
    };
    match serde_json::from_str::<serde::de::IgnoredAny>(text) {
        Err(error) => Invalid(format!("it is not JSON: {error}")),
        Ok(_) => invalid("it has more than 64 levels"),
    }
}

/// Copies a record in runs between its white space, so a compact one is copied in one piece.
///
/// Its methods, and the functions below, take the rest of the record. They return what follows their part of the
/// grammar, or None if that is malformed.
struct Copier<'a> {
    /// The end of the record that is not copied yet.
    pending: &'a [u8],
    out: &'a mut Vec<u8>,
}

impl<'a> Copier<'a> {
    /// Copies what is pending up to any white space, and leaves that out.
    #[inline(always)]
    fn skip_space(&mut self, mut rest: &'a [u8]) -> &'a [u8] {
        while let [b' ' | b'\n' | b'\r' | b'\t', after @ ..] = rest {
            let checked = self.pending.len() - rest.len();
            self.out.extend_from_slice(&self.pending[..checked]);
            self.pending = after;
            rest = after;
        }
        rest
    }

    /// A value inside `depth` containers, with the white space around it.
    #[inline(always)]
    fn value(&mut self, rest: &'a [u8], depth: usize) -> Option<&'a [u8]> {
        let rest = match self.skip_space(rest) {
            [b'"', rest @ ..] => string(rest)?,
            [b'{', rest @ ..] if depth < DEPTH_MAX => self.members(rest, b'}', depth + 1)?,
            [b'[', rest @ ..] if depth < DEPTH_MAX => self.members(rest, b']', depth + 1)?,
            [b't', rest @ ..] => rest.strip_prefix(b"rue")?,
            [b'f', rest @ ..] => rest.strip_prefix(b"alse")?,
            [b'n', rest @ ..] => rest.strip_prefix(b"ull")?,
            [b'-', rest @ ..] | rest => after_number(rest)?,
        };
        Some(self.skip_space(rest))
    }

    /// An object or an array, from after its opening bracket to the closing one, `end`.
    fn members(&mut self, rest: &'a [u8], end: u8, depth: usize) -> Option<&'a [u8]> {
        let mut rest = self.skip_space(rest);
        if let Some(rest) = rest.strip_prefix(&[end]) {
            return Some(rest);
        }
        loop {
            if end == b'}' {
                rest = string(self.skip_space(rest).strip_prefix(b"\"")?)?;
                rest = self.skip_space(rest).strip_prefix(b":")?;
            }
            match self.value(rest, depth)? {
                [b',', after @ ..] => rest = after,
                rest => return rest.strip_prefix(&[end]),
            }
        }
    }
}

/// A string, from after its opening quote.
#[inline(always)]
fn string(mut rest: &[u8]) -> Option<&[u8]> {
    loop {
        rest = match &rest[plain(rest)..] {
            [b'"', rest @ ..] => return Some(rest),
            // The next round skips the four digits as plain text.
            [b'\\', b'u', rest @ ..] if rest.get(..4)?.iter().all(u8::is_ascii_hexdigit) => rest,
            [b'\\', escaped, rest @ ..] if b"\"\\/bfnrt".contains(escaped) => rest,
            rest @ [0x80..=0xff, ..] => non_ascii(rest)?,
            _ => return None,
        };
    }
}

/// A run of bytes outside ASCII. In valid UTF-8 it consists of whole characters.
#[inline(never)]
fn non_ascii(rest: &[u8]) -> Option<&[u8]> {
    let (run, rest) = rest.split_at(rest.iter().take_while(|one| !one.is_ascii()).count());
    str::from_utf8(run).is_ok().then_some(rest)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::random::Random;

    #[test]
    fn the_decoder_accepts_the_same_mutated_documents_as_serde_json() {
        let mut random = Random::new(1);
        for _ in 0..20_000 {
            let mut bytes = Vec::from(
                r#" {"a b" : [0, -10.5e+3, true, false, null, { }, []], "é\u00e9\n": "" } "#,
            );
            let at = random.below(bytes.len());
            let new = [*random.one_of(b" \t\x0c\xff\"\\{}[],:-+.01eEun")];
            bytes.splice(at..at + random.below(2), new.repeat(random.below(2)));
            let is_json = |text: &&str| serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
            let expected = str::from_utf8(&bytes)
                .ok()
                .filter(is_json)
                .map(crate::compact);
            let mut out = Vec::new();
            let got = super::decode(&bytes, &mut out).map(|()| String::from_utf8(out).unwrap());
            assert_eq!(got.ok(), expected, "{}", bytes.escape_ascii());
        }
    }
}
