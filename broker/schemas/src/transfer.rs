//! Copies a registry through its API, with the same ids: for imports, mirrors, backups and recovery.
//!
//! [`dump`], [`load`] and [`restore`] take everything or fail. [`copy`] takes what it can, and names the rest.
//!
//! # The format of a copy
//!
//! A backup has a [`Dump`] in the field `schemas` of its manifest, from format 3 on. The tier's store has it as the `bytes` of an
//! envelope. Both use this JSON:
//!
//! ```text
//! {"state": {"revision": "0.2", "nextId": 101, "settings": [["orders-value", "FULL", null]]},
//!  "versions": [{"subject": "orders-value", "version": 1, "id": 1, "guid": "01234567-89ab-cdef-0123-456789abcdef",
//!                "schemaType": "AVRO", "schema": "\"int\"", "deleted": false}]}
//! ```
//!
//! Each entry of `settings` is a subject, its level and its mode, and the empty subject has the defaults. Each version comes after
//! those that its `references` name. If any subject has the setting `normalize`, `state` also has a field such as `"normalize":
//! {"orders-value": true}`.

mod copying;
pub mod input;
mod left_behind;
mod reading;
mod settings;

use highwater_protocol::schema_record::{SCHEMA_ID_MAX, SCHEMA_IDS_SKIPPED};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

pub use self::copying::{Copied, CopyOptions, copy};
pub use self::left_behind::{Item, LeftBehind};
use crate::rest::{Api, Entry, Failure, STATE, State, escape};

/// A subject and the number of one of its versions.
pub type Key = (String, i32);

/// The content of a registry. Backups and tiered storage keep it as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dump {
    /// From before the versions were read. Other registries than Highwater's yield only levels and `normalize`.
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
pub fn key(entry: &Entry) -> Key {
    let subject = entry.subject.clone().unwrap_or_default();
    (subject, entry.version.unwrap_or_default())
}

/// The versions that an entry refers to.
fn referenced(entry: &Entry) -> Vec<Key> {
    let references = entry.references.iter().flatten();
    references
        .map(|to| (to.subject.clone(), to.version))
        .collect()
}

/// Reads all that the login may see of a registry.
pub async fn dump(api: &impl Api) -> Result<Dump, Failure> {
    refresh(api, &Dump::default()).await
}

/// Like [`dump`], but takes the texts of known versions from `earlier`.
pub async fn refresh(api: &impl Api, earlier: &Dump) -> Result<Dump, Failure> {
    let reading = reading::read(api, earlier).await?;
    match reading.left_behind.first() {
        Some(left) => Err(left.failure()),
        None => Ok(reading.dump),
    }
}

/// Checks or writes one version. The response to a check has a number only if the target has the version.
async fn import(api: &impl Api, entry: &Entry, is_dry_run: bool) -> Result<Entry, Failure> {
    let (subject, _) = key(entry);
    let target = format!(
        "/subjects/{}/versions?import=true&dryRun={is_dry_run}",
        escape(&subject)
    );
    api.call("POST", &target, json!(entry)).await
}

/// The failure to import a version, with a message that names it.
fn failure_of(entry: &Entry, cause: Failure) -> Failure {
    let (subject, version) = key(entry);
    LeftBehind::new(&subject, Item::Version { version }, cause).failure()
}

/// Adds a dump to Highwater's registry, which keeps its own settings. Nothing is written until all
/// has been checked. After an interruption it can be repeated.
pub async fn load(api: &impl Api, dump: &Dump, is_dry_run: bool) -> Result<Loaded, Failure> {
    let mut loaded = Loaded::default();
    for entry in &dump.versions {
        let checked = import(api, entry, true).await;
        match checked.map_err(|cause| failure_of(entry, cause))?.version {
            Some(_) => loaded.present += 1,
            None => loaded.added += 1,
        }
    }
    let settings = settings::missing(api, &dump.state).await?;
    for setting in &settings {
        setting
            .put(api, true)
            .await
            .map_err(|left| left.failure())?;
    }
    if !is_dry_run {
        // Only writing `normalize` shows whether the cluster can store it.
        let (early, late): (Vec<_>, Vec<_>) = settings
            .into_iter()
            .partition(|setting| setting.kind == settings::Kind::Normalize);
        for setting in &early {
            setting
                .put(api, false)
                .await
                .map_err(|left| left.failure())?;
        }
        // Before the versions, so that no producer is given an id that is yet to be imported.
        raise(api, dump, 0).await?;
        for entry in &dump.versions {
            import(api, entry, false)
                .await
                .map_err(|cause| failure_of(entry, cause))?;
        }
        for setting in &late {
            setting
                .put(api, false)
                .await
                .map_err(|left| left.failure())?;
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
async fn raise(api: &impl Api, dump: &Dump, skipped: u32) -> Result<(), Failure> {
    let highest = dump.versions.iter().filter_map(|entry| entry.id).max();
    let next = (highest.unwrap_or(0).unsigned_abs() + 1).max(dump.state.next_id);
    raise_to(api, next.saturating_add(skipped)).await
}

async fn raise_to(api: &impl Api, next_id: u32) -> Result<(), Failure> {
    let body = json!({"nextId": next_id.min(SCHEMA_ID_MAX)});
    api.call::<IgnoredAny>("PUT", STATE, body).await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use bytes::Bytes;
    use serde_json::Value;

    use super::*;

    struct Responding(&'static str);

    impl Api for Responding {
        async fn send(&self, _: &str, _: &str, _: Bytes) -> Result<(u16, Bytes), Failure> {
            Ok((200, Bytes::from(self.0)))
        }
    }

    #[test]
    fn a_subject_with_the_name_of_the_reserved_json_key_leaves_the_state_readable() {
        let api = Responding(r#"{"normalize": {"$serde_json::private::RawValue": true}}"#);
        let asking = pin!(api.get::<State>(STATE));
        let response = asking.poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(response, Poll::Ready(Ok(state)) if state.normalize.len() == 1));
    }

    #[test]
    fn a_dump_may_have_the_reserved_json_key_only_as_a_name() {
        let key = "$serde_json::private::RawValue";
        let text = |version: Value| {
            json!({"state": {"normalize": {key: true}}, "versions": [version]}).to_string()
        };
        let read = |text: &str| serde_json::from_str::<Dump>(text);
        for field in ["metadata", "ruleSet"] {
            let plain = text(json!({field: [{key: "1"}]}));
            for spelling in [plain.replace('$', "\\u0024"), plain] {
                // The manifest also allows versions of serde_json that do not refuse this themselves.
                let error = read(&spelling).unwrap_err().to_string();
                let causes = ["nesting of RawValue", "reserved key"];
                assert!(causes.iter().any(|one| error.contains(one)), "{error}");
            }
        }
        let dump = read(&text(json!({"metadata": {"a": 1}, "ruleSet": null}))).unwrap();
        assert_eq!(dump.versions[0].metadata, json!({"a": 1}));
    }
}
