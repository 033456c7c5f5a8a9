//! A broker's responses to fetches, of consumers and of followers.
//!
//! ```text
//! Fetches::begin ─▶ Fetch ─ is_enough ─▶ bring_in, if records are not in memory ─▶ finish
//!                      │ ▲
//!                      ▼ │ look_again, when a partition has progressed and when the time is over
//!                   long poll
//! ```
//! The long poll is the caller's: nothing here waits, except for the disk. Without [`Fetches::may_block`], only
//! [`Fetch::locate`] and [`Fetch::bring_in`] do that.
//!
//! - `look` reads the partitions of a request once
//! - `outlook` how much a request in a large session has to read
//! - `route` whether the leader or a follower serves a consumer
//! - `session` fetch sessions: a follower only sends the partitions that changed
//! - `tier` offsets that only the tier has

use std::sync::Arc;
use std::time::Duration;

use highwater_cluster::metadata::locality::Locality;
use highwater_cluster::moment::Moment;
use highwater_protocol::ids::LeaderEpoch;
use highwater_protocol::messages::{FetchRedirect, FetchRequest, FetchTopicResult};
use highwater_storage::FileRange;

use crate::api_error::ApiError;
use crate::dirty_keys::DirtyKeys;
use crate::leaders::Leaders;
use crate::partition::Partition;

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod locate_tests;
pub(crate) mod look;
mod outlook;
mod route;
#[cfg(test)]
mod route_tests;
mod session;
#[cfg(test)]
mod tail_tests;
#[cfg(test)]
mod tests;
mod tier;

use look::Found;
#[doc(hidden)]
pub use outlook::Outlook;
pub use route::{Route, divergence};
pub use session::FetchSessions;
use session::Session;
pub use tier::{TierRead, TierReads};

/// A bit of [`Fetches::reader`]: the reader jumps back and forth, as a queue does.
pub const JUMPS: u64 = 1 << 63;

/// What a broker does for a consumer that cannot do it itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConsumerNeeds {
    /// The response begins behind batches without records. Some clients advance by one offset, or not at all, after a response
    /// that has no others.
    pub skipped_empty_batches: bool,
    /// The broker verifies every batch that it reads from the disk.
    pub verified_batches: bool,
    /// The response says where the log diverges from the consumer's last leader epoch.
    pub divergence: bool,
    /// The limit of each partition is as strict as that of the response.
    pub strict_partition_limits: bool,
}

impl ConsumerNeeds {
    /// All of them.
    pub const ALL: Self = Self {
        skipped_empty_batches: true,
        verified_batches: true,
        divergence: true,
        strict_partition_limits: true,
    };
}

/// The parts of a broker that answer fetches.
#[derive(Debug, Clone, Copy)]
pub struct Fetches<'a> {
    /// The partitions that this broker leads.
    pub leaders: Leaders<'a>,
    /// What followers requested before.
    pub sessions: &'a FetchSessions,
    /// Most record bytes in a response, besides its first batch. A response is a frame, too, and no client gets
    /// a much larger one than it may send.
    pub bytes_max: u32,
    /// `replica.lag.time.max`
    pub lag_time_max: Duration,
    /// What the consumer cannot do for itself.
    pub needs: ConsumerNeeds,
    /// Where consumers get evicted records.
    pub tier: Option<&'a dyn TierReads>,
    /// Identifies the connection: readers of the tier take turns.
    pub reader: u64,
    /// Whether the thread may block. If not, a look gives up where it needs the disk to find batches, and the caller must then
    /// call [`Fetch::locate`].
    pub may_block: bool,
}

/// A fetch that is being answered.
#[derive(Debug)]
pub struct Fetch {
    /// The request; within a session, without its topics.
    request: FetchRequest,
    locality: Locality,
    session: Option<Box<Session>>,
    found: Found,
}

