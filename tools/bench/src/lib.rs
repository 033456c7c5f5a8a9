//! `highwater bench`: measures brokers and the limits of this machine.
//!
//! A result says little without the limit of the machine, and on a virtual machine that limit
//! changes from minute to minute. So every run measures both alternately: [`pipelines`], [`disk`]
//! and [`echo`] are the limits (`bench limits` prints them all), [`produce`], [`consume`] and
//! [`e2e`] are the workloads, and [`report`] compares them. Broker and client are two processes
//! ([`target`]), as in production. [`warm`] and [`median`] reduce the effects of the hypervisor and
//! of chance.
#![forbid(unsafe_code)]

mod args;
mod catch_up;
mod cleanup;
mod cluster;
mod committed_reads;
mod compaction;
mod compaction_latency;
mod compare;
mod consume;
mod cpu;
mod disk;
mod e2e;
mod echo;
mod failover;
mod fault_report;
mod group_load;
mod groups;
mod kafka;
mod latency;
mod limit;
mod limits;
mod load;
mod median;
mod meter;
mod one_at_a_time;
mod own_brokers;
mod pace;
mod partitions;
mod payload;
mod peer;
mod pipelines;
mod probe;
mod produce;
mod producer;
mod rebalances;
mod relay;
mod report;
mod restricted;
mod result;
mod scratch;
mod target;
mod tls;
mod transactions;
mod warm;

use anyhow::Result;
use highwater_rig::Cleanup;
use highwater_terminal::exit::{Exit, Outcome};
use highwater_terminal::output::note;

pub use crate::args::BenchArgs;
use crate::args::BenchCommand;

/// The Cargo profile that this binary was built with.
const PROFILE: &str = env!("HIGHWATER_PROFILE");

/// Runs the benchmark.
///
/// Cancel safety: the measuring thread continues when this is dropped.
pub async fn run(args: BenchArgs) -> Outcome {
    // A peer shares the terminal with the benchmark that has started it.
    if !matches!(args.command, BenchCommand::Peer(_)) {
        let remark = match PROFILE {
            "dist" => ", as it is shipped.",
            "debug" => ". What is shipped is faster: cargo build --release",
            _ => ".",
        };
        note(format!("Measuring a `{PROFILE}` build{remark}"));
    }
    // On a thread of its own: it blocks, and it brings its own runtimes, one per measured thread.
    cleanup::run_until_interrupted("bench", move |cleanup| measure(args, cleanup)).await?;
    Ok(Exit::Ok)
}

fn measure(args: BenchArgs, cleanup: &Cleanup) -> Result<()> {
    let json = args.output.json();
    match args.command {
        BenchCommand::Limits(workload) => {
            report::print_limits(&limits::measure_limits(&workload, cleanup)?, json)?;
        }
        BenchCommand::Compare(compare) => {
            compare::print_comparison(&compare::measure_comparison(&compare)?, json)?;
        }
        BenchCommand::Peer(peer) => peer::run_peer(&peer)?,
        BenchCommand::Produce(workload) => {
            report::print_workload(&produce::measure_produce(&workload, cleanup)?, json)?;
        }
        BenchCommand::Consume(workload) => {
            report::print_workload(&consume::measure_consume(&workload, cleanup)?, json)?;
        }
        BenchCommand::E2e(workload) => {
            report::print_workload(&e2e::measure_e2e(&workload, cleanup)?, json)?;
        }
        BenchCommand::Failover(failover) => {
            let measured = failover::measure_failover(&failover, cleanup)?;
            fault_report::print_failover(&measured, json)?;
        }
        BenchCommand::CatchUp(catch_up) => {
            let measured = catch_up::measure_catch_up(&catch_up, cleanup)?;
            fault_report::print_catch_up(&measured, json)?;
        }
        BenchCommand::Partitions(partitions) => {
            let measured = partitions::measure_partitions(&partitions, cleanup)?;
            fault_report::print_partitions(&measured, json)?;
        }
        BenchCommand::Compaction(compaction) if compaction.latency => {
            let measured = compaction_latency::measure_latency(&compaction, cleanup)?;
            compaction_latency::print_latency(&measured, json)?;
        }
        BenchCommand::Compaction(compaction) => {
            let measured = compaction::measure_compaction(&compaction, cleanup)?;
            compaction::print_compaction(&measured, json)?;
        }
        BenchCommand::Groups(groups) => {
            let measured = groups::measure_groups(&groups, cleanup)?;
            groups::print_groups(&measured, json)?;
        }
        BenchCommand::Kafka(kafka) => {
            kafka::print_kafka(&kafka::measure_kafka(&kafka, cleanup)?, json)?;
        }
        BenchCommand::Transactions(transactions) => {
            let measured = transactions::measure_transactions(&transactions, cleanup)?;
            transactions::print_transactions(&measured, json)?;
        }
    }
    Ok(())
}
