//! The registry's routes and their permissions.

use std::collections::HashMap;

use highwater_coordinator::schemas::{Change, Done, Schemas};
use highwater_coordinator::shard::host::Shard;
use highwater_protocol::messages::AclOperation::{self, Alter, Delete, Describe};
use highwater_protocol::messages::{CallRegistryRequest, CallRegistryResponse, ResourceKind};
use highwater_protocol::schema_record::Level;
use highwater_schemas::json_memory;
use highwater_schemas::rest::{Failure, State, unescape};
use serde::de::DeserializeOwned;

use super::fields::{Fields, check_query};
use super::{API, failure, json, reads, unavailable};
use crate::access::{CLUSTER, Permissions, Resource};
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
pub(super) struct RegistryRequest<'a> {
    pub(super) shared: &'a Shared,
    /// `None` before the first use.
    pub(super) shard: Option<&'a Shard<Schemas>>,
    pub(super) query: HashMap<&'a str, String>,
    pub(super) fields: Fields,
    permissions: Permissions<'a>,
    body: &'a [u8],
}

/// `T-key` and `T-value` have the permissions of topic T, other subjects those of a topic of their name.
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
pub(super) fn split(target: &str) -> Result<(Vec<String>, &str), Failure> {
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

/// The names in a query, each with its value if it has one.
pub(super) fn pairs(query: &str) -> Result<Vec<(&str, Option<String>)>, Failure> {
    let mut pairs = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        pairs.push(match pair.split_once('=') {
            Some((name, value)) => (name, Some(unescape(&value.replace('+', " "))?)),
            None => (pair, None),
        });
    }
    Ok(pairs)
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
    let with_values = pairs(query)?
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    let requested = RegistryRequest {
        shared,
        shard,
        query: with_values.collect(),
        fields: Fields::of(&request.method, &path),
        permissions: Permissions::of(shared, origin, API),
        body: &request.body,
    };
    requested.permissions.check_logged_in().map_err(failure)?;
    check_query(&requested.fields, query)?;
    if let ["subjects" | "config" | "mode", subject, ..] | ["compatibility", _, subject, ..] =
        path[..]
        && !matches!(path[..], ["config" | "mode", ""])
    {
        check_name(subject)?;
    }
    let subject = path.get(1).copied().unwrap_or_default();
    match (request.method.as_str(), &path[..]) {
        (method @ ("GET" | "PUT" | "DELETE"), ["config" | "mode"] | ["config" | "mode", _]) => {
            requested.setting(method, path[0] == "mode", subject)
        }
        (_, ["contexts", _, ..] | ["exporters" | "dek-registry", ..]) => Err(unsupported(path[0])),
        ("GET", path) => requested.read(path).map(Plan::from),
        ("POST", ["subjects", _]) => requested.look_up(subject).map(Plan::from),
        ("POST", ["subjects", _, "versions"]) => requested.register(subject),
        (
            "POST",
            ["compatibility", "subjects", subject, "versions"]
            | ["compatibility", "subjects", subject, "versions", _],
        ) => requested
            .test(subject, path.get(4).copied())
            .map(Plan::from),
        ("DELETE", ["subjects", _] | ["subjects", _, "versions", _]) => {
            requested.delete(subject, path.get(3).copied())
        }
        ("PUT", ["highwater", "state"]) => {
            requested.check(Alter, "")?;
            let state: State = requested.body()?;
            Ok(Plan::new(
                Change::Grant(state.next_id..state.next_id),
                move |_| json(&state),
            ))
        }
        _ => Err(reads::no_route()),
    }
}

impl RegistryRequest<'_> {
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
        self.permissions
            .check(operation, resource(subject))
            .map_err(failure)
    }

    pub(super) fn may_read(&self, subject: &str) -> bool {
        self.permissions.may(Describe, resource(subject))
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
        if highwater_protocol::reserved_json::has_reserved_key(self.body) {
            return Err(Failure::new(400, "the body has a reserved key"));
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
            .unwrap_or(self.shared.replicas.agreed().config.schemas.compatibility)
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
}
