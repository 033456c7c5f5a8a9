//! `highwater tier status`

use std::collections::BTreeSet;
use std::future::ready;
use std::time::Duration;

use clap::Args;
use futures_util::stream::{self, StreamExt as _};
use highwater_client::{NodeId, PartitionName, TierReplica};
use highwater_diagnosis::TierPartition;
use serde::Serialize;
use serde_json::{Value, json};

use super::recover::is_locked;
use crate::age::since;
use crate::connect::Session;
use crate::exit::{Exit, Outcome};
use crate::output::{Table, bytes, note, or_dash, short_duration};

#[derive(Debug, Args)]
#[command(after_help = "\
The figures are those of each leader; the JSON has every replica. The store has the offsets from START
to STORED TO, and the leader's disk those from LOCAL FROM to END. PENDING is not uploaded yet, and
WAITING is the age of its oldest record.

Exit status 2: a broker or a partition has a problem, or does not respond.

Examples:
  highwater tier status
  highwater tier status orders -o json")]
pub(super) struct StatusArgs {
    /// Only this topic
    topic: Option<String>,
}

type Row<'a> = (PartitionName, TierPartition<'a>);

pub(super) async fn run(args: &StatusArgs, session: &Session) -> Outcome {
    let (topics, tiers) = super::tiered(session, args.topic.as_deref()).await?;
    let mut problems: Vec<String> = tiers.store_problems().collect();
    problems.extend(tiers.gap().map(|gap| gap.to_string()));
    let (mut reported, mut rows) = (tiers.partitions(), Vec::new());
    for topic in &topics {
        for id in topic.partitions.iter().map(|one| one.partition) {
            let name = PartitionName::new(topic.name.as_str(), id);
            let found = reported.remove(&(topic.topic_id, id)).unwrap_or_default();
            if let Some((node, one)) = found.troubled() {
                let why = one.message.as_deref().unwrap_or_default();
                problems.push(format!("{name} on broker {node}: {why}"));
            } else if found.leader().is_none() {
                problems.push(format!("{name}: no leader has reported it"));
            }
            rows.push((name, found));
        }
    }
    let admin = session.admin();
    let locks = topics
        .iter()
        .map(|topic| is_locked(&admin, &topic.name, Duration::ZERO));
    // Not every user who may see the status may read the settings.
    if stream::iter(locks)
        .buffered(16)
        .any(|lock| ready(matches!(lock, Ok(true))))
        .await
    {
        problems.push("topics are locked until `highwater tier recover` is complete".to_owned());
    }
    let brokers = tiers.brokers.iter();
    let stores: BTreeSet<_> = brokers
        .clone()
        .map(|(_, one)| one.store.as_deref().unwrap_or("none"))
        .collect();
    let store = match Vec::from_iter(stores).join(", ") {
        none if none.is_empty() => "none; the brokers' build has no tiered storage".to_owned(),
        stores => stores,
    };
    let partitions = rows.iter().map(|(name, found)| {
        let replicas = found.replicas.iter().map(|(node, one)| of_node(*node, one));
        json!({
            "topic": name.topic,
            "partition": name.partition,
            "state": found.state(),
            "replicas": replicas.collect::<Value>(),
        })
    });
    let value = json!({
        "brokers": brokers.map(|(node, one)| of_node(*node, one)).collect::<Value>(),
        "partitions": partitions.collect::<Value>(),
        "problems": problems,
    });
    session.reply(&value, &format!("store: {store}\n{}", table(&rows)))?;
    if !session.json {
        problems.iter().for_each(note);
    }
    Ok(Exit::ok_or_findings(problems.is_empty()))
}

/// A report with its broker, and without a list of replicas.
fn of_node(node: NodeId, report: &impl Serialize) -> Value {
    let mut value = json!(report);
    if let Some(fields) = value.as_object_mut() {
        fields.remove("replicas");
        fields.insert("node_id".to_owned(), json!(node));
    }
    value
}

fn table(rows: &[Row<'_>]) -> String {
    if rows.is_empty() {
        return "no topic uses tiered storage\n".to_owned();
    }
    let of =
        |cell: fn(&TierReplica) -> String| move |row: &Row<'_>| or_dash(row.1.leader().map(cell));
    Table::of(rows)
        .text("PARTITION", |row| row.0.to_string())
        .number("START", of(|one| one.start.to_string()))
        .number("LOCAL FROM", of(|one| one.local_start.to_string()))
        .number("STORED TO", of(|one| one.stored_end.to_string()))
        .number("END", of(|one| one.high_watermark.to_string()))
        .number("LOCAL", of(|one| bytes(one.local_bytes)))
        .number("STORED", of(|one| bytes(one.stored_bytes)))
        .number("PENDING", of(|one| bytes(one.pending_bytes)))
        .number(
            "WAITING",
            of(|one| or_dash(one.pending_since.map(since).map(short_duration))),
        )
        .text("STATE", |row| row.1.state().to_owned())
        .to_string()
}
