//! A resource runs out. Other clients go on, the operator gets in, the resource is named, and nothing is called damaged.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use highwater_client::{Client, NewTopic};
use highwater_protocol::error_code::ErrorCode;
use highwater_rig::{BrokerProcess, Cleanup, Launch};
use highwater_tests::broker_process::binary;
use highwater_tests::raw::{RawClient, assert_refused};
use highwater_tests::small_disk::SmallDisk;
use highwater_tests::waiting::until;

use super::{Operator, Patient, shell};

/// A broker process with the topic `small`.
struct Scene {
    broker: BrokerProcess,
    operator: Operator,
    log: PathBuf,
}

impl Scene {
    /// `prefix` is a command of the shell, to which the broker's is appended.
    async fn start(dir: &Path, prefix: &str, settings: &[&str]) -> Self {
        let script = format!("{prefix} \"$0\" \"$@\"");
        let log = dir.join("log");
        let launch = Launch::new(binary(), "127.0.0.1:0", &dir.join("data"))
            .settings([
                "kafka.listeners=off",
                "network.threads=1",
                "heal.disk.max.percent=100",
            ])
            .settings(settings)
            .behind(&["sh", "-c", script.as_str()].map(str::to_owned))
            .log_to(&log);
        let broker = BrokerProcess::start(&launch, &Cleanup::default()).unwrap();
        let operator = Operator::at(broker.address());
        operator.run("highwater topic create small").await;
        Self {
            broker,
            operator,
            log,
        }
    }

    /// Runs a line that ends with a subcommand, which must succeed at its first attempt.
    async fn ok(&self, line: &str) -> String {
        let line = format!("{line} -b {}", self.broker.address());
        shell(&line).await.ok()
    }

    async fn serves_others_and_has_no_damage(&self) {
        self.ok("echo a | highwater produce small").await;
        assert_eq!(self.ok("highwater consume small -g g -e").await, "a\n");
        self.operator.sees_cured("replica-offline").await;
    }

