//! The order of commits. It is that in which the member has sent them, or otherwise that in which they have arrived; the
//! markers of transactions arrive in any order.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::group_record::{GroupRecord, OffsetValue, TopicPartition};
use highwater_protocol::messages::OffsetCommitRequest;
use highwater_protocol::partitioner::murmur2;

use super::stored::StoredGroup;

/// The member that commits, and the number of its commit. The log has both with each offset, because requests can be under
/// way for longer than a coordinator leads: one that arrives after a later one must not move offsets back.
#[derive(Debug)]
pub(super) struct Origin {
    /// 0: nobody.
    pub(super) committer: u32,
    /// 0: the member does not number its commits.
    number: u32,
    is_in_transaction: bool,
    /// The highest number of this committer's earlier commits for each partition, also of those in open transactions.
    last: BTreeMap<TopicPartition, u32>,
}

impl Origin {
    /// `partitions`: those of the request.
    pub(super) fn of(
        request: &OffsetCommitRequest,
        partitions: &BTreeSet<TopicPartition>,
        stored: Option<&StoredGroup>,
    ) -> Self {
        let member = request.member.as_ref();
        let committer = member.map_or(0, |member| murmur2(member.member_id.as_bytes()));
        let mut last = BTreeMap::new();
        let mut note = |at: &TopicPartition, value: &OffsetValue| {
            if value.committer == committer {
                let last = last.entry(*at).or_insert(0);
                *last = value.number.max(*last);
            }
        };
        if let Some(stored) = stored {
            let committed = partitions
                .iter()
                .filter_map(|at| stored.offsets.get_key_value(at));
            committed.for_each(|(at, value)| note(at, value));
            let pending = stored
                .pending
                .iter()
                .filter(|((_, at), _)| partitions.contains(at));
            pending.for_each(|((_, at), value)| note(at, &value.committed));
        }
        Self {
            committer,
            number: member.map_or(0, |member| member.number),
            is_in_transaction: request.transaction.is_some(),
            last,
        }
    }

    /// Whether a later commit of the member has arrived for any partition of the request.
    pub(super) fn is_overtaken(&self) -> bool {
        self.number != 0 && self.last.values().any(|last| self.number < *last)
    }

    /// The number that is stored with the offset of a partition.
    pub(super) fn number(&self, at: TopicPartition) -> u32 {
        let last = self.last.get(&at).copied().unwrap_or(0);
        // A commit without a number does not let an earlier one through. In a transaction it needs one of its own: see
        // `is_replaced`.
        let is_next = self.number == 0 && self.is_in_transaction;
        self.number.max(last.saturating_add(is_next.into()))
    }
}

/// Whether an offset in a transaction was replaced by a later one, although its marker has not arrived yet: a producer that
/// has ended a transaction does not wait for its markers, and the next one may use another producer, whose marker is faster.
///
/// Another committer begins with stable offsets, so its commits are later than the marker of an earlier transaction.
pub(super) fn is_replaced(pending: &OffsetValue, committed: Option<&OffsetValue>) -> bool {
    committed.is_some_and(|committed| {
        committed.committer == pending.committer && committed.number > pending.number
    })
}

/// Tombstones of the offsets in open transactions for these partitions. Otherwise the end of a transaction would undo what was
/// committed or deleted later.
pub(super) fn without_pending(
    stored: &StoredGroup,
    partitions: &BTreeSet<TopicPartition>,
    group_id: &str,
) -> Vec<GroupRecord> {
    let pending = stored.pending.keys();
    let replaced = pending.filter(|(_, at)| partitions.contains(at));
    let removed = replaced.map(|(producer_id, at)| GroupRecord::PendingOffset {
        group_id: group_id.to_owned(),
        producer_id: *producer_id,
        at: *at,
        value: None,
    });
    removed.collect()
}
