//! Prints records to stdout, many in one write.

mod batch;

use std::io::{self, Write};

use highwater_client::RecordView;
use highwater_protocol::ids::Offset;

use super::decoding::Decoding;
use super::format::{Format, rewrite};
use crate::output::{escaped_lines, printable_lines};

/// Size of the buffer.
const BUFFER_BYTES: usize = 256 << 10;

/// Format of the output.
#[derive(Debug, Clone)]
pub(crate) enum Style {
    /// The value and a line feed, like `-f '%v\n'`.
    Value,
    /// The format of `-f`.
    Format(Format),
    /// One JSON object per line.
    Json,
}

impl Style {
    /// Whether headers are printed. Otherwise they need not be decoded.
    pub(crate) fn wants_headers(&self) -> bool {
        match self {
            Self::Value => false,
            Self::Format(format) => format.wants_headers(),
            Self::Json => true,
        }
    }
}

/// Prints records.
#[derive(Debug)]
pub(crate) struct Printer<W> {
    pub(crate) style: Style,
    /// A terminal does not get the control characters of records. Pipes and files get every byte.
    is_terminal: bool,
    pub(super) decoding: Option<Decoding>,
    /// Number of records that may still be printed.
    pub(super) left: u64,
    pub(super) printed: u64,
    /// The offset after the last printed record.
    pub(super) reached: Offset,
    buffer: Vec<u8>,
    /// The buffer is written when it has this many bytes.
    buffer_bytes: usize,
    /// Not with a limit or a group, which need to know after each batch what was printed.
    pub(super) decodes_ahead: bool,
    /// Oldest first.
    pub(super) ahead: Vec<batch::Ahead>,
    /// Empty buffers for them.
    spare: Vec<Vec<u8>>,
    output: W,
    /// A write has failed, and its records are gone. No later flush may pass for theirs, which a group would then commit.
    failed: Option<io::ErrorKind>,
}

impl<W: Write> Printer<W> {
    /// Prints to `output`.
    pub(crate) fn new(style: Style, output: W, is_terminal: bool, limit: Option<u64>) -> Self {
        Self {
            left: limit.unwrap_or(u64::MAX),
            printed: 0,
            reached: Offset::ZERO,
            style,
            is_terminal,
            buffer: Vec::new(),
            buffer_bytes: BUFFER_BYTES,
            decodes_ahead: false,
            ahead: Vec::new(),
            spare: Vec::new(),
            output,
            failed: None,
            decoding: None,
        }
    }

    /// Appends a record; writes when the buffer is full.
    #[inline]
    pub(crate) fn print(&mut self, record: &RecordView<'_>) -> io::Result<()> {
        let (start, record) = (self.buffer.len(), &mut { *record });
        if let Some(decoding) = &self.decoding {
            decoding.replace(record, matches!(self.style, Style::Json));
        }
        match &self.style {
            Style::Value => {
                self.buffer
                    .extend_from_slice(record.value.unwrap_or_default());
                self.buffer.push(b'\n');
            }
            Style::Format(format) => format.render(record, self.is_terminal, &mut self.buffer),
            Style::Json => {
                serde_json::to_writer(&mut self.buffer, record)?;
                if let Some(decoding) = &self.decoding {
                    decoding.fill(&mut self.buffer, start);
                }
                self.buffer.push(b'\n');
            }
        }
        match (&self.style, self.is_terminal) {
            (Style::Value, true) => rewrite(&mut self.buffer, start, printable_lines),
            (Style::Json, true) => rewrite(&mut self.buffer, start, escaped_lines),
            (Style::Format(_), _) | (_, false) => {}
        }
        self.flush_if_full()
    }

    #[inline]
    fn flush_if_full(&mut self) -> io::Result<()> {
        if self.buffer.len() >= self.buffer_bytes {
            self.flush()?;
        }
        Ok(())
    }

    /// Writes the buffer.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        if let Some(kind) = self.failed {
            return Err(kind.into());
        }
        let written = self.output.write_all(&self.buffer);
        let result = written.and_then(|()| self.output.flush());
        self.failed = result.as_ref().err().map(io::Error::kind);
        // Also after an error, so that nothing is written twice.
        self.buffer.clear();
        result
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{Offset, PartitionId, Timestamp};

    use super::*;

    fn print(style: Style, value: Option<&[u8]>) -> Vec<u8> {
        let mut out = Vec::new();
        let mut printer = Printer::new(style, &mut out, false, None);
        let record = RecordView {
            topic: "t",
            partition: PartitionId::ZERO,
            offset: Offset::new(7),
            timestamp: Timestamp::from_millis(0),
            key: None,
            value,
            headers: &[],
        };
        printer.print(&record).unwrap();
        printer.flush().unwrap();
        out
    }

    #[test]
    fn records_end_with_a_newline_except_in_a_custom_format() {
        assert_eq!(print(Style::Value, Some(b"x")), b"x\n");
        assert_eq!(print(Style::Value, None), b"\n");
        let offset = Style::Format(Format::parse("%o;").unwrap());
        assert_eq!(print(offset, Some(b"x")), b"7;");
        assert!(print(Style::Json, Some(b"x")).ends_with(b"}\n"));
    }

    #[test]
    fn a_record_larger_than_the_output_buffer_is_printed_in_full() {
        let large = vec![b'x'; 2 * BUFFER_BYTES];
        assert_eq!(print(Style::Value, Some(&large)).len(), large.len() + 1);
    }
}
