//! Rules of the repository that a machine can check: the crate graph, file sizes, where unsafe code and clocks may be
//! used, and which licences and dependencies are allowed.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use highwater_repository::{cargo, read, workspace_root};

use crate::tree::{files, has_extension, metadata, our_packages, source_files, stdout_of};

const LINES_MAX: usize = 800;
const TOP_FOLDERS_MAX: usize = 14;

/// Each crate, and those of ours that it may depend on, without `highwater-`.
const MAY_DEPEND_ON: &[(&str, &str)] = &[
    ("protocol", ""),
    ("storage", "protocol"),
    ("cluster", "protocol"),
    ("config", "protocol"),
    ("replica", "protocol storage cluster config"),
    ("coordinator", "protocol storage cluster replica"),
    ("quorum", "protocol storage cluster replica transport"),
    ("tier", "protocol storage cluster config replica"),
    ("kafka", "protocol"),
    ("schemas", "protocol"),
    ("registry", "client objects protocol schemas"),
    ("security", "protocol"),
    ("transport", "protocol security"),
    ("client", "protocol security transport"),
    ("objects", "protocol security transport"),
    ("diagnosis", "client kafka protocol security"),
    (
        "console",
        "client diagnosis protocol security transport registry schemas",
    ),
    ("verify", "client"),
    ("rig", "client"),
    ("conformance", "protocol storage"),
    (
        "terminal",
        "client config diagnosis objects protocol schemas security",
    ),
    (
        "transfer",
        "client config cluster diagnosis kafka objects protocol registry schemas security terminal tier",
    ),
    (
        "bench",
        "client config cluster coordinator kafka objects protocol rig security storage terminal transport registry schemas",
    ),
    (
        "broker",
        "protocol storage cluster coordinator config replica tier objects quorum kafka transport security schemas",
    ),
    (
        "cli",
        "broker client config console cluster diagnosis kafka storage protocol verify rig security bench conformance terminal transfer registry schemas",
    ),
    ("highwater", "cli features quorum replica"),
    (
        "simulation",
        "tier replica storage cluster coordinator config protocol",
    ),
    ("repository", ""),
    ("features", "protocol"),
];

/// These crates may depend on all others.
const MAY_DEPEND_ON_ALL: &[&str] = &["tests", "benches"];

/// The Rust files that contain this text.
fn sources_with(mark: &str) -> Vec<PathBuf> {
    let sources = source_files().into_iter();
    let found = sources.filter(|(_, text)| text.contains(mark));
    found.map(|(path, _)| path).collect()
}

/// Their crate also has their hosts, so its dependencies cannot keep them from I/O and locks.
#[test]
fn the_state_machines_of_coordinators_use_no_replica_storage_or_lock() {
    let is_host = |path: &Path| {
        let module = path.with_extension("");
        module
            .iter()
            .any(|part| part == "host" || part == "markers")
    };
    let mut checked = 0;
    for (path, text) in source_files() {
        if path.starts_with("broker/coordinator/src") && !is_host(&path) {
            for impure in [
                "highwater_replica",
                "highwater_storage",
                "tokio",
                "parking_lot",
                "tracing",
            ] {
                assert!(
                    !text.contains(&format!("{impure}::")),
                    "{} uses {impure}",
                    path.display()
                );
            }
            checked += 1;
        }
    }
    assert!(checked > 50, "the state machines were found");
}

#[test]
fn the_top_level_has_few_folders() {
    // A source archive does not tell our folders from those that its user has added.
    if !workspace_root().join(".git").exists() {
        return;
    }
    let mut git = Command::new("git");
    let files = stdout_of(git.args(["ls-files", "-z"]).current_dir(workspace_root()));
    let paths = files.split('\0').filter_map(|file| file.split_once('/'));
    let folders: BTreeSet<_> = paths.map(|(folder, _)| folder).collect();
    assert!(folders.len() <= TOP_FOLDERS_MAX, "{folders:?}");
}

/// Cargo does not say that it skips the tests of a library with `test = false` or `doctest = false`.
#[test]
fn no_library_with_tests_disables_them_in_its_manifest() {
    let (metadata, sources) = (metadata(), source_files());
    let targets = our_packages(&metadata).flat_map(|one| one["targets"].as_array().unwrap());
    for library in targets.filter(|target| target["kind"][0] == "lib") {
        let folder = Path::new(library["src_path"].as_str().unwrap()).with_file_name("");
        for (path, text) in &sources {
            if !workspace_root().join(path).starts_with(&folder) {
                continue;
            }
            let path = path.display();
            let has_tests = text.contains("#[test]") || text.contains("#[tokio::test");
            assert!(library["test"] == true || !has_tests, "{path} has tests");
            let lines = text.lines().map(str::trim);
            let docs =
                lines.filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
            let fences = docs.filter_map(|line| line.trim().strip_prefix("```"));
            let rust = ["", "rust", "no_run", "should_panic", "compile_fail"];
            let has_examples = fences.step_by(2).any(|kind| rust.contains(&kind));
            let runs_examples = library["doctest"] == true;
            assert!(runs_examples || !has_examples, "{path} has doc tests");
        }
    }
}

