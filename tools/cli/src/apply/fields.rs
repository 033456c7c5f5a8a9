//! Reads typed values from the tables of a TOML file, and collects every fault with its line.

use std::cell::RefCell;
use std::fmt::Display;
use std::path::Path;

use highwater_config::{Setting, nearest_word};
use toml::de::{DeTable, DeValue};

use crate::exit::{Exit, Failure};
use crate::output::printable;

/// The text of a file, and its faults so far.
pub(super) struct Source<'a> {
    pub(super) path: &'a Path,
    text: &'a str,
    /// With their byte positions.
    faults: RefCell<Vec<(usize, String)>>,
}

/// A value with its dotted name.
pub(super) struct Field<'a> {
    source: &'a Source<'a>,
    pub(super) key: String,
    at: usize,
    value: &'a DeValue<'a>,
}

/// The fields of one table. Inner tables are only a way to write dotted names.
pub(super) struct Fields<'a> {
    source: &'a Source<'a>,
    at: usize,
    fields: Vec<Field<'a>>,
    /// The names that were asked for, as candidates for suggestions.
    known: Vec<&'static str>,
}

impl<'a> Source<'a> {
    pub(super) fn new(path: &'a Path, text: &'a str) -> Self {
        let faults = RefCell::default();
        Self { path, text, faults }
    }

    /// Records a fault at a byte position.
    pub(super) fn fault(&self, at: usize, problem: impl Display) {
        self.faults.borrow_mut().push((at, problem.to_string()));
    }

    /// The faults, from top to bottom.
    pub(super) fn failures(&self) -> Vec<Failure> {
        let mut faults = self.faults.take();
        faults.sort();
        faults.dedup();
        let failures = faults.into_iter().map(|(at, problem)| {
            let before = self.text.bytes().take(at);
            let line = before.filter(|byte| *byte == b'\n').count() + 1;
            let message = format!("{}:{line}: {}", self.path.display(), printable(&problem));
            Failure::new(Exit::Error, "InvalidFile", message)
        });
        failures.collect()
    }
}

impl<'a> Fields<'a> {
    /// The fields of a table that begins at byte `at`.
    pub(super) fn new(source: &'a Source<'a>, at: usize, table: &'a DeTable<'a>) -> Self {
        let (fields, known) = (Vec::new(), Vec::new());
        let mut all = Self {
            source,
            at,
            fields,
            known,
        };
        all.add("", table);
        all
    }

    fn add(&mut self, prefix: &str, table: &'a DeTable<'a>) {
        for (name, value) in table {
            let key = format!("{prefix}{}", name.get_ref());
            match value.get_ref() {
                DeValue::Table(inner) if !inner.is_empty() => self.add(&format!("{key}."), inner),
                value => self.fields.push(Field {
                    source: self.source,
                    key,
                    at: name.span().start,
                    value,
                }),
            }
        }
    }

    /// Records a fault of the table as a whole.
    pub(super) fn fault(&self, problem: impl Display) {
        self.source.fault(self.at, problem);
    }

    /// Removes the field with this name.
    pub(super) fn take(&mut self, key: &'static str) -> Option<Field<'a>> {
        self.known.push(key);
        self.take_unlisted(key)
    }

    /// Like [`Self::take`], for a name that is never suggested.
    pub(super) fn take_unlisted(&mut self, key: &str) -> Option<Field<'a>> {
        let at = self.fields.iter().position(|field| field.key == key)?;
        Some(self.fields.remove(at))
    }

    /// Like [`Self::take`], for a field that must be present.
    pub(super) fn require(&mut self, key: &'static str) -> Option<Field<'a>> {
        let field = self.take(key);
        if field.is_none() {
            self.fault(format_args!("`{key}` is missing"));
        }
        field
    }

    /// Removes the fields of an inner table, and returns them with their names in it.
    pub(super) fn take_table(&mut self, key: &'static str) -> Vec<Field<'a>> {
        self.known.push(key);
        self.fields
            .retain(|field| field.key != key || !field.value.is_table());
        let prefix = format!("{key}.");
        let inner = self
            .fields
            .extract_if(.., |field| field.key.starts_with(&prefix));
        let inner = inner.map(|field| Field {
            key: field.key[prefix.len()..].to_owned(),
            ..field
        });
        inner.collect()
    }

    /// Records a fault for every field that was not taken.
    pub(super) fn finish(self) {
        for Field { key, at, .. } in &self.fields {
            let known = || self.known.iter().copied();
            let first_word = key.split('.').next().unwrap_or(key);
            let meant = nearest_word(key, known()).or_else(|| nearest_word(first_word, known()));
            let is_setting = highwater_config::find(key).is_some_and(Setting::is_topic);
            let advice = match meant {
                _ if is_setting && self.known.contains(&"settings") => {
                    format!("did you mean `settings.{key}`?")
                }
                Some(word) if self.at == 0 && known().any(|known| known == "acl") => {
                    format!("did you mean `[[{word}]]`?")
                }
                Some(word) if word != key => format!("did you mean `{word}`?"),
                Some(word) => format!("write `{word}.NAME = VALUE`"),
                None => format!("the keys here are {}", self.known.join(", ")),
            };
            self.source
                .fault(*at, format_args!("unknown key `{key}`; {advice}"));
        }
    }
}

impl<'a> Field<'a> {
    /// Records a fault of this field. Returns `None` for the caller to return.
    pub(super) fn fault<T>(&self, problem: impl Display) -> Option<T> {
        self.source
            .fault(self.at, format_args!("`{}`: {problem}", self.key));
        None
    }

    /// Records a fault whose text names the field.
    pub(super) fn report(&self, problem: impl Display) {
        self.source.fault(self.at, problem);
    }

    /// A string, a number or a boolean, as text.
    pub(super) fn text(&self) -> Option<String> {
        match self.value {
            DeValue::String(text) => Some(text.to_string()),
            DeValue::Integer(number) => Some(number.to_string()),
            DeValue::Float(number) => Some(number.to_string()),
            DeValue::Boolean(truth) => Some(truth.to_string()),
            _ => self.fault("write a string or a number"),
        }
    }

    /// The result of `parse` for [`Self::text`].
    pub(super) fn parse<T, E: Display>(
        &self,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Option<T> {
        parse(&self.text()?).map_or_else(|problem| self.fault(problem), Some)
    }

    pub(super) fn flag(&self) -> Option<bool> {
        match self.value {
            DeValue::Boolean(truth) => Some(*truth),
            _ => self.fault("write true or false"),
        }
    }

    /// A list of strings, or a single one.
    pub(super) fn texts(&self) -> Vec<&'a str> {
        let texts = match self.value {
            DeValue::Array(items) => items.iter().map(|item| item.get_ref().as_str()).collect(),
            value => value.as_str().map(|text| vec![text]),
        };
        texts
            .or_else(|| self.fault("write a list of strings"))
            .unwrap_or_default()
    }

    /// An array of tables.
    pub(super) fn tables(&self) -> Vec<Fields<'a>> {
        let tables = self.value.as_array().and_then(|items| {
            let tables = items.iter().map(|item| {
                let table = item.get_ref().as_table()?;
                Some(Fields::new(self.source, item.span().start, table))
            });
            tables.collect()
        });
        tables
            .or_else(|| self.fault(format_args!("begin each entry with [[{}]]", self.key)))
            .unwrap_or_default()
    }
}
