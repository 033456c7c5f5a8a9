//! Random histories of a leader against a model that has one entry for each record, and neither pages nor counts. The model
//! predicts every lease, every dead letter, and which verdicts count.

use highwater_protocol::random::Random;

use super::*;

const SETTINGS: &str =
    "order=key lease=300ms attempts=4 backoff=100ms leased.max=12 dead.letters=dead";
const LEASE_MS: u64 = 300;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Is {
    Free { from: u64 },
    Leased { until: u64 },
    Dead,
    Done,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Lease {
    offset: u64,
    worker: u32,
    token: u64,
    attempt: u16,
}

#[derive(Debug, Clone)]
struct Record {
    key: Option<NonZeroU32>,
    is: Is,
    failures: u16,
    is_suspect: bool,
    /// The last lease since the load.
    lease: Option<Lease>,
}

impl Record {
    fn fail(&mut self, is_silent: bool, now: u64) {
        (self.failures, self.is_suspect) = (self.lease.unwrap().attempt, is_silent);
        self.is = if self.failures >= 4 {
            Is::Dead
        } else {
            Is::Free { from: now + 100 }
        };
    }
}

type Records = BTreeMap<u64, Record>;

struct History {
    random: Random,
    coordinator: Coordinator,
    leader: QueuePartition,
    /// As the leader has them, as the coordinator has them, and as the leader knows that it has them.
    records: Records,
    stored: Records,
    confirmed: Records,
    in_flight: Option<(QueueWrite, Records)>,
    late: Vec<(QueueWrite, Records)>,
    leases: Vec<Lease>,
    alone: Vec<Lease>,
    /// The keys of the last load, and until when they wait.
    held: (Vec<NonZeroU32>, u64),
    accepts: Vec<(Serial, u64)>,
}

impl History {
    fn now(&self) -> u64 {
        self.coordinator.time.now.millis()
    }

    fn admit(&mut self) {
        // Gaps spread the records over pages.
        let first = self.leader.next().get() + self.random.one_of(&[0, 0, 1, 511]);
        let (key, from) = (
            NonZeroU32::new(self.random.below(9).saturating_sub(3) as u32),
            self.now() + self.random.one_of(&[0, 0, 200]),
        );
        let offsets = first..first + 1 + self.random.below(3) as u64;
        let seen = offsets.clone().map(|offset| Seen {
            offset: Offset::new(offset),
            key,
            not_before: Moment::from_millis(from),
            flaw: None,
        });
        self.leader
            .admit(seen, Offset::new(offsets.end), self.coordinator.time.now);
        self.records.extend(offsets.map(|offset| {
            (
                offset,
                Record {
                    key,
                    is: Is::Free { from },
                    failures: 0,
                    is_suspect: false,
                    lease: None,
                },
            )
        }));
    }

    /// The records that are not confirmed as done.
    fn open(&self) -> impl Iterator<Item = (&u64, &Record)> {
        self.records.iter().filter(|(offset, _)| {
            self.confirmed
                .get(offset)
                .is_none_or(|record| record.is != Is::Done)
        })
    }

    fn lease(&mut self, worker: u32, wanted: u32) {
        let busy = self
            .open()
            .filter(|(_, record)| matches!(record.is, Is::Leased { .. } | Is::Done))
            .count();
        let has_suspect = self.alone.iter().any(|lease| {
            let record = &self.records[&lease.offset];
            lease.worker == worker
                && record.lease == Some(*lease)
                && matches!(record.is, Is::Leased { .. })
        });
        let most = if has_suspect {
            0
        } else {
            12usize.saturating_sub(busy).min(wanted as usize)
        };
        let (mut expected, mut keys, mut is_alone) = (Vec::new(), Vec::new(), false);
        for (offset, record) in self.open() {
            if is_alone || expected.len() == most {
                break;
            }
            let is_first = record.key.is_none()
                || !keys.contains(&record.key) && self.confirmed.contains_key(offset);
            keys.push(record.key);
            let is_suspect = record.is_suspect && record.failures >= 2;
            let is_held = self.now() < self.held.1
                && record.key.is_some_and(|key| self.held.0.contains(&key));
            if is_first
                && !is_held
                && matches!(record.is, Is::Free { from } if from <= self.now())
                && (!is_suspect || expected.is_empty())
            {
                expected.push((*offset, record.failures + 1));
                is_alone = is_suspect;
            }
        }
        assert_eq!(
            self.coordinator.lease(&mut self.leader, worker, wanted),
            expected
        );
        for (offset, attempt) in expected {
            let (lease, until) = (
                Lease {
                    offset,
                    worker,
                    token: self.leader.token(),
                    attempt,
                },
                self.now() + LEASE_MS,
            );
            let record = self.records.get_mut(&offset).unwrap();
            (record.is, record.lease) = (Is::Leased { until }, Some(lease));
            self.leases.push(lease);
            self.alone.extend(is_alone.then_some(lease));
        }
    }

    fn settle(&mut self, lease: Lease, verdict: Verdict) {
        let (now, is_older) = (self.now(), lease.token != self.leader.token());
        let requested = [settlement(
            verdict,
            (lease.offset, lease.offset),
            lease.attempt,
        )];
        let lost = self
            .leader
            .settle(
                holder(lease.worker),
                Some(lease.token),
                &requested,
                self.coordinator.time.now,
            )
            .unwrap();
        let record = self.records.get_mut(&lease.offset).unwrap();
        let counts = match (record.is, record.lease) {
            (Is::Dead | Is::Done, _) => false,
            (_, None) => is_older && lease.attempt > record.failures,
            (is, Some(last)) => {
                (last.worker, last.attempt, last.token != self.leader.token())
                    == (lease.worker, lease.attempt, is_older)
                    && (matches!(is, Is::Leased { .. }) || record.is_suspect)
            }
        };
        if counts {
            record.lease = Some(lease);
            match verdict {
                Verdict::Accept => record.is = Is::Done,
                Verdict::Reject => record.is = Is::Dead,
                Verdict::Retry => record.fail(false, now),
                _ => {
                    (record.is, record.failures) = (
                        Is::Leased {
                            until: now + LEASE_MS,
                        },
                        lease.attempt - 1,
                    );
                }
            }
        }
        match verdict {
            Verdict::Accept => assert_eq!(lost.is_empty(), record.is == Is::Done, "{lease:?}"),
            Verdict::Renew => assert_eq!(lost.is_empty(), counts, "{lease:?}"),
            _ => assert!(lost.is_empty() || !counts, "{lease:?}"),
        }
        if verdict == Verdict::Accept && lost.is_empty() {
            self.accepts.push((self.leader.sync(), lease.offset));
        }
    }

    fn pass(&mut self) {
        self.coordinator.pass(100);
        self.leader.on_tick(Offset::ZERO, self.coordinator.time.now);
        let now = self.now();
        for record in self
            .records
            .values_mut()
            .filter(|record| matches!(record.is, Is::Leased { until } if until <= now))
        {
            record.fail(true, now);
        }
    }

    /// Begins a write, or ends the one in flight.
    fn write(&mut self, is_lost: bool) {
        match self.in_flight.take() {
            None => {
                self.in_flight = Some((
                    self.leader
                        .write(AT, Vec::new(), false, self.coordinator.time),
                    self.records.clone(),
                ));
            }
            Some(write) if is_lost => self.late.push(write),
            Some((write, records)) => {
                self.coordinator.confirm(&mut self.leader, write).unwrap();
                (self.stored, self.confirmed) = (records.clone(), records);
            }
        }
    }

    fn deliver_late(&mut self) {
        let Some((write, records)) = self
            .late
            .pop()
            .filter(|(write, _)| write.progress.is_some())
        else {
            return;
        };
        let is_fenced = write.token != self.leader.token();
        if self.coordinator.receive(write).is_ok() {
            assert!(!is_fenced, "a former leader has written");
            self.stored = records;
        }
    }

    fn write_dead_letters(&mut self) {
        let is_due = |offset: &u64| {
            self.records[offset].is == Is::Dead && self.confirmed[offset].is == Is::Dead
        };
        let expected: Vec<u64> = self.confirmed.keys().copied().filter(is_due).collect();
        assert_eq!(
            self.leader
                .dead()
                .map(|dead| dead.offset.get())
                .collect::<Vec<_>>(),
            expected
        );
        for offset in expected {
            self.leader.on_dead_letter(Offset::new(offset));
            self.records.get_mut(&offset).unwrap().is = Is::Done;
        }
    }

    fn fail_over(&mut self) {
        self.late.extend(self.in_flight.take());
        self.leader = self.coordinator.load();
        (self.records, self.confirmed) = (self.stored.clone(), self.stored.clone());
        let keys = self.open().filter_map(|(_, record)| record.key).collect();
        self.held = (keys, self.now() + LEASE_MS);
        for record in self.records.values_mut() {
            record.lease = None;
            if matches!(record.is, Is::Leased { .. }) {
                record.is = Is::Free { from: 0 };
            }
        }
        self.leases
            .retain(|lease| self.records.contains_key(&lease.offset));
        self.alone.clear();
        self.accepts.clear();
    }

    fn step(&mut self) {
        let (worker, number) = (self.random.below(3) as u32, self.random.below(16));
        match self.random.below(40) {
            0..2 => self.admit(),
            2..10 => self.lease(worker, 1 + number as u32 / 3),
            10..20 if number < self.leases.len() => {
                let verdict = *self.random.one_of(&[
                    Verdict::Accept,
                    Verdict::Accept,
                    Verdict::Retry,
                    Verdict::Retry,
                    Verdict::Renew,
                    Verdict::Reject,
                ]);
                self.settle(self.leases[self.leases.len() - 1 - number], verdict);
            }
            20..28 => self.write(number < 5),
            28 => self.deliver_late(),
            29..31 => self.write_dead_letters(),
            31 => self.fail_over(),
            32 => self.coordinator.fail_over(),
            _ => self.pass(),
        }
        for (_, offset) in self
            .accepts
            .extract_if(.., |(serial, _)| self.leader.is_confirmed(*serial))
        {
            assert_eq!(
                self.stored.get(&offset).map(|record| record.is),
                Some(Is::Done),
                "an accept is acknowledged too early"
            );
        }
    }
}

#[test]
fn a_queue_matches_its_reference_model_under_random_operations() {
    let mut done = 0;
    for seed in 0..150 {
        println!("seed {seed}");
        let mut coordinator = Coordinator::new(SETTINGS);
        let mut history = History {
            random: Random::new(seed),
            leader: coordinator.load(),
            coordinator,
            records: Records::new(),
            stored: Records::new(),
            confirmed: Records::new(),
            in_flight: None,
            late: Vec::new(),
            leases: Vec::new(),
            alone: Vec::new(),
            held: (Vec::new(), 0),
            accepts: Vec::new(),
        };
        for _ in 0..600 {
            history.step();
        }
        done += history
            .stored
            .values()
            .filter(|record| record.is == Is::Done)
            .count();
    }
    assert!(done > 2000, "only {done} records were finished");
}
