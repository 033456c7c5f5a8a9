//! A tiered partition and a plain one get the same seeded history, and must answer and delete alike.
//!
//! Retention removes pieces from one and segments from the other, so their starts may differ within the documented bounds. Responses
//! depend on the start. So `answers` compares them with those of a third, plain partition that is trimmed along with the tiered one.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::ids::Timestamp;
use highwater_protocol::messages::Acks;
use highwater_protocol::random::Random;
use highwater_protocol::record_batch::verify_batch;
use highwater_protocol::transaction_record::TransactionResult;
use highwater_replica::partition::Partition;
use highwater_replica::test_replica::{
    begin_transaction, end_transaction, guard_for, transactional,
};
use highwater_storage::is_untimed;
use highwater_storage::log::retention;

use super::*;
use crate::{Cache, CacheLimits, Limits};

mod answers;

const SEEDS: u64 = 4;
const STEPS: usize = 120;

const SEGMENT_MS: i64 = 5 * 60_000;
const KEPT_MS: i64 = 8 * SEGMENT_MS;
const SEGMENT_BYTES: u64 = 600;
const KEPT_BYTES: u64 = 4000;
const BATCH_BYTES_MAX: u64 = 200;
/// The largest piece, and the segment whose pending part is estimated.
const EXCESS_BYTES_MAX: u64 = KEPT_BYTES / 4 * 3 / 2 + SEGMENT_BYTES + 2 * BATCH_BYTES_MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retention {
    Unlimited,
    ByTime,
    BySize,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Write,
    Begin,
    End,
    Wait,
    Evict,
    Trim,
    Switch,
    Outage,
    Elect,
}

/// With their frequencies.
const EVENTS: [(Event, usize); 9] = [
    (Event::Write, 10),
    (Event::Begin, 2),
    (Event::End, 5),
    (Event::Wait, 9),
    (Event::Evict, 4),
    (Event::Trim, 1),
    (Event::Switch, 3),
    (Event::Outage, 3),
    (Event::Elect, 1),
];

/// A batch of the history.
#[derive(Debug)]
struct Written {
    end: Offset,
    bytes: u64,
    /// Its retention counts from here.
    time_ms: i64,
}

struct Model {
    random: Random,
    retention: Retention,
    tiered: Fixture,
    cache: Cache,
    /// Applies the same retention.
    plain: Fixture,
    /// Has no retention, and always the start of `tiered`.
    twin: Fixture,
    written: Vec<Written>,
    /// The producers with open transactions, oldest first.
    open: VecDeque<u64>,
    epoch: u32,
    /// The time and the start of `plain` after each event.
    plain_starts: Vec<(i64, Offset)>,
}

impl Model {
    fn new(seed: u64, retention: Retention) -> Self {
        let limits = Limits {
            piece_bytes: 4000,
            block_bytes: 300,
            small_bytes: 200,
            page_entries: 4,
            ..Limits::default()
        };
        let [tiered, plain, twin] = std::array::from_fn(|_| Fixture::with(Arc::default(), limits));
        twin.configure(|config| config.tiered = Tiered::Off);
        for it in [&tiered, &plain] {
            it.configure(|config| {
                config.tiered = Tiered::Off;
                config.segment_ms = Duration::from_millis(SEGMENT_MS.cast_unsigned());
                config.retention_ms = (retention == Retention::ByTime)
                    .then_some(Duration::from_millis(KEPT_MS.cast_unsigned()));
                config.retention_bytes = (retention == Retention::BySize).then_some(KEPT_BYTES);
                config.local_retention_ms = None;
                config.tier_upload_interval = Duration::from_secs(5);
            });
        }
        // Timestamps in the past stay positive.
        tiered.host.pass(HOUR);
        Self {
            random: Random::new(seed),
            retention,
            tiered,
            cache: Cache::new(CacheLimits {
                bytes: 16 << 20,
                load_bytes: 600,
                loads_max: 8,
                timeout: MINUTE,
            }),
            plain,
            twin,
            written: Vec::new(),
            open: VecDeque::new(),
            epoch: 1,
            plain_starts: Vec::new(),
        }
    }

