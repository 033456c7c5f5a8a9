//! Readers that name their rack, and what brokers answer them.
//!
//! Like Kafka's clients, such a reader follows every redirect, returns to the leader after an error or a timeout, and never leaves
//! its rack out. So only the brokers can keep it from going back and forth.
//!
//! - R38: a follower serves only after an agreeing response in its leader epoch, skips no offset, and never says "out of range". R8,
//!   X8 and X9 hold for its records as for a leader's.
//! - R39: after all faults, every reader gets to the end and waits there in its own rack, even from an offset that its follower
//!   has deleted. A run reports this as R17, like everything that never happens.

use bytes::Bytes;
use highwater_cluster::metadata::locality::Locality;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{FetchPartitionResult, Isolation};
use highwater_protocol::record_batch::{BatchHeader, Batches};
use highwater_replica::key::Key;

use crate::client::{Client, TIME_LIMIT_MS, client_partitions};
use crate::cluster::{Cluster, partition_in};
use crate::message::{CLIENTS, Envelope, Message, Name, Sender};
use crate::node::{node_id, number_of};
use crate::serving::read_request;

/// The rack of a broker.
pub(crate) fn rack_of(node: usize) -> String {
    format!("rack{node}")
}

/// The request of a reader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RackRead {
    /// The broker in the reader's rack.
    neighbour: usize,
    key: Key,
    offset: Offset,
    isolation: Isolation,
}

/// The response of a broker.
#[derive(Debug, Clone)]
pub(crate) struct RackResponse {
    result: FetchPartitionResult,
    redirect: Option<usize>,
}

/// A client that reads one partition, in its rack if it can.
#[derive(Debug)]
pub(crate) struct RackReader {
    next: RackRead,
    /// The follower to which a leader has sent it.
    follower: Option<usize>,
    /// The call in flight, and when it was sent.
    call: Option<(u64, u64)>,
    /// The broker whose last response has left the reader at the high watermark.
    waits_at: Option<usize>,
}

impl RackReader {
    const fn new(next: RackRead) -> Self {
        Self {
            next,
            follower: None,
            call: None,
            waits_at: None,
        }
    }
}

impl Cluster {
    // ---- readers ----

    pub(crate) fn add_rack_readers(&mut self, keys: &[Key]) {
        if !self.plan.has_racks {
            return;
        }
        for neighbour in 0..self.nodes.len() {
            let reader = self.new_rack_reader(neighbour, keys);
            self.clients.push(Client::RackReader(reader));
        }
    }

    fn new_rack_reader(&mut self, neighbour: usize, keys: &[Key]) -> RackReader {
        RackReader::new(RackRead {
            neighbour,
            key: keys[self.dice.below(keys.len() as u64) as usize],
            offset: Offset::ZERO,
            isolation: match self.dice.one_in(2) {
                true => Isolation::ReadCommitted,
                false => Isolation::ReadUncommitted,
            },
        })
    }

    fn rack_reader(&mut self, number: usize) -> &mut RackReader {
        match &mut self.clients[number] {
            Client::RackReader(reader) => reader,
            other => unreachable!("{other:?} has no rack"),
        }
    }

    pub(crate) fn rack_reader_acts(&mut self, number: usize) {
        let keys = client_partitions(self.quorum.image());
        let last = self.rack_reader(number).next;
        if !keys.is_empty() && !keys.contains(&last.key) {
            let reader = self.new_rack_reader(last.neighbour, &keys);
            *self.rack_reader(number) = reader;
            return;
        }
        // A reader that seeks stays with its follower, although the offset may be outside of that log.
        let seeks = self.is_faulty && self.dice.one_in(15);
        let sought = seeks.then(|| Offset::new(self.dice.below(last.offset.get() + 10)));
        let now = self.now;
        let reader = self.rack_reader(number);
        if let Some((_, sent)) = reader.call {
            if now - sent <= TIME_LIMIT_MS {
                return;
            }
            reader.follower = None;
        }
        reader.next.offset = sought.unwrap_or(last.offset);
        let (request, follower) = (Message::ReadInRack(reader.next), reader.follower);
        let call = match follower {
            Some(follower) => {
                let call = self.next_call();
                self.ask_again(CLIENTS + number, follower, call, request);
                Some(call)
            }
            None => self.ask_leader(number, last.key, request),
        };
        self.rack_reader(number).call = call.map(|call| (call, now));
    }

    pub(crate) fn rack_reader_hears(&mut self, envelope: Envelope) {
        let reader = self.rack_reader(envelope.to - CLIENTS);
        let awaited = reader.call.take_if(|(call, _)| *call == envelope.call);
        let (Some(_), Message::RackRecords(response)) = (awaited, envelope.body) else {
            return;
        };
        let RackResponse { result, redirect } = *response;
        reader.waits_at = None;
        match result.error {
            ErrorCode::None if redirect.is_some() => reader.follower = redirect,
            ErrorCode::None => {
                for (header, _) in Batches::new(&result.records).flatten() {
                    reader.next.offset = header.next_offset();
                }
                let is_at_end = reader.next.offset == result.high_watermark;
                reader.waits_at = is_at_end.then_some(envelope.from);
            }
            ErrorCode::OffsetOutOfRange => reader.next.offset = result.log_start,
            _ => reader.follower = None,
        }
    }

