//! The request and the response of v2, which have many records.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::http::{HeaderMap, header};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_schemas::rest::Failure;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::batches::{Batcher, NewRecord, RecordSlot};
use super::data::{Field, Format};
use super::delivery::Failed;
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

pub(super) fn is_fluent_bit(headers: &HeaderMap) -> bool {
    let agent = headers.get(header::USER_AGENT);
    agent.is_some_and(|agent| agent.as_bytes().starts_with(b"Fluent-Bit"))
}

/// Adds the records of a body, except those that are `stored` already. `partition` is the one in the path.
pub(super) fn read(
    body: &str,
    format: Format,
    partition: Option<i64>,
    stored: &[Option<(PartitionId, Offset)>],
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
        if let Some(&Some((partition, offset))) = stored.get(number) {
            batcher.skip_stored(partition, offset);
            continue;
        }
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
        if let Err(failure) = batcher.push(&record) {
            batcher.leave_out(&failure);
        }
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
pub(super) fn reply(is_fluent_bit: bool, places: &[RecordSlot]) -> Reply {
    let listed = if is_fluent_bit {
        places.len().min(FLUENT_BIT_OFFSETS_MAX)
    } else {
        places.len()
    };
    let mut explained = BTreeSet::new();
    let entries = places[..listed].iter().map(|place| match &place.outcome {
        Ok(offset) => Entry {
            partition: Some(place.partition.get()),
            offset: Some(offset.get()),
            ..Entry::default()
        },
        // Only the first record that an error affects has the whole message, which limits the size of the response.
        Err(failed) => {
            let is_first = explained.insert(Arc::as_ptr(&failed.error));
            failed_entry(failed, is_first && !is_fluent_bit)
        }
    });
    let failure = failure_of_partitions(places).or_else(|| failure_of_records(places));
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

fn failed_entry(failed: &Failed, has_message: bool) -> Entry<'_> {
    let code = if failed.is_at_fault {
        codes::RECORD_REFUSED
    } else {
        codes::of_record(failed.error.code)
    };
    let error = if has_message {
        codes::clipped(&failed.error.message)
    } else {
        failed.error.code.name()
    };
    Entry {
        error_code: Some(code),
        error: Some(error),
        ..Entry::default()
    }
}

/// The error with the highest status, so that a client repeats the request if that can help any record.
fn failure_of_partitions(places: &[RecordSlot]) -> Option<Failure> {
    let failed = places.iter().filter_map(|one| one.outcome.as_ref().err());
    failed
        .filter(|failed| !failed.is_at_fault)
        .map(|failed| codes::failure(&failed.error))
        .max_by_key(Failure::status)
}

/// The error of the first record that has failed.
fn failure_of_records(places: &[RecordSlot]) -> Option<Failure> {
    let first = places.iter().find_map(|one| one.outcome.as_ref().err())?;
    let error = &first.error;
    if error.code == ErrorCode::UnknownTopicOrPartition {
        return Some(Failure::new(codes::PARTITION_NOT_FOUND, &error.message));
    }
    Some(codes::failure(error))
}
