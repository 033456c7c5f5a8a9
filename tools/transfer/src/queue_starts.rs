//! Moves existing queues to the log start of a topic that was restored, recovered or mirrored.
//!
//! A queue that outlives its topic reads the next topic of that name from offset 0. If that is a copy which starts later, the queue
//! would take the offsets in between for expired jobs. No job is lost by that, and a copy needs no permissions on queues, so every
//! failure here is only a warning.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_client::{Admin, AdminError, ErrorCode, Offset, PartitionId, TopicDescription};
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::messages::{AlterQueueRequest, QueueAction, QueuePosition};
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::backup::queues::{POSITIONS_AT_ONCE, existing};
use crate::backup::{groups, patiently};
use crate::connect::part_of;
use crate::hidden::may_miss_groups;
use crate::pattern::Pattern;

/// Longest wait for a complete list of queues. The copy does not depend on a coordinator that is offline.
const LIST_WAIT_MAX: Duration = Duration::from_secs(5);

const CONSEQUENCE: &str = "may count the offsets before the log start as expired jobs";

pub(crate) struct QueueStarts<'a> {
    admin: &'a Admin,
    retry_timeout: Duration,
    warn: &'a dyn Fn(&str),
    /// The names of the queues by topic, from the first time that they were needed.
    readers: OnceCell<BTreeMap<String, Vec<String>>>,
}

impl<'a> QueueStarts<'a> {
    pub(crate) fn new(admin: &'a Admin, retry_timeout: Duration, warn: &'a dyn Fn(&str)) -> Self {
        Self {
            admin,
            retry_timeout,
            warn,
            readers: OnceCell::new(),
        }
    }

    /// Moves the queues that are before these log starts. The topic must be locked or reach them already, because a leader that
    /// loads a queue cuts its position to the log end.
    pub(crate) async fn advance(
        &self,
        topic: &TopicDescription,
        starts: impl IntoIterator<Item = (PartitionId, Offset)>,
    ) {
        let (name, topic_id) = (&topic.name, topic.topic_id);
        let starts = starts.into_iter().filter(|(_, next)| *next > Offset::ZERO);
        let positions = Vec::from_iter(starts.map(|(partition, next)| QueuePosition {
            at: TopicPartition {
                topic_id,
                partition,
            },
            next,
            pages: Vec::new(),
        }));
        if positions.is_empty() {
            return;
        }
        let readers = self.readers.get_or_init(|| self.find_readers()).await;
        for queue in readers.get(name).into_iter().flatten() {
            let advance = || self.advance_queue(queue, &positions);
            if let Err(error) = patiently(self.retry_timeout, advance).await {
                (self.warn)(&format!(
                    "queue {queue:?} {CONSEQUENCE}, because its position in topic {name} cannot be set ({error}); \
                     `highwater queue discard` removes their dead letters"
                ));
            }
        }
    }

    async fn advance_queue(&self, name: &str, starts: &[QueuePosition]) -> Result<(), AdminError> {
        for some in starts.chunks(POSITIONS_AT_ONCE) {
            // The dry run waits until the coordinator knows the new topic. Before that, it describes no position there.
            let mut request = AlterQueueRequest::new(name, QueueAction::Change);
            (request.positions, request.validate_only) = (some.to_vec(), true);
            self.admin.alter_queue(request.clone()).await?;
            let queue = existing(self.admin, name).await?;
            let partitions = queue.iter().flat_map(|queue| &queue.partitions);
            let firsts = BTreeMap::from_iter(partitions.map(|one| (one.at, one.first_unfinished)));
            // Without a position, the queue follows its setting `start`, which never leads before the log start.
            let is_behind =
                |to: &QueuePosition| firsts.get(&to.at).is_some_and(|first| *first < to.next);
            request.positions.retain(is_behind);
            if !request.positions.is_empty() {
                request.validate_only = false;
                self.admin.alter_queue(request).await?;
            }
        }
        Ok(())
    }

    async fn find_readers(&self) -> BTreeMap<String, Vec<String>> {
        let missed = |error: AdminError| {
            (self.warn)(&format!(
                "a queue that cannot be looked up {CONSEQUENCE}: {error}"
            ));
        };
        let list = async || {
            let listed = self.admin.list_queues().await?;
            groups::check_loaded(listed.loading).map(|()| listed)
        };
        let wait = part_of(self.retry_timeout, LIST_WAIT_MAX);
        let Ok(all) = "*".parse::<Pattern>();
        // A denial needs no coordinator, and the list reports one that is offline.
        if let Ok(Ok(true)) = timeout(wait, may_miss_groups(self.admin, &all)).await {
            (self.warn)(&format!(
                "rules may hide queues from the user, which needs Describe on all groups; such a queue {CONSEQUENCE}"
            ));
        }
        let listed = match patiently(wait, list).await {
            Ok(listed) => Some(listed),
            // Such a cluster has no queues.
            Err(error) if error.broker_code() == Some(ErrorCode::Unsupported) => None,
            Err(error) => {
                missed(error);
                self.admin.list_queues().await.ok()
            }
        };
        let mut readers = BTreeMap::<String, Vec<String>>::new();
        for one in listed.into_iter().flat_map(|listed| listed.queues) {
            match existing(self.admin, &one.queue).await {
                Ok(queue) => {
                    for topic in queue.iter().flat_map(|queue| &queue.topics) {
                        let queues = readers.entry(topic.to_string()).or_default();
                        queues.push(one.queue.clone());
                    }
                }
                Err(error) => missed(error),
            }
        }
        readers
    }
}
