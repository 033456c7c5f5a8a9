//! Real clients of Kafka, unmodified, against a cluster of three brokers. `.ci/kafka` installs them and runs this;
//! `tests/kafka` has what they do.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::Duration;

use highwater_broker::EmbeddedCluster;
use highwater_client::{Client, Offset, OffsetSpec, Until};
use highwater_config::BrokerConfig;
use highwater_tests::{embedded, http, workspace_root};

mod avro_validator;
mod cut_off;
mod examples;
mod exchange;
mod logins;
mod manual;
mod mirror;
mod queues;
mod racks;
mod refusals;
mod resume;
mod schemas;
mod system_calls;
mod tier;

const BROKERS: usize = 3;

async fn start() -> EmbeddedCluster {
    start_with(|_| ()).await
}

async fn start_with(configure: impl Fn(&mut BrokerConfig)) -> EmbeddedCluster {
    let started = EmbeddedCluster::start_with(BROKERS, |_, config| {
        config.healing.disk_percent_max = 100;
        // No other program uses the ports of this address while the broker is down.
        let (host, _) = config.listen.rsplit_once(':').unwrap();
        config.kafka.listeners = Some(vec![format!("kafka://{host}:0")]);
        configure(config);
    });
    started.await.unwrap()
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| panic!("`.ci/kafka` sets {name}"))
}

/// The environment in which a driver runs, which decides the version of its client.
#[derive(Debug, Clone, Copy)]
enum Runtime {
    Python,
    OldPython,
    Quix,
    Java4,
    Java3,
    Shell,
    Rskafka,
    KafkaGo,
}

/// A driver in `tests/kafka` with its first arguments, and then the addresses of the brokers.
fn driver(runtime: Runtime, words: &str, cluster: &EmbeddedCluster) -> Command {
    let servers = (0..BROKERS).map(|index| cluster.broker(index).kafka_address().to_string());
    driver_at(runtime, words, &servers.collect::<Vec<_>>().join(","))
}

/// Like [`driver`], with these addresses, which are separated by commas.
fn driver_at(runtime: Runtime, words: &str, servers: &str) -> Command {
    let mut command = Command::new("timeout");
    command.arg("300").env("PYTHONDONTWRITEBYTECODE", "1");
    // Most of a short run in Java is the compilation of the driver, which takes half as long without the optimizing compiler.
    command.env("JDK_JAVA_OPTIONS", "-XX:TieredStopAtLevel=1");
    let class_path = |version: u8| variable(&format!("KAFKA_{version}_CLASSPATH"));
    match runtime {
        Runtime::Python => command.arg(variable("KAFKA_PYTHON")),
        Runtime::OldPython => command.arg(variable("KAFKA_OLD_PYTHON")),
        Runtime::Quix => command.arg(variable("KAFKA_QUIX_PYTHON")),
        Runtime::Java4 => command.arg("java").env("CLASSPATH", class_path(4)),
        Runtime::Java3 => command.arg("java").env("CLASSPATH", class_path(3)),
        Runtime::Shell => command.arg("bash"),
        Runtime::Rskafka => command.arg(variable("KAFKA_RSKAFKA")),
        Runtime::KafkaGo => command.arg(variable("KAFKA_GO")),
    };
    command.current_dir(workspace_root().join("tests/kafka"));
    command.args(words.split_whitespace());
    command.arg(servers);
    command
}

/// A driver with a scenario of its own, which also gets the number of brokers.
fn scenario(runtime: Runtime, name: &str, cluster: &EmbeddedCluster) -> Command {
    let mut command = driver(runtime, name, cluster);
    command.arg(BROKERS.to_string());
    command
}

/// Runs a driver to its end, and returns its output.
async fn finish(mut command: Command) -> String {
    let output = tokio::task::spawn_blocking(move || command.output().unwrap());
    let output = output.await.unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {text}{errors}", output.status);
    text.into_owned()
}

/// The number of requests of an API that the brokers have answered, by version.
async fn requests(cluster: &EmbeddedCluster, api: &str) -> BTreeMap<u32, u64> {
    let prefix = format!("highwater_kafka_requests_total{{api=\"{api}\",version=\"");
    let mut counts = BTreeMap::new();
    for index in 0..BROKERS {
        let (_, metrics) = http::get(cluster.broker(index).admin_address(), "/metrics").await;
        let samples = metrics.lines();
        for line in samples.filter_map(|line| line.strip_prefix(&prefix)) {
            let (version, count) = line.split_once("\"} ").unwrap();
            *counts.entry(version.parse().unwrap()).or_default() += count.parse::<u64>().unwrap();
        }
    }
    counts
}

/// Runs a scenario. Returns the versions of EndTxn that it has used: the second protocol of transactions begins with 5.
async fn run(runtime: Runtime, name: &str) -> BTreeSet<u32> {
    let cluster = start().await;
    finish(scenario(runtime, name, &cluster)).await;
    let versions = requests(&cluster, "EndTxn").await.into_keys().collect();
    cluster.shutdown().await.unwrap();
    versions
}

