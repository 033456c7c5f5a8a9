//! The partitions of a topic, and the actions on one of them.

use highwater_client::{
    BrokerLoad, Election, LoadQuery, NodeId, OffsetSpec, PartitionDescription, PartitionId,
    PartitionName, ReplicaLoad, ReplicaMove, sum_topics,
};
use highwater_diagnosis::{ClusterSnapshot, Scope};
use maud::{Html, html};
use tokio::time::timeout;

use super::{Tab, condition, find, head, tier};
use crate::action::{self, Action, Plan};
use crate::address;
use crate::look::{self, Listing, Page, Section, Tone};
use crate::pages::load;
use crate::visit::{PART_TIMEOUT, PageResult, Problem, Visit};

pub(crate) async fn page(visit: Visit) -> PageResult {
    let snapshot = visit.snapshot(Scope::BASIC).await;
    let topic = find(&visit, &snapshot).await?;
    let name = topic.name.as_str();
    let query = LoadQuery::new().replicas().only([name]);
    let (shown, pager) = Listing::new(&visit).page(&topic.partitions);
    let (loads, tier) = tokio::join!(
        load::ask(&visit, &snapshot, format!("replicas {name}"), query),
        tier::section(&visit, &snapshot, &topic, shown),
    );
    // The load needs Describe on Cluster. Offsets need only Describe on the topic.
    let offsets = match snapshot.cluster {
        Ok(_) => Vec::new(),
        Err(_) => offsets(&visit, name, shown).await,
    };
    let rows = html! {
        @for (at, partition) in shown.iter().enumerate() {
            @let leader = leader(&loads, name, partition);
            @let bounds = leader.map(|one| (one.log_start.get(), one.high_watermark.get())).or(offsets.get(at).copied().flatten());
            @let action = |page| format!("{}/{page}?partition={}", address::topic(name), partition.partition);
            tr data-key=(partition.partition) {
                td.n.narrow { (partition.partition) }
                td { @match partition.leader { Some(node) => a href=(address::broker(node)) { "Broker " (node) }, None => (look::NONE) } }
                td { (chips(&snapshot, partition, leader)) }
                (look::cell(bounds.map(|(start, _)| look::number(start))))
                (look::cell(bounds.map(|(_, end)| look::number(end))))
                (look::cell(leader.map(|one| look::bytes(one.size_bytes))))
                (load::rate_cell(leader.map(|one| one.written_bytes_per_second as f64)))
                td { (condition(snapshot.condition(name, partition))) }
                td.acts { (look::link(&visit, &action("elect"), "Elect")) (look::link(&visit, &action("move"), "Move")) }
            }
        }
    };
    let totals = sum_topics(loads.iter());
    let body = html! {
        (head(&visit, name, Tab::Partitions))
        div.figures {
            (look::figure("Partitions", look::number(topic.partitions.len() as u64)))
            (look::figure("Replicas", topic.replication_factor()))
            @if let Some(total) = totals.get(name) {
                (look::figure("Offsets", look::number(total.records)))
                (look::figure("Size", look::bytes(total.led_bytes)))
                (look::figure("With all replicas", look::bytes(total.size_bytes)))
                (look::figure("Written", look::rate(total.produced_bytes_per_second as f64)))
            }
        }
        (look::table(&["#Partition", "Leader", "Replicas", "#Start", "#End", "#Size", "#Written", "State", ""], rows))
        (tier)
        (pager)
    };
    Ok(Page::new(Section::Topics, name).render(&visit, body))
}

fn leader<'a>(
    loads: &'a [BrokerLoad],
    topic: &str,
    partition: &PartitionDescription,
) -> Option<&'a ReplicaLoad> {
    let leader = partition.leader?;
    let load = loads.iter().find(|load| load.node_id == leader)?;
    load.replica(topic, partition.partition)
}

async fn offsets(
    visit: &Visit,
    topic: &str,
    partitions: &[PartitionDescription],
) -> Vec<Option<(u64, u64)>> {
    let both = |one: &PartitionDescription| {
        [OffsetSpec::Earliest, OffsetSpec::Latest].map(|spec| (one.partition, spec))
    };
    let wanted: Vec<_> = partitions.iter().flat_map(both).collect();
    let admin = visit.admin();
    let found = timeout(PART_TIMEOUT, admin.list_partition_offsets(topic, &wanted)).await;
    let found = found.ok().and_then(Result::ok).unwrap_or_default();
    let pairs = found.as_chunks().0.iter();
    let bounds = pairs.map(|[start, end]| Some((start.offset?.get(), end.offset?.get())));
    bounds.collect()
}

/// The replicas. Those that are not simply in sync say in words what they are.
pub(crate) fn chips(
    snapshot: &ClusterSnapshot,
    partition: &PartitionDescription,
    leader: Option<&ReplicaLoad>,
) -> Html {
    let brokers = || snapshot.cluster.iter().flat_map(|cluster| &cluster.brokers);
    // A follower that has not fetched from this leader is reported to lack the whole log.
    let whole = leader.map_or(0, |one| one.high_watermark.records_since(one.log_start));
    html! {
        @for node in &partition.replicas {
            @let in_sync = partition.isr.contains(node);
            @let mut followers = leader.iter().flat_map(|leader| &leader.followers);
            @let lag = followers.find(|one| one.node_id == *node).map_or(0, |one| one.lag_records);
            @let is_down = brokers().any(|broker| broker.node_id == *node && broker.fenced);
            @let lag = if is_down || lag >= whole { 0 } else { lag };
            a.chip.leads[partition.leader == Some(*node)].warning[!in_sync] href=(address::broker(*node)) {
                (node)
                @if partition.removing.contains(node) { " leaves" }
                @else if partition.adding.contains(node) { " joins" }
                @else if partition.elr.contains(node) { " eligible" }
                @else if is_down { " down" }
                @else if !in_sync && lag == 0 { " out of sync" }
                @if !in_sync && lag > 0 { " · " (look::number(lag)) " behind" }
            }
        }
    }
}

