//! What must hold between settings, and what is allowed but probably not meant.

use std::net::IpAddr;
use std::path::Path;

use highwater_protocol::messages::Listener;

use crate::address;
use crate::broker::{BrokerConfig, KafkaConfig};
use crate::console::ConsoleAllow;
use crate::error::{ConfigErrors, Fault};
use crate::origin::Origin;
use crate::security::{self, SecurityMode};
use crate::setting::{Setting, Value, ValueError};
use crate::table::SETTINGS;
use crate::topic::{Durability, TopicConfig};
use crate::units::{format_duration, format_size};

/// Space in a frame for everything around the largest batch: header, topic name, partition.
pub(crate) const FRAME_OVERHEAD_BYTES: u32 = 64 << 10;

/// Ranges and relations of a configuration that was put together in code.
pub(crate) fn check_all(config: &BrokerConfig) -> Result<(), ConfigErrors> {
    let mut faults = Vec::new();
    for setting in SETTINGS {
        let value = setting.place.get(config);
        if let Err(problem) = check_value(setting, &value) {
            faults.push(Fault::BadValue {
                origin: Origin::Code,
                key: setting.key.to_owned(),
                value: setting.render(&value),
                problem,
            });
        }
    }
    broker(config, &mut faults);
    ConfigErrors::check(faults)
}

/// A value passes if it would have been read from a text, or is a path that no text can be.
fn check_value(setting: &Setting, value: &Value) -> Result<(), ValueError> {
    match value {
        Value::Text(_) | Value::List(_) => setting
            .parse(setting.key, &setting.render(value))
            .map(|_| ()),
        Value::None | Value::Number(_) | Value::Duration(_) => setting.check_range(value),
    }
}

/// Relations of the whole configuration.
pub(crate) fn broker(config: &BrokerConfig, faults: &mut Vec<Fault>) {
    let network = &config.network;
    let frame_max = u64::from(network.frame_bytes_max);
    topic(&config.topic_defaults, network.frame_bytes_max, faults);
    config.login.check(faults);
    config.check_tier(faults);
    let mut relation = |keys, problem| faults.push(Fault::Relation { keys, problem });

    if config
        .console
        .registry_url
        .as_ref()
        .is_some_and(|url| url.contains('@'))
    {
        let problem =
            "settings are shown to operators: put the login into HIGHWATER_CLI_REGISTRY_LOGIN";
        relation(&["console.registry.url"], problem.to_owned());
    }

    const PER_CONNECTION: &str = "network.connection.in.flight.bytes.max";
    let per_connection = network.connection_in_flight_bytes_max;
    if per_connection < frame_max {
        relation(
            &[PER_CONNECTION, "network.frame.bytes.max"],
            format!(
                "a connection that may have {} in flight can never send a frame of {}",
                format_size(per_connection),
                format_size(frame_max),
            ),
        );
    }
    if let Some(in_all) = network.in_flight_bytes_max
        && in_all < per_connection
    {
        relation(
            &["network.in.flight.bytes.max", PER_CONNECTION],
            format!(
                "the whole broker ({}) must be allowed at least what one connection is ({})",
                format_size(in_all),
                format_size(per_connection),
            ),
        );
    }
    if network.connections_per_ip_max > network.connections_max {
        relation(
            &["network.connections.per.ip.max", "network.connections.max"],
            format!(
                "one address is allowed more connections ({}) than all together ({})",
                network.connections_per_ip_max, network.connections_max,
            ),
        );
    }
    if network.handshake_timeout > network.idle_timeout {
        relation(
            &["network.handshake.timeout", "network.idle.timeout"],
            format!(
                "a handshake ({}) may not take longer than a connection may be idle ({})",
                format_duration(network.handshake_timeout),
                format_duration(network.idle_timeout),
            ),
        );
    }
    let shares_port = |other: &Option<String>| {
        other.as_ref() == Some(&config.listen) && !config.listen.ends_with(":0")
    };
    let both = || format!("both listen on {}", config.listen);
    if shares_port(&config.admin.listen) {
        relation(&["admin.listen", "listen"], both());
    }
    if shares_port(&config.console.listen) {
        relation(&["console.listen", "listen"], both());
    }
    let cluster = &config.cluster;
    if cluster.heartbeat_interval * 3 > cluster.session_timeout {
        relation(
            &["cluster.heartbeat.interval", "cluster.session.timeout"],
            format!(
                "with a heartbeat every {} a session of {} ends before three of them were missed",
                format_duration(cluster.heartbeat_interval),
                format_duration(cluster.session_timeout),
            ),
        );
    }
    let replication = &config.replication;
    if replication.fetch_wait_max * 2 > replication.lag_time_max {
        relation(
            &["replica.fetch.wait.max", "replica.lag.time.max"],
            format!(
                "a follower that is answered every {} cannot show within {} that it is in sync",
                format_duration(replication.fetch_wait_max),
                format_duration(replication.lag_time_max),
            ),
        );
    }
    if let Some(min) = config.topic_defaults.min_insync_replicas
        && let Some(replicas) = config.new_topics.replicas
        && min > replicas
    {
        relation(
            &["min.insync.replicas", "default.replication.factor"],
            format!("with {replicas} replicas there are never {min} in sync"),
        );
    }
    if let Some(address) = &config.advertised_listen
        && is_wildcard(address)
    {
        relation(&["advertised.listen"], wildcard(address));
    }
    kafka(config, faults);
    http(config, faults);
    security::check_mode(config, faults);
}

