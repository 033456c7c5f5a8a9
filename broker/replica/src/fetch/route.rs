//! Decides which replica serves a consumer (KIP-392).
//!
//! A follower refuses only with `NotLeader`. Clients reset their offsets at `OffsetOutOfRange`, and a follower cannot know whether
//! the leader has the records that it lacks.
//!
//! A consumer asks the leader first. Only the leader looks at `follower.reads`, so brokers that differ in it do not send a consumer
//! back and forth. Each reason for which a follower refuses has a counterpart that keeps the leader from choosing it:
//!
//! | The follower serves a consumer of its rack if | The leader redirects if |
//! |---|---|
//! | it has a lease, and is in the ISR of its image | the follower is in the ISR, and its broker is active |
//! | its last fetch had a response that agrees with its log | the follower has caught up lately, and is neither slow nor down |
//! | the offset is within its local log | the offset is committed, and within the log that the follower has reported |
//! | the topic is not compacted | the topic is not compacted, and the offset is not in a part that once was |
//!
//! A follower serves up to its own high watermark or last stable offset, and never reads the tier. These limits remain:
//!
//! - A follower that is cut off serves its old range until its fetch fails, its lease ends, or it learns that it has left the ISR.
//!   Until then consumers get no new records, and may get some that were trimmed since.
//! - Leader and follower learn of a change at different times. In between, a consumer can be sent back and forth.
//! - A leader cannot tell that a consumer does not reach a healthy follower, and keeps sending it there.

use std::sync::Arc;

use highwater_cluster::metadata::image::PartitionImage;
use highwater_cluster::metadata::locality::Locality;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::NodeId;
use highwater_protocol::messages::{EpochEnd, FetchPartition};

use super::Fetches;
use crate::api_error::ApiError;
use crate::key::Key;
use crate::partition::Partition;

/// Who serves a consumer of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// This broker, as the leader.
    Leader,
    /// This broker, as a follower.
    Follower,
    /// This broker leads, and sends the consumer to that follower.
    Redirect(NodeId),
}

impl Fetches<'_> {
    /// The local replica that a consumer asks for, and who serves the consumer. The caller checks the lease.
    ///
    /// # Errors
    /// The reason for the consumer, which may have to ask another broker.
    pub fn route(
        &self,
        key: Key,
        requested: &FetchPartition,
        locality: &Locality,
    ) -> Result<(Arc<Partition>, Route), ApiError> {
        if *locality == Locality::SameRack {
            let image = self.leaders.image.load();
            let topic = image.topic_by_id(key.0);
            if let Some(known) = topic.and_then(|topic| topic.partition(key.1))
                && known.leader != Some(self.leaders.node)
            {
                let followed = self
                    .followed(key, requested, known)
                    .map_err(back_to_leader)?;
                return Ok((followed, Route::Follower));
            }
        }
        let partition = self.leaders.find(key, requested.leader_epoch)?;
        // A committed offset may be beyond the part that is restored so far, and the consumer would reset it.
        partition.check_live(ErrorCode::OffsetNotAvailable)?;
        let follower = match locality {
            Locality::OtherRack(nearby) => partition.redirect(
                nearby,
                requested.offset,
                self.leaders.partitions.skipped_tick(),
            ),
            Locality::Unknown | Locality::SameRack => None,
        };
        Ok((partition, follower.map_or(Route::Leader, Route::Redirect)))
    }

    /// The replica, if this broker may serve the consumer as a follower. `known` is the partition in the metadata.
    fn followed(
        &self,
        key: Key,
        requested: &FetchPartition,
        known: &PartitionImage,
    ) -> Result<Arc<Partition>, &'static str> {
        if !known.isr.contains(&self.leaders.node) {
            return Err("it has no replica that is in sync");
        }
        if requested
            .leader_epoch
            .is_some_and(|epoch| epoch != known.leader_epoch)
        {
            return Err("it knows another leader epoch");
        }
        let partition = self.leaders.partitions.online_one(key);
        let partition = partition.ok_or("its replica is offline")?;
        if partition.check_live(ErrorCode::NotLeader).is_err() {
            return Err("the topic is being restored");
        }
        partition.admit_reader(known.leader_epoch, requested.offset)?;
        Ok(partition)
    }
}

/// Where the log differs from the one that a consumer has read, if the consumer names the epoch of its last batch (KIP-595).
///
/// An epoch that only the tier has seems to end at the local log start. That is never before its real end, so no divergence
/// is found where there is none.
///
/// # Errors
/// The epoch is newer than the log.
pub fn divergence(
    partition: &Partition,
    requested: &FetchPartition,
) -> Result<Option<EpochEnd>, ApiError> {
    let Some(epoch) = requested.last_epoch else {
        return Ok(None);
    };
    let Some(found) = partition.log().end_offset_for(epoch) else {
        let message = format!("the log has not reached leader epoch {epoch}");
        return Err(ApiError::new(ErrorCode::OffsetOutOfRange, message));
    };
    let differs = found.epoch < epoch || found.end_offset < requested.offset;
    // An offset before the log start is out of range, whatever its epoch.
    let diverges = differs && requested.offset >= partition.log_start();
    Ok(diverges.then_some(EpochEnd {
        epoch: found.epoch,
        end: found.end_offset,
    }))
}

/// The error with which a follower refuses a fetch.
pub(super) fn back_to_leader(reason: &str) -> ApiError {
    let message = format!(
        "this broker does not lead the partition, and cannot serve it as a follower: {reason}"
    );
    ApiError::new(ErrorCode::NotLeader, message)
}
