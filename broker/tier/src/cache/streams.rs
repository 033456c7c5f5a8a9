//! Recognizes sequential readers. Their read-ahead grows with what they have read, so a single read costs one block.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_cluster::moment::Moment;
use highwater_protocol::ids::Offset;
use highwater_replica::key::Key;

use super::Reader;

/// Bytes of read-ahead for each byte that was read in sequence.
const GROWTH: u64 = 16;

/// Idle time after which the read-ahead of a reader is reset.
const PAUSE_MS_MAX: u64 = 5_000;

/// Further readers get no read-ahead.
const STREAMS_MAX: usize = 1 << 14;

/// By connection, partition and the offset of the last read: a connection may have several readers of a partition.
#[derive(Debug, Default)]
pub(super) struct Streams(BTreeMap<(u64, Key, Offset), Stream>);

#[derive(Debug, Default)]
struct Stream {
    /// Where the last read ended, and its bytes.
    served: (Offset, u64),
    /// The bytes of the reads before it.
    run: u64,
    seen: Moment,
}

impl Streams {
    /// Returns the offset of the read that this one continues, and the bytes to read ahead. All readers share `budget`.
    pub(super) fn arrive(
        &mut self,
        reader: Reader<'_>,
        offset: Offset,
        budget: u64,
    ) -> (Option<Offset>, u64) {
        let at = |offset| (reader.id, reader.partition.key(), offset);
        let nearest = self.0.range(at(Offset::ZERO)..at(offset)).next_back();
        let before = nearest
            .filter(|(_, stream)| offset <= stream.served.0)
            .map(|(place, _)| place.2);
        let continued = before.and_then(|before| self.0.remove(&at(before)));
        if self.0.len() >= STREAMS_MAX {
            return (before, 0);
        }
        let stream = self.0.entry(at(offset)).or_default();
        stream.seen = reader.now;
        stream.run = continued.map_or(stream.run, |old| old.run + old.served.1);
        let earned = stream.run.saturating_mul(GROWTH);
        (before, earned.min(budget / self.0.len() as u64))
    }

    pub(super) fn serve(&mut self, reader: Reader<'_>, offsets: Range<Offset>, bytes: u64) {
        if let Some(stream) = self
            .0
            .get_mut(&(reader.id, reader.partition.key(), offsets.start))
        {
            stream.served = (offsets.end, bytes);
        }
    }

    pub(super) fn expire(&mut self, now: Moment) {
        self.0
            .retain(|_, stream| now.millis_since(stream.seen) < PAUSE_MS_MAX);
    }
}
