//! The subjects of the schema registry, and their versions.

pub(super) mod register;

use axum::http::StatusCode;
use highwater_registry::{Change, Registry, diff, pretty, version_path};
use highwater_schemas::rest::{Api as _, Entry, Failure, escape};
use maud::{Html, html};
use serde_json::Value;

use crate::address;
use crate::look::{self, Listing, Page, Section};
use crate::records::apart::apart;
use crate::visit::{PageResult, Problem, Visit};

const LINES_SHOWN: usize = 20_000;

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        // A 401 of another registry must not pass for the end of the viewer's session.
        let status = match failure.status() {
            403 => StatusCode::FORBIDDEN,
            404 | 422 => StatusCode::NOT_FOUND,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, look::sentence(&failure.message))
    }
}

pub(super) async fn list(visit: Visit) -> PageResult {
    let listing = Listing::new(&visit);
    let subjects = visit.registry().get::<Vec<String>>("/subjects").await;
    let names = subjects.iter().flatten();
    let names: Vec<_> = names.filter(|name| listing.matches(name)).collect();
    let (shown, pager) = listing.page(&names);
    let rows = html! { @for name in shown { tr { td.name { a href=(address::subject(name)) { (name) } } } } };
    let body = html! {
        (look::heading(Section::Schemas, "Schemas", register_button(&visit, "", "Register a schema")))
        (listing.toolbar("Filter by subject", html! {}))
        @match &subjects {
            Err(failure) => (look::missing("the subjects", failure)),
            Ok(all) if all.is_empty() => section.empty {
                h2 { "No schemas yet" }
                (look::command(&visit.command(&["schema", "add", "TOPIC-value", "order.avsc"])))
            },
            Ok(_) if shown.is_empty() => p.empty { "No subject matches." },
            Ok(_) => { (look::table(&["Subject"], rows)) (pager) },
        }
    };
    Ok(Page::new(Section::Schemas, "Schemas").render(&visit, body))
}

pub(super) async fn subject(visit: Visit) -> PageResult {
    let (registry, name) = (visit.registry(), visit.part("subject"));
    let wanted = escape(visit.fields.get("version").unwrap_or("latest"));
    let entry: Entry = registry.get(&version_path(name, wanted)).await?;
    let versions = format!("/subjects/{}/versions", escape(name));
    let versions: Vec<i32> = registry.get(&versions).await?;
    let level = level_of(&registry, name).await;
    let previous = match versions.iter().rfind(|one| Some(**one) < entry.version) {
        Some(version) => Some(registry.get(&version_path(name, version)).await?),
        None => None,
    };
    let facts = html! {
        dt { "Version" }
        dd.versions { @for one in versions {
            a href={ (address::subject(name)) "?version=" (one) } aria-current=[(Some(one) == entry.version).then_some("page")] { (one) } " "
        } }
        dt { "Compatibility" } dd { (level) }
    };
    show(&visit, name, facts, entry, previous).await
}

/// The schema that a record names, by id or by GUID. It need not belong to a subject any more.
pub(super) async fn by_id(visit: Visit) -> PageResult {
    let (registry, id) = (visit.registry(), escape(visit.part("id")));
    let kind = id.parse().map_or("guids", |_: u32| "ids");
    let target = format!("/schemas/{kind}/{id}");
    let entry = registry.get(&target).await?;
    let uses: Result<Vec<Entry>, _> = registry.get(&(target + "/versions")).await;
    let facts = html! {
        @for (name, version) in uses.into_iter().flatten().filter_map(|one| one.subject.zip(one.version)) { dt { "Subject" } dd { (link(&name, version)) } }
    };
    show(&visit, &format!("Schema {id}"), facts, entry, None).await
}

fn link(subject: &str, version: i32) -> Html {
    html! { a href={ (address::subject(subject)) "?version=" (version) } { (subject) ", version " (version) } }
}

fn register_button(visit: &Visit, subject: &str, text: &str) -> Html {
    let address = address::with("/register-schema", &[("subject", subject)]);
    html! { @if !visit.has_other_registry() { (look::button(visit, &address, text)) } }
}

/// The compatibility level that applies to a subject, or a dash.
async fn level_of(registry: &Registry, subject: &str) -> String {
    let target = format!("/config/{}?defaultToGlobal=true", escape(subject));
    let config: Value = registry.get(&target).await.unwrap_or_default();
    config["compatibilityLevel"]
        .as_str()
        .unwrap_or(look::NONE)
        .to_owned()
}

fn shown_text(entry: &Entry) -> String {
    look::joined(pretty(&entry.schema).lines().take(LINES_SHOWN), "\n")
}

fn changes(old: &str, new: &str) -> Html {
    html! {
        pre #changes { @for line in diff(old, new) {
            @match line.change {
                Change::Added => ins.good { "+ " (line.text) },
                Change::Removed => del.bad { "- " (line.text) },
                Change::Kept => { "  " (line.text) }
            }
            "\n"
        } }
    }
}

async fn show(
    visit: &Visit,
    title: &str,
    facts: Html,
    new: Entry,
    old: Option<Entry>,
) -> PageResult {
    let button = match visit.part("subject") {
        "" => Html::default(),
        subject => register_button(visit, subject, "Register a version"),
    };
    let heading = look::heading(Section::Schemas, title, button);
    let body = move |_: &_| {
        html! {
            (heading)
            dl.facts {
                (facts)
                dt { "Type" } dd { (new.schema_type.as_deref().unwrap_or("AVRO")) }
                @if let Some(id) = new.id { dt { "Id" } dd { (id) } }
                @for one in new.references.iter().flatten() { dt { "Refers to" } dd { code { (one.name) } ": " (link(&one.subject, one.version)) } }
            }
            @let text = shown_text(&new);
            @if text.lines().count() == LINES_SHOWN { (look::missing("the end", "it is too long; use highwater schema show")) }
            div.schema {
                div { h2 { "Text" } pre #text { (text) } }
                @if let Some(old) = &old { div {
                    h2 { "Changes since version " (old.version.unwrap_or_default()) }
                    (changes(&shown_text(old), &text))
                } }
            }
        }
    };
    let body = apart(&visit.share(|pools| &pools.threads), body).await;
    let page = Page::new(Section::Schemas, title).still();
    Ok(page.render(visit, body))
}
