//! Copies a program's stderr to the worker's, and keeps its end as the reason for a failure.

use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::process::ChildStderr;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use crate::output;

/// Brokers keep the first 512 bytes of a reason, which also has the exit status.
const REASON_BYTES: usize = 440;
/// The reason is made from this much output, of which most may be colours and indentation.
const TAIL_BYTES: usize = 8 << 10;
const LINE_BYTES_MAX: usize = 16 << 10;
/// A process that the program leaves behind may keep the pipe open, and may write to it without end.
const REST_WAIT: Duration = Duration::from_secs(1);
const REST_BYTES_MAX: usize = 2 << 20;

#[derive(Debug, Default)]
pub(in crate::queue) struct Stderr {
    /// `None` once it is closed.
    pipe: Option<ChildStderr>,
    tail: Vec<u8>,
    unprinted: Vec<u8>,
    /// Another thread prints, because a terminal can block for any time, and leases and verdicts must go on.
    printing: Option<JoinHandle<()>>,
}

impl Stderr {
    pub(super) fn new(pipe: Option<ChildStderr>) -> Self {
        Self {
            pipe,
            ..Self::default()
        }
    }

    /// Prints whole lines as they come, so that those of different jobs do not mix. Cancel safe.
    pub(super) async fn forward(&mut self) -> ! {
        while self.read().await {
            match memchr::memrchr(b'\n', &self.unprinted) {
                Some(last) => self.print(last + 1).await,
                None if self.unprinted.len() >= LINE_BYTES_MAX => self.print(LINE_BYTES_MAX).await,
                None => {}
            }
        }
        std::future::pending().await
    }

    /// Reads what is in the pipe after the program's end, without waiting for the worker's stderr.
    pub(super) async fn read_rest(&mut self) {
        let read = async { while self.unprinted.len() < REST_BYTES_MAX && self.read().await {} };
        let _ = timeout(REST_WAIT, read).await;
        self.pipe = None;
    }

    pub(in crate::queue) fn reason(&self) -> String {
        readable_end(&self.tail)
    }

    pub(in crate::queue) async fn print_rest(mut self) {
        if !self.unprinted.is_empty() {
            self.print(self.unprinted.len()).await;
        }
        self.finish_printing().await;
    }

    /// Returns whether there was more to read.
    async fn read(&mut self) -> bool {
        let Some(pipe) = &mut self.pipe else {
            return false;
        };
        let known = self.unprinted.len();
        self.unprinted.reserve(LINE_BYTES_MAX);
        if !matches!(pipe.read_buf(&mut self.unprinted).await, Ok(1..)) {
            self.pipe = None;
        }
        self.tail.extend_from_slice(&self.unprinted[known..]);
        self.tail
            .drain(..self.tail.len().saturating_sub(TAIL_BYTES));
        self.pipe.is_some()
    }

    async fn print(&mut self, bytes: usize) {
        self.finish_printing().await;
        let text = String::from_utf8_lossy(self.unprinted.drain(..bytes).as_slice()).into_owned();
        self.printing = Some(spawn_blocking(move || {
            text.lines().for_each(output::note_lines);
        }));
    }

    async fn finish_printing(&mut self) {
        if let Some(printing) = &mut self.printing {
            let _ = printing.await;
            self.printing = None;
        }
    }
}

/// The end of the output as one line of text, without colours, control characters and bytes that are not UTF-8.
fn readable_end(output: &[u8]) -> String {
    let is_gap = |letter: char| {
        letter.is_whitespace()
            || output::is_unprintable(letter)
            || letter == char::REPLACEMENT_CHARACTER
    };
    let mut text = String::new();
    // Line by line, so that an unfinished escape sequence does not swallow the rest.
    for line in String::from_utf8_lossy(output).lines() {
        let line = anstream::adapter::strip_str(line).to_string();
        for word in line.split(is_gap).filter(|word| !word.is_empty()) {
            text.extend([" ", word]);
        }
    }
    let start = text.ceil_char_boundary(text.len().saturating_sub(REASON_BYTES));
    text[start..].trim_start().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_one_line_of_text_whatever_the_program_printed() {
        for (output, reason) in [
            (
                &b"\x1b[1;31merror\x1b[0m: no such user\n"[..],
                "error: no such user",
            ),
            (
                b"Traceback:\r\n\t  line 3\nKeyError\n",
                "Traceback: line 3 KeyError",
            ),
            (b"\xff\xfe\0\x07 gr\xc3\xbcn", "grün"),
            (b"\x1b]0;an unfinished title\nthe cause", "the cause"),
            (b"\n\n", ""),
        ] {
            assert_eq!(readable_end(output), reason);
        }
    }

    #[test]
    fn a_long_reason_keeps_its_end_in_whole_characters() {
        let reason = readable_end(format!("{}!", "ü".repeat(1000)).as_bytes());
        assert_eq!(reason, format!("{}!", "ü".repeat(219)));
    }
}
