//! An application that adds the client, or the broker for its tests, keeps the versions and the behaviour of its other
//! dependencies.

use std::collections::{BTreeMap, BTreeSet};

use highwater_repository::cargo;
use serde_json::Value;

use crate::tree::{metadata, our_packages, source_files, stdout_of};

/// Cargo compiles a crate once for the whole program, so these features would change what the application's own code does.
const INTRUSIVE_FEATURES: &[(&str, &str)] = &[
    ("log", "max_level_"),
    ("log", "release_max_level_"),
    ("parking_lot", "deadlock_detection"),
    ("rustls", "aws_lc_rs"),
    ("rustls", "custom-provider"),
    ("serde_json", "arbitrary_precision"),
    ("serde_json", "preserve_order"),
    ("tokio", "test-util"),
    ("toml", "preserve_order"),
    ("tracing", "log"),
    ("tracing", "max_level_"),
    ("tracing", "release_max_level_"),
];

/// The crates that an application gets with one of ours, by name and version, with their features.
fn brought_by(package: &str) -> BTreeMap<(String, String), Vec<String>> {
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--all-features", "--package", package]);
    tree.args(["--edges=normal,build", "--prefix=none", "--color=never"]);
    let mut crates = BTreeMap::<(String, String), Vec<String>>::new();
    for line in stdout_of(tree.arg("--format={p}|{f}")).lines() {
        let (package, features) = line.trim_end_matches(" (*)").rsplit_once('|').unwrap();
        let (name, rest) = package.split_once(" v").unwrap();
        let version = rest.split(' ').next().unwrap();
        let known = crates.entry((name.to_owned(), version.to_owned()));
        known
            .or_default()
            .extend(features.split(',').map(str::to_owned));
    }
    assert!(crates.len() > 50, "{crates:?}");
    crates
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap()
}

/// The dependencies of a package, without those of its tests.
fn dependencies(package: &Value) -> impl Iterator<Item = &Value> {
    let all = package["dependencies"].as_array().unwrap().iter();
    all.filter(|dependency| dependency["kind"] != "dev")
}

/// The pins in the crates that one of ours brings. A project that pins its own parts, as serde pins `serde_core`, does not count.
fn foreign_pins(metadata: &Value, ours: &str) -> Vec<String> {
    let brought = brought_by(ours);
    let names: BTreeSet<&str> = brought.keys().map(|(name, _)| name.as_str()).collect();
    let mut pins = BTreeSet::new();
    for package in metadata["packages"].as_array().unwrap() {
        let name = text(package, "name");
        if !brought.contains_key(&(name.to_owned(), text(package, "version").to_owned())) {
            continue;
        }
        for dependency in dependencies(package) {
            let other = text(dependency, "name");
            let is_own_part = name.split(['-', '_']).next() == other.split(['-', '_']).next();
            let is_pin = text(dependency, "req").starts_with(['=', '~']);
            if is_pin && !is_own_part && names.contains(other) {
                pins.insert(format!("{name} pins {other}"));
            }
        }
    }
    pins.into_iter().collect()
}

/// A program has only one of the compatible versions of a crate. To hold a version for our own binary, use `Cargo.lock`.
#[test]
fn our_crates_accept_every_later_compatible_version_of_a_foreign_crate() {
    let (metadata, mut checked) = (metadata(), 0);
    for package in our_packages(&metadata) {
        for dependency in dependencies(package).filter(|one| !one["source"].is_null()) {
            let (name, other) = (text(package, "name"), text(dependency, "name"));
            let requirement = text(dependency, "req");
            let is_open = requirement.starts_with('^') && !requirement.contains(',');
            assert!(is_open, "{name} demands {other} {requirement}");
            checked += 1;
        }
    }
    assert!(checked > 100, "the dependencies were found");
}

#[test]
fn the_client_brings_no_crate_that_pins_another_and_the_broker_only_the_known_ones() {
    let metadata = metadata();
    assert_eq!(foreign_pins(&metadata, "highwater-client"), [""; 0]);
    let known = ["axum pins matchit", "crypto-common pins generic-array"];
    assert_eq!(foreign_pins(&metadata, "highwater-broker"), known);
}

#[test]
fn the_client_and_the_broker_enable_no_feature_that_intrudes_on_the_application() {
    for ours in ["highwater-client", "highwater-broker"] {
        for ((name, _), features) in brought_by(ours) {
            for (_, beginning) in INTRUSIVE_FEATURES.iter().filter(|(of, _)| *of == name) {
                let found = features.iter().find(|one| one.starts_with(*beginning));
                assert_eq!(found, None, "{ours} enables this feature of {name}");
            }
        }
    }
}

#[test]
fn our_libraries_leave_the_allocator_the_subscriber_and_the_tls_provider_to_the_application() {
    let libraries = "broker client config protocol security storage transport";
    for (path, code) in source_files() {
        let is_library = libraries.split(' ').any(|folder| path.starts_with(folder));
        if is_library && path.iter().any(|part| part == "src") {
            let lines = code.lines().map(str::trim_start);
            for line in lines.filter(|line| !line.starts_with("//")) {
                for mark in ["global_allocator", "set_global_default", "install_default"] {
                    assert!(!line.contains(mark), "{} has {mark}", path.display());
                }
            }
        }
    }
}
