//! A disk that has lost or changed something, and a start that has the means to prove it.

use highwater_protocol::ids::BrokerEpoch;
use highwater_protocol::messages::SessionEnd;

use super::machine::Machine;
use super::*;
use crate::Doubt;
use crate::data_dir::layout;
use crate::log::suspicion;

const LIFE: BrokerEpoch = BrokerEpoch::new(7);

fn open_all(engine: &Engine) {
    for one in engine.open_logs(&|_| Some(options()), &|_| {}) {
        assert!(one.result.is_ok(), "{one:?}");
    }
}

/// Two logs after a kill. In the first, a batch was synced after the last checkpoint, and an entry of the journal follows it.
/// Also returns a position within that batch.
fn with_entry_after_synced_batch() -> (Machine, usize) {
    let mut machine = Machine::new(2);
    machine.engine().begin_life(LIFE).unwrap();
    for harness in &mut machine.logs {
        harness.flush().unwrap();
    }
    // Moves the tail past the first entries.
    machine.write(&[1], 200).unwrap();
    let checkpoint = dir().join(layout::CHECKPOINT);
    let before = machine.disk.content(&checkpoint).unwrap();
    let position = usize::try_from(machine.log(0).size_bytes()).unwrap();
    machine.logs[0].append_flushed(1, 1, 200);
    machine.write(&[0], 200).unwrap();
    assert!(machine.engine().stats().journal_commits >= 3);
    let next = machine.after(None);
    next.disk.plant(&checkpoint, &before);
    (next, position + 100)
}

#[test]
fn recovery_reports_data_loss_if_an_fsynced_batch_preceding_journaled_records_is_corrupt() {
    for is_reported in [false, true] {
        let (mut machine, at) = with_entry_after_synced_batch();
        machine.disk.corrupt(&first_segment(&dir()), at, 1).unwrap();
        machine.start();
        let engine = machine.engine();
        open_all(engine);
        assert_eq!(suspicion::incomplete_logs(engine), [meta()]);
        let log = engine.log(&meta()).unwrap();
        assert_eq!(log.end().get(), 2, "an only copy goes on from here");
        assert!(!suspicion::is_suspect(&log));
        if is_reported {
            engine.reports_incomplete_logs();
        }
        let evidence = engine.session_evidence();
        assert_eq!(evidence.end, SessionEnd::Unclean);
        assert_eq!(evidence.doubt, Some(Doubt::Incomplete(dir())));
        assert_eq!(evidence.last_broker_epoch, is_reported.then_some(LIFE));

        engine.begin_life(BrokerEpoch::new(8)).unwrap();
        let mut next = machine.after(Some(1));
        next.start();
        open_all(next.engine());
        assert!(suspicion::incomplete_logs(next.engine()).is_empty());
    }
}

#[test]
fn recovery_reports_data_loss_if_a_journal_entry_starts_beyond_the_end_of_its_segment() {
    let (mut machine, at) = with_entry_after_synced_batch();
    let path = first_segment(&dir());
    let content = machine.disk.content(&path).unwrap();
    machine.disk.plant(&path, &content[..at]);
    machine.start();
    open_all(machine.engine());
    assert_eq!(suspicion::incomplete_logs(machine.engine()), [meta()]);
}

#[test]
fn recovery_does_not_report_data_loss_just_because_the_checkpoint_is_stale() {
    let (mut machine, _) = with_entry_after_synced_batch();
    machine.survives(8, "an older checkpoint");
}

#[test]
fn recovery_still_reports_data_loss_from_a_corrupt_batch_after_a_power_loss_during_startup() {
    let (mut machine, at) = with_entry_after_synced_batch();
    machine.disk.corrupt(&first_segment(&dir()), at, 1).unwrap();
    for step in 0.. {
        let mut next = machine.after(None);
        let is_whole = next.start_and_lose_power(step);
        next.start();
        open_all(next.engine());
        assert_eq!(
            suspicion::incomplete_logs(next.engine()),
            [meta()],
            "step {step}"
        );
        if is_whole {
            return;
        }
    }
}

/// The disk after an orderly close. The directory of the log is as it was two records earlier, with their space allocated.
fn closed_with_older_log() -> SimDisk {
    let mut harness = Harness::with_flushed(2, 1, 100);
    harness.engine().begin_life(LIFE).unwrap();
    let disk = harness.disk.clone();
    let files_of_log = || {
        let mut files = disk.files();
        files.retain(|path| path.starts_with(dir()));
        files
    };
    let with_content = |path: PathBuf| (disk.content(&path).unwrap(), path);
    let older: Vec<_> = files_of_log().into_iter().map(with_content).collect();
    harness.append_flushed(2, 1, 100);
    harness.engine().close().unwrap();
    harness.kill();
    for path in files_of_log() {
        disk.lose_file(&path);
    }
    for (content, path) in &older {
        disk.plant(path, content);
    }
    disk
}

