//! Copies as much of a running registry as the target takes: for imports and mirrors.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::messages::Acl;
use highwater_protocol::schema_record::{SCHEMA_ID_MAX, SCHEMA_IDS_SKIPPED};
use serde::Serialize;
use serde_json::Value;

use super::left_behind::{Item, LeftBehind, concerns_one_item, is_blank, unsupported};
use super::reading::{Reading, read};
use super::settings::{self, Kind};
use super::{Dump, Key, import, key, raise_to, referenced};
use crate::rest::{Api, Entry, Failure, State, escape};

/// How [`copy`] works.
pub struct CopyOptions<'a> {
    /// Whether the user wants a subject left out.
    pub is_skipped: &'a (dyn Fn(&str) -> bool + Sync),
    /// Checks, and writes nothing.
    pub is_dry_run: bool,
    /// The source of a mirror goes on giving out ids, so the target skips some. It is often made read-only for the move, and
    /// its successor must not be, so modes are not copied.
    pub is_mirror: bool,
}

impl std::fmt::Debug for CopyOptions<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("CopyOptions")
            .finish_non_exhaustive()
    }
}

/// What [`copy`] has done, or would do.
#[derive(Debug, Default, Serialize)]
pub struct Copied {
    /// Versions that the target lacked.
    pub added: usize,
    /// Versions that it had.
    pub present: usize,
    /// The subjects that the user has left out.
    pub skipped: BTreeSet<String>,
    /// Everything else that is not copied.
    pub left_behind: Vec<LeftBehind>,
    /// The source's modes were not read. A foreign registry is often made read-only for the move, and its successor must not be.
    #[serde(skip)]
    pub lacks_modes: bool,
}

/// Copies what has changed since `done`, and updates that. A version that cannot be copied holds back only those that refer to
/// it, and the next call tries it again. An error means that one of the registries cannot be used at all.
pub async fn copy(
    source: &impl Api,
    target: &impl Api,
    options: &CopyOptions<'_>,
    done: &mut Dump,
) -> Result<Copied, Failure> {
    let Reading {
        mut dump,
        left_behind,
        ids,
    } = read(source, done).await?;
    let mut copier = Copier {
        target,
        options,
        copied: Copied::default(),
        absent: BTreeSet::new(),
    };
    copier.copied.lacks_modes = dump.state.revision.is_empty();
    let hidden = hidden_subjects(source).await;
    for left in left_behind.into_iter().chain(hidden) {
        if !copier.skips(&left.subject) {
            copier.copied.left_behind.push(left);
        }
    }
    if dump == *done {
        return Ok(copier.copied);
    }
    copier.reserve(&ids, dump.state.next_id).await?;
    dump.versions = copier.copy_versions(dump.versions, &done.versions).await?;
    copier.copy_settings(&dump.state).await?;
    if !copier.copied.left_behind.is_empty() {
        // With its state, the source would pass for unchanged next time.
        dump.state = State::default();
    }
    *done = dump;
    Ok(copier.copied)
}

/// The subjects that the list has left out, if the login may not read every one.
async fn hidden_subjects(source: &impl Api) -> Option<LeftBehind> {
    let name = Acl::ANY_ENDING;
    let target = format!("/subjects/{}/versions", escape(name));
    let error = source.get::<Value>(&target).await.err()?;
    let why = format!(
        "the login may not read every subject; --skip-subject '{name}' leaves the hidden ones out"
    );
    let cause = Failure::new(error.error_code, why);
    (error.status() == 403).then(|| LeftBehind::new(name, Item::Subject, cause))
}

struct Copier<'a, A> {
    target: &'a A,
    options: &'a CopyOptions<'a>,
    copied: Copied,
    /// The versions that are skipped or left behind. In the target, their numbers may mean other schemas.
    absent: BTreeSet<Key>,
}

