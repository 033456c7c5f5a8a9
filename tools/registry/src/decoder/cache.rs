//! What a decoder has learned from its registry. Reading never waits: it returns the [`Question`] that is still open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_schemas::rest::{Api as _, Failure, escape};
use highwater_schemas::{Invalid, Schema};
use tokio::time::Instant;

use crate::{Part, Registry, SchemaId};

/// Above this memory of its schemas, the cache starts afresh.
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// Each schema counts as at least this much, which bounds their number.
const SCHEMA_BYTES_MIN: usize = 4 << 10;
/// Binary data can look like any number of ids.
const MISSES_MAX: usize = 1024;
/// A look-up that has failed is not repeated for this long.
const MISSES_KEPT_FOR: Duration = Duration::from_secs(10);

/// A request whose result the cache lacks.
#[derive(Debug, Clone, Copy)]
pub(super) enum Question {
    Schema(SchemaId),
    IsOnlyForValues(SchemaId),
    HasSubject(Part),
}

/// Why a look-up has found no schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    UnknownId,
    /// The schema may exist, but it cannot be fetched or parsed.
    Unusable,
    /// The look-up of any other id would fail too.
    Outage,
}

/// A look-up that has failed.
#[derive(Debug, Clone)]
pub(super) struct Miss {
    pub(super) cause: Cause,
    pub(super) reason: Invalid,
    expiry: Instant,
}

#[derive(Debug, Clone)]
pub(super) struct Cache {
    registry: Registry,
    pub(super) topic: Option<String>,
    schemas: BTreeMap<SchemaId, Arc<Schema>>,
    memory_bytes: usize,
    /// For some of the ids in `schemas`.
    is_only_for_values: BTreeMap<SchemaId, bool>,
    has_subject: BTreeMap<Part, bool>,
    misses: BTreeMap<SchemaId, Miss>,
    outage: Option<Miss>,
}

impl Cache {
    pub(super) fn new(registry: Registry) -> Self {
        Self {
            registry,
            topic: None,
            schemas: BTreeMap::new(),
            memory_bytes: 0,
            is_only_for_values: BTreeMap::new(),
            has_subject: BTreeMap::new(),
            misses: BTreeMap::new(),
            outage: None,
        }
    }

    #[inline]
    pub(super) fn schema(&self, id: SchemaId) -> Option<&Schema> {
        self.schemas.get(&id).map(Arc::as_ref)
    }

    /// Why [`Self::schema`] has nothing for this id.
    pub(super) fn miss(&self, id: SchemaId) -> Result<&Miss, Question> {
        let mut misses = self.misses.get(&id).into_iter().chain(&self.outage);
        let recent = misses.find(|miss| Instant::now() < miss.expiry);
        recent.ok_or(Question::Schema(id))
    }

    /// Whether all subjects of a schema describe values.
    pub(super) fn is_only_for_values(&self, id: SchemaId) -> Result<bool, Question> {
        let cached = self.is_only_for_values.get(&id).copied();
        cached.ok_or(Question::IsOnlyForValues(id))
    }

    /// Whether the topic has a subject for this part, even a soft-deleted one.
    pub(super) fn has_subject(&self, part: Part) -> Result<bool, Question> {
        let cached = self.has_subject.get(&part).copied();
        cached.ok_or(Question::HasSubject(part))
    }

    /// Stores a result even if the request fails, so that the caller makes progress. A failed request never makes a record
    /// pass for plain data.
    pub(super) async fn ask(&mut self, question: Question) {
        match question {
            Question::Schema(id) => match self.fetch_schema(id).await {
                Ok(schema) => self.add_schema(id, schema),
                Err(failure) => self.add_miss(id, &failure),
            },
            Question::IsOnlyForValues(id) => {
                let target = format!("{}/subjects?deleted=true", id.path());
                let subjects: Vec<String> = self.registry.get(&target).await.unwrap_or_default();
                let response =
                    !subjects.is_empty() && subjects.iter().all(|name| name.ends_with("-value"));
                self.is_only_for_values.insert(id, response);
            }
            Question::HasSubject(part) => {
                let response = self.fetch_has_subject(part).await;
                self.has_subject.insert(part, response);
            }
        }
    }

    async fn fetch_schema(&self, id: SchemaId) -> Result<Schema, Failure> {
        // The API's ids are signed, so a registry may refuse a larger one as malformed instead of unknown.
        if let SchemaId::Id(number) = id
            && i32::try_from(number).is_err()
        {
            return Err(Failure::new(404, format!("Schema {number} not found")));
        }
        Ok(self.registry.schema(&id.path()).await?.schema)
    }

    async fn fetch_has_subject(&self, part: Part) -> bool {
        let Some(topic) = &self.topic else {
            return part == Part::Value;
        };
        let target = format!(
            "/subjects/{}-{}/versions?deleted=true",
            escape(topic),
            part.name()
        );
        match self.registry.get::<Vec<i32>>(&target).await {
            Ok(_) => true,
            Err(failure) => failure.status() != 404,
        }
    }

    fn add_schema(&mut self, id: SchemaId, schema: Schema) {
        if self.memory_bytes > MEMORY_BYTES_MAX {
            self.schemas.clear();
            self.is_only_for_values.clear();
            self.memory_bytes = 0;
        }
        self.memory_bytes += schema.memory().max(SCHEMA_BYTES_MIN);
        self.schemas.insert(id, Arc::new(schema));
    }

    fn add_miss(&mut self, id: SchemaId, failure: &Failure) {
        let miss = Miss {
            cause: match failure.status() {
                404 => Cause::UnknownId,
                401 | 429 | 500.. => Cause::Outage,
                _ => Cause::Unusable,
            },
            reason: Invalid(format!("{:.1000}", failure.message)),
            expiry: Instant::now() + MISSES_KEPT_FOR,
        };
        if miss.cause == Cause::Outage {
            self.outage = Some(miss);
            return;
        }
        if self.misses.len() >= MISSES_MAX {
            self.misses.pop_last();
        }
        self.misses.insert(id, miss);
    }
}
