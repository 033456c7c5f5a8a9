//! The real quorum in virtual time, under faults that follow from a seed.
//!
//! Each node is a [`crate::Quorum`] with openraft, the rules of this crate and real files. Only three things are replaced:
//! the connections, the thread of the log's writer, and the random delay of an election.
//!
//! - `lockstep`: a runtime whose time passes only on request; `machine`: what a node's code sees of the simulation
//! - `node`: its process and its disk; `network`: the links; `world`: steps all of them
//! - `plan`: the phases of a run, with their faults and the checks of liveness; `checker`: the checks of safety
//!
//! `ELECTION_SEEDS=0..1000` chooses the seeds. A range of one seed also prints its events.

mod checker;
mod lockstep;
pub(crate) mod machine;
mod network;
mod node;
mod plan;
mod world;

use std::ops::Range;
use std::time::Duration;

/// The default of `cluster.election.timeout`.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Each of these exposes a mutant. If a change makes one miss, find another with `HIGHWATER_MUTANT` and a range of seeds.
const SEEDS: &[u64] = &[0, 3, 102, 562];

/// Why a run has ended early.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Stop {
    Violation(String),
    /// An entry was lost after the node with the wrong disk had waited for another voter as long as it promises.
    BeyondPromise,
}

fn chosen_seeds() -> Option<Range<u64>> {
    let text = std::env::var("ELECTION_SEEDS").ok()?;
    let (first, end) = text.split_once("..").expect("ELECTION_SEEDS is FIRST..END");
    let seeds = first.parse().unwrap()..end.parse().unwrap();
    assert!(seeds.start < seeds.end, "ELECTION_SEEDS has no seeds");
    Some(seeds)
}

fn check(seeds: &[u64]) {
    let (mut failures, mut beyond) = (Vec::new(), 0);
    for seed in seeds {
        let (events, outcome) = plan::run(*seed);
        if seeds.len() == 1 {
            println!("{}", events.join("\n"));
        }
        match outcome {
            Ok(()) => {}
            Err(Stop::BeyondPromise) => beyond += 1,
            Err(Stop::Violation(what)) => {
                let failure = format!("ELECTION_SEEDS={seed}..{}: {what}", seed + 1);
                println!("{failure}");
                failures.push(failure);
            }
        }
    }
    println!("{} seeds, {beyond} beyond the promise", seeds.len());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(beyond <= 1 + seeds.len() / 40, "too many runs are excused");
}

#[test]
fn elections_are_safe_and_end_under_cuts_pauses_crashes_and_a_wrong_disk() {
    check(&chosen_seeds().map_or(SEEDS.to_vec(), Vec::from_iter));
}

#[test]
fn a_seed_repeats_its_run() {
    for seed in chosen_seeds().unwrap_or(0..2) {
        let (first, second) = (plan::run(seed), plan::run(seed));
        for (one, other) in first.0.iter().zip(&second.0) {
            assert_eq!(one, other, "seed {seed}");
        }
        assert_eq!(
            (first.0.len(), first.1),
            (second.0.len(), second.1),
            "seed {seed}"
        );
    }
}
