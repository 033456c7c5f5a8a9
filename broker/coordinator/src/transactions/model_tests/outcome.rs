//! What must hold when everything has ended.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::transaction_record::{TransactionResult, TransactionVersion};

use super::partition::Partition;

/// Compares what partitions have with what producers were told about their transactions: the result, and the number of
/// acknowledged batches.
pub(super) fn evaluate<'a>(
    partitions: &[Partition],
    told: impl Iterator<Item = (&'a u32, &'a (TransactionResult, u32))>,
    version: TransactionVersion,
) {
    let mut committed: BTreeMap<u32, BTreeSet<bool>> = BTreeMap::new();
    let mut batches: BTreeMap<u32, u32> = BTreeMap::new();
    for partition in partitions {
        let markers = &partition.markers;
        let once = markers.iter().collect::<BTreeSet<_>>().len() == markers.len();
        assert!(
            once || version == TransactionVersion::One,
            "a marker ended two transactions: {markers:?}"
        );
        for (tag, result) in &partition.ended {
            let is_committed = *result == TransactionResult::Commit;
            committed.entry(*tag).or_default().insert(is_committed);
            *batches.entry(*tag).or_default() += 1;
        }
    }
    for (tag, results) in &committed {
        assert_eq!(results.len(), 1, "transaction {tag} is torn");
    }
    for (tag, (told, acknowledged)) in told {
        let told_commit = *told == TransactionResult::Commit;
        let is_committed = committed.get(tag).and_then(BTreeSet::first);
        let count = batches.get(tag).copied().unwrap_or(0);
        assert!(
            is_committed.is_none_or(|is_committed| *is_committed == told_commit),
            "the producer of transaction {tag} was told {told:?}, which is wrong"
        );
        assert!(count >= *acknowledged, "transaction {tag} lacks batches");
        assert!(
            !told_commit || count == *acknowledged,
            "transaction {tag} has batches that its producer gave up"
        );
    }
}
