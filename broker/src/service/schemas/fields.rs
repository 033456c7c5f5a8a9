//! The query parameters and body fields of each route. None is ignored in silence: it is honored, or refused because the
//! result would be wrong without it, or named in a warning.
//!
//! The broker that has accepted the HTTP request derives the header `Warning` from the same tables, so relayed and cached responses
//! need not carry it.

use std::collections::BTreeSet;

use highwater_protocol::messages::CallRegistryRequest;
use highwater_protocol::schema_record::SchemaType;
use highwater_schemas::rest::{Entry, Failure, escape};
use serde_json::{Map, Value};

use super::routes::{RegistryRequest, pairs, split, unsupported};

/// The property in which Confluent repeats the number of a version.
const VERSION_PROPERTY: &str = "confluent:version";
/// Bounds of a warning, because clients and proxies refuse long headers.
const WARNED_NAMES_MAX: usize = 16;
const WARNED_NAME_BYTES_MAX: usize = 64;

/// What a route expects as its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Body {
    Nothing,
    /// A schema to look up or to test.
    Schema,
    Registration,
    Config,
    Mode,
    State,
}

/// What becomes of a parameter or a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Honored,
    Warned,
    Refused,
}

/// Another spelling of a schema, which `format` asks for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Format {
    Resolved,
    Serialized,
}

/// What one route takes.
pub(super) struct Fields {
    honored: &'static [&'static str],
    refused: &'static [&'static str],
    body: Body,
}

fn honored_parameters(method: &str, path: &[&str]) -> &'static [&'static str] {
    match (method, path) {
        ("GET", ["contexts"]) => &["contextPrefix", "offset", "limit"],
        ("GET", ["schemas"]) => &[
            "subjectPrefix",
            "aliases",
            "deleted",
            "latestOnly",
            "ruleType",
            "offset",
            "limit",
        ],
        ("GET", ["schemas", _, _]) => &["subject", "format", "fetchMaxId"],
        ("GET", ["schemas", _, _, "schema"]) => &["subject", "format"],
        ("GET", ["schemas", "ids", _, _]) => &["subject", "deleted", "offset", "limit"],
        ("GET", ["subjects"]) => &[
            "subjectPrefix",
            "deleted",
            "deletedOnly",
            "deleted_only",
            "offset",
            "limit",
        ],
        ("GET", ["subjects", _, "versions"]) => &[
            "deleted",
            "deletedOnly",
            "deleted_only",
            "deletedAsNegative",
            "offset",
            "limit",
        ],
        ("GET", ["subjects", _, "versions", _, "referencedby"]) => &["deleted", "offset", "limit"],
        ("GET", ["subjects", _, "versions", ..]) => &["deleted", "format"],
        ("POST", ["subjects", _]) => &["normalize", "format", "deleted"],
        ("POST", ["subjects", _, "versions"]) => &["normalize", "format", "dryRun", "import"],
        ("POST", ["compatibility", ..]) => &["normalize", "verbose"],
        ("DELETE", ["subjects", ..]) => &["permanent"],
        ("GET" | "DELETE", ["config" | "mode", ..]) => &["defaultToGlobal"],
        ("PUT", ["mode", ..]) => &["force"],
        _ => &[],
    }
}

fn refused_parameters(method: &str, path: &[&str]) -> &'static [&'static str] {
    match (method, path) {
        ("GET", ["schemas", "ids", _] | ["subjects", _, "versions", _]) => &["findTags"],
        ("GET", ["schemas"]) => &["resourceType", "associationType", "lifecycle"],
        ("DELETE", ["mode"] | ["mode", ""]) => &["recursive", "dryRun"],
        ("PUT" | "DELETE", _) => &["dryRun"],
        _ => &[],
    }
}

impl Fields {
    pub(super) fn of(method: &str, path: &[&str]) -> Self {
        let body = match (method, path) {
            ("POST", ["subjects", _, "versions"]) => Body::Registration,
            ("POST", _) => Body::Schema,
            ("PUT", ["config", ..]) => Body::Config,
            ("PUT", ["mode", ..]) => Body::Mode,
            ("PUT", _) => Body::State,
            _ => Body::Nothing,
        };
        Self {
            honored: honored_parameters(method, path),
            refused: refused_parameters(method, path),
            body,
        }
    }

    /// `value` is `None` for a parameter without `=`.
    fn parameter(&self, name: &str, value: Option<&str>) -> Treatment {
        use Treatment::{Honored, Refused, Warned};
        if value.is_some_and(|value| value.is_empty() || value.eq_ignore_ascii_case("false")) {
            let is_known = self.honored.contains(&name) || self.refused.contains(&name);
            return if is_known { Honored } else { Warned };
        }
        if self.refused.contains(&name) {
            return Refused;
        }
        if !self.honored.contains(&name) {
            return Warned;
        }
        match (name, value.unwrap_or_default()) {
            // It selects the context, and in another one the id means another schema.
            ("subject", subject) if subject.starts_with(":.") && !subject.starts_with(":.:") => {
                Refused
            }
            ("subject" | "subjectPrefix" | "contextPrefix" | "ruleType", _) => Honored,
            ("format", "default" | "resolved" | "serialized") => Honored,
            ("format", "logical") => Refused,
            ("offset" | "limit", number) if number.parse::<i64>().is_ok() => Honored,
            ("format" | "offset" | "limit", _) => Warned,
            (_, flag) if flag.eq_ignore_ascii_case("true") => Honored,
            // To read it as false would make the change.
            ("dryRun", _) => Refused,
            _ => Warned,
        }
    }

