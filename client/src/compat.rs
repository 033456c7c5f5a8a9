//! What exists only for programs of earlier releases. Deprecated fields stay with their structs, in `admin/descriptions.rs`.

use std::sync::Arc;

use bytes::Bytes;

use crate::ProducerRecord;

impl ProducerRecord {
    /// A record without key and value. Unless it gets a [`value`](Self::value), it is a tombstone.
    #[deprecated(
        since = "0.2.0",
        note = "use `ProducerRecord::new` or `ProducerRecord::tombstone`"
    )]
    pub fn to(topic: impl Into<Arc<str>>) -> Self {
        Self::with(topic.into(), None, None)
    }

    /// Its value.
    #[deprecated(since = "0.2.0", note = "give the value to `ProducerRecord::new`")]
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }
}
