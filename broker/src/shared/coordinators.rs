//! The coordinators on this broker. `tasks/coordinators.rs` loads them and keeps their time; requests come through
//! `api/coordinated.rs`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_config::{CoordinatorConfig, SecurityMode};
use highwater_coordinator::groups::{GroupSettings, Groups};
use highwater_coordinator::queues::host::LedQueues;
use highwater_coordinator::schemas::Schemas;
use highwater_coordinator::shard::host::MayAppend;
use highwater_coordinator::shard::host::shards::Shards;
use highwater_coordinator::transactions::markers::fence::Arrivals;
use highwater_coordinator::transactions::{Settings as TransactionSettings, Transactions};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::internal_topics::InternalTopic;
use highwater_protocol::messages::CoordinatorKind;
use highwater_replica::api_error::ApiError;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::demanded_schemas::DemandedSchemas;
use super::registry::Registry;
use super::share_sessions::ShareSessions;
use crate::cluster::peers::Peers;
use crate::controller::millis;
use crate::resources::disk_space::{DiskSpace, Writers};
use crate::resources::machine::Limits;
use crate::telemetry::lag::LatestLags;

/// All coordinators of this broker.
#[derive(Debug)]
pub(crate) struct Coordinators {
    groups: Arc<Shards<Groups>>,
    transactions: Arc<Shards<Transactions>>,
    schemas: Arc<Shards<Schemas>>,
    /// The queues of the partitions that this broker leads.
    pub(crate) queues: LedQueues,
    /// Share sessions of Kafka's clients.
    pub(crate) share_sessions: ShareSessions,
    pub(crate) registry: Registry,
    pub(crate) demanded_schemas: DemandedSchemas,
    pub(crate) lags: LatestLags,
    /// The newest requests for markers that have arrived from the coordinators of all brokers.
    pub(crate) arrivals: Arrivals,
    /// Number of requests so far, and the signal of each that ends a rest.
    requests: AtomicU64,
    requested: Notify,
    /// Connections to the coordinators and partition leaders on other brokers.
    peers: OnceLock<Arc<Peers>>,
}

impl Coordinators {
    pub(crate) fn new(
        config: &CoordinatorConfig,
        mode: SecurityMode,
        limits: &Limits,
        disk: &Arc<DiskSpace>,
    ) -> Self {
        let (memory, disk) = (&limits.memory, Arc::clone(disk));
        // Their logs are compacted, so they may use the space that followers may use.
        let may_append: MayAppend = Arc::new(move || disk.writers() >= Writers::Followers);
        let groups = GroupSettings {
            offsets_retention_ms: millis(config.offsets_retention),
            assignment_interval_ms: millis(config.assignment_interval),
            bytes_max: memory.group_bytes,
            raised_bytes_max: memory.raised_group_bytes,
            enforces_permissions: mode == SecurityMode::On,
        };
        let transactions = TransactionSettings {
            timeout_ms_max: u32::try_from(millis(config.transaction_timeout_max))
                .unwrap_or(u32::MAX),
            expiration_ms: i64::try_from(millis(config.transactional_id_expiration))
                .unwrap_or(i64::MAX),
            ids_max: memory.transactional_ids_max,
            ..TransactionSettings::default()
        };
        let groups = Shards::new(CoordinatorKind::Group, groups, Arc::clone(&may_append));
        let schemas = Shards::new(
            InternalTopic::Schemas,
            memory.registry_bytes,
            Arc::clone(&may_append),
        );
        let transactions = Shards::new(CoordinatorKind::Transaction, transactions, may_append);
        Self {
            groups: Arc::new(groups),
            transactions: Arc::new(transactions),
            queues: LedQueues::default(),
            share_sessions: ShareSessions::new(limits.in_flight_bytes_max),
            schemas: Arc::new(schemas),
            registry: Registry::new(),
            demanded_schemas: DemandedSchemas::new(memory),
            lags: LatestLags::new(),
            arrivals: Arrivals::default(),
            requests: AtomicU64::new(0),
            requested: Notify::new(),
            peers: OnceLock::new(),
        }
    }

    /// Must precede every scrape, because lags are measured only on demand. See [`LatestLags::ask`].
    pub(crate) async fn ask_for_lags(&self, time_limit: Duration) {
        // A broker that is starting has no shards, and no task that would measure.
        let has_shards = !self.groups.all().is_empty();
        let time_limit = if has_shards {
            time_limit
        } else {
            Duration::ZERO
        };
        self.lags.ask(time_limit).await;
    }

    /// The coordinators of consumer groups.
    pub(crate) fn groups(&self) -> &Arc<Shards<Groups>> {
        &self.groups
    }

    /// The coordinators of transactions.
    pub(crate) fn transactions(&self) -> &Arc<Shards<Transactions>> {
        &self.transactions
    }

    /// The coordinator of the schema registry.
    pub(crate) fn schemas(&self) -> &Arc<Shards<Schemas>> {
        &self.schemas
    }

    /// Counts a request, and ends the rest of the coordinators' tasks.
    pub(crate) fn note_request(&self) {
        self.requests.fetch_add(1, Ordering::SeqCst);
        self.requested.notify_waiters();
    }

    /// The number of requests so far, and the signal of the next one.
    pub(crate) fn watch_requests(&self) -> (u64, Notified<'_>) {
        // Before the count is read, so that no request is missed.
        let requested = self.requested.notified();
        (self.requests.load(Ordering::SeqCst), requested)
    }

    pub(crate) fn set_peers(&self, peers: Arc<Peers>) {
        self.peers.get_or_init(|| peers);
    }

    /// Connections to the other brokers, for messages about transactions.
    ///
    /// # Errors
    /// `Busy` while the broker starts.
    pub(crate) fn peers(&self) -> Result<&Arc<Peers>, ApiError> {
        self.peers.get().ok_or_else(|| ApiError {
            code: ErrorCode::Busy,
            message: "the broker is starting".to_owned(),
        })
    }
}