    fn all(&self) -> [&Fixture; 3] {
        [&self.tiered, &self.plain, &self.twin]
    }

    fn now(&self) -> Timestamp {
        self.tiered.host.stamp()
    }

    fn offsets(&self) -> Range<Offset> {
        self.tiered.partition().log_start()..self.tiered.replica.log().end()
    }

    fn is_store_down(&self) -> bool {
        self.tiered.host.world().is_down
    }

    /// Some records have no timestamp, or one in the past or the future.
    fn random_batch(&mut self) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::None, None);
        let lacks_time = self.random.one_in(10);
        for _ in 0..=self.random.below(3) {
            let mut time = self.now().millis();
            if lacks_time {
                time = -1;
            } else if self.random.one_in(6) {
                time += self.random.below(KEPT_MS as usize) as i64 - KEPT_MS / 2;
            }
            let value = vec![7; self.random.below(30)];
            builder.push(
                Timestamp::from_millis(time),
                None,
                Some(value.as_slice()),
                &[],
            );
        }
        builder.build()
    }

    /// Lets `write` append one batch to each partition.
    fn append(&mut self, write: impl Fn(&Partition)) {
        let first = self.offsets().end;
        for it in self.all() {
            write(it.partition());
        }
        let log = self.plain.replica.log();
        let batch = log.read(first, log.end(), 1).unwrap().records;
        let header = verify_batch(&batch).unwrap();
        // Transactions are appended at the time of their timestamps.
        let is_late = !header.is_transactional
            && header.max_timestamp.millis() < self.now().millis() - KEPT_MS / 100;
        let time = if is_late || is_untimed(&header) {
            self.now()
        } else {
            header.max_timestamp
        };
        self.written.push(Written {
            end: header.next_offset(),
            bytes: batch.len() as u64,
            time_ms: time.millis(),
        });
        if retention::segments_from(log, Offset::ZERO)
            .last()
            .unwrap()
            .bytes
            >= SEGMENT_BYTES
        {
            self.roll();
        }
    }

    fn roll(&self) {
        for it in [&self.tiered, &self.plain] {
            it.replica.log().roll().unwrap();
            it.replica.engine.run_pending();
        }
    }

    /// Deletes a few records, often only a part of a batch.
    fn trim(&mut self) {
        let Range { start, end } = self.offsets();
        let to = end.min(Offset::new(start.get() + self.random.below(20) as u64));
        for it in self.all() {
            if it.partition().uses_tier() {
                it.trim(to.get());
            } else {
                it.replica.log().trim_prefix(to).unwrap();
            }
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Write => {
                for _ in 0..*self.random.one_of(&[1, 1, 2, 8]) {
                    let (batch, now) = (self.random_batch(), self.now());
                    self.append(|partition| {
                        partition.append_as_leader(&batch, Acks::All, now).unwrap();
                    });
                }
            }
            Event::Begin => {
                let producer = 1 + self.written.len() as u64;
                let batch = transactional(producer, 0, 2);
                self.append(|partition| {
                    begin_transaction(partition, &batch, guard_for(partition, &batch)).unwrap();
                });
                self.open.push_back(producer);
            }
            Event::End => {
                let result = *self
                    .random
                    .one_of(&[TransactionResult::Abort, TransactionResult::Commit]);
                if let Some(producer) = self.open.pop_front() {
                    self.append(|partition| {
                        end_transaction(partition, producer, 1, result);
                    });
                }
            }
            Event::Wait => self
                .tiered
                .host
                .pass(MINUTE * *self.random.one_of(&[1, 1, 4, 12])),
            Event::Evict => self.tiered.work(Conditions {
                is_disk_low: true,
                is_moving: false,
            }),
            Event::Trim => self.trim(),
            Event::Switch => {
                let tiered = *self
                    .random
                    .one_of(&[Tiered::On, Tiered::On, Tiered::Paused]);
                self.tiered.configure(|config| config.tiered = tiered);
            }
            Event::Outage => self.tiered.host.world().is_down = self.random.one_in(4),
            Event::Elect => {
                // A new leader needs the store to learn the age of evicted records.
                self.tiered.host.world().is_down = false;
                self.epoch += 1;
                for it in self.all() {
                    it.replica.lead(self.epoch, &[1], 1);
                }
                self.tiered.restart();
            }
        }
    }

    /// Does the background work of a broker.
    fn settle(&self) {
        let both = [&self.tiered, &self.plain];
        for it in both {
            it.partition()
                .apply_retention(self.tiered.host.expiry())
                .unwrap();
            it.replica.engine.run_pending();
        }
        self.tiered.replica.log().flush().unwrap();
        self.tiered.work(Conditions::default());
        // An emptied log begins a new segment. Times of deletions are comparable only between equal segments.
        if both
            .iter()
            .any(|it| it.local_start() == self.offsets().end.get())
        {
            self.roll();
        }
    }

    /// The batches whose last record is among these offsets.
    fn batches(&self, offsets: Range<Offset>) -> impl Iterator<Item = &Written> {
        self.written
            .iter()
            .filter(move |batch| offsets.start < batch.end && batch.end <= offsets.end)
    }

    fn bytes(&self, offsets: Range<Offset>) -> u64 {
        self.batches(offsets).map(|batch| batch.bytes).sum()
    }

    /// Nothing goes before the settings allow it, or much later than from the plain partition.
    fn compare_deletions(&mut self) {
        let (start, now) = (self.offsets().start, self.now().millis());
        let deleted = self.twin.partition().log_start()..start;
        let plain_start = self.plain.partition().log_start();
        self.plain_starts.push((now, plain_start));
        match self.retention {
            Retention::Unlimited => assert_eq!(start, plain_start),
            Retention::ByTime => {
                for batch in self.batches(deleted) {
                    assert!(
                        now - batch.time_ms > KEPT_MS,
                        "{batch:?} is deleted at {now}"
                    );
                }
                for (then, gone) in &self.plain_starts {
                    assert!(
                        start >= *gone || now - then < SEGMENT_MS,
                        "offset {start} was due at {then}, and is kept at {now}"
                    );
                }
            }
            Retention::BySize => {
                let (kept, excess) = (self.bytes(self.offsets()), self.bytes(start..plain_start));
                assert!(
                    deleted.is_empty() || kept >= KEPT_BYTES,
                    "only {kept} bytes are kept"
                );
                assert!(excess <= EXCESS_BYTES_MAX, "{excess} bytes more are kept");
            }
        }
        if self.tiered.local_start() == start.get() {
            assert!(
                start >= plain_start,
                "the local offset {start} outlives its segment"
            );
        }
        self.twin.replica.log().trim_prefix(start).unwrap();
    }
}

