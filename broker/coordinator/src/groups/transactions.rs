//! Offsets that are committed by a transaction. They are pending until the marker of the transaction arrives.
//!
//! - While an offset is pending, a request for stable offsets gets `UnstableOffset`.
//! - The member must own the partition at the moment when the pending offset is written. An earlier check does not count.
//! - A commit in a producer's next transaction waits until the marker of the previous one has arrived.
//! - A commit that arrives after the marker of its own transaction is refused, because no marker would ever end it.
//! - A later commit without a transaction, such as a reset, discards a pending offset of the same partition. So does a deletion.
//! - The markers of several producers can arrive in any order. The offset of the last committed transaction counts all the same
//!   (`origin`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::{GroupRecord, PendingOffsetValue, TopicPartition};
use highwater_protocol::ids::{
    LeaderEpoch, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId,
};
use highwater_protocol::messages::CommitInTransaction;
use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};

use super::effects::{Effects, GroupId, rejection};
use super::limits::{pending_bytes, record_bytes};
use super::origin::is_replaced;
use super::stored::StoredGroup;
use crate::shard::{DECISION_BYTES_MAX, ShardError};

/// The end of a transaction, as its marker has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionEnd {
    /// The producer.
    pub producer_id: ProducerId,
    /// The epoch of the marker.
    pub producer_epoch: ProducerEpoch,
    /// The protocol of the transaction. With the first version, the marker can have the epoch of the transaction itself;
    /// with the second one it has the next epoch, and a transaction of that epoch is a later one.
    pub version: TransactionVersion,
    /// Whether the offsets count from now on, or are dropped.
    pub result: TransactionResult,
    /// The epoch of the transaction coordinator.
    pub coordinator_epoch: LeaderEpoch,
    /// When the result was decided, unless the coordinator is too old to say so. It becomes the timestamp of the records, by which a
    /// backup matches them with the markers in other partitions.
    pub decided: Option<Timestamp>,
}

/// How long a marker is remembered. A commit that was verified before the marker arrives much earlier.
const MARKER_MS: u64 = 60 * 60 * 1000;

/// Sorts before every partition: no topic has this id.
const NO_PARTITION: TopicPartition = TopicPartition {
    topic_id: TopicId::from_bytes([0; 16]),
    partition: PartitionId::ZERO,
};

/// What the shard knows of producers, across its groups.
#[derive(Debug, Default)]
pub(super) struct Producers {
    /// The groups in which a producer has pending offsets. It follows from the groups.
    open: BTreeSet<(ProducerId, GroupId)>,
    /// The last marker of each producer.
    ended: BTreeMap<ProducerId, Ended>,
}

/// A marker that has arrived.
#[derive(Debug)]
struct Ended {
    /// Transactions below this epoch are over. A commit is verified before it gets here, and the transaction may end in
    /// between: then nothing would ever end the pending offset.
    below: ProducerEpoch,
    /// A marker of an earlier coordinator is late. With the first version of the protocol, it would end the present
    /// transaction, which can have the same epoch.
    coordinator_epoch: LeaderEpoch,
    seen: Moment,
}

impl Producers {
    /// Keeps in step with a record that was applied to the group.
    pub(super) fn note(&mut self, group_id: &GroupId, stored: &StoredGroup, producer: ProducerId) {
        let key = (producer, Arc::clone(group_id));
        match pending_of(stored, producer).next() {
            Some(_) => self.open.insert(key),
            None => self.open.remove(&key),
        };
    }

    /// The groups in which a producer has pending offsets.
    fn groups(&self, producer: ProducerId) -> impl Iterator<Item = &GroupId> {
        let from = (producer, Arc::from(""));
        let open = self.open.range(from..);
        open.take_while(move |(id, _)| *id == producer)
            .map(|(_, group_id)| group_id)
    }

