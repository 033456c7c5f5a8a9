//! The assessments of several brokers are put into the snapshot of a real one, to test which of them count.

use highwater_broker::EmbeddedBroker;
use highwater_client::{BrokerLoad, ErrorCode, NewTopic, NodeId, PartitionId};

use super::{Patient, find};
use crate::{ClusterSnapshot, Gap, Report, State};

/// The broker that reports a series, its name, its labels and its value.
type Series = (u32, &'static str, &'static str, u8);

const TWO_TO_THREE: &str = r#"from="2",to="3""#;
const THIRD: &str = r#"broker="3""#;

async fn healthy() -> ClusterSnapshot {
    let broker = EmbeddedBroker::start().await.unwrap();
    Patient::at(broker.address()).await.is_well().await
}

/// Three brokers, of which the first ones have responded.
fn three(healthy: &ClusterSnapshot, responding: u32, series: &[Series]) -> ClusterSnapshot {
    let mut snapshot = healthy.clone();
    let brokers = &mut snapshot.cluster.as_mut().unwrap().brokers;
    *brokers = vec![brokers[0].clone(); 3];
    snapshot.loads.clear();
    for (broker, number) in brokers.iter_mut().zip(1..) {
        let node = NodeId::new(number);
        let mut reading = healthy.readings().next().unwrap().1.clone();
        (broker.node_id, reading.load.node_id) = (node, node);
        for listener in &mut broker.listeners {
            listener.host = format!("broker{number}");
        }
        reading.load.uptime_ms = 60_000;
        for (_, name, labels, value) in series.iter().filter(|one| one.0 == number) {
            let mut metric = reading.load.metrics[0].clone();
            (metric.name, metric.labels) = ((*name).to_owned(), (*labels).to_owned());
            metric.value = value.to_string();
            reading.load.metrics.push(metric);
        }
        broker.fenced = number > responding;
        let load = match broker.fenced {
            true => Err(Gap::Failed("the broker serves no clients".to_owned())),
            false => Ok(reading),
        };
        snapshot.loads.insert(node, load);
    }
    snapshot
}

fn third_load(snapshot: &mut ClusterSnapshot) -> &mut BrokerLoad {
    let reading = snapshot.loads.get_mut(&NodeId::new(3)).unwrap();
    &mut reading.as_mut().unwrap().load
}

