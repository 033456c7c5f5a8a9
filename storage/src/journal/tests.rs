//! The journal's rules, one by one. `model_tests` lets the power fail at each step.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_protocol::ids::{LeaderEpoch, Offset};

use super::fence::Fence;
use super::keep::bytes_to_begin;
use super::*;
use crate::Work;
use crate::data_dir::layout;
use crate::io::disk::{Disk, FsDisk};
use crate::io::sim_disk::{Dice, SimDisk};
use crate::io::small_file;
use crate::testing::{self, create, first_segment, meta, ms, one_record, open_only_log, partition};

const RING_BYTES: u64 = 64 << 10;

fn append(log: &Log, value_bytes: usize) {
    let batch = one_record(1, None, Some(&vec![b'v'; value_bytes]));
    log.append(&batch, LeaderEpoch::new(1), ms(2)).unwrap();
}

fn commit_one(engine: &Engine, log: &Log, value_bytes: usize) {
    append(log, value_bytes);
    log.request_durable();
    engine.run_pending();
    assert_eq!(log.durable_end(), log.end());
}

/// Creates a log with one synced record, and begins a journal if the file system suits one.
fn begin(engine: &Engine) -> Arc<Log> {
    engine.allow_compaction().unwrap();
    engine.replay_journal().unwrap();
    let log = create(engine, meta());
    engine.keep_journal(Some(RING_BYTES)).unwrap();
    assert!(!engine.stats().journal_is_running, "nobody has missed it");
    commit_one(engine, &log, 10);
    engine.keep_journal(Some(RING_BYTES)).unwrap();
    log
}

#[test]
fn a_journal_is_created_only_if_it_would_save_enough_fsyncs_and_fits_on_the_disk() {
    const MIB: u64 = 1 << 20;
    for (configured, bytes_max, misses, expected) in [
        (64 * MIB, u64::MAX, 63, None),
        (64 * MIB, u64::MAX, 64, Some(64 * MIB)),
        (64 * MIB, MIB + 4095, 16, Some(MIB)),
        (64 * MIB, (64 << 10) - 1, 1024, None),
        (32 << 10, u64::MAX, 0, Some(32 << 10)),
        (0, u64::MAX, 1024, None),
    ] {
        assert_eq!(bytes_to_begin(configured, bytes_max, misses), expected);
    }
}

#[test]
fn the_file_that_invalidates_old_journal_entries_encodes_to_the_expected_bytes() {
    let fence = Fence {
        id: [7; 16],
        position: 0x1000,
    };
    let mut payload = vec![7u8; 16];
    payload.extend_from_slice(&[0, 0x10, 0, 0, 0, 0, 0, 0]);
    let bytes = small_file::wrap(*b"HWjf", 1, &payload);
    assert_eq!(fence.encode(), bytes);
    assert_eq!(Fence::decode(&bytes), Ok(fence));
}

#[test]
fn one_journal_sync_makes_appends_to_many_logs_survive_a_crash() {
    let disk = SimDisk::new();
    let engine = testing::start(&disk);
    let mut logs = vec![begin(&engine)];
    for number in 1..5 {
        let log = create(&engine, partition(number));
        commit_one(&engine, &log, 10);
        logs.push(log);
    }
    let before = disk.syncs();
    for log in &logs {
        append(log, 100);
        log.request_durable();
    }
    engine.run_pending();
    assert_eq!(disk.syncs() - before, 1);
    for log in &logs {
        assert_eq!(
            (log.offsets.synced().get(), log.durable_end().get()),
            (1, 2)
        );
    }
    let mut restored_bytes = 0;
    for seed in 0..8 {
        let copy = disk.copy();
        copy.crash(&mut Dice::new(seed));
        let engine = testing::start(&copy);
        assert!(exists(&copy, engine.dir()));
        assert_eq!(open_only_log(&engine).unwrap().0.end().get(), 2);
        assert_eq!(engine.logs().len(), 5);
        assert!(engine.logs().iter().all(|log| log.end().get() == 2));
        assert!(!exists(&copy, engine.dir()));
        restored_bytes += engine.stats().journal_restored_bytes;
    }
    assert!(restored_bytes > 0);
}

#[test]
fn logs_written_at_the_same_time_fsync_their_segments_at_different_times() {
    let engine = testing::start(&SimDisk::new());
    let mut logs = vec![begin(&engine)];
    for number in 1..4 {
        logs.push(create(&engine, partition(number)));
        commit_one(&engine, logs.last().unwrap(), 10);
    }
    for log in &logs {
        append(log, 10);
        log.request_durable();
    }
    let (mover, mut counts) = (create(&engine, partition(4)), Vec::new());
    for _ in 0..RING_BYTES / block::PAGE_BYTES {
        commit_one(&engine, &mover, 10);
        counts.push(
            logs.iter()
                .filter(|log| log.offsets.synced() == log.end())
                .count(),
        );
    }
    counts.dedup();
    assert_eq!(counts, [0, 1, 2, 3, 4]);
    assert_eq!(engine.stats().journal_overflows, 0);
}

