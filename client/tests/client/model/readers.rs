//! The life of one reader: it reads, pauses and seeks at random, and in the end it has read the whole log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_client::{Client, Offset, PartitionId, ReadError, ReadRecord, Reader, Until};
use highwater_protocol::random::Random;
use tokio::sync::SetOnce;

use super::cluster::{Log, Place, record_at};
use super::plan::Through;
use super::receipts::Id;
use super::timing::{CancelAfter, pause};

/// The settings that readers and consumers share.
#[derive(Debug, Clone, Copy)]
pub struct Fetching {
    pub bytes_max: u32,
    pub prefetch_bytes: usize,
    pub wait: Duration,
}

impl Fetching {
    pub fn random(random: &mut Random) -> Self {
        Self {
            bytes_max: *random.one_of(&[1, 1000, 1 << 20]),
            prefetch_bytes: *random.one_of(&[1, 2000, 2 << 20]),
            wait: Duration::from_millis(*random.one_of(&[10, 50])),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Extent {
    /// Up to the ends at its start.
    ToEnd,
    /// The partitions that exist at its start.
    Endless,
    /// Added partitions, too.
    Growing,
}

#[derive(Debug, Clone, Copy)]
pub struct Reading {
    pub through: Through,
    extent: Extent,
    fetching: Fetching,
    retry_timeout: Duration,
    /// Chooses the calls.
    seed: u64,
}

/// The records that a reader has returned.
pub type Seen = Vec<(Place, Id)>;

impl Reading {
    pub fn random(random: &mut Random) -> Self {
        let extent = *random.one_of(&[Extent::ToEnd, Extent::Endless, Extent::Growing]);
        Self {
            // The interval of the search for added partitions follows the request timeout.
            through: if extent == Extent::Growing {
                Through::Hasty
            } else {
                Through::random(random)
            },
            extent,
            fetching: Fetching::random(random),
            retry_timeout: *random.one_of(&[Duration::from_millis(30), Duration::MAX]),
            seed: random.bits(),
        }
    }

    /// `first_ends` are those of the log now. `last_ends` are set when the log grows no more.
    pub async fn run(
        self,
        client: Client,
        first_ends: Vec<u64>,
        last_ends: Arc<SetOnce<Vec<u64>>>,
    ) -> Seen {
        let mut random = Random::new(self.seed);
        let reader = self.build(&client, CancelAfter::random(&mut random)).await;
        let partitions = reader.positions().len();
        assert!(
            partitions >= first_ends.len(),
            "a new reader has {partitions} of {} partitions",
            first_ends.len()
        );
        let mut walk = Walk {
            reader,
            random,
            next: BTreeMap::new(),
            furthest: BTreeMap::new(),
            paused: BTreeSet::new(),
            has_ended: false,
            seen: Vec::new(),
        };
        tokio::select! {
            _ = last_ends.wait() => {}
            () = walk.wander() => {}
        }
        walk.reader.resume(std::mem::take(&mut walk.paused));
        let ends = match self.extent {
            Extent::ToEnd => first_ends,
            Extent::Endless => last_ends
                .wait()
                .await
                .iter()
                .copied()
                .take(partitions)
                .collect(),
            Extent::Growing => last_ends.wait().await.clone(),
        };
        while !walk.has_ended && (self.extent == Extent::ToEnd || !walk.has_reached(&ends)) {
            walk.read(CancelAfter::Full).await;
        }
        assert!(
            walk.has_reached(&ends) && walk.has_ended == (self.extent == Extent::ToEnd),
            "the reader has ended at {:?}, and the ends are {ends:?}",
            walk.next
        );
        walk.seen
    }

    async fn build(self, client: &Client, mut wait_timeout: CancelAfter) -> Reader {
        let until = match self.extent {
            Extent::ToEnd => Until::End,
            Extent::Endless | Extent::Growing => Until::Never,
        };
        let builder = client
            .reader("t")
            .until(until)
            .added_partitions(self.extent == Extent::Growing)
            .fetch_bytes_max(self.fetching.bytes_max)
            .prefetch_bytes(self.fetching.prefetch_bytes)
            .fetch_wait(self.fetching.wait)
            .retry_timeout(self.retry_timeout);
        loop {
            let built = wait_timeout.wait(builder.clone().build()).await;
            if let Some(reader) = built.and_then(tolerate) {
                return reader;
            }
            wait_timeout = CancelAfter::Full;
            pause(1).await;
        }
    }
}

/// No change of the model's cluster justifies an error that is final.
fn tolerate<T>(result: Result<T, ReadError>) -> Option<T> {
    if let Err(error) = &result {
        assert!(error.is_retriable(), "a reader has failed: {error:?}");
    }
    result.ok()
}

/// A reader, and where it has to be.
struct Walk {
    reader: Reader,
    random: Random,
    /// The offset of each partition's next record. Here and in `furthest`, one without an entry is at 0.
    next: BTreeMap<PartitionId, u64>,
    furthest: BTreeMap<PartitionId, u64>,
    paused: BTreeSet<PartitionId>,
    has_ended: bool,
    seen: Seen,
}

impl Walk {
    fn next_of(&self, partition: PartitionId) -> u64 {
        self.next.get(&partition).copied().unwrap_or(0)
    }

    fn has_reached(&self, ends: &[u64]) -> bool {
        let mut ends = (0_u32..).zip(ends);
        ends.all(|(partition, end)| self.next_of(PartitionId::new(partition)) >= *end)
    }

    async fn wander(&mut self) {
        while !self.has_ended {
            self.steer();
            // With all partitions paused, a call would never end.
            let wait_timeout = if self.paused.is_empty() {
                CancelAfter::random(&mut self.random)
            } else {
                CancelAfter::short(&mut self.random)
            };
            self.read(wait_timeout).await;
        }
    }

    /// Sometimes pauses, resumes or seeks.
    fn steer(&mut self) {
        let partitions = self.reader.positions().len();
        let partition = PartitionId::new(self.random.below(partitions) as u32);
        match self.random.below(24) {
            0 => {
                self.reader.pause([partition]);
                self.paused.insert(partition);
            }
            1..=4 => {
                if let Some(paused) = self.paused.pop_first() {
                    self.reader.resume([paused]);
                }
            }
            5 => {
                // This may go forwards too, but never past a record that was not read.
                let furthest = self.furthest.get(&partition).copied().unwrap_or(0);
                let offset = furthest.saturating_sub(self.random.below(20) as u64);
                self.reader.seek(partition, Offset::new(offset)).unwrap();
                self.next.insert(partition, offset);
            }
            _ => {}
        }
    }

    async fn read(&mut self, wait_timeout: CancelAfter) {
        let read = wait_timeout.wait(self.call()).await;
        let is_served = read.and_then(tolerate).is_some();
        for (name, position) in self.reader.positions() {
            let next = self.next_of(name.partition);
            assert_eq!(position.get(), next, "the position of {name:?}");
        }
        if !is_served {
            pause(1).await;
        }
    }

    async fn call(&mut self) -> Result<(), ReadError> {
        let before = self.seen.len();
        match self.random.below(3) {
            0 => {
                if let Some(record) = self.reader.next().await? {
                    self.on_record(&record);
                }
            }
            1 => {
                let max = *self.random.one_of(&[1, 5, 100]);
                let records = self.reader.next_records(max).await?;
                assert!(records.len() <= max, "{} of {max} records", records.len());
                for record in &records {
                    self.on_record(record);
                }
            }
            _ => {
                if let Some(batch) = self.reader.next_batch().await? {
                    for record in &batch {
                        let record = record?;
                        self.on_value(batch.partition(), record.offset, record.value);
                    }
                }
            }
        }
        self.has_ended = self.seen.len() == before;
        Ok(())
    }

    fn on_record(&mut self, record: &ReadRecord) {
        self.on_value(record.partition, record.offset, record.value.as_deref());
    }

    fn on_value(&mut self, partition: PartitionId, offset: Offset, value: Option<&[u8]>) {
        let offset = offset.get();
        let next = self.next_of(partition);
        assert_eq!(offset, next, "the next offset in partition {partition}");
        self.next.insert(partition, offset + 1);
        let furthest = self.furthest.entry(partition).or_default();
        *furthest = (offset + 1).max(*furthest);
        let id = Id::of(value.unwrap());
        self.seen.push(((partition.get(), offset), id));
    }
}

/// Checks that the reader of a step has returned the records that the log has at their offsets.
pub fn check(step: usize, seen: &Seen, log: &Log) {
    for (place, id) in seen {
        let stored = record_at(log, *place).map(|record| record.id);
        assert_eq!(Some(*id), stored, "the reader of step {step}, at {place:?}");
    }
}