/// The results of a fetch, ready to be sent.
#[derive(Debug)]
pub struct FetchOutput {
    /// By topic, in the order of the request. Within a session, only the partitions with news.
    pub topics: Vec<FetchTopicResult>,
    /// Record bytes in all results.
    pub bytes: usize,
    /// The part of them that this broker serves as a follower.
    pub follower_bytes: usize,
    /// The partitions that the consumer should read from a follower.
    pub redirects: Vec<FetchRedirect>,
    /// Where the consumer is.
    pub locality: Locality,
    /// Where the records of large results are in their files, in the order of the results. May include records that were
    /// left out of the results.
    pub files: Vec<FileRange>,
}

impl Fetches<'_> {
    /// Whether a reader that is no follower verifies the checksums of what it gets.
    const fn verifies_checksums(&self) -> bool {
        let is_queue = self.reader & JUMPS != 0;
        !self.needs.verified_batches && !is_queue
    }

    /// Reads what is there for a request.
    ///
    /// # Errors
    /// The request does not continue the follower's session, which is over.
    pub fn begin(&self, request: FetchRequest, now: Moment) -> Result<Fetch, ApiError> {
        self.begin_from(request, Locality::Unknown, now)
    }

    /// Like [`Self::begin`], with reads from followers. `locality` stands for the rack in the request.
    ///
    /// # Errors
    /// Those of [`Self::begin`].
    pub fn begin_from(
        &self,
        mut request: FetchRequest,
        locality: Locality,
        now: Moment,
    ) -> Result<Fetch, ApiError> {
        self.note_readers(&request, now);
        // The request is kept while it waits, and does not need these lists then.
        request.with_readers = Vec::new();
        let forgotten = std::mem::take(&mut request.forgotten);
        request.bytes_max = request.bytes_max.min(self.bytes_max);
        request.bytes_min = request.bytes_min.min(request.bytes_max);
        if let Some(replica) = &request.replica
            && let Some(requested) = &replica.session
            // Only brokers of the cluster may begin a session, because others could fill the memory with sessions.
            // A later request of a session lacks partitions, so it must not be answered as one without a session.
            && (requested.round > 0
                || self
                    .leaders
                    .is_registered(replica.node_id, replica.broker_epoch))
        {
            let mut session = self.sessions.take(replica, requested, now)?;
            session.forget(&forgotten);
            return session.begin(self, request, now);
        }
        let found = self.look(&request, &locality, Some(now), Vec::new());
        if request.replica.is_some() {
            // It may have overtaken the follower's session, whose next round has to correct that.
            self.leaders.partitions.note_change();
        }
        Ok(Fetch {
            request,
            locality,
            session: None,
            found,
        })
    }

    /// Records the partitions that consumers read from the follower that sends this request.
    fn note_readers(&self, request: &FetchRequest, now: Moment) {
        let Some(replica) = &request.replica else {
            return;
        };
        for topic in &request.with_readers {
            for number in &topic.partitions {
                let key = (topic.topic_id, *number);
                if let Some(partition) = self.leaders.partitions.online_one(key) {
                    partition.on_readers_at(replica.node_id, Some(now));
                }
            }
        }
    }
}

impl Fetch {
    /// Whether the response can be sent, or waiting would be of no use.
    pub fn is_enough(&self) -> bool {
        self.request.wait_ms_max == 0 || self.found.is_final || self.missing_bytes() == 0
    }

    /// Whether the response has only a few recent records, capacity for more, and nothing that must be sent at once.
    pub fn is_small(&self) -> bool {
        const SMALL_BYTES: u32 = 32 << 10;
        let limit = SMALL_BYTES.min(self.request.bytes_max / 2) as usize;
        (1..limit).contains(&self.found.bytes) && !self.found.is_final && self.is_resident()
    }

    /// Whether records of the tier were still being loaded at the last look.
    pub fn is_loading(&self) -> bool {
        self.found.is_loading
    }

