//! Setting and deleting the offsets of a group.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::moment::now;
use highwater_client::range::{Place, Reset};
use highwater_client::{Offset, PartitionId, PartitionName};
use highwater_diagnosis::text::maybe_skipped;
use maud::{Html, html};

use crate::action::{self, Action, Plan};
use crate::address;
use crate::fields::parse;
use crate::look::{self, Tone};
use crate::pages::places;
use crate::visit::{PageResult, Problem, Visit};

/// The group of the path, as it is now.
struct Group<'a> {
    name: &'a str,
    members: usize,
    committed: BTreeMap<PartitionName, Offset>,
}

impl<'a> Group<'a> {
    async fn of(visit: &'a Visit) -> Result<Self, Problem> {
        let (name, admin) = (visit.part("group"), visit.admin());
        let members = admin.describe_group(name).await?.members.len();
        let offsets = admin.group_offsets(name).await?.into_iter();
        let committed = offsets.map(|(at, committed)| (at, committed.offset));
        Ok(Self {
            name,
            members,
            committed: committed.collect(),
        })
    }

    fn topics(&self) -> BTreeSet<&str> {
        self.committed.keys().map(|at| at.topic.as_str()).collect()
    }

    fn members_notice(&self) -> Html {
        let members = look::count(self.members, "member");
        let text = format!("The group has {members}. Stop all of them first.");
        html! { @if self.members > 0 { (look::notice(Tone::Warning, text)) } }
    }
}

pub(crate) async fn reset(visit: Visit) -> PageResult {
    let group = Group::of(&visit).await?;
    let topics = look::joined(group.topics(), ",");
    let help =
        "start, end, an offset, -50 for the last 50 records, @-1h, or @2026-01-31T12:00 (in UTC).";
    let inputs = html! {
        (action::input(&visit, "to", "Continue at", "", help))
        div.pair {
            (action::input(&visit, "topics", "Topics", &topics, "With commas."))
            (action::input(&visit, "partitions", "Partitions", "", "With commas. Empty: all."))
        }
    };
    let title = format!("Reset the offsets of {}", group.name);
    let action = Action::new(title, "Set offsets", address::group(group.name));
    let plan = resetting(&visit, &group).await;
    action.inputs(inputs).dangerous().run(&visit, plan).await
}

async fn resetting<'a>(visit: &'a Visit, group: &'a Group<'a>) -> Result<Plan<'a>, Problem> {
    let to = visit.fields.needed("to", "Enter the new position.")?;
    let mut topics: BTreeSet<String> = visit.fields.list("topics")?.into_iter().collect();
    if visit.fields.all("topics").next().is_none() {
        topics.extend(group.topics().into_iter().map(str::to_owned));
    }
    if topics.is_empty() {
        return Err(Problem::incomplete("Enter a topic."));
    }
    let partitions = visit.fields.list::<PartitionId>("partitions")?;
    let target = Place::parse(to, now()).map_err(|error| Problem::bad(format!("{error}.")))?;
    let mut moves = Vec::new();
    for topic in &topics {
        for place in places::resolve(visit, topic, &partitions, target).await? {
            let at = PartitionName::new(topic, place.partition);
            let before = group.committed.get(&at).copied();
            let reset = Reset::plan(at, place.bounds, before, place.to).map_err(|error| {
                Problem::bad(format!("{error}.")).hint("Choose the partitions.")
            })?;
            moves.push((reset, place));
        }
    }
    let rows = html! {
        @for (reset, place) in moves.iter().take(places::SHOWN_MAX) {
            tr {
                td { (reset.partition) }
                (look::cell(reset.before.map(|before| look::number(before.get()))))
                td.n { (look::number(reset.to.get())) }
                td.nowrap {
                    @match (reset.again, reset.skipped) {
                        _ if reset.before.is_none() => "first offset",
                        (0, 0) => span.muted { "unchanged" },
                        (again, 0) => { (look::number(again)) " again" },
                        (_, skipped) => (look::state(Tone::Warning, format!("{} skipped", look::number(skipped)))),
                    }
                }
                td { (place.first_record()) }
            }
        }
    };
    let again: u64 = moves.iter().map(|(reset, _)| reset.again).sum();
    let skipped: u64 = moves.iter().map(|(reset, _)| reset.skipped).sum();
    let effect = html! {
        (group.members_notice())
        p { b { (look::count(again, "record")) } " will be read again, and " b { (look::number(skipped)) } " will never be read." }
        @if let Some(warning) = maybe_skipped(moves.iter().map(|(reset, _)| reset)) { (look::notice(Tone::Warning, warning)) }
        (look::table(&["Partition", "#Committed", "#New", "Change", "First record then"], rows))
        (places::more(moves.len()))
    };
    let list = look::joined(&partitions, ",");
    let mut words = vec!["group", "reset", group.name, "--to", to];
    words.extend(topics.iter().flat_map(|topic| ["--topic", topic]));
    words.extend(["-p", &list].into_iter().filter(|_| !list.is_empty()));
    let shown = moves.iter().map(|(reset, _)| {
        let before = look::joined(reset.before, "");
        format!("{}:{before}:{}", reset.partition, reset.to)
    });
    let command = visit.command_with_name(&words);
    let plan = Plan::new(effect, command, set_as_shown(visit, group));
    Ok(plan.pinned(&look::joined(shown, " ")))
}

