//! The broker's settings, typed.

use std::path::PathBuf;
use std::time::Duration;

use highwater_protocol::ids::NodeId;
use highwater_protocol::schema_record::Level;

use crate::audit::AuditConfig;
use crate::console::ConsoleConfig;
use crate::error::{ConfigErrors, Fault};
use crate::login::LoginConfig;
use crate::origin::Origin;
use crate::relations::FRAME_OVERHEAD_BYTES;
use crate::security::{SecurityConfig, TlsConfig};
use crate::table::{SETTINGS, Section, find};
use crate::tier::TierConfig;
use crate::topic::TopicConfig;

/// Everything a broker can be told. [`BrokerConfig::default`] holds the documented defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerConfig {
    /// `node.id`; `None`: the one kept in the data directory, chosen at the first start.
    pub node_id: Option<NodeId>,
    /// `cluster.seeds`: addresses of brokers of the cluster to join.
    pub seeds: Vec<String>,
    /// `rack`: where this broker stands.
    pub rack: Option<String>,
    /// `cluster.*`
    pub cluster: ClusterConfig,
    /// `replica.*`, `replication.*`, `follower.reads`
    pub replication: ReplicationConfig,
    /// `heal.*`, `balance.*`, `leader.balance.interval`
    pub healing: HealingConfig,
    /// `data.dir`
    pub data_dir: PathBuf,
    /// `listen`: where clients connect, `host:port`.
    pub listen: String,
    /// `advertised.listen`: the address that clients are told; `None`: the one listened on.
    pub advertised_listen: Option<String>,
    /// `shutdown.timeout`: how long an orderly shutdown may take.
    pub shutdown_timeout: Duration,
    /// `oidc.*`, and the settings of `security.*` about logins
    pub login: LoginConfig,
    /// `admin.*`
    pub admin: AdminConfig,
    /// `http.*`
    pub http: HttpConfig,
    /// `console.*`
    pub console: ConsoleConfig,
    /// `schemas.*`
    pub schemas: SchemasConfig,
    /// `kafka.*`
    pub kafka: KafkaConfig,
    /// `security.*`
    pub security: SecurityConfig,
    /// `tls.*`, `broker.*`
    pub tls: TlsConfig,
    /// `audit.*`
    pub audit: AuditConfig,
    /// `log.*`
    pub log: LogConfig,
    /// `network.*`
    pub network: NetworkConfig,
    /// `storage.*`
    pub storage: StorageConfig,
    /// `compaction.*`
    pub compaction: CompactionConfig,
    /// `tier.*`
    pub tier: TierConfig,
    /// What topics are created with when their creator does not say.
    pub new_topics: NewTopicConfig,
    /// `delete.topic.enable`: whether a topic without its own value of `protected` can be deleted.
    pub deletes_topics: bool,
    /// Coordinators of consumer groups and of transactions.
    pub coordinators: CoordinatorConfig,
    /// Values of the topic settings where a topic has none of its own.
    pub topic_defaults: TopicConfig,
}

/// The admin HTTP endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminConfig {
    /// `admin.listen`; `None`: there is none.
    pub listen: Option<String>,
    /// `admin.hosts`: names besides its own under which it may be asked.
    pub hosts: Vec<String>,
    /// `admin.metrics.open`
    pub opens_metrics: Switch,
    /// `admin.connections.max`
    pub connections_max: usize,
    /// `admin.request.bytes.max`
    pub request_bytes_max: u64,
    /// `admin.request.timeout`
    pub request_timeout: Duration,
}

/// The listener for producers over HTTP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpConfig {
    /// `http.listen`; `None`: there is none.
    pub listen: Option<String>,
    /// `http.request.bytes.max`
    pub request_bytes_max: u64,
}

/// The schema registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SchemasConfig {
    /// `schemas.listen`; `None`: it is not served over HTTP.
    pub listen: Option<String>,
    /// `schemas.compatibility`
    pub compatibility: Level,
}

