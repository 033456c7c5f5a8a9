//! Tells the application when its partitions change, and begins or stops to read them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use highwater_protocol::ids::TopicName;
use highwater_protocol::messages::TopicPartition;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};

use super::member::Change;
use super::rebalance::Told;
use super::{AssignedPartitions, Consumer, Rebalance, RevokedPartitions};
use crate::reader::Key;

impl Consumer {
    /// Tells the application of all changes, one after the other.
    pub(super) fn poll_changes(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            if let Some(told) = self.changing.get_mut() {
                ready!(told.as_mut().poll(cx));
                *self.changing.get_mut() = None;
            }
            let Some((change, names)) = self.group.next_change() else {
                return Poll::Ready(());
            };
            let told = self.begin(change, names);
            *self.changing.get_mut() = Some(told);
        }
    }

    fn begin(&mut self, change: Change, partitions: Vec<TopicPartition>) -> Told {
        let group = Arc::clone(&self.group);
        match change {
            Change::Lost(keys) => {
                warn!(group = %group.id(), partitions = keys.len(), "the consumer has lost its partitions, so records since the last commit are handled again");
                group.client.tally().partitions_lost.add(keys.len() as u64);
                group.forget_progress(&keys);
                self.forget(&keys);
                self.returns.on_given_up(&keys, Instant::now());
                self.tell(|| Rebalance::Lost(partitions))
            }
            Change::Revoked(keys, until) => {
                info!(group = %group.id(), partitions = keys.len(), "the consumer gives up partitions");
                self.forget(&keys);
                self.returns.on_given_up(&keys, Instant::now());
                let told = self.tell(|| {
                    Rebalance::Revoking(RevokedPartitions {
                        partitions,
                        until,
                        group: Arc::clone(&group),
                    })
                });
                let owned: Vec<(Key, u64)> = {
                    let member = group.member.lock();
                    keys.iter()
                        .filter_map(|key| Some((*key, member.ownership_epoch(*key)?)))
                        .collect()
                };
                // A `Stream` cannot tell batches that are being handled from those that are merely kept.
                let drains = !self.is_stream;
                let draining = Arc::clone(&self.draining);
                Box::pin(async move {
                    told.await;
                    if !drains || group.held(&owned) == 0 {
                        return group.hand_over(&owned, until).await;
                    }
                    // In a task, because the application may finish these records only after this call has returned.
                    let task = group.keeper.runtime.clone().spawn(async move {
                        group.drain(&owned, until).await;
                        group.hand_over(&owned, until).await;
                    });
                    let mut draining = draining.lock();
                    draining.retain(|task| !task.is_finished());
                    draining.push(task);
                })
            }
            Change::Assigned(keys) => {
                info!(group = %group.id(), partitions = keys.len(), "the consumer gets partitions");
                self.returns.on_assigned(&keys);
                let starts = Arc::new(Mutex::new(BTreeMap::new()));
                let told = self.tell(|| {
                    Rebalance::Assigned(AssignedPartitions {
                        partitions,
                        keys: keys.clone(),
                        starts: Arc::clone(&starts),
                    })
                });
                Box::pin(async move {
                    told.await;
                    let starts = std::mem::take(&mut *starts.lock());
                    group.start(&keys, starts);
                })
            }
        }
    }

    fn tell(&mut self, change: impl FnOnce() -> Rebalance) -> Told {
        match &mut self.on_rebalance {
            Some(function) => function.get_mut()(change()),
            None => Box::pin(std::future::ready(())),
        }
    }

    /// Hands out nothing more of these partitions.
    fn forget(&mut self, partitions: &[Key]) {
        self.intake.remove(partitions);
        self.cursors
            .retain(|cursor| !partitions.contains(&cursor.key()));
        self.committing
            .take_if(|(batch, _)| partitions.contains(&batch.key()));
    }

    /// A broker does not know the topic. If it was deleted, the coordinator takes its partitions away. Until then they are
    /// looked for in the background.
    pub(super) fn wait_for_topic(&mut self, topic: &TopicName) {
        let mut positions = self.offsets();
        let of_topic = self.group.in_use().into_iter();
        let of_topic = of_topic.filter(|(name, _)| name.topic == topic.as_str());
        let mut keys: Vec<Key> = of_topic.map(|(_, (key, _))| key).collect();
        keys.sort_unstable();
        positions.retain(|key, _| keys.binary_search(key).is_ok());
        self.forget(&keys);
        let mut member = self.group.member.lock();
        keys.iter().for_each(|key| member.stop_reading(*key));
        drop(member);
        self.group.start(&keys, positions);
    }
}
