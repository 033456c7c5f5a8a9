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

/// Root of the workspace.
#[must_use]
pub fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("tests/ lies in the workspace")
        .to_owned()
}
