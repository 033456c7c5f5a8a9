//! The reference for three replicas: what they would be without protocol, index and syncs.
//!
//! This process receives one loopback stream, checksums it, writes it to a fresh file and sends it on to two processes,
//! which checksum and write it too.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use highwater_protocol::checksum::crc32c;

use crate::cpu::cpu_time;
use crate::peer::{CHUNK_BYTES, Peer, Role};
use crate::pipelines::rate;
use crate::scratch::Scratch;

const FILES: [&str; 3] = ["leader", "follower-1", "follower-2"];

/// One run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Relayed {
    pub(crate) bytes_per_s: f64,
    /// CPU time of the three processes that write.
    pub(crate) cpu_s_per_gb: f64,
}

/// Writes `bytes` into each of three files.
pub(crate) fn relay(scratch: &Scratch, bytes: u64) -> Result<Relayed> {
    let [own, others @ ..] = FILES;
    let file = scratch.allocated_file(own, bytes)?;
    let mut producer = Peer::start(scratch, Role::Send, bytes, None)?;
    let mut followers = Vec::new();
    for name in others {
        scratch.allocated_file(name, bytes)?;
        let mut follower = Peer::start(scratch, Role::Store, bytes, Some(&scratch.path(name)))?;
        follower.go()?;
        followers.push(follower);
    }
    let used = |followers: &[Peer]| -> Result<Duration> {
        let pids = followers.iter().map(Peer::pid).chain([std::process::id()]);
        let times: Option<Duration> = pids.map(cpu_time).sum();
        times.context("reading the CPU time of a process")
    };
    let (start, used_before) = (Instant::now(), used(&followers)?);
    producer.go()?;
    let forward = |chunk: &[u8]| {
        let mut followers = followers.iter_mut();
        followers.try_for_each(|follower| follower.stream().write_all(chunk))
    };
    store(producer.stream(), &file, bytes, forward).context("relaying a stream")?;
    for follower in &mut followers {
        let done = follower.stream().read_exact(&mut [0]);
        done.context("waiting for a peer to write its file")?;
    }
    let relayed = Relayed {
        bytes_per_s: rate(bytes, start.elapsed()),
        cpu_s_per_gb: 1e9 / rate(bytes, used(&followers)? - used_before),
    };
    FILES
        .iter()
        .try_for_each(|name| scratch.remove_file(name))?;
    Ok(relayed)
}

/// Receives `bytes` in chunks; checksums and writes each, and passes it to `forward`.
pub(crate) fn store(
    stream: &mut dyn Read,
    file: &File,
    bytes: u64,
    mut forward: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    for position in (0..bytes).step_by(CHUNK_BYTES) {
        let left = usize::try_from(bytes - position).unwrap_or(usize::MAX);
        let chunk = &mut buffer[..left.min(CHUNK_BYTES)];
        stream.read_exact(chunk)?;
        std::hint::black_box(crc32c(chunk));
        file.write_all_at(chunk, position)?;
        forward(chunk)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::patterned_bytes;

    #[test]
    fn the_replication_baseline_benchmark_stores_and_forwards_every_byte_it_receives() {
        let sent = patterned_bytes(2 * CHUNK_BYTES + 17);
        let (mut file, mut passed) = (tempfile::tempfile().unwrap(), Vec::new());
        let pass = |chunk: &[u8]| {
            passed.extend_from_slice(chunk);
            Ok(())
        };
        store(&mut &sent[..], &file, sent.len() as u64, pass).unwrap();
        let mut written = Vec::new();
        file.read_to_end(&mut written).unwrap();
        assert!(written == sent && passed == sent);
    }
}
