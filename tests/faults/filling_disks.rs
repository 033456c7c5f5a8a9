//! Brokers on small disks of their own: replicas leave a disk before it is full, and leaderships when it is.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use highwater_client::{Admin, ProducerRecord, TopicDescription};
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::record::records_ref;
use highwater_protocol::record_batch::Batches;
use highwater_tests::cluster_process::{ClusterProcess, LONG_ELECTION_TIMEOUT, quick_but};
use highwater_tests::embedded::new_topic;
use highwater_tests::health::{Health, index, node};
use highwater_tests::raw::{RawClient, Refused};
use highwater_tests::small_disk::SmallDisk;
use highwater_tests::waiting::{DEADLINE, eventually, retry, retry_async};

const MIB: u64 = 1 << 20;
const DISK_MIB: u32 = 128;
const DISK: u64 = DISK_MIB as u64 * MIB;

/// Small segments, so that the logs have many files.
const CONFIGS: &[(&str, &str)] = &[("segment.bytes", "400KiB"), ("max.message.bytes", "256KiB")];

struct Site {
    /// Dropped first, so that the disks are unmounted before their directories are removed.
    _disks: Vec<SmallDisk>,
    cluster: ClusterProcess,
    health: Health,
}

impl Site {
    async fn start(brokers: usize, settings: &[&'static str]) -> Self {
        let mut disks = Vec::new();
        let cluster =
            ClusterProcess::start_prepared(brokers, &quick_but(settings), |_, dir: &Path| {
                disks.push(SmallDisk::require(dir, DISK_MIB));
                Vec::new()
            });
        let health = Health::of(cluster.seeds(), DEADLINE).await;
        let admin = health.client().admin();
        eventually("all disks are measured", || async {
            free_bytes(&admin).await.len() == brokers
        })
        .await;
        Self {
            _disks: disks,
            cluster,
            health,
        }
    }
}

/// The free bytes of the brokers that have told them to the controller.
async fn free_bytes(admin: &Admin) -> Vec<u64> {
    let cluster = retry_async("the cluster is described", || admin.describe_cluster()).await;
    cluster
        .brokers
        .iter()
        .filter_map(|broker| broker.disk_free_bytes)
        .collect()
}

/// A partition, and a producer that sees every error. The usual one would hide `DiskFull` by its retries.
struct Writer {
    partition: PartitionId,
    value_bytes: usize,
    leader: usize,
    acknowledged: Vec<Offset>,
}

impl Writer {
    fn value(&self, number: usize) -> Vec<u8> {
        vec![number as u8; self.value_bytes]
    }

    /// Asks one broker after the other, because moves change the leader.
    fn ask_leader<T>(
        &mut self,
        clients: &mut [RawClient],
        ask: impl Fn(&mut RawClient, PartitionId) -> Result<T, Refused>,
    ) -> T {
        retry("a leader answers", || {
            let response = ask(&mut clients[self.leader], self.partition);
            if let Err(refused) = &response {
                assert_ne!(refused.code, ErrorCode::DiskFull, "{refused:?}");
                self.leader = (self.leader + 1) % clients.len();
            }
            response
        })
    }

    fn write(&mut self, clients: &mut [RawClient], topic: TopicId) {
        let value = self.value(self.acknowledged.len());
        let offset = self.ask_leader(clients, |client, partition| {
            client.offer(topic, partition, &value)
        });
        self.acknowledged.push(offset);
    }

