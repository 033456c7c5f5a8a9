//! Brokers that are suspended for a while without noticing it (by SIGSTOP, or with their machine). No acknowledged
//! record is lost, other brokers take over, and a resumed broker serves no stale data.

use std::time::{Duration, Instant};

use highwater_client::{Client, ErrorCode, OffsetSpec, ProducerRecord, Start, TopicDescription};
use highwater_protocol::ids::{NodeId, Offset, PartitionId, TopicId};
use highwater_protocol::messages::{Acks, FetchRequest, ListOffsetsRequest, ProduceRequest};
use highwater_tests::cluster_process::{ClusterProcess, QUICK};
use highwater_tests::health::{Health, is_led_by_others, node};
use highwater_tests::raw::{RawClient, Refused, batch_of};
use highwater_tests::requests::{fetch_request, offsets_request, produce_request};
use highwater_tests::scene::{Plan, Scene, TOPIC, rounds};
use highwater_tests::waiting::DEADLINE;
use highwater_tests::workload::Workload;

const PARTITIONS: u32 = 3;

/// Longer than the session timeout of the quick settings.
const LONG: Duration = Duration::from_secs(2);

/// Time limit for a client to find the new leader after the cluster has elected it. See docs/reference/PROTOCOL.md, "Who leads a
/// partition".
const FOUND_WITHIN: Duration = Duration::from_secs(2);

/// How long the ISR is observed after a broker was resumed. A leader checks for lagging followers more often than this.
const WATCH: Duration = Duration::from_secs(3);

async fn set_up(durability: &str) -> (ClusterProcess, Health, Workload) {
    let cluster = ClusterProcess::start(3, QUICK);
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    let configs = [("durability", durability), ("segment.bytes", "2MiB")];
    health.create(TOPIC, PARTITIONS, &configs).await;
    let load = Workload::start(cluster.seeds(), TOPIC, PARTITIONS, 3).await;
    load.progress(300, DEADLINE).await;
    (cluster, health, load)
}

async fn wind_up(cluster: ClusterProcess, health: &Health, load: Workload) {
    load.progress(300, DEADLINE).await;
    let outcome = load.stop().await;
    health.whole(TOPIC).await;
    outcome.print();
    outcome.check(cluster.seeds()).await;
}

fn produce(topic_id: TopicId, partition: PartitionId, acks: Acks) -> ProduceRequest {
    // The check of the workload fails if this record is ever read.
    let records = batch_of([b"from one who has been overtaken".as_slice()]);
    let mut request = produce_request(topic_id, partition, acks, records);
    request.timeout_ms = 5_000;
    request
}

fn list(topic_id: TopicId, partition: PartitionId) -> ListOffsetsRequest {
    let requested = [
        OffsetSpec::Earliest,
        OffsetSpec::Latest,
        OffsetSpec::LogEnd,
        OffsetSpec::MaxTimestamp,
    ];
    offsets_request(topic_id, partition, requested)
}

/// Whether a broker that is not the leader may return this error.
fn is_declined(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NotLeader | ErrorCode::Busy)
}

