//! A topic with one partition and one replica, on its way into the tier and back.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater_client::{
    Acks, NewTopic, NodeId, Offset, PartitionId, ReplicaMove, Start, TierReplica, TopicId,
};
use highwater_protocol::compression::Compression;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::clients::connect;
use crate::cluster::Cluster;
use crate::cpu::resident_anonymous;
use crate::load::{LoadOutcome, LoadPlan, run_load};

const RECORD_BYTES: u16 = 1024;
const PAUSE: Duration = Duration::from_millis(10);
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Topic<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    id: TopicId,
    pub(super) leader: NodeId,
}

impl<'a> Topic<'a> {
    pub(super) fn create(cluster: &'a Cluster, name: &'static str, tiered: &str) -> Result<Self> {
        let new = NewTopic::new(name)
            .partitions(1)
            .replicas(1)
            .config("tiered", tiered);
        cluster.runtime.block_on(cluster.admin.create_topic(new))?;
        let led = cluster.until(name, "it has a leader", |topic| {
            topic.partitions[0].leader.is_some()
        })?;
        Ok(Self {
            cluster,
            name,
            id: led.topic_id,
            leader: led.partitions[0].replicas[0],
        })
    }

    pub(super) fn delete(self) -> Result<()> {
        Ok(self
            .cluster
            .runtime
            .block_on(self.cluster.admin.delete_topic(self.name))?)
    }

    pub(super) fn write(&self, bytes: u64) -> Result<LoadOutcome> {
        run_load(&LoadPlan {
            seeds: self.cluster.seeds().to_vec(),
            topic: self.name.to_owned(),
            partitions: 1,
            producers: 1,
            threads: 1,
            record_bytes: RECORD_BYTES.into(),
            acks: Acks::All,
            batch_bytes: 1 << 20,
            linger: Duration::ZERO,
            compression: Compression::None,
            rate: None,
            in_flight: None,
            records_max: bytes.div_ceil(RECORD_BYTES.into()),
            duration_max: None,
            brokers: Vec::new(),
        })
    }

    /// `None` unless the topic is tiered.
    pub(super) fn status(&self) -> Result<Option<TierReplica>> {
        let described = self.cluster.admin.describe_tier(self.leader, Some(self.id));
        Ok(self.cluster.runtime.block_on(described)?.replicas.pop())
    }

    /// Uploads all records.
    pub(super) fn upload(&self) -> Result<()> {
        self.set(&[("tiered", "on"), ("tier.upload.interval", "100ms")])?;
        self.until(|status| status.stored_end == status.high_watermark)
    }

    /// Removes the uploaded records from the disk.
    pub(super) fn evict(&self) -> Result<()> {
        self.set(&[("local.retention.ms", "1s")])?;
        self.until(|status| status.local_start == status.high_watermark)?;
        self.set(&[("local.retention.ms", "1d")])
    }

    fn set(&self, settings: &[(&str, &str)]) -> Result<()> {
        let changes = settings.iter().map(|(key, value)| (*key, Some(*value)));
        Ok(self
            .cluster
            .runtime
            .block_on(self.cluster.admin.alter_configs(self.name, changes))?)
    }

    fn until(&self, is_so: fn(&TierReplica) -> bool) -> Result<()> {
        let began = Instant::now();
        loop {
            let status = self.status()?;
            if status.as_ref().is_some_and(is_so) {
                return Ok(());
            }
            ensure!(
                began.elapsed() < WAIT_TIMEOUT,
                "the tier does not catch up: {status:?}"
            );
            std::thread::sleep(PAUSE);
        }
    }

    /// Each reader reads its share of the records. Returns the time, and the most memory that the process `broker` had.
    pub(super) fn read(&self, readers: u64, broker: u32) -> Result<(Duration, u64)> {
        let records = self.cluster.records(self.name)?;
        self.cluster.runtime.block_on(async {
            let began = Instant::now();
            let mut tasks = JoinSet::new();
            for number in 0..readers {
                let [first, end] = [number, number + 1].map(|at| records * at / readers);
                tasks.spawn(read_share(
                    self.cluster.seeds().to_vec(),
                    self.name,
                    first,
                    end,
                ));
            }
            let mut memory = 0;
            while !tasks.is_empty() {
                if let Ok(Some(done)) = timeout(PAUSE, tasks.join_next()).await {
                    done??;
                }
                memory = memory.max(resident_anonymous(broker).context("the broker has ended")?);
            }
            Ok((began.elapsed(), memory))
        })
    }

    /// The time until a new replica is in sync. It is removed again.
    pub(super) fn add_replica(&self) -> Result<Duration> {
        let other = self.cluster.nodes().find(|node| *node != self.leader);
        let began = Instant::now();
        self.move_to(&[self.leader, other.context("there are several brokers")?])?;
        let took = began.elapsed();
        self.move_to(&[self.leader])?;
        // The other broker removes its log.
        std::thread::sleep(Duration::from_millis(500));
        Ok(took)
    }

    fn move_to(&self, replicas: &[NodeId]) -> Result<()> {
        let moved = self.cluster.admin.move_replicas(vec![ReplicaMove {
            topic: self.name.to_owned(),
            partition: PartitionId::ZERO,
            replicas: Some(replicas.to_vec()),
        }]);
        let what = format!("the move ends: {:?}", self.cluster.runtime.block_on(moved)?);
        self.cluster.until(self.name, &what, |topic| {
            topic.partitions[0].isr.len() == replicas.len()
        })?;
        Ok(())
    }
}

async fn read_share(seeds: Vec<String>, topic: &str, mut next: u64, end: u64) -> Result<()> {
    let client = connect(&seeds).await?;
    let mut reader = client
        .reader(topic)
        .start(Start::Offset(Offset::new(next)))
        .build()
        .await?;
    while next < end {
        let batch = timeout(WAIT_TIMEOUT, reader.next_batch()).await??;
        for record in &batch.context("the reader ended early")? {
            let offset = record?.offset;
            ensure!(
                offset.get() == next,
                "offset {offset} came where {next} was due"
            );
            next += 1;
        }
    }
    Ok(())
}
