//! Brokers that fail, restart, or are badly set up.

use std::time::Duration;

use highwater_broker::{EmbeddedBroker, free_loopback_addresses};
use highwater_client::{Election, NewTopic, NodeId, PartitionDescription};
use highwater_diagnosis::text::with_options;
use highwater_diagnosis::{ClusterSnapshot, Report, State};
use highwater_tests::embedded::{add_broker, read_texts};
use highwater_tests::waiting::{DEADLINE, eventually};
use serde_json::json;

use super::{MINUTE_MS, Operator, Patient, all_of, attentive, has, partition, shell, state};

fn index(node: NodeId) -> usize {
    node.get() as usize - 1
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_dead_broker_and_its_partitions_until_it_restarts() {
    let (mut cluster, patient) = Patient::cluster(3, |_, _| {}).await;
    let operator = &patient.operator;
    patient.create_with("orders", 5, 3).await;
    patient.is_well().await;
    let strict = NewTopic::new("strict").replicas(3);
    let strict = strict.config("min.insync.replicas", "3");
    patient.create(strict).await;
    patient.create_with("single", 3, 1).await;

    cluster.kill(2).await.unwrap();
    let down = operator.finds("broker-down", "No other broker can").await;
    let third = json!([{ "kind": "broker", "node_id": 3 }]);
    assert_eq!(down.0["subjects"], third);
    let command = format!("highwater node describe 3 -b {}", cluster.addresses()[0]);
    assert_eq!(down.0["command"], command);
    let evidence =
        "5 partitions have a replica out of sync: orders/0, orders/1, orders/2 and 2 more.";
    let lagging = operator.finds("under-replicated", evidence).await;
    assert!(lagging.fixes().is_empty(), "the broker may come back");
    let below = operator.finds("below-min-isr", "strict/0").await;
    let evidence = "1 partition has no leader: single/";
    let offline = operator.finds("partition-offline", evidence).await;
    assert!(offline.fixes().is_empty(), "no replica can be elected");
    patient.becomes(State::Impaired).await;

    down.advises("Start the broker");
    for finding in [lagging, below, offline] {
        finding.advises("Bring back");
    }
    cluster.restart(2).await.unwrap();
    operator.sees_cured("broker-down").await;
    operator.sees_cured("partition-offline").await;
    operator.sees_cured("below-min-isr").await;
    operator.sees_cured("under-replicated").await;
}

/// Two brokers fail together, and only one comes back, without a proof that its disk is whole.
#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_leaderless_partition_until_a_broker_restart_or_unclean_election() {
    let (mut cluster, patient) = Patient::cluster(2, |_, _| {}).await;
    let operator = &patient.operator;
    patient.create_with("orders", 1, 2).await;
    patient.write("orders", 10).await;
    for is_given_up in [false, true] {
        patient.is_well().await;
        // The only voter goes first, so that nobody takes the other broker out of the ISR.
        cluster.kill(0).await.unwrap();
        cluster.kill(1).await.unwrap();
        std::fs::write(cluster.broker(0).data_dir().join("dir-died"), "").unwrap();
        cluster.restart(0).await.unwrap();
        let evidence = "Broker 2 is awaited by 1 partition for another ";
        let waiting = operator.finds("partition-waiting", evidence).await;
        if is_given_up {
            let command = "highwater partition elect --unclean --offline --accept-data-loss";
            operator.follows(&waiting, command, &[]).await;
        } else {
            waiting.advises("Start the broker");
            cluster.restart(1).await.unwrap();
        }
        operator.sees_cured("partition-waiting").await;
        operator.sees_cured("partition-offline").await;
        assert_eq!(read_texts(&patient.client, "orders").await.len(), 10);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_leader_elected_without_comparing_all_replica_logs() {
    let (mut cluster, patient) = Patient::cluster(2, |_, _| {}).await;
    patient.create_with("orders", 1, 2).await;
    patient.write("orders", 10).await;
    patient.is_well().await;
    cluster.kill(0).await.unwrap();
    cluster.kill(1).await.unwrap();
    cluster.restart(0).await.unwrap();
    let operator = &patient.operator;
    let evidence = "Broker 1 has elected 1 such leader";
    operator.finds("uncompared-election", evidence).await;
    cluster.restart(1).await.unwrap();
    operator
        .sees_end("uncompared-election", &all_of(&cluster))
        .await;
    assert_eq!(read_texts(&patient.client, "orders").await.len(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_command_reports_a_missing_controller_while_a_majority_of_voters_is_down() {
    let (mut cluster, patient) = Patient::cluster(3, |_, _| {}).await;
    let operator = &patient.operator;
    patient.create_with("orders", 1, 3).await;
    cluster.stop(2).await.unwrap();
    let is_degraded =
        |s: &ClusterSnapshot| state(s) == State::Degraded && s.readings().count() == 2;
    let is_missed = |s: &ClusterSnapshot| {
        let unchecked = Report::of(s).unchecked;
        is_degraded(s) && unchecked.iter().any(|one| one.reason.contains("broker 3"))
    };
    patient.until("degraded", is_missed).await;

    cluster.kill(1).await.unwrap();
    let headless = operator.finds("no-controller", "reaches no").await;
    let cut_off = operator.finds("broker-cut-off", "Broker 1 is").await;
    let is_so = |snapshot: &ClusterSnapshot| has(snapshot, "no-controller");
    let snapshot = patient.until("no controller", is_so).await;
    assert!(!Report::of(&snapshot).passed.contains(&"partition-offline"));
    assert!(!has(&snapshot, "address-unreachable"));
    // Less than the time that a broker waits for the controller.
    let hasty = with_options("highwater doctor --timeout 1s", &operator.options);
    let is_found = || async {
        let run = shell(&hasty).await;
        run.stdout.contains("critical no-controller")
    };
    eventually("no controller within a short time limit", is_found).await;

    headless.advises("Start the missing brokers");
    cut_off.advises("start the missing brokers");
    cluster.restart_all().await.unwrap();
    operator.sees_cured("no-controller").await;
    operator.sees_cured("broker-cut-off").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_a_dead_broker_as_unreachable_before_it_is_fenced() {
    let (mut cluster, patient) = Patient::cluster(2, |_, config| {
        config.cluster.session_timeout = 2 * DEADLINE;
    })
    .await;
    let brokers = patient.is_well().await.cluster.unwrap().brokers;
    let learner = brokers.iter().find(|one| !one.voter).unwrap().node_id;
    let operator = Operator::at(&cluster.addresses()[1 - index(learner)]);
    cluster.kill(index(learner)).await.unwrap();
    let evidence = format!("Broker {learner} counts as active, but does not respond");
    let finding = operator.finds("broker-unreachable", &evidence).await;

    finding.advises("Start the broker");
    cluster.restart(index(learner)).await.unwrap();
    operator.sees_cured("broker-unreachable").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_command_reports_a_new_cluster_as_degraded_until_joining_brokers_become_voters()
{
    // A node must keep up for an election timeout before it votes.
    let (first, patient) =
        Patient::start(|config| config.cluster.election_timeout = Duration::from_secs(8)).await;
    assert_eq!(state(&patient.is_well().await), State::Healthy);
    let seeds = vec![first.address().to_string()];
    let join = || EmbeddedBroker::start_with(|config| config.seeds.clone_from(&seeds));
    let _others = (join().await.unwrap(), join().await.unwrap());
    patient.becomes(State::Degraded).await;
    let operator = &patient.operator;
    let finding = operator.finds("cluster-forming", "Broker 1 waits").await;

    finding.advises("Wait");
    operator.sees_cured("cluster-forming").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_clock_skew_a_single_replica_a_missing_rack_and_a_single_voter() {
    let (mut cluster, patient) = Patient::cluster(2, |index, config| {
        config.rack = (index == 0).then(|| "a".to_owned());
    })
    .await;
    let operator = &patient.operator;
    let jump = -90 * MINUTE_MS - 30_000;
    cluster.broker(1).running().jump_clock(jump);
    let evidence = "Broker 2 has a clock that is 1h30m behind";
    assert_eq!(operator.finds("clock-skew", evidence).await.0["count"], 1);
    cluster.broker(0).running().jump_clock(jump);
    let evidence = "this machine is 1h30m ahead of those of all brokers";
    operator.finds("clock-skew", evidence).await.advises("NTP");
    for broker in all_of(&cluster) {
        broker.running().jump_clock(-jump);
    }
    operator.sees_cured("clock-skew").await;

    // Two brokers are too few for three replicas.
    patient.create_with("single", 2, 1).await;
    let evidence = "1 topic has only one replica: single.";
    operator.finds("single-replica", evidence).await.fix().await;
    operator.sees_cured("single-replica").await;

    let finding = operator.finds("rack-missing", "broker 2").await;
    finding.advises("Set rack on these brokers, and restart them");
    let second = cluster.broker_mut(1);
    second.configure(|config| config.rack = Some("b".to_owned()));
    second.restart().await.unwrap();
    operator.sees_cured("rack-missing").await;

    let finding = operator.finds("single-voter", "among 2 brokers").await;
    finding.advises("Run at least three brokers");
    add_broker(&mut cluster, attentive).await.unwrap();
    operator.sees_cured("single-voter").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_unreachable_advertised_addresses() {
    let unused = free_loopback_addresses(2).unwrap();
    let (mut broker, patient) = Patient::start(|config| {
        config.advertised_listen = Some(unused[0].to_string());
        config.kafka.advertised = vec![format!("kafka://{}", unused[1])];
    })
    .await;
    let operator = &patient.operator;
    let evidence = format!("tells clients to connect to {}", unused[0]);
    let finding = operator.finds("address-unreachable", &evidence).await;
    finding.advises("Set advertised.listen");
    let address = broker.address().to_string();
    broker.configure(|config| config.advertised_listen = Some(address));
    broker.restart().await.unwrap();

    let evidence = format!("tells Kafka's clients to connect to {}", unused[1]);
    let finding = operator.finds("address-unreachable", &evidence).await;
    finding.advises("kafka.advertised.listeners");
    let listener = format!("kafka://{}", broker.kafka_address());
    broker.configure(|config| config.kafka.advertised = vec![listener]);
    broker.restart().await.unwrap();
    operator.sees_cured("address-unreachable").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_an_unstable_isr_when_a_follower_keeps_restarting() {
    const PARTITIONS: u32 = 12;
    let (mut cluster, patient) = Patient::cluster(3, |_, _| {}).await;
    patient.create_with("orders", PARTITIONS, 3).await;
    patient.is_well().await;
    let all = (0..PARTITIONS).map(|number| partition("orders", number));
    let (all, admin): (Vec<_>, _) = (all.collect(), patient.client.admin());
    let election = admin.elect_leaders(Election::Node(NodeId::new(1)), Some(&all));
    election.await.unwrap();

    let out_of_sync = async |partitions: usize| {
        let is_so =
            |s: &ClusterSnapshot| s.topics.is_ok() && s.counts().under_replicated == partitions;
        patient.until("the expected replicas in sync", is_so).await
    };
    for restarts in 1.. {
        assert!(restarts <= 20, "the restarts are not noticed");
        cluster.stop(2).await.unwrap();
        out_of_sync(all.len()).await;
        cluster.restart(2).await.unwrap();
        if has(&out_of_sync(0).await, "isr-unstable") {
            assert!(restarts > 1, "a rolling restart is no fault");
            break;
        }
    }
    let operator = &patient.operator;
    let finding = operator.finds("isr-unstable", "ISR shrinks").await;
    finding.advises("a broker that restarts");
    operator.sees_end("isr-unstable", &all_of(&cluster)).await;
}

/// The only partition of `orders`.
fn only_partition(snapshot: &ClusterSnapshot) -> Option<&PartitionDescription> {
    let mut topics = snapshot.topics.iter().flatten();
    let orders = topics.find(|topic| topic.name == "orders")?;
    orders.partitions.first()
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_offers_an_unclean_election_when_only_an_out_of_sync_replica_is_left() {
    let (mut cluster, patient) = Patient::cluster(3, |_, _| {}).await;
    patient.is_well().await;
    patient.create(NewTopic::new("orders").replicas(2)).await;
    let is_in_sync =
        |s: &ClusterSnapshot| state(s) == State::Healthy && only_partition(s).is_some();
    let snapshot = patient.until("in sync", is_in_sync).await;
    let [leader, follower] = only_partition(&snapshot).unwrap().replicas[..] else {
        panic!("two replicas");
    };
    let bystander = 3 - index(leader) - index(follower);
    let patient = Patient::at(&cluster.addresses()[bystander]).await;
    let operator = &patient.operator;

    cluster.kill(index(follower)).await.unwrap();
    let is_alone = |s: &ClusterSnapshot| only_partition(s).is_some_and(|p| p.isr == [leader]);
    patient.until("the leader alone", is_alone).await;
    patient.write("orders", 1).await;
    cluster.kill(index(leader)).await.unwrap();
    cluster.restart(index(follower)).await.unwrap();
    let is_ready = |s: &ClusterSnapshot| {
        let is_offline = only_partition(s).is_some_and(|p| p.leader.is_none());
        is_offline && s.counts().fenced == [leader]
    };
    let snapshot = patient.until("offline", is_ready).await;
    assert!(!has(&snapshot, "unclean-election"));

    let finding = operator.finds("partition-offline", "orders/0").await;
    finding.fix().await;
    operator.sees_cured("partition-offline").await;
    let evidence = format!("Broker {follower} has seen 1 unclean election");
    operator.finds("unclean-election", &evidence).await;
    cluster.restart(index(leader)).await.unwrap();
    let brokers = all_of(&cluster);
    operator.sees_end("unclean-election", &brokers).await;
}
