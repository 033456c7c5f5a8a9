//! Keeps the producer state in step with the log: appends update it, [`snapshots`] save it, and recovery and truncation
//! rebuild it.

use highwater_protocol::control_batch::Marker;
use highwater_protocol::ids::{LeaderEpoch, Offset, ProducerId, Sequence, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, Batches, ProducerStamp};
use highwater_protocol::transaction_record::TransactionVersion;

use crate::data_dir::inodes::is_exempt;
use crate::error::AppendError;
use crate::log::Log;
use crate::log::append::Appended;
use crate::log::checkpoint::RecoveryPoint;
use crate::log::transactions::SavedTransactions;
use crate::producer::guards::{Guard, Guards};
use crate::producer::snapshot::ProducerSnapshot;
use crate::producer::state::OpenTransaction;
use crate::producer::state::{
    BatchesCheck, EndedTransaction, MarkerCheck, OPEN_TRANSACTIONS_MAX, Producer, Producers,
    SequenceError,
};
use crate::segment::{BatchPlace, Origin};

pub mod earlier;
mod rebuild;
pub(crate) mod snapshots;

pub use earlier::ProducersAt;
pub(crate) use earlier::{Derived, Earlier};

pub(crate) use rebuild::{Headers, Rebuilt, fitting, rebuild};

/// Without producers, fewer bytes than this are read again instead of saved: closing ten thousand small logs must not
/// write ten thousand files.
const NOT_WORTH_A_FILE_BYTES: u64 = 64 << 10;
/// Copies that may wait for a sync; beyond that, the oldest are dropped. So a log holds its producers in memory at most
/// twice. If the disk is full, recovery has to read more.
pub(crate) const PENDING_MAX: usize = 1;
/// The producer state at the log end, and the copies that are not saved yet.
#[derive(Debug, Default)]
pub(crate) struct ProducerTracking {
    pub(crate) state: Producers,
    /// To be written once the preceding batches are durable; oldest first.
    pub(crate) pending: Vec<ProducerSnapshot>,
    /// Bytes of batches since the last copy.
    pub(crate) unsaved_bytes: u64,
    /// Producers that are about to begin a transaction.
    pub(crate) guards: Guards,
}

/// The result of appending batches that may have sequence numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdempotentAppend {
    /// The batches were appended.
    Appended(Appended),
    /// The batches were in the log already; nothing was appended.
    Duplicate {
        /// Offset of the first record, `None` if no longer known.
        base_offset: Option<Offset>,
        /// All records are before this offset.
        end_offset: Offset,
    },
}

impl IdempotentAppend {
    /// Offset of the first record, `None` if no longer known.
    #[must_use]
    pub const fn base_offset(&self) -> Option<Offset> {
        match self {
            Self::Appended(appended) => Some(appended.base_offset),
            Self::Duplicate { base_offset, .. } => *base_offset,
        }
    }

    /// All records are before this offset.
    #[must_use]
    pub const fn end_offset(&self) -> Offset {
        match self {
            Self::Appended(appended) => appended.end_offset,
            Self::Duplicate { end_offset, .. } => *end_offset,
        }
    }

    /// Whether the batches were in the log already.
    #[must_use]
    pub const fn is_duplicate(&self) -> bool {
        matches!(self, Self::Duplicate { .. })
    }
}

/// The permission to begin a transaction in a partition: the coordinator has added the partition since the guard was
/// taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permission {
    /// The guard from [`AppendError::Unverified`].
    pub guard: Guard,
    /// The producer's protocol. With version 2, sequence numbers begin at 0 with every transaction.
    pub version: TransactionVersion,
}

impl ProducerTracking {
    /// Whether a producer may begin a transaction with a batch.
    fn may_begin(
        &mut self,
        stamp: &ProducerStamp,
        permission: Option<Permission>,
    ) -> Result<(), AppendError> {
        let open = self.state.open_transactions().len();
        let has_capacity = self.state.get(stamp.id).is_some() || self.state.may_open_transaction();
        if open >= OPEN_TRANSACTIONS_MAX || !has_capacity {
            return Err(AppendError::TooManyTransactions { open });
        }
        let permission = permission
            .filter(|permission| self.guards.holds(stamp.id, stamp.epoch, permission.guard))
            // The marker of its last transaction is still to come.
            .filter(|_| !self.state.has_transaction(stamp.id));
        let Some(permission) = permission else {
            return Err(AppendError::Unverified {
                producer: stamp.id,
                guard: self.guards.take(stamp.id, stamp.epoch),
            });
        };
        let first = stamp.base_sequence.unwrap_or_default();
        if permission.version == TransactionVersion::Two && first != Sequence::ZERO {
            return Err(AppendError::Sequence(SequenceError::OutOfOrder {
                producer: stamp.id,
                expected: Sequence::ZERO,
                found: first,
            }));
        }
        Ok(())
    }

