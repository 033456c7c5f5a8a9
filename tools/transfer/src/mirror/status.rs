//! `highwater mirror status`

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use highwater_client::{Offset, OffsetSpec, PartitionName};
use highwater_kafka::error::codes;
use serde::Serialize;

use super::checkpoint::{Stop, Stored};
use super::link::{Link, PartitionRequest, partition_name};
use super::{SourceArgs, checkpoint, target};
use crate::connect::connect;
use crate::exit::{Exit, Outcome};
use crate::moment;
use crate::options::ConnectArgs;
use crate::output::{self, Table};
use crate::pattern::Pattern;
use crate::source::{Cluster, Problem, address_of};

#[derive(Debug, Args)]
#[command(after_help = "\
OFFSETS is the sum of the ends of the copy, and LAG counts the offsets of the source after them. LAST RUN is the
time since a `highwater mirror run` reported. Only that command and `promote` compare records; PROBLEM
also shows why they have stopped, and what a run does not copy.")]
pub(super) struct StatusArgs {
    /// Mirrors; * and ? select all that fit
    #[arg(value_name = "TOPIC", default_value = "*")]
    topics: Vec<Pattern>,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Debug, Serialize)]
struct Status {
    topic: String,
    #[serde(skip)]
    mirror_id: u64,
    /// The end of each partition of the copy.
    ends: Vec<u64>,
    /// `None` if the source was not asked, or has another topic.
    lag: Option<u64>,
    last_run_ms_ago: Option<u64>,
    /// Why the mirror cannot continue.
    problem: Option<&'static str>,
    #[serde(skip)]
    stop: Option<Stop>,
    /// Where the last run has stopped with a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    stopped_at: Option<CopyEnd>,
}

/// The end of one partition of a copy.
#[derive(Debug, Clone, Copy, Serialize)]
struct CopyEnd {
    partition: u32,
    offset: u64,
}

impl Status {
    fn problem_text(&self) -> String {
        let problem = output::or_dash(self.problem);
        match self.stopped_at {
            Some(CopyEnd { partition, offset }) => {
                format!("{problem} (stopped in partition {partition} at offset {offset})")
            }
            None => problem,
        }
    }
}

pub(super) async fn run(args: &StatusArgs, connect_args: &ConnectArgs, json: bool) -> Outcome {
    let admin = connect(connect_args).await?.admin();
    let targets = target::select(&admin, &args.topics).await?;
    let checkpoints = admin.group_offsets(checkpoint::GROUP).await?;
    let (mut mirrors, now) = (Vec::new(), moment::now().millis());
    for found in targets {
        let (topic, Some(mirror_id)) = (found.topic.name, found.mirror_id) else {
            continue;
        };
        let ends = admin.list_offsets(&topic, OffsetSpec::Latest).await?;
        let of_topic = checkpoints.iter().filter(|(at, _)| at.topic == topic);
        let stopped = of_topic.clone().filter_map(|(at, one)| {
            let stored = Stored::parse(one.offset, one.metadata.as_deref())?;
            let stop = stored.checkpoint.stop?;
            let end = ends.iter().find(|end| end.partition == at.partition);
            let place = CopyEnd {
                partition: at.partition.get(),
                offset: end.and_then(|end| end.offset).map_or(0, Offset::get),
            };
            Some((stop, (!stop.is_gap()).then_some(place)))
        });
        let (stop, stopped_at) = stopped.min_by_key(|(stop, _)| *stop).unzip();
        let last_run = of_topic.map(|(_, one)| one.committed_at.millis()).max();
        mirrors.push(Status {
            ends: ends
                .iter()
                .map(|end| end.offset.map_or(0, Offset::get))
                .collect(),
            last_run_ms_ago: last_run.map(|at| u64::try_from(now.saturating_sub(at)).unwrap_or(0)),
            topic,
            mirror_id,
            lag: None,
            problem: None,
            stop,
            stopped_at: stopped_at.flatten(),
        });
    }
    if !args.source.from.is_empty() && !mirrors.is_empty() {
        let cluster = args.source.cluster(connect_args.timeout)?;
        cluster
            .with_retries(Duration::ZERO, async || {
                compare(&cluster, &mut mirrors).await
            })
            .await?;
    }
    for mirror in &mut mirrors {
        mirror.problem = mirror.problem.or(mirror.stop.map(Stop::problem));
    }
    let age = |ms| output::short_duration(Duration::from_millis(ms));
    let rows = Table::of(&mirrors)
        .text("TOPIC", |one| one.topic.clone())
        .number("PARTITIONS", |one| one.ends.len().to_string())
        .number("OFFSETS", |one| one.ends.iter().sum::<u64>().to_string())
        .number("LAG", |one| output::or_dash(one.lag))
        .number("LAST RUN", |one| {
            output::or_dash(one.last_run_ms_ago.map(age))
        })
        .text("PROBLEM", Status::problem_text);
    match mirrors.is_empty() && !json {
        true => output::note("there are no such mirrors"),
        false => output::print_result(json, &mirrors, &rows)?,
    }
    Ok(Exit::ok_or_findings(
        mirrors.iter().all(|one| one.problem.is_none()),
    ))
}

