//! The registry's GETs. Lists leave out what the caller may not read.

use std::collections::BTreeSet;

use highwater_coordinator::schemas::{Schemas, size};
use highwater_protocol::messages::AclOperation::Describe;
use highwater_protocol::schema_record::{Digest, Level, Mode, VersionValue};
use highwater_schemas::rest::{Entry, Failure, Reference, State};
use serde_json::{Value, json};
use uuid::Uuid;

use super::identity::Source;
use super::routes::RegistryRequest;
use super::{Reply, json};
use crate::cluster::identity::kafka_cluster_id;

/// Maximum size of the schemas in a list, in bytes.
const LIST_BYTES_MAX: usize = 8 << 20;

pub(super) fn no_route() -> Failure {
    Failure::new(404, "the schema registry has no such route")
}

pub(super) fn no_schema() -> Failure {
    Failure::new(40403, "Schema not found")
}

pub(super) fn is_latest(version: &str) -> bool {
    version == "-1" || version.eq_ignore_ascii_case("latest")
}

pub(super) fn guid(text: &str) -> Option<Digest> {
    let (high, low) = Uuid::parse_str(text).ok()?.as_u64_pair();
    Some(Digest { high, low })
}

pub(super) fn guid_text(guid: &Digest) -> String {
    Uuid::from_u64_pair(guid.high, guid.low).to_string()
}

/// The version that a request names.
pub(super) fn version(
    schemas: &Schemas,
    subject: &str,
    named: &str,
    with_deleted: bool,
) -> Result<(u32, VersionValue), Failure> {
    let number = named.parse::<i32>().ok().filter(|number| *number > 0);
    if number.is_none() && !is_latest(named) {
        return Err(Failure::new(
            42202,
            "a version is a number from 1, or latest",
        ));
    }
    let mut all = schemas.versions(subject, with_deleted).rev().peekable();
    if all.peek().is_none() {
        return Err(Failure::new(
            40401,
            format!("Subject '{subject:.255}' not found"),
        ));
    }
    let found = all.find(|one| number.is_none_or(|number| one.0.cast_signed() == number));
    found
        .cloned()
        .ok_or_else(|| Failure::new(40402, format!("Version {named} of '{subject}' not found")))
}

fn by_id(schemas: &Schemas, id: u32) -> Result<Entry, Failure> {
    let schema = schemas.schema(id).ok_or_else(no_schema)?;
    let references = schema.references.iter().map(|one| Reference {
        name: one.name.clone(),
        subject: one.at.subject.clone(),
        version: one.at.version.cast_signed(),
    });
    Ok(Entry {
        id: Some(id.cast_signed()),
        guid: Some(guid_text(&schema.guid)),
        schema_type: Some(schema.kind.name().to_owned()),
        references: (references.len() > 0).then(|| references.collect()),
        schema: schema.text.to_string(),
        ..Entry::default()
    })
}

pub(super) fn entry(
    schemas: &Schemas,
    subject: &str,
    (version, value): &(u32, VersionValue),
) -> Result<Entry, Failure> {
    Ok(Entry {
        subject: Some(subject.to_owned()),
        version: Some(version.cast_signed()),
        deleted: value.is_deleted.then_some(true),
        ..by_id(schemas, value.id)?
    })
}

