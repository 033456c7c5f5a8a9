//! The follower's side of a fetch session: the leader remembers the requested partitions, so each fetch only
//! has those that changed.
//!
//! A session begins when all partitions of its lane are in sync and without errors. It ends
//! as soon as that is no longer true, or the set of those partitions changes. Then each fetch has all
//! partitions again until another session can begin.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_protocol::error_code::ErrorCode;
use highwater_protocol::messages::{FetchResponse, FetchSession};

use super::Received;
use super::request::{Asked, Draft};
use crate::following::{Revision, Source, Standing};
use crate::key::Key;
use crate::mutant::{Mutant, mutate};

/// A fetch session, as far as the leader knows it.
#[derive(Debug)]
pub(super) struct Session {
    id: u64,
    round: u32,
    asked: BTreeMap<Key, Asked>,
    /// Partitions with records, errors or a later log start since the last request that included them. The next request
    /// must include them again.
    changed: BTreeSet<Key>,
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
            revision,
        };
        session.name(draft);
        session
    }

    /// Continues the session: adds the changed partitions to `draft`. `None`: the session is over.
    pub(super) fn go_on(
        mut self,
        draft: &mut Draft,
        source: &Source,
        revision: Revision,
        partition_bytes_max: u32,
    ) -> Option<Self> {
        if revision != self.revision {
            return None;
        }
        self.round = self.round.checked_add(1)?;
        // This request replaces the reports that are due. If it is lost, the session ends, and full fetches follow.
        let due = source.reports().take().into_iter();
        let unreported = mutate!(due, DueReportDropped => BTreeSet::new().into_iter())
            .chain(source.unreported().take());
        self.changed
            .extend(unreported.filter(|key| self.asked.contains_key(key)));
        for key in std::mem::take(&mut self.changed) {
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
