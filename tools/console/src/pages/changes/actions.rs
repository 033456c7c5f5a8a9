//! Balancing replicas and leaders, and changing the voters.

use std::collections::BTreeSet;

use highwater_client::{Election, MoveReason, NodeId, PartitionDescription};
use maud::html;

use super::route;
use crate::action::{self, Action, Plan};
use crate::look;
use crate::pages::places;
use crate::visit::{PageResult, Problem, Visit};

pub(crate) async fn balance(visit: Visit) -> PageResult {
    let planned = visit.admin().plan_balance().await?;
    let moves = &planned.moves;
    let rows = html! { @for one in moves.iter().take(places::SHOWN_MAX) { tr { (route(one)) } } };
    let effect = html! {
        @if let Some(reason) = planned.paused.as_ref().filter(|_| planned.waiting > 0) {
            p { "Nothing would move: " (reason) "." }
        } @else if moves.is_empty() {
            p { "Every broker has its share of the replicas, so nothing would move." }
        } @else {
            p { "With " b { (look::count(moves.len(), "move")) } " every broker gets its share of replicas and bytes. Clients can read and write all the time." }
            (look::table(&["Partition", "Brokers"], rows))
            (places::more(moves.len()))
        }
    };
    let plan = Plan::new(effect, visit.command(&["balance", "run"]), async {
        let moves = visit.admin().run_balance().await?.moves.len();
        let note = format!("Balancing has begun with {}.", look::count(moves, "move"));
        Ok(visit.done("/changes", note))
    });
    let action = Action::new("Balance the replicas", "Balance", "/changes");
    action.run(&visit, Ok(plan)).await
}

pub(crate) async fn cancel(visit: Visit) -> PageResult {
    let moves = visit.admin().balance_status().await?.moves;
    let running = moves.iter().filter(|one| one.reason == MoveReason::Balance);
    let running = running.count();
    let effect = html! {
        p { "Balancing ends, and gives up " b { (look::count(running, "move")) } ". Completed moves stay; healing and draining go on." }
    };
    let plan = Plan::new(effect, visit.command(&["balance", "cancel"]), async {
        let note = match visit.admin().cancel_balance().await?.moves.len() {
            0 => "Balancing is cancelled.".to_owned(),
            left => format!(
                "Balancing is cancelled. Still under way: {}.",
                look::count(left, "move")
            ),
        };
        Ok(visit.done("/changes", note))
    });
    let action = Action::new("Cancel balancing?", "Cancel balancing", "/changes");
    action.run(&visit, Ok(plan)).await
}

pub(crate) async fn elect(visit: Visit) -> PageResult {
    let topics = visit.admin().list_all_topics().await?;
    let would_change = |one: &&PartitionDescription| {
        let preferred = one.replicas.first();
        preferred.is_some_and(|node| one.isr.contains(node) && one.leader != Some(*node))
    };
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let count = partitions.filter(would_change).count();
    let effect = html! {
        @if count == 0 {
            p { "Every preferred replica that is in sync already leads." }
        } @else {
            p {
                "In " b { (look::count(count, "partition")) } " the preferred replica is in sync but does not lead. It takes over there. "
                "No record is lost, and clients follow by themselves."
            }
        }
    };
    let plan = Plan::new(effect, visit.command(&["partition", "elect"]), async {
        let admin = visit.admin();
        let outcomes = admin.elect_leaders(Election::Preferred, None).await?;
        action::check(&outcomes)?;
        let note = format!("{} changed.", look::count(outcomes.len(), "leader"));
        Ok(visit.done("/brokers", note))
    });
    let action = Action::new("Elect the preferred leaders", "Elect", "/changes");
    action.run(&visit, Ok(plan)).await
}

pub(crate) async fn voters(visit: Visit) -> PageResult {
    let members = visit.admin().describe_quorum().await?.members;
    let voters = members.iter().filter(|one| one.voter);
    let now: BTreeSet<_> = voters.map(|one| one.node_id).collect();
    let plan = visit.fields.list::<NodeId>("voters").and_then(|wanted| {
        let wanted = BTreeSet::from_iter(wanted);
        if wanted.is_empty() || wanted == now {
            return Err(Problem::incomplete("Name other voters."));
        }
        let (add, remove): (Vec<_>, Vec<_>) = ((&wanted - &now).into_iter().collect(), (&now - &wanted).into_iter().collect());
        let effect = html! {
            p {
                "The voters will be " b { (look::joined(&wanted, ", ")) } ". The quorum then survives the loss of "
                (look::count((wanted.len() - 1) / 2, "voter")) "."
            }
        };
        let flags = add.iter().map(|node| ("--add", node)).chain(remove.iter().map(|node| ("--remove", node)));
        let flags: Vec<_> = flags.map(|(flag, node)| (flag, node.to_string())).collect();
        let mut words = vec!["cluster", "voters"];
        words.extend(flags.iter().flat_map(|(flag, node)| [*flag, node]));
        let visit = &visit;
        Ok(Plan::new(effect, visit.command(&words), async move {
            let voters = visit.admin().alter_voters(&add, &remove).await?;
            Ok(visit.done("/changes", format!("The voters are {}.", look::joined(voters, ", "))))
        }))
    });
    let help = "Node ids with commas; usually three or five.";
    let initial = look::joined(&now, ",");
    let inputs = action::input(&visit, "voters", "Voters", &initial, help);
    let action = Action::new("Change the voters", "Change voters", "/changes");
    action.inputs(inputs).dangerous().run(&visit, plan).await
}
