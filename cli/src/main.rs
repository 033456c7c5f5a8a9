//! `highwater`: the broker, its tools, its benchmark and its demo in one binary.
//!
//! [`args`] declares the command line, one module per verb implements it, and [`exit`] defines its
//! results. A verb returns an [`exit::Outcome`]; only this file converts it to an error message and
//! an exit status.
//!
//! [`topic`], [`produce`], [`consume`], [`cluster`], [`node`], [`partition`], [`balance`] and
//! [`verify`] are clients of running brokers. [`broker`] runs one, and [`conformance`] simulates
//! several for other clients. [`log`] and [`config`] only read files. [`output`] prints results,
//! [`progress`] the progress of a command.
#![forbid(unsafe_code)]

mod acks;
mod acl;
mod apply;
mod args;
mod backup;
mod balance;
mod bench;
mod broker;
mod cleanup;
mod client_failure;
mod cluster;
mod completion;
mod config;
mod conformance;
mod connect;
mod console;
mod consume;
mod demo;
mod doctor;
mod escape;
mod exit;
mod group;
mod health;
mod import;
mod interrupt;
mod log;
mod login;
mod manual;
mod monitoring;
mod node;
mod output;
mod own_brokers;
mod partition;
mod produce;
mod progress;
mod quorum;
mod quota;
mod replicas;
mod security;
mod support;
mod systemd;
mod token;
mod top;
mod topic;
mod txn;
mod user;
mod verify;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _};
use highwater_client::moment;

use crate::args::{Cli, Verb};
use crate::exit::{Exit, Failure, Outcome};

fn main() -> ExitCode {
    let color = args::color_choice(std::env::args_os(), std::env::var_os("NO_COLOR"));
    let parsed = Cli::command()
        .color(color)
        .try_get_matches()
        .and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches));
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => {
            let exit = if error.use_stderr() {
                Exit::Usage
            } else {
                Exit::Ok
            };
            // If stdout or stderr is closed, the message cannot be printed.
            let _ = error.print();
            return exit.into();
        }
    };
    let json = cli.verb.reports_json();
    match run(cli.verb) {
        Ok(exit) => exit.into(),
        Err(failure) => {
            failure.report(json);
            failure.exit.into()
        }
    }
}

fn run(verb: Verb) -> Outcome {
    match verb {
        Verb::Broker(args) => broker::run(&args),
        Verb::Console(args) => block_on(console::run(&args)),
        Verb::Topic(args) => block_on(topic::run(&args)),
        Verb::Produce(args) => block_on(produce::run(&args)),
        Verb::Consume(args) => block_on(consume::run(&args)),
        Verb::Import(args) => block_on(import::run(&args)),
        Verb::Backup(args) => block_on(backup::run(&args)),
        Verb::Apply(args) => block_on(apply::run(&args)),
        Verb::Group(args) => block_on(group::run(&args)),
        Verb::Txn(args) => block_on(txn::run(&args)),
        Verb::User(args) => block_on(user::run(&args)),
        Verb::Token(args) => block_on(token::run(&args)),
        Verb::Acl(args) => block_on(acl::run(&args)),
        Verb::Quota(args) => block_on(quota::run(&args)),
        Verb::Cluster(args) => block_on(cluster::run(&args)),
        Verb::Node(args) => block_on(node::run(&args)),
        Verb::Partition(args) => block_on(partition::run(&args)),
        Verb::Balance(args) => block_on(balance::run(&args)),
        Verb::Top(args) => block_on(top::run(&args)),
        Verb::Support(args) => block_on(support::run(&args)),
        Verb::Security(args) => block_on(security::run(&args)),
        Verb::Doctor(args) => block_on(doctor::run(&args)),
        Verb::Monitoring(args) => monitoring::run(&args),
        Verb::Health(args) => block_on(health::run(&args)),
        Verb::Quorum(args) => block_on(quorum::run(&args)),
        Verb::Verify(args) => block_on(verify::run(&args)),
        Verb::Conformance(args) => block_on(conformance::run(&args)),
        Verb::Log(args) => log::run(&args),
        Verb::Config(args) => config::run(&args),
        Verb::Bench(args) => block_on(async { Ok(bench::run(args).await?.into()) }),
        Verb::Demo(args) => block_on(async { Ok(demo::run(args).await?.into()) }),
        Verb::Completion(args) => completion::run(&args),
        Verb::Manual(args) => manual::run(&args),
    }
}

/// Runs a verb that needs the runtime. Tasks that are still running when it returns are aborted:
/// the verb has waited for everything that it needs.
fn block_on(verb: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::error(format!("cannot start the async runtime: {error}")))?;
    let outcome = runtime.block_on(verb);
    runtime.shutdown_background();
    outcome
}
