//! The receive buffer of a connection. It grows with the bytes that arrive, not with the announced
//! length. Beyond [`FREE_BYTES`] its memory is reserved from the broker's budget.
//!
//! Records pass through this buffer because the broker verifies them: `splice` into the segment would save one copy, but
//! would need a second write path that maps and reads the same pages.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{BufMut, Bytes, BytesMut};
use highwater_protocol::frame::{FrameError, FrameReader};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use super::wire::SocketReader;
use crate::resources::admission::{Budget, FREE_BYTES, Reservation, Share};
use crate::shared::Shared;

/// Size of a small read.
const READ_BYTES: usize = 16 << 10;

/// Largest single read of a frame in progress.
const LARGE_READ_BYTES: usize = 1 << 20;

/// Size limit of frames before Hello, so that an unidentified client gets little memory.
const FIRST_FRAME_BYTES_MAX: u32 = 256 << 10;

thread_local! {
    /// Takes the reads of connections that have no buffer space of their own. So an idle connection needs no buffer, and one with
    /// small requests needs only as much as it has received.
    static THREAD_BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

pub(super) struct Inbox {
    buffer: BytesMut,
    frames: FrameReader,
    pub(super) reservation: Reservation,
    /// The requested capacity, from which the reservation is computed: `BytesMut` does not report
    /// its whole allocation.
    pub(super) capacity: usize,
    /// Number of complete frames so far.
    pub(super) frames_done: u64,
}

impl Inbox {
    pub(super) fn new(shared: &Shared, share: &Share) -> Self {
        let frame_bytes_max = shared.config.network.frame_bytes_max;
        Self {
            buffer: BytesMut::new(),
            frames: FrameReader::new(frame_bytes_max.min(FIRST_FRAME_BYTES_MAX)),
            reservation: Reservation::empty(share),
            capacity: 0,
            frames_done: 0,
        }
    }

    /// Sets the size limit of the following frames.
    pub(super) fn accept(&mut self, frame_bytes_max: u32) {
        self.frames = FrameReader::new(frame_bytes_max);
    }

    /// Reserves from this share from now on. Before Hello the buffer is hardly larger than the free
    /// allowance.
    pub(super) fn use_share(&mut self, share: &Share) {
        self.reservation = Reservation::empty(share);
    }

    pub(super) fn next_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        let frame = self.frames.next_frame(&mut self.buffer)?;
        self.frames_done += u64::from(frame.is_some());
        Ok(frame)
    }

    pub(super) fn is_between_frames(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Makes space for the next read: for the missing part of the frame in progress, but for at most
    /// four times the bytes that have arrived, because a length field alone must not cause an
    /// allocation.
    ///
    /// Before a buffer grows beyond the free allowance, the memory of the whole frame is reserved.
    /// Otherwise incomplete frames could hold all memory and wait for more of it.
    ///
    /// Cancel safety: a cancelled call keeps the received bytes.
    async fn make_space(&mut self, budget: &Budget) {
        let missing = match self.frames.announced() {
            Some(_) => self.frames.needed(),
            None => READ_BYTES,
        };
        let additional = missing.clamp(READ_BYTES, (self.buffer.len() * 4).max(READ_BYTES));
        // Space for the whole frame first, while few bytes have to move for it.
        if self.buffer.try_reclaim(missing) || self.buffer.try_reclaim(additional.min(missing)) {
            return;
        }
        let capacity = self.buffer.len() + additional;
        if capacity > FREE_BYTES {
            let frame = capacity.max(self.buffer.len() + missing);
            if !budget.try_reserve(&mut self.reservation, frame) {
                self.shrink();
                budget.reserve(&mut self.reservation, frame).await;
            }
        }
        self.buffer.reserve(additional);
        self.capacity = self.capacity.max(capacity);
    }

    /// Makes space, waiting for memory if necessary, and reads.
    ///
    /// Cancel safety: no bytes are lost.
    pub(super) async fn fill(
        &mut self,
        budget: &Budget,
        reader: &mut SocketReader<'_>,
    ) -> io::Result<usize> {
        if self.capacity == 0 && self.buffer.is_empty() {
            return poll_fn(|context| self.poll_copy(reader, context)).await;
        }
        self.make_space(budget).await;
        self.read(reader).await
    }

    /// Reads through [`THREAD_BUFFER`].
    fn poll_copy(
        &mut self,
        reader: &mut SocketReader<'_>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        THREAD_BUFFER.with_borrow_mut(|scratch| {
            let mut read = ReadBuf::new(scratch);
            ready!(Pin::new(reader).poll_read(context, &mut read))?;
            self.buffer.extend_from_slice(read.filled());
            Poll::Ready(Ok(read.filled().len()))
        })
    }

    /// Reads the available bytes, but not beyond the end of a large frame, so that its buffer never
    /// contains the start of the next one. A small buffer takes as many frames as fit, which saves system calls.
    async fn read(&mut self, reader: &mut SocketReader<'_>) -> io::Result<usize> {
        let bytes_max = match self.frames.announced() {
            _ if self.capacity <= FREE_BYTES && self.buffer.len() < FREE_BYTES => {
                FREE_BYTES - self.buffer.len()
            }
            Some(_) => self.frames.needed().min(LARGE_READ_BYTES),
            None => READ_BYTES,
        };
        reader
            .read_buf(&mut (&mut self.buffer).limit(bytes_max))
            .await
    }

    /// Releases the buffer of an earlier frame while little of the next one has arrived, so that the
    /// connection holds nothing while it waits for memory.
    fn shrink(&mut self) {
        if self.capacity > FREE_BYTES
            && self.buffer.len() <= FREE_BYTES
            && !self.reservation.is_overdrawn()
        {
            self.buffer = BytesMut::from(&self.buffer[..]);
            self.capacity = self.buffer.len();
            self.reservation.release();
        }
    }

    /// The memory that others may be waiting for: that of the buffer, or of the whole frame once it is
    /// reserved.
    pub(super) fn held(&self) -> usize {
        self.capacity.max(self.reservation.bytes())
    }

    /// Releases a large buffer at once if other connections wait for memory.
    pub(super) fn after_frames(&mut self, budget: &Budget) {
        if self.capacity > FREE_BYTES
            && (budget.is_contended(&self.reservation) || self.reservation.is_overdrawn())
        {
            self.release();
        }
    }

    pub(super) fn release(&mut self) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
            self.reservation.release();
            self.capacity = 0;
        }
    }
}
