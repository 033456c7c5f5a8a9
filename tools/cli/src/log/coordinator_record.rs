//! The records of internal topics, as JSON.

use bytes::Bytes;
use clap::ValueEnum;
use highwater_protocol::group_record::GroupRecord;
use highwater_protocol::queue_record::{OffsetsRecord, QueueRecord};
use highwater_protocol::record::RecordRef;
use highwater_protocol::schema_record::SchemaRecord;
use highwater_protocol::transaction_record::TransactionRecord;
use highwater_protocol::uptime_record::UptimeRecord;
use serde_json::{Value, json};

/// The coordinators that have written a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum WrittenBy {
    // Of consumer groups and queues: `__offsets`.
    Group,
    // Of transactions: `__transactions`.
    Transaction,
    // Of the registry: `__highwater_schemas`.
    Schema,
}

/// Decodes a record; `None` if it is none of these coordinators, for example because it belongs to another topic.
pub(super) fn decode(by: WrittenBy, record: &RecordRef<'_>) -> Option<Value> {
    let key = Bytes::copy_from_slice(record.key?);
    let value = record.value.map(Bytes::copy_from_slice);
    if key == UptimeRecord::KEY {
        let uptime = UptimeRecord::from_value(value.as_ref()).ok()?;
        return Some(json!({ "uptime": uptime.spans }));
    }
    match by {
        WrittenBy::Group => Some(match OffsetsRecord::decode(&key, value.as_ref()).ok()? {
            OffsetsRecord::Group(record) => of_group(&record),
            OffsetsRecord::Queue(record) => of_queue(&record),
        }),
        WrittenBy::Schema => Some(json!(SchemaRecord::decode(&key, value.as_ref()).ok()?)),
        WrittenBy::Transaction => {
            let decoded = TransactionRecord::decode(&key, value.as_ref()).ok()?;
            Some(json!({
                "transactional_id": decoded.transactional_id,
                "transaction": decoded.transaction,
            }))
        }
    }
}

fn of_queue(record: &QueueRecord) -> Value {
    match record {
        QueueRecord::Handled(key, bits) => {
            let count = |bits: &Bytes| -> u64 {
                bits.iter().map(|byte| u64::from(byte.count_ones())).sum()
            };
            json!({
                "queue": key.queue, "partition": key.at, "page": key.number,
                "handled_letters": bits.as_ref().map(count)
            })
        }
        QueueRecord::Member(key, value) => {
            json!({ "queue": key.queue, "member": key.member_id, "state": value })
        }
        QueueRecord::Queue(name, value) => json!({ "queue": name, "state": value }),
        QueueRecord::Partition(name, at, value) => {
            json!({ "queue": name, "partition": at, "state": value })
        }
        QueueRecord::Page(key, runs) => {
            json!({ "queue_page": key, "bytes": runs.as_ref().map(Bytes::len) })
        }
    }
}

fn of_group(record: &GroupRecord) -> Value {
    match record {
        GroupRecord::Group { group_id, value } => json!({ "group": group_id, "state": value }),
        GroupRecord::Member {
            group_id,
            member_id,
            value,
        } => json!({ "group": group_id, "member": member_id, "state": value }),
        GroupRecord::Target {
            group_id,
            member_id,
            value,
        } => json!({ "group": group_id, "member": member_id, "target": value }),
        GroupRecord::Offset {
            group_id,
            at,
            value,
        } => {
            let mut committed = json!(value);
            if let Some(value) = value {
                committed["offset"] = json!(value.offset.get().cast_signed());
            }
            json!({ "group": group_id, "partition": at, "committed": committed })
        }
        GroupRecord::PendingOffset {
            group_id,
            producer_id,
            at,
            value,
        } => {
            let mut pending = json!(value);
            if let Some(value) = value {
                pending["committed"]["offset"] = json!(value.committed.offset.get().cast_signed());
            }
            json!({
                "group": group_id, "producer_id": producer_id, "partition": at, "pending": pending
            })
        }
    }
}
