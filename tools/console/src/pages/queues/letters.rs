//! The dead letters of a queue that are neither redriven nor discarded, by reason and one by one.

use highwater_client::{DeadLetter, DeadLetters};
use highwater_protocol::views::QueueView;
use highwater_registry::Listed;
use maud::{Html, html};

use super::selection::{self, FIELDS, Selection, address_of};
use super::{Tab, scan};
use crate::Allow;
use crate::look::{self, Listing, Tone};
use crate::visit::{PageResult, Problem, Visit};

const LETTERS_LISTED: usize = 1_000;
const REASONS_SHOWN: usize = 50;

pub(super) fn topic_of(queue: &QueueView) -> Result<&str, Problem> {
    super::dead_letters(queue).ok_or_else(|| Problem::conflict("The queue keeps no dead letters."))
}

pub(crate) async fn page(visit: Visit) -> PageResult {
    let queue = visit.admin().describe_queue(visit.part("queue")).await?;
    topic_of(&queue)?;
    let list = list(&visit).await;
    let top = html! {
        (super::head(&visit, &queue, Tab::DeadLetters))
        (super::unwritten_letters(&queue.counts))
        form.toolbar.labelled action=(visit.path) role="search" autocomplete="off" spellcheck="false" {
            @for (name, label, example) in FIELDS { (scan::input(&visit, name, label, example)) }
            button.primary { "Show" }
            @if selection::is_filtered(&visit.fields) { a.button href=(visit.path) { "Clear" } }
        }
    };
    let command = scan::command(&visit, "dead", &selection::options(&visit.fields));
    Ok(scan::page(&visit, &top, list, &command))
}

async fn list(visit: &Visit) -> Result<Html, Problem> {
    let selected = Selection::of(&visit.fields)?;
    let found = selected.find(visit, LETTERS_LISTED).await?;
    let (which, nothing) = match selection::is_filtered(&visit.fields) {
        true => ("the selection", "No dead letter matches."),
        false => ("all", "There are no dead letters to redrive or discard."),
    };
    let warnings = html! {
        @for warning in &found.warnings { (look::notice(Tone::Warning, look::sentence(&warning.to_string()))) }
    };
    if found.total == 0 {
        return Ok(html! { (warnings) p.empty { (nothing) } });
    }
    let (shown, pager) = Listing::new(visit).page(&found.letters);
    let (_, shown) = scan::decoded(visit, (found.topic.clone(), shown.to_vec()), rows_of).await?;
    let rows = html! { @for letter in &shown { (row(visit, &found.topic, letter)) } };
    let columns = ["Job", "Died", "#Attempts", "Reason", "Key", "Value", ""];
    let listed = found.letters.len() as u64;
    Ok(html! {
        (warnings)
        div.toolbar {
            b { (look::count(found.total, "dead letter")) }
            (look::button(visit, &address_of(visit, "redrive", &[]), &format!("Redrive {which}")))
            (look::button(visit, &address_of(visit, "discard", &[]), &format!("Discard {which}")))
        }
        section #reasons { h2 { "By reason" } (reasons(visit, &found, true)) }
        section #letters {
            h2 { "Letters" }
            (look::table(&columns, rows))
            (pager)
            @if found.total > listed { p.muted { "The first " (look::number(listed)) " are listed. Use the filter to see the others." } }
        }
    })
}

fn rows_of((topic, letters): &mut (String, Vec<DeadLetter>)) -> Vec<Listed<'_>> {
    let (topic, letters) = (topic.as_str(), letters.iter_mut());
    letters
        .map(|letter| Listed::letter(topic, letter))
        .collect()
}

/// The table of the most frequent reasons.
pub(super) fn reasons(visit: &Visit, found: &DeadLetters, has_actions: bool) -> Html {
    let shown = &found.reasons[..found.reasons.len().min(REASONS_SHOWN)];
    let rows = html! {
        @for one in shown {
            @let (text, quoted) = (reason_text(&one.reason), selection::quoted(&one.reason));
            @let only = [("reason", quoted.as_str())];
            tr {
                td.name { a href=(address_of(visit, "dead", &only)) { (text) } }
                td.n { (look::number(one.letters)) }
                td { (look::time(one.first_at.millis())) }
                td { (look::time(one.last_at.millis())) }
                @if has_actions { (actions_cell(visit, &only, &format!("the letters with the reason {text}"))) }
            }
        }
    };
    let mut columns = vec!["Reason", "#Letters", "First", "Last"];
    columns.extend(has_actions.then_some(""));
    let counted: u64 = shown.iter().map(|one| one.letters).sum();
    let others = found.total.saturating_sub(counted);
    html! {
        @if !shown.is_empty() { (look::table(&columns, rows)) }
        @if others > 0 { p.muted { "And " (look::count(others, "letter")) " with other reasons." } }
    }
}

fn reason_text(reason: &str) -> String {
    let text = scan::readable(reason);
    match text.trim().is_empty() {
        true => "(none given)".to_owned(),
        false => text,
    }
}

fn row(visit: &Visit, dead_topic: &str, letter: &DeadLetter) -> Html {
    let (partition, offset) = (letter.partition.to_string(), letter.offset.to_string());
    let only = [
        ("topic", letter.topic.as_str()),
        ("partition", partition.as_str()),
        ("offsets", offset.as_str()),
    ];
    let job = format!("{}/{partition} at {offset}", letter.topic);
    // The original may be gone, so the link leads to the letter.
    let record = scan::record_address(dead_topic, letter.letter_partition, letter.letter_offset);
    html! {
        tr {
            td.name { a href=(record) { (job) } @if letter.is_expired { " " span.tag { "expired" } } }
            td { (look::time(letter.died_at.millis())) }
            td.n { (letter.attempts) }
            td.text { (reason_text(&letter.reason)) }
            (scan::bytes_cell(letter.key.as_deref()))
            (scan::bytes_cell(letter.value_start.as_deref()))
            (actions_cell(visit, &only, &job))
        }
    }
}

/// Links to the actions for a part of the selection. `subject` tells the rows' links apart for a screen reader.
fn actions_cell(visit: &Visit, only: &[(&str, &str)], subject: &str) -> Html {
    html! {
        td.acts {
            @if visit.allows(Allow::Changes) {
                @for (page, verb) in [("redrive", "Redrive"), ("discard", "Discard")] {
                    a.act href=(address_of(visit, page, only)) aria-label={ (verb) " " (subject) } { (verb) "…" }
                }
            }
        }
    }
}
