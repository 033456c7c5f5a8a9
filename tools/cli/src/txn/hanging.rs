//! `highwater txn hanging`

use clap::Args;
use highwater_client::OpenTransaction;
use highwater_protocol::views::HangingTransaction;
use serde_json::{Value, json};

use crate::age::since;
use crate::connect::Session;
use crate::exit::{Exit, Outcome};
use crate::output::{self, Table, short_duration};

#[derive(Debug, Args)]
#[command(after_help = "\
A partition has such a transaction open although no coordinator knows it. Readers of committed records
wait for it for ever. `highwater txn abort` ends it. The exit status is 2 if there is one, and 6 if none was
found but some partitions could not be checked.

Examples:
  highwater txn hanging
  highwater txn hanging --topic orders")]
pub(super) struct HangingArgs {
    /// Only in this topic
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
}

pub(super) async fn run(args: &HangingArgs, session: &Session) -> Outcome {
    let open = session.admin();
    let open = open.open_transactions(args.topic.as_deref()).await?;
    if !open.unavailable.is_empty() {
        let partitions = output::count(open.unavailable.len() as u64, "partition");
        output::note(format_args!(
            "note: the leaders of {partitions} do not respond: their transactions are missing"
        ));
    }
    if open.has_more {
        output::note("note: only the oldest 1,000 open transactions of a partition were examined");
    }
    let hanging = open.transactions.iter().filter(|one| one.is_hanging());
    let hanging: Vec<_> = hanging.collect();
    let none = match open.unavailable.is_empty() {
        true => "no transaction hangs",
        false => "no transaction hangs in the other partitions",
    };
    let list: Vec<_> = hanging.iter().map(|one| to_json(one)).collect();
    let rows = Table::of(&hanging)
        .text("PARTITION", |one| one.partition.to_string())
        .number("PRODUCER", |one| one.producer_id.to_string())
        .number("FIRST OFFSET", |one| one.first_offset.to_string())
        .number("SILENT FOR", |one| short_duration(since(one.last_written)));
    session.reply_list(&list, &rows, none)?;
    Ok(if !hanging.is_empty() {
        Exit::Findings
    } else if open.unavailable.is_empty() {
        Exit::Ok
    } else {
        Exit::Insufficient
    })
}

fn to_json(one: &OpenTransaction) -> Value {
    json!(HangingTransaction {
        topic: one.partition.topic.clone(),
        partition: one.partition.partition,
        producer_id: one.producer_id,
        producer_epoch: one.producer_epoch,
        first_offset: one.first_offset,
        last_written_at: one.last_written.millis(),
    })
}
