//! Memory for what is read, and the comparison that needs none.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf as _, Bytes};
use memmap2::{MmapMut, MmapOptions};
use parking_lot::Mutex;

/// The allocator would keep freed buffers of this size in the arena of each thread, several times what a cache may hold.
pub(crate) const MAPPED_BYTES_MIN: u64 = 128 << 10;

/// A larger length may be only a server's claim, so such a buffer is neither populated nor kept.
const POPULATED_BYTES_MAX: usize = 16 << 20;
const SPARES_MAX: usize = 2;

pub(crate) static BUFFERS: Buffers = Buffers(Mutex::new(Vec::new()));

/// The buffers that were dropped last. A full cache drops one for each load, and new pages cost more than filling them.
pub(crate) struct Buffers(Mutex<Vec<MmapMut>>);

impl Buffers {
    /// A buffer of this length, which may have the bytes of an earlier read.
    pub(crate) fn take(&'static self, length: u64) -> io::Result<Buffer> {
        let length = length as usize;
        // Similar lengths share a size, which wastes less than a 32nd.
        let step = 1 << length.max(32).ilog2() >> 5;
        let size = length.checked_next_multiple_of(step).unwrap_or(length);
        // Those that do not fit are freed first, so spares never raise the peak.
        let mut spares = std::iter::from_fn(|| self.0.lock().pop());
        let map = match spares.find(|spare| spare.len() == size) {
            Some(spare) => spare,
            // One call is faster than a fault for each page.
            None if size <= POPULATED_BYTES_MAX => {
                MmapOptions::new().populate().len(size).map_anon()?
            }
            None => MmapMut::map_anon(size)?,
        };
        Ok(Buffer {
            map: Some(map),
            length,
            home: self,
        })
    }
}

/// Memory outside the allocator.
pub(crate) struct Buffer {
    map: Option<MmapMut>,
    length: usize,
    home: &'static Buffers,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.map.as_deref().unwrap_or_default()[..self.length]
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.map.as_deref_mut().unwrap_or_default()[..self.length]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let mut spares = self.home.0.lock();
        if spares.len() < SPARES_MAX && self.length <= POPULATED_BYTES_MAX {
            spares.extend(self.map.take());
        }
    }
}

/// The bytes of an object that have not been read back yet.
#[derive(Clone)]
pub(crate) struct Expected(VecDeque<Bytes>);

impl Expected {
    pub(crate) fn new(parts: &[Bytes]) -> Self {
        Self(
            parts
                .iter()
                .filter(|part| !part.is_empty())
                .cloned()
                .collect(),
        )
    }

    /// Consumes the next bytes, and returns whether they equal `read`.
    pub(crate) fn take(&mut self, mut read: &[u8]) -> bool {
        while !read.is_empty() {
            let Some(part) = self.0.front_mut() else {
                return false;
            };
            let length = part.len().min(read.len());
            if part[..length] != read[..length] {
                return false;
            }
            part.advance(length);
            read = &read[length..];
            if part.is_empty() {
                self.0.pop_front();
            }
        }
        true
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_buffers_are_kept_for_reads_of_their_size() {
        static OWN: Buffers = Buffers(Mutex::new(Vec::new()));
        let take = |length| OWN.take(length).unwrap();
        for mut buffer in [1 << 20; 5].map(take) {
            buffer.as_mut().fill(7);
        }
        assert_eq!(OWN.0.lock().len(), SPARES_MAX);
        assert_eq!(take(1_040_000).as_ref(), vec![7; 1_040_000]);
        assert_eq!(take(17 << 20).as_ref()[0], 0);
        assert!(OWN.0.lock().is_empty());
        assert!(OWN.take(u64::MAX).is_err());
    }
}
