//! Fetch sessions: the broker remembers the idle partitions of a fetch, so that neither side has to visit them.
//!
//! A partition whose result is empty is *parked* in the session. It counts as being fetched until a response has another
//! result for it. Every other partition of a response is *released*: the next request either names it again or forgets it. So
//! the broker's offset of a parked partition is always the reader's. A seek or a removal changes the partition's era,
//! and what the session still gets for it is dropped, like any late response.
//!
//! A request owns its session while it is in flight, and any failure ends the session. So no request of a session is
//! repeated or overtaken, and no response is missed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use highwater_protocol::messages::{ConsumerSession, FetchRequest, PartitionsOfTopic};
use highwater_transport::Connection;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::fetch::PartitionRequest;
use super::leaders::Leaders;
use super::outcome::Outcome;
use super::session_policy::{PARTITIONS_MIN, SessionPolicy};
use super::state::{Key, State};
use crate::client::ClientCore;
use crate::metadata::Metadata;

/// The round after which the count begins again at 1.
const ROUND_MAX: u32 = i32::MAX.unsigned_abs();

/// Parked partitions are compared with the metadata this often.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// The sessions of a fetch group that has had a fetch of many partitions.
#[derive(Debug, Default)]
pub(super) struct FetchGroupSessions {
    pub(super) policy: SessionPolicy,
    /// A session without a request in flight. The next fetch of the fetch group continues it, and is due even if no partition is.
    pub(super) resting: Option<Box<Session>>,
}

/// The reader's side of a session. Dropping it ends the broker's side. While the reader lives, [`Session::end`] must do that.
#[derive(Debug)]
pub(super) struct Session {
    /// `None` until the broker has granted the session.
    id: Option<u32>,
    round: u32,
    parked: BTreeMap<Key, PartitionRequest>,
    released: BTreeSet<Key>,
    reviewed_at: Instant,
    connection: Weak<Connection>,
    runtime: Handle,
    request_timeout: Duration,
}

impl Session {
    pub(super) fn begin(client: &ClientCore, connection: &Arc<Connection>) -> Box<Self> {
        Box::new(Self {
            id: None,
            round: 0,
            parked: BTreeMap::new(),
            released: BTreeSet::new(),
            reviewed_at: Instant::now(),
            connection: Arc::downgrade(connection),
            runtime: client.runtime.clone(),
            request_timeout: client.request_timeout,
        })
    }

    pub(super) fn parked_count(&self) -> usize {
        self.parked.len()
    }

    /// Whether a fetch that names so many partitions should continue the session. Behind another connection there may be
    /// another process, of another release.
    pub(super) fn suits(&self, connection: Option<&Arc<Connection>>, named: usize) -> bool {
        connection.is_some_and(|live| std::ptr::eq(Arc::as_ptr(live), self.connection.as_ptr()))
            && self.parked.len() + named >= PARTITIONS_MIN / 2
    }

    /// The session's part of the request that names these partitions.
    pub(super) fn next_request(&mut self, named: &[PartitionRequest]) -> ConsumerSession {
        for requested in named {
            // It may still be parked with an earlier era.
            self.parked.remove(&requested.key);
            self.released.remove(&requested.key);
        }
        let mut forgotten: Vec<PartitionsOfTopic> = Vec::new();
        for (topic_id, partition) in std::mem::take(&mut self.released) {
            match forgotten.last_mut() {
                Some(last) if last.topic_id == topic_id => last.partitions.push(partition),
                _ => forgotten.push(PartitionsOfTopic {
                    topic_id,
                    partitions: vec![partition],
                }),
            }
        }
        let round = self.round;
        self.round = round % ROUND_MAX + 1;
        ConsumerSession {
            id: self.id.unwrap_or(0),
            round,
            forgotten,
        }
    }

    /// Adds the parked partitions that the outcome concerns to `named`, as if the request had named them.
    pub(super) fn on_outcome(
        &mut self,
        state: &mut State,
        outcome: &Outcome,
        named: &mut Vec<PartitionRequest>,
    ) {
        self.id = self.id.or(outcome.session_id);
        let first_added = named.len();
        if outcome.failed.is_some() {
            named.extend(std::mem::take(&mut self.parked).into_values());
        }
        named.extend(
            outcome
                .results
                .keys()
                .filter_map(|key| self.parked.remove(key)),
        );
        for requested in &named[first_added..] {
            state.unpark(requested.key, requested.era);
        }
    }

    /// Parks or releases a partition whose result has been processed.
    pub(super) fn settle(
        &mut self,
        state: &mut State,
        requested: &PartitionRequest,
        is_idle: bool,
    ) {
        if is_idle && state.park(requested.key, requested.era) {
            self.parked.insert(requested.key, *requested);
        } else {
            self.released.insert(requested.key);
        }
    }

    /// From time to time, releases the partitions that have another era, another leader epoch or another broker.
    pub(super) fn review(&mut self, state: &mut State, metadata: &Metadata, now: Instant) {
        if now < self.reviewed_at + REVIEW_INTERVAL {
            return;
        }
        self.reviewed_at = now;
        let mut leaders = Leaders::new(metadata);
        self.parked.retain(|key, requested| {
            if let Some(partition) = state.get_mut(*key)
                && partition.era == requested.era
                && let Some(route) = leaders.route(&partition.topic, key.1)
                && route.epoch == requested.epoch
                && partition.source.choose(route.node, route.epoch, now).node
                    == requested.server.node
            {
                requested.generation = route.generation;
                return true;
            }
            state.unpark(*key, requested.era);
            self.released.insert(*key);
            false
        });
    }

    /// Ends the session, and makes its parked partitions due.
    pub(super) fn end(self, state: &mut State) {
        for requested in self.parked.values() {
            state.unpark(requested.key, requested.era);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let Some(id) = self.id else {
            return;
        };
        let request = FetchRequest {
            session: Some(ConsumerSession {
                id,
                round: 0,
                forgotten: Vec::new(),
            }),
            ..FetchRequest::default()
        };
        let (connection, timeout) = (Weak::clone(&self.connection), self.request_timeout);
        // In a task, because the reader's state may be locked, which the completions of a failing connection need.
        self.runtime.spawn(async move {
            if let Some(connection) = connection.upgrade() {
                // If this fails, the session expires.
                let _ = connection.submit(&request, timeout, Box::new(|_| {}));
            }
        });
    }
}
