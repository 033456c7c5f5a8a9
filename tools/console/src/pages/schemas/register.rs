//! Registers a version or a new subject, after a preview of its differences and its compatibility.

use axum::http::StatusCode;
use highwater_registry::{Registry, version_path};
use highwater_schemas::rest::{Api as _, Entry, Failure, Reference, escape};
use highwater_schemas::transfer::input;
use highwater_schemas::{Invalid, REFERENCES_MAX, Schema, SchemaType};
use maud::{Html, html};
use serde_json::json;

use super::{LINES_SHOWN, changes, level_of, shown_text};
use crate::action::{self, Action, Plan};
use crate::address;
use crate::look::{self, Tone};
use crate::records::apart::apart;
use crate::visit::{Fields, PageResult, Problem, Visit};

const TYPES: [(SchemaType, &str); 3] = [
    (SchemaType::Avro, "Avro"),
    (SchemaType::Protobuf, "Protobuf"),
    (SchemaType::Json, "JSON Schema"),
];

/// The fields of the form, besides the subject.
#[derive(Clone)]
struct Draft {
    kind: SchemaType,
    text: String,
    /// One `NAME=SUBJECT[:VERSION]` on each line.
    references: String,
}

impl Draft {
    fn from_fields(fields: &Fields) -> Result<Self, Problem> {
        Ok(Self {
            kind: fields.parsed("type")?.unwrap_or(SchemaType::Avro),
            // A browser sends each line feed as CR LF, but not in the request for a preview.
            text: fields.text("schema").replace("\r\n", "\n"),
            references: fields.text("references").to_owned(),
        })
    }

    fn like(entry: &Entry) -> Self {
        Self {
            kind: entry.kind().unwrap_or(SchemaType::Avro),
            text: highwater_registry::pretty(&entry.schema),
            references: written_references(entry).join("\n"),
        }
    }

    /// The registration. The text may be a version that a registry has exported, which names its own type.
    fn entry(&self) -> Result<Entry, Invalid> {
        let mut entry = match input::exported(&self.text)? {
            Some(entry) => entry,
            None => {
                input::check_meant_as(self.kind, &self.text)?;
                Entry {
                    schema: self.text.clone(),
                    schema_type: Some(self.kind.name().to_owned()),
                    ..Entry::default()
                }
            }
        };
        let mut references = Vec::new();
        let lines = self
            .references
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty());
        for line in lines.take(REFERENCES_MAX + 1) {
            let malformed = |why: Invalid| {
                Invalid(format!(
                    "the reference \"{line:.80}\" is not NAME=SUBJECT[:VERSION]: {why}"
                ))
            };
            references.push(input::reference(line).map_err(malformed)?);
        }
        input::add_references(&mut entry, &references);
        if entry
            .references
            .as_ref()
            .is_some_and(|all| all.len() > REFERENCES_MAX)
        {
            return Err(Invalid(format!(
                "a schema may have {REFERENCES_MAX} references at most"
            )));
        }
        Ok(entry)
    }

    fn inputs(&self, visit: &Visit) -> Html {
        html! {
            div.pair {
                (action::input(visit, "subject", "Subject", "", "TOPIC-value or TOPIC-key for the records of a topic."))
                label {
                    span { "Type" }
                    select name="type" {
                        @for (kind, label) in TYPES { option value=(kind.name()) selected[kind == self.kind] { (label) } }
                    }
                }
            }
            // The parser of HTML drops one line feed at the start of a `textarea`.
            label { span { "Schema" } textarea name="schema" rows="16" spellcheck="false" { "\n" (self.text) } }
            label {
                span { "References" }
                textarea name="references" rows="2" spellcheck="false" { "\n" (self.references) }
                small { "Optional. One NAME=SUBJECT:VERSION on each line, for a type, an import or a $ref. Without a version, the latest." }
            }
        }
    }
}

