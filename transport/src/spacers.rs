//! Keeps a copy inside rustls away from slow addresses.
//!
//! rustls decrypts each record at the start of one buffer, and copies it to a new allocation, which tends to get the same
//! address every time. If that is a few bytes further into its page than the source, AMD's Zen 3 copies 20 times more slowly,
//! and takes longer than for the cipher. Only speed depends on these assumptions.

use std::hint::black_box;
use std::io::{self, Read};

use crate::buffers::LEAD_BYTES;

const PAGE_BYTES: usize = 4 << 10;
/// The plain text of a full record.
const RECORD_BYTES: usize = 16 << 10;
/// The part of rustls's buffer after the header of a record: the most that TLS allows.
const BUFFER_BYTES: usize = RECORD_BYTES + 2048;
/// Consecutive allocations advance by 16 bytes in their pages, so this many pass all slow addresses.
const SPACERS_MAX: usize = LEAD_BYTES / 16;

/// Ciphertext that notes where it is read to.
pub(crate) struct Feed<R> {
    ciphertext: R,
    buffer_end: usize,
}

impl<R> Feed<R> {
    pub(crate) fn of(ciphertext: R) -> Self {
        Self {
            ciphertext,
            buffer_end: 0,
        }
    }

    /// Unused allocations at the slow addresses that the plain text would get. Hold them while the record is decrypted.
    pub(crate) fn spacers(&self) -> Vec<Vec<u8>> {
        let candidates =
            std::iter::repeat_with(|| black_box(Vec::<u8>::with_capacity(RECORD_BYTES)));
        let slow = candidates.take_while(|one| self.is_slow(one.as_ptr().addr()));
        slow.take(SPACERS_MAX).collect()
    }

    fn is_slow(&self, destination: usize) -> bool {
        let source = self.buffer_end.wrapping_sub(BUFFER_BYTES);
        destination.wrapping_sub(source) % PAGE_BYTES < LEAD_BYTES
    }
}

impl<R: Read> Read for Feed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.buffer_end = buffer.as_ptr_range().end.addr();
        self.ciphertext.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_destination_is_detected_as_slow_if_its_page_offset_is_just_past_the_tls_buffers() {
        let mut buffer = vec![0; 5 + BUFFER_BYTES];
        let mut feed = Feed::of(&b"rest"[..]);
        assert_eq!(feed.read(&mut buffer[9000..]).unwrap(), 4);
        let later_page = buffer[5..].as_ptr().addr() + 7 * PAGE_BYTES;
        let slow = [11, 27, 75, 4091].map(|lead| feed.is_slow(later_page + lead));
        assert_eq!(slow, [true, true, false, false]);
    }
}
