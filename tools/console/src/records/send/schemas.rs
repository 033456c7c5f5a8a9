//! Sending a key or a value with a schema of its topic: the choice in the form, and the encoding.

use std::num::NonZeroU32;
use std::time::Duration;

use highwater_registry::{Encoder, Part, Registry, version_path};
use highwater_schemas::rest::{Api as _, Entry, Failure, escape};
use highwater_schemas::{Invalid, SchemaType};
use maud::{Html, html};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::address;
use crate::look::{self, Tone};
use crate::records::apart::apart;
use crate::visit::{Fields, PART_TIMEOUT, Problem, Visit};

/// Time limit for fetching a schema with its references.
const FETCH_TIMEOUT: Duration = Duration::from_secs(15);

fn subject_of(visit: &Visit, part: Part) -> String {
    format!("{}-{}", visit.part("topic"), part.name())
}

/// The schema that the sender has chosen for a part. By default there is none, and the part is sent as it is.
#[derive(Debug, Default)]
pub(super) struct Choice {
    /// A number or `latest`.
    version: Option<String>,
    /// The Protobuf message, if it is not the first.
    message: Option<String>,
}

impl Choice {
    pub(super) fn from_fields(fields: &Fields, part: Part) -> Self {
        let field = |suffix: &str| {
            let text = fields.text(&format!("{}_{suffix}", part.name())).trim();
            (!text.is_empty()).then(|| text.to_owned())
        };
        Self {
            version: field("schema"),
            message: field("message"),
        }
    }

    pub(super) fn has_schema(&self) -> bool {
        self.version.is_some()
    }

    /// The options by which `highwater produce` makes this choice for values.
    pub(super) fn options(&self) -> Vec<&str> {
        let mut options = Vec::new();
        if let Some(version) = &self.version {
            options.extend(["--schema", version.as_str()]);
        }
        if let Some(message) = &self.message {
            options.extend(["--message", message.as_str()]);
        }
        options
    }

    /// Encodes JSON, with the schema's id in front. `None` if no schema is chosen.
    pub(super) async fn encode(
        &self,
        visit: &Visit,
        part: Part,
        json: &str,
    ) -> Result<Option<Vec<u8>>, Problem> {
        let name = part.name();
        let Some(version) = &self.version else {
            return match self.message {
                Some(_) => Err(Problem::bad(format!(
                    "The {name} has a Protobuf message, but no schema. Choose one, or clear the message."
                ))),
                None => Ok(None),
            };
        };
        if version != "latest" && version.parse::<NonZeroU32>().is_err() {
            return Err(Problem::bad(format!(
                "{name}_schema must be latest or the number of a version."
            )));
        }
        let subject = subject_of(visit, part);
        let target = version_path(&subject, escape(version));
        let (registry, message, json) = (visit.registry(), self.message.clone(), json.to_owned());
        let threads = visit.share(|pools| &pools.threads);
        let memory_bytes = visit.schema_memory_bytes();
        // Fetching a schema parses it, which is heavy work too.
        let encoding = apart(&threads, move |_| -> Result<Vec<u8>, Problem> {
            let fetched =
                Handle::current().block_on(timeout(FETCH_TIMEOUT, registry.schema(&target)));
            let fetched = fetched.unwrap_or_else(|_| Err(too_slow()))?;
            // After an error, encoding fails with its reason.
            let _ = fetched.schema.compile(memory_bytes);
            let encoder = Encoder::new(fetched, message)
                .map_err(|why| Problem::bad(look::sentence(&why.message)))?;
            let encoded = match part {
                Part::Key => encode_key(&encoder, &json),
                Part::Value => encoder.encode(&json),
            };
            encoded.map_err(|why| Problem::bad(format!("The {name} does not fit {subject}: {why}")))
        });
        encoding.await.map(Some)
    }
}

/// The console shows a key that is a string without its quotes, so it takes one without them too.
fn encode_key(encoder: &Encoder, text: &str) -> Result<Vec<u8>, Invalid> {
    let is_bare = !text.trim_start().starts_with(['{', '[', '"']);
    match encoder.encode(text) {
        Err(why) if is_bare => encoder.encode(&Value::from(text).to_string()).or(Err(why)),
        encoded => encoded,
    }
}

fn too_slow() -> Failure {
    Failure::new(503, "the registry did not respond in time")
}

/// The schemas that the form offers.
pub(super) struct Offers {
    pub(super) key: Offer,
    pub(super) value: Offer,
}

impl Offers {
    pub(super) async fn of_topic(visit: &Visit) -> Self {
        let (key, value) =
            tokio::join!(Offer::new(visit, Part::Key), Offer::new(visit, Part::Value));
        Self { key, value }
    }
}

/// What the registry has for one part.
pub(super) struct Offer {
    part: Part,
    subject: String,
    /// The latest comes first.
    versions: Vec<String>,
    /// The type of the latest version.
    kind: Option<SchemaType>,
    /// Why it is unknown whether the part has a schema.
    failure: Option<Failure>,
}

impl Offer {
    async fn new(visit: &Visit, part: Part) -> Self {
        let mut offer = Self {
            part,
            subject: subject_of(visit, part),
            versions: Vec::new(),
            kind: None,
            failure: None,
        };
        let read = timeout(PART_TIMEOUT, offer.read(&visit.registry())).await;
        let failure = read.unwrap_or_else(|_| Err(too_slow())).err();
        offer.failure = failure.filter(|failure| failure.status() != 404);
        offer
    }

    async fn read(&mut self, registry: &Registry) -> Result<(), Failure> {
        let target = format!("/subjects/{}/versions", escape(&self.subject));
        let versions: Vec<i32> = registry.get(&target).await?;
        self.versions = versions.iter().rev().map(i32::to_string).collect();
        let latest: Entry = registry.get(&version_path(&self.subject, "latest")).await?;
        self.kind = latest.kind().ok();
        Ok(())
    }

    /// The choice of an empty form.
    pub(super) fn latest(&self) -> Choice {
        Choice {
            version: self.versions.first().cloned(),
            message: None,
        }
    }

    /// The fields of the choice. A topic without a subject has none.
    pub(super) fn inputs(&self, choice: &Choice) -> Html {
        let name = self.part.name();
        // A choice stays even if the registry does not list it, or the next attempt would send the JSON as text.
        let unlisted = choice
            .version
            .iter()
            .filter(|chosen| !self.versions.contains(chosen));
        let versions: Vec<&String> = unlisted.chain(&self.versions).collect();
        let has_message = self.kind == Some(SchemaType::Protobuf) || choice.message.is_some();
        html! {
            @if let Some(failure) = &self.failure {
                (look::notice(Tone::Warning, format!("The {name} may need a schema, but {} cannot be read: {failure}", self.subject)))
            }
            @if !versions.is_empty() {
                div .pair {
                    label {
                        span { "Schema of the " (name) }
                        select name={ (name) "_schema" } {
                            @for version in &versions {
                                option value=(version) selected[choice.version.as_ref() == Some(*version)] { (self.subject) ", version " (version) }
                            }
                            option value="" selected[!choice.has_schema()] { "None: send the " (name) " as it is" }
                        }
                        small {
                            "With a version of " a href=(address::subject(&self.subject)) { (self.subject) }
                            ", write the " (name) " as JSON."
                        }
                    }
                    @if has_message {
                        label {
                            span { "Protobuf message of the " (name) }
                            input name={ (name) "_message" } value=[choice.message.as_deref()] placeholder="the first";
                        }
                    }
                }
            }
        }
    }
}
