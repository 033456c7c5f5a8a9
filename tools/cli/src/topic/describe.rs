//! `highwater topic describe`

use std::collections::BTreeMap;

use clap::Args;
use highwater_client::{AdminError, ConfigSource, PartitionDescription, TopicDescription};
use highwater_protocol::ids::PartitionId;
use serde_json::{Value, json};

use super::bounds::partition_bounds;
use crate::client_failure::if_allowed;
use crate::connect::Session;
use crate::consume::Bounds;
use crate::exit::{Exit, Outcome};
use crate::output::{self, Column, Rows};
use crate::replicas;
use crate::reply::or_dash;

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

struct Described {
    topic: TopicDescription,
    bounds: BTreeMap<PartitionId, Bounds>,
    configs: Vec<highwater_client::ConfigDescription>,
}

pub(super) async fn run(args: &DescribeArgs, session: &Session) -> Outcome {
    let mut failures = session.failures();
    let mut results = Vec::new();
    for (number, name) in args.names.iter().enumerate() {
        match look_up(name, args, session).await {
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
        let mut rows = Rows::new(&[
            Column::Number("PARTITION"),
            Column::Text("LEADER"),
            Column::Number("EPOCH"),
            Column::Text("REPLICAS"),
            Column::Text("ISR"),
            Column::Text("ELR"),
            Column::Text("MOVING"),
            Column::Number("START"),
            Column::Number("END"),
            Column::Number("RECORDS"),
            Column::Text("STATE"),
        ]);
        for partition in &topic.partitions {
            let bounds = described.bounds.get(&partition.partition);
            rows.push(partition_row(partition, bounds));
        }
        text.push_str(&format!("\n{rows}"));
    }
    text
}

fn partition_row(partition: &PartitionDescription, bounds: Option<&Bounds>) -> [String; 11] {
    let is_offline = replicas::is_offline(partition);
    [
        partition.partition.to_string(),
        replicas::leader(partition),
        partition.leader_epoch.to_string(),
        replicas::join(&partition.replicas),
        replicas::join_or_dash(&partition.isr),
        replicas::join_or_dash(&partition.elr),
        replicas::moving(partition),
        or_dash(bounds.map(|bounds| bounds.start)),
        or_dash(bounds.map(|bounds| bounds.end)),
        or_dash(bounds.map(|bounds| bounds.end.records_since(bounds.start))),
        if is_offline { "offline" } else { "online" }.to_owned(),
    ]
}
