//! What the host of a shard does, in memory: it appends decisions to a log, applies them, and sends responses when they are
//! committed. The log can be compacted at any place, lose what was not committed, and refuse appends.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_cluster::cluster_time::ClusterClock;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicName};
use highwater_protocol::messages::{
    GroupDescription, GroupState, OffsetFetchGroup, OffsetFetchGroupResult, PartitionsOfTopic,
};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::random::Random;

use crate::groups::*;
use crate::shard::{DECISION_BYTES_MAX, Expired};

type Entry = (Bytes, Option<Bytes>);

pub(super) struct Host {
    pub(super) groups: Groups,
    pub(super) settings: GroupSettings,
    /// Batches of the log.
    log: Vec<Vec<Entry>>,
    /// Batches below the high watermark.
    committed: usize,
    /// Responses that wait for the next commit.
    parked: Vec<(Ticket, GroupReply)>,
    responses: BTreeMap<Ticket, GroupReply>,
    pub(super) cluster: ClusterImage,
    cluster_index: u64,
    pub(super) now: u64,
    /// How far the wall clock was set forward, in ms.
    pub(super) wall_skew: u64,
    clock: ClusterClock,
    next_ticket: u64,
    /// Appends fail.
    pub(super) refuses: bool,
    /// The high watermark stands still.
    pub(super) lags: bool,
    /// Records that were appended, and how many of them the last check has seen.
    pub(super) appended: usize,
    checked: usize,
    /// What the host would have logged.
    pub(super) expired: Vec<Expired>,
    /// Where every log starts.
    pub(super) log_start: u64,
}

pub(super) fn topic(name: &str) -> TopicId {
    let mut id = [0; 16];
    id[..name.len()].copy_from_slice(name.as_bytes());
    TopicId::from_bytes(id)
}

pub(super) fn at(name: &str, partition: u32) -> TopicPartition {
    TopicPartition {
        topic_id: topic(name),
        partition: PartitionId::new(partition),
    }
}

impl Host {
    pub(super) fn new(topics: &[(&str, u32)]) -> Self {
        Self::with(GroupSettings::default(), topics)
    }

    pub(super) fn with(settings: GroupSettings, topics: &[(&str, u32)]) -> Self {
        let mut host = Self {
            groups: Groups::new(&settings),
            settings,
            log: Vec::new(),
            committed: 0,
            parked: Vec::new(),
            responses: BTreeMap::new(),
            cluster: ClusterImage::default(),
            cluster_index: 0,
            now: 1_000_000,
            wall_skew: 0,
            clock: ClusterClock::default(),
            next_ticket: 0,
            refuses: false,
            lags: false,
            appended: 0,
            checked: 0,
            expired: Vec::new(),
            log_start: 0,
        };
        for (name, partitions) in topics {
            host.create_topic(name, *partitions);
        }
        host.on_machine(Machine::loaded);
        host
    }

    pub(super) fn create_topic(&mut self, name: &str, partitions: u32) {
        self.create_topic_as(topic(name), name, partitions);
    }

    pub(super) fn create_topic_as(&mut self, id: TopicId, name: &str, partitions: u32) {
        self.change(&MetadataRecord::TopicCreated {
            id,
            name: TopicName::new(name).unwrap(),
            partitions,
            replicas: 1,
            isr_min: 1,
            configs: Vec::new(),
        });
    }

    pub(super) fn change(&mut self, record: &MetadataRecord) {
        self.cluster.apply(record).unwrap();
        self.cluster_index += 1;
    }

    /// The metadata of a broker that has missed everything.
    pub(super) fn forget_topics(&mut self) {
        self.cluster = ClusterImage::default();
        self.cluster_index += 1;
    }

    fn on_machine<T>(&mut self, run: impl FnOnce(&mut Groups, &At<'_>) -> T) -> T {
        let now = Moment::from_millis(self.now);
        let wall = Timestamp::from_millis(1_700_000_000_000 + (self.now + self.wall_skew) as i64);
        let at = At {
            now,
            wall,
            expiry: self.clock.alone_at(now, wall),
            cluster: &self.cluster,
            cluster_index: self.cluster_index,
            epoch: LeaderEpoch::new(1),
            fresh_id: None,
        };
        run(&mut self.groups, &at)
    }

    /// Sends a request. Its response may come later.
    pub(super) fn ask(&mut self, request: GroupRequest) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        let decision = self.on_machine(|groups, at| groups.decide(ticket, request, at));
        self.append(decision);
        ticket
    }

