//! Random calls of the public API, random cancellations and random changes of the cluster lose no record.
//!
//! A seed chooses the settings and the steps, but not the timing of the machine. So the checks demand only what holds at any
//! timing, and a seed that has failed may need several runs to fail again. `HIGHWATER_SEEDS=100..200` chooses other seeds.

mod cluster;
mod history;
mod members;
mod plan;
mod producers;
mod readers;
mod receipts;
mod rules;
mod run;
mod timing;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::runtime::Builder;

use self::plan::Plan;

#[derive(Debug, Clone, Copy)]
enum Threads {
    One,
    Several,
}

/// The usual seeds, or those that `HIGHWATER_SEEDS` names.
fn seeds(usual: Range<u64>) -> Range<u64> {
    let Ok(named) = std::env::var("HIGHWATER_SEEDS") else {
        return usual;
    };
    let bounds = named.split_once("..");
    let seeds = bounds.and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    let seeds = seeds.filter(|seeds: &Range<u64>| !seeds.is_empty());
    seeds.expect("HIGHWATER_SEEDS is FIRST..END, with at least one seed")
}

/// Gives each seed a runtime of its own, so that none inherits the tasks of another.
fn run_seeds(threads: Threads, usual: Range<u64>) {
    for seed in seeds(usual) {
        let plan = Plan::new(seed);
        let runtime = match threads {
            Threads::One => Builder::new_current_thread().enable_all().build(),
            Threads::Several => Builder::new_multi_thread()
                .worker_threads(3)
                .enable_all()
                .build(),
        };
        let runtime = runtime.unwrap();
        let outcome = catch_unwind(AssertUnwindSafe(|| runtime.block_on(run::run(&plan))));
        assert!(
            outcome.is_ok(),
            "{plan}\nHIGHWATER_SEEDS={seed}..{} fails with Threads::{threads:?}; the reason is above the steps",
            seed + 1
        );
    }
}

#[test]
fn every_record_is_accounted_for_on_a_single_threaded_runtime() {
    run_seeds(Threads::One, 0..3);
}

#[test]
fn every_record_is_accounted_for_on_a_multi_threaded_runtime() {
    run_seeds(Threads::Several, 3..6);
}

#[test]
#[ignore = "second tier"]
fn every_record_is_accounted_for_with_many_seeds_on_both_kinds_of_runtime() {
    std::thread::scope(|scope| {
        for threads in [Threads::One, Threads::Several] {
            scope.spawn(move || run_seeds(threads, 6..30));
        }
    });
}
