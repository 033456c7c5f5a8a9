//! What the requests of one connection with Kafka's protocol share, beyond the [`Peer`](crate::api::Peer) of any connection.

use std::sync::Arc;
use std::sync::atomic::AtomicI32;

use parking_lot::Mutex;

use crate::service::produce::gaps::Gaps;
use crate::shared::share_sessions::OwnSessions;

/// See the module.
#[derive(Debug)]
pub(crate) struct KafkaConnection {
    /// The name of the listener through which the client came.
    pub(super) listener: Arc<str>,
    /// The id of its last fetch session, or 0.
    pub(super) fetch_session: Arc<AtomicI32>,
    /// The share sessions that it has used.
    pub(super) share_sessions: OwnSessions,
    pub(super) gaps: Arc<Mutex<Gaps>>,
}

impl KafkaConnection {
    pub(crate) fn new(listener: &str) -> Self {
        Self {
            // Its own copy: requests count references to it, and would otherwise contend for the counter.
            listener: Arc::from(listener),
            fetch_session: Arc::default(),
            share_sessions: OwnSessions::default(),
            gaps: Arc::default(),
        }
    }

    /// Whether workers hold leases through a share session of this connection.
    pub(crate) fn has_leases(&self) -> bool {
        self.share_sessions.has_leases()
    }

    /// The same connection, for a request on a worker pool. It keeps no share session alive.
    pub(super) fn for_one_request(&self) -> Self {
        Self {
            listener: Arc::clone(&self.listener),
            fetch_session: Arc::clone(&self.fetch_session),
            share_sessions: OwnSessions::default(),
            gaps: Arc::clone(&self.gaps),
        }
    }
}