/// Sets the offsets that the viewer has seen, unless the group has moved since then.
async fn set_as_shown(visit: &Visit, group: &Group<'_>) -> PageResult {
    let mut offsets = BTreeMap::new();
    for entry in action::shown(visit).split(' ') {
        let mut parts = entry.split(':');
        let mut next = || parts.next().unwrap_or_default();
        let (at, before, to): (PartitionName, _, _) = (parse("plan", next())?, next(), next());
        if look::joined(group.committed.get(&at), "") != before {
            let message =
                format!("Nothing was set: the group has committed in {at} since the preview.");
            return Err(Problem::conflict(message).hint("Here is a new one."));
        }
        offsets.insert(at, parse("plan", to)?);
    }
    let admin = visit.admin();
    admin.set_group_offsets(group.name, &offsets).await?;
    Ok(visit.done(&address::group(group.name), "The offsets are set."))
}

pub(crate) async fn forget(visit: Visit) -> PageResult {
    let group = Group::of(&visit).await?;
    let (topics, back) = (group.topics(), address::group(group.name));
    let topic = visit.fields.get("topic").or(topics.first().copied());
    let topic = topic.unwrap_or_default();
    let own = group.committed.keys().filter(|at| at.topic == topic);
    let partitions: BTreeSet<_> = own.cloned().collect();
    let effect = html! {
        p {
            "The offsets in " (look::count(partitions.len(), "partition")) " of " b { (topic) } " are deleted; the records stay. "
            "Stop its consumers of this topic first."
        }
    };
    let command = visit.command_with_name(&["group", "forget", group.name, "--topic", topic]);
    let plan = Plan::new(effect, command, async {
        let admin = visit.admin();
        admin.delete_group_offsets(group.name, &partitions).await?;
        // A group without members and offsets may be gone.
        let next = if topics.len() > 1 { &back } else { "/groups" };
        Ok(visit.done(next, format!("{} has forgotten {topic}.", group.name)))
    });
    let plan = (!partitions.is_empty()).then_some(plan);
    let plan = plan.ok_or_else(|| Problem::conflict("The group has no such offsets."));
    let options = topics.iter().map(|topic| (topic, topic));
    let inputs = action::select(&visit, "topic", "Topic", options);
    let title = format!("Forget a topic of {}", group.name);
    let action = Action::new(title, "Delete offsets", &back);
    action.inputs(inputs).dangerous().run(&visit, plan).await
}

pub(crate) async fn delete(visit: Visit) -> PageResult {
    let group = Group::of(&visit).await?;
    let name = group.name;
    let effect = html! {
        (group.members_notice())
        p {
            "This deletes the offsets in " b { (look::count(group.committed.len(), "partition")) } "; the records stay. "
            "A new member would start where its own settings say."
        }
    };
    let command = visit.command_with_name(&["group", "delete", name]);
    let plan = Plan::new(effect, command, async {
        visit.admin().delete_group(name).await?;
        Ok(visit.done("/groups", format!("Group {name} is deleted.")))
    });
    let title = format!("Delete {name}?");
    let action = Action::new(title, "Delete group", address::group(name));
    action.typed(name).run(&visit, Ok(plan)).await
}
