//! Finds the leased records in their batches.

use std::error::Error;

use bytes::Bytes;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{LeasedPartition, LeasedRange, Verdict};
use highwater_protocol::record::{BatchRecords, Record, RecordLimits};
use highwater_protocol::record_batch::{Batches, verify_batch};

use super::state::Decision;

/// Records are copied out of a batch that decompresses to more: every lease has its own, and one job would keep all of it.
const SHARED_BYTES_MAX: usize = 64 << 10;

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
    let is_copied =
        opened.header().compression != Compression::None && opened.data().len() > SHARED_BYTES_MAX;
    let mut records = opened.iter();
    let mut next = records.next().transpose()?;
    for lease in leases {
        while next.is_some_and(|record| record.offset < lease.first) {
            next = records.next().transpose()?;
        }
        found.push(match next {
            Some(record) if record.offset == lease.first => {
                let mut own = record.to_owned_in(opened.data());
                if is_copied {
                    own.key = record.key.map(Bytes::copy_from_slice);
                    own.value = record.value.map(Bytes::copy_from_slice);
                    own.headers = own.headers.copied();
                }
                Ok(own)
            }
            _ if opened.header().has_every_offset() => return Err("an offset is missing".into()),
            // Compaction has removed it.
            _ => Err(Decision::new(Verdict::Accept)),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
