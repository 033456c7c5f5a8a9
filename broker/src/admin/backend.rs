//! Implements the admin endpoint's view of the broker.

mod callers;
mod cluster;
pub(super) mod groups;
mod transactions;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use highwater_cluster::controller::catch_up::check_caught_up;
use highwater_cluster::metadata::image::TopicImage;
use highwater_config::{BrokerConfig, SecurityMode};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{PartitionId, Timestamp};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::masked::Masked;
use highwater_protocol::messages::{
    self as wire, BalanceResponse, ConfigEntry, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeQuorumResponse,
};
use highwater_protocol::views::{GroupView, TransactionView};
use highwater_replica::api_error::ApiError;
use highwater_replica::partition::Partition;
use highwater_replica::partitions::Hosted;
use tokio::runtime::Handle;
use tracing::warn;

use crate::admin::{
    AdminBackend, AdminError, BackendFuture, ClusterView, CreatedTopic, GroupReset, GroupsView,
    HangingAbort, HangingView, LimitsView, LogView, NewTopic, PartitionView, ReadinessView,
    RecoveryView, ResetView, Status, TopicSummary, TopicView, TransactionsView, Visit, Visitor,
};
use crate::api::configs::config_description;
use crate::api::inspection::SCRAPE_TIME_LIMIT;
use crate::api::inspection::scrape::scrape;
use crate::api::knows_leaders;
use crate::auth::caller::Origin;
use crate::cluster::lease::Loss;
use crate::service::cluster_client::ClusterClient;
use crate::service::controller::{Requester, pass_on_for};
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::membership::Membership;
use crate::shared::readiness::{Phase, Readiness};
use crate::shared::replicas::Replicas;
use crate::telemetry::metrics::Metrics;

/// Answers the admin endpoint, also before the broker serves clients.
#[derive(Debug)]
pub(crate) struct Backend {
    readiness: Arc<Readiness>,
    pub(super) metrics: Arc<Metrics>,
    /// Weak, because the admin endpoint stops last and must not keep the data directory locked.
    shared: OnceLock<Weak<Shared>>,
    client: OnceLock<ClusterClient>,
    mode: SecurityMode,
    console: Option<String>,
    /// The digest of `admin.token`.
    local_token: OnceLock<Masked>,
}

impl Backend {
    pub(crate) fn new(
        readiness: Arc<Readiness>,
        metrics: Arc<Metrics>,
        config: &BrokerConfig,
    ) -> Self {
        Self {
            readiness,
            metrics,
            shared: OnceLock::new(),
            client: OnceLock::new(),
            mode: config.security_mode(),
            console: config.console.listen.clone(),
            local_token: OnceLock::new(),
        }
    }

    /// Connects the backend to a broker that has opened its data directory. Its requests to brokers run on the runtime of
    /// the caller.
    pub(crate) fn attach(&self, shared: &Arc<Shared>) {
        // Not earlier: only the process with the lock of the data directory may replace the file.
        if self.mode != SecurityMode::Off && shared.config.admin.listen.is_some() {
            match callers::write_local_token(&shared.config.data_dir) {
                Ok(digest) => drop(self.local_token.set(digest)),
                // A full disk is no reason not to start.
                Err(error) => warn!(%error, "cannot write admin.token"),
            }
        }
        let client = ClusterClient::new(shared, &Handle::current());
        let _ = self.client.set(client);
        // Called only once, because every broker has its own backend.
        let _ = self.shared.set(Arc::downgrade(shared));
    }

    pub(super) fn shared(&self) -> Option<Arc<Shared>> {
        self.shared.get().and_then(Weak::upgrade)
    }

    /// The state of the broker, for a request that cannot do without it.
    fn attached(&self) -> Result<Arc<Shared>, AdminError> {
        self.shared().ok_or_else(not_yet)
    }

    /// For requests to the brokers of the cluster.
    fn client(&self) -> Result<ClusterClient, AdminError> {
        self.client.get().cloned().ok_or_else(not_yet)
    }

    /// The cluster's time, as this broker stamps it.
    fn stamp(&self) -> Result<Timestamp, AdminError> {
        Ok(self.attached()?.clock.stamp())
    }
}

impl AdminBackend for Backend {
    fn security_mode(&self) -> SecurityMode {
        self.mode
    }

    fn identify(&self, visitor: &Visitor, token: Option<&str>) -> Result<Visit, AdminError> {
        let Some(shared) = self.shared() else {
            return Ok(Visit::default());
        };
        let caller = match token.filter(|_| self.mode != SecurityMode::Off) {
            Some(token) => callers::bearer(&shared, self.local_token.get(), visitor, token)?,
            None => {
                let caller = &visitor.caller;
                let checked = caller.check_not_deleted(&shared.cluster.quorum.applied().image);
                checked
                    .map_err(|why| AdminError::of_broker(ErrorCode::AuthenticationFailed, why))?;
                shared
                    .security
                    .audit
                    .login_by_certificate(caller, visitor.remote);
                Arc::clone(caller)
            }
        };
        Ok(Visit::new(shared, caller, visitor.remote))
    }

