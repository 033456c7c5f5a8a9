//! Receive buffers for large frames. A buffer is reused once all slices of it are dropped.
//!
//! A new buffer of some MiB costs a page fault for every 4 KiB, which is more than copying the
//! bytes into it. The pool keeps one handle to each buffer. When no other handle is left, the
//! buffer is free for the next frame.

use bytes::{BufMut, Bytes, BytesMut};

/// Most buffers kept; a reader that prefetches has two or three in use.
const BUFFERS_MAX: usize = 6;
/// Capacities are rounded up to this, so that frames of similar size share buffers.
const ROUND_BYTES: usize = 256 << 10;

/// Unused bytes at the start of each buffer. The allocator places a large buffer 16 bytes after the start of a page, and
/// the kernel often has a frame at the start of a page. Many processors copy several times more slowly if the
/// destination is less than 32 bytes further into its page than the source.
pub(crate) const LEAD_BYTES: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct ReceiveBuffers {
    lent: Vec<Lent>,
    /// A buffer was needed since the last call of [`Self::free_unused`].
    was_needed: bool,
}

#[derive(Debug)]
struct Lent {
    frame: Bytes,
    capacity: usize,
}

impl ReceiveBuffers {
    /// A buffer with capacity for `bytes`, of which the first [`LEAD_BYTES`] are used up.
    pub(crate) fn take(&mut self, bytes: usize) -> BytesMut {
        let mut buffer = self.take_empty(bytes);
        buffer.put_bytes(0, LEAD_BYTES);
        buffer
    }

    fn take_empty(&mut self, bytes: usize) -> BytesMut {
        self.was_needed = true;
        let fits = |lent: &Lent| lent.capacity >= bytes && lent.frame.is_unique();
        // A free buffer that is too small is replaced.
        let index = self.lent.iter().position(fits);
        let index = index.or_else(|| self.lent.iter().position(|lent| lent.frame.is_unique()));
        if let Some(index) = index
            && let Ok(mut buffer) = self.lent.remove(index).frame.try_into_mut()
        {
            buffer.clear();
            if buffer.capacity() >= bytes {
                return buffer;
            }
        }
        BytesMut::with_capacity(bytes.next_multiple_of(ROUND_BYTES))
    }

    /// Frees unused buffers, unless a large frame has arrived since the last call.
    pub(crate) fn free_unused(&mut self) {
        if !std::mem::take(&mut self.was_needed) {
            self.lent.retain(|lent| !lent.frame.is_unique());
        }
    }

    /// Converts a filled buffer into a frame, without its first [`LEAD_BYTES`], and keeps a handle to it.
    pub(crate) fn freeze(&mut self, buffer: BytesMut) -> Bytes {
        let capacity = buffer.capacity();
        let whole = buffer.freeze();
        let frame = whole.slice(LEAD_BYTES..);
        if self.lent.len() == BUFFERS_MAX {
            // The oldest: if it is still in use, its last reader frees it.
            self.lent.remove(0);
        }
        self.lent.push(Lent {
            frame: whole,
            capacity,
        });
        frame
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(buffers: &mut ReceiveBuffers) -> Bytes {
        let mut buffer = buffers.take(1000);
        buffer.put_bytes(7, 10);
        buffers.freeze(buffer)
    }

    #[test]
    fn a_buffer_is_reused_only_after_all_its_slices_are_dropped() {
        let mut buffers = ReceiveBuffers::default();
        let mut first = buffers.take(100_000);
        first.extend_from_slice(&[7; 100_000]);
        let address = first.as_ptr();
        let frame = buffers.freeze(first);
        assert_eq!(frame, [7; 100_000][..]);
        let slice = frame.slice(10..20);
        drop(frame);

        let mut second = buffers.take(100_000);
        assert_ne!(second.as_ptr(), address, "still read");
        second.extend_from_slice(&[8; 10]);
        assert_eq!(&slice[..], &[7; 10]);

        drop(slice);
        let third = buffers.take(200_000);
        assert_eq!(third.as_ptr(), address, "used again, whole capacity");
        assert_eq!(third.len(), LEAD_BYTES);
    }

    #[test]
    fn idle_receive_buffers_are_freed_once_large_frames_stop_arriving() {
        let mut buffers = ReceiveBuffers::default();
        let read = frame(&mut buffers);
        drop(frame(&mut buffers));
        buffers.free_unused();
        assert_eq!(buffers.lent.len(), 2, "needed a moment ago");
        buffers.free_unused();
        assert_eq!(buffers.lent.len(), 1);
        drop(read);
        buffers.free_unused();
        assert_eq!(buffers.lent.len(), 0);
    }

    #[test]
    fn the_receive_buffer_pool_has_a_size_limit() {
        let mut buffers = ReceiveBuffers::default();
        let frames: Vec<Bytes> = (0..20).map(|_| frame(&mut buffers)).collect();
        assert_eq!(buffers.lent.len(), BUFFERS_MAX);
        drop(frames);
    }
}
