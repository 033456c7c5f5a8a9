//! Crashes around the steps that share their syncs with other logs, or leave them to a later sync.

use super::*;

/// Tries each step with so many seeds, until the last of them reports that its run was whole.
fn at_every_step(seeds: u64, is_whole: impl Fn(u64, u64) -> bool) {
    for step in 0.. {
        if (0..seeds).fold(false, |_, seed| is_whole(step, seed)) {
            return;
        }
    }
}

/// Loses power at each operation of `run`, and after it, and checks the recovered log against the model.
pub(super) fn crash_at_every_operation(run: impl Fn(&mut Harness) -> Outcome) {
    at_every_step(8, |step, seed| {
        let mut harness = Harness::new();
        harness.disk.sync_directories_separately();
        harness.disk.lose_power_after(step);
        let is_whole = run(&mut harness).is_ok();
        let context = format!("crash at step {step}, seed {seed}");
        harness.crash_and_recover(seed * 1009 + step, &context);
        is_whole
    });
}

fn append_in_new_epoch(harness: &mut Harness) -> Outcome {
    harness.assign_next_epoch()?;
    harness.append(1, 2, 100)?;
    Ok(harness.sync()?)
}

#[test]
fn leader_epochs_below_the_recovery_point_survive_a_crash_at_any_step() {
    crash_at_every_operation(|harness| {
        harness.append(1, 2, 100)?;
        harness.flush()?;
        // The file of the epochs exists, and lacks the later ones now and then.
        harness.log().write_epochs(&mut harness.log().sync.lock())?;
        for _ in 0..5 {
            append_in_new_epoch(harness)?;
        }
        Ok(())
    });
}

#[test]
fn a_crash_while_advancing_the_log_start_leaves_no_stale_leader_epoch() {
    for is_full in [false, true] {
        for step in 0.. {
            let mut harness = Harness::with_flushed(1, 2, 100);
            // The second slot of the checkpoint has its space.
            harness.trim(1).unwrap();
            harness.flush().unwrap();
            append_in_new_epoch(&mut harness).unwrap();
            if is_full {
                harness.disk.refuse_files("leader-epochs");
            }
            harness.disk.lose_power_after(step);
            let is_whole = harness.trim(4).is_ok();
            harness.reboot(step);
            let found = harness.log().position();
            assert_eq!(found.end.get(), 4);
            let may_be_unknown = is_full && found.start == found.end;
            let is_known = found.latest_epoch == Some(LeaderEpoch::new(2));
            let is_right = is_known || (may_be_unknown && found.latest_epoch.is_none());
            assert!(is_right, "step {step}: {found:?}");
            if is_whole {
                assert_eq!(found.start, found.end);
                break;
            }
        }
    }
}

