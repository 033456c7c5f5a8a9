//! The list of consumer groups.

use std::cmp::Reverse;
use std::time::Duration;

use highwater_client::{GroupState, Timestamp};
use highwater_diagnosis::{ClusterSnapshot, Gap, Group, GroupScope, Lag, Pace};
use maud::{Html, html};

use crate::address;
use crate::look::{self, Listing, Page, Section, Tone};
use crate::visit::{PageResult, Visit};

const TOPICS_SHOWN: usize = 3;

pub(super) async fn page(visit: Visit) -> PageResult {
    let listing = Listing::new(&visit);
    // Sorting by lag needs that of all groups; otherwise that of the rows is enough.
    let groups = match listing.sorted_by() {
        "records" | "time" => GroupScope::Lag,
        _ => {
            let names = visit.snapshot_groups(GroupScope::Names).await;
            let rows = rows(&names, &listing);
            let (shown, _) = listing.page(&rows);
            GroupScope::Named(shown.iter().map(|group| group.name.clone()).collect())
        }
    };
    let snapshot = visit.snapshot_groups(groups).await;
    let rows = rows(&snapshot, &listing);
    let (shown, pager) = listing.page(&rows);
    let heads = html! {
        (listing.column("Group", "name")) (look::column("State")) (listing.column("#Members", "members")) (look::column("Topics"))
        (listing.column("#Records behind", "records")) (listing.column("#Time behind", "time"))
        (look::column("#Caught up in")) (look::column("#Last commit"))
    };
    let body = html! {
        (look::heading(Section::Groups, "Groups", html! {}))
        (listing.toolbar("Filter by name", html! {}))
        div { (gaps(&snapshot)) }
        @if !shown.is_empty() {
            div.groups { (look::table_with(heads, html! { @for group in shown { (row(group, snapshot.at)) } })) }
            (pager)
        } @else if visit.fields.has("q") {
            p.empty { "No group matches." }
        } @else if snapshot.groups.is_ok() {
            section.empty {
                h2 { "No consumer groups yet" }
                p { "The members of a group share the partitions of a topic, and the cluster remembers how far they have read." }
                (look::command(&visit.command(&["consume", "TOPIC", "--group", "my-group"])))
            }
        }
    };
    Ok(Page::new(Section::Groups, "Groups").render(&visit, body))
}

fn rows<'a>(snapshot: &'a ClusterSnapshot, listing: &Listing<'_>) -> Vec<&'a Group> {
    let all = snapshot.all_groups();
    let mut rows: Vec<_> = all.filter(|group| listing.matches(&group.name)).collect();
    rows.sort_by_cached_key(|group| {
        Reverse(match listing.sorted_by() {
            "members" => Some(u64::from(group.members)),
            "records" => group.lag().map(|lag| lag.records),
            "time" => group.lag().map(|lag| lag.time.as_secs()),
            _ => None,
        })
    });
    rows
}

fn row(group: &Group, now: Timestamp) -> Html {
    let (lag, topics) = (group.lag(), group.topics());
    html! {
        tr data-key={ "=" (group.name) } {
            td.name { a href=(address::group(&group.name)) { (group.name) } }
            td { (state(group.state)) }
            td.n { (group.members) }
            td.list {
                @for topic in topics.iter().take(TOPICS_SHOWN) { a href=(address::topic(topic)) { (topic) } " " }
                @if topics.len() > TOPICS_SHOWN { span.muted { (topics.len() - TOPICS_SHOWN) " more" } }
            }
            (lag_cells(lag.as_ref()))
            (look::cell(lag.as_ref().and_then(|lag| caught_up_in(lag, group.pace.as_ref()))))
            (look::cell(lag.and_then(|lag| lag.last_commit).map(|at| ago(at, now))))
        }
    }
}

/// Which groups may be missing from a snapshot.
pub(super) fn gaps(snapshot: &ClusterSnapshot) -> Html {
    html! {
        @match &snapshot.groups {
            Err(gap) => (look::missing("the groups", gap)),
            Ok(groups) => {
                @for (node, gap) in &groups.missing { (look::missing(&format!("the groups of broker {node}"), gap)) }
                @if groups.loading > 0 { (look::missing("the groups of some coordinators", "they are offline or reading their logs")) }
            }
        }
    }
}

/// Says how many groups may be missing among the readers of a topic.
pub(super) fn unexamined(snapshot: &ClusterSnapshot) -> Html {
    let is_unasked = |group: &&Group| matches!(group.positions, Err(Gap::NotRequested));
    let others = snapshot.all_groups().filter(is_unasked).count();
    let what = format!("the topics of {}", look::count(others, "group"));
    html! { @if others > 0 { (look::missing(&what, "there are too many groups")) } }
}

pub(super) fn state(state: GroupState) -> Html {
    match state {
        GroupState::Stable => look::state(Tone::Good, "stable"),
        GroupState::Assigning => look::state(Tone::Warning, "assigning"),
        GroupState::Reconciling => look::state(Tone::Warning, "reconciling"),
        GroupState::Empty => look::state(Tone::Quiet, "empty"),
    }
}

/// If a leader did not respond, the lag is a lower bound.
pub(super) fn records_behind(lag: &Lag) -> String {
    let at_least = if lag.is_complete { "" } else { "≥ " };
    format!("{at_least}{}", look::number(lag.records))
}

pub(super) fn lag_cells(lag: Option<&Lag>) -> Html {
    html! { (look::cell(lag.map(records_behind))) (look::cell(lag.map(|lag| look::span(lag.time)))) }
}

/// `None` for a group that keeps up: between two commits it is always a few seconds behind.
pub(super) fn caught_up_in(lag: &Lag, pace: Option<&Pace>) -> Option<String> {
    let pace = pace.filter(|_| lag.records > 0 && lag.time >= Duration::from_secs(10))?;
    let time = pace.gone_in(lag.records);
    Some(time.map_or_else(|| "never at this pace".to_owned(), look::span))
}

pub(super) fn since(at: Timestamp, now: Timestamp) -> Duration {
    let millis = now.millis().saturating_sub(at.millis());
    Duration::from_millis(millis.max(1).unsigned_abs())
}

pub(super) fn ago(at: Timestamp, now: Timestamp) -> String {
    format!("{} ago", look::span(since(at, now)))
}
