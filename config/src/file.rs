//! Reads a configuration file into names and values, each with its line.

use std::collections::BTreeMap;
use std::path::Path;

use highwater_protocol::text::syntax::other_format;
use highwater_protocol::text::{self, TextError};
use toml::de::{DeTable, DeValue};

use crate::error::Fault;
use crate::origin::Origin;
use crate::syntax::syntax_problem;
use crate::{input, server_properties};

/// Largest configuration file; more is not a configuration.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 20;

/// Most settings in a file. Each unknown one costs a search for the nearest name.
pub(crate) const ENTRIES_MAX: usize = 1000;

pub(crate) const TOO_MANY: &str =
    "the file has more than 1000 settings, so it is not a configuration";

/// Most lines whose syntax errors are reported.
const SYNTAX_FAULTS_MAX: usize = 20;

/// A value before anyone looked at its setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Raw {
    /// As text: what environment and flags give, and TOML's strings and numbers.
    Text(String),
    /// TOML's arrays.
    List(Vec<String>),
    /// What no setting can be, by its name.
    Other(&'static str),
}

/// A setting of the file.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) value: Raw,
    pub(crate) line: usize,
}

/// What a file says.
#[derive(Debug, Clone, Default)]
pub(crate) struct Contents {
    pub(crate) entries: Vec<Entry>,
    pub(crate) faults: Vec<Fault>,
    pub(crate) warnings: Vec<String>,
    /// A fault unless some layer sets `cluster.seeds`.
    pub(crate) without_seeds: Option<Fault>,
    /// The variables of Kafka's image, which count as further lines of the file, by the numbers of those lines.
    pub(crate) variables: BTreeMap<usize, String>,
}

impl Contents {
    /// Where the setting of a line comes from.
    pub(crate) fn origin(&self, path: &Path, line: usize) -> Origin {
        match self.variables.get(&line).cloned() {
            Some(variable) => Origin::Environment { variable },
            None => Origin::File {
                path: path.to_owned(),
                line,
            },
        }
    }
}

/// Reads a file, or says why that is impossible.
pub(crate) fn read(path: &Path) -> Result<Contents, TextError> {
    let text = text::decode(&input::read(path, FILE_BYTES_MAX)?)?;
    Ok(parse(path, &text))
}

/// As [`read`], of a text.
pub(crate) fn parse(path: &Path, text: &str) -> Contents {
    if server_properties::is_recognized(path, text) {
        return server_properties::parse(path, text);
    }
    let (mut entries, problems) = parse_toml(text);
    let mut problems = match entries.get(ENTRIES_MAX) {
        Some(beyond) => vec![(beyond.line, TOO_MANY.to_owned())],
        None => problems,
    };
    if let Some((_, problem)) = problems.first_mut() {
        let is_kafka = server_properties::looks_so(text);
        if is_kafka {
            problem.push_str("; if this is Kafka's file, end its name in .properties");
        }
        // One cause explains every line.
        if is_kafka || other_format(text).is_some() || entries.len() > ENTRIES_MAX {
            problems.truncate(1);
            entries.clear();
        }
    }
    let faults = problems.into_iter().map(|(line, problem)| {
        let path = path.to_owned();
        let origin = Origin::File { path, line };
        Fault::Syntax { origin, problem }
    });
    Contents {
        entries,
        faults: faults.collect(),
        ..Contents::default()
    }
}

/// The settings, and the first syntax error of each line that has one. Tables are only a way to write
/// names: `[network]` with `threads = 4` in it is `network.threads = 4`.
fn parse_toml(text: &str) -> (Vec<Entry>, Vec<(usize, String)>) {
    let lines = Lines(text.match_indices('\n').map(|(at, _)| at).collect());
    let (table, errors) = DeTable::parse_recoverable(text);
    let line_of = |error: &toml::de::Error| lines.of(error.span().map_or(0, |span| span.start));
    let mut errors: Vec<_> = errors.iter().map(|error| (line_of(error), error)).collect();
    errors.sort_by_key(|(line, _)| *line);
    errors.dedup_by_key(|(line, _)| *line);
    let mut entries = Vec::new();
    flatten("", table.get_ref(), &lines, &mut entries);
    // What the parser makes of a broken line is not what was meant, and may be a secret.
    entries.retain(|entry| {
        errors
            .binary_search_by_key(&entry.line, |(line, _)| *line)
            .is_err()
    });
    // The parser sorts by name; people read from top to bottom.
    entries.sort_by_key(|entry| entry.line);
    let reported = errors.into_iter().take(SYNTAX_FAULTS_MAX);
    let problems = reported.map(|(line, error)| (line, syntax_problem(text, error).1));
    (entries, problems.collect())
}

fn flatten(prefix: &str, table: &DeTable<'_>, lines: &Lines, entries: &mut Vec<Entry>) {
    for (name, value) in table {
        let key = if prefix.is_empty() {
            name.get_ref().to_string()
        } else {
            format!("{prefix}.{}", name.get_ref())
        };
        let line = lines.of(name.span().start);
        let value = match value.get_ref() {
            DeValue::Table(inner) => {
                flatten(&key, inner, lines, entries);
                continue;
            }
            DeValue::Array(items) => {
                let items: Option<Vec<_>> =
                    items.iter().map(|item| scalar(item.get_ref())).collect();
                items.map_or(Raw::Other("a list of lists or tables"), Raw::List)
            }
            DeValue::Datetime(_) => Raw::Other("a date"),
            other => scalar(other).map_or(Raw::Other("not a value"), Raw::Text),
        };
        entries.push(Entry { key, value, line });
    }
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        // `0x10` and the like stay as they were written: no setting reads them.
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Float(number) => Some(number.to_string()),
        DeValue::Boolean(truth) => Some(truth.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}

/// The byte positions of a text's line ends.
struct Lines(Vec<usize>);

impl Lines {
    fn of(&self, at: usize) -> usize {
        self.0.partition_point(|end| *end < at) + 1
    }
}
