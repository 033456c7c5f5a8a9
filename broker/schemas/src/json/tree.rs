//! A record that is parsed for validation. It borrows its strings, and takes a small part of the memory of a [`Value`], in which
//! each object has over 600 bytes.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;

use jsonschema::json::cmp;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};

use super::values::{MAP_BYTES, MEMBER_BYTES};
use super::wide::{StandIns, Wide, is_large, large_floats};
use crate::text::unquoted;

/// What the allocator adds to a block.
const ALLOCATION_BYTES: usize = 16;

pub(super) type Member<'a> = (Cow<'a, str>, Tree<'a>);

pub(super) enum Tree<'a> {
    Null,
    Bool(bool),
    Number(Number),
    Wide(Box<WideNumber<'a>>),
    String(Cow<'a, str>),
    Array(Box<[Tree<'a>]>),
    /// Sorted by name. Of equal names, only the last is kept.
    Object(Box<[Member<'a>]>),
}

/// A number beyond 64 bits.
pub(super) struct WideNumber<'a> {
    pub(super) stand_in: Number,
    pub(super) literal: &'a str,
}

/// An estimate of the bytes that `json` takes as a [`Tree`].
pub(super) fn memory(json: &str) -> usize {
    let costs = unquoted(json).map(|(at, byte)| match byte {
        b'{' | b'[' => ALLOCATION_BYTES + size_of::<Tree<'_>>(),
        b',' | b':' => size_of::<Tree<'_>>(),
        // With an exponent, a number beyond 64 bits has a short text.
        b'e' | b'E' if matches!(json.as_bytes().get(at + 1), Some(b'+' | b'0'..=b'9')) => {
            ALLOCATION_BYTES + size_of::<WideNumber<'_>>()
        }
        _ => 0,
    });
    json.len() + costs.sum::<usize>()
}

/// Replaces each escaped half of a surrogate pair that stands alone. JSON allows those, and a Rust string does not. JavaScript and
/// Java write one for a text that was cut inside an emoji.
pub(super) fn without_lone_surrogates(mut rest: &str) -> String {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let mut kept = String::with_capacity(rest.len());
    while let Some(at) = rest.find('\\') {
        let escape = &rest[at..];
        let (length, is_lone) = match (unit(escape), escape.get(6..).and_then(unit)) {
            (Some(0xd800..0xdc00), Some(0xdc00..0xe000)) => (12, false),
            (Some(0xd800..0xe000), _) => (6, true),
            _ => (1 + usize::from(escape.starts_with("\\\\")), false),
        };
        kept.push_str(&rest[..at]);
        kept.push_str(if is_lone {
            "\\ufffd"
        } else {
            &escape[..length]
        });
        rest = &escape[length..];
    }
    kept + rest
}

pub(super) fn find<'t, 'a>(members: &'t [Member<'a>], name: &str) -> Option<&'t Tree<'a>> {
    let at = members
        .binary_search_by(|(own, _)| str::cmp(own, name))
        .ok()?;
    Some(&members[at].1)
}

impl Tree<'_> {
    pub(super) fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// As JSON Schema compares, so 1 equals 1.0.
    pub(super) fn equals(&self, other: &Value) -> bool {
        match (self, other) {
            (Self::Null, Value::Null) => true,
            (Self::Bool(own), Value::Bool(other)) => own == other,
            (Self::Number(own), Value::Number(other)) => cmp::equal_numbers(own, other),
            (Self::Wide(own), Value::Number(other)) => cmp::equal_numbers(&own.stand_in, other),
            (Self::String(own), Value::String(other)) => own == other,
            (Self::Array(own), Value::Array(other)) => {
                own.len() == other.len() && own.iter().zip(other).all(|(a, b)| a.equals(b))
            }
            (Self::Object(own), Value::Object(other)) => {
                own.len() == other.len()
                    && other
                        .iter()
                        .all(|(name, b)| find(own, name).is_some_and(|a| a.equals(b)))
            }
            _ => false,
        }
    }

    /// A text that two values share exactly if JSON Schema calls them equal.
    pub(super) fn equality_key(&self) -> String {
        match self {
            Self::Array(items) => {
                let items = items.iter().map(|item| item.equality_key() + ",");
                format!("[{}]", String::from_iter(items))
            }
            Self::Object(members) => {
                let members = members
                    .iter()
                    .map(|(name, value)| format!("{name:?}:{},", value.equality_key()));
                format!("{{{}}}", String::from_iter(members))
            }
            Self::Number(number) if number.is_f64() => {
                let whole = number.as_f64().filter(|float| float.fract() == 0.0);
                let integer = whole.and_then(|float| Number::from_i128(float as i128));
                integer.as_ref().unwrap_or(number).to_string()
            }
            Self::Wide(wide) => format!("{:?}", Wide::of(wide.literal)),
            _ => self.to_value().to_string(),
        }
    }

    /// An estimate of the bytes that [`Self::to_value`] takes.
    pub(super) fn memory_as_value(&self) -> usize {
        let heap: usize = match self {
            Self::String(text) => text.len(),
            Self::Wide(wide) => wide.literal.len(),
            Self::Array(items) => items.iter().map(Self::memory_as_value).sum(),
            Self::Object(members) => {
                let members = members
                    .iter()
                    .map(|(name, value)| MEMBER_BYTES + name.len() + value.memory_as_value());
                MAP_BYTES + members.sum::<usize>()
            }
            _ => 0,
        };
        size_of::<Value>() + heap
    }

    pub(super) fn to_value(&self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(flag) => Value::Bool(*flag),
            Self::Number(number) => Value::Number(number.clone()),
            Self::Wide(wide) => Value::Number(wide.stand_in.clone()),
            Self::String(text) => Value::String(text.to_string()),
            Self::Array(items) => Value::Array(items.iter().map(Self::to_value).collect()),
            Self::Object(members) => {
                let members = members
                    .iter()
                    .map(|(name, value)| (name.to_string(), value.to_value()));
                Value::Object(members.collect())
            }
        }
    }
}

impl<'a> Tree<'a> {
    /// `stand_ins` are those of the schema.
    pub(super) fn parse(json: &'a str, stand_ins: &StandIns) -> serde_json::Result<Self> {
        let unsearched = Cell::new(json);
        let visitor = TreeVisitor {
            unsearched: &unsearched,
            stand_ins,
        };
        let mut deserializer = serde_json::Deserializer::from_str(json);
        let tree = visitor.deserialize(&mut deserializer)?;
        deserializer.end()?;
        Ok(tree)
    }
}

#[derive(Clone, Copy)]
struct TreeVisitor<'s, 'de> {
    /// The text after the last large float. The parser does not tell where it is, but visits numbers in the order of the text.
    unsearched: &'s Cell<&'de str>,
    stand_ins: &'s StandIns,
}

impl<'de> TreeVisitor<'_, 'de> {
    /// The next large float. `None` if it has no stand-in.
    #[cold]
    fn next_large(self) -> Option<Tree<'de>> {
        let rest = self.unsearched.get();
        let (place, float) = large_floats(rest).next()?;
        self.unsearched.set(&rest[place.end..]);
        let literal = &rest[place];
        let Some(wide) = Wide::of(literal) else {
            return Number::from_f64(float).map(Tree::Number);
        };
        let stand_in = Number::from_f64(self.stand_ins.get(&wide, float))?;
        Some(Tree::Wide(Box::new(WideNumber { stand_in, literal })))
    }
}

