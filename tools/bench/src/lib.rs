//! `highwater bench`: measures brokers and the limits of this machine.
//!
//! A result says little without the limit of the machine, and on a virtual machine that limit
//! changes from minute to minute. So every run measures both alternately: [`pipelines`], [`disk`]
//! and [`echo`] are the limits (`bench limits` prints them all), [`produce`], [`consume`] and
//! [`e2e`] are the workloads, and [`report`] compares them. Broker and client are two processes
//! ([`target`]), as in production. [`warm`] and [`median`] reduce the effects of the hypervisor and
//! of chance.
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod args;
mod beside;
mod catch_up;
mod cleanup;
mod clients;
mod cluster;
mod committed_reads;
mod compaction;
mod compaction_latency;
mod compare;
mod consume;
mod counter;
mod cpu;
mod disk;
mod e2e;
mod echo;
mod failover;
mod fault_report;
mod figure;
mod gates;
mod group_load;
mod groups;
mod hung_disk;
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
mod queue;
mod racks;
mod rebalances;
mod relay;
mod report;
mod restricted;
mod result;
mod scale;
mod schema;
mod scratch;
mod suite;
mod target;
mod tier;
mod tls;
mod transactions;
mod warm;

use anyhow::Result;
use highwater_rig::Cleanup;
use highwater_terminal::exit::{Exit, Outcome};
use highwater_terminal::interrupt::Interrupt;
use highwater_terminal::output::{note, print, print_json};
use serde::Serialize;

pub use crate::args::BenchArgs;
use crate::args::BenchCommand;
use crate::beside::{beside_text, measure_beside};
use crate::groups::{groups_text, measure_groups};
use crate::kafka::http::{http_text, measure_http};
use crate::queue::{measure_queue, queue_text};
use crate::racks::{measure_racks, racks_text};
use crate::schema::{measure_schema, schema_text};
use crate::tier::{measure_tier, tier_text};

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
    // The suite may have topics to delete in the user's cluster.
    let ends_itself = matches!(args.command, BenchCommand::Suite(_));
    // On a thread of its own: it blocks, and it brings its own runtimes, one per measured thread.
    cleanup::run_until_interrupted("bench", ends_itself, move |cleanup, interrupt| {
        measure(args, cleanup, interrupt)
    })
    .await?;
    Ok(Exit::Ok)
}

fn measure(args: BenchArgs, cleanup: &Cleanup, interrupt: &Interrupt) -> Result<()> {
    let json = args.output.json();
    match args.command {
        BenchCommand::Peer(peer) => peer::run_peer(&peer),
        BenchCommand::Suite(args) => {
            let measured = suite::measure_suite(&args, cleanup, interrupt)?;
            show(&measured, suite::report::suite_text, json)
        }
        BenchCommand::Limits(args) => {
            let measured = limits::measure_limits(&args, cleanup)?;
            show(&measured, report::limits_text, json)
        }
        BenchCommand::Compare(args) => {
            let measured = compare::measure_comparison(&args)?;
            show(&measured, compare::comparison_text, json)
        }
        BenchCommand::Produce(args) => {
            let measured = produce::measure_produce(&args, cleanup)?;
            show(&measured, report::workload_text, json)
        }
        BenchCommand::Consume(args) => {
            let measured = consume::measure_consume(&args, cleanup)?;
            show(&measured, report::workload_text, json)
        }
        BenchCommand::E2e(args) => {
            let measured = e2e::measure_e2e(&args, cleanup)?;
            show(&measured, report::workload_text, json)
        }
        BenchCommand::Failover(args) => {
            let measured = failover::measure_failover(&args, cleanup)?;
            show(&measured, fault_report::failover_text, json)
        }
        BenchCommand::CatchUp(args) => {
            let measured = catch_up::measure_catch_up(&args, cleanup)?;
            show(&measured, fault_report::catch_up_text, json)
        }
        BenchCommand::Partitions(args) => {
            let measured = partitions::measure_partitions(&args, cleanup)?;
            show(&measured, fault_report::partitions_text, json)
        }
        BenchCommand::Compaction(args) if args.latency => {
            let measured = compaction_latency::measure_latency(&args, cleanup)?;
            show(&measured, compaction_latency::latency_text, json)
        }
        BenchCommand::Compaction(args) => {
            let measured = compaction::measure_compaction(&args, cleanup)?;
            show(&measured, compaction::compaction_text, json)
        }
        BenchCommand::Beside(args) => show(&measure_beside(&args, cleanup)?, beside_text, json),
        BenchCommand::Scale(args) => {
            let measured = scale::measure_scale(&args, cleanup);
            show(&measured, scale::scale_text, json)?;
            measured.check()
        }
        BenchCommand::Groups(args) => show(&measure_groups(&args, cleanup)?, groups_text, json),
        BenchCommand::Kafka(args) => {
            if let Some(partitions) = args.idle {
                let measured = kafka::idle::measure_idle(&args, partitions, cleanup)?;
                return show(&measured, kafka::idle::idle_text, json);
            }
            let measured = kafka::measure_kafka(&args, cleanup)?;
            show(&measured, kafka::kafka_text, json)
        }
        BenchCommand::Http(args) => show(&measure_http(&args, cleanup)?, http_text, json),
        BenchCommand::Mirror(args) => {
            let measured = kafka::mirror::measure_mirror(&args, cleanup)?;
            show(&measured, kafka::mirror::mirror_text, json)
        }
        BenchCommand::Tier(args) => show(&measure_tier(&args, cleanup)?, tier_text, json),
        BenchCommand::Queue(args) => show(&measure_queue(&args, cleanup)?, queue_text, json),
        BenchCommand::Racks(args) => show(&measure_racks(&args, cleanup)?, racks_text, json),
        BenchCommand::Schema(args) => show(&measure_schema(&args, cleanup)?, schema_text, json),
        BenchCommand::Transactions(args) => {
            let measured = transactions::measure_transactions(&args, cleanup)?;
            show(&measured, transactions::transactions_text, json)
        }
    }
}

/// Prints a report as one JSON object, or as text.
fn show<R: Serialize>(report: &R, text: fn(&R) -> String, json: bool) -> Result<()> {
    match json {
        true => Ok(print_json(report)?),
        false => Ok(print(text(report))?),
    }
}
