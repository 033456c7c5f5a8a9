//! Nothing that a release offered is gone: commands, flags, settings, routes, metrics, JSON fields and wire layouts.
//!
//! `surface.json` of a release has the facts about each of its parts. Only the first release has an
//! `exceptions.txt` beside it, with what this build need not offer any more. That list is closed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{behaviour, help, read_json, releases, settings, wire};

/// Parts, such as `command topic create`, with their facts, such as `--partitions -p`.
pub(crate) type Surface = BTreeMap<String, BTreeSet<String>>;

/// The facts about a part, which exists from then on.
pub(crate) fn facts(surface: &mut Surface, part: String) -> &mut BTreeSet<String> {
    surface.entry(part).or_default()
}

/// The parts of one kind, without that word.
pub(crate) fn parts<'a>(
    surface: &'a Surface,
    kind: &'a str,
) -> impl Iterator<Item = (&'a str, &'a BTreeSet<String>)> {
    let name = move |part: &'a String| part.strip_prefix(kind)?.strip_prefix(' ');
    surface
        .iter()
        .filter_map(move |(part, facts)| Some((name(part)?, facts)))
}

fn of_release(release: &Path) -> Surface {
    serde_json::from_value(read_json(&release.join("surface.json"))).unwrap()
}

/// The surface of this build. It is also asked for what earlier releases had, because deprecated parts may be hidden.
pub(crate) fn observe() -> Surface {
    let mut earlier = Surface::new();
    for (part, more) in releases().iter().flat_map(|release| of_release(release)) {
        facts(&mut earlier, part).extend(more);
    }
    std::thread::scope(|scope| {
        let commands = scope.spawn(|| help::observe(&earlier));
        let mut surface = behaviour::observe(&earlier);
        surface.extend(settings::observe(&earlier));
        surface.extend(wire::observe());
        surface.extend(commands.join().unwrap());
        surface
    })
}

/// Whether a fact is among others. `NAME null` says that something is there whose type could not be seen.
pub(crate) fn holds(fact: &str, now: &BTreeSet<String>) -> bool {
    let Some((name, kind)) = fact.rsplit_once(' ') else {
        return now.contains(fact);
    };
    let has_name = |other: &String| other.rsplit_once(' ').is_some_and(|other| other.0 == name);
    now.contains(fact)
        || now.contains(&format!("{name} null"))
        || (kind == "null" && now.iter().any(has_name))
}

/// A line for each part and each fact that is gone.
fn losses(release: &Surface, now: &Surface) -> Vec<String> {
    let mut lost = Vec::new();
    for (part, facts) in release {
        let Some(present) = now.get(part) else {
            lost.push(part.clone());
            continue;
        };
        let gone = facts.iter().filter(|fact| !holds(fact, present));
        lost.extend(gone.map(|fact| format!("{part}: {fact}")));
    }
    lost
}

/// The beginnings of the losses that are excused for a release.
fn exceptions(release: &Path) -> Vec<String> {
    let listed = std::fs::read_to_string(release.join("exceptions.txt")).unwrap_or_default();
    let is_exception = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let lines = listed.lines().filter(is_exception);
    lines.map(str::to_owned).collect()
}

/// The title of a part of a page, and the number of its paragraphs, list items and table rows. A new exception adds one of
/// those, and better wording does not.
fn title_and_entries(part: &str) -> (&str, usize) {
    let (title, body) = part.split_once("\n\n").unwrap();
    let is_entry = |line: &&str| line.starts_with("| ") || line.starts_with("- ");
    let blocks = body.split("\n\n").filter(|block| !block.starts_with('#'));
    let entries = blocks.map(|block| block.lines().filter(is_entry).count().max(1));
    (title, entries.sum())
}

#[test]
fn the_list_of_allowed_breaking_changes_has_not_grown() {
    const REMEDY: &str = "no exception is added: keep what the release offered";
    let of_the_first_release = [
        "api Discover: v1 response",
        "api JoinCluster: v1 request",
        "api RegisterBroker: v1 request",
        "api RegisterBroker: v1 response",
        "api RaftProbe: v1 response",
        "api DescribeCluster: v1 response",
        "record BrokerChanged: v1",
        "record BrokerRegistered: v1",
        "record NodeJoined: v1",
        "setting listen: alias listeners",
        "setting advertised.listen: alias advertised.listeners",
    ];
    for release in releases() {
        let is_first = release.ends_with("07874dc");
        let closed: &[&str] = if is_first { &of_the_first_release } else { &[] };
        let name = release.display();
        assert_eq!(exceptions(&release), closed, "{name}: {REMEDY}");
    }
    let page = highwater_tests::workspace_root().join("docs/operating/UPGRADING.md");
    let page = std::fs::read_to_string(page).unwrap();
    let parts: Vec<_> = page.split("\n## ").skip(1).map(title_and_entries).collect();
    let closed = [("From 52977083 to 0.2.0", 32), ("From 07874dc", 27)];
    assert_eq!(parts, closed, "UPGRADING.md: {REMEDY}");
}

#[test]
fn no_released_command_flag_setting_metric_or_api_has_been_removed() {
    let now = observe();
    let mut problems = Vec::new();
    for release in releases() {
        let name = release.file_name().unwrap().display();
        let mut lost = losses(&of_release(&release), &now);
        for exception in exceptions(&release) {
            let before = lost.len();
            lost.retain(|loss| !loss.starts_with(exception.as_str()));
            if lost.len() == before {
                problems.push(format!("{name}: the exception is not needed: {exception}"));
            }
        }
        problems.extend(lost.iter().map(|loss| format!("{name}: gone: {loss}")));
    }
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
fn the_compatibility_check_reports_removed_entries_and_changed_types() {
    let surface = |json: &str| serde_json::from_str::<Surface>(json).unwrap();
    let release =
        surface(r#"{"a": [], "b": ["-x", ".c number", ".d null", ".e string", ".f null"]}"#);
    let now = surface(r#"{"b": [".c string", ".d number", ".e null", "-y"], "new": []}"#);
    let expected = ["a", "b: -x", "b: .c number", "b: .f null"];
    assert_eq!(losses(&release, &now), expected);
}
