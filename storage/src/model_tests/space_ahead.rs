//! Space that is allocated ahead: its limit, and its return.

use highwater_protocol::ids::TopicName;

use super::machine::Machine;
use super::*;
use crate::engine::preallocation;

const MIB: u64 = 1 << 20;

fn append(log: &Log, bytes: usize) -> Result<Appended, AppendError> {
    let value = vec![7; bytes];
    let batch = testing::one_record(0, None, Some(&value));
    log.append(&batch, LeaderEpoch::new(1), ms(0))
}

/// Creates logs with one record each.
fn fill(engine: &Engine, logs: u32, bytes: usize) {
    for number in 0..logs {
        let log = testing::create(engine, testing::partition(number));
        append(&log, bytes).unwrap();
        log.prepare();
    }
}

/// The bytes of the segments and prepared files after the last page with batches.
fn ahead(engine: &Engine) -> u64 {
    let (disk, page) = (engine.disk(), crate::io::map::page_bytes() as u64);
    let mut ahead = 0;
    for log in engine.logs() {
        let mut bytes = 0u64;
        for name in disk.names_in(log.dir()).unwrap() {
            if name.ends_with(".log") || name.ends_with(".next") {
                bytes += disk.file_bytes(&log.dir().join(name)).unwrap();
            }
        }
        ahead += bytes.saturating_sub(log.size_bytes().next_multiple_of(page));
    }
    ahead
}

#[test]
fn all_logs_together_allocate_at_most_a_sixteenth_of_the_space_ahead() {
    for (logs, bytes) in [(3, 1_000_000), (200, 100)] {
        let engine = testing::start(&SimDisk::new());
        preallocation::fit_to_space(&engine, 16 * MIB);
        fill(&engine, logs, bytes);
        assert!((1..=MIB).contains(&ahead(&engine)), "{logs} logs");
        assert!(preallocation::fit_to_space(&engine, MIB));
        assert!(ahead(&engine) <= MIB / 16, "{logs} logs");
        assert!(
            !preallocation::fit_to_space(&engine, MIB),
            "nothing is cut twice"
        );
    }
}

#[test]
fn a_roomy_disk_does_not_shorten_the_steps_of_allocation() {
    let [unlimited, roomy] = [u64::MAX, 1024 * MIB].map(|space| {
        let engine = testing::start(&SimDisk::new());
        preallocation::fit_to_space(&engine, space);
        fill(&engine, 3, 1_000_000);
        assert!(!preallocation::fit_to_space(&engine, space));
        ahead(&engine)
    });
    assert_eq!(roomy, unlimited);
}

#[test]
fn an_append_on_a_full_disk_gets_the_space_that_other_logs_hold_ahead() {
    let disk = SimDisk::new();
    let engine = testing::start(&disk);
    fill(&engine, 4, 500_000);
    disk.set_capacity(Some(disk.used_bytes()));
    let log = engine.log(&meta()).unwrap();
    append(&log, 1_500_000).unwrap();
    assert_eq!(engine.stats().disk_full_refusals, 0);
    append(&log, 1_500_000).unwrap_err();
    assert_eq!((engine.stats().disk_full_refusals, ahead(&engine)), (1, 0));
}

#[test]
fn a_mapped_segment_and_a_prepared_one_take_appends_after_their_space_was_given_back() {
    let dir = tempfile::tempdir().unwrap();
    let engine = testing::start_in(dir.path());
    let options = LogOptions {
        segment_bytes: MIB,
        ..LogOptions::default()
    };
    let log = engine.create_log(meta(), options).unwrap();
    append(&log, 900_000).unwrap();
    log.prepare();
    let read = log.read(Offset::ZERO, log.end(), usize::MAX).unwrap();
    let copy = read.records.to_vec();
    assert!(ahead(&engine) > MIB);
    preallocation::fit_to_space(&engine, 0);
    assert_eq!(ahead(&engine), 0);
    for _ in 0..200 {
        append(&log, 1000).unwrap();
        log.prepare();
    }
    assert!(read.records == copy);
    assert_eq!(log.segment_count(), 2);
    drop((read, log, engine));
    let engine = testing::start_in(dir.path());
    let (log, _) = testing::open_only_log(&engine).unwrap();
    assert_eq!(log.end().get(), 201);
}

#[test]
fn the_zeros_that_a_start_has_kept_are_given_back_without_an_append() {
    let disk = SimDisk::new();
    fill(&testing::start(&disk), 1, 100);
    disk.restart();
    let engine = testing::start(&disk);
    let (log, _) = testing::open_only_log(&engine).unwrap();
    assert!(ahead(&engine) > 0);
    preallocation::fit_to_space(&engine, 0);
    assert_eq!(ahead(&engine), 0);
    assert_eq!(append(&log, 100).unwrap().end_offset.get(), 2);
}

#[test]
fn the_metadata_log_keeps_its_space_when_all_others_give_theirs_back() {
    let disk = SimDisk::new();
    let engine = testing::start(&disk);
    fill(&engine, 1, 100);
    let meta = PartitionMeta {
        topic: TopicName::new("__metadata").unwrap(),
        ..testing::partition(1)
    };
    let log = testing::create(&engine, meta);
    append(&log, 100).unwrap();
    assert!(preallocation::fit_to_space(&engine, 0));
    disk.set_capacity(Some(0));
    append(&log, 60_000).unwrap();
}

#[test]
fn a_journal_that_has_become_too_large_for_the_space_ends_without_a_loss() {
    let mut machine = Machine::new(2);
    preallocation::fit_to_space(machine.engine(), 8 * RING_BYTES);
    assert!(machine.has_journal());
    assert!(preallocation::fit_to_space(
        machine.engine(),
        7 * RING_BYTES
    ));
    assert!(!machine.has_journal());
    machine.survives(8, "without the journal");
}

/// `survives` replays the journal on a full disk.
#[test]
fn the_journal_does_not_rely_on_space_that_was_given_back() {
    for is_during_sync in [false, true] {
        let mut machine = Machine::new(1);
        let log = Arc::clone(machine.log(0));
        let give_back = move || preallocation::take_back_all(&log, &mut log.writer.lock());
        if is_during_sync {
            machine.disk.before_sync(give_back);
            machine.logs[0].flush().unwrap();
        } else {
            give_back();
        }
        for _ in 0..5 {
            machine.write(&[0], 1000).unwrap();
            machine.survives(16, "after space was given back");
        }
    }
}

#[test]
fn the_size_of_a_log_on_disk_covers_the_blocks_of_all_its_files() {
    for batches in [1, 40] {
        let harness = Harness::with_flushed(batches, 2, 700);
        harness.engine().run_pending();
        preallocation::fit_to_space(harness.engine(), 0);
        let mut files = harness.disk.files();
        files.retain(|path| path.starts_with(dir()));
        let sizes = files
            .iter()
            .map(|path| harness.disk.content(path).unwrap().len() as u64);
        let blocks: u64 = sizes.map(|bytes| bytes.next_multiple_of(4096)).sum();
        let counted = harness.log().disk_bytes();
        assert!(
            (blocks..=2 * blocks).contains(&counted),
            "{counted} for {blocks}"
        );
    }
}
