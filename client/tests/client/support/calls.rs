//! Calls of the client whose outcome a test knows. Another outcome, or none in time, fails the test.

use std::fmt::Debug;
use std::ops::Range;

use highwater_client::{
    Ack, BatchAck, Client, Consumer, PartitionId, PendingAck, Producer, ProducerRecord, ReadBatch,
    ReadRecord, Reader, ReaderBuilder, RecordSlices, SendError, Until,
};

use super::{FakeBroker, quick, record, soon, text};

pub async fn succeeds<T, E: Debug>(call: impl Future<Output = Result<T, E>>) -> T {
    soon(call).await.unwrap()
}

pub async fn fails<T: Debug, E>(call: impl Future<Output = Result<T, E>>) -> E {
    soon(call).await.unwrap_err()
}

/// A client of the broker that retries quickly.
pub async fn connect(broker: &FakeBroker) -> Client {
    soon(quick(broker).connect()).await.unwrap()
}

pub async fn send(producer: &Producer, record: ProducerRecord) -> Ack {
    soon(producer.send(record)).await.unwrap()
}

pub async fn send_error(producer: &Producer, record: ProducerRecord) -> SendError {
    soon(producer.send(record)).await.unwrap_err()
}

/// Sends records to the topic `t`, and waits until all are acknowledged.
pub async fn send_many<'r>(
    producer: &Producer,
    partition: Option<PartitionId>,
    records: impl IntoIterator<Item: Into<RecordSlices<'r>>>,
) -> BatchAck {
    send_many_to(producer, "t", partition, records).await
}

pub async fn send_many_to<'r>(
    producer: &Producer,
    topic: &str,
    partition: Option<PartitionId>,
    records: impl IntoIterator<Item: Into<RecordSlices<'r>>>,
) -> BatchAck {
    let pending = soon(producer.enqueue_many(topic, partition, records)).await;
    soon(pending.unwrap()).await.unwrap()
}

/// Enqueues a record for each of the numbers.
pub async fn enqueue(producer: &Producer, numbers: Range<u32>) -> Vec<PendingAck> {
    let mut acks = Vec::new();
    for n in numbers {
        acks.push(soon(producer.enqueue(record(n))).await.unwrap());
    }
    acks
}

pub async fn all_good(acks: Vec<PendingAck>) {
    for ack in acks {
        soon(ack).await.unwrap();
    }
}

pub async fn build_reader(builder: ReaderBuilder) -> Reader {
    soon(builder.build()).await.unwrap()
}

/// A reader of all that the topic `t` has now.
pub async fn reader_to_end(client: &Client) -> Reader {
    build_reader(client.reader("t").until(Until::End)).await
}

pub async fn next_record(reader: &mut Reader) -> ReadRecord {
    soon(reader.next()).await.unwrap().unwrap()
}

pub async fn next_offset(reader: &mut Reader) -> u64 {
    next_record(reader).await.offset.get()
}

/// All records up to the end of a reader.
pub async fn read_rest(reader: &mut Reader) -> Vec<ReadRecord> {
    let mut records = Vec::new();
    while let Some(record) = soon(reader.next()).await.unwrap() {
        records.push(record);
    }
    records
}

pub async fn sorted_values(builder: ReaderBuilder) -> Vec<String> {
    let records = read_rest(&mut build_reader(builder).await).await;
    let mut values: Vec<_> = records.iter().map(|r| text(r.value.as_deref())).collect();
    values.sort_unstable();
    values
}

/// The next batch of a consumer.
pub async fn next(consumer: &mut Consumer) -> ReadBatch {
    soon(consumer.next_batch()).await.unwrap().unwrap()
}
