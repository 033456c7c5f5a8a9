//! The checkout that a test runs in: its files, and Cargo.
#![forbid(unsafe_code)]

use std::path::{Path, PathBuf};
use std::process::Command;

/// Root of the workspace.
#[must_use]
pub fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("tests/repository lies in the workspace")
        .to_owned()
}

/// The text of a file, by its path from the root.
///
/// # Panics
/// When it cannot be read.
#[must_use]
pub fn read(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    let text = std::fs::read_to_string(workspace_root().join(path));
    text.unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Whether a file is in the checkout and `.dockerignore` leaves it to the Dockerfile.
///
/// # Panics
/// When the file does not exist, or a line of `.dockerignore` is a pattern that this does not understand.
#[must_use]
pub fn is_in_docker_context(file: &Path) -> bool {
    let real = |path: &Path| path.canonicalize().expect("it exists");
    let (root, file) = (real(&workspace_root()), real(file));
    let Ok(file) = file.strip_prefix(root) else {
        return false;
    };
    let ignore = read(".dockerignore");
    let mut patterns = ignore
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    !patterns.any(|pattern| {
        let anywhere = pattern.strip_prefix("**/");
        let is_plain = !anywhere.unwrap_or(pattern).contains(['*', '?', '[', '!']);
        assert!(is_plain, "{pattern}");
        file.starts_with(pattern)
            || anywhere.is_some_and(|name| file.iter().any(|part| part == name))
    })
}

/// Cargo in the root of the workspace, without the variables that `cargo test` sets for a test.
///
/// The build script of `ring` depends on them. With them, Cargo would compile `ring` and nearly all of our crates again,
/// and the next Cargo outside of a test once more.
#[must_use]
pub fn cargo() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&name);
        }
    }
    cargo.current_dir(workspace_root());
    cargo
}
