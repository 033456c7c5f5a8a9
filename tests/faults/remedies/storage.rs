//! Disks that fill up or rot, and compaction that cannot do its work.

use std::time::Duration;

use highwater_broker::EmbeddedBroker;
use highwater_client::{NewTopic, ProducerRecord};
use highwater_diagnosis::ClusterSnapshot;
use highwater_tests::rot::{dir_of_topic, files, flip_bit};
use highwater_tests::small_disk::SmallDisk;
use highwater_tests::waiting::DEADLINE;

use super::Patient;

const MIB: u64 = 1 << 20;

async fn create_prices(patient: &Patient) {
    let prices = NewTopic::new("prices").config("segment.bytes", "3MiB");
    // One pass is enough, even if it ends early.
    let prices = prices.config("min.cleanable.dirty.ratio", "0.95");
    patient.create(prices).await;
}

/// Writes records with different keys, and then large ones, no two of which fit into a segment.
async fn write_prices(patient: &Patient, keys: u32, large: u32) {
    let producer = patient.client.producer().batch_records(5000).build();
    for key in 0..keys {
        let record = ProducerRecord::new("prices", "1").key(key.to_string());
        drop(producer.enqueue(record).await.unwrap());
    }
    producer.flush().await.unwrap();
    for _ in 0..large {
        let large = ProducerRecord::new("prices", vec![7; 1_600_000]).key("large");
        producer.send(large).await.unwrap();
    }
    producer.close(DEADLINE).await.unwrap();
}

async fn configure_prices(patient: &Patient, key: &str, value: &str) {
    let (admin, setting) = (patient.client.admin(), (key, Some(value)));
    admin.alter_configs("prices", [setting]).await.unwrap();
}

