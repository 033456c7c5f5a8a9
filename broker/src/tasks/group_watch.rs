//! Watches the groups that this broker coordinates, for its metrics: their rebalances, and how far they are behind.

mod queues;

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use highwater_coordinator::groups::GroupUse;
use highwater_coordinator::long_ids;
use highwater_protocol::ids::{LeaderEpoch, Timestamp, TopicId, TopicName};
use highwater_protocol::messages::OffsetSpec;
use highwater_replica::key::Key;
use tokio::runtime::Handle;
use tokio::time::{MissedTickBehavior, interval};

use crate::resources::clock::Clock;
use crate::service::cluster_client::ClusterClient;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::coordinators::Coordinators;
use crate::shared::replicas::Replicas;
use crate::telemetry::lag::{
    Commit, GroupLag, GroupLags, KnownRecords, LAGS_MAX, Lag, committed, uncommitted,
};

/// Interval at which the counts of the coordinators are taken over.
const EVERY: Duration = Duration::from_secs(1);

/// While somebody reads the metrics, partition leaders are asked for the lag at every tenth of these times.
const LAG_EVERY: u64 = 10;

/// And at each of this many after a coordinator has loaded or left, because a gap in a series resets an alert. Once is not
/// enough: leaders may be new, too, and not respond yet.
const LAG_AFTER_CHANGE: u64 = 3;

/// Takes the capacity for so many offsets of a group. Returns the number that fits. Every series repeats its group's id, so an
/// offset counts with the weight of that id.
fn take_capacity(capacity: &mut usize, group_id: &str, offsets: usize) -> usize {
    let weight = long_ids::weight(group_id);
    let taken = offsets.min(*capacity / weight);
    *capacity -= taken * weight;
    taken
}

/// The order in which groups get capacity: those with members, then the most recently used. So old groups cannot displace
/// one whose consumer has just died.
fn rank(group: &GroupUse) -> (bool, Reverse<Option<Timestamp>>) {
    (group.idle_since.is_some(), Reverse(group.idle_since))
}

/// Runs until its runtime ends.
pub(crate) async fn run(shared: Arc<Shared>) {
    let client = ClusterClient::new(&shared, &Handle::current());
    let mut ticks = interval(EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut served, mut unchanged) = (Vec::new(), 0u64);
    let mut known = KnownRecords::default();
    let latest = &shared.coordinators.lags;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = latest.woken() => ticks.reset(),
        }
        let serving = count_rebalances(&shared);
        unchanged = if serving == served { unchanged + 1 } else { 0 };
        served = serving;
        let is_due = unchanged < LAG_AFTER_CHANGE || unchanged.is_multiple_of(LAG_EVERY);
        if latest.rest_if_unread() {
            // Without reviews, a compaction would go unnoticed if its topic stopped compacting again.
            known = KnownRecords::default();
        } else if is_due || latest.get().is_none() {
            latest.set(look(&shared, &client, &mut known).await);
        }
    }
}

/// Adds the new rebalances to the metrics. Returns the shards that serve.
pub(crate) fn count_rebalances(shared: &Shared) -> Vec<(Key, LeaderEpoch)> {
    let metrics = shared.metrics.coordinators();
    let shards = shared.coordinators.groups().all();
    let serving = shards.iter().filter_map(|shard| {
        shard.take(|groups| metrics.rebalanced(&groups.take_rebalances()))?;
        Some((shard.partition().key(), shard.epoch()))
    });
    serving.collect()
}

/// The partitions that the metrics have capacity for.
#[derive(Default)]
struct Chosen {
    /// The group of each origin.
    groups: Vec<Arc<str>>,
    origins: Vec<(Key, OffsetSpec)>,
    idle: Vec<(Arc<str>, Duration)>,
    left_topics: Vec<(Arc<str>, TopicName)>,
    left_out: u64,
}

