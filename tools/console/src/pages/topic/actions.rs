//! Creating, growing, replicating, trimming and deleting a topic.

use highwater_client::moment::now;
use highwater_client::range::Place;
use highwater_client::{ErrorCode, LoadQuery, NewTopic, Offset, PartitionId, sum_topics};
use highwater_diagnosis::GroupScope;
use highwater_protocol::messages::PROTECTED;
use maud::{Html, html};

use super::{queues, readers};
use crate::action::{self, Action, Plan};
use crate::address;
use crate::fields::parse;
use crate::look::{self, Page, Section, Tone};
use crate::pages::{groups, load, places};
use crate::visit::{PageResult, Problem, Visit};

/// The groups that the preview of a deletion names.
const READERS_SHOWN: usize = 10;

pub(crate) async fn create(visit: Visit) -> PageResult {
    let inputs = html! {
        (action::input(&visit, "name", "Name", "", "Letters, digits, dots, dashes and underscores."))
        div.pair {
            (action::input(&visit, "partitions", "Partitions", "", "Empty: the broker's default. More can be added later."))
            (action::input(&visit, "replicas", "Replicas", "", "Empty: the broker's default."))
        }
        label {
            span { "Settings" }
            textarea name="settings" rows="3" spellcheck="false" placeholder="retention.ms=3d" { (visit.fields.text("settings")) }
            small { "One KEY=VALUE on each line. They can be changed later." }
        }
    };
    let action = Action::new("Create a topic", "Create topic", "/topics");
    let plan = creation(&visit).await;
    action.inputs(inputs).run(&visit, plan).await
}

async fn creation(visit: &Visit) -> Result<Plan<'_>, Problem> {
    let fields = &visit.fields;
    let name = fields.needed("name", "Enter a name.")?;
    let (mut topic, mut words) = (NewTopic::new(name), vec!["topic", "create", name]);
    if let Some(partitions) = fields.parsed("partitions")? {
        topic = topic.partitions(partitions);
        words.extend(["-p", fields.text("partitions").trim()]);
    }
    if let Some(replicas) = fields.parsed("replicas")? {
        topic = topic.replicas(replicas);
        words.extend(["-r", fields.text("replicas").trim()]);
    }
    let lines = fields.text("settings").lines().map(str::trim);
    let mut settings = Vec::new();
    for line in lines.filter(|line| !line.is_empty()) {
        let pair = line.split_once('=');
        let (key, value) =
            pair.ok_or_else(|| Problem::bad(format!("\"{line}\" is not KEY=VALUE.")))?;
        topic = topic.config(key.trim(), value.trim());
        settings.push(format!("{}={}", key.trim(), value.trim()));
    }
    words.extend(settings.iter().flat_map(|setting| ["-c", setting]));
    let trial = topic.clone().validate_only();
    let checked = visit.admin().create_topic(trial).await?;
    let effect = html! {
        p { b { (name) } " gets " (look::count(checked.partitions, "partition")) " with " (look::count(checked.replicas, "replica")) @if checked.partitions > 1 { " each" } "." }
    };
    Ok(Plan::new(effect, visit.command(&words), async move {
        visit.admin().create_topic(topic).await?;
        Ok(visit.done(&address::topic(name), format!("Topic {name} created.")))
    }))
}

/// What the page for deleting a topic shows in place of its form.
fn protection(visit: &Visit, name: &str) -> Html {
    let configure = address::topic(name) + "/configure";
    let lift = address::with(&configure, &[("key", PROTECTED)]);
    html! {
        section.empty {
            h1 { (name) " is protected" }
            p { "Nobody can delete this topic until its setting " code { (PROTECTED) } " is off." }
            p { (look::button(visit, &lift, "Change the setting")) }
            (look::command(&visit.command(&["topic", "config", name, "set", "protected=off"])))
        }
    }
}

