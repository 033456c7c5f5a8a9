//! Clients: idempotent producers that retry until a batch is acknowledged, and readers.
//!
//! Like the producer in `client`, a producer begins a new producer epoch when the leader rejects a batch because it
//! lacks the previous ones. The rejected batch may be in the log, or have been deleted from it, so it is not sent
//! again. With `acks=all` this may only happen if committed batches were deleted or given up. In other cases the
//! producer here retries forever, which violates R17.

use std::collections::VecDeque;

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::batch_builder::BatchBuilder;
use highwater_protocol::compression::Compression;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use highwater_protocol::internal_topics::is_internal;
use highwater_protocol::messages::{Acks, Isolation};
use highwater_protocol::record_batch::{Batches, ProducerStamp};
use highwater_protocol::transaction_record::TransactionVersion;
use highwater_replica::key::Key;

use crate::cluster::{Cluster, partitions};
use crate::counters::CounterClient;
use crate::invariants::Writer;
use crate::members::Member;
use crate::message::{CLIENTS, Envelope, Message, Name};
use crate::plan::Coordinated;
use crate::racks::RackReader;
use crate::schedule::Event;
use crate::transactor::Transactor;
use crate::workers::{QueueOperator, QueueWorker};

/// Maximum number of batches that a producer has in flight in one partition.
const IN_FLIGHT: usize = 4;
/// Maximum number of batches from the oldest unacknowledged one on, as `docs/reference/PROTOCOL.md` demands. A replica that has
/// copied a compacted log recognizes no older batch.
const WINDOW: u64 = 5;
/// Number of keys in a compacted topic that all producers write again and again.
const KEYS: u64 = 5;

/// The keys of new records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    /// None.
    Nothing,
    /// Those that all producers write.
    Shared,
    /// Those and others, which are written once and deleted a few batches later.
    Mixed,
}
/// A client retries if it gets no response within this time, in ms.
pub(crate) const TIME_LIMIT_MS: u64 = 250;

/// A batch without an acknowledgement.
#[derive(Debug, Clone)]
struct Unacked {
    /// Counts the batches of the stream.
    number: u64,
    sequence: u32,
    batch: Bytes,
    /// The call in flight, and when it was sent.
    call: Option<(u64, u64)>,
    /// No other batch was in flight when it was sent. If it is rejected as out of order, the leader lacks acknowledged
    /// batches.
    is_alone: bool,
}

/// The state of a producer in one partition.
#[derive(Debug)]
pub(crate) struct Stream {
    key: Key,
    epoch: ProducerEpoch,
    next_sequence: u32,
    next_number: u64,
    /// The process that gets the batches.
    leader: Option<(usize, u64)>,
    /// That process has acknowledged a batch of this producer, so it knows the sequence numbers. Until then, only one
    /// batch is in flight at a time, because a log accepts any first sequence number.
    is_known: bool,
    unacked: VecDeque<Unacked>,
}

impl Stream {
    fn new(key: Key) -> Self {
        Self {
            key,
            epoch: ProducerEpoch::ZERO,
            next_sequence: 0,
            next_number: 0,
            leader: None,
            is_known: false,
            unacked: VecDeque::new(),
        }
    }

    /// Gives up all calls in flight. Their batches are sent again to the current leader.
    fn hang_up(&mut self) {
        self.leader = None;
        self.is_known = false;
        for one in &mut self.unacked {
            one.call = None;
        }
    }

    /// Gives up all unacknowledged batches, and begins the next producer epoch.
    fn begin_epoch(&mut self) {
        self.unacked.clear();
        self.hang_up();
        self.epoch = ProducerEpoch::new(self.epoch.get() + 1);
        self.next_sequence = 0;
    }
}

/// A client that reads one partition.
#[derive(Debug)]
pub(crate) struct Reader {
    key: Key,
    isolation: Isolation,
    position: Offset,
    call: Option<(u64, u64)>,
}

/// A client.
#[derive(Debug)]
pub(crate) enum Client {
    Producer {
        id: ProducerId,
        streams: Vec<Stream>,
        acks: Acks,
    },
    Reader(Reader),
    RackReader(RackReader),
    Counter(CounterClient),
    Member(Box<Member>),
    Transactor(Box<Transactor>),
    Worker(QueueWorker),
    Operator(QueueOperator),
}