/// The partition that the path and the field `partition` name.
async fn chosen(visit: &Visit) -> Result<(PartitionName, PartitionDescription), Problem> {
    let topic = visit.admin().describe_topic(visit.part("topic")).await?;
    let id = visit.fields.parsed("partition")?;
    let id = id.unwrap_or(PartitionId::ZERO);
    let name = PartitionName::new(topic.name, id);
    let found = topic.partitions.into_iter().find(|one| one.partition == id);
    let found =
        found.ok_or_else(|| Problem::not_found(format!("There is no partition {name}.")))?;
    Ok((name, found))
}

pub(crate) async fn move_replicas(visit: Visit) -> PageResult {
    let (name, partition) = chosen(&visit).await?;
    let back = address::topic(&name.topic) + "/partitions";
    let now = look::joined(&partition.replicas, ",");
    let is_moving = !partition.adding.is_empty() || !partition.removing.is_empty();
    let start = async |replicas: Option<Vec<NodeId>>, note: String| {
        let (topic, partition) = (name.topic.clone(), name.partition);
        let moves = vec![ReplicaMove {
            topic,
            partition,
            replicas,
        }];
        action::check(&visit.admin().move_replicas(moves).await?)?;
        Ok(visit.done("/changes", note))
    };
    if visit.fields.has("cancel") {
        let plan = is_moving.then(|| {
            let effect =
                html! { p { "The new replicas are deleted, and " (name) " stays where it was." } };
            let command = visit.command(&["partition", "move", "--cancel", &name.to_string()]);
            let note = format!("The move of {name} is cancelled.");
            Plan::new(effect, command, start(None, note))
        });
        let plan = plan.ok_or_else(|| Problem::conflict(format!("{name} is not being moved.")));
        let title = format!("Cancel the move of {name}");
        let action = Action::new(title, "Cancel the move", "/changes");
        let inputs =
            html! { (action::hidden(&visit, "partition")) (action::hidden(&visit, "cancel")) };
        return action.inputs(inputs).run(&visit, plan).await;
    }
    let plan = visit.fields.list::<NodeId>("replicas").and_then(|to| {
        if to.is_empty() || to == partition.replicas {
            return Err(Problem::incomplete("Enter different brokers, or a different order."));
        }
        let only = |these: &[NodeId], not: &[NodeId]| look::joined(these.iter().filter(|node| !not.contains(node)), ", ");
        let (added, removed) = (only(&to, &partition.replicas), only(&partition.replicas, &to));
        let effect = html! {
            p {
                @if !added.is_empty() { "The partition is copied to broker " b { (added) } ". " }
                @if !removed.is_empty() { "When all new replicas are in sync, it is deleted from broker " b { (removed) } ". " }
                "Broker " (to[0]) " is the preferred leader. Clients can read and write all the time."
            }
        };
        let command = visit.command(&["partition", "move", &format!("{name}={}", look::joined(&to, ","))]);
        Ok(Plan::new(effect, command, start(Some(to), format!("The move of {name} has begun."))))
    });
    let inputs = html! {
        (action::hidden(&visit, "partition"))
        (action::input(&visit, "replicas", "Brokers", &now, "Node ids with commas, the preferred leader first."))
    };
    let title = format!("Move {name}");
    let action = Action::new(title, "Move replicas", back);
    action.inputs(inputs).run(&visit, plan).await
}

pub(crate) async fn elect(visit: Visit) -> PageResult {
    let (name, partition) = chosen(&visit).await?;
    let back = address::topic(&name.topic) + "/partitions";
    let text = name.to_string();
    let elect = async |election| {
        let names = [name.clone()];
        action::check(&visit.admin().elect_leaders(election, Some(&names)).await?)?;
        Ok(visit.done(&back, format!("{name} has a new leader.")))
    };
    let title = format!("Elect a leader of {name}");
    if partition.leader.is_none() {
        let effect = look::notice(
            Tone::Warning,
            "No replica that has every committed record is available. The replica with the longest log becomes the \
             leader, and the records that it lacks are lost. Do this only if the in-sync replicas will not come back.",
        );
        let accept = "--accept-data-loss";
        let command = visit.command(&["partition", "elect", "--unclean", &text, accept]);
        let plan = Plan::new(effect, command, elect(Election::Unclean));
        let action = Action::new(title, "Elect and lose records", &back);
        let action = action.inputs(action::hidden(&visit, "partition"));
        return action.typed(&text).run(&visit, Ok(plan)).await;
    }
    let in_sync = partition.isr.iter();
    let others = in_sync.filter(|node| partition.leader != Some(**node));
    let plan = visit.fields.parsed("to").and_then(|to| {
        let none = || Problem::conflict("No other replica is in sync.");
        let to: NodeId = to.or(others.clone().next().copied()).ok_or_else(none)?;
        let effect = html! {
            p {
                "Broker " b { (to) } " takes over. No record is lost, and clients follow by themselves. "
                "The controller may later return the leadership to the preferred replica."
            }
        };
        let command = visit.command(&["partition", "elect", &text, "--to", &to.to_string()]);
        Ok(Plan::new(effect, command, elect(Election::Node(to))))
    });
    let inputs = html! {
        (action::hidden(&visit, "partition"))
        (action::select(&visit, "to", "New leader", others.map(|node| (node.to_string(), format!("Broker {node}")))))
    };
    let action = Action::new(title, "Elect", &back);
    action.inputs(inputs).run(&visit, plan).await
}