/// The listeners for clients with Kafka's protocol. Each is written as `name://host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KafkaConfig {
    /// `kafka.listeners`; `None`: there are none.
    pub listeners: Option<Vec<String>>,
    /// `kafka.advertised.listeners`: the addresses that clients are told, where they differ.
    pub advertised: Vec<String>,
    /// `kafka.auto.create.topics`
    pub creates_topics: Switch,
}

impl KafkaConfig {
    /// Splits `name://host:port` into the name and the address.
    #[must_use]
    pub fn split(listener: &str) -> (&str, &str) {
        listener.split_once("://").unwrap_or(("", listener))
    }

    /// The address that is advertised for the listener with this name.
    pub(crate) fn advertised_for(&self, name: &str) -> Option<&str> {
        let mut advertised = self.advertised.iter().map(|told| Self::split(told));
        advertised.find_map(|(of, address)| (of == name).then_some(address))
    }

    /// For each listener, the address that is advertised, or else its own.
    pub(crate) fn told(&self) -> impl Iterator<Item = &str> {
        self.listeners.iter().flatten().map(|listener| {
            let (name, address) = Self::split(listener);
            self.advertised_for(name).unwrap_or(address)
        })
    }

    /// Whether the listeners are those of the default configuration.
    #[must_use]
    pub fn is_default(&self) -> bool {
        self.listeners == BrokerConfig::default().kafka.listeners
    }
}

/// What the broker writes to its own log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    /// `log.level`: a level, or a filter such as `info,highwater_storage=debug`.
    pub level: String,
    /// `log.format`
    pub format: LogFormat,
}

/// How a log line looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// Sockets, and the bounds on what clients may ask at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkConfig {
    /// `network.threads`; `None`: about one per core.
    pub threads: Option<usize>,
    /// `network.spin`
    pub spin: Switch,
    /// `network.accept.backlog`
    pub accept_backlog: u32,
    /// `network.frame.bytes.max`
    pub frame_bytes_max: u32,
    /// `network.in.flight.bytes.max`: of the whole broker; `None`: by the machine's memory.
    pub in_flight_bytes_max: Option<u64>,
    /// `network.connection.in.flight.bytes.max`
    pub connection_in_flight_bytes_max: u64,
    /// `network.connection.in.flight.requests.max`
    pub connection_in_flight_requests_max: u32,
    /// `network.connections.max`
    pub connections_max: usize,
    /// `network.connections.per.ip.max`
    pub connections_per_ip_max: usize,
    /// `network.idle.timeout`
    pub idle_timeout: Duration,
    /// `network.handshake.timeout`
    pub handshake_timeout: Duration,
}

impl NetworkConfig {
    /// The largest batch that fits into a frame, whatever else the frame has, in bytes.
    #[must_use]
    pub const fn batch_bytes_max(&self) -> u32 {
        self.frame_bytes_max.saturating_sub(FRAME_OVERHEAD_BYTES)
    }
}

/// The storage engine, as far as it is one for all topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageConfig {
    /// `storage.recovery.threads`; `None`: 32.
    pub recovery_threads: Option<usize>,
    /// `storage.flush.threads`
    pub flush_threads: usize,
    /// `storage.mapped.segments.max`
    pub mapped_segments_max: usize,
    /// `storage.prefault.ahead.bytes`
    pub prefault_ahead_bytes: u64,
    /// `storage.journal.bytes`; `None`: no journal.
    pub journal_bytes: Option<u64>,
    /// `storage.journal.linger.max`
    pub journal_linger_max: Duration,
    /// `storage.min.free.bytes`
    pub min_free_bytes: u64,
    /// `storage.checkpoint.interval`
    pub checkpoint_interval: Duration,
    /// `storage.scrub.interval`; `None`: never.
    pub scrub_interval: Option<Duration>,
    /// `storage.scrub.rate`, in bytes a second. `auto` is the largest value, which no disk reaches.
    pub scrub_rate: u64,
    /// `storage.retention.check.interval`
    pub retention_check_interval: Duration,
}

