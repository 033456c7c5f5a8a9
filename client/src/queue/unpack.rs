//! Finds the leased records in their batches.

use std::error::Error;

use bytes::Bytes;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{LeasedPartition, LeasedRange, Verdict};
use highwater_protocol::record::{BatchRecords, Record, RecordLimits};
use highwater_protocol::record_batch::{Batches, verify_batch};

use super::state::Decision;

/// A leased record, or the verdict on a lease that makes no job.
pub(super) type Found = Result<Record, Decision>;

/// Single leases, and what was found for each.
pub(super) type Unpacked = (Vec<LeasedRange>, Vec<Found>);

/// Unpacks at most `max` records.
pub(super) async fn unpack(leased: &LeasedPartition, max: usize) -> Unpacked {
    let is_compressed = Batches::new(&leased.records)
        .flatten()
        .any(|(header, _)| header.compression != Compression::None);
    if is_compressed {
        let leased = leased.clone();
        if let Ok(unpacked) = tokio::task::spawn_blocking(move || find_all(&leased, max)).await {
            return unpacked;
        }
    }
    find_all(leased, max)
}

fn find_all(leased: &LeasedPartition, max: usize) -> Unpacked {
    let singles = leased.leases.iter().flat_map(|range| {
        let offsets = (range.first.get()..=range.last.get()).map(Offset::new);
        offsets.map(|first| LeasedRange {
            first,
            last: first,
            ..*range
        })
    });
    let leases: Vec<_> = singles.take(max).collect();
    let mut found: Vec<Found> = Vec::with_capacity(leases.len());
    let no_batch = || {
        Err(Decision::because(
            Verdict::Retry,
            "the worker got no valid batch with the record",
        ))
    };
    for (header, batch) in Batches::new(&leased.records).flatten() {
        let before = |offset| leases.partition_point(|one| one.first < offset);
        let first = before(header.base_offset).max(found.len());
        let end = before(header.next_offset()).max(first);
        found.resize_with(first, no_batch);
        if let Err(error) = find(
            leased.records.slice_ref(batch),
            &leases[first..end],
            &mut found,
        ) {
            let reason = format!("the worker cannot read the record's batch: {error}");
            found.resize(end, Err(Decision::because(Verdict::Retry, &reason)));
        }
    }
    found.resize_with(leases.len(), no_batch);
    (leases, found)
}

fn find(
    batch: Bytes,
    leases: &[LeasedRange],
    found: &mut Vec<Found>,
) -> Result<(), Box<dyn Error>> {
    verify_batch(&batch)?;
    let opened = BatchRecords::open(batch, RecordLimits::default())?;
    let mut records = opened.iter();
    let mut next = records.next().transpose()?;
    for lease in leases {
        while next.is_some_and(|record| record.offset < lease.first) {
            next = records.next().transpose()?;
        }
        found.push(match next {
            Some(record) if record.offset == lease.first => Ok(record.to_owned_in(opened.data())),
            _ if opened.header().has_every_offset() => return Err("an offset is missing".into()),
            // Compaction has removed it.
            _ => Err(Decision::new(Verdict::Accept)),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;
    use highwater_protocol::compacted_batch::{Remains, thin};
    use highwater_protocol::error_code::ErrorCode;
    use highwater_protocol::group_record::TopicPartition;
    use highwater_protocol::ids::{LeaderEpoch, PartitionId, Timestamp, TopicId};
    use highwater_protocol::record::{RecordRef, UnpackedBatch};

    use super::*;

    /// What becomes of the first four leases of an endless range; `None` is a job.
    fn verdicts(batch: &[u8]) -> Vec<Option<Verdict>> {
        let leased = LeasedPartition {
            at: TopicPartition {
                topic_id: TopicId::random(),
                partition: PartitionId::ZERO,
            },
            error: ErrorCode::None,
            message: None,
            token: 1,
            leases: vec![LeasedRange {
                first: Offset::ZERO,
                last: Offset::MAX,
                attempt: 1,
                epoch: LeaderEpoch::ZERO,
            }],
            records: Bytes::copy_from_slice(batch),
        };
        let found = find_all(&leased, 4).1.into_iter();
        found.map(|one| Some(one.err()?.verdict)).collect()
    }

    #[test]
    fn only_a_gap_in_a_readable_batch_is_accepted_unseen() {
        let mut builder = BatchBuilder::new(Compression::None, None);
        for _ in 0..3 {
            builder.push(Timestamp::from_millis(1), None, Some(b"value"), &[]);
        }
        let whole = builder.build();
        let opened = UnpackedBatch::open(&whole, RecordLimits::default()).unwrap();
        let Ok(Remains::Some(mut batch)) = thin(&whole, &opened, |record: &RecordRef<'_>| {
            record.offset.get() != 1
        }) else {
            panic!("two records remain");
        };
        let retry = Some(Verdict::Retry);
        assert_eq!(verdicts(&batch), [None, Some(Verdict::Accept), None, retry]);
        assert_eq!(verdicts(&batch[..20]), [retry; 4]);
        *batch.last_mut().unwrap() ^= 1;
        assert_eq!(verdicts(&batch), [retry; 4]);
    }
}