impl RegistryRequest<'_> {
    pub(super) fn read(&self, path: &[&str]) -> Reply {
        let (entry, valid_for, rest) = match path {
            ["schemas", by @ ("ids" | "guids"), id, rest @ ..]
                if matches!(rest, [] | ["schema"]) =>
            {
                self.look(|schemas| {
                    let (id, subject) = self.id(schemas, by, id)?;
                    Ok((by_id(schemas, id)?, Some(subject), rest))
                })?
            }
            ["subjects", subject, "versions", named, rest @ ..]
                if matches!(rest, [] | ["schema"]) =>
            {
                self.look(|schemas| {
                    // Deserializers fetch the references of a schema by their versions.
                    let referrers = schemas.referrers(subject, named.parse().unwrap_or(0));
                    let is_referenced = self.reader(schemas, referrers.collect()).is_some();
                    if !is_referenced {
                        self.check(Describe, subject)?;
                    }
                    let found = version(
                        schemas,
                        subject,
                        named,
                        is_referenced || self.flag("deleted"),
                    )?;
                    Ok((entry(schemas, subject, &found)?, None, rest))
                })?
            }
            _ => return self.look(|schemas| self.list(schemas, path)),
        };
        let entry = self.formatted(entry)?;
        if self.flag("fetchMaxId") && matches!(path, ["schemas", _, _]) {
            // This changes with every new schema, so it is not cached.
            let mut shown = json!(entry);
            shown["maxId"] = Value::from(self.look(|schemas| Ok(schemas.id_after_last() - 1))?);
            return Ok(json(&shown));
        }
        let mut response = json(&entry);
        response.valid_for = valid_for;
        if !rest.is_empty() {
            response.body = entry.schema.into();
        }
        Ok(response)
    }

    /// The entry in the format that the query asks for.
    pub(super) fn formatted(&self, mut entry: Entry) -> Result<Entry, Failure> {
        if let Some(format) = self.format(entry.kind()?) {
            let id = entry.id.unwrap_or(0).cast_unsigned();
            entry.schema = self
                .look(|schemas| Source::stored(schemas, id))?
                .text_in(format)?;
        }
        Ok(entry)
    }

    /// The id that a path names, and a subject for which the caller may read it. Without one, it does not exist.
    fn id(&self, schemas: &Schemas, by: &str, named: &str) -> Result<(u32, String), Failure> {
        let ids: Vec<u32> = match by {
            "ids" => named.parse().into_iter().collect(),
            _ => guid(named)
                .iter()
                .flat_map(|guid| schemas.ids_of(guid))
                .collect(),
        };
        let readable = |id| Some((id, self.reader(schemas, vec![id])?));
        ids.into_iter().find_map(readable).ok_or_else(|| {
            Failure::new(
                40403,
                format!("Schema {named:.40} not found in the subjects that you may read"),
            )
        })
    }

    /// A subject that the caller may read, and that has one of these ids or refers to it.
    fn reader(&self, schemas: &Schemas, mut ids: Vec<u32>) -> Option<String> {
        let mut seen = BTreeSet::new();
        while let Some(id) = ids.pop() {
            for (subject, version) in schemas.uses(id, true) {
                if self.may_read(subject) {
                    return Some(subject.to_owned());
                }
                ids.extend(
                    schemas
                        .referrers(subject, version)
                        .filter(|id| seen.insert(*id)),
                );
            }
        }
        None
    }

    fn list(&self, schemas: &Schemas, path: &[&str]) -> Reply {
        let only_deleted = self.flag("deletedOnly") || self.flag("deleted_only");
        let deleted = only_deleted || self.flag("deleted");
        let prefix = self.query.get("subjectPrefix").map_or("", |one| {
            one.trim_start_matches(":*:").trim_start_matches(":.:")
        });
        let subjects = schemas
            .subjects()
            .filter(|one| one.starts_with(prefix) && self.may_read(one));
        let uses = |id| schemas.uses(id, deleted).filter(|one| self.may_read(one.0));
        Ok(match *path {
            [""] => json(&json!({})),
            ["v1", "metadata", "id"] => json(&self.cluster_ids()),
            ["v1", "metadata", "version"] => {
                json(&json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "unknown" }))
            }
            ["contexts"] => {
                let prefix = self.query.get("contextPrefix").map_or("", String::as_str);
                json(&self.page(["."].into_iter().filter(|one| one.starts_with(prefix))))
            }
            ["schemas", "types"] => json(&["JSON", "PROTOBUF", "AVRO"]),
            // No schema has rules.
            ["schemas"]
                if self
                    .query
                    .get("ruleType")
                    .is_some_and(|one| !one.is_empty()) =>
            {
                json(&json!([]))
            }
            ["schemas"] => json(&self.entries(schemas, subjects)?),
            ["subjects"] => {
                let is_live = |one: &str| schemas.versions(one, false).next().is_some();
                json(&self.page(
                    subjects.filter(|one| if is_live(one) { !only_deleted } else { deleted }),
                ))
            }
            ["subjects", subject, "versions"] if self.flag("deletedAsNegative") => {
                self.check(Describe, subject)?;
                version(schemas, subject, "latest", true)?;
                let all = schemas.versions(subject, true).map(|(number, value)| {
                    let number = number.cast_signed();
                    if value.is_deleted { -number } else { number }
                });
                json(&self.page(all))
            }
            ["subjects", subject, "versions"] => {
                self.check(Describe, subject)?;
                version(schemas, subject, "latest", deleted)?;
                let all = schemas
                    .versions(subject, deleted)
                    .filter(|one| one.1.is_deleted || !only_deleted);
                json(&self.page(all.map(|one| one.0)))
            }
            ["subjects", subject, "versions", named, "referencedby"] => {
                self.check(Describe, subject)?;
                let ids = schemas.referrers(subject, version(schemas, subject, named, true)?.0);
                json(&self.page(ids.filter(|id| uses(*id).next().is_some())))
            }
            ["schemas", "ids", id, "subjects"] => {
                let all = uses(self.id(schemas, "ids", id)?.0).map(|one| one.0);
                json(&self.page(all.collect::<BTreeSet<_>>().into_iter()))
            }
            ["schemas", "ids", id, "versions"] => {
                let all = uses(self.id(schemas, "ids", id)?.0);
                json(&self.page(all.map(|one| json!({ "subject": one.0, "version": one.1 }))))
            }
            ["highwater", "state"] => json(&self.state(schemas)?),
            _ => return Err(no_route()),
        })
    }

    /// The cluster's id as Kafka's clients see it, and the name that Confluent's registry has by default.
    fn cluster_ids(&self) -> Value {
        let id = kafka_cluster_id(self.shared.cluster.cluster_id);
        let clusters = json!({ "kafka-cluster": id, "schema-registry-cluster": "schema-registry" });
        json!({ "id": "", "scope": { "path": [], "clusters": clusters } })
    }

    fn page<T>(&self, all: impl Iterator<Item = T>) -> Vec<T> {
        let number = |name| self.query.get(name)?.parse().ok();
        let rest = all.skip(number("offset").unwrap_or(0));
        rest.take(number("limit").unwrap_or(usize::MAX)).collect()
    }

    fn entries<'a>(
        &self,
        schemas: &Schemas,
        subjects: impl Iterator<Item = &'a str>,
    ) -> Result<Vec<Entry>, Failure> {
        let all = subjects.flat_map(|subject| {
            let versions = || schemas.versions(subject, self.flag("deleted"));
            let older = if self.flag("latestOnly") {
                versions().skip(1).count()
            } else {
                0
            };
            versions().skip(older).map(move |one| (subject, one))
        });
        let page = self.page(all);
        let stored = page.iter().filter_map(|one| schemas.schema(one.1.1.id));
        if stored.map(|one| size(one)).sum::<usize>() > LIST_BYTES_MAX {
            return Err(Failure::new(
                42205,
                "the list has more than 8 MiB: use offset and limit",
            ));
        }
        page.iter()
            .map(|one| entry(schemas, one.0, one.1))
            .collect()
    }

    fn state(&self, schemas: &Schemas) -> Result<State, Failure> {
        self.check(Describe, "")?;
        let revision = self
            .shard
            .map(|shard| format!("{}.{}", shard.epoch(), schemas.revision()));
        let settings = schemas.settings().iter().filter(|one| self.may_read(one.0));
        let settings = settings.map(|(subject, own)| {
            let (level, mode) = (own.level.map(Level::name), own.mode.map(Mode::name));
            (
                subject.clone(),
                level.map(String::from),
                mode.map(String::from),
            )
        });
        let mut normalize = schemas.normalize().clone();
        normalize.retain(|subject, _| self.may_read(subject));
        let next_id = self.shared.cluster.metadata.image().schema_id_next();
        Ok(State {
            revision: revision.unwrap_or_default(),
            next_id: next_id.max(schemas.id_after_last()),
            settings: settings.collect(),
            normalize,
        })
    }
}
