//! The files and packages of the checkout.

use std::path::{Path, PathBuf};
use std::process::Command;

use highwater_repository::{cargo, read, workspace_root};
use serde_json::Value;

/// The paths of all files from the root, without `target` and the hidden folders other than `.ci`.
pub(crate) fn files() -> Vec<PathBuf> {
    let root = workspace_root();
    let (mut folders, mut found) = (vec![PathBuf::new()], Vec::new());
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(root.join(&folder)).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let path = folder.join(&name);
            if !root.join(&path).is_dir() {
                found.push(path);
            } else if name == ".ci" || !(name == "target" || name.starts_with('.')) {
                folders.push(path);
            }
        }
    }
    assert!(found.len() > 50, "the walk found the sources");
    found.sort();
    found
}

pub(crate) fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|end| end == extension)
}

/// Every Rust file, with its text.
pub(crate) fn source_files() -> Vec<(PathBuf, String)> {
    let sources = files().into_iter().filter(|path| has_extension(path, "rs"));
    sources.map(|path| (path.clone(), read(path))).collect()
}

/// What a command prints. It must succeed.
pub(crate) fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    String::from_utf8(output.stdout).unwrap()
}

/// What `cargo metadata` says of our packages and all their dependencies, including the optional ones.
pub(crate) fn metadata() -> Value {
    let mut cargo = cargo();
    cargo.args(["metadata", "--format-version", "1"]);
    serde_json::from_str(&stdout_of(cargo.args(["--locked", "--all-features"]))).unwrap()
}

/// The packages of the workspace.
pub(crate) fn our_packages(metadata: &Value) -> impl Iterator<Item = &Value> {
    let packages = metadata["packages"].as_array().unwrap().iter();
    packages.filter(|package| package["source"].is_null())
}
