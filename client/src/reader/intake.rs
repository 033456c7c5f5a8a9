//! Verifies and decompresses batches, and hands them out.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::record::{BatchRecords, RecordError, RecordLimits};
use highwater_protocol::record_batch::verify_batch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep, sleep_until};

use super::batch::{Frame, ReadBatch};
use super::fetch::ReaderCore;
use super::state::{Key, Next};
use crate::error::ReadError;

/// Compressed batches from this size on are decompressed on the runtime's blocking threads, so that
/// they do not delay other tasks. Smaller ones take less time than the hand-over.
const UNPACK_APART_BYTES: usize = 64 << 10;
/// The same goes for a small batch that turns out to have more than this: 2 kB of zstd can hold 64 MiB.
const UNPACKED_HERE_BYTES_MAX: usize = 1 << 20;

/// What there is to hand out.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "nearly always a batch, which is moved once; a box would be allocated for each"
)]
pub(crate) enum Step {
    /// A batch with at least one record that was asked for.
    Batch(ReadBatch),
    /// The position has passed a batch without records for the application: a marker, or aborted records.
    Hidden {
        key: Key,
        tenure: u64,
        next: Offset,
        leader_epoch: Option<LeaderEpoch>,
    },
    /// Every partition is read to its end.
    Done,
    /// Nothing yet; look again when there is news, and at this time at the latest.
    Wait(Option<Instant>),
}

/// The batches of a reader or a consumer. Dropping it ends the reading.
///
/// Everything that a call waits for is kept here. So a call whose future was dropped is continued by the next one.
#[derive(Debug)]
pub(crate) struct Intake {
    pub(crate) core: Arc<ReaderCore>,
    /// A batch that is being decompressed on another thread.
    unpacking: Option<Unpacking>,
    /// Ends the wait for news.
    alarm: Option<Pin<Box<Sleep>>>,
}

#[derive(Debug)]
struct Unpacking {
    frame: Frame,
    task: JoinHandle<Result<BatchRecords, RecordError>>,
}

impl Drop for Intake {
    fn drop(&mut self) {
        self.core.state.lock().close();
    }
}

impl Intake {
    pub(crate) const fn new(core: Arc<ReaderCore>) -> Self {
        Self {
            core,
            unpacking: None,
            alarm: None,
        }
    }

