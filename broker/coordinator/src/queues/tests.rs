//! A leader and its coordinator, without a log of records or a network.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_cluster::moment::Moment;
use highwater_protocol::expiry_time::ExpiryTime;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName};
use highwater_protocol::messages::*;
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::queue_record::{OffsetsRecord, QueueRecord};

use super::*;
use crate::shard::At;

mod clocks;
mod coordinator;
mod handled;
mod history;
mod holds;
mod leases;
mod members;
mod model;
mod suspects;

const AT: TopicPartition = TopicPartition {
    topic_id: TopicId::from_bytes([1; 16]),
    partition: PartitionId::ZERO,
};
const PARTITIONS: u32 = 600;

struct Coordinator {
    queues: Queues,
    /// Its log, compacted.
    log: BTreeMap<Bytes, Bytes>,
    budget: usize,
    cluster: ClusterImage,
    epoch: u32,
    time: Time,
}

impl Coordinator {
    /// With the queue `q`, whose settings are `key=value`, separated by spaces.
    fn new(settings: &str) -> Self {
        let mut cluster = ClusterImage::default();
        let (id, name) = (AT.topic_id, TopicName::new("t").unwrap());
        cluster
            .apply(&MetadataRecord::TopicCreated {
                id,
                name,
                partitions: PARTITIONS,
                replicas: 1,
                isr_min: 1,
                configs: Vec::new(),
            })
            .unwrap();
        let time = Time {
            now: Moment::from_millis(1000),
            expiry: ExpiryTime::exact(Timestamp::from_millis(1 << 40)),
        };
        let mut this = Self {
            queues: Queues::new(1 << 30),
            log: BTreeMap::new(),
            budget: 1 << 30,
            cluster,
            epoch: 0,
            time,
        };
        this.alter(change(QueueAction::Create, settings)).unwrap();
        this
    }

