//! The entries of the metadata log. They contain the keys of passwords, so their bytes are never printed.

use std::path::Path;

use bytes::Bytes;
use highwater_broker::RAFT_TOPIC;
use highwater_protocol::codec::{ApiVersion, Decoder};
use highwater_protocol::frame::decode_body;
use highwater_protocol::messages::{RaftEntry, RaftEntryKind, RaftMembership, RaftRecords};
use highwater_protocol::metadata_record::MetadataRecord;
use serde_json::{Value, json};

/// Whether a segment file is in the directory of a metadata log.
pub(super) fn is_in_metadata_log(file: &Path) -> bool {
    let file = file.canonicalize().unwrap_or_else(|_| file.to_owned());
    let dir = file.parent().and_then(Path::file_name).unwrap_or_default();
    dir.to_string_lossy().starts_with(&RAFT_TOPIC.to_string())
}

/// The value of a record of that log in readable form, with `***` for keys.
pub(super) fn describe(value: &[u8]) -> Value {
    entry(Bytes::copy_from_slice(value)).unwrap_or_else(|| json!({ "unreadable": value.len() }))
}

fn entry(value: Bytes) -> Option<Value> {
    const V1: ApiVersion = ApiVersion(1);
    let entry: RaftEntry = decode_body(Decoder::new(value), V1).ok()?;
    let body = Decoder::new(entry.body);
    match entry.kind {
        RaftEntryKind::Blank => Some(json!({ "records": [] })),
        RaftEntryKind::Membership => {
            Some(json!({ "membership": decode_body::<RaftMembership>(body, V1).ok()? }))
        }
        RaftEntryKind::Records => {
            let records = decode_body::<RaftRecords>(body, V1).ok()?.records;
            let shown = records.into_iter().map(|record| {
                MetadataRecord::decode_stored(record)
                    .map_or_else(|error| error.to_string(), |record| format!("{record:?}"))
            });
            Some(json!({ "records": shown.collect::<Vec<_>>() }))
        }
    }
}