fn run_histories(retention: Retention, first_seed: u64) {
    let events: Vec<Event> = EVENTS
        .iter()
        .flat_map(|(event, count)| std::iter::repeat_n(*event, *count))
        .collect();
    let mut steps_with_evicted = 0;
    for seed in first_seed..first_seed + SEEDS {
        let mut model = Model::new(seed, retention);
        for step in 1..=STEPS {
            let event = *model.random.one_of(&events);
            println!(
                "seed {seed}, step {step}: {event:?} with {:?}",
                model.offsets()
            );
            model.apply(event);
            model.settle();
            model.compare_deletions();
            if !model.is_store_down() {
                model.compare_responses(step % 20 == 0);
                steps_with_evicted +=
                    usize::from(model.offsets().start.get() < model.tiered.local_start());
            }
        }
    }
    assert!(
        steps_with_evicted >= 20,
        "the histories hardly use the store"
    );
}

#[test]
fn a_tiered_partition_without_retention_behaves_like_a_plain_one() {
    run_histories(Retention::Unlimited, 1000);
}

#[test]
fn a_tiered_partition_with_retention_by_time_behaves_like_a_plain_one() {
    run_histories(Retention::ByTime, 2000);
}

#[test]
fn a_tiered_partition_with_retention_by_size_behaves_like_a_plain_one() {
    run_histories(Retention::BySize, 3000);
}
