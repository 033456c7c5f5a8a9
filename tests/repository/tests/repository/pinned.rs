//! A broker reaches the files of its data directory only through `storage/src/data_dir/pinned.rs`.

use crate::tree::source_files;

const SOURCES: [&str; 5] = [
    "storage/src/",
    "broker/src/",
    "broker/quorum/src/",
    "broker/replica/src/",
    "broker/tier/src/",
];

/// These use other files than those of a data directory, get a path that is reached already, or write nothing there.
const EXEMPT: [&str; 7] = [
    "broker/src/auth/",
    "broker/src/membership/voter_wait.rs",
    "broker/src/resources/machine.rs",
    "broker/src/telemetry/metrics/process.rs",
    "storage/src/data_dir/links.rs",
    "storage/src/data_dir/mount.rs",
    "storage/src/data_dir/pinned.rs",
];

/// The calls that look a path up.
const CALLS: [&str; 21] = [
    "File::open(",
    "File::create(",
    "File::options(",
    "OpenOptions::new().",
    "DirBuilder::new().",
    "fs::copy(",
    "fs::create_dir",
    "fs::metadata(",
    "fs::open(",
    "fs::read(",
    "fs::read_",
    "fs::remove_",
    "fs::rename(",
    "fs::set_permissions(",
    "fs::statfs(",
    "fs::statvfs(",
    "fs::write(",
    "chown(",
    "tempfile_in(",
    ".exists()",
    ".try_exists()",
];

/// What makes such a call safe in its statement. The last one pins the directory that the call has created.
const SAFE: [&str; 4] = ["reach(", "reached", "\"/proc/", "PinnedDir::open("];

#[test]
fn a_broker_opens_no_file_of_its_data_directory_by_the_bare_path() {
    let (mut calls, mut bare) = (0, Vec::new());
    for (path, text) in source_files() {
        let path = path.to_str().unwrap();
        let is_in = |list: &[&str]| list.iter().any(|start| path.starts_with(start));
        let is_test = path.contains("test") || path.contains("/simulation");
        if !is_in(&SOURCES) || is_in(&EXEMPT) || is_test {
            continue;
        }
        let is_test_module = |line: &str| line.contains("mod ") && line.ends_with('{');
        let parts = text.split("\n#[cfg(test)]\n");
        let code = parts.take_while(|part| !part.lines().next().is_some_and(is_test_module));
        let lines = code.flat_map(str::lines).map(str::trim);
        let code: String = lines.filter(|line| !line.starts_with("//")).collect();
        for statement in code.split([';', '{', '}']) {
            let has = |parts: &[&str]| parts.iter().any(|part| statement.contains(part));
            calls += usize::from(has(&CALLS));
            if has(&CALLS) && !has(&SAFE) {
                bare.push(format!("{path}: {statement}"));
            }
        }
    }
    assert!(calls > 50, "the search found the calls");
    assert!(
        bare.is_empty(),
        "pass these paths through `reach`: {bare:#?}"
    );
}
