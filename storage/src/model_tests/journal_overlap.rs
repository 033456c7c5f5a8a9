//! Several commits of the journal in flight. An engine without threads uses all its commit slots, so a commit overlaps those that a
//! test holds just before their syncs.
//!
//! - J5 commits count in the order of their blocks, and replay ends at the first block in flight that is not whole

use std::sync::mpsc;
use std::thread::JoinHandle;

use super::journal_races::PAUSE;
use super::machine::{Machine, PAGE, journal_path};
use super::*;
use crate::data_dir::layout;
use crate::journal;
use crate::testing::{DEADLINE, until};

/// Like [`Machine::new`], with a journal whose commits may overlap. Each log ends at offset 2, and the next block takes page 2.
fn overlapping(logs: usize) -> Machine {
    let mut machine = Machine::without_journal(logs);
    machine.engine().allow_overlapping_commits();
    machine.keep_journal(true).unwrap();
    let all: Vec<_> = (0..logs).collect();
    machine.write(&all, 200).unwrap();
    assert_eq!(machine.engine().stats().journal_commits, 1);
    machine
}

fn commit_on_thread(machine: &Machine) -> JoinHandle<bool> {
    let shared = Arc::clone(&machine.engine().shared);
    std::thread::spawn(move || journal::commit(&shared))
}

fn finish(commit: JoinHandle<bool>) {
    until("the commit ends", || commit.is_finished());
    assert!(commit.join().unwrap());
}

/// A commit that has written its block, and has not synced it. It also goes on when this is dropped, so that a failing test ends.
struct Held {
    go_on: mpsc::Sender<()>,
    commit: JoinHandle<bool>,
}

impl Held {
    /// Appends a batch to each of these logs, and begins their commit.
    fn new(machine: &mut Machine, logs: &[usize], bytes: usize) -> Self {
        machine.request(logs, bytes).unwrap();
        let (arrive, arrived) = mpsc::channel::<()>();
        let (go_on, may_go_on) = mpsc::channel::<()>();
        machine.disk.before_sync(move || {
            arrive.send(()).unwrap();
            let _ = may_go_on.recv_timeout(2 * DEADLINE);
        });
        let commit = commit_on_thread(machine);
        let has_arrived = arrived.recv_timeout(DEADLINE).is_ok();
        assert!(has_arrived, "the commit writes its block");
        Self { go_on, commit }
    }

    /// Returns when the block is synced, or its sync has failed. The commit may still wait for others.
    fn sync(self, disk: &SimDisk) -> JoinHandle<bool> {
        let before = disk.syncs();
        self.go_on.send(()).unwrap();
        until("the sync", || disk.syncs() > before);
        self.commit
    }

    fn land(self) {
        self.go_on.send(()).unwrap();
        finish(self.commit);
    }
}

/// Makes two more batches of log 0 durable, with blocks that are in flight together.
fn commit_two_at_once(machine: &mut Machine) {
    let earlier = Held::new(machine, &[0], 200);
    let later = Held::new(machine, &[0], 200);
    earlier.land();
    later.land();
    machine.logs[0].on_committed().unwrap();
}

fn durable_ends(machine: &Machine) -> Vec<u64> {
    let logs = machine.logs.iter().map(Harness::log);
    logs.map(|log| log.durable_end().get()).collect()
}

// ---- order ----

#[test]
fn a_journal_commit_makes_nothing_durable_before_the_earlier_ones_have_landed() {
    let mut machine = overlapping(2);
    let earlier = Held::new(&mut machine, &[0], 200);
    let later = Held::new(&mut machine, &[0, 1], 200).sync(&machine.disk);
    std::thread::sleep(PAUSE);
    assert_eq!(durable_ends(&machine), [2, 2]);
    earlier.land();
    finish(later);
    assert_eq!(durable_ends(&machine), [4, 3]);
    assert_eq!(machine.engine().stats().journal_commits, 3);
    assert!(machine.survives(16, "both have landed") > 0);
}

#[test]
fn a_journal_commit_does_not_wait_for_a_later_one_or_cover_its_records() {
    let mut machine = overlapping(1);
    let earlier = Held::new(&mut machine, &[0], 200);
    let later = Held::new(&mut machine, &[0], 200);
    // The bytes of this request are in flight already.
    machine.log(0).request_durable();
    finish(commit_on_thread(&machine));
    assert_eq!(durable_ends(&machine), [2]);
    earlier.land();
    assert_eq!(durable_ends(&machine), [3]);
    machine.survives(8, "one has landed");
    later.land();
    assert_eq!(durable_ends(&machine), [4]);
}

