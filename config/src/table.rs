//! The table of all settings. Parsing, validation, `explain` and `config/highwater.toml` derive
//! from it.

use highwater_protocol::limits::{
    BATCH_BYTES_MAX_LIMIT, FRAME_BYTES_MAX_LIMIT, PARTITIONS_PER_TOPIC_MAX,
};

use crate::agreement::IfDifferent::{
    Harmless, Highest, Lowest, MajorityOr, Median, MedianWithAutoAbove, Prefer, Reported, Store,
};
use crate::broker::BrokerConfig;
use crate::field::Field;
use crate::setting::{Choice, Kind, Setting, Value};
use crate::topic::TopicConfig;

/// The struct that stores a setting's value.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Section {
    /// The broker's configuration.
    Broker {
        put: fn(&mut BrokerConfig, Value),
        get: fn(&BrokerConfig) -> Value,
    },
    /// The configuration of a topic; the broker has the default of all topics.
    Topic {
        put: fn(&mut TopicConfig, Value),
        get: fn(&TopicConfig) -> Value,
    },
    /// The configuration of a topic; the broker has no default.
    TopicOnly {
        put: fn(&mut TopicConfig, Value),
        get: fn(&TopicConfig) -> Value,
    },
}

impl Section {
    /// The value in a broker's configuration. For a setting of topics it is the broker's default.
    pub(crate) fn get(self, config: &BrokerConfig) -> Value {
        match self {
            Self::Broker { get, .. } => get(config),
            Self::Topic { get, .. } | Self::TopicOnly { get, .. } => get(&config.topic_defaults),
        }
    }

    /// Stores a value where [`Self::get`] finds it.
    pub(crate) fn put(self, config: &mut BrokerConfig, value: Value) {
        match self {
            Self::Broker { put, .. } => put(config, value),
            Self::Topic { put, .. } => put(&mut config.topic_defaults, value),
            // Loading refuses these settings.
            Self::TopicOnly { .. } => {}
        }
    }
}

/// The setting with this name or alias.
#[must_use]
pub fn find(name: &str) -> Option<&'static Setting> {
    SETTINGS
        .iter()
        .chain(TOPIC_ONLY_SETTINGS)
        .find(|setting| setting.key == name || setting.aliases.contains(&name))
}

macro_rules! place {
    ($owner:ident $($field:ident).+) => {
        Section::$owner {
            put: |config, value| config.$($field).+ = Field::from_value(value),
            get: |config| config.$($field).+.to_value(),
        }
    };
}

macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

macro_rules! settings {
    ($(
        $key:literal => $owner:ident $($field:ident).+, $if_different:expr, $kind:expr, $default:literal
        $(, scaled($scaled:expr))? $(, none $none:literal)? $(, aliases [$($alias:literal),*])?;
        $doc:literal
    )*) => {
        &[$( Setting {
            key: $key,
            aliases: &[$($($alias),*)?],
            kind: $kind,
            if_different: $if_different,
            none: optional!($($none)?),
            scaled: optional!($($scaled)?),
            default: $default,
            doc: $doc,
            place: place!($owner $($field).+),
        }, )*]
    };
}

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const YEAR: u64 = 365 * DAY;
const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const TIB: u64 = 1 << 40;

const fn number(min: u64, max: u64) -> Kind {
    Kind::Number { min, max }
}

const fn size(min: u64, max: u64) -> Kind {
    Kind::Size { min, max }
}

const fn time(min_ms: u64, max_ms: u64) -> Kind {
    Kind::Duration { min_ms, max_ms }
}

const fn word(word: &'static str, spellings: &'static [&'static str]) -> Choice {
    Choice {
        word,
        spellings,
        refused: None,
    }
}

const fn not_yet(
    word: &'static str,
    spellings: &'static [&'static str],
    why: &'static str,
) -> Choice {
    Choice {
        word,
        spellings,
        refused: Some(why),
    }
}

const RECOMPRESSION: &str =
    "is not supported yet, because batches are stored as received; use `producer`";

const LOG_FORMATS: &[Choice] = &[word("text", &[]), word("json", &[])];
const SWITCH: &[Choice] = &[word("on", &["true"]), word("off", &["false"])];
const SECURITY_MODES: &[Choice] = &[word("off", &[]), word("permissive", &[]), word("on", &[])];
const CONSOLE_LEVELS: &[Choice] = &[
    word("overview", &[]),
    word("records", &[]),
    word("changes", &[]),
];
const COMPATIBILITIES: &[Choice] = &[
    word("none", &[]),
    word("backward", &[]),
    word("backward-transitive", &["backward_transitive"]),
    word("forward", &[]),
    word("forward-transitive", &["forward_transitive"]),
    word("full", &[]),
    word("full-transitive", &["full_transitive"]),
];
const CLIENT_CERTIFICATES: &[Choice] = &[word("accepted", &[]), word("demanded", &[])];
const CERTIFICATE_NAMES: &[Choice] = &[word("common-name", &[]), word("san-uri", &[])];
const DURABILITIES: &[Choice] = &[word("synced", &[]), word("replicated", &[])];
const TIERINGS: &[Choice] = &[
    word("off", &["false"]),
    word("on", &["true"]),
    word("paused", &[]),
];
const CLEANUP_POLICIES: &[Choice] = &[
    word("delete", &["[delete]"]),
    word("compact", &["[compact]"]),
    word(
        "delete,compact",
        &[
            "compact,delete",
            "delete, compact",
            "compact, delete",
            "[delete,compact]",
            "[compact,delete]",
        ],
    ),
    word("none", &[]),
];
const COMPRESSIONS: &[Choice] = &[
    word("producer", &[]),
    not_yet("none", &["uncompressed"], RECOMPRESSION),
    not_yet("gzip", &[], RECOMPRESSION),
    not_yet("snappy", &[], RECOMPRESSION),
    not_yet("lz4", &[], RECOMPRESSION),
    not_yet("zstd", &[], RECOMPRESSION),
];
const TIMESTAMPS: &[Choice] = &[
    word("create", &["CreateTime"]),
    word("log-append", &["LogAppendTime"]),
];
const PROTECTIONS: &[Choice] = &[
    word("on", &["true"]),
    word("off", &["false"]),
    word("records", &[]),
];
const VALIDATIONS: &[Choice] = &[word("none", &[]), word("id", &[]), word("full", &[])];

