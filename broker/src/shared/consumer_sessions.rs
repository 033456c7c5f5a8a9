//! The fetch sessions of consumers, as Kafka defines them (KIP-227): who may use which, and how many there are. Highwater's own
//! protocol uses them too.
//!
//! A session only saves work. A client that is refused one, or loses it, names all of its partitions again.

mod session;

use std::collections::HashMap;

use highwater_cluster::moment::Moment;
use highwater_protocol::principal::Principal;
use parking_lot::Mutex;
use uuid::Uuid;

pub(crate) use self::session::{Circumstances, Session, Size};

/// Every session of a partition adds to the cost of an append there.
const SESSIONS_MAX: usize = 2000;

/// Sessions may take this fraction of `network.in.flight.bytes.max`, in addition to it.
const MEMORY_PART: u64 = 4;

/// A session ends after this time without a request. Kafka evicts it from then on.
const IDLE_MS_MAX: u64 = 120_000;

/// All sessions on this broker.
#[derive(Debug)]
pub(crate) struct ConsumerSessions {
    bytes_max: usize,
    /// Sessions are dropped outside of this lock, because that takes a lock of each of their partitions.
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    slots: HashMap<i32, Slot>,
    /// The sum of all slots.
    size: Size,
}

#[derive(Debug)]
struct Slot {
    owner: Principal,
    uses_topic_ids: bool,
    next_epoch: i32,
    size: Size,
    /// In the future while a request may still be waiting.
    idle_from: Moment,
    /// `None` while a request has it, and after that request was abandoned.
    session: Option<Box<Session>>,
}

/// Why a request does not continue a session. Its client has to name all of its partitions again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionError {
    /// It has ended, has outgrown the memory, or belongs to another principal.
    NotFound,
    WrongEpoch,
    /// The request names its topics by id, and the session by name, or the other way round.
    OtherTopicNaming,
    /// The request has removed its last partition.
    Emptied,
}

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) uses_topic_ids: bool,
    /// The end of the request's wait.
    pub(crate) until: Moment,
}

impl Slot {
    fn belongs_to(&self, principal: &Principal) -> bool {
        self.owner == *principal
    }
}

impl Table {
    fn remove(&mut self, id: i32) -> Option<Slot> {
        let slot = self.slots.remove(&id)?;
        self.size.partitions -= slot.size.partitions;
        self.size.bytes -= slot.size.bytes;
        Some(slot)
    }

    fn insert(&mut self, id: i32, slot: Slot) {
        self.size.partitions += slot.size.partitions;
        self.size.bytes += slot.size.bytes;
        self.slots.insert(id, slot);
    }

    fn has_capacity(&self, size: Size, bytes_max: usize) -> bool {
        self.slots.len() < SESSIONS_MAX && self.size.bytes + size.bytes <= bytes_max
    }
}

impl ConsumerSessions {
    pub(crate) fn new(in_flight_bytes_max: u64) -> Self {
        Self {
            bytes_max: usize::try_from(in_flight_bytes_max / MEMORY_PART).unwrap_or(usize::MAX),
            table: Mutex::default(),
        }
    }

    /// Begins a session that will have this size, if there is capacity. The caller has it until [`Self::keep`].
    pub(crate) fn begin(&self, claim: Claim<'_>, size: Size) -> Option<Box<Session>> {
        let mut table = self.table.lock();
        if !table.has_capacity(size, self.bytes_max) {
            return None;
        }
        // Random, so that an id from before a restart does not name another client's session.
        let mut ids = std::iter::repeat_with(|| Uuid::new_v4().as_fields().0.cast_signed());
        let id = ids.find(|id| *id > 0 && !table.slots.contains_key(id))?;
        let slot = Slot {
            owner: claim.principal.clone(),
            uses_topic_ids: claim.uses_topic_ids,
            next_epoch: 1,
            size,
            idle_from: claim.until,
            session: None,
        };
        table.insert(id, slot);
        Some(Box::new(Session::new(id)))
    }

