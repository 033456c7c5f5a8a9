//! `highwater topic describe`

use std::collections::BTreeMap;

use clap::Args;
use futures_util::{StreamExt, stream};
use highwater_client::{AdminError, ConfigSource, PartitionDescription, TopicDescription};
use highwater_protocol::ids::PartitionId;
use serde_json::{Value, json};

use super::bounds::partition_bounds;
use crate::client_failure::if_allowed;
use crate::connect::Session;
use crate::consume::Bounds;
use crate::exit::{Exit, Outcome};
use crate::output::{self, Table, or_dash};
use crate::replicas;

#[derive(Debug, Args)]
#[command(after_help = "\
Without --partitions or --configs both are shown, of the settings only those that differ from what
is built in; `highwater topic config NAME get` shows all of them.

Examples:
  highwater topic describe orders
  highwater topic describe orders --partitions -o json")]
pub(super) struct DescribeArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
    /// Only the partitions
    #[arg(long, conflicts_with = "configs")]
    partitions: bool,
    /// Only the settings
    #[arg(long)]
    configs: bool,
}

const TOPICS_AT_ONCE: usize = 32;

struct Described {
    topic: TopicDescription,
    bounds: BTreeMap<PartitionId, Bounds>,
    configs: Vec<highwater_client::ConfigDescription>,
}

pub(super) async fn run(args: &DescribeArgs, session: &Session) -> Outcome {
    let mut failures = session.failures();
    let mut results = Vec::new();
    let look_ups = Vec::from_iter(args.names.iter().map(|name| look_up(name, args, session)));
    let mut found = stream::iter(look_ups).buffered(TOPICS_AT_ONCE).enumerate();
    while let Some((number, described)) = found.next().await {
        match described {
            Ok(described) if session.json => results.push(to_json(args, &described)),
            Ok(described) => {
                let gap = if number > 0 { "\n" } else { "" };
                output::print(format_args!("{gap}{}", to_text(args, &described)))?;
            }
            Err(error) => failures.add(error),
        }
    }
    if session.json {
        output::print_json(&results)?;
    }
    Ok(failures.exit().unwrap_or(Exit::Ok))
}

async fn look_up(
    name: &str,
    args: &DescribeArgs,
    session: &Session,
) -> Result<Described, AdminError> {
    let admin = session.admin();
    let topic = admin.describe_topic(name).await?;
    // An offline partition has no offsets to tell; the others still do.
    let partitions = topic.partitions.iter();
    let online = partitions.filter(|partition| !replicas::is_offline(partition));
    let online: Vec<_> = online.map(|partition| partition.partition).collect();
    let bounds = partition_bounds(&admin, name, &online).await?;
    let configs = match admin.describe_configs(name, None).await {
        Err(error) if args.configs => return Err(error),
        configs => if_allowed(configs)?,
    };
    let configs = configs.unwrap_or_else(|| {
        output::note(format_args!(
            "the settings of {name} are left out: they need DescribeConfigs"
        ));
        Vec::new()
    });
    Ok(Described {
        topic,
        bounds,
        configs,
    })
}

fn to_json(args: &DescribeArgs, described: &Described) -> Value {
    let topic = &described.topic;
    let mut object = json!({ "name": topic.name, "topic_id": topic.topic_id.to_string() });
    object["replicas"] = topic.replication_factor().into();
    if !args.configs {
        let partitions = topic.partitions.iter().map(|partition| {
            let bounds = described.bounds.get(&partition.partition);
            let mut object = replicas::to_json(partition);
            object["online"] = (!replicas::is_offline(partition)).into();
            object["start_offset"] = bounds.map(|bounds| bounds.start.get()).into();
            object["end_offset"] = bounds.map(|bounds| bounds.end.get()).into();
            object
        });
        object["partitions"] = partitions.collect();
    }
    if !args.partitions {
        object["configs"] = super::config::to_json(&described.configs);
    }
    object
}

fn to_text(args: &DescribeArgs, described: &Described) -> String {
    let topic = &described.topic;
    let mut text = format!(
        "topic       {}\nid          {}\npartitions  {}\nreplicas    {}\n",
        topic.name,
        topic.topic_id,
        topic.partitions.len(),
        topic.replication_factor()
    );
    let mut own = described.configs.clone();
    own.retain(|config| args.configs || config.source != ConfigSource::Default);
    if !args.partitions && !own.is_empty() {
        text.push_str(&format!("\n{}", super::config::to_rows(&own)));
    }
    if !args.configs {
        text.push_str(&format!("\n{}", partition_rows(described)));
    }
    text
}

fn partition_rows(described: &Described) -> Table<'_, PartitionDescription> {
    let bounds = |one: &PartitionDescription| described.bounds.get(&one.partition).copied();
    Table::of(&described.topic.partitions)
        .number("PARTITION", |one| one.partition.to_string())
        .text("LEADER", replicas::leader)
        .number("EPOCH", |one| one.leader_epoch.to_string())
        .text("REPLICAS", |one| replicas::join(&one.replicas))
        .text("ISR", |one| replicas::join_or_dash(&one.isr))
        .text("ELR", |one| replicas::join_or_dash(&one.elr))
        .text("MOVING", replicas::moving)
        .number("START", |one| or_dash(bounds(one).map(|log| log.start)))
        .number("END", |one| or_dash(bounds(one).map(|log| log.end)))
        .number("OFFSETS", |one| {
            or_dash(bounds(one).map(|log| log.end.records_since(log.start)))
        })
        .text("STATE", |one| match replicas::is_offline(one) {
            true => "offline".to_owned(),
            false => "online".to_owned(),
        })
}