    /// The record bytes that the request still waits for.
    pub fn missing_bytes(&self) -> usize {
        (self.request.bytes_min as usize).saturating_sub(self.found.bytes)
    }

    /// The partitions that a fetch without a session waits for.
    pub fn partitions(&self) -> &[Arc<Partition>] {
        &self.found.partitions
    }

    /// Whether this is a consumer without a session that is at the high watermark of all its partitions, and this broker
    /// still leads them. Then another look would find neither records nor an error, and this check is much cheaper.
    pub fn is_at_tail(&self) -> bool {
        if self.request.replica.is_some() || self.session.is_some() || self.found.is_final {
            return false;
        }
        // Only a final look leaves out partitions, so both lists have the same order.
        let requested = self
            .request
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions);
        requested
            .zip(self.partitions())
            .all(|(requested, partition)| {
                let is_expected =
                    |epoch: LeaderEpoch| requested.leader_epoch.is_none_or(|known| known == epoch);
                requested.offset == partition.high_watermark()
                    && !partition.is_offline()
                    && partition.leads_in().is_some_and(is_expected)
            })
    }

    /// Where the partitions of a session are marked when they progress; `None` without a session.
    pub fn marks(&self) -> Option<&Arc<DirtyKeys>> {
        self.session.as_ref().map(|session| session.marks())
    }

    /// Number of partitions that this fetch keeps in memory while it waits.
    pub fn partition_count(&self) -> usize {
        match &self.session {
            Some(session) => session.partition_count(),
            None => self.found.partitions.len(),
        }
    }

    /// Reads the partitions again. A follower's progress counts as of its request: a later fetch may have
    /// reported more.
    pub fn look_again(&mut self, fetches: &Fetches<'_>) {
        self.found = match &mut self.session {
            Some(session) => session.look_again(fetches, &self.request),
            None => {
                let outdated = std::mem::take(&mut self.found.topics);
                fetches.look(&self.request, &self.locality, None, outdated)
            }
        };
    }

    /// Whether the last look has given up because it [may not block](Fetches::may_block). Such a fetch is enough, and not resident.
    #[doc(hidden)]
    pub fn is_unlocated(&self) -> bool {
        self.found.is_unlocated
    }

    /// Repeats a look that has given up, and may block. The whole look is repeated, because a role may have changed and a log may
    /// have been truncated since: records must fit the epochs and the ends that were checked for them.
    #[doc(hidden)]
    pub fn locate(&mut self, fetches: &Fetches<'_>) {
        // A leader announces each high watermark only once.
        let announced = std::mem::take(&mut self.found.announced);
        self.look_again(&Fetches {
            may_block: true,
            ..*fetches
        });
        self.found.announced.extend(announced);
    }

    /// Whether all records are in memory and verified, so that sending them does not wait for the disk.
    pub fn is_resident(&self) -> bool {
        self.found.cold.is_empty() && self.found.offers.is_empty() && !self.found.is_unlocated
    }

    /// Brings the records into memory, and verifies them. So damage or a disk error becomes an error of its partition. Blocks
    /// until the reader has had its permits for the disk.
    pub fn bring_in(&mut self) {
        self.found.bring_in();
        self.found.make_offers(self.request.bytes_max as usize);
    }

    /// The response, which must be sent now. All records must be resident. A session expects the follower's
    /// next request from now on.
    pub fn finish(mut self, sessions: &FetchSessions) -> FetchOutput {
        if let Some(mut session) = self.session.take() {
            let is_full = self.found.bytes >= self.request.bytes_max as usize;
            session.repeat_ends(&self.found.announced);
            session.keep_news(&mut self.found.topics, is_full);
            sessions.keep(session);
        }
        FetchOutput {
            topics: self.found.topics,
            bytes: self.found.bytes,
            follower_bytes: self.found.follower_bytes,
            redirects: self.found.redirects,
            locality: self.locality,
            files: self.found.files,
        }
    }
}