#[test]
fn a_new_leader_epoch_is_persisted_in_the_background_after_its_first_record() {
    let disk = SimDisk::new();
    let engine_options = EngineOptions {
        disk: Arc::new(disk.clone()),
        ..EngineOptions::default()
    };
    let engine = Engine::open(Path::new("/data"), engine_options).unwrap();
    let mut options = options();
    options.flush_interval_ms = 1;
    let log = engine.create_log(meta(), options).unwrap();
    let until_written = |epoch: u32| {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
        let path = dir().join(crate::data_dir::layout::LEADER_EPOCHS);
        let written = || EpochCache::read(&disk, &path).unwrap()?.latest();
        while written() != Some(LeaderEpoch::new(epoch)) {
            assert!(std::time::Instant::now() < deadline, "epoch {epoch}");
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    };
    log.append(&batch(1, 1, 1, 1), LeaderEpoch::new(1), ms(1))
        .unwrap();
    until_written(1);
    log.assign_epoch(LeaderEpoch::new(2)).unwrap();
    log.append(&batch(1, 1, 1, 1), LeaderEpoch::new(2), ms(1))
        .unwrap();
    until_written(2);
}

/// Opens the log with a file that has one more epoch, whose records were lost. Returns the epochs in the file afterwards.
fn open_with_lost_epoch(harness: &mut Harness, mut epochs: EpochCache) -> Option<EpochCache> {
    epochs.assign(LeaderEpoch::new(5), Offset::new(9));
    let path = dir().join(crate::data_dir::layout::LEADER_EPOCHS);
    harness.disk.plant(&path, &epochs.encode());
    harness.open().unwrap();
    EpochCache::read(&harness.disk, &path).unwrap()
}

#[test]
fn opening_a_log_immediately_rewrites_an_outdated_leader_epoch_file() {
    let mut harness = Harness::with_flushed(1, 2, 100);
    let epochs = harness.log().epochs.read().clone();
    harness.crash(&mut Dice::new(1));
    let written = open_with_lost_epoch(&mut harness, epochs.clone());
    assert_eq!(written, Some(epochs));

    // After a kill, a log start may be in the page cache alone.
    harness.trim(1).unwrap();
    harness.flush().unwrap();
    let sequence = harness.log().sync.lock().checkpoint.sequence;
    harness.restart();
    assert!(harness.log().sync.lock().checkpoint.sequence > sequence);
}

#[test]
fn startup_rewrites_a_stale_epoch_file_even_in_a_log_without_segments() {
    let mut harness = Harness::new();
    harness.crash(&mut Dice::new(1));
    let written = open_with_lost_epoch(&mut harness, EpochCache::default());
    assert!(harness.log().segments.list().is_empty());
    assert_eq!(written, Some(EpochCache::default()));
}

#[test]
fn a_small_amount_of_preallocated_space_in_the_active_segment_is_kept_across_a_restart() {
    let mut harness = Harness::with_flushed(1, 2, 100);
    let path = first_segment(&dir());
    let allocated = harness.disk.content(&path).unwrap().len();
    harness.reboot(1);
    assert!(harness.log().size_bytes() < allocated as u64);
    assert_eq!(harness.disk.content(&path).unwrap().len(), allocated);
    append_in_new_epoch(&mut harness).unwrap();
    harness.crash_and_recover(2, "after an append to the space that was kept");
}

pub(super) fn numbered(count: u32) -> Vec<PartitionMeta> {
    (0..count).map(testing::partition).collect()
}

/// Starts an engine whose logs must all open, unless their creation was cut off.
pub(super) fn start(disk: &SimDisk) -> Arc<Engine> {
    let engine = testing::start(disk);
    for opened in engine.open_logs(&|_| Some(options()), &|_| {}) {
        let is_unborn = crate::data_dir::session::is_unborn(disk, &opened.path);
        assert!(opened.result.is_ok() || is_unborn, "{opened:?}");
    }
    engine.begin_known_logs([]);
    engine
}

pub(super) fn create(engine: &Engine, metas: &[PartitionMeta]) -> Result<(), StorageError> {
    let wanted = metas.iter().map(|meta| (meta.clone(), options()));
    engine.create_logs(wanted.collect()).map(drop)
}

pub(super) fn write_one(log: &Log) -> Outcome {
    let epoch = log.latest_epoch().unwrap_or_default();
    log.append(&batch(1, 1, 1, 1), epoch, ms(1))?;
    log.sync()?;
    Ok(())
}

fn never_had(engine: &Engine, meta: &PartitionMeta) -> bool {
    engine.never_had_log(meta.topic_id, meta.partition)
}

/// Also if the process is killed at that step, and the power fails only after the next start.
#[test]
fn a_crash_at_any_step_of_log_creation_or_the_first_append_loses_no_synced_record() {
    let metas = numbered(3);
    at_every_step(24, |step, seed| {
        let disk = SimDisk::new();
        let mut engine = start(&disk);
        if seed < 12 {
            engine.allow_shared_checkpoints();
        }
        disk.sync_directories_separately();
        disk.lose_power_after(step);
        let is_created = create(&engine, &metas).is_ok();
        let write = |engine: &Engine, n: usize| {
            let log = engine.log(&metas[n]);
            log.is_some_and(|log| write_one(&log).is_ok())
        };
        let mut written = [write(&engine, 0), false, false];
        let is_whole = written[0];
        if seed % 2 == 0 {
            drop(engine);
            disk.restart();
            engine = start(&disk);
            written[1] = write(&engine, 1);
        }
        drop(engine);
        disk.crash(&mut Dice::new(seed * 1009 + step));
        let engine = start(&disk);
        for (meta, is_written) in metas.iter().zip(written) {
            let context = format!("step {step}, seed {seed}, {meta:?}");
            let log = engine.log(meta);
            assert_eq!(log.is_none(), never_had(&engine, meta), "{context}");
            assert!(log.is_some() || !(is_created || is_written), "{context}");
            let log = log.unwrap_or_else(|| engine.create_log(meta.clone(), options()).unwrap());
            assert!(log.end().get() >= u64::from(is_written), "{context}");
            write_one(&log).unwrap();
        }
        is_whole
    });
}

#[test]
fn a_log_with_an_incomplete_partition_toml_opens_with_its_records_and_gets_its_name_back() {
    let meta = testing::partition(12);
    let whole = crate::log::partition_meta::encode(&meta).into_bytes();
    let cut = (0..whole.len()).map(|length| whole[..length].to_vec());
    for incomplete in cut.chain([vec![0; whole.len()]]) {
        let disk = SimDisk::new();
        let engine = start(&disk);
        let log = engine.create_log(meta.clone(), options()).unwrap();
        write_one(&log).unwrap();
        let path = log.dir().join(crate::data_dir::layout::PARTITION_META);
        drop((log, engine));
        disk.crash(&mut Dice::new(1));
        disk.plant(&path, &incomplete);
        // Without only its last newline, the file still has the name.
        let first_name = if incomplete.len() == whole.len() - 1 {
            meta.topic.to_string()
        } else {
            meta.topic_id.to_string()
        };
        for name in [first_name, meta.topic.to_string()] {
            let engine = start(&disk);
            let log = engine.log(&meta).unwrap();
            assert_eq!((log.meta().topic.to_string(), log.end().get()), (name, 1));
            crate::name_topic(&log, &meta.topic).unwrap();
            drop((log, engine));
            disk.restart();
        }
    }
}

#[test]
fn opening_a_log_fails_if_the_fsynced_data_of_its_first_segment_was_lost() {
    let mut harness = Harness::with_flushed(1, 2, 100);
    harness.crash(&mut Dice::new(1));
    harness.disk.plant(&first_segment(&dir()), &[]);
    assert!(matches!(harness.open(), Err(OpenError::Damaged(_))));
}

/// The restart removes the file that the log was created with.
#[test]
fn resetting_a_new_log_to_an_offset_and_appending_to_it_is_crash_safe() {
    for at in [0, 7] {
        crash_at_every_operation(|harness| {
            harness.restart_at(at)?;
            append_in_new_epoch(harness)
        });
    }
}

#[test]
fn a_crash_during_log_deletion_leaves_each_log_intact_or_fully_deleted() {
    let metas = numbered(3);
    at_every_step(8, |step, seed| {
        let disk = SimDisk::new();
        let engine = start(&disk);
        create(&engine, &metas).unwrap();
        for log in engine.logs() {
            write_one(&log).unwrap();
        }
        let last = disk.operations() + step;
        disk.lose_power_at(last);
        let deleted = engine.delete_logs(&metas).unwrap_or_default();
        engine.run_pending();
        let is_whole = disk.operations() < last;
        drop(engine);
        disk.crash(&mut Dice::new(seed * 1009 + step));
        let engine = start(&disk);
        for (n, meta) in metas.iter().enumerate() {
            if let Some(log) = engine.log(meta) {
                assert!(!matches!(deleted.get(n), Some(Ok(()))), "step {step}");
                assert_eq!(log.end().get(), 1, "step {step}");
            }
        }
        engine.run_pending();
        let is_left = |path: &PathBuf| path.to_string_lossy().contains(".deleted");
        assert!(!disk.files().iter().any(is_left), "step {step}");
        is_whole
    });
}

/// Other files without it would look like a log that was lost.
#[test]
fn log_deletion_removes_the_partition_metadata_file_last() {
    let meta_file = dir().join(crate::data_dir::layout::PARTITION_META);
    for step in 0.. {
        let harness = Harness::new();
        let disk = &harness.disk;
        // The simulated disk lists files by name, so this one comes after it.
        disk.plant(&dir().join(crate::data_dir::layout::POISONED), &[]);
        disk.lose_power_after(step);
        let is_whole = crate::engine::deletion::remove_dir(disk, &dir()).is_ok();
        let mut left = disk.files();
        left.retain(|path| path.starts_with(dir()));
        if is_whole {
            assert!(left.is_empty(), "{left:?}");
            return;
        }
        let is_named = left.contains(&meta_file);
        assert!(left.is_empty() || is_named, "step {step}: {left:?}");
    }
}
