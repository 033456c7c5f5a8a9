//! `highwater conformance`: confronts a client in any language with failures, and evaluates its behaviour.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use highwater_conformance::{ClientReport, RunError, SCENARIOS, Scenario, Task, find};
use serde_json::json;

use crate::exit::{Exit, Failure, Outcome};
use crate::interrupt::Interrupt;
use crate::options::{OutputArgs, parse_duration};
use crate::output::{self, Column, Rows};

const EXAMPLES: &str = "\
Examples:
  highwater conformance list
  highwater conformance run lost-answer              # and run your client by hand
  highwater conformance run -- python3 client.py     # every scenario, with a new client for each

The command of the client finds in its environment HIGHWATER_BOOTSTRAP (the addresses of the brokers, with
commas between them), HIGHWATER_TASK (produce, consume, connect, group or transact) and HIGHWATER_SCENARIO.

Exit status: 0 the client passed, 2 it did not.";

/// Arguments of `highwater conformance`.
#[derive(Debug, Args)]
pub(crate) struct ConformanceArgs {
    #[command(subcommand)]
    subcommand: ConformanceSubcommand,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum ConformanceSubcommand {
    /// List the scenarios, and the behaviour that each requires
    #[command(after_help = EXAMPLES)]
    List,
    /// Run scenarios with a client, and judge its behaviour
    #[command(after_help = EXAMPLES)]
    Run(RunArgs),
}

/// Arguments of `highwater conformance run`.
#[derive(Debug, Args)]
struct RunArgs {
    /// The scenarios; all of them if none is named
    scenarios: Vec<String>,
    /// Address of the first of the three brokers; port 0 uses free ports
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:0")]
    listen: SocketAddr,
    /// Time limit for the client in each scenario
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_duration)]
    timeout: Duration,
    /// The command that starts the client for each scenario
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Runs the command.
pub(crate) async fn run(args: &ConformanceArgs) -> Outcome {
    let json = args.output.json();
    match &args.subcommand {
        ConformanceSubcommand::List => list(json),
        ConformanceSubcommand::Run(run) => run_scenarios(run, json).await,
    }
}

fn list(json: bool) -> Outcome {
    if json {
        let scenarios = SCENARIOS.iter().map(|scenario| {
            json!({
                "name": scenario.name,
                "task": scenario.task,
                "happens": scenario.happens,
                "expected": scenario.expected,
                "rule": scenario.rule,
            })
        });
        let tasks =
            Task::ALL.map(|task| json!({"name": task, "instructions": task.instructions()}));
        let scenarios: Vec<_> = scenarios.collect();
        output::print_json(&json!({"tasks": tasks, "scenarios": scenarios}))?;
        return Ok(Exit::Ok);
    }
    let mut rows = Rows::new(&["SCENARIO", "TASK", "WHAT HAPPENS"].map(Column::Text));
    for scenario in SCENARIOS {
        let cells = [scenario.name, scenario.task.name(), scenario.happens];
        rows.push(cells.map(str::to_owned));
    }
    output::print(rows)?;
    for task in Task::ALL {
        output::print(format_args!("\n{}: {}\n", task.name(), task.instructions()))?;
    }
    Ok(Exit::Ok)
}

async fn run_scenarios(args: &RunArgs, json: bool) -> Outcome {
    let scenarios: Vec<&Scenario> = if args.scenarios.is_empty() {
        SCENARIOS.iter().collect()
    } else {
        let named = args.scenarios.iter().map(|name| {
            find(name).ok_or_else(|| {
                Failure::usage(format!("scenario {name:?} does not exist"))
                    .hint("`highwater conformance list` shows all scenarios")
            })
        });
        named.collect::<Result<_, _>>()?
    };
    let mut interrupt = Interrupt::listen()?;
    let mut verdicts = Vec::new();
    for scenario in scenarios {
        let verdict = tokio::select! {
            verdict = play(scenario, args) => verdict?,
            () = interrupt.wait() => {
                return Err(Failure::new(Exit::Interrupted, "interrupted", "interrupted before the verdict"));
            }
        };
        if !json {
            print(&verdict)?;
        }
        verdicts.push(verdict);
    }
    if json {
        output::print_json(&verdicts)?;
    }
    let all_passed = verdicts.iter().all(|verdict| verdict.passed);
    Ok(Exit::ok_or_findings(all_passed))
}

async fn play(scenario: &Scenario, args: &RunArgs) -> Result<ClientReport, Failure> {
    let announce = |bootstrap: &str| {
        output::note(format_args!("{}: bootstrap {bootstrap}", scenario.name));
        output::note(format_args!("  failure: {}", scenario.happens));
        output::note(format_args!("  expected behaviour: {}", scenario.expected));
        output::note(format_args!(
            "  rule: docs/reference/PROTOCOL.md, {}",
            scenario.rule
        ));
        if args.command.is_empty() {
            let instructions = scenario.task.instructions();
            output::note(format_args!("  your program: {instructions}"));
        }
    };
    let (listen, timeout) = (args.listen, args.timeout);
    let playing = highwater_conformance::play(scenario, listen, &args.command, timeout, &announce);
    playing.await.map_err(|error| match error {
        RunError::NoPorts => Failure::usage(error.to_string()),
        RunError::Failed(message) => Failure::error(message),
    })
}

fn print(verdict: &ClientReport) -> Result<(), Failure> {
    let word = if verdict.passed { "PASSED" } else { "FAILED" };
    let mut text = format!("{word}  {}  ({} s)\n", verdict.scenario, verdict.seconds);
    for fault in &verdict.faults {
        text.push_str(&format!("  fault: {fault}\n"));
    }
    for note in &verdict.notes {
        text.push_str(&format!("  note: {note}\n"));
    }
    output::print(text)
}
