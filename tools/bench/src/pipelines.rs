//! The two bare pipelines that bound any broker on this machine, and loopback by itself.
//!
//! `sink` is what a produce path would be without protocol, checks and index: one loopback stream
//! received into a fresh, allocated file. `source` is what a consume path would be: a file in the
//! page cache sent over one loopback stream and received in another process.
//!
//! Each has two methods, one that passes the bytes through the process and one that leaves them in
//! the kernel. Which is faster depends on the machine, so both are measured, and the faster one is
//! the limit. With TLS the process has to see the bytes, which leaves only the first.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater_protocol::checksum::crc32c;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use serde::Serialize;

use crate::peer::{CHUNK_BYTES, Peer, Role, send};
use crate::scratch::Scratch;

/// The default of `flush.max.delay`.
const SYNC_INTERVAL: Duration = Duration::from_millis(100);

/// How a pipeline moves its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Method {
    /// From the socket into a reused buffer, and from there to the file.
    Write,
    /// From the socket through a pipe to the file.
    Splice,
    /// From a map of the file to the socket.
    Map,
    /// From the file to the socket.
    Sendfile,
}

impl Method {
    /// The method that was the faster one in most runs.
    pub(crate) fn most_frequent(winners: &[Method]) -> Option<Method> {
        let wins = |method: &Method| winners.iter().filter(|winner| *winner == method).count();
        winners.iter().copied().max_by_key(wins)
    }
}

impl fmt::Display for Method {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Method::Write => "write",
            Method::Splice => "splice",
            Method::Map => "map",
            Method::Sendfile => "sendfile",
        })
    }
}

/// The rate of a pipeline, and the method that reached it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Pipeline {
    pub(crate) bytes_per_s: f64,
    pub(crate) method: Method,
}

impl Pipeline {
    fn new(method: Method, bytes_per_s: f64) -> Pipeline {
        Pipeline {
            bytes_per_s,
            method,
        }
    }

    fn faster(self, other: Pipeline) -> Pipeline {
        if other.bytes_per_s > self.bytes_per_s {
            other
        } else {
            self
        }
    }
}

/// Bytes per second of `streams` loopback connections from as many processes.
pub(crate) fn loopback(scratch: &Scratch, streams: u32, bytes: u64) -> Result<f64> {
    let bytes_each = bytes / u64::from(streams.max(1));
    let mut peers = (0..streams)
        .map(|_| Peer::start(scratch, Role::Send, bytes_each, None))
        .collect::<Result<Vec<Peer>>>()?;
    let start = Instant::now();
    thread::scope(|scope| {
        let receivers: Vec<_> = peers
            .iter_mut()
            .map(|peer| scope.spawn(move || receive(peer, bytes_each, |_, _| Ok(()))))
            .collect();
        for receiver in receivers {
            receiver
                .join()
                .map_err(|_| anyhow::anyhow!("a receiving thread panicked"))??;
        }
        anyhow::Ok(())
    })?;
    Ok(rate(bytes_each * u64::from(streams), start.elapsed()))
}

/// One loopback stream received into a fresh, allocated file.
pub(crate) fn sink(scratch: &Scratch, bytes: u64) -> Result<Pipeline> {
    let measure = |method, fill: fn(&mut Peer, &File, u64) -> Result<()>| {
        let file = scratch.allocated_file("sink", bytes)?;
        let mut peer = Peer::start(scratch, Role::Send, bytes, None)?;
        let start = Instant::now();
        fill(&mut peer, &file, bytes)?;
        let pipeline = Pipeline::new(method, rate(bytes, start.elapsed()));
        scratch.remove_file("sink")?;
        anyhow::Ok(pipeline)
    };
    let written = measure(Method::Write, receive_and_write)?;
    if scratch.tls().is_some() {
        return Ok(written);
    }
    Ok(written.faster(measure(Method::Splice, splice_to_file)?))
}

/// Bytes per second of `sink` with the work that no producer and broker can leave out: batches, checksums at both ends, and
/// syncs in the background.
pub(crate) fn checked_sink(scratch: &Scratch, bytes: u64) -> Result<f64> {
    // Small writes stay in the processor's cache, and large ones make large folios.
    let small = checked_sink_with(scratch, bytes, CHUNK_BYTES / 8)?;
    Ok(small.max(checked_sink_with(scratch, bytes, CHUNK_BYTES)?))
}