    /// Takes the session that a request continues, until [`Self::keep`].
    ///
    /// # Errors
    /// The session stays as it is after each of them.
    pub(crate) fn resume(
        &self,
        claim: Claim<'_>,
        id: i32,
        epoch: i32,
    ) -> Result<Box<Session>, SessionError> {
        let mut table = self.table.lock();
        let slot = table.slots.get_mut(&id);
        let slot = slot.filter(|slot| slot.belongs_to(claim.principal));
        let slot = slot.ok_or(SessionError::NotFound)?;
        if slot.next_epoch != epoch {
            return Err(SessionError::WrongEpoch);
        }
        if slot.uses_topic_ids != claim.uses_topic_ids {
            return Err(SessionError::OtherTopicNaming);
        }
        let session = slot.session.take().ok_or(SessionError::WrongEpoch)?;
        slot.next_epoch = epoch.checked_add(1).unwrap_or(1);
        slot.idle_from = claim.until;
        Ok(session)
    }

    /// Records the size of a session that a request has changed.
    ///
    /// # Errors
    /// The session ends, because it is empty or there is no capacity for it.
    pub(crate) fn resize(&self, session: &Session) -> Result<(), SessionError> {
        let size = session.size();
        let mut table = self.table.lock();
        let slot = table.remove(session.id());
        if size.partitions == 0 {
            return Err(SessionError::Emptied);
        }
        let slot = slot
            .filter(|_| table.has_capacity(size, self.bytes_max))
            .ok_or(SessionError::NotFound)?;
        table.insert(session.id(), Slot { size, ..slot });
        Ok(())
    }

    /// Stores a session for its next request, unless it has ended meanwhile.
    pub(crate) fn keep(&self, session: Box<Session>, now: Moment) {
        let mut table = self.table.lock();
        if let Some(slot) = table.slots.get_mut(&session.id()) {
            slot.idle_from = now;
            slot.session = Some(session);
        }
    }

    /// Ends a session, if it is one of this principal.
    pub(crate) fn close(&self, id: i32, principal: &Principal) {
        // Spares clients without sessions the lock.
        if id <= 0 {
            return;
        }
        let mut table = self.table.lock();
        let slot = table.slots.get(&id);
        if slot.is_some_and(|slot| slot.belongs_to(principal)) {
            let closed = table.remove(id);
            drop(table);
            drop(closed);
        }
    }

    /// Ends the sessions that were idle for too long.
    pub(crate) fn expire(&self, now: Moment) {
        let mut table = self.table.lock();
        let slots = table.slots.iter();
        let idle = slots.filter(|(_, slot)| now.millis_since(slot.idle_from) > IDLE_MS_MAX);
        let idle: Vec<i32> = idle.map(|(id, _)| *id).collect();
        let expired: Vec<_> = idle.into_iter().map(|id| table.remove(id)).collect();
        drop(table);
        drop(expired);
    }

    /// The number of sessions, and their size together.
    pub(crate) fn usage(&self) -> (usize, Size) {
        let table = self.table.lock();
        (table.slots.len(), table.size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(principal: &Principal, until_ms: u64) -> Claim<'_> {
        Claim {
            principal,
            uses_topic_ids: false,
            until: Moment::from_millis(until_ms),
        }
    }

    fn size(bytes: usize) -> Size {
        Size {
            partitions: 1,
            bytes,
        }
    }

    #[test]
    fn fetch_sessions_are_limited_in_memory_and_number() {
        let owner = Principal::Anonymous;
        let sessions = ConsumerSessions::new(1000 * MEMORY_PART);
        let begin = |bytes| sessions.begin(claim(&owner, 0), size(bytes));
        let first = begin(600).unwrap();
        assert!(begin(401).is_none());
        sessions.close(first.id(), &owner);
        assert!(begin(1000).is_some());
        let begun = (0..2 * SESSIONS_MAX).filter(|_| begin(0).is_some());
        assert_eq!(begun.count(), SESSIONS_MAX - 1);
    }

    #[test]
    fn a_fetch_session_expires_unless_a_request_is_waiting() {
        let owner = Principal::Anonymous;
        let sessions = ConsumerSessions::new(1 << 20);
        let begin = || sessions.begin(claim(&owner, 300_000), size(10)).unwrap();
        let (answered, _abandoned) = (begin(), begin());
        sessions.keep(answered, Moment::from_millis(0));
        for (now, left) in [(0, 2), (1, 1), (300_000, 1), (300_001, 0)] {
            sessions.expire(Moment::from_millis(IDLE_MS_MAX + now));
            let (count, size) = sessions.usage();
            assert_eq!((count, size.bytes), (left, left * 10), "{now}");
        }
    }
}
