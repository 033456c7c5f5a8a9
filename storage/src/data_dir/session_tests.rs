//! How a start determines the end of the last incarnation, on a disk that loses power and on a real one.

use std::path::Path;
use std::sync::Arc;

use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, StartNumber};
use highwater_protocol::messages::SessionEnd::{Clean, ProcessCrash, Unclean};

use super::*;
use crate::io::disk::FsDisk;
use crate::io::sim_disk::{Dice, SimDisk};
use crate::testing::{first_segment, meta, ms, one_record, simulated, start, start_in};
use crate::{Durability, Engine, Log, LogOptions, RecoveryReport};

fn data() -> &'static Path {
    Path::new("/data")
}

fn options() -> LogOptions {
    LogOptions {
        durability: Durability::Replicated,
        ..LogOptions::default()
    }
}

/// Opens all logs and returns the evidence about the last incarnation.
fn look(engine: &Engine) -> (SessionEvidence, Option<(Arc<Log>, RecoveryReport)>) {
    let mut opened = engine.open_logs(&|_| Some(options()), &|_| {});
    let log = opened.pop().and_then(|opened| opened.result.ok());
    (engine.session_evidence(), log)
}

fn start_and_look(disk: &SimDisk) -> SessionEvidence {
    look(&start(disk)).0
}

/// The same after a kill.
fn restart_and_look(disk: &SimDisk) -> SessionEvidence {
    disk.restart();
    start_and_look(disk)
}

fn batch(tag: u8) -> Vec<u8> {
    one_record(5, None, Some(&[tag; 700]))
}

fn append(log: &Log, tag: u8) {
    log.append(&batch(tag), LeaderEpoch::new(1), ms(7)).unwrap();
}

fn epoch(number: u64) -> Option<BrokerEpoch> {
    Some(BrokerEpoch::new(number))
}

/// A broker with broker epoch 7 that has appended records; nothing is synced.
fn lived(disk: &SimDisk) -> (Arc<Engine>, Arc<Log>) {
    let engine = start(disk);
    engine.open_logs(&|_| Some(options()), &|_| {});
    engine.begin_life(BrokerEpoch::new(7)).unwrap();
    let log = engine.create_log(meta(), options()).unwrap();
    append(&log, 1);
    append(&log, 2);
    (engine, log)
}

/// The disk of that broker after it has ended without a close.
fn left_open() -> SimDisk {
    let disk = SimDisk::new();
    drop(lived(&disk));
    disk
}

/// The same after a kill.
fn killed() -> SimDisk {
    let disk = left_open();
    disk.restart();
    disk
}

/// The same after a power loss.
fn crashed(seed: u64) -> SimDisk {
    let disk = left_open();
    disk.crash(&mut Dice::new(seed));
    disk
}

/// The same after an orderly close.
fn left_closed() -> SimDisk {
    let disk = SimDisk::new();
    lived(&disk).0.close().unwrap();
    disk
}

/// The same after a kill, with these bytes after the records.
fn killed_with_tail(tail: &[u8]) -> SimDisk {
    let disk = SimDisk::new();
    let (engine, log) = lived(&disk);
    let end = log.size_bytes();
    let path = first_segment(log.dir());
    drop((log, engine));
    disk.restart();
    disk.open(&path).unwrap().write_all_at(tail, end).unwrap();
    disk
}

/// The cluster knows a later start than that of this directory, so the directory is a copy or a backup. Neither this
/// start nor the next one may attest to what the directory lacks.
#[test]
fn a_restored_directory_reports_an_unclean_shutdown_and_no_broker_epoch() {
    let disk = left_open();
    let engine = start(&disk);
    assert_eq!(look(&engine).0.last_broker_epoch, epoch(7));
    let next = engine.take_start_after(StartNumber::new(40)).unwrap();
    assert_eq!(next, StartNumber::new(41));
    drop(engine);
    let engine = start(&disk);
    let (evidence, _) = look(&engine);
    assert_eq!(evidence.last_broker_epoch, None);
    assert_eq!(evidence.end, Unclean);
    assert_eq!(engine.start_number(), StartNumber::new(42));
}

#[test]
fn a_new_data_directory_is_treated_like_one_after_an_unclean_shutdown() {
    let disk = SimDisk::new();
    let engine = start(&disk);
    let doubt = engine.session_evidence().doubt;
    assert_eq!(doubt, Some(Doubt::NotOpened), "asked too early");
    let (evidence, _) = look(&engine);
    assert_eq!(evidence.end, Unclean);
    assert_eq!(evidence.last_broker_epoch, None);
    assert_eq!(evidence.doubt, Some(Doubt::NoLife));
}

