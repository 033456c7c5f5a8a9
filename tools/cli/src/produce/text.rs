//! Input without `-D` is text as people save it. This reads its start, and provides it as UTF-8.
//!
//! Input without a byte order mark of UTF-16 is not decoded, because the value of a record may be any bytes.

use std::io::{self, Cursor, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};
use highwater_protocol::text::is_utf16;

use super::blocks::BlockError;
use crate::packing::Packing;

/// Bytes per read.
const READ_BYTES: usize = 64 << 10;

/// How far the end of the first line is searched for.
const HEAD_BYTES_MAX: usize = 1 << 20;

/// The remedy for [`BlockError::Wide`].
pub(super) const WIDE_HINT: &str =
    "save the input as UTF-8; with -D '\\n' the bytes are sent as they are";

/// The input as UTF-8, without its byte order mark. It waits for no more than the first line.
pub(super) fn open<'a>(input: impl Read + 'a) -> Result<Box<dyn Read + 'a>, BlockError> {
    let (mut head, mut rest) = first_line(Box::new(input))?;
    // UTF-32LE's mark begins like that of UTF-16LE.
    if is_utf16(&head) && !head.starts_with(b"\xff\xfe\0\0") {
        (head, rest) = first_line(Box::new(Decoded {
            input: Cursor::new(head).chain(rest),
            decoder: UTF_8.new_decoder(),
            text: Cursor::default(),
            end: None,
        }))?;
    }
    let head = head.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&head);
    if let Some(packing) = Packing::of(head) {
        return Err(BlockError::Compressed(packing));
    }
    if is_wide(head) {
        return Err(BlockError::Wide);
    }
    // A CR at the very end may be the first half of CRLF.
    if !head.contains(&b'\n') && head.iter().rev().skip(1).any(|byte| *byte == b'\r') {
        return Err(BlockError::CarriageReturns);
    }
    Ok(Box::new(Cursor::new(head.to_vec()).chain(rest)))
}

/// Reads at least the first line, and returns what it has read and the rest.
fn first_line<'a>(mut input: Box<dyn Read + 'a>) -> io::Result<(Vec<u8>, Box<dyn Read + 'a>)> {
    let mut head = Vec::new();
    loop {
        let known = head.len();
        if read_more(&mut input, &mut head)? == 0 {
            // A terminal reports the end of its input only once.
            return Ok((head, Box::new(io::empty())));
        }
        if head[known..].contains(&b'\n') || head.len() >= HEAD_BYTES_MAX {
            return Ok((head, input));
        }
    }
}

/// Whether a line begins as UTF-16 or UTF-32 does: with a mark, or with two characters that are padded with zeros. Such a line is
/// refused. Other zeros must pass, because a value with a schema id begins with some.
#[inline]
pub(super) fn is_wide(line: &[u8]) -> bool {
    matches!(
        *line,
        [0xff, 0xfe, _, 0, ..] | [0xfe, 0xff, 0, ..] | [0, 0, 0xfe, 0xff, ..]
    ) || matches!(
        *line,
        [a, 0, b, 0, ..] | [0, a, 0, b, ..] | [a, 0, 0, 0, b, 0, 0, 0, ..] | [0, 0, 0, a, 0, 0, 0, b, ..]
            if a.min(b) >= b'\t'
    )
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

/// Converts the input to UTF-8. It fails only after it has handed out all characters before an invalid one.
struct Decoded<R> {
    input: R,
    decoder: Decoder,
    text: Cursor<String>,
    /// Why the decoder takes no more input.
    end: Option<DecoderResult>,
}

impl<R: Read> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.text.position() == self.text.get_ref().len() as u64 {
            match self.end {
                None => {}
                Some(DecoderResult::InputEmpty) => return Ok(0),
                Some(_) => {
                    let message = format!("it is not valid {}", self.decoder.encoding().name());
                    return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                }
            }
            let (decoder, mut bytes) = (&mut self.decoder, Vec::new());
            let is_last = read_more(&mut self.input, &mut bytes)? == 0;
            let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
            let mut text = String::with_capacity(capacity.expect("a read is small"));
            let (result, _) =
                decoder.decode_to_string_without_replacement(&bytes, &mut text, is_last);
            self.end = (is_last || result != DecoderResult::InputEmpty).then_some(result);
            self.text = Cursor::new(text);
        }
        self.text.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::super::blocks::tests::Trickle;
    use super::*;

    fn encoded(text: &str) -> [Vec<u8>; 3] {
        [
            text.as_bytes().to_vec(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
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
        for input in encoded("\u{feff}") {
            assert_eq!(read(&input, 1), b"");
        }
    }

    #[test]
    fn input_without_a_mark_is_passed_through_unchanged() {
        for input in [
            &b"M\xfcller\n"[..],
            b"k\0v\nk\0v\n",
            b"\0\0\0\0\x2a\0\x10\0\n",
            b"k:\0\0\0\0\x2a\0\x10\0\n",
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
    fn utf32_and_utf16_without_a_mark_are_refused() {
        let utf32 = |text: &str| -> [Vec<u8>; 2] {
            let units = || text.chars().map(u32::from);
            [u32::to_le_bytes, u32::to_be_bytes].map(|unit| units().flat_map(unit).collect())
        };
        let mut inputs = utf32("\u{feff}日本\n").to_vec();
        for text in ["k:v", "a\n", "\r\nä\r\n", "ä:日本\n"] {
            inputs.extend(utf32(text));
            inputs.extend_from_slice(&encoded(text)[1..]);
        }
        for input in inputs {
            let refused = open(&input[..]).err();
            assert!(matches!(refused, Some(BlockError::Wide)), "{input:?}");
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
