//! The registry's routes, their rights, and the changes of settings.

use std::collections::HashMap;

use highwater_coordination::schemas::{Change, Done, Schemas};
use highwater_protocol::messages::AclOperation::{self, Alter, AlterConfigs, Delete, Describe};
use highwater_protocol::messages::{CallRegistryRequest, CallRegistryResponse, ResourceKind};
use highwater_protocol::schema_record::{Level, Mode};
use highwater_replica::shard::Shard;
use highwater_schemas::json_memory;
use highwater_schemas::rest::{Failure, State, unescape};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::{API, failure, json, reads, unavailable};
use crate::access::{CLUSTER, Resource, Rights};
use crate::auth::caller::Origin;
use crate::shared::Shared;

/// What the machine is asked, and how its reply becomes the response.
pub(super) struct Plan {
    pub(super) change: Change,
    pub(super) respond: Box<dyn FnOnce(Done) -> CallRegistryResponse + Send>,
}

impl Plan {
    pub(super) fn new(
        change: Change,
        respond: impl FnOnce(Done) -> CallRegistryResponse + Send + 'static,
    ) -> Self {
        let respond = Box::new(respond);
        Self { change, respond }
    }

    /// The response of an empty registry, unless the request changes it.
    pub(super) fn without_change(self) -> Option<CallRegistryResponse> {
        let is_dry_run = matches!(&self.change, Change::Register(new) if new.is_dry_run);
        (is_dry_run || matches!(self.change, Change::Confirm))
            .then(|| (self.respond)(Done::Nothing))
    }
}

impl From<CallRegistryResponse> for Plan {
    fn from(response: CallRegistryResponse) -> Self {
        Self::new(Change::Confirm, |_| response)
    }
}

/// A request at the coordinator.
pub(super) struct Asked<'a> {
    pub(super) shared: &'a Shared,
    /// `None` before the first use.
    pub(super) shard: Option<&'a Shard<Schemas>>,
    pub(super) query: HashMap<&'a str, String>,
    rights: Rights<'a>,
    body: &'a [u8],
}

/// `T-key` and `T-value` have the rights of topic T, other subjects those of a topic of their name.
pub(super) fn resource(subject: &str) -> Resource<'_> {
    let topic = subject
        .strip_suffix("-key")
        .or(subject.strip_suffix("-value"));
    match subject {
        "" => CLUSTER,
        _ => (ResourceKind::Topic, topic.unwrap_or(subject)),
    }
}

/// The parts of a target's path, without the default context, and its query.
fn split(target: &str) -> Result<(Vec<String>, &str), Failure> {
    if target.len() > 8192 {
        return Err(Failure::new(414, "the URL has more than 8192 bytes"));
    }
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let parts = path
        .trim_matches('/')
        .split('/')
        .map(|part| Ok(unescape(part)?.trim_start_matches(":.:").to_owned()));
    Ok((parts.collect::<Result<_, Failure>>()?, query))
}

pub(super) fn unsupported(what: &str) -> Failure {
    Failure::new(42205, format!("this registry does not support {what:.100}"))
}

/// Whether a field asks for nothing.
pub(super) fn is_blank(value: &Value) -> bool {
    match value {
        // Confluent repeats the number of a version in its metadata.
        Value::Object(fields) => fields
            .iter()
            .all(|(name, one)| name == "confluent:version" || is_blank(one)),
        Value::Array(items) => items.is_empty(),
        value => value.is_null() || *value == false,
    }
}

fn check_name(subject: &str) -> Result<(), Failure> {
    if subject.starts_with(":.") {
        return Err(unsupported("contexts"));
    }
    if subject.is_empty() || subject.len() > 255 || subject.contains(char::is_control) {
        return Err(Failure::new(
            42208,
            "a subject has 1 to 255 bytes, and no control characters",
        ));
    }
    Ok(())
}

pub(super) fn plan(
    shared: &Shared,
    origin: &Origin,
    shard: Option<&Shard<Schemas>>,
    request: &CallRegistryRequest,
) -> Result<Plan, Failure> {
    let (path, query) = split(&request.target)?;
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    let query = query.split('&').filter_map(|pair| pair.split_once('='));
    let query = query.map(|(name, value)| Ok((name, unescape(&value.replace('+', " "))?)));
    let asked = Asked {
        shared,
        shard,
        query: query.collect::<Result<_, Failure>>()?,
        rights: Rights::of(shared, origin, API),
        body: &request.body,
    };
    asked.rights.check_logged_in().map_err(failure)?;
    if let ["subjects" | "config" | "mode", subject, ..] | ["compatibility", _, subject, ..] =
        path[..]
        && !matches!(path[..], ["config" | "mode", ""])
    {
        check_name(subject)?;
    }
    let subject = path.get(1).copied().unwrap_or_default();
    match (request.method.as_str(), &path[..]) {
        (method @ ("GET" | "PUT" | "DELETE"), ["config" | "mode"] | ["config" | "mode", _]) => {
            asked.setting(method, path[0] == "mode", subject)
        }
        (_, ["contexts", _, ..] | ["exporters" | "dek-registry", ..]) => Err(unsupported(path[0])),
        ("GET", path) => asked.read(path).map(Plan::from),
        ("POST", ["subjects", _]) => asked.look_up(subject).map(Plan::from),
        ("POST", ["subjects", _, "versions"]) => asked.register(subject),
        (
            "POST",
            ["compatibility", "subjects", subject, "versions"]
            | ["compatibility", "subjects", subject, "versions", _],
        ) => asked.test(subject, path.get(4).copied()).map(Plan::from),
        ("DELETE", ["subjects", _] | ["subjects", _, "versions", _]) => {
            asked.delete(subject, path.get(3).copied())
        }
        ("PUT", ["highwater", "state"]) => {
            asked.check(Alter, "")?;
            let state: State = asked.body()?;
            Ok(Plan::new(
                Change::Grant(state.next_id..state.next_id),
                move |_| json(&state),
            ))
        }
        _ => Err(reads::no_route()),
    }
}

