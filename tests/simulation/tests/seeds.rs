//! Runs simulated clusters. No seed violates an invariant, and the same seed repeats the same run.
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use highwater_simulation::plan::{Focus, Plan};
use highwater_simulation::{Outcome, QueueUse, TierUse, run, run_plan};

/// Number of seeds, unless `SIMULATION_SEEDS` names others, such as `1000..5000`.
const SEEDS: u64 = 100;
/// A tenth as many seeds are run twice, up to this number.
const SEEDS_TWICE_MAX: u64 = 20;
/// One in this many seeds is also run with each focus on peer leases.
const SEEDS_PER_FOCUSED: u64 = 25;
/// One in this many is run with tiered storage.
const SEEDS_PER_TIERED: u64 = 30;
/// One in this many is run with a queue.
const SEEDS_PER_QUEUED: u64 = 30;
/// One in this many is run with readers in racks.
const SEEDS_PER_RACKED: u64 = 30;
/// One in this many is run with faults that last.
const SEEDS_PER_LASTING: u64 = 8;

fn seeds() -> Range<u64> {
    let named = std::env::var("SIMULATION_SEEDS").ok();
    let range = named.as_deref().and_then(|named| named.split_once(".."));
    range.map_or(0..SEEDS, |(first, end)| {
        first.parse().unwrap()..end.parse().unwrap()
    })
}

/// Runs seeds on all cores, and fails if one violates an invariant. `flags` complete the command that repeats a run.
fn run_all(seeds: Range<u64>, plan_of: fn(u64) -> Plan, flags: &str) -> Vec<Outcome> {
    let next = AtomicU64::new(seeds.start);
    let failures = AtomicUsize::new(0);
    let outcomes: Mutex<Vec<Outcome>> = Mutex::default();
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end || failures.load(Ordering::Relaxed) >= 3 {
                return;
            }
            let mut outcome = run_plan(seed, plan_of(seed), false);
            if outcome.violation.is_some() {
                failures.fetch_add(1, Ordering::Relaxed);
            } else {
                // The traces of thousands of seeds would fill the memory.
                outcome.last = Vec::new();
            }
            outcomes.lock().unwrap().push(outcome);
        }
    };
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(work);
        }
    });
    let mut outcomes = outcomes.into_inner().unwrap();
    let is_failed = |outcome: &mut Outcome| outcome.violation.is_some();
    let failed: Vec<_> = outcomes.extract_if(.., is_failed).collect();
    let command = |outcome: &Outcome| outcome.command() + flags;
    for outcome in &failed {
        let violation = outcome.violation.as_ref().unwrap();
        println!("{}", outcome.last.join("\n"));
        println!("{} broken: {}", violation.rule, violation.what);
        println!("{}", command(outcome));
    }
    let commands: Vec<_> = failed.iter().map(command).collect();
    assert!(failed.is_empty(), "{}", commands.join("\n"));
    outcomes
}

#[test]
fn a_simulated_cluster_violates_no_invariant_for_any_seed() {
    let outcomes = run_all(seeds(), Plan::of, "");
    let count = outcomes.len() as u64;
    // If nothing worked in the simulation, it would not find any violation.
    let sum = |of: fn(&Outcome) -> usize| outcomes.iter().map(of).sum::<usize>() as u64;
    let (committed, acknowledged) = (sum(|one| one.committed), sum(|one| one.acknowledged));
    let (given_up, counted) = (sum(|one| one.given_up), sum(|one| one.counted));
    let (grouped, transacted) = (sum(|one| one.grouped), sum(|one| one.transacted));
    let by_older = sum(|one| one.transacted_by_older);
    let fenced_early = sum(|one| one.fenced_early);
    let compacted: u64 = outcomes.iter().map(|one| one.compacted).sum();
    println!(
        "{count} seeds: {committed} batches committed, {acknowledged} acknowledged, {given_up} given up, {counted} responses of coordinators, {grouped} offsets of groups, {transacted} transactions ({by_older} with the first protocol), {compacted} records compacted away, {fenced_early} early fencings"
    );
    assert!(committed > 20 * count && acknowledged > 20 * count);
    // Only producers that gave up a batch have a second epoch. Without them, P3 would not be tested.
    assert!(given_up > 0);
    assert!(counted > 10 * count);
    assert!(grouped > 10 * count);
    assert!(sum(|one| one.paused) > 0);
    assert!(transacted > count);
    assert!(by_older > count / 4);
    assert!(compacted > 20 * count);
    assert!(sum(|one| one.journal.laps) > 0);
    assert!(sum(|one| one.journal.overflows) > 0);
    assert!(sum(|one| one.journal.fences) > 0);
    assert!(sum(|one| one.journal.restored_bytes) > 0);
    assert!(fenced_early > 0);
    let replaced = sum(|one| one.replaced);
    println!("{replaced} leaders replaced for lack of a team");
    assert!(replaced > 0);
    let (damages, overruled) = (sum(|one| one.damages), sum(|one| one.overruled));
    let excused = sum(|one| one.is_excused.into());
    println!(
        "{damages} damages to a wrong disk, {overruled} incomplete logs passed over, {excused} runs beyond the promise"
    );
    assert!(sum(|one| one.expired) > 0);
    let short_handed = sum(|one| one.created_short_handed);
    println!("{short_handed} topics created with replicas on brokers that were away");
    assert!(short_handed > 0);
    assert!(damages > count / 4 && overruled > 0);
    assert!(excused <= count / 25);
}

