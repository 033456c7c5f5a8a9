//! `highwater demo`: `highwater verify` with a screen, real text, and one broker failure.
//!
//! [`story`] starts the brokers and a [`highwater_verify::Workload`] that sends the lines of
//! [`text`], kills one of the consumers that read them, then kills the leader of the busiest
//! partition and restarts it. [`cluster_watch`] updates the [`board`] with the state that clients
//! see, [`screen`] shows it, and [`verdict`] has the results of the checks.

mod args;
mod board;
mod cluster_watch;
mod consumers;
mod pause;
mod screen;
mod story;
mod text;
mod tier;
mod verdict;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use highwater_rig::Cleanup;

pub(crate) use crate::demo::args::DemoArgs;
use crate::demo::text::FileSet;
use crate::exit::{Exit, Failure};
use crate::interrupt::Interrupt;
use crate::output::{note_lines, print};

/// The topic of the demo.
const TOPIC: &str = "text";
/// Shortest duration with time for a kill in the middle.
const DURATION_MIN: Duration = Duration::from_secs(2);
/// More brokers on one machine show no other behaviour.
const NODES_MAX: u16 = 9;
/// The README runs the demo from a debug build, so these are the first figures that a new user sees.
const UNOPTIMIZED: &str = "\
This is an unoptimized build, so its rates and times are not those of the product.
To see those, use `cargo run --release`.";

/// Runs the demo.
pub(crate) async fn run(args: DemoArgs) -> Result<ExitCode> {
    check(&args)?;
    let cleanup = Cleanup::default();
    let of_signals = cleanup.clone();
    let mut interrupt = Interrupt::listen_and(move || of_signals.run())?;
    let files = FileSet::find(args.files.as_deref())?;
    if cfg!(debug_assertions) {
        note_lines(UNOPTIMIZED);
    }
    let verdict = tokio::select! {
        verdict = story::tell(&args, files.as_ref(), &cleanup) => verdict?,
        () = interrupt.wait() => {
            cleanup.run();
            let message = "interrupted before the verdict";
            return Err(Failure::new(Exit::Interrupted, "interrupted", message).into());
        }
    };
    print(&verdict)?;
    match verdict.passed() {
        true => Ok(ExitCode::SUCCESS),
        false => Ok(ExitCode::FAILURE),
    }
}

fn check(args: &DemoArgs) -> Result<(), Failure> {
    let nodes = args.nodes;
    if nodes == 0 || nodes > NODES_MAX || nodes.is_multiple_of(2) {
        let message = format!("--nodes {nodes}: the demo runs on 1, 3, 5, 7 or 9 brokers");
        let hint =
            "an even number of brokers survives no more failures than one broker less: try 3";
        return Err(Failure::usage(message).hint(hint));
    }
    if args.duration < DURATION_MIN {
        return Err(Failure::usage("--duration must be at least 2s"));
    }
    Ok(())
}
