//! Rebalances of a large consumer group: the time until all partitions are assigned after all members have joined, and
//! after one has left.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use highwater_client::{Client, NewTopic, Rebalance, Start};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::clients::{background_runtime, connect};
use crate::median::median_by;

const TOPIC: &str = "highwater-bench";
/// Members that share a connection. Each could be a process of its own, but this one may only have so many files open.
pub(crate) const MEMBERS_OF_CLIENT: u32 = 10;
/// Time limit of a rebalance.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// The times of rebalances: the medians of the runs.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct RebalanceReport {
    pub(crate) runs: u32,
    pub(crate) members: u32,
    pub(crate) partitions: u32,
    /// From the first join until every member has its share.
    pub(crate) joined_s: f64,
    /// From the moment in which one member begins to leave until the others have its partitions.
    pub(crate) left_s: f64,
}

/// The number of partitions of each member, according to its last assignment.
#[derive(Debug, Default)]
pub(crate) struct Shares {
    owned: Mutex<BTreeMap<u32, usize>>,
    changed: Notify,
}

impl Shares {
    pub(crate) fn on_rebalance(&self, member: u32, change: &Rebalance) {
        let mut owned = self.owned.lock();
        let share = owned.entry(member).or_default();
        match change {
            Rebalance::Assigned(new) => *share += new.partitions().len(),
            Rebalance::Revoking(old) => *share -= old.partitions().len(),
            Rebalance::Lost(old) => *share -= old.len(),
            _ => {}
        }
        drop(owned);
        self.changed.notify_waiters();
    }

    /// Whether so many members have all partitions, and none has more than its share.
    pub(crate) fn is_even(&self, members: u32, partitions: u32) -> bool {
        let most = partitions.div_ceil(members) as usize;
        let owned = self.owned.lock();
        let shares: Vec<_> = owned.values().copied().filter(|share| *share > 0).collect();
        shares.len() == members as usize
            && shares.iter().sum::<usize>() == partitions as usize
            && shares.iter().all(|share| *share <= most)
    }

    /// Waits until [`Self::is_even`] holds.
    async fn are_even(&self, members: u32, partitions: u32) {
        loop {
            let changed = self.changed.notified();
            if self.is_even(members, partitions) {
                return;
            }
            changed.await;
        }
    }
}

/// Lets all members join at once, and then one leave, several times.
pub(super) fn measure_rebalances(
    seeds: &[String],
    members: u32,
    partitions: u32,
    repeat: u32,
) -> Result<RebalanceReport> {
    let runtime = background_runtime()?;
    let mut times: Vec<(Duration, Duration)> = Vec::new();
    runtime.block_on(async {
        let mut clients = Vec::new();
        for _ in 0..members.div_ceil(MEMBERS_OF_CLIENT) {
            clients.push(connect(seeds).await?);
        }
        let topic = NewTopic::new(TOPIC).partitions(partitions);
        clients[0].admin().create_topic(topic).await?;
        for number in 0..repeat {
            let group = format!("highwater-bench-{number}");
            times.push(run(&clients, &group, members, partitions).await?);
        }
        anyhow::Ok(())
    })?;
    Ok(RebalanceReport {
        runs: repeat,
        members,
        partitions,
        joined_s: median_by(&times, |(joined, _)| joined.as_secs_f64())?,
        left_s: median_by(&times, |(_, left)| left.as_secs_f64())?,
    })
}

async fn run(
    clients: &[Client],
    group: &str,
    members: u32,
    partitions: u32,
) -> Result<(Duration, Duration)> {
    let shares = Arc::new(Shares::default());
    let leave = Arc::new(Notify::new());
    let mut running = JoinSet::new();
    let began = Instant::now();
    for number in 0..members {
        let client = clients[(number / MEMBERS_OF_CLIENT) as usize].clone();
        let leave = if number == 0 {
            Arc::clone(&leave)
        } else {
            Arc::default()
        };
        let (group, shares) = (group.to_owned(), Arc::clone(&shares));
        running.spawn(member(client, group, number, shares, leave));
    }
    until_even(&mut running, &shares, members, partitions).await?;
    let joined = began.elapsed();
    let began = Instant::now();
    leave.notify_one();
    until_even(&mut running, &shares, members - 1, partitions).await?;
    let left = began.elapsed();
    // The others leave when they are dropped.
    running.shutdown().await;
    Ok((joined, left))
}

/// A consumer that reads until the benchmark stops it.
async fn member(
    client: Client,
    group: String,
    number: u32,
    shares: Arc<Shares>,
    leave: Arc<Notify>,
) -> Result<()> {
    let consumer = client.consumer(&group).topics([TOPIC]);
    let consumer = consumer.start(Start::Beginning);
    let consumer = consumer.on_rebalance(move |change| {
        shares.on_rebalance(number, &change);
        std::future::ready(())
    });
    let mut consumer = consumer.build().await?;
    loop {
        tokio::select! {
            batch = consumer.next_batch() => {
                batch?;
            }
            () = leave.notified() => return Ok(consumer.close(WAIT_TIMEOUT).await?),
        }
    }
}

async fn until_even(
    running: &mut JoinSet<Result<()>>,
    shares: &Shares,
    members: u32,
    partitions: u32,
) -> Result<()> {
    let even = timeout(WAIT_TIMEOUT, shares.are_even(members, partitions));
    tokio::pin!(even);
    loop {
        tokio::select! {
            even = &mut even => return even.context("the partitions were not assigned in time"),
            ended = running.join_next() => match ended {
                // The one that leaves.
                Some(Ok(Ok(()))) => {}
                Some(Ok(Err(error))) => return Err(error.context("a member failed")),
                Some(Err(_)) | None => bail!("a member panicked"),
            },
        }
    }
}
