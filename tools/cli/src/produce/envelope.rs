//! `--from-json`: records in the format of `consume --output json`, or of `kcat -J`.
//!
//! A missing value is never taken for a null: in a compacted topic that would delete the key.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_protocol::reserved_json::has_reserved_key;
use highwater_protocol::time::When;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::moment::now;

/// A record as a JSON object. Its position (topic, partition, offset) and unknown fields are
/// ignored.
#[derive(Debug, Deserialize)]
struct Envelope<'a> {
    #[serde(borrow, default)]
    key: Option<&'a RawValue>,
    key_base64: Option<String>,
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    value_base64: Option<String>,
    timestamp: Option<When>,
    #[serde(borrow, default)]
    headers: Option<&'a RawValue>,
    /// The value in kcat's form. The fields below count only together with it.
    #[serde(borrow, default, deserialize_with = "present")]
    payload: Option<&'a RawValue>,
    #[serde(default)]
    ts: Value,
    /// If kcat cannot decode a key or value, it prints a null and the reason.
    #[serde(default)]
    key_error: Value,
    #[serde(default)]
    payload_error: Value,
}

/// Distinguishes a null from a missing field.
fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    field: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(field).map(Some)
}

/// The fields of an object in order. A [`Value`] would keep only the last one of each name.
struct Fields(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(object: D) -> Result<Self, D::Error> {
        object.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Fields {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Self, A::Error> {
        while let Some(field) = object.next_entry::<String, Value>()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

type Header = (String, Option<Vec<u8>>);

/// A record that was read from JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct JsonRecord {
    /// The key.
    pub(crate) key: Option<Vec<u8>>,
    /// The value.
    pub(crate) value: Option<Vec<u8>>,
    /// Milliseconds since 1970, if the object has it.
    pub(crate) timestamp: Option<i64>,
    /// The headers in order.
    pub(crate) headers: Vec<Header>,
}

/// Reason why a line is not a record.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EnvelopeError {
    /// Not a JSON object of this form.
    #[error("not a record in JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// An array or a scalar.
    #[error("it is not a JSON object")]
    NotAnObject,
    /// No field has the value.
    #[error(
        r#"it has no field "value", "value_base64" or "payload"; a tombstone is "value": null"#
    )]
    NoValue,
    /// The object of one header repeats a field.
    #[error("a header has the field {field:?} twice")]
    RepeatedInHeader {
        /// The field.
        field: &'static str,
    },
    /// A number or a boolean, whose bytes could be meant in several ways.
    #[error("{field} must be a string, an object, an array or null")]
    Scalar {
        /// The field.
        field: &'static str,
    },
    /// The headers have none of the known forms.
    #[error(r#"headers must look like [{{"name": "a", "value": "1"}}], or as kcat prints them"#)]
    Headers,
    /// kcat has printed an error instead of the data.
    #[error("kcat could not decode it: {0}")]
    Undecoded(String),
    /// A `_base64` field is not valid base64.
    #[error("{field} is not valid base64")]
    Base64 {
        /// The field.
        field: &'static str,
    },
    /// A field is given as text and in base64.
    #[error("{field} is given twice, as text and in base64")]
    Twice {
        /// The field.
        field: &'static str,
    },
}

impl EnvelopeError {
    /// What to do about input that is JSON, but not in this format.
    pub(crate) fn hint(&self) -> Option<&'static str> {
        const ONE_A_LINE: &str = "write one object a line; `jq -c .` joins the lines of objects, and `jq -c '.[]'` splits an array";
        match self {
            Self::NoValue => Some("without --from-json, each whole line is sent as a value"),
            Self::NotAnObject => Some(ONE_A_LINE),
            Self::Json(error) if error.is_eof() => Some(ONE_A_LINE),
            _ => None,
        }
    }
}

/// Parses one line.
pub(crate) fn parse(line: &[u8]) -> Result<JsonRecord, EnvelopeError> {
    // Serde would fill the fields from the elements of an array.
    if !line.trim_ascii_start().starts_with(b"{") {
        return Err(EnvelopeError::NotAnObject);
    }
    let envelope: Envelope<'_> = serde_json::from_slice(line)?;
    let timestamp = envelope.timestamp.map(|time| time.at(now()).millis());
    let (value, timestamp) = if envelope.value.is_some() || envelope.value_base64.is_some() {
        let value = content("value", envelope.value)?;
        let value = either("value", value, envelope.value_base64.as_deref())?;
        (value, timestamp)
    } else if envelope.payload.is_some() {
        let errors = [&envelope.key_error, &envelope.payload_error];
        if let Some(error) = errors.into_iter().find(|error| !error.is_null()) {
            return Err(EnvelopeError::Undecoded(error.to_string()));
        }
        let timestamp = timestamp.or(envelope.ts.as_i64());
        (content("payload", envelope.payload)?, timestamp)
    } else {
        return Err(EnvelopeError::NoValue);
    };
    let key = content("key", envelope.key)?;
    Ok(JsonRecord {
        key: either("key", key, envelope.key_base64.as_deref())?,
        value,
        timestamp,
        headers: headers(envelope.headers)?,
    })
}