#[test]
fn closing_the_engine_is_reported_as_a_clean_shutdown_at_the_next_start() {
    let disk = left_closed();
    disk.crash(&mut Dice::new(1));
    let evidence = start_and_look(&disk);
    assert_eq!(evidence.end, Clean, "{evidence:?}");
    assert_eq!(evidence.last_broker_epoch, epoch(7));
    assert_eq!(evidence.doubt, None);
}

#[test]
fn startup_after_a_kill_syncs_the_log_and_reports_a_process_crash() {
    let disk = killed();
    let engine = start(&disk);
    let (evidence, log) = look(&engine);
    assert_eq!(evidence.end, ProcessCrash, "{evidence:?}");
    assert_eq!(evidence.last_broker_epoch, epoch(7));
    let (log, _) = log.unwrap();
    assert_eq!(log.end().get(), 2);
    assert_eq!(log.durable_end().get(), 2, "synced before it is reported");
    drop((log, engine));
    // The data was synced: a power loss is harmless now.
    for seed in 0..20 {
        disk.crash(&mut Dice::new(seed));
        let engine = start(&disk);
        let (_, log) = look(&engine);
        assert_eq!(log.unwrap().0.end().get(), 2);
    }
}

/// Rewrites `broker-epoch` in the layout of the first release: directory, session, broker epoch, boot and place.
fn shorten_record(disk: &SimDisk) {
    let path = data().join(layout::BROKER_EPOCH);
    let record = LifeRecord::decode(&disk.content(&path).unwrap()).unwrap();
    let mut payload = [record.directory, record.life].concat();
    payload.extend_from_slice(&record.broker_epoch.to_le_bytes());
    record.life_in.put(&mut payload);
    assert_eq!(payload.len(), SHORT_PAYLOAD_BYTES);
    disk.plant(&path, &small_file::wrap(KIND, 1, &payload));
}

#[test]
fn startup_distinguishes_clean_and_unclean_shutdowns_with_an_old_format_broker_epoch_file() {
    for end in [Clean, ProcessCrash, Unclean] {
        let clean = end == Clean;
        let disk = if clean { left_closed() } else { left_open() };
        if end == ProcessCrash {
            disk.restart();
        } else {
            disk.crash(&mut Dice::new(1));
        }
        shorten_record(&disk);
        let evidence = start_and_look(&disk);
        // That layout names no mount, so it cannot prove a process crash.
        let end = if clean { Clean } else { Unclean };
        assert_eq!((evidence.end, evidence.last_broker_epoch), (end, epoch(7)));
    }
}

#[test]
fn a_power_loss_is_reported_as_an_unclean_shutdown() {
    for seed in 0..20 {
        let evidence = start_and_look(&crashed(seed));
        assert_eq!(evidence.end, Unclean);
        assert_eq!(evidence.last_broker_epoch, epoch(7));
        assert_eq!(evidence.doubt, Some(Doubt::OtherBoot));
    }
}

#[test]
fn an_unclean_shutdown_with_a_disk_remount_is_still_reported_after_crashes_during_startup() {
    let ended = || {
        let disk = left_open();
        disk.remount(&mut Dice::new(5));
        disk
    };
    kill_two_starts(&ended, &|evidence, _, context| {
        assert_eq!(evidence.end, Unclean, "{context}");
        assert_eq!(evidence.doubt, Some(Doubt::OtherMount), "{context}");
        assert_eq!(evidence.last_broker_epoch, epoch(7), "{context}");
    });
    assert_eq!(start(&ended()).ended_incarnation(), epoch(7));
}

#[test]
fn a_clean_shutdown_is_still_reported_as_clean_after_a_remount() {
    let disk = left_closed();
    disk.remount(&mut Dice::new(5));
    assert_eq!(start_and_look(&disk).end, Clean);
}

/// No mount is written if it is unknown.
#[test]
fn startup_assumes_the_disk_was_remounted_if_the_saved_mount_id_is_corrupt_or_absent() {
    let path = data().join(layout::BROKER_EPOCH);
    for kept in [0, 20] {
        let disk = killed();
        let bytes = disk.content(&path).unwrap();
        let payload = small_file::unwrap(KIND, 1, &bytes).unwrap();
        assert_eq!(payload.len(), 144);
        disk.plant(&path, &bytes[..160 + kept]);
        let evidence = start_and_look(&disk);
        assert_eq!(evidence.doubt, Some(Doubt::OtherMount));
        assert_eq!(evidence.last_broker_epoch, epoch(7));
    }
}

