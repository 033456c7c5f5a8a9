//! Measures the replicas on this broker's disk for the controller, which balances the disks.

use std::cmp::Reverse;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use highwater_config::BrokerConfig;
use highwater_config::Tiered;
use highwater_protocol::messages::{DiskReport, ReplicaSize};
use highwater_replica::partitions::Partitions;
use highwater_storage::Log;
use highwater_storage::data_dir::pinned::reach;
use tracing::error;

use crate::resources::spawn;
use crate::shared::Shared;
use crate::shared::replicas::Replicas;

/// Most replicas in a report, and the smallest that is worth a move.
const LISTED_MAX: usize = 4096;
const LISTED_BYTES_MIN: u64 = 64 << 10;

/// For this many logs, one more measurement of the free space passes without a report, up to a limit.
const LOGS_PER_SKIP: usize = 300;
const SKIPS_MAX: usize = 9;

/// Makes the reports that heartbeats carry.
pub(super) struct DiskReports {
    file_system: String,
    skips: usize,
    sizes: Sizes,
}

/// The sizes in the last report. They are measured again only after a change.
#[derive(Default)]
struct Sizes {
    changes: Option<u64>,
    evicts: bool,
    logs: usize,
    evictable_bytes: u64,
    listed: Vec<ReplicaSize>,
    other_replica_bytes: u64,
}

impl DiskReports {
    pub(super) fn new(shared: &Shared) -> Self {
        let name = file_system_of(&shared.config.data_dir);
        Self {
            file_system: name.unwrap_or_else(|| format!("node {}", shared.cluster.node_id)),
            skips: 0,
            sizes: Sizes::default(),
        }
    }

    /// The free space has just been measured, so it fits the sizes that the replicas have now.
    pub(super) async fn on_measured(&mut self, shared: &Arc<Shared>) {
        if self.skips > 0 || shared.replicas.disk.total_bytes() == 0 {
            self.skips = self.skips.saturating_sub(1);
            return;
        }
        let (shared, file_system) = (Arc::clone(shared), self.file_system.clone());
        let sizes = std::mem::take(&mut self.sizes);
        match spawn::blocking(move || report(&shared.config, &shared.replicas, file_system, sizes))
            .await
        {
            Ok(sizes) => {
                self.skips = (sizes.logs / LOGS_PER_SKIP).min(SKIPS_MAX);
                self.sizes = sizes;
            }
            Err(error) => error!(%error, "the sizes of the replicas were not measured"),
        }
    }
}

/// A device number means something only within one run of one kernel, which the containers of a machine share.
fn file_system_of(dir: &Path) -> Option<String> {
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let device = std::fs::metadata(reach(dir)).ok()?.dev();
    Some(format!("{}:{device}", boot.trim()))
}

/// Leaves a report for the next heartbeat.
fn report(config: &BrokerConfig, replicas: &Replicas, file_system: String, last: Sizes) -> Sizes {
    let free_bytes_min = config.storage.min_free_bytes;
    // Eviction begins at twice the minimum. If the disk has become full all the same, it cannot be counted on.
    let evicts = free_bytes_min > 0 && !replicas.is_disk_low();
    let sizes = measure(&replicas.partitions, evicts, last);
    replicas.disk.put_report(DiskReport {
        file_system,
        total_bytes: replicas.disk.total_bytes(),
        free_bytes: replicas.disk.free_bytes(),
        free_bytes_min,
        evictable_bytes: sizes.evictable_bytes,
        replicas: sizes.listed.clone(),
        other_replica_bytes: sizes.other_replica_bytes,
    });
    sizes
}

fn measure(partitions: &Partitions, evicts: bool, mut last: Sizes) -> Sizes {
    if partitions.is_unchanged(&mut last.changes) && last.evicts == evicts {
        return last;
    }
    let mut evictable_bytes = 0;
    let mut replicas = Vec::new();
    for online in partitions.online() {
        let size = online.log().disk_bytes();
        let is_tiered = online.config().tiered == Tiered::On;
        let bytes = if evicts && is_tiered {
            online.unuploaded_bytes() + Log::OWN_DISK_BYTES
        } else {
            size
        };
        evictable_bytes += size.saturating_sub(bytes);
        let (topic_id, partition) = online.key();
        replicas.push(ReplicaSize {
            topic_id,
            partition,
            bytes,
        });
    }
    let logs = replicas.len();
    let other_replica_bytes = keep_largest(&mut replicas);
    Sizes {
        changes: last.changes,
        evicts,
        logs,
        evictable_bytes,
        listed: replicas,
        other_replica_bytes,
    }
}

/// Keeps the replicas that a report lists. Returns the average size of the others.
fn keep_largest(replicas: &mut Vec<ReplicaSize>) -> u64 {
    replicas.sort_unstable_by_key(|one| Reverse(one.bytes));
    let large = replicas.partition_point(|one| one.bytes >= LISTED_BYTES_MIN);
    let others = replicas.split_off(large.min(LISTED_MAX));
    let bytes: u64 = others.iter().map(|one| one.bytes).sum();
    bytes / others.len().max(1) as u64
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{PartitionId, TopicId};
    use highwater_protocol::messages::Acks;
    use highwater_replica::test_replica::Replica;
    use highwater_storage::{Background, Durability, EngineOptions};

    use super::*;

    #[test]
    fn the_replicas_are_measured_again_only_after_a_change() {
        let options = EngineOptions {
            background: Background::Manual,
            ..EngineOptions::default()
        };
        let replica = Replica::open(1, Durability::Replicated, options);
        replica.lead(1, &[1], 1);
        let mut sizes = Sizes::default();
        let mut is_measured = |evicts| {
            sizes.logs = 0;
            sizes = measure(&replica.partitions, evicts, std::mem::take(&mut sizes));
            sizes.logs == 1
        };
        assert!(is_measured(false));
        assert!(!is_measured(false));
        replica.append(1, "x", Acks::Leader).unwrap();
        assert!(is_measured(false));
        assert!(is_measured(true));
        assert!(!is_measured(true));
    }

    #[test]
    fn a_disk_report_lists_a_bounded_number_of_the_largest_replicas() {
        let replica = |bytes: u64| ReplicaSize {
            topic_id: TopicId::from_bytes([1; 16]),
            partition: PartitionId::ZERO,
            bytes,
        };
        let mut few = vec![replica(100), replica(1 << 20), replica(300)];
        assert_eq!(keep_largest(&mut few), 200);
        assert_eq!(few, [replica(1 << 20)]);
        let mut many = vec![replica(1 << 20); LISTED_MAX];
        many.push(replica(1 << 30));
        assert_eq!(keep_largest(&mut many), 1 << 20);
        assert_eq!((many.len(), many[0].bytes), (LISTED_MAX, 1 << 30));
    }

    #[test]
    fn directories_on_one_file_system_report_the_same_name() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let name = file_system_of(one.path()).unwrap();
        assert_eq!(file_system_of(other.path()).unwrap(), name);
        assert_ne!(file_system_of(Path::new("/proc")).unwrap(), name);
    }
}
