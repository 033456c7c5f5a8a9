//! Every setting, metric and log line in `docs/operating/OPERATIONS.md`, its procedures and its reference pages exists.

use std::path::Path;

use highwater_tests::{PROCEDURE_PAGES, read, workspace_root};

const METRICS: &str = "docs/reference/METRICS.md";
const LOG_LINES: &str = "docs/reference/LOG-LINES.md";

fn document() -> String {
    let reference = [
        "docs/reference/ALARMS.md",
        METRICS,
        LOG_LINES,
        "docs/reference/GUARANTEES.md",
        "docs/reference/LIMITS.md",
    ];
    let pages = PROCEDURE_PAGES.into_iter().chain(reference);
    pages.map(read).collect()
}

/// The sources of all crates that write logs or metrics.
fn sources() -> String {
    fn walk(dir: &Path, found: &mut String) {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                walk(&path, found);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push_str(&std::fs::read_to_string(path).unwrap());
            }
        }
    }
    let mut found = String::new();
    for name in [
        "broker",
        "broker/cluster",
        "broker/coordinator",
        "broker/quorum",
        "broker/replica",
        "storage",
        "protocol",
    ] {
        walk(&workspace_root().join(name).join("src"), &mut found);
    }
    // Long strings are split over several lines.
    let lines: Vec<&str> = found.lines().map(str::trim_start).collect();
    lines.join("\n").replace("\\\n", "")
}

/// The strings in backquotes in the first column of the table after a heading.
fn first_column(text: &str, heading: &str) -> Vec<String> {
    let Some((_, rest)) = text.split_once(heading) else {
        panic!("the document has no {heading:?}");
    };
    let table = rest.lines().skip_while(|line| !line.starts_with('|'));
    let rows = table.skip(2).take_while(|line| line.starts_with('|'));
    let cells = rows.filter_map(|line| line.split('|').nth(1));
    let names = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let names: Vec<String> = names.map(str::to_owned).collect();
    assert!(names.len() > 2, "the table after {heading:?} has {names:?}");
    names
}

#[test]
fn every_setting_in_the_operations_guide_exists() {
    let text = document();
    let mut known = 0;
    for name in text.split('`').skip(1).step_by(2) {
        let is_name = name.contains('.')
            && !name.ends_with(".yml")
            // The version of the cluster's formats, which is not a setting but is raised by a command.
            && name != "metadata.version"
            // A file in the data directory.
            && name != "admin.token"
            && name.chars().all(|c| c.is_ascii_lowercase() || c == '.');
        if is_name {
            let is_of_queues = highwater_protocol::queue_settings::check_key(name).is_ok();
            let exists = is_of_queues || highwater_config::find(name).is_some();
            assert!(exists, "no setting {name}");
            known += 1;
        }
    }
    assert!(known > 10, "only {known} settings are named");
}

#[test]
fn every_metric_in_the_operations_guide_appears_in_the_source() {
    let (text, sources) = (read(METRICS), sources());
    // Prometheus checks those of the alarms: `tests/external/monitoring/live.rs`.
    for name in first_column(&text, "# Metrics") {
        assert!(sources.contains(&format!("{name:?}")), "no metric {name}");
    }
}

#[test]
fn every_log_message_in_the_operations_guide_appears_in_the_source() {
    let (text, sources) = (read(LOG_LINES), sources());
    for heading in [
        "## A broker does not come up",
        "## Lines that need attention",
    ] {
        for line in first_column(&text, heading) {
            // Capital letters stand for variable parts, and the ellipsis for omitted ones.
            let is_fixed = |word: &&str| !matches!(*word, "X" | "A" | "N" | "…");
            let words: Vec<&str> = line.split(' ').collect();
            for part in words.split(|word| !is_fixed(word)) {
                let part = part.join(" ");
                assert!(sources.contains(&part), "{line:?}: nobody says {part:?}");
            }
        }
    }
}