/// The modules that a file declares and that have a file of their own.
fn modules_of(path: &Path) -> Vec<String> {
    let text = read(path);
    let lines = text.lines().filter(|line| !line.starts_with("//"));
    let names = lines.filter_map(|line| line.split_once("mod ")?.1.strip_suffix(';'));
    names.map(str::to_owned).collect()
}

/// Cargo ignores a file without a `mod` line, and runs a suite with `test = false` only by name.
#[test]
fn every_test_file_is_declared_as_a_module_and_every_suite_is_run() {
    let (metadata, files) = (metadata(), files());
    let scripts = files.iter().filter(|path| path.starts_with(".ci"));
    let scripts: Vec<String> = scripts.map(read).collect();
    let ci_calls = |function: &str, name: &str| {
        let lines = scripts.iter().flat_map(|script| script.lines());
        let mut code = lines.filter(|line| !line.trim_start().starts_with('#'));
        code.any(|line| {
            let words: Vec<&str> = line.split_whitespace().collect();
            words.windows(2).any(|pair| pair == [function, name])
        })
    };
    for module in modules_of(Path::new("tests/external/main.rs")) {
        assert!(ci_calls("external", &module), ".ci does not run {module}");
    }

    let root = our_packages(&metadata).find(|package| package["name"] == "highwater");
    let targets = root.unwrap()["targets"].as_array().unwrap();
    let mut checked = 0;
    for suite in targets.iter().filter(|target| target["kind"][0] == "test") {
        let name = suite["name"].as_str().unwrap();
        let is_run = suite["test"] == true || ci_calls("suite", name) || ci_calls("--test", name);
        assert!(is_run, ".ci does not run {name}");
        let folder = Path::new("tests").join(name);
        let main = folder.join("main.rs");
        for path in files.iter().filter(|path| path.starts_with(&folder)) {
            if *path == main || !has_extension(path, "rs") {
                continue;
            }
            let parent = if path.parent() == Some(folder.as_path()) {
                main.clone()
            } else {
                path.parent().unwrap().with_extension("rs")
            };
            let module = path.file_stem().unwrap().to_string_lossy().into_owned();
            let is_declared = modules_of(&parent).contains(&module);
            assert!(is_declared, "{} lacks `mod {module};`", parent.display());
            checked += 1;
        }
    }
    assert!(checked > 50, "the files of the suites were found");
}

#[test]
fn no_source_file_exceeds_the_line_limit() {
    let sources = source_files().into_iter();
    let lengths = sources.map(|(path, text)| (path, text.lines().count()));
    let long: Vec<_> = lengths.filter(|(_, lines)| *lines > LINES_MAX).collect();
    assert!(long.is_empty(), "more than {LINES_MAX} lines: {long:?}");
}

#[test]
fn no_source_file_has_a_vague_name_such_as_utils() {
    let vague = [
        "utils", "util", "common", "helpers", "helper", "manager", "misc",
    ];
    for (path, _) in source_files() {
        let stem = path.file_stem().unwrap().to_str().unwrap();
        assert!(!vague.contains(&stem), "{}", path.display());
    }
}

#[test]
fn unsafe_code_is_allowed_only_in_the_storage_mmap_module() {
    // Concatenated, so that this file does not match itself.
    let mark = ["allow(", "unsafe_code)"].concat();
    for (path, text) in source_files() {
        let opens = text.contains(&mark);
        let may =
            path == Path::new("storage/src/io/map.rs") || path.ends_with("storage/src/lib.rs");
        assert!(!opens || may, "{} allows unsafe code", path.display());
        if path.ends_with("src/lib.rs") && !may {
            let forbids = text.contains("#![forbid(unsafe_code)]");
            assert!(forbids, "{} must forbid unsafe code", path.display());
        }
    }
}

#[test]
fn the_broker_reads_the_wall_clock_in_one_place() {
    let mut reading = sources_with("SystemTime::now");
    reading.retain(|path| {
        let is_in = |name| path.starts_with(name) && path.iter().any(|part| part == "src");
        ["broker", "storage", "protocol"].into_iter().any(is_in)
    });
    let is_clock = |path: &Path| path.starts_with("broker/src") && path.ends_with("clock.rs");
    let is_only_clock = matches!(&reading[..], [one] if is_clock(one));
    assert!(is_only_clock, "{reading:?} read the clock");
}

