//! The steps of one workload on a running cluster.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use highwater_kafka::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use highwater_terminal::output::{bytes, note};
use tokio::time::timeout;

use super::client::Client;
use super::commits::Groups;
use super::crowd::Stage;
use super::device::Devices;
use super::producer::{Plan, produce};
use super::reader::{read_behind, read_to_end};
use super::report::{Measured, Reference, Row, Sustained, Work};
use super::topic::Topic;
use super::workloads::{Activity, Kind, LARGE, Shape, Workload};
use crate::meter::Meter;
use crate::pace::Schedule;

/// Retention keeps the size divided by this. The rest is space for segments that are not deleted yet.
const RETENTION_DIVISOR: u64 = 4;
/// The interval at which the brokers' memory is sampled.
const SAMPLE_EVERY: Duration = Duration::from_millis(500);

pub(super) struct Run {
    pub(super) workload: Workload,
    pub(super) duration: Duration,
    /// Most bytes that the topic holds.
    pub(super) size: u64,
    /// The bytes per second of `sustained`.
    pub(super) rate: Option<u64>,
    pub(super) reference: Option<Reference>,
    pub(super) client: Arc<Client>,
    /// The process ids of the brokers, if they are known.
    pub(super) processes: Vec<u32>,
    /// The names of the topics to create: at least one.
    pub(super) topics: Vec<String>,
    /// Only a crowd has one.
    pub(super) stage: Option<Stage>,
    /// The brokers' disk, if it is known.
    pub(super) devices: Option<Devices>,
}

impl Run {
    pub(super) async fn measure(&self) -> Result<Row> {
        self.client.until_ready(self.workload.replicas, &[]).await?;
        let (measured, record_bytes) = match self.workload.kind {
            Kind::Produce(shape) => {
                let topic = self.open(shape, None).await?;
                let measured = self.metered(self.write(&topic, None)).await?;
                read_to_end(&self.client, &topic).await?;
                (measured, shape.record_bytes())
            }
            Kind::Consume => {
                let topic = self.open(LARGE, None).await?;
                self.write(&topic, None).await?;
                let measured = self.metered(read_to_end(&self.client, &topic)).await?;
                (measured, LARGE.record_bytes())
            }
            Kind::Crowd(crowd) => {
                let stage = self
                    .stage
                    .as_ref()
                    .context("the bare server does not run")?;
                return Box::pin(stage.measure(self, crowd)).await;
            }
            Kind::Sustained => return self.sustain().await,
            Kind::Topics { .. } => (self.metered(self.create(1, None)).await?, 0),
        };
        let row = Row::new(&self.workload, &measured, record_bytes, self.reference);
        Ok(row)
    }

    /// The groups of the workload, if it has any.
    pub(super) fn groups(&self) -> Option<Groups<'_>> {
        match self.workload.kind {
            Kind::Crowd(crowd) if crowd.activity == Activity::Commit => Some(Groups {
                client: &self.client,
                topic: &self.topics[0],
                count: crowd.senders,
            }),
            _ => None,
        }
    }

    /// Deletes what the workload has created. The topics are deleted even if the groups cannot be.
    pub(super) async fn delete(&self, limit: Duration) -> Result<()> {
        let client = &self.client;
        let of_groups = match self.groups() {
            Some(groups) => client.within(limit, "the deletion", groups.delete()).await,
            None => Ok(()),
        };
        client
            .within(limit, "the deletion", client.delete(&self.topics))
            .await?;
        of_groups
    }

    async fn sustain(&self) -> Result<Row> {
        let rate = self.rate.context("the rate of the disk is unknown")?;
        let record_bytes = LARGE.record_bytes();
        let retention = (self.size / RETENTION_DIVISOR / LARGE.partitions as u64).max(1);
        let topic = Arc::new(self.open(LARGE, Some(retention)).await?);
        let lag = retention / 2 / record_bytes;
        let writing = self.write(&topic, Some((rate / record_bytes).max(1)));
        let both = read_behind(Arc::clone(&self.client), Arc::clone(&topic), lag, writing);
        let measured = self.metered(both).await?;
        if topic.held() * record_bytes >= self.size {
            let size = bytes(self.size);
            note(format!(
                "The run ended because the topic held {size}. Let the brokers check retention more often, or raise --size."
            ));
        }
        read_to_end(&self.client, &topic).await?;
        let mut row = Row::new(&self.workload, &measured, record_bytes, self.reference);
        row.sustained = Some(Sustained {
            intended_bytes_per_s: rate,
            deleted_bytes: topic.sum(|partition| partition.start) * record_bytes,
            missed_bytes: topic.sum(|partition| partition.missed) * record_bytes,
        });
        Ok(row)
    }

    /// Creates the topics, and waits until they are in sync.
    async fn create(&self, partitions: usize, retention_bytes: Option<u64>) -> Result<Work> {
        let retention = retention_bytes.map(|kept| CreatableTopicConfig {
            name: "retention.bytes".to_owned(),
            value: Some(kept.to_string()),
        });
        let replicas = self.workload.replicas;
        let model = CreatableTopic {
            num_partitions: i32::try_from(partitions)?,
            replication_factor: i16::try_from(replicas)?,
            configs: retention.into_iter().collect(),
            ..CreatableTopic::default()
        };
        let latencies = self.client.create(&self.topics, &model).await?;
        self.client.until_ready(replicas, &self.topics).await?;
        Ok(Work {
            records: 0,
            stored_bytes: 0,
            requests: latencies.count(),
            latencies,
        })
    }

    /// Creates the only topic, and writes the first batch of each partition.
    pub(super) async fn open(&self, shape: Shape, retention_bytes: Option<u64>) -> Result<Topic> {
        self.create(shape.partitions, retention_bytes).await?;
        let producer = self.client.new_producer().await?;
        let topic = Topic::new(&self.topics[0], shape, retention_bytes.is_some(), producer);
        produce(&self.client, &topic, Plan::first_batches()).await?;
        Ok(topic)
    }

    async fn write(&self, topic: &Topic, records_per_s: Option<u64>) -> Result<Work> {
        let now = Instant::now();
        let schedule = records_per_s.map(|rate| Schedule::new(now, rate));
        let held_max = self.size.div_ceil(topic.shape.record_bytes());
        let plan = Plan::run(&topic.shape, now + self.duration, held_max, schedule);
        produce(&self.client, topic, plan).await
    }

    async fn metered(&self, working: impl Future<Output = Result<Work>>) -> Result<Measured> {
        self.metered_on(&self.processes, working).await
    }

    pub(super) async fn metered_on(
        &self,
        processes: &[u32],
        working: impl Future<Output = Result<Work>>,
    ) -> Result<Measured> {
        let mut working = pin!(working);
        let disk_work = || self.devices.as_ref().and_then(Devices::work);
        let disk_before = disk_work();
        let mut meter = Meter::start(processes)?;
        let (retries, began) = (self.client.retries(), Instant::now());
        let work = loop {
            match timeout(SAMPLE_EVERY, working.as_mut()).await {
                Ok(work) => break work?,
                Err(_still_working) => meter.sample(),
            }
        };
        Ok(Measured {
            work,
            elapsed: began.elapsed(),
            usage: meter.stop()?,
            disk: disk_work()
                .zip(disk_before)
                .map(|(after, before)| after.since(before)),
            retries: self.client.retries() - retries,
        })
    }
}
