//! The follower's side of the fetches from one leader: which partitions the next request has, and what the
//! response means for the request after it.
//!
//! ```text
//! Fetcher::next ─▶ request, Sent ─▶ leader ─▶ Fetcher::on_response ─▶ Received::apply ─▶ Fetcher::on_applied
//!      ▲                                │ no response: Sent is dropped                       │
//!      └───── Fetcher::on_failure ◀─────┘                                                    │
//!      └─────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//! The caller sends the requests and waits. It has one fetcher for each [`FetcherKind`].
//!
//! - `request` one fetch for many partitions; `session` in the fetcher of replicas in sync, a fetch only has
//!   those that changed
//! - `pacing` how much the replicas that are not in sync may fetch
//! - `spread` how many threads append a response
//! - `report` tells the leader at once how far logs are durable, beside the fetch that waits for records

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_cluster::moment::Moment;
use highwater_cluster::replication::backlog::AppliedResponse;
use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::ids::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId, Timestamp};
use highwater_protocol::messages::{FetchPartitionResult, FetchRequest, FetchResponse};
use tracing::{debug, error, warn};

use crate::following::{self, FetcherKind, Source, Standing};
use crate::key::Key;
use crate::partition::{Followed, Partition};

mod pacing;
mod report;
mod request;
mod session;
mod spread;

pub use spread::Spread;

use pacing::{Allowance, Pacing};
use request::{Draft, PARTITION_BYTES_MAX, PARTITIONS_MAX, PartitionRequest, paired};
use session::Session;

/// First pause after a failure. It doubles with each further failure up to the longest.
const BACKOFF_MIN_MS: u64 = 20;
const BACKOFF_MAX_MS: u64 = 1000;

/// After a partition has entered or left the fetcher, more such changes are expected for this time.
const AMENDMENTS_EXPECTED_MS: u64 = 1000;

/// The pause of a fetcher without partitions. The first one ends it.
const EMPTY_FETCHER_MS: u64 = 60_000;

/// Plans the fetches of one kind of fetcher from one leader.
#[derive(Debug)]
pub struct Fetcher {
    source: Arc<Source>,
    fetcher_kind: FetcherKind,
    /// First partition of the next request, so that all partitions get their turn.
    first: Option<Key>,
    /// Partitions with errors, and when to request them again.
    pauses: BTreeMap<Key, Pause>,
    /// Only [`FetcherKind::InSync`] has one, because a leader keeps one for each follower.
    session: Option<Session>,
    /// When a partition has last entered or left the fetcher.
    amended: Option<Moment>,
    /// Number of consecutive failed requests.
    failures: u32,
    lacks_catchup: bool,
    pacing: Pacing,
    /// The most threads that append a response.
    appenders: usize,
    last_response: Spread,
}

#[derive(Debug, Clone, Copy)]
struct Pause {
    epoch: LeaderEpoch,
    failures: u32,
    until: Moment,
}

/// The state of the broker at the time of a fetch.
#[derive(Debug, Clone, Copy)]
pub struct Situation {
    /// This broker.
    pub node: NodeId,
    /// Its current broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The time now.
    pub now: Moment,
    /// A random number.
    pub random: u64,
    /// How long the leader may wait for records, in ms.
    pub wait_ms_max: u32,
    /// Most record bytes in the response; `None`: the disk has no space for records.
    pub bytes_max: Option<u32>,
    /// Record bytes that replicas that are not in sync may get now, beyond the growth of their partitions.
    pub catchup_bytes: u64,
    /// Time until they may get more, in ms.
    pub catchup_wait_ms: u64,
    /// Record bytes that the throttles of moves allow now.
    pub move_bytes: u64,
    /// Time until they allow more, in ms.
    pub move_wait_ms: u64,
}

/// The next step of a fetcher.
#[derive(Debug)]
pub enum Next {
    /// Send this request.
    Fetch(Box<FetchRequest>, Sent),
    /// There is nothing to request for so many ms, unless other partitions are followed.
    Pause(u64),
}

/// A request that waits for its response. Without a response, its session is over.
#[derive(Debug)]
pub struct Sent {
    requested: Vec<PartitionRequest>,
    session: Option<Session>,
}

/// The leader's response for one partition.
#[derive(Debug)]
pub struct Received {
    requested: PartitionRequest,
    /// The result.
    pub result: FetchPartitionResult,
}

