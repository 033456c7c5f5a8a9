//! Looks after the queues that this broker coordinates, and that have no workers.
//!
//! A leader counts expired jobs and writes dead letters only while it has a queue loaded, and without workers nobody asks it to
//! load one. This task does. It is separate from `group_watch`, which leaves out such queues first when metrics have no capacity.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{LeaderEpoch, NodeId, Offset};
use highwater_protocol::messages::{DescribeQueueRequest, OffsetSpec, QueuePartitionDescription};
use highwater_replica::key::Key;
use tokio::runtime::Handle;
use tokio::time::sleep;
use tracing::debug;

use crate::api::queues::{ask_broker, reminders};
use crate::service::cluster_client::ClusterClient;
use crate::service::decisions::Now;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::coordinators::Coordinators;

/// Pause between two rounds.
const EVERY: Duration = Duration::from_secs(5);

/// Most partitions of one round. A leader keeps a loaded partition for a minute, so this also limits its memory.
const PARTITIONS_MAX: usize = 1000;

/// A queue and a partition. Rounds go through them in ascending order.
type Cursor = (String, TopicPartition);

/// The partitions that a leader should load, by queue.
type Loads = BTreeMap<String, Vec<TopicPartition>>;

/// The index of the metadata, and a number for the queues of each shard. An equal value means that nothing has changed.
type Settled = (u64, Vec<(Key, LeaderEpoch, u64)>);

/// What the rounds have seen of queues that have no dead records and do not change. Only the start of a partition can give
/// them work, and nobody tells a coordinator when that moves.
#[derive(Debug)]
struct Calm {
    settled: Settled,
    /// For each partition, the earliest unfinished record of any queue.
    firsts: BTreeMap<Key, Offset>,
    after: Option<Key>,
}

impl Calm {
    /// Adds the partitions of a round. Returns `None` if one has dead records.
    fn with(mut self, chosen: &[(String, QueuePartitionDescription)]) -> Option<Self> {
        for (_, one) in chosen {
            if one.report.dead > 0 {
                return None;
            }
            let key = (one.at.topic_id, one.at.partition);
            let first = self.firsts.entry(key).or_insert(one.first_unfinished);
            *first = one.first_unfinished.min(*first);
        }
        Some(self)
    }

    /// Asks for the starts of the next partitions. Returns whether one has passed an unfinished record.
    async fn finds_expired(&mut self, client: &ClusterClient) -> bool {
        let from = self.after.map_or(Bound::Unbounded, Bound::Excluded);
        let next = self.firsts.range((from, Bound::Unbounded));
        let (wanted, firsts): (Vec<_>, Vec<_>) = next
            .take(PARTITIONS_MAX)
            .map(|(key, first)| ((*key, OffsetSpec::Earliest), *first))
            .unzip();
        self.after = wanted.get(PARTITIONS_MAX - 1).map(|(key, _)| *key);
        let starts = client.list_offsets(&wanted).await;
        let mut pairs = starts.into_iter().zip(firsts);
        pairs.any(|(start, first)| start.and_then(|found| found.offset) > Some(first))
    }
}

#[derive(Debug, Default)]
struct Rounds {
    after: Option<Cursor>,
    /// It has all partitions whenever `after` is `None`.
    calm: Option<Calm>,
}

impl Rounds {
    /// Does one round. Returns whether it had to look at queues.
    async fn go_on(&mut self, shared: &Shared, client: &ClusterClient) -> bool {
        if self.after.is_none() {
            // Taken before the look at the queues, so that no change is missed.
            let settled = settled(&shared.cluster, &shared.coordinators);
            if let Some(calm) = &mut self.calm
                && settled.as_ref() == Some(&calm.settled)
                && !calm.finds_expired(client).await
            {
                return false;
            }
            self.calm = settled.map(|settled| Calm {
                settled,
                firsts: BTreeMap::new(),
                after: None,
            });
        }
        let chosen = choose(shared, self.after.as_ref());
        let last_of_full_round = chosen.get(PARTITIONS_MAX - 1);
        self.after = last_of_full_round.map(|(queue, one)| (queue.clone(), one.at));
        self.calm = self.calm.take().and_then(|calm| calm.with(&chosen));
        load_where_needed(&shared.coordinators, client, chosen).await;
        true
    }
}

/// Runs until its runtime ends.
pub(crate) async fn run(shared: Arc<Shared>) {
    let client = ClusterClient::new(&shared, &Handle::current());
    let mut rounds = Rounds::default();
    loop {
        sleep(EVERY).await;
        if shared.cluster.lease.is_valid() {
            rounds.go_on(&shared, &client).await;
        }
    }
}

