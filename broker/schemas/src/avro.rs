//! Avro. A schema becomes a table of [`Node`]s that name each other by position.
//!
//! The parser is as lenient as Confluent's: it checks neither namespaces, logical types nor the defaults of fields.
//! `apache-avro` refuses such schemas, and copies a type for each alias and each record around it.

mod compare;
mod decimal;
mod decode;
mod encode;
mod normal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::Value;

use crate::{Invalid, Message, Referenced, compact, invalid, parse_json, text::unquoted};

type Result<T = ()> = std::result::Result<T, Invalid>;

const DEEP: &str = "it has more than 64 levels";

#[derive(Debug, Default)]
pub(crate) struct Avro {
    nodes: Vec<Node>,
    root: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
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
    decimal: Option<decimal::Digits>,
    has_default_symbol: bool,
}

#[derive(Debug)]
struct Member {
    name: Arc<str>,
    node: usize,
    aliases: BTreeSet<String>,
    default: Option<Value>,
}

/// The named types so far, each with its definition.
type Names<'a> = HashMap<Arc<str>, (usize, &'a Value)>;

/// Returns the text to store, and the schema.
pub(crate) fn parse(text: &str, references: &[Referenced<'_>]) -> Result<(String, Avro)> {
    let texts = references.iter().map(|one| one.1).chain([text]);
    let all = texts.map(parse_json).collect::<Result<Vec<_>>>()?;
    let (mut avro, mut names) = (Avro::default(), Names::new());
    for json in &all {
        avro.root = avro.add(json, "", &mut names)?;
    }
    match all.last() {
        Some(Value::Object(keys)) if keys.len() == 1 => Ok((keys["type"].to_string(), avro)),
        _ => Ok((compact(text), avro)),
    }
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

    /// Adds a type that is within the namespace `space`, or finds it. Returns its position.
    fn add<'a>(&mut self, json: &'a Value, space: &str, names: &mut Names<'a>) -> Result<usize> {
        let word = json.as_str().or(json["type"].as_str());
        let word = word.or(json.is_array().then_some("union"));
        let word = word.ok_or_else(|| Invalid(format!("not a type: {:.80}", json.to_string())))?;
        let Some(kind) = kind(word, json) else {
            // Java also finds the types without a namespace.
            let known = names.get(&full_name(space, word)).or(names.get(word));
            let unknown = || Invalid(format!("no type {word}; define it, or add a reference"));
            return Ok(known.ok_or_else(unknown)?.0);
        };
        let (at, mut node) = (self.nodes.len(), Node::default());
        (node.kind, node.name, node.aliases) = (kind, word.into(), aliases(json));
        node.decimal = decimal::digits(json);
        node.has_default_symbol = json["default"].is_string();
        let own = json["namespace"].as_str().unwrap_or(space);
        let is_named = matches!(kind, Kind::Record | Kind::Enum | Kind::Fixed);
        let name = is_named.then(|| full_name(own, json["name"].as_str().unwrap_or_default()));
        if let Some(name) = &name {
            checked(split(name).1)?;
            require(name.len() <= 1000, "a full name has over 1,000 bytes")?;
            let is_free = self::kind(name, &Value::Null).is_none();
            require(is_free, "a type has the name of a primitive; rename it")?;
            match *names.entry(Arc::clone(name)).or_insert((at, json)) {
                (known, _) if known == at => node.name = Arc::clone(name),
                (known, same) if same == json => return Ok(known),
                _ => return Err(Invalid(format!("{name} has two definitions; rename one"))),
            }
        }
        if kind == Kind::Fixed {
            let size = json["size"].as_u64().map(|size| size as usize);
            node.size = size.ok_or_else(|| invalid("a fixed needs a \"size\" in bytes"))?;
        }
        self.nodes.push(node);
        let space = name.as_ref().map_or(space, |name| split(name).0);
        self.fill(json, space, names).map(|()| at)
    }

    /// Adds the members of the last node.
    fn fill<'a>(&mut self, json: &'a Value, space: &str, names: &mut Names<'a>) -> Result {
        let at = self.nodes.len() - 1;
        let kind = self.nodes[at].kind;
        let list = |key| json[key].as_array().ok_or(format!("no list of {key:?}"));
        let members = match (kind, json) {
            (Kind::Array, _) => std::slice::from_ref(&json["items"]),
            (Kind::Map, _) => std::slice::from_ref(&json["values"]),
            (Kind::Record, _) => list("fields").map_err(Invalid)?,
            (Kind::Enum, _) => list("symbols").map_err(Invalid)?,
            (_, Value::Array(branches)) => branches,
            _ => &[],
        };
        for (position, one) in members.iter().enumerate() {
            let name = one.as_str().or(one["name"].as_str()).unwrap_or_default();
            let node = match kind {
                Kind::Enum => require(one.is_string(), "symbols must be strings").map(|()| at),
                Kind::Record => within(name, self.add(&one["type"], space, names)),
                Kind::Union if one.is_array() => Err(invalid("a union has a union; merge them")),
                _ => self.add(one, space, names),
            }?;
            let name = match kind {
                Kind::Enum | Kind::Record => checked(name)?,
                _ => Arc::clone(&self.nodes[node].name),
            };
            let parent = &mut self.nodes[at];
            let twin = parent.positions.insert(Arc::clone(&name), position);
            within(&name, require(twin.is_none(), "a duplicate; remove one"))?;
            let (aliases, default) = (aliases(one), one.get("default").cloned());
            parent.members.push(Member {
                name,
                node,
                aliases,
                default,
            });
        }
        let default = json["default"].as_str().filter(|_| kind == Kind::Enum);
        let is_symbol = default.is_none_or(|one| self.nodes[at].positions.contains_key(one));
        require(is_symbol, "an enum's default is none of its symbols")
    }
}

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

/// Java allows all letters in a name. None needs an escape in JSON.
fn checked(name: &str) -> Result<Arc<str>> {
    const RULE: &str = "use up to 1,000 letters, digits and underscores, but no digit first";
    let is_word = name.chars().all(|one| one.is_alphanumeric() || one == '_');
    match is_word && name.len() <= 1000 && name.starts_with(|one: char| !one.is_numeric()) {
        true => Ok(name.into()),
        false => Err(Invalid(format!("`{name:.80}` is no name; {RULE}"))),
    }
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

fn require(holds: bool, otherwise: &str) -> Result {
    holds.then_some(()).ok_or_else(|| invalid(otherwise))
}

/// Puts a step before the path of an error.
fn within<T>(step: impl std::fmt::Display, result: Result<T>) -> Result<T> {
    result.map_err(|Invalid(rest)| match rest.starts_with('/') {
        true => Invalid(format!("/{step:.100}{rest}")),
        false => Invalid(format!("/{step:.100}: {rest}")),
    })
}
