//! The table of findings in `docs/reference/ALARMS.md` is made from the checks.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::checks;

const HEAD: &str = "| Code | Means | Do | Alert |\n|---|---|---|---|\n";

fn document(name: &str) -> PathBuf {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs")).join(name)
}

fn table() -> String {
    let mut text = HEAD.to_owned();
    for check in checks() {
        let command = check.command.map(|line| format!(" Begin with `{line}`."));
        let see = check.see.map(|see| format!(" [More](../{see})"));
        let alert = check.alert.map_or("only `doctor`".to_owned(), |alert| {
            let expression = alert.expression.replace("highwater_", "");
            let pending = match alert.pending.as_secs() / 60 {
                0 => String::new(),
                minutes => format!(" for {minutes} min"),
            };
            let only = (!check.is_run_by_doctor()).then_some("; not `doctor`");
            format!("`{expression}`{pending}{}", only.unwrap_or_default())
        });
        let _ = writeln!(
            text,
            "| `{}` ({}) | {}. {} | {}{}{} | {alert} |",
            check.code,
            check.severity.name(),
            check.title,
            check.meaning,
            check.remedy,
            command.unwrap_or_default(),
            see.unwrap_or_default(),
        );
    }
    text
}

#[test]
fn the_alarms_reference_page_matches_the_checks_of_the_doctor_command() {
    let path = document("reference/ALARMS.md");
    let text = std::fs::read_to_string(&path).unwrap();
    let start = text.find(HEAD).unwrap();
    let blank = text[start..].find("\n\n");
    let end = blank.map_or(text.len(), |at| start + at + 1);
    if std::env::var_os("HIGHWATER_TEST_BLESS").is_some() {
        std::fs::write(path, [&text[..start], &table(), &text[end..]].concat()).unwrap();
    } else {
        let remedy = "run this test with HIGHWATER_TEST_BLESS=1";
        assert!(text[start..end] == table(), "outdated: {remedy}");
    }
}

#[test]
fn the_documentation_links_of_all_doctor_checks_resolve() {
    for see in checks().filter_map(|check| check.see) {
        let (name, anchor) = see.split_once('#').unwrap_or((see, ""));
        let text = std::fs::read_to_string(document(name)).unwrap();
        let headings = text.lines().filter(|line| line.starts_with('#'));
        let mut anchors = headings.map(|line| {
            let heading = line.trim_start_matches(['#', ' ']).to_lowercase();
            heading.replace(' ', "-").replace([':', ','], "")
        });
        let exists = anchor.is_empty() || anchors.any(|one| one == anchor);
        assert!(exists, "{see}");
    }
}
