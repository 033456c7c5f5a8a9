//! Kafka's `server.properties` as the configuration file.

use super::*;

/// The settings of the files that Kafka ships, apart from those of its mode.
const SHIPPED: &str = "\
num.network.threads=3
num.io.threads=8
socket.send.buffer.bytes=102400
socket.receive.buffer.bytes=102400
socket.request.max.bytes=104857600
log.dirs=/srv/no-kafka-logs
num.partitions=1
num.recovery.threads.per.data.dir=1
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
log.retention.check.interval.ms=300000
";

const ZOOKEEPER: &str = "\
broker.id=0
zookeeper.connect=localhost:2181
zookeeper.connection.timeout.ms=18000
group.initial.rebalance.delay.ms=0
";

const KRAFT: &str = "\
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@localhost:9093
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
";

fn properties(text: &str) -> Result<Loaded, ConfigErrors> {
    load_text(Path::new("server.properties"), text)
}

#[test]
fn kafkas_sample_zookeeper_file_loads_with_one_warning_for_ignored_settings() {
    let text = format!("{ZOOKEEPER}{SHIPPED}");
    let loaded = properties(&text).unwrap();
    loaded.config.check_mode_is_chosen().unwrap();
    let same = load_sets(&[
        "node.id=0",
        "network.threads=3",
        "network.frame.bytes.max=100MiB",
        "network.connection.in.flight.bytes.max=100MiB",
        "data.dir=/srv/no-kafka-logs",
        "storage.recovery.threads=1",
        "segment.bytes=1GiB",
        "storage.retention.check.interval=5m",
    ]);
    assert_eq!(loaded.config, same.unwrap().config);
    let ignored = "server.properties: these settings of Kafka have no effect here and are ignored: zookeeper.connect, \
        zookeeper.connection.timeout.ms, group.initial.rebalance.delay.ms, num.io.threads, socket.send.buffer.bytes, \
        socket.receive.buffer.bytes, offsets.topic.replication.factor, transaction.state.log.replication.factor, \
        transaction.state.log.min.isr";
    assert_eq!(loaded.warnings, [ignored]);
    let by_content = load_text(Path::new("/dev/fd/63"), &text).unwrap();
    assert_eq!(by_content.config, loaded.config);
}

#[test]
fn kafkas_sample_kraft_file_is_accepted_once_security_mode_is_set() {
    let config = properties(&format!("{KRAFT}{SHIPPED}")).unwrap().config;
    assert_eq!(
        config.value("listeners").unwrap(),
        "PLAINTEXT://0.0.0.0:9092"
    );
    assert_eq!(config.kafka.advertised, ["PLAINTEXT://localhost:9092"]);
    let error = config.check_mode_is_chosen().unwrap_err().to_string();
    assert!(error.contains("--set security.mode=off"), "{error}");
    let open = properties(&format!("{KRAFT}{SHIPPED}security.mode=off")).unwrap();
    open.config.check_mode_is_chosen().unwrap();
    open.config.check_listener_names().unwrap();
}

#[test]
fn kafka_properties_are_translated_to_equivalent_highwater_settings() {
    for (text, key, value) in [
        ("log.retention.hours = 48 ", "retention.ms", "2d"),
        (
            "log.retention.hours=2147483647",
            "retention.ms",
            "unlimited",
        ),
        (
            "log.retention.hours\u{a0}=\u{a0}-1",
            "retention.ms",
            "unlimited",
        ),
        (
            "log.retention.minutes=5\nlog.retention.hours=1",
            "retention.ms",
            "5m",
        ),
        (
            "log.retention.minutes=5\nlog.retention.ms=9000",
            "retention.ms",
            "9s",
        ),
        (
            "log.retention.ms=9223372036854775807",
            "retention.ms",
            "unlimited",
        ),
        ("log.roll.hours:2", "segment.ms", "2h"),
        ("offsets.retention.minutes=1440", "offsets.retention", "1d"),
        ("offsets.topic.num.partitions=50", "groups.partitions", "50"),
        (
            "leader.imbalance.check.interval.seconds=300",
            "leader.balance.interval",
            "5m",
        ),
        (
            "auto.leader.rebalance.enable=false\nleader.imbalance.check.interval.seconds=300",
            "leader.balance.interval",
            "off",
        ),
        ("broker.id=-1", "node.id", "auto"),
        ("broker.id=2\nnode.id=2", "node.id", "2"),
        ("broker.rack=", "rack", "none"),
        ("log.dir=/a\nlog.dirs=/b", "data.dir", "/b"),
        (
            "max.connections=100",
            "network.connections.per.ip.max",
            "100",
        ),
        (
            "max.connections=2147483647",
            "network.connections.max",
            "20000",
        ),
        ("compression.type=lz4", "compression.type", "producer"),
        (
            "advertised.listeners=PLAINTEXT://a:1",
            "listeners",
            "PLAINTEXT://0.0.0.0:9092",
        ),
        (
            "listeners=A://:1\nadvertised.listeners=A://:1",
            "advertised.listeners",
            "",
        ),
        (
            "listeners=a\\://h\\:1,\\\n  B://h:2",
            "listeners",
            "A://h:1,B://h:2",
        ),
        (
            "zookeeper.connect=zk:2181\ncluster.seeds=",
            "cluster.seeds",
            "",
        ),
        (
            "process.roles=broker\ncluster.seeds=a:1,b:1",
            "cluster.seeds",
            "a:1,b:1",
        ),
        // TOML stays TOML under any name.
        ("[network]\nthreads = 2 # two", "network.threads", "2"),
    ] {
        let loaded = properties(text).unwrap_or_else(|errors| panic!("{text}: {errors}"));
        assert_eq!(loaded.config.value(key).unwrap(), value, "{text}");
    }
}