pub(crate) async fn delete(visit: Visit) -> PageResult {
    let name = visit.part("topic");
    // A form that was sent goes to the controller, so that its denial is audited.
    if !visit.is_post {
        let checked = visit.admin().validate_deletion(name).await;
        if checked.is_err_and(|error| error.broker_code() == Some(ErrorCode::TopicProtected)) {
            let page = Page::new(Section::Topics, name).still();
            return Ok(page.render(&visit, protection(&visit, name)));
        }
    }
    let topic = visit.admin().describe_topic(name).await?;
    let snapshot = visit
        .snapshot_readers(GroupScope::Lag, GroupScope::All)
        .await;
    let query = LoadQuery::new().replicas().only([name]);
    let loads = load::ask(&visit, &snapshot, format!("replicas {name}"), query).await;
    let for_queues = queues::on_deletion(&visit, &snapshot, name).await;
    let readers = readers(&snapshot, &topic);
    let totals = sum_topics(loads.iter());
    let total = totals.get(name);
    let effect = html! {
        p {
            "This deletes " b { (look::count(topic.partitions.len(), "partition")) }
            @if let Some(total) = total { " with up to " b { (look::count(total.records, "record")) } " (" (look::bytes(total.led_bytes)) ")" }
            "."
        }
        @if total.is_some_and(|total| total.produced_records_per_second > 0) {
            (look::notice(Tone::Warning, "A producer is writing to this topic."))
        }
        @for (group, lag) in readers.iter().take(READERS_SHOWN) {
            (look::notice(Tone::Warning, html! {
                "Group " a href=(address::group(&group.name)) { (group.name) } " reads it"
                @if let Some(at) = lag.last_commit { "; its last commit was " (groups::ago(at, snapshot.at)) } "."
            }))
        }
        @if readers.len() > READERS_SHOWN {
            (look::notice(Tone::Warning, format!("The list leaves out {}.", look::count(readers.len() - READERS_SHOWN, "more group"))))
        }
        (groups::unexamined(&snapshot))
        (for_queues)
    };
    let plan = Plan::new(effect, visit.command(&["topic", "delete", name]), async {
        visit.admin().delete_topic(name).await?;
        Ok(visit.done("/topics", format!("Topic {name} is deleted.")))
    });
    let title = format!("Delete {name}?");
    let action = Action::new(title, "Delete topic", address::topic(name));
    action.typed(name).run(&visit, Ok(plan)).await
}

pub(crate) async fn add_partitions(visit: Visit) -> PageResult {
    let name = visit.part("topic");
    let now = visit.admin().describe_topic(name).await?.partitions.len();
    let back = address::topic(name) + "/partitions";
    let plan = visit.fields.parsed::<u32>("to").and_then(|to| {
        let to = to.filter(|to| *to as usize > now);
        let to = to.ok_or_else(|| Problem::incomplete(&format!("Enter a number above {now}.")))?;
        let effect = html! {
            p { (name) " grows from " (now) " to " b { (look::count(to, "partition")) } ". Partitions cannot be removed." }
            (look::notice(Tone::Warning, "Most keys get another partition, so readers may see their new records before older ones."))
        };
        let command = visit.command(&["topic", "add-partitions", name, "--to", &to.to_string()]);
        let (visit, back) = (&visit, &back);
        Ok(Plan::new(effect, command, async move {
            visit.admin().add_partitions(name, to).await?;
            Ok(visit.done(back, format!("{name} has {to} partitions.")))
        }))
    });
    let inputs = action::input(&visit, "to", "New total", &now.to_string(), "");
    let title = format!("Add partitions to {name}");
    let action = Action::new(title, "Add partitions", &back);
    action.inputs(inputs).run(&visit, plan).await
}

pub(crate) async fn set_replicas(visit: Visit) -> PageResult {
    let name = visit.part("topic");
    let topic = visit.admin().describe_topic(name).await?;
    let now = topic.replication_factor();
    let help = "Every partition gets this number, each replica on another broker.";
    let inputs = action::input(&visit, "to", "Replicas", &now.to_string(), help);
    let title = format!("Change the replicas of {name}");
    let back = address::topic(name) + "/partitions";
    let action = Action::new(title, "Change replicas", back);
    let plan = replicating(&visit, name).await;
    action.inputs(inputs).run(&visit, plan).await
}

