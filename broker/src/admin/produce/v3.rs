//! The request and the response of v3, which have one record.

use highwater_protocol::batch_builder::HeaderPair;
use highwater_protocol::ids::{ClusterId, PartitionId, Timestamp, TopicName};
use highwater_protocol::time::{When, format_timestamp};
use highwater_schemas::rest::Failure;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;

use super::batches::{Batcher, NewRecord};
use super::data::{Field, Format};
use super::delivery::Outcome;
use super::list::List;
use super::object::Object;
use super::{Reply, codes};
use crate::cluster::identity::kafka_cluster_id;

const FORM: &str = r#"one record without a schema, such as {"value":{"type":"JSON","data":...}}"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request<'a> {
    partition_id: Option<i64>,
    #[serde(borrow)]
    headers: Option<List<Object<Header<'a>>>>,
    #[serde(borrow)]
    key: Option<Object<Data<'a>>>,
    #[serde(borrow)]
    value: Option<Object<Data<'a>>>,
    #[serde(borrow)]
    timestamp: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header<'a> {
    name: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
struct Data<'a> {
    #[serde(rename = "type")]
    format: Format,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
}

/// What the response repeats about the record.
#[derive(Serialize)]
pub(super) struct Summary {
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<DataSummary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<DataSummary>,
}

#[derive(Serialize)]
struct DataSummary {
    #[serde(rename = "type")]
    format: Format,
    size: usize,
}

#[derive(Serialize)]
struct Response<'a> {
    /// Grafana takes a response without the code 200 for a failure.
    error_code: u16,
    cluster_id: String,
    topic_name: &'a str,
    partition_id: u32,
    offset: u64,
    #[serde(flatten)]
    summary: Summary,
}

/// Adds the record of a body.
pub(super) fn read(body: &str, batcher: &mut Batcher) -> Result<Summary, Failure> {
    let Object(request): Object<Request<'_>> =
        serde_json::from_str(body).map_err(|error| codes::unreadable(&error, FORM))?;
    let (mut keys, mut values) = (Field::for_keys(), Field::for_values());
    let mut headers = Vec::new();
    for Object(header) in request.headers.into_iter().flat_map(|list| list.0) {
        let value = values.decode(Format::Binary, header.value);
        let value = value.map_err(|cause| codes::invalid("the value of a header", cause))?;
        headers.push((header.name, value.map(<[u8]>::to_vec)));
    }
    let pairs: Vec<HeaderPair<'_>> = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_deref()))
        .collect();
    let record = NewRecord {
        partition: request.partition_id,
        timestamp: match request.timestamp {
            Some(json) => parse_time(json, batcher.now)?,
            None => batcher.now,
        },
        key: decode(&mut keys, "key.data", request.key)?,
        value: decode(&mut values, "value.data", request.value)?,
        headers: &pairs,
    };
    batcher.push(&record)?;
    let timestamp = batcher
        .keeps_timestamps
        .then(|| format_timestamp(record.timestamp));
    Ok(Summary {
        timestamp,
        key: summarize(request.key, record.key),
        value: summarize(request.value, record.value),
    })
}

fn decode<'a>(
    field: &'a mut Field,
    name: &str,
    sent: Option<Object<Data<'a>>>,
) -> Result<Option<&'a [u8]>, Failure> {
    let Some(Object(Data { format, data })) = sent else {
        return Ok(None);
    };
    field
        .decode(format, data)
        .map_err(|cause| codes::invalid(name, cause))
}

fn summarize(sent: Option<Object<Data<'_>>>, stored: Option<&[u8]>) -> Option<DataSummary> {
    sent.map(|Object(sent)| DataSummary {
        format: sent.format,
        size: stored.map_or(0, <[u8]>::len),
    })
}

fn parse_time(json: &RawValue, now: Timestamp) -> Result<Timestamp, Failure> {
    match serde_json::from_str::<When>(json.get()).map(|time| time.at(now)) {
        Ok(time) if time.millis() >= 0 => Ok(time),
        _ => Err(codes::invalid(
            "timestamp",
            "must be a time since 1970, such as 2024-05-01T12:00:00Z",
        )),
    }
}

impl Summary {
    pub(super) fn reply(
        self,
        cluster: ClusterId,
        topic: &TopicName,
        partition: PartitionId,
        outcome: &Outcome,
    ) -> Reply {
        match outcome {
            Ok(offset) => {
                let response = Response {
                    error_code: 200,
                    cluster_id: kafka_cluster_id(cluster),
                    topic_name: topic.as_str(),
                    partition_id: partition.get(),
                    offset: offset.get(),
                    summary: self,
                };
                Reply::new(200, &response)
            }
            Err(failed) => {
                let failure = codes::failure(&failed.error);
                Reply::new(failure.status(), &failure)
            }
        }
    }
}

/// The list of clusters, which has only this one.
pub(super) fn clusters(own: ClusterId) -> Reply {
    let cluster = json!({ "kind": "KafkaCluster", "cluster_id": kafka_cluster_id(own) });
    Reply::new(
        200,
        &json!({ "kind": "KafkaClusterList", "data": [cluster] }),
    )
}