    fn readiness(&self) -> ReadinessView {
        let shared = self.shared();
        let offline = shared
            .as_ref()
            .map(|of| of.replicas.partitions.offline_count());
        let mut view = ReadinessView {
            status: Status::Starting,
            waits_for: None,
            recovery: None,
            partitions_offline: offline.unwrap_or(0),
            disk_is_low: shared
                .as_ref()
                .is_some_and(|shared| shared.replicas.is_disk_low()),
        };
        match self.readiness.phase() {
            Phase::Starting => {}
            Phase::Joining { waits_for } => {
                view.status = Status::Joining;
                view.waits_for = Some(waits_for);
            }
            Phase::Recovering {
                partitions_done,
                partitions_total,
            } => {
                view.status = Status::Recovering;
                view.recovery = Some(RecoveryView {
                    partitions_done,
                    partitions_total,
                });
            }
            Phase::Serving => {
                view.waits_for = shared
                    .and_then(|shared| kept_from_serving(&shared.cluster, &shared.membership));
                view.status = match view.waits_for {
                    None => Status::Serving,
                    Some(_) => Status::Fenced,
                };
            }
            Phase::Stopping => view.status = Status::Stopping,
        }
        if let Some(waits_for) = &mut view.waits_for
            && let Some(strangers) = self
                .shared()
                .and_then(|of| of.cluster.addresses.strangers())
            && !waits_for.contains(&strangers)
        {
            *waits_for = format!("{waits_for}; {strangers}");
        }
        // Whatever else the broker waits for, it cannot get there without an operator.
        if view.waits_for.is_some()
            && let Some(divergence) = self
                .shared()
                .and_then(|shared| shared.cluster.quorum.divergence())
        {
            view.waits_for = Some(divergence);
        }
        view
    }

    fn behind(&self) -> Option<String> {
        let shared = self.shared()?;
        let (image, (voters, _)) = (
            shared.cluster.metadata.image(),
            shared.cluster.quorum.members(),
        );
        let wanted = shared.replicas.agreed().config.cluster.voters;
        let checked = check_caught_up(&image, shared.cluster.node_id, &voters, wanted);
        checked.err().map(|behind| behind.to_string())
    }

    fn console(&self) -> Option<&str> {
        self.console.as_deref()
    }

    fn limits(&self) -> Option<LimitsView> {
        let shared = self.shared()?;
        let limits = &shared.resources.limits;
        Some(LimitsView {
            file_descriptors: limits.machine.descriptors,
            memory_bytes: limits.machine.memory_bytes,
            disk_free_bytes: shared.replicas.disk.free_bytes(),
            disk_total_bytes: shared.replicas.disk.total_bytes(),
            connections: shared.resources.connections.load(Ordering::Acquire) as u64,
            connections_max: limits.connections_max as u64,
            connections_per_ip_max: limits.connections_per_ip_max as u64,
            in_flight_bytes: shared.resources.budgets.clients.used_bytes(),
            in_flight_bytes_max: limits.in_flight_bytes_max,
        })
    }

    fn prepare_metrics(&self) -> BackendFuture<()> {
        let shared = self.shared();
        Box::pin(async move {
            if let Some(shared) = shared {
                shared.coordinators.ask_for_lags(SCRAPE_TIME_LIMIT).await;
            }
            Ok(())
        })
    }

    fn metrics(&self) -> String {
        let scraped = self.shared().map(|shared| scrape(&shared));
        self.metrics.render(scraped.unwrap_or_default())
    }

    fn cluster(&self) -> BackendFuture<ClusterView> {
        let shared = self.attached();
        Box::pin(async move { cluster::cluster(shared?).await })
    }

    fn quorum(&self) -> BackendFuture<DescribeQuorumResponse> {
        let shared = self.attached();
        Box::pin(async move { cluster::quorum(shared?).await })
    }

    fn moves(&self) -> BackendFuture<BalanceResponse> {
        let shared = self.attached();
        Box::pin(async move { cluster::moves(shared?).await })
    }

