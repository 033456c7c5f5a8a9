//! The loads and writes of partition leaders.
//!
//! Only the leader of the last load can write, and its writes apply in their order. With each response, the coordinator grants the
//! leader a share of its free memory, as `room`: the capacity for unfinished records. The leader advances `next` only within that capacity,
//! so a write never has to be refused for its size.

use bytes::Bytes;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{LeaderEpoch, Offset, Timestamp};
use highwater_protocol::messages::{
    LoadQueueRequest, LoadQueueResponse, QueueDefinition, QueueProgress, QueueReport, QueueWrite,
};
use highwater_protocol::queue_record::{
    QueuePageKey, QueuePartitionValue, QueueRecord, QueueTopic, QueueValue,
};
use highwater_protocol::queue_settings::{QueueStart, UNFINISHED_MAX};

use super::{
    Effects, PARTITION_BYTES, PARTITIONS_MAX, Queues, RECORD_BYTES, not_found, too_many_partitions,
};
use crate::queues::mutant::{Mutant, mutate};
use crate::queues::rejection;
use crate::shard::{At, ShardError};

/// A leader that is silent for this time, in ms, has dropped the state.
pub(super) const SILENT_MS: u64 = 5000;

/// Every partition may have so many unfinished records, so that one queue cannot stop the others.
const CAPACITY_MIN: u32 = 32;

impl Queues {
    pub(super) fn load(
        &mut self,
        request: LoadQueueRequest,
        effects: &mut Effects<'_>,
    ) -> Result<LoadQueueResponse, ShardError> {
        let (token, at) = (self.next_token(effects.at), request.at);
        let value = self
            .value(&request.queue)
            .filter(|_| self.exists(&request.queue))
            .ok_or_else(not_found)?;
        let topic = find_topic(value, at, effects.at.cluster)?;
        let partitions = &self.queues[&request.queue].partitions;
        let mut start_time = None;
        let mut state = match partitions.get(&at) {
            Some(state)
                if mutate!(
                    state.leader_epoch > request.leader_epoch,
                    LoadDoesNotFence => false
                ) =>
            {
                return Err(rejection(
                    ErrorCode::NotLeader,
                    "a later leader has loaded the queue",
                ));
            }
            Some(state) => state.clone(),
            None if partitions.len() >= PARTITIONS_MAX => return Err(too_many_partitions()),
            None => {
                self.check_capacity(PARTITION_BYTES)?;
                let start = match value.definition.parse()?.start {
                    _ if topic.topic_id != at.topic_id
                        || at.partition.get() >= topic.partitions =>
                    {
                        Offset::ZERO
                    }
                    QueueStart::Earliest => request.earliest,
                    QueueStart::Latest => request.latest,
                    QueueStart::Ago(age) => request.by_time.unwrap_or_else(|| {
                        start_time = Some(Timestamp::from_millis(
                            effects
                                .at
                                .expiry
                                .due()
                                .millis()
                                .saturating_sub_unsigned(age)
                                .max(0),
                        ));
                        Offset::ZERO
                    }),
                };
                starting_at(start, token)
            }
        };
        let response = LoadQueueResponse {
            definition: value.definition.clone(),
            start_time,
            token,
            generation: state.generation,
            room: self.grant(
                &request.queue,
                at,
                (state.progress.unfinished, None),
                effects.at,
            ),
            progress: state.progress.clone(),
            pages: self.pages_of(state.generation).collect(),
        };
        if start_time.is_none() {
            (state.token, state.leader_epoch, state.serial) = (token, request.leader_epoch, 0);
            state.progress.is_idle = false;
            effects.write(QueueRecord::Partition(request.queue, at, Some(state)));
        }
        Ok(response)
    }

