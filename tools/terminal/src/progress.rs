//! Progress messages, on a terminal only.

use std::io::IsTerminal as _;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

const OF_A_TOTAL: &str =
    "{wide_bar} {binary_bytes}/{binary_total_bytes}  {binary_bytes_per_sec}  {msg}  {eta} left";
const MESSAGE: &str = "{spinner} {msg}  {elapsed}";
const WITHOUT_END: &str = "{spinner} {binary_bytes}  {binary_bytes_per_sec}  {msg}  {elapsed}";

/// A line on stderr with the progress of a long command; nothing if stderr is not a terminal.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
}

impl Progress {
    /// Shows nothing.
    pub fn hidden() -> Self {
        Self {
            bar: ProgressBar::hidden(),
        }
    }

    /// Bytes, of a total if it is known.
    pub fn bytes(total: Option<u64>) -> Self {
        match total {
            Some(total) => Self::shown(ProgressBar::new(total), OF_A_TOTAL),
            None => Self::shown(ProgressBar::new_spinner(), WITHOUT_END),
        }
    }

    /// A message that changes.
    pub fn message() -> Self {
        Self::shown(ProgressBar::new_spinner(), MESSAGE)
    }

    fn shown(bar: ProgressBar, template: &str) -> Self {
        if !std::io::stderr().is_terminal() {
            return Self::hidden();
        }
        let style = ProgressStyle::with_template(template)
            .expect("the template is a constant that a test has parsed");
        bar.set_style(style);
        bar.enable_steady_tick(Duration::from_millis(200));
        Self { bar }
    }

    /// Whether the line is visible.
    pub fn is_shown(&self) -> bool {
        !self.bar.is_hidden()
    }

    /// Changes the message.
    pub fn say(&self, message: impl AsRef<str>) {
        self.bar
            .set_message(crate::output::printable(message.as_ref()));
    }

    /// Prints a line that stays, also if stderr is not a terminal.
    pub fn note(&self, line: &str) {
        self.bar.suspend(|| crate::output::note(line));
    }

    /// Hides the line while something else is printed.
    pub fn suspend(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
    }

    /// Adds processed bytes, and sets the number of records.
    pub fn advance(&self, bytes: u64, records: u64) {
        if !self.bar.is_hidden() {
            self.bar.inc(bytes);
            self.bar.set_message(format!("{records} records"));
        }
    }

    /// Adds processed bytes, and keeps the message.
    pub fn add_bytes(&self, bytes: u64) {
        self.bar.inc(bytes);
    }

    /// Removes the line.
    pub fn finish(&self) {
        self.bar.finish_and_clear();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.finish();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_bar_templates_parse() {
        for template in [OF_A_TOTAL, WITHOUT_END, MESSAGE] {
            ProgressStyle::with_template(template).unwrap();
        }
    }

    #[test]
    fn a_hidden_progress_bar_is_not_shown_and_ignores_advances() {
        let progress = Progress::hidden();
        assert!(!progress.is_shown());
        progress.advance(10, 1);
        assert_eq!(progress.bar.position(), 0);
        assert_eq!(progress.bar.message(), "");
        progress.finish();
        assert!(progress.bar.is_finished());
    }
}
