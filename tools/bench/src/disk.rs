//! What memory and disk do by themselves.

use std::hint::black_box;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise};

use crate::latency::Latencies;
use crate::pace::Schedule;
use crate::peer::{CHUNK_BYTES, patterned_bytes};
use crate::pipelines::{fill, rate};
use crate::scratch::Scratch;

/// Larger than any cache, so that memory is measured.
const MEMCPY_BYTES: usize = 128 << 20;
/// Size of the file for small syncs, unless it would hold fewer than [`SYNCS_MIN`] of them. A run ends when it is full.
const SYNC_FILE_BYTES: u64 = 64 << 20;
const SYNCS_MIN: u64 = 32;
/// Most paced writes that share a sync, so that a rate beyond the disk's does not prolong the run.
const SHARED_SYNC_MAX: usize = 16;

/// Bytes per second copied from memory to memory.
pub(crate) fn memcpy(duration: Duration) -> f64 {
    let source = patterned_bytes(MEMCPY_BYTES);
    let mut target = source.clone();
    let start = Instant::now();
    let mut copied = 0;
    while start.elapsed() < duration {
        target.copy_from_slice(black_box(&source));
        black_box(&mut target);
        copied += MEMCPY_BYTES as u64;
    }
    rate(copied, start.elapsed())
}

/// Bytes per second written to a fresh, allocated file in chunks of 1 MiB, never synced.
pub(crate) fn sequential_write(scratch: &Scratch, bytes: u64) -> Result<f64> {
    let file = scratch.allocated_file("sequential", bytes)?;
    let start = Instant::now();
    fill(&file, bytes)?;
    let elapsed = start.elapsed();
    scratch.remove_file("sequential")?;
    Ok(rate(bytes, elapsed))
}

/// Bytes per second written with one `fdatasync` per 1 MiB.
pub(crate) fn sequential_write_synced(
    scratch: &Scratch,
    bytes_max: u64,
    duration: Duration,
) -> Result<f64> {
    let file = scratch.allocated_file("sequential-synced", bytes_max)?;
    let chunk = patterned_bytes(CHUNK_BYTES);
    let start = Instant::now();
    let mut position = 0;
    while position < bytes_max && start.elapsed() < duration {
        file.write_all_at(&chunk, position)?;
        file.sync_data().context("fdatasync")?;
        position += chunk.len() as u64;
    }
    let elapsed = start.elapsed();
    scratch.remove_file("sequential-synced")?;
    Ok(rate(position, elapsed))
}

/// Latency of synced writes of 1 MiB at a fixed rate, each from the time at which it was due. Those that are due together
/// share a sync. The file is written round and round, so nothing is deleted meanwhile.
pub(crate) fn paced_writes(
    scratch: &Scratch,
    bytes_per_s: u64,
    bytes_max: u64,
    mut goes_on: impl FnMut(Duration) -> bool,
) -> Result<Latencies> {
    let (chunk, step) = (patterned_bytes(CHUNK_BYTES), CHUNK_BYTES as u64);
    let file_bytes = bytes_max.next_multiple_of(step).max(step);
    let file = scratch.allocated_file("paced", file_bytes)?;
    let mut latencies = Latencies::new();
    let start = Instant::now();
    let schedule = Schedule::new(start, bytes_per_s.max(1));
    let mut written = 0;
    while goes_on(schedule.due(written).max(Instant::now()) - start) {
        std::thread::sleep(schedule.due(written) - Instant::now());
        let due = written..schedule.due_by(Instant::now());
        let group = due.step_by(CHUNK_BYTES).take(SHARED_SYNC_MAX);
        for position in group.clone() {
            file.write_all_at(&chunk, position % file_bytes)?;
            written += step;
        }
        file.sync_data().context("fdatasync")?;
        group.for_each(|position| latencies.record(schedule.due(position).elapsed()));
        // The next writes reuse this memory, which is warm.
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    scratch.remove_file("paced")?;
    Ok(latencies)
}

/// Latency of appending `bytes` bytes to an allocated file and syncing them, one after the other.
pub(crate) fn fdatasync(scratch: &Scratch, bytes: usize, duration: Duration) -> Result<Latencies> {
    let file_bytes = SYNC_FILE_BYTES.max(SYNCS_MIN * bytes as u64);
    let file = scratch.allocated_file("small-appends", file_bytes)?;
    let record = patterned_bytes(bytes);
    let mut latencies = Latencies::new();
    let start = Instant::now();
    let mut position = 0;
    while start.elapsed() < duration && position + bytes as u64 <= file_bytes {
        let begin = Instant::now();
        file.write_all_at(&record, position)?;
        file.sync_data().context("fdatasync")?;
        latencies.record(begin.elapsed());
        position += bytes as u64;
    }
    scratch.remove_file("small-appends")?;
    Ok(latencies)
}