/// `/register-schema`. With only a `subject`, the form begins with that subject's latest version.
pub(crate) async fn register(visit: Visit) -> PageResult {
    let subject = visit.fields.text("subject").trim();
    let mut draft = Draft::from_fields(&visit.fields)?;
    let mut back = "/schemas".to_owned();
    let is_fresh = !visit.is_post && !subject.is_empty() && draft.text.is_empty();
    if is_fresh && let Ok(Some(latest)) = latest_of(&visit.registry(), subject).await {
        draft = apart(&visit.share(|pools| &pools.threads), move |_| {
            Draft::like(&latest)
        })
        .await;
        back = address::subject(subject);
    }
    let action = Action::new("Register a schema", "Register", back)
        .inputs(draft.inputs(&visit))
        .long();
    action.run(&visit, plan(&visit, draft).await).await
}

async fn plan(visit: &Visit, draft: Draft) -> Result<Plan<'_>, Problem> {
    if visit.has_other_registry() {
        let message = "This console reads another registry with a login that all viewers share, so it registers nothing.";
        return Err(Problem::new(StatusCode::FORBIDDEN, message));
    }
    let subject = visit.fields.needed("subject", "Name the subject.")?;
    visit
        .fields
        .needed("schema", "Write or change the schema to see a preview.")?;
    let (registry, threads) = (visit.registry(), visit.share(|pools| &pools.threads));
    let entry = apart(&threads, move |_| draft.entry()).await;
    let mut entry = entry.map_err(|why| Problem::bad(look::sentence(&why.to_string())))?;
    if let Some(references) = &mut entry.references {
        pin_references(&registry, references).await?;
    }
    // The number is read first: if another version arrives after this, the registry refuses the number.
    let version = next_version(&registry, subject).await?;
    let latest = latest_of(&registry, subject).await?;
    let objection = objection_to(&registry, subject, &entry).await?;
    entry.version = Some(version);

    let level = level_of(&registry, subject).await;
    let verdict = verdict(objection.as_deref(), latest.is_some(), &level);
    let command = command(visit, subject, &entry)?;
    let body = json!(entry);
    let previewed = json!([body, latest]).to_string();
    let differences = apart(&threads, move |_| {
        latest.map(|latest| differences(&latest, entry))
    })
    .await;
    let effect = html! {
        (verdict)
        @if objection.is_none() { p { "The schema becomes version " (version) " of " b { (subject) } "." } }
        (differences.unwrap_or_default())
    };
    let work = async move {
        if objection.is_some() {
            return Err(Problem::conflict("Nothing was registered."));
        }
        let added: Entry = registry
            .call("POST", &versions_path(subject), body)
            .await
            .map_err(|why| rejection(&why))?;
        let note = format!(
            "Version {} of {subject} has id {}.",
            added.version.unwrap_or(version),
            added.id.unwrap_or_default()
        );
        Ok(visit.done(&address::subject(subject), note))
    };
    Ok(Plan::new(effect, command, work).pinned_with(previewed))
}

fn versions_path(subject: &str) -> String {
    format!("/subjects/{}/versions", escape(subject))
}

fn rejection(failure: &Failure) -> Problem {
    let status = match failure.status() {
        401 | 403 => StatusCode::FORBIDDEN,
        409 => StatusCode::CONFLICT,
        429 | 500.. => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    };
    Problem::new(status, look::sentence(&failure.message))
}

async fn latest_of(registry: &Registry, subject: &str) -> Result<Option<Entry>, Problem> {
    match registry
        .get::<Entry>(&version_path(subject, "latest"))
        .await
    {
        Ok(latest) => Ok(Some(latest)),
        Err(failure) if failure.status() == 404 => Ok(None),
        Err(failure) => Err(rejection(&failure)),
    }
}

/// The number that a new version gets. Soft-deleted versions keep theirs.
async fn next_version(registry: &Registry, subject: &str) -> Result<i32, Problem> {
    let target = versions_path(subject) + "?deleted=true";
    match registry.get::<Vec<i32>>(&target).await {
        Ok(versions) => Ok(versions.into_iter().max().unwrap_or(0).saturating_add(1)),
        Err(failure) if failure.status() == 404 => Ok(1),
        Err(failure) => Err(rejection(&failure)),
    }
}