    fn field(&self, name: &str, value: &Value, body: &Map<String, Value>) -> Treatment {
        use Body::{Config, Mode, Registration, Schema, State};
        use Treatment::{Honored, Refused, Warned};
        let is_positive = |number: &Value| number.as_i64().is_some_and(|number| number > 0);
        let unless_blank = |treatment| if is_blank(value) { Honored } else { treatment };
        match (self.body, name) {
            _ if value.is_null() => Honored,
            (Schema | Registration, "schema" | "schemaType" | "references") => Honored,
            // Dropping rules or tags could leave a field unencrypted.
            (Schema | Registration, "metadata" | "ruleSet") => unless_blank(Refused),
            (Registration, "schemaTagsToAdd" | "schemaTagsToRemove" | "propagateSchemaTags") => {
                unless_blank(Refused)
            }
            (Registration, "id" | "version") => Honored,
            (Registration, "guid" | "deleted") if body.get("id").is_some_and(is_positive) => {
                Honored
            }
            (Schema, "id" | "version") if !is_positive(value) => Honored,
            (Config, "compatibility" | "normalize") | (Mode, "mode") | (State, "nextId") => Honored,
            (Config, "compatibilityLevel")
                if body.get("compatibility").is_none_or(Value::is_null) =>
            {
                Honored
            }
            (Config, "validateNewSchemas" | "validateRules") => Warned,
            (Config, "compatibilityPolicy") if *value == "STRICT" => Warned,
            (Config | Mode, "compatibilityLevel" | "normalize") => Warned,
            // The caller would believe that the setting is in force.
            (Config | Mode, _) if !is_blank(value) => Refused,
            _ => Warned,
        }
    }

    /// The fields of a body that have had no effect.
    fn ignored_in(&self, body: &Map<String, Value>) -> Vec<String> {
        let mut names = Vec::new();
        for (name, value) in body {
            if self.field(name, value, body) == Treatment::Warned {
                names.push(name.clone());
            }
        }
        let references = body.get("references").and_then(Value::as_array);
        let references = references
            .into_iter()
            .flatten()
            .filter_map(Value::as_object);
        for (name, value) in references.flatten() {
            if !value.is_null() && !matches!(name.as_str(), "name" | "subject" | "version") {
                names.push(format!("references.{name}"));
            }
        }
        names
    }
}

/// Whether a field asks for nothing that the registry lacks.
fn is_blank(value: &Value) -> bool {
    match value {
        // A property of the metadata counts even if its text is empty.
        Value::Object(fields) => fields
            .iter()
            .all(|(name, one)| name == VERSION_PROPERTY || (!one.is_string() && is_blank(one))),
        Value::Array(items) => items.is_empty(),
        Value::String(text) => text.is_empty(),
        value => value.is_null() || *value == false,
    }
}

pub(super) fn version_in_metadata(given: &Entry) -> Option<u32> {
    match &given.metadata["properties"][VERSION_PROPERTY] {
        Value::String(text) => text.parse().ok(),
        other => u32::try_from(other.as_u64()?).ok(),
    }
}

pub(super) fn check_query(fields: &Fields, query: &str) -> Result<(), Failure> {
    for (name, value) in pairs(query)? {
        if fields.parameter(name, value.as_deref()) == Treatment::Refused {
            let value = value.unwrap_or_default();
            return Err(unsupported(&format!("`{name}={value:.40}` on this route")));
        }
    }
    Ok(())
}

pub(super) fn check_body(fields: &Fields, body: &Map<String, Value>) -> Result<(), Failure> {
    for (name, value) in body {
        if fields.field(name, value, body) == Treatment::Refused {
            return Err(unsupported(&match name.as_str() {
                "metadata" | "ruleSet" => format!("rule sets and metadata (the field `{name}`)"),
                _ => format!("the field `{name:.60}`"),
            }));
        }
    }
    Ok(())
}

/// The HTTP header `Warning` for a request that was answered with `status`, if some of it was ignored.
pub(crate) fn warning(request: &CallRegistryRequest, status: u16) -> Option<String> {
    let (path, query) = split(&request.target).ok()?;
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    let fields = Fields::of(&request.method, &path);
    let mut names = BTreeSet::new();
    for (name, value) in pairs(query).ok()? {
        if fields.parameter(name, value.as_deref()) == Treatment::Warned {
            names.insert(name.to_owned());
        }
    }
    let text = str::from_utf8(&request.body).unwrap_or_default();
    let text = text.trim_start_matches('\u{feff}').trim();
    if fields.body == Body::Nothing {
        if !matches!(text, "" | "null" | "{}") {
            names.insert("body".to_owned());
        }
    } else if status == 200 && !highwater_protocol::reserved_json::has_reserved_key(&request.body) {
        // Only a body that its route has taken is known to fit into memory when parsed.
        let body: Map<String, Value> = serde_json::from_str(text).unwrap_or_default();
        names.extend(fields.ignored_in(&body));
    }
    let mut shown = Vec::new();
    for name in names.iter().take(WARNED_NAMES_MAX) {
        let mut ascii = escape(name);
        ascii.truncate(WARNED_NAME_BYTES_MAX);
        shown.push(ascii);
    }
    if names.len() > shown.len() {
        shown.push(format!("and {} more", names.len() - shown.len()));
    }
    (!shown.is_empty()).then(|| format!("299 highwater \"ignored: {}\"", shown.join(", ")))
}

impl RegistryRequest<'_> {
    /// The format that the query asks for, if schemas of this type have it.
    pub(super) fn format(&self, kind: SchemaType) -> Option<Format> {
        match (self.query.get("format")?.as_str(), kind) {
            ("resolved", SchemaType::Avro) => Some(Format::Resolved),
            ("serialized", SchemaType::Protobuf) => Some(Format::Serialized),
            _ => None,
        }
    }
}
