//! `highwater txn abort`

use clap::Args;
use highwater_client::{OpenTransaction, PartitionName, ProducerId};
use serde_json::json;

use crate::connect::{Session, confirm};
use crate::exit::{Exit, Failure, Outcome};
use crate::markers;

#[derive(Debug, Args)]
#[command(after_help = "\
With a transactional id, its coordinator aborts the open transaction in all partitions. The producer learns
of it when it goes on, and has to begin again. With --partition and --producer, a transaction is aborted
that `highwater txn hanging` has found. On a terminal it asks first; -y skips that.

Examples:
  highwater txn abort billing-7
  highwater txn abort --partition orders/3 --producer 4711 -y")]
pub(super) struct AbortArgs {
    /// The transactional id
    #[arg(
        value_name = "ID",
        required_unless_present = "partition",
        conflicts_with = "partition"
    )]
    id: Option<String>,
    /// The partition of a hanging transaction
    #[arg(long, value_name = "TOPIC/N", requires = "producer")]
    partition: Option<PartitionName>,
    /// The producer of the hanging transaction
    #[arg(long, value_name = "ID", requires = "partition")]
    producer: Option<ProducerId>,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

pub(super) async fn run(args: &AbortArgs, session: &Session) -> Outcome {
    let admin = session.admin();
    let what = match (&args.id, &args.partition, args.producer) {
        (Some(id), ..) => {
            let what = format!("the transaction of {id}");
            confirm(&format!("Abort {what}?"), args.yes)?;
            admin.abort_transaction(id).await?;
            markers::wait_for(&admin, &[id]).await;
            what
        }
        (None, Some(partition), Some(producer)) => {
            let open = find(session, partition, producer).await?;
            let what = format!("the transaction of producer {producer} in {partition}");
            confirm(&format!("Abort {what}?"), args.yes)?;
            admin.abort_open_transaction(&open).await?;
            if let Some(id) = &open.transactional_id {
                markers::wait_for(&admin, &[id]).await;
            }
            what
        }
        _ => return Err(Failure::usage("name a transactional id")),
    };
    let text = format!("{} is aborted\n", crate::output::printable(&what));
    session.reply(&json!({ "aborted": true }), &text)
}

async fn find(
    session: &Session,
    partition: &PartitionName,
    producer: ProducerId,
) -> Result<OpenTransaction, Failure> {
    let admin = session.admin();
    let open = admin.open_transactions(Some(&partition.topic)).await?;
    let is_wanted =
        |one: &OpenTransaction| one.partition == *partition && one.producer_id == producer;
    let found = open.transactions.into_iter().find(is_wanted);
    found.ok_or_else(|| {
        let message = format!("producer {producer} has no open transaction in {partition}");
        let failure = Failure::new(Exit::NotFound, "TransactionNotFound", message);
        failure.hint("`highwater txn hanging` shows those that nobody ends")
    })
}