    fn topics(&self) -> Vec<TopicSummary> {
        let Some(shared) = self.shared() else {
            return Vec::new();
        };
        let image = shared.cluster.metadata.image();
        let topics = image.topics();
        let topics = topics.filter(|topic| !is_internal(topic.name.as_str()));
        let summaries = topics.map(|topic| TopicSummary {
            name: topic.name.as_str().to_owned(),
            id: topic.id,
            partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
            replicas: topic.replication_factor().into(),
            size_bytes: hosted(&shared.replicas, topic)
                .filter_map(|hosted| match hosted {
                    Some(Hosted::Online(partition)) => Some(partition.log().size_bytes()),
                    Some(Hosted::Offline(_) | Hosted::Waiting(_)) | None => None,
                })
                .sum(),
        });
        summaries.collect()
    }

    fn topic(&self, name: &str) -> Option<TopicView> {
        let shared = self.shared()?;
        let image = shared.cluster.metadata.image();
        let topic = image.topic(name)?;
        let partitions = hosted(&shared.replicas, topic)
            .zip(&topic.partitions)
            .zip(0u32..);
        let partitions = partitions.map(|((hosted, image), index)| {
            let (offline, log) = match hosted {
                Some(Hosted::Online(partition)) => {
                    (partition.offline_reason(), Some(log_view(&partition)))
                }
                Some(Hosted::Offline(reason) | Hosted::Waiting(reason)) => {
                    (Some(reason.to_string()), None)
                }
                None if image.replicas.contains(&shared.cluster.node_id) => {
                    (Some("its directory is missing".to_owned()), None)
                }
                None => (None, None),
            };
            PartitionView {
                partition: PartitionId::new(index),
                leader: image.leader,
                leader_epoch: image.leader_epoch,
                partition_epoch: image.partition_epoch,
                replicas: image.replicas.clone(),
                isr: image.isr.clone(),
                elr: image.elr.clone(),
                adding: image.adding.clone(),
                removing: image.removing.clone(),
                recovering: image.recovering,
                offline,
                log,
            }
        });
        let configs = shared.replicas.topic_settings().describe_topic(topic);
        Some(TopicView {
            name: topic.name.as_str().to_owned(),
            id: topic.id,
            replicas: topic.replication_factor().into(),
            partitions: partitions.collect(),
            configs: configs.into_iter().map(config_description).collect(),
        })
    }

    fn create_topic(&self, origin: Origin, topic: NewTopic) -> BackendFuture<CreatedTopic> {
        let shared = self.attached();
        Box::pin(async move {
            let shared = shared?;
            let Ok(replicas) = topic.replicas.map(u16::try_from).transpose() else {
                let code = ErrorCode::InvalidReplicationFactor;
                return Err(AdminError::of_broker(code, "replicas is out of range"));
            };
            let configs = topic.configs.into_iter();
            let configs = configs.map(|(key, value)| ConfigEntry { key, value });
            let requested = wire::NewTopic {
                name: topic.name,
                partitions: topic.partitions,
                replicas,
                configs: configs.collect(),
                assigned: Vec::new(),
            };
            let request = CreateTopicsRequest {
                topics: vec![requested],
                validate_only: topic.validate_only,
            };
            let response = pass_on_for(shared, request, Requester::Client, origin).await;
            let created = one(response.map_err(topic_error)?.topics)?;
            check(created.error, created.message).map_err(topic_error)?;
            Ok(CreatedTopic {
                name: created.name,
                id: created.topic_id,
                partitions: created.partitions,
                replicas: created.replicas.into(),
            })
        })
    }

    fn delete_topic(&self, origin: Origin, name: String) -> BackendFuture<()> {
        let shared = self.attached();
        Box::pin(async move {
            let request = DeleteTopicsRequest {
                topics: vec![name],
                ids: Vec::new(),
            };
            let response = pass_on_for(shared?, request, Requester::Client, origin).await;
            let deleted = one(response.map_err(topic_error)?.topics)?;
            check(deleted.error, deleted.message).map_err(topic_error)
        })
    }

    fn set_replicas(
        &self,
        origin: Origin,
        request: wire::SetReplicasRequest,
    ) -> BackendFuture<wire::SetReplicasResponse> {
        let shared = self.attached();
        Box::pin(async move {
            let set = pass_on_for(shared?, request, Requester::Client, origin).await;
            let set = set.map_err(|error| AdminError::of_broker(error.code, error.message))?;
            check(set.error, set.message.clone())?;
            Ok(set)
        })
    }

    fn client_for(&self, origin: Origin) -> Result<ClusterClient, AdminError> {
        let shared = self.attached()?;
        Ok(self
            .client()?
            .on_behalf_of(&shared.coordinators, &shared.security, origin)?)
    }

    fn groups(&self) -> BackendFuture<GroupsView> {
        let client = self.client();
        Box::pin(async move { Ok(groups::list(&client?).await?) })
    }

    fn group(&self, name: String) -> BackendFuture<GroupView> {
        let client = self.client();
        Box::pin(async move { Ok(groups::describe(&client?, &name).await?) })
    }

