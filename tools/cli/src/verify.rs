//! `highwater verify`: uses a cluster while brokers fail, and checks every response.

mod check;
mod faults;
mod racks;
mod report;
mod run;
mod topic;

use clap::{Args, Subcommand};

use crate::exit::Outcome;
use crate::options::{ConnectArgs, OutputArgs};

/// Arguments of `highwater verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    #[command(subcommand)]
    subcommand: VerifySubcommand,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum VerifySubcommand {
    /// Write and read while brokers fail, then check all responses
    Run(Box<run::RunArgs>),
    /// Check a history that was saved with `run --history`
    Check(check::CheckArgs),
}

/// Runs the command.
pub(crate) async fn run(args: &VerifyArgs) -> Outcome {
    let json = args.output.json();
    match &args.subcommand {
        VerifySubcommand::Run(run) => run::run(run, &args.connect, json).await,
        VerifySubcommand::Check(check) => check::run(check, json),
    }
}
