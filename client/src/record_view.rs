//! A whole record as JSON, with the feature `serde`.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use highwater_protocol::ids::{Offset, PartitionId, Timestamp};
use serde::ser::{SerializeMap as _, Serializer};

/// A record and its position. It serializes to the object that `highwater consume --output json` prints and
/// `highwater produce --from-json` reads. Needs the feature `serde`.
///
/// Keys, values and header values are text if they are UTF-8; otherwise they are base64 in a field
/// with the suffix `_base64`.
#[derive(Debug, Clone, Copy)]
pub struct RecordView<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The partition.
    pub partition: PartitionId,
    /// The offset.
    pub offset: Offset,
    /// The producer's time.
    pub timestamp: Timestamp,
    /// The key, if it has one.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers in order; names can repeat.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

impl serde::Serialize for RecordView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("topic", self.topic)?;
        map.serialize_entry("partition", &self.partition.get())?;
        map.serialize_entry("offset", &self.offset.get())?;
        map.serialize_entry("timestamp", &self.timestamp.millis())?;
        serialize_bytes(&mut map, ("key", "key_base64"), self.key)?;
        serialize_bytes(&mut map, ("value", "value_base64"), self.value)?;
        if !self.headers.is_empty() {
            map.serialize_entry("headers", &Headers(self.headers))?;
        }
        map.end()
    }
}

fn serialize_bytes<M: serde::ser::SerializeMap>(
    map: &mut M,
    (text_name, base64_name): (&'static str, &'static str),
    bytes: Option<&[u8]>,
) -> Result<(), M::Error> {
    let Some(bytes) = bytes else {
        return map.serialize_entry(text_name, &());
    };
    match std::str::from_utf8(bytes) {
        Ok(text) => map.serialize_entry(text_name, text),
        Err(_) => map.serialize_entry(base64_name, &BASE64_STANDARD.encode(bytes)),
    }
}

struct Headers<'a>(&'a [(&'a str, Option<&'a [u8]>)]);

impl serde::Serialize for Headers<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|(name, value)| Header(name, *value)))
    }
}

struct Header<'a>(&'a str, Option<&'a [u8]>);

impl serde::Serialize for Header<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(2))?;
        map.serialize_entry("name", self.0)?;
        serialize_bytes(&mut map, ("value", "value_base64"), self.1)?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(record: &RecordView<'_>) -> String {
        serde_json::to_string(record).unwrap()
    }

    #[test]
    fn json_shows_utf8_as_text_and_other_bytes_as_base64() {
        let mut record = RecordView {
            topic: "t",
            partition: PartitionId::new(1),
            offset: Offset::new(2),
            timestamp: Timestamp::from_millis(3),
            key: None,
            value: Some(b"a\"\n\xc3\xa4"),
            headers: &[],
        };
        assert_eq!(
            line(&record),
            "{\"topic\":\"t\",\"partition\":1,\"offset\":2,\"timestamp\":3,\"key\":null,\"value\":\"a\\\"\\nä\"}"
        );
        record.key = Some(b"");
        record.value = Some(b"\xff\x00");
        record.headers = &[("h", Some(b"1")), ("h", None), ("b", Some(b"\xff"))];
        assert_eq!(
            line(&record),
            "{\"topic\":\"t\",\"partition\":1,\"offset\":2,\"timestamp\":3,\"key\":\"\",\"value_base64\":\"/wA=\",\
             \"headers\":[{\"name\":\"h\",\"value\":\"1\"},{\"name\":\"h\",\"value\":null},{\"name\":\"b\",\"value_base64\":\"/w==\"}]}"
        );
    }
}
