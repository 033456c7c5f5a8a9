//! The share sessions of Kafka's clients (KIP-932): the partitions from which each member fetches.
//!
//! As in Kafka, a session is found by its group and member on any connection. Unlike there, it lasts while any connection that
//! has used it does: franz-go closes the idle connection of its fetches while it renews records on another.
//!
//! Each principal has its own sessions, so it cannot use, replace or close those of another.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Weak};

use highwater_kafka::error::codes::{
    INVALID_SHARE_SESSION_EPOCH, SHARE_SESSION_LIMIT_REACHED, SHARE_SESSION_NOT_FOUND,
};
use highwater_protocol::group_record::TopicPartition;
use highwater_protocol::principal::Principal;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use super::used_queues::UsedQueues;

/// The epochs of the first and the last request of a session.
pub(crate) const OPEN: i32 = 0;
pub(crate) const CLOSE: i32 = -1;

/// Clients have one session on a connection.
const SESSIONS_MAX: usize = 16;
const PARTITIONS_MAX: usize = 32_768;

/// Memory of a session, and of each of its partitions.
const SESSION_BYTES: usize = 1024;
const PARTITION_BYTES: usize = 64;

/// The default of the setting `lease`, which a session reports until it has learned that of its queue.
const DEFAULT_LEASE_MS: u32 = 30_000;

/// Kafka's error with its reason.
type Refused = (i16, &'static str);

const NOT_FOUND: Refused = (
    SHARE_SESSION_NOT_FOUND,
    "the member has no session on this broker",
);

/// Whose a session is.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionKey {
    pub(crate) principal: Principal,
    pub(crate) group: String,
    pub(crate) member: String,
}

/// No session may be dropped under this lock, because that takes it.
type Index = Mutex<BTreeMap<Arc<SessionKey>, Weak<Session>>>;

/// Finds the sessions of all connections.
#[derive(Debug)]
pub(crate) struct ShareSessions {
    index: Arc<Index>,
    memory: Arc<Semaphore>,
}

/// The sessions that a connection has used. Each ends when the last of its connections drops this.
#[derive(Debug, Default)]
pub(crate) struct OwnSessions(Vec<Arc<Session>>);

#[derive(Debug)]
struct Session {
    key: Arc<SessionKey>,
    index: Arc<Index>,
    ended: CancellationToken,
    /// `None` once the session is closed or replaced.
    state: Mutex<Option<State>>,
}

#[derive(Debug)]
struct State {
    next_epoch: i32,
    partitions: BTreeSet<TopicPartition>,
    queues: Arc<UsedQueues>,
    lease_ms: Arc<AtomicU32>,
    partition_memory: Option<OwnedSemaphorePermit>,
    _memory: OwnedSemaphorePermit,
}

/// What a request gets from its session.
#[derive(Debug)]
pub(crate) struct Advanced {
    /// The partitions to fetch from.
    pub(crate) partitions: Vec<TopicPartition>,
    /// The member's leases last while the session or one of its requests holds this.
    pub(crate) queues: Arc<UsedQueues>,
    /// The duration of leases that a request of the session has seen last.
    pub(crate) lease_ms: Arc<AtomicU32>,
    /// Cancelled when the session is closed, is replaced, or loses its last connection.
    pub(crate) ended: CancellationToken,
}

impl ShareSessions {
    /// All sessions together may take an eighth of `network.in.flight.bytes.max`, in addition to it.
    pub(crate) fn new(in_flight_bytes_max: u64) -> Self {
        let bytes = (in_flight_bytes_max / 8).min(1 << 28) as usize;
        Self {
            index: Arc::default(),
            memory: Arc::new(Semaphore::new(bytes)),
        }
    }

