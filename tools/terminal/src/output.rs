//! Results on stdout: a table for people, JSON for programs, CSV for spreadsheets.
//!
//! Subcommands print only through this module, which replaces what could control a terminal. In a text of several lines it cannot
//! tell a name's line feed from the subcommand's own: there a name belongs in a table, or in [`printable`].

mod csv;
mod escape;

use std::fmt::{self, Display};
use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use comfy_table::{CellAlignment, ContentArrangement, presets};
pub use highwater_diagnosis::text::{bytes, count, short_duration};
use serde::Serialize;

pub use self::csv::CsvLayout;
pub(crate) use self::escape::one_line;
pub use self::escape::{escaped, escaped_lines, is_unprintable, printable, printable_lines};
use crate::exit::Failure;

static IS_CLOSED: AtomicBool = AtomicBool::new(false);

static CSV: OnceLock<CsvLayout> = OnceLock::new();

/// Makes [`print_json`] write the list in its value as CSV, for the rest of the process.
pub fn use_csv(layout: CsvLayout) {
    CSV.get_or_init(|| layout);
}

/// Whether results are written as CSV. Errors are text then.
pub(crate) fn is_csv() -> bool {
    CSV.get().is_some()
}

/// A column and how it is aligned.
#[derive(Debug, Clone, Copy)]
pub enum Column {
    /// Words.
    Text(&'static str),
    /// Numbers, aligned on the right.
    Number(&'static str),
}

/// Rows under headings.
#[derive(Debug)]
pub struct Rows {
    table: comfy_table::Table,
}

impl Rows {
    /// A table without rows.
    pub fn new(columns: &[Column]) -> Self {
        let mut table = comfy_table::Table::new();
        table
            .load_style(presets::NOTHING)
            .set_content_arrangement(ContentArrangement::Disabled);
        table.set_header(columns.iter().map(|column| match column {
            Column::Text(name) | Column::Number(name) => *name,
        }));
        for (column, kind) in table.column_iter_mut().zip(columns) {
            column.set_padding((0, 2));
            if let Column::Number(_) = kind {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        Self { table }
    }

    /// Adds a row with one cell per column.
    pub fn push(&mut self, cells: impl IntoIterator<Item = String>) {
        self.table
            .add_row(cells.into_iter().map(|cell| printable(&cell)));
    }
}

impl Display for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.table.lines() {
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// A table with one row for each item, declared column by column: each heading beside its value.
#[derive(Debug)]
pub struct Table<'a, T> {
    items: &'a [T],
    columns: Vec<Column>,
    rows: Vec<Vec<String>>,
}

impl<'a, T> Table<'a, T> {
    /// A table without columns.
    pub fn of(items: &'a [T]) -> Self {
        Self {
            items,
            columns: Vec::new(),
            rows: vec![Vec::new(); items.len()],
        }
    }

    /// Adds a column of words.
    pub fn text(self, heading: &'static str, cell: impl Fn(&T) -> String) -> Self {
        self.column(Column::Text(heading), &cell)
    }

    /// Adds a column that is aligned on the right.
    pub fn number(self, heading: &'static str, cell: impl Fn(&T) -> String) -> Self {
        self.column(Column::Number(heading), &cell)
    }

    /// Adds a column of figures with so many digits after the point.
    pub fn figure(self, heading: &'static str, digits: usize, of: impl Fn(&T) -> f64) -> Self {
        self.column(Column::Number(heading), &|item| {
            format!("{:.digits$}", of(item))
        })
    }

    fn column(mut self, column: Column, cell: &dyn Fn(&T) -> String) -> Self {
        self.columns.push(column);
        for (row, item) in self.rows.iter_mut().zip(self.items) {
            row.push(cell(item));
        }
        self
    }
}

impl<T> Display for Table<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = Rows::new(&self.columns);
        for row in &self.rows {
            rows.push(row.iter().cloned());
        }
        write!(f, "{rows}")
    }
}

/// The value as text; `absent` if there is none.
pub fn text_or(value: Option<impl Display>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
}

/// The value as text; `-` if there is none.
pub fn or_dash(value: Option<impl Display>) -> String {
    text_or(value, "-")
}

/// A flag as a cell of a table.
pub fn yes_or_no(is_so: bool) -> String {
    if is_so { "yes" } else { "no" }.to_owned()
}

/// Writes text to stdout. Of its control characters, only line feeds and tabs stay.
pub fn print(text: impl Display) -> Result<(), Failure> {
    finish(write_lines(&text))
}

/// Writes exactly one line to stdout, whatever the names in it contain.
pub fn print_line(text: impl Display) -> Result<(), Failure> {
    print(printable(&text.to_string()) + "\n")
}

fn write_lines(text: &dyn Display) -> io::Result<()> {
    io::stdout().write_all(printable_lines(&text.to_string()).as_bytes())
}

/// Clears the terminal of stdout, and moves the cursor to its top.
pub fn clear_screen() -> Result<(), Failure> {
    finish(io::stdout().write_all(b"\x1b[H\x1b[2J"))
}

/// Whether a write has found that the reader of stdout is gone. A subcommand that prints in a loop ends then.
pub fn is_closed() -> bool {
    IS_CLOSED.load(Ordering::Relaxed)
}

/// Writes a value to stdout as JSON, indented, or after [`use_csv`] as CSV.
pub fn print_json(value: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(value)
        .map_err(|error| Failure::error(format!("cannot write JSON: {error}")))?;
    match CSV.get() {
        Some(layout) => print_csv(layout, &text),
        None => print(escaped_lines(&text) + "\n"),
    }
}

/// Takes the JSON as text, so that no second serializer is compiled for each type of result.
fn print_csv(layout: &CsvLayout, json: &str) -> Result<(), Failure> {
    let result: serde_json::Value = serde_json::from_str(json)
        .map_err(|error| Failure::error(format!("cannot write CSV: {error}")))?;
    print(layout.render(&result))?;
    csv::remarks(&result).into_iter().for_each(note);
    Ok(())
}

/// Writes the value to stdout if `json` is set, and otherwise the text.
pub fn print_result(json: bool, value: &impl Serialize, text: &dyn Display) -> Result<(), Failure> {
    if json { print_json(value) } else { print(text) }
}

/// Writes a note for people to stderr, as one line.
pub fn note(text: impl Display) {
    note_lines(one_line(&text.to_string()));
}

/// Like [`note`], for a text of several lines.
pub fn note_lines(text: impl Display) {
    // If stderr is closed, the note cannot be printed.
    let _ = writeln!(
        io::stderr().lock(),
        "{}",
        printable_lines(&text.to_string())
    );
}

/// Writes a value to stderr as one line of JSON.
pub fn note_json(value: &serde_json::Value) {
    note(escaped(&value.to_string()));
}

/// If stdout is a file, takes all permissions on it from other users. The shell has created it without knowing that it gets a secret.
/// A file whose mode this user cannot change stays as its owner has made it.
pub fn close_to_others() {
    const OTHERS: u32 = 0o007;
    if let Ok(file) = io::stdout().as_fd().try_clone_to_owned().map(File::from)
        && let Ok(metadata) = file.metadata()
        && metadata.is_file()
    {
        let mode = metadata.permissions().mode() & 0o7777 & !OTHERS;
        let _ = file.set_permissions(Permissions::from_mode(mode));
    }
}

/// Writes text that exists nowhere else to stdout. A closed pipe is an error, too.
pub fn print_only_copy(text: impl Display) -> Result<(), Failure> {
    let written = write_lines(&text).and_then(|()| io::stdout().flush());
    written.map_err(|error| Failure::error(format!("cannot write to stdout: {error}")))
}

/// Flushes stdout after a write. A reader may close the pipe early (`| head`), which is not an error.
pub fn finish(result: io::Result<()>) -> Result<(), Failure> {
    match result.and_then(|()| io::stdout().flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
            IS_CLOSED.store(true, Ordering::Relaxed);
            Ok(())
        }
        Err(error) => Err(Failure::error(format!("cannot write to stdout: {error}"))),
    }
}

/// Indented lines of at most `width` columns, broken between words, without control characters.
pub fn wrap(indent: &str, text: &str, width: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in printable(text).split_whitespace() {
        match lines
            .last_mut()
            .filter(|line| line.len() + word.len() < width)
        {
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(format!("{indent}{word}")),
        }
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_rows_are_aligned_and_have_no_trailing_whitespace() {
        let mut rows = Rows::new(&[Column::Text("NAME"), Column::Number("RECORDS")]);
        rows.push(["orders".to_owned(), "7".to_owned()]);
        rows.push(["x".to_owned(), "12345678".to_owned()]);
        assert_eq!(
            rows.to_string(),
            "NAME     RECORDS\norders         7\nx       12345678\n"
        );
    }

    #[test]
    fn control_characters_in_table_cells_are_replaced() {
        let mut rows = Rows::new(&[Column::Text("NAME")]);
        rows.push(["a\x1b[2Jb".to_owned()]);
        assert_eq!(rows.to_string(), "NAME\na\u{fffd}[2Jb\n");
    }
}
