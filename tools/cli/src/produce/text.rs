//! Input without `-D` is text as people save it. This reads its start, and provides it as UTF-8.
//!
//! Input that is not UTF-16 or UTF-32 passes through unchanged and unchecked, so other 8-bit encodings keep their bytes.

use std::collections::VecDeque;
use std::io::{self, Cursor, Read};

use highwater_protocol::text::{Encoding, byte_order_mark};

use super::blocks::BlockError;
use crate::packing::Packing;

/// Bytes per read.
const READ_BYTES: usize = 64 << 10;

/// How far the end of the first line is searched for.
const HEAD_BYTES_MAX: usize = 1 << 20;

/// The bytes from which an encoding without a byte order mark is recognized.
const SAMPLE_BYTES: usize = 1 << 10;

const LF: u32 = 0x0a;
const CR: u32 = 0x0d;

/// The input as UTF-8, without its byte order mark. It waits for no more than the first line.
pub(super) fn open<'a>(mut input: impl Read + 'a) -> Result<Box<dyn Read + 'a>, BlockError> {
    let mut head = Vec::new();
    let has_ended = loop {
        let known = head.len();
        if read_more(&mut input, &mut head)? == 0 {
            break true;
        }
        if head[known..].contains(&b'\n') || head.len() >= HEAD_BYTES_MAX {
            break false;
        }
    };
    let (encoding, mark) = recognize(&head)?;
    head.drain(..mark);
    // A terminal reports the end of its input only once.
    let rest = input.take(if has_ended { 0 } else { u64::MAX });
    let input = Cursor::new(head).chain(rest);
    if encoding == Encoding::Utf8 {
        return Ok(Box::new(input));
    }
    Ok(Box::new(Decoder {
        input,
        encoding,
        undecoded: Vec::new(),
        text: VecDeque::new(),
        is_invalid: false,
    }))
}

/// The encoding of input that begins with `head`, and the length of its byte order mark.
fn recognize(head: &[u8]) -> Result<(Encoding, usize), BlockError> {
    if let Some(packing) = Packing::of(head) {
        return Err(BlockError::Compressed(packing));
    }
    let (encoding, mark) = byte_order_mark(head).unwrap_or_else(|| (without_mark(head), 0));
    let all = || encoding.units(head);
    // A CR at the very end may be the first half of CRLF.
    if all().all(|unit| unit != LF) && all().skip_while(|unit| *unit != CR).nth(1).is_some() {
        return Err(BlockError::CarriageReturns);
    }
    Ok((encoding, mark))
}

/// A wide encoding if it yields mostly ASCII and no control characters. That is stricter than the rule for other files,
/// because records may contain zero bytes.
fn without_mark(head: &[u8]) -> Encoding {
    let sample = &head[..head.len().min(SAMPLE_BYTES)];
    let is_evident = |encoding: &Encoding| {
        let all = || encoding.units(sample);
        let ascii = all().filter(|unit| *unit < 0x80).count();
        sample.len().is_multiple_of(encoding.unit_bytes())
            && all().all(|unit| matches!(unit, 0x09 | LF | CR | 0x20..))
            && ascii >= 2
            && 2 * ascii > all().count()
    };
    let found = Encoding::WIDE.into_iter().find(is_evident);
    found.unwrap_or(Encoding::Utf8)
}

/// Whether UTF-16 starts in this line of 8-bit text, as after `>>` in Windows PowerShell.
#[inline]
pub(super) fn starts_utf16(line: &[u8]) -> bool {
    let wide = match line {
        [0xff, 0xfe, rest @ ..] | [0xfe, 0xff, rest @ ..] => rest,
        [.., b'\r', 0] => line,
        _ => return false,
    };
    // In UTF-16BE, the line ends with half of its line feed.
    without_mark(&wide[..wide.len() & !1]) != Encoding::Utf8
}

