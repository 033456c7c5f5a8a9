//! The pace against a model of a volume in virtual time, and the waits of the scheduler with threads.

use std::collections::VecDeque;
use std::path::Path;
use std::thread::JoinHandle;

use super::*;
use crate::io::disk::Disk;
use crate::io::sim_disk::SimDisk;
use crate::segment::tail::to_usize;
use crate::testing::until;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

// ---- the model ----

/// A volume saves up so much of its allowances.
const SAVED: Duration = Duration::from_millis(100);
/// A volume counts a larger request as several operations.
const OPERATION_BYTES: u64 = 256 << 10;
/// The most that a reader asks for at once.
const READ_BYTES: u64 = 4 << 20;
/// A reader, and the thread that reads ahead for it.
const READERS: u64 = 2;
/// The blocks of the journal in flight while commits overlap.
const COMMIT_SLOTS: usize = 3;

/// It serves requests in their order. Each waits for both allowances, and then takes the latency.
#[derive(Debug, Clone, Copy)]
struct Volume {
    operations_a_second: u64,
    bytes_a_second: u64,
    latency: Duration,
}

impl Volume {
    const fn new(operations_a_second: u64, mib_a_second: u64, micros: u64) -> Self {
        Self {
            operations_a_second,
            bytes_a_second: mib_a_second << 20,
            latency: Duration::from_micros(micros),
        }
    }

    /// What a commit may take beside other work. A quick disk needs about a millisecond for a few pieces.
    fn tolerable(&self) -> Duration {
        4 * self.latency.max(MS)
    }
}

const USUAL: Volume = Volume::new(3000, 125, 1000);
const SLOW: Volume = Volume::new(500, 60, 4000);
const WIDE: Volume = Volume::new(16_000, 1000, 1000);
const LOCAL: Volume = Volume::new(100_000, 2000, 100);
const VOLUMES: [Volume; 4] = [USUAL, SLOW, WIDE, LOCAL];

/// The urgent work of a run.
#[derive(Clone, Copy)]
enum Commits {
    Absent,
    /// Blocks of the journal with one page each, which begin at least so far apart.
    Every(Duration),
    /// Sixteen threads sync a mebibyte each, without a pause.
    Flood,
}

const STEADY: Commits = Commits::Every(Duration::from_millis(10));

struct Request {
    measure: Measure,
    bytes: u64,
    began: Duration,
    ends: Duration,
}

impl Request {
    fn is_read(&self) -> bool {
        self.measure == Measure::Transfer
    }
}

/// What happened in one run.
#[derive(Default)]
struct Report {
    /// Of the commits that have ended, in ascending order.
    latencies: Vec<Duration>,
    /// The blocks that began while overlap was on.
    overlapping: usize,
    read_bytes: u64,
    urgent_bytes: u64,
    /// The bytes that the volume allows in the time of the run.
    capacity_bytes: u64,
    windows: Vec<u64>,
}

impl Report {
    fn latency(&self, percentile: usize) -> Duration {
        self.latencies[(self.latencies.len() - 1) * percentile / 100]
    }

    fn read_percent(&self) -> u64 {
        100 * self.read_bytes / self.capacity_bytes
    }

    fn overlap_percent(&self) -> usize {
        100 * self.overlapping / self.latencies.len()
    }

    fn largest_window(&self) -> u64 {
        self.windows.iter().copied().max().unwrap()
    }
}

/// A pace and its volume. Times count from `origin`.
struct Model {
    volume: Volume,
    pace: Pace,
    origin: Instant,
    now: Duration,
    /// The times up to which the allowances are spent.
    operations_at: Duration,
    bytes_at: Duration,
    next_block_at: Duration,
    in_flight: VecDeque<Request>,
}

impl Model {
    /// The volume has saved up all that it can.
    fn new(volume: Volume) -> Self {
        let origin = Instant::now();
        Self {
            volume,
            pace: Pace::new(origin + SAVED),
            origin,
            now: SAVED,
            operations_at: Duration::ZERO,
            bytes_at: Duration::ZERO,
            next_block_at: Duration::ZERO,
            in_flight: VecDeque::new(),
        }
    }

    /// A model that has had some seconds of this load.
    fn settled(volume: Volume, commits: Commits, readers: u64) -> Self {
        let mut model = Self::new(volume);
        model.run(5 * SECOND, commits, readers);
        model
    }

    fn run(&mut self, length: Duration, commits: Commits, readers: u64) -> Report {
        let end = self.now + length;
        let millis = u64::try_from(length.as_millis()).unwrap();
        let mut report = Report {
            capacity_bytes: self.volume.bytes_a_second * millis / 1000,
            ..Report::default()
        };
        while self.now < end {
            self.begin_commits(commits, &mut report);
            self.begin_reads(readers, &mut report);
            let next_end = self.in_flight.front().map(|request| request.ends);
            let next_block = (self.next_block_at > self.now).then_some(self.next_block_at);
            let events = [next_end, next_block].into_iter().flatten();
            self.now = events.fold(end, Duration::min);
            self.end_requests(&mut report);
        }
        report.latencies.sort_unstable();
        report
    }

