//! Tests that cannot share their process or the machine: they measure time, change the limits of the process, or
//! unmount file systems. Some need root. They run one at a time: `cargo test --test limits -- --test-threads=1`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod file_systems;
mod hostile_clients;
mod invented_nodes;
mod loaded_machine;
mod many_partitions;
mod overload;
mod quick_restart;
mod rolling_restart;
mod slow_clients;
mod starvation;
mod wide_topic;
