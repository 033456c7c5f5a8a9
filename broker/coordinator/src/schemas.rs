//! The state of the schema registry, whose log is the only partition of `__highwater_schemas`. The machine never parses a schema,
//! so none can stall it or keep its log from loading. `change` has its decisions, and `broker/src/service/schemas.rs` the requests.
//!
//! # Invariants
//!
//! - **C1: An id never means two schemas.** Each coordinator takes new blocks of ids from the controller, and never continues the
//!   block of its predecessor. A restore or a recovery skips at least 2^20 ids. When a schema is removed, its hash stays under its
//!   id.
//! - **C2: Registering is idempotent.** A known schema is found by its hash, and keeps the id that it got first.
//! - **C3: Every version was checked against its real predecessors, at the level in force.** The check runs outside the machine,
//!   which therefore compares what the check has seen with its present state. If they differ, the check begins again.
//! - **C4: An acknowledged schema can be read at every broker.** Reads and error responses wait for the high watermark and the lease just
//!   as changes do. A broker that does not know the topic asks the controller before it says that the registry is empty.
//! - **C5: Every reference resolves.** If a registration races with the deletion of a version that it refers to, the machine
//!   refuses whichever comes second.
//! - **C6: An acknowledged registration has the version that it named.** The machine adds only the next number, except in an
//!   import.
//!
//! # Limits of unique ids
//!
//! C1 does not hold in three cases:
//!
//! - If the cluster has lost the record of a schema, an import can claim that id for another schema.
//! - A copy of a data directory has the id counter from the time when it was made. After such a copy is put back, the registry can
//!   give out ids a second time. To prevent that, raise `nextId` with `PUT /highwater/state`.
//! - A permanently deleted Protobuf schema has no text to compare. If release 0.2.0 stored it, a schema that shares its hash can
//!   get its id.
//!
//! # Stored records
//!
//! `protocol/src/schema_record.rs` encodes them, and has the numbers of types, levels and modes. Each key begins with its kind, and
//! each value with its version, which is 1. Both are `u16`. The empty subject stands for the defaults.
//!
//! | kind | rest of the key | rest of the value |
//! |---|---|---|
//! | 1, schema | id `u32` | type `u8`, text `bytes`, an array of references, hash and GUID of 16 bytes each |
//! | 2, version | subject `string`, version `u32` | id `u32`, whether it is soft-deleted `bool` |
//! | 3, settings | subject `string` | level `option<u8>`, mode `option<u8>` |
//! | 4, `normalize` | subject `string` | `bool` |
//!
//! A reference is a name `string`, a subject `string` and a version `u32`. The record of a schema never gets a tombstone: when no
//! version uses it any more, its text becomes empty and the other fields stay.

mod change;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::schema_record::{
    Digest, Level, Mode, SchemaRecord, StoredSchema, SubjectSettings, VersionValue,
};

pub use self::change::{Basis, Change, Done, Import, Refused, Registration, Wanted};
use crate::shard::{At, Decision, Machine, ShardRecord, Ticket, UnreadableRecord};

/// Rules of the registry that tests can break on purpose ([`highwater_protocol::mutants`]).
pub mod mutant {
    highwater_protocol::mutants! {
        /// A new id follows the highest one in the log, and is not from the controller.
        SchemaIdFromLog,
        /// An import replaces the schema of an id.
        ImportTakesUsedId,
        /// A repeated registration makes another version.
        RegisteredTwice,
        /// A version is added although its predecessors or references have changed since its check.
        BasisNotCompared,
        /// A version is deleted although another one refers to it.
        ReferencedDeleted,
    }
}

/// Maximum size of a registry, in bytes.
pub const BYTES_MAX: usize = 256 << 20;

/// What a version, a setting, a reference or an id counts towards it, with its subject and indexes.
pub const ENTRY_BYTES: usize = 512;