fn evidence(snapshot: &ClusterSnapshot, code: &str) -> String {
    find(snapshot, code).map_or_else(String::new, |finding| finding.evidence)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_is_reported_unhealthy_while_a_network_link_or_disk_is_slow_or_down() {
    let healthy = healthy().await;
    let link = |value| (2, "link_condition", TWO_TO_THREE, value);
    let disk = |value| (3, "disk_condition", THIRD, value);
    for (series, code, words) in [
        (
            link(3),
            "link-down",
            "2 gets no answer to its calls to broker 3.",
        ),
        (link(2), "link-down", "2 has a slow link to broker 3."),
        (
            link(1),
            "just-recovered",
            "link to broker 3 that works again",
        ),
        (disk(3), "disk-down", "3 has a disk that does not complete"),
        (disk(2), "disk-down", "3 has a disk that is far slower"),
        (disk(1), "just-recovered", "3 has a disk that works again"),
    ] {
        let snapshot = three(&healthy, 3, &[series]);
        assert!(evidence(&snapshot, code).contains(words), "{series:?}");
        let is_healthy = Report::of(&snapshot).verdict.state == State::Healthy;
        assert_eq!(is_healthy, code == "just-recovered", "{series:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_ignores_link_and_disk_faults_that_are_outdated_or_explained_by_a_dead_broker() {
    let healthy = healthy().await;
    let relayed = [(1, "disk_condition", THIRD, 3)];
    assert_eq!(evidence(&three(&healthy, 3, &relayed), "disk-down"), "");
    assert_ne!(evidence(&three(&healthy, 2, &relayed), "disk-down"), "");

    let down = (2, "link_condition", TWO_TO_THREE, 3);
    assert_eq!(evidence(&three(&healthy, 2, &[down]), "link-down"), "");
    let heard = three(&healthy, 2, &[down, (1, "peer_heard", THIRD, 1)]);
    assert_ne!(evidence(&heard, "link-down"), "");
    let mut restarted = three(&healthy, 3, &[down]);
    third_load(&mut restarted).uptime_ms = 300;
    assert_eq!(evidence(&restarted, "link-down"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_two_way_link_failure_is_reported_even_if_one_broker_considers_the_other_dead() {
    let healthy = healthy().await;
    let down = (2, "link_condition", TWO_TO_THREE, 3);
    for (is_heard, links) in [(1, 1), (0, 2)] {
        let snapshot = three(
            &healthy,
            3,
            &[down, (3, "peer_heard", "broker=\"2\"", is_heard)],
        );
        assert_eq!(snapshot.faults().links.len(), links);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_broker_is_suggested_only_if_neither_client_nor_peers_hear_from_it() {
    let healthy = healthy().await;
    let fixes = |snapshot: &ClusterSnapshot| find(snapshot, "broker-down").unwrap().fixes.len();
    let mut snapshot = three(&healthy, 2, &[(1, "peer_heard", THIRD, 0)]);
    assert_eq!(fixes(&snapshot), 1);
    let purpose = find(&snapshot, "broker-down").unwrap().fixes[0].purpose;
    assert!(purpose.contains("node replace"), "{purpose}");
    let response = third_load(&mut three(&healthy, 3, &[])).clone();
    snapshot.inactive.push(response);
    assert_eq!(fixes(&snapshot), 0);
    assert!(evidence(&snapshot, "broker-down").contains("but it runs"));
    let heard = three(&healthy, 2, &[(1, "peer_heard", THIRD, 1)]);
    assert_eq!(fixes(&heard), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_leaders_are_not_known_is_not_called_healthy() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let patient = Patient::at(broker.address()).await;
    patient.create(NewTopic::new("t")).await;
    let mut snapshot = patient.is_well().await;
    let partition = &mut snapshot.topics.as_mut().unwrap()[0].partitions[0];
    (partition.error, partition.leader) = (ErrorCode::NotLeader, None);

    let report = Report::of(&snapshot);
    assert_eq!(report.verdict.state, State::Unknown);
    assert!(report.verdict.sentence.contains("not know the leaders"));
    assert!(!report.passed.contains(&"under-replicated"));

    let one_is_down = three(&snapshot, 2, &[]);
    assert!(find(&one_is_down, "broker-down").is_some());
    assert_eq!(Report::of(&one_is_down).verdict.state, State::Unknown);
}

#[tokio::test(flavor = "multi_thread")]
async fn uneven_leaders_are_not_reported_while_a_broker_is_down_and_nothing_can_be_elected() {
    let healthy = healthy().await;
    for (responding, is_reported) in [(3, true), (2, false)] {
        let mut snapshot = three(&healthy, responding, &[]);
        let brokers = &mut snapshot.cluster.as_mut().unwrap().brokers;
        (brokers[0].leaders, brokers[1].leaders) = (30, 5);
        assert_eq!(find(&snapshot, "leader-skew").is_some(), is_reported);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uneven_leaders_of_one_topic_are_reported_if_an_election_or_balancing_cures_them() {
    let broker = EmbeddedBroker::start().await.unwrap();
    let patient = Patient::at(broker.address()).await;
    patient.create(NewTopic::new("t")).await;
    let healthy = patient.is_well().await;
    // The topic has a partition for each of the leaders. The replicas take turns as the preferred one.
    let placed = |leaders: &[u32], replicas: &[u32]| {
        let mut snapshot = three(&healthy, 3, &[]);
        let topics = snapshot.topics.as_mut().unwrap();
        topics.retain(|topic| topic.name == "t");
        let model = topics[0].partitions.remove(0);
        topics[0].partitions.clear();
        for (number, leader) in leaders.iter().enumerate() {
            let mut partition = model.clone();
            partition.partition = PartitionId::new(number as u32);
            partition.leader = Some(NodeId::new(*leader));
            partition.replicas = replicas.iter().copied().map(NodeId::new).collect();
            partition.replicas.rotate_left(number % replicas.len());
            partition.isr.clone_from(&partition.replicas);
            topics[0].partitions.push(partition);
        }
        snapshot
    };
    for (leaders, replicas, is_reported) in [
        (vec![1], vec![1, 2, 3], false),
        (vec![1, 2], vec![1, 2, 3], false),
        (vec![1, 2, 3, 1], vec![1, 2, 3], false),
        (vec![1, 2, 1], vec![1, 2, 3], false),
        (vec![1, 1, 1], vec![1], false),
        (vec![1, 1], vec![1, 2, 3], true),
        (vec![1; 12], vec![1, 2, 3], true),
    ] {
        let found = find(&placed(&leaders, &replicas), "leader-skew");
        assert_eq!(found.is_some(), is_reported, "{leaders:?}");
    }

    let fixes =
        |snapshot: &ClusterSnapshot| find(snapshot, "leader-skew").map(|found| found.fixes.len());
    let mut snapshot = placed(&[1, 1, 1], &[1, 2, 3]);
    assert!(evidence(&snapshot, "leader-skew").contains("1 leads 3 partitions of t, and broker 2"));
    assert_eq!(fixes(&snapshot), Some(1), "an election is enough");
    for partition in &mut snapshot.topics.as_mut().unwrap()[0].partitions {
        partition.replicas.sort_unstable();
    }
    assert_eq!(
        fixes(&snapshot),
        Some(2),
        "the preferred leaders are uneven"
    );
    snapshot.topics.as_mut().unwrap()[0].partitions[0].isr.pop();
    assert_eq!(fixes(&snapshot), None, "a replica is not in sync");
}
