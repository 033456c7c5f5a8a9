//! What block devices have done, from `/sys`. The kernel counts the work of all processes together.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};

/// The unit of the kernel's counters, whatever the size of the device's sectors.
const SECTOR_BYTES: u64 = 512;

/// The devices that hold some directories.
#[derive(Debug)]
pub(super) struct Devices {
    counters: BTreeSet<PathBuf>,
}

/// The completed work of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct DeviceWork {
    /// Reads and writes.
    pub(super) operations: u64,
    pub(super) written_bytes: u64,
    /// Flushes of the device's cache. Linux counts them from 5.5 on.
    pub(super) flushes: Option<u64>,
}

impl Devices {
    pub(super) fn of(directories: &[&Path]) -> Option<Devices> {
        let counters = directories.iter().map(|directory| {
            let number = fs::metadata(directory).ok()?.dev();
            let file = format!("/sys/dev/block/{}:{}/stat", major(number), minor(number));
            Some(PathBuf::from(file))
        });
        let counters = counters.collect::<Option<_>>()?;
        Some(Devices { counters })
    }

    /// The sum over the devices. Returns `None` if a file system names no block device, as `tmpfs`, btrfs and overlays do not.
    pub(super) fn work(&self) -> Option<DeviceWork> {
        let read = |file| DeviceWork::parse(&fs::read_to_string(file).ok()?);
        let each = self.counters.iter().map(read);
        each.reduce(|sum, next| Some(sum?.plus(next?)))?
    }
}

impl DeviceWork {
    fn parse(stat: &str) -> Option<DeviceWork> {
        let field = |at: usize| stat.split_ascii_whitespace().nth(at)?.parse::<u64>().ok();
        let (reads, writes, written_sectors) = (field(0)?, field(4)?, field(6)?);
        Some(DeviceWork {
            operations: reads.checked_add(writes)?,
            written_bytes: written_sectors.checked_mul(SECTOR_BYTES)?,
            flushes: field(15),
        })
    }

    fn plus(self, other: DeviceWork) -> DeviceWork {
        let flushes = self.flushes.zip(other.flushes);
        DeviceWork {
            operations: self.operations + other.operations,
            written_bytes: self.written_bytes + other.written_bytes,
            flushes: flushes.map(|(own, other)| own + other),
        }
    }

    pub(super) fn since(self, before: DeviceWork) -> DeviceWork {
        let flushes = self.flushes.zip(before.flushes);
        DeviceWork {
            operations: self.operations.saturating_sub(before.operations),
            written_bytes: self.written_bytes.saturating_sub(before.written_bytes),
            flushes: flushes.map(|(after, before)| after.saturating_sub(before)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DeviceWork;

    #[test]
    fn the_work_of_a_device_is_the_growth_of_its_counters() {
        let before = DeviceWork::parse("  1 0 8 0  10 0 80 0 0 0 0 0 0 0 0 5 0\n").unwrap();
        let after = DeviceWork::parse("  3 9 24 9  17 9 96 9 9 9 9 9 9 9 9 8 9\n").unwrap();
        let expected = DeviceWork {
            operations: 9,
            written_bytes: 8192,
            flushes: Some(3),
        };
        assert_eq!(after.since(before), expected);
        assert_eq!(before.plus(expected), after);
    }

    #[test]
    fn a_kernel_that_does_not_count_flushes_still_reports_operations() {
        let work = DeviceWork::parse("1 0 8 0 10 0 80 0 0 0 0").unwrap();
        assert_eq!((work.operations, work.flushes), (11, None));
        assert_eq!(DeviceWork::parse("1 0"), None);
    }
}
