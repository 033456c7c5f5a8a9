//! A quorum with fewer voters than it could have, or with most of them in one rack.

use std::time::Duration;

use highwater_client::ProducerRecord;
use highwater_diagnosis::{ClusterSnapshot, State};
use highwater_tests::embedded::add_broker;
use highwater_tests::waiting::DEADLINE;

use super::{Patient, attentive};

const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

fn voters(snapshot: &ClusterSnapshot) -> usize {
    let brokers = snapshot.cluster.iter().flat_map(|cluster| &cluster.brokers);
    brokers.filter(|broker| broker.voter).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_removed_voter_until_it_is_added_again() {
    // With such sessions, the vote does not return by itself during the test.
    let (mut cluster, patient) = Patient::cluster(3, |_, config| {
        config.cluster.session_timeout = DEADLINE / 2;
        config.cluster.election_timeout = ELECTION_TIMEOUT;
    })
    .await;
    let operator = &patient.operator;
    let described = patient.is_well().await.cluster.unwrap();
    let former = described.controller_id.unwrap();
    let remove = format!("highwater cluster voters --remove {former}");
    operator.run(&remove).await;
    let has_successor = |snapshot: &ClusterSnapshot| {
        let controller = snapshot.cluster.iter().find_map(|one| one.controller_id);
        controller.is_some_and(|node| node != former)
    };
    patient.until("another controller", has_successor).await;
    // The new controller would give the vote back after one election timeout.
    tokio::time::sleep(2 * ELECTION_TIMEOUT).await;
    let finding = operator.finds("cluster-forming", "votes").await;
    patient.becomes(State::Degraded).await;

    let add = "highwater cluster voters --add NODE";
    let node = former.to_string();
    operator.follows(&finding, add, &[("NODE", &node)]).await;
    operator.sees_cured("cluster-forming").await;

    // As in the restore of a data directory.
    operator.run(&remove).await;
    patient.until("two voters", |now| voters(now) == 2).await;
    let index = former.get() as usize - 1;
    cluster.stop(index).await.unwrap();
    cluster.restart(index).await.unwrap();
    patient.until("three voters", |now| voters(now) == 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_in_a_third_rack_becomes_a_voter_so_the_cluster_survives_a_rack_failure() {
    let (mut cluster, patient) = Patient::cluster(3, |index, config| {
        config.rack = Some(["a", "a", "b"][index].to_owned());
    })
    .await;
    let operator = &patient.operator;
    let evidence = "Rack a has 2 of the 3 voters: broker 1 and broker 2.";
    let finding = operator.finds("voters-share-rack", evidence).await;
    finding.advises("at least three racks");
    let added = add_broker(&mut cluster, |config| {
        attentive(config);
        config.rack = Some("c".to_owned());
    });
    added.await.unwrap();
    operator.sees_cured("voters-share-rack").await;
    patient.until("three voters", |now| voters(now) == 3).await;

    let survivor = Patient::at(&cluster.addresses()[2]).await;
    survivor.create_with("orders", 1, 3).await;
    survivor.write("orders", 1).await;
    survivor.is_well().await;
    cluster.kill(0).await.unwrap();
    cluster.kill(1).await.unwrap();
    let has_controller = |snapshot: &ClusterSnapshot| {
        let controller = snapshot.cluster.iter().find_map(|one| one.controller_id);
        controller.is_some_and(|node| node.get() > 2)
    };
    survivor.until("a new controller", has_controller).await;
    let producer = survivor.client.producer().build();
    let record = ProducerRecord::new("orders", "without rack a");
    producer.send(record).await.unwrap();
}
