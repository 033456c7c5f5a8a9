//! Lets a thread that must not block try a read, which gives up where it would need the disk to find its batches.

use std::cell::Cell;
use std::io::ErrorKind;

use super::Segment;
use crate::error::{IoError, ReadError};

thread_local! {
    /// Only the paths that need the disk look at this, so reads of recent data do not carry it along.
    static MAY_WAIT: Cell<bool> = const { Cell::new(true) };
}

impl Segment {
    /// Must be called before a read opens a file or loads headers. The error does not count as damage.
    pub(crate) fn check_may_wait(&self) -> Result<(), IoError> {
        if MAY_WAIT.get() {
            Ok(())
        } else {
            Err(self.read_failed(ErrorKind::WouldBlock.into()))
        }
    }
}

/// Runs `read`, which must do nothing but [`Log::read`] or [`Log::read_committed`]. Returns `None` if that would open a file
/// or load headers from the disk. The caller then repeats it on a thread that may block.
///
/// # Errors
/// Those of the read.
#[doc(hidden)]
pub fn without_waiting<T>(
    read: impl FnOnce() -> Result<T, ReadError>,
) -> Result<Option<T>, ReadError> {
    let before = MAY_WAIT.replace(false);
    let result = read();
    MAY_WAIT.set(before);
    match result {
        Err(ReadError::Io(error)) if error.source.kind() == ErrorKind::WouldBlock => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::without_waiting;
    use highwater_protocol::ids::{LeaderEpoch, Offset};

    use crate::log::known_damage;
    use crate::testing::{create, meta, ms, one_record, start_in};

    #[test]
    fn a_read_that_must_not_wait_opens_no_file_and_leaves_the_log_online() {
        let dir = tempfile::tempdir().unwrap();
        let engine = start_in(dir.path());
        let log = create(&engine, meta());
        known_damage::set_has_other_copy(&log, true);
        let batch = one_record(1, None, Some(&[7; 100]));
        log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
        let read = || log.read(Offset::ZERO, Offset::MAX, 1 << 20);
        let is_located = || without_waiting(read).unwrap().is_some();
        assert!(is_located(), "the segment is active");

        log.roll().unwrap();
        log.seal_finished();
        let segment = std::sync::Arc::clone(&log.segments.list()[0]);
        segment.unmap();
        assert!(!is_located(), "the segment is not mapped");
        log.map_of(&segment).unwrap();
        assert!(!is_located(), "its index is not loaded");
        assert_eq!(read().unwrap().records.len(), batch.len());
        assert!(is_located());
    }
}
