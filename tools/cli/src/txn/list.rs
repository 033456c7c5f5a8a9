//! `highwater txn list`

use std::time::Duration;

use clap::Args;
use highwater_client::{AdminError, ListedTransaction};
use highwater_protocol::views::TransactionSummary;
use serde_json::json;

use super::state_name;
use crate::age::since;
use crate::connect::Session;
use crate::coordinators;
use crate::exit::{Exit, Outcome};
use crate::moment::now;
use crate::options::parse_duration;
use crate::output::{self, Table, or_dash, short_duration};

#[derive(Debug, Args)]
#[command(after_help = "\
The oldest open transaction of a partition holds back everybody who reads only committed records.

Examples:
  highwater txn list
  highwater txn list --older 5m")]
pub(super) struct ListArgs {
    /// Only transactions that have been open for at least this time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    older: Option<Duration>,
}

pub(super) async fn run(args: &ListArgs, session: &Session) -> Outcome {
    let admin = session.admin();
    let ask = async || {
        let list = admin.list_transactions(args.older).await?;
        Ok::<_, AdminError>((list.transactions, list.loading))
    };
    let (transactions, exit) = coordinators::list(ask).await?;
    if session.json {
        let json = |one| json!(TransactionSummary::new(one, now()));
        output::print_json(&transactions.into_iter().map(json).collect::<Vec<_>>())?;
    } else if transactions.is_empty() && exit == Exit::Ok {
        output::note(match args.older {
            Some(_) => "no transaction has been open for that long",
            None => "no transactional ids yet",
        });
    } else {
        output::print(to_rows(&transactions))?;
    }
    Ok(exit)
}

fn to_rows(transactions: &[ListedTransaction]) -> Table<'_, ListedTransaction> {
    Table::of(transactions)
        .text("TRANSACTIONAL ID", |one| one.transactional_id.clone())
        .text("STATE", |one| state_name(one.state).to_owned())
        .number("OPEN FOR", |one| {
            or_dash(one.begun.map(since).map(short_duration))
        })
        .number("PRODUCER", |one| one.producer_id.to_string())
}
