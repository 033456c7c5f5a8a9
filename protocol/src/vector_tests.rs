//! `protocol/vectors.json`: every test vector with its values, for tests of clients.
//!
//! The values are read out of the bytes with nothing but the schema, as a client in another language would do
//! it: so the schema suffices for that, and both files are right or neither is.

use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::schema_tests::{assert_checked_in, schema};
use crate::api::{Api, ApiVisitor, Request};
use crate::codec::{ApiVersion, Decoder};
use crate::error_code::ErrorCode;
use crate::frame::{
    decode_body, decode_error_message, decode_request_header, decode_response_header,
};
use crate::ids::{LeaderEpoch, Sequence};
use crate::record::{Record, RecordIter, RecordLimits};
use crate::record_batch::{BatchHeader, verify_batch, verify_producer_batch};

/// Names, comments and bytes of the vectors in a folder, by name.
fn vectors(folder: &str) -> Vec<(String, String, Bytes)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    let entries = std::fs::read_dir(folder).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.is_file());
    paths.sort();
    let vectors = paths.into_iter().map(|path| {
        let text = std::fs::read_to_string(&path).unwrap();
        let comment = text.lines().map_while(|line| line.strip_prefix("# "));
        let comment = comment.collect::<Vec<_>>().join("\n");
        let code = text.lines().filter_map(|line| line.split('#').next());
        let digits = code.flat_map(str::chars).filter_map(|c| c.to_digit(16));
        let digits: Vec<u8> = digits.map(|digit| digit as u8).collect();
        let bytes = digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]);
        let name = path.file_stem().unwrap().to_str().unwrap().to_owned();
        (name, comment, bytes.collect())
    });
    vectors.collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Reads values as the schema describes them.
struct Reader<'a> {
    schema: &'a Value,
    version: u64,
    bytes: Bytes,
}

impl Reader<'_> {
    fn named<'s>(schema: &'s Value, list: &str, name: &str) -> Option<&'s Value> {
        let mut found = schema[list].as_array().unwrap().iter();
        found.find(|item| item["name"] == name)
    }

    fn take(&mut self, length: usize) -> Bytes {
        self.bytes.split_to(length)
    }

    fn value(&mut self, ty: &str) -> Value {
        let inner = |outer: &str| ty.strip_prefix(outer)?.strip_suffix('>').map(str::to_owned);
        if let Some(inner) = inner("option<") {
            return match self.bytes.get_u8() {
                0 => Value::Null,
                1 => self.value(&inner),
                other => panic!("an option that begins with {other}"),
            };
        }
        if let Some(inner) = inner("array<") {
            let count = self.bytes.get_u32();
            return (0..count).map(|_| self.value(&inner)).collect();
        }
        match ty {
            "u8" => self.bytes.get_u8().into(),
            "u16" => self.bytes.get_u16().into(),
            "u32" => self.bytes.get_u32().into(),
            "u64" => self.bytes.get_u64().into(),
            "i64" => self.bytes.get_i64().into(),
            "bool" => (self.bytes.get_u8() == 1).into(),
            "uuid" => Uuid::from_u128(self.bytes.get_u128()).to_string().into(),
            "string" => {
                let length = self.bytes.get_u16();
                str::from_utf8(&self.take(length.into())).unwrap().into()
            }
            "bytes" => {
                let length = self.bytes.get_u32() as usize;
                hex(&self.take(length)).into()
            }
            other => self.composed(other),
        }
    }

    fn composed(&mut self, name: &str) -> Value {
        let schema = self.schema;
        if let Some(layout) = Self::named(schema, "enums", name) {
            let number = self.bytes.get_u8();
            let mut values = layout["values"].as_array().unwrap().iter();
            let found = values.find(|value| value["number"] == number).unwrap();
            let held = found["holds"].as_str().map(|ty| self.value(ty));
            return json!({"number": number, "holds": held});
        }
        let found = Self::named(schema, "structs", name);
        self.fields(&found.unwrap_or_else(|| panic!("no type {name}"))["fields"])
    }

    fn fields(&mut self, fields: &Value) -> Value {
        let mut values = Map::new();
        for field in fields.as_array().unwrap() {
            if field["since"].as_u64().unwrap_or(1) <= self.version {
                let value = self.value(field["type"].as_str().unwrap());
                values.insert(field["name"].as_str().unwrap().to_owned(), value);
            }
        }
        values.into()
    }
}

fn request_or_response(schema: &Value, name: &str, frame: &Bytes) -> Value {
    let (api, version) = name.rsplit_once("_v").unwrap();
    let (api, side) = api.rsplit_once('_').unwrap();
    let mut apis = schema["apis"].as_array().unwrap().iter();
    let plain = api.replace('_', "");
    let is_it = |found: &&Value| found["name"].as_str().unwrap().to_lowercase() == plain;
    let found = apis.find(is_it).unwrap();
    let version: u64 = version.parse().unwrap();
    let mut body = frame.slice(4..);
    if side == "request" {
        assert_eq!(u64::from(body.get_u16()), found["api"]);
        assert_eq!(u64::from(body.get_u16()), version);
    }
    let correlation = body.get_u32();
    if side == "response" {
        assert_eq!(body.get_u16(), 0);
    }
    let mut reader = Reader {
        schema,
        version,
        bytes: body,
    };
    let body = reader.value(found[side].as_str().unwrap());
    assert!(reader.bytes.is_empty(), "{name}");
    json!({
        "api": found["api"],
        "version": version,
        "correlation_id": correlation,
        "type": found[side],
        "body": body,
    })
}

