//! The lists of suites in `.ci/run`, the nightly workflow and the manual agree.

use highwater_repository::read;

/// The names between `opening` and the next `closing` in a file.
fn list(path: &str, opening: &str, closing: char) -> Vec<String> {
    let text = read(path);
    let (_, rest) = text.split_once(opening).unwrap();
    let (names, _) = rest.split_once(closing).unwrap();
    let names = names
        .split([' ', ',', '\n'])
        .filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}

fn suites(group: &str) -> Vec<String> {
    list(".ci/run", &format!("\n{group}=("), ')')
}

#[test]
fn the_nightly_workflow_runs_every_suite_that_a_hosted_runner_can() {
    let matrix = list(".github/workflows/nightly.yml", "suite: [", ']');
    assert_eq!(matrix, suites("NIGHTLY"));
}

#[test]
fn the_manual_describes_every_suite() {
    let page = read("docs/internals/TESTING.md");
    let (_, section) = page.split_once("\n## CI\n").unwrap();
    let rows = section.lines().filter_map(|line| line.strip_prefix("| "));
    let heads: String = rows.filter_map(|row| row.split('|').next()).collect();
    for suite in ["GATE", "NIGHTLY", "BY_HAND"].map(suites).concat() {
        assert!(heads.contains(&format!("`{suite}`")), "{suite} has no row");
    }
}
