//! Keeps what was set aside from preserving deleted data: logs follow the deletions of their topics, and the files that a rejoin has
//! replaced go after a day.

use std::cell::RefCell;
use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use highwater_protocol::ids::{Offset, PartitionId, TopicId};
use highwater_protocol::messages::OffsetSpec;
use highwater_replica::key::Key;
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::data_dir::set_aside;
use highwater_storage::log::suspicion;
use tracing::{error, info, warn};

use crate::cluster::identity::BEFORE_REJOIN;
use crate::resources::spawn;
use crate::service::cluster_client::ClusterClient;
use crate::shared::Shared;
use crate::shared::cluster::Cluster;
use crate::shared::replicas::Replicas;

/// Time for a person to look at the files that a rejoin has replaced. They have the keys of passwords, and can have records.
const REJOIN_FILES_KEPT_S: i64 = 24 * 3600;

/// Retention waits this long for the leaders of partitions that have moved away.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Looks at all of that once.
pub(super) async fn expire(shared: &Arc<Shared>) {
    // With a lease, the broker has fetched the metadata anew.
    if shared.cluster.lease.is_valid() {
        let data_dir = shared.config.data_dir.clone();
        let now_s = shared.clock.of_machine().millis() / 1000;
        let removed = spawn::blocking(move || remove_rejoin_files(&data_dir, now_s));
        if let Ok(Err(error)) = removed.await {
            warn!(%error, "files from before a rejoin stay; the next check of retention tries again");
        }
    }
    let moved = expire_logs(shared, HashMap::new()).await;
    if moved.is_empty() {
        return;
    }
    let cluster = ClusterClient::for_request(shared);
    let wanted: Vec<_> = moved
        .iter()
        .map(|key| (*key, OffsetSpec::Earliest))
        .collect();
    let found = tokio::time::timeout(ASK_TIMEOUT, cluster.list_offsets(&wanted)).await;
    let starts = moved.into_iter().zip(found.unwrap_or_default());
    let starts: HashMap<_, _> = starts
        .filter_map(|(key, found)| Some((key, found?.offset?)))
        .collect();
    expire_logs(shared, starts).await;
}

/// `starts` has the log starts of partitions that only other brokers have. Returns all such partitions with a log that was set aside.
async fn expire_logs(shared: &Arc<Shared>, starts: HashMap<Key, Offset>) -> Vec<Key> {
    let shared = Arc::clone(shared);
    let work = move || {
        let moved = RefCell::new(Vec::new());
        let start_of = |topic, partition| {
            deleted_before(&shared.cluster, &shared.replicas, topic, partition).unwrap_or_else(
                || {
                    let key = (topic, partition);
                    moved.borrow_mut().push(key);
                    starts.get(&key).copied().unwrap_or(Offset::ZERO)
                },
            )
        };
        if let Err(error) = set_aside::expire_all(&shared.replicas.engine, &start_of) {
            warn!(%error, "a log that was set aside keeps deleted records; the next check of retention tries again");
        }
        let mut moved = moved.into_inner();
        moved.sort_unstable();
        moved.dedup();
        moved
    };
    spawn::blocking(work).await.unwrap_or_else(|error| {
        error!(%error, "checking the logs that were set aside failed");
        Vec::new()
    })
}

/// The offset before which a partition is known to have deleted its records. Those in the tier are not deleted.
/// `None` if only other brokers have the partition.
fn deleted_before(
    cluster: &Cluster,
    replicas: &Replicas,
    topic: TopicId,
    partition: PartitionId,
) -> Option<Offset> {
    let image = cluster.metadata.image();
    if image.was_deleted(topic) {
        return Some(Offset::MAX);
    }
    let placed = image
        .topic_by_id(topic)
        .and_then(|one| one.partition(partition));
    if placed.is_some_and(|placed| !placed.replicas.contains(&cluster.node_id)) {
        return None;
    }
    // A suspect log may start late only because the disk has lost its first segments.
    let held = replicas.partitions.online_one((topic, partition));
    let held = held.filter(|held| !held.is_offline() && !suspicion::is_suspect(held.log()));
    Some(held.map_or(Offset::ZERO, |held| held.log_start()))
}

/// Removes the directories of rejoins that have not changed for [`REJOIN_FILES_KEPT_S`].
fn remove_rejoin_files(data_dir: &Path, now_s: i64) -> io::Result<()> {
    let reached = reach(data_dir);
    for entry in fs::read_dir(&reached)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name
            .to_str()
            .and_then(|name| name.strip_prefix(BEFORE_REJOIN));
        if number.is_none_or(|number| number.parse::<u32>().is_err()) {
            continue;
        }
        if now_s.saturating_sub(entry.metadata()?.mtime()) >= REJOIN_FILES_KEPT_S {
            fs::remove_dir_all(reached.join(&name))?;
            info!(path = %data_dir.join(&name).display(), "removed the files from before a rejoin");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_an_old_rejoin_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let names = [
            "before-rejoin-1",
            "before-rejoin-2",
            "before-rejoin-1.mine",
            "raft",
        ];
        let paths = names.map(|name| dir.path().join(name));
        for path in &paths {
            fs::create_dir(path).unwrap();
            fs::write(path.join("vote"), "old").unwrap();
            if !path.ends_with("before-rejoin-2") {
                let opened = fs::File::open(path).unwrap();
                opened.set_modified(std::time::UNIX_EPOCH).unwrap();
            }
        }
        remove_rejoin_files(dir.path(), REJOIN_FILES_KEPT_S).unwrap();
        assert_eq!(paths.map(|path| path.exists()), [false, true, true, true]);
    }
}