    fn submit(&mut self, measure: Measure, bytes: u64) {
        let cost = |amount: u64, rate: u64| Duration::from_nanos(1_000_000_000 * amount / rate);
        let (volume, saved_from) = (self.volume, self.now.saturating_sub(SAVED));
        let operations = bytes.div_ceil(OPERATION_BYTES);
        self.operations_at =
            self.operations_at.max(saved_from) + cost(operations, volume.operations_a_second);
        self.bytes_at = self.bytes_at.max(saved_from) + cost(bytes, volume.bytes_a_second);
        self.in_flight.push_back(Request {
            measure,
            bytes,
            began: self.now,
            ends: self.now.max(self.operations_at).max(self.bytes_at) + volume.latency,
        });
    }

    fn begin_commits(&mut self, commits: Commits, report: &mut Report) {
        let running = self.in_flight.iter().filter(|one| !one.is_read()).count();
        match commits {
            Commits::Absent => {}
            Commits::Every(spacing) => {
                let overlaps = self.pace.overlaps_commits(self.origin + self.now);
                let commit_slots = if overlaps { COMMIT_SLOTS } else { 1 };
                if self.now >= self.next_block_at && running < commit_slots {
                    self.submit(Measure::JournalCommit, 4096);
                    self.next_block_at = self.now + spacing;
                    report.overlapping += usize::from(overlaps);
                }
            }
            Commits::Flood => {
                for _ in running..16 {
                    self.submit(Measure::Sync, 1 << 20);
                }
            }
        }
    }

    /// The waiting readers divide the free part of the window, as in `Scheduler::begin`.
    fn begin_reads(&mut self, readers: u64, report: &mut Report) {
        let (mut reading, mut paced_bytes, mut urgent_bytes) = (0u64, 0u64, 0u64);
        for request in &self.in_flight {
            if request.is_read() {
                reading += 1;
                paced_bytes += request.bytes;
            } else {
                urgent_bytes += request.bytes;
            }
        }
        let window = self.pace.window(urgent_bytes, self.origin + self.now);
        report.windows.push(window);
        while reading < readers && paced_bytes < window {
            let share = (window - paced_bytes) / (readers - reading);
            let bytes = pace::whole_pieces(share).min(READ_BYTES);
            self.submit(Measure::Transfer, bytes);
            reading += 1;
            paced_bytes += bytes;
        }
    }

    fn end_requests(&mut self, report: &mut Report) {
        let (now, at) = (self.now, self.origin + self.now);
        let ended = self.in_flight.partition_point(|one| one.ends <= now);
        for request in self.in_flight.drain(..ended) {
            let took = now.saturating_sub(request.began);
            if request.is_read() {
                self.pace.on_turn(request.bytes, took, true, at);
                report.read_bytes += request.bytes;
            } else {
                let is_one_write = request.measure == Measure::JournalCommit;
                self.pace.on_commit(took, is_one_write, at);
                report.latencies.push(took);
                report.urgent_bytes += request.bytes;
            }
        }
    }
}

// ---- the pace ----

#[track_caller]
fn assert_shared_well(volume: Volume, report: &Report) {
    let (slow, read) = (report.latency(99), report.read_percent());
    assert!(slow <= volume.tolerable(), "{volume:?}: {slow:?}");
    assert!(read >= 70, "{volume:?}: the reader gets {read}%");
}

#[test]
fn commits_stay_quick_while_a_reader_gets_most_of_the_disk() {
    for volume in VOLUMES {
        let mut model = Model::settled(volume, STEADY, READERS);
        assert_shared_well(volume, &model.run(20 * SECOND, STEADY, READERS));
    }
}

#[test]
fn a_reader_gets_all_of_a_disk_without_commits() {
    for volume in VOLUMES {
        let mut model = Model::settled(volume, Commits::Absent, READERS);
        let report = model.run(3 * SECOND, Commits::Absent, READERS);
        let read = report.read_percent();
        assert!(read >= 95, "{volume:?}: the reader gets {read}%");
    }
}

#[test]
fn the_window_grows_when_commits_end_and_shrinks_when_they_return() {
    for volume in VOLUMES {
        let mut model = Model::settled(volume, STEADY, READERS);
        let idle = model.run(4 * SECOND, Commits::Absent, READERS);
        model.run(SECOND / 2, STEADY, READERS);
        let busy = model.run(2 * SECOND, STEADY, READERS);
        assert!(busy.largest_window() < idle.largest_window(), "{volume:?}");
        assert_shared_well(volume, &busy);
    }
}