impl Cluster {
    pub(crate) fn begin_clients(&mut self) {
        let keys = client_partitions(self.quorum.image());
        for number in 0..self.plan.producers {
            let streams = keys.iter().map(|key| Stream::new(*key));
            let id = ProducerId::new(number as u64 + 1);
            // The first producer always uses `acks=all`; some others use `acks=1`.
            let acks = if number > 0 && self.dice.one_in(4) {
                Acks::Leader
            } else {
                Acks::All
            };
            self.clients.push(Client::Producer {
                id,
                streams: streams.collect(),
                acks,
            });
        }
        for _ in 0..self.plan.readers {
            let key = keys[self.dice.below(keys.len() as u64) as usize];
            let isolation = match self.dice.one_in(2) {
                true => Isolation::ReadCommitted,
                false => Isolation::ReadUncommitted,
            };
            self.clients.push(Client::Reader(Reader {
                key,
                isolation,
                position: Offset::ZERO,
                call: None,
            }));
        }
        for number in 0..self.plan.coordinated_clients {
            let version = match number < self.plan.older_clients {
                true => TransactionVersion::One,
                false => TransactionVersion::Two,
            };
            let client = match self.plan.coordinated {
                Coordinated::Nothing => continue,
                Coordinated::Counters => Client::Counter(CounterClient::default()),
                Coordinated::Groups => Client::Member(self.new_member(number)),
                Coordinated::Transactions => {
                    Client::Transactor(Box::new(Transactor::new(number, version)))
                }
            };
            self.clients.push(client);
        }
        self.add_queue_clients();
        self.add_rack_readers(&keys);
        for number in 0..self.clients.len() {
            self.schedule
                .at(self.now + 1 + number as u64, Event::Client(number));
        }
    }

    /// The broker that a client believes to be the leader, according to the latest metadata of some broker.
    fn leader_for_client(&mut self, key: Key) -> Option<usize> {
        // The promised time counts at the brokers, so a client adds as little as it can.
        if self.plan.liveness.is_some() {
            return Self::leader_in(self.quorum.image(), key);
        }
        let some = self.dice.below(self.nodes.len() as u64) as usize;
        let process = self.nodes[some].process.as_ref();
        let image = process.map_or(self.quorum.image(), |process| &process.image);
        Self::leader_in(image, key)
    }

    /// Removes the partitions of deleted topics, and adds those of new ones.
    fn renew_partitions(&mut self, number: usize) {
        let keys = client_partitions(self.quorum.image());
        match &mut self.clients[number] {
            Client::Producer { streams, .. } => {
                streams.retain(|stream| keys.contains(&stream.key));
                for key in keys {
                    if !streams.iter().any(|stream| stream.key == key) {
                        streams.push(Stream::new(key));
                    }
                }
            }
            Client::Reader(reader) if !keys.is_empty() && !keys.contains(&reader.key) => {
                reader.key = keys[self.dice.below(keys.len() as u64) as usize];
                (reader.position, reader.call) = (Offset::ZERO, None);
            }
            _ => {}
        }
    }

    pub(crate) fn client_acts(&mut self, number: usize) {
        self.renew_partitions(number);
        let is_steady = self.plan.liveness.is_some();
        let pause = match self.clients[number] {
            Client::Producer { .. } if is_steady => self.plan.produce_pause_ms,
            Client::Producer { .. } => 1 + self.dice.below(self.plan.produce_pause_ms),
            _ => 10 + self.dice.below(60),
        };
        self.schedule.at(self.now + pause, Event::Client(number));
        match &self.clients[number] {
            Client::Producer { streams, .. } if streams.is_empty() => {}
            Client::Producer { streams, .. } if is_steady => {
                let count = streams.len();
                for stream in 0..count {
                    self.produce(number, stream);
                }
            }
            Client::Producer { streams, .. } => {
                let stream = self.dice.below(streams.len() as u64) as usize;
                self.produce(number, stream);
            }
            Client::Reader(_) => self.read(number),
            Client::RackReader(_) => self.rack_reader_acts(number),
            Client::Counter(_) => self.count(number),
            Client::Member(_) => self.member_acts(number),
            Client::Transactor(_) => self.transactor_acts(number),
            Client::Worker(_) => self.worker_acts(number),
            Client::Operator(_) => self.operator_acts(number),
        }
    }

    /// Whether the records of a partition need keys.
    pub(crate) fn has_keys(&self, key: Key) -> bool {
        self.oracle.is_compacted(key) || self.plan.queue.is_some()
    }

    fn stream(&mut self, number: usize, stream: usize) -> &mut Stream {
        match &mut self.clients[number] {
            Client::Producer { streams, .. } => &mut streams[stream],
            other => unreachable!("{other:?} is no producer"),
        }
    }

