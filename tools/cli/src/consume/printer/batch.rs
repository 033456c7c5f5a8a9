//! Prints the records of batches. Other threads decode large batches ahead.

use std::io::{self, Write};
use std::thread::{self, JoinHandle};

use highwater_client::range::Span;
use highwater_client::{ReadBatch, ReadError, RecordRef, RecordView};

use super::{Printer, Style};
use crate::consume::run::Trouble;

/// A smaller batch is not worth a thread, and several larger ones would take too much memory.
const AHEAD_BYTES: std::ops::Range<usize> = 128 << 10..HELD_BYTES_MAX;
/// The batches that are decoded while one is written.
const AHEAD_MAX: usize = 3;
/// The output of one batch at which its thread gives up.
const HELD_BYTES_MAX: usize = 8 << 20;

/// A batch, and the thread that returns its output and number of records. It gives up at a record that needs the registry or
/// cannot be decoded.
pub(super) type Ahead = (ReadBatch, Span, JoinHandle<Option<(Vec<u8>, u64)>>);

impl<W: Write> Printer<W> {
    /// With `decodes_ahead`, the batch may be left to [`Self::catch_up`].
    pub(in crate::consume) async fn print_batch(
        &mut self,
        batch: &ReadBatch,
        span: Span,
    ) -> Result<(), Trouble> {
        if self.decodes_ahead
            && AHEAD_BYTES.contains(&batch.unpacked_bytes())
            && self.decode_ahead(batch, span).await.is_ok()
        {
            return self.catch_up(AHEAD_MAX).await;
        }
        self.catch_up(0).await?;
        self.print_now(batch, span).await
    }

    /// Prints all batches but the last `kept`. An error drops the later ones, so that the output has no gap.
    pub(in crate::consume) async fn catch_up(&mut self, kept: usize) -> Result<(), Trouble> {
        let mut ahead = std::mem::take(&mut self.ahead);
        for (batch, span, thread) in ahead.drain(..ahead.len().saturating_sub(kept)) {
            if let Ok(Some((output, records))) = thread.join() {
                self.flush()?;
                self.spare.push(std::mem::replace(&mut self.buffer, output));
                self.printed += records;
            } else {
                self.print_now(&batch, span).await?;
            }
        }
        self.ahead = ahead;
        Ok(())
    }

    async fn decode_ahead(&mut self, batch: &ReadBatch, span: Span) -> io::Result<()> {
        // Otherwise this thread would give up at a new schema, and so would those after it. Only for the next record to
        // be printed, because a failed look-up affects all others.
        if let Some(decoding) = &mut self.decoding
            && self.ahead.is_empty()
            && let Some(Ok(first)) = batch.records().next()
            && span.contains(first.offset, first.timestamp)
        {
            decoding.load_schemas(&first).await;
        }

        // Its output has no capacity, so a full buffer is an error.
        let mut printer = Printer {
            decoding: self.decoding.clone(),
            buffer: self.spare.pop().unwrap_or_default(),
            buffer_bytes: HELD_BYTES_MAX,
            ..Printer::new(
                self.style.clone(),
                io::Cursor::new([]),
                self.is_terminal,
                None,
            )
        };
        let own = batch.clone();
        let thread = thread::Builder::new().spawn(move || {
            let rest = printer.print_ready(&own, span, own.records());
            matches!(rest, Ok(None)).then_some((printer.buffer, printer.printed))
        })?;
        self.ahead.push((batch.clone(), span, thread));
        Ok(())
    }

    async fn print_now(&mut self, batch: &ReadBatch, span: Span) -> Result<(), Trouble> {
        let mut records = batch.records();
        while let Some(record) = self.print_ready(batch, span, &mut records)? {
            if let Some(decoding) = &mut self.decoding
                && decoding.take(batch.partition(), &record).await
            {
                self.print_record(batch, &record, &mut Vec::new())?;
            }
        }
        Ok(())
    }

    /// Prints records, and returns the first that may need the registry. An `await` in this loop would slow every record.
    fn print_ready<'a>(
        &mut self,
        batch: &ReadBatch,
        span: Span,
        records: impl Iterator<Item = Result<RecordRef<'a>, ReadError>>,
    ) -> Result<Option<RecordRef<'a>>, Trouble> {
        let mut headers = Vec::new();
        let is_bare = matches!(self.style, Style::Value) && !self.is_terminal;
        for record in records {
            let record = record.map_err(|error| Trouble::Failed(error.into()))?;
            if !span.contains(record.offset, record.timestamp) {
                continue;
            }
            if self.left == 0 {
                break;
            }
            // The usual output needs no copy.
            if let Some(decoding) = &mut self.decoding
                && is_bare
                && decoding.append_value(&record, &mut self.buffer)
            {
                self.buffer.push(b'\n');
                self.flush_if_full()?;
                self.count(&record);
                continue;
            }
            let decoding = self.decoding.as_mut();
            match decoding.map_or(Some(true), |one| one.take_now(&record)) {
                Some(true) => self.print_record(batch, &record, &mut headers)?,
                Some(false) => {}
                None => return Ok(Some(record)),
            }
        }
        Ok(None)
    }

    #[inline]
    fn print_record<'a>(
        &mut self,
        batch: &ReadBatch,
        record: &RecordRef<'a>,
        headers: &mut Vec<(&'a str, Option<&'a [u8]>)>,
    ) -> io::Result<()> {
        headers.clear();
        if self.style.wants_headers() {
            headers.extend(record.headers);
        }
        self.print(&RecordView {
            topic: batch.topic().as_str(),
            partition: batch.partition(),
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key,
            value: record.value,
            headers,
        })?;
        self.count(record);
        Ok(())
    }

    fn count(&mut self, record: &RecordRef<'_>) {
        self.left -= 1;
        self.printed += 1;
        self.reached = record.offset.next();
    }
}
