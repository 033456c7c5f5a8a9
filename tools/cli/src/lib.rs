//! `highwater`: the broker, its tools, its benchmark and its demo in one binary.
//!
//! [`args`] declares the command line, one module per subcommand implements it, and [`exit`] defines its
//! results. A subcommand returns an [`exit::Outcome`]; only this file converts it to an error message and
//! an exit status.
//!
//! [`topic`], [`produce`], [`consume`], [`cluster`], [`node`], [`partition`], [`balance`] and
//! [`verify`] are clients of running brokers. [`broker`] runs one, and [`conformance`] simulates
//! several for other clients. [`log`] and [`config`] only read files. [`output`] prints results,
//! [`progress`] the progress of a command. [`highwater_bench`] and [`highwater_transfer`] have the
//! subcommands that are not in this crate.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod acl;
mod apply;
mod args;
mod balance;
mod broker;
mod cluster;
mod completion;
mod config;
mod conformance;
mod console;
mod consume;
mod coordinators;
mod deletion;
mod demo;
mod doctor;
mod escape;
mod examples;
mod foreign_commands;
mod group;
mod hangup;
mod health;
mod kafka_script;
mod lists;
mod log;
mod manual;
mod monitoring;
mod node;
mod own_brokers;
mod partition;
mod produce;
mod profile;
mod queue;
mod quorum;
mod quota;
mod replicas;
mod schema;
mod security;
mod support;
mod systemd;
mod token;
mod top;
mod topic;
mod txn;
mod user;
mod verify;

use std::ffi::OsString;
use std::pin::Pin;
use std::process::ExitCode;

use clap::FromArgMatches as _;
use clap::error::ErrorKind;
use highwater_client::moment;
use highwater_terminal::{
    acks, age, client_failure, connect, exit, interrupt, lost_jobs, markers, options, output,
    packing, pattern, progress, registry_failure,
};

use crate::args::{Cli, TopCommand};
use crate::exit::{Exit, Failure, Outcome};

/// Runs the command that the arguments of the process name.
pub fn main() -> ExitCode {
    if std::env::args_os()
        .next()
        .is_some_and(|name| name == queue::keeper::NAME)
    {
        return queue::keeper::main();
    }
    let color = options::color_choice(std::env::args_os(), std::env::var_os("NO_COLOR"));
    let parsed = examples::command()
        .color(color)
        .try_get_matches()
        .and_then(|mut matches| {
            let csv = lists::csv_layout(&matches);
            Cli::from_arg_matches_mut(&mut matches).map(|cli| (cli, csv))
        });
    let (cli, csv) = match parsed {
        Ok(parsed) => parsed,
        Err(error) if error.use_stderr() => {
            print_usage_error(&error);
            hint_at_our_subcommand(&error);
            return Exit::Usage.into();
        }
        Err(help) => return status(output::finish(help.print()).map(|()| Exit::Ok), false),
    };
    match csv {
        Ok(Some(layout)) => output::use_csv(layout),
        Ok(None) => {}
        Err(failure) => return status(Err(failure), false),
    }
    let json = cli.subcommand.reports_json();
    status(run(cli.subcommand), json)
}

/// The message may quote an argument, whose control characters must not reach the terminal.
fn print_usage_error(error: &clap::Error) {
    let has_control = |arg: OsString| arg.to_string_lossy().contains(output::is_unprintable);
    if std::env::args_os().any(has_control) {
        for line in error.to_string().split_terminator('\n') {
            output::note(output::printable(line));
        }
    } else {
        // If stderr is closed, the message cannot be printed.
        let _ = error.print();
    }
}

fn hint_at_our_subcommand(error: &clap::Error) {
    if !matches!(
        error.kind(),
        ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument
    ) {
        return;
    }
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    let words: Vec<&str> = arguments.iter().filter_map(|word| word.to_str()).collect();
    if let Some(subcommands) = foreign_commands::ours(&words) {
        output::note(format_args!(
            "hint: the nearest command is `highwater {subcommands}`; its --help has examples"
        ));
    }
}

