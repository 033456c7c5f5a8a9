//! Whether the log still has the records that a stored state or a lease refers to. After an unclean election, their offsets
//! may hold others. Offset and leader epoch together identify a record.

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::{EpochEnd, Isolation, LeasedRange, QueueProgress};
use highwater_protocol::record_batch::BatchHeader;
use highwater_replica::api_error::ApiError;
use highwater_replica::fetch::Fetches;
use highwater_replica::partition::Partition;

use super::scan::{Stop, read};
use super::served::Served;

/// Most epochs that are stored.
const EPOCHS_MAX: usize = 8;

/// The last epochs before an offset, the newest first. The last entry stands for the records before the local log,
/// with the leader's own epoch as an upper bound.
pub(super) fn before(served: &Served, next: Offset) -> Vec<EpochEnd> {
    let log = served.partition.log();
    let ending_at = |end: Offset| {
        let epoch = log.epoch_at(Offset::new(end.get().checked_sub(1)?))?;
        Some(EpochEnd { epoch, end })
    };
    let epochs = std::iter::successors(ending_at(next), |later| {
        ending_at(
            log.end_offset_for(LeaderEpoch::new(later.epoch.get().checked_sub(1)?))?
                .end_offset,
        )
    });
    let rest = EpochEnd {
        epoch: served.epoch,
        end: next.min(log.log_start()),
    };
    epochs.take(EPOCHS_MAX).chain([rest]).collect()
}

/// Up to where the log is the one that a state describes.
///
/// # Errors
/// Only the tier can tell, and has not yet.
pub(super) fn common_end(
    fetches: &Fetches<'_>,
    served: &Served,
    progress: &QueueProgress,
) -> Result<Offset, ApiError> {
    let partition = &served.partition;
    let Some(oldest) = progress.epochs.last() else {
        return Ok(partition.high_watermark());
    };
    for stored in &progress.epochs {
        // The last entry is only a bound. For any other, an earlier epoch is another history too, which an unclean election
        // has brought back.
        let fits = |epoch| epoch == stored.epoch || (stored == oldest && epoch < stored.epoch);
        let found = partition.log().end_offset_for(stored.epoch);
        let found = found.filter(|found| fits(found.epoch));
        if let Some(end) = found.map(|found| found.end_offset.min(stored.end))
            && (stored.epoch == served.epoch
                || tiered_epoch_max(partition).is_some_and(fits)
                || tiered_epoch(fetches, served, end)?.is_none_or(fits))
        {
            return Ok(end.min(partition.high_watermark()));
        }
    }
    Ok(partition.log_start())
}

/// No evicted record has a later epoch. This needs no read from the store, which may be down.
fn tiered_epoch_max(partition: &Partition) -> Option<LeaderEpoch> {
    let log = partition.log();
    // Read first: the pointer that has allowed an eviction is older than the eviction.
    let first_local = log.log_start();
    let of_log = log
        .epoch_at(first_local)
        .filter(|_| first_local < partition.high_watermark());
    let of_tier = partition.tier().and_then(|pointer| pointer.last_epoch);
    of_log.into_iter().chain(of_tier).min()
}

/// The epoch of the record before `end`, if only the tier has it.
fn tiered_epoch(
    fetches: &Fetches<'_>,
    served: &Served,
    end: Offset,
) -> Result<Option<LeaderEpoch>, ApiError> {
    if end <= served.partition.log_start() || end > served.partition.log().log_start() {
        return Ok(None);
    }
    match read(
        fetches,
        served,
        (Offset::new(end.get() - 1), Isolation::ReadUncommitted),
        false,
    ) {
        Ok(found) => Ok(BatchHeader::parse(&found.records)
            .ok()
            .filter(|batch| batch.base_offset < end && !batch.is_filler())
            .and_then(|batch| batch.leader_epoch)),
        Err(Stop::Refused(error)) => Err(error),
        Err(_) => Err(ApiError::new(
            ErrorCode::TierUnavailable,
            "its last record is being read from the tier",
        )),
    }
}

/// Whether it is certain that these offsets hold no other records than those that were leased.
pub(super) fn has_records_of(partition: &Partition, lease: &LeasedRange) -> bool {
    lease.last < partition.log_start() || partition.log().epoch_at(lease.last) == Some(lease.epoch)
}