    // ---- brokers ----

    /// The steps of `broker/src/service/fetch/long_poll.rs` for a request that does not wait.
    pub(crate) fn on_read_in_rack(&mut self, node: usize, from: Sender, read: RackRead) {
        let bytes_max = 500 + self.dice.below(4000) as u32;
        let request = read_request(read.key, read.offset, read.isolation, bytes_max);
        let replicas = &self.nodes[node].running().replicas;
        let image = replicas.published.load_full();
        let locality = Locality::of(&image, node_id(node), &rack_of(read.neighbour), |_| true);
        let fetches = replicas.fetches(&self.plan, node);
        let fetch = fetches.begin_from(request, locality, self.moment(node));
        let mut fetch = fetch.expect("only a fetch in a session is refused as a whole");
        fetch.bring_in();
        let mut response = fetch.finish(fetches.sessions);
        let mut result = response.topics.remove(0).partitions.remove(0);
        // Copied, because data in transit does not change any more.
        result.records = Bytes::copy_from_slice(&result.records);
        if result.error == ErrorCode::None && !self.has_lease(node) {
            result.error = ErrorCode::NotLeader;
        }
        self.check_rack_read(node, read, &result);
        let redirect = response.redirects.first().map(|one| number_of(one.node_id));
        let response = Box::new(RackResponse { result, redirect });
        self.respond(node, from, Message::RackRecords(response));
    }

    // ---- checks ----

    fn check_rack_read(&mut self, node: usize, read: RackRead, result: &FetchPartitionResult) {
        let (key, records) = (read.key, &result.records);
        if result.error == ErrorCode::None {
            self.oracle.on_shown(key, records);
            if read.isolation == Isolation::ReadCommitted {
                self.oracle
                    .on_shown_as_committed(key, records, &result.aborted);
            }
        }
        let replica = self.replica(node, key);
        let Some(follower) = replica.filter(|replica| replica.leads_in().is_none()) else {
            return;
        };
        let agreed = self.nodes[node].running().replicas.agreed.get(&key);
        let has_agreed = agreed == Some(&follower.leader_epoch().get());
        let skips = BatchHeader::parse(records).is_ok_and(|first| first.base_offset > read.offset);
        let wrong = match result.error {
            ErrorCode::OffsetOutOfRange => "says that the offset is out of range",
            ErrorCode::None if !has_agreed => "serves before its leader has agreed with its log",
            ErrorCode::None if skips => "skips records",
            ErrorCode::None => {
                self.oracle.reached.follower_reads += usize::from(!records.is_empty());
                return;
            }
            _ => return,
        };
        let what = format!("follower {node} of {} {wrong}: {read:?}", Name(key));
        self.oracle.broken("R38", what);
    }

    /// In a cluster that has converged, puts each reader before the start of its follower, and waits until all are at the end.
    pub(crate) fn check_rack_readers(&mut self) {
        for number in 0..self.clients.len() {
            let Client::RackReader(reader) = &self.clients[number] else {
                continue;
            };
            let mut next = reader.next;
            // A transaction may hang after an unclean election.
            next.isolation = Isolation::ReadUncommitted;
            if let Some(deleted) = self.expire_at_follower(next.neighbour, next.key) {
                next.offset = deleted;
            }
            *self.rack_reader(number) = RackReader::new(next);
        }
        self.settle(
            "every reader gets to the end in its rack",
            Self::all_wait_in_their_racks,
        );
    }

    /// Deletes all records but the last at a follower, as its retention may do before that of the leader. Returns the last offset
    /// that it has deleted.
    fn expire_at_follower(&mut self, node: usize, key: Key) -> Option<Offset> {
        let replica = self.replica(node, key)?;
        let deleted = Offset::new(replica.high_watermark().get().checked_sub(2)?);
        if replica.leads_in().is_some()
            || self.oracle.is_compacted(key)
            || deleted < replica.log_start()
        {
            return None;
        }
        let start = deleted.get() + 1;
        self.note(format_args!(
            "at {node}, {} expires up to {start}",
            Name(key)
        ));
        self.oracle.on_trimmed(key, start);
        self.touched.push((node, key));
        replica.log().trim_prefix(Offset::new(start)).ok()?;
        Some(deleted)
    }

    fn all_wait_in_their_racks(&mut self) -> bool {
        let image = self.image();
        self.clients.iter().all(|client| {
            let Client::RackReader(reader) = client else {
                return true;
            };
            let RackRead { neighbour, key, .. } = reader.next;
            partition_in(&image, key).is_none_or(|partition| {
                let has_replica = partition.replicas.contains(&node_id(neighbour));
                match has_replica && !self.oracle.is_compacted(key) {
                    true => reader.waits_at == Some(neighbour),
                    false => reader.waits_at.is_some(),
                }
            })
        })
    }
}
