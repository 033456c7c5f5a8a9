//! Cuts a byte stream into blocks of whole records, so that records are never copied one by one.
//!
//! A block contains the bytes of one read up to the last delimiter; the rest is kept for the next
//! block. So a record from a terminal or a pipe is passed on as soon as it is complete.

use std::io::{self, Read};

use bytes::{Bytes, BytesMut};
use memchr::memmem;

use crate::packing::Packing;

/// Bytes per read.
const READ_BYTES: usize = 1 << 20;

/// Reason why the input cannot be divided into records.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BlockError {
    /// The input failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A record is too long.
    #[error("it is longer than {limit} bytes")]
    RecordTooLong {
        /// The limit.
        limit: usize,
    },
    /// Text was expected.
    #[error("it is compressed with {0}")]
    Compressed(Packing),
    /// The text is in an encoding that is not decoded.
    #[error("it is UTF-32, or UTF-16 without a byte order mark at the start of the input")]
    Wide,
    /// The text has no line feed.
    #[error("its lines end with CR alone")]
    CarriageReturns,
}

/// Reads blocks of whole records.
#[derive(Debug)]
pub(crate) struct BlockReader<R> {
    input: R,
    delimiter: Vec<u8>,
    record_bytes_max: usize,
    /// Bytes that are read but not passed on: the start of a record.
    rest: BytesMut,
}

impl<R: Read> BlockReader<R> {
    /// Reads `input`, whose records end with `delimiter` (which must not be empty).
    pub(crate) fn new(input: R, delimiter: Vec<u8>, record_bytes_max: usize) -> Self {
        assert!(!delimiter.is_empty(), "a delimiter has at least one byte");
        Self {
            input,
            delimiter,
            record_bytes_max,
            rest: BytesMut::new(),
        }
    }

    /// The next block: records, each followed by the delimiter, except that the very last record of
    /// the input may lack it. `None` at the end of the input.
    pub(crate) fn next_block(&mut self) -> Result<Option<Bytes>, BlockError> {
        loop {
            let known = self.rest.len();
            let read = self.read_more()?;
            if read == 0 {
                let last = self.rest.split().freeze();
                return Ok((!last.is_empty()).then_some(last));
            }
            if let Some(end) = self.end_of_last_record(known) {
                return Ok(Some(self.rest.split_to(end).freeze()));
            }
            if self.rest.len() > self.record_bytes_max {
                let limit = self.record_bytes_max;
                return Err(BlockError::RecordTooLong { limit });
            }
        }
    }

    /// The first `known` bytes contain no complete delimiter.
    fn end_of_last_record(&self, known: usize) -> Option<usize> {
        if let [byte] = self.delimiter[..] {
            return memchr::memrchr(byte, &self.rest[known..]).map(|at| known + at + 1);
        }
        // A delimiter may overlap with itself, as `--` in `a---b`. The first match counts, however
        // the input is divided into reads, so the search starts at the start of the record.
        let last = memmem::find_iter(&self.rest, &self.delimiter).last();
        last.map(|at| at + self.delimiter.len())
    }

    fn read_more(&mut self) -> io::Result<usize> {
        let known = self.rest.len();
        self.rest.resize(known + READ_BYTES, 0);
        let result = loop {
            match self.input.read(&mut self.rest[known..]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => break result,
            }
        };
        self.rest
            .truncate(known + result.as_ref().map_or(0, |read| *read));
        result
    }
}

/// The records of a block, without their delimiters.
pub(crate) fn records<'a>(
    block: &'a [u8],
    delimiter: &'a [u8],
) -> impl Iterator<Item = &'a [u8]> + Clone + 'a {
    // An empty record after the last delimiter is the end of the block, not a record.
    let body = block.strip_suffix(delimiter).unwrap_or(block);
    let single = match delimiter {
        [byte] => Some(*byte),
        _ => None,
    };
    let mut rest = (!block.is_empty()).then_some(body);
    std::iter::from_fn(move || {
        let body = rest?;
        let found = match single {
            Some(byte) => memchr::memchr(byte, body),
            None => memmem::find(body, delimiter),
        };
        match found {
            Some(at) => {
                rest = Some(&body[at + delimiter.len()..]);
                Some(&body[..at])
            }
            None => rest.take(),
        }
    })
}

/// A line of text without the CR of CRLF, and without a byte order mark, which joining files leaves before any line.
#[inline]
pub(crate) fn text_of(mut line: &[u8]) -> &[u8] {
    if let [text @ .., b'\r'] = line {
        line = text;
    }
    if let [0xef, 0xbb, 0xbf, text @ ..] = line {
        line = text;
    }
    line
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Hands out the input in pieces of the given size.
    pub(crate) struct Trickle<'a>(pub(crate) &'a [u8], pub(crate) usize);

    impl Read for Trickle<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let (head, tail) = self.0.split_at(self.1.min(self.0.len()));
            buffer[..head.len()].copy_from_slice(head);
            self.0 = tail;
            Ok(head.len())
        }
    }

    fn cut(input: &[u8], delimiter: &[u8], piece: usize) -> Vec<Vec<u8>> {
        let mut reader = BlockReader::new(Trickle(input, piece), delimiter.to_vec(), 1000);
        let mut all = Vec::new();
        while let Some(block) = reader.next_block().unwrap() {
            all.extend(records(&block, delimiter).map(<[u8]>::to_vec));
        }
        all
    }

    #[test]
    fn input_is_split_into_the_same_records_for_any_read_size() {
        for piece in 1..12 {
            let four = cut(b"one\ntwo\n\nfour\n", b"\n", piece);
            assert_eq!(four, [&b"one"[..], b"two", b"", b"four"]);
            assert_eq!(cut(b"one\ntwo", b"\n", piece), [&b"one"[..], b"two"]);
            let overlapping = cut(b"a--b---c", b"--", piece);
            assert_eq!(overlapping, [&b"a"[..], b"b", b"-c"], "{piece}");
            assert_eq!(cut(b"\n", b"\n", piece), [&b""[..]]);
            assert_eq!(cut(b"\n\n", b"\n", piece), [&b""[..], b""]);
            assert_eq!(cut(b"", b"\n", piece), Vec::<Vec<u8>>::new());
            assert_eq!(cut(b"a\0b\0", b"\0", piece), [&b"a"[..], b"b"]);
        }
    }

    #[test]
    fn cr_and_lf_may_arrive_in_different_reads() {
        for piece in 1..12 {
            let lines = cut(b"a\r\n\r\n\xef\xbb\xbfb\nc\rd\r\r\ne\r", b"\n", piece);
            let lines: Vec<_> = lines.iter().map(|line| text_of(line)).collect();
            assert_eq!(lines, [&b"a"[..], b"", b"b", b"c\rd\r", b"e"]);
        }
    }

    #[test]
    fn a_complete_record_is_returned_without_waiting_for_more_input() {
        let mut reader = BlockReader::new(Trickle(b"one\ntw", 6), b"\n".to_vec(), 1000);
        assert_eq!(&reader.next_block().unwrap().unwrap()[..], b"one\n");
        assert_eq!(&reader.next_block().unwrap().unwrap()[..], b"tw");
        assert!(reader.next_block().unwrap().is_none());
    }

    #[test]
    fn an_unterminated_record_is_refused_once_it_exceeds_the_size_limit() {
        let input = vec![b'x'; 3000];
        let mut reader = BlockReader::new(Trickle(&input, 500), b"\n".to_vec(), 1000);
        let error = reader.next_block().unwrap_err();
        assert!(matches!(error, BlockError::RecordTooLong { limit: 1000 }));
    }
}