fn failure(frame: &Bytes) -> Value {
    let mut frame = Decoder::new(frame.slice(4..));
    let header = decode_response_header(&mut frame).unwrap();
    json!({
        "correlation_id": header.correlation.get(),
        "error": header.error.code(),
        "message": decode_error_message(frame).unwrap(),
    })
}

fn metadata_record(schema: &Value, record: &Bytes) -> Value {
    let mut bytes = record.clone();
    let (kind, version) = (bytes.get_u16(), bytes.get_u16());
    let mut records = schema["metadata_records"].as_array().unwrap().iter();
    let found = records.find(|found| found["kind"] == kind).unwrap();
    let version = version.into();
    let mut reader = Reader {
        schema,
        version,
        bytes,
    };
    let fields = reader.fields(&found["fields"]);
    assert!(reader.bytes.is_empty());
    json!({"kind": kind, "version": version, "name": found["name"], "body": fields})
}

/// The header's fields and the records that come out, compressed or not.
fn batch(bytes: &Bytes) -> Value {
    let header = verify_batch(bytes).unwrap();
    let records = RecordIter::new(bytes.clone(), RecordLimits::default()).unwrap();
    let records = records.map(|record| record_values(&record.unwrap()));
    json!({
        "base_offset": header.base_offset.get(),
        "leader_epoch": header.leader_epoch.map(LeaderEpoch::get),
        "codec": header.compression.to_string(),
        "is_control": header.is_control,
        "last_offset_delta": header.last_offset_delta,
        "producer": producer(&header),
        "records": records.collect::<Vec<_>>(),
    })
}

fn producer(header: &BatchHeader) -> Value {
    header.producer.map_or(Value::Null, |producer| {
        json!({
            "id": producer.id.get(),
            "epoch": producer.epoch.get(),
            "base_sequence": producer.base_sequence.map(Sequence::get),
        })
    })
}

fn record_values(record: &Record) -> Value {
    let text = |bytes: &[u8]| Value::from(std::str::from_utf8(bytes).unwrap());
    let headers = record.headers.iter();
    let headers = headers.map(|(key, value)| json!([key, value.map(text)]));
    json!({
        "offset": record.offset.get(),
        "timestamp": record.timestamp.millis(),
        "key": record.key.as_deref().map(text),
        "value": record.value.as_deref().map(text),
        "headers": headers.collect::<Vec<_>>(),
    })
}

/// Whether a body can be decoded.
struct Decodes(Decoder, ApiVersion);

impl ApiVisitor for Decodes {
    type Output = bool;
    fn visit<R: Request>(self) -> bool {
        decode_body::<R>(self.0, self.1).is_ok()
    }
}

/// What a broker answers to something that it refuses.
fn rejection(name: &str, bytes: &Bytes) -> ErrorCode {
    if name.starts_with("batch_") {
        return verify_producer_batch(bytes, 2 << 20).unwrap_err().code();
    }
    let mut frame = Decoder::new(bytes.slice(4..));
    let header = decode_request_header(&mut frame).unwrap();
    let Some(api) = Api::from_code(header.api) else {
        return ErrorCode::UnknownApi;
    };
    let (lowest, highest) = api.versions();
    if !(lowest..=highest).contains(&header.version) {
        return ErrorCode::UnsupportedVersion;
    }
    assert!(!api.visit(Decodes(frame, header.version)), "{name}");
    ErrorCode::MalformedRequest
}

#[test]
fn vectors_json_matches_the_decoded_test_vectors() {
    let schema = schema();
    let valid = vectors("vectors").into_iter().map(|(name, comment, bytes)| {
        let (kind, values) = if name.starts_with("batch_") {
            ("batch", batch(&bytes))
        } else if name.starts_with("error_") {
            ("error", failure(&bytes))
        } else if name.contains("_request_v") || name.contains("_response_v") {
            ("frame", request_or_response(&schema, &name, &bytes))
        } else {
            ("metadata_record", metadata_record(&schema, &bytes))
        };
        json!({"name": name, "kind": kind, "about": comment, "bytes": hex(&bytes), "values": values})
    });
    let valid: Vec<_> = valid.collect();
    let refused = vectors("vectors/refused").into_iter();
    let refused = refused.map(|(name, comment, bytes)| {
        let (about, expected) = comment.rsplit_once("\nerror: ").unwrap();
        let code = rejection(&name, &bytes);
        assert_eq!(code.name(), expected, "{name}");
        let is_batch = name.starts_with("batch_");
        let kind = if is_batch { "batch" } else { "frame" };
        json!({
            "name": name, "kind": kind, "about": about, "bytes": hex(&bytes),
            "error": code.code(), "error_name": expected,
        })
    });
    let refused: Vec<_> = refused.collect();
    assert!(refused.len() > 20);
    let about = "The test vectors of protocol/vectors with their values, as schema.json lays them out: bytes as hex, \
                 keys and values of records as text, none as null, and an enum that holds something as \
                 `{number, holds}`. `refused` has batches and requests that a broker refuses, with the error.";
    let all = json!({"about": about, "vectors": valid, "refused": refused});
    assert_checked_in("vectors.json", &all);
}
