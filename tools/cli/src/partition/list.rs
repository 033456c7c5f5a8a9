//! `highwater partition list`

use clap::{Args, ValueEnum};
use highwater_client::{PartitionDescription, TopicDescription};
use highwater_diagnosis::{Condition, IsrMins};
use serde_json::Value;

use crate::connect::Session;
use crate::exit::{Exit, Outcome};
use crate::output::Table;
use crate::replicas;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater partition list
  highwater partition list orders payments --only under-replicated
  highwater partition list --only offline -o json | jq length")]
pub(super) struct ListArgs {
    /// Only these topics
    #[arg(value_name = "TOPIC")]
    topics: Vec<String>,
    /// Only partitions in this condition
    #[arg(long, value_name = "CONDITION")]
    only: Option<Only>,
}

/// Which partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Only {
    // Some replica is not in sync, or worse.
    UnderReplicated,
    // Nobody leads them.
    Offline,
    // One more loss and acks=all is refused, or it is already.
    AtMinIsr,
    // Replicas are being moved.
    Moving,
}

impl Only {
    fn fits(self, partition: &PartitionDescription, condition: Condition) -> bool {
        match self {
            Self::UnderReplicated => condition <= Condition::UnderReplicated,
            Self::Offline => condition == Condition::Offline,
            Self::AtMinIsr => condition <= Condition::AtMinIsr,
            Self::Moving => partition.is_moving(),
        }
    }
}

/// A partition to show.
struct Line<'a> {
    topic: &'a str,
    partition: &'a PartitionDescription,
    condition: Condition,
}

/// Does it.
pub(super) async fn run(args: &ListArgs, session: &Session) -> Outcome {
    let admin = session.admin();
    let mut failures = session.failures();
    let mut topics = Vec::new();
    if args.topics.is_empty() {
        topics = admin.list_all_topics().await?;
    }
    for name in &args.topics {
        match admin.describe_topic(name).await {
            Ok(topic) => topics.push(topic),
            Err(error) => failures.add(error),
        }
    }
    let mins = IsrMins::ask(&admin, &topics).await?;
    let lines = select(&topics, &mins, args.only);
    let none = match args.only {
        Some(_) => "no partition is in this condition",
        None => "no partitions yet",
    };
    let list: Vec<_> = lines.iter().map(to_json).collect();
    session.reply_list(&list, &to_rows(&lines), none)?;
    Ok(failures.exit().unwrap_or(Exit::Ok))
}

fn select<'a>(topics: &'a [TopicDescription], mins: &IsrMins, only: Option<Only>) -> Vec<Line<'a>> {
    let all = topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| Line {
            topic: &topic.name,
            partition,
            condition: mins.condition(&topic.name, partition),
        })
    });
    all.filter(|line| only.is_none_or(|only| only.fits(line.partition, line.condition)))
        .collect()
}

fn to_json(line: &Line<'_>) -> Value {
    let mut object = replicas::to_json(line.partition);
    object["topic"] = line.topic.into();
    object["condition"] = line.condition.name().into();
    object
}

fn to_rows<'a>(lines: &'a [Line<'a>]) -> Table<'a, Line<'a>> {
    Table::of(lines)
        .text("PARTITION", |line| {
            format!("{}/{}", line.topic, line.partition.partition)
        })
        .text("LEADER", |line| replicas::leader(line.partition))
        .number("EPOCH", |line| line.partition.leader_epoch.to_string())
        .text("REPLICAS", |line| replicas::join(&line.partition.replicas))
        .text("ISR", |line| replicas::join_or_dash(&line.partition.isr))
        .text("ELR", |line| replicas::join_or_dash(&line.partition.elr))
        .text("MOVING", |line| replicas::moving(line.partition))
        .text("CONDITION", |line| line.condition.name().to_owned())
}

#[cfg(test)]
mod tests {
    use highwater_client::{NodeId, TopicId};
    use serde_json::json;

    use super::*;
    use crate::replicas::sample;

    fn topics() -> Vec<TopicDescription> {
        let mut offline = sample(1, &[1, 2, 3], &[]);
        offline.elr = vec![NodeId::new(2)];
        let mut moving = sample(2, &[1, 2, 3, 4], &[1, 2, 3]);
        moving.adding = vec![NodeId::new(4)];
        moving.removing = vec![NodeId::new(1)];
        vec![TopicDescription {
            name: "orders".to_owned(),
            topic_id: TopicId::random(),
            partitions: vec![
                sample(0, &[1, 2, 3], &[1, 2, 3]),
                offline,
                moving,
                sample(3, &[1, 2, 3], &[1, 2]),
            ],
        }]
    }

    #[test]
    fn partition_list_filters_by_under_replicated_offline_at_min_isr_or_moving() {
        let topics = topics();
        let numbers = |only| {
            let lines = select(&topics, &IsrMins::default(), only);
            let numbers = lines.iter().map(|line| line.partition.partition.get());
            numbers.collect::<Vec<_>>()
        };
        assert_eq!(numbers(None), [0, 1, 2, 3]);
        assert_eq!(numbers(Some(Only::UnderReplicated)), [1, 3]);
        assert_eq!(numbers(Some(Only::Offline)), [1]);
        assert_eq!(numbers(Some(Only::AtMinIsr)), [1, 3]);
        assert_eq!(numbers(Some(Only::Moving)), [2]);
    }

    #[test]
    fn each_row_shows_leader_epoch_replicas_isr_elr_move_and_condition() {
        let topics = topics();
        let lines = select(&topics, &IsrMins::default(), None);
        assert_eq!(
            to_rows(&lines).to_string(),
            "\
PARTITION  LEADER  EPOCH  REPLICAS  ISR    ELR  MOVING  CONDITION
orders/0   1           4  1,2,3     1,2,3  -    -       healthy
orders/1   none        4  1,2,3     -      2    -       offline
orders/2   1           4  1,2,3,4   1,2,3  -    +4 -1   healthy
orders/3   1           4  1,2,3     1,2    -    -       at-min-isr
"
        );
        assert_eq!(to_json(&lines[2])["adding"], json!([4]));
    }
}
