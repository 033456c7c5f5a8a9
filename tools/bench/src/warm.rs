//! Makes the hypervisor back the memory that a measured run is about to use.
//!
//! On a virtual machine, memory that was freed goes back to the host within a second or so, and
//! its first touch afterwards costs two to three times as much as everything a broker does with
//! it. A run that starts on memory that went back measures the hypervisor.
//!
//! The kernel returns only whole free blocks of 2 MiB. So the benchmark fills memory once, and releases all of it but one page
//! in every such block. The rest is free for the page cache, and stays with this machine until the process ends. Pipes
//! refer to the pages that are kept, or else the kernel would move them together when it compacts memory.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::sync::OnceLock;

use highwater_storage::io::map::page_bytes;
use highwater_terminal::output::note;
use rustix::fs::{FallocateFlags, MemfdFlags, fallocate, memfd_create};
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};

/// More than most runs write.
const WARM_BYTES: u64 = 4 << 30;
/// The usual maximum for a user without privileges.
const PIPE_BYTES: usize = 1 << 20;
/// The smallest free block that the kernel returns.
const BLOCK_BYTES: u64 = 2 << 20;

/// One page in this many bytes is kept: a few pages less than a block.
const fn stride_bytes(page: u64) -> u64 {
    BLOCK_BYTES - 3 * page
}

/// Holds 4 GiB warm from now on, but never more than half of what is available. Only the first call takes time.
pub(crate) fn warm_memory() {
    warm_memory_for(0);
}

/// The same for a run whose files may hold more.
pub(crate) fn warm_memory_for(file_bytes: u64) {
    static HELD: OnceLock<Option<(File, Vec<OwnedFd>)>> = OnceLock::new();
    HELD.get_or_init(|| {
        let bytes = (available_memory()? / 2).min(file_bytes.max(WARM_BYTES));
        let failed = |error: &io::Error| note(format!("Memory cannot be held warm: {error}"));
        hold(bytes).inspect_err(failed).ok()
    });
}

fn hold(bytes: u64) -> io::Result<(File, Vec<OwnedFd>)> {
    let mut file = File::from(memfd_create("highwater-warm", MemfdFlags::CLOEXEC)?);
    let page = page_bytes() as u64;
    let stride = stride_bytes(page);
    let (content, strides) = (vec![1; stride as usize], bytes / stride);
    for _ in 0..strides {
        file.write_all(&content)?;
    }
    let release = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    for number in 0..strides {
        fallocate(&file, release, number * stride + page, stride - page)?;
    }
    let pipes = pin(&file, (0..strides).map(|number| number * stride))?;
    Ok((file, pipes))
}

/// Pipes that refer to the pages at these positions.
fn pin(file: &File, positions: impl Iterator<Item = u64>) -> io::Result<Vec<OwnedFd>> {
    let (mut positions, mut pipes) = (positions.peekable(), Vec::new());
    while positions.peek().is_some() {
        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC)?;
        let pages = fcntl_setpipe_size(&writer, PIPE_BYTES)? / page_bytes();
        for mut position in positions.by_ref().take(pages) {
            splice(
                file,
                Some(&mut position),
                &writer,
                None,
                1,
                SpliceFlags::NONBLOCK,
            )?;
        }
        pipes.push(reader);
    }
    Ok(pipes)
}

/// Memory that is available without swapping, according to the kernel.
fn available_memory() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    parse_available(&text)
}

fn parse_available(meminfo: &str) -> Option<u64> {
    crate::cpu::parse_memory(meminfo, "MemAvailable:")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn the_memory_warm_up_before_a_benchmark_keeps_only_a_few_pages_allocated() {
        let page = page_bytes() as u64;
        let (held, pipes) = hold(10 * stride_bytes(page)).unwrap();
        assert_eq!(held.metadata().unwrap().blocks() * 512, 10 * page);
        assert_eq!(rustix::io::ioctl_fionread(&pipes[0]), Ok(10));
    }

    #[test]
    fn memory_warm_up_keeps_one_page_in_every_2_mib_for_any_page_size() {
        for (page, pages) in [(4 << 10, 509), (16 << 10, 125), (64 << 10, 29)] {
            assert_eq!(stride_bytes(page), pages * page);
        }
    }

    #[test]
    fn available_memory_is_read_from_meminfo() {
        let text = "MemTotal:       24000 kB\nMemFree:  1 kB\nMemAvailable:   23000 kB\n";
        assert_eq!(parse_available(text), Some(23_000 * 1024));
        assert_eq!(parse_available("MemTotal: 1 kB\n"), None);
    }
}