impl Asked<'_> {
    pub(super) fn look<T>(
        &self,
        look: impl FnOnce(&Schemas) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        match self.shard {
            Some(shard) => shard
                .look(look)
                .ok_or_else(|| unavailable("it is loading"))?,
            None => look(&Schemas::default()),
        }
    }

    pub(super) fn check(&self, operation: AclOperation, subject: &str) -> Result<(), Failure> {
        self.rights
            .check(operation, resource(subject))
            .map_err(failure)
    }

    pub(super) fn may_read(&self, subject: &str) -> bool {
        self.rights.may(Describe, resource(subject))
    }

    /// Python sends `True`.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.query
            .get(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        let text =
            str::from_utf8(self.body).map_err(|_| Failure::new(400, "the body is not UTF-8"))?;
        if text.len() > 4 << 20 || text.len() > 16 << 10 && json_memory(text) > 8 << 20 {
            return Err(Failure::new(
                42201,
                "the request has more than 4 MiB, or too many values",
            ));
        }
        let read = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| error.to_string());
        read.map_err(|error| {
            Failure::new(
                400,
                format!("the body is not the expected JSON: {error:.300}"),
            )
        })
    }

    pub(super) fn level(&self, schemas: &Schemas, subject: &str) -> Level {
        schemas
            .level(subject)
            .unwrap_or(self.shared.config.schemas.compatibility)
    }

    fn delete(&self, subject: &str, version: Option<&str>) -> Result<Plan, Failure> {
        self.check(Delete, subject)?;
        let is_permanent = self.flag("permanent");
        let with_deleted = is_permanent || !version.is_some_and(reads::is_latest);
        let found = self.look(|schemas| {
            reads::version(schemas, subject, version.unwrap_or("latest"), with_deleted)
        })?;
        let (subject, version) = (subject.to_owned(), version.map(|_| found.0));
        Ok(Plan::new(
            Change::Delete {
                subject,
                version,
                is_permanent,
            },
            move |done| match done {
                Done::Deleted(all) if version.is_none() => json(&all),
                _ => json(&version),
            },
        ))
    }

    /// Reads, sets or removes the mode or the level of a subject.
    fn setting(&self, method: &str, is_mode: bool, subject: &str) -> Result<Plan, Failure> {
        match method {
            "GET" if subject.is_empty() => {}
            "GET" => self.check(Describe, subject)?,
            _ => self.check(AlterConfigs, subject)?,
        }
        if method == "PUT" {
            return self.set(is_mode, subject);
        }
        let (is_own, shown, unset) = self.look(|schemas| {
            let own = schemas.settings().get(subject);
            Ok(match is_mode {
                true => (
                    own.is_some_and(|own| own.mode.is_some()),
                    json!({ "mode": schemas.mode(subject).name() }),
                    40409,
                ),
                false => (
                    own.is_some_and(|own| own.level.is_some()),
                    json!({ "compatibilityLevel": self.level(schemas, subject).name() }),
                    40408,
                ),
            })
        })?;
        if !is_own && !subject.is_empty() && !self.flag("defaultToGlobal") {
            let code = if method == "GET" { unset } else { 40401 };
            return Err(Failure::new(
                code,
                format!("subject {subject} has no such setting of its own"),
            ));
        }
        let change = match (method, is_mode) {
            ("DELETE", true) => Change::Mode(subject.to_owned(), None),
            ("DELETE", false) => Change::Level(subject.to_owned(), None),
            _ => Change::Confirm,
        };
        Ok(Plan::new(change, move |_| json(&shown)))
    }

    fn set(&self, is_mode: bool, subject: &str) -> Result<Plan, Failure> {
        let (key, code) = if is_mode {
            ("mode", 42204)
        } else {
            ("compatibility", 42203)
        };
        let mut body: Map<String, Value> = self.body()?;
        let value = body
            .remove(key)
            .or(body.remove("compatibilityLevel"))
            .unwrap_or_default();
        // Schemas are always normalized.
        let is_normalized = body.remove("normalize").is_some_and(|one| one == true);
        if let Some((name, _)) = body.iter().find(|(_, value)| !is_blank(value)) {
            return Err(unsupported(name));
        }
        let name = value.as_str().unwrap_or("null");
        let invalid = |error| {
            Failure::new(
                code,
                format!(
                    "Invalid {}: {error}",
                    if is_mode { key } else { "compatibility level" }
                ),
            )
        };
        let change = match is_mode {
            false if is_normalized && value.is_null() => Change::Confirm,
            false => Change::Level(subject.to_owned(), Some(name.parse().map_err(invalid)?)),
            true => Change::Mode(subject.to_owned(), Some(name.parse().map_err(invalid)?)),
        };
        let is_in_use = |schemas: &Schemas| {
            let mut meant = schemas
                .subjects()
                .filter(|one| subject.is_empty() || *one == subject);
            Ok(schemas.mode(subject) != Mode::Import
                && meant.any(|one| schemas.versions(one, false).next().is_some()))
        };
        if matches!(change, Change::Mode(_, Some(Mode::Import)))
            && !self.flag("force")
            && self.look(is_in_use)?
        {
            return Err(Failure::new(
                42205,
                "there are schemas already: mode IMPORT needs force=true",
            ));
        }
        Ok(Plan::new(change, move |_| json(&json!({ key: value }))))
    }
}
