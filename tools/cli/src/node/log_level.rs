//! `highwater node log-level`

use std::time::Duration;

use clap::Args;
use highwater_client::LogLevel;
use highwater_protocol::ids::NodeId;
use serde::Serialize;

use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::options::parse_duration;
use crate::output::{Table, or_dash, short_duration};

const DURATION: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Args)]
#[command(after_help = "\
The filter applies on top of the setting log.level, and replaces an earlier filter. It ends by
itself, and at a restart. A target is a crate or a module, as the lines of the log name them.

Examples:
  highwater node log-level
  highwater node log-level 2 highwater_replica=debug --for 30m
  highwater node log-level all debug
  highwater node log-level all --reset")]
pub(super) struct LogLevelArgs {
    /// The id of a broker, or `all`
    #[arg(value_name = "NODE", default_value = "all", value_parser = parse_brokers)]
    brokers: Brokers,
    /// off, error, warn, info, debug or trace, or a list of TARGET=LEVEL; without it, the level is shown
    #[arg(value_name = "FILTER")]
    filter: Option<String>,
    /// How long the filter lasts, at most 24h [default: 10m]
    #[arg(long = "for", value_name = "DURATION", requires = "filter", value_parser = parse_duration)]
    duration: Option<Duration>,
    /// Return to the setting log.level at once
    #[arg(long, conflicts_with_all = ["filter", "duration"])]
    reset: bool,
}

/// One broker, or all.
#[derive(Debug, Clone, Copy)]
struct Brokers(Option<NodeId>);

fn parse_brokers(text: &str) -> Result<Brokers, &'static str> {
    match text.parse::<NodeId>() {
        Ok(node) => Ok(Brokers(Some(node))),
        Err(_) if text == "all" => Ok(Brokers(None)),
        Err(_) => Err("write the id of a broker or `all`, and then the filter"),
    }
}

#[derive(Serialize)]
struct Row {
    node_id: NodeId,
    #[serde(flatten)]
    level: LogLevel,
}

pub(super) async fn run(args: &LogLevelArgs, session: &Session) -> Outcome {
    let (admin, timeout, node) = (session.admin(), session.timeout, args.brokers.0);
    let cluster = admin.describe_cluster().await?;
    if let Some(node) = node {
        super::place_of(&cluster, node)?;
    }
    let duration = args.duration.unwrap_or(DURATION);
    let results = match &args.filter {
        Some(filter) => {
            admin
                .set_log_level(&cluster, node, filter, duration, timeout)
                .await
        }
        None if args.reset => admin.reset_log_level(&cluster, node, timeout).await,
        None => admin.log_level(&cluster, node, timeout).await,
    };
    let (mut rows, mut failures) = (Vec::new(), session.failures());
    for (node_id, result) in results {
        match result.map_err(Failure::from) {
            Ok(level) => rows.push(Row { node_id, level }),
            Err(mut failure) => {
                failure.message = format!("node {node_id}: {}", failure.message);
                if failure.code == "InvalidConfig" {
                    failure = failure.hint("`highwater node log-level --help` has examples");
                }
                failures.add(failure);
            }
        }
    }
    let table = Table::of(&rows)
        .number("NODE", |row| row.node_id.to_string())
        .text("CONFIGURED", |row| row.level.configured.clone())
        .text("TEMPORARY", |row| or_dash(row.level.temporary.as_ref()))
        .number("ENDS IN", |row| {
            let left = Duration::from_millis(row.level.left_ms.into());
            or_dash(row.level.temporary.as_ref().map(|_| short_duration(left)))
        });
    if !rows.is_empty() {
        session.reply(&rows, &table)?;
    }
    Ok(failures.exit().unwrap_or(Exit::Ok))
}
