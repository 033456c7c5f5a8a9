//! Decides whether records have the schemas that their topic demands. No I/O, no clock and no lock.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use highwater_config::SchemaValidation;
use highwater_protocol::record::RecordRef;
use highwater_schemas::{Invalid, Message, Schema};
use uuid::Uuid;

use super::Demand;
use crate::shared::demanded_schemas::{Subjects, Versions};

/// The first byte of Confluent's frame, which says what follows.
const BEFORE_ID: u8 = 0;
const BEFORE_GUID: u8 = 1;

#[derive(Debug, Clone, Copy)]
pub(super) enum Part {
    Key,
    Value,
}

impl Part {
    const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    const fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    pub(super) fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

/// How a record names its schema.
#[derive(Debug, Clone, Copy)]
enum Named {
    Id(u32),
    Guid(Uuid),
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(f, "id {id}"),
            Self::Guid(guid) => write!(f, "GUID {guid}"),
        }
    }
}

/// What is wrong with a key or a value.
#[derive(Debug)]
enum Fault {
    NoId,
    BadHeader,
    NotInSubject(Named),
    Invalid { id: u32, reason: Invalid },
}

impl Fault {
    fn describe(&self, part: Part, topic: &str) -> String {
        let (name, subject) = (part.name(), part.subject(topic));
        match self {
            Self::NoId => {
                format!("its {name} has no schema id, and needs one of the subject {subject}")
            }
            Self::BadHeader => format!("its header {} has no schema id or GUID", part.header()),
            Self::NotInSubject(named) => format!(
                "its {name} has the schema {named}, which is not a version of the subject {subject}"
            ),
            Self::Invalid { id, reason } => format!(
                "its {name} is not valid under the schema {id} of the subject {subject}: {reason}"
            ),
        }
    }
}

/// A key or a value that names a version of its subject.
struct Framed<'a> {
    id: u32,
    /// Protobuf's message indexes, if they are in a header. Otherwise `content` begins with them.
    indexes: &'a [u8],
    content: &'a [u8],
}

#[inline]
fn split_id(bytes: &[u8]) -> Option<(Named, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[BEFORE_ID])?.split_first_chunk()?;
    Some((Named::Id(u32::from_be_bytes(*id)), rest))
}

fn split_guid(bytes: &[u8]) -> Option<(Named, &[u8])> {
    let (guid, rest) = bytes.strip_prefix(&[BEFORE_GUID])?.split_first_chunk()?;
    Some((Named::Guid(Uuid::from_bytes(*guid)), rest))
}

/// Finds the version as deserializers do: the last header wins over the start of the bytes. Null has no schema, and needs none.
#[inline(always)]
fn unframe<'a>(
    record: &RecordRef<'a>,
    part: Part,
    subjects: &Subjects,
) -> Result<Option<Framed<'a>>, Fault> {
    let (bytes, Versions { ids, ids_by_guid }) = match part {
        Part::Key => (record.key, &subjects.key),
        Part::Value => (record.value, &subjects.value),
    };
    let Some(bytes) = bytes else {
        return Ok(None);
    };
    let (named, indexes, content) = if !record.headers.is_empty()
        && let Some(Some(header)) = record.headers.get(part.header())
    {
        let split = split_id(header).or_else(|| split_guid(header));
        let (named, indexes) = split.ok_or(Fault::BadHeader)?;
        (named, indexes, bytes)
    } else {
        let (named, content) = split_id(bytes).ok_or(Fault::NoId)?;
        (named, &[][..], content)
    };
    let id = match named {
        Named::Id(id) => ids.get(&id),
        Named::Guid(guid) => ids_by_guid.get(&guid),
    };
    let id = *id.ok_or(Fault::NotInSubject(named))?;
    Ok(Some(Framed {
        id,
        indexes,
        content,
    }))
}

