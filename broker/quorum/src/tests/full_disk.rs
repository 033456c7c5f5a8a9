//! A node with a full disk. The tests need permission to mount a file system; otherwise they are
//! skipped with a message.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use highwater_protocol::messages::ConfigEntry;
use highwater_protocol::metadata_record::MetadataRecord;
use tokio::time::Instant;

use super::cluster::{Cluster, ELECTION_TIMEOUT, has_topic, topic, until};
use crate::{ProposeError, snapshot_file};

#[allow(
    unreachable_pub,
    dead_code,
    reason = "it is public in the crate that it is borrowed from"
)]
#[path = "../../../../tests/harness/src/small_disk.rs"]
mod small_disk;
use small_disk::SmallDisk;

const PAGE: u64 = 4096;

/// A file that fills a disk except for a few pages.
struct Filler(PathBuf);

impl Filler {
    fn fill(disk: &Path, pages_left: u64) -> Self {
        let path = disk.join("filler");
        let mut file = File::create(&path).unwrap();
        let mut written = 0;
        while file.write_all(&[1; PAGE as usize]).is_ok() {
            written += PAGE;
        }
        file.set_len(written - pages_left * PAGE).unwrap();
        Self(path)
    }

    fn remove(self) {
        std::fs::remove_file(self.0).unwrap();
    }
}

/// Puts the directory with a node's votes and snapshots on a small disk.
fn on_small_disk(cluster: &mut Cluster, id: u32) -> Option<(PathBuf, SmallDisk)> {
    let raft = cluster.prepare_dir(id).join("raft");
    std::fs::create_dir(&raft).unwrap();
    let disk = SmallDisk::mount(&raft, 1)?;
    Some((raft, disk))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_keeps_committing_while_a_snapshot_waits_for_disk_space() {
    let mut cluster = Cluster::new();
    cluster.snapshot_entries = 20;
    let Some((raft, _disk)) = on_small_disk(&mut cluster, 1) else {
        return;
    };
    cluster.form().await;
    cluster.propose(0).await;
    let filler = Filler::fill(&raft, 0);
    cluster.propose_each(1..100).await;
    assert!(cluster.quorum(1).watch_failure().borrow().is_none());
    assert_eq!(snapshot_file::find(&raft).unwrap(), [] as [PathBuf; 0]);
    filler.remove();
    // A second snapshot follows at once. The disk must not be full again between its file and its purge.
    let is_purged = || {
        cluster
            .quorum(1)
            .log
            .purged()
            .is_some_and(|id| id.index > 80)
    };
    until("there is a snapshot, and the log was purged", is_purged).await;
    // The wait does not delay a shutdown.
    let _filler = Filler::fill(&raft, 0);
    cluster.propose_each(100..150).await;
    cluster.stop(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_installs_the_leaders_snapshot_once_it_has_disk_space() {
    let mut cluster = Cluster::purged(300).await;
    let Some((raft, _disk)) = on_small_disk(&mut cluster, 2) else {
        return;
    };
    // Enough space for a vote, but not for the snapshot.
    let filler = Filler::fill(&raft, 3);
    cluster.join(2).await;
    until("the vote is stored", || raft.join("vote").exists()).await;
    cluster.propose_each(300..330).await;
    assert!(!has_topic(&cluster.quorum(2).applied(), 0));
    assert!(cluster.quorum(2).watch_failure().borrow().is_none());
    filler.remove();
    cluster.all_have([2], 329).await;
    assert!(cluster.quorum(2).log.purged().is_some());
}

/// A record of nearly one MiB, so that the log soon needs another segment.
fn large_topic(number: u32) -> MetadataRecord {
    let config = |key: u32| ConfigEntry {
        key: key.to_string(),
        value: "x".repeat(60_000),
    };
    let mut record = topic(number);
    let MetadataRecord::TopicCreated { configs, .. } = &mut record else {
        unreachable!("it is a topic")
    };
    *configs = (0..15).map(config).collect();
    record
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_full_disk_steps_down_promptly_and_is_replaced() {
    let mut cluster = Cluster::new();
    let dir = cluster.prepare_dir(1).to_owned();
    let Some(_disk) = SmallDisk::mount(&dir, 64) else {
        return;
    };
    cluster.form().await;
    for id in 2..=3 {
        cluster.join(id).await;
    }
    cluster.set_voters(1..=3).await;
    let (leader, term) = cluster.leader().await;
    assert_eq!(leader, 1);
    let filler = Filler::fill(&dir, 0);
    let mut number = 0;
    let waited = loop {
        let began = Instant::now();
        let change = [large_topic(number)];
        match cluster.quorum(1).propose(term, &change).await {
            Ok(_) => number += 1,
            Err(error) => {
                assert!(matches!(error, ProposeError::Unknown(_)), "{error}");
                break began.elapsed();
            }
        }
        assert!(number < 100, "the disk did not fill up");
    };
    // Two election timeouts until the leader gives up, and one more for a response that may still
    // arrive.
    assert!(waited < ELECTION_TIMEOUT * 8, "{waited:?}");
    assert_eq!(*cluster.quorum(1).watch_leadership().borrow(), None);
    assert_ne!(cluster.quorum(1).leader(), Some(super::cluster::node(1)));
    cluster.leader_other_than(1).await;
    cluster.replicate([2, 3], 1000).await;
    filler.remove();
    cluster.all_have([1], 1000).await;
    assert!(cluster.quorum(1).watch_failure().borrow().is_none());
}
