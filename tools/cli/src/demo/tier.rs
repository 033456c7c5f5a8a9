//! Tiered storage in the demo: the text moves to a directory within seconds, so the last check reads it from there.

use std::fmt;
use std::time::Duration;

use anyhow::{Result, anyhow};
use highwater_client::{Client, NewTopic};
use highwater_diagnosis::{TierPartition, Tiers};

use crate::output::{bytes, count};

const DEADLINE: Duration = Duration::from_secs(10);

pub(super) fn tiered(topic: NewTopic) -> NewTopic {
    topic
        .config("tiered", "on")
        .config("tier.upload.interval", "250ms")
        .config("local.retention.ms", "2s")
        .config("segment.ms", "2s")
}

/// What the leaders have moved to the store.
#[derive(Debug, Default)]
pub(crate) struct Moved {
    stored_bytes: u64,
    evicted_records: u64,
}

impl Moved {
    pub(super) async fn ask(seeds: &[String]) -> Result<Self> {
        let admin = Client::builder().seeds(seeds).connect().await?.admin();
        let brokers = admin.active_brokers().await?;
        let nodes: Vec<_> = brokers.iter().map(|broker| broker.node_id).collect();
        let tiers = Tiers::ask(&admin, &nodes, None, DEADLINE).await;
        let tiers = tiers.map_err(|gap| anyhow!("no state of tiered storage: {gap}"))?;
        let mut moved = Self::default();
        for one in tiers
            .partitions()
            .values()
            .filter_map(TierPartition::leader)
        {
            moved.stored_bytes += one.stored_bytes;
            moved.evicted_records += one.local_start.records_since(one.start);
        }
        Ok(moved)
    }
}

impl fmt::Display for Moved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "Tiered storage: {} uploaded to a directory; {} had left\n\
             the leaders' disks, and the last check read them from there.",
            bytes(self.stored_bytes),
            count(self.evicted_records, "record"),
        )
    }
}
