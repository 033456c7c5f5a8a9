//! Showing the log level of a broker, and changing it for a while.

use std::time::Duration;

use highwater_client::{ClusterDescription, LogLevel, NodeId, PerBroker};
use highwater_protocol::units::parse_duration;
use maud::{Html, html};

use super::find;
use crate::action::{self, Action, Plan};
use crate::visit::{PageResult, Problem, Visit};
use crate::{address, look};

const DURATION: &str = "10m";

/// A broker that hangs must not hold up the form.
const SHOW_WITHIN: Duration = Duration::from_secs(2);
const CHANGE_WITHIN: Duration = Duration::from_secs(5);

pub(crate) async fn change(visit: Visit) -> PageResult {
    let admin = visit.admin();
    let cluster = admin.describe_cluster().await?;
    let node = find(&visit, &cluster)?.node_id;
    let levels = admin.log_level(&cluster, Some(node), SHOW_WITHIN).await;
    let help = "A level such as debug, or a list such as highwater_replica=debug. Empty: the configured level.";
    let inputs = html! {
        @for (_, level) in &levels {
            @match level { Ok(level) => (present(level)), Err(error) => (look::missing("the log level", error)) }
        }
        (action::input(&visit, "filter", "Filter", "", help))
        (action::input(&visit, "for", "For", DURATION, "At most 24h."))
        (action::checkbox(&visit, "all", "On all brokers"))
    };
    let title = format!("Log level of broker {node}");
    let action = Action::new(title, "Set log level", address::broker(node));
    let plan = plan(&visit, &cluster, node);
    action.inputs(inputs).run(&visit, plan).await
}

fn present(level: &LogLevel) -> Html {
    let left = Duration::from_millis(level.left_ms.into());
    html! {
        dl.facts {
            dt { "Configured" } dd.mono { (level.configured) }
            @if let Some(filter) = &level.temporary {
                dt { "Temporary" } dd { code { (filter) } " for another " (look::span(left)) }
            }
        }
    }
}

fn plan<'a>(
    visit: &'a Visit,
    cluster: &'a ClusterDescription,
    node: NodeId,
) -> Result<Plan<'a>, Problem> {
    let filter = visit.fields.text("filter").trim();
    let time = visit.fields.get("for").unwrap_or(DURATION).trim();
    let duration = parse_duration(time)
        .map_err(|_| Problem::bad("Write the time as a number and a unit, such as 10m."))?;
    let chosen = (!visit.fields.has("all")).then_some(node);
    let brokers = chosen.map_or_else(|| "all".to_owned(), |node| node.to_string());
    let (effect, command) = if filter.is_empty() {
        let effect = html! { p { "The log returns to the configured level." } };
        (
            effect,
            visit.command(&["node", "log-level", &brokers, "--reset"]),
        )
    } else {
        let effect = html! { p { code { (filter) } " applies on top of the configured level for " b { (time) } ", or until a restart." } };
        (
            effect,
            visit.command(&["node", "log-level", &brokers, filter, "--for", time]),
        )
    };
    Ok(Plan::new(effect, command, async move {
        let admin = visit.admin();
        let results = if filter.is_empty() {
            admin.reset_log_level(cluster, chosen, CHANGE_WITHIN).await
        } else {
            admin
                .set_log_level(cluster, chosen, filter, duration, CHANGE_WITHIN)
                .await
        };
        check(results)?;
        Ok(visit.done(&address::broker(node), "The log level is set."))
    }))
}

/// Fails with the first error, and names the brokers that have made the change nevertheless.
fn check(results: PerBroker<LogLevel>) -> Result<(), Problem> {
    let changed = results.iter().filter(|(_, result)| result.is_ok());
    let changed: Vec<NodeId> = changed.map(|(node, _)| *node).collect();
    match results.into_iter().find_map(|(_, result)| result.err()) {
        None => Ok(()),
        Some(error) if changed.is_empty() => Err(error.into()),
        Some(error) => {
            let hint = format!(
                "The level is set only on these brokers: {}.",
                look::joined(&changed, ", ")
            );
            Err(Problem::from(error).hint(hint))
        }
    }
}
