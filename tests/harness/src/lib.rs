//! Shared parts of the end-to-end and fault tests: brokers as real processes, their networks,
//! workloads and checks.
#![forbid(unsafe_code)]

pub mod broker_process;
pub mod bystander;
pub mod cluster_process;
pub mod command_line;
pub mod contention;
pub mod disk_image;
pub mod embedded;
pub mod health;
pub mod http;
pub mod kafka_connection;
pub mod namespaces;
pub mod raw;
pub mod requests;
pub mod rot;
pub mod scene;
pub mod secured;
pub mod small_disk;
pub mod tier;
pub mod transactions;
pub mod waiting;
pub mod workload;

pub use highwater_repository::{cargo, is_in_docker_context, read, workspace_root};

/// The manual's pages with procedures. No heading occurs twice in them.
pub const PROCEDURE_PAGES: [&str; 8] = [
    "docs/operating/OPERATIONS.md",
    "docs/operating/FORMING.md",
    "docs/operating/CHANGING.md",
    "docs/operating/UPGRADING.md",
    "docs/operating/TOPICS.md",
    "docs/operating/FAILURES.md",
    "docs/operating/REPAIRS.md",
    "docs/operating/SNAPSHOTS.md",
];
