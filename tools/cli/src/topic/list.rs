//! `highwater topic list`

use clap::Args;
use serde_json::json;

use super::pattern::Pattern;
use crate::connect::Session;
use crate::exit::Outcome;
use crate::output::Table;
use crate::replicas::is_offline;

#[derive(Debug, Args)]
#[command(after_help = "\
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
    let list = topics.iter().map(|topic| {
        json!({
            "name": topic.name,
            "topic_id": topic.topic_id.to_string(),
            "partitions": topic.partitions.len(),
            "replicas": topic.replication_factor(),
            "offline": offline(topic),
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
        });
    session.reply_list(&list, &rows, none)
}

fn offline(topic: &highwater_client::TopicDescription) -> usize {
    let partitions = topic.partitions.iter();
    partitions.filter(|one| is_offline(one)).count()
}
