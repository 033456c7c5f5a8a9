//! A start without a vote and a metadata log that it can rely on does by itself what `highwater quorum rejoin` does: after
//! damage, on an empty disk, and on a disk that comes back after another one has replaced it. It waits until the other brokers
//! can make up for the loss.
//!
//! # What a start does about damage
//!
//! A start that needs a rejoin ends, and a second one in the same process begins with it. It fails if it knows of no other node.
//!
//! | Damaged, missing or too old | Result |
//! |---|---|
//! | `raft/committed`, or a snapshot while the log is complete | The broker starts without it. |
//! | `broker-epoch` | The broker starts, and its replicas count as restored from a backup. |
//! | `raft/purged` | It is written again from the snapshot. |
//! | the metadata log after its recovery point | The end is cut off, and the leader sends those entries again. |
//! | `data-dir` | It is written again, and the replicas count as restored from a backup. |
//! | `data-dir`, beside a journal | The node rejoins without the journal, but only when an empty directory could replace it. |
//! | `identity` is missing | It is written again from the metadata, if the directory has only one generation of the quorum. |
//! | `identity` cannot be parsed, or contradicts the metadata | The node rejoins. |
//! | `raft/vote`, a snapshot that is needed, or the rest of the metadata log | The node rejoins. |
//!
//! Damage to the quorum's files says nothing about the replicas, so after such a rejoin they count as at any other start. But if
//! the metadata log was missing or too short, the last stop counts as unclean, because other logs may have lost records too.
//!
//! The command `highwater quorum rejoin` also serves directories that were put back, so its replicas always count as restored from
//! a backup. They are then not eligible until they have caught up, unless a replica is the only copy of its partition.
//!
//! # A directory that was replaced
//!
//! It lacks the votes and entries of its successor. So before a node sends a Raft message on a connection, it compares the
//! directory that responds there with its applied metadata. The old directory cannot win an election either, because every majority
//! has a voter with the entry that replaced it. The comparison misses a replacement on a voter that has stored that entry, but has
//! not yet learned of its commit.

use std::time::{Duration, Instant};

use highwater_config::BrokerConfig;
use highwater_protocol::ids::DirectoryId;
use highwater_protocol::messages::DiscoverResponse;
use highwater_storage::data_dir::layout;
use highwater_storage::data_dir::lost_identity::DirectoryIdentity;
use highwater_storage::data_dir::pinned::reach;
use highwater_storage::{DirectoryLock, OpenError};
use thiserror::Error;
use tracing::warn;

use crate::cluster::identity::{Identity, Stage};
use crate::membership::formation::{
    FormationError, Join, NOT_A_MEMBER, Newcomer, NewcomerListeners, Offer, responding,
};
use crate::membership::rejoin::{self, Consent, RejoinError, Rejoined, Replicas};
use crate::shared::readiness::Readiness;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// Interval of the log lines that name what the broker waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The controller's reason would speak of another directory, and advise giving up records that this one has.
const WITHOUT_JOURNAL: &str = "other brokers to lead all its partitions, because its journal cannot be replayed without the damaged \
    file `data-dir`. If a partition has no other replica, stop this broker and run `highwater quorum rejoin`, which keeps the logs \
    and gives up only the journal";

/// What a replaced directory tells those who call. Without a quorum, that is how the other brokers and `doctor` learn the cause.
pub(super) const WAS_REPLACED: &str = "another data directory has replaced this broker's, which waits to rejoin. If there is no \
    controller, start the broker on the directory that it has used last: if its volume failed to mount and is back, that directory is \
    under the mount point";

/// What is wrong with a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// Its identity, its vote or its metadata log is damaged or missing.
    Metadata,
    /// The cluster has another directory for its node.
    Replaced,
}