/// A response that was applied to its replica.
#[derive(Debug)]
pub struct Applied {
    /// The partition.
    pub key: Key,
    /// The standing of the replica at the time of the request.
    standing: Standing,
    response: AppliedResponse,
    /// The replica is not in sync, and has reached the high watermark of the response.
    pub is_caught_up: bool,
    /// The response has moved the high watermark of the replica.
    pub has_committed: bool,
    /// The outcome.
    pub outcome: Followed,
}

impl Fetcher {
    /// Fetches the partitions of one kind of fetcher from this leader.
    pub fn new(source: Arc<Source>, fetcher_kind: FetcherKind) -> Self {
        Self {
            amended: None,
            source,
            fetcher_kind,
            first: None,
            pauses: BTreeMap::new(),
            session: None,
            failures: 0,
            lacks_catchup: false,
            pacing: Pacing::default(),
            appenders: 1,
            last_response: Spread::default(),
        }
    }

    /// The same for a caller that appends a response on up to so many threads.
    #[must_use]
    pub fn with_appenders(mut self, appenders: usize) -> Self {
        self.appenders = appenders;
        self
    }

    /// Plans the next request: within a session only the changed partitions, otherwise all.
    pub fn next(&mut self, now: &Situation) -> Next {
        let amendments = match self.fetcher_kind {
            FetcherKind::InSync => self.source.take_amendments(),
            FetcherKind::CatchUp => BTreeSet::new(),
        };
        if !amendments.is_empty() {
            self.amended = Some(now.now);
        }
        self.lacks_catchup = false;
        self.pacing.begin_request(now);
        self.next_in_session(amendments, now)
            .unwrap_or_else(|| self.next_of_all(now))
    }

    /// `None`: there is no session, or it is over.
    fn next_in_session(&mut self, amendments: BTreeSet<Key>, now: &Situation) -> Option<Next> {
        let mut session = self.session.take()?;
        // Without space on the disk a replica that lacks no record still stays in sync, and one that diverges is
        // truncated.
        let bytes_max = now.bytes_max?;
        for key in amendments {
            session.renew(key);
        }
        let due = session.take_due(&self.source);
        let followed = self.source.partitions_among(self.fetcher_kind, &due);
        let each = self
            .last_response
            .partition_bytes_max(bytes_max, self.appenders);
        let mut draft = Draft::new(now);
        self.fill(&followed, each, &mut draft, &mut Vec::new(), now);
        let Some(session) = session.go_on(&mut draft, &due, &followed) else {
            // Further changes would end the next session too, so short waits would only cause more fetches of all partitions.
            self.amended = None;
            return None;
        };
        Some(self.send(draft, Some(session), now.now))
    }

    fn next_of_all(&mut self, now: &Situation) -> Next {
        let mut draft = Draft::new(now);
        let mut throttled = Vec::new();
        let followed = self.source.partitions_in(self.fetcher_kind);
        let each = PARTITION_BYTES_MAX;
        let later = self.fill(&followed, each, &mut draft, &mut throttled, now);
        if followed.is_empty() {
            return Next::Pause(EMPTY_FETCHER_MS);
        }
        if let Some(look) = self.pacing.look(throttled, now) {
            return self.send(look, None, now.now);
        }
        if draft.is_empty() {
            return Next::Pause(later.unwrap_or(BACKOFF_MAX_MS));
        }
        if self.fetcher_kind == FetcherKind::CatchUp {
            // A replica that lacks nothing must leave this fetcher before the next record comes.
            draft.wait_at_most(0);
        }
        let has_session = self.fetcher_kind == FetcherKind::InSync
            && now.bytes_max.is_some()
            && followed.len() <= PARTITIONS_MAX;
        let session = has_session.then(|| Session::begin(&mut draft, &followed, now.random));
        self.send(draft, session, now.now)
    }

    fn send(&self, mut draft: Draft, session: Option<Session>, now: Moment) -> Next {
        let is_recent = |at: Moment| now.millis_since(at) < AMENDMENTS_EXPECTED_MS;
        if let Some(session) = &session
            && self.amended.is_some_and(is_recent)
        {
            session.expect_amendments(&mut draft);
        }
        let (request, requested) = draft.into_parts();
        Next::Fetch(Box::new(request), Sent { requested, session })
    }

    /// Whether the last request left out partitions because replicas that are not in sync may get no more
    /// bytes for now.
    pub fn lacks_catchup(&self) -> bool {
        self.lacks_catchup
    }

    /// The bytes of the responses since the last call that count against `replication.catchup.rate`.
    pub fn take_backlog_bytes(&mut self) -> u64 {
        self.pacing.take_counted()
    }

    /// The number of replicas that are not in sync, and whose gap to the leader grows.
    pub fn falling_behind(&self) -> usize {
        self.pacing.falling_behind()
    }

