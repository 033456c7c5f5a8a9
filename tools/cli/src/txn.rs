//! `highwater txn`: transactions, and those that nobody ends. One file per subcommand.

mod abort;
mod describe;
mod hanging;
mod list;

use clap::{Args, Subcommand};
use highwater_client::TransactionState;

use crate::connect::Session;
use crate::exit::Outcome;
use crate::options::{ConnectArgs, OutputArgs};

/// Arguments of `highwater txn`.
#[derive(Debug, Args)]
pub(crate) struct TxnArgs {
    #[command(subcommand)]
    subcommand: TxnSubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum TxnSubcommand {
    /// List transactional ids and their transactions
    List(list::ListArgs),
    /// Show the transaction of a transactional id
    Describe(describe::DescribeArgs),
    /// Find open transactions that no coordinator will end
    Hanging(hanging::HangingArgs),
    /// Abort a transaction
    Abort(abort::AbortArgs),
}

/// Runs the command.
pub(crate) async fn run(args: &TxnArgs) -> Outcome {
    let session = Session::open(&args.connect, &args.output).await?;
    match &args.subcommand {
        TxnSubcommand::List(args) => list::run(args, &session).await,
        TxnSubcommand::Describe(args) => describe::run(args, &session).await,
        TxnSubcommand::Hanging(args) => hanging::run(args, &session).await,
        TxnSubcommand::Abort(args) => abort::run(args, &session).await,
    }
}

const fn state_name(state: TransactionState) -> &'static str {
    match state {
        TransactionState::Empty => "empty",
        TransactionState::Ongoing => "ongoing",
        TransactionState::PrepareCommit => "prepare_commit",
        TransactionState::PrepareAbort => "prepare_abort",
        TransactionState::CompleteCommit => "complete_commit",
        TransactionState::CompleteAbort => "complete_abort",
    }
}
