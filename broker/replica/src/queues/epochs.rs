//! Whether the log still has the records that a stored state or a lease refers to. After an unclean election, their offsets
//! may hold others. Offset and leader epoch together identify a record.

use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::messages::{EpochEnd, LeasedRange, QueueProgress};
use highwater_storage::Log;

/// Most epochs that are stored.
const EPOCHS_MAX: usize = 8;

/// The last epochs before an offset, the newest first.
pub(super) fn before(log: &Log, next: Offset) -> Vec<EpochEnd> {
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
    epochs.take(EPOCHS_MAX).collect()
}

/// Up to where the log is the one that a state describes. In doubt records are delivered again, never skipped.
pub(super) fn common_end(log: &Log, progress: &QueueProgress) -> Offset {
    if progress.epochs.is_empty() {
        return log.end();
    }
    let shared = progress.epochs.iter().find_map(|stored| {
        let found = log
            .end_offset_for(stored.epoch)
            .filter(|found| found.epoch == stored.epoch)?;
        Some(found.end_offset.min(stored.end))
    });
    // Earlier records are deleted or in the tier, where no election changes them.
    shared.unwrap_or(Offset::ZERO).max(log.log_start())
}

/// Whether these offsets still hold the records that were leased.
pub(super) fn has_records_of(log: &Log, lease: &LeasedRange) -> bool {
    lease.last < log.log_start() || log.epoch_at(lease.last) == Some(lease.epoch)
}