/// The text of a string; an object or array exactly as it is written.
fn content(field: &'static str, raw: Option<&RawValue>) -> Result<Option<Vec<u8>>, EnvelopeError> {
    let json = raw.map_or("null", RawValue::get);
    match json.bytes().next() {
        Some(b'n') => Ok(None),
        Some(b'"') => Ok(Some(serde_json::from_str::<String>(json)?.into_bytes())),
        Some(b'{' | b'[') => Ok(Some(json.as_bytes().to_vec())),
        _ => Err(EnvelopeError::Scalar { field }),
    }
}

fn either(
    field: &'static str,
    plain: Option<Vec<u8>>,
    encoded: Option<&str>,
) -> Result<Option<Vec<u8>>, EnvelopeError> {
    match (plain, encoded) {
        (Some(_), Some(_)) => Err(EnvelopeError::Twice { field }),
        (None, Some(encoded)) => BASE64_STANDARD
            .decode(encoded)
            .map(Some)
            .map_err(|_| EnvelopeError::Base64 { field }),
        (plain, None) => Ok(plain),
    }
}

/// Our list of objects; or kcat's forms: names and values in turn, or an object with the values of each name.
fn headers(all: Option<&RawValue>) -> Result<Vec<Header>, EnvelopeError> {
    let Some(json) = all.map(RawValue::get) else {
        return Ok(Vec::new());
    };
    if has_reserved_key(json.as_bytes()) {
        return Err(EnvelopeError::Headers);
    }
    if json.starts_with('{') {
        let Fields(names) = serde_json::from_str::<Fields>(json)?;
        let mut headers = Vec::new();
        for (name, values) in &names {
            let one = std::slice::from_ref(values);
            for value in values.as_array().map_or(one, Vec::as_slice) {
                headers.push(header(name, value)?);
            }
        }
        return Ok(headers);
    }
    if let Ok(objects) = serde_json::from_str::<Vec<Fields>>(json) {
        return objects.iter().map(own_header).collect();
    }
    let Value::Array(list) = serde_json::from_str::<Value>(json)? else {
        return Err(EnvelopeError::Headers);
    };
    list.chunks(2)
        .map(|pair| match pair {
            [Value::String(name), value] => header(name, value),
            _ => Err(EnvelopeError::Headers),
        })
        .collect()
}

fn own_header(object: &Fields) -> Result<Header, EnvelopeError> {
    let name = only(object, "name")?.ok_or(EnvelopeError::Headers)?;
    let name = text(name)?.ok_or(EnvelopeError::Headers)?;
    let (plain, encoded) = (only(object, "value")?, only(object, "value_base64")?);
    // Another field in place of the value is probably a misspelt one.
    if plain.is_none() && encoded.is_none() && object.0.len() > 1 {
        return Err(EnvelopeError::Headers);
    }
    let plain = plain.map_or(Ok(None), text)?.map(Vec::from);
    let encoded = encoded.map_or(Ok(None), text)?;
    Ok((name.to_owned(), either("header", plain, encoded)?))
}

/// A field of a header, which must not be repeated.
fn only<'a>(object: &'a Fields, field: &'static str) -> Result<Option<&'a Value>, EnvelopeError> {
    let mut found = object.0.iter().filter(|(name, _)| name == field);
    let first = found.next().map(|(_, value)| value);
    if found.next().is_some() {
        return Err(EnvelopeError::RepeatedInHeader { field });
    }
    Ok(first)
}

fn header(name: &str, value: &Value) -> Result<Header, EnvelopeError> {
    Ok((name.to_owned(), text(value)?.map(Vec::from)))
}

