//! A follower skips the records that the tier has. It restarts its log with the producers that its leader offers, in the
//! `records` of a result with [`ErrorCode::OffsetTiered`]:
//!
//! ```text
//! 0  1  version: 1
//! 1  1  1 if the tier is paused, otherwise 0
//! 2  n  producer snapshot, which has the offset
//! ```
//!
//! A result without `records` had no capacity for the offer, and the follower asks again.
//!
//! The offer has the open transactions too, so the follower recognizes retries and indexes later aborts just as the leader does. A
//! follower that would give up local records resumes only after it has read a manifest that covers them. Otherwise only one copy of
//! them would be left if the brokers did not really share the store.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use highwater_cluster::replication::follower::{Ask, Quarantine};
use highwater_cluster::replication::leader::{
    FetchOutcome, FollowerFetch, FollowerFetchError, PartitionLeader, TieredLog,
};
use highwater_config::Tiered;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::Offset;
use highwater_protocol::messages::{FetchPartitionResult, TierPointer};
use highwater_storage::producer::tracking::earlier;
use highwater_storage::{ProducersAt, ReadError, SmallFileError};

use super::follow::FollowError;
use super::{Followed, Partition, Role};
use crate::mutant::{Mutant, mutate};

const VERSION: u8 = 1;

impl Partition {
    fn tiered_log<'a>(&self, pointer: &'a TierPointer, local_start: Offset) -> TieredLog<'a> {
        TieredLog {
            pointer,
            local_start,
            first_epoch: self.log.epoch_at(local_start),
            is_paused: self.config().tiered != Tiered::On,
        }
    }

    /// The first offset that a follower may fetch; `None` if this one must resume. `is_empty`: its log has no records.
    pub(super) fn start_for(
        &self,
        leader: &PartitionLeader,
        fetch: &FollowerFetch,
        is_empty: bool,
    ) -> Option<Offset> {
        let local = self.log.log_start();
        let pointer = self.tier.pointer.load();
        let Some(pointer) = pointer.as_deref().filter(|pointer| !pointer.is_copy) else {
            return Some(local);
        };
        let (start, log) = (local.max(pointer.start), self.tiered_log(pointer, local));
        if !pointer.has_records() || log.resume_offset().is_none() {
            return Some(start);
        }
        let resumes = match leader.check_fetch(fetch, start, |epoch| self.epoch_end(epoch)) {
            Err(FollowerFetchError::OutOfRange) => fetch.offset < start,
            Ok(FetchOutcome::Records) => leader.must_resume(fetch, is_empty, &log),
            Ok(FetchOutcome::Diverging(_)) | Err(_) => false,
        };
        (!resumes).then_some(start)
    }

    /// The offer for a follower that must resume, and the bytes of the log that were scanned for it. It is empty if the
    /// partition has changed since. Blocks while the disk works.
    pub(crate) fn offer(&self) -> Result<(Bytes, u64), ReadError> {
        let (epoch, local) = (self.leads_in(), self.log.log_start());
        let pointer = self.tier().unwrap_or_default();
        let log = self.tiered_log(&pointer, local);
        // A former leader gets its successor's pointer a moment before it loses its role.
        let at = log
            .resume_offset()
            .filter(|at| pointer.has_records() && *at <= self.high_watermark());
        match at.map(|at| earlier::producers_at(&self.log, at)) {
            Some(Ok((producers, scanned))) if epoch.is_some() && epoch == self.leads_in() => {
                let mut offer = vec![VERSION, u8::from(log.is_paused)];
                offer.extend(producers.encode());
                Ok((offer.into(), scanned))
            }
            None | Some(Ok(_) | Err(ReadError::OutOfRange { .. })) => Ok((Bytes::new(), 0)),
            Some(Err(error)) => Err(error),
        }
    }

    /// Applies an offer. The caller holds `transition`.
    pub(super) fn on_offer(
        &self,
        requested: &Ask,
        result: &FetchPartitionResult,
    ) -> Result<Followed, FollowError> {
        let own = self.position();
        let is_current = matches!(&self.state.lock().role, Role::Follower(follower) if follower.is_current(requested, own));
        let (is_paused, snapshot) = match &result.records[..] {
            _ if !is_current => return Ok(Followed::Dropped),
            [] => return Ok(Followed::Dropped),
            [VERSION, flag @ (0 | 1), snapshot @ ..] => (*flag == 1, snapshot),
            [version, ..] if *version > VERSION => {
                return Err(SmallFileError::Version((*version).into()).into());
            }
            _ => return Err(SmallFileError::Content.into()),
        };
        let producers = ProducersAt::decode(snapshot)?;
        let at = producers.offset();
        let from = own.log_start.max(result.log_start);
        // The tier has what the new leader wrote at these offsets, which need not be what this log has.
        if matches!(&self.state.lock().role, Role::Follower(follower) if follower.may_be_given_up(from, own))
        {
            return Ok(self.stop_following(&Quarantine::GivenUp { at: from }));
        }
        let _removal = self.tier.removal.write();
        let waits = Ok(Followed::Refused(ErrorCode::OffsetTiered));
        let is_allowed = is_paused || self.config().tiered == Tiered::On;
        if !self.uses_tier() || !is_allowed || at < own.log_end {
            return waits;
        }
        // If the store is not shared, this log and the leader's store may be the only two copies.
        if own.log_end > from && self.tier_verified_end() < own.log_end {
            if self.tier.wanted.swap(own.log_end.get(), Ordering::AcqRel) != own.log_end.get() {
                tracing::info!(
                    topic = %self.topic, partition = %self.partition, end = %own.log_end,
                    "the replica resumes once this broker has read the partition's manifest in the store"
                );
            }
            return waits;
        }
        self.resume(&mutate!(producers, ResumedWithoutProducers => ProducersAt::none(at)))?;
        Ok(Followed::Cut)
    }

    fn resume(&self, producers: &ProducersAt) -> Result<(), FollowError> {
        let at = producers.offset();
        tracing::info!(
            topic = %self.topic, partition = %self.partition, end = %self.log.end(), %at,
            "log resumes after records that the tier has"
        );
        self.log.resume_at(producers)?;
        self.on_follower(|follower| follower.on_restarted(at));
        Ok(())
    }

    /// Empties a log that agrees with the leader's only before `at`.
    pub(super) fn empty_from(&self, at: Offset) -> Result<(), FollowError> {
        if self.uses_tier() && at < self.log.log_start() {
            // The producers at that offset are unknown. From here the leader sends all records, or an offer.
            let start = self.tier().map_or(Offset::ZERO, |pointer| pointer.start);
            return self.restart(start.min(at));
        }
        self.restart_at_own_start(at)
    }

    /// Restarts the log at `at`, which is in the same batch as its start. A tiered log keeps the producers before that batch.
    pub(super) fn restart_at_own_start(&self, at: Offset) -> Result<(), FollowError> {
        if self.uses_tier() {
            let (producers, _) = earlier::producers_at(&self.log, self.log.log_start())?;
            if let Some(producers) = producers.moved_to(at) {
                return self.resume(&producers);
            }
        }
        self.restart(at)
    }
}
