//! Transactions in a partition. Their rules are in the log: `storage/src/producer/state/transactions.rs`.
//!
//! ```text
//! append_in_transaction ─▶ AppendError::Unverified { guard }: the coordinator must add the partition first
//! append_in_transaction with the guard ─▶ appended           both: TransactionalWrite
//! append_marker ─▶ the transaction has ended once the marker is committed
//! ```

use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::control_batch::{MARKER_BYTES, Marker};
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::messages::Acks;
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_storage::{AppendError, Permission};

use super::{Appended, Partition, PartitionAppendError};

/// Verified batches of a transaction for one partition.
#[derive(Debug, Clone)]
pub struct TransactionalWrite {
    /// The partition.
    pub partition: Arc<Partition>,
    /// The batches.
    pub records: Bytes,
    version: TransactionVersion,
    permission: Option<Permission>,
}

impl TransactionalWrite {
    /// Nothing is appended yet.
    pub fn new(partition: Arc<Partition>, records: Bytes, version: TransactionVersion) -> Self {
        Self {
            partition,
            records,
            version,
            permission: None,
        }
    }

    /// Appends the batches. `None`: the coordinator must add the partition to the transaction before the next attempt.
    pub fn append(&mut self, now: Timestamp) -> Option<Result<Appended, PartitionAppendError>> {
        let permission = self.permission.take();
        let appended = self
            .partition
            .append_in_transaction(&self.records, permission, now);
        if let Err(PartitionAppendError::Storage(AppendError::Unverified { guard, .. })) = appended
        {
            self.permission = Some(Permission {
                guard,
                version: self.version,
            });
            return None;
        }
        Some(appended)
    }
}

impl Partition {
    /// Appends verified batches of a transaction as the leader, all or none. They are acknowledged when they are
    /// committed: the result of the transaction must hold for all of its records.
    ///
    /// # Errors
    /// [`PartitionAppendError`]; nothing was appended. With `AppendError::Unverified` the transaction begins here: the
    /// coordinator must add the partition to it, and then the guard is the permission for another attempt. A guard is
    /// void after the end of the transaction, and after a change of leaders.
    pub fn append_in_transaction(
        &self,
        batches: &[u8],
        permission: Option<Permission>,
        now: Timestamp,
    ) -> Result<Appended, PartitionAppendError> {
        self.append(None, Acks::All, batches.len(), |epoch| {
            self.log
                .append_in_transaction(batches, epoch, now, permission)
        })
    }

    /// Ends a producer's transaction as the leader. If the log has the marker already, the result is a duplicate, which
    /// is acknowledged under the same condition: the marker must be committed.
    ///
    /// # Errors
    /// [`PartitionAppendError`]; nothing was appended.
    pub fn append_marker(
        &self,
        marker: &Marker,
        version: TransactionVersion,
        now: Timestamp,
    ) -> Result<Appended, PartitionAppendError> {
        self.append_marker_in(None, marker, version, now, now)
    }

    /// As [`Self::append_marker`], but only in this leader epoch, if one is named, and with the timestamp `decided`.
    ///
    /// # Errors
    /// [`PartitionAppendError`]; nothing was appended.
    pub fn append_marker_in(
        &self,
        expected: Option<LeaderEpoch>,
        marker: &Marker,
        version: TransactionVersion,
        decided: Timestamp,
        now: Timestamp,
    ) -> Result<Appended, PartitionAppendError> {
        self.append(expected, Acks::All, MARKER_BYTES, |epoch| {
            self.log.append_marker(marker, version, epoch, decided, now)
        })
    }

    /// The last stable offset: the records before it are committed, and their transactions have ended. It moves only
    /// together with the high watermark, which it never exceeds.
    pub fn last_stable(&self) -> Offset {
        self.log.last_stable(self.high_watermark())
    }

    /// Whether there are records at or after the last stable offset that the end of a transaction can make stable.
    pub fn is_unstable(&self) -> bool {
        let high_watermark = self.high_watermark();
        self.log.last_stable(high_watermark) < high_watermark
    }
}

#[cfg(test)]
mod tests {
    use highwater_cluster::moment::Moment;
    use highwater_cluster::replication::leader::{AckWhen, FollowerFetch};
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::ids::{NodeId, ProducerEpoch, ProducerId, Sequence};
    use highwater_protocol::transaction_record::TransactionResult;
    use highwater_storage::{AppendError, OpenTransaction};

    use super::super::Acknowledgement;
    use super::*;
    use crate::test_replica::{
        Replica, begin_transaction, broker_epoch, end_transaction, guard_for, transactional,
    };

    const COMMIT: TransactionResult = TransactionResult::Commit;

