//! The registry's decisions. Each sees the present state, so this is where a race between two changes is settled (C3, C5 and C6 in
//! `schemas`).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use highwater_protocol::schema_record::{
    Digest, Level, Mode, SCHEMA_ID_MAX, SchemaRecord, StoredReference, StoredSchema,
    SubjectSettings, VersionKey, VersionValue,
};

use super::mutant::{Mutant, mutate};
use super::{Schemas, size};

/// Maximum number of versions of a subject, so that its deletion fits into one batch.
const VERSIONS_MAX: usize = 10_000;

/// A request to the machine. The empty subject stands for the defaults.
#[derive(Debug, Clone)]
pub enum Change {
    /// Changes nothing. The reply says that all which was read before is committed.
    Confirm,
    /// The controller has reserved these ids for this machine. Lower ones are no longer used.
    Grant(Range<u32>),
    /// Adds a version, unless the subject has the schema where it is [`Wanted`].
    Register(Box<Registration>),
    /// Hides versions, or removes hidden ones.
    Delete {
        /// Their subject.
        subject: String,
        /// `None`: all.
        version: Option<u32>,
        /// Whether to remove them.
        is_permanent: bool,
    },
    /// Configures a subject. `None` leaves a setting as it is.
    Configure {
        /// The subject.
        subject: String,
        /// Its level.
        level: Option<Level>,
        /// Its setting `normalize`.
        normalize: Option<bool>,
    },
    /// Removes the level and `normalize` of a subject.
    Unconfigure(String),
    /// Sets or removes its mode.
    Mode(String, Option<Mode>),
}

/// A schema that was parsed and compared.
#[derive(Debug, Clone)]
pub struct Registration {
    /// Its subject.
    pub subject: String,
    /// The schema.
    pub schema: Arc<StoredSchema>,
    /// The id under which the broker has found it. Without one, it is recognized by its hash.
    pub known_id: Option<u32>,
    /// The version that must have it.
    pub wanted: Wanted,
    /// What [`Schemas::basis`] was when that began.
    pub basis: Basis,
    /// Its numbers in another registry. The controller's counter must be past the id.
    pub import: Option<Import>,
    /// Whether to write nothing.
    pub is_dry_run: bool,
}

/// The version that a registration asks for. If that has the schema already, nothing is added.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// Any version.
    Any,
    /// The latest one.
    Latest,
    /// This one. Only the next number can be added, so one of two racing registrations is refused.
    Number(u32),
}

impl Wanted {
    /// Those of a subject's ascending versions that would do.
    pub fn among(self, versions: &[(u32, VersionValue)]) -> &[(u32, VersionValue)] {
        let only = match self {
            Self::Any => return versions,
            Self::Latest => versions.last(),
            Self::Number(wanted) => versions.iter().find(|(number, _)| *number == wanted),
        };
        only.map(std::slice::from_ref).unwrap_or_default()
    }

    /// Why a new version with the number `next` would not do.
    pub fn objection(self, next: u32) -> Option<String> {
        match self {
            Self::Number(wanted) if wanted != next => Some(format!(
                "Version is not one more than previous version: the request has `version` {wanted}, and the next one is {next}"
            )),
            _ => None,
        }
    }
}

/// The numbers that an imported schema keeps.
#[derive(Debug, Clone)]
pub struct Import {
    /// By default the next one.
    pub version: Option<u32>,
    /// The id, and whether the version is deleted.
    pub value: VersionValue,
}

/// All that the check of a new version depends on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Basis {
    /// The level in force.
    pub level: Option<Level>,
    mode: Mode,
    /// The versions that are not deleted.
    pub versions: Vec<(u32, VersionValue)>,
    references: Vec<Option<VersionValue>>,
}

/// The result of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Done {
    /// There is nothing to tell.
    Nothing,
    /// The schema's version, id and GUID.
    Registered(u32, u32, Digest),
    /// These versions.
    Deleted(Vec<u32>),
}

/// Why nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refused {
    /// The basis is another by now: check the schema again.
    Outdated,
    /// A [`Change::Grant`] must come first.
    NeedsIds,
    /// An error code of the registry's API, and the reason.
    Because(u32, String),
}

type Decided = Result<(Done, Vec<SchemaRecord>), Refused>;

fn refuse<T>(code: u32, reason: impl Into<String>) -> Result<T, Refused> {
    Err(Refused::Because(code, reason.into()))
}

fn version_record(subject: &str, version: u32, value: Option<VersionValue>) -> SchemaRecord {
    let subject = subject.to_owned();
    SchemaRecord::Version(VersionKey { subject, version }, value)
}

impl Schemas {
    /// The basis of a new version with these references.
    pub fn basis(&self, subject: &str, references: &[StoredReference]) -> Basis {
        let value = |at: &VersionKey| self.version(&at.subject, at.version).cloned();
        Basis {
            level: self.level(subject),
            mode: self.mode(subject),
            versions: self.versions(subject, false).cloned().collect(),
            references: references.iter().map(|one| value(&one.at)).collect(),
        }
    }

