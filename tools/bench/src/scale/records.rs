//! The steps of topics and their records.

use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use highwater_client::{ErrorCode, NewTopic, PartitionId, ProducerRecord, Start};
use tokio::time::sleep;

use super::dimensions::{FIRST_TOPIC, Shape, TOPIC_PREFIX};
use super::site::Site;

/// The pause when the limit on the rate of new replicas is reached.
const BUSY_PAUSE: Duration = Duration::from_secs(1);
/// Small enough for the smallest segment.
const BATCH_BYTES: usize = 32 << 10;

/// Creates the topics one by one.
pub(super) fn create_topics(site: &mut Site) -> Result<()> {
    let shape = site.shape;
    site.run(async {
        for name in shape.topic_names() {
            let mut new = NewTopic::new(name).partitions(shape.partitions);
            new = new.replicas(shape.replicas);
            for (key, value) in shape.configs {
                new = new.config(*key, *value);
            }
            while let Err(error) = site.admin.create_topic(new.clone()).await {
                if error.broker_code() != Some(ErrorCode::Busy) {
                    return Err(anyhow::Error::from(error));
                }
                sleep(BUSY_PAUSE).await;
            }
        }
        Ok(())
    })?;
    list_topics(site)?;
    site.until_whole()
}

pub(super) fn list_topics(site: &mut Site) -> Result<()> {
    until_listed(site, site.shape.partition_count())
}

fn until_listed(site: &Site, partitions: u32) -> Result<()> {
    site.until(&format!("{partitions} partitions are listed"), async || {
        let topics = site.admin.list_topics().await?;
        let own = topics
            .iter()
            .filter(|one| one.name.starts_with(TOPIC_PREFIX));
        let listed: usize = own.map(|one| one.partitions.len()).sum();
        Ok(listed == partitions as usize)
    })
}

pub(super) fn delete_topics(site: &mut Site) -> Result<()> {
    site.run(async {
        for name in site.shape.topic_names() {
            site.admin.delete_topic(&name).await?;
        }
        Ok(())
    })?;
    until_listed(site, 0)
}

/// The records of one step, for all partitions.
pub(super) fn records_of(shape: Shape) -> Vec<ProducerRecord> {
    let value = Bytes::from(vec![b'x'; shape.record_bytes]);
    let mut records = Vec::new();
    for at in shape.partition_names() {
        for _ in 0..shape.records {
            let record = ProducerRecord::new(at.topic.as_str(), value.clone());
            records.push(record.partition(at.partition));
        }
    }
    records
}

pub(super) fn write(site: &mut Site) -> Result<()> {
    let records = records_of(site.shape);
    site.records += records.len() as u64;
    site.run(async {
        let producer = site.client.producer().batch_bytes(BATCH_BYTES);
        let producer = producer.delivery_timeout(Duration::MAX).build();
        for sent in producer.send_all(records).await {
            sent?;
        }
        Ok(())
    })
}

/// Each record has a new idempotent producer.
pub(super) fn write_with_many_producers(site: &mut Site) -> Result<()> {
    site.each(site.size, async |_| {
        let producer = site.client.producer().build();
        producer.send(ProducerRecord::new(FIRST_TOPIC, "x")).await?;
        Ok(())
    })?;
    site.records += u64::from(site.size);
    Ok(())
}

/// Reads all records that the steps have written.
pub(super) fn read(site: &mut Site) -> Result<()> {
    let others = site.shape.topic_names().split_off(1);
    site.run(async {
        let reader = site.client.reader(FIRST_TOPIC).topics(others);
        let mut reader = reader.start(Start::Beginning).build().await?;
        for _ in 0..site.records {
            reader.next().await?.context("a record is missing")?;
        }
        Ok(())
    })
}

/// Deletes all records of the first partition.
pub(super) fn trim(site: &mut Site) -> Result<()> {
    site.run(async {
        let all = [(PartitionId::new(0), None)];
        site.admin.delete_records(FIRST_TOPIC, &all).await?;
        Ok(())
    })
}
