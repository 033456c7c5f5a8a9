//! The follower's side of a fetch session: the leader remembers the requested partitions, so each fetch only
//! has those that changed.
//!
//! After each request, the session has exactly the partitions that a full fetch would have. So it outlasts whatever happens to
//! single partitions: one that leaves the fetcher or pauses is forgotten, and one that comes is named. Otherwise each move
//! and each error would cost a fetch of all partitions.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{FetchResponse, FetchSession};

use super::Received;
use super::request::{Draft, PARTITIONS_MAX, PartitionRequest};
use crate::following::{Followed, Source, Standing};
use crate::key::Key;
use crate::mutant::{Mutant, mutate};

/// A session that has at least so many partitions is worth keeping while partitions come and go.
const LARGE_FROM: usize = 250;

/// The longest wait of its fetches in that time. The caller gives up a long poll that is outdated, which ends the session.
const AMENDED_WAIT_MS: u32 = 10;

/// A fetch session, as far as the leader knows it.
#[derive(Debug)]
pub(super) struct Session {
    id: u64,
    round: u32,
    requested: BTreeMap<Key, PartitionRequest>,
    /// The partitions that the next request names if it can: those that have changed since their last request, those that are
    /// left out of the session for now, and those that the leader has yet to add to the ISR.
    due: BTreeSet<Key>,
    /// Partitions that the leader still has, and that the next request makes it forget.
    forgotten: BTreeSet<Key>,
}

impl Session {
    /// Begins a session with the partitions in `draft`, which is a fetch of all that are `followed` by the fetcher. No other
    /// session may have the same `id`.
    pub(super) fn begin(draft: &mut Draft, followed: &[(Key, Followed)], id: u64) -> Self {
        let mut session = Self {
            id,
            round: 0,
            requested: BTreeMap::new(),
            due: BTreeSet::new(),
            forgotten: BTreeSet::new(),
        };
        let named = draft.take_requested();
        session.take_over(draft, named, followed);
        session
    }

    /// Lets a partition start afresh. If the next request names it, the leader answers for it as in a full fetch.
    pub(super) fn renew(&mut self, key: Key) {
        self.forget(key);
        self.ask_again(key);
    }

    /// Makes the next request name a partition whose log has changed.
    pub(super) fn ask_again(&mut self, key: Key) {
        self.due.insert(key);
    }

    fn forget(&mut self, key: Key) {
        if self.requested.remove(&key).is_some() {
            self.forgotten.insert(key);
        }
    }

    /// Takes the partitions about which the next request has to decide.
    pub(super) fn take_due(&mut self, source: &Source) -> BTreeSet<Key> {
        // This request replaces the reports that are due. If it is lost, the session ends, and a full fetch follows.
        self.due.extend(source.reports().take());
        self.due.extend(source.unreported().take());
        std::mem::take(&mut self.due)
    }

    /// Continues the session. `followed` are those of the `due` partitions that are in the fetcher, and `draft` has those
    /// of them that can be requested. `None`: the session is over.
    pub(super) fn go_on(
        mut self,
        draft: &mut Draft,
        due: &BTreeSet<Key>,
        followed: &[(Key, Followed)],
    ) -> Option<Self> {
        self.round = self.round.checked_add(1)?;
        let named = draft.take_requested();
        for key in due.iter().filter(|key| !named.contains_key(key)) {
            self.forget(*key);
        }
        self.take_over(draft, named, followed);
        let fits = self.requested.len().max(followed.len()) <= PARTITIONS_MAX;
        (fits && !self.requested.is_empty()).then_some(self)
    }

    /// Makes `draft` the request of this round.
    fn take_over(
        &mut self,
        draft: &mut Draft,
        named: BTreeMap<Key, PartitionRequest>,
        followed: &[(Key, Followed)],
    ) {
        // The leader proposes a replica for the ISR when a request names it.
        let is_settled = |key: &Key| {
            let requested = named.get(key);
            requested.is_some_and(|requested| requested.standing == Standing::InSync)
        };
        let keys = followed.iter().map(|(key, _)| *key);
        self.due.extend(keys.filter(|key| !is_settled(key)));
        self.requested.extend(named);
        let session = FetchSession {
            id: self.id,
            round: self.round,
        };
        draft.name(session, std::mem::take(&mut self.forgotten));
    }

    /// Makes the leader answer soon, so that the next fetch can have further amendments.
    pub(super) fn expect_amendments(&self, draft: &mut Draft) {
        if self.requested.len() >= LARGE_FROM {
            draft.wait_at_most(AMENDED_WAIT_MS);
        }
    }

    /// Matches the results of a response to the requested partitions. `None`: the response does not fit the
    /// session.
    pub(super) fn paired(&mut self, response: FetchResponse) -> Option<Vec<Received>> {
        let mut paired = Vec::new();
        for topic in response.topics {
            for result in topic.partitions {
                let key = (topic.topic_id, result.partition);
                let requested = self.requested.get(&key)?.clone();
                let is_error = result.error != ErrorCode::None;
                let has_records = mutate!(!result.records.is_empty(), ProgressNotFetched => false);
                let is_trimmed = result.log_start > requested.ask.position.log_start;
                if is_error || result.diverging.is_some() || has_records || is_trimmed {
                    self.due.insert(key);
                }
                paired.push(Received { requested, result });
            }
        }
        Some(paired)
    }
}