    fn is_worth_saving(&self) -> bool {
        self.unsaved_bytes >= NOT_WORTH_A_FILE_BYTES
            || (self.unsaved_bytes > 0 && !self.state.is_empty())
    }

    /// Copies the state, which must be that at `point`.
    fn copy(&mut self, point: &RecoveryPoint, transactions: Option<SavedTransactions>) {
        self.unsaved_bytes = 0;
        self.state.unsaved = 0;
        self.pending.push(ProducerSnapshot {
            offset: point.offset,
            segment: point.segment,
            position: point.position,
            producers: self.state.clone(),
            transactions,
        });
        self.bound();
    }

    fn bound(&mut self) {
        let surplus = self.pending.len().saturating_sub(PENDING_MAX);
        self.pending.drain(..surplus);
    }

    /// Updates the state after an append; `markers` has the markers among the batches, with their offsets. Returns the
    /// transactions that they end.
    pub(crate) fn on_appended(
        &mut self,
        batches: &[BatchPlace],
        markers: &[(Offset, Marker)],
        bytes: u64,
        now: Timestamp,
    ) -> Vec<EndedTransaction> {
        self.unsaved_bytes += bytes;
        let mut markers = markers.iter().peekable();
        let mut ended = Vec::new();
        for place in batches {
            let offset = place.header.base_offset;
            if let Some((_, marker)) = markers.next_if(|(at, _)| *at == offset) {
                ended.extend(self.state.end_transaction(marker, offset, Some(now)));
            } else if place.header.producer.is_some() {
                self.state.record(&place.header, Some(now));
            }
        }
        ended
    }

    /// Returns copies that could not be saved, for the next sync.
    pub(crate) fn give_back(&mut self, mut unsaved: Vec<ProducerSnapshot>) {
        unsaved.append(&mut self.pending);
        self.pending = unsaved;
        self.bound();
    }

    /// Replaces the state after the log was restarted.
    pub(crate) fn on_restarted(&mut self, producers: Producers) {
        self.state.replace(producers);
        self.pending.clear();
        self.guards.clear();
        self.unsaved_bytes = 0;
    }

    /// The log ends here now.
    pub(crate) fn on_truncated(&mut self, end: Offset) {
        self.pending.retain(|snapshot| snapshot.offset <= end);
        self.guards.clear();
    }

    /// Replaces the state after a truncation.
    pub(crate) fn replace(&mut self, rebuilt: Producers, scanned_bytes: u64) {
        self.state.replace(rebuilt);
        self.unsaved_bytes = scanned_bytes;
    }
}

