//! A reader with a rack gets every record once while its follower is cut off, killed, trimmed and moved, and
//! reads in its rack again afterwards.
//!
//! These tests need root for the network namespaces, and fail without it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use highwater_client::{
    LoadQuery, MetricValue, Offset, PartitionId, PartitionName, Producer, ProducerRecord,
    ReadError, Reader, ReplicaMove,
};
use highwater_tests::cluster_process::{ClusterProcess, quick_but};
use highwater_tests::command_line::{command_at, run_command};
use highwater_tests::embedded::client_at;
use highwater_tests::health::{Health, index, node};
use highwater_tests::namespaces::Link;
use highwater_tests::waiting::{DEADLINE, eventually};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

const TOPIC: &str = "t";

struct Zone {
    cluster: ClusterProcess,
    health: Health,
    /// The broker in the reader's rack.
    follower: usize,
    producer: Producer,
    reader: Reader,
    /// Number of records that were written and read.
    passed: u64,
}

impl Zone {
    async fn set_up(brokers: usize) -> Self {
        let cluster = ClusterProcess::start_in_racks(brokers, &quick_but(&["follower.reads=on"]));
        let health = Health::of(cluster.seeds(), DEADLINE).await;
        health.create(TOPIC, 1, &[]).await;
        let led = health.led(TOPIC, 0).await;
        let mut replicas = led.replicas.iter().copied();
        let follower = index(replicas.rfind(|one| Some(*one) != led.leader).unwrap());
        let others = cluster.seeds_without(follower);
        let reader = client_at(&others).await.reader(TOPIC);
        let reader = reader.rack(format!("zone-{follower}")).build();
        let mut zone = Self {
            reader: reader.await.unwrap(),
            producer: client_at(&others).await.producer().build(),
            health: Health::of(&others, DEADLINE).await,
            cluster,
            follower,
            passed: 0,
        };
        zone.until_in_rack(true).await;
        zone
    }