/// The registry.
#[derive(Debug, Default)]
pub struct Schemas {
    schemas: BTreeMap<u32, Arc<StoredSchema>>,
    /// The versions of each subject, ascending.
    subjects: BTreeMap<String, Vec<(u32, VersionValue)>>,
    settings: BTreeMap<String, SubjectSettings>,
    normalize: BTreeMap<String, bool>,
    /// Hashes and GUIDs, with their ids.
    digests: BTreeSet<(u64, u64, u32)>,
    /// Ids, with the versions that have them.
    uses: BTreeSet<(u32, String, u32)>,
    /// Versions, with the ids that refer to them.
    referrers: BTreeSet<(String, u32, u32)>,
    /// What is left of the controller's block. It is not stored: every coordinator begins a new one.
    fresh: Range<u32>,
    applied: u64,
    bytes: usize,
    bytes_max: usize,
}

/// Numbers for operators.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Subjects with a version.
    pub subjects: usize,
    /// Ids in use.
    pub schemas: usize,
    /// What counts towards [`BYTES_MAX`].
    pub bytes: usize,
}

impl Schemas {
    /// Numbers for operators.
    pub fn counts(&self) -> Counts {
        Counts {
            subjects: self.subjects.len(),
            schemas: self.schemas.len(),
            bytes: self.bytes,
        }
    }

    /// Grows with every change, as long as this machine lives.
    pub fn revision(&self) -> u64 {
        self.applied
    }

    /// The id after the highest one in use.
    pub fn id_after_last(&self) -> u32 {
        self.schemas.last_key_value().map_or(1, |last| last.0 + 1)
    }

    /// The schema with this id.
    pub fn schema(&self, id: u32) -> Option<&Arc<StoredSchema>> {
        self.schemas.get(&id).filter(|one| !one.text.is_empty())
    }

    /// The ids of the schemas with this hash or GUID.
    pub fn ids_of(&self, &Digest { high, low }: &Digest) -> impl Iterator<Item = u32> {
        let found = self.digests.range((high, low, 0)..=(high, low, u32::MAX));
        found.map(|one| one.2)
    }

    /// All subjects, also those whose versions are deleted.
    pub fn subjects(&self) -> impl Iterator<Item = &str> {
        self.subjects.keys().map(String::as_str)
    }

    /// The versions of a subject, ascending.
    pub fn versions<'a>(
        &'a self,
        subject: &str,
        with_deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &'a (u32, VersionValue)> + use<'a> {
        let all = self.subjects.get(subject).into_iter().flatten();
        all.filter(move |(_, value)| with_deleted || !value.is_deleted)
    }

    /// A version, deleted or not.
    pub fn version(&self, subject: &str, version: u32) -> Option<&VersionValue> {
        let all = self.subjects.get(subject)?;
        Some(&all[all.binary_search_by_key(&version, |one| one.0).ok()?].1)
    }

    /// The subjects and versions that have this id.
    pub fn uses(&self, id: u32, with_deleted: bool) -> impl Iterator<Item = (&str, u32)> {
        let from = self.uses.range((id, String::new(), 0)..);
        let all = from.map_while(move |one| (one.0 == id).then_some((one.1.as_str(), one.2)));
        all.filter(move |one| {
            with_deleted
                || self
                    .version(one.0, one.1)
                    .is_some_and(|one| !one.is_deleted)
        })
    }

