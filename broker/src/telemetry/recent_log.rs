//! The last lines of the process's log, in memory, for support bundles.

use std::collections::VecDeque;
use std::io;

use parking_lot::Mutex;

const BYTES_MAX: usize = 1 << 20;

/// A longer line is cut, so that it does not displace many others.
const LINE_BYTES_MAX: usize = 8 << 10;

/// A process has one log, however many brokers it runs.
static LINES: Mutex<Lines> = Mutex::new(Lines(VecDeque::new()));

/// A writer that keeps the last MiB of the log for `highwater support bundle`. A program that runs a broker gives it to
/// its `tracing` subscriber, which writes each event with one call.
#[derive(Debug, Clone, Copy, Default)]
pub struct RecentLog;

impl RecentLog {
    /// The lines, the oldest first.
    pub(crate) fn text() -> Vec<u8> {
        let lines = LINES.lock();
        <[&[u8]; 2]>::from(lines.0.as_slices()).concat()
    }
}

impl io::Write for RecentLog {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = plain(event);
        LINES.lock().push(&line);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Lines(VecDeque<u8>);

impl Lines {
    fn push(&mut self, line: &str) {
        // Growth by doubling could reserve almost twice the limit. Pages that are never written cost nothing.
        self.0.reserve_exact(BYTES_MAX - self.0.len());
        while self.0.len() + line.len() > BYTES_MAX {
            let end = self.0.iter().position(|byte| *byte == b'\n');
            self.0.drain(..end.map_or(self.0.len(), |end| end + 1));
        }
        self.0.extend(line.as_bytes());
    }
}

/// An event without the colours of a terminal, cut to the limit, with a newline.
fn plain(event: &[u8]) -> String {
    let event = String::from_utf8_lossy(event);
    let mut parts = event.trim_end().split("\x1b[");
    let mut line = parts.next().unwrap_or_default().to_owned();
    line.extend(parts.map(|part| part.split_once('m').map_or(part, |(_, text)| text)));
    line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
    line.push('\n');
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_in_memory_log_buffer_drops_its_oldest_lines_to_stay_within_its_size_limit() {
        let mut lines = Lines::default();
        for number in 0..30_000 {
            let event = format!("\x1b[32m INFO\x1b[0m line {number} {:50}.\n", "");
            lines.push(&plain(event.as_bytes()));
        }
        lines.push(&plain("é".repeat(BYTES_MAX).as_bytes()));
        assert_eq!(lines.0.capacity(), BYTES_MAX);
        let text = String::from_utf8(lines.0.into()).unwrap();
        assert!(text.len() > BYTES_MAX - 100);
        let mut lines = text.lines().rev();
        assert_eq!(lines.next().unwrap().len(), LINE_BYTES_MAX);
        for (line, number) in lines.zip((0..30_000).rev()) {
            assert!(line.starts_with(&format!(" INFO line {number} ")), "{line}");
        }
    }
}
