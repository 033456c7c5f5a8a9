//! The two promises, checked against `tests/releases/`: the data of every release opens, and what the last one offered is
//! still there.

mod behaviour;
mod first_release;
mod fixtures;
mod floor;
mod help;
mod kafka;
mod record;
mod rolling_upgrade;
mod settings;
mod surface;
mod wire;
mod workdir;

use std::path::{Path, PathBuf};

use serde_json::Value;

fn releases_dir() -> PathBuf {
    highwater_tests::workspace_root().join("tests/releases")
}

/// The entries of a directory, in order.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let listed = std::fs::read_dir(dir).unwrap();
    let mut paths: Vec<_> = listed.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// The other directories have the formats of one `metadata.version`.
fn is_release(dir: &Path) -> bool {
    let name = dir.file_name().unwrap().to_string_lossy();
    dir.is_dir() && !name.starts_with("metadata-")
}

/// The directory of each release.
fn releases() -> Vec<PathBuf> {
    let mut found = entries(&releases_dir());
    found.retain(|dir| is_release(dir));
    assert!(found.len() >= 2, "releases are missing: {found:?}");
    found
}

fn read_json(path: &Path) -> Value {
    let bytes = std::fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&bytes).unwrap()
}

/// The items of an array; none for anything else.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The members of an object; none for anything else.
fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// The text of a string; empty for anything else.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
