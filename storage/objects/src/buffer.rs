//! Memory for what is read, and the comparison that needs none.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf as _, Bytes};
use memmap2::{MmapMut, MmapOptions};

/// The allocator would keep freed buffers of this size in the arena of each thread, several times what a cache may hold.
pub(crate) const MAPPED_BYTES_MIN: u64 = 128 << 10;

/// Memory that goes back to the system when it is dropped.
pub(crate) fn mapped(length: u64) -> io::Result<MmapMut> {
    let mut options = MmapOptions::new();
    // One call is faster than a fault for each page. A larger length may be only a server's claim.
    if length <= 16 << 20 {
        options.populate();
    }
    options.len(length as usize).map_anon()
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
