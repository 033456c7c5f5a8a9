//! Shared parts of the end-to-end and fault tests: brokers as real processes, their networks,
//! workloads and checks.
#![forbid(unsafe_code)]

pub mod admin_http;
pub mod broker_process;
pub mod bystander;
pub mod cluster_process;
pub mod contention;
pub mod embedded;
pub mod health;
pub mod kafka_connection;
pub mod namespaces;
pub mod raw;
pub mod rot;
pub mod scene;
pub mod secured;
pub mod small_disk;
pub mod transactions;
pub mod workload;

use std::path::{Path, PathBuf};
use std::process::Command;

/// Root of the workspace.
#[must_use]
pub fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("tests/ lies in the workspace")
        .to_owned()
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
