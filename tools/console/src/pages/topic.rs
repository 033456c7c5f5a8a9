//! What the tabs of a topic share, and the tab with its groups and queues.

pub(super) mod actions;
pub(super) mod http;
pub(super) mod partitions;
mod queues;
pub(super) mod settings;
mod tier;

use highwater_client::{GroupPosition, TopicDescription};
use highwater_diagnosis::{ClusterSnapshot, Condition, Group, GroupScope, Lag};
use maud::{Html, html};

use super::{groups, topics};
use crate::look::{self, Page, Section, Tone};
use crate::visit::{PageResult, Problem, Visit, see_other};
use crate::{Allow, address};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tab {
    Records,
    Partitions,
    Groups,
    Settings,
    Http,
}

pub(super) async fn page(visit: Visit) -> PageResult {
    let may_read = visit.allows(Allow::Records);
    let tab = if may_read { "/browse" } else { "/partitions" };
    let address = address::topic(visit.part("topic")) + tab;
    let fields = &[("done", visit.fields.text("done"))];
    Ok(see_other(&address::with(&address, fields)))
}

/// The name, the actions and the tabs.
pub(crate) fn head(visit: &Visit, name: &str, current: Tab) -> Html {
    let at = |page: &str| format!("{}/{page}", address::topic(name));
    let buttons = html! {
        @if !topics::is_internal(name) {
            (look::button(visit, &at("send"), "Send a record"))
            (look::button(visit, &at("add-partitions"), "Add partitions"))
            (look::button(visit, &at("set-replicas"), "Change replicas"))
            (look::button(visit, &at("trim"), "Trim"))
            (look::button(visit, &at("delete"), "Delete"))
        }
    };
    let tabs = [
        (at("browse"), "Records"),
        (at("partitions"), "Partitions"),
        (at("groups"), "Groups"),
        (at("settings"), "Settings"),
        (at("http"), "HTTP"),
    ];
    let shown = &tabs[usize::from(!visit.allows(Allow::Records))..];
    html! { (look::heading(Section::Topics, name, buttons)) (look::tabs(shown, tabs[current as usize].1)) }
}

/// The topic of the path. If the snapshot lacks it, the brokers say whether it is new, missing or forbidden.
async fn find(visit: &Visit, snapshot: &ClusterSnapshot) -> Result<TopicDescription, Problem> {
    let name = visit.part("topic");
    let mut topics = snapshot.topics.iter().flatten();
    match topics.find(|topic| topic.name == name) {
        Some(topic) => Ok(topic.clone()),
        None => Ok(visit.admin().describe_topic(name).await?),
    }
}

pub(super) fn condition(condition: Condition) -> Html {
    match condition {
        Condition::Offline => look::state(Tone::Bad, "offline"),
        Condition::BelowMinIsr => look::state(Tone::Bad, "below min ISR"),
        Condition::AtMinIsr => look::state(Tone::Warning, "at min ISR"),
        Condition::UnderReplicated => look::state(Tone::Warning, "under-replicated"),
        Condition::Healthy => look::state(Tone::Good, "healthy"),
    }
}

/// The groups with committed offsets in a topic, each with its lag there.
fn readers<'a>(snapshot: &'a ClusterSnapshot, topic: &TopicDescription) -> Vec<(&'a Group, Lag)> {
    let all = snapshot.all_groups();
    let readers = all.filter_map(|group| {
        let positions = group.positions.iter().flatten();
        let own = positions.filter(|at| at.partition.topic == topic.name);
        let own: Vec<GroupPosition> = own.cloned().collect();
        (!own.is_empty()).then(|| (group, Lag::of(&own, topic.partitions.len())))
    });
    readers.collect()
}

pub(super) async fn groups(visit: Visit) -> PageResult {
    let snapshot = visit
        .snapshot_readers(GroupScope::Lag, GroupScope::Lag)
        .await;
    let topic = find(&visit, &snapshot).await?;
    let readers = readers(&snapshot, &topic);
    let rows = html! {
        @for (group, lag) in &readers {
            tr data-key=(group.name) {
                td.name { a href=(address::group(&group.name)) { (group.name) } }
                td { (groups::state(group.state)) }
                td.n { (group.members) }
                (groups::lag_cells(Some(lag)))
                (look::cell(lag.last_commit.map(|at| groups::ago(at, snapshot.at))))
            }
        }
    };
    let of_queues = queues::table(&snapshot, &topic.name);
    let body = html! {
        (head(&visit, &topic.name, Tab::Groups))
        div { (groups::gaps(&snapshot)) (groups::unexamined(&snapshot)) (super::queues::gaps(&snapshot)) }
        @if readers.is_empty() && of_queues.is_none() {
            section.empty {
                p { "No group has committed an offset in this topic. This command reads it as a member of one:" }
                (look::command(&visit.command(&["consume", &topic.name, "--group", "my-group"])))
            }
        } @else if !readers.is_empty() {
            (look::table(&["Group", "State", "#Members", "#Records behind", "#Time behind", "#Last commit"], rows))
        }
        @if let Some(table) = &of_queues { section { h2 { "Queues" } (table) } }
    };
    Ok(Page::new(Section::Topics, &topic.name).render(&visit, body))
}
