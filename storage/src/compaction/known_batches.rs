//! Finds the last batches of each producer before the end of a pass: retries are recognized by them.
//!
//! A truncation of what follows must find them, so the present state of the producers is no help. The state at the end of
//! the pass is rebuilt from the newest producer snapshot before it. Only the last few snapshots are kept, so the headers of
//! the whole log may have to be read.

use std::collections::HashSet;

use highwater_protocol::ids::Offset;

use crate::error::ReadError;
use crate::log::Log;
use crate::log::checkpoint::RecoveryPoint;
use crate::producer::state::Producers;
use crate::producer::tracking::Headers;
use crate::producer::tracking::snapshots;

/// See the module.
#[derive(Debug)]
pub(super) struct KnownBatches {
    producers: Producers,
    /// `producers` has the batches before this point.
    from: RecoveryPoint,
    /// Segments that end here or before were read.
    at: Offset,
    headers: Option<Headers>,
    /// Bytes that were read since the last call of [`Self::take_bytes`].
    bytes: u64,
}

impl KnownBatches {
    /// Begins with the newest snapshot before `end`. `None`: the log has never had producers.
    pub(super) fn begin(log: &Log, end: Offset) -> Result<Option<Self>, ReadError> {
        let Some((mut rebuilt, from)) = snapshots::newest_producers(log, end)? else {
            return Ok(None);
        };
        rebuilt.producers.bound_by(&log.shared.producers);
        Ok(Some(Self {
            producers: rebuilt.producers,
            at: from.offset,
            from,
            headers: None,
            bytes: 0,
        }))
    }

    /// Reads about `bytes_max` bytes. Returns whether the state at `end` is complete.
    pub(super) fn read(
        &mut self,
        log: &Log,
        end: Offset,
        bytes_max: u64,
    ) -> Result<bool, ReadError> {
        while self.bytes < bytes_max {
            let Some(headers) = &mut self.headers else {
                let list = log.segments.list();
                let next = list.iter().find(|segment| segment.end() > self.at);
                let Some(segment) = next.filter(|segment| segment.base < end) else {
                    return Ok(true);
                };
                match Headers::open(log.shared.disk(), segment, &self.from) {
                    Ok(headers) => self.headers = Some(headers),
                    // It was trimmed: nobody asks for its batches any more.
                    Err(_) if segment.is_gone() => self.at = segment.end(),
                    Err(error) => return Err(error),
                }
                continue;
            };
            let next = match headers.expected < end {
                true => headers.next()?,
                false => None,
            };
            if let Some(header) = next {
                if header.base_offset >= self.from.offset {
                    match headers.marker(&header)?.filter(|_| header.is_transactional) {
                        Some(marker) => {
                            let offset = header.base_offset;
                            self.producers.end_transaction(&marker, offset, None);
                        }
                        None => self.producers.record(&header, None),
                    }
                }
            } else {
                // Pages that were loaded only for compaction must not displace others in the page cache.
                headers.drop_cache();
                self.at = headers.expected.max(headers.segment.end());
            }
            self.bytes += headers.take_bytes();
            if next.is_none() {
                self.headers = None;
            }
        }
        Ok(false)
    }

    /// The bytes that were read since the last call.
    pub(super) fn take_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.bytes)
    }

    /// The base offsets of the batches.
    pub(super) fn offsets(&self) -> HashSet<Offset> {
        let producers = self.producers.sorted();
        let batches = producers.iter().flat_map(|(_, known)| known.batches());
        batches.map(|batch| batch.first_offset).collect()
    }
}
