//! Counts the bytes of a partition that consumers can read, for long polls that wait for many bytes.
//!
//! A replica counts bytes when it appends them, and consumers can read them when they are committed. How many bytes
//! lie below the high watermark is known only at offsets for which the count was stored: the log end, and one earlier log
//! end. The number of readable bytes is therefore a lower bound. It lags by the records of one or two acknowledgement
//! times, and is exact when all records are committed.

use highwater_protocol::ids::Offset;

/// The bytes that this broker has appended since its start.
#[derive(Debug, Default)]
pub(crate) struct Volume {
    /// At least this many are readable.
    readable: u64,
    /// An earlier log end that is not committed yet, and the current one, each with the count at that offset.
    next: (Offset, u64),
    last: (Offset, u64),
}

impl Volume {
    /// This broker takes a role with a log of `log_bytes`, an unknown part of which is not committed.
    pub(crate) fn begin(&mut self, log_bytes: u64, log_end: Offset) {
        self.last = (log_end, self.appended() + log_bytes);
        self.next = self.last;
    }

    pub(crate) fn on_appended(&mut self, bytes: u64, log_end: Offset) {
        let was_all_readable = self.readable == self.appended();
        self.last = (log_end, self.appended() + bytes);
        if was_all_readable {
            self.next = self.last;
        }
    }

    pub(crate) fn on_committed(&mut self, high_watermark: Offset) {
        if high_watermark >= self.last.0 {
            self.readable = self.appended();
        } else if high_watermark >= self.next.0 {
            self.readable = self.next.1;
            self.next = self.last;
        }
    }

    /// Upper bound of the readable bytes.
    pub(crate) fn appended(&self) -> u64 {
        self.last.1
    }

    /// Lower bound of the readable bytes.
    pub(crate) fn readable(&self) -> u64 {
        self.readable
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::new(offset)
    }

    #[test]
    fn the_count_of_bytes_available_to_consumers_tracks_the_high_watermark_during_appends() {
        let mut volume = Volume::default();
        for n in 1..=1000 {
            volume.on_appended(100, at(n));
            // The high watermark always lags by ten batches.
            volume.on_committed(at(n.saturating_sub(10)));
            let committed = n.saturating_sub(10) * 100;
            assert!(volume.readable() <= committed);
            assert!(volume.readable() + 10 * 100 >= committed, "{volume:?}");
        }
        volume.on_committed(at(1000));
        assert_eq!(volume.readable(), 100_000);
    }

    #[test]
    fn records_of_the_previous_leader_count_toward_fetch_min_bytes_only_once_committed() {
        let mut volume = Volume::default();
        volume.begin(5000, at(50));
        volume.on_committed(at(20));
        assert_eq!((volume.readable(), volume.appended()), (0, 5000));
        volume.on_appended(100, at(51));
        volume.on_committed(at(50));
        assert_eq!((volume.readable(), volume.appended()), (5000, 5100));
        volume.on_committed(at(51));
        assert_eq!(volume.readable(), 5100);
    }
}