/// Key compaction, as far as it is one for all topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompactionConfig {
    /// `compaction.memory`
    pub memory_bytes: u64,
    /// `compaction.rate`, in bytes a second. `auto` is the largest value, which no disk reaches.
    pub rate: u64,
}

/// The metadata quorum and the sessions of brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// `cluster.voters`
    pub voters: usize,
    /// `cluster.heartbeat.interval`
    pub heartbeat_interval: Duration,
    /// `cluster.session.timeout`
    pub session_timeout: Duration,
    /// `cluster.election.timeout`
    pub election_timeout: Duration,
}

impl ClusterConfig {
    /// The failover timeout: how long no other broker must have heard from a broker before the controller fences it
    /// without waiting for the end of its session. It is a fifth of the session.
    ///
    /// `None` if only sessions count. A broker's lease is then not shortened to a sixth of the session, because that would be
    /// less than a second, two heartbeats or an election timeout.
    #[must_use]
    pub fn failover(&self) -> Option<Duration> {
        let lease_min = Duration::from_secs(1)
            .max(self.heartbeat_interval.saturating_mul(2))
            .max(self.election_timeout);
        (self.session_timeout / 6 >= lease_min).then(|| self.session_timeout / 5)
    }
}

/// Replication of partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationConfig {
    /// `replica.lag.time.max`
    pub lag_time_max: Duration,
    /// `replica.fetch.wait.max`
    pub fetch_wait_max: Duration,
    /// `replica.fetch.bytes.max`
    pub fetch_bytes_max: u32,
    /// `replication.catchup.rate`, in bytes a second; `None`: no limit.
    pub catchup_rate: Option<u64>,
    /// `follower.reads`
    pub follower_reads: bool,
}

/// What the cluster repairs and balances by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealingConfig {
    /// `heal.after`; `None`: never.
    pub after: Option<Duration>,
    /// `heal.moves.max`
    pub moves_max: usize,
    /// `heal.disk.max.percent`
    pub disk_percent_max: u32,
    /// `balance.on.node.add`
    pub balance_on_add: Switch,
    /// `balance.disk.percent`; `None`: no replica moves because of its disk.
    pub balance_disk_percent: Option<u32>,
    /// `leader.balance.interval`; `None`: never.
    pub leader_balance_interval: Option<Duration>,
}

/// On or off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    /// It is done.
    On,
    /// It is not.
    Off,
}

/// What a topic is created with when its creator does not say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopicConfig {
    /// `num.partitions`
    pub partitions: u32,
    /// `default.replication.factor`; `None`: 3, or as many as there are brokers.
    pub replicas: Option<u32>,
}

/// Coordinators of consumer groups and of transactions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoordinatorConfig {
    /// `groups.partitions`
    pub group_partitions: u32,
    /// `group.assignment.interval`
    pub assignment_interval: Duration,
    /// `offsets.retention`
    pub offsets_retention: Duration,
    /// `transactions.partitions`
    pub transaction_partitions: u32,
    /// `transaction.max.timeout`
    pub transaction_timeout_max: Duration,
    /// `transactional.id.expiration`
    pub transactional_id_expiration: Duration,
}

