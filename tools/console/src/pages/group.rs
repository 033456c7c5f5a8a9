//! A consumer group: its position in each partition, and its members.

pub(super) mod actions;

use std::collections::BTreeMap;

use highwater_client::{
    GroupDescription, GroupEngine, GroupMember, GroupPosition, PartitionName, Timestamp,
};
use highwater_diagnosis::{Group, GroupScope};
use maud::{Html, html};

use super::groups;
use crate::look::{self, Listing, Page, Section, Tone};
use crate::visit::{PageResult, Visit};
use crate::{Allow, address};

const MEMBERS_SHOWN: usize = 200;
const TOPICS_SHOWN: usize = 10;

pub(super) async fn page(visit: Visit) -> PageResult {
    let (name, admin) = (visit.part("group"), visit.admin());
    let scope = GroupScope::Named(vec![name.to_owned()]);
    let (group, snapshot) = tokio::join!(admin.describe_group(name), visit.snapshot_groups(scope));
    let group = group?;
    let listed = snapshot.all_groups().find(|one| one.name == name);
    let lag = listed.and_then(Group::lag);
    let pace = listed.and_then(|listed| listed.pace.as_ref());
    let mut partitions = BTreeMap::<_, (Option<&GroupMember>, Option<&GroupPosition>)>::new();
    for member in &group.members {
        let own = member.partitions.iter();
        partitions.extend(own.map(|at| (at, (Some(member), None))));
    }
    let positions = listed.and_then(|listed| listed.positions.as_ref().ok());
    for position in positions.into_iter().flatten() {
        partitions.entry(&position.partition).or_default().1 = Some(position);
    }
    let known = partitions
        .values()
        .map(|(_, position)| position.and_then(|one| one.committed));
    let uncommitted = known.filter(|one| lag.is_some() && one.is_none()).count();
    let partitions: Vec<_> = partitions.into_iter().collect();
    let (shown, pager) = Listing::new(&visit).page(&partitions);
    let rows = html! { @for (at, (member, position)) in shown { (row(&visit, at, *member, *position, snapshot.at)) } };
    let at = |page: &str| format!("{}/{page}", address::group(name));
    let buttons = html! {
        (look::button(&visit, &at("reset"), "Reset offsets"))
        (look::button(&visit, &at("forget"), "Forget a topic"))
        (look::button(&visit, &at("delete"), "Delete"))
    };
    let body = html! {
        (look::heading(Section::Groups, name, buttons))
        div.figures {
            (look::figure("State", groups::state(group.state)))
            (look::figure("Members", group.members.len()))
            @if let Some(lag) = &lag {
                (look::figure("Records behind", groups::records_behind(lag)))
                (look::figure("Time behind", look::span(lag.time)))
                @if let Some(time) = groups::caught_up_in(lag, pace) { (look::figure("Caught up in", time)) }
            } @else {
                (look::figure("Records behind", look::NONE))
            }
            @if let Some(pace) = pace {
                (look::figure("Read", format!("{}/s", look::number(pace.read_per_second as u64))))
                (look::figure("Written", format!("{}/s", look::number(pace.written_per_second as u64))))
            }
        }
        div {
            @if let Some(note) = &group.note { (look::notice(Tone::Warning, look::sentence(note))) }
            @if let Some(Err(gap)) = listed.map(|listed| &listed.positions) { (look::missing("the offsets", gap)) }
            @if listed.is_none() { (groups::gaps(&snapshot)) }
            @if let Some(listed) = listed.filter(|listed| !listed.left_topics.is_empty()) {
                (look::notice(Tone::Quiet, format!("No member reads {}, so the group is not stuck there. That lag counts until the group forgets the topic.", look::joined(&listed.left_topics, ", "))))
            }
            @if uncommitted > 0 {
                (look::notice(Tone::Quiet, format!("In {} without a committed offset, all records count, although a consumer that starts at the end skips them.", look::count(uncommitted, "partition"))))
            }
        }
        div { @if !shown.is_empty() {
            (look::table(&["Partition", "Member", "#Committed", "#End", "#Records behind", "#Time behind", "#Last commit"], rows)) (pager)
        } }
        (members(&group))
    };
    Ok(Page::new(Section::Groups, name).render(&visit, body))
}

fn row(
    visit: &Visit,
    at: &PartitionName,
    member: Option<&GroupMember>,
    position: Option<&GroupPosition>,
    now: Timestamp,
) -> Html {
    let topic = address::topic(&at.topic);
    let committed = position.and_then(|position| position.committed).map(|offset| {
        let text = look::number(offset.get());
        html! {
            @if visit.allows(Allow::Records) {
                a href={ (topic) "/browse?order=oldest&partition=" (at.partition) "&from=" (offset) } title="The next records of the group" { (text) }
            } @else { (text) }
        }
    });
    html! {
        tr data-key=(at) {
            td.name { a href={ (topic) "/partitions" } { (at) } }
            td.text { @match member { Some(member) => span title=(member.id) { (label(member)) }, None => span.muted { (look::NONE) } } }
            (look::cell(committed))
            (look::cell(position.and_then(|position| position.end).map(|end| look::number(end.get()))))
            (look::cell(position.and_then(GroupPosition::lag).map(look::number)))
            (look::cell(position.and_then(|position| position.waiting).map(look::span)))
            (look::cell(position.and_then(|position| position.committed_at).map(|at| groups::ago(at, now))))
        }
    }
}

/// Members often share the name of their client, so the end of the id tells them apart.
fn label(member: &GroupMember) -> Html {
    let id = &member.id;
    let end = &id[id.floor_char_boundary(id.len().saturating_sub(6))..];
    html! { (member.instance.as_ref().unwrap_or(&member.client_name)) " " small.mono { (end) } }
}

fn members(group: &GroupDescription) -> Html {
    let rows = html! {
        @for member in group.members.iter().take(MEMBERS_SHOWN) {
            tr {
                td.text title=(member.id) { (label(member)) }
                td { (member.client_host) @if let Some(rack) = member.rack.as_ref().filter(|rack| !rack.is_empty()) { " " span.tag title="Rack" { (rack) } } }
                td.text { (look::joined(member.topics.iter().take(TOPICS_SHOWN), ", ")) @if member.topics.len() > TOPICS_SHOWN { " and " (member.topics.len() - TOPICS_SHOWN) " more" } @if let Some(pattern) = &member.pattern { " " code { (pattern) } } }
                td.n {
                    (member.partitions.len())
                    @if group.engine == GroupEngine::Consumer && member.target != member.partitions { " → " (member.target.len()) }
                }
            }
        }
    };
    html! {
        section {
            h2 { "Members" }
            @if group.members.is_empty() {
                p.muted { "None at present. The offsets are kept for the next one." }
            } @else {
                (look::table(&["Member", "Address", "Subscription", "#Partitions"], rows))
            }
            p.muted {
                @if group.members.len() > MEMBERS_SHOWN { "The first " (MEMBERS_SHOWN) " are shown. " }
                @if group.engine == GroupEngine::Classic { "Classic protocol" } @else { "Consumer protocol" }
                @if !group.assignor.is_empty() { " · assignor " (group.assignor) }
                " · epoch " (group.epoch)
                @if let Some(node) = group.coordinator { " · coordinated by broker " (node) }
            }
        }
    }
}
