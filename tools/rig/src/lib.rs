//! Runs broker processes: starts, kills, pauses, stops and restarts them, alone or as a cluster.
//!
//! Fault tests, `highwater bench`, `highwater verify run --spawn` and `highwater demo` run their brokers through this
//! crate, so that "ready", "shut down cleanly" and "all replicas in sync" mean the same everywhere. For tests that need
//! neither signals nor a process per broker, `EmbeddedCluster` of the crate `broker` is faster.
//!
//! - [`Launch`], [`BrokerProcess`]: one process of `highwater broker`
//! - [`ClusterPlan`], [`Cluster`]: several processes that form a cluster
//! - [`Observer`]: waits until a cluster reaches a state, as seen by a client
//! - [`Cleanup`]: the processes and directories to remove if a run is interrupted
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

mod broker_process;
mod cleanup;
mod cluster;
mod observer;

pub use broker_process::{BrokerError, BrokerProcess, Launch};
pub use cleanup::{Cleanup, Undo};
pub use cluster::{Cluster, ClusterPlan, NO_KAFKA_PORT, node_of, number_of};
pub use observer::{NotReached, Observer};
