//! Makes the disk of a broker hang, as far as that broker can tell: its writes reach the page cache, and no sync returns.
//!
//! `strace` holds the syncs up. Unlike a block device, that needs no root where a user may trace their own processes.

use std::fs;
use std::io::Read as _;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

/// The tail of a log is mapped, and synced with `msync`.
const SYNCS: &str = "fsync,fdatasync,msync";
/// Longer than any outage for which the benchmark waits.
const HANG: Duration = Duration::from_secs(600);
/// Longest time for `strace` to attach to all threads.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The syncs go on when this is dropped. `strace` also ends with the broker.
#[derive(Debug)]
pub(crate) struct HungDisk {
    tracer: Child,
}

impl HungDisk {
    /// Returns when no further sync of the process can complete. The error says what this machine lacks.
    pub(crate) fn of(pid: u32) -> Result<Self> {
        let tracer = Command::new("strace")
            .args(["-f", "-qq", "-o", "/dev/null", "-p", &pid.to_string()])
            .arg(format!("-etrace={SYNCS}"))
            .arg(format!("-einject={SYNCS}:delay_enter={}", HANG.as_micros()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .context("it needs the program strace, which cannot be started")?;
        let mut disk = Self { tracer };
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !is_traced(pid, disk.tracer.id()) {
            if disk.tracer.try_wait()?.is_some() {
                let mut said = String::new();
                if let Some(mut stderr) = disk.tracer.stderr.take() {
                    stderr.read_to_string(&mut said)?;
                }
                bail!(
                    "strace cannot trace a broker, which needs root or kernel.yama.ptrace_scope=0 ({})",
                    said.lines().last().unwrap_or("it gives no reason")
                );
            }
            ensure!(
                Instant::now() < deadline,
                "strace has not attached to a broker after {WAIT_TIMEOUT:?}"
            );
            thread::sleep(Duration::from_millis(2));
        }
        Ok(disk)
    }
}

impl Drop for HungDisk {
    fn drop(&mut self) {
        // Both fail only when the process has been reaped already.
        let _ = self.tracer.kill();
        let _ = self.tracer.wait();
    }
}

fn is_traced(pid: u32, tracer: u32) -> bool {
    let Ok(tasks) = fs::read_dir(format!("/proc/{pid}/task")) else {
        return false;
    };
    let line = format!("TracerPid:\t{tracer}\n");
    // The entry of a thread that has just ended cannot be read.
    let statuses = tasks.flatten().map(|task| task.path().join("status"));
    statuses
        .filter_map(|path| fs::read_to_string(path).ok())
        .all(|status| status.contains(&line))
}
