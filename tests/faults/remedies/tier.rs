//! Tiered storage, with a directory as the store.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{NewTopic, ProducerRecord, TierReplica};
use highwater_config::BrokerConfig;
use highwater_diagnosis::ClusterSnapshot;
use highwater_protocol::messages::{RECOVERY_ID, RESTORE_ID};
use highwater_tests::command_line::run_command;
use highwater_tests::rot::files;
use highwater_tests::tier::toggle_store;
use tempfile::TempDir;

use super::{MINUTE_MS, Patient};

pub(super) const ORDERS: (&str, &str) = ("TOPIC", "orders");

pub(super) fn use_store(config: &mut BrokerConfig, dir: &Path) {
    config.tier.store = Some(format!("file://{}", dir.display()));
    config.tier.catalog_interval = Duration::from_secs(1);
    config.tier.timeout = Duration::from_secs(1);
}

pub(super) fn orders() -> NewTopic {
    let topic = NewTopic::new("orders").config("tiered", "on");
    topic.config("tier.upload.interval", "100ms")
}

/// A broker that has uploaded one record to `store` in the returned directory.
pub(super) async fn start() -> (TempDir, EmbeddedBroker, Patient) {
    let dir = tempfile::tempdir().unwrap();
    let (broker, patient) =
        Patient::start(|config| use_store(config, &dir.path().join("store"))).await;
    patient.create(orders()).await;
    upload(&patient, 1).await;
    (dir, broker, patient)
}

async fn reaches(patient: &Patient, is_so: impl Fn(&TierReplica) -> bool) -> TierReplica {
    let found = |snapshot: &ClusterSnapshot| {
        let (_, broker) = snapshot.tiers.as_ref().ok()?.brokers.first()?;
        broker.replicas.first().filter(|one| is_so(one)).cloned()
    };
    found(
        &patient
            .until("there", |snapshot| found(snapshot).is_some())
            .await,
    )
    .unwrap()
}

/// Writes the record before `end`, and waits until it is in the store.
pub(super) async fn upload(patient: &Patient, end: u64) {
    patient.write("orders", 1).await;
    reaches(patient, |one| one.stored_end.get() == end).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_an_unavailable_object_store_until_it_is_back() {
    let (dir, _broker, patient) = start().await;
    patient.is_well().await;
    toggle_store(dir.path());
    patient.write("orders", 1).await;
    let finding = patient
        .operator
        .finds("tier-store-failing", "Its disk has")
        .await;
    finding.advises("Bring the store back");
    toggle_store(dir.path());
    patient.operator.sees_cured("tier-store-failing").await;
    reaches(&patient, |one| one.stored_end.get() == 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_an_object_store_that_another_cluster_owns() {
    let (dir, _owner, _) = start().await;
    let (store, own) = (dir.path().join("store"), dir.path().join("own"));
    let (mut broker, patient) = Patient::start(|config| use_store(config, &own)).await;
    patient.create(orders()).await;
    broker.configure(|config| use_store(config, &store));
    broker.restart().await.unwrap();
    let finding = patient
        .operator
        .finds("tier-owned-elsewhere", "Broker 1")
        .await;
    finding.advises("set another tier.store here and restart");
    broker.configure(|config| use_store(config, &own));
    broker.restart().await.unwrap();
    patient.operator.sees_cured("tier-owned-elsewhere").await;
    upload(&patient, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_topic_left_locked_by_an_unfinished_recovery_from_tiered_storage() {
    let (_broker, patient) = Patient::start(|_| {}).await;
    let operator = &patient.operator;
    let locked = orders().config(RESTORE_ID, RECOVERY_ID.to_string());
    patient.create(locked).await;
    let finding = operator.finds("tier-recovering", "1 locked topic").await;
    operator
        .follows(&finding, "highwater topic delete TOPIC", &[ORDERS])
        .await;
    operator.sees_cured("tier-recovering").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_uploads_blocked_by_an_open_transaction() {
    let (_dir, broker, patient) = start().await;
    let operator = &patient.operator;
    let producer = patient
        .client
        .transactional("import")
        .timeout(Duration::from_mins(15));
    let mut producer = producer.build().await.unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction
        .send(ProducerRecord::new("orders", "open"))
        .await
        .unwrap();
    reaches(&patient, |one| one.pending_since.is_some()).await;
    operator.sees_cured("tier-behind").await;
    broker.running().jump_clock(11 * MINUTE_MS);
    let finding = operator.finds("tier-behind", "transaction is import").await;
    operator
        .follows(&finding, "highwater txn abort ID", &[("ID", "import")])
        .await;
    operator.sees_cured("tier-behind").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_records_lost_from_the_object_store_until_its_suggested_commands_are_run() {
    let (dir, mut broker, patient) = start().await;
    let operator = &patient.operator;
    operator
        .run("highwater topic config orders set local.retention.ms=1ms")
        .await;
    let id = reaches(&patient, |one| one.local_start.get() == 1)
        .await
        .topic_id;
    let objects = files(&dir.path().join(format!("store/{id}/0")), ".head");
    objects.iter().try_for_each(fs::remove_file).unwrap();
    broker.restart().await.unwrap();
    let damaged = operator.finds("tier-damaged", "orders/0").await;
    operator
        .follows(&damaged, "highwater tier repair TOPIC --give-up", &[ORDERS])
        .await;
    operator.sees_cured("tier-damaged").await;

    let gap = operator.finds("tier-gap", "0..1").await;
    let trim = "highwater topic trim TOPIC -p N --before OFFSET";
    operator
        .follows(&gap, trim, &[ORDERS, ("N", "0"), ("OFFSET", "1")])
        .await;
    operator.sees_cured("tier-gap").await;
}

/// Restores a data directory with one record while the store has three, follows a remedy, and counts the records.
async fn records_after_a_conflict(remedy: &str) -> usize {
    let (dir, mut broker, patient) = start().await;
    let operator = &patient.operator;
    let (data, backup): (PathBuf, _) = (broker.data_dir().into(), dir.path().join("backup"));
    let copy = |from: &Path, to: &Path| {
        run_command(Command::new("cp").arg("-a").args([from, to]), b"").ok()
    };
    broker.stop().await.unwrap();
    copy(&data, &backup);
    broker.restart().await.unwrap();
    upload(&patient, 2).await;
    upload(&patient, 3).await;
    broker.stop().await.unwrap();
    fs::remove_dir_all(&data).unwrap();
    copy(&backup, &data);
    broker.restart().await.unwrap();

    let finding = operator.finds("tier-conflict", "orders/0").await;
    operator.follows(&finding, remedy, &[ORDERS]).await;
    operator.sees_cured("tier-conflict").await;
    operator
        .run("highwater consume orders -e")
        .await
        .lines()
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_tier_repair_and_drop_commands_each_fix_a_data_directory_older_than_the_object_store() {
    let records = tokio::join!(
        records_after_a_conflict("highwater tier repair TOPIC --use-store"),
        records_after_a_conflict("highwater tier drop TOPIC"),
    );
    assert_eq!(records, (3, 1));
}