#[test]
fn a_commit_to_a_nearly_full_journal_writes_an_extra_page_only_to_reclaim_space() {
    let engine = testing::start(&SimDisk::new());
    let mut logs = vec![begin(&engine)];
    for number in 1..13 {
        let log = create(&engine, partition(number));
        commit_one(&engine, &log, 10);
        logs.push(log);
    }
    // Runs no direct sync, so the pins stay.
    let pages_of_commit = |log: &Log| {
        let before = engine.stats().journal_bytes;
        append(log, 10);
        log.request_durable();
        assert!(commit(&engine.shared));
        assert_eq!(log.durable_end(), log.end());
        (engine.stats().journal_bytes - before) / block::PAGE_BYTES
    };
    for log in &logs {
        assert_eq!(pages_of_commit(log), 1);
    }
    for (released, pages) in [(&logs[..1], 1), (&logs[1..3], 2)] {
        for log in released {
            log.flush().unwrap();
        }
        assert_eq!(pages_of_commit(&released[0]), pages);
    }
}

#[test]
fn a_disabled_journal_is_removed_after_its_logs_are_synced() {
    let disk = SimDisk::new();
    let engine = testing::start(&disk);
    let log = begin(&engine);
    commit_one(&engine, &log, 10);
    engine.keep_journal(None).unwrap();
    assert!(!engine.stats().journal_is_running && exists(&disk, engine.dir()));
    engine.run_pending();
    assert_eq!(log.offsets.synced(), log.end());
    engine.keep_journal(None).unwrap();
    assert!(!exists(&disk, engine.dir()));
    assert!(disk.content(&engine.dir().join(layout::JOURNAL)).is_err());
}

#[test]
fn replay_skips_old_journal_entries_of_a_log_that_was_recreated_during_startup() {
    let disk = SimDisk::new();
    let engine = testing::start(&disk);
    let log = begin(&engine);
    commit_one(&engine, &log, 20);
    engine.delete_log(&meta()).unwrap();
    drop((log, engine));
    disk.restart();
    let engine = testing::start(&disk);
    let log = create(&engine, meta());
    commit_one(&engine, &log, 500);
    let before = disk.content(&first_segment(log.dir())).unwrap();
    engine.replay_journal().unwrap();
    assert_eq!(disk.content(&first_segment(log.dir())).unwrap(), before);
}

#[test]
fn nested_group_commit_scopes_end_only_when_the_outermost_scope_is_dropped() {
    let engine = testing::start(&SimDisk::new());
    let (outer, inner) = (engine.gather(), engine.gather());
    drop(inner);
    assert_eq!(GATHERS_FOR.get(), engine.shared.journal.address());
    let inner = engine.gather();
    drop(outer);
    drop(inner);
    assert_eq!(GATHERS_FOR.get(), 0);
}

#[test]
fn the_appending_thread_fsyncs_the_journal_itself_unless_the_journal_is_slow_or_busy() {
    let engine = testing::start(&SimDisk::new());
    let log = begin(&engine);
    let commits = || {
        let gathering = engine.gather();
        append(&log, 10);
        log.request_durable();
        gathering.commit();
        log.durable_end() == log.end()
    };
    assert!(commits());
    let mut ring = engine.shared.journal.ring.lock();
    assert!(!commits(), "another commit fills its block");
    ring.as_mut().unwrap().is_slow = true;
    drop(ring);
    assert!(commit(&engine.shared) && commits(), "a quick commit counts");
    engine.shared.journal.ring.lock().as_mut().unwrap().is_slow = true;
    assert!(!commits());
    assert!(commit(&engine.shared));
    assert_eq!(log.durable_end(), log.end());
}

#[test]
fn the_storage_engine_asks_once_for_a_write_ahead_journal_after_many_fsyncs() {
    let engine = testing::start(&SimDisk::new());
    let (announce, announced) = std::sync::mpsc::channel();
    engine.on_journal_demand(Box::new(move || announce.send(()).unwrap()));
    let log = create(&engine, meta());
    for misses in 1..=2 * keep::MISSES_MAX {
        commit_one(&engine, &log, 10);
        assert_eq!(announced.try_recv().is_ok(), misses == keep::MISSES_MAX);
    }
}

