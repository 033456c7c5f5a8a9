//! A reader that checks every batch, with one fetch in flight to each leader.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use highwater_kafka::error::codes::OFFSET_OUT_OF_RANGE;
use highwater_kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use highwater_kafka::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::client::Client;
use super::connection::{Connection, check, retriable};
use super::report::Work;
use super::topic::Topic;
use crate::clients::local_runtime;

// The defaults of `fetch.max.wait.ms`, `fetch.max.bytes` and `max.partition.fetch.bytes`.
const WAIT_MS: i32 = 500;
const FETCH_BYTES: i32 = 50 << 20;
const PARTITION_BYTES: i32 = 1 << 20;
/// The timestamp with which ListOffsets asks for the log start.
const EARLIEST: i64 = -2;
/// The pause of a reader that is too close to the producer.
const PAUSE: Duration = Duration::from_millis(2);

/// Reads all acknowledged records that were not read yet.
pub(super) async fn read_to_end(client: &Client, topic: &Topic) -> Result<Work> {
    read(client, topic, None).await
}

/// Runs `producing` while a reader stays `lag` records behind in each partition. The reader has its own thread, so that it
/// does not add to the producer's latency.
pub(super) async fn read_behind(
    client: Arc<Client>,
    topic: Arc<Topic>,
    lag: u64,
    producing: impl Future<Output = Result<Work>>,
) -> Result<Work> {
    // The reader ends when `stop` is dropped, also by a cancellation.
    let (stop, stopped) = oneshot::channel::<()>();
    let thread = spawn_blocking(move || -> Result<()> {
        local_runtime()?.block_on(async {
            tokio::select! {
                outcome = read(&client, &topic, Some(lag)) => outcome.map(drop),
                _ = stopped => Ok(()),
            }
        })
    });
    let reading = async { thread.await.context("the reader panicked")? };
    let producing = async move {
        let work = producing.await;
        drop(stop);
        work
    };
    let (work, ()) = tokio::try_join!(producing, reading)?;
    Ok(work)
}

async fn read(client: &Client, topic: &Topic, lag: Option<u64>) -> Result<Work> {
    let reader = Reader {
        topic,
        lag,
        work: RefCell::new(Work::new()),
    };
    let fetch = |connection, led| reader.fetch(connection, led);
    let reading = client.on_leaders(&topic.name, topic.shape.partitions, fetch);
    reading.await?;
    Ok(reader.work.into_inner())
}

pub(super) fn fetch_request(topic: &str, partitions: Vec<FetchPartition>) -> FetchRequest {
    FetchRequest {
        max_wait_ms: WAIT_MS,
        min_bytes: 1,
        max_bytes: FETCH_BYTES,
        topics: vec![FetchTopic {
            topic: topic.to_owned(),
            partitions,
            ..FetchTopic::default()
        }],
        ..FetchRequest::default()
    }
}

pub(super) fn fetch_from(index: usize, position: u64) -> FetchPartition {
    FetchPartition {
        partition: index as i32,
        fetch_offset: position as i64,
        partition_max_bytes: PARTITION_BYTES,
        ..FetchPartition::default()
    }
}

struct Reader<'a> {
    topic: &'a Topic,
    /// With a lag the reader never ends.
    lag: Option<u64>,
    work: RefCell<Work>,
}

impl Reader<'_> {
    /// Reads the partitions of one leader.
    async fn fetch(&self, mut connection: Connection, led: Vec<usize>) -> Result<()> {
        loop {
            let partitions: Vec<_> = led.iter().filter_map(|at| self.wanted(*at)).collect();
            if partitions.is_empty() {
                if self.lag.is_none() {
                    return Ok(());
                }
                sleep(PAUSE).await;
                continue;
            }
            let request = fetch_request(&self.topic.name, partitions);
            let sent = Instant::now();
            let response = connection.ask(&request).await?;
            self.work.borrow_mut().latencies.record(sent.elapsed());
            self.work.borrow_mut().requests += 1;
            check(response.error_code, None).context("reading")?;
            for data in response.responses.iter().flat_map(|one| &one.partitions) {
                let index = self.topic.index(data.partition_index)?;
                let taken = match data.error_code {
                    OFFSET_OUT_OF_RANGE => self.skip_deleted(&mut connection, index).await,
                    _ => self.take(index, data),
                };
                taken.with_context(|| format!("reading partition {index}"))?;
            }
        }
    }

    fn wanted(&self, index: usize) -> Option<FetchPartition> {
        let (position, end) = self.topic.with(index, |one| (one.read, one.acknowledged));
        (position + self.lag.unwrap_or(0) < end).then(|| fetch_from(index, position))
    }

    fn take(&self, index: usize, data: &PartitionData) -> Result<()> {
        check(data.error_code, None)?;
        let from = self.topic.with(index, |one| one.read);
        let records = data.records.as_deref().unwrap_or_default();
        let to = self.topic.verify(records, from)?;
        if to == from && data.high_watermark <= from as i64 {
            // A new leader may not know the high watermark yet.
            return Err(retriable(format!(
                "offset {from} was acknowledged, but the partition ends at {}",
                data.high_watermark
            )));
        }
        self.topic.with(index, |one| one.read = to);
        self.work.borrow_mut().records += to - from;
        Ok(())
    }

    /// Continues at the log start, if retention explains that the position does not exist.
    async fn skip_deleted(&self, connection: &mut Connection, index: usize) -> Result<()> {
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: self.topic.name.clone(),
                partitions: vec![ListOffsetsPartition {
                    partition_index: index as i32,
                    timestamp: EARLIEST,
                    ..ListOffsetsPartition::default()
                }],
            }],
            ..ListOffsetsRequest::default()
        };
        let response = connection.ask(&request).await?;
        let mut listed = response.topics.iter().flat_map(|one| &one.partitions);
        let listed = listed.next().context("ListOffsets has no partition")?;
        check(listed.error_code, None)?;
        let start = u64::try_from(listed.offset).unwrap_or(0);
        self.topic.with(index, |partition| {
            let position = partition.read;
            ensure!(
                self.topic.has_retention && position < start && start < partition.next,
                "offset {position} was acknowledged, but does not exist; the log starts at {start}"
            );
            partition.missed += start - position;
            partition.read = start;
            partition.start = partition.start.max(start);
            Ok(())
        })
    }
}
