//! What operators see of queues.

use std::collections::BTreeSet;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{Offset, PartitionId};
use highwater_protocol::messages::{
    DescribeQueueRequest, DescribeQueueResponse, ListedQueue, QueueKind, QueuePartitionDescription,
    QueueReport,
};
use highwater_protocol::queue_record::QueuePartitionValue;
use highwater_protocol::queue_settings::UNFINISHED_MAX;

use super::{Queues, is_remnant, not_found, state};
use crate::queues::entries::{Entries, State};
use crate::queues::{Time, page, rejection};
use crate::shard::{At, ShardError};

/// Most bytes of pages in a response, which those of one partition never exceed.
const PAGES_BYTES_MAX: usize = 8 << 20;

impl Queues {
    /// The queues, by name.
    #[must_use]
    pub fn list(&self, with_reserved: bool) -> Vec<ListedQueue> {
        let listed = self.queues.iter().filter_map(|(name, queue)| {
            let value = queue.value.as_ref().filter(|it| !is_remnant(it))?;
            let kind = value.definition.kind;
            Some(ListedQueue {
                queue: name.clone(),
                kind,
                members: queue.members.len() as u32,
            })
        });
        listed
            .filter(|one| with_reserved || one.kind != QueueKind::Reserved)
            .collect()
    }

    /// Describes a queue, which may be only reserved.
    ///
    /// # Errors
    /// `GroupNotFound`; `InvalidRequest` if the pages are too large for one response.
    pub fn describe(
        &self,
        request: &DescribeQueueRequest,
        at: &At<'_>,
    ) -> Result<DescribeQueueResponse, ShardError> {
        let value = self.value(&request.queue).filter(|it| !is_remnant(it));
        let value = value.ok_or_else(not_found)?;
        let queue = &self.queues[&request.queue];
        let time = Time {
            now: at.now,
            expiry: at.expiry,
        };
        let wanted: BTreeSet<_> = request.pages_of.iter().collect();
        let (mut partitions, mut bytes) = (Vec::new(), 0);
        for (partition, state) in queue
            .partitions
            .iter()
            .filter(|(one, _)| !at.cluster.was_deleted(one.topic_id))
        {
            let reported = queue
                .leaders
                .get(partition)
                .and_then(|(_, reported)| reported.clone());
            let report = reported
                .filter(|(token, _)| *token == state.token)
                .map(|(_, report)| report);
            let mut described = self.describe_partition(*partition, state, report, time);
            if wanted.contains(partition) {
                described.pages = self.pages_of(state.generation).collect();
                // Backups and catalogs keep these pages, and older builds restore them.
                for stored in &mut described.pages {
                    stored.runs = page::without_failures(&stored.runs);
                    bytes += 12 + stored.runs.len();
                }
            }
            if bytes > PAGES_BYTES_MAX {
                return Err(rejection(
                    ErrorCode::InvalidRequest,
                    "the pages are too large for one response: name fewer partitions",
                ));
            }
            partitions.push(described);
        }
        // Partitions that came after their topic have a position even before their first load.
        for topic in &value.topics {
            let Some(now) = at.cluster.topic(topic.name.as_str()) else {
                continue;
            };
            let first = if now.id == topic.topic_id {
                topic.partitions
            } else {
                0
            };
            let later = (first..now.partitions.len() as u32).map(|index| TopicPartition {
                topic_id: now.id,
                partition: PartitionId::new(index),
            });
            let later = later.filter(|partition| !queue.partitions.contains_key(partition));
            partitions.extend(later.map(|partition| {
                self.describe_partition(partition, &state::starting_at(Offset::ZERO, 0), None, time)
            }));
        }
        partitions.sort_by_key(|one| one.at);
        Ok(DescribeQueueResponse {
            definition: value.definition.clone(),
            topics: value
                .topics
                .iter()
                .map(|topic| topic.name.clone())
                .collect(),
            members: queue
                .members
                .values()
                .map(|member| member.shown.clone())
                .collect(),
            partitions,
            redriven: value.redriven.clone(),
            handled: request
                .with_handled
                .then(|| queue.handled_letters(at.cluster)),
        })
    }

    /// Without a leader's report, the stored records are counted. Those that wait for their key then count as ready.
    fn describe_partition(
        &self,
        at: TopicPartition,
        state: &QueuePartitionValue,
        reported: Option<QueueReport>,
        time: Time,
    ) -> QueuePartitionDescription {
        let progress = &state.progress;
        let mut first_unfinished = progress.next;
        let mut report = QueueReport {
            is_full: progress.unfinished >= UNFINISHED_MAX,
            ..Entries::default().report()
        };
        for stored in
            self.pages_of(state.generation)
                .take(if reported.is_some() { 1 } else { usize::MAX })
        {
            page::decode(stored.number, &stored.runs, time, |entry, _| {
                first_unfinished = first_unfinished.min(entry.offset);
                match entry.state {
                    _ if entry.offset >= progress.next => {}
                    State::Waiting => report.waiting += 1,
                    State::Dead => report.dead += 1,
                    _ => report.ready += 1,
                }
            });
        }
        QueuePartitionDescription {
            at,
            first_unfinished,
            next: progress.next,
            report: reported.unwrap_or(report),
            dead_total: progress.dead_total,
            expired_total: progress.expired_total,
            pages: Vec::new(),
        }
    }
}
