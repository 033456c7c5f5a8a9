//! What a copy of a registry lacks, and why.

use serde::Serialize;
use serde_json::Value;

use crate::rest::Failure;

/// Something of the source that is not copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LeftBehind {
    /// Empty for the defaults, and `:.NAME:` for a context.
    pub subject: String,
    /// The part of the subject.
    #[serde(flatten)]
    pub item: Item,
    /// The reason.
    #[serde(flatten)]
    pub cause: Failure,
}

/// A part of a registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Item {
    /// A context with all its subjects.
    Context,
    /// A subject with all its versions.
    Subject,
    /// One version.
    Version {
        /// Its number.
        version: i32,
    },
    /// The metadata of a version that is copied without it.
    Metadata {
        /// The number of that version.
        version: i32,
    },
    /// All settings of a subject.
    Config,
    /// One setting.
    Setting {
        /// Its field in the API.
        name: String,
    },
}

impl LeftBehind {
    pub(super) fn new(subject: &str, item: Item, cause: Failure) -> Self {
        Self {
            subject: subject.to_owned(),
            item,
            cause,
        }
    }

    /// The cause, with a message that names the item.
    pub fn failure(&self) -> Failure {
        let subject = match self.subject.as_str() {
            "" => "the registry",
            subject => subject,
        };
        let item = match &self.item {
            Item::Context => format!("context {subject}"),
            Item::Subject => format!("subject {subject}"),
            Item::Version { version } => format!("version {version} of {subject}"),
            Item::Metadata { version } => format!("the metadata of version {version} of {subject}"),
            Item::Config => format!("the configuration of {subject}"),
            Item::Setting { name } => format!("the setting {name} of {subject}"),
        };
        Failure::new(
            self.cause.error_code,
            format!("{item} is not copied: {}", self.cause),
        )
    }
}

pub(super) fn unsupported(what: &str) -> Failure {
    Failure::new(42205, format!("Highwater does not support {what}"))
}

/// Whether a copy can go on after this failure. A registry that is away, or refuses the login, would fail every request.
/// Status 500 can be the response for a single stored schema that the registry cannot parse.
pub(super) fn concerns_one_item(failure: &Failure) -> bool {
    matches!(failure.status(), 400 | 403 | 409 | 413 | 414 | 422 | 500)
}

/// Whether a field says nothing, so that a copy loses nothing with it.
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