    pub(super) fn store(
        &mut self,
        name: &str,
        write: QueueWrite,
        effects: &mut Effects<'_>,
    ) -> Result<(QueueDefinition, u32), ShardError> {
        let fenced = |message| rejection(ErrorCode::QueueFenced, message);
        let found = self.value(name).zip(
            self.queues
                .get(name)
                .and_then(|queue| queue.partitions.get(&write.at)),
        );
        let (value, state) =
            found.ok_or_else(|| fenced("the queue no longer reads the partition"))?;
        if state.token != write.token {
            mutate!(
                return Err(fenced("the queue was reset or loaded again")),
                LoadDoesNotFence => ()
            );
        } else if state.serial < write.base {
            return Err(fenced("the coordinator has lost an earlier write"));
        } else if state.serial >= write.serial {
            return Err(rejection(
                ErrorCode::Busy,
                "a later write has overtaken this one",
            ));
        }
        let definition = value.definition.clone();
        let unfinished = write
            .progress
            .as_ref()
            .unwrap_or(&state.progress)
            .unfinished;
        if let Some(progress) = write.progress {
            let stored = self.pages.get(&state.generation);
            for page in write.pages {
                let runs = Some(&page.runs).filter(|runs| !runs.is_empty());
                if runs != stored.and_then(|pages| pages.get(&page.number)) {
                    let key = QueuePageKey {
                        generation: state.generation,
                        number: page.number,
                    };
                    // A slice would keep the receive buffer.
                    effects.write(QueueRecord::Page(
                        key,
                        runs.map(|runs| Bytes::copy_from_slice(runs)),
                    ));
                }
            }
            let state = QueuePartitionValue {
                serial: write.serial,
                progress,
                ..*state
            };
            effects.write(QueueRecord::Partition(
                name.to_owned(),
                write.at,
                Some(state),
            ));
        }
        Ok((
            definition,
            self.grant(
                name,
                write.at,
                (unfinished, Some((write.token, write.report))),
                effects.at,
            ),
        ))
    }

    /// Notes that a leader was heard, and returns the most unfinished records that it may have. Records get three quarters of
    /// the budget, so that queues can still be created.
    fn grant(
        &mut self,
        name: &str,
        partition: TopicPartition,
        (unfinished, report): (u32, Option<(u64, QueueReport)>),
        at: &At<'_>,
    ) -> u32 {
        let Some(queue) = self.queues.get_mut(name) else {
            return CAPACITY_MIN;
        };
        self.loaded += usize::from(queue.leaders.insert(partition, (at.now, report)).is_none());
        let stored = queue
            .partitions
            .get(&partition)
            .map_or(0, |state| state.progress.unfinished);
        let free = (self.bytes_max / 4 * 3).saturating_sub(self.bytes);
        let share = free / (2 * RECORD_BYTES) / self.loaded.max(1);
        // The budget does not include this write yet.
        let room = (share.min(UNFINISHED_MAX as usize) as u32).saturating_add(stored);
        room.max(unfinished).clamp(CAPACITY_MIN, UNFINISHED_MAX)
    }
}

/// The queue's entry for the topic of a partition.
pub(super) fn find_topic<'a>(
    queue: &'a QueueValue,
    at: TopicPartition,
    cluster: &ClusterImage,
) -> Result<&'a QueueTopic, ShardError> {
    let topic = cluster
        .topic_by_id(at.topic_id)
        .filter(|topic| topic.partition(at.partition).is_some());
    topic.and_then(|one| queue.topic(&one.name)).ok_or_else(|| {
        let message = format!(
            "the queue does not read partition {} of topic {}",
            at.partition, at.topic_id
        );
        rejection(ErrorCode::UnknownTopicOrPartition, message)
    })
}

pub(super) const fn starting_at(next: Offset, generation: u64) -> QueuePartitionValue {
    QueuePartitionValue {
        generation,
        token: generation,
        leader_epoch: LeaderEpoch::ZERO,
        serial: 0,
        progress: QueueProgress {
            next,
            epochs: Vec::new(),
            unfinished: 0,
            dead_total: 0,
            expired_total: 0,
            is_idle: true,
        },
    }
}
