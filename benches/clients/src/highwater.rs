//! Producing and consuming with `highwater-client`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use highwater_client::{Acks, Client, Commit, PendingAck, ProducerRecord, Start};

use crate::cpu::{BATCH_BYTES, BATCH_RECORDS, COMMIT_INTERVAL, LINGER, Load, WINDOW};

pub(crate) const CLOSE_WITHIN: Duration = Duration::from_secs(10);

pub(crate) async fn produce(address: &str, topic: &str, load: Load) -> Result<()> {
    let client = Client::connect(address).await?;
    let producer = client
        .producer()
        .idempotent(true)
        .acks(Acks::All)
        .linger(LINGER)
        .batch_bytes(BATCH_BYTES)
        .batch_records(BATCH_RECORDS)
        .build();
    let topic: Arc<str> = topic.into();
    let mut pending = VecDeque::<PendingAck>::with_capacity(WINDOW);
    for _ in 0..load.records {
        if pending.len() == WINDOW
            && let Some(oldest) = pending.pop_front()
        {
            oldest.await?;
        }
        let record = ProducerRecord::new(Arc::clone(&topic), load.value);
        pending.push_back(producer.enqueue(record).await?);
    }
    for ack in pending {
        ack.await?;
    }
    producer.close(CLOSE_WITHIN).await?;
    Ok(())
}

pub(crate) async fn consume(address: &str, topic: &str, load: Load) -> Result<()> {
    let client = Client::connect(address).await?;
    let mut consumer = client
        .consumer(format!("{topic}-highwater"))
        .topics([topic])
        .start(Start::Beginning)
        .commit(Commit::Every(COMMIT_INTERVAL))
        .build()
        .await?;
    let (mut records, mut bytes) = (0, 0);
    while records < load.records {
        let batch = consumer
            .next_batch()
            .await?
            .context("the consumer has ended")?;
        for record in &batch {
            records += 1;
            bytes += record?.value.map_or(0, <[u8]>::len);
        }
        consumer.mark(&batch);
    }
    consumer.close(CLOSE_WITHIN).await?;
    load.check(records, bytes)
}
