//! Several logs that share an engine and its journal, each with its model.

use super::*;
use crate::data_dir::layout;
use crate::data_dir::session::is_unborn;
use crate::journal;
use crate::log::suspicion;

/// The unit of the journal.
pub(super) const PAGE: usize = 4096;

/// Deletes a log, or sets it aside.
pub(super) type Removal = fn(&Engine, &PartitionMeta) -> Result<(), StorageError>;

pub(super) struct Machine {
    pub(super) disk: SimDisk,
    engine: Option<Arc<Engine>>,
    /// By partition.
    pub(super) logs: Vec<Harness>,
    /// A log whose removal or creation was interrupted, so that a start may not find it.
    unsure: Option<usize>,
}

fn meta_of(n: usize) -> PartitionMeta {
    testing::partition(u32::try_from(n).unwrap())
}

pub(super) fn journal_path() -> PathBuf {
    Path::new("/data").join(layout::JOURNAL)
}

impl Machine {
    /// Each log has one synced batch of about 270 bytes, in an allocation of two pages.
    pub(super) fn without_journal(logs: usize) -> Self {
        let mut machine = Self {
            disk: SimDisk::new(),
            engine: None,
            logs: Vec::new(),
            unsure: None,
        };
        machine.start();
        for n in 0..logs {
            let mut harness = Harness::stopped(machine.disk.clone());
            // No two logs have the same bytes.
            harness.model.tag = 1000 * n as u64;
            machine.logs.push(harness);
            machine.create(n).unwrap();
            machine.logs[n].append_flushed(1, 1, 200);
        }
        machine
    }

    /// Each log has a second batch, which only the journal has made durable. That block is in page 1, and is the tail.
    pub(super) fn new(logs: usize) -> Self {
        let mut machine = Self::without_journal(logs);
        machine.keep_journal(true).unwrap();
        let all: Vec<_> = (0..logs).collect();
        machine.write(&all, 200).unwrap();
        assert_eq!(machine.engine().stats().journal_commits, 1);
        machine
    }

    pub(super) fn engine(&self) -> &Arc<Engine> {
        self.engine.as_ref().expect("the engine runs")
    }

    pub(super) fn log(&self, n: usize) -> &Arc<Log> {
        self.logs[n].log()
    }

    pub(super) fn keep_journal(&self, may_run: bool) -> Outcome {
        keep_journal(self.engine(), may_run)
    }

    pub(super) fn has_journal(&self) -> bool {
        journal::exists(&self.disk, Path::new("/data"))
    }

    /// Appends a batch to each of these logs, and requests that it becomes durable.
    pub(super) fn request(&mut self, logs: &[usize], bytes: usize) -> Outcome {
        for &n in logs {
            self.logs[n].append(1, 1, bytes)?;
            self.log(n).request_durable();
        }
        Ok(())
    }

    /// Like [`Self::request`], and waits until they are durable.
    pub(super) fn write(&mut self, logs: &[usize], bytes: usize) -> Outcome {
        self.request(logs, bytes)?;
        self.engine().run_pending();
        for &n in logs {
            self.logs[n].on_committed()?;
        }
        Ok(())
    }

    /// Like [`Self::request`], followed by one commit of the journal. No space is allocated ahead, and no log is written back.
    pub(super) fn commit_only(&mut self, logs: &[usize], bytes: usize) -> Outcome {
        self.request(logs, bytes)?;
        journal::commit(&self.engine().shared);
        Ok(())
    }

    /// Gives a log a new segment: a batch that is synced directly, and one that the journal takes. The first is so large that
    /// an entry of an earlier segment with that name would overwrite it.
    pub(super) fn refill(&mut self, n: usize) -> Outcome {
        self.write(&[n], 1500)?;
        self.write(&[n], 200)
    }

    /// Whether the journal takes appends to a log. Some always need a direct sync, because their space is new.
    pub(super) fn uses_journal(&mut self, n: usize) -> bool {
        let before = self.engine().stats().journal_commits;
        for _ in 0..3 {
            self.write(&[n], 100).unwrap();
        }
        self.engine().stats().journal_commits > before
    }