impl<A: Api> Copier<'_, A> {
    /// Whether a subject is left out, which is then noted. No pattern matches the defaults.
    fn skips(&mut self, subject: &str) -> bool {
        let is_skipped = !subject.is_empty() && (self.options.is_skipped)(subject);
        if is_skipped {
            self.copied.skipped.insert(subject.to_owned());
        }
        is_skipped
    }

    /// Notes a failure, or returns it if the copy cannot go on.
    fn leave(&mut self, left: LeftBehind) -> Result<(), Failure> {
        if !concerns_one_item(&left.cause) {
            return Err(left.failure());
        }
        self.copied.left_behind.push(left);
        Ok(())
    }

    /// Keeps the target from giving out the source's ids. Records also carry those of the versions that are not copied.
    async fn reserve(&self, ids: &BTreeSet<i32>, next_id: u32) -> Result<(), Failure> {
        if self.options.is_dry_run {
            return Ok(());
        }
        let margin = if self.options.is_mirror {
            SCHEMA_IDS_SKIPPED
        } else {
            0
        };
        // The target refuses a higher counter. That must fail the versions with such ids, and not the whole copy.
        let limit = SCHEMA_ID_MAX - SCHEMA_IDS_SKIPPED - margin;
        let highest = ids
            .iter()
            .map(|id| id.unsigned_abs())
            .filter(|id| *id < limit)
            .max();
        let next_id = next_id.max(highest.unwrap_or(0) + 1);
        raise_to(self.target, next_id.saturating_add(margin)).await
    }

    /// Returns the versions that need no further attempt.
    async fn copy_versions(
        &mut self,
        versions: Vec<Entry>,
        done: &[Entry],
    ) -> Result<Vec<Entry>, Failure> {
        let done: BTreeMap<Key, &Entry> = done.iter().map(|entry| (key(entry), entry)).collect();
        let mut settled = Vec::new();
        for entry in versions {
            let (subject, version) = key(&entry);
            if self.skips(&subject) {
                self.absent.insert((subject, version));
            } else if done.get(&key(&entry)) != Some(&&entry) {
                if let Err(cause) = self.copy_version(&entry).await {
                    self.leave(LeftBehind::new(&subject, Item::Version { version }, cause))?;
                    self.absent.insert((subject, version));
                    continue;
                }
                if !is_blank(&entry.metadata) {
                    self.leave(LeftBehind::new(
                        &subject,
                        Item::Metadata { version },
                        unsupported("metadata"),
                    ))?;
                }
            }
            settled.push(entry);
        }
        Ok(settled)
    }

    async fn copy_version(&mut self, entry: &Entry) -> Result<(), Failure> {
        // Without its rules, a serializer would write in plain text the fields that they encrypt.
        if !is_blank(&entry.rule_set) {
            return Err(unsupported(
                "rule sets, and without its rules a field could stay unencrypted",
            ));
        }
        let absent = referenced(entry)
            .into_iter()
            .find(|to| self.absent.contains(to));
        if let Some((subject, version)) = absent {
            let why = format!("it refers to version {version} of {subject}, which is not copied");
            return Err(Failure::new(422, why));
        }
        let plain = Entry {
            metadata: Value::Null,
            ..entry.clone()
        };
        let is_present = import(self.target, &plain, true).await?.version.is_some();
        if !self.options.is_dry_run {
            import(self.target, &plain, false).await?;
        }
        match is_present {
            true => self.copied.present += 1,
            false => self.copied.added += 1,
        }
        Ok(())
    }

    async fn copy_settings(&mut self, source: &State) -> Result<(), Failure> {
        for setting in settings::missing(self.target, source).await? {
            if self.skips(&setting.subject)
                || (self.options.is_mirror && setting.kind == Kind::Mode)
            {
                continue;
            }
            if let Err(left) = setting.put(self.target, self.options.is_dry_run).await {
                self.leave(left)?;
            }
        }
        Ok(())
    }
}
