//! The coordinators: consumer groups, transactions, queues and the schema registry.
//!
//! Each is a state machine whose log is a partition of an internal topic. A machine takes a request and the time, and returns
//! records and responses as plain data. It has no I/O, clock or randomness, so every decision can be tested alone and replayed.
//! Only the modules named `host`, and `transactions::markers`, connect machines to the replicas of this broker.
//!
//! | module | has |
//! |---|---|
//! | [`shard`] | what all machines promise their host, and that host |
//! | [`groups`] | members, their assignments, and committed offsets |
//! | [`transactions`] | producers, their transactions, and the markers that end them |
//! | [`queues`] | leases of single records, and their stored state |
//! | [`schemas`] | the state of the schema registry |
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

pub mod groups;
pub mod long_ids;
pub mod queues;
pub mod schemas;
pub mod shard;
pub mod transactions;
