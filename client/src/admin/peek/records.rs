//! Reads the records of listed jobs, within limits of bytes and time.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::record::RecordRef;
use tokio::time::{Instant, timeout_at};

use super::QueuedJob;
use crate::admin::Admin;
use crate::admin::reading;
use crate::admin::reading::start_of;
use crate::error::ReadError;
use crate::reader::{ReadBatch, ReaderBuilder};

/// Most bytes of records that one [`Budget`] pays for, after decompression.
const READ_BYTES_MAX: usize = 128 << 20;

/// Fetches are small, because often only one record of each is needed.
const FETCH_BYTES: u32 = 128 << 10;

/// Partitions that are read at the same time. Each may hold a large batch.
const READERS_MAX: usize = 4;

pub(super) struct Budget {
    spent: AtomicUsize,
    deadline: Instant,
}

impl Budget {
    pub(super) fn new(time: Duration) -> Self {
        Self {
            spent: AtomicUsize::new(0),
            deadline: Instant::now() + time,
        }
    }

    pub(super) fn pay_for(&self, batch: &ReadBatch) {
        let bytes = batch.unpacked_bytes().max(batch.raw().len());
        self.spent.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn is_spent(&self) -> bool {
        self.spent.load(Ordering::Relaxed) >= READ_BYTES_MAX || Instant::now() >= self.deadline
    }
}

/// How long to wait for records, which may be in an object store that is down.
pub(super) fn wait_timeout(admin: &Admin) -> Duration {
    admin.core().request_timeout / 3
}

pub(super) fn small_reader(
    admin: &Admin,
    topic: &str,
    partition: PartitionId,
    offsets: Range<Offset>,
) -> ReaderBuilder {
    reading::reader_of(admin, topic, partition, offsets)
        .fetch_bytes_max(FETCH_BYTES)
        .prefetch_bytes(FETCH_BYTES as usize)
        .skip_damaged(true)
}

pub(super) fn show(job: &mut QueuedJob, record: &RecordRef<'_>) {
    job.key = record.key.map(start_of);
    job.value_start = record.value.map(start_of);
    job.timestamp = Some(record.timestamp);
}

/// Gives sorted jobs their keys, values and timestamps. A job whose record cannot be read stays without them.
pub(super) async fn fill_in(admin: &Admin, jobs: &mut [QueuedJob]) {
    let budget = Budget::new(wait_timeout(admin));
    let mut partitions: Vec<_> = jobs
        .chunk_by_mut(|a, b| (&a.topic, a.partition) == (&b.topic, b.partition))
        .collect();
    for some in partitions.chunks_mut(READERS_MAX) {
        let mut reading = Vec::new();
        for jobs in some {
            reading.push(fill_in_partition(admin, jobs, &budget));
        }
        let _ = timeout_at(budget.deadline, join_all(reading)).await;
    }
}

/// Returns `None` if it has given up.
async fn fill_in_partition(admin: &Admin, jobs: &mut [QueuedJob], budget: &Budget) -> Option<()> {
    let end = jobs.last()?.offset.checked_add(1)?;
    let mut done = 0;
    while done < jobs.len() && !budget.is_spent() {
        let first = &jobs[done];
        let reader = small_reader(admin, &first.topic, first.partition, first.offset..end);
        let mut reader = reader.build().await.ok()?;
        while !budget.is_spent() {
            let batch = match reader.next_batch().await {
                Err(ReadError::UnreadableBatch { .. }) => continue,
                read => read.ok()??,
            };
            budget.pay_for(&batch);
            for record in batch.records().map_while(Result::ok) {
                if let Ok(index) = jobs.binary_search_by_key(&record.offset, |job| job.offset) {
                    show(&mut jobs[index], &record);
                }
            }
            let next = batch.next_offset();
            done = jobs.partition_point(|job| job.offset < next);
            // A new reader skips the records in between, which may be many.
            if jobs.get(done).is_none_or(|job| job.offset > next) {
                break;
            }
        }
    }
    Some(())
}
