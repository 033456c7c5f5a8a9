//! Avro. A schema becomes a table of [`Node`]s that name each other by position.
//!
//! `apache-avro` is not used: it refuses schemas that registries have stored, and does not bound its work on untrusted ones. It
//! copies a type for each alias and each record around it. `benches/schema-libraries` compares the speed of the two.

mod branches;
mod compare;
mod decimal;
mod decode;
mod defaults;
mod encode;
mod input;
mod normal;
mod number;
mod parse;
mod spelling;
#[cfg(test)]
mod tests;
mod time;
mod validate;

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

pub(crate) use parse::{parse, resolved};
use serde_json::Value;

use crate::{Invalid, Message, invalid, text::unquoted};

type Result<T = ()> = std::result::Result<T, Invalid>;

const DEEP: &str = "it has more than 64 levels";

#[derive(Debug, Default)]
pub(crate) struct Avro {
    nodes: Vec<Node>,
    root: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Hash)]
enum Kind {
    #[default]
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array,
    Map,
    Union,
    Record,
    Enum,
    Fixed,
}

impl Kind {
    fn is_named(self) -> bool {
        matches!(self, Self::Record | Self::Enum | Self::Fixed)
    }
}

#[derive(Debug, Default)]
struct Node {
    kind: Kind,
    /// The full name, or else that of the kind.
    name: Arc<str>,
    aliases: BTreeSet<String>,
    /// The fields, symbols or branches, or the one type of the items.
    members: Vec<Member>,
    positions: HashMap<Arc<str>, usize>,
    size: usize,
    decimal: Option<decimal::Decimal>,
    time: Option<time::Time>,
    /// The name of its logical type, known or not.
    logical: Option<String>,
    has_default_symbol: bool,
}

impl Node {
    /// The type of an array's items, or of a map's values.
    #[inline]
    fn items(&self) -> usize {
        self.members[0].node
    }
}

impl fmt::Display for Node {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.members.iter().map(|one| format!("{:.80}", one.name));
        let members = || Vec::from_iter(names.take(12));
        match self.kind {
            Kind::Fixed => write!(out, "{} of {} bytes", self.name, self.size),
            Kind::Enum | Kind::Union => write!(out, "{} [{}]", self.name, members().join(", ")),
            _ => out.write_str(&self.name),
        }
    }
}

#[derive(Debug)]
struct Member {
    name: Arc<str>,
    node: usize,
    aliases: BTreeSet<String>,
    default: Option<Value>,
    naming: branches::Naming,
}

/// The text with spaces for its comments, which Java allows. Errors keep their line and column.
pub(crate) fn without_comments(mut rest: &str) -> String {
    let mut kept = String::new();
    loop {
        let slash = unquoted(rest).find(|(_, byte)| *byte == b'/');
        let (code, tail) = rest.split_at(slash.map_or(rest.len(), |(at, _)| at));
        let end = match tail.split_at_checked(2) {
            Some(("//", _)) => tail.find(['\n', '\r']).or(Some(tail.len())),
            Some(("/*", body)) => body.find("*/").map(|at| at + 4),
            _ => None,
        };
        let Some(end) = end else { return kept + rest };
        let blank = |byte| if byte == b'\n' { '\n' } else { ' ' };
        kept.extend(code.chars().chain(tail[..end].bytes().map(blank)));
        rest = &tail[end..];
    }
}

impl Avro {
    /// In Confluent's frame, a record that is just `bytes` has no length before it.
    pub(crate) fn omits_length(&self, message: Message<'_>) -> bool {
        message.is_indexed && self.nodes[self.root].kind == Kind::Bytes
    }
}

/// `None` if `word` refers to a named type.
fn kind(word: &str, json: &Value) -> Option<Kind> {
    Some(match (word, json) {
        ("null", _) => Kind::Null,
        ("boolean", _) => Kind::Boolean,
        ("int", _) => Kind::Int,
        ("long", _) => Kind::Long,
        ("float", _) => Kind::Float,
        ("double", _) => Kind::Double,
        ("bytes", _) => Kind::Bytes,
        ("string", _) => Kind::String,
        ("array", Value::Object(_)) => Kind::Array,
        ("map", Value::Object(_)) => Kind::Map,
        ("enum", Value::Object(_)) => Kind::Enum,
        ("fixed", Value::Object(_)) => Kind::Fixed,
        ("record" | "error", Value::Object(_)) => Kind::Record,
        _ => json.is_array().then_some(Kind::Union)?,
    })
}

fn full_name(space: &str, name: &str) -> Arc<str> {
    match name.rsplit_once('.').unwrap_or((space, name)) {
        ("", name) => name.into(),
        (space, name) => [space, name].join(".").into(),
    }
}

/// The namespace and the rest of a name.
fn split(name: &str) -> (&str, &str) {
    name.rsplit_once('.').unwrap_or(("", name))
}

fn aliases(json: &Value) -> BTreeSet<String> {
    let names = json["aliases"].as_array().into_iter().flatten();
    names.filter_map(Value::as_str).map(str::to_owned).collect()
}

#[inline]
fn require(holds: bool, otherwise: &str) -> Result {
    holds.then_some(()).ok_or_else(|| invalid(otherwise))
}

/// Puts a step before the path of an error.
fn within<T>(step: impl fmt::Display, result: Result<T>) -> Result<T> {
    result.map_err(|Invalid(rest)| match rest.starts_with('/') {
        true => Invalid(format!("/{step:.100}{rest}")),
        false => Invalid(format!("/{step:.100}: {rest}")),
    })
}
