//! Waits for descriptors or memory in the middle of an operation that cannot be undone.
//!
//! Giving up there takes the log offline. Connections and segments have budgets, so such a shortage is usually brief.

use std::time::{Duration, Instant};

use crate::error::{IoError, StorageError};

/// The caller holds locks of its log, for which a change of roles and a stop wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(10);

/// Runs a step again while it fails for a shortage. The step must be safe to repeat from its start.
pub(crate) fn outlast<T>(step: impl FnMut() -> Result<T, IoError>) -> Result<T, IoError> {
    repeat(step, IoError::is_shortage)
}

/// Like [`outlast`], for a step that has other errors too.
pub(crate) fn outlast_in_log(
    step: impl FnMut() -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    repeat(
        step,
        |error| matches!(error, StorageError::Io(error) if error.is_shortage()),
    )
}

fn repeat<T, E>(
    mut step: impl FnMut() -> Result<T, E>,
    is_shortage: impl Fn(&E) -> bool,
) -> Result<T, E> {
    let began = Instant::now();
    loop {
        match step() {
            Err(error) if is_shortage(&error) && began.elapsed() < WAIT_TIMEOUT => {
                std::thread::sleep(PAUSE);
            }
            outcome => return outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use highwater_protocol::ids::{LeaderEpoch, Offset};

    use super::*;
    use crate::io::sim_disk::{Dice, SimDisk};
    use crate::log::Log;
    use crate::testing::{self, ms, one_record};

    /// Lets descriptors run out at each step of a change in turn. The log must end at `end`, also after a loss of power.
    fn with_a_shortage_at_each_step(end: u64, change: impl Fn(&Log) -> Result<(), StorageError>) {
        for step in 0..1000 {
            let disk = SimDisk::new();
            let engine = testing::start(&disk);
            let log = testing::create(&engine, testing::meta());
            let batch = one_record(0, None, None);
            for epoch in 1..=3 {
                log.append(&batch, LeaderEpoch::new(epoch), ms(0)).unwrap();
            }
            log.flush().unwrap();
            let from = disk.operations() + step;
            disk.lack_descriptors_during(from..from + 3);
            let first = change(&log);
            disk.lack_descriptors_during(0..0);
            let is_last = disk.operations() < from;
            if let Err(error) = first {
                assert!(error.is_transient(), "step {step}: {error}");
                change(&log).unwrap();
            }
            assert_eq!(log.end().get(), end, "step {step}");
            disk.crash(&mut Dice::new(step));
            drop((log, engine));
            let engine = testing::start(&disk);
            let log = testing::open_only_log(&engine).unwrap().0;
            assert_eq!(log.end().get(), end, "step {step}");
            if is_last {
                return;
            }
        }
        panic!("the change has more steps than were tried");
    }

    #[test]
    fn a_brief_shortage_at_any_step_of_a_truncation_leaves_the_log_online() {
        for to in [0, 2] {
            with_a_shortage_at_each_step(to, |log| log.truncate_suffix(Offset::new(to)).map(drop));
        }
    }

    #[test]
    fn a_brief_shortage_at_any_step_of_a_restart_leaves_the_log_online() {
        with_a_shortage_at_each_step(9, |log| log.restart_at(Offset::new(9)));
    }

    #[test]
    fn a_sync_that_fails_for_lack_of_memory_is_not_repeated() {
        for (action, is_repeated) in [("open", true), ("sync", false)] {
            let source = io::Error::from_raw_os_error(libc::ENOMEM);
            let mut failure = Some(IoError::on(action, Path::new("file"))(source));
            let outcome = outlast(|| failure.take().map_or(Ok(()), Err));
            assert_eq!(outcome.is_ok(), is_repeated, "{action}");
        }
    }
}