    /// Checks that a transaction is open and not a former one, and that its marker will fit into one batch.
    ///
    /// `verified_from`: see [`GroupRequest::CommitClassic`](super::GroupRequest::CommitClassic).
    ///
    /// # Errors
    /// `ProducerFenced`, `ConcurrentTransactions`, `Busy` or `InvalidRequest`.
    pub(super) fn check<'a>(
        &self,
        transaction: &CommitInTransaction,
        verified_from: Option<Moment>,
        new: impl Iterator<Item = &'a GroupRecord>,
        stored: impl Fn(&GroupId) -> Option<&'a StoredGroup>,
    ) -> Result<(), ShardError> {
        let CommitInTransaction {
            producer_id,
            producer_epoch,
            ..
        } = transaction;
        let fenced = |newer: ProducerEpoch| {
            let message = format!(
                "producer {producer_id} has epoch {newer}; the request has epoch {producer_epoch}"
            );
            rejection(ErrorCode::ProducerFenced, message)
        };
        let ended = self.ended.get(producer_id);
        if let Some(ended) = ended.filter(|ended| ended.below > *producer_epoch) {
            return Err(fenced(ended.below));
        }
        // With the first version of the protocol, the next transaction has the same epoch. So only the time tells whether the
        // marker was that of the commit's transaction: then no other one would end the pending offset.
        let may_be_over = |ended: &Ended| verified_from.is_some_and(|from| from <= ended.seen);
        if ended.is_some_and(may_be_over) {
            return Err(rejection(
                ErrorCode::Busy,
                "a transaction of the producer has just ended: send the offsets again if they belong to the next one",
            ));
        }
        // A marker writes the offset, and a tombstone of the pending one.
        let mut bytes: usize = new.map(|record| 2 * record_bytes(record)).sum();
        for group_id in self.groups(*producer_id) {
            let Some(stored) = stored(group_id) else {
                continue;
            };
            for (_, pending) in pending_of(stored, *producer_id) {
                if pending.producer_epoch > *producer_epoch {
                    return Err(fenced(pending.producer_epoch));
                }
                if pending.producer_epoch < *producer_epoch {
                    return Err(rejection(
                        ErrorCode::ConcurrentTransactions,
                        "the marker of the producer's last transaction has not arrived yet",
                    ));
                }
                bytes += 2 * pending_bytes(group_id, pending);
            }
        }
        if bytes > DECISION_BYTES_MAX {
            return Err(rejection(
                ErrorCode::InvalidRequest,
                "the transaction has too many offsets: commit it, and begin another one",
            ));
        }
        Ok(())
    }

    /// Ends a transaction: its offsets count from now on, or are dropped.
    ///
    /// # Errors
    /// `CoordinatorFenced` if a later coordinator has ended a transaction of the producer.
    pub(super) fn end<'a>(
        &mut self,
        end: TransactionEnd,
        stored: impl Fn(&GroupId) -> Option<&'a StoredGroup>,
        effects: &mut Effects<'_>,
    ) -> Result<(), ShardError> {
        let mut ended = Ended {
            below: end.producer_epoch,
            coordinator_epoch: end.coordinator_epoch,
            seen: effects.at.now,
        };
        if let Some(last) = self.ended.get(&end.producer_id) {
            if last.coordinator_epoch > end.coordinator_epoch {
                return Err(rejection(
                    ErrorCode::CoordinatorFenced,
                    "a later coordinator has ended a transaction of the producer",
                ));
            }
            ended.below = ended.below.max(last.below);
        }
        self.ended.insert(end.producer_id, ended);
        let ends_own_epoch = end.version == TransactionVersion::One;
        let mut has_written = false;
        for group_id in self.groups(end.producer_id) {
            let Some(stored) = stored(group_id) else {
                continue;
            };
            for (at, pending) in pending_of(stored, end.producer_id) {
                let is_own = pending.producer_epoch == end.producer_epoch && ends_own_epoch;
                // A pending offset of the next transaction waits for its own marker.
                if pending.producer_epoch >= end.producer_epoch && !is_own {
                    continue;
                }
                let is_replaced = is_replaced(&pending.committed, stored.offsets.get(at));
                if end.result == TransactionResult::Commit && !is_replaced {
                    effects.write(GroupRecord::Offset {
                        group_id: group_id.to_string(),
                        at: *at,
                        value: Some(pending.committed.clone()),
                    });
                }
                effects.write(GroupRecord::PendingOffset {
                    group_id: group_id.to_string(),
                    producer_id: end.producer_id,
                    at: *at,
                    value: None,
                });
                has_written = true;
            }
        }
        // A coordinator that was replaced lacks the offsets that its successor has stored. Only a commit proves that there are
        // none, so the marker writes a tombstone for a key that never has a value.
        if !has_written {
            effects.write(GroupRecord::PendingOffset {
                group_id: String::new(),
                producer_id: end.producer_id,
                at: NO_PARTITION,
                value: None,
            });
        }
        Ok(())
    }

    /// Forgets markers that no commit can have missed.
    pub(super) fn forget_old(&mut self, now: Moment) {
        self.ended
            .retain(|_, ended| now.millis_since(ended.seen) < MARKER_MS);
    }
}

fn pending_of(
    stored: &StoredGroup,
    producer: ProducerId,
) -> impl Iterator<Item = (&TopicPartition, &PendingOffsetValue)> {
    let pending = stored.pending.range((producer, NO_PARTITION)..);
    let pending = pending.take_while(move |((id, _), _)| *id == producer);
    pending.map(|((_, at), value)| (at, value))
}
