//! Changes of the metadata.
//!
//! A change is decided on the applied image. If the wait for a proposed change was abandoned,
//! nothing may be decided in the same term until its outcome is known: it may still be applied,
//! after a change that was decided without it. In another term it is ignored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use highwater_cluster::metadata::image::ClusterImage;
use highwater_protocol::ids::MetadataVersion;
use highwater_protocol::messages::RaftRecords;
use highwater_protocol::metadata_record::MetadataRecord;
use openraft::errors::{ClientWriteError, ForwardReason, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::sync::{oneshot, watch};

use super::error::ProposeError;
use super::types::{Outcome, TypeConfig};
use super::{Quorum, timers};

/// Maximum size of the records of one entry. An entry is never split, and a leader may be replaced if one takes longer than an
/// election timeout to reach a majority. The largest decisions, about 20,000 partitions of a broker, have some 2 MiB.
const ENTRY_BYTES_MAX: usize = 8 << 20;

pub(super) type Written =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// Repeats a write that openraft turns away without appending it, because no majority has responded within an election timeout.
/// Slow disks or links are enough for that, and this node decides for longer (`timers::contact_max`).
pub(super) async fn write_when_in_contact<F: Future<Output = Written>>(
    election_timeout: Duration,
    is_wanted: impl Fn() -> bool,
    write: impl Fn() -> F,
) -> Written {
    loop {
        match write().await {
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))
                if forward.reason == ForwardReason::LeaseExpired && is_wanted() => {}
            written => return written,
        }
        tokio::time::sleep(timers::confirmation_pause(election_timeout)).await;
    }
}

/// Number of abandoned changes with an unknown outcome, by term.
#[derive(Debug, Clone, Default)]
pub(super) struct InDoubt {
    by_term: Arc<watch::Sender<BTreeMap<u64, usize>>>,
}

impl InDoubt {
    /// Watches the numbers.
    pub(super) fn watch(&self) -> watch::Receiver<BTreeMap<u64, usize>> {
        self.by_term.subscribe()
    }

    fn any_in(&self, term: u64) -> bool {
        self.by_term.borrow().contains_key(&term)
    }

    fn add(&self, term: u64) {
        self.by_term.send_modify(|by_term| {
            *by_term.entry(term).or_default() += 1;
        });
    }

    fn remove(&self, term: u64) {
        self.by_term.send_modify(|by_term| {
            if let Some(count) = by_term.get_mut(&term) {
                *count -= 1;
                if *count == 0 {
                    by_term.remove(&term);
                }
            }
        });
    }
}

/// Waits for the outcome of a change. If it is dropped earlier, the outcome is unknown.
struct Waiting {
    term: u64,
    in_doubt: InDoubt,
    response: oneshot::Receiver<Written>,
    is_answered: bool,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if self.is_answered {
            return;
        }
        self.in_doubt.add(self.term);
        // After this, the sender sees that nobody waits, and removes the doubt.
        self.response.close();
        if self.response.try_recv().is_ok() {
            self.in_doubt.remove(self.term);
        }
    }
}

impl Quorum {
    /// The term in which this node may decide right now. Use this instead of
    /// [`Self::watch_leadership`], which is updated slightly after a change was abandoned: a
    /// decision made in between, even one that changes nothing, could be based on an image without
    /// that change.
    pub fn deciding_term(&self) -> Option<u64> {
        let term = *self.leadership.borrow();
        term.filter(|term| !self.in_doubt.any_in(*term))
    }