/// A marker that was restored, or whose removal was lost, describes an earlier incarnation than the last one.
#[test]
fn a_stale_clean_shutdown_marker_does_not_hide_a_later_unclean_shutdown() {
    let marker = data().join(crate::data_dir::layout::CLEAN_SHUTDOWN);
    for seed in 0..20 {
        let disk = left_closed();
        disk.restart();
        let old = disk.content(&marker).unwrap();
        let engine = start(&disk);
        let (_, log) = look(&engine);
        engine.begin_life(BrokerEpoch::new(8)).unwrap();
        let (log, _) = log.unwrap();
        append(&log, 3);
        drop((log, engine));
        // With some seeds the log is now exactly as it was when it was closed.
        disk.crash(&mut Dice::new(seed));
        disk.plant(&marker, &old);
        let evidence = start_and_look(&disk);
        assert_eq!(evidence.end, Unclean, "seed {seed}");
        assert_eq!(evidence.last_broker_epoch, epoch(8));
    }
}

/// Starts that end before `begin_life`: what was proved stays proved, and what was not cannot be proved by trying
/// again.
#[test]
fn an_interrupted_startup_does_not_change_whether_the_last_shutdown_was_unclean() {
    for clean in [true, false] {
        let disk = if clean { left_closed() } else { left_open() };
        let first = restart_and_look(&disk).end;
        let second = restart_and_look(&disk);
        assert_eq!(first == Clean, clean);
        assert_eq!(second.end, ProcessCrash, "{second:?}");
        assert_eq!(second.last_broker_epoch, epoch(7));

        // A start that did not even ask for the evidence, and was closed in order, does not weaken it either.
        disk.restart();
        let engine = start(&disk);
        engine.close().unwrap();
        drop(engine);
        let third = restart_and_look(&disk);
        assert_eq!(third.end, ProcessCrash, "{third:?}");
        assert_eq!(third.last_broker_epoch, epoch(7));
    }
    let disk = crashed(3);
    let engine = start(&disk);
    assert_eq!(look(&engine).0.end, Unclean);
    engine.close().unwrap();
    drop(engine);
    let again = restart_and_look(&disk);
    assert_eq!(again.end, Unclean, "closed in order since");
    assert_eq!(again.doubt, Some(Doubt::OtherBoot));
}

/// Does what a start does until it registers, as far as it gets.
fn start_until_it_registers(disk: &SimDisk) {
    if let Ok(engine) = Engine::open(data(), simulated(disk)) {
        look(&engine);
    }
}

/// Kills the start after an incarnation at each of its operations, then the next start as well, and checks the evidence
/// of the third.
fn kill_two_starts(
    lived: &dyn Fn() -> SimDisk,
    check: &dyn Fn(&SessionEvidence, Option<&Log>, &str),
) {
    let disk = lived();
    let first = disk.operations();
    start_until_it_registers(&disk);
    let operations = disk.operations() - first;
    assert!(operations > 10, "{operations} operations");
    for at in 0..=operations {
        let disk = lived();
        for step in [at, operations - at] {
            disk.lose_power_after(step);
            start_until_it_registers(&disk);
            disk.restart();
        }
        let context = format!("killed at operation {at} of {operations}");
        let (evidence, log) = look(&start(&disk));
        check(&evidence, log.as_ref().map(|(log, _)| &**log), &context);
    }
}

/// A process that is killed again while it recovers, by an impatient health check, loses no evidence.
#[test]
fn being_killed_during_startup_does_not_count_as_an_unclean_shutdown() {
    let rebooted = || {
        let disk = left_closed();
        disk.crash(&mut Dice::new(1));
        disk
    };
    for ended in [&killed as &dyn Fn() -> SimDisk, &rebooted] {
        kill_two_starts(ended, &|evidence, log, context| {
            assert_ne!(evidence.end, Unclean, "{context}: {evidence:?}");
            assert_eq!(evidence.last_broker_epoch, epoch(7), "{context}");
            assert_eq!(log.unwrap().end().get(), 2, "{context}");
        });
    }
}

/// The record of the last incarnation keeps the boot id of that incarnation. Otherwise a replica that lost its tail in
/// a power loss would pass for complete at the second attempt.
#[test]
fn a_power_loss_is_still_detected_after_the_broker_is_killed_twice_during_startup() {
    kill_two_starts(&|| crashed(5), &|evidence, _, context| {
        assert_eq!(evidence.end, Unclean, "{context}");
        assert_eq!(evidence.doubt, Some(Doubt::OtherBoot), "{context}");
    });
}