fn choose(clock: &Clock, cluster: &Cluster, coordinators: &Coordinators) -> Chosen {
    let shards = coordinators.groups().all();
    let mut uses: Vec<(_, GroupUse)> = Vec::new();
    for shard in &shards {
        shard.look(|groups| uses.extend(groups.uses().map(|group| (shard, group))));
    }
    uses.sort_by_key(|(_, group)| rank(group));
    let (mut chosen, mut capacity) = (Chosen::default(), LAGS_MAX);
    let now = clock.stamp().millis();
    let image = cluster.metadata.image();
    let mut measured = Vec::new();
    for (shard, group) in uses {
        let id = group.group_id;
        let positions = shard.look(|groups| groups.committed_positions(&id));
        let positions = positions.unwrap_or_default().into_iter();
        let commits =
            positions.map(|(at, offset, time)| ((at.topic_id, at.partition), offset, time));
        let commits: Vec<Commit> = commits.collect();
        let taken = take_capacity(&mut capacity, &id, commits.len());
        chosen.left_out += (commits.len() - taken) as u64;
        for commit in &commits[..taken] {
            chosen.groups.push(Arc::clone(&id));
            chosen.origins.push(committed(commit));
        }
        if taken > 0 {
            let left = shard.look(|groups| groups.left_topics(&id, &image));
            let left = left.unwrap_or_default().into_iter().take(taken);
            for topic in left.filter_map(|topic| image.topic_by_id(topic)) {
                chosen
                    .left_topics
                    .push((Arc::clone(&id), topic.name.clone()));
            }
            let since = group.idle_since.map_or(now, Timestamp::millis);
            let idle_ms = u64::try_from(now.saturating_sub(since)).unwrap_or(0);
            measured.push((Arc::clone(&id), commits));
            chosen.idle.push((id, Duration::from_millis(idle_ms)));
        }
    }
    // Last, so that groups that read a few partitions of large topics displace no committed offset.
    for (id, commits) in &measured {
        let others = uncommitted(commits, &image);
        for origin in others.take_while(|_| take_capacity(&mut capacity, id, 1) > 0) {
            chosen.groups.push(Arc::clone(id));
            chosen.origins.push(origin);
        }
    }
    chosen
}

/// Whether a look-up in a topic can find something else although its partition has the same start and leader: compaction removes
/// records, and while the store is down, the age of a record in the tier is an estimate.
fn may_change(cluster: &Cluster, replicas: &Replicas, topic: TopicId) -> bool {
    let image = cluster.metadata.image();
    image.topic_by_id(topic).is_none_or(|topic| {
        let config = replicas.topic_settings().in_force(&topic.configs);
        config.cleanup_policy.compacts() || topic.was_tiered()
    })
}

async fn measure(
    shared: &Shared,
    client: &ClusterClient,
    origins: &[(Key, OffsetSpec)],
    known: &mut KnownRecords,
) -> Vec<Option<Lag>> {
    let requested = known.starts_to_ask();
    let starts = client.list_offsets(&requested).await;
    let starts = requested.iter().map(|(key, _)| *key).zip(starts);
    known.review(starts, shared.clock.stamp(), |topic| {
        may_change(&shared.cluster, &shared.replicas, topic)
    });
    client.lags_knowing(origins, known).await
}

async fn look(shared: &Shared, client: &ClusterClient, known: &mut KnownRecords) -> GroupLags {
    // Without a lease another broker may coordinate the groups, and knows better.
    if !shared.cluster.lease.is_valid() {
        return GroupLags::default();
    }
    let chosen = choose(&shared.clock, &shared.cluster, &shared.coordinators);
    let measuring = measure(shared, client, &chosen.origins, known);
    let (found, (queues, queues_left_out)) = tokio::join!(measuring, queues::look(shared, client));
    let image = client.image();
    let lags = chosen.groups.into_iter().zip(chosen.origins).zip(found);
    let lags = lags.filter_map(|((group, ((topic, partition), _)), lag)| {
        Some(GroupLag {
            group,
            topic: image.topic_by_id(topic)?.name.clone(),
            partition,
            lag: lag?,
        })
    });
    GroupLags {
        lags: lags.collect(),
        idle: chosen.idle,
        left_topics: chosen.left_topics,
        left_out: chosen.left_out,
        queues,
        queues_left_out,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_group_ids_lower_the_limit_on_the_number_of_consumer_lag_metrics() {
        for (id_bytes, expected) in [(0, 50_000), (255, 50_000), (256, 25_000), (32_767, 387)] {
            let (mut capacity, id) = (LAGS_MAX, "g".repeat(id_bytes));
            let taken = (0..LAGS_MAX).map(|_| take_capacity(&mut capacity, &id, 7));
            assert_eq!(taken.sum::<usize>(), expected, "{id_bytes}");
        }
    }

    #[test]
    fn lag_reporting_ranks_active_groups_first_and_the_longest_idle_last() {
        let groups = [("old", Some(1)), ("just died", Some(9)), ("live", None)];
        let mut groups = groups.map(|(id, idle_since)| GroupUse {
            group_id: id.into(),
            idle_since: idle_since.map(Timestamp::from_millis),
        });
        groups.sort_by_key(rank);
        let ids: Vec<&str> = groups.iter().map(|group| &*group.group_id).collect();
        assert_eq!(ids, ["live", "just died", "old"]);
    }
}