/// The listener for producers over HTTP needs an address of its own.
fn http(config: &BrokerConfig, faults: &mut Vec<Fault>) {
    for (key, address) in config.listeners() {
        let is_shared = key != "http.listen" && config.http.listen.as_deref() == Some(address);
        if is_shared && !address.ends_with(":0") {
            faults.push(Fault::Relation {
                keys: &["http.listen"],
                problem: format!("{address} is also the address of `{key}`"),
            });
        }
    }
}

fn wildcard(address: &str) -> String {
    format!("{address} is a wildcard, no client can connect to it")
}

/// The addresses that clients with Kafka's protocol are told. Those that lead nowhere are refused, because such a client
/// says no more than that it has timed out.
fn kafka(config: &BrokerConfig, faults: &mut Vec<Fault>) {
    let listeners: Vec<_> = config.kafka.listeners.iter().flatten().collect();
    let split = |listener: &&String| KafkaConfig::split(listener).0.to_owned();
    let names: Vec<String> = listeners.iter().map(split).collect();
    let keys = &["kafka.advertised.listeners", "kafka.listeners"];
    let mut refuse = |problem| faults.push(Fault::Relation { keys, problem });
    for listener in &config.kafka.advertised {
        let (name, address) = KafkaConfig::split(listener);
        if is_wildcard(address) {
            refuse(wildcard(address));
        }
        // Without a listener, there is no address to advertise.
        if !names.is_empty() && !names.iter().any(|known| known == name) {
            refuse(format!(
                "{listener} is the address of no listener: their names are {}",
                names.join(", ")
            ));
        }
    }
    for (listener, number) in listeners.into_iter().zip(0..) {
        let (name, address) = KafkaConfig::split(listener);
        // `listen` has a name as well, under which the brokers find it.
        let is_secured = config.security_mode() != SecurityMode::Off;
        let is_taken = name == Listener::CLIENTS || is_secured && name == Listener::BROKERS;
        if is_taken || names[..number].iter().any(|other| other == name) {
            refuse(format!("another listener has the name {name}"));
        }
        let is_told = config.kafka.advertised_for(name).is_some();
        let is_known = config.advertised_listen.is_some() || is_told;
        // A broker alone tells its clients the address that they have reached.
        if is_wildcard(address) && !is_known && !config.seeds.is_empty() {
            refuse(format!(
                "clients that ask another broker would be told {address}, to which they cannot connect; advertise \
                 {name}://HOST:PORT"
            ));
        }
    }
}

/// Relations of a topic's resolved settings, on a broker whose frames have at most `frame_max` bytes.
pub(crate) fn topic(config: &TopicConfig, frame_max: u32, faults: &mut Vec<Fault>) {
    let batch_max = u64::from(config.max_message_bytes);
    let frame_max = u64::from(frame_max);
    let overhead = u64::from(FRAME_OVERHEAD_BYTES);
    if batch_max + overhead > frame_max {
        faults.push(Fault::Relation {
            keys: &["max.message.bytes", "network.frame.bytes.max"],
            problem: format!(
                "a batch of {} does not fit into a frame of {}; the frame needs {} more than the batch",
                format_size(batch_max),
                format_size(frame_max),
                format_size(overhead),
            ),
        });
    }
    if batch_max > config.segment_bytes {
        faults.push(Fault::Relation {
            keys: &["max.message.bytes", "segment.bytes"],
            problem: format!(
                "a batch of {} does not fit into a segment of {}",
                format_size(batch_max),
                format_size(config.segment_bytes),
            ),
        });
    }
    if let Some(lag_max) = config.compaction_lag_max
        && lag_max < config.compaction_lag_min
    {
        faults.push(Fault::Relation {
            keys: &["min.compaction.lag.ms", "max.compaction.lag.ms"],
            problem: format!(
                "a record cannot be kept for {} and be subject to compaction after {}",
                format_duration(config.compaction_lag_min),
                format_duration(lag_max),
            ),
        });
    }
}