/// The settings that only a topic can have. As defaults of brokers, they would shut producers out of every topic without a
/// schema, and could change with the leader.
pub(crate) static TOPIC_ONLY_SETTINGS: &[Setting] = settings! {
    "key.schema.validation" => TopicOnly key_validation, Harmless, Kind::Choice(VALIDATIONS), "none";
    "What the topic demands of the keys that producers send. none: nothing. id: the schema id of a version of the subject `TOPIC-key`. full: that id, and content that is valid under its schema. A record without a key passes."

    "value.schema.validation" => TopicOnly value_validation, Harmless, Kind::Choice(VALIDATIONS), "none";
    "What the topic demands of the values that producers send. none: nothing. id: the schema id of a version of the subject `TOPIC-value`. full: that id, and content that is valid under its schema. A tombstone passes."

    "protected" => TopicOnly protection, Harmless, Kind::Choice(PROTECTIONS), "off";
    "Prevents the deletion of the topic, even by an administrator. on: its records can still be removed. records: trimming, settings that keep less, and repairs that give up records are refused too; the retention and compaction in force go on. If the brokers have `delete.topic.enable = off`, the default is on."
};

/// All settings of a broker, in the order of the documentation.
pub static SETTINGS: &[Setting] = settings! {
    "node.id" => Broker node_id, Harmless, number(0, 2_147_483_647), "auto", none "auto", aliases ["broker.id"];
    "Id of this broker in the cluster. With auto the cluster assigns one at the first start, and the data directory keeps it. An id that differs from the one in the data directory is rejected."

    "cluster.seeds" => Broker seeds, Harmless, Kind::Addresses, "";
    "Addresses of brokers of the cluster to form or to join; use the same list on every broker. A host name stands for all its addresses, so one name of all brokers is enough. If the list is empty, this broker forms a cluster of its own. At the very first start all seeds must be reachable: if none belongs to a cluster, the first one forms it and the others join. Later one reachable seed is enough."

    "cluster.voters" => Broker cluster.voters, Highest, number(1, 9), "3";
    "Number of brokers that vote in the metadata quorum, if there are enough brokers. The cluster adds and removes voters by itself, and their number is always odd: with 3, one voter may fail; with 5, two."

    "cluster.heartbeat.interval" => Broker cluster.heartbeat_interval, Harmless, time(20, MINUTE), "500ms",
        aliases ["broker.heartbeat.interval.ms"];
    "Interval of the heartbeats that a broker sends to the controller. At most a third of `cluster.session.timeout`, and more than a sixth counts as a sixth."

    "cluster.session.timeout" => Broker cluster.session_timeout, Median, time(200, HOUR), "6s",
        aliases ["broker.session.timeout.ms"];
    "Time without a heartbeat after which the controller fences a broker and elects other leaders. A broker that cannot reach the controller stops serving clients a little earlier. With three or more brokers, one from which no other broker hears is fenced after a fifth of this time, and stops serving after a sixth. That needs a sixth to be at least 1s, two heartbeat intervals and `cluster.election.timeout`."

    "cluster.election.timeout" => Broker cluster.election_timeout, Harmless, time(50, MINUTE), "1s",
        aliases ["controller.quorum.election.timeout.ms"];
    "Time without contact to the leader after which the voters of the metadata quorum elect another one. The leader sends five heartbeats in this time. Above a sixth of `cluster.session.timeout`, a failed broker is replaced only after the whole session."

    "rack" => Broker rack, Harmless, Kind::Text, "none", none "none", aliases ["broker.rack"];
    "Location of this broker, such as a rack or an availability zone. The replicas of a partition are spread over as many racks as possible."

    "follower.reads" => Broker replication.follower_reads, Harmless, Kind::Choice(SWITCH), "off";
    "Lets a consumer that names its rack read from an in-sync follower in that rack instead of the leader. Set it on every broker, together with `rack`."

    "delete.topic.enable" => Broker deletes_topics, Prefer("off"), Kind::Choice(SWITCH), "on";
    "Whether topics can be deleted without a further step. With off, every topic is protected unless it has `protected = off`, and new topics get `protected = on`."

    "data.dir" => Broker data_dir, Harmless, Kind::Path, "./highwater-data", aliases ["log.dirs", "log.dir"];
    "Directory of all data of the broker. It is created if it is missing, locked while the broker runs, and must not be shared between brokers."

    "listen" => Broker listen, Harmless, Kind::Address { port_zero: true }, "127.0.0.1:7171";
    "Address for clients, and for other brokers while security is off. The default accepts connections only from this machine; 0.0.0.0:7171 accepts them from everywhere, and needs a `security.mode`. Port 0 uses any free port."

    "advertised.listen" => Broker advertised_listen, Harmless, Kind::Address { port_zero: false }, "auto",
        none "auto";
    "Address to which clients and other brokers connect, if it differs from `listen` (containers, port forwarding). With auto it is the address of `listen`; if that is a wildcard such as 0.0.0.0, it is the address at which the client reached the broker."

    "shutdown.timeout" => Broker shutdown_timeout, Harmless, time(0, HOUR), "30s";
    "Time that requests in flight have to complete after SIGTERM or SIGINT. The remaining ones are aborted; logs are flushed and marked clean in any case."

    "admin.listen" => Broker admin.listen, Harmless, Kind::Address { port_zero: true }, "127.0.0.1:7180", none "off";
    "Address of the admin HTTP endpoint: health, metrics, topics. Unless `security.mode` is on, everybody who reaches it may do everything. With off there is no endpoint."

    "kafka.listeners" => Broker kafka.listeners, Harmless, Kind::Listeners { port_zero: true }, "kafka://127.0.0.1:9092",
        none "off", aliases ["listeners"];
    "Addresses for clients with Kafka's protocol. With several listeners, for example for containers and for the host, each has a name: `inside://0.0.0.0:9092, outside://0.0.0.0:9094`. A client gets the addresses of the brokers that belong to the listener through which it came, so all brokers need the same names. On a secured broker, a listener with SASL_PLAINTEXT in its name also takes logins with SCRAM without TLS. If the default port is in use, the broker starts without this listener. With off there is none."

    "kafka.advertised.listeners" => Broker kafka.advertised, Harmless, Kind::Listeners { port_zero: false }, "",
        aliases ["advertised.listeners"];
    "Addresses to which clients with Kafka's protocol connect, if they differ from `kafka.listeners` (containers, port forwarding), with the same names. For a listener on a wildcard address that has none, it is the host of `advertised.listen`, or without that the address at which the client reached the broker."

    "kafka.auto.create.topics" => Broker kafka.creates_topics, Reported, Kind::Choice(SWITCH), "on",
        aliases ["auto.create.topics.enable"];
    "Whether a topic is created when a client with Kafka's protocol uses it for the first time, as Kafka does. Its settings are those of `num.partitions` and `default.replication.factor`."

    "admin.hosts" => Broker admin.hosts, Harmless, Kind::Hosts, "";
    "Host names under which the admin endpoint accepts requests, besides IP addresses, localhost, the name of the machine, and the hosts of `admin.listen` and `advertised.listen`. Names without a dot are also accepted, unless `admin.listen` is a loopback address. Other names are rejected, so that no web page can read the endpoint under its own host name (DNS rebinding). Health checks may use any name."

    "admin.metrics.open" => Broker admin.opens_metrics, Harmless, Kind::Choice(SWITCH), "off";
    "Whether everybody may read /metrics although `security.mode` is on. Metrics have the names of topics, groups and users."

    "admin.connections.max" => Broker admin.connections_max, Harmless, number(1, 100_000), "64";
    "Maximum number of connections to the admin endpoint. Further requests wait for a free connection, except for health checks."

    "admin.request.bytes.max" => Broker admin.request_bytes_max, Harmless, size(KIB, 64 * MIB), "1MiB";
    "Maximum size of the body of an admin request."

    "admin.request.timeout" => Broker admin.request_timeout, Harmless, time(100, HOUR), "30s";
    "Time limit for an admin request, from its first byte to its response, and for an idle connection."

    "console.listen" => Broker console.listen, Harmless, Kind::Address { port_zero: true }, "127.0.0.1:7170", none "off";
    "Address of the web console. If `security.mode` is on, it uses HTTPS with the broker's certificate, and viewers log in. If the default port is in use, the broker starts without a console. With off there is none."

    "console.allow" => Broker console.allow, Harmless, Kind::Choice(CONSOLE_LEVELS), "auto", none "auto";
    "The most that viewers of the console may do. overview: see the state of the cluster. records: also read records. changes: also change things. A viewer who has logged in also needs the rights of its user. With auto it is changes on a loopback address or if `security.mode` is on, and otherwise overview."

    "console.hosts" => Broker console.hosts, Harmless, Kind::Hosts, "";
    "Host names under which browsers may reach the console, besides IP addresses, localhost, the name of the machine, and the hosts of `console.listen` and `advertised.listen`. Names without a dot are also accepted, unless `console.listen` is a loopback address. Other names are rejected, so that no web page can read the console under its own host name (DNS rebinding)."

    "console.trust.file" => Broker console.trust, Harmless, Kind::Path, "auto", none "auto";
    "PEM file with the authorities that have signed `tls.certificate.file` of the other brokers. The console is a client of all brokers, and checks their certificates. With auto it is `broker.tls.trust.file`."

    "console.registry.url" => Broker console.registry_url, Harmless, Kind::Text, "none", none "none";
    "Another schema registry, with which the console decodes records. All viewers share the login in HIGHWATER_CLI_REGISTRY_LOGIN."

    "schemas.listen" => Broker schemas.listen, Harmless, Kind::Address { port_zero: true }, "127.0.0.1:7190", none "off";
    "Address of the registry's HTTP API. `admin.hosts` and `admin.request.timeout` also apply to it. If the default port is in use, the broker starts without this listener."

    "schemas.compatibility" => Broker schemas.compatibility, MajorityOr("full-transitive"), Kind::Choice(COMPATIBILITIES), "backward";
    "The compatibility level, unless the registry or the subject has its own."

    "http.listen" => Broker http.listen, Harmless, Kind::Address { port_zero: true }, "off", none "off";
    "Address at which producers can send records over HTTP, with the routes of Confluent's REST Proxy, whose port is 8082. Unless `security.mode` is on, everybody who reaches it may write to every topic. `admin.hosts` and `admin.request.timeout` also apply to it. With off there is no such listener."

    "http.request.bytes.max" => Broker http.request_bytes_max, Harmless, size(KIB, 64 * MIB), "8MiB";
    "Maximum size of the body of a request to `http.listen`."

    "oidc.issuer" => Broker login.oidc.issuer, Harmless, Kind::Text, "none", none "none";
    "The identity provider whose tokens clients may log in with (OAUTHBEARER, only over TLS), exactly as the claim iss has it."

    "oidc.audience" => Broker login.oidc.audience, Harmless, Kind::Text, "none", none "none";
    "The name of this cluster at the provider. The claim aud of a token must contain it. For access tokens without one, as from Keycloak and Cognito, write `client_id=A,B`: their claim azp or client_id must be one of these clients."

    "oidc.keys.url" => Broker login.oidc.keys_url, Harmless, Kind::Text, "none", none "none";
    "The HTTPS address of the provider's keys, its jwks_uri. They are read every five minutes, and at most once a minute for a token with an unknown key. While that fails, the last good keys stay in force."

    "oidc.keys.file" => Broker login.oidc.keys_file, Harmless, Kind::Path, "none", none "none";
    "A file with the provider's keys as a JSON Web Key Set, instead of `oidc.keys.url`. It is read every ten seconds."

    "oidc.trust.file" => Broker login.oidc.trust_file, Harmless, Kind::Path, "/etc/ssl/certs/ca-certificates.crt";
    "The certificate authorities that may vouch for `oidc.keys.url`, in PEM."

    "oidc.principal.claim" => Broker login.oidc.principal_claim, Harmless, Kind::Text, "sub";
    "The claim of a token with the name of the user. Users must not be able to choose its value at the provider."

    "oidc.groups.claim" => Broker login.oidc.groups_claim, Harmless, Kind::Text, "none", none "none";
    "The claim of a token with the groups of the user, which rules name as Group:NAME."

    "security.first.user.password.file" => Broker login.first_user_password_file, Harmless, Kind::Path, "none", none "none";
    "A file with the password of the administrator admin, whom the controller creates if the cluster has never had a user. Set it on all brokers. Afterwards the file is not read, and can be deleted."

    "security.plain" => Broker login.plain, Reported, Kind::Choice(SWITCH), "off";
    "Whether clients may log in with PLAIN, which sends the password itself. It is only offered over TLS. SCRAM is always offered."

    "security.mode" => Broker security.mode, Harmless, Kind::Choice(SECURITY_MODES), "auto", none "auto";
    "Whether the broker is secured. off: plain text, and everybody who reaches a port may do everything. on: TLS only, and only for those who prove who they are. permissive: both kinds of clients are served on the same ports, for securing a running cluster. With auto it is off on loopback addresses, and a broker with any other address does not start."

    "broker.listen" => Broker tls.broker_listen, Harmless, Kind::Address { port_zero: true }, "auto", none "auto";
    "Address for other brokers, which need the certificate of a node. With auto it is port 7175 on the host of `listen`. With `security.mode = on`, `cluster.seeds` has to name these addresses. With off there is no such listener."

    "broker.advertised.listen" => Broker tls.broker_advertised, Harmless, Kind::Address { port_zero: false }, "auto", none "auto";
    "Address to which other brokers connect, if it differs from `broker.listen`. With auto it is that address; if that is a wildcard, it has the host of `advertised.listen`."

    "broker.tls.certificate.file" => Broker tls.node_certificate, Harmless, Kind::Path, "none", none "none";
    "PEM file with the certificate of this node, for servers and clients, with the URI highwater://DOMAIN/node/ID among its names. It decides the node id. In a configuration file, the paths of all settings that end in `.file` are relative to that file."

    "broker.tls.key.file" => Broker tls.node_key, Harmless, Kind::Path, "none", none "none";
    "PEM file with the key of `broker.tls.certificate.file`. A key that all users of the machine can read is refused, unless its file system is read-only."

    "broker.tls.trust.file" => Broker tls.node_trust, Harmless, Kind::Path, "none", none "none";
    "PEM file with the authorities that sign nodes. Anyone with a certificate from one of them can become a broker."

    "tls.certificate.file" => Broker tls.certificate, Harmless, Kind::Path, "auto", none "auto";
    "PEM file with the certificate for clients and the admin endpoint, for example of a public authority. It must name the hosts that clients are told. With auto it is `broker.tls.certificate.file`."

    "tls.key.file" => Broker tls.key, Harmless, Kind::Path, "auto", none "auto";
    "PEM file with the key of `tls.certificate.file`."

    "tls.trust.file" => Broker tls.user_trust, Harmless, Kind::Path, "none", none "none";
    "PEM file with the authorities that sign the certificates of users; none of them may be in `broker.tls.trust.file`. With none, clients are not asked for certificates."

    "tls.crl.file" => Broker tls.revocations, Harmless, Kind::Path, "none", none "none";
    "PEM file with lists of revoked certificates, of nodes and of users. Connections with a revoked certificate are refused, and open ones are closed."

    "tls.client.certificates" => Broker tls.client_certificates, Reported, Kind::Choice(CLIENT_CERTIFICATES), "accepted";
    "Whether clients that use TLS may show a certificate, or must. The admin endpoint never demands one."

    "tls.principal" => Broker tls.principal, Reported, Kind::Choice(CERTIFICATE_NAMES), "common-name";
    "The part of a client's certificate that is the name of its user: the common name, or the only URI among its alternative names, such as a SPIFFE id."

    "tls.reload.interval" => Broker tls.reload_interval, Harmless, time(10, DAY), "10s";
    "Interval at which all files of certificates are read again. SIGHUP and `highwater security reload` do it at once. Files that are unusable change nothing."

    "audit.file" => Broker audit.file, Harmless, Kind::Path, "none", none "none";
    "File of the audit log: logins, refusals and changes, one JSON object a line. It is opened anew for every write, so it can be rotated by renaming it. With none the lines go to the broker's log, with the target highwater::audit. There is no audit log while `security.mode` is off."

    "audit.required" => Broker audit.is_required, Reported, Kind::Choice(SWITCH), "off";
    "Whether changes of topics, groups and the cluster are refused while the audit log cannot be written. With off, such lines are dropped and counted."

    "audit.all" => Broker audit.records_all, Harmless, Kind::Choice(SWITCH), "off";
    "Whether the audit log also records the allowed operations that read, write or describe. Equal ones are written once a minute, with their number."

    "log.level" => Broker log.level, Harmless, Kind::LogFilter, "info";
    "Log level: off, error, warn, info, debug or trace, or a list such as info,highwater_storage=debug."

    "log.format" => Broker log.format, Harmless, Kind::Choice(LOG_FORMATS), "text";
    "Log format: text, or json with one object per line."

    "network.threads" => Broker network.threads, Harmless, number(1, 1024), "auto", none "auto",
        aliases ["num.network.threads"];
    "Number of threads that serve connections. With auto one per core, or one less (but at least one) with several `cluster.seeds`."

    "network.spin" => Broker network.spin, Harmless, Kind::Choice(SWITCH), "on";
    "Whether a network thread waits awake for the next request, for up to 50 microseconds, which saves the time to wake its core. It does so only while requests follow that quickly, and never with a single core, or with two in a cluster. Turn it off where CPU time matters more than latency."

    "network.accept.backlog" => Broker network.accept_backlog, Harmless, number(1, 65_535), "4096",
        aliases ["socket.listen.backlog.size"];
    "Maximum number of connections that wait in the kernel to be accepted. The kernel limits it to net.core.somaxconn."

    "network.frame.bytes.max" => Broker network.frame_bytes_max, Reported,
        size(64 * KIB, FRAME_BYTES_MAX_LIMIT as u64), "64MiB", aliases ["socket.request.max.bytes"];
    "Maximum size of a request. A connection that announces a larger one is closed before memory is reserved. Must exceed `max.message.bytes`, also that of every topic, by at least 64KiB."

    "network.in.flight.bytes.max" => Broker network.in_flight_bytes_max, Harmless, size(MIB, TIB), "auto",
        none "auto", aliases ["queued.max.request.bytes"];
    "Maximum memory of the whole broker for requests in flight and for responses that clients have not read yet. When it is used up, the broker reads no further requests until memory is released. With auto it is a sixteenth of the memory of the machine or container, but at most 1GiB."

    "network.connection.in.flight.bytes.max" => Broker network.connection_in_flight_bytes_max, Harmless,
        size(64 * KIB, TIB), "64MiB";
    "Maximum size of the requests in flight on one connection. At least `network.frame.bytes.max`, at most `network.in.flight.bytes.max`."

    "network.connection.in.flight.requests.max" => Broker network.connection_in_flight_requests_max, Harmless,
        number(1, 1_000_000), "1024";
    "Maximum number of requests in flight on one connection. Further requests are read after earlier ones are answered."

    "network.connections.max" => Broker network.connections_max, Harmless, number(1, 1_000_000), "20000",
        aliases ["max.connections"];
    "Maximum number of client connections. Further connections are refused, except those of other brokers, and a few of the console and the command line. The limit is reduced if it would need more than three quarters of the file descriptors (hard limit, see `ulimit -Hn`) or its share of the memory, which is at most a quarter; one address can then use at most 60% of the connections. The broker logs the limits in force at its start."

    "network.connections.per.ip.max" => Broker network.connections_per_ip_max, Harmless, number(1, 1_000_000),
        "12000", aliases ["max.connections.per.ip"];
    "Maximum number of client connections from one IPv4 address or /64 IPv6 network. The default allows 10,000 clients behind one address, such as load generators on this machine; lower it if clients are not trusted."

    "network.idle.timeout" => Broker network.idle_timeout, Harmless, time(SECOND, 30 * DAY), "10m",
        aliases ["connections.max.idle.ms"];
    "A connection without a request for this time is closed. Clients connect again when they need to. A connection through which a worker holds leases of a queue stays open."

    "network.handshake.timeout" => Broker network.handshake_timeout, Harmless, time(100, HOUR), "10s";
    "Time limit for TLS and the Hello of a new connection, so that silent connections do not use up the limit of connections."

    "storage.recovery.threads" => Broker storage.recovery_threads, Harmless, number(1, 1024), "auto", none "auto",
        aliases ["num.recovery.threads.per.data.dir"];
    "Number of threads that open and recover partitions at the start. With auto it is 32, because they mostly wait for the disk."

    "storage.flush.threads" => Broker storage.flush_threads, Harmless, number(1, 256), "auto", scaled(2);
    "Number of threads that sync partitions to disk. Each syncs one partition at a time, for all requests that wait for it. With auto it is 2 for every four cores, at least 2 and at most 32."

    "storage.mapped.segments.max" => Broker storage.mapped_segments_max, Harmless, number(64, 1_000_000), "16384";
    "Maximum number of segment files that are mapped into memory. Beyond it the oldest are unmapped, and mapped again when they are read. A mapped file needs no file descriptor. It counts only up to a sixth of the kernel's vm.max_map_count, which is 65530 by default."

    "storage.prefault.ahead.bytes" => Broker storage.prefault_ahead_bytes, Harmless, size(64 * KIB, GIB), "16MiB";
    "Memory that is prepared ahead of the end of a partition, so that appends never wait for it. It costs about this much memory for every partition that is written to. From Linux 6.16 on, none is prepared."

    "storage.journal.bytes" => Broker storage.journal_bytes, Harmless, size(64 * KIB, 4 * GIB), "64MiB", none "off";
    "Size of the journal, in which one sync makes small appends to all `synced` partitions durable. It is created on ext4 and XFS when such appends are frequent, and takes at most a sixteenth of the free space above `storage.min.free.bytes`. While it is full or off, each partition is synced by itself, which is slower and just as safe."

    "storage.journal.linger.max" => Broker storage.journal_linger_max, Harmless, time(0, 100), "2ms";
    "Maximum time for which the journal waits so that more records share a sync. It waits only while many producers each send a little, and never for a request that arrives within 10 ms after the last response to its producer. A longer time saves writes to the disk, and delays acknowledgements. With 0 it never waits."

    "storage.min.free.bytes" => Broker storage.min_free_bytes, Harmless, size(0, 1024 * TIB), "1GiB",
        aliases ["storage_min_free_bytes"];
    "Free disk space below which produce requests are rejected with DiskFull, which clients retry. Below a quarter of it, the broker does not replicate records from other leaders either. Reads, deletions and retention continue, and writes resume when there is enough space. With 0 the disk can fill up completely."

    "storage.checkpoint.interval" => Broker storage.checkpoint_interval, Harmless, time(100, HOUR), "5s",
        aliases ["log.flush.offset.checkpoint.interval.ms"];
    "Interval at which the synced end of every partition is written to a checkpoint. A start after a crash verifies the records after it. After a loss of power, it may also read the whole last segment of a busy partition, to rebuild its index."

    "storage.retention.check.interval" => Broker storage.retention_check_interval, Harmless, time(100, DAY), "1m",
        aliases ["log.retention.check.interval.ms"];
    "Interval at which segments beyond `retention.ms` or `retention.bytes` are deleted. `retention.bytes` is also applied within a second after a segment is sealed."

    "storage.scrub.interval" => Broker storage.scrub_interval, Harmless, time(SECOND, 10 * YEAR), "7d", none "off";
    "Interval at which every complete segment is read in the background and compared with its checksum. If a segment is damaged, its replica goes offline and is rebuilt from the others. An only copy stays online without the damaged batches."

    "storage.scrub.rate" => Broker storage.scrub_rate, Harmless, size(64 * KIB, TIB), "auto";
    "Maximum read rate of scrubbing, in bytes per second. With auto the pace follows the disk's latency, and the limit is the largest value."

    "compaction.memory" => Broker compaction.memory_bytes, Harmless, size(MIB, 64 * GIB), "64MiB";
    "Maximum memory for the keys of all partitions that are being compacted: 16 bytes for each, so 64MiB are enough for 3.3 million. A partition with more new keys is compacted in several passes, and each reads the whole partition. Several partitions are compacted at once only if all their new records fit."

    "compaction.rate" => Broker compaction.rate, Harmless, size(64 * KIB, TIB), "auto";
    "Maximum rate of compaction, in bytes per second that all its threads together read and write. With auto the pace follows the disk's latency, and the limit is the largest value."

    "tier.store" => Broker tier.store, Store, Kind::Text, "auto", none "auto";
    "Where topics with `tiered = on` keep their records: s3://BUCKET/PREFIX, the same with gs or az, or file:///DIRECTORY. All brokers of a cluster need the same store, and no other cluster may use it. With auto, a broker without `cluster.seeds` uses the folder `tier` of its data directory, for tests and trials; a broker with seeds has no store. A bucket takes parameters, as in s3://BUCKET/PREFIX?addressing=virtual&kms-key=alias/NAME&proxy=http://HOST:PORT; proxy=environment uses HTTPS_PROXY."

    "tier.endpoint" => Broker tier.endpoint, Reported, Kind::Text, "auto", none "auto";
    "URL of the store's server, as https://HOST[:PORT]. With auto it is the provider's own, or for S3 that of AWS_ENDPOINT_URL if `tier.region` and `tier.credentials` have their defaults."

    "tier.region" => Broker tier.region, Harmless, Kind::Text, "auto", none "auto";
    "Region of an S3 bucket. With auto, that of AWS_REGION is tried, and then us-east-1."

    "tier.trust.file" => Broker tier.trust_file, Harmless, Kind::Path, "auto", none "auto";
    "The certificate authorities that may vouch for the store's server, in PEM. The file is read again when it changes. With auto they are those of the system."

    "tier.credentials" => Broker tier.credentials, Harmless, Kind::Text, "environment";
    "Source of the credentials for a bucket. environment: the provider's usual variables, such as AWS_ACCESS_KEY_ID. A path that begins with / or ./: a file with these variables, which is read again when it changes. platform: the identity of the instance, container or pod; only this asks a metadata service."

    "tier.allow.http" => Broker tier.allow_http, Harmless, Kind::Choice(SWITCH), "off";
    "Whether `tier.endpoint` may use http:// beyond loopback. Records then cross the network unencrypted."

    "tier.upload.rate" => Broker tier.upload_rate, Harmless, size(64 * KIB, TIB), "auto", none "unlimited";
    "Maximum rate of this broker's uploads, in bytes per second. Each object is also read back once. With auto it is unlimited, and the pace follows the disk's latency. Set a rate if the network is slower than the disk."

    "tier.cache.bytes" => Broker tier.cache_bytes, Harmless, size(MIB, TIB), "auto", none "auto";
    "Memory for records that are read from the store. With auto it is at most a sixteenth of the machine's or container's memory."

    "tier.timeout" => Broker tier.timeout, Harmless, time(50, HOUR), "30s";
    "Time without progress after which a request to the store is tried again. Readers get a retriable error once the store has failed for this long."

    "tier.catalog.interval" => Broker tier.catalog_interval, Reported, time(50, DAY), "5m";
    "Interval at which topics, settings and group offsets are written to the store, for `highwater tier recover`. Brokers check five times as often that their cluster still owns the store."

    "tier.sweep.delay" => Broker tier.sweep_delay, Highest, time(10, 30 * DAY), "1h";
    "Time for which an object stays in the store after it was replaced or has expired. It should exceed the longest request to the store, and five times `tier.catalog.interval`."

    "replica.lag.time.max" => Broker replication.lag_time_max, Harmless, time(200, HOUR), "10s",
        aliases ["replica.lag.time.max.ms"];
    "Time after which a follower that has not caught up with its leader is removed from the in-sync replicas."

    "replica.fetch.wait.max" => Broker replication.fetch_wait_max, Harmless, time(10, MINUTE), "500ms",
        aliases ["replica.fetch.wait.max.ms"];
    "Time for which a leader delays the response to a follower's fetch if there are no new records. At most half of `replica.lag.time.max`."

    "replica.fetch.bytes.max" => Broker replication.fetch_bytes_max, Harmless, size(64 * KIB, GIB), "8MiB",
        aliases ["replica.fetch.response.max.bytes"];
    "Maximum size of a follower's fetch."

    "replication.catchup.rate" => Broker replication.catchup_rate, Harmless, size(64 * KIB, TIB), "auto", none "unlimited",
        aliases ["follower.replication.throttled.rate"];
    "Maximum rate, in bytes per second, at which a broker works off the backlog of its replicas that are not in sync. What producers write meanwhile is fetched on top of it, so catching up takes at least the backlog divided by this rate. In-sync replicas are never throttled. With auto it is unlimited, and the pace follows the disk's latency. Set a rate if the network is slower than the disk."

    "heal.after" => Broker healing.after, Median, time(100, YEAR), "10m", none "never";
    "Time after which the replicas of an unavailable broker are rebuilt on other brokers. A broker that comes back earlier continues with its data."

    "heal.moves.max" => Broker healing.moves_max, Harmless, number(1, 10_000), "20";
    "Maximum number of partitions that are rebuilt or moved at the same time."

    "heal.disk.max.percent" => Broker healing.disk_percent_max, Reported, number(1, 100), "85";
    "No replica is rebuilt on or moved to a broker whose disk is fuller than this, or would become so."

    "balance.on.node.add" => Broker healing.balance_on_add, Harmless, Kind::Choice(SWITCH), "on";
    "Whether a new broker gets its share of replicas automatically. With off, use `highwater balance run`."

    "balance.disk.percent" => Broker healing.balance_disk_percent, Harmless, number(10, 99), "80", none "off";
    "Replicas move by themselves off a disk that is fuller than this, to disks that stay below it. The space of `storage.min.free.bytes` does not count as part of the disk."

    "leader.balance.interval" => Broker healing.leader_balance_interval, Harmless, time(100, YEAR), "1m", none "off",
        aliases ["leader.imbalance.check.interval.seconds"];
    "Interval at which the preferred replica of each partition becomes the leader again, if it has been in sync for a while."

    "num.partitions" => Broker new_topics.partitions, Reported, number(1, PARTITIONS_PER_TOPIC_MAX as u64), "1";
    "Number of partitions of a new topic, if the request names none. With 1 all records of the topic are in one order. Partitions can be added later, but not removed."

    "default.replication.factor" => Broker new_topics.replicas, MedianWithAutoAbove(2), number(1, 32), "auto", none "auto";
    "Number of replicas of a new topic, if the request names none. With auto it is 3, or the number of brokers, running or not, if there are fewer. Such a topic grows to 3 as brokers join."

    "groups.partitions" => Broker coordinators.group_partitions, Harmless, number(1, 1000), "16";
    "Number of coordinators of consumer groups: partitions of the internal topic `__offsets`, which share the groups and spread over the brokers. It counts when the cluster creates the topic, at the first use of a group, and cannot be changed afterwards."

    "group.assignment.interval" => Broker coordinators.assignment_interval, Harmless, time(0, MINUTE), "100ms";
    "Minimum time between two assignments of the partitions of a consumer group, so that a thousand members that join together cause a few assignments and not a thousand."

    "offsets.retention" => Broker coordinators.offsets_retention, Highest, time(MINUTE, 1000 * YEAR), "7d";
    "Minimum time for which the committed offsets of a consumer group are kept after its last member has left or, without members, after its last commit. They then stay as long as one of them points at a record that is kept, unless the coordinator needs their room."

    "transactions.partitions" => Broker coordinators.transaction_partitions, Harmless, number(1, 1000), "16";
    "Number of coordinators of transactions, like `groups.partitions`: partitions of the internal topic `__transactions`."

    "transaction.max.timeout" => Broker coordinators.transaction_timeout_max, Reported, time(SECOND, DAY), "15m",
        aliases ["transaction.max.timeout.ms"];
    "Longest timeout that a transactional producer may choose. A transaction that is open for longer than its timeout is aborted; until then it holds back the readers of committed records."

    "transactional.id.expiration" => Broker coordinators.transactional_id_expiration, Highest, time(MINUTE, 1000 * YEAR), "7d",
        aliases ["transactional.id.expiration.ms"];
    "Time after which a transactional id is forgotten if no producer uses it."

    "durability" => Topic durability, Prefer("synced"), Kind::Choice(DURABILITIES), "synced";
    "When a record counts as written. synced: when it is on disk, so that an acknowledged record survives a power failure; many waiting requests share one sync. replicated: when it is in the memory of every in-sync replica, which survives the death of the process, but not that of a machine with the only replica; it is written to disk within `flush.max.delay` or `flush.bytes`."

    "flush.max.delay" => Topic flush_max_delay, Lowest, time(1, HOUR), "100ms";
    "With `durability = replicated`: the longest time until appended records are synced to disk."

    "flush.bytes" => Topic flush_bytes, Lowest, size(4 * KIB, TIB), "64MiB";
    "With `durability = replicated`: this many unsynced bytes start a sync before `flush.max.delay` is over."

    "min.insync.replicas" => Topic min_insync_replicas, MedianWithAutoAbove(1), number(1, 32), "auto", none "auto";
    "Minimum number of in-sync replicas for which produce requests with acks=all are accepted and new records become readable. With auto it is 2 for a topic with three or more replicas, otherwise 1. The controller sets it when a topic is created or changed, and it is the same for the whole cluster."

    "retention.ms" => Topic retention_ms, Highest, time(1, 1000 * YEAR), "7d", none "unlimited",
        aliases ["log.retention.ms"];
    "Time for which records are kept, from their arrival, or from their timestamp if that is later. A segment is deleted as a whole, when its newest record is older than this, so a record may stay an eighth longer. Does not apply with `cleanup.policy = compact`."

    "retention.bytes" => Topic retention_bytes, Highest, size(0, 1024 * TIB), "unlimited", none "unlimited",
        aliases ["log.retention.bytes"];
    "Bytes of each partition that are kept. The oldest segments are deleted as long as the rest has at least this size; so is a part of a segment, if the partition has twice this size. Does not apply with `cleanup.policy = compact`."

    "tiered" => Topic tiered, MajorityOr("off"), Kind::Choice(TIERINGS), "off";
    "Whether records are uploaded to `tier.store`. on: they are, and leave the brokers' disks after the local retention; `retention.ms` and `retention.bytes` cover both tiers. paused: nothing more is uploaded or evicted, and stored records stay readable. A compacted topic stays on the disks, and the store has a copy for recovery. The broker's default applies to new topics only."

    "local.retention.ms" => Topic local_retention_ms, Reported, time(0, 1000 * YEAR), "1d", none "unlimited",
        aliases ["log.local.retention.ms"];
    "With `tiered = on`: age at which a segment that is in the store is removed from the brokers' disks. It goes earlier if free space falls below twice `storage.min.free.bytes`."

    "local.retention.bytes" => Topic local_retention_bytes, Reported, size(0, 1024 * TIB), "unlimited", none "unlimited",
        aliases ["log.local.retention.bytes"];
    "With `tiered = on`: bytes of each partition that are kept on the brokers' disks. Records that are not in the store yet always stay."

    "tier.upload.interval" => Topic tier_upload_interval, Lowest, time(1, DAY), "5m";
    "With `tiered = on`: time after which new records are uploaded even if they are less than 64MiB. Less than 1MiB waits twelve times as long, which saves requests. A cluster that is lost loses what was not uploaded."

    "segment.bytes" => Topic segment_bytes, Harmless, size(64 * KIB, 2 * GIB - KIB), "256MiB",
        aliases ["log.segment.bytes"];
    "Size of a segment file. Its address space is reserved at once, its disk space step by step as the segment grows. At least `max.message.bytes`."

    "segment.ms" => Topic segment_ms, Harmless, time(1, 1000 * YEAR), "7d", aliases ["log.roll.ms"];
    "Age at which a segment is closed even if it is not full, so that it can be compacted or expire. An eighth of `retention.ms` closes it as well, if that is shorter. Less than 1s counts as 1s."

    "index.interval.bytes" => Topic index_interval_bytes, Harmless, size(256, 16 * MIB), "4KiB",
        aliases ["log.index.interval.bytes"];
    "Bytes of log between two entries of the offset and time indexes. A smaller value makes look-ups faster and the indexes larger."

    "max.message.bytes" => Topic max_message_bytes, Reported, size(KIB, BATCH_BYTES_MAX_LIMIT as u64), "2MiB",
        aliases ["message.max.bytes"];
    "Maximum size of a record batch, including its header, as compressed. The default leaves room for the header and framing of a batch with 1 MiB of record values."

    "verify.compressed.batches" => Topic verify_compressed, Prefer("on"), Kind::Choice(SWITCH), "off";
    "Whether compressed batches have a tight limit. The broker decompresses and verifies every batch before it stores it. With on, a batch may decompress to 16 times `max.message.bytes`, and the batches of a request together to 16 times the sum of `max.message.bytes` and their own size. With off, a batch may decompress to 128 MiB, unless the topic is compacted or demands a schema."

    "cleanup.policy" => Topic cleanup_policy, MajorityOr("none"), Kind::Choice(CLEANUP_POLICIES), "delete",
        aliases ["log.cleanup.policy"];
    "How old records are removed. delete: whole segments are deleted, by `retention.ms` and `retention.bytes`. compact: of each key the newest record is kept, and older ones are removed; the retention settings do not apply. delete,compact: both. none: neither, so all records stay. A new topic keeps the policy that it was created with, so the broker's default applies to new topics only."

    "min.cleanable.dirty.ratio" => Topic dirty_ratio_min, Harmless, Kind::Ratio, "0.5",
        aliases ["log.cleaner.min.cleanable.ratio"];
    "With compaction: a partition is compacted when at least this share of its bytes has been written since the last time. A lower value saves space and costs more reading and writing."

    "min.compaction.lag.ms" => Topic compaction_lag_min, Highest, time(0, 1000 * YEAR), "0ms",
        aliases ["log.cleaner.min.compaction.lag.ms"];
    "With compaction: time for which every record is kept, even if a newer one has its key. It counts from the record's arrival."

    "max.compaction.lag.ms" => Topic compaction_lag_max, Highest, time(1, 1000 * YEAR), "unlimited", none "unlimited",
        aliases ["log.cleaner.max.compaction.lag.ms"];
    "With compaction: time after which a record is subject to compaction, even if `min.cleanable.dirty.ratio` is not reached. It limits how long a deleted value can remain on disk, also if nothing more is written. At least `min.compaction.lag.ms`. With unlimited, the broker chooses: it compacts a week after that minimum."

    "delete.retention.ms" => Topic tombstone_retention, Highest, time(0, 1000 * YEAR), "1d",
        aliases ["log.cleaner.delete.retention.ms"];
    "With compaction: time for which a tombstone, a record without a value that deletes its key, is kept after all replicas have compacted it. A consumer that reads the whole topic within this time learns of every deletion."

    "compression.type" => Topic compression, Harmless, Kind::Choice(COMPRESSIONS), "producer";
    "Compression of stored batches. producer: as the producer compressed them. Recompression is not supported yet."

    "message.timestamp.type" => Topic timestamp, MajorityOr("create"), Kind::Choice(TIMESTAMPS), "create",
        aliases ["log.message.timestamp.type"];
    "Source of a record's timestamp. create: the producer. log-append: the leader, when it appends the record."

    "message.timestamp.before.max.ms" => Topic timestamp_before_max, Reported, time(0, 1000 * YEAR), "unlimited",
        none "unlimited", aliases ["log.message.timestamp.before.max.ms"];
    "Maximum time by which a record's timestamp may precede the cluster's time. Batches with older records are rejected."

    "message.timestamp.after.max.ms" => Topic timestamp_after_max, Reported, time(0, 1000 * YEAR), "1h",
        none "unlimited", aliases ["log.message.timestamp.after.max.ms"];
    "Maximum time by which a record's timestamp may exceed the cluster's time. Batches with later records are rejected, because they would keep their segment from expiring."
};