    /// Proposes records that were decided on the applied image in this term, and waits until this
    /// node has applied them. Returns the index of their entry.
    ///
    /// Cancel safety: after a dropped call the outcome is unknown, and this node does not lead
    /// until it is known.
    ///
    /// # Errors
    /// [`ProposeError`]. After [`ProposeError::Unknown`] the records may still be applied, also by
    /// the next leader.
    pub fn propose<'a>(
        &'a self,
        term: u64,
        records: &'a [MetadataRecord],
    ) -> BoxFuture<'a, Result<u64, ProposeError>> {
        Box::pin(async move {
            if self.deciding_term() != Some(term) {
                return Err(self.not_leader());
            }
            let entry = RaftRecords {
                decided_in: term,
                records: encode(&self.applied().image, records)
                    .map_err(ProposeError::Contradiction)?,
            };
            let bytes = entry.records.iter().map(|record| record.len() + 4).sum();
            if bytes > ENTRY_BYTES_MAX {
                return Err(ProposeError::TooLarge {
                    bytes,
                    bytes_max: ENTRY_BYTES_MAX,
                });
            }
            self.write(entry).await
        })
    }

    pub(super) async fn write(&self, entry: RaftRecords) -> Result<u64, ProposeError> {
        let term = entry.decided_in;
        let (sender, response) = oneshot::channel();
        let mut waiting = Waiting {
            term,
            in_doubt: self.in_doubt.clone(),
            response,
            is_answered: false,
        };
        let (raft, in_doubt) = (self.raft.clone(), self.in_doubt.clone());
        let timeout = self.election_timeout;
        self.runtime.spawn(async move {
            let write = || raft.client_write(entry.clone());
            let written = write_when_in_contact(timeout, || !sender.is_closed(), write).await;
            if sender.send(written).is_err() {
                in_doubt.remove(term);
            }
        });
        let limit = timers::proposal_limit(self.election_timeout);
        let answered = tokio::select! {
            biased;
            answered = tokio::time::timeout(limit, &mut waiting.response) => answered
                .map_err(|_| ProposeError::Unknown("it was not committed in time".to_owned()))?,
            () = self.is_deposed(term) => {
                let reason = "this node no longer leads the metadata quorum";
                return Err(ProposeError::Unknown(reason.to_owned()));
            }
        };
        let written =
            answered.map_err(|_| ProposeError::Unknown("this broker is stopping".to_owned()))?;
        waiting.is_answered = true;
        // This also applies if another node leads now, because the entry may already be in the log.
        let written = written.map_err(|error| ProposeError::Unknown(error.to_string()))?;
        match written.data {
            Outcome::Applied => Ok(written.log_id.index),
            Outcome::OtherTerm(_) => Err(ProposeError::NotApplied),
            Outcome::Contradiction(reason) => Err(ProposeError::Contradiction(reason)),
        }
    }

    /// Waits until another leader has been in place for so long that openraft, which usually
    /// responds when the leader changes, will not respond any more.
    async fn is_deposed(&self, term: u64) {
        let mut leadership = self.leadership.clone();
        loop {
            let lost = leadership.wait_for(|leads| *leads != Some(term));
            if lost.await.is_err() {
                return;
            }
            let back = leadership.wait_for(|leads| *leads == Some(term));
            let back = tokio::time::timeout(self.election_timeout, back);
            if !matches!(back.await, Ok(Ok(_))) {
                return;
            }
        }
    }
}

/// Encodes records that are to be applied to this image, in order. Records that the `metadata.version`
/// in force does not have are rejected, because other brokers could not read them.
fn encode(image: &ClusterImage, records: &[MetadataRecord]) -> Result<Vec<Bytes>, String> {
    let versions = versions_in_force(image, records)?;
    let records = records.iter().zip(versions);
    records
        .map(|(record, in_force)| record.encode(in_force).map_err(|error| error.to_string()))
        .collect()
}

/// The metadata version that is in force for each record, after the records before it: the first
/// records of a cluster follow the one that sets its version.
fn versions_in_force(
    image: &ClusterImage,
    records: &[MetadataRecord],
) -> Result<Vec<MetadataVersion>, String> {
    let mut image = ClusterImage::clone(image);
    let versions = records.iter().map(|record| {
        let in_force = image.metadata_version();
        image.apply(record).map_err(|error| error.to_string())?;
        Ok(in_force)
    });
    versions.collect()
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::ClusterId;

    use super::*;

    #[test]
    fn a_metadata_version_upgrade_takes_effect_from_the_next_record_in_the_same_batch() {
        let cluster_id = ClusterId::from_bytes([1; 16]);
        let version = MetadataVersion::new(2);
        let records = [
            MetadataRecord::ClusterCreated { cluster_id },
            MetadataRecord::MetadataVersionRaised { version },
            MetadataRecord::ProducerIdsAllocated {
                next: highwater_protocol::ids::ProducerId::new(1000),
            },
        ];
        let versions = versions_in_force(&ClusterImage::default(), &records).unwrap();
        assert_eq!(
            versions,
            [MetadataVersion::FIRST, MetadataVersion::FIRST, version]
        );
    }
}
