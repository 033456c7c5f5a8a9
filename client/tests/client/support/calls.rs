//! Calls of the client whose outcome a test knows. Another outcome, or none in time, fails the test.

use std::ops::Range;

use highwater_client::{
    Ack, BatchAck, Client, Consumer, PartitionId, PendingAck, Producer, ProducerRecord, ReadBatch,
    ReadRecord, Reader, ReaderBuilder, RecordSlices, SendError, Until,
};

use super::{FakeBroker, quick, record, soon};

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
    let pending = soon(producer.enqueue_many("t", partition, records)).await;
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

/// The next batch of a consumer.
pub async fn next(consumer: &mut Consumer) -> ReadBatch {
    soon(consumer.next_batch()).await.unwrap().unwrap()
}
