//! Waiting for tiered storage, and outages of its store.

use std::path::Path;

use highwater_client::{Admin, TierReplica};

use crate::waiting::retry_async;

/// Waits until a condition holds for every replica of a topic.
pub async fn until_replicas(admin: &Admin, topic: &str, is_so: impl Fn(&TierReplica) -> bool) {
    retry_async("the replicas are as expected", || async {
        let topic = admin.describe_topic(topic).await?;
        for partition in &topic.partitions {
            for node in &partition.replicas {
                let tier = admin.describe_tier(*node, Some(topic.topic_id)).await?;
                let mut replicas = tier.replicas.iter();
                if !replicas.any(|one| one.partition == partition.partition && is_so(one)) {
                    return Err(format!("{tier:?}").into());
                }
            }
        }
        Ok::<_, Box<dyn std::error::Error>>(())
    })
    .await;
}

/// Waits until no replica of a topic has records before `end` on its disk.
pub async fn until_evicted(admin: &Admin, topic: &str, end: u64) {
    until_replicas(admin, topic, |replica| replica.local_start.get() >= end).await;
}

/// Takes the folder `store` of `dir` away, or brings it back.
pub fn toggle_store(dir: &Path) {
    let (store, away) = (dir.join("store"), dir.join("away"));
    if !away.exists() {
        std::fs::write(&away, "not a directory").expect("a file is written");
    }
    let (here, exchange) = (rustix::fs::CWD, rustix::fs::RenameFlags::EXCHANGE);
    rustix::fs::renameat_with(here, &store, here, &away, exchange).expect("the store exists");
}
