//! Registrations and imports: what the machine is asked to add.

use std::sync::Arc;

use highwater_coordinator::schemas::{Basis, Change, Done, Import, Registration, Schemas, Wanted};
use highwater_protocol::messages::AclOperation::{Alter, Write};
use highwater_protocol::schema_record::{Mode, VersionValue};
use highwater_schemas::Schema;
use highwater_schemas::rest::{Entry, Failure};

use super::check::{changed_meanwhile, invalid};
use super::fields::version_in_metadata;
use super::identity::{Identity, Source};
use super::routes::{Plan, RegistryRequest};
use super::{json, reads};

/// What a registration has read from the registry, all at one moment.
struct Seen {
    source: Source,
    basis: Basis,
    next_version: u32,
    import: Option<Import>,
}

/// Clients send 0 or -1 for a number that they leave to the registry.
fn positive(number: Option<i32>) -> Option<u32> {
    u32::try_from(number?).ok().filter(|number| *number > 0)
}

fn named_version(given: &Entry) -> Wanted {
    match given.version.unwrap_or(0) {
        0 => Wanted::Any,
        ..0 => Wanted::Latest,
        number => Wanted::Number(number.cast_unsigned()),
    }
}

impl RegistryRequest<'_> {
    pub(super) fn register(&self, subject: &str) -> Result<Plan, Failure> {
        self.check(Write, subject)?;
        let given = self.given()?;
        let mut shown = Entry {
            id: None,
            version: None,
            guid: None,
            ..given.clone()
        };
        let Some(seen) = self.look(|schemas| self.see(schemas, subject, &given))? else {
            return Ok(json(&shown).into());
        };
        if let Some(format) = self.format(given.kind()?) {
            shown.schema = seen.source.text_in(format)?;
        }
        let new = match &seen.import {
            Some(import) => self.imported(subject, &given, &seen, import)?,
            None => self.checked(subject, &given, &seen)?,
        };
        Ok(Plan::new(Change::Register(new.into()), move |done| {
            if let Done::Registered(version, id, guid) = done {
                shown.version = Some(version.cast_signed());
                shown.id = Some(id.cast_signed());
                shown.guid = Some(reads::guid_text(&guid));
            }
            json(&shown)
        }))
    }

    /// `None` in the dry run of an import whose references are still to come.
    fn see(
        &self,
        schemas: &Schemas,
        subject: &str,
        given: &Entry,
    ) -> Result<Option<Seen>, Failure> {
        let import = self.kept_numbers(schemas, subject, given)?;
        let is_free = import
            .as_ref()
            .is_some_and(|one| schemas.is_free(subject, one));
        let source = match self.source(schemas, given, import.is_some()) {
            Err(_) if is_free && self.flag("dryRun") && given.references.is_some() => {
                return Ok(None);
            }
            source => source?,
        };
        Ok(Some(Seen {
            basis: schemas.basis(subject, &source.schema.references),
            next_version: schemas.next_version(subject),
            source,
            import,
        }))
    }

    /// The numbers that an import keeps. That uses up ids of the whole cluster.
    fn kept_numbers(
        &self,
        schemas: &Schemas,
        subject: &str,
        given: &Entry,
    ) -> Result<Option<Import>, Failure> {
        match positive(given.id) {
            Some(id) if self.flag("import") || schemas.mode(subject) == Mode::Import => {
                self.check(Alter, "")?;
                let is_deleted = given.deleted == Some(true);
                Ok(Some(Import {
                    version: positive(given.version),
                    value: VersionValue { id, is_deleted },
                }))
            }
            Some(_) => Err(Failure::new(
                42205,
                "only a subject in mode IMPORT takes an id",
            )),
            None if self.flag("import") => Err(invalid("an import needs an id from 1")),
            None => Ok(None),
        }
    }

    /// Records may carry the id of an imported schema, so it is neither checked nor respelled.
    fn imported(
        &self,
        subject: &str,
        given: &Entry,
        seen: &Seen,
        import: &Import,
    ) -> Result<Registration, Failure> {
        let identity = self.identify_parsed(&seen.source, seen.source.parse()?)?;
        let guid = match given.guid.as_deref() {
            None | Some("") => None,
            Some(text) => Some(reads::guid(text).ok_or_else(|| invalid("its GUID is malformed"))?),
        };
        let id = import.value.id;
        let schema = match self.look(|schemas| Ok(schemas.schema(id).cloned()))? {
            // The id keeps the hash that it has. The machine compares the GUID.
            Some(stored) if identity.ids.contains(&id) => {
                let mut schema = Arc::unwrap_or_clone(stored);
                schema.guid = guid.unwrap_or(schema.guid);
                schema.references.clone_from(&seen.source.schema.references);
                schema
            }
            _ => identity.record(&seen.source, guid)?,
        };
        Ok(Registration {
            subject: subject.to_owned(),
            schema: Arc::new(schema),
            known_id: None,
            wanted: named_version(given),
            basis: seen.basis.clone(),
            import: Some(import.clone()),
            is_dry_run: self.flag("dryRun"),
        })
    }

    /// An ordinary registration. Whatever would add a version is checked, also the return to an earlier schema.
    fn checked(&self, subject: &str, given: &Entry, seen: &Seen) -> Result<Registration, Failure> {
        let (source, versions) = (&seen.source, &seen.basis.versions);
        let wanted = self.wanted(given, seen)?;
        let suitable = wanted.among(versions);
        let mut identity = self.identify(source, suitable)?;
        let known_id = match self.find(source, &identity, suitable)? {
            Some((_, value)) => Some(value.id),
            None => {
                identity = identity.admit()?;
                self.check_compatible(subject, &identity.parsed, &seen.basis)?;
                if let Some(reason) = wanted.objection(seen.next_version) {
                    return Err(Failure::new(42201, reason));
                }
                self.id_to_reuse(seen, &identity, wanted)?
            }
        };
        let (schema, basis) = match known_id {
            None => (Arc::new(identity.record(source, None)?), seen.basis.clone()),
            // The stored schema may have other references than the request, and the machine compares those.
            Some(id) => self.look(|schemas| {
                let is_current = schemas.basis(subject, &source.schema.references) == seen.basis;
                let stored = schemas
                    .schema(id)
                    .filter(|_| is_current)
                    .ok_or_else(changed_meanwhile)?;
                Ok((
                    Arc::clone(stored),
                    schemas.basis(subject, &stored.references),
                ))
            })?,
        };
        Ok(Registration {
            subject: subject.to_owned(),
            schema,
            known_id,
            wanted,
            basis,
            import: None,
            is_dry_run: self.flag("dryRun"),
        })
    }

    /// The field `version` is a demand. A number in the metadata is a wish, which Confluent replaces if it does not fit.
    fn wanted(&self, given: &Entry, seen: &Seen) -> Result<Wanted, Failure> {
        let named = named_version(given);
        let (Wanted::Any, Some(number)) = (named, version_in_metadata(given)) else {
            return Ok(named);
        };
        let wish = Wanted::Number(number);
        let suitable = wish.among(&seen.basis.versions);
        let identity = self.identify(&seen.source, suitable)?;
        let fits =
            number == seen.next_version || self.find(&seen.source, &identity, suitable)?.is_some();
        Ok(if fits { wish } else { Wanted::Latest })
    }

    /// The id that the schema of a new version has already, by preference in its own subject.
    fn id_to_reuse(
        &self,
        seen: &Seen,
        identity: &Identity,
        wanted: Wanted,
    ) -> Result<Option<u32>, Failure> {
        let versions = &seen.basis.versions;
        let earlier = match wanted {
            // All versions have been searched.
            Wanted::Any => None,
            // No twin will do: this is how a subject moves to references.
            _ if seen.source.has_references() => identity.last_in(versions),
            _ => self.find(&seen.source, identity, versions)?,
        };
        Ok(earlier
            .map(|(_, value)| value.id)
            .or(identity.preferred_id()))
    }

    fn check_compatible(&self, subject: &str, new: &Schema, basis: &Basis) -> Result<(), Failure> {
        let level = basis
            .level
            .unwrap_or(self.shared.replicas.agreed().config.schemas.compatibility);
        let reasons = self.compare(subject, new, level, &basis.versions)?;
        if reasons.is_empty() {
            return Ok(());
        }
        let (level, reasons) = (level.name(), reasons.join("\n"));
        Err(Failure::new(
            409,
            format!(
                "the schema is incompatible with subject {subject}, whose level is {level}: {reasons}"
            ),
        ))
    }
}