/// `None` while a queue is in use.
fn settled(cluster: &Cluster, coordinators: &Coordinators) -> Option<Settled> {
    let mut numbers = Vec::new();
    for shard in coordinators.groups().all() {
        if let Some(number) = shard.look(|groups| groups.queues().settled()) {
            numbers.push((shard.partition().key(), shard.epoch(), number?));
        }
    }
    Some((cluster.metadata.index(), numbers))
}

/// The partitions of the next round, each with the name of its queue.
fn choose(shared: &Shared, after: Option<&Cursor>) -> Vec<(String, QueuePartitionDescription)> {
    let (shards, now) = (shared.coordinators.groups().all(), Now::of(shared));
    let mut idle = BTreeMap::new();
    for shard in &shards {
        let listed = shard.look(|groups| groups.queues().list(false));
        for one in listed.into_iter().flatten() {
            if one.members == 0 && after.is_none_or(|(queue, _)| one.queue >= *queue) {
                idle.insert(one.queue, shard);
            }
        }
    }
    let partitions = idle.into_iter().flat_map(|(queue, shard)| {
        let pages_of = Vec::new();
        let request = DescribeQueueRequest {
            queue,
            pages_of,
            with_handled: false,
        };
        let described = shard.look(|groups| groups.queues().describe(&request, &now.at(None)));
        let described = described.and_then(Result::ok).into_iter();
        described
            .flat_map(|queue| queue.partitions)
            .map(move |one| (request.queue.clone(), one))
    });
    partitions
        .filter(|(queue, one)| after.is_none_or(|(last, at)| (queue, one.at) > (last, *at)))
        .take(PARTITIONS_MAX)
        .collect()
}

async fn load_where_needed(
    coordinators: &Coordinators,
    client: &ClusterClient,
    chosen: Vec<(String, QueuePartitionDescription)>,
) {
    let wanted: Vec<_> = chosen
        .iter()
        .map(|(_, one)| ((one.at.topic_id, one.at.partition), OffsetSpec::Earliest))
        .collect();
    let starts = client.list_offsets(&wanted).await;
    let image = client.image();
    let mut by_leader: BTreeMap<NodeId, Loads> = BTreeMap::new();
    for ((queue, one), start) in chosen.into_iter().zip(starts) {
        let has_expired = start.and_then(|found| found.offset) > Some(one.first_unfinished);
        let topic = image.topic_by_id(one.at.topic_id);
        if (has_expired || one.report.dead > 0)
            && let Some(leader) = topic.and_then(|topic| topic.partition(one.at.partition)?.leader)
        {
            let loads = by_leader.entry(leader).or_default();
            loads.entry(queue).or_default().push(one.at);
        }
    }
    let mut asking = Vec::new();
    for (leader, loads) in by_leader {
        asking.push(ask_to_load(coordinators, leader, loads));
    }
    join_all(asking).await;
}

/// Sends one request at a time, and none after a failure. It uses the network even for this broker: a queue's pending RPCs stay on
/// the thread that has opened it, which must not be that of the coordinators.
async fn ask_to_load(coordinators: &Coordinators, leader: NodeId, loads: Loads) {
    for (queue, partitions) in loads {
        let request = reminders::request(&queue, partitions);
        if let Err(error) = ask_broker(coordinators, leader, &request).await {
            debug!(%leader, reason = error.message, "a queue without workers was not loaded");
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_config::SecurityMode;
    use highwater_protocol::ids::{PartitionId, TopicName};
    use highwater_protocol::messages::{AlterQueueRequest, QueueAction, QueuePosition};

    use super::*;
    use crate::access::tests::{World, eventually};
    use crate::api::test_requests::delete_records;

    #[tokio::test]
    async fn unchanged_queues_are_not_looked_at_until_a_job_expires() {
        let world = World::start(SecurityMode::Off, |_| {}).await;
        let (topic_id, partition) = (world.topic_id, PartitionId::ZERO);
        let create = AlterQueueRequest {
            add_topics: vec![TopicName::new("present-topic").unwrap()],
            positions: vec![QueuePosition {
                at: TopicPartition {
                    topic_id,
                    partition,
                },
                next: Offset::ZERO,
                pages: Vec::new(),
            }],
            ..AlterQueueRequest::new("jobs", QueueAction::Create)
        };
        world.insist(&create).await;
        let shared = world.shared();
        let client = ClusterClient::new(shared, &Handle::current());
        let mut rounds = Rounds::default();
        let rests = async || !rounds.go_on(shared, &client).await;
        eventually("a round looks at no queue", rests).await;
        let trim = delete_records(topic_id, Some(Offset::new(1)));
        world.insist(&trim).await;
        assert!(rounds.go_on(shared, &client).await);
        world.broker.shutdown().await.unwrap();
    }
}
