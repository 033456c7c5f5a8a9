//! Verifies and decompresses batches, and hands them out.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::{LeaderEpoch, Offset};
use highwater_protocol::record::{BatchRecords, RecordError, RecordLimits};
use highwater_protocol::record_batch::verify_batch;
use tokio::runtime::{self, Handle};
use tokio::task::{JoinHandle, yield_now};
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

/// A caller that never has to wait lets the other tasks of its thread run after this time.
const YIELD_AFTER: Duration = Duration::from_millis(10);

/// What there is to hand out.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "nearly always a batch, which is moved once; a box would be allocated for each"
)]
pub(crate) enum Step {
    /// A batch with at least one record that was asked for.
    Batch(ReadBatch),
    /// The position has passed a batch without records for the application: a marker, or aborted records. Or it was reset.
    Hidden {
        key: Key,
        ownership_epoch: u64,
        era: u64,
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
    /// Ends the wait for news. It works only on the runtime that it was made on.
    alarm: Option<(runtime::Id, Pin<Box<Sleep>>)>,
    /// Since when no call has had to wait.
    busy_since: Option<Instant>,
    /// Whether the position has moved past the batch of the last error.
    has_skipped: bool,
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
            busy_since: None,
            has_skipped: false,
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
        self.busy_since = None;
        let Some(until) = until else {
            return Poll::Pending;
        };
        // A caller without a runtime gets the timers of the client's own thread. Those of an ended runtime would panic.
        let lent = || {
            let lender = self.core.client.on_own_thread();
            (!lender.is_stranded()).then(|| lender.runtime.clone())
        };
        let Some(runtime) = Handle::try_current().ok().or_else(lent) else {
            return Poll::Pending;
        };
        self.alarm.take_if(|(made_on, _)| *made_on != runtime.id());
        let new_alarm = || {
            let _entered = runtime.enter();
            (runtime.id(), Box::pin(sleep_until(until)))
        };
        let (_, alarm) = self.alarm.get_or_insert_with(new_alarm);
        if alarm.deadline() != until {
            alarm.as_mut().reset(until);
        }
        alarm.as_mut().poll(cx)
    }

    /// Is pending from time to time while records keep coming. A loop whose handler never awaits would otherwise starve the
    /// producers and connections on its thread.
    pub(crate) fn poll_yield(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<()> {
        if now - *self.busy_since.get_or_insert(now) < YIELD_AFTER {
            return Poll::Ready(());
        }
        self.busy_since = None;
        // Unlike a plain wake-up, this lets the runtime look at its sockets first.
        pin!(yield_now()).poll(cx)
    }

    /// What there is to hand out now. Waits for nothing but other tasks and the decompression of a batch.
    pub(crate) fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<Step, ReadError>> {
        loop {
            let opened = if self.unpacking.is_some() {
                ready!(self.poll_unpacked(cx))?
            } else {
                let now = Instant::now();
                ready!(self.poll_yield(cx, now));
                match self.core.next(now)? {
                    Next::Frame(frame) if frame.is_hidden => {
                        if !self.verify(&frame)? {
                            continue;
                        }
                        return Poll::Ready(Ok(Step::Hidden {
                            key: frame.key,
                            ownership_epoch: frame.ownership_epoch,
                            era: frame.era,
                            next: frame.header.next_offset(),
                            leader_epoch: frame.header.leader_epoch,
                        }));
                    }
                    Next::Frame(frame) => self.open(frame)?,
                    Next::Reset {
                        key,
                        ownership_epoch,
                        era,
                        to,
                    } => {
                        return Poll::Ready(Ok(Step::Hidden {
                            key,
                            ownership_epoch,
                            era,
                            next: to,
                            leader_epoch: None,
                        }));
                    }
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
    fn verify(&mut self, frame: &Frame) -> Result<bool, ReadError> {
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
        let runtime = self.core.client.callers_runtime();
        let task = runtime.spawn_blocking(move || BatchRecords::open(bytes, limits));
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
        &mut self,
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
                let read = &self.core.client.tally().records_read;
                read.add(frame.header.record_count.into());
                let batch = ReadBatch::new(frame, records);
                let is_empty = may_lack_all && batch.records().next().is_none();
                Ok((!is_empty).then_some(batch))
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
    fn pass_or_rewind(&mut self, frame: &Frame, is_header_sound: bool) {
        self.has_skipped = self.core.options.skip_damaged && is_header_sound;
        if !self.has_skipped {
            self.core.rewind(frame.key, frame.from);
        }
    }

    /// Whether a damaged batch was skipped since the last call of this.
    pub(crate) fn take_skipped(&mut self) -> bool {
        std::mem::take(&mut self.has_skipped)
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