    fn create(&mut self, n: usize) -> Result<(), StorageError> {
        let harness = &mut self.logs[n];
        harness.log = None;
        harness.model = Model {
            epoch: 1,
            tag: harness.model.tag,
            ..Model::default()
        };
        self.unsure = Some(n);
        let log = self.engine().create_log(meta_of(n), options())?;
        self.unsure = None;
        self.attach(n, log);
        Ok(())
    }

    /// Removes a log, and creates an empty one in its place.
    pub(super) fn replace(&mut self, n: usize, remove: Removal) -> Result<(), StorageError> {
        self.unsure = Some(n);
        remove(self.engine(), &meta_of(n))?;
        self.create(n)
    }

    fn attach(&mut self, n: usize, log: Arc<Log>) {
        self.logs[n].engine = Some(Arc::clone(self.engine()));
        self.logs[n].log = Some(log);
    }

    /// A stopped copy of the machine, as a kill would leave it now. With a seed: as a power loss would.
    pub(super) fn after(&mut self, seed: Option<u64>) -> Self {
        let disk = self.disk.copy();
        if let Some(seed) = seed {
            disk.crash(&mut Dice::new(seed * 1_000_003 + disk.operations()));
        }
        let logs = self.logs.iter_mut().map(|harness| {
            if harness.log.is_some() {
                harness.note_durable();
            }
            Harness {
                model: harness.model.clone(),
                ..Harness::stopped(disk.clone())
            }
        });
        let logs = logs.collect();
        Self {
            disk,
            engine: None,
            logs,
            unsure: self.unsure,
        }
    }

    /// Starts the engine, without replay and without logs.
    pub(super) fn start(&mut self) {
        let engine = Engine::open(Path::new("/data"), engine_options(&self.disk));
        self.engine = Some(engine.unwrap());
    }

    /// A start that loses power after so many operations. Returns whether it was complete by then.
    pub(super) fn start_and_lose_power(&self, operations: u64) -> bool {
        let last = self.disk.operations() + operations;
        self.disk.lose_power_at(last);
        if let Ok(engine) = Engine::open(Path::new("/data"), engine_options(&self.disk)) {
            engine.open_logs(&|_| Some(options()), &|_| {});
        }
        let is_whole = self.disk.operations() < last;
        self.disk.crash(&mut Dice::new(last));
        is_whole
    }

    /// Starts, replays the journal on a full disk, and checks each log against its model.
    pub(super) fn recover(&mut self, context: &str) {
        self.start();
        self.disk.set_capacity(Some(self.disk.used_bytes()));
        self.engine().replay_journal().expect(context);
        self.disk.set_capacity(None);
        assert!(!self.has_journal(), "{context}");
        assert!(self.disk.content(&journal_path()).is_err(), "{context}");
        for one in self.engine().open_logs(&|_| Some(options()), &|_| {}) {
            let is_usable = one.result.is_ok() || is_unborn(&self.disk, &one.path);
            assert!(is_usable, "{context}: {one:?}");
        }
        for n in 0..self.logs.len() {
            self.check_opened(n, context);
        }
    }

    pub(super) fn check_opened(&mut self, n: usize, context: &str) {
        let context = format!("{context}, log {n}");
        let Some(log) = self.engine().log(&meta_of(n)) else {
            assert_eq!(self.unsure, Some(n), "{context} is missing");
            return;
        };
        let fence = self.disk.content(&log.dir().join(layout::JOURNAL_FENCE));
        assert!(fence.is_err(), "{context}: a fence outlives its journal");
        self.attach(n, log);
        self.logs[n].check_recovered(&context);
    }

    /// Like [`Self::recover`], for a journal that nothing has damaged. Returns the bytes that only the journal had.
    pub(super) fn recover_whole(&mut self, context: &str) -> u64 {
        self.recover(context);
        let stats = self.engine().stats();
        assert!(!stats.journal_was_damaged, "{context}: damage");
        let incomplete = suspicion::incomplete_logs(self.engine());
        assert!(incomplete.is_empty(), "{context}: {incomplete:?}");
        stats.journal_restored_bytes
    }

    /// J1 and J2: checks what a kill and so many power losses would leave now. Returns the bytes that only the journal had.
    pub(super) fn survives(&mut self, power_losses: u64, context: &str) -> u64 {
        let ends = (0..power_losses).map(Some).chain([None]);
        ends.map(|seed| {
            let context = format!("{context}, power loss {seed:?}");
            self.after(seed).recover_whole(&context)
        })
        .sum()
    }
}
