//! Draining and removing a broker.

use highwater_diagnosis::Scope;
use maud::html;

use super::find;
use crate::action::{self, Action, Plan};
use crate::address;
use crate::look::{self, Tone};
use crate::visit::{PageResult, Problem, Visit};

pub(crate) async fn drain(visit: Visit) -> PageResult {
    let cluster = visit.admin().describe_cluster().await?;
    let broker = find(&visit, &cluster)?;
    let node = broker.node_id;
    let lack = visit.snapshot(Scope::BASIC).await.obstacle_to_drain(node);
    let effect = html! {
        @if let Some(lack) = lack {
            @let remedy = if broker.fenced { "bring it back, or add one" } else { "add one, or give the topics fewer replicas" };
            (look::notice(Tone::Warning, format!("{lack}: {remedy}. Until then the drain cannot finish.")))
        } @else {
            p {
                b { (look::count(broker.leaders, "leadership")) } " move at once, and "
                b { (look::count(broker.replicas, "replica")) } " (" (look::bytes(broker.log_bytes)) ") as fast as they can be copied."
            }
        }
        p { "The broker gets no new replicas. Clients can read and write all the time." }
    };
    let command = visit.command(&["node", "drain", &node.to_string()]);
    let plan = Plan::new(effect, command, async {
        visit.admin().drain_node(node, true).await?;
        Ok(visit.done("/changes", format!("Broker {node} is being drained.")))
    });
    let title = format!("Drain broker {node}?");
    let action = Action::new(title, "Drain broker", address::broker(node));
    action.run(&visit, Ok(plan)).await
}

pub(crate) async fn undrain(visit: Visit) -> PageResult {
    let node = find(&visit, &visit.admin().describe_cluster().await?)?.node_id;
    let effect = html! { p { "The broker can get replicas again. Those that were moved away come back only by balancing." } };
    let command = visit.command(&["node", "undrain", &node.to_string()]);
    let plan = Plan::new(effect, command, async {
        visit.admin().drain_node(node, false).await?;
        let note = format!("Broker {node} can get replicas again.");
        Ok(visit.done(&address::broker(node), note))
    });
    let title = format!("Undrain broker {node}?");
    let action = Action::new(title, "Undrain broker", address::broker(node));
    action.run(&visit, Ok(plan)).await
}

pub(crate) async fn remove(visit: Visit) -> PageResult {
    let cluster = visit.admin().describe_cluster().await?;
    let broker = find(&visit, &cluster)?;
    let (node, force) = (broker.node_id, visit.fields.has("force"));
    let (id, replicas) = (node.to_string(), look::count(broker.replicas, "replica"));
    let runs = broker.fenced && visit.snapshot_loads().await.shows_life(node);
    let effect = html! {
        @if runs {
            (look::notice(Tone::Warning, "The broker was running a few seconds ago. If a link or its disk is at fault, repair that instead: it then comes back by itself."))
        }
        p { "The broker leaves the cluster, and its node id is never used again." }
        @if broker.replicas > 0 {
            (look::notice(Tone::Warning, format!("Its {replicas} are rebuilt from the other brokers. Records that only it has are lost.")))
        }
    };
    let words = ["node", "remove", &id, "--force"];
    let command = visit.command(&words[..3 + usize::from(force)]);
    let plan = Plan::new(effect, command, async {
        visit.admin().remove_node(node, force).await?;
        Ok(visit.done("/brokers", format!("Broker {node} is removed.")))
    });
    let plan = match broker.replicas {
        _ if !broker.fenced => {
            Err(Problem::conflict("The broker is running.").hint("Drain it and stop it first."))
        }
        1.. if !force => Err(
            Problem::conflict(format!("The broker still has {replicas}."))
                .hint("Drain it first, or give them up."),
        ),
        _ => Ok(plan),
    };
    let inputs = html! { @if broker.replicas > 0 { (action::checkbox(&visit, "force", "Give up its replicas: its disk is lost")) } };
    let title = format!("Remove broker {node}?");
    let action = Action::new(title, "Remove broker", address::broker(node));
    action.inputs(inputs).typed(&id).run(&visit, plan).await
}
