//! Disks that are slow, hang or fail to read. `strace` delays or fails the system calls of a broker's process.

use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use highwater_client::{NewTopic, Producer, ProducerRecord};
use highwater_diagnosis::State;
use highwater_rig::{BrokerProcess, Cleanup, Launch};
use highwater_tests::broker_process::binary;
use highwater_tests::cluster_process::ClusterProcess;
use highwater_tests::command_line::{command_at, run_command};
use highwater_tests::rot::{dir_of_topic, files};
use highwater_tests::waiting::until;
use rustix::process::{Pid, Signal, kill_process};

use super::{Operator, Patient};

const STRACE: [&str; 5] = ["strace", "-f", "-qq", "-o", "/dev/null"];

fn launch(dir: &Path) -> Launch {
    let launch = Launch::new(binary(), "127.0.0.1:0", &dir.join("data"));
    let launch = launch.settings(["groups.partitions=1"]);
    launch.log_to(&dir.join("log"))
}

async fn start(launch: &Launch) -> (BrokerProcess, Patient) {
    let broker = BrokerProcess::start(launch, &Cleanup::default()).unwrap();
    let patient = Patient::at(broker.address()).await;
    (broker, patient)
}

fn tracer_of(broker: &BrokerProcess) -> Option<Pid> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
    let mut lines = status.lines();
    let pid = lines.find_map(|line| line.strip_prefix("TracerPid:"))?;
    Pid::from_raw(pid.trim().parse().unwrap())
}

fn delay_syncs(broker: &BrokerProcess, delay: &str) -> Child {
    spoil_syncs(broker, &format!("delay_exit={delay}"))
}

fn spoil_syncs(broker: &BrokerProcess, fault: &str) -> Child {
    let mut strace = Command::new(STRACE[0]);
    strace.args(&STRACE[1..]).arg("--trace=msync,fdatasync");
    strace.arg(format!("--inject=msync,fdatasync:{fault}"));
    strace.arg("-p").arg(broker.pid().to_string());
    let strace = strace.spawn().unwrap();
    until("strace is attached", || tracer_of(broker).is_some());
    strace
}

/// Ends `strace`. The broker continues.
fn repair_disk(broker: &BrokerProcess) {
    kill_process(tracer_of(broker).unwrap(), Signal::KILL).unwrap();
}

/// Each record takes a sync of its own.
async fn write_one_by_one(producer: &Producer, records: u64) {
    for _ in 0..records {
        let record = ProducerRecord::new("orders", "record");
        producer.send(record).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_whose_metadata_log_fails_starts_again_until_its_disk_works() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, patient) = start(&launch(dir.path())).await;
    let log = || std::fs::read_to_string(dir.path().join("log")).unwrap();
    let address = broker.address().to_string();
    let run = |line: &str, input: &[u8]| run_command(&mut command_at(&address, line), input);
    patient.create(NewTopic::new("orders").partitions(1)).await;
    run("produce orders", b"before\n").ok();

    let mut strace = spoil_syncs(&broker, "error=EIO");
    run("topic create other --timeout 2s", b"");
    until("a restart has failed", || {
        log().contains("did not start again")
    });
    assert!(log().contains("the metadata log failed"), "{}", log());
    repair_disk(&broker);
    strace.wait().unwrap();

    // Its port is closed until the next attempt.
    until("it has started again", || {
        run("topic list", b"").status == 0
    });
    run("produce orders --timeout 50s", b"after\n").ok();
    assert_eq!(
        run("consume orders -o start -e", b"").ok(),
        "before\nafter\n"
    );
    broker.stop().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_copy_of_a_partition_comes_back_by_itself_after_a_failed_sync() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, patient) = start(&launch(dir.path())).await;
    let address = broker.address().to_string();
    let run = |line: &str, input: &[u8]| run_command(&mut command_at(&address, line), input);
    patient.create(NewTopic::new("orders").partitions(1)).await;
    run("produce orders", b"before\n").ok();

    // Only the threads that sync partitions. `strace` ends with them.
    let tasks = std::fs::read_dir(format!("/proc/{}/task", broker.pid())).unwrap();
    let mut threads: Vec<_> = tasks.map(|task| task.unwrap().path()).collect();
    let read = |thread: &Path, file| std::fs::read_to_string(thread.join(file)).unwrap_or_default();
    threads.retain(|thread| {
        let name = read(thread, "comm");
        name.starts_with("hw-flush") || name.starts_with("hw-burst")
    });
    let mut strace = Command::new(STRACE[0]);
    strace.args(&STRACE[2..]);
    strace.args([
        "--trace=msync,fdatasync",
        "--inject=msync,fdatasync:error=EIO",
    ]);
    for thread in &threads {
        strace.arg("-p").arg(thread.file_name().unwrap());
    }
    let mut strace = strace.spawn().unwrap();
    for thread in &threads {
        until("strace is attached", || {
            !read(thread, "status").contains("TracerPid:\t0")
        });
    }

    run("produce orders --timeout 50s", b"after\n").ok();
    assert_eq!(
        run("consume orders -o start -e", b"").ok(),
        "before\nafter\n"
    );
    let log = std::fs::read_to_string(dir.path().join("log")).unwrap();
    assert!(log.contains("no other replica can lead"), "{log}");
    strace.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_slow_syncs_until_the_disk_is_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, patient) = start(&launch(dir.path())).await;
    let operator = &patient.operator;
    let orders = NewTopic::new("orders").config("durability", "synced");
    patient.create(orders).await;
    let producer = patient.client.producer().build();
    write_one_by_one(&producer, 100).await;

    let mut strace = delay_syncs(&broker, "1100ms");
    let finding = tokio::select! {
        found = operator.finds("slow-sync", "for a sync at the 99th percentile") => found,
        () = write_one_by_one(&producer, u64::MAX) => unreachable!(),
    };

    finding.advises("Check the disk and the other programs that use it");
    repair_disk(&broker);
    strace.wait().unwrap();
    // The finding ends early, when the slow syncs are fewer than one in a hundred.
    tokio::select! {
        () = operator.sees_cured("slow-sync") => {}
        () = write_one_by_one(&producer, u64::MAX) => unreachable!(),
    }
}

