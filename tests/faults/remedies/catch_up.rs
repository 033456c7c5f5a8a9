//! Replicas that get fewer records than producers write.

use highwater_client::{MoveThrottle, NodeId, PartitionId, ReplicaMove, ThrottleKind};

use super::{PAUSE, Patient};

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_replica_that_falls_behind_until_the_throttle_is_removed() {
    let (_cluster, patient) = Patient::cluster(2, |_, _| {}).await;
    let (admin, operator) = (patient.client.admin(), &patient.operator);
    patient.create_with("orders", 1, 1).await;
    // Several batches, and more than one fetch gets.
    for _ in 0..4 {
        patient.write("orders", 5000).await;
    }
    let throttle = MoveThrottle {
        node_id: None,
        kind: ThrottleKind::Follower,
        bytes_per_second: Some(1),
    };
    admin.alter_throttles([throttle]).await.unwrap();
    let from = admin.describe_topic("orders").await.unwrap().partitions[0].replicas[0];
    let to = NodeId::new(3 - from.get());
    let moved = ReplicaMove {
        topic: "orders".to_owned(),
        partition: PartitionId::ZERO,
        replicas: Some(vec![to]),
    };
    admin.move_replicas(vec![moved]).await.unwrap();

    let writing = async {
        loop {
            patient.write("orders", 10).await;
            tokio::time::sleep(PAUSE).await;
        }
    };
    let curing = async {
        let evidence = format!("Broker {to} has 1 replica with a growing gap");
        let finding = operator.finds("falling-behind", &evidence).await;
        let command = "highwater balance unthrottle";
        operator.follows(&finding, command, &[]).await;
        operator.sees_cured("falling-behind").await;
    };
    tokio::select! {
        () = writing => {}
        () = curing => {}
    }
}