impl Log {
    /// Appends as the leader, like [`Log::append`], unless the sequence numbers show that the batches are in the log
    /// already or that batches before them are missing. Check and append are atomic.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_idempotent(
        &self,
        batches: &[u8],
        epoch: LeaderEpoch,
        now: Timestamp,
    ) -> Result<IdempotentAppend, AppendError> {
        self.append_in_transaction(batches, epoch, now, None)
    }

    /// Like [`Log::append_idempotent`], for batches of a transaction. The first one in the partition needs a permission.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended. With [`AppendError::Unverified`] the coordinator must add the partition to
    /// the transaction; then the guard is the permission for another attempt.
    pub fn append_in_transaction(
        &self,
        batches: &[u8],
        epoch: LeaderEpoch,
        now: Timestamp,
        permission: Option<Permission>,
    ) -> Result<IdempotentAppend, AppendError> {
        let mut writer = self.writer.lock();
        let writer = &mut *writer;
        let end_offset = self.place(writer, batches, epoch)?;
        let has_producer = |place: &BatchPlace| place.header.producer.is_some();
        if writer.places.iter().any(has_producer) {
            // The state of an offline log may not match its batches.
            self.check_online()
                .map_err(|reason| AppendError::Offline { reason })?;
            let headers = writer.places.iter().map(|place| &place.header);
            let state = &mut writer.producers.state;
            let check = state.check_all(headers.clone())?;
            if !is_exempt(self.meta()) && !state.admits(headers, now) {
                let known = state.len();
                return Err(AppendError::TooManyProducers { known });
            }
            match check {
                BatchesCheck::Append => {}
                BatchesCheck::Begins(stamp) => writer.producers.may_begin(&stamp, permission)?,
                BatchesCheck::Duplicate {
                    first_offset,
                    last_offset,
                } => {
                    let known = first_offset.zip(last_offset);
                    let end_offset = known.and_then(|(_, last)| last.checked_add(1));
                    return Ok(IdempotentAppend::Duplicate {
                        base_offset: known.map(|(first, _)| first),
                        end_offset: end_offset.unwrap_or(self.end()),
                    });
                }
            }
        }
        self.append_placed(writer, batches, end_offset, Origin::Producer, now)
            .map(IdempotentAppend::Appended)
    }

    /// Ends a producer's transaction in this partition as the leader, unless the marker is in the log already. The marker gets
    /// the timestamp `decided`.
    ///
    /// # Errors
    /// [`AppendError`]; nothing was appended.
    pub fn append_marker(
        &self,
        marker: &Marker,
        version: TransactionVersion,
        epoch: LeaderEpoch,
        decided: Timestamp,
        now: Timestamp,
    ) -> Result<IdempotentAppend, AppendError> {
        let batch = marker.to_batch(decided);
        let mut writer = self.writer.lock();
        let writer = &mut *writer;
        self.check_online()
            .map_err(|reason| AppendError::Offline { reason })?;
        let check = writer.producers.state.check_marker(marker, version)?;
        let guards = &mut writer.producers.guards;
        guards.on_marker(marker.producer, marker.epoch, version);
        if let MarkerCheck::Duplicate { end_offset } = check {
            return Ok(IdempotentAppend::Duplicate {
                base_offset: None,
                end_offset,
            });
        }
        let end_offset = self.place(writer, &batch, epoch)?;
        self.append_placed(writer, &batch, end_offset, Origin::Producer, now)
            .map(IdempotentAppend::Appended)
    }

    /// Whether the log has earlier batches of the same producer and epoch, so that it notices a gap before this one.
    #[must_use]
    pub fn notices_gap_before(&self, batch: &[u8]) -> bool {
        BatchHeader::parse(batch).is_ok_and(|header| {
            let writer = self.writer.lock();
            let state = &writer.producers.state;
            let known = header.producer.and_then(|stamp| state.get(stamp.id));
            known.is_some_and(|known| known.orders(&header))
        })
    }

    /// Whether the log recognizes these batches, by their sequence numbers and their records, as ones that it has appended.
    #[must_use]
    pub fn has_appended(&self, batches: &[u8]) -> bool {
        let batches = Batches::new(batches).map_while(Result::ok);
        let headers: Vec<BatchHeader> = batches.map(|(header, _)| header).collect();
        let check = self.writer.lock().producers.state.check_all(headers.iter());
        matches!(check, Ok(BatchesCheck::Duplicate { last_offset, .. }) if last_offset.is_some())
    }

    /// What the log remembers of a producer.
    #[must_use]
    pub fn producer(&self, id: ProducerId) -> Option<Producer> {
        self.writer.lock().producers.state.get(id).copied()
    }

    /// The number of idempotent producers that the log remembers.
    #[must_use]
    pub fn producer_count(&self) -> usize {
        self.writer.lock().producers.state.len()
    }

    /// When the oldest open transaction began, by this broker's clock; about the start of the broker if it is older. `None`
    /// if there is none.
    #[must_use]
    pub fn oldest_transaction(&self) -> Option<Timestamp> {
        if !self.transactions.is_unstable() {
            return None;
        }
        self.writer.lock().producers.state.oldest_began()
    }

    /// The open transactions, oldest first; at most `max` of them.
    #[must_use]
    pub fn open_transactions(&self, max: usize) -> Vec<OpenTransaction> {
        if !self.transactions.is_used() {
            return Vec::new();
        }
        let writer = self.writer.lock();
        writer.producers.state.describe_open().take(max).collect()
    }
}
