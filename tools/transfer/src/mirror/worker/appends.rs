//! Appends chunks to their copies, several of one partition at a time, so that the target never waits for the next.
//!
//! A leader ignores batches that do not begin at its log end, so a request that overtakes another does no harm. The responses are
//! evaluated in the order of the chunks, and a chunk that came too early is then sent again.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use highwater_client::{Offset, PartitionName, Timestamp};
use highwater_protocol::record_batch::{BatchHeader, Batches};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::{SKIP_BATCH, of_copy};
use crate::exit::{Exit, Failure};
use crate::mirror::checkpoint::Stop;
use crate::mirror::cursor::Chunk;
use crate::mirror::job::Job;
use crate::mirror::partition::Partition;
use crate::mirror::target;
use crate::queue_starts::QueueStarts;
use crate::source::Problem;

/// The codes with which the target refuses batches for their size, and for their content.
const TOO_LARGE: [&str; 2] = ["BatchTooLarge", "FrameTooLarge"];
const INVALID: [&str; 4] = [
    "CorruptBatch",
    "InvalidBatch",
    "InvalidTimestamp",
    "UnsupportedCompression",
];

/// The appends of one partition that are in flight.
#[derive(Default)]
pub(super) struct Pipeline {
    /// Closed when the newest append has ended.
    newest: Option<oneshot::Receiver<()>>,
    is_astray: Rc<Cell<bool>>,
}

impl Pipeline {
    /// The appends must be started in the order of these calls, because each waits for the one before it.
    pub(super) fn push(
        &mut self,
        partition: Rc<Partition>,
        chunk: Chunk,
        seen: (u64, Timestamp),
    ) -> Append {
        let (ended, newest) = oneshot::channel();
        Append {
            partition,
            chunk,
            seen,
            previous: self.newest.replace(newest),
            ended,
            is_astray: Rc::clone(&self.is_astray),
        }
    }

    pub(super) fn has_drained(&mut self) -> bool {
        self.newest
            .take_if(|newest| !matches!(newest.try_recv(), Err(TryRecvError::Empty)));
        self.newest.is_none()
    }

    /// Whether the copy may not be where the cursor assumes.
    pub(super) fn is_astray(&self) -> bool {
        self.is_astray.get()
    }
}

pub(super) struct Append {
    partition: Rc<Partition>,
    chunk: Chunk,
    /// The last stable offset of the source, and a time before it was read.
    seen: (u64, Timestamp),
    previous: Option<oneshot::Receiver<()>>,
    ended: oneshot::Sender<()>,
    is_astray: Rc<Cell<bool>>,
}

impl Append {
    pub(super) fn name(&self) -> &PartitionName {
        &self.partition.name
    }

    pub(super) fn has_batches(&self) -> bool {
        !self.chunk.batches.is_empty()
    }

    pub(super) async fn run(mut self, job: &Job<'_>, queues: &QueueStarts<'_>) {
        let batches = Bytes::from(std::mem::take(&mut self.chunk.batches));
        let sent = match batches.is_empty() || self.is_astray.get() {
            true => Ok(self.chunk.end),
            false => send(job, &self.partition, batches.clone()).await,
        };
        if let Some(previous) = self.previous.take() {
            let _ = previous.await;
        }
        if self.is_astray.get() {
            return;
        }
        let end = match sent {
            Ok(end) if end < self.chunk.end => {
                send_in_parts(job, &self.partition, batches.clone()).await
            }
            Err(Problem::Final(failure)) if is_about_batches(&failure) => {
                send_in_parts(job, &self.partition, batches.clone()).await
            }
            Ok(end) if end == self.chunk.end => {
                job.count(self.chunk.records, batches.len() as u64);
                Ok(end)
            }
            other => other,
        };
        match end {
            Ok(end) if end == self.chunk.end => self.on_appended(job, queues, &batches).await,
            // Another process copies the partition too, or the request was repeated after later ones.
            Ok(end) => {
                self.is_astray.set(true);
                if end > self.chunk.end {
                    self.move_start(job, queues, &batches).await;
                }
            }
            Err(problem) => {
                self.is_astray.set(true);
                job.on_problem(&self.partition, problem);
            }
        }
        drop(self.ended);
    }