    /// Takes the next request of a session from the connection that has `own`, and applies its `change` to the partitions.
    /// A session that outgrows the limits keeps its leases, but must be opened again.
    pub(crate) fn advance(
        &self,
        own: &mut OwnSessions,
        key: SessionKey,
        epoch: i32,
        change: impl FnOnce(&mut BTreeSet<TopicPartition>),
    ) -> Result<Advanced, Refused> {
        let session = if epoch == OPEN {
            self.open(own, key)?
        } else {
            self.find(&key).ok_or(NOT_FOUND)?
        };
        let ended = session.ended.clone();
        if epoch == CLOSE {
            let state = session.end().ok_or(NOT_FOUND)?;
            return Ok(Advanced {
                partitions: Vec::new(),
                queues: state.queues,
                lease_ms: state.lease_ms,
                ended,
            });
        }
        own.keep(&session);
        let mut state = session.state.lock();
        let state = state.as_mut().ok_or(NOT_FOUND)?;
        if epoch != state.next_epoch {
            return Err(match state.next_epoch {
                OPEN => NOT_FOUND,
                _ => (
                    INVALID_SHARE_SESSION_EPOCH,
                    "the request is not the next one of its session",
                ),
            });
        }
        state.next_epoch = epoch.checked_add(1).unwrap_or(1);
        change(&mut state.partitions);
        if let Err(refused) = self.reserve_partitions(state) {
            state.reset();
            return Err(refused);
        }
        Ok(Advanced {
            partitions: state.partitions.iter().copied().collect(),
            queues: Arc::clone(&state.queues),
            lease_ms: Arc::clone(&state.lease_ms),
            ended,
        })
    }

    fn find(&self, key: &SessionKey) -> Option<Arc<Session>> {
        self.index.lock().get(key).and_then(Weak::upgrade)
    }

    /// The new session takes over the leases of the one that it replaces, whose connection may then end without harm.
    fn open(&self, own: &mut OwnSessions, key: SessionKey) -> Result<Arc<Session>, Refused> {
        let replaced = self.find(&key);
        own.0
            .retain(|one| *one.key != key && one.state.lock().is_some());
        if own.0.len() >= SESSIONS_MAX {
            return Err((
                SHARE_SESSION_LIMIT_REACHED,
                "the connection has opened too many sessions",
            ));
        }
        let mut state = match replaced.as_deref().and_then(Session::end) {
            Some(state) => state,
            None => State {
                next_epoch: OPEN,
                partitions: BTreeSet::new(),
                queues: Arc::default(),
                lease_ms: Arc::new(AtomicU32::new(DEFAULT_LEASE_MS)),
                partition_memory: None,
                _memory: self.reserve(SESSION_BYTES)?,
            },
        };
        state.reset();
        let key = replaced.map_or_else(|| Arc::new(key), |one| Arc::clone(&one.key));
        let session = Arc::new(Session {
            key: Arc::clone(&key),
            index: Arc::clone(&self.index),
            ended: CancellationToken::new(),
            state: Mutex::new(Some(state)),
        });
        self.index.lock().insert(key, Arc::downgrade(&session));
        own.0.push(Arc::clone(&session));
        Ok(session)
    }

    fn reserve_partitions(&self, state: &mut State) -> Result<(), Refused> {
        if state.partitions.len() > PARTITIONS_MAX {
            return Err((
                SHARE_SESSION_LIMIT_REACHED,
                "the session has too many partitions",
            ));
        }
        let bytes = state.partitions.len() * PARTITION_BYTES;
        let held = state.partition_memory.as_ref();
        if held.map_or(0, OwnedSemaphorePermit::num_permits) != bytes {
            drop(state.partition_memory.take());
            state.partition_memory = Some(self.reserve(bytes)?);
        }
        Ok(())
    }

    fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Refused> {
        let full = "share sessions use all their memory: raise network.in.flight.bytes.max";
        let held = Arc::clone(&self.memory).try_acquire_many_owned(bytes as u32);
        held.map_err(|_| (SHARE_SESSION_LIMIT_REACHED, full))
    }
}

impl OwnSessions {
    /// Keeps a session that another connection has opened, if there is capacity.
    fn keep(&mut self, session: &Arc<Session>) {
        if self.0.iter().any(|one| Arc::ptr_eq(one, session)) {
            return;
        }
        self.0.retain(|one| !one.ended.is_cancelled());
        if self.0.len() < SESSIONS_MAX {
            self.0.push(Arc::clone(session));
        }
    }

    /// Whether the member of one of them holds a lease.
    pub(crate) fn has_leases(&self) -> bool {
        self.0.iter().any(|session| {
            let state = session.state.lock();
            state.as_ref().is_some_and(|one| one.queues.has_leases())
        })
    }
}

impl State {
    fn reset(&mut self) {
        self.next_epoch = OPEN;
        self.partitions.clear();
        self.partition_memory = None;
    }
}

