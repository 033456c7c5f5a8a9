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
fn jobs_removed_by_compaction_are_acknowledged_and_unreadable_jobs_are_retried() {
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

#[test]
fn a_small_queue_record_does_not_keep_its_large_decompressed_batch_in_memory() {
    let mut builder = BatchBuilder::new(Compression::Lz4, None);
    for value in [&b"small"[..], &vec![0; 1 << 20]] {
        builder.push(
            Timestamp::from_millis(1),
            Some(b"key"),
            Some(value),
            &[("h", None)],
        );
    }
    let lease = LeasedRange {
        first: Offset::ZERO,
        last: Offset::ZERO,
        attempt: 1,
        epoch: LeaderEpoch::ZERO,
    };
    let mut found = Vec::new();
    find(builder.build(), &[lease], &mut found).unwrap();
    let record = found.remove(0).unwrap();
    assert_eq!(
        (record.text(), record.headers.get("h")),
        (Some("small"), Some(None))
    );
    for bytes in [record.key, record.value] {
        assert!(bytes.unwrap().try_into_mut().unwrap().capacity() < 100);
    }
}