    /// Adds those of the `followed` partitions that may be requested now, and to `throttled` those that wait for a throttle, with
    /// their durable ends. Returns when to request the others, in ms, if some have to wait. `followed` must have all that pause.
    fn fill(
        &mut self,
        followed: &[(Key, following::Followed)],
        each_bytes_max: u32,
        draft: &mut Draft,
        throttled: &mut Vec<(PartitionRequest, Offset)>,
        now: &Situation,
    ) -> Option<u64> {
        let is_followed = |key: &Key| followed.binary_search_by_key(key, |(key, _)| *key).is_ok();
        self.pauses.retain(|key, _| is_followed(key));
        // A replica that has caught up may fall back, and keeps its backlog's history until it is in sync.
        self.pacing.retain(|key| self.source.is_out_of_sync(*key));
        let start = self
            .first
            .map_or(0, |first| followed.partition_point(|(key, _)| *key < first));
        let (behind, ahead) = followed.split_at(start);
        let mut later: Option<u64> = None;
        let mut wait_for = |wait: u64| {
            later = Some(later.map_or(wait, |other| other.min(wait)));
        };
        let behind_count = followed.len() as u64;
        for (key, followed) in ahead.iter().chain(behind) {
            let partition = &followed.partition;
            if draft.len() >= PARTITIONS_MAX {
                wait_for(0);
                break;
            }
            let standing = followed.standing();
            let Some((ask, durable_end)) = partition.ask() else {
                continue;
            };
            if ask.leader != self.source.leader() {
                continue;
            }
            if let Some(pause) = self
                .pauses
                .get(key)
                .filter(|pause| pause.epoch == ask.epoch)
                && pause.until > now.now
            {
                wait_for(pause.until.millis_since(now.now));
                continue;
            }
            let requested = PartitionRequest {
                partition: Arc::clone(partition),
                ask,
                standing,
            };
            match self.pacing.allowance(*key, standing, behind_count, now) {
                Allowance::Bytes(bytes) => {
                    draft.push(requested, durable_end, bytes.min(each_bytes_max));
                }
                Allowance::Wait(millis) => {
                    self.lacks_catchup = true;
                    wait_for(millis);
                    throttled.push((requested, durable_end));
                }
            }
        }
        if let Some(later) = later {
            draft.wait_at_most(u32::try_from(later).unwrap_or(u32::MAX).max(1));
        }
        later
    }

    /// Matches a response to its request. `None`: it does not fit, and counts as a failure.
    pub fn on_response(&mut self, sent: Sent, response: FetchResponse) -> Option<Vec<Received>> {
        let Sent {
            requested,
            mut session,
        } = sent;
        let received = match &mut session {
            Some(session) => session.paired(response),
            None => paired(requested, response),
        };
        let Some(received) = received else {
            error!(leader = %self.source.leader(), "a leader answered what it was not asked");
            return None;
        };
        self.session = session;
        self.failures = 0;
        self.last_response = Spread::of(received.iter().map(|one| one.result.records.len()));
        // Partitions that got records move behind those that did not, in case the response had no capacity for
        // them.
        let with_records = |one: &&Received| !one.result.records.is_empty();
        if let Some(last) = received.iter().rev().find(with_records) {
            let (topic, partition) = last.requested.partition.key();
            let next = PartitionId::new(partition.get().saturating_add(1));
            self.first = Some((topic, next));
        }
        Some(received)
    }

    /// The responses were applied. Returns whether the next request is due at once: a log has changed, or the request was only a
    /// look at the throttled partitions.
    pub fn on_applied(&mut self, applied: &[Applied], now: Moment, random: u64) -> bool {
        for one in applied {
            self.note(one, now, random);
        }
        let has_changed =
            |one: &Applied| one.response.bytes > 0 || matches!(one.outcome, Followed::Cut);
        self.pacing.is_looking() || applied.iter().any(has_changed)
    }

