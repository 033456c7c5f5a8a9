//! The coordinator's rules as brokers have them, with a log in memory.

use std::collections::BTreeMap;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_coordinator::shard::{At, Decision, Machine, ShardRecord, Ticket};
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::ids::{LeaderEpoch, ProducerId, Timestamp, TopicId, TopicName};
use highwater_protocol::metadata_record::MetadataRecord;

/// The creation of a topic with one replica.
pub fn topic_created(id: TopicId, name: &str, partitions: u32) -> MetadataRecord {
    MetadataRecord::TopicCreated {
        id,
        name: TopicName::new(name).unwrap(),
        partitions,
        replicas: 1,
        isr_min: 1,
        configs: Vec::new(),
    }
}

/// A shard of groups or transactions.
pub struct Shard<M: Machine> {
    machine: M,
    log: Vec<(bytes::Bytes, Option<bytes::Bytes>)>,
    responses: BTreeMap<Ticket, M::Reply>,
    cluster: ClusterImage,
    cluster_index: u64,
    epoch: u32,
    tickets: u64,
    /// The next producer id.
    fresh_id: u64,
}

impl<M: Machine<Settings: Default>> Default for Shard<M> {
    fn default() -> Self {
        Self {
            machine: M::new(&M::Settings::default()),
            log: Vec::new(),
            responses: BTreeMap::new(),
            cluster: ClusterImage::default(),
            cluster_index: 0,
            epoch: 1,
            tickets: 0,
            fresh_id: 500_000,
        }
    }
}

impl<M: Machine<Settings: Default>> Shard<M> {
    /// Changes the topics that the coordinator knows.
    pub fn change(&mut self, record: &MetadataRecord) {
        self.cluster.apply(record).unwrap();
        self.cluster_index += 1;
    }

    fn on_machine<T>(&mut self, now_ms: u64, run: impl FnOnce(&mut M, &At<'_>) -> T) -> T {
        let now = Moment::from_millis(now_ms);
        let wall = Timestamp::from_millis(1_700_000_000_000 + now_ms as i64);
        let at = At {
            now,
            wall,
            expiry: ExpiryTime::exact(wall),
            cluster: &self.cluster,
            cluster_index: self.cluster_index,
            epoch: LeaderEpoch::new(self.epoch),
            fresh_id: Some(ProducerId::new(self.fresh_id)),
        };
        run(&mut self.machine, &at)
    }

    /// Carries out a request. Its response may come later.
    pub fn ask(&mut self, request: M::Request, now_ms: u64) -> Ticket {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let decision = self.on_machine(now_ms, |machine, at| machine.decide(ticket, request, at));
        self.write(decision);
        ticket
    }

    /// Does what is due.
    pub fn tick(&mut self, now_ms: u64) {
        let decision = self.on_machine(now_ms, M::tick);
        self.write(decision);
    }

    fn write(&mut self, decision: Decision<M>) {
        self.fresh_id += u64::from(decision.took_fresh_id);
        for record in decision.records {
            self.log.push((record.key(), record.value()));
            self.machine.apply(record);
        }
        self.responses.extend(decision.replies);
    }

    /// The response to a request, once.
    pub fn respond(&mut self, ticket: Ticket) -> Option<M::Reply> {
        self.responses.remove(&ticket)
    }

    /// Another coordinator reads the log. Nobody gets a response from the old one.
    pub fn fail_over(&mut self, now_ms: u64) {
        self.epoch += 1;
        self.responses.clear();
        self.machine = M::new(&M::Settings::default());
        for (key, value) in &self.log {
            let record = ShardRecord::decode(key, value.as_ref()).unwrap();
            self.machine.apply(record);
        }
        self.on_machine(now_ms, M::loaded);
    }

    pub const fn epoch(&self) -> u32 {
        self.epoch
    }
}
