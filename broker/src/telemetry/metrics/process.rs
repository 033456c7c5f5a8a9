//! Information of the kernel about this process, under the usual metric names.

use std::fmt;
use std::fs;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;

use super::families::Families;

/// Clock ticks per second in `/proc`, which the kernel's interface fixes for all supported
/// architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// Reads `/proc/self` at each scrape. Unreadable values are omitted.
#[derive(Debug)]
pub(super) struct ProcessCollector;

#[derive(Debug, Default, PartialEq)]
struct Stat {
    cpu_seconds: f64,
    threads: u64,
    started_after_boot_seconds: f64,
    virtual_bytes: u64,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Status {
    resident_bytes: Option<u64>,
    resident_anonymous_bytes: Option<u64>,
    resident_file_bytes: Option<u64>,
    page_table_bytes: Option<u64>,
}

impl Status {
    /// The map of each partition has page tables, and they count towards the limit of a container.
    fn unreclaimable_bytes(&self) -> Option<u64> {
        Some(self.resident_anonymous_bytes? + self.page_table_bytes.unwrap_or(0))
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut gauge = |name, help, value: Option<f64>| {
            value.map_or(Ok(()), |value| encoder.gauge(name, help, value))
        };
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let stat = parse_stat(&read("/proc/self/stat"));
        let status = parse_status(&read("/proc/self/status"));
        let boot = parse_boot_time(&read("/proc/stat"));
        let max_fds = parse_max_fds(&read("/proc/self/limits"));

        let bytes = |value: Option<u64>| value.map(|bytes| bytes as f64);
        let name = "process_resident_memory_bytes";
        let help = "Resident memory, mapped files included";
        gauge(name, help, bytes(status.resident_bytes))?;
        let name = "process_resident_anonymous_bytes";
        let help = "Resident memory without mapped files";
        gauge(name, help, bytes(status.resident_anonymous_bytes))?;
        let name = "process_resident_file_bytes";
        let help = "Resident memory of mapped files, which the kernel can reclaim";
        gauge(name, help, bytes(status.resident_file_bytes))?;
        let virtual_bytes = bytes(stat.as_ref().map(|stat| stat.virtual_bytes));
        let help = "Virtual memory";
        gauge("process_virtual_memory_bytes", help, virtual_bytes)?;
        let threads = bytes(stat.as_ref().map(|stat| stat.threads));
        gauge("process_threads", "Threads", threads)?;
        let help = "Open file descriptors";
        gauge("process_open_fds", help, bytes(open_fds()))?;
        let help = "Limit of open file descriptors";
        gauge("process_max_fds", help, bytes(max_fds))?;
        let started = boot
            .zip(stat.as_ref())
            .map(|(boot, stat)| boot + stat.started_after_boot_seconds);
        let help = "Start, in seconds since the Unix epoch";
        gauge("process_start_time_seconds", help, started)?;

        if let Some(stat) = stat {
            let help = "CPU time used";
            let metric = encoder.counters("process_cpu_seconds", help)?;
            ConstCounter::new(stat.cpu_seconds).encode(metric)?;
        }
        Ok(())
    }
}

/// The second field is the program's name and may contain anything, so fields count from behind the
/// last parenthesis.
fn parse_stat(text: &str) -> Option<Stat> {
    let (_, after_name) = text.rsplit_once(')')?;
    let fields: Vec<&str> = after_name.split_ascii_whitespace().collect();
    // Numbered from 1 in proc(5), and the first field here is number 3.
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
    Some(Stat {
        cpu_seconds: (field(14)? + field(15)?) as f64 / TICKS_PER_SECOND,
        threads: field(20)?,
        started_after_boot_seconds: field(22)? as f64 / TICKS_PER_SECOND,
        virtual_bytes: field(23)?,
    })
}

/// The rest of the first line that begins with `start`.
fn line_after<'a>(text: &'a str, start: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(start))
}

