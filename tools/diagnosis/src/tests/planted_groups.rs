//! Groups whose consumers have ended.

use std::collections::BTreeMap;

use highwater_client::{Commit, NewTopic, Offset, PartitionId, Start};

use super::{Patient, WITHIN, find, partition};
use crate::Subject;

const MINUTE_MS: i64 = 60_000;

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_group_without_members_is_reported_as_abandoned() {
    let (broker, patient) = Patient::start(|config| config.coordinators.group_partitions = 1).await;
    let admin = patient.client.admin();
    patient.create(NewTopic::new("orders")).await;
    patient.write("orders", 1).await;
    let join = async || {
        let member = patient.client.consumer("billing").topics(["orders"]);
        let member = member.start(Start::Beginning).commit(Commit::Manual);
        member.build().await.unwrap()
    };
    let mut member = join().await;
    let next = tokio::time::timeout(WITHIN, member.next_batch()).await;
    let batch = next.unwrap().unwrap().unwrap();
    member.commit(&batch).await.unwrap();
    member.close(WITHIN).await.unwrap();
    patient.write("orders", 9).await;
    let commit = async |group: &str, offset: u64| {
        let offsets = BTreeMap::from([(partition("orders", 0), Offset::new(offset))]);
        admin.set_group_offsets(group, &offsets).await.unwrap();
    };
    commit("finished", 10).await;
    // A restart is no fault.
    patient.is_well().await;

    broker.running().jump_clock(6 * MINUTE_MS);
    commit("only commits", 2).await;
    let abandoned = patient.has("group-abandoned", "is 9 records behind").await;
    assert_eq!(abandoned.subjects, [Subject::Group("billing".to_owned())]);
    let before = [(PartitionId::new(0), Some(Offset::new(2)))];
    admin.delete_records("orders", &before).await.unwrap();
    patient.has("group-abandoned", "is 8 records behind").await;

    let is_cured = async || {
        let cured = patient.until("cured", |snapshot| {
            let mut groups = snapshot.all_groups();
            let is_measured = snapshot.groups.is_ok() && groups.all(|group| group.lag().is_some());
            is_measured && find(snapshot, "group-abandoned").is_none()
        });
        cured.await;
    };
    let mut member = join().await;
    is_cured().await;
    member.close(WITHIN).await.unwrap();
    patient.has("group-abandoned", "Group billing").await;
    admin.delete_group("billing").await.unwrap();
    is_cured().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_an_abandoned_group_includes_partitions_without_a_committed_offset() {
    let (broker, patient) = Patient::start(|config| config.coordinators.group_partitions = 1).await;
    patient.create(NewTopic::new("orders").partitions(4)).await;
    let offsets = BTreeMap::from([(partition("orders", 0), Offset::ZERO)]);
    let admin = patient.client.admin();
    admin.set_group_offsets("billing", &offsets).await.unwrap();
    patient.is_well().await;

    let producer = patient.client.producer().build();
    let pending = producer.enqueue_many("orders", Some(PartitionId::new(1)), ["a", "b"]);
    pending.await.unwrap().await.unwrap();
    broker.running().jump_clock(6 * MINUTE_MS);
    let evidence =
        "is 2 records behind, including 2 records in orders/1, where it has no committed offset";
    patient.has("group-abandoned", evidence).await;
}
