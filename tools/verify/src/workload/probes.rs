//! Probes repeatedly request the ends of the partitions: with ListOffsets, and with the first fetch
//! of a new reader, which was certainly sent after the reader started. Several probes may be in
//! flight, so that some reach a suspended broker and are answered when it resumes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use highwater_client::{Client, Offset, OffsetSpec, ReadError, Start};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::readers::{ReaderPosition, poll_of};
use super::{Shared, Target};
use crate::event::{Bound, Kind, Op, Purpose};

/// Most tasks for probes; with more partitions, each task probes several in turn.
const PROBERS_MAX: usize = 32;

/// Unanswered probes of one task. The more there are, the longer is the time to the next one. So
/// they spread over the time in which a broker is suspended, and some are sent after the other
/// brokers have moved on.
const UNANSWERED_MAX: usize = 16;

/// Longest wait for a response: long enough for a suspended broker to resume.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Least interval of the checks whether a new reader has a response. It grows, because many probes wait during an outage.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// One round in so many also requests the start of the partition.
const EARLIEST_EVERY: u64 = 5;

/// Starts the tasks.
pub(super) fn start(tasks: &mut JoinSet<()>, shared: &Arc<Shared>, client: &Client) {
    let probers = shared.targets.len().min(PROBERS_MAX);
    for first in 0..probers {
        let targets = shared.targets.iter().skip(first).step_by(probers);
        let targets: Vec<Target> = targets.cloned().collect();
        tasks.spawn(run(Arc::clone(shared), client.clone(), targets));
    }
}

async fn run(shared: Arc<Shared>, client: Client, targets: Vec<Target>) {
    let unanswered = Arc::new(Semaphore::new(UNANSWERED_MAX));
    let ends: Vec<Arc<AtomicU64>> = targets.iter().map(|_| Arc::default()).collect();
    // Aborted with this task.
    let mut probes = JoinSet::new();
    for round in 0u64.. {
        for (target, end) in targets.iter().zip(&ends) {
            while probes.try_join_next().is_some() {}
            let late = u32::try_from(probes.len()).unwrap_or(u32::MAX);
            sleep(shared.plan.probe_every * late.saturating_add(1)).await;
            let Ok(permit) = Arc::clone(&unanswered).acquire_owned().await else {
                return;
            };
            let probe = Probe {
                shared: Arc::clone(&shared),
                client: client.clone(),
                target: target.clone(),
                end: Arc::clone(end),
            };
            probes.spawn(async move {
                probe.list(Bound::Latest).await;
                if round % EARLIEST_EVERY == 0 {
                    probe.list(Bound::Earliest).await;
                }
                // A reader at the end waits for open transactions.
                if !probe.target.kind.is_transactional() {
                    probe.tail().await;
                }
                drop(permit);
            });
        }
    }
}

struct Probe {
    shared: Arc<Shared>,
    client: Client,
    target: Target,
    /// The highest end in a response.
    end: Arc<AtomicU64>,
}

impl Probe {
    async fn list(&self, bound: Bound) {
        let spec = match bound {
            Bound::Earliest => OffsetSpec::Earliest,
            Bound::Latest => OffsetSpec::Latest,
        };
        let recorder = &self.shared.recorder;
        let invoke = recorder.now();
        let wanted = [(self.target.id, spec)];
        let admin = self.client.admin();
        let requested = admin.list_partition_offsets(&self.target.topic, &wanted);
        let response = match timeout(RESPONSE_TIMEOUT, requested).await {
            Ok(Ok(responses)) => responses.first().copied(),
            Ok(Err(error)) => {
                tracing::debug!(%error, partition = %self.target.name(), "no response to a probe");
                None
            }
            Err(_) => None,
        };
        let offset = response
            .and_then(|response| response.offset)
            .map(Offset::get);
        if let (Some(offset), Bound::Latest) = (offset, bound) {
            self.end.fetch_max(offset, Ordering::Relaxed);
        }
        let op = Op::ListOffsets {
            partition: self.target.number,
            bound,
            offset,
            leader_epoch: response.map(|response| response.leader_epoch.get()),
        };
        let kind = response.map_or(Kind::Info, |_| Kind::Ok);
        recorder.record("probe", invoke, kind, op);
    }

    async fn tail(&self) {
        let recorder = &self.shared.recorder;
        let invoke = recorder.now();
        let from = self.end.load(Ordering::Relaxed);
        let polled = timeout(RESPONSE_TIMEOUT, self.poll_tail(from)).await;
        let (kind, op) = match polled {
            Ok(Ok(op)) => (Kind::Ok, op),
            Ok(Err(ReadError::OffsetOutOfRange { end, .. })) => {
                // A new leader that does not know the true high watermark yet.
                (Kind::Ok, self.empty(end.get(), end.get()))
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, partition = %self.target.name(), "no response to a probe");
                (Kind::Info, self.empty(from, from))
            }
            Err(_) => (Kind::Info, self.empty(from, from)),
        };
        recorder.record("probe", invoke, kind, op);
    }

    async fn poll_tail(&self, from: u64) -> Result<Op, ReadError> {
        let builder = self.client.reader(&*self.target.topic);
        let start = Start::Offset(Offset::new(from));
        let builder = builder.partitions([self.target.id]).start(start);
        let mut reader = builder.fetch_wait(Duration::ZERO).build().await?;
        let began = Instant::now();
        loop {
            let interval = LOOK_EVERY.max(began.elapsed() / 4);
            if let Ok(batch) = timeout(interval, reader.next_batch()).await {
                let Some(batch) = batch? else {
                    return Ok(self.empty(from, from));
                };
                let mut place = ReaderPosition::chosen(from);
                return poll_of(self.target.number, &batch, &mut place, Purpose::Tail);
            }
            if let Some(end) = reader.high_watermarks().values().next() {
                return Ok(self.empty(from, end.get()));
            }
        }
    }

    /// A poll without records.
    fn empty(&self, from: u64, high_watermark: u64) -> Op {
        let poll = Op::poll(self.target.number, Purpose::Tail, from..from, Vec::new());
        poll.with_seek(true)
            .with_response(Some(high_watermark), None)
    }
}

#[cfg(test)]
mod tests;
