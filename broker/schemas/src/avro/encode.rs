//! From JSON to a record. A union takes its value plain, or else as `{"branch": value}`.

use std::collections::HashMap;

use prost_reflect::prost::encoding::decode_varint;
use serde_json::Value;

use super::{Avro, DEEP, Kind, Node, Result, decimal, require, within};
use crate::{DEPTH_MAX, Invalid, Message, OUTPUT_BYTES_MAX, parse_json};

impl Avro {
    pub(crate) fn encode(&self, text: &str, message: Message<'_>, out: &mut Vec<u8>) -> Result {
        let json = parse_json(text)?;
        let mut encoder = Encoder::default();
        (encoder.nodes, encoder.steps) = (&self.nodes, 1_000_000 + 16 * text.len());
        encoder.value(self.root, &json, 0, false)?;
        let mut record = &encoder.out[..];
        if self.omits_length(message) {
            decode_varint(&mut record).map_err(crate::invalid)?;
        }
        out.extend_from_slice(record);
        Ok(())
    }
}

#[derive(Default)]
struct Encoder<'a> {
    nodes: &'a [Node],
    out: Vec<u8>,
    /// What is left of the budget: defaults within defaults can grow exponentially.
    steps: usize,
    /// The branch of a union for a value, so that trying an outer union does not search the inner ones again.
    chosen: HashMap<(usize, *const Value), (usize, &'a Value)>,
}

impl<'a> Encoder<'a> {
    fn value(&mut self, at: usize, json: &'a Value, depth: usize, is_default: bool) -> Result {
        let node = &self.nodes[at];
        self.spend(1 + json.as_str().map_or(0, str::len) / 16)?;
        match (node.kind, json) {
            (Kind::Union, _) => self.union(at, json, depth, is_default)?,
            (_, Value::Array(_) | Value::Object(_)) if depth == DEPTH_MAX => require(false, DEEP)?,
            (Kind::Record, Value::Object(given)) => {
                self.spend(given.keys().map(|key| 1 + key.len() / 16).sum())?;
                for key in given.keys().filter(|_| !is_default) {
                    within(key, require(node.positions.contains_key(&**key), UNKNOWN))?;
                }
                for field in &node.members {
                    let done = match (given.get(&*field.name), &field.default) {
                        (Some(json), _) => self.value(field.node, json, depth + 1, is_default),
                        (_, Some(json)) => self.value(field.node, json, depth + 1, true),
                        _ => require(false, "the field has no default; give it a value"),
                    };
                    within(&field.name, done)?;
                }
            }
            (Kind::Array, Value::Array(items)) => {
                self.long(items.len() as i64);
                for (at, item) in items.iter().enumerate() {
                    let done = self.value(node.members[0].node, item, depth + 1, is_default);
                    within(at, done)?;
                }
                self.out.extend((!items.is_empty()).then_some(0));
            }
            (Kind::Map, Value::Object(items)) => {
                self.long(items.len() as i64);
                for (key, item) in items {
                    self.spend(key.len() / 16)?;
                    self.bytes(key.as_bytes());
                    let done = self.value(node.members[0].node, item, depth + 1, is_default);
                    within(key, done)?;
                }
                self.out.extend((!items.is_empty()).then_some(0));
            }
            _ if self.scalar(node, json, is_default).is_some() => {}
            _ => return Err(expected(node, is_default)),
        }
        Ok(())
    }

