//! The settings with their aliases, bounds and choices, and whole configurations that are accepted.

use std::collections::BTreeSet;
use std::path::Path;

use highwater_config::{Fault, Kind, LoadOptions, SETTINGS, Setting, find, load, load_text};
use highwater_tests::workspace_root;

use super::surface::{Surface, parts};

const CONFIGURATIONS: &str = "configurations";

pub(crate) fn observe(earlier: &Surface) -> Surface {
    let mut surface: Surface = SETTINGS
        .iter()
        .map(|setting| (format!("setting {}", setting.key), declared(setting)))
        .collect();
    for (key, facts) in parts(earlier, "setting") {
        // Its name may have become an alias.
        let Some(setting) = find(key) else { continue };
        let kept = facts.iter().filter(|fact| match fact.split_once(' ') {
            Some(("alias", alias)) => find(alias).is_some_and(|found| found.key == setting.key),
            Some(("value", value)) => is_accepted(key, value),
            _ => false,
        });
        let part = surface.entry(format!("setting {key}")).or_default();
        part.extend(kept.cloned());
    }
    let example = std::fs::read_to_string(workspace_root().join("config/highwater.toml")).unwrap();
    let is_setting = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let example = example.lines().filter(is_setting).collect::<Vec<_>>();
    let mut files = earlier.get(CONFIGURATIONS).cloned().unwrap_or_default();
    files.insert(example.join("\n"));
    files.retain(|file| load_text(Path::new("highwater.toml"), file).is_ok());
    surface.insert(CONFIGURATIONS.to_owned(), files);
    surface
}

fn declared(setting: &Setting) -> BTreeSet<String> {
    let mut values = match setting.kind {
        Kind::Number { min, max } => vec![min.to_string(), max.to_string()],
        Kind::Size { min, max } => vec![format!("{min}B"), format!("{max}B")],
        Kind::Duration { min_ms, max_ms } => vec![format!("{min_ms}ms"), format!("{max_ms}ms")],
        Kind::Choice(choices) => {
            let working = choices.iter().filter(|choice| choice.refused.is_none());
            let words =
                working.flat_map(|choice| choice.spellings.iter().copied().chain([choice.word]));
            words.map(str::to_owned).collect()
        }
        _ => Vec::new(),
    };
    values.extend(setting.none.map(str::to_owned));
    for value in &values {
        assert!(is_accepted(setting.key, value), "{}={value}", setting.key);
    }
    let values = values.iter().map(|value| format!("value {value}"));
    let aliases = setting.aliases.iter().map(|alias| format!("alias {alias}"));
    values.chain(aliases).collect()
}

/// Whether a value is valid by itself. It may need other values of other settings.
fn is_accepted(key: &str, value: &str) -> bool {
    let options = LoadOptions {
        sets: vec![format!("{key}={value}")],
        ..LoadOptions::default()
    };
    load(&options).err().is_none_or(|errors| {
        let mut faults = errors.faults().iter();
        faults.all(|fault| matches!(fault, Fault::Relation { .. }))
    })
}