fn parse_status(text: &str) -> Status {
    let field = |name: &str| {
        let line = line_after(text, name)?;
        let kib: u64 = line.trim().strip_suffix(" kB")?.trim().parse().ok()?;
        Some(kib * 1024)
    };
    Status {
        resident_bytes: field("VmRSS:"),
        resident_anonymous_bytes: field("RssAnon:"),
        resident_file_bytes: field("RssFile:"),
        page_table_bytes: field("VmPTE:"),
    }
}

fn parse_boot_time(text: &str) -> Option<f64> {
    line_after(text, "btime ")?.trim().parse().ok()
}

/// The soft limit: the first of the two numbers.
fn parse_max_fds(text: &str) -> Option<u64> {
    let line = line_after(text, "Max open files")?;
    line.split_ascii_whitespace().next()?.parse().ok()
}

/// The CPU time that this process has used, in ms.
pub(crate) fn cpu_ms() -> Option<u64> {
    let stat = parse_stat(&fs::read_to_string("/proc/self/stat").ok()?)?;
    Some((stat.cpu_seconds * 1000.0).round() as u64)
}

/// The threads of this process, and the bytes of its address space.
pub(crate) fn threads_and_virtual_bytes() -> Option<(u64, u64)> {
    let stat = parse_stat(&fs::read_to_string("/proc/self/stat").ok()?)?;
    Some((stat.threads, stat.virtual_bytes))
}

/// The memory of this process that the kernel cannot reclaim, in bytes.
pub(crate) fn unreclaimable_bytes() -> Option<u64> {
    parse_status(&fs::read_to_string("/proc/self/status").ok()?).unreclaimable_bytes()
}

/// Newer kernels tell the number as the size of the directory, older ones make one count.
pub(crate) fn open_fds() -> Option<u64> {
    let directory = "/proc/self/fd";
    match fs::metadata(directory).ok()?.len() {
        0 => Some(fs::read_dir(directory).ok()?.count() as u64),
        count => Some(count),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_is_parsed_with_parentheses_and_spaces_in_the_program_name() {
        let text = "7 (a) b) 9) S 1 7 7 0 -1 4194560 1 2 3 4 150 50 0 0 20 0 13 0 4200 8192 99 18446744073709551615";
        let expected = Stat {
            cpu_seconds: 2.0,
            threads: 13,
            started_after_boot_seconds: 42.0,
            virtual_bytes: 8192,
        };
        assert_eq!(parse_stat(text), Some(expected));
        let no_numbers = "(x) S x x x x x x x x x x x x x";
        for bad in ["", ")", "1 (a) S 1", "1 a S", no_numbers] {
            assert_eq!(parse_stat(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn memory_file_limit_and_boot_time_are_parsed_from_proc_files() {
        let status = parse_status("Name:\tx\nVmRSS:\t    2048 kB\nRssAnon:\t1024 kB\nRssFile: x\n");
        assert_eq!(status.resident_bytes, Some(2 << 20));
        assert_eq!(status.resident_anonymous_bytes, Some(1 << 20));
        assert_eq!(status.resident_file_bytes, None);
        let status = parse_status("RssAnon:\t1024 kB\nVmPTE:\t 2048 kB\n");
        assert_eq!(status.unreclaimable_bytes(), Some(3 << 20));
        let limits = "Limit  Soft Limit  Hard Limit  Units\nMax open files  1024  524288  files\n";
        assert_eq!(parse_max_fds(limits), Some(1024));
        let unlimited = "Max open files unlimited unlimited files";
        assert_eq!(parse_max_fds(unlimited), None);
        let boot = parse_boot_time("cpu 1\nbtime 1700000000\n");
        assert_eq!(boot, Some(1_700_000_000.0));
    }

    #[test]
    fn open_files_and_threads_of_the_running_process_are_read_from_proc() {
        assert!(open_fds().is_some_and(|count| count > 2));
        let text = fs::read_to_string("/proc/self/stat").unwrap();
        assert!(parse_stat(&text).is_some_and(|stat| stat.threads > 0));
    }
}
