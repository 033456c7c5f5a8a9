//! The decisions about the cluster and its replicas, separate from all code that acts on them.
//!
//! Each state machine here takes events (and, where necessary, the time) and returns its decisions as plain
//! data: records for the metadata log, or the effects of an event on a partition. This crate has no I/O, no
//! clock, no async and no randomness, so that every decision can be tested alone and replayed.
//!
//! | module | has |
//! |---|---|
//! | [`metadata`] | the state that results from the metadata log: brokers, topics, users, ACLs and quotas |
//! | [`controller`] | commands in, records and a reply out; what the active controller decides unasked |
//! | [`placement`] | which nodes hold which replicas: new partitions, balancing, re-replication and drains |
//! | [`replication`] | the high watermark, the in-sync replicas and the elections of a partition |
//! | [`liveness`] | leases, failure detection and their timers |
//! | [`cluster_time`] | the time by which brokers stamp and expire, whatever one wall clock says |
//! | [`moment`] | monotonic time, as an input |
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

pub mod cluster_time;
pub mod controller;
pub mod liveness;
pub mod metadata;
pub mod moment;
pub mod mutant;
pub mod placement;
pub mod replication;
