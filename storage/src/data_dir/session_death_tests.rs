//! When a start proves that the process of the last incarnation has ended.

use std::fs::File;
use std::sync::Arc;

use super::*;
use crate::io::sim_disk::{Dice, SimDisk};
use crate::testing::{partition, start};
use crate::{EngineOptions, LogOptions};

const EPOCH: BrokerEpoch = BrokerEpoch::new(7);

fn start_in(dir: &Path) -> Result<Arc<Engine>, OpenError> {
    Engine::open(dir, EngineOptions::default())
}

fn live(engine: Arc<Engine>) -> Arc<Engine> {
    engine.open_logs(&|_| Some(LogOptions::default()), &|_| {});
    engine.begin_life(EPOCH).unwrap();
    engine
}

#[test]
fn startup_knows_that_the_previous_broker_process_exited_if_the_machine_was_not_rebooted() {
    let disk = SimDisk::new();
    let first = start(&disk);
    assert_eq!(first.ended_incarnation(), None);
    assert_eq!(live(first).ended_incarnation(), None, "never its own");
    for _ in 0..3 {
        disk.restart();
        assert_eq!(start(&disk).ended_incarnation(), Some(EPOCH));
    }
}

#[test]
fn starting_on_a_copied_data_directory_does_not_report_the_original_process_as_dead() {
    let disk = SimDisk::new();
    let _running = live(start(&disk));
    let (beside, cloned) = (disk.copy(), disk.copy());
    beside.mount_elsewhere();
    cloned.crash(&mut Dice::new(1));
    for copy in [beside, cloned] {
        // A start passes the record on, and must not make it its own.
        for _ in 0..2 {
            let engine = start(&copy);
            assert_eq!(engine.ended_incarnation(), None);
            engine.open_logs(&|_| None, &|_| {});
            engine.session_evidence();
        }
    }
}

#[test]
fn startup_reports_the_previous_broker_process_as_dead_unless_the_data_directory_is_a_copy() {
    let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let running = live(start_in(dir.path()).unwrap());
    for name in [layout::LOCK, layout::IDENTITY, layout::BROKER_EPOCH] {
        std::fs::copy(dir.path().join(name), copy.path().join(name)).unwrap();
    }
    assert_eq!(start_in(copy.path()).unwrap().ended_incarnation(), None);
    drop(running);
    let again = start_in(dir.path()).unwrap();
    assert_eq!(again.ended_incarnation(), Some(EPOCH));
}

#[test]
fn removing_the_lock_file_lets_no_second_process_in() {
    let dir = tempfile::tempdir().unwrap();
    let _running = live(start_in(dir.path()).unwrap());
    std::fs::remove_file(dir.path().join(layout::LOCK)).unwrap();
    let error = start_in(dir.path()).unwrap_err();
    assert!(matches!(error, OpenError::Locked { .. }), "{error}");
}

#[test]
fn startup_does_not_assume_that_an_older_broker_process_exited_if_its_lock_file_was_deleted() {
    let dir = tempfile::tempdir().unwrap();
    drop(live(start_in(dir.path()).unwrap()));
    let lock = dir.path().join(layout::LOCK);
    let of_older_build = File::open(&lock).unwrap();
    of_older_build.try_lock().unwrap();
    let error = start_in(dir.path()).unwrap_err();
    assert!(matches!(error, OpenError::Locked { .. }), "{error}");
    std::fs::remove_file(&lock).unwrap();
    assert_eq!(start_in(dir.path()).unwrap().ended_incarnation(), None);
}

/// The metadata log is opened like this, so the report does not wait for the directories of the partitions.
#[test]
fn the_io_to_open_one_log_does_not_grow_with_the_number_of_logs() {
    let options = LogOptions::default();
    let operations_with = |logs| {
        let disk = SimDisk::new();
        let engine = live(start(&disk));
        let all = (0..logs).map(|n| (partition(n), options.clone()));
        engine.create_logs(all.collect()).unwrap();
        drop(engine);
        let before = disk.operations();
        let engine = start(&disk);
        let opened = engine.open_log(&partition(0), &options).unwrap();
        opened.result.unwrap();
        let operations = disk.operations() - before;
        assert!(engine.log(&partition(0)).is_some());
        assert!(engine.open_log(&partition(logs), &options).is_none());
        operations
    };
    assert_eq!(operations_with(2), operations_with(50));
}

#[test]
fn detecting_that_the_page_cache_survived_a_restart_needs_no_free_file_descriptor() {
    let disk = SimDisk::new();
    drop(live(start(&disk)));
    let engine = start(&disk);
    disk.set_out_of_descriptors(true);
    assert!(engine.kept_page_cache());
}

#[test]
fn open_log_returns_a_transient_error_when_out_of_file_descriptors() {
    let (disk, options) = (SimDisk::new(), LogOptions::default());
    let engine = live(start(&disk));
    engine.create_log(partition(0), options.clone()).unwrap();
    drop(engine);
    let engine = start(&disk);
    disk.set_out_of_descriptors(true);
    let opened = engine.open_log(&partition(0), &options).unwrap();
    assert!(opened.result.unwrap_err().is_transient());
}