/// What is allowed but probably not meant, one sentence each.
pub(crate) fn warnings(config: &BrokerConfig) -> Vec<String> {
    let mut warnings = Vec::from_iter(security::unused_without_mode(config));
    let topic = &config.topic_defaults;
    let is_open = config.security_mode() != SecurityMode::On;
    if is_open && !is_loopback(&config.listen) {
        warnings.push(format!(
            "`listen` is {}: there is no authentication unless `security.mode` is on, everyone who can reach the port can read and write",
            config.listen
        ));
    }
    if let Some(admin) = &config.admin.listen
        && is_open
        && !is_loopback(admin)
    {
        warnings.push(format!(
            "`admin.listen` is {admin}: it has no authentication unless `security.mode` is on, everyone who can reach the port can delete topics"
        ));
    }
    if let Some(http) = &config.http.listen
        && is_open
        && !is_loopback(http)
    {
        warnings.push(format!(
            "`http.listen` is {http}: there is no login unless `security.mode` is on, everyone who can reach the port can write to every topic"
        ));
    }
    if let Some(schemas) = &config.schemas.listen
        && is_open
        && !is_loopback(schemas)
    {
        warnings.push(format!(
            "`schemas.listen` is {schemas}: there is no login unless `security.mode` is on, everyone who can reach the port can delete schemas"
        ));
    }
    if let Some(console) = &config.console.listen
        && is_open
        && !is_loopback(console)
        && let Some(allow @ (ConsoleAllow::Records | ConsoleAllow::Changes)) = config.console.allow
    {
        warnings.push(format!(
            "`console.listen` is {console} and `console.allow` is {allow}: there is no login unless `security.mode` is on, everyone who can reach the port can read all records"
        ));
    }
    let told = config.advertised_listen.as_ref().unwrap_or(&config.listen);
    if !config.seeds.is_empty() && !is_loopback(told) && is_kafka_local(&config.kafka) {
        warnings.push(
            "`kafka.listeners` has loopback addresses only: clients with Kafka's protocol on other machines cannot use \
             this broker; give it an address, or off"
                .to_owned(),
        );
    }
    if topic.durability == Durability::Replicated {
        let lone_broker = config.seeds.is_empty() && config.new_topics.replicas.is_none();
        let lost = format_duration(topic.flush_max_delay);
        if lone_broker || config.new_topics.replicas == Some(1) {
            warnings.push(format!(
                "`durability` is replicated and there is one replica: a power cut can lose acknowledged records of the last {lost}"
            ));
        } else if topic.min_insync_replicas == Some(1) {
            warnings.push(format!(
                "`durability` is replicated and `min.insync.replicas` is 1: while a leader is alone, a power cut can lose acknowledged records of the last {lost}"
            ));
        }
    }
    let deletes = topic.cleanup_policy.deletes();
    if let Some(retention) = topic.retention_bytes.filter(|_| deletes)
        && retention < topic.segment_bytes
    {
        warnings.push(format!(
            "`retention.bytes` ({}) is smaller than `segment.bytes` ({}): a partition keeps its whole last segment",
            format_size(retention),
            format_size(topic.segment_bytes),
        ));
    }
    warnings.extend(topic.segment_age_warning());
    if is_temporary(&config.data_dir) {
        warnings.push(format!(
            "`data.dir` is {}: it does not survive a reboot",
            config.data_dir.display()
        ));
    }
    if config.storage.mapped_segments_max > 60_000 {
        warnings.push(format!(
            "`storage.mapped.segments.max` is {}: check the kernel's vm.max_map_count, 65530 by default",
            config.storage.mapped_segments_max
        ));
    }
    warnings
}

/// Whether there are Kafka listeners, and clients are told loopback addresses for all of them.
fn is_kafka_local(kafka: &KafkaConfig) -> bool {
    kafka.told().next().is_some() && kafka.told().all(is_loopback)
}

pub(crate) fn is_loopback(address: &str) -> bool {
    let host = address::host(address);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

pub(crate) fn is_wildcard(address: &str) -> bool {
    let host = address::host(address);
    host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

fn is_temporary(path: &Path) -> bool {
    path.starts_with("/tmp") || path.starts_with("/dev/shm") || path.starts_with("/run")
}