/// Why a broker cannot repair itself, however long it waits. Unless a file operation has failed, nothing was changed.
#[derive(Debug, Error)]
pub(crate) enum Unrepairable {
    #[error("it knows of no other broker")]
    Alone,
    #[error("its metadata is that of another node than node.id")]
    OtherNode,
    #[error("the controller does not know its node")]
    Unknown,
    #[error(transparent)]
    Refused(#[from] FormationError),
    #[error(transparent)]
    Rejoin(#[from] RejoinError),
}

/// The repair of a data directory that is not open.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Repair<'a> {
    pub(crate) newcomer: &'a Newcomer,
    pub(crate) config: &'a BrokerConfig,
    pub(crate) readiness: &'a Readiness,
}

impl Repair<'_> {
    /// Prepares the directory for a start that fetches the metadata from the other nodes.
    ///
    /// # Errors
    /// [`Unrepairable`]
    pub(crate) async fn run(
        self,
        flaw: Flaw,
        listeners: NewcomerListeners<'_>,
    ) -> Result<Rejoined, Unrepairable> {
        let (newcomer, data_dir) = (self.newcomer, &self.config.data_dir);
        let lock = DirectoryLock::take(data_dir).map_err(RejoinError::from)?;
        let is_secured = newcomer.dialing.certificates.is_some();
        let (own, mut others) = rejoin::identify(data_dir, is_secured)?;
        others.remove(&own.node_id);
        if self.config.node_id.is_some_and(|node| node != own.node_id) {
            return Err(Unrepairable::OtherNode);
        }
        if others.is_empty() && newcomer.other_seeds().await.is_empty() {
            return Err(Unrepairable::Alone);
        }
        let others: Vec<String> = others.into_values().collect();
        let read = DirectoryIdentity::read(data_dir).map_err(OpenError::from);
        let (replicas, takes_over) = match read.map_err(RejoinError::from)? {
            DirectoryIdentity::Intact(_) if flaw == Flaw::Metadata => (Replicas::Kept, None),
            DirectoryIdentity::Intact(id) => (Replicas::Restored, Some((id, None))),
            // A journal that cannot be replayed may have the only copy of records, as a lost disk may.
            DirectoryIdentity::Lost(id) if reach(data_dir.join(layout::JOURNAL)).exists() => {
                (Replicas::Restored, Some((id, Some(WITHOUT_JOURNAL))))
            }
            DirectoryIdentity::Lost(_) | DirectoryIdentity::Unknown => (Replicas::Restored, None),
        };
        let waiting = async {
            let mut waits = Waits::new(self.readiness, flaw);
            if let Some((directory, why)) = takes_over {
                self.take_over(own, &others, directory, why, &mut waits)
                    .await?;
            }
            // Only now, because the replaced directory may have voted until then.
            self.consent(own, &others, &mut waits).await
        };
        // A broker with an empty disk must learn that the cluster exists, and not form another. The response names no node,
        // because this process does not act as one yet.
        let me = DiscoverResponse {
            cluster_id: Some(own.cluster_id),
            quorum: own.quorum,
            ..newcomer.introduction()
        };
        let error = match flaw {
            Flaw::Metadata => NOT_A_MEMBER,
            Flaw::Replaced => WAS_REPLACED,
        };
        let consent = responding(listeners, me, error, waiting).await?;
        Ok(rejoin::replace_files(data_dir, &consent, replicas, &lock)?)
    }

    /// Waits for a majority of the other voters.
    async fn consent(
        self,
        own: Identity,
        others: &[String],
        waits: &mut Waits<'_>,
    ) -> Result<Consent, Unrepairable> {
        loop {
            let others = others.iter().cloned().collect();
            match rejoin::ask(&self.newcomer.dialing, self.config, own, others).await {
                Err(RejoinError::NoQuorum(reason)) => {
                    let what = format!(
                        "a healthy metadata quorum without this node: {reason}. Start the other voters, each on the data \
                         directory that it has used last: if its volume failed to mount and is back, that directory is under \
                         the mount point. If a majority of them is lost for good, see `highwater quorum recover`"
                    );
                    waits.pause_for(&what).await;
                }
                consent => return Ok(consent?),
            }
        }
    }

    /// Waits until the controller takes `directory` for that of the node. With `why` its logs cannot be relied on: it then waits
    /// like an empty one, and gives that reason instead of the controller's.
    async fn take_over(
        self,
        own: Identity,
        others: &[String],
        directory: DirectoryId,
        why: Option<&str>,
        waits: &mut Waits<'_>,
    ) -> Result<(), Unrepairable> {
        let successor = Newcomer {
            node_id: Some(own.node_id),
            directory,
            ..self.newcomer.clone()
        };
        let offer = why.map_or(Offer::ToReturn, |_| Offer::ToReplace);
        loop {
            let consent = self.consent(own, others, waits).await?;
            let (controller, quorum) = (&consent.controller_address, consent.identity.quorum);
            match successor.join(controller, quorum, offer).await? {
                Join::Done(joined) if joined.stage == Stage::Member => return Ok(()),
                Join::Done(_) => return Err(Unrepairable::Unknown),
                Join::Wait { reason } => waits.pause_for(why.unwrap_or(&reason)).await,
            }
        }
    }
}

/// Tells `/readyz` and the log what a repair waits for.
struct Waits<'a> {
    readiness: &'a Readiness,
    flaw: Flaw,
    reported: Option<Instant>,
}

impl<'a> Waits<'a> {
    fn new(readiness: &'a Readiness, flaw: Flaw) -> Self {
        readiness.waits_for("rejoining its cluster");
        let reported = None;
        Self {
            readiness,
            flaw,
            reported,
        }
    }

    async fn pause_for(&mut self, what: &str) {
        let cause = match self.flaw {
            Flaw::Metadata => "",
            Flaw::Replaced => "another data directory has replaced this one; ",
        };
        let text = format!("{cause}rejoining its cluster: waiting for {what}");
        self.readiness.waits_for(&text);
        if self
            .reported
            .is_none_or(|last| last.elapsed() >= REPORT_INTERVAL)
        {
            self.reported = Some(Instant::now());
            warn!("{text}");
        }
        tokio::time::sleep(PAUSE).await;
    }
}