/// The leader, which is also the controller, is suspended for longer than its session. When it is resumed, it first
/// reads the requests in its sockets, before it sends a heartbeat or learns of its successor.
async fn a_leader_that_stood_still_serves_nothing_stale(durability: &str) {
    let (cluster, health, load) = set_up(durability).await;
    let admin = health.client().admin();
    let topic_id = admin.describe_topic(TOPIC).await.unwrap().topic_id;
    for _ in 0..2 {
        let paused = health.controller().await;
        let others: Vec<NodeId> = (0..3).filter(|i| *i != paused).map(node).collect();
        let partition = health.led_by(TOPIC, paused).await;
        let at = PartitionId::new(partition);
        let connect = || RawClient::hello(cluster.address(paused));
        let [mut a, mut b, mut c, mut d, mut later] = [(); 5].map(|()| connect());

        cluster.pause(paused);
        let elsewhere = Health::of(&cluster.seeds_without(paused), DEADLINE).await;
        elsewhere.others_lead(TOPIC, paused).await;
        load.progress(300, DEADLINE).await;
        // The broker reads these requests only when it is resumed.
        let fetch = a.send(&fetch_request(topic_id, at, Offset::ZERO, 0));
        let all = b.send(&produce(topic_id, at, Acks::All));
        let leader = c.send(&produce(topic_id, at, Acks::Leader));
        let list_offsets = d.send(&list(topic_id, at));
        cluster.resume(paused);

        let fetched = a.read_response::<FetchRequest>(fetch).unwrap().unwrap();
        let fetched = &fetched.topics[0].partitions[0];
        assert!(is_declined(fetched.error), "{fetched:?}");
        assert!(fetched.records.is_empty(), "{fetched:?}");
        for (mut client, requested) in [(b, all), (c, leader)] {
            let produced = client
                .read_response::<ProduceRequest>(requested)
                .unwrap()
                .unwrap();
            let produced = &produced.topics[0].partitions[0];
            assert!(is_declined(produced.error), "{produced:?}");
            assert_eq!(produced.base_offset, None);
        }
        let listed = d.read_response::<ListOffsetsRequest>(list_offsets).unwrap();
        for listed in &listed.unwrap().topics[0].partitions {
            assert!(is_declined(listed.error), "{listed:?}");
            assert_eq!(listed.offset, None);
        }
        // It serves nothing later, either, and removes no replica from an ISR.
        let began = Instant::now();
        while began.elapsed() < WATCH {
            match later.fetch(topic_id, at, Offset::ZERO) {
                Err(Refused { code, .. }) => assert!(is_declined(code), "{code}"),
                // On a busy machine, another broker may also lose its session, and this one may be elected again. Then
                // the other brokers know it as the leader.
                Ok(_) => {
                    let leads = |topic: &TopicDescription| {
                        topic.partitions[partition as usize].leader == Some(node(paused))
                    };
                    let what = "it answers because it leads again";
                    elsewhere.until(TOPIC, what, leads).await;
                    break;
                }
            }
            let records = batch_of([b"from one who has been overtaken".as_slice()]);
            let Err(refused) = later.produce(topic_id, at, Acks::Leader, records).unwrap() else {
                continue;
            };
            assert!(is_declined(refused.code), "{refused:?}");
            let admin = elsewhere.client().admin();
            let topic = admin.describe_topic(TOPIC).await.unwrap();
            for partition in &topic.partitions {
                let stay = others.iter().all(|node| partition.isr.contains(node));
                assert!(stay, "{partition:?}");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        health.whole(TOPIC).await;
    }
    wind_up(cluster, &health, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_former_leader_serves_no_stale_data_with_synced_durability() {
    a_leader_that_stood_still_serves_nothing_stale("synced").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_former_leader_serves_no_stale_data_with_replicated_durability() {
    a_leader_that_stood_still_serves_nothing_stale("replicated").await;
}

/// The other two continue, including the broker that was suspended before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_follower_leaves_the_isr_and_does_not_block_producers() {
    let (cluster, health, load) = set_up("synced").await;
    for _ in 0..2 {
        let paused = health.controller_or_other(false).await;
        cluster.pause(paused);
        load.progress(300, DEADLINE).await;
        let without = |topic: &TopicDescription| {
            let mut partitions = topic.partitions.iter();
            partitions.all(|partition| !partition.isr.contains(&node(paused)))
        };
        let what = "it is out of the in-sync replicas";
        health.until(TOPIC, what, without).await;
        load.progress(300, DEADLINE).await;
        cluster.resume(paused);
        health.whole(TOPIC).await;
    }
    wind_up(cluster, &health, load).await;
}

/// A producer and a reader are only connected to a leader that is suspended. Its connections stay open without
/// responses. The clients must find the new leader long before their requests time out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_switch_quickly_from_a_paused_leader_to_the_new_leader() {
    let cluster = ClusterProcess::start(3, QUICK);
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    health.create(TOPIC, 1, &[]).await;
    let paused = health.leader(TOPIC, 0).await;
    let leader = cluster.address(paused).to_string();
    let client = Client::connect(leader).await.unwrap();
    let producer = client.producer().build();
    let reader = client.reader(TOPIC).start(Start::Beginning).build();
    let mut reader = reader.await.unwrap();
    let before = ProducerRecord::new(TOPIC, "before");
    producer.send(before).await.unwrap();
    reader.next().await.unwrap().unwrap();

    cluster.pause(paused);
    let began = Instant::now();
    let acked = async {
        let after = ProducerRecord::new(TOPIC, "after");
        producer.send(after).await.unwrap();
        began.elapsed()
    };
    let read = async {
        let record = reader.next().await.unwrap().unwrap();
        assert_eq!(record.value.as_deref(), Some(&b"after"[..]));
        began.elapsed()
    };
    let replaced = async {
        let elsewhere = Health::of(&cluster.seeds_without(paused), DEADLINE).await;
        // A successor may be elected a whole session before the fencing, and commits nothing while the old leader is in the ISR.
        let is_so = |topic: &TopicDescription| is_led_by_others(topic, paused);
        elsewhere.until(TOPIC, "the others lead", is_so).await;
        began.elapsed()
    };
    let (acked, read, replaced) = tokio::join!(acked, read, replaced);
    println!("replaced after {replaced:?}, acknowledged after {acked:?}, read after {read:?}");
    assert!(acked < replaced + FOUND_WITHIN, "the producer is late");
    assert!(read < replaced + FOUND_WITHIN, "the reader is late");
}

/// Suspends a leader that is not the controller, and a controller that leads no partition. A broker must lose only the
/// role that it had.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_survives_separate_pauses_of_a_leader_and_of_the_controller() {
    let configs = [("durability", "synced"), ("segment.bytes", "2MiB")];
    let plan = Plan::new(PARTITIONS, &configs);
    let scene = Scene::set_up(ClusterProcess::start(3, QUICK), plan).await;
    for _ in 0..rounds() {
        let controller = scene.health.controller().await;
        let mut others = (0..3).filter(|broker| *broker != controller);
        let (one, other) = (others.next().unwrap(), others.next().unwrap());
        for (partition, leader) in [(0, one), (1, one), (2, other)] {
            scene.give_lead(partition, leader).await;
        }
        for paused in [one, controller] {
            scene.pause(paused);
            let began = Instant::now();
            scene.others_lead(paused).await;
            println!("replaced after {:?}", began.elapsed());
            scene.progress(30).await;
            tokio::time::sleep(LONG.saturating_sub(began.elapsed())).await;
            scene.resume(paused);
            scene.health.whole(TOPIC).await;
        }
    }
    scene.wind_up().await;
}

/// Suspends the current leader again and again for less than a session. No broker needs to be replaced, and if one is,
/// no record is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_pauses_of_leaders_lose_no_records() {
    let (cluster, health, load) = set_up("synced").await;
    for round in 0..12u64 {
        let paused = health.leader(TOPIC, (round % 3) as u32).await;
        cluster.pause(paused);
        tokio::time::sleep(Duration::from_millis(150 * (1 + round % 8))).await;
        cluster.resume(paused);
        load.progress(20, DEADLINE).await;
    }
    health.whole(TOPIC).await;
    wind_up(cluster, &health, load).await;
}

/// All brokers are suspended, like virtual machines whose host is suspended. They must all continue, whichever of them
/// is resumed first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_cluster_recovers_after_all_brokers_are_paused_and_resumed() {
    let (cluster, health, load) = set_up("synced").await;
    for round in 0..3 {
        for broker in 0..3 {
            cluster.pause(broker);
        }
        tokio::time::sleep(LONG).await;
        for step in 0..3 {
            cluster.resume((round + step) % 3);
            // In the last round, they are resumed at different times.
            if round == 2 {
                tokio::time::sleep(LONG).await;
            }
        }
        load.progress(300, DEADLINE).await;
        health.whole(TOPIC).await;
    }
    wind_up(cluster, &health, load).await;
}
