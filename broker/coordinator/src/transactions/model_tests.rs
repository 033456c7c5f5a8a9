//! Producers, partitions and a coordinator in one thread. Messages are late, lost and repeated; producers vanish and are
//! replaced; the log refuses appends; the coordinator changes at any step. What must hold in the end, and for identities at
//! any time, does not depend on the code under test:
//!
//! - all batches of a transaction have the same result, and it is the one that the producer was told;
//! - an identity belongs to one producer, and a replaced producer commits nothing any more;
//! - every transaction ends in all of its partitions, with one marker.

use std::collections::BTreeMap;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::{PartitionId, ProducerEpoch};
use highwater_protocol::random::Random;
use highwater_protocol::transaction_record::{
    TransactionResult, TransactionState, TransactionVersion,
};

use super::tests::requests::{add, topic, topic_created, verify};
use super::{
    Identity, Markers, MarkersWritten, ProducerRequest, Reply, Request, Settings, TopicPartition,
};
use crate::shard::Ticket;
use host::Host;
use partition::{Batch, Fate, Partition};
use producer::{Producer, Received, Sent};

mod host;
mod outcome;
mod partition;
mod producer;

const PARTITIONS: usize = 4;
const ID: &str = "billing-7";
const EPOCH_MAX: u16 = 8;

/// Each partition has a topic of its own.
fn topic_partition(number: usize) -> TopicPartition {
    (topic(number as u8), PartitionId::ZERO)
}

fn create_topic(cluster: &mut ClusterImage, number: usize) {
    let record = topic_created(number as u8, &format!("topic-{number}"), 1);
    cluster.apply(&record).unwrap();
}

/// A request of a producer.
#[derive(Debug, Clone, Copy)]
struct Call {
    producer: usize,
    number: u64,
}

/// A batch that a leader appends once the coordinator has agreed.
#[derive(Debug, Clone, Copy)]
struct Guarded {
    partition: usize,
    batch: Batch,
    guard: u64,
}

#[derive(Debug, Clone)]
enum Message {
    FromProducer(Call, Sent),
    ToProducer(Call, Received),
    /// The response of the coordinator to a leader that has a batch to append.
    Verified(Call, Guarded, Reply),
    /// A marker on its way to a partition.
    Marker(Markers, usize),
    MarkerWritten(Markers, usize),
}

/// Who waits for a response of the coordinator.
enum Waits {
    Producer(Call),
    Leader(Call, Guarded),
    Sender,
    Nobody,
}

struct World {
    random: Random,
    version: TransactionVersion,
    host: Host,
    partitions: Vec<Partition>,
    producers: Vec<Producer>,
    network: Vec<Message>,
    waiting: BTreeMap<Ticket, Waits>,
    polls: bool,
    /// A response may be lost.
    polls_again: bool,
    /// Markers that the sender has not delivered yet.
    markers: Vec<(Markers, usize)>,
    tags: u32,
    owners: BTreeMap<Identity, usize>,
    /// The latest identity that a producer got at its start.
    newest: Option<Identity>,
    looked_at: usize,
    topics: usize,
    is_calm: bool,
}

impl World {
    fn new(seed: u64, version: TransactionVersion) -> Self {
        let mut cluster = ClusterImage::default();
        for number in 0..PARTITIONS - 1 {
            create_topic(&mut cluster, number);
        }
        let epoch_max = ProducerEpoch::new(EPOCH_MAX);
        let settings = Settings {
            epoch_max,
            ..Settings::default()
        };
        Self {
            random: Random::new(seed),
            version,
            host: Host::new(settings, cluster),
            partitions: (0..PARTITIONS).map(|_| Partition::default()).collect(),
            producers: vec![Producer::new(version)],
            network: Vec::new(),
            waiting: BTreeMap::new(),
            polls: false,
            polls_again: true,
            markers: Vec::new(),
            tags: 0,
            owners: BTreeMap::new(),
            newest: None,
            looked_at: 0,
            topics: PARTITIONS - 1,
            is_calm: false,
        }
    }

    fn ask(&mut self, request: Request, waits: Waits) {
        let ticket = self.host.ask(request);
        self.waiting.insert(ticket, waits);
        self.settle();
    }

    fn ask_about(&mut self, request: ProducerRequest, waits: Waits) {
        let request = Request::Of {
            transactional_id: ID.to_owned(),
            request,
        };
        self.ask(request, waits);
    }

    fn respond(&mut self, call: Call, received: Received) {
        self.network.push(Message::ToProducer(call, received));
    }

    /// The sender asks for the markers that are due.
    fn poll(&mut self) {
        self.polls = true;
        let again = std::mem::take(&mut self.polls_again);
        self.ask(Request::Markers { again }, Waits::Sender);
    }

    fn tick(&mut self, after_ms: u64) {
        self.host.now_ms += after_ms;
        self.host.tick();
        self.settle();
    }

    /// Follows the log, and the requests that failed.
    fn settle(&mut self) {
        for ticket in std::mem::take(&mut self.host.failed) {
            if let Some(Waits::Sender) = self.waiting.remove(&ticket) {
                self.polls = false;
                self.polls_again = true;
            }
        }
        self.looked_at = self.looked_at.min(self.host.log.len());
    }

