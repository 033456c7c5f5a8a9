//! Brokers as their clients see them: both protocols, security, groups, transactions, restarts and failovers.
//! No test here needs root.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod catch_up;
mod clocks;
mod cluster_view;
mod compaction;
mod connection_limits;
mod consumer_groups;
mod coordinators;
mod damage;
mod embedded;
mod failover;
mod idempotence;
mod kafka_protocol;
mod newcomer;
mod operations;
mod process_kill;
mod queues;
mod redirects;
mod refusals;
mod relocation;
mod schema_validation;
mod security;
mod sendfile;
mod settings;
mod tier;
mod topic_crash_points;
mod transactions;
mod unclean_election;
mod upgrades;
