//! The records of `__highwater_schemas`, the log of the schema registry.

use std::sync::Arc;

use bytes::Bytes;

use crate::codec::{Wire, wire_enum, wire_struct};
use crate::shard_record::{self, UnreadableRecord, decode_key, encode_key};

/// The highest id of a schema, and the highest version: Java's clients have them as `int`.
pub const SCHEMA_ID_MAX: u32 = i32::MAX as u32;

/// Ids that a restore or a recovery skips, because the lost cluster may have given them out.
pub const SCHEMA_IDS_SKIPPED: u32 = 1 << 20;

const SCHEMA: u16 = 1;
const VERSION: u16 = 2;
const SETTINGS: u16 = 3;
const NORMALIZE: u16 = 4;

/// A `wire_enum` whose values have names in the registry's API.
macro_rules! named {
    ($(#[doc = $doc:literal] $name:ident { $($variant:ident = $number:literal $text:literal,)* })*) => {$(
        wire_enum! {
            #[doc = $doc]
            pub enum $name { $(#[doc = $text] $variant = $number,)* }
        }

        impl $name {
            /// Its name in the API.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }

        impl std::str::FromStr for $name {
            type Err = String;

            fn from_str(name: &str) -> Result<Self, String> {
                match name.to_ascii_uppercase().replace('-', "_").as_str() {
                    $($text => Ok(Self::$variant),)*
                    _ => Err(format!("{name:.40} is none of {}", [$($text),*].join(", "))),
                }
            }
        }
    )*};
}

named! {
    /// The language of a schema.
    SchemaType { Avro = 0 "AVRO", Protobuf = 1 "PROTOBUF", Json = 2 "JSON", }
    /// How a new version must be compatible with earlier ones.
    Level {
        None = 0 "NONE",
        Backward = 1 "BACKWARD", BackwardTransitive = 2 "BACKWARD_TRANSITIVE",
        Forward = 3 "FORWARD", ForwardTransitive = 4 "FORWARD_TRANSITIVE",
        Full = 5 "FULL", FullTransitive = 6 "FULL_TRANSITIVE",
    }
    /// Which changes a subject accepts.
    Mode { ReadWrite = 0 "READWRITE", ReadOnly = 1 "READONLY", ReadOnlyOverride = 2 "READONLY_OVERRIDE", Import = 3 "IMPORT", }
}

wire_struct! {
    /// A hash or a GUID.
    pub struct Digest {
        /// The first 8 bytes.
        pub high: u64;
        /// The last 8 bytes.
        pub low: u64;
    }
}

wire_struct! {
    /// What an id means.
    pub struct StoredSchema {
        /// The language.
        pub kind: SchemaType;
        /// Empty once no version has the schema. The rest stays, so that the id never means another one.
        pub text: Box<str>;
        /// The schemas that it names.
        pub references: Vec<StoredReference>;
        /// Of its type, its normal form and the hashes of its references.
        pub hash: Digest;
        /// The hash, unless the schema was imported with another GUID.
        pub guid: Digest;
    }
}

wire_struct! {
    /// A schema that another one names.
    pub struct StoredReference {
        /// The type name, import path or URL in the other schema.
        pub name: String;
        /// Where it is registered.
        pub at: VersionKey;
    }
}

wire_struct! {
    /// A version of a subject.
    pub struct VersionKey {
        /// The subject.
        pub subject: String;
        /// From 1.
        pub version: u32;
    }
}

wire_struct! {
    /// The schema of a version.
    pub struct VersionValue {
        /// Its id.
        pub id: u32;
        /// A deleted version is hidden, but its schema is still found by id.
        pub is_deleted: bool;
    }
}

wire_struct! {
    /// The settings of a subject.
    pub struct SubjectSettings {
        /// Its own level.
        pub level: Option<Level>;
        /// Its own mode.
        pub mode: Option<Mode>;
    }
}

/// A record. A value of `None` is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SchemaRecord {
    /// The schema with this id.
    Schema(
        u32,
        #[serde(serialize_with = "StoredSchema::serialize")] Arc<StoredSchema>,
    ),
    /// A version.
    Version(VersionKey, Option<VersionValue>),
    /// The settings of a subject. Those of the empty one are the defaults.
    Settings(String, Option<SubjectSettings>),
    /// The setting `normalize` of a subject.
    Normalize(String, Option<bool>),
}

impl SchemaRecord {
    /// The key of the record in the log.
    #[must_use]
    pub fn key(&self) -> Bytes {
        match self {
            Self::Schema(id, _) => encode_key(SCHEMA, id),
            Self::Version(key, _) => encode_key(VERSION, key),
            Self::Settings(subject, _) => encode_key(SETTINGS, subject),
            Self::Normalize(subject, _) => encode_key(NORMALIZE, subject),
        }
    }

    /// The value; `None` is a tombstone.
    #[must_use]
    pub fn value(&self) -> Option<Bytes> {
        fn encode(value: &impl Wire) -> Bytes {
            shard_record::encode_value(1, value)
        }
        match self {
            Self::Schema(_, schema) => Some(encode(&**schema)),
            Self::Version(_, value) => value.as_ref().map(encode),
            Self::Settings(_, value) => value.as_ref().map(encode),
            Self::Normalize(_, value) => value.as_ref().map(encode),
        }
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// [`UnreadableRecord`] when a newer build wrote it, or when it is damaged.
    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        fn of<V: Wire>(kind: u16, value: Option<&Bytes>) -> Result<Option<V>, UnreadableRecord> {
            let decode = |value| shard_record::decode_value(kind, 1, value);
            value.map(decode).transpose()
        }
        match shard_record::kind_of(key)? {
            SCHEMA => match of(SCHEMA, value)? {
                Some(schema) => Ok(Self::Schema(decode_key(key)?, Arc::new(schema))),
                None => Err(UnreadableRecord::Damaged("an id is deleted".to_owned())),
            },
            VERSION => Ok(Self::Version(decode_key(key)?, of(VERSION, value)?)),
            SETTINGS => Ok(Self::Settings(decode_key(key)?, of(SETTINGS, value)?)),
            NORMALIZE => Ok(Self::Normalize(decode_key(key)?, of(NORMALIZE, value)?)),
            kind => Err(UnreadableRecord::Kind(kind)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_normalize_never_changes() {
        for (setting, stored) in [
            (Some(true), Some(vec![0_u8, 1, 1])),
            (Some(false), Some(vec![0, 1, 0])),
            (None, None),
        ] {
            let record = SchemaRecord::Normalize("s".to_owned(), setting);
            let (key, value) = (record.key(), record.value());
            assert_eq!(key.to_vec(), [0, 4, 0, 1, b's']);
            assert_eq!(value, stored.map(Bytes::from));
            assert_eq!(SchemaRecord::decode(&key, value.as_ref()), Ok(record));
        }
    }
}