    /// Sends pending batches in order, and a new one if there is capacity and the faults are not over.
    fn produce(&mut self, number: usize, stream: usize) {
        let is_wide = self.plan.queue.is_some_and(|queue| queue.is_wide);
        let records = 1 + self.dice.below(if is_wide { 60 } else { 3 });
        let bytes = 10 + self.dice.below(if is_wide { 20 } else { 500 });
        let (is_healing, now) = (self.is_healing, self.now);
        let stream_of = self.stream(number, stream);
        let mut calls = stream_of.unacked.iter().filter_map(|one| one.call);
        let is_overdue = calls.any(|(_, since)| now - since > TIME_LIMIT_MS);
        let (key, leader) = (stream_of.key, stream_of.leader);
        // A connection that failed or does not respond is given up, with all calls in flight.
        let leader = leader.filter(|(node, life)| !is_overdue && self.is_life(*node, *life));
        let leader = match leader {
            Some(leader) => leader,
            None => {
                self.stream(number, stream).hang_up();
                let Some(node) = self.leader_for_client(key) else {
                    return;
                };
                (node, self.nodes[node].life)
            }
        };
        let (has_keys, timestamp) = (self.has_keys(key), self.record_time());
        let Client::Producer { id, streams, acks } = &mut self.clients[number] else {
            return;
        };
        let acks = *acks;
        let stream_of = &mut streams[stream];
        stream_of.leader = Some(leader);
        let most = if stream_of.is_known { IN_FLIGHT } else { 1 };
        let oldest = stream_of.unacked.front();
        let is_in_window =
            oldest.is_none_or(|oldest| stream_of.next_number - oldest.number < WINDOW);
        if stream_of.unacked.len() < most && is_in_window && !is_healing {
            let writer = (*id, stream_of.epoch);
            let keys = match has_keys {
                true => Keys::Mixed,
                false => Keys::Nothing,
            };
            let batch = new_batch(
                writer,
                stream_of.next_sequence,
                records,
                bytes,
                (keys, timestamp),
            );
            stream_of.unacked.push_back(Unacked {
                number: stream_of.next_number,
                sequence: stream_of.next_sequence,
                batch,
                call: None,
                is_alone: false,
            });
            stream_of.next_sequence += records as u32;
            stream_of.next_number += 1;
        }
        let under_way = stream_of.unacked.iter().take(most);
        let to_send = under_way.filter(|one| one.call.is_none());
        let to_send = to_send.map(|one| (one.sequence, one.batch.clone()));
        let to_send: Vec<_> = to_send.collect();
        let mut is_alone = stream_of.unacked.iter().all(|one| one.call.is_none());
        let (leader, _) = leader;
        for (sequence, batch) in to_send {
            let call = self.next_call();
            let mut unacked = self.stream(number, stream).unacked.iter_mut();
            if let Some(one) = unacked.find(|one| one.sequence == sequence) {
                one.call = Some((call, now));
                one.is_alone = std::mem::take(&mut is_alone);
            }
            let request = Message::Produce(key, acks, batch);
            self.ask_again(CLIENTS + number, leader, call, request);
        }
    }

    fn read(&mut self, number: usize) {
        let begins_anew = self.dice.one_in(10);
        let now = self.now;
        let Client::Reader(reader) = &mut self.clients[number] else {
            return;
        };
        if reader.call.is_some_and(|(_, at)| now - at <= TIME_LIMIT_MS) {
            return;
        }
        if begins_anew {
            reader.position = Offset::ZERO;
        }
        let key = reader.key;
        let request = Message::Read(key, reader.position, reader.isolation);
        if let Some(call) = self.ask_leader(number, key, request)
            && let Client::Reader(reader) = &mut self.clients[number]
        {
            reader.call = Some((call, now));
        }
    }

    /// Sends the request of a client to the broker that seems to lead a partition. Returns the call.
    pub(crate) fn ask_leader(&mut self, number: usize, key: Key, request: Message) -> Option<u64> {
        let leader = self.leader_for_client(key)?;
        let call = self.next_call();
        self.ask_again(CLIENTS + number, leader, call, request);
        Some(call)
    }

