//! Every finding of `highwater doctor` is planted as a real fault, and its remedy cures it. Commands are run by a shell, as
//! `doctor` prints them. Where the remedy is prose, the test quotes the words that it follows.

mod addresses;
mod brokers;
mod builds;
mod catch_up;
mod clients;
mod disks;
mod links;
mod memory;
mod placement;
mod promises;
mod queues;
mod resources;
mod security;
mod storage;
mod tier;
mod tier_losses;
mod voters;

use std::time::{Duration, Instant};

use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
use highwater_client::{Client, NewTopic, PartitionId, PartitionName, ProducerRecord};
use highwater_config::BrokerConfig;
use highwater_diagnosis::text::with_options;
use highwater_diagnosis::{ClusterSnapshot, Report, Scope, SnapshotTaker, State, findings};
use highwater_tests::broker_process::binary;
use highwater_tests::command_line::{Run, clean, run_command};
use highwater_tests::embedded::start_cluster;
use highwater_tests::waiting::{DEADLINE, eventually};
use serde_json::Value;

const MINUTE_MS: i64 = 60_000;

const PAUSE: Duration = Duration::from_millis(200);

/// Runs a line in a shell, in which `highwater` is the binary.
async fn shell(line: &str) -> Run {
    let mut shell = clean("sh");
    let script = format!("highwater() {{ exec \"$BINARY\" \"$@\"; }}\n{line}");
    shell.env("BINARY", binary()).arg("-c").arg(script);
    let running = tokio::task::spawn_blocking(move || run_command(&mut shell, b""));
    running.await.unwrap()
}

