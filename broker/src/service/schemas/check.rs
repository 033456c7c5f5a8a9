//! Look-ups and compatibility checks. A schema is parsed and compared outside of the machine's lock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_coordinator::schemas::Schemas;
use highwater_protocol::messages::AclOperation::Describe;
use highwater_protocol::schema_record::{
    Digest, Level, StoredReference, StoredSchema, VersionKey, VersionValue,
};
use highwater_schemas::rest::{Entry, Failure};
use highwater_schemas::{REFERENCES_MAX, Schema};
use serde_json::{Map, Value, json};

use super::fields::{check_body, version_in_metadata};
use super::identity::{Identity, Source};
use super::routes::RegistryRequest;
use super::{Reply, json, reads, unavailable};

/// After this time no further version is compared, so that the response comes before a relaying broker gives up.
pub(super) const COMPARE_MAX: Duration = Duration::from_secs(3);

/// A level that is not transitive looks at so many versions for values that would be misread.
const MISREAD_VERSIONS_MAX: usize = 20;

/// What `evaluate` finds between a new schema and a version, in the directions that the level demands.
fn objections(
    new: &Schema,
    (version, old): (u32, &Schema),
    level: Level,
    evaluate: fn(&Schema, &Schema) -> Vec<String>,
) -> Vec<String> {
    let mut reasons = Vec::new();
    if !matches!(level, Level::Forward | Level::ForwardTransitive) {
        let found = evaluate(new, old).into_iter();
        reasons.extend(
            found.map(|why| format!("the new schema cannot read version {version}: {why}")),
        );
    }
    if !matches!(level, Level::Backward | Level::BackwardTransitive) {
        let found = evaluate(old, new).into_iter();
        reasons.extend(
            found.map(|why| format!("version {version} cannot read the new schema: {why}")),
        );
    }
    reasons
}

/// Makes the request begin again.
pub(super) fn changed_meanwhile() -> Failure {
    unavailable("the subject has just changed")
}

pub(super) fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::new(42201, format!("Invalid schema: {reason}"))
}

impl RegistryRequest<'_> {
    pub(super) fn given(&self) -> Result<Entry, Failure> {
        let entry: Entry = self.body()?;
        let body: Map<String, Value> = self.body()?;
        check_body(&self.fields, &body)?;
        if entry.schema.trim().is_empty() {
            return Err(invalid("the field `schema` is empty"));
        }
        Ok(entry)
    }

    pub(super) fn source(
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
        let source = Source::new(schemas, &Arc::new(schema))?;
        match self.shared.resources.limits.memory.schema_bytes_max() {
            Some(limit) if source.bytes() > limit => Err(invalid(format!(
                "with its references it has {} bytes, and the memory of this broker allows {limit}; give the brokers more memory",
                source.bytes()
            ))),
            _ => Ok(source),
        }
    }

    /// Why a schema cannot follow these versions. At a level that is not transitive, it must still not misread the versions before
    /// the latest, or else a refused change could be made in two steps.
    pub(super) fn compare(
        &self,
        subject: &str,
        new: &Schema,
        level: Level,
        earlier: &[(u32, VersionValue)],
    ) -> Result<Vec<String>, Failure> {
        let is_transitive = !matches!(level, Level::Backward | Level::Forward | Level::Full);
        let count = match level {
            Level::None => 0,
            _ if is_transitive => usize::MAX,
            _ if new.can_be_misread() => MISREAD_VERSIONS_MAX,
            _ => 1,
        };
        let (began, mut latest) = (Instant::now(), None);
        for (version, value) in earlier.iter().rev().take(count) {
            if began.elapsed() > COMPARE_MAX {
                if latest.is_some() {
                    break;
                }
                return Err(invalid(format!(
                    "{subject} has too much to compare: delete old versions, or use a level that is not transitive"
                )));
            }
            let old = self.look(|schemas| Source::stored(schemas, value.id));
            let old = old.map_err(|_| changed_meanwhile())?.parse();
            let old =
                old.map_err(|error| Failure::new(50001, format!("version {version}: {error}")))?;
            let older = (*version, &old);
            let reasons = match &latest {
                None => objections(new, older, level, Schema::can_read),
                Some(latest) if objections(latest, older, level, Schema::misreads).is_empty() => {
                    objections(new, older, level, Schema::misreads)
                }
                // The history has a break, which somebody has made on purpose or imported.
                Some(_) => break,
            };
            if !reasons.is_empty() {
                return Ok(reasons);
            }
            if !is_transitive {
                latest.get_or_insert(old);
            }
        }
        Ok(Vec::new())
    }

    pub(super) fn look_up(&self, subject: &str) -> Reply {
        self.check(Describe, subject)?;
        let (given, deleted) = (self.given()?, self.flag("deleted"));
        let (source, mut versions) = self.look(|schemas| {
            reads::version(schemas, subject, "latest", deleted)?;
            let versions = Vec::from_iter(schemas.versions(subject, deleted).cloned());
            Ok((self.source(schemas, &given, true)?, versions))
        })?;
        // Of several versions with the schema, the last in this order is found.
        let preferred = version_in_metadata(&given);
        versions.sort_by_key(|(number, _)| Some(*number) == preferred);
        let identity = self.identify(&source, &versions)?;
        let found = self
            .find(&source, &identity, &versions)?
            .or_else(|| identity.found_earlier_in(&versions))
            .ok_or_else(reads::no_schema)?;
        let entry = self.look(|schemas| reads::entry(schemas, subject, found));
        Ok(json(&self.formatted(entry?)?))
    }

    pub(super) fn test(&self, subject: &str, version: Option<&str>) -> Reply {
        self.check(Describe, subject)?;
        let given = self.given()?;
        let (source, level, earlier) = self.look(|schemas| {
            let all = schemas.versions(subject, false).cloned();
            let earlier: Vec<_> = match version {
                None => all.collect(),
                Some(named) if reads::is_latest(named) => all.rev().take(1).collect(),
                Some(named) => match reads::version(schemas, subject, named, false) {
                    // On this route, Confluent reports an unknown subject as an unknown version.
                    Err(unknown) if unknown.status() == 404 => {
                        return Err(Failure::new(40402, unknown));
                    }
                    found => vec![found?],
                },
            };
            Ok((
                self.source(schemas, &given, false)?,
                self.level(schemas, subject),
                earlier,
            ))
        })?;
        let identity = self.identify(&source, &earlier);
        let reasons = match identity.and_then(Identity::admit) {
            Err(invalid) if invalid.status() == 422 && self.flag("verbose") => {
                vec![invalid.message]
            }
            identity => self.compare(subject, &identity?.parsed, level, &earlier)?,
        };
        let mut result = json!({ "is_compatible": reasons.is_empty() });
        if self.flag("verbose") {
            result["messages"] = reasons.into();
        }
        Ok(json(&result))
    }
}
