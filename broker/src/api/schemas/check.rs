//! The registry's requests that carry a schema. It is parsed and compared outside of the machine's lock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_coordination::schemas::{Change, Done, Import, Registration, Schemas};
use highwater_protocol::messages::AclOperation::{Alter, Describe, Write};
use highwater_protocol::schema_record::{
    Digest, Level, Mode, StoredReference, StoredSchema, VersionKey, VersionValue,
};
use highwater_schemas::rest::{Entry, Failure};
use highwater_schemas::{REFERENCES_MAX, Schema};
use ring::digest::{Context, SHA256};
use serde_json::json;

use super::routes::{Asked, Plan, is_blank, unsupported};
use super::{Reply, json, reads, unavailable};

/// After this time no further version is compared, so that the answer comes before a relaying broker gives up.
const COMPARE_MAX: Duration = Duration::from_secs(3);

fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::new(42201, format!("Invalid schema: {reason}"))
}

/// A schema with all that it refers to, each after its own references.
pub(super) struct Source {
    schema: Arc<StoredSchema>,
    referenced: Vec<(String, Arc<StoredSchema>)>,
}

impl Source {
    pub(super) fn stored(schemas: &Schemas, id: u32) -> Result<Self, Failure> {
        Self::new(schemas, schemas.schema(id).ok_or_else(reads::no_schema)?)
    }

    fn new(schemas: &Schemas, schema: &Arc<StoredSchema>) -> Result<Self, Failure> {
        let mut source = Self {
            schema: Arc::clone(schema),
            referenced: Vec::new(),
        };
        source.add(schemas, schema, &mut Vec::new())?;
        Ok(source)
    }

    /// Of several versions with one name, the schema's own reference counts, or else the first.
    fn add<'a>(
        &mut self,
        schemas: &'a Schemas,
        from: &'a StoredSchema,
        seen: &mut Vec<&'a str>,
    ) -> Result<(), Failure> {
        for StoredReference { name, at } in &from.references {
            if seen.contains(&name.as_str()) {
                continue;
            }
            seen.push(name);
            if seen.len() > REFERENCES_MAX {
                return Err(invalid("it refers to more than 100 schemas"));
            }
            let own = self.schema.references.iter().find(|one| one.name == *name);
            let at = own.map_or(at, |own| &own.at);
            let found = schemas
                .version(&at.subject, at.version)
                .and_then(|one| schemas.schema(one.id));
            let found = found.filter(|one| one.kind == from.kind);
            let found = found.ok_or_else(|| {
                invalid(format!(
                    "the reference {name} is no {} schema",
                    from.kind.name()
                ))
            })?;
            self.add(schemas, found, seen)?;
            self.referenced.push((name.clone(), Arc::clone(found)));
        }
        Ok(())
    }

    pub(super) fn parse(&self) -> Result<Schema, Failure> {
        let texts = self
            .referenced
            .iter()
            .map(|(name, one)| (name.as_str(), &*one.text));
        Schema::parse(
            self.schema.kind,
            &self.schema.text,
            &texts.collect::<Vec<_>>(),
        )
        .map_err(invalid)
    }

    /// Stored, so it must never change. It covers what the references mean: a removed version's number can come again.
    fn hash(&self, parsed: &Schema) -> Digest {
        let direct = self
            .schema
            .references
            .iter()
            .map(|one| json!([one.name, one.at.subject, one.at.version]));
        let all = self
            .referenced
            .iter()
            .map(|(name, one)| json!([name, one.hash.high, one.hash.low]));
        let mut references: Vec<_> = direct.chain(all).map(|one| one.to_string()).collect();
        references.sort();
        let mut hash = Context::new(&SHA256);
        hash.update(format!("{}{}\n", self.schema.kind.name(), references.concat()).as_bytes());
        hash.update(&parsed.normal_form());
        let hash = hash.finish();
        let [high, low] = [0, 1].map(|at| u64::from_be_bytes(hash.as_ref().as_chunks().0[at]));
        Digest { high, low }
    }
}