/// Writes 35 MB a second. It takes several producers, because each has only five batches in flight.
async fn write_much(patient: &Patient) {
    let producers = [(); 3].map(|()| patient.client.producer().build());
    let mut ticks = tokio::time::interval(Duration::from_millis(45));
    for producer in producers.iter().cycle() {
        ticks.tick().await;
        let record = ProducerRecord::new("orders", vec![7; 1_600_000]);
        drop(producer.enqueue(record).await.unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_disk_at_its_limit_until_less_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let (broker, patient) = start(&launch(dir.path())).await;
    let operator = &patient.operator;
    let orders = NewTopic::new("orders").partitions(1);
    patient.create(orders.config("durability", "synced")).await;

    // The delay stands for the queue of a volume.
    let mut strace = delay_syncs(&broker, "150ms");
    let finding = tokio::select! {
        found = operator.finds("disk-at-limit", "uses most") => found,
        () = write_much(&patient) => unreachable!(),
    };

    finding.advises("The disk is not failing");
    finding.advises("write less");
    // The finding ends early, when the disk has been busy for less than half of the broker's life.
    operator.sees_cured("disk-at-limit").await;
    repair_disk(&broker);
    strace.wait().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_command_reports_a_group_coordinator_that_is_stuck_loading_because_of_io_errors()
{
    let dir = tempfile::tempdir().unwrap();
    let launch = launch(dir.path());
    let (broker, patient) = start(&launch).await;
    patient.create(NewTopic::new("orders")).await;
    let reset = "highwater group reset billing --topic orders --to start -y";
    patient.operator.run(reset).await;
    broker.stop().unwrap();

    // After a clean shutdown, the coordinator is the first to map this file. With `-D`, the broker is still our child.
    let segments = files(&dir_of_topic(launch.data_dir(), "\"__offsets\""), ".log");
    let segment = segments[0].to_str().unwrap();
    let fault = [
        "-D",
        "-P",
        segment,
        "--trace=mmap",
        "--inject=mmap:error=EIO",
    ];
    let prefix: Vec<_> = STRACE.into_iter().chain(fault).map(str::to_owned).collect();
    let (broker, patient) = start(&launch.behind(&prefix)).await;
    let operator = &patient.operator;
    let evidence = "is loading 1 coordinator";
    let finding = operator.finds("coordinator-loading", evidence).await;

    finding.advises("the broker's log says whether the disk is at fault");
    until("the log names the error", || {
        let log = std::fs::read_to_string(dir.path().join("log")).unwrap();
        log.contains(&format!("{segment}: Input/output error"))
    });
    repair_disk(&broker);
    operator.sees_cured("coordinator-loading").await;
    let groups = operator.run("highwater group list").await;
    assert!(groups.contains("billing"), "{groups}");
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_the_hung_disk_of_a_single_broker_and_its_recovery() {
    let dir = tempfile::tempdir().unwrap();
    // The disk is then held for 20 seconds, which `doctor` does not miss.
    let launch = launch(dir.path()).settings(["cluster.session.timeout=24s"]);
    let (broker, patient) = start(&launch).await;
    let operator = &patient.operator;
    patient.becomes(State::Healthy).await;
    let mut strace = delay_syncs(&broker, "120s");
    let evidence = "has a disk that does not complete a sync";
    let finding = operator.finds("disk-down", evidence).await;
    operator.sees_unhealthy("disk-down").await;

    finding.advises("Check the disk");
    repair_disk(&broker);
    strace.wait().unwrap();
    let evidence = "has a disk that works again and is avoided for a moment";
    let held = operator.finds("just-recovered", evidence).await;
    operator.sees_cured("disk-down").await;
    operator.run("highwater cluster health").await;
    held.advises("Wait");
    operator.sees_cured("just-recovered").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_the_hung_disk_of_one_broker_from_any_bootstrap_broker() {
    let cluster = ClusterProcess::start(3, &["groups.partitions=1", "kafka.listeners=off"]);
    let patient = Patient::at(cluster.address(0)).await;
    patient.create_with("orders", 3, 3).await;
    patient.becomes(State::Healthy).await;
    let mut strace = delay_syncs(cluster.broker(2), "120s");
    let evidence = "Broker 3 has a disk that does not complete a sync";
    for index in 0..3 {
        let operator = Operator::at(cluster.address(index));
        operator.finds("disk-down", evidence).await;
        operator.sees_unhealthy("disk-down").await;
    }

    repair_disk(cluster.broker(2));
    strace.wait().unwrap();
    patient.operator.sees_cured("disk-down").await;
    patient.becomes(State::Healthy).await;
}
