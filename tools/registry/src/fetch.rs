//! Fetches a schema with all the schemas that it refers to.

use std::collections::BTreeSet;
use std::fmt::Display;

use highwater_schemas::rest::{Api as _, Entry, Failure, Reference, escape};
use highwater_schemas::{REFERENCES_BYTES_MAX, REFERENCES_MAX, Schema};

use crate::Registry;

/// The API's code for a schema that cannot be used.
pub(crate) const INVALID_SCHEMA: u32 = 42201;

/// A schema from a registry.
#[derive(Debug)]
pub struct Fetched {
    /// The registry's response.
    pub entry: Entry,
    /// Its schema, parsed with its references.
    pub schema: Schema,
}

/// A schema, and the name by which another one refers to it.
struct Dependency {
    name: String,
    entry: Entry,
}

/// The path of a subject's version.
pub fn version_path(subject: &str, version: impl Display) -> String {
    format!("/subjects/{}/versions/{version}", escape(subject))
}

impl Registry {
    /// The schema at `target`, which is the path of an id, a GUID or a version.
    pub async fn schema(&self, target: &str) -> Result<Fetched, Failure> {
        let entry: Entry = self.get(target).await?;
        let dependencies = self.dependencies(target, &entry).await?;
        let references: Vec<_> = dependencies
            .iter()
            .map(|dependency| (dependency.name.as_str(), dependency.entry.schema.as_str()))
            .collect();
        let schema = Schema::parse(entry.kind()?, &entry.schema, &references)
            .map_err(|reason| unusable(target, reason))?;
        Ok(Fetched { entry, schema })
    }

    /// All that `root` refers to, directly or not. The walk is depth first, so each schema follows those that it names.
    async fn dependencies(&self, target: &str, root: &Entry) -> Result<Vec<Dependency>, Failure> {
        // The schemas between the root and the present one, whose references are not all fetched yet.
        let mut path: Vec<Dependency> = Vec::new();
        let mut finished = Vec::new();
        // Each name is fetched once, which also ends a cycle.
        let mut names = BTreeSet::<String>::new();
        let mut bytes = 0;
        loop {
            let present = path.last().map_or(root, |dependency| &dependency.entry);
            let next = references(present)
                .iter()
                .find(|reference| !names.contains(&reference.name));
            let Some(next) = next else {
                match path.pop() {
                    Some(dependency) => finished.push(dependency),
                    None => return Ok(finished),
                }
                continue;
            };
            // Of two references with one name, that of the root wins, as in the broker.
            let of_root = references(root).iter().find(|own| own.name == next.name);
            let next = of_root.unwrap_or(next).clone();
            let version = version_path(&next.subject, next.version);
            let entry: Entry = self.get(&format!("{version}?deleted=true")).await?;
            names.insert(next.name.clone());
            bytes += entry.schema.len();
            if names.len() > REFERENCES_MAX || bytes > REFERENCES_BYTES_MAX {
                return Err(unusable(
                    target,
                    "it refers to over 100 schemas, or over 8 MiB",
                ));
            }
            path.push(Dependency {
                name: next.name,
                entry,
            });
        }
    }
}

fn references(entry: &Entry) -> &[Reference] {
    entry.references.as_deref().unwrap_or_default()
}

fn unusable(target: &str, reason: impl Display) -> Failure {
    Failure::new(INVALID_SCHEMA, format!("{target}: {reason}"))
}
