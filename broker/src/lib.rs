//! The broker of Highwater: sockets, tasks, time, and the admin endpoint, around the replicas
//! of `highwater-replica`, the decisions of `highwater-cluster`, the coordinators of `highwater-coordinator` and the
//! metadata log of `highwater-quorum`.
//!
//! The API of this crate is the broker for tests: [`EmbeddedBroker`] and [`EmbeddedCluster`]. What the documentation hides is for
//! Highwater's own tools and tests, and can change in any release.
//!
//! The modules are layers. Each imports only from those above it in this table.
//!
//! | layer | has |
//! |---|---|
//! | `resources` | the clock, threads, and the limits of memory, disk and callers |
//! | `telemetry` | metrics, the load of the last hour, the last log lines |
//! | `auth` | certificates, passwords, the identity provider, the audit log |
//! | `cluster` | this node's identity, lease and peer leases, the metadata, connections to other brokers |
//! | `controller` | the active controller, and the client for requests to it |
//! | `shared` | `Shared`, the state that all tasks hold. The types in it do not import it |
//! | `access` | authorization: a rule for each API |
//! | `service` | what clients ask for, in any protocol: produce, fetch, calls to coordinators and the controller, the schema registry |
//! | `api` | a handler for each API of Highwater's own protocol; logins |
//! | `kafka` | Kafka's protocol, which calls the service or is translated for these handlers |
//! | `net` | listeners, network threads, connections |
//! | `replication` | follower fetches and ISR proposals |
//! | `tasks` | background work: coordinators, retention, compaction, scrubbing |
//! | `membership` | forming or joining a cluster, registration, heartbeats, pings, recovery of a lost quorum |
//! | `admin` | the HTTP listeners: the admin endpoint, the schema registry, producers |
//! | `server` | start and shutdown; embedded brokers |
#![forbid(unsafe_code)]

mod access;
mod admin;
mod api;
mod auth;
mod cluster;
mod controller;
mod kafka;
mod membership;
mod net;
mod replication;
mod resources;
mod server;
mod service;
mod shared;
mod tasks;
mod telemetry;

pub use server::embedded::{EmbeddedBroker, EmbeddedError};
pub use server::embedded_builder::EmbeddedBuilder;
pub use server::embedded_cluster::EmbeddedCluster;
pub use server::{ShutdownError, StartError};

#[doc(hidden)]
pub use {
    auth::certificates::{CertificateError, EXPIRY_WARNING_DAYS, load_certificates},
    cluster::identity::IdentityError,
    highwater_quorum::RAFT_TOPIC,
    highwater_replica::panics::abort_on_panic,
    highwater_transport::free_loopback_addresses,
    membership::formation::FormationError,
    membership::recovery::{LostQuorum, QuorumRecoveryError},
    membership::rejoin::{RejoinError, Rejoined, rejoin_quorum},
    membership::voter_wait::{VoterWait, VoterWaitError},
    resources::allocator::fit_allocator,
    resources::machine::schema_memory_bytes,
    server::opening::check_security_mode,
    server::{Broker, RunningBroker, check_store},
    shared::readiness::StartProgress,
    telemetry::log_level::allow_log_level_changes,
    telemetry::recent_log::RecentLog,
};
