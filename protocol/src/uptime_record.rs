//! The record in `__offsets` and `__transactions` that says when its partition had a coordinator.

use bytes::Bytes;

use crate::codec::wire_struct;
use crate::ids::Timestamp;
use crate::shard_record::{self, UnreadableRecord};

/// The kind of the key, which has no fields. No internal topic may use it for another record.
const KIND: u16 = 256;
const VERSION: u16 = 1;

wire_struct! {
    /// A time in which a coordinator served.
    #[doc(hidden)]
    pub struct UptimeSpan {
        /// When it began.
        pub from: Timestamp;
        /// Its length by the monotonic clock, without pauses, in ms.
        pub served_ms: u64;
    }
}

wire_struct! {
    /// The latest times in which a partition had a coordinator.
    #[doc(hidden)]
    pub struct UptimeRecord {
        /// The oldest comes first.
        pub spans: Vec<UptimeSpan>;
    }
}

impl UptimeRecord {
    /// The key of the record in the log.
    pub const KEY: &'static [u8] = &KIND.to_be_bytes();

    /// The value of the record in the log.
    #[must_use]
    pub fn to_value(&self) -> Bytes {
        shard_record::encode_value(VERSION, self)
    }

    /// Decodes a value. A tombstone has no spans.
    ///
    /// # Errors
    /// [`UnreadableRecord`] when a newer build wrote it, or when it is damaged.
    pub fn from_value(value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        match value {
            Some(value) => shard_record::decode_value(KIND, VERSION, value),
            None => Ok(Self { spans: Vec::new() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_uptime_record_keeps_its_format() {
        let spans = vec![UptimeSpan {
            from: Timestamp::from_millis(5),
            served_ms: 7,
        }];
        let record = UptimeRecord { spans };
        let value = Bytes::from_static(b"\0\x01\0\0\0\x01\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x07");
        assert_eq!(UptimeRecord::KEY, b"\x01\0");
        assert_eq!(record.to_value(), value);
        assert_eq!(UptimeRecord::from_value(Some(&value)), Ok(record));
        for cut in 0..value.len() {
            UptimeRecord::from_value(Some(&value.slice(..cut))).unwrap_err();
        }
    }
}
