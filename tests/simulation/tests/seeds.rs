//! Runs simulated clusters. No seed violates an invariant, and the same seed repeats the same run.
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use highwater_simulation::{Outcome, run};

/// Number of seeds, unless `SIMULATION_SEEDS` names others, such as `1000..5000`.
const SEEDS: u64 = 30;
/// A tenth as many seeds are run twice, up to this number.
const SEEDS_TWICE_MAX: u64 = 20;

fn seeds() -> Range<u64> {
    let named = std::env::var("SIMULATION_SEEDS").ok();
    let range = named.as_deref().and_then(|named| named.split_once(".."));
    range.map_or(0..SEEDS, |(first, end)| {
        first.parse().unwrap()..end.parse().unwrap()
    })
}

#[test]
fn no_seed_of_a_whole_cluster_breaks_a_rule() {
    let seeds = seeds();
    let count = seeds.end - seeds.start;
    let next = AtomicU64::new(seeds.start);
    let committed = AtomicUsize::new(0);
    let acknowledged = AtomicUsize::new(0);
    let given_up = AtomicUsize::new(0);
    let counted = AtomicUsize::new(0);
    let grouped = AtomicUsize::new(0);
    let (transacted, by_older) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let compacted = AtomicU64::new(0);
    let failed: Mutex<Vec<Outcome>> = Mutex::default();
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end || failed.lock().unwrap().len() >= 3 {
                return;
            }
            let outcome = run(seed, false);
            committed.fetch_add(outcome.committed, Ordering::Relaxed);
            acknowledged.fetch_add(outcome.acknowledged, Ordering::Relaxed);
            given_up.fetch_add(outcome.given_up, Ordering::Relaxed);
            counted.fetch_add(outcome.counted, Ordering::Relaxed);
            grouped.fetch_add(outcome.grouped, Ordering::Relaxed);
            transacted.fetch_add(outcome.transacted, Ordering::Relaxed);
            by_older.fetch_add(outcome.transacted_by_older, Ordering::Relaxed);
            compacted.fetch_add(outcome.compacted, Ordering::Relaxed);
            if outcome.violation.is_some() {
                failed.lock().unwrap().push(outcome);
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    let failed = failed.into_inner().unwrap();
    for outcome in &failed {
        let violation = outcome.violation.as_ref().unwrap();
        println!(
            "{}\n{} broken: {}",
            outcome.last.join("\n"),
            violation.rule,
            violation.what
        );
        println!("{}", outcome.command());
    }
    let commands: Vec<_> = failed.iter().map(Outcome::command).collect();
    assert!(failed.is_empty(), "{}", commands.join("\n"));
    // If nothing worked in the simulation, it would not find any violation.
    let (committed, acknowledged) = (committed.into_inner(), acknowledged.into_inner());
    let (given_up, counted) = (given_up.into_inner(), counted.into_inner());
    let (grouped, compacted) = (grouped.into_inner(), compacted.into_inner());
    let (transacted, by_older) = (transacted.into_inner(), by_older.into_inner());
    println!(
        "{count} seeds: {committed} batches committed, {acknowledged} acknowledged, {given_up} given up, {counted} responses of coordinators, {grouped} offsets of groups, {transacted} transactions ({by_older} with the first protocol), {compacted} records compacted away"
    );
    assert!(committed as u64 > 20 * count && acknowledged as u64 > 20 * count);
    // Only producers that gave up a batch have a second epoch. Without them, P3 would not be tested.
    assert!(given_up > 0);
    assert!(counted as u64 > 10 * count);
    assert!(grouped as u64 > 10 * count);
    assert!(transacted as u64 > count);
    assert!(by_older as u64 > count / 4);
    assert!(compacted > 20 * count);
}

#[test]
fn the_same_seed_is_the_same_run() {
    let seeds = seeds();
    for seed in 0..(seeds.end - seeds.start).div_ceil(10).min(SEEDS_TWICE_MAX) {
        let (one, other) = (run(seed, false), run(seed, false));
        assert_eq!(
            (one.trace_lines, one.trace_hash),
            (other.trace_lines, other.trace_hash),
            "seed {seed}"
        );
        assert!(one.trace_lines > 100);
    }
}