/// Appends the bytes of one read, and returns their number.
fn read_more(input: &mut impl Read, bytes: &mut Vec<u8>) -> io::Result<usize> {
    let mut buffer = [0; READ_BYTES];
    loop {
        match input.read(&mut buffer) {
            Ok(read) => {
                bytes.extend_from_slice(&buffer[..read]);
                return Ok(read);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Converts UTF-16 or UTF-32 to UTF-8. It fails only after it has handed out all characters before the invalid one.
struct Decoder<R> {
    input: R,
    encoding: Encoding,
    undecoded: Vec<u8>,
    text: VecDeque<u8>,
    is_invalid: bool,
}

impl<R> Decoder<R> {
    /// Leaves the start of a character that is not complete yet.
    fn decode(&mut self) {
        let width = self.encoding.unit_bytes();
        let mut rest = &self.undecoded[..];
        loop {
            let mut next = self.encoding.units(rest);
            let (code, length) = match next.next() {
                None => break,
                Some(high @ 0xd800..0xdc00) if width == 2 => match next.next() {
                    None => break,
                    Some(low @ 0xdc00..0xe000) => {
                        (0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00), 4)
                    }
                    Some(_) => (high, width),
                },
                Some(code) => (code, width),
            };
            let Some(character) = char::from_u32(code) else {
                self.is_invalid = true;
                break;
            };
            self.text.extend(character.encode_utf8(&mut [0; 4]).bytes());
            rest = &rest[length..];
        }
        self.undecoded = rest.to_vec();
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.text.is_empty() {
            if self.is_invalid {
                let message = format!("it is not valid {}", self.encoding);
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            match read_more(&mut self.input, &mut self.undecoded)? {
                0 if self.undecoded.is_empty() => return Ok(0),
                0 => self.is_invalid = true,
                _ => self.decode(),
            }
        }
        self.text.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::super::blocks::tests::Trickle;
    use super::*;

    fn encoded(text: &str) -> [Vec<u8>; 5] {
        let wide = || text.chars().map(u32::from);
        [
            text.as_bytes().to_vec(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            wide().flat_map(u32::to_le_bytes).collect(),
            wide().flat_map(u32::to_be_bytes).collect(),
        ]
    }

    fn read(input: &[u8], piece: usize) -> Vec<u8> {
        let mut text = Vec::new();
        let mut reader = open(Trickle(input, piece)).unwrap();
        reader.read_to_end(&mut text).unwrap();
        text
    }

    #[test]
    fn input_in_every_supported_encoding_is_decoded_to_the_same_utf8() {
        let text = "k:Müller 上不😀\r\nsecond\rline\n";
        for input in encoded(&format!("\u{feff}{text}")) {
            for piece in [1, 2, 3, 5, 1000] {
                assert_eq!(read(&input, piece), text.as_bytes(), "{input:?}");
            }
        }
        for input in encoded(text) {
            assert_eq!(read(&input, 1000), text.as_bytes(), "{input:?}");
        }
        for input in encoded("\u{feff}") {
            assert_eq!(read(&input, 1), b"");
        }
    }

    #[test]
    fn input_in_no_recognized_encoding_is_passed_through_unchanged() {
        for input in [
            &b"M\xfcller\n"[..],
            b"k\0v\nk\0v\n",
            b"a\0b\0\n",
            b"\x01\0\x02\0\n\0",
            b"\0\n",
            b"10%\r20%\n",
            b"a\r",
            b"",
        ] {
            assert_eq!(read(input, 1000), input);
        }
    }

    #[test]
    fn starts_utf16_distinguishes_utf16_lines_from_other_bytes() {
        for line in [
            &b"\xff\xfek\0:\0v\0"[..],
            b"\xfe\xff\0k\0:\0v\0",
            b"k\0:\0v\0\r\0",
        ] {
            assert!(starts_utf16(line), "{line:?}");
        }
        for line in [
            &b"\xff\xfe\x01\x02\x03\x04"[..],
            b"\xff\xfe",
            b"a\0b\0",
            b"value \r\0",
            b"",
        ] {
            assert!(!starts_utf16(line), "{line:?}");
        }
    }

    #[test]
    fn text_before_an_invalid_utf16_character_is_returned_before_the_error() {
        for rest in [&b"\0\xdcb\0"[..], b"\0\xd8b\0", b"\0\xd8", b"b"] {
            let input = [&b"\xff\xfea\0\n\0"[..], rest].concat();
            let mut text = Vec::new();
            let error = open(&input[..]).unwrap().read_to_end(&mut text);
            assert_eq!(error.unwrap_err().to_string(), "it is not valid UTF-16LE");
            assert_eq!(text, b"a\n");
        }
    }

    #[test]
    fn compressed_input_and_cr_only_line_endings_are_refused() {
        for input in encoded("\u{feff}a\rb\r") {
            let refused = open(&input[..]).err();
            assert!(matches!(refused, Some(BlockError::CarriageReturns)));
        }
        let refused = open(&b"\x1f\x8b\x08\0\n"[..]).err();
        assert!(matches!(refused, Some(BlockError::Compressed(_))));
    }
}
