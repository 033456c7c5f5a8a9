//! How much the replicas that are not in sync may fetch from one leader.
//!
//! `replication.catchup.rate` counts only the bytes beyond a partition's growth ([`Backlog`]). The throttles of moves count all
//! bytes, as Kafka's tools expect.
//!
//! A replica learns of growth only from responses, and may wait for a throttle much longer than a credit lasts. So the waiting
//! replicas take a *look* at intervals: a fetch that wants no records, and that the leader answers at once.

use std::collections::BTreeMap;

use highwater_cluster::moment::Moment;
use highwater_cluster::replication::backlog::Backlog;
use highwater_protocol::ids::Offset;

use super::request::{Draft, PARTITION_BYTES_MAX, PARTITIONS_MAX, PartitionRequest};
use super::{Applied, Situation};
use crate::following::Standing;
use crate::key::Key;
use crate::partition::Followed;

/// Fewest bytes to request for a partition that is not in sync, however many partitions share the limit.
const CATCHUP_BYTES_MIN: u64 = 64 << 10;

/// Shortest time between two looks.
const LOOK_MS: u64 = 500;

/// What a replica may do now.
#[derive(Debug, Clone, Copy)]
pub(super) enum Allowance {
    /// Ask for this many bytes.
    Bytes(u32),
    /// Wait for this many ms.
    Wait(u64),
}

/// The backlogs of the replicas that are not in sync. It knows of one request at a time, as a fetcher does.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    backlogs: BTreeMap<Key, Backlog>,
    /// Bytes that count against the rate, and that the caller has not taken yet.
    counted: u64,
    /// The end of the last look.
    looked: Moment,
    /// The current request is a look.
    is_looking: bool,
    /// The rate was used up at the time of the current request.
    is_on_credit: bool,
}

impl Pacing {
    pub(super) const fn begin_request(&mut self, now: &Situation) {
        // The pause counts from the end of a look, so that looks over a slow link leave time for the fetches of records.
        if self.is_looking {
            self.looked = now.now;
        }
        self.is_looking = false;
        self.is_on_credit = now.catchup_bytes == 0;
    }

    /// Forgets the replicas that are in sync, or not followed any more.
    pub(super) fn retain(&mut self, is_behind: impl Fn(&Key) -> bool) {
        self.backlogs.retain(|key, _| is_behind(key));
    }

    /// The allowance of one of `behind_count` replicas that share the limits.
    pub(super) fn allowance(
        &self,
        key: Key,
        standing: Standing,
        behind_count: u64,
        now: &Situation,
    ) -> Allowance {
        let (move_bytes, move_wait_ms) = match standing {
            Standing::InSync | Standing::CaughtUp => return Allowance::Bytes(PARTITION_BYTES_MAX),
            Standing::Behind => (u64::MAX, 0),
            Standing::Added => (now.move_bytes, now.move_wait_ms),
        };
        let share = |bytes: u64| match bytes {
            0 => 0,
            _ => (bytes / behind_count.max(1)).max(CATCHUP_BYTES_MIN),
        };
        let backlog = self.backlogs.get(&key);
        let credit = backlog.map_or(0, |backlog| backlog.credit_bytes(now.now));
        let bytes = share(now.catchup_bytes).saturating_add(credit);
        let wait_ms = if bytes == 0 { now.catchup_wait_ms } else { 0 };
        match bytes.min(share(move_bytes)) {
            0 => Allowance::Wait(wait_ms.max(move_wait_ms).min(LOOK_MS)),
            bytes => {
                Allowance::Bytes(PARTITION_BYTES_MAX.min(u32::try_from(bytes).unwrap_or(u32::MAX)))
            }
        }
    }

    /// A look at the replicas that wait for a throttle, if one is due. They come with their durable ends.
    pub(super) fn look(
        &mut self,
        mut throttled: Vec<(PartitionRequest, Offset)>,
        now: &Situation,
    ) -> Option<Draft> {
        if now.now.millis_since(self.looked) < LOOK_MS {
            return None;
        }
        throttled.retain(|(requested, _)| {
            match self.backlogs.get(&requested.partition.key()) {
                Some(backlog) => backlog.age_ms(now.now) >= LOOK_MS / 2,
                // A paused move must not begin: even a look would end that of an empty partition.
                None => requested.standing != Standing::Added || now.move_bytes > 0,
            }
        });
        if throttled.is_empty() {
            return None;
        }
        self.is_looking = true;
        let mut draft = Draft::new(&Situation {
            bytes_max: None,
            ..*now
        });
        for (requested, durable_end) in throttled.into_iter().take(PARTITIONS_MAX) {
            draft.push(requested, durable_end, 0);
        }
        Some(draft)
    }

    pub(super) const fn is_looking(&self) -> bool {
        self.is_looking
    }

    pub(super) fn on_applied(&mut self, applied: &Applied, now: Moment) {
        if matches!(applied.standing, Standing::InSync | Standing::CaughtUp) {
            return;
        }
        let counted = match applied.outcome {
            Followed::Took => {
                let backlog = self.backlogs.entry(applied.key).or_default();
                backlog.on_response(applied.response, self.is_on_credit, now)
            }
            // The end of the log has jumped, which says nothing about the pace of the replica.
            Followed::Cut | Followed::Quarantined => {
                self.backlogs.remove(&applied.key);
                applied.response.bytes
            }
            Followed::Dropped | Followed::Refused(_) | Followed::Failed(_) => {
                applied.response.bytes
            }
        };
        self.counted = self.counted.saturating_add(counted);
    }

    /// See [`Backlog::is_urgent`].
    pub(super) fn is_urgent(&self, key: Key) -> bool {
        self.backlogs.get(&key).is_some_and(Backlog::is_urgent)
    }

    pub(super) fn take_counted(&mut self) -> u64 {
        std::mem::take(&mut self.counted)
    }

    pub(super) fn falling_behind(&self) -> usize {
        let backlogs = self.backlogs.values();
        backlogs.filter(|backlog| backlog.is_growing()).count()
    }
}
