//! The broker of Highwater: sockets, tasks, time, and the admin endpoint, around the replicas
//! of `highwater-replica` and the decisions of `highwater-coordination`.
//!
//! - `server`: start and shutdown; `opening`: the data directory at the start; `embedded`,
//!   `embedded_cluster`, `loopback`: brokers for tests
//! - `formation`: the first start; `succession`: joining the quorum that replaced a lost one;
//!   `joining`, `cluster_tasks`: becoming a member of the cluster; `life`: registration and
//!   heartbeats; `lease`: the permission to serve that heartbeats renew
//! - `listener` → `network_thread` → `connection` → `api`: the path of a request
//! - `access`: what a caller may do; `audit`: the log of logins, refusals and changes;
//!   `quotas`: how much callers have used
//! - `producer_ids`: ids of idempotent producers
//! - `replication`, `replica_fetcher`, `isr_proposer`: following leaders, and the ISR
//! - `quorum`: the metadata log, with Raft; `controller`: decisions while this broker leads the
//!   quorum; `controller_client`: requests to the controller; `metadata`: the metadata that
//!   requests see
//! - `coordinators`: the coordinators of consumer groups and transactions on this broker; `markers`: writes the ends of
//!   transactions
//! - `peers`, `addresses`: connections to other brokers
//! - `certificates`: what TLS presents and trusts; `handshake`: TLS for accepted connections
//! - `slots`: limits of connections; `admission`: memory limits; `housekeeping`: periodic work;
//!   `scrubber`: search for damage; `compactor`: key compaction; `clock`: the only clock
//! - `load`: the last hour of rates and latencies; `recent_log`: the last log lines
//! - `admin`: the HTTP endpoint; `metrics`: its metrics; `mutant`: rules that tests break on
//!   purpose
//!
//! Start a broker with `Broker::start`, or in a test with `EmbeddedBroker::start`.
#![forbid(unsafe_code)]

mod access;
mod addresses;
mod admin;
mod admin_backend;
mod admission;
mod api;
mod audit;
mod caller;
mod certificates;
mod clock;
mod cluster_client;
mod cluster_tasks;
mod compactor;
mod connection;
mod controller;
mod controller_client;
mod coordinators;
mod death_report;
mod disk_space;
mod embedded;
mod embedded_cluster;
mod foreign;
mod formation;
mod forwarding;
mod group_watch;
mod handshake;
mod housekeeping;
mod identity;
mod isr_proposer;
mod joining;
mod kafka;
mod lease;
mod life;
mod listener;
mod load;
mod login;
mod loopback;
mod machine;
mod markers;
mod metadata;
mod metrics;
pub mod mutant;
mod network_thread;
mod opening;
mod pace;
mod peers;
mod producer_ids;
mod quorum;
mod quotas;
mod readiness;
mod recent_log;
mod replica_fetcher;
mod replication;
mod scrubber;
mod server;
mod shared;
mod slots;
mod succession;
#[cfg(test)]
mod tls_tests;

pub use certificates::{CertificateError, EXPIRY_WARNING_DAYS, load_certificates};
pub use embedded::{EmbeddedBroker, EmbeddedError};
pub use embedded_cluster::EmbeddedCluster;
pub use formation::FormationError;
pub use highwater_replica::panics::abort_on_panic;
pub use identity::IdentityError;
pub use loopback::free_loopback_addresses;
pub use quorum::{LostQuorum, QuorumRecoveryError, RAFT_TOPIC};
pub use readiness::StartProgress;
pub use recent_log::RecentLog;
pub use server::{Broker, RunningBroker, ShutdownError, StartError};