    fn commit(&mut self) {
        for record in self.host.log[self.looked_at..].iter().flatten() {
            let Some(transaction) = &record.transaction else {
                continue;
            };
            if transaction.state != TransactionState::PrepareCommit {
                continue;
            }
            let epoch = match transaction.version {
                TransactionVersion::One => Some(transaction.producer_epoch),
                TransactionVersion::Two => transaction.last_producer_epoch,
            };
            let identity = Identity {
                producer_id: transaction.producer_id,
                epoch: epoch.unwrap(),
            };
            let newest = self.newest;
            assert!(
                Some(identity) >= newest,
                "{identity:?} commits after the start of {newest:?}"
            );
        }
        self.looked_at = self.host.log.len();
        for (ticket, reply) in self.host.commit() {
            match self.waiting.remove(&ticket) {
                Some(Waits::Producer(call)) => self.respond(call, Received::Reply(reply)),
                Some(Waits::Leader(call, guarded)) => {
                    self.network.push(Message::Verified(call, guarded, reply));
                }
                Some(Waits::Sender) => {
                    self.polls = false;
                    let Reply::Markers(all) = reply else {
                        panic!("{reply:?}")
                    };
                    for marker in all {
                        for partition in &marker.partitions {
                            let number =
                                (0..PARTITIONS).find(|n| topic_partition(*n) == *partition);
                            self.markers.push((marker.clone(), number.unwrap()));
                        }
                    }
                }
                Some(Waits::Nobody) | None => {}
            }
        }
    }

    fn change_coordinator(&mut self) {
        self.host.change_coordinator(&mut self.random);
        self.waiting.clear();
        self.polls = false;
        self.polls_again = true;
        self.looked_at = self.looked_at.min(self.host.log.len());
    }

    fn produce(&mut self, call: Call, partition: usize, batch: Batch, guard: Option<u64>) {
        let received = match self.partitions[partition].produce(&batch, guard) {
            Fate::Appended => Received::Appended,
            Fate::Refused(code) => Received::Refused(code),
            Fate::Unverified(guard) => {
                let (identity, number) = (batch.identity, partition as u8);
                let request = match batch.version {
                    TransactionVersion::One => verify(identity, number),
                    TransactionVersion::Two => add(identity, batch.version, number, 0),
                };
                let guarded = Guarded {
                    partition,
                    batch,
                    guard,
                };
                self.ask_about(request, Waits::Leader(call, guarded));
                return;
            }
        };
        self.respond(call, received);
    }

    fn deliver(&mut self, message: Message) {
        match message {
            Message::FromProducer(call, Sent::ToCoordinator(request)) => {
                self.ask_about(request, Waits::Producer(call));
            }
            Message::FromProducer(call, Sent::Batch { partition, batch }) => {
                self.produce(call, partition, batch, None);
            }
            Message::Verified(call, _, Reply::Refused(error)) => {
                self.respond(call, Received::Refused(error.code));
            }
            Message::Verified(call, guarded, _) => {
                self.produce(call, guarded.partition, guarded.batch, Some(guarded.guard));
            }
            Message::ToProducer(Call { producer, number }, received) => {
                let is_start = matches!(
                    self.producers[producer].pending,
                    Some((_, Sent::ToCoordinator(ProducerRequest::Initialize { .. })))
                );
                let Some(identity) = self.producers[producer].on_response(number, &received) else {
                    return;
                };
                assert!(
                    identity.epoch.get() <= EPOCH_MAX,
                    "{identity:?} is beyond the last epoch"
                );
                let owner = *self.owners.entry(identity).or_insert(producer);
                assert_eq!(owner, producer, "{identity:?} has two producers");
                if is_start {
                    self.newest = self.newest.max(Some(identity));
                }
            }
            Message::Marker(marker, partition) => {
                if self.partitions[partition].write_marker(&marker).is_ok() {
                    self.network.push(Message::MarkerWritten(marker, partition));
                }
            }
            Message::MarkerWritten(marker, partition) => {
                self.markers
                    .retain(|(sent, to)| sent.number != marker.number || *to != partition);
                let written = MarkersWritten {
                    transactional_id: marker.transactional_id,
                    number: marker.number,
                    partitions: vec![topic_partition(partition)],
                };
                self.ask(Request::MarkersWritten(vec![written]), Waits::Nobody);
            }
        }
    }

    /// Version 1 has no defence against messages that arrive very late: see `version_one.rs`.
    fn may_reorder(&self) -> bool {
        self.version == TransactionVersion::Two && !self.is_calm
    }

