//! A coordinator whose log accepts and commits everything at once.

use highwater_cluster::cluster_time::ClusterClock;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{LeaderEpoch, ProducerEpoch, ProducerId, Timestamp};
use highwater_protocol::transaction_record::{
    Transaction, TransactionRecord, TransactionResult, TransactionState, TransactionVersion,
};

use super::requests::{add, end, initialize, topic_created};
use super::{ABORT, COMMIT, DAY, TWO, code};
use crate::shard::{At, Decision, Machine, Ticket};
use crate::transactions::{
    Identity, Markers, MarkersWritten, ProducerRequest, Reply, Request, Settings, Transactions,
};

pub(super) fn about(id: &str, request: ProducerRequest) -> Request {
    Request::Of {
        transactional_id: id.to_owned(),
        request,
    }
}

pub(super) struct Coordinator {
    pub(super) machine: Transactions,
    pub(super) settings: Settings,
    pub(super) cluster: ClusterImage,
    pub(super) cluster_index: u64,
    pub(super) now_ms: u64,
    /// How far the wall clock was set forward.
    pub(super) wall_skew_ms: u64,
    clock: ClusterClock,
    pub(super) epoch: u32,
    pub(super) tickets: u64,
    pub(super) fresh_ids: std::ops::Range<u64>,
    pub(super) replies: Vec<(Ticket, Reply)>,
}

impl Coordinator {
    pub(super) fn new() -> Self {
        let settings = Settings {
            epoch_max: ProducerEpoch::new(3),
            ..Settings::default()
        };
        let mut coordinator = Self {
            machine: Transactions::new(&settings),
            settings,
            cluster: ClusterImage::default(),
            cluster_index: 1,
            now_ms: DAY,
            wall_skew_ms: 0,
            clock: ClusterClock::default(),
            epoch: 5,
            tickets: 0,
            fresh_ids: 100..1_000,
            replies: Vec::new(),
        };
        for number in 0..3 {
            coordinator.create_topic(number, &format!("topic-{number}"));
        }
        coordinator
    }

    /// A coordinator, and a producer that has just started.
    pub(super) fn with_producer() -> (Self, Identity) {
        let mut coordinator = Self::new();
        let producer = coordinator.initialize(None);
        (coordinator, producer)
    }

    /// A coordinator, and a producer whose transaction has partition 0 of topic 0.
    pub(super) fn with_transaction() -> (Self, Identity) {
        let (mut coordinator, producer) = Self::with_producer();
        coordinator.add(producer, TWO, 0).unwrap();
        (coordinator, producer)
    }

    pub(super) fn create_topic(&mut self, number: u8, name: &str) {
        let record = topic_created(number, name, 4);
        self.cluster.apply(&record).unwrap();
    }

    pub(super) fn with_at<T>(&mut self, act: impl FnOnce(&mut Transactions, &At<'_>) -> T) -> T {
        let now = Moment::from_millis(self.now_ms);
        let wall = Timestamp::from_millis((self.now_ms + self.wall_skew_ms) as i64);
        let at = At {
            now,
            wall,
            expiry: self.clock.alone_at(now, wall),
            cluster: &self.cluster,
            cluster_index: self.cluster_index,
            epoch: LeaderEpoch::new(self.epoch),
            fresh_id: self.fresh_ids.clone().next().map(ProducerId::new),
        };
        act(&mut self.machine, &at)
    }

    pub(super) fn carry_out(&mut self, decision: Decision<Transactions>) {
        if decision.took_fresh_id {
            self.fresh_ids.next();
        }
        for record in decision.records {
            self.machine.apply(record);
        }
        self.replies.extend(decision.replies);
    }

    pub(super) fn ask(&mut self, request: Request) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let decision = self.with_at(|machine, at| machine.decide(ticket, request, at));
        self.carry_out(decision);
        ticket
    }

    pub(super) fn reply_to(&mut self, ticket: Ticket) -> Option<Reply> {
        let at = self
            .replies
            .iter()
            .position(|(answered, _)| *answered == ticket)?;
        Some(self.replies.remove(at).1)
    }

    pub(super) fn send(&mut self, id: &str, request: ProducerRequest) -> Ticket {
        self.ask(about(id, request))
    }

    /// The response, `None` if the request is held.
    pub(super) fn request(&mut self, request: ProducerRequest) -> Option<Reply> {
        let ticket = self.send("t", request);
        self.reply_to(ticket)
    }

    pub(super) fn initialize(&mut self, present: Option<Identity>) -> Identity {
        match self.request(initialize(60_000, present)) {
            Some(Reply::Identity(identity)) => identity,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn add(
        &mut self,
        identity: Identity,
        version: TransactionVersion,
        number: u8,
    ) -> Result<(), ErrorCode> {
        match self.request(add(identity, version, number, 0)) {
            Some(Reply::Done) => Ok(()),
            other => Err(code(other)),
        }
    }

    pub(super) fn end(
        &mut self,
        identity: Identity,
        version: TransactionVersion,
        result: TransactionResult,
    ) -> Result<Identity, ErrorCode> {
        match self.request(end(identity, version, result)) {
            Some(Reply::Identity(next)) => Ok(next),
            other => Err(code(other)),
        }
    }

    pub(super) fn commit(&mut self, identity: Identity) -> Result<Identity, ErrorCode> {
        self.end(identity, TWO, COMMIT)
    }

    pub(super) fn abort(&mut self, identity: Identity) -> Result<Identity, ErrorCode> {
        self.end(identity, TWO, ABORT)
    }

    pub(super) fn tick(&mut self, after_ms: u64) {
        self.now_ms += after_ms;
        let decision = self.with_at(Transactions::tick);
        self.carry_out(decision);
    }

    pub(super) fn markers(&mut self, again: bool) -> Vec<Markers> {
        let ticket = self.ask(Request::Markers { again });
        match self.reply_to(ticket) {
            Some(Reply::Markers(markers)) => markers,
            None => Vec::new(),
            other => panic!("{other:?}"),
        }
    }

    /// Writes all markers that are due.
    pub(super) fn write_markers(&mut self) {
        let written = self
            .markers(true)
            .into_iter()
            .map(|markers| MarkersWritten {
                transactional_id: markers.transactional_id,
                number: markers.number,
                partitions: markers.partitions,
            });
        let written = written.collect();
        self.ask(Request::MarkersWritten(written));
    }

    pub(super) fn stored(&self) -> &Transaction {
        self.machine.state("t").unwrap()
    }

    /// Applies a record that no decision has made.
    pub(super) fn store(&mut self, id: &str, transaction: Option<Transaction>) {
        self.machine.apply(TransactionRecord {
            transactional_id: id.to_owned(),
            transaction,
        });
    }

    pub(super) fn state(&self) -> TransactionState {
        self.stored().state
    }

    /// Another broker takes over, with the same records.
    pub(super) fn fail_over(&mut self) {
        let old = std::mem::replace(&mut self.machine, Transactions::new(&self.settings));
        self.epoch += 1;
        for (id, entry) in old.map {
            self.store(&id, Some(entry.transaction));
        }
        self.with_at(Transactions::loaded);
    }
}