impl Default for BrokerConfig {
    fn default() -> Self {
        // Placeholders: the table below is the only place that knows the defaults, and a test
        // asserts that it sets every field.
        let mut config = Self {
            node_id: None,
            seeds: Vec::new(),
            rack: None,
            cluster: ClusterConfig {
                voters: 0,
                heartbeat_interval: Duration::ZERO,
                session_timeout: Duration::ZERO,
                election_timeout: Duration::ZERO,
            },
            replication: ReplicationConfig {
                lag_time_max: Duration::ZERO,
                fetch_wait_max: Duration::ZERO,
                fetch_bytes_max: 0,
                catchup_rate: None,
                follower_reads: false,
            },
            healing: HealingConfig {
                after: None,
                moves_max: 0,
                disk_percent_max: 0,
                balance_on_add: Switch::Off,
                balance_disk_percent: None,
                leader_balance_interval: None,
            },
            data_dir: PathBuf::new(),
            listen: String::new(),
            advertised_listen: None,
            shutdown_timeout: Duration::ZERO,
            login: LoginConfig::blank(),
            admin: AdminConfig {
                listen: None,
                hosts: Vec::new(),
                opens_metrics: Switch::Off,
                connections_max: 0,
                request_bytes_max: 0,
                request_timeout: Duration::ZERO,
            },
            http: HttpConfig {
                listen: None,
                request_bytes_max: 0,
            },
            console: ConsoleConfig::default(),
            schemas: SchemasConfig {
                listen: None,
                compatibility: Level::None,
            },
            kafka: KafkaConfig {
                listeners: None,
                advertised: Vec::new(),
                creates_topics: Switch::Off,
            },
            security: SecurityConfig::default(),
            tls: TlsConfig::default(),
            audit: AuditConfig::default(),
            log: LogConfig {
                level: String::new(),
                format: LogFormat::Text,
            },
            network: NetworkConfig {
                threads: None,
                spin: Switch::On,
                accept_backlog: 0,
                frame_bytes_max: 0,
                in_flight_bytes_max: None,
                connection_in_flight_bytes_max: 0,
                connection_in_flight_requests_max: 0,
                connections_max: 0,
                connections_per_ip_max: 0,
                idle_timeout: Duration::ZERO,
                handshake_timeout: Duration::ZERO,
            },
            storage: StorageConfig {
                recovery_threads: None,
                flush_threads: 0,
                mapped_segments_max: 0,
                prefault_ahead_bytes: 0,
                journal_bytes: None,
                journal_linger_max: Duration::ZERO,
                min_free_bytes: 0,
                checkpoint_interval: Duration::ZERO,
                scrub_interval: None,
                scrub_rate: 0,
                retention_check_interval: Duration::ZERO,
            },
            compaction: CompactionConfig {
                memory_bytes: 0,
                rate: 0,
            },
            tier: TierConfig::blank(),
            new_topics: NewTopicConfig {
                partitions: 0,
                replicas: None,
            },
            deletes_topics: false,
            coordinators: CoordinatorConfig {
                group_partitions: 0,
                assignment_interval: Duration::ZERO,
                offsets_retention: Duration::ZERO,
                transaction_partitions: 0,
                transaction_timeout_max: Duration::ZERO,
                transactional_id_expiration: Duration::ZERO,
            },
            topic_defaults: TopicConfig::default(),
        };
        for setting in SETTINGS {
            if let Section::Broker { put, .. } = setting.place {
                put(&mut config, setting.default_value());
            }
        }
        config
    }
}

impl BrokerConfig {
    /// Changes a setting by its name, like `--set`. Only [`Self::validate`] checks it against other settings.
    ///
    /// # Errors
    /// If brokers have no such setting, or the value is not valid for it.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), ConfigErrors> {
        let origin = Origin::Code;
        let Some(setting) = find(key).filter(|setting| !setting.is_topic_only()) else {
            return Err(ConfigErrors::one(Fault::no_setting(origin, key, SETTINGS)));
        };
        let parsed = setting.parse(key, value).map_err(|problem| {
            let (key, value) = (key.to_owned(), value.to_owned());
            ConfigErrors::one(Fault::BadValue {
                origin,
                key,
                value,
                problem,
            })
        })?;
        setting.place.put(self, parsed);
        Ok(())
    }

    /// Checks every value against its range and against the others: for configurations that were
    /// put together in code. [`load`](crate::load()) has done it already.
    ///
    /// # Errors
    /// All faults there are, not only the first.
    pub fn validate(&self) -> Result<(), ConfigErrors> {
        crate::relations::check_all(self)
    }
}
