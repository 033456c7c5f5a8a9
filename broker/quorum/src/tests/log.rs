//! The log store after restarts, failures and damage.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use highwater_protocol::ids::{NodeId, QuorumGeneration};
use highwater_protocol::record_batch::BatchHeader;
use highwater_storage::io::disk::Disk;
use highwater_storage::io::sim_disk::{Dice, SimDisk};
use highwater_storage::{Background, EngineOptions};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::{EntryPayload, LogIdOptionExt, RaftLogReader};

use super::cluster::open_engine;
use crate::log_store::{LogStore, LogStoreError, decode_slice, raft_partition};
use crate::types::{Entry, LogId, Vote};

pub(super) fn log_id(term: u64, index: u64) -> LogId {
    crate::types::log_id(term, 1, index)
}

fn entry(term: u64, index: u64) -> Entry {
    Entry {
        log_id: log_id(term, index),
        payload: EntryPayload::Blank,
    }
}

fn dir() -> &'static Path {
    Path::new("/data/raft")
}

fn open(disk: &Arc<SimDisk>) -> Result<LogStore, LogStoreError> {
    let options = EngineOptions {
        disk: Arc::clone(disk) as Arc<dyn Disk>,
        background: Background::Manual,
        ..EngineOptions::default()
    };
    let engine = open_engine(Path::new("/data"), options);
    disk.create_dir_all(dir()).unwrap();
    disk.sync_dir(Path::new("/data")).unwrap();
    LogStore::open(&engine, dir(), (NodeId::new(7), QuorumGeneration::ZERO))
}

/// A store on a new disk, with a vote in this term.
async fn voted_in(term: u64) -> (Arc<SimDisk>, LogStore) {
    let disk = Arc::new(SimDisk::new());
    let mut store = open(&disk).unwrap();
    store.save_vote(&Vote::new(term, 1)).await.unwrap();
    (disk, store)
}

/// The disk of a closed store with a vote and one entry, both of term 5.
async fn disk_with_one_entry() -> Arc<SimDisk> {
    let (disk, mut store) = voted_in(5).await;
    append(&mut store, 5, 0..1).await;
    store.close().await;
    disk
}

async fn append(store: &mut LogStore, term: u64, indexes: Range<u64>) {
    let entries: Vec<_> = indexes.map(|index| entry(term, index)).collect();
    store.blocking_append(entries).await.unwrap();
}

async fn all(store: &mut LogStore) -> Vec<LogId> {
    let entries = store.try_get_log_entries(..).await.unwrap();
    entries.iter().map(|entry| entry.log_id).collect()
}

#[tokio::test]
async fn acknowledged_writes_survive_a_power_loss() {
    for seed in 0..20 {
        let (disk, mut store) = voted_in(1).await;
        append(&mut store, 1, 0..10).await;
        store.truncate_after(Some(log_id(1, 6))).await.unwrap();
        store.save_vote(&Vote::new_committed(2, 1)).await.unwrap();
        append(&mut store, 2, 7..9).await;
        store.purge(log_id(1, 3)).await.unwrap();
        store.close().await;
        drop(store);
        disk.crash(&mut Dice::new(seed));
        disk.restart();
        let mut store = open(&disk).unwrap();
        let vote = store.read_vote().await.unwrap();
        assert_eq!(vote, Some(Vote::new_committed(2, 1)));
        let expected = [(1, 4), (1, 5), (1, 6), (2, 7), (2, 8)];
        let expected = expected.map(|(term, index)| log_id(term, index));
        assert_eq!(all(&mut store).await, expected);
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(log_id(1, 3)));
        assert_eq!(state.last_log_id, Some(log_id(2, 8)));
        store.close().await;
    }
}