fn checked_sink_with(scratch: &Scratch, bytes: u64, write_bytes: usize) -> Result<f64> {
    let mut buffer = vec![0; write_bytes];
    let file = &scratch.allocated_file("sink", bytes)?;
    let mut peer = Peer::start(scratch, Role::SendBatches, bytes, None)?;
    let elapsed = thread::scope(|scope| {
        let ((running, ended), start) = (mpsc::channel::<()>(), Instant::now());
        let syncs = scope.spawn(move || {
            let mut due = start + SYNC_INTERVAL;
            while ended.recv_timeout(due - Instant::now()) == Err(RecvTimeoutError::Timeout) {
                due = Instant::now() + SYNC_INTERVAL;
                file.sync_data().context("fdatasync")?;
            }
            anyhow::Ok(())
        });
        peer.go()?;
        for position in (0..bytes).step_by(write_bytes) {
            buffer.truncate(usize::try_from(bytes - position)?);
            peer.stream()
                .read_exact(&mut buffer)
                .context("receiving from the peer")?;
            std::hint::black_box(crc32c(&buffer));
            file.write_all_at(&buffer, position)
                .context("writing the file of the sink")?;
        }
        let elapsed = start.elapsed();
        drop(running);
        syncs.join().ok().context("the syncing thread panicked")??;
        anyhow::Ok(elapsed)
    })?;
    scratch.remove_file("sink")?;
    Ok(rate(bytes, elapsed))
}

/// A file in the page cache sent over one loopback stream and received.
pub(crate) fn source(scratch: &Scratch, bytes: u64) -> Result<Pipeline> {
    let file = scratch.allocated_file("source", bytes)?;
    fill(&file, bytes)?;
    let measure = |method, role| {
        let mut peer = Peer::start(scratch, role, bytes, Some(&scratch.path("source")))?;
        let start = Instant::now();
        receive(&mut peer, bytes, |_, _| Ok(()))?;
        anyhow::Ok(Pipeline::new(method, rate(bytes, start.elapsed())))
    };
    let mut best = measure(Method::Map, Role::SendMap)?;
    if scratch.tls().is_none() {
        best = best.faster(measure(Method::Sendfile, Role::SendFile)?);
    }
    scratch.remove_file("source")?;
    Ok(best)
}

fn receive_and_write(peer: &mut Peer, file: &File, bytes: u64) -> Result<()> {
    receive(peer, bytes, |chunk, position| {
        file.write_all_at(chunk, position)
            .context("writing the file of the sink")
    })
}

fn splice_to_file(peer: &mut Peer, file: &File, bytes: u64) -> Result<()> {
    let (from_pipe, into_pipe) = pipe_with(PipeFlags::CLOEXEC).context("creating a pipe")?;
    // If the kernel's limit is lower, the pipe keeps its size and takes smaller pieces.
    let _ = fcntl_setpipe_size(&into_pipe, CHUNK_BYTES);
    let flags = SpliceFlags::empty();
    peer.go()?;
    let mut position = 0;
    while position < bytes {
        let mut in_pipe = splice(&peer.socket, None, &into_pipe, None, CHUNK_BYTES, flags)
            .context("receiving from the peer")?;
        ensure!(
            in_pipe > 0,
            "the peer process ended after {position} of {bytes} bytes"
        );
        while in_pipe > 0 {
            in_pipe -= splice(&from_pipe, None, file, Some(&mut position), in_pipe, flags)
                .context("writing the file of the sink")?;
        }
    }
    Ok(())
}

/// Receives exactly `bytes` into one buffer that is used again and again.
fn receive(
    peer: &mut Peer,
    bytes: u64,
    mut take: impl FnMut(&[u8], u64) -> Result<()>,
) -> Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    peer.go()?;
    let mut position = 0;
    while position < bytes {
        let read = peer.stream().read(&mut buffer);
        let length = read.context("receiving from the peer")?;
        ensure!(
            length > 0,
            "the peer process ended after {position} of {bytes} bytes"
        );
        take(&buffer[..length], position)?;
        position += length as u64;
    }
    Ok(())
}

/// Writes `bytes` patterned bytes from the start of the file.
pub(crate) fn fill(mut file: &File, bytes: u64) -> Result<()> {
    Ok(send(&mut file, bytes)?)
}

/// Bytes per second.
#[allow(clippy::cast_precision_loss)] // a benchmark moves less than 2^53 bytes
pub(crate) fn rate(count: u64, elapsed: Duration) -> f64 {
    count as f64 / elapsed.as_secs_f64().max(1e-9)
}

#[cfg(test)]
mod tests {
    use super::Method::{Splice, Write};
    use super::{Method, Pipeline};

    #[test]
    fn the_baseline_benchmark_selects_the_io_method_that_is_fastest_most_often() {
        let (slow, fast) = (Pipeline::new(Write, 1.0), Pipeline::new(Splice, 2.0));
        assert_eq!((slow.faster(fast), fast.faster(slow)), (fast, fast));
        assert_eq!(
            Method::most_frequent(&[Write, Splice, Splice, Splice, Write]),
            Some(Splice)
        );
        assert_eq!(Method::most_frequent(&[]), None);
    }
}
