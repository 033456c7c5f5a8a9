//! Mutation tests: the random and model tests must fail when a rule is broken.
//!
//! Each mutant deliberately breaks one rule of the product (`mutant.rs` of its crate), and has a unit test that must detect
//! it, unless the simulation does. Without a mutant the test must pass, and with it the test must fail. Each run is a new
//! process of the executable that `cargo test --workspace` builds.
//!
//! ```text
//! cargo test --workspace --test mutants -- --nocapture
//! ```
#![allow(clippy::unwrap_used)] // In a test, a panic is the report.

mod tables;

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::{LazyLock, Mutex, PoisonError};

use highwater_coordinator::groups::mutant::Mutant as GroupMutant;
use highwater_coordinator::queues::mutant::Mutant as QueueMutant;
use highwater_coordinator::schemas::mutant::Mutant as SchemaMutant;
use highwater_coordinator::transactions::mutant::Mutant as TransactionMutant;
use highwater_quorum::mutant::Mutant as QuorumMutant;
use highwater_storage::mutant::Mutant as StorageMutant;
use highwater_tests::cargo;
use serde_json::Value;

/// Some of the tests have deadlines, and would miss them on a crowded machine.
const AT_ONCE: usize = 2;

/// Names the mutants that the simulation of the cluster must detect.
const SIMULATION: &str = include_str!("../simulation/tests/mutants.rs");

/// The executable with the unit tests of a library.
fn unit_tests(library: &str) -> &'static str {
    static ARTIFACTS: LazyLock<Vec<Value>> = LazyLock::new(|| {
        // Any narrower selection could resolve other features, and compile the crates again.
        let output = cargo()
            .args(["test", "--workspace", "--locked", "--no-run"])
            .arg("--message-format=json-render-diagnostics")
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{errors}");
        let messages = serde_json::Deserializer::from_slice(&output.stdout);
        messages.into_iter().map(Result::unwrap).collect()
    });
    ARTIFACTS
        .iter()
        .filter(|artifact| artifact["target"]["name"] == library)
        .filter(|artifact| artifact["profile"]["test"] == true)
        .find_map(|artifact| artifact["executable"].as_str())
        .expect("cargo says where the tests are")
}

/// The path of the only test with this name in the output of `--list`.
fn path_of<'a>(list: &'a str, name: &str) -> &'a str {
    let paths = list.lines().filter_map(|line| line.strip_suffix(": test"));
    let is_meant = |path: &&str| path.rsplit("::").next() == Some(name);
    let found: Vec<_> = paths.filter(is_meant).collect();
    assert_eq!(found.len(), 1, "{name} must name one test: {found:?}");
    found[0]
}

/// Runs a test, which must pass without a mutant and fail with one.
fn check(executable: &str, test: &str, mutant: Option<&str>) -> Result<(), String> {
    let output = Command::new(executable)
        .args(["--include-ignored", "--exact", test])
        .env_remove("HIGHWATER_MUTANT")
        .envs(mutant.map(|mutant| ("HIGHWATER_MUTANT", mutant)))
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    // If the test does not exist or the process died, it has neither passed nor failed.
    let passed = said.contains("test result: ok. 1 passed; 0 failed;");
    let failed = said.contains("test result: FAILED. 0 passed; 1 failed;");
    match mutant {
        None if passed => Ok(()),
        None => Err(format!("{test} does not pass without a mutant:{said}")),
        Some(mutant) if failed => {
            let mut panic = said
                .lines()
                .skip_while(|line| !line.contains("panicked at"));
            let why = panic.nth(1).unwrap_or_default();
            println!("{mutant} caught by {test}\n    {why:.160}");
            Ok(())
        }
        Some(mutant) => Err(format!("{test} does not notice {mutant}:{said}")),
    }
}

fn hunt<M>(library: &str, mutants: &[M], test_of: fn(M) -> Option<&'static str>)
where
    M: Copy + std::fmt::Debug,
{
    static ONE_HUNT: Mutex<()> = Mutex::new(());
    let _turn = ONE_HUNT.lock().unwrap_or_else(PoisonError::into_inner);

    let executable = unit_tests(library);
    let list = Command::new(executable).arg("--list").output().unwrap();
    let list = String::from_utf8(list.stdout).unwrap();
    // As a set, it has each test only once without a mutant.
    let mut runs = BTreeSet::new();
    for &mutant in mutants {
        let Some(name) = test_of(mutant) else {
            let is_simulated = SIMULATION.contains(&format!("Mutant::{mutant:?}"));
            assert!(is_simulated, "{mutant:?}: some test must notice");
            continue;
        };
        let test = path_of(&list, name);
        runs.extend([(None, test), (Some(format!("{mutant:?}")), test)]);
    }
    let (runs, failures) = (Mutex::new(runs), Mutex::new(Vec::new()));
    let next = || runs.lock().unwrap().pop_first();
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE {
            scope.spawn(|| {
                while let Some((mutant, test)) = next() {
                    let failure = check(executable, test, mutant.as_deref()).err();
                    failures.lock().unwrap().extend(failure);
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn unit_tests_catch_every_storage_mutant() {
    hunt("highwater_storage", &StorageMutant::ALL, tables::of_storage);
}

#[test]
fn unit_tests_catch_every_transaction_mutant() {
    let mutants = &TransactionMutant::ALL;
    hunt("highwater_coordinator", mutants, tables::of_transactions);
}

#[test]
fn unit_tests_catch_every_group_mutant() {
    let mutants = &GroupMutant::ALL;
    hunt("highwater_coordinator", mutants, tables::of_groups);
}

#[test]
fn unit_tests_catch_every_quorum_mutant() {
    hunt("highwater_quorum", &QuorumMutant::ALL, |_| {
        Some("elections_are_safe_and_end_under_cuts_pauses_crashes_and_a_wrong_disk")
    });
}

#[test]
fn unit_tests_catch_every_queue_mutant() {
    hunt(
        "highwater_coordinator",
        &QueueMutant::ALL,
        tables::of_queues,
    );
}

#[test]
fn unit_tests_catch_every_schema_registry_mutant() {
    hunt("highwater_coordinator", &SchemaMutant::ALL, |_| {
        Some("the_schema_registry_keeps_its_invariants_under_random_operations")
    });
}