async fn replicating<'a>(visit: &'a Visit, name: &'a str) -> Result<Plan<'a>, Problem> {
    let to = visit.fields.parsed::<u16>("to")?;
    let to = to.ok_or_else(|| Problem::incomplete("Enter the number of replicas."))?;
    let checked = visit.admin().validate_replicas(name, to).await?;
    let replicas = look::count(to, "replica");
    if checked.before == to && checked.partitions == 0 {
        let request = format!("{name} has {replicas}. Enter another number.");
        return Err(Problem::incomplete(&request));
    }
    let effect = html! {
        p {
            (name) " goes from " (checked.before) " to " b { (replicas) } ", which changes "
            (look::count(checked.partitions, "partition")) ". Clients can read and write all the time."
        }
        @if to < checked.before {
            (look::notice(Tone::Warning, "Replicas are deleted, so the topic survives fewer failures."))
        }
    };
    let command = visit.command(&["topic", "set-replicas", name, "--to", &to.to_string()]);
    Ok(Plan::new(effect, command, async move {
        visit.admin().set_replicas(name, to).await?;
        Ok(visit.done("/changes", format!("{name} gets {replicas}.")))
    }))
}

pub(crate) async fn trim(visit: Visit) -> PageResult {
    let name = visit.part("topic");
    visit.admin().describe_topic(name).await?;
    let help = "An offset, @-7d, @2026-01-31T12:00 (in UTC), or end for all records.";
    let inputs = html! {
        div.pair {
            (action::input(&visit, "before", "Delete the records before", "", help))
            (action::input(&visit, "partitions", "Partitions", "", "With commas. Empty: all."))
        }
    };
    let title = format!("Trim {name}");
    let back = address::topic(name) + "/partitions";
    let action = Action::new(title, "Delete records", back);
    let plan = trimming(&visit, name).await;
    action.inputs(inputs).typed(name).run(&visit, plan).await
}

async fn trimming<'a>(visit: &'a Visit, name: &'a str) -> Result<Plan<'a>, Problem> {
    visit.admin().validate_record_deletion(name).await?;
    let request = "Enter the first record to keep.";
    let before = visit.fields.needed("before", request)?;
    let place = Place::parse_first_kept(before, now());
    let place = place.map_err(|error| Problem::bad(format!("{error}.")))?;
    let partitions = visit.fields.list::<PartitionId>("partitions")?;
    let mut cuts = places::resolve(visit, name, &partitions, place).await?;
    if let Some(cut) = cuts.iter().find(|cut| cut.to > cut.bounds.end) {
        let (partition, end) = (cut.partition, cut.bounds.end);
        let message = format!("{name}/{partition} ends at offset {end}.");
        return Err(Problem::bad(message).hint("Choose the partitions."));
    }
    cuts.retain(|cut| cut.to > cut.bounds.start);
    if cuts.is_empty() {
        return Err(Problem::conflict("There are no records before that."));
    }
    let kept = cuts.iter().map(|cut| (cut.partition, cut.to)).collect();
    let losses = queues::on_trim(visit, name, &kept).await;
    let records = |cut: &places::Resolved| cut.to.records_since(cut.bounds.start);
    let rows = html! {
        @for cut in cuts.iter().take(places::SHOWN_MAX) {
            tr {
                td.n.narrow { (cut.partition) }
                td.n { (look::number(cut.bounds.start.get())) }
                td.n { (look::number(cut.to.get())) }
                td.n { (look::number(records(cut))) }
                td { (cut.first_record()) }
            }
        }
    };
    let effect = html! {
        p { "Up to " b { (look::count(cuts.iter().map(records).sum::<u64>(), "record")) } " will be deleted." }
        (losses)
        (look::table(&["#Partition", "#Start", "#New start", "#Offsets deleted", "First record then"], rows))
        (places::more(cuts.len()))
    };
    let list = look::joined(&partitions, ",");
    let mut words = vec!["topic", "trim", name, "--before", before];
    words.extend(["-p", &list].into_iter().filter(|_| !list.is_empty()));
    let work = async move {
        let mut shown = Vec::new();
        for cut in action::shown(visit).split(' ') {
            let (partition, to) = cut.split_once('=').unwrap_or_default();
            let partition = parse::<PartitionId>("plan", partition)?;
            shown.push((partition, Some(parse::<Offset>("plan", to)?)));
        }
        visit.admin().delete_records(name, &shown).await?;
        let note = format!("{name} is trimmed.");
        Ok(visit.done(&(address::topic(name) + "/partitions"), note))
    };
    let shown = cuts.iter().map(|c| format!("{}={}", c.partition, c.to));
    let shown = look::joined(shown, " ");
    Ok(Plan::new(effect, visit.command(&words), work).pinned(&shown))
}
