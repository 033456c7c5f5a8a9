//! What every message is made of, as values: for the test of the documentation, and for programs that
//! make a client in another language.
//!
//! `wire_struct!` and `wire_enum!` make these layouts from the same declaration as the encoder and the
//! decoder, so they say what brokers speak. Begin with [`Schema::of_messages`]; [`Api`] has the rest of
//! what an API is. The text of a `doc` is Markdown.
//!
//! ```
//! use highwater_protocol::schema::Schema;
//!
//! let schema = Schema::of_messages();
//! let request = schema.structs().find(|layout| layout.name == "FetchRequest").unwrap();
//! let field = &request.fields[0];
//! assert_eq!((field.name, field.ty.to_string().as_str()), ("replica", "option<FetchReplica>"));
//! assert_eq!(field.ty.wire(), "option<FetchReplica>");
//! ```

use std::fmt;

use crate::api::{Api, ApiVisitor, Request};
use crate::codec::Wire;
use crate::messages as m;

/// Layouts, each after the struct that uses it first.
#[derive(Debug, Clone, Default)]
pub struct Schema {
    structs: Vec<StructLayout>,
    enums: Vec<EnumLayout>,
}

/// A struct: its fields in order, nothing between them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StructLayout {
    /// Its name.
    pub name: &'static str,
    /// What it is.
    pub doc: &'static str,
    /// Its fields.
    pub fields: Vec<Field>,
}

/// A field of a struct.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    /// Its name.
    pub name: &'static str,
    /// What it holds.
    pub ty: Type,
    /// The first version of the API that has it; it does not exist on the wire in lower ones.
    pub since: u16,
    /// What it means.
    pub doc: &'static str,
}

/// An enum: one byte that says which value it is, then what that value holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnumLayout {
    /// Its name.
    pub name: &'static str,
    /// What it is.
    pub doc: &'static str,
    /// Its values. Others are malformed.
    pub values: Vec<EnumValue>,
}

/// A value of an enum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnumValue {
    /// Its name.
    pub name: &'static str,
    /// The byte.
    pub number: u8,
    /// What follows the byte; most values hold nothing.
    pub holds: Option<Type>,
    /// What it means.
    pub doc: &'static str,
}

/// The type of a field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Type {
    /// One of the values of section 2 of `docs/reference/PROTOCOL.md`.
    Plain {
        /// How it lies on the wire: `u8`, `u16`, `u32`, `u64`, `i64`, `bool`, `string`, `bytes` or `uuid`.
        wire: &'static str,
        /// What it is, for example `NodeId`; the same as `wire` where it has no name of its own.
        name: &'static str,
    },
    /// One byte, 0 or 1, and after a 1 the value.
    Option(Box<Self>),
    /// A `u32` count and so many values.
    Array(Box<Self>),
    /// A struct of this name.
    Struct(&'static str),
    /// An enum of this name whose values hold nothing: a `u8`.
    Enum(&'static str),
    /// An enum of this name some of whose values hold something.
    Union(&'static str),
}

impl Type {
    pub(crate) const fn plain(wire: &'static str, name: &'static str) -> Self {
        Self::Plain { wire, name }
    }

    /// The type as `docs/reference/PROTOCOL.md` names it: by how it lies on the wire.
    #[must_use]
    pub fn wire(&self) -> String {
        match self {
            Self::Plain { wire, .. } => (*wire).to_owned(),
            Self::Option(inner) => format!("option<{}>", inner.wire()),
            Self::Array(inner) => format!("array<{}>", inner.wire()),
            Self::Enum(_) => "u8".to_owned(),
            Self::Struct(name) | Self::Union(name) => (*name).to_owned(),
        }
    }
}

/// With the names that say what a value is: `array<NodeId>`, not `array<u32>`.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain { name, .. }
            | Self::Struct(name)
            | Self::Enum(name)
            | Self::Union(name) => f.write_str(name),
            Self::Option(inner) => write!(f, "option<{inner}>"),
            Self::Array(inner) => write!(f, "array<{inner}>"),
        }
    }
}

impl Schema {
    /// Every message, in the order of the APIs, with what it is made of.
    #[must_use]
    pub fn of_messages() -> Self {
        struct Describe<'a>(&'a mut Schema);
        impl ApiVisitor for Describe<'_> {
            type Output = ();
            fn visit<R: Request>(self) {
                R::describe(self.0);
                R::Response::describe(self.0);
            }
        }
        let mut schema = Self::default();
        for api in Api::ALL {
            api.visit(Describe(&mut schema));
        }
        // The body of a RaftEntry, which most code handles as opaque bytes.
        m::RaftRecords::describe(&mut schema);
        m::RaftMembership::describe(&mut schema);
        schema
    }

    /// The structs, messages among them.
    pub fn structs(&self) -> impl Iterator<Item = &StructLayout> {
        self.structs.iter()
    }

    /// The enums.
    pub fn enums(&self) -> impl Iterator<Item = &EnumLayout> {
        self.enums.iter()
    }

    /// Adds a struct, and after it what its fields need.
    pub(crate) fn add_struct(
        &mut self,
        name: &'static str,
        doc: &'static str,
        fields: impl FnOnce(&mut Self) -> Vec<Field>,
    ) -> Type {
        if self.structs.iter().all(|known| known.name != name) {
            let place = self.structs.len();
            self.structs.push(StructLayout {
                name,
                doc: doc.trim(),
                fields: Vec::new(),
            });
            self.structs[place].fields = fields(self);
        }
        Type::Struct(name)
    }

    /// Adds an enum.
    pub(crate) fn add_enum(
        &mut self,
        name: &'static str,
        doc: &'static str,
        values: Vec<EnumValue>,
    ) -> Type {
        let is_plain = values.iter().all(|value| value.holds.is_none());
        if self.enums.iter().all(|known| known.name != name) {
            self.enums.push(EnumLayout {
                name,
                doc: doc.trim(),
                values,
            });
        }
        match is_plain {
            true => Type::Enum(name),
            false => Type::Union(name),
        }
    }
}

/// The type of a value, by itself.
#[cfg(test)]
pub(crate) fn type_of<T: Wire>() -> Type {
    T::describe(&mut Schema::default())
}