#[tokio::test(flavor = "multi_thread")]
async fn librdkafka_passes_the_client_scenario() {
    assert_eq!(run(Runtime::Python, "confluent.py").await, [1].into());
}

/// What aiokafka has committed and aborted, librdkafka and the native client see in the same way.
#[tokio::test(flavor = "multi_thread")]
async fn kcat_and_the_native_client_read_only_the_transactions_that_aiokafka_committed() {
    for runtime in [Runtime::Python, Runtime::OldPython] {
        let cluster = start().await;
        finish(scenario(runtime, "aio.py", &cluster)).await;
        let read = values(&cluster, "aio").await;
        assert_eq!(read[500..], ["transaction 1", "transaction 3"]);
        let mut kcat = Command::new("timeout");
        kcat.args(["60", "kcat", "-Ce", "-t", "aio", "-b"]);
        kcat.arg(cluster.broker(0).kafka_address().to_string());
        assert_eq!(finish(kcat).await.lines().collect::<Vec<_>>(), read);
        cluster.shutdown().await.unwrap();
    }
}

/// The committed values of a topic, as the native client reads them.
async fn values(cluster: &EmbeddedCluster, topic: &str) -> Vec<String> {
    values_of(&embedded::client(cluster).await, topic).await
}

async fn values_of(client: &Client, topic: &str) -> Vec<String> {
    let reader = client.reader(topic).until(Until::End).build();
    let mut reader = reader.await.unwrap();
    let mut values = Vec::new();
    while let Some(read) = reader.next().await.unwrap() {
        values.push(String::from_utf8(read.record.value.unwrap().to_vec()).unwrap());
    }
    values
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_python_passes_the_client_scenario() {
    run(Runtime::Python, "pure_python.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn java_4_passes_the_client_scenario_with_transaction_protocol_v2() {
    assert_eq!(run(Runtime::Java4, "Jvm.java").await, [5].into());
}

/// With the first protocol of transactions.
#[tokio::test(flavor = "multi_thread")]
async fn the_kafka_3_java_client_works_with_transaction_protocol_v1() {
    assert_eq!(run(Runtime::Java3, "Jvm.java").await, [4].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_connect_runs_connectors_against_the_cluster() {
    run(Runtime::Python, "connect.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn consumer_groups_migrate_to_kip_848_and_back_by_rolling_restarts() {
    run(Runtime::Python, "migration.py").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quix_streams_counts_exactly_once() {
    assert_eq!(run(Runtime::Quix, "quix.py").await, [1].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_go_administers_topics_and_groups() {
    let cluster = start().await;
    let mut command = driver(Runtime::KafkaGo, "", &cluster);
    command.args(["administer", &BROKERS.to_string()]);
    finish(command).await;
    cluster.shutdown().await.unwrap();
}

/// What four clients have written, each of them has read as a member of the same group, and the native client reads it, too.
#[tokio::test(flavor = "multi_thread")]
async fn four_client_libraries_share_one_consumer_group() {
    let cluster = start().await;
    finish(scenario(Runtime::Python, "mixed.py", &cluster)).await;
    let mut by_client = BTreeMap::<String, u32>::new();
    for value in values(&cluster, "mixed").await {
        let (client, _) = value.split_once(' ').unwrap();
        *by_client.entry(client.to_owned()).or_default() += 1;
    }
    let expected = ["aio", "confluent", "java", "pure"].map(|client| (client.to_owned(), 500));
    assert_eq!(by_client, BTreeMap::from(expected));
    cluster.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_survive_killed_brokers() {
    restart_each_broker(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_survive_a_rolling_restart() {
    restart_each_broker(false).await;
}

/// Each broker is down once while idempotent producers and the consumers of both protocols work, in Java and with librdkafka.
async fn restart_each_broker(is_killed: bool) {
    let mut cluster = start().await;
    let running = tokio::spawn(finish(scenario(Runtime::Python, "failover.py", &cluster)));
    let client = embedded::client(&cluster).await;
    highwater_tests::waiting::eventually("Java's producer works", || async {
        let admin = client.admin();
        let ends = admin.list_offsets("failover", OffsetSpec::Latest).await;
        ends.is_ok_and(|ends| ends.iter().any(|end| end.offset > Some(Offset::ZERO)))
    })
    .await;
    for index in 0..BROKERS {
        tokio::time::sleep(Duration::from_secs(4)).await;
        match is_killed {
            true => cluster.kill(index).await.unwrap(),
            false => cluster.stop(index).await.unwrap(),
        }
        tokio::time::sleep(Duration::from_secs(3)).await;
        cluster.restart(index).await.unwrap();
    }
    let sent: u32 = running.await.unwrap().trim().parse().unwrap();
    let expected: Vec<_> = (0..sent).map(|number| number.to_string()).collect();
    assert!(sent > 100 && values(&cluster, "idempotent").await == expected);
    cluster.shutdown().await.unwrap();
}
