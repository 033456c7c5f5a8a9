//! The list of queues, and one queue with its partitions, workers and settings.

pub(super) mod actions;
pub(super) mod jobs;
pub(super) mod letter_actions;
pub(super) mod letters;
mod scan;
mod selection;

use std::time::Duration;

use highwater_diagnosis::{ClusterSnapshot, GroupScope, Scope};
use highwater_protocol::views::{QueueCounts, QueueView};
use maud::{Html, html};

use crate::look::{self, Listing, Page, Section, Tone};
use crate::visit::{PageResult, Visit};
use crate::{Allow, address};

const WORKERS_SHOWN: usize = 200;

/// The columns of [`values`].
const COUNTS: [&str; 6] = [
    "#Ready",
    "#Leased",
    "#Waiting",
    "#Blocked",
    "#Dead so far",
    "#Oldest",
];

fn values(counts: &QueueCounts) -> [String; 6] {
    let at_least = if counts.is_measured { "" } else { "≥ " };
    let oldest = Duration::try_from_secs_f64(counts.oldest_seconds).unwrap_or_default();
    [
        format!("{at_least}{}", look::number(counts.ready)),
        look::number(counts.leased),
        look::number(counts.waiting),
        look::number(counts.blocked),
        look::number(counts.dead_total),
        format!("{at_least}{}", look::span(oldest)),
    ]
}

pub(super) fn state(queue: &QueueView) -> Html {
    let (tone, text) = match &queue.counts {
        _ if queue.is_paused => (Tone::Quiet, "paused"),
        counts if counts.is_full => (Tone::Warning, "full"),
        counts if counts.dead_letter_error.is_some() => (Tone::Warning, "failing"),
        _ if !queue.members.is_empty() => (Tone::Good, "working"),
        counts if counts.ready > 0 => (Tone::Warning, "no workers"),
        _ => (Tone::Quiet, "idle"),
    };
    look::state(tone, text)
}

pub(super) fn dead_letters(queue: &QueueView) -> Option<&str> {
    queue.setting("dead.letters").filter(|name| *name != "none")
}

/// The queues whose topics a snapshot knows.
pub(super) fn all(snapshot: &ClusterSnapshot) -> impl Iterator<Item = &QueueView> {
    snapshot
        .queues
        .iter()
        .flat_map(|queues| queues.views.values())
}

/// Says how many queues a snapshot knows only by name.
pub(super) fn unexamined(snapshot: &ClusterSnapshot) -> Html {
    let named = snapshot
        .queues
        .as_ref()
        .map_or(0, |queues| queues.names.len());
    let others = named.saturating_sub(all(snapshot).count());
    let what = format!("the topics of {}", look::count(others, "queue"));
    html! { @if others > 0 { (look::missing(&what, "there are too many queues, or a coordinator does not respond")) } }
}

/// Which queues may be missing from [`all`].
pub(super) fn gaps(snapshot: &ClusterSnapshot) -> Html {
    let queues = snapshot.queues.as_ref();
    let gap = queues.map_or_else(Some, |queues| queues.unlisted.as_ref());
    html! { @if let Some(gap) = gap { (look::missing("some queues", gap)) } (unexamined(snapshot)) }
}

