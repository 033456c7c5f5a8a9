//! Lowers the offsets of the groups that this broker coordinates to where unclean elections have cut their logs.
//!
//! Every broker remembers the elections, because it may become a coordinator later.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_coordinator::groups::{Cuts, GroupReply, GroupRequest, Groups, UncleanElection};
use highwater_coordinator::shard::host::Shard;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::ids::{LeaderEpoch, NodeId};
use highwater_protocol::messages::{EndOfEpochPartition, EndOfEpochRequest, EndOfEpochTopic};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::resources::clock::Clock;
use crate::service::cluster_client::ClusterClient;
use crate::service::decisions::{Now, ask};
use crate::shared::Shared;
use crate::shared::cluster::Cluster;

/// Consumers wait for new leaders and coordinators too, so these are tried often for some time after a change of the metadata.
const SOON: Duration = Duration::from_millis(20);
const SOON_FOR: Duration = Duration::from_secs(2);
const LATER: Duration = Duration::from_secs(1);

/// Time limit for a coordinator to commit.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(2);

type Elections = BTreeMap<TopicPartition, UncleanElection>;

/// Runs until its runtime ends. `last_known` is the metadata with which the broker has started.
pub(crate) async fn run(shared: Arc<Shared>, last_known: Arc<ClusterImage>) {
    let (seen, changed) = (Mutex::new(Elections::new()), Notify::new());
    tokio::join!(
        watch(&shared.clock, &shared.cluster, last_known, &seen, &changed),
        lower_all(&shared, &seen, &changed)
    );
}

/// Waits for nothing but the metadata, which shows an election only for a short time.
async fn watch(
    clock: &Clock,
    cluster: &Cluster,
    last_known: Arc<ClusterImage>,
    seen: &Mutex<Elections>,
    changed: &Notify,
) {
    let mut published = cluster.metadata.watch();
    let mut before = cluster.metadata.image();
    // The recoveries that go on, and the elections while this broker was away. Its groups may have had no coordinator since.
    for earlier in [Arc::default(), last_known] {
        let found = UncleanElection::between(&earlier, &before, clock.stamp(), false);
        seen.lock().extend(found);
    }
    loop {
        let image = cluster.metadata.image();
        let (now, is_recent) = (clock.stamp(), cluster.lease.is_valid());
        let found = UncleanElection::between(&before, &image, now, is_recent);
        seen.lock().extend(found);
        changed.notify_one();
        before = image;
        if published.changed().await.is_err() {
            return;
        }
    }
}

async fn lower_all(shared: &Shared, seen: &Mutex<Elections>, changed: &Notify) {
    let client = ClusterClient::new(shared, &Handle::current());
    let (mut open, mut cuts) = (Elections::new(), Cuts::new());
    // The coordinators that have no offset above `cuts`.
    let mut done = BTreeSet::new();
    let mut changed_at = Instant::now();
    loop {
        let pause = if changed_at.elapsed() < SOON_FOR {
            SOON
        } else {
            LATER
        };
        if open.is_empty() && cuts.is_empty() {
            changed.notified().await;
            changed_at = Instant::now();
        } else if timeout(pause, changed.notified()).await.is_ok() {
            changed_at = Instant::now();
        }
        open.append(&mut seen.lock());
        let found = find_cuts(&client, &mut open).await;
        if !found.is_empty() {
            cuts.extend(found);
            done.clear();
        }
        let shards = shared.coordinators.groups().all();
        done.retain(|id| {
            shards
                .iter()
                .any(|shard| (shard.index(), shard.epoch()) == *id)
        });
        for shard in shards {
            let id = (shard.index(), shard.epoch());
            if !cuts.is_empty() && !done.contains(&id) && lower(shared, &shard, &cuts).await {
                done.insert(id);
            }
        }
    }
}

/// Asks the leaders where the epochs of these elections begin. An election stays open until its leader answers.
async fn find_cuts(client: &ClusterClient, open: &mut Elections) -> Cuts {
    let (image, mut cuts) = (client.image(), Cuts::new());
    let mut silent = BTreeSet::<NodeId>::new();
    for (at, election) in std::mem::take(open) {
        let topic = image.topic_by_id(at.topic_id);
        let partition = topic.and_then(|topic| topic.partition(at.partition));
        let Some((partition, before)) = partition.zip(election.epoch.get().checked_sub(1)) else {
            continue;
        };
        let request = EndOfEpochRequest {
            topics: vec![EndOfEpochTopic {
                topic_id: at.topic_id,
                partitions: vec![EndOfEpochPartition {
                    partition: at.partition,
                    leader_epoch: Some(partition.leader_epoch),
                    epoch: LeaderEpoch::new(before),
                }],
            }],
        };
        let mut result = None;
        if let Some(leader) = partition.leader.filter(|leader| !silent.contains(leader)) {
            if let Ok(response) = client.ask(leader, &request).await {
                result = response
                    .topics
                    .into_iter()
                    .flat_map(|it| it.partitions)
                    .next();
            } else {
                silent.insert(leader);
            }
        }
        if let Some(result) = result.filter(|result| result.error == ErrorCode::None) {
            cuts.extend(result.end.map(|end| (at, (election, end.end))));
        } else {
            open.insert(at, election);
        }
    }
    cuts
}

/// Returns whether the coordinator has committed that no offset is left above the cuts.
async fn lower(shared: &Shared, shard: &Shard<Groups>, cuts: &Cuts) -> bool {
    loop {
        let request = GroupRequest::Lower(cuts.clone());
        let Ok(accepted) = ask(shared, shard, request, &Now::of(shared)) else {
            return false;
        };
        let outcome = timeout(
            shared.cluster.peers.stretched(COMMIT_TIMEOUT),
            accepted.outcome,
        )
        .await;
        match outcome {
            Ok(Ok(Ok(GroupReply::Lower(0)))) => return true,
            Ok(Ok(Ok(GroupReply::Lower(offsets)))) => warn!(
                offsets, shard = %shard.index(),
                "committed offsets were lowered to where an unclean election has cut their logs"
            ),
            _ => return false,
        }
    }
}
