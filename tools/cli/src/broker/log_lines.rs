//! The lines of the broker's log. They quote names that clients have chosen, and their reader may go away.

use std::fmt;
use std::io::{self, Write};

use tracing::field::Field;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{Writer, debug_fn};

use crate::output::{escaped, escaped_lines};

/// The fields of the text format, as `tracing` writes them, but escaped: an event is always one line.
pub(super) fn fields() -> impl for<'a> FormatFields<'a> + Send + Sync + 'static {
    debug_fn(write_field).delimited(" ")
}

fn write_field(writer: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = escaped(&format!("{value:?}"));
    match field.name().trim_start_matches("r#") {
        "message" => writer.write_str(&value),
        name if writer.has_ansi_escapes() => {
            write!(writer, "\x1b[3m{name}\x1b[0m\x1b[2m=\x1b[0m{value}")
        }
        name => write!(writer, "{name}={value}"),
    }
}

/// Writes events to stderr, each with one call.
///
/// It drops what cannot be written. `tracing` would report the error with `eprintln!`, whose panic would abort the broker.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stderr {
    pub(super) is_json: bool,
}

impl Write for Stderr {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let _ = if self.is_json {
            let line = escaped_lines(&String::from_utf8_lossy(event));
            io::stderr().write_all(line.as_bytes())
        } else {
            io::stderr().write_all(event)
        };
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    #[test]
    fn newlines_and_control_characters_in_log_events_are_escaped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let log = tracing_subscriber::fmt().with_ansi(false).without_time();
        let log = log.with_target(false).fmt_fields(fields());
        let log = log.with_writer(File::create(&path).unwrap()).finish();
        let name = "a\x1b[2J\u{9b}\u{202e}\nb";
        tracing::subscriber::with_default(log, || {
            tracing::warn!(group = %name, members = 2, state = "empty", "{name} is late");
        });
        let name = r"a\u001b[2J\u009b\u202e\u000ab";
        assert_eq!(
            fs::read_to_string(path).unwrap(),
            format!(" WARN {name} is late group={name} members=2 state=\"empty\"\n")
        );
    }
}
