//! JSON values: reading them, and their memory.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Estimates for an object, and for each of its members.
pub(super) const MAP_BYTES: usize = 600;
pub(super) const MEMBER_BYTES: usize = 64;

/// Parses JSON. `Value`'s own parser replaces an object with the key `$serde_json::private::RawValue` by the JSON inside
/// its string, which would pass both validation and the limit of nesting as something that it is not.
pub(crate) fn read_value(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(text).map(|Literal(value)| value)
}

struct Literal(Value);

impl<'de> Deserialize<'de> for Literal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(LiteralVisitor).map(Self)
    }
}

struct LiteralVisitor;

impl<'de> Visitor<'de> for LiteralVisitor {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(Literal(item)) = access.next_element()? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some((name, Literal(value))) = access.next_entry::<String, Literal>()? {
            members.insert(name, value);
        }
        Ok(Value::Object(members))
    }
}

/// An estimate of the bytes that a copy of `value` takes.
pub(super) fn memory(value: &Value) -> usize {
    let heap: usize = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(memory).sum(),
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(name, value)| MEMBER_BYTES + name.len() + memory(value));
            MAP_BYTES + members.sum::<usize>()
        }
        _ => 0,
    };
    size_of::<Value>() + heap
}
