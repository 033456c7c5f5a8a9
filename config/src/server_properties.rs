//! Reads Kafka's `server.properties` into our settings.
//!
//! A setting is taken over if it means the same here, refused if the broker would be less secure or
//! less durable without it, and otherwise ignored and listed.

mod image;
mod limits;
mod listeners;
mod quorum;
mod rules;

use std::collections::BTreeMap;
use std::path::Path;

use highwater_protocol::properties::{self, Property};
use highwater_protocol::text::TextError;
use highwater_protocol::text::syntax::{TYPOGRAPHIC_QUOTES, is_name, significant_lines};
use highwater_protocol::variable::unquoted;
use toml::de::DeTable;

pub use self::image::KafkaImage;
use self::rules::Rule;
use crate::broker::BrokerConfig;
use crate::error::Fault;
use crate::file::{Contents, ENTRIES_MAX, Entry, Raw, TOO_MANY};
use crate::origin::Origin;
use crate::setting::ValueError;
use crate::table::find;
use crate::units::parse_size;

const OF_A_CLUSTER: &str = "the file is that of a broker in a cluster, but without `cluster.seeds` each broker would form \
    a cluster of its own; set `cluster.seeds` to the `listen` addresses of the brokers, or leave it empty \
    (`cluster.seeds=`) for a single broker";

const NOT_A_NAME: &str = "the line does not start with the name of a setting; this file is read as Kafka's \
    server.properties, which has `name=value`";

/// The assignment that counts for each name.
type Assignments = BTreeMap<String, Property>;

/// Whether the file's name says that it has properties, as in `server.properties.bak`.
fn is_named_so(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    name.to_string_lossy().contains(".properties")
}

/// Whether a file is read as Kafka's. One that is TOML and uses more of it than `name=number` never is.
pub(crate) fn is_recognized(path: &Path, text: &str) -> bool {
    let extension = path.extension().unwrap_or_default();
    if ["toml", "yaml", "yml", "json"]
        .iter()
        .any(|other| extension.eq_ignore_ascii_case(other))
    {
        return false;
    }
    let uses_toml = significant_lines(text).any(|line| line.contains(['"', '\'', '[', '#']));
    (is_named_so(path) || looks_so(text)) && !(uses_toml && DeTable::parse(text).is_ok())
}

/// Whether every line is `name=value` without quotes, and one has a name of Kafka's.
pub(crate) fn looks_so(text: &str) -> bool {
    let lines: Vec<&str> = text.lines().collect();
    let is_plain = |one: &Property| {
        let has_sign = lines
            .get(one.line - 1)
            .is_some_and(|line| line.contains('='));
        let is_quoted =
            one.value.starts_with(['"', '\'', '[']) || one.value.starts_with(TYPOGRAPHIC_QUOTES);
        has_sign && !is_quoted && is_name(one.key.trim())
    };
    properties::parse(text).is_ok_and(|all| {
        all.iter().all(is_plain) && all.iter().any(|one| rules::is_kafka_name(one.key.trim()))
    })
}

/// Translates the text of a file.
pub(crate) fn parse(path: &Path, text: &str) -> Contents {
    let mut file = Translation::new(path);
    let all = file.assignments(text);
    file.finish(all, &path.display().to_string())
}

struct Translation<'a> {
    path: &'a Path,
    contents: Contents,
    ignored: Vec<String>,
}

impl<'a> Translation<'a> {
    fn new(path: &'a Path) -> Self {
        Self {
            path,
            contents: Contents::default(),
            ignored: Vec::new(),
        }
    }

    /// Translates the assignments. `source` names their place in the warning about the ignored ones.
    fn finish(mut self, mut all: Assignments, source: &str) -> Contents {
        if let Some(Property { key, line, .. }) = listeners::translate(&mut all) {
            self.refuse(&key, line, listeners::SECURE_CONTROLLER);
        }
        let mut in_order: Vec<&Property> = all.values().collect();
        in_order.sort_by_key(|one| one.line);
        for one in in_order {
            match rules::overriding(one, &all) {
                Some(other) => self.overridden(one, other.line),
                None => self.translate(one),
            }
        }
        self.imply_limits();
        if !self.ignored.is_empty() {
            self.contents.warnings.push(format!(
                "{source}: these settings of Kafka have no effect here and are ignored: {}",
                self.ignored.join(", ")
            ));
        }
        self.contents
    }

    /// Lists a setting as ignored, under the name that its author wrote.
    fn ignore(&mut self, one: &Property) {
        let name = self.contents.variables.get(&one.line).unwrap_or(&one.key);
        self.ignored.push(name.clone());
    }