    /// Sends a request that is answered at once.
    pub(super) fn ask_now(&mut self, request: GroupRequest) -> GroupReply {
        let ticket = self.ask(request);
        self.take_reply(ticket)
            .expect("the request is answered at once")
    }

    pub(super) fn take_reply(&mut self, ticket: Ticket) -> Option<GroupReply> {
        self.responses.remove(&ticket)
    }

    /// The code of the response to a request that is answered at once.
    pub(super) fn code(&mut self, request: GroupRequest) -> ErrorCode {
        code(&self.ask_now(request))
    }

    /// The code of a response that has come.
    pub(super) fn code_of(&mut self, ticket: Ticket) -> ErrorCode {
        code(&self.take_reply(ticket).unwrap())
    }

    pub(super) fn forget(&mut self, ticket: Ticket) {
        self.groups.forget(ticket);
    }

    /// Lets time pass, with a tick every 100 ms.
    pub(super) fn pass(&mut self, millis: u64) {
        let end = self.now + millis;
        while self.now < end {
            self.now = end.min(self.now + 100);
            let decision = self.on_machine(Groups::tick);
            self.append(decision);
            let partitions = self.groups.unused_partitions().into_iter();
            let starts = partitions.map(|at| (at, Offset::new(self.log_start)));
            self.groups.note_log_starts(starts.collect());
        }
    }

    fn append(&mut self, decision: Decision<Groups>) {
        let (records, replies) = (decision.records, decision.replies);
        if self.refuses && !records.is_empty() {
            let tickets: Vec<Ticket> = replies.iter().map(|(ticket, _)| *ticket).collect();
            self.on_machine(|groups, at| groups.refused(&tickets, at));
            let error = ShardError {
                code: ErrorCode::CoordinatorUnavailable,
                message: "the append was refused".to_owned(),
            };
            for ticket in tickets {
                let refused = GroupReply::Refused(error.clone());
                self.responses.insert(ticket, refused);
            }
            return;
        }
        if !records.is_empty() {
            let batch: Vec<Entry> = records
                .iter()
                .map(|record| (record.key(), record.value()))
                .collect();
            let size = |(key, value): &Entry| key.len() + value.as_ref().map_or(0, Bytes::len);
            let bytes: usize = batch.iter().map(size).sum();
            assert!(bytes <= DECISION_BYTES_MAX, "a decision of {bytes} bytes");
            for (record, entry) in records.into_iter().zip(&batch) {
                if let OffsetsRecord::Group(record) = &record {
                    assert!(limits::record_bytes(record) >= size(entry));
                }
                self.groups.apply(record);
            }
            self.appended += batch.len();
            self.log.push(batch);
            self.expired.extend(decision.expired);
        }
        self.parked.extend(replies);
        if !self.lags {
            self.commit();
        }
    }

    /// Moves the high watermark to the end of the log.
    pub(super) fn commit(&mut self) {
        self.committed = self.log.len();
        self.responses.extend(self.parked.drain(..));
    }

    /// Another broker takes over: what was not committed may be lost, and responses that were parked are.
    pub(super) fn fail_over(&mut self, source: &mut Random) {
        let kept = self.committed + source.below(self.log.len() - self.committed + 1);
        self.log.truncate(kept);
        self.parked.clear();
        self.committed = kept;
        self.groups = self.load(source);
        self.checked = usize::MAX;
        self.on_machine(Machine::loaded);
    }

    /// The broker goes on after a pause. Whoever waited for a response has been told to ask again.
    pub(super) fn resume(&mut self, paused_ms: u64) {
        self.now += paused_ms;
        self.commit();
        self.on_machine(Machine::resumed);
    }