    /// The ids of the schemas that refer to a version.
    pub fn referrers<'a>(
        &'a self,
        subject: &str,
        version: u32,
    ) -> impl Iterator<Item = u32> + use<'a> {
        let key = |id| (subject.to_owned(), version, id);
        self.referrers
            .range(key(0)..=key(u32::MAX))
            .map(|one| one.2)
    }

    /// The settings of subjects. Those of the empty one are the defaults.
    pub fn settings(&self) -> &BTreeMap<String, SubjectSettings> {
        &self.settings
    }

    /// The setting `normalize` of subjects. It only reads back: schemas are always normalized.
    pub fn normalize(&self) -> &BTreeMap<String, bool> {
        &self.normalize
    }

    /// The level in force for a subject; `None` leaves it to the broker's setting.
    pub fn level(&self, subject: &str) -> Option<Level> {
        let own = |subject: &str| self.settings.get(subject)?.level;
        own(subject).or_else(|| own(""))
    }

    /// The mode in force for a subject.
    pub fn mode(&self, subject: &str) -> Mode {
        let own = |subject: &str| self.settings.get(subject)?.mode;
        match own("").unwrap_or(Mode::ReadWrite) {
            Mode::ReadOnlyOverride => Mode::ReadOnlyOverride,
            default => own(subject).unwrap_or(default),
        }
    }

    fn apply_schema(&mut self, id: u32, schema: &Arc<StoredSchema>) {
        if let Some(old) = self.schemas.insert(id, Arc::clone(schema)) {
            self.bytes -= size(&old);
            for at in old.references.iter().map(|one| &one.at) {
                self.referrers.remove(&(at.subject.clone(), at.version, id));
            }
        }
        self.bytes += size(schema);
        for at in schema.references.iter().map(|one| &one.at) {
            self.referrers.insert((at.subject.clone(), at.version, id));
        }
        let digests = [&schema.hash, &schema.guid];
        self.digests
            .extend(digests.map(|one| (one.high, one.low, id)));
    }

    fn apply_version(&mut self, subject: String, version: u32, value: Option<VersionValue>) {
        let all = self.subjects.entry(subject.clone()).or_default();
        let at = all.partition_point(|one| one.0 < version);
        if all.get(at).is_some_and(|one| one.0 == version) {
            self.uses
                .remove(&(all.remove(at).1.id, subject.clone(), version));
            self.bytes -= ENTRY_BYTES;
        }
        if let Some(value) = value {
            self.uses.insert((value.id, subject, version));
            self.bytes += ENTRY_BYTES;
            all.insert(at, (version, value));
        } else if all.is_empty() {
            self.subjects.remove(&subject);
        }
    }
}

fn apply_setting<T>(
    all: &mut BTreeMap<String, T>,
    bytes: &mut usize,
    subject: String,
    own: Option<T>,
) {
    *bytes -= all.remove(&subject).map_or(0, |_| ENTRY_BYTES);
    if let Some(own) = own {
        *bytes += ENTRY_BYTES;
        all.insert(subject, own);
    }
}

/// What a schema counts towards [`BYTES_MAX`].
pub fn size(schema: &StoredSchema) -> usize {
    let names = schema
        .references
        .iter()
        .map(|one| one.name.len() + ENTRY_BYTES);
    ENTRY_BYTES + schema.text.len() + names.sum::<usize>()
}

impl Machine for Schemas {
    /// The maximum size, in bytes.
    type Settings = usize;
    type Request = Change;
    type Reply = Result<Done, Refused>;
    type Record = SchemaRecord;

    fn new(&bytes_max: &usize) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    fn decide(&mut self, ticket: Ticket, change: Change, _: &At<'_>) -> Decision<Self> {
        let mut decision = Decision::default();
        let reply = self.change(change).map(|(done, records)| {
            decision.records = records;
            done
        });
        decision.replies.push((ticket, reply));
        decision
    }

    fn apply(&mut self, record: SchemaRecord) {
        self.applied += 1;
        match record {
            SchemaRecord::Schema(id, schema) => self.apply_schema(id, &schema),
            SchemaRecord::Version(at, value) => {
                self.apply_version(at.subject, at.version, value);
            }
            SchemaRecord::Settings(subject, own) => {
                apply_setting(&mut self.settings, &mut self.bytes, subject, own);
            }
            SchemaRecord::Normalize(subject, own) => {
                apply_setting(&mut self.normalize, &mut self.bytes, subject, own);
            }
        }
    }

    fn tick(&mut self, _: &At<'_>) -> Decision<Self> {
        Decision::default()
    }

    fn loaded(&mut self, _: &At<'_>) {}

    fn forget(&mut self, _: Ticket) {}

    fn refused(&mut self, _: &[Ticket], _: &At<'_>) {}

    fn reply_bytes(_: &Self::Reply) -> usize {
        ENTRY_BYTES
    }
}

impl ShardRecord for SchemaRecord {
    fn key(&self) -> Bytes {
        self.key()
    }

    fn value(&self) -> Option<Bytes> {
        self.value()
    }

    fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, UnreadableRecord> {
        Self::decode(key, value)
    }
}