/// Whether a record has the ids that are demanded. It runs on a network thread for every record, and does not allocate.
#[inline(always)]
pub(super) fn has_known_ids(record: &RecordRef<'_>, demand: Demand, subjects: &Subjects) -> bool {
    (demand.key == SchemaValidation::None || unframe(record, Part::Key, subjects).is_ok())
        && (demand.value == SchemaValidation::None
            || unframe(record, Part::Value, subjects).is_ok())
}

/// What the records are validated against.
pub(super) struct Rules<'a> {
    pub(super) topic: &'a str,
    pub(super) demand: Demand,
    pub(super) subjects: &'a Subjects,
    /// Whether `subjects` is newer than the records. Only then does it prove that an id is not a version.
    pub(super) is_current: bool,
    /// The parsed schema of an id, if it is at hand. It is asked once for each id.
    pub(super) parsed: &'a dyn Fn(u32) -> Option<Arc<Schema>>,
    /// What validating one key or value may use.
    pub(super) memory_bytes: usize,
}

/// The result for the records of one partition.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The indexes of the records that are refused.
    pub(super) refused: Vec<u32>,
    /// Names the first of them, and its fault.
    pub(super) reason: Option<String>,
    /// A record has an id that may have been registered since the last look-up.
    has_unknown_id: bool,
    /// The schemas that were needed and not at hand.
    pub(super) unparsed: BTreeSet<u32>,
}

impl Findings {
    /// Whether every record could be validated.
    pub(super) fn is_complete(&self) -> bool {
        !self.has_unknown_id && self.unparsed.is_empty()
    }
}

/// Validates the records of one partition, in their order.
pub(super) struct Validator<'a> {
    rules: Rules<'a>,
    schemas: BTreeMap<u32, Option<Arc<Schema>>>,
    index: u32,
    /// Whether a schema has been used under which even a small record can take seconds.
    pub(super) may_be_slow: bool,
    pub(super) findings: Findings,
}

impl<'a> Validator<'a> {
    pub(super) fn new(rules: Rules<'a>) -> Self {
        Self {
            rules,
            schemas: BTreeMap::new(),
            index: 0,
            may_be_slow: false,
            findings: Findings::default(),
        }
    }

    pub(super) fn look_at(&mut self, record: &RecordRef<'_>) {
        let (index, Demand { key, value }) = (self.index, self.rules.demand);
        self.index += 1;
        for (part, level) in [(Part::Key, key), (Part::Value, value)] {
            match self.check(record, part, level) {
                Ok(()) => {}
                Err(Fault::NotInSubject(_)) if !self.rules.is_current => {
                    self.findings.has_unknown_id = true;
                }
                Err(fault) => {
                    let topic = self.rules.topic;
                    self.findings.refused.push(index);
                    self.findings.reason.get_or_insert_with(|| {
                        let (name, fault) = (part.name(), fault.describe(part, topic));
                        format!("topic {topic} has {name}.schema.validation={level}, and refuses record {index} (counted from 0) of a batch: {fault}")
                    });
                    return;
                }
            }
        }
    }

    fn check(
        &mut self,
        record: &RecordRef<'_>,
        part: Part,
        level: SchemaValidation,
    ) -> Result<(), Fault> {
        if level == SchemaValidation::None {
            return Ok(());
        }
        match unframe(record, part, self.rules.subjects)? {
            Some(framed) if level == SchemaValidation::Full => self.validate(&framed),
            _ => Ok(()),
        }
    }

    fn validate(&mut self, framed: &Framed<'_>) -> Result<(), Fault> {
        let (id, parsed) = (framed.id, self.rules.parsed);
        let Some(schema) = self.schemas.entry(id).or_insert_with(|| parsed(id)) else {
            self.findings.unparsed.insert(id);
            return Ok(());
        };
        let message = Message {
            is_indexed: true,
            ..Message::default()
        };
        self.may_be_slow |= schema.may_validate_slowly();
        let memory = self.rules.memory_bytes;
        let validated = match framed.indexes {
            [] => schema.validate_within(framed.content, message, memory),
            indexes => schema.validate_within(&[indexes, framed.content].concat(), message, memory),
        };
        validated.map_err(|reason| Fault::Invalid { id, reason })
    }
}