#[test]
fn recovery_reports_data_loss_if_a_log_is_shorter_than_at_its_clean_shutdown() {
    let mut harness = Harness::stopped(closed_with_older_log());
    assert!(!harness.open().unwrap().clean);
    assert_eq!(harness.log().end().get(), 2);
    assert!(suspicion::is_incomplete(harness.log()) && !suspicion::is_suspect(harness.log()));
    let evidence = harness.engine().session_evidence();
    assert_eq!(evidence.end, SessionEnd::Unclean);
    assert_eq!(evidence.last_broker_epoch, None);

    // The next incarnation is not measured by that close.
    harness.engine().begin_life(BrokerEpoch::new(8)).unwrap();
    harness.restart();
    assert!(!suspicion::is_incomplete(harness.log()));
}

#[test]
fn recovery_still_reports_lost_records_after_a_crash_during_startup() {
    for step in 0.. {
        let mut harness = Harness::stopped(closed_with_older_log());
        let last = harness.disk.operations() + step;
        harness.disk.lose_power_at(last);
        if harness.start_engine().is_ok() {
            harness.engine().open_logs(&|_| Some(options()), &|_| {});
        }
        let is_whole = harness.disk.operations() < last;
        harness.stop();
        harness.disk.crash(&mut Dice::new(step));
        harness.open().unwrap();
        assert!(suspicion::is_incomplete(harness.log()), "step {step}");
        if is_whole {
            return;
        }
    }
}

/// A log of two segments, with three records each.
fn two_segments() -> Harness {
    let mut harness = Harness::with_flushed(3, 1, 100);
    harness.seal();
    harness.append_flushed(3, 1, 100);
    harness
}

#[test]
fn a_log_that_lost_its_checkpoint_and_first_segment_still_reports_data_loss_after_a_reboot() {
    let mut harness = two_segments();
    harness.kill();
    harness.disk.lose_file(&dir().join(layout::CHECKPOINT));
    harness.disk.lose_file(&first_segment(&dir()));
    harness.open().unwrap();
    assert_eq!(harness.log().log_start().get(), 3);
    // The new checkpoint is no proof either.
    harness.log().flush().unwrap();
    harness.reboot(1);
    assert!(suspicion::is_incomplete(harness.log()) && suspicion::is_suspect(harness.log()));

    harness.engine().begin_life(LIFE).unwrap();
    harness.reboot(2);
    assert!(!suspicion::is_incomplete(harness.log()) && suspicion::is_suspect(harness.log()));
    suspicion::clear(harness.log()).unwrap();
    harness.reboot(3);
    assert!(!suspicion::is_suspect(harness.log()));
}

#[test]
fn a_log_keeps_its_durable_end_offset_if_its_checkpoint_file_is_lost_after_a_clean_shutdown() {
    let mut harness = two_segments();
    harness.trim(3).unwrap();
    harness.engine().close().unwrap();
    harness.kill();
    harness.disk.lose_file(&dir().join(layout::CHECKPOINT));
    harness.recover("without a checkpoint");
    assert_eq!(harness.log().durable_end().get(), 6);
    harness.crash_and_recover(1, "without a marker");
}

#[test]
fn recovery_detects_a_stale_leader_epoch_file_and_restores_the_latest_epoch() {
    let mut harness = Harness::with_flushed(2, 1, 100);
    let path = dir().join(layout::LEADER_EPOCHS);
    let older = harness.disk.content(&path).unwrap();
    harness.assign_next_epoch().unwrap();
    harness.append_flushed(2, 1, 100);
    harness.kill();
    harness.disk.plant(&path, &older);
    harness.open().unwrap();
    assert!(suspicion::is_suspect(harness.log()));
    assert_eq!(harness.log().latest_epoch(), Some(LeaderEpoch::new(2)));
    harness.check_recovered("with an older file");
}

#[test]
fn recovery_detects_a_changed_epoch_in_the_last_synced_batch_with_or_without_an_index() {
    for has_index in [true, false] {
        let mut harness = Harness::with_flushed(4, 1, 200);
        let intact_end = harness.log().end();
        let position = usize::try_from(harness.log().size_bytes()).unwrap();
        harness.append(1, 1, 100).unwrap();
        harness.log().checkpoint_high_watermark(harness.log().end());
        harness.flush().unwrap();
        harness.kill();
        let segment = first_segment(&dir());
        // Bytes 12 to 16 of a batch are its leader epoch.
        harness.disk.corrupt(&segment, position + 14, 0x20).unwrap();
        if !has_index {
            harness.disk.lose_file(&segment.with_extension("index"));
        }
        let report = harness.open().unwrap();
        assert!(
            report.index_rebuilt && suspicion::is_suspect(harness.log()),
            "{has_index}"
        );
        assert_eq!(harness.log().high_watermark_checkpoint(), intact_end);
    }
}