    pub(crate) fn client_hears(&mut self, envelope: Envelope) {
        let number = envelope.to - CLIENTS;
        match self.clients[number] {
            Client::Transactor(_) => return self.transactor_hears(envelope),
            Client::Worker(_) => return self.worker_hears(envelope),
            Client::Operator(_) => return self.operator_hears(envelope),
            Client::RackReader(_) => return self.rack_reader_hears(envelope),
            _ => {}
        }
        match envelope.body {
            Message::Counted(_) => return self.on_counted(&envelope),
            Message::Grouped(_) => return self.on_grouped(envelope),
            _ => {}
        }
        match (&mut self.clients[number], envelope.body) {
            (Client::Producer { id, streams, acks }, Message::Produced(response)) => {
                for stream in streams {
                    let found = stream
                        .unacked
                        .iter()
                        .position(|one| one.call.is_some_and(|(call, _)| call == envelope.call));
                    let Some(at) = found else { continue };
                    let writer = (*id, stream.epoch);
                    match response {
                        Ok(offset) => {
                            stream.is_known = true;
                            let done = stream.unacked.remove(at);
                            if let Some(done) = done
                                && *acks == Acks::All
                            {
                                let (key, sequence) = (stream.key, done.sequence);
                                self.oracle.on_acknowledged(key, writer, sequence, offset);
                            }
                        }
                        Err(ErrorCode::OutOfOrderSequence)
                            if stream.unacked[at].is_alone
                                && (*acks != Acks::All
                                    || self.oracle.may_refuse_retries(stream.key)) =>
                        {
                            let (sequence, name) = (stream.unacked[at].sequence, Name(stream.key));
                            self.trace.note(
                                self.now,
                                format_args!("{id} gives up {sequence} and later ones in {name}"),
                            );
                            self.oracle.reached.given_up += stream.unacked.len();
                            stream.begin_epoch();
                        }
                        // This batch and the following ones are sent again.
                        Err(_) => stream.hang_up(),
                    }
                }
            }
            (Client::Reader(Reader { position, call, .. }), Message::Records(response))
                if call.is_some_and(|(waits_for, _)| waits_for == envelope.call) =>
            {
                *call = None;
                match response {
                    Ok((records, start)) => {
                        *position = (*position).max(start);
                        for (header, _) in Batches::new(&records).flatten() {
                            *position = (*position).max(header.next_offset());
                        }
                    }
                    Err(ErrorCode::OffsetOutOfRange) => *position = Offset::ZERO,
                    Err(_) => {}
                }
            }
            _ => {}
        }
    }

    /// Whether all batches of all producers are acknowledged or given up.
    pub(crate) fn all_batches_ended(&self) -> bool {
        self.clients.iter().all(|client| match client {
            Client::Producer { streams, .. } => {
                streams.iter().all(|stream| stream.unacked.is_empty())
            }
            Client::Transactor(transactor) => transactor.is_done(),
            _ => true,
        })
    }
}

/// The partitions that clients write to and read.
pub(crate) fn client_partitions(image: &ClusterImage) -> Vec<Key> {
    let all = partitions(image).into_iter();
    let of_clients = all.filter(|(_, topic, _)| !is_internal(topic.name.as_str()));
    of_clients.map(|(key, ..)| key).collect()
}

/// A batch of a producer. If the records have keys, some are tombstones.
pub(crate) fn new_batch(
    (id, epoch): Writer,
    sequence: u32,
    records: u64,
    bytes: u64,
    (keys, timestamp): (Keys, Timestamp),
) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None, None);
    builder.set_producer(Some(ProducerStamp {
        id,
        epoch,
        base_sequence: Some(Sequence::new(sequence)),
    }));
    for number in 0..records {
        let mut value = format!("{id}:{epoch}:{}:", u64::from(sequence) + number).into_bytes();
        value.resize(value.len() + bytes as usize, b'x');
        let position = u64::from(sequence) + number;
        let (key, is_tombstone) = match keys {
            Keys::Nothing => (None, false),
            Keys::Shared => shared_key(position, id, bytes),
            Keys::Mixed => key_at(position, (id, epoch), bytes),
        };
        let value = (!is_tombstone).then_some(&value[..]);
        builder.push(timestamp, key.as_deref(), value, &[]);
    }
    builder.build()
}

/// The key of a record in a compacted topic, and whether the record deletes it.
///
/// Every other record belongs to a key that is written once and deleted a few batches later. If such a key comes back,
/// nothing replaces it any more.
fn key_at(position: u64, (id, epoch): Writer, bytes: u64) -> (Option<Vec<u8>>, bool) {
    let of_writer = |number: u64| Some(format!("{id}:{epoch}:{number}").into_bytes());
    match position % 4 {
        0 => (of_writer(position / 4), false),
        1 if position > 12 => (of_writer(position / 4 - 3), true),
        _ => shared_key(position, id, bytes),
    }
}

/// The same for a key that several producers write, at different times.
fn shared_key(position: u64, id: ProducerId, bytes: u64) -> (Option<Vec<u8>>, bool) {
    let drawn = position * (2 * id.get() + 1) / 3 + bytes;
    let key = vec![b'k', (drawn % KEYS) as u8];
    (Some(key), drawn.is_multiple_of(4))
}