/// Sets the lag and the problem of each mirror.
async fn compare(cluster: &Cluster, mirrors: &mut [Status]) -> Result<(), Problem> {
    let names: Vec<String> = mirrors.iter().map(|one| one.topic.clone()).collect();
    let (_, source) = cluster.describe(Some(&names)).await?;
    let mut by_leader: BTreeMap<String, Vec<PartitionRequest>> = BTreeMap::new();
    for mirror in &mut *mirrors {
        let found = source
            .topics
            .iter()
            .find(|one| one.name.as_ref() == Some(&mirror.topic));
        let Some(topic) = found.filter(|one| one.error_code != codes::UNKNOWN_TOPIC_OR_PARTITION)
        else {
            (mirror.lag, mirror.problem) = (None, Some("the source is gone"));
            continue;
        };
        if topic.error_code != codes::NONE {
            return Err(Problem::refused(&mirror.topic, topic.error_code));
        }
        if !target::is_source(mirror.mirror_id, &source, topic) {
            (mirror.lag, mirror.problem) = (
                None,
                Some("the source was created again, or is another cluster"),
            );
            continue;
        }
        (mirror.lag, mirror.problem) = (Some(0), None);
        if mirror.ends.len() > topic.partitions.len() {
            mirror.problem = Some("the mirror has more partitions than the source");
        }
        for one in &topic.partitions {
            let name = partition_name(&mirror.topic, one.partition_index);
            let leader = address_of(&source, one.leader_id);
            let leader = leader.ok_or_else(|| Problem::Passing(format!("{name} has no leader")))?;
            by_leader.entry(leader).or_default().push(PartitionRequest {
                name,
                topic_id: topic.topic_id,
                leader_epoch: one.leader_epoch,
            });
        }
    }
    let mut all: BTreeMap<PartitionName, (u64, u64)> = BTreeMap::new();
    for (address, requested) in by_leader {
        let bounds = Link::new(cluster, address).bounds(&requested).await?;
        for one in requested {
            let found = bounds.get(&one.name)?;
            all.insert(one.name, found);
        }
    }
    for mirror in mirrors {
        let of_topic =
            all.range(partition_name(&mirror.topic, 0)..=partition_name(&mirror.topic, i32::MAX));
        for (name, &(start, end)) in of_topic {
            let copied = mirror
                .ends
                .get(name.partition.get() as usize)
                .copied()
                .unwrap_or(0);
            let lag = end.saturating_sub(copied.max(start));
            mirror.lag = mirror.lag.map(|sum| sum.saturating_add(lag));
            if copied > end {
                mirror.problem = Some(Stop::SourceTruncated.problem());
            } else if (1..start).contains(&copied) {
                mirror.problem = Some(Stop::RecordsExpired.problem());
            }
        }
    }
    Ok(())
}
