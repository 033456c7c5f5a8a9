//! The leader's handling of requests of producers and readers.

use std::sync::Arc;

use bytes::Bytes;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{Acks, FetchPartition, FetchRequest, FetchTopic, Isolation};
use highwater_protocol::record_batch::BatchHeader;
use highwater_replica::key::Key;
use highwater_replica::partition::{Acknowledgement, Appended, Partition};

use crate::cluster::Cluster;
use crate::message::{Message, Name, Sender};
use crate::node::Waiting;

impl Cluster {
    pub(crate) fn on_produce(
        &mut self,
        node: usize,
        from: Sender,
        key: Key,
        acks: Acks,
        batch: &Bytes,
    ) {
        let now = self.wall(node);
        let known = self.oracle.verdict(node, key, batch);
        let process = self.nodes[node].running();
        let leaders = process.replicas.fetches(&self.plan, node).leaders;
        let leader = leaders.find(key, None).map_err(|rejection| rejection.code);
        let appended = leader.and_then(|leader| match leader.append_as_leader(batch, acks, now) {
            Ok(appended) => Ok((leader, appended)),
            Err(error) => {
                self.note(format_args!("{node} {}: {error}", Name(key)));
                Err(error.code())
            }
        });
        self.touched.push((node, key));
        match appended {
            Err(code) => {
                self.oracle.on_verdict(key, batch, known, Err(code));
                self.respond(node, from, Message::Produced(Err(code)));
            }
            Ok((partition, appended)) => {
                self.oracle.on_verdict(key, batch, known, Ok(appended));
                self.note_arrival(key, &appended, now);
                self.await_ack(node, from, partition, appended, batch, acks);
            }
        }
    }

    /// Lets a producer wait until the batch that was appended is acknowledged.
    pub(crate) fn await_ack(
        &mut self,
        node: usize,
        (client, _, call): Sender,
        partition: Arc<Partition>,
        appended: Appended,
        batch: &[u8],
        acks: Acks,
    ) {
        let process = self.nodes[node].running_mut();
        let records = BatchHeader::parse(batch).map_or(0, |header| header.record_count);
        let waiting = process
            .replication
            .waiting
            .entry(partition.key())
            .or_default();
        waiting.push(Waiting {
            partition,
            client,
            call,
            epoch: appended.epoch,
            when: appended.ack,
            base_offset: appended.base_offset,
            records: records.into(),
            acks,
        });
        self.use_disk(node);
    }

    /// Responds to the producers whose records are acknowledged, or never will be.
    pub(crate) fn acknowledge(&mut self, node: usize, key: Key) {
        let has_lease = self.has_lease(node);
        let Some(process) = &mut self.nodes[node].process else {
            return;
        };
        let mut responses = Vec::new();
        let mut left = Vec::new();
        for waiting in process.replication.waiting.remove(&key).unwrap_or_default() {
            let partition = &waiting.partition;
            let response = match partition.acknowledgement(waiting.epoch, waiting.when) {
                Acknowledgement::NotLeader => Err(ErrorCode::NotLeader),
                Acknowledgement::Waiting => {
                    left.push(waiting);
                    continue;
                }
                Acknowledgement::NotEnoughReplicas => Err(ErrorCode::NotEnoughReplicasAfterAppend),
                // The lease is checked last.
                Acknowledgement::Done if !has_lease => Err(ErrorCode::NotLeader),
                Acknowledgement::Done => Ok(waiting.base_offset),
            };
            responses.push((waiting, response));
        }
        if !left.is_empty() {
            process.replication.waiting.insert(key, left);
        }
        for (waiting, response) in responses {
            if response.is_ok() && waiting.acks == Acks::All {
                let high_watermark = waiting.partition.high_watermark();
                self.oracle.on_ack(key, &waiting, high_watermark);
                self.oracle.acknowledged_at.insert(key, self.now);
            }
            // Brokers produce dead letters.
            let life = self.nodes.get(waiting.client).map_or(0, |node| node.life);
            let client = (waiting.client, life, waiting.call);
            self.respond(node, client, Message::Produced(response));
        }
    }

    pub(crate) fn on_read(
        &mut self,
        node: usize,
        from: Sender,
        key: Key,
        offset: Offset,
        isolation: Isolation,
    ) {
        let response = self.serve_read(node, from.0, key, offset, isolation);
        self.respond(node, from, Message::Records(response));
    }

    /// The records for a reader, and the log start.
    pub(crate) fn serve_read(
        &mut self,
        node: usize,
        reader: usize,
        key: Key,
        mut offset: Offset,
        isolation: Isolation,
    ) -> Result<(Bytes, Offset), ErrorCode> {
        let tiered = self.plan.tiering.and_then(|_| self.replica(node, key));
        if let Some(replica) = &tiered {
            // Sets the clock of the cache.
            self.tiering(node);
            offset = offset.max(replica.log_start());
        }
        let now = self.moment(node);
        let bytes_max = 200 + self.dice.below(2000) as u32;
        let request = read_request(key, offset, isolation, bytes_max);
        let process = self.nodes[node].running();
        let mut fetches = process.replicas.fetches(&self.plan, node);
        fetches.reader = reader as u64;
        let response = fetches.begin(request, now).map(|mut fetch| {
            fetch.bring_in();
            fetch.finish(fetches.sessions).topics
        });
        let results = response.map(|topics| topics.into_iter().flat_map(|topic| topic.partitions));
        let is_committed = isolation == Isolation::ReadCommitted;
        let response = match results.map(|mut results| results.next()) {
            Ok(Some(result)) if result.error == ErrorCode::None => {
                if is_committed {
                    let (records, aborted) = (&result.records, &result.aborted);
                    self.oracle.on_shown_as_committed(key, records, aborted);
                }
                Ok((Bytes::copy_from_slice(&result.records), result.log_start))
            }
            Ok(result) => Err(result.map_or(ErrorCode::Internal, |result| result.error)),
            Err(error) => Err(error.code),
        };
        // Check the lease after the read and before the response.
        let response = if self.has_lease(node) {
            response
        } else {
            Err(ErrorCode::NotLeader)
        };
        if let Ok((records, _)) = &response {
            self.oracle.on_shown(key, records);
        }
        if let Some(replica) = &tiered {
            let records = response
                .as_ref()
                .map(|(records, _)| records)
                .map_err(|code| *code);
            self.oracle.on_tier_read(replica, offset, records);
            self.run_tasks(node);
        }
        response
    }
}

pub(crate) fn read_request(
    (topic_id, partition): Key,
    offset: Offset,
    isolation: Isolation,
    bytes_max: u32,
) -> FetchRequest {
    FetchRequest {
        replica: None,
        wait_ms_max: 0,
        bytes_min: 1,
        bytes_max,
        isolation,
        topics: vec![FetchTopic {
            topic_id,
            partitions: vec![FetchPartition {
                partition,
                leader_epoch: None,
                offset,
                last_epoch: None,
                durable_end: None,
                log_start: None,
                bytes_max,
                clean_end: None,
            }],
        }],
        ..FetchRequest::default()
    }
}
