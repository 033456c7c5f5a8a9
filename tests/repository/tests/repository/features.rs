//! `cargo run` and the tests of each crate get the features that the tests of the workspace get. A packaged binary gets
//! none that are for tests.

use std::collections::BTreeMap;

use highwater_repository::cargo;

use crate::tree::{metadata, our_packages, stdout_of};

/// A package with its version, and whether it is compiled for the host: for a build script or a procedural macro.
type Unit = (String, bool);

/// The features of everything that Cargo compiles for a selection.
fn features(selection: &[&str]) -> BTreeMap<Unit, String> {
    // Without a target, the tree does not keep the two sides apart.
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--target=host-tuple"]);
    tree.args(["--charset=ascii", "--color=never", "--format={p}|{f}"]);

    let mut units = BTreeMap::new();
    // The depth from which the present branch is for the host.
    let mut host: Option<usize> = None;
    for line in stdout_of(tree.args(selection)).lines() {
        let text = line.trim_start_matches(['|', '`', '-', ' ']);
        let depth = (line.len() - text.len()) / 4;
        host = host.filter(|from| *from <= depth);
        if text == "[build-dependencies]" || text.contains("(proc-macro)") {
            host = host.or(Some(depth + 1));
        }
        if let Some((package, features)) = text.trim_end_matches(" (*)").rsplit_once('|') {
            let package = package.split(" (").next().unwrap();
            units.insert((package.to_owned(), host.is_some()), features.to_owned());
        }
    }
    units
}

#[test]
fn testing_one_crate_resolves_the_same_features_as_testing_the_workspace() {
    let of_workspace = features(&["--workspace"]);
    assert!(of_workspace.len() > 100, "{of_workspace:?}");
    let mut missing = Vec::new();
    for package in our_packages(&metadata()) {
        let name = package["name"].as_str().unwrap();
        // It has no tests.
        if name == "highwater-features" {
            continue;
        }
        for (unit, has) in features(&["--package", name]) {
            let place = match &unit {
                (package, _) if package.starts_with("highwater") => "its [dev-dependencies]",
                (_, true) => "[build-dependencies] of tests/features",
                (_, false) => "[dependencies] of tests/features",
            };
            let (package, needs) = (&unit.0, &of_workspace[&unit]);
            if has != *needs {
                missing.push(format!("{name}: add {package} with {needs} to {place}"));
            }
        }
    }
    assert!(
        missing.is_empty(),
        "each crate needs the dev-dependency highwater-features, and:\n{}",
        missing.join("\n")
    );
}

#[test]
fn the_tests_reuse_every_crate_that_cargo_run_has_compiled() {
    let of_tests = features(&["--workspace"]);
    let of_binary = features(&["--package=highwater", "--edges=normal,build"]);
    assert!(of_binary.len() > 100, "{of_binary:?}");
    for (unit, has) in of_binary {
        assert_eq!(has, of_tests[&unit], "{unit:?}");
    }
}

#[test]
fn no_ordinary_build_has_mutants() {
    for ((package, _), features) in features(&["--workspace", "--edges=normal,build"]) {
        let has_them = features.split(',').any(|feature| feature == "mutants");
        assert!(!has_them, "{package} has the feature mutants");
    }
}

#[test]
fn the_packaged_binary_has_no_features_that_are_for_tests() {
    let packaged = [
        "--package=highwater",
        "--no-default-features",
        "--edges=normal,build",
    ];
    for ((package, _), features) in features(&packaged) {
        for feature in features.split(',') {
            let is_for_tests = matches!(feature, "testing" | "test-util");
            assert!(!is_for_tests, "{package} has {feature}");
        }
    }
}
