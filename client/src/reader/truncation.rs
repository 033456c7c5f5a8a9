//! Notices that a log has lost records which the reader has fetched, and has other records at their offsets.
//!
//! A broker answers `OffsetOutOfRange` only until its log has grown past the reader's position again. A log can lose records only
//! while its broker is down or another one takes over, so the reader then has another connection. The first fetch on that
//! connection begins one offset early, and must return the batch that the reader has fetched last.

use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, Batches};

/// What all copies of a batch have in common, as long as compaction has removed no record of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Identity {
    base_offset: Offset,
    next_offset: Offset,
    leader_epoch: Option<LeaderEpoch>,
    max_timestamp: Timestamp,
}

impl Identity {
    fn of(header: &BatchHeader) -> Option<Self> {
        header.has_every_offset().then(|| Self {
            base_offset: header.base_offset,
            next_offset: header.next_offset(),
            leader_epoch: header.leader_epoch,
            max_timestamp: header.max_timestamp,
        })
    }
}

/// The last batch that was fetched of a partition.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastBatch {
    identity: Identity,
    /// The id of the connection on which it came.
    pub(super) connection: u64,
}

impl LastBatch {
    /// `None` if the batch cannot be recognized again.
    pub(super) fn new(header: &BatchHeader, connection: u64) -> Option<Self> {
        let identity = Identity::of(header)?;
        Some(Self {
            identity,
            connection,
        })
    }

    /// Whether the response to a fetch at the batch's last offset has another batch there.
    pub(super) fn is_replaced_in(&self, records: &[u8]) -> bool {
        let first = Batches::new(records).next().and_then(Result::ok);
        let found = first.and_then(|(header, _)| Identity::of(&header));
        // A batch that begins later means that compaction has removed this one.
        found.is_some_and(|found| {
            found.base_offset < self.identity.next_offset && found != self.identity
        })
    }
}
