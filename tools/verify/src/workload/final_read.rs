//! Reads whole partitions from their leaders: each from its start to its high watermark at the
//! beginning of the read. (Followers serve no readers, so their logs are checked once they lead.)
//!
//! Tables are also read while they change. Such a read goes on until it has caught up, because
//! compaction may remove a record as soon as there is a newer one of its key.

use std::sync::Arc;
use std::time::{Duration, Instant};

use highwater_client::{Client, Offset, OffsetSpec, ReadError, Start, Until};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::readers::{ReaderPosition, poll_of};
use super::{Shared, TablePlan, Target, WorkloadError};
use crate::event::{Kind, Op, Purpose, TopicKind};

/// Partitions that are read at the same time.
const AT_ONCE: usize = 4;

/// Longest time without a response from a partition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Pause between two reads of a table that changes.
const TABLE_EVERY: Duration = Duration::from_millis(500);

/// Longest read of a table. A longer one may miss deletions, and does not count.
const TABLE_READ_MAX: Duration = Duration::from_secs(5);
const _: () = assert!(TABLE_READ_MAX.as_secs() < TablePlan::DELETIONS_STAY.as_secs());

/// Reads all partitions.
pub(super) async fn read_all(
    shared: &Arc<Shared>,
    client: &Client,
    round: u64,
) -> Result<(), WorkloadError> {
    let mut reading = JoinSet::new();
    for target in shared.targets.clone() {
        if reading.len() >= AT_ONCE
            && let Some(read) = reading.join_next().await
        {
            read??;
        }
        let (shared, client) = (Arc::clone(shared), client.clone());
        let process = format!("final-{round}");
        reading.spawn(async move { read(&shared, &client, &target, process).await });
    }
    while let Some(read) = reading.join_next().await {
        read??;
    }
    Ok(())
}

/// Reads a table again and again, until it is aborted.
pub(super) async fn read_repeatedly(shared: Arc<Shared>, client: Client, table: Vec<Target>) {
    for round in 0..=u64::MAX {
        for target in &table {
            sleep(TABLE_EVERY).await;
            let reading = read(&shared, &client, target, format!("table-{round}"));
            match timeout(TABLE_READ_MAX, reading).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!(%error, "the table is read again later"),
                Err(_) => tracing::debug!("reading {} takes too long", target.name()),
            }
        }
    }
}

async fn read(
    shared: &Shared,
    client: &Client,
    target: &Target,
    process: String,
) -> Result<(), WorkloadError> {
    let recorder = &shared.recorder;
    let began = recorder.now();
    let mut end = offset(client, target, OffsetSpec::Latest).await?;
    let mut start = offset(client, target, OffsetSpec::Earliest).await?;
    let mut place = ReaderPosition::chosen(start);
    loop {
        let is_done = read_until(shared, client, target, &process, &mut place, end).await?;
        if target.kind == TopicKind::Stream {
            if !is_done {
                // Retention may have overtaken the read.
                let first = offset(client, target, OffsetSpec::Earliest).await?.min(end);
                if first > place.position() {
                    (start, place) = (first, ReaderPosition::chosen(first));
                    continue;
                }
            }
            break;
        }
        if is_done && place.position() < end {
            // The last offsets have no records.
            let op = place.poll(target.number, Purpose::Final, end, Vec::new());
            recorder.record(process.clone(), recorder.now(), Kind::Ok, op);
        }
        if target.kind != TopicKind::Table {
            break;
        }
        let end_now = offset(client, target, OffsetSpec::Latest).await?;
        if end_now <= end {
            break;
        }
        end = end_now;
    }
    let op = Op::final_read(target.number, start, end);
    recorder.record(process, began, Kind::Ok, op);
    Ok(())
}

/// Reads up to an offset. Returns whether the reader got there.
async fn read_until(
    shared: &Shared,
    client: &Client,
    target: &Target,
    process: &str,
    place: &mut ReaderPosition,
    end: u64,
) -> Result<bool, WorkloadError> {
    let recorder = &shared.recorder;
    let failed = |source| WorkloadError::FinalRead {
        partition: target.name(),
        source,
    };
    let mut reader = client
        .reader(&*target.topic)
        .partitions([target.id])
        .start(Start::Offset(Offset::new(place.position())))
        .until(Until::Offset(Offset::new(end)))
        .retry_timeout(WAIT_TIMEOUT)
        .build()
        .await
        .map_err(failed)?;
    // This reader knows nothing of the ends that its predecessor was told, and a new leader may report a lower one.
    *place = ReaderPosition::chosen(place.position());
    while place.position() < end {
        let invoke = recorder.now();
        let batch = match timeout(WAIT_TIMEOUT * 2, reader.next_batch()).await {
            Ok(Ok(Some(batch))) => batch,
            Ok(Ok(None)) => return Ok(true),
            // The reported end is not in the log, or nobody ends a transaction. H10 reports it.
            Ok(Err(ReadError::OffsetOutOfRange { .. })) | Err(_) => return Ok(false),
            Ok(Err(error)) => return Err(failed(error)),
        };
        let op = poll_of(target.number, &batch, place, Purpose::Final).map_err(failed)?;
        recorder.record(process, invoke, Kind::Ok, op);
    }
    Ok(true)
}

async fn offset(client: &Client, target: &Target, spec: OffsetSpec) -> Result<u64, WorkloadError> {
    let wanted = [(target.id, spec)];
    let began = Instant::now();
    loop {
        let admin = client.admin();
        match admin.list_partition_offsets(&target.topic, &wanted).await {
            Ok(responses) => {
                let offset = responses.first().and_then(|response| response.offset);
                return Ok(offset.map(Offset::get).unwrap_or_default());
            }
            Err(error) if error.is_retriable() && began.elapsed() < WAIT_TIMEOUT => {
                tracing::debug!(%error, partition = %target.name(), "retrying");
                sleep(PAUSE).await;
            }
            Err(source) => {
                let partition = target.name();
                return Err(WorkloadError::Ends { partition, source });
            }
        }
    }
}