/// Too few of the other plans swap volumes to be sure of a replacement.
#[test]
fn a_data_directory_that_replaces_another_violates_no_invariant() {
    let seeds = seeds();
    let count = ((seeds.end - seeds.start) / SEEDS_PER_FOCUSED).max(12);
    let plan_of = |seed| Plan::with(seed, Focus::Volumes);
    let outcomes = run_all(
        seeds.start..seeds.start + count,
        plan_of,
        " --focus volumes",
    );
    let replacements: usize = outcomes.iter().map(|one| one.replacements).sum();
    println!("{count} seeds with swapped volumes: {replacements} replacements");
    assert!(replacements > 0);
}

fn assert_early_fencings(plan_of: fn(u64) -> Plan, flags: &str) {
    let seeds = seeds();
    // With fewer, the faults of all runs might miss.
    let count = ((seeds.end - seeds.start) / SEEDS_PER_FOCUSED).max(4);
    let outcomes = run_all(seeds.start..seeds.start + count, plan_of, flags);
    let fenced_early: usize = outcomes.iter().map(|one| one.fenced_early).sum();
    println!("{count} seeds with{flags}: {fenced_early} early fencings");
    assert!(fenced_early > 0);
}

#[test]
fn a_broker_fenced_before_its_session_timeout_holds_no_leader_lease() {
    let plan_of = |seed| Plan::with(seed, Focus::Silences);
    assert_early_fencings(plan_of, " --focus silences");
}

#[test]
fn under_a_single_injected_fault_only_a_dead_leader_is_fenced_before_its_session_timeout() {
    let plan_of = |seed| Plan::with(seed, Focus::LoneFaults);
    assert_early_fencings(plan_of, " --focus lone-faults");
}

#[test]
fn a_healthy_majority_accepts_writes_despite_lasting_faults_on_other_brokers() {
    let seeds = seeds();
    let count = ((seeds.end - seeds.start) / SEEDS_PER_LASTING).max(10);
    let plan_of = |seed| Plan::with(seed, Focus::Liveness);
    let outcomes = run_all(
        seeds.start..seeds.start + count,
        plan_of,
        " --focus liveness",
    );
    let promised_ms: u64 = outcomes.iter().map(|one| one.promised_ms).sum();
    println!("{count} seeds with faults that last: writes were demanded for {promised_ms} ms");
    // Nothing is demanded while the core is not in sync.
    assert!(promised_ms > 15_000 * count);
    let first = outcomes.iter().min_by_key(|one| one.seed).unwrap();
    let again = run_plan(first.seed, plan_of(first.seed), false);
    assert_eq!(first.trace_hash, again.trace_hash);
}

