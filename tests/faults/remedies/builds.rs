//! Builds that differ, and records that a build does not know.

use highwater_client::NewTopic;
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_protocol::record_batch::{Batches, set_producer};
use highwater_tests::rot::{dir_of_topic, files};

use super::Patient;

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_mixed_versions_until_the_rolling_upgrade_finishes() {
    let old = MetadataVersions::KNOWN.highest.get();
    let new = MetadataVersion::new(old + 1);
    let (mut cluster, patient) = Patient::cluster(3, |_, _| {}).await;
    let operator = &patient.operator;
    cluster.broker_mut(2).install_build(new);
    cluster.restart(2).await.unwrap();
    let evidence = format!("highest metadata.version is {old} and {}.", new.get());
    let finding = operator.finds("mixed-versions", &evidence).await;

    finding.advises("Finish the rolling restart");
    for index in [1, 0] {
        cluster.broker_mut(index).install_build(new);
        cluster.restart(index).await.unwrap();
    }
    operator.sees_cured("mixed-versions").await;

    let finding = operator
        .finds("upgrade-unfinished", &format!("{new} is possible"))
        .await;
    finding.advises("highwater cluster upgrade");
    operator.run("highwater cluster upgrade -y").await;
    operator.sees_cured("upgrade-unfinished").await;
}

/// Gives the first record of a group a kind that no build knows, with a valid checksum.
fn make_unreadable(log: &mut [u8], group: &[u8]) {
    let batch_bytes = Batches::new(log).next().unwrap().unwrap().1.len();
    let batch = &mut log[..batch_bytes];
    let name = batch.windows(group.len()).position(|bytes| bytes == group);
    // The key begins with its kind and the length of the name, two bytes each.
    batch[name.unwrap() - 4] = 0x7f;
    set_producer(batch, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_command_reports_a_group_coordinator_that_cannot_decode_its_offsets_log() {
    let (mut cluster, patient) =
        Patient::cluster(3, |_, config| config.coordinators.group_partitions = 1).await;
    let operator = &patient.operator;
    patient.create(NewTopic::new("orders")).await;
    let reset = "highwater group reset billing --topic orders --to start -y";
    operator.run(reset).await;
    patient.is_well().await;
    cluster.stop(2).await.unwrap();
    let dir = dir_of_topic(cluster.broker(2).data_dir(), "\"__offsets\"");
    let segments = files(&dir, ".log");
    let mut log = std::fs::read(&segments[0]).unwrap();
    make_unreadable(&mut log, b"billing");
    std::fs::write(&segments[0], log).unwrap();
    cluster.restart(2).await.unwrap();
    patient.is_well().await;
    let elect = "highwater partition elect __offsets/0 --to 3";
    operator.run(elect).await;
    let evidence = "Broker 3 has 1 unavailable coordinator";
    let finding = operator.finds("coordinator-unavailable", evidence).await;

    let elect = "highwater partition elect TOPIC/N --to NODE";
    let values = [("TOPIC/N", "__offsets/0"), ("NODE", "1")];
    operator.follows(&finding, elect, &values).await;
    operator.sees_cured("coordinator-unavailable").await;
    let groups = operator.run("highwater group list").await;
    assert!(groups.contains("billing"), "{groups}");
}
