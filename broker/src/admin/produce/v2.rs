//! The request and the response of v2, which have many records.

use axum::http::{HeaderMap, header};
use highwater_schemas::rest::Failure;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::batches::{Batcher, NewRecord, Place};
use super::data::{Field, Format};
use super::delivery::{Failed, Outcomes};
use super::list::List;
use super::object::Object;
use super::{Reply, codes};

const FORM: &str = r#"JSON such as {"records":[{"value":...}]}"#;

/// Fluent Bit takes a response of more than 4 KiB for a failure, and sends its records again. It does not read the offsets.
const FLUENT_BIT_OFFSETS_MAX: usize = 20;

/// Confluent's proxy, too, ignores the schemas of JSON and binary records.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request<'a> {
    #[serde(borrow)]
    records: List<Object<Record<'a>>>,
    #[serde(rename = "key_schema")]
    _key_schema: Option<IgnoredAny>,
    #[serde(rename = "key_schema_id")]
    _key_schema_id: Option<IgnoredAny>,
    #[serde(rename = "value_schema")]
    _value_schema: Option<IgnoredAny>,
    #[serde(rename = "value_schema_id")]
    _value_schema_id: Option<IgnoredAny>,
}

/// Unknown fields are refused, because a mistyped `value` would make a tombstone.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    partition: Option<i64>,
}

/// Adds the records of a body. `partition` is the one in the path.
pub(super) fn read(
    body: &str,
    format: Format,
    partition: Option<i64>,
    batcher: &mut Batcher,
) -> Result<(), Failure> {
    let Object(request): Object<Request<'_>> =
        serde_json::from_str(body).map_err(|error| codes::unreadable(&error, FORM))?;
    let List(records) = request.records;
    if records.is_empty() {
        return Err(codes::invalid("records", "must not be empty"));
    }
    let (mut keys, mut values) = (Field::for_keys(), Field::for_values());
    for (number, Object(record)) in records.iter().enumerate() {
        let invalid =
            |field: &str, cause: &str| codes::invalid(format!("records[{number}].{field}"), cause);
        let key = keys.decode(format, record.key);
        let value = values.decode(format, record.value);
        let record = NewRecord {
            partition: record.partition.or(partition),
            timestamp: batcher.now,
            key: key.map_err(|cause| invalid("key", cause))?,
            value: value.map_err(|cause| invalid("value", cause))?,
            headers: &[],
        };
        batcher.push(&record)?;
    }
    Ok(())
}

#[derive(Serialize)]
struct Response<'a> {
    #[serde(flatten)]
    failure: Option<Failure>,
    offsets: Vec<Entry<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    offsets_omitted: Option<usize>,
    key_schema_id: (),
    value_schema_id: (),
}

#[derive(Default, Serialize)]
struct Entry<'a> {
    partition: Option<u32>,
    offset: Option<u64>,
    error_code: Option<u32>,
    error: Option<&'a str>,
}

/// The result of each record.
pub(super) fn reply(headers: &HeaderMap, places: &[Place], outcomes: &Outcomes) -> Reply {
    let listed = match headers.get(header::USER_AGENT) {
        Some(agent) if agent.as_bytes().starts_with(b"Fluent-Bit") => {
            places.len().min(FLUENT_BIT_OFFSETS_MAX)
        }
        _ => places.len(),
    };
    let entries = places[..listed]
        .iter()
        .map(|place| match &outcomes[&place.partition] {
            Ok(base) => Entry {
                partition: Some(place.partition.get()),
                offset: Some(base.get() + u64::from(place.index)),
                ..Entry::default()
            },
            Err(failed) => failed_entry(failed, place.index),
        });
    // The highest status, so that a client repeats the request if that can help any record.
    let failure = outcomes
        .values()
        .filter_map(|outcome| outcome.as_ref().err())
        .map(|failed| codes::failure(&failed.refusal))
        .max_by_key(Failure::status);
    let status = failure.as_ref().map_or(200, Failure::status);
    let response = Response {
        failure,
        offsets: entries.collect(),
        offsets_omitted: (listed < places.len()).then_some(places.len() - listed),
        key_schema_id: (),
        value_schema_id: (),
    };
    Reply::new(status, &response)
}

/// Only one record of a partition has the whole message, which limits the size of the response.
fn failed_entry(failed: &Failed, index: u32) -> Entry<'_> {
    let Failed { refusal, at_fault } = failed;
    let code = codes::of_record(refusal.code);
    let (code, error) = if index == at_fault.first().copied().unwrap_or(0) {
        (code, codes::clipped(&refusal.message))
    } else if at_fault.is_empty() || at_fault.binary_search(&index).is_ok() {
        (code, refusal.code.name())
    } else {
        (
            codes::RECORD_RETRIABLE,
            "not written, because another record of its partition was refused",
        )
    };
    Entry {
        error_code: Some(code),
        error: Some(error),
        ..Entry::default()
    }
}
