//! Text files as people save them: with any line ends, with a byte order mark, as UTF-16.
//!
//! Every small file of text goes through [`read`]: configurations, passwords, tokens, PEM. Errors
//! never quote the content, which may be a secret.

pub mod syntax;

use std::fmt;
use std::io::{self, Read};

use thiserror::Error;

use crate::units::format_size;

/// Room for a password or a key. A buffer that grows leaves copies that the caller cannot wipe.
const FIRST_CAPACITY: usize = 16 << 10;

/// How characters are stored as bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8.
    Utf8,
    /// UTF-16, little-endian: what Windows calls Unicode.
    Utf16Le,
    /// UTF-16, big-endian.
    Utf16Be,
    /// UTF-32, little-endian.
    Utf32Le,
    /// UTF-32, big-endian.
    Utf32Be,
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Utf8 => "UTF-8",
            Self::Utf16Le => "UTF-16LE",
            Self::Utf16Be => "UTF-16BE",
            Self::Utf32Le => "UTF-32LE",
            Self::Utf32Be => "UTF-32BE",
        })
    }
}

impl Encoding {
    /// The encodings with units of several bytes, in the order in which to try them: UTF-32 can pass for UTF-16.
    #[doc(hidden)]
    pub const WIDE: [Self; 4] = [Self::Utf32Le, Self::Utf32Be, Self::Utf16Le, Self::Utf16Be];

    /// The whole code units of `bytes`.
    #[doc(hidden)]
    pub fn units(self, bytes: &[u8]) -> impl Iterator<Item = u32> {
        let is_little_endian = matches!(self, Self::Utf16Le | Self::Utf32Le);
        let push = |unit: u32, byte: &u8| (unit << 8) | u32::from(*byte);
        bytes.chunks_exact(self.unit_bytes()).map(move |unit| {
            if is_little_endian {
                unit.iter().rev().fold(0, push)
            } else {
                unit.iter().fold(0, push)
            }
        })
    }

    /// The size of a code unit.
    #[doc(hidden)]
    #[must_use]
    pub const fn unit_bytes(self) -> usize {
        match self {
            Self::Utf8 => 1,
            Self::Utf16Le | Self::Utf16Be => 2,
            Self::Utf32Le | Self::Utf32Be => 4,
        }
    }
}

/// Why there is no text. Reads well after `PATH: `.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TextError {
    /// The input cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The input is larger than the caller allows.
    #[error("it is larger than {}, which is the limit", format_size(*bytes_max))]
    TooLarge {
        /// The limit.
        bytes_max: u64,
    },
    /// The input is not text, or not in the expected syntax.
    #[error("line {line}: {reason}")]
    Invalid {
        /// The line, from 1.
        line: usize,
        /// What is wrong there.
        reason: String,
    },
}

impl From<TextError> for io::Error {
    fn from(error: TextError) -> Self {
        match error {
            TextError::Io(error) => error,
            other => Self::new(io::ErrorKind::InvalidData, other),
        }
    }
}

/// The encoding that a byte order mark at the start announces, and the length of the mark.
#[must_use]
pub fn byte_order_mark(start: &[u8]) -> Option<(Encoding, usize)> {
    match start {
        [0xEF, 0xBB, 0xBF, ..] => Some((Encoding::Utf8, 3)),
        [0xFF, 0xFE, 0, 0, ..] => Some((Encoding::Utf32Le, 4)),
        [0, 0, 0xFE, 0xFF, ..] => Some((Encoding::Utf32Be, 4)),
        [0xFF, 0xFE, ..] => Some((Encoding::Utf16Le, 2)),
        [0xFE, 0xFF, ..] => Some((Encoding::Utf16Be, 2)),
        _ => None,
    }
}

/// The encoding of bytes without a mark. A wide one is evident if the first character and most
/// others are Latin-1. The zero bytes that this takes never occur in UTF-8 text.
fn evident_encoding(bytes: &[u8]) -> Encoding {
    let is_latin = |unit: &u32| (1..=0xFF).contains(unit);
    let is_evident = |encoding: &Encoding| {
        let units = bytes.len() / encoding.unit_bytes();
        encoding.units(bytes).next().as_ref().is_some_and(is_latin)
            && encoding.units(bytes).filter(is_latin).count() > units / 2
    };
    let found = Encoding::WIDE.into_iter().find(is_evident);
    found.unwrap_or(Encoding::Utf8)
}

/// The text of a file in UTF-8, UTF-16 or UTF-32, with LF for CRLF and for a lone CR.
///
/// A byte order mark is dropped at the start of any line, where joining files leaves one.
///
/// # Errors
/// [`TextError::Invalid`] for bytes that are no character, and for NUL.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let (encoding, mark) = byte_order_mark(bytes).unwrap_or_else(|| (evident_encoding(bytes), 0));
    let bytes = &bytes[mark..];
    let units = encoding.units(bytes);
    let cut_off = (!bytes.len().is_multiple_of(encoding.unit_bytes())).then_some(None);
    match encoding {
        Encoding::Utf8 => {
            let characters = bytes.utf8_chunks().flat_map(|chunk| {
                let invalid = (!chunk.invalid().is_empty()).then_some(None);
                chunk.valid().chars().map(Some).chain(invalid)
            });
            normalize(characters, encoding)
        }
        Encoding::Utf16Le | Encoding::Utf16Be => {
            let characters = char::decode_utf16(units.map(|unit| unit as u16));
            normalize(characters.map(Result::ok).chain(cut_off), encoding)
        }
        Encoding::Utf32Le | Encoding::Utf32Be => {
            normalize(units.map(char::from_u32).chain(cut_off), encoding)
        }
    }
}

