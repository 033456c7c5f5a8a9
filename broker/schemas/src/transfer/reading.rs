//! Reads a registry that may change meanwhile, and notes what a [`Dump`] cannot hold.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join_all, try_join_all};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::left_behind::{Item, LeftBehind, concerns_one_item, is_blank, unsupported};
use super::{Dump, Key, key, referenced};
use crate::rest::{Api, Entry, Failure, STATE, State, escape};

/// How the name of a subject begins if it is in a context.
const CONTEXT_PREFIX: &str = ":.";

/// Requests that are in flight to Highwater's registry. Others may limit the rate, and a refusal ends the copy, so they get one.
const AT_ONCE: usize = 16;

#[derive(Default)]
pub(super) struct Reading {
    pub(super) dump: Dump,
    pub(super) left_behind: Vec<LeftBehind>,
    /// The ids of all versions that were read, also of those that are left behind.
    pub(super) ids: BTreeSet<i32>,
}

/// A step of the walk that puts each version after those that it refers to.
enum Step {
    Fetch(Key),
    /// The references of this version have been walked.
    Finish(Key, Box<Entry>),
}

/// Reads all that the login may see. The texts of known versions come from `earlier`.
pub(super) async fn read(api: &impl Api, earlier: &Dump) -> Result<Reading, Failure> {
    let state: State = match api.get(STATE).await {
        Err(failure) if failure.status() < 500 => State::default(),
        state => state?,
    };
    let mut reading = Reading::default();
    if !state.revision.is_empty() && state == earlier.state {
        reading.dump = earlier.clone();
        return Ok(reading);
    }
    let at_once = if state.revision.is_empty() {
        1
    } else {
        AT_ONCE
    };
    let listed = reading.list_versions(api, at_once).await?;
    reading
        .read_versions(api, &listed, &earlier.versions, at_once)
        .await?;
    if state == State::default() {
        let mut subjects = BTreeSet::from([String::new()]);
        subjects.extend(
            reading
                .dump
                .versions
                .iter()
                .filter_map(|entry| entry.subject.clone()),
        );
        for subject in subjects {
            reading.read_config(api, &subject).await?;
        }
        reading.note_contexts(api).await?;
    } else {
        reading.dump.state = state;
    }
    Ok(reading)
}

fn path_of((subject, version): &Key) -> String {
    format!(
        "/subjects/{}/versions/{version}?deleted=true",
        escape(subject)
    )
}

impl Reading {
    fn leave(&mut self, subject: &str, item: Item, cause: Failure) {
        self.left_behind.push(LeftBehind::new(subject, item, cause));
    }

    /// Gets an item. `None` if it does not exist, or if the registry withholds it, which is noted.
    async fn find<T: DeserializeOwned>(
        &mut self,
        api: &impl Api,
        target: &str,
        subject: &str,
        item: Item,
    ) -> Result<Option<T>, Failure> {
        match api.get::<T>(target).await {
            Err(failure) if failure.status() == 404 => Ok(None),
            Err(failure) if concerns_one_item(&failure) => {
                self.leave(subject, item, failure);
                Ok(None)
            }
            response => response.map(Some),
        }
    }

    async fn find_version(&mut self, api: &impl Api, at: &Key) -> Result<Option<Entry>, Failure> {
        let (subject, version) = at;
        self.find(
            api,
            &path_of(at),
            subject,
            Item::Version { version: *version },
        )
        .await
    }

    /// All versions, and whether each is soft-deleted.
    async fn list_versions(
        &mut self,
        api: &impl Api,
        at_once: usize,
    ) -> Result<BTreeMap<Key, bool>, Failure> {
        let mut listed = BTreeMap::new();
        let mut subjects: Vec<String> = api.get("/subjects?deleted=true").await?;
        for subject in subjects.extract_if(.., |one| one.starts_with(CONTEXT_PREFIX)) {
            self.leave(&subject, Item::Subject, unsupported("contexts"));
        }
        for some in subjects.chunks(at_once) {
            let asking = Vec::from_iter(some.iter().map(|subject| versions_of(api, subject)));
            let responses = join_all(asking).await;
            for (subject, response) in some.iter().zip(responses) {
                match response {
                    Ok(versions) => listed.extend(versions),
                    Err(failure) if concerns_one_item(&failure) => {
                        self.leave(subject, Item::Subject, failure);
                    }
                    Err(failure) => return Err(failure),
                }
            }
        }
        Ok(listed)
    }

