//! Splits the byte stream of a connection into frames.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use highwater_protocol::frame::LENGTH_BYTES;
use thiserror::Error;
use tokio::io::AsyncReadExt;

use crate::buffers::{LEAD_BYTES, ReceiveBuffers};

/// Size of the buffer for small frames, which are read many at a time.
const SMALL_BUFFER_BYTES: usize = 16 << 10;
/// Frames of at least this size get a separate buffer and are read directly into it.
const LARGE_FRAME_BYTES: usize = 8 << 10;
/// Memory for a larger frame is allocated as its bytes arrive: an announced length alone must not
/// reserve memory.
const RESERVED_BYTES_MAX: usize = 16 << 20;

/// Reason why there is no further frame.
#[derive(Debug, Error)]
pub(crate) enum ReceiveError {
    #[error("closed by the peer")]
    Closed,
    #[error("closed by the peer in the middle of a response")]
    Cut,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the peer announces a frame of {bytes} bytes; the limit is {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
}

/// Reads frames. Keeps its progress when a call is cancelled.
#[derive(Debug)]
pub(crate) struct Receiver {
    small: BytesMut,
    large: Option<LargeFrame>,
    buffers: ReceiveBuffers,
    frame_bytes_max: usize,
}

#[derive(Debug)]
struct LargeFrame {
    buffer: BytesMut,
    /// Length of the buffer when the frame is complete: [`LEAD_BYTES`] and the frame.
    bytes: usize,
}

impl Receiver {
    pub(crate) fn new(frame_bytes_max: usize) -> Self {
        Self {
            small: BytesMut::with_capacity(SMALL_BUFFER_BYTES),
            large: None,
            buffers: ReceiveBuffers::default(),
            frame_bytes_max,
        }
    }

    /// Frees unused buffers, unless a large frame has arrived since the last call.
    pub(crate) fn free_unused(&mut self) {
        self.buffers.free_unused();
    }

    /// The next frame without its length field, if it is complete.
    fn buffered(&mut self) -> Result<Option<Bytes>, ReceiveError> {
        let is_complete = |large: &mut LargeFrame| large.buffer.len() == large.bytes;
        if let Some(large) = self.large.take_if(is_complete) {
            return Ok(Some(self.buffers.freeze(large.buffer)));
        }
        if self.large.is_some() || self.small.len() < LENGTH_BYTES {
            return Ok(None);
        }
        let length = [self.small[0], self.small[1], self.small[2], self.small[3]];
        let (bytes, bytes_max) = (u32::from_be_bytes(length) as usize, self.frame_bytes_max);
        if bytes > bytes_max {
            return Err(ReceiveError::TooLarge { bytes, bytes_max });
        }
        if self.small.len() >= LENGTH_BYTES + bytes {
            self.small.advance(LENGTH_BYTES);
            return Ok(Some(self.small.split_to(bytes).freeze()));
        }
        if bytes >= LARGE_FRAME_BYTES {
            self.small.advance(LENGTH_BYTES);
            let bytes = LEAD_BYTES + bytes;
            let mut buffer = self.buffers.take(bytes.min(RESERVED_BYTES_MAX));
            buffer.put_slice(&self.small);
            self.small.clear();
            self.large = Some(LargeFrame { buffer, bytes });
        }
        Ok(None)
    }

    /// Waits for the next frame, without its length field. `count` is called with the number of
    /// received bytes.
    ///
    /// Cancel safe: received bytes are kept.
    pub(crate) async fn next_frame(
        &mut self,
        socket: &mut (impl AsyncReadExt + Unpin),
        mut count: impl FnMut(usize),
    ) -> Result<Bytes, ReceiveError> {
        loop {
            if let Some(frame) = self.buffered()? {
                return Ok(frame);
            }
            let received = match &mut self.large {
                Some(large) => {
                    let missing = large.bytes - large.buffer.len();
                    if large.buffer.len() == large.buffer.capacity() {
                        large.buffer.reserve(missing.min(large.buffer.len()));
                    }
                    let mut rest = (&mut large.buffer).limit(missing);
                    socket.read_buf(&mut rest).await?
                }
                None => {
                    self.small.reserve(SMALL_BUFFER_BYTES);
                    socket.read_buf(&mut self.small).await?
                }
            };
            match received {
                0 if self.large.is_none() && self.small.is_empty() => {
                    return Err(ReceiveError::Closed);
                }
                0 => return Err(ReceiveError::Cut),
                _ => count(received),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    fn framed(frames: &[Vec<u8>]) -> Vec<u8> {
        let mut stream = Vec::new();
        for frame in frames {
            stream.put_u32(u32::try_from(frame.len()).unwrap());
            stream.extend_from_slice(frame);
        }
        stream
    }

    #[tokio::test]
    async fn frames_of_any_size_are_reassembled_in_order_from_a_fragmented_stream() {
        let large = LARGE_FRAME_BYTES;
        let sizes = [0, 1, 100, large - 1, large, 300_000, 5, 1 << 20, 17];
        let frames: Vec<Vec<u8>> = sizes.iter().zip(0u8..).map(|(n, i)| vec![i; *n]).collect();
        let stream = framed(&frames);
        // A pipe with little capacity hands out the stream in odd pieces.
        let (mut near, mut far) = tokio::io::duplex(4093);
        let sender = tokio::spawn(async move { far.write_all(&stream).await.unwrap() });
        let mut receiver = Receiver::new(2 << 20);
        let mut total = 0;
        for frame in &frames {
            let got = receiver.next_frame(&mut near, |n| total += n).await;
            assert!(got.unwrap() == frame[..]);
        }
        sender.await.unwrap();
        assert_eq!(total, frames.iter().map(|f| f.len() + 4).sum::<usize>());
        let end = receiver.next_frame(&mut near, |_| ()).await;
        assert!(matches!(end, Err(ReceiveError::Closed)));
    }

    #[tokio::test]
    async fn the_receive_buffer_grows_with_received_bytes_not_the_declared_frame_length() {
        let announced = 1 << 30;
        let mut start = Vec::new();
        start.put_u32(announced);
        start.resize(100_000, 7);
        let mut input = &start[..];
        let mut receiver = Receiver::new(announced as usize);
        let end = receiver.next_frame(&mut input, |_| ()).await;
        assert!(matches!(end, Err(ReceiveError::Cut)));
        let capacity = receiver.large.unwrap().buffer.capacity();
        assert!(capacity <= RESERVED_BYTES_MAX, "{capacity}");

        let frame = vec![9; RESERVED_BYTES_MAX * 2 + 12_345];
        let stream = framed(&[frame.clone(), vec![1]]);
        let mut receiver = Receiver::new(announced as usize);
        let mut input = &stream[..];
        assert!(receiver.next_frame(&mut input, |_| ()).await.unwrap() == frame);
        assert!(receiver.next_frame(&mut input, |_| ()).await.unwrap() == [1][..]);
    }

    #[tokio::test]
    async fn an_oversized_frame_is_refused_before_memory_is_allocated() {
        let mut input: &[u8] = &[0xff; 4];
        let mut receiver = Receiver::new(1 << 20);
        let got = receiver.next_frame(&mut input, |_| ()).await;
        assert!(matches!(got, Err(ReceiveError::TooLarge { .. })));
    }

    #[tokio::test]
    async fn eof_in_the_middle_of_a_frame_is_reported_as_truncation() {
        let mut input: &[u8] = &[0, 0, 0, 9, 1, 2];
        let mut receiver = Receiver::new(1 << 20);
        let end = receiver.next_frame(&mut input, |_| ()).await;
        assert!(matches!(end, Err(ReceiveError::Cut)));
    }
}