    fn logs(&self, text: &str) {
        until(text, || {
            std::fs::read_to_string(&self.log).unwrap().contains(text)
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_may_have_more_partitions_than_the_broker_has_file_descriptors() {
    let dir = tempfile::tempdir().unwrap();
    let scene = Scene::start(dir.path(), "ulimit -n 192 && exec", &[]).await;
    scene.ok("highwater topic create wide -p 200").await;
    scene
        .ok("seq -f %g:v 2000 | highwater produce wide -K :")
        .await;
    scene.serves_others_and_has_no_damage().await;
    let read = scene.ok("highwater consume wide -g all -e").await;
    assert_eq!(read.lines().count(), 2000);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_gets_in_from_an_address_that_has_leaked_all_its_connections() {
    let dir = tempfile::tempdir().unwrap();
    let scene = Scene::start(dir.path(), "exec", &["network.connections.per.ip.max=8"]).await;
    let address = scene.broker.address();
    let mut leaked = Vec::new();
    until("all connections are leaked", || {
        leaked.extend(RawClient::try_hello_as(address, None, None).unwrap());
        leaked.len() == 8
    });
    assert_refused(
        RawClient::try_hello_as(address, None, None).unwrap(),
        ErrorCode::Busy,
    );
    let other = RawClient::connect_from(IpAddr::from([127, 0, 0, 2]), address);
    other.unwrap().greeted().assert_served();

    scene.logs("connections are refused: 127.0.0.1 has 8 open");
    let operator = &scene.operator;
    operator
        .finds("connections-refused", "127.0.0.1 had 8")
        .await;
    let console = Client::builder().client_name("highwater-console");
    let console = console.seed(address.to_string()).connect().await.unwrap();
    console.admin().describe_topic("small").await.unwrap();
    let line = format!("echo b | highwater produce small --timeout 1s -b {address}");
    assert_ne!(shell(&line).await.status, 0, "records need a regular place");
    drop(leaked);
    scene.serves_others_and_has_no_damage().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_can_lift_a_used_up_quota_of_connections() {
    let (_broker, patient) = Patient::start(|_| {}).await;
    let operator = &patient.operator;
    operator
        .run("highwater quota set --for-address 127.0.0.1 connections=1")
        .await;
    // With this request, its connection begins to count.
    patient.create(NewTopic::new("orders")).await;
    operator
        .run("highwater quota delete --for-address 127.0.0.1")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_and_the_log_name_a_quota_that_slows_a_client_down() {
    let dir = tempfile::tempdir().unwrap();
    let scene = Scene::start(dir.path(), "exec", &[]).await;
    scene.operator.sees_cured("quota-reached").await;
    scene
        .ok("highwater quota set --for-client greedy requests=2")
        .await;
    let greedy = Client::builder().client_name("greedy");
    let greedy = greedy.seed(scene.broker.address().to_string());
    let admin = greedy.connect().await.unwrap().admin();
    let ask = || admin.describe_topic("small");
    tokio::try_join!(ask(), ask(), ask(), ask(), ask()).unwrap();
    let finding = scene.operator.finds("quota-reached", "held back").await;
    finding.advises("log names the clients");
    scene.logs("a quota slows a client down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_gets_no_more_threads_works_with_those_that_it_has() {
    // The limit does not apply to root, so the broker runs as another user who may still use root's files.
    let user = if rustix::process::getuid().is_root() {
        "setpriv --reuid=54321 --inh-caps=+dac_override --ambient-caps=+dac_override"
    } else {
        ""
    };
    let dir = tempfile::tempdir().unwrap();
    let scene = Scene::start(dir.path(), &format!("exec {user}"), &[]).await;
    let limit = format!("{user} prlimit --pid {} --nproc", scene.broker.pid());
    let before = shell(&format!("{limit} -o SOFT --noheadings")).await.ok();
    shell(&format!("{limit}=1:")).await.ok();
    scene.ok("highwater topic create wide -p 16").await;
    scene.serves_others_and_has_no_damage().await;
    scene.logs("short of threads");
    let finding = scene.operator.finds("resource-short", "of threads").await;
    finding.advises("ulimit -u for threads");
    shell(&format!("{limit}={}:", before.trim())).await.ok();
    scene.operator.sees_cured("resource-short").await;
}

/// A segment that gets no address space fails with the same error as one that gets no mapping, whose limit cannot be set for
/// a single process.
#[tokio::test(flavor = "multi_thread")]
async fn a_segment_that_cannot_be_mapped_holds_up_only_its_own_producer() {
    let dir = tempfile::tempdir().unwrap();
    // Otherwise each new thread would reserve address space for a heap of its own.
    let prefix = "exec env MALLOC_ARENA_MAX=1";
    let scene = Scene::start(dir.path(), prefix, &["segment.bytes=4MiB"]).await;
    let mut client = RawClient::hello(scene.broker.address());
    client.create_topic_with("huge", 1, &[("segment.bytes", "2000MiB")]);
    let limit = format!("prlimit --pid {} --as", scene.broker.pid());
    shell(&format!("{limit}=2000000000:")).await.ok();
    let produce = "echo b | highwater produce huge";
    let line = format!("{produce} --timeout 2s -b {}", scene.broker.address());
    assert_ne!(shell(&line).await.status, 0);
    scene.ok("echo a | highwater produce small").await;
    scene.operator.sees_cured("replica-offline").await;
    shell(&format!("{limit}=unlimited:")).await.ok();
    scene.ok(produce).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_for_which_there_are_too_few_inodes_waits_and_leaves_the_rest_to_others() {
    let dir = tempfile::tempdir().unwrap();
    let _disk = SmallDisk::require(dir.path(), 8192);
    let remount = format!("mount {} -o remount,nr_inodes", dir.path().display());
    shell(&format!("{remount}=700")).await.ok();
    let scene = Scene::start(dir.path(), "exec", &[]).await;
    RawClient::hello(scene.broker.address()).create_topic("wide", 250);
    let finding = scene.operator.finds("resource-short", "lacks inodes").await;
    scene.logs("inodes of the disk are kept for other logs");
    scene.serves_others_and_has_no_damage().await;
    finding.advises("enlarge the file system");
    shell(&format!("{remount}=10000")).await.ok();
    scene.operator.sees_cured("resource-short").await;
    scene.ok("echo b | highwater produce wide -p 249").await;
}
