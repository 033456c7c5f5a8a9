//! The parts of a running broker, which all of its tasks share.
//!
//! The code that begins a request or a task holds all of them. A function that uses only one or two takes those, unless it hands
//! them on. No part imports [`Shared`].

pub(crate) mod cluster;
pub(crate) mod consumer_sessions;
pub(crate) mod coordinators;
pub(crate) mod demanded_schemas;
pub(crate) mod draining;
pub(crate) mod heartbeats;
pub(crate) mod membership;
pub(crate) mod readiness;
pub(crate) mod registry;
pub(crate) mod replicas;
pub(crate) mod security;
pub(crate) mod share_sessions;
pub(crate) mod tier;
pub(crate) mod topic_ref;
pub(crate) mod used_queues;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use highwater_config::{BrokerConfig, Origins};

use self::cluster::Cluster;
use self::coordinators::Coordinators;
use self::membership::Membership;
use self::readiness::Readiness;
use self::replicas::Replicas;
use self::security::Security;
use crate::resources::admission::Budgets;
use crate::resources::clock::Clock;
use crate::resources::machine::Limits;
use crate::resources::quotas::Accounts;
use crate::resources::spawn::WorkerPools;
use crate::telemetry::foreign::ForeignPeers;
use crate::telemetry::load::Load;
use crate::telemetry::metrics::Metrics;

/// The parts of a running broker.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: BrokerConfig,
    /// The sources of the settings.
    pub(crate) origins: Origins,
    pub(crate) clock: Arc<Clock>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) readiness: Arc<Readiness>,
    /// Cancelled when shutdown begins: long polls return, and connections complete their requests and close.
    pub(crate) draining: draining::Draining,
    pub(crate) cluster: Cluster,
    pub(crate) membership: Membership,
    pub(crate) replicas: Replicas,
    pub(crate) coordinators: Coordinators,
    pub(crate) security: Security,
    pub(crate) resources: Resources,
    pub(crate) telemetry: Telemetry,
}

/// What the requests of all connections may use, and what they use.
#[derive(Debug)]
pub(crate) struct Resources {
    /// The configured limits, reduced to what the machine supports.
    pub(crate) limits: Limits,
    pub(crate) budgets: Budgets,
    pub(crate) accounts: Accounts,
    pub(crate) connections: AtomicUsize,
    pub(crate) worker_pools: WorkerPools,
}

/// What the broker observes beside its metrics.
#[derive(Debug)]
pub(crate) struct Telemetry {
    pub(crate) load: Arc<Load>,
    pub(crate) foreign: ForeignPeers,
    /// Allows one scan of the replicas at a time, for load reports and diagnostics.
    pub(crate) inspection_lock: Arc<tokio::sync::Mutex<()>>,
}
