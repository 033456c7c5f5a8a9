//! `highwater tier check` and `highwater tier repair`

use std::collections::BTreeSet;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use highwater_client::{
    NodeId, PartitionName, TierAction, TierCheck, TierFault, TierFaultKind, TopicDescription,
};
use highwater_diagnosis::TierPartition;
use serde_json::{Value, json};

use crate::connect::{Session, confirm};
use crate::exit::{Exit, Failure, Failures, Outcome};
use crate::output::{Column, Rows, bytes, count, note, yes_or_no};
use crate::progress::Progress;

const PARTITIONS_AT_ONCE: usize = 4;

#[derive(Debug, Args)]
#[command(after_help = "\
Exit status 2: an object is missing or damaged, or the store contradicts a log. Gaps, whose records are
gone already, and unknown objects, which are never deleted, are only listed. Exit status 1: an object
cannot be read, for example because the bucket has archived it.

Examples:
  highwater tier check
  highwater tier check orders --deep")]
pub(super) struct CheckArgs {
    /// Only this topic
    topic: Option<String>,
    /// Download every object and verify its checksums, instead of comparing its size and reading one byte
    #[arg(long)]
    deep: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Without an option no record is lost: each leader uploads again what it still has. With --give-up or
--use-store it asks first on a terminal; -y skips that. Exit status 1: a fault remains.

Examples:
  highwater tier repair orders
  highwater tier repair orders --give-up")]
pub(super) struct RepairArgs {
    /// Name of the topic
    topic: String,
    /// Download every object, to find damage that no reader or check has met
    #[arg(long)]
    deep: bool,
    /// Give up the records that no replica has, so that readers skip them
    #[arg(long, conflicts_with = "use_store")]
    give_up: bool,
    /// Where the store contradicts the local logs, discard the logs
    #[arg(long)]
    use_store: bool,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

type Checked = Vec<(PartitionName, TierCheck)>;

pub(super) async fn check(args: &CheckArgs, session: &Session) -> Outcome {
    let (topics, _) = super::tiered(session, args.topic.as_deref()).await?;
    let mut failures = session.failures();
    let checked = visit(
        &topics,
        args.deep,
        TierAction::Check,
        session,
        &mut failures,
    )
    .await;
    show(&checked, session)?;
    if args.deep && args.topic.is_none() && !topics.is_empty() {
        let remote = super::recover::remote::Remote::new(session);
        let read = highwater_tier::schemas::read(&remote, session.client().cluster_id()).await;
        for damage in read.map_err(super::recover::of_store)?.1 {
            let failure = Failure::new(Exit::Findings, "schemas_damaged", damage);
            failures.add(failure.hint("delete the object, and the cluster writes it again"));
        }
    }
    let is_clean = checked
        .iter()
        .all(|(_, found)| remaining(found).next().is_none());
    if !is_clean && !session.json {
        note(
            "`highwater tier repair TOPIC` repairs what it can, and says what to do about the rest",
        );
    }
    Ok(failures.exit().unwrap_or(Exit::ok_or_findings(is_clean)))
}

pub(super) async fn repair(args: &RepairArgs, session: &Session) -> Outcome {
    let (topics, _) = super::tiered(session, Some(&args.topic)).await?;
    let mut failures = session.failures();
    let mut checked = visit(
        &topics,
        args.deep,
        TierAction::Repair,
        session,
        &mut failures,
    )
    .await;
    let tiers = super::ask(session, Some(topics[0].topic_id)).await?;
    let mut reported = tiers.partitions();
    for (name, found) in &mut checked {
        if remaining(found).next().is_none() {
            continue;
        }
        let key = (topics[0].topic_id, name.partition);
        let replicas = reported.remove(&key).unwrap_or_default();
        let mut partitions = topics[0].partitions.iter();
        let is_any_silent = partitions
            .any(|one| one.partition == key.1 && one.replicas.len() > replicas.replicas.len());
        if is_any_silent {
            note(format_args!(
                "warning: a replica of {name} does not respond, and may have its records"
            ));
        }
        if let Err(failure) = settle(args, name, found, &replicas, is_any_silent, session).await {
            failures.add(failure);
        }
    }
    show(&checked, session)?;
    Ok(failures.exit().unwrap_or(Exit::Ok))
}

/// Deals with the faults that the leader cannot repair without a loss.
async fn settle(
    args: &RepairArgs,
    name: &PartitionName,
    found: &mut TierCheck,
    replicas: &TierPartition<'_>,
    is_any_silent: bool,
    session: &Session,
) -> Result<(), Failure> {
    let left = |why: &str| Failure::new(Exit::Error, "not_repaired", format!("{name}: {why}"));
    let topic = &name.topic;
    let (action, question) = if remaining(found).any(|one| one.kind == TierFaultKind::Conflict) {
        if !args.use_store {
            let hint = format!(
                "--use-store keeps the stored records, and `highwater tier drop {topic}` the local ones"
            );
            return Err(left("the store contradicts the local log").hint(hint));
        }
        (
            TierAction::UseStore,
            format!("Discard the local records of {name} on all replicas permanently?"),
        )
    } else if let Some(node) = remaining(found).find_map(|fault| holder(replicas, fault)) {
        return Err(left(&format!(
            "broker {node} still has records that the leader lacks"
        ))
        .hint(format!(
            "stop eviction with `highwater topic config {topic} set tiered=paused`, run \
             `highwater partition elect {name} --to {node}`, repeat the repair, and set tiered=on"
        )));
    } else if args.give_up {
        let lost = remaining(found).map(|fault| fault.end.records_since(fault.first));
        let lost = count(lost.fold(0, u64::saturating_add), "record");
        (
            TierAction::GiveUp,
            format!("Give up as many as {lost} of {name} permanently?"),
        )
    } else if is_any_silent {
        return Err(left("no replica that responds has all records of the lost objects")
            .hint("start the missing broker, or remove it if it is lost for good, and repeat the repair"));
    } else {
        let hint =
            "put the objects back into the store, or let readers skip their records with --give-up";
        return Err(left("no replica has all records of the lost objects").hint(hint));
    };
    confirm(&question, args.yes)?;
    let admin = session.admin();
    let again = admin
        .check_tier(topic, name.partition, args.deep, action)
        .await?;
    found.faults.retain(|fault| fault.is_repaired);
    found.faults.extend(again.faults);
    match remaining(found).count() {
        0 => Ok(()),
        _ => Err(left("some faults remain").hint("`highwater tier status` may show why")),
    }
}

/// The follower that has most of a fault's records, if it has more of them than the leader.
fn holder(partition: &TierPartition<'_>, fault: &TierFault) -> Option<NodeId> {
    let lacks_until = partition.leader()?.local_start.min(fault.end);
    let all = partition.replicas.iter();
    let complete = all.filter(|(_, one)| one.high_watermark >= lacks_until);
    let (node, best) = complete.min_by_key(|(_, one)| one.local_start)?;
    (best.local_start.max(best.start).max(fault.first) < lacks_until).then_some(*node)
}

fn remaining(found: &TierCheck) -> impl Iterator<Item = &TierFault> {
    let open = found.faults.iter().filter(|fault| !fault.is_repaired);
    open.filter(|fault| !matches!(fault.kind, TierFaultKind::Gap | TierFaultKind::Unknown))
}

async fn visit(
    topics: &[TopicDescription],
    deep: bool,
    action: TierAction,
    session: &Session,
    failures: &mut Failures,
) -> Checked {
    let (admin, progress) = (&session.admin(), Progress::message());
    let names = topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|one| PartitionName::new(topic.name.as_str(), one.partition))
    });
    let checks = names.map(|name| async move {
        let found = admin
            .check_tier(&name.topic, name.partition, deep, action)
            .await;
        (name, found)
    });
    let mut checks = stream::iter(checks).buffered(PARTITIONS_AT_ONCE);
    let mut checked = Vec::new();
    while let Some((name, found)) = checks.next().await {
        progress.say(format!("checked {name}"));
        match found.map_err(Failure::from) {
            Ok(found) => checked.push((name, found)),
            Err(mut failure) => {
                failure.message = format!("{name} was not checked: {}", failure.message);
                progress.suspend(|| failures.add(failure));
            }
        }
    }
    checked
}

