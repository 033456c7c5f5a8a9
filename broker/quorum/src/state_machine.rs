//! The state machine: the cluster image that results from the committed entries, published at every
//! change.
//!
//! The image is in memory; the snapshots and the log after them are durable. Applying uses neither
//! a clock nor randomness, so every node gets the same image.
//!
//! An entry holds the records that result from a decision, and not a command, so it gives the same result in every version. It is
//! applied as a whole or not at all. It also carries the term in which it was decided, and can end up in the log under another one
//! if the controller lost the leadership and won it again meanwhile. Every node then ignores its records, and the proposer gets an
//! error.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use futures_util::{Stream, StreamExt};
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::messages::RaftRecords;
use highwater_protocol::metadata_record::{MetadataRecord, MetadataRecordError};
use highwater_protocol::metadata_version::MetadataVersions;
use highwater_storage::data_dir::pinned::reach;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;

use super::io_retry::IoRetry;
use super::snapshot_file::{self, Loaded, SnapshotError};
use super::snapshot_store::{Builder, SnapshotStore};
use super::types::{LogId, Outcome, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

/// The state that this node has applied.
#[derive(Debug)]
pub struct Applied {
    /// Index of the last applied entry; also 0 before the first.
    pub index: u64,
    /// The cluster.
    pub image: Arc<ClusterImage>,
}

/// Why the state machine has failed. openraft may report only that it has stopped.
#[derive(Debug, Clone, Default)]
pub(super) struct FirstError(Arc<OnceLock<String>>);

impl FirstError {
    pub(super) fn get(&self) -> Option<&str> {
        self.0.get().map(String::as_str)
    }

    fn note(&self, error: &impl ToString) -> io::Error {
        io::Error::other(self.0.get_or_init(|| error.to_string()).as_str())
    }
}

/// The state machine.
#[derive(Debug)]
pub(crate) struct StateMachine {
    last: Option<LogId>,
    membership: StoredMembership,
    image: Arc<ClusterImage>,
    published: watch::Sender<Arc<Applied>>,
    /// The versions of the metadata that this build supports. The node stops when the cluster uses
    /// another.
    known: MetadataVersions,
    store: Arc<SnapshotStore>,
    first_error: FirstError,
}

impl StateMachine {
    /// Starts from the newest snapshot in `dir`. `purged` is the last entry that is only available
    /// in a snapshot.
    pub(crate) fn open(
        dir: &Path,
        purged: Option<LogId>,
        io_retry: IoRetry,
        known: MetadataVersions,
    ) -> Result<Self, SnapshotError> {
        snapshot_file::remove_unfinished(dir)?;
        let mut newest = None;
        for path in snapshot_file::find(dir)? {
            match snapshot_file::read(&mut File::open(reach(&path))?, &known) {
                Ok(loaded) => {
                    newest = Some((path, loaded));
                    break;
                }
                Err(error @ SnapshotError::Build(_)) => return Err(error),
                // Without purged entries the log is complete and no snapshot is needed. With purged
                // entries only the newest snapshot will do, so an older one must not replace it.
                Err(error) if purged.is_none() => {
                    tracing::warn!(path = %path.display(), %error, "ignored a damaged snapshot; the log is complete");
                }
                Err(error) => return Err(error),
            }
        }
        let mut machine = Self {
            last: None,
            membership: StoredMembership::default(),
            image: Arc::default(),
            published: watch::Sender::new(Arc::new(Applied {
                index: 0,
                image: Arc::default(),
            })),
            store: Arc::new(SnapshotStore::new(dir.to_owned(), io_retry, known.clone())),
            known,
            first_error: FirstError::default(),
        };
        if let Some((path, loaded)) = newest {
            machine.store.found(loaded.meta.clone(), path);
            machine.take(loaded);
        }
        if machine.last < purged {
            return Err(SnapshotError::Damaged(
                "entries were purged, but no snapshot contains them",
            ));
        }
        Ok(machine)
    }

    /// Watches the applied state.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Applied>> {
        self.published.subscribe()
    }

    pub(super) fn first_error(&self) -> FirstError {
        self.first_error.clone()
    }

    pub(super) fn store(&self) -> Arc<SnapshotStore> {
        Arc::clone(&self.store)
    }

    fn take(&mut self, loaded: Loaded) {
        self.last = loaded.meta.last_log_id;
        self.membership = loaded.meta.last_membership;
        self.image = Arc::new(loaded.image);
        self.publish();
    }

    fn publish(&self) {
        self.published.send_replace(Arc::new(Applied {
            index: self.last.map_or(0, |id| id.index),
            image: Arc::clone(&self.image),
        }));
    }
}

/// Applies the records of one entry: all or none.
pub(super) fn apply_records(
    image: &mut ClusterImage,
    id: LogId,
    entry: RaftRecords,
) -> Result<Outcome, MetadataRecordError> {
    // Decoded even if they are ignored: a node that cannot read an entry which others can read must
    // stop.
    let records: Vec<_> = entry
        .records
        .into_iter()
        .map(MetadataRecord::decode_stored)
        .collect::<Result<_, _>>()?;
    if entry.decided_in != id.leader_id.term {
        return Ok(Outcome::OtherTerm(id.leader_id.term));
    }
    let before = (records.len() > 1).then(|| image.clone());
    for record in &records {
        if let Err(error) = image.apply(record) {
            // The leader had applied the records to the same image before it proposed them.
            tracing::error!(index = id.index, %error, "an entry contradicts the metadata and is ignored");
            if let Some(before) = before {
                *image = before;
            }
            return Ok(Outcome::Contradiction(error.to_string()));
        }
    }
    Ok(Outcome::Applied)
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = File;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut outcomes = Vec::new();
        let mut changed: Option<ClusterImage> = None;
        let first_error = self.first_error();
        while let Some(next) = entries.next().await {
            let (entry, proposer) = next.map_err(|error| first_error.note(&error))?;
            let id = entry.log_id;
            let outcome = match entry.payload {
                EntryPayload::Blank => Outcome::Applied,
                EntryPayload::Normal(records) => {
                    let image = changed.get_or_insert_with(|| ClusterImage::clone(&self.image));
                    let outcome = apply_records(image, id, records)
                        .map_err(|error| first_error.note(&error))?;
                    // This build might misread the following records as known ones.
                    self.known
                        .check(image.metadata_version())
                        .map_err(|error| first_error.note(&error))?;
                    outcome
                }
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(id), membership);
                    Outcome::Applied
                }
            };
            self.last = Some(id);
            outcomes.extend(proposer.map(|proposer| (proposer, outcome)));
        }
        if let Some(image) = changed {
            self.image = Arc::new(image);
        }
        self.publish();
        // Only now, because the proposer makes its next decision on the published image.
        for (proposer, outcome) in outcomes {
            proposer.send(outcome);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let meta = SnapshotMeta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
        };
        let (image, store) = (Arc::clone(&self.image), Arc::clone(&self.store));
        Builder { meta, image, store }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: File) -> io::Result<()> {
        let installed = self.store.install(meta, snapshot).await;
        self.take(installed.map_err(|error| self.first_error.note(&error))?);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        match self.store.open_verified().await {
            Ok(snapshot) => Ok(snapshot),
            // Another node would reject the damaged snapshot. Its contents are still in memory, so
            // build a new one.
            Err(error) => {
                tracing::error!(%error, "the snapshot cannot be used; building a new one");
                let mut builder = self.get_snapshot_builder().await;
                let built = builder.build_snapshot().await;
                built
                    .map(Some)
                    .map_err(|error| self.first_error.note(&error))
            }
        }
    }
}