    /// Writes and reads records until one comes from the reader's rack, or until one comes from another.
    async fn until_in_rack(&mut self, is_wanted: bool) {
        let began = Instant::now();
        loop {
            let record = ProducerRecord::new(TOPIC, self.passed.to_string());
            self.producer.send(record).await.unwrap();
            let batch = timeout(DEADLINE, self.reader.next_batch()).await;
            let batch = batch.unwrap().unwrap().unwrap();
            assert_eq!(batch.base_offset().get(), self.passed);
            self.passed += 1;
            if (batch.broker() == node(self.follower)) == is_wanted {
                return;
            }
            assert!(began.elapsed() < DEADLINE, "still at {}", batch.broker());
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Moves the replica of one broker to another.
    async fn move_replica(&self, from: usize, to: usize) {
        let mut replicas = self
            .health
            .whole_now(TOPIC)
            .await
            .partitions
            .remove(0)
            .replicas;
        replicas.retain(|one| *one != node(from));
        replicas.push(node(to));
        let moves = vec![ReplicaMove {
            topic: TOPIC.to_owned(),
            partition: PartitionId::ZERO,
            replicas: Some(replicas),
        }];
        let admin = self.health.client().admin();
        admin.move_replicas(moves).await.unwrap();
        let moved = self.health.until(TOPIC, "the replica has moved", |topic| {
            !topic.partitions[0].replicas.contains(&node(from))
        });
        moved.await;
    }

    /// The bytes that the broker in the reader's rack has sent to readers in that rack.
    async fn bytes_in_rack(&self) -> f64 {
        let (admin, query) = (self.health.client().admin(), LoadQuery::new().metrics());
        let load = admin
            .describe_load(node(self.follower), &query)
            .await
            .unwrap();
        let series = load.metric("same_rack_fetched_bytes");
        series.map(MetricValue::number).sum()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_leaves_a_follower_that_is_cut_off_or_killed_and_returns_to_it() {
    let mut zone = Zone::set_up(3).await;
    let follower = zone.follower;

    zone.cluster.kill(follower);
    zone.until_in_rack(false).await;
    block_in_place(|| zone.cluster.restart(follower));
    zone.until_in_rack(true).await;

    // The reader still reaches the follower, which must not keep it waiting at an old end.
    for (link, is_in_rack) in [(Link::Cut, false), (Link::Up, true)] {
        zone.cluster.network().set_brokers_link(follower, link);
        zone.until_in_rack(is_in_rack).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_stays_in_its_rack_through_a_move_a_trim_and_an_election() {
    let mut zone = Zone::set_up(4).await;
    let (follower, admin) = (zone.follower, zone.health.client().admin());
    let replicas = zone.health.led(TOPIC, 0).await.replicas;
    let spare = (0..4).find(|one| !replicas.contains(&node(*one))).unwrap();
    zone.move_replica(follower, spare).await;
    zone.until_in_rack(false).await;
    zone.move_replica(spare, follower).await;
    zone.until_in_rack(true).await;

    let all: Vec<String> = (0..zone.passed).map(|number| number.to_string()).collect();
    for group in ["", "--group g"] {
        let before = zone.bytes_in_rack().await;
        let line = format!("consume {TOPIC} -e --rack zone-{follower} {group}");
        let mut consume = command_at(&zone.cluster.seeds().join(","), &line);
        let printed = block_in_place(|| run_command(&mut consume, b"")).ok();
        assert_eq!(printed.lines().collect::<Vec<_>>(), all);
        eventually("the command has read in its rack", || async {
            zone.bytes_in_rack().await > before
        })
        .await;
    }

    let name = PartitionName::new(TOPIC, PartitionId::ZERO);
    let end = Offset::new(zone.passed);
    let trims = [(PartitionId::ZERO, Some(end))];
    admin.delete_records(TOPIC, &trims).await.unwrap();
    // The follower may learn of the trim a moment after the leader.
    let refused = timeout(DEADLINE, async {
        loop {
            zone.reader.seek(&name, Offset::ZERO).unwrap();
            match zone.reader.next_batch().await {
                Ok(batch) => assert_eq!(batch.unwrap().base_offset(), Offset::ZERO),
                Err(error) => return error,
            }
        }
    });
    let error = refused.await.unwrap();
    let is_told = matches!(error, ReadError::OffsetOutOfRange { start, .. } if start == end);
    assert!(is_told, "{error}");
    zone.reader.seek(&name, end).unwrap();
    zone.until_in_rack(true).await;

    let led = zone.health.led(TOPIC, 0).await;
    let mut others = led.replicas.into_iter();
    let third = others.find(|one| Some(*one) != led.leader && *one != node(follower));
    zone.health.led_by(TOPIC, index(third.unwrap())).await;
    zone.until_in_rack(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_misses_no_record_when_the_leaders_of_its_fetch_session_change() {
    const PARTITIONS: u32 = 120;
    let mut cluster = ClusterProcess::start_in_racks(3, &quick_but(&["follower.reads=on"]));
    let health = Health::of(cluster.seeds(), DEADLINE).await;
    health.create(TOPIC, PARTITIONS, &[]).await;
    let client = client_at(&cluster.seeds_without(2)).await;
    let (producer, admin) = (client.producer().build(), client.admin());
    let partitions = || (0..PARTITIONS).map(PartitionId::new);
    let write_to_each = async || {
        let records = partitions().map(|one| ProducerRecord::new(TOPIC, "x").partition(one));
        let sent = producer.send_all(Vec::from_iter(records)).await;
        assert!(sent.iter().all(Result::is_ok));
    };
    // Afterwards all replicas are open. Retries would scatter the partitions over fetches too small for a session.
    write_to_each().await;
    let reader = client.reader(TOPIC).fetch_wait(Duration::from_millis(50));
    let mut reader = reader.rack("zone-0").build().await.unwrap();
    let query = LoadQuery::new().metrics();
    // The broker leads a third of the partitions, so it follows some of these.
    eventually("sessions in the rack hold most partitions", || async {
        let load = admin.describe_load(node(0), &query).await.unwrap();
        let series = load.metric("kafka_fetch_session_partitions");
        series.map(MetricValue::number).sum::<f64>() > f64::from(PARTITIONS / 2)
    })
    .await;

    let mut read_one_of_each = async |offset: u64| {
        let mut missing = BTreeSet::from_iter(partitions());
        while !missing.is_empty() {
            let next = timeout(DEADLINE, reader.next()).await;
            let record = next.unwrap().unwrap().unwrap();
            assert_eq!(record.offset.get(), offset);
            assert!(missing.remove(&record.partition));
        }
    };
    read_one_of_each(0).await;
    write_to_each().await;
    read_one_of_each(1).await;
    cluster.kill(2);
    write_to_each().await;
    read_one_of_each(2).await;
}
