//! CPU time, page faults, writes and private memory of a process, from `/proc`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::time::Duration;

/// `USER_HZ`: the unit of the times in `/proc/PID/stat`. 100 on every architecture we build for;
/// it is part of the kernel's interface to programs, not the kernel's own tick.
const TICKS_PER_SECOND: u64 = 100;

/// User and system time of all threads, the ended ones included; `None` if the process is gone.
pub(crate) fn cpu_time(pid: u32) -> Option<Duration> {
    parse_cpu_time(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// The CPU time of each thread of a process, in ns. A tick of [`cpu_time`] is too long for a process that is nearly idle.
#[derive(Debug)]
pub(crate) struct ThreadTimes(BTreeMap<OsString, u64>);

impl ThreadTimes {
    /// `None` if the process is gone, or the kernel does not keep these times.
    pub(crate) fn of(pid: u32) -> Option<Self> {
        let threads = fs::read_dir(format!("/proc/{pid}/task")).ok()?;
        let times = threads.flatten().filter_map(|thread| {
            let text = fs::read_to_string(thread.path().join("schedstat")).ok()?;
            let time = text.split_ascii_whitespace().next()?.parse::<u64>().ok()?;
            Some((thread.file_name(), time))
        });
        let times: BTreeMap<_, _> = times.collect();
        times.values().any(|time| *time > 0).then_some(Self(times))
    }

    /// The time since `before`, without that of threads that have ended.
    pub(crate) fn since(&self, before: &Self) -> Duration {
        let used = self
            .0
            .iter()
            .map(|(thread, time)| time.saturating_sub(before.0.get(thread).copied().unwrap_or(0)));
        Duration::from_nanos(used.sum())
    }
}

/// Measures the CPU time of a process as precisely as the kernel allows.
#[derive(Debug)]
pub(crate) struct CpuWatch {
    pid: u32,
    whole: Duration,
    threads: Option<ThreadTimes>,
}

impl CpuWatch {
    /// `None` if the process is gone.
    pub(crate) fn start(pid: u32) -> Option<Self> {
        Some(Self {
            pid,
            whole: cpu_time(pid)?,
            threads: ThreadTimes::of(pid),
        })
    }

    /// The CPU time since the start; `None` if the process is gone.
    pub(crate) fn used(&self) -> Option<Duration> {
        let whole = cpu_time(self.pid)?.saturating_sub(self.whole);
        let threads = ThreadTimes::of(self.pid).zip(self.threads.as_ref());
        let of_threads = threads.map(|(after, before)| after.since(before));
        Some(most_precise(whole, of_threads))
    }
}

/// The time of the threads is exact, but lacks those that have ended. That of the whole process has them, but its user and
/// system times can each be a tick off. So it counts only if it is larger than rounding can explain.
fn most_precise(whole: Duration, of_threads: Option<Duration>) -> Duration {
    let rounding = Duration::from_millis(2 * 1000 / TICKS_PER_SECOND);
    of_threads
        .filter(|time| *time + rounding >= whole)
        .unwrap_or(whole)
}

/// Page faults of all threads that needed no disk: mostly first touches of new memory or of a map.
pub(crate) fn minor_faults(pid: u32) -> Option<u64> {
    parse_minor_faults(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Bytes that the process has written to a disk directly, or has made dirty in the page cache.
pub(crate) fn written_bytes(pid: u32) -> Option<u64> {
    io_count(pid, "write_bytes:")
}

/// Bytes that the process has read from a disk, which leaves out those from the page cache.
pub(crate) fn read_bytes(pid: u32) -> Option<u64> {
    io_count(pid, "read_bytes:")
}

fn io_count(pid: u32, label: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    let count = text.lines().find_map(|line| line.strip_prefix(label))?;
    count.trim().parse().ok()
}

/// CPU time of the children of this process that have ended and were waited for.
pub(crate) fn ended_children_cpu_time() -> Option<Duration> {
    parse_times_at(&fs::read_to_string("/proc/self/stat").ok()?, 13)
}

/// Bytes of the page tables of a process.
pub(crate) fn page_tables(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    parse_memory(&status, "VmPTE:")
}

/// CPU time of this process.
pub(crate) fn own_cpu_time() -> Option<Duration> {
    cpu_time(std::process::id())
}

/// Resident bytes that belong to the process alone: no file mappings.
pub(crate) fn resident_anonymous(pid: u32) -> Option<u64> {
    parse_resident_anonymous(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?)
}

/// The most resident bytes that the process has had, file mappings included; `None` once it has ended.
pub(crate) fn resident_peak(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    parse_memory(&status, "VmHWM:")
}

/// The fields after the name in parentheses, which may itself hold spaces and parentheses.
fn fields_after_name(stat: &str) -> Option<impl Iterator<Item = &str>> {
    Some(stat.rsplit_once(')')?.1.split_ascii_whitespace())
}

fn parse_minor_faults(stat: &str) -> Option<u64> {
    fields_after_name(stat)?.nth(7)?.parse().ok()
}

fn parse_cpu_time(stat: &str) -> Option<Duration> {
    parse_times_at(stat, 11)
}

/// The sum of the user time in this field after the name, and the system time in the next.
fn parse_times_at(stat: &str, field: usize) -> Option<Duration> {
    let mut fields = fields_after_name(stat)?.skip(field);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    let ticks = user.checked_add(system)?;
    Some(Duration::from_millis(
        ticks.checked_mul(1000 / TICKS_PER_SECOND)?,
    ))
}

fn parse_resident_anonymous(status: &str) -> Option<u64> {
    parse_memory(status, "RssAnon:")
}

/// The bytes in a line of a file in `/proc`.
pub(crate) fn parse_memory(text: &str, label: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{
        most_precise, own_cpu_time, parse_cpu_time, parse_minor_faults, parse_resident_anonymous,
    };

    #[test]
    fn proc_stat_is_parsed_even_if_the_process_name_contains_parentheses() {
        let stat = "12 (a) b (c) S 1 2 3 4 5 6 7 8 9 10 150 50 0 0 20 0 1 0 99 1 1";
        assert_eq!(parse_cpu_time(stat), Some(Duration::from_secs(2)));
        assert_eq!(parse_cpu_time("12 (a) S 1 2"), None);
        assert_eq!(parse_minor_faults(stat), Some(7));
        assert!(own_cpu_time().is_some());
    }

    #[test]
    fn cpu_time_is_counted_in_ticks_only_if_the_times_of_the_threads_are_incomplete() {
        let ms = Duration::from_millis;
        assert_eq!(most_precise(ms(0), Some(ms(3))), ms(3));
        assert_eq!(most_precise(ms(50), Some(ms(37))), ms(37));
        assert_eq!(most_precise(ms(90), Some(ms(37))), ms(90));
        assert_eq!(most_precise(ms(50), None), ms(50));
    }

    #[test]
    fn resident_memory_leaves_file_mappings_out() {
        let status = "VmRSS:\t 900 kB\nRssAnon:\t     12 kB\nRssFile:\t 800 kB\n";
        assert_eq!(parse_resident_anonymous(status), Some(12 * 1024));
    }
}