    /// A machine that was loaded from a log of which any part may have been compacted.
    fn load(&self, source: &mut Random) -> Groups {
        let entries: Vec<&Entry> = self.log.iter().flatten().collect();
        let mut newest = BTreeMap::new();
        for (place, (key, _)) in entries.iter().enumerate() {
            newest.insert(key, place);
        }
        let thoroughness = source.below(5);
        let mut has_older = BTreeSet::new();
        let mut groups = Groups::new(&self.settings);
        for (place, (key, value)) in entries.iter().enumerate() {
            let is_newest = newest[key] == place;
            // A tombstone goes at last, when nothing older is left of its key.
            let may_go = !is_newest || (value.is_none() && !has_older.contains(key));
            if may_go && source.below(4) < thoroughness {
                continue;
            }
            has_older.insert(key);
            groups.apply(OffsetsRecord::decode(key, value.as_ref()).unwrap());
        }
        groups
    }

    /// Checks what must hold after every step.
    pub(super) fn check(&mut self, source: &mut Random) {
        if std::mem::replace(&mut self.checked, self.appended) == self.appended {
            return;
        }
        let loaded = self.load(source);
        assert_eq!(self.groups.check_loaded(&loaded), Ok(()));
        assert_eq!(self.groups.stored_bytes, loaded.stored_bytes, "G6");
        assert_eq!(self.groups.check(), Ok(()));
        let weights = self
            .groups
            .groups
            .keys()
            .map(|id| crate::long_ids::weight(id));
        assert_eq!(self.groups.weight, weights.sum::<usize>());
    }

    pub(super) fn state(&mut self, group_id: &str) -> GroupState {
        self.describe(group_id).state
    }

    pub(super) fn describe(&mut self, group_id: &str) -> GroupDescription {
        match self.ask_now(GroupRequest::Describe(group_id.to_owned())) {
            GroupReply::Describe(description) => description,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn partitions(&self, topic: &str) -> usize {
        self.cluster.topic(topic).unwrap().partitions.len()
    }

    pub(super) fn member_epoch(&self, group_id: &str, member_id: &str) -> Option<u32> {
        let stored = &self.groups.groups.get(group_id)?.stored;
        Some(stored.members.get(member_id)?.epoch.get())
    }

    /// The offset of a partition in the map of the machine.
    pub(super) fn committed(&self, group_id: &str, at: TopicPartition) -> Option<u64> {
        let stored = &self.groups.groups.get(group_id)?.stored;
        Some(stored.offsets.get(&at)?.offset.get())
    }

    pub(super) fn fetch_all(
        &mut self,
        group_id: &str,
        topics: Vec<PartitionsOfTopic>,
        stable_only: bool,
    ) -> OffsetFetchGroupResult {
        let group = OffsetFetchGroup {
            group_id: group_id.to_owned(),
            topics: Some(topics),
        };
        match self.ask_now(GroupRequest::Fetch { group, stable_only }) {
            GroupReply::Fetch(result) => result,
            other => panic!("{other:?}"),
        }
    }

    /// The committed offset of a partition.
    pub(super) fn fetch(&mut self, group_id: &str, at: TopicPartition) -> Option<u64> {
        let result = self.fetch_all(group_id, hand_over::by_topic([at].into_iter()), false);
        let committed = result.topics[0].partitions[0].committed.as_ref();
        committed.map(|committed| committed.offset.get())
    }
}

/// The code of an error.
pub(super) fn code(reply: &GroupReply) -> ErrorCode {
    match reply {
        GroupReply::Refused(error) => error.code,
        _ => ErrorCode::None,
    }
}

/// The seeds of a test with random histories: the first ones, or those that `HIGHWATER_SEEDS` names, such as `100..200`.
#[expect(clippy::disallowed_methods, reason = "a test may be told what to do")]
pub(super) fn seeds(usual: u64) -> std::ops::Range<u64> {
    let named = std::env::var("HIGHWATER_SEEDS").ok();
    let range = named.as_deref().and_then(|named| named.split_once(".."));
    range.map_or(0..usual, |(first, end)| {
        first.parse().unwrap()..end.parse().unwrap()
    })
}