impl Asked<'_> {
    fn given(&self) -> Result<Entry, Failure> {
        let entry: Entry = self.body()?;
        // Dropping them could leave a field unencrypted.
        if !is_blank(&entry.rule_set) || !is_blank(&entry.metadata) {
            return Err(unsupported("rule sets and metadata"));
        }
        if entry.schema.trim().is_empty() {
            return Err(invalid("the field `schema` is empty"));
        }
        Ok(entry)
    }

    fn source(
        &self,
        schemas: &Schemas,
        given: &Entry,
        with_deleted: bool,
    ) -> Result<Source, Failure> {
        let mut references = Vec::new();
        for one in given.references.iter().flatten() {
            if references.len() == REFERENCES_MAX
                || one.name.len() > 1024
                || one.name.contains(char::is_control)
            {
                return Err(invalid(
                    "it may have 100 references, with names of 1024 printable bytes",
                ));
            }
            self.check(Describe, &one.subject)?;
            let found = reads::version(
                schemas,
                &one.subject,
                &one.version.to_string(),
                with_deleted,
            );
            let (version, _) =
                found.map_err(|error| invalid(format!("reference {}: {error}", one.name)))?;
            let (name, subject) = (one.name.clone(), one.subject.clone());
            references.push(StoredReference {
                name,
                at: VersionKey { subject, version },
            });
        }
        let unknown = Digest { high: 0, low: 0 };
        let schema = StoredSchema {
            kind: given.kind()?,
            text: given.schema.as_str().into(),
            references,
            hash: unknown.clone(),
            guid: unknown,
        };
        Source::new(schemas, &Arc::new(schema))
    }

    /// Why a schema cannot follow these versions.
    fn compare(
        &self,
        subject: &str,
        new: &Schema,
        level: Level,
        earlier: &[(u32, VersionValue)],
    ) -> Result<Vec<String>, Failure> {
        use Level::{Backward, BackwardTransitive, Forward, ForwardTransitive, Full};
        let count = match level {
            Level::None => 0,
            Backward | Forward | Full => 1,
            _ => usize::MAX,
        };
        let (began, mut reasons) = (Instant::now(), Vec::new());
        for (version, value) in earlier.iter().rev().take(count) {
            if began.elapsed() > COMPARE_MAX {
                return Err(invalid(format!(
                    "{subject} has too much to compare: delete old versions, or use a level that is not transitive"
                )));
            }
            let old = self.look(|schemas| Source::stored(schemas, value.id));
            let old = old
                .map_err(|_| unavailable("the subject has just changed"))?
                .parse();
            let old =
                old.map_err(|error| Failure::new(50001, format!("version {version}: {error}")))?;
            if !matches!(level, Forward | ForwardTransitive) {
                let found = new.can_read(&old).into_iter();
                reasons.extend(
                    found.map(|why| format!("the new schema cannot read version {version}: {why}")),
                );
            }
            if !matches!(level, Backward | BackwardTransitive) {
                let found = old.can_read(new).into_iter();
                reasons.extend(
                    found.map(|why| format!("version {version} cannot read the new schema: {why}")),
                );
            }
            if !reasons.is_empty() {
                break;
            }
        }
        Ok(reasons)
    }

    pub(super) fn look_up(&self, subject: &str) -> Reply {
        self.check(Describe, subject)?;
        let (given, deleted) = (self.given()?, self.flag("deleted"));
        let source = self.look(|schemas| {
            reads::version(schemas, subject, "latest", deleted)?;
            self.source(schemas, &given, true)
        })?;
        let hash = source.hash(&source.parse()?);
        let entry = self.look(|schemas| {
            let found = schemas.find(subject, &hash, deleted);
            reads::entry(schemas, subject, found.ok_or_else(reads::no_schema)?)
        });
        Ok(json(&self.formatted(entry?)?))
    }

    pub(super) fn test(&self, subject: &str, version: Option<&str>) -> Reply {
        self.check(Describe, subject)?;
        let given = self.given()?;
        let (source, level, earlier) = self.look(|schemas| {
            let all = schemas.versions(subject, false).cloned();
            let earlier = match version {
                None => all.collect(),
                Some(named) if reads::is_latest(named) => all.rev().take(1).collect(),
                Some(named) => vec![reads::version(schemas, subject, named, false)?],
            };
            Ok((
                self.source(schemas, &given, false)?,
                self.level(schemas, subject),
                earlier,
            ))
        })?;
        let reasons = match source.parse() {
            Err(invalid) if self.flag("verbose") => vec![invalid.message],
            parsed => self.compare(subject, &parsed?, level, &earlier)?,
        };
        let mut verdict = json!({ "is_compatible": reasons.is_empty() });
        if self.flag("verbose") {
            verdict["messages"] = reasons.into();
        }
        Ok(json(&verdict))
    }

    /// The numbers that a registration wants to keep. That uses up ids of the whole cluster.
    fn import(
        &self,
        schemas: &Schemas,
        subject: &str,
        given: &Entry,
    ) -> Result<Option<Import>, Failure> {
        let [id, version] =
            [given.id, given.version].map(|one| u32::try_from(one?).ok().filter(|one| *one > 0));
        match (
            id,
            self.flag("import") || schemas.mode(subject) == Mode::Import,
        ) {
            (Some(id), true) => {
                self.check(Alter, "")?;
                let value = VersionValue {
                    id,
                    is_deleted: given.deleted == Some(true),
                };
                Ok(Some(Import { version, value }))
            }
            (Some(_), false) => Err(Failure::new(
                42205,
                "only a subject in mode IMPORT takes an id",
            )),
            (None, _) if self.flag("import") => Err(invalid("an import needs an id from 1")),
            (None, _) if version > Some(schemas.next_version(subject)) => {
                Err(invalid("its version is not the next one"))
            }
            (None, _) => Ok(None),
        }
    }

    pub(super) fn register(&self, subject: &str) -> Result<Plan, Failure> {
        self.check(Write, subject)?;
        let (mut given, is_dry_run) = (self.given()?, self.flag("dryRun"));
        let seen = self.look(|schemas| {
            let import = self.import(schemas, subject, &given)?;
            let source = self.source(schemas, &given, import.is_some());
            // In a dry run of an import, the references are still to come.
            if is_dry_run
                && import
                    .as_ref()
                    .is_some_and(|one| schemas.is_free(subject, one))
                && given.references.is_some()
                && source.is_err()
            {
                return Ok(None);
            }
            let source = source?;
            Ok(Some((
                schemas.basis(subject, &source.schema.references),
                source,
                import,
            )))
        })?;
        (given.id, given.version) = (None, None);
        let Some((basis, source, import)) = seen else {
            return Ok(json(&given).into());
        };
        let parsed = source.parse()?;
        let hash = source.hash(&parsed);
        let is_known = |schemas: &Schemas| {
            let found = schemas.find(subject, &hash, false);
            Ok(found.is_some_and(|one| basis.versions.contains(one)))
        };
        if import.is_none() && !self.look(is_known)? {
            let level = basis
                .level
                .unwrap_or(self.shared.config.schemas.compatibility);
            let reasons = self
                .compare(subject, &parsed, level, &basis.versions)?
                .join("\n");
            if !reasons.is_empty() {
                let level = level.name();
                return Err(Failure::new(
                    409,
                    format!(
                        "the schema is incompatible with subject {subject}, whose level is {level}: {reasons}"
                    ),
                ));
            }
        }
        let guid = match given.guid.take().filter(|_| import.is_some()) {
            Some(text) => reads::guid(&text).ok_or_else(|| invalid("its GUID is malformed"))?,
            None => hash.clone(),
        };
        let (subject, text) = (subject.to_owned(), parsed.text().into());
        let schema = Arc::new(StoredSchema {
            text,
            hash,
            guid,
            ..Arc::unwrap_or_clone(source.schema)
        });
        let new = Registration {
            subject,
            schema,
            basis,
            import,
            is_dry_run,
        };
        Ok(Plan::new(Change::Register(new.into()), |done| {
            let mut shown = given;
            if let Done::Registered(version, id, guid) = done {
                (shown.version, shown.id) = (Some(version.cast_signed()), Some(id.cast_signed()));
                shown.guid = Some(reads::guid_text(&guid));
            }
            json(&shown)
        }))
    }
}
