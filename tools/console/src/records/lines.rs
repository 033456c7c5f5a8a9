//! The lines of a response: records and notes, one JSON object each.

use bytes::Bytes;
use highwater_client::{ErrorCode, PartitionId, ReadError, RecordRef, RecordView};
use serde::Serialize;
use tokio::sync::mpsc;

use super::query::Query;

/// A line that is not a record.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Note {
    /// The first line of a search: a follower that starts at `tail` continues behind the range.
    Range { of: u64, tail: String },
    /// `next` continues behind all records before this line.
    Progress(Progress),
    /// Other searches use the budget.
    Waiting { waiting: bool },
    /// A follower has left out this many records.
    Skipped { skipped: u64 },
    /// Retention or a trim has deleted this many offsets of the range.
    Gone { gone: u64, partition: u32 },
    /// An open transaction hides this many offsets at the end.
    Held { held: u64, partition: u32 },
    Error {
        error: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        partition: Option<u32>,
    },
}

impl Note {
    /// The error of the whole topic if its cause is a missing permission.
    pub(super) fn refused(error: &ReadError) -> Option<Self> {
        let text = "The records need the right Read on this topic, which you do not have.";
        let is_refused = error.broker_code() == Some(ErrorCode::NotAuthorized);
        is_refused.then(|| Self::of_topic(text.to_owned()))
    }

    /// An error of the whole topic.
    pub(super) fn of_topic(error: String) -> Self {
        let partition = None;
        Self::Error { error, partition }
    }

    pub(super) fn gone(partition: PartitionId, gone: u64) -> Self {
        let partition = partition.get();
        Self::Gone { gone, partition }
    }

    /// An error of one partition.
    pub(super) fn failed(partition: PartitionId, error: impl std::fmt::Display) -> Self {
        let (error, partition) = (error.to_string(), Some(partition.get()));
        Self::Error { error, partition }
    }
}

/// The totals of one response so far.
#[derive(Debug, Default, Clone, Serialize)]
pub(super) struct Progress {
    /// Offsets that are done with.
    pub(super) read: u64,
    /// Offsets in the range of a search.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) of: Option<u64>,
    pub(super) hits: u64,
    pub(super) not_json: u64,
    /// Size of the batches that were read, after decompression.
    pub(super) bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<String>,
    /// Why some records were examined as bytes, although they name a schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) undecoded: Option<String>,
    /// Only the last line has this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) end: Option<End>,
}

/// The reason why a response ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum End {
    /// The whole range is read.
    Range,
    /// `limit` hits are found.
    Limit,
    /// One response may not read more.
    Budget,
    /// A part of the range cannot be read.
    Error,
}

#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    record: RecordView<'a>,
    #[serde(skip_serializing_if = "Cut::is_none")]
    cut: Cut,
}

/// The full sizes, in bytes, of the parts that a line does not have completely.
#[derive(Default, Serialize)]
struct Cut {
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    headers: Option<usize>,
}

impl Cut {
    const fn is_none(&self) -> bool {
        self.key.is_none() && self.value.is_none() && self.headers.is_none()
    }
}

/// The first bytes. Text is not cut inside of a character, which would turn it into binary data.
pub(super) fn prefix(bytes: &[u8], length: usize) -> &[u8] {
    let Some(prefix) = bytes.get(..length).filter(|_| length < bytes.len()) else {
        return bytes;
    };
    match std::str::from_utf8(prefix) {
        Err(error) if error.error_len().is_none() => &prefix[..error.valid_up_to()],
        _ => prefix,
    }
}

/// Appends the line of a record.
pub(super) fn write_record(
    query: &Query,
    partition: PartitionId,
    record: &RecordRef<'_>,
    out: &mut Vec<u8>,
) {
    let limit = query.value_bytes;
    let excess = |size: usize| (size > limit).then_some(size);
    let (mut headers, mut header_bytes) = (Vec::new(), 0);
    for (name, value) in record.headers {
        // The two bytes are the lengths in the batch. Without them, empty headers would be free.
        header_bytes += 2 + name.len() + value.map_or(0, <[u8]>::len);
        if header_bytes <= limit {
            headers.push((name, value));
        }
    }
    let line = Line {
        record: RecordView {
            topic: &query.topic,
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(|key| prefix(key, limit)),
            value: record.value.map(|value| prefix(value, limit)),
            headers: &headers,
        },
        cut: Cut {
            key: record.key.and_then(|key| excess(key.len())),
            value: record.value.and_then(|value| excess(value.len())),
            headers: excess(header_bytes),
        },
    };
    write_line(&line, out);
}

fn write_line(line: &impl Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(&mut *out, line).expect("writing to memory does not fail");
    out.push(b'\n');
}

/// The body of a response.
#[derive(Debug)]
pub(super) struct Output {
    sender: mpsc::Sender<Bytes>,
    /// Lines that are not sent yet.
    pub(super) buffer: Vec<u8>,
}

impl Output {
    pub(super) const fn new(sender: mpsc::Sender<Bytes>) -> Self {
        Self {
            sender,
            buffer: Vec::new(),
        }
    }

    /// Appends a note.
    pub(super) fn note(&mut self, note: &Note) {
        write_line(note, &mut self.buffer);
    }

    /// Whether the receiver has not taken the earlier lines yet.
    pub(super) fn is_blocked(&self) -> bool {
        self.sender.capacity() == 0
    }

    /// Sends the lines. Waits while the receiver is slow, so that nothing piles up.
    pub(super) async fn flush(&mut self) {
        if !self.buffer.is_empty() {
            let lines = std::mem::take(&mut self.buffer);
            // If the receiver is gone, the owner of this task drops it.
            let _ = self.sender.send(lines.into()).await;
        }
    }
}
