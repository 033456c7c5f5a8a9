//! One fetch for many partitions, and matching its response to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_cluster::replication::follower::Ask;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{
    FetchPartition, FetchPartitionResult, FetchReplica, FetchRequest, FetchResponse, FetchSession,
    FetchTopic, Isolation,
};

use super::{Received, Situation};
use crate::by_topic;
use crate::following::Standing;
use crate::key::Key;
use crate::partition::Partition;

/// Most partitions per request; the others are in the next one.
pub(super) const PARTITIONS_MAX: usize = 20_000;

/// Most bytes per partition in one response, so that the other partitions get their share.
pub(super) const PARTITION_BYTES_MAX: u32 = 4 << 20;

/// The request for one partition.
#[derive(Debug, Clone)]
pub(super) struct PartitionRequest {
    pub(super) partition: Arc<Partition>,
    pub(super) ask: Ask,
    pub(super) standing: Standing,
}

/// A fetch request under construction.
#[derive(Debug)]
pub(super) struct Draft {
    request: FetchRequest,
    requested: Vec<PartitionRequest>,
    /// The requested partitions that consumers read from this broker.
    with_readers: Vec<Key>,
    /// The partitions that leave the session.
    forgotten: BTreeSet<Key>,
}

impl Draft {
    /// An empty fetch of this broker. Without disk space for records, it wants none and the leader does not wait.
    pub(super) fn new(now: &Situation) -> Self {
        Self {
            request: FetchRequest {
                replica: Some(FetchReplica {
                    node_id: now.node,
                    broker_epoch: now.broker_epoch,
                    session: None,
                }),
                wait_ms_max: now.bytes_max.map_or(0, |_| now.wait_ms_max),
                bytes_min: 1,
                bytes_max: now.bytes_max.unwrap_or_default(),
                isolation: Isolation::ReadUncommitted,
                topics: Vec::new(),
                ..FetchRequest::default()
            },
            requested: Vec::new(),
            with_readers: Vec::new(),
            forgotten: BTreeSet::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.requested.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requested.is_empty()
    }

    /// Limits the time for which the leader waits for records.
    pub(super) fn wait_at_most(&mut self, millis: u32) {
        self.request.wait_ms_max = self.request.wait_ms_max.min(millis);
    }

    /// Adds a partition. Consecutive partitions of one topic share an entry.
    pub(super) fn push(
        &mut self,
        requested: PartitionRequest,
        durable_end: Offset,
        bytes_max: u32,
    ) {
        let (topic_id, partition) = requested.partition.key();
        let position = requested.ask.position;
        let entry = FetchPartition {
            partition,
            leader_epoch: Some(requested.ask.epoch),
            offset: position.log_end,
            last_epoch: position.last_epoch,
            durable_end: Some(durable_end.min(position.log_end)),
            log_start: Some(position.log_start),
            bytes_max,
            clean_end: requested.partition.clean_end(),
        };
        match self.request.topics.last_mut() {
            Some(topic) if topic.topic_id == topic_id => topic.partitions.push(entry),
            _ => self.request.topics.push(FetchTopic {
                topic_id,
                partitions: vec![entry],
            }),
        }
        if requested.partition.has_readers() {
            self.with_readers.push((topic_id, partition));
        }
        self.requested.push(requested);
    }

    /// Makes this a fetch of the given session, which the `forgotten` partitions leave.
    pub(super) fn name(&mut self, session: FetchSession, forgotten: BTreeSet<Key>) {
        self.forgotten = forgotten;
        if let Some(replica) = &mut self.request.replica {
            replica.session = Some(session);
        }
    }

    /// Takes the requested partitions, by key.
    pub(super) fn take_requested(&mut self) -> BTreeMap<Key, PartitionRequest> {
        let requested = std::mem::take(&mut self.requested).into_iter();
        requested
            .map(|requested| (requested.partition.key(), requested))
            .collect()
    }

    pub(super) fn into_parts(self) -> (FetchRequest, Vec<PartitionRequest>) {
        let mut request = self.request;
        request.with_readers = by_topic::partitions(self.with_readers);
        request.forgotten = by_topic::partitions(self.forgotten);
        (request, self.requested)
    }
}

/// Matches the results of a response to the requested partitions. `None`: the response does not fit the request.
pub(super) fn paired(
    requested: Vec<PartitionRequest>,
    response: FetchResponse,
) -> Option<Vec<Received>> {
    let results = response.topics.into_iter().flat_map(|topic| {
        let topic_id = topic.topic_id;
        let results = topic.partitions.into_iter();
        results.map(move |result| ((topic_id, result.partition), result))
    });
    let results: Vec<(Key, FetchPartitionResult)> = results.collect();
    let fits = results.len() == requested.len()
        && results
            .iter()
            .zip(&requested)
            .all(|((key, _), requested)| *key == requested.partition.key());
    let paired = requested.into_iter().zip(results);
    fits.then(|| {
        paired
            .map(|(requested, (_, result))| Received { requested, result })
            .collect()
    })
}
