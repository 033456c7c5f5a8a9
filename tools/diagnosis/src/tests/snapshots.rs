//! Snapshots of healthy clusters, and their cost.

use std::collections::BTreeMap;

use highwater_broker::{EmbeddedBroker, EmbeddedCluster};
use highwater_client::{Commit, NewTopic, Offset, PartitionId};

use super::{Patient, WITHIN, find, partition};
use crate::{ClusterSnapshot, Gap, GroupScope, Lag, Report, Scope, State, checks};

fn doctor_checks() -> usize {
    checks().filter(|c| c.is_run_by_doctor()).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_broker_passes_every_check() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let patient = Patient::at(broker.address()).await;
    patient.create(NewTopic::new("orders").partitions(3)).await;
    patient.write("orders", 10).await;
    let mut scope = Scope::EVERYTHING;
    scope.deadline = WITHIN;
    // The console takes snapshots in tasks.
    let snapshot = tokio::spawn(async move { patient.snapshot_taker.snapshot(&scope).await });
    let snapshot = snapshot.await.unwrap();
    let report = Report::of(&snapshot);
    assert_eq!(report.verdict.state, State::Healthy);
    assert_eq!(report.passed.len(), doctor_checks(), "{report:#?}");
    let probes = snapshot.addresses.unwrap();
    let kinds: Vec<_> = probes.iter().map(|p| p.is_kafka).collect();
    assert_eq!(kinds, [false, true]);
}

fn lags(snapshot: &ClusterSnapshot) -> Vec<Option<Lag>> {
    snapshot.all_groups().map(crate::Group::lag).collect()
}

/// Requests that only clients send.
fn requests(snapshot: &ClusterSnapshot) -> u64 {
    let apis = snapshot.readings().flat_map(|(_, one)| &one.load.apis);
    let counted = [
        "Metadata",
        "FindCoordinator",
        "OffsetFetch",
        "ListOffsets",
        "DescribeConfigs",
    ];
    let apis = apis.filter(|api| counted.contains(&api.api.as_str()));
    apis.map(|api| api.latency.count).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_many_groups_is_measured_with_few_requests() {
    const GROUPS: u64 = 40;
    let cluster =
        EmbeddedCluster::start_with(3, |_, config| config.coordinators.group_partitions = 3);
    let cluster = cluster.await.unwrap();
    let patient = Patient::at(&cluster.addresses()[0]).await;
    patient.create(NewTopic::new("orders")).await;
    patient.write("orders", GROUPS as usize).await;
    let admin = patient.client.admin();
    // More different offsets in one partition than a request may look up.
    for number in 1..=GROUPS {
        let offsets = BTreeMap::from([(partition("orders", 0), Offset::new(number))]);
        let group = format!("g{number:02}");
        admin.set_group_offsets(&group, &offsets).await.unwrap();
    }
    patient.is_well().await;
    let is_whole = |snapshot: &ClusterSnapshot| {
        let lags = lags(snapshot).into_iter().flatten();
        let complete = lags.filter(|lag| lag.is_complete);
        complete.count() == GROUPS as usize && snapshot.readings().count() == 3
    };
    let before = patient.until("measured", is_whole).await;
    let before = lags(&before);
    let records: Vec<u64> = before.iter().flatten().map(|lag| lag.records).collect();
    assert_eq!(records, (0..GROUPS).rev().collect::<Vec<_>>());
    let one_by_one = Lag::of(&admin.group_positions("g07").await.unwrap(), 1);
    assert_eq!(one_by_one.records, records[6]);
    assert_eq!(one_by_one.last_commit, before[6].unwrap().last_commit);

    let mut scope = Scope::OVERVIEW;
    scope.deadline = WITHIN;
    let before = requests(&patient.snapshot_taker.snapshot(&scope).await);
    let sent = requests(&patient.snapshot_taker.snapshot(&scope).await) - before;
    assert!((1..GROUPS).contains(&sent), "{sent} requests");

    patient.write("orders", 100).await;
    let is_growing = |snapshot: &ClusterSnapshot| {
        let mut groups = snapshot.all_groups();
        groups.any(|group| group.pace.is_some_and(|pace| pace.written_per_second > 0.0))
    };
    patient.until("a pace", is_growing).await;

    scope.groups = GroupScope::Named(vec!["g02".to_owned()]);
    let groups = patient
        .snapshot_taker
        .snapshot(&scope)
        .await
        .groups
        .unwrap()
        .groups;
    assert_eq!(groups[0].positions, Err(Gap::NotRequested));
    assert_eq!(groups[1].topics(), ["orders"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_the_state_of_an_unreachable_cluster_as_unknown() {
    let mut broker = EmbeddedBroker::start().await.unwrap();
    let patient = Patient::at(broker.address()).await;
    broker.kill().await.unwrap();
    let report = Report::of(&patient.snapshot_taker.snapshot(&Scope::EVERYTHING).await);
    assert_eq!(report.verdict.state, State::Unknown);
    assert!(report.passed.is_empty(), "{report:#?}");
    assert!(report.findings.is_empty(), "{report:#?}");
    assert_eq!(report.unchecked.len(), doctor_checks());
}

/// It must not be shown as 0 records behind.
#[tokio::test(flavor = "multi_thread")]
async fn the_lag_of_a_group_that_has_never_committed_is_unknown() {
    let (_broker, patient) =
        Patient::start(|config| config.coordinators.group_partitions = 1).await;
    patient.create(NewTopic::new("orders")).await;
    patient.write("orders", 10).await;
    let member = patient.client.consumer("billing").topics(["orders"]);
    let _member = member.commit(Commit::Manual).build().await.unwrap();
    let is_measured = |s: &ClusterSnapshot| s.all_groups().any(|group| group.positions.is_ok());
    let snapshot = patient.until("measured", is_measured).await;
    assert_eq!(snapshot.groups.unwrap().groups[0].lag(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_from_before_the_last_commit_count_in_the_lag_but_raise_no_alarm() {
    let (broker, patient) = Patient::start(|config| config.coordinators.group_partitions = 1).await;
    patient.create(NewTopic::new("orders").partitions(2)).await;
    let producer = patient.client.producer().build();
    let pending = producer.enqueue_many("orders", Some(PartitionId::new(1)), ["a", "b"]);
    pending.await.unwrap().await.unwrap();
    broker.running().jump_clock(60_000);
    let offsets = BTreeMap::from([(partition("orders", 0), Offset::new(0))]);
    let admin = patient.client.admin();
    admin.set_group_offsets("g", &offsets).await.unwrap();
    broker.running().jump_clock(6 * 60_000);
    let is_measured =
        |snapshot: &ClusterSnapshot| lags(snapshot).iter().flatten().any(|lag| lag.is_complete);
    let snapshot = patient.until("measured", is_measured).await;
    let lag = lags(&snapshot)[0].unwrap();
    assert_eq!((lag.records, lag.time.as_secs() >= 7 * 60), (2, true));
    assert!(find(&snapshot, "group-abandoned").is_none());
}
