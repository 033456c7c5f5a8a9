//! Polls the state of the cluster with the API of ordinary clients.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use highwater_client::{Admin, Client, OffsetSpec, PartitionId};
use highwater_verify::Monitor;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::demo::TOPIC;
use crate::demo::board::{Acks, Board};

/// Short enough to see each step of a failover.
const PLACEMENT_EVERY: Duration = Duration::from_millis(50);
const BROKERS_EVERY: Duration = Duration::from_millis(100);
const OFFSETS_EVERY: Duration = Duration::from_millis(250);
/// Time limit for a response; after that, another broker is asked.
const WAIT_TIMEOUT: Duration = Duration::from_millis(1000);

/// Keeps the board up to date, in tasks of this set.
///
/// Cancel safety: nothing is started if this is dropped.
pub(crate) async fn watch(
    board: &Arc<Board>,
    seeds: &[String],
    load: Monitor,
    tasks: &mut JoinSet<()>,
) -> Result<()> {
    let client = Client::builder()
        .seeds(seeds)
        .client_name("highwater-demo-watch")
        .connect_timeout(WAIT_TIMEOUT)
        .request_timeout(WAIT_TIMEOUT)
        .connect()
        .await
        .context("watching the cluster")?;
    tasks.spawn(watch_acks(Arc::clone(board), load));
    tasks.spawn(watch_placement(Arc::clone(board), client.admin()));
    tasks.spawn(watch_brokers(Arc::clone(board), client.admin()));
    for partition in 0..board.partitions {
        // Separately, because a partition without a leader gives no response for a while.
        tasks.spawn(watch_offsets(Arc::clone(board), client.admin(), partition));
    }
    Ok(())
}

async fn watch_acks(board: Arc<Board>, load: Monitor) {
    let mut tick = every(PLACEMENT_EVERY);
    loop {
        tick.tick().await;
        for partition in 0..board.partitions {
            let acks = Acks {
                records: load.acked_in(partition),
                silent_for: load.silent_for(partition),
            };
            board.take_acks(partition, acks);
        }
        board.take_consumers(load.members());
    }
}

async fn watch_placement(board: Arc<Board>, admin: Admin) {
    let mut tick = every(PLACEMENT_EVERY);
    loop {
        tick.tick().await;
        // A failed request is soon repeated.
        if let Ok(described) = admin.describe_topic(TOPIC).await {
            board.take_topic(&described);
        }
    }
}

async fn watch_brokers(board: Arc<Board>, admin: Admin) {
    let mut tick = every(BROKERS_EVERY);
    loop {
        tick.tick().await;
        if let Ok(quorum) = admin.describe_quorum().await {
            board.take_quorum(&quorum);
        }
        if let Ok(cluster) = admin.describe_cluster().await {
            board.take_brokers(&cluster);
        }
    }
}

async fn watch_offsets(board: Arc<Board>, admin: Admin, partition: u32) {
    let mut tick = every(OFFSETS_EVERY);
    loop {
        tick.tick().await;
        // In this order, so that the lag is not underestimated.
        let latest = offset(&admin, partition, OffsetSpec::Latest).await;
        let end = offset(&admin, partition, OffsetSpec::LogEnd).await;
        if let Some((high_watermark, end)) = latest.zip(end) {
            board.take_ends(partition, high_watermark, end);
        }
    }
}

async fn offset(admin: &Admin, partition: u32, spec: OffsetSpec) -> Option<u64> {
    let wanted = [(PartitionId::new(partition), spec)];
    let found = timeout(WAIT_TIMEOUT, admin.list_partition_offsets(TOPIC, &wanted)).await;
    Some(found.ok()?.ok()?.first()?.offset?.get())
}

fn every(time: Duration) -> tokio::time::Interval {
    let mut tick = interval(time);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tick
}
