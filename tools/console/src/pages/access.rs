//! Users, their rules, quotas and tokens.

pub(super) mod check;
pub(super) mod quotas;
pub(super) mod rules;
pub(super) mod tokens;
pub(super) mod users;

use std::fmt::Debug;

use axum::response::Response;
use highwater_client::{AdminError, LoadQuery};
use highwater_diagnosis::Scope;
use maud::{Html, html};

use crate::look::{self, Page, Section, Tone};
use crate::visit::{Problem, Visit};

/// A tab of the section.
async fn tab(
    visit: &Visit,
    name: &str,
    button: Html,
    content: Result<Html, AdminError>,
) -> Response {
    let tabs = [
        ("/access", "Users"),
        ("/access/rules", "Rules"),
        ("/access/check", "Check"),
        ("/access/quotas", "Quotas"),
        ("/access/tokens", "Tokens"),
    ];
    let snapshot = visit.snapshot(Scope::BASIC).await;
    let loads = super::load::ask(visit, &snapshot, "brokers".to_owned(), LoadQuery::new()).await;
    let mut modes = loads.iter().map(|load| &load.security_mode);
    let open = modes.find(|mode| *mode != "on" && name != "Quotas");
    let body = html! {
        (look::heading(Section::Access, "Access", button))
        (look::tabs(&tabs.map(|(address, name)| (address.to_owned(), name)), name))
        div {
            @if let Some(mode) = open {
                (look::notice(Tone::Quiet, html! {
                    "This cluster is open: " code { "security.mode" } " is " (mode) ". Users and rules are stored, and enforced once it is on."
                }))
            }
        }
        div { (content.unwrap_or_else(|error| Problem::from(error).notice())) }
    };
    Page::new(Section::Access, name).render(visit, body)
}

/// The page with a new password or token. It is the response to the form, so no address leads to it.
fn secret(visit: &Visit, title: &str, secret: &str, back: &str) -> Response {
    let body = html! {
        (look::heading(Section::Access, title, html! {}))
        div.stack {
            (look::notice(Tone::Warning, "Copy it now. The cluster keeps only a digest, so it cannot be shown again."))
            div #secret { (look::command(secret)) }
            div.buttons { a.button.primary href=(back) { "Done" } }
        }
    };
    let page = Page::new(Section::Access, title).still();
    page.render(visit, body)
}

/// The word of the command line for a variant: `describe-configs` for `DescribeConfigs`.
fn word(variant: impl Debug) -> String {
    let mut word = String::new();
    for letter in format!("{variant:?}").chars() {
        if letter.is_uppercase() && !word.is_empty() {
            word.push('-');
        }
        word.push(letter.to_ascii_lowercase());
    }
    word
}

/// A choice among variants.
fn select<T: Debug>(visit: &Visit, name: &str, label: &str, all: &[T]) -> Html {
    let options = all.iter().map(|one| (word(one), word(one)));
    crate::action::select(visit, name, label, options)
}

/// The variant that a field names; without the field, the first one.
fn chosen<T: Debug + Copy>(visit: &Visit, name: &str, all: &[T]) -> Result<T, Problem> {
    let named = visit.fields.get(name);
    let is_named = |one: &T| named.is_none_or(|named| word(one) == named);
    let found = all.iter().copied().find(is_named);
    found.ok_or_else(|| Problem::bad(format!("There is no such {name}.")))
}