#[tokio::test]
async fn a_power_loss_at_any_step_leaves_a_prefix_with_all_acknowledged_writes() {
    let mut steps = 0;
    for step in 0.. {
        let (disk, mut store) = voted_in(1).await;
        append(&mut store, 1, 0..2).await;
        disk.lose_power_at(disk.operations() + step);
        let mut acknowledged = log_id(1, 1);
        let mut voted = Vote::new(1, 1);
        let mut purged = None;
        let outcome: Result<(), Box<dyn std::error::Error>> = async {
            store.blocking_append([entry(1, 2)]).await?;
            acknowledged = log_id(1, 2);
            store.save_vote(&Vote::new(2, 1)).await?;
            voted = Vote::new(2, 1);
            store.blocking_append([entry(2, 3)]).await?;
            acknowledged = log_id(2, 3);
            store.purge(log_id(1, 1)).await?;
            purged = Some(log_id(1, 1));
            // Purges beyond the end of the log, as after a snapshot.
            store.purge(log_id(2, 9)).await?;
            purged = Some(log_id(2, 9));
            store.blocking_append([entry(2, 10)]).await?;
            acknowledged = log_id(2, 10);
            Ok(())
        }
        .await;
        store.close().await;
        drop(store);
        disk.crash(&mut Dice::new(step));
        disk.restart();
        let mut store = open(&disk).unwrap_or_else(|error| panic!("step {step}: {error}"));
        let state = store.get_log_state().await.unwrap();
        let found_vote = store.read_vote().await.unwrap().unwrap();
        assert!(found_vote >= voted, "step {step}");
        assert!(state.last_purged_log_id >= purged, "step {step}");
        assert!(state.last_log_id >= Some(acknowledged), "step {step}");
        let entries = all(&mut store).await;
        let from = state.last_purged_log_id.next_index();
        let indexes: Vec<_> = entries.iter().map(|id| id.index).collect();
        let expected: Vec<_> = (from..state.last_log_id.next_index()).collect();
        assert_eq!(indexes, expected, "step {step}: no holes");
        // The log accepts new entries.
        let next = state.last_log_id.next_index();
        store.save_vote(&Vote::new(3, 1)).await.unwrap();
        append(&mut store, 3, next..next + 1).await;
        store.close().await;
        steps = step;
        if outcome.is_ok() {
            break;
        }
    }
    assert!(steps > 20, "{steps}");
}

#[tokio::test]
async fn after_a_failed_sync_nothing_is_written_any_more() {
    let (disk, mut store) = voted_in(1).await;
    append(&mut store, 1, 0..1).await;
    disk.fail_sync_after(0);
    assert!(store.blocking_append([entry(1, 1)]).await.is_err());
    assert!(store.save_vote(&Vote::new(2, 1)).await.is_err());
    assert!(store.purge(log_id(1, 0)).await.is_err());
    assert_eq!(store.read_vote().await.unwrap(), Some(Vote::new(1, 1)));
    store.close().await;
}

#[tokio::test]
async fn a_node_that_lost_its_log_or_its_vote_does_not_start() {
    let disk = disk_with_one_entry().await;
    disk.remove_file(&dir().join("vote")).unwrap();
    let error = open(&disk).expect_err("a log without a vote");
    assert!(matches!(error, LogStoreError::Lost(_)), "{error}");

    let (disk, store) = voted_in(5).await;
    store.close().await;
    drop(store);
    let log = Path::new("/data").join(raft_partition(QuorumGeneration::ZERO).dir_name());
    for name in disk.list(&log).unwrap() {
        disk.remove_file(&log.join(name.name)).unwrap();
    }
    disk.remove_dir(&log).unwrap();
    let error = open(&disk).expect_err("a vote without a log");
    assert!(matches!(error, LogStoreError::Lost(_)), "{error}");
}

/// No bit flip turns an entry into another valid entry.
#[tokio::test]
async fn a_flipped_bit_of_an_entry_is_found_when_it_is_read() {
    let disk = disk_with_one_entry().await;
    let log = Path::new("/data").join(raft_partition(QuorumGeneration::ZERO).dir_name());
    let names = disk.list(&log).unwrap();
    let segment = names.iter().find(|entry| entry.name.ends_with(".log"));
    let path = log.join(&segment.unwrap().name);
    let mut bytes = vec![0; disk.file_bytes(&path).unwrap() as usize];
    let file = disk.open(&path).unwrap();
    assert_eq!(file.read_at(&mut bytes, 0).unwrap(), bytes.len());
    let first = BatchHeader::parse(&bytes).unwrap().batch_bytes as usize;
    bytes.truncate(first);
    let mut found = 0;
    for bit in 0..first * 8 {
        let mut rotten = bytes.clone();
        rotten[bit / 8] ^= 1 << (bit % 8);
        let mut entries = Vec::new();
        match decode_slice(&rotten.into(), 0, &mut entries) {
            Ok(()) => assert_eq!(entries, [entry(5, 0)], "bit {bit}"),
            Err(_) => found += 1,
        }
    }
    // The checksum does not cover the base offset and the leader epoch, but the entry repeats both.
    assert!(found >= (first - 12) * 8, "{found}");
}

#[tokio::test]
async fn appending_an_entry_fails_if_its_term_does_not_fit_in_a_batch_header() {
    let term = u64::from(u32::MAX);
    let (_disk, mut store) = voted_in(term).await;
    assert!(store.blocking_append([entry(term, 0)]).await.is_err());
    store.close().await;
}

#[tokio::test]
async fn the_raft_commit_index_survives_a_restart() {
    let (disk, mut store) = voted_in(1).await;
    append(&mut store, 1, 0..5).await;
    for index in 0..4 {
        store.save_committed(Some(log_id(1, index))).await.unwrap();
    }
    store.close().await;
    drop(store);
    let mut store = open(&disk).unwrap();
    assert_eq!(store.read_committed().await.unwrap(), Some(log_id(1, 3)));
    store.close().await;
}
