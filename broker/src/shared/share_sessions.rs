//! The share sessions of Kafka's clients (KIP-932): the partitions from which each member fetches.
//!
//! A session belongs to its connection, and ends with it. So nobody else can use or close it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_kafka::error::codes::{
    INVALID_SHARE_SESSION_EPOCH, SHARE_SESSION_LIMIT_REACHED, SHARE_SESSION_NOT_FOUND,
};
use highwater_protocol::group_record::TopicPartition;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The epochs of the first and the last request of a session.
pub(crate) const OPEN: i32 = 0;
pub(crate) const CLOSE: i32 = -1;

/// Clients have one session on a connection.
const SESSIONS_MAX: usize = 16;
const PARTITIONS_MAX: usize = 32_768;

/// Memory of a session, and of each of its partitions.
const SESSION_BYTES: usize = 1024;
const PARTITION_BYTES: usize = 64;

/// The bytes that all sessions of a broker may take: an eighth of `network.in.flight.bytes.max`, in addition to it.
pub(crate) fn memory(in_flight_bytes_max: u64) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(
        (in_flight_bytes_max / 8).min(1 << 28) as usize
    ))
}

/// The sessions of a connection, by group and member.
#[derive(Debug, Default)]
pub(crate) struct ShareSessions(BTreeMap<(String, String), Session>);

#[derive(Debug)]
struct Session {
    next_epoch: i32,
    partitions: BTreeSet<TopicPartition>,
    memory: Option<OwnedSemaphorePermit>,
}

impl ShareSessions {
    /// Takes the next request of a session, and returns its partitions after the `change`; or Kafka's error with its reason.
    /// A session that outgrows the limits ends.
    pub(crate) fn advance(
        &mut self,
        memory: &Arc<Semaphore>,
        key: (String, String),
        epoch: i32,
        change: impl FnOnce(&mut BTreeSet<TopicPartition>),
    ) -> Result<Vec<TopicPartition>, (i16, &'static str)> {
        let mut session = match (self.0.remove(&key), epoch) {
            (_, OPEN) => Session {
                next_epoch: OPEN,
                partitions: BTreeSet::new(),
                memory: None,
            },
            (None, _) => {
                return Err((
                    SHARE_SESSION_NOT_FOUND,
                    "the member has no session on this connection",
                ));
            }
            (Some(_), CLOSE) => return Ok(Vec::new()),
            (Some(session), _) => session,
        };
        if epoch != session.next_epoch {
            self.0.insert(key, session);
            return Err((
                INVALID_SHARE_SESSION_EPOCH,
                "the request is not the next one of its session",
            ));
        }
        session.next_epoch = epoch.checked_add(1).unwrap_or(1);
        change(&mut session.partitions);
        if self.0.len() >= SESSIONS_MAX || session.partitions.len() > PARTITIONS_MAX {
            return Err((
                SHARE_SESSION_LIMIT_REACHED,
                "too many sessions on the connection, or partitions in the session",
            ));
        }
        let bytes = SESSION_BYTES + session.partitions.len() * PARTITION_BYTES;
        if session
            .memory
            .as_ref()
            .is_none_or(|held| held.num_permits() != bytes)
        {
            drop(session.memory.take());
            let full = "share sessions use all their memory: raise network.in.flight.bytes.max";
            let held = Arc::clone(memory).try_acquire_many_owned(bytes as u32);
            session.memory = Some(held.map_err(|_| (SHARE_SESSION_LIMIT_REACHED, full))?);
        }
        let partitions = session.partitions.iter().copied().collect();
        self.0.insert(key, session);
        Ok(partitions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_sessions_have_one_memory_limit_and_free_their_memory_when_dropped() {
        let memory = Arc::new(Semaphore::new(SESSION_BYTES));
        let open = |sessions: &mut ShareSessions| {
            let opened = sessions.advance(&memory, Default::default(), OPEN, |_| {});
            opened.err().map(|(code, _)| code)
        };
        let (mut first, mut second) = Default::default();
        assert_eq!([open(&mut first), open(&mut first)], [None, None]);
        assert_eq!(open(&mut second), Some(SHARE_SESSION_LIMIT_REACHED));
        drop(first);
        assert_eq!(open(&mut second), None);
    }
}