#[test]
fn the_zeros_of_a_new_journal_spare_the_blocks_that_it_has_committed() {
    // The last write of zeros is shorter than the others.
    const BYTES: u64 = (2 << 20) + 3 * block::PAGE_BYTES;
    let disk = SimDisk::new();
    let engine = testing::start(&disk);
    engine.allow_compaction().unwrap();
    engine.replay_journal().unwrap();
    let log = create(&engine, meta());
    (0..keep::MISSES_MAX).for_each(|_| commit_one(&engine, &log, 10));
    engine.keep_journal(Some(BYTES)).unwrap();
    let zeros = engine.disk_stats().of(Work::WriteBack).bytes;
    assert_eq!(zeros, BYTES - block::PAGE_BYTES);
    append(&log, 10);
    log.request_durable();
    let before = disk.operations();
    assert!(commit(&engine.shared));
    assert_eq!(disk.operations() - before, 2, "one write and one sync");
    assert_eq!(log.end().records_since(log.offsets.synced()), 1);
    engine.write_zeros_ahead(BYTES).unwrap();
    // The next commit makes the zeros durable.
    append(&log, 10);
    log.request_durable();
    assert!(commit(&engine.shared));
    let copy = disk.copy();
    copy.crash(&mut Dice::new(1));
    let journal = copy.content(&engine.dir().join(layout::JOURNAL));
    assert_eq!(journal.unwrap().len() as u64, BYTES);
    let engine = testing::start(&copy);
    assert_eq!(open_only_log(&engine).unwrap().0.end(), log.end());
    assert!(!engine.stats().journal_was_damaged);
}

/// Space that is allocated and has never been written counts as a hole.
#[test]
fn a_new_journal_has_no_unwritten_space_on_a_supported_real_file_system() {
    let dir = tempfile::tempdir().unwrap();
    let engine = testing::start_in(dir.path());
    begin(&engine);
    if FsDisk.suits_journal(dir.path()) {
        let file = std::fs::File::open(dir.path().join(layout::JOURNAL)).unwrap();
        let first_hole = rustix::fs::seek(&file, rustix::fs::SeekFrom::Hole(0));
        assert_eq!(first_hole.unwrap(), RING_BYTES);
    }
}

#[test]
fn the_write_back_waits_longer_for_more_logs_and_a_slower_disk_but_within_bounds() {
    let after_ms =
        |logs: usize, micros: u64| ring::write_back_ms(logs, Duration::from_micros(micros));
    for (logs, micros) in [(0, 1000), (1, 4000), (100_000, 0)] {
        assert_eq!(after_ms(logs, micros), CHECKPOINT_INTERVAL_MS);
    }
    let usual = after_ms(100, 1000);
    assert!(usual > CHECKPOINT_INTERVAL_MS, "{usual}");
    assert_eq!([after_ms(200, 1000), after_ms(100, 2000)], [2 * usual; 2]);
    let longest = after_ms(10_000, 1000);
    assert!(longest <= 10_000, "{longest}");
    assert_eq!(after_ms(usize::MAX, 3_600_000_000), longest);
}

/// `data-dir` of version 4, which names the journal below.
const STORED_IDENTITY: &str = "
    48576964 0400 0000 3c000000 02020202020202020202020202020202 03030303030303030303030303030303
    0100000000000000 07070707070707070707070707070707 00000000 6b3747c2";

/// The first pages of a journal of eight, without their padding. The last block was written while the one before was in flight.
const STORED_BLOCKS: [&str; 4] = [
    "48576a62 00000000 07070707070707070707070707070707 0000000000000000 0000000000000000
     0080000000000000 00000000 02d563bf",
    "48576a62 28000000 07070707070707070707070707070707 0010000000000000 0010000000000000
     0080000000000000 07fb9046 4f6dead5
     01010101010101010101010101010101 00000000 0000000000000000 00000000 04000000 6f6e6520",
    "48576a62 28000000 07070707070707070707070707070707 0020000000000000 0010000000000000
     0080000000000000 9360962b 310b4a91
     01010101010101010101010101010101 00000000 0000000000000000 04000000 04000000 74776f20",
    "48576a6f 29000000 07070707070707070707070707070707 0030000000000000 0010000000000000
     08000000 01000000 d64fbc9a 251d527d
     01010101010101010101010101010101 00000000 0000000000000000 08000000 05000000 7468726565",
];

