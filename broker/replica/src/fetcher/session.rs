//! The follower's side of a fetch session: the leader remembers the requested partitions, so each fetch only
//! has those that changed.
//!
//! A session begins when all partitions of its lane are in sync and without errors. It ends
//! as soon as that is no longer true, or the set of those partitions changes. Then each fetch has all
//! partitions again until another session can begin.
//!
//! It goes on when topics are created or deleted, and through the refusals of a leader that learns of that a moment earlier or
//! later. Otherwise each of them would cost a fetch of all partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{FetchResponse, FetchSession};

use super::Received;
use super::request::{Asked, Draft, PARTITIONS_MAX};
use crate::following::{Revision, Source, Standing};
use crate::key::Key;
use crate::mutant::{Mutant, mutate};

/// A session that has at least so many partitions is worth keeping while topics come and go.
const LARGE_FROM: usize = 250;

/// The longest wait of its fetches in that time. The caller gives up a fetch that is outdated for long, which ends the session.
const AMENDED_WAIT_MS: u32 = 10;

/// The leader has at most one deleted partition in a session for so many others.
const PARTITIONS_PER_DELETED: usize = 4;

/// A fetch session, as far as the leader knows it.
#[derive(Debug)]
pub(super) struct Session {
    id: u64,
    round: u32,
    asked: BTreeMap<Key, Asked>,
    /// Partitions with records, errors or a later log start since the last request that included them. The next request
    /// must include them again.
    changed: BTreeSet<Key>,
    /// Partitions of deleted topics. The leader still has them in the session, because a request cannot remove any.
    deleted: BTreeSet<Key>,
    /// Version of the set of followed partitions when the session began.
    revision: Revision,
}

impl Session {
    /// Begins a session with all partitions in `draft`. No other session may have the same `id`.
    pub(super) fn begin(draft: &mut Draft, id: u64, revision: Revision) -> Self {
        let session = Self {
            id,
            round: 0,
            asked: draft.take_asked(),
            changed: BTreeSet::new(),
            deleted: BTreeSet::new(),
            revision,
        };
        session.name(draft);
        session
    }

    /// Takes in the partitions that were created or deleted. `None`: the session is over. One with deleted partitions ends at the
    /// latest when no more amendments are expected.
    pub(super) fn amend(
        mut self,
        source: &Source,
        revision: Revision,
        amendments: BTreeSet<Key>,
        expects_more: bool,
    ) -> Option<Self> {
        if revision != self.revision {
            return None;
        }
        for key in amendments {
            if let Some(partition) = source.partition(key) {
                let (ask, _) = partition.ask()?;
                let asked = Asked {
                    partition,
                    ask,
                    standing: Standing::InSync,
                };
                self.asked.insert(key, asked);
                self.changed.insert(key);
                self.deleted.remove(&key);
            } else if self.asked.remove(&key).is_some() {
                self.changed.remove(&key);
                self.deleted.insert(key);
            }
        }
        let deleted_max = if expects_more {
            self.asked.len() / PARTITIONS_PER_DELETED
        } else {
            0
        };
        let fits = self.deleted.len() <= deleted_max && self.asked.len() <= PARTITIONS_MAX;
        // Another revision by now may mean that one of the added partitions is not in sync any more.
        (fits && source.revision() == self.revision).then_some(self)
    }

    /// Makes the leader answer soon, so that the next fetch can have further amendments.
    pub(super) fn expect_amendments(&self, draft: &mut Draft) {
        if self.asked.len() >= LARGE_FROM {
            draft.wait_at_most(AMENDED_WAIT_MS);
        }
    }

    /// Continues the session: adds the changed partitions to `draft`, except those without news for which `pause_ms` returns
    /// a time to wait. `None`: the session is over.
    pub(super) fn go_on(
        mut self,
        draft: &mut Draft,
        source: &Source,
        partition_bytes_max: u32,
        pause_ms: impl Fn(&Key) -> u64,
    ) -> Option<Self> {
        self.round = self.round.checked_add(1)?;
        // This request replaces the reports that are due. If it is lost, the session ends, and full fetches follow.
        let due = source.reports().take().into_iter();
        let unreported = mutate!(due, DueReportDropped => BTreeSet::new().into_iter())
            .chain(source.unreported().take());
        let unreported: BTreeSet<Key> = unreported
            .filter(|key| self.asked.contains_key(key))
            .collect();
        self.changed.extend(&unreported);
        for key in std::mem::take(&mut self.changed) {
            let pause = pause_ms(&key);
            // The leader takes a partition that is left out for unchanged, so news does not wait for the end of a pause.
            if pause > 0 && !unreported.contains(&key) {
                draft.wait_at_most(u32::try_from(pause).unwrap_or(u32::MAX));
                self.changed.insert(key);
                continue;
            }
            let partition = Arc::clone(&self.asked.get(&key)?.partition);
            let (ask, durable_end) = partition
                .ask()
                .filter(|(ask, _)| ask.leader == source.leader())?;
            let asked = Asked {
                partition,
                ask,
                standing: Standing::InSync,
            };
            draft.push(asked.clone(), durable_end, partition_bytes_max);
            self.asked.insert(key, asked);
        }
        self.name(draft);
        Some(self)
    }

    fn name(&self, draft: &mut Draft) {
        draft.name(FetchSession {
            id: self.id,
            round: self.round,
        });
    }

    /// Matches the results of an answer to the requested partitions. `None`: the answer does not fit the
    /// session.
    pub(super) fn paired(&mut self, response: FetchResponse) -> Option<Vec<Received>> {
        let mut paired = Vec::new();
        for topic in response.topics {
            for result in topic.partitions {
                let key = (topic.topic_id, result.partition);
                if self.deleted.contains(&key) {
                    continue;
                }
                let asked = self.asked.get(&key)?.clone();
                let is_error = result.error != ErrorCode::None;
                let has_records = mutate!(!result.records.is_empty(), ProgressNotFetched => false);
                let is_trimmed = result.log_start > asked.ask.position.log_start;
                if is_error || result.diverging.is_some() || has_records || is_trimmed {
                    self.changed.insert(key);
                }
                paired.push(Received { asked, result });
            }
        }
        Some(paired)
    }
}
