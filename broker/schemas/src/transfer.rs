//! Copies a registry through its API, with the same ids: for imports, mirrors, backups and recovery.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::schema_record::{SCHEMA_ID_MAX, SCHEMA_IDS_SKIPPED};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::rest::{Api, Entry, Failure, STATE, State, escape};
use crate::{Level, Mode};

/// The content of a registry. Backups and tiered storage keep it as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dump {
    /// From before the versions were read. Other registries than Highwater's yield only levels.
    pub state: State,
    /// The versions of all subjects, each after those that it refers to.
    pub versions: Vec<Entry>,
}

/// What [`load`] has done, or would do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Loaded {
    /// Versions that the target lacked.
    pub added: usize,
    /// Versions that it had.
    pub present: usize,
}

/// The subject and the version of an entry.
pub fn key(entry: &Entry) -> (String, i32) {
    let subject = entry.subject.clone().unwrap_or_default();
    (subject, entry.version.unwrap_or_default())
}

async fn find<T: DeserializeOwned>(api: &impl Api, target: &str) -> Result<Option<T>, Failure> {
    match api.get(target).await {
        Err(failure) if failure.status() == 404 => Ok(None),
        answer => answer.map(Some),
    }
}

/// Reads all that the login may see of a registry.
pub async fn dump(api: &impl Api) -> Result<Dump, Failure> {
    refresh(api, &Dump::default()).await
}

/// Like [`dump`], but takes the texts of known versions from `earlier`.
pub async fn refresh(api: &impl Api, earlier: &Dump) -> Result<Dump, Failure> {
    let mut state: State = match api.get(STATE).await {
        Err(failure) if failure.status() < 500 => State::default(),
        state => state?,
    };
    if !state.revision.is_empty() && state == earlier.state {
        return Ok(earlier.clone());
    }
    let versions = read_versions(api, &earlier.versions).await?;
    if state == State::default() {
        let subjects = versions.iter().map(|entry| key(entry).0);
        for subject in BTreeSet::from_iter(subjects.chain([String::new()])) {
            let target = format!("/config/{}", escape(&subject));
            let config: Value = find::<Value>(api, target.trim_end_matches('/'))
                .await?
                .into();
            if !config["defaultRuleSet"].is_null() || !config["overrideRuleSet"].is_null() {
                let why = format!("{target} has a rule set, which Highwater does not support");
                return Err(Failure::new(422, why));
            }
            let level = config["compatibilityLevel"].as_str().map(String::from);
            state.settings.push((subject, level, None));
        }
    }
    Ok(Dump { state, versions })
}

async fn read_versions(api: &impl Api, known: &[Entry]) -> Result<Vec<Entry>, Failure> {
    let known = BTreeMap::from_iter(known.iter().map(|one| (key(one), one)));
    let mut deleted = BTreeMap::new();
    for subject in api.get::<Vec<String>>("/subjects?deleted=true").await? {
        // Live ones last, so that a version which arrives in between does not look deleted.
        for mark in [true, false] {
            let target = format!("/subjects/{}/versions?deleted={mark}", escape(&subject));
            let all: Vec<i32> = find(api, &target).await?.unwrap_or_default();
            deleted.extend(all.iter().map(|one| ((subject.clone(), *one), mark)));
        }
    }
    // The lists are no snapshot, so references are followed. An entry waits below its own in `open`.
    let mut open = Vec::from_iter(deleted.keys().rev().map(|at| (at.clone(), None)));
    let (mut seen, mut done, mut versions) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    while let Some((at, waiting)) = open.pop() {
        let target = format!("/subjects/{}/versions/{}?deleted=true", escape(&at.0), at.1);
        let is_second_visit = waiting.is_some();
        let entry = match waiting.or_else(|| known.get(&at).copied().cloned()) {
            _ if !is_second_visit && !seen.insert(at.clone()) => None,
            None => find(api, &target).await?,
            entry => entry,
        };
        let Some(mut entry) = entry else { continue };
        let named = entry.references.clone().into_iter().flatten();
        let mut named = named.map(|to| ((to.subject, to.version), None));
        if !is_second_visit {
            open.extend([(at, Some(entry))].into_iter().chain(named));
        } else if named.all(|(to, _)| done.contains(&to)) {
            entry.deleted = deleted.get(&at).copied().or(entry.deleted);
            versions.push(entry);
            done.insert(at);
        } else if find::<Entry>(api, &target).await?.is_some() {
            let why = format!("a reference of version {} of {:?} is gone", at.1, at.0);
            return Err(Failure::new(422, why + "; delete that version permanently"));
        }
    }
    Ok(versions)
}

/// Checks or writes one version.
pub async fn import(api: &impl Api, entry: &Entry, is_dry: bool) -> Result<Entry, Failure> {
    let subject = escape(&key(entry).0);
    let target = format!("/subjects/{subject}/versions?import=true&dryRun={is_dry}");
    let place = format!("version {} of {subject}", key(entry).1);
    let answer = api.call("POST", &target, json!(entry)).await;
    answer.map_err(|why| Failure::new(why.error_code, format!("{place}: {why}")))
}

/// Adds a dump to Highwater's registry, which keeps its own settings. Nothing is written until all
/// has been checked. After an interruption it can be repeated.
pub async fn load(api: &impl Api, dump: &Dump, is_dry_run: bool) -> Result<Loaded, Failure> {
    let (mut loaded, mut puts) = (Loaded::default(), Vec::new());
    for entry in &dump.versions {
        match import(api, entry, true).await?.version {
            Some(_) => loaded.present += 1,
            None => loaded.added += 1,
        }
    }
    let own = api.get::<State>(STATE).await?.settings;
    for (subject, level, mode) in &dump.state.settings {
        let own = own.iter().find(|own| own.0 == *subject);
        let invalid = |why| Failure::new(422, format!("a setting of {subject:?}: {why}"));
        if let (Some(level), None | Some((_, None, _))) = (level, own) {
            let level = level.parse::<Level>().map_err(invalid)?.name();
            puts.push(("config", subject, json!({"compatibility": level})));
        }
        if let (Some(mode), None | Some((_, _, None))) = (mode, own) {
            let body = json!({"mode": mode.parse::<Mode>().map_err(invalid)?.name()});
            puts.push(("mode", subject, body));
        }
    }
    if !is_dry_run {
        // First, so that no producer is given an id that is yet to be imported.
        raise(api, dump, 0).await?;
        for entry in &dump.versions {
            import(api, entry, false).await?;
        }
        for (name, subject, body) in puts {
            let target = format!("/{name}/{}?force=true", escape(subject));
            api.call::<Value>("PUT", &target, body).await?;
        }
    }
    Ok(loaded)
}

/// Like [`load`], but first skips the ids that the source may have given out after the dump.
pub async fn restore(api: &impl Api, dump: &Dump) -> Result<Loaded, Failure> {
    raise(api, dump, SCHEMA_IDS_SKIPPED).await?;
    load(api, dump, false).await
}

/// Raises the counter to that of the dump, plus `skipped`.
pub async fn raise(api: &impl Api, dump: &Dump, skipped: u32) -> Result<(), Failure> {
    let highest = dump.versions.iter().filter_map(|entry| entry.id).max();
    let next = (highest.unwrap_or(0).unsigned_abs() + 1).max(dump.state.next_id);
    let body = json!({"nextId": next.saturating_add(skipped).min(SCHEMA_ID_MAX)});
    api.call::<Value>("PUT", STATE, body).await.map(drop)
}