    fn with<T>(&mut self, decide: impl FnOnce(&mut Queues, &At<'_>) -> T) -> T {
        let (Time { now, expiry }, epoch) = (self.time, LeaderEpoch::new(self.epoch));
        decide(
            &mut self.queues,
            &At {
                now,
                wall: expiry.stamp(),
                expiry,
                cluster: &self.cluster,
                cluster_index: 0,
                epoch,
                fresh_id: None,
            },
        )
    }

    fn append(&mut self, records: Vec<QueueRecord>) {
        for record in records {
            let stored = OffsetsRecord::Queue(record.clone());
            match stored.value() {
                Some(value) => self.log.insert(stored.key(), value),
                None => self.log.remove(&stored.key()),
            };
            self.queues.apply(record);
        }
    }

    fn ask(&mut self, request: QueueRequest) -> Result<QueueReply, ErrorCode> {
        let (records, reply) = self
            .with(|queues, at| queues.decide(request, false, at))
            .map_err(|error| error.code)?;
        self.append(records);
        Ok(reply)
    }

    fn alter(&mut self, request: AlterQueueRequest) -> Result<(), ErrorCode> {
        self.ask(QueueRequest::Alter(request)).map(drop)
    }

    fn pass(&mut self, millis: u64) {
        let wall = Timestamp::from_millis(self.time.expiry.stamp().millis() + millis as i64);
        self.time = Time {
            now: self.time.now.plus_millis(millis),
            expiry: ExpiryTime::exact(wall),
        };
        let records = self.with(Queues::tick);
        self.append(records);
    }

    /// Another coordinator loads the log, with pages before their partitions and queues.
    fn fail_over(&mut self) {
        (self.queues, self.epoch) = (Queues::new(self.budget), self.epoch + 1);
        for (key, value) in self.log.iter().rev() {
            let Ok(OffsetsRecord::Queue(record)) = OffsetsRecord::decode(key, Some(value)) else {
                panic!("{key:?} is unreadable")
            };
            self.queues.apply(record);
        }
        self.queues.begin_sessions(self.time.now);
    }

    /// The queue with its pages and its handled letters.
    fn described(&mut self) -> DescribeQueueResponse {
        let request = DescribeQueueRequest {
            queue: "q".to_owned(),
            pages_of: vec![AT],
            with_handled: true,
        };
        let Ok(QueueReply::Describe(queue)) = self.ask(QueueRequest::Describe(request)) else {
            panic!("refused")
        };
        queue
    }

    fn load_in(&mut self, leader_epoch: u32, log_end: u64) -> Result<QueuePartition, ErrorCode> {
        let request = LoadQueueRequest {
            queue: "q".to_owned(),
            at: AT,
            leader_epoch: LeaderEpoch::new(leader_epoch),
            earliest: Offset::ZERO,
            latest: Offset::ZERO,
            by_time: None,
        };
        let QueueReply::Load(loaded) = self.ask(QueueRequest::Load(request))? else {
            panic!("another reply")
        };
        let settings = Arc::new(loaded.definition.parse().unwrap());
        Ok(QueuePartition::load(&loaded, settings, Offset::new(log_end), self.time).unwrap())
    }

    fn load(&mut self) -> QueuePartition {
        self.load_in(1, Offset::MAX.get()).unwrap()
    }

    fn receive(&mut self, write: QueueWrite) -> Result<QueueReply, ErrorCode> {
        self.ask(QueueRequest::Store("q".to_owned(), write))
    }

    fn confirm(&mut self, leader: &mut QueuePartition, write: QueueWrite) -> Result<(), ErrorCode> {
        let QueueReply::Store((definition, room)) = self.receive(write)? else {
            panic!("another reply")
        };
        leader.on_stored(Arc::new(definition.parse().unwrap()), room, self.time.now);
        Ok(())
    }

    fn store(&mut self, leader: &mut QueuePartition) -> Result<(), ErrorCode> {
        let write = leader.write(AT, Vec::new(), false, self.time);
        self.confirm(leader, write)
    }

    /// Shows a leader records without keys, up to an offset.
    fn admit(&self, leader: &mut QueuePartition, end: u64) {
        let records = (0..end).map(|offset| Seen {
            offset: Offset::new(offset),
            key: None,
            not_before: self.time.now,
            flaw: None,
        });
        leader.admit(records, Offset::new(end), self.time.now);
    }

    /// The offsets and attempts of new leases.
    fn lease(&self, leader: &mut QueuePartition, worker: u32, wanted: u32) -> Vec<(u64, u16)> {
        leader.on_tick(Offset::ZERO, self.time.now);
        let mut grant = Grant {
            wanted,
            ..Grant::default()
        };
        if let Some(first) = leader.first_ready(Offset::ZERO) {
            leader.lease(
                holder(worker),
                (first..=Offset::MAX, LeaderEpoch::ZERO),
                &mut grant,
                self.time.now,
            );
        }
        let leases = grant.leases.iter();
        leases
            .flat_map(|run| (run.first.get()..=run.last.get()).map(|offset| (offset, run.attempt)))
            .collect()
    }
}

fn change(action: QueueAction, settings: &str) -> AlterQueueRequest {
    let settings = settings.split(' ').filter_map(|one| one.split_once('='));
    AlterQueueRequest {
        settings: settings
            .map(|(key, value)| ConfigChange {
                key: key.to_owned(),
                value: Some(value.to_owned()),
            })
            .collect(),
        add_topics: vec![TopicName::new("t").unwrap()],
        ..AlterQueueRequest::new("q", action)
    }
}

fn holder(worker: u32) -> Holder {
    Holder(NonZeroU32::MIN.saturating_add(worker))
}

fn settlement(verdict: Verdict, (first, last): (u64, u64), attempt: u16) -> Settlement {
    let lease = LeasedRange {
        first: Offset::new(first),
        last: Offset::new(last),
        attempt,
        epoch: LeaderEpoch::ZERO,
    };
    Settlement {
        lease,
        verdict,
        after_ms: None,
        reason: None,
    }
}