/// Recovery truncates evidence against the last incarnation. If it is killed then, the next start must still know.
#[test]
fn an_unclean_shutdown_is_still_reported_after_a_second_crash_during_log_recovery() {
    let ended = || {
        let disk = killed_with_tail(&batch(3).repeat(2));
        disk.restart();
        disk
    };
    kill_two_starts(&ended, &|evidence, _, context| {
        assert_eq!(evidence.end, Unclean, "{context}");
    });
}

/// The controller knows the registration of a start that was killed before `begin_life`, and must learn that nothing
/// was appended under it.
#[test]
fn startup_reports_the_incarnation_ids_of_recent_starts_that_did_not_complete() {
    let disk = left_open();
    let mut registered = Vec::new();
    for _ in 0..ABANDONED_STARTS_MAX + 3 {
        disk.restart();
        let engine = start(&disk);
        let (evidence, _) = look(&engine);
        assert_eq!(evidence.last_broker_epoch, epoch(7));
        let newest = registered.len().saturating_sub(ABANDONED_STARTS_MAX);
        assert_eq!(evidence.abandoned_starts, registered[newest..]);
        registered.push(engine.incarnation());
    }
    disk.restart();
    let engine = start(&disk);
    look(&engine);
    engine.begin_life(BrokerEpoch::new(8)).unwrap();
    drop(engine);
    drop(restart_and_look(&disk));
    assert_eq!(restart_and_look(&disk).abandoned_starts.len(), 1);
    // The start may have called `begin_life`, and the disk or a copy of it does not know.
    disk.crash(&mut Dice::new(1));
    assert_eq!(start_and_look(&disk).abandoned_starts, []);
}

#[test]
fn a_failed_fsync_is_reported_as_an_unclean_shutdown_at_the_next_start() {
    let disk = SimDisk::new();
    let (engine, log) = lived(&disk);
    assert!(!engine.has_failed());
    disk.fail_sync_after(0);
    log.flush().unwrap_err();
    assert!(engine.has_failed());
    drop((log, engine));
    disk.restart();
    let engine = start(&disk);
    let (evidence, _) = look(&engine);
    assert_eq!(evidence.end, Unclean);
    assert!(matches!(evidence.doubt, Some(Doubt::Noted(_))));
    engine.begin_life(BrokerEpoch::new(8)).unwrap();
    drop(engine);
    let evidence = restart_and_look(&disk);
    assert_eq!(evidence.end, ProcessCrash, "{evidence:?}");
    assert_eq!(evidence.last_broker_epoch, epoch(8));
}

#[test]
fn a_failed_fsync_makes_the_shutdown_unclean_even_if_the_failure_cannot_be_saved_to_disk() {
    for is_dying in [false, true] {
        let disk = SimDisk::new();
        let (engine, log) = lived(&disk);
        disk.refuse_files("");
        if is_dying {
            disk.fail_all_syncs();
        }
        for _ in 0..2 {
            note(&disk, data(), &"a failed sync");
        }
        drop((log, engine));
        let evidence = restart_and_look(&disk);
        assert_eq!(evidence.end, Unclean);
        // On a disk that is only full, the registration is still known, and so is what was synced.
        let known = if is_dying {
            (None, Some(Doubt::NoLife))
        } else {
            (epoch(7), Some(Doubt::OtherBoot))
        };
        assert_eq!((evidence.last_broker_epoch, evidence.doubt), known);
    }
}

/// Tails of a log that a kill may leave, and tails that no kill leaves.
#[test]
fn recovery_attributes_a_damaged_log_tail_to_a_process_crash_only_if_it_is_one_partial_write() {
    let unstamped = batch(3);
    let whole = unstamped.len();
    let after_hole = [&[0; 100][..], &unstamped].concat();
    let cases: [(&str, Vec<u8>, bool); 6] = [
        ("half a batch", unstamped[..whole / 2].to_vec(), true),
        ("half a header", unstamped[..30].to_vec(), true),
        ("a batch without offset and epoch", unstamped.clone(), true),
        ("two of them", unstamped.repeat(2), false),
        ("a hole and a batch", after_hole, false),
        ("something else", vec![0xa5; 200], false),
    ];
    for (what, tail, is_crash) in cases {
        let disk = killed_with_tail(&tail);
        let engine = start(&disk);
        let (evidence, log) = look(&engine);
        let (log, report) = log.unwrap();
        assert_eq!(log.end().get(), 2, "{what}");
        assert!(report.cut_bytes > 0, "{what}");
        assert_eq!(evidence.end == ProcessCrash, is_crash, "{what}");
        let has_cut_too_much = matches!(evidence.doubt, Some(Doubt::CutTooMuch(_)));
        assert_eq!(has_cut_too_much, !is_crash, "{what}");
    }
}