/// Joins the characters. `None` stands for bytes that are no character.
fn normalize(
    characters: impl Iterator<Item = Option<char>>,
    encoding: Encoding,
) -> Result<String, TextError> {
    let invalid = |before: &str, reason: String| TextError::Invalid {
        line: before.matches('\n').count() + 1,
        reason,
    };
    let mut text = String::with_capacity(FIRST_CAPACITY);
    let mut previous = None;
    for character in characters {
        match character {
            None => {
                let reason = format!("it is not {encoding} text; save the file as UTF-8");
                return Err(invalid(&text, reason));
            }
            Some('\0') => {
                let reason = "it has a NUL character, so it is binary or mixes encodings; \
                    save the file as UTF-8";
                return Err(invalid(&text, reason.to_owned()));
            }
            Some('\n') if previous == Some('\r') => {}
            Some('\r') => text.push('\n'),
            Some('\u{FEFF}') if text.is_empty() || text.ends_with('\n') => {}
            Some(other) => text.push(other),
        }
        previous = character;
    }
    Ok(text)
}

/// All bytes of the input. Takes at most `bytes_max + 1` from it, so an endless one is refused too.
///
/// # Errors
/// [`TextError::Io`] and [`TextError::TooLarge`].
pub fn read_bytes(input: impl Read, bytes_max: u64) -> Result<Vec<u8>, TextError> {
    let mut bytes = Vec::with_capacity(FIRST_CAPACITY);
    let mut input = input.take(bytes_max.saturating_add(1));
    input.read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(TextError::TooLarge { bytes_max });
    }
    Ok(bytes)
}

/// The text of the input: [`read_bytes`], then [`decode`].
///
/// # Errors
/// Those of the two.
pub fn read(input: impl Read, bytes_max: u64) -> Result<String, TextError> {
    decode(&read_bytes(input, bytes_max)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encodings(text: &str) -> [Vec<u8>; 5] {
        let wide = || text.chars().map(u32::from);
        [
            text.as_bytes().to_vec(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            wide().flat_map(u32::to_le_bytes).collect(),
            wide().flat_map(u32::to_be_bytes).collect(),
        ]
    }

    #[test]
    fn text_decodes_the_same_regardless_of_encoding_and_line_endings() {
        for clean in ["", "x", "pw\n", "a = \"Müller 日本 🌊\"\n\nb = 2"] {
            for mark in ["", "\u{FEFF}", "\u{FEFF}\u{FEFF}"] {
                for end in ["\n", "\r\n", "\r"] {
                    for bytes in encodings(&format!("{mark}{}", clean.replace('\n', end))) {
                        assert_eq!(decode(&bytes).unwrap(), clean, "{bytes:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_byte_order_mark_identifies_the_encoding() {
        let names = ["UTF-8", "UTF-16LE", "UTF-16BE", "UTF-32LE", "UTF-32BE"];
        for (bytes, name) in encodings("\u{FEFF}").iter().zip(names) {
            let (encoding, length) = byte_order_mark(bytes).unwrap();
            assert_eq!((encoding.to_string().as_str(), length), (name, bytes.len()));
        }
        assert_eq!(byte_order_mark(b"\xEF\xBB"), None);
    }

    #[test]
    fn byte_order_marks_of_concatenated_files_are_stripped() {
        let joined = "\u{FEFF}a\r\n\u{FEFF}b\u{FEFF}c";
        assert_eq!(decode(joined.as_bytes()).unwrap(), "a\nb\u{FEFF}c");
    }

    #[test]
    fn a_text_decoding_error_names_the_line_number_and_the_cause() {
        let cases: [(&[u8], &str); 6] = [
            (b"a\r\nM\xFCller", "line 2: it is not UTF-8 text"),
            (b"a\rb\nc\0", "line 3: it has a NUL character"),
            (b"a\nb\0=\0c\0d\0\n\0", "line 2: it has a NUL character"),
            (b"\xFF\xFEa\0\n\0b", "line 2: it is not UTF-16LE text"),
            (b"\xFE\xFF\xD8\0\0a", "line 1: it is not UTF-16BE text"),
            (b"\xFF\xFE\0\0\0\0\x11\0", "line 1: it is not UTF-32LE text"),
        ];
        for (bytes, start) in cases {
            let message = decode(bytes).unwrap_err().to_string();
            assert!(message.starts_with(start), "{bytes:?}: {message}");
        }
    }

    #[test]
    fn oversized_input_is_refused_after_reading_one_byte_past_the_size_limit() {
        assert_eq!(read(&b"1234"[..], 4).unwrap(), "1234");
        assert_eq!(read_bytes(&b"\0\r"[..], u64::MAX).unwrap(), b"\0\r");
        let mut input = io::repeat(0).take(5000);
        let error = io::Error::from(read(&mut input, 1024).unwrap_err());
        assert_eq!(input.limit(), 5000 - 1025);
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains("larger than 1KiB"), "{error}");
    }
}
