//! How much other processes slow a test down, so that its time limits also hold on a busy machine.

use std::time::{Duration, Instant};

/// Measures the competition for processors from its creation on.
#[derive(Debug)]
pub struct Contention {
    broker: u32,
    began: Instant,
    own: Duration,
    all: Duration,
    scheduled: Scheduled,
}

/// The time in which the threads of a process have run, and in which they have waited for a core, in ns.
#[derive(Debug, Clone, Copy, Default)]
struct Scheduled {
    ran: u64,
    waited: u64,
}

impl Contention {
    /// The processes of the test are this one and a broker.
    ///
    /// # Panics
    /// When `/proc` cannot be read; the same holds for the other functions.
    #[must_use]
    pub fn of(broker: u32) -> Self {
        Self {
            broker,
            began: Instant::now(),
            own: own_time(broker),
            all: machine().1,
            scheduled: Scheduled::of(broker),
        }
    }

    /// The factor by which the broker is slower than on an idle machine: its threads wait for a core, and other processes
    /// have used the cores. If only one of these is true, the broker is slow for reasons of its own.
    #[must_use]
    pub fn slowdown(&self) -> f64 {
        let (cores, all) = machine();
        let there_was = f64::from(cores) * self.began.elapsed().as_secs_f64();
        let own = own_time(self.broker).saturating_sub(self.own);
        let others = all.saturating_sub(self.all).saturating_sub(own);
        let left = there_was - others.as_secs_f64();
        // The measurement is not exact, so nothing may seem to be left.
        let by_others = there_was / left.max(there_was / 100.0);
        by_others.min(Scheduled::of(self.broker).slowdown_since(self.scheduled))
    }
}

impl Scheduled {
    fn of(pid: u32) -> Self {
        let tasks = std::fs::read_dir(format!("/proc/{pid}/task"));
        let tasks = tasks.expect("the process runs").flatten();
        // A thread may end meanwhile.
        let tasks =
            tasks.filter_map(|task| std::fs::read_to_string(task.path().join("schedstat")).ok());
        tasks.fold(Self::default(), |sum, task| {
            let mut times = task.split(' ').filter_map(|time| time.parse::<u64>().ok());
            Self {
                ran: sum.ran + times.next().unwrap_or_default(),
                waited: sum.waited + times.next().unwrap_or_default(),
            }
        })
    }

    fn slowdown_since(self, before: Self) -> f64 {
        let ran = self.ran.saturating_sub(before.ran).max(1) as f64;
        let waited = self.waited.saturating_sub(before.waited) as f64;
        1.0 + waited / ran
    }
}

fn own_time(broker: u32) -> Duration {
    processor_time(std::process::id()) + processor_time(broker)
}

/// Processor time that a process has used so far.
///
/// # Panics
/// When `/proc` cannot be read.
#[must_use]
pub fn processor_time(pid: u32) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"));
    let stat = stat.expect("the process runs");
    let (_, fields) = stat.rsplit_once(") ").expect("PID (NAME) STATE ...");
    // utime and stime are fields 14 and 15.
    sum_of_ticks(fields.split(' ').skip(11).take(2))
}

/// The number of cores, and the processor time that all processes and other virtual machines have used.
fn machine() -> (u32, Duration) {
    let stat = std::fs::read_to_string("/proc/stat").expect("the kernel counts");
    let mut lines = stat.lines().take_while(|line| line.starts_with("cpu"));
    let all = lines.next().expect("the sum of all cores");
    // user nice system idle iowait irq softirq steal
    let times = all.split_whitespace().skip(1).take(8).enumerate();
    let is_used = |place: &usize| !matches!(place, 3 | 4);
    let used = times.filter(|(place, _)| is_used(place));
    let used = sum_of_ticks(used.map(|(_, ticks)| ticks));
    (lines.map(|_| 1).sum(), used)
}

/// Each tick is a hundredth of a second.
fn sum_of_ticks<'a>(ticks: impl Iterator<Item = &'a str>) -> Duration {
    let ticks: u64 = ticks.filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * 10)
}