/// Gives each reference a number, so that the registration uses the versions of the preview.
async fn pin_references(registry: &Registry, references: &mut [Reference]) -> Result<(), Problem> {
    for reference in references {
        if reference.version == input::LATEST {
            let latest = latest_of(registry, &reference.subject).await?;
            let version = latest.and_then(|latest| latest.version);
            reference.version = version.ok_or_else(|| {
                Problem::bad(format!(
                    "There is no subject {} to refer to.",
                    reference.subject
                ))
            })?;
        }
    }
    Ok(())
}

/// Why the schema is incompatible, if it is. The dry run also checks the schema, the viewer's permissions and the subject's mode.
async fn objection_to(
    registry: &Registry,
    subject: &str,
    entry: &Entry,
) -> Result<Option<String>, Problem> {
    let target = versions_path(subject) + "?dryRun=true";
    match registry.call::<Entry>("POST", &target, json!(entry)).await {
        Ok(Entry {
            version: Some(known),
            ..
        }) => Err(Problem::incomplete(&format!(
            "This schema is version {known} of {subject} already."
        ))),
        Ok(_) => Ok(None),
        Err(failure) if failure.status() == 409 => Ok(Some(failure.message)),
        Err(failure) => Err(rejection(&failure)),
    }
}

fn verdict(objection: Option<&str>, has_versions: bool, level: &str) -> Html {
    match objection {
        Some(reasons) => look::notice(
            Tone::Bad,
            html! { @for reason in reasons.lines() { div { (look::sentence(reason)) } } },
        ),
        None if !has_versions => {
            look::notice(Tone::Good, "The schema is valid, and the subject is new.")
        }
        None if level == "NONE" => look::notice(
            Tone::Warning,
            "Compatibility is not checked: the level is NONE.",
        ),
        None => look::notice(Tone::Good, format!("Compatible at the level {level}.")),
    }
}

fn differences(old: &Entry, mut new: Entry) -> Html {
    // The old text is in the registry's spelling. A new one that needs its references to parse is compared as it is written.
    if let Ok(kind) = new.kind()
        && let Ok(parsed) = Schema::parse_new(kind, &new.schema, &[])
    {
        new.schema = parsed.text().to_owned();
    }
    let described = |entry: &Entry| {
        let mut lines: Vec<_> = written_references(entry)
            .iter()
            .map(|one| format!("refers to {one}"))
            .collect();
        lines.push(shown_text(entry));
        lines.join("\n")
    };
    let (before, after) = (described(old), described(&new));
    let is_cut = before.lines().count().max(after.lines().count()) >= LINES_SHOWN;
    html! {
        p.label { "Changes since version " (old.version.unwrap_or_default()) }
        @if is_cut { (look::missing("the end", "it is too long")) }
        div.schema { div { (changes(&before, &after)) } }
    }
}

/// The references as the form and the command line take them.
fn written_references(entry: &Entry) -> Vec<String> {
    let references = entry.references.iter().flatten();
    references
        .map(|one| format!("{}={}:{}", one.name, one.subject, one.version))
        .collect()
}

fn command(visit: &Visit, subject: &str, entry: &Entry) -> Result<String, Problem> {
    let file = match entry.kind().map_err(|why| rejection(&why))? {
        SchemaType::Avro => "FILE.avsc",
        SchemaType::Protobuf => "FILE.proto",
        SchemaType::Json => "FILE.json",
    };
    let options: Vec<_> = written_references(entry)
        .iter()
        .map(|one| format!("--reference={one}"))
        .collect();
    let mut arguments = vec!["schema", "add", subject];
    arguments.extend(options.iter().map(String::as_str));
    // The file comes last, because a subject that begins with a dash moves behind the options.
    Ok(format!("{} {file}", visit.command_with_name(&arguments)))
}
