//! Every check finds its fault. In `tests/faults/remedies` the fault is real and the remedy cures it, and in `altered` one value
//! of a real survey is changed.

mod addresses;
mod altered;
mod document;
mod gaps;
mod half_alive;
mod planted_groups;
mod surveys;

use std::time::{Duration, Instant};

use highwater_broker::EmbeddedBroker;
use highwater_client::{Client, NewTopic, PartitionId, PartitionName, ProducerRecord};
use highwater_config::BrokerConfig;

use crate::{Finding, Report, Scope, Survey, Surveyor, checks, findings};

/// No condition in these tests takes this long unless it never comes.
const WITHIN: Duration = Duration::from_secs(60);

struct Patient {
    client: Client,
    surveyor: Surveyor,
}

impl Patient {
    async fn at(address: impl std::fmt::Display) -> Self {
        let client = Client::connect(address.to_string()).await.unwrap();
        let surveyor = Surveyor::new(client.admin());
        Self { client, surveyor }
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

    /// Takes surveys until one has the wanted property.
    async fn until(&self, what: &str, holds: impl Fn(&Survey) -> bool) -> Survey {
        let began = Instant::now();
        loop {
            let survey = self.surveyor.survey(&Scope::EVERYTHING).await;
            if holds(&survey) {
                return survey;
            }
            let report = serde_json::to_string_pretty(&Report::of(&survey)).unwrap();
            assert!(began.elapsed() < WITHIN, "never {what}: {report}");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Waits until every check is made and none finds more than a note.
    async fn is_well(&self) -> Survey {
        let is_well = |survey: &Survey| {
            let mut report = Report::of(survey);
            // A shared disk may stall, and that finding lasts for minutes.
            report.findings.retain(|one| one.check.code != "slow-sync");
            !report.needs_attention() && report.unchecked.is_empty()
        };
        self.until("well", is_well).await
    }

    /// Waits for a finding with this code and this text in its evidence.
    async fn has(&self, code: &str, evidence: &str) -> Finding {
        let fits = |survey: &Survey| find(survey, code).filter(|f| f.evidence.contains(evidence));
        let survey = self.until(code, |survey| fits(survey).is_some()).await;
        fits(&survey).unwrap()
    }
}

fn partition(topic: &str, number: u32) -> PartitionName {
    PartitionName::new(topic, PartitionId::new(number))
}

fn find(survey: &Survey, code: &str) -> Option<Finding> {
    assert!(checks().any(|check| check.code == code), "no check {code}");
    findings(survey).into_iter().find(|f| f.check.code == code)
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
        assert!(is_tested || !check.is_surveyed(), "no test cures {quoted}");
        assert!(check.is_surveyed() || check.alert.is_some(), "{quoted}");
        assert_eq!(checks().filter(|c| c.code == check.code).count(), 1);
    }
}
