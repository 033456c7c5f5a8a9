use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::sync::Arc;

use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::{MetadataVersion, NodeId};
use highwater_protocol::metadata_record::MetadataRecord;
use highwater_protocol::metadata_version::MetadataVersions;

use super::cluster::{Cluster, has_topic, topic, until};
use crate::io_retry::IoRetry;
use crate::snapshot_file::{self, SnapshotError};
use crate::snapshot_store::SnapshotStore;
use crate::snapshot_transfer::{PartError, SnapshotSink, SnapshotSource};
use crate::types::{Snapshot, SnapshotMeta, StoredMembership, Vote};

const KNOWN: MetadataVersions = MetadataVersions::KNOWN;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_far_behind_gets_a_snapshot() {
    let mut cluster = Cluster::purged(70).await;
    until("the log was purged after a snapshot", || {
        let described = cluster.quorum(1).describe();
        let snapshot = described.and_then(|quorum| quorum.snapshot_index);
        snapshot.is_some() && cluster.quorum(1).log.purged().is_some()
    })
    .await;
    cluster.join(2).await;
    cluster.all_have([2], 69).await;
    let applied = cluster.quorum(2).applied();
    assert!((0..70).all(|number| has_topic(&applied, number)));
    assert!(
        cluster.quorum(2).log.purged().is_some(),
        "entries that were purged can only come in a snapshot"
    );
    // Both nodes continue from their snapshots and the log entries after them.
    cluster.replicate([2], 70).await;
    for id in [1, 2] {
        cluster.restart(id).await;
        let applied = cluster.quorum(id).applied();
        assert!((0..=70).all(|number| has_topic(&applied, number)));
        let snapshots = snapshot_file::find(&cluster.dir(id).join("raft"));
        assert_eq!(snapshots.unwrap().len(), 1);
    }
    cluster.replicate([1, 2], 71).await;
    let images = [1, 2].map(|id| cluster.quorum(id).applied().image.snapshot());
    assert_eq!(images[0], images[1]);
}

fn image(topics: u32) -> ClusterImage {
    let mut image = ClusterImage::default();
    for number in 0..topics {
        image.apply(&topic(number)).unwrap();
    }
    image
}

fn meta() -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(super::log::log_id(3, 17)),
        last_membership: StoredMembership::default(),
    }
}

/// A snapshot of the image, in a directory of its own.
fn written(image: &ClusterImage) -> (tempfile::TempDir, std::path::PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let unplaced = snapshot_file::write(dir.path(), &meta(), image).unwrap();
    (dir, unplaced.place().unwrap())
}

#[test]
fn a_metadata_image_round_trips_through_a_snapshot_file() {
    let (dir, path) = written(&image(100));
    let loaded = snapshot_file::read(&mut File::open(&path).unwrap(), &KNOWN).unwrap();
    assert_eq!(loaded.meta, meta());
    assert_eq!(loaded.image, image(100));
    std::fs::write(dir.path().join("00-00.snapshot.tmp"), b"half").unwrap();
    assert_eq!(snapshot_file::find(dir.path()).unwrap(), [path]);
    snapshot_file::remove_unfinished(dir.path()).unwrap();
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

async fn source(path: &std::path::Path) -> SnapshotSource {
    let snapshot = Snapshot {
        meta: meta(),
        snapshot: File::open(path).unwrap(),
    };
    let opened = SnapshotSource::open(NodeId::new(2), Vote::new_committed(3, 1), snapshot);
    opened.await.unwrap()
}

#[tokio::test]
async fn parts_of_a_snapshot_may_come_twice_but_not_after_a_gap_or_from_another_file() {
    let ((dir, path), (_other_dir, other)) = (written(&image(20)), written(&image(20)));
    let (one, other) = (source(&path).await, source(&other).await);
    let store = SnapshotStore::new(dir.path().to_owned(), IoRetry::default(), KNOWN);
    let sink = SnapshotSink::new(Arc::new(store), KNOWN);
    let take = async |source: &SnapshotSource, offset, bytes| {
        sink.take(source.part(offset, bytes).await.unwrap()).await
    };
    assert!(matches!(take(&one, 100, 100).await, Err(PartError::Gap)));
    for offset in [0, 100, 0, 150] {
        assert!(matches!(take(&one, offset, 100).await, Ok(None)));
    }
    assert!(matches!(take(&one, 251, 100).await, Err(PartError::Gap)));
    assert!(matches!(take(&other, 250, 100).await, Err(PartError::Gap)));
    let mut whole = take(&one, 250, usize::MAX).await.unwrap().unwrap();
    let loaded = snapshot_file::read(&mut whole.snapshot, &KNOWN).unwrap();
    assert_eq!(loaded.image, image(20));
}

/// Release 0.4.0 rejects a snapshot otherwise.
#[tokio::test]
async fn a_part_names_the_id_in_the_head_of_its_snapshot() {
    let (_dir, path) = written(&image(1));
    let part = source(&path).await.part(0, 100).await.unwrap();
    let id = crate::wire::encoded(&part.snapshot_id);
    assert!(id.len() > 16 && part.data[12..].starts_with(&id));
}

#[test]
fn unrelated_files_are_neither_listed_nor_removed_as_snapshots() {
    let (dir, path) = written(&image(1));
    for name in ["._17-3.snapshot", "17-3 copy.snapshot", "backup.snapshot"] {
        std::fs::write(dir.path().join(name), b"other").unwrap();
    }
    snapshot_file::remove_others(dir.path(), &path);
    assert_eq!(snapshot_file::find(dir.path()).unwrap(), [path]);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 4);
}