/// Repeats a line until it exits with one of these statuses, because a cluster with faults refuses some requests at first.
async fn paste(line: &str, statuses: &[i32]) -> String {
    let began = Instant::now();
    loop {
        let run = shell(line).await;
        if statuses.contains(&run.status) {
            return run.stdout;
        }
        let is_understood = ![64, 127].contains(&run.status);
        let may_pass = is_understood && began.elapsed() < DEADLINE;
        assert!(may_pass, "{line}: {run:?}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Runs `doctor` and other commands against one cluster.
struct Operator {
    options: Vec<String>,
}

impl Operator {
    fn at(address: impl std::fmt::Display) -> Self {
        let options = vec!["-b".to_owned(), address.to_string()];
        Self { options }
    }

    async fn run(&self, line: &str) -> String {
        paste(&with_options(line, &self.options), &[0]).await
    }

    /// Runs `doctor` until its report has what is wanted.
    async fn until<T>(&self, what: &str, wanted: impl Fn(&Value) -> Option<T>) -> T {
        // A broker waits 2 seconds for a missing controller.
        let line = with_options("highwater doctor -o json --timeout 3s", &self.options);
        let began = Instant::now();
        loop {
            let run = shell(&line).await;
            let report: Value = run.stdout.parse().unwrap_or_default();
            if let Some(found) = wanted(&report) {
                return found;
            }
            assert!(began.elapsed() < DEADLINE, "never {what}: {run:?}");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits for a finding with this text in its evidence, and runs its command to begin with.
    async fn finds(&self, code: &str, evidence: &str) -> Printed {
        let wanted = |report: &Value| {
            let mut all = report["findings"].as_array()?.iter();
            let found = all.find(|one| one["code"] == code)?;
            let fits = found["evidence"].as_str()?.contains(evidence);
            fits.then(|| Printed(found.clone()))
        };
        let finding = self.until(code, wanted).await;
        if let Some(command) = finding.0["command"].as_str() {
            paste(command, &[0, 2]).await;
        }
        finding
    }

    /// Runs a command from the prose of a remedy, with values for its placeholders.
    async fn follows(&self, finding: &Printed, command: &str, values: &[(&str, &str)]) {
        finding.advises(command);
        let fill = |line: String, (name, value): &(&str, &str)| line.replacen(name, value, 1);
        let line = values.iter().fold(command.to_owned(), fill);
        self.run(&line).await;
    }

    /// Waits until the check of a finding is made for all brokers, and finds nothing.
    async fn sees_cured(&self, code: &str) {
        let has_passed = |report: &Value| {
            let mut passed = report["passed"].as_array()?.iter();
            passed.any(|one| one == code).then_some(())
        };
        self.until(&format!("without {code}"), has_passed).await;
    }

    /// Waits until `cluster health` fails, and names a finding.
    async fn sees_unhealthy(&self, code: &str) {
        let line = with_options("highwater cluster health --timeout 3s", &self.options);
        let is_named = || async {
            let run = shell(&line).await;
            run.status == 2 && run.stdout.contains(code)
        };
        eventually("`cluster health` names the finding", is_named).await;
    }

    /// Shows that a finding about past events outlasts its cause, and ends when its remedy says.
    async fn sees_end(&self, code: &str, brokers: &[&EmbeddedBroker]) {
        let pass = |minutes| {
            for broker in brokers {
                broker.running().age_load(Duration::from_mins(minutes));
            }
        };
        pass(5);
        self.finds(code, "").await.advises("ends within 11 minutes");
        pass(6);
        self.sees_cured(code).await;
    }
}

/// A finding in the output of `doctor`.
#[derive(Debug)]
struct Printed(Value);

impl Printed {
    #[track_caller]
    fn advises(&self, words: &str) {
        let remedy = self.0["remedy"].as_str().unwrap();
        assert!(remedy.contains(words), "no {words:?} in {remedy:?}");
    }

    fn fixes(&self) -> Vec<&str> {
        let all = self.0["fixes"].as_array().unwrap().iter();
        all.map(|fix| fix["command"].as_str().unwrap()).collect()
    }

    async fn fix(&self) {
        assert!(!self.fixes().is_empty(), "{self:?}");
        for command in self.fixes() {
            paste(command, &[0]).await;
        }
    }
}

/// A cluster, with a client that plants faults and its operator.
struct Patient {
    client: Client,
    snapshot_taker: SnapshotTaker,
    operator: Operator,
}

impl Patient {
    fn new(client: Client, operator: Operator) -> Self {
        let snapshot_taker = SnapshotTaker::new(client.admin());
        Self {
            client,
            snapshot_taker,
            operator,
        }
    }

    async fn at(address: impl std::fmt::Display) -> Self {
        let client = Client::connect(address.to_string()).await.unwrap();
        Self::new(client, Operator::at(address))
    }

    async fn start(change: impl FnOnce(&mut BrokerConfig)) -> (EmbeddedBroker, Self) {
        let broker = EmbeddedBroker::start_with(change).await.unwrap();
        let patient = Self::at(broker.address()).await;
        (broker, patient)
    }

    /// Starts a cluster with [`attentive`] settings and further changes.
    async fn cluster(
        brokers: usize,
        change: impl Fn(usize, &mut BrokerConfig),
    ) -> (EmbeddedCluster, Self) {
        let cluster = start_cluster(brokers, |index, config| {
            attentive(config);
            change(index, config);
        });
        let cluster = cluster.await.unwrap();
        let patient = Self::at(&cluster.addresses()[0]).await;
        (cluster, patient)
    }

    async fn create(&self, topic: NewTopic) {
        self.client.admin().create_topic(topic).await.unwrap();
    }

    async fn create_with(&self, name: &str, partitions: u32, replicas: u16) {
        let topic = NewTopic::new(name).partitions(partitions);
        self.create(topic.replicas(replicas)).await;
    }

    async fn write(&self, topic: &str, records: usize) {
        let producer = self.client.producer().build();
        for _ in 0..records {
            let record = ProducerRecord::new(topic, "record");
            drop(producer.enqueue(record).await.unwrap());
        }
        producer.close(DEADLINE).await.unwrap();
    }

    /// Takes snapshots until one has the wanted property.
    async fn until(&self, what: &str, holds: impl Fn(&ClusterSnapshot) -> bool) -> ClusterSnapshot {
        let began = Instant::now();
        loop {
            let snapshot = self.snapshot_taker.snapshot(&Scope::EVERYTHING).await;
            if holds(&snapshot) {
                return snapshot;
            }
            let report = serde_json::to_string_pretty(&Report::of(&snapshot)).unwrap();
            assert!(began.elapsed() < DEADLINE, "never {what}: {report}");
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until every check is made and none finds more than a note.
    async fn is_well(&self) -> ClusterSnapshot {
        let is_well = |snapshot: &ClusterSnapshot| {
            // A shared disk may stall, and that finding lasts for minutes.
            let report = Report::without(snapshot, &["slow-sync".to_owned()]);
            !report.needs_attention() && report.unchecked.is_empty()
        };
        self.until("well", is_well).await
    }

    async fn becomes(&self, wanted: State) {
        let is_so = |snapshot: &ClusterSnapshot| state(snapshot) == wanted;
        self.until(wanted.name(), is_so).await;
    }
}

/// Failures are noticed soon, and leaders stay where a test puts them.
fn attentive(config: &mut BrokerConfig) {
    config.cluster.session_timeout = Duration::from_secs(3);
    config.healing.leader_balance_interval = None;
}

fn all_of(cluster: &EmbeddedCluster) -> Vec<&EmbeddedBroker> {
    (0..cluster.len()).map(|i| cluster.broker(i)).collect()
}

fn partition(topic: &str, number: u32) -> PartitionName {
    PartitionName::new(topic, PartitionId::new(number))
}

fn state(snapshot: &ClusterSnapshot) -> State {
    Report::of(snapshot).verdict.state
}

fn has(snapshot: &ClusterSnapshot, code: &str) -> bool {
    findings(snapshot).iter().any(|one| one.check.code == code)
}