impl<'de> DeserializeSeed<'de> for TreeVisitor<'_, 'de> {
    type Value = Tree<'de>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Tree<'de>, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for TreeVisitor<'_, 'de> {
    type Value = Tree<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Tree<'de>, E> {
        Ok(Tree::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Tree<'de>, E> {
        Ok(Tree::Bool(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Tree<'de>, E> {
        Ok(Tree::Number(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Tree<'de>, E> {
        Ok(Tree::Number(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Tree<'de>, E> {
        if is_large(value) {
            return self
                .next_large()
                .ok_or_else(|| E::custom("number out of range"));
        }
        Ok(Number::from_f64(value).map_or(Tree::Null, Tree::Number))
    }

    fn visit_borrowed_str<E: Error>(self, value: &'de str) -> Result<Tree<'de>, E> {
        Ok(Tree::String(Cow::Borrowed(value)))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Tree<'de>, E> {
        Ok(Tree::String(Cow::Owned(value.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Tree<'de>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(self)? {
            items.push(item);
        }
        Ok(Tree::Array(items.into_boxed_slice()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Tree<'de>, A::Error> {
        let mut members: Vec<Member<'de>> = Vec::new();
        while let Some((Tree::String(name), value)) = access.next_entry_seed(self, self)? {
            members.push((name, value));
        }
        // The sort is stable, and the first of equal names stays.
        members.reverse();
        members.sort_by(|a, b| a.0.cmp(&b.0));
        members.dedup_by(|a, b| a.0 == b.0);
        Ok(Tree::Object(members.into_boxed_slice()))
    }
}
