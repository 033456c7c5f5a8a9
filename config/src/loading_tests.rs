//! Loading configurations as a broker's start does, with everything that can be wrong with them.

mod forms;
mod http;
mod kafka_image;
mod layers;
mod refusals;
mod server_properties;
mod stores;
mod topics;

use std::ffi::OsString;
use std::path::Path;

use crate::{ConfigErrors, LoadOptions, Loaded, load, load_text};

/// Loads the text of a file.
fn file(text: &str) -> Result<Loaded, ConfigErrors> {
    load_text(Path::new("test.toml"), text)
}

/// Loads a file with this name and content.
fn load_bytes(name: &str, bytes: &[u8]) -> Result<Loaded, ConfigErrors> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    load(&LoadOptions {
        file: Some(path),
        ..LoadOptions::default()
    })
}

/// The messages of a text's faults.
fn faults(text: &str) -> Vec<String> {
    messages(&file(text).unwrap_err())
}

fn messages(errors: &ConfigErrors) -> Vec<String> {
    errors.faults().iter().map(ToString::to_string).collect()
}

fn environment(pairs: &[(&str, &str)]) -> Vec<(OsString, OsString)> {
    pairs
        .iter()
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

fn load_environment(pairs: &[(&str, &str)]) -> Result<Loaded, ConfigErrors> {
    load(&LoadOptions {
        environment: environment(pairs),
        ..LoadOptions::default()
    })
}

/// The warnings of some `--set`s, one on each line.
fn warnings(sets: &[&str]) -> String {
    load_sets(sets).unwrap().warnings.join("\n")
}

fn load_sets(sets: &[&str]) -> Result<Loaded, ConfigErrors> {
    let sets = sets.iter().map(ToString::to_string).collect();
    load(&LoadOptions {
        sets,
        ..LoadOptions::default()
    })
}
