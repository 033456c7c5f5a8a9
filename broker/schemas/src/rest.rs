//! The messages of Confluent's registry API, and calls of it over any transport.

#![allow(missing_docs, reason = "the fields are those of the API")]

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_protocol::reserved_json::has_reserved_key;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::SchemaType;

/// Where Highwater's registry answers with its [`State`].
pub const STATE: &str = "/highwater/state";

/// An error response. The first three digits of its code are the HTTP status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub error_code: u32,
    pub message: String,
}

impl Failure {
    pub fn new(error_code: u32, message: impl std::fmt::Display) -> Self {
        let message = message.to_string();
        Self {
            error_code,
            message,
        }
    }

    pub fn status(&self) -> u16 {
        let code = self.error_code;
        u16::try_from(if code > 999 { code / 100 } else { code }).unwrap_or(500)
    }
}

/// A schema, with as much of its registration as the route has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Entry {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub references: Option<Vec<Reference>>,
    pub schema: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<bool>,
    #[serde(skip_serializing_if = "Value::is_null", deserialize_with = "guarded")]
    pub metadata: Value,
    #[serde(skip_serializing_if = "Value::is_null", deserialize_with = "guarded")]
    pub rule_set: Value,
}

/// Reads a field that takes any JSON. A backup cannot be checked as a whole, because the names of groups are keys in it.
fn guarded<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    let json = Box::<RawValue>::deserialize(deserializer)?;
    if has_reserved_key(json.get().as_bytes()) {
        return Err(D::Error::custom("a schema's version has a reserved key"));
    }
    serde_json::from_str(json.get()).map_err(D::Error::custom)
}

impl Entry {
    pub fn kind(&self) -> Result<SchemaType, Failure> {
        let named = self.schema_type.as_deref().filter(|name| !name.is_empty());
        let kind = named.unwrap_or("AVRO").parse();
        kind.map_err(|error| Failure::new(42201, format!("the schema type {error}")))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    /// In a request, -1 is the latest.
    pub version: i32,
}

/// What a copy of Highwater's registry needs besides Confluent's API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct State {
    /// Differs after every change. Empty if the registry was never used.
    pub revision: String,
    /// No id from here on has been given out. A PUT raises it.
    pub next_id: u32,
    /// Subjects with their own level and mode. The empty subject has the defaults.
    pub settings: Vec<(String, Option<String>, Option<String>)>,
    /// Subjects with their own `normalize`, which `PUT /config/SUBJECT` sets. Readers that do not know the field skip it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub normalize: BTreeMap<String, bool>,
}

/// A registry.
pub trait Api: Sync {
    /// Sends a request, and returns the status and the body. A registry that cannot be reached is a 503.
    fn send(
        &self,
        method: &str,
        target: &str,
        body: Bytes,
    ) -> impl Future<Output = Result<(u16, Bytes), Failure>> + Send;

    /// A request with JSON in both directions. `Value::Null` is no body.
    fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        target: &str,
        body: Value,
    ) -> impl Future<Output = Result<T, Failure>> + Send {
        async move {
            let body = (!body.is_null()).then(|| body.to_string().into());
            let (status, body) = self.send(method, target, body.unwrap_or_default()).await?;
            let odd = |code, what| {
                Failure::new(
                    code,
                    format!("the registry answers {method} {target} with {what}"),
                )
            };
            // The state has subjects as keys, and one user's subject must not make it unreadable. It is never read as a `Value`.
            if target != STATE && has_reserved_key(&body) {
                return Err(odd(502, "a reserved key".to_owned()));
            }
            match status {
                200..300 => serde_json::from_slice(&body)
                    .map_err(|error| odd(502, format!("something unexpected: {error}"))),
                _ => Err(serde_json::from_slice(&body)
                    .unwrap_or_else(|_| odd(status.into(), format!("status {status}")))),
            }
        }
    }

    fn get<T: DeserializeOwned>(
        &self,
        target: &str,
    ) -> impl Future<Output = Result<T, Failure>> + Send {
        self.call("GET", target, Value::Null)
    }
}

/// Text as a part of a path or a query.
pub fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The reverse of [`escape`].
pub fn unescape(part: &str) -> Result<String, Failure> {
    let text = percent_decode_str(part).decode_utf8().map(String::from);
    text.map_err(|_| Failure::new(400, "the URL is not UTF-8"))
}