/// It would if the queue of the reader passed for the latency of the disk.
#[test]
fn the_window_does_not_creep_up_over_minutes() {
    for volume in VOLUMES {
        let mut model = Model::settled(volume, STEADY, READERS);
        let early = model.run(20 * SECOND, STEADY, READERS);
        model.run(135 * SECOND, STEADY, READERS);
        let late = model.run(20 * SECOND, STEADY, READERS);
        assert_shared_well(volume, &late);
        let (before, after) = (early.latency(50), late.latency(50));
        assert!(after <= before * 4 / 3, "{volume:?}: {before:?}, {after:?}");
        let (before, after) = (early.largest_window(), late.largest_window());
        assert!(after <= 2 * before, "{volume:?}: {before}, {after}");
        let is_measured = late.windows.contains(&PIECE_BYTES);
        assert!(is_measured, "{volume:?}: no commit finds a short queue");
    }
}

#[test]
fn the_window_shrinks_at_once_when_the_disk_gets_slower() {
    for volume in [WIDE, LOCAL] {
        let mut model = Model::settled(volume, STEADY, READERS);
        let before = model.run(SECOND, STEADY, READERS).largest_window();
        model.volume.bytes_a_second /= 16;
        model.run(200 * MS, STEADY, READERS);
        let report = model.run(SECOND, STEADY, READERS);
        let (after, slow) = (report.largest_window(), report.latency(99));
        assert!(3 * after <= before, "{volume:?}: {before}, {after}");
        // One piece alone takes up to 4 ms now.
        assert!(slow <= 10 * MS, "{volume:?}: {slow:?}");
    }
}

#[test]
fn a_reader_gets_a_share_of_a_disk_that_urgent_work_saturates() {
    for volume in VOLUMES {
        let mut model = Model::settled(volume, Commits::Flood, READERS);
        let report = model.run(10 * SECOND, Commits::Flood, READERS);
        let read = report.read_percent();
        assert!(read >= 10, "{volume:?}: the reader gets {read}%");
        let is_first = report.urgent_bytes >= 3 * report.read_bytes / 2;
        assert!(is_first, "{volume:?}: the reader gets {read}%");
    }
}

/// The part of the commits that may overlap, if the writers want more of them than one commit slot can make.
fn overlap_percent(volume: Volume) -> usize {
    let (mut model, commits) = (Model::new(volume), Commits::Every(volume.latency * 2 / 3));
    model.run(SECOND, commits, 0);
    model.run(2 * SECOND, commits, 0).overlap_percent()
}

#[test]
fn commits_overlap_on_a_distant_disk_that_has_operations_to_spare() {
    for volume in [USUAL, SLOW, WIDE] {
        let percent = overlap_percent(volume);
        assert!(percent >= 90, "{volume:?}: {percent}%");
    }
}

#[test]
fn commits_do_not_overlap_on_a_quick_disk() {
    assert_eq!(overlap_percent(LOCAL), 0);
}

#[test]
fn commits_stop_overlapping_when_the_disk_reaches_its_limit_of_operations() {
    let percent = overlap_percent(Volume::new(400, 125, 1000));
    assert!(percent <= 5, "{percent}%");
}

// ---- the scheduler ----

/// Fills the window of a new scheduler with a permit that does not count as stalled, however long the test takes.
fn fill_window(scheduler: &Scheduler) -> IoPermit<'_> {
    let permit = scheduler.transfer(Work::History, PIECE_BYTES);
    scheduler.state.lock().last_permit_at += Duration::from_hours(1);
    permit
}

/// The thread has no scope, so that a failing test does not wait for it.
fn on_thread(scheduler: &Arc<Scheduler>, run: fn(&Scheduler)) -> JoinHandle<()> {
    let scheduler = Arc::clone(scheduler);
    std::thread::spawn(move || run(&scheduler))
}

fn finish(thread: JoinHandle<()>) {
    until("the thread has had its permit", || thread.is_finished());
    thread.join().unwrap();
}

/// Returns when threads of three kinds of work wait for their permits.
fn waiters(scheduler: &Arc<Scheduler>) -> [JoinHandle<()>; 3] {
    let threads = [
        on_thread(scheduler, |one| drop(one.transfer(Work::Scrub, 1))),
        on_thread(scheduler, |one| drop(one.transfer(Work::CatchUp, 1))),
        on_thread(scheduler, |one| drop(one.sync(Work::WriteBack, 1))),
    ];
    // A thread holds the lock from its arrival until it waits or begins.
    until("all wait", || scheduler.state.lock().shares.len() == 3);
    threads
}

