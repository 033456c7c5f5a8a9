//! The decisions of Highwater, separate from all code that acts on them.
//!
//! Each state machine here takes events (and, where necessary, the time) and returns its decisions as plain
//! data: records for the metadata log, or the effects of an event on a partition. This crate has no I/O, no
//! clock, no async and no randomness, so that every decision can be tested alone and replayed.
//!
//! - [`cluster_image`] the state that results from the metadata log; changes only by applying a record
//! - [`security_image`] its part about users and what they may do
//! - [`authorizer`] the rules, and whether they allow an operation
//! - [`quotas`] how much users, clients, addresses and topics may use
//! - [`controller`] commands in, records and a reply out
//! - [`active_controller`] what the controller decides unasked: sessions, fencing, healing, balancing
//! - [`partition_change`] the rules of in-sync replicas, eligible replicas and elections
//! - [`log_comparison`] which of several eligible replicas is complete, if one disk may be wrong
//! - [`broker_registry`] the sessions of brokers, and their last heartbeats
//! - [`broker_settings`] the values of each broker, for the settings that brokers compare
//! - [`placement`] chooses the brokers for new partitions
//! - [`reassignment`] moves of replicas: their targets and their progress
//! - [`throttles`] how fast the replicas that moves add may be copied
//! - [`healing`] rebuilds replicas of lost or drained nodes on other nodes
//! - [`balance`] gives every node its share of replicas, leaders and bytes
//! - [`disk_relief`] moves replicas off disks that are filling
//! - [`safe_mode`] holds back moves until the state of the brokers has settled
//! - [`node_loads`] the load of each node, as far as the controller knows it
//! - [`quorum_members`] the learners and voters of the metadata log
//! - [`image_changes`] what a broker has to do when the image changes
//! - [`partition_health`] counts of partitions by state, for operators
//! - [`catch_up`] whether a broker has its replicas and its vote, so that another one may stop
//! - [`backlog`] what a replica that is not in sync lacks, and how fast it may fetch that
//! - [`partition_leader`] the leader's view of a partition: ends, high watermark, in-sync replicas
//! - [`partition_follower`] the follower's view: where its log diverges from the leader's
//! - [`locality`] whether a consumer is in the rack of a broker, and which brokers are in its rack
//! - [`lease`] until when a broker may answer clients
//! - [`witness`] when a broker vouches for another one, and when it gives it up
//! - [`health`] which links and disks work, and what a broker does that is half alive
//! - [`timers`] how long the rules of liveness wait, and why
//! - [`moment`] time, as an input
//! - [`cluster_time`] the time by which brokers stamp and expire, whatever one wall clock says
//! - [`mutant`] rules that tests can break on purpose
//!
//! This crate is internal, and can change in any release.
#![forbid(unsafe_code)]

pub mod active_controller;
pub mod authorizer;
pub mod backlog;
pub mod balance;
mod balance_board;
pub mod broker_registry;
pub mod broker_settings;
pub mod catch_up;
pub mod cluster_image;
pub mod cluster_time;
pub mod controller;
pub mod disk_relief;
mod drain;
mod failure_domains;
pub mod healing;
pub mod health;
pub mod identities;
pub mod image_changes;
mod leader_spread;
pub mod lease;
pub mod locality;
pub mod log_comparison;
pub mod moment;
pub mod mutant;
pub mod node_loads;
mod outage;
pub mod partition_change;
pub mod partition_follower;
pub mod partition_health;
pub mod partition_leader;
pub mod placement;
pub mod quorum_members;
pub mod quotas;
pub mod reassignment;
mod replica_sizes;
pub mod safe_mode;
pub mod security_image;
mod surplus;
pub mod throttles;
pub mod timers;
pub mod witness;