/// An object with a manifest and records has a fault for each. The later one is that of the records.
fn distinct(found: &TierCheck) -> Vec<&TierFault> {
    let mut seen = BTreeSet::new();
    let mut faults: Vec<&TierFault> = found.faults.iter().rev().collect();
    faults.retain(|fault| fault.name.is_empty() || seen.insert(fault.name.clone()));
    faults.reverse();
    faults
}

fn show(checked: &Checked, session: &Session) -> Outcome {
    let mut rows =
        Rows::new(&["PARTITION", "FAULT", "OFFSETS", "RESOLVED", "OBJECT"].map(Column::Text));
    let (mut objects, mut size, mut faults) = (0_u64, 0_u64, 0);
    for (name, found) in checked {
        objects = objects.saturating_add(found.objects);
        size = size.saturating_add(found.bytes);
        for fault in distinct(found) {
            faults += 1;
            rows.push([
                name.to_string(),
                format!("{:?}", fault.kind).to_lowercase(),
                format!("{}:{}", fault.first, fault.end),
                yes_or_no(fault.is_repaired),
                fault.name.clone(),
            ]);
        }
    }
    let table = if faults > 0 {
        rows.to_string()
    } else {
        String::new()
    };
    let text = format!(
        "{table}checked {} with {} in {}: {}\n",
        count(objects, "object"),
        bytes(size),
        count(checked.len() as u64, "partition"),
        count(faults, "fault"),
    );
    let values = checked.iter().map(|(name, found)| {
        json!({
            "topic": name.topic,
            "partition": name.partition,
            "objects": found.objects,
            "bytes": found.bytes,
            "faults": distinct(found),
        })
    });
    session.reply(&values.collect::<Value>(), &text)
}