#[test]
fn simulated_tiered_storage_violates_no_invariant_for_any_seed() {
    let seeds = seeds();
    let count = ((seeds.end - seeds.start) / SEEDS_PER_TIERED).max(10);
    let plan_of = |seed| Plan::with(seed, Focus::Tiers);
    let outcomes = run_all(seeds.start..seeds.start + count, plan_of, " --focus tiers");
    let assert_more = |what: &str, least: u64, of: fn(&TierUse) -> usize| {
        let sum: usize = outcomes.iter().map(|one| of(&one.tier)).sum();
        println!("{count} seeds with tiered storage: {sum} {what}");
        assert!(sum as u64 > least, "too few {what}");
    };
    assert_more("rounds", 5 * count, |tier| tier.rounds);
    assert_more("rounds of copies", 0, |tier| tier.copies);
    assert_more("trims", 0, |tier| tier.trims);
    assert_more("evictions", 2 * count, |tier| tier.evictions);
    assert_more("resumes", count / 10, |tier| tier.resumes);
    assert_more("cold reads", 5 * count, |tier| tier.cold_reads);
    assert_more("deleted objects", count, |tier| tier.swept);
    assert_more("recovered batches", 20 * count, |tier| tier.recovered);
    assert_more("runs that healed without the store", 0, |tier| {
        tier.has_healed_without_store.into()
    });
    let first = outcomes.iter().min_by_key(|one| one.seed).unwrap();
    let again = run_plan(first.seed, plan_of(first.seed), false);
    assert_eq!(first.trace_hash, again.trace_hash);
}

/// Few seeds have an unclean election after which only the tier has the offsets of a queue, with records of an earlier epoch.
#[test]
fn a_queue_notices_that_its_evicted_records_belong_to_an_older_history() {
    let plan_of = |seed| Plan::with(seed, Focus::Queues);
    run_all(30_053..30_054, plan_of, " --focus queues");
}

#[test]
fn a_simulated_queue_violates_no_invariant_for_any_seed() {
    let seeds = seeds();
    let count = ((seeds.end - seeds.start) / SEEDS_PER_QUEUED).max(12);
    let plan_of = |seed| Plan::with(seed, Focus::Queues);
    let outcomes = run_all(seeds.start..seeds.start + count, plan_of, " --focus queues");
    let assert_more = |what: &str, least: u64, of: fn(&QueueUse) -> usize| {
        let sum: usize = outcomes.iter().map(|one| of(&one.queue)).sum();
        println!("{count} seeds with a queue: {sum} {what}");
        assert!(sum as u64 > least, "too few {what}");
    };
    assert_more("loads", 2 * count, |queue| queue.loads);
    assert_more("accepts", 20 * count, |queue| queue.accepted);
    assert_more("repeated deliveries", 5 * count, |queue| queue.repeated);
    assert_more("deliveries in the order of a key", count, |queue| {
        queue.ordered
    });
    assert_more("lost leases", 0, |queue| queue.lost);
    assert_more("dead letters", count, |queue| queue.dead_letters);
    assert_more("loads of last failures", 0, |queue| {
        queue.loads_with_failures
    });
    assert_more("deleted jobs", count, |queue| queue.deleted);
    assert_more("compacted jobs", 0, |queue| queue.compacted);
    assert_more("expired jobs with a dead letter", count, |queue| {
        queue.expired_with_letter
    });
    assert!(outcomes.iter().any(|one| one.expired > 0));
    // Two unclean elections, between logs that have no leader epoch in common.
    run_all(196..197, plan_of, " --focus queues");
    let first = outcomes.iter().min_by_key(|one| one.seed).unwrap();
    let again = run_plan(first.seed, plan_of(first.seed), false);
    assert_eq!(first.trace_hash, again.trace_hash);
}

#[test]
fn simulated_reads_from_followers_violate_no_invariant_for_any_seed() {
    let seeds = seeds();
    let count = ((seeds.end - seeds.start) / SEEDS_PER_RACKED).max(10);
    let plan_of = |seed| Plan::with(seed, Focus::Racks);
    let outcomes = run_all(seeds.start..seeds.start + count, plan_of, " --focus racks");
    let reads: usize = outcomes.iter().map(|one| one.follower_reads).sum();
    println!("{count} seeds with racks: {reads} responses of followers had records");
    assert!(reads as u64 > 2 * count);
}

#[test]
fn the_same_seed_produces_the_same_trace() {
    let seeds = seeds();
    for seed in 0..(seeds.end - seeds.start).div_ceil(10).min(SEEDS_TWICE_MAX) {
        let (one, other) = (run(seed, false), run(seed, false));
        let trace = |outcome: &Outcome| (outcome.trace_lines, outcome.trace_hash);
        assert_eq!(trace(&one), trace(&other), "seed {seed}");
        assert!(one.trace_lines > 100);
    }
}