#[test]
fn crates_have_only_their_allowed_dependencies() {
    let metadata = metadata();
    let mut checked = 0;
    for package in our_packages(&metadata) {
        let name = package["name"].as_str().unwrap();
        let name = name.trim_start_matches("highwater-");
        if MAY_DEPEND_ON_ALL.contains(&name) {
            continue;
        }
        let rule = MAY_DEPEND_ON.iter().find(|(of, _)| *of == name);
        let (_, allowed) = rule.unwrap_or_else(|| panic!("{name} has no rule"));
        let is_pure = ["protocol", "storage", "cluster"].contains(&name);
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        for dependency in dependencies.filter(|dependency| dependency["kind"].is_null()) {
            let other = dependency["name"].as_str().unwrap();
            let may = if other.starts_with("highwater") {
                let other = other.trim_start_matches("highwater-");
                allowed.split(' ').any(|one| one == other)
            } else {
                !(is_pure && ["tokio", "rand", "hyper", "axum"].contains(&other))
            };
            assert!(may, "{name} must not depend on {other}");
        }
        checked += 1;
    }
    assert_eq!(checked, MAY_DEPEND_ON.len(), "a rule has no crate");
}

/// Only the crate `transport` opens connections to brokers, so that encryption and authentication are implemented once.
#[test]
fn connections_to_brokers_are_opened_in_one_place() {
    let libraries = "transport client broker broker/quorum tools/verify tools/rig";
    let mut opening = sources_with("TcpStream::connect");
    opening.retain(|path| {
        let is_in = |name| path.starts_with(format!("{name}/src"));
        let is_test = path.to_string_lossy().contains("tests");
        libraries.split(' ').any(is_in) && !is_test
    });
    assert_eq!(opening, [Path::new("transport/src/stream.rs")]);
}

/// A Cargo that inherits the variables of a test compiles the workspace again.
#[test]
fn tests_run_cargo_only_through_the_helper_that_clears_inherited_environment_variables() {
    // Concatenated, so that this file does not match itself.
    let mark = ["env!(\"CARGO", "\")"].concat();
    let starting = sources_with(&mark);
    assert_eq!(starting, [Path::new("tests/repository/src/lib.rs")]);
    let cargo = cargo();
    for name in ["CARGO_MANIFEST_DIR", "CARGO_PKG_NAME"] {
        assert!(cargo.get_envs().any(|set| set == (name.as_ref(), None)));
    }
}

/// No build of the binary has mutants. They exist in the unit tests of their crate, and with the feature `mutants`, which
/// only the simulation passes on, and only when it is asked to.
#[test]
fn only_the_simulation_crate_can_enable_the_mutants_feature() {
    let metadata = metadata();
    let named = |features: &serde_json::Value| {
        let mut features = features.as_array().into_iter().flatten();
        features.any(|feature| feature.as_str().unwrap().contains("mutants"))
    };
    let mut having = 0;
    for package in metadata["packages"].as_array().unwrap() {
        let features = package["features"].as_object().unwrap();
        let owner = &package["name"];
        having += usize::from(features.contains_key("mutants"));
        for (name, implied) in features {
            let may = *owner == "highwater-simulation" && name == "mutants";
            assert!(may || !named(implied), "{owner}/{name} asks for mutants");
        }
        for dependency in package["dependencies"].as_array().unwrap() {
            let (name, features) = (&dependency["name"], &dependency["features"]);
            assert!(!named(features), "{name} is asked for mutants");
        }
    }
    assert!(having > 1, "there are mutants");
}

#[test]
fn the_dependency_tree_has_only_allowed_licences_and_crates() {
    let deny = read("deny.toml");
    let quoted = |line: &str| line.split('"').nth(1).map(str::to_owned);
    let (_, allowed) = deny.split_once("\nallow = [").unwrap();
    let allowed = allowed.lines().take_while(|line| !line.starts_with(']'));
    let allowed: BTreeSet<String> = allowed.filter_map(quoted).collect();
    let banned = deny.lines().filter(|line| line.contains("{ crate = "));
    let banned: BTreeSet<String> = banned.filter_map(quoted).collect();
    let is_read = allowed.contains("MIT") && banned.contains("bincode");
    assert!(is_read, "deny.toml could be read");
    let metadata = metadata();
    for package in metadata["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        assert!(!banned.contains(name), "{name} is banned by deny.toml");
        let licence = package["license"].as_str().unwrap_or("none");
        // An expression is fine when each "AND" part offers at least one allowed choice.
        let normal = licence.replace('/', " OR ").replace(['(', ')'], "");
        let is_allowed = |choice: &str| allowed.contains(choice.trim());
        let mut parts = normal.split(" AND ");
        let fine = parts.all(|part| part.split(" OR ").any(is_allowed));
        assert!(fine, "{name} has licence {licence}");
    }
}

#[test]
fn sources_contain_no_todo_unimplemented_or_fixme() {
    // Concatenated, so that this file does not match itself.
    for halves in [["todo", "!("], ["unimplemented", "!("], ["FIX", "ME"]] {
        let mark = halves.concat();
        let found = sources_with(&mark);
        assert!(found.is_empty(), "{found:?} contain {mark}");
    }
}
