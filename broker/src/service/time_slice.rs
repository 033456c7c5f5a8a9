//! The work that a connection does before it yields to the others of its network thread.

/// The length of a time slice.
const BYTES_MAX: usize = 1 << 20;

/// The work since the last yield, counted in bytes that were read, decompressed or encoded.
#[derive(Debug, Default)]
pub(crate) struct TimeSlice {
    bytes: usize,
}

impl TimeSlice {
    pub(crate) const fn charge(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    pub(crate) const fn is_over(&self) -> bool {
        self.bytes >= BYTES_MAX
    }
}
