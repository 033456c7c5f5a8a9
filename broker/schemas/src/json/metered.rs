//! A record as the library sees it: a [`Tree`] that charges each look at it to the [`budget`].

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::{ptr, slice};

use jsonschema::JsonType;
use jsonschema::json::{self, NodeIdentity, SerdeJson};
use serde_json::{Number, Value};

use super::tree::{self, Member, Tree};
use super::wide::Wide;
use super::{budget, values};

/// Names this representation in the library's types.
pub(super) struct Metered;

impl json::Json for Metered {
    type Node<'a> = Node<'a>;
    type PreparedKey = String;
    type StringBuffer = ();

    const KEYS_PER_LOOKUP: usize = <SerdeJson as json::Json>::KEYS_PER_LOOKUP;
    const SORTED_MEMBERS: bool = true;
    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>((): &mut (), string: &str, visit: impl FnOnce(Node<'_>) -> T) -> T {
        let value = Tree::String(Cow::Borrowed(string));
        visit(Node::new(&value))
    }
}

#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    value: &'a Tree<'a>,
}

impl<'a> Node<'a> {
    pub(super) fn new(value: &'a Tree<'a>) -> Self {
        Self { value }
    }

    /// The value, for one step.
    #[inline]
    pub(super) fn look(self) -> &'a Tree<'a> {
        budget::step();
        self.value
    }
}

impl<'a> json::Node<'a, Metered> for Node<'a> {
    type Object = Object<'a>;
    type Array = Array<'a>;
    type Number = Digits<'a>;

    fn as_object(&self) -> Option<Object<'a>> {
        match self.look() {
            Tree::Object(members) => Some(Object { members }),
            _ => None,
        }
    }

    fn as_array(&self) -> Option<Array<'a>> {
        match self.look() {
            Tree::Array(items) => Some(Array { items }),
            _ => None,
        }
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        let text = self.value.as_str();
        budget::scan(text.map_or(0, str::len));
        text.map(Cow::Borrowed)
    }

    fn as_number(&self) -> Option<Digits<'a>> {
        let (number, literal) = match self.look() {
            Tree::Number(number) => (number, None),
            Tree::Wide(wide) => (&wide.stand_in, Some(wide.literal)),
            _ => return None,
        };
        Some(Digits { number, literal })
    }

    fn as_boolean(&self) -> Option<bool> {
        match self.look() {
            Tree::Bool(flag) => Some(*flag),
            _ => None,
        }
    }

    fn is_null(&self) -> bool {
        matches!(self.look(), Tree::Null)
    }

    fn json_type(&self) -> JsonType {
        match self.look() {
            Tree::Null => JsonType::Null,
            Tree::Bool(_) => JsonType::Boolean,
            Tree::Number(_) | Tree::Wide(_) => JsonType::Number,
            Tree::String(_) => JsonType::String,
            Tree::Array(_) => JsonType::Array,
            Tree::Object(_) => JsonType::Object,
        }
    }

    fn equals_value(&self, expected: &Value) -> bool {
        budget::scan(values::memory(expected));
        self.value.equals(expected)
    }

    fn to_value(&self) -> Cow<'a, Value> {
        budget::copy(self.value.memory_as_value());
        Cow::Owned(Tree::to_value(self.value))
    }

    fn identity(&self) -> Option<NodeIdentity> {
        Some(NodeIdentity::new(ptr::from_ref(self.look()).addr()))
    }

    /// The library asks for this before each result that it may remember, also for one of a scalar.
    fn container_identity(&self) -> Option<NodeIdentity> {
        budget::visit();
        let value = self.look();
        matches!(value, Tree::Array(_) | Tree::Object(_))
            .then(|| NodeIdentity::new(ptr::from_ref(value).addr()))
    }
}

/// A number. The library compares `number`, and divides the text if the number is too large for a float to hold exactly.
pub(super) struct Digits<'a> {
    number: &'a Number,
    /// If `number` is a stand-in.
    literal: Option<&'a str>,
}

impl json::JsonNumber for Digits<'_> {
    #[inline]
    fn as_u64(&self) -> Option<u64> {
        Number::as_u64(self.number)
    }

    #[inline]
    fn as_i64(&self) -> Option<i64> {
        Number::as_i64(self.number)
    }

    #[inline]
    fn as_f64(&self) -> Option<f64> {
        Number::as_f64(self.number)
    }

    fn as_str(&self) -> Cow<'_, str> {
        budget::scan(self.literal.map_or(0, str::len));
        let wide = self.literal.and_then(Wide::of);
        Cow::Owned(wide.map_or_else(|| self.number.to_string(), |wide| wide.to_string()))
    }

    #[inline]
    fn to_number(&self) -> Cow<'_, Number> {
        Cow::Borrowed(self.number)
    }
}

pub(super) struct Object<'a> {
    members: &'a [Member<'a>],
}

impl<'a> json::Object<'a, Metered> for Object<'a> {
    type Node = Node<'a>;
    type MemberName = &'a str;
    type MembersIter = Members<'a>;

    fn len(&self) -> usize {
        self.members.len()
    }

    fn get(&self, key: &String) -> Option<Node<'a>> {
        budget::scan(key.len());
        tree::find(self.members, key).map(Node::new)
    }

    fn members(&self) -> Members<'a> {
        Members {
            rest: self.members.iter(),
        }
    }
}

pub(super) struct Members<'a> {
    rest: slice::Iter<'a, Member<'a>>,
}

impl<'a> Iterator for Members<'a> {
    type Item = (&'a str, Node<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let (name, value) = self.rest.next()?;
        budget::match_name(name);
        Some((&**name, Node::new(value)))
    }
}

pub(super) struct Array<'a> {
    items: &'a [Tree<'a>],
}

impl<'a> json::Array<'a, Metered> for Array<'a> {
    type Node = Node<'a>;
    type ElementsIter = Items<'a>;

    fn len(&self) -> usize {
        self.items.len()
    }

    fn elements(&self) -> Items<'a> {
        Items {
            rest: self.items.iter(),
        }
    }

    /// The library's hash is the same for `[[1],2]` and `[1,[2]]`, so its check can take quadratic time.
    fn is_unique(&self) -> bool {
        let key = |item: &Tree<'_>| {
            budget::scan(item.memory_as_value());
            item.equality_key()
        };
        // The keys themselves would take several times the memory of the record.
        budget::need_capacity(self.items.len() * size_of::<(u64, &Tree<'_>)>());
        let hasher = RandomState::new();
        let hashed = self
            .items
            .iter()
            .map(|item| (hasher.hash_one(key(item)), item));
        let mut hashed: Vec<(u64, &Tree<'_>)> = hashed.collect();
        hashed.sort_unstable_by_key(|(hash, _)| *hash);
        hashed.chunk_by(|a, b| a.0 == b.0).all(|alike| {
            (1..alike.len()).all(|at| alike[..at].iter().all(|one| key(one.1) != key(alike[at].1)))
        })
    }
}

pub(super) struct Items<'a> {
    rest: slice::Iter<'a, Tree<'a>>,
}

impl<'a> Iterator for Items<'a> {
    type Item = Node<'a>;

    fn next(&mut self) -> Option<Node<'a>> {
        budget::step();
        self.rest.next().map(Node::new)
    }
}
