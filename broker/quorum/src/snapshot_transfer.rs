//! Divides a snapshot into parts on the leader, and puts them together on the node that receives it.
//!
//! A part names the id in the head of its file. So parts with the same id have the same bytes at the same offset, and a part
//! that comes late or twice never damages the file. The receiver verifies the whole file before openraft gets it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::RaftSnapshotRequest;
use highwater_protocol::metadata_version::MetadataVersions;
use thiserror::Error;

use super::snapshot_file::{self, SnapshotError};
use super::snapshot_store::{SnapshotStore, blocking};
use super::types::{Snapshot, Vote};
use super::wire;

/// A snapshot that is being sent.
#[derive(Debug)]
pub(super) struct SnapshotSource {
    /// What all parts have in common.
    head: RaftSnapshotRequest,
    file: Arc<File>,
    length: u64,
}

impl SnapshotSource {
    pub(super) async fn open(
        target: NodeId,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<Self, SnapshotError> {
        blocking(move || {
            let mut file = snapshot.snapshot;
            let id = snapshot_file::read_id(&mut file)?;
            Ok(Self {
                head: wire::snapshot_out(target, &vote, id, &snapshot.meta),
                length: file.metadata()?.len(),
                file: Arc::new(file),
            })
        })
        .await
    }

    /// The part at `offset`, of at most `bytes_max`.
    pub(super) async fn part(
        &self,
        offset: u64,
        bytes_max: usize,
    ) -> Result<RaftSnapshotRequest, SnapshotError> {
        let bytes = (self.length - offset).min(bytes_max as u64);
        let file = Arc::clone(&self.file);
        let data = blocking(move || {
            let mut data = vec![0; bytes as usize];
            file.read_exact_at(&mut data, offset)?;
            Ok(data)
        });
        Ok(RaftSnapshotRequest {
            offset,
            data: data.await?.into(),
            done: offset + bytes == self.length,
            ..self.head.clone()
        })
    }
}

/// Why a part was not taken.
#[derive(Debug, Error)]
pub(super) enum PartError {
    /// The sender must begin again.
    #[error("the part of the snapshot does not follow the parts that this node has")]
    Gap,
    /// The parts before it are discarded, to free their disk space.
    #[error("cannot store a snapshot of the metadata: {0}")]
    Store(SnapshotError),
    /// It was the last part, and the whole is damaged or not the announced snapshot. openraft would stop because of that.
    #[error(transparent)]
    Whole(SnapshotError),
}

/// Collects the parts of one snapshot at a time.
#[derive(Debug)]
pub(super) struct SnapshotSink {
    store: Arc<SnapshotStore>,
    known: MetadataVersions,
    received: tokio::sync::Mutex<Option<Received>>,
}

#[derive(Debug)]
struct Received {
    id: String,
    file: File,
    /// The file has every byte before this position.
    end: u64,
}

impl SnapshotSink {
    pub(super) fn new(store: Arc<SnapshotStore>, known: MetadataVersions) -> Self {
        Self {
            store,
            known,
            received: tokio::sync::Mutex::default(),
        }
    }

    /// Stores a part. Returns the verified snapshot after the last one.
    pub(super) async fn take(
        &self,
        part: RaftSnapshotRequest,
    ) -> Result<Option<Snapshot>, PartError> {
        let mut current = self.received.lock().await;
        let follows = |now: &mut Received| now.id == part.snapshot_id && part.offset <= now.end;
        let mut received = match current.take_if(follows) {
            Some(received) => received,
            None if part.offset == 0 => {
                *current = None;
                Received {
                    id: part.snapshot_id.clone(),
                    file: self.store.unnamed_file().await.map_err(PartError::Store)?,
                    end: 0,
                }
            }
            None => return Err(PartError::Gap),
        };
        let (data, offset) = (part.data.clone(), part.offset);
        let written = blocking(move || {
            received.file.write_all_at(&data, offset)?;
            received.end = received.end.max(offset + data.len() as u64);
            Ok(received)
        });
        let received = written.await.map_err(PartError::Store)?;
        if !part.done {
            *current = Some(received);
            return Ok(None);
        }
        drop(current);
        let (meta, known) = (wire::snapshot_meta_in(&part), self.known.clone());
        let verified = blocking(move || {
            let mut snapshot = received.file;
            snapshot_file::read_announced(&mut snapshot, &meta, &known)?;
            Ok(Some(Snapshot { meta, snapshot }))
        });
        verified.await.map_err(PartError::Whole)
    }
}