pub(super) async fn list(visit: Visit) -> PageResult {
    let (listing, mut scope) = (Listing::new(&visit), Scope::BASIC);
    scope.queues = GroupScope::Names;
    let listed = visit.snapshot(scope.clone()).await;
    let mut names: Vec<_> = listed
        .queues
        .iter()
        .flat_map(|all| all.names.keys())
        .cloned()
        .collect();
    names.retain(|name| listing.matches(name));
    let (shown, pager) = listing.page(&names);
    scope.queues = GroupScope::Named(shown.to_vec());
    let snapshot = visit.snapshot(scope).await;
    let rows = html! {
        @for name in shown {
            tr data-key={ "=" (name) } {
                td.name { a href=(address::queue(name)) { (name) } }
                @if let Some(queue) = snapshot.queues.as_ref().ok().and_then(|all| all.views.get(name)) {
                    td { (state(queue)) }
                    td.n { (queue.members.len()) }
                    @for value in values(&queue.counts) { td.n { (value) } }
                } @else {
                    td.muted colspan="8" { "Its coordinator does not respond." }
                }
            }
        }
    };
    let gap = listed
        .queues
        .as_ref()
        .map_or_else(Some, |all| all.unlisted.as_ref());
    let body = html! {
        (look::heading(Section::Queues, "Queues", html! {}))
        (listing.toolbar("Filter by name", html! {}))
        div { @if let Some(gap) = gap { (look::missing("the whole list", gap)) } }
        @if !shown.is_empty() {
            (look::table(&[&["Queue", "State", "#Workers"][..], &COUNTS].concat(), rows)) (pager)
        } @else if visit.fields.has("q") {
            p.empty { "No queue matches." }
        } @else if gap.is_none() {
            section.empty {
                h2 { "No queues yet" }
                p { "The workers of a queue share a topic record by record. Failed records are retried, and end as dead letters." }
                (look::command(&visit.command(&["queue", "create", "my-queue", "--topic", "TOPIC"])))
            }
        }
    };
    Ok(Page::new(Section::Queues, "Queues").render(&visit, body))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tab {
    Summary,
    Jobs,
    DeadLetters,
}

/// The name, the actions and the tabs.
fn head(visit: &Visit, queue: &QueueView, current: Tab) -> Html {
    let (name, dead) = (visit.part("queue"), dead_letters(queue));
    let at = address::queue(name);
    let button = |text: &str| look::button(visit, &format!("{at}/{}", text.to_lowercase()), text);
    // Above a filtered list of letters, a button that redrives all of them would mislead.
    let has_redrive = dead.is_some() && current != Tab::DeadLetters;
    let buttons = html! {
        @if let Some(topic) = dead { a.button href=(address::topic(topic)) { "Dead-letter topic" } }
        @if has_redrive { (button("Redrive")) }
        (button(if queue.is_paused { "Resume" } else { "Pause" }))
        (button("Delete"))
    };
    let tabs = [
        (at.clone(), "Summary"),
        (format!("{at}/jobs"), "Jobs"),
        (format!("{at}/dead"), "Dead letters"),
    ];
    let shown = &tabs[..tabs.len() - usize::from(dead.is_none())];
    html! {
        (look::heading(Section::Queues, name, buttons))
        @if visit.allows(Allow::Records) { (look::tabs(shown, tabs[current as usize].1)) }
    }
}

pub(super) async fn one(visit: Visit) -> PageResult {
    let name = visit.part("queue");
    let queue = visit.admin().describe_queue(name).await?;
    let (shown, pager) = Listing::new(&visit).page(&queue.partitions);
    let rows = html! {
        @for one in shown {
            tr data-key={ (one.topic) "/" (one.partition) } {
                td.name {
                    a href={ (address::topic(&one.topic)) "/partitions" } { (one.topic) "/" (one.partition) }
                    @if one.counts.is_full { " " (look::state(Tone::Warning, "full")) }
                }
                @for offset in [one.first_unfinished_offset, one.end_offset] { (look::cell(offset.map(|offset| look::number(offset.get())))) }
                @for value in values(&one.counts) { td.n { (value) } }
            }
        }
    };
    let counts = &queue.counts;
    let body = html! {
        (head(&visit, &queue, Tab::Summary))
        div.figures {
            (look::figure("State", state(&queue)))
            @for (name, value) in COUNTS.iter().zip(values(counts)) { (look::figure(&name[1..], value)) }
            (look::figure("Expired", look::number(counts.expired_total)))
        }
        div {
            @if counts.is_full { (look::notice(Tone::Warning, "A full partition takes no new records until some of its unfinished ones are done.")) }
            (unwritten_letters(counts))
        }
        div { @if !shown.is_empty() { (look::table(&[&["Partition", "#Done up to", "#End"][..], &COUNTS].concat(), rows)) (pager) } }
        p.muted { "Waiting records have a back-off or a delay. Blocked ones wait for an earlier record of their key." }
        (workers_and_settings(&queue))
    };
    Ok(Page::new(Section::Queues, name).render(&visit, body))
}

fn unwritten_letters(counts: &QueueCounts) -> Html {
    html! {
        @if let Some(why) = &counts.dead_letter_error {
            (look::notice(Tone::Warning, format!("{} cannot be written: {why}.", look::count(counts.dead, "dead letter"))))
        }
    }
}

fn workers_and_settings(queue: &QueueView) -> Html {
    let workers = html! {
        @for one in queue.members.iter().take(WORKERS_SHOWN) {
            tr { td.text { (one.client_name) " " small.mono { (one.id) } } td { (one.client_host) } td.n { (look::number(one.leased)) } }
        }
    };
    let settings = html! { @for one in &queue.settings { tr { td.key { (one.key) } td.value.own[!one.is_default] { (one.value) } } } };
    html! {
        section {
            h2 { "Workers" }
            @if queue.members.is_empty() { p.muted { "None at present." } } @else { (look::table(&["Worker", "Address", "#Leased"], workers)) }
            @if queue.members.len() > WORKERS_SHOWN { p.muted { "The first " (WORKERS_SHOWN) " of " (queue.members.len()) " are shown." } }
        }
        section { h2 { "Settings" } (look::table(&["Setting", "Value"], settings)) }
    }
}
