//! Keeps the proof of an orderly close valid when a log is taken out of a closed directory on purpose.

use std::collections::HashMap;
use std::path::Path;

use crate::data_dir::identity::{ClosedLogs, Stored, mark_clean};
use crate::data_dir::layout;
use crate::engine::{DirectoryLock, key};
use crate::error::OpenError;
use crate::io::disk::FsDisk;
use crate::io::small_file;
use crate::log::partition_meta::PartitionMeta;

/// Takes a log out of `clean-shutdown`, before its directory is moved away. The next start would otherwise miss the log, and
/// doubt that the others are complete.
///
/// A log that is already missing or too short stays in the marker: whatever took its records may have taken others.
///
/// # Errors
/// A file operation failed for another reason than a full disk, or `data-dir` cannot be read.
pub fn forget_closed_log(
    dir: &Path,
    meta: &PartitionMeta,
    _lock: &DirectoryLock,
) -> Result<(), OpenError> {
    let marker = small_file::read_all(&FsDisk, &dir.join(layout::CLEAN_SHUTDOWN))?;
    let Some((marker, stored)) = marker.zip(Stored::read(&FsDisk, dir)?) else {
        return Ok(());
    };
    // The next start does not believe such a marker either.
    let Ok(mut closed) = ClosedLogs::decode(&marker, &stored.identity) else {
        return Ok(());
    };
    let Some(entry) = closed.logs.remove_entry(&key(meta)) else {
        return Ok(());
    };
    let logs = HashMap::from([entry]);
    let is_as_closed = ClosedLogs { logs }.first_missing(&FsDisk, dir).is_none();
    if !is_as_closed {
        return Ok(());
    }
    match mark_clean(&FsDisk, dir, &stored.identity, &closed) {
        // The old marker stays, which errs on the safe side.
        Err(error) if error.is_disk_full() => {
            tracing::warn!(%error, "the last stop will count as unclean, because its marker cannot be written again");
            Ok(())
        }
        written => Ok(written?),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch};
    use highwater_protocol::messages::SessionEnd;

    use super::*;
    use crate::LogOptions;
    use crate::testing::{create, first_segment, ms, one_record, partition, start_in};

    /// Closes two logs in order, lets `change` have the directory of the first, and takes that log away. Returns whether the
    /// next start counts the close as orderly.
    fn is_clean_after(change: impl FnOnce(&Path)) -> bool {
        let dir = tempfile::tempdir().unwrap();
        let engine = start_in(dir.path());
        engine.open_logs(&|_| None, &|_| {});
        engine.begin_life(BrokerEpoch::new(7)).unwrap();
        for number in 0..2 {
            let log = create(&engine, partition(number));
            let batch = one_record(1, None, None);
            log.append(&batch, LeaderEpoch::new(1), ms(1)).unwrap();
        }
        engine.close().unwrap();
        drop(engine);

        let log_dir = dir.path().join(partition(0).dir_name());
        change(&log_dir);
        let lock = DirectoryLock::take(dir.path()).unwrap();
        forget_closed_log(dir.path(), &partition(0), &lock).unwrap();
        fs::remove_dir_all(log_dir).unwrap();
        drop(lock);

        let engine = start_in(dir.path());
        engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
        engine.session_evidence().end == SessionEnd::Clean
    }

    #[test]
    fn a_log_that_is_taken_away_on_purpose_leaves_the_close_orderly() {
        assert!(is_clean_after(|_| {}));
    }

    #[test]
    fn a_log_that_had_lost_records_before_it_was_taken_away_still_casts_doubt() {
        assert!(!is_clean_after(
            |log| fs::write(first_segment(log), []).unwrap()
        ));
    }
}
