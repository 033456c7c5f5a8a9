//! Every check finds its fault. In `tests/faults/remedies` the fault is real and the remedy cures it, and in `altered` one value
//! of a real snapshot is changed.

mod addresses;
mod altered;
mod document;
mod gaps;
mod half_alive;
mod planted_groups;
mod snapshots;

use std::time::{Duration, Instant};

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic, PartitionId, PartitionName, ProducerRecord};
use highwater_config::BrokerConfig;

use crate::{ClusterSnapshot, Finding, Report, Scope, SnapshotTaker, checks, findings};

/// No condition in these tests takes this long unless it never comes.
const WITHIN: Duration = Duration::from_secs(60);

struct Patient {
    client: Client,
    snapshot_taker: SnapshotTaker,
}

impl Patient {
    async fn at(address: impl std::fmt::Display) -> Self {
        let client = Client::connect(address.to_string()).await.unwrap();
        let snapshot_taker = SnapshotTaker::new(client.admin());
        Self {
            client,
            snapshot_taker,
        }
    }

    /// Starts a broker with these settings.
    async fn start(change: impl FnOnce(&mut BrokerConfig)) -> (EmbeddedBroker, Self) {
        let broker = EmbeddedBroker::start_with(change).await.unwrap();
        let patient = Self::at(broker.address()).await;
        (broker, patient)
    }

    async fn create(&self, topic: NewTopic) {
        self.client.admin().create_topic(topic).await.unwrap();
    }

    async fn write(&self, topic: &str, records: usize) {
        let records = (0..records).map(|_| ProducerRecord::new(topic, "record"));
        let producer = self.client.producer().build();
        for record in records {
            drop(producer.enqueue(record).await.unwrap());
        }
        producer.close(WITHIN).await.unwrap();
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
            assert!(began.elapsed() < WITHIN, "never {what}: {report}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Waits until every check is made and none finds more than a note.
    async fn is_well(&self) -> ClusterSnapshot {
        let is_well = |snapshot: &ClusterSnapshot| {
            let mut report = Report::of(snapshot);
            // A shared disk may stall, and that finding lasts for minutes.
            report.findings.retain(|one| one.check.code != "slow-sync");
            !report.needs_attention() && report.unchecked.is_empty()
        };
        self.until("well", is_well).await
    }

    /// Waits for a finding with this code and this text in its evidence.
    async fn has(&self, code: &str, evidence: &str) -> Finding {
        let fits = |snapshot: &ClusterSnapshot| {
            find(snapshot, code).filter(|f| f.evidence.contains(evidence))
        };
        let snapshot = self.until(code, |snapshot| fits(snapshot).is_some()).await;
        fits(&snapshot).unwrap()
    }
}

fn partition(topic: &str, number: u32) -> PartitionName {
    PartitionName::new(topic, PartitionId::new(number))
}

fn find(snapshot: &ClusterSnapshot, code: &str) -> Option<Finding> {
    assert!(checks().any(|check| check.code == code), "no check {code}");
    findings(snapshot)
        .into_iter()
        .find(|f| f.check.code == code)
}

#[test]
fn every_doctor_check_has_a_unique_code_and_a_test_of_its_suggested_fix() {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/faults/remedies");
    let files = std::fs::read_dir(dir).unwrap();
    let texts = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap());
    let mut tests: String = texts.collect();
    tests.retain(|c| !c.is_whitespace());
    for check in checks() {
        let quoted = format!("\"{}\"", check.code);
        let calls = |function: &str| tests.contains(&format!(".{function}({quoted}"));
        let is_tested = calls("finds") && (calls("sees_cured") || calls("sees_end"));
        assert!(
            is_tested || !check.is_run_by_doctor(),
            "no test cures {quoted}"
        );
        assert!(
            check.is_run_by_doctor() || check.alert.is_some(),
            "{quoted}"
        );
        assert_eq!(checks().filter(|c| c.code == check.code).count(), 1);
    }
}
