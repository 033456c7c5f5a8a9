//! Remembers which lines of Fluent Bit's failed requests are stored.
//!
//! Fluent Bit reads only the status, and sends the whole chunk again after any but 200. Its lines have timestamps, so an equal body
//! is such a repetition, and only the lines that failed are tried again.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;

use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use parking_lot::Mutex;

use super::batches::RecordSlot;

/// The most lines and requests to remember, which take about 6 MiB. Beyond that, the oldest request is forgotten.
const LINES_MAX: usize = 1 << 18;
const REQUESTS_MAX: usize = 1024;

/// For each line of a request, where it is stored.
pub(super) type Stored = Arc<[Option<(PartitionId, Offset)>]>;

/// Identifies a request and its repetitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Chunk(u64);

#[derive(Debug, Default)]
pub(super) struct Repeats {
    /// Has a random key, so no client can make its body pass for another.
    hasher: RandomState,
    /// Oldest first.
    failed: Mutex<VecDeque<(Chunk, Stored)>>,
}

impl Repeats {
    pub(super) fn chunk(
        &self,
        client: Option<IpAddr>,
        topic: TopicId,
        path: &str,
        body: &str,
    ) -> Chunk {
        Chunk(self.hasher.hash_one((client, topic, path, body)))
    }

    /// What earlier attempts have stored of a chunk.
    pub(super) fn stored(&self, chunk: Chunk) -> Option<Stored> {
        let failed = self.failed.lock();
        let (_, stored) = failed.iter().find(|(one, _)| *one == chunk)?;
        Some(Arc::clone(stored))
    }

    /// Notes the outcome of an attempt. A chunk that is stored whole is not sent again, and is forgotten.
    pub(super) fn note(&self, chunk: Chunk, places: &[RecordSlot]) {
        let stored = places
            .iter()
            .map(|place| Some((place.partition, *place.outcome.as_ref().ok()?)));
        let is_partial = (1..places.len()).contains(&stored.clone().flatten().count());
        let mut failed = self.failed.lock();
        failed.retain(|(one, _)| *one != chunk);
        if !is_partial || places.len() > LINES_MAX {
            return;
        }
        failed.push_back((chunk, stored.collect()));
        let mut lines: usize = failed.iter().map(|(_, stored)| stored.len()).sum();
        while (lines > LINES_MAX || failed.len() > REQUESTS_MAX)
            && let Some((_, oldest)) = failed.pop_front()
        {
            lines -= oldest.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::error_code::ErrorCode;
    use highwater_replica::api_error::ApiError;

    use super::super::delivery::Failed;
    use super::*;

    #[test]
    fn only_a_bounded_number_of_failed_chunks_and_lines_is_remembered() {
        let failed = Failed {
            error: Arc::new(ApiError::new(ErrorCode::Busy, "a test")),
            is_at_fault: false,
        };
        for (lines, kept) in [(2, REQUESTS_MAX), (LINES_MAX / 2, 2)] {
            let place = |line| RecordSlot {
                partition: PartitionId::new(0),
                outcome: if line == 0 {
                    Err(failed.clone())
                } else {
                    Ok(Offset::ZERO)
                },
            };
            let (repeats, places) = (Repeats::default(), Vec::from_iter((0..lines).map(place)));
            for number in 0..=kept {
                repeats.note(Chunk(number as u64), &places);
            }
            assert!(repeats.stored(Chunk(0)).is_none());
            assert_eq!(repeats.failed.lock().len(), kept);
        }
    }
}