fn status(outcome: Outcome, json: bool) -> ExitCode {
    match outcome {
        Ok(exit) => exit.into(),
        Err(failure) => {
            failure.report(json);
            failure.exit.into()
        }
    }
}

fn run(subcommand: TopCommand) -> Outcome {
    // Only a broker has a log.
    if !matches!(subcommand, TopCommand::Broker(_)) {
        highwater_security::set_warning_handler(|warning| {
            output::note(format_args!("warning: {}", output::printable(warning)));
        });
    }
    match subcommand {
        TopCommand::Broker(args) => broker::run(&args),
        TopCommand::Console(args) => block_on(Box::pin(console::run(&args))),
        TopCommand::Topic(args) => block_on(Box::pin(topic::run(&args))),
        TopCommand::Produce(args) => block_on(Box::pin(produce::run(&args))),
        TopCommand::Consume(args) => block_on(Box::pin(consume::run(&args))),
        TopCommand::Schema(args) => block_on(Box::pin(schema::run(&args))),
        TopCommand::Import(args) => block_on(highwater_transfer::run_import(&args)),
        TopCommand::Mirror(args) => block_on(highwater_transfer::run_mirror(&args)),
        TopCommand::Backup(args) => block_on(highwater_transfer::run_backup(&args)),
        TopCommand::Tier(args) => block_on(highwater_transfer::run_tier(&args)),
        TopCommand::Apply(args) => block_on(Box::pin(apply::run(&args))),
        TopCommand::Group(args) => block_on(Box::pin(group::run(&args))),
        TopCommand::Queue(args) => block_on(Box::pin(queue::run(&args))),
        TopCommand::Txn(args) => block_on(Box::pin(txn::run(&args))),
        TopCommand::User(args) => block_on(Box::pin(user::run(&args))),
        TopCommand::Token(args) => block_on(Box::pin(token::run(&args))),
        TopCommand::Acl(args) => block_on(Box::pin(acl::run(&args))),
        TopCommand::Quota(args) => block_on(Box::pin(quota::run(&args))),
        TopCommand::Cluster(args) => block_on(Box::pin(cluster::run(&args))),
        TopCommand::Node(args) => block_on(Box::pin(node::run(&args))),
        TopCommand::Partition(args) => block_on(Box::pin(partition::run(&args))),
        TopCommand::Balance(args) => block_on(Box::pin(balance::run(&args))),
        TopCommand::Top(args) => block_on(Box::pin(top::run(&args))),
        TopCommand::Support(args) => block_on(Box::pin(support::run(&args))),
        TopCommand::Security(args) => block_on(Box::pin(security::run(&args))),
        TopCommand::Doctor(args) => block_on(Box::pin(doctor::run(&args))),
        TopCommand::Monitoring(args) => monitoring::run(&args),
        TopCommand::Health(args) => block_on(Box::pin(health::run(&args))),
        TopCommand::KafkaScript(args) => kafka_script::run(&args),
        TopCommand::Quorum(args) => block_on(Box::pin(quorum::run(&args))),
        TopCommand::Verify(args) => block_on(Box::pin(verify::run(&args))),
        TopCommand::Conformance(args) => block_on(Box::pin(conformance::run(&args))),
        TopCommand::Log(args) => log::run(&args),
        TopCommand::Config(args) => config::run(&args),
        TopCommand::Bench(args) => block_on(Box::pin(highwater_bench::run(args))),
        TopCommand::Demo(args) => block_on(Box::pin(async { Ok(demo::run(args).await?.into()) })),
        TopCommand::Profile(args) => profile::run(&args),
        TopCommand::Completion(args) => completion::run(&args),
        TopCommand::Manual(args) => manual::run(&args),
    }
}

/// Runs a subcommand that needs the runtime. Tasks that are still running when it returns are aborted:
/// the subcommand has waited for everything that it needs. The box keeps the runtime from being compiled for each subcommand.
fn block_on(subcommand: Pin<Box<dyn Future<Output = Outcome> + '_>>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::error(format!("cannot start the async runtime: {error}")))?;
    let outcome = runtime.block_on(subcommand);
    runtime.shutdown_background();
    outcome
}