#[test]
fn a_duplicate_property_takes_its_last_value_and_a_warning_names_both_lines() {
    let loaded = properties("num.partitions=1\n\nnum.partitions=3").unwrap();
    assert_eq!(loaded.config.new_topics.partitions, 3);
    let warning = "server.properties:1: `num.partitions` is ignored, because line 3 overrides it";
    assert_eq!(loaded.warnings, [warning]);
}

#[test]
fn settings_that_are_unsafe_to_ignore_are_refused_with_line_and_reason() {
    for (text, reason) in [
        ("ssl.keystore.password=hunter2", "--secure"),
        (
            "listener.name.a.plain.sasl.jaas.config=x required \\\n password=\"hunter2\";",
            "--secure",
        ),
        ("authorizer.class.name=a.B", "--secure"),
        ("allow.everyone.if.no.acl.found=false", "--secure"),
        ("security.inter.broker.protocol=SSL", "--secure"),
        (
            "listener.security.protocol.map=C:SSL\ncontroller.listener.names=C",
            "plain text",
        ),
        ("create.topic.policy.class.name=a.B", "plug-ins"),
        ("max.connection.creation.rate=5", "quota set"),
        ("delete.topic.enable=never", "`delete.topic.enable`"),
        (
            "log.message.timestamp.difference.max.ms=60000",
            "any timestamp",
        ),
        ("log.cleaner.enable=false", "`cleanup.policy=none`"),
        ("replica.selector.class=a.B", "RackAwareReplicaSelector"),
        (
            "controller.quorum.voters=1@a:1,2@b:1,3@c:1",
            "`cluster.seeds`",
        ),
        ("zookeeper.connect=zk:2181/kafka", "`cluster.seeds`"),
        ("process.roles=controller", "no separate controllers"),
        ("min.insync.replica=2", "did you mean `min.insync.replicas`"),
        (
            "log.retention.hour=9000",
            "did you mean `log.retention.hours`",
        ),
        ("log.retention.hours=a week", "not a whole number"),
        ("log.dirs=C:\\kafka\\logs", "Windows path"),
        ("log.dirs=C:\\users", "backslash"),
        ("bootstrap.servers=a:1", "Kafka's clients"),
        ("{\"password\": \"hunter2\"}", "`name=value`"),
    ] {
        let errors = messages(&properties(&format!("# A comment\n{text}")).unwrap_err());
        assert_eq!(errors.len(), 1, "{text}: {errors:?}");
        assert!(errors[0].starts_with("server.properties:2: "), "{errors:?}");
        assert!(errors[0].contains(reason), "{text}: {errors:?}");
        assert!(!errors[0].contains("hunter2"), "{errors:?}");
    }
}

#[test]
fn a_listener_with_a_secure_protocol_needs_security_on() {
    for (name, protocol) in [
        ("SSL", "SSL"),
        ("outside", "SASL_SSL"),
        ("A", "SASL_PLAINTEXT"),
    ] {
        let text = format!(
            "listeners={name}://localhost:1\nadvertised.listeners={name}://h:1\n\
             listener.security.protocol.map={}:{protocol}\nsecurity.mode=off",
            name.to_uppercase()
        );
        let config = properties(&text).unwrap().config;
        let error = config.check_listener_names().unwrap_err().to_string();
        assert!(
            error.contains(&format!("{protocol} would serve plain text")),
            "{error}"
        );
    }
}

#[test]
fn kafkas_settings_for_deletion_and_for_reads_from_followers_are_taken_over() {
    let text = "delete.topic.enable=false\n\
        replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector\n";
    let config = properties(text).unwrap().config;
    assert!(!config.deletes_topics);
    assert!(config.replication.follower_reads);
}
