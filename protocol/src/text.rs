//! Text files as people save them: with any line ends, in UTF-8, or in the UTF-16 that a byte order mark announces.
//!
//! Every small file of text goes through [`read`]: configurations, passwords, tokens, PEM. Errors
//! never quote the content, which may be a secret.

pub mod syntax;

use std::io::{self, Read};

use encoding_rs::{DecoderResult, Encoding, UTF_8};
use thiserror::Error;

use crate::units::format_size;

/// Capacity for a password or a key. A buffer that grows leaves copies that the caller cannot wipe.
const FIRST_CAPACITY: usize = 16 << 10;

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

/// Whether the bytes begin with a byte order mark of UTF-16.
#[must_use]
pub fn is_utf16(start: &[u8]) -> bool {
    Encoding::for_bom(start).is_some_and(|(encoding, _)| encoding != UTF_8)
}

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark, with LF for CRLF and for a lone CR.
///
/// A byte order mark is dropped at the start of any line, where joining files leaves one.
///
/// # Errors
/// [`TextError::Invalid`] for bytes that are no character, and for NUL and the other characters before the tab. UTF-32, and
/// UTF-16 without a mark, can be valid in the encoding for which they are taken, but then they have such characters.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let mut decoder = UTF_8.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.expect("the bytes fit into the memory"));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    let text = with_plain_lines(text);
    let (before, problem) = match text.bytes().position(|byte| byte < b'\t') {
        Some(at) => {
            let problem = "it has a NUL or another control character, so it is binary, UTF-32, \
                or UTF-16 without a byte order mark";
            (&text[..at], problem.to_owned())
        }
        None if result == DecoderResult::InputEmpty => return Ok(text),
        None => {
            let encoding = decoder.encoding().name();
            (text.as_str(), format!("it is not {encoding} text"))
        }
    };
    Err(TextError::Invalid {
        line: before.matches('\n').count() + 1,
        reason: format!("{problem}; save the file as UTF-8"),
    })
}

/// Ends all lines with LF, and drops the marks before them. It works in place, because the caller could not wipe a copy.
fn with_plain_lines(mut text: String) -> String {
    let mut previous = '\n';
    text.retain(|character| match (previous, character) {
        ('\r' | '\n', '\u{FEFF}') => false,
        pair => {
            previous = character;
            pair != ('\r', '\n')
        }
    });
    let mut bytes = text.into_bytes();
    for byte in bytes.iter_mut().filter(|byte| **byte == b'\r') {
        *byte = b'\n';
    }
    String::from_utf8(bytes).expect("only ASCII was replaced")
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

    fn utf16(text: &str) -> [Vec<u8>; 2] {
        [u16::to_le_bytes, u16::to_be_bytes]
            .map(|unit| text.encode_utf16().flat_map(unit).collect())
    }

    fn utf32(text: &str) -> [Vec<u8>; 2] {
        let units = || text.chars().map(u32::from);
        [u32::to_le_bytes, u32::to_be_bytes].map(|unit| units().flat_map(unit).collect())
    }

    #[test]
    fn text_decodes_the_same_regardless_of_encoding_and_line_endings() {
        for clean in ["", "x", "pw\n", "a = \"Müller 日本 🌊\"\n\nb = 2"] {
            for end in ["\n", "\r\n", "\r"] {
                let text = clean.replace('\n', end);
                assert_eq!(decode(text.as_bytes()).unwrap(), clean);
                for mark in ["\u{FEFF}", "\u{FEFF}\u{FEFF}"] {
                    let marked = format!("{mark}{text}");
                    let [little, big] = utf16(&marked);
                    for bytes in [marked.into_bytes(), little, big] {
                        assert_eq!(decode(&bytes).unwrap(), clean, "{bytes:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn utf32_and_utf16_without_a_mark_are_refused() {
        for text in ["x", "pw\r\n", "ä = 1", "пароль", "日本\n"] {
            let marked = format!("\u{FEFF}{text}");
            for bytes in [utf16(text), utf32(text), utf32(&marked)].concat() {
                let message = decode(&bytes).unwrap_err().to_string();
                assert!(message.ends_with("save the file as UTF-8"), "{message}");
            }
        }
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
            (b"a\rb\nc\0", "line 3: it has a NUL"),
            (b"a\nb\0=\0c\0d\0\n\0", "line 2: it has a NUL"),
            (b"\xFF\xFEa\0\n\0b", "line 2: it is not UTF-16LE text"),
            (b"\xFE\xFF\xD8\0\0a", "line 1: it is not UTF-16BE text"),
            (b"\xFF\xFE\0\0a\0\0\0", "line 1: it has a NUL"),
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