    fn assert_all_is_stored(&mut self, clients: &mut [RawClient], topic: TopicId) {
        for (number, offset) in std::mem::take(&mut self.acknowledged)
            .into_iter()
            .enumerate()
        {
            // A new leader may not know the high watermark yet.
            let batches = retry("the record is served", || {
                let (bytes, _) = self.ask_leader(clients, |client, partition| {
                    client.fetch(topic, partition, offset)
                });
                (!bytes.is_empty()).then_some(bytes).ok_or(offset)
            });
            let (_, batch) = Batches::new(&batches).next().unwrap().unwrap();
            let record = records_ref(batch).unwrap().next().unwrap().unwrap();
            assert_eq!(record.offset, offset);
            assert!(
                record.value.unwrap_or_default() == self.value(number).as_slice(),
                "{offset}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn six_small_disks_with_uneven_partitions_fill_to_70_percent_without_disk_full() {
    let settings = [
        "storage.min.free.bytes=4MiB",
        "cluster.session.timeout=3s",
        LONG_ELECTION_TIMEOUT,
    ];
    let site = Site::start(6, &settings).await;
    let admin = site.health.client().admin();
    admin
        .create_topic(new_topic("t", 24, 2, CONFIGS))
        .await
        .unwrap();
    let is_settled = |topic: &TopicDescription| {
        let mut partitions = topic.partitions.iter();
        partitions.all(|one| one.leader.is_some() && one.replicas.len() == 2)
    };
    let topic = site.health.until("t", "it is led", is_settled).await;
    let mut clients: Vec<RawClient> = (0..6)
        .map(|at| RawClient::hello(site.cluster.address(at)))
        .collect();
    // The partitions of the first broker grow three times as fast as the others.
    let (mut writers, mut first_bytes_per_round) = (Vec::new(), 0);
    for (one, number) in topic.partitions.iter().zip(0..) {
        let is_on_first = one.replicas.contains(&node(0));
        let value_bytes: usize = if is_on_first { 192 << 10 } else { 64 << 10 };
        first_bytes_per_round += u64::from(is_on_first) * value_bytes as u64;
        writers.push(Writer {
            partition: PartitionId::new(number),
            value_bytes,
            leader: index(one.leader.unwrap()),
            acknowledged: Vec::new(),
        });
    }
    let mut without_moves = 0;
    loop {
        for writer in &mut writers {
            writer.write(&mut clients, topic.topic_id);
        }
        without_moves += first_bytes_per_round;
        let free = free_bytes(&admin).await;
        assert!(free.iter().all(|free| *free >= 4 * MIB), "{free:?}");
        let used: u64 = free.iter().map(|free| DISK - free).sum();
        // The second copy of a move under way must not count.
        if used >= 6 * DISK * 70 / 100
            && without_moves > DISK
            && admin
                .describe_topic("t")
                .await
                .is_ok_and(|now| is_settled(&now))
        {
            break;
        }
        // This is the rate of the load: a real disk does not fill by more than a percent or two per second.
        if without_moves > DISK / 2 {
            tokio::time::sleep(Duration::from_millis(700)).await;
        }
    }
    for writer in &mut writers {
        writer.assert_all_is_stored(&mut clients, topic.topic_id);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_broker_hands_its_leaderships_over_and_gets_them_back_with_space() {
    let settings = [
        "storage.min.free.bytes=64MiB",
        "leader.balance.interval=500ms",
    ];
    let site = Site::start(3, &settings).await;
    let health = &site.health;
    health.create("t", 1, CONFIGS).await;
    let preferred = health.led("t", 0).await.replicas[0];
    let leads = |topic: &TopicDescription| topic.partitions[0].leader == Some(preferred);
    health.until("t", "the first replica leads", leads).await;
    let producer = health.client().producer().build();
    producer
        .send(ProducerRecord::new("t", "before"))
        .await
        .unwrap();

    let filler = site.cluster.data_dir(index(preferred)).join("filler");
    std::fs::write(&filler, vec![1; 70 << 20]).unwrap();
    health
        .until("t", "it hands over", |topic| !leads(topic))
        .await;
    // The producer asks the full broker first, which must send it on.
    producer
        .send(ProducerRecord::new("t", "after"))
        .await
        .unwrap();

    // The controller looks at the disks only now and then, so the first topics may come too early.
    let admin = health.client().admin();
    let tries = AtomicU32::new(0);
    eventually("new partitions avoid the full disk", || async {
        let name = format!("new{}", tries.fetch_add(1, Ordering::Relaxed));
        admin
            .create_topic(new_topic(&name, 3, 1, CONFIGS))
            .await
            .unwrap();
        admin.add_partitions(&name, 6).await.unwrap();
        let topic = health
            .until(&name, "it has grown", |topic| topic.partitions.len() == 6)
            .await;
        admin.delete_topic(&name).await.unwrap();
        topic
            .partitions
            .iter()
            .all(|one| !one.replicas.contains(&preferred))
    })
    .await;

    std::fs::remove_file(filler).unwrap();
    health.until("t", "it leads again", leads).await;
}

/// The segments have their default size, so each log would allocate more than it has written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn healing_takes_little_more_disk_space_than_the_records_that_it_copies() {
    let settings = [
        "storage.min.free.bytes=8MiB",
        "cluster.session.timeout=3s",
        "heal.after=4s",
        "heal.disk.max.percent=85",
        LONG_ELECTION_TIMEOUT,
    ];
    let mut site = Site::start(4, &settings).await;
    let admin = site.health.client().admin();
    admin
        .create_topic(new_topic("t", 16, 3, &[]))
        .await
        .unwrap();
    let is_whole = |topic: &TopicDescription| topic.partitions.iter().all(|one| one.isr.len() == 3);
    let topic = site.health.until("t", "it is whole", is_whole).await;
    let mut clients: Vec<RawClient> = (0..4)
        .map(|at| RawClient::hello(site.cluster.address(at)))
        .collect();
    for number in 0..16 {
        let mut writer = Writer {
            partition: PartitionId::new(number),
            value_bytes: 512 << 10,
            leader: 0,
            acknowledged: Vec::new(),
        };
        for _ in 0..10 {
            writer.write(&mut clients, topic.topic_id);
        }
    }
    site.cluster.kill(3);
    let is_healed = |topic: &TopicDescription| {
        let mut partitions = topic.partitions.iter();
        is_whole(topic) && partitions.all(|one| !one.replicas.contains(&node(3)))
    };
    site.health.until("t", "it is healed", is_healed).await;
    for broker in 0..3 {
        let space = rustix::fs::statvfs(site.cluster.data_dir(broker)).unwrap();
        let used = DISK - space.f_bavail * space.f_frsize;
        assert!(used < 92 * MIB, "80 MiB of records take {used} bytes");
    }
}