    fn origin(&self, line: usize) -> Origin {
        self.contents.origin(self.path, line)
    }

    fn syntax(&mut self, line: usize, problem: String) {
        let origin = self.origin(line);
        self.contents.faults.push(Fault::Syntax { origin, problem });
    }

    fn rejection(&self, key: &str, line: usize, reason: &'static str) -> Fault {
        let (origin, key) = (self.origin(line), key.to_owned());
        Fault::Refused {
            origin,
            key,
            reason,
        }
    }

    fn refuse(&mut self, key: &str, line: usize, reason: &'static str) {
        let fault = self.rejection(key, line, reason);
        self.contents.faults.push(fault);
    }

    fn overridden(&mut self, one: &Property, by_line: usize) {
        let (origin, key) = (self.origin(one.line), &one.key);
        let variable = self.contents.variables.get(&by_line).cloned();
        let other = variable.unwrap_or_else(|| format!("line {by_line}"));
        let warning = format!("{origin}: `{key}` is ignored, because {other} overrides it");
        self.contents.warnings.push(warning);
    }

    fn take(&mut self, key: &str, value: String, line: usize) {
        let (key, value) = (key.to_owned(), Raw::Text(value));
        self.contents.entries.push(Entry { key, value, line });
    }

    /// As in Kafka, the last assignment of a name counts, and values are trimmed.
    fn assignments(&mut self, text: &str) -> Assignments {
        let mut all = Assignments::new();
        let parsed = properties::parse(text).unwrap_or_else(|error| {
            match error {
                TextError::Invalid { line, reason } => self.syntax(line, reason),
                other => self.syntax(1, other.to_string()),
            }
            Vec::new()
        });
        if let Some(beyond) = parsed.get(ENTRIES_MAX) {
            self.syntax(beyond.line, TOO_MANY.to_owned());
            return all;
        }
        for Property { line, key, value } in parsed {
            let (key, value) = (key.trim().to_owned(), unquoted(value.trim()).to_owned());
            if key.is_empty() && value.is_empty() {
                // The line has only non-breaking spaces.
                continue;
            }
            if !is_name(&key) {
                self.syntax(line, NOT_A_NAME.to_owned());
                break;
            }
            if let Some(earlier) = all.insert(key.clone(), Property { line, key, value }) {
                self.overridden(&earlier, line);
            }
        }
        all
    }

    fn translate(&mut self, one: &Property) {
        let Property { line, key, value } = one;
        let origin = self.origin(*line);
        match rules::rule(key, value) {
            Rule::Take(key, value) => self.take(key, value, *line),
            Rule::Ignore => self.ignore(one),
            Rule::NeedsSeeds => {
                let fault = self.rejection(key, *line, OF_A_CLUSTER);
                self.contents.without_seeds.get_or_insert(fault);
                self.ignore(one);
            }
            Rule::Refuse(reason) => self.refuse(key, *line, reason),
            Rule::Unknown(nearest) => self.contents.faults.push(Fault::Unknown {
                origin,
                key: key.clone(),
                suggestion: nearest.map(str::to_owned),
            }),
            Rule::NotANumber => self.contents.faults.push(Fault::BadValue {
                origin,
                key: key.clone(),
                value: value.clone(),
                problem: ValueError::NotANumber,
            }),
        }
    }

    fn entry(&self, key: &str) -> Option<&Entry> {
        let is_meant = |entry: &&Entry| find(&entry.key).is_some_and(|setting| setting.key == key);
        self.contents.entries.iter().find(is_meant)
    }

    /// Gives `other` the value of `key` if the file leaves it at a default that contradicts that value.
    fn imply(&mut self, key: &str, other: &str, contradicts: impl Fn(u64) -> bool) {
        if let Some(Entry {
            value: Raw::Text(text),
            line,
            ..
        }) = self.entry(key).cloned()
            && parse_size(&text).is_ok_and(contradicts)
            && self.entry(other).is_none()
        {
            self.take(other, text, line);
        }
    }

    /// Limits that Kafka does not have, or not by default, follow those that the file sets.
    fn imply_limits(&mut self) {
        let default = BrokerConfig::default().network;
        self.imply(
            "network.frame.bytes.max",
            "network.connection.in.flight.bytes.max",
            |bytes| bytes > default.connection_in_flight_bytes_max,
        );
        self.imply(
            "network.connections.max",
            "network.connections.per.ip.max",
            |number| number < default.connections_per_ip_max as u64,
        );
    }
}