fn from_hex(text: &str) -> Vec<u8> {
    let digits: String = text.split_whitespace().collect();
    let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// Never change these bytes: data directories have such files.
#[test]
fn a_stored_journal_with_an_overlapping_block_is_replayed() {
    let dir = Path::new("/data");
    let segment = first_segment(&dir.join(meta().dir_name()));
    for (lost_page, expected, is_damage) in [
        (None, "one two three", false),
        (Some(3), "one two .....", false),
        (Some(2), "one .........", false),
        (Some(1), "....two three", true),
    ] {
        let mut file = vec![0u8; 8 * 4096];
        for (page, bytes) in STORED_BLOCKS.map(from_hex).iter().enumerate() {
            if lost_page != Some(page) {
                file[page * 4096..][..bytes.len()].copy_from_slice(bytes);
            }
        }
        let disk = SimDisk::new();
        disk.plant(&dir.join(layout::IDENTITY), &from_hex(STORED_IDENTITY));
        disk.plant(&dir.join(layout::JOURNAL), &file);
        disk.plant(&segment, b".............");
        let replayed = replay(&disk, dir).unwrap().unwrap();
        assert!(replayed.failures.is_empty(), "{replayed:?}");
        assert_eq!(replayed.damage.is_some(), is_damage, "{expected}");
        assert_eq!(disk.content(&segment).unwrap(), expected.as_bytes());
    }
}

/// Direct I/O refuses buffers that are not aligned, which no simulated disk does.
#[test]
fn the_journal_wraps_around_and_replays_on_a_supported_real_file_system() {
    let dir = tempfile::tempdir().unwrap();
    let engine = testing::start_in(dir.path());
    let log = begin(&engine);
    for _ in 0..10 {
        commit_one(&engine, &log, 5000);
    }
    let (stats, is_suitable) = (engine.stats(), FsDisk.suits_journal(dir.path()));
    assert_eq!(stats.journal_is_running, is_suitable);
    assert_eq!(stats.journal_bytes > RING_BYTES, is_suitable);
    drop((log, engine));
    let replayed = replay(&FsDisk, dir.path()).unwrap();
    let found = replayed.map(|one| (one.logs, one.restored_bytes, one.damage));
    assert_eq!(found, is_suitable.then_some((1, 0, None)));
    let engine = testing::start_in(dir.path());
    assert_eq!(open_only_log(&engine).unwrap().0.end(), Offset::new(11));
    assert!(!dir.path().join(layout::JOURNAL).exists());
}

fn request_deferrably(engine: &Engine, log: &Log) {
    let gathering = engine.gather();
    append(log, 10);
    log.request_durable();
    gathering.allow_commit_delay();
}

/// Whether the condition holds before a generous deadline.
fn comes_true(condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + Duration::from_secs(10);
    while Instant::now() < deadline {
        if condition() {
            return true;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    false
}

/// Checks that a crowd makes the journal's thread linger, that `event` ends the linger, and that one commit serves all.
fn assert_ends_linger(event: impl FnOnce(&Engine, &Log)) {
    let options = EngineOptions {
        journal_linger_max: Duration::from_secs(3600),
        ..testing::simulated(&SimDisk::new())
    };
    let engine = Engine::open(Path::new("/data"), options).unwrap();
    let log = begin(&engine);
    for _ in 0..20 {
        request_deferrably(&engine, &log);
    }
    let shared = Arc::clone(&engine.shared);
    let thread = std::thread::spawn(move || shared.journal.requests.wait() && commit(&shared));
    assert!(comes_true(|| engine.shared.journal.requests.is_lingering()));
    request_deferrably(&engine, &log);
    assert_eq!(log.durable_end(), Offset::new(1));
    event(&engine, &log);
    assert!(comes_true(|| thread.is_finished()));
    assert!(thread.join().unwrap());
    assert_eq!(log.durable_end(), log.end());
    assert_eq!(engine.stats().journal_commits, 1);
}

#[test]
fn an_urgent_request_ends_a_linger_even_if_its_log_is_queued_already() {
    assert_ends_linger(|_, log| log.request_durable());
    assert_ends_linger(|engine, log| {
        let gathering = engine.gather();
        // Only the outermost gathering can allow a linger.
        request_deferrably(engine, log);
        assert!(!gathering.has_requests());
    });
}

#[test]
fn a_lingering_journal_commits_its_requests_when_it_is_stopped() {
    assert_ends_linger(|engine, _| engine.shared.journal.requests.stop(false));
}

#[test]
fn the_last_requests_of_a_crowd_are_committed_without_a_further_request() {
    let engine = testing::start(&SimDisk::new());
    let log = begin(&engine);
    for _ in 0..20 {
        request_deferrably(&engine, &log);
    }
    assert!(engine.shared.journal.requests.wait());
    assert!(commit(&engine.shared));
    assert_eq!(log.durable_end(), log.end());
}

#[test]
fn every_append_of_a_leader_releases_followers_unless_it_may_wait_for_a_commit() {
    let engine = testing::start(&SimDisk::new());
    let log = begin(&engine);
    let releases = |event: &dyn Fn()| {
        request_deferrably(&engine, &log);
        event();
        !engine.shared.journal.followers.has_streak()
    };
    // A follower requests a commit without an append as the leader.
    assert!(!releases(&|| log.request_durable()));
    assert!(releases(&|| append(&log, 10)));
    assert!(releases(&|| {
        let _gathering = engine.gather();
        append(&log, 10);
    }));
}
