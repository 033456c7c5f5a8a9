//! Replicas and leaders in the wrong places, and brokers that never come back.

use std::time::Duration;

use highwater_client::{Election, NodeId, PartitionId, ReplicaMove};
use highwater_config::{BrokerConfig, Switch};
use highwater_diagnosis::{ClusterSnapshot, Report};
use highwater_tests::embedded::add_broker;

use super::{Patient, attentive, has, partition};

async fn place(patient: &Patient, topic: &str, partitions: u32, nodes: &[u32]) {
    let moves = (0..partitions).map(|number| ReplicaMove {
        topic: topic.to_owned(),
        partition: PartitionId::new(number),
        replicas: Some(nodes.iter().copied().map(NodeId::new).collect()),
    });
    let admin = patient.client.admin();
    admin.move_replicas(moves.collect()).await.unwrap();
    let nodes: Vec<_> = nodes.iter().copied().map(NodeId::new).collect();
    let is_placed = |snapshot: &ClusterSnapshot| {
        let mut topics = snapshot.topics.iter().flatten();
        topics.any(|one| {
            let mut moved = one.partitions.iter().take(partitions as usize);
            one.name == topic && moved.all(|partition| partition.replicas == nodes)
        })
    };
    patient.until("placed", is_placed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_offers_fixes_for_leader_skew_single_rack_placement_and_uneven_replicas() {
    let (_cluster, patient) = Patient::cluster(3, |index, config| {
        config.rack = Some(["a", "a", "b"][index].to_owned());
        config.healing.balance_on_add = Switch::Off;
    })
    .await;
    let (admin, operator) = (patient.client.admin(), &patient.operator);
    patient.create_with("-pair", 2, 2).await;
    patient.create_with("orders", 12, 3).await;
    let is_well = |snapshot: &ClusterSnapshot| {
        // With two racks, one has most voters. `-pair` has two replicas.
        let expected = ["slow-sync", "voters-share-rack", "weak-topic"].map(str::to_owned);
        let report = Report::without(snapshot, &expected);
        !report.needs_attention() && report.unchecked.is_empty()
    };
    assert!(!has(&patient.until("well", is_well).await, "leader-skew"));

    let all: Vec<_> = (0..12).map(|number| partition("orders", number)).collect();
    let second = Election::Node(NodeId::new(2));
    admin.elect_leaders(second, Some(&all)).await.unwrap();
    let finding = operator.finds("leader-skew", "Broker 2 leads 1").await;
    assert_eq!(finding.fixes(), [finding.0["command"].as_str().unwrap()]);
    operator.sees_cured("leader-skew").await;

    // Now an election alone does not help.
    place(&patient, "orders", 12, &[2, 1, 3]).await;
    admin.elect_leaders(second, Some(&all)).await.unwrap();
    let finding = operator.finds("leader-skew", "Broker 2 leads 1").await;
    finding.fix().await;
    operator.sees_cured("leader-skew").await;

    // The totals hide a small topic.
    patient.create_with("few", 3, 3).await;
    place(&patient, "few", 3, &[2, 1, 3]).await;
    let few: Vec<_> = (0..3).map(|number| partition("few", number)).collect();
    admin.elect_leaders(second, Some(&few)).await.unwrap();
    let evidence = "Broker 2 leads 3 partitions of few";
    operator.finds("leader-skew", evidence).await.fix().await;
    operator.sees_cured("leader-skew").await;

    place(&patient, "-pair", 2, &[1, 2]).await;
    let evidence = "2 partitions have all replicas in one rack: -pair/0 and -pair/1.";
    operator.finds("single-rack", evidence).await.fix().await;
    operator.sees_cured("single-rack").await;

    place(&patient, "orders", 1, &[2, 3]).await;
    let evidence = "1 topic has uneven numbers of replicas: orders.";
    let finding = operator.finds("uneven-replicas", evidence).await;
    finding.fix().await;
    operator.sees_cured("uneven-replicas").await;
    let orders = admin.describe_topic("orders").await.unwrap();
    assert!(orders.partitions.iter().all(|p| p.replicas.len() == 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_offers_fixes_for_permanently_lost_brokers() {
    let heal_soon = |config: &mut BrokerConfig| {
        attentive(config);
        config.healing.after = Some(Duration::from_secs(4));
    };
    let (mut cluster, patient) = Patient::cluster(3, |_, config| heal_soon(config)).await;
    let operator = &patient.operator;
    patient.create_with("orders", 1, 3).await;
    assert!(!has(&patient.is_well().await, "healing-paused"));
    cluster.kill(2).await.unwrap();
    let finding = operator.finds("healing-paused", "holds it already").await;
    finding.advises("add brokers");
    let added = add_broker(&mut cluster, heal_soon).await.unwrap();
    operator.sees_cured("healing-paused").await;
    operator.sees_cured("under-replicated").await;
    operator
        .finds("broker-down", "Broker 3 serves no")
        .await
        .fix()
        .await;
    operator.sees_cured("broker-down").await;

    // This time no other broker can take the replica.
    cluster.stop(added).await.unwrap();
    operator
        .finds("broker-down", "Broker 4 serves no")
        .await
        .fix()
        .await;
    operator.sees_cured("broker-down").await;
    let finding = operator.finds("under-replicated", "orders/0").await;
    finding.fix().await;
    operator.sees_cured("under-replicated").await;
}
