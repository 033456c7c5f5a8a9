//! How long a new coordinator of consumer groups needs to load the committed offsets of its predecessor.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use highwater_client::{NewTopic, Offset, PartitionId, PartitionName};
use highwater_rig::Cluster;
use highwater_terminal::http;
use serde::Serialize;

use crate::clients::{connect, local_runtime};
use crate::own_brokers::process;

const TOPIC: &str = "highwater-bench";
/// The committed offsets of each group.
const OF_GROUP: u32 = 1000;
/// Time limit for the load.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// The load of a coordinator.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct LoadReport {
    pub(crate) offsets: u32,
    /// From the moment in which the broker became the coordinator until it answered.
    pub(crate) seconds: f64,
    /// Memory of the broker's own, not counting files.
    pub(crate) bytes_per_offset: f64,
}

/// Commits offsets, starts the broker again, and reads from its metrics how long the load took. The cluster has one
/// coordinator.
pub(crate) fn measure_load(broker: &mut Cluster, offsets: u32) -> Result<LoadReport> {
    let runtime = local_runtime()?;
    let seeds = broker.seeds().to_vec();
    let before = process(broker)?.anonymous_bytes()?;
    let offsets = runtime.block_on(async {
        let client = connect(&seeds).await?;
        let admin = client.admin();
        let topic = NewTopic::new(TOPIC).partitions(OF_GROUP);
        admin.create_topic(topic).await?;
        let partitions = (0..OF_GROUP).map(|partition| {
            let partition = PartitionName::new(TOPIC, PartitionId::new(partition));
            (partition, Offset::ZERO)
        });
        let partitions: BTreeMap<_, _> = partitions.collect();
        let groups = offsets.div_ceil(OF_GROUP);
        for group in 0..groups {
            let name = format!("highwater-bench-{group}");
            admin.set_group_offsets(&name, &partitions).await?;
        }
        anyhow::Ok(groups * OF_GROUP)
    })?;
    let used = process(broker)?.anonymous_bytes()?.saturating_sub(before);
    broker.stop(0)?;
    broker.restart(0)?;
    let admin = process(broker)?.admin_address().to_string();
    let began = Instant::now();
    loop {
        let (_, metrics) = runtime.block_on(http::get(&admin, "/metrics", usize::MAX))?;
        let value = |name: &str| {
            let mut lines = metrics.lines();
            let line = lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
            line.and_then(|value| value.parse::<f64>().ok())
        };
        // There are no coordinators of transactions, because nobody has needed one.
        if value("highwater_coordinator_load_seconds_count").is_some_and(|loads| loads >= 1.0) {
            return Ok(LoadReport {
                offsets,
                seconds: value("highwater_coordinator_load_seconds_sum").unwrap_or_default(),
                bytes_per_offset: used as f64 / f64::from(offsets),
            });
        }
        ensure!(
            began.elapsed() < WAIT_TIMEOUT,
            "the offsets were not loaded in time"
        );
        std::thread::sleep(LOOK_INTERVAL);
    }
}