    async fn on_appended(&self, job: &Job<'_>, queues: &QueueStarts<'_>, batches: &[u8]) {
        self.move_start(job, queues, batches).await;
        let mut standing = self.partition.standing.borrow_mut();
        if !batches.is_empty() {
            standing.obstacle = None;
        }
        standing.on_copied(self.chunk.end, self.chunk.epoch, self.seen);
    }

    /// Deletes the fillers that the chunk has before the log start of the source.
    async fn move_start(&self, job: &Job<'_>, queues: &QueueStarts<'_>, batches: &[u8]) {
        let Some(start) = self.chunk.start.map(Offset::new) else {
            return;
        };
        let name = &self.partition.name;
        // Before the trim, because queues can read a mirror. In a later gap, they have really lost jobs.
        if BatchHeader::parse(batches).is_ok_and(|first| first.base_offset == Offset::ZERO) {
            queues
                .advance(&self.partition.topic.target, [(name.partition, start)])
                .await;
        }
        // Only fillers are before it, so a failure is harmless.
        let before = [(name.partition, Some(start))];
        let _ = job.admin.delete_records(&name.topic, &before).await;
    }
}

/// Returns the end of the copy.
async fn send(job: &Job<'_>, partition: &Partition, batches: Bytes) -> Result<u64, Problem> {
    let copy = partition.topic.copy();
    let appended = target::append(&job.admin, copy, partition.name.partition, batches).await;
    appended.map_err(|error| of_copy(job, partition, error))
}

/// Sends batches, and halves whatever the target refuses. So the copy gets everything before the first batch that is refused by
/// itself. Returns the end of the copy.
async fn send_in_parts(
    job: &Job<'_>,
    partition: &Partition,
    batches: Bytes,
) -> Result<u64, Problem> {
    let (mut parts, mut end) = (vec![batches], 0);
    while let Some(part) = parts.pop() {
        let headers: Vec<BatchHeader> = Batches::new(&part)
            .map_while(Result::ok)
            .map(|(header, _)| header)
            .collect();
        match send(job, partition, part.clone()).await {
            Ok(reached)
                if headers
                    .last()
                    .is_some_and(|last| last.next_offset().get() == reached) =>
            {
                let records = headers.iter().map(|one| u64::from(one.record_count));
                job.count(records.sum(), part.len() as u64);
                end = reached;
            }
            Err(Problem::Final(failure)) if is_about_batches(&failure) => {
                let first_half = match headers.as_slice() {
                    [] => return Err(failure.into()),
                    [only] => return Err(refused(&partition.name, only, &failure).into()),
                    several => &several[..several.len() / 2],
                };
                let middle: usize = first_half.iter().map(|one| one.batch_bytes as usize).sum();
                parts.extend([part.slice(middle..), part.slice(..middle)]);
            }
            other => return other,
        }
    }
    Ok(end)
}

fn is_about_batches(failure: &Failure) -> bool {
    TOO_LARGE
        .iter()
        .chain(&INVALID)
        .any(|code| failure.code == *code)
}

fn refused(name: &PartitionName, batch: &BatchHeader, cause: &Failure) -> Failure {
    let message = format!(
        "{name}: this cluster refuses the batch at offset {}, which ends before {}: {}",
        batch.base_offset,
        batch.next_offset(),
        cause.message
    );
    let hint = match TOO_LARGE.iter().any(|code| cause.code == *code) {
        true => {
            "raise network.frame.bytes.max in this cluster; the same command continues from here"
        }
        false => SKIP_BATCH,
    };
    Failure::new(Exit::Error, Stop::RefusedBatch.code(), message).hint(hint)
}
