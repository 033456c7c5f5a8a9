//! Keys and values in Confluent's framing, as JSON.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use highwater_protocol::record::RecordRef;
use highwater_schemas::{Invalid, Message, Schema};
use tokio::time::Instant;

use crate::Registry;

/// Limit of the cached schemas' memory. Each counts as at least 4 KiB.
const CACHE_BYTES_MAX: usize = 64 << 20;
const FAILURES_MAX: usize = 1024;
const FAILURES_KEPT_FOR: Duration = Duration::from_secs(10);

/// A schema, and the name of its Protobuf message.
pub type Local = Arc<(Schema, Option<String>)>;

/// A part of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

/// How a record names its schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// By id.
    Id(u32),
    /// By GUID.
    Guid(uuid::Uuid),
}

impl SchemaId {
    /// The id at the start of `bytes`, and the rest. No schema has id 0, but many a 64-bit number begins so.
    #[inline]
    pub fn split(bytes: &[u8], is_header: bool) -> Option<(Self, &[u8])> {
        if let ([1, rest @ ..], true) = (bytes, is_header) {
            let (guid, rest) = rest.split_first_chunk()?;
            return Some((Self::Guid(uuid::Uuid::from_bytes(*guid)), rest));
        }
        let (id, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
        (*id != [0; 4]).then_some((Self::Id(u32::from_be_bytes(*id)), rest))
    }
}

/// Decodes records. It caches what its registry's login may read, so users must not share one.
#[derive(Debug, Clone)]
pub struct Decoder {
    registry: Registry,
    /// The schema of all values, framed or not.
    pub local: Option<Local>,
    schemas: BTreeMap<SchemaId, Arc<Schema>>,
    bytes: usize,
    /// With their expiry. `None` stands for all ids: the registry is away.
    failures: BTreeMap<Option<SchemaId>, (Instant, Invalid)>,
    joined: Vec<u8>,
}

impl Decoder {
    /// Looks schemas up in `registry`.
    pub fn new(registry: Registry) -> Self {
        Self {
            registry,
            local: None,
            schemas: BTreeMap::new(),
            bytes: 0,
            failures: BTreeMap::new(),
            joined: Vec::new(),
        }
    }

    /// Appends a key or value as JSON; false if it is missing or names no schema. Waits only for an unknown schema.
    pub async fn decode(
        &mut self,
        record: &RecordRef<'_>,
        part: Part,
        out: &mut Vec<u8>,
    ) -> Result<bool, Invalid> {
        loop {
            match self.decode_now(record, part, out) {
                Ok(decoded) => return decoded,
                Err(id) => Box::pin(self.load(id)).await?,
            }
        }
    }

    /// Like [`Self::decode`], but returns the id of a schema that is not cached.
    #[inline]
    pub fn decode_now(
        &mut self,
        record: &RecordRef<'_>,
        part: Part,
        out: &mut Vec<u8>,
    ) -> Result<Result<bool, Invalid>, SchemaId> {
        let (bytes, name, has_local) = match part {
            Part::Key => (record.key, "__key_schema_id", false),
            Part::Value => (record.value, "__value_schema_id", self.local.is_some()),
        };
        let Some(bytes) = bytes else {
            return Ok(Ok(false));
        };
        let headers = record.headers.into_iter().filter(|header| header.0 == name);
        let header = headers.last().and_then(|one| SchemaId::split(one.1?, true));
        let mut frame = header.or_else(|| SchemaId::split(bytes, false));
        if let Some((id, indexes)) = header {
            // Protobuf's message indexes follow the id, in a header too.
            indexes.clone_into(&mut self.joined);
            self.joined.extend_from_slice(bytes);
            frame = Some((id, &self.joined));
        }
        let (schema, name) = match (self.local.as_deref(), frame) {
            (Some((schema, name)), _) if has_local => (schema, name.as_deref()),
            (_, Some((id, _))) => (&**self.schemas.get(&id).ok_or(id)?, None),
            (_, None) => return Ok(Ok(false)),
        };
        let mut read = |bytes, is_indexed| schema.decode(bytes, Message { name, is_indexed }, out);
        let decoded = match frame.map(|(_, rest)| read(rest, true)) {
            // Avro without a frame can begin like one.
            Some(Err(error)) if has_local => read(bytes, false).or(Err(error)),
            Some(decoded) => decoded,
            None => read(bytes, false),
        };
        Ok(decoded.map(|()| true))
    }

    async fn load(&mut self, id: SchemaId) -> Result<(), Invalid> {
        let known = [None, Some(id)].map(|key| self.failures.get(&key));
        if let Some((_, reason)) = known.iter().flatten().find(|one| Instant::now() < one.0) {
            return Err(reason.clone());
        }
        let target = match id {
            SchemaId::Id(id) => format!("/schemas/ids/{id}"),
            SchemaId::Guid(guid) => format!("/schemas/guids/{guid}"),
        };
        let found = self.registry.schema(&target).await;
        let (_, schema, bytes) = found.map_err(|failure| {
            if self.failures.len() >= FAILURES_MAX {
                self.failures.pop_last();
            }
            let key = (!matches!(failure.status(), 401 | 429 | 500..)).then_some(id);
            let reason = Invalid(format!("{:.1000}", failure.message));
            let expiry = Instant::now() + FAILURES_KEPT_FOR;
            self.failures.insert(key, (expiry, reason.clone()));
            reason
        })?;
        if self.bytes > CACHE_BYTES_MAX {
            (self.schemas, self.bytes) = Default::default();
        }
        self.bytes += bytes.max(4 << 10);
        self.schemas.insert(id, Arc::new(schema));
        Ok(())
    }
}