#[test]
fn an_appending_thread_does_not_commit_beside_a_journal_commit_in_flight() {
    let mut machine = overlapping(1);
    let engine = Arc::clone(machine.engine());
    let held = Held::new(&mut machine, &[0], 200);
    let gathering = engine.gather();
    machine.request(&[0], 200).unwrap();
    let before = machine.disk.operations();
    gathering.commit();
    assert_eq!(machine.disk.operations(), before);
    held.land();
    engine.run_pending();
    machine.logs[0].on_committed().unwrap();
}

#[test]
fn a_truncation_waits_for_all_journal_commits_in_flight() {
    let mut machine = overlapping(1);
    let flights = [(); 2].map(|()| Held::new(&mut machine, &[0], 200));
    let harness = &mut machine.logs[0];
    std::thread::scope(move |scope| {
        let truncation = scope.spawn(move || harness.truncate(1).unwrap());
        for (n, held) in flights.into_iter().enumerate() {
            std::thread::sleep(PAUSE);
            assert!(!truncation.is_finished(), "it overtakes commit {n}");
            held.land();
        }
    });
    assert_eq!(durable_ends(&machine), [1]);
    machine.refill(0).unwrap();
    machine.survives(8, "truncated");
}

// ---- failing syncs ----

/// Checks that neither commit has counted, and that direct syncs take their place.
fn assert_synced_directly(machine: &mut Machine) {
    assert_eq!(durable_ends(machine), [2, 2]);
    let stats = machine.engine().stats();
    assert!(!stats.journal_is_running);
    assert_eq!((stats.journal_commits, stats.sync_failures), (1, 1));
    machine.survives(8, "before the direct syncs");
    machine.engine().run_pending();
    for harness in &mut machine.logs {
        harness.on_committed().unwrap();
        assert_eq!(harness.log().offsets.synced().get(), 3);
    }
    machine.survives(8, "after the direct syncs");
}

#[test]
fn a_journal_commit_that_is_synced_fails_with_an_earlier_one() {
    let mut machine = overlapping(2);
    let earlier = Held::new(&mut machine, &[0], 200);
    let later = Held::new(&mut machine, &[1], 200).sync(&machine.disk);
    machine.disk.fail_sync_after(0);
    earlier.land();
    finish(later);
    assert_synced_directly(&mut machine);
}

/// The sync that has failed may have covered the pages of both.
#[test]
fn a_journal_commit_in_flight_does_not_count_after_a_later_one_has_failed() {
    let mut machine = overlapping(2);
    let earlier = Held::new(&mut machine, &[0], 200);
    let later = Held::new(&mut machine, &[1], 200);
    machine.disk.fail_sync_after(0);
    later.land();
    earlier.land();
    assert_synced_directly(&mut machine);
}

// ---- power loss and damage ----

#[test]
fn a_power_loss_may_leave_any_pages_of_the_journal_blocks_in_flight() {
    let mut machine = overlapping(1);
    let synced = machine.disk.content(&journal_path()).unwrap();
    let mut flights = vec![Held::new(&mut machine, &[0], 200)];
    // A set has a bit for each page from page 2 on. These are the sets with all pages of the first one, two and three blocks.
    let whole_sets = [0b1u64, 0b111, 0b1111];
    for (bytes, all) in [(4200, whole_sets[1]), (200, whole_sets[2])] {
        flights.push(Held::new(&mut machine, &[0], bytes));
        let written = machine.disk.content(&journal_path()).unwrap();
        for set in 0..=all {
            let mut ring = synced.clone();
            for page in (2..6usize).filter(|page| set & (1u64 << (*page - 2)) != 0) {
                ring[page * PAGE..][..PAGE].copy_from_slice(&written[page * PAGE..][..PAGE]);
            }
            let whole_blocks = whole_sets.map(|pages| u64::from(set & pages == pages));
            let least_end = 2 + whole_blocks.iter().sum::<u64>();
            // The seed decides which pages the segment keeps.
            for seed in 4 * set..4 * set + 4 {
                let context = format!("pages {set:b} of {all:b}, seed {seed}");
                let mut next = machine.after(Some(seed));
                next.disk.plant(&journal_path(), &ring);
                next.recover_whole(&context);
                assert!(next.log(0).end().get() >= least_end, "{context}");
            }
        }
    }
    for held in flights {
        held.land();
    }
    assert_eq!(durable_ends(&machine), [5]);
}