    /// The number that a new version gets.
    pub fn next_version(&self, subject: &str) -> u32 {
        let last = self.versions(subject, true).next_back();
        last.map_or(1, |last| last.0 + 1)
    }

    /// Whether the numbers of an import were never in use.
    pub fn is_free(&self, subject: &str, import: &Import) -> bool {
        let version = import.version.and_then(|one| self.version(subject, one));
        version.is_none() && !self.schemas.contains_key(&import.value.id)
    }

    pub(super) fn change(&mut self, change: Change) -> Decided {
        match change {
            Change::Confirm => Ok((Done::Nothing, Vec::new())),
            Change::Grant(ids) => {
                self.fresh = self.fresh.start.max(ids.start)..self.fresh.end.max(ids.end);
                Ok((Done::Nothing, Vec::new()))
            }
            Change::Register(new) => self.register(&new),
            Change::Delete {
                subject,
                version,
                is_permanent,
            } => self.delete(&subject, version, is_permanent),
            Change::Configure {
                subject,
                level,
                normalize,
            } => {
                let (done, mut records) =
                    self.configure(subject.clone(), |own| own.level = level.or(own.level))?;
                if normalize.is_some() {
                    records.push(SchemaRecord::Normalize(subject, normalize));
                }
                Ok((done, records))
            }
            Change::Unconfigure(subject) => {
                let tombstone = self.normalize_tombstone(&subject);
                let (done, mut records) = self.configure(subject, |own| own.level = None)?;
                records.extend(tombstone);
                Ok((done, records))
            }
            Change::Mode(subject, mode) => self.configure(subject, |own| own.mode = mode),
        }
    }

    /// Only a setting that exists gets one: without it, the cluster may have brokers that cannot read this kind.
    fn normalize_tombstone(&self, subject: &str) -> Option<SchemaRecord> {
        self.normalize
            .contains_key(subject)
            .then(|| SchemaRecord::Normalize(subject.to_owned(), None))
    }

    /// Whether an id is the one that a registration means.
    fn is_meant_by(&self, new: &Registration, id: u32) -> bool {
        let imported = new.import.as_ref().map(|import| import.value.id);
        match imported.or(new.known_id) {
            Some(meant) => meant == id,
            None => self
                .schema(id)
                .is_some_and(|one| one.hash == new.schema.hash),
        }
    }

    fn register(&self, new: &Registration) -> Decided {
        let Registration {
            subject, schema, ..
        } = new;
        let done = |version, id| {
            Done::Registered(
                version,
                id,
                self.schemas.get(&id).unwrap_or(schema).guid.clone(),
            )
        };
        let basis = self.basis(subject, &schema.references);
        let suitable = new.wanted.among(&basis.versions);
        let same = suitable
            .iter()
            .rfind(|(_, value)| self.is_meant_by(new, value.id));
        if let Some((version, value)) =
            same.filter(|_| mutate!(new.import.is_none(), RegisteredTwice => false))
        {
            return Ok((done(*version, value.id), Vec::new()));
        }
        if mutate!(new.basis != basis, BasisNotCompared => false) {
            return Err(Refused::Outdated);
        }
        let next = self.next_version(subject);
        let (version, value) = match &new.import {
            Some(Import { version, value }) => {
                let version = version.unwrap_or(same.map_or(next, |same| same.0));
                self.check_import(new, version, value.id)?;
                (version, value.clone())
            }
            None => {
                self.check_mode(subject, &[Mode::ReadWrite])?;
                if let Some(reason) = new.wanted.objection(next) {
                    return refuse(42201, reason);
                }
                let id = match new.known_id {
                    Some(id) => id,
                    None if new.is_dry_run => 0,
                    None => self.id_for(schema)?,
                };
                let is_deleted = false;
                (next, VersionValue { id, is_deleted })
            }
        };
        let (id, mut records) = (value.id, Vec::new());
        match self.version(subject, version) {
            Some(old) if *old == value => {
                return Ok((done(version, id), records));
            }
            Some(_) => {}
            None if version > SCHEMA_ID_MAX
                || self.versions(subject, true).count() >= VERSIONS_MAX =>
            {
                return refuse(
                    42205,
                    format!("subject {subject} takes no more versions: delete some permanently"),
                );
            }
            None => self.check_capacity(size(schema))?,
        }
        if new.is_dry_run {
            return Ok((Done::Nothing, records));
        }
        if mutate!(self.schema(id).is_none(), ImportTakesUsedId => true) {
            let guid = self.schemas.get(&id).unwrap_or(schema).guid.clone();
            let stored = StoredSchema {
                guid,
                ..(**schema).clone()
            };
            records.push(SchemaRecord::Schema(id, Arc::new(stored)));
        }
        records.push(version_record(subject, version, Some(value)));
        Ok((done(version, id), records))
    }