    /// The next batch; `None` when every partition is read to its end.
    pub(super) fn poll_batch(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<ReadBatch>, ReadError>> {
        loop {
            match ready!(self.poll_step(cx))? {
                Step::Batch(batch) => return Poll::Ready(Ok(Some(batch))),
                Step::Hidden { .. } => {}
                Step::Done => return Poll::Ready(Ok(None)),
                Step::Wait(until) => ready!(self.poll_news(cx, until)),
            }
        }
    }

    /// Waits for a response or another change, but not longer than until this time.
    pub(crate) fn poll_news(&mut self, cx: &mut Context<'_>, until: Option<Instant>) -> Poll<()> {
        if self.core.arrived.poll_take(cx).is_ready() {
            return Poll::Ready(());
        }
        let Some(until) = until else {
            return Poll::Pending;
        };
        let new_alarm = || Box::pin(sleep_until(until));
        let alarm = self.alarm.get_or_insert_with(new_alarm);
        if alarm.deadline() != until {
            alarm.as_mut().reset(until);
        }
        alarm.as_mut().poll(cx)
    }

    /// What there is to hand out now. Waits for nothing but the decompression of a batch.
    pub(crate) fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<Step, ReadError>> {
        loop {
            let opened = if self.unpacking.is_some() {
                ready!(self.poll_unpacked(cx))?
            } else {
                match self.core.next(Instant::now())? {
                    Next::Frame(frame) if frame.is_hidden => {
                        if !self.verify(&frame)? {
                            continue;
                        }
                        return Poll::Ready(Ok(Step::Hidden {
                            key: frame.key,
                            tenure: frame.tenure,
                            next: frame.header.next_offset(),
                            leader_epoch: frame.header.leader_epoch,
                        }));
                    }
                    Next::Frame(frame) => self.open(frame)?,
                    Next::Done => return Poll::Ready(Ok(Step::Done)),
                    Next::Wait(until) => return Poll::Ready(Ok(Step::Wait(until))),
                }
            };
            if let Some(batch) = opened {
                return Poll::Ready(Ok(Step::Batch(batch)));
            }
        }
    }

    /// `false` if a follower's copy is damaged: the batch is fetched again from the leader, whose copy may be sound.
    fn verify(&self, frame: &Frame) -> Result<bool, ReadError> {
        if self.core.options.check_crcs
            && let Err(source) = verify_batch(&frame.bytes)
        {
            if frame.server.is_follower {
                self.core.reread_at_leader(frame.key, frame.from);
                return Ok(false);
            }
            // A damaged header may be wrong about the start of the next batch, unless its numbers
            // agree.
            self.pass_or_rewind(frame, frame.header.has_every_offset());
            return Err(ReadError::CorruptBatch {
                topic: frame.topic.clone(),
                partition: frame.key.1,
                offset: frame.header.base_offset,
                source,
            });
        }
        Ok(true)
    }

    /// Verifies and opens a batch; `None` if another thread does so, if it is fetched again, or if it
    /// has no record that was asked for.
    fn open(&mut self, frame: Frame) -> Result<Option<ReadBatch>, ReadError> {
        if !self.verify(&frame)? {
            return Ok(None);
        }
        let limits = self.core.options.limits;
        if let Some(records) = open_if_quick(&frame.bytes, frame.header.compression, limits) {
            return self.finish(frame, records);
        }
        let bytes = frame.bytes.clone();
        let task = tokio::task::spawn_blocking(move || BatchRecords::open(bytes, limits));
        self.unpacking = Some(Unpacking { frame, task });
        Ok(None)
    }

    fn poll_unpacked(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<ReadBatch>, ReadError>> {
        let unpacking = self.unpacking.as_mut().expect("checked by the caller");
        let unpacked = ready!(Pin::new(&mut unpacking.task).poll(cx));
        let frame = self.unpacking.take().expect("still there").frame;
        let records = match unpacked {
            Ok(records) => records,
            // The task panicked or was aborted, so decompress the batch here.
            Err(_) => BatchRecords::open(frame.bytes.clone(), self.core.options.limits),
        };
        Poll::Ready(self.finish(frame, records))
    }

    fn finish(
        &self,
        frame: Frame,
        mut records: Result<BatchRecords, RecordError>,
    ) -> Result<Option<ReadBatch>, ReadError> {
        if self.core.options.skip_damaged
            && let Ok(opened) = &records
            && let Some(damage) = opened.iter().find_map(Result::err)
        {
            // Do this now, while the whole batch can still be skipped.
            records = Err(damage);
        }
        match records {
            Ok(records) => {
                // Compaction may have removed exactly the records that were asked for.
                let may_lack_all = !frame.header.has_every_offset();
                let batch = ReadBatch::new(frame, records);
                let is_empty = may_lack_all && batch.records().next().is_none();
                Ok(Some(batch).filter(|_| !is_empty))
            }
            Err(_) if frame.server.is_follower => {
                self.core.reread_at_leader(frame.key, frame.from);
                Ok(None)
            }
            Err(source) => {
                let is_sound = self.core.options.check_crcs || frame.header.has_every_offset();
                self.pass_or_rewind(&frame, is_sound);
                Err(ReadError::UnreadableBatch {
                    topic: frame.topic,
                    partition: frame.key.1,
                    offset: frame.header.base_offset,
                    source: Arc::new(source),
                })
            }
        }
    }

    /// The position stays before a damaged batch, or moves after it if damaged batches are skipped
    /// and its header can be believed.
    fn pass_or_rewind(&self, frame: &Frame, is_header_sound: bool) {
        if !(self.core.options.skip_damaged && is_header_sound) {
            self.core.rewind(frame.key, frame.from);
        }
    }

    /// The partition and the first offset of a batch that is not handed out yet, although the
    /// position is past it.
    pub(crate) fn unpacking(&self) -> Option<(Key, Offset)> {
        let unpacking = self.unpacking.as_ref()?;
        Some((unpacking.frame.key, unpacking.frame.from))
    }

    /// Sets the position of a partition. `false` if it is not read.
    pub(crate) fn seek(&mut self, key: Key, offset: Offset) -> bool {
        self.unpacking.take_if(|one| one.frame.key == key);
        self.core.seek(key, offset)
    }

    /// Stops reading partitions.
    pub(crate) fn remove(&mut self, partitions: &[Key]) {
        self.unpacking
            .take_if(|one| partitions.contains(&one.frame.key));
        self.core.remove(partitions);
    }
}

/// Opens a batch, unless that would delay other tasks.
fn open_if_quick(
    batch: &Bytes,
    compression: Compression,
    mut limits: RecordLimits,
) -> Option<Result<BatchRecords, RecordError>> {
    let packed = compression != Compression::None;
    if packed && batch.len() >= UNPACK_APART_BYTES {
        return None;
    }
    if !packed || limits.decompressed_bytes_max <= UNPACKED_HERE_BYTES_MAX {
        return Some(BatchRecords::open(batch.clone(), limits));
    }
    limits.decompressed_bytes_max = UNPACKED_HERE_BYTES_MAX;
    // Any error may come from the lower limit, which also bounds the window of zstd.
    BatchRecords::open(batch.clone(), limits).ok().map(Ok)
}

#[cfg(test)]
mod tests {
    use highwater_protocol::batch_builder::BatchBuilder;

    use super::*;
    use crate::Timestamp;

    #[test]
    fn a_small_batch_that_expands_to_megabytes_is_not_decompressed_on_the_async_task() {
        for (value_bytes, is_quick) in [(100_000, true), (2 << 20, false)] {
            let mut builder = BatchBuilder::new(Compression::Zstd, None);
            let value = vec![0; value_bytes];
            let _ = builder.push(Timestamp::from_millis(1), None, Some(&value), &[]);
            let batch = builder.build();
            assert!(batch.len() < UNPACK_APART_BYTES);
            let opened = open_if_quick(&batch, Compression::Zstd, RecordLimits::default());
            assert_eq!(opened.is_some(), is_quick);
        }
    }
}
