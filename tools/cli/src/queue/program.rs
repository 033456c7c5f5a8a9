//! The process that `highwater queue work` runs for one record.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_client::Job;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStderr, Command};

use crate::output;

/// Brokers keep the first 512 bytes of a reason, which also has the exit status.
const TAIL_BYTES: usize = 440;
const LINE_BYTES_MAX: u64 = 16 << 10;
/// Linux starts no program with a variable of over 128 KiB.
const KEY_BYTES_MAX: usize = 32 << 10;
/// A process that the program leaves behind may keep its stderr open.
const STDERR_WAIT: Duration = Duration::from_secs(1);

/// The process groups of the programs that have not been reaped.
static RUNNING: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// For a process that is about to exit: the lock stays held, so that no program starts afterwards.
pub(super) fn kill_all() {
    let running = MutexGuard::leak(RUNNING.lock());
    running.iter().copied().for_each(kill);
}

fn group_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

fn kill(group: Pid) {
    // It may have ended.
    let _ = kill_process_group(group, Signal::KILL);
}

pub(super) fn start(words: &[OsString], queue: &str, job: &Job) -> io::Result<Child> {
    let record = job.record();
    // With a pipe, the death of this process would look like the end of a shorter value.
    let value = File::from(memfd_create("value", MemfdFlags::CLOEXEC)?);
    value.write_all_at(record.value.as_deref().unwrap_or_default(), 0)?;
    let key = record.key.as_deref().filter(|k| k.len() <= KEY_BYTES_MAX);
    let text = |text: String| Some(text.into_bytes());
    let mut command = Command::new(&words[0]);
    for (name, value) in [
        ("QUEUE", text(queue.to_owned())),
        ("TOPIC", text(job.topic().to_string())),
        ("PARTITION", text(job.partition().to_string())),
        ("OFFSET", text(job.offset().to_string())),
        ("ATTEMPT", text(job.attempt().to_string())),
        ("KEY", key.map(<[u8]>::to_vec)),
        ("KEY_BASE64", key.map(|k| BASE64_STANDARD.encode(k).into())),
    ] {
        let name = format!("HIGHWATER_JOB_{name}");
        match value.filter(|value| !value.contains(&0)) {
            Some(value) => command.env(name, OsStr::from_bytes(&value)),
            None => command.env_remove(name),
        };
    }
    spawn(
        command
            .args(&words[1..])
            .stdin(value)
            .stderr(Stdio::piped()),
    )
}

/// In a group of its own, a program gets no Ctrl-C from the terminal, and can be killed with its children.
fn spawn(command: &mut Command) -> io::Result<Child> {
    // The program runs before `spawn` returns, and `kill_all` must not miss it.
    let mut running = RUNNING.lock();
    let child = command.process_group(0).spawn()?;
    running.extend(group_of(&child));
    Ok(child)
}

/// Waits for the program, and kills it if `stop` comes first. Returns its status or why it has none, and the end of its stderr.
pub(super) async fn finish(
    mut child: Child,
    stop: impl Future<Output = &'static str>,
) -> (Result<ExitStatus, String>, String) {
    let group = group_of(&child);
    let (exited, has_exited) = tokio::sync::oneshot::channel::<()>();
    let stderr = child.stderr.take();
    let wait = async {
        let status = tokio::select! {
            biased;
            status = child.wait() => status.map_err(|error| error.to_string()),
            why = stop => {
                group.into_iter().for_each(kill);
                let _ = child.kill().await;
                Err(why.to_owned())
            }
        };
        RUNNING.lock().retain(|other| Some(*other) != group);
        drop(exited);
        status
    };
    let give_up = async {
        let _ = has_exited.await;
        tokio::time::sleep(STDERR_WAIT).await;
    };
    let (status, tail) = tokio::join!(wait, forward(stderr, give_up));
    (status, tail.unwrap_or_default())
}

/// Copies lines to our stderr, and returns their end.
async fn forward(stderr: Option<ChildStderr>, give_up: impl Future<Output = ()>) -> Option<String> {
    let (mut stderr, mut tail) = (BufReader::new(stderr?), String::new());
    let (mut give_up, mut is_open) = (std::pin::pin!(give_up), true);
    while is_open {
        let (mut line, mut limited) = (Vec::new(), (&mut stderr).take(LINE_BYTES_MAX));
        is_open = tokio::select! {
            read = limited.read_until(b'\n', &mut line) => matches!(read, Ok(1..)),
            () = &mut give_up => false,
        };
        let line = String::from_utf8_lossy(&line);
        line.lines().for_each(output::note_lines);
        tail += &line;
        tail.drain(..tail.ceil_char_boundary(tail.len().saturating_sub(TAIL_BYTES)));
    }
    Some(tail.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_child_process_group_is_tracked_from_spawn_until_it_finishes() {
        let child = spawn(&mut Command::new("true")).unwrap();
        let group = group_of(&child).unwrap();
        assert!(RUNNING.lock().contains(&group));
        finish(child, std::future::pending()).await.0.unwrap();
        assert!(!RUNNING.lock().contains(&group));
    }
}
