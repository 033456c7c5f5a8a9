//! Producing and consuming with the crate `rdkafka`.

use std::collections::VecDeque;

use anyhow::{Context, Result};
use futures_util::StreamExt;
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message};

use crate::cpu::{BATCH_BYTES, BATCH_RECORDS, COMMIT_INTERVAL, LINGER, Load, WINDOW};

pub(crate) async fn produce(address: &str, topic: &str, load: Load) -> Result<()> {
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", address)
        .set("enable.idempotence", "true")
        .set("acks", "all")
        .set("linger.ms", LINGER.as_millis().to_string())
        .set("batch.size", BATCH_BYTES.to_string())
        .set("batch.num.messages", BATCH_RECORDS.to_string())
        .create()?;
    let mut pending = VecDeque::<DeliveryFuture>::with_capacity(WINDOW);
    for _ in 0..load.records {
        if pending.len() == WINDOW
            && let Some(oldest) = pending.pop_front()
        {
            oldest.await?.map_err(|(error, _)| error)?;
        }
        let record = FutureRecord::<[u8], [u8]>::to(topic).payload(load.value);
        pending.push_back(producer.send_result(record).map_err(|(error, _)| error)?);
    }
    for delivery in pending {
        delivery.await?.map_err(|(error, _)| error)?;
    }
    Ok(())
}

/// The consumer commits and leaves its group when it is dropped.
pub(crate) async fn consume(address: &str, topic: &str, load: Load) -> Result<()> {
    let consumer: StreamConsumer = ClientConfig::new()
        .set("bootstrap.servers", address)
        .set("group.id", format!("{topic}-rdkafka"))
        .set("auto.offset.reset", "earliest")
        .set(
            "auto.commit.interval.ms",
            COMMIT_INTERVAL.as_millis().to_string(),
        )
        .create()?;
    consumer.subscribe(&[topic])?;
    // One stream for all records costs less than a call of `recv` for each.
    let mut stream = consumer.stream();
    let (mut records, mut bytes) = (0, 0);
    while records < load.records {
        let message = stream.next().await.context("the stream has ended")??;
        records += 1;
        bytes += message.payload().map_or(0, <[u8]>::len);
    }
    load.check(records, bytes)
}
