//! `highwater topic add-partitions`

use clap::Args;
use serde_json::json;

use crate::connect::Session;
use crate::exit::{Exit, Failure, Outcome};
use crate::output;

#[derive(Debug, Args)]
#[command(after_help = "\
Records with a key may go to another partition afterwards than before: the order of one key's records
is only kept within a partition. The number of partitions cannot shrink.

Examples:
  highwater topic add-partitions orders --to 24")]
pub(super) struct AddPartitionsArgs {
    /// Name of the topic
    #[arg(value_name = "NAME")]
    name: String,
    /// The new total number of partitions
    #[arg(long, value_name = "PARTITIONS", value_parser = clap::value_parser!(u32).range(1..))]
    to: u32,
    /// Check the request without changing anything
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(args: &AddPartitionsArgs, session: &Session) -> Outcome {
    let (admin, name) = (session.admin(), args.name.as_str());
    let before = admin.describe_topic(name).await?.partitions.len();
    if (args.to as usize) <= before {
        let has = output::count(before as u64, "partition");
        let message = format!("topic {name} has {has} already: --to must be larger");
        return Err(Failure::new(Exit::Error, "InvalidPartitions", message));
    }
    if !args.dry_run {
        admin.add_partitions(name, args.to).await?;
    }
    if session.json {
        output::print_json(&json!({
            "name": args.name,
            "partitions_before": before,
            "partitions": args.to,
            "changed": !args.dry_run,
        }))?;
    } else {
        let has = if args.dry_run { "would have" } else { "has" };
        let now = output::count(args.to.into(), "partition");
        output::print(format!("topic {name} {has} {now} (before: {before})\n"))?;
        output::note("note: records with a key may now go to another partition than before");
    }
    Ok(Exit::Ok)
}