    fn id_for(&self, schema: &StoredSchema) -> Result<u32, Refused> {
        let is_same = |id: &u32| self.schemas[id].hash == schema.hash;
        let after_log = self.id_after_last();
        let fresh = mutate!(
            (self.fresh.start.max(after_log)..self.fresh.end).next(),
            SchemaIdFromLog => Some(after_log)
        );
        self.ids_of(&schema.hash)
            .find(is_same)
            .or(fresh)
            .ok_or(Refused::NeedsIds)
    }

    fn check_import(&self, new: &Registration, version: u32, id: u32) -> Result<(), Refused> {
        let StoredSchema { hash, guid, .. } = &*new.schema;
        let differs =
            |old: &Arc<StoredSchema>| old.hash != *hash || ![hash, &old.guid].contains(&guid);
        let is_used = self.schemas.get(&id).is_some_and(differs);
        let taken = if mutate!(is_used, ImportTakesUsedId => false) {
            format!("id {id}")
        } else if self.ids_of(guid).any(|id| self.schemas[&id].hash != *hash) {
            format!("the GUID of id {id}")
        } else if self
            .version(&new.subject, version)
            .is_some_and(|old| old.id != id)
        {
            format!("version {version} of {}", new.subject)
        } else {
            return Ok(());
        };
        refuse(
            42205,
            format!("{taken} means another schema here: import into an unused registry"),
        )
    }

    fn delete(&self, subject: &str, version: Option<u32>, is_permanent: bool) -> Decided {
        let is_meant = |one: u32| version.is_none_or(|version| version == one);
        let all = self.versions(subject, true).filter(|one| is_meant(one.0));
        let (hidden, live): (Vec<_>, Vec<_>) = all.partition(|one| one.1.is_deleted);
        let (what, [unknown, is_hidden, is_live]) = match version {
            Some(version) => (
                format!("version {version} of {subject}"),
                [40402, 40406, 40407],
            ),
            None => (format!("subject {subject}"), [40401, 40404, 40405]),
        };
        let meant = match (is_permanent, live.is_empty()) {
            (_, true) if hidden.is_empty() => {
                return refuse(unknown, format!("there is no {what}"));
            }
            (false, true) => {
                return refuse(
                    is_hidden,
                    format!("{what} is already deleted, but not permanently"),
                );
            }
            (true, false) => {
                return refuse(
                    is_live,
                    format!("delete {what} before you delete it permanently"),
                );
            }
            (false, false) => live,
            (true, true) => hidden,
        };
        self.check_mode(subject, &[Mode::ReadWrite, Mode::Import])?;
        let stays = |id: &u32| {
            self.uses(*id, is_permanent)
                .any(|one| one.0 != subject || !is_meant(one.1))
        };
        let (mut records, mut ids) = (Vec::new(), BTreeSet::new());
        for &&(version, VersionValue { id, .. }) in &meant {
            let referrer = self.referrers(subject, version).find(stays);
            if let Some(id) = mutate!(referrer, ReferencedDeleted => None) {
                return refuse(
                    42206,
                    format!(
                        "schema {id} refers to version {version} of {subject}: delete that one first"
                    ),
                );
            }
            let hidden = VersionValue {
                id,
                is_deleted: true,
            };
            records.push(version_record(
                subject,
                version,
                (!is_permanent).then_some(hidden),
            ));
            if is_permanent
                && ids.insert(id)
                && !stays(&id)
                && let Some(schema) = self.schema(id)
            {
                let (text, references) = Default::default();
                let retired = StoredSchema {
                    text,
                    references,
                    ..(**schema).clone()
                };
                records.push(SchemaRecord::Schema(id, Arc::new(retired)));
            }
        }
        if version.is_none() {
            records.push(SchemaRecord::Settings(subject.to_owned(), None));
            records.extend(self.normalize_tombstone(subject));
        }
        Ok((
            Done::Deleted(meant.iter().map(|one| one.0).collect()),
            records,
        ))
    }

    fn configure(&self, subject: String, change: impl FnOnce(&mut SubjectSettings)) -> Decided {
        let none = SubjectSettings {
            level: None,
            mode: None,
        };
        let mut own = self.settings.get(&subject).unwrap_or(&none).clone();
        if own == none && !self.normalize.contains_key(&subject) {
            self.check_capacity(0)?;
        }
        change(&mut own);
        let record = SchemaRecord::Settings(subject, (own != none).then_some(own));
        Ok((Done::Nothing, vec![record]))
    }

    fn check_mode(&self, subject: &str, allowed: &[Mode]) -> Result<(), Refused> {
        match self.mode(subject) {
            mode if allowed.contains(&mode) => Ok(()),
            mode => refuse(
                42205,
                format!(
                    "subject {subject} is in mode {}: set it to READWRITE",
                    mode.name()
                ),
            ),
        }
    }

    fn check_capacity(&self, bytes: usize) -> Result<(), Refused> {
        match self.bytes + bytes <= self.bytes_max {
            true => Ok(()),
            false => refuse(
                42205,
                format!(
                    "the registry is full at {} bytes, which follows from the broker's memory: delete unused subjects permanently",
                    self.bytes_max
                ),
            ),
        }
    }
}
