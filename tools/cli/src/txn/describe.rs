//! `highwater txn describe`

use clap::Args;
use highwater_protocol::views::TransactionView;
use serde_json::json;

use super::state_name;
use crate::age::since;
use crate::connect::Session;
use crate::exit::Outcome;
use crate::moment::now;
use crate::output::{or_dash, printable, short_duration};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  highwater txn describe billing-7")]
pub(super) struct DescribeArgs {
    /// The transactional id
    #[arg(value_name = "ID")]
    id: String,
}

pub(super) async fn run(args: &DescribeArgs, session: &Session) -> Outcome {
    let found = session.admin().describe_transaction(&args.id).await?;
    let partitions: Vec<_> = found.partitions.iter().map(ToString::to_string).collect();
    let open = found.begun.map(|begun| short_duration(since(begun)));
    let text = format!(
        "\
transactional id  {}
state             {}
open for          {} (aborted after {})
producer          {}, epoch {}
coordinator       {}
partitions        {}
",
        printable(&found.transactional_id),
        state_name(found.state),
        or_dash(open),
        short_duration(found.timeout),
        found.producer_id,
        found.producer_epoch,
        or_dash(found.coordinator),
        or_dash(Some(partitions.join(" ")).filter(|text| !text.is_empty())),
    );
    session.reply(&json!(TransactionView::new(found, now())), &text)
}
