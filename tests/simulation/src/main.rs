//! Runs seeds of the simulation.

use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use highwater_simulation::plan::{Focus, Plan, Trial};
use highwater_simulation::{Outcome, run_plan};

/// Simulates a whole cluster in virtual time, with faults, and looks for violated invariants.
#[derive(Debug, Parser)]
struct Arguments {
    /// Runs only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Prints the whole trace.
    #[arg(long)]
    trace: bool,
    /// Continues after a violation.
    #[arg(long)]
    keep_going: bool,
    /// Adds more of this to each plan.
    #[arg(long)]
    focus: Option<Focus>,
    /// Runs with default timings, and with these faults that last.
    #[arg(long, conflicts_with = "focus")]
    trial: Option<Trial>,
    /// Deliberately breaks this rule.
    #[cfg(feature = "mutants")]
    #[arg(long)]
    mutant: Option<String>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    #[cfg(feature = "mutants")]
    if let Some(name) = &arguments.mutant
        && !break_rule(name)
    {
        eprintln!("no such mutant: {name}");
        return ExitCode::FAILURE;
    }
    let seeds = match arguments.seed {
        Some(seed) => seed..seed + 1,
        None => arguments.from..arguments.from.saturating_add(arguments.seeds),
    };
    let plan_of = |seed| match (arguments.trial, arguments.focus) {
        (Some(trial), _) => Plan::of_trial(seed, trial),
        (None, Some(focus)) => Plan::with(seed, focus),
        (None, None) => Plan::of(seed),
    };
    if arguments.seed.is_some() {
        println!("{:?}", plan_of(seeds.start));
    }
    let began = Instant::now();
    let (mut runs, mut failures) = (0, 0);
    for seed in seeds {
        let outcome = run_plan(seed, plan_of(seed), arguments.trace);
        runs += 1;
        if arguments.seed.is_some() {
            println!(
                "seed {seed}: {} batches committed, {} acknowledged, {} given up, {} counted, {} grouped, {} transactions ({} with the first protocol), {} compacted, {} fenced early, {} ms, {} lines, trace {:016x}",
                outcome.committed,
                outcome.acknowledged,
                outcome.given_up,
                outcome.counted,
                outcome.grouped,
                outcome.transacted,
                outcome.transacted_by_older,
                outcome.compacted,
                outcome.fenced_early,
                outcome.virtual_ms,
                outcome.trace_lines,
                outcome.trace_hash
            );
            if arguments.focus == Some(Focus::Queues) {
                println!("{:?}", outcome.queue);
            }
            if arguments.focus == Some(Focus::Tiers) {
                println!("{:?}", outcome.tier);
            }
        }
        if outcome.violation.is_some() {
            failures += 1;
            report(&outcome, &arguments);
            if !arguments.keep_going {
                break;
            }
        }
    }
    println!(
        "{runs} seeds, {failures} failures, {:.1} s",
        began.elapsed().as_secs_f64()
    );
    if failures == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn report(outcome: &Outcome, arguments: &Arguments) {
    if !arguments.keep_going {
        for line in &outcome.last {
            println!("{line}");
        }
    }
    if let Some(violation) = &outcome.violation {
        println!("{} broken: {}", violation.rule, violation.what);
    }
    let focus = option("focus", arguments.focus);
    let trial = option("trial", arguments.trial);
    println!("{}{focus}{trial}", outcome.command());
}

/// An option as it was given, with a space before it; empty if it was not.
fn option(name: &str, value: Option<impl ValueEnum>) -> String {
    let value = value.and_then(|value| value.to_possible_value());
    value.map_or_else(String::new, |value| {
        format!(" --{name} {}", value.get_name())
    })
}

/// Enables the mutant with this name. Returns whether there is one.
#[cfg(feature = "mutants")]
fn break_rule(name: &str) -> bool {
    use highwater_cluster::mutant as cluster;
    use highwater_coordinator::groups::mutant as groups;
    use highwater_coordinator::queues::mutant as queues;
    use highwater_coordinator::shard::mutant as hosts;
    use highwater_coordinator::transactions::mutant as transactions;
    use highwater_replica::mutant as replica;
    use highwater_storage::mutant as storage;
    use highwater_tier::mutant as tier;
    fn among<M: Copy + std::fmt::Debug>(name: &str, all: &[M], switch_on: fn(Option<M>)) -> bool {
        let found = all.iter().find(|mutant| format!("{mutant:?}") == name);
        switch_on(found.copied());
        found.is_some()
    }
    among(name, &cluster::Mutant::ALL, cluster::switch_on)
        || among(name, &groups::Mutant::ALL, groups::switch_on)
        || among(name, &queues::Mutant::ALL, queues::switch_on)
        || among(name, &transactions::Mutant::ALL, transactions::switch_on)
        || among(name, &hosts::Mutant::ALL, hosts::switch_on)
        || among(name, &replica::Mutant::ALL, replica::switch_on)
        || among(name, &storage::Mutant::ALL, storage::switch_on)
        || among(name, &tier::Mutant::ALL, tier::switch_on)
}