    fn reset_group(
        &self,
        origin: Origin,
        name: String,
        reset: GroupReset,
    ) -> BackendFuture<ResetView> {
        let client = self.client_for(origin);
        Box::pin(async move { Ok(groups::reset(&client?, &name, &reset).await?) })
    }

    fn delete_group(&self, origin: Origin, name: String) -> BackendFuture<()> {
        let client = self.client_for(origin);
        Box::pin(async move { Ok(groups::delete(&client?, &name).await?) })
    }

    fn transactions(&self, older_ms: u64) -> BackendFuture<TransactionsView> {
        let (client, now) = (self.client(), self.stamp());
        Box::pin(async move { Ok(transactions::list(&client?, older_ms, now?).await?) })
    }

    fn transaction(&self, id: String) -> BackendFuture<TransactionView> {
        let (client, now) = (self.client(), self.stamp());
        Box::pin(async move { Ok(transactions::describe(&client?, &id, now?).await?) })
    }

    fn abort_transaction(&self, origin: Origin, id: String) -> BackendFuture<()> {
        let client = self.client_for(origin);
        Box::pin(async move { Ok(transactions::abort(&client?, &id).await?) })
    }

    fn hanging_transactions(&self) -> BackendFuture<HangingView> {
        let client = self.client();
        Box::pin(async move { Ok(transactions::hanging(&client?).await?) })
    }

    fn abort_hanging_transaction(&self, origin: Origin, abort: HangingAbort) -> BackendFuture<()> {
        let client = self.client_for(origin);
        Box::pin(async move { Ok(transactions::abort_hanging(&client?, &abort).await?) })
    }
}

/// Turns the error code of a result into an [`ApiError`].
fn check(code: ErrorCode, message: Option<String>) -> Result<(), ApiError> {
    match code {
        ErrorCode::None => Ok(()),
        code => Err(ApiError::new(code, message.unwrap_or_default())),
    }
}

/// The only result of a request about one group or transactional id.
fn only<T>(results: Vec<T>) -> Result<T, ApiError> {
    let result = results.into_iter().next();
    result.ok_or_else(|| ApiError::new(ErrorCode::Internal, "the response is empty"))
}

/// The reason why a started broker must not answer clients, if there is one. A short lapse of the lease is none: a load
/// balancer would remove the broker for longer.
fn kept_from_serving(cluster: &Cluster, membership: &Membership) -> Option<String> {
    if membership.heartbeats.has_ended() {
        return Some("the cluster no longer accepts this broker; see the broker's log".to_owned());
    }
    let Some(loss) = cluster.lease.loss() else {
        // Its ports for applications are closed then.
        return (!knows_leaders(cluster)).then(|| "its metadata is outdated".to_owned());
    };
    let image = cluster.metadata.image();
    let reason = match image.broker(cluster.node_id) {
        Some(own) if !own.fenced => match loss {
            Loss::Session => {
                "its lease has expired, because the controller does not respond to heartbeats"
            }
            Loss::CutOff => {
                "its lease has expired, because neither the controller nor another broker responds"
            }
        },
        _ => "the controller has fenced it, and will unfence it when it has caught up",
    };
    Some(match cluster.quorum.awaited_voter() {
        Some(awaited) => format!("{reason}; {awaited}"),
        None => reason.to_owned(),
    })
}

fn not_yet() -> AdminError {
    let message = "the broker does not serve clients yet; try again";
    AdminError::of_broker(ErrorCode::Busy, message)
}

/// The only result of a request about one topic.
fn one<T>(results: Vec<T>) -> Result<T, AdminError> {
    results.into_iter().next().ok_or_else(|| {
        AdminError::of_broker(ErrorCode::Internal, "the controller's response is empty")
    })
}

fn topic_error(ApiError { code, message }: ApiError) -> AdminError {
    let made = AdminError::of_broker(code, message);
    match code {
        ErrorCode::InvalidReplicationFactor => made.hint("omit `replicas`, or start more brokers"),
        _ => made,
    }
}

fn hosted<'a>(
    replicas: &'a Replicas,
    topic: &'a TopicImage,
) -> impl Iterator<Item = Option<Hosted>> + 'a {
    (0u32..)
        .take(topic.partitions.len())
        .map(|index| replicas.partitions.get((topic.id, PartitionId::new(index))))
}

fn log_view(partition: &Partition) -> LogView {
    let log = partition.log();
    LogView {
        log_start: partition.log_start(),
        high_watermark: partition.high_watermark(),
        log_end: log.end(),
        durable_end: log.durable_end(),
        size_bytes: log.size_bytes(),
        segments: log.segment_count() as u64,
    }
}