#[test]
fn turns_wait_while_the_window_is_full_and_begin_when_one_ends() {
    let scheduler = Arc::new(Scheduler::new(true));
    let first = fill_window(&scheduler);
    let threads = waiters(&scheduler);
    assert_eq!(scheduler.stats().of(Work::Scrub).turns, 0);
    drop(first);
    for thread in threads {
        finish(thread);
    }
    let stats = scheduler.stats();
    for work in [Work::Scrub, Work::CatchUp, Work::WriteBack] {
        assert_eq!(stats.of(work).turns, 1, "{work:?}");
        assert!(!stats.of(work).turn_wait.is_zero(), "{work:?}");
    }
    assert_eq!(scheduler.state.lock().paced_bytes, 0);
}

#[test]
fn urgent_work_does_not_wait_for_a_full_window() {
    let scheduler = Arc::new(Scheduler::new(true));
    let _first = fill_window(&scheduler);
    finish(on_thread(&scheduler, |one| {
        let _commit = one.commit(4096);
        let _sync = one.sync(Work::Commit, 4096);
        let read = one.transfer(Work::UrgentRead, 100 * PIECE_BYTES);
        assert_eq!(read.bytes, 100 * PIECE_BYTES);
    }));
    let stats = scheduler.stats();
    for work in [Work::Commit, Work::UrgentRead] {
        assert_eq!(stats.of(work).turn_wait, Duration::ZERO, "{work:?}");
    }
    assert!(stats.least_latency.is_some());
    assert_eq!(scheduler.state.lock().urgent_bytes, 0);
}

#[test]
fn stopping_the_scheduler_ends_all_waits_for_good() {
    let scheduler = Arc::new(Scheduler::new(true));
    let _first = fill_window(&scheduler);
    let threads = waiters(&scheduler);
    scheduler.stop();
    for thread in threads {
        finish(thread);
    }
    let _second = fill_window(&scheduler);
    finish(on_thread(&scheduler, |one| drop(one.sync(Work::Upload, 1))));
}

#[test]
fn a_turn_that_hangs_does_not_stop_other_work_for_ever() {
    let scheduler = Arc::new(Scheduler::new(true));
    let _hanging = scheduler.transfer(Work::History, PIECE_BYTES);
    finish(on_thread(&scheduler, |one| drop(one.sync(Work::Upload, 1))));
    assert!(scheduler.stats().of(Work::Upload).turn_wait >= STALL);
}

#[test]
fn a_large_transfer_gets_only_the_bytes_that_fit_into_the_window() {
    let granted = |is_pacing: bool, wanted: u64| {
        let scheduler = Scheduler::new(is_pacing);
        let permit = scheduler.transfer(Work::History, wanted);
        permit.bytes
    };
    assert_eq!(granted(true, 100), 100);
    assert_eq!(granted(true, 10 * PIECE_BYTES), PIECE_BYTES);
    assert_eq!(granted(false, 10 * PIECE_BYTES), 10 * PIECE_BYTES);
}

#[test]
fn the_statistics_count_bytes_and_turns_by_kind_of_work() {
    let scheduler = Scheduler::new(false);
    drop(scheduler.commit(4096));
    drop(scheduler.sync(Work::Commit, 4));
    drop(scheduler.transfer(Work::History, 700));
    drop(scheduler.sync(Work::Deletion, 0));
    scheduler.transfer(Work::Scrub, 900).give_back();
    let stats = scheduler.stats();
    for work in Work::ALL {
        let expected: (u64, u64) = match work {
            Work::Commit => (4100, 2),
            Work::History => (700, 1),
            Work::Deletion => (0, 1),
            _ => (0, 0),
        };
        let counted = stats.of(work);
        assert_eq!((counted.bytes, counted.turns), expected, "{work:?}");
    }
    assert_eq!(scheduler.state.lock().paced_bytes, 0);
}

#[test]
fn a_paced_file_moves_the_right_bytes_in_several_turns() {
    let (scheduler, disk) = (Arc::new(Scheduler::new(true)), SimDisk::new());
    disk.create_dir_all(Path::new("/d")).unwrap();
    let path = Path::new("/d/f");
    let file = scheduler.paced(disk.create(path).unwrap(), Work::Compaction);
    let length = to_usize(3 * PIECE_BYTES + 100);
    let written: Vec<u8> = (0..=250u8).cycle().take(length).collect();
    file.write_all_at(&written, 7).unwrap();
    assert!(disk.content(path).unwrap()[7..] == written[..]);
    let counted = *scheduler.stats().of(Work::Compaction);
    assert_eq!(counted.bytes, length as u64);
    assert!(counted.turns > 1);
    let mut found = vec![0u8; 2 * length];
    assert_eq!(file.read_at(&mut found, 7).unwrap(), length);
    assert!(found[..length] == written[..]);
}