/// Whether a start reports damage if this page of the journal has a wrong byte: in its header, and in its entry. The page has the
/// offset of its own number.
fn reports_damage(machine: &mut Machine, page: usize) -> [bool; 2] {
    [24, 150].map(|byte: usize| {
        let at = page * PAGE + byte;
        let mut next = machine.after(Some(at as u64));
        next.disk.corrupt(&journal_path(), at, 0x10).unwrap();
        next.logs[0].model.durable = page as u64;
        next.recover(&format!("byte {byte} of page {page}"));
        next.engine().stats().journal_was_damaged
    })
}

#[test]
fn damage_to_a_journal_block_is_reported_if_a_later_header_proves_that_it_was_synced() {
    let mut machine = overlapping(1);
    let first = Held::new(&mut machine, &[0], 200);
    let second = Held::new(&mut machine, &[0], 200);
    first.land();
    let third = Held::new(&mut machine, &[0], 200);
    second.land();
    third.land();
    assert_eq!(overlapping_pages(&machine), [3, 4]);
    for (page, is_damage) in [(1, true), (2, true), (3, false), (4, false)] {
        let reported = reports_damage(&mut machine, page);
        assert_eq!(reported, [is_damage; 2], "page {page}");
    }
}

#[test]
fn an_idle_journal_gets_one_empty_block_that_proves_its_last_blocks_synced() {
    let mut machine = overlapping(1);
    commit_two_at_once(&mut machine);
    assert_eq!(reports_damage(&mut machine, 2), [false; 2]);
    let written = [(); 4].map(|()| {
        let before = machine.engine().stats().journal_bytes;
        machine.keep_journal(true).unwrap();
        machine.engine().stats().journal_bytes - before
    });
    assert_eq!(written, [0, PAGE as u64, 0, 0]);
    assert_eq!(machine.engine().stats().journal_commits, 3);
    for page in [2, 3] {
        assert_eq!(reports_damage(&mut machine, page), [true; 2], "page {page}");
    }
    assert!(machine.survives(16, "after the empty block") > 0);
}

// ---- older builds ----

/// The version in the envelope of `data-dir`.
fn directory_version(machine: &Machine) -> u16 {
    let path = Path::new("/data").join(layout::IDENTITY);
    let bytes = machine.disk.content(&path).unwrap();
    u16::from_le_bytes([bytes[4], bytes[5]])
}

/// The pages of the journal that begin a block which an older build does not know.
fn overlapping_pages(machine: &Machine) -> Vec<usize> {
    let ring = machine.disk.content(&journal_path()).unwrap();
    let is_overlapping = |page: &usize| ring[page * PAGE..].starts_with(b"HWjo");
    (0..ring.len() / PAGE).filter(is_overlapping).collect()
}

#[test]
fn journal_commits_do_not_overlap_unless_that_is_allowed() {
    let mut machine = Machine::new(1);
    machine.keep_journal(true).unwrap();
    let earlier = Held::new(&mut machine, &[0], 200);
    machine.request(&[0], 200).unwrap();
    let before = machine.disk.operations();
    let later = commit_on_thread(&machine);
    std::thread::sleep(PAUSE);
    assert_eq!(machine.disk.operations(), before);
    earlier.land();
    finish(later);
    assert_eq!(durable_ends(&machine), [4]);
    assert!(overlapping_pages(&machine).is_empty());
    assert_eq!(directory_version(&machine), 3);
}

#[test]
fn the_data_directory_has_version_4_only_while_its_journal_may_have_overlapping_commits() {
    let mut machine = overlapping(1);
    assert_eq!(directory_version(&machine), 4);
    commit_two_at_once(&mut machine);
    assert_eq!(overlapping_pages(&machine), [3]);
    // The next start need not allow them again in order to replay them.
    let mut next = machine.after(Some(1));
    next.start();
    assert_eq!(directory_version(&next), 4);
    machine.engine().close().unwrap();
    assert_eq!(directory_version(&machine), 2);
}

#[test]
fn a_running_journal_begins_to_overlap_its_commits_even_if_any_step_of_that_fails_once() {
    for step in 0.. {
        let context = format!("step {step}");
        let mut machine = Machine::new(1);
        machine.engine().allow_overlapping_commits();
        assert_eq!(directory_version(&machine), 3);
        machine.disk.lose_power_after(step);
        let is_whole = machine.keep_journal(true).is_ok();
        machine.survives(2, &context);
        machine.disk.lose_power_at(u64::MAX);
        if !is_whole {
            machine.keep_journal(true).unwrap();
        }
        assert_eq!(directory_version(&machine), 4, "{context}");
        commit_two_at_once(&mut machine);
        assert_eq!(overlapping_pages(&machine).len(), 1, "{context}");
        machine.survives(2, &context);
        if is_whole {
            return;
        }
    }
}
