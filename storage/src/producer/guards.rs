//! Guards: producers that are about to begin a transaction in a partition.
//!
//! The coordinator must know of every partition with records of a transaction, or nobody would end it there. So before the
//! first batch, the leader takes a guard and asks the coordinator to add the partition. Then the batch is appended only if
//! the guard is still there: a marker of a later epoch removes it, because the transaction has ended in the meantime.
//!
//! A change of leaders voids all guards. Without guards, a late batch could begin a transaction that nobody ends.

use std::collections::BTreeMap;

use highwater_protocol::ids::{ProducerEpoch, ProducerId};
use highwater_protocol::transaction_record::TransactionVersion;

use crate::mutant::{Mutant, mutate};

/// The most guards of a partition. Beyond it, the oldest are removed: their batches need another one.
const GUARDS_MAX: usize = 10_000;

/// Identifies an attempt to begin a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Guard(u64);

/// The guards of a partition.
#[derive(Debug, Default)]
pub(crate) struct Guards {
    /// One for each epoch: a batch of a fenced producer must not void the guard of the present one.
    taken: BTreeMap<(ProducerId, ProducerEpoch), Guard>,
    in_order: BTreeMap<Guard, (ProducerId, ProducerEpoch)>,
    last: u64,
}

impl Guards {
    /// The guard of a producer in an epoch. Batches that arrive while the coordinator is asked get the same.
    pub(crate) fn take(&mut self, producer: ProducerId, epoch: ProducerEpoch) -> Guard {
        let key = (producer, epoch);
        if let Some(guard) = self.taken.get(&key) {
            return *guard;
        }
        if self.taken.len() >= GUARDS_MAX
            && let Some((_, oldest)) = self.in_order.pop_first()
        {
            self.taken.remove(&oldest);
        }
        self.last += 1;
        let guard = Guard(self.last);
        self.taken.insert(key, guard);
        self.in_order.insert(guard, key);
        guard
    }

    /// Whether a guard is still there.
    pub(crate) fn holds(&self, producer: ProducerId, epoch: ProducerEpoch, guard: Guard) -> bool {
        mutate!(self.taken.get(&(producer, epoch)) == Some(&guard), GuardNotCompared => true)
    }

    /// A marker was written. With version 2, a guard of the same epoch belongs to the next transaction.
    pub(crate) fn on_marker(
        &mut self,
        producer: ProducerId,
        epoch: ProducerEpoch,
        version: TransactionVersion,
    ) {
        let is_over = |of: ProducerEpoch| of < epoch || version == TransactionVersion::One;
        let first = (producer, ProducerEpoch::ZERO);
        let taken = self.taken.range(first..);
        let taken = taken.take_while(|((of, _), _)| *of == producer);
        let over = taken.filter(|((_, epoch), _)| is_over(*epoch));
        for (key, guard) in over.map(|(key, guard)| (*key, *guard)).collect::<Vec<_>>() {
            self.taken.remove(&key);
            self.in_order.remove(&guard);
        }
    }

    /// Another broker leads, or the log has changed.
    pub(crate) fn clear(&mut self) {
        self.taken.clear();
        self.in_order.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_marker_removes_only_the_verification_guards_of_its_transaction() {
        let (producer, epoch) = (ProducerId::new(7), ProducerEpoch::new);
        let mut guards = Guards::default();
        let guard = guards.take(producer, epoch(3));
        assert_eq!(guards.take(producer, epoch(3)), guard);
        guards.on_marker(producer, epoch(3), TransactionVersion::Two);
        assert!(guards.holds(producer, epoch(3), guard));
        guards.on_marker(producer, epoch(4), TransactionVersion::Two);
        assert!(!guards.holds(producer, epoch(3), guard));
        let next = guards.take(producer, epoch(3));
        assert_ne!(next, guard);
        let present = guards.take(producer, epoch(4));
        assert!(guards.holds(producer, epoch(3), next), "one for each epoch");
        guards.on_marker(producer, epoch(3), TransactionVersion::One);
        assert!(!guards.holds(producer, epoch(3), next));
        assert!(!guards.holds(producer, epoch(4), present));
    }

    #[test]
    fn the_oldest_verification_guard_is_evicted_at_the_limit() {
        let mut guards = Guards::default();
        let epoch = ProducerEpoch::ZERO;
        let first = guards.take(ProducerId::new(0), epoch);
        for id in 1..=GUARDS_MAX as u64 {
            guards.take(ProducerId::new(id), epoch);
        }
        assert_eq!(
            (guards.taken.len(), guards.in_order.len()),
            (GUARDS_MAX, GUARDS_MAX)
        );
        assert!(!guards.holds(ProducerId::new(0), epoch, first));
    }
}
