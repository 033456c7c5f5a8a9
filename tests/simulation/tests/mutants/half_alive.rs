//! A trial for each rule about brokers that are half alive. `--trial NAME --mutant NAME` repeats one.

use highwater_cluster::mutant::{Mutant, switch_on};
use highwater_simulation::plan::{Plan, Trial};
use highwater_simulation::run_plan;

/// A trial is tried with this many seeds, which differ only in their timing.
const SEEDS: u64 = 3;

/// Whether the mutant has a trial. That must then go well without it, and violate the expected invariant with it.
pub(super) fn trial_notices(mutant: Mutant) -> bool {
    let (trial, rule) = match mutant {
        Mutant::TroubledFollowerStays => (Trial::CutFollower, "R34"),
        Mutant::LeaderWithoutHealthySetStays => (Trial::HungLeader, "R34"),
        Mutant::ReplacedLeaderDroppedAtOnce => (Trial::HungLeader, "R28"),
        Mutant::UnfitControllerStays => (Trial::DeafController, "R34"),
        Mutant::BehindBrokerStays => (Trial::DeafLeader, "R34"),
        Mutant::LostBrokerGuidesClients => (Trial::DeafLeader, "R35"),
        Mutant::NothingIsHeld => (Trial::FlappingFollower, "R37"),
        Mutant::SlownessIsNotCompared => (Trial::SlowDisks, "R36"),
        _ => return false,
    };
    let run = |seed| run_plan(seed, plan_for(mutant, seed, trial), false).violation;
    let mut found = Vec::new();
    for seed in 0..SEEDS {
        assert_eq!(
            run(seed),
            None,
            "seed {seed} of {trial:?} without {mutant:?}"
        );
        switch_on(Some(mutant));
        found.extend(run(seed));
        switch_on(None);
    }
    assert!(
        found.iter().any(|violation| violation.rule == rule),
        "{mutant:?} does not violate {rule} in {trial:?}, but {found:?}"
    );
    true
}

fn plan_for(mutant: Mutant, seed: u64, trial: Trial) -> Plan {
    let mut plan = Plan::of_trial(seed, trial);
    let liveness = plan.liveness.as_mut().unwrap();
    match mutant {
        // `replica.lag.time.max` alone misses the promise only narrowly.
        Mutant::TroubledFollowerStays => liveness.within_ms = 6000,
        // Without peer leases, the former leader keeps its lease for seconds, and its successor has to wait as long.
        Mutant::ReplacedLeaderDroppedAtOnce => {
            liveness.within_ms = 15_000;
            plan.failover = None;
        }
        _ => {}
    }
    plan
}