impl Session {
    /// Returns the state, unless the session has ended before.
    fn end(&self) -> Option<State> {
        self.ended.cancel();
        self.state.lock().take()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.ended.cancel();
        let mut index = self.index.lock();
        // The entry may be that of a session that has replaced this one.
        if index
            .get(&self.key)
            .is_some_and(|one| one.strong_count() == 0)
        {
            index.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_protocol::ids::{PartitionId, TopicId};

    use super::*;

    /// A broker with the memory for so many sessions without partitions, and two connections.
    fn with_capacity(sessions: u64) -> (ShareSessions, OwnSessions, OwnSessions) {
        let all = ShareSessions::new(8 * sessions * SESSION_BYTES as u64);
        (all, OwnSessions::default(), OwnSessions::default())
    }

    fn key(user: &str) -> SessionKey {
        SessionKey {
            principal: Principal::User(Arc::from(user)),
            group: "group".to_owned(),
            member: "member".to_owned(),
        }
    }

    /// The error of a request.
    fn ask(all: &ShareSessions, own: &mut OwnSessions, user: &str, epoch: i32) -> Option<i16> {
        let advanced = all.advance(own, key(user), epoch, |_| {});
        advanced.err().map(|(code, _)| code)
    }

    /// Opens Ann's session, and returns what lives as long as her leases.
    fn open(all: &ShareSessions, own: &mut OwnSessions) -> Weak<UsedQueues> {
        Arc::downgrade(&all.advance(own, key("ann"), OPEN, |_| {}).unwrap().queues)
    }

    #[test]
    fn share_sessions_have_one_memory_limit_and_free_their_memory_when_dropped() {
        let (all, mut first, mut second) = with_capacity(1);
        assert_eq!(ask(&all, &mut first, "ann", OPEN), None);
        assert_eq!(ask(&all, &mut first, "ann", OPEN), None);
        let refused = ask(&all, &mut second, "bob", OPEN);
        assert_eq!(refused, Some(SHARE_SESSION_LIMIT_REACHED));
        drop(first);
        assert_eq!(ask(&all, &mut second, "bob", OPEN), None);
    }

    #[test]
    fn another_principal_cannot_use_close_or_replace_a_share_session() {
        let (all, mut first, mut second) = with_capacity(2);
        assert_eq!(ask(&all, &mut first, "ann", OPEN), None);
        for epoch in [1, CLOSE] {
            let refused = ask(&all, &mut second, "bob", epoch);
            assert_eq!(refused, Some(SHARE_SESSION_NOT_FOUND));
        }
        assert_eq!(ask(&all, &mut second, "bob", OPEN), None);
        drop(second);
        assert_eq!(ask(&all, &mut first, "ann", 1), None);
    }

    #[test]
    fn a_share_session_and_its_leases_end_with_the_last_connection_that_has_used_it() {
        let (all, mut first, mut second) = with_capacity(1);
        let leases = open(&all, &mut first);
        assert!(open(&all, &mut second).ptr_eq(&leases));
        drop(first);
        let mut third = OwnSessions::default();
        assert_eq!(ask(&all, &mut third, "ann", 1), None);
        drop(second);
        assert_eq!(ask(&all, &mut third, "ann", 2), None);
        assert_eq!(leases.strong_count(), 1);
        drop(third);
        assert_eq!(leases.strong_count(), 0);
        assert!(all.index.lock().is_empty());
    }

    #[test]
    fn requests_learn_that_their_share_session_was_replaced_closed_or_disconnected() {
        for epoch in [Some(OPEN), Some(CLOSE), None] {
            let (all, mut first, mut second) = with_capacity(1);
            let waiting = all.advance(&mut first, key("ann"), OPEN, |_| {}).unwrap();
            assert_eq!(ask(&all, &mut second, "ann", 1), None);
            assert!(!waiting.ended.is_cancelled());
            match epoch {
                Some(epoch) => assert_eq!(ask(&all, &mut second, "ann", epoch), None),
                None => drop((first, second)),
            }
            assert!(waiting.ended.is_cancelled(), "{epoch:?}");
        }
    }

    #[test]
    fn a_share_session_that_outgrows_its_memory_keeps_its_leases_and_must_be_opened_again() {
        let (all, mut own, _) = with_capacity(1);
        let leases = open(&all, &mut own);
        let grown = all.advance(&mut own, key("ann"), 1, |partitions| {
            partitions.insert(TopicPartition {
                topic_id: TopicId::from_bytes([1; 16]),
                partition: PartitionId::ZERO,
            });
        });
        assert_eq!(grown.unwrap_err().0, SHARE_SESSION_LIMIT_REACHED);
        assert_eq!(ask(&all, &mut own, "ann", 2), Some(SHARE_SESSION_NOT_FOUND));
        assert!(open(&all, &mut own).ptr_eq(&leases));
    }
}