#[test]
fn a_snapshot_with_an_unsupported_metadata_version_is_refused() {
    let mut newer = image(3);
    let version = MetadataVersion::new(KNOWN.highest.get() + 1);
    let raised = MetadataRecord::MetadataVersionRaised { version };
    newer.apply(&raised).unwrap();
    let (_dir, path) = written(&newer);
    let error = snapshot_file::read(&mut File::open(&path).unwrap(), &KNOWN).unwrap_err();
    assert!(matches!(error, SnapshotError::Build(_)), "{error}");
    let next = MetadataVersions {
        highest: version,
        ..KNOWN
    };
    let loaded = snapshot_file::read(&mut File::open(&path).unwrap(), &next).unwrap();
    assert_eq!(loaded.image, newer);
}

#[test]
fn every_changed_byte_of_a_snapshot_is_detected() {
    let (_dir, path) = written(&image(3));
    let length = std::fs::metadata(&path).unwrap().len();
    for at in 0..length {
        let mut file = File::options().read(true).write(true).open(&path).unwrap();
        let mut byte = [0];
        file.seek(SeekFrom::Start(at)).unwrap();
        file.read_exact(&mut byte).unwrap();
        let mut put = |byte| {
            file.seek(SeekFrom::Start(at)).unwrap();
            file.write_all(&[byte]).unwrap();
        };
        put(byte[0] ^ 0x10);
        let error = snapshot_file::read(&mut File::open(&path).unwrap(), &KNOWN);
        assert!(error.is_err(), "byte {at}");
        put(byte[0]);
    }
    assert!(snapshot_file::read(&mut File::open(&path).unwrap(), &KNOWN).is_ok());
    let file = File::options().write(true).open(&path).unwrap();
    file.set_len(length - 1).unwrap();
    let error = snapshot_file::read(&mut File::open(&path).unwrap(), &KNOWN);
    assert!(matches!(error, Err(SnapshotError::Io(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_snapshot_is_not_sent_to_others() {
    let mut cluster = Cluster::purged(50).await;
    let found = snapshot_file::find(&cluster.dir(1).join("raft")).unwrap();
    let mut file = File::options().write(true).open(&found[0]).unwrap();
    file.seek(SeekFrom::Start(100)).unwrap();
    file.write_all(b"rot").unwrap();
    drop(file);
    cluster.join(2).await;
    cluster.all_have([2], 49).await;
    assert!(cluster.quorum(2).watch_failure().borrow().is_none());
    assert!(cluster.quorum(1).watch_failure().borrow().is_none());
    let applied = cluster.quorum(2).applied();
    assert!((0..50).all(|number| has_topic(&applied, number)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_restarts_from_its_snapshot_if_the_file_with_the_raft_log_start_is_missing_or_zeroed()
 {
    let mut cluster = Cluster::purged(50).await;
    let dir = cluster.dir(1).join("raft");
    for (number, content) in [(50, None), (51, Some([0; 36]))] {
        cluster.stop(1).await;
        match content {
            Some(zeros) => std::fs::write(dir.join("purged"), zeros).unwrap(),
            None => std::fs::remove_file(dir.join("purged")).unwrap(),
        }
        crate::check_files(&dir, "").unwrap();
        cluster.start(1).await;
        cluster.replicate([1], number).await;
        let applied = cluster.quorum(1).applied();
        assert!((0..=number).all(|number| has_topic(&applied, number)));
    }
}