#[test]
fn a_missing_or_unopenable_log_makes_the_shutdown_unclean() {
    let dir = data().join(meta().dir_name());
    for close in [true, false] {
        let disk = if close { left_closed() } else { left_open() };
        disk.restart();
        disk.lose_file(&dir.join(crate::data_dir::layout::PARTITION_META));
        let (evidence, log) = look(&start(&disk));
        assert!(log.is_none());
        assert_eq!(evidence.end, Unclean, "closed: {close}");
    }
    let disk = left_closed();
    disk.restart();
    disk.rename(&dir, Path::new("/data/elsewhere")).unwrap();
    let evidence = start_and_look(&disk);
    assert_eq!(evidence.doubt, Some(Doubt::NotAsClosed));
}

/// Boot id and the directory's own number: a copy of a directory proves nothing.
#[test]
fn on_a_real_disk_startup_treats_a_copied_data_directory_as_an_unclean_shutdown() {
    let parent = tempfile::tempdir().unwrap();
    let (real, copy) = (parent.path().join("real"), parent.path().join("copy"));
    assert!(FsDisk.boot().is_some(), "the kernel says which boot it is");
    let engine = start_in(&real);
    engine.open_logs(&|_| Some(options()), &|_| {});
    engine.begin_life(BrokerEpoch::new(4)).unwrap();
    let log = engine.create_log(meta(), options()).unwrap();
    append(&log, 1);
    drop((log, engine));

    for name in ["data-dir", "broker-epoch"] {
        std::fs::create_dir_all(&copy).unwrap();
        std::fs::copy(real.join(name), copy.join(name)).unwrap();
    }
    let evidence = look(&start_in(&copy)).0;
    assert_eq!(evidence.end, Unclean);
    assert_eq!(evidence.doubt, Some(Doubt::OtherDirectory));

    let engine = start_in(&real);
    let evidence = look(&engine).0;
    assert_eq!(evidence.end, ProcessCrash, "{evidence:?}");
    assert_eq!(evidence.last_broker_epoch, epoch(4));
    let id = engine.dir_id();
    drop(engine);
    assert_eq!(id, start_in(&real).dir_id(), "the identity stays");
}

/// A backup from the incarnation that the controller knows looks like the directory of that incarnation, but lacks
/// the records that were appended since. The operator's remedy is to delete the file `broker-epoch`.
#[test]
fn a_restored_backup_without_its_broker_epoch_file_reports_an_unclean_shutdown() {
    let dir = tempfile::tempdir().unwrap();
    let start = || start_in(dir.path());
    let engine = start();
    engine.open_logs(&|_| Some(options()), &|_| {});
    engine.begin_life(BrokerEpoch::new(4)).unwrap();
    let files = ["data-dir", "broker-epoch"].map(|name| dir.path().join(name));
    let backup = files.each_ref().map(|file| std::fs::read(file).unwrap());
    let restore = || {
        for (file, content) in files.iter().zip(&backup) {
            std::fs::write(file, content).unwrap();
        }
    };
    drop(engine);

    restore();
    let last = look(&start()).0.last_broker_epoch;
    assert_eq!(last, epoch(4), "the reason for the rule");
    restore();
    std::fs::remove_file(&files[1]).unwrap();
    let evidence = look(&start()).0;
    assert_eq!(evidence.last_broker_epoch, None);
    assert_eq!(evidence.end, Unclean);
}

/// Producers or other programs have filled the disk to its last byte, and then the broker is restarted: only a running
/// broker can delete records.
#[test]
fn the_engine_starts_on_a_completely_full_disk() {
    let disk = left_open();
    for life in 8..12 {
        disk.restart();
        disk.set_capacity(Some(disk.used_bytes()));
        let engine = start(&disk);
        let (evidence, log) = look(&engine);
        assert_eq!(evidence.end, ProcessCrash, "{evidence:?}");
        assert_eq!(log.unwrap().0.end().get(), 2);
        engine.begin_life(BrokerEpoch::new(life)).unwrap();
    }
}
