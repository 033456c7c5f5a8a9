//! The responses of a connection that the socket has not accepted yet.
//!
//! Large slices of segments are sent with `sendfile`, which neither copies them nor maps their pages.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use highwater_storage::FileRange;

use super::wire::SocketWriter;
use crate::api::Response;
use crate::telemetry::metrics::Metrics;

/// Maximum number of slices in one vectored write.
const WRITE_SLICES_MAX: usize = 64;

/// Responses that are being sent.
#[derive(Default)]
pub(super) struct Outbox {
    slices: VecDeque<Slice>,
    pub(super) bytes: usize,
    /// Bytes that the socket has accepted so far.
    pub(super) taken: u64,
    /// Memory held by the responses. A partly sent response still holds all of its memory.
    pub(super) held: usize,
    responses: VecDeque<Queued>,
}

/// The part of a slice that is not sent yet.
struct Slice {
    bytes: Bytes,
    /// The place of the whole slice in a file, from which it can be sent.
    file: Option<FileRange>,
}

/// A response that is not sent completely.
struct Queued {
    /// The value of [`Outbox::taken`] at which it is.
    end: u64,
    /// The memory that it holds.
    held: usize,
    since: Instant,
}

impl Outbox {
    pub(super) fn push(&mut self, response: Response) {
        let held = response.held();
        if held == 0 {
            // A request without a response.
            return;
        }
        for (bytes, file) in response.into_pieces() {
            self.bytes += bytes.len();
            self.slices.push_back(Slice { bytes, file });
        }
        self.held += held;
        self.responses.push_back(Queued {
            end: self.taken + self.bytes as u64,
            held,
            since: Instant::now(),
        });
    }

    /// The time since the oldest response was queued.
    pub(super) fn age(&self) -> Duration {
        let oldest = self.responses.front();
        oldest.map_or(Duration::ZERO, |oldest| oldest.since.elapsed())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slices.is_empty()
    }

    /// Writes as much as the socket accepts now.
    pub(super) fn write(&mut self, writer: &SocketWriter<'_>, metrics: &Metrics) -> io::Result<()> {
        while let Some(first) = self.slices.front_mut() {
            let written = match &first.file {
                Some(file) if writer.sends_files() => {
                    let Some(sent) = writer.try_send_file(file, first.bytes.len()).transpose()
                    else {
                        // The rest is sent from the map.
                        first.file = None;
                        continue;
                    };
                    sent
                }
                _ => self.write_from_memory(writer),
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    metrics.bytes_out(written);
                    self.advance(written);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Writes the slices up to the next one that is sent from its file.
    fn write_from_memory(&self, writer: &SocketWriter<'_>) -> io::Result<usize> {
        let mut vector = [io::IoSlice::new(&[]); WRITE_SLICES_MAX];
        let mut count = 0;
        for (place, slice) in vector.iter_mut().zip(&self.slices) {
            if slice.file.is_some() && writer.sends_files() {
                return writer.try_write_before_file(&vector[..count]);
            }
            *place = io::IoSlice::new(&slice.bytes);
            count += 1;
        }
        writer.try_write_vectored(&vector[..count])
    }

    fn advance(&mut self, mut written: usize) {
        self.bytes -= written;
        self.taken += written as u64;
        while let Some(oldest) = self.responses.front()
            && oldest.end <= self.taken
        {
            self.held -= oldest.held;
            self.responses.pop_front();
        }
        while let Some(Slice { bytes: first, .. }) = self.slices.front_mut() {
            if written < first.len() {
                bytes::Buf::advance(first, written);
                return;
            }
            written -= first.len();
            self.slices.pop_front();
        }
    }
}