    #[test]
    fn the_last_stable_offset_passes_a_transaction_only_after_its_commit_marker_is_replicated() {
        let [a, b] = Replica::pair(&[1, 2], 2);
        a.append(1, "x", Acks::All).unwrap();
        let appended = a.begin(&transactional(7, 0, 1));
        assert_eq!(appended.ack, AckWhen::Committed(Offset::new(2)));
        b.catch_up(&a);
        let ends = |replica: &Replica| {
            let partition = &replica.partition;
            [partition.last_stable(), partition.high_watermark()].map(Offset::get)
        };
        assert_eq!(ends(&a), [1, 2]);
        assert_eq!(ends(&b), [1, 2]);
        let open = OpenTransaction {
            producer: ProducerId::new(7),
            epoch: ProducerEpoch::ZERO,
            first: Offset::new(1),
            last: Offset::new(1),
            last_written: Timestamp::from_millis(3),
            coordinator_epoch: LeaderEpoch::ZERO,
            follows_marker: false,
            last_sequence: Some(Sequence::ZERO),
        };
        assert_eq!(a.log().open_transactions(10), [open]);
        assert_eq!(b.log().open_transactions(10), [open]);

        let marker = end_transaction(&a.partition, 7, 1, COMMIT);
        let again = end_transaction(&a.partition, 7, 1, COMMIT);
        assert!(!marker.is_duplicate && again.is_duplicate);
        let committed = AckWhen::Committed(Offset::new(3));
        assert_eq!([marker.ack, again.ack], [committed; 2]);
        let acknowledged = || a.partition.acknowledgement(again.epoch, again.ack);
        assert_eq!(acknowledged(), Acknowledgement::Waiting);
        assert_eq!(ends(&a), [1, 2]);
        b.catch_up(&a);
        assert_eq!(acknowledged(), Acknowledgement::Done);
        assert_eq!(ends(&a), [3, 3]);
        assert_eq!(ends(&b), [3, 3]);
        assert!(a.log().open_transactions(10).is_empty());
    }

    /// A follower that has all records below the high watermark takes transactions below the last stable offset for ended. If
    /// their markers are not there, it empties its log.
    #[test]
    fn a_follower_fetch_reads_the_last_stable_offset_and_high_watermark_atomically() {
        let a = Replica::alone();
        a.begin(&transactional(7, 0, 1));
        let follower = NodeId::new(2);
        let fetch = FollowerFetch {
            follower,
            broker_epoch: broker_epoch(follower),
            leader_epoch: LeaderEpoch::new(1),
            offset: Offset::ZERO,
            last_epoch: None,
            durable_end: Offset::ZERO,
            clean_end: None,
            is_report: false,
        };
        let found = a
            .partition
            .on_follower_fetch(&fetch, true, Moment::default());
        // Before the response is complete, the transaction ends, and a consumer gets it.
        end_transaction(&a.partition, 7, 1, COMMIT);
        assert_eq!(a.partition.last_stable(), Offset::new(2));
        let found = found.unwrap();
        let ends = [found.last_stable, found.high_watermark, found.log_end];
        assert_eq!(ends.map(Offset::get), [0, 1, 1]);
    }

    /// Another leader may have ended the transaction in the meantime.
    #[test]
    fn a_leader_change_invalidates_the_transaction_verification_guard() {
        let [a, b] = Replica::two();
        a.lead(1, &[1], 1);
        let first = transactional(7, 0, 1);
        let guard = guard_for(&a.partition, &first);
        a.follow(&b, 2, false);
        a.lead(3, &[1], 1);
        let refused = begin_transaction(&a.partition, &first, guard).unwrap_err();
        let PartitionAppendError::Storage(AppendError::Unverified { guard: next, .. }) = refused
        else {
            panic!("{refused}");
        };
        assert_ne!(next, guard);
        begin_transaction(&a.partition, &first, next).unwrap();
    }

    #[test]
    fn a_leader_refuses_a_new_transaction_at_the_limit_of_open_transactions() {
        let [a, b] = Replica::pair(&[1], 1);
        let begin = |id| {
            a.begin(&transactional(id, 0, 1));
        };
        (0..10_000).for_each(begin);
        let next = transactional(10_000, 0, 1);
        let now = Timestamp::from_millis(5);
        let refused = a.partition.append_in_transaction(&next, None, now);
        assert_eq!(refused.unwrap_err().code(), ErrorCode::Busy);
        b.catch_up(&a);
        assert_eq!(b.log().open_transactions(usize::MAX).len(), 10_000);
        end_transaction(&a.partition, 3, 1, COMMIT);
        begin(10_000);
    }
}
