//! `highwater topic list`

use std::collections::HashMap;
use std::time::Duration;

use clap::Args;
use highwater_client::{LoadQuery, TopicDescription, sum_topics};
use serde_json::json;

use crate::connect::{Session, part_of};
use crate::exit::Outcome;
use crate::output::{self, Table, or_dash};
use crate::pattern::Pattern;
use crate::replicas::is_offline;

/// How long the list waits for sizes.
const SIZES_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
#[command(after_help = "\
SIZE is that of one copy. It is - without Describe on Cluster, or if a leader does not report it.

Examples:
  highwater topic list
  highwater topic list 'orders.*'
  highwater topic list --internal
  highwater topic list -o json | jq -r '.[].name'")]
pub(super) struct ListArgs {
    /// Only topics whose name matches; * matches any text, ? one character
    #[arg(value_name = "PATTERN")]
    pattern: Option<Pattern>,
    /// Also the topics in which the cluster keeps the state of consumer groups and transactions
    #[arg(long)]
    internal: bool,
}

pub(super) async fn run(args: &ListArgs, session: &Session) -> Outcome {
    let admin = session.admin();
    let mut topics = if args.internal {
        admin.list_all_topics().await?
    } else {
        admin.list_topics().await?
    };
    if let Some(pattern) = &args.pattern {
        topics.retain(|topic| pattern.fits(&topic.name));
    }
    let sizes = sizes(&topics, session).await.unwrap_or_default();
    let size = |topic: &TopicDescription| sizes.get(topic.name.as_str()).copied();
    let list = topics.iter().map(|topic| {
        json!({
            "name": topic.name,
            "topic_id": topic.topic_id.to_string(),
            "partitions": topic.partitions.len(),
            "replicas": topic.replication_factor(),
            "offline": offline(topic),
            "size_bytes": size(topic),
        })
    });
    let list: Vec<_> = list.collect();
    let none = match args.pattern {
        Some(_) => "no topic matches",
        None => "no topics yet",
    };
    let rows = Table::of(&topics)
        .text("NAME", |topic| topic.name.clone())
        .number("PARTITIONS", |topic| topic.partitions.len().to_string())
        .number("REPLICAS", |topic| topic.replication_factor().to_string())
        .text("STATE", |topic| match offline(topic) {
            0 => "online".to_owned(),
            number => format!("{number} offline"),
        })
        .number("SIZE", |topic| or_dash(size(topic).map(output::bytes)));
    session.reply_list(&list, &rows, none)
}

/// The bytes of the topics whose leaders have all reported them. The list is useful without them, so no error counts.
async fn sizes<'a>(
    topics: &'a [TopicDescription],
    session: &Session,
) -> Option<HashMap<&'a str, u64>> {
    if topics.is_empty() {
        return None;
    }
    let (admin, within) = (session.admin(), part_of(session.timeout, SIZES_WITHIN));
    let cluster = tokio::time::timeout(within, admin.describe_cluster()).await;
    let cluster = cluster.ok()?.ok()?;
    let query = LoadQuery::new().topics();
    let loads = admin.describe_loads(&cluster, &query, within).await;
    let sums = sum_topics(loads.iter().filter_map(|(_, load)| load.as_ref().ok()));
    let sizes = topics.iter().filter_map(|topic| {
        let sum = sums.get(topic.name.as_str())?;
        let is_whole = sum.leaders as usize == topic.partitions.len();
        is_whole.then_some((topic.name.as_str(), sum.led_bytes))
    });
    Some(sizes.collect())
}

fn offline(topic: &TopicDescription) -> usize {
    let partitions = topic.partitions.iter();
    partitions.filter(|one| is_offline(one)).count()
}