fn text(value: &Value) -> Result<Option<&str>, EnvelopeError> {
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text)),
        _ => Err(EnvelopeError::Headers),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_object_is_parsed_into_key_value_timestamp_and_headers() {
        let line = br#"{"topic":"t","partition":1,"offset":2,"timestamp":3,"key":"k\n","value_base64":"/wA=",
            "headers":[{"name":"a","value":"1"},{"name":"a","value":null},{"name":"b","value_base64":"/w=="}],"more":{}}"#;
        let record = parse(line).unwrap();
        assert_eq!(record.key.as_deref(), Some(&b"k\n"[..]));
        assert_eq!(record.value.as_deref(), Some(&b"\xff\x00"[..]));
        assert_eq!(record.timestamp, Some(3));
        let headers = [
            ("a".to_owned(), Some(b"1".to_vec())),
            ("a".to_owned(), None),
            ("b".to_owned(), Some(b"\xff".to_vec())),
        ];
        assert_eq!(record.headers, headers);
        let empty = JsonRecord::default();
        assert_eq!(parse(br#"{"value": null}"#).unwrap(), empty);
        assert_eq!(parse(br#"{"key":null,"payload":null}"#).unwrap(), empty);
    }

    #[test]
    fn a_json_object_or_array_used_as_key_or_value_is_kept_verbatim() {
        let record = parse(br#"{"key": [1, 2], "value": {"b":1.10, "a":null}}"#).unwrap();
        assert_eq!(record.key.unwrap(), b"[1, 2]");
        assert_eq!(record.value.unwrap(), br#"{"b":1.10, "a":null}"#);
    }

    #[test]
    fn the_json_envelope_format_of_kcat_is_accepted() {
        for headers in [r#"["a","1","a",null]"#, r#"{"a":["1",null]}"#] {
            let line = format!(
                r#"{{"tstype":"create","ts":3,"headers":{headers},"key":"k","payload":"v"}}"#
            );
            let expected = JsonRecord {
                key: Some(b"k".to_vec()),
                value: Some(b"v".to_vec()),
                timestamp: Some(3),
                headers: vec![
                    ("a".to_owned(), Some(b"1".to_vec())),
                    ("a".to_owned(), None),
                ],
            };
            assert_eq!(parse(line.as_bytes()).unwrap(), expected);
        }
    }

    #[test]
    fn invalid_json_records_are_refused_with_the_reason() {
        for (line, reason) in [
            ("hello", "not a JSON object"),
            ("[]", "not a JSON object"),
            ("{", "not a record in JSON"),
            ("{}", "no field"),
            (r#"{"key":"k","Value":"v"}"#, "no field"),
            (r#"{"key":"k","value_base64":null}"#, "no field"),
            (
                r#"{"payload":null,"payload_error":"no schema"}"#,
                "no schema",
            ),
            (r#"{"key":5,"value":"v"}"#, "key must be a string"),
            (r#"{"value":true}"#, "value must be a string"),
            (r#"{"key_base64":"?","value":"v"}"#, "not valid base64"),
            (
                r#"{"value":"a","value_base64":"YQ=="}"#,
                "value is given twice",
            ),
            (r#"{"value":"v","headers":["a"]}"#, "headers must"),
            (
                r#"{"value":"v","headers":[{"name":"a","Value":"1"}]}"#,
                "headers must",
            ),
        ] {
            let error = parse(line.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }

    #[test]
    fn headers_given_as_a_json_object_keep_their_order_and_duplicate_names() {
        let line = br#"{"value":"v","headers": {"b":"1","a":["2","3"],"b":"4"}}"#;
        let expected = [("b", b"1"), ("a", b"2"), ("a", b"3"), ("b", b"4")]
            .map(|(name, value)| (name.to_owned(), Some(value.to_vec())));
        assert_eq!(parse(line).unwrap().headers, expected);
        for none in ["null", "[]", "{}"] {
            let line = format!(r#"{{"value":"v","headers":{none}}}"#);
            assert!(parse(line.as_bytes()).unwrap().headers.is_empty(), "{none}");
        }
    }

    #[test]
    fn duplicate_json_fields_are_refused() {
        for (fields, reason) in [
            (r#""value":"w""#, "duplicate field"),
            (r#""key":"a","key":"b""#, "duplicate field"),
            (r#""headers":null,"headers":[]"#, "duplicate field"),
            (r#""headers":[{"name":"a","name":"b"}]"#, r#""name" twice"#),
            (
                r#""headers":[{"name":"a","value":"1","value":"2"}]"#,
                r#""value" twice"#,
            ),
        ] {
            let line = format!(r#"{{"value":"v",{fields}}}"#);
            let error = parse(line.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(reason), "{line}: {error}");
        }
    }
}