    fn step(&mut self) {
        match self.random.below(20) {
            0..=8 if !self.network.is_empty() => {
                let at = if self.may_reorder() {
                    self.random.below(self.network.len())
                } else {
                    0
                };
                let message = self.network.remove(at);
                if self.may_reorder() && self.random.one_in(8) {
                    self.network.push(message.clone());
                }
                if self.is_calm || !self.random.one_in(15) {
                    self.deliver(message);
                }
            }
            9..=12 => {
                let alive =
                    (0..self.producers.len()).filter(|one| !self.producers[*one].is_stopped());
                let alive: Vec<_> = alive.collect();
                if alive.is_empty() {
                    self.producers.push(Producer::new(self.version));
                    return;
                }
                let producer = alive[self.random.below(alive.len())];
                let may_repeat =
                    self.network.is_empty() || (self.may_reorder() && self.random.one_in(10));
                let one = &mut self.producers[producer];
                let was_pending = one.pending.is_some();
                one.act(&mut self.random, &mut self.tags, PARTITIONS);
                // A repetition of version 1 must not arrive after its response.
                let pending = one.pending.clone();
                if let Some((number, sent)) = pending.filter(|_| may_repeat || !was_pending) {
                    let call = Call { producer, number };
                    self.network.push(Message::FromProducer(call, sent));
                }
            }
            13 | 14 => self.commit(),
            15 => {
                let millis = self.random.below(300) as u64;
                self.tick(millis);
            }
            16 => {
                if !self.polls {
                    if self.polls_again {
                        self.markers.clear();
                    }
                    self.poll();
                } else if !self.markers.is_empty() {
                    let at = self.random.below(self.markers.len());
                    let (marker, partition) = self.markers[at].clone();
                    let is_on_its_way = self.network.iter().any(|message| match message {
                        Message::Marker(sent, to) | Message::MarkerWritten(sent, to) => {
                            sent.identity == marker.identity && *to == partition
                        }
                        _ => false,
                    });
                    if self.may_reorder() || !is_on_its_way {
                        self.network.push(Message::Marker(marker, partition));
                    }
                }
            }
            _ if self.is_calm => {}
            17 if self.random.one_in(10) => self.change_coordinator(),
            17 => self.host.refuses = self.random.one_in(3),
            18 if self.random.one_in(25) => self.producers.push(Producer::new(self.version)),
            18 => {
                let at = self.random.below(PARTITIONS);
                match self.random.one_in(2) {
                    true => self.partitions[at].forget_idle(),
                    false => self.partitions[at].invent_epochs(),
                }
            }
            19 if self.topics < PARTITIONS && self.random.one_in(20) => {
                self.host.cluster_before = Some(self.host.cluster.clone());
                create_topic(&mut self.host.cluster, self.topics);
                self.host.cluster_index += 1;
                self.topics += 1;
            }
            _ => {}
        }
    }

    /// Without faults and producers, everything comes to an end.
    fn end(&mut self) {
        self.is_calm = true;
        self.host.refuses = false;
        let finished: Vec<_> = std::mem::take(&mut self.producers);
        self.network
            .retain(|message| !matches!(message, Message::ToProducer(..)));
        for _ in 0..2_000 {
            if self.random.one_in(4) {
                self.commit();
            }
            self.step_without_producers();
        }
        let unended: Vec<_> = self.partitions.iter().map(Partition::open).collect();
        assert!(
            unended.iter().all(Vec::is_empty),
            "transactions stay open: {unended:?}"
        );
        let state = self.host.machine.state(ID).map(|now| now.state);
        assert!(
            state.is_none_or(|now| now != TransactionState::Ongoing && !now.is_prepared()),
            "the coordinator is still in {state:?}"
        );
        let finished = finished.iter().flat_map(|one| &one.finished);
        outcome::evaluate(&self.partitions, finished, self.version);
    }

    fn step_without_producers(&mut self) {
        match self.random.below(4) {
            0 if !self.network.is_empty() => {
                let message = self.network.remove(0);
                if !matches!(message, Message::ToProducer(..)) {
                    self.deliver(message);
                }
            }
            1 => self.tick(100),
            2 if !self.polls => self.poll(),
            3 if self.network.is_empty() => {
                let markers = self.markers.iter().cloned();
                self.network
                    .extend(markers.map(|(marker, partition)| Message::Marker(marker, partition)));
            }
            _ => {}
        }
    }
}

/// Runs worlds with different seeds, and returns what producers achieved.
fn run(seeds: std::ops::Range<u64>, version: TransactionVersion) -> usize {
    let mut finished = 0;
    for seed in seeds {
        let ended = std::panic::catch_unwind(|| {
            let mut world = World::new(seed, version);
            for _ in 0..3_000 {
                world.step();
            }
            let finished = world.producers.iter().flat_map(|one| one.finished.values());
            let finished = finished
                .filter(|(result, _)| *result == TransactionResult::Commit)
                .count();
            world.end();
            finished
        });
        match ended {
            Ok(count) => finished += count,
            Err(reason) => {
                eprintln!("seed {seed}");
                std::panic::resume_unwind(reason);
            }
        }
    }
    finished
}

#[test]
fn transactions_are_atomic_and_complete_under_random_faults() {
    let finished = run(0..300, TransactionVersion::Two);
    assert!(finished > 500, "only {finished} transactions");
}

#[test]
fn protocol_v1_transactions_are_atomic_if_messages_arrive_in_order() {
    let finished = run(0..300, TransactionVersion::One);
    assert!(finished > 500, "only {finished} transactions");
}