    fn note(&mut self, applied: &Applied, now: Moment, random: u64) {
        let (key, epoch, outcome) = (applied.key, applied.response.epoch, &applied.outcome);
        self.pacing.on_applied(applied, now);
        // Looks have their own pace. A pause would only make the partition miss its turn for records.
        if self.pacing.is_looking() && matches!(outcome, Followed::Refused(_)) {
            return;
        }
        if applied.standing != Standing::InSync {
            let is_urgent = self.pacing.is_urgent(key);
            self.source
                .on_progress(key, self.fetcher_kind, applied.is_caught_up, is_urgent);
        }
        let leader = self.source.leader();
        let before = self.pauses.get(&key).filter(|pause| pause.epoch == epoch);
        let failures = before.map_or(0, |pause| pause.failures.saturating_add(1));
        match (&mut self.session, outcome) {
            (None, _) | (_, Followed::Took) => {}
            (Some(session), Followed::Cut) => session.ask_again(key),
            (Some(session), _) => session.renew(key),
        }
        match outcome {
            Followed::Took | Followed::Cut | Followed::Dropped | Followed::Quarantined => {
                self.pauses.remove(&key);
                return;
            }
            Followed::Refused(
                ErrorCode::NotLeader
                | ErrorCode::UnknownLeaderEpoch
                | ErrorCode::FencedLeaderEpoch
                | ErrorCode::UnknownTopicId
                | ErrorCode::UnknownTopicOrPartition
                | ErrorCode::StaleBrokerEpoch
                | ErrorCode::OffsetTiered,
            ) => {
                // The leader or this broker has not applied the latest metadata yet, or has not read the manifest.
                debug!(topic = %key.0, partition = %key.1, ?outcome, "leader does not serve this follower yet");
            }
            Followed::Refused(code) => {
                warn!(topic = %key.0, partition = %key.1, %leader, %code, "leader refuses a follower");
            }
            // Log the error once. While it lasts, the partition's lag shows it.
            Followed::Failed(error) if failures == 0 => {
                error!(topic = %key.0, partition = %key.1, %leader, %error, "records of the leader cannot be taken in");
            }
            Followed::Failed(error) => {
                debug!(topic = %key.0, partition = %key.1, %error, "records of the leader still cannot be taken in");
            }
        }
        let until = Moment::from_millis(now.millis().saturating_add(pause_ms(failures, random)));
        let pause = Pause {
            epoch,
            failures,
            until,
        };
        self.pauses.insert(key, pause);
    }

    /// A request had no usable response. Returns how long to wait before the next, in ms.
    pub fn on_failure(&mut self, random: u64) -> u64 {
        if self.failures == 0 {
            for (_, followed) in self.source.partitions_in(self.fetcher_kind) {
                followed.partition.on_unanswered(self.source.leader());
            }
        }
        let wait = pause_ms(self.failures, random);
        self.failures = self.failures.saturating_add(1);
        wait
    }
}

impl Received {
    /// The replica that the response is for.
    pub fn partition(&self) -> &Arc<Partition> {
        &self.requested.partition
    }

    /// The standing of the replica at the time of the request.
    pub fn standing(&self) -> Standing {
        self.requested.standing
    }

    /// Whether applying the response may wait for the disk.
    pub fn waits_for_disk(&self) -> bool {
        self.requested.partition.waits_for_disk(&self.result)
    }

    /// The replica, if the response has records that nothing would sync soon. The caller [writes them
    /// back](highwater_storage::Log::write_back_now) after [`Self::apply`]. It waits for that before it applies the next response,
    /// and before [`Fetcher::on_applied`] if a replica has caught up.
    pub fn to_write_back(&self) -> Option<Arc<Partition>> {
        let is_behind = matches!(self.standing(), Standing::Behind | Standing::Added);
        (is_behind && !self.result.records.is_empty()).then(|| Arc::clone(self.partition()))
    }

    /// Applies the response to the replica.
    pub fn apply(&self, now: Timestamp) -> Applied {
        let PartitionRequest { partition, ask, .. } = &self.requested;
        let committed = partition.high_watermark();
        let outcome = partition.on_followed(ask, &self.result, now);
        if matches!(outcome, Followed::Refused(_) | Followed::Failed(_)) {
            // Its high watermark stands still, maybe behind the leader's, and it stays in the ISR while the partition needs it.
            partition.on_unanswered(ask.leader);
        }
        let end = partition.log().end();
        let is_caught_up = self.standing() != Standing::InSync
            && matches!(outcome, Followed::Took)
            && end >= self.result.high_watermark;
        Applied {
            key: partition.key(),
            standing: self.standing(),
            response: AppliedResponse {
                epoch: ask.epoch,
                high_watermark: self.result.high_watermark,
                from: ask.position.log_end,
                to: end,
                bytes: self.result.records.len() as u64,
            },
            is_caught_up,
            has_committed: partition.high_watermark() > committed,
            outcome,
        }
    }
}

/// A pause that grows with the number of failures, with jitter so that brokers which failed together do not
/// retry together.
fn pause_ms(failures: u32, random: u64) -> u64 {
    let longest = (BACKOFF_MIN_MS << failures.min(10)).min(BACKOFF_MAX_MS);
    longest / 2 + longest * (random % 1000) / 2000
}