    fn scalar(&mut self, node: &Node, json: &Value, is_default: bool) -> Option<()> {
        let real = || match json.as_str() {
            Some(word @ ("NaN" | "Infinity" | "-Infinity")) => word.parse().ok(),
            _ => json.as_f64(),
        };
        // The default of a decimal is written as bytes.
        let bytes = |size| match node.decimal.filter(|_| !is_default) {
            Some(digits) => decimal::bytes(digits, json, size),
            None => Option::from_iter(json.as_str()?.chars().map(|one| u8::try_from(one).ok())),
        };
        match node.kind {
            Kind::Null => json.as_null()?,
            Kind::Boolean => self.out.push(json.as_bool()?.into()),
            Kind::Int => self.long(i32::try_from(json.as_i64()?).ok()?.into()),
            Kind::Long => self.long(json.as_i64()?),
            Kind::Float if json.is_number() && (real()? as f32).is_infinite() => return None,
            Kind::Float => self.out.extend((real()? as f32).to_le_bytes()),
            Kind::Double => self.out.extend(real()?.to_le_bytes()),
            Kind::String => self.bytes(json.as_str()?.as_bytes()),
            Kind::Bytes => self.bytes(&bytes(0)?),
            Kind::Fixed => (self.out).extend(bytes(node.size).filter(|it| it.len() == node.size)?),
            Kind::Enum => self.long(*node.positions.get(json.as_str()?)? as i64),
            _ => return None,
        }
        Some(())
    }

    fn union(&mut self, at: usize, json: &'a Value, depth: usize, is_default: bool) -> Result {
        let (node, key, start) = (&self.nodes[at], (at, &raw const *json), self.out.len());
        let mut choices = Vec::from_iter(self.chosen.get(&key).copied());
        if choices.is_empty() {
            self.spend(node.members.len())?;
            let rank = |at: usize| rank(&self.nodes[node.members[at].node], json);
            choices.extend((0..node.members.len()).filter_map(|at| rank(at).map(|_| (at, json))));
            choices.sort_by_key(|(at, _)| rank(*at).filter(|_| !is_default));
            let only = json.as_object().into_iter().filter(|keys| keys.len() == 1);
            let named = |(name, inner)| Some((*node.positions.get(String::as_str(name))?, inner));
            choices.extend(only.flatten().filter_map(named));
        }
        // The error is that of the named branch, or else of the likeliest.
        let mut best = None;
        for (branch, inner) in choices {
            self.out.truncate(start);
            self.long(branch as i64);
            let done = self.value(node.members[branch].node, inner, depth, is_default);
            if done.is_ok() || best.is_none() || !std::ptr::eq(inner, json) || self.steps == 0 {
                self.chosen.insert(key, (branch, inner));
                if best.insert(done).is_ok() {
                    break;
                }
            }
        }
        best.unwrap_or_else(|| Err(expected(node, is_default)))
    }

    fn spend(&mut self, steps: usize) -> Result {
        self.steps = self.steps.saturating_sub(steps);
        let is_within = self.steps > 0 && self.out.len() <= OUTPUT_BYTES_MAX;
        require(is_within, "the record is too large or complex to encode")
    }

    fn long(&mut self, number: i64) {
        let mut bits = ((number << 1) ^ (number >> 63)) as u64;
        while bits >= 0x80 {
            self.out.push(bits as u8 | 0x80);
            bits >>= 7;
        }
        self.out.push(bits as u8);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.long(bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }
}

const UNKNOWN: &str = "the schema has no such field";

/// When to try a branch, if at all: first those that keep the value as it is.
fn rank(branch: &Node, json: &Value) -> Option<u8> {
    match (branch.kind, json) {
        (Kind::Null, Value::Null) | (Kind::Boolean, Value::Bool(_)) => Some(0),
        (Kind::Int | Kind::Long, Value::Number(_)) | (Kind::Array, Value::Array(_)) => Some(0),
        (Kind::Enum | Kind::String, Value::String(_)) => Some(0),
        (Kind::Record, Value::Object(keys)) if keys.len() == branch.members.len() => Some(0),
        (Kind::Double, Value::Number(_) | Value::String(_)) => Some(1),
        (Kind::Map, Value::Object(_)) => Some(1),
        (Kind::Float | Kind::Bytes | Kind::Fixed, Value::Number(_) | Value::String(_)) => Some(2),
        (kind, _) => (kind == Kind::Record && json.is_object()).then_some(2),
    }
}

fn expected(node: &Node, is_default: bool) -> Invalid {
    Invalid(match node.decimal {
        _ if is_default => format!("the schema's default is no {node}; give the field a value"),
        Some(digits) => format!("expected decimal{digits:?}, best as a string"),
        None => format!("expected {node}"),
    })
}
