//! `highwater log`: reads the files of a stopped broker, or of a copy.

mod coordinator_record;
mod dump;
mod findings;
mod metadata_entry;
mod replay;
mod segment_files;
mod segment_reader;
mod verify;

use clap::{Args, Subcommand};

pub(crate) use self::dump::insert_bytes;
use crate::exit::Outcome;
use crate::options::OutputArgs;

/// Arguments of `highwater log`.
#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    #[command(subcommand)]
    subcommand: LogSubcommand,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum LogSubcommand {
    /// Print the batches or the records of segment files
    Dump(dump::DumpArgs),
    /// Find damage in segment files and indexes; exit status 2 if there is any
    Verify(verify::VerifyArgs),
    /// Write the records of the journal to the segment files, after a loss of power
    Replay(replay::ReplayArgs),
}

/// Runs the command.
pub(crate) fn run(args: &LogArgs) -> Outcome {
    match &args.subcommand {
        LogSubcommand::Dump(dump) => dump::run(dump, args.output.json()),
        LogSubcommand::Verify(verify) => verify::run(verify, args.output.json()),
        LogSubcommand::Replay(replay) => replay::run(replay, args.output.json()),
    }
}