fn free_bytes(snapshot: &ClusterSnapshot) -> Option<u64> {
    let (_, reading) = snapshot.readings().next()?;
    Some(reading.load.current.disk_free_bytes).filter(|free| *free > 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_filling_disk_and_low_disk_space_until_space_is_freed() {
    const RESERVE: u64 = 64 * MIB;
    let dir = tempfile::tempdir().unwrap();
    let _disk = SmallDisk::require(dir.path(), 160);
    let (broker, patient) = Patient::start(|config| {
        config.data_dir = dir.path().join("data");
        config.storage.min_free_bytes = RESERVE;
    })
    .await;
    let operator = &patient.operator;
    create_prices(&patient).await;
    let below = async |limit: u64| {
        let is_below =
            |snapshot: &ClusterSnapshot| free_bytes(snapshot).is_some_and(|free| free < limit);
        free_bytes(&patient.until("less space", is_below).await).unwrap()
    };
    let mut free = below(u64::MAX).await;
    for _ in 0..4 {
        write_prices(&patient, 0, 4).await;
        free = below(free - 3 * MIB).await;
        broker.running().age_load(Duration::from_mins(3));
    }
    let filling = operator.finds("disk-filling", "at this rate").await;
    let filler = vec![1; (free - RESERVE + 4 * MIB) as usize];
    std::fs::write(dir.path().join("filler"), filler).unwrap();
    let low = operator.finds("disk-low", "refuses writes").await;

    let trim = "highwater topic trim TOPIC --before @TIME";
    let values = [("TOPIC", "prices"), ("@TIME", "end")];
    operator.follows(&low, trim, &values).await;
    operator.sees_cured("disk-low").await;
    write_prices(&patient, 1, 0).await;

    filling.advises("Reduce retention.ms or retention.bytes");
    filling.advises("by up to an hour");
    configure_prices(&patient, "retention.bytes", "6MiB").await;
    broker.running().age_load(Duration::from_mins(60));
    operator.sees_cured("disk-filling").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_filling_disk_whose_replicas_cannot_move_until_space_is_freed() {
    let dir = tempfile::tempdir().unwrap();
    let _disk = SmallDisk::require(dir.path(), 160);
    let other = tempfile::tempdir().unwrap();
    let _other_disk = SmallDisk::require(other.path(), 160);
    let (_cluster, patient) = Patient::cluster(2, |index, config| {
        config.data_dir = [&other, &dir][index].path().join("data");
        config.storage.min_free_bytes = 40 * MIB;
        config.storage.journal_bytes = None;
    })
    .await;
    patient.create_with("orders", 1, 2).await;
    let filler = dir.path().join("filler");
    std::fs::write(&filler, vec![1; 100 << 20]).unwrap();
    let operator = &patient.operator;
    // Broker 1 is the controller, which reports it.
    let finding = operator.finds("disks-crowded", "Broker 2 has").await;

    finding.advises("Free space");
    std::fs::remove_file(filler).unwrap();
    operator.sees_cured("disks-crowded").await;
}

/// Damages the first of two segments of `prices`, whose second one begins at offset 11.
async fn damage_prices(patient: &Patient, broker: &EmbeddedBroker) {
    create_prices(patient).await;
    write_prices(patient, 10, 2).await;
    patient.is_well().await;
    let log = dir_of_topic(broker.data_dir(), "\"prices\"");
    flip_bit(&files(&log, ".log")[0], 200);
}

/// Follows the remedy for the damage of [`damage_prices`].
async fn trim_damaged_prices(patient: &Patient) {
    let operator = &patient.operator;
    let finding = operator
        .finds("only-copy-damaged", "1 damaged segment")
        .await;
    let trim = "highwater topic trim TOPIC -p N --before OFFSET";
    let values = [("TOPIC", "prices"), ("N", "0"), ("OFFSET", "11")];
    operator.follows(&finding, trim, &values).await;
    operator.sees_cured("only-copy-damaged").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_damaged_only_copy_until_its_segment_is_trimmed() {
    let often = Some(Duration::from_secs(1));
    let (broker, patient) = Patient::start(|config| config.storage.scrub_interval = often).await;
    let operator = &patient.operator;
    damage_prices(&patient, &broker).await;
    let finding = operator.finds("disk-errors", "damaged segment").await;

    finding.advises("see only-copy-damaged");
    trim_damaged_prices(&patient).await;
    operator.sees_end("disk-errors", &[&broker]).await;
    let rest = operator.run("highwater consume prices -e").await;
    assert_eq!(rest.lines().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_compaction_that_fails_on_a_damaged_segment() {
    let (broker, patient) = Patient::start(|config| config.storage.scrub_interval = None).await;
    let operator = &patient.operator;
    damage_prices(&patient, &broker).await;
    configure_prices(&patient, "cleanup.policy", "compact").await;
    let finding = operator.finds("compaction-failing", "1 failed").await;

    finding.advises("see only-copy-damaged");
    // A compacted topic cannot be trimmed.
    configure_prices(&patient, "cleanup.policy", "delete").await;
    trim_damaged_prices(&patient).await;
    operator.sees_end("compaction-failing", &[&broker]).await;
}

/// A pass that ends before a batch that does not fit reports all of its memory as used.
#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_too_little_compaction_memory_until_it_is_raised() {
    // Enough for 52,428 keys.
    let (mut broker, patient) = Patient::start(|config| config.compaction.memory_bytes = MIB).await;
    let operator = &patient.operator;
    create_prices(&patient).await;
    write_prices(&patient, 60_000, 2).await;
    configure_prices(&patient, "cleanup.policy", "compact").await;
    let evidence = "all of compaction.memory";
    let finding = operator.finds("compaction-memory", evidence).await;

    finding.advises("raise compaction.memory and restart");
    broker.configure(|config| config.compaction.memory_bytes = 4 * MIB);
    broker.restart().await.unwrap();
    write_prices(&patient, 60_000, 2).await;
    configure_prices(&patient, "min.cleanable.dirty.ratio", "0.1").await;
    let has_passed = |snapshot: &ClusterSnapshot| {
        let readings = snapshot.readings();
        let mut passes = readings.flat_map(|(_, one)| one.load.metric("compaction_passes"));
        passes.any(|passes| passes.number() > 0.0)
    };
    patient.until("another pass", has_passed).await;
    operator.sees_cured("compaction-memory").await;
}