    /// The lists are no snapshot, so references are followed even to versions that are not `listed`.
    async fn read_versions(
        &mut self,
        api: &impl Api,
        listed: &BTreeMap<Key, bool>,
        known: &[Entry],
        at_once: usize,
    ) -> Result<(), Failure> {
        let mut known = BTreeMap::from_iter(known.iter().map(|entry| (key(entry), entry.clone())));
        let mut ahead = Vec::from_iter(listed.keys().cloned());
        ahead.retain(|at| at_once > 1 && !known.contains_key(at));
        for some in ahead.chunks(at_once) {
            let paths = Vec::from_iter(some.iter().map(path_of));
            let asking = Vec::from_iter(paths.iter().map(|path| api.get::<Entry>(path)));
            // The walk asks again, and judges the failure.
            let Ok(entries) = try_join_all(asking).await else {
                break;
            };
            known.extend(some.iter().cloned().zip(entries));
        }
        let mut steps: Vec<Step> = listed.keys().rev().cloned().map(Step::Fetch).collect();
        let mut seen = BTreeSet::<Key>::new();
        let mut finished = BTreeSet::<Key>::new();
        while let Some(step) = steps.pop() {
            match step {
                Step::Fetch(at) => {
                    let (subject, _) = &at;
                    if subject.starts_with(CONTEXT_PREFIX) || !seen.insert(at.clone()) {
                        continue;
                    }
                    let entry = match known.remove(&at) {
                        Some(entry) => Some(entry),
                        None => self.find_version(api, &at).await?,
                    };
                    let Some(entry) = entry else { continue };
                    self.ids.extend(entry.id);
                    let references = referenced(&entry);
                    steps.push(Step::Finish(at, Box::new(entry)));
                    steps.extend(references.into_iter().map(Step::Fetch));
                }
                Step::Finish(at, mut entry) => {
                    let missing = referenced(&entry)
                        .into_iter()
                        .find(|to| !finished.contains(to));
                    if let Some(missing) = missing {
                        self.note_broken_reference(api, &at, &missing).await?;
                    } else {
                        entry.deleted = listed.get(&at).copied().or(entry.deleted);
                        self.dump.versions.push(*entry);
                        finished.insert(at);
                    }
                }
            }
        }
        Ok(())
    }

    async fn note_broken_reference(
        &mut self,
        api: &impl Api,
        from: &Key,
        to: &Key,
    ) -> Result<(), Failure> {
        // If both were deleted while the registry was read, nothing is lost.
        if self.find_version(api, from).await?.is_some() {
            let (subject, version) = to;
            let why = format!(
                "a reference of it, version {version} of {subject}, is gone or cannot be copied"
            );
            let (subject, version) = from;
            self.leave(
                subject,
                Item::Version { version: *version },
                Failure::new(422, why),
            );
        }
        Ok(())
    }

    /// Reads the settings of a subject through Confluent's API. The empty subject has the defaults.
    async fn read_config(&mut self, api: &impl Api, subject: &str) -> Result<(), Failure> {
        let target = format!("/config/{}", escape(subject));
        let config: Option<Map<String, Value>> = self
            .find(api, target.trim_end_matches('/'), subject, Item::Config)
            .await?;
        let mut level = None;
        for (name, value) in config.unwrap_or_default() {
            match (name.as_str(), value) {
                ("compatibilityLevel", Value::String(own)) => level = Some(own),
                ("normalize", Value::Bool(normalize)) => {
                    self.dump
                        .state
                        .normalize
                        .insert(subject.to_owned(), normalize);
                }
                (_, value) if is_blank(&value) => {}
                ("defaultRuleSet" | "overrideRuleSet", _) => {
                    self.leave(subject, Item::Setting { name }, unsupported("rule sets"));
                }
                _ => self.leave(subject, Item::Setting { name }, unsupported("it")),
            }
        }
        self.dump
            .state
            .settings
            .push((subject.to_owned(), level, None));
        Ok(())
    }

    /// Notes the contexts of which the list of subjects has shown nothing.
    async fn note_contexts(&mut self, api: &impl Api) -> Result<(), Failure> {
        let contexts: Vec<String> = match api.get("/contexts").await {
            // Not every registry has this route, or opens it to every login.
            Err(failure) if matches!(failure.status(), 400..=422 | 501) => Vec::new(),
            contexts => contexts?,
        };
        for context in contexts {
            let name = context.trim_matches(':').trim_start_matches('.');
            let prefix = format!("{CONTEXT_PREFIX}{name}:");
            let is_noted = self
                .left_behind
                .iter()
                .any(|left| left.subject.starts_with(&prefix));
            if !name.is_empty() && !is_noted {
                self.leave(&prefix, Item::Context, unsupported("contexts"));
            }
        }
        Ok(())
    }
}

/// The versions of one subject, and whether each is soft-deleted.
async fn versions_of(api: &impl Api, subject: &str) -> Result<BTreeMap<Key, bool>, Failure> {
    let mut listed = BTreeMap::new();
    // Live ones last, so that a version which arrives in between does not look deleted.
    for with_deleted in [true, false] {
        let target = format!(
            "/subjects/{}/versions?deleted={with_deleted}",
            escape(subject)
        );
        let versions: Vec<i32> = match api.get(&target).await {
            Err(failure) if failure.status() == 404 => Vec::new(),
            versions => versions?,
        };
        for version in versions {
            listed.insert((subject.to_owned(), version), with_deleted);
        }
    }
    Ok(listed)
}
